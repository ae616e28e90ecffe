"""Computes the digest of a bucket of entries without reading all of its entries again.

A version with a few hundred changes touches most buckets. If each of these buckets were read from
the catalog again, the cost of such a version would grow with the size of the state.
"""

from bisect import bisect_left
from collections.abc import Callable

from hadelect.replication.files.manifest import DIGEST, bucket_digest

# After this many changes, a bucket is read from the catalog again. So its further changes need not
# be recorded.
MOST_CHANGES = 256

type Changes = list[tuple[bytes, bool]]  # An entry's digest, and True if added or False if removed.


class Buckets:
    """The sorted digests of the entries in each bucket, as they were last hashed."""

    def __init__(self) -> None:
        # A list of digests would take three times the memory of the joined digests.
        self._known: dict[int, tuple[bytes, bytearray]] = {}

    def digest(
        self, bucket: int, before: bytes, changes: Changes, read: Callable[[], list[bytes]]
    ) -> bytes:
        """Return the digest after `changes` to a bucket whose digest was `before`.

        `read` returns the bucket's sorted digests from the catalog. It is called if there are too
        many changes, or if the remembered digests do not match `before`, as after a rollback.
        """
        digest, entries = self._known.pop(bucket, (b"", bytearray()))
        if digest == before and len(changes) < MOST_CHANGES:
            for entry, is_added in changes:
                start = _offset_of(entry, entries)
                if is_added:
                    entries[start:start] = entry
                else:
                    del entries[start : start + DIGEST]
        else:
            entries = bytearray().join(read())
        digest = bucket_digest([bytes(entries)])
        self._known[bucket] = digest, entries
        return digest


def _offset_of(entry: bytes, entries: bytearray) -> int:
    """Return where the digest `entry` stands or belongs among the sorted, joined `entries`."""
    starts = range(0, len(entries), DIGEST)
    return DIGEST * bisect_left(
        starts, bytearray(entry), key=lambda start: entries[start : start + DIGEST]
    )
