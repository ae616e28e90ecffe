"""A preallocated file with two slots, of which at least one is valid after any interrupted write.

1. A write goes to the slot that does not contain the newest valid content. The write is durable
   once fdatasync has succeeded. A failed write is repeated into the same slot.
2. One checksum covers the sequence number and the content of a slot. So a slot is either valid as a
   whole, or invalid.
3. If no slot is valid, the reader gets no content. It never gets a guess.
4. Writing works on a full disk, because the file has its full size from the beginning and is
   overwritten in place. On btrfs, copy-on-write is switched off for the file to achieve this.
"""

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
# These ioctl numbers are from <linux/fs.h>, for 64-bit x86, ARM and RISC-V. On other architectures,
# the kernel refuses them.
_GET_FLAGS, _SET_FLAGS = 0x80086601, 0x40086602
_NO_COPY = 0x800000  # FS_NOCOW_FL
_COMPRESSED = 0x4 | 0x400  # FS_COMPR_FL and FS_NOCOMP_FL cannot be combined with FS_NOCOW_FL.


class Slot:
    __slots__ = ("content", "sequence")

    def __init__(self, sequence: int, content: bytes) -> None:
        self.sequence = sequence
        self.content = content


class SlotsRead:
    """The result of reading both slots.

    `newest` is the valid slot that was written last, or None if neither is valid. `torn` says
    whether a slot is damaged, for example by an interrupted write.
    """

    __slots__ = ("newest", "torn")

    def __init__(self, newest: Slot | None, *, torn: bool) -> None:
        self.newest = newest
        self.torn = torn


class NewerSlotError(Exception):
    """A newer release wrote the file, in a format that this release cannot read."""


def format_of(body: dict[str, object], known: int) -> int:
    """Return the format in which to read `body`, which any release may have written.

    `known` is the newest format that this release knows. A newer format is read as `known` if
    `body["readable_by"]` is at most `known`. Otherwise NewerSlotError is raised. Raises ValueError
    if `format` or `readable_by` has an invalid value.
    """
    found = body.get("format", 1)
    oldest = body.get("readable_by", found)
    if not isinstance(found, int) or not isinstance(oldest, int) or found < 1:
        raise ValueError(f"format is {found!r}, readable_by {oldest!r}")
    if oldest > known:
        raise NewerSlotError(
            f"was written by a newer hadelect (format {found}): install the release that wrote it"
        )
    return min(found, known)


def pack(slot: Slot) -> bytes:
    """Encode a slot, padded to SLOT_BYTES. The content must have at most ROOM bytes."""
    head = _HEADER.pack(_MAGIC, slot.sequence, len(slot.content), checksum(slot))
    return (head + slot.content).ljust(SLOT_BYTES, b"\0")


def read(fd: int) -> SlotsRead:
    """Read both slots. Raises OSError."""
    raw = [os.pread(fd, SLOT_BYTES, index * SLOT_BYTES) for index in range(SLOTS)]
    whole = [slot for slot in map(_unpack, raw) if slot is not None]
    unused = sum(len(block) == SLOT_BYTES and not any(block) for block in raw)
    newest = max(whole, key=lambda slot: slot.sequence, default=None)
    return SlotsRead(newest, torn=len(whole) + unused < SLOTS)


def create(path: str, content: bytes) -> None:
    """Create the file at its full size, with `content` in the first slot.

    The file is flushed to disk under a temporary name, and only then renamed to `path`.
    """
    os.close(_make(path, pack(Slot(0, content))))
    sync_directory_of(path)


def in_place(path: str, fd: int) -> tuple[int, str]:
    """Make sure that overwriting the file, which is open as `fd`, needs no new disk space.

    Return the descriptor to use from now on, and an error message or "". A file that uses
    copy-on-write is replaced by a copy that does not. The copy has the same owner and is locked
    with flock, and the caller must close `fd`. If no copy is needed or none can be made, the
    descriptor is `fd` itself. Raises OSError if the directory cannot be flushed.
    """
    if not _is_copy_on_write(fd):
        return fd, ""
    try:
        new = _make(path, os.pread(fd, SLOTS * SLOT_BYTES, 0), like=os.fstat(fd))
    except OSError as error:
        return fd, error.strerror or str(error)
    sync_directory_of(path)
    return new, ""


def _make(path: str, content: bytes, like: os.stat_result | None = None) -> int:
    """Write a new file without copy-on-write, rename it to `path`, and return its descriptor.

    `like` is the status of the file that is replaced. If it is given, the new file gets the same
    owner and is locked. After an OSError, the file at `path` is unchanged.
    """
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


def sync_directory_of(path: str) -> None:
    directory = os.open(os.path.dirname(path), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def _flags(fd: int) -> int:
    """Return the flags that lsattr shows. Raises OSError if the file system has no such flags."""
    flags = array.array("i", [0, 0])
    fcntl.ioctl(fd, _GET_FLAGS, flags)
    return flags[0]


def _disable_copy_on_write(fd: int) -> None:
    """Switch off copy-on-write for the open file. This has an effect only while the file is empty.

    Raises OSError if the file system does not support this setting.
    """
    old = _flags(fd)
    new = old & ~_COMPRESSED
    if new != old:  # btrfs accepts only one change at a time.
        fcntl.ioctl(fd, _SET_FLAGS, array.array("i", [new, 0]))
    fcntl.ioctl(fd, _SET_FLAGS, array.array("i", [new | _NO_COPY, 0]))


def _is_copy_on_write(fd: int) -> bool:
    """Return whether the file uses copy-on-write, on a file system that can switch this off."""
    try:
        if _flags(fd) & _NO_COPY:
            return False
        # On a file with content, btrfs accepts the flag without setting it. A file system without
        # copy-on-write refuses the flag.
        _disable_copy_on_write(fd)
        return not _flags(fd) & _NO_COPY
    except OSError:
        return False


def write(fd: int, slot: Slot) -> None:
    """Write the slot, and return only when it is safely on disk. Raises OSError."""
    put(fd, slot)
    os.fdatasync(fd)


def put(fd: int, slot: Slot) -> None:
    """Write the slot without a flush, so that a power cut may lose it. Raises OSError."""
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
