"""Repairs StateSaveLocation before slurmctld starts: `repair.py DIRECTORY OLD_ID NEW_ID [UID]`.

The supervisor runs this file in the scheduler's process tree. So the repair is killed if the lease
ends, and the replication daemon treats the repair's writes as writes of slurmctld. The file
imports nothing of hadelect, so that it starts fast.
"""

import contextlib
import os
import stat
import struct
import sys
from pathlib import Path

JOB_STATE = "job_state"
MAGIC = b"\0\0\0\x11PROTOCOL_VERSION\0"
# The header of job_state has the magic text, the protocol, the time of the save, and the next id.
HEADER = struct.Struct(f">{len(MAGIC)}sHQI")
NEXT_ID = struct.Struct(">I")
ID_LIMIT = 2**26  # The higher bits of a job id name the cluster in a federation.
TIME_LIMIT = 2**33


def unfinished_saves(state: Path) -> dict[Path, Path]:
    """Map each file whose save a crash has interrupted to the file NAME.new with its content."""
    # slurmctld writes job_state.new, links job_state to job_state.old, deletes job_state, and links
    # the new file in its place. After a crash just before that last step, Slurm 25.05 starts
    # without jobs.
    try:
        files = set(state.iterdir())  # Path.glob and Path.exists may hide an error of the disk.
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return {}
    found = {new.with_suffix(""): new for new in files if new.match("*.new") and new.stat().st_size}
    return {
        file: new
        for file, new in found.items()
        if file not in files and file.with_name(f"{file.name}.old") in files
    }


def next_id_in(header: bytes) -> int | None:
    """Return the next job id in this header of job_state, or None if the header is implausible.

    Any release is accepted, because the header has had these fields since Slurm 17.11.
    """
    if len(header) < HEADER.size:
        return None
    magic, _, saved_at, next_id = HEADER.unpack_from(header)
    return (
        int(next_id) if magic == MAGIC and saved_at < TIME_LIMIT and next_id <= ID_LIMIT else None
    )


def give_back(state: Path, uid: int) -> None:
    """Make `uid`, which is SlurmUser, the owner of the jobs' directories and files.

    A slurmctld that cannot list these directories takes every script for lost, and fails every
    waiting job.
    """
    sys.stdout.write(
        f"{state}/hash.* is not accessible to SlurmUser: giving it back to that user\n"
    )
    buckets = list(state.glob("hash.?"))
    # The directories hash.* themselves come first, because the repair has a time limit.
    for depth in (0, 2):
        for bucket in buckets:
            _give(str(bucket), None, uid, depth)


def _give(name: str, parent: int | None, uid: int, depth: int) -> None:
    """Make `uid` the owner of `name` and of `depth` levels below it, with the right to write.

    `name` is relative to the open directory `parent`, unless that is None. No link is followed,
    because SlurmUser may have made it. Errors are ignored.
    """
    with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
        fd = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
        opened.callback(os.close, fd)
        mode = os.fstat(fd).st_mode
        entries = os.listdir(fd) if depth and stat.S_ISDIR(mode) else []  # noqa: PTH208 - pathlib takes no fd.
        # The first entry of a directory is changed last, so that a check of that entry alone
        # reveals an interrupted repair.
        for entry in reversed(entries):
            _give(entry, fd, uid, depth - 1)
        os.fchown(fd, uid, -1)
        os.fchmod(fd, mode & 0o777 | (0o700 if stat.S_ISDIR(mode) else 0o600))


def repair(state: Path, old_id: int, new_id: int) -> None:
    """Finish slurmctld's interrupted saves in `state`, and change the next job id there.

    Raises SystemExit if the id must change, and job_state does not have `old_id`.
    """
    for file, new in unfinished_saves(state).items():
        sys.stdout.write(f"slurmctld was interrupted while it saved {file}: taking {new}\n")
        new.rename(file)
    if old_id == new_id:
        return
    with (state / JOB_STATE).open("r+b", buffering=0) as jobs:
        if next_id_in(jobs.read(HEADER.size)) != old_id:
            sys.exit(f"{jobs.name} has changed since hadelect read it, so no job ids are skipped")
        os.pwrite(jobs.fileno(), NEXT_ID.pack(new_id), HEADER.size - NEXT_ID.size)
        os.fsync(jobs.fileno())


if __name__ == "__main__":
    try:
        repair(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
    finally:
        if sys.argv[4:]:
            give_back(Path(sys.argv[1]), int(sys.argv[4]))
