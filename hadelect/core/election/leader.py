"""The leader's side: it sends heartbeats, and renews its lease from the answers.

Also decides which leader steps down when two leaders hear of each other, for example after a broken
network was repaired.
"""

# The rules:
#
# 1. In mode majority, the lease is renewed by each Alive that a majority has acked. The leader
#    counts as part of that majority. In mode none, the lease is renewed by sending an Alive, so
#    that a frozen daemon loses its scheduler in that mode, too.
# 2. When the lease is renewed, the deadline of the scheduler's process tree moves, too (lease.py).
# 3. A leader checks its lease before it handles any event (`member.handle` does that).
# 4. In mode none, a leader that learns of a higher term goes on in a new term above it, whether or
#    not anybody led that term. So the fencing token never goes back. The scheduler is not touched.
# 5. When two leaders meet in mode none, the one with the higher priority stays, unless the other
#    one cannot hear it. In mode majority the later term stays, because the earlier lease is over.

from hadelect.core.effects import ChangeTerm, Emit, Send
from hadelect.core.election.lease import (
    claimed_margin,
    extend_by_acks,
    extend_without_acks,
    remember,
    with_ack,
    with_next_heartbeat,
)
from hadelect.core.election.roles import change_role
from hadelect.core.events import PeerRefused, Persisted
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, AliveAck, Leader, PeerState, Report
from hadelect.core.queries.misfits import clone_refusal, yields_to
from hadelect.core.queries.peers import reaches
from hadelect.core.queries.ranking import outranks
from hadelect.core.queries.terms import credible, last_led, next_own_term
from hadelect.core.replication.versions import UNREPLICATED, StateMark
from hadelect.core.scheduler import cooldown, start_gate
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Candidacy, Draft, LeaderState, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import (
    LOCK,
    MAX_TERM,
    Cause,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    Term,
)


def become_leader(rules: Rules, state: Draft, candidacy: Candidacy) -> None:
    """Make this candidate the leader, begin to start the scheduler, and tell all peers."""
    until = Millis(candidacy.since + candidacy.lease_ms)
    due = Millis(until - claimed_margin(rules, candidacy.lease_ms))
    voters = [name for name in candidacy.grants if name != rules.me]
    leading = state.leading = LeaderState(
        authority_until=until,
        alive_due=state.now,
        secret_hash=state.secret_hash,
        cause=candidacy.cause,
        old=previous_leader(candidacy),
        after=last_led(state),
        acked=tuple((name, until) for name in voters),
        safe=tuple((name, due) for name in voters),
        longest_ms=candidacy.lease_ms,
        longest_until=until,
        deadline=due,
    )
    state.term, state.leader, state.objected = candidacy.term, rules.me, False
    state.controllee = replace(state.controllee, state=ControlleeState.STARTING, restarts=0, pid=0)
    remember(state, Leadership(state.term, rules.me), leading.secret_hash)
    backers = ", ".join(name for name in (*rules.voters, LOCK) if name in candidacy.grants)
    elected = logged(Kind.ELECTED, voters=backers, because=str(candidacy.reason))
    change_role(rules, state, Role.LEADER, candidacy.cause, elected)
    cooldown.on_elected(rules, state, leading.old, candidacy.cause)
    start_gate.start(rules, state, candidacy.cause, leading.old)
    state.send(rules.peers, Leader(state.term, rules.lease_ms, leading.secret_hash))
    # Our stored vote shows only that we were a candidate in this term. `led` records that we won.
    # If the whole pool loses power before our first heartbeat arrives, no other record says so. The
    # next leader needs it to judge whether a scheduler may have run (`marks.last_start`).
    mark = state.record.mark if state.replica else StateMark(state.term, 0, UNREPLICATED)
    state.persist(replace(state.record, led=state.term, mark=mark))
    say_alive(rules, state)


def previous_leader(candidacy: Candidacy) -> Name | None:
    """Return the leader that the candidate replaces, or None if it knows of none."""
    if candidacy.proof:
        return candidacy.proof.leader
    return candidacy.silent.leader if candidacy.silent else None


def say_alive(rules: Rules, state: Draft) -> None:
    """Send a heartbeat to all peers now. If the leader needs no acks, also renew its lease."""
    leading = state.leading
    assert leading is not None
    state.send(rules.peers, alive(rules, state, leading))
    state.leading = with_next_heartbeat(rules, leading, state.now)
    if not needs_acks(rules, state):
        extend_without_acks(rules, state)


def needs_acks(rules: Rules, state: State) -> bool:
    """Return whether this leader needs its voters' acks to renew its lease.

    It needs none in mode none, or if its own vote is a majority. It also needs none while a pause
    or disable makes all other members wait for at least another lease.
    """
    others_wait = rules.holds and state.now + rules.lease_ms <= state.record.held_until
    return rules.counts_votes and not rules.is_alone and not others_wait


