"""Judges whether a scheduler could start on this head node's files now, and if not, why.

HAD gets the verdict in every report of the replication daemon. A problem makes the head node unfit,
so that it does not become the leader. If the copy is ready, HAD may start the scheduler without any
further work on the files (prepare.py).
"""

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication import (
    first_state,
    lag,
    last_writes,
    late_leader,
    lineages,
    provenance,
    terms,
    work,
)
from hadelect.core.replication.state import Activity, Peer, ReplicationRules, State
from hadelect.core.replication.versions import UNREPLICATED, StateMark, newer
from hadelect.core.reported_fault import NO_FAULT, ReportedFault
from hadelect.core.texts.pool_name import HADELECT


@frozen_struct
class CopyVerdict:
    """Whether a scheduler could start on the files here now.

    `ready` can be False although there is no problem, for example during the fetch of a version.
    """

    ready: bool
    problem: ReportedFault = NO_FAULT


NOT_YET = CopyVerdict(ready=False)


def verdict(rules: ReplicationRules, state: State) -> CopyVerdict:
    found = judge_start(rules, state)
    if not state.writes and (state.consent.loss or state.consent.empty):
        return CopyVerdict(found.ready)  # An operator knows the problem and wants a start.
    return found


def judge_start(rules: ReplicationRules, state: State) -> CopyVerdict:
    """Return the verdict, including a problem that `hadelect state accept` has accepted."""
    hopeless = state.job.failures >= work.TRIES
    if state.shares_with and not state.writes:
        return NOT_YET  # Prepare finds out whether the last leader wrote to these shared files.
    if state.writes and state.live.other_directory:
        problem = "another disk is at the place of the state, and its files are not the pool's"
        return CopyVerdict(False, ReportedFault(FaultName.OTHER_DISK, problem))
    if state.live.missing and not (hopeless and state.job.lacks_room):
        # The remedy is named only when nothing is left to try.
        hint = how_to_go_on(state) if hopeless or state.activity is Activity.WRITING else ""
        problem = f"the state is missing: {state.live.missing}{hint}"
        return CopyVerdict(False, ReportedFault(FaultName.STATE_MISSING, problem))
    if hopeless:
        trouble = f"{state.job.trouble}{how_to_go_on(state)}"
        problem = f"its copy of the state cannot be kept up to date: {trouble}"
        return CopyVerdict(state.activity is Activity.WRITING, not_updated(problem))
    if state.writes:
        ready = state.activity is Activity.WRITING or state.clean
        may_write = lineages.may_write(state, state.had.update.term)
        return CopyVerdict(
            ready, NO_FAULT if may_write else not_updated(later_state_problem(state))
        )
    return verdict_on_copy(rules, state)


def verdict_on_copy(rules: ReplicationRules, state: State) -> CopyVerdict:
    """Return the verdict for a standby, or for a new leader that has not started its scheduler."""
    if not state.live.scanned or provenance.has_unsaved_writes(state) or state.restoring:
        return NOT_YET
    # The verdict names no problem here, because a start repairs the files first.
    if is_written_by_stranger(rules, state):
        return NOT_YET
    lineage, holder = lineages.newest_reachable(rules, state)
    if holder is not None or any(peer.failures for peer in state.peers if is_needed(state, peer)):
        # If no other head node has taken over and our copy is recent enough, a failing fetch is not
        # reported as a problem. A problem would keep this head node from leading, too.
        lost = terms.is_abandoned(rules, state) and not lag.too_old(rules, state)
        return CopyVerdict(False, NO_FAULT if lost else not_updated(fetch_problem(state)))
    if last_writes.are_awaited(rules, state) or first_state.why_not_ours(rules, state):
        return NOT_YET  # Prepare says for whom the start waits.
    if state.held is None:  # A silent peer may have a state that we never had, or have lost.
        return CopyVerdict(may_start_without_copy(rules, state) and all_sure(rules, state))
    if lag.too_old(rules, state):
        lacks = newer(state.known, lineage.version if lineage else None)
        problem = too_old_problem(state, lacks=lacks) + too_old_remedy(state)
        return CopyVerdict(False, ReportedFault(FaultName.COPY_TOO_OLD, problem))
    heard = state.now >= state.began + rules.young_ms or all_sure(rules, state)
    heard = heard and late_leader.awaited(rules, state) is None
    return CopyVerdict(heard and not state.live.dirty and not terms.others_led_since(state))


