"""A split brain in the histories: the rule, `history --moves` and the note in `status`."""

import json

import pytest

from hadelect.cli.moves import move_line
from hadelect.core.frozen import replace
from hadelect.had.control.split_watch import CurrentLeader, last_split, notes
from hadelect.had.control.timeline import DAY, MOST_LINES, ReadHistory
from hadelect.reports.history.milestones import Mark, Milestone, in_order
from hadelect.reports.history.moves import moves_in
from hadelect.system.clock import stamp_at
from tests.cli.simulated_histories import BEGIN, run_trace
from tests.reports.history.two_leaders import (
    BOTH,
    FIRST,
    SECOND,
    boots,
    leads,
    loses_leader,
    mended,
    moves,
    splits_in,
    still_runs,
)

ANY_AGE = pytest.mark.parametrize("first", [FIRST, []], ids=["", "led_before_the_first_line"])
STOPPED = Milestone(100.5, "cm2", Mark.LEFT, 65, cause="shutdown")
RETURNS = [*boots(200, "cm2"), Milestone(201, "cm2", Mark.FOLLOWS, 128, other="cm1")]


def shown(found):
    return [(one.remaining.member, one.seconds, one.is_certain) for one in found]


@ANY_AGE
@pytest.mark.parametrize(
    ("end", "seconds"),
    [(mended(120), 20), (mended(100.125), 0.125), ([STOPPED, *RETURNS], 0.5), (RETURNS, None)],
    ids=["mended", "short", "stopped", "powered_off"],
)
def test_a_split_is_found_however_it_ends(first, end, seconds) -> None:
    """The scheduler of cm1 runs all the time, so even a short run of cm2 was surely beside it."""
    events = [*first, *SECOND, *end]
    assert shown(splits_in(events, cm1=10)) == [("cm1", seconds, True)]
    last_two = moves(events, cm1=10)[-2:]
    assert [(one["to"], one["gap_seconds"]) for one in last_two] == [("cm2", 0), ("cm1", 0)]


@pytest.mark.parametrize(("overlap", "is_certain"), [(0.5, False), (2, False), (2.5, True)])
def test_an_overlap_is_certain_only_if_the_clocks_cannot_explain_it(overlap, is_certain) -> None:
    events = [*FIRST, *SECOND, Milestone(100 + overlap, "cm1", Mark.ENDED, 64)]
    assert shown(splits_in(events, cm2=100)) == [("cm2", overlap, is_certain)]
    assert moves(events, cm2=100)[-1]["to"] == "cm2"


@ANY_AGE
@pytest.mark.parametrize("old", [[], boots(300), [still_runs(50), *boots(300)]])
def test_an_ordinary_failover_is_no_split(first, old) -> None:
    successor_misses_it = still_runs(100.1, "cm2", 65)
    assert not splits_in([*first, *SECOND, successor_misses_it, *old], cm2=100)


@pytest.mark.parametrize("member", sorted(BOTH))
def test_one_history_shows_a_possible_split_if_the_leaders_have_met(member: str) -> None:
    events = [one for one in (*FIRST, *SECOND, *mended(100.1)) if one.member == member]
    assert shown(splits_in(events, {member})) == [("cm1", None, False)]


def test_two_leaders_that_meet_before_the_second_start_may_have_run_two_schedulers() -> None:
    events = [*FIRST, *SECOND[:-1], *mended(120)]
    assert shown(splits_in(events, cm1=10)) == [("cm1", None, False)]
    assert moves(events, cm1=10)[-1]["to"] == "cm1"


def test_late_news_of_a_leader_that_has_handed_over_is_no_split() -> None:
    stops = [
        Milestone(100, "cm1", Mark.LEFT, 64, cause="shutdown"),
        loses_leader(100, 64, "handover"),
    ]
    assert not splits_in([*FIRST, *stops, *leads(100, "cm2", 65), *mended(101)[1:]])


