"""Retries a connection between two daemons, with growing pauses."""

import asyncio
import random
from collections.abc import Awaitable, Callable

from tenacity import AsyncRetrying, RetryCallState, retry_if_exception_type, wait_random_exponential

FIRST_BACKOFF = 0.05  # In seconds.


def backoff(longest: float) -> Callable[[RetryCallState], float]:
    """Return a function that gives the pause before the next attempt, in seconds.

    The pauses grow exponentially up to `longest`. They are random, so that the members do not all
    dial at the same moment.
    """
    return wait_random_exponential(multiplier=FIRST_BACKOFF, max=longest)


def failure_of(attempt: RetryCallState) -> BaseException | None:
    return attempt.outcome.exception() if attempt.outcome is not None else None


async def redial(
    connect: Callable[[], Awaitable[None]],
    failures: tuple[type[Exception], ...],
    pause: Callable[[RetryCallState], float],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> None:
    """Call `connect` again and again, until it ends without raising one of `failures`.

    `pause` gives the seconds to wait after each failure. `connect` should return when its
    connection has ended. This function then sleeps briefly before it returns, so that a caller's
    loop does not spin if connections end at once.
    """
    retry = retry_if_exception_type(failures)
    async for attempt in AsyncRetrying(retry=retry, wait=pause, sleep=sleep):
        with attempt:
            await connect()
    await sleep(random.uniform(0.01, FIRST_BACKOFF))  # noqa: S311 - The pause is no secret.
