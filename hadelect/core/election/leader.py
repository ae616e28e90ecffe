"""The leader: its heartbeats (Alive), its authority, and other leaders.

1. Mode majority: authority comes from the Alives that a majority (ourselves included) acked. Mode
   none: from the last Alive sent, so that a frozen daemon loses its scheduler there, too.
2. When authority grows, the deadline of the process tree moves, too (see lease.py).
3. A leader checks its authority before it handles anything else (`member.handle` does that).
4. Mode none: a leader that learns of a higher term, led or not, goes on in a new term above it. So
   the fencing token never goes back. The scheduler is not touched.
5. Two leaders, mode none: the higher priority stays, unless the other leader cannot hear it. Mode
   majority: the later term stays; the earlier leader has lost its authority already.
"""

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
from hadelect.core.queries import (
    clone_refusal,
    credible,
    last_led,
    next_own_term,
    outranks,
    peer_state_of,
    reaches,
    yields_to,
)
from hadelect.core.replication.versions import UNREPLICATED, StateMark
from hadelect.core.scheduler import cooldown, start_gate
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
    """Enough votes: start the scheduler, tell all."""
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
    # Written because others may ask after a power cut which term was led.
    mark = state.record.mark if state.replica else StateMark(state.term, 0, UNREPLICATED)
    state.persist(replace(state.record, led=state.term, mark=mark))
    say_alive(rules, state)


def previous_leader(candidacy: Candidacy) -> Name | None:
    """The leader whose place the candidate takes."""
    if candidacy.proof:
        return candidacy.proof.leader
    return candidacy.silent.leader if candidacy.silent else None


def say_alive(rules: Rules, state: Draft) -> None:
    leading = state.leading
    assert leading is not None
    state.send(rules.peers, alive(rules, state, leading))
    state.leading = with_next_heartbeat(rules, leading, state.now)
    if not needs_acks(rules, state):
        extend_without_acks(rules, state)


def needs_acks(rules: Rules, state: State) -> bool:
    """Whether another member could be elected within a lease from now, unless voters promise."""
    others_wait = rules.holds and state.now + rules.lease_ms <= state.record.held_until
    return rules.counts_votes and not rules.is_alone and not others_wait


def alive(rules: Rules, state: State, leading: LeaderState) -> Alive:
    peer_state = peer_state_of(rules, state, state.now)
    return Alive(state.term, state.now, rules.lease_ms, leading.secret_hash, peer_state)


def on_peer_connected(rules: Rules, state: Draft, newcomer: Name) -> None:
    """Send a new connection our heartbeat at once. After a restart, peers do not know us before,
    and others would stand in our turn. After a cut, our authority may end before the next
    heartbeat. In a rolling reload, our interval may be longer than the peer's lease: it would
    stand.
    """
    if state.leading is None:
        state.do(Send(newcomer, Report(peer_state_of(rules, state, state.now))))
    else:
        state.do(Send(newcomer, alive(rules, state, state.leading)))


def on_alive_ack(rules: Rules, state: Draft, sender: Name, ack: AliveAck) -> None:
    leading, peer_state = state.leading, ack.peer_state
    if leading is None:
        return
    if peer_state.leader != rules.me:
        return  # `on_rival_leader` has handled the leader that it follows.
    if ack.sent_at > state.now or peer_state.term > state.term:
        return
    if ack.term != state.term and rules.counts_votes:
        return  # Late, from an earlier leadership of ours: that promise is over.
    state.leading = with_ack(rules, leading, sender, ack)
    if rules.counts_votes:
        extend_by_acks(rules, state)
    else:
        raise_term_if_behind(rules, state, peer_state)


def own_term(state: State) -> Term:
    """The term that we lead, or are about to lead."""
    higher_term = state.leading.higher_term if state.leading else None
    return higher_term[0] if higher_term else state.term


# --- When two leaders meet ---


