"""Carries out an operator's order to restart or stop the scheduler.

A restart stops the scheduler like any planned stop, but the leadership goes on. It does not count
as a failure. For a restore of the state, the stop and the start are two orders.
"""

from hadelect.core.effects import EndRun
from hadelect.core.events import Restart
from hadelect.core.frozen import replace
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.scheduler import actions, hung_peers, start_gate
from hadelect.core.scheduler.lifecycle import allow_restart, mark_stopped, restart_after_pause
from hadelect.core.state import Draft, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import ActionKind, Cause, ControlleeState, Rules


def on_restart(rules: Rules, state: Draft, asked: Restart) -> None:
    """Carry out an operator's order to stop the scheduler and start it again on this leader."""
    if asked.stop_only:
        on_stop(rules, state, asked)
        return
    if state.leading and state.leading.stays_stopped and not is_idle(state) and not state.leaving:
        allow_restart(state)
        state.answer(asked.id, f"{rules.me} restarts {rules.identity.controllee}", ok=True)
        return
    if refusal := hung_peers.why_no_start(rules, state) or restart_refusal(rules, state):
        state.answer(asked.id, refusal, ok=False)
        return
    assert state.leading is not None
    name = rules.identity.controllee
    state.log(Kind.RESTART_ORDERED, scheduler=name, because=asked.because)
    state.answer(asked.id, f"{rules.me} restarts {name}", ok=True)
    state.leading = replace(state.leading, restarting=True)
    if is_idle(state):
        restart_after_pause(state)
    elif state.restart_at is not None:
        state.restart_at = state.now
    else:
        begin_to_end(rules, state)


def on_stop(rules: Rules, state: Draft, asked: Restart) -> None:
    """Carry out an operator's order to stop the scheduler, while this member stays the leader."""
    if state.leading is None or not may_stop(state):
        state.answer(asked.id, restart_refusal(rules, state), ok=False)
        return
    name = rules.identity.controllee
    state.log(Kind.STOP_ORDERED, scheduler=name, because=asked.because)
    state.answer(asked.id, f"{rules.me} stops {name}", ok=True)
    runs = state.controllee.state is ControlleeState.RUNNING
    state.leading = replace(state.leading, stays_stopped=True, restarting=runs)
    if runs:
        begin_to_end(rules, state)
    else:
        start_gate.cancel(state)
        mark_stopped(rules, state)
        state.restart_at = None


def may_stop(state: State) -> bool:
    """Return whether an operator's order to stop the scheduler would be obeyed now.

    A start or a stop that is under way must be over first. A start that only waits for the
    replication daemon can be called off.
    """
    if state.leading is None or state.leaving:
        return False
    if state.controllee.state is ControlleeState.RUNNING:
        return not state.leading.restarting
    return state.controllee.state is ControlleeState.STOPPED or state.gate.run is not None


def begin_to_end(rules: Rules, state: Draft) -> None:
    """Begin to stop the scheduler for an operator. HAD_PRE_STOP runs first, if it is set."""
    if ActionKind.PRE_STOP in rules.actions:
        actions.ask(rules, state, ActionKind.PRE_STOP, Cause.RESTART, (rules.me, rules.me))
    else:
        end_for_restart(state)


def restart_refusal(rules: Rules, state: State) -> str:
    """Return why the scheduler cannot be restarted on this member now, or "" if it can."""
    name, controllee = rules.identity.controllee, state.controllee.state
    if state.leading is None:
        where = f"{state.leader} leads" if state.leader else "nobody leads"
        return f"{name} does not run on {rules.me}: {where}"
    if state.leaving:
        return f"{rules.me} is handing over: {state.leaving.because}"
    if state.leading.restarting:
        return f"{name} is being restarted already"
    if controllee is ControlleeState.RUNNING or state.restart_at is not None or is_idle(state):
        return ""
    return f"{name} does not run at the moment: {controllee.value}; see `{HADELECT} explain`"


def end_for_restart(state: Draft, because: str = "restarted by an operator") -> None:
    actions.stop_probing(state)
    actions.mark_stopping(state)
    state.do(EndRun(state.term, because))
