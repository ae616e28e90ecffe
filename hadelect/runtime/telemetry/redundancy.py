"""How many failures the pool survives, if the standbys' copies of the state are considered.

A standby is fit as long as it can fetch from the leader. After the leader's death it cannot.
"""

from hadelect.core.queries import (
    failures_left,
    fit_members,
    is_candidate_peer,
    leads,
    unfit_because,
)
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import replicas, too_old
from hadelect.core.state import State
from hadelect.core.vocabulary import Millis, Name, Role, Rules


def unusable_copies(rules: Rules, state: State, now: Millis) -> dict[Name, Replica]:
    """Return the fit standbys that would start no scheduler if the leader died now."""
    copies = {
        peer.name: copy
        for peer, copy in replicas(rules, state)
        if is_candidate_peer(rules, peer, now) and not leads(rules, peer, now)
    }
    is_spare = not (state.role is Role.LEADER or state.record.drained)
    if state.replica is not None and is_spare and not unfit_because(rules, state):
        copies[rules.me] = state.replica
    # `too_old` passes a missing copy if it sees no version anywhere, as on a witness. The lag,
    # which decides a start, is unknown as soon as a scheduler has run.
    return {
        name: copy
        for name, copy in copies.items()
        if too_old(rules, state, copy) or copy.lag_ms > rules.max_lag_ms
    }


def failures_survived(rules: Rules, state: State, now: Millis) -> int:
    """Return how many more members may fail while the pool can still run a scheduler."""
    usable = fit_members(rules, state, now) - len(unusable_copies(rules, state, now))
    return max(0, min(failures_left(rules, state, now), usable - 1))
