"""Decides when a leader may start its scheduler on the replicated state.

1. Elections never wait for versions of the state; the winner does. It starts on the newest state
   that it heard of, and fetches that first if another member holds it.
2. Fast path: our copy is ready, and no peer that we hear has or knows a newer one: no delay.
3. Before Resign, the scheduler's writes are copied elsewhere, or the time for that is over.
4. Only the replication daemon says whether a scheduler may start on the live files. If it falls
   silent, its last word holds for a restart after a crash, but not after a pause.
5. Without replication (`state.replica` is None), the functions here add nothing.
"""

from collections.abc import Iterator

from hadelect.core import commands
from hadelect.core.effects import Cancel, Run
from hadelect.core.frozen import replace
from hadelect.core.log_events import Kind
from hadelect.core.queries import (
    best_successor,
    candidates,
    copy_of,
    credible,
    electors_heard,
    is_proven_over,
    lag_in_words,
    leader_lives,
    led_term,
    reaches,
    reported_copy,
    seconds,
    term_known_to,
    turn_of,
)
from hadelect.core.replication.events import LeaderUpdate
from hadelect.core.state import Draft, Gate, LeaderState, PeerView, ResignState, State
from hadelect.core.versions import Replica, Version, conflicting, newer, newest
from hadelect.core.vocabulary import (
    MAX_TERM,
    NO_TERM,
    Cause,
    CommandKind,
    ControlleeState,
    Name,
    Role,
    Rules,
    Term,
    next_term,
)

UNKNOWN_YET = Replica(problem="the replication daemon has not answered yet")


def start(rules: Rules, state: Draft, cause: Cause, old: Name | None = None) -> None:
    """Start the scheduler in the present leadership: at once, or when its state is ready."""
    mine, leading = state.replica, state.leading
    assert leading is not None
    if mine is None or may_start_at_once(rules, state, leading, mine):
        allow_start(rules, state, cause, old)
        return
    run = Run(state.next_run_id(), CommandKind.PREPARE_STATE, state.term, cause, old, rules.me)
    state.gate = Gate(run, state.now, known=newest_heard(state))
    state.log(Kind.START_WAITS, because=waits_for(rules, state, mine))
    state.do(run)


def may_start_at_once(rules: Rules, state: State, leading: LeaderState, mine: Replica) -> bool:
    if leading.must_prepare:
        return False
    if leading.started and state.silent_when_ready:
        return True
    if leading.backs_off:
        return False
    # The daemon must know the last leadership before ours: that leader may have written state.
    return mine.ready and mine.led >= leading.after and awaited(rules, state, mine) is None


def allow_start(rules: Rules, state: Draft, cause: Cause, old: Name | None) -> None:
    assert state.leading is not None
    wanted = state.replica and awaited(rules, state, state.replica)
    given_up = wanted[0] if wanted else None
    state.leading = replace(state.leading, must_prepare=False, backs_off=False, given_up=given_up)
    commands.start(rules, state, cause, old)


def on_prepared(rules: Rules, state: Draft, run: Run) -> None:
    """Start, unless we have heard of a newer state than the daemon was asked about.

    Example: cm1 has no copy and asks at 10.0. The network heals at 11.5, and HAD hears of cm2's
    copy. At 12.0 the daemon, whose streams are not up yet, answers that there is none.
    """
    mine, leading = state.replica, state.leading
    assert mine is not None
    assert leading is not None
    state.leading = replace(leading, given_up=newest([state.gate.known, mine.known]))
    state.gate = Gate()
    if heard_of_newer(rules, state):
        start(rules, state, run.cause, run.old)
    else:
        allow_start(rules, state, run.cause, run.old)


def heard_of_newer(rules: Rules, state: State) -> bool:
    """Whether a first start was allowed before we heard of a state that it would lack.

    Example: cm2 has no copy and nobody answers. During its HAD_PRE_START, cm1 comes up with one.
    """
    leading, mine = state.leading, state.replica
    assert leading is not None
    wanted = mine and not leading.has_run and awaited(rules, state, mine)
    return bool(wanted and newer(wanted[0], leading.given_up))


def waits_for(rules: Rules, state: State, mine: Replica) -> str:
    """Why the start has to wait, in words."""
    wanted = awaited(rules, state, mine)
    leading = state.leading
    if wanted is None and leading and (leading.must_prepare or leading.backs_off):
        return mine.problem or "its replication daemon checks the state files first"
    if wanted is None:
        unheard = "its replication daemon has not heard yet who led last"
        return mine.problem or (unheard if mine.ready else "its replication daemon is not ready")
    version, holder = wanted
    here = f"here is {mine.version}" if mine.version else "here is none"
    return f"waits for state {version}{f' from {holder}' if holder else ''}, {here}"


