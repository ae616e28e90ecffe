"""States with very many files."""

import random
import tracemalloc
from pathlib import Path

import pytest

from hadelect.replication.files.buckets import Buckets
from hadelect.replication.files.manifest import DIGEST, bucket_digest
from hadelect.replication.watching import watches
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


def test_many_new_directories_are_copied_and_watched_without_a_list_of_them(
    source, target, monkeypatch
):
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(watches, "MANY_DIRECTORIES", 3)
    source.snap()
    jobs = [source.spool / f"jobs/{number}" for number in range(6)]
    for job in jobs:
        job.mkdir(parents=True)
    assert source.store.watches.since_version() is watches.EVERYWHERE
    source.snap()
    for job in jobs:
        (job / "script").write_text(job.name)
    assert len(source.store.watches.since_version()) == len(jobs)
    source.snap()
    replicate(source, target)
    assert have_same_files(source, target)


def test_a_remembered_bucket_has_the_same_digest_as_one_that_is_read_again():
    dice, buckets = random.Random(1), Buckets()
    entries, digest = set(), buckets.digest(0, b"unknown", [], list)
    candidates = [dice.randbytes(DIGEST) for _ in range(20)]
    for _ in range(100):
        changes = []
        for entry in dice.choices(candidates, k=5):
            changes.append((entry, entry not in entries))
            entries ^= {entry}
        digest = buckets.digest(0, digest, changes, lambda: pytest.fail("the bucket is read"))
        assert digest == bucket_digest(sorted(entries))


@pytest.mark.full
def test_a_purge_of_many_files_takes_little_memory(pair: tuple[Member, Member]) -> None:
    """The removed entries are read in pages, not all at once."""
    leader, _ = pair
    for number in range(8_000):
        (leader.spool / f"{number:0100d}").touch()
    leader.snap()
    leader.store.scan_ahead()
    for file in leader.spool.iterdir():
        file.unlink()
    (leader.spool / "last").write_bytes(b"x")
    tracemalloc.start()
    leader.snap()
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 4 << 20
