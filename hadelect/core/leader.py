"""The leader: its heartbeats (Alive), its authority, and other leaders.

1. Mode majority: authority comes from the Alives that a majority (ourselves included) acked. Mode
   none: from the last Alive sent, so that a frozen daemon loses its controllee there, too.
2. When authority grows, the deadline of the process tree moves, too (see lease.py).
3. A leader checks its authority before it handles anything else (`member.step` does that).
4. Mode none: a leader that learns of a higher term, led or not, goes on in a new term above it. So
   the fencing token never goes back. The controllee is not touched.
5. Two leaders, mode none: the higher priority stays, unless the other leader cannot hear it. Mode
   majority: the later term stays; the earlier leader has lost its authority already.
"""

from hadelect.core import replica_gate
from hadelect.core.effects import ChangeTerm, Effect, Emit, Persist, Send
from hadelect.core.events import PeerRefused, Persisted
from hadelect.core.frozen import replace
from hadelect.core.lease import (
    claimed_margin,
    with_ack,
    with_known,
    with_majority,
    with_next_heartbeat,
    with_own_word,
)
from hadelect.core.messages import Alive, AliveAck, Leader, PeerState, Report
from hadelect.core.queries import (
    credible,
    may_stay,
    next_own_term,
    outranks,
    reaches,
    standing_of,
)
from hadelect.core.roles import change_role
from hadelect.core.state import Candidacy, Decision, LeaderState, State
from hadelect.core.vocabulary import (
    LOCK,
    MAX_TERM,
    Arbitration,
    Cause,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    Term,
)


def become_leader(rules: Rules, state: State, candidacy: Candidacy) -> Decision:
    """Enough votes: start the controllee, tell all."""
    until = Millis(candidacy.since + candidacy.lease_ms)
    due = Millis(until - claimed_margin(rules, candidacy.lease_ms))
    voters = [name for name in candidacy.grants if name != rules.me]
    leading = LeaderState(
        authority_until=until,
        alive_due=state.now,
        secret_hash=state.secret_hash,
        cause=candidacy.cause,
        old=previous_leader(candidacy),
        after=replica_gate.last_led(state),
        acked=tuple((name, until) for name in voters),
        safe=tuple((name, due) for name in voters),
        longest_ms=candidacy.lease_ms,
        longest_until=until,
        deadline=due,
    )
    led = replace(
        state,
        leading=leading,
        term=candidacy.term,
        leader=rules.me,
        controllee=replace(state.controllee, state=ControlleeState.STARTING, restarts=0, pid=0),
        objected=False,
    )
    led = led.with_record(replace(state.record, led=led.term))
    led = with_known(led, Leadership(led.term, rules.me), leading.secret_hash)
    backers = ", ".join(name for name in (*rules.voters, LOCK) if name in candidacy.grants)
    why = (candidacy.cause, f"votes of {backers}; {candidacy.because}")
    started = replica_gate.start(rules, led, candidacy.cause, leading.old)
    word = Leader(led.term, rules.lease_ms, leading.secret_hash)
    said = tuple(Send(peer, word) for peer in rules.peers)
    # Written because others may ask after a power cut which term was led.
    effects = (*started.effects, *said, Persist(led.record))
    won = change_role(rules, started.state, Role.LEADER, why, *effects)
    return won.then(lambda s: say_alive(rules, s))


def previous_leader(candidacy: Candidacy) -> Name | None:
    """The leader whose place the candidate takes."""
    if candidacy.proof:
        return candidacy.proof.leader
    return candidacy.silent.leader if candidacy.silent else None


def say_alive(rules: Rules, state: State) -> Decision:
    leading = state.leading
    assert leading is not None
    word = alive(rules, state, leading)
    state = replace(state, leading=with_next_heartbeat(rules, leading, state.now))
    said = Decision(state, tuple(Send(peer, word) for peer in rules.peers))
    if needs_acks(rules, state):
        return said
    return said.then(lambda s: with_own_word(rules, s))


def needs_acks(rules: Rules, state: State) -> bool:
    """Whether another member could be elected within a lease from now, unless voters promise."""
    others_wait = rules.holds and state.now + rules.lease_ms <= state.record.held_until
    return rules.counts_votes and not rules.is_alone and not others_wait


