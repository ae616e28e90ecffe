"""Whatever happens to a journal, a standby gets the right file.

The one exception is a change in the middle by a writer that keeps the file open. That change is
in the next version after a comparison, a close, a restart or a planned move. A daemon that has
skipped it then warns.
"""

import contextlib
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from hadelect.replication.files import disk
from hadelect.replication.files.disk import StoreError
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.watching import watches
from tests.replication.journal_writer import NAME, Writer, edit
from tests.replication.stores import Member, have_same_files, replicate
from tests.support import needs

LENGTHS = st.sampled_from([1, 100, BLOCK - 1, BLOCK, 2 * BLOCK + 1, 6 * BLOCK])
PLACES = st.sampled_from([0.0, 0.3, 0.5, 0.7, 0.9, 1.0])  # As a share of the file's length.
MEMORY = "/dev/shm" if needs.MEMORY_DISK.is_met else None


class Journals(RuleBasedStateMachine):
    """Random changes of a journal.

    A change may be followed by an append and a copy, because the store skips the unchanged part of
    a journal only after an append.
    """

    def __init__(self) -> None:
        super().__init__()
        self.home = Path(tempfile.mkdtemp(dir=MEMORY))
        self.leader, self.standby = (Member(self.home / it, journals=(NAME,)) for it in "ab")
        self.leader.spool.mkdir()
        self.writer = Writer(self.leader.spool / NAME)
        self.term, self.few = 1, watches.FEW
        self.hidden: set[int] = set()  # The bytes in which a version may differ from the file.
        self.owes_warning = False  # Whether this daemon has taken a wrong version of this file.

    @initialize(few=st.sampled_from([0, watches.FEW]), rest=st.sampled_from([0, 1, BLOCK - 1]))
    def begin(self, few: int, rest: int) -> None:
        watches.FEW = few
        self.writer.append(8 * BLOCK + rest)
        self.leader.store.snapshot(self.leader.lineage_of(1), exact=True)
        self.copy()

    def teardown(self) -> None:
        watches.FEW = self.few
        self.writer.close()
        self.leader.store.close()
        self.standby.store.close()
        shutil.rmtree(self.home)

    def at(self, place: float) -> int:
        return round(place * (self.writer.size - 1))

    def then(self, copies: bool) -> None:
        if copies:
            self.writer.append()
            self.copy()

    # --- What happens to the file ---

    @rule(length=LENGTHS, copies=st.booleans())
    def append(self, length: int, copies: bool) -> None:
        self.writer.append(length)
        self.then(copies)

    @rule(place=PLACES, how=st.sampled_from(["rename", "delete"]), copies=st.booleans())
    def replace_by_a_similar_file(self, place: float, how: str, copies: bool) -> None:
        """After a deletion, the new file may get the same inode number."""
        path, content = self.writer.path, bytearray(self.writer.path.read_bytes())
        content[self.at(place)] ^= 1
        if how == "rename":
            self.writer.compact(bytes(content))
        else:
            self.writer.close()
            path.unlink()
            self.writer.fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
            os.write(self.writer.fd, content)
        self.hidden, self.owes_warning = set(), False
        self.then(copies)

    @rule(place=PLACES, grown=LENGTHS, copies=st.booleans())
    def truncate_and_grow(self, place: float, grown: int, copies: bool) -> None:
        os.truncate(self.writer.path, self.at(place))
        self.writer.append(grown)
        self.owes_warning = False  # The wrong byte may be gone.
        self.then(copies)

    @rule(place=PLACES, by_link=st.booleans(), copies=st.booleans())
    def another_program_edits(self, place: float, by_link: bool, copies: bool) -> None:
        link = self.home / "link"
        link.hardlink_to(self.writer.path)
        edit(link if by_link else self.writer.path, self.at(place))
        link.unlink()
        self.hidden = set()
        if by_link:  # inotify does not report this write. The daemon finds it with stat().
            self.leader.store.watches.unseen.add([(1, NAME.encode())])
        self.then(copies)

    @rule(place=PLACES, copies=st.booleans())
    def the_writer_overwrites(self, place: float, copies: bool) -> None:
        self.writer.overwrite(at := self.at(place))
        if at >= BLOCK:
            self.hidden.add(at)
        self.then(copies)

    @rule()
    def the_writer_opens_it_again(self) -> None:
        self.writer.reopen()
        self.hidden = set()

    # --- What happens to the daemons ---

    @rule()
    def copy(self) -> None:
        self.leader.store.snapshot(self.leader.lineage_of(self.term))
        self.deliver()

    def deliver(self) -> None:
        if self.leader.store.held != self.standby.store.held:
            replicate(self.leader, self.standby)
        assert not self.standby.store.look(exact=True).dirty
        wrong = differences(self.writer.path, self.standby.spool / NAME)
        assert wrong <= self.hidden
        if not wrong:
            assert have_same_files(self.leader, self.standby)
            assert not self.owes_warning or "changed in place" in str(self.leader.store.warnings)
        self.owes_warning = bool(wrong)

    @rule(step=st.integers(0, 14), on_leader=st.booleans())
    def the_disk_fails(self, step: int, on_leader: bool) -> None:
        """Raise an I/O error before the disk operation with the number `step`."""
        self.writer.append()
        if not on_leader:
            self.leader.store.snapshot(self.leader.lineage_of(self.term))
        left = iter(range(step, -1, -1))

        def fail(_: str) -> None:
            if next(left, None) == 0:
                raise OSError(5, "Input/output error")

        with pytest.MonkeyPatch.context() as patch, contextlib.suppress(StoreError, OSError):
            patch.setattr(disk, "before", fail)
            if on_leader:
                self.leader.store.snapshot(self.leader.lineage_of(self.term))
            else:
                replicate(self.leader, self.standby)
        self.standby.store.look()  # This completes an interrupted switch.

    @rule(pieces=st.integers(1, 9))
    def catch_up(self, pieces: int) -> None:
        for _ in range(pieces):
            self.standby.store.catch_up(0)

    @rule(line_after=st.integers(0, 12))
    def compare(self, line_after: int) -> None:
        """Run the comparison, and take a version after `line_after` of its pieces."""
        self.copy()
        self.leader.store.begin_comparison(is_written=True)
        while not self.leader.store.continue_comparison(0).is_done:
            self.then(line_after == 0)
            line_after -= 1
        self.hidden = set()
        self.copy()

    @rule(copies=st.booleans())
    def restart(self, copies: bool) -> None:
        self.leader.reopen()
        self.standby.reopen()
        self.hidden, self.owes_warning = set(), False
        self.then(copies)

    @rule(compares_early=st.booleans())
    def planned_move(self, compares_early: bool) -> None:
        """The last copy is exact, although the file is still open."""
        if compares_early:
            self.leader.store.compare_early()
            self.then(copies=True)
        self.leader.store.last_snapshot(self.leader.lineage_of(self.term))
        self.hidden = set()
        self.deliver()
        self.writer.close()
        self.leader, self.standby, self.term = self.standby, self.leader, self.term + 1
        self.leader.store.mark(self.leader.lineage_of(self.term))
        self.writer = Writer(self.leader.spool / NAME, self.writer.dice.getrandbits(32))


def differences(one: Path, other: Path) -> set[int]:
    """Return the offsets at which two files of one length differ."""
    ours, theirs = one.read_bytes(), other.read_bytes()
    assert len(ours) == len(theirs)
    blocks = [at for at in range(0, len(ours), BLOCK) if ours[at:][:BLOCK] != theirs[at:][:BLOCK]]
    offsets = (at for start in blocks for at in range(start, min(start + BLOCK, len(ours))))
    return {at for at in offsets if ours[at] != theirs[at]}


@pytest.mark.ci
@pytest.mark.parametrize(
    "examples", [5, pytest.param(100, marks=[pytest.mark.full, pytest.mark.release])]
)
def test_a_standby_gets_the_right_journal_after_random_changes(examples: int) -> None:
    checks = [HealthCheck.too_slow]
    chosen = settings(max_examples=examples, stateful_step_count=20, suppress_health_check=checks)
    run_state_machine_as_test(Journals, settings=chosen)
