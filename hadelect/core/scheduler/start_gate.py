"""The start gate decides when a leader may start its scheduler on the replicated state.

1. An election never waits for the state. The winner does, in these steps: it asks its replication
   daemon for a permit (Prepare), runs HAD_PRE_START, has the voters store its mark (marks.py), and
   starts the scheduler.
2. Only the restart of a scheduler that has just ended goes without a new permit, because nobody
   else has had time to change its files. After a backoff the leader asks again, unless the daemon
   is away. After a pause it always waits for the daemon.
3. Before a leader resigns, the last writes of its scheduler are copied to another member (Flush).
4. Without replication (`state.replica` is None), the functions here add nothing.
"""

from collections.abc import Iterator

from hadelect.core.effects import Cancel, Run
from hadelect.core.frozen import replace
from hadelect.core.queries import (
    best_successor,
    candidates,
    copy_of,
    credible,
    electors_heard,
    is_proven_over,
    lag_in_words,
    last_led,
    leader_lives,
    reaches,
    reported_copy,
    seconds,
    term_known_to,
    turn_of,
)
from hadelect.core.replication.events import LeaderUpdate, Prepare
from hadelect.core.replication.versions import STATE_ID_DIGITS, Replica, Version, newer, newest
from hadelect.core.scheduler import actions, marks
from hadelect.core.state import Draft, Gate, LeaderState, PeerView, Permit, ResignState, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import (
    MAX_TERM,
    PLANNED,
    ActionKind,
    Cause,
    ControlleeState,
    Name,
    Rules,
    Term,
    next_term,
)

UNKNOWN_YET = Replica(problem="the replication daemon has not answered yet")


# --- The steps of a start ---


def start(rules: Rules, state: Draft, cause: Cause, old: Name | None = None) -> None:
    """Begin a start of the scheduler in the present leadership."""
    mine = state.replica
    if mine is None or has_permit(state, mine):
        run_hook(rules, state, cause, old)
        return
    state.gate = Gate(since=state.now)
    if not mine.ready or missing_version(rules, state, mine):
        state.log(Kind.START_WAITS, because=waits_for(rules, state, mine))
    ask_for_permit(rules, state, cause, old)


def has_permit(state: State, mine: Replica) -> bool:
    """Return whether the permit of the last start also covers this restart."""
    leading = state.leading
    assert leading is not None
    if state.silent_when_ready:
        return leading.permit is not Permit.NONE
    return leading.permit is Permit.GIVEN and mine.ready


