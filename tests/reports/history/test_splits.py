"""A split brain in the histories: the rule, `history --moves`, the timeline and the note."""

import json

import pytest

from hadelect.cli.moves import move_line
from hadelect.core.frozen import replace
from hadelect.had.control.split_watch import CurrentLeader, last_split, notes
from hadelect.had.control.timeline import DAY, MOST_LINES, ReadHistory
from hadelect.reports.history.leaders import Answers, in_order, leaderships
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.moves import moves_in
from hadelect.reports.history.past import Past
from hadelect.system.clock import stamp_at
from tests.cli.simulated_histories import BEGIN, run_trace
from tests.reports.history.two_leaders import (
    BOTH,
    FIRST,
    SECOND,
    leads,
    loses_leader,
    moves,
    splits_in,
)


def mended(at: float) -> list[Milestone]:
    """Return the lines in which both leaders meet, and cm2 steps down."""
    return [
        Milestone(at, "cm1", Mark.RIVAL, 64, cause="split_brain", other="cm2"),
        Milestone(at, "cm2", Mark.LEFT, 65, "yields", "split_brain", "cm1"),
        Milestone(at, "cm2", Mark.FOLLOWS, 64, other="cm1"),
    ]


STOPPED = Milestone(100.5, "cm2", Mark.LEFT, 65, cause="shutdown")
RETURNS = [
    Milestone(200, "cm2", Mark.STARTED, 0),
    Milestone(201, "cm2", Mark.FOLLOWS, 128, other="cm1"),
]


@pytest.mark.parametrize("first", [FIRST, []], ids=["", "led_before_the_first_line"])
@pytest.mark.parametrize(
    ("end", "seconds"),
    [(mended(120), 20), (mended(100.125), 0.125), ([STOPPED, *RETURNS], 0.5), (RETURNS, None)],
    ids=["mended", "short", "stopped", "powered_off"],
)
def test_a_split_is_found_however_it_ends(first, end, seconds) -> None:
    events = [*first, *SECOND, *end]
    assert splits_in(events, active={"cm1": 10}) == [("cm1", seconds)]
    assert [(one["to"], one["gap_seconds"]) for one in moves(events, {"cm1": 10})[-2:]] == [
        ("cm2", 0),
        ("cm1", 0),
    ]


def test_a_split_ends_when_the_first_leader_is_stopped() -> None:
    events = [*FIRST, *SECOND, Milestone(120, "cm1", Mark.LEFT, 64, cause="shutdown")]
    assert splits_in(events) == [("cm2", 20)]
    assert moves(events)[-1]["to"] == "cm2"


def test_a_split_ends_when_the_first_leaders_supervisor_is_killed() -> None:
    killed = [
        Milestone(120, "cm1", Mark.ENDED, 64),
        Milestone(120, "cm1", Mark.LEFT, 64, cause="unfit"),
    ]
    events = [*FIRST, *SECOND, *killed]
    assert splits_in(events) == [("cm2", 20)]
    assert {one["gap_seconds"] for one in moves(events)[1:]} == {0}


@pytest.mark.parametrize("member", sorted(BOTH))
def test_one_history_shows_a_split_in_which_the_leaders_have_met(member: str) -> None:
    events = [one for one in (*FIRST, *SECOND, *mended(120)) if one.member == member]
    assert [one[0] for one in splits_in(events, frozenset({member}))] == ["cm1"]


def test_a_split_that_lasts_has_no_end() -> None:
    line = move_line(moves([*FIRST, *SECOND])[-1])
    assert "cm1 -> cm2  split brain, two schedulers for 15 min so far, on cm1 and cm2" in line


def test_two_leaders_with_one_scheduler_are_no_split() -> None:
    events = [*FIRST, *SECOND[:-1], *mended(120)]
    assert splits_in(events) == []
    assert moves(events)[-1]["to"] == "cm1"


