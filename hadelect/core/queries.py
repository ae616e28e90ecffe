"""Questions that a member answers from its state; nothing here changes the state.

Which terms does it believe, which peers are incompatible, how old are the copies of the state?
Then: which peers does it reach, which are fit, which is next, and why does this member wait?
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
    NO_CONFIG,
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
    next_term,
    promise_length,
)

# --- Which terms a member believes: a wrong number must not use up all terms ---
#
# 1. Proven terms always count: those in our own record, of the leadership that we lead or
#    follow, and of the state on our disk. A leader is also believed about its own term.
# 2. Terms that others claim to know count only within TERM_LEAP of the proven ones. No working
#    member is so far behind, so a wrong number changes nothing, however often it is sent.
# 3. We report only what we know ourselves, not what others claim to know.
# 4. Disbelief weakens no promise: a record is always believed. A member that lost its record
#    does not learn a term from a peer that it does not believe (`has_learned`).

QUIET_MS = Millis(10_000)  # Minimum time between two log lines about one peer's wrong terms.


def proven_term(state: State) -> Term:
    """The highest term that this member voted for, followed, led or has state of.

    The state names the term under which it was written. If only the record is lost, a new leader
    must still get a higher term; otherwise its writes would look older than they are.
    """
    record, mine = state.record, state.replica
    written = mine.version.term if mine and mine.version else NO_TERM
    agreed = record.config.term if record.config else NO_TERM
    return Term(max(record.term, record.led, state.term, written, agreed))


def led_term(state: State) -> Term:
    """The highest term that anybody led, as far as we know ourselves."""
    return max(state.record.led, state.term)


def last_led(state: State) -> Term:
    """Return the highest term that anybody led, according to us and every peer that we heard."""
    terms = [peer.peer_state.led for peer in state.peers if peer.peer_state]
    return max(led_term(state), *(term for term in terms if credible(state, term)), NO_TERM)


def credible(state: State, term: Term) -> bool:
    """Whether a peer can really know this term."""
    return term <= proven_term(state) + TERM_LEAP


def highest_credible_term(state: State, *terms: Term) -> Term:
    """The highest of our proven term and those of `terms` that are credible."""
    proven = proven_term(state)
    return Term(max(proven, *(term for term in terms if term <= proven + TERM_LEAP), NO_TERM))


def known_term(state: State) -> Term:
    """The term that we report: the highest proven, or named by leaders or holders of state."""
    named = [entry.leadership.term for entry in state.known]
    marked = state.record.mark.term if state.record.mark else NO_TERM
    return highest_credible_term(state, *named, marked, term_known_to(state.replica))


def term_known_to(copy: Replica | None) -> Term:
    """The highest term that our replication daemon reports."""
    if copy is None:
        return NO_TERM
    return max(copy.known.term if copy.known else NO_TERM, copy.forgotten_term)


def with_term_warning(
    state: State, view: PeerView, peer_state: PeerState
) -> tuple[PeerView, tuple[Emit, ...]]:
    """Log a peer's impossible term: the same one once, others at most every QUIET_MS."""
    if credible(state, peer_state.known_term) or state.now - view.logged_refusal_at < QUIET_MS:
        return view, ()
    event = logged(Kind.TERM_NOT_BELIEVED, peer=view.name, term=peer_state.known_term)
    if view.logged_refusal == (words := str(event)):
        return view, ()
    warning = Emit(state.role, state.term, event, warning=True)
    return replace(view, logged_refusal=words, logged_refusal_at=state.now), (warning,)


# --- Misfits: peers that are alive but incompatible ---
#
# We exchange only Hellos with a misfit. It could run a scheduler beside ours, and no vote or Alive
# would show that. So:
# 1. Mode none: nobody stands or votes while a misfit leads or could be elected without us. Misfits
#    in mode none need only each other; those in mode majority need a majority of the list.
# 2. Modes majority and lock: nobody stands or votes while a misfit leads, or one in another mode
#    stands. Others in our mode need voters that are bound by a promise to us.
# 3. Of two leaders that are misfits to each other, one yields when they meet (`yields_to`).
# A Hello is at most `retry_refused_ms` old: less than the promise of any new voter lasts.


def role_to_tell(state: State) -> Role:
    """The role in our Hello: a member whose process tree still lives counts as a candidate."""
    if state.role is Role.LEADER or state.controllee.state is ControlleeState.STOPPED:
        return state.role
    return Role.ELECTION


