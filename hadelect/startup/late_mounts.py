"""Waits at a boot until systemd has mounted the disk of the state.

A mount with `nofail` holds no service back. The replication daemon would then work on the
directory below the mount point, and would let the scheduler start there.
"""

import os
import re
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from hadelect.schedulers.machine import run_tool

JOBS = ("systemctl", "list-jobs", "--no-legend", "--full", "*.mount")
ANSWER_SECONDS = 10.0
POLL_SECONDS = 1.0


def wait_for_mounts(
    paths: Iterable[Path], say: Callable[[str], None], show_progress: Callable[[], None]
) -> None:
    """Return when systemd has no job that mounts a directory above `paths`, even if one fails."""
    paths, is_told = list(paths), False
    while os.environ.get("INVOCATION_ID") and (
        point := coming_mount(run_tool(JOBS, ANSWER_SECONDS).output, paths)
    ):
        if not is_told:
            say(f"hadelect: waiting until systemd has mounted {point}\n")
            is_told = True
        show_progress()
        time.sleep(POLL_SECONDS)


def coming_mount(jobs: str, paths: list[Path]) -> Path | None:
    """Return a mount point above one of `paths` that has a start in this output of JOBS."""
    above = {parent for path in paths for parent in (*path.parents, *path.resolve().parents)}
    points = map(_mount_point, re.findall(r"(\S+)\.mount\s+start\s", jobs))
    return next((point for point in points if point in above), None)


def _mount_point(unit: str) -> Path:
    escaped = os.fsencode(unit.replace("-", "/"))
    plain = re.sub(rb"\\x(\w\w)", lambda found: bytes.fromhex(found[1].decode()), escaped)
    return Path("/", os.fsdecode(plain))
