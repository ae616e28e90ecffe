"""The store tells a power cut's damage from a scheduler's writes, and one state from another."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.core.replication.versions import ONLY_NAMES, TOO_LARGE
from hadelect.replication.files import file_tree
from hadelect.replication.store import first_files
from tests.replication.stores import Member


@pytest.fixture
def member(place: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    monkeypatch.setattr(file_tree, "RECENT_NS", 0)  # A snapshot then records the inodes at once.
    member = Member(place / "one")
    (member.spool / "job.1").mkdir(parents=True)
    (member.spool / "job.1/script").write_bytes(b"script")
    member.queue.write_bytes(b"one job\n")
    yield member
    member.store.close()


def lose_the_script(member: Member) -> None:
    """A lost creation leaves the directory with the time that it had before."""
    (member.spool / "job.1/script").unlink()
    os.utime(member.spool / "job.1", (1, 1))


def end_the_job(member: Member) -> None:
    shutil.rmtree(member.spool / "job.1")
    os.utime(member.spool, (2**31, 2**31))


def replace_the_queue(member: Member, content: bytes) -> None:
    """Slurm saves its jobs in this way, and the schedd shortens its log."""
    (new := member.spool / "queue.new").write_bytes(content)
    new.rename(member.queue)


WRITES = {
    "nothing": lambda _: None,
    "a longer file": lambda member: member.queue.write_bytes(b"one job\ntwo jobs\n"),
    "other bytes": lambda member: member.queue.write_bytes(b"two job\n"),
    "a new file": lambda member: (member.spool / "new").write_bytes(b"script"),
    "a shorter file in its place": lambda member: replace_the_queue(member, b"none"),
    "a deleted job": end_the_job,
}
DAMAGE = {
    "an empty file": lambda member: member.queue.write_bytes(b""),
    "a shorter file": lambda member: member.queue.write_bytes(b"one"),
    "an older file": lambda member: os.utime(member.queue, (1, 1)),
    "zeros at the end": lambda member: member.queue.write_bytes(b"one job\n" + bytes(9)),
    "a new file without content": lambda member: (member.spool / "new").touch(),
    "an empty file in its place": lambda member: replace_the_queue(member, b""),
    "zeros in its place": lambda member: replace_the_queue(member, bytes(3)),
    "a lost file": lose_the_script,
}


@pytest.mark.parametrize("change", [*WRITES, *DAMAGE])
def test_files_are_intact_unless_a_power_cut_could_have_left_them_so(member, change) -> None:
    member.store.snapshot(member.lineage_of(1))
    (WRITES | DAMAGE)[change](member)
    assert member.store.are_files_intact() == (change in WRITES)


def test_a_shorter_new_file_that_ends_with_a_sector_may_be_cut_off(member) -> None:
    member.queue.write_bytes(b"job\n" * 2000)
    member.store.snapshot(member.lineage_of(1))
    replace_the_queue(member, b"job\n" * 1024)
    assert not member.store.are_files_intact()


@pytest.mark.parametrize("limit", ["MOST_ENTRIES", "MOST_BYTES"])
def test_a_new_pool_does_not_read_a_large_state(member, monkeypatch, limit) -> None:
    assert member.store.look().files_digest != TOO_LARGE
    monkeypatch.setattr(first_files, limit, 2)
    assert member.store.look().files_digest == TOO_LARGE


def test_a_new_pool_compares_only_the_content_of_its_files(member, place) -> None:
    other = Member(place / "other")
    other.spool.mkdir(exist_ok=True)
    other.queue.touch()
    assert not other.store.look().files_digest
    (other.spool / "hash.1").mkdir()
    assert other.store.look().files_digest.startswith(ONLY_NAMES)
    shutil.copytree(member.spool, other.spool, dirs_exist_ok=True, copy_function=shutil.copy)
    other.queue.write_bytes(b"old job\n")
    ours = member.store.look().files_digest
    assert other.store.look().files_digest not in {"", ours}
    other.queue.write_bytes(member.queue.read_bytes())
    assert other.store.look().files_digest == ours
    other.store.close()
