"""`hadelect lost` reads the events of the members' histories."""

from hadelect.cli.lost import lines_of, losses_in
from hadelect.core.texts.log_events import Kind, logged


def entry(member, kind, **fields):
    return {"time": "T", "member": member, "event": logged(kind, **fields).as_dict()}


def test_each_job_stands_below_the_start_that_lost_it():
    job = {"job": 7, "user": "alice", "directory": "", "script": "/lost-jobs/7.sh"}
    entries = [
        entry("cm1", Kind.JOB_LOST, **job),  # The line before it was rotated away.
        entry("cm1", Kind.IDS_VOID, first=5, last=10_007, jobs=1),
        entry("cm2", Kind.IDS_VOID, first=10_008, last=20_007, jobs=0),
        entry("cm1", Kind.JOB_LOST, **job),
        entry("cm1", Kind.STARTS),
    ]
    assert [line for loss in losses_in(entries) for line in lines_of(loss)] == [
        "T  cm1  job ids 5 to 10007 are void; 1 lost job known",
        "  job 7  user alice  directory unknown  script /lost-jobs/7.sh on cm1",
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


def test_the_old_leader_may_name_a_job_later_and_twice():
    job = {"job": 7, "user": "alice", "directory": "", "script": "/7.sh"}
    entries = [
        entry("cm1", Kind.IDS_VOID, first=1, last=4, jobs=0),
        entry("cm2", Kind.IDS_VOID, first=5, last=10_007, jobs=0),
        *[entry("cm1", Kind.JOB_LOST, **job)] * 2,
    ]
    assert [len(loss["jobs"]) for loss in losses_in(entries)] == [0, 1]
    assert list(lines_of(losses_in(entries)[1]))[-1].endswith("script /7.sh on cm1")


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
    heading, job = lines_of(loss)
    assert "may be given again" in heading
    assert job == "  job 7  user alice  directory /a  script unknown"