def awaited(rules: Rules, state: State, mine: Replica) -> tuple[Version, Name | None] | None:
    """The newest state that a reached peer has or knows, and its holder; None = ours is the newest.

    A version at our place with other content is a different state.
    """
    best, holder = mine.version, None
    for version, name in claims(rules, state, mine):
        forked = best == mine.version and conflicting(version, best)
        if forked or newer(version, best):
            best, holder = version, name
    return None if best is None or best == mine.version else (best, holder)


def claims(
    rules: Rules, state: State, mine: Replica
) -> Iterator[tuple[Version | None, Name | None]]:
    """First the versions that peers hold, with the holder; then versions that are only known."""
    heard = [(peer.name, copy) for peer, copy in replicas(rules, state)]
    yield from ((copy.version, name) for name, copy in heard)
    yield from ((copy.known, None) for _, copy in heard)
    yield mine.known, None


def replicas(rules: Rules, state: State) -> Iterator[tuple[PeerView, Replica]]:
    """The peers that we reach, with their reports about their copies."""
    for peer in state.peers:
        copy = reported_copy(peer)
        if copy is not None and reaches(rules, peer, state.now):
            yield peer, copy


def newest_heard(state: State) -> Version | None:
    """The version that the replication daemon should know before it calls ours the newest.

    The last report of a peer that is gone counts, too: our daemon may never have received it.
    """
    copies = [copy for peer in state.peers if (copy := reported_copy(peer))]
    return newest(version for copy in copies for version in (copy.version, copy.known))


def led_before(state: State) -> Term:
    """The term of the last leadership before the present one."""
    return state.leading.after if state.leading else NO_TERM


def leader_update(rules: Rules, state: State) -> LeaderUpdate:
    """The part of the leadership that the replication daemon must know."""
    leading = state.leading
    if state.role is Role.LEADER and leading is not None:
        term, stopped = writes_under(rules, state), is_stopped(rules, state, leading)
        leaving = state.leaving is not None or state.controllee.state is ControlleeState.STOPPING
        return LeaderUpdate(
            state.leader, term, True, leading.started, stopped, state.since, leaving
        )
    leads = leader_lives(state, state.now) or may_lead_on(rules, state)
    return LeaderUpdate(state.leader if leads else None, last_led(state))


def is_stopped(rules: Rules, state: State, leading: LeaderState) -> bool:
    """Whether the scheduler has ended, and waits: in a pause, in a backoff, or for its state.

    A restart at once does not count: it must not wait for a version of the last writes.
    """
    ended = state.controllee.state is ControlleeState.STOPPED
    waits = rules.paused or leading.backs_off or leading.stays_stopped
    return (ended and waits) or state.gate.run is not None


def may_lead_on(rules: Rules, state: State) -> bool:
    """Mode majority: whether a silent leader may go on without us, because we reach too few voters
    and it needs none of us.
    """
    others = [name for name in rules.electorates[0] if name != rules.me]
    elsewhere = len(others) >= rules.majority
    if not rules.counts_votes or not elsewhere or state.leader is None:
        return False
    few = electors_heard(rules, state, state.now) < rules.majority
    return few and not is_proven_over(state, state.term, state.leader)


def writes_under(rules: Rules, state: State) -> Term:
    """The term for a leader's versions: not below any known one, so that they count as the newest.

    Mode majority: the member with authority leads last, even if its term is lower than an earlier
    one. That happens when members lost their records. The fencing token stays the term that was
    voted for. (In mode none the leadership itself gets a higher term.)
    """
    forgotten = [copy.forgotten_term for _, copy in replicas(rules, state)]
    known = max([term_known_to(state.replica), *forgotten])
    if not known or not rules.counts_votes:
        return state.term
    own = next_term(Term(known - 1), rules.seat(rules.me))
    return max(state.term, own) if own <= MAX_TERM and credible(state, own) else state.term


def last_led(state: State) -> Term:
    """The highest term that anybody led, according to us and every peer that we ever heard."""
    terms = [peer.standing.led for peer in state.peers if peer.standing]
    return max(led_term(state), *(term for term in terms if credible(state, term)), NO_TERM)


# --- While the start waits ---


