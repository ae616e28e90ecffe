"""Says how old the copies of the state are now."""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag_limits
from hadelect.core.replication.versions import Replica
from hadelect.core.state import PeerView, State
from hadelect.core.vocabulary import Millis, Name, Role

# While another member leads and writes, a copy grows older than its replication daemon has
# reported. The leader's own copy is as old as reported, and so is every copy while nobody leads.
#
# A lag of 0 says that the copy equals the leader's files. The replication daemon reports at once
# when that ends, so 0 stays 0 as long as such a report would reach us.
# Example with a lease of 10 s: cm2 reports a lag of 2 s at 20 s, and then falls silent. At 23 s we
# show a lag of 5 s. Had cm2 reported 0, we would show 0 until 25 s (half a lease), and 6 s at 26 s.


def copy_now(state: State, now: Millis) -> Replica | None:
    """Return our own copy's report with the lag as it is at `now`, or None without replication."""
    leads = state.role is Role.LEADER
    # `problem` is also set while the replication daemon does not answer.
    fresh = state.replica is not None and not state.replica.problem
    return with_current_lag(state, state.replica, now - state.replica_at, leads=leads, fresh=fresh)


def copy_of(state: State, peer: PeerView, now: Millis) -> Replica | None:
    """Return a peer's copy with the lag as it is at `now`, or None if the peer reported none."""
    leads = state.leader == peer.name
    since = now - peer.copy_reported_at
    lease_ms = peer.peer_state.longest_lease_ms if peer.peer_state and not peer.gone else 0
    fresh = 2 * since < lease_ms  # The peer reports several times in a lease.
    return with_current_lag(state, reported_copy(peer), since, leads=leads, fresh=fresh)


def copy_for_peers(replica: Replica | None, reached: tuple[Name, ...]) -> Replica | None:
    """Return the report about our copy, shortened for sending to the peers.

    An unreachable replication daemon stays in the report only if we do reach its HAD. So a
    heartbeat stays short, however many machines are off.
    """
    if replica is None or not replica.unreachable:
        return replica
    still_there = tuple([one for one in replica.unreachable if one[0] in reached])
    return replace(replica, unreachable=still_there)


def reported_copy(peer: PeerView) -> Replica | None:
    return peer.peer_state.replica if peer.peer_state else None


def with_current_lag(
    state: State, copy: Replica | None, since: int, *, leads: bool, fresh: bool
) -> Replica | None:
    """Return `copy` with its lag raised by `since`, the age of the report in ms.

    `leads` says that the copy is the leader's. `fresh` says that we would have heard by now if the
    copy had fallen behind.
    """
    if copy is None or leads or state.leader is None or (fresh and not copy.lag_ms):
        return copy
    return replace(copy, lag_ms=Millis(copy.lag_ms + max(0, since)))


def lag_in_words(lag_seconds: float, length: str = "") -> str:
    """Return a text such as `3.1 s behind`. If `length` is given, it replaces the `3.1 s`."""
    if lag_limits.is_unknown(lag_seconds * 1000):
        return "lag unknown"
    return f"{length or f'{lag_seconds:.1f} s'} behind"
