"""A scheduler that keeps its journal open, and a count of the bytes that are read of it."""

import os
import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

NAME = "queue.log"


class Writer:
    def __init__(self, path: Path, seed: int = 1) -> None:
        self.path = path
        self.dice = random.Random(seed)
        self.fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)

    def close(self) -> None:
        os.close(self.fd)

    @property
    def size(self) -> int:
        return os.fstat(self.fd).st_size

    def append(self, length: int = 100) -> None:
        os.pwrite(self.fd, self.dice.randbytes(length), self.size)

    def overwrite(self, at: int) -> None:
        flip(self.fd, at)

    def compact(self, content: bytes) -> None:
        """Replace the journal as condor_schedd does, and keep the old one under another name."""
        new, old = (self.path.with_name(f"{self.path.name}.{end}") for end in ("tmp", "1"))
        new.write_bytes(content)
        old.unlink(missing_ok=True)
        old.hardlink_to(self.path)
        new.rename(self.path)
        self.reopen()

    def reopen(self) -> None:
        self.close()
        self.fd = os.open(self.path, os.O_RDWR | os.O_CREAT, 0o600)


def flip(fd: int, at: int) -> None:
    """Change one byte."""
    os.pwrite(fd, bytes([(os.pread(fd, 1, at)[0] + 1) % 256]), at)


def edit(path: Path, at: int) -> None:
    """Change one byte as another program does, and hide that from stat() as far as possible."""
    before = path.stat()
    with path.open("r+b") as file:
        flip(file.fileno(), at)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@contextmanager
def counted_reads() -> Iterator[list[int]]:
    """Yield a list that gets the length of each read of a file's content."""
    lengths: list[int] = []
    pread, preadv = os.pread, os.preadv

    def one(fd: int, length: int, at: int) -> bytes:
        data = pread(fd, length, at)
        lengths.append(len(data))
        return data

    def many(fd: int, buffers: list[memoryview], at: int) -> int:
        lengths.append(got := preadv(fd, buffers, at))
        return got

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "pread", one)
        patch.setattr(os, "preadv", many)
        yield lengths