def alive(rules: Rules, state: State, leading: LeaderState) -> Alive:
    peer_state = peer_state_of(rules, state, state.now)
    return Alive(state.term, state.now, rules.lease_ms, leading.secret_hash, peer_state)


def on_peer_connected(rules: Rules, state: Draft, newcomer: Name) -> None:
    """Send our heartbeat or our report at once to a peer that has just connected."""
    # Waiting for the next regular message could do harm. A restarted peer that has not heard us
    # would become a candidate before its turn. After a network cut, our lease may end before the
    # next heartbeat. And while a new lease is being introduced, our heartbeat interval may be
    # longer than the peer's lease.
    if state.leading is None:
        state.do(Send(newcomer, Report(peer_state_of(rules, state, state.now))))
    else:
        state.do(Send(newcomer, alive(rules, state, state.leading)))


def on_alive_ack(rules: Rules, state: Draft, sender: Name, ack: AliveAck) -> None:
    """Use a peer's answer to a heartbeat to renew the leader's lease, if that peer follows us."""
    leading, peer_state = state.leading, ack.peer_state
    if leading is None:
        return
    if peer_state.leader != rules.me:
        return  # `on_rival_leader` has dealt with the leader that this peer follows.
    if ack.sent_at > state.now or peer_state.term > state.term:
        return
    if ack.term != state.term and rules.counts_votes:
        return  # This ack is for an earlier leadership of ours, and that promise is over.
    state.leading = with_ack(rules, leading, sender, ack)
    if rules.counts_votes:
        extend_by_acks(rules, state)
    else:
        raise_term_if_behind(rules, state, peer_state)


def own_term(state: State) -> Term:
    """Return the term that this member leads, or the higher term that it is about to take."""
    higher_term = state.leading.higher_term if state.leading else None
    return higher_term[0] if higher_term else state.term


# --- When two leaders meet ---


def on_rival_leader(rules: Rules, state: Draft, told_by: Name, peer_state: PeerState) -> None:
    """If we lead and a peer's report names another leader, decide which of the two stays."""
    if state.leading is None or peer_state.leader == rules.me:
        return
    if peer_state.leader is None:
        raise_term_if_behind(rules, state, peer_state)
        return
    rival = Leadership(peer_state.term, peer_state.leader)
    if rival in state.released or peer_state.leader_heard_ms >= rules.lease_ms:
        return
    itself = told_by == rival.leader
    if is_superseded(rules, state, rival) or not (itself or credible(state, rival.term)):
        return
    if rules.counts_votes:
        if rival.term > state.term:
            yield_to(rules, state, rival, told_by)
    elif not outranks(rules, Leadership(state.term, rules.me), rival):
        if itself or note_senior(rules, state, rival.leader, peer_state):
            yield_to(rules, state, rival, told_by)
    elif itself:  # If a third member has told us, we wait, because the rival will hear of us, too.
        stay_leader(rules, state, rival, deaf=rules.me not in peer_state.hears)


def note_senior(rules: Rules, state: Draft, rival: Name, peer_state: PeerState) -> bool:
    """Return whether other members' reports prove that `rival`, a second leader, is still alive.

    The first report is only stored, and gives False. A later report gives True if `rival` was heard
    again at least a heartbeat later, but within a lease.

    Example in mode none: cm3 is frozen at 5 s. The leader cm1 loses power at 6 s, and cm2 takes
    over at 9 s. At 14 s, cm3 wakes up, reads an old heartbeat, and reports that it has just heard
    cm1. If one report were enough, cm2 would kill the only scheduler in favour of a dead leader
    (tests/traces/fault_frozen_while_the_leader_died_none.trace).
    """
    leading = state.leading
    assert leading is not None
    heard_at = Millis(state.now - peer_state.leader_heard_ms)
    first = leading.told_of
    later = heard_at - first[1] if first and first[0] == rival else rules.lease_ms
    if later < rules.lease_ms:
        return later >= rules.heartbeat_ms
    state.leading = replace(leading, told_of=(rival, heard_at))
    return False


def is_superseded(rules: Rules, state: State, rival: Leadership) -> bool:
    """Return whether the reported leader `rival` has itself told us of a later term."""
    if rival.leader not in rules.peers:
        return False
    view = state.peer(rival.leader)
    says = view.peer_state
    return says is not None and says.term > rival.term and reaches(rules, view, state.now)


