"""The administrator's commands: when the hooks, the health probe and the fence command run."""

from hadelect.core.effects import Cancel, EndLeadership, EndRun, Run, Start
from hadelect.core.events import ActionFinished
from hadelect.core.frozen import replace
from hadelect.core.queries import reaches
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
# 1. Hooks run in order, one at a time. A hook delays only the start or stop that it belongs to,
#    never an Alive, a deadline or a vote.
# 2. HAD_PRE_START runs before every start. HAD_POST_STOP runs after the end of all that
#    HAD_PRE_START began, even if that vetoed the start. Both must tolerate a second run.
# 3. A forced end (deadline, authority lost) waits for nothing and runs no HAD_PRE_STOP. Hooks of a
#    start or planned stop are cancelled; HAD_POST_STOP follows.
# 4. Without hooks, the functions here add nothing.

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
    """Run this hook, if it is configured. `change`: the leader before and after."""
    if action in rules.actions:
        enqueue(state, Run(state.next_run_id(), action, state.term, cause, *change))


def enqueue(state: Draft, run: Run) -> None:
    """Run a hook after those that run or wait already. Notifications wait for hooks that act."""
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
    """Cancel the hooks of a start or a planned stop, waiting or running."""
    hooks, running = state.hooks, state.hooks.running
    waiting = tuple(run for run in hooks.waiting if run.action not in OF_A_LEADERSHIP)
    state.hooks = replace(hooks, waiting=waiting)
    if running and running.action in OF_A_LEADERSHIP and not hooks.unwanted:
        state.hooks = replace(state.hooks, unwanted=True)
        state.do(Cancel(running.id))
        if running.action in OF_STATE:  # No answer comes, and no process has to end.
            state.hooks = replace(state.hooks, running=None, unwanted=False)
            begin_next(state)


# --- Hooks around the scheduler's start and stop ---


