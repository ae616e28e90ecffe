"""`hadelect lost` reads the events of the members' histories."""

import time

from hadelect.cli.lost import commands_of, lines_of, what_to_repeat
from hadelect.core.texts.log_events import Kind, logged
from hadelect.had.service.loss_events import (
    MOST_SURVEYED,
    events_of,
    job_harmed,
    job_lost,
    repeat_since,
)
from hadelect.reports.history.losses import losses_in
from hadelect.schedulers.service import Fate, Loss, LostJob, StartPlan, Survey
from hadelect.system.clock import stamp_at


def entry(member, kind, **fields):
    return {"time": "T", "member": member, "event": logged(kind, **fields).as_dict()}


def test_each_job_is_listed_below_the_start_that_lost_it():
    job = {"job": 7, "user": "alice", "directory": "", "script": "/lost-jobs/7.sh"}
    entries = [
        entry("cm1", Kind.JOB_LOST, **job),  # This job's IDS_VOID line was rotated away.
        entry("cm1", Kind.IDS_VOID, first=5, last=10_007, jobs=1),
        entry("cm2", Kind.IDS_VOID, first=10_008, last=20_007, jobs=0),
        entry("cm1", Kind.JOB_LOST, **job),
        entry("cm1", Kind.STARTS),
    ]
    assert [line for loss in losses_in(entries) for line in list(lines_of(loss))[:-1]] == [
        "T  cm1  job ids 5 to 10007 are void; 1 lost job known",
        "  user alice: lost, and must be submitted again",
        "    job 7  script /lost-jobs/7.sh on cm1",
        "T  cm2  job ids 10008 to 20007 are void; 0 lost jobs known",
    ]


def test_jobs_that_a_restore_has_brought_back_are_not_lost():
    entries = [
        entry("cm1", Kind.IDS_VOID, first=5, last=10_008, jobs=2),
        *(entry("cm1", Kind.JOB_LOST, job=job, user="", directory="", script="") for job in (6, 8)),
        entry("cm1", Kind.IDS_VOID, first=7, last=20_008, jobs=0),
    ]
    first, _ = losses_in(entries)
    assert (first["first_void_id"], [job["id"] for job in first["jobs"]]) == (7, [8])


def test_a_job_that_the_old_leader_names_late_and_twice_is_listed_once():
    job = {"job": 7, "user": "alice", "directory": "", "script": "/7.sh"}
    entries = [
        entry("cm1", Kind.IDS_VOID, first=1, last=4, jobs=0),
        entry("cm2", Kind.IDS_VOID, first=5, last=10_007, jobs=0),
        *[entry("cm1", Kind.JOB_LOST, **job)] * 2,
    ]
    assert [len(loss["jobs"]) for loss in losses_in(entries)] == [0, 1]
    assert list(lines_of(losses_in(entries)[1]))[-2].endswith("script /7.sh on cm1")


def test_a_loss_without_skipped_ids_is_listed_with_its_jobs():
    entries = [
        entry("cm1", Kind.IDS_VOID, first=1, last=4, jobs=0),
        entry("cm1", Kind.LOSS_UNKNOWN),
        entry("cm1", Kind.JOB_LOST, job=7, user="alice", directory="/a", script=""),
        entry("cm2", Kind.IDS_VOID, first=6, last=9, jobs=0),
    ]
    earlier, loss, _ = losses_in(entries)
    assert loss.keys() == earlier.keys()
    assert (loss["first_void_id"], loss["last_void_id"], earlier["jobs"]) == (None, None, [])
    heading, _, job, doubt = lines_of(loss)
    assert "may be given again" in heading
    assert job == "    job 7  directory /a"
    assert "may be incomplete" in doubt


VOID = entry("cm1", Kind.IDS_VOID, first=5, last=99, jobs=0)

SERVES = entry("cm2", Kind.SERVES, scheduler="SLURMCTLD")
NOW = int(time.time())


def job(number, fate, user="alice", state="RUNNING"):
    return LostJob(number, user, "", "", str(number), fate, state)


def surveyed(member, *jobs, commands=(), incomplete="", loss=None):
    events = events_of(loss or Loss(NOW, 5, 99), Survey(jobs, commands, incomplete))
    return [{"time": "U", "member": member, "event": event.as_dict()} for event in events]


def test_each_user_gets_the_fate_of_each_job_and_a_finished_job_is_not_lost():
    found = [entry("cm1", Kind.JOB_LOST, job=n, user="", directory="", script="/s") for n in (6, 7)]
    jobs = (job(6, Fate.FINISHED, state="COMPLETED"), job(7, Fate.LOST, "bob"), job(3, Fate.STUCK))
    (loss,) = losses_in([VOID, *found, *surveyed("cm1", *jobs, commands=("scancel 3",)), *found])
    assert [*lines_of(loss), *commands_of([loss])] == [
        "T  cm1  job ids 5 to 99 are void; 1 lost job known",
        "  user alice: finished anyway",
        "    job 6  state COMPLETED  script /s on cm1",
        "  user alice: stuck, until the commands below are typed",
        "    job 3  state RUNNING",
        "  user bob: lost, and must be submitted again",
        "    job 7  state RUNNING  script /s on cm1",
        "Type these lines in this order, as root on the leader. Then run this command again.",
        "    scancel 3",
        "A line that you have typed may still be printed for about two minutes.",
    ]


def test_the_first_survey_says_what_is_lost_and_the_last_one_what_is_left_to_do():
    first = surveyed("cm1", job(7, Fate.LOST), job(3, Fate.STUCK), commands=("scancel 3",))
    later = surveyed("cm2", job(7, Fate.FINISHED), incomplete="it was asked late")
    (loss,) = losses_in([VOID, *first, SERVES, *later])
    assert [one["id"] for one in loss["jobs"]] == [7]
    assert not any(loss[key] for key in ("finished", "stuck", "commands", "incomplete"))


