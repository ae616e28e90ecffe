"""A lock that keeps one story's load from disturbing another story's measurement.

A second lock, the turnstile, serves the processes in turn, so that none waits for ever.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


class Quiet:
    """A lock that processes share through a directory."""

    def __init__(self, directory: Path) -> None:
        self._turnstile = directory / "turnstile"
        self._room = directory / "room"

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Hold the lock in shared mode, for work that may disturb a measurement."""
        with self._held(fcntl.LOCK_SH):
            yield

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Hold the lock exclusively, for a measurement."""
        with self._held(fcntl.LOCK_EX):
            yield

    @contextmanager
    def _held(self, kind: int) -> Iterator[None]:
        room = _opened(self._room)
        try:
            turnstile = _opened(self._turnstile)
            try:
                fcntl.flock(turnstile, fcntl.LOCK_EX)
                fcntl.flock(room, kind)
            finally:
                os.close(turnstile)
            yield
        finally:
            os.close(room)


def _opened(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
