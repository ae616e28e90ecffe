"""A gap has a lower and an upper bound, and `history --moves` says what is known of it."""

import pytest

from hadelect.cli.moves import move_line
from hadelect.core.frozen import replace
from hadelect.reports.history.milestones import Mark, Milestone
from tests.reports.history.two_leaders import (
    BOTH,
    FIRST,
    SECOND,
    boots,
    leads,
    loses_leader,
    mended,
    moves,
    still_runs,
)

HANDS_OVER = Milestone(97, "cm1", Mark.LEFT, 64, cause="handover")


def bounds(events, answered=BOTH):
    move = moves(events, answered)[-1]
    return move["gap_least_seconds"], move["gap_seconds"], move["gap_is_exact"]


@pytest.mark.parametrize(
    ("end", "expected", "words"),
    [
        ([HANDS_OVER], (3, 3, True), "3.0 s without a scheduler"),
        (
            [loses_leader(97, cause="notice"), *boots(200)],
            (3, 3, True),
            "3.0 s without a scheduler",
        ),
        ([loses_leader(97), *boots(200)], (0, 3, False), "gap unknown, at most 3.0 s"),
        ([loses_leader(97), *boots(99)], (1, 3, False), "1.0 s to 3.0 s without a scheduler"),
        (boots(95), (5, None, False), "at least 5.0 s without a scheduler"),
        (boots(200), (0, None, False), "gap unknown"),
    ],
    ids=["handover", "death_notice", "power_cut", "quick_reboot", "unnoticed", "unknown"],
)
def test_a_gap_has_the_bounds_that_the_lines_prove(end, expected, words):
    events = [*FIRST, *end, *leads(100, "cm2", 65)]
    assert bounds(events) == expected
    assert f"cm1 -> cm2  {words}  " in move_line(moves(events)[-1])


def test_no_gap_is_exact_while_a_head_nodes_history_is_unread():
    follows = Milestone(10, "cm2", Mark.FOLLOWS, 64, other="cm1")
    resigned = replace(loses_leader(100, cause="handover"), ended_before=2.5)
    events = [follows, resigned, *leads(100, "cm2", 65, "handover")]
    assert bounds(events, {"cm2"}) == (0, 2.5, False)
    assert moves(events, {"cm2"})[-1]["from"] == "cm1"


def test_no_gap_is_exact_beside_a_leader_whose_end_nobody_has_noticed():
    """cm2 was started behind a cut, and cm1 may have run until it booted again."""
    first = [*leads(20, "cm2", 65, "cold_start"), Milestone(30, "cm2", Mark.LEFT, 65)]
    again = [*leads(32, "cm2", 129, "cold_start"), *boots(50)]
    assert bounds([*FIRST, *first, *again]) == (0, 2, False)


def test_a_leader_that_has_started_nothing_may_have_run_a_scheduler_for_a_moment():
    between = [Milestone(98, "cm1", Mark.LEADS, 128), Milestone(99, "cm1", Mark.LEFT, 128)]
    assert bounds([*FIRST, HANDS_OVER, *between, *leads(100, "cm2", 129)]) == (1, 3, False)


def test_an_election_does_not_get_the_gap_after_a_later_rival():
    rival = [*leads(110, "cm1", 128), Milestone(120, "cm1", Mark.ENDED, 128)]
    waits = [Milestone(100, "cm2", Mark.LEADS, 65), Milestone(121, "cm2", Mark.RUNS, 65)]
    entries = moves([*FIRST, HANDS_OVER, *rival, *waits], cm2=121)
    assert [one["gap_seconds"] for one in entries if one["to"] == "cm2"] == [None]


def test_the_heartbeats_of_a_resigning_leader_do_not_shorten_the_gap():
    resigns = Milestone(70, "cm1", Mark.RESIGNS, 64)
    assert bounds([*FIRST, resigns, *SECOND, *boots(200)]) == (0, 30, False)


def test_a_leader_that_has_met_its_rival_did_not_end_when_that_rival_lost_it():
    events = [*FIRST, *SECOND, *mended(120), *boots(200), *leads(210, "cm2", 129)]
    assert bounds(events) == (10, 90, False)


def test_a_line_that_only_repeats_the_locks_holder_dates_nothing():
    hearsay = replace(loses_leader(99), ended_before=None)
    events = [*FIRST, loses_leader(70), *boots(90, "cm2"), hearsay, *leads(100, "cm2", 65)]
    assert bounds([*events, *boots(200)]) == (0, 30, False)


def test_a_late_kill_does_not_show_that_its_member_still_led():
    """cm3 has stopped leading before the oldest line, and its scheduler has hung since."""
    left = Milestone(90, "cm1", Mark.LEFT, 65, cause="resign")
    killed = Milestone(95, "cm3", Mark.KILLED_LATE, 64)
    events = [left, killed, *leads(100, "cm2", 129, "resign")]
    assert moves(events, BOTH | {"cm3"})[0]["from"] == "cm1"


def test_of_two_leaders_from_before_the_oldest_line_the_later_one_is_the_predecessor():
    lost = Milestone(40, "cm2", Mark.LOST, 66, other="cm3", cause="silence")
    assert moves([lost, still_runs(50), *boots(51), *leads(60, "cm2", 129)])[-1]["from"] == "cm1"
