"""Computes the digest of a bucket of entries without reading all of its entries again.

A version with a few hundred changes touches every bucket, so its cost would grow with the state.
"""

from bisect import bisect_left, insort
from collections.abc import Callable

from hadelect.replication.files.manifest import bucket_digest

MOST_CHANGES = 256  # A bucket with more changes is read again, so its changes need no memory.

Changes = list[tuple[bytes, bool]]  # An entry's digest, and whether it was added or removed.


class Buckets:
    """The sorted digests of the entries in each bucket, as they were last hashed."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[bytes, list[bytes]]] = {}

    def digest(
        self, bucket: int, before: bytes, changes: Changes, read: Callable[[], list[bytes]]
    ) -> bytes:
        """Return the digest after `changes` to a bucket whose digest was `before`.

        `read` supplies the sorted entries if the remembered ones do not fit, as after a rollback.
        """
        digest, entries = self._known.pop(bucket, (b"", []))
        if digest == before and len(changes) < MOST_CHANGES:
            for entry, is_added in changes:
                if is_added:
                    insort(entries, entry)
                else:
                    del entries[bisect_left(entries, entry)]
        else:
            entries = read()
        digest = bucket_digest(entries)
        self._known[bucket] = digest, entries
        return digest
