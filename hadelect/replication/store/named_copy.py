"""Turns a stored version or a saved copy into a stream, to send it to a peer.

`hadelect state restore` needs that. The stream has each directory, link and file, and after each
file its content. receive() turns such a stream from a peer into a saved copy.

The stream is hashed in the same way as a version. So two head nodes can compare their copies, and a
saved copy can be checked against the version that it was made of. All functions block on the disk.
"""

import contextlib
import errno
import itertools
import os
from collections.abc import Callable, Generator, Iterator, Sequence
from pathlib import Path

from blake3 import blake3

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.room import Amount
from hadelect.core.replication.versions import Version
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import DISK_PAGE
from hadelect.replication.files.disk import GoneError, StoreError, quoted, store_errors
from hadelect.replication.files.file_tree import TOO_LONG, Root, Tree, too_long
from hadelect.replication.files.manifest import (
    BLOCK,
    BUCKETS,
    DIGEST,
    RUN,
    EntryChange,
    EntryKind,
    InvalidFromPeer,
    bucket_digest,
    bucket_of,
    check_entry,
    digests_of,
    header_hash,
    version_digest,
)
from hadelect.replication.store.saved_copies import (
    INCOMING,
    CopySource,
    Fill,
    SavedCopies,
    SavedCopy,
    entries_in,
)
from hadelect.replication.store.snapshot import why_too_large
from hadelect.replication.store.version_store import Store

# The bytes of content in one item. The last piece of a file may be shorter.
PIECE = RUN * BLOCK

# Each directory comes before its entries, and each file is followed by the pieces of its content.
type Item = EntryChange | bytes


@frozen_struct
class Content:
    """The digest and the totals of a version or saved copy."""

    digest: str
    entries: int
    size: int  # The sum of the sizes of its files, in bytes.

    @property
    def room(self) -> Amount:
        """Return the most room that a copy takes, which begins a new page for each entry."""
        return Amount(self.size + self.entries * DISK_PAGE, self.entries)


class Tally:
    """Computes the Content of a stream."""

    def __init__(self) -> None:
        self.entries = self.size = 0
        self._buckets = [bytearray() for _ in range(BUCKETS)]  # Lists would take twice the memory.
        # The bucket and the hasher of the last entry, whose content may still follow.
        self._open: tuple[int, blake3] | None = None

    def add(self, item: Item) -> None:
        if isinstance(item, EntryChange):
            self._close()
            self._open = bucket_of(item.root, item.path), header_hash(item)
            self.entries, self.size = self.entries + 1, self.size + item.size
        else:
            assert self._open is not None
            self._open[1].update(digests_of(item))

    def _close(self) -> None:
        if self._open is not None:
            self._buckets[self._open[0]] += self._open[1].digest()
        self._open = None

    def content(self) -> Content:
        self._close()
        buckets = b"".join(bucket_digest(_sorted_digests(bucket)) for bucket in self._buckets)
        return Content(version_digest(buckets), self.entries, self.size)


def _sorted_digests(bucket: bytearray) -> list[bytes]:
    return sorted(bytes(bucket[at : at + DIGEST]) for at in range(0, len(bucket), DIGEST))


# --- Reading, in the thread of the read-only store ---


def items_of(store: Store, source: Version | SavedCopy) -> Generator[Item]:
    """Yield the stream of a version or saved copy. Raises StoreError."""
    if isinstance(source, Version):
        with store_errors(source):
            yield from store.read_only.items(source)
        return
    with store_errors(source.path), store.copies.trees_of(source.path) as trees:
        for entry, _ in entries_in(trees):
            if too_long(entry.path):
                raise _fits_no_version(trees[entry.root], entry, TOO_LONG)
            if entry.kind is EntryKind.FILE:
                yield from _file(trees[entry.root], entry)
            else:
                yield entry


