"""Reads the schedd's job_queue.log, and raises its next cluster id: `job_log.py FILE OLD NEW`.

The file has one record on each line, and the last value of an attribute counts. The records between
BEGIN and COMMIT count only if COMMIT is there.

The supervisor runs this file in the scheduler's process tree, so it ends with the lease, and the
replication takes its write for the schedd's. It imports nothing of hadelect, to start fast.
"""

import os
import re
import sys

HEADER = re.compile(rb"107 \d+ CreationTimestamp \d+")
NEXT_CLUSTER, BEGIN, COMMIT = b"\n103 0.0 NextClusterNum ", b"\n105 \n", b"\n106 \n"
CHUNK = 2**20
LONGEST_NUMBER = 12


def rfind(fd: int, text: bytes, end: int, start: int = 0) -> int:
    """Return the offset of the last such text between `start` and `end`, or -1."""
    while end - start >= len(text):
        begin = max(start, end - CHUNK)
        if (found := os.pread(fd, end - begin, begin).rfind(text)) >= 0:
            return begin + found
        end = begin + len(text) - 1
    return -1


def committed_end(fd: int, start: int = 0) -> int:
    """Return where the records end that the schedd would use. No BEGIN is open at `start`."""
    end = rfind(fd, b"\n", os.fstat(fd).st_size) + 1
    commit = rfind(fd, COMMIT, end, start)
    begin = rfind(fd, BEGIN, end, max(start, commit))
    return end if begin < 0 else begin + 1


def next_cluster(fd: int, end: int, start: int = 0) -> int | None:
    """Return None if the format is unknown, or if no record between the two offsets says it."""
    found = rfind(fd, NEXT_CLUSTER, end, start) if HEADER.match(os.pread(fd, 80, 0)) else -1
    if found < 0:
        return None
    digits = os.pread(fd, LONGEST_NUMBER, found + len(NEXT_CLUSTER)).partition(b"\n")[0]
    return int(digits) if digits.isdigit() else None


def raise_next_cluster(path: str, old: int, new: int) -> None:
    """An unfinished end is cut off first. The schedd would drop it, and our record with it."""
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
