"""The gate before a scheduler whose state is replicated; its stories are tests/traces/state_*."""

from typing import Any

import pytest

from hadelect.core.effects import Answer, Cancel, Effect, EndLeadership, Run, Start
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Drain,
    Handover,
    Persisted,
    ReplicaChanged,
    ReplicationLogged,
    Restart,
    Shutdown,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    AskHandover,
    DeathProof,
    OffersConfig,
    PreVoteReply,
    Report,
    Resign,
    Vote,
    VoteRequest,
)
from hadelect.core.queries.copies import copy_now
from hadelect.core.queries.copies import copy_of as copy_of_peer
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler.start_gate import (
    UNKNOWN_YET,
    age,
    copy_refusal,
    flush_refusal,
    lacks_daemon,
    leader_update,
    newest_heard,
    prepare,
    too_old,
)
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import (
    MAX_TERM,
    NO_TERM,
    ActionKind,
    Arbitration,
    ControlleeState,
    Hold,
    Millis,
    Name,
    Outcome,
    Role,
    Rules,
    Term,
)
from tests.core.member import (
    LISTEN,
    SECRETS,
    A,
    B,
    C,
    D,
    Member,
    ack,
    hash_of,
    leader_of,
    of,
    peer_state,
    reasons,
    rules_of,
    say_alive,
    sent,
)
from tests.core.test_hold import PAUSE, holding, resume
from tests.core.test_leader import keep_leading
from tests.core.test_pool_config import agree, config_of
from tests.unnamed_faults import unnamed

PREPARE, FLUSH = ActionKind.PREPARE_STATE, ActionKind.FLUSH_STATE
DONE, FAILED, UNKNOWN = Outcome.DONE, Outcome.FAILED, Outcome.UNKNOWN
RULES = replace(rules_of(), replicates=True)


def version(term: int, sequence: int, digest: str = "abc") -> Version:
    return Version(Term(term), sequence, digest)


def copy_of(sequence: int, **changes: Any) -> Replica:
    own = version(64, sequence)
    return replace(Replica(own, own, ready=True), **changes)


def standby(replica: Replica | None = None, rules: Rules = RULES) -> Member:
    """A member that follows B; `replica` is the first word of its own replication daemon."""
    member = Member(rules)
    member.hear(C, Report(peer_state()))
    member.follow(B, 65)
    if replica is not None:
        member.feed(ReplicaChanged(replica))
    return member


@pytest.mark.parametrize(("first", "usual", "jump"), [(2000, 2100, 3100), (0, 1000, 2000)])
def test_peers_hear_at_once_of_a_lag_that_has_jumped(first: int, usual: int, jump: int) -> None:
    """After a freeze, HAD reads old reports of its daemon, and may have passed the first one on."""
    member = standby(copy_of(5, lag_ms=Millis(first)))
    member.wait(100)
    member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(usual))))
    assert not sent(member.wait(1), Report)
    member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(first))))
    member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(jump))))
    assert sent(member.wait(1), Report)


def test_peers_hear_at_once_of_a_new_warning_about_the_copy() -> None:
    member = standby(copy_of(5))
    member.wait(100)
    member.feed(ReplicaChanged(copy_of(5, warnings=(ReportedFault("copy_not_updated", "why"),))))
    assert sent(member.wait(1), Report)


def test_the_replication_daemon_hears_who_led_last() -> None:
    """Of any peer that knows of a later leadership than we do; nonsense is not passed on."""
    member = standby()
    member.hear(C, Report(peer_state(led=Term(130))))
    assert leader_update(RULES, member.state).term == 130
    member.hear(C, Report(peer_state(led=Term(2**40))))
    assert leader_update(RULES, member.state).term == 65


def elected(
    own: Replica,
    said: Replica | None = None,
    voted: Replica | None = None,
    rules: Rules = RULES,
    led: Term = NO_TERM,
) -> tuple[Member, tuple[Effect, ...]]:
    """A leader by the vote of B, and what it wants done. `said` in B's standing, `voted` in it.

    B knows that `led` was led.
    """
    member = Member(rules)
    member.feed(ReplicaChanged(own))
    member.hear(B, Report(peer_state(replica=said, led=led)))
    member.wait(LISTEN - 1)
    member.hear(B, Report(peer_state(replica=said, led=led)))
    member.wait(500)
    assert member.state.candidacy is not None
    member.hear(
        B, PreVoteReply(member.state.candidacy.since, None, peer_state(replica=said, led=led))
    )
    candidacy = member.state.candidacy
    member.hear(B, Vote(candidacy.term, candidacy.since, voted))
    effects = member.feed(Persisted(member.state.record.serial))
    assert member.state.role is Role.LEADER
    return member, effects


def running(own: Replica, **kinds: Any) -> Member:
    """A leader whose scheduler runs on its state."""
    member, _ = elected(own, **kinds)
    permitted(member)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    return member


def test_a_leader_writes_above_all_that_was_written_before() -> None:
    """Mode majority: its leadership is the last, though one with a higher term was forgotten. Its
    own term stays, and so does what it wrote under before.
    """
    member = running(Replica(ready=True))
    for known, under in ((64, 64), (65, 128), (128, 128), (129, 192)):
        member.feed(ReplicaChanged(copy_of(5, known=version(known, 1))))
        told = leader_update(RULES, member.state)
        assert (told.term, told.mark.term) == (under, under)
        assert member.state.term == 64


def test_a_leader_does_not_write_above_nonsense() -> None:
    member = running(Replica(ready=True))
    member.feed(ReplicaChanged(copy_of(5, known=version(2**40, 1))))
    assert leader_update(RULES, member.state).term == 64


