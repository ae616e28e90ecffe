"""After an installation the shadow catches up, so that the fetched version exists twice."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.core.replication.versions import Lineage
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.manifest import BLOCK
from tests.replication.stores import (
    ALARM,
    Member,
    have_same_files,
    read_tree,
    replicate,
    send,
    write_sample_state,
)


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


def test_a_fetched_version_is_restored_after_a_promotion(fetched: Member) -> None:
    """A leader's first act is a mark; whatever its scheduler then writes over, the version that
    was fetched, and the one before it, come back.
    """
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


def test_it_catches_up_in_pieces(fetched: Member) -> None:
    """However short the pieces are, and whatever is looked at between them, the shadow is the live
    files at the end.
    """
    turns = 0
    while fetched.store.catch_up(0):
        assert not fetched.store.look().dirty
        turns += 1
    assert turns > 3
    assert read_tree(fetched.path / ".job_queue.hadelect") == read_tree(fetched.queue)
    assert read_tree(fetched.path / ".spool.hadelect") == read_tree(fetched.spool)
    assert not fetched.store.catch_up()


@pytest.mark.ci
def test_a_copy_is_received_by_a_shadow_that_caught_up(fetched: Member, place: Path) -> None:
    """The next version costs what differs; begun half way, it arrives as well."""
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


def test_a_controllee_was_quicker(fetched: Member) -> None:
    """If a scheduler overwrote a block, the catch-up ends and the next snapshot is complete."""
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
def test_what_is_not_whole_here_any_more_is_received_again(fetched: Member, place: Path) -> None:
    """Somebody wrote over a copy before its shadow had caught up: another member mends it."""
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
