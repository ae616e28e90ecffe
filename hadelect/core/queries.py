"""Answers questions about a member's state, such as which peers it reaches.

Nothing here changes the state. A function that returns "why" returns "" if there is no such reason.
"""

from collections.abc import Iterator

from hadelect.core.effects import Emit
from hadelect.core.frozen import replace
from hadelect.core.messages import Hello, PeerState
from hadelect.core.replication.versions import Replica
from hadelect.core.state import LONG_AGO, PeerView, Promise, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.texts.sentences import (
    Reason,
    Topic,
    because,
    force_without,
    held,
    hindrance,
    may_belong_elsewhere,
    stranger,
)
from hadelect.core.vocabulary import (
    CALL_MS,
    LOCK,
    LONGEST_LEASE_MS,
    MAX_TERM,
    NO_MODE,
    NO_TERM,
    TERM_LEAP,
    Arbitration,
    ControlleeState,
    Identity,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    Term,
    VoteDenial,
    next_term,
    promise_length,
)

# --- Which terms a member believes: a wrong number must not use up all terms ---
#
# 1. A member always believes its proven terms. These are the terms in its own record, the term that
#    it leads or follows, and the term of its copy. A leader is also believed about its own term.
# 2. A term that a peer only claims to know is believed up to TERM_LEAP above the proven terms. No
#    working member is that far behind. So a wrong number changes nothing, however often it is sent.
# 3. A member reports only the terms that it knows itself, and not those that peers claim to know.
# 4. Disbelief weakens no promise, because the record is always believed. A member that has lost its
#    record learns no term from a peer that it does not believe (`has_learned`).

# The least time between two log lines about the wrong terms of one peer.
QUIET_MS = Millis(10_000)


def proven_term(state: State) -> Term:
    """Return the highest term that this member has voted for, followed, led, or finds on its disk.

    The terms on disk include that of its copy of the state. So even if the record is lost, the
    member's next leadership gets a higher term than the copy. Otherwise new versions would look
    older than the copy.
    """
    record, mine = state.record, state.replica
    written = mine.version.term if mine and mine.version else NO_TERM
    agreed = record.config.term if record.config else NO_TERM
    return Term(max(record.term, record.led, state.term, written, agreed))


def led_term(state: State) -> Term:
    """Return the highest term in which the pool has had a leader, as far as this member knows."""
    return max(state.record.led, state.term)


def last_led(state: State) -> Term:
    """Return the highest term that any member has led, according to us and to our peers."""
    terms = [peer.peer_state.led for peer in state.peers if peer.peer_state]
    return max(led_term(state), *(term for term in terms if credible(state, term)), NO_TERM)


def credible(state: State, term: Term) -> bool:
    return term <= proven_term(state) + TERM_LEAP


def highest_credible_term(state: State, *terms: Term) -> Term:
    """Return the highest of the proven term and of those `terms` that are credible."""
    proven = proven_term(state)
    return Term(max(proven, *(term for term in terms if term <= proven + TERM_LEAP), NO_TERM))


def known_term(state: State) -> Term:
    """Return the highest term that this member knows itself, as it reports it to its peers."""
    named = [entry.leadership.term for entry in state.known]
    marked = state.record.mark.term if state.record.mark else NO_TERM
    return highest_credible_term(state, *named, marked, term_known_to(state.replica))


def term_known_to(copy: Replica | None) -> Term:
    """Return the highest term that the replication daemon knows of, or NO_TERM for none."""
    if copy is None:
        return NO_TERM
    return max(copy.known.term if copy.known else NO_TERM, copy.forgotten_term)


def with_term_warning(
    state: State, view: PeerView, peer_state: PeerState
) -> tuple[PeerView, tuple[Emit, ...]]:
    """Return `view` and a warning if the peer's term is not credible, or else no effect.

    The returned view remembers the warning, so that the warning is not repeated.
    """
    if credible(state, peer_state.known_term) or state.now - view.logged_refusal_at < QUIET_MS:
        return view, ()
    event = logged(Kind.TERM_NOT_BELIEVED, peer=view.name, term=peer_state.known_term)
    if view.logged_refusal == (words := str(event)):
        return view, ()
    warning = Emit(state.role, state.term, event, warning=True)
    return replace(view, logged_refusal=words, logged_refusal_at=state.now), (warning,)


