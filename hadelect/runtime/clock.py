"""The two clocks: one for decisions, one for people."""

import time
from datetime import UTC, datetime

from hadelect.core.vocabulary import Millis


def boottime_ms() -> Millis:
    """Whole milliseconds of CLOCK_BOOTTIME, rounded down: the only clock for decisions."""
    return Millis(time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000)


def wall_clock() -> str:
    """The present time in UTC. For people only: no decision may use it."""
    return stamp(datetime.now(UTC))


def stamp(at: datetime) -> str:
    """The time format of history and log: 2026-01-01T00:00:00.000Z, in UTC."""
    return at.strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"


def stamp_at(seconds: float) -> str:
    """The same for seconds since 1970."""
    return stamp(datetime.fromtimestamp(seconds, UTC))


def seconds_of(text: str) -> float | None:
    """The reverse of `stamp_at`; None = the text is no time."""
    try:
        return datetime.fromisoformat(text).timestamp()
    except (ValueError, OverflowError):
        return None
