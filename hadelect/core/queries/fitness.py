"""Says why this member is unfit or not ready, and whether it is drained."""

from hadelect.core.fault_names import FaultName
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.misfits import clone_refusal, incompatibility_in_words, unverified_peer
from hadelect.core.queries.mode import mode_trouble
from hadelect.core.queries.peers import reaches
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.state import LONG_AGO, State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import held, stranger
from hadelect.core.vocabulary import LOCK, ControlleeState, Role, Rules


def unfit_because(rules: Rules, state: State) -> str:
    return why_unfit(rules, state).text


def why_unfit(rules: Rules, state: State) -> ReportedFault:
    return why_barred(rules, state) or why_cooling(rules, state) or why_waiting(rules, state)


def why_barred(rules: Rules, state: State) -> ReportedFault:
    """Return why the settings, or a fault on this machine, bar this member from leading."""
    if other_mode := mode_trouble(rules, state):
        return ReportedFault(FaultName.MODE_UNCONFIRMED, other_mode)
    # The next two reasons have no name, because nothing is wrong with this member.
    if rules.witness:
        return ReportedFault("", "a witness never leads")
    if rules.hold and not rules.holds:
        return ReportedFault("", held(rules.hold))
    if rules.never_leads:
        return ReportedFault(FaultName.NOT_A_MEMBER, stranger(rules.me))
    fitness = state.fitness
    if fitness.leftover:
        return ReportedFault(FaultName.STOP_FAILED, fitness.leftover)
    if fitness.store:
        return ReportedFault(FaultName.STATE_DIR_FAILS, fitness.store)
    if fitness.foreign:
        return ReportedFault(FaultName.FOREIGN_SCHEDULER, fitness.foreign)
    if fitness.program:
        return ReportedFault(FaultName.RESTART_PENDING, fitness.program)
    if fitness.inactive:
        name = FaultName.DEACTIVATED if fitness.is_deactivated else FaultName.WAITS_FOR_CUT_OVER
        return ReportedFault(name, fitness.inactive)
    return NO_FAULT


def why_cooling(rules: Rules, state: State) -> ReportedFault:
    """Return why this member is unfit during its cooldown."""
    fitness = state.fitness
    if fitness.controllee:
        text = f"{fitness.controllee}; once that is repaired: `{HADELECT} retry {rules.me}`"
        return ReportedFault(FaultName.SCHEDULER_EXITS, text)
    return ReportedFault(FaultName.START_REFUSED, fitness.state) if fitness.state else NO_FAULT


def why_waiting(rules: Rules, state: State) -> ReportedFault:
    """Return why this member cannot lead yet, if that reason may end by itself."""
    if state.controllee.state is ControlleeState.STOP_FAILED:
        return ReportedFault(FaultName.STOP_FAILED, "stop_failed: its scheduler cannot be killed")
    if state.role is Role.PRE:
        return ReportedFault(FaultName.MEMBER_STARTING, "not ready yet")
    if state.role is not Role.LEADER and not state.secret_hash:
        return ReportedFault(FaultName.MEMBER_STARTING, "the supervisor is not ready")
    if clone := clone_refusal(rules, state):
        return ReportedFault(FaultName.TWO_MACHINES_ONE_NAME, clone)
    if missing := lacks_state(rules, state):
        return ReportedFault(FaultName.STATE_MISSING, missing)
    if state.role is Role.LEADER:
        return NO_FAULT
    if rules.uses_lock and not rules.elects_itself and (lost := lock_trouble(rules, state)):
        return ReportedFault(FaultName.LOCK_OUT_OF_REACH, lost)
    if state.replica is not None and state.replica.problem:
        return state.replica.problem
    if incompatible := incompatibility_in_words(rules, state):
        return ReportedFault(FaultName.INCOMPATIBLE_MEMBER, incompatible)
    if unverified := unverified_peer(rules, state):
        return ReportedFault(FaultName.OTHER_POOL, unverified)
    return NO_FAULT


def declines(rules: Rules, state: State) -> bool:
    """Return whether a planned move to this member cannot succeed, so no leader should try it."""
    # A standby that is only being restarted does not decline, because it is worth waiting for.
    if state.ending and state.leading is not None:
        return True
    copy = state.replica
    refuses_state = copy is not None and bool(
        copy.hindrance or (copy.problem and state.hears_replication)
    )
    return refuses_state or state.fitness.is_unable or bool(why_barred(rules, state))


def is_drained(state: State) -> bool:
    """Return whether this member is drained, or is still deciding about an order to drain."""
    return state.record.drained or state.draining is not None


def lock_trouble(rules: Rules, state: State) -> str:
    """Return why this member could not take the lock of mode lock now."""
    lock = state.peer(LOCK)
    if not reaches(rules, lock, state.now):
        return lock.refused_because or "the file system with HAD_LOCK_FILE does not answer"
    if state.lock_is_copy:
        return (
            "HAD_LOCK_FILE is a copy that the leader does not renew: mount the shared file"
            " system; only if the shared lock is lost for ever, restart HAD"
        )
    hears_leader = state.heard_at > LONG_AGO and leader_lives(state, state.now)
    if lock.peer_state and hears_leader and lock.peer_state.term < state.term:
        return (
            f"HAD_LOCK_FILE does not show that {state.leader} leads: is it on the shared file"
            " system?"
        )
    return ""


def lacks_state(rules: Rules, state: State) -> str:
    """Return why the scheduler's state on the shared disk is missing on this machine.

    This is checked only in mode lock, on the holder of a pause or disable. The holder needs no
    lock, so nothing else shows that the shared disk is mounted.
    """
    return state.peer(LOCK).lacks_state if rules.uses_lock and rules.holds else ""


def why_unready(state: State) -> ReportedFault:
    """Return why this member is "not ready". Such a member leads only if no other head node can."""
    fitness = state.fitness
    if fitness.unready:
        return fitness.unready
    if fitness.trouble:
        return ReportedFault(FaultName.COOLDOWN, fitness.trouble)
    if state.replica is not None and state.replica.hindrance:
        return ReportedFault(FaultName.COPY_WARNING, "there is a warning about its state")
    return NO_FAULT
