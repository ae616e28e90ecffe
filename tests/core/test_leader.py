"""A leader's lease, its rivals, its scheduler, and the end of its leadership."""

import pytest

from hadelect.core.effects import (
    Answer,
    ChangeTerm,
    Emit,
    EndLeadership,
    Extend,
    Persist,
    Quit,
    Send,
    Start,
)
from hadelect.core.election.lease import majority_until, with_ack
from hadelect.core.events import (
    ControlleeChanged,
    DeathNotice,
    Drain,
    Handover,
    OrphanStillRunning,
    PeerRefused,
    Persisted,
    PersistFailed,
    ReadinessChanged,
    Retry,
    Shutdown,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.member import REFUSAL_QUIET_MS, wake_at
from hadelect.core.messages import (
    Alive,
    AliveAck,
    AskHandover,
    Goodbye,
    Hello,
    Probe,
    ProbeReply,
    Report,
    Resign,
    StateReply,
    VoteRequest,
)
from hadelect.core.queries.peers import leads, reaches
from hadelect.core.scheduler.lifecycle import RESTART_SECOND_MS
from hadelect.core.state import LeaderState
from hadelect.core.vocabulary import (
    Arbitration,
    Cause,
    ControlleeState,
    Millis,
    Name,
    Role,
    Rules,
    Term,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    LISTEN_MS,
    MANY_LEASES,
    MARGIN,
    MOMENT,
    REPORT,
    ROUND,
    SUCCESSOR,
    WITHOUT_LOCK,
    A,
    B,
    C,
    D,
    Member,
    ack,
    exit_event,
    hash_of,
    keep_leading,
    leader_of,
    log_text,
    of_type,
    peer_state,
    proof_of,
    rules_of,
    say_alive,
    sent,
    stop_event,
)
from tests.support.faults import some_fault

NONE = Arbitration.NONE
FIVE = (A, B, C, D, Name("cm5:51450"))


@pytest.mark.parametrize(
    "members, acked, ends",
    [
        (FIVE, (100, 200, 300), 3200),
        (FIVE, (100,), None),
        (FIVE, (500, 400, 300, 200), 3400),
        ((A, B, C), (700,), 3700),
        ((A, B, C), (700, 900), 3900),
        ((A, B), (250,), 3250),
    ],
)
def test_the_lease_begins_at_the_newest_send_time_that_a_majority_has_acked(
    members: tuple[Name, ...], acked: tuple[int, ...], ends: int | None
) -> None:
    """The leader itself is a part of that majority."""
    rules = rules_of(members=members)
    leading = LeaderState(Millis(0), Millis(0), "", Cause.SILENCE, longest_ms=Millis(3000))
    for name, at in zip(members[1:], acked, strict=False):
        ack_ = AliveAck(Term(64), Millis(at), Millis(3000), peer_state())
        leading = with_ack(rules, leading, name, ack_)
    until = majority_until(rules, leading.acked)
    assert (until if until > 0 else None) == ends


def test_an_ack_that_extends_the_lease_moves_the_deadline() -> None:
    """The deadline, at which the scheduler is killed, is one margin before the end of the lease."""
    member = leader_of(rules_of(), B, C)
    member.wait(HEARTBEAT)
    (extend,) = of_type(ack(member, B), Extend)
    assert extend.deadline == member.now + LEASE - MARGIN
    assert not of_type(ack(member, C), Extend)


def test_an_ack_with_a_wrong_leader_term_or_time_does_not_extend_the_lease() -> None:
    member = leader_of(rules_of(), B, C)
    member.wait(HEARTBEAT)
    assert not of_type(ack(member, B, leader=None), Extend)
    follows = peer_state(term=member.state.term, leader=A)
    assert member.hear(B, AliveAck(Term(1), member.now, Millis(3000), follows)) == ()
    late = AliveAck(member.state.term, Millis(member.now + 1), Millis(3000), follows)
    assert member.hear(B, late) == ()
    assert (
        member.hear(
            B,
            AliveAck(
                member.state.term, member.now, Millis(3000), peer_state(leader=A, term=Term(9999))
            ),
        )
        == ()
    )


def test_mode_majority_an_isolated_leader_kills_its_scheduler_and_steps_down() -> None:
    member = leader_of(rules_of(), B, C)
    until = member.state.leading.authority_until if member.state.leading else 0
    effects = member.wait(until - member.now)
    assert member.role() is Role.PASSIVE
    assert of_type(effects, EndLeadership) == [
        EndLeadership(Term(64), kill=True, because=log_text(effects).split("; ")[-1])
    ]
    proof = member.feed(stop_event(64))
    assert sent(proof, Resign, C)[0].proof == proof_of(A, 64)


@pytest.mark.parametrize("arbitration", WITHOUT_LOCK)
def test_a_peer_that_connects_gets_a_heartbeat_at_once(arbitration: Arbitration) -> None:
    """After an outage, the lease may end before the next regular heartbeat."""
    member = leader_of(rules_of(arbitration=arbitration), B, C)
    effects = member.hear(B, Hello(member.rules.identity, "0.9.0", "x"))
    assert [word.sent_at for word in sent(effects, Alive, B)] == [member.now]
    assert not sent(effects, Alive, C)


def test_a_peer_that_connects_gets_a_report_at_once() -> None:
    """Without a report, the peer would not wait for this member's turn in an election."""
    member = Member(rules_of())
    effects = member.hear(B, Hello(member.rules.identity, "0.9.0", "x"))
    assert [word.peer_state.fit for word in sent(effects, Report, B)] == [True]
    assert not sent(effects, Report, C)


def test_a_leader_that_was_restarted_is_no_longer_taken_for_a_leader() -> None:
    member = Member(rules_of())
    hello = Hello(member.rules.identity, "0.9.0", "first")
    member.hear(B, hello)
    member.hear(B, say_alive(B, 65))
    member.hear(B, hello)
    assert leads(member.rules, member.state.peer(B), member.now)
    member.hear(B, replace(hello, life="second"))
    assert not leads(member.rules, member.state.peer(B), member.now)
    assert reaches(member.rules, member.state.peer(B), member.now)


def test_an_isolated_leader_in_mode_none_goes_on() -> None:
    """As with HTCondor's HAD, each side of a split has a leader."""
    member = leader_of(rules_of(arbitration=NONE), B, C)
    effects = member.wait(2 * MANY_LEASES)
    assert member.role() is Role.LEADER
    assert len(of_type(effects, Extend)) >= 100


def test_a_frozen_leader_in_mode_none_loses_its_lease_too() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    effects = member.stall(LEASE + 1)
    assert of_type(effects, EndLeadership)
    assert member.role() is Role.PASSIVE


def test_mode_none_the_leader_with_the_higher_priority_stays_in_a_term_above_both() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    effects = member.hear(B, say_alive(B, 129, hears=(A,)))
    (persist,) = of_type(effects, Persist)
    assert (persist.record.term, persist.record.led) == (192, 192)
    assert [emit.cause for emit in of_type(effects, Emit)] == [Cause.SPLIT_BRAIN]
    assert not of_type(member.hear(B, say_alive(B, 129, hears=(A,))), Persist)
    effects = member.feed(Persisted(persist.record.serial))
    assert of_type(effects, ChangeTerm) == [ChangeTerm(Term(64), Term(192))]
    assert not of_type(effects, EndLeadership)
    assert sent(effects, Alive, B)[0].term == 192
    ran = ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=9)
    member.feed(ran)
    assert member.state.controllee.pid == 9


