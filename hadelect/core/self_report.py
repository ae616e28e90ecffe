"""What a member reports about itself to its peers, with a name for each of its faults."""

from collections.abc import Iterator
from itertools import zip_longest

from hadelect.core.fault_names import FaultName, with_subject
from hadelect.core.messages import PeerState
from hadelect.core.queries.blockers import denial_to_anybody
from hadelect.core.queries.copies import copy_for_peers, copy_now
from hadelect.core.queries.fitness import (
    declines,
    is_drained,
    lacks_state,
    lock_trouble,
    unfit_because,
    unready_because,
)
from hadelect.core.queries.leases import (
    is_vote_embargoed,
    leader_lives,
    lock_of_leader,
    longest_lease,
)
from hadelect.core.queries.misfits import (
    clone_refusal,
    incompatibility_in_words,
    is_calling,
    unverified_peer,
)
from hadelect.core.queries.mode import mode_is_confirmed, mode_trouble
from hadelect.core.queries.own_scheduler import why_stopped
from hadelect.core.queries.peers import reached
from hadelect.core.queries.terms import known_term, led_term
from hadelect.core.state import LeaderState, State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import stranger
from hadelect.core.vocabulary import (
    NO_CONFIG,
    NO_MODE,
    NO_TERM,
    ControlleeState,
    Millis,
    Role,
    Rules,
    VoteDenial,
)

Named = tuple[str, str]  # The name of a fault, and its sentence.

NOT_UP = (ControlleeState.STOPPED, ControlleeState.STARTING)
# After repeated exits, a scheduler that runs again counts as failing for a while (`is_failing`).
# Each exit after the first adds PROOF_MS to that time, up to LONGEST_PROOF_MS.
PROOF_MS, LONGEST_PROOF_MS = 10_000, 60_000
# The texts for the fault GIVES_NO_VOTE. MUTE needs none, because `role` or `vote_embargoed` in the
# report already shows it.
DENIALS: dict[VoteDenial | None, str] = {
    VoteDenial.PROMISED: "its own scheduler may still be running",
    VoteDenial.INCOMPATIBLE: "an incompatible member might lead",
    VoteDenial.BLANK: "it has lost its election.record, and has not reached enough members since",
}


def peer_state_of(rules: Rules, state: State, now: Millis) -> PeerState:
    unfit = unfit_because(rules, state)
    leads = state.role is Role.LEADER
    live = leads or leader_lives(state, now)
    hears = reached(rules, state, now)
    unready = why_stopped(state) if leads else unready_because(state)
    faults = list(faults_of(rules, state, now, is_fit=not unfit))
    return PeerState(
        role=state.role,
        term=state.term,
        leader=state.leader if live else None,
        leader_heard_ms=Millis(
            0 if leads or not live else now - max(state.heard_at, state.told_at)
        ),
        known_term=known_term(state),
        never_saw_leader=led_term(state) == NO_TERM,
        vote_embargoed=is_vote_embargoed(rules, state, now),
        fit=not unfit,
        unfit_because=unfit,
        drained=is_drained(state),
        hears=hears,
        controllee=state.controllee,
        replica=copy_for_peers(copy_now(state, now), hears),
        led=led_term(state),
        longest_lease_ms=longest_lease(rules, state),
        config=state.record.config.id if state.record.config else NO_CONFIG,
        drained_because=state.record.drained_because,
        unready_because=unready,
        other_mode=state.durable < state.mode_serial
        or not (mode_is_confirmed(rules, state) or state.record.mode == NO_MODE),
        lock=lock_of_leader(rules, state) if rules.uses_lock else "",
        mark=state.record.mark,
        mark_is_stored=state.durable >= state.mark_serial,
        is_unable=state.fitness.is_unable,
        declines=declines(rules, state),
        has_made_way=state.fitness.has_made_way,
        twins=tuple([peer.name for peer in state.peers if peer.has_twin]),
        faults=tuple([text for _, text in faults]),
        service=state.service,
        killed_stop=state.killed_stop,
        unfit_name=unfit and str(unfit_name(rules, state, unfit)),
        unready_name=unready and str(unready_name(state)),
        fault_names=tuple([str(name) for name, _ in faults]),
    )


