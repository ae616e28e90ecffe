"""Limits the search for lost jobs, and the time for which the copies of their scripts stay."""

import contextlib
import itertools
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

LOST_JOBS = "lost-jobs"  # This directory in HAD_STATE_DIR gets the scripts of lost jobs.
MOST_NAMED = 500  # The history has room for this many lost jobs.
KEPT_SECONDS = 30 * 86_400  # Our copies of the scripts are deleted after this time.
# On a slow disk, the search for lost jobs must not delay the start for longer than this.
NAMING_SECONDS = 5.0


def prepare_copies(directory: Path) -> None:
    """Create the directory for the scripts, and delete the old ones. Errors are ignored."""
    with contextlib.suppress(OSError):
        directory.mkdir(mode=0o700, exist_ok=True)
        for old in directory.iterdir():
            if old.lstat().st_mtime < time.time() - KEPT_SECONDS:
                old.unlink()


def until[T](deadline: float, items: Iterable[T]) -> Iterator[T]:
    return itertools.takewhile(lambda _: time.monotonic() < deadline, items)