# --- Incompatible peers: they are alive, but their settings differ from ours ---
#
# With an incompatible peer (a "misfit" in some names), we exchange only Hellos. Such a peer could
# run a scheduler beside ours, and no vote or Alive would show that. So these rules apply:
#
# 1. In mode none, no member becomes a candidate or votes while an incompatible peer leads, or could
#    be elected without us. Such peers in mode none need only each other for that. Such peers in
#    mode majority need a majority of the list.
# 2. In modes majority and lock, no member becomes a candidate or votes while an incompatible peer
#    leads, or while one in another mode is a candidate. A candidate in our own mode is no danger,
#    because it needs voters that are bound by a promise to us.
# 3. When two leaders that are incompatible meet, one of them yields (`yields_to`).
#
# A Hello is at most `retry_refused_ms` old, which is shorter than the promise of any new voter.


def role_to_tell(state: State) -> Role:
    """Return the role that this member announces in its Hello.

    A former leader whose scheduler is not yet dead announces ELECTION, so that incompatible peers
    do not take it for harmless.
    """
    if state.role is Role.LEADER or state.controllee.state is ControlleeState.STOPPED:
        return state.role
    return Role.ELECTION


def blocking_misfits(rules: Rules, state: State) -> tuple[PeerView, ...]:
    """Return the incompatible peers that might run a scheduler, and so forbid an election here."""
    if rules.elects_itself:
        return ()
    stands_ms = rules.refused_ms + rules.lease_ms
    there = tuple(
        [p for p in state.peers if p.refused_because and state.now - p.refused_at < stands_ms]
    )
    if not rules.counts_votes and len(there) >= rules.majority:
        return there
    return tuple([peer for peer in there if might_lead(rules, peer.misfit)])


def incompatibility_in_words(rules: Rules, state: State) -> str:
    """Return why an incompatible or unlisted peer forbids an election here."""
    for peer in blocking_misfits(rules, state):
        return f"{peer.name} might lead beside us: {peer.refused_because}"
    for peer in state.peers:
        if peer.name in rules.guests and leads(rules, peer, state.now):
            return f"{peer.name} leads; it is in our file, but not in the list that we know"
    return ""


def might_lead(rules: Rules, misfit: Hello | None) -> bool:
    """Return whether the incompatible peer with this Hello might lead, by rules 1 and 2 above."""
    if misfit is None or misfit.identity == rules.identity:
        # The peer uses a name twice, or speaks another protocol. So its role is unknown.
        return not rules.counts_votes
    if rules.counts_votes and misfit.identity.arbitration is rules.identity.arbitration:
        return misfit.role is Role.LEADER
    if rules.counts_votes:
        return misfit.role in (Role.ELECTION, Role.LEADER)
    return misfit.identity.arbitration is Arbitration.NONE or misfit.role is Role.LEADER


def misfit_leaders(rules: Rules, state: State, now: Millis) -> list[Name]:
    """Return the incompatible peers whose recent Hello says that they lead."""
    return [
        peer.name
        for peer in state.peers
        if (hello := last_hello(rules, peer, now)) and hello.role is Role.LEADER
    ]


def last_hello(rules: Rules, peer: PeerView, now: Millis) -> Hello | None:
    """Return the last Hello of an incompatible peer, or None unless we have refused it recently."""
    is_there = peer.refused_because and now - peer.refused_at < rules.lease_ms + CALL_MS
    return peer.misfit if is_there else None


def clone_refusal(rules: Rules, state: State) -> str:
    """Return why this member must run no scheduler because another HAD may use its name.

    That happens if the machine was cloned. It matters only if this member would lead without votes,
    as in a pause, because then no voter can choose between the two machines.
    """
    # If a peer reports the second HAD, the reason lasts for a lease and CALL_MS after that report,
    # because the other daemon may not know of the conflict yet.
    if state.may_be_clone:
        return (
            "another HAD under this name may run the scheduler: stop the one that is a copy; if"
            f" this is the right one, `systemctl restart {HAD_UNIT}`"
        )
    for peer in state.peers if rules.holds else ():
        is_recent = state.now - peer.refused_at < rules.lease_ms + CALL_MS
        if peer.misfit and peer.misfit.double and is_recent:
            return f"{peer.name} hears another HAD under this name: stop the one that is a copy"
    return ""


