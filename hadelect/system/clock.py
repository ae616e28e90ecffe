"""Reads the two clocks: CLOCK_BOOTTIME for decisions, and the wall clock for people."""

import time
from datetime import UTC, datetime

from hadelect.core.vocabulary import Millis


def boottime_ms() -> Millis:
    """Return the whole milliseconds since the boot. Decisions use no other clock."""
    return Millis(time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000)


def wall_clock() -> str:
    """Return the present time in UTC, as text for people. No decision may use this time."""
    return stamp(datetime.now(UTC))


def stamp(at: datetime) -> str:
    """Format a UTC time as the history and the log show it: 2026-01-01T00:00:00.000Z."""
    return at.strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"


def stamp_at(seconds: float) -> str:
    return stamp(datetime.fromtimestamp(seconds, UTC))


def seconds_of(text: str) -> float | None:
    """Convert an ISO 8601 time to seconds since 1970. Return None if the text is no time."""
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError, OverflowError:
        return None


def stamp_of(seconds: float) -> str:
    """Return these seconds since 1970 as a time in UTC, such as "2026-11-25T17:01:22Z"."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def boottime() -> float:
    """Return the seconds of CLOCK_BOOTTIME, which never jumps and also counts a suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)
