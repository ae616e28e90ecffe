"""A disk that fails at a chosen step, and that knows which changes are not synced yet."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

# The calls that change a directory, and which of their arguments is the entry that changes.
CHANGES = {"mkdir": 0, "rmdir": 0, "unlink": 0, "symlink": 1, "link": 1, "replace": 1}
CALLS = (*CHANGES, "open", "fchown", "fchmod", "fsync")


class Killed(BaseException):
    """Imitates a SIGKILL."""


def full() -> OSError:
    return OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class Disk:
    """Call number `at` raises `fault()`. If the fault `lasts`, so do all later calls."""

    def __init__(
        self,
        at: int = -1,
        fault: Callable[[], BaseException] = full,
        *,
        lasts: bool = False,
        watch: Callable[[str, Path | None], None] = lambda *_: None,
    ) -> None:
        """`watch` is told the name and the entry of each call before it is made."""
        self._at, self._fault, self._lasts, self._watch = at, fault, lasts, watch
        self._is_watching = False
        self.steps = 0
        self.unsynced: set[Path] = set()  # Files and directories.

    @contextmanager
    def in_use(self) -> Iterator[Disk]:
        with pytest.MonkeyPatch.context() as patch:
            for name in CALLS:
                patch.setattr(os, name, self._in_place_of(name, getattr(os, name)))
            yield self

    def _in_place_of(self, name: str, real: Callable) -> Callable:
        def call(*arguments, **more):
            if self._is_watching:
                return real(*arguments, **more)
            creates = name == "open" and arguments[1] & os.O_CREAT
            entry = Path(arguments[CHANGES.get(name, 0)]) if name in CHANGES or creates else None
            self._step(name, entry)
            if name == "fsync":  # The real call would only make the tests slow.
                return self.unsynced.discard(Path(f"/proc/self/fd/{arguments[0]}").readlink())
            result = real(*arguments, **more)
            if entry:
                self.unsynced |= {entry.parent, entry} if creates else {entry.parent}
            return result

        return call

    def _step(self, name: str, entry: Path | None) -> None:
        self._is_watching = True
        try:
            self._watch(name, entry)
        finally:
            self._is_watching = False
        number, self.steps = self.steps, self.steps + 1
        if number == self._at or (self._lasts and number > self._at):
            raise self._fault()
