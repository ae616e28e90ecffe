"""A preallocated file with two slots: after any interruption one of them is valid.

1. A write goes to the slot that does not hold the newest valid content. It is durable once
   fdatasync has succeeded. A failed write is repeated into the same slot.
2. Sequence number and content of a slot have one checksum: a slot is valid as a whole, or not at
   all.
3. If no slot is valid, nothing is guessed.
4. Writing works on a full disk: the file has its full size from the beginning and is overwritten in
   place. On btrfs, too, which would otherwise copy it.
"""

from __future__ import annotations

import array
import contextlib
import errno
import fcntl
import hashlib
import os
import struct

SLOT_BYTES = 4096
SLOTS = 2
_HEADER = struct.Struct(">8sQI32s")
_MAGIC = b"HADELECT"
ROOM = SLOT_BYTES - _HEADER.size
# From <linux/fs.h>, for 64-bit x86, ARM and RISC-V. Elsewhere the kernel refuses them.
_GET_FLAGS, _SET_FLAGS = 0x80086601, 0x40086602
_NO_COPY = 0x800000  # FS_NOCOW_FL
_COMPRESSED = 0x4 | 0x400  # FS_COMPR_FL, FS_NOCOMP_FL: they exclude it.


class Slot:
    __slots__ = ("content", "sequence")

    def __init__(self, sequence: int, content: bytes) -> None:
        self.sequence = sequence
        self.content = content


class Read:
    """The newest valid slot, and whether the other one was damaged."""

    __slots__ = ("newest", "torn")

    def __init__(self, newest: Slot | None, *, torn: bool) -> None:
        self.newest = newest
        self.torn = torn


class NewerError(Exception):
    """A newer release wrote the content in a format that this one cannot read."""


def format_of(body: dict[str, object], known: int) -> int:
    """The format in which to read a JSON content, at most `known`. A content without `format` has
    the first one. `readable_by`: the oldest format whose releases can read it, if not its own.

    Raises NewerError, ValueError.
    """
    found = body.get("format", 1)
    oldest = body.get("readable_by", found)
    if not isinstance(found, int) or not isinstance(oldest, int) or found < 1:
        raise ValueError(f"format is {found!r}, readable_by {oldest!r}")
    if oldest > known:
        raise NewerError(
            f"was written by a newer hadelect (format {found}): install the release that wrote it"
        )
    return min(found, known)


def pack(slot: Slot) -> bytes:
    """One slot as bytes, padded. The content must fit into ROOM."""
    head = _HEADER.pack(_MAGIC, slot.sequence, len(slot.content), checksum(slot))
    return (head + slot.content).ljust(SLOT_BYTES, b"\0")


def read(fd: int) -> Read:
    """Raises OSError."""
    raw = [os.pread(fd, SLOT_BYTES, index * SLOT_BYTES) for index in range(SLOTS)]
    whole = [slot for slot in map(_unpack, raw) if slot is not None]
    unused = sum(len(block) == SLOT_BYTES and not any(block) for block in raw)
    newest = max(whole, key=lambda slot: slot.sequence, default=None)
    return Read(newest, torn=len(whole) + unused < SLOTS)


def create(path: str, content: bytes) -> None:
    """Make the file, with room for both slots. It is durable before it gets its name."""
    os.close(_make(path, pack(Slot(0, content))))
    _sync_directory(path)


def in_place(path: str, fd: int) -> tuple[int, str]:
    """Make sure that the file is overwritten in place. `fd` is the open file of this name.

    Returns `fd`, or a new file that has replaced it, with the same content and owner, and locked
    (flock) before it got the name. If there is no room for a new file, returns `fd` and the reason.
    Raises OSError.
    """
    if not _is_copy_on_write(fd):
        return fd, ""
    try:
        new = _make(path, os.pread(fd, SLOTS * SLOT_BYTES, 0), like=os.fstat(fd))
    except OSError as error:
        return fd, error.strerror or str(error)
    _sync_directory(path)
    return new, ""


def _make(path: str, content: bytes, like: os.stat_result | None = None) -> int:
    """`like`: the file to replace. If this fails, that file is unchanged."""
    new = f"{path}.new"
    fd = os.open(new, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o640)
    try:
        with contextlib.suppress(OSError):
            _disable_copy_on_write(fd)
        if os.write(fd, content.ljust(SLOTS * SLOT_BYTES, b"\0")) < SLOTS * SLOT_BYTES:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if like:
            os.fchown(fd, like.st_uid, like.st_gid)
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.fsync(fd)
        os.replace(new, path)
    except OSError:
        os.close(fd)
        with contextlib.suppress(OSError):
            os.unlink(new)
        raise
    return fd


def _sync_directory(path: str) -> None:
    directory = os.open(os.path.dirname(path), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def _flags(fd: int) -> int:
    """The flags of the inode. Raises OSError if the file system has none."""
    flags = array.array("i", [0, 0])
    fcntl.ioctl(fd, _GET_FLAGS, flags)
    return flags[0]


def _disable_copy_on_write(fd: int) -> None:
    """Only works on an empty file. Raises OSError if the file system never copies."""
    old = _flags(fd)
    new = old & ~_COMPRESSED
    if new != old:  # btrfs accepts only one change at a time.
        fcntl.ioctl(fd, _SET_FLAGS, array.array("i", [new, 0]))
    fcntl.ioctl(fd, _SET_FLAGS, array.array("i", [new | _NO_COPY, 0]))


def _is_copy_on_write(fd: int) -> bool:
    """Whether the file system copies what is overwritten in it, and could do without."""
    try:
        if _flags(fd) & _NO_COPY:
            return False
        # btrfs accepts it without effect; a file system that never copies refuses it.
        _disable_copy_on_write(fd)
        return not _flags(fd) & _NO_COPY
    except OSError:
        return False


def write(fd: int, slot: Slot) -> None:
    """Durable when it returns. Raises OSError."""
    put(fd, slot)
    os.fdatasync(fd)


def put(fd: int, slot: Slot) -> None:
    """Write without fdatasync: readers in this boot see it. Raises OSError."""
    data = pack(slot)
    written = os.pwrite(fd, data, slot.sequence % SLOTS * SLOT_BYTES)
    if written != len(data):
        raise OSError(f"only {written} of {len(data)} bytes were written")


def checksum(slot: Slot) -> bytes:
    return hashlib.sha256(slot.sequence.to_bytes(8, "big") + slot.content).digest()


def _unpack(block: bytes) -> Slot | None:
    if len(block) < SLOT_BYTES:
        return None
    magic, sequence, length, expected = _HEADER.unpack_from(block)
    if magic != _MAGIC or length > ROOM:
        return None
    slot = Slot(sequence, block[_HEADER.size : _HEADER.size + length])
    return slot if expected == checksum(slot) else None
