"""Says which head nodes could lead, and in which order."""

from collections.abc import Iterator

from hadelect.core.queries.fitness import unfit_because, why_unready
from hadelect.core.queries.leases import is_vote_embargoed, longest_lease
from hadelect.core.queries.peers import is_backed, reached, reaches
from hadelect.core.state import PeerView, State
from hadelect.core.vocabulary import Arbitration, Leadership, Millis, Name, Role, Rules


def is_candidate_peer(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether this peer could become the leader now."""
    peer_state = peer.peer_state
    if peer_state is None or not reaches(rules, peer, now) or rules.hold:
        return False
    if peer.name not in rules.identity.members or peer_state.role is Role.PRE:
        return False
    return peer_state.fit and not peer_state.drained and is_backed(rules, peer.name, peer_state)


def fit_members(rules: Rules, state: State, now: Millis) -> int:
    """Return how many head nodes could lead now, including this member."""
    ours = not unfit_because(rules, state) and not state.record.drained
    return ours + sum(is_candidate_peer(rules, peer, now) for peer in state.peers)


def failures_left(rules: Rules, state: State, now: Millis) -> int:
    """Return how many more members may fail while the pool can still have a leader."""
    left = fit_members(rules, state, now) - 1
    if rules.identity.arbitration is Arbitration.MAJORITY:
        waiting = [p.name for p in state.peers if p.peer_state and p.peer_state.vote_embargoed]
        waiting += [rules.me] if is_vote_embargoed(rules, state, now) else []
        voting = {rules.me, *reached(rules, state, now)}.difference(waiting)
        left = min(left, len(voting.intersection(rules.electorates[0])) - rules.majority)
    return max(0, left)


# The head node with the lowest Turn becomes a candidate first. The parts are whether the head node
# is unable to serve, whether it is not ready, and its position in HAD_LIST.
# This order is only a preference. If all members start together, and two of three head nodes are
# not ready, one of these two may win. `hadelect handover` then moves the scheduler.
type Turn = tuple[bool, bool, int]


def own_turn(rules: Rules, state: State) -> Turn:
    return (state.fitness.is_unable, bool(why_unready(state)), rules.position(rules.me))


def turn_of(rules: Rules, peer: PeerView) -> Turn:
    says, position = peer.peer_state, rules.position(peer.name)
    if says is None:
        return (False, False, position)
    return (says.is_unable, bool(says.unready), position)


def seniors_ahead(rules: Rules, state: State, gone: Name | None, now: Millis) -> int:
    """Return how many head nodes could lead and should become a candidate before this member.

    `gone` is the old leader, which is not counted.
    """
    mine = own_turn(rules, state)
    return sum(
        turn_of(rules, peer) < mine and peer.name != gone
        for peer in state.peers
        if is_candidate_peer(rules, peer, now)
    )


def waits_for_embargoed_senior(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether to wait for a head node of higher priority that may not vote or lead yet.

    The wait lasts one lease at most. So the first entry of HAD_LIST leads a new pool, even if it
    has started a moment after the others. A head node that is less ready than this member is not
    waited for, because it should not lead.
    """
    mine = rules.position(rules.me)
    return now < state.patience_until + longest_lease(rules, state) and any(
        rules.position(peer.name) < mine
        and turn_of(rules, peer) < own_turn(rules, state)
        and peer.peer_state is not None
        and peer.peer_state.vote_embargoed
        for peer in candidates(rules, state, now)
    )


def candidates(rules: Rules, state: State, now: Millis) -> Iterator[PeerView]:
    return (peer for peer in state.peers if is_candidate_peer(rules, peer, now))


def best_successor(rules: Rules, state: State, now: Millis) -> Name | None:
    """Return the other head node that should lead next, or None if no peer could lead."""
    able = candidates(rules, state, now)
    first = min(able, key=lambda peer: turn_of(rules, peer), default=None)
    return first.name if first else None


def outranks(rules: Rules, one: Leadership, other: Leadership) -> bool:
    """Return whether the leader of `one` has a higher priority than the leader of `other`.

    In mode none, this decides which of two leaders goes on leading.
    """
    own, others = rules.priority(one.leader), rules.priority(other.leader)
    if own != others:
        return (own if own is not None else -1) > (others if others is not None else -1)
    if one.term != other.term:
        return one.term > other.term
    return one.leader < other.leader
