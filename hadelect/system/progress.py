"""Reads the processor time of another thread or process. It stands still if that one hangs."""

import threading
import time

# The kinds of Linux's processor clocks, as in clock_getcpuclockid(3) and pthread_getcpuclockid(3).
# Python lacks the first function, and its second one may crash if the thread has ended.
_OF_PROCESS, _OF_THREAD = 2, 6


def process_time_ns(pid: int) -> int:
    """Return 0 if the process is gone."""
    return _time_ns(pid, _OF_PROCESS)


def thread_time_ns(thread: threading.Thread) -> int:
    """Return 0 if the thread does not run."""
    return _time_ns(thread.native_id, _OF_THREAD) if thread.native_id else 0


def _time_ns(number: int, kind: int) -> int:
    try:
        return time.clock_gettime_ns(~number << 3 | kind)
    except OSError:
        return 0
