"""The steps by which a leader resigns, for example in a planned move.

The leader stops its scheduler, has the last changes of the state copied, and then sends the message
Resign to all members. They can then elect a successor without waiting for the end of the lease.
The refusals of `hadelect handover` and the clean stop of HAD are here, too.
"""

# The rules:
#
# 1. The leader sends Alive until its scheduler is verified dead, HAD_POST_STOP has ended, and the
#    copy of its last state has succeeded or failed. Then it sends Resign, with the secret, to *all*
#    peers.
# 2. The named successor becomes a candidate at once. The other head nodes wait `successor_ms`, and
#    then become candidates in their turn.
# 3. A handover may be refused until the stop begins. After Resign, the old leader needs a new term.
# 4. If the successor reports during the stop that it cannot take over, the leader names another
#    one. If there is no other one and the leader may stay, the leader names itself.
# 5. A daemon that stops cleanly stores which promise is still valid. After that write, it promises
#    nothing. A voter first asks its leader whether it may leave (queries/stopping_voters.py).

from hadelect.core.effects import Answer, Quit
from hadelect.core.election.candidate import return_ms, schedule, start_candidacy
from hadelect.core.election.leader import say_alive
from hadelect.core.election.lease import proves, release
from hadelect.core.election.roles import change_role, to_passive
from hadelect.core.events import (
    ControlleeChanged,
    DeathNotice,
    Handover,
    MakeWay,
    PeerRefused,
    Shutdown,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import AskHandover, AskState, DeathProof, Goodbye, Resign, StateReply
from hadelect.core.queries import stopping_voters
from hadelect.core.queries.fitness import why_barred, why_unready
from hadelect.core.queries.leases import active_promise, leader_lives, longest_lease
from hadelect.core.queries.peers import is_backed, reaches
from hadelect.core.queries.ranking import best_successor, is_candidate_peer
from hadelect.core.releases import release_refusal
from hadelect.core.scheduler import actions, cooldown, hung_peers, marks, start_gate
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Candidacy, Draft, Ending, Phase, ResignState, State
from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import end_of, held, stranger
from hadelect.core.vocabulary import (
    NO_TERM,
    PLANNED,
    ActionKind,
    Cause,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
)

EVEN_IF_NOT_READY = "handover --even-if-not-ready"

# --- The leader's side ---


def begin_resign(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Begin the leader's resignation by stopping its scheduler, unless it has already begun."""
    if state.leading is None or state.leaving is not None:
        return
    runs = state.controllee.state is ControlleeState.RUNNING
    state.leaving, state.restart_at = replace(leaving, was_running=runs), None
    start_gate.count_mark_as_start(state, leaving)
    start_gate.cancel(state)
    start_gate.record_planned_end(rules, state, leaving)
    if leaving.successor:
        state.log(Kind.RESIGNS_TO, successor=leaving.successor, because=leaving.because)
    else:
        state.log(Kind.RESIGNS, because=leaving.because)
    actions.stop(rules, state, leaving)


def on_tree_dead(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """Continue to resign, now that the scheduler is dead and cannot start again in this term.

    If the leader had not planned to resign, its resignation begins here.
    """
    assert state.leading is not None
    state.leading = replace(state.leading, closed=True)
    leaving = state.leaving
    if leaving is None:  # Our daemon killed the scheduler, as the supervisor was silent or slow.
        ended = logged(Kind.ENDED, scheduler=rules.identity.controllee, because=event.because)
        state.emit(ended, warning=True)
        cause = Cause.LOST_AUTHORITY if state.leading.deadline <= state.now else Cause.UNFIT
        leaving = ResignState(start_gate.successor(rules, state), cause, event.because)
    state.leaving = replace(leaving, secret=event.secret, ended_at=leaving.ended_at or state.now)
    if state.replica is not None and start_gate.mark_start(rules, state):
        say_alive(rules, state)
    actions.run_post_stop(rules, state, leaving.cause, leaving.successor)
    continue_resign(rules, state)


def continue_resign(rules: Rules, state: Draft) -> None:
    """Take the next step of the resignation, once the scheduler is dead and nothing is pending."""
    leaving, leading = state.leaving, state.leading
    if leaving is None or leading is None or not leading.closed:
        return
    if actions.is_pending(state, ActionKind.POST_STOP) or state.gate.run is not None:
        return
    owes_flush = start_gate.owes_flush(state, leading)
    if takes_place_back(rules, state, leaving) and not (
        owes_flush and can_any_take_copy(rules, state)
    ):
        stand_again(rules, state, leaving)
    elif owes_flush:
        start_gate.flush(rules, state, leaving)
    else:
        resign(rules, state, leaving)


def resign(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Leave the role of leader, and send Resign to all peers, so that they can elect a new leader.

    The scheduler must be dead by now, unless an operator has forced the handover. In that case the
    Resign carries no secret.
    """
    proof = DeathProof(state.term, rules.me, leaving.secret)
    planned = leaving.cause in PLANNED
    release(state, proof)
    state.leaving = None
    # A successor without our secret must ask for pre-votes, and we must not object to it.
    state.objected = True
    state.hooks = replace(state.hooks, farewell=rules.me if planned else None)
    ended_ms = 0 if leaving.ended_at is None else state.now - leaving.ended_at
    resigned = logged(Kind.RESIGNED, because=leaving.because, ended_ms=ended_ms)
    change_role(rules, state, Role.PASSIVE, leaving.cause, resigned)
    word = Resign(proof, leaving.successor, leaving.because, planned, leaving.unflushed)
    if leaving.is_forced:
        word = replace(word, is_forced=True)
        hung_peers.waive(state, rules.me)
    if leaving.was_running and leaving.ended_at is not None:
        word = replace(word, ended_ms=Millis(ended_ms))
    announce(rules, state, word)
    if leaving.command and leaving.called_off:
        text = f"the scheduler was stopped, but {leaving.called_off}; see `{HADELECT} status`"
        state.do(Answer(leaving.command, ok=False, text=text, unknown=True))
    elif leaving.command:
        to = leaving.successor or "any head node that can lead"
        state.answer(
            leaving.command, f"resigned from term {state.term}, and hands over to {to}", ok=True
        )


def on_ask_handover(rules: Rules, state: Draft, sender: Name, asked: AskHandover) -> None:
    """Begin a planned move to the primary, which has asked this leader to hand over.

    A refused request gets no answer, because the primary will ask again.
    """
    if state.leading is None or state.leaving or sender != rules.primary:
        return
    if state.leading.change and state.leading.change.command:
        return  # The change may have made the sender the primary, and its command needs an answer.
    view = state.peer(sender)
    if asked.term != state.term or not is_candidate_peer(rules, view, state.now):
        return
    refusal = why_declined(rules, state, sender) or move_refusal(rules, state, sender)
    refusal = refusal or start_gate.unasked_refusal(state, sender)
    if state.now >= state.primary.waits_until and not refusal:
        cooldown.on_primary_served(state)
        begin_resign(rules, state, ResignState(sender, Cause.PRIMARY, asked.because))


def on_make_way(rules: Rules, state: Draft, asked: MakeWay) -> None:
    """Hand over to `asked.to`, because our scheduler cannot serve users."""
    if state.leading is None or state.leaving:
        refusal = f"{rules.me} does not lead any more"
    else:
        refusal = cooldown.make_way_refusal(rules, state, asked)
    harm = start_gate.copy_refusal if asked.cannot_save else move_refusal
    refusal = refusal or harm(rules, state, asked.to)
    if refusal := refusal or start_gate.unasked_refusal(state, asked.to, asked.unsaved_ms):
        state.answer(asked.id, refusal, ok=False)
        return
    if not asked.shows_on_standby:
        trouble = (
            f"it had trouble as leader: {asked.because}; once that is repaired: `{HADELECT} retry"
            f" {rules.me}`"
        )
        state.fitness = replace(state.fitness, trouble=trouble, has_made_way=True)
        cooldown.begin(rules, state)
    leaving = ResignState(asked.to, Cause.HANDOVER, asked.because, asked.id, makes_way=True)
    begin_resign(rules, state, leaving)


# --- After the leadership: nobody waits for a lease that is known to be over ---
#
# Example with a lease of 12 s: the network fails at 0 s, and flickers at 11 s. So cm2 gets one more
# heartbeat, and promises its vote to cm1 until 23 s. No answer reaches cm1, whose lease ends at
# 12 s. Its Resign is lost, because it has no connection then. When the network returns at 13 s, cm1
# repeats the Resign. Otherwise nobody would lead until 23 s.


def on_incompatible_peer(rules: Rules, state: Draft, refused: PeerRefused) -> None:
    """In mode none, resign before a candidate with a refused release elects itself.

    That release takes us for silent. It would start its scheduler, and we would learn it too late.
    """
    hello = refused.hello
    if rules.counts_votes or rules.holds or hello is None or hello.role is not Role.ELECTION:
        return
    if too_old := release_refusal(hello.version):
        because = f"{refused.sender} is about to lead, and {too_old}"
        begin_resign(rules, state, ResignState(None, Cause.UNFIT, because))


def announce(rules: Rules, state: Draft, word: Resign) -> None:
    state.resigned = replace(word, ended_ms=None) if word.proof.secret else None
    state.resigned_until = Millis(state.now + longest_lease(rules, state))
    state.send(rules.peers, word)


def repeat_resign(state: Draft, newcomer: Name) -> None:
    """Tell a peer that has just connected that our scheduler has ended, if it may wait for us."""
    word = state.resigned
    if word and word.proof.term == state.term and state.now < state.resigned_until:
        state.send((newcomer,), word)


def watch_for_voters(rules: Rules, state: Draft) -> None:
    """Shorten a former leader's wait for another leader, once it hears a majority again.

    It may be the only head node that can lead. A standby that can lead gets one round's head start.
    """
    heard = [peer.name for peer in state.peers if peer.heard_at >= state.since]
    if state.leader or state.role is not Role.PASSIVE or active_promise(state, state.now):
        state.awaits_voters = False
    elif rules.has_majority((rules.me, *heard)):
        state.awaits_voters = False
        state.patience_until = min(state.patience_until, Millis(state.now + rules.round_ms))


# --- A successor that cannot take over any more ---


def watch_successor(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Choose another successor, or call off the move, if the successor cannot take over.

    This is called after every event while the leader resigns.
    """
    if leaving.successor is None or leaving.insists:
        return
    because = why_declined(rules, state, leaving.successor)
    if not because:
        return
    other, stays = start_gate.successor(rules, state), may_stay(rules, state, leaving)
    is_harmful = stays and (
        leaving.cause is Cause.PRIMARY
        or move_refusal(rules, state, other)
        or (leaving.makes_way and start_gate.unasked_refusal(state, other))
    )
    if other is not None and not is_harmful and not why_declined(rules, state, other):
        state.leaving = replace(leaving, successor=other)
    elif stays:
        if leaving.cause is Cause.PRIMARY:
            cooldown.on_primary_declined(rules, state)
        called_off = f"{leaving.successor} cannot take over: {because}"
        if leaving.is_drain:
            state.persist(replace(state.record, drained=False, drained_because=""))
            state.log(Kind.UNDRAINED, because=called_off)
        state.leaving = replace(leaving, successor=None, called_off=called_off, is_drain=False)
    else:
        return  # We must leave anyway, and our last copy is better on that successor than nowhere.
    state.warn(Kind.SUCCESSOR_DECLINES, successor=leaving.successor, because=because)
    start_gate.cancel(state)
    continue_resign(rules, state)


def why_declined(rules: Rules, state: State, name: Name) -> str:
    """Return the reason if the peer `name` reports that it cannot take over, or else ""."""
    view = state.peer(name)
    says = view.peer_state
    if says is None or not reaches(rules, view, state.now):
        return ""
    if says.drained:
        return "it is being drained"
    return (says.unfit or says.unready).text if says.declines else ""


def may_stay(rules: Rules, state: State, leaving: ResignState) -> bool:
    """Return whether this resigning leader could go on leading if its successor drops out."""
    # A leader that is being drained does not stay just because its successor is being drained, too.
    # The successor then refuses its own drain (membership/drain.py).
    says = state.peer(leaving.successor).peer_state if leaving.successor else None
    is_drained = state.record.drained and not (leaving.is_drain and says and says.declines)
    must_go = state.ending or is_drained or why_barred(rules, state)
    return leaving.cause in (Cause.HANDOVER, Cause.PRIMARY) and not must_go


def takes_place_back(rules: Rules, state: State, leaving: ResignState) -> bool:
    """Return whether this resigning leader should lead again, as no successor can take over."""
    return bool(leaving.called_off) and may_stay(rules, state, leaving)


def can_any_take_copy(rules: Rules, state: State) -> bool:
    """Return whether some head node could receive this leader's last changes of the state now."""
    reports = [peer.peer_state for peer in state.peers if reaches(rules, peer, state.now)]
    copies = [says.replica for says in reports if says and says.replica]
    return any(
        not (copy.problem or copy.hindrance or rules.me in dict(copy.unreachable))
        for copy in copies
    )


def stand_again(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Resign with ourselves as the successor, and become a candidate at once.

    After a move was called off, the scheduler needs a new term, because the supervisor starts
    nothing more in the old one.
    """
    assert state.leading is not None
    proof = DeathProof(state.term, rules.me, leaving.secret)
    if start_gate.owes_flush(state, state.leading):
        leaving = replace(leaving, unflushed=state.record.planned_end)
    resign(rules, state, replace(leaving, successor=rules.me))
    why = logged(Kind.RESIGNED, because=leaving.called_off)
    state.wanted = replace(released_candidacy(Cause.HANDOVER, why, proof), named=True)
    start_candidacy(rules, state)


# --- Operators' commands ---


def on_handover(rules: Rules, state: Draft, asked: Handover) -> None:
    """Carry out an operator's order to hand over, or answer why the order is refused."""
    successor = asked.to or start_gate.successor(rules, state)
    insists = asked.force or asked.even_if_not_ready
    leaving = ResignState(successor, Cause.HANDOVER, asked.because, asked.id, insists=insists)
    leaving = replace(leaving, is_forced=asked.force)
    if state.gate.held_back and asked.force and asked.to in (None, rules.me):
        start_beside_hung_peers(rules, state, asked)
    elif refusal := handover_refusal(rules, state, asked):
        state.answer(asked.id, refusal, ok=False)
    elif asked.dry_run:
        text = f"would move from {rules.me} to {successor or 'any head node that can lead'}"
        state.answer(asked.id, text, ok=True)
    elif state.controllee.state is ControlleeState.STOP_FAILED:
        resign(rules, state, leaving)  # The operator has forced this, and is responsible.
    else:
        begin_resign(rules, state, leaving)


def start_beside_hung_peers(rules: Rules, state: Draft, asked: Handover) -> None:
    """Let the scheduler start on this leader, which has waited only for a peer's hung one."""
    if not asked.dry_run:
        state.warn(Kind.STARTS_BESIDE_HUNG, because=asked.because)
        hung_peers.waive(state, rules.me)
    verb = "would start" if asked.dry_run else "starts"
    state.answer(asked.id, f"{rules.me} {verb} {rules.identity.controllee}", ok=True)


def handover_refusal(rules: Rules, state: State, asked: Handover) -> str:
    """Return why an operator's order to hand over is refused, or "" if the handover may begin."""
    if state.leading is None:
        return f"{rules.me} does not lead; ask {state.leader or 'the leader, once there is one'}"
    if asked.to == rules.me:
        return f"{rules.me} leads already"
    if rules.hold:
        return f"{held(rules.hold)}; first run `{end_of(rules.hold)}`"
    if rules.primary == rules.me and not (asked.force or why_unready(state)):
        return f"{rules.me} is the primary and would take over again at once; drain it instead"
    if asked.to in rules.identity.witnesses:
        return f"{asked.to} is a witness, which never leads"
    if asked.to and asked.to not in rules.identity.members:
        return stranger(asked.to)
    stuck = state.controllee.state is ControlleeState.STOP_FAILED
    if stuck and not asked.force:
        return "the scheduler cannot be killed (stop_failed); --force --reason moves anyway"
    if state.leaving and not (asked.force and stuck):
        return f"the leader is already handing over: {state.leaving.because}"
    if asked.to and not is_candidate_peer(rules, state.peer(asked.to), state.now):
        return why_cannot_lead(rules, state, asked.to)
    if not asked.to and not asked.force and best_successor(rules, state, state.now) is None:
        return f"no other head node is reachable, fit and not drained; `{HADELECT} status` says why"
    return handover_harm(rules, state, asked)


def handover_harm(rules: Rules, state: State, asked: Handover) -> str:
    """Return why the planned move that an operator has ordered is unsafe now, or "" if it is safe.

    The move is safe if all of these are true:

    1. The successor can take the service address and the state. --even-if-not-ready skips this.
    2. The leader can send its last changes, and is not changing the members. --force skips this.
    3. The successor's copy is usable and recent. Each of the two options skips this.
    """
    to = asked.to or start_gate.successor(rules, state)
    if asked.even_if_not_ready:
        return "" if asked.force else leader_refusal(rules, state, to)
    if unable := unable_successor(state, to):
        return unable
    return "" if asked.force else move_refusal(rules, state, to)


def move_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Return why a planned move to the head node `to` must not begin now, or "" if it may."""
    return leader_refusal(rules, state, to) or start_gate.copy_refusal(rules, state, to)


def leader_refusal(rules: Rules, state: State, to: Name | None) -> str:
    """Return why this leader should not begin a planned move now, or "" if it may.

    These reasons do not depend on whether the successor `to` is ready. The leader's last changes
    must be able to reach the successor. And no change of the members, pause or disable may be under
    way, because that could bar the successor from leading.
    """
    assert state.leading is not None
    change = state.leading.change
    wanted = (change.settings.members, change.settings.hold) if change else None
    if wanted not in (None, (rules.identity.members, rules.hold)):
        return "another command is changing the members, or pauses the pool: type this again"
    return hung_peers.why_no_start(rules, state) or start_gate.flush_refusal(rules, state, to)


def unable_successor(state: State, to: Name | None, override: str = EVEN_IF_NOT_READY) -> str:
    """Return why the head node `to` cannot take the service address or the state, or "" if it can.

    `override` is the command that the text advises for moving anyway.
    """
    says = state.peer(to).peer_state if to else None
    return cannot_take_over(to, says.unready.text, override) if says and says.is_unable else ""


def cannot_take_over(to: Name | None, because: str, override: str = EVEN_IF_NOT_READY) -> str:
    return f"{to} cannot take over: {because}; `{HADELECT} {override}` moves anyway"


def handover_warning(rules: Rules, state: State, to: Name | None) -> str:
    """Return a warning for the operator if the successor is not ready, or else ""."""
    to = to or start_gate.successor(rules, state)
    says = state.peer(to).peer_state if to and to in rules.peers else None
    return f"{to} is not ready yet: {says.unready.text}" if says and says.unready else ""


def why_cannot_lead(rules: Rules, state: State, name: Name) -> str:
    """Return why the peer `name` cannot lead now. The caller has already found that it cannot."""
    view = state.peer(name)
    if view.peer_state is None or state.now - view.heard_at >= rules.lease_ms:
        return f"{name} is not reachable"
    if view.peer_state.drained:
        return f"{name} is drained; undrain it first"
    if view.peer_state.fit and not is_backed(rules, name, view.peer_state):
        return f"{name} reaches too few members to be elected"
    return f"{name} is not fit: {view.peer_state.unfit.text or 'it is starting'}"


def on_shutdown(rules: Rules, state: Draft, asked: Shutdown) -> None:
    """Begin a clean stop of this daemon. A leader resigns first, and a candidate withdraws."""
    state.ending = Ending(state.now, asked.is_urgent)
    if state.leading:
        successor = start_gate.successor(rules, state)
        begin_resign(rules, state, ResignState(successor, Cause.SHUTDOWN, asked.because))
    else:
        to_passive(rules, state, Cause.SHUTDOWN, logged(Kind.SHUTS_DOWN, signal=asked.because))


def resign_if_deserted(rules: Rules, state: Draft) -> None:
    """Stop the scheduler cleanly, while the last voters that are being stopped still answer."""
    if stopping_voters.is_deserted(rules, state):
        because = "so many members were stopped that its lease cannot be renewed"
        begin_resign(rules, state, ResignState(None, Cause.SHUTDOWN, because))


def leave_when_released(rules: Rules, state: Draft, ending: Ending) -> None:
    """End this stopping member's part in the pool, unless its leader may still need its vote."""
    if not stopping_voters.must_stay(rules, state):
        write_clean_record(rules, state)
    elif ending.known_to != state.leader and state.now >= ending.asked_at + rules.report_ms:
        assert state.leader is not None
        state.ending = replace(ending, asked_at=state.now)
        state.send((state.leader,), AskState(state.now, peer_state_of(rules, state, state.now)))


def on_state_reply(state: Draft, sender: Name, reply: StateReply) -> None:
    """Note that the leader knows of our stop, so that its reports now say whether we may leave."""
    ending = state.ending
    if ending is None or reply.round < ending.since or sender != state.leader:
        return
    if reply.peer_state.retains_voters and ending.known_to != sender:
        state.log(Kind.STAYS_FOR_LEADER, leader=sender)
    state.ending = replace(ending, known_to=sender)


def write_clean_record(rules: Rules, state: Draft) -> None:
    """Say Goodbye, and write the last record before a clean exit.

    The record says which promise to a leader is still valid, and until when. The member promises
    nothing after this write.
    """
    promise = active_promise(state, state.now)
    record = replace(
        state.record,
        clean=True,
        promised_term=promise.term if promise else NO_TERM,
        promised_to=promise.leader if promise else None,
        promised_life=promise.life if promise else "",
        promised_until=promise.until if promise else Millis(0),
        embargo_until=Millis(max(0, state.embargo_until)),
        left_early=state.record.left_early or marks.leaves_early(rules, state),
    )
    state.send(rules.peers, Goodbye("clean stop"))
    state.quit_serial = state.persist(record)


def quit_now(state: Draft, serial: int, because: str) -> None:
    """Make a stopping HAD exit, if the last write of its record has ended.

    `serial` is the number of the write that has ended. `because` is the error of that write, or "".
    """
    if serial < state.quit_serial:
        return
    if because:
        state.warn(Kind.LAST_RECORD_FAILED, because=because)
    state.do(Quit(0))


# --- The other members' side ---


def on_resign(rules: Rules, state: Draft, sender: Name, word: Resign) -> None:
    """Drop our promise to a leader that has resigned, and set when this member becomes a candidate.

    If the leader has named another successor, that successor gets a head start. A Resign from any
    sender but the leader is ignored, unless it has the secret that proves the scheduler's end.
    """
    proof = word.proof
    if proof.leader != sender and not proves(state, proof):
        return
    state.hooks = replace(state.hooks, farewell=proof.leader if word.planned else None)
    state.unflushed = max(state.unflushed, word.unflushed)
    if word.is_forced:
        hung_peers.waive(state, proof.leader)
    why = logged(Kind.LEADER_RESIGNED, leader=proof.leader, term=proof.term, because=word.because)
    if word.ended_ms is not None:
        why = LogEvent(why.kind, (*why.fields, ("ended_ms", word.ended_ms)))
    cause = Cause.HANDOVER if word.planned else Cause.RESIGN
    named = word.successor == rules.me
    candidacy = replace(released_candidacy(cause, why, proof), named=named)
    delay = rules.successor_ms if word.successor and not named else Millis(0)
    if not (word.planned or word.successor):  # The old leader may have writes that we lack.
        delay = return_ms(rules)
    on_proven_end(rules, state, candidacy, proof, delay)


def on_notice(rules: Rules, state: Draft, notice: DeathNotice) -> None:
    """Drop our promise to a leader whose scheduler is dead, and set when we become a candidate.

    The notice is ignored unless its secret matches the hash that this leader has sent us earlier.
    Its sender does not matter.
    """
    proof = notice.proof
    if not proves(state, proof) or Leadership(proof.term, proof.leader) in state.released:
        return
    if proof.leader in rules.peers:
        state.update_peer(replace(state.peer(proof.leader), gone=True, hangs=False))
    why = logged(Kind.LEADER_DIED, leader=proof.leader, term=proof.term)
    candidacy = released_candidacy(Cause.NOTICE, why, proof)
    on_proven_end(rules, state, candidacy, proof, Millis(0))


def released_candidacy(cause: Cause, reason: LogEvent, proof: DeathProof) -> Candidacy:
    """Return a plan to become a candidate, because the leadership in `proof` has ended.

    Only a proof with the supervisor's secret lets the candidate skip the pre-vote.
    """
    if proof.secret:
        return Candidacy(Phase.VOTE, cause, reason, proof=proof)
    return Candidacy(Phase.PREVOTE, cause, reason, Leadership(proof.term, proof.leader))


def on_proven_end(
    rules: Rules, state: Draft, candidacy: Candidacy, proof: DeathProof, delay: Millis
) -> None:
    """Drop our promise to the leader whose end `proof` shows, and plan `candidacy` after `delay`.

    Nothing is planned if we neither followed that leader nor had promised it anything.
    """
    ours = state.promise is not None and state.promise.leader == proof.leader
    release(state, proof)
    freed = ours and state.promise is None
    followed = state.leader and Leadership(state.term, state.leader) in state.released
    if state.role is Role.LEADER or not (freed or followed) or leader_lives(state, state.now):
        return
    # If another head node has a head start, `objected` keeps us from objecting to that one.
    state.leader, state.objected = None, delay > 0
    to_passive(rules, state, candidacy.cause, candidacy.reason)
    schedule(rules, state, replace(candidacy, since=state.now), delay)
    if candidacy.named:
        state.stand_at = state.now
    if state.role is Role.PASSIVE and state.stand_at == state.now:
        start_candidacy(rules, state)
