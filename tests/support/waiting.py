"""The one way in which tests wait for a condition."""

import asyncio
import contextlib
import inspect
import os
import time
from collections.abc import Callable
from typing import Any

# The tests of mutants set a shorter time.
PATIENCE_S = float(os.environ.get("HADELECT_TEST_PATIENCE", "60"))


def wait_until[T](
    condition: Callable[[], T | None],
    within: float = PATIENCE_S,
    otherwise: Callable[[], str] = lambda: "the condition is still false",
) -> T:
    """Return the first true result of `condition`, or fail with the text of `otherwise`.

    The last check begins after the deadline of `within` seconds, so a stall of the test's own
    process does not fail the wait.
    """
    began = time.monotonic()
    while True:
        asked = time.monotonic()
        if found := condition():
            return found
        assert asked < began + within, f"after {within:.1f} s: {otherwise()}"
        time.sleep(_pause(waited=asked - began, check_took=time.monotonic() - asked))


def _pause(waited: float, check_took: float) -> float:
    """Return a pause that leaves most of the processor time to the processes under test.

    The pause grows during the first two seconds, so that a short wait ends promptly.
    """
    longest = min(max(0.05, waited / 4), 0.5)
    return min(max(longest / 25, 9 * check_took), longest)


async def async_wait_until(condition: Callable[[], object], within: float = 30.0) -> Any:
    """Return the first true result of `condition`, without blocking the members' event loop.

    The condition may be an async function.
    A FileNotFoundError counts as false, because a member may be replacing that file.
    """
    deadline = time.monotonic() + within
    while True:
        with contextlib.suppress(FileNotFoundError):
            found = condition()
            if inspect.iscoroutine(found):
                found = await found
            if found:
                return found
        assert time.monotonic() < deadline, f"after {within:.1f} s: the condition is still false"
        await asyncio.sleep(0.005)
