"""The snapshot after a scheduler's end reads little, and misses nothing."""

import mmap
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files import file_tree
from hadelect.replication.store import snapshot
from hadelect.replication.watching import watches
from tests.replication.daemons import ScriptedHad, pool
from tests.replication.stores import Member, read_tree, replicate


@pytest.fixture
def leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """A leader with a large state, in which no file is read just because it is recent."""
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(file_tree, "RECENT_NS", 0)
    member = Member(tmp_path / "leader")
    member.spool.mkdir()
    for name in ("db", "job.1", "job.2"):
        (member.spool / name).write_bytes(b"0")
    member.store.snapshot(member.lineage_of(1), exact=True)
    member.store.scan_ahead()
    yield member
    member.store.close()


def last_snapshot_is_exact(leader: Member) -> bool:
    leader.store.last_snapshot(leader.lineage_of(1))
    return read_tree(leader.path / ".spool.hadelect") == read_tree(leader.spool)


def mapped(path: Path) -> mmap.mmap:
    """Map the file and dirty its page, so that further writes leave its time unchanged."""
    with path.open("r+b") as file:
        memory = mmap.mmap(file.fileno(), 0)
    memory[:] = b"1"
    return memory


def test_only_what_was_written_is_read(leader: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    leader.store.compare_early()
    (leader.spool / "db").write_bytes(b"1")
    read, collect = set(), snapshot.Collector.collect

    def noted(collector, found):
        read.add(found.path)
        return collect(collector, found)

    monkeypatch.setattr(snapshot.Collector, "collect", noted)
    monkeypatch.setattr(file_tree.TreeScan, "everything", lambda _: pytest.fail("all are compared"))
    assert last_snapshot_is_exact(leader)
    assert read == {b"db"}


@pytest.mark.parametrize("name", ["spool/db", "other name"])
def test_the_last_snapshot_has_a_last_write_to_mapped_memory(leader: Member, name: str) -> None:
    if name == "other name":
        (leader.path / name).hardlink_to(leader.spool / "db")
    with mapped(leader.path / name) as memory:
        leader.store.snapshot(leader.lineage_of(1), exact=True)
        leader.store.compare_early()
        memory[:] = b"2"
    assert last_snapshot_is_exact(leader)


@pytest.mark.parametrize("early", [True, False])
def test_the_last_snapshot_has_a_write_through_a_deleted_hard_link(
    leader: Member, early: bool
) -> None:
    other = leader.path / "other name"
    other.hardlink_to(leader.spool / "db")
    other.write_bytes(b"11")
    other.unlink()
    if early:
        leader.store.compare_early()
    assert last_snapshot_is_exact(leader)


def test_after_lost_events_all_files_are_read(leader: Member) -> None:
    with mapped(leader.spool / "db") as memory:
        leader.snap()
        memory[:] = b"2"
    leader.store.watches.restart()
    leader.snap()
    assert last_snapshot_is_exact(leader)


def test_a_link_that_is_made_during_the_stop_loses_nothing(leader: Member) -> None:
    """The last snapshot misses a write through a new hard link, so a saved copy must have it."""
    successor = Member(leader.path.with_name("successor"))
    leader.store.compare_early()
    os.link(leader.spool / "db", leader.path / "other name")
    (leader.path / "other name").write_bytes(b"late")
    leader.store.last_snapshot(leader.lineage_of(1))
    leader.store.scan_ahead()
    replicate(leader, successor)
    (successor.spool / "job.3").write_bytes(b"0")
    successor.store.snapshot(successor.lineage_of(2))
    replicate(successor, leader)
    [copy] = leader.store.saved_copies()
    assert (copy.path / "1.spool/db").read_bytes() == b"late"
    successor.store.close()


async def test_had_is_answered_after_the_comparison(tmp_path: Path, monkeypatch) -> None:
    compared = []
    async with pool(tmp_path) as (one, _), ScriptedHad(one.daemon) as had:
        monkeypatch.setattr(one.daemon.store, "compare_early", lambda: compared.append(True))
        await had.say(compare=pb.Compare(id=5))
        await had.wait_for_message(lambda word: word.done.id == 5)
        assert compared
