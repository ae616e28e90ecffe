"""Says whether a leadership may still be in force, and what binds this member as a voter."""

from hadelect.core.queries.mode import mode_is_confirmed
from hadelect.core.state import Promise, State
from hadelect.core.vocabulary import (
    LOCK,
    LONGEST_LEASE_MS,
    Leadership,
    Millis,
    Name,
    Rules,
    Term,
    promise_length,
)


def leader_lives(state: State, now: Millis) -> bool:
    """Return whether this member still takes its leader for alive."""
    if state.leader is None or now >= state.patience_until:
        return False
    return not is_proven_over(state, state.term, state.leader)


def may_still_run_ms(state: State, lost: tuple[Name, ...]) -> int:
    """Return for how long one of the `lost` members could still be running a scheduler.

    That is the longest possible lease, counted from their last sign of life or from our own start.
    """
    signs = [max(peer.heard_at, peer.refused_at) for peer in state.peers if peer.name in lost]
    return max(0, max(state.started_at, *signs) + promise_length(LONGEST_LEASE_MS) - state.now)


def is_proven_over(state: State, term: Term, leader: Name) -> bool:
    """Return whether we have proof that the scheduler of that leadership is dead."""
    return bool(state.released) and Leadership(term, leader) in state.released


def active_promise(state: State, now: Millis) -> Promise | None:
    """Return our promise to support only one leader, or None if none binds us at `now`."""
    promise = state.promise
    if promise is None or now >= promise.until:
        return None
    return None if is_proven_over(state, promise.term, promise.leader) else promise


def is_vote_embargoed(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member's votes and acks must not count at `now`."""
    return now < state.embargo_until or not mode_is_confirmed(rules, state)


def lock_of_leader(rules: Rules, state: State) -> str:
    """Return the id of the lock that the leader uses, or "" if this member does not know it."""
    source = LOCK if state.leader == rules.me else state.leader
    return next((p.peer_state.lock for p in state.peers if p.name == source and p.peer_state), "")


def longest_lease(rules: Rules, state: State) -> Millis:
    """Return the longest lease that any leader may be relying on, as far as this member knows.

    This can be longer than the lease in `rules` while a new lease is being introduced.
    """
    # A leader ignores the lease in its record, because its own earlier promises are over.
    leading = state.leading
    own = leading.longest_ms if leading else state.record.longest_lease_ms
    # Votes for the lease that we have asked for may be on their way.
    claimed = state.candidacy.lease_ms if state.candidacy else 0
    return Millis(max(rules.lease_ms, own, claimed))
