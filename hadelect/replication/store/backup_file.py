"""The format of a backup: one version of the state as a plain tar archive.

    hadelect-backup.json     the manifest, with the number of the format
    0.slurmctld/…            the first path in STATE_FILE, named as in a saved copy
    hadelect-backup.blake3   the hash of all bytes before this member

Writing and reading both use streams, so the memory needed hardly depends on the size of the state.
"""

import contextlib
import tarfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import PurePath
from typing import Annotated, Any

import msgspec
from blake3 import blake3

from hadelect.replication.files.disk import StoreError, printable
from hadelect.replication.files.manifest import (
    EntryChange,
    EntryKind,
    InvalidFromPeer,
    nearest_time,
)
from hadelect.replication.store.named_copy import PIECE, Content, Item, Tally

FORMAT = 1
MANIFEST, CHECKSUM = "hadelect-backup.json", "hadelect-backup.blake3"
END = bytes(2 * tarfile.BLOCKSIZE)
TYPES = {
    EntryKind.FILE: tarfile.REGTYPE,
    EntryKind.DIRECTORY: tarfile.DIRTYPE,
    EntryKind.SYMLINK: tarfile.SYMTYPE,
}
KINDS = {flag: kind for kind, flag in TYPES.items()}
NANOSECONDS = 10**9
FOREIGN = (
    f"it is not a backup of hadelect, which is an uncompressed tar that begins with {MANIFEST}"
)
DAMAGED = "it is damaged or was edited"

type Count = Annotated[int, msgspec.Meta(ge=1, le=1 << 62)]


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """What a backup says about itself. Readers ignore unknown keys."""

    format: int = FORMAT
    release: str
    pool: str
    scheduler: str  # HAD_CONTROLLEE
    member: str
    made_at: Annotated[int, msgspec.Meta(ge=0, le=1 << 36)]  # In seconds since 1970.
    version: Annotated[str, msgspec.Meta(pattern=r"^[0-9]{1,20}\.[0-9]{1,20}\Z")]
    state_file: tuple[str, ...]
    # The scheduler's account, and the owners of the paths in STATE_FILE.
    users: dict[str, int]
    groups: dict[str, int]
    digest: str
    entries: Count
    bytes: Count

    @property
    def content(self) -> Content:
        return Content(self.digest, self.entries, self.bytes)

    @property
    def tops(self) -> list[str]:
        """Return the name that each path of STATE_FILE has in the archive."""
        return [f"{index}.{PurePath(root).name}" for index, root in enumerate(self.state_file)]


def _padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)


# --- Writing ---


def archive(manifest: Manifest, items: Iterable[Item]) -> Iterator[bytes]:
    """Yield the bytes of the backup. Raises StoreError unless `items` match the manifest."""
    checksum = blake3()
    for data in _body(manifest, items):
        checksum.update(data)
        yield data
    yield _own_member(manifest, CHECKSUM, _line(checksum)) + END


def _line(checksum: blake3) -> bytes:
    return f"{checksum.hexdigest()}\n".encode()


def _body(manifest: Manifest, items: Iterable[Item]) -> Iterator[bytes]:
    text = msgspec.json.format(msgspec.json.encode(manifest)) + b"\n"
    yield _own_member(manifest, MANIFEST, text)
    tally, tops = Tally(), manifest.tops
    for item in items:
        tally.add(item)
        if isinstance(item, EntryChange):
            yield _header(manifest, tops[item.root], item)
        else:  # Only the last piece of a file needs padding.
            yield item + _padding(len(item))
    if tally.content() != manifest.content:
        raise StoreError(f"version {manifest.version} does not match its checksum on this disk")


def _own_member(manifest: Manifest, name: str, content: bytes) -> bytes:
    info = tarfile.TarInfo(name)
    info.size, info.mode, info.mtime = len(content), 0o600, manifest.made_at
    return info.tobuf() + content + _padding(len(content))


def _header(manifest: Manifest, top: str, entry: EntryChange) -> bytes:
    info = tarfile.TarInfo(f"{top}/{_text(entry.path)}" if entry.path else top)
    info.type, info.size, info.linkname = TYPES[entry.kind], entry.size, _text(entry.target)
    info.mode = 0o777 if entry.kind is EntryKind.SYMLINK else entry.mode
    info.uid, info.uname = entry.uid, _name_of(entry.uid, manifest.users)
    info.gid, info.gname = entry.gid, _name_of(entry.gid, manifest.groups)
    # Whole seconds only. A fraction needs an extended header, which takes 1 KiB for each file.
    info.mtime = entry.mtime_ns // NANOSECONDS if entry.kind is EntryKind.FILE else manifest.made_at
    return info.tobuf(tarfile.PAX_FORMAT, "utf-8")


def _text(name: bytes) -> str:
    return name.decode(errors="surrogateescape")


def _bytes(name: str) -> bytes:
    return name.encode(errors="surrogateescape")


