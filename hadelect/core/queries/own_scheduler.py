"""Says whether this member's scheduler is stopped, and why."""

from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.state import State
from hadelect.core.vocabulary import ControlleeState


def is_idle(state: State) -> bool:
    """Return whether this member leads, but runs no scheduler and plans no start.

    That happens when the scheduler has exited during a pause, or when an operator has stopped it.
    """
    if state.leading is None or state.restart_at is not None or state.gate.run is not None:
        return False
    return state.controllee.state is ControlleeState.STOPPED


def why_stopped(state: State) -> ReportedFault:
    """Return why this leader is "not ready", but only while its scheduler is stopped."""
    unready = state.fitness.unready
    return unready if unready and is_tree_dead(state) else NO_FAULT


def is_tree_dead(state: State) -> bool:
    return state.controllee.state is ControlleeState.STOPPED
