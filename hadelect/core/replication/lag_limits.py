"""Compares a lag with its limits. No other file does, so all parts of hadelect agree.

lag.py computes the lag. The limits are:

    CRASH_LAG_MS          Above it, hadelect does not move a running scheduler by itself.
    REPLICATION_MAX_LAG   Above it, a start needs consent, a planned move needs --force, and a
                          backup is refused.
    UNKNOWN_FROM_MS       From here on, the number stands for "unknown".
"""

CRASH_LAG_MS = 5_000  # A healthy standby is at most so far behind.
UNKNOWN_FROM_MS = 365 * 86_400_000


def is_too_long(lag_ms: float, max_lag_ms: float, *, after_ms: int = 0) -> bool:
    """Return whether the lag is above REPLICATION_MAX_LAG, once it has grown for `after_ms`."""
    return lag_ms + after_ms > max_lag_ms


def is_worse_than_crash(lag_ms: float) -> bool:
    """Return whether a move to a copy with this lag could lose more than a usual failover."""
    return lag_ms > CRASH_LAG_MS


def is_unknown(lag_ms: float) -> bool:
    return lag_ms >= UNKNOWN_FROM_MS
