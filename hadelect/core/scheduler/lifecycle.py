"""How a member reacts to news from its scheduler, its disk, its hooks and its replication daemon.

1. The scheduler is a whole process tree; STOPPED means that the supervisor verified its end.
2. A leader restarts it locally: the first time within a window at once, then with capped
   exponential backoff. After too many ends in a window, or if exec fails, the member is unfit and
   resigns in favour of a fit one.
3. If no process tree can be started any more, nothing runs: the leader resigns at once.
4. If the tree cannot be killed, the leader keeps its role (unfit): nobody may start a second tree.
5. A restart by an operator ends the tree like any planned stop, keeps the leadership, and does not
   count as a failure. For a restore of the state, the stop and the start are two orders.
"""

from typing import assert_never

from hadelect.core.effects import Cancel, EndLeadership, EndRun, Run
from hadelect.core.election import candidate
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
from hadelect.core.queries import is_idle, lacks_state, unfit_because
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

RESTART_SECOND_MS = 250  # Pause before the second restart; the first one is at once.
RESTART_LONGEST_MS = 30_000
RESTARTS_ALONE = 5  # Nobody else could lead: wait as before this restart (2 s), or longer.
STORE_RETRY_MS = 1_000
NO_PROGRAM = "it was started as a witness: put it into HAD_LIST in its file, and restart it"


def on_supervisor_ready(rules: Rules, state: Draft, ready: SupervisorReady) -> None:
    state.secret_hash, state.report_due = ready.secret_hash, state.now
    program = "" if ready.has_program else NO_PROGRAM
    state.fitness = replace(state.fitness, leftover="", program=program)
    if state.role is Role.PRE:
        change_role(rules, state, Role.PASSIVE, Cause.BOOT, logged(Kind.READY))
        # The previous run may have ended without HAD_POST_STOP.
        actions.ask(rules, state, ActionKind.POST_STOP, Cause.BOOT)


def on_leftover(rules: Rules, state: Draft, stuck: OrphanStillRunning) -> None:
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
    """While somebody else's scheduler runs here this member does not lead, or two would run. A
    leader keeps its place.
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
    """A leader keeps its place, because `deactivate` stops it in order afterwards."""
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
    """Whether the scheduler would be of use here decides who stands first, and planned moves."""
    fitness = replace(state.fitness, unready=asked.because, is_unable=asked.is_unable)
    if fitness == state.fitness:
        return
    state.fitness, state.report_due = fitness, state.now
    if asked.because:
        state.log(Kind.NOT_READY, because=asked.because)
    else:
        state.log(Kind.READY_TO_TAKE_OVER)


def on_service(rules: Rules, state: Draft, changed: ServiceChanged) -> None:
    """A leader tells its job ids at once: its successor must not give them again."""
    before, state.service, state.report_due = state.service, changed.report, state.now
    if state.leading is not None and (before is None or before.ids != changed.report.ids):
        say_alive(rules, state)


def on_stuck(rules: Rules, state: Draft, stuck: SchedulerStuck) -> None:
    """End the scheduler as if its probes had failed. In a pause nothing is ended."""
    runs_still = state.controllee.state is ControlleeState.RUNNING and stuck.term == state.term
    if state.leading is not None and runs_still and not (state.leaving or rules.paused):
        actions.stop_probing(state)
        name = rules.identity.controllee
        actions.end_hung(state, logged(Kind.STUCK, scheduler=name, because=stuck.because))


def waits_to_start(state: State) -> bool:
    """Whether a leader waits for a start. A start under way meets the leftover process, too."""
    starts = state.controllee.state is ControlleeState.STARTING
    return state.leading is not None and (state.restart_at is not None or starts)


def on_controllee(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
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
    """Whether `term` is our present leadership, or the one whose process tree it took over."""
    assert state.leading is not None
    same_secret = any(
        entry.leadership == Leadership(term, rules.me)
        and entry.secret_hash == state.leading.secret_hash
        for entry in state.known
    )
    return term == state.term or same_secret


def on_running(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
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
    """The process tree is dead, and this leadership can never start another."""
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
    if probe:  # Cancelled last, so that the Resign leaves first.
        state.do(Cancel(probe))


def mark_stopped(rules: Rules, state: Draft) -> None:
    state.controllee = Controllee(rules.identity.controllee, restarts=state.controllee.restarts)


def broadcast_death_proof(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """We do not lead any more, but our voters may still be bound: free them."""
    if not event.secret:
        return
    proof = DeathProof(event.term, rules.me, event.secret)
    release(state, proof)
    state.send(rules.peers, Resign(proof, None, event.because or "its scheduler is verified dead"))


def ended_by_itself(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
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
    state.leading = leading = replace(leading, has_run=True)
    actions.run_post_stop(rules, state, Cause.RESTART)
    mark_stopped(rules, state)
    if leading.stays_stopped:
        state.leading = replace(leading, restarting=False)
    elif planned:
        state.restart_at = state.now
    elif rules.paused and state.now < leading.deadline:
        wait_for_resume(rules, state)
    elif event.lacks_state and not leading.lacked:
        # The state was gone: the program is not at fault. The replication daemon must look first.
        state.leading = replace(leading, lacked=True, permit=Permit.NONE)
        state.restart_at = state.now
    elif leading.deadline <= state.now:  # Killed at the deadline; our authority came back since.
        actions.start_after(state, rules.heartbeat_ms)
    else:
        start_again(rules, state, because)


def start_again(rules: Rules, state: Draft, because: str) -> None:
    """Restart the scheduler: the first time at once, then after a pause. Resign at the limit."""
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
    """The pool is paused: whoever works on the scheduler has ended it."""
    name = rules.identity.controllee
    mark_stopped(rules, state)
    state.restart_at = None
    state.log(Kind.LEFT_STOPPED, scheduler=name)


def on_hold_changed(rules: Rules, state: Draft) -> None:
    """A pause has begun or ended. After it, the scheduler runs and is probed again."""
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
    """An administrator may have worked on the state files meanwhile."""
    allow_restart(state)
    state.restart_at = state.now


def allow_restart(state: Draft) -> None:
    """Let the scheduler start again, with a new permit, once an operator's stop has ended it."""
    assert state.leading is not None
    state.leading = replace(state.leading, permit=Permit.NONE, stays_stopped=False)


