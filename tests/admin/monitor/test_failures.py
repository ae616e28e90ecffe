"""What the monitor finds in histories, among them those that the real election writes."""

import json
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.admin.monitor import memory
from hadelect.admin.monitor.failures import (
    CLOCKS_APART,
    Limits,
    PoolFailure,
    Present,
    What,
    find,
    incidents,
    may_be_true,
    merged,
    silent_head_nodes,
)
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Cause
from hadelect.reports.faults.fault import Fault, FaultSeverity
from hadelect.reports.history.milestones import (
    Mark,
    MemberSource,
    Milestone,
    in_order,
    milestone_of,
)
from hadelect.reports.history.moves import moves_in
from tests.cli.simulated_histories import run_trace

RELEASED = Path(__file__).parents[2] / "formats/history-1"
LIMITS = Limits(bound=3.53, missing=1800)

# These traces have only maintenance, or failures from which the pool recovers as promised.
HARMLESS = (
    "case03_leader_daemon_crashes",
    "case03_leader_machine_lost",
    "case06_primary_returns",
    "case19_partition_majority",
    "case21_leader_daemon_frozen",
    "fault_handed_over_and_back",
    "fault_frozen_while_the_leader_died_none",
    "fault_standby_upgraded",
    "state_handover",
    "story_a_wiped_voter",
    "story_clean_stop",
    "story_handover",
)
FAILURES = {
    "case10_leader_hears_a_leader": {What.TWO_SCHEDULERS},
    "case16_order_of_the_list": {What.FLAPPING},
    "case19_partition_none": {What.TWO_SCHEDULERS},
    "fault_awake_in_turn_none": {What.TWO_SCHEDULERS},
    "fault_everybody_alone": {What.NO_SCHEDULER},
    "fault_hook_hangs": {What.HOOK},
    "fault_unkillable_handover": {What.STOP_FAILED},
    "reboot_while_another_is_missing": {What.NO_SCHEDULER},
    "reload_lease_back_and_forth": {What.NO_SCHEDULER},  # Its lease is longer than LIMITS allows.
    "state_flush_fails": {What.REPLICATION},
    "fault_state_read_only": {What.DISK, What.NO_SCHEDULER},
    "story_all_restarted": {What.NO_SCHEDULER},
    "story_fence_command": {What.HOOK, What.NO_SCHEDULER},
    "story_hung_controllee": {What.PROBE, What.UNFIT},
    "story_restart_limit": {What.UNFIT},
    "story_witness": {What.NO_SCHEDULER},
    "table09_leader_yields_to_a_senior": {What.TWO_SCHEDULERS},
}


@pytest.mark.ci
@pytest.mark.parametrize("story", [*HARMLESS, *FAILURES])
def test_the_monitor_finds_exactly_the_failures_of_a_trace(story: str) -> None:
    """Overlaps and gaps are also compared with what the simulated machines did."""
    run = run_trace(story)
    found = {failure.what for failure in run.failures(LIMITS)}
    assert found == FAILURES.get(story, set())
    assert (What.TWO_SCHEDULERS in found) == (run.overlap > 0)
    if What.NO_SCHEDULER in found:
        assert run.longest_gap > LIMITS.bound


def test_a_start_that_has_waited_for_a_hung_scheduler_is_no_split_brain() -> None:
    found = {one.what for one in run_trace("shared_waits_for_a_hung_scheduler").failures(LIMITS)}
    assert found == {What.STOP_FAILED, What.NO_SCHEDULER}


def test_a_crash_that_no_other_member_records_is_an_outage_of_an_unknown_length() -> None:
    """The only other head node is drained, and so does not stand for election."""
    (outage,) = run_trace("story_drain").failures(LIMITS)
    assert outage.text.startswith("no member has recorded when the scheduler on cm2 ended")
    assert outage.is_doubtful


@pytest.mark.parametrize("ahead", [-60.0, 60.0])
def test_a_wrong_clock_makes_no_second_scheduler_if_the_first_was_proven_dead(ahead: float) -> None:
    found = run_trace("case03_leader_daemon_crashes").failures(LIMITS, {"cm2": ahead})
    assert What.TWO_SCHEDULERS not in {failure.what for failure in found}


