"""Which job ids a start of pbs_server skips, which jobs it names, and which saves it completes."""

import os
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.schedulers.service import Fate, LostJob
from hadelect.schedulers.torque import job_ids
from hadelect.schedulers.torque.job_ids import IDS, MARGIN, TorqueIdPlanner, counter_in, later, plus
from tests.schedulers.torque_stand_in import JOB, SERVERDB


class TorqueState:
    def __init__(self, home):
        self.path, self.copies = home / "server_priv", home / "lost-jobs"
        self.jobs = self.path / "jobs"
        for name in ("jobs", "accounting"):
            (self.path / name).mkdir(parents=True)
        self.save(100)
        self.log("Q", 1)

    def save(self, next_id):
        (self.path / "serverdb").write_text(SERVERDB.format(next_id))

    def write_job(self, number, ending="JB", text=None):
        (self.jobs / f"{number}.head1.SC").write_text(f"echo {number}\n")
        (self.jobs / f"{number}.head1.{ending}").write_text(
            JOB.format(number) if text is None else text
        )

    def log(self, kind, number, day=29):
        with (self.path / f"accounting/202612{day}").open("a") as log:
            log.write(f"12/29/2026 08:00:00;{kind};{number}.head1;queue=batch\n")

    def start(self, given=0, *, is_unplanned=True):
        plan = TorqueIdPlanner(self.path, self.copies).plan(given, is_unplanned=is_unplanned)
        if plan.repair:
            subprocess.run(plan.repair, check=True)
        return plan

    def names(self):
        return sorted(path.name for path in self.jobs.glob("[0-9]*"))

    def set_aside(self):
        return [path.read_text() for path in self.jobs.glob("hadelect-*.BD")]


@pytest.fixture
def state(tmp_path):
    state = TorqueState(tmp_path)
    state.write_job(99)
    return state


def test_a_planned_start_changes_nothing(state):
    plan = state.start(100, is_unplanned=False)
    assert (plan.next_id, plan.repair, plan.void) == (100, (), None)


@pytest.mark.parametrize(
    ("given", "is_unplanned", "used"), [(0, True, 100), (100, True, 100), (70_000, False, 70_000)]
)
def test_ids_go_on_above_all_that_may_have_been_given(state, given, is_unplanned, used):
    plan = state.start(given, is_unplanned=is_unplanned)
    assert (plan.next_id, plan.void, plan.lost) == (used + MARGIN, (100, used + MARGIN - 1), ())
    assert (state.path / "serverdb").read_text() == SERVERDB.format(used + MARGIN)


def test_a_job_with_a_used_id_and_only_a_script_is_lost(state):
    state.save(103)
    state.log("E", 100)
    (state.jobs / "101.head1.SC").write_text("echo\n")
    plan = state.start()
    assert plan.void == (101, 102 + MARGIN)
    assert plan.lost == (LostJob(101, "", "", str(state.copies / "101.sh")),)
    assert (state.copies / "101.sh").read_text() == "echo\n"


def test_jobs_that_have_ended_days_ago_are_not_void(state):
    state.save(901)
    for kind, number, day in (("Q", 900, 25), ("E", 900, 25), ("E", 6, 26), ("E", 7, 27)):
        state.log(kind, number, day)
    assert state.start().void[0] == 901


def test_without_an_accounting_log_a_missing_job_may_have_ended(state):
    state.save(103)
    (state.path / "accounting/20261229").unlink()
    assert state.start().void[0] == 103


def test_a_job_that_is_newer_than_serverdb_is_not_lost(state):
    state.write_job(100)
    plan = state.start(100, is_unplanned=False)
    assert (plan.void, plan.lost) == ((101, 100 + MARGIN), ())


def test_two_losses_in_a_row_have_one_first_id(state):
    first = state.start()
    state.save(first.next_id + 2)
    assert state.start(first.next_id).void == (100, first.next_id + 1 + MARGIN)


def test_damaged_jobs_are_named(state):
    state.write_job(7, text="")
    os.utime(state.jobs / "7.head1.JB", (1, 1))
    state.write_job(98, text=JOB.format(98)[:-10])
    assert [(job.id, job.user, job.directory) for job in state.start().lost] == [
        (7, "", ""),
        (98, "alice", "/home/alice/a & b"),
    ]


def test_a_job_in_another_format_is_not_called_lost(state):
    state.write_job(98, text="\0\3\2\0binary")
    assert not state.start().lost


def test_an_old_script_without_a_job_is_no_loss(state):
    (state.jobs / "5.head1.SC").write_text("echo\n")
    os.utime(state.jobs / "5.head1.SC", (1, 1))
    assert not state.start().lost


