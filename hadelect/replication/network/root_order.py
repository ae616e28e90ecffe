"""Finds out whether two head nodes list the entries of STATE_FILE in different orders.

A version refers to an entry by its position, so in another order an entry would get the files of
another entry. The daemons exchange only digests of the paths, because a caller gets our greeting
before it has proved who it is.
"""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from blake3 import blake3

from hadelect.replication.network.wire import Greeting


def path_digests(roots: Iterable[Path]) -> tuple[int, ...]:
    return tuple(_digest(str(root)) for root in roots)


def name_digests(roots: Iterable[Path]) -> tuple[int, ...]:
    return tuple(_digest(root.name) for root in roots)


def _digest(text: str) -> int:
    return int.from_bytes(blake3(os.fsencode(text)).digest(8))


def misplaced(roots: Sequence[Path], peer: Greeting) -> Path | None:
    """Return one of our entries that the peer lists at another position, if there is one."""
    return misplaced_among(roots, peer.root_paths, peer.root_names)


def misplaced_among(
    roots: Sequence[Path], their_paths: Sequence[int], their_names: Sequence[int]
) -> Path | None:
    """Return one of `roots` that the peer lists at another position, if there is one.

    `their_paths` has the digests of the peer's paths, and `their_names` those of the paths' last
    components. A single equal name in another directory may be chance. So names are compared only
    if both sides have the same names, and only for a path that the peer does not list.
    """
    names = name_digests(roots)
    has_our_names = sorted(names) == sorted(their_names)
    for position, path in enumerate(path_digests(roots)):
        if path in their_paths:
            if their_paths.index(path) != position:
                return roots[position]
        elif has_our_names and their_names[position] != names[position]:
            return roots[position]
    return None
