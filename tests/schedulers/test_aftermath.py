"""What a loss has done to each job of Slurm. The records follow those of a real power cut."""

import re
import subprocess
import time

import pytest

from hadelect.schedulers.id_range import IdRange
from hadelect.schedulers.machine import ToolResult
from hadelect.schedulers.service import Loss
from hadelect.schedulers.slurm.aftermath import Aftermath
from hadelect.schedulers.slurm.job_lists import JobLists, ListedJob

AT = int(time.time())


def rows(text):
    """Return the fields of each line. A time is given in seconds from the loss."""
    found = []
    for line in text.strip().splitlines():
        number, name, state, *rest = line.split(None, 6)
        times = [one if one == "None" else str(AT + int(one)) for one in rest[:3]]
        found.append([number, name, "alice", state, *times, *rest[3:]])
    return found


def brief(line):
    """Return a line of `lost` as a plain command, without its test of the queue."""
    line = line.partition("  #")[0]
    found = re.fullmatch(
        r"(.*)SLURM_TIME.* -j (\S+) .*xargs -r (?:-\S+ )?(?:sh -c ')?(.*?)'?", line
    )
    if not found:
        return line
    condition, ids, action = found.groups()
    return condition + (action.replace("@", ids) if "@" in action else f"{action} {ids}")


class StandInJobLists:
    """Stands in for `sacct` and `squeue`. A line has: id, name, state, submit, start, end."""

    def __init__(self, records, queue="", directory="/home"):
        self.records, self.queue, self.directory = records, queue, directory
        ids = IdRange(1, 1_000_000, 10_000)
        self.aftermath = Aftermath(JobLists(self), Loss(AT, 20, 10_019), ids, AT - 9)
        self.aftermath.follows_crash = True

    def __call__(self, tool, *words, seconds):
        if tool == "squeue":
            lines = [[*row[:7], "", *(row[7:] or ["None|(null)"])] for row in rows(self.queue)]
            return ToolResult(0, "\n".join(map("|".join, lines)))
        if self.records is None:
            return ToolResult(1, complaint="Connection refused")
        options = dict(re.findall(r"--(\w+)=(\S+)", " ".join(words)))
        ids = options.get("jobs", "").split(",")

        def is_wanted(row):
            is_asked_for = row[3] == "CANCELLED" and row[3] in options.get("state", "")
            return row[0] in ids if ids[0] else row[5] != "None" or is_asked_for

        lines = [[*row, self.directory] for row in filter(is_wanted, rows(self.records))]
        return ToolResult(0, "\n".join(map(options["delimiter"].join, lines)))

    def survey(self):
        survey = self.aftermath.survey(has_accounting=True)
        self.lines, self.commands = survey.commands, list(map(brief, survey.commands))
        self.incomplete = survey.incomplete
        return sorted(f"{job.name} {job.fate}" for job in survey.jobs)


def surveyed(records, queue="", **more):
    """Read the accounting as before a start, then return the stand-in and the jobs' fates."""
    slurm = StandInJobLists(records, queue, **more)
    slurm.aftermath.read_early(lambda: False)
    return slurm, slurm.survey()


VOID = """
20 20 COMPLETED -6 -4 -4
21 21 PENDING -6 None None
22 22 RUNNING -6 -4 None
23 23_[2-4] PENDING -6 None None
24 23_1 FAILED -6 -4 -2
"""
FATES = ["20 finished", "21 lost", "22 lost", "23_1 finished", "23_[2-4] lost"]
MENDED = VOID.replace("PENDING -6 None None", "COMPLETED -6 None -6").replace(
    "RUNNING -6 -4 None", "COMPLETED -6 -4 -4"
)


def test_a_void_job_is_lost_unless_it_has_ended_or_is_from_before_the_ids_began_again():
    slurm, fates = surveyed(VOID)
    assert (fates, slurm.commands, slurm.incomplete) == (FATES, ["sacctmgr show runawayjobs"], "")
    slurm.records = MENDED
    assert (slurm.survey(), slurm.commands) == (FATES, [])
    assert surveyed("25 25 COMPLETED -9000 None -7000")[1] == []


def test_a_later_leader_does_not_take_a_mended_record_for_a_finished_job():
    slurm = StandInJobLists(MENDED)
    assert slurm.survey() == ["20 lost", "21 lost", "22 lost", "23_1 finished", "23_[2-4] lost"]
    assert "only after the start" in slurm.incomplete


