"""Keeps the scheduler from starting on a replicated state that is being replaced, or that has gone
missing. Two files in HAD_STATE_DIR serve this purpose.

state.expected lists the paths of the state that must exist before a start. state.lock is locked
(flock, shared) while a scheduler may be using the state.

1. The supervisor and the init have this shared lock from before the exec until the scheduler's
   process tree is verified to be dead. The replication daemon replaces the state with another
   version only while it has the lock exclusively.
2. The supervisor and the init share one open file. The lock lasts until both have closed that file,
   so it survives the death of either. The scheduler never has the file open. If both are killed at
   the same instant, the kernel releases the lock just before it has killed the scheduler's
   processes.
3. If no state is replicated, there is no file and no lock, and a start does not wait.
"""

import contextlib
import errno
import fcntl
import json
import os
import stat

from hadelect.supervisor.double_slot_file import sync_directory_of
from hadelect.supervisor.linux import boot_id

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Protocol

    from hadelect.supervisor.linux import EventLoop

    class OnFailed(Protocol):
        def __call__(self, because: str, *, lacks_state: bool = False) -> None: ...


NONE = -1  # Used in place of the lock's descriptor if no state is replicated.
GAP_MS = 5
LIMIT_MS = 2000  # Ample, because the replication daemon replaces the state in milliseconds.


def open_lock(path: str) -> int:
    """Open or create state.lock without locking it. Raises OSError.

    Return NONE if `path` is empty, which means that no state is replicated.
    """
    if not path:
        return NONE
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)


def restoring_path(lock: str) -> str:
    """Return the path of the file that marks an unfinished restore of the state.

    No scheduler starts while that file exists. See state_dir/unfinished_restore.py.
    """
    return os.path.join(os.path.dirname(lock), "state.restoring")


def close(fd: int) -> None:
    if fd != NONE:
        os.close(fd)


class LockWaiter:
    """Takes the shared lock before a start of the scheduler, and then calls `on_locked`.

    It waits while the replication daemon replaces the state. It calls `on_failed` with the reason
    if that takes too long, if a restore is unfinished, or if files of the state are missing.
    """

    def __init__(
        self,
        loop: EventLoop,
        lock: tuple[str, int],
        on_locked: Callable[[], None],
        on_failed: OnFailed,
    ) -> None:
        """`lock` is the path and the descriptor of state.lock. Call `check` to begin."""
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
                f"state.lock has been locked for {LIMIT_MS / 1000:g} s by a process that installs"
                " a version of the state: look at the log of the replication daemon, and restart"
                " it if it hangs"
            )


# --- state.expected: the files that must exist at a start ---
#
# 1. The replication daemon writes this list. The init reads it under the lock, just before the
#    exec. Without this check, a scheduler could start on files that were just deleted, and that
#    empty state would become the newest version on all head nodes. If there is no list, nothing is
#    checked.
# 2. After a reboot, a file that STATE_FILE names directly is treated as missing if it has become
#    empty, even if other files are intact. On many file systems, a power cut empties the files that
#    were written last. Without a reboot, an empty file is accepted, because a scheduler may empty
#    its own files.
# 3. The check is quick. It tests that each path of STATE_FILE exists, and stops at the first file
#    that is not empty. Only the replication daemon, which has read everything, can tell whether the
#    state is complete.

FORMAT = 1  # The format of state.expected. A file without `format` has format 1.
# At most this many directory entries are checked below each path of STATE_FILE, because the init
# must stay able to kill at the deadline.
MAX_ENTRIES = 5_000


def precheck_path(lock: str) -> str:
    return os.path.join(os.path.dirname(lock), "state.expected")


def write_precheck(
    path: str, roots: list[str], filled: list[str], *, content: bool, seen: bool = True
) -> None:
    """Write state.expected, with the conditions for a start of the scheduler. Raises OSError.

    - Each entry of STATE_FILE in `roots` must exist. If `roots` is empty, state.expected is removed
      instead.
    - After a reboot, the entries in `filled` must not be empty.
    - If `content` is true, at least one of the `roots` must contain a file that is not empty.

    Pass `seen=False` if the caller has not just looked at these files. The old boot id then stays
    in state.expected. So if the machine has rebooted since that id was written, the next start
    still checks `filled`.
    """
    if not roots:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)  # Removing the file also works on a full disk.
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
    sync_directory_of(path)


def _read(path: str) -> dict[str, object] | None:
    """Return the JSON object in the file, or None if the file does not exist.

    Return {} if the file is unreadable or damaged, for example by a power cut.
    """
    try:
        with open(path, encoding="ascii") as file:
            old = json.load(file)
    except FileNotFoundError:
        return None
    except OSError, ValueError:
        return {}
    return old if isinstance(old, dict) else {}


def precheck(path: str) -> str:
    """Return why state.expected at `path` forbids a start, or "" if the scheduler may start."""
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
        return (
            f"{path} cannot be read ({error}): restart the replication daemon, which writes the"
            " file again"
        )
    for root in roots:
        if is_missing(root):
            return f"the state is gone: {root} is not there any more"
    for log in filled:
        if not has_content(log, [MAX_ENTRIES]):
            return f"the state is damaged: {log} has been empty since this machine rebooted"
    if content and roots and not any(has_content(root, [MAX_ENTRIES]) for root in roots):
        return f"the state is gone: nothing is left in {', '.join(roots)}"
    return ""


def is_missing(path: str) -> bool:
    """Return whether the path is known not to exist. Return False if the path cannot be checked."""
    try:
        os.lstat(path)
    except FileNotFoundError, NotADirectoryError:
        return True
    except OSError:
        return False
    return False


def has_content(path: str, left: list[int]) -> bool:
    """Return whether `path` is a file that is not empty, or a directory that contains such a file.

    `left[0]` is the number of directory entries that may still be checked, and is counted down.
    Return True if that number is used up, or if the path cannot be checked.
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
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError, RecursionError:
        return True
    return False
