"""Computes the digest of a bucket of entries without reading all of its entries again.

A version with a few hundred changes touches most buckets. If each of these buckets were read from
the catalog again, the cost of such a version would grow with the size of the state.
"""

from bisect import bisect_left, insort
from collections.abc import Callable

from hadelect.replication.files.manifest import bucket_digest

# After this many changes, a bucket is read from the catalog again. So its further changes need not
# be recorded.
MOST_CHANGES = 256

Changes = list[tuple[bytes, bool]]  # An entry's digest, and True if added or False if removed.


class Buckets:
    """The sorted digests of the entries in each bucket, as they were last hashed."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[bytes, list[bytes]]] = {}

    def digest(
        self, bucket: int, before: bytes, changes: Changes, read: Callable[[], list[bytes]]
    ) -> bytes:
        """Return the digest after `changes` to a bucket whose digest was `before`.

        `read` returns the bucket's sorted digests from the catalog. It is called if there are too
        many changes, or if the remembered digests do not match `before`, as after a rollback.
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