def test_a_job_that_a_restore_has_brought_back_is_neither_lost_nor_a_runaway():
    slurm, fates = surveyed("21 21 PENDING -6 None None", "21 21 PENDING -6 None None")
    assert (fates, slurm.commands) == ([], [])


def test_after_a_restore_the_records_of_an_earlier_loss_are_doubted_too():
    slurm = StandInJobLists(MENDED)
    slurm.aftermath.read_early(lambda: False, mended_until=AT - 3)
    assert [fate for fate in slurm.survey() if "finished" in fate] == ["23_1 finished"]


def test_a_job_whose_end_slurmdbd_never_got_is_a_runaway_once_it_has_left_the_queue():
    slurm, _ = surveyed("7 7 RUNNING -90 -80 None", "7 7 COMPLETED -90 -80 -30")
    assert slurm.commands == []
    slurm.queue = ""
    assert (slurm.survey(), slurm.commands) == ([], ["sacctmgr show runawayjobs"])
    slurm.records = "7 7 COMPLETED -90 -80 -80\n10020 10020 RUNNING 5 6 None"
    assert (slurm.survey(), slurm.commands) == ([], [])


def test_only_the_last_run_of_a_requeued_job_counts():
    runs = "20 20 REQUEUED -8 -7 -6\n20 20 COMPLETED -6 -5 -2\n21 21 NODE_FAIL -8 -7 -6"
    slurm, fates = surveyed(runs)
    assert (fates, slurm.commands) == (["20 finished", "21 lost"], [])


def test_a_survey_is_incomplete_if_the_early_read_was_too_late_or_had_no_ids():
    slow, blind = StandInJobLists(""), StandInJobLists("")
    blind.aftermath = Aftermath(JobLists(blind), Loss(AT, 0, 0), IdRange(1, 1_000_000, 10_000))
    for slurm, has_answered in ((slow, True), (blind, False)):
        slurm.aftermath.read_early(lambda: has_answered)  # noqa: B023
        slurm.survey()
        assert slurm.incomplete


@pytest.mark.parametrize("condition", ["afterok:19_*", "aftercorr:19_*", "afternotok:19_6"])
def test_a_job_is_not_cancelled_if_that_would_decide_a_dependency(condition):
    waits = f"12 12 PENDING -60 None None Dependency|{condition}(unfulfilled)"
    slurm, _ = surveyed("9 19_6 COMPLETED -60 -50 -3", f"9 19_6 RUNNING -60 -50 999\n{waits}")
    (command,) = slurm.commands
    assert re.fullmatch("# Only if .*JobId=19 Requeue=1; scontrol requeue 19", command)


def test_a_job_that_has_failed_need_not_run_again_for_its_dependents():
    waits = "12 12 PENDING -60 None None Dependency|afternotok:9(unfulfilled)"
    slurm, _ = surveyed("9 9 FAILED -60 -50 -3", f"9 9 RUNNING -60 -50 999\n{waits}")
    assert slurm.commands == ["scancel 9"]


def test_a_slurmdbd_that_is_down_is_asked_again():
    slurm = StandInJobLists(None)
    with pytest.raises(OSError, match="refused"):
        slurm.aftermath.read_early(lambda: False)
    assert slurm.aftermath.survey(has_accounting=True).is_provisional
    slurm.records = "21 21 PENDING -6 None None"
    assert slurm.survey() == ["21 lost"]


@pytest.mark.parametrize("is_down_at_first", [False, True])
def test_records_that_have_waited_for_a_locked_database_are_added(is_down_at_first):
    slurm = StandInJobLists("20 20 RUNNING -6 -4 None")
    slurm.aftermath.read_early(lambda: False)
    if is_down_at_first:
        slurm.records = None
        assert slurm.survey() == ["20 lost"]
        assert slurm.aftermath.survey(has_accounting=True).is_provisional
    slurm.records = "20 20 COMPLETED -6 -4 -2\n21 21 PENDING -2 None None"
    assert slurm.survey() == ["20 finished", "21 lost"]
    assert not slurm.aftermath.survey(has_accounting=True).is_provisional


def test_records_that_were_mended_before_the_first_survey_change_no_fate():
    slurm = StandInJobLists(VOID)
    slurm.aftermath.read_early(lambda: False)
    slurm.records = MENDED
    assert slurm.survey() == FATES


