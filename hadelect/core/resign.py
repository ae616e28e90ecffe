"""How a leader resigns, and what the others do when the end of a leadership is proven.

1. The leader sends Alive until its tree is verified dead, HAD_POST_STOP is over and its last state
   is copied to another member (or could not be in time). Then it sends Resign, with the secret, to
   *all*.
2. The successor stands at once; the others wait `successor_ms`, then stand by priority.
3. Before the stop a handover may be refused; after Resign the old leader needs a new term.
4. A clean stop writes down which promise still holds. After that record nothing is promised.
"""

from hadelect.core import commands, planned_stop, replica_gate
from hadelect.core.candidate import schedule, start_candidacy
from hadelect.core.effects import Quit
from hadelect.core.events import ControlleeChanged, DeathNotice, Drain, Handover, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.lease import proves, release
from hadelect.core.log_events import Kind, LogEvent, logged
from hadelect.core.messages import AskHandover, DeathProof, Goodbye, Resign
from hadelect.core.queries import (
    active_promise,
    best_successor,
    is_backed,
    is_candidate_peer,
    leader_lives,
    unready_because,
)
from hadelect.core.roles import change_role, to_passive
from hadelect.core.state import Candidacy, Draft, Phase, ResignState, State
from hadelect.core.text import LONGEST_STORED_REASON, end_of, held, shortened, stranger
from hadelect.core.vocabulary import (
    NO_TERM,
    PLANNED,
    Cause,
    CommandKind,
    ControlleeState,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
)

# --- The leader's side ---