def test_commands_that_no_leader_keeps_up_to_date_are_not_printed():
    stuck = {"commands": ("scancel 3",)}
    for entries in (
        [VOID, *surveyed("cm1", job(3, Fate.STUCK), **stuck), SERVES],
        surveyed("cm1", job(3, Fate.STUCK), **stuck, loss=Loss(NOW - 90_000, 5, 99)),
    ):
        (loss,) = losses_in(entries)
        assert (loss["commands"], loss["stuck"]) == ([], [])


def test_a_leader_may_take_back_that_its_survey_is_complete():
    (loss,) = losses_in([VOID, *surveyed("cm1"), *surveyed("cm1", incomplete="it hung")])
    assert loss["incomplete"] == "it hung"


def test_two_losses_without_void_ids_stay_apart():
    began = [{**entry("cm1", Kind.LOSS_UNKNOWN), "time": stamp_at(NOW + at)} for at in (-9, 1)]
    older = surveyed("cm1", commands=("scancel 3",), loss=Loss(NOW - 10, 0, 0))
    assert [loss["commands"] for loss in losses_in([*began, *older])] == [["scancel 3"], []]


def test_two_losses_that_are_known_only_from_their_surveys_stay_apart():
    newer = surveyed("cm1", commands=("scancel 4",), loss=Loss(NOW, 0, 0))
    older = surveyed("cm1", commands=("scancel 3",), loss=Loss(NOW - 10, 0, 0))
    losses = losses_in([*newer, *older, *newer])
    assert [loss["commands"] for loss in losses] == [["scancel 3"], ["scancel 4"]]
    assert losses[0].keys() == losses_in([VOID])[0].keys()


def test_a_job_that_the_accounting_lacks_shows_that_the_list_is_incomplete():
    found = entry("cm1", Kind.JOB_LOST, job=8, user="bob", directory="", script="")
    (loss,) = losses_in([VOID, found, *surveyed("cm1", job(7, Fate.LOST))])
    assert "accounting lacks" in loss["incomplete"]


def test_a_survey_tells_of_a_loss_that_only_a_dead_member_has_recorded():
    (loss,) = losses_in(surveyed("cm2", job(7, Fate.LOST), incomplete="it was asked late"))
    assert (loss["time"], loss["last_void_id"], len(loss["jobs"])) == (stamp_at(NOW), 99, 1)
    assert loss["incomplete"] == "it was asked late"


def test_a_survey_that_is_too_long_keeps_what_needs_action_and_says_so():
    jobs = [*(job(n, Fate.FINISHED) for n in range(MOST_SURVEYED)), job(5000, Fate.LOST)]
    (loss,) = losses_in([VOID, *surveyed("cm1", *jobs)])
    assert [one["id"] for one in loss["jobs"]] == [5000]
    assert "only the first 1000" in loss["incomplete"]


def test_the_node_of_a_dag_is_not_to_be_submitted_again():
    event = job_lost(LostJob(7, "alice", "", "", dag="/a/d.dag")).as_dict()
    (loss,) = losses_in([VOID, {"time": "U", "member": "cm2", "event": event}])
    _, heading, line, _ = lines_of(loss)
    assert "condor_submit_dag" in heading
    assert line == "    job 7  DAG /a/d.dag"


def test_users_repeat_their_commands_from_a_minute_before_the_last_save():
    known, unknown = losses_in(
        entry("cm1", Kind.LOSS_UNKNOWN, since=repeat_since(StartPlan(1, saved_at=at)))
        for at in (NOW - 5, 0)
    )
    assert f"from {stamp_at(NOW - 65)} to T" in what_to_repeat(known)
    assert "at any time before T" in what_to_repeat(unknown)


def test_a_saved_copy_may_name_a_lost_cancellation_outside_the_void_ids():
    event = job_harmed(Loss(NOW, 5, 99), job(3, Fate.UNDONE, state="removed")).as_dict()
    (loss,) = losses_in([VOID, *[{"time": "U", "member": "cm2", "event": event}] * 2])
    assert ([one["id"] for one in loss["undone"]], loss["jobs"]) == ([3], [])


def test_evidence_of_a_second_run_replaces_the_doubt():
    jobs = (job(2, Fate.MAY_RUN_TWICE), job(3, Fate.MAY_RUN_TWICE), job(3, Fate.RAN_TWICE))
    (loss,) = losses_in([VOID, *surveyed("cm1", *jobs)])
    assert [one["id"] for one in (*loss["may_run_twice"], *loss["ran_twice"])] == [2, 3]


def test_a_job_is_listed_even_if_its_loss_is_in_an_unread_history():
    found = entry("cm1", Kind.JOB_LOST, job=5001, user="alice", directory="", script="")
    found["time"] = stamp_at(1e9)
    void, unknown = (
        entry("cm1", Kind.IDS_VOID, first=10, last=1010),
        entry("cm1", Kind.LOSS_UNKNOWN),
    )
    for older in ([], [void], [unknown]):
        *others, loss = losses_in([*(one | {"time": stamp_at(9e8)} for one in older), found, found])
        assert not any(one["jobs"] for one in others)
        assert next(lines_of(loss)).endswith("cm1  the void job ids are unknown; 1 lost job known")


def test_a_harmed_job_is_listed_even_if_its_loss_is_in_an_unread_history():
    summary, harmed = surveyed("cm1", job(7, Fate.RAN_TWICE))
    (loss,) = losses_in([harmed])
    assert [one["id"] for one in loss["ran_twice"]] == [7]
    assert "the void job ids are unknown" in next(lines_of(loss))
    assert losses_in([harmed, summary]) == losses_in([summary, harmed])
