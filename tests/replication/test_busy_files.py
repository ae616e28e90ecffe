"""Snapshots of files that keep changing show them as they were at one instant."""

import errno
import itertools
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hadelect.core.replication.events import Changed
from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import disk, file_tree
from hadelect.replication.files.disk import StoreError
from hadelect.replication.files.file_tree import EntryPath, signature
from hadelect.replication.files.manifest import BLOCK, RUN
from hadelect.replication.store import second_copy
from hadelect.replication.watching import file_watcher, inotify, watches
from hadelect.replication.watching.watches import Watches
from tests.replication.stores import (
    Member,
    finish_catch_up,
    have_same_files,
    read_tree,
    replicate,
    write_sample_state,
)
from tests.support.waiting import async_wait_until, wait_until

# This program appends each number to `first` and `second`, and then overwrites `last` with it.
# So `first` is never more than one number ahead of the other two files.
LOGS_THEN_FILE = """
import os, sys, time
os.chdir(sys.argv[1])
new = os.O_WRONLY | os.O_CREAT
first, second = os.open("first", new | os.O_APPEND), os.open("second", new | os.O_APPEND)
last = os.open("last", new)
for number in range(1 << 40):
    os.write(first, b"%09d\\n" % number)
    os.write(second, b"%09d\\n" % number)
    os.pwrite(last, b"%09d\\n" % number, 0)
    time.sleep(0.002)
"""

# Makes a directory for each job, as Slurm does, and deletes the oldest ones.
JOBS = """
import os, shutil, sys, time
os.chdir(sys.argv[1])
for number in range(1 << 40):
    os.makedirs(f"hash.{number % 10}/job.{number}")
    for name in ("environment", "script"):
        with open(f"hash.{number % 10}/job.{number}/{name}", "w") as file:
            file.write(f"job {number} " * 99)
    with open("state.new", "w") as file:
        file.write(f"{number}")
    os.replace("state.new", "state")
    if number >= 9:
        shutil.rmtree(f"hash.{(number - 9) % 10}/job.{number - 9}")
    time.sleep(0.02)
"""


@pytest.fixture
def source(place: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """Treat the state as too large for a full scan."""
    monkeypatch.setattr(watches, "FEW", 0)
    member = Member(place / "source")
    write_sample_state(member)
    member.snap()
    yield member
    member.store.close()


@contextmanager
def writing(program: str, where: Path) -> Iterator[subprocess.Popen[bytes]]:
    first = where / "last", where / "state"
    with subprocess.Popen([sys.executable, "-c", program, where]) as writer:

        def has_written() -> bool:
            assert writer.poll() is None, "the writer has exited"
            return any(begun.exists() and begun.stat().st_size for begun in first)

        try:
            wait_until(has_written)
            yield writer
        finally:
            writer.kill()


def snap_beside(writer: subprocess.Popen[bytes], source: Member) -> Lineage | None:
    """Take a snapshot while `writer` runs, and pause the writer in the snapshot's third round.

    On a busy machine, the writer could otherwise disturb every round, and the snapshot would fail.
    """
    looks, poll = itertools.count(1), Watches.poll

    def look(self: Watches) -> set[EntryPath] | None:
        if next(looks) == 3:
            writer.send_signal(signal.SIGSTOP)
        return poll(self)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Watches, "poll", look)
        try:
            return source.snap()
        finally:
            writer.send_signal(signal.SIGCONT)


@pytest.mark.full
def test_the_order_of_writes_is_kept(source: Member) -> None:
    """If one file is written and then another, no version has the second without the first."""
    taken = source.path / ".spool.hadelect"
    seen: set[int] = set()
    with writing(LOGS_THEN_FILE, source.spool) as writer:
        while len(seen) < 30:
            snap_beside(writer, source)
            first, second, last = (
                int((taken / name).read_bytes()[-10:]) for name in ("first", "second", "last")
            )
            assert first >= second >= last >= first - 1
            seen.add(last)


@pytest.mark.full
def test_versions_of_a_busy_spool_have_whole_jobs(source: Member, place: Path) -> None:
    target = Member(place / "target")
    with writing(JOBS, source.spool) as writer:
        for _ in range(15):
            if snap_beside(writer, source) is None:  # The snapshot was quicker than the next job.
                continue
            replicate(source, target)
            jobs = sorted(target.spool.glob("hash.*/job.*"), key=lambda path: int(path.name[4:]))
            assert len(jobs) <= 11
            assert all(len(list(job.iterdir())) == 2 for job in jobs[1:-1])
    source.snap()
    if source.store.held != target.store.held:
        replicate(source, target)
    assert have_same_files(source, target)
    target.store.close()