def begin_start(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> bool:
    """Run HAD_PRE_START if it is configured. Return whether the start must wait for it."""
    state.hooks = replace(state.hooks, undo=ActionKind.POST_STOP in rules.actions)
    ask(rules, state, ActionKind.PRE_START, cause, (old, rules.me))
    return ActionKind.PRE_START in rules.actions


def start_now(rules: Rules, state: Draft) -> None:
    """Start the scheduler if authority still allows it: earlier hooks may have taken long."""
    leading = state.leading
    assert leading is not None
    if leading.deadline <= state.now:
        start_after(state, rules.heartbeat_ms)  # Authority may be back by then.
        state.controllee = replace(state.controllee, state=ControlleeState.STOPPED)
        return
    state.leading = replace(leading, started=True)
    state.do(Start(state.term, leading.deadline))


def start_after(state: Draft, wait_ms: int) -> None:
    """Plan the next start. Whatever changes the state files until then is not the scheduler."""
    leading = state.leading
    assert leading is not None
    state.restart_at = Millis(state.now + wait_ms)
    if wait_ms and leading.permit is Permit.GIVEN:
        state.leading = replace(leading, permit=Permit.LAPSED if leading.started else Permit.NONE)


def stop(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Planned stop, after HAD_PRE_STOP if the scheduler runs.

    The files of a long queue take a second to compare. That comes first, while it still serves.
    So does the start of a stand-in for a replication daemon that is away.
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
    if runs and ActionKind.PRE_STOP in rules.actions:
        ask(rules, state, ActionKind.PRE_STOP, leaving.cause, (rules.me, leaving.successor))
    else:
        state.do(EndLeadership(state.term, kill=False, because=leaving.because))


def mark_stopping(state: Draft) -> None:
    """A scheduler that cannot be killed goes on saying so."""
    if state.controllee.state is not ControlleeState.STOP_FAILED:
        state.controllee = replace(state.controllee, state=ControlleeState.STOPPING)


def run_post_stop(
    rules: Rules, state: Draft, cause: Cause, new: Name | None = None, of: Term = NO_TERM
) -> None:
    """The process tree is dead: run HAD_POST_STOP if it is still due.

    `of`: the term of that tree, if another one is in force by now.
    """
    if not state.hooks.undo:
        return
    cancel_hooks(state)
    state.hooks = replace(state.hooks, undo=False)
    if ActionKind.POST_STOP in rules.actions:
        term = of or state.term
        enqueue(state, Run(state.next_run_id(), ActionKind.POST_STOP, term, cause, rules.me, new))


def hooks_reloaded(rules: Rules, new: Rules, state: Draft) -> None:
    """A new HAD_ON_LEADER_CHANGE is not told of the present leader. A new HAD_POST_STOP is due for
    a scheduler that already runs or starts. (A removed hook that still waits will do nothing.)
    """
    come = [action for action in new.actions if action not in rules.actions]
    if ActionKind.ON_LEADER_CHANGE in come:
        state.hooks = replace(state.hooks, announced=state.leader)
    if ActionKind.POST_STOP in come and state.controllee.state is not ControlleeState.STOPPED:
        state.hooks = replace(state.hooks, undo=True)


# --- HAD_ON_LEADER_CHANGE ---


def notify_of_leader(rules: Rules, state: Draft) -> None:
    """Tell the hook of a new leader; if several changes wait, only of the last.

    A new leader reports its own victory after the start: HAD_POST_START does not wait for that.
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


# --- The health probe: a scheduler that hangs counts as ended ---
#
# 1. A probe that could not run says nothing about the scheduler: it is logged and never counts.
# 2. Before the first success, failures within the start grace do not count.
# 3. After enough failures in a row, the process tree is ended and the leadership goes on. This
#    counts as an end like any other (restart with backoff, restart limit, unfit).


def start_probing(rules: Rules, state: Draft) -> None:
    """Begin to probe now, with a new start grace, if a probe is configured."""
    if ActionKind.CHECK in rules.actions:
        state.check = Check(due=state.now, grace_until=Millis(state.now + rules.start_grace_ms))


def stop_probing(state: Draft) -> None:
    """Stop probing, and cancel a probe that runs."""
    if state.check.id:
        state.do(Cancel(state.check.id))
    state.check = Check()


def check_reloaded(rules: Rules, new: Rules, state: Draft) -> None:
    """After a reload, a new probe gets the start grace before it counts, and a removed one is
    forgotten. If the probe's command changed, earlier failures do not count.
    """
    was, stays = ActionKind.CHECK in rules.actions, ActionKind.CHECK in new.actions
    if was and not stays:
        hung = state.check.hung  # A hung tree is still being ended for that reason.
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
    """When to begin the next probe; None = not at present."""
    return None if state.check.id or state.leaving else state.check.due


def tick(state: Draft) -> None:
    at = due(state)
    if at is None or state.now < at:
        return
    assert state.leading is not None
    state.check = replace(state.check, id=state.next_run_id())
    state.do(Run(state.check.id, ActionKind.CHECK, state.term, state.leading.cause))


def on_checked(rules: Rules, state: Draft, ran: ActionFinished) -> None:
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
    """Log the result if it changed."""
    if str(event) != state.check.because:
        state.check = replace(state.check, because=str(event))
        state.emit(event, warning=True)


def end_hung(state: Draft, hung: LogEvent) -> None:
    state.controllee = replace(state.controllee, state=ControlleeState.STOPPING)
    state.check = Check(failures=state.check.failures, hung=str(hung))
    state.emit(hung, warning=True)
    state.do(EndRun(state.term, str(hung)))


# --- HAD_FENCE_COMMAND: before taking over from a silent leader, in mode none ---
#
# A silent leader may be alive, and in mode none only this command can make sure that it is not. No
# command is needed if the end of the leadership is proven, or if the leader is heard again and runs
# nothing. Mode majority has no such command: there the lease has ended the scheduler.


def leader_to_fence(rules: Rules, state: State) -> Leadership | None:
    """The silent leadership that nothing has proven over, whatever the reason why we stand."""
    if ActionKind.FENCE not in rules.actions or state.leader not in rules.peers:
        return None
    assert state.leader is not None
    silent = Leadership(state.term, state.leader)
    over = silent in state.released or silent == state.fenced
    return None if over or is_back(rules, state.peer(silent.leader), state) else silent


def is_back(rules: Rules, peer: PeerView, state: State) -> bool:
    """Whether the peer has restarted and waits, with nothing left of its old scheduler."""
    peer_state = peer.peer_state
    if peer_state is None or not reaches(rules, peer, state.now):
        return False
    return (
        peer_state.role is Role.PASSIVE and peer_state.controllee.state is ControlleeState.STOPPED
    )


def fence_first(rules: Rules, state: Draft, candidacy: Candidacy, silent: Leadership) -> None:
    """All peers that we reach would vote for us: have the silent leader fenced first."""
    number = state.next_run_id()
    state.candidacy = replace(
        candidacy, phase=Phase.FENCE, since=state.now, fence_id=number, silent=silent
    )
    state.do(Run(number, ActionKind.FENCE, silent.term, candidacy.cause, silent.leader, rules.me))
