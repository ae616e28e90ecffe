"""Prints a command's steps, and breaks every long silence between them."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from functools import cache

from hadelect.replication.files import meter

SILENT_SECONDS = 3.0
STILL_WORKING = "  still working"


class Ticker:
    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._lock = threading.RLock()
        self._began = self._said_at = time.monotonic()
        self.progress = ""  # How far the present step has come, if that is known.

    def say(self, text: str) -> None:
        """Print a line, which begins a new step."""
        with self._lock:
            self._say(text)
            self._began = self._said_at = time.monotonic()
            self.progress = ""

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        ended = threading.Event()
        thread = threading.Thread(target=self._tick, args=(ended,), name="ticker", daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Print nothing by itself during the block, in which the user answers a question."""
        with self._lock:
            try:
                yield
            finally:
                self._began = self._said_at = time.monotonic()

    def _tick(self, ended: threading.Event) -> None:
        while not ended.wait(self._said_at + SILENT_SECONDS - time.monotonic()):
            with self._lock:
                now = time.monotonic()
                if now >= self._said_at + SILENT_SECONDS:
                    detail = self.progress and f": {self.progress}"
                    self._say(f"{STILL_WORKING} after {now - self._began:.0f} s{detail}")
                    self._said_at = now


class CopyProgress:
    """Puts the replication daemon's count of its work into words."""

    def __init__(self, whole: Callable[[], int]) -> None:
        self._whole, self._done = cache(whole), 0

    def after(self, done: int) -> str:
        """The count stands still in a sync, and while the copy of an earlier try is checked."""
        stands_still, self._done = 0 < done == self._done, done
        if stands_still:
            return "the copy is being synced and checked"
        return f"{meter.percent(done, self._whole())}% of the state is copied"
