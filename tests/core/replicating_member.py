"""A member with a replicated state. The test plays its replication daemon."""

from typing import Any

from hadelect.core.effects import Answer, Effect, Run
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Drain,
    Handover,
    Persisted,
    ReplicaChanged,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import PreVoteReply, Report, Vote
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.vocabulary import (
    NO_TERM,
    ActionKind,
    ControlleeState,
    Outcome,
    Role,
    Rules,
    Term,
)
from tests.core.member import (
    LISTEN_MS,
    ROUND,
    SECRETS,
    A,
    B,
    C,
    Member,
    hash_of,
    of_type,
    peer_state,
    rules_of,
)

PREPARE, FLUSH = ActionKind.PREPARE_STATE, ActionKind.FLUSH_STATE
DONE, FAILED, UNKNOWN = Outcome.DONE, Outcome.FAILED, Outcome.UNKNOWN
RULES = replace(rules_of(), replicates=True)


def version(term: int, sequence: int, digest: str = "abc") -> Version:
    return Version(Term(term), sequence, digest)


def copy_of(sequence: int, **changes: Any) -> Replica:
    """Return the report of a ready copy with the version 64.`sequence`."""
    own = version(64, sequence)
    return replace(Replica(own, own, ready=True), **changes)


def standby(replica: Replica | None = None, rules: Rules = RULES) -> Member:
    """Return a member that follows B. `replica` is the first report of its replication daemon."""
    member = Member(rules)
    member.hear(C, Report(peer_state()))
    member.follow(B, 65)
    if replica is not None:
        member.feed(ReplicaChanged(replica))
    return member


def elected(
    own: Replica,
    said: Replica | None = None,
    voted: Replica | None = None,
    rules: Rules = RULES,
    led: Term = NO_TERM,
) -> tuple[Member, tuple[Effect, ...]]:
    """Return a leader that B has elected, and the effects of its victory.

    `own` is the leader's copy. B's copy is `said` in its reports, and `voted` in its vote. B
    reports `led` as the last term that had a leader.
    """
    member = Member(rules)
    member.feed(ReplicaChanged(own))
    member.hear(B, Report(peer_state(replica=said, led=led)))
    member.wait(LISTEN_MS - 1)
    member.hear(B, Report(peer_state(replica=said, led=led)))
    member.wait(ROUND)  # It stands, and its first round is not over yet.
    assert member.state.candidacy is not None
    member.hear(
        B, PreVoteReply(member.state.candidacy.since, None, peer_state(replica=said, led=led))
    )
    candidacy = member.state.candidacy
    member.hear(B, Vote(candidacy.term, candidacy.since, voted))
    effects = member.feed(Persisted(member.state.record.serial))
    assert member.state.role is Role.LEADER
    return member, effects


def running_leader(own: Replica, **kinds: Any) -> Member:
    """Return a leader whose scheduler runs on the copy `own`.

    The options are those of `elected`.
    """
    member, _ = elected(own, **kinds)
    permit_start(member)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    return member


def only_run(effects: tuple[Effect, ...]) -> Run:
    (run,) = of_type(effects, Run)
    return run


def answer_request(
    member: Member, outcome: Outcome, because: str = "out of reach"
) -> tuple[Effect, ...]:
    """Let the replication daemon answer the pending request to prepare or to flush."""
    run = member.state.gate.run
    assert run is not None
    return member.feed(ActionFinished(run.id, outcome, because))


def store_record(member: Member) -> tuple[Effect, ...]:
    """Complete the write of the member's record, and let B store a leader's state mark, too."""
    effects = member.feed(Persisted(member.state.record.serial))
    says = member.state.peer(B).peer_state
    if member.state.leading is None or says is None:
        return effects
    stored = replace(says, mark=member.state.record.mark, mark_is_stored=True)
    return effects + member.hear(B, Report(stored))


def permit_start(member: Member) -> tuple[Effect, ...]:
    """Permit the start, and store the state mark."""
    return answer_request(member, DONE, "") + store_record(member)


def exit_of(member: Member) -> ControlleeChanged:
    """Return the supervisor's report that the scheduler has exited by itself."""
    return ControlleeChanged(member.state.term, ControlleeState.STOPPED, because="exit code 1")


def stop_of(member: Member) -> ControlleeChanged:
    """Return the supervisor's report that the scheduler is dead and the leadership is over."""
    values = {"asked": True, "secret": SECRETS[A], "next_secret_hash": hash_of("next")}
    return ControlleeChanged(member.state.term, ControlleeState.STOPPED, **values)  # type: ignore[arg-type]


def leader_in_handover(*hooks: ActionKind) -> Member:
    """Return a leader that is stopping its scheduler for a handover to B."""
    own = copy_of(5)
    member = running_leader(own, said=own, rules=replace(RULES, actions=hooks))
    for run in of_type(member.feed(Handover(1, B, "an upgrade")), Run):
        member.feed(ActionFinished(run.id, DONE))
    return member


def refusal(member: Member, event: Handover | Drain) -> str:
    """Give the command, and return the reason of its refusal, or "" if it succeeds."""
    (answer,) = of_type(member.feed(event), Answer)
    return "" if answer.ok else answer.text