def test_a_meeting_is_reported_even_if_the_rivals_lines_of_that_time_are_gone() -> None:
    found = splits_in([*FIRST, *SECOND, *mended(120), mended(200)[0], *boots(300, "cm2")], cm1=10)
    assert [(one.end, one.is_certain) for one in found] == [(120, True), (200, False)]


def test_a_rival_whose_lines_are_gone_may_have_led_again_after_its_handover() -> None:
    takes_over = [loses_leader(100, 64, "handover"), *leads(100, "cm2", 65)]
    meets = Milestone(120, "cm2", Mark.RIVAL, 65, cause="split_brain", other="cm1")
    assert shown(splits_in([*FIRST, *takes_over, meets, *boots(300)], cm2=100)) == [
        ("cm2", None, False)
    ]


def test_two_ends_without_their_starts_are_no_split() -> None:
    killed = Milestone(30, "cm2", Mark.KILLED_IN_TIME, 65, ended_before=15)
    deposed = Milestone(30, "cm2", Mark.LEFT, 65, cause="lost_authority")
    assert not splits_in([deposed, killed, Milestone(80, "cm1", Mark.ENDED, 128)])


def test_the_end_of_a_hung_scheduler_does_not_disprove_a_later_meeting() -> None:
    has_ended = Milestone(10, "cm1", Mark.READY, 64, other="cm2")
    assert splits_in([*FIRST, has_ended, mended(120)[0]], {"cm1"}, cm1=10)


def test_a_split_without_a_known_end_has_lasted_until_the_meeting() -> None:
    (split,) = splits_in([*FIRST, *SECOND, still_runs(105, "cm2", 65), mended(120)[0]], cm1=10)
    assert (split.begin, split.end, split.seconds) == (100, 120, None)


def test_an_answer_does_not_date_a_split_whose_other_start_was_not_read() -> None:
    (split,) = splits_in([still_runs(110, "cm2", 65), *mended(120)], cm1=10)
    assert (split.begin, split.seconds, split.is_certain) == (110, None, True)


def test_an_unread_winner_of_a_split_is_no_new_leader() -> None:
    follows = [
        Milestone(at, "cm2", Mark.FOLLOWS, term, other="cm1") for at, term in ((10, 64), (120, 128))
    ]
    found = moves([follows[0], *SECOND, mended(120)[1], follows[1]], {"cm2"})
    assert [one["to"] for one in found] == ["cm1", "cm2", "cm1"]


def test_a_split_that_lasts_has_no_end() -> None:
    line = move_line(moves([*FIRST, *SECOND], cm1=10, cm2=100)[-1])
    assert "cm1 -> cm2  split brain, two schedulers for 15 min so far, on cm1 and cm2" in line


def test_a_history_that_lacks_the_end_of_a_stopped_scheduler_makes_no_split():
    assert not splits_in([*FIRST, *SECOND], cm2=100)


@ANY_AGE
@pytest.mark.parametrize("end", [mended(120), [STOPPED, *RETURNS]], ids=["mended", "stopped"])
def test_the_next_failover_has_its_true_gap(first, end) -> None:
    """cm1 loses power long after the split."""
    events = [*first, *SECOND, *end, loses_leader(500, 128), *leads(503, "cm2", 129), *boots(600)]
    last = moves(events, cm2=503)[-1]
    assert (last["from"], last["to"], last["gap_seconds"]) == ("cm1", "cm2", 3)


@pytest.mark.parametrize("ahead", [-95, -60, -0.5, 60])
def test_a_wrong_clock_makes_no_split_of_a_handover(ahead: float) -> None:
    second = [loses_leader(100, cause="handover"), *leads(100, "cm2", 65, "handover")]
    events = [*FIRST, Milestone(100, "cm1", Mark.LEFT, 64, cause="handover")]
    events += [replace(one, at=one.at + ahead) for one in second]
    assert not splits_in(events, cm2=100 + ahead)


