"""A version that was reported as installed is whole after a power cut.

The standby's state is on a real ext4, which loses all that was not synced.
"""

import fcntl
import os
import random
import shutil
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.replication.files import file_tree
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.watching import watches
from tests.e2e.disks import Disk, image_of
from tests.e2e.lan import run
from tests.replication.stores import Member, finish_catch_up, have_same_files, replicate
from tests.support import needs
from tests.support.seeds import few_first

SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2  # EXT4_IOC_SHUTDOWN
JOURNAL = "journal"

pytestmark = needs.LOOP_DISKS.mark


class MemberOnExt4(Member):
    """The catalog is on another disk, so that its commits do not sync the state as well."""

    def __init__(self, path: Path, disk: Disk) -> None:
        self.disk = disk
        super().__init__(path, disk.path, (JOURNAL,))

    def lose_power(self, *, after_commit: bool) -> None:
        """With `after_commit`, ext4 has stored the names of new files, but not their content."""
        if after_commit:
            with (self.disk.path / "other").open("wb", buffering=0) as other:
                other.write(b"1")
                os.fsync(other.fileno())
        fd = os.open(self.disk.path, os.O_RDONLY)
        fcntl.ioctl(fd, SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        os.close(fd)
        self.store.close()
        run("umount", str(self.disk.path))
        image = image_of(self.disk.path)
        # Another mount namespace may still have the image mounted. The kernel then goes on noting
        # errors in its superblock, which a single read could tear.
        while (content := image.read_bytes()) != image.read_bytes():
            pass
        image.unlink()
        image.write_bytes(content)
        run("mount", "-o", "loop", str(image), str(self.disk.path))
        self.store = self.open()


@pytest.fixture
def pair(place: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[MemberOnExt4, Member]]:
    monkeypatch.setattr(file_tree, "RECENT_NS", 0)  # As if REPLICATION_SETTLE had passed.
    disk = Disk()
    machine, other = (
        MemberOnExt4(place / "machine", disk),
        Member(place / "other", journals=(JOURNAL,)),
    )
    machine.spool.mkdir()
    machine.queue.write_bytes(b"queue")
    yield machine, other
    machine.store.close()
    other.store.close()
    disk.close()


def submit(member: Member, job: int) -> None:
    """Write a job's script without fsync, as Slurm does."""
    (member.spool / f"job.{job}").mkdir(exist_ok=True)
    (member.spool / f"job.{job}" / "script").write_bytes(b"script of job %d" % job)


def submit_and_replicate(leader: Member, standby: Member, term: int, job: int) -> None:
    submit(leader, job)
    leader.store.snapshot(leader.lineage_of(term))
    replicate(leader, standby)


@pytest.mark.parametrize("catches_up", [True, False])
def test_what_our_scheduler_never_synced_is_synced_before_it_goes_live_again(
    pair: tuple[MemberOnExt4, Member], catches_up: bool
) -> None:
    """A former leader's files become its second copy. The next version makes them live again."""
    machine, other = pair
    submit_and_replicate(machine, other, 1, 1)
    for job in (2, 3):
        submit_and_replicate(other, machine, 2, job)
        if catches_up:
            finish_catch_up(machine)
    machine.lose_power(after_commit=True)
    assert have_same_files(machine, other)
    assert not machine.store.look(exact=True).dirty


def test_the_held_version_is_synced_when_it_is_installed_again(
    pair: tuple[MemberOnExt4, Member],
) -> None:
    machine, other = pair
    submit_and_replicate(machine, other, 1, 1)
    machine.store.install(machine.store.held)
    machine.lose_power(after_commit=True)
    assert have_same_files(machine, other)


def test_the_second_copy_catches_up_whatever_the_scheduler_did_last(
    pair: tuple[MemberOnExt4, Member],
) -> None:
    """The files that become the second copy have the scheduler's changes after the last version."""
    machine, other = pair
    submit_and_replicate(machine, other, 1, 1)
    shutil.rmtree(machine.spool / "job.1")
    submit(machine, 9)
    machine.lose_power(after_commit=True)
    submit_and_replicate(other, machine, 2, 2)
    finish_catch_up(machine)
    second_copy = machine.spool.with_name(".spool.hadelect")
    assert sorted(path.parent.name for path in second_copy.glob("*/script")) == ["job.1", "job.2"]


def write_at_random(member: Member, dice: random.Random) -> None:
    """Jobs come and go, and files are written over, in place or by a rename."""
    for _ in range(dice.randint(1, 5)):
        job = dice.randrange(12)
        match dice.choice(("submit", "submit", "end", "in place", "rename")):
            case "submit":
                submit(member, job)
            case "end":
                shutil.rmtree(member.spool / f"job.{job}", ignore_errors=True)
            case "in place":
                with member.queue.open("r+b") as file:
                    file.write(dice.randbytes(5))
            case _:
                (member.spool / "new").write_bytes(dice.randbytes(99))
                (member.spool / "new").rename(member.spool / "state")
    (member.spool / "turn").write_bytes(dice.randbytes(9))


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(20), 1))
def test_installed_versions_survive_random_power_cuts_and_role_changes(
    pair: tuple[MemberOnExt4, Member], monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    machine, other = pair
    dice = random.Random(seed)
    monkeypatch.setattr(watches, "FEW", seed % 2 * watches.FEW)
    for term in range(1, 12, 2):
        for _ in range(dice.randint(1, 2)):
            write_at_random(machine, dice)
            machine.store.snapshot(machine.lineage_of(term))
            replicate(machine, other)
        if dice.random() < 0.7:
            write_at_random(machine, dice)
        if dice.random() < 0.5:
            machine.lose_power(after_commit=dice.random() < 0.7)
        for _ in range(dice.randint(1, 4)):
            write_at_random(other, dice)
            other.store.snapshot(other.lineage_of(term + 1))
            replicate(other, machine)
            for _ in range(dice.choice((0, 3, 999))):
                machine.store.catch_up(0)
            if dice.random() < 0.5:
                machine.lose_power(after_commit=dice.random() < 0.5)
            assert have_same_files(machine, other)
            assert not machine.store.look().dirty


def append_lines(leader: Member, standby: Member, term: int, dice: random.Random) -> None:
    """The scheduler keeps its journal open, and syncs only some of its lines."""
    with (leader.spool / JOURNAL).open("ab", buffering=0) as journal:
        for _ in range(dice.randint(2, 4)):
            journal.write(dice.randbytes(dice.choice((1, 100, BLOCK))))
            if dice.random() < 0.3:
                os.fsync(journal.fileno())
            leader.store.snapshot(leader.lineage_of(term))
            replicate(leader, standby)
            assert have_same_files(leader, standby)


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(10), 1))
def test_a_journal_is_copied_exactly_through_power_cuts(
    pair: tuple[MemberOnExt4, Member], seed: int
) -> None:
    """A power cut may remove lines that are already in a version. The journal then grows again."""
    machine, other = pair
    dice = random.Random(seed)
    (machine.spool / JOURNAL).write_bytes(dice.randbytes(5 * BLOCK))
    os.sync()
    for term in (1, 3):
        append_lines(machine, other, term, dice)
        machine.lose_power(after_commit=dice.random() < 0.5)
        append_lines(machine, other, term, dice)
        append_lines(other, machine, term + 1, dice)
        for _ in range(dice.choice((0, 2, 999))):
            machine.store.catch_up(0)
        machine.lose_power(after_commit=dice.random() < 0.5)
        assert have_same_files(machine, other)
        append_lines(other, machine, term + 1, dice)