def test_a_job_that_started_in_the_lost_seconds_may_run_twice():
    records = """
        7 7 RUNNING -60 -50 None
        8 8 COMPLETED -60 -50 -15
        9 9 REQUEUED -60 -50 -15
        13 13_8 RUNNING -60 -3 None
        14 14 RUNNING -60 -4 None
        15 15 COMPLETED -60 -4 -3
        27 13_5 COMPLETED -60 -4 -2"""
    queue = """
        7 7 RUNNING -60 -50 999
        8 8 COMPLETED -60 -50 -15
        9 9 PENDING -15 None None
        13 13_[5-8] PENDING -60 None None
        14 14 FAILED -60 4 5
        15 15 RUNNING -60 4 999"""
    slurm, fates = surveyed(records, queue)
    fates.remove("13_5 stuck")
    assert fates == [f"{name} may_run_twice" for name in ("13_5", "13_8", "14", "15")]
    assert slurm.commands == ["scancel 13_5"]
    slurm.queue = "14 14 COMPLETED -60 4 5\n15 15 COMPLETED -60 4 5"
    assert slurm.survey()[-2:] == ["14 may_run_twice", "15 ran_twice"]


def test_the_dependents_of_a_job_that_only_seems_to_run_are_freed_before_it_is_cancelled():
    records = "11 11 COMPLETED -60 -50 -3\n13 13 COMPLETED -60 -2 -1"
    queue = """
        11 11 RUNNING -60 -50 999
        12 12 PENDING -60 None None Dependency|afterok:11(unfulfilled),afterany:5_*(unfulfilled)
        13 13 PENDING -60 None None Dependency|afterok:11(unfulfilled)
        14 14 PENDING -60 None None Dependency|afterany:11(unfulfilled)"""
    slurm, fates = surveyed(records, queue)
    assert fates == ["11 finished", "11 stuck", "12 stuck", "13 may_run_twice", "13 stuck"]
    assert slurm.commands == [
        "scontrol update JobId=12 Dependency=afterany:5",
        "scancel 13",
        "scancel 11",
    ]


CHAIN = """
    11 11 RUNNING -60 -50 999
    13 13 PENDING -60 None None Dependency|afterok:11(unfulfilled)
    14 14 PENDING -60 None None Dependency|{}:13(unfulfilled)"""


def test_the_next_job_of_a_chain_is_freed_before_the_completed_ones_are_cancelled():
    records = "11 11 COMPLETED -60 -50 -3\n13 13 COMPLETED -60 -2 -1"
    slurm, _ = surveyed(records, CHAIN.format("afterok"))
    assert slurm.commands == ["scontrol update JobId=14 Dependency=", "scancel 13", "scancel 11"]
    again, cancel = surveyed(records, CHAIN.format("afternotok"))[0].commands
    assert re.fullmatch("# Only if they may run again.*JobId=13 Dependency=", again)
    assert cancel == "scancel 11"


def test_the_dependents_of_a_heterogeneous_job_are_found():
    records = "11 11+0 COMPLETED -60 -50 -3\n12 11+1 COMPLETED -60 -50 -3"
    waits = "14 14 PENDING -60 None None Dependency|{}:11(unfulfilled)"
    queue = f"{records.replace('COMPLETED', 'RUNNING')}\n{waits}"
    slurm, _ = surveyed(records, queue.format("afterok"))
    assert slurm.commands == ["scontrol update JobId=14 Dependency=", "scancel 11"]
    (command,) = surveyed(records, queue.format("afternotok"))[0].commands
    assert re.fullmatch("# Only if .*; scontrol requeue 11", command)


FAILED_IN_ACCOUNTING = "11 11 FAILED -60 -50 -3"


def test_a_job_that_may_still_start_is_not_called_stuck():
    either = "afterok:11(unfulfilled)?afterok:9(unfulfilled)"
    queue = f"11 11 RUNNING -60 -50 999\n12 12 PENDING -60 None None Dependency|{either}"
    assert surveyed(FAILED_IN_ACCOUNTING, queue)[0].commands == ["scancel 11"]


@pytest.mark.parametrize("kind", ["afternotok", "afterany"])
def test_a_cancellation_does_not_start_a_completed_job_again(kind):
    queue = f"""
        14 14 PENDING -60 None None Dependency|{kind}:11(unfulfilled)
        12 12 PENDING -60 None None Dependency|{kind}:11(unfulfilled)
        11 11 RUNNING -60 -50 999"""
    records = f"{FAILED_IN_ACCOUNTING}\n12 12 COMPLETED -60 -3 -2\n14 14 COMPLETED -60 -3 -2"
    assert surveyed(records, queue)[0].commands == ["scancel 12,14", "scancel 11"]