def test_mode_none_a_leader_takes_a_term_above_that_of_a_failed_candidacy() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    (persist,) = of_type(ack(member, B, known_term=Term(65)), Persist)
    assert ack(member, C, known_term=Term(65)) == ()
    assert of_type(member.feed(Persisted(persist.record.serial)), ChangeTerm) == [
        ChangeTerm(Term(64), Term(128))
    ]


def test_mode_none_a_leader_goes_above_the_terms_of_those_who_follow_nobody() -> None:
    """A leader that has lost its record may reuse a term that the others regard as ended."""
    member = leader_of(rules_of(arbitration=NONE), B, C)
    assert not of_type(member.hear(B, Report(peer_state(known_term=Term(64)))), Persist)
    assert of_type(member.hear(B, Report(peer_state(known_term=Term(65)))), Persist)
    other = leader_of(rules_of(), B, C)
    assert not of_type(other.hear(B, Report(peer_state(known_term=Term(65)))), Persist)


def test_mode_none_a_leader_with_a_higher_term_than_its_rival_needs_no_new_term() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    effects = member.follow(B, 1)
    assert not of_type(effects, Persist)
    assert sent(effects, AliveAck)[0].peer_state.leader == A


def test_mode_none_a_leader_yields_to_a_reported_rival_only_after_a_second_fresh_report() -> None:
    """The first report may come from a member that has woken up and read old heartbeats."""
    member = leader_of(rules_of(B, NONE), C)
    said = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(100))
    stale = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(3000))
    assert not of_type(member.hear(C, Report(stale)), EndLeadership)
    assert not of_type(member.hear(C, Report(said)), EndLeadership)
    member.wait(HEARTBEAT)
    old = peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(600))
    assert not of_type(member.hear(C, Report(old)), EndLeadership)
    effects = member.hear(C, Report(said))
    assert of_type(effects, EndLeadership)[0].kill
    assert "says cm3" in log_text(effects)
    member.follow(A, 64)
    assert member.state.leader == A


def test_mode_none_a_reported_rival_is_ignored_while_it_says_that_it_follows_us() -> None:
    """The third member's report may have been delayed for seconds."""
    member = leader_of(rules_of(B, NONE), C)
    late = Report(peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(100)))
    member.hear(A, Report(peer_state(term=Term(65), leader=B)))
    assert not of_type(member.hear(C, late), EndLeadership)
    member.wait(LEASE)
    assert not of_type(member.hear(C, late), EndLeadership)
    member.wait(HEARTBEAT)
    assert of_type(member.hear(C, late), EndLeadership)


