"""The pulse goes with the core's ticks, and on its own if there are none."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from hadelect.had import driver
from hadelect.had.driver import Pulse
from tests.waiting import async_wait_until


async def test_without_ticks() -> None:
    """A core that sleeps for long stops no pulse."""
    looks: list[int] = []
    pulse = Pulse(lambda: looks.append(1), seconds=0.001)
    pulse.beat()
    await async_wait_until(lambda: len(looks) >= 3)
    pulse.stop()
    assert pulse.beats


async def test_with_ticks() -> None:
    """The tick that comes when a pulse is due brings it; those before it do not."""
    looks: list[str] = []
    due, early = Pulse(lambda: looks.append("due"), 0), Pulse(lambda: looks.append("early"), 1000)
    for pulse in (due, early):
        pulse.late(0.0)
        pulse.stop()
    await asyncio.sleep(0)
    assert looks == ["due"]


async def test_a_loop_that_stands_still(monkeypatch: pytest.MonkeyPatch) -> None:
    """No pulse: whoever asks from another thread is told so. Afterwards it beats again, and the log
    says for how long nothing ran.
    """
    monkeypatch.setattr(driver, "DEAD_AFTER", 0.05)
    warnings: list[str] = []
    pulse = Pulse(lambda: None, seconds=0.001, warn=warnings.append)
    pulse.beat()
    assert not warnings
    with ThreadPoolExecutor(1) as other:
        while other.submit(lambda: pulse.beats).result():  # Blocks the loop on purpose.
            pass
    await async_wait_until(lambda: pulse.beats)
    pulse.stop()
    assert warnings[0].startswith("this daemon did not run for 0.")
