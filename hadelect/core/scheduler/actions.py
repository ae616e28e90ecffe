"""Decides when the hooks, the health probe and the fence command run.

Also gives the orders that start and stop the scheduler between the hooks.
"""

from hadelect.core.effects import Cancel, EndLeadership, EndRun, Run, Start
from hadelect.core.events import ActionFinished
from hadelect.core.frozen import replace
from hadelect.core.queries.peers import reaches
from hadelect.core.state import Candidacy, Check, Draft, PeerView, Permit, Phase, ResignState, State
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.vocabulary import (
    NO_TERM,
    OF_STATE,
    PLANNED,
    ActionKind,
    Cause,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Outcome,
    Role,
    Rules,
    Term,
)

# --- Hooks: which one runs when, and what waits for it ---
#
# 1. Hooks run in order, one at a time. A hook delays only the start or stop that it belongs to. It
#    never delays an Alive, a deadline or a vote.
# 2. HAD_PRE_START runs before every start. HAD_POST_STOP runs afterwards when the scheduler has
#    ended, and also if HAD_PRE_START has vetoed the start. Both hooks must tolerate a second run.
# 3. When the scheduler must be killed, at its deadline or at the end of the lease, nothing is
#    waited for, and HAD_PRE_STOP does not run. The hooks of a start or a planned stop are
#    cancelled, and HAD_POST_STOP follows.
# 4. If no hook is configured, the functions here add no delay.

# These actions belong to a start or a planned stop, and are cancelled when the leadership ends.
OF_A_LEADERSHIP = (
    ActionKind.PRE_START,
    ActionKind.POST_START,
    ActionKind.PRE_STOP,
    ActionKind.COMPARE_STATE,
)


def ask(
    rules: Rules,
    state: Draft,
    action: ActionKind,
    cause: Cause,
    change: tuple[Name | None, Name | None] = (None, None),
) -> None:
    """Queue the hook `action` if it is configured. `change` is the old and the new leader."""
    if action in rules.actions:
        enqueue(state, Run(state.next_run_id(), action, state.term, cause, *change))


def enqueue(state: Draft, run: Run) -> None:
    """Add a hook to the queue, ahead of a waiting HAD_ON_LEADER_CHANGE."""
    waiting = sorted((*state.hooks.waiting, run), key=is_notification)
    state.hooks = replace(state.hooks, waiting=tuple(waiting))
    begin_next(state)


def is_notification(run: Run) -> bool:
    return run.action is ActionKind.ON_LEADER_CHANGE


def begin_next(state: Draft) -> None:
    hooks = state.hooks
    if hooks.running or not hooks.waiting:
        return
    first, *rest = hooks.waiting
    state.hooks = replace(hooks, running=first, unwanted=False, waiting=tuple(rest))
    state.do(first)


def is_pending(state: State, action: ActionKind) -> bool:
    hooks = state.hooks
    runs = hooks.running is not None and hooks.running.action is action
    return runs or any(run.action is action for run in hooks.waiting)


def cancel_hooks(state: Draft) -> None:
    """Cancel the waiting and running hooks that belong to a start or to a planned stop."""
    hooks, running = state.hooks, state.hooks.running
    waiting = tuple(run for run in hooks.waiting if run.action not in OF_A_LEADERSHIP)
    state.hooks = replace(hooks, waiting=waiting)
    if running and running.action in OF_A_LEADERSHIP and not hooks.unwanted:
        state.hooks = replace(state.hooks, unwanted=True)
        state.do(Cancel(running.id))
        # The replication daemon does not answer a cancelled request.
        if running.action in OF_STATE:
            state.hooks = replace(state.hooks, running=None, unwanted=False)
            begin_next(state)


# --- Hooks around the scheduler's start and stop ---