def blocking_misfits(rules: Rules, state: State) -> tuple[PeerView, ...]:
    """The misfits because of which nobody may be elected here. Who holds the pool needs nobody."""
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
    """Why misfits forbid an election here; empty = they do not."""
    for peer in blocking_misfits(rules, state):
        return f"{peer.name} might lead beside us: {peer.refused_because}"
    for peer in state.peers:
        if peer.name in rules.guests and leads(rules, peer, state.now):
            return f"{peer.name} leads; it is in our file, but not in the list that we know"
    return ""


def might_lead(rules: Rules, misfit: Hello | None) -> bool:
    """Whether this misfit could have a scheduler, or get one without us and without others."""
    if misfit is None or misfit.identity == rules.identity:
        # A name used twice, or another protocol: its role is unknown.
        return not rules.counts_votes
    if rules.counts_votes and misfit.identity.arbitration is rules.identity.arbitration:
        return misfit.role is Role.LEADER
    if rules.counts_votes:
        return misfit.role in (Role.ELECTION, Role.LEADER)
    return misfit.identity.arbitration is Arbitration.NONE or misfit.role is Role.LEADER


def misfit_leaders(rules: Rules, state: State, now: Millis) -> list[Name]:
    """The misfits that said a moment ago that they lead."""
    return [
        peer.name
        for peer in state.peers
        if (hello := last_hello(rules, peer, now)) and hello.role is Role.LEADER
    ]


def last_hello(rules: Rules, peer: PeerView, now: Millis) -> Hello | None:
    """Of a misfit that is still there."""
    is_there = peer.refused_because and now - peer.refused_at < rules.lease_ms + CALL_MS
    return peer.misfit if is_there else None


def clone_refusal(rules: Rules, state: State) -> str:
    """Why a member that needs no votes must run nothing: it may be a clone. Empty = it may.

    This lasts a while after the refusals end: the other one of its name may not know yet.
    """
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
    """Return whether a second machine still calls under this peer's name."""
    return peer.twin is not None and now - peer.twin.at < rules.lease_ms + CALL_MS


def unverified_peer(rules: Rules, state: State) -> str:
    """Return why a new member must not take a peer's silence for its death, or "" if it may.

    Only mode none leads because of silence. A member that has ever been part of the pool goes on:
    otherwise one wrong certificate would prevent every failover.
    """
    if rules.counts_votes or state.record.config is not None or led_term(state) != NO_TERM:
        return ""
    if rules.has_majority((rules.me, *reached(rules, state, state.now))):
        return ""
    for peer in state.peers:
        if peer.unverified_because and state.now - peer.unverified_at < rules.lease_ms + CALL_MS:
            return may_belong_elsewhere(peer.name, peer.unverified_because)
    return ""


STAYS_FIRST = (Arbitration.MAJORITY, Arbitration.LOCK, Arbitration.NONE)


def yields_to(rules: Rules, sender: Name, theirs: Identity) -> bool:
    """Whether this leader yields to a misfit that leads. The misfit gets the opposite answer."""
    ours = rules.identity
    if rules.counts_votes and theirs.pool != ours.pool and rules.me not in theirs.voters:
        return False  # That machine has moved to another pool.
    if theirs.arbitration is not ours.arbitration:
        return STAYS_FIRST.index(theirs.arbitration) < STAYS_FIRST.index(ours.arbitration)
    return may_stay(rules, sender, theirs)


def may_stay(rules: Rules, sender: Name, theirs: Identity) -> bool:
    """Whether a misfit that leads beside us may go on, because it is senior. Both sides must get
    the same answer: if our lists disagree, the smaller name is senior; if they spell the names
    differently, the member with the smaller list.
    """
    if sender not in theirs.members and rules.me not in theirs.members:
        return theirs.members < rules.identity.members
    here = rules.position(sender) < rules.position(rules.me)
    if {sender, rules.me} <= set(theirs.members):
        there = theirs.members.index(sender) < theirs.members.index(rules.me)
        return here if here is there else sender < rules.me
    return here


# --- Whether the mode of this member's file is the pool's (mode.py) ---


def mode_is_confirmed(rules: Rules, state: State) -> bool:
    return state.record.mode in ("", rules.identity.arbitration.value)


def mode_waits_for(rules: Rules, state: State) -> list[PeerView]:
    """The voters that have not confirmed our mode."""
    others = [peer for peer in state.peers if peer.name in rules.voters]
    missing = [peer for peer in others if not confirms_mode(rules, peer, state.now)]
    if not rules.counts_votes and 2 * len(missing) < len(rules.voters):
        return [peer for peer in missing if not needs_majority(rules, state, peer)]
    return missing


