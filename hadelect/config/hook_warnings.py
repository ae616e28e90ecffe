"""Warns if nothing checks that the disk of a shared state is mounted."""

import re
from pathlib import Path

from hadelect.config.model import Config
from hadelect.config.shared_place import mount_point_of, mounts_to_guard
from hadelect.system.paths import is_file

# The PATH that a systemd service gets.
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
MOUNT_PROGRAMS = ("mount", "mountpoint", "findmnt")


def missing_guard(config: Config) -> tuple[str, ...]:
    """Return a warning for each shared file system of STATE_FILE that nothing checks.

    If that file system is not mounted, the scheduler may start on the directory below it.
    """
    if config.replication is not None or config.witness:
        return ()
    lock_file = config.lock_file if config.arbitration == "lock" else None
    own_disk = mount_point_of(config.state_dir)
    points = [one for one in mounts_to_guard(config.state_files, lock_file) if one != own_disk]
    hook = dict(config.actions).get("HAD_PRE_START")
    return tuple(
        f"STATE_FILE: while {point} is not mounted, {config.controllee.name} may start without"
        f" its state; write HAD_STATE_MOUNTS = {', '.join(map(str, points))}"
        for point in points
        if point not in map(Path.resolve, config.state_mounts)
        and not (hook and _looks_after_mount(hook.argv, point))
    )


def _looks_after_mount(argv: tuple[str, ...], point: Path) -> bool:
    """Return whether this command seems to mount `point`, or to check that it is mounted.

    Any script that uses mount, mountpoint or findmnt is accepted, because the script may get the
    path from a variable.
    """
    words = re.split(r"""[\s;&|'"]+""", " ".join(argv))
    if any(Path(word).name in MOUNT_PROGRAMS for word in words):
        paths = (Path(word).resolve() for word in words if word.startswith("/"))
        return point in paths
    scripts = [Path(word) for word in words if word.startswith("/")]
    return any(_script_runs(name, script) for script in scripts for name in MOUNT_PROGRAMS)


def _script_runs(program: str, script: Path) -> bool:
    """Return whether the file begins with #! and mentions `program` outside its comments."""
    try:
        lines = script.read_text(errors="replace").splitlines() if is_file(script) else []
    except OSError:
        return False
    is_script = bool(lines) and lines[0].startswith("#!")
    return is_script and any(program in line.partition("#")[0] for line in lines)