def test_a_released_history_is_read() -> None:
    """Release 0.1.0 wrote this history during a start, a reload, a handover and a drain."""
    source = MemberSource("10.77.0.1:51450", now=2e9)
    entries = [json.loads(line) for line in RELEASED.read_text().splitlines()]
    events = [event for entry in entries if (event := milestone_of(entry, source))]
    assert [event.kind for event in events] == [
        Mark.STARTED,
        Mark.READY,
        Mark.STATE_WELL,
        Mark.LEADS,
        Mark.RUNS,
        Mark.NAMED,
        Mark.LEFT,
        Mark.FOLLOWS,
    ]
    assert not find(events, present(events[-1].at + 1, "10.77.0.2:51450"), LIMITS)


@pytest.mark.parametrize(
    ("because", "kind"),
    [
        ("NEGOTIATOR runs", Mark.RUNS),
        ("NEGOTIATOR runs, pid 4711", Mark.RUNS),
        ("NEGOTIATOR ended: exit code 1", Mark.ENDED),
        ("stop_failed: it does not die; nobody starts before it is dead", Mark.STUCK),
        ("stops its controllee, in favour of cm2:1: disk swap (alice)", Mark.NAMED),
        ("cm2:1 leads term 65", Mark.FOLLOWS),
        ("the probe of NEGOTIATOR failed: exit code 1", Mark.PROBE_FAILED),
        ("the probe of NEGOTIATOR tells nothing: exit code 127", Mark.PROBE_FAILED),
        ("NEGOTIATOR hangs: 3 probes in a row failed (exit code 1)", Mark.PROBE_FAILED),
        ("NEGOTIATOR is well again", Mark.PROBE_PASSED),
        ("HAD_POST_START failed: exit code 1", Mark.HOOK_FAILED),
        ("the state directory does not take writes: No space left on device", Mark.DISK_FAILED),
        ("the state directory takes writes again", Mark.DISK_WORKS),
        ("its copy of the state is well: 64.4", Mark.STATE_WELL),
        ("the newest state cannot be had from cm1:1: no answer", Mark.STATE_BEHIND),
        ("state 64.9 is out of reach, and 64.4 here is too old", Mark.STATE_BEHIND),
        ("its last state may be nowhere else; it resigns all the same: x", Mark.STATE_LOST),
        ("drained by an operator: NEGOTIATOR runs", None),
        ("reload: HAD_LEASE_DURATION: 1 -> 10.0, applied (SIGHUP)", None),
    ],
)
def test_the_sentences_of_old_histories_keep_their_meaning(because: str, kind: Mark | None) -> None:
    entry = {"time": "2026-01-01T00:00:00.000Z", "role": "LEADER", "term": 64, "because": because}
    event = milestone_of(entry, MemberSource("cm1:1", now=2e9))
    assert (event.kind if event else None) is kind


def test_a_long_reason_stays_whole() -> None:
    """A program says at the end of its output what is wrong."""
    because = f"HAD_PRE_START failed: exit code 1: {'word ' * 400}no such device"
    entry = {"time": "2026-01-01T00:00:00.000Z", "role": "LEADER", "term": 64, "because": because}
    event = milestone_of(entry, MemberSource("cm1:1", now=2e9))
    assert event is not None
    present = Present(event.at, frozenset({"cm1:1"}), {"cm1:1": 0.0}, {}, {}, {})
    assert [one.text for one in find([event], present, LIMITS)] == [f"cm1:1: {because}"]


# --- Any events ---

NAMES = st.sampled_from(["cm1", "cm2", "cm3"])
ANY_EVENTS = st.lists(
    st.builds(
        Milestone,
        at=st.integers(0, 5000).map(float),
        member=NAMES,
        kind=st.sampled_from(Mark),
        term=st.integers(0, 5),
        cause=st.sampled_from(["", *(cause.value for cause in Cause)]),
        text=st.sampled_from(["", "its deadline passed"]),
        other=NAMES,
    ),
    max_size=25,
)