def ask_for_permit(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> None:
    assert state.leading is not None
    run = Run(state.next_run_id(), ActionKind.PREPARE_STATE, state.term, cause, old, rules.me)
    state.leading = replace(state.leading, considered=newest_heard(state))
    state.gate = replace(state.gate, run=run, retry_at=None)
    state.do(run)


def on_prepared(rules: Rules, state: Draft, run: Run) -> None:
    """Go on with the start, because the replication daemon has given its permit."""
    mine, leading = state.replica, state.leading
    assert mine is not None
    assert leading is not None
    considered = newest([leading.considered, mine.known])
    state.leading = replace(leading, considered=considered)
    state.gate = Gate()
    run_hook(rules, state, run.cause, run.old)


def run_hook(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> None:
    assert state.leading is not None
    state.leading = replace(state.leading, permit=Permit.GIVEN)
    if not actions.begin_start(rules, state, cause, old):
        after_hook(rules, state)


def after_hook(rules: Rules, state: Draft) -> None:
    """Start the scheduler. The first start of a leadership waits for its mark."""
    assert state.leading is not None
    if state.replica is None or state.leading.started:
        actions.start_now(rules, state)
    else:
        state.gate = Gate(awaits_mark=True)


def ask_again_if_outdated(rules: Rules, state: Draft) -> None:
    """Begin a first start anew if we have heard of a newer version since the permit."""
    leading = state.leading
    assert leading is not None
    if state.gate.awaits_mark and heard_of_newer(state):
        state.leading = replace(leading, permit=Permit.NONE)
        start(rules, state, leading.cause, leading.old)


def heard_of_newer(state: State) -> bool:
    """Return whether no scheduler has run yet, and the permit did not consider a newer version.

    Example, mode none: cm2 has no copy and nobody answers. During its HAD_PRE_START, cm1 comes up
    with a copy.
    """
    leading, mine = state.leading, state.replica
    assert leading is not None
    if mine is None or leading.has_run:
        return False
    heard = newest([newest_heard(state), mine.known])
    return newer(heard, newest([leading.considered, mine.version]))


def mark_start(rules: Rules, state: Draft) -> bool:
    """Write the mark for a first start, and keep it current later. Return whether it is new.

    The term may be raised under a running scheduler, and an operator may restore another state.
    """
    leading, mine = state.leading, state.replica
    assert leading is not None
    assert mine is not None
    if not (leading.started or state.gate.awaits_mark):
        return False
    state_id = mine.state_id or id_for_copy_without(state, leading, mine)
    return marks.write(state, writes_under(rules, state), state_id)


def id_for_copy_without(state: State, leading: LeaderState, mine: Replica) -> str:
    """Return the pool's id for a copy of an earlier release, or a new id for a new state."""
    pools = marks.newest(state)
    is_pools = mine.version is not None and pools.names_state
    return pools.state_id if is_pools else leading.secret_hash[:STATE_ID_DIGITS]


def start_if_marked(rules: Rules, state: Draft) -> None:
    if state.gate.awaits_mark and marks.is_stored(rules, state):
        state.gate = Gate()
        actions.start_now(rules, state)


def tick(rules: Rules, state: Draft) -> None:
    """Ask again after a refusal or a silence, unless the daemon is away and need not be asked."""
    run, retry_at, mine = state.gate.run, state.gate.retry_at, state.replica
    if run is None or mine is None or retry_at is None or state.now < retry_at:
        return
    if has_permit(state, mine):
        state.gate = Gate()
        run_hook(rules, state, run.cause, run.old)
    else:
        ask_for_permit(rules, state, run.cause, run.old)


def cancel(state: Draft) -> None:
    """Give up the start or the last copy that the leader waits for."""
    gate = state.gate
    if gate.run is None and not gate.awaits_mark:
        return
    state.gate = Gate()
    if gate.run is not None and gate.retry_at is None:
        state.do(Cancel(gate.run.id))


def waits_for(rules: Rules, state: State, mine: Replica) -> str:
    """Return why the start has to wait, in words."""
    if state.gate.awaits_mark:
        return "the voters have not stored its start yet: see whether their disks take writes"
    wanted = missing_version(rules, state, mine)
    if wanted is None:
        return mine.problem or "its replication daemon checks the state files first"
    version, holder = wanted
    here = f"here is {mine.version}" if mine.version else "here is none"
    return f"waits for state {version}{f' from {holder}' if holder else ''}, {here}"


# --- What the peers say about their copies ---


def missing_version(
    rules: Rules, state: State, mine: Replica
) -> tuple[Version, Name | None] | None:
    """Return the newest version that we lack, and a peer in reach that holds it, if one does."""
    heard = [(peer.name, copy) for peer, copy in replicas(rules, state)]
    best = newest([mine.known, *(one for _, copy in heard for one in (copy.version, copy.known))])
    if best is None or not newer(best, mine.version):
        return None
    return best, next((name for name, copy in heard if copy.version == best), None)


def replicas(rules: Rules, state: State) -> Iterator[tuple[PeerView, Replica]]:
    """Yield each peer that we reach, together with its report about its copy."""
    for peer in state.peers:
        copy = reported_copy(peer)
        if copy is not None and reaches(rules, peer, state.now):
            yield peer, copy


def newest_heard(state: State) -> Version | None:
    """Return the version that the replication daemon must know of before it calls ours the newest.

    The last report of a peer that is gone counts, too: our daemon may never have received it.
    """
    copies = [copy for peer in state.peers if (copy := reported_copy(peer))]
    return newest(version for copy in copies for version in (copy.version, copy.known))


# --- What the replication daemon is told ---


def prepare(rules: Rules, state: State, run: Run) -> Prepare:
    """Return the request for a permit."""
    return Prepare(run.id, run.term, newest_heard(state), marks.last_start(rules, state).term)


def leader_update(rules: Rules, state: State) -> LeaderUpdate:
    """Return what the replication daemon must know about the leadership and the last start."""
    leading, mark = state.leading, marks.last_start(rules, state)
    is_certain, planned_end = marks.is_certain(rules, state, mark), state.record.planned_end
    if leading is None:
        leader = (
            state.leader if leader_lives(state, state.now) or may_lead_on(rules, state) else None
        )
        return LeaderUpdate(
            leader, last_led(state), mark=mark, is_certain=is_certain, planned_end=planned_end
        )
    return LeaderUpdate(
        state.leader,
        writes_under(rules, state),
        leads=True,
        started=leading.started,
        stopped=is_stopped(rules, state, leading),
        since=state.since,
        leaving=state.leaving is not None or state.controllee.state is ControlleeState.STOPPING,
        mark=mark,
        is_certain=is_certain,
        planned_end=planned_end,
        unflushed=state.unflushed,
    )


def is_stopped(rules: Rules, state: State, leading: LeaderState) -> bool:
    """Return whether the scheduler has ended and waits.

    It may wait in a pause, in a backoff, for a restore, or for its state.

    A restart at once does not count: it must not wait for a version of the last writes.
    """
    ended = state.controllee.state is ControlleeState.STOPPED
    waits = rules.paused or leading.permit is Permit.LAPSED or leading.stays_stopped
    return (ended and waits) or state.gate.run is not None


def may_lead_on(rules: Rules, state: State) -> bool:
    """Return whether a silent leader may go on without us, in mode majority.

    That is so if we reach too few voters, and the other voters are enough for its majority.
    """
    others = [name for name in rules.electorates[0] if name != rules.me]
    elsewhere = len(others) >= rules.majority
    if not rules.counts_votes or not elsewhere or state.leader is None:
        return False
    few = electors_heard(rules, state, state.now) < rules.majority
    return few and not is_proven_over(state, state.term, state.leader)


def writes_under(rules: Rules, state: State) -> Term:
    """Return the term that a leader's versions carry.

    It is not below any known term, so that these versions count as the newest.

    In mode majority, the member with authority leads last, even if its term is below an earlier
    one. That happens when members lost their records. The fencing token stays the term that was
    voted for. (In mode none the leadership itself gets a higher term.)
    """
    forgotten = [copy.forgotten_term for _, copy in replicas(rules, state)]
    known = max([term_known_to(state.replica), marks.newest(state).term, *forgotten])
    if not known or not rules.counts_votes:
        return state.term
    own = next_term(Term(known - 1), rules.term_offset(rules.me))
    return max(state.term, own) if own <= MAX_TERM and credible(state, own) else state.term


# --- The last copy before Resign ---


def owes_flush(state: State, leading: LeaderState) -> bool:
    """Return whether a scheduler was started in this leadership, and no Flush was requested yet."""
    return state.replica is not None and leading.started and not state.gate.flushed


def flush(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Copy the last state to the successor. Without a link to it, copy to any member: the successor
    may get the state from there.
    """
    to = None if no_link(rules, state, leaving.successor) else leaving.successor
    run = Run(state.next_run_id(), ActionKind.FLUSH_STATE, state.term, leaving.cause, rules.me, to)
    state.gate = Gate(run, state.now, flushed=True)
    state.do(run)
    record_planned_end(rules, state, leaving)  # The term may have risen during the stop.


def record_planned_end(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Store that this leadership ends on purpose, so that lost writes of it raise an alarm."""
    assert state.leading is not None
    if state.replica is None or not state.leading.started or leaving.cause not in PLANNED:
        return
    term = writes_under(rules, state)
    if term != state.record.planned_end:
        state.persist(replace(state.record, planned_end=term))


# --- Which member could go on with the state ---


def is_current(rules: Rules, state: State) -> bool:
    """Return whether our copy is good enough to ask for the leadership."""
    return state.replica is None or not too_old(rules, state, state.replica)


def too_old(rules: Rules, state: State, copy: Replica | None) -> bool:
    """Return whether a copy would delay or spoil a planned move.

    A missing copy does so only if some member has a copy.
    """
    if state.replica is None or copy is None:
        return False
    if copy.version is None:
        known = (state.replica, *(theirs for _, theirs in replicas(rules, state)))
        return any(one.version is not None for one in known)
    return copy.lag_ms > rules.max_lag_ms


def no_link(rules: Rules, state: State, name: Name | None) -> str:
    """Return why the replication daemons of that member and ours cannot talk, or "" if they can.

    The word of either daemon is enough. Members of earlier releases do not report this.
    """
    if state.replica is None or name is None:
        return ""
    theirs = reported_copy(state.peer(name))
    troubles = [*state.replica.unreachable, *(theirs.unreachable if theirs else ())]
    return next((because for other, because in troubles if other in {name, rules.me}), "")


def successor(rules: Rules, state: State) -> Name | None:
    """Return the member to resign to.

    That is the first in turn that can get our last changes and whose copy is not too old. If there
    is no such member, it is the first in turn.
    """
    fresh = (
        peer
        for peer in candidates(rules, state, state.now)
        if not too_old(rules, state, reported_copy(peer)) and not no_link(rules, state, peer.name)
    )
    first = min(fresh, key=lambda peer: turn_of(rules, peer), default=None)
    return first.name if first else best_successor(rules, state, state.now)


def member_able_to_start(rules: Rules, state: State, mine: Replica) -> Name | None:
    """Return a member that could start when we cannot, or None.

    Neither we nor a peer that we reach may have a newer copy than that member.

    A daemon that has heard of our leadership no longer says "ready", since we might have written.
    So it is enough that we have a problem and that member has none.
    """
    copies = list(replicas(rules, state))
    fit = [peer.name for peer in candidates(rules, state, state.now)]
    held = [mine.version, *(copy.version for _, copy in copies)]
    could = (
        peer.name
        for peer, copy in copies
        if peer.name in fit
        and (copy.ready or (mine.problem and copy.version is not None))
        and not copy.problem
        and not any(newer(version, copy.version) for version in held)
    )
    return min(could, key=rules.position, default=None)


def flush_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Return why a planned move would lose the last changes, or "" if it would not."""
    mine = state.replica
    if mine is None:
        return ""
    if trouble := mine.problem or mine.hindrance:
        return f"its last changes could not be handed over: {trouble}; --force moves anyway"
    if because := no_link(rules, state, to):
        return (
            f"{to} would not get its last changes, the replication daemons of both cannot talk:"
            f" {because}; repair that, or lose the changes with --force"
        )
    return ""


def copy_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Return why that member could not start on its copy soon, or "" if it could."""
    theirs = reported_copy(state.peer(to)) if to is not None and state.replica else None
    if theirs is not None and theirs.hindrance:
        return f"{to} may not start on the state: {theirs.hindrance}; --force moves anyway"
    if theirs is None or not too_old(rules, state, theirs):
        return ""
    if theirs.version is None:
        return f"{to} has no copy yet; let it catch up, or --force"
    return f"{to}'s state is too old: {age(theirs)}; let it catch up, or --force"


def lacks_daemon(rules: Rules, state: State, to: Name | None) -> bool:
    """Return whether a planned move may fail now only because a replication daemon is away.

    A daemon that is restarted is back in a moment.
    """
    mine, to = state.replica, to or successor(rules, state)
    if mine is None or state.leading is None or to not in rules.peers:
        return False
    theirs = reported_copy(state.peer(to))
    broken = mine.problem or (theirs is not None and theirs.problem)
    return bool(broken or no_link(rules, state, to))


def at_risk(rules: Rules, state: State, to: Name | None) -> str:
    """Return in words what may be lost if our last changes reach nobody."""
    theirs = copy_of(state, state.peer(to), state.now) if to is not None else None
    if theirs is None or theirs.version is None:
        return f"what {rules.identity.controllee} wrote last may be lost"
    return f"{to} has {age(theirs)}: what {rules.identity.controllee} wrote since may be lost"


def age(copy: Replica) -> str:
    """Return a copy's age in words, like `7.42, 3.1 s behind`."""
    if copy.version is None:
        return "none"
    return f"{copy.version}, {lag_in_words(seconds(copy.lag_ms))}"
