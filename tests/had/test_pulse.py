"""The pulse is the daemon's regular check. It uses the core's ticks, or else its own timer."""

import asyncio
import math
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from hadelect.had import driver
from hadelect.had.driver import Pulse
from tests.support.waiting import async_wait_until, wait_until


async def test_the_pulse_beats_without_ticks_of_the_core() -> None:
    looks: list[int] = []
    pulse = Pulse(lambda: looks.append(1), seconds=0.001)
    pulse.beat()
    await async_wait_until(lambda: len(looks) >= 3)
    pulse.stop()
    assert pulse.beats


async def test_a_tick_causes_a_pulse_only_if_one_is_due() -> None:
    looks: list[str] = []
    due, early = Pulse(lambda: looks.append("due"), 0), Pulse(lambda: looks.append("early"), 1000)
    for pulse in (due, early):
        pulse.late(0.0)
        pulse.stop()
    await asyncio.sleep(0)
    assert looks == ["due"]


async def test_a_blocked_event_loop_is_seen_from_another_thread_and_logged_afterwards(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(driver, "DEAD_AFTER", 0.05)
    warnings: list[str] = []
    pulse = Pulse(lambda: None, seconds=0.001, warn=warnings.append)
    began = time.monotonic()
    pulse.beat()
    assert not warnings
    with ThreadPoolExecutor(1) as other:
        # This wait blocks the event loop on purpose.
        wait_until(lambda: not other.submit(lambda: pulse.beats).result(), math.inf)
    await async_wait_until(lambda: pulse.beats)
    pulse.stop()
    (seconds,) = re.findall(r"^this daemon did not run for (\S+) s", warnings[0])
    assert driver.DEAD_AFTER <= float(seconds) <= round(time.monotonic() - began, 1)