def test_the_proof_of_an_end_says_nothing_about_a_later_term_of_that_member():
    handover = [
        Milestone(20, "cm1", Mark.LEFT, 64, cause="shutdown"),
        loses_leader(20, 64, "handover"),
    ]
    both = [*leads(20, "cm2", 65, "handover"), *leads(21, "cm1", 128), still_runs(26, "cm2", 65)]
    found = splits_in([*FIRST, *handover, *both, *boots(36, "cm2")], cm1=21)
    assert shown(found) == [("cm1", None, True)]


def test_the_proof_of_an_end_says_nothing_about_a_later_use_of_the_same_term():
    handover = [
        Milestone(20, "cm1", Mark.LEFT, 64, cause="shutdown"),
        loses_leader(20, 64, "handover"),
        *leads(20, "cm2", 65, "handover"),
    ]
    without_record = [*boots(30), *leads(31, "cm1", 64, "cold_start")]
    found = splits_in([*FIRST, *handover, *without_record], cm1=31, cm2=20)
    assert [(one.begin, one.is_certain) for one in found] == [(31, True)]


def test_the_end_of_a_hung_scheduler_says_nothing_about_the_runs_before_it():
    hangs = [Milestone(121, "cm2", Mark.OUTLIVES_LEASE, 65), Milestone(130, "cm2", Mark.READY, 64)]
    has_ended = Milestone(130, "cm1", Mark.READY, 64, other="cm2")
    found = splits_in([*FIRST, *SECOND, *mended(120), *hangs, has_ended], cm1=10)
    assert [one.begin for one in found] == [100]


def test_the_end_of_a_hung_scheduler_says_nothing_about_the_next_one_that_hangs():
    first = [Milestone(97, "cm1", Mark.OUTLIVES_LEASE, 64), *boots(98)]
    waits = [
        Milestone(99, "cm2", Mark.LEADS, 65, cause="silence"),
        Milestone(100, "cm2", Mark.READY, 65, other="cm1"),
        Milestone(100, "cm2", Mark.RUNS, 65),
    ]
    again = [*leads(200, "cm1", 128), still_runs(250, "cm1", 128)]
    hangs = [Milestone(260, "cm1", Mark.OUTLIVES_LEASE, 128), *boots(270)]
    found = splits_in([*FIRST, *first, *waits, *again, *hangs], cm2=100)
    assert [(one.begin, one.is_certain) for one in found] == [(200, True)]


def test_a_certain_split_does_not_begin_with_an_earlier_doubt():
    """The election of cm2 is not in the lines, so it may have come long after second 10."""
    restart = [Milestone(100, "cm2", Mark.STOPPED, 65), Milestone(101, "cm2", Mark.RUNS, 65)]
    found = splits_in([*FIRST, *restart, *mended(120)], cm1=10)
    assert [(one.begin, one.seconds, one.is_certain) for one in found] == [(101, None, True)]