def backoff_ms(restart_number: int) -> int:
    if restart_number == 1:
        return 0
    return min(RESTART_LONGEST_MS, RESTART_SECOND_MS << (restart_number - 2))


def restart_due(state: State) -> Millis | None:
    """When to restart the scheduler, but not before HAD_POST_STOP of its end is over."""
    return None if actions.is_pending(state, ActionKind.POST_STOP) else state.restart_at


def restart(rules: Rules, state: Draft) -> None:
    """Restart the scheduler in the same term when the time has come and authority allows it."""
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
    """Every exec has failed so far. Only a new leadership fetches another member's state.

    Example, mode none: cm2 is cut off and cannot start. Meanwhile cm3 leads and writes. The network
    heals, and cm2 stays leader. Its next start must not replace what cm3 wrote.
    """
    state.leading = replace(leading, started=False)  # So there is no last state to hand over.
    why = "its scheduler has not run, and another member has a newer state"
    begin_resign(rules, state, ResignState(start_gate.successor(rules, state), Cause.UNFIT, why))


def resign_unfit(rules: Rules, state: Draft, because: str) -> None:
    """Resign in favour of a fit member and stay away for the cooldown. If nobody else could lead,
    go on trying: a cooldown would only keep the pool without a scheduler.
    """
    if rules.paused:
        wait_for_resume(rules, state)
    elif successor := start_gate.successor(rules, state):
        state.fitness = replace(state.fitness, controllee=because)
        resign_with_cooldown(rules, state, ResignState(successor, Cause.UNFIT, because))
    else:
        try_again(rules, state)


def try_again(rules: Rules, state: Draft) -> None:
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
    state.controllee = replace(state.controllee, state=ControlleeState.STOP_FAILED)
    stuck = logged(Kind.STOP_FAILED, because=event.because)
    state.emit(stuck, warning=True)
    if state.role is Role.ELECTION:
        to_passive(rules, state, Cause.UNFIT, stuck)


# --- A restart by an operator ---


def on_restart(rules: Rules, state: Draft, asked: Restart) -> None:
    """End the scheduler, after HAD_PRE_STOP, and start it again in the same leadership. One that
    waits for its next restart is started now.
    """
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
    """End the scheduler, or call off the start that it waits for. The leadership goes on."""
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
    """Whether `on_stop` is obeyed now. A start or a stop that is under way must be over first."""
    if state.leading is None or state.leaving:
        return False
    if state.controllee.state is ControlleeState.RUNNING:
        return not state.leading.restarting
    return state.controllee.state is ControlleeState.STOPPED or state.gate.run is not None


def begin_to_end(rules: Rules, state: Draft) -> None:
    if ActionKind.PRE_STOP in rules.actions:
        actions.ask(rules, state, ActionKind.PRE_STOP, Cause.RESTART, (rules.me, rules.me))
    else:
        end_for_restart(state)