def test_the_last_possible_term_is_not_exceeded() -> None:
    """It leads on in its own."""
    rules = replace(rules_of(C), replicates=True)
    member = running(Replica(ready=True), rules=rules)
    last = version(MAX_TERM, 1)
    member.feed(ReplicaChanged(Replica(last, last)))
    assert leader_update(rules, member.state).term == 2


def test_mode_none_a_leader_writes_under_its_term() -> None:
    """Who leads last is not known there: the leadership itself gets a higher term, or yields."""
    rules = replace(rules_of(arbitration=Arbitration.NONE), replicates=True)
    member = running(Replica(ready=True), rules=rules)
    member.feed(ReplicaChanged(copy_of(5, known=version(65, 1))))
    assert leader_update(rules, member.state).term == 64


def test_a_copy_grows_old_between_two_words_of_it() -> None:
    """While somebody else leads it is told older by the time since then; one's own, when leading,
    or while nobody leads, is as old as it was.
    """
    member = standby(copy_of(5, lag_ms=Millis(200)))
    member.wait(700)
    found = copy_now(member.state, member.now)
    assert found == copy_of(5, lag_ms=Millis(900))
    assert member.state.replica == copy_of(5, lag_ms=Millis(200))
    leading = running(copy_of(5))
    leading.wait(700)
    assert copy_now(leading.state, leading.now) == copy_of(5)
    alone = Member(RULES)
    alone.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(200))))
    alone.wait(300)
    assert copy_now(alone.state, alone.now) == copy_of(5, lag_ms=Millis(200))
    nothing = Member(rules_of())
    assert copy_now(nothing.state, nothing.now) is None


def test_a_copy_that_is_told_is_as_old_as_it_is_then() -> None:
    """In all that a member says of itself, its vote too: not as old as its daemon said before."""
    member = standby(copy_of(5, lag_ms=Millis(200)))
    member.wait(300)
    told = peer_state_of(RULES, member.state, member.now).replica
    assert told == copy_of(5, lag_ms=Millis(500))


def test_a_peers_copy_grows_old_between_two_words_of_it() -> None:
    """Also while it says other things; the leader's own is as old as it said."""
    member = standby(copy_of(5))

    def age_of(peer: Name) -> Millis:
        found = copy_of_peer(member.state, member.state.peer(peer), member.now)
        assert found is not None
        return found.lag_ms

    for peer in (B, C):
        member.hear(peer, Report(peer_state(replica=copy_of(5, lag_ms=Millis(200)))))
    member.wait(300)
    member.hear(C, Vote(Term(64), Millis(0), None))
    member.wait(100)
    assert (age_of(B), age_of(C)) == (200, 600)
    member.hear(C, Report(peer_state(replica=copy_of(5, lag_ms=Millis(50)))))
    assert age_of(C) == 50
    member.wait(10)
    member.hear(C, Vote(Term(64), Millis(0), copy_of(5, lag_ms=Millis(70))))
    assert age_of(C) == 70
    member.hear(C, Report(peer_state()))
    assert copy_of_peer(member.state, member.state.peer(C), member.now) is None


def asked(effects: tuple[Effect, ...]) -> Run:
    (run,) = of(effects, Run)
    return run


def ended(member: Member, outcome: Outcome, because: str = "out of reach") -> tuple[Effect, ...]:
    run = member.state.gate.run
    assert run is not None
    return member.feed(ActionFinished(run.id, outcome, because))


def stored(member: Member) -> tuple[Effect, ...]:
    """Its own disk takes the mark. B runs an earlier release here, so nobody else is waited for."""
    return member.feed(Persisted(member.state.record.serial))


def permitted(member: Member) -> tuple[Effect, ...]:
    return ended(member, DONE, "") + stored(member)


def exits(member: Member) -> ControlleeChanged:
    return ControlleeChanged(member.state.term, ControlleeState.STOPPED, because="exit code 1")


def dead(member: Member) -> ControlleeChanged:
    """The supervisor has verified the end of the tree."""
    values = {"asked": True, "secret": SECRETS[A], "next_secret_hash": hash_of("next")}
    return ControlleeChanged(member.state.term, ControlleeState.STOPPED, **values)  # type: ignore[arg-type]


# --- a start ---


def test_where_nothing_is_replicated_there_is_no_gate() -> None:
    """A member's standing says so, and what a daemon of another configuration says is not heard."""
    member = leader_of(rules_of(), B)
    assert peer_state_of(member.rules, member.state, member.now).replica is None
    assert member.feed(ReplicaChanged(copy_of(1, problem=unnamed("no")))) == ()
    assert member.state.replica is None
    assert member.state.leading is not None
    assert member.state.leading.started


def test_a_witness_has_no_state() -> None:
    """It is not asked for any."""
    rules = replace(rules_of(D, witnesses=(D,)), replicates=True)
    assert Member(rules).state.replica is None


@pytest.mark.parametrize(
    "said, voted",
    [
        (None, None),
        (copy_of(5), None),
        (copy_of(4), copy_of(5)),
        (Replica(), None),
        (copy_of(4, known=version(64, 5)), None),
    ],
)
def test_state_that_is_current_needs_a_permit_too(
    said: Replica | None, voted: Replica | None
) -> None:
    """Ready, and no voter holds or knows anything newer: the log speaks of no wait."""
    member, effects = elected(copy_of(5), said, voted)
    assert asked(effects).action is PREPARE
    assert not of(effects, Start)
    assert "does not start yet" not in reasons(effects)
    assert of(permitted(member), Start)


