"""After an installation, the second copy is updated to the fetched version."""

import mmap
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import blocks
from hadelect.replication.files.catalog import Row
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.store import second_copy, version_store
from hadelect.replication.store.second_copy import SecondCopyUpdate
from tests.replication.stores import (
    ALARM,
    Member,
    finish_catch_up,
    have_same_files,
    read_tree,
    replicate,
    send,
    write_sample_state,
)
from tests.support.waiting import PATIENCE_S


@pytest.fixture
def fetched(place: Path) -> Iterator[Member]:
    """A member that has installed a second version from another one."""
    source, member = Member(place / "source"), Member(place / "member")
    write_sample_state(source)
    source.snap()
    replicate(source, member)
    overwrite(source, b"second")
    source.snap()
    replicate(source, member)
    source.store.close()
    yield member
    member.store.close()


def overwrite(member: Member, text: bytes) -> None:
    with member.queue.open("r+b") as file:
        file.write(text)
        file.seek(3 * BLOCK)
        file.write(text)
    (member.spool / "a\nname").write_bytes(text)


def catch_up_in_pieces(member: Member) -> None:
    while member.store.catch_up(0):
        pass


def held(member: Member) -> Lineage:
    assert member.store.held is not None
    return member.store.held


def test_a_fetched_version_is_restored_after_a_promotion(fetched, monkeypatch):
    """The standby becomes the leader, and its scheduler overwrites the fetched files."""
    monkeypatch.setattr(version_store, "LEADER_CATCH_UP_SECONDS", PATIENCE_S)
    second, before = held(fetched), read_tree(fetched.queue)
    first = fetched.store.versions()[1].lineage
    fetched.store.mark(fetched.lineage_of(2))
    overwrite(fetched, b"third")
    fetched.store.keep = 9
    fetched.store.snapshot(fetched.lineage_of(2))
    fetched.store.restore(second.version, fetched.lineage_of(3))
    assert read_tree(fetched.queue)[b""][3] == before[b""][3]
    assert (fetched.spool / "a\nname").read_bytes() == b"second"
    fetched.store.restore(first.version, fetched.lineage_of(4))
    assert (fetched.spool / "a\nname").read_bytes() == b""


def test_the_second_copy_catches_up_in_small_pieces(fetched: Member) -> None:
    turns = 0
    while fetched.store.catch_up(0):
        assert not fetched.store.look().dirty
        turns += 1
    assert turns > 3
    assert read_tree(fetched.path / ".job_queue.hadelect") == read_tree(fetched.queue)
    assert read_tree(fetched.path / ".spool.hadelect") == read_tree(fetched.spool)
    assert not fetched.store.catch_up()


@pytest.mark.ci
def test_a_version_can_be_received_at_any_stage_of_the_catch_up(
    fetched: Member, place: Path
) -> None:
    source = Member(place / "source")
    for pieces in (0, 2, 99):
        for _ in range(pieces):
            fetched.store.catch_up(0)
        overwrite(source, b"turn %d" % pieces)
        source.snap()
        replicate(source, fetched)
        assert have_same_files(source, fetched)
        assert not fetched.store.look(exact=True).dirty
    catch_up_in_pieces(fetched)
    overwrite(source, b"received while")
    source.snap()
    send(source, fetched)
    assert not fetched.store.catch_up()
    source.store.close()


def test_the_next_snapshot_is_complete_if_the_scheduler_wrote_before_the_catch_up(
    fetched: Member,
) -> None:
    overwrite(fetched, b"third")
    second = held(fetched)
    catch_up_in_pieces(fetched)
    assert not fetched.store.catch_up()
    lineage = fetched.store.snapshot(fetched.lineage_of(2))
    assert lineage is not None
    assert read_tree(fetched.path / ".job_queue.hadelect") == read_tree(fetched.queue)
    with pytest.raises(GoneError):
        fetched.store.restore(second.version, fetched.lineage_of(3))
    assert not fetched.store.look(exact=True).dirty


@pytest.mark.ci
def test_a_copy_that_was_overwritten_before_the_catch_up_is_fetched_again(
    fetched: Member, place: Path
) -> None:
    source, lineage = Member(place / "source"), held(fetched)
    overwrite(fetched, b"stranger")
    with pytest.raises(GoneError):
        fetched.store.install(lineage, ALARM)
    replicate(source, fetched)
    assert have_same_files(source, fetched)
    assert held(fetched) == lineage
    fetched.reopen()
    assert held(fetched) == lineage
    assert not fetched.store.look(exact=True).dirty
    overwrite(source, b"fourth")
    source.snap()
    replicate(source, fetched)
    assert have_same_files(source, fetched)
    source.store.close()


def test_a_former_leaders_files_are_hashed_before_they_serve_as_the_second_copy(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A write to mapped memory may leave the file's time unchanged."""
    former, leader = pair
    # Limit the routine check for disk damage, which would otherwise find the change by itself.
    monkeypatch.setattr(second_copy, "AT_ONCE", BLOCK)
    data = former.spool / "db"
    data.write_bytes(b"o" * 3 * BLOCK)
    former.queue.write_bytes(b"q" * 12 * BLOCK)
    with data.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0:1] = mapped[BLOCK : BLOCK + 1] = b"p"
        former.wait_until_no_file_is_recent()
        former.snap()
        replicate(former, leader)
        finish_catch_up(leader)
        mapped[BLOCK : BLOCK + 5] = b"wrong"
    for number in range(3):
        (leader.spool / "x").write_bytes(b"%d" % number)
        leader.store.snapshot(leader.lineage_of(2))
        replicate(leader, former)
        assert have_same_files(leader, former)


@pytest.mark.ci
def test_a_former_leader_catches_up_in_pieces(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """All of its files are read again, but only the changed file is written."""
    former, leader = pair
    monkeypatch.setattr(blocks, "PIECE", BLOCK)
    former.queue.write_bytes(os.urandom(12 * BLOCK))
    for number in range(100):
        (former.spool / f"{number}").write_bytes(b"%d" % number)
    former.wait_until_no_file_is_recent()
    former.snap()
    replicate(former, leader)
    (leader.spool / "7").write_bytes(b"new")
    leader.store.snapshot(leader.lineage_of(2))
    replicate(leader, former)
    touched: list[bytes] = []
    settle = SecondCopyUpdate._set

    def seen(update: SecondCopyUpdate, row: Row, fd: int | None) -> None:
        touched.append(row.path)
        settle(update, row, fd)

    monkeypatch.setattr(SecondCopyUpdate, "_set", seen)
    pieces = 0
    while former.store.catch_up(0):
        pieces += 1
    assert pieces >= 112
    assert touched == [b"7"]
    assert read_tree(former.path / ".spool.hadelect") == read_tree(former.spool)