@pytest.mark.parametrize("end", [mended(120), [STOPPED, *RETURNS]], ids=["mended", "stopped"])
@pytest.mark.parametrize("first", [FIRST, []], ids=["", "led_before_the_first_line"])
def test_the_next_failover_has_its_true_gap(first, end) -> None:
    """cm1 loses power long after the split."""
    events = [*first, *SECOND, *end, loses_leader(500, 128), *leads(503, "cm2", 129)]
    events.append(Milestone(600, "cm1", Mark.STARTED, 0))
    last = moves(events)[-1]
    assert (last["from"], last["to"], last["gap_seconds"]) == ("cm1", "cm2", 3)
    led = leaderships(in_order(events), Answers(1000, BOTH, {}))
    assert (led[0].member, led[0].end) == ("cm1", 500)


def test_the_timeline_has_no_gap_under_a_leader_of_many_days() -> None:
    first, _ = leaderships(in_order([*SECOND, *mended(120)]), Answers(1000, BOTH, {}))
    assert (first.member, first.end) == ("cm1", 1000)


@pytest.mark.parametrize("ahead", [-95, -60, -0.5, 60])
@pytest.mark.parametrize(
    ("left", "second"),
    [
        ("handover", [loses_leader(100, cause="handover"), *leads(100, "cm2", 65, "handover")]),
        ("lost_authority", SECOND),
        ("shutdown", leads(130, "cm2", 65, "cold_start")),
    ],
)
def test_a_clock_that_was_wrong_makes_no_split(left: str, second, ahead: float) -> None:
    events = [*FIRST, Milestone(100, "cm1", Mark.LEFT, 64, cause=left)]
    assert splits_in([*events, *(replace(one, at=one.at + ahead) for one in second)]) == []


def test_a_frozen_leader_with_the_higher_term_makes_no_split() -> None:
    wakes = Milestone(200, "cm1", Mark.LEFT, 192, cause="lost_authority")
    assert splits_in([*leads(10, "cm1", 192), *leads(100, "cm2", 129, "cold_start"), wakes]) == []


def test_a_history_that_begins_late_makes_no_split() -> None:
    """cm1 was elected after cm2, but the history no longer has the line of that election."""
    assert splits_in([*SECOND, STOPPED, Milestone(500, "cm1", Mark.LEFT, 128, cause="unfit")]) == []


def test_after_three_leaders_the_last_move_names_the_remaining_one() -> None:
    run = run_trace("fault_everybody_alone_none")
    answers = Answers(run.present.now, run.present.answered, {})
    *_, last = moves_in(in_order(run.milestones({})), answers)
    assert [last["to"]] == list(run.present.running)


def test_a_simulated_split_is_shown_in_the_moves_and_for_a_day_in_a_note() -> None:
    run = run_trace("case19_partition_none")
    now = run.present.now
    *_, begin, end = moves_in(in_order(run.milestones({})), Answers(now, run.present.answered, {}))
    assert "cm1 -> cm2  split brain, two schedulers for 3.4 s, on cm1 and cm2" in move_line(begin)
    assert "cm2 -> cm1  end of the split brain, cm1 remains the leader" in move_line(end)
    known = {
        name: ReadHistory(tuple(json.dumps(one) for one in run.entries if one["member"] == name))
        for name in run.present.answered
    }
    split = last_split(known, CurrentLeader("cm1", BEGIN + 1), now)
    (note,) = notes(split, now)
    assert note == (
        "split brain: cm1 and cm2 both ran a scheduler for 3.4 s, until 2026-01-01T00:00:11Z;"
        " see `hadelect history --moves`"
    )
    assert notes(split, now + DAY) == []
    assert "the shared state may be damaged" in notes(split, now, shares_state=True)[0]


def test_a_split_that_began_before_the_first_line_has_no_length():
    """cm1 has led since second 10, but no line says since when cm2 has led."""
    assert splits_in(mended(120), active={"cm1": 10}) == [("cm1", None)]


def test_a_meeting_without_the_rivals_history_is_only_a_possible_split():
    own = in_order(one for one in (*FIRST, *mended(120)) if one.member == "cm1")
    (split,) = Past(own, Answers(1000, frozenset({"cm1"}), {})).splits
    assert not split.is_certain


