"""Builds the output of `hadelect explain`: why a member leads or not, and what delays a failover.

Each line is a Reason, which sentences.py turns into text. The lines only describe the present
state. Nothing is guessed or decided here.

The first line says what the member does. Then come the lines about what keeps it from leading or
prevents a failover, and then the others. In each group the most important line is first.
"""

from collections.abc import Iterable, Iterator
from typing import assert_never

from hadelect.core.messages import PeerState
from hadelect.core.queries.blockers import blockers, drained
from hadelect.core.queries.copies import copy_now, lag_in_words
from hadelect.core.queries.fitness import why_unready
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.misfits import blocking_misfits, misfit_leaders
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.queries.peers import electors_heard, leads, reached, reaches
from hadelect.core.queries.primary import primary_wait
from hadelect.core.queries.ranking import best_successor, is_candidate_peer, own_turn, turn_of
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler import start_gate
from hadelect.core.state import LONG_AGO, Candidacy, LeaderState, PeerView, Phase, State
from hadelect.core.texts.sentences import (
    CAUSES,
    REFUSALS,
    Reason,
    Topic,
    because,
    blocking_reason,
    reason,
    refused,
    stranger,
)
from hadelect.core.vocabulary import (
    ActionKind,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    seconds,
)


def explain(rules: Rules, state: State, now: Millis) -> tuple[Reason, ...]:
    """Return the lines that explain why this member leads or does not lead."""
    return arranged(headline(rules, state, now), details(rules, state, now))


def explain_peer(rules: Rules, state: State, name: Name, now: Millis) -> tuple[Reason, ...]:
    """Return the lines that explain a peer's role, for when that peer itself does not answer."""
    peer = state.peer(name)
    return arranged(peer_headline(rules, peer, now), peer_details(rules, state, peer, now))


def arranged(first: Reason, others: Iterable[Reason]) -> tuple[Reason, ...]:
    lines = list(others)
    holds_back = [line for line in lines if line.holds_back]
    return (first, *holds_back, *(line for line in lines if not line.holds_back))


def follows_killed_stop(state: State) -> bool:
    stop = state.killed_stop
    if stop is None or state.leading is None or state.leading.old != stop.member:
        return False
    return stop.resigns and state.released[-1:] == (Leadership(stop.term, stop.member),)


def headline(rules: Rules, state: State, now: Millis) -> Reason:
    me = rules.me
    match state.role:
        case Role.LEADER:
            since = seconds(now - state.since)
            cause = CAUSES[state.leading.cause] if state.leading else ""
            if follows_killed_stop(state):
                cause += ", but its scheduler was killed during the stop"
            return reason(Topic.LEADS, member=me, term=state.term, since_seconds=since, cause=cause)
        case Role.PRE:
            return reason(Topic.STARTING, member=me)
        case Role.ELECTION:
            why = str(state.candidacy.reason) if state.candidacy else ""
            return reason(Topic.STANDS, member=me, because=why)
        case Role.PASSIVE:
            return passive_headline(rules, state, now)
    assert_never(state.role)


def passive_headline(rules: Rules, state: State, now: Millis) -> Reason:
    if state.leader is None or not leader_lives(state, now):
        return reason(Topic.NO_LEADER, member=rules.me)
    named: dict[str, str | int] = {
        "member": rules.me,
        "leader": state.leader,
        "term": state.term,
    }
    if state.heard_at == LONG_AGO:
        return reason(Topic.FOLLOWS_HEARSAY, **named)
    return reason(Topic.FOLLOWS, **named, silence_seconds=seconds(now - state.heard_at))


