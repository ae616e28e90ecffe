"""Lets a new supervisor find and kill a scheduler that an earlier supervisor has left behind. Also
locks HAD_STATE_DIR against a second HAD.

1. Before an init process may start the scheduler, its identity is written to the file tree.json in
   HAD_STATE_DIR. That file is overwritten in place (double_slot_file.py), so a full disk does not
   prevent a restart of the scheduler.
2. No process is killed because of its pid alone. The boot id, the pid and the start time must all
   match tree.json.
"""

import contextlib
import errno
import fcntl
import json
import os
import time

from hadelect.supervisor import double_slot_file
from hadelect.supervisor.external import ExternalFence
from hadelect.supervisor.fence import CgroupFence, make_fence, remove_cgroup
from hadelect.supervisor.linux import SHORTAGE_ERRNOS, boot_id
from hadelect.supervisor.packets import JunkError, number, text
from hadelect.supervisor.pidfds import find_pidfd
from hadelect.supervisor.processes import start_time
from hadelect.supervisor.spec import ConfigurationError, optional_external

TYPE_CHECKING = False
if TYPE_CHECKING:
    from hadelect.supervisor import packets
    from hadelect.supervisor.child_process import Reaper
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.pidfds import Pidfd
    from hadelect.supervisor.spec import External, Spec

FILE = "tree.json"
FORMAT = 1  # A new format needs the next number here, and a new sample in tests/formats.
# A supervisor that was just killed needs some milliseconds to release the lock. This supervisor
# runs no scheduler yet, so it can afford to wait.
_LOCK_TRIES = 10
_LOCK_GAP_S = 0.03