@pytest.mark.full
@given(ANY_EVENTS, st.sets(NAMES), st.sets(NAMES))
def test_any_events_give_failures_that_can_be_stored_and_are_announced_once(
    events: list[Milestone], running: set[str], gone: set[str]
) -> None:
    """Histories may lack lines, and clocks may be wrong."""
    now = present(5000, *running - gone, missing=dict.fromkeys(gone, 4000.0))
    found = find(events, now, LIMITS)
    for one in found:
        assert 0 <= one.begin <= (5000 if one.end is None else one.end) <= 5000
    json.dumps(list(moves_in(in_order(events), now.answers)), allow_nan=False)
    known = memory.compare((), found, 5000)
    told = memory.mark_announced(known, known)
    again = memory.compare(told, find(events, now, LIMITS), 5000)
    assert not [one for one in again if one.news]
    full = memory.Memory(0, events=tuple(events), known=told)
    assert msgspec.json.decode(msgspec.json.encode(full), type=memory.Memory) == full


# --- Single events ---


def present(now: float, *running: str, missing: dict[str, float] | None = None) -> Present:
    """Return the pool at `now`. `missing` says when each silent member has last answered."""
    gone = missing or {}
    return Present(
        now=now,
        answered=frozenset({"cm1", "cm2", "cm3"} - gone.keys()),
        running=dict.fromkeys(running, now - 1),
        last_seen=gone,
        missing=dict.fromkeys(gone, "no answer in time"),
        ahead={},
    )


def at(when: float, member: str, kind: Mark, term: int = 64, **more: str) -> Milestone:
    return Milestone(when, member, kind, term, **more)


def kinds_and_times(failures: list[PoolFailure]) -> list[tuple[What, float, float | None]]:
    return [(one.what, one.begin, one.end) for one in failures]


def test_a_lost_leader_without_a_successor_is_an_outage_since_it_was_lost() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(200, "cm2", Mark.LOST, other="cm1", cause="silence"),
    ]
    found = find(events, present(300, missing={"cm1": 200}), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, 200, None)]
    assert "No answer from cm1" in found[0].text


def test_a_new_pool_without_a_scheduler_is_a_failure_only_after_a_while() -> None:
    events = [at(100, "cm1", Mark.STARTED, 0), at(100, "cm1", Mark.READY, 0)]
    missing = {"cm2": 0.0, "cm3": 0.0}
    assert not find(events, present(110, missing=missing), LIMITS)
    found = find(events, present(200, missing=missing), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, 100, None)]
    assert kinds_and_times(find([], present(200), LIMITS)) == [(What.NO_SCHEDULER, 200, None)]


def test_a_leader_that_only_the_others_reach_is_no_failure() -> None:
    events = [at(100, "cm1", Mark.RUNS)]
    assert not find(events, present(300, "cm1", missing={"cm1": 299}), LIMITS)


def test_a_history_that_is_read_later_can_disprove_an_outage() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(200, "cm1", Mark.LEFT, cause="handover"),
        at(260, "cm2", Mark.RUNS, 66),
    ]
    assert kinds_and_times(find(events, present(300, "cm2", missing={"cm3": 290}), LIMITS)) == [
        (What.NO_SCHEDULER, 200, 260)
    ]
    late = [at(200, "cm3", Mark.RUNS, 65), at(260, "cm3", Mark.LEFT, 65, cause="handover")]
    assert not find([*events, *late], present(300, "cm2"), LIMITS)


