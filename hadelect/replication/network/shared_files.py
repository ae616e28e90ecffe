"""Finds out whether another member shares our STATE_FILE, and remembers the answer.

Paths, devices and inodes prove nothing between two machines. So whenever two daemons connect, each
daemon puts an empty marker file beside each of its roots, which are the paths in STATE_FILE. It
then looks for the other daemon's markers, and removes its own. The names are new for each
connection, so a cloned disk or a restored backup cannot have them.
"""

import asyncio
import contextlib
import os
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import Any

from blake3 import blake3

from hadelect.core.vocabulary import Name
from hadelect.replication.store.json_files import FORMAT, JsonFile

# --- Marker files: .hadelect-MEMBER-CONNECTION-ROOT, each part a short digest ---

MAX_SEARCHED = 2000  # This many entries below a root are searched for a marker, the nearest first.


def _short(data: bytes) -> str:
    return blake3(data).hexdigest(8)


def _prefix(member: Name, connection: bytes | None = None) -> str:
    """Return how the names of the member's markers begin, for one connection or for all."""
    prefix = f".hadelect-{_short(member.encode())}-"
    return prefix if connection is None else f"{prefix}{_short(connection)}-"


def _marker(root: Path, prefix: str) -> Path:
    # The digest of the root's name lets two members use different roots in one shared directory.
    return root.parent / f"{prefix}{_short(os.fsencode(root.name))}"


def place_markers(roots: Sequence[Path], prefix: str) -> bool:
    """Return whether all markers were created. A full or read-only disk can prevent that."""
    placed = 0
    for root in roots:
        with contextlib.suppress(OSError):
            _marker(root, prefix).touch(mode=0o600, exist_ok=False)
            placed += 1
    return placed == len(roots)


def remove_markers(roots: Sequence[Path], prefix: str) -> None:
    for root in roots:
        with contextlib.suppress(OSError):
            _marker(root, prefix).unlink()


def remove_old_markers(roots: Sequence[Path], member: Name) -> None:
    """Remove the member's markers that a crash has left."""
    for directory in {root.parent for root in roots}:
        for marker in directory.glob(f"{_prefix(member)}*"):
            with contextlib.suppress(OSError):
                marker.unlink()


def finds_marker(root: Path, prefix: str) -> bool:
    """Return whether a peer's marker shows that the peer uses the same files as `root`.

    The peer's root may be `root`, may contain it, or may lie within it.
    """
    real = Path(os.path.realpath(root))
    if any(os.path.lexists(_marker(path, prefix)) for path in (real, *real.parents)):
        return True
    return any(name.startswith(prefix) for name in islice(_names_below(root), MAX_SEARCHED))


def _names_below(root: Path) -> Iterator[str]:
    waiting = deque([str(root)])
    while waiting:
        with contextlib.suppress(OSError), os.scandir(waiting.popleft()) as entries:
            for entry in entries:
                yield entry.name
                if entry.is_dir(follow_symlinks=False):
                    waiting.append(entry.path)


# --- The comparison between two daemons ---


class Sharing(Enum):
    SHARED = auto()
    APART = auto()
    UNKNOWN = auto()  # One daemon could not make its markers, or is of an earlier release.


# An Exchange sends our answer for one step to the peer, and returns the peer's answer.
type Exchange = Callable[[bool], Awaitable[bool]]


class FileComparison:
    """Tests with marker files whether a peer shares our STATE_FILE.

    The file operations run in order in one thread, because the disk may hang.
    """

    def __init__(self, me: Name, roots: Sequence[Path]) -> None:
        self._me, self._roots = me, roots
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="markers")
        self._thread.submit(remove_old_markers, roots, me)

    async def compare(self, peer: Name, connection: bytes, exchange: Exchange) -> Sharing:
        """Test whether this member and `peer` see the same files through their STATE_FILE.

        Both daemons call this method with the same `connection`, which identifies their stream, and
        both get the same result.
        """
        roots, ours, theirs = self._roots, _prefix(self._me, connection), _prefix(peer, connection)
        try:
            placed = await self._do(lambda: place_markers(roots, ours))
            both_placed = await exchange(placed) and placed
            found = await self._do(lambda: any(finds_marker(root, theirs) for root in roots))
            if await exchange(found) or found:
                return Sharing.SHARED
            return Sharing.APART if both_placed else Sharing.UNKNOWN
        finally:
            # If the thread is shut down already, the next start removes the markers.
            with contextlib.suppress(RuntimeError):
                self._thread.submit(remove_markers, roots, ours)

    async def _do(self, work: Callable[[], bool]) -> bool:
        return await asyncio.wrap_future(self._thread.submit(work))

    def close(self) -> None:
        """Shut the thread down without waiting for it, because the disk may hang."""
        self._thread.shutdown(wait=False)


# --- replication.shared: the members that share our files ---
#
# Their names are stored on disk, because these members may be down when this daemon starts.

SHARED_FILE = "replication.shared"


class SharingMembers:
    def __init__(self, directory: Path, warn: Callable[[str], None]) -> None:
        """`directory` is HAD_STATE_DIR. The file is not read until `read` is called."""
        self._file = JsonFile(directory / SHARED_FILE, warn)
        self._names: frozenset[Name] = frozenset()

    def read(self) -> None:
        """Load the names. Raises NewerError if a newer release wrote the file."""
        self._names = self._file.read(_take_names) or frozenset()

    def among(self, peers: Iterable[Name]) -> tuple[Name, ...]:
        return tuple(name for name in peers if name in self._names)

    def learn(self, peer: Name, sharing: Sharing) -> None:
        """Record whether `peer` shares our STATE_FILE. The result UNKNOWN changes nothing."""
        if sharing is not Sharing.UNKNOWN and (sharing is Sharing.SHARED) != (peer in self._names):
            self._names ^= {peer}
            self._file.write({"format": FORMAT, "members": sorted(self._names)})

    def close(self) -> None:
        self._file.close()


def _take_names(content: Any) -> frozenset[Name]:
    return frozenset(Name(str(name)) for name in content["members"])
