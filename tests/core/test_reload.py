"""A reload does not move the scheduler, and does not change what was promised before it."""

from typing import Any

import pytest

from hadelect.core.effects import (
    Cancel,
    Effect,
    Emit,
    EndLeadership,
    EndRun,
    Extend,
    Persist,
    Record,
    Run,
    Send,
    Start,
)
from hadelect.core.events import ActionFinished, ControlleeChanged, Handover, Persisted, Reloaded
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    Alive,
    AliveAck,
    AskHandover,
    OffersConfig,
    PreVoteReply,
    Report,
    Vote,
    VoteRequest,
)
from hadelect.core.state import Phase
from hadelect.core.vocabulary import (
    ActionKind,
    Arbitration,
    ControlleeState,
    Millis,
    Outcome,
    Role,
    Rules,
    Term,
    promise_length,
)
from tests.core.leader_with_hooks import started_actions
from tests.core.member import (
    CLEAN,
    HEARTBEAT,
    LISTEN_MS,
    MOMENT,
    REPORT,
    ROUND,
    SECRETS,
    STAGGER,
    WITHOUT_LOCK,
    A,
    B,
    C,
    Member,
    ack,
    hash_of,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    say_alive,
    sent,
)
from tests.core.pool_changes import config_of

NONE = Arbitration.NONE
MODES = WITHOUT_LOCK
LONG: dict[str, Any] = {"heartbeat_ms": 2000, "lease_ms": 12_000, "margin_ms": 2000}
SHORT: dict[str, Any] = {"heartbeat_ms": 200, "lease_ms": 1000, "margin_ms": 250}


def reload(member: Member, **changes: Any) -> tuple[Effect, ...]:
    rules = replace(member.rules, **changes)
    effects = member.feed(Reloaded(rules, "reload: other timings"))
    member.rules = rules
    return effects


def leader_with_long_lease() -> Member:
    """Return a leader with the timings LONG, whose heartbeat B has just acknowledged."""
    member = leader_of(rules_of(), B, C)
    reload(member, **LONG)
    member.wait(LONG["heartbeat_ms"])
    ack(member, B)
    return member


def ack_of(member: Member, sent_at: int, lease_ms: int) -> AliveAck:
    state = member.state
    said = peer_state(term=state.term, leader=member.rules.me)
    return AliveAck(state.term, Millis(sent_at), Millis(lease_ms), said)


def lease_end(member: Member) -> int:
    assert member.state.leading is not None
    return member.state.leading.authority_until


def deadline(member: Member) -> int:
    assert member.state.leading is not None
    return member.state.leading.deadline


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("changes", [LONG, SHORT, {"margin_ms": 1400}, {"restart_limit": 1}])
def test_a_reload_keeps_leader_and_scheduler_and_announces_the_lease_at_once(
    mode: Arbitration, changes: dict[str, Any]
) -> None:
    member = leader_of(rules_of(arbitration=mode), B, C)
    term = member.state.term
    effects = reload(member, **changes)
    assert (member.role(), member.state.term) == (Role.LEADER, term)
    assert not of_type(effects, EndLeadership)
    assert not of_type(effects, Start)
    assert [word.lease_ms for word in sent(effects, Alive)] == [member.rules.lease_ms] * 2
    assert log_text(effects) == "reload: other timings"


def test_a_reload_without_a_change_is_only_logged() -> None:
    member = leader_of(rules_of(), B, C)
    (emit,) = reload(member)
    assert isinstance(emit, Emit)


def test_a_refused_reload_is_a_warning() -> None:
    member = Member(rules_of())
    (emit,) = member.feed(Reloaded(member.rules, "reload refused: line 7", warning=True))
    assert isinstance(emit, Emit)
    assert emit.warning


def test_an_ack_of_a_heartbeat_from_before_the_reload_gives_the_old_lease() -> None:
    member = leader_of(rules_of(), B, C)
    member.wait(HEARTBEAT)
    before = member.now
    member.now = Millis(before + MOMENT)
    reload(member, **LONG)
    member.hear(B, ack_of(member, before, 3000))
    assert lease_end(member) == before + 3000
    member.wait(LONG["heartbeat_ms"])
    ack(member, B)
    assert lease_end(member) == member.now + 12_000


def test_an_ack_gives_no_longer_lease_than_the_leader_has_asked_for() -> None:
    member = leader_of(rules_of(), B, C)
    member.wait(HEARTBEAT)
    member.hear(B, ack_of(member, member.now, 3_600_000))
    assert lease_end(member) == member.now + 3000


