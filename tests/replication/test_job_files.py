"""A running Slurm gets versions, however fast it takes jobs, and each job in them has its files."""

import contextlib
import itertools
import os
import random

import pytest

from hadelect.replication.files import blocks, disk, small_files
from hadelect.replication.files.disk import GoneError, UnstableError
from hadelect.replication.files.file_tree import Tree
from hadelect.replication.store import second_copy, snapshot
from hadelect.replication.watching import inotify, watches
from hadelect.schedulers.habits import NO_HABITS
from hadelect.schedulers.slurm import HABITS
from tests.replication.slurm_writer import SlurmWriter, directory_of, listed_in, script_of
from tests.replication.stores import (
    Member,
    have_same_files,
    read_tree,
    replicate,
    scheduler_lock,
    snap_and_replicate,
    with_slurm,
)


@pytest.fixture
def leader(place):
    return Member(place / "leader", habits=HABITS)


@pytest.fixture
def slurm(leader):
    with with_slurm(leader) as writer:
        yield writer


@contextlib.contextmanager
def before_each_stat(monkeypatch, member, work):
    """Call `work` before each stat() that the store makes in the live files."""
    stat, live = Tree.stat, os.fsencode(member.spool)

    def late(self, path):
        if path and self.full_path(b"") == live:
            work()
        return stat(self, path)

    with monkeypatch.context() as patched:
        patched.setattr(Tree, "stat", late)
        yield


@pytest.mark.parametrize("habits", [HABITS, NO_HABITS], ids=["Slurm", "no module"])
def test_only_a_module_lets_a_snapshot_end_under_endless_submissions(place, monkeypatch, habits):
    leader, poll = Member(place / "leader", habits=habits), watches.Watches.poll
    monkeypatch.setattr(snapshot, "SETTLE_CPU_SECONDS", 0)
    with with_slurm(leader) as slurm:
        monkeypatch.setattr(watches.Watches, "poll", lambda self: (slurm.submit(), poll(self))[1])
        if habits is HABITS:
            assert leader.snap()
        else:
            with pytest.raises(UnstableError):
                leader.snap()


def steps_of(slurm, dice, purged):
    """Yield between random actions. `purged` gets the last save's number for each purged job."""
    for _ in range(40):
        deed = dice.random()
        if deed < 0.5:
            slurm.submit()
        elif deed < 0.8 and slurm.queue:
            number = dice.choice(sorted(slurm.queue))
            purged[number] = save_number(slurm.state)
            slurm.purge(number)
        else:
            slurm.begin_save()
            yield
            slurm.end_save()
        yield from itertools.repeat(None, dice.randrange(1, 6))


def save_number(state):
    return int((state / "job_state").read_bytes().split()[1])


def has_script(state, number):
    script = directory_of(state, number) / "script"
    return script.exists() and script.read_bytes() == script_of(number)


@pytest.mark.ci
@pytest.mark.parametrize(
    "case", list(itertools.product(["both", "events", "scans"], range(4))), ids=str
)
def test_a_version_is_no_worse_than_a_crash(leader, slurm, target, monkeypatch, case):
    """Each job in a version has its script, with two exceptions.

    The job was purged before Slurm replaced the version's job_state, or the job came and went
    during the snapshot.
    """
    found_by, seed = case
    if found_by == "events":
        monkeypatch.setattr(watches, "FEW", 0)
    if found_by == "scans":
        monkeypatch.setattr(inotify, "create", lambda: os.open("/", os.O_WRONLY))
    purged, before = {}, set(slurm.queue)
    steps = steps_of(slurm, random.Random(seed), purged)
    snap_and_replicate(leader, target)
    for _ in steps:
        known, next_id = before & set(slurm.queue), slurm.next_id
        with before_each_stat(monkeypatch, leader, lambda: next(steps, None)):
            if leader.snap() is None:
                continue
        replicate(leader, target)
        saved, listed = save_number(target.spool), listed_in(target.spool)
        before = {one for one in range(slurm.next_id) if has_script(target.spool, one)}
        assert {one for one in (*listed, *range(1, next_id)) if one not in purged} <= before
        assert {one for one in known.intersection(listed) if purged.get(one, 0) > saved} <= before
    if leader.snap():
        replicate(leader, target)
    assert have_same_files(leader, target)


def test_a_draft_is_copied_only_if_a_start_would_need_it(leader, slurm, target):
    snap_and_replicate(leader, target)
    slurm.begin_save()
    assert leader.snap() is None
    (leader.spool / "job_state").rename(leader.spool / "job_state.old")
    snap_and_replicate(leader, target)
    assert have_same_files(leader, target)


@pytest.mark.usefixtures("slurm")
def test_a_file_of_the_administrator_is_never_taken_for_a_draft(leader, target):
    for name in ("jwt_hs256.key", "jwt_hs256.key.new", "my_state", "my_state.new"):
        (leader.spool / name).write_text(name)
    snap_and_replicate(leader, target)
    assert have_same_files(leader, target)


def test_a_draft_that_a_stopped_scheduler_has_left_is_copied(leader, target, monkeypatch):
    monkeypatch.setattr(watches, "FEW", 0)
    leader.spool.mkdir()
    slurm = SlurmWriter(leader.spool)
    slurm.save()
    snap_and_replicate(leader, target)
    with scheduler_lock(leader):
        slurm.begin_save()
        leader.snap()
    snap_and_replicate(leader, target)
    assert (target.spool / "job_state.new").exists()
    leader.store.close()


