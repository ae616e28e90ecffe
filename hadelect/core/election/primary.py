"""The primary asks the leader to hand over. It never starts a scheduler beside the leader.

HAD_PREEMPT_DELAY counts the time for which the primary could have taken over without a break.
Example with a delay of 30 s: the link of cm1 works from 0 s to 20 s, and again from 35 s. cm1 asks
at 65 s. If it asked at 35 s, the scheduler would move to a link that has just failed.
"""

from hadelect.core.effects import Send
from hadelect.core.messages import AskHandover
from hadelect.core.queries.fitness import is_drained, unfit_because, why_unready
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import reached
from hadelect.core.queries.primary import wait_ms_of
from hadelect.core.scheduler import start_gate
from hadelect.core.state import NEVER, Draft, State
from hadelect.core.vocabulary import ControlleeState, Millis, Role, Rules


def watch(rules: Rules, state: Draft) -> None:
    """Begin or cancel the delay.

    Call this before and after each event, because the event itself may end a silence.
    """
    if rules.primary != rules.me or not (is_connected(rules, state) and could_lead(rules, state)):
        state.ready_since = None
    elif state.ready_since is None:
        # The leader would refuse until our report has shown that we are ready.
        state.ready_since, state.ask_at = state.now, max(state.now, state.report_due)


def is_connected(rules: Rules, state: State) -> bool:
    """Return whether this standby and the leader hear each other, and enough voters are in reach.

    A silence below half a lease is no break, because a leader would keep its scheduler through it.
    """
    if state.role is not Role.PASSIVE or not leader_lives(state, state.now):
        return False
    says = next((peer.peer_state for peer in state.peers if peer.name == state.leader), None)
    is_heard = says is not None and rules.me in says.hears
    there = (rules.me, *reached(rules, state, state.now))
    has_voters = rules.has_majority(there) or not rules.counts_votes
    return is_heard and has_voters and state.now - state.heard_at < state.lease_ms // 2


def could_lead(rules: Rules, state: State) -> bool:
    """Return whether this member could take over now if the present leader handed over."""
    if unfit_because(rules, state) or why_unready(state) or is_drained(state) or state.ending:
        return False
    if state.durable < state.promise_serial:
        return False  # The disk may hang, and then this member could not even vote for itself.
    stopped = state.controllee.state is ControlleeState.STOPPED
    return stopped and state.now >= state.embargo_until and start_gate.is_current(rules, state)


def ask_due(rules: Rules, state: State) -> Millis:
    """Return when this member next asks for a handover, or NEVER."""
    if state.ready_since is None:
        return NEVER
    # A reload may have shortened the delay. A Tick for a time long past would look like a stall.
    return Millis(max(state.ask_at, state.ready_since + rules.preempt_delay_ms, state.now))


def ask_if_due(rules: Rules, state: Draft) -> None:
    """Ask for a handover, and plan the next request for the case that the leader refuses."""
    if state.leader is None or state.now < ask_due(rules, state):
        return
    cooldown_ms = wait_ms_of(rules, state, state.leader, state.now)
    state.ask_at = Millis(state.now + min(rules.lease_ms, cooldown_ms or rules.lease_ms))
    state.do(Send(state.leader, AskHandover(state.term, f"the primary {rules.me} is back")))
