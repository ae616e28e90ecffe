"""Whether a scheduler may start on the replicated state: state.lock and state.expected.

$(HAD_STATE_DIR)/state.lock says that the scheduler may be using the replicated state.

1. We hold the lock (flock, shared) from before the exec until the tree is verified dead. The
   replication daemon takes it exclusively to install another version, and installs nothing without
   it.
2. The supervisor and the init share one open file: the lock lasts until both have closed it, so it
   survives the death of either. The scheduler never has it. (If both are killed at the same
   instant, the kernel closes their files just before it has killed the rest of the namespace.)
3. If no state is replicated, there is no file and no lock, and a start does not wait.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import stat

from hadelect.supervisor.linux import boot_id

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Protocol

    from hadelect.supervisor.linux import EventLoop

    class OnFailed(Protocol):
        def __call__(self, because: str, *, lacks_state: bool = False) -> None: ...


NONE = -1  # No descriptor: no state is replicated.
GAP_MS = 5
LIMIT_MS = 2000  # To install a version takes milliseconds.


def open_lock(path: str) -> int:
    """Open the file without locking it. Raises OSError."""
    if not path:
        return NONE
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)


def restoring_path(lock: str) -> str:
    """No scheduler starts while this file exists (runtime/admin/unfinished_restore.py)."""
    return os.path.join(os.path.dirname(lock), "state.restoring")


def close(fd: int) -> None:
    if fd != NONE:
        os.close(fd)


class LockWaiter:
    """Waits until no version is being installed, then calls `on_locked` with the lock held.

    Calls `on_failed` with the remedy if that takes too long, or if the state is not complete.
    """

    def __init__(
        self,
        loop: EventLoop,
        lock: tuple[str, int],
        on_locked: Callable[[], None],
        on_failed: OnFailed,
    ) -> None:
        """`lock`: its path, and its descriptor from open_lock()."""
        self._loop = loop
        self._path, self._fd = lock
        self._on_locked = on_locked
        self._on_failed = on_failed
        self._left = LIMIT_MS // GAP_MS

    def check(self) -> None:
        if self._fd == NONE:
            self._on_locked()
            return
        try:
            fcntl.flock(self._fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            self._not_locked(error.errno or 0)
            return
        if os.path.lexists(restoring_path(self._path)):
            self._on_failed("a restore of the state is not finished: repeat or cancel it")
            return
        gone = precheck(precheck_path(self._path))
        self._on_failed(gone, lacks_state=True) if gone else self._on_locked()

    def _not_locked(self, error: int) -> None:
        if error not in (errno.EWOULDBLOCK, errno.EINTR):
            remedy = "HAD_STATE_DIR must be on a local disk"
            self._on_failed(f"state.lock: {os.strerror(error)}; {remedy}")
        elif self._left:
            self._left -= 1
            self._loop.after(GAP_MS, self.check)
        else:
            self._on_failed(
                f"state.lock is held for {LIMIT_MS / 1000:g} s and more by whoever installs a"
                " version of the state: look at the log of the replication daemon, and restart it"
                " if it hangs"
            )


# --- state.expected: the files that must be there at a start ---
#
# 1. The replication daemon writes it. The init reads it under the lock just before the exec. If a
#    scheduler started on files that were just deleted, that empty state would become the newest
#    state on all members. If there is no file, nothing is checked.
# 2. A file that a power cut has emptied counts as missing, even if others are there: many file
#    systems do that to the files that were written last. While the machine runs a scheduler may
#    empty its files.
# 3. The check is quick: it checks that each root exists, and stops at the first file that is not
#    empty. Only the replication daemon, which has read everything, can tell whether the state is
#    complete.

FORMAT = 1  # The file's format. A file without `format` has the first one.
MAX_ENTRIES = 5_000  # Checked in each root at most: the init has deadlines to keep.


def precheck_path(lock: str) -> str:
    return os.path.join(os.path.dirname(lock), "state.expected")


def write_precheck(
    path: str, roots: list[str], filled: list[str], *, content: bool, seen: bool = True
) -> None:
    """Expect that all `roots` exist, that no file of `filled` is empty after a power cut, and, with
    `content`, that at least one root has a file that is not empty.

    `seen`: this was checked now; else it was true at the last call. Raises OSError.
    """
    if not roots:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)  # Needs no room on the disk.
        return
    known = {
        "format": FORMAT,
        "roots": roots,
        "filled": filled,
        "content": content,
        "boot": boot_id(),
    }
    old = _read(path)
    if old is not None and not seen:
        known["boot"] = old.get("boot", "")
    if old == known:
        return
    new = f"{path}.new"
    with open(new, "w", encoding="ascii") as file:
        json.dump(known, file)
        file.flush()
        os.fsync(file.fileno())
    os.replace(new, path)


def _read(path: str) -> dict[str, object] | None:
    """None if there is no file; {} if it was damaged, as by a power cut."""
    try:
        with open(path, encoding="ascii") as file:
            old = json.load(file)
    except FileNotFoundError:
        return None
    except (OSError, ValueError):
        return {}
    return old if isinstance(old, dict) else {}


def precheck(path: str) -> str:
    """Why no scheduler may start on the files that are there; "" if it may."""
    try:
        with open(path, encoding="ascii") as file:
            expected = json.load(file)
        if isinstance(expected, dict) and expected.get("format", FORMAT) != FORMAT:
            return (
                f"{path} was written by a newer hadelect: install the release that wrote it, or"
                " restart the replication daemon, which writes it anew"
            )
        roots, content = list(map(str, expected["roots"])), bool(expected["content"])
        cut = expected.get("boot") not in (None, boot_id())
        filled = list(map(str, expected["filled"])) if cut else []
    except FileNotFoundError:
        return ""
    except (OSError, ValueError, TypeError, LookupError) as error:
        return f"{path} cannot be read ({error}): restart the replication daemon, it writes it anew"
    for root in roots:
        if is_missing(root):
            return f"the state is gone: {root} is not there, and it was a moment ago"
    for log in filled:
        if not has_content(log, [MAX_ENTRIES]):
            return f"the state is damaged: {log} is empty since this machine was started anew"
    if content and roots and not any(has_content(root, [MAX_ENTRIES]) for root in roots):
        return f"the state is gone: nothing is left in {', '.join(roots)}"
    return ""


def is_missing(path: str) -> bool:
    """A path that cannot be checked counts as existing."""
    try:
        os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return True
    except OSError:
        return False
    return False


def has_content(path: str, left: list[int]) -> bool:
    """Whether it is a file that is not empty, or a directory that holds one.

    True if it cannot be checked, or if `left` entries were checked without a result.
    """
    try:
        found = os.lstat(path)
        if not stat.S_ISDIR(found.st_mode):
            return stat.S_ISREG(found.st_mode) and found.st_size > 0
        with os.scandir(path) as entries:
            for entry in entries:
                left[0] -= 1
                if left[0] < 0 or has_content(entry.path, left):
                    return True
    except (FileNotFoundError, NotADirectoryError):
        return False
    except (OSError, RecursionError):
        return True
    return False
