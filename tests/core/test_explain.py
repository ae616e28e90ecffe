"""What `hadelect explain` says about why a member leads or does not lead."""

import pytest

from hadelect.core.events import (
    ControlleeChanged,
    DeathNotice,
    Drain,
    Handover,
    OrphanStillRunning,
    PeerRefused,
    Persisted,
    Received,
    Shutdown,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import Goodbye, PreVoteReply, Refused, Report, VoteRequest
from hadelect.core.queries.ranking import failures_left
from hadelect.core.texts.explain import explain, explain_peer
from hadelect.core.texts.sentences import (
    CAUSES,
    REASONS,
    REFUSALS,
    Reason,
    Topic,
    explained,
    stranger,
)
from hadelect.core.vocabulary import (
    Arbitration,
    Cause,
    ControlleeState,
    Hold,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    LISTEN_MS,
    MANY_LEASES,
    PROBING,
    REPORT,
    A,
    B,
    C,
    D,
    Member,
    ack,
    hash_of,
    leader_of,
    peer_state,
    proof_of,
    rules_of,
    say_alive,
    with_peer,
)
from tests.support.faults import some_fault


def reasons(member: Member) -> tuple[Reason, ...]:
    return explain(member.rules, member.state, member.now)


def lines(member: Member) -> list[str]:
    """Return the explanation. A line that names an obstacle begins with `!`."""
    return [f"{'! ' if reason.holds_back else ''}{explained(reason)}" for reason in reasons(member)]


def topics(member: Member) -> set[Topic]:
    return {reason.topic for reason in reasons(member)}


def lines_about_peer(member: Member, name: Name) -> list[str]:
    explanation = explain_peer(member.rules, member.state, name, member.now)
    return [f"{'! ' if line.holds_back else ''}{explained(line)}" for line in explanation]


def report_running(member: Member) -> None:
    running = ControlleeState.RUNNING
    member.feed(ControlleeChanged(member.state.term, running, pid=4711))


def follower(me: Name = B, **options: object) -> Member:
    """Return a member whose last heartbeat from cm1 arrived 400 ms ago."""
    member = Member(rules_of(me, **options))  # type: ignore[arg-type]
    member.hear(C, Report(peer_state()))
    member.follow(A, 64)
    silent_ms = 400
    member.wait(silent_ms)
    return member


def test_every_topic_cause_and_refusal_has_a_sentence() -> None:
    assert set(REASONS) == set(Topic)
    assert set(CAUSES) == set(Cause)
    assert set(REFUSALS) == set(VoteDenial)


def test_a_follower_names_its_leader_and_says_when_it_would_take_over() -> None:
    assert lines(follower()) == [
        "cm2:51450 does not lead: cm1:51450 leads term 64, heard 0.4 s ago",
        (
            "! the leader cm1:51450 is alive; an election begins after 3 s without a heartbeat"
            " (2.6 s left)"
        ),
        "! votes for no other member while cm1:51450 leads (term 64) (2.6 s left)",
        "reaches 3 of 3 members, itself included; an election needs 2",
        "it can take over if cm1:51450 fails or resigns",
        "priority 1: entry 2 of 3 in HAD_LIST",
    ]


def test_a_healthy_leader_names_its_voters_its_lease_and_its_successor() -> None:
    member = leader_of(rules_of(), B, C)
    report_running(member)
    led_ms = 1000
    member.wait(led_ms)
    ack(member, B)
    ack(member, C)
    said = lines(member)
    assert said[0] == "cm1:51450 leads term 64, for 1 s now: it found no other leader"
    assert "NEGOTIATOR is running; restarts here: 0" in said
    assert (
        "its heartbeats within the last lease were answered by cm2:51450, cm3:51450: that makes 3"
        " with itself, and it needs 2" in said
    )
    assert "if it fails, cm2:51450 takes over, as the first of the head nodes that can lead" in said
    assert any("killed 0.5 s before the lease ends (3.0 s left)" in line for line in said)
    assert not any(line.startswith("!") for line in said)


def test_a_leader_says_first_why_nobody_could_take_over() -> None:
    member = leader_of(rules_of(), B, C)
    unfit = peer_state(fit=False, unfit=some_fault("HAD_STATE_DIR cannot be written"))
    member.wait(LEASE * 2 // 3)
    ack(member, B)
    member.hear(B, Report(unfit))
    member.wait(LEASE // 2)  # Only C has now been silent for more than a lease.
    said = lines(member)
    assert said[1:3] == [
        "! if it fails, nobody could take over",
        "! without it, only 1 of 3 members would be left; an election needs 2",
    ]
    assert "NEGOTIATOR is starting; restarts here: 0" in said
    assert "cm2:51450 could not lead: HAD_STATE_DIR cannot be written" in said
    assert "cm3:51450 is unreachable: no message for 3.5 s" in said


def test_a_leader_names_its_restarts_its_handover_and_a_failed_stop() -> None:
    member = leader_of(rules_of(A, Arbitration.NONE), B, C)
    report_running(member)
    stopped = ControlleeChanged(member.state.term, ControlleeState.STOPPED, because="exit code 1")
    member.feed(stopped)
    member.do_what_is_due()
    member.feed(stopped)
    said = lines(member)
    assert "NEGOTIATOR is started again here (0.2 s left)" in said
    assert any(line.startswith("failures of NEGOTIATOR within 300 s: 2; at 3") for line in said)
    assert any(line.endswith("it tries again here") for line in said)
    assert Topic.ACKS not in topics(member)  # Mode none needs no acks.
    higher = peer_state(leader=A, term=member.state.term, known_term=Term(640))
    ack(member, B, known_term=higher.known_term)
    assert Topic.HIGHER_TERM in topics(member)
    report_running(member)
    member.feed(Handover(1, B, "kernel"))
    assert "! is handing over to cm2:51450: kernel" in lines(member)
    member.state = replace(member.state, leaving=replace(member.state.leaving, successor=None))  # type: ignore[type-var]
    assert "! is handing over to any head node that can lead: kernel" in lines(member)
    stuck = ControlleeChanged(member.state.term, ControlleeState.STOP_FAILED, because="state D")
    member.feed(stuck)
    assert "stop_failed: NEGOTIATOR cannot be killed" in lines(member)[1]


def test_leader_and_follower_report_a_split_brain() -> None:
    member = leader_of(rules_of(A, Arbitration.NONE), B, C)
    member.hear(B, Report(peer_state(Role.LEADER, leader=B, term=Term(65), hears=(A,))))
    assert lines(member)[1] == "! split brain: 2 members say that they lead: cm1:51450, cm2:51450"
    other = follower(C)
    other.hear(B, Report(peer_state(Role.LEADER, leader=B, term=Term(65))))
    assert Topic.TWO_LEADERS in topics(other)


def test_a_starting_member_says_what_it_waits_for() -> None:
    member = Member(rules_of(B), ready=False)
    assert lines(member)[:2] == [
        "cm2:51450 does not lead: its HAD is still starting (PRE)",
        "! not ready yet",
    ]
    member.feed(OrphanStillRunning("pid 99 does not die"))
    assert "! stop_failed: pid 99 does not die" in lines(member)
    assert "it may lead once this is over: stop_failed: pid 99 does not die" in lines(member)


def test_a_member_without_a_record_says_what_it_waits_for() -> None:
    member = Member(rules_of(B, Arbitration.NONE), found=None)
    said = lines(member)
    assert said[0] == "cm2:51450 does not lead, and reaches no leader"
    assert (
        "! it may not vote yet: after a first start, a reboot or a lost disk, it waits until any"
        " earlier lease has ended (3.0 s left)" in said
    )
    assert (
        "! it has just started, and has had no message from cm1:51450, cm3:51450 yet (3.0 s left)"
        in said
    )
    assert "in mode none, it needs the votes of all members that it reaches: nobody" in said
    assert "cm1:51450 is unreachable: not heard since this member started" in said
    blank = Member(rules_of(B), found=None)
    assert (
        "! it has no election.record, and has not yet learned the terms of the other members"
        in lines(blank)
    )


def test_a_drain_and_a_shutdown_are_named_as_obstacles() -> None:
    member = follower()
    member.feed(Drain(1, drained=True, because="disk swap", force=True))
    drained = "drained until `hadelect undrain`: disk swap"
    assert f"! {drained}" in lines(member)
    assert f"it may lead once this is over: {drained}" in lines(member)
    member.feed(Shutdown("clean stop"))
    assert "! shutting down" in lines(member)


def test_an_unfit_member_names_its_cooldown_its_scheduler_and_its_slow_disk() -> None:
    member = leader_of(rules_of(), B, C)
    exec_failed = ControlleeChanged(
        member.state.term,
        ControlleeState.STOPPED,
        because="no such file",
        exec_failed=True,
    )
    member.feed(exec_failed)
    term = member.state.term
    member.feed(ControlleeChanged(term, ControlleeState.STOPPED, asked=True, next_secret_hash="x"))
    assert member.state.role is Role.PASSIVE
    remedy = "once that is repaired: `hadelect retry cm1:51450`"
    assert f"! no such file; {remedy} (360.0 s left)" in lines(member)
    member.state = replace(
        member.state,
        controllee=replace(member.state.controllee, state=ControlleeState.STOPPING),
        promise_serial=99,
    )
    assert "! its own scheduler may still be running" in lines(member)
    assert "! its last vote or promise is not written to its disk yet" in lines(member)


def test_each_step_of_an_election_is_explained() -> None:
    member = follower(C)
    member.hear(B, Report(peer_state()))
    assert "these head nodes would be elected first: cm2:51450" in lines(member)
    member.wait(LEASE - PROBING - member.now)
    assert "asks the silent leader cm1:51450 whether it is alive, attempt 1 of 3" in lines(member)
    member.wait(PROBING)
    member.hear(B, Report(peer_state(leader=A, term=Term(64), leader_heard_ms=Millis(5000))))
    while member.state.role is Role.PASSIVE:
        assert member.state.stand_at is None or Topic.STANDS_AT in topics(member)
        member.wait_for_tick()
    assert lines(member)[0].startswith(
        "cm3:51450 is a candidate in an election: no heartbeat from cm1:51450"
    )
    assert "asks all members whether they would vote for it" in lines(member)
    assert "! has 1 of 2 votes: cm3:51450" in lines(member)
    assert "! cm2:51450 follows cm1:51450 (term 64) and votes for nobody else" in lines(member)
    candidacy = member.state.candidacy
    assert candidacy is not None
    member.hear(B, PreVoteReply(candidacy.since, None, peer_state()))
    said = lines(member)
    assert f"asks for votes in term {member.state.candidacy.term}" in said  # type: ignore[union-attr]
    assert "! its own vote is not on its disk yet" in said
    assert "! has 0 of 2 votes: nobody" in said
    member.feed(Persisted(member.state.record.serial))
    term = member.state.candidacy.term  # type: ignore[union-attr]
    member.hear(B, Refused(term, VoteDenial.MUTE, peer_state(vote_embargoed=True)))
    assert any(
        "! cm2:51450 refuses: it may not vote yet after a first start" in line
        for line in lines(member)
    )
    assert any("cm2:51450 could not lead: it may not vote" in line for line in lines(member))
    assert Topic.OWN_VOTE_UNWRITTEN not in topics(member)


def test_a_candidate_in_mode_none_needs_the_votes_of_all_reachable_members() -> None:
    member = Member(rules_of(A, Arbitration.NONE))
    member.hear(B, Report(peer_state()))
    member.wait(LISTEN_MS - 1)
    member.hear(B, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    assert "! has 1 of 2 votes: cm1:51450" in lines(member)
    member.state = replace(member.state, candidacy=None)  # Between two phases.
    assert lines(member)[0] == "cm1:51450 is a candidate in an election: "


def test_a_candidate_with_enough_pre_votes_names_only_the_objection_as_an_obstacle() -> None:
    member = Member(rules_of(B))
    member.hear(A, Report(peer_state()))
    member.hear(C, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    candidacy = member.state.candidacy
    assert candidacy is not None
    member.hear(A, PreVoteReply(candidacy.since, VoteDenial.HIGHER_PRIORITY, peer_state()))
    member.hear(C, PreVoteReply(candidacy.since, None, peer_state()))
    assert "has 2 of 2 votes: cm2:51450, cm3:51450" in lines(member)
    assert any("wants to lead itself" in line for line in lines(member))


def test_a_minority_says_how_many_members_it_reaches_and_needs() -> None:
    member = Member(rules_of(B))
    member.wait_for_role(Role.ELECTION)
    assert "! reaches only 1 of 3 members, itself included; an election needs 2" in lines(member)


def test_a_leader_that_only_others_reach_is_named_as_their_report() -> None:
    member = Member(rules_of(C))
    heard = peer_state(leader=A, term=Term(64), leader_heard_ms=Millis(100))
    member.wait(REPORT)
    member.hear(B, Report(heard))
    assert (
        lines(member)[0]
        == "cm3:51450 does not lead: other members report that cm1:51450 leads term 64"
    )


def test_a_member_names_its_own_stall() -> None:
    member = follower()
    member.wait(LEASE * 2 // 3)  # It still waits for the leader.
    member.feed(Tick(Millis(member.now - 300)))
    assert any(line.startswith("this HAD did not run for") for line in lines(member))


def test_a_voter_names_the_candidate_to_which_it_is_bound() -> None:
    member = follower(C)
    member.hear(B, Report(peer_state()))
    member.feed(DeathNotice(proof_of(A, 64)))
    ask = VoteRequest(Term(65), Millis(5), Millis(3000), hash_of("x"), None)
    member.hear(B, ask)
    member.feed(Persisted(member.state.record.serial))
    assert any(
        line.startswith("! votes for no other member while cm2:51450 leads (term 65)")
        for line in lines(member)
    )
    assert any("it may lead once this is over: votes for no" in line for line in lines(member))


def test_gone_refused_drained_and_unfit_peers_have_their_own_sentences() -> None:
    member = follower(C, members=(A, B, C, D))
    member.hear(B, Goodbye("clean stop"))
    member.feed(PeerRefused(D, "HAD_POOL is 'x' here and 'y' there"))
    said = lines(member)
    assert any(line.startswith("cm2:51450 is gone") for line in said)
    assert "refuses cm4:51450: HAD_POOL is 'x' here and 'y' there" in said
    quiet = peer_state(drained=True)
    member.feed(Received(B, Report(quiet)))
    assert any("cm2:51450 could not lead: drained until" in line for line in lines(member))
    member.feed(Received(B, Report(peer_state(fit=False))))
    assert "cm2:51450 could not lead: it is not fit" in lines(member)
    nothing = replace(member.state.peer(B), peer_state=None)
    member.state = with_peer(member.state, nothing)
    assert not any("cm2" in line for line in lines(member))  # cm2 has not reported yet.


def test_members_say_whether_the_scheduler_moves_back_to_the_first_head_node() -> None:
    rules = replace(rules_of(A), use_primary=True)
    primary = Member(rules)
    primary.follow(B, 65)
    primary.wait(HEARTBEAT)
    asks = "it is the primary: it asks cm2:51450 to hand over"
    assert any(line.startswith(asks) for line in lines(primary))
    other = Member(replace(rules_of(C), use_primary=True))
    other.follow(B, 65)
    words = "cm1:51450 is the primary: it leads whenever it is alive and fit"
    assert words in lines(other)
    waits = Member(rules)
    waits.follow(B, 65)
    waits.state = replace(waits.state, ready_since=None)
    assert Topic.PRIMARY_ASKS not in topics(waits)
    senior = Member(rules_of(A))
    senior.follow(B, 65)
    words = (
        "it has a higher priority than cm2:51450, but without HAD_USE_PRIMARY the scheduler does"
        " not move back"
    )
    assert words in lines(senior)


def test_a_witness_is_explained_as_a_voter_and_not_as_an_unfit_head_node() -> None:
    member = Member(rules_of(D, witnesses=(D,)))
    member.follow(A, 64)
    assert lines(member)[1] == "! a witness votes and never leads"
    assert Topic.PRIORITY not in topics(member)
    knows = follower(B, witnesses=(D,))
    knows.hear(D, Report(peer_state(fit=False, unfit=some_fault("a witness never leads"))))
    assert Topic.PEER_COULD_NOT_LEAD not in topics(knows)
    assert lines_about_peer(follower(B, witnesses=(D,)), D)[:3] == [
        "cm4:51450 did not answer, and cm2:51450 has not heard it since it started",
        "! cm4:51450 is unreachable: not heard since this member started",
        "! a witness votes and never leads",
    ]


@pytest.mark.parametrize("leads", [True, False])
def test_a_peer_that_does_not_answer_is_explained_from_its_last_report(leads: bool) -> None:
    member = leader_of(rules_of(), B, C) if leads else follower()
    member.hear(C, Report(peer_state(fit=False, unfit=some_fault("disk full"))))
    silent_ms = 200
    member.wait(silent_ms)
    said = lines_about_peer(member, C)
    me = member.rules.me
    assert said[0] == f"cm3:51450 did not answer; {me} heard it 0.2 s ago: PASSIVE, term 0"
    assert said[1] == "! cm3:51450 could not lead: disk full"
    assert said[2].startswith("cm3:51450 does not lead: cm1:51450 leads term 64")


def test_a_silent_leader_is_explained_as_unreachable() -> None:
    member = follower()
    member.wait(3 * LEASE)
    said = lines_about_peer(member, A)
    assert said[0].startswith("cm1:51450 did not answer; cm2:51450 heard it 9.4 s ago: LEADER")
    assert said[1:] == ["! cm1:51450 is unreachable: no message for 9.4 s"]


def test_a_peer_that_leads_is_not_said_to_follow_a_leader() -> None:
    member = follower(C)
    member.hear(B, say_alive(B, 1))
    assert Topic.PEER_HEARS_LEADER not in topics(member)


def test_the_failures_left_depend_on_the_reachable_and_undrained_members() -> None:
    member = leader_of(rules_of(), B, C)
    assert failures_left(member.rules, member.state, member.now) == 1
    member.hear(C, Report(peer_state(drained=True)))
    assert failures_left(member.rules, member.state, member.now) == 1
    member.hear(B, Report(peer_state(drained=True)))
    assert failures_left(member.rules, member.state, member.now) == 0
    member.wait(MANY_LEASES)
    assert failures_left(member.rules, member.state, member.now) == 0


def test_a_machine_that_is_no_member_names_only_that_obstacle() -> None:
    member = Member(rules_of(B))
    explanation = explain(replace(member.rules, me=D), member.state, member.now)
    assert [explained(line) for line in explanation if line.holds_back] == [stranger(D)]
    assert not any(" needs " in explained(line) for line in explanation)


def test_a_paused_leader_does_not_report_missing_voters() -> None:
    """The pause is the reason why nobody would take over."""
    member = leader_of(rules_of(A), B, C)
    hold = Hold(A, is_pause=True, because="upgrade", since=0)
    explanation = explain(replace(member.rules, hold=hold, lists=((A,),)), member.state, member.now)
    found = {line.topic for line in explanation}
    assert Topic.NO_SUCCESSOR in found
    assert Topic.SURVIVORS_MISSING not in found


def test_a_voter_under_a_vote_embargo_does_not_add_to_the_failures_left() -> None:
    member = leader_of(rules_of(), B, C)
    mute = replace(member.state, embargo_until=Millis(member.now + 1))
    assert failures_left(member.rules, mute, member.now) == 0
    member.hear(C, Report(peer_state(vote_embargoed=True)))
    assert failures_left(member.rules, member.state, member.now) == 0


def test_a_pause_is_not_repeated_for_each_peer() -> None:
    member = leader_of(rules_of(), B, C)
    member.hear(
        C, Report(peer_state(fit=False, unfit=some_fault(f"paused: {A} keeps the scheduler")))
    )
    paused = replace(member.rules, hold=Hold(A, is_pause=True, because="work", since=0, until=0))
    explanation = explain(paused, member.state, member.now)
    assert Topic.PEER_COULD_NOT_LEAD not in [line.topic for line in explanation]