def test_a_longer_lease_is_acked_once_the_agreed_configuration_is_on_disk() -> None:
    """The old lease is acked meanwhile, so a slow disk delays only the change."""
    old = config_of(A, B, C)
    new = replace(old, number=2, now=replace(old.now, lease_ms=Millis(12_000)), before=old.now)
    longer = replace(say_alive(A, 64), lease_ms=Millis(12_000))

    def offered() -> Member:
        member = Member(rules_of(me=B))
        member.follow(A, 64)
        member.hear(A, OffersConfig(new))
        return member

    def at_once(member: Member, alive: Alive) -> list[int]:
        return [said.lease_ms for said in sent(of_type(member.hear(A, alive), Send), AliveAck)]

    assert at_once(offered(), say_alive(A, 64)) == [3000]
    assert at_once(offered(), longer) == []
    member = offered()
    member.feed(Persisted(member.state.record.serial))
    assert at_once(member, longer) == at_once(member, longer) == [12_000]
    member = offered()
    member.feed(Persisted(member.state.record.serial))
    # The write of this second configuration is still under way.
    member.hear(A, OffersConfig(replace(new, number=3, before=None)))
    assert at_once(member, longer) == [12_000]


def test_a_long_agreed_lease_is_still_promised_after_a_shorter_one_and_two_crashes() -> None:
    """The member may have acked the long lease while `longest_lease_ms` was still the old one."""
    short = config_of(A, B, C, number=3)
    long = replace(short, number=1, now=replace(short.now, lease_ms=Millis(12_000)))
    found = Record(promised_term=64, promised_to=A, longest_lease_ms=3000, config=long)
    member = Member(rules_of(me=B), found)
    member.hear(A, OffersConfig(short))
    again = Member(rules_of(me=B), member.state.record)
    assert again.state.promise.until == again.state.started_at + promise_length(12_000)


def test_a_shorter_lease_changes_neither_the_running_lease_nor_its_deadline() -> None:
    """A long lease needs its wide margin, because the clocks drift apart for longer."""
    member = leader_with_long_lease()
    until, due = lease_end(member), deadline(member)
    assert until == member.now + 12_000
    reload(member, **SHORT)
    assert lease_end(member) == until
    member.wait(SHORT["heartbeat_ms"])
    ack(member, B)
    assert (lease_end(member), deadline(member)) == (until, due)


def test_a_late_ack_of_the_long_lease_keeps_the_margin_of_that_lease() -> None:
    member = leader_with_long_lease()
    member.wait(LONG["heartbeat_ms"])
    sent_at = member.now
    reload(member, **SHORT)
    follows = peer_state(term=member.state.term, leader=A)
    member.hear(B, AliveAck(member.state.term, sent_at, Millis(12_000), follows))
    assert (lease_end(member), deadline(member)) == (sent_at + 12_000, sent_at + 10_000)


def test_the_deadline_never_passes_in_the_change_from_a_long_lease_to_a_short_one() -> None:
    member = leader_with_long_lease()
    reload(member, **SHORT)
    for _ in range(100):
        member.wait(SHORT["heartbeat_ms"])
        assert deadline(member) > member.now + 200
        ack(member, C)
    assert lease_end(member) == member.now + 1000


@pytest.mark.parametrize("mode", MODES)
def test_a_wider_margin_never_makes_sigkill_due_in_the_past(mode: Arbitration) -> None:
    member = leader_of(rules_of(arbitration=mode), B, C)
    member.wait(HEARTBEAT)
    ack(member, B)
    due = deadline(member)
    effects = reload(member, margin_ms=1400)
    assert of_type(effects, Extend) == []
    assert deadline(member) == due
    member.wait(HEARTBEAT)
    assert of_type(ack(member, B), Extend) == []
    for _ in range(2):
        member.wait(HEARTBEAT)
        effects = ack(member, B)
    assert deadline(member) == member.now + 3000 - 1400


def test_a_narrower_margin_applies_from_the_next_ack_on() -> None:
    member = leader_of(replace(rules_of(), margin_ms=Millis(1400)), B, C)
    member.wait(HEARTBEAT)
    ack(member, B)
    assert of_type(reload(member, margin_ms=500), Extend) == []
    (extend,) = of_type(ack(member, B), Extend)
    assert extend.deadline == lease_end(member) - 500