def test_a_history_that_lacks_the_end_of_a_stopped_scheduler_makes_no_split():
    answers = Answers(1000, BOTH, {"cm2": 100}, idle=frozenset({"cm1"}))
    assert not Past(in_order([*FIRST, *SECOND]), answers).splits


def test_a_scheduler_that_an_operator_has_stopped_makes_no_split():
    assert not splits_in([*FIRST, Milestone(50, "cm1", Mark.STOPPED, 64), *SECOND, *mended(120)])


@pytest.mark.parametrize(
    ("down", "up", "expected"),
    [(115, 130, [15]), (90, 105, [15]), (105, 115, [20]), (90, 130, [])],
    ids=["at_the_end", "at_the_begin", "in_the_middle", "all_the_time"],
)
def test_a_split_neither_begins_nor_ends_during_a_restart(down, up, expected):
    restart = [Milestone(down, "cm1", Mark.STOPPED, 64), Milestone(up, "cm1", Mark.RUNS, 64)]
    found = splits_in([*FIRST, *restart, *SECOND, *mended(120)], active={"cm1": up})
    assert [seconds for _, seconds in found] == expected


def history(*events):
    line = {"because": "", "role": "LEADER", "term": 64, "member": ""}
    lines = (line | {"time": stamp_at(at), "event": {"kind": kind}} for at, kind in events)
    return ReadHistory(tuple(map(json.dumps, lines)))


def test_the_note_does_not_presume_a_scheduler_on_a_leader_that_is_still_resigning():
    known = {"cm1": history((10, "runs"), (90, "resigns"))}
    known["cm2"] = history((100, "runs"), (110, "ended"))
    assert last_split(known, CurrentLeader("cm1", None, is_idle=True), 121) is None
    assert last_split(known, CurrentLeader("cm1", None), 121).seconds == 10


def test_the_note_has_a_split_whose_remaining_scheduler_is_not_the_leaders():
    """The scheduler of the leader cm1 has ended, and cm2 has not yet given way."""
    known = {"cm1": history((10, "runs"), (120, "ended")), "cm2": history((100, "runs"))}
    split = last_split(known, CurrentLeader("cm1", None, {"cm2": 100}), 121)
    assert (split.seconds, split.is_certain) == (20, True)


def test_the_note_is_withdrawn_unless_its_lines_are_gone():
    (noted,) = Past(in_order([*FIRST, *SECOND, *mended(120)]), Answers(1000, BOTH, {})).splits
    line = {"time": stamp_at(500), "member": "cm2", "because": "", "role": "PASSIVE", "term": 64}

    def note(**other):
        return last_split({"cm1": ReadHistory(), **other}, CurrentLeader("cm1", 10), 1000, noted)

    assert note(cm2=ReadHistory((json.dumps(line),))) is None
    assert note(cm2=ReadHistory((json.dumps(line),) * MOST_LINES)) == noted
    assert note() == noted


@pytest.mark.parametrize(("second_from", "certainties"), [(40, [True]), (49, [False]), (51, [])])
def test_a_split_that_began_before_the_first_line_is_found_without_a_meeting(
    second_from, certainties
):
    events = [
        Milestone(30, "cm1", Mark.STILL_RUNS, 64, other="cm2"),
        Milestone(50, "cm1", Mark.LEFT, 64, cause="shutdown"),
        Milestone(second_from, "cm2", Mark.STILL_RUNS, 65, other="cm1"),
    ]
    found = Past(in_order(events), Answers(1000, BOTH, {})).splits
    assert [one.is_certain for one in found] == certainties
    assert all(one.seconds is None for one in found)


def test_a_leader_whose_only_line_is_a_meeting_makes_the_next_gap_inexact():
    again = [Milestone(200, "cm1", Mark.STARTED, 0), *leads(210, "cm1", 128, "cold_start")]
    last = moves([*leads(100, "cm2", 65, "cold_start"), *mended(120), *again])[-1]
    assert (last["to"], last["gap_is_exact"]) == ("cm1", False)


