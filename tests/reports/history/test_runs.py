"""Each run of a scheduler has a sure and a possible interval."""

from math import inf

import pytest

from hadelect.reports.history.milestones import Mark, Milestone, in_order
from hadelect.reports.history.runs import leaderships
from tests.reports.history.two_leaders import (
    BOTH,
    FIRST,
    NOW,
    SECOND,
    answers,
    boots,
    leads,
    loses_leader,
    mended,
    still_runs,
)

DEPOSED = Milestone(80, "cm1", Mark.LEFT, 64, cause="lost_authority")


def runs_of_cm1(events, answered=BOTH, **active):
    led = leaderships(in_order(events), answers(answered, **active))
    return [run for one in led if one.member == "cm1" for run in one.runs]


def intervals(events, answered=BOTH, **active):
    runs = (run for run in runs_of_cm1(events, answered, **active) if run.has_run)
    return [((run.sure_from, run.sure_until), (run.may_from, run.may_until)) for run in runs]


def test_the_example_at_the_top_of_the_module():
    first = [Milestone(10, "cm1", Mark.LEADS, 64), Milestone(11, "cm1", Mark.RUNS, 64)]
    events = [*first, still_runs(50), loses_leader(60), *leads(63, "cm2", 65), *boots(90)]
    assert intervals(events) == [((11, 50), (10, 90))]
    assert runs_of_cm1(events)[-1].presumed_until == 60


@pytest.mark.parametrize(
    ("end", "sure_until", "may_until"),
    [
        ([Milestone(80, "cm1", Mark.ENDED, 64)], 80, 80),
        ([Milestone(80, "cm1", Mark.LEFT, 64, cause="handover", ended_before=5)], 75, 75),
        ([Milestone(80, "cm1", Mark.LEFT, 64, cause="handover", ended_before=None)], 10, 80),
        ([Milestone(70, "cm1", Mark.RESIGNS, 64), *boots(90)], 70, 90),
        ([DEPOSED], 10, 80),
        ([DEPOSED, Milestone(81, "cm1", Mark.KILLED_IN_TIME, 64, ended_before=41)], 40, 40),
        ([DEPOSED, Milestone(91, "cm1", Mark.KILLED_LATE, 64, ended_before=1)], 10, 90),
        ([DEPOSED, Milestone(81, "cm1", Mark.OUTLIVES_LEASE, 64)], 10, inf),
        ([DEPOSED, Milestone(81, "cm1", Mark.OUTLIVES_LEASE, 64), *boots(90)], 10, 90),
        ([loses_leader(80), *boots(90)], 10, 90),
        ([loses_leader(80, cause="notice"), *boots(90)], 10, 80),
        ([Milestone(80, "cm1", Mark.FOLLOWS, 65, other="cm2")], 10, 80),
        ([], 10, inf),
    ],
    ids=[
        *("exits", "resigns", "resigns_in_an_old_release", "crashes_while_resigning", "deposed"),
        *("killed_in_time", "killed_late", "hangs", "hangs_until_a_reset", "falls_silent"),
        *("death_notice", "full_disk", "no_line"),
    ],
)
def test_the_lines_about_an_end_bound_it(end, sure_until, may_until):
    assert intervals([*FIRST, *end]) == [((10, sure_until), (10, may_until))]


def test_a_restart_begins_another_run():
    restart = [Milestone(50, "cm1", Mark.STOPPED, 64), Milestone(60, "cm1", Mark.RUNS, 64)]
    expected = [((10, 50), (10, 50)), ((60, NOW), (50, inf))]
    assert intervals([*FIRST, *restart], cm1=60) == expected


def test_a_member_that_answers_shows_a_start_from_before_the_oldest_line():
    assert intervals([], cm1=5) == [((6, NOW), (-inf, inf))]


def test_an_answer_in_whole_seconds_belongs_to_the_run_of_that_second():
    assert intervals(leads(10.9, "cm1", 64), cm1=10) == [((10.9, NOW), (10.9, inf))]


def test_the_evidence_of_one_step_may_come_before_its_other_lines():
    first = [FIRST[0], still_runs(11), Milestone(11, "cm1", Mark.RUNS, 64)]
    killed = Milestone(80, "cm1", Mark.KILLED_IN_TIME, 64, ended_before=40)
    _, run, _ = runs_of_cm1([*first, killed, Milestone(80, "cm1", Mark.ENDED, 64)])
    assert (run.begin, run.sure_until) == (11, 40)


def test_an_answer_from_before_the_last_end_is_no_sign_of_life():
    ended = Milestone(80, "cm1", Mark.ENDED, 64)
    assert intervals([*FIRST, ended], cm1=10) == [((10, 80), (10, 80))]


def test_a_death_notice_says_nothing_about_a_later_term():
    again = [*boots(20), *leads(21, "cm1", 128), loses_leader(22, cause="notice")]
    assert [possible for _, possible in intervals([*FIRST, *again])] == [(10, 20), (21, inf)]


def test_an_unread_member_may_have_run_a_scheduler_at_any_time():
    follows = Milestone(10, "cm2", Mark.FOLLOWS, 64, other="cm1")
    unknown, heard = runs_of_cm1([follows, *SECOND], {"cm2"})
    assert (unknown.may_from, unknown.may_until, unknown.is_presumed) == (-inf, inf, False)
    assert (heard.begin, heard.presumed_until, heard.has_run) == (10, 97, False)


def test_a_leader_whose_only_line_is_a_meeting_goes_on_leading():
    led = leaderships(in_order([*SECOND, *mended(120)]), answers())
    assert [(one.member, one.end) for one in led if one.is_known] == [("cm1", NOW), ("cm2", 120)]