@pytest.mark.parametrize(
    ("end", "outages"),
    [
        ([at(260, "cm1", Mark.LOST, 65, other="cm2", cause="handover")], []),
        ([], []),
        ([at(230, "cm1", Mark.LOST, 65, other="cm2", cause="silence")], [(230, 260)]),
        ([at(199.95, "cm1", Mark.LOST, 65, other="cm2", cause="silence", silence=3)], [(200, 260)]),
    ],
)
def test_a_leader_without_a_readable_history_is_an_outage_only_once_it_is_silent(
    end, outages
) -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(200, "cm1", Mark.LEFT, cause="handover"),
        at(200, "cm1", Mark.FOLLOWS, 65, other="cm2"),
        *end,
        at(260, "cm1", Mark.LEADS, 128),
        at(260, "cm1", Mark.RUNS, 128),
    ]
    found = find(events, present(300, "cm1", missing={"cm2": 260}), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, *outage) for outage in outages]


def test_a_successor_that_fails_at_once_makes_no_orderly_stop_of_the_pool() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(200, "cm1", Mark.LEFT, cause="shutdown"),
        at(200.1, "cm2", Mark.LEADS, 65, cause="handover"),
        at(200.2, "cm2", Mark.RUNS, 65),
        at(200.5, "cm2", Mark.ENDED, 65),
        *(at(500, member, Mark.STARTED) for member in ("cm1", "cm2")),
        at(515, "cm1", Mark.LEADS, 128, cause="cold_start"),
        at(515, "cm1", Mark.RUNS, 128),
    ]
    found = find(events, present(600, "cm1"), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, 200, 515)]


def test_a_standby_that_has_waited_all_the_time_makes_no_orderly_stop_of_the_pool() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(199.5, "cm2", Mark.LOST, other="cm1", cause="silence"),
        at(200, "cm1", Mark.LEFT, cause="shutdown"),
        at(500, "cm1", Mark.STARTED),
        at(515, "cm1", Mark.LEADS, 128, cause="cold_start"),
        at(515, "cm1", Mark.RUNS, 128),
    ]
    found = find(events, present(600, "cm1"), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, 200, 515)]


def test_a_failed_first_start_hides_no_outage_after_the_leaders_stop() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(200, "cm1", Mark.LEFT, cause="shutdown"),
        at(200.1, "cm2", Mark.LOST, other="cm1", cause="handover"),
        at(230, "cm2", Mark.LEADS, 65, cause="cold_start"),
        at(230, "cm2", Mark.RUNS, 65),
        at(230.5, "cm2", Mark.ENDED, 65),
        at(231, "cm2", Mark.RUNS, 65),
    ]
    found = find(events, present(600, "cm2"), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, 200, 231)]


def test_an_orderly_stop_of_all_members_is_no_failure_if_the_pool_starts_in_time() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(200, "cm1", Mark.LEFT, cause="shutdown"),
        # cm2 is stopped right after this event.
        at(200.01, "cm2", Mark.LOST, cause="handover", other="cm1"),
        at(500, "cm1", Mark.STARTED),
        at(501, "cm2", Mark.STARTED),
        at(515, "cm1", Mark.LEADS, 128, cause="cold_start"),
        at(515, "cm1", Mark.RUNS, 128),
    ]
    assert not find(events, present(600, "cm1"), LIMITS)
    assert not find(events[:5], present(510), LIMITS)  # The pool is still starting.
    assert kinds_and_times(find(events[:5], present(560), LIMITS)) == [
        (What.NO_SCHEDULER, 200, None)
    ]
    there = [event for event in events if (event.member, event.kind) != ("cm2", Mark.STARTED)]
    found = find(there, present(600, "cm1"), LIMITS)
    assert kinds_and_times(found) == [(What.NO_SCHEDULER, 200, 515)]


def test_an_overlap_is_a_failure_only_if_it_exceeds_the_doubt_about_the_clocks() -> None:
    events = [
        at(100, "cm1", Mark.RUNS),
        at(150, "cm2", Mark.RUNS, 65),
        at(170, "cm1", Mark.LEFT, cause="unfit"),
    ]
    found = find(events, present(300, "cm2"), LIMITS)
    assert (What.TWO_SCHEDULERS, 150, 170) in kinds_and_times(found)
    doubted = [Milestone(e.at, e.member, e.kind, e.term, cause=e.cause, doubt=30) for e in events]
    assert What.TWO_SCHEDULERS not in {one.what for one in find(doubted, present(300), LIMITS)}