def test_a_shorter_lease_does_not_shorten_a_voters_promise() -> None:
    """The leader may still rely on the longer promise."""
    member = Member(rules_of(me=B))
    member.hear(A, replace(say_alive(A, 64), lease_ms=Millis(12_000)))
    member.feed(Persisted(member.state.record.serial))
    promise = member.state.promise
    assert promise is not None
    member.wait(HEARTBEAT)
    member.hear(A, replace(say_alive(A, 64), lease_ms=Millis(1000)))
    assert member.state.promise == promise
    member.wait(LONG["lease_ms"] - 2 * HEARTBEAT)  # Less than the short lease is left.
    member.hear(A, replace(say_alive(A, 64), lease_ms=Millis(1000)))
    assert member.state.promise is not None
    assert member.state.promise.until == member.now + 1020 > promise.until


def test_votes_give_the_requested_lease_although_a_longer_one_was_reloaded() -> None:
    member = candidate()
    (claim,) = sent(member.claimed, VoteRequest, B)
    reload(member, **LONG)
    member.feed(Persisted(member.state.record.serial))
    member.hear(B, Vote(claim.term, claim.sent_at))
    assert member.role() is Role.LEADER
    assert lease_end(member) == claim.sent_at + 3000
    assert deadline(member) == claim.sent_at + 3000 - 2000


def test_votes_keep_the_margin_of_the_requested_lease_after_a_reload() -> None:
    member = candidate(**LONG)
    (claim,) = sent(member.claimed, VoteRequest, B)
    reload(member, **SHORT)
    member.feed(Persisted(member.state.record.serial))
    member.hear(B, Vote(claim.term, claim.sent_at))
    assert lease_end(member) == claim.sent_at + 12_000
    assert deadline(member) == claim.sent_at + 10_000


def test_a_candidate_withdraws_if_the_reloaded_margin_exceeds_the_requested_lease() -> None:
    member = candidate()
    (claim,) = sent(member.claimed, VoteRequest, B)
    reload(member, heartbeat_ms=5000, lease_ms=30_000, margin_ms=5000)
    member.feed(Persisted(member.state.record.serial))
    effects = member.hear(B, Vote(claim.term, claim.sent_at))
    assert member.role() is Role.PASSIVE
    assert of_type(effects, Start) == []


class Candidate(Member):
    claimed: tuple[Effect, ...] = ()


def candidate(**timing: Any) -> Candidate:
    """Return a candidate that has asked for votes. Its own vote is not on disk yet."""
    member = Candidate(replace(rules_of(), **timing), CLEAN)
    for wait in (promise_length(member.rules.lease_ms) + STAGGER - 1, ROUND):
        member.hear(B, Report(peer_state()))
        member.hear(C, Report(peer_state()))
        member.wait(wait)
    assert member.state.candidacy is not None
    member.claimed = member.hear(B, PreVoteReply(member.state.candidacy.since, None, peer_state()))
    assert member.state.candidacy.phase is Phase.VOTE
    return member


def test_a_repeated_vote_with_a_longer_lease_is_stored_before_it_is_sent() -> None:
    member = Member(rules_of(me=B))
    member.do_what_is_due()
    ask = VoteRequest(Term(64), Millis(1), Millis(3000), hash_of("x"), None)
    member.hear(A, ask)
    member.feed(Persisted(member.state.record.serial))
    effects = member.hear(A, replace(ask, sent_at=Millis(2), lease_ms=Millis(12_000)))
    (written,) = of_type(effects, Persist)
    assert written.record.longest_lease_ms == 12_000
    assert [vote.sent_at for vote in sent((written,), Vote)] == [2]


def test_reports_keep_pace_with_the_leaders_lease() -> None:
    """Otherwise a member with a longer lease of its own would seem unreachable to the others."""
    member = Member(replace(rules_of(me=C), **LONG))
    assert member.state.report_due - member.now <= 4000
    leaders_lease_ms = Millis(900)
    member.hear(A, replace(say_alive(A, 64), lease_ms=leaders_lease_ms))
    effects = member.wait(member.rules.report_ms)
    for _ in range(3):
        member.hear(A, replace(say_alive(A, 64), lease_ms=leaders_lease_ms))
        effects = member.wait(leaders_lease_ms)
    assert len(sent(effects, Report, B)) == 3


# --- HAD_USE_PRIMARY ---


def primary_by_reload() -> Member:
    """Return A, which a reload has made the primary while B leads."""
    member = Member(rules_of(me=A))
    member.follow(B, 65)
    reload(member, use_primary=True)
    return member


def asks_for_handover(member: Member) -> bool:
    effects: tuple[Effect, ...] = ()
    for _ in range(5):
        member.follow(member.state.leader or B, member.state.term)
        effects += member.wait(REPORT)
    return bool(sent(effects, AskHandover))


