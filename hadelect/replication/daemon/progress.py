"""Shows that the daemon's long work makes progress, as state_dir/replication_progress.py describes.

Long work is the start, or a piece of work that occupies the store's thread from one look to the
next. It makes progress if its thread has used any processor time. A thread that waits for a slow
disk does that after each answer. A thread that waits for a hung disk or for a lock does not.
"""

import contextlib
import os
import threading
import time
from pathlib import Path

from hadelect.replication.files.disk import Worker
from hadelect.state_dir.replication_progress import TURN
from hadelect.system.progress import thread_time_ns

LOOK_SECONDS = 1.0
# The beginnings of the names of the threads that do the work.
STORE_THREADS = ("store",)
START_THREADS = (*STORE_THREADS, "asyncio")


class ProgressSign:
    def __init__(self, state_dir: Path) -> None:
        self._path = state_dir / TURN
        self._worker: Worker | None = None  # None while the daemon starts.
        self._used_ns = 0
        # Set by the store's thread when it has done all that was queued before.
        self._was_free = threading.Event()
        self._was_free.set()

    def start(self) -> None:
        """Look again and again in a thread, until the process exits."""

        def run() -> None:
            while True:
                time.sleep(LOOK_SECONDS)
                self.look()

        with contextlib.suppress(RuntimeError):  # No thread can be started.
            threading.Thread(target=run, name="progress", daemon=True).start()

    def follow(self, worker: Worker) -> None:
        """Look only at the store's thread from now on, because the daemon has started."""
        self._worker = worker

    def look(self) -> None:
        worker, before = self._worker, self._used_ns
        names = START_THREADS if worker is None else STORE_THREADS
        self._used_ns = sum(
            thread_time_ns(one) for one in threading.enumerate() if one.name.startswith(names)
        )
        if worker is not None and self._was_free.is_set():
            self._was_free.clear()
            with contextlib.suppress(RuntimeError):  # The daemon is stopping.
                worker.begin(self._was_free.set)
        elif self._used_ns != before:
            with contextlib.suppress(OSError):
                os.utime(self._path)
