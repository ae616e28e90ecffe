"""Reads the schedd's job_queue.log, and raises its next cluster id: `job_log.py FILE OLD NEW`.

The log has one record on each line, and the last value of an attribute is the valid one. A
transaction runs from a "begin" record to a "commit" record, and is valid only with its commit.

The supervisor runs this file in the scheduler's process tree. So the repair is killed if the lease
ends, and the replication daemon treats the repair's write as a write of the schedd. The file
imports nothing of hadelect, so that it starts fast.
"""

import os
import re
import sys
from collections.abc import Iterator

HEADER = re.compile(rb"107 \d+ CreationTimestamp \d+")
NEXT_CLUSTER = b"\n103 0.0 NextClusterNum "
# A begin (105) or a commit (106), as ReadLogEntry in HTCondor's log.cpp reads them: a word that
# begins with the number, one blank, and the line's end. A commit may have a comment after the
# blank. Most lines begin with 103, and excluding them first makes the search three times as fast.
BEGIN_OR_COMMIT = re.compile(
    rb"\n(?!103)[^\S\n]*\+?0*10(?:(5)(?!\d)\S*\s(?=\n)|6(?!\d)\S*\s(?=\n|#.))"
)
CHUNK = 2**20
OVERLAP = 1024  # Room for a begin or a commit that starts in one chunk and ends in the next.
LONGEST_NUMBER = 12


class UnknownFormatError(OSError):
    """The file is not as the known releases of HTCondor write it."""


def rfind(fd: int, text: bytes, end: int, start: int = 0) -> int:
    """Return the offset of the last `text` in the file between `start` and `end`, or -1 if none."""
    while end - start >= len(text):
        begin = max(start, end - CHUNK)
        if (found := os.pread(fd, end - begin, begin).rfind(text)) >= 0:
            return begin + found
        end = begin + len(text) - 1
    return -1


def _open_begins(fd: int, start: int, end: int) -> Iterator[int]:
    """Yield the offset of each begin that follows the last commit, the last one first."""
    for stop in range(end, start, -CHUNK):
        first = max(start, stop - CHUNK)
        chunk = os.pread(fd, min(end, stop + OVERLAP) - first, first)
        for found in reversed(list(BEGIN_OR_COMMIT.finditer(chunk))):
            if not found[1]:
                return
            yield first + found.start() + 1


def committed_end(fd: int, start: int = 0) -> int:
    """Return the offset in job_queue.log at which the valid records end.

    An unfinished line or a transaction without a commit is not valid. The search begins at `start`,
    which must not be inside a transaction. Raises UnknownFormatError.
    """
    if not HEADER.match(os.pread(fd, 80, 0)):
        raise UnknownFormatError
    end = rfind(fd, b"\n", os.fstat(fd).st_size) + 1
    begins = _open_begins(fd, start, end)
    last = next(begins, end)
    # HTCondor nests no transactions. So if we find two open begins, there is a commit between them
    # in a format that we do not know.
    if any(begin < last for begin in begins):
        raise UnknownFormatError
    return last


def next_cluster(fd: int, end: int, start: int = 0) -> int | None:
    """Return the last NextClusterNum between the offsets `start` and `end`, if there is one."""
    if (found := rfind(fd, NEXT_CLUSTER, end, start)) < 0:
        return None
    digits = os.pread(fd, LONGEST_NUMBER, found + len(NEXT_CLUSTER)).partition(b"\n")[0]
    if not digits.isdigit():
        raise UnknownFormatError
    return int(digits)


def raise_next_cluster(path: str, old: int, new: int) -> None:
    """Change the next cluster id in the job_queue.log at `path` from `old` to `new`.

    The new record goes in front of an unfinished transaction, because the schedd would drop it
    together with that transaction. Every byte stays in the file, so the schedd alone decides what
    is valid. Raises SystemExit if the log does not have `old`.
    """
    with open(os.open(path, os.O_RDWR | os.O_NOFOLLOW), "r+b") as file:  # noqa: PTH123 - No link.
        end = file.seek(committed_end(file.fileno()))
        if next_cluster(file.fileno(), end) != old:
            sys.exit(f"{path} has changed since hadelect read it, so no cluster ids are skipped")
        unfinished = file.read()
        # If we overwrote in place, a kill could leave half a transaction without its begin.
        file.truncate(file.seek(end))
        file.write(b"%s%d\n%s" % (NEXT_CLUSTER[1:], new, unfinished))
        file.flush()
        os.fsync(file.fileno())


if __name__ == "__main__":
    raise_next_cluster(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