@pytest.mark.parametrize(
    "own, said, voted, why",
    [
        (
            copy_of(5),
            copy_of(6),
            None,
            "waits for version 64.6 from cm2:51450; this head node has version 64.5",
        ),
        (copy_of(5), copy_of(5), copy_of(6), "waits for version 64.6 from cm2:51450"),
        (copy_of(5), copy_of(4, known=version(64, 6)), None, "waits for version 64.6; this"),
        (copy_of(5, known=version(65, 1)), copy_of(5), None, "waits for version 65.1; this"),
        (copy_of(5, version=None, known=None), copy_of(6), None, "this head node has no copy"),
        (copy_of(5, ready=False), copy_of(5), None, "its replication daemon checks the state"),
    ],
)
def test_a_winner_that_may_lack_something_asks_first(
    own: Replica, said: Replica, voted: Replica | None, why: str
) -> None:
    """Whatever tells it so: a standing, a vote, what anybody knows of, or its own daemon."""
    member, effects = elected(own, said, voted)
    assert asked(effects).action is PREPARE
    assert not of(effects, Start)
    assert why in reasons(effects)
    assert member.state.controllee.state is ControlleeState.STARTING
    assert newest_heard(member.state) is not None


def test_the_request_for_a_permit_says_who_led_last() -> None:
    """A daemon of an earlier release knows no marks, and may not have heard of that leader."""
    member, effects = elected(copy_of(5), copy_of(5), led=Term(65))
    assert prepare(RULES, member.state, asked(effects)).after == 65


def test_who_reaches_too_few_has_not_seen_the_end_of_a_leader() -> None:
    """It may lead on with the others; in mode none it is another's part of the pool then."""
    for rules, leader in (
        (RULES, B),
        (replace(rules_of(A, Arbitration.NONE), replicates=True), None),
    ):
        member = Member(rules)
        member.feed(ReplicaChanged(copy_of(5)))
        member.follow(B, 65)
        assert leader_update(rules, member.state).leader == B
        member.now = Millis(member.now + 10_000)
        member.feed(Tick(member.now))
        assert leader_update(rules, member.state).leader == leader
        member.hear(C, Report(peer_state()))
        assert leader_update(rules, member.state).leader is None


def test_a_vote_of_a_stranger_to_replication_tells_nothing() -> None:
    """An older member votes without naming a state: what it said before stands."""
    _, effects = elected(copy_of(5), copy_of(6), None)
    assert asked(effects).action is PREPARE


def test_what_a_peer_had_that_is_gone_is_known_of() -> None:
    """Nothing is started on a machine without a copy because who had one is dead."""
    member, _ = elected(copy_of(5), copy_of(5))
    member.hear(C, Report(peer_state(replica=copy_of(9))))
    member.wait(3001)
    assert newest_heard(member.state) == copy_of(9).version


def test_prepared_state_is_started_on() -> None:
    """HAD_PRE_START comes after it."""
    rules = replace(RULES, actions=(ActionKind.PRE_START,))
    member, _ = elected(copy_of(5), copy_of(6), rules=rules)
    member.feed(ReplicaChanged(copy_of(6)))
    effects = ended(member, DONE, "12 s of changes are lost")
    assert asked(effects).action is ActionKind.PRE_START
    assert "its state is ready after 0.0 s (version: 64.6); 12 s of changes" in reasons(effects)
    hook = member.state.hooks.running
    assert hook is not None
    assert of(member.feed(ActionFinished(hook.id, DONE)) + stored(member), Start)


def test_a_state_that_is_heard_of_during_the_hook_is_prepared_first() -> None:
    """Once: what the daemon then gives up does not hold the start back again."""
    rules = replace(RULES, actions=(ActionKind.PRE_START,))
    member, _ = elected(copy_of(5), rules=rules)
    effects = permitted(member)
    member.feed(ReplicaChanged(copy_of(5, known=version(64, 6))))
    assert asked(member.feed(ActionFinished(asked(effects).id, DONE))).action is PREPARE
    hook = asked(ended(member, DONE, "64.6 is given up"))
    assert of(member.feed(ActionFinished(hook.id, DONE)) + stored(member), Start)


def test_a_first_state_of_all_is_prepared_too() -> None:
    """Nothing was ever kept: the daemon agrees."""
    nothing = copy_of(1, version=None, known=None, ready=False)
    member, effects = elected(nothing)
    assert asked(effects).action is PREPARE
    effects = permitted(member)
    assert of(effects, Start)
    assert "nothing kept before" in reasons(effects)


def test_a_preparation_that_outlasts_the_authority_starts_nothing() -> None:
    """The deadline has passed; once authority is back it goes on."""
    member, _ = elected(copy_of(5), copy_of(6))
    deadline = member.state.leading and member.state.leading.deadline
    member.now = Millis((deadline or 0) + 1)
    effects = permitted(member)
    assert not of(effects, Start)
    assert member.state.restart_at == member.now + member.rules.heartbeat_ms


@pytest.mark.parametrize("outcome", [FAILED, UNKNOWN])
def test_state_that_is_not_ready_is_asked_for_again(outcome: Outcome) -> None:
    """It leads and starts nothing; the same reason is told once; a new question every 3 s."""
    member, effects = elected(copy_of(5), copy_of(4, known=version(64, 6)))
    first = asked(effects)
    assert "not ready: out of reach" in reasons(ended(member, outcome))
    assert not of(member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(9)))), Run)
    assert not of(
        member.feed(ActionFinished(first.id, DONE)), Start
    )  # An answer that comes too late.
    effects = ()
    for _ in range(6):
        effects += member.wait(500)
        ack(member, B)
    again = asked(effects)
    assert (again.action, again.term) == (PREPARE, member.state.term)
    assert again.id > first.id
    assert reasons(ended(member, outcome)) == ""
    assert member.state.role is Role.LEADER


