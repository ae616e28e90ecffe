"""Finds out whether another member's STATE_FILE is ours too, and remembers it.

Paths, devices and inodes prove nothing between two machines. So whenever two daemons connect, each
puts an empty marker file beside its roots, looks for the other's, and removes its own again. The
names are new for each connection: a cloned disk or a restored backup cannot have them.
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

MAX_SEARCHED = 2000  # Entries below a root, the nearest first.


def _short(data: bytes) -> str:
    return blake3(data).hexdigest(8)


def _prefix(member: Name, connection: bytes | None = None) -> str:
    """Of the member's markers for this connection; without one, of all its markers."""
    prefix = f".hadelect-{_short(member.encode())}-"
    return prefix if connection is None else f"{prefix}{_short(connection)}-"


def _marker(root: Path, prefix: str) -> Path:
    """It names the root: two roots side by side in one shared directory do no harm."""
    return root.parent / f"{prefix}{_short(os.fsencode(root.name))}"


def place_markers(roots: Sequence[Path], prefix: str) -> bool:
    """Whether all could be made. A disk may be full or read-only."""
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
    """Those that a crash has left behind."""
    for directory in {root.parent for root in roots}:
        for marker in directory.glob(f"{_prefix(member)}*"):
            with contextlib.suppress(OSError):
                marker.unlink()


def finds_marker(root: Path, prefix: str) -> bool:
    """Whether a root of the peer is this root, contains it, or lies within it."""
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
    UNKNOWN = auto()  # One side could not make its markers, or is an earlier release.


# Sends our answer for one step to the peer, and returns the peer's.
Exchange = Callable[[bool], Awaitable[bool]]


class FileComparison:
    """The disk is used in a thread of its own, in the order of the calls."""

    def __init__(self, me: Name, roots: Sequence[Path]) -> None:
        self._me, self._roots = me, roots
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="markers")
        self._thread.submit(remove_old_markers, roots, me)

    async def compare(self, peer: Name, connection: bytes, exchange: Exchange) -> Sharing:
        """Both sides call this, with the same `connection`, and get the same result."""
        roots, ours, theirs = self._roots, _prefix(self._me, connection), _prefix(peer, connection)
        try:
            placed = await self._do(lambda: place_markers(roots, ours))
            both_placed = await exchange(placed) and placed
            found = await self._do(lambda: any(finds_marker(root, theirs) for root in roots))
            if await exchange(found) or found:
                return Sharing.SHARED
            return Sharing.APART if both_placed else Sharing.UNKNOWN
        finally:
            with contextlib.suppress(RuntimeError):  # Closed: the next start removes them.
                self._thread.submit(remove_markers, roots, ours)

    async def _do(self, work: Callable[[], bool]) -> bool:
        return await asyncio.wrap_future(self._thread.submit(work))

    def close(self) -> None:
        """Does not wait, because the disk may hang."""
        self._thread.shutdown(wait=False)


# --- replication.shared: the members that share our files, since they may be down at our start ---

SHARED_FILE = "replication.shared"


class SharingMembers:
    def __init__(self, directory: Path, warn: Callable[[str], None]) -> None:
        """`directory`: HAD_STATE_DIR."""
        self._file = JsonFile(directory / SHARED_FILE, warn)
        self._names: frozenset[Name] = frozenset()

    def read(self) -> None:
        """Raises NewerError."""
        self._names = self._file.read(_take_names) or frozenset()

    def among(self, peers: Iterable[Name]) -> tuple[Name, ...]:
        return tuple(name for name in peers if name in self._names)

    def learn(self, peer: Name, sharing: Sharing) -> None:
        """Only a proof changes what is known."""
        if sharing is not Sharing.UNKNOWN and (sharing is Sharing.SHARED) != (peer in self._names):
            self._names ^= {peer}
            self._file.write({"format": FORMAT, "members": sorted(self._names)})

    def close(self) -> None:
        self._file.close()


def _take_names(content: Any) -> frozenset[Name]:
    return frozenset(Name(str(name)) for name in content["members"])