def test_a_split_lasts_until_the_meeting_although_one_start_is_not_in_the_lines():
    restart = [Milestone(110, "cm1", Mark.ENDED, 64), Milestone(119, "cm1", Mark.RUNS, 64)]
    yields = Milestone(120, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1")
    found = splits_in([*FIRST, *restart, yields], cm1=119)
    assert [one.end for one in found] == [120]


@pytest.mark.parametrize(
    ("down", "up", "expected"),
    [(115, 130, 15), (90, 105, 15), (105, 115, 20), (90, 130, None)],
    ids=["at_the_end", "at_the_begin", "in_the_middle", "all_the_time"],
)
def test_a_split_neither_begins_nor_ends_during_a_restart(down, up, expected):
    restart = [Milestone(down, "cm1", Mark.STOPPED, 64), Milestone(up, "cm1", Mark.RUNS, 64)]
    found = splits_in([*FIRST, *restart, *SECOND, *mended(120)], cm1=up)
    assert [(one.seconds, one.is_certain) for one in found] == [(expected, expected is not None)]
    assert moves([*FIRST, *restart, *SECOND, *mended(120)], cm1=up)[-1]["to"] == "cm1"


@pytest.mark.parametrize(("ended_before", "seconds"), [(0.0, [20]), (12.0, [8]), (22.0, [])])
def test_a_split_ends_with_the_scheduler_of_a_leader_that_is_deposed_later(ended_before, seconds):
    resigns = Milestone(95, "cm1", Mark.RESIGNS, 64)
    yields = Milestone(120, "cm1", Mark.LEFT, 64, cause="split_brain", other="cm2")
    events = [*FIRST, resigns, *SECOND, replace(yields, ended_before=ended_before)]
    assert [one.seconds for one in splits_in(events, cm2=100) if one.is_certain] == seconds
    assert [one["cause"] for one in moves(events, cm2=100)].count("split_brain") == 1


def test_a_split_from_before_the_oldest_line_begins_when_both_are_known_to_have_run() -> None:
    (split,) = splits_in([still_runs(40), still_runs(50, "cm2", 65), *mended(120)])
    assert (split.begin, split.end, split.seconds, split.is_certain) == (50, 120, None, True)


@pytest.mark.parametrize(("ended_at", "expected"), [(120, [("cm2", 20, False)]), (101, [])])
def test_an_old_run_with_only_its_end_in_the_lines_may_have_run_until_then(ended_at, expected):
    assert (
        shown(splits_in([Milestone(ended_at, "cm1", Mark.ENDED, 64), *SECOND], cm2=100)) == expected
    )


def test_a_leader_that_has_died_since_its_last_line_does_not_remain_the_leader():
    second = Milestone(100, "cm2", Mark.LEADS, 63, cause="cold_start")
    gives_way = Milestone(120, "cm2", Mark.LEFT, 63, "yields", "split_brain", "cm1")
    last = moves([*FIRST, second, still_runs(110), gives_way, *boots(200)])[-1]
    assert (last["to"], last["term"]) == ("cm1", None)


def test_after_three_leaders_the_last_move_names_the_remaining_one() -> None:
    run = run_trace("fault_everybody_alone_none")
    *_, last = moves_in(in_order(run.milestones({})), run.present.answers)
    assert [last["to"]] == list(run.present.running)


def test_a_simulated_split_is_shown_in_the_moves_and_for_a_day_in_a_note() -> None:
    run = run_trace("case19_partition_none")
    now = run.present.now
    *_, begin, end = moves_in(in_order(run.milestones({})), run.present.answers)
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


def history(*events):
    line = {"because": "", "role": "LEADER", "term": 64, "member": ""}
    lines = (line | {"time": stamp_at(at), "event": {"kind": kind}} for at, kind in events)
    return ReadHistory(tuple(map(json.dumps, lines)))


def test_the_note_has_a_split_whose_remaining_scheduler_is_not_the_leaders():
    """The scheduler of the leader cm1 has ended, and cm2 has not yet given way."""
    known = {"cm1": history((10, "runs"), (120, "ended")), "cm2": history((100, "runs"))}
    split = last_split(known, CurrentLeader("cm1", None, {"cm2": 100}), 121)
    assert (split.seconds, split.is_certain) == (20, True)


def test_the_note_is_withdrawn_unless_its_lines_are_gone():
    (noted,) = splits_in([*FIRST, *SECOND, *mended(120)], cm1=10)
    line = {"time": stamp_at(500), "member": "cm2", "because": "", "role": "PASSIVE", "term": 64}

    def note(**other):
        return last_split({"cm1": ReadHistory(), **other}, CurrentLeader("cm1", 10), 1000, noted)

    assert note(cm2=ReadHistory((json.dumps(line),))) is None
    assert note(cm2=ReadHistory((json.dumps(line),) * MOST_LINES)) == noted
    assert note() == noted
