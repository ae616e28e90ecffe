"""`history --moves`, and the reading of events, on the histories of real elections."""

import pytest

from hadelect.cli.moves import move_line
from hadelect.reports.history.milestones import (
    Mark,
    MemberSource,
    Milestone,
    in_order,
    milestone_of,
)
from hadelect.reports.history.moves import moves_in
from hadelect.reports.history.runs import Answers
from tests.cli.simulated_histories import run_trace
from tests.reports.history.two_leaders import BOTH, FIRST, SECOND, leads, loses_leader


def milestones(entries):
    return in_order(
        filter(None, (milestone_of(e, MemberSource(e["member"], 2e9)) for e in entries))
    )


def moves(story, without=""):
    run = run_trace(story)
    entries = [entry for entry in run.entries if entry["member"] != without]
    answers = Answers(run.present.now, run.present.answered - {without}, {})
    return list(moves_in(milestones(entries), answers))


def test_a_handover_shows_both_members_the_gap_and_the_reason() -> None:
    first, second, _ = moves("story_handover")
    assert (first["from"], first["to"], first["gap_seconds"]) == (None, "cm1", None)
    assert (second["from"], second["to"], second["cause"]) == ("cm1", "cm3", "handover")
    assert 0 < second["gap_seconds"] < 0.1
    assert move_line(second).endswith(" ms without a scheduler  an upgrade")


@pytest.mark.parametrize("without", ["", "cm1"])
def test_after_a_power_cut_the_gap_has_only_an_upper_bound(without: str) -> None:
    """The gap counts from the last time that the others heard the leader."""
    move = moves("table02_passive_to_election_on_silence", without)[-1]
    assert move_line(move).endswith(
        "cm1 -> cm2  gap unknown, at most 3.0 s  no heartbeat from cm1 for 3.0 s"
    )


@pytest.mark.parametrize("answered", [{"cm2"}, {"cm1", "cm2"}])
def test_a_false_alarm_ends_no_leadership(answered) -> None:
    """The history begins while cm1 already leads."""
    ordered = [
        Milestone(97, "cm2", Mark.LOST, 64, other="cm1"),
        Milestone(101, "cm2", Mark.FOLLOWS, 64, other="cm1"),
        Milestone(5000, "cm2", Mark.LOST, 64, other="cm1"),
        Milestone(5003, "cm2", Mark.LEADS, 65),
        Milestone(5003.2, "cm2", Mark.RUNS, 65),
    ]
    (move,) = moves_in(ordered, Answers(6000, frozenset(answered), {}))
    assert (move["from"], move["to"], move["gap_seconds"]) == ("cm1", "cm2", 3.2)


def last_move(*events):
    return list(moves_in(in_order(events), Answers(1000, BOTH, {})))[-1]


def test_a_failed_first_start_after_a_stop_of_the_pool_belongs_to_the_gap() -> None:
    stops = Milestone(90, "cm1", Mark.LEFT, 64, cause="shutdown")
    retry = (Milestone(100.3, "cm2", Mark.ENDED, 65), Milestone(100.5, "cm2", Mark.RUNS, 65))
    move = last_move(*FIRST, stops, *leads(100, "cm2", 65, "cold_start"), *retry)
    assert move["gap_seconds"] == 10.5


def test_a_heartbeat_that_is_dated_before_its_election_shows_no_earlier_leader() -> None:
    move = last_move(loses_leader(9.99), *FIRST)
    assert (move["from"], move["gap_seconds"]) == (None, None)


@pytest.mark.parametrize(
    "lines",
    [
        [
            Milestone(101, "cm2", Mark.LEFT, 65, cause="split_brain", other="cm1"),
            Milestone(110, "cm1", Mark.STARTED, 0),
        ],
        [
            Milestone(99, "cm1", Mark.LEFT, 64, cause="lost_authority"),
            Milestone(105, "cm1", Mark.KILLED_LATE, 64),
            Milestone(110, "cm2", Mark.STARTED, 0),
        ],
    ],
    ids=["crashed", "lost_its_lease"],
)
def test_a_former_leader_does_not_remain_the_leader_after_a_split(lines) -> None:
    move = last_move(*FIRST, *SECOND, *lines)
    assert move["cause"] == "split_brain"
    assert move["term"] is None or move["to"] == "cm2"


def test_the_gap_has_no_upper_bound_if_nobody_saw_the_old_scheduler_end() -> None:
    assert "at least 3.2 s without a scheduler" in move_line(moves("story_all_restarted")[-1])


