"""The entry points of the core.

The daemon calls `boot` once, `step` for every event, and `wake_at` to learn when the next Tick is
due.

1. Before a leader handles an event, it checks that its lease has not ended.
2. All other timeouts act only on a Tick, so that messages that wait are handled first.
3. The same arguments always give the same result. There is no clock, no random number and no I/O.
"""

from typing import assert_never

from hadelect.core.effects import Emit, Persist, Record, SendDatagram
from hadelect.core.election import candidate, killed_stop, leader, primary, resign, voter
from hadelect.core.election.lease import remember, shorten_embargo
from hadelect.core.election.roles import change_role, to_passive, wait_again
from hadelect.core.events import (
    ActionFinished,
    ActivationChanged,
    ChangePool,
    Command,
    ControlleeChanged,
    DeathNotice,
    Drain,
    Event,
    ForcePool,
    ForeignControllee,
    Handover,
    HandshakeFailed,
    HoldPool,
    KilledStopFound,
    MachineAnswered,
    MakeWay,
    OrphanStillRunning,
    PeerRefused,
    Persisted,
    PersistFailed,
    ReadinessChanged,
    Received,
    Reloaded,
    ReplicaChanged,
    ReplicationLogged,
    Restart,
    Retry,
    SchedulerStuck,
    ServiceChanged,
    ServiceLogged,
    Shutdown,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.membership import drain, hold, mode, pool_config, twins
from hadelect.core.messages import (
    Alive,
    AliveAck,
    AskHandover,
    AskState,
    Controllee,
    Goodbye,
    Hello,
    HoldsConfig,
    Leader,
    Message,
    OffersConfig,
    PeerState,
    PreVote,
    PreVoteReply,
    Probe,
    ProbeReply,
    ProposesLease,
    Refused,
    Report,
    Resign,
    StateReply,
    Vote,
    VoteRequest,
    Withdraw,
)
from hadelect.core.queries.leases import leader_lives, longest_lease
from hadelect.core.queries.misfits import blocking_misfits, unverified_peer
from hadelect.core.queries.peers import reaches
from hadelect.core.queries.terms import with_term_warning
from hadelect.core.scheduler import (
    action_results,
    actions,
    cooldown,
    fitness_changes,
    hung_peers,
    lifecycle,
    marks,
    replication_news,
    restart_orders,
    start_gate,
)
from hadelect.core.scheduler.start_gate import UNKNOWN_YET
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import LONG_AGO, NEVER, Decision, Draft, PeerView, Promise, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.texts.sentences import Topic, happening, reason
from hadelect.core.texts.sentences import because as in_words
from hadelect.core.vocabulary import (
    CALL_MS,
    LOCK,
    LONGEST_LEASE_MS,
    NO_TERM,
    TERM_STRIDE,
    Arbitration,
    Cause,
    Hold,
    Leadership,
    Millis,
    Name,
    Role,
    Rules,
    promise_length,
)

__all__ = ["boot", "step", "wake_at"]

# The least time between two log lines about the same refused peer.
REFUSAL_QUIET_MS = 10_000


def boot(rules: Rules, found: Record | None, same_boot: bool, now: Millis) -> Decision:
    """Return the first state and the first effects of a member whose HAD starts.

    `found` is the member's record from disk, or None. `same_boot` says that `found` is certainly
    the newest record, and was written since this machine booted.

    The member goes on honouring its last promise to a leader. If it may have forgotten a promise,
    it begins with a vote embargo.
    """
    record = replace(found or Record(started_without_record=True), serial=1)
    record = replace(record, file_lease_ms=rules.lease_ms)
    own = rules
    if record.config is not None:
        rules = pool_config.with_config(rules, record.config, expired=record.hold_expired)
        record = replace(record, longest_lease_ms=max(record.longest_lease_ms, rules.lease_ms))
        record = replace(record, mode=record.mode or rules.identity.arbitration.value)
    record = replace(marks.at_boot(rules, record), clean=False)
    # After a reboot, the stored time is on another clock.
    if not (same_boot and record.held_until):
        record = replace(record, held_until=pool_config.waits_until(rules.me, rules.hold, now))
    majority = rules.identity.arbitration is Arbitration.MAJORITY
    # The member uses a record of another boot, but waits before it votes, as if it had none.
    # Example: while cm3 is off, cm1 and cm2 raise the lease from 3 s to 14 s. At 30 s, cm1 is cut
    # off, cm3 boots, and cm2 boots from an old backup. Both records are whole, and say 3 s. If they
    # were trusted, cm2 and cm3 would elect a leader at about 33 s, although cm1 may lead until
    # 44 s. So both wait for LONGEST_LEASE_MS.
    if rules.counts_votes and not same_boot:
        record = replace(record, started_without_record=True)
    # In mode lock, the lock remembers the terms and promises for all members.
    started_without_record = record.started_without_record and not rules.uses_lock
    # Only a clean record of this boot says for how long the vote embargo still lasts.
    embargoed = started_without_record and not (found and found.clean and same_boot)
    alone = not rules.peers
    promised = promise_length(Millis(max(rules.lease_ms, record.longest_lease_ms)))
    listens = promised + rules.stagger_ms
    if alone:
        # We may belong to a pool that we do not know of. Its members would connect within CALL_MS.
        listens = min(listens, CALL_MS) if record.started_without_record or own.peers else 0
    elif rules.holds:  # Wait for the peers. They may know that our hold has ended.
        listens = min(listens, CALL_MS)
    silence = promise_length(LONGEST_LEASE_MS) if majority else promised
    needs_nobody = alone or rules.elects_itself
    state = Draft(
        now=now,
        started_at=now,
        role=Role.PRE,
        since=now,
        record=record,
        durable=0,
        started_without_record=started_without_record and max(record.term, record.led) == NO_TERM,
        embargo_until=Millis(now + silence) if embargoed and not needs_nobody else LONG_AGO,
        report_due=now,
        # An election before this time would fail: members that have just started cannot vote yet.
        patience_until=Millis(now + listens),
        peers=tuple(PeerView(name) for name in rules.peers),
        # After an unclean stop, the record on disk already names the leader with our promise. So
        # our acks for that leader need not wait for the first write, which has the serial 1.
        promise_serial=0 if found and not found.clean else 1,
        replica=UNKNOWN_YET if rules.replicates and not rules.witness else None,
        config_serial=0 if found else 1,
        lease_proposal=pool_config.lease_proposal_at_start(found, record.file_lease_ms),
    )
    if found is not None:
        restore_promise(rules, state, found, same_boot=same_boot)
    pool_config.update_peers(own, state)
    state.do(Emit(Role.PRE, state.term, logged(Kind.STARTS), Cause.BOOT), Persist(record))
    return state.decision()


def restore_promise(rules: Rules, state: Draft, found: Record, *, same_boot: bool) -> None:
    """Restore the last promise from the record, and the vote embargo after a clean stop.

    Only a record of a clean stop in this boot says when the promise ends. After any other record,
    the member assumes that it has just promised the longest lease in that record.
    """
    exact = found.clean and same_boot
    if exact and found.embargo_until > state.now:
        state.embargo_until = found.embargo_until
    holder = found.promised_to
    if holder is None or holder == rules.me:
        # A promise to ourselves is void: our scheduler is verified dead before we leave PRE.
        return
    longest = max(rules.lease_ms, found.longest_lease_ms)
    until = found.promised_until if exact else Millis(state.now + promise_length(Millis(longest)))
    state.promise = Promise(found.promised_term, holder, until, found.promised_life)
    remember(state, Leadership(found.promised_term, holder), found.promised_hash)


def step(own: Rules, before: State, event: Event, now: Millis) -> Decision:
    """Handle one event, and return the member's new state together with the effects to carry out.

    `own` are the rules of this member's own file, without the settings that the pool has agreed on.
    """
    state = Draft.of(before)
    state.now = now
    if state.quit_serial:
        on_quitting(state, event)
        return state.decision()
    pool_config.hear_config(own, state, event)
    if type(event) is Reloaded:
        pool_config.on_new_file(own, state, event.rules)
        event = replace(event, rules=pool_config.rules_in_force(event.rules, state))
    # If the refused Hello has just brought us a newer list, ignore the refusal. That peer connects
    # again, and is then judged by the new list.
    void = type(event) is PeerRefused and state.record.config != before.record.config
    if not void:
        pool_config.update_peers(own, state)
        handle(pool_config.rules_in_force(own, state), state, event)
        pool_config.go_on(own, state)
    if state.record is not before.record and hold_of(state) != hold_of(before):
        lifecycle.on_hold_changed(pool_config.rules_in_force(own, state), state)
    return state.decision()


def hold_of(state: State) -> Hold | None:
    """Return the pause or disable that binds this member, or None if none does."""
    config = state.record.config
    return config.hold if config and not state.record.hold_expired else None


def handle(rules: Rules, state: Draft, event: Event) -> None:
    """Pass the event to its handler, and then advance every operation that takes several events.

    A leader whose lease has ended leaves its role first, so that no handler acts on an ended lease.
    """
    if state.leading and state.now >= state.leading.authority_until:
        why = logged(Kind.LOCK_RAN_OUT if rules.uses_lock else Kind.LEASE_RAN_OUT)
        change_role(rules, state, Role.PASSIVE, Cause.LOST_AUTHORITY, why)
    primary.watch(rules, state)
    dispatch(rules, state, event)
    primary.watch(rules, state)
    mode.go_on(rules, state)
    lifecycle.make_way_if_outdated(rules, state)
    if state.gate.held_back and not hung_peers.why_no_start(rules, state):
        start_gate.start_after_hold_back(rules, state, *state.gate.held_back)
    if state.draining is not None:
        drain.go_on(rules, state, state.draining)
    if state.leaving is not None:
        resign.watch_successor(rules, state, state.leaving)
    elif state.leading is not None:
        resign.resign_if_deserted(rules, state)
    if state.leading is not None and state.leaving is None and state.replica is not None:
        replication_news.make_way_for_newer_copy(rules, state, state.replica)
        replication_news.leave_other_disk(rules, state, state.replica)
    if state.awaits_voters:
        resign.watch_for_voters(rules, state)
    if state.leading is not None and state.replica is not None:
        update_state_mark(rules, state)
    if state.leaderless is not None:
        hold.go_on(rules, state, state.leaderless)
    if rules.actions:
        actions.notify_of_leader(rules, state)
    if state.record.left_early:
        marks.catch_up(rules, state)
    if state.ending and state.leading is None:
        resign.leave_when_released(rules, state, state.ending)


def update_state_mark(rules: Rules, state: Draft) -> None:
    """Keep this leader's state mark up to date, and start the scheduler if it waits for that mark.

    The first start waits until enough voters have stored the mark. So a new mark goes out in a
    heartbeat at once.
    """
    start_gate.ask_again_if_outdated(rules, state)
    if start_gate.mark_start(rules, state):
        leader.say_alive(rules, state)
    start_gate.start_if_marked(rules, state)


def on_quitting(state: Draft, event: Event) -> None:
    """Exit when the last write of the record has ended, and ignore every other event."""
    # The last record lists all promises of the member, so the member must not make another one.
    match event:
        case Persisted(serial):
            resign.quit_now(state, serial, "")
        case PersistFailed(serial, because):
            resign.quit_now(state, serial, because)


def dispatch(rules: Rules, state: Draft, event: Event) -> None:
    match event:
        case Tick():
            on_tick(rules, state, event)
        case Received(sender, message):
            on_received(rules, state, sender, message)
        case PeerRefused():
            on_peer_refused(rules, state, event)
        case HandshakeFailed():
            on_handshake_failed(rules, state, event)
        case MachineAnswered(peer):
            hung_peers.on_machine_answered(state, peer)
        case DeathNotice():
            resign.on_notice(rules, state, event)
        case SupervisorReady():
            fitness_changes.on_supervisor_ready(rules, state, event)
        case OrphanStillRunning():
            fitness_changes.on_leftover(rules, state, event)
        case ForeignControllee():
            fitness_changes.on_foreign(rules, state, event)
        case ActivationChanged():
            fitness_changes.on_activation(rules, state, event)
        case ReadinessChanged():
            fitness_changes.on_readiness(state, event)
        case ServiceChanged():
            lifecycle.on_service(rules, state, event)
        case ServiceLogged():
            state.emit(event.event, warning=event.warning)
        case SchedulerStuck():
            lifecycle.on_stuck(rules, state, event)
        case ControlleeChanged():
            lifecycle.on_controllee(rules, state, event)
        case KilledStopFound():
            killed_stop.learn(state, event.stop)
        case ActionFinished():
            action_results.on_action_finished(rules, state, event)
        case ReplicaChanged():
            replication_news.on_replica(rules, state, event)
        case ReplicationLogged():
            state.emit(logged(Kind.REPLICATION, message=event.because), warning=event.warning)
        case Persisted():
            on_persisted(rules, state, event)
        case PersistFailed():
            fitness_changes.on_persist_failed(rules, state, event)
        case Reloaded():
            on_reloaded(rules, state, event)
        case _:
            dispatch_command(rules, state, event)


def dispatch_command(rules: Rules, state: Draft, event: Command) -> None:
    match event:
        case Handover():
            resign.on_handover(rules, state, event)
        case MakeWay():
            resign.on_make_way(rules, state, event)
        case Drain():
            drain.on_drain(rules, state, event)
        case Retry():
            fitness_changes.on_retry(rules, state, event)
        case ChangePool():
            pool_config.on_change(rules, state, event)
        case ForcePool():
            pool_config.on_force(rules, state, event)
        case HoldPool():
            hold.on_hold(rules, state, event)
        case Restart():
            restart_orders.on_restart(rules, state, event)
        case Shutdown():
            resign.on_shutdown(rules, state, event)
        case _:
            assert_never(event)


def on_persisted(rules: Rules, state: Draft, written: Persisted) -> None:
    """Go on with everything that has waited for this write of the record to reach the disk."""
    if state.durable < state.mode_serial:  # The peers wait for a report that our mode is on disk.
        state.report_due = state.now
    has_new_mark = state.durable < state.mark_serial <= written.serial
    fitness_changes.on_write_succeeded(state, written.serial)
    if has_new_mark:
        marks.on_stored(rules, state)
    candidate.on_own_vote_durable(rules, state, written)
    leader.on_term_durable(rules, state, written)


def on_peer_refused(rules: Rules, state: Draft, refused: PeerRefused) -> None:
    """Mark a peer that the daemon has refused as incompatible, and log the reason if it is new.

    If both that peer and this member lead, this member may have to step down.
    """
    because, hello = refused.because, refused.hello
    if refused.sender not in rules.peers:
        if because:  # Without a reason, only the Hello mattered, and `hear_config` has read it.
            state.warn(Kind.PEER_REFUSED, peer=refused.sender, refusal=happening(refused))
        return
    if refused.is_twin:
        twins.on_refused(rules, state, refused)
        return
    view = state.peer(refused.sender)
    news = is_refusal_news(view, because, state.now)
    # A refusal without a Hello says nothing about a peer that we still hear: a second process has
    # used its name.
    if hello or not reaches(rules, view, state.now):
        view = replace(view, refused_because=because, refused_at=state.now, misfit=hello)
    view = replace(view, lacks_state=refused.lacks_state)
    if news:
        view = replace(view, logged_refusal=because, logged_refusal_at=state.now)
    state.update_peer(view)
    if news:
        words = happening(refused)
        if view in blocking_misfits(rules, state):
            words += f"; {in_words(reason(Topic.MISFIT, peer=refused.sender))}"
        state.warn(Kind.PEER_REFUSED, peer=refused.sender, refusal=words)
    leader.on_incompatible_peer(rules, state, refused)
    resign.on_incompatible_peer(rules, state, refused)
    if hello and state.leading is None:
        mode.on_incompatible_peer(rules, state, hello)


def on_handshake_failed(rules: Rules, state: Draft, failed: HandshakeFailed) -> None:
    """Remember that a peer cannot be verified, and warn if that begins to block an election."""
    if failed.peer not in rules.peers:
        return
    before, view = unverified_peer(rules, state), state.peer(failed.peer)
    state.update_peer(replace(view, unverified_because=failed.because, unverified_at=state.now))
    if (blocker := unverified_peer(rules, state)) and not before:
        state.warn(Kind.PEER_UNVERIFIED, obstacle=blocker)


def is_refusal_news(view: PeerView, because: str, now: Millis) -> bool:
    """Return whether this reason for refusing a peer should be logged.

    If two HADs use one name, the reason changes again and again. That must not fill the log.
    """
    changed = because != view.refused_because or because != view.logged_refusal
    return changed and now - view.logged_refusal_at >= REFUSAL_QUIET_MS


def on_received(rules: Rules, state: Draft, sender: Name, message: Message) -> None:
    if sender not in rules.peers:
        return
    if rules.machines and not is_from_counted_machine(rules, state, sender, message):
        return  # The stream of this refused machine is about to be closed.
    candidate.note_return(rules, state, sender)
    match message:
        case Probe(_, sent_at):
            goes_on = state.leading is not None and state.now < state.leading.deadline
            state.do(SendDatagram(sender, ProbeReply(sent_at, state.term if goes_on else NO_TERM)))
        case ProbeReply():
            candidate.on_probe_reply(rules, state, sender, message)
        case Goodbye():
            state.update_peer(replace(state.peer(sender), gone=True))
            candidate.recount_after_goodbye(rules, state)
        case Hello(_, version, life):
            view = state.peer(sender)
            if view.peer_state and view.life != life:
                view = replace(view, peer_state=after_restart(view.peer_state))
            view = replace(view, version=version, life=life, machine=message.machine)
            state.update_peer(as_heard(view, state.now))
            leader.on_peer_connected(rules, state, sender)
            pool_config.offer_to(state, sender)
            resign.repeat_resign(state, sender)
        case _:
            note_sender(rules, state, sender, message)


def is_from_counted_machine(rules: Rules, state: State, sender: Name, message: Message) -> bool:
    """Return whether the message comes from the machine that the pool accepts under this name.

    A Hello is always accepted, because the handshake has already checked its machine.
    """
    return type(message) is Hello or rules.counts_machine(sender, state.peer(sender).machine)


def note_sender(rules: Rules, state: Draft, sender: Name, message: Message) -> None:
    """Store that `sender` is alive and what it reports about itself, then handle its message."""
    view, peer_state = state.peer(sender), peer_state_in(message)
    if not uses_own_term(rules, sender, message):
        if sender in rules.guests:  # It uses another list of members, so only note its report.
            state.update_peer(as_heard(view, state.now, peer_state))
        return  # Any other member that uses a wrong term offset is faulty.
    if peer_state is None:
        state.update_peer(as_heard(with_vote(view, message, state.now), state.now))
    else:
        if sender == LOCK:
            watch_for_lock_copy(rules, state, peer_state)
        view, doubt = with_term_warning(state, hung_peers.hear(state, view, peer_state), peer_state)
        state.update_peer(as_heard(view, state.now, peer_state))
        killed_stop.learn(state, peer_state.killed_stop)
        shorten_embargo(rules, state)
        voter.on_indirect_leader(rules, state, peer_state)
        leader.on_rival_leader(rules, state, sender, peer_state)
        state.do(*doubt)
        pool_config.tell_newer(state, sender, peer_state)
    dispatch_message(rules, state, sender, message)


def watch_for_lock_copy(rules: Rules, state: Draft, lock: PeerState) -> None:
    """Make this member unfit if its lock file is only a copy of the shared one (mode lock).

    The file is taken for a copy if it shows no leader for two leases, although we hear a leader's
    heartbeats. The member is fit again when the file shows that leader.
    """
    # A leader renews the lock within every lease, even a lock that was restored from a backup. The
    # only exception is a pause or disable, in which the leader needs no lock.
    before = state.peer(LOCK).peer_state
    if (lock.leader and lock.term >= state.term) or (before and before.lock != lock.lock):
        state.lock_idle_since, state.lock_is_copy = None, False
    elif rules.hold or state.leading or not leader_lives(state, state.now):
        state.lock_idle_since = None
    elif state.lock_idle_since is None or not reaches(rules, state.peer(LOCK), state.now):
        state.lock_idle_since = state.now
    elif state.heard_at - state.lock_idle_since >= 2 * longest_lease(rules, state):
        state.lock_is_copy = True


def uses_own_term(rules: Rules, sender: Name, message: Message) -> bool:
    """Return False if `sender` leads or asks for votes in a term without its own term offset."""
    match message:
        case Alive(term) | VoteRequest(term) | Leader(term):
            return term > 0 and term % TERM_STRIDE == rules.term_offset(sender)
        case _:
            return True


def as_heard(view: PeerView, now: Millis, peer_state: PeerState | None = None) -> PeerView:
    """Mark the peer as alive and compatible, and store its new report if there is one."""
    view = replace(
        view, heard_at=now, gone=False, refused_because="", lacks_state="", unverified_because=""
    )
    if peer_state is None:
        return view
    was_new = view.was_new or (peer_state.never_saw_leader and peer_state.role is Role.PASSIVE)
    return replace(view, peer_state=peer_state, copy_reported_at=now, was_new=was_new)


def after_restart(peer_state: PeerState) -> PeerState:
    """Return what remains true of a peer's last report after that peer's daemon has restarted.

    The peer does not lead and runs no scheduler until it says so. What is on its disk stays valid.
    """
    return replace(
        peer_state, role=Role.PRE, leader=None, hears=(), controllee=Controllee(), is_ending=False
    )


def with_vote(view: PeerView, message: Message, now: Millis) -> PeerView:
    """If `message` is a Vote, add its state mark and its report on the voter's copy to `view`."""
    peer_state = view.peer_state
    if type(message) is not Vote or peer_state is None:
        return view
    if message.mark is not None:
        peer_state = replace(peer_state, mark=message.mark)
    if message.replica is None:
        return replace(view, peer_state=peer_state)
    return replace(
        view, peer_state=replace(peer_state, replica=message.replica), copy_reported_at=now
    )


def peer_state_in(message: Message) -> PeerState | None:
    """Return the sender's report about itself, or None if this kind of message carries none."""
    match message:
        case Report(peer_state):
            return peer_state
        case (
            Alive()
            | AliveAck()
            | PreVote()
            | PreVoteReply()
            | Refused()
            | AskState()
            | StateReply()
        ):
            return message.peer_state
        case _:
            return None


def dispatch_message(rules: Rules, state: Draft, sender: Name, message: Message) -> None:
    match message:
        case Alive():
            voter.on_alive(rules, state, sender, message)
        case AliveAck():
            leader.on_alive_ack(rules, state, sender, message)
        case Leader():
            voter.on_leader(rules, state, sender, message)
        case PreVote():
            voter.on_prevote(rules, state, sender, message)
        case PreVoteReply():
            candidate.on_prevote_reply(rules, state, sender, message)
        case VoteRequest():
            voter.on_vote_request(rules, state, sender, message)
        case Vote():
            candidate.on_vote(rules, state, sender, message)
        case Refused():
            candidate.on_refused(rules, state, sender, message)
        case Withdraw():
            voter.on_withdraw(state, sender, message)
        case Resign():
            resign.on_resign(rules, state, sender, message)
        case AskHandover():
            resign.on_ask_handover(rules, state, sender, message)
        case AskState():
            drain.on_ask_state(rules, state, sender, message)
        case StateReply():
            drain.on_state_reply(state, sender, message)
            resign.on_state_reply(state, sender, message)
        case HoldsConfig():
            pool_config.on_holds(state, sender, message)
            hold.on_holds(state, sender, message)
        case ProposesLease():
            pool_config.on_proposed_lease(rules, state, message)
        case Report() | OffersConfig() | Hello() | Goodbye() | Probe() | ProbeReply():
            pass
        case _:
            assert_never(message)


# --- Time: what a Tick does, and when the next one is due ---
#
# A busy member must not take its leader for dead. If the member wakes up late, it waits longer for
# the leader by its own delay. These additions are at most one lease for each silence of the leader.
#
# In mode none, a member that was delayed for a lease or longer acts like a member that starts. The
# others may have elected a leader meanwhile, and its connections may be gone. So it waits for one
# lease, even if it hears that the old leadership has ended.


def on_tick(rules: Rules, state: Draft, tick: Tick) -> None:
    late = Millis(state.now - tick.due)
    if late > rules.stall_ms and state.role is not Role.LEADER:
        on_stall(rules, state, late)
    fitness_changes.recover(state)
    if state.fitness.has_made_way and state.leading is not None and state.leaving is None:
        cooldown.watch_leader(rules, state)
    report(rules, state)
    match state.role:
        case Role.PRE:
            pass
        case Role.PASSIVE:
            tick_passive(rules, state)
        case Role.ELECTION:
            candidate.tick_election(rules, state)
        case Role.LEADER:
            tick_leader(rules, state)
        case _:
            assert_never(state.role)


def on_stall(rules: Rules, state: Draft, late: Millis) -> None:
    """Postpone the timeout for a silent leader, because this process was frozen for `late` ms.

    The leader's heartbeats may be waiting unread.
    """
    carry_peers_over(rules, state, late)
    if late >= rules.lease_ms and not rules.counts_votes:
        state.started_at = state.now
        wait_again(state, Millis(state.now + longest_lease(rules, state)))
        to_passive(rules, state, Cause.LOST_ELECTION, logged(Kind.WAS_STALLED, stalled_ms=late))
        return
    extra = max(0, min(late, rules.lease_ms - state.stalled_ms))
    state.patience_until = Millis(state.patience_until + extra)
    state.stalled_ms = Millis(state.stalled_ms + extra)


def carry_peers_over(rules: Rules, state: Draft, late: Millis) -> None:
    """Add our stall to the time when each reachable peer was heard, so that none seems silent."""
    before = Millis(state.now - late)
    state.peers = tuple(
        replace(peer, heard_at=min(state.now, Millis(peer.heard_at + late)))
        if reaches(rules, peer, before)
        else peer
        for peer in state.peers
    )
    # The waits that count from our start must not include the stall.
    state.started_at = Millis(state.started_at + late)


def report(rules: Rules, state: Draft) -> None:
    """Send a Report to the peers, if one is due.

    A leader that we have just heard gets none, because our acks carry the same peer state.
    """
    if state.role is Role.LEADER or state.now < state.report_due:
        return
    acked = state.leader if state.now - state.heard_at < rules.report_ms else None
    word = Report(peer_state_of(rules, state, state.now))
    state.send([peer for peer in rules.peers if peer != acked], word)
    state.report_due = Millis(state.now + report_length(rules, state))


def report_length(rules: Rules, state: State) -> int:
    """Return the interval between Reports in ms, shortened if the leader's lease is short."""
    if not state.lease_ms:
        return rules.report_ms
    return min(rules.report_ms, max(rules.stall_ms, state.lease_ms // 3))


def tick_passive(rules: Rules, state: Draft) -> None:
    """Do what is due on a standby: probe a silent leader, or become a candidate after the wait."""
    if rules.never_leads:
        hold.tick(rules, state)
        return
    candidate.probe_if_due(rules, state)
    if leader_lives(state, state.now):
        primary.ask_if_due(rules, state)
    else:
        if state.wanted is None and patience_is_over(rules, state):
            candidate.on_leader_timeout(rules, state)
        if state.stand_at is not None and state.now >= state.stand_at:
            candidate.start_candidacy(rules, state)


def patience_is_over(rules: Rules, state: State) -> bool:
    """Return whether this member has waited long enough for a leader, and may try to become one."""
    if state.leader and Leadership(state.term, state.leader) in state.released:
        return True
    return state.now >= listens_until(rules, state)


def listens_until(rules: Rules, state: State) -> Millis:
    """Return until when this member waits for a leader before it tries to become the leader.

    The wait after a start is shorter if all peers have answered, and their answers show that nobody
    leads.
    """
    # There are three cases in which the answers show that nobody leads. First, no peer ever knew a
    # leader. Second, a pause or disable keeps the scheduler on this member, and no peer has ended
    # it. Third, nobody has the lock. In the third case we need the answers of the other members,
    # too, because our lock file may be an older copy.
    heard_of_one = state.term != NO_TERM or state.leader is not None or state.told_at > LONG_AGO
    if heard_of_one or not state.peers:
        return state.patience_until
    heard_all = all(peer.peer_state for peer in state.peers)
    if rules.holds and heard_all:
        return state.started_at
    lock = state.peer(LOCK).peer_state if rules.uses_lock and heard_all else None
    if all(peer.was_new for peer in state.peers) or (lock and lock.leader is None):
        return min(state.patience_until, Millis(state.started_at + rules.greet_ms))
    return state.patience_until


def tick_leader(rules: Rules, state: Draft) -> None:
    if state.record.hold_expired:
        hold.end_expired(state)
    lifecycle.restart(rules, state)
    actions.tick(state)
    start_gate.tick(rules, state)
    if state.leading and state.now >= state.leading.alive_due:
        leader.say_alive(rules, state)


def wake_at(own: Rules, state: State) -> Millis:
    """Return when the daemon must send the next Tick. A time in the past means at once."""
    rules = pool_config.rules_in_force(own, state)
    if state.quit_serial:
        return NEVER
    fitness = state.fitness
    instants = role_instants(rules, state)
    if fitness.until is not None:
        instants.append(fitness.until)
    if fitness.store:
        instants.append(fitness.store_retry_at)
    if state.draining is not None:
        instants.append(drain.due(rules, state.draining))
    return min(instants)


def role_instants(rules: Rules, state: State) -> list[Millis]:
    match state.role:
        case Role.PRE:
            return [state.report_due]
        case Role.PASSIVE:
            return [state.report_due, *passive_instants(rules, state)]
        case Role.ELECTION:
            assert state.candidacy is not None
            return [state.report_due, candidate.next_instant(rules, state.candidacy)]
        case Role.LEADER:
            led = state.leading
            assert led is not None
            own = (lifecycle.restart_due(state), actions.due(state), state.gate.retry_at)
            return [led.alive_due, led.authority_until, *(at for at in own if at is not None)]
    assert_never(state.role)


def passive_instants(rules: Rules, state: State) -> list[Millis]:
    if rules.never_leads:
        return []
    probe = candidate.probe_due(rules, state)
    if leader_lives(state, state.now):
        return [state.patience_until, probe, primary.ask_due(rules, state)]
    if state.stand_at is not None:
        return [state.stand_at, probe]
    return [listens_until(rules, state)]


# --- Reload: a change of the configuration while the member runs ---
#
# 1. A reload itself never moves the leadership, and never touches the scheduler. A member that it
#    makes the primary asks for a handover like any other primary.
# 2. A value that was sent or set before the reload keeps its meaning. Examples are the lease in an
#    Alive or a VoteRequest, a deadline, and a cooldown. Later values follow the new rules, and so
#    does a running HAD_PREEMPT_DELAY.
# 3. A reload never changes the pool's name, its members, its mode or the scheduler's name.
# 4. A hook or probe that is running ends under the old rules. The next one follows the new rules.


def on_reloaded(rules: Rules, state: Draft, reloaded: Reloaded) -> None:
    """Log a reload of the configuration, and adapt hooks, probes and heartbeats to the new rules.

    `rules` are the old rules. All later steps use `reloaded.rules`.
    """
    new = reloaded.rules
    assert (new.me, new.identity) == (rules.me, rules.identity)
    if reloaded.unchanged:
        state.log(Kind.RELOADED_UNCHANGED, unchanged=reloaded.because)
    else:
        state.emit(logged(Kind.RELOADED, outcome=reloaded.because), warning=reloaded.warning)
    if new == rules:
        return
    state.report_due = state.now
    actions.hooks_reloaded(rules, new, state)
    start_gate.run_added_hook(rules, new, state)
    actions.check_reloaded(rules, new, state)
    if state.leading:
        # Send a heartbeat under the new rules at once. A smaller margin applies only to new acks.
        leader.say_alive(new, state)
