"""Handles the start and the end of a member's scheduler, and restarts it after an exit.

1. The scheduler is a whole process tree. STOPPED means that the supervisor has verified its end.
2. A leader restarts a scheduler that has exited. The first restart within HAD_RESTART_WINDOW comes
   at once, and later ones come after a growing backoff. After too many exits, or if the exec fails,
   the leader becomes unfit and hands over to a fit head node.
3. If the scheduler cannot be killed, the leader is unfit but keeps its role, so that no other
   member starts a second scheduler.
"""

from typing import assert_never

from hadelect.core.effects import Cancel
from hadelect.core.election import killed_stop
from hadelect.core.election.leader import say_alive
from hadelect.core.election.lease import release
from hadelect.core.election.resign import announce, begin_resign, on_tree_dead
from hadelect.core.election.roles import to_passive
from hadelect.core.events import ControlleeChanged, SchedulerStuck, ServiceChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, DeathProof, Resign
from hadelect.core.queries.fitness import lacks_state
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.scheduler import actions, cooldown, start_gate
from hadelect.core.state import Check, Draft, Permit, ResignState, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import (
    ActionKind,
    Cause,
    ControlleeState,
    Leadership,
    Millis,
    Role,
    Rules,
    Term,
)

# The wait before the second restart. The first restart comes at once.
RESTART_SECOND_MS = 250
RESTART_LONGEST_MS = 30_000
# A leader whose scheduler has failed, but that has no successor, tries again (`try_again`). It
# first waits at least `backoff_ms(RESTARTS_ALONE)`.
RESTARTS_ALONE = 5


def on_service(rules: Rules, state: Draft, changed: ServiceChanged) -> None:
    """Store the new results of our checks whether users are served, and send them to the peers.

    If the used job ids have changed, a leader sends a heartbeat at once, so that a successor does
    not use the same ids again.
    """
    before, state.service, state.report_due = state.service, changed.report, state.now
    if state.leading is not None and (before is None or before.ids != changed.report.ids):
        say_alive(rules, state)


def on_stuck(rules: Rules, state: Draft, stuck: SchedulerStuck) -> None:
    """Stop a scheduler that will never answer again, as if its health probes had failed."""
    runs_still = state.controllee.state is ControlleeState.RUNNING and stuck.term == state.term
    if state.leading is not None and runs_still and not (state.leaving or rules.paused):
        actions.stop_probing(state)
        name = rules.identity.controllee
        actions.end_hung(state, logged(Kind.STUCK, scheduler=name, because=stuck.because))


