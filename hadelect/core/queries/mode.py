"""Says whether the pool has confirmed the mode in this member's file (membership/mode.py)."""

from hadelect.core.queries.misfits import last_hello
from hadelect.core.queries.peers import reaches
from hadelect.core.state import PeerView, State
from hadelect.core.texts.sentences import force_without
from hadelect.core.vocabulary import NO_MODE, Arbitration, Millis, Role, Rules


def mode_is_confirmed(rules: Rules, state: State) -> bool:
    """Return whether the record has the same mode as this member's file, or has no mode yet."""
    return state.record.mode in ("", rules.identity.arbitration.value)


def mode_waits_for(rules: Rules, state: State) -> list[PeerView]:
    """Return the peers that must still confirm the new mode in our file before we may use it."""
    others = [peer for peer in state.peers if peer.name in rules.voters]
    missing = [peer for peer in others if not confirms_mode(rules, peer, state.now)]
    if not rules.counts_votes and 2 * len(missing) < len(rules.voters):
        return [peer for peer in missing if not needs_majority(rules, state, peer)]
    return missing


def confirms_mode(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether this peer confirms a change of the pool's mode to the mode in our file."""
    # While a peer is starting, a scheduler of the old mode may be left there.
    peer_state = peer.peer_state
    ready = peer_state is not None and peer_state.role is not Role.PRE and not peer_state.other_mode
    return ready and reaches(rules, peer, now)


def needs_majority(rules: Rules, state: State, peer: PeerView) -> bool:
    """Return whether this incompatible peer could lead only with a majority of our own voters."""
    hello = last_hello(rules, peer, state.now)
    if hello is None or hello.role in (Role.PRE, Role.LEADER):
        return False
    same_list = hello.config == state.record.config
    return same_list and hello.identity.arbitration is Arbitration.MAJORITY


def mode_trouble(rules: Rules, state: State) -> str:
    """Return why this member may neither lead nor vote because its HAD_ARBITRATION is new."""
    if mode_is_confirmed(rules, state):
        return ""
    missing = mode_waits_for(rules, state)
    silent = [peer.name for peer in missing if not last_hello(rules, peer, state.now)]
    before = "" if state.record.mode == NO_MODE else f" (the pool has {state.record.mode})"
    return (
        f"HAD_ARBITRATION = {rules.identity.arbitration.value} is new here{before}, and"
        f" {' '.join([peer.name for peer in missing])} must confirm it: write one mode into all"
        " files, and restart HAD where you have changed it"
    ) + (f"; if a member is lost permanently, run {force_without(silent)}" if silent else "")