def tick(state: Draft) -> None:
    """Repeat a preparation that failed."""
    gate = state.gate
    if gate.run is None or gate.retry_at is None or state.now < gate.retry_at:
        return
    run = replace(gate.run, id=state.next_run_id(), term=state.term)
    state.gate = replace(gate, run=run, retry_at=None, known=newest_heard(state))
    state.do(run)


def cancel(state: Draft) -> None:
    """Cancel the request: nobody waits for the state any more."""
    gate = state.gate
    if gate.run is None:
        return
    state.gate = Gate()
    if gate.retry_at is None:
        state.do(Cancel(gate.run.id))


# --- The last copy before Resign ---


def owes_flush(state: State, leading: LeaderState) -> bool:
    """Whether something ran in this leadership and its last state was not requested yet."""
    return state.replica is not None and leading.started and not state.gate.flushed


def flush(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Copy the last state to the successor. Without a link to it, copy to any member: the successor
    may get the state from there.
    """
    to = None if no_link(rules, state, leaving.successor) else leaving.successor
    run = Run(state.next_run_id(), CommandKind.FLUSH_STATE, state.term, leaving.cause, rules.me, to)
    state.gate = Gate(run, state.now, flushed=True)
    state.do(run)


# --- Which member could go on with the state ---


def is_current(rules: Rules, state: State) -> bool:
    """Whether our copy is good enough to ask for the leadership."""
    return state.replica is None or not too_old(rules, state, state.replica)


def too_old(rules: Rules, state: State, copy: Replica | None) -> bool:
    """Whether a copy would delay (or spoil) a planned move. If nobody has a copy, none would."""
    if state.replica is None or copy is None:
        return False
    if copy.version is None:
        known = (state.replica, *(theirs for _, theirs in replicas(rules, state)))
        return any(one.version is not None for one in known)
    return copy.lag_ms > rules.max_lag_ms


def no_link(rules: Rules, state: State, name: Name | None) -> str:
    """Why the replication daemons of that member and ours cannot talk, as either of them says;
    empty = they can. Members of earlier releases do not report this.
    """
    if state.replica is None or name is None:
        return ""
    theirs = reported_copy(state.peer(name))
    troubles = [*state.replica.unreachable, *(theirs.unreachable if theirs else ())]
    return next((because for other, because in troubles if other in {name, rules.me}), "")


def successor(rules: Rules, state: State) -> Name | None:
    """The member to resign to: the first in turn that can get our last changes and whose copy is
    not too old; otherwise the first in turn.
    """
    fresh = (
        peer
        for peer in candidates(rules, state, state.now)
        if not too_old(rules, state, reported_copy(peer)) and not no_link(rules, state, peer.name)
    )
    first = min(fresh, key=lambda peer: turn_of(rules, peer), default=None)
    return first.name if first else best_successor(rules, state, state.now)


def heir(rules: Rules, state: State, mine: Replica) -> Name | None:
    """A member that could start when we cannot: no peer that we reach has a newer copy.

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


def handover_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Why a planned move would lose changes or delay the start; empty = it would not."""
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
    theirs = reported_copy(state.peer(to)) if to is not None else None
    if theirs is not None and theirs.hindrance:
        return f"{to} may not start on the state: {theirs.hindrance}; --force moves anyway"
    if theirs is None or not too_old(rules, state, theirs):
        return ""
    if theirs.version is None:
        return f"{to} has no copy yet; let it catch up, or --force"
    return f"{to}'s state is too old: {age(theirs)}; let it catch up, or --force"


def lacks_daemon(rules: Rules, state: State, to: Name | None) -> bool:
    """Whether a planned move fails now only for want of a replication daemon: a restarted one is
    back in a moment.
    """
    mine, to = state.replica, to or successor(rules, state)
    if mine is None or state.leading is None or to not in rules.peers:
        return False
    theirs = reported_copy(state.peer(to))
    broken = mine.problem or (theirs is not None and theirs.problem)
    return bool(broken or no_link(rules, state, to))


def at_risk(rules: Rules, state: State, to: Name | None) -> str:
    """The changes that may be lost if our last ones reach nobody, in words."""
    theirs = copy_of(state, state.peer(to), state.now) if to is not None else None
    if theirs is None or theirs.version is None:
        return f"what {rules.identity.controllee} wrote last may be lost"
    return f"{to} has {age(theirs)}: what {rules.identity.controllee} wrote since may be lost"


def age(copy: Replica) -> str:
    """A copy's age in words, like `7.42, 3.1 s behind`."""
    if copy.version is None:
        return "none"
    return f"{copy.version}, {lag_in_words(seconds(copy.lag_ms))}"
