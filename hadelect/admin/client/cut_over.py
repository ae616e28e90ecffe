"""Asks the replication daemon on this machine for the two steps of a cut-over."""

import asyncio
from collections.abc import Callable

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Say
from hadelect.admin.client.replication import daemon_of, wait_for_daemon
from hadelect.pb import replication_pb2 as pb

POLL_SECONDS = 1.0


async def await_adoption(
    source: ConfigSource, warn: Say, on_work: Callable[[int], None], *, early: bool
) -> pb.OrderReply:
    """Wait for the early step, or have the last step done. Raises Failure.

    `on_work` gets the daemon's `work_done` meanwhile. There is no time limit, because the work
    grows with the state.
    """
    await wait_for_daemon(source)
    async with daemon_of(source, warn) as daemon:
        adoption = asyncio.ensure_future(daemon.Adopt(pb.AdoptRequest(at_start=True, early=early)))
        try:
            while not (await asyncio.wait((adoption,), timeout=POLL_SECONDS))[0]:
                on_work((await daemon.List(pb.StateRequest())).work_done)
            reply: pb.OrderReply = adoption.result()
        finally:
            adoption.cancel()
            await asyncio.gather(adoption, return_exceptions=True)
    return reply