def test_snapshots_of_a_large_state_follow_new_moved_and_replaced_directories(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    (source.spool / "deep" / "new" / "er").mkdir(parents=True)
    (source.spool / "deep" / "new" / "er" / "file").write_bytes(b"1")
    source.snap()
    whole = read_tree(source.path / ".spool.hadelect")
    assert whole == read_tree(source.spool)
    (source.spool / "deep" / "new").rename(source.spool / "moved")
    (source.spool / "moved" / "er" / "file").write_bytes(b"2")
    (source.spool / "moved" / "er").chmod(0o700)
    source.snap()
    assert read_tree(source.path / ".spool.hadelect") == read_tree(source.spool)
    (source.spool / "moved" / "er" / "file").write_bytes(b"3")
    (source.spool / "deep").rename(source.path / "away")
    (source.spool / "deep").mkdir()
    (source.spool / "deep" / "file").write_bytes(b"4")
    source.snap()
    shutil.rmtree(source.path / "away")
    source.spool.rename(source.path / "old")
    shutil.copytree(source.path / "old", source.spool, symlinks=True)
    (source.path / "old" / "deep" / "file").write_bytes(b"not here")
    source.snap()
    (source.spool / "deep" / "file").write_bytes(b"5")
    source.snap()
    assert read_tree(source.path / ".spool.hadelect") == read_tree(source.spool)
    assert not source.store.look(exact=True).dirty


@pytest.mark.full
def test_a_snapshot_finds_changes_that_inotify_cannot_report(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cases are a write through a hard link, an overflow of events, and a lack of watches."""
    (source.spool / "linked").hardlink_to(source.queue)
    source.snap()
    with source.queue.open("r+b") as file:
        file.write(b"both")
    source.snap()
    assert (source.path / ".spool.hadelect" / "linked").read_bytes().startswith(b"both")
    for number in range(9000):
        (source.spool / str(number)).touch()
        (source.spool / str(number)).unlink()
    (source.spool / "after").touch()
    source.snap()
    assert (source.path / ".spool.hadelect" / "after").exists()
    monkeypatch.setattr(inotify, "_checked", refuse)
    for name in ("blind", "blind/again"):
        (source.spool / name).mkdir()
        source.snap()
    assert (source.path / ".spool.hadelect" / "blind" / "again").exists()


def replicate_versions(source: Member, target: Member, versions: int) -> None:
    """Replicate several versions, each with a different content of the file `new`."""
    for number in range(versions):
        (source.spool / "new").write_bytes(b"%d" % number)
        source.snap()
        replicate(source, target)
        finish_catch_up(target)


@pytest.mark.full
@pytest.mark.parametrize("versions", [1, 2, 3])
def test_a_write_to_a_large_copy_is_noticed(
    source: Member, place: Path, monkeypatch: pytest.MonkeyPatch, versions: int
) -> None:
    """Another program writes to both of the standby's copies. The next version undoes that."""
    monkeypatch.setattr(second_copy, "FILES", 0)
    target = Member(place / "target")
    replicate_versions(source, target, versions)
    for spool in (target.path / ".spool.hadelect", target.spool):
        (spool / "deep" / "strange").mkdir()
        (spool / "deep" / "strange" / "file").write_bytes(b"strange")
        (spool / "new").write_bytes(b"?")
    (target.path / ".job_queue.hadelect").write_bytes(b"strange")
    for number in range(2):
        (source.spool / "last").write_bytes(b"%d" % number)
        source.snap()
        replicate(source, target)
        assert have_same_files(source, target)
    shutil.rmtree(target.path / ".spool.hadelect")
    (target.path / ".spool.hadelect").mkdir()
    (target.path / ".spool.hadelect" / "strange").write_bytes(b"under the same inode, perhaps")
    (source.spool / "last").write_bytes(b"all")
    source.snap()
    replicate(source, target)
    assert have_same_files(source, target)
    target.store.close()


def test_a_write_through_a_hard_link_is_noticed(
    source: Member, place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The periodic full scan finds this write, which inotify does not report."""
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(second_copy, "FILES", 0)
    target = Member(place / "target")
    replicate_versions(source, target, 4)
    (place / "other name").hardlink_to(target.path / ".spool.hadelect" / "new")
    assert not target.store.catch_up()
    target.store._parts.watches.since_survey()  # inotify reported the link itself.
    target.store._parts.watches.surveyed()
    (place / "other name").write_bytes(b"?")
    target.store.scan_ahead(again=True)
    (source.spool / "last").write_bytes(b"all")
    source.snap()
    replicate(source, target)
    assert have_same_files(source, target)
    target.store.close()


@pytest.mark.ci
def test_a_standby_scans_only_the_written_paths_of_a_large_copy(
    source: Member, place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = Member(place / "target")
    looked: list[bytes] = []
    at = file_tree.TreeScan.at

    def noted(one: file_tree.TreeScan, path: bytes) -> Iterator[file_tree.ScannedEntry]:
        looked.append(path)
        return at(one, path)

    for number in range(4):
        (source.spool / "new").write_bytes(b"%d" % number)
        source.snap()
        with monkeypatch.context() as last:
            if number == 3:
                last.setattr(file_tree.TreeScan, "everything", lambda _: pytest.fail("all over"))
                last.setattr(file_tree.TreeScan, "at", noted)
            replicate(source, target)
        finish_catch_up(target)
    assert b"new" in looked
    assert set(looked) <= {b"", b"new"}
    assert have_same_files(source, target)
    target.store.close()


def refuse(_: int) -> int:
    raise OSError(28, "no space left on device")


def test_the_writes_that_a_failed_snapshot_missed_are_in_the_next_one(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fail(step: str) -> None:
        if step == "commit":
            raise OSError(errno.EIO, "gone")

    (source.spool / "told").touch()
    with monkeypatch.context() as failing:
        failing.setattr(disk, "before", fail)
        with pytest.raises(StoreError, match="the disk is failing"):
            source.snap()
    source.snap()
    assert (source.path / ".spool.hadelect" / "told").exists()


def test_bytes_appended_during_a_snapshot_are_in_the_next_version(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    log, taken = source.spool / "log", source.path / ".spool.hadelect" / "log"
    log.write_bytes(b"0")
    asked, lines = Watches.poll, iter((b"1", b"2", b"3"))

    def grow(self: Watches) -> set[EntryPath] | None:
        with log.open("ab") as file:
            file.write(next(lines, b""))
        return asked(self)

    monkeypatch.setattr(Watches, "poll", grow)
    source.snap()
    assert (taken.read_bytes(), log.read_bytes()) == (b"012", b"0123")
    source.snap()
    assert taken.read_bytes() == b"0123"


async def test_the_pause_after_a_slow_snapshot_is_limited(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(file_watcher, "MAX_PAUSE", 0.1)
    told: list[Changed] = []
    seen = file_watcher.SnapshotTrigger(source.watched(), lambda: 0.02, told.append, lambda _: None)
    seen.cost(1000.0)
    seen.touch()
    await async_wait_until(lambda: Changed(settled=True) in told)
    seen.close()


def test_a_write_that_leaves_the_files_time_unchanged_is_still_copied(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel sets the time when a write begins, so the store must rely on inotify's event."""
    leader, _ = pair
    data = leader.spool / "data"
    data.write_bytes(b"half")
    leader.wait_until_no_file_is_recent()
    leader.snap()
    leader.snap()  # From here on, inotify watches the file.
    before = signature(data.stat())
    data.write_bytes(b"full")
    inode = data.stat().st_ino
    monkeypatch.setattr(
        file_tree, "signature", lambda found: before if found.st_ino == inode else signature(found)
    )
    assert leader.snap() is not None


def test_a_byte_that_is_changed_only_during_a_reflink_is_not_in_the_copy(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, _ = pair
    content = b"0" * 5 * RUN * BLOCK  # Too large for the BlockCache.
    leader.queue.write_bytes(content)
    leader.wait_until_no_file_is_recent()

    def clone(source: int, target: int, at: int, length: int) -> bool:
        """Imitate a file system with reflinks."""
        if length == 0:
            return False
        writer = os.open(leader.queue, os.O_WRONLY)
        os.pwrite(writer, b"1", at)
        os.pwrite(target, os.pread(source, length, at), at)
        os.pwrite(writer, b"0", at)
        os.close(writer)
        return True

    monkeypatch.setattr(disk, "clone", clone)
    leader.snap()
    assert (leader.path / ".job_queue.hadelect").read_bytes() == content