def test_a_failed_stop_is_over_when_its_member_is_well_and_has_no_scheduler() -> None:
    events, now = [at(100, "cm2", Mark.STUCK)], present(300, "cm1")
    assert kinds_and_times(find(events, now, LIMITS)) == [(What.STOP_FAILED, 100, None)]
    idle = replace(now, idle=frozenset({"cm2"}))
    assert kinds_and_times(find(events, idle, LIMITS)) == [(What.STOP_FAILED, 100, 100)]
    unfit = replace(idle, faults=(Fault("stop_failed", FaultSeverity.DEGRADED, "words", "cm2"),))
    assert kinds_and_times(find(events, unfit, LIMITS)) == [(What.STOP_FAILED, 100, None)]


def test_a_leader_whose_history_was_deleted_has_run_while_it_was_followed() -> None:
    events = [at(10, "cm2", Mark.FOLLOWS, other="cm1"), at(97, "cm2", Mark.LOST, other="cm1")]
    events += [at(100, "cm2", Mark.RUNS, 65), at(105, "cm2", Mark.LEFT, 65)]
    events += [at(105, "cm2", Mark.FOLLOWS, other="cm1"), at(106, "cm1", Mark.STARTED, 0)]
    found = find([*events, at(107, "cm1", Mark.RUNS, 128)], present(300, "cm1"), LIMITS)
    assert not found


def test_a_term_from_before_the_history_is_not_called_0() -> None:
    events = [at(150, "cm2", Mark.RUNS, 65), at(170, "cm1", Mark.LEFT, 0, cause="unfit")]
    found = find(events, present(300, "cm2"), LIMITS)
    (text,) = [one.text for one in found if one.what is What.TWO_SCHEDULERS]
    assert text.endswith("on cm1 (term unknown) and cm2 (term 65)")


def test_a_split_on_a_shared_state_says_what_may_be_damaged() -> None:
    events = [at(150, "cm2", Mark.RUNS, 65), at(170, "cm1", Mark.LEFT, 0, cause="unfit")]
    found = find(events, replace(present(300, "cm2"), shares_state=True), LIMITS)
    (text,) = [one.text for one in found if one.what is What.TWO_SCHEDULERS]
    assert "the shared state may be damaged" in text


def test_a_handover_that_does_not_reach_the_named_member_is_a_failure() -> None:
    named = at(100, "cm1", Mark.NAMED, other="cm2")
    elsewhere = [
        named,
        at(101, "cm1", Mark.LEFT, cause="handover", text="disk swap"),
        at(102, "cm1", Mark.FOLLOWS, 66, other="cm3"),
    ]
    (found,) = find(elsewhere, present(105, "cm3"), LIMITS)
    assert found.text == "cm1 began to hand over to cm2, but cm3 took over (disk swap)"
    lost = [named, at(101, "cm1", Mark.LEFT, cause="lost_authority", text="too few acked")]
    (found,) = find(lost, present(104, "cm3"), LIMITS)
    assert (
        found.text
        == "cm1 began to hand over to cm2, but lost the leadership too early: too few acked"
    )


def test_a_replication_fault_is_a_failure_only_if_it_lasts() -> None:
    behind = at(100, "cm2", Mark.STATE_BEHIND, text="the replication daemon does not answer")
    assert not find([behind, at(110, "cm2", Mark.STATE_WELL)], present(300, "cm1"), LIMITS)
    found = find([behind, at(200, "cm2", Mark.STATE_WELL)], present(300, "cm1"), LIMITS)
    assert kinds_and_times(found) == [(What.REPLICATION, 100, 200)]
    assert kinds_and_times(find([behind], present(300, "cm1"), LIMITS)) == [
        (What.REPLICATION, 100, None)
    ]