def details(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    yield from two_leaders(rules, state, now)
    if state.leading is not None:
        yield from leader_lines(rules, state, state.leading, now)
        yield from successor_lines(rules, state, now)
    elif rules.me not in rules.voters:  # Nothing else matters until this member is added.
        yield blocking_reason(Topic.UNFIT, because=stranger(rules.me))
    elif rules.witness:
        yield blocking_reason(Topic.WITNESS)
    else:
        found = tuple(blockers(rules, state, now))
        yield from (line for line in found if not is_promise_to_leader(state, line))
        if unready := why_unready(state).text:
            yield blocking_reason(Topic.NOT_READY, because=unready)
        yield from waiting_lines(rules, state, now)
        yield from (line for line in found if is_promise_to_leader(state, line))
        yield from voters_lines(rules, state, now)
        yield from what_would_help(rules, state, now)
    yield from peer_lines(rules, state, now)
    yield from state_lines(rules, state)
    yield from lasting_rules(rules, state, now)


def two_leaders(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    leaders = [peer.name for peer in state.peers if leads(rules, peer, now)]
    leaders += misfit_leaders(rules, state, now)
    if state.role is Role.LEADER:
        leaders.append(rules.me)
    if len(leaders) > 1:
        members = ", ".join(sorted(leaders))
        yield blocking_reason(Topic.TWO_LEADERS, count=len(leaders), members=members)


def misfits(rules: Rules, state: State) -> Iterator[Reason]:
    """Yield a line for each incompatible peer that prevents every failover."""
    for peer in blocking_misfits(rules, state):
        yield blocking_reason(Topic.MISFIT, peer=peer.name)


# --- The leader ---


def leader_lines(rules: Rules, state: State, leading: LeaderState, now: Millis) -> Iterator[Reason]:
    name = rules.identity.controllee
    if state.controllee.state is ControlleeState.STOP_FAILED:
        yield blocking_reason(Topic.STOP_FAILED, name=name)
    if state.gate.held_back:
        yield blocking_reason(Topic.STATE_AWAITED, name=name, because=state.gate.because)
    if state.leaving:
        successor = state.leaving.successor or "any head node that can lead"
        yield blocking_reason(Topic.LEAVING, successor=successor, because=state.leaving.because)
    controllee = state.controllee
    yield reason(
        Topic.CONTROLLEE,
        name=name,
        state=controllee.state.value,
        pid=controllee.pid,
        restarts=controllee.restarts,
    )
    if is_idle(state):
        yield blocking_reason(Topic.LEFT_ALONE, name=name)
    if state.restart_at is not None:
        yield reason(Topic.RESTARTS_AT, name=name, left_seconds=seconds(state.restart_at - now))
    if count := recent_ends(rules, state, now):
        window = seconds(rules.restart_window_ms)
        limit = rules.restart_limit
        yield reason(
            Topic.CONTROLLEE_ENDS, name=name, count=count, window_seconds=window, limit=limit
        )
    if leading.higher_term is not None:
        yield reason(Topic.HIGHER_TERM, term=leading.higher_term[0])
    yield from authority_lines(rules, leading, now)


def recent_ends(rules: Rules, state: State, now: Millis) -> int:
    """Return how often the scheduler has exited or hung within HAD_RESTART_WINDOW."""
    return sum(now - at < rules.restart_window_ms for at in state.exits)


def authority_lines(rules: Rules, leading: LeaderState, now: Millis) -> Iterator[Reason]:
    """Yield the lines that say who renews this leader's lease, and how much time is left."""
    if rules.uses_lock:
        yield reason(Topic.HAS_LOCK)
    elif rules.counts_votes:
        acked = [name for name, at in leading.acked if now - at < rules.lease_ms]
        members = ", ".join(acked) or "nobody"
        yield reason(Topic.ACKS, members=members, count=len(acked) + 1, needed=rules.majority)
    left = seconds(leading.authority_until - now)
    yield reason(Topic.AUTHORITY, margin_seconds=seconds(rules.margin_ms), left_seconds=left)


def successor_lines(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """Yield the lines that say who would take over if this leader failed, or why nobody would."""
    yield from misfits(rules, state)
    successor = best_successor(rules, state, now)
    # The number of voters that would be left if this member failed.
    up = electors_heard(rules, state, now) - (rules.me in rules.electorates[0])
    short = rules.counts_votes and up < rules.majority
    if successor is None or short:
        yield blocking_reason(Topic.NO_SUCCESSOR)
    else:
        yield reason(Topic.SUCCESSOR, successor=successor)
    if short and rules.hold is None:  # After `pause` or `disable`, more voters would not help.
        yield blocking_reason(
            Topic.SURVIVORS_MISSING,
            count=up,
            voters=len(rules.voters),
            needed=rules.majority,
        )


# --- A member that does not lead ---


def waiting_lines(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """Yield the lines that say what a head node that does not lead is waiting for."""
    stands = state.candidacy or state.wanted
    if stands and stands.silent and stands.fence_failures:
        silent = stands.silent.leader
        yield blocking_reason(Topic.NOT_FENCED, leader=silent, failures=stands.fence_failures)
    if state.role is Role.ELECTION and state.candidacy:
        yield from candidate_lines(rules, state, state.candidacy)
        return
    if state.leader is not None and leader_lives(state, now):
        left = seconds(state.patience_until - now)
        lease = seconds(max(state.lease_ms, rules.lease_ms))
        yield blocking_reason(
            Topic.LEADER_LIVES, leader=state.leader, lease_seconds=lease, left_seconds=left
        )
        if (asking_ms := state.probed_at - (state.patience_until - rules.probing_ms)) >= 0:
            count = min(rules.probe_count, asking_ms // rules.probe_gap_ms + 1)
            yield reason(Topic.PROBES, leader=state.leader, count=count, of=rules.probe_count)
        if state.stalled_ms:
            yield reason(Topic.PATIENCE_EXTENDED, stall_seconds=seconds(state.stalled_ms))
    elif state.wanted is not None and state.stand_at is not None:
        left = seconds(state.stand_at - now)
        yield reason(Topic.STANDS_AT, because=str(state.wanted.reason), left_seconds=left)
    if seniors := first_in_turn(rules, state, now):
        yield reason(Topic.TURN, members=", ".join(seniors))


def candidate_lines(rules: Rules, state: State, candidacy: Candidacy) -> Iterator[Reason]:
    match candidacy.phase:
        case Phase.FENCE:
            silent = candidacy.silent.leader if candidacy.silent else ""
            yield blocking_reason(Topic.FENCES, leader=silent)
            return
        case Phase.PREVOTE:
            yield reason(Topic.ASKS)
        case Phase.VOTE:
            yield reason(Topic.ASKS_FOR_VOTES, term=candidacy.term)
            if rules.me not in candidacy.grants:
                yield blocking_reason(Topic.OWN_VOTE_UNWRITTEN)
        case _:
            assert_never(candidacy.phase)
    needed = rules.majority if rules.counts_votes else len(reached(rules, state, state.now)) + 1
    grants = [name for name in candidacy.grants if name in rules.electorates[0]]
    make = blocking_reason if len(grants) < needed else reason
    members = ", ".join(grants) or "nobody"
    yield make(Topic.GRANTS, count=len(grants), needed=needed, members=members)
    for peer, refusal in candidacy.refusals:
        yield blocking_reason(
            Topic.REFUSAL, peer=peer, refusal=REFUSALS[refusal], code=refusal.value
        )


def first_in_turn(rules: Rules, state: State, now: Millis) -> list[Name]:
    """Return the peers, other than the leader, that would be elected before this member."""
    mine = own_turn(rules, state)
    return [
        peer.name
        for peer in state.peers
        if turn_of(rules, peer) < mine
        and peer.name != state.leader
        and is_candidate_peer(rules, peer, now)
    ]


def voters_lines(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """Yield the line that says whether this member reaches enough voters to win an election."""
    if rules.never_leads:
        return
    if not rules.counts_votes:
        members = ", ".join(reached(rules, state, now)) or "nobody"
        yield reason(Topic.ALL_REACHED, members=members)
        return
    if rules.uses_lock:
        return  # A member that does not reach the lock is reported as unfit.
    count = electors_heard(rules, state, now)
    facts = {"count": count, "voters": len(rules.voters), "needed": rules.majority}
    if count < rules.majority:
        yield blocking_reason(Topic.MAJORITY_MISSING, **facts)
    else:
        yield reason(Topic.MAJORITY, **facts)


def what_would_help(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    over = [
        because(line)
        for line in blockers(rules, state, now)
        if not is_promise_to_leader(state, line)
    ]
    if over:
        yield reason(Topic.WOULD_LEAD_THEN, because="; ".join(over))
    elif state.leader is not None and leader_lives(state, now):
        yield reason(Topic.WOULD_LEAD, leader=state.leader, member=rules.me)


def is_promise_to_leader(state: State, blocker: Reason) -> bool:
    """Return whether `blocker` is merely this member's promise to the present leader.

    Such a promise needs no remedy, because it ends when the leader falls silent or resigns.
    """
    return blocker.topic is Topic.PROMISED and dict(blocker.facts)["leader"] == state.leader


# --- The configuration's part ---


def lasting_rules(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """Yield the lines about this member's priority, and about a move back to the primary."""
    priority = rules.priority(rules.me)
    if priority is not None:
        entries = len(rules.identity.members)
        entry = entries - priority
        yield reason(Topic.PRIORITY, priority=priority, entry=entry, entries=entries)
    if wait := primary_wait(rules, state, now):
        yield wait
    elif state.role is Role.LEADER or state.leader is None:
        return
    elif rules.primary == rules.me and why_unready(state):
        yield reason(Topic.PRIMARY_NOT_READY, leader=state.leader)
    elif state.ready_since is not None:
        left = seconds(max(0, state.ask_at - now))
        yield reason(Topic.PRIMARY_ASKS, leader=state.leader, left_seconds=left)
    elif rules.primary not in (None, rules.me, state.leader):
        yield reason(Topic.PRIMARY_ELSEWHERE, primary=str(rules.primary))
    elif rules.primary is None and priority is not None:
        theirs = rules.priority(state.leader)
        if theirs is not None and theirs < priority:
            yield reason(Topic.NO_FAILBACK, leader=state.leader)


# --- Peers: which ones are missing, which ones could not lead, whom they hear ---


def peer_lines(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    for peer in state.peers:
        yield from absence_lines(rules, peer, now)
        if reaches(rules, peer, now):
            yield from fitness_lines(rules, state, peer, now)


def absence_lines(rules: Rules, peer: PeerView, now: Millis) -> Iterator[Reason]:
    """Yield the line that says why this peer is not reached, or nothing if it is reached."""
    if peer.refused_because:
        yield refused(peer.name, peer.refused_because)
    elif peer.gone:
        yield reason(Topic.PEER_GONE, peer=peer.name)
    elif peer.heard_at == LONG_AGO:
        yield reason(Topic.PEER_NEVER_HEARD, peer=peer.name)
    elif not reaches(rules, peer, now):
        silence = seconds(now - peer.heard_at)
        yield reason(Topic.PEER_SILENT, peer=peer.name, silence_seconds=silence)


def fitness_lines(rules: Rules, state: State, peer: PeerView, now: Millis) -> Iterator[Reason]:
    peer_state = peer.peer_state
    if peer_state is None:
        return
    ours = state.leader if state.role is Role.LEADER or leader_lives(state, now) else None
    if peer_state.leader not in (None, ours, rules.me, peer.name):
        hears = str(peer_state.leader)
        yield blocking_reason(
            Topic.PEER_HEARS_LEADER, peer=peer.name, leader=hears, term=peer_state.term
        )
    why = could_not_lead(peer_state) if peer.name in rules.identity.members else ""
    if rules.hold and peer.name != rules.hold.holder and not peer_state.fit:
        return  # After `pause` or `disable`, every standby is unfit, so that is not worth a line.
    if why:
        yield reason(Topic.PEER_COULD_NOT_LEAD, peer=peer.name, because=why)
    elif peer_state.unready:
        yield reason(Topic.PEER_NOT_READY, peer=peer.name, because=peer_state.unready.text)


def could_not_lead(peer_state: PeerState) -> str:
    """Return why a peer could not lead, according to its own report, or "" if it could."""
    if not peer_state.fit:
        return peer_state.unfit.text or "it is not fit"
    if peer_state.drained:
        return because(drained(peer_state.drained_because))
    return because(reason(Topic.MUTE)) if peer_state.vote_embargoed else ""


# --- A peer that does not answer ---


def peer_headline(rules: Rules, peer: PeerView, now: Millis) -> Reason:
    peer_state = peer.peer_state
    if peer_state is None or peer.heard_at == LONG_AGO:
        return reason(Topic.NEVER_HEARD, member=peer.name, told_by=rules.me)
    return reason(
        Topic.HEARSAY,
        member=peer.name,
        told_by=rules.me,
        silence_seconds=seconds(now - peer.heard_at),
        role=peer_state.role.value,
        term=peer_state.term,
    )


def peer_details(rules: Rules, state: State, peer: PeerView, now: Millis) -> Iterator[Reason]:
    for line in absence_lines(rules, peer, now):
        yield Reason(line.topic, line.facts, holds_back=True)
    if peer.name in rules.identity.witnesses:
        yield blocking_reason(Topic.WITNESS)
    for line in fitness_lines(rules, state, peer, now):
        yield Reason(line.topic, line.facts, holds_back=True)
    if state.leader not in (None, peer.name) and (
        state.role is Role.LEADER or leader_lives(state, now)
    ):
        leader, term = str(state.leader), state.term
        silence = seconds(0 if state.role is Role.LEADER else now - state.heard_at)
        yield reason(
            Topic.FOLLOWS, member=peer.name, leader=leader, term=term, silence_seconds=silence
        )


# --- Replicated state: how old our copy is, what a start waits for, which peers are behind ---


def state_lines(rules: Rules, state: State) -> Iterator[Reason]:
    mine = copy_now(state, state.now)
    if mine is None or rules.witness:
        return
    if state.role is Role.LEADER:
        yield from leader_state_lines(rules, state, mine)
    if mine.version is None:
        yield reason(Topic.STATE_NONE)
    else:
        lag = seconds(mine.lag_ms)
        yield reason(
            Topic.STATE, version=str(mine.version), lag_seconds=lag, behind=lag_in_words(lag)
        )
    for name in reached(rules, state, state.now):
        if because := start_gate.no_link(rules, state, name):
            yield blocking_reason(Topic.PEER_STATE_NO_LINK, peer=name, because=because)
    for peer, copy in start_gate.replicas(rules, state):
        if start_gate.too_old(rules, state, copy):
            behind = start_gate.age(copy)
            yield blocking_reason(Topic.PEER_STATE_BEHIND, peer=peer.name, behind=behind)


def leader_state_lines(rules: Rules, state: State, mine: Replica) -> Iterator[Reason]:
    """Yield the lines about a leader's copy: what a start or a handover waits for, and problems.

    A standby needs no such lines, because a problem with its copy is already reported as the reason
    why it is unfit.
    """
    run = state.gate.run
    if run is not None and run.action is ActionKind.FLUSH_STATE:
        yield blocking_reason(Topic.STATE_FLUSHED, to=run.new or "another head node")
    elif run is not None or state.gate.awaits_mark:
        why = state.gate.because or start_gate.waits_for(rules, state, mine)
        yield blocking_reason(Topic.STATE_AWAITED, name=rules.identity.controllee, because=why)
    if mine.problem:
        yield blocking_reason(Topic.STATE_PROBLEM, because=mine.problem.text)
    if mine.hindrance:
        yield blocking_reason(Topic.STATE_HINDRANCE, because=mine.hindrance)