def test_what_was_lacking_is_there_now() -> None:
    """The daemon's word that something changed brings the next question at once."""
    member, _ = elected(copy_of(5), copy_of(4, known=version(64, 6)))
    ended(member, FAILED)
    member.feed(ReplicaChanged(copy_of(6)))
    assert asked(member.wait(1)).action is PREPARE


def test_the_leadership_goes_to_who_can_start_with_the_state() -> None:
    """Once per cooldown; the member is unfit until then."""
    member, _ = elected(copy_of(5), copy_of(6))
    effects = ended(member, FAILED, "disk full")
    assert of(effects, EndLeadership)
    assert member.state.leaving is not None
    assert member.state.leaving.successor == B
    assert member.state.fitness.until == member.now + member.rules.unfit_cooldown_ms
    effects = member.feed(dead(member))
    assert sent(effects, Resign, B)  # Nothing ran: there is no last state.
    assert "disk full" in unfit_because(member.rules, member.state)


@pytest.mark.parametrize(
    "theirs",
    [
        copy_of(6, ready=False),
        copy_of(6, problem=unnamed("no room")),
        copy_of(4),
        None,
    ],
)
def test_nobody_gets_it_who_could_not_start_either(theirs: Replica | None) -> None:
    """Not ready, in trouble, older than ours, or without a word of it."""
    member, _ = elected(copy_of(5, ready=False), theirs)
    ended(member, FAILED)
    assert member.state.leaving is None
    assert member.state.gate.retry_at is not None


def test_a_drained_holder_is_no_heir() -> None:
    """It may hold the newest state, and must not lead."""
    member, _ = elected(copy_of(5), copy_of(6))
    member.hear(B, Report(peer_state(replica=copy_of(6), drained=True)))
    ended(member, FAILED)
    assert member.state.leaving is None


def away() -> Member:
    """It could not have state 64.6, left in favour of B and follows it."""
    member, _ = elected(copy_of(5), copy_of(6))
    ended(member, FAILED, "disk full")
    member.feed(dead(member))
    member.follow(B, 65)
    member.hear(B, say_alive(B, 65, replica=copy_of(6)))
    return member


def test_with_the_newest_state_it_is_fit_again() -> None:
    """Before its cooldown is over; not for a change that brings it no nearer."""
    member = away()
    assert "may lead again" not in reasons(
        member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(1))))
    )
    assert "may lead again" in reasons(member.feed(ReplicaChanged(copy_of(6))))
    assert unfit_because(member.rules, member.state) == ""
    assert member.state.fitness.until is None


def test_another_cooldown_goes_on() -> None:
    """The state is there, but its scheduler ended too often, too."""
    member = away()
    until = Millis(member.now + 60_000)
    fitness = replace(member.state.fitness, controllee="ended 3 times", until=until)
    member.state = replace(member.state, fitness=fitness)
    member.feed(ReplicaChanged(copy_of(6)))
    assert unfit_because(member.rules, member.state).startswith("ended 3 times; once")
    assert member.state.fitness.until == until


def test_the_cooldown_ends_by_itself_too() -> None:
    """It may try once more, whatever its copy."""
    member = away()
    for _ in range(member.rules.unfit_cooldown_ms // 1000 + 1):
        member.wait(1000)
        member.hear(B, say_alive(B, 65, sent_at=member.now))
    assert unfit_because(member.rules, member.state) == ""


# --- a restart ---


def test_a_restart_asks_nothing_if_the_files_are_there() -> None:
    """They are what this leadership wrote; dirty is normal."""
    member = running(copy_of(5))
    member.feed(exits(member))
    assert of(member.wait(1), Start)


SILENCE = ReplicaChanged(
    copy_of(5, ready=False, problem=unnamed("it does not answer")), silent=True
)


def test_a_restart_after_a_crash_does_not_wait_for_a_silent_daemon() -> None:
    member = running(copy_of(5))
    member.feed(SILENCE)
    member.feed(replace(SILENCE, replica=replace(SILENCE.replica, lag_ms=Millis(3_000))))
    member.feed(exits(member))
    assert of(member.wait(1), Start)


def test_a_daemon_that_was_not_ready_when_it_fell_silent_is_waited_for() -> None:
    """The leader stays: the standby's copy is older than its files."""
    member = running(copy_of(5), said=copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=unnamed("STATE_FILE is empty"))))
    member.feed(SILENCE)
    member.feed(exits(member))
    assert asked(member.wait(1)).action is PREPARE
    assert not of(ended(member, UNKNOWN, "it does not answer"), Start)
    assert member.state.leaving is None


@pytest.mark.parametrize("silence", [(), (SILENCE,)])
@pytest.mark.parametrize("by_restart", [False, True])
def test_a_start_after_a_pause_needs_the_daemons_answer(silence, by_restart) -> None:
    """A backup may have been copied over the files. A daemon may be frozen and not yet missed."""
    member = holding(PAUSE)
    member.state = replace(member.state, replica=copy_of(5))
    member.feed(exits(member))
    for event in silence:
        member.feed(event)
    effects = member.feed(Restart(9, "upgraded")) if by_restart else resume(member)
    assert asked((*effects, *member.wait(1))).action is PREPARE
    assert not of(ended(member, UNKNOWN, "it does not answer"), Start)
    member.feed(ReplicaChanged(copy_of(6)))
    member.wait(1)
    assert of(ended(member, DONE), Start)


def backing_off() -> Member:
    """Its scheduler has crashed twice. The first restart came at once."""
    member = running(copy_of(5))
    member.feed(exits(member))
    assert not leader_update(member.rules, member.state).stopped
    assert of(member.wait(1), Start)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    member.feed(exits(member))
    return member


