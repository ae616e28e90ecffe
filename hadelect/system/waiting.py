"""Repeats a call until its result is good, or until the time is up."""

from collections.abc import Awaitable, Callable
from typing import Any

import tenacity


def wait_until[T](
    ask: Callable[[], T], seconds: float, pause: float, is_good: Callable[[T], object] = bool
) -> T:
    """Return the first good result, or the last result after `seconds`. An error ends the wait."""
    return tenacity.Retrying(**_policy(seconds, pause, is_good))(ask)


async def await_until[T](
    ask: Callable[[], Awaitable[T]],
    seconds: float,
    pause: float,
    is_good: Callable[[T], object] = bool,
) -> T:
    """Like `wait_until`. tenacity awaits `ask` only if it is a coroutine function, not a lambda."""
    result: T = await tenacity.AsyncRetrying(**_policy(seconds, pause, is_good))(ask)
    return result


def _policy(seconds: float, pause: float, is_good: Callable[[Any], object]) -> dict[str, Any]:
    return {
        "retry": tenacity.retry_if_result(lambda result: not is_good(result)),
        "stop": tenacity.stop_after_delay(seconds),
        "wait": tenacity.wait_fixed(pause),
        "retry_error_callback": lambda last: last.outcome.result(),
    }