@contextlib.contextmanager
def after_each_commit(monkeypatch, work):
    """The scheduler does `work` after each commit, so also between the hashing and the copy."""
    with monkeypatch.context() as patched:
        patched.setattr(disk, "before", lambda step: step == "committed" and work())
        yield


@pytest.mark.ci
def test_a_large_file_is_copied_although_it_is_replaced_each_time(
    leader, slurm, target, monkeypatch
):
    def save():
        slurm.queue[1] = b"%010d" % 1 + os.urandom(blocks.PIECE // 2).hex().encode()
        slurm.save()

    snap_and_replicate(leader, target)
    save()
    wanted = read_tree(leader.spool)
    with after_each_commit(monkeypatch, save):
        leader.snap()
    replicate(leader, target)
    assert read_tree(target.spool) == wanted


def test_jobs_that_vanish_during_a_long_copy_cost_one_version(leader, slurm, target, monkeypatch):
    monkeypatch.setattr(blocks, "MAX_CACHED_BLOCKS", 0)
    monkeypatch.setattr(small_files, "MOST_BYTES", 0)
    with after_each_commit(monkeypatch, lambda: slurm.purge(min(slurm.queue))):
        assert leader.snap()
    with pytest.raises(GoneError):
        replicate(leader, target)
    snap_and_replicate(leader, target)
    assert have_same_files(leader, target)
    assert read_tree(leader.spool.with_name(".spool.hadelect")) == read_tree(leader.spool)


@pytest.mark.full
def test_cached_digest_buckets_stay_right_after_a_failed_snapshot(leader, slurm, target):
    dice = random.Random(1)
    for _ in range(6):
        for _ in range(100):
            slurm.submit()
        for number in dice.sample(sorted(slurm.queue), 30):
            slurm.purge(number)
        with pytest.raises(ZeroDivisionError):
            leader.store.snapshot(lambda _: 1 / 0)
        slurm.submit()
        snap_and_replicate(leader, target)
        target.reopen()
    assert have_same_files(leader, target)


def submit_many(slurm):
    """Submit enough jobs that the store uses its shortcuts for large updates."""
    return [slurm.submit() for _ in range(second_copy.FEW // 2)]


@pytest.mark.ci
@pytest.mark.parametrize("mode", [0o700, 0o2750, 0o500], ids=oct)
def test_many_new_jobs_are_copied_with_their_modes(leader, slurm, target, mode):
    snap_and_replicate(leader, target)
    for number in submit_many(slurm):
        directory_of(slurm.state, number).chmod(mode)
    snap_and_replicate(leader, target)
    assert have_same_files(leader, target)
    assert read_tree(leader.spool.with_name(".spool.hadelect")) == read_tree(leader.spool)


def test_a_peer_gets_the_jobs_that_the_leader_no_longer_remembers(
    leader, slurm, target, monkeypatch
):
    monkeypatch.setattr(small_files, "MOST_BYTES", 10_000)
    snap_and_replicate(leader, target)
    submit_many(slurm)
    snap_and_replicate(leader, target)
    assert have_same_files(leader, target)


@pytest.mark.ci
def test_a_former_leader_notices_a_script_that_its_second_copy_has_lost(
    leader, target, monkeypatch
):
    """The second copy's directories have no watches, and must get them when they become live."""
    monkeypatch.setattr(watches, "FEW", 0)
    # The search for rot would find the loss by chance.
    monkeypatch.setattr(second_copy, "FILES", 0)
    leader.spool.mkdir()
    slurm = SlurmWriter(leader.spool)
    with scheduler_lock(leader):
        submit_many(slurm)
        snap_and_replicate(leader, target)
        lost, *_, edited = submit_many(slurm)
        snap_and_replicate(leader, target)
    (directory_of(leader.spool.with_name(".spool.hadelect"), lost) / "script").unlink()
    (target.spool / "job_state").write_bytes(b"of the next leader")
    snap_and_replicate(target, leader)
    assert have_same_files(leader, target)
    (directory_of(leader.spool, edited) / "script").write_bytes(b"edited")
    assert leader.snap()
    leader.store.close()


def test_a_planned_move_looks_only_at_the_newest_jobs(leader, monkeypatch):
    """A search of 100,000 jobs would take longer than the move may wait for the last changes."""
    monkeypatch.setattr(watches, "FEW", 0)
    leader.spool.mkdir()
    slurm, stat, seen = SlurmWriter(leader.spool), Tree.stat, set()
    (leader.spool / "node_state").write_bytes(b"old")
    other_name = leader.path / "other name"
    other_name.hardlink_to(leader.spool / "node_state")
    with scheduler_lock(leader):
        submit_many(slurm)
        slurm.save()
        leader.snap()
        leader.snap()
        slurm.save()
        leader.snap()
        monkeypatch.setattr(Tree, "stat", lambda self, path: seen.add(path) or stat(self, path))
        leader.store.compare_early()
        newest = slurm.submit()
        other_name.write_bytes(b"new")
        other_name.unlink()
        slurm.save()
    leader.store.last_snapshot(leader.lineage_of(1))
    assert {path.split(b"/")[1] for path in seen if b"/" in path} == {b"job.%d" % newest}
    assert read_tree(leader.spool.with_name(".spool.hadelect")) == read_tree(leader.spool)
    leader.store.close()
