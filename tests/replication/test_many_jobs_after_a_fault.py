"""After a crash or a power cut, nothing that users wait for passes over the files of all jobs."""

import itertools
import json
import os
import shutil
from collections.abc import Iterator

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import Concern
from hadelect.core.replication.room import NEWEST_KEPT
from hadelect.core.replication.versions import BreakCause
from hadelect.replication.files import disk, file_tree
from hadelect.replication.files.disk import NewerError
from hadelect.replication.store import version_store
from hadelect.replication.store.room import Room
from hadelect.replication.watching import watches
from hadelect.schedulers.slurm import HABITS
from tests.replication.slurm_writer import SlurmWriter, directory_of
from tests.replication.small_disks import in_mount_namespace, leave_free, mount
from tests.replication.stores import (
    ALARM,
    LEFTOVER,
    Member,
    concerns,
    files_of,
    finish_catch_up,
    have_same_files,
    jobs_examined,
    replace_files,
    replicate,
    saved_files,
    scheduler_lock,
    send,
    snap_and_replicate,
)
from tests.support import needs

JOBS, OLD_JOB = 30, 5
FAILOVER = replace(LEFTOVER, parted_ms=1000)


class Pool:
    """`old` has led, and `new` has a copy of its last version."""

    def __init__(self, old: Member, new: Member) -> None:
        self.old, self.new = old, new
        old.spool.mkdir()
        self.slurm = SlurmWriter(old.spool)
        self.submit(JOBS)
        old.wait_until_no_file_is_recent()
        snap_and_replicate(old, new)
        old.store.scan_ahead()

    def submit(self, count: int = 1) -> None:
        for _ in range(count):
            self.slurm.submit()
        self.slurm.save()

    def cut_power(self) -> None:
        """The old leader has a version and later writes that the new leader never gets."""
        self.submit()
        self.old.snap()
        self.versioned = files_of(self.old)
        self.submit()
        self.slurm.purge(7)
        (directory_of(self.old.spool, 8) / "script").write_bytes(b"")
        self.left = files_of(self.old)
        self.slurm.state = self.new.spool
        self.lead()
        self.old.reopen()
        assert self.old.store.look(exact=True).dirty
        send(self.new, self.old)

    def lead(self, *purged: int) -> None:
        for job in purged:
            self.slurm.purge(job)
        self.submit()
        self.new.store.snapshot(self.new.lineage_of(2))


@pytest.fixture
def pool(tmp_path, monkeypatch) -> Iterator[Pool]:
    monkeypatch.setattr(watches, "FEW", JOBS)  # So that this queue counts as a long one.
    old, new = (Member(tmp_path / name, habits=HABITS) for name in ("old", "new"))
    try:
        yield Pool(old, new)
    finally:
        old.store.close()
        new.store.close()


def finish_copies(member: Member) -> list[str]:
    pieces = itertools.takewhile(lambda _: member.store.has_deferred_copies, range(1000))
    return [copy.name for _ in pieces if (copy := member.store.write_deferred_copy())]


@pytest.mark.parametrize("has_written", [True, False])
def test_after_a_crash_the_leader_looks_at_no_old_job(pool, has_written):
    leader = pool.old
    with scheduler_lock(leader):
        if has_written:
            pool.submit()
    with jobs_examined() as seen:
        assert leader.store.look(exact=True, last=True).dirty == has_written
        assert bool(leader.store.last_snapshot(leader.lineage_of(1))) == has_written
        assert not leader.store.look(last=True).dirty
        with scheduler_lock(leader):
            pool.submit()
            leader.snap()
    assert OLD_JOB not in seen
    replicate(leader, pool.new)
    assert have_same_files(leader, pool.new)


def test_after_a_crash_the_leader_notices_a_deleted_job(pool):
    shutil.rmtree(directory_of(pool.old.spool, OLD_JOB))
    assert pool.old.store.look(last=True).dirty


