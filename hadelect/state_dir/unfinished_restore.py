"""Reads and writes the file `state.restoring`, which says that a restore has begun on this member.

The file is in HAD_STATE_DIR. The leader's HAD writes it before it stops the scheduler. The
replication daemon removes it when the state is restored. While the file exists, the supervisor
starts no scheduler here, even after a reboot.
"""

import json
import os
import shlex
from pathlib import Path

from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import HADELECT
from hadelect.supervisor.state_lock import restoring_path
from hadelect.system.files import sync_directory, write_whole
from hadelect.system.text import printable

FORMAT = 1
# The name or path of a copy, and the name of a member, have at most this many characters.
LONGEST_NAME = 300


@frozen_struct
class UnfinishedRestore:
    """The details with which the operator is told how to finish a restore, even after a reboot."""

    name: str = "NAME"  # The name or path of the copy that is being restored.
    member: str = ""  # The head node whose copy the operator chose with --from, if any.
    # The restore has paused the pool, and so must also end the pause.
    has_paused: bool = False

    @property
    def advice(self) -> str:
        return (
            "a restore of the state is not finished, and no scheduler starts until it is:"
            f" `{restore_command(self.name, self.member)}` finishes it;"
            f" `{HADELECT} state restore --cancel --reason WHY` goes on with the files as they are"
        )


def restore_command(name: str, member: str = "") -> str:
    """Return the command that restores the copy `name`, quoted for a shell."""
    origin = f" --from {shlex.quote(member)}" if member else ""
    return printable(f"{HADELECT} state restore {shlex.quote(name)} --reason WHY{origin}")


def _path(state_dir: Path) -> Path:
    return Path(restoring_path(str(state_dir / "state.lock")))


def read(state_dir: Path) -> UnfinishedRestore | None:
    """Return the unfinished restore that is noted in `state_dir`, or None if there is none.

    A damaged note gives a restore with default values. The supervisor only checks whether the file
    exists, so even a damaged note keeps the scheduler from starting.
    """
    if not os.path.lexists(_path(state_dir)):
        return None
    try:
        stored = json.loads(_path(state_dir).read_bytes())
        name, member = str(stored["name"])[:LONGEST_NAME], str(stored["member"])[:LONGEST_NAME]
        return UnfinishedRestore(name, member, stored["has_paused"] is True)
    except OSError, ValueError, LookupError, TypeError, RecursionError:
        return UnfinishedRestore()


def write(state_dir: Path, restore: UnfinishedRestore) -> None:
    """Write the note of an unfinished restore to disk, atomically and durably. Raises OSError."""
    stored = {"name": restore.name, "member": restore.member, "has_paused": restore.has_paused}
    write_whole(_path(state_dir), json.dumps({"format": FORMAT, **stored}))


def remove(state_dir: Path) -> None:
    """Remove the note of an unfinished restore from the disk, if there is one. Raises OSError."""
    if os.path.lexists(_path(state_dir)):
        _path(state_dir).unlink(missing_ok=True)
        sync_directory(state_dir)
