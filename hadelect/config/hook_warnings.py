"""Warnings about the administrator's hooks: one that cannot work, and one that is missing."""

import os
import re
import shutil
from pathlib import Path

from hadelect.config.model import Config
from hadelect.config.shared_place import guard_command, mount_point_of, mounts_to_guard

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"  # Of a service.
MOUNT_PROGRAMS = ("mount", "mountpoint", "findmnt")


def missing_arping(config: Config) -> tuple[str, ...]:
    """Warn if a hook moves a service address with arping, as docs/admin/hooks.md does, and arping
    is not installed. The hook would fail, or hide it, at the first failover.
    """
    if shutil.which("arping", path=f"{SYSTEM_PATH}:{os.environ.get('PATH', '')}"):
        return ()
    runs = ((spec.name, word) for _, spec in config.actions for word in spec.argv)
    return tuple(
        f"{name}: {word} uses arping, which is not installed here; without it the network looks for"
        " a moved address on the old leader: install it (Debian: iputils-arping)"
        for name, word in runs
        if word.startswith("/") and _script_runs("arping", Path(word))
    )


def missing_guard(config: Config) -> tuple[str, ...]:
    """Warn if the scheduler would start on an empty directory while its share is not mounted."""
    if config.replication is not None or config.witness:
        return ()
    lock_file = config.lock_file if config.arbitration == "lock" else None
    own_disk = mount_point_of(config.state_dir)
    points = [one for one in mounts_to_guard(config.state_files, lock_file) if one != own_disk]
    hook = dict(config.actions).get("HAD_PRE_START")
    return tuple(
        f"STATE_FILE: while {point} is not mounted, {config.controllee.name} would start without"
        f" its state; let HAD_PRE_START run `{guard_command(points)}`"
        for point in points
        if hook is None or not _looks_after_mount(hook.argv, point)
    )


def _looks_after_mount(argv: tuple[str, ...], point: Path) -> bool:
    """Return whether this command seems to check or mount `point`.

    A script may get the place from a variable, so any script that deals with mounts is trusted.
    """
    words = re.split(r"""[\s;&|'"]+""", " ".join(argv))
    if any(Path(word).name in MOUNT_PROGRAMS for word in words):
        paths = (Path(word).resolve() for word in words if word.startswith("/"))
        return point in paths
    scripts = [Path(word) for word in words if word.startswith("/")]
    return any(_script_runs(name, script) for script in scripts for name in MOUNT_PROGRAMS)


def _script_runs(program: str, script: Path) -> bool:
    """Whether `script` is one, and has that word outside comments."""
    try:
        lines = script.read_text(errors="replace").splitlines() if script.is_file() else []
    except OSError:
        return False
    is_script = bool(lines) and lines[0].startswith("#!")
    return is_script and any(program in line.partition("#")[0] for line in lines)