def test_the_time_between_short_replication_faults_is_no_failure() -> None:
    def found(*faults: tuple[int, int]):
        events = [at(begin, "cm2", Mark.STATE_BEHIND) for begin, _ in faults]
        events += [at(end, "cm2", Mark.STATE_WELL) for _, end in faults]
        return find(events, present(400, "cm1"), LIMITS)

    assert not found((100, 105), (200, 205), (300, 305))
    (failure,) = found((100, 140), (200, 240))
    assert kinds_and_times([failure]) == [(What.REPLICATION, 100, 240)]
    assert failure.text.endswith(" (2 times, for 80 s in all)")


def test_a_member_is_a_failure_only_if_it_is_missing_for_long() -> None:
    assert not find([], present(2000, "cm1", missing={"cm3": 1000}), LIMITS)
    found = find([], present(3000, "cm1", missing={"cm3": 1000}), LIMITS)
    assert kinds_and_times(found) == [(What.MEMBER_MISSING, 1000, None)]


def test_the_slowest_and_the_fastest_clock_are_named() -> None:
    """The clock of the monitor's own machine does not matter."""
    now = present(100, "cm1")
    clocks = {"cm1": 60.0, "cm2": 60.0 + CLOCKS_APART, "cm3": 61.0}
    told = Present(now.now, now.answered, now.running, {}, {}, clocks)
    (found,) = find([], told, LIMITS)
    assert found.text.startswith("the clocks of cm1 and cm2 are 2.0 s apart")


def test_a_pause_is_a_failure_after_an_hour() -> None:
    """A scheduler that is stopped during the pause is no second failure."""
    run = run_trace("held_paused")
    present = replace(run.present, running={}, paused_since=run.present.now - 3000, paused="why")
    assert not [f for f in find(run.milestones({}), present, LIMITS) if f.what is What.PAUSED]
    present = replace(present, paused_since=run.present.now - 3700)
    found = {failure.what: failure for failure in find(run.milestones({}), present, LIMITS)}
    assert found[What.PAUSED].text == "nobody takes over: why"
    assert What.NO_SCHEDULER not in found or found[What.NO_SCHEDULER].end is not None


def failed_starts(member: str, *times: float) -> list[Milestone]:
    lives = ((0, Mark.RUNS), (0.005, Mark.ENDED))
    return [at(when + later, member, kind) for when in times for later, kind in lives]


def test_a_start_that_dies_at_once_is_no_recovery() -> None:
    """The outage stays one failure, even if the leader is lost between two attempts."""
    events = [at(0, "cm1", Mark.RUNS), at(100, "cm1", Mark.ENDED)]
    events += failed_starts("cm1", 101, 109, 125)
    assert kinds_and_times(find(events, present(126), LIMITS)) == [(What.NO_SCHEDULER, 100, None)]
    events += [at(135, "cm2", Mark.LOST, other="cm1", cause="silence"), at(138, "cm2", Mark.RUNS)]
    assert kinds_and_times(find(events, present(200, "cm2"), LIMITS)) == [
        (What.NO_SCHEDULER, 100, 138)
    ]


def test_a_crash_loop_at_the_first_start_is_an_outage_since_the_first_exit() -> None:
    events = [*failed_starts("cm1", *range(100, 117, 2)), at(117, "cm1", Mark.RUNS)]
    assert kinds_and_times(find(events, present(200, "cm1"), LIMITS)) == [
        (What.NO_SCHEDULER, 100.005, 117)
    ]


def test_only_the_time_outside_a_pause_is_an_outage() -> None:
    events = [at(0, "cm1", Mark.RUNS), at(90, "cm1", Mark.PAUSED), at(100, "cm1", Mark.ENDED)]
    paused = replace(present(160, "cm1"), paused_since=90)
    assert not find([*events, at(150, "cm1", Mark.RUNS)], paused, LIMITS)
    events.append(at(200, "cm1", Mark.UNPAUSED))
    assert not find(events, present(201), LIMITS)
    assert not find([*events, at(201, "cm1", Mark.RUNS)], present(300, "cm1"), LIMITS)
    (late,) = find([*events, at(230, "cm1", Mark.RUNS)], present(300, "cm1"), LIMITS)
    assert "for 30 s outside a pause" in late.text