def _fits_no_version(tree: Tree, entry: EntryChange, why: str) -> StoreError:
    name = disk.printable(tree.full_path(entry.path))
    return StoreError(f"{name} cannot be restored ({why}): move it out of the saved copy")


def _file(tree: Tree, entry: EntryChange) -> Iterator[Item]:
    with tree.path_in_errors(entry.path):
        fd = tree.open(entry.path, disk.READ)
    try:
        found = os.fstat(fd)
        if why := why_too_large(found):
            raise _fits_no_version(tree, entry, why)
        size = found.st_size
        yield replace(entry, size=size)
        for at in range(0, size, PIECE):
            length = min(PIECE, size - at)
            piece = os.pread(fd, length, at)
            if len(piece) != length:
                name = disk.printable(tree.full_path(entry.path))
                raise GoneError(f"{name} changed while it was read")
            yield piece
    finally:
        os.close(fd)


# --- Receiving a peer's copy, in a thread of its own ---


@frozen_struct
class Delivery:
    """A version or saved copy that a peer is about to send to this member."""

    name: str  # The name that the saved copy gets on this member.
    because: str
    content: Content  # As the peer has announced it in an authenticated message.
    taken_at: float = 0.0  # In seconds since 1970. With 0, the copy gets the time of its saving.


def receive(store: Store, roots: Sequence[Path], wanted: Delivery, items: Iterator[Item]) -> None:
    """Store the stream of files `items` from a peer as a new saved copy.

    If the stream does not match `wanted.content`, raise InvalidFromPeer and leave nothing behind.
    Also raises StoreError, and any error from reading `items`. Call RestoreCheck.admit() first.
    """
    home = store.copies.path.with_name(INCOMING)
    with store_errors(home), contextlib.ExitStack() as opened:
        tops = [opened.enter_context(contextlib.closing(Root(root))) for root in roots]
        incoming = opened.enter_context(contextlib.closing(SavedCopies(home, tops, store.meter)))
        for left_over in incoming.all():
            incoming.forget(left_over.name)
        entries = _checked_entries(items, wanted.content, len(roots))
        source = CopySource(wanted.name, wanted.content.size, entries, taken_at=wanted.taken_at)
        try:
            copy = incoming.save(source, Save(wanted.because, Concern.KEPT))
        except OSError as error:
            if error.errno in {errno.EEXIST, errno.ENOENT, errno.ENOTDIR, errno.ELOOP}:
                raise InvalidFromPeer(
                    "the copy lists a file twice, or lists a file without its directory"
                ) from error
            raise
        copy.path.rename(store.copies.path / copy.name)


def _checked_entries(
    items: Iterator[Item], promised: Content, roots: int
) -> Iterator[tuple[EntryChange, Fill]]:
    """Yield each entry of a peer's stream, with a function that writes the file's content.

    Call that function before taking the next entry. Raises InvalidFromPeer if an entry is invalid,
    or if the stream does not match `promised`.
    """
    tally = Tally()
    for entry in items:
        if not isinstance(entry, EntryChange) or entry.kind is EntryKind.GONE:
            raise InvalidFromPeer("the copy has other data where the next file should begin")
        check_entry(entry, roots)
        tally.add(entry)
        if tally.entries > promised.entries or tally.size > promised.size:
            raise InvalidFromPeer("the copy is larger than announced")
        yield entry, _filler(entry, items, tally.add)
    if tally.content() != promised:
        raise InvalidFromPeer("the copy does not match its checksum")


def _filler(entry: EntryChange, items: Iterator[Item], count: Callable[[Item], None]) -> Fill:
    def fill(into: int) -> None:
        for at, piece in zip(
            range(0, entry.size, PIECE), itertools.chain(items, [b""]), strict=False
        ):
            if not isinstance(piece, bytes) or len(piece) != min(PIECE, entry.size - at):
                raise InvalidFromPeer(f"the content of {quoted(entry.path)} is incomplete")
            count(piece)
            disk.fill(into, piece, at)
        disk.extend(into, entry.size)

    return fill