def test_no_link_is_followed(state, tmp_path):
    (tmp_path / "secret").write_text("secret")
    (state.jobs / "98.head1.JB").touch()
    (state.jobs / "98.head1.SC").symlink_to(tmp_path / "secret")
    assert state.start().lost == (LostJob(98, "", "", ""),)


def test_on_a_slow_disk_ids_are_skipped_but_lost_jobs_are_not_named(state, monkeypatch):
    monkeypatch.setattr(job_ids, "NAMING_SECONDS", -9)
    state.write_job(98, text="")
    plan = state.start()
    assert (plan.void, plan.lost) == ((100, 99 + MARGIN), ())


@pytest.mark.parametrize("is_unplanned", [True, False])
@pytest.mark.parametrize(
    ("files", "after"),
    [
        ({"JC": JOB.format(5)}, "JB"),
        ({"JC": JOB.format(5), "JB": ""}, "JB"),
        ({"JC": JOB.format(5)[:50], "JB": JOB.format(5)}, "JB"),
        ({"JC": JOB.format("5[]")}, "TA"),
    ],
    ids=["between unlink and link", "an emptied job", "while it wrote", "an array"],
)
def test_an_interrupted_save_is_completed(state, files, after, is_unplanned):
    for ending, text in files.items():
        state.write_job(5, ending, text)
    assert not state.start(100, is_unplanned=is_unplanned).lost
    assert state.names()[:-2] == sorted([f"5.head1.{after}", "5.head1.SC"])
    assert (state.jobs / f"5.head1.{after}").read_text().endswith("</job>\n")
    assert state.set_aside() == [text for text in files.values() if not text.endswith("</job>\n")]


def test_the_interrupted_save_of_an_array_task_in_a_subdirectory_is_completed(state):
    state.jobs /= "5"
    state.jobs.mkdir()
    state.write_job(5, "TA")
    (state.jobs / "5-2.head1.JC").write_text(JOB.format("5[2]"))
    state.start()
    assert state.names() == ["5-2.head1.JB", "5.head1.SC", "5.head1.TA"]


def test_the_copy_of_a_purged_job_does_not_bring_it_back(state):
    (state.jobs / "5.head1.JC").write_text(JOB.format(5))
    state.start()
    assert state.names() == ["99.head1.JB", "99.head1.SC"]
    assert state.set_aside() == [JOB.format(5)]


@pytest.mark.parametrize("content", [b"\0\0\0\5binary", SERVERDB.format(100)[:-5].encode(), b""])
def test_an_unknown_format_is_never_edited(state, content):
    (state.path / "serverdb").write_bytes(content)
    plan = state.start(120)
    assert (plan.next_id, plan.repair, counter_in(state.path).next_id) == (120, (), 0)
    assert "is unknown" in plan.warning
    assert plan.is_lossy
    assert not state.start(120, is_unplanned=False).is_lossy


def test_a_missing_serverdb_is_a_loss_unless_the_pool_is_new(state):
    (state.path / "serverdb").unlink()
    assert f"next_job_number = {120 + MARGIN}" in state.start(120).warning
    assert (state.start(120).is_lossy, state.start(0).is_lossy) == (True, False)


def test_a_state_that_has_changed_since_the_plan_is_left_alone(state):
    plan = TorqueIdPlanner(state.path, state.copies).plan(0, is_unplanned=True)
    state.save(50_000)
    assert subprocess.run(plan.repair, check=False).returncode == 1
    assert counter_in(state.path).next_id == 50_000


def test_the_ids_begin_again_after_the_highest(tmp_path):
    state = TorqueState(tmp_path)
    state.save(IDS - 3)
    state.write_job(IDS - 4)
    assert state.start(IDS - 2).void == (IDS - 3, MARGIN - 3)
    assert state.start(MARGIN - 2, is_unplanned=False).void is None


@given(st.integers(1, 2**31), st.integers(1, 100 * MARGIN))
def test_a_raised_id_is_later(start, steps):
    raised = plus(start, steps)
    assert raised == 0 or later(start, raised) == later(raised, start) == raised
    assert later(start, 0) == start


def test_a_saved_copy_names_the_deletions_that_the_pool_lacks(state, tmp_path):
    old, void = TorqueState(tmp_path / "old"), (100, 10_099)
    state.log("D", 97)
    for job, day in ((97, 29), ("98[2]", 29), (99, 30), (100, 30)):
        old.log("D", job, day)
    assert job_ids.undone_deletions(old.path, state.path, void) is None
    assert state.start().void == void
    assert job_ids.undone_deletions(old.path, state.path, void) == [
        LostJob(98, "", "", "", "98[2]", Fate.UNDONE, "Deleted"),
        LostJob(99, "alice", "/home/alice/a & b", "", "99", Fate.UNDONE, "Deleted"),
    ]
    state.write_job(10_100)
    assert job_ids.undone_deletions(old.path, state.path, state.start().void) == []