def on_rival_leader(rules: Rules, state: Draft, told_by: Name, peer_state: PeerState) -> None:
    """A peer names another leader than us: decide who stays. Only a leader does this."""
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
    elif itself:  # Otherwise the other leader will hear of us, too.
        stay_leader(rules, state, rival, deaf=rules.me not in peer_state.hears)


def note_senior(rules: Rules, state: Draft, rival: Name, peer_state: PeerState) -> bool:
    """Mode none: note that others report a senior leader. True if it was heard again since their
    first report. Until then it may be dead: a member that was frozen reads old messages late.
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
    """Whether the other leader itself says that it follows a later leadership. Then a third
    member's report about it was delayed.
    """
    if rival.leader not in rules.peers:
        return False
    view = state.peer(rival.leader)
    says = view.peer_state
    return says is not None and says.term > rival.term and reaches(rules, view, state.now)


def raise_term_if_behind(rules: Rules, state: Draft, peer_state: PeerState) -> None:
    """Mode none: take a new term if a peer knows a higher one. That peer may think that our
    leadership is over: a leader that lost its record uses terms again that it had before.

    Mode lock: so does a leader that needed no votes, because it holds the pool. Else it could not
    take the lock, which it needs when the hold ends.
    """
    needed_no_lock = rules.uses_lock and (rules.me,) in rules.electorates
    if rules.counts_votes and not needed_no_lock:
        return
    if peer_state.known_term > own_term(state) and credible(state, peer_state.known_term):
        take_higher_term(rules, state)


def yield_to(rules: Rules, state: Draft, rival: Leadership, told_by: Name) -> None:
    by = "" if told_by == rival.leader else f", says {told_by}"
    event = logged(Kind.YIELDS, rival=rival.leader, term=rival.term, source=by)
    change_role(rules, state, Role.PASSIVE, Cause.SPLIT_BRAIN, event)


def on_incompatible_peer(rules: Rules, state: Draft, refused: PeerRefused) -> None:
    """A peer refuses this leader: see queries.py."""
    rival = refused.hello
    if state.leading is None or rival is None:
        return
    is_rival = rival.role is Role.LEADER and not rival.double
    if is_rival and yields_to(rules, refused.sender, rival.identity):
        event = logged(Kind.YIELDS_TO_MISFIT, rival=refused.sender)
    elif because := clone_refusal(rules, state):
        event = logged(Kind.MAY_BE_CLONE, because=because)
    else:
        return
    change_role(rules, state, Role.PASSIVE, Cause.SPLIT_BRAIN, event)


def stay_leader(rules: Rules, state: Draft, rival: Leadership, *, deaf: bool) -> None:
    """Mode none, higher priority: go on in a term above both. Yield if the other cannot hear us."""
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
    elif new:  # The other leader's hooks may have moved our resources.
        state.hooks = replace(state.hooks, announced=None)


def take_higher_term(rules: Rules, state: Draft) -> None:
    """Take a term above all known ones; lead it once on disk. The scheduler is not touched."""
    leading = state.leading
    if leading is None or leading.higher_term is not None:
        return
    term = next_own_term(rules, state, state.now)
    if term > MAX_TERM:
        return  # No term is left: keep the present one.
    record = replace(
        state.record, term=term, vote=rules.me, led=term, promised_term=term, promised_to=rules.me
    )
    serial = state.persist(record)
    state.leading = replace(leading, higher_term=(term, serial))


def on_term_durable(rules: Rules, state: Draft, written: Persisted) -> None:
    leading = state.leading
    if leading is None or leading.higher_term is None or written.serial < leading.higher_term[1]:
        return
    new = leading.higher_term[0]
    state.do(ChangeTerm(state.term, new))
    state.term, state.leading = new, replace(leading, higher_term=None)
    state.hooks = replace(
        state.hooks, announced=None
    )  # The other's hooks may have moved our resources.
    remember(state, Leadership(new, rules.me), leading.secret_hash)
    state.log(Kind.TERM_RAISED, term=new)
    say_alive(rules, state)
