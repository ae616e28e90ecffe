"""Computes how long a voter's promise lasts, and how long a leader may rely on it.

A member that votes for a leader, or answers its heartbeat, promises to support no other leader for
one lease. The leader's scheduler is killed before the promises of a majority end. So mode majority
never has two schedulers (see docs/developer/election.md).
"""

import hashlib

from hadelect.core.effects import Extend, Record, Send
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, AliveAck, DeathProof, Vote, VoteRequest
from hadelect.core.queries.blockers import denial_to_anybody
from hadelect.core.queries.copies import copy_now
from hadelect.core.queries.leases import active_promise, leader_lives
from hadelect.core.scheduler import marks
from hadelect.core.state import LONG_AGO, Draft, KnownLeadership, LeaderState, Promise, State
from hadelect.core.vocabulary import (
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
#    that leader's lease + 1 % (at least 20 ms) from receipt. `with_ack` shows why the promise
#    outlasts the lease.
# 2. The name of the leader that has the promise is on disk before the vote or the ack is sent.
# 3. The longest promise to a leader stays valid, even if the lease is shortened (`promise_end`).
# 4. Only the secret of that leadership, or that candidate's Withdraw, voids a promise early. In
#    mode none, another leader's Alive does so, too, if we followed a leader. A higher term voids
#    nothing (`voter.should_follow`).
# 5. A member grants nothing until its own scheduler's process tree is verified dead.

# The most entries that `State.known` and `State.released` each have.
REMEMBERED = 16


def secret_matches(secret: str, secret_hash: str) -> bool:
    return bool(secret) and hashlib.sha256(secret.encode()).hexdigest() == secret_hash


def remember(state: Draft, leadership: Leadership, secret_hash: str) -> None:
    """Remember the hash of a leadership's secret, so that we can later check a proof of its end."""
    if not secret_hash or (
        state.known and state.known[-1] == KnownLeadership(leadership, secret_hash)
    ):
        return
    others = tuple(entry for entry in state.known if entry.leadership != leadership)
    state.known = (*others, KnownLeadership(leadership, secret_hash))[-REMEMBERED:]


def proves(state: State, proof: DeathProof) -> bool:
    """Return whether the secret in `proof` matches a hash that the same leader has sent us.

    A leader that takes a higher term while its scheduler runs has the same secret as before. So the
    hash of any leadership of this leader may match.
    """
    return any(
        entry.leadership.leader == proof.leader and secret_matches(proof.secret, entry.secret_hash)
        for entry in state.known
    )


def release(state: Draft, proof: DeathProof) -> None:
    """Store that the leadership in `proof` has ended, and drop our promise to its leader.

    This member may then vote for another candidate, and ignores late heartbeats of that leadership.
    The caller must have checked that `proof` can be believed.
    """
    # A leader that has taken a higher term while its scheduler ran has one secret for all these
    # terms. So every known term whose hash matches the secret has ended, too.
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
    """End this member's vote embargo earlier, if the reports of all its peers allow that.

    The embargo is the wait before a member that may have forgotten a promise votes again. If no
    peer ever knew a leader, it lasts only `rules.greet_ms` from the member's start. Otherwise,
    except in mode none, it lasts only as long as the longest lease that any peer reports.
    """
    # Without reports, the member waits for the longest lease that any pool may have. In a new pool,
    # it still waits until every running member has had time to connect, because its hadelect.conf
    # may omit members of an older pool.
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
    """Return why this member may not vote for `sender` now, or None if it may."""
    now = state.now
    if sender not in rules.identity.members:
        return VoteDenial.NOT_A_MEMBER
    if state.fitness.is_deactivated:
        return VoteDenial.DEACTIVATED
    if state.role is Role.LEADER:
        return VoteDenial.LEADER_ALIVE
    if leader_lives(state, now) and not is_known_only_indirectly(state, proof):
        return VoteDenial.LEADER_ALIVE
    if denial := denial_to_anybody(rules, state, now):
        return denial
    promise = active_promise(state, now)
    if promise and not is_owed_to(state, promise, sender):
        return VoteDenial.PROMISED
    if state.fitness.store:
        return VoteDenial.NO_STORE
    return None


def is_owed_to(state: State, promise: Promise, sender: Name) -> bool:
    """Return whether `sender` is the same HAD process to which we have made `promise`.

    Return False for another process under the same member's name. That may be a restarted HAD, but
    also a second HAD on another machine.
    """
    return promise.leader == sender and promise.life in {"", state.peer(sender).life}


def is_known_only_indirectly(state: State, proof: DeathProof | None) -> bool:
    """Return whether `proof` is about our leader, and we know that leader only from peers' reports.

    We may then vote at once, because we have promised that leader nothing.
    """
    # We cannot check such a proof, because only the leader itself sends the hash of its secret.
    if proof is None or proof.leader != state.leader or proof.term < state.term:
        return False
    ours = Leadership(state.term, proof.leader)
    return all(entry.leadership != ours for entry in state.known)


def promise_end(state: State, leader: Name, lease_ms: Millis) -> Millis:
    """Return when our promise to `leader` ends if we promise this lease now.

    An earlier promise to the same leader that lasts longer stays valid.

    Example: cm2 acks a lease of 12 s at 10.0 s, so cm1 may lead until 22.0 s. After a reload, the
    heartbeat of 10.5 s asks for only 3 s. Then cm1 is cut off. cm2 stays bound until 22.12 s. If
    the last heartbeat alone counted, cm2 could elect a second leader at 13.53 s.
    """
    until = Millis(state.now + promise_length(lease_ms))
    held = state.promise
    return max(until, held.until) if held and held.leader == leader else until


def longest_owed(state: State, lease_ms: Millis) -> Millis:
    """Return the length of lease to put into our record when we promise a leader `lease_ms`.

    After a crash, this member honours its promise for the recorded length. So that length does not
    shrink while an earlier promise lasts longer than the new one.
    """
    held = active_promise(state, state.now)
    if held and held.until > state.now + promise_length(lease_ms):
        return max(state.record.longest_lease_ms, lease_ms)
    return lease_ms


def grant(state: Draft, sender: Name, asked: VoteRequest) -> None:
    """Vote for the candidate: make the promise, write it to disk, and only then send the vote."""
    mark = marks.newest(state)  # If we have lost our record, this is the mark that peers report.
    vote = Send(sender, Vote(asked.term, asked.sent_at, copy_now(state, state.now), mark))
    until = promise_end(state, sender, asked.lease_ms)
    longest = longest_owed(state, asked.lease_ms)
    state.promise = Promise(asked.term, sender, until, state.peer(sender).life)
    state.patience_until = until
    record = state.record
    again = (record.promised_term, record.promised_to) == (asked.term, sender)
    if again and longest == record.longest_lease_ms and not record.started_without_record:
        # The candidate asks again, which renews the promise. Repeat the vote if it is on disk by
        # now.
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
    """Renew our promise to `leader` for its heartbeat `alive`, and send our answer `ack`.

    If the promise must first be written to disk, `ack` is sent after that write. Return True in
    both cases. Return False, and do not send `ack`, if an earlier write of the promise is still
    under way.
    """
    until = promise_end(state, leader, alive.lease_ms)
    longest = longest_owed(state, alive.lease_ms)
    state.promise = Promise(alive.term, leader, until, state.peer(leader).life)
    record = marks.with_mark_of(state.record, alive)
    if record is not state.record:  # Both paths below write the new mark, with the next serial.
        state.mark_serial = record.serial + 1
    written = (record.promised_term, record.promised_to) == (alive.term, leader)
    written = written and alive.lease_ms <= max(record.longest_lease_ms, agreed_lease(state))
    at_once = written and state.durable >= state.promise_serial
    if at_once:
        state.do(ack)
    if written and longest == record.longest_lease_ms and not record.started_without_record:
        # The next winner must learn that this leader led, and whether it started a scheduler.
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
    """Return the record with this promise, which we must honour for `lease_ms` after a crash."""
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
    """Return the pool's agreed lease in ms, or 0 if that agreement is not on our disk yet.

    A leader uses a new lease only when a majority has stored it. So the acks for the new lease need
    not wait for another write.
    """
    config = state.record.config
    return config.now.lease_ms if config and state.durable >= state.config_serial else 0


# --- The leader's authority: how long it may act, and when its process tree must die ---
#
# 1. Authority counts from the *send* time of the acked Alive, for the lease that the ack says was
#    *promised*. A later change of the configuration changes nothing about it.
# 2. Voters honour their longest promise to a leader, so authority never becomes shorter.
# 3. SIGKILL is due a margin before authority ends. Each promise has the margin of its own lease.
#    The deadline only moves later, so a wider margin or a shorter lease never puts it into the
#    past.


def with_ack(rules: Rules, leading: LeaderState, sender: Name, ack: AliveAck) -> LeaderState:
    """Return `leading` with the end of the promise in `ack`, and that time minus the margin.

    Example: the lease is 3 s, and the margin is 0.5 s. cm1 sends a heartbeat at 10.0 s, and cm2
    promises its support until 13.03 s. The ack arrives only at 11.5 s, and then cm1 is cut off. cm1
    counts from the sending, so its scheduler is killed at 12.5 s. If cm1 counted from the arrival,
    its scheduler would run until 14.0 s, when cm2 may have elected another leader.
    """
    # No ack counts for a longer lease than we have announced.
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
    """Return `known` with the time of `sender` moved to `instant`, if that is later."""
    instants = dict(known)
    instants[sender] = max(instant, instants.get(sender, instant))
    return tuple((name, instants[name]) for name in rules.peers if name in instants)


def claimed_margin(rules: Rules, lease_ms: Millis) -> Millis:
    """Return how long before the end of a lease of `lease_ms` the scheduler must be killed."""
    return Millis(max(rules.margin_ms, lease_ms // 6 if lease_ms > rules.lease_ms else 0))


def majority_until(rules: Rules, instants: tuple[tuple[Name, Millis], ...]) -> Millis:
    """Return until when a majority of every list of voters supports this leader.

    `instants` says for each peer when its promise ends. Our own vote counts without a limit. Return
    LONG_AGO if too few peers have promised anything, or if this member needs no peer.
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
    """Extend the leader's lease and its scheduler's deadline as far as a majority's acks allow."""
    leading = state.leading
    assert leading is not None
    extend(state, majority_until(rules, leading.acked), majority_until(rules, leading.safe))


def extend_without_acks(rules: Rules, state: Draft) -> None:
    """Renew the lease from now, for a leader that needs no answers to its heartbeats."""
    until = Millis(state.now + rules.lease_ms)
    extend(state, until, Millis(until - rules.margin_ms))


def extend(state: Draft, until: Millis, due: Millis) -> None:
    """Extend the leader's lease to `until`, and the deadline for killing its scheduler to `due`.

    Neither time ever moves back.
    """
    leading = state.leading
    assert leading is not None
    until = max(until, leading.authority_until)
    deadline = max(leading.deadline, due)
    state.leading = replace(leading, authority_until=until, deadline=deadline)
    # The supervisor does not know of this leadership until it is told to start the scheduler.
    if deadline > leading.deadline and leading.started:
        state.do(Extend(state.term, deadline))


def with_next_heartbeat(rules: Rules, leading: LeaderState, now: Millis) -> LeaderState:
    """Return `leading`, updated after the leader has sent a heartbeat at `now`.

    `longest_ms` is the longest lease that recent heartbeats have asked for. It limits how long an
    ack is valid.
    """
    leading = replace(leading, alive_due=Millis(now + rules.heartbeat_ms))
    if rules.lease_ms < leading.longest_ms and now < leading.longest_until:
        return leading
    until = Millis(now + rules.lease_ms)
    return replace(leading, longest_ms=rules.lease_ms, longest_until=until)
