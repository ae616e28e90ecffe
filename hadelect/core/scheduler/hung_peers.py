"""Starts no scheduler on a shared state while a reachable peer cannot kill its own.

Example: the leader cm1 loses its link to the file server, and its scheduler hangs in a write.
SIGKILL does not take that write back. If cm2 started now and appended a job to the same file, the
repair of the link would deliver cm1's write at its old offset, over that job.

1. The election goes on as usual. The new leader waits before the start, so it can take orders.
2. A peer hangs until it reports otherwise. A HAD that is still starting (PRE) does not know yet.
3. The wait goes on if the peer's HAD is stopped. A peer whose machine has been silent for a lease
   (had/hung_machines.py) is taken to be switched off. Nobody can tell that from a second cut.
4. `handover --force` says that no hung scheduler can write again. Every member that hears of it
   stops waiting for those schedulers.
"""

from collections.abc import Iterator

from hadelect.core.frozen import replace
from hadelect.core.messages import PeerState
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import reaches
from hadelect.core.state import Draft, PeerView, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import ControlleeState, Millis, Name, Role, Rules


def hear(state: Draft, view: PeerView, says: PeerState) -> PeerView:
    """Return `view` with what the peer's new report says about its scheduler."""
    if says.controllee.state is ControlleeState.STOP_FAILED:
        return replace(view, hangs=True)
    if says.role is Role.PRE or not (view.hangs or view.is_waived):
        return view
    if view.hangs and state.gate.held_back:
        state.log(Kind.PEER_HAS_ENDED, peer=view.name)
    return replace(view, hangs=False, is_waived=False)


def on_machine_answered(state: Draft, name: Name) -> None:
    state.peers = tuple(
        [
            replace(one, machine_answered_at=state.now) if one.name == name else one
            for one in state.peers
        ]
    )


def waive(state: Draft, leader: Name) -> None:
    """Stop waiting for the hung schedulers, and for that of `leader`, who was forced to resign."""
    state.peers = tuple(
        [replace(one, is_waived=one.hangs or one.name == leader) for one in state.peers]
    )


def may_hang_unheard(rules: Rules, state: State, now: Millis) -> Iterator[Name]:
    """Yield each head node that fell silent before its scheduler was known to have ended.

    One that has been silent since our own start may have led before that.
    """
    has_leader = state.leading is not None or leader_lives(state, now)
    if not (rules.shares_state and has_leader) or now - state.started_at < rules.lease_ms:
        return
    for peer in state.peers:
        says = peer.peer_state
        may_run = says is None or says.controllee.state is not ControlleeState.STOPPED
        is_replaced = peer.name != state.leader and peer.name in rules.identity.members
        if may_run and is_replaced and not (peer.gone or reaches(rules, peer, now)):
            yield peer.name


def awaited(rules: Rules, state: State) -> list[PeerView]:
    """Return the peers whose hung schedulers keep any other one from starting."""
    hung = [one for one in state.peers if rules.shares_state and one.hangs and not one.is_waived]
    since = state.now - rules.lease_ms
    return [
        one
        for one in hung
        if reaches(rules, one, state.now) or max(one.heard_at, one.machine_answered_at) > since
    ]


def why_no_start(rules: Rules, state: State) -> str:
    """Return why no scheduler may start on the shared state now, or "" if one may."""
    for peer in awaited(rules, state):
        return (
            f"the scheduler on {peer.name} cannot be killed, and could still write to the shared"
            f" state; repair its storage, or switch {peer.name} off; if it can never"
            f" write again, run `{HADELECT} handover --force --reason WHY`"
        )
    return ""
