"""Says who must wait for whom when HAD is stopped on a member that does not lead.

In mode majority, the leader's lease ends soon after too many voters have left, and its scheduler is
then killed. So a stopping voter asks the leader first, and goes on answering heartbeats for as long
as the leader retains it. A leader that cannot do without that voter stops its scheduler.

Example: cm2 and the witness are stopped at once. cm1 reads the question of cm2 first, and lets cm2
go. It retains the witness, stops its scheduler, which takes 40 s, and resigns. The witness exits.
"""

from hadelect.core.queries.leases import active_promise, leader_lives
from hadelect.core.queries.peers import reaches
from hadelect.core.state import PeerView, State
from hadelect.core.vocabulary import Arbitration, Millis, Rules


def is_ending(peer: PeerView) -> bool:
    return peer.peer_state is not None and peer.peer_state.is_ending


def staying(rules: Rules, state: State, now: Millis) -> list[PeerView]:
    return [peer for peer in state.peers if reaches(rules, peer, now) and not is_ending(peer)]


def relies_on_voters(rules: Rules) -> bool:
    return rules.identity.arbitration is Arbitration.MAJORITY and rules.hold is None


def retains_voters(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member leads, and could not renew its lease without the stopping voters.

    A member that has just booted cannot renew it yet. Waiting for that member spares a restart.
    """
    if state.leading is None or not relies_on_voters(rules):
        return False
    backers = [
        peer.name
        for peer in staying(rules, state, now)
        if (says := peer.peer_state) and says.leader == rules.me and not says.vote_embargoed
    ]
    return not rules.has_majority((rules.me, *backers))


def is_deserted(rules: Rules, state: State) -> bool:
    """Return whether HAD is stopped on so many members that this leader will lose its lease."""
    if state.leading is None or not relies_on_voters(rules):
        return False
    if not any(peer.gone or is_ending(peer) for peer in state.peers):
        return False
    others = [peer.name for peer in staying(rules, state, state.now)]
    return not rules.has_majority((rules.me, *others))


def must_stay(rules: Rules, state: State) -> bool:
    """Return whether this stopping member has yet to be released by its leader."""
    stop, promise = state.ending, active_promise(state, state.now)
    assert stop is not None
    if stop.is_urgent or promise is None or not relies_on_voters(rules):
        return False
    if promise.leader != state.leader or state.leader not in rules.peers:
        return False
    leader = state.peer(promise.leader)
    if leader.gone or leader.peer_state is None or not leader_lives(state, state.now):
        return False
    return stop.known_to != leader.name or leader.peer_state.retains_voters