def begin_resign(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """Begin to resign: end the process tree, and send Alive until it is dead."""
    if state.leading is None or state.leaving is not None:
        return
    state.leaving, state.restart_at = leaving, None
    replica_gate.cancel(state)
    replica_gate.record_planned_end(rules, state, leaving)
    if leaving.successor:
        state.log(Kind.RESIGNS_TO, successor=leaving.successor, because=leaving.because)
    else:
        state.log(Kind.RESIGNS, because=leaving.because)
    commands.stop(rules, state, leaving)


def on_tree_dead(rules: Rules, state: Draft, event: ControlleeChanged) -> None:
    """The process tree of this leadership is verified dead, and it can never start another."""
    assert state.leading is not None
    state.leading = replace(state.leading, closed=True)
    leaving = state.leaving
    if leaving is None:
        leaving = ResignState(replica_gate.successor(rules, state), Cause.UNFIT, event.because)
    state.leaving = replace(leaving, secret=event.secret)
    commands.undo(rules, state, leaving.cause, leaving.successor)
    continue_resign(rules, state)


def continue_resign(rules: Rules, state: Draft) -> None:
    """The next step: wait for HAD_POST_STOP, copy the last state, send Resign."""
    leaving, leading = state.leaving, state.leading
    if leaving is None or leading is None or not leading.closed:
        return
    if commands.is_pending(state, CommandKind.POST_STOP) or state.gate.run is not None:
        return
    if replica_gate.owes_flush(state, leading):
        replica_gate.flush(rules, state, leaving)
    else:
        resign(rules, state, leaving)


def resign(rules: Rules, state: Draft, leaving: ResignState) -> None:
    """The tree is dead (or an operator forces this, without the secret): free the voters."""
    proof = DeathProof(state.term, rules.me, leaving.secret)
    planned = leaving.cause in PLANNED
    release(state, proof)
    state.leaving = None
    state.objected = True  # Do not object to a successor that has no secret and asks for pre-votes.
    state.hooks = replace(state.hooks, farewell=rules.me if planned else None)
    resigned = logged(Kind.RESIGNED, because=leaving.because)
    change_role(rules, state, Role.PASSIVE, leaving.cause, resigned)
    word = Resign(proof, leaving.successor, leaving.because, planned, leaving.unflushed)
    state.send(rules.peers, word)
    if leaving.command:
        to = leaving.successor or "whoever is fit"
        state.answer(leaving.command, f"resigned from term {state.term} in favour of {to}", ok=True)


def on_ask_handover(rules: Rules, state: Draft, sender: Name, asked: AskHandover) -> None:
    """The primary asks for its place: hand over if it may have it."""
    if state.leading is None or state.leaving or sender != rules.primary:
        return
    view = state.peer(sender)
    if asked.term != state.term or not is_candidate_peer(rules, view, state.now):
        return
    if not replica_gate.handover_refusal(rules, state, sender):
        begin_resign(rules, state, ResignState(sender, Cause.PRIMARY, asked.because))


# --- Operators' commands ---


def on_handover(rules: Rules, state: Draft, asked: Handover) -> None:
    successor = asked.to or replica_gate.successor(rules, state)
    leaving = ResignState(successor, Cause.HANDOVER, asked.because, asked.id)
    if refusal := handover_refusal(rules, state, asked):
        state.answer(asked.id, refusal, ok=False)
    elif asked.dry_run:
        text = f"would move from {rules.me} to {successor or 'whoever is fit'}"
        state.answer(asked.id, text, ok=True)
    elif state.controllee.state is ControlleeState.STOP_FAILED:
        resign(rules, state, leaving)  # Forced: the operator is responsible.
    else:
        begin_resign(rules, state, leaving)


def handover_refusal(rules: Rules, state: State, asked: Handover) -> str:
    """Why this handover is refused; empty = it may begin."""
    if state.leading is None:
        return f"{rules.me} does not lead; ask {state.leader or 'the leader, once there is one'}"
    if asked.to == rules.me:
        return f"{rules.me} leads already"
    if rules.hold:
        return f"{held(rules.hold)}; first: `{end_of(rules.hold)}`"
    if rules.primary == rules.me and not (asked.force or unready_because(state)):
        return f"{rules.me} is the primary and would take its place back at once; drain it instead"
    if asked.to in rules.identity.witnesses:
        return f"{asked.to} is a witness, which never leads"
    if asked.to and asked.to not in rules.identity.members:
        return stranger(asked.to)
    stuck = state.controllee.state is ControlleeState.STOP_FAILED
    if stuck and not asked.force:
        return "the scheduler cannot be killed (stop_failed); --force --reason moves all the same"
    if state.leaving and not (asked.force and stuck):
        return f"it is leaving already: {state.leaving.because}"
    if asked.to and not is_candidate_peer(rules, state.peer(asked.to), state.now):
        return unfit_peer(rules, state, asked.to)
    if not asked.to and not asked.force and best_successor(rules, state, state.now) is None:
        return "no other member is reachable, fit and not drained; `hadelect status` says why"
    to = asked.to or replica_gate.successor(rules, state)
    return "" if asked.force else replica_gate.handover_refusal(rules, state, to)


def unfit_peer(rules: Rules, state: State, name: Name) -> str:
    view = state.peer(name)
    if view.standing is None or state.now - view.heard_at >= rules.lease_ms:
        return f"{name} is not reachable"
    if view.standing.drained:
        return f"{name} is drained; undrain it first"
    if view.standing.fit and not is_backed(rules, name, view.standing):
        return f"{name} hears too few voters to be elected"
    return f"{name} is not fit: {view.standing.unfit_because or 'it is starting'}"


def on_drain(rules: Rules, state: Draft, asked: Drain) -> None:
    """The setting is written to disk. A leader hands over first, or refuses if nobody can lead."""
    leaves = state.leading is not None and asked.drained
    if leaves and not asked.force and (refusal := drain_refusal(rules, state)):
        state.answer(asked.id, refusal, ok=False)
        return
    why = shortened(asked.because, LONGEST_STORED_REASON) if asked.drained else ""
    state.persist(replace(state.record, drained=asked.drained, drained_because=why))
    state.report_due = state.now
    word = "drained" if asked.drained else "undrained"
    state.log(Kind.DRAINED if asked.drained else Kind.UNDRAINED, because=asked.because)
    if leaves and state.leaving is None:
        successor = replica_gate.successor(rules, state)
        leaving = ResignState(successor, Cause.HANDOVER, f"drained: {asked.because}", asked.id)
        begin_resign(rules, state, leaving)
        return
    state.answer(asked.id, f"{rules.me} is {word}", ok=True)
    if state.role is Role.ELECTION and asked.drained:
        to_passive(
            rules, state, Cause.LOST_ELECTION, logged(Kind.MAY_NOT_STAND, obstacle="drained")
        )


def drain_refusal(rules: Rules, state: State) -> str:
    """Why a leader cannot be drained; empty = it can."""
    if successor := replica_gate.successor(rules, state):
        return replica_gate.handover_refusal(rules, state, successor)
    if rules.hold:
        return f"{held(rules.hold)}; first: `{end_of(rules.hold)}`"
    return (
        "it leads, and no other member is reachable, fit and not drained: `hadelect status`"
        " says why; --force leaves the pool without a leader"
    )


def on_shutdown(rules: Rules, state: Draft, asked: Shutdown) -> None:
    state.ending = True
    if state.leading:
        successor = replica_gate.successor(rules, state)
        begin_resign(rules, state, ResignState(successor, Cause.SHUTDOWN, asked.because))
    else:
        to_passive(rules, state, Cause.SHUTDOWN, logged(Kind.SHUTS_DOWN, signal=asked.because))


def resign_if_deserted(rules: Rules, state: Draft) -> None:
    """The whole pool is being stopped, and the leader comes last."""
    if planned_stop.is_deserted(rules, state):
        because = "so many members were stopped that its lease cannot be renewed"
        begin_resign(rules, state, ResignState(None, Cause.SHUTDOWN, because))


def write_clean_record(rules: Rules, state: Draft) -> None:
    """Write which promise still holds, and until when. Nothing is promised after this record."""
    promise = active_promise(state, state.now)
    record = replace(
        state.record,
        clean=True,
        promised_term=promise.term if promise else NO_TERM,
        promised_to=promise.leader if promise else None,
        promised_life=promise.life if promise else "",
        promised_until=promise.until if promise else Millis(0),
        embargo_until=Millis(max(0, state.embargo_until)),
    )
    state.send(rules.peers, Goodbye("clean stop"))
    state.quit_serial = state.persist(record)


def quit_now(state: Draft, serial: int, because: str) -> None:
    if serial < state.quit_serial:
        return
    if because:
        state.warn(Kind.LAST_RECORD_FAILED, because=because)
    state.do(Quit(0))


# --- The other members' side ---


def on_resign(rules: Rules, state: Draft, sender: Name, word: Resign) -> None:
    """A leader itself is believed; a third member is believed only with the secret."""
    proof = word.proof
    if proof.leader != sender and not proves(state, proof):
        return
    state.hooks = replace(state.hooks, farewell=proof.leader if word.planned else None)
    state.unflushed = max(state.unflushed, word.unflushed)
    why = logged(Kind.LEADER_RESIGNED, leader=proof.leader, term=proof.term, because=word.because)
    cause = Cause.HANDOVER if word.planned else Cause.RESIGN
    named = word.successor == rules.me
    candidacy = replace(released_candidacy(cause, why, proof), named=named)
    delay = rules.successor_ms if word.successor and not named else Millis(0)
    on_proven_end(rules, state, candidacy, proof, delay)


def on_notice(rules: Rules, state: Draft, notice: DeathNotice) -> None:
    """A death notice: only its secret counts, not its sender."""
    proof = notice.proof
    if not proves(state, proof) or Leadership(proof.term, proof.leader) in state.released:
        return
    if proof.leader in rules.peers:
        state.update_peer(replace(state.peer(proof.leader), gone=True))
    why = logged(Kind.LEADER_DIED, leader=proof.leader, term=proof.term)
    candidacy = released_candidacy(Cause.NOTICE, why, proof)
    on_proven_end(rules, state, candidacy, proof, Millis(0))


def released_candidacy(cause: Cause, reason: LogEvent, proof: DeathProof) -> Candidacy:
    """The secret frees the voters at once: no pre-vote is needed."""
    if proof.secret:
        return Candidacy(Phase.VOTE, cause, reason, proof=proof)
    return Candidacy(Phase.PREVOTE, cause, reason, Leadership(proof.term, proof.leader))


def on_proven_end(
    rules: Rules, state: Draft, candidacy: Candidacy, proof: DeathProof, delay: Millis
) -> None:
    """That leadership is over: the most senior fit survivor stands at once."""
    ours = state.promise is not None and state.promise.leader == proof.leader
    release(state, proof)
    freed = ours and state.promise is None
    followed = state.leader and Leadership(state.term, state.leader) in state.released
    if state.role is Role.LEADER or not (freed or followed) or leader_lives(state, state.now):
        return
    # A member that waits for a named successor must not object to it either.
    state.leader, state.objected = None, delay > 0
    to_passive(rules, state, candidacy.cause, candidacy.reason)
    schedule(rules, state, candidacy, delay)
    if candidacy.named:
        state.stand_at = state.now
    if state.role is Role.PASSIVE and state.stand_at == state.now:
        start_candidacy(rules, state)
