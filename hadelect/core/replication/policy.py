"""Decides which version of the state is taken, offered, fetched, saved and started on.

The policy is one state machine, like the election: step(rules, state, event, now) -> (state,
effects). The two machines share no state. HAD tells the policy who leads, and the policy reports to
HAD how good the local copy is.

1. Only what our own scheduler wrote continues the state (provenance.py). A leader takes versions
   one at a time, under its own term. The same head node makes a version of the scheduler's last
   writes.
2. A copy is replaced only by a newer version, and only while no scheduler can run on it
   (state.lock). Whatever the newer version does not continue is saved first (saving.py).
3. A new leader starts on the newest version that it can reach (prepare.py). It needs an operator's
   consent to lose more than REPLICATION_MAX_LAG (lag.py), or to start without a state that once
   existed.

All files of this package use these words:

    we, our       this head node and its replication daemon
    peer          the replication daemon on another head node
    live files    the files that the scheduler uses, at the paths of STATE_FILE
    held version  the last version that was taken of the live files, or installed in them
    lineage       a version together with its ancestry (versions.py)
    break         a version that no scheduler made from the version before it
    advert        the status message that a daemon sends to its peers
    state mark    the voters' record of the last start of a scheduler
    provenance    the record of who last wrote the live files (provenance.py)
    note          the record from which the daemon's next run learns how old the copy is
"""

from typing import assert_never

from hadelect.core.frozen import replace
from hadelect.core.replication import (
    first_state,
    flush,
    lag,
    late_leader,
    lineages,
    orders,
    prepare,
    provenance,
    reports,
    results,
    terms,
    unflushed,
    verdict,
    work,
)
from hadelect.core.replication.effects import ActionDone, Matter
from hadelect.core.replication.events import (
    Accept,
    Advert,
    AskRestore,
    Changed,
    Checked,
    Event,
    Failed,
    Fetched,
    Flush,
    Found,
    HadGone,
    Heard,
    Installed,
    LeaderUpdate,
    PeerDown,
    PeerUp,
    Prepare,
    Progressed,
    Reloaded,
    Restored,
    Scanned,
    SharesFiles,
    Snapped,
    TermOpened,
    Tick,
    Unwanted,
    Warned,
)
from hadelect.core.replication.records import LONG_AGO, Phase, Provenance
from hadelect.core.replication.state import (
    Activity,
    Decision,
    Draft,
    Had,
    Live,
    Peer,
    ReplicationRules,
    Sent,
    State,
    Terms,
    Writer,
)
from hadelect.core.replication.versions import conflicting, newer, newest
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term

# --- One step ---


def boot(rules: ReplicationRules, found: Found, now: Millis) -> Decision:
    """Return the first state and effects of a daemon that has just started."""
    held, received, record = found.held, found.received, provenance.at_boot(rules, found)
    scan_due = Millis(now + rules.interval_ms)
    known = newest([one.version if one else None for one in (held, received)] + [found.known])
    last_start = max(found.highest_foreign, record.term, known.term if known else NO_TERM)
    state = Draft(
        now=now,
        began=now,
        peers=tuple([Peer(name) for name in rules.peers]),
        held=held,
        received=received,
        known=known,
        provenance=record,
        lag=provenance.with_power_cut_bound(lag.at_boot(rules, found, now), record),
        terms=Terms(last_start, planned_end=found.planned_end),
        unflushed=found.unflushed,
        live=Live(scan_due=scan_due, cut_before=provenance.cut_before(record, found, now)),
        had=Had(away_until=Millis(now + rules.young_ms)),
        writer=Writer(lost_at=now),
        sent=Sent(provenance=found.provenance),
    )
    return finish_step(rules, state)


