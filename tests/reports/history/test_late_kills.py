"""What the old leader's evidence says about a failover in which cm2 starts at 100."""

import json

import pytest

from hadelect.admin.monitor.failures import Limits, Present, What, find
from hadelect.cli.moves import move_line
from hadelect.core.frozen import replace
from hadelect.had.control.split_watch import ClockReading, pause_in
from hadelect.had.control.timeline import ReadHistory
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.runs import Leadership
from hadelect.reports.history.splits import Split
from hadelect.system.clock import stamp_at
from tests.reports.history.two_leaders import (
    BOTH,
    FIRST,
    SECOND,
    leads,
    loses_leader,
    moves,
    splits_in,
)

ANY_AGE = pytest.mark.parametrize("first", [FIRST, []], ids=["", "led_before_the_first_line"])
WAKES = Milestone(200, "cm1", Mark.LEFT, 64, cause="lost_authority")
BOOTS = [Milestone(300, "cm1", Mark.STARTED, 0), Milestone(301, "cm1", Mark.READY, 0)]


def killed(kind: Mark, at: float, written: float = 201) -> list[Milestone]:
    return [WAKES, Milestone(written, "cm1", kind, 64, ended_before=written - at)]


def still_runs(*times: float, without: str = "cm2") -> list[Milestone]:
    return [Milestone(at, "cm1", Mark.STILL_RUNS, 64, other=without) for at in times]


def lengths(events, answered=BOTH):
    """Return the remaining leader and the length of each split. cm2 goes on running."""
    since = {one.member: one.at for one in events if (one.member, one.kind) == ("cm2", Mark.RUNS)}
    return [(one.remaining.member, one.seconds) for one in splits_in(events, answered, **since)]


def takeover(events) -> str:
    return move_line(next(one for one in moves(events, cm2=100) if one["to"] == "cm2"))


@ANY_AGE
@pytest.mark.parametrize("written", [199, 201])
@pytest.mark.parametrize(("at", "seconds"), [(118, 18), (100.25, 0.25), (99.5, None)])
def test_a_late_kill_is_a_split_however_short(first, written, at, seconds) -> None:
    events = [*first, *SECOND, *killed(Mark.KILLED_LATE, at, written)]
    assert lengths(events) == [("cm2", seconds)]
    assert "cm1 -> cm2  split brain, two schedulers may have run" in takeover(events)


@ANY_AGE
@pytest.mark.parametrize("doubt", [[], [Milestone(200.5, "cm1", Mark.OUTLIVES_LEASE, 64)]])
def test_a_kill_in_time_gives_the_true_gap(first, doubt) -> None:
    events = [*first, *SECOND, *doubt, *killed(Mark.KILLED_IN_TIME, 99.5)]
    assert lengths(events) == []
    assert "500 ms without a scheduler" in takeover(events)


@pytest.mark.parametrize(
    "after",
    [
        leads(202, "cm1", 128),
        [loses_leader(97), *leads(210, "cm2", 65)],
        [loses_leader(200.5, cause="resign"), *leads(200.5, "cm2", 65, "resign")],
    ],
    ids=["same_member", "much_later", "with_proof"],
)
def test_a_late_kill_before_the_next_start_is_no_split(after) -> None:
    assert lengths([*FIRST, *killed(Mark.KILLED_LATE, 200), *after]) == []


@ANY_AGE
@pytest.mark.parametrize(
    "old", [[], BOOTS, [WAKES], [*still_runs(99, without="cm3"), *BOOTS], [*still_runs(50), *BOOTS]]
)
def test_without_evidence_the_gap_is_unknown(first, old) -> None:
    events = [*first, *SECOND, *old]
    assert lengths(events, BOTH if old else frozenset({"cm2"})) == []
    assert not old or "gap unknown" in takeover(events)


@ANY_AGE
@pytest.mark.parametrize(("times", "words"), [((99.9,), "may have run"), ((100, 116), "for")])
def test_a_reset_does_not_hide_a_split(first, times, words) -> None:
    events = [*first, *SECOND, *still_runs(*times), *BOOTS]
    assert lengths(events) == [("cm2", None)]
    assert f"split brain, two schedulers {words}" in takeover(events)


