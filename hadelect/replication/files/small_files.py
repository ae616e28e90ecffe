"""Remembers the small files that snapshots have just read, for the second copy and for peers."""

from typing import NamedTuple

MOST_BYTES = 8 << 20
OVERHEAD = 300  # The bytes that a file takes here, besides its content.


class SmallFile(NamedTuple):
    block_digest: bytes
    content: bytes


class SmallFiles:
    """Files of one block. Only the store's thread may call put(), and any thread may call get().

    The key is the digest of the whole entry, so no file here is ever out of date.
    """

    def __init__(self) -> None:
        self._files: dict[bytes, SmallFile] = {}
        self._bytes = 0

    def get(self, entry_digest: bytes) -> SmallFile | None:
        return self._files.get(entry_digest)

    def put(self, entry_digest: bytes, file: SmallFile) -> None:
        if self._bytes > MOST_BYTES:
            self._files, self._bytes = {}, 0
        self._files[entry_digest] = file
        self._bytes += OVERHEAD + len(file.content)