def test_a_second_start_is_watched_however_late_it_comes():
    slurm, _ = surveyed("9 9 RUNNING -60 -4 None", "9 9 PENDING -60 None None")
    assert slurm.aftermath.survey(has_accounting=True).is_provisional
    slurm.queue = "9 9 PENDING 2000 None None launch failed requeued held|(null)"
    slurm.survey()
    assert re.fullmatch("# Only if they may run again.*: scontrol release 9", *slurm.commands)
    slurm.queue = ""
    assert not slurm.aftermath.survey(has_accounting=True).is_provisional


def test_a_job_need_not_run_again_for_a_dependent_that_has_completed():
    records = "9 19_6 COMPLETED -60 -50 -3\n12 12 COMPLETED -60 -2 -1"
    waits = "12 12 PENDING -60 None None Dependency|afterok:19_*(unfulfilled)"
    slurm, _ = surveyed(records, f"9 19_6 RUNNING -60 -50 999\n{waits}")
    assert slurm.commands == ["scancel 12", "scancel 19"]


def test_only_a_recent_runaway_record_is_blamed_on_the_loss():
    assert surveyed("7 7 RUNNING -600 -500 None")[0].commands == ["sacctmgr show runawayjobs"]
    assert not surveyed("7 7 RUNNING -9000000 -8000000 None")[0].commands


def test_a_job_stays_named_when_slurm_has_purged_the_one_that_it_waits_for():
    waits = "8 8 PENDING -60 None None DependencyNeverSatisfied|afterok:7(failed)"
    slurm, _ = surveyed("7 7 COMPLETED -60 -50 -3", f"7 7 NODE_FAIL -60 -50 30\n{waits}")
    slurm.queue = waits
    assert slurm.survey() == ["8 stuck"]


def test_only_the_holds_and_the_failed_dependencies_of_the_loss_are_named():
    queue = """
        3 3 FAILED -900 -800 -700
        4 4 PENDING -900 None None DependencyNeverSatisfied|afterok:3(failed)
        5 5 PENDING -900 None None launch failed requeued held|(null)
        6 6 PENDING 5 None None JobHeldUser|(null)
        7 7 NODE_FAIL -60 -50 30
        8 8 PENDING -60 None None DependencyNeverSatisfied|afterok:7(failed)
        10020 19_24 PENDING 5 None None launch failed requeued held|(null)"""
    survey = StandInJobLists(None, queue).aftermath.survey(has_accounting=False)
    assert [job.name for job in survey.jobs] == ["8", "19_24"]
    assert survey.commands[0].startswith("# Only if")
    assert brief(survey.commands[1]).endswith("scontrol release 19")
    assert "no slurmdbd" in survey.incomplete


def test_a_user_cannot_forge_a_record_with_the_name_of_a_directory():
    forged = f"/x\n7|7|bob|COMPLETED|{AT - 60}|{AT - 50}|{AT - 3}|/"
    _, fates = surveyed("21 21 PENDING -6 None None", "7 7 RUNNING -60 -50 9", directory=forged)
    assert fates == ["21 lost"]


def test_a_job_whose_node_has_powered_up_has_run_once():
    assert surveyed("7 7 RUNNING -200 -120 None", "7 7 RUNNING -200 60 3660")[1] == []


CANCELLED = "7 7 CANCELLED -60 None -3"
WAITS = "7 7 PENDING -60 None None"


@pytest.mark.parametrize(
    ("queue", "fates", "commands"),
    [
        (WAITS, ["7 undone"], ["scancel 7"]),
        ("7 7 RUNNING -60 4 999", ["7 undone"], ["scancel 7"]),
        ("7 7 COMPLETED -60 4 5", ["7 undone"], []),
        ("7 7 CANCELLED -60 -3 -3", [], []),
        ("7 7 PENDING 50 None None", [], []),  # The job was requeued, or its id was used again.
    ],
)
def test_a_lost_cancellation_is_named_and_repeated(queue, fates, commands):
    slurm, found = surveyed(CANCELLED, queue)
    assert (found, slurm.commands) == (fates, commands)


def test_a_job_that_was_cancelled_and_requeued_in_the_lost_seconds_stays():
    slurm, fates = surveyed(f"{CANCELLED}\n7 7 PENDING -2 None None", WAITS)
    assert (fates, slurm.commands) == ([], [])


