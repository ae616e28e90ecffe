"""Handles the events that make a member fit or unfit, such as a leftover process or a bad disk."""

from hadelect.core.election.candidate import give_up
from hadelect.core.election.resign import begin_resign
from hadelect.core.election.roles import change_role, to_passive
from hadelect.core.events import (
    ActivationChanged,
    ForeignControllee,
    OrphanStillRunning,
    PersistFailed,
    ReadinessChanged,
    Retry,
    SupervisorReady,
)
from hadelect.core.frozen import replace
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler import actions, cooldown, start_gate
from hadelect.core.state import Draft, Phase, ResignState, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import ActionKind, Cause, ControlleeState, Millis, Role, Rules

STORE_RETRY_MS = 1_000
NO_PROGRAM = "it was started as a witness: put it into HAD_LIST in its file, and restart it"


def on_supervisor_ready(rules: Rules, state: Draft, ready: SupervisorReady) -> None:
    """Let this member take part in elections, as no process of an earlier scheduler is left."""
    state.secret_hash, state.report_due = ready.secret_hash, state.now
    program = "" if ready.has_program else NO_PROGRAM
    state.fitness = replace(state.fitness, leftover="", has_survivor=False, program=program)
    if state.role is Role.PRE:
        change_role(rules, state, Role.PASSIVE, Cause.BOOT, logged(Kind.READY))
        # The previous HAD may have exited without running HAD_POST_STOP.
        actions.ask(rules, state, ActionKind.POST_STOP, Cause.BOOT)


def on_leftover(rules: Rules, state: Draft, stuck: OrphanStillRunning) -> None:
    """Make this member unfit, because a process of an earlier scheduler may still run here."""
    event = logged(Kind.LEFTOVER_RUNS, because=stuck.because)
    if state.fitness.leftover == str(event):
        return
    state.fitness = replace(state.fitness, leftover=str(event), has_survivor=stuck.has_survived)
    state.report_due = state.now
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
    unready = ReportedFault(asked.name, asked.because)
    fitness = replace(state.fitness, unready=unready, is_unable=asked.is_unable)
    if fitness == state.fitness:
        return
    state.fitness, state.report_due = fitness, state.now
    if asked.because:
        state.log(Kind.NOT_READY, because=asked.because)
    else:
        state.log(Kind.READY_TO_TAKE_OVER)


def waits_to_start(state: State) -> bool:
    starts = state.controllee.state is ControlleeState.STARTING
    return state.leading is not None and (state.restart_at is not None or starts)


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
        state.answer_unknown(
            leading.change.command, f"the change continues when this fault is repaired: {because}"
        )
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
    state.report_due = state.now  # Tell the peers at once that this member may be fit again.
    if left := unfit_because(rules, state):
        state.answer(asked.id, f"{rules.me} is not fit: {left}", ok=False)
    elif not forgets:
        state.answer(asked.id, f"{rules.me} had no failures", ok=True)
    else:
        state.log(Kind.FAILURES_FORGOTTEN, because=asked.because)
        text = (
            f"the failures of {rules.me} are forgotten, so it may lead again; `{HADELECT} status`"
            f" shows whether {rules.identity.controllee} goes on running"
        )
        state.answer(asked.id, text, ok=True)
