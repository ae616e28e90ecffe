"""Acts on the replication daemon's answers, and on its reports about our copy of the state."""

from hadelect.core.effects import Run
from hadelect.core.election.resign import continue_resign, unable_successor
from hadelect.core.events import ActionFinished, ReplicaChanged
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.replication.lag import FRESH_MS
from hadelect.core.replication.lag_limits import is_worse_than_crash
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler import start_gate
from hadelect.core.scheduler.lifecycle import resign_with_cooldown
from hadelect.core.scheduler.restart_orders import end_for_restart
from hadelect.core.state import Draft, Gate, Permit, ResignState
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import PLANNED, Cause, ControlleeState, Millis, Name, Outcome, Rules

# If our copy's lag grows by this much more than the time that has passed, the peers are told at
# once. It is half of the time between two reports of the replication daemon.
LAG_JUMP_MS = 500


# --- When the replication daemon has answered ---
#
# 1. If the state is ready, the leader runs HAD_PRE_START and starts the scheduler. If the state is
#    not ready, the leader hands over to a member that could start on the newest state, and begins a
#    cooldown. If there is no such member, the leader tries again.
# 2. A leader that has started its scheduler before does not resign because its replication daemon
#    is silent. Its own files are the newest state.
# 3. If copying the scheduler's last writes fails, that is logged and delays nothing. The next
#    leader fetches what it lacks. If it cannot, it waits (replication/last_writes.py), or warns
#    (replication/unflushed.py).

PREPARE_AGAIN_MS = 3_000
SHORT_FETCH_MS = 3_000  # Such a fetch is over before another leader could have started.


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
        state.gate = Gate()
        leave_state_to(rules, state, heir, str(event))
        return
    if ran.because != state.gate.because:
        state.emit(event, warning=True)
    again = Millis(state.now + PREPARE_AGAIN_MS)
    state.gate = replace(state.gate, run=run, retry_at=again, because=ran.because)


def make_way_for_newer_copy(rules: Rules, state: Draft, mine: Replica) -> None:
    """Hand over if our start waits for a long fetch, and another head node could start at once.

    Example: cm2 is seven minutes behind when the HAD of cm1 crashes. cm2 is elected, and needs
    three minutes to catch up. cm1 is back after 9 s, with the newest copy.
    """
    leading, gate = state.leading, state.gate
    assert leading is not None
    if gate.run is None or leading.started or leading.cause in PLANNED:
        return
    is_behind = is_worse_than_crash(mine.lag_ms) and start_gate.missing_version(rules, state, mine)
    heir = start_gate.member_able_to_start(rules, state, mine) if is_behind else None
    if heir is None or unable_successor(state, heir):
        return
    if gate.outdone_at is None:
        state.gate = replace(gate, outdone_at=state.now)
    elif state.now >= gate.outdone_at + SHORT_FETCH_MS:
        leave_state_to(rules, state, heir, start_gate.waits_for(rules, state, mine))


def leave_other_disk(rules: Rules, state: Draft, mine: Replica) -> None:
    """Stop a scheduler that writes to another disk than its state's, and go on from a version."""
    leading = state.leading
    assert leading is not None
    runs = state.controllee.state is ControlleeState.RUNNING and not leading.restarting
    if mine.problem.name != FaultName.OTHER_DISK or not runs or rules.paused:
        return
    if heir := start_gate.successor(rules, state):
        leave_state_to(rules, state, heir, mine.problem.text)
    else:
        state.leading = replace(leading, restarting=True, permit=Permit.NONE)
        end_for_restart(state, mine.problem.text)


def leave_state_to(rules: Rules, state: Draft, heir: Name, because: str) -> None:
    """Hand over, and stay unfit until our copy has caught up."""
    state.fitness = replace(state.fitness, state=because)
    resign_with_cooldown(rules, state, ResignState(heir, Cause.UNFIT, because))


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
    # The daemon's reports pile up while HAD is frozen. So we may just have sent the peers the lag
    # from an old report, and must correct it.
    if new.lag_ms > (old.lag_ms or FRESH_MS) + (state.now - state.replica_at) + LAG_JUMP_MS:
        state.report_due = state.now
    # While the daemon is silent, the lag grows from its last report: 2 s at 10.0 is 5 s at 13.0. If
    # that lag was 0, had/replication_client.py reports the length of the silence as the lag.
    if not (changed.silent and old.lag_ms):
        state.replica_at = state.now
    state.silent_when_ready = changed.silent and (old.ready or state.silent_when_ready)
    has_other_problem = new.problem.text != old.problem.text
    if has_other_problem or warned_of(new) != warned_of(old):
        state.report_due = state.now
    if has_other_problem:
        if new.problem:
            state.warn(Kind.COPY_UNWELL, problem=new.problem.text)
        else:
            state.log(Kind.COPY_WELL, version=str(new.version or "none yet"))
    news = has_other_problem or (new.version, new.ready) != (old.version, old.ready)
    if news and state.gate.retry_at is not None:
        # Repeat a failed preparation at once, because what it lacked may be there now.
        state.gate = replace(state.gate, retry_at=state.now)
    caught_up(rules, state, new)


def warned_of(copy: Replica) -> list[tuple[str, str]]:
    """Return what the warnings are about, without their texts, in which figures may change."""
    return [(one.name, one.subject) for one in copy.warnings if one.name]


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