def unfit_name(rules: Rules, state: State, because: str) -> str:
    """Return the FaultName for `because`, which is the result of `unfit_because`.

    Return "" if the member is unfit because it is a witness, or because of another member's hold.
    """
    if mode_trouble(rules, state):
        return FaultName.MODE_UNCONFIRMED
    if rules.witness or (rules.hold and not rules.holds):
        return ""
    fitness, copy = state.fitness, state.replica
    inactive = FaultName.DEACTIVATED if fitness.is_deactivated else FaultName.WAITS_FOR_CUT_OVER
    names = {
        stranger(rules.me): FaultName.NOT_A_MEMBER,
        fitness.leftover: FaultName.STOP_FAILED,
        fitness.store: FaultName.STATE_DIR_FAILS,
        fitness.foreign: FaultName.FOREIGN_SCHEDULER,
        fitness.program: FaultName.RESTART_PENDING,
        fitness.inactive: inactive,
        fitness.state: FaultName.START_REFUSED,
        clone_refusal(rules, state): FaultName.TWO_MACHINES_ONE_NAME,
        lacks_state(rules, state): FaultName.STATE_MISSING,
        lock_trouble(rules, state) if rules.uses_lock else "": FaultName.LOCK_OUT_OF_REACH,
        copy.problem if copy else "": copy.problem_name if copy else "",
        incompatibility_in_words(rules, state): FaultName.INCOMPATIBLE_MEMBER,
        unverified_peer(rules, state): FaultName.OTHER_POOL,
    }
    if because in names:
        return names[because]
    if fitness.controllee:
        return FaultName.SCHEDULER_EXITS
    is_stuck = state.controllee.state is ControlleeState.STOP_FAILED
    return FaultName.STOP_FAILED if is_stuck else FaultName.MEMBER_STARTING


def unready_name(state: State) -> str:
    fitness = state.fitness
    if fitness.unready:
        return fitness.unready_name
    return FaultName.COOLDOWN if fitness.trouble else FaultName.COPY_WARNING


def faults_of(rules: Rules, state: State, now: Millis, *, is_fit: bool) -> Iterator[Named]:
    """Yield the faults that degrade the pool, apart from why a head node is unfit or not ready."""
    for peer in state.peers:
        if peer.twin and peer.twin.is_sure and is_calling(rules, peer, now):
            yield with_subject(FaultName.TWO_MACHINES_ONE_NAME, peer.name), peer.twin.because
    if service := state.service:
        yield from zip_longest(service.fault_names, service.faults, fillvalue="")
    fitness, me = state.fitness, rules.me
    if state.leading:
        yield from leaders_faults(rules, state, state.leading, now)
    elif is_fit or rules.witness:
        why = fitness.store or DENIALS.get(denial_to_anybody(rules, state, now))
        if why and rules.counts_votes and not rules.uses_lock:
            yield FaultName.GIVES_NO_VOTE, f"{me} would give no vote if the leader failed: {why}"
    if fitness.foreign and rules.never_leads:
        yield FaultName.FOREIGN_SCHEDULER, f"on {me}: {fitness.foreign}"
    if fitness.inactive and rules.never_leads:
        yield FaultName.DEACTIVATED, f"{me} gives no vote: {fitness.inactive}"


def is_failing(state: State, now: Millis) -> bool:
    """Return whether the scheduler is down, or has not run for long after repeated exits."""
    proof_ms = min(PROOF_MS * (len(state.exits) - 1), LONGEST_PROOF_MS)
    is_unproven = proof_ms > 0 and now < state.exits[-1] + proof_ms
    return state.controllee.state in NOT_UP or is_unproven


def leaders_faults(
    rules: Rules, state: State, leading: LeaderState, now: Millis
) -> Iterator[Named]:
    fitness, me, scheduler = state.fitness, rules.me, rules.identity.controllee
    if state.gate.because:
        yield FaultName.START_REFUSED, f"{scheduler} does not start on {me}: {state.gate.because}"
    elif leading.failure and not state.leaving and is_failing(state, now):
        yield FaultName.SCHEDULER_EXITS, f"{scheduler} has failed on {me}: {leading.failure}"
    if fitness.is_unable and not why_stopped(state):
        text = f"{me} leads, but its scheduler cannot serve users there: {fitness.unready}"
        yield FaultName.LEADER_CANNOT_SERVE, text
    for peer in state.peers if fitness.unready and fitness.has_made_way else ():
        if peer.peer_state and peer.peer_state.has_made_way:
            text = (
                f"the scheduler stays on {me}, because {peer.name} had trouble as leader, too;"
                f" once that is repaired: `{HADELECT} retry {peer.name}`"
            )
            yield with_subject(FaultName.COOLDOWN, peer.name), text