@pytest.mark.parametrize("many_names", [1, 1000], ids=["one query", "a query for each job"])
def test_a_comparison_of_all_files_finds_each_kind_of_change(pool, monkeypatch, many_names):
    monkeypatch.setattr(file_tree, "MANY_NAMES", many_names)
    jobs = [directory_of(pool.old.spool, number) for number in range(1, 8)]
    (jobs[0] / "script").write_bytes(b"rewritten")
    (jobs[1] / "script").unlink()
    (jobs[2] / "new").write_bytes(b"new")
    (jobs[3] / "script").chmod(0o600)
    jobs[4].chmod(0o750)
    (jobs[5] / "deeper").mkdir()
    shutil.rmtree(jobs[6])
    pool.old.reopen()
    snap_and_replicate(pool.old, pool.new)
    assert have_same_files(pool.old, pool.new)


def test_a_write_that_inotify_has_missed_is_saved_when_the_old_leader_follows(pool, tmp_path):
    script = directory_of(pool.old.spool, OLD_JOB) / "script"
    os.link(script, tmp_path / "other name")
    (tmp_path / "other name").write_bytes(b"unreported")
    pool.old.store.last_snapshot(pool.old.lineage_of(1))
    pool.slurm.state = pool.new.spool
    pool.lead()
    (name,) = replace_files(pool.new, pool.old)
    saved = pool.old.store.saved_copy(name).path / "1.spool"
    assert (directory_of(saved, OLD_JOB) / "script").read_bytes() == b"unreported"


def test_after_a_power_cut_an_installation_and_the_next_version_touch_no_old_job(pool, monkeypatch):
    monkeypatch.setattr(version_store, "WRITEBACK_SECONDS", 0)
    pool.cut_power()
    with jobs_examined() as seen:
        replace_files(pool.new, pool.old, FAILOVER, FAILOVER)
        finish_catch_up(pool.old)
    assert OLD_JOB not in seen
    assert have_same_files(pool.new, pool.old)


def test_a_job_that_was_written_just_before_a_power_cut_is_hashed_again(pool):
    pool.cut_power()
    replace_files(pool.new, pool.old, FAILOVER, FAILOVER)
    with jobs_examined() as seen:
        finish_catch_up(pool.old)
    assert OLD_JOB in seen


@pytest.mark.parametrize("pieces_before_restart", [None, 0, 1])
def test_the_deferred_copies_have_the_files_as_the_power_cut_has_left_them(
    pool, monkeypatch, pieces_before_restart
):
    monkeypatch.setattr("hadelect.replication.store.store_parts.MIN_KEPT_SECONDS", 0)
    pool.cut_power()
    assert replace_files(pool.new, pool.old, FAILOVER, FAILOVER) == []
    if pieces_before_restart is not None:
        for _ in range(pieces_before_restart):
            assert pool.old.store.write_deferred_copy(0) is None
        pool.old.reopen()
    pool.old.store.keep = 1
    for job in range(10, 14):
        pool.lead(job)
        replicate(pool.new, pool.old)
        finish_catch_up(pool.old)
    assert finish_copies(pool.old) == ["1.2", "1.2-files"]
    assert saved_files(pool.old, "1.2") == pool.versioned
    assert saved_files(pool.old, "1.2-files") == pool.left
    assert all(copy.is_reported and not copy.alarms for copy in pool.old.store.saved_copies())
    assert not list((pool.old.path / "replication/deferred").iterdir())