def test_a_start_after_a_backoff_asks_the_daemon() -> None:
    """Seed 419594: a backup was copied over the files of a scheduler that would not start."""
    member = backing_off()
    assert leader_update(member.rules, member.state).stopped
    effects = member.wait(member.state.restart_at - member.state.now)
    assert asked(effects).action is PREPARE
    assert not of(effects, Start)
    assert of(ended(member, DONE), Start)
    assert not leader_update(member.rules, member.state).stopped


def test_a_start_after_a_backoff_does_not_wait_for_a_silent_daemon() -> None:
    member = backing_off()
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=unnamed("no answer")), silent=True))
    assert of(member.wait(member.state.restart_at - member.state.now), Start)


def test_a_leader_that_never_ran_makes_way_for_a_newer_state() -> None:
    """Seed 406181: it would have started on its own files, and replaced the newer ones."""
    member, _ = elected(copy_of(5))
    permitted(member)
    member.hear(C, Report(peer_state(fit=False)))
    member.hear(B, Report(peer_state(fit=False)))
    member.feed(replace(exits(member), exec_failed=True))
    assert member.state.restart_at is not None
    member.hear(B, Report(peer_state(replica=copy_of(9))))
    member.state = replace(member.state, restart_at=member.state.now)
    effects = member.wait(1)
    assert of(effects, EndLeadership)
    assert not of((*effects, *member.feed(dead(member))), Run)
    assert member.state.role is Role.PASSIVE


def test_a_state_that_is_heard_of_during_the_preparation_is_asked_about() -> None:
    """Seed 418764: the daemon's answer was about less. It is asked once more, not for ever."""
    member, _ = elected(Replica())
    member.hear(B, Report(peer_state(replica=copy_of(9))))
    effects = ended(member, DONE)
    assert not of(effects, Start)
    assert asked(effects).action is PREPARE
    assert of(permitted(member), Start)


def test_a_leader_writes_above_a_term_that_only_its_daemon_knows() -> None:
    member = running(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, forgotten_term=257)))
    assert leader_update(RULES, member.state).term == 320
    assert peer_state_of(RULES, member.state, member.now).known_term == 320


def test_a_winner_with_a_problem_gives_way_to_a_whole_copy() -> None:
    """That member is not "ready" any more, because it has heard of this leadership."""
    member, _ = elected(copy_of(5, ready=False), said=copy_of(5, ready=False))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=unnamed("no answer")), silent=True))
    assert of(ended(member, UNKNOWN, "no answer"), EndLeadership)


def test_a_copy_gets_no_younger_when_its_daemon_falls_silent() -> None:
    member = standby(copy_of(5, lag_ms=4_000))
    member.wait(1_200)
    member.feed(ReplicaChanged(copy_of(5, lag_ms=4_000, ready=False), silent=True))
    assert copy_now(member.state, member.state.now).lag_ms == 5_200


def test_a_restart_is_refused_where_the_files_are_gone() -> None:
    """That is the daemon's word, and it counts."""
    member = running(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=unnamed("STATE_FILE is empty"))))
    member.feed(exits(member))
    member.wait(1)
    assert not of(ended(member, FAILED, "STATE_FILE is empty"), Start)


def test_a_start_that_finds_no_state_has_it_brought_back() -> None:
    """Its replication daemon has not noticed yet. That is no crash; once more in a row it is."""
    member = running(copy_of(5))
    gone = replace(exits(member), lacks_state=True, because="the state is gone")
    for crashes in (0, 1):
        member.feed(gone)
        assert len(member.state.exits) == crashes
        member.feed(ReplicaChanged(copy_of(5, ready=False)))
        assert asked(member.wait(1_000)).action is PREPARE
        member.feed(ReplicaChanged(copy_of(5)))
        keep_leading(member, 100, B, C)
        assert of(ended(member, Outcome.DONE), Start)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    member.feed(gone)
    assert len(member.state.exits) == 1


def test_silence_after_a_refusal_is_no_consent() -> None:
    """Seed 431: the files were gone, its daemon had said so, and was frozen then."""
    member = running(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=unnamed("STATE_FILE is empty"))))
    member.feed(exits(member))
    member.wait(1)
    ended(member, FAILED, "STATE_FILE is empty")
    keep_leading(member, 3_500, B, C)
    assert member.state.gate.run is not None
    assert not of(ended(member, UNKNOWN, "it does not answer"), Start)


# --- the end ---


def leaving(*hooks: ActionKind) -> Member:
    """A handover to B is under way."""
    own = copy_of(5)
    member = running(own, said=own, rules=replace(RULES, actions=hooks))
    for run in of(member.feed(Handover(1, B, "an upgrade")), Run):
        member.feed(ActionFinished(run.id, DONE))
    return member


def test_a_successor_that_is_removed_during_the_move_is_forgotten() -> None:
    """In mode none, the other side of a split may have changed the list."""
    member = running(copy_of(5), said=copy_of(5))
    agree(member, B, C)
    for run in of(member.feed(Handover(1, B, "an upgrade")), Run):
        member.feed(ActionFinished(run.id, DONE))
    (run,) = of(member.feed(dead(member)), Run)
    member.rules = replace(rules_of(A, Arbitration.NONE, (A, C)), replicates=True)
    member.hear(C, OffersConfig(config_of(A, C, term=130, number=9)))
    assert [peer.name for peer in member.state.peers] == [C]
    (word, *_) = sent(member.feed(ActionFinished(run.id, UNKNOWN, "no answer")), Resign)
    assert word.successor is None


