"""A state of 100 000 small files."""

from pathlib import Path

import pytest

from tests.replication.stores import Member, have_same_files, replicate

FILES = 100_000


@pytest.mark.full
@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_hundred_thousand_files_are_copied_and_one_more_is_a_single_change(place: Path) -> None:
    leader, other = Member(place / "leader"), Member(place / "other")
    for number in range(FILES):
        directory = leader.spool / str(number // 1000)
        if number % 1000 == 0:
            directory.mkdir(parents=True)
        (directory / str(number)).write_bytes(b"job %d\n" % number)
    first = leader.snap()
    assert first is not None
    replicate(leader, other)
    assert have_same_files(leader, other)
    (leader.spool / "50" / "one\nmore").write_bytes(b"new")
    second = leader.snap()
    assert second is not None
    poll = [*leader.store.read_only.changes(second.version, first.version)]
    assert [change.path for change in poll] == [b"50/one\nmore"]
    leader.store.close()
    other.store.close()
