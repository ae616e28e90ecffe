"""The dial loop of every connection: between HADs, between replication daemons, between the two."""

import asyncio
import random
from collections.abc import Awaitable, Callable

from tenacity import AsyncRetrying, RetryCallState, retry_if_exception_type, wait_random_exponential

FIRST_BACKOFF = 0.05  # Seconds.


def backoff(longest: float) -> Callable[[RetryCallState], float]:
    """Pauses that grow up to so many seconds. They are random, so that not all dial at once."""
    return wait_random_exponential(multiplier=FIRST_BACKOFF, max=longest)


def failure_of(attempt: RetryCallState) -> BaseException | None:
    return attempt.outcome.exception() if attempt.outcome is not None else None


async def redial(
    connect: Callable[[], Awaitable[None]],
    failures: tuple[type[Exception], ...],
    pause: Callable[[RetryCallState], float],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> None:
    """Call `connect` until it raises none of `failures`. It returns when its connection ends."""
    retry = retry_if_exception_type(failures)
    async for attempt in AsyncRetrying(retry=retry, wait=pause, sleep=sleep):
        with attempt:
            await connect()
    await sleep(random.uniform(0.01, FIRST_BACKOFF))  # noqa: S311 - a quick end is no busy loop.
