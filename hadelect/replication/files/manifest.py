"""Defines what a version consists of: entries, their blocks, and their digests.

An entry is a file, a directory or a symbolic link. A root is one of the paths in STATE_FILE. The
manifest of a version lists the entries that differ from an older version, which is called the base.

1. Paths are bytes. They are relative to their root, and never lead out of it (`check_entry`).
2. The digest of a version covers all that a scheduler can see: names, kinds, modes, owners, sizes,
   link targets and contents. It covers neither inodes nor the order of arrival. Modification times
   are replicated but not covered, so two versions may differ only in their times.
3. If the base has the same file, the manifest lists only the blocks that differ.
"""

from collections.abc import Iterable
from enum import IntEnum

from blake3 import blake3

from hadelect.core.frozen import frozen_struct
from hadelect.replication.files.disk import quoted

BLOCK = 64 * 1024  # The last block of a file may be shorter.
DIGEST = 32  # The bytes of a BLAKE3 digest.
SUM = 16  # The bytes of a block's checksum (blocks.py).
# The entries of a version are hashed in this many groups, called buckets. After a change, only the
# bucket of the changed entry is hashed again.
BUCKETS = 256
RUN = 16  # The most blocks that one BlockRef names.
PART = 2048  # The most blocks that one EntryChange lists.

MAX_PATH = 4096 - 256  # The system's limit in bytes, less room for the root's own path.
MAX_NAME = 255
MAX_TARGET = 4095
MAX_SIZE = 1 << 47  # 128 TiB
MIN_TIME_NS, MAX_TIME_NS = -(1 << 63), (1 << 63) - 1  # The years 1677 and 2262.
MAX_ID = (1 << 32) - 2  # The highest uid or gid. chown takes MAX_ID + 1 as "do not change".


class InvalidFromPeer(Exception):
    """A peer or a backup supplied an invalid entry or block, which was not installed."""


class EntryKind(IntEnum):
    """The numbers are sent to peers, so they must not change."""

    FILE = 1
    DIRECTORY = 2
    SYMLINK = 3
    GONE = 4  # The entry is in the base, but not in the version.


@frozen_struct
class EntryChange:
    """An entry that differs from the base.

    If the changed blocks are too many or are not consecutive, the file gets several EntryChanges in
    a row. They differ only in `first`, which ascends, in `blocks`, and in `more`, which is true in
    all but the last.
    """

    root: int  # The index of the root in STATE_FILE.
    # Relative to the root, with / between its names. Empty for the root itself.
    path: bytes
    kind: EntryKind
    mode: int = 0  # The permission bits, including setuid, setgid and sticky.
    uid: int = 0
    gid: int = 0
    size: int = 0  # In bytes. Only a file has a size.
    mtime_ns: int = 0  # Only a file has a modification time.
    target: bytes = b""  # Only a symbolic link has a target.
    first: int = 0
    blocks: bytes = b""  # The concatenated digests of changed blocks, from block `first` on.
    more: bool = False


@frozen_struct
class BlockRef:
    """Up to RUN consecutive blocks of one file, which are read and sent together."""

    root: int
    path: bytes
    index: int  # The number of the first block in the file.
    count: int = 1


