"""Repairs server_priv before pbs_server starts: `repair.py DIRECTORY OLD_ID NEW_ID`.

The supervisor runs this file in the scheduler's process tree. So the repair is killed if the lease
ends, and the replication daemon treats the repair's writes as writes of pbs_server. The file
imports nothing of hadelect, so that it starts fast.
"""

import contextlib
import errno
import os
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

SERVERDB = "serverdb"
# The suffixes of a job's files. COPY is the temporary file of a save.
JOB, ARRAY, COPY, SCRIPT = ".JB", ".TA", ".JC", ".SC"
NEXT_ID = re.compile(rb"\A<server_db>\s.*?<nextjobid>(\d+)</nextjobid>", re.DOTALL)
BOTH_IDS = re.compile(rb"(<(?:nextjobid|next_job_number)>)\d+")
ARRAY_ID = re.compile(rb"<jobid>\d+\[\]")
TASK = re.compile(r"^(\d+)-\d+")  # The files of task 3 of array 12 begin with 12-3.


def next_id_in(serverdb: bytes) -> int | None:
    """Return the next job id in this content of serverdb, or None if the format is unknown."""
    found = NEXT_ID.match(serverdb)
    return int(found[1]) if found and serverdb.rstrip().endswith(b"</server_db>") else None


def is_whole(job: bytes) -> bool:
    """Return whether this content of a job's file was written up to its closing tag."""
    return job.rstrip().endswith(b"</job>")


def is_cut(job: bytes) -> bool:
    """Return whether this content of a job's file is cut-off XML, or has nothing but zeros."""
    return not is_whole(job) and (job.startswith(b"<") or not job.strip(b"\0"))


def job_files(state: Path) -> Iterator[os.DirEntry[str]]:
    """Yield every regular file in the state's directory `jobs`, and in its ten subdirectories.

    pbs_server uses the subdirectories if use_jobs_subdirs is set.
    """
    for name in ("", *"0123456789"):
        with contextlib.suppress(FileNotFoundError), os.scandir(state / "jobs" / name) as entries:
            yield from (entry for entry in entries if entry.is_file(follow_symlinks=False))


def file_replaced_by(copy: Path) -> Path | None:
    """Return the job file that this temporary `.JC` file must replace, or None if it is of no use.

    pbs_server writes N.JC, deletes N.JB, links N.JC to N.JB, and deletes N.JC. It never reads N.JC,
    so a crash after the second step loses the job. N.JC is of no use if it is incomplete, if N.JB
    is intact, or if the script is gone because the job was purged.
    """
    content = copy.read_bytes()
    place = copy.with_suffix(ARRAY if ARRAY_ID.search(content) else JOB)
    script = copy.with_name(TASK.sub(r"\1", copy.name)).with_suffix(SCRIPT)
    is_saved = _exists(place) and is_whole(place.read_bytes())
    return place if is_whole(content) and _exists(script) and not is_saved else None


def _exists(path: Path) -> bool:
    """Raises OSError, whereas `Path.exists` may take an error of the disk for a missing file."""
    try:
        path.stat()
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return False
        raise
    return True


def finish_saves(state: Path) -> None:
    """Complete each interrupted save of a job, by renaming its temporary `.JC` file.

    A `.JC` file of no use is set aside, so that it cannot bring its job back at a later start.
    """
    for copy in [Path(entry) for entry in job_files(state) if entry.name.endswith(COPY)]:
        if place := file_replaced_by(copy):
            sys.stdout.write(f"pbs_server was interrupted while it saved {place}: taking {copy}\n")
            if _exists(place):
                set_aside(place)
            copy.rename(place)
        else:
            set_aside(copy)


def set_aside(path: Path) -> None:
    """Give the file the suffix of TORQUE's own bad job files, which pbs_server never reads."""
    kept = path.rename(path.with_name(f"hadelect-{time.time_ns()}-{path.name}.BD"))
    sys.stdout.write(f"{path} cannot be used by pbs_server, and was renamed to {kept.name}\n")


def skip_ids(state: Path, old_id: int, new_id: int) -> None:
    """Change the next job id in serverdb. Raises SystemExit if that id is not `old_id`."""
    path = state / SERVERDB
    content, new = path.read_bytes(), path.with_name(f"{SERVERDB}.new")
    if next_id_in(content) != old_id:
        sys.exit(f"{path} has changed since hadelect read it, so no job ids are skipped")
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW
    with os.fdopen(os.open(new, flags, 0o600), "wb") as file:
        file.write(BOTH_IDS.sub(rb"\g<1>%d" % new_id, content))
        file.flush()
        os.fsync(file.fileno())
    new.rename(path)
    # Some network file systems cannot sync a directory.
    with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
        directory = os.open(state, os.O_RDONLY | os.O_DIRECTORY)
        opened.callback(os.close, directory)
        os.fsync(directory)
    sys.stdout.write(f"{path}: the next job id was {old_id}, and is {new_id} now\n")


def repair(state: Path, old_id: int, new_id: int) -> None:
    """Change the next job id, and finish the interrupted saves even if that change fails."""
    try:
        if old_id != new_id:
            skip_ids(state, old_id, new_id)
    finally:
        finish_saves(state)


if __name__ == "__main__":
    repair(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