def test_a_later_crash_does_not_move_the_begin_of_a_split() -> None:
    yields = Milestone(107, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1")
    events = [*FIRST, *SECOND, *still_runs(106), yields, *BOOTS]
    found = find(events, Present(1000, BOTH, {}, {}, {}, {}), Limits(4.6, 1800))
    assert [one.begin for one in found if one.what is What.TWO_SCHEDULERS] == [100]


def test_a_successors_note_that_the_old_leader_is_missing_makes_no_split() -> None:
    line = Milestone(100.1, "cm2", Mark.STILL_RUNS, 65, other="cm1")
    assert lengths([*FIRST, *SECOND, line, *BOOTS]) == []


def test_a_split_with_a_second_leader_that_has_just_booted_is_found() -> None:
    stopped = Milestone(120, "cm1", Mark.LEFT, 64, cause="shutdown")
    second = leads(100, "cm2", 65, "cold_start")
    assert lengths([*FIRST, *still_runs(110), *second, stopped]) == [("cm2", 20)]


@ANY_AGE
@pytest.mark.parametrize("end", [[], BOOTS], ids=["lasts", "reset"])
def test_a_kill_that_fails_is_a_possible_split_until_the_machine_is_reset(first, end) -> None:
    failed = [replace(WAKES, at=97.5), Milestone(97.6, "cm1", Mark.OUTLIVES_LEASE, 64)]
    line = takeover([*first, *SECOND, *failed, *end])
    assert "two schedulers may have run" in line
    assert ("so far" in line) == (not end)


def test_a_kill_that_fails_hides_no_outage_while_the_machine_is_off() -> None:
    failed = [WAKES, Milestone(200.1, "cm1", Mark.OUTLIVES_LEASE, 64)]
    events = [*FIRST, *failed, *BOOTS, *leads(304, "cm2", 65)]
    (outage,) = find(events, Present(1000, BOTH, {"cm2": 304}, {}, {}, {}), Limits(4.6, 1800))
    assert outage.what is What.NO_SCHEDULER
    assert outage.text.startswith("no scheduler is known to have run for 104 s")


@pytest.mark.parametrize("behind", [40, 20, 0])
def test_a_paused_machine_makes_one_split_while_its_clock_is_corrected(behind) -> None:
    own = [*FIRST, Milestone(99.5, "cm1", Mark.ENDED, 64), replace(WAKES, at=100)]
    record = Milestone(150, "cm2", Mark.RIVAL_WAS_PAUSED, 65, other="cm1", ended_before=10.5)
    events = [*(replace(one, at=one.at + behind) for one in own), *SECOND, record]
    assert lengths(events) == [("cm2", 39.5)]


@pytest.mark.parametrize(
    ("ahead", "read_at", "has_booted", "is_recorded"),
    [
        (-40, 15, False, True),
        (0, 15, False, False),
        (-40, 105, False, False),
        (-40, 15, True, False),
    ],
)
def test_only_a_clock_that_was_behind_at_the_kill_shows_a_pause(
    ahead, read_at, has_booted, is_recorded
) -> None:
    boot = {"time": stamp_at(105), "member": "cm1", "because": "", "role": "PRE", "term": 0}
    history = ReadHistory((json.dumps({**boot, "cause": "boot"}),) * has_booted, ahead=ahead)
    split = Split(Leadership("cm1", 50, [64]), Leadership("cm2", 100, [65]), 100, 140, WAKES)
    assert bool(pause_in(split, history, ClockReading(read_at), 150)) == is_recorded
    assert not pause_in(split, history, ClockReading(read_at, ahead), 150), "it was always wrong"


@pytest.mark.parametrize("ahead", [{"cm1": -18, "cm2": 0}, {"cm1": 0, "cm2": 18}])
def test_a_paused_machine_does_not_turn_earlier_failovers_into_splits(ahead) -> None:
    written = [
        *(*FIRST, Milestone(99.5, "cm1", Mark.ENDED, 64), replace(WAKES, at=100), *SECOND),
        *(Milestone(200, "cm2", Mark.LEFT, 65), *leads(201, "cm1", 128, "handover")),
        *(
            loses_leader(297, 128),
            *leads(300, "cm2", 129),
            Milestone(299.5, "cm1", Mark.ENDED, 128),
        ),
        Milestone(330, "cm2", Mark.RIVAL_WAS_PAUSED, 129, other="cm1", ended_before=12.5),
    ]
    read = [replace(one, at=one.at - ahead[one.member], ahead=ahead[one.member]) for one in written]
    assert lengths(read) == [("cm2", 17.5)]
    assert [one["gap_seconds"] for one in moves(read)[1:3]] == [0.5, 1]
