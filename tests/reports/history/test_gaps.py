"""Gaps and predecessors, where the histories begin late or a leader has left no line of its end."""

import pytest

from hadelect.core.frozen import replace
from hadelect.reports.history.leaders import Answers, in_order
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.past import Past
from tests.reports.history.two_leaders import BOTH, FIRST, leads, loses_leader, moves


def end_of_run_before(at, events):
    run = Past(in_order(events), Answers(1000, BOTH, {})).last_run(at)
    return run.member, run.end


def hearsay(at, member, holder, term):
    """Return the line of a member that knows of the lock's holder only from the lock."""
    return Milestone(at, member, Mark.LOST, term, cause="silence", other=holder, ended_before=None)


def test_hearsay_after_a_restart_does_not_erase_the_last_heartbeat():
    restart = [Milestone(90, "cm2", Mark.STARTED, 0), hearsay(99, "cm2", "cm1", 64)]
    back = Milestone(200, "cm1", Mark.STARTED, 0)
    events = [*FIRST, loses_leader(70), *restart, *leads(100, "cm2", 65), back]
    assert end_of_run_before(100, events) == ("cm1", 70)


def test_a_later_holder_of_the_lock_has_not_run_since_before_the_oldest_line():
    """The election of cm1 is older than the oldest line."""
    crash = [Milestone(10, "cm1", Mark.RUNS, 64), loses_leader(70)]
    back = [Milestone(71, "cm1", Mark.STARTED, 0), hearsay(80, "cm1", "cm2", 65)]
    assert end_of_run_before(100, [*crash, *back, *leads(100, "cm2", 129)]) == ("cm1", 70)


def test_a_gap_that_began_before_the_oldest_line_is_not_exact():
    """While cm1 was frozen, cm2 may have been elected and have run a scheduler."""
    thaw = [
        Milestone(60, "cm1", Mark.LEFT, 64, cause="lost_authority"),
        Milestone(60, "cm1", Mark.KILLED_IN_TIME, 64, ended_before=20),
    ]
    later = [*thaw, Milestone(70, "cm2", Mark.STARTED, 0), *leads(100, "cm2", 129, "cold_start")]
    gaps = [moves(events)[-1] for events in (later, [*FIRST, *later])]
    assert [(gap["gap_seconds"], gap["gap_is_exact"]) for gap in gaps] == [(60, False), (60, True)]


def test_an_unfinished_resignation_beyond_a_split_makes_no_gap_exact():
    """The scheduler of cm1 may have run until the HAD of cm1 started again."""
    resigns = [Milestone(21, "cm1", Mark.RESIGNS, 64), Milestone(90, "cm1", Mark.STARTED, 0)]
    other_side = [*leads(20, "cm2", 65), Milestone(22, "cm2", Mark.LEFT, 65, cause="unfit")]
    move = moves([*FIRST, *resigns, *other_side, *leads(100, "cm1", 128)])[-1]
    assert (move["gap_seconds"], move["gap_is_exact"]) == (78, False)


def test_a_late_kill_does_not_show_that_its_member_still_led():
    """cm3 has stopped leading before the oldest line, and its scheduler has hung since."""
    left = Milestone(90, "cm1", Mark.LEFT, 65, cause="resign")
    killed = Milestone(95, "cm3", Mark.KILLED_LATE, 64)
    assert moves([left, killed, *leads(100, "cm2", 129, "resign")])[0]["from"] == "cm1"


def test_a_gap_is_not_exact_if_the_rival_of_an_old_split_has_left_no_line():
    """Both schedulers began before the oldest line, and cm2 may have run until it crashed."""
    yields = Milestone(30, "cm1", Mark.LEFT, 64, cause="split_brain")
    restart = [Milestone(57, "cm2", Mark.STARTED, 0), *leads(59, "cm2", 193, "cold_start")]
    assert not moves([yields, *restart])[-1]["gap_is_exact"]
    follows = Milestone(20, "cm2", Mark.FOLLOWS, 64, other="cm1")
    assert moves([follows, yields, *restart])[-1]["gap_is_exact"]


def test_a_line_from_the_instant_of_the_start_is_evidence_of_that_run():
    alone = Milestone(10, "cm1", Mark.STILL_RUNS, 64, other="cm2")
    (run,) = Past(in_order([*FIRST, alone]), Answers(1000, BOTH, {})).runs
    assert run.evidence == (alone,)


def test_hearsay_from_before_the_oldest_election_names_no_predecessor():
    events = [hearsay(90, "cm2", "cm3", 5), *leads(100, "cm2", 129)]
    assert moves(events)[-1]["from"] is None


def test_no_gap_is_exact_beside_a_leader_whose_end_nobody_has_noticed():
    """cm2 was started behind a cut, and cm1 may have run until it crashed."""
    first = [*leads(20, "cm2", 65, "cold_start"), Milestone(30, "cm2", Mark.LEFT, 65)]
    again = [*leads(32, "cm2", 129, "cold_start"), Milestone(50, "cm1", Mark.STARTED, 0)]
    assert not moves([*FIRST, *first, *again])[-1]["gap_is_exact"]
    alone = Milestone(25, "cm2", Mark.STILL_RUNS, 65, other="cm1")
    assert not moves([*first, alone, *again])[-1]["gap_is_exact"]