def alive(rules: Rules, state: State, leading: LeaderState) -> Alive:
    standing = standing_of(rules, state, state.now)
    return Alive(state.term, state.now, rules.lease_ms, leading.secret_hash, standing)


def on_peer_connected(rules: Rules, state: State, newcomer: Name) -> Decision:
    """Send a new connection our heartbeat at once. After a restart, peers do not know us before,
    and others would stand in our turn. After a cut, our authority may end before the next
    heartbeat. In a rolling reload, our interval may be longer than the peer's lease: it would
    stand.
    """
    leading = state.leading
    if leading is None:
        return Decision(state, (Send(newcomer, Report(standing_of(rules, state, state.now))),))
    return Decision(state, (Send(newcomer, alive(rules, state, leading)),))


def on_alive_ack(rules: Rules, state: State, sender: Name, ack: AliveAck) -> Decision:
    leading = state.leading
    if leading is None:
        return Decision(state)
    standing = ack.standing
    if standing.leader != rules.me:
        return Decision(state)  # `on_rival_leader` has handled the leader that it follows.
    if ack.sent_at > state.now or standing.term > state.term:
        return Decision(state)
    if ack.term != state.term and rules.counts_votes:
        return Decision(state)  # Late, from an earlier leadership of ours: that promise is over.
    state = replace(state, leading=with_ack(rules, leading, sender, ack))
    if not rules.counts_votes:
        return raise_term_if_behind(rules, state, standing)
    return with_majority(rules, state)


def own_term(state: State) -> Term:
    """The term that we lead, or are about to lead."""
    retitling = state.leading.retitling if state.leading else None
    return retitling[0] if retitling else state.term


# --- When two leaders meet ---


def on_rival_leader(rules: Rules, state: State, told_by: Name, standing: PeerState) -> Decision:
    """A peer names another leader than us: decide who stays. Only a leader does this."""
    if state.leading is None or standing.leader == rules.me:
        return Decision(state)
    if standing.leader is None:
        return raise_term_if_behind(rules, state, standing)
    rival = Leadership(standing.term, standing.leader)
    if rival in state.released or standing.leader_heard_ms >= rules.lease_ms:
        return Decision(state)
    if disowned(rules, state, rival) or not (
        told_by == rival.leader or credible(state, rival.term)
    ):
        return Decision(state)
    if rules.counts_votes:
        if rival.term <= state.term:
            return Decision(state)
        return yield_to(rules, state, rival, told_by)
    if not outranks(rules, Leadership(state.term, rules.me), rival):
        state, lives = heard_again(rules, state, told_by, standing)
        return yield_to(rules, state, rival, told_by) if lives else Decision(state)
    if told_by != rival.leader:
        return Decision(state)  # We stay; the other leader will hear of us, too.
    return stay_leader(rules, state, rival, deaf=rules.me not in standing.hears)


def heard_again(
    rules: Rules, state: State, told_by: Name, standing: PeerState
) -> tuple[State, bool]:
    """Mode none: whether a senior leader that others report was heard again since their first
    report. It may be dead: a member that was frozen reads old messages late.
    """
    leading, rival = state.leading, standing.leader
    assert leading is not None
    assert rival is not None
    if told_by == rival:
        return state, True
    heard_at = Millis(state.now - standing.leader_heard_ms)
    first = leading.told_of
    later = heard_at - first[1] if first and first[0] == rival else rules.lease_ms
    if later < rules.lease_ms:
        return state, later >= rules.heartbeat_ms
    return replace(state, leading=replace(leading, told_of=(rival, heard_at))), False


def disowned(rules: Rules, state: State, rival: Leadership) -> bool:
    """Whether the other leader itself says that it follows a later leadership. Then a third
    member's report about it was delayed.
    """
    if rival.leader not in rules.peers:
        return False
    view = state.peer(rival.leader)
    says = view.standing
    return says is not None and says.term > rival.term and reaches(rules, view, state.now)