def test_mode_none_a_leader_that_is_no_member_is_no_reason_to_yield() -> None:
    member = leader_of(rules_of(B, NONE), C)
    stranger = Report(peer_state(term=Term(member.state.term + 64), leader=Name("cm9:51450")))
    assert not of_type(member.hear(C, stranger), EndLeadership)
    assert member.role() is Role.LEADER


def test_mode_none_a_leader_yields_to_a_lower_priority_that_cannot_hear_it() -> None:
    """If the link works in only one direction, only one leader knows of the split brain."""
    member = leader_of(rules_of(arbitration=NONE), B)
    for _ in range(2 * LEASE // HEARTBEAT + 2):
        assert member.role() is Role.LEADER
        member.wait(HEARTBEAT)
        member.hear(B, say_alive(B, 1, hears=()))
    assert member.role() is Role.PASSIVE
    member.hear(B, say_alive(B, 1, hears=()))
    assert member.state.leader == B


def test_mode_none_a_leader_does_not_yield_to_a_reported_rival_with_a_lower_priority() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    said = peer_state(term=Term(65), leader=B, leader_heard_ms=Millis(0))
    assert not of_type(member.hear(C, Report(said)), EndLeadership)


def test_mode_majority_a_later_leadership_ends_an_earlier_one() -> None:
    member = leader_of(rules_of(), B, C)
    assert not of_type(member.hear(B, say_alive(B, 1)), EndLeadership)
    assert of_type(member.hear(B, say_alive(B, 65)), EndLeadership)
    assert member.state.leader == B


def test_mode_none_a_follower_prefers_the_live_leader_with_the_higher_priority() -> None:
    member = Member(rules_of(C, NONE))
    member.follow(B, 65)
    member.follow(A, 64)
    assert member.state.leader == A
    member.follow(B, 129)
    assert member.state.leader == A
    member.wait(LEASE)
    member.follow(B, 129)
    assert member.state.leader == B
    member.follow(B, 65)
    assert (member.state.leader, member.state.term) == (B, 65)  # A lower term is followed, too.


# --- the scheduler ---


def test_a_scheduler_is_restarted_with_backoff_and_its_third_exit_moves_it() -> None:
    member = leader_of(rules_of(), B, C)
    member.feed(exit_event(64))
    first = member.do_what_is_due()
    assert len(of_type(first, Start)) == 1
    keep_leading(member, HEARTBEAT, B, C)
    member.feed(exit_event(64))
    assert not of_type(member.wait(RESTART_SECOND_MS - 1), Start)
    assert len(of_type(member.wait(1), Start)) == 1
    effects = member.feed(exit_event(64))
    assert of_type(effects, EndLeadership) == [
        EndLeadership(Term(64), kill=False, because=of_type(effects, EndLeadership)[0].because)
    ]
    effects = member.feed(stop_event(64))
    assert sent(effects, Resign, B)[0].successor == B
    assert "3 times" in member.state.fitness.controllee
    assert member.state.fitness.until == member.now + 360_000


def test_the_last_fit_member_goes_on_trying() -> None:
    """A cooldown would only leave the pool without a scheduler."""
    leader = leader_of(rules_of(), B, C)
    for peer in (B, C):
        leader.hear(peer, Report(peer_state(fit=False)))
    for pause in (2000, 2000):
        effects = leader.feed(exit_event(64, exec_failed=True))
        assert "no other head node could lead" in log_text(effects)
        assert leader.state.restart_at == leader.now + pause
        leader.now += pause
        for peer in (B, C):
            ack(leader, peer, fit=False)
        assert of_type(leader.do_what_is_due(), Start)
    leader.hear(B, Report(peer_state()))
    assert of_type(leader.feed(exit_event(64, exec_failed=True)), EndLeadership)


def test_a_relapse_doubles_the_cooldown() -> None:
    member = leader_of(rules_of(arbitration=Arbitration.NONE, members=(A, B)), B)
    cooldowns = []
    for _ in range(3):
        term = member.state.term
        member.hear(B, Report(peer_state()))  # B could take over.
        member.feed(exit_event(term, exec_failed=True))
        member.feed(stop_event(term))
        assert member.state.fitness.until is not None
        cooldowns.append(member.state.fitness.until - member.now)
        member.wait_for_role(Role.ELECTION)  # B has fallen silent, so A leads again.
        member.feed(Persisted(member.state.record.serial))
        assert member.role() is Role.LEADER
    assert cooldowns == [360_000, 720_000, 1_440_000]


def test_retry_ends_the_cooldown_and_forgets_the_failures() -> None:
    member = leader_of(rules_of(arbitration=Arbitration.NONE, members=(A, B)), B)
    member.feed(exit_event(64, exec_failed=True))
    member.feed(stop_event(64))
    assert member.state.fitness.until == member.now + 360_000
    effects = member.feed(Retry(1, "slurm.conf is corrected"))
    (answer,) = of_type(effects, Answer)
    assert answer.ok
    assert answer.text.startswith(f"the failures of {A} are forgotten, so it may lead again; ")
    member.wait(LEASE)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER
    member.hear(B, Report(peer_state()))
    member.feed(exit_event(member.state.term, exec_failed=True))
    assert member.state.fitness.until == member.now + 360_000


def test_retry_ends_the_backoff_before_a_restart() -> None:
    member = leader_of(rules_of(), B)
    for pause in (0, 250):
        member.feed(exit_event(64))
        assert member.state.restart_at == member.now + pause
        if pause == 0:
            member.do_what_is_due()
    effects = member.feed(Retry(1, "why"))
    assert of_type(effects, Answer)[0].ok
    assert member.state.restart_at == member.now


def test_retry_changes_nothing_on_a_healthy_member_or_beside_a_stuck_process() -> None:
    member = leader_of(rules_of(), B)
    assert "no failures" in of_type(member.feed(Retry(1, "why")), Answer)[0].text
    stuck = Member(rules_of())
    stuck.feed(OrphanStillRunning("pid 9 is in state D"))
    (answer,) = of_type(stuck.feed(Retry(1, "why")), Answer)
    assert not answer.ok
    assert "pid 9" in answer.text


def test_a_kill_at_the_deadline_is_not_the_schedulers_fault() -> None:
    member = leader_of(rules_of(), B, C)
    leading = member.state.leading
    assert leading is not None
    member.wait(leading.deadline - member.now)
    member.feed(exit_event(64))
    assert member.state.exits == ()
    effects = member.wait(MARGIN - 1)
    assert not of_type(effects, Start)
    ack(member, B)
    assert of_type(keep_leading(member, 2 * HEARTBEAT, B), Start)


def test_a_leader_whose_scheduler_cannot_be_killed_stays_until_it_is_dead() -> None:
    """Otherwise another member would start a second scheduler."""
    member = leader_of(rules_of(), B, C)
    stuck = ControlleeChanged(Term(64), ControlleeState.STOP_FAILED, because="state D")
    member.feed(Shutdown("SIGTERM"))
    effects = member.feed(stuck)
    assert of_type(effects, Emit)[0].warning
    words = sent(keep_leading(member, HEARTBEAT, B), Alive)  # type: ignore[arg-type]
    assert words
    assert not any(alive.peer_state.fit for alive in words)
    effects = member.feed(stop_event(64))
    assert sent(effects, Resign, C)


def test_a_handover_beside_a_scheduler_that_cannot_be_killed_needs_force() -> None:
    member = leader_of(rules_of(), B, C)
    member.feed(ControlleeChanged(Term(64), ControlleeState.STOP_FAILED, because="state D"))
    (refused,) = of_type(member.feed(Handover(1, None, "why")), Answer)
    assert not refused.ok
    assert "--force" in refused.text
    effects = member.feed(Handover(2, None, "it is unplugged", force=True))
    assert sent(effects, Resign, B)[0].proof.secret == ""
    assert member.state.controllee.state is ControlleeState.STOP_FAILED
    assert member.role() is Role.PASSIVE


def test_the_supervisors_reports_about_other_terms_are_ignored() -> None:
    member = leader_of(rules_of(), B, C)
    before = member.state
    for state in ControlleeState:
        member.feed(ControlleeChanged(Term(7), state))
        if state is not ControlleeState.STOP_FAILED:
            assert member.state.controllee == before.controllee
    follower = Member(rules_of(B))
    assert follower.feed(exit_event(64)) == ()
    assert follower.feed(stop_event(64, secret="")) == ()


def test_a_frozen_supervisor_ends_the_leadership_without_a_secret() -> None:
    """The daemon has killed the scheduler itself, but only the supervisor knows the secret."""
    member = leader_of(rules_of(), B, C)
    effects = member.feed(stop_event(64, secret="", next_secret_hash="", because="init frozen"))
    assert sent(effects, Resign, B)[0].proof.secret == ""
    assert member.state.objected
    assert member.role() is Role.PASSIVE
    assert "supervisor" in sent(member.wait(REPORT), Report)[0].peer_state.unfit.text
    member.feed(SupervisorReady(hash_of("thawed")))
    assert member.state.secret_hash == hash_of("thawed")


@pytest.mark.parametrize(("early_ms", "cause"), [(0, Cause.LOST_AUTHORITY), (1, Cause.UNFIT)])
def test_a_kill_by_the_daemon_is_a_lost_lease_from_the_deadline_on_and_unfitness_before(
    early_ms: int, cause: Cause
) -> None:
    """A cut-off leader is not unfit, even if its KILL is slow and the daemon has to repeat it."""
    member = leader_of(rules_of(), B, C)
    member.wait(member.state.leading.deadline - member.now - early_ms)
    emits = of_type(member.feed(stop_event(64, because="killed")), Emit)
    assert "NEGOTIATOR ended: killed" in [str(line.event) for line in emits]
    assert [line.cause for line in emits if line.role is Role.PASSIVE] == [cause]


# --- leaving on purpose ---


def test_a_handover_resigns_and_answers_only_when_the_scheduler_is_dead() -> None:
    member = leader_of(rules_of(), B, C)
    effects = member.feed(Handover(5, C, "maintenance"))
    assert of_type(effects, EndLeadership) == [
        EndLeadership(Term(64), kill=False, because="maintenance")
    ]
    assert member.role() is Role.LEADER
    assert of_type(keep_leading(member, 2 * HEARTBEAT, B), Send)
    again = of_type(member.feed(Handover(6, None, "me too")), Answer)[0]
    assert "already handing over" in again.text
    effects = member.feed(stop_event(64))
    assert {resign.successor for resign in sent(effects, Resign)} == {C}
    assert of_type(effects, Answer)[0].ok


@pytest.mark.parametrize(
    "asked, words",
    [
        (Handover(1, A, ""), "leads already"),
        (Handover(1, D, ""), "not a member of this pool"),
        (Handover(1, C, ""), "not reachable"),
    ],
)
def test_an_impossible_handover_is_refused_with_the_reason(asked: Handover, words: str) -> None:
    member = leader_of(rules_of(), B)
    (answer,) = member.feed(asked)
    assert isinstance(answer, Answer)
    assert (answer.ok, words in answer.text) == (False, True)


def test_a_handover_to_an_unfit_member_is_refused() -> None:
    member = leader_of(rules_of(), B, C)
    ack(member, B, fit=False, unfit=some_fault("restart limit"))
    ack(member, C, drained=True)
    assert "restart limit" in of_type(member.feed(Handover(1, B, "")), Answer)[0].text
    assert "undrain" in of_type(member.feed(Handover(1, C, "")), Answer)[0].text
    assert "no other head node" in of_type(member.feed(Handover(1, None, "")), Answer)[0].text
    ack(member, B, hears=())
    assert "too few members" in of_type(member.feed(Handover(1, B, "")), Answer)[0].text
    ack(member, B, role=Role.PRE)
    assert "starting" in of_type(member.feed(Handover(1, B, "")), Answer)[0].text


def test_a_dry_run_only_names_the_successor() -> None:
    member = leader_of(rules_of(), B, C)
    (answer,) = member.feed(Handover(1, None, "", dry_run=True))
    assert answer == Answer(1, ok=True, text=f"would move from {A} to {B}")


def test_only_the_leader_hands_over() -> None:
    follower = Member(rules_of(B))
    assert "once there is one" in of_type(follower.feed(Handover(1, None, "")), Answer)[0].text
    follower.follow(A, 64)
    assert A in of_type(follower.feed(Handover(1, None, "")), Answer)[0].text


def test_a_named_successor_is_a_candidate_at_once_and_the_others_wait_300_ms() -> None:
    successor = Member(rules_of(C))
    successor.follow(A, 64)
    resigned = Resign(proof_of(A, 64), C, "maintenance")
    assert sent(successor.hear(A, resigned), VoteRequest)
    other = Member(rules_of(B))
    other.follow(A, 64)
    other.hear(A, resigned)
    assert other.state.objected
    other.wait(SUCCESSOR - 1)
    assert other.role() is Role.PASSIVE
    other.wait(1)
    assert other.role() is Role.ELECTION
    plain = Member(rules_of(B))
    plain.follow(A, 64)
    plain.hear(A, Resign(proof_of(A, 64), None, "gone"))
    assert plain.role() is Role.ELECTION
    unsure = Member(rules_of(B))
    unsure.follow(A, 64)
    effects = unsure.hear(A, Resign(proof_of(A, 64).__class__(Term(64), A, ""), None, "gone"))
    assert not sent(effects, VoteRequest)
    assert unsure.role() is Role.ELECTION


def test_a_handover_fails_if_the_lease_ends_meanwhile() -> None:
    member = leader_of(rules_of(), B, C)
    member.feed(Handover(5, C, "maintenance"))
    effects = member.wait(LEASE)
    (answer,) = of_type(effects, Answer)
    assert isinstance(answer, Answer)
    assert not answer.ok


def test_a_drain_outlasts_a_restart_and_blocks_a_candidacy_until_undrain() -> None:
    member = Member(rules_of(A))
    effects = member.feed(Drain(1, drained=True, because="disk"))
    assert of_type(effects, Answer)[0].ok
    again = Member(rules_of(A), found=of_type(effects, Persist)[0].record)
    assert again.state.record.drained_because == "disk"
    again.wait(MANY_LEASES)
    assert again.role() is Role.PASSIVE
    assert of_type(again.feed(Drain(2, drained=False, because="")), Answer)[0].ok
    again.wait(ROUND)
    assert again.role() is Role.ELECTION


def test_a_drained_leader_hands_over_and_needs_force_if_it_has_no_successor() -> None:
    member = leader_of(rules_of(), B, C)
    effects = member.feed(Drain(1, drained=True, because="disk"))
    assert of_type(effects, EndLeadership)
    assert sent(member.feed(stop_event(64)), Resign)[0].successor == B
    alone = leader_of(rules_of(members=(A,)))
    assert not of_type(alone.feed(Drain(1, drained=True, because="")), Answer)[0].ok
    assert of_type(alone.feed(Drain(1, drained=True, because="", force=True)), EndLeadership)


def test_a_candidate_that_is_drained_becomes_passive() -> None:
    member = Member(rules_of(A))
    member.wait(LISTEN_MS)
    assert member.role() is Role.ELECTION
    member.feed(Drain(1, drained=True, because=""))
    member.wait(ROUND + MOMENT)
    assert member.role() is Role.PASSIVE


def test_a_clean_stop_writes_down_what_is_still_promised() -> None:
    follower = Member(rules_of(B))
    follower.follow(A, 64)
    follower.feed(Shutdown("SIGTERM"))
    effects = follower.hear(A, StateReply(follower.now, say_alive(A, 64).peer_state))
    (persist,) = of_type(effects, Persist)
    record = persist.record
    assert (record.clean, record.promised_to, record.promised_until) == (True, A, 3030)
    assert sent(effects, Goodbye)
    assert follower.hear(C, VoteRequest(Term(66), Millis(1), Millis(3000), "", None)) == ()
    assert follower.feed(Persisted(record.serial - 1)) == ()
    assert follower.feed(Persisted(record.serial)) == (Quit(0),)


def test_a_clean_stop_on_a_full_disk_exits_and_logs_the_error() -> None:
    follower = Member(rules_of(B))
    follower.wait(LEASE)
    follower.feed(Shutdown("SIGTERM"))
    effects = follower.feed(PersistFailed(follower.state.quit_serial, "No space left on device"))
    assert of_type(effects, Quit)
    assert "No space left" in log_text(effects)


def test_a_leader_told_to_stop_resigns_first() -> None:
    member = leader_of(rules_of(), B, C)
    assert of_type(member.feed(Shutdown("SIGTERM")), EndLeadership)
    assert member.feed(Shutdown("SIGTERM")) == ()
    effects = member.feed(stop_event(64))
    assert sent(effects, Resign)[0].successor == B
    (persist,) = of_type(effects, Persist)
    assert persist.record.promised_to is None
    assert of_type(member.feed(Persisted(persist.record.serial)), Quit)


# --- the primary ---


def primary_rules(me: Name, delay: int = 0) -> Rules:
    rules = rules_of(me)
    return Rules(me, rules.identity, use_primary=True, preempt_delay_ms=Millis(delay))


def test_the_primary_asks_for_a_handover_after_the_preempt_delay_unless_drained() -> None:
    primary = Member(primary_rules(A, delay=1000))
    primary.follow(B, 65)
    assert not sent(primary.wait(primary.rules.preempt_delay_ms - 1), AskHandover)
    primary.follow(B, 65)
    effects = primary.wait(REPORT + MOMENT)
    assert len(sent(effects, AskHandover, B)) == 1
    primary.feed(Drain(1, drained=True, because=""))
    primary.follow(B, 65)
    primary.wait(REPORT + MOMENT)
    assert primary.state.ready_since is None


def test_an_overdue_request_for_a_handover_is_not_taken_for_a_stall() -> None:
    """A reload has shortened the delay. Taking it for a stall could double the failover time."""
    primary = Member(primary_rules(A))
    primary.follow(B, 65)
    primary.state = replace(primary.state, ready_since=-5000, ask_at=-5000)
    assert sent(primary.feed(Tick(wake_at(primary.rules, primary.state))), AskHandover, B)
    assert primary.state.stalled_ms == 0


def test_a_primary_whose_promise_is_not_written_yet_does_not_ask() -> None:
    """If the primary's disk hangs, it cannot vote for itself, and the handover would be useless."""
    primary = Member(primary_rules(A))
    primary.hear(B, say_alive(B, 65))
    assert not sent(primary.wait(REPORT + MOMENT), AskHandover)
    primary.follow(B, 65)
    assert sent(primary.wait(REPORT + MOMENT), AskHandover)


def test_the_leader_obeys_only_the_fit_primarys_first_request_for_the_present_term() -> None:
    leader = leader_of(primary_rules(B), C)
    asked = AskHandover(leader.state.term, "back")
    assert leader.hear(C, asked) == ()
    assert leader.hear(A, asked) == ()
    leader.hear(A, Report(peer_state()))
    assert leader.hear(A, AskHandover(Term(3), "back")) == ()
    assert of_type(leader.hear(A, asked), EndLeadership)
    assert leader.hear(A, asked) == ()


# --- other messages and events ---


def test_a_probe_is_answered_with_the_term_only_by_a_leader_before_its_deadline() -> None:
    member = leader_of(rules_of(), B, C)
    (reply,) = member.hear(B, Probe(Term(64), Millis(5)))
    assert reply.message == ProbeReply(Millis(5), Term(64))  # type: ignore[union-attr]
    member.now = member.state.leading.deadline  # Its scheduler is being killed.
    assert member.hear(B, Probe(Term(64), Millis(5)))[0].message.leads == 0
    (reply,) = Member(rules_of(B)).hear(A, Probe(Term(64), Millis(5)))
    assert reply.message == ProbeReply(Millis(5), Term(0))  # type: ignore[union-attr]


def test_a_refused_peer_is_logged_once_and_its_next_hello_ends_the_refusal() -> None:
    member = Member(rules_of(A))
    assert member.hear(D, Report(peer_state())) == ()
    refused = PeerRefused(B, "HAD_CONTROLLEE is 'NEGOTIATOR' here and 'SCHEDD' there")
    assert of_type(member.feed(refused), Emit)[0].warning
    assert member.feed(refused) == ()
    assert of_type(member.feed(PeerRefused(D, "not in HAD_LIST")), Emit)
    member.hear(B, Hello(member.rules.identity, "0.9.0", "life"))
    assert member.state.peer(B).version == "0.9.0"
    assert member.state.peer(B).refused_because == ""


def test_a_refused_daemon_under_a_peers_name_leaves_that_peer_reachable() -> None:
    member = Member(rules_of(A))
    member.hear(B, Report(peer_state()))
    assert of_type(member.feed(PeerRefused(B, "two HADs run under the name cm2")), Emit)[0].warning
    assert reaches(member.rules, member.state.peer(B), member.now)


def test_a_member_stays_in_pre_while_a_process_of_its_last_run_is_alive() -> None:
    member = Member(rules_of(A), ready=False)
    stuck = OrphanStillRunning("pid 17 is in state D")
    assert of_type(member.feed(stuck), Emit)
    assert member.feed(stuck) == ()
    member.wait(MANY_LEASES)
    assert member.role() is Role.PRE
    member.feed(SupervisorReady(hash_of("x")))
    member.do_what_is_due()
    assert member.role() is Role.ELECTION


def test_a_leader_ignores_the_death_notice_of_an_earlier_leadership() -> None:
    member = leader_of(rules_of(), B, C)
    member.follow(B, 1)
    assert member.feed(DeathNotice(proof_of(B, 1))) == ()
    assert member.role() is Role.LEADER


def test_a_witness_sends_reports_and_is_never_a_candidate() -> None:
    witness = Member(rules_of(C, members=(A, B), witnesses=(C,)))
    effects = witness.wait(MANY_LEASES)
    assert witness.role() is Role.PASSIVE
    assert len(sent(effects, Report, A)) >= MANY_LEASES // REPORT - 1


def test_a_drained_candidate_withdraws_before_its_peers_answer() -> None:
    member = leader_of(rules_of(B), C)
    member.wait(LEASE)
    member.feed(stop_event(member.state.record.led))
    member.hear(C, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    member.hear(C, Report(peer_state()))
    assert member.role() is Role.ELECTION
    member.feed(Drain(9, drained=True, because="disk"))
    assert member.role() is Role.PASSIVE
    assert of_type(member.hear(C, StateReply(member.now, peer_state())), Answer)[0].ok


def test_a_candidate_whose_supervisor_falls_silent_withdraws() -> None:
    member = Member(rules_of(A))
    member.wait(LISTEN_MS)
    assert member.role() is Role.ELECTION
    member.feed(OrphanStillRunning("the supervisor does not answer"))
    assert member.role() is Role.PASSIVE


def test_commands_during_a_handover_are_answered() -> None:
    member = leader_of(rules_of(), B, C)
    member.feed(Handover(5, C, "maintenance"))
    assert not of_type(member.feed(Handover(6, None, "now", force=True)), Answer)[0].ok
    assert of_type(member.feed(Drain(7, drained=True, because="disk")), Answer)[0].ok
    assert of_type(member.feed(stop_event(64)), Answer)[0].id == 5


def test_a_report_that_a_non_member_or_this_member_leads_is_ignored() -> None:
    member = Member(rules_of(C))
    for name in (D, C):
        said = peer_state(term=Term(64), leader=name, leader_heard_ms=Millis(0))
        member.hear(B, Report(said))
        assert member.state.leader is None


def test_mode_none_a_follower_tells_its_leader_of_a_rival_with_a_higher_priority() -> None:
    """Two leaders that cannot reach each other learn of the split brain only in this way."""
    member = Member(rules_of(D, NONE, members=(A, B, C, D)))
    member.follow(B, 65)
    member.hear(C, Report(peer_state(term=Term(66), leader=C, leader_heard_ms=Millis(0))))
    assert member.state.leader == B
    member.hear(C, Report(peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(2000))))
    member.wait(HEARTBEAT)
    (answer,) = sent(member.hear(B, say_alive(B, 65)), AliveAck, B)
    assert (answer.peer_state.leader, answer.peer_state.leader_heard_ms) == (A, 2550)
    member.wait(HEARTBEAT)
    member.hear(B, say_alive(B, 65))
    assert member.state.leader == B


def test_two_daemons_under_one_name_are_logged_only_once_in_ten_seconds() -> None:
    member = Member(rules_of(A))
    hello = Hello(member.rules.identity, "0.9.0", "life")
    emits = []
    redial_ms = 40  # The 900 calls take 36 s.
    for round_ in range(900):
        emits += of_type(member.feed(PeerRefused(B, f"two HADs, one at 10.0.0.{round_ % 2}")), Emit)
        member.hear(B, hello)
        member.now = Millis(member.now + redial_ms)
    assert len(emits) == 4
    member.feed(PeerRefused(B, "HAD_LIST differs"))
    member.now = Millis(member.now + REFUSAL_QUIET_MS)
    (late,) = of_type(member.feed(PeerRefused(B, "HAD_LIST differs")), Emit)
    assert "HAD_LIST differs" in late.because
    member.now = Millis(member.now + 6 * REFUSAL_QUIET_MS)
    assert not of_type(member.feed(PeerRefused(B, "HAD_LIST differs")), Emit)


def test_a_leader_whose_supervisor_cannot_start_the_scheduler_again_resigns_at_once() -> None:
    """The disk may be read-only, for example. The leader stays while the scheduler still runs."""
    leader = leader_of(rules_of(), B, C)
    leader.feed(ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=1))
    assert not of_type(leader.feed(OrphanStillRunning("x")), EndLeadership)
    leader.feed(ControlleeChanged(Term(64), ControlleeState.STOPPED, because="it exited"))
    effects = leader.feed(OrphanStillRunning("tree.json: Read-only file system"))
    assert of_type(effects, EndLeadership)
    assert "cannot be started here again: tree.json" in of_type(effects, Emit)[-1].because
    assert not of_type(leader.feed(OrphanStillRunning("again")), EndLeadership)