def test_a_cancellation_that_a_restore_has_undone_is_only_named():
    slurm, _ = surveyed(CANCELLED, WAITS)
    slurm.aftermath.follows_crash = False
    assert (slurm.survey(), slurm.commands) == (["7 undone"], [])


@pytest.mark.parametrize("record", ["FAILED -60 -5 -3", "COMPLETED -60 -5 -5"])
def test_a_restore_may_bring_back_a_job_that_had_failed_or_was_lost(record):
    slurm, _ = surveyed(f"7 7 {record}", WAITS)
    slurm.aftermath.follows_crash = False
    assert (slurm.survey(), slurm.commands) == (["7 may_run_twice"], [])


def test_a_cancellation_that_has_waited_for_the_database_is_found():
    slurm = StandInJobLists("", WAITS)
    slurm.aftermath.read_early(lambda: False)
    slurm.records = CANCELLED
    assert slurm.survey() == ["7 undone"]


@pytest.mark.parametrize(("tasks", "ids"), [("1-5%2", "7"), ("1,3-5:2", "7_1,7_3,7_5")])
def test_only_the_cancelled_tasks_of_an_array_are_cancelled_again(tasks, ids):
    queue = "10020 7_1 RUNNING -60 4 999\n7 7_[2-5%2] PENDING -60 None None"
    slurm, fates = surveyed(f"7 7_[{tasks}] CANCELLED -60 None -3", queue)
    assert (fates, slurm.commands) == ([f"7_[{tasks}] undone"], [f"scancel {ids}"])


@pytest.mark.parametrize(("end", "commands"), [("NODE_FAIL", ["scancel 7"]), ("REQUEUED", [])])
def test_a_finished_job_is_cancelled_if_slurm_has_requeued_it_and_not_its_owner(end, commands):
    slurm, _ = surveyed("7 7 COMPLETED -60 -50 -3", "7 7 RUNNING -60 -50 999")
    slurm.queue = "7 7 PENDING 30 None None"
    slurm.records = f"7 7 {end} -60 -50 30\n{slurm.queue}"
    slurm.survey()
    assert slurm.commands == commands


@pytest.mark.parametrize(("submit", "typed"), [(-60, "-r scancel 7"), (500, "-r scancel")])
def test_a_line_that_is_typed_later_spares_a_job_that_was_requeued(submit, typed):
    (line,) = surveyed(CANCELLED, WAITS)[0].lines
    tools = f'squeue() {{ echo 7 {AT + submit}; }}; xargs() {{ echo "$@" $(cat); }}'
    assert subprocess.check_output(["sh", "-c", f"{tools}; {line}"], text=True).strip() == typed


def test_the_cancellation_of_a_heterogeneous_job_that_had_not_started_is_found():
    queue = "7 7+0 PENDING -60 None None\n8 7+1 PENDING -60 None None"
    slurm, fates = surveyed(f"{CANCELLED}\n8 8 CANCELLED -60 None -3", queue)
    assert (fates, slurm.commands) == (["7+0 undone", "7+1 undone"], ["scancel 7"])


@pytest.mark.parametrize("state", ["CONFIGURING", "STOPPED", "REQUEUE_HOLD"])
def test_a_task_in_a_transient_state_is_not_cancelled_with_its_sibling(state):
    queue = f"8 7_1 CONFIGURING -60 4 999\n9 7_2 {state} -60 4 999"
    assert surveyed("8 7_1 CANCELLED -60 None -3", queue)[0].commands == ["scancel 7_1"]


@pytest.mark.parametrize(
    ("record", "follows_crash"), [("CANCELLED -60 None -2", False), ("COMPLETED -60 -2 -1", True)]
)
def test_a_cancellation_that_would_start_an_ended_job_needs_a_decision(record, follows_crash):
    queue = CHAIN.replace("afterok", "afterany").format("afternotok")
    slurm, _ = surveyed(f"11 11 COMPLETED -60 -50 -3\n13 13 {record}", queue)
    slurm.aftermath.follows_crash = follows_crash
    slurm.survey()
    assert re.fullmatch("# Only if the jobs that wait .*: scancel 11", *slurm.commands)


def test_a_mass_cancellation_does_not_compare_each_job_with_all_others(monkeypatch):
    count, compared, are_equal = 200, [], ListedJob.__eq__
    monkeypatch.setattr(ListedJob, "__eq__", lambda *two: compared.append(1) or are_equal(*two))
    ids = range(20_000, 20_000 + count)
    surveyed("\n".join(f"{job} {job} CANCELLED -60 None -3" for job in ids))
    assert len(compared) < 10 * count
