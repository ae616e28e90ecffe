"""Makes a leader wait for its replication daemon before a start and after a stop.

Before the scheduler starts, the daemon must give a permit, which says that the scheduler may use
the files here. Before the leader resigns, the daemon copies the scheduler's last writes to a
standby. The choice of a successor whose copy is recent enough is here, too.

Throughout, `mine` is the daemon's report about our own copy. `cause` (the reason for a start) and
`old` (the previous leader) are passed on to HAD_PRE_START.
"""

# The rules:
#
# 1. An election never waits for the state, but the winner does. It asks its replication daemon for
#    a permit (Prepare), and runs HAD_PRE_START. Then it has the voters store its state mark
#    (marks.py), and starts the scheduler.
# 2. Only the restart of a scheduler that has just ended needs no new permit, because nobody else
#    has had time to change its files. After a backoff, the leader asks again, unless the daemon
#    does not answer. After a pause, it always waits for the daemon.
# 3. Before a leader resigns, the last writes of its scheduler are copied to another member (Flush).
# 4. Without replication (`state.replica` is None), a start waits only for a peer that cannot
#    kill its scheduler (hung_peers.py).

from collections.abc import Iterator

from hadelect.core.effects import Cancel, Run
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.queries.copies import copy_of, lag_in_words, reported_copy
from hadelect.core.queries.leases import is_proven_over, leader_lives, longest_lease
from hadelect.core.queries.peers import electors_heard, reaches
from hadelect.core.queries.ranking import best_successor, candidates, turn_of
from hadelect.core.queries.terms import credible, last_led, term_known_to
from hadelect.core.replication import lag_limits
from hadelect.core.replication.events import LeaderUpdate, Prepare
from hadelect.core.replication.lag import growth_ms
from hadelect.core.replication.versions import STATE_ID_DIGITS, Replica, Version, newer, newest
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler import actions, hung_peers, marks
from hadelect.core.state import Draft, Gate, LeaderState, PeerView, Permit, ResignState, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import (
    MAX_TERM,
    NO_TERM,
    PLANNED,
    ActionKind,
    Cause,
    ControlleeState,
    Millis,
    Name,
    Rules,
    Term,
    next_term,
    promise_length,
    seconds,
)

UNKNOWN_YET = Replica(
    problem=ReportedFault(FaultName.REPLICATION_DOWN, "the replication daemon has not answered yet")
)


# --- The steps of a start ---


def start(rules: Rules, state: Draft, cause: Cause, old: Name | None = None) -> None:
    """Begin the steps that start the scheduler on this leader (rule 1)."""
    mine = state.replica
    if hold_back(rules, state, cause, old):
        return
    if mine is None or has_permit(state, mine):
        run_hook(rules, state, cause, old)
        return
    state.gate = Gate(since=state.now)
    if not mine.ready or missing_version(rules, state, mine):
        state.log(Kind.START_WAITS, because=waits_for(rules, state, mine))
    ask_for_permit(rules, state, cause, old)