def test_a_move_has_no_gap_if_another_scheduler_began_before_its_own():
    """cm1 is elected again, and starts its scheduler only after a split."""
    waits = [Milestone(20, "cm1", Mark.LEFT, 64), Milestone(22, "cm1", Mark.LEADS, 128)]
    apart = [*leads(40, "cm2", 129), Milestone(50, "cm2", Mark.LEFT, 129)]
    found = moves([*FIRST, *waits, *apart, Milestone(51, "cm1", Mark.RUNS, 128)])
    assert [one["gap_seconds"] for one in found if one["term"] == 128] == [None]


def test_the_predecessor_is_unknown_if_a_later_line_names_a_term_in_between():
    events = [loses_leader(70), *leads(100, "cm2", 193), hearsay(101, "cm1", "cm3", 130)]
    assert moves(events)[-1]["from"] is None


def test_an_old_heartbeat_that_a_frozen_member_reads_late_does_not_erase_its_later_loss():
    wakes = Milestone(70.2, "cm2", Mark.FOLLOWS, 64, other="cm1")
    lost = replace(loses_leader(70), silence=14)
    back = Milestone(99, "cm1", Mark.STARTED, 0)
    events = [*FIRST, wakes, lost, back, *leads(100, "cm2", 65)]
    assert end_of_run_before(100, events) == ("cm1", 70)


def test_a_heartbeat_that_is_dated_before_its_leaders_boot_shows_no_earlier_run():
    boot = Milestone(99.99, "cm1", Mark.STARTED, 0)
    events = [loses_leader(99.98, 128), boot, *leads(100, "cm1", 128, "cold_start")]
    assert moves(events)[-1]["gap_seconds"] is None


def test_a_heartbeat_that_is_read_after_its_leaders_restart_shows_an_earlier_run():
    events = [Milestone(30, "cm1", Mark.STARTED, 0), loses_leader(38), *leads(100, "cm1", 128)]
    assert end_of_run_before(100, events) == ("cm1", 30)


def test_a_member_whose_old_scheduler_hangs_need_not_be_the_predecessor():
    events = [Milestone(99.8, "cm1", Mark.KILLED_LATE, 64), *leads(100, "cm2", 129)]
    first, *_ = moves(events)
    assert (first["from"], first["split"]["members"]) == (None, ["cm1", "cm2"])


def test_a_gap_is_not_exact_if_the_other_side_of_a_split_crashed_at_about_its_begin():
    yields = Milestone(60, "cm2", Mark.LEFT, 1, cause="split_brain", other="cm1")
    back = Milestone(62, "cm1", Mark.STARTED, 0)
    events = [*FIRST, *leads(50, "cm2", 1), loses_leader(59.9), yields, back]
    last = moves([*events, *leads(64, "cm2", 129)])[-1]
    assert (last["gap_seconds"], last["gap_is_exact"]) == (4, False)


def test_of_two_leaders_from_before_the_oldest_line_the_later_one_is_the_predecessor():
    events = [
        Milestone(40, "cm2", Mark.LOST, 66, other="cm3", cause="silence"),
        Milestone(50, "cm1", Mark.STILL_RUNS, 64, other="cm2"),
        Milestone(51, "cm1", Mark.STARTED, 0),
        *leads(60, "cm2", 129),
    ]
    assert moves(events)[-1]["from"] == "cm1"


def test_a_leader_that_has_met_its_rival_did_not_end_when_that_rival_lost_it():
    met = [
        Milestone(50.05, "cm1", Mark.RIVAL, 64, cause="split_brain", other="cm2"),
        Milestone(50.05, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1"),
        Milestone(50.05, "cm2", Mark.FOLLOWS, 64, other="cm1"),
    ]
    split = [replace(loses_leader(44), silence=6), *leads(50, "cm2", 65), *met]
    events = [*FIRST, *split, Milestone(62, "cm1", Mark.STARTED, 0), *leads(67, "cm2", 129)]
    assert end_of_run_before(67, events) == ("cm1", 62)
    assert not moves(events)[-1]["gap_is_exact"]


@pytest.mark.parametrize("missed_at", [20, 75])
def test_no_gap_is_exact_if_a_missed_head_node_may_have_led_until_its_next_start(missed_at):
    """The line about cm2 is from an earlier run of the same leader, or from the next run."""
    events = [
        *FIRST,
        Milestone(missed_at, "cm1", Mark.STILL_RUNS, 64 if missed_at < 60 else 128, other="cm2"),
        Milestone(30, "cm1", Mark.ENDED, 64),
        Milestone(30.1, "cm1", Mark.RUNS, 64),
        Milestone(60, "cm1", Mark.LEFT, 64, cause="shutdown"),
        *leads(70, "cm1", 128, "cold_start"),
        Milestone(80, "cm2", Mark.STARTED, 0, cause="boot"),
    ]
    past = Past(in_order(events), Answers(1000, BOTH, {}))
    assert not past.is_gap_exact(*past.runs[-2:])


@pytest.mark.parametrize("kind", [Mark.STILL_RUNS, Mark.RIVAL])
def test_no_gap_is_exact_after_a_leader_that_missed_a_head_node_whose_history_is_unread(kind):
    events = [
        *FIRST,
        Milestone(50, "cm1", kind, 64, other="cm3"),
        Milestone(60, "cm1", Mark.LEFT, 64, cause="shutdown"),
        Milestone(60, "cm2", Mark.LOST, 64, cause="handover", other="cm1"),
        *leads(60.5, "cm2", 65, "handover"),
    ]
    for unread, is_exact in (((), True), (("cm3",), False)):
        past = Past(in_order(events), Answers(1000, BOTH, {}, unread=frozenset(unread)))
        assert past.is_gap_exact(*past.runs) is is_exact