def comparing(*hooks: ActionKind) -> tuple[Member, Run]:
    own = copy_of(5)
    member = running(own, said=own, rules=replace(RULES, actions=hooks))
    effects = member.feed(Handover(1, B, "an upgrade"))
    assert not of(effects, EndLeadership)
    assert asked(effects).action is ActionKind.COMPARE_STATE
    return member, asked(effects)


@pytest.mark.parametrize("outcome", [DONE, FAILED, UNKNOWN])
def test_the_files_are_compared_while_the_scheduler_still_serves(outcome: Outcome) -> None:
    member, run = comparing()
    assert of(member.feed(ActionFinished(run.id, outcome)), EndLeadership)


def test_the_hook_before_a_stop_waits_for_the_comparison() -> None:
    """It may turn clients away."""
    member, run = comparing(ActionKind.PRE_STOP)
    effects = member.feed(ActionFinished(run.id, DONE))
    assert asked(effects).action is ActionKind.PRE_STOP
    assert not of(effects, EndLeadership)


def test_lost_authority_does_not_wait_for_the_comparison() -> None:
    member, run = comparing()
    effects = member.wait(4000)
    assert Cancel(run.id) in effects
    assert [stop.kill for stop in of(effects, EndLeadership)] == [True]
    assert member.state.hooks.running is None


def test_the_last_state_goes_to_the_successor_before_the_last_word() -> None:
    """Resign waits for it, and Alive goes on."""
    member = leaving()
    effects = member.feed(dead(member))
    run = asked(effects)
    assert (run.action, run.old, run.new) == (FLUSH, A, B)
    assert not sent(effects, Resign)
    member.feed(ReplicaChanged(copy_of(6)))
    effects = ended(member, DONE, "")
    assert sent(effects, Resign, B)
    assert "its last version of the state, 64.6, has reached cm2:51450" in reasons(effects)


def test_hooks_come_before_the_last_copy() -> None:
    """HAD_POST_STOP may still write."""
    member = leaving(ActionKind.POST_STOP)
    boot_hook = member.state.hooks.running
    assert boot_hook is not None
    effects = member.feed(ActionFinished(boot_hook.id, DONE))
    effects = member.feed(dead(member))
    assert asked(effects).action is ActionKind.POST_STOP
    hook = member.state.hooks.running
    assert hook is not None
    assert asked(member.feed(ActionFinished(hook.id, DONE))).action is FLUSH


@pytest.mark.parametrize("outcome", [FAILED, UNKNOWN])
def test_a_last_copy_that_fails_holds_nothing_up(outcome: Outcome) -> None:
    """It is said, and the leader resigns."""
    member = leaving()
    member.feed(dead(member))
    effects = ended(member, outcome, "not done in 30 s")
    (word,) = sent(effects, Resign, B)
    assert word.unflushed == word.proof.term
    assert "may not have reached a standby" in reasons(effects)


def test_only_a_planned_stop_names_the_writes_that_it_could_not_copy() -> None:
    """After a crash of the scheduler, the lag says what may be lost."""
    member = running(copy_of(5), said=copy_of(5))
    member.feed(dead(member))
    (word,) = sent(ended(member, FAILED), Resign, B)
    assert not word.unflushed


def test_a_new_leader_tells_its_daemon_of_writes_that_were_not_copied() -> None:
    member = standby(copy_of(5))
    member.hear(B, Resign(DeathProof(Term(65), B, ""), None, "clean stop", True, Term(65)))
    assert member.state.unflushed == 65
    leader = running(copy_of(5), said=copy_of(5))
    assert leader_update(RULES, replace(leader.state, unflushed=Term(65))).unflushed == 65


def test_authority_that_ends_during_the_last_copy_drops_it() -> None:
    """Somebody else may lead."""
    member = leaving()
    run = asked(member.feed(dead(member)))
    assert Cancel(run.id) in member.wait(4000)
    assert member.state.gate.run is None


def test_nobody_in_particular_takes_the_last_copy() -> None:
    """Whoever is reached."""
    member = running(copy_of(5), said=copy_of(5))
    member.hear(B, Report(peer_state(replica=copy_of(5), drained=True)))
    member.feed(Drain(1, True, "maintenance", force=True))
    assert asked(member.feed(dead(member))).new is None
    assert "has reached another head node" in reasons(ended(member, DONE, ""))


def test_a_planned_end_drops_the_preparation() -> None:
    """Nothing was started: nothing is flushed."""
    member, effects = elected(copy_of(5), copy_of(6))
    run = asked(effects)
    assert Cancel(run.id) in member.feed(Handover(1, B, "an upgrade"))
    assert sent(member.feed(dead(member)), Resign, B)


def test_a_planned_end_between_two_tries_has_nothing_to_drop() -> None:
    """The failed one is over."""
    member, _ = elected(copy_of(5), copy_of(4, known=version(64, 6)))
    ended(member, FAILED)
    assert not of(member.feed(Handover(1, B, "an upgrade")), Cancel)
    assert member.state.gate.run is None


# --- who may have it ---


def refusal(member: Member, event: Handover | Drain) -> str:
    (answer,) = of(member.feed(event), Answer)
    return "" if answer.ok else answer.text


def test_a_handover_to_state_that_is_too_old_is_refused() -> None:
    """It says how far it is; with force it goes."""
    member = running(copy_of(5), said=copy_of(3, lag_ms=Millis(400_000)))
    words = refusal(member, Handover(1, B, "an upgrade"))
    assert "cm2:51450's state is too old: 64.3, 400.0 s behind" in words
    assert "too old" in refusal(member, Handover(1, None, "an upgrade"))
    assert "too old" in refusal(member, Drain(1, True, "maintenance"))
    member.feed(Handover(1, B, "an upgrade", force=True))
    assert member.state.leaving is not None