def blocks_of(size: int) -> int:
    return -(-size // BLOCK)


def nearest_time(mtime_ns: int) -> int:
    """Return `mtime_ns`, limited to the range of times that a version can store."""
    return max(MIN_TIME_NS, min(mtime_ns, MAX_TIME_NS))


def length_of(ref: BlockRef, size: int) -> int:
    """Return how many bytes the blocks that `ref` names have in a file of `size` bytes."""
    return min(size, (ref.index + ref.count) * BLOCK) - ref.index * BLOCK


def digest_of(block: bytes | memoryview) -> bytes:
    return blake3(block).digest()


ZERO_BLOCK = bytes(BLOCK)  # A hole reads as this block.
ZERO_DIGEST = digest_of(ZERO_BLOCK)


def digests_of(data: bytes | memoryview) -> bytes:
    """Return the concatenated digests of the blocks in `data`, which starts at a block boundary."""
    if 0 < len(data) <= BLOCK:
        return blake3(data).digest()
    view = memoryview(data)
    return b"".join(
        [blake3(view[at : at + BLOCK]).digest() for at in range(0, len(view), BLOCK)],
    )


def bucket_of(root: int, path: bytes) -> int:
    return blake3(b"%d\0%b" % (root, path)).digest(1)[0]


def header_hash(change: EntryChange) -> blake3:
    """Return a hasher that has read the entry's path, kind, mode, owner, size and link target.

    To get the digest of the entry, update the hasher with the digests of all its blocks.
    """
    path, target = change.path, change.target
    header = change.root, change.kind, change.mode, change.uid, change.gid, change.size
    lengths = len(path), len(target)
    return blake3(b"%d %d %d %d %d %d %d %d\0%b%b" % (*header, *lengths, path, target))


def bucket_digest(entries: Iterable[bytes]) -> bytes:
    """Return the digest of a group of entries, given the entries' digests in ascending order."""
    return blake3(b"".join(entries)).digest()


def version_digest(buckets: bytes) -> str:
    """Return a version's digest in hexadecimal, given the concatenated digests of its buckets."""
    return blake3(buckets).hexdigest()


def check_entry(change: EntryChange, roots: int) -> None:
    """Raise InvalidFromPeer unless the entry is valid for a STATE_FILE that lists `roots` paths."""
    why = _entry_error(change, roots)
    if why:
        raise InvalidFromPeer(
            f"entry {quoted(change.path)} in STATE_FILE's path with the index {change.root}: {why}"
        )


def _entry_error(change: EntryChange, roots: int) -> str:
    if not 0 <= change.root < roots:
        return (
            f"the number of paths in STATE_FILE is {roots} here:"
            " is STATE_FILE the same on all head nodes?"
        )
    if why := _path_error(change.path):
        return why
    if change.kind is EntryKind.SYMLINK:
        if not change.path:
            return "a path in STATE_FILE is a file or a directory, never a symbolic link"
        if not 0 < len(change.target) <= MAX_TARGET or b"\0" in change.target:
            return "its target is invalid"
    elif change.target:
        return "only a symbolic link has a target"
    if not 0 <= change.mode <= 0o7777:
        return f"its mode {change.mode:o} is invalid"
    if not (0 <= change.uid <= MAX_ID and 0 <= change.gid <= MAX_ID):
        return f"its owner {change.uid}:{change.gid} is invalid"
    if not MIN_TIME_NS <= change.mtime_ns <= MAX_TIME_NS:
        return "its modification time is out of range"
    return _blocks_error(change)


def _path_error(path: bytes) -> str:
    if not path:
        return ""
    if len(path) > MAX_PATH:
        return f"its path has {len(path)} bytes, but at most {MAX_PATH} are allowed"
    for component in path.split(b"/"):
        if component in {b"", b".", b".."} or b"\0" in component or len(component) > MAX_NAME:
            return f"{component[:80]!r} is not a valid name"
    return ""


def _blocks_error(change: EntryChange) -> str:
    if change.kind is not EntryKind.FILE:
        return "only a file has blocks" if change.size or change.blocks or change.more else ""
    if not 0 <= change.size <= MAX_SIZE:
        return f"its size is {change.size} bytes, but at most {MAX_SIZE} are allowed"
    count, rest = divmod(len(change.blocks), DIGEST)
    if rest or count > PART:
        return f"{len(change.blocks)} bytes of digests, at most {PART} x {DIGEST} are allowed"
    if change.first < 0 or change.first + count > blocks_of(change.size):
        return "it lists blocks beyond the end of the file"
    return "it announces more blocks, but lists none" if change.more and not count else ""