def _name_of(number: int, accounts: dict[str, int]) -> str:
    return next((name for name, found in accounts.items() if found == number), "")


# --- Reading ---


class _Input:
    """A stream that tarfile can read, with the hash of all that was read."""

    def __init__(self, more: Callable[[], bytes]) -> None:
        self.checksum = blake3()
        self._more = more
        self._waiting = bytearray()
        self._position = 0

    def tell(self) -> int:
        return self._position

    def has(self, size: int) -> bool:
        while len(self._waiting) < size and (data := self._more()):
            self._waiting += data
        return len(self._waiting) >= size

    def read(self, size: int) -> bytes:
        if not 0 <= size <= PIECE:  # A header could claim any size.
            raise InvalidFromPeer(DAMAGED)
        if not self.has(size):
            raise InvalidFromPeer(
                f"it is cut off after {self._position + len(self._waiting)} bytes"
            )
        data = bytes(self._waiting[:size])
        del self._waiting[:size]
        self._position += size
        self.checksum.update(data)
        return data

    def padded(self, size: int) -> bytes:
        """Read the last `size` bytes of a member, and the zeros that fill its last block."""
        data = self.read(size)
        if any(self.read(len(_padding(size)))):
            raise InvalidFromPeer(DAMAGED)
        return data

    def has_only_zeros(self) -> bool:
        """Read the rest, which a tape or `dd conv=sync` may have filled up with zeros."""
        return not any(self._waiting) and not any(map(any, iter(self._more, b"")))


@contextlib.contextmanager
def _malformed_as(why: str) -> Iterator[None]:
    try:
        yield
    except tarfile.TarError, msgspec.MsgspecError, ValueError, OverflowError, RecursionError:
        raise InvalidFromPeer(why) from None


class Backup:
    """A backup that is read once, from front to back. Every fault raises InvalidFromPeer."""

    def __init__(self, more: Callable[[], bytes]) -> None:
        """Read the manifest. `more` returns the next bytes of the file, and b"" at its end."""
        self._input = _Input(more)
        if not self._input.has(tarfile.BLOCKSIZE):
            raise InvalidFromPeer(FOREIGN)
        stream: Any = self._input
        with _malformed_as(FOREIGN):
            self._tar = tarfile.TarFile(fileobj=stream, encoding="utf-8")
            first = self._tar.next()
        if first is None or first.name != MANIFEST or not first.isreg():
            raise InvalidFromPeer(FOREIGN)
        self.manifest = _manifest_in(self._input.padded(first.size))

    def items(self) -> Iterator[Item]:
        """Yield the entries and their content. The checksum is verified only after the last one."""
        tops = self.manifest.tops
        for _ in range(self.manifest.entries):
            with _malformed_as(DAMAGED):
                entry = _entry_of(self._next_header(), tops)
            yield entry
            for at in range(0, entry.size, PIECE):
                yield self._input.padded(min(PIECE, entry.size - at))
        self._check_end()

    def _next_header(self) -> tarfile.TarInfo:
        with _malformed_as(DAMAGED):
            # `TarFile.next` would keep every header in memory.
            info = tarfile.TarInfo.fromtarfile(self._tar)
        # For such entries, tar would not take the next `size` bytes as the content.
        is_sparse = any(key.startswith("GNU.sparse.") for key in info.pax_headers)
        if is_sparse or (info.size and (info.isdir() or info.issym())):
            raise InvalidFromPeer(DAMAGED)
        return info

    def _check_end(self) -> None:
        expected, last = _line(self._input.checksum), self._next_header()
        if last.name != CHECKSUM or self._input.padded(last.size) != expected:
            raise InvalidFromPeer(DAMAGED)
        if self._input.read(len(END)) != END or not self._input.has_only_zeros():
            raise InvalidFromPeer(DAMAGED)


class _Numbered(msgspec.Struct):
    format: Count


def _manifest_in(text: bytes) -> Manifest:
    with _malformed_as(DAMAGED):
        if (found := msgspec.json.decode(text, type=_Numbered).format) > FORMAT:
            raise InvalidFromPeer(
                f"it was written by a newer hadelect (format {found}): install the release that"
                " wrote it"
            )
        return msgspec.json.decode(text, type=Manifest)


def _entry_of(info: tarfile.TarInfo, tops: list[str]) -> EntryChange:
    """The caller must still check the entry, because its path may lead out of the state."""
    top, _, path = info.name.partition("/")
    if top not in tops or info.type not in KINDS:
        raise InvalidFromPeer(
            f"{printable(info.name[:200])} is not a file, directory or link of the state"
        )
    kind = KINDS[info.type]
    return EntryChange(
        tops.index(top),
        _bytes(path),
        kind,
        mode=0 if kind is EntryKind.SYMLINK else info.mode,
        uid=info.uid,
        gid=info.gid,
        size=info.size,
        mtime_ns=nearest_time(int(info.mtime) * NANOSECONDS),
        target=_bytes(info.linkname),
    )