def test_a_handover_to_who_has_no_copy_is_refused() -> None:
    """But where nobody has one there is nothing to lack."""
    member = running(copy_of(5), said=Replica())
    assert "has no copy yet" in refusal(member, Handover(1, B, "an upgrade"))
    member = running(Replica(ready=True), said=Replica())
    assert refusal(member, Handover(1, B, "an upgrade", dry_run=True)) == ""


def test_a_handover_whose_last_changes_cannot_be_copied_is_refused() -> None:
    """A daemon that is silent here copies nothing."""
    member = running(copy_of(5), said=copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, problem=unnamed("it does not answer"))))
    assert "could not be handed over: it does" in refusal(member, Handover(1, B, "an upgrade"))
    assert "could not be handed over: it does" in refusal(member, Drain(1, True, "maintenance"))


def apart(*names: Name, sequence: int = 5) -> Replica:
    """The copy of a member whose replication daemon cannot talk to those of these."""
    return copy_of(sequence, unreachable=tuple((name, "no answer") for name in names))


@pytest.mark.parametrize("ours, theirs", [(apart(B), copy_of(5)), (copy_of(5), apart(A))])
def test_a_handover_to_who_cannot_have_the_last_changes_is_refused(
    ours: Replica, theirs: Replica
) -> None:
    """Whichever of the two replication daemons says so: the other may be of an earlier release."""
    member = running(copy_of(5), said=theirs)
    member.feed(ReplicaChanged(ours))
    refused = (
        f"{B} would not get the last changes, because the two replication daemons cannot connect"
    )
    for event in (Handover(1, B, "an upgrade"), Handover(1, None, ""), Drain(1, True, "")):
        assert f"{refused}: no answer" in refusal(member, event)
    member.feed(Handover(1, B, "an upgrade", force=True))
    assert member.state.leaving is not None


def test_the_successor_is_one_that_can_have_the_last_changes() -> None:
    """Though another one is more senior."""
    member = running(copy_of(5), said=copy_of(5))
    member.hear(C, Report(peer_state(replica=copy_of(5))))
    member.feed(ReplicaChanged(apart(B)))
    (answer,) = of(member.feed(Handover(1, None, "an upgrade", dry_run=True)), Answer)
    assert (answer.ok, C in answer.text) == (True, True)


def test_sigterm_is_not_refused_and_says_what_may_be_lost() -> None:
    """The last state goes to whoever can have it; if that is nobody, it is said."""
    member = running(copy_of(5), said=copy_of(4, lag_ms=Millis(2000)))
    member.feed(ReplicaChanged(apart(B)))
    member.feed(Shutdown("SIGTERM"))
    assert asked(member.feed(dead(member))).new is None
    effects = ended(member, FAILED, "nobody can be reached")
    assert sent(effects, Resign, B)
    lost = f"{B} has 64.4, 2.0 s behind: what NEGOTIATOR wrote since may be lost"
    assert lost in reasons(effects)


def test_where_nobody_follows_the_last_changes_may_be_lost() -> None:
    """The last member of all, or one that is followed by a member without any copy."""
    for said, drained in ((copy_of(5), True), (Replica(), False)):
        member = running(copy_of(5), said=said)
        member.hear(B, Report(peer_state(replica=said, drained=drained)))
        member.feed(Shutdown("SIGTERM"))
        member.feed(dead(member))
        assert "what NEGOTIATOR wrote last may be lost" in reasons(ended(member, FAILED))


def test_a_planned_move_may_be_worth_a_moments_wait() -> None:
    """While a replication daemon is away that it needs, as one that is restarted."""
    member = running(copy_of(5), said=copy_of(5))
    assert not lacks_daemon(RULES, member.state, B)
    assert not lacks_daemon(RULES, member.state, Name("stranger:1"))
    for own, theirs in (
        (apart(B), copy_of(5)),
        (copy_of(5), copy_of(5, problem=unnamed("silent"))),
    ):
        member.feed(ReplicaChanged(own))
        member.hear(B, Report(peer_state(replica=theirs)))
        assert lacks_daemon(RULES, member.state, B)
        assert lacks_daemon(RULES, member.state, None)
    member.hear(B, Report(peer_state()))
    assert not lacks_daemon(RULES, member.state, B)
    assert not lacks_daemon(RULES, standby(copy_of(5, problem=unnamed("silent"))).state, B)
    assert not lacks_daemon(rules_of(), leader_of(rules_of(), B).state, B)


def test_peers_are_not_told_of_daemons_whose_member_is_gone_too() -> None:
    """They see that by themselves, and most lists have members that are off."""
    member = running(copy_of(5), said=copy_of(5))
    member.feed(ReplicaChanged(apart(B, C)))
    assert peer_state_of(RULES, member.state, member.now).replica == apart(B)


def test_a_peer_that_says_nothing_of_its_state_is_not_held_back() -> None:
    """An older member."""
    member = running(copy_of(5), said=None)
    assert refusal(member, Handover(1, B, "an upgrade", dry_run=True)) == ""


def test_the_successor_is_the_most_senior_whose_state_is_good_enough() -> None:
    """The most senior of all if none is."""
    member = running(copy_of(5), said=copy_of(3, lag_ms=Millis(400_000)))
    member.hear(C, Report(peer_state(replica=copy_of(4, lag_ms=Millis(100)))))
    (answer,) = of(member.feed(Handover(1, None, "an upgrade", dry_run=True)), Answer)
    assert C in answer.text
    member.hear(C, Report(peer_state(replica=copy_of(4, lag_ms=Millis(400_000)))))
    (answer,) = of(member.feed(Handover(1, None, "", force=True, dry_run=True)), Answer)
    assert B in answer.text