def test_a_leader_that_has_died_since_its_last_line_does_not_remain_the_leader():
    second = Milestone(100, "cm2", Mark.LEADS, 63, cause="cold_start")
    last_line = Milestone(110, "cm1", Mark.STILL_RUNS, 64, other="cm2")
    gives_way = Milestone(120, "cm2", Mark.LEFT, 63, "yields", "split_brain", "cm1")
    events = [*FIRST, second, last_line, gives_way, Milestone(200, "cm1", Mark.STARTED, 0)]
    assert [(one["to"], one["term"]) for one in moves(events)][-1] == ("cm1", None)


def test_a_possible_split_does_not_hide_a_certain_one_that_ends_with_the_same_run():
    """The runs of cm2 and cm3 began before the first line, and only cm3 has recorded its run."""
    events = [
        Milestone(90, "cm3", Mark.STILL_RUNS, 66, other="cm2"),
        Milestone(91, "cm2", Mark.STILL_RUNS, 65, other="cm3"),
        *leads(100, "cm1", 128),
        Milestone(101, "cm3", Mark.LEFT, 66, "yields", "split_brain", "cm2"),
        Milestone(101.5, "cm2", Mark.LEFT, 65, cause="shutdown"),
    ]
    found = moves_in(in_order(events), Answers(1000, BOTH | {"cm3"}, {"cm1": 100}))
    assert any(one["split"]["is_certain"] for one in found if one["split"])


def all_splits(events):
    return Past(in_order(events), Answers(1000, BOTH, {})).splits


def still_runs(at, member, term):
    return Milestone(at, member, Mark.STILL_RUNS, term, other=min(BOTH - {member}))


def test_a_split_is_found_if_the_crashed_newcomer_had_the_lower_term() -> None:
    alone = [*leads(100, "cm2", 1, "cold_start"), still_runs(108, "cm2", 1)]
    ends = [Milestone(112, "cm2", Mark.STARTED, 0), Milestone(125, "cm1", Mark.ENDED, 64)]
    (split,) = all_splits([*FIRST, *alone, *ends])
    assert (split.begin, split.end, split.is_certain) == (100, 108, True)


def test_a_split_from_before_the_oldest_line_begins_when_both_are_known_to_have_run() -> None:
    (split,) = all_splits([still_runs(40, "cm1", 64), still_runs(50, "cm2", 65), *mended(120)])
    assert (split.begin, split.end, split.seconds) == (50, 120, None)


@pytest.mark.parametrize("is_supervisor_silent", [False, True])
def test_a_short_split_is_in_doubt_if_the_end_may_have_been_written_late(is_supervisor_silent):
    ended = [Milestone(100.1, "cm1", Mark.ENDED, 64)]
    ended += [Milestone(100.1, "cm1", Mark.STUCK, 64)] * is_supervisor_silent
    (split,) = all_splits([*FIRST, *SECOND, *ended, *mended(100.8)])
    assert split.is_certain != is_supervisor_silent


def test_a_run_from_before_the_own_restart_is_no_part_of_a_later_meeting() -> None:
    """cm2 has been elected again, but has started no scheduler."""
    crashed = [*leads(2, "cm2", 1, "cold_start"), Milestone(118.5, "cm2", Mark.STARTED, 0)]
    lost = Milestone(5, "cm1", Mark.LOST, 1, other="cm2", cause="silence")
    elected = Milestone(119, "cm2", Mark.LEADS, 65, cause="cold_start")
    assert not all_splits([*crashed, lost, *FIRST, elected, *mended(120)[1:]])


