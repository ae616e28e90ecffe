"""Old versions are kept at growing intervals, stay complete, and take limited room."""

import os
import time
from itertools import pairwise
from pathlib import Path

import pytest

from hadelect.replication.files import blocks
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.store import store_parts
from hadelect.replication.store.store_parts import retained
from tests.replication.stores import (
    Member,
    finish_catch_up,
    read_tree,
    replicate,
    write_sample_state,
)

DAY = 86400


@pytest.mark.full
@pytest.mark.parametrize(("keep", "cost"), [(3, 48), (5, 25), (10, 5), (20, 3)])
@pytest.mark.parametrize("each", [20, 600])
def test_a_mistake_of_the_last_day_can_be_undone(keep: int, cost: int, each: int) -> None:
    """At most `keep` versions exist. They include the newest, and one that is a day old or more.

    Undoing a mistake of an hour ago costs at most `cost` hours of other changes.
    """
    taken: list[tuple[int, float]] = []
    for now in range(0, 6 * DAY, each):
        taken.insert(0, (now, float(now)))
        kept = retained(taken, keep, now)
        taken = [one for one in taken if one[0] in kept]
        assert len(taken) <= keep
        assert taken[0][0] == now
        ages = [now - at for _, at in taken]
        if now > 2 * DAY:
            assert DAY <= ages[-1] <= 2 * DAY + each
            assert min(age for age in ages if age >= 3600) <= cost * 3600


@pytest.mark.parametrize(("keep", "kept"), [(0, set()), (1, {9}), (2, {9, 0}), (3, {9, 1, 0})])
def test_a_small_limit_keeps_the_newest_and_the_oldest_versions_whatever_the_clock_says(
    keep: int, kept: set[int]
) -> None:
    taken = [(number, float(number)) for number in reversed(range(10))]
    assert retained(taken, keep, 10.0) == kept
    assert retained(taken, keep, -99.0) == kept


def test_versions_from_a_clock_that_was_far_ahead_go_first() -> None:
    taken = [(4, 5000.0), (3, 1000.0), (2, 700.0 * DAY), (1, 700.0 * DAY), (0, 0.0)]
    assert retained(taken, 3, 5000.0) == {4, 3, 0}


def test_a_clock_that_is_far_behind_does_not_cost_the_oldest_version() -> None:
    taken = [(3, 20.0), (2, 10.0), (1, 701.0 * DAY), (0, 700.0 * DAY)]
    assert 0 in retained(taken, 2, 20.0)


@pytest.mark.full
def test_old_versions_are_whole_and_the_disk_is_bounded(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A scheduler overwrites parts of a file for two simulated days."""
    clock = [0.0]
    monkeypatch.setattr(time, "time", lambda: clock[0])
    monkeypatch.setattr(blocks, "MAX_WASTE", 20 * BLOCK)
    member = Member(place / "member")
    write_sample_state(member)
    contents = {}
    for turn in range(400):
        clock[0] += 450
        with member.queue.open("r+b") as file:
            file.seek(turn % 5 * BLOCK)
            file.write(b"%09d" % turn * 5000)
        (member.spool / f"job.{turn}").write_bytes(b"job %d" % turn)
        (member.spool / f"job.{turn - 3}").unlink(missing_ok=True)
        lineage = member.snap()
        assert lineage is not None
        contents[lineage.version] = read_tree(member.queue)[b""][3], read_tree(member.spool)
        kept = member.path / "replication" / "packs"
        assert sum(path.stat().st_blocks * 512 for path in kept.iterdir()) < 60 * BLOCK
    member.store.keep = 99
    ages = [clock[0] - one.taken_at for one in member.store.versions()]
    assert len(ages) == 3 + 1  # The version that was current a moment ago stays, too.
    assert all(young < old for young, old in pairwise(ages))
    for old in member.store.versions():
        member.store.restore(old.lineage.version, member.lineage_of(2))
        now = read_tree(member.queue)[b""][3], read_tree(member.spool)
        assert now == contents[old.lineage.version]
    member.store.close()


def test_a_version_that_was_held_a_moment_ago_stays(source: Member, monkeypatch) -> None:
    """After an accident, the store must still be able to save the last version before it."""
    source.store.keep = 1
    quiet = source.snap()
    later = time.time() + 3600
    monkeypatch.setattr(time, "time", lambda: later)
    for content in (b"1", b"22"):
        source.queue.write_bytes(content)
        source.snap()
    assert source.store.read_only.knows(quiet.version)


@pytest.mark.parametrize("crowded", [True, False])
def test_old_versions_can_be_restored_after_an_interrupted_transfer(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch, crowded: bool
) -> None:
    """The transfer has overwritten blocks of the second copy, and then the standby takes over."""
    leader, standby = pair
    monkeypatch.setattr(store_parts, "MIN_KEPT_SECONDS", 0.0)
    monkeypatch.setattr(blocks, "MAX_WASTE", 0 if crowded else blocks.MAX_WASTE)
    old = os.urandom(2 * BLOCK)
    for number in range(4 if crowded else 1):
        (leader.spool / "n").write_bytes(b"%d" % number)
        leader.queue.write_bytes(old)
        leader.snap()
        replicate(leader, standby)
        finish_catch_up(standby)
    leader.queue.write_bytes(b"B" * BLOCK + old[BLOCK:])
    lineage, base = leader.snap(), standby.store.held
    assert lineage
    assert base
    incoming = standby.store.receive(lineage, base.version)
    for change in leader.store.read_only.changes(lineage.version, base.version):
        incoming.entry(change)
    refs = list(incoming.missing())
    for ref, data in zip(refs, leader.store.read_only.read(lineage.version, refs), strict=True):
        incoming.block(ref, data)
    incoming.close()
    standby.store.mark(standby.lineage_of(2))
    if not crowded:  # A day goes by.
        standby.store._parts.catalog.db.execute("UPDATE versions SET taken_at = taken_at - 90000")
    for number in range(2):
        standby.queue.write_bytes(b"%d" % number * BLOCK + old[BLOCK:])
        standby.store.snapshot(standby.lineage_of(2))
    older = standby.store.versions()[2:]
    assert older, "no version is left to restore"
    for kept in older:
        standby.store.restore(kept.lineage.version, standby.lineage_of(3))
        assert standby.queue.read_bytes() == old
