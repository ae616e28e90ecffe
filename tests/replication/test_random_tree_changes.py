"""After any changes of a tree and of the leader, copies are equal and versions restorable."""

import contextlib
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from hadelect.core.replication.versions import Lineage
from hadelect.replication.files.disk import EmptyStateError
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.watching import watches
from tests.replication.stores import (
    Member,
    finish_catch_up,
    have_same_files,
    read_tree,
    replicate,
    write_sample_state,
)
from tests.support import needs

pytestmark = pytest.mark.full

NAMES = st.sampled_from([b"a", b"b", b"new\nline", b"\xff", b" ", b"a/b", b"a/c", b"a/b/c"])
SIZES = st.sampled_from([0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK + 7])
MEMORY = "/dev/shm" if needs.MEMORY_DISK.is_met else None


class Trees(RuleBasedStateMachine):
    """The leader's files change at random, and a standby copies them."""

    def __init__(self) -> None:
        super().__init__()
        self.home = Path(tempfile.mkdtemp(dir=MEMORY))
        self.leader, self.standby = Member(self.home / "one"), Member(self.home / "two")
        self.term, self.turn, self.few = 1, 0, watches.FEW
        self.kept: dict[str, tuple[Lineage, object]] = {}

    @initialize(few=st.sampled_from([0, watches.FEW]))
    def begin(self, few: int) -> None:
        """With `few` = 0, the state is treated as too large for full scans."""
        self.few = watches.FEW
        watches.FEW = few
        write_sample_state(self.leader)
        self.snap()

    def teardown(self) -> None:
        watches.FEW = self.few
        self.leader.store.close()
        self.standby.store.close()
        shutil.rmtree(self.home)

    # --- What a scheduler does ---

    def at(self, name: bytes) -> Path:
        return self.leader.spool / os.fsdecode(name)

    def room(self, name: bytes) -> Path:
        """Remove whatever is in the way of a new entry, and return the entry's path."""
        path = self.at(name)
        self.leader.spool.mkdir(exist_ok=True)
        for above in reversed(path.relative_to(self.leader.spool).parents):
            where = self.leader.spool / above
            if not where.is_dir() or where.is_symlink():
                where.unlink(missing_ok=True)
                where.mkdir()
        remove(path)
        return path

    @rule(name=NAMES, size=SIZES)
    def write(self, name: bytes, size: int) -> None:
        self.turn += 1
        self.room(name).write_bytes(b"%09d" % self.turn * (size // 9) + b"x" * (size % 9))

    @rule(name=NAMES)
    def make_directory(self, name: bytes) -> None:
        self.room(name).mkdir()

    @rule(name=NAMES, to=st.sampled_from(["/etc/passwd", "..", "a"]))
    def link(self, name: bytes, to: str) -> None:
        self.room(name).symlink_to(to)

    @rule(name=NAMES)
    def hard_link(self, name: bytes) -> None:
        if self.leader.queue.exists():
            os.link(self.leader.queue, self.room(name))

    @rule(name=NAMES)
    def remove(self, name: bytes) -> None:
        remove(self.at(name))

    @rule(old=NAMES, new=NAMES)
    def move(self, old: bytes, new: bytes) -> None:
        if os.path.lexists(self.at(old)) and old.split(b"/")[0] != new.split(b"/")[0]:
            aside = self.leader.path / "moving"
            self.at(old).rename(aside)
            aside.rename(self.room(new))

    @rule(at=SIZES, length=SIZES)
    def write_in_place(self, at: int, length: int) -> None:
        self.turn += 1
        with self.leader.queue.open("r+b") as file:
            file.seek(at)
            file.write(bytes([self.turn % 256]) * length)

    @rule(size=SIZES.filter(bool))
    def truncate(self, size: int) -> None:
        os.truncate(self.leader.queue, size)

    @rule(mode=st.sampled_from([0o600, 0o644, 0o4755]), uid=st.sampled_from([0, 12]))
    def give_away(self, mode: int, uid: int) -> None:
        if needs.OTHER_USERS.is_met:
            os.chown(self.leader.queue, uid, uid)
        self.leader.queue.chmod(mode)

    @rule(when=st.integers(0, 1 << 60))
    def touch(self, when: int) -> None:
        os.utime(self.leader.queue, ns=(when, when))

    # --- What replication does ---

    @rule()
    def snap(self) -> None:
        try:
            lineage = self.leader.store.snapshot(self.leader.lineage_of(self.term))
        except EmptyStateError:
            self.leader.queue.write_bytes(b"not empty")
            lineage = self.leader.store.snapshot(self.leader.lineage_of(self.term))
        if lineage is not None:
            self.kept[str(lineage.version)] = lineage, contents(self.leader)

    @rule()
    def copy(self) -> None:
        self.snap()
        if self.leader.store.held != self.standby.store.held:
            replicate(self.leader, self.standby)
        assert have_same_files(self.leader, self.standby)
        assert not self.standby.store.look(exact=True).dirty

    @rule(name=NAMES)
    def touch_the_copy(self, name: bytes) -> None:
        """A foreign write to the second copy."""
        path = self.standby.path / ".spool.hadelect" / os.fsdecode(name)
        if path.is_file() and not path.is_symlink():
            path.write_bytes(b"strange")

    @rule(pieces=st.integers(1, 9))
    def catch_up(self, pieces: int) -> None:
        for _ in range(pieces):
            self.standby.store.catch_up(0)

    @rule()
    def restart(self) -> None:
        self.leader.reopen()
        self.standby.reopen()

    @precondition(lambda self: self.standby.store.held is not None)
    @rule()
    def promote(self) -> None:
        self.copy()
        self.leader, self.standby = self.standby, self.leader
        self.term += 1
        self.leader.store.mark(self.leader.lineage_of(self.term))
        finish_catch_up(self.leader)

    def recent(self, back: int) -> Lineage | None:
        """Return a recent version, if this leader took all kept versions itself."""
        self.snap()
        versions = self.leader.store.versions()
        old = versions[min(back, len(versions) - 1)].lineage
        are_own = all(kept.lineage.version.term == self.term for kept in versions)
        return old if are_own and str(old.version) in self.kept else None

    def go_back_to(self, old: Lineage) -> None:
        lineage = self.leader.store.restore(old.version, self.leader.lineage_of(self.term))
        assert contents(self.leader) == self.kept[str(old.version)][1]
        self.kept[str(lineage.version)] = lineage, contents(self.leader)

    @rule(back=st.integers(0, 2))
    def restore(self, back: int) -> None:
        if old := self.recent(back):
            self.go_back_to(old)
            finish_catch_up(self.leader)

    @rule(
        back=st.integers(0, 2),
        writes=st.lists(st.tuples(NAMES, SIZES), max_size=2),
        is_abandoned=st.booleans(),
    )
    def prepare_restore(
        self, back: int, writes: list[tuple[bytes, int]], is_abandoned: bool
    ) -> None:
        """The scheduler goes on writing between the preparation and the restore."""
        if old := self.recent(back):
            self.leader.store.prepare_restore(old.version)
            for name, size in writes:
                self.write(name, size)
            if not is_abandoned:
                self.go_back_to(old)
            self.leader.store.end_restore()
            finish_catch_up(self.leader)


def contents(member: Member) -> object:
    return read_tree(member.queue), read_tree(member.spool)


def remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
        return
    with contextlib.suppress(OSError):  # Nothing is there, or a file or a link is above it.
        path.unlink()


TestTrees = Trees.TestCase
TestTrees.settings = settings(
    max_examples=60,
    stateful_step_count=25,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
