"""Computes the digest of a bucket of entries without reading all of its entries again.

A version with a few hundred changes touches every bucket, so its cost would grow with the state.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable

from hadelect.replication.files.manifest import DIGEST, bucket_digest

MOST_CHANGES = 256  # A bucket with more changes is read again, so that they need no memory.

Changes = list[tuple[bytes, bool]]  # An entry's digest, and whether it was added or removed.


class Buckets:
    """The sorted digests of the entries in each bucket, as they were last hashed."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[bytes, bytearray]] = {}

    def digest(
        self, bucket: int, before: bytes, changes: Changes, read: Callable[[], Iterable[bytes]]
    ) -> bytes:
        """Return the digest after `changes` to a bucket whose digest was `before`.

        `read` supplies the sorted entries if another content is known, as after a rollback.
        """
        digest, entries = self._known.pop(bucket, (b"", bytearray()))
        if digest == before and len(changes) < MOST_CHANGES:
            for entry, is_added in changes:
                at = _place_of(entry, entries)
                entries[at : at if is_added else at + DIGEST] = entry if is_added else b""
        else:
            entries = bytearray().join(read())
        digest = bucket_digest([bytes(entries)])
        self._known[bucket] = digest, entries
        return digest


def _place_of(entry: bytes, entries: bytearray) -> int:
    places = range(0, len(entries), DIGEST)
    return DIGEST * bisect_left(places, entry, key=lambda at: bytes(entries[at : at + DIGEST]))
