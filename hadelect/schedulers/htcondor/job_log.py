"""Reads the schedd's job_queue.log, and raises its next cluster id: `job_log.py FILE OLD NEW`.

The log has one record on each line, and the last value of an attribute is the valid one. The
records after a BEGIN are valid only if their COMMIT is there.

The supervisor runs this file in the scheduler's process tree. So the repair is killed if the lease
ends, and the replication daemon takes its write for the schedd's. The file imports nothing of
hadelect, so that it starts fast.
"""

import os
import re
import sys

HEADER = re.compile(rb"107 \d+ CreationTimestamp \d+")
NEXT_CLUSTER, BEGIN, COMMIT = b"\n103 0.0 NextClusterNum ", b"\n105 \n", b"\n106 \n"
CHUNK = 2**20
LONGEST_NUMBER = 12


def rfind(fd: int, text: bytes, end: int, start: int = 0) -> int:
    """Return the offset of the last `text` in the file between `start` and `end`, or -1 if none."""
    while end - start >= len(text):
        begin = max(start, end - CHUNK)
        if (found := os.pread(fd, end - begin, begin).rfind(text)) >= 0:
            return begin + found
        end = begin + len(text) - 1
    return -1


def committed_end(fd: int, start: int = 0) -> int:
    """Return the offset in job_queue.log at which the valid records end.

    An unfinished line or a transaction without COMMIT is not valid. The search begins at `start`,
    which must not be inside a transaction.
    """
    end = rfind(fd, b"\n", os.fstat(fd).st_size) + 1
    commit = rfind(fd, COMMIT, end, start)
    begin = rfind(fd, BEGIN, end, max(start, commit))
    return end if begin < 0 else begin + 1


def next_cluster(fd: int, end: int, start: int = 0) -> int | None:
    """Return the last NextClusterNum that job_queue.log has between the offsets `start` and `end`.

    Return None if there is no such record, or if the format is unknown.
    """
    found = rfind(fd, NEXT_CLUSTER, end, start) if HEADER.match(os.pread(fd, 80, 0)) else -1
    if found < 0:
        return None
    digits = os.pread(fd, LONGEST_NUMBER, found + len(NEXT_CLUSTER)).partition(b"\n")[0]
    return int(digits) if digits.isdigit() else None


def raise_next_cluster(path: str, old: int, new: int) -> None:
    """Change the next cluster id in the job_queue.log at `path` from `old` to `new`.

    This appends a record. An unfinished transaction at the end of the log is cut off first, because
    the schedd would drop the new record together with it. Raises SystemExit if the log does not
    have `old`.
    """
    fd = os.open(path, os.O_RDWR | os.O_NOFOLLOW)
    end = committed_end(fd)
    if next_cluster(fd, end) != old:
        sys.exit(f"{path} has changed since the plan, so no cluster ids are skipped")
    os.ftruncate(fd, end)
    os.pwrite(fd, b"%s%d\n" % (NEXT_CLUSTER[1:], new), end)
    os.fsync(fd)
    os.close(fd)


if __name__ == "__main__":
    raise_next_cluster(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
