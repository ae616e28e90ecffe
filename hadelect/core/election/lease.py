"""Leases: what a voter promises, and how long a leader may act on it.

With them mode majority never has two leaders (docs/developer/election.md has the argument). This
file computes promises and authority; `handle` in member.py compares the authority with the time,
and the init of the scheduler enforces the deadline.
"""

import hashlib

from hadelect.core.effects import Extend, Record, Send
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, AliveAck, DeathProof, Vote, VoteRequest
from hadelect.core.queries import (
    active_promise,
    blocking_misfits,
    copy_now,
    has_learned,
    is_vote_embargoed,
    leader_lives,
)
from hadelect.core.scheduler import marks
from hadelect.core.state import LONG_AGO, Draft, KnownLeadership, LeaderState, Promise, State
from hadelect.core.vocabulary import (
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    VoteDenial,
    promise_length,
)

# --- The voter's promise: who may get a vote, and what voids a promise ---
#
# 1. A member that votes for a leader, or acks its Alive, grants nothing to any other member for
#    that leader's lease + 1 % (at least 20 ms) from receipt. The leader's lease counts from the
#    send time of the same message, on its own clock. So the promise always outlasts the lease.
# 2. The name of the leader that has the promise is on disk before the vote or the ack leaves.
# 3. The longest promise to a leader is kept. If the leader shortens its lease, this applies only to
#    the Alives that say so, not to earlier promises.
# 4. Only the secret of that (term, leader) or its candidate's Withdraw voids a promise early; in
#    mode none also another leader's Alive, if we followed a leader. A higher term does not: after a
#    voter lost its disk, the later leadership may have the lower term.
# 5. A member grants nothing until its own scheduler's process tree is verified dead.

REMEMBERED = 16  # Limit for known leaderships, and for ended ones.


def secret_matches(secret: str, secret_hash: str) -> bool:
    return bool(secret) and hashlib.sha256(secret.encode()).hexdigest() == secret_hash


def remember(state: Draft, leadership: Leadership, secret_hash: str) -> None:
    """Remember the hash that a proof of this leadership's end must match."""
    if not secret_hash or (
        state.known and state.known[-1] == KnownLeadership(leadership, secret_hash)
    ):
        return
    others = tuple(entry for entry in state.known if entry.leadership != leadership)
    state.known = (*others, KnownLeadership(leadership, secret_hash))[-REMEMBERED:]


def proves(state: State, proof: DeathProof) -> bool:
    """Whether the secret matches a hash that this leader sent.

    A leader that took a higher term without touching its scheduler kept its secret. So the hash of
    any leadership of this leader may match.
    """
    return any(
        entry.leadership.leader == proof.leader and secret_matches(proof.secret, entry.secret_hash)
        for entry in state.known
    )


def release(state: Draft, proof: DeathProof) -> None:
    """The leadership is over for good, and all others of its leader with the same secret."""
    over = [Leadership(proof.term, proof.leader)]
    over += [
        entry.leadership
        for entry in state.known
        if entry.leadership.leader == proof.leader
        and secret_matches(proof.secret, entry.secret_hash)
    ]
    news = tuple(dict.fromkeys(entry for entry in over if entry not in state.released))
    state.released = (*state.released, *news)[-REMEMBERED:]
    promise = state.promise
    if promise and Leadership(promise.term, promise.leader) in state.released:
        state.promise = None


def shorten_embargo(rules: Rules, state: Draft) -> None:
    """A member that may have forgotten a promise may not vote. In a new pool there was none: all
    others say that they never knew a leader, and nobody else has called meanwhile. (If many disks
    are lost at once, its file may be older than the pool.)

    Mode majority: the embargo lasts the longest lease of any pool. Once every other voter
    has said how long it may count on a promise, the longest of these is enough.
    """
    if not state.record.started_without_record or state.now >= state.embargo_until:
        return
    peer_states = [peer.peer_state for peer in state.peers]
    if all(peer.was_new for peer in state.peers):
        called_by = Millis(state.started_at + rules.greet_ms)
        state.embargo_until = min(state.embargo_until, max(state.now, called_by))
    elif rules.counts_votes and None not in peer_states:
        longest = max(
            rules.lease_ms,
            *(peer_state.longest_lease_ms for peer_state in peer_states if peer_state),
        )
        until = Millis(state.started_at + promise_length(longest))
        state.embargo_until = min(state.embargo_until, until)


