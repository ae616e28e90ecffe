"""A head node that returns as a standby examines its jobs no more often than its guards need."""

import contextlib
import mmap

import pytest

from hadelect.core.frozen import replace
from hadelect.replication.files.meter import work_of
from hadelect.replication.store import second_copy
from hadelect.replication.watching import watches
from hadelect.schedulers.slurm import HABITS
from tests.replication.slurm_writer import SlurmWriter, directory_of
from tests.replication.stores import (
    LEFTOVER,
    Member,
    files_of,
    finish_catch_up,
    have_same_files,
    jobs_examined,
    replace_files,
    replicate,
    saved_files,
    scheduler_lock,
    snap_and_replicate,
)

pytestmark = pytest.mark.ci
OLD_JOB, JOBS = 7, 40


@pytest.fixture
def pool(place, monkeypatch):
    """A leader that has just had a burst of jobs, its standby, and its slurmctld."""
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(second_copy, "FILES", 0)  # The search for rot reads files in turn.
    leader, standby = (Member(place / name, habits=HABITS) for name in ("leader", "standby"))
    leader.spool.mkdir()
    slurm = SlurmWriter(leader.spool)
    for _ in range(2):
        for _ in range(JOBS):
            slurm.submit()
        slurm.save()
        leader.wait_until_no_file_is_recent()
        with scheduler_lock(leader):
            snap_and_replicate(leader, standby)
        for member in (leader, standby):
            member.store.scan_ahead()
    yield leader, standby, slurm
    for member in (leader, standby):
        member.store.close()


def take_job(leader, slurm, term):
    slurm.state = leader.spool
    slurm.submit()
    with scheduler_lock(leader):
        leader.store.snapshot(leader.lineage_of(term))


def follow(leader, standby, slurm, term):
    """Send three versions, and return how often the standby has examined an old job."""
    count = 0
    for _ in range(3):
        take_job(leader, slurm, term)
        with jobs_examined() as seen:
            replicate(leader, standby)
            finish_catch_up(standby)
        count += seen[OLD_JOB]
        assert have_same_files(leader, standby)
    return count


def test_after_a_handover_a_job_is_compared_once_and_not_read(pool):
    former, leader, slurm = pool
    former.store.last_snapshot(former.lineage_of(1))
    assert follow(leader, former, slurm, 2) == 1


def test_after_a_handover_a_job_that_was_written_through_a_mapping_is_repaired(pool):
    former, leader, slurm = pool
    script = directory_of(former.spool, OLD_JOB) / "script"
    with script.open("r+b") as file, contextlib.closing(mmap.mmap(file.fileno(), 0)) as mapped:
        mapped[0:1] = b"#"
        former.wait_until_no_file_is_recent()
        former.store.snapshot(former.lineage_of(1), exact=True)
        former.store.last_snapshot(former.lineage_of(1))
        replicate(former, leader)
        mapped[0:1] = b"X"
    assert follow(leader, former, slurm, 2)


def test_after_a_reboot_each_copy_of_a_job_is_compared_once(pool):
    leader, standby, slurm = pool
    standby.wait_until_no_file_is_recent()
    standby.reopen()
    with jobs_examined() as seen:
        assert not standby.store.look().dirty
    assert seen[OLD_JOB] + follow(leader, standby, slurm, 1) == 2


def test_a_write_after_the_comparison_is_still_saved(pool):
    leader, standby, slurm = pool
    standby.reopen()
    assert not standby.store.look().dirty
    (directory_of(standby.spool, OLD_JOB) / "script").write_bytes(b"edited")
    edited = files_of(standby)
    take_job(leader, slurm, 1)
    (name,) = replace_files(leader, standby)
    assert saved_files(standby, name) == edited


def test_a_former_leader_repairs_a_script_whose_stat_shows_no_change(pool):
    former, leader, slurm = pool
    script = directory_of(former.spool, OLD_JOB) / "script"
    with script.open("r+b") as file, contextlib.closing(mmap.mmap(file.fileno(), 0)) as mapped:
        mapped[0:1] = b"#"
        former.wait_until_no_file_is_recent()
        snap_and_replicate(former, leader)
        mapped[0:1] = b"X"
        assert follow(leader, former, slurm, 2)


def test_files_that_are_saved_anyway_are_not_hashed_first(pool):
    former, leader, slurm = pool
    slurm.submit()
    take_job(leader, slurm, 2)
    take_job(leader, slurm, 2)
    (directory_of(former.spool, 2 * JOBS + 1) / "script").write_bytes(b"only here")
    lost = files_of(former)
    before = former.store.meter.done
    (name,) = replace_files(leader, former, replace(LEFTOVER, parted_ms=1000))
    assert saved_files(former, name) == lost
    assert former.store.meter.done - before < work_of(JOBS, 0)