def test_a_leader_that_starts_its_scheduler_after_a_meeting_has_run_none_before() -> None:
    """The election of cm1 is older than the oldest line."""
    stays = Milestone(119, "cm1", Mark.RIVAL, 64, cause="split_brain", other="cm2")
    yields = Milestone(119, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1")
    later = [Milestone(140, "cm1", Mark.RUNS, 64), Milestone(150, "cm1", Mark.ENDED, 64)]
    assert not any(one.is_certain for one in all_splits([*SECOND, stays, yields, *later]))


@pytest.mark.parametrize("is_restarted", [True, False])
def test_an_operators_stop_shows_that_a_crashed_leaders_scheduler_ran_until_then(is_restarted):
    alone = [*leads(100, "cm2", 1, "cold_start"), still_runs(108, "cm2", 1)]
    stop = [Milestone(120, "cm1", Mark.STOPPED, 64)]
    stop += [Milestone(121, "cm1", Mark.RUNS, 64)] * is_restarted
    crashes = [Milestone(112, "cm2", Mark.STARTED, 0), Milestone(125, "cm1", Mark.STARTED, 0)]
    (split,) = all_splits([*FIRST, *alone, *stop, *crashes])
    assert (split.begin, split.end, split.is_certain) == (100, 108, True)


def test_a_leader_that_nobody_has_seen_since_the_last_election_is_no_predecessor() -> None:
    """cm2 has crashed unnoticed, and the scheduler of cm4 hangs beside that of cm1."""
    events = [
        *leads(10, "cm4", 1, "cold_start"),
        Milestone(20, "cm4", Mark.LEFT, 1, cause="shutdown"),
        Milestone(21, "cm4", Mark.OUTLIVES_LEASE, 1),
        Milestone(30, "cm2", Mark.LEADS, 65, cause="cold_start"),
        *leads(40, "cm1", 64, "cold_start"),
        Milestone(44, "cm3", Mark.LOST, 64, other="cm1", cause="silence"),
        still_runs(45, "cm1", 64),
        Milestone(49, "cm4", Mark.KILLED_LATE, 1, ended_before=0.0),
        *leads(50, "cm3", 130, "cold_start"),
        *(Milestone(60, name, Mark.STARTED, 0) for name in BOTH),
    ]
    found = moves_in(in_order(events), Answers(1000, BOTH | {"cm3", "cm4"}, {"cm3": 50}))
    assert [one["from"] for one in found if one["cause"] == "cold_start"][-1] == "cm1"


@pytest.mark.parametrize(("ended_before", "seconds"), [(0.0, [20]), (12.0, [8]), (22.0, [])])
def test_a_split_ends_with_the_scheduler_of_a_leader_that_is_deposed_later(ended_before, seconds):
    resigns = Milestone(95, "cm1", Mark.RESIGNS, 64)
    yields = Milestone(120, "cm1", Mark.LEFT, 64, cause="split_brain", other="cm2")
    events = [*FIRST, resigns, *SECOND, replace(yields, ended_before=ended_before)]
    assert [one.seconds for one in all_splits(events) if one.is_certain] == seconds
    assert [one["cause"] for one in moves(events)].count("split_brain") == 1


def test_an_overlap_in_mode_none_stays_in_doubt_if_it_looks_like_a_restart_of_the_pool():
    stops = Milestone(120, "cm1", Mark.LEFT, 64, cause="shutdown")
    events = [*FIRST, *leads(100, "cm2", 65, "cold_start"), stops]
    assert not all_splits(events)
    (split,) = all_splits([*events, still_runs(101, "cm2", 65)])
    assert (split.seconds, split.is_certain) == (20, False)


@pytest.mark.parametrize(("heard_at", "term"), [(121, None), (130, 64)])
def test_an_unread_rival_remains_the_leader_only_if_it_was_heard_well_after_the_split(
    heard_at, term
):
    events = in_order([*SECOND, *mended(120)[1:], loses_leader(heard_at, cause="resign")])
    *_, last = moves_in(events, Answers(1000, frozenset({"cm2"}), {}))
    assert (last["to"], last["term"]) == ("cm1", term)


def test_a_split_goes_on_after_a_restart_although_both_leaders_then_crash():
    restart = [Milestone(110, "cm1", Mark.ENDED, 64), Milestone(110.2, "cm1", Mark.RUNS, 64)]
    alone = [still_runs(130, "cm1", 64), still_runs(140, "cm2", 65)]
    crashes = [Milestone(150, name, Mark.STARTED, 0) for name in BOTH]
    (split,) = all_splits([*FIRST, *SECOND, *restart, *alone, *crashes])
    assert (split.begin, split.end, split.seconds) == (100, 130, None)


def test_a_rivals_run_from_before_its_new_election_is_no_part_of_a_meeting() -> None:
    again = [Milestone(118.5, "cm1", Mark.STARTED, 0), Milestone(119, "cm1", Mark.LEADS, 128)]
    assert not all_splits([*FIRST, loses_leader(97), *again, *leads(119, "cm2", 65), *mended(120)])


def test_a_certain_split_does_not_swallow_a_long_doubt_just_before_it():
    restarts = [Milestone(120, "cm1", Mark.LEFT, 64, cause="shutdown"), *leads(121, "cm1", 128)]
    second = [*leads(100, "cm2", 65, "cold_start"), still_runs(101, "cm2", 65)]
    found = all_splits([*FIRST, *second, *restarts, *mended(140)])
    assert [(one.begin, one.is_certain) for one in found] == [(100, False), (121, True)]


def test_an_end_without_a_start_may_be_that_of_a_program_that_was_never_executed():
    events = [*leads(100, "cm2", 65), Milestone(101, "cm1", Mark.ENDED, 64), *mended(102)]
    (split,) = Past(in_order(events), Answers(1000, BOTH, {})).splits
    assert not split.is_certain


def test_a_doubt_about_a_third_leader_does_not_replace_a_certain_split():
    events = [
        Milestone(64, "cm1", Mark.STILL_RUNS, 64, other="cm2"),
        Milestone(65, "cm2", Mark.STILL_RUNS, 65, other="cm1"),
        Milestone(68, "cm3", Mark.LEFT, 2, cause="split_brain", other="cm1"),
        Milestone(68, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1"),
        Milestone(125, "cm1", Mark.STARTED, 0),
    ]
    past = Past(in_order(events), Answers(1000, BOTH | {"cm3"}, {}))
    assert {split.is_certain for split in past.splits} == {True, False}
    assert [split.is_certain for split in past.split_ended_by.values()] == [True]


def certainties_in(events, active):
    return [one.is_certain for one in Past(in_order(events), Answers(1000, BOTH, active)).splits]


def test_an_old_run_beside_an_old_run_that_lasts_is_a_split():
    events = [
        Milestone(30, "cm1", Mark.STILL_RUNS, 64, other="cm2"),
        Milestone(45, "cm1", Mark.LEFT, 64, cause="split_brain"),
    ]
    assert certainties_in(events, {"cm2": 18}) == [True]


def test_the_restart_of_an_old_run_before_another_old_run_is_seen_is_a_doubt():
    events = [
        Milestone(69, "cm1", Mark.STOPPED, 64),
        Milestone(70, "cm1", Mark.RUNS, 64),
        Milestone(70, "cm1", Mark.STILL_RUNS, 64, other="cm2"),
        Milestone(76, "cm2", Mark.STILL_RUNS, 65, other="cm1"),
        Milestone(78, "cm1", Mark.STARTED, 0),
        Milestone(90, "cm2", Mark.LEFT, 65, cause="shutdown"),
    ]
    assert certainties_in(events, {}) == [False]


@pytest.mark.parametrize(("seen_at", "is_certain"), [(115, True), (120, False)])
def test_a_line_just_before_an_exit_may_be_that_of_a_thawed_member(seen_at, is_certain):
    thaw = [
        Milestone(seen_at, "cm1", Mark.STILL_RUNS, 64, other="cm2"),
        Milestone(120, "cm1", Mark.ENDED, 64),
    ]
    assert certainties_in([*FIRST, *SECOND, *thaw], {"cm2": 100}) == [is_certain]


def test_the_proof_of_an_end_says_nothing_about_a_later_term_of_that_member():
    events = [
        Milestone(20, "cm1", Mark.LEFT, 64, cause="shutdown"),
        Milestone(20, "cm2", Mark.LOST, 64, cause="handover", other="cm1"),
        Milestone(20, "cm2", Mark.LEADS, 65, cause="handover"),
        *leads(21, "cm1", 128),
        Milestone(22, "cm2", Mark.RUNS, 65),
        Milestone(26, "cm1", Mark.STILL_RUNS, 128, other="cm2"),
        Milestone(26, "cm2", Mark.STILL_RUNS, 65, other="cm3"),
        Milestone(36, "cm2", Mark.STARTED, 0),
    ]
    assert certainties_in([*FIRST, *events], {"cm1": 21}) == [True]


@pytest.mark.parametrize(("missed", "certainties"), [("cm2", [False]), ("cm3", [])])
def test_the_bare_end_of_an_old_run_is_a_doubt_if_the_other_leader_missed_it(missed, certainties):
    events = [
        Milestone(63, "cm1", Mark.STILL_RUNS, 192, other=missed),
        Milestone(87, "cm1", Mark.STILL_RUNS, 192, other=missed),
        Milestone(89, "cm2", Mark.ENDED, 129),
        Milestone(98, "cm1", Mark.STARTED, 0),
    ]
    assert certainties_in(events, {}) == certainties


@pytest.mark.parametrize(("missed_at", "certainties"), [(64, [False]), (130, [])])
def test_a_new_run_before_a_bare_resignation_is_a_doubt_only_across_a_cut(missed_at, certainties):
    """Without a cut, this is a handover with a wrong clock."""
    events = [
        *leads(63, "cm1", 192),
        Milestone(missed_at, "cm1", Mark.STILL_RUNS, 192, other="cm2"),
        Milestone(68.8, "cm2", Mark.LEFT, 193, cause="shutdown"),
    ]
    assert certainties_in(events, {"cm1": 63}) == certainties


@pytest.mark.parametrize(("rival_ended_at", "is_certain"), [(16, True), (11, False)])
def test_an_old_run_may_have_begun_after_the_end_of_its_rival(rival_ended_at, is_certain):
    events = [
        Milestone(10, "cm1", Mark.STILL_RUNS, 64, other="cm3"),
        Milestone(19, "cm1", Mark.LEFT, 64, cause="shutdown", ended_before=19 - rival_ended_at),
        Milestone(15, "cm2", Mark.STILL_RUNS, 65, other="cm1"),
        Milestone(16.5, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1"),
    ]
    assert certainties_in(events, {}) == [is_certain]


def test_a_reinstalled_member_does_not_remain_the_leader_of_an_old_term():
    events = [
        Milestone(5, "cm2", Mark.LOST, 64, cause="resign", other="cm1", ended_before=0),
        Milestone(53, "cm2", Mark.FOLLOWS, 320, other="cm1", ended_before=0),
        Milestone(60, "cm2", Mark.LEADS, 321, cause="silence"),
        Milestone(61, "cm2", Mark.LEFT, 321, cause="split_brain", other="cm1"),
        Milestone(70, "cm2", Mark.FOLLOWS, 384, other="cm1", ended_before=0),
        Milestone(71, "cm2", Mark.LOST, 384, cause="silence", other="cm1", ended_before=0),
        Milestone(150, "cm1", Mark.STARTED, 0),
    ]
    assert [one["term"] for one in moves(events) if one["to"] == "cm1"] == [None]


def test_nobody_remains_the_leader_at_a_time_before_the_oldest_line():
    events = [
        Milestone(61, "cm2", Mark.STILL_RUNS, 1, other="cm1"),
        Milestone(64, "cm1", Mark.RIVAL, 64, cause="split_brain", other="cm2"),
        Milestone(64, "cm2", Mark.LEFT, 1, cause="split_brain", other="cm1"),
        Milestone(65, "cm1", Mark.LEFT, 64, cause="shutdown", ended_before=25),
    ]
    assert [one["term"] for one in moves(events) if one["to"] == "cm2"] == [None]


def test_the_restart_of_an_old_run_shows_that_it_ran_beside_another_old_run():
    events = [
        Milestone(21, "cm2", Mark.STILL_RUNS, 129, other="cm1"),
        Milestone(24, "cm1", Mark.STOPPED, 128),
        Milestone(24.1, "cm1", Mark.RUNS, 128),
        Milestone(28, "cm2", Mark.STILL_RUNS, 129, other="cm1"),
        Milestone(29, "cm1", Mark.STILL_RUNS, 128, other="cm2"),
        Milestone(32, "cm2", Mark.STARTED, 0),
    ]
    assert certainties_in(events, {"cm1": 24.1}) == [True]