@pytest.mark.parametrize("story", ["story_handover", "case19_partition_none", "held_paused"])
def test_a_line_with_an_event_is_read_without_its_sentence(story: str) -> None:
    entries = run_trace(story).entries
    reworded = [{**entry, "because": "NEGOTIATOR ended: other words"} for entry in entries]
    before, after = ([(m.at, m.kind, m.other) for m in milestones(e)] for e in (entries, reworded))
    assert len(before) > 5
    assert before == after


@pytest.mark.parametrize(
    "event",
    [
        {"kind": "of_a_later_release"},
        {"kind": []},
        {"kind": "leader_silent", "leader": 7, "silence_ms": 10**400},
        {"kind": "leader_silent", "leader": "\ud800", "silence_ms": "x"},
    ],
)
def test_an_unknown_or_malformed_event_is_skipped_or_sanitised(event) -> None:
    entry = {"time": "2026-01-01T00:00:00.000Z", "role": "ELECTION", "term": 1, "because": ""}
    found = milestone_of({**entry, "event": event}, MemberSource("cm1", 2e9))
    assert (found is not None) == (event["kind"] == "leader_silent")
    assert found is None or found.other in {"", "?"}


def test_the_gap_includes_the_hooks_and_the_last_copy() -> None:
    """The old leader resigns 3 s after its scheduler has ended."""
    ordered = [
        Milestone(10, "cm1", Mark.LEADS, 64),
        Milestone(10, "cm1", Mark.RUNS, 64),
        Milestone(103, "cm1", Mark.LEFT, 64, ended_before=3),
        Milestone(103.1, "cm2", Mark.LEADS, 65),
        Milestone(103.2, "cm2", Mark.RUNS, 65),
        Milestone(104.5, "cm2", Mark.SERVES, 65),
    ]
    *_, move = moves_in(ordered, Answers(200, frozenset({"cm1", "cm2"}), {}))
    assert "3.2 s without a scheduler, first answer after 4.5 s" in move_line(move)


@pytest.mark.parametrize(
    ("cause", "event", "gap"),
    [
        ("notice", {"kind": "leader_died", "heard_ms": 25_000}, "25 s without a scheduler"),
        ("notice", {"kind": "leader_died"}, "at least 100 ms without a scheduler"),
        (
            "resign",
            {"kind": "leader_resigned", "heard_ms": 0},
            "at least 100 ms without a scheduler",
        ),
    ],
)
def test_without_the_leaders_own_line_only_a_dated_notice_gives_the_gap(cause, event, gap) -> None:
    entry = {"time": "1970-01-01T00:01:40.000Z", "role": "ELECTION", "term": 64, "because": ""}
    lost = {**entry, "member": "cm2", "cause": cause, "event": {**event, "leader": "cm1"}}
    boots = Milestone(150, "cm1", Mark.STARTED, 0)
    ordered = [*FIRST, *milestones([lost]), *leads(100.1, "cm2", 65, cause), boots]
    *_, move = moves_in(ordered, Answers(200, BOTH, {}))
    assert f"cm1 -> cm2  {gap}  " in move_line(move)


def test_a_leader_writes_how_long_ago_its_scheduler_ended() -> None:
    found = milestones(run_trace("state_flush_fails").entries)
    assert max(one.ended_before for one in found if one.kind is Mark.LEFT) > 1


def test_failed_starts_on_another_member_belong_to_the_gap() -> None:
    ordered = [
        Milestone(10, "cm1", Mark.LEADS, 64),
        Milestone(10, "cm1", Mark.RUNS, 64),
        Milestone(100, "cm1", Mark.LEFT, 64),
        Milestone(100.1, "cm2", Mark.LEADS, 65),
        Milestone(101.0, "cm2", Mark.RUNS, 65),
        Milestone(101.1, "cm2", Mark.ENDED, 65),
        Milestone(101.2, "cm2", Mark.LEFT, 65),
        Milestone(101.4, "cm1", Mark.LEADS, 128),
        Milestone(101.5, "cm1", Mark.RUNS, 128),
    ]
    found = moves_in(ordered, Answers(200, frozenset({"cm1", "cm2"}), {}))
    assert [move["gap_seconds"] for move in found] == [None, None, 1.5]


def test_the_gap_includes_the_stop_if_an_older_release_has_not_recorded_the_schedulers_end() -> (
    None
):
    run = run_trace("story_handover")
    older = [
        {**entry, "event": {key: one for key, one in entry["event"].items() if key != "ended_ms"}}
        for entry in run.entries
    ]
    found = moves_in(milestones(older), Answers(run.present.now, run.present.answered, {}))
    assert [(one["gap_least_seconds"], one["gap_seconds"]) for one in found][1] == (0.008, 0.048)