def lock_state_dir(state_dir: str) -> int:
    """Lock HAD_STATE_DIR against a second HAD, and return the descriptor of the lock.

    Raises ConfigurationError if another HAD has the lock, or if the directory cannot be used.
    Raises OSError if a later attempt may succeed, for example after too many files were open.
    """
    path = f"{state_dir}/lock"
    try:
        os.makedirs(state_dir, mode=0o755, exist_ok=True)
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        # Other users must not be able to read the file, because any reader could lock it. A file
        # from an earlier release is readable for everybody.
        if os.fstat(fd).st_mode & 0o044 and os.fstat(fd).st_uid == os.geteuid():
            os.fchmod(fd, 0o600)
    except OSError as error:
        if error.errno in SHORTAGE_ERRNOS:
            raise
        raise ConfigurationError(
            f"HAD_STATE_DIR {state_dir}: cannot open {path} ({error.strerror}); "
            "make the directory writable or set HAD_STATE_DIR to another on a local disk"
        ) from None
    for _ in range(_LOCK_TRIES):
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(_LOCK_GAP_S)
        except OSError as error:
            raise ConfigurationError(
                f"HAD_STATE_DIR {state_dir}: cannot lock {path} ({error.strerror}); "
                "set HAD_STATE_DIR to a directory on a local disk"
            ) from None
        else:
            _write_pid(fd)
            return fd
    holder = os.pread(fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
    os.close(fd)
    raise ConfigurationError(
        f"HAD_STATE_DIR {state_dir}: a HAD (pid {holder}) already runs on it; "
        "stop that one, or give this one a HAD_STATE_DIR of its own"
    )


def _write_pid(fd: int) -> None:
    """Write our pid into the lock file, for people to read. A full disk leaves the file empty."""
    try:
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
    except OSError:
        return


def record(state_dir: str, kind: str, pid: int, cgroup: str, external: External | None) -> None:
    """Write the identity and the fence of the init `pid` to tree.json. Raises OSError."""
    body = {
        "format": FORMAT,
        "boot_id": boot_id(),
        "pid": pid,
        "start_time": start_time(pid),
        "fence": kind,
        "cgroup": cgroup,
        "external": external.body if external else None,
    }
    path, content = f"{state_dir}/{FILE}", json.dumps(body).encode()
    if len(content) > double_slot_file.ROOM:
        raise OSError(
            errno.EFBIG, f"the record takes {len(content)} of {double_slot_file.ROOM} bytes", path
        )
    # Only the creation of the file is flushed to disk, because its content is of no use after a
    # reboot. The file is opened anew each time, and is created again if somebody has removed it.
    if not _overwrite(path, content):
        double_slot_file.create(path, content)


def _overwrite(path: str, content: bytes) -> bool:
    """Make `content` the newest entry of the existing file, without needing new disk space.

    Return False and store nothing if the file does not exist or has no valid entry.
    """
    try:
        fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        # If there is no room to replace a file that uses copy-on-write, the next call tries again.
        new, _ = double_slot_file.in_place(path, fd)
        if new != fd:
            os.close(fd)
            fd = new
        newest = double_slot_file.read(fd).newest
        if newest:
            double_slot_file.put(fd, double_slot_file.Slot(newest.sequence + 1, content))
        return newest is not None
    finally:
        os.close(fd)


def read(path: str) -> packets.Body:
    """Return the newest entry of tree.json, which identifies the last init that was started.

    Raises OSError if the file cannot be read, ValueError if it is damaged, and NewerSlotError if a
    newer release has written it in another format.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        newest = double_slot_file.read(fd).newest
        body = json.loads(
            newest.content if newest else os.pread(fd, double_slot_file.SLOT_BYTES, 0)
        )
    finally:
        os.close(fd)
    if not isinstance(body, dict):
        raise JunkError("not a JSON object")
    double_slot_file.format_of(body, FORMAT)
    # The first releases wrote a plain line of JSON without slots, and without the key `external`.
    if "external" not in body and newest:
        raise JunkError("external is missing")
    return body


def living_init(state_dir: str) -> tuple[int, str]:
    """Return the recorded init's pid and fence, or (0, "") unless it is known to be alive."""
    try:
        body = read(f"{state_dir}/{FILE}")
        pid = number(body, "pid")
        is_alive = start_time(pid) == number(body, "start_time") != 0
        is_ours = is_alive and text(body, "boot_id") == boot_id()
        return (pid, text(body, "fence")) if is_ours else (0, "")
    except OSError, ValueError, double_slot_file.NewerSlotError:
        return 0, ""


def find_leftover(spec: Spec, reaper: Reaper) -> Fence | None:
    """Return a fence for a scheduler that an earlier supervisor has left, or None if there is none.

    If another manager runs the scheduler, the result is never None. The fence then first asks that
    manager whether the scheduler runs.
    """
    left = recorded_leftover(spec.state_dir, reaper)
    if spec.external is None:
        return left
    fence = ExternalFence(spec.external, left, reaper)
    fence.asks_status_first = True
    return fence


def recorded_leftover(state_dir: str, reaper: Reaper) -> Fence | None:
    """Return a fence for the scheduler that tree.json identifies.

    Return None if there is no such file, or if that scheduler is known to be dead. Raises
    ConfigurationError if the file is damaged or unreadable, and OSError for a temporary shortage,
    such as too many open files.
    """
    path = f"{state_dir}/{FILE}"
    try:
        body = read(path)
        boot, kind, cgroup = text(body, "boot_id"), text(body, "fence"), text(body, "cgroup")
        pid, started = number(body, "pid"), number(body, "start_time")
        external = optional_external(body.get("external"), lambda _: dict(os.environ))
    except FileNotFoundError:
        return None
    except double_slot_file.NewerSlotError as error:
        raise ConfigurationError(
            f"{path} {error}, or make sure that no scheduler from the last run is left on this host"
            " and remove the file"
        ) from None
    except (OSError, ValueError) as error:
        if getattr(error, "errno", 0) in SHORTAGE_ERRNOS:
            raise
        raise ConfigurationError(
            f"{path} cannot be read ({error}); make sure that no scheduler from the last run "
            "is left on this host, then remove the file"
        ) from None
    if boot != boot_id():
        return None
    ours = _recorded_tree(kind, cgroup, pid, started)
    if external is None:
        return ours
    fence = ExternalFence(external, ours, reaper)
    fence.asks_status_first = True
    return fence


def clean_up(state_dir: str, reaper: Reaper) -> None:
    """Remove the empty cgroup of an earlier supervisor. A failure does no harm, and is ignored."""
    with contextlib.suppress(OSError, ConfigurationError):
        recorded_leftover(state_dir, reaper)


def _recorded_tree(kind: str, cgroup: str, pid: int, started: int) -> Fence | None:
    pidfd = _same_process(pid, started) if kind == "cgroup" or not cgroup else None
    if pidfd is not None:
        return make_fence(kind, pidfd, cgroup)
    if cgroup:
        fence = CgroupFence(cgroup)
        if not fence.is_gone():
            return fence
        remove_cgroup(cgroup)  # A killed supervisor has left the empty cgroup behind.
    return None


def _same_process(pid: int, started: int) -> Pidfd | None:
    """Return a pidfd of the process with this pid and start time, or None if it has ended."""
    pidfd = find_pidfd(pid)
    if pidfd is None:
        return None
    # The start time is read after the pidfd is opened, so that both belong to the same process.
    if started and start_time(pid) == started:
        return pidfd
    pidfd.close()
    return None