def raise_term_if_behind(rules: Rules, state: State, standing: PeerState) -> Decision:
    """Mode none: take a new term if a peer knows a higher one. That peer may think that our
    leadership is over: a leader that lost its record uses terms again that it had before.

    Mode lock: so does a leader that needed no votes, because it holds the pool. Else it could not
    take the lock, which it needs when the hold ends.
    """
    needed_no_lock = rules.uses_lock and (rules.me,) in rules.electorates
    if rules.counts_votes and not needed_no_lock:
        return Decision(state)
    if standing.known_term <= own_term(state) or not credible(state, standing.known_term):
        return Decision(state)
    return take_higher_term(rules, state)


def yield_to(rules: Rules, state: State, rival: Leadership, told_by: Name) -> Decision:
    by = "" if told_by == rival.leader else f", says {told_by}"
    because = f"{rival.leader} leads term {rival.term}{by}: our controllee dies, then we follow"
    return change_role(rules, state, Role.PASSIVE, (Cause.SPLIT_BRAIN, because))


def on_misfit_leader(rules: Rules, state: State, refused: PeerRefused) -> Decision:
    """Two leaders refuse each other as incompatible: see queries.py."""
    rival = refused.hello
    if state.leading is None or rival is None or rival.role is not Role.LEADER:
        return Decision(state)
    ours, theirs = rules.identity, rival.identity
    if ours == theirs or rules.counts_votes:
        return Decision(state)
    if theirs.arbitration is Arbitration.NONE and not may_stay(rules, refused.sender, theirs):
        return Decision(state)
    because = f"{refused.sender} leads, too, and refuses us: our controllee dies"
    return change_role(rules, state, Role.PASSIVE, (Cause.SPLIT_BRAIN, because))


def stay_leader(rules: Rules, state: State, rival: Leadership, *, deaf: bool) -> Decision:
    """Mode none, higher priority: go on in a term above both. Yield if the other cannot hear us."""
    leading = state.leading
    assert leading is not None
    new = leading.rival_since is None or state.now - leading.rival_at > rules.lease_ms
    since = state.now if new else leading.rival_since
    state = replace(state, leading=replace(leading, rival_since=since, rival_at=state.now))
    if deaf and since is not None and state.now - since > 2 * rules.lease_ms:
        because = f"{rival.leader} leads and cannot hear us, we hear it: we yield"
        return change_role(rules, state, Role.PASSIVE, (Cause.SPLIT_BRAIN, because))
    told: tuple[Effect, ...] = ()
    if new:
        words = f"{rival.leader} leads term {rival.term}, too; we are senior and stay"
        told = (Emit(state.role, state.term, words, Cause.SPLIT_BRAIN, state.role, warning=True),)
    if rival.term < state.term:
        if new:  # The other leader's hooks may have moved our resources.
            state = replace(state, hooks=replace(state.hooks, told=None))
        return Decision(state, told)
    return Decision(state, told).then(lambda s: take_higher_term(rules, s))


def take_higher_term(rules: Rules, state: State) -> Decision:
    """Take a term above all known ones; lead it once on disk. The controllee is not touched."""
    leading = state.leading
    if leading is None or leading.retitling is not None:
        return Decision(state)
    term = next_own_term(rules, state, state.now)
    if term > MAX_TERM:
        return Decision(state)  # No term is left: keep the present one.
    record = replace(
        state.record, term=term, vote=rules.me, led=term, promised_term=term, promised_to=rules.me
    )
    state = state.with_record(record)
    leading = replace(leading, retitling=(term, state.record.serial))
    return Decision(replace(state, leading=leading), (Persist(state.record),))


def on_term_durable(rules: Rules, state: State, written: Persisted) -> Decision:
    leading = state.leading
    if leading is None or leading.retitling is None or written.serial < leading.retitling[1]:
        return Decision(state)
    old, new = state.term, leading.retitling[0]
    state = replace(
        state,
        term=new,
        leading=replace(leading, retitling=None),
        hooks=replace(state.hooks, told=None),  # The other's hooks may have moved our resources.
    )
    state = with_known(state, Leadership(new, rules.me), leading.secret_hash)
    words = f"leads on as term {new}: above another leader's; the controllee is not touched"
    told = Emit(state.role, new, words)
    return Decision(state, (ChangeTerm(old, Term(new)), told)).then(lambda s: say_alive(rules, s))