def raise_term_if_behind(rules: Rules, state: Draft, peer_state: PeerState) -> None:
    """Let this leader go on in a new, higher term, if a peer's report shows a term above ours.

    This is done only in mode none, and in mode lock while a pause or disable makes the lock
    unnecessary.
    """
    # In mode none, that peer may think that our leadership is over. This happens when a leader has
    # lost its record and uses a term again. In mode lock, a leader with a low term could not take
    # the lock when the pause or disable ends. A failed candidacy is no reason there: the pause may
    # end before the lock has the new term, and the next leader could then take a lower one.
    needed_no_lock = rules.uses_lock and (rules.me,) in rules.electorates
    if rules.counts_votes and not needed_no_lock:
        return
    term = peer_state.led if rules.counts_votes else peer_state.known_term
    if term > own_term(state) and credible(state, term):
        take_higher_term(rules, state)


def yield_to(rules: Rules, state: Draft, rival: Leadership, told_by: Name) -> None:
    """Step down in favour of the rival leader that the peer `told_by` has reported."""
    by = "" if told_by == rival.leader else f", says {told_by}"
    event = logged(Kind.YIELDS, rival=rival.leader, term=rival.term, source=by)
    change_role(rules, state, Role.PASSIVE, Cause.SPLIT_BRAIN, event)


def on_incompatible_peer(rules: Rules, state: Draft, refused: PeerRefused) -> None:
    """Make this leader step down if an incompatible peer shows that two schedulers may run.

    That is so if the peer leads, too, and takes precedence by its mode or its priority. It is also
    so if we lead without votes, and a clone of this machine may be running under our name.
    """
    rival = refused.hello
    if state.leading is None or rival is None:
        return
    is_rival = rival.role is Role.LEADER and not rival.double
    if is_rival and yields_to(rules, refused.sender, rival):
        event = logged(Kind.YIELDS_TO_MISFIT, rival=refused.sender)
    elif because := clone_refusal(rules, state):
        event = logged(Kind.MAY_BE_CLONE, because=because)
    else:
        return
    change_role(rules, state, Role.PASSIVE, Cause.SPLIT_BRAIN, event)


def stay_leader(rules: Rules, state: Draft, rival: Leadership, *, deaf: bool) -> None:
    """Go on leading although `rival`, which has a lower priority, leads too (mode none).

    `deaf` says that the rival does not receive our messages, and so will never step down. If that
    lasts for two leases, this member steps down instead.
    """
    leading = state.leading
    assert leading is not None
    new = leading.rival_since is None or state.now - leading.rival_at > rules.lease_ms
    since = state.now if new else leading.rival_since
    state.leading = replace(leading, rival_since=since, rival_at=state.now)
    if deaf and since is not None and state.now - since > 2 * rules.lease_ms:
        event = logged(Kind.YIELDS_TO_DEAF, rival=rival.leader)
        change_role(rules, state, Role.PASSIVE, Cause.SPLIT_BRAIN, event)
        return
    if new:
        event = logged(Kind.STAYS, rival=rival.leader, term=rival.term)
        state.do(Emit(state.role, state.term, event, Cause.SPLIT_BRAIN, state.role, warning=True))
    if rival.term >= state.term:
        take_higher_term(rules, state)
    elif new:  # Run HAD_ON_LEADER_CHANGE again: the rival's hooks may have moved our resources.
        state.hooks = replace(state.hooks, announced=None)


def take_higher_term(rules: Rules, state: Draft) -> None:
    """Write a term above all known ones to disk. `on_term_durable` then switches to that term."""
    leading = state.leading
    if leading is None or leading.higher_term is not None:
        return
    term = next_own_term(rules, state, state.now)
    if term > MAX_TERM:
        return  # No higher term is left, so we keep the present one.
    record = replace(
        state.record, term=term, vote=rules.me, led=term, promised_term=term, promised_to=rules.me
    )
    serial = state.persist(record)
    state.leading = replace(leading, higher_term=(term, serial))


def on_term_durable(rules: Rules, state: Draft, written: Persisted) -> None:
    """Switch the leader to the higher term that it has chosen, once that term is on its disk."""
    leading = state.leading
    if leading is None or leading.higher_term is None or written.serial < leading.higher_term[1]:
        return
    new = leading.higher_term[0]
    state.do(ChangeTerm(state.term, new))
    state.term, state.leading = new, replace(leading, higher_term=None)
    # Run HAD_ON_LEADER_CHANGE again: another leader's hooks may have moved our resources.
    state.hooks = replace(state.hooks, announced=None)
    remember(state, Leadership(new, rules.me), leading.secret_hash)
    state.log(Kind.TERM_RAISED, term=new)
    if state.leaving is not None:
        start_gate.record_planned_end(rules, state, state.leaving)
    say_alive(rules, state)