def test_a_member_that_a_reload_makes_the_primary_asks_for_a_handover() -> None:
    assert asks_for_handover(primary_by_reload())


def test_a_primary_that_was_one_before_goes_on_asking() -> None:
    member = Member(replace(rules_of(me=A), use_primary=True))
    member.follow(B, 65)
    reload(member, preempt_delay_ms=100)
    assert asks_for_handover(member)


# --- hooks and the probe ---

PROBED: dict[str, Any] = {"actions": (ActionKind.CHECK,), "check_failures": 2}
NEXT_PROBE = rules_of().check_interval_ms + 4 * HEARTBEAT  # The next probe has begun by then.
DONE, FAILED = Outcome.DONE, Outcome.FAILED


def running_leader(**changes: Any) -> Member:
    member = leader_of(replace(rules_of(), **changes), B, C)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    return member


def lead_for(member: Member, length_ms: int) -> tuple[Effect, ...]:
    """Advance the time, while B and C acknowledge the heartbeats."""
    effects: tuple[Effect, ...] = ()
    for _ in range(length_ms // HEARTBEAT):
        effects += member.wait(HEARTBEAT) + ack(member, B) + ack(member, C)
    return effects


def finish_probe(member: Member, outcome: Outcome) -> tuple[Effect, ...]:
    effects = lead_for(member, 0 if member.state.check.id else NEXT_PROBE)
    assert member.state.check.id, "no probe was begun"
    return effects + member.feed(ActionFinished(member.state.check.id, outcome, "exit code 1"))


def test_a_probe_that_comes_with_a_reload_is_run_at_once() -> None:
    member = running_leader()
    reload(member, **PROBED)
    assert started_actions(lead_for(member, HEARTBEAT)) == [ActionKind.CHECK]


def test_a_probe_that_comes_with_a_reload_has_the_start_grace() -> None:
    member = running_leader()
    reload(member, **PROBED, start_grace_ms=Millis(25_000))
    for _ in range(3):
        assert not of_type(finish_probe(member, FAILED), EndRun)
    assert member.state.check.failures == 1
    assert of_type(finish_probe(member, FAILED), EndRun)


def test_a_removed_probe_is_cancelled_and_its_failures_are_forgotten() -> None:
    member = running_leader(**PROBED, start_grace_ms=Millis(0))
    finish_probe(member, FAILED)
    lead_for(member, NEXT_PROBE)
    assert member.state.check.failures == 1
    (cancel,) = of_type(reload(member, actions=()), Cancel)
    assert not started_actions(lead_for(member, NEXT_PROBE))
    member.feed(ActionFinished(cancel.id, FAILED))
    assert not of_type(reload(member, **PROBED), EndRun)
    assert member.state.check.failures == 0
    assert not of_type(finish_probe(member, FAILED), EndRun)


def test_a_hang_stays_the_reason_of_the_stop_although_the_probe_is_removed() -> None:
    member = running_leader(**PROBED, start_grace_ms=Millis(0))
    finish_probe(member, FAILED)
    assert of_type(finish_probe(member, FAILED), EndRun)
    reload(member, actions=())
    effects = member.feed(ControlleeChanged(member.state.term, ControlleeState.STOPPED))
    assert "NEGOTIATOR ended: NEGOTIATOR hangs: 2 probes in a row failed" in log_text(effects)


def test_a_changed_probe_command_resets_the_failures() -> None:
    member = running_leader(**PROBED, start_grace_ms=Millis(0), check_digest="wrong path")
    finish_probe(member, FAILED)
    reload(member, check_failures=3)
    assert member.state.check.failures == 1
    reload(member, check_failures=2, check_digest="right path")
    assert member.state.check.failures == 0
    assert not of_type(finish_probe(member, FAILED), EndRun)
    assert of_type(finish_probe(member, FAILED), EndRun)


def test_a_shorter_interval_of_probes_applies_at_once_and_a_longer_one_later() -> None:
    member = running_leader(**PROBED, check_interval_ms=Millis(3_600_000))
    finish_probe(member, DONE)
    assert not started_actions(lead_for(member, NEXT_PROBE))
    reload(member, check_interval_ms=Millis(1000))
    assert started_actions(lead_for(member, member.rules.check_interval_ms)) == [ActionKind.CHECK]
    member.feed(ActionFinished(member.state.check.id, DONE))
    due = member.state.check.due
    reload(member, check_interval_ms=Millis(60_000))
    assert member.state.check.due == due


def test_a_running_probe_is_judged_by_the_reloaded_limit_of_failures() -> None:
    member = running_leader(**PROBED, start_grace_ms=Millis(0))
    lead_for(member, 2 * HEARTBEAT)
    running = member.state.check.id
    effects = reload(member, check_failures=1)
    assert (of_type(effects, Cancel), member.state.check.id) == ([], running)
    assert of_type(member.feed(ActionFinished(running, FAILED)), EndRun)


def test_an_added_pre_start_runs_before_a_pending_restart() -> None:
    member = running_leader()
    member.feed(ControlleeChanged(member.state.term, ControlleeState.STOPPED, because="signal 9"))
    assert member.state.restart_at is not None
    reload(member, actions=(ActionKind.PRE_START,))
    effects = lead_for(member, 2 * HEARTBEAT)
    assert started_actions(effects) == [ActionKind.PRE_START]
    assert not of_type(effects, Start)
    hook = member.state.hooks.running
    assert hook is not None
    assert of_type(member.feed(ActionFinished(hook.id, DONE)), Start)


def test_a_running_pre_start_can_veto_although_it_was_removed() -> None:
    member = leader_of(replace(rules_of(), actions=(ActionKind.PRE_START,)), B, C)
    hook = member.state.hooks.running
    assert hook is not None
    effects = reload(member, actions=()) + lead_for(member, 2 * HEARTBEAT)
    assert not of_type(effects, Cancel)
    assert not of_type(effects, Start)
    assert "vetoed" in log_text(member.feed(ActionFinished(hook.id, FAILED)))


def test_an_added_post_stop_runs_after_the_scheduler_that_runs_already() -> None:
    member = running_leader()
    ack(member, B)
    reload(member, actions=(ActionKind.POST_STOP,))
    member.feed(Handover(1, B, "an upgrade"))
    gone = ControlleeChanged(
        member.state.term,
        ControlleeState.STOPPED,
        asked=True,
        secret=SECRETS[A],
        next_secret_hash=hash_of(SECRETS[C]),
    )
    assert started_actions(member.feed(gone)) == [ActionKind.POST_STOP]


def test_post_stop_that_was_removed_does_not_run() -> None:
    member = running_leader()
    ack(member, B)
    reload(member, actions=(ActionKind.POST_STOP,))
    reload(member, actions=())
    member.feed(Handover(1, B, "an upgrade"))
    effects = member.feed(ControlleeChanged(member.state.term, ControlleeState.STOPPED, asked=True))
    assert not started_actions(effects)
    assert member.role() is Role.PASSIVE


def test_an_added_post_stop_is_not_due_on_a_standby() -> None:
    member = Member(rules_of(me=B))
    member.follow(A, 64)
    reload(member, actions=(ActionKind.POST_STOP,))
    assert not member.state.hooks.undo


def test_an_added_on_leader_change_runs_only_at_the_next_change() -> None:
    member = Member(rules_of())
    member.follow(B, 65)
    assert not started_actions(reload(member, actions=(ActionKind.ON_LEADER_CHANGE,)))
    assert not started_actions(member.follow(B, 65))
    member.wait(LISTEN_MS)
    (run,) = of_type(member.follow(C, 130), Run)
    assert (run.old, run.new) == (B, C)


def test_a_reload_with_another_identity_fails_an_assertion() -> None:
    """The daemon refuses a configuration with another identity before the core sees it."""
    member = Member(rules_of())
    other: Rules = rules_of(members=(A, B))
    with pytest.raises(AssertionError):
        member.feed(Reloaded(other, "another list"))


def test_a_leader_reports_a_longer_lease_only_while_it_may_rely_on_it() -> None:
    """Peers regard a dead member as reachable for as long as the lease that it reported.

    During that time, they may hand over to the dead member.
    """
    member = leader_of(rules_of(arbitration=NONE), B)
    record = replace(member.state.record, longest_lease_ms=Millis(30_000))
    member.state = replace(member.state, record=record)

    def reported_lease() -> int:
        member.feed(Persisted(member.state.record.serial))
        return sent(member.wait(2 * LONG["heartbeat_ms"]), Alive, B)[-1].peer_state.longest_lease_ms

    assert reported_lease() == 3000
    reload(member, **LONG)
    assert reported_lease() == 12_000
    reload(member, heartbeat_ms=500, lease_ms=3000, margin_ms=500)
    later = [reported_lease() for _ in range(6)]
    assert later == sorted(later, reverse=True)
    assert (later[0], later[-1]) == (12_000, 3000)
