"""Slurm gives no job id twice, and the jobs that an unplanned end has lost are named."""

import os
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.schedulers.service import LostJob
from hadelect.schedulers.slurm.job_ids import id_range_of
from hadelect.schedulers.slurm.repair import HEADER, MAGIC
from tests.schedulers.slurm_state import JOBS, SlurmState


@pytest.fixture
def state(tmp_path):
    return SlurmState(tmp_path)


def test_after_a_crash_ids_are_skipped_and_the_lost_jobs_are_named(state):
    state.submit(99)
    state.save(100)
    state.submit(102)
    plan = state.start(100)
    assert (plan.void, plan.next_id, state.next_id) == ((100, 10_102), 10_103, 10_103)
    assert plan.lost == (LostJob(102, "alice", "/home/a=b", str(state.planner.copies / "102.sh")),)
    assert Path(plan.lost[0].script).read_text() == "#!/bin/sh\necho 102\n"
    assert (state.path / "job_state").read_bytes().endswith(JOBS)


def test_a_planned_move_repairs_nothing_and_skips_no_ids(state):
    state.submit(99)
    state.save(100)
    plan = state.start(100, is_unplanned=False)
    assert (plan.repair, plan.void, plan.next_id) == ((), None, 100)


def test_a_job_that_the_state_lacks_shows_an_unplanned_end(state):
    state.save(100)
    state.submit(100)
    assert [job.id for job in state.start(0, is_unplanned=False).lost] == [100]


@pytest.mark.parametrize("is_unplanned", [True, False], ids=["a second failover", "a restore"])
def test_an_older_state_continues_above_the_highest_id_that_the_pool_knows(state, is_unplanned):
    state.save(100)
    assert state.start(10_200, is_unplanned=is_unplanned).void == (100, 20_199)


@pytest.mark.parametrize(
    ("settings", "margin"),
    [
        ({"maxjobcount": "2k"}, 2048),
        ({"minjobage": "2"}, 150_000),
        ({"maxjobcount": "1000000", "minjobage": "2"}, 150_000),
        ({"minjobage": "0"}, 10_000),
        ({"firstjobid": "1000", "maxjobid": "0x1388"}, 1000),
    ],
)
def test_the_margin_follows_from_slurms_limits(settings, margin):
    assert id_range_of(settings).margin == margin


def test_ids_begin_again_after_the_highest(tmp_path):
    """An old job that still runs has one of the low ids, and is not lost."""
    state = SlurmState(tmp_path, maxjobid="100000")
    os.utime(state.submit(5), (0, 0))
    state.save(99_990)
    state.submit(2)
    plan = state.start(99_990)
    assert ([job.id for job in plan.lost], state.next_id) == ([2], 10_003)


@given(st.integers(1, 99_999), st.integers(0, 40_000))
def test_the_later_id_is_known_across_the_end_of_the_range(start, steps):
    ids = id_range_of({"maxjobid": "100000"})
    end = ids.plus(start, steps)
    assert 1 <= end < 100_000
    assert ids.later(start, end) == ids.later(end, start) == ids.later(end, 0) == end


@pytest.mark.parametrize("protocol", [38, 44, 45, 99], ids=["22.05", "25.11", "26.05", "future"])
def test_ids_are_skipped_with_any_release(state, protocol):
    state.save(100, protocol=protocol << 8)
    assert (state.start(100).void, state.next_id) == ((100, 10_099), 10_100)


@pytest.mark.parametrize(
    "content",
    [b"", b"other", HEADER.pack(MAGIC, 99 << 8, 2**40, 100), HEADER.pack(MAGIC, 99 << 8, 0, 2**30)],
    ids=["empty", "no magic", "no time", "no id"],
)
def test_a_file_of_an_unknown_format_is_not_edited(state, content):
    (state.path / "job_state").write_bytes(content)
    plan = state.start(100)
    assert ("format" in plan.warning, plan.is_lossy) == (True, True)
    assert (state.path / "job_state").read_bytes() == content


def test_a_state_that_is_gone_gets_advice(state):
    assert not state.start(0).warning, "a new cluster has none"
    assert "FirstJobId=500" in state.start(500).warning


def test_an_interrupted_save_is_finished(state):
    state.save(90, "job_state.old")
    state.save(100, "job_state.new")
    state.start(100)
    assert state.next_id == 10_100


def test_a_file_that_has_changed_since_the_plan_is_left_alone(state):
    state.save(100)
    plan = state.planner.plan(100, is_unplanned=True)
    state.save(50_000)
    assert subprocess.run(plan.repair, capture_output=True, check=False).returncode == 1
    assert state.next_id == 50_000


def test_ids_are_skipped_even_if_the_lost_jobs_cannot_be_listed(state):
    state.save(100)
    (state.path / "hash.3").write_text("this is no directory")
    assert (state.start(100).void, state.next_id) == ((100, 10_099), 10_100)


@pytest.mark.parametrize("name", ["script", "environment", ""])
def test_no_link_in_the_state_is_followed(state, tmp_path, name):
    state.save(100)
    linked = state.submit(102) / name
    linked.symlink_to(linked.rename(tmp_path / "outside"))
    (job,) = state.start(100).lost
    assert (bool(job.script), bool(job.user)) == (name == "environment", name == "script")


def test_a_pipe_in_the_state_does_not_delay_the_start(state):
    state.save(100)
    pipe = state.submit(102) / "environment"
    pipe.unlink()
    os.mkfifo(pipe)
    assert state.start(100).lost[0].user == ""
