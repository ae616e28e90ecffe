"""Says which peers a member reaches, and whether enough voters are heard."""

from hadelect.core.messages import PeerState
from hadelect.core.state import PeerView, State
from hadelect.core.vocabulary import Millis, Name, Role, Rules


def reaches(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether this peer is compatible, has not left, and was heard within one lease.

    The longer of our lease and the peer's lease applies, because a peer sends only as often as its
    own lease requires.
    """
    theirs = peer.peer_state.longest_lease_ms if peer.peer_state else 0
    silence = now - peer.heard_at
    return not (peer.gone or peer.refused_because) and silence < max(rules.lease_ms, theirs)


def reached(rules: Rules, state: State, now: Millis) -> tuple[Name, ...]:
    return tuple([peer.name for peer in state.peers if reaches(rules, peer, now)])


def electors_heard(rules: Rules, state: State, now: Millis) -> int:
    """Return how many voters this member reaches, including itself if its own vote counts."""
    there = {rules.me, *reached(rules, state, now)}
    return sum([name in there for name in rules.electorates[0]])


def is_backed(rules: Rules, name: Name, peer_state: PeerState) -> bool:
    """Return whether the member `name` reports that it hears enough voters to be elected."""
    # A member in its vote embargo has just started, and has not yet said which peers it hears. So
    # we assume that it hears enough voters.
    if not rules.counts_votes or peer_state.vote_embargoed:
        return True
    return rules.has_majority((name, *peer_state.hears))


def leads(rules: Rules, peer: PeerView, now: Millis) -> bool:
    says = peer.peer_state is not None and peer.peer_state.role is Role.LEADER
    return says and reaches(rules, peer, now)
