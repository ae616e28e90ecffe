"""Other processes, as /proc shows them."""

import os

from hadelect.supervisor.pidfds import find_pidfd


def _stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat, beginning with the third one (the process's state).

    Return an empty list if the process does not exist, or if the mount option hidepid hides it.
    """
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as file:
            return file.read().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return []


def _is_alive(fields: list[str]) -> bool:
    """Return whether these fields of /proc/PID/stat describe a living process.

    A zombie is not alive, unless only its first thread has exited and other threads still run.
    """
    return bool(fields) and (fields[0] not in "ZX" or int(fields[17]) > 1)


def start_time(pid: int) -> int:
    """Return the start time in clock ticks since the boot, or 0 for a dead process or a zombie."""
    fields = _stat(pid)
    return int(fields[19]) if _is_alive(fields) else 0


def children_of(root: int) -> dict[int, list[int]]:
    """Map the pid of each parent process on this machine to the pids of its living children.

    The pid `root` is always a key, and its list is complete. The other lists may lack processes
    that the mount option hidepid of /proc hides.
    """
    children: dict[int, list[int]] = {root: []}
    for name in os.listdir("/proc"):
        if name.isdecimal() and _is_alive(fields := _stat(int(name))):
            children.setdefault(int(fields[1]), []).append(int(name))
    # With hidepid, /proc hides a process from ordinary users while it runs a setuid program or is
    # in an exec. So the children of `root` are also read from the kernel's own list.
    seen = set(children[root])
    children[root] += [
        pid for pid in _listed_children(root) if pid not in seen and _is_running(pid)
    ]
    return children


def _listed_children(pid: int) -> list[int]:
    """Return the children of a process as the kernel lists them, including zombies.

    Return an empty list if the process has ended, or if the kernel was built without this list.
    """
    try:
        with open(f"/proc/{pid}/task/{pid}/children", "rb") as file:
            return [int(child) for child in file.read().split()]
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return []


def _is_running(pid: int) -> bool:
    try:
        pidfd = find_pidfd(pid)
    except PermissionError:  # The process exists, but is hidden.
        return True
    if pidfd is None:
        return False
    try:
        return not pidfd.has_ended()
    finally:
        pidfd.close()


def descendants(root: int) -> list[int]:
    """Return the pids of all living descendants of `root`. A parent comes before its children."""
    children = children_of(root)
    found: list[int] = []
    waiting = list(children.get(root, ()))
    while waiting:
        pid = waiting.pop(0)
        found.append(pid)
        waiting += children.get(pid, ())
    return found