@pytest.mark.ci
def test_the_lines_of_a_real_pause_are_understood() -> None:
    entries = [*run_trace("held_paused").entries, *run_trace("held_disabled").entries]
    kinds = {
        event.kind for entry in entries if (event := milestone_of(entry, MemberSource("cm1", 2e9)))
    }
    assert {Mark.PAUSED, Mark.UNPAUSED, Mark.GIVEN_UP} <= kinds


def test_the_first_change_of_leader_after_resume_lost_is_not_counted_as_flapping() -> None:
    events = [at(when, "cm1", Mark.LEADS, cause="silence") for when in (100, 200, 300, 400)]
    (found,) = find([*events, at(199, "cm2", Mark.GIVEN_UP)], present(500, "cm1"), LIMITS)
    assert "changed 3 times" in found.text


def test_a_fault_is_a_failure_unless_it_is_a_drain_or_a_starting_member() -> None:
    names = ("users_not_served", "drained", "member_starting")
    faults = tuple(Fault(name, FaultSeverity.DEGRADED, "words", "cm1") for name in names)
    seen = replace(present(300, "cm1"), faults=faults)
    assert kinds_and_times(find([], seen, LIMITS)) == [(What.FAULT, 300, None)]


def test_a_disproved_split_is_withdrawn_only_if_it_was_announced_and_is_not_settled() -> None:
    split = PoolFailure(What.TWO_SCHEDULERS, "words", 100, 110)
    untold = memory.compare((), [split], 200)
    told = memory.mark_announced(untold, untold)
    assert memory.compare(untold, [], 500, settled=50) == ()
    assert memory.compare(told, [], 500, settled=200) == told
    (withdrawn,) = memory.compare(told, [], 500, settled=50)
    assert withdrawn.withdrawn
    assert withdrawn.news
    assert memory.Known(split) in memory.compare([withdrawn], [split], 800, settled=50)


def test_a_possible_split_is_announced_again_when_it_is_proven() -> None:
    proven = PoolFailure(What.TWO_SCHEDULERS, "words", 100, 600)
    possible = PoolFailure(What.TWO_SCHEDULERS, "words", 100, 102, is_doubtful=True)
    told = [memory.Known(possible, told=True, told_end=True)]
    assert [one.news for one in memory.compare(told, [possible], 700)] == [False]
    assert [one.news for one in memory.compare(told, [proven], 700)] == [True]


def test_a_split_brain_that_returns_between_two_runs_is_announced_again() -> None:
    first = PoolFailure(What.TWO_SCHEDULERS, "words", 100, 110)
    told = [memory.Known(first, told=True, told_end=True)]
    assert [one.news for one in memory.compare(told, [replace(first, end=110.2)], 200)] == [False]
    assert memory.compare(told, [replace(first, end=130)], 200) == (
        memory.Known(replace(first, end=130)),
    )


def test_a_lasting_outage_that_is_disproved_is_withdrawn_and_never_called_over() -> None:
    told = [memory.Known(PoolFailure(What.NO_SCHEDULER, "words", 100), told=True)]
    (withdrawn,) = memory.compare(told, [], 200)
    assert withdrawn.withdrawn
    (over,) = memory.compare(told, [], 200, may_be_true=lambda _: True)
    assert (over.withdrawn, over.news, over.failure.end) == (False, True, 200)


def test_no_split_brain_is_disproved_while_a_head_nodes_history_is_unread() -> None:
    split, whole = PoolFailure(What.TWO_SCHEDULERS, "words", 100, 110), present(200, "cm1")
    assert may_be_true([], {}, replace(whole, missing={"cm2": "no answer"}), LIMITS, split)
    assert not may_be_true([], {}, whole, LIMITS, split)


@pytest.mark.parametrize(
    ("is_doubtful", "read_at", "stands"),
    [(True, 150, False), (True, 111, True), (False, 150, True)],
)
def test_a_doubt_is_disproved_by_a_history_that_was_read_earlier(is_doubtful, read_at, stands):
    """A quiet standby writes no line after the doubt."""
    split = PoolFailure(What.TWO_SCHEDULERS, "words", 100, 110, is_doubtful=is_doubtful)
    now = replace(present(200, "cm1"), missing={"cm2": "no answer"})
    assert may_be_true([], {"cm2": read_at}, now, LIMITS, split) == stands


