"""A leader's second copy stops growing, and is deleted, before the scheduler runs out of room."""

import contextlib
import os
import shutil

import pytest

from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.room import LARGE_BYTES, MIB, Amount
from hadelect.replication.files.disk import StoreError
from hadelect.schedulers.slurm import HABITS
from tests.replication.small_disks import in_mount_namespace, leave_free, mount
from tests.replication.stores import (
    ALARM,
    Member,
    concerns,
    finish_catch_up,
    have_same_files,
    read_tree,
    replace_files,
    replicate,
    scheduler_lock,
    snap_and_replicate,
    version_names,
    with_slurm,
)
from tests.support import needs

pytestmark = needs.NAMESPACES.mark
INODES = 3000
JOBS = 800  # The disk has enough inodes for these jobs, but not for their second copy.


def with_few_inodes(place):
    return Member(mount(place / "small", options=b"nr_inodes=%d" % INODES), habits=HABITS)


def second_copy_of(member):
    return member.spool.with_name(".spool.hadelect")


def burst(slurm, each_round):
    for _ in range(JOBS // 50):
        for _ in range(50):
            slurm.submit()
        slurm.save()
        each_round()


@pytest.mark.full
@in_mount_namespace
def test_every_job_finds_room_and_reaches_a_standby_that_has_room(place):
    """The leader deletes its second copy, and makes it again when there is room."""
    leader, standby = with_few_inodes(place), Member(place / "standby")
    with with_slurm(leader) as slurm:
        burst(slurm, lambda: snap_and_replicate(leader, standby))
        assert have_same_files(leader, standby)
        assert not second_copy_of(leader).exists()
        assert "second copy" in leader.store.check_room().warnings[-1]
        assert version_names(leader) == [str(leader.store.held.version)]
        version, outlook = leader.store.held.version, Outlook(is_written=True)
        with pytest.raises(StoreError, match="cannot restore recent versions"):
            leader.store.restore_check.run(version, Amount(), outlook, claims=False)
        for number in sorted(slurm.queue)[50:]:
            slurm.purge(number)
        snap_and_replicate(leader, standby)
        assert not leader.store.check_room().warnings
        finish_catch_up(leader)
        assert (
            read_tree(second_copy_of(leader)) == read_tree(leader.spool) == read_tree(standby.spool)
        )


@pytest.mark.full
@in_mount_namespace
def test_a_standby_without_inodes_refuses_versions_and_keeps_its_newest_one(place):
    leader, standby, refusals = Member(place / "leader"), with_few_inodes(place), []

    def try_to_follow():
        try:
            snap_and_replicate(leader, standby)
        except StoreError as error:
            refusals.append(str(error))

    with with_slurm(leader) as slurm:
        burst(slurm, try_to_follow)
    assert "inodes more" in refusals[-1]
    assert "inodes are short" in standby.store.check_room().warnings[0]
    assert not standby.store.look().dirty
    assert os.statvfs(standby.path).f_favail > 0


@pytest.mark.full
@in_mount_namespace
def test_without_a_second_copy_a_transfer_outlasts_the_next_saves(place):
    leader, standby = with_few_inodes(place), Member(place / "standby")
    with with_slurm(leader, JOBS) as slurm:
        version, wanted = leader.snap().version, read_tree(leader.spool)
        assert not second_copy_of(leader).exists()
        leader.store.read_only.pin(version)
        slurm.save()
        replicate(leader, standby)
        assert read_tree(standby.spool) == wanted


@pytest.mark.full
@in_mount_namespace
def test_without_a_second_copy_a_small_file_is_sent_although_it_was_rewritten(place):
    """TORQUE rewrites serverdb for every job."""
    leader, standby = with_few_inodes(place), Member(place / "standby")
    with with_slurm(leader, JOBS):
        for number in range(3):
            (leader.spool / "serverdb").write_text(f"job {number}")
            leader.snap()
            assert not second_copy_of(leader).exists()
            (leader.spool / "serverdb").write_text("a later job")
            replicate(leader, standby)
            assert (standby.spool / "serverdb").read_text() == f"job {number}"


def with_a_large_state(place):
    """Return a head node that has a saved copy with an alarm."""
    leader = Member(mount(place / "small", options=b"size=%d" % (128 * MIB)))
    other = Member(place / "other")
    other.queue.write_bytes(b"the pool's")
    other.snap()
    leader.queue.write_bytes(b"ours")
    replace_files(other, leader, live=ALARM)
    leader.spool.mkdir()
    for number in range(LARGE_BYTES // MIB + 1):
        (leader.spool / str(number)).write_bytes(os.urandom(MIB))
    leader.snap()
    return leader


@pytest.mark.ci
@pytest.mark.parametrize(
    "case", ["runs", "is stopped", "has lost its directory", "has emptied files"]
)
@in_mount_namespace
def test_a_disk_that_others_have_filled_gets_back_only_what_can_be_made_again(place, case):
    leader = with_a_large_state(place)
    with contextlib.nullcontext() if case == "is stopped" else scheduler_lock(leader):
        leader.queue.write_bytes(b"a save that no version has")
        (leader.spool / "0").unlink()
        if case == "has lost its directory":
            shutil.rmtree(leader.spool)
        if case == "has emptied files":
            for path in leader.spool.iterdir():
                path.write_bytes(b"")
        leave_free(leader, 0)
        leader.store.check_room()
        assert second_copy_of(leader).exists() is (case != "runs")
        assert list(concerns(leader).values()) == ["alarm"]