def hold_back(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> bool:
    """Make the start wait, and return True, if a peer's hung scheduler could still write."""
    if because := hung_peers.why_no_start(rules, state):
        state.gate = Gate(because=because, held_back=(cause, old))
        state.warn(Kind.START_WAITS, because=because)
    return bool(because)


def start_after_hold_back(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> None:
    state.gate = Gate()
    start(rules, state, cause, old)


def has_permit(state: State, mine: Replica) -> bool:
    """Return whether the scheduler may restart without a new permit from the replication daemon.

    It may if the restart comes at once and our copy is still ready. It may also use an earlier
    permit if the daemon has stopped answering while the copy was ready.
    """
    leading = state.leading
    assert leading is not None
    if state.silent_when_ready:
        return leading.permit is not Permit.NONE
    return leading.permit is Permit.GIVEN and mine.ready


def ask_for_permit(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> None:
    """Ask the replication daemon to prepare the state files, so that the scheduler may start."""
    leading = state.leading
    assert leading is not None
    run = Run(state.next_run_id(), ActionKind.PREPARE_STATE, state.term, cause, old, rules.me)
    state.leading = replace(
        leading, considered=newest_heard(state), considered_rival=leading.rival_since
    )
    state.gate = replace(state.gate, run=run, retry_at=None)
    state.do(run)


def on_prepared(rules: Rules, state: Draft, run: Run) -> None:
    """Go on with the scheduler's start, because the replication daemon has prepared the state."""
    mine, leading = state.replica, state.leading
    assert mine is not None
    assert leading is not None
    considered = newest([leading.considered, mine.known])
    state.leading = replace(leading, considered=considered)
    state.gate = Gate()
    run_hook(rules, state, run.cause, run.old)


def run_hook(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> None:
    """Run HAD_PRE_START now that the state is ready. Without that hook, go on with the start."""
    assert state.leading is not None
    state.leading = replace(state.leading, permit=Permit.GIVEN)
    if not actions.begin_start(rules, state, cause, old):
        after_hook(rules, state)


def after_hook(rules: Rules, state: Draft) -> None:
    """Start the scheduler after HAD_PRE_START, or first wait for the voters to store the mark."""
    leading = state.leading
    assert leading is not None
    if hold_back(rules, state, Cause.RESTART if leading.started else leading.cause, leading.old):
        return  # The peer's report came during the hook, which will run again.
    if state.replica is None or leading.started:
        actions.start_now(rules, state)
    else:
        state.gate = Gate(awaits_mark=True)


def run_added_hook(rules: Rules, new: Rules, state: Draft) -> None:
    """Run a HAD_PRE_START that a reload has added while the start waited for the voters."""
    is_added = ActionKind.PRE_START in new.actions and ActionKind.PRE_START not in rules.actions
    if is_added and state.gate.awaits_mark:
        assert state.leading is not None
        state.gate = Gate()
        run_hook(new, state, state.leading.cause, state.leading.old)


def ask_again_if_outdated(rules: Rules, state: Draft) -> None:
    """Begin the scheduler's first start again, if a newer version or a second leader has turned up.

    The replication daemon allowed the start without knowing of their writes.
    """
    leading = state.leading
    assert leading is not None
    has_new_rival = leading.rival_since != leading.considered_rival
    if state.gate.awaits_mark and (heard_of_newer(state) or has_new_rival):
        state.leading = replace(leading, permit=Permit.NONE)
        start(rules, state, leading.cause, leading.old)


def heard_of_newer(state: State) -> bool:
    """Return whether this leader has learned of a newer version of the state since its permit.

    The permit is then out of date, unless the scheduler has already run in this leadership.
    """
    # Example in mode none: cm2 has no copy, and nobody answers. During cm2's HAD_PRE_START, cm1
    # comes up with a copy.
    leading, mine = state.leading, state.replica
    assert leading is not None
    if mine is None or leading.has_run:
        return False
    heard = newest([newest_heard(state), mine.known])
    return newer(heard, newest([leading.considered, mine.version]))


def mark_start(rules: Rules, state: Draft) -> bool:
    """Write this leader's state mark into its record, and return whether the mark has changed.

    Nothing is written until the scheduler has started or waits only for this mark.
    """
    # The mark can change after the first start, because the leader may take a higher term, and an
    # operator may restore another state.
    leading, mine = state.leading, state.replica
    assert leading is not None
    assert mine is not None
    term, is_closed = writes_under(rules, state), is_stopped_on_purpose(state, leading)
    is_written = state.record.mark is not None and state.record.mark.term == term
    if not (leading.started or state.gate.awaits_mark or (is_closed and is_written)):
        return False
    if is_closed and state.record.planned_end != term:
        state.persist(replace(state.record, planned_end=term))
    state_id = mine.state_id or id_for_copy_without(state, leading, mine)
    return marks.write(state, term, state_id, is_closed=is_closed)


def is_stopped_on_purpose(state: State, leading: LeaderState) -> bool:
    """Return whether this leader's scheduler has ended in a stop that must lose nothing.

    A move away from this machine's trouble is a failover, and --force is a consent to the loss.
    """
    leaving = state.leaving
    if leaving is None or not leading.closed or leaving.cause not in PLANNED:
        return False
    is_failure = leaving.makes_way or (state.ending is not None and state.ending.is_urgent)
    return not (is_failure or leaving.is_forced)


def id_for_copy_without(state: State, leading: LeaderState, mine: Replica) -> str:
    """Return the pool's state id, or a new and random one, for a copy that has no id yet.

    A state id tells the pool's state from an unrelated one.
    """
    pools = marks.newest(state)
    is_pools = mine.version is not None and pools.names_state
    return pools.state_id if is_pools else leading.secret_hash[:STATE_ID_DIGITS]


def start_if_marked(rules: Rules, state: Draft) -> None:
    """Start the waiting scheduler if enough voters have now stored this leader's state mark."""
    if state.gate.awaits_mark and marks.is_stored(rules, state):
        state.gate = Gate()
        actions.start_now(rules, state)


def tick(rules: Rules, state: Draft) -> None:
    """Try again to get a permit to start, if the wait after a failure is over."""
    run, retry_at, mine = state.gate.run, state.gate.retry_at, state.replica
    if run is None or mine is None or retry_at is None or state.now < retry_at:
        return
    if has_permit(state, mine):
        state.gate = Gate()
        run_hook(rules, state, run.cause, run.old)
    else:
        ask_for_permit(rules, state, run.cause, run.old)


def count_mark_as_start(state: Draft, leaving: ResignState) -> None:
    """Treat a start that a planned stop calls off after its mark like one that executed nothing.

    The voters may have the mark, so a later leader needs our word that its copy lacks nothing.
    """
    assert state.leading is not None
    if state.gate.awaits_mark and leaving.cause in PLANNED:
        state.leading = replace(state.leading, started=True)


def cancel(state: Draft) -> None:
    """Cancel this leader's open request to the replication daemon, and any start that waits."""
    gate = state.gate
    if gate.run is None and not (gate.awaits_mark or gate.held_back):
        return
    state.gate = Gate()
    if gate.run is not None and gate.retry_at is None:
        state.do(Cancel(gate.run.id))


def waits_for(rules: Rules, state: State, mine: Replica) -> str:
    """Return a sentence that says why the scheduler's start has to wait."""
    if state.gate.awaits_mark:
        return (
            "the members have not recorded this start yet: check that they can write to"
            " HAD_STATE_DIR"
        )
    wanted = missing_version(rules, state, mine)
    if wanted is None:
        return mine.problem.text or "its replication daemon checks the state files first"
    version, holder = wanted
    here = (
        f"this head node has version {mine.version}"
        if mine.version
        else "this head node has no copy"
    )
    return f"waits for version {version}{f' from {holder}' if holder else ''}; {here}"


# --- What the peers say about their copies ---


def missing_version(
    rules: Rules, state: State, mine: Replica
) -> tuple[Version, Name | None] | None:
    """Return the newest known version if our copy is older, and a reachable peer that has it.

    The peer is None if no reachable peer has that version. Return None if our copy is the newest.
    """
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
    """Return the newest version that any peer has last reported, even an unreachable peer."""
    # Our replication daemon may never have received that report, and must know of it before it
    # calls our copy the newest.
    copies = [copy for peer in state.peers if (copy := reported_copy(peer))]
    return newest(version for copy in copies for version in (copy.version, copy.known))


# --- What the replication daemon is told ---


def prepare(rules: Rules, state: State, run: Run) -> Prepare:
    leading, after = state.leading, marks.last_start(rules, state).term
    rival_at = leading.rival_at if leading and leading.rival_since is not None else None
    return Prepare(run.id, run.term, newest_heard(state), after, rival_at)


def leader_update(rules: Rules, state: State) -> LeaderUpdate:
    """Return the message that tells our replication daemon who leads, and in which term."""
    leading, mark = state.leading, marks.last_start(rules, state)
    is_certain, planned_end = marks.is_certain(rules, state, mark), state.record.planned_end
    last = marks.newest(state)
    stopped_on_purpose, left_early = (
        last.term if last.is_closed else NO_TERM,
        state.record.left_early,
    )
    if leading is None:
        leader = (
            state.leader if leader_lives(state, state.now) or may_lead_on(rules, state) else None
        )
        return LeaderUpdate(
            leader,
            last_led(state),
            mark=mark,
            is_certain=is_certain,
            planned_end=planned_end,
            stopped_on_purpose=stopped_on_purpose,
            left_early=left_early,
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
        has_only_tried=leading.started and not leading.has_run,
        stopped_on_purpose=stopped_on_purpose,
        left_early=left_early,
    )


def is_stopped(rules: Rules, state: State, leading: LeaderState) -> bool:
    """Return whether the leader's scheduler is not running, and will not start again at once."""
    # If the result is True, the replication daemon stores the last writes as a version. An
    # immediate restart must not wait for that.
    ended = state.controllee.state is ControlleeState.STOPPED
    waits = rules.paused or leading.permit is Permit.LAPSED or leading.stays_stopped
    return (ended and waits) or state.gate.run is not None


def may_lead_on(rules: Rules, state: State) -> bool:
    """Return whether our silent leader may still be leading, and only this member is cut off.

    That is possible if we reach no majority (in mode lock, not the lock), but the leader could have
    one without us.
    """
    others = [name for name in rules.electorates[0] if name != rules.me]
    elsewhere = len(others) >= rules.majority
    if not rules.counts_votes or not elsewhere or state.leader is None:
        return False
    few = electors_heard(rules, state, state.now) < rules.majority
    return few and not is_proven_over(state, state.term, state.leader)


def writes_under(rules: Rules, state: State) -> Term:
    """Return the term for this leader's new versions of the state, such as the 64 in `64.42`.

    Usually that is the leader's own term. But if members have lost their records, a leader can have
    a lower term than an earlier leader. Example: cm2 is elected in term 65, and a copy has version
    128.7. Versions of term 65 would look older than that copy, so cm2 writes under term 129. The
    fencing token stays 65.
    """
    # Mode none does not need this, because there the leadership itself takes a higher term.
    forgotten = [copy.forgotten_term for _, copy in replicas(rules, state)]
    known = max([term_known_to(state.replica), marks.newest(state).term, *forgotten])
    if not known or not rules.counts_votes:
        return state.term
    own = next_term(Term(known - 1), rules.term_offset(rules.me))
    return max(state.term, own) if own <= MAX_TERM and credible(state, own) else state.term


# --- The last copy before Resign ---


def owes_flush(state: State, leading: LeaderState) -> bool:
    """Return whether this leader must still ask for its scheduler's last writes to be copied."""
    return state.replica is not None and leading.started and not state.gate.flushed


def flush(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Ask the replication daemon to copy the scheduler's last writes to the successor.

    If the daemon cannot reach the successor, any other head node will do. The successor may get the
    state from there.
    """
    to = None if no_link(rules, state, leaving.successor) else leaving.successor
    run = Run(state.next_run_id(), ActionKind.FLUSH_STATE, state.term, leaving.cause, rules.me, to)
    state.gate = Gate(run, state.now, flushed=True)
    state.do(run)
    record_planned_end(rules, state, leaving)  # The term may have risen during the stop.


def record_planned_end(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Store in the record that this leader stops its scheduler on purpose in the present term.

    If changes of that term are lost later, there is an alarm.
    """
    assert state.leading is not None
    if state.replica is None or not state.leading.started or leaving.cause not in PLANNED:
        return
    term = writes_under(rules, state)
    if term != state.record.planned_end:
        state.persist(replace(state.record, planned_end=term))


# --- Which member could go on with the state ---


def is_current(rules: Rules, state: State) -> bool:
    """Return whether our copy of the state is recent enough for a planned move to this member."""
    return state.replica is None or not too_old(rules, state, state.replica)


def too_old(rules: Rules, state: State, copy: Replica | None) -> bool:
    """Return whether a head node's copy is too far behind for a planned move to that head node.

    A copy that has no version yet is too old only if we or a peer that we reach have a version.
    `copy` is None if there is no report about it.
    """
    if state.replica is None or copy is None:
        return False
    if copy.version is None:
        known = (state.replica, *(theirs for _, theirs in replicas(rules, state)))
        return any(one.version is not None for one in known)
    return lag_limits.is_too_long(copy.lag_ms, rules.max_lag_ms)


def needs_consent(rules: Rules, state: State, copy: Replica) -> bool:
    """Return whether a start on a standby's copy could be refused if the leader failed now."""
    lease_ms = longest_lease(rules, state)
    # A standby reads the lock only when it sends a Report. So it may see the leader's last renewal
    # up to `report_ms` late.
    missed_ms = Millis(promise_length(lease_ms) + (rules.report_ms if rules.uses_lock else 0))
    runs_out = lag_limits.is_too_long(copy.lag_ms, rules.max_lag_ms, after_ms=growth_ms(missed_ms))
    if copy.needs_consent is None:
        return runs_out or too_old(rules, state, copy)
    if copy.version is None:  # The first leader of a new pool needs no copy.
        return copy.needs_consent and (runs_out or state.leader is not None)
    return copy.needs_consent or runs_out


def no_link(rules: Rules, state: State, name: Name | None) -> str:
    """Return the reported reason why our replication daemon cannot talk to `name`'s, or ""."""
    if state.replica is None or name is None:
        return ""
    theirs = reported_copy(state.peer(name))
    troubles = [*state.replica.unreachable, *(theirs.unreachable if theirs else ())]
    return next((because for other, because in troubles if other in {name, rules.me}), "")


def successor(rules: Rules, state: State) -> Name | None:
    """Return the head node to which this leader should hand over, or None if no peer could lead.

    A head node is preferred if it can receive our last changes and its copy is not too old. Among
    equals, ready head nodes come first, and then the order of HAD_LIST decides.
    """
    fresh = (
        peer
        for peer in candidates(rules, state, state.now)
        if not too_old(rules, state, reported_copy(peer)) and not no_link(rules, state, peer.name)
    )
    first = min(fresh, key=lambda peer: turn_of(rules, peer), default=None)
    return first.name if first else best_successor(rules, state, state.now)


def member_able_to_start(rules: Rules, state: State, mine: Replica) -> Name | None:
    """Return another head node that could start the scheduler on its own copy, or None."""
    # A replication daemon that has heard of our leadership stops calling its copy ready, because we
    # might have written since. So that head node's copy need not be ready if our own copy has a
    # problem, or if only we need consent. But it must have a version, and no problem of its own.
    copies = list(replicas(rules, state))
    fit = [peer.name for peer in candidates(rules, state, state.now)]
    held = [mine.version, *(copy.version for _, copy in copies)]
    could = (
        peer.name
        for peer, copy in copies
        if peer.name in fit
        and (copy.ready or (copy.version is not None and is_worse_off(mine, copy)))
        and not copy.problem
        and not any(newer(version, copy.version) for version in held)
    )
    return min(could, key=rules.position, default=None)


def is_worse_off(mine: Replica, theirs: Replica) -> bool:
    return bool(mine.problem or (mine.needs_consent and theirs.needs_consent is False))


def flush_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Return why a planned move would lose the last changes, or "" if it would not."""
    mine = state.replica
    if mine is None:
        return ""
    if trouble := mine.problem.text or mine.hindrance:
        return f"its last changes could not be handed over: {trouble}; --force moves anyway"
    if because := no_link(rules, state, to):
        return (
            f"{to} would not get the last changes, because the two replication daemons cannot"
            f" connect: {because}; repair that, or lose the changes with --force"
        )
    return ""


def copy_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Return why the copy on the head node `to` forbids a planned move to it, or else ""."""
    theirs = reported_copy(state.peer(to)) if to is not None and state.replica else None
    if theirs is not None and theirs.hindrance:
        return f"{to} may not start on the state: {theirs.hindrance}; --force moves anyway"
    if theirs is None or not too_old(rules, state, theirs):
        return ""
    if theirs.version is None:
        return f"{to} has no copy yet; let it catch up, or use --force"
    return f"{to}'s state is too old: {age(theirs)}; let it catch up, or use --force"


def unasked_refusal(state: State, to: Name | None, unsaved_ms: int = 0) -> str:
    """Return why hadelect must not move the scheduler to `to` by itself, or "" if it may.

    Copying the last changes may fail, and the move must then lose no more than a crash would. The
    scheduler has saved nothing in the last `unsaved_ms`, so the copy lacks nothing from that time.
    """
    theirs = copy_of(state, state.peer(to), state.now) if to is not None else None
    if theirs is None or theirs.version is None:
        return ""
    if not lag_limits.is_worse_than_crash(theirs.lag_ms - unsaved_ms):
        return ""
    return f"{to} has {age(theirs)}, so a move could lose more than a crash"


def lacks_daemon(rules: Rules, state: State, to: Name | None) -> bool:
    """Return whether trouble with a replication daemon prevents a planned move to `to`.

    If `to` is None, the best successor is meant. The caller may wait a moment before it asks for
    the move, because a daemon that is being restarted is back soon.
    """
    mine, to = state.replica, to or successor(rules, state)
    if mine is None or state.leading is None or to not in rules.peers:
        return False
    theirs = reported_copy(state.peer(to))
    broken = mine.problem or (theirs is not None and theirs.problem)
    return bool(broken or no_link(rules, state, to))


def at_risk(rules: Rules, state: State, to: Name | None) -> str:
    """Return a sentence that says what may be lost if this leader's last changes reach nobody."""
    theirs = copy_of(state, state.peer(to), state.now) if to is not None else None
    if theirs is None or theirs.version is None:
        return f"what {rules.identity.controllee} wrote last may be lost"
    return f"{to} has {age(theirs)}: what {rules.identity.controllee} wrote since may be lost"


def age(copy: Replica) -> str:
    """Return a copy's version and lag as text, such as `7.42, 3.1 s behind`."""
    if copy.version is None:
        return "none"
    return f"{copy.version}, {lag_in_words(seconds(copy.lag_ms))}"