def may_start_without_copy(rules: ReplicationRules, state: State) -> bool:
    """Return whether a head node without a version may start on its files, without consent.

    It may if no scheduler was ever started in the pool, or if the last scheduler ran on these very
    files. The daemon knows the latter from its own records, or from HAD if that scheduler ran
    without replication.
    """
    last, mark = state.terms.last_start, state.had.update.mark
    if state.known is not None:
        return False
    was_unreplicated = mark == StateMark(last, 0, UNREPLICATED) and rules.leads(last)
    return not terms.foreign_term(state) or (was_unreplicated and state.live.dirty)


def must_repair(state: State) -> bool:
    """Return whether the live files are missing, or have changes that may not become a version."""
    changed = state.live.dirty and not provenance.may_become_version(state)
    return state.held is not None and bool(changed or state.live.missing)


def why_unrepaired(state: State) -> str:
    """Return why the last work failed, if this standby's files differ from its version, or "".

    The lag does not show this fault, because it describes the held version, not the live files.
    """
    return state.job.trouble if state.live.dirty and not state.writes else ""


def is_written_by_stranger(rules: ReplicationRules, state: State) -> bool:
    """Return whether some other program has changed this standby's files after several repairs."""
    return not state.writes and state.live.dirty and work.saves_too_often(rules, state)


# --- The peers ---


def is_needed(state: State, peer: Peer) -> bool:
    """Return whether the peer has a newer version, or the version that is damaged here."""
    lineage = peer.advert.lineage if peer.advert else None
    mends = state.held_is_damaged and lineage == state.held
    return lineage is not None and (mends or newer(lineage.version, state.version))


def all_sure(rules: ReplicationRules, state: State) -> bool:
    """Return whether every peer is connected, and none is worth waiting for any longer."""
    return not any(not peer.up or has_not_answered(rules, state, peer, 0) for peer in state.peers)


def has_not_answered(rules: ReplicationRules, state: State, peer: Peer, ask: int) -> bool:
    """Return whether we still expect this peer to report its newest version, with all its writes.

    A silent peer is not worth waiting for. Only an advert that echoes at least `ask` is an answer,
    so with `ask` 0 an old advert will do.
    """
    if state.now - peer.heard_at >= rules.silent_ms:
        return False
    advert = peer.advert
    return advert is None or advert.echoes < ask or not advert.sure


# --- Problems and their remedies, in words ---


def not_updated(problem: str) -> ReportedFault:
    return ReportedFault(FaultName.COPY_NOT_UPDATED, problem) if problem else NO_FAULT


def later_state_problem(state: State) -> str:
    term = state.had.update.term
    return (
        f"its copy has version {state.version}, which is from a later term than {term}, so its"
        " changes are not replicated"
    )


def fetch_problem(state: State) -> str:
    """Return why the newest version cannot be fetched, or "" while a peer is still worth trying."""
    holders = [peer for peer in state.peers if is_needed(state, peer)]
    if any(peer.failures < work.TRIES for peer in holders):
        return ""
    names = ", ".join(peer.name for peer in holders)
    return f"the newest state cannot be fetched from {names}: {holders[0].because}"


def too_old_problem(state: State, *, lacks: bool) -> str:
    """`lacks` means that a newer version is known, but no reachable peer has it."""
    if lag.is_other_state(state):
        return f"version {state.version} here is unrelated to the state that the pool last used"
    if lacks:
        return (
            f"the newer version {state.known} cannot be fetched, and version {state.version} here"
            " is too old"
        )
    return (
        f"version {state.version} here may be too old: its lag is unknown or above"
        " REPLICATION_MAX_LAG"
    )


def too_old_remedy(state: State) -> str:
    """Return advice to append to the problem, or "" while a leader can update the copy."""
    if state.writer.exists:
        return ""
    return (
        "; start the head node that has the newest state, or accept the loss on this one:"
        f" `{HADELECT} state accept --accept-loss --reason WHY`"
    )


def how_to_go_on(state: State) -> str:
    """Return advice to append to a message about missing or damaged files, or ""."""
    if state.live.missing and state.activity is Activity.WRITING:
        whole = state.job.whole or state.version
        return f"; `{HADELECT} state restore {whole} --reason WHY` brings it back"
    if state.live.missing:
        return f"; bring it back, or `{HADELECT} state accept --accept-empty-state --reason WHY`"
    if state.held_is_damaged and must_repair(state):
        if state.live.other_directory:
            return "; mount the disk of the state again"
        return (
            f"; start a head node that has {state.version}, or take the files here:"
            f" `{HADELECT} state adopt --reason WHY`"
        )
    return ""
