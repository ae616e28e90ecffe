"""Acts on the result of a hook, a probe or the fence command."""

from hadelect.core.effects import EndLeadership, Run
from hadelect.core.election import candidate
from hadelect.core.election.resign import continue_resign
from hadelect.core.election.roles import to_passive
from hadelect.core.events import ActionFinished
from hadelect.core.frozen import replace
from hadelect.core.scheduler import actions, start_gate
from hadelect.core.scheduler.lifecycle import resign_unfit
from hadelect.core.scheduler.replication_news import on_flush_finished, on_prepare_finished
from hadelect.core.scheduler.restart_orders import end_for_restart
from hadelect.core.state import Candidacy, Draft, Phase
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import ActionKind, Cause, ControlleeState, Outcome, Rules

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
