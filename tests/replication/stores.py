"""Members with a state and a store, which replicate by function calls instead of a network."""

import contextlib
import fcntl
import os
import random
import re
import stat
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.room import MIB
from hadelect.core.replication.versions import Lineage, continued
from hadelect.core.vocabulary import Term
from hadelect.replication.files.file_tree import RECENT_NS, Tree
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.store.version_store import Options, Store
from hadelect.replication.watching.file_watcher import Watched
from hadelect.schedulers.habits import Habits
from tests.replication.slurm_writer import SlurmWriter
from tests.support import needs
from tests.support.waiting import wait_until

KEPT, ALARM = Save("on purpose", Concern.KEPT), Save("it forked", Concern.ALARM)
LEFTOVER = Save("a failover", Concern.LEFTOVER)


class Member:
    """A head node's state (one file and one directory), and its store."""

    def __init__(
        self,
        path: Path,
        state: Path | None = None,
        journals: tuple[str, ...] = (),
        habits: Habits | None = None,
    ) -> None:
        """The state is in the directory `state`, or by default in `path`."""
        self.path, self.habits = path, habits or Habits(append_only=journals)
        path.mkdir(exist_ok=True)
        self.queue, self.spool = (state or path) / "job_queue", (state or path) / "spool"
        self.lock = path / "state.lock"
        self.store = self.open()

    def open(self) -> Store:
        options = Options(self.lock, keep=3, habits=self.habits)
        return Store.open(self.path / "replication", [self.queue, self.spool], options)

    def reopen(self) -> None:
        self.store.close()
        self.store = self.open()

    def watched(self, may_run: Callable[[], bool] = lambda: False) -> Watched:
        return Watched([self.queue, self.spool], self.store.watches, may_run)

    def snap(self) -> Lineage | None:
        return self.store.snapshot(self.lineage_of(1))

    def wait_until_no_file_is_recent(self) -> None:
        """The store reads a recent file again, because its stat() may not show a further write."""
        changed_at = self.store.last_changed()
        wait_until(lambda: time.time() > changed_at + RECENT_NS / 1e9)

    def lineage_of(self, term: int) -> Callable[[str], Lineage]:
        return lambda digest: continued(self.store.held, Term(term), digest, self.store.number)


def read_tree(path: Path) -> dict[bytes, tuple[object, ...]]:
    """Return all replicated properties of each entry at or below `path`."""
    found: dict[bytes, tuple[object, ...]] = {}
    if not os.path.lexists(path):
        return found
    waiting = [os.fsencode(path)]
    while waiting:
        name = waiting.pop()
        known = os.lstat(name)
        key = name[len(os.fsencode(path)) :]
        what: object = None
        mtime = 0
        if stat.S_ISDIR(known.st_mode):
            waiting += [name + b"/" + child for child in os.listdir(name)]  # noqa: PTH208 - of bytes
        elif stat.S_ISLNK(known.st_mode):
            what = os.readlink(name)  # noqa: PTH115 - of bytes
        else:
            what, mtime = Path(os.fsdecode(name)).read_bytes(), known.st_mtime_ns
        found[key] = (known.st_mode, known.st_uid, known.st_gid, what, mtime)
    return found


def have_same_files(one: Member, other: Member) -> bool:
    return read_tree(one.queue) == read_tree(other.queue) and read_tree(one.spool) == read_tree(
        other.spool
    )


def send(source: Member, target: Member, lineage: Lineage | None = None) -> int:
    """Transfer a version as the daemons do; return the bytes sent."""
    lineage = lineage or source.store.held
    assert lineage is not None
    base = target.store.held.version if target.store.held else None
    if base is not None and source.store.read_only.knows(base) is None:
        base = None
    incoming = target.store.receive(lineage, base)
    for change in source.store.read_only.changes(lineage.version, base):
        incoming.entry(change)
    refs = list(incoming.missing())
    sent = incoming.bytes_missing
    incoming.blocks(zip(refs, source.store.read_only.read(lineage.version, refs), strict=True))
    incoming.complete()
    return sent


