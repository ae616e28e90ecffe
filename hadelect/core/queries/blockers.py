"""Says why this member may not become a candidate now, or would vote for nobody."""

from collections.abc import Iterator

from hadelect.core.queries.fitness import is_drained, unfit_because, why_barred, why_waiting
from hadelect.core.queries.leases import active_promise, is_vote_embargoed, longest_lease
from hadelect.core.queries.misfits import blocking_misfits
from hadelect.core.queries.own_scheduler import is_tree_dead
from hadelect.core.queries.ranking import best_successor
from hadelect.core.queries.terms import has_learned, known_term, next_own_term
from hadelect.core.state import State
from hadelect.core.texts.sentences import Reason, Topic, because, blocking_reason
from hadelect.core.vocabulary import (
    LONGEST_LEASE_MS,
    MAX_TERM,
    ControlleeState,
    Millis,
    Role,
    Rules,
    VoteDenial,
    promise_length,
    seconds,
)


def drained(why: str) -> Reason:
    return blocking_reason(Topic.DRAINED, because=why or "an operator asked")


def blocker(rules: Rules, state: State, now: Millis) -> str:
    """Return the gravest reason why this member may not become a candidate now."""
    first = next(blockers(rules, state, now), None)
    return because(first) if first else ""


def blockers(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """Yield all reasons why this member may not become a candidate now, the gravest first."""
    unfit = unfit_because(rules, state)
    if state.fitness.until is not None and best_successor(rules, state, now) is None:
        # A cooldown does not hold this member back if no other head node could lead.
        unfit = why_barred(rules, state).text or why_waiting(rules, state).text
    if unfit:
        yield blocking_reason(Topic.UNFIT, because=unfit, **cooldown_left(state, now))
    if is_drained(state):
        yield drained(state.record.drained_because)
    if state.ending:
        yield blocking_reason(Topic.ENDING)
    if state.controllee.state is not ControlleeState.STOPPED:
        yield blocking_reason(Topic.OWN_TREE)
    if now < state.embargo_until:
        yield blocking_reason(Topic.MUTE, left_seconds=seconds(state.embargo_until - now))
    if state.role is not Role.ELECTION and state.durable < state.promise_serial:
        yield blocking_reason(Topic.DISK_BEHIND)
    promise = active_promise(state, now)
    if promise and promise.leader != rules.me:
        left = seconds(promise.until - now)
        to, term = promise.leader, promise.term
        yield blocking_reason(Topic.PROMISED, leader=to, term=term, left_seconds=left)
    if not has_learned(rules, state, now):
        yield blocking_reason(Topic.TERMS_UNKNOWN)
    if next_own_term(rules, state, now) > MAX_TERM:
        yield blocking_reason(Topic.TERMS_SPENT, term=known_term(state))
    if unheard := unheard_at_start(rules, state, now):
        left = seconds(asks_until(rules, state) - now)
        yield blocking_reason(Topic.JUST_STARTED, unheard=unheard, left_seconds=left)


def cooldown_left(state: State, now: Millis) -> dict[str, float]:
    until = state.fitness.until
    return {} if until is None else {"left_seconds": seconds(until - now)}


def unheard_at_start(rules: Rules, state: State, now: Millis) -> str:
    """Return the peers that a member must hear after its start before it may lead, or "".

    A member waits only if it could become the leader without a majority's votes: in mode none, as
    the holder of a pause or disable, or as the only voter of its list.
    """
    # In mode none, a candidate asks all peers that it reaches. It does not know these peers yet in
    # the first lease after its start, or after a stall of a lease or longer. In the other modes,
    # the pause or disable may have ended while the machine was off, so after a boot the member asks
    # first. In a pause it needs answers from a majority. In a disable it waits for all, but at most
    # as long as a member without a record would wait. An only voter waits in the same way for the
    # others in its file, because its record may be a backup from before they joined.
    if rules.counts_votes:
        if not (rules.is_alone and state.record.started_without_record):
            return ""
        heard = [rules.me, *(peer.name for peer in state.peers if peer.peer_state)]
        asked = rules.electors if rules.holds else rules.peers
        silent = [name for name in asked if name not in heard]
        if rules.paused:
            return ", ".join(silent) if 2 * len(silent) >= len(rules.electors) else ""
        return ", ".join(silent) if now < asks_until(rules, state) else ""
    began = now if was_stalled(rules, state, now) else state.started_at
    if now >= began + longest_lease(rules, state):
        return ""
    return ", ".join(p.name for p in state.peers if p.peer_state is None or p.heard_at < began)


def asks_until(rules: Rules, state: State) -> Millis:
    """Return until when a member that has just started waits for its peers' first answers."""
    length = promise_length(LONGEST_LEASE_MS) if rules.counts_votes else longest_lease(rules, state)
    return Millis(state.started_at + length)


def was_stalled(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member is no leader, and has just been frozen for a lease or longer."""
    # The Tick that reports such a stall may come only after other events. So we recognize the stall
    # by how late our next Report is.
    return state.role is not Role.LEADER and now - state.report_due >= rules.lease_ms


def denial_to_anybody(rules: Rules, state: State, now: Millis) -> VoteDenial | None:
    """Return why this member would refuse every candidate, even with no leader and no promise."""
    if not is_tree_dead(state):
        return VoteDenial.PROMISED
    if blocking_misfits(rules, state):
        return VoteDenial.INCOMPATIBLE
    if is_vote_embargoed(rules, state, now) or state.role is Role.PRE:
        return VoteDenial.MUTE
    if not has_learned(rules, state, now):
        return VoteDenial.BLANK
    return None