def test_a_restart_that_the_supervisor_cannot_make_is_not_tried_again() -> None:
    leader = leader_of(rules_of(), B, C)
    leader.feed(ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=1))
    leader.feed(exit_event(64))
    assert of_type(leader.do_what_is_due(), Start)
    assert of_type(
        leader.feed(OrphanStillRunning("tree.json: Read-only file system")), EndLeadership
    )
    leader.feed(exit_event(64))  # The supervisor's answer to that start.
    assert leader.state.leaving is not None


def test_a_shutdown_leaves_the_state_stop_failed_as_it_is() -> None:
    member = leader_of(rules_of(), B, C)
    member.feed(ControlleeChanged(Term(64), ControlleeState.STOP_FAILED, because="state D"))
    assert of_type(member.feed(Shutdown("SIGTERM")), EndLeadership)
    assert member.state.controllee.state is ControlleeState.STOP_FAILED


def test_a_member_ignores_the_death_notice_of_its_own_leadership() -> None:
    member = leader_of(rules_of(), B, C)
    member.feed(Handover(1, B, "why"))
    member.feed(stop_event(64))
    assert member.feed(DeathNotice(proof_of(A, 64))) == ()
    other = leader_of(rules_of(), B, C)
    assert other.feed(DeathNotice(proof_of(A, 64))) == ()