def test_an_outage_that_is_joined_with_a_doubtful_one_is_doubtful():
    certain = PoolFailure(What.NO_SCHEDULER, "words", 100, 110)
    doubtful = PoolFailure(What.NO_SCHEDULER, "words", 110, 130, is_doubtful=True)
    assert merged([certain, doubtful], 0) == [replace(doubtful, begin=100)]


def test_repeated_incidents_are_counted_so_that_they_read_as_no_lasting_fault() -> None:
    events = [at(when, "cm1", Mark.STATE_LOST, text="words") for when in (10, 90, 9000)]
    assert [one.text for one in incidents(events)] == ["cm1: words (2 times)", "cm1: words"]


def test_a_split_brain_has_no_end_while_both_schedulers_run() -> None:
    events = [at(10, "cm1", Mark.RUNS, term=64), at(100, "cm2", Mark.RUNS, term=65)]
    both = replace(
        present(130, "cm1"), answered=frozenset({"cm1", "cm2"}), running={"cm1": 10, "cm2": 100}
    )
    assert kinds_and_times(find(events, both, LIMITS)) == [(What.TWO_SCHEDULERS, 100, None)]


@pytest.mark.parametrize("read_earlier", [[], [at(10, "cm1", Mark.RUNS)]])
def test_old_news_of_a_scheduler_makes_no_split_brain(read_earlier: list[Milestone]) -> None:
    """cm1 does not answer, but another member still has its last heartbeat."""
    events = [*read_earlier, at(100, "cm2", Mark.RUNS, term=65)]
    heard = replace(present(105, missing={"cm1": 105}), running={"cm1": 10, "cm2": 100})
    assert not find(events, heard, LIMITS)


def test_a_silent_head_node_may_run_a_scheduler_unless_it_is_idle_or_long_missing() -> None:
    seen = present(2000, "cm1", missing={"cm2": 1900, "cm3": 100})
    assert silent_head_nodes(seen, LIMITS) == ["cm2"]
    assert not silent_head_nodes(replace(seen, idle=frozenset({"cm2"})), LIMITS)
    assert not silent_head_nodes(replace(seen, witnesses=frozenset({"cm2"})), LIMITS)


@pytest.mark.parametrize("witnesses", [frozenset(), frozenset({"cm2"})])
def test_a_pool_was_not_stopped_if_a_head_node_has_stayed_up(witnesses) -> None:
    events = [
        at(10, "cm1", Mark.RUNS),
        at(100, "cm1", Mark.LEFT, cause="shutdown"),
        at(101, "cm1", Mark.STARTED),
        at(119, "cm1", Mark.LEADS, 128, cause="cold_start"),
        at(120, "cm1", Mark.RUNS, 128),
        at(125, "cm2", Mark.FOLLOWS, 128, other="cm1"),
    ]
    now = replace(present(200, "cm1"), running={"cm1": 120}, witnesses=witnesses)
    outages = [] if witnesses else [(What.NO_SCHEDULER, 100, 120)]
    assert kinds_and_times(find(events, now, LIMITS)) == outages


def test_a_pool_was_not_stopped_if_a_cut_off_head_node_has_lost_the_leader_since() -> None:
    events = [
        at(10, "cm1", Mark.RUNS),
        replace(at(95, "cm2", Mark.LOST, other="cm1"), silence=7),
        at(100, "cm1", Mark.LEFT, cause="shutdown"),
        at(101, "cm1", Mark.STARTED),
        at(119, "cm1", Mark.LEADS, 128, cause="cold_start"),
        at(120, "cm1", Mark.RUNS, 128),
    ]
    now = replace(present(200, "cm1"), running={"cm1": 120})
    assert kinds_and_times(find(events, now, LIMITS)) == [(What.NO_SCHEDULER, 100, 120)]