def on_controllee(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Pass the supervisor's report about the scheduler to its handler."""
    if event.state is ControlleeState.STOPPED:
        killed_stop.on_ended(rules, state, event)
    match event.state:
        case ControlleeState.RUNNING:
            on_running(rules, state, event)
        case ControlleeState.STOPPED if event.asked:
            verified_dead(rules, state, event)
        case ControlleeState.STOPPED:
            ended_by_itself(rules, state, event)
        case ControlleeState.STOP_FAILED:
            cannot_be_killed(rules, state, event)
        case ControlleeState.STARTING | ControlleeState.STOPPING:
            pass
        case _:
            assert_never(event.state)


def is_ours(rules: Rules, state: State, term: Term) -> bool:
    """Return whether the scheduler of `term` is this leader's present scheduler.

    That is also so for an earlier term of ours, if we have taken a higher term while the scheduler
    went on running.
    """
    assert state.leading is not None
    same_secret = any(
        entry.leadership == Leadership(term, rules.me)
        and entry.secret_hash == state.leading.secret_hash
        for entry in state.known
    )
    return term == state.term or same_secret


def on_running(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Note that the scheduler runs. After a start, begin the probes and run HAD_POST_START."""
    leading, name = state.leading, rules.identity.controllee
    if leading is None or state.leaving or not is_ours(rules, state, event.term):
        return
    first = state.controllee.state is not ControlleeState.RUNNING
    if first and not rules.paused:
        actions.start_probing(rules, state)
    state.controllee = replace(
        state.controllee, name=name, state=event.state, pid=event.pid, since=event.since
    )
    state.leading = replace(leading, has_run=True, lacked=False, restarting=False)
    state.log(Kind.RUNS if event.pid else Kind.RUNS_EXTERNALLY, scheduler=name, pid=event.pid)
    say_alive(rules, state)  # Tell all peers now, not a heartbeat later.
    if first:
        restarted = state.exits or leading.restarting
        cause, old = (Cause.RESTART, rules.me) if restarted else (leading.cause, leading.old)
        actions.ask(rules, state, ActionKind.POST_START, cause, (old, rules.me))


def verified_dead(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Handle the supervisor's report that the scheduler is dead, and cannot restart in its term."""
    if state.leading and not is_ours(rules, state, event.term):
        return
    mark_stopped(rules, state)
    state.secret_hash = event.next_secret_hash
    probe, state.check = state.check.id, Check()
    if state.leading:
        on_tree_dead(rules, state, event)
    else:
        broadcast_death_proof(rules, state, event)
        new = state.leader if state.leader != rules.me else None
        actions.run_post_stop(rules, state, Cause.LOST_AUTHORITY, new, event.term)
    if probe:  # The probe is cancelled last, so that the Resign is sent first.
        state.do(Cancel(probe))


def mark_stopped(rules: Rules, state: Draft) -> None:
    if state.controllee.state is ControlleeState.STOP_FAILED:  # A new leader may wait for this.
        state.report_due = state.now
    state.controllee = Controllee(rules.identity.controllee, restarts=state.controllee.restarts)


def broadcast_death_proof(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Send all peers the proof that the scheduler of our former leadership is dead.

    Our former voters may still be bound by their promises, and the proof frees them.
    """
    if not event.secret:
        return
    proof = DeathProof(event.term, rules.me, event.secret)
    release(state, proof)
    announce(rules, state, Resign(proof, None, event.because or "its scheduler has ended"))
    state.awaits_voters = rules.counts_votes


def ended_by_itself(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Decide what follows when the scheduler has ended while this member goes on leading."""
    leading = state.leading
    if leading is None or not is_ours(rules, state, event.term):
        return
    if state.leaving:  # For example during HAD_PRE_STOP.
        state.leaving = replace(state.leaving, ended_at=state.leaving.ended_at or state.now)
        return
    because = f"{state.check.hung}; {event.because}" if state.check.hung else event.because
    planned = ends_for_restart(state)
    kind = Kind.ENDED_FOR_RESTART if planned else Kind.ENDED
    ended = logged(kind, scheduler=rules.identity.controllee, because=because)
    state.emit(ended, warning=not planned)
    actions.stop_probing(state)
    if event.exec_failed:
        state.leading = replace(leading, exec_failed=True)
        make_way_if_outdated(rules, state)
        if state.leaving is None:
            resign_unfit(rules, state, because)
        return
    state.leading = leading = replace(leading, has_run=True, failure="" if planned else because)
    actions.run_post_stop(rules, state, Cause.RESTART)
    mark_stopped(rules, state)
    if leading.stays_stopped:
        state.leading = replace(leading, restarting=False)
    elif planned:
        state.restart_at = state.now
    elif rules.paused and state.now < leading.deadline:
        wait_for_resume(rules, state)
    elif event.lacks_state and not leading.lacked:
        # The state files were gone, so the scheduler is not at fault. Get a new permit first.
        state.leading = replace(leading, lacked=True, permit=Permit.NONE)
        state.restart_at = state.now
    elif leading.deadline <= state.now:  # It was killed at its deadline, which is no failure.
        actions.start_after(state, rules.heartbeat_ms)
    else:
        start_again(rules, state, because)


def start_again(rules: Rules, state: Draft, because: str) -> None:
    """Set when the scheduler restarts after an exit, or hand over after too many exits."""
    recent = tuple(at for at in state.exits if state.now - at < rules.restart_window_ms)
    state.exits = (*recent, state.now)
    exits = len(state.exits)
    if exits >= rules.restart_limit:
        name, times = rules.identity.controllee, f"{exits} times" if exits > 1 else "once"
        resign_unfit(rules, state, f"{name} ended {times} within HAD_RESTART_WINDOW: {because}")
        return
    state.controllee = replace(state.controllee, restarts=state.controllee.restarts + 1)
    actions.start_after(state, backoff_ms(exits))


def wait_for_resume(rules: Rules, state: Draft) -> None:
    """Leave the scheduler stopped, because the administrator has paused the pool."""
    name = rules.identity.controllee
    mark_stopped(rules, state)
    state.restart_at = None
    state.log(Kind.LEFT_STOPPED, scheduler=name)


def on_hold_changed(rules: Rules, state: Draft) -> None:
    """Stop the health probes and restarts when a pause begins, and resume them when it ends."""
    if state.leading is None or state.leaving:
        return
    if rules.paused:
        actions.stop_probing(state)
        state.restart_at = None
    elif is_idle(state):
        restart_after_pause(state)
    elif state.leading.stays_stopped:
        allow_restart(state)
    elif state.controllee.state is ControlleeState.RUNNING and state.check.due is None:
        actions.start_probing(rules, state)


def restart_after_pause(state: Draft) -> None:
    """Plan an immediate start of the scheduler that a pause or an operator has left stopped."""
    # An administrator may have changed the state files meanwhile, so the start needs a new permit.
    allow_restart(state)
    state.restart_at = state.now


def allow_restart(state: Draft) -> None:
    """Allow a scheduler that an operator has stopped to start again, with a new permit."""
    assert state.leading is not None
    state.leading = replace(state.leading, permit=Permit.NONE, stays_stopped=False)


def backoff_ms(restart_number: int) -> int:
    """Return how long to wait before the scheduler's restart with this number, counted from 1."""
    if restart_number == 1:
        return 0
    return min(RESTART_LONGEST_MS, RESTART_SECOND_MS << (restart_number - 2))


def restart_due(state: State) -> Millis | None:
    """Return when to restart the scheduler. None if no restart is planned or HAD_POST_STOP runs."""
    return None if actions.is_pending(state, ActionKind.POST_STOP) else state.restart_at


def restart(rules: Rules, state: Draft) -> None:
    """Begin a planned restart of the scheduler, if its time has come and the lease allows it."""
    make_way_if_outdated(rules, state)  # The news may have come during a pause.
    leading, due = state.leading, restart_due(state)
    if leading is None or due is None or state.now < due:
        return
    if leading.deadline <= state.now or lacks_state(rules, state):
        actions.start_after(state, rules.heartbeat_ms)
        return
    state.controllee = replace(state.controllee, state=ControlleeState.STARTING)
    state.restart_at = None
    start_gate.start(rules, state, Cause.RESTART, rules.me)


def make_way_if_outdated(rules: Rules, state: Draft) -> None:
    """Resign if our scheduler could never be executed, and a newer version has become known.

    An attempt that is under way may still succeed, so its result is awaited.
    """
    # Only a new leadership fetches another member's state. Example in mode none: cm2 is cut off and
    # cannot start. Meanwhile cm3 leads and writes. The network heals, and cm2 stays the leader.
    leading = state.leading
    if leading is None or state.leaving or leading.stays_stopped or not leading.exec_failed:
        return
    if start_gate.heard_of_newer(state) and not rules.holds:
        state.leading = replace(leading, started=False)  # So our state is not copied.
        why = "its scheduler has not run, and another head node has a newer state"
        begin_resign(
            rules, state, ResignState(start_gate.successor(rules, state), Cause.UNFIT, why)
        )


def resign_unfit(rules: Rules, state: Draft, because: str) -> None:
    """Hand over to a fit head node and begin a cooldown, because the scheduler has failed here.

    If no other head node could lead, try the scheduler here again, because a cooldown would only
    leave the pool without a scheduler.
    """
    assert state.leading is not None
    state.leading = replace(state.leading, failure=because)
    if rules.paused:
        wait_for_resume(rules, state)
    elif successor := start_gate.successor(rules, state):
        state.fitness = replace(state.fitness, controllee=because)
        resign_with_cooldown(rules, state, ResignState(successor, Cause.UNFIT, because))
    else:
        try_again(rules, state)


def try_again(rules: Rules, state: Draft) -> None:
    """Plan to start a failing scheduler again after a backoff, as no other head node could lead."""
    name = rules.identity.controllee
    state.exits = (*[at for at in state.exits if at < state.now], state.now)
    state.controllee = Controllee(name, restarts=state.controllee.restarts + 1)
    actions.start_after(state, backoff_ms(max(RESTARTS_ALONE, len(state.exits))))
    if len(state.exits) <= rules.restart_limit:
        state.log(Kind.TRIED_AGAIN, scheduler=name)


def resign_with_cooldown(rules: Rules, state: Draft, leaving: ResignState) -> None:
    cooldown.begin(rules, state)
    begin_resign(rules, state, leaving)


def cannot_be_killed(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Make this member unfit (STOP_FAILED), because a scheduler process has survived SIGKILL."""
    state.controllee = replace(state.controllee, state=ControlleeState.STOP_FAILED)
    state.report_due = state.now
    stuck = logged(Kind.STOP_FAILED, because=event.because)
    state.emit(stuck, warning=True)
    if state.role is Role.ELECTION:
        to_passive(rules, state, Cause.UNFIT, stuck)


def ends_for_restart(state: State) -> bool:
    """Return whether the scheduler is being stopped only because of an operator's restart or stop.

    That includes the time of HAD_PRE_STOP, because the hook may stop the scheduler by the
    scheduler's own command.
    """
    restarting = state.leading is not None and state.leading.restarting
    stopping = state.controllee.state is ControlleeState.STOPPING
    in_hook = actions.is_pending(state, ActionKind.PRE_STOP)
    return restarting and (stopping or in_hook) and not state.check.hung