def grant_refusal(
    rules: Rules, state: State, sender: Name, proof: DeathProof | None
) -> VoteDenial | None:
    """Why `sender` gets no vote now; None = it may get one."""
    now = state.now
    if sender not in rules.identity.members:
        return VoteDenial.NOT_A_MEMBER
    if state.fitness.is_deactivated:
        return VoteDenial.DEACTIVATED
    if state.role is Role.LEADER:
        return VoteDenial.LEADER_ALIVE
    if leader_lives(state, now) and not is_known_only_indirectly(state, proof):
        return VoteDenial.LEADER_ALIVE
    if state.controllee.state is not ControlleeState.STOPPED:
        return VoteDenial.PROMISED
    if blocking_misfits(rules, state):
        return VoteDenial.INCOMPATIBLE
    if is_vote_embargoed(rules, state, now) or state.role is Role.PRE:
        return VoteDenial.MUTE
    if not has_learned(rules, state, now):
        return VoteDenial.BLANK
    promise = active_promise(state, now)
    if promise and not is_owed_to(state, promise, sender):
        return VoteDenial.PROMISED
    if state.fitness.store:
        return VoteDenial.NO_STORE
    return None


def is_owed_to(state: State, promise: Promise, sender: Name) -> bool:
    """A restarted daemon of that name does not count: it may be a second one on another machine."""
    return promise.leader == sender and promise.life in {"", state.peer(sender).life}


def is_known_only_indirectly(state: State, proof: DeathProof | None) -> bool:
    """Whether only other members told us of the leader whose end the candidate can prove. We cannot
    check the proof without the hash; but then we owe that leader no promise either.
    """
    if proof is None or proof.leader != state.leader or proof.term < state.term:
        return False
    ours = Leadership(state.term, proof.leader)
    return all(entry.leadership != ours for entry in state.known)


def promise_end(state: State, leader: Name, lease_ms: Millis) -> Millis:
    """Until when a promise of this lease to `leader` holds; a longer earlier one still counts."""
    until = Millis(state.now + promise_length(lease_ms))
    held = state.promise
    return max(until, held.until) if held and held.leader == leader else until


def longest_owed(state: State, lease_ms: Millis) -> Millis:
    """The lease to record: after a crash the member keeps its promise for so long. It gets shorter
    only when no earlier promise lasts longer.
    """
    held = active_promise(state, state.now)
    if held and held.until > state.now + promise_length(lease_ms):
        return max(state.record.longest_lease_ms, lease_ms)
    return lease_ms


def grant(state: Draft, sender: Name, asked: VoteRequest) -> None:
    """Vote: make the promise, write it to disk, and only then send the vote."""
    mark = marks.newest(state)  # If we have lost our record, the others have told us.
    vote = Send(sender, Vote(asked.term, asked.sent_at, copy_now(state, state.now), mark))
    until = promise_end(state, sender, asked.lease_ms)
    longest = longest_owed(state, asked.lease_ms)
    state.promise = Promise(asked.term, sender, until, state.peer(sender).life)
    state.patience_until = until
    record = state.record
    again = (record.promised_term, record.promised_to) == (asked.term, sender)
    if again and longest == record.longest_lease_ms and not record.started_without_record:
        # Asked again: the promise is renewed. The same vote leaves if it is on disk by now.
        if state.durable >= state.promise_serial:
            state.do(vote)
        return
    remember(state, Leadership(asked.term, sender), asked.secret_hash)
    state.leader = state.wanted = state.stand_at = None
    state.started_without_record = False
    record = with_promise(record, state.promise, asked.secret_hash, longest)
    record = replace(record, term=asked.term, vote=sender, mark=mark)
    state.promise_serial = state.persist(record, vote)


def promise_to_leader(state: Draft, leader: Name, alive: Alive, ack: Send) -> bool:
    """Ack an Alive and renew the promise. The ack leaves once the disk knows leader and lease.

    Returns whether it leaves, now or after this write. If not, an earlier write is under way.
    """
    until = promise_end(state, leader, alive.lease_ms)
    longest = longest_owed(state, alive.lease_ms)
    state.promise = Promise(alive.term, leader, until, state.peer(leader).life)
    record = marks.with_mark_of(state.record, alive)
    if record is not state.record:  # One of the writes below follows.
        state.mark_serial = record.serial + 1
    written = (record.promised_term, record.promised_to) == (alive.term, leader)
    written = written and alive.lease_ms <= max(record.longest_lease_ms, agreed_lease(state))
    at_once = written and state.durable >= state.promise_serial
    if at_once:
        state.do(ack)
    if written and longest == record.longest_lease_ms and not record.started_without_record:
        # The next winner must learn that this member led, and whether it started a scheduler.
        if record.led < alive.term or record is not state.record:
            state.persist(replace(record, led=max(record.led, alive.term)))
        return at_once
    state.started_without_record = False
    record = with_promise(record, state.promise, alive.secret_hash, longest)
    serial = state.persist(replace(record, led=max(record.led, alive.term)), ack)
    if not written:
        state.promise_serial = serial
    return True


