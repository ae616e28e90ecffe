"""Handles news from a member's scheduler, disk, hooks and replication daemon.

1. The scheduler is a whole process tree. STOPPED means that the supervisor has verified its end.
2. A leader restarts a scheduler that has exited. The first restart within HAD_RESTART_WINDOW comes
   at once, and later ones come after a growing backoff. After too many exits, or if the exec fails,
   the leader becomes unfit and hands over to a fit head node.
3. If no scheduler runs and the supervisor cannot start another one, the leader resigns at once.
4. If the scheduler cannot be killed, the leader is unfit but keeps its role, so that no other
   member starts a second scheduler.
5. A restart by an operator stops the scheduler like any planned stop, but the leadership goes on.
   It does not count as a failure. For a restore of the state, the stop and the start are two
   orders.
"""

from typing import assert_never

from hadelect.core.effects import Cancel, EndLeadership, EndRun, Run
from hadelect.core.election import candidate, killed_stop
from hadelect.core.election.candidate import give_up
from hadelect.core.election.leader import say_alive
from hadelect.core.election.lease import release
from hadelect.core.election.resign import begin_resign, continue_resign, on_tree_dead
from hadelect.core.election.roles import change_role, to_passive
from hadelect.core.events import (
    ActionFinished,
    ActivationChanged,
    ControlleeChanged,
    ForeignControllee,
    OrphanStillRunning,
    PersistFailed,
    ReadinessChanged,
    ReplicaChanged,
    Restart,
    Retry,
    SchedulerStuck,
    ServiceChanged,
    SupervisorReady,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, DeathProof, Resign
from hadelect.core.queries.fitness import lacks_state, unfit_because
from hadelect.core.queries.own_scheduler import is_idle
from hadelect.core.replication.lag import FRESH_MS
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler import actions, cooldown, start_gate
from hadelect.core.state import (
    Candidacy,
    Check,
    Draft,
    Gate,
    LeaderState,
    Permit,
    Phase,
    ResignState,
    State,
)
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import (
    PLANNED,
    ActionKind,
    Cause,
    ControlleeState,
    Leadership,
    Millis,
    Outcome,
    Role,
    Rules,
    Term,
)

# The wait before the second restart. The first restart comes at once.
RESTART_SECOND_MS = 250
RESTART_LONGEST_MS = 30_000
# If no other head node could lead, the backoff is at least that of the restart with this number.
RESTARTS_ALONE = 5
STORE_RETRY_MS = 1_000
LAG_JUMP_MS = 500  # Half of the time between two reports of the replication daemon.
NO_PROGRAM = "it was started as a witness: put it into HAD_LIST in its file, and restart it"


def on_supervisor_ready(rules: Rules, state: Draft, ready: SupervisorReady) -> None:
    """Let this member take part, as the supervisor finds no process of an earlier scheduler."""
    state.secret_hash, state.report_due = ready.secret_hash, state.now
    program = "" if ready.has_program else NO_PROGRAM
    state.fitness = replace(state.fitness, leftover="", program=program)
    if state.role is Role.PRE:
        change_role(rules, state, Role.PASSIVE, Cause.BOOT, logged(Kind.READY))
        # The previous run may have ended without HAD_POST_STOP.
        actions.ask(rules, state, ActionKind.POST_STOP, Cause.BOOT)


def on_leftover(rules: Rules, state: Draft, stuck: OrphanStillRunning) -> None:
    """Make this member unfit, because a process of an earlier scheduler may still run here."""
    event = logged(Kind.LEFTOVER_RUNS, because=stuck.because)
    if state.fitness.leftover == str(event):
        return
    state.fitness = replace(state.fitness, leftover=str(event))
    state.emit(event, warning=True)
    if waits_to_start(state) and not state.leaving and not rules.holds:
        why = f"{rules.identity.controllee} cannot be started here again: {stuck.because}"
        successor = start_gate.successor(rules, state)
        begin_resign(rules, state, ResignState(successor, Cause.UNFIT, why))
    elif state.role is Role.ELECTION:
        to_passive(rules, state, Cause.UNFIT, event)


def on_foreign(rules: Rules, state: Draft, seen: ForeignControllee) -> None:
    """Make this member unfit while a scheduler that hadelect did not start runs on this machine.

    Otherwise two schedulers could run. A member that already leads stays the leader. An empty
    `seen.because` says that the foreign scheduler has exited.
    """
    if state.fitness.foreign == seen.because:
        return
    state.fitness, state.report_due = replace(state.fitness, foreign=seen.because), state.now
    if not seen.because:
        state.log(Kind.FOREIGN_ENDED)
        return
    event = logged(Kind.FOREIGN_RUNS, found=seen.because)
    state.emit(event, warning=True)
    if state.role is Role.ELECTION:
        to_passive(rules, state, Cause.UNFIT, event)


def on_activation(rules: Rules, state: Draft, changed: ActivationChanged) -> None:
    """Store whether `hadelect activate` is in force on this member.

    A leader that is not activated goes on leading until `hadelect deactivate` stops it.
    """
    fitness = replace(
        state.fitness, inactive=changed.because, is_deactivated=changed.is_deactivated
    )
    if fitness == state.fitness:
        return
    state.fitness, state.report_due = fitness, state.now
    event = (
        logged(Kind.INACTIVE, because=changed.because)
        if changed.because
        else logged(Kind.ACTIVATED)
    )
    state.emit(event)
    if changed.because and state.role is Role.ELECTION:
        to_passive(rules, state, Cause.UNFIT, event)


def on_readiness(state: Draft, asked: ReadinessChanged) -> None:
    """Store whether this head node is ready to take over.

    Readiness decides which head node becomes a candidate first, and whether a planned move may
    begin.
    """
    fitness = replace(
        state.fitness, unready=asked.because, is_unable=asked.is_unable, unready_name=asked.name
    )
    if fitness == state.fitness:
        return
    state.fitness, state.report_due = fitness, state.now
    if asked.because:
        state.log(Kind.NOT_READY, because=asked.because)
    else:
        state.log(Kind.READY_TO_TAKE_OVER)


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


def waits_to_start(state: State) -> bool:
    starts = state.controllee.state is ControlleeState.STARTING
    return state.leading is not None and (state.restart_at is not None or starts)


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
    state.controllee = Controllee(rules.identity.controllee, restarts=state.controllee.restarts)


def broadcast_death_proof(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Send all peers the proof that the scheduler of our former leadership is dead.

    Our former voters may still be bound by their promises, and the proof frees them.
    """
    if not event.secret:
        return
    proof = DeathProof(event.term, rules.me, event.secret)
    release(state, proof)
    state.send(rules.peers, Resign(proof, None, event.because or "its scheduler is verified dead"))


def ended_by_itself(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Decide what follows when the scheduler has ended while this member goes on leading."""
    leading = state.leading
    if leading is None or state.leaving or not is_ours(rules, state, event.term):
        return
    because = f"{state.check.hung}; {event.because}" if state.check.hung else event.because
    planned = ends_for_restart(state)
    kind = Kind.ENDED_FOR_RESTART if planned else Kind.ENDED
    ended = logged(kind, scheduler=rules.identity.controllee, because=because)
    state.emit(ended, warning=not planned)
    actions.stop_probing(state)
    if event.exec_failed:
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
        # The state was gone, so the program is not at fault. Ask the replication daemon first.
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
    leading, due = state.leading, restart_due(state)
    if leading is None or due is None or state.now < due:
        return
    if leading.deadline <= state.now or lacks_state(rules, state):
        actions.start_after(state, rules.heartbeat_ms)
        return
    if leading.started and not rules.holds and start_gate.heard_of_newer(state):
        make_way_for_newer_state(rules, state, leading)
        return
    state.controllee = replace(state.controllee, state=ControlleeState.STARTING)
    state.restart_at = None
    start_gate.start(rules, state, Cause.RESTART, rules.me)


def make_way_for_newer_state(rules: Rules, state: Draft, leading: LeaderState) -> None:
    """Resign, because another head node has a newer state, and our scheduler has not run yet.

    Every attempt to execute the scheduler's program here has failed. Another attempt must not
    overwrite the newer state with ours.
    """
    # Only a new leadership fetches another member's state. Example in mode none: cm2 is cut off and
    # cannot start. Meanwhile cm3 leads and writes. The network heals, and cm2 stays the leader.
    state.leading = replace(leading, started=False)  # So no last writes are copied.
    why = "its scheduler has not run, and another head node has a newer state"
    begin_resign(rules, state, ResignState(start_gate.successor(rules, state), Cause.UNFIT, why))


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
    stuck = logged(Kind.STOP_FAILED, because=event.because)
    state.emit(stuck, warning=True)
    if state.role is Role.ELECTION:
        to_passive(rules, state, Cause.UNFIT, stuck)


# --- A restart by an operator ---


def on_restart(rules: Rules, state: Draft, asked: Restart) -> None:
    """Carry out an operator's order to stop the scheduler and start it again on this leader."""
    if asked.stop_only:
        on_stop(rules, state, asked)
        return
    if state.leading and state.leading.stays_stopped and not is_idle(state) and not state.leaving:
        allow_restart(state)
        state.answer(asked.id, f"{rules.me} restarts {rules.identity.controllee}", ok=True)
        return
    if refusal := restart_refusal(rules, state):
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
        return f"{rules.me} is leaving: {state.leaving.because}"
    if state.leading.restarting:
        return f"{name} is being restarted already"
    if controllee is ControlleeState.RUNNING or state.restart_at is not None or is_idle(state):
        return ""
    return f"{name} does not run at the moment: {controllee.value}; see `{HADELECT} explain`"


def end_for_restart(state: Draft) -> None:
    actions.stop_probing(state)
    actions.mark_stopping(state)
    state.do(EndRun(state.term, "restarted by an operator"))


def ends_for_restart(state: State) -> bool:
    """Return whether the scheduler is being stopped only because of an operator's restart or stop.

    That includes the time of HAD_PRE_STOP, because the hook may stop the scheduler by the
    scheduler's own command.
    """
    restarting = state.leading is not None and state.leading.restarting
    stopping = state.controllee.state is ControlleeState.STOPPING
    in_hook = actions.is_pending(state, ActionKind.PRE_STOP)
    return restarting and (stopping or in_hook) and not state.check.hung


# --- The disk and the cooldown ---


def on_persist_failed(rules: Rules, state: Draft, failed: PersistFailed) -> None:
    """Make this member unfit and unable to vote, because its record could not be written to disk.

    A leader goes on leading. The write is tried again after STORE_RETRY_MS.
    """
    event = logged(Kind.DISK_FAILED, because=failed.because)
    because = str(event)
    if not state.fitness.store:
        state.emit(event, warning=True)
    retry_at = Millis(state.now + STORE_RETRY_MS)
    state.fitness = replace(state.fitness, store=because, store_retry_at=retry_at)
    if state.candidacy and state.candidacy.phase is Phase.VOTE:
        give_up(rules, state, state.candidacy)
    if (leading := state.leading) and leading.change and leading.change.command:
        state.answer_unknown(leading.change.command, f"it goes on when this is repaired: {because}")
        state.leading = replace(leading, change=replace(leading.change, command=0))


def on_write_succeeded(state: Draft, serial: int) -> None:
    """Note that all writes of the record up to the number `serial` have reached the disk."""
    state.durable = max(state.durable, serial)
    if state.fitness.store:
        state.fitness = replace(state.fitness, store="")
        state.log(Kind.DISK_WORKS)


def recover(state: Draft) -> None:
    """End this member's cooldown, and repeat a failed write of the record, if these are due."""
    if state.fitness.until is not None and state.now >= state.fitness.until:
        cooldown.end(state)
        state.log(Kind.COOLDOWN_OVER)
    if state.fitness.store and state.now >= state.fitness.store_retry_at:
        state.fitness = replace(state.fitness, store_retry_at=Millis(state.now + STORE_RETRY_MS))
        state.persist(state.record)


def on_retry(rules: Rules, state: Draft, asked: Retry) -> None:
    """Forget this member's failures, and end its waits, as `hadelect retry` has ordered."""
    fitness, waits = state.fitness, state.restart_at is not None
    forgets = waits or bool(fitness.until or fitness.store or state.exits or state.relapses)
    state.fitness = replace(fitness, has_made_way=False, store_retry_at=state.now)
    cooldown.end(state)
    state.exits, state.relapses = (), 0
    state.restart_at = state.now if waits else None
    state.report_due = state.now  # Peers hear at once that it is fit.
    if left := unfit_because(rules, state):
        state.answer(asked.id, f"{rules.me} is not fit: {left}", ok=False)
    elif not forgets:
        state.answer(asked.id, f"{rules.me} had no failures", ok=True)
    else:
        state.log(Kind.FAILURES_FORGOTTEN, because=asked.because)
        text = (
            f"the failures of {rules.me} are forgotten, it counts as fit; `{HADELECT} status` shows"
            f" whether {rules.identity.controllee} goes on running"
        )
        state.answer(asked.id, text, ok=True)


# --- When a hook, a probe or the fence command has ended ---

FENCE_FIRST_MS = 2_000
FENCE_LONGEST_MS = 60_000


def on_action_finished(rules: Rules, state: Draft, ran: ActionFinished) -> None:
    """Pass the result of a hook, probe, fence command or replication request to its handler.

    A result that nothing waits for any more is ignored.
    """
    asking, gate, hook = state.candidacy, state.gate, state.hooks.running
    if ran.id == state.check.id:
        actions.on_checked(rules, state, ran)
    elif asking and ran.id == asking.fence_id:
        on_fenced(rules, state, asking, ran)
    elif gate.run and gate.retry_at is None and ran.id == gate.run.id:
        is_flush = gate.run.action is ActionKind.FLUSH_STATE
        on_answer = on_flush_finished if is_flush else on_prepare_finished
        on_answer(rules, state, gate.run, ran)
    elif hook and ran.id == hook.id:
        wanted = not state.hooks.unwanted
        state.hooks = replace(state.hooks, running=None, unwanted=False)
        if wanted:
            on_hook(rules, state, hook, ran)
        continue_resign(rules, state)
        actions.begin_next(state)


def on_hook(rules: Rules, state: Draft, run: Run, ran: ActionFinished) -> None:
    """Act on `ran`, the result of the hook that `run` has started."""
    if run.action is ActionKind.COMPARE_STATE:  # If that failed, FLUSH_STATE only takes longer.
        assert state.leaving is not None
        runs_still = state.controllee.state is ControlleeState.STOPPING
        actions.stop_after_comparison(rules, state, state.leaving, runs=runs_still)
        return
    if ran.outcome is not Outcome.DONE:
        state.hooks = replace(state.hooks, failed=(run.action, run.id))
        state.warn(Kind.HOOK_FAILED, hook=run.action.value, because=ran.because)
    if run.action is ActionKind.PRE_START:
        after_pre_start(rules, state, ran)
    elif run.action is ActionKind.PRE_STOP:
        after_pre_stop(state)


def after_pre_start(rules: Rules, state: Draft, ran: ActionFinished) -> None:
    if ran.outcome is not Outcome.DONE:
        resign_unfit(rules, state, f"vetoed by HAD_PRE_START: {ran.because}")
    else:
        start_gate.after_hook(rules, state)


def after_pre_stop(state: Draft) -> None:
    """Stop the scheduler, whether or not HAD_PRE_STOP has succeeded."""
    runs_still = state.controllee.state is ControlleeState.RUNNING
    if state.leaving:
        state.do(EndLeadership(state.term, kill=False, because=state.leaving.because))
    elif state.leading and state.leading.restarting and runs_still:
        end_for_restart(state)


def on_fenced(rules: Rules, state: Draft, asking: Candidacy, ran: ActionFinished) -> None:
    """Begin a new pre-vote if HAD_FENCE_COMMAND has succeeded, or try again after a backoff."""
    assert asking.silent is not None
    state.candidacy = replace(asking, fence_id=0)
    if ran.outcome is Outcome.DONE:
        state.fenced = asking.silent
        state.log(Kind.FENCED, leader=asking.silent.leader)
        candidate.send_prevotes(rules, state)
        return
    failures = asking.fence_failures + 1
    wait = min(FENCE_LONGEST_MS, FENCE_FIRST_MS * 2 ** min(failures - 1, 10))
    event = logged(
        Kind.FENCE_FAILED,
        hook=ActionKind.FENCE.value,
        leader=asking.silent.leader,
        because=ran.because,
        wait_ms=wait,
    )
    state.hooks = replace(state.hooks, failed=(ActionKind.FENCE, ran.id))
    state.emit(event, warning=True)
    to_passive(rules, state, Cause.LOST_ELECTION, event)
    again = replace(asking, phase=Phase.PREVOTE, fence_id=0, fence_failures=failures)
    candidate.schedule(rules, state, again, wait)


# --- When the replication daemon has answered ---
#
# 1. If the state is ready, the leader runs HAD_PRE_START and starts the scheduler. If the state is
#    not ready, the leader hands over to a member that could start on the newest state, and begins a
#    cooldown. If there is no such member, the leader tries again.
# 2. A leader that has started its scheduler before does not resign because its replication daemon
#    is silent. Its own files are the newest state.
# 3. If the last copy fails, the failure is logged and delays nothing. The next leader fetches what
#    it lacks. If it cannot, it refuses to start or warns (replication/unflushed.py).

PREPARE_AGAIN_MS = 3_000


def on_prepare_finished(rules: Rules, state: Draft, run: Run, ran: ActionFinished) -> None:
    """Go on with the scheduler's start if the replication daemon has prepared the state."""
    if ran.outcome is not Outcome.DONE:
        not_prepared(rules, state, run, ran)
        return
    assert state.replica is not None
    took_ms = state.now - state.gate.since
    version = str(state.replica.version or "nothing kept before")
    if ran.because:
        state.warn(Kind.STATE_READY_WITH_LOSS, took_ms=took_ms, version=version, loss=ran.because)
    else:
        state.log(Kind.STATE_READY, took_ms=took_ms, version=version)
    start_gate.on_prepared(rules, state, run)


def not_prepared(rules: Rules, state: Draft, run: Run, ran: ActionFinished) -> None:
    """Hand over or ask again later, because the replication daemon has not allowed the start."""
    assert state.replica is not None
    assert state.leading is not None
    event = logged(Kind.STATE_NOT_READY, scheduler=rules.identity.controllee, because=ran.because)
    stays = ran.outcome is Outcome.UNKNOWN and state.leading.started
    if ran.outcome is Outcome.FAILED:
        state.leading = replace(state.leading, permit=Permit.NONE)
    if not stays and (heir := start_gate.member_able_to_start(rules, state, state.replica)):
        state.fitness, state.gate = replace(state.fitness, state=str(event)), Gate()
        resign_with_cooldown(rules, state, ResignState(heir, Cause.UNFIT, str(event)))
        return
    if ran.because != state.gate.because:
        state.emit(event, warning=True)
    again = Millis(state.now + PREPARE_AGAIN_MS)
    state.gate = replace(state.gate, run=run, retry_at=again, because=ran.because)


def on_flush_finished(rules: Rules, state: Draft, run: Run, ran: ActionFinished) -> None:
    """Log whether the scheduler's last writes have reached another member, and go on resigning."""
    state.gate = Gate(flushed=True)
    if ran.outcome is Outcome.DONE:
        version = state.replica.version if state.replica else None
        successor = run.new or "another head node"
        state.log(Kind.STATE_HANDED_OVER, version=str(version), successor=successor)
    else:
        assert state.leaving is not None
        at_risk = start_gate.at_risk(rules, state, state.leaving.successor)
        state.warn(Kind.STATE_NOT_HANDED_OVER, because=ran.because, at_risk=at_risk)
        if state.leaving.cause in PLANNED:
            state.leaving = replace(state.leaving, unflushed=state.record.planned_end)
    continue_resign(rules, state)


# --- Our own copy of the state ---


def on_replica(rules: Rules, state: Draft, changed: ReplicaChanged) -> None:
    """Store the replication daemon's new report about our copy of the state."""
    old, new = state.replica, changed.replica
    if old is None:
        return  # Replication is not configured.
    state.replica, state.hears_replication = new, not changed.silent
    # Reports pile up while HAD is frozen, so the peers may just have got the lag of an old one.
    if new.lag_ms > (old.lag_ms or FRESH_MS) + (state.now - state.replica_at) + LAG_JUMP_MS:
        state.report_due = state.now
    # While the daemon is silent, the lag grows from its last report: 2 s at 10.0 is 5 s at 13.0. If
    # that lag was 0, HAD's client has put in the length of the silence, which grows from now.
    if not (changed.silent and old.lag_ms):
        state.replica_at = state.now
    state.silent_when_ready = changed.silent and (old.ready or state.silent_when_ready)
    if (new.problem, new.warning_names) != (old.problem, old.warning_names):
        state.report_due = state.now
    if new.problem != old.problem:
        if new.problem:
            state.warn(Kind.COPY_UNWELL, problem=new.problem)
        else:
            state.log(Kind.COPY_WELL, version=str(new.version or "none yet"))
    news = (new.version, new.ready, new.problem) != (old.version, old.ready, old.problem)
    if news and state.gate.retry_at is not None:
        # Repeat a failed preparation at once, because what it lacked may be there now.
        state.gate = replace(state.gate, retry_at=state.now)
    caught_up(rules, state, new)


def caught_up(rules: Rules, state: Draft, mine: Replica) -> None:
    """Stop being unfit for lack of the newest state, if our copy `mine` is ready and newest.

    This ends the cooldown early, unless the scheduler has failed here, too.
    """
    fitness = state.fitness
    lacks = mine.problem or not mine.ready or start_gate.missing_version(rules, state, mine)
    if not fitness.state or lacks:
        return
    until = fitness.until if fitness.controllee else None
    state.fitness, state.report_due = replace(fitness, state="", until=until), state.now
    state.log(Kind.CAUGHT_UP)