def begin_start(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> bool:
    """Run HAD_PRE_START if it is configured, and return whether the start must wait for it.

    From here on, HAD_POST_STOP must run later, even if the scheduler never starts.
    """
    state.hooks = replace(state.hooks, undo=ActionKind.POST_STOP in rules.actions)
    ask(rules, state, ActionKind.PRE_START, cause, (old, rules.me))
    return ActionKind.PRE_START in rules.actions


def start_now(rules: Rules, state: Draft) -> None:
    """Have the supervisor start the scheduler, if the leader's lease still allows a start.

    The hooks before the start may have taken long.
    """
    leading = state.leading
    assert leading is not None
    if leading.deadline <= state.now:
        start_after(state, rules.heartbeat_ms)  # The lease may have been renewed by then.
        state.controllee = replace(state.controllee, state=ControlleeState.STOPPED)
        return
    state.leading = replace(leading, started=True, exec_failed=False)
    state.do(Start(state.term, leading.deadline))


def start_after(state: Draft, wait_ms: int) -> None:
    """Set the time of the scheduler's next start to `wait_ms` from now.

    After a wait, the leader asks its replication daemon again whether the scheduler may start.
    Example: the scheduler on cm1 crashes again at 10:00:00, and its restart has to wait. At
    10:00:05, an administrator copies a backup over its files. If the old permit were still valid,
    the backup could pass for the scheduler's own writes. It would replace the state on all head
    nodes, and none would make a saved copy first.
    """
    leading = state.leading
    assert leading is not None
    state.restart_at = Millis(state.now + wait_ms)
    if wait_ms and leading.permit is Permit.GIVEN:
        state.leading = replace(leading, permit=Permit.LAPSED if leading.started else Permit.NONE)


def stop(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Begin the orderly stop of the scheduler for a leader that resigns.

    In a planned move, the replication daemon first checks the state files for changes, while the
    scheduler still serves users. For a long job queue, that takes a second. If the replication
    daemon is down, HAD starts a temporary one during this step, too.
    """
    runs = state.controllee.state is ControlleeState.RUNNING
    cancel_hooks(state)
    mark_stopping(state)
    is_copied = state.replica is not None
    if runs and is_copied and leaving.cause in PLANNED and state.hooks.running is None:
        run = Run(state.next_run_id(), ActionKind.COMPARE_STATE, state.term, leaving.cause)
        enqueue(state, run)
    else:
        stop_after_comparison(rules, state, leaving, runs=runs)


def stop_after_comparison(rules: Rules, state: Draft, leaving: ResignState, *, runs: bool) -> None:
    """Run HAD_PRE_STOP for a leader that resigns, or else stop its scheduler at once."""
    if runs and ActionKind.PRE_STOP in rules.actions:
        ask(rules, state, ActionKind.PRE_STOP, leaving.cause, (rules.me, leaving.successor))
    else:
        state.do(EndLeadership(state.term, kill=False, because=leaving.because))


def mark_stopping(state: Draft) -> None:
    """Set the scheduler's state to STOPPING, unless it is STOP_FAILED, which must stay visible."""
    if state.controllee.state is not ControlleeState.STOP_FAILED:
        state.controllee = replace(state.controllee, state=ControlleeState.STOPPING)


def run_post_stop(
    rules: Rules, state: Draft, cause: Cause, new: Name | None = None, of: Term = NO_TERM
) -> None:
    """Run HAD_POST_STOP after the scheduler's end, unless it has already run since the last start.

    `new` is the next leader, if it is known. `of` is the term of the dead scheduler, if this member
    is in another term by now.

    Example: cm1 loses its lease of term 64 at 13 s, and follows cm2 in term 65 from 14 s on. Its
    killed scheduler is reported dead only at 15 s. The hook must get term 64. With `state.term`, it
    would have cm2's fencing token, and could undo what cm2's HAD_PRE_START has just set up.
    """
    if not state.hooks.undo:
        return
    cancel_hooks(state)
    state.hooks = replace(state.hooks, undo=False)
    if ActionKind.POST_STOP in rules.actions:
        term = of or state.term
        enqueue(state, Run(state.next_run_id(), ActionKind.POST_STOP, term, cause, rules.me, new))


def hooks_reloaded(rules: Rules, new: Rules, state: Draft) -> None:
    """Decide when the hooks that a reload from `rules` to `new` has added first run.

    A new HAD_ON_LEADER_CHANGE first runs at the next change of the leader. A new HAD_POST_STOP
    already runs when the present scheduler ends.
    """
    # A removed hook may stay in the queue, because HAD skips it when its turn comes.
    come = [action for action in new.actions if action not in rules.actions]
    if ActionKind.ON_LEADER_CHANGE in come:
        state.hooks = replace(state.hooks, announced=state.leader)
    if ActionKind.POST_STOP in come and state.controllee.state is not ControlleeState.STOPPED:
        state.hooks = replace(state.hooks, undo=True)


# --- HAD_ON_LEADER_CHANGE ---


def notify_of_leader(rules: Rules, state: Draft) -> None:
    """Run HAD_ON_LEADER_CHANGE if the leader has changed since the hook last ran.

    If several changes are waiting, the hook runs only for the last one. On the new leader itself,
    the hook runs after the scheduler's start, so that it does not delay HAD_POST_START.
    """
    hooks = state.hooks
    if state.leading and state.controllee.state is ControlleeState.STARTING:
        return
    new, old = state.leader, hooks.announced
    if ActionKind.ON_LEADER_CHANGE not in rules.actions or new is None or new == old:
        return
    late = [run for run in hooks.waiting if is_notification(run)]
    if late:
        old = late[0].old
    waiting = tuple(run for run in hooks.waiting if run not in late)
    state.hooks = replace(hooks, announced=new, waiting=waiting)
    cause = state.leading.cause if state.leading else Cause.FOLLOWS
    if cause is Cause.FOLLOWS and old is not None and hooks.farewell == old:
        cause = Cause.HANDOVER
    ask(rules, state, ActionKind.ON_LEADER_CHANGE, cause, (old, new))


# --- The health probe: a scheduler that hangs is treated like one that has exited ---
#
# 1. A probe that could not run says nothing about the scheduler. It is logged, and is no failure.
# 2. Until the first success, failures are ignored for `rules.start_grace_ms` after the start.
# 3. After enough failures in a row, the scheduler is stopped, and the leadership goes on. This
#    counts like any other exit: the leader restarts the scheduler, or hands over at the limit.


def start_probing(rules: Rules, state: Draft) -> None:
    if ActionKind.CHECK in rules.actions:
        state.check = Check(due=state.now, grace_until=Millis(state.now + rules.start_grace_ms))


def stop_probing(state: Draft) -> None:
    if state.check.id:
        state.do(Cancel(state.check.id))
    state.check = Check()


def check_reloaded(rules: Rules, new: Rules, state: Draft) -> None:
    """Adapt the scheduler's health probe to a reload from `rules` to `new`."""
    was, stays = ActionKind.CHECK in rules.actions, ActionKind.CHECK in new.actions
    if was and not stays:
        hung = state.check.hung  # A hung scheduler may still be stopping, and its reason is needed.
        stop_probing(state)
        state.check = Check(hung=hung)
        return
    if stays and not was and state.controllee.state is ControlleeState.RUNNING:
        start_probing(new, state)
    if new.check_digest != rules.check_digest:
        state.check = replace(state.check, failures=0, because="")
    if state.check.due is not None:
        soon = min(state.check.due, Millis(state.now + new.check_interval_ms))
        state.check = replace(state.check, due=soon)


def due(state: State) -> Millis | None:
    """Return when the next health probe of the scheduler begins, or None if none is planned now."""
    return None if state.check.id or state.leaving else state.check.due


def tick(state: Draft) -> None:
    """Run the scheduler's health probe if it is due."""
    at = due(state)
    if at is None or state.now < at:
        return
    assert state.leading is not None
    state.check = replace(state.check, id=state.next_run_id())
    state.do(Run(state.check.id, ActionKind.CHECK, state.term, state.leading.cause))


def on_checked(rules: Rules, state: Draft, ran: ActionFinished) -> None:
    """Count the failed health probes in a row, and stop the scheduler at <X>_CHECK_FAILURES."""
    name = rules.identity.controllee
    check = state.check = replace(
        state.check, id=0, due=Millis(state.now + rules.check_interval_ms)
    )
    if ran.outcome is Outcome.DONE:
        state.check = replace(check, passed=True, failures=0, because="")
        if check.because:
            state.log(Kind.PROBE_PASSED, scheduler=name)
    elif ran.outcome is Outcome.UNKNOWN:
        log_probe_trouble(state, logged(Kind.PROBE_UNKNOWN, scheduler=name, because=ran.because))
    elif check.passed or state.now >= check.grace_until:
        failures = check.failures + 1
        state.check = replace(check, failures=failures)
        log_probe_trouble(state, logged(Kind.PROBE_FAILED, scheduler=name, because=ran.because))
        if failures >= rules.check_failures and not state.leaving:
            end_hung(
                state, logged(Kind.HANGS, scheduler=name, failures=failures, because=ran.because)
            )


def log_probe_trouble(state: Draft, event: LogEvent) -> None:
    """Log a health probe that has not passed, unless the last probe had the same result."""
    if str(event) != state.check.because:
        state.check = replace(state.check, because=str(event))
        state.emit(event, warning=True)


def end_hung(state: Draft, hung: LogEvent) -> None:
    """Stop a scheduler that hangs. This member stays the leader."""
    state.controllee = replace(state.controllee, state=ControlleeState.STOPPING)
    state.check = Check(failures=state.check.failures, hung=str(hung))
    state.emit(hung, warning=True)
    state.do(EndRun(state.term, str(hung)))


# --- HAD_FENCE_COMMAND runs before a takeover from a silent leader, in mode none ---
#
# A silent leader may be alive, and in mode none only this command can make sure that it is not. The
# command is not needed if the end of the leadership is proven, or if the leader is heard again and
# runs no scheduler. Mode majority has no such command, because there the end of the lease has
# killed the scheduler.


def leader_to_fence(rules: Rules, state: State) -> Leadership | None:
    """Return the leadership for which HAD_FENCE_COMMAND must run before we take over, or None.

    It does not matter why this member became a candidate.
    """
    if ActionKind.FENCE not in rules.actions or state.leader not in rules.peers:
        return None
    assert state.leader is not None
    silent = Leadership(state.term, state.leader)
    over = silent in state.released or silent == state.fenced
    return None if over or is_back(rules, state.peer(silent.leader), state) else silent


def is_back(rules: Rules, peer: PeerView, state: State) -> bool:
    """Return whether a former leader is heard again as a standby that runs no scheduler."""
    peer_state = peer.peer_state
    if peer_state is None or not reaches(rules, peer, state.now):
        return False
    return (
        peer_state.role is Role.PASSIVE and peer_state.controllee.state is ControlleeState.STOPPED
    )


def fence_first(rules: Rules, state: Draft, candidacy: Candidacy, silent: Leadership) -> None:
    """Run HAD_FENCE_COMMAND for the silent leader, and let the election wait for its end."""
    number = state.next_run_id()
    state.candidacy = replace(
        candidacy, phase=Phase.FENCE, since=state.now, fence_id=number, silent=silent
    )
    state.do(Run(number, ActionKind.FENCE, silent.term, candidacy.cause, silent.leader, rules.me))
