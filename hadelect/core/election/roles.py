"""Changes a member's role. Every change goes through `change_role`, which guarantees three things.

1. A leader that stops leading kills its scheduler, unless the scheduler is already verified dead.
2. A candidate that has asked for votes and then stops tells the voters that they are free.
3. A former leader has no secret for a next term until the supervisor provides one.
"""

from hadelect.core.effects import Cancel, Emit, EndLeadership
from hadelect.core.messages import Withdraw
from hadelect.core.scheduler import actions, start_gate
from hadelect.core.state import Draft, Gate, Phase
from hadelect.core.texts.log_events import LogEvent
from hadelect.core.vocabulary import Cause, Millis, Role, Rules

# If a leader loses its role for one of these causes, the log line is a warning.
ALARMING = (Cause.LOST_AUTHORITY, Cause.SPLIT_BRAIN, Cause.UNFIT)


def change_role(rules: Rules, state: Draft, role: Role, cause: Cause, event: LogEvent) -> None:
    """Give this member a new role, clean up after the old role, and log the change."""
    was = state.role
    state.role, state.since = role, state.now
    if was is Role.LEADER and role is not Role.LEADER:
        event = with_end_of_scheduler(state, event)
        leave_leader(rules, state, str(event))
    if was is Role.ELECTION and role is not Role.ELECTION:
        if role is not Role.LEADER:
            withdraw(rules, state)
        state.candidacy = None
    alarms = was is Role.LEADER and cause in ALARMING
    state.do(Emit(role, state.term, event, cause, was, warning=alarms))


def with_end_of_scheduler(state: Draft, event: LogEvent) -> LogEvent:
    """Add how long ago the scheduler ended, if this leader could not finish its resignation."""
    if state.leaving is None or state.leaving.ended_at is None:
        return event
    return LogEvent(event.kind, (*event.fields, ("ended_ms", state.now - state.leaving.ended_at)))


def leave_leader(rules: Rules, state: Draft, because: str) -> None:
    """End this member's leadership: kill the scheduler, and cancel all that the leader began."""
    leading = state.leading
    assert leading is not None
    if not leading.closed:
        state.do(EndLeadership(state.term, kill=True, because=because))
        actions.mark_stopping(state)
        state.is_stop_cut_short = state.leaving is not None or leading.restarting
        state.secret_hash = ""
    if leading.change and leading.change.command:
        state.answer_unknown(leading.change.command, because)
    if state.leaving and state.leaving.command:
        state.answer_unknown(state.leaving.command, because)
    actions.stop_probing(state)
    actions.cancel_hooks(state)
    start_gate.cancel(state)
    state.leading = state.leaving = state.leader = state.restart_at = None
    state.gate, state.exits = Gate(), ()
    state.report_due = state.now
    state.patience_until = Millis(state.now + rules.lease_ms)


def withdraw(rules: Rules, state: Draft) -> None:
    """End this member's candidacy: free its voters, and cancel its fence command."""
    candidacy = state.candidacy
    assert candidacy is not None
    if candidacy.phase is Phase.VOTE:
        state.send(rules.peers, Withdraw(candidacy.term))
    if candidacy.fence_id:
        state.do(Cancel(candidacy.fence_id))


def to_passive(rules: Rules, state: Draft, cause: Cause, event: LogEvent) -> None:
    """Make a candidate or a leader a standby (role PASSIVE), and drop any planned candidacy."""
    state.wanted = state.stand_at = None
    if state.role not in (Role.PASSIVE, Role.PRE):
        change_role(rules, state, Role.PASSIVE, cause, event)


def wait_again(state: Draft, until: Millis) -> None:
    state.wanted = state.stand_at = None
    state.patience_until = until