def step(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
    """Return the next state and the effects for one event. `state` itself is not changed."""
    draft = Draft.of(state)
    draft.now = now
    if state.awaits_had and now > wake_at(rules, state) + rules.beat_ms:
        # This process was frozen, and HAD's messages of that time may still be queued. So the
        # frozen time is not counted as time in which HAD was away.
        draft.had = replace(state.had, away_until=Millis(state.had.away_until + now - state.now))
    handle_event(rules, draft, event)
    first_state.forget_supposed_start(rules, draft)
    if facts_about_last_end(draft) != facts_about_last_end(state):
        # The note cannot wait, because the machine may be shutting down.
        reports.note_at_once(rules, draft)
    return finish_step(rules, draft)


def facts_about_last_end(state: State) -> tuple[Term, Term, Term, Millis, bool]:
    """Return the facts about the last scheduler's end. A change must be written to disk at once.

    1. The term whose leader has confirmed that the local copy has all its writes.
    2. The last term in which the local scheduler was stopped on purpose.
    3. The term of another head node's planned stop whose last writes may be missing here.
    4. How many milliseconds of writes a power cut may have lost.
    5. Whether a power cut may have damaged the files.
    """
    left = state.lag.left
    final = left.term if left.is_final else NO_TERM
    is_crashed = state.provenance.phase is Phase.CRASHED
    return final, state.terms.planned_end, state.unflushed, state.lag.cut_ms, is_crashed


def finish_step(rules: ReplicationRules, state: Draft) -> Decision:
    """Do what is due after every event, and return the next state with all effects."""
    reports.persist(state)
    if not late_leader.delays_prepare(rules, state):
        prepare.continue_prepare(rules, state)
    flush.continue_flush(rules, state)
    orders.check_waiting_restore(state)
    reports.persist(state)
    work.begin_next(rules, state)
    reports.send_reports(rules, state)
    # Put each ActionDone last. HAD acts on that answer at once, so HAD must get the report of this
    # step first.
    state.effects = tuple(sorted(state.effects, key=lambda effect: type(effect) is ActionDone))
    return state.decision()


def handle_event(rules: ReplicationRules, state: Draft, event: Event) -> None:
    match event:
        case Tick():
            terms.update_writer(rules, state)
        case Heard():
            on_advert(rules, state, event)
        case Checked():
            on_checked(rules, state, event)
        case Changed():
            on_changed(state, event)
        case Progressed():
            state.job = replace(state.job, percent=event.percent, files=event.files)
        case Scanned() | TermOpened() | Snapped() | Fetched() | Installed() | Restored() | Failed():
            results.on_result(rules, state, event)
        case LeaderUpdate() | HadGone() | Prepare() | Flush() | Unwanted():
            on_had_event(rules, state, event)
        case PeerUp() | PeerDown():
            on_stream_changed(rules, state, event)
        case Accept():
            orders.on_accept(state, event)
        case AskRestore():
            orders.on_ask_restore(state, event)
        case Reloaded() | SharesFiles() | Warned():
            on_set_up_changed(rules, state, event)
        case _:
            assert_never(event)


def on_set_up_changed(
    rules: ReplicationRules, state: Draft, event: Reloaded | SharesFiles | Warned
) -> None:
    match event:
        case Reloaded():
            due = Millis(min(state.live.scan_due, state.now + rules.interval_ms))
            state.live = replace(state.live, scan_due=due)
            state.peers = tuple([state.peer(name) or Peer(name) for name in rules.peers])
            terms.update_writer(rules, state)
        case SharesFiles():
            state.shares_with = event.peers
        case Warned():
            state.warned = (*[one for one in state.warned if one.topic != event.topic], event)
        case _:
            assert_never(event)


# --- What HAD says: who leads, and whether its scheduler runs ---


def on_had_event(
    rules: ReplicationRules,
    state: Draft,
    event: LeaderUpdate | HadGone | Prepare | Flush | Unwanted,
) -> None:
    had = state.had
    match event:
        case LeaderUpdate():
            on_leader_update(rules, state, event)
        case HadGone():
            named = had.named if state.leads else NO_TERM
            if state.leads:  # HAD may start the scheduler without being able to tell us.
                state.terms = replace(state.terms, unstarted=NO_TERM)
            state.had = replace(had, preparing=None, flushing=None, named=named)
            on_leader_update(rules, state, LeaderUpdate(None))
            until = Millis(state.now + rules.young_ms)
            state.had = replace(state.had, named=NO_TERM, away_until=until)
        case Prepare():
            prepare.on_prepare(rules, state, event)
            late_leader.announce_wait(rules, state)
        case Flush():
            flush.on_flush(state, event)
        case Unwanted():
            preparing = None if had.preparing and had.preparing.id == event.id else had.preparing
            flushing = None if had.flushing and had.flushing.id == event.id else had.flushing
            state.had = replace(had, preparing=preparing, flushing=flushing)
        case _:
            assert_never(event)


def on_leader_update(rules: ReplicationRules, state: Draft, update: LeaderUpdate) -> None:
    """Store HAD's news about who leads, and react if our scheduler has started or ended."""
    before, wrote = state.had, state.writes
    same = update.leads and update.term == before.update.term
    state.had = replace(
        before,
        update=update,
        named=update.term
        if update.leader and (update.started or not update.leads)
        else before.named,
        away_until=LONG_AGO,
        flushed=before.flushed and same,
        refused=before.refused if same else "",
    )
    terms.on_leader_update(rules, state, before.update)
    terms.update_writer(rules, state)
    if state.writes and not (wrote and same):
        on_leadership_began(rules, state)
    elif state.writes and before.update.stopped and not update.stopped and not state.had.flushed:
        on_controllee_started(state)
    if (
        wrote
        and not before.flushed
        and (not state.writes or update.stopped > before.update.stopped)
    ):
        on_controllee_ended(state)
    if state.activity is Activity.WRITING and update.leaving:
        provenance.on_stop_begun(state)
    if wrote and same and not update.started:  # HAD has taken the start back.
        state.lag = lag.without_times(state.lag)
    if wrote and not state.writes:
        words = f"stops recording versions of the state in term {before.update.term}"
        state.tell(Matter.ROLE, words, state.version)


def on_leadership_began(rules: ReplicationRules, state: Draft) -> None:
    """Begin to take versions in our new term, in which HAD has started the scheduler."""
    had, term = state.had, state.had.update.term
    lost = newer(state.known, state.version) and state.known != had.given_up
    flushing = had.flushing and replace(had.flushing, term=term, snapped=False)
    # While the scheduler is stopped, HAD still waits for the answer to its Prepare.
    preparing = had.preparing if had.update.stopped else None
    state.had = replace(had, flushing=flushing, given_up=None, preparing=preparing, refused="")
    unflushed.on_leadership_began(rules, state)
    lag.on_started(rules, state)
    if had.update.stopped and state.provenance.phase is not Phase.COPY:
        state.provenance = replace(state.provenance, term=term)
    else:
        on_controllee_started(state)
    state.received, state.consent = None, replace(state.consent, loss="", empty="")
    due = Millis(min(state.live.scan_due, state.now + rules.soon_ms))
    state.live = replace(state.live, scan_due=due)
    # After a power cut, this note will tell how old the held version is.
    reports.note_at_once(rules, state)
    words = (
        f"records versions of the state in term {term}, starting from"
        f" {state.version or 'the files here'}"
    )
    if not lineages.may_write(state, term):
        words = verdict.later_state_problem(state)
    state.tell(Matter.ROLE, words, state.version)
    if lost:  # HAD started the scheduler before it could learn of the newer version.
        words = (
            f"the scheduler was started on version {state.version} before the newer version"
            f" {state.known} was known here, so the state lacks the changes of that version"
        )
        state.warn(Matter.LOSS, words, state.known)


def on_controllee_started(state: Draft) -> None:
    state.had = replace(state.had, refused="")
    provenance.on_started(state)
    orders.drop_waiting_restore(state)


def on_controllee_ended(state: Draft) -> None:
    """Make a version due at once, because the scheduler's last writes may be in no version yet."""
    state.writer = replace(state.writer, own_end=state.now)
    # End any wait after a failure. Until the version is taken, anybody's changes would be mistaken
    # for the scheduler's.
    state.job = replace(state.job, again_at=state.now)
    if state.shares_with and not state.writes:
        state.provenance = Provenance()
    elif state.provenance.phase is Phase.RUNNING:
        scanned = lineages.may_write(state, state.provenance.term)
        state.live = replace(
            state.live, scanned=scanned, dirty=True, due=True, touched=True, missing=""
        )


# --- The live files ---


def on_changed(state: Draft, event: Changed) -> None:
    """Record a write to the live files.

    If no scheduler runs here, the write is unexpected. After such a write, the files must be
    compared fully again before any start.
    """
    live = state.live
    scanned = live.scanned and state.activity is Activity.WRITING
    due = live.due or event.settled
    state.live = replace(live, scanned=scanned, dirty=True, due=due, touched=True)


def on_checked(rules: ReplicationRules, state: Draft, event: Checked) -> None:
    """Record the watcher's check. An idle leader tells the standbys at once that it is idle."""
    state.live = replace(state.live, checked_at=max(state.live.checked_at, event.at))
    if state.writes and state.clean:
        state.live = replace(state.live, idle=True)
        lag.on_taken(rules, state, event.at)
        state.sent = replace(state.sent, advert_due=state.now)


# --- Time ---


def lag_at(rules: ReplicationRules, state: State, now: Millis) -> Millis:
    """Return the lag of the local copy at the time `now`, which may be later than the last step."""
    return lag.lag_ms(rules, replace(state, now=now))


def outlook(state: State) -> orders.Outlook:
    return orders.outlook(state)


def wake_at(rules: ReplicationRules, state: State) -> Millis:
    """Return when `step` must be called with a Tick, even if no other event comes."""
    sent, had = state.sent, state.had
    due: list[int] = [sent.advert_due, sent.report_due, state.live.scan_due, state.job.again_at]
    due += [state.began + rules.young_ms, had.away_until]
    due += [peer.avoid_until for peer in state.peers]
    due += [
        one.heard_at + rules.silent_ms for one in state.peers if one.advert and one.advert.leads
    ]
    if not state.writes:
        due.append(state.lag.confirmed.at + lag.FRESH_MS)
    if had.preparing is not None:
        due.append(had.preparing.until)
    if had.flushing is not None:
        due += [had.flushing.since + rules.silent_ms, had.flushing.since + rules.flush_ms]
    later = [at for at in due if at > state.now]
    return Millis(min(later))


# --- Peers: what the other replication daemons say, and which of them are connected ---


def on_stream_changed(rules: ReplicationRules, state: Draft, event: PeerUp | PeerDown) -> None:
    """Record that a peer's stream has opened or closed, and forget the peer's old advert."""
    peer = state.peer(event.name)
    if peer is None:
        return
    if isinstance(event, PeerUp):
        state.update_peer(Peer(event.name, up=True, heard_at=state.now, owed=True))
    else:
        gone = replace(peer, up=False, advert=None, owed=False, avoid_until=LONG_AGO, failures=0)
        state.update_peer(replace(gone, trouble=event.because or "the connection closed"))
    terms.update_writer(rules, state)


def on_advert(rules: ReplicationRules, state: Draft, event: Heard) -> None:
    peer, advert = state.peer(event.sender), event.advert
    if peer is None or not peer.up:
        return
    advert = with_our_origin(state, advert)
    is_news = peer.advert is None or peer.advert.lineage != advert.lineage
    peer = replace(
        peer,
        advert=advert,
        usual=lag.shortest_delay(peer, advert, state.now),
        heard_at=state.now,
        asked=max(peer.asked, advert.asks),
        owed=peer.owed or advert.asks > peer.asked,
        # A new version may be fetched at once, even if the fetch of an earlier one has just failed.
        avoid_until=LONG_AGO if is_news else peer.avoid_until,
    )
    state.update_peer(peer)
    terms.update_writer(rules, state)
    # A standby learns the end of the last term from its peers (hearsay.py), but a leader does not.
    if state.leads and is_news and may_have_written_on(rules, state, peer.name, advert):
        terms.on_end_in_doubt(state, state.now)
    terms.on_advert(rules, state, advert)
    lag.on_advert(rules, state, peer, advert)
    unflushed.on_advert(rules, state, peer.name, advert)
    if is_news:
        warn_of_conflict(state, peer, advert)


def may_have_written_on(
    rules: ReplicationRules, state: State, sender: Name, advert: Advert
) -> bool:
    """Return whether the sender led last, or has made a version that is newer than ours."""
    version = advert.lineage.version if advert.lineage else None
    has_newer = version is not None and rules.leader_of(version.term) == sender
    has_newer = has_newer and newer(version, state.version)
    return has_newer or rules.leader_of(state.terms.last_start) == sender


def with_our_origin(state: State, advert: Advert) -> Advert:
    """Return the advert, with our `origin` if it reports the very version that we hold.

    A peer of an earlier release sends no origin, so its version would not compare equal to ours.
    """
    held, lineage = state.held, advert.lineage
    if (
        held is None
        or lineage is None
        or lineage.origin == held.origin
        or lineage.version != held.version
    ):
        return advert
    return replace(advert, lineage=replace(lineage, origin=held.origin))


def warn_of_conflict(state: Draft, peer: Peer, advert: Advert) -> None:
    """Warn if the peer has a version with the same number as ours, but with other content.

    This means that a head node has lost its stored versions, or that somebody has manipulated them.
    """
    version = advert.lineage.version if advert.lineage else None
    if not conflicting(version, state.version):
        return
    words = (
        f"version {version} has different content on {peer.name} than here: a head node has lost"
        " its stored versions, or somebody has changed them"
    )
    state.warn(Matter.CONFLICT, words, version)
    if advert.leads and not state.writes:
        # Treat our files as an edited copy, so that they are saved before they are replaced.
        state.live, state.provenance = replace(state.live, dirty=True), Provenance()