def restart_refusal(rules: Rules, state: State) -> str:
    """Why the scheduler cannot be restarted here now; "" = it can."""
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
    """Whether the scheduler is being ended only because an operator wants it restarted.

    HAD_PRE_STOP may end it by the scheduler's own command, before the supervisor is told to.
    """
    restarting = state.leading is not None and state.leading.restarting
    stopping = state.controllee.state is ControlleeState.STOPPING
    in_hook = actions.is_pending(state, ActionKind.PRE_STOP)
    return restarting and (stopping or in_hook) and not state.check.hung


# --- The disk and the cooldown ---


def on_persist_failed(rules: Rules, state: Draft, failed: PersistFailed) -> None:
    """The member is unfit at once and cannot vote. A leader goes on."""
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
    state.durable = max(state.durable, serial)
    if state.fitness.store:
        state.fitness = replace(state.fitness, store="")
        state.log(Kind.DISK_WORKS)


def recover(state: Draft) -> None:
    """After the cooldown, the member is fit again. After a disk failure, try to write again."""
    if state.fitness.until is not None and state.now >= state.fitness.until:
        cooldown.end(state)
        state.log(Kind.COOLDOWN_OVER)
    if state.fitness.store and state.now >= state.fitness.store_retry_at:
        state.fitness = replace(state.fitness, store_retry_at=Millis(state.now + STORE_RETRY_MS))
        state.persist(state.record)


def on_retry(rules: Rules, state: Draft, asked: Retry) -> None:
    """Forget failures and cooldown. A leader that waits for the next restart of its scheduler
    restarts it now; a state directory that took no writes is tried now.
    """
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
    """The hook ended, and its result still matters."""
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
    """HAD_PRE_START is over: start the scheduler, unless the hook vetoed that."""
    if ran.outcome is not Outcome.DONE:
        resign_unfit(rules, state, f"vetoed by HAD_PRE_START: {ran.because}")
    else:
        start_gate.after_hook(rules, state)


def after_pre_stop(state: Draft) -> None:
    """HAD_PRE_STOP is over: end the scheduler, whatever the hook said."""
    runs_still = state.controllee.state is ControlleeState.RUNNING
    if state.leaving:
        state.do(EndLeadership(state.term, kill=False, because=state.leaving.because))
    elif state.leading and state.leading.restarting and runs_still:
        end_for_restart(state)


def on_fenced(rules: Rules, state: Draft, asking: Candidacy, ran: ActionFinished) -> None:
    """If the silent leader is fenced, ask all again and stand. If not, try again later."""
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
# 1. The state is ready: run HAD_PRE_START, then start. It is not ready: resign in favour of a
#    member that could start with the newest state, once per cooldown; if there is none, try
#    again.
# 2. A leader whose scheduler has run does not resign for a silent daemon: its own files are the
#    newest state.
# 3. If the last copy fails, this is logged and delays nothing. The next leader fetches what it
#    lacks. If it cannot, it refuses to start or warns (replication/unflushed.py).

PREPARE_AGAIN_MS = 3_000


def on_prepare_finished(rules: Rules, state: Draft, run: Run, ran: ActionFinished) -> None:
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
    """Do not start. Resign if another member could start; otherwise try again."""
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
    state.gate = Gate(flushed=True)
    if ran.outcome is Outcome.DONE:
        version = state.replica.version if state.replica else None
        successor = run.new or "another member"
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
    """The replication daemon reports on our copy of the state."""
    old, new = state.replica, changed.replica
    if old is None:
        return  # Replication is not configured.
    state.replica, state.hears_replication = new, not changed.silent
    # A silent daemon's lag goes on from its last report: 2 s at 10.0 is 5 s at 13.0. If it was 0,
    # the client has put in the length of the silence, and that counts from now.
    if not (changed.silent and old.lag_ms):
        state.replica_at = state.now
    state.silent_when_ready = changed.silent and (old.ready or state.silent_when_ready)
    if new.problem != old.problem:
        state.report_due = state.now
        if new.problem:
            state.warn(Kind.COPY_UNWELL, problem=new.problem)
        else:
            state.log(Kind.COPY_WELL, version=str(new.version or "none yet"))
    news = (new.version, new.ready, new.problem) != (old.version, old.ready, old.problem)
    if news and state.gate.retry_at is not None:
        # Repeat a failed preparation at once: what it lacked may be there now.
        state.gate = replace(state.gate, retry_at=state.now)
    caught_up(rules, state, new)


def caught_up(rules: Rules, state: Draft, mine: Replica) -> None:
    """A member that lacked the newest state has it now: it is fit before its cooldown is over."""
    fitness = state.fitness
    lacks = mine.problem or not mine.ready or start_gate.missing_version(rules, state, mine)
    if not fitness.state or lacks:
        return
    until = fitness.until if fitness.controllee else None
    state.fitness, state.report_due = replace(fitness, state="", until=until), state.now
    state.log(Kind.CAUGHT_UP)
