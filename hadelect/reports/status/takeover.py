"""Finds what would keep a standby from starting the scheduler if the leader failed now.

While the leader runs, a standby may look fit only because it can fetch the state from the leader,
and can get the leader's vote. After the leader's death, the standby can do neither.
"""

from collections.abc import Iterable

from hadelect.core.fault_names import NO_START, FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import PeerState
from hadelect.core.queries.copies import copy_of
from hadelect.core.queries.peers import reaches
from hadelect.core.queries.ranking import failures_left
from hadelect.core.scheduler.start_gate import needs_consent
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import State
from hadelect.core.vocabulary import LOCK, Arbitration, Millis, Name, Role, Rules

type Reports = dict[Name, PeerState]


def reports(rules: Rules, state: State, now: Millis) -> Reports:
    """Return what each reachable member says about itself, with its lag as it is at `now`."""
    heard = (peer for peer in state.peers if peer.name != LOCK and reaches(rules, peer, now))
    found = {
        peer.name: replace(peer.peer_state, replica=copy_of(state, peer, now))
        for peer in heard
        if peer.peer_state
    }
    return found | {rules.me: peer_state_of(rules, state, now)}


def would_be_elected(rules: Rules, said: Reports, standby: Name) -> bool:
    """Return whether this standby would get enough votes without the leader."""
    voters = [name for name in _voters(said, standby) if _are_linked(said, standby, name)]
    return _is_enough(rules, standby, voters)


def lacks_votes_of(rules: Rules, said: Reports, standby: Name) -> list[Name]:
    """Return the voters to which this standby has no link, if only that prevents its election."""
    voters = _voters(said, standby)
    if would_be_elected(rules, said, standby) or not _is_enough(rules, standby, voters):
        return []
    return [name for name in voters if not _are_linked(said, standby, name)]


def _voters(said: Reports, standby: Name) -> list[Name]:
    return [
        name
        for name, one in said.items()
        if name != standby
        and one.role not in (Role.LEADER, Role.PRE)
        and not one.vote_embargoed
        and NO_VOTE.isdisjoint(fault.name for fault in (one.unfit, one.unready, *one.faults))
    ]


NO_VOTE = frozenset(
    (
        FaultName.GIVES_NO_VOTE,
        FaultName.STATE_DIR_FAILS,
        FaultName.DEACTIVATED,
        FaultName.STOP_FAILED,
        FaultName.INCOMPATIBLE_MEMBER,
    )
)


def _are_linked(said: Reports, one: Name, other: Name) -> bool:
    return other in said[one].hears and one in said[other].hears


def _is_enough(rules: Rules, standby: Name, voters: Iterable[Name]) -> bool:
    is_voted = rules.identity.arbitration is Arbitration.MAJORITY
    return not is_voted or rules.has_majority((standby, *voters))


def failures_survived(rules: Rules, state: State, now: Millis) -> int:
    """Return how many more members may fail while the pool can still run a scheduler."""
    said, left = reports(rules, state, now), failures_left(rules, state, now)
    if not any(one.role is Role.LEADER for one in said.values()):
        return left
    able = [
        name
        for name, one in said.items()
        if one.role is not Role.LEADER
        and one.fit
        and not one.drained
        and one.unready.name not in NO_START
        and not (one.replica and needs_consent(rules, state, one.replica))
        and would_be_elected(rules, said, name)
    ]
    return min(left, len(able))