def is_calling(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether a second machine has recently tried to connect under this peer's name."""
    return peer.twin is not None and now - peer.twin.at < rules.lease_ms + CALL_MS


def unverified_peer(rules: Rules, state: State) -> str:
    """Return why this member must not lead because the TLS handshake with a peer fails.

    There is such a reason only in mode none, on a member that has never known a leader and reaches
    no majority. That member might have a wrong certificate, and would start a second scheduler.
    """
    # A member that has ever been part of the pool is not held back. Otherwise one wrong certificate
    # would prevent every failover.
    if rules.counts_votes or state.record.config is not None or led_term(state) != NO_TERM:
        return ""
    if rules.has_majority((rules.me, *reached(rules, state, state.now))):
        return ""
    for peer in state.peers:
        if peer.unverified_because and state.now - peer.unverified_at < rules.lease_ms + CALL_MS:
            return may_belong_elsewhere(peer.name, peer.unverified_because)
    return ""


# When leaders of two modes meet, the one whose mode comes first here stays.
STAYS_FIRST = (Arbitration.MAJORITY, Arbitration.LOCK, Arbitration.NONE)


def yields_to(rules: Rules, sender: Name, theirs: Identity) -> bool:
    """Return whether this leader must step down for `sender`, an incompatible leader."""
    ours = rules.identity
    if rules.counts_votes and theirs.pool != ours.pool and rules.me not in theirs.voters:
        return False  # That machine has moved to another pool.
    if theirs.arbitration is not ours.arbitration:
        return STAYS_FIRST.index(theirs.arbitration) < STAYS_FIRST.index(ours.arbitration)
    return may_stay(rules, sender, theirs)


def may_stay(rules: Rules, sender: Name, theirs: Identity) -> bool:
    """Return whether `sender`, an incompatible peer that leads, has a higher priority than we have.

    If the two HAD_LISTs contradict each other, the alphabetical order decides, so that both members
    choose the same winner.
    """
    # If the other list spells both names differently, the member whose list sorts first wins. If
    # the two lists order us differently, the name that sorts first wins.
    if sender not in theirs.members and rules.me not in theirs.members:
        return theirs.members < rules.identity.members
    here = rules.position(sender) < rules.position(rules.me)
    if {sender, rules.me} <= set(theirs.members):
        there = theirs.members.index(sender) < theirs.members.index(rules.me)
        return here if here is there else sender < rules.me
    return here


# --- Whether the pool has confirmed the mode in this member's file (membership/mode.py) ---


def mode_is_confirmed(rules: Rules, state: State) -> bool:
    """Return whether the record has the same mode as this member's file, or has no mode yet."""
    return state.record.mode in ("", rules.identity.arbitration.value)


def mode_waits_for(rules: Rules, state: State) -> list[PeerView]:
    """Return the peers that must still confirm the new mode in our file before we may use it."""
    others = [peer for peer in state.peers if peer.name in rules.voters]
    missing = [peer for peer in others if not confirms_mode(rules, peer, state.now)]
    if not rules.counts_votes and 2 * len(missing) < len(rules.voters):
        return [peer for peer in missing if not needs_majority(rules, state, peer)]
    return missing


def confirms_mode(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether this peer confirms a change of the pool's mode to the mode in our file."""
    # While a peer is starting, a scheduler of the old mode may be left there.
    peer_state = peer.peer_state
    ready = peer_state is not None and peer_state.role is not Role.PRE and not peer_state.other_mode
    return ready and reaches(rules, peer, now)


def needs_majority(rules: Rules, state: State, peer: PeerView) -> bool:
    """Return whether this incompatible peer could lead only with a majority of our own voters."""
    hello = last_hello(rules, peer, state.now)
    if hello is None or hello.role in (Role.PRE, Role.LEADER):
        return False
    same_list = hello.config == state.record.config
    return same_list and hello.identity.arbitration is Arbitration.MAJORITY


def mode_trouble(rules: Rules, state: State) -> str:
    """Return why this member may neither lead nor vote because its HAD_ARBITRATION is new."""
    if mode_is_confirmed(rules, state):
        return ""
    missing = mode_waits_for(rules, state)
    silent = [peer.name for peer in missing if not last_hello(rules, peer, state.now)]
    before = "" if state.record.mode == NO_MODE else f" (the pool has {state.record.mode})"
    return (
        f"HAD_ARBITRATION = {rules.identity.arbitration.value} is new here{before}, and"
        f" {' '.join([peer.name for peer in missing])} must confirm it: write one mode into all"
        " files, and restart HAD where you have changed it"
    ) + (f"; if gone for good: {force_without(silent)}" if silent else "")


# --- How old the copies of the state are now ---
#
# While another member leads and writes, a copy grows older than its replication daemon has
# reported. The leader's own copy is as old as reported, and so is every copy while nobody leads.
#
# A lag of 0 says that the copy equals the leader's files. The replication daemon reports at once
# when that ends, so 0 stays 0 as long as such a report would reach us.
# Example with a lease of 10 s: a peer reports 2 s at 20.0, so at 23.0 we show 5 s. Had it reported
# 0, we would show 0 until 25.0 (half a lease), and 6 s at 26.0.

CRASH_LAG_MS = 5_000  # A healthy standby is at most so far behind.
UNKNOWN_LAG_SECONDS = 365 * 86_400  # A lag of a year or more stands for "unknown".


def copy_now(state: State, now: Millis) -> Replica | None:
    """Return our own copy's report with the lag as it is at `now`, or None without replication."""
    leads = state.role is Role.LEADER
    # A daemon that is silent also sets `problem`.
    fresh = state.replica is not None and not state.replica.problem
    return with_current_lag(state, state.replica, now - state.replica_at, leads=leads, fresh=fresh)


def copy_of(state: State, peer: PeerView, now: Millis) -> Replica | None:
    """Return a peer's copy with the lag as it is at `now`, or None if the peer reported none."""
    leads = state.leader == peer.name
    since = now - peer.copy_reported_at
    lease_ms = peer.peer_state.longest_lease_ms if peer.peer_state and not peer.gone else 0
    fresh = 2 * since < lease_ms  # The peer reports several times in a lease.
    return with_current_lag(state, reported_copy(peer), since, leads=leads, fresh=fresh)


def copy_for_peers(replica: Replica | None, reached: tuple[Name, ...]) -> Replica | None:
    """Return the report about our copy, shortened for sending to the peers.

    An unreachable replication daemon stays in the report only if we do reach its HAD. So a
    heartbeat stays short, however many machines are off.
    """
    if replica is None or not replica.unreachable:
        return replica
    still_there = tuple([one for one in replica.unreachable if one[0] in reached])
    return replace(replica, unreachable=still_there)


def reported_copy(peer: PeerView) -> Replica | None:
    return peer.peer_state.replica if peer.peer_state else None


def with_current_lag(
    state: State, copy: Replica | None, since: int, *, leads: bool, fresh: bool
) -> Replica | None:
    """Return `copy` with its lag raised by `since`, the age of the report in ms.

    `leads` says that the copy is the leader's. `fresh` says that we would have heard by now if the
    copy had fallen behind.
    """
    if copy is None or leads or state.leader is None or (fresh and not copy.lag_ms):
        return copy
    return replace(copy, lag_ms=Millis(copy.lag_ms + max(0, since)))


def lag_in_words(lag_seconds: float, length: str = "") -> str:
    """Return a text such as `3.1 s behind`. If `length` is given, it replaces the `3.1 s`."""
    if lag_seconds >= UNKNOWN_LAG_SECONDS:
        return "lag unknown"
    return f"{length or f'{lag_seconds:.1f} s'} behind"


# --- Which peers a member reaches, which are fit, which is next, and why the member waits ---


def reaches(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether this peer is compatible, has not left, and was heard within one lease.

    The longer of our lease and the peer's lease applies, because a peer sends only as often as its
    own lease requires.
    """
    theirs = peer.peer_state.longest_lease_ms if peer.peer_state else 0
    silence = now - peer.heard_at
    return not (peer.gone or peer.refused_because) and silence < max(rules.lease_ms, theirs)


def reached(rules: Rules, state: State, now: Millis) -> tuple[Name, ...]:
    return tuple([peer.name for peer in state.peers if reaches(rules, peer, now)])


def leader_lives(state: State, now: Millis) -> bool:
    """Return whether this member still takes its leader for alive."""
    if state.leader is None or now >= state.patience_until:
        return False
    return not is_proven_over(state, state.term, state.leader)


def may_still_run_ms(state: State, lost: tuple[Name, ...]) -> int:
    """Return for how long one of the `lost` members could still be running a scheduler.

    That is the longest possible lease, counted from their last sign of life or from our own start.
    """
    signs = [max(peer.heard_at, peer.refused_at) for peer in state.peers if peer.name in lost]
    return max(0, max(state.started_at, *signs) + promise_length(LONGEST_LEASE_MS) - state.now)


def is_proven_over(state: State, term: Term, leader: Name) -> bool:
    """Return whether we have proof that the scheduler of that leadership is dead."""
    return bool(state.released) and Leadership(term, leader) in state.released


def active_promise(state: State, now: Millis) -> Promise | None:
    """Return our promise to support only one leader, or None if none binds us at `now`."""
    promise = state.promise
    if promise is None or now >= promise.until:
        return None
    return None if is_proven_over(state, promise.term, promise.leader) else promise


def next_own_term(rules: Rules, state: State, now: Millis) -> Term:
    """Return the term in which this member would ask for votes now."""
    # A member that has started without a record also considers the peers that it does not reach any
    # more.
    terms = (
        peer.peer_state.known_term
        for peer in state.peers
        if peer.peer_state and (state.started_without_record or reaches(rules, peer, now))
    )
    return next_term(
        highest_credible_term(state, known_term(state), *terms), rules.term_offset(rules.me)
    )


def is_vote_embargoed(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member's votes and acks must not count at `now`."""
    return now < state.embargo_until or not mode_is_confirmed(rules, state)


def is_idle(state: State) -> bool:
    """Return whether this member leads, but runs no scheduler and plans no start.

    That happens when the scheduler has exited during a pause, or when an operator has stopped it.
    """
    if state.leading is None or state.restart_at is not None or state.gate.run is not None:
        return False
    return state.controllee.state is ControlleeState.STOPPED


def why_stopped(state: State) -> str:
    """Return why this leader is "not ready", but only while its scheduler is stopped."""
    return state.fitness.unready if state.controllee.state is ControlleeState.STOPPED else ""


def unfit_because(rules: Rules, state: State) -> str:
    return (
        barred_because(rules, state) or cooling_because(rules, state) or waits_because(rules, state)
    )


def barred_because(rules: Rules, state: State) -> str:
    """Return why this member cannot lead however long it waits."""
    if other_mode := mode_trouble(rules, state):
        return other_mode
    if rules.witness:
        return "a witness never leads"
    if rules.hold and not rules.holds:
        return held(rules.hold)
    if rules.never_leads:
        return stranger(rules.me)
    fitness = state.fitness
    broken = fitness.leftover or fitness.store or fitness.foreign or fitness.program
    return broken or fitness.inactive


def cooling_because(rules: Rules, state: State) -> str:
    """Return why this member is unfit during its cooldown."""
    fitness = state.fitness
    if fitness.controllee:
        return f"{fitness.controllee}; once that is repaired: `{HADELECT} retry {rules.me}`"
    return fitness.state


def waits_because(rules: Rules, state: State) -> str:
    """Return why this member cannot lead yet, if that reason may end by itself."""
    if state.controllee.state is ControlleeState.STOP_FAILED:
        return "stop_failed: its scheduler cannot be killed"
    if state.role is Role.PRE:
        return "not ready yet"
    if state.role is not Role.LEADER and not state.secret_hash:
        return "the supervisor is not ready"
    if alone := clone_refusal(rules, state) or lacks_state(rules, state):
        return alone
    if state.role is Role.LEADER:
        return ""
    if rules.uses_lock and not rules.elects_itself and (lost := lock_trouble(rules, state)):
        return lost
    if state.replica is not None and state.replica.problem:
        return state.replica.problem
    return incompatibility_in_words(rules, state) or unverified_peer(rules, state)


def declines(rules: Rules, state: State) -> bool:
    """Return whether a planned move to this member cannot succeed, so no leader should try it."""
    # A standby that is only being restarted does not decline, because it is worth waiting for.
    if state.ending and state.leading is not None:
        return True
    copy = state.replica
    refuses_state = copy is not None and bool(
        copy.hindrance or (copy.problem and state.hears_replication)
    )
    return refuses_state or state.fitness.is_unable or bool(barred_because(rules, state))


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
            "HAD_LOCK_FILE is a copy that the leader does not renew: mount the shared one; only if"
            f" that is gone for good, `systemctl restart {HAD_UNIT}`"
        )
    hears_leader = state.heard_at > LONG_AGO and leader_lives(state, state.now)
    if lock.peer_state and hears_leader and lock.peer_state.term < state.term:
        return f"HAD_LOCK_FILE does not show that {state.leader} leads: is it the shared one?"
    return ""


def lacks_state(rules: Rules, state: State) -> str:
    """Return why the scheduler's state on the shared disk is missing on this machine.

    This is checked only in mode lock, on the holder of a pause or disable. The holder needs no
    lock, so nothing else shows that the shared disk is mounted.
    """
    return state.peer(LOCK).lacks_state if rules.uses_lock and rules.holds else ""


def lock_of_leader(rules: Rules, state: State) -> str:
    """Return the id of the lock that the leader uses, or "" if this member does not know it."""
    source = LOCK if state.leader == rules.me else state.leader
    return next((p.peer_state.lock for p in state.peers if p.name == source and p.peer_state), "")


def drained(why: str) -> Reason:
    """Return the obstacle "this member is drained", with the operator's reason `why`."""
    return hindrance(Topic.DRAINED, because=why or "an operator asked")


def obstacle(rules: Rules, state: State, now: Millis) -> str:
    """Return the gravest reason why this member may not become a candidate now."""
    first = next(obstacles(rules, state, now), None)
    return because(first) if first else ""


def obstacles(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """Yield all reasons why this member may not become a candidate now, the gravest first."""
    unfit = unfit_because(rules, state)
    if state.fitness.until is not None and best_successor(rules, state, now) is None:
        # A cooldown does not hold this member back if no other head node could lead.
        unfit = barred_because(rules, state) or waits_because(rules, state)
    if unfit:
        yield hindrance(Topic.UNFIT, because=unfit, **cooldown_left(state, now))
    if is_drained(state):
        yield drained(state.record.drained_because)
    if state.ending:
        yield hindrance(Topic.ENDING)
    if state.controllee.state is not ControlleeState.STOPPED:
        yield hindrance(Topic.OWN_TREE)
    if now < state.embargo_until:
        yield hindrance(Topic.MUTE, left_seconds=seconds(state.embargo_until - now))
    if state.role is not Role.ELECTION and state.durable < state.promise_serial:
        yield hindrance(Topic.DISK_BEHIND)
    promise = active_promise(state, now)
    if promise and promise.leader != rules.me:
        left = seconds(promise.until - now)
        to, term = promise.leader, promise.term
        yield hindrance(Topic.PROMISED, leader=to, term=term, left_seconds=left)
    if not has_learned(rules, state, now):
        yield hindrance(Topic.TERMS_UNKNOWN)
    if next_own_term(rules, state, now) > MAX_TERM:
        yield hindrance(Topic.TERMS_SPENT, term=known_term(state))
    if unheard := unheard_at_start(rules, state, now):
        left = seconds(asks_until(rules, state) - now)
        yield hindrance(Topic.JUST_STARTED, unheard=unheard, left_seconds=left)


def cooldown_left(state: State, now: Millis) -> dict[str, float]:
    until = state.fitness.until
    return {} if until is None else {"left_seconds": seconds(until - now)}


def seconds(length_ms: int) -> float:
    return max(0, length_ms) / 1000


def unheard_at_start(rules: Rules, state: State, now: Millis) -> str:
    """Return the peers that a member must hear after its start before it may lead, or "".

    A member waits only if it could become the leader without a majority's votes: in mode none, or
    as the holder of a pause or disable.
    """
    # In mode none, a candidate asks all peers that it reaches. It does not know these peers yet in
    # the first lease after its start, or after a stall of a lease or longer. In the other modes,
    # the pause or disable may have ended while the machine was off, so after a boot the member asks
    # first. In a pause it needs answers from a majority. In a disable it waits for all, but at most
    # as long as a member without a record would wait.
    if rules.counts_votes:
        if not (rules.elects_itself and state.record.started_without_record):
            return ""
        heard = [rules.me, *(peer.name for peer in state.peers if peer.peer_state)]
        silent = [name for name in rules.electors if name not in heard]
        if rules.paused:
            return ", ".join(silent) if 2 * len(silent) >= len(rules.electors) else ""
        return ", ".join(silent) if now < asks_until(rules, state) else ""
    began = now if was_stalled(rules, state, now) else state.started_at
    if now >= began + longest_lease(rules, state):
        return ""
    return ", ".join(p.name for p in state.peers if p.peer_state is None or p.heard_at < began)


def asks_until(rules: Rules, state: State) -> Millis:
    """Return until when a member that has just started waits for its peers' first answers."""
    length = promise_length(LONGEST_LEASE_MS) if rules.counts_votes else longest_lease(rules, state)
    return Millis(state.started_at + length)


def was_stalled(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member is no leader, and has just been frozen for a lease or longer."""
    # The Tick that reports such a stall may come only after other events.
    return state.role is not Role.LEADER and now - state.report_due >= rules.lease_ms


def longest_lease(rules: Rules, state: State) -> Millis:
    """Return the longest lease that any leader may be relying on, as far as this member knows.

    This can be longer than the lease in `rules` while a new lease is being introduced.
    """
    leading = state.leading  # A leader's own earlier promises are over.
    own = leading.longest_ms if leading else state.record.longest_lease_ms
    # Votes for the lease that we have asked for may be on their way.
    claimed = state.candidacy.lease_ms if state.candidacy else 0
    return Millis(max(rules.lease_ms, own, claimed))


def has_learned(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member knows enough about past terms to vote.

    A member that found its record on disk always does. Any other member first needs the peers'
    reports: in mode none from each peer that it reaches, and in mode majority from a majority of
    the other members. In a new pool, which has never had a leader, the member itself counts towards
    that majority.
    """
    # The exception for a new pool lets it start while one member is down.
    if not state.started_without_record:
        return True
    if not rules.counts_votes:
        return all(peer.peer_state for peer in state.peers if reaches(rules, peer, now))
    # `state.peers` may include more names from our own file.
    voters = [peer for peer in state.peers if peer.name in rules.voters]
    informed = [p for p in voters if p.peer_state and credible(state, p.peer_state.known_term)]
    if len(informed) >= len(voters) // 2 + 1:
        return True
    names = [rules.me, *(peer.name for peer in informed)]
    return rules.has_majority(names) and all(
        p.peer_state.never_saw_leader for p in informed if p.peer_state
    )


def denial_to_anybody(rules: Rules, state: State, now: Millis) -> VoteDenial | None:
    """Return why this member would refuse every candidate, even with no leader and no promise."""
    if not is_tree_dead(state):
        return VoteDenial.PROMISED
    if blocking_misfits(rules, state):
        return VoteDenial.INCOMPATIBLE
    if is_vote_embargoed(rules, state, now) or state.role is Role.PRE:
        return VoteDenial.MUTE
    if not has_learned(rules, state, now):
        return VoteDenial.BLANK
    return None


def is_tree_dead(state: State) -> bool:
    return state.controllee.state is ControlleeState.STOPPED


def is_candidate_peer(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether this peer could become the leader now."""
    peer_state = peer.peer_state
    if peer_state is None or not reaches(rules, peer, now) or rules.hold:
        return False
    if peer.name not in rules.identity.members or peer_state.role is Role.PRE:
        return False
    return peer_state.fit and not peer_state.drained and is_backed(rules, peer.name, peer_state)


def fit_members(rules: Rules, state: State, now: Millis) -> int:
    """Return how many head nodes could lead now, including this member."""
    ours = not unfit_because(rules, state) and not state.record.drained
    return ours + sum(is_candidate_peer(rules, peer, now) for peer in state.peers)


def failures_left(rules: Rules, state: State, now: Millis) -> int:
    """Return how many more members may fail while the pool can still have a leader."""
    left = fit_members(rules, state, now) - 1
    if rules.identity.arbitration is Arbitration.MAJORITY:
        waiting = [p.name for p in state.peers if p.peer_state and p.peer_state.vote_embargoed]
        waiting += [rules.me] if is_vote_embargoed(rules, state, now) else []
        voting = {rules.me, *reached(rules, state, now)}.difference(waiting)
        left = min(left, len(voting.intersection(rules.electorates[0])) - rules.majority)
    return max(0, left)


def electors_heard(rules: Rules, state: State, now: Millis) -> int:
    """Return how many voters this member reaches, including itself if its own vote counts."""
    there = {rules.me, *reached(rules, state, now)}
    return sum([name in there for name in rules.electorates[0]])


def is_backed(rules: Rules, name: Name, peer_state: PeerState) -> bool:
    """Return whether the member `name` reports that it hears enough voters to be elected."""
    # A member in its vote embargo has just started, and has not yet said which peers it hears.
    if not rules.counts_votes or peer_state.vote_embargoed:
        return True
    return rules.has_majority((name, *peer_state.hears))


def leads(rules: Rules, peer: PeerView, now: Millis) -> bool:
    says = peer.peer_state is not None and peer.peer_state.role is Role.LEADER
    return says and reaches(rules, peer, now)


# The head node with the lowest Turn becomes a candidate first. The parts are whether the head node
# is unable to serve, whether it is not ready, and its position in HAD_LIST.
Turn = tuple[bool, bool, int]


def unready_because(state: State) -> str:
    """Return why this member is "not ready". Such a member leads only if no other head node can."""
    fitness = state.fitness
    if fitness.unready or fitness.trouble:
        return fitness.unready or fitness.trouble
    is_hindered = state.replica is not None and bool(state.replica.hindrance)
    return "there is a warning about its state" if is_hindered else ""


def own_turn(rules: Rules, state: State) -> Turn:
    return (state.fitness.is_unable, bool(unready_because(state)), rules.position(rules.me))


def turn_of(rules: Rules, peer: PeerView) -> Turn:
    says, position = peer.peer_state, rules.position(peer.name)
    if says is None:
        return (False, False, position)
    return (says.is_unable, bool(says.unready_because), position)


def seniors_ahead(rules: Rules, state: State, gone: Name | None, now: Millis) -> int:
    """Return how many head nodes could lead and should become a candidate before this member.

    `gone` is the old leader, which is not counted.
    """
    mine = own_turn(rules, state)
    return sum(
        turn_of(rules, peer) < mine and peer.name != gone
        for peer in state.peers
        if is_candidate_peer(rules, peer, now)
    )


def waits_for_embargoed_senior(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether to wait for a head node of higher priority that may not vote or lead yet.

    The wait lasts one lease at most. So the first entry of HAD_LIST leads a new pool, even if it
    has started a moment after the others. A head node that is less ready than this member is not
    waited for, because it should not lead.
    """
    mine = rules.position(rules.me)
    return now < state.patience_until + longest_lease(rules, state) and any(
        rules.position(peer.name) < mine
        and turn_of(rules, peer) < own_turn(rules, state)
        and peer.peer_state is not None
        and peer.peer_state.vote_embargoed
        for peer in candidates(rules, state, now)
    )


def candidates(rules: Rules, state: State, now: Millis) -> Iterator[PeerView]:
    return (peer for peer in state.peers if is_candidate_peer(rules, peer, now))


def best_successor(rules: Rules, state: State, now: Millis) -> Name | None:
    """Return the other head node that should lead next, or None if no peer could lead."""
    able = candidates(rules, state, now)
    first = min(able, key=lambda peer: turn_of(rules, peer), default=None)
    return first.name if first else None


def outranks(rules: Rules, one: Leadership, other: Leadership) -> bool:
    """Return whether the leader of `one` has a higher priority than the leader of `other`.

    In mode none, this decides which of two leaders goes on leading.
    """
    own, others = rules.priority(one.leader), rules.priority(other.leader)
    if own != others:
        return (own if own is not None else -1) > (others if others is not None else -1)
    if one.term != other.term:
        return one.term > other.term
    return one.leader < other.leader