def with_promise(record: Record, promise: Promise, secret_hash: str, lease_ms: Millis) -> Record:
    return replace(
        record,
        promised_term=promise.term,
        promised_to=promise.leader,
        promised_life=promise.life,
        promised_hash=secret_hash,
        longest_lease_ms=lease_ms,
        started_without_record=False,
    )


def agreed_lease(state: State) -> int:
    """The lease of the agreed configuration once that is on disk, else 0. A leader uses a new lease
    only when a majority has it there, so its acks wait for no disk.
    """
    config = state.record.config
    return config.now.lease_ms if config and state.durable >= state.config_serial else 0


# --- The leader's authority: how long it may act, and when its process tree must die ---
#
# 1. Authority counts from the *send* time of the acked Alive, for the lease that the ack says was
#    *promised*. A later change of the configuration changes nothing about it.
# 2. Voters keep their longest promise to a leader, so authority never becomes shorter.
# 3. SIGKILL is due a margin before authority ends; each promise has the margin of its own lease.
#    The deadline only moves later: a wider margin or shorter lease never puts it into the past.


def with_ack(rules: Rules, leading: LeaderState, sender: Name, ack: AliveAck) -> LeaderState:
    """Record until when this voter is bound, on our clock. Count at most the announced lease."""
    lease_ms = Millis(min(ack.lease_ms, leading.longest_ms))
    until = Millis(ack.sent_at + lease_ms)
    due = Millis(until - claimed_margin(rules, lease_ms))
    acked, safe = (
        with_later_time(rules, leading.acked, sender, until),
        with_later_time(rules, leading.safe, sender, due),
    )
    return replace(leading, acked=acked, safe=safe)


def with_later_time(
    rules: Rules, known: tuple[tuple[Name, Millis], ...], sender: Name, instant: Millis
) -> tuple[tuple[Name, Millis], ...]:
    """The sender's time never moves back. The result is in the order of the list."""
    instants = dict(known)
    instants[sender] = max(instant, instants.get(sender, instant))
    return tuple((name, instants[name]) for name in rules.peers if name in instants)


def claimed_margin(rules: Rules, lease_ms: Millis) -> Millis:
    """The margin for a lease that we asked for; the pool may have a shorter one by now."""
    return Millis(max(rules.margin_ms, lease_ms // 6 if lease_ms > rules.lease_ms else 0))


def majority_until(rules: Rules, instants: tuple[tuple[Name, Millis], ...]) -> Millis:
    """Until when a majority of each list, ourselves included, lasts: until the first needed promise
    ends. LONG_AGO: too few have promised anything, or this member needs nobody.
    """
    known = dict(instants)
    ends = []
    for one in rules.electorates:
        latest_first = sorted((known[name] for name in one if name in known), reverse=True)
        others_needed = len(one) // 2 + 1 - (rules.me in one)
        if len(latest_first) < others_needed:
            return LONG_AGO
        if others_needed:
            ends.append(latest_first[others_needed - 1])
    return min(ends, default=LONG_AGO)


def extend_by_acks(rules: Rules, state: Draft) -> None:
    """Update authority and deadline from the acks."""
    leading = state.leading
    assert leading is not None
    extend(state, majority_until(rules, leading.acked), majority_until(rules, leading.safe))


def extend_without_acks(rules: Rules, state: Draft) -> None:
    """Mode none, a pool of one, or a hold: sending an Alive is enough to extend authority."""
    until = Millis(state.now + rules.lease_ms)
    extend(state, until, Millis(until - rules.margin_ms))


def extend(state: Draft, until: Millis, due: Millis) -> None:
    """Extend authority to `until` and the tree's deadline to `due`; neither moves back."""
    leading = state.leading
    assert leading is not None
    until = max(until, leading.authority_until)
    deadline = max(leading.deadline, due)
    state.leading = replace(leading, authority_until=until, deadline=deadline)
    # Before its first start the supervisor does not know of this leadership.
    if deadline > leading.deadline and leading.started:
        state.do(Extend(state.term, deadline))


def with_next_heartbeat(rules: Rules, leading: LeaderState, now: Millis) -> LeaderState:
    """An Alive is sent now: set when the next one is due."""
    leading = replace(leading, alive_due=Millis(now + rules.heartbeat_ms))
    if rules.lease_ms < leading.longest_ms and now < leading.longest_until:
        return leading
    until = Millis(now + rules.lease_ms)
    return replace(leading, longest_ms=rules.lease_ms, longest_until=until)