def test_a_scheduler_is_not_restarted_after_the_deadline() -> None:
    member = leader_of(rules_of(), B, C)
    leading = member.state.leading
    assert leading is not None
    member.wait(leading.deadline - member.now - 1)
    member.feed(exit_event(64))
    effects = member.wait(MARGIN - 1)
    assert not of_type(effects, Start)
    assert member.role() is Role.LEADER


def test_a_late_stop_of_an_earlier_term_does_not_end_the_leadership() -> None:
    member = leader_of(rules_of(), B, C)
    assert member.feed(stop_event(7)) == ()
    assert member.role() is Role.LEADER


def test_a_primary_that_is_not_ready_may_hand_over() -> None:
    """The primary does not take the scheduler back until it is ready."""
    leader = leader_of(primary_rules(A), B, C)
    leader.feed(ReadinessChanged("its collector is empty"))
    assert of_type(leader.feed(Handover(1, B, "why")), EndLeadership)


def test_a_handover_away_from_a_fit_primary_needs_force() -> None:
    """The primary would take the scheduler back at once."""
    leader = leader_of(primary_rules(A), B, C)
    (answer,) = of_type(leader.feed(Handover(1, B, "why")), Answer)
    assert (answer.ok, "drain" in answer.text) == (False, True)
    assert of_type(leader.feed(Handover(2, B, "why", force=True)), EndLeadership)


def test_nothing_is_handed_to_a_witness() -> None:
    leader = leader_of(rules_of(members=(A, B), witnesses=(C,)), B)
    refused = of_type(leader.feed(Handover(1, C, "")), Answer)[0]
    assert refused.text == f"{C} is a witness, which never leads"
