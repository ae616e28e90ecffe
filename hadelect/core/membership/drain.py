"""Carries out `hadelect drain`, which keeps a head node from leading.

Two drains at the same moment must not leave the pool without a leader.

1. A leader decides at once, from what the others have reported. It hands over before it answers.
2. A standby first reports that it is drained, and asks the other head nodes for their state. It
   decides when all that it reaches have answered, or after one lease.
3. So if two head nodes are drained at the same moment, at least one of them learns of the other
   before it decides. That one refuses if no third head node could lead. Both may refuse.

Example: the leader cm1 and its only standby cm2 are both drained at 3.0 s. cm1 begins to hand over
to cm2, but its last heartbeat, of 2.6 s, shows a leader that stays. If cm2 relied on that
heartbeat, it would accept its drain, and nobody would lead. So cm2 asks, learns that cm1 is
drained, refuses, and takes over (tests/traces/operator14_two_drains_at_once.trace).
"""

from hadelect.core.effects import Send
from hadelect.core.election import resign
from hadelect.core.election.roles import to_passive
from hadelect.core.events import Drain
from hadelect.core.frozen import replace
from hadelect.core.messages import AskState, StateReply
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import leads, reached, reaches
from hadelect.core.queries.ranking import is_candidate_peer
from hadelect.core.scheduler.start_gate import successor
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Draft, PeerView, PendingDrain, ResignState, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import LONGEST_STORED_REASON, end_of, held, shortened
from hadelect.core.vocabulary import Cause, Millis, Name, Role, Rules

FORCE = "--force leaves the pool without a leader"


def on_drain(rules: Rules, state: Draft, asked: Drain) -> None:
    """Drain or undrain this member as an operator has ordered, or answer why that is refused."""
    if state.draining is not None:
        busy = f"another drain of {rules.me} is under way; wait, then repeat this command"
        state.answer(asked.id, busy, ok=False)
    elif not asked.drained or asked.force or state.record.drained or rules.never_leads:
        carry_out(rules, state, asked)
    elif state.leading is None:
        ask_others(rules, state, asked)
    elif refusal := refusal_of_leader(rules, state):
        state.answer(asked.id, refusal, ok=False)
    else:
        carry_out(rules, state, asked)


def carry_out(rules: Rules, state: Draft, asked: Drain) -> None:
    """Store that this member is drained or undrained, and answer the operator.

    A leader that is drained begins to hand over, and answers only when it has resigned.
    """
    why = shortened(asked.because, LONGEST_STORED_REASON) if asked.drained else ""
    state.persist(replace(state.record, drained=asked.drained, drained_because=why))
    state.report_due = state.now
    state.log(Kind.DRAINED if asked.drained else Kind.UNDRAINED, because=asked.because)
    if asked.drained and state.leading is not None and state.leaving is None:
        because = f"drained: {asked.because}"
        leaving = ResignState(successor(rules, state), Cause.HANDOVER, because, asked.id)
        resign.begin_resign(rules, state, replace(leaving, is_drain=not asked.force))
        return
    state.answer(asked.id, f"{rules.me} is {'drained' if asked.drained else 'undrained'}", ok=True)
    if asked.drained:
        end_candidacy(rules, state)


def end_candidacy(rules: Rules, state: Draft) -> None:
    if state.role is Role.ELECTION:
        event = logged(Kind.MAY_NOT_STAND, obstacle="drained")
        to_passive(rules, state, Cause.LOST_ELECTION, event)


def refusal_of_leader(rules: Rules, state: State) -> str:
    """Return why this leader cannot be drained now, or "" if it can."""
    if to := successor(rules, state):
        unable = resign.unable_successor(state, to, override="drain --force")
        return resign.move_refusal(rules, state, to) or unable
    if rules.hold:
        return f"{held(rules.hold)}; first run `{end_of(rules.hold)}`"
    return (
        f"it leads, and no other head node is reachable, fit and not drained: `{HADELECT} status`"
        f" says why; {FORCE}"
    )


# --- A standby asks the other head nodes ---


def ask_others(rules: Rules, state: Draft, asked: Drain) -> None:
    """Ask the other head nodes for fresh reports, before this standby decides about its drain.

    Until the decision, this member reports that it is drained, and does not become a candidate.
    """
    heads = tuple([peer.name for peer in head_nodes_in_reach(rules, state)])
    state.draining = PendingDrain(asked, state.now, heads)
    end_candidacy(rules, state)
    state.send(heads, AskState(state.now, peer_state_of(rules, state, state.now)))


def on_ask_state(rules: Rules, state: Draft, sender: Name, asked: AskState) -> None:
    state.do(Send(sender, StateReply(asked.round, peer_state_of(rules, state, state.now))))


def on_state_reply(state: Draft, sender: Name, reply: StateReply) -> None:
    pending = state.draining
    if pending is not None and reply.round == pending.since:
        others = tuple([name for name in pending.waits_for if name != sender])
        state.draining = replace(pending, waits_for=others)


def due(rules: Rules, pending: PendingDrain) -> Millis:
    """Return when a standby decides about its drain even if some head nodes have not answered."""
    return Millis(pending.since + rules.lease_ms)


def go_on(rules: Rules, state: Draft, pending: PendingDrain) -> None:
    """Carry out or refuse a standby's drain, once the other head nodes have answered or time is up.

    This is called after every event while the drain waits.
    """
    if pending.waits_for and state.now < due(rules, pending) and not state.ending:
        return
    state.draining, state.report_due = None, state.now
    if refusal := refusal_of_standby(rules, state):
        state.answer(pending.order.id, refusal, ok=False)
    else:
        carry_out(rules, state, pending.order)


def refusal_of_standby(rules: Rules, state: State) -> str:
    """Return why this standby cannot be drained now, or "" if it can."""
    if rules.hold and rules.holds:
        return f"{held(rules.hold)}; first run `{end_of(rules.hold)}`"
    is_led_afar = state.leader not in reached(rules, state, state.now)
    if is_led_afar and leader_lives(state, state.now):
        return ""
    heads = head_nodes_in_reach(rules, state)
    leaving = [peer for peer in heads if is_leaving(peer)]
    if not leaving or any(could_lead(rules, state, peer) for peer in heads if peer not in leaving):
        return ""
    names = ", ".join([peer.name for peer in leaving])
    return (
        f"no other head node could lead (drained, stopping or in trouble: {names});"
        f" `{HADELECT} status` shows which; {FORCE}"
    )


def head_nodes_in_reach(rules: Rules, state: State) -> list[PeerView]:
    members = rules.identity.members
    return [p for p in state.peers if p.name in members and reaches(rules, p, state.now)]


def is_leaving(peer: PeerView) -> bool:
    """Return whether this peer is drained, or is a leader that must leave, as after SIGTERM."""
    says = peer.peer_state
    return says is not None and (says.drained or (says.role is Role.LEADER and says.declines))


def could_lead(rules: Rules, state: State, peer: PeerView) -> bool:
    return leads(rules, peer, state.now) or is_candidate_peer(rules, peer, state.now)
