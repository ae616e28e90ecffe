"""Makes an open or an exec wait, as a stalled disk does. That needs no root."""

import contextlib
import fcntl
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.support import needs


@contextlib.contextmanager
def stalled(path: Path) -> Iterator[Callable[[], bool]]:
    """Block each use of the file. Yield a function that tells whether a process waits for it."""
    with path.open("rb") as file:
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # The default, SIGIO, would end us.
        try:
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        except OSError:
            needs.excuse("a file system with leases")
        yield lambda: "BREAKING" in Path(f"/proc/self/fdinfo/{file.fileno()}").read_text()
        # A child that waits in its exec may have inherited the descriptor.
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
