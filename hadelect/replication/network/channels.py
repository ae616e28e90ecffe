"""Lets downloads in quick succession share a connection, because a TLS handshake is costly."""

import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable

import grpc.aio

from hadelect.core.vocabulary import Name

# A connection that was idle for longer than this is not reused. It may have died unnoticed.
REUSE_SECONDS = 2.0


class Channels:
    """Keeps one channel, for one download at a time. After an error, the channel is closed."""

    def __init__(self, dial: Callable[[Name], Awaitable[grpc.aio.Channel]]) -> None:
        self._dial = dial
        self._channel: grpc.aio.Channel | None = None
        self._life = b""
        self._worked_at = 0.0

    @contextlib.asynccontextmanager
    async def to(self, peer: Name, life: bytes) -> AsyncIterator[grpc.aio.Channel]:
        """Lend a channel to the process of `peer` that has the random id `life`."""
        if life != self._life or time.monotonic() - self._worked_at > REUSE_SECONDS:
            await self.close()
        self._channel = self._channel or await self._dial(peer)
        try:
            yield self._channel
        except BaseException:
            await self.close()
            raise
        self._life, self._worked_at = life, time.monotonic()

    async def close(self) -> None:
        channel, self._channel = self._channel, None
        if channel is not None:
            await channel.close()
