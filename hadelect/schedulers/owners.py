"""Tells the processes of root and of the scheduler's users from those of ordinary users.

Any user can give a process any name, arguments and environment. In a user namespace, any user can
also mount other files at any path. So ask here before you take a process for evidence.
"""

import contextlib
import os
import struct
from collections.abc import Container, Iterable
from pathlib import Path

from hadelect.system import proc

AT_UID = 11  # This entry of a process's auxiliary vector has the real uid at its last exec.


def real_uid(process: Path) -> int | None:
    """Return the real uid of the process in this directory of /proc, or None if it is gone."""
    with contextlib.suppress(OSError, IndexError):
        return int(proc.status(process, "Uid")[0])
    return None


def is_started_by(process: Path, uids: Container[int | None]) -> bool:
    """Return whether one of `uids` has started this process, and is still its real uid.

    The effective uid proves nothing, because any user can run a set-uid program. Some of these
    programs, such as sudo, also change their real uid.
    """
    if (uid := real_uid(process)) not in uids:
        return False
    with contextlib.suppress(OSError, struct.error):
        uid = dict(struct.iter_unpack("LL", (process / "auxv").read_bytes())).get(AT_UID, uid)
    return uid in uids


def users_of_state(roots: Iterable[Path | bytes]) -> set[int]:
    """Return the uids of root, of this process, and of the owners of these paths of STATE_FILE."""
    found = {0, os.geteuid()}
    for root in roots:
        with contextlib.suppress(OSError):
            found.add(os.stat(root).st_uid)  # noqa: PTH116 - It may be bytes.
    return found