def confirms_mode(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """In PRE, a scheduler of the old mode may be left there."""
    peer_state = peer.peer_state
    ready = peer_state is not None and peer_state.role is not Role.PRE and not peer_state.other_mode
    return ready and reaches(rules, peer, now)


def needs_majority(rules: Rules, state: State, peer: PeerView) -> bool:
    """Whether a misfit does not lead, and would need a majority of our voters for that."""
    hello = last_hello(rules, peer, state.now)
    if hello is None or hello.role in (Role.PRE, Role.LEADER):
        return False
    same_list = hello.config == state.record.config
    return same_list and hello.identity.arbitration is Arbitration.MAJORITY


def mode_trouble(rules: Rules, state: State) -> str:
    """Why this member neither leads nor votes in the mode of its file; empty = it may."""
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
# While another member leads and writes, a copy grows older than its replication daemon
# reported. The leader's own copy, and any copy while nobody leads, is as old as reported.
#
# A lag of 0 says that the copy equals the leader's files. The replication daemon reports at once
# when that ends, so 0 stays 0 as long as such a report would reach us.
# Example with a lease of 10 s: a peer reports 2 s at 20.0, so at 23.0 we show 5 s. Had it reported
# 0, we would show 0 until 25.0 (half a lease), and 6 s at 26.0.

UNKNOWN_LAG_SECONDS = 365 * 86_400  # A lag of a year or more stands for "unknown".


def copy_now(state: State, now: Millis) -> Replica | None:
    """Our own copy, with its present age."""
    leads = state.role is Role.LEADER
    fresh = state.replica is not None and not state.replica.problem  # A silent daemon is a problem.
    return with_current_lag(state, state.replica, now - state.replica_at, leads=leads, fresh=fresh)


def copy_of(state: State, peer: PeerView, now: Millis) -> Replica | None:
    """A peer's copy, with its present age."""
    leads = state.leader == peer.name
    since = now - peer.copy_reported_at
    lease_ms = peer.peer_state.longest_lease_ms if peer.peer_state and not peer.gone else 0
    fresh = 2 * since < lease_ms  # It reports at least four times in a lease.
    return with_current_lag(state, reported_copy(peer), since, leads=leads, fresh=fresh)


def copy_for_peers(replica: Replica | None, reached: tuple[Name, ...]) -> Replica | None:
    """Omit unreachable replication daemons of members that we do not reach at all: every member
    sees that by itself. So a heartbeat stays short, however many machines are off.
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
    if copy is None or leads or state.leader is None or (fresh and not copy.lag_ms):
        return copy
    return replace(copy, lag_ms=Millis(copy.lag_ms + max(0, since)))


def lag_in_words(lag_seconds: float, length: str = "") -> str:
    """`3.1 s behind`, or `lag unknown`. `length`: the same time in other units."""
    if lag_seconds >= UNKNOWN_LAG_SECONDS:
        return "lag unknown"
    return f"{length or f'{lag_seconds:.1f} s'} behind"


# --- Which peers a member reaches, which are fit, which is next, why the member waits ---
#
# Every question has one answer, given in one place.


def reaches(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Whether we had a message from this peer within one lease: the longer one of ours and its own,
    because a peer sends as often as its own lease requires.
    """
    theirs = peer.peer_state.longest_lease_ms if peer.peer_state else 0
    silence = now - peer.heard_at
    return not (peer.gone or peer.refused_because) and silence < max(rules.lease_ms, theirs)


def reached(rules: Rules, state: State, now: Millis) -> tuple[Name, ...]:
    return tuple([peer.name for peer in state.peers if reaches(rules, peer, now)])


def leader_lives(state: State, now: Millis) -> bool:
    """Whether this member follows a leader, still waits for it, and knows no proof of its end."""
    if state.leader is None or now >= state.patience_until:
        return False
    return not is_proven_over(state, state.term, state.leader)


def may_still_run_ms(state: State, lost: tuple[Name, ...]) -> int:
    """For how long one of these members may go on leading, since its last sign of life."""
    signs = [max(peer.heard_at, peer.refused_at) for peer in state.peers if peer.name in lost]
    return max(0, max(state.started_at, *signs) + promise_length(LONGEST_LEASE_MS) - state.now)


def is_proven_over(state: State, term: Term, leader: Name) -> bool:
    """Whether that leadership is proven over."""
    return bool(state.released) and Leadership(term, leader) in state.released


def active_promise(state: State, now: Millis) -> Promise | None:
    promise = state.promise
    if promise is None or now >= promise.until:
        return None
    return None if is_proven_over(state, promise.term, promise.leader) else promise


def next_own_term(rules: Rules, state: State, now: Millis) -> Term:
    """The lowest own term above all that this member knows, or believes of the peers that it
    reaches. Without a record, it counts every peer that it ever learned from.
    """
    terms = (
        peer.peer_state.known_term
        for peer in state.peers
        if peer.peer_state and (state.started_without_record or reaches(rules, peer, now))
    )
    return next_term(
        highest_credible_term(state, known_term(state), *terms), rules.term_offset(rules.me)
    )


def is_vote_embargoed(rules: Rules, state: State, now: Millis) -> bool:
    """Whether neither its vote nor its ack counts."""
    return now < state.embargo_until or not mode_is_confirmed(rules, state)


def is_idle(state: State) -> bool:
    """Whether a leader runs nothing and is not about to: its scheduler has ended in a pause."""
    if state.leading is None or state.restart_at is not None or state.gate.run is not None:
        return False
    return state.controllee.state is ControlleeState.STOPPED


def why_stopped(state: State) -> str:
    """Why a leader that runs nothing is not ready to start, such as an unfinished restore."""
    return state.fitness.unready if state.controllee.state is ControlleeState.STOPPED else ""


def unfit_because(rules: Rules, state: State) -> str:
    """Why this member should not lead; empty = it is fit."""
    return (
        barred_because(rules, state) or cooling_because(rules, state) or waits_because(rules, state)
    )


def barred_because(rules: Rules, state: State) -> str:
    """Return why this member cannot lead until somebody changes something, or ""."""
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
    """Return why this member is in a cooldown that makes it unfit, or ""."""
    fitness = state.fitness
    if fitness.controllee:
        return f"{fitness.controllee}; once that is repaired: `{HADELECT} retry {rules.me}`"
    return fitness.state


def waits_because(rules: Rules, state: State) -> str:
    """Return what this member must wait for before it can lead, or ""."""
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
    """Return whether a planned move to this member cannot succeed, however long the leader waits.

    A standby whose daemon is only being restarted is worth waiting for.
    """
    if state.ending and state.leading is not None:
        return True
    copy = state.replica
    refuses_state = copy is not None and bool(
        copy.hindrance or (copy.problem and state.hears_replication)
    )
    return refuses_state or state.fitness.is_unable or bool(barred_because(rules, state))


def is_drained(state: State) -> bool:
    return state.record.drained or state.draining is not None


def lock_trouble(rules: Rules, state: State) -> str:
    """Why this member could not take the lock now; empty = it could."""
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
    """Mode lock: a holder needs no lock, but the scheduler's state must be mounted."""
    return state.peer(LOCK).lacks_state if rules.uses_lock and rules.holds else ""


def lock_of_leader(rules: Rules, state: State) -> str:
    """Which lock the leader uses, as far as this member knows."""
    source = LOCK if state.leader == rules.me else state.leader
    return next((p.peer_state.lock for p in state.peers if p.name == source and p.peer_state), "")


def drained(why: str) -> Reason:
    """`why` is empty where a member of the first release was drained."""
    return hindrance(Topic.DRAINED, because=why or "an operator asked")


def obstacle(rules: Rules, state: State, now: Millis) -> str:
    """The gravest reason why this member does not stand for leader now; empty = it may."""
    first = next(obstacles(rules, state, now), None)
    return because(first) if first else ""


def obstacles(rules: Rules, state: State, now: Millis) -> Iterator[Reason]:
    """All reasons why this member does not stand for leader now, the gravest first."""
    unfit = unfit_because(rules, state)
    if state.fitness.until is not None and best_successor(rules, state, now) is None:
        # A cooldown ends when no other member could lead.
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
    """How long an unfit member stays away, if time alone makes it fit again."""
    until = state.fitness.until
    return {} if until is None else {"left_seconds": seconds(until - now)}


def seconds(length_ms: int) -> float:
    return max(0, length_ms) / 1000


def unheard_at_start(rules: Rules, state: State, now: Millis) -> str:
    """The peers not heard since the start; empty = it does not matter.

    Mode none asks all peers that it reaches. In the first lease after a start, or after it was not
    scheduled for a lease or longer, it does not know them yet.

    Modes majority and lock: a holder needs no votes, but its hold may have ended while its machine
    was off. So after a boot it asks first. Paused, it needs a majority. Disabled, it waits for all,
    as long as a member without memory would.
    """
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
    length = promise_length(LONGEST_LEASE_MS) if rules.counts_votes else longest_lease(rules, state)
    return Millis(state.started_at + length)


def was_stalled(rules: Rules, state: State, now: Millis) -> bool:
    """Whether this member was not scheduled for a lease: the Tick that reports it comes later."""
    return state.role is not Role.LEADER and now - state.report_due >= rules.lease_ms


def longest_lease(rules: Rules, state: State) -> Millis:
    """How long a leader that we do not hear may go on, as far as we know. Leases differ while a new
    one is rolled out.
    """
    leading = state.leading  # A leader's earlier promises are over.
    own = leading.longest_ms if leading else state.record.longest_lease_ms
    claimed = state.candidacy.lease_ms if state.candidacy else 0  # Votes for it may be on the way.
    return Millis(max(rules.lease_ms, own, claimed))


def has_learned(rules: Rules, state: State, now: Millis) -> bool:
    """Whether a member that lost its record knows enough other members' terms to vote.

    Mode majority: those of a majority of the others. If none of these ever knew a leadership, a
    majority including this member is enough, so that a new pool can start with a member down.
    """
    if not state.started_without_record:
        return True
    if not rules.counts_votes:
        return all(peer.peer_state for peer in state.peers if reaches(rules, peer, now))
    voters = [peer for peer in state.peers if peer.name in rules.voters]  # Its file may name more.
    informed = [p for p in voters if p.peer_state and credible(state, p.peer_state.known_term)]
    if len(informed) >= len(voters) // 2 + 1:
        return True
    names = [rules.me, *(peer.name for peer in informed)]
    return rules.has_majority(names) and all(
        p.peer_state.never_saw_leader for p in informed if p.peer_state
    )


def is_candidate_peer(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Whether a peer could lead: reached, fit, not drained or starting, and hears enough others."""
    peer_state = peer.peer_state
    if peer_state is None or not reaches(rules, peer, now) or rules.hold:
        return False
    if peer.name not in rules.identity.members or peer_state.role is Role.PRE:
        return False
    return peer_state.fit and not peer_state.drained and is_backed(rules, peer.name, peer_state)


def fit_members(rules: Rules, state: State, now: Millis) -> int:
    """How many members could lead now, this one included."""
    ours = not unfit_because(rules, state) and not state.record.drained
    return ours + sum(is_candidate_peer(rules, peer, now) for peer in state.peers)


def failures_left(rules: Rules, state: State, now: Millis) -> int:
    """How many more members may fail before nobody can lead. Mute voters do not count."""
    left = fit_members(rules, state, now) - 1
    if rules.identity.arbitration is Arbitration.MAJORITY:
        waiting = [p.name for p in state.peers if p.peer_state and p.peer_state.vote_embargoed]
        waiting += [rules.me] if is_vote_embargoed(rules, state, now) else []
        voting = {rules.me, *reached(rules, state, now)}.difference(waiting)
        left = min(left, len(voting.intersection(rules.electorates[0])) - rules.majority)
    return max(0, left)


def electors_heard(rules: Rules, state: State, now: Millis) -> int:
    """How many of those whose votes count this member hears; itself, too, if its vote counts."""
    there = {rules.me, *reached(rules, state, now)}
    return sum([name in there for name in rules.electorates[0]])


def is_backed(rules: Rules, name: Name, peer_state: PeerState) -> bool:
    """Whether a member hears enough others to be elected. Under embargo it is just started and has
    not yet said which peers it hears, so it counts.
    """
    if not rules.counts_votes or peer_state.vote_embargoed:
        return True
    return rules.has_majority((name, *peer_state.hears))


def leads(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Whether we reach this peer and it says that it leads."""
    says = peer.peer_state is not None and peer.peer_state.role is Role.LEADER
    return says and reaches(rules, peer, now)


Turn = tuple[bool, bool, int]  # Who stands first: the lower.


def unready_because(state: State) -> str:
    """Return why this member should lead only if nobody else can, or "" if there is no reason."""
    fitness = state.fitness
    if fitness.unready or fitness.trouble:
        return fitness.unready or fitness.trouble
    is_hindered = state.replica is not None and bool(state.replica.hindrance)
    return "there is a warning about its state" if is_hindered else ""


def own_turn(rules: Rules, state: State) -> Turn:
    """Ready members come first, and those that cannot take the address or the state come last.
    Among equals, HAD_LIST decides.
    """
    return (state.fitness.is_unable, bool(unready_because(state)), rules.position(rules.me))


def turn_of(rules: Rules, peer: PeerView) -> Turn:
    says, position = peer.peer_state, rules.position(peer.name)
    if says is None:
        return (False, False, position)
    return (says.is_unable, bool(says.unready_because), position)


def seniors_ahead(rules: Rules, state: State, gone: Name | None, now: Millis) -> int:
    """How many survivors that could lead stand before us; 0 = it is our turn."""
    mine = own_turn(rules, state)
    return sum(
        turn_of(rules, peer) < mine and peer.name != gone
        for peer in state.peers
        if is_candidate_peer(rules, peer, now)
    )


def waits_for_embargoed_senior(rules: Rules, state: State, now: Millis) -> bool:
    """Whether to wait for a senior under a vote embargo, for a lease at most. So the first entry
    leads a new pool, even if it started a moment after the others.
    """
    mine = rules.position(rules.me)
    return now < state.patience_until + longest_lease(rules, state) and any(
        rules.position(peer.name) < mine
        and peer.peer_state is not None
        and peer.peer_state.vote_embargoed
        for peer in candidates(rules, state, now)
    )


def candidates(rules: Rules, state: State, now: Millis) -> Iterator[PeerView]:
    """The peers that could lead."""
    return (peer for peer in state.peers if is_candidate_peer(rules, peer, now))


def best_successor(rules: Rules, state: State, now: Millis) -> Name | None:
    """The peer that could lead and stands first."""
    able = candidates(rules, state, now)
    first = min(able, key=lambda peer: turn_of(rules, peer), default=None)
    return first.name if first else None


def outranks(rules: Rules, one: Leadership, other: Leadership) -> bool:
    """Whether `one` stays when two leaders meet: the higher priority does.

    Equal priorities are a configuration error: then the higher term stays, then the smaller name.
    """
    own, others = rules.priority(one.leader), rules.priority(other.leader)
    if own != others:
        return (own if own is not None else -1) > (others if others is not None else -1)
    if one.term != other.term:
        return one.term > other.term
    return one.leader < other.leader


def faults_of(rules: Rules, state: State, now: Millis) -> tuple[str, ...]:
    """Return what degrades the pool, and is not shown as a member that is unfit."""
    faults = [
        peer.twin.because
        for peer in state.peers
        if peer.twin and peer.twin.is_sure and is_calling(rules, peer, now)
    ]
    faults += state.service.faults if state.service else ()
    if state.fitness.foreign and rules.never_leads:
        faults.append(f"on {rules.me}: {state.fitness.foreign}")
    if state.fitness.inactive and rules.never_leads:
        faults.append(f"{rules.me} gives no vote: {state.fitness.inactive}")
    if state.leading and state.fitness.is_unable and not why_stopped(state):
        faults.append(
            f"{rules.me} leads, but its scheduler is of no use there: {state.fitness.unready}"
        )
    if state.leading and state.fitness.unready and state.fitness.has_made_way:
        faults += [
            f"the scheduler stays on {rules.me}, because {peer.name} had trouble as leader, too;"
            f" once that is repaired: `{HADELECT} retry {peer.name}`"
            for peer in state.peers
            if peer.peer_state and peer.peer_state.has_made_way
        ]
    return tuple(faults)


def peer_state_of(rules: Rules, state: State, now: Millis) -> PeerState:
    """This member's report about itself."""
    unfit = unfit_because(rules, state)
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
        unfit_because=unfit,
        drained=is_drained(state),
        hears=hears,
        controllee=state.controllee,
        replica=copy_for_peers(copy_now(state, now), hears),
        led=led_term(state),
        longest_lease_ms=longest_lease(rules, state),
        config=state.record.config.id if state.record.config else NO_CONFIG,
        drained_because=state.record.drained_because,
        unready_because=why_stopped(state) if leads else unready_because(state),
        other_mode=state.durable < state.mode_serial
        or not (mode_is_confirmed(rules, state) or state.record.mode == NO_MODE),
        lock=lock_of_leader(rules, state) if rules.uses_lock else "",
        mark=state.record.mark,
        mark_is_stored=state.durable >= state.mark_serial,
        is_unable=state.fitness.is_unable,
        declines=declines(rules, state),
        has_made_way=state.fitness.has_made_way,
        twins=tuple([peer.name for peer in state.peers if peer.has_twin]),
        faults=faults_of(rules, state, now),
        service=state.service,
    )