def replicate(source: Member, target: Member) -> int:
    sent = send(source, target)
    assert target.store.received is not None
    target.store.install(target.store.received)
    return sent


def snap_and_replicate(source: Member, target: Member) -> None:
    """Take a version, install it on the target, and update the target's second copy."""
    source.snap()
    replicate(source, target)
    finish_catch_up(target)


def run_comparison(member: Member, *, is_written: bool) -> bool:
    """Run the periodic comparison, and return whether it found a changed live file."""
    member.store.begin_comparison(is_written=is_written)
    has_found = False
    while True:
        piece = member.store.continue_comparison(0)
        has_found |= piece.has_found
        if piece.is_done:
            return has_found


def replace_files(
    source: Member, target: Member, live: Save | None = None, held: Save | None = None
) -> list[str]:
    """Install the source's version; return the names of what was saved."""
    assert source.store.held is not None
    if source.store.held not in {target.store.held, target.store.received}:
        send(source, target)
    target.store.install(source.store.held, live, held)
    return [copy.name for copy in target.store.just_saved]


def files_of(member: Member) -> list[dict[bytes, tuple[object, ...]]]:
    return [read_tree(member.queue), read_tree(member.spool)]


def saved_files(member: Member, name: str) -> list[dict[bytes, tuple[object, ...]]]:
    path = member.store.saved_copy(name).path
    return [read_tree(path / "0.job_queue"), read_tree(path / "1.spool")]


def concerns(member: Member) -> dict[str, str]:
    return {copy.name: copy.concern.value for copy in member.store.saved_copies()}


def write_sample_state(member: Member) -> None:
    member.queue.write_bytes(random.Random(1).randbytes(5 * BLOCK + 77))
    member.spool.mkdir()
    (member.spool / "deep" / "er").mkdir(parents=True)
    (member.spool / "deep" / "er" / "file").write_bytes(b"content")
    (member.spool / "a\nname").write_bytes(b"")
    Path(os.fsdecode(os.fsencode(member.spool) + b"/\xff\xfe")).write_bytes(b"bytes")
    (member.spool / "link").symlink_to("/etc/passwd")
    (member.spool / "deep").chmod(0o711)
    if needs.OTHER_USERS.is_met:
        os.chown(member.queue, 12, 34)
    member.queue.chmod(0o640)


def rewrite_queue(member: Member, size: int = MIB) -> None:
    """Replace the queue with a new file, as HTCondor does with job_queue.log."""
    (member.path / "new").write_bytes(os.urandom(size))
    (member.path / "new").replace(member.queue)


def version_names(member: Member) -> list[str]:
    return [str(one.lineage.version) for one in member.store.versions()]


@contextlib.contextmanager
def scheduler_lock(member: Member) -> Iterator[None]:
    with member.lock.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        yield


@contextlib.contextmanager
def with_slurm(member: Member, jobs: int = 5) -> Iterator[SlurmWriter]:
    member.spool.mkdir()
    slurm = SlurmWriter(member.spool)
    for _ in range(jobs):
        slurm.submit()
    slurm.save()
    with contextlib.closing(member.store), scheduler_lock(member):
        yield slurm


@contextlib.contextmanager
def jobs_examined() -> Iterator[Counter[int]]:
    """Count how often the store calls stat() on each job's script, or opens it."""
    seen = Counter[int]()

    def counted(method):
        def count(tree: Tree, path: bytes, *more: int):
            seen.update(map(int, re.findall(rb"job\.(\d+)/script$", path)))
            return method(tree, path, *more)

        return count

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(Tree, "stat", counted(Tree.stat))
        patched.setattr(Tree, "open", counted(Tree.open))
        yield seen


def finish_catch_up(member: Member) -> None:
    while member.store.catch_up():
        pass
