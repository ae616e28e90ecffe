"""What a member reports about itself to its peers."""

from collections.abc import Iterator

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, PeerState
from hadelect.core.queries.blockers import denial_to_anybody
from hadelect.core.queries.copies import copy_for_peers, copy_now
from hadelect.core.queries.fitness import declines, is_drained, why_unfit, why_unready
from hadelect.core.queries.leases import (
    is_vote_embargoed,
    leader_lives,
    lock_of_leader,
    longest_lease,
)
from hadelect.core.queries.misfits import is_calling
from hadelect.core.queries.mode import mode_is_confirmed
from hadelect.core.queries.own_scheduler import why_stopped
from hadelect.core.queries.peers import reached
from hadelect.core.queries.primary import own_wait_ms
from hadelect.core.queries.stopping_voters import retains_voters
from hadelect.core.queries.terms import known_term, led_term
from hadelect.core.replication.versions import NO_MARK
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.state import LeaderState, State
from hadelect.core.texts.pool_name import HADELECT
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

NOT_UP = (ControlleeState.STOPPED, ControlleeState.STARTING)
# After repeated exits, a scheduler that runs again counts as failing for a while (`is_failing`).
# Each exit after the first adds PROOF_MS to that time, up to LONGEST_PROOF_MS.
PROOF_MS, LONGEST_PROOF_MS = 10_000, 60_000
# The texts for the fault GIVES_NO_VOTE. MUTE needs none, because `role` or `vote_embargoed` in the
# report already shows it.
DENIALS: dict[VoteDenial | None, str] = {
    VoteDenial.PROMISED: "its own scheduler may still be running",
    VoteDenial.INCOMPATIBLE: "an incompatible member might lead",
    VoteDenial.BLANK: "it has no election.record, and has not reached enough members yet",
}


def peer_state_of(rules: Rules, state: State, now: Millis) -> PeerState:
    unfit = why_unfit(rules, state)
    leads = state.role is Role.LEADER
    live = leads or leader_lives(state, now)
    hears = reached(rules, state, now)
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
        unfit=unfit,
        drained=is_drained(state),
        hears=hears,
        controllee=reported_scheduler(state),
        replica=copy_for_peers(copy_now(state, now), hears),
        led=led_term(state),
        longest_lease_ms=longest_lease(rules, state),
        config=state.record.config.id if state.record.config else NO_CONFIG,
        drained_because=state.record.drained_because,
        unready=why_stopped(state) if leads else why_unready(state),
        other_mode=state.durable < state.mode_serial
        or not (mode_is_confirmed(rules, state) or state.record.mode == NO_MODE),
        lock=lock_of_leader(rules, state) if rules.uses_lock else "",
        mark=state.record.mark or NO_MARK,
        mark_is_stored=state.durable >= state.mark_serial,
        is_unable=state.fitness.is_unable,
        declines=declines(rules, state),
        has_made_way=state.fitness.has_made_way,
        twins=tuple([peer.name for peer in state.peers if peer.has_twin]),
        faults=tuple(faults_of(rules, state, now, is_fit=not unfit)),
        service=state.service,
        killed_stop=state.killed_stop,
        primary_wait_ms=own_wait_ms(rules, state, now),
        is_ending=state.ending is not None,
        retains_voters=retains_voters(rules, state, now),
        left_early=state.record.left_early,
    )


def reported_scheduler(state: State) -> Controllee:
    """Return our scheduler, or the one from an earlier run of HAD that cannot be killed."""
    if state.fitness.has_survivor:
        return replace(state.controllee, state=ControlleeState.STOP_FAILED)
    return state.controllee


def faults_of(rules: Rules, state: State, now: Millis, *, is_fit: bool) -> Iterator[ReportedFault]:
    """Yield the faults that degrade the pool, apart from why a head node is unfit or not ready."""
    for peer in state.peers:
        if peer.twin and peer.twin.is_sure and is_calling(rules, peer, now):
            yield ReportedFault(FaultName.TWO_MACHINES_ONE_NAME, peer.twin.because, peer.name)
    if service := state.service:
        yield from service.faults
    fitness, me = state.fitness, rules.me
    if state.leading:
        yield from leaders_faults(rules, state, state.leading, now)
    elif is_fit or rules.witness:
        why = fitness.store or DENIALS.get(denial_to_anybody(rules, state, now))
        if why and rules.counts_votes and not rules.uses_lock:
            text = f"{me} would give no vote if the leader failed: {why}"
            yield ReportedFault(FaultName.GIVES_NO_VOTE, text)
    if fitness.foreign and rules.never_leads:
        yield ReportedFault(FaultName.FOREIGN_SCHEDULER, f"on {me}: {fitness.foreign}")
    if fitness.inactive and rules.never_leads:
        yield ReportedFault(FaultName.DEACTIVATED, f"{me} gives no vote: {fitness.inactive}")


def is_failing(state: State, now: Millis) -> bool:
    """Return whether the scheduler is down, or has not run for long after repeated exits."""
    proof_ms = min(PROOF_MS * (len(state.exits) - 1), LONGEST_PROOF_MS)
    is_unproven = proof_ms > 0 and now < state.exits[-1] + proof_ms
    return state.controllee.state in NOT_UP or is_unproven


def leaders_faults(
    rules: Rules, state: State, leading: LeaderState, now: Millis
) -> Iterator[ReportedFault]:
    fitness, me, scheduler = state.fitness, rules.me, rules.identity.controllee
    if state.gate.because:
        text = f"{scheduler} does not start on {me}: {state.gate.because}"
        yield ReportedFault(FaultName.START_REFUSED, text)
    elif leading.failure and not state.leaving and is_failing(state, now):
        text = f"{scheduler} has failed on {me}: {leading.failure}"
        yield ReportedFault(FaultName.SCHEDULER_EXITS, text)
    if fitness.is_unable and not why_stopped(state):
        why = fitness.unready
        is_restoring = why.name == FaultName.RESTORE_UNFINISHED  # Users are still served.
        text = f"{me} leads, but its scheduler cannot serve users there: {why.text}"
        yield why if is_restoring else ReportedFault(FaultName.LEADER_CANNOT_SERVE, text)
    for peer in state.peers if fitness.unready and fitness.has_made_way else ():
        if peer.peer_state and peer.peer_state.has_made_way:
            text = (
                f"the scheduler stays on {me}, because {peer.name} had trouble as leader, too;"
                f" once that is repaired: `{HADELECT} retry {peer.name}`"
            )
            yield ReportedFault(FaultName.COOLDOWN, text, peer.name)
