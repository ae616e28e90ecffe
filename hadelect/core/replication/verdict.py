"""The verdict says whether a scheduler could start on the live files now, and if not, why.

HAD hears the verdict in every report. A problem makes its member unfit to stand for leader. A copy
that is ready gets the permit to start without any further work (prepare.py).
"""

from hadelect.core.replication import lag, late_leader, lineages, provenance, terms, work
from hadelect.core.replication.state import Activity, Peer, ReplicationRules, State
from hadelect.core.replication.versions import UNREPLICATED, StateMark, newer
from hadelect.core.texts.pool_name import HADELECT


def verdict(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    """Return whether a scheduler could start here now, and the problem to show, if there is one."""
    ready, problem = judge_start(rules, state)
    if not state.writes and (state.consent.loss or state.consent.empty):
        return ready, ""  # An operator knows the problem and wants a start.
    return ready, problem


def judge_start(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    hopeless = state.job.failures >= work.TRIES
    if state.shares_with and not state.writes:
        return False, ""  # Prepare finds out whether the last leader was one of them.
    if state.live.missing and not (hopeless and state.job.lacks_room):
        # The remedy is named only when nothing is left to try.
        hint = how_to_go_on(state) if hopeless or state.activity is Activity.WRITING else ""
        return False, f"the state is missing: {state.live.missing}{hint}"
    if hopeless:
        trouble = f"{state.job.trouble}{how_to_go_on(state)}"
        return (
            state.activity is Activity.WRITING,
            f"its copy of the state cannot be kept up to date: {trouble}",
        )
    if state.writes:
        ready = state.activity is Activity.WRITING or state.clean
        may_write = lineages.may_write(state, state.had.update.term)
        return ready, "" if may_write else later_state_problem(state)
    return verdict_on_copy(rules, state)


def verdict_on_copy(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    """Return the verdict of a member on which no scheduler was started in this leadership."""
    if not state.live.scanned or provenance.has_unsaved_writes(state) or state.restoring:
        return False, ""
    if is_written_by_stranger(rules, state):  # A start repairs the files all the same.
        return False, ""
    lineage, holder = lineages.newest_reachable(rules, state)
    if holder is not None or any(peer.failures for peer in state.peers if is_needed(state, peer)):
        lost = terms.is_abandoned(rules, state) and not lag.too_old(rules, state)
        return False, "" if lost else fetch_problem(state)  # Some member has to lead.
    if state.held is None:  # A silent peer may have a state that we never had, or have lost.
        return may_start_without_copy(rules, state) and all_sure(rules, state), ""
    if lag.too_old(rules, state):
        lacks = newer(state.known, lineage.version if lineage else None)
        return False, too_old_problem(state, lacks=lacks) + too_old_remedy(state)
    heard = state.now >= state.began + rules.young_ms or all_sure(rules, state)
    heard = heard and late_leader.awaited(rules, state) is None
    return heard and not state.live.dirty and not terms.others_led_since(state), ""


def may_start_without_copy(rules: ReplicationRules, state: State) -> bool:
    """Return whether a member that holds no version may start on its files without consent.

    It may if no scheduler was ever started, or if the last one ran on these very files. Either the
    provenance shows that, or HAD's mark says that this member ran it without replication.
    """
    last, mark = state.terms.last_start, state.had.update.mark
    if state.known is not None:
        return False
    was_unreplicated = mark == StateMark(last, 0, UNREPLICATED) and rules.leads(last)
    return not terms.foreign_term(state) or (was_unreplicated and state.live.dirty)


def must_repair(state: State) -> bool:
    """Return whether a version is held, but the live files are not the state."""
    changed = state.live.dirty and not provenance.may_become_version(state)
    return state.held is not None and bool(changed or state.live.missing)


def is_written_by_stranger(rules: ReplicationRules, state: State) -> bool:
    """Return whether the files of this standby were changed again after several repairs."""
    return not state.writes and state.live.dirty and work.saves_too_often(rules, state)


# --- The peers ---


def is_needed(state: State, peer: Peer) -> bool:
    """Return whether the peer has a newer version, or the one that is damaged here."""
    lineage = peer.advert.lineage if peer.advert else None
    mends = state.held_is_damaged and lineage == state.held
    return lineage is not None and (mends or newer(lineage.version, state.version))


def all_sure(rules: ReplicationRules, state: State) -> bool:
    """Return whether every peer is connected, and has said what its files hold."""
    return not any(not peer.up or has_not_answered(rules, state, peer, 0) for peer in state.peers)


def has_not_answered(rules: ReplicationRules, state: State, peer: Peer, ask: int) -> bool:
    """Return whether a living peer has not answered yet, or is not yet sure of its own files."""
    if state.now - peer.heard_at >= rules.silent_ms:
        return False
    advert = peer.advert
    return advert is None or advert.echoes < ask or not advert.sure


# --- Problems and their remedies, in words ---


def later_state_problem(state: State) -> str:
    term = state.had.update.term
    return f"its state, {state.version}, is of a later leadership than {term}: it is not replicated"


def fetch_problem(state: State) -> str:
    holders = [peer for peer in state.peers if is_needed(state, peer)]
    if any(peer.failures < work.TRIES for peer in holders):
        return ""
    names = ", ".join(peer.name for peer in holders)
    return f"the newest state cannot be had from {names}: {holders[0].because}"


def too_old_problem(state: State, *, lacks: bool) -> str:
    if lag.is_other_state(state):
        return f"{state.version} here belongs to another state than the one that the pool ran on"
    if lacks:
        return f"state {state.known} is out of reach, and {state.version} here is too old"
    return f"{state.version} here is too old: nobody confirms for long that it is the newest"


def too_old_remedy(state: State) -> str:
    """Return the remedy for a copy that is too old, or "" if a leader could update the copy."""
    if state.writer.exists:
        return ""
    return (
        f"; start the member that has it, or give it up: `{HADELECT} state accept --accept-loss"
        " --reason WHY`"
    )


def how_to_go_on(state: State) -> str:
    """Return the remedy if the live files are not the state and cannot be repaired.

    The text begins with a semicolon, or is empty.
    """
    if state.live.missing and state.activity is Activity.WRITING:
        whole = state.job.whole or state.version
        return f"; `{HADELECT} state restore {whole} --reason WHY` brings it back"
    if state.live.missing:
        return f"; bring it back, or `{HADELECT} state accept --accept-empty-state --reason WHY`"
    if state.held_is_damaged and must_repair(state):
        return (
            f"; start a member that has {state.version}, or take the files here: `{HADELECT} state"
            " adopt --reason WHY`"
        )
    return ""