def test_the_primary_gets_its_place_back_with_current_state_only() -> None:
    """The leader looks, too."""
    rules = replace(RULES, me=B, use_primary=True)
    member, _ = elected_junior(rules)
    behind = copy_of(4, lag_ms=Millis(41_000))
    for replica, gets in (
        (Replica(), False),
        (apart(B), False),
        (behind, False),
        (copy_of(5), True),
    ):
        member.hear(A, Report(peer_state(replica=replica)))
        member.hear(A, AskHandover(member.state.term, "the primary is back"))
        assert (member.state.leaving is not None) is gets


def elected_junior(rules: Rules) -> tuple[Member, tuple[Effect, ...]]:
    """B leads by the vote of C."""
    member = Member(rules)
    member.feed(ReplicaChanged(copy_of(5)))
    member.hear(C, Report(peer_state()))
    member.wait(LISTEN - 1)
    member.hear(C, Report(peer_state()))
    member.wait(500)
    assert member.state.candidacy is not None
    member.hear(C, PreVoteReply(member.state.candidacy.since, None, peer_state()))
    candidacy = member.state.candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    effects = member.feed(Persisted(member.state.record.serial))
    assert member.state.role is Role.LEADER
    return member, effects


@pytest.mark.parametrize(
    "own, asks",
    [
        (copy_of(5), True),
        (copy_of(3, lag_ms=Millis(400_000)), False),
        (Replica(), False),
        (copy_of(5, problem=unnamed("no room")), False),
    ],
)
def test_the_primary_asks_for_its_place_with_current_state_only(own: Replica, asks: bool) -> None:
    """Not without a copy, nor with one that is too old or in trouble."""
    member = standby(own, replace(RULES, use_primary=True))
    member.hear(B, say_alive(B, 65, replica=copy_of(5)))
    assert bool(sent(member.wait(1100), AskHandover, B)) is asks


# --- the daemon's word ---


def test_without_a_word_of_its_daemon_a_member_is_unfit() -> None:
    """From the start; a leader goes on."""
    member = standby()
    assert unfit_because(member.rules, member.state) == UNKNOWN_YET.problem.text
    member.feed(ReplicaChanged(copy_of(5)))
    assert unfit_because(member.rules, member.state) == ""
    leader = running(copy_of(5))
    effects = leader.feed(ReplicaChanged(copy_of(5, problem=unnamed("it does not answer"))))
    assert "it does not answer" in reasons(effects)
    assert not of(effects, EndLeadership)
    assert unfit_because(leader.rules, leader.state) == ""


def test_trouble_with_the_state_is_told_at_once_and_once() -> None:
    """To people and to the peers; a lag that runs is neither."""
    member = standby(copy_of(5))
    member.wait(1)
    effects = member.feed(ReplicaChanged(copy_of(5, problem=unnamed("no room"))))
    assert "no room" in reasons(effects)
    assert sent(member.wait(1), Report, C)
    assert (
        member.feed(ReplicaChanged(copy_of(5, problem=unnamed("no room"), lag_ms=Millis(1)))) == ()
    )
    assert "no problem now (version: 64.5" in reasons(member.feed(ReplicaChanged(copy_of(5))))
    nothing = copy_of(5, version=None)
    member.feed(ReplicaChanged(replace(nothing, problem=unnamed("no room"))))
    assert "no problem now (version: none yet" in reasons(member.feed(ReplicaChanged(nothing)))


def test_what_the_daemon_did_is_passed_on_to_people() -> None:
    """With or without a warning."""
    member = standby(copy_of(5))
    assert reasons(member.feed(ReplicationLogged("a line is aside", warning=True))) == (
        "a line is aside"
    )


def test_a_vote_names_the_state_of_the_voter() -> None:
    """As of the moment of the vote."""
    member = Member(RULES)
    member.feed(ReplicaChanged(copy_of(5)))
    member.wait(3000)
    effects = member.hear(B, VoteRequest(Term(65), Millis(9), Millis(3000), "", None))
    (vote,) = sent(effects, Vote, B)
    assert vote.replica == copy_of(5)


@pytest.mark.parametrize("paused", [False, True])
def test_the_daemon_hears_of_an_ended_controllee_only_in_a_pause(*, paused: bool) -> None:
    """An ordinary restart must not wait for a version of the last writes."""
    hold = Hold(A, is_pause=paused, because="work", since=0, until=0)
    rules = replace(RULES, hold=hold)
    member = running(copy_of(5))
    assert not leader_update(rules, member.state).stopped
    ended = replace(member.state.controllee, state=ControlleeState.STOPPED)
    assert leader_update(rules, replace(member.state, controllee=ended)).stopped == paused


def test_the_daemon_hears_that_no_controllee_runs_while_the_last_copy_is_made() -> None:
    member = leaving()
    assert not leader_update(RULES, member.state).stopped
    effects = member.feed(dead(member))
    assert asked(effects).action is FLUSH
    told = leader_update(RULES, member.state)
    assert (told.leads, told.started, told.stopped) == (True, True, True)


def test_without_replication_no_copy_holds_up_a_move() -> None:
    state = leader_of(rules_of(), B).state
    assert not too_old(rules_of(), state, copy_of(5, lag_ms=Millis(10**9)))
    assert flush_refusal(rules_of(), state, B) == copy_refusal(rules_of(), state, B) == ""


def test_a_member_without_a_copy_has_no_age() -> None:
    assert age(Replica()) == "none"


def test_an_unknown_lag_is_not_shown_as_a_year() -> None:
    assert age(Replica(Version(Term(64), 3, "a"), lag_ms=UNKNOWN_MS)) == "64.3, lag unknown"