def test_no_piece_of_work_deletes_a_whole_older_copy_or_an_interrupted_one(pool, monkeypatch):
    pool.cut_power()
    replace_files(pool.new, pool.old, None, FAILOVER)
    finish_catch_up(pool.old)
    aside, steps = pool.old.path / "replication/aside", []
    for number in range(NEWEST_KEPT):
        older = aside / f"0.{number}"
        shutil.copytree(pool.old.spool, older / "1.spool")
        why = {"format": 1, "because": "older", "concern": "leftover", "taken_at": number + 1}
        (older / "why.json").write_text(json.dumps(why))
    for _ in range(3 * JOBS):
        assert pool.old.store.write_deferred_copy(0) is None
    monkeypatch.setattr(disk, "before", lambda *step: steps.append(step))
    pool.old.reopen()
    while len(steps) < JOBS and pool.old.store.has_deferred_copies:
        steps.clear()
        pool.old.store.write_deferred_copy(0)
    assert len(steps) < JOBS
    assert saved_files(pool.old, "1.2") == pool.versioned
    assert sorted(path.name for path in aside.iterdir()) == ["0.1", "0.2", "1.2", "1.2-files"]


@pytest.mark.full
@needs.NAMESPACES.mark
@pytest.mark.parametrize("pieces_before", [0, JOBS])
@in_mount_namespace
def test_a_deferred_copy_is_deleted_if_the_disk_fills_up(tmp_path, pieces_before):
    watches.FEW = JOBS
    small = mount(tmp_path / "small", options=b"size=256M")
    pool = Pool(Member(small, habits=HABITS), Member(tmp_path / "new", habits=HABITS))
    pool.cut_power()
    assert replace_files(pool.new, pool.old, FAILOVER, FAILOVER) == []
    finish_catch_up(pool.old)
    for _ in range(pieces_before):
        assert pool.old.store.write_deferred_copy(0) is None
    leave_free(pool.old, 1 << 20)
    assert finish_copies(pool.old) == []
    assert not list((small / "replication/deferred").iterdir())
    assert pool.old.store.check_room().deleted_copies == ("1.2", "1.2-files")


def test_a_deferred_copy_gets_an_alarm_if_the_disk_has_lost_a_part_of_it(pool):
    pool.cut_power()
    replace_files(pool.new, pool.old, None, FAILOVER)
    finish_catch_up(pool.old)
    for pack in (pool.old.path / "replication/packs").iterdir():
        pack.write_bytes(b"")
    (name,) = finish_copies(pool.old)
    copy = pool.old.store.saved_copy(name)
    assert (copy.concern, copy.digest) == (Concern.ALARM, "")
    assert (directory_of(copy.path / "1.spool", OLD_JOB) / "script").read_bytes()


@pytest.mark.parametrize("why", ["alarm", "little room"])
def test_a_copy_is_made_at_once_if_it_could_not_safely_wait(pool, monkeypatch, why):
    pool.cut_power()
    how = ALARM if why == "alarm" else FAILOVER
    if why == "little room":
        monkeypatch.setattr(Room, "has_plenty_for", lambda *_: False)
    assert replace_files(pool.new, pool.old, how, how) == ["1.2-files", "1.2"]
    assert saved_files(pool.old, "1.2-files") == pool.left
    assert not pool.old.store.has_deferred_copies


def test_a_start_after_an_unwatched_end_does_not_wait_for_the_saved_copy(pool):
    before = files_of(pool.old)
    pool.slurm.purge(OLD_JOB)
    pool.submit()
    pool.old.store.snapshot(pool.old.lineage_of(1), gap=BreakCause.UNWATCHED)
    assert concerns(pool.old) == {}
    assert finish_copies(pool.old) == ["1.1"]
    assert saved_files(pool.old, "1.1") == before


def test_a_deferred_copy_of_a_newer_release_is_left_alone(pool):
    pool.cut_power()
    replace_files(pool.new, pool.old, None, FAILOVER)
    base = pool.old.path / "replication/deferred/1.2/base.json"
    ours = base.read_text()
    base.write_text(json.dumps({"format": 2}))
    with pytest.raises(NewerError):
        pool.old.reopen()
    base.write_text(ours)
    pool.old.store = pool.old.open()
    assert finish_copies(pool.old) == ["1.2"]
