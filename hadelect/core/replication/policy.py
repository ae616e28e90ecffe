"""The replication daemon's decisions: which version is taken, offered, fetched, kept, started on.

One state machine, like the election's: step(rules, state, event, now) -> (state, effects). The two
share no state: HAD names the leader, and the policy reports the state of the copy. The terms are
explained in hadelect/replication/__init__.py.

1. Only a leader whose controllee was started takes versions, one at a time, under its own term.
   When the leadership ends, the same member makes a version of the last writes.
2. A copy is replaced only by a newer line, and only while no controllee may run on it (the lock).
   Changes that the newer line lacks are kept aside.
3. A new leader starts on the newest reachable line. It needs an operator's consent to lose more
   than REPLICATION_MAX_LAG, or to start without a state that once existed.
"""

from typing import assert_never

from hadelect.core.frozen import replace
from hadelect.core.replication import had_requests, lag, lines, reports, work
from hadelect.core.replication.effects import (
    Answer,
    Emit,
    Fetch,
    Install,
    Look,
    Mark,
    Matter,
    Restore,
    Snapshot,
    Work,
)
from hadelect.core.replication.events import (
    Accept,
    Advert,
    AskRestore,
    Changed,
    Checked,
    Event,
    Failed,
    Failure,
    Fetched,
    Flush,
    Found,
    HadGone,
    Heard,
    Installed,
    Looked,
    Marked,
    PeerDown,
    PeerUp,
    Prepare,
    Reloaded,
    Restored,
    SharesFiles,
    Snapped,
    Tick,
    Told,
    Unwanted,
    Warned,
)
from hadelect.core.replication.state import (
    LONG_AGO,
    Consent,
    Decision,
    Live,
    Peer,
    Preparing,
    ReplicationRules,
    State,
)
from hadelect.core.replication.work import backoff
from hadelect.core.versions import Line, conflicting, contains, newer, newest
from hadelect.core.vocabulary import NO_TERM, Millis, Name

# --- One step ---


def boot(rules: ReplicationRules, found: Found, now: Millis) -> Decision:
    """The first state of a run, from the store and the note of the previous run."""
    held, received = found.held, found.received
    author = lines.author_of(rules, held, found.store)
    state = State(
        now=now,
        began=now,
        peers=tuple([Peer(name) for name in rules.peers]),
        held=held,
        received=received,
        known=newest([one.version if one else None for one in (held, received)] + [found.known]),
        author=author,
        wrote=author if author > found.others else NO_TERM,
        verified_at=Millis(now - found.age_ms),
        saved_at=Millis(now - found.age_ms),
        orphaned_until=Millis(now + rules.young_ms),
        lost_at=now,
        others=found.others,
        look_due=Millis(now + rules.interval_ms),
    )
    return go_on(rules, state)


def step(rules: ReplicationRules, state: State, event: Event, now: Millis) -> Decision:
    state = lag.notice_freeze(state, now, wake_at(rules, state))
    return handle_event(rules, state, event).then(lambda s: go_on(rules, s))


def go_on(rules: ReplicationRules, state: State) -> Decision:
    """After each event: continue HAD's requests, begin the next work, send reports."""
    done = had_requests.continue_prepare(rules, state)
    done = done.then(lambda s: had_requests.continue_flush(rules, s))
    return done.then(lambda s: work.begin_next(rules, s)).then(
        lambda s: reports.send_reports(rules, s)
    )


def handle_event(rules: ReplicationRules, state: State, event: Event) -> Decision:
    match event:
        case Tick() | Checked() | SharesFiles():
            return Decision(state)
        case Warned():
            kept = [one for one in state.warned if one.topic != event.topic]
            return Decision(replace(state, warned=(*kept, event)))
        case Told():
            return on_told(rules, lag.notice_unused_term(state, event), event)
        case HadGone():
            return on_had_gone(rules, state)
        case Prepare():
            return had_requests.on_prepare(rules, state, event)
        case Flush():
            return had_requests.on_flush(rules, state, event)
        case Unwanted():
            return Decision(on_unwanted(state, event))
        case PeerUp():
            return on_peer_up(state, event)
        case PeerDown():
            return on_peer_down(state, event)
        case Heard():
            return on_advert(rules, state, event)
        case Changed():
            return Decision(on_changed(state, event))
        case Looked() | Marked() | Snapped() | Fetched() | Installed() | Restored() | Failed():
            return on_result(rules, state, event)
        case Accept():
            return on_accept(state, event)
        case AskRestore():
            return on_ask_restore(rules, state, event)
        case Reloaded():
            return on_reloaded(rules, state)
        case _:
            assert_never(event)


def on_reloaded(rules: ReplicationRules, state: State) -> Decision:
    due = Millis(min(state.look_due, state.now + rules.interval_ms))
    peers = tuple([state.peer(name) or Peer(name) for name in rules.peers])
    return Decision(lag.update_leadership(replace(state, look_due=due, peers=peers)))


# --- What HAD says: who leads, and whether its controllee runs ---


def on_told(rules: ReplicationRules, state: State, told: Told) -> Decision:
    before = state
    same = told.leads and told.term == before.told.term
    ours = max(before.ours, told.term) if told.leads else before.ours
    named = before.named or told.leader is not None
    flushed = before.flushed and same
    refused = before.refused if same else ""
    state = replace(state, told=told, named=named, ours=ours, flushed=flushed, refused=refused)
    state = replace(state, orphaned_until=LONG_AGO)
    state = lag.update_leadership(state)
    state = lag.others_led(rules, state, told.term)
    if state.writes and not (before.writes and same):
        return on_controllee_started(rules, state).then(drop_waiting_restore)
    if before.writes and not state.writes:
        return on_leadership_ended(rules, state, before)
    return Decision(state)


def on_had_gone(rules: ReplicationRules, state: State) -> Decision:
    until = Millis(state.now + rules.young_ms)
    state = replace(state, preparing=None, flushing=None, named=state.leads)
    done = on_told(rules, state, Told(None))
    return Decision(replace(done.state, named=False, orphaned_until=until), done.effects)


def on_controllee_started(rules: ReplicationRules, state: State) -> Decision:
    """A controllee runs on the live files, so they are authoritative from now on."""
    term = state.told.term
    state = lag.on_controllee_started(state)
    lost = newer(state.known, state.version) and state.known != state.given_up
    flushing = state.flushing and replace(state.flushing, term=term, snapped=False)
    emptied = state.accepts_empty if state.live.missing else ""
    state = replace(
        state,
        author=term,
        wrote=term,
        flushing=flushing,  # The same controllee under a new term.
        given_up=None,
        synced=True,
        received=None,
        preparing=None,
        refused="",
        consent=Consent(),
        emptied=emptied,
        began_empty=state.began_empty or bool(emptied),
        look_due=Millis(min(state.look_due, state.now + rules.soon_ms)),
    )
    words = f"takes versions under term {term}, from {state.version or 'what is there'} on"
    if not lines.continues(state, term):
        words = reports.later_state_problem(state)
    told = Emit(Matter.ROLE, words, state.version)
    if lost:  # HAD decided before it could hear of that one.
        words = f"started on {state.version}: {state.known} was heard of too late, and goes aside"
        return Decision(state, (told, Emit(Matter.LOSS, words, state.known, warning=True)))
    return Decision(state, (told,))


def on_leadership_ended(rules: ReplicationRules, state: State, before: State) -> Decision:
    """The last writes of our controllee may be in no version yet."""
    live = state.live
    if not before.flushed:
        # A running snapshot may have read the files before the last write.
        looked = lines.continues(state, state.author)
        live = Live(looked=looked, dirty=True, due=True, touched=True)
    state = lag.on_all_saved(lag.on_controllee_ended(replace(state, live=live, emptied=""), before))
    told = Emit(Matter.ROLE, f"takes no more versions under term {before.told.term}", state.version)
    return Decision(state, (told,))


def on_unwanted(state: State, event: Unwanted) -> State:
    if state.preparing is not None and state.preparing.id == event.id:
        state = replace(state, preparing=None)
    if state.flushing is not None and state.flushing.id == event.id:
        state = replace(state, flushing=None)
    return state


def on_changed(state: State, event: Changed) -> State:
    live = state.live
    if state.writes and lag.is_clean(state):
        state = replace(state, verified_at=lag.noticed_at(state))
    # A standby's files should not change: compare them fully before any start.
    looked = live.looked and state.writes
    due = live.due or event.settled
    live = replace(live, looked=looked, dirty=True, due=due, touched=True)
    return replace(state, live=live)


# --- Time ---


def lag_at(state: State, now: Millis) -> Millis:
    """The lag at this moment; the reported one is from an earlier step."""
    return lag.lag_ms(replace(state, now=now))


def wake_at(rules: ReplicationRules, state: State) -> Millis:
    """When the next Tick is due."""
    due: list[int] = [state.beat_due, state.report_due, state.look_due, state.again_at]
    due += [state.began + rules.young_ms, state.orphaned_until]
    due += [peer.avoid_until for peer in state.peers]
    if state.preparing is not None:
        due.append(state.preparing.until)
    if state.flushing is not None:
        since = state.flushing.since
        due += [since + rules.silent_ms, since + rules.flush_ms]
    later = [at for at in due if at > state.now]
    return Millis(min(later))


# --- Peers: what the other replication daemons say, and which of them are connected ---


def on_peer_up(state: State, event: PeerUp) -> Decision:
    """A new stream: forget the adverts of the old one."""
    if state.peer(event.name) is None:
        return Decision(state)
    peer = Peer(event.name, up=True, heard_at=state.now, owed=True)
    return Decision(lag.update_leadership(state.with_peer(peer)))


def on_peer_down(state: State, event: PeerDown) -> Decision:
    peer = state.peer(event.name)
    if peer is None:
        return Decision(state)
    trouble = event.because or "the connection closed"
    gone = replace(peer, up=False, advert=None, owed=False, avoid_until=LONG_AGO, failures=0)
    return Decision(lag.update_leadership(state.with_peer(replace(gone, trouble=trouble))))


def on_advert(rules: ReplicationRules, state: State, event: Heard) -> Decision:
    peer, said = state.peer(event.sender), event.advert
    if peer is None or not peer.up:
        return Decision(state)
    before = peer.advert
    if before is None or before.line != said.line:  # The failed fetch was of another version.
        peer = replace(peer, avoid_until=LONG_AGO)
    asked = max(peer.asked, said.asks)
    peer = replace(
        peer,
        advert=said,
        usual=lag.shortest_delay(peer, said, state.now),
        heard_at=state.now,
        asked=asked,
        owed=peer.owed or asked > peer.asked,
    )
    state = lag.update_leadership(state.with_peer(peer))
    state = lines.learn_version(state, said.line.version if said.line else None)
    state = lag.on_advert(rules, lines.learn_version(state, said.known), peer, said)
    return report_conflicting_state(state, event.sender, before)


def report_conflicting_state(state: State, name: Name, before: Advert | None) -> Decision:
    """Warn if a peer has our version number with other content: a store was lost."""
    peer = state.peer(name)
    assert peer is not None
    assert peer.advert is not None
    line = peer.advert.line
    if line is None or not conflicting(line.version, state.version):
        return Decision(state)
    if before is not None and before.line == line:
        return Decision(state)
    words = f"{name} has another state {line.version} than ours: a store was lost or tampered with"
    told = Emit(Matter.CONFLICT, words, line.version, warning=True)
    if peer.advert.leads and not state.writes:  # Keep our files aside when they are replaced.
        live = replace(state.live, dirty=True)
        state = replace(state, live=live, author=NO_TERM)
    return Decision(state, (told,))


# --- Operators: consent to a loss, or an old version's content as a new version ---


def on_accept(state: State, said: Accept) -> Decision:
    if state.runs:
        words = "consent applies only to a start, but a controllee runs here"
        hint = f": {had_requests.how_to_recover(state)}" if state.live.missing else ""
        return Decision(state, (Answer(said.id, ok=False, text=words + hint),))
    old = state.consent
    consent = Consent(
        loss=said.because if said.loss else old.loss,
        empty=said.because if said.empty else old.empty,
    )
    what = "a start on no state at all" if said.empty else "the loss of what is out of reach"
    words = f"{what} is accepted for the next start here: {said.because}"
    told = Emit(Matter.OPERATOR, words, warning=True)
    return Decision(replace(state, consent=consent), (told, Answer(said.id, ok=True, text=words)))


def on_ask_restore(rules: ReplicationRules, state: State, asked: AskRestore) -> Decision:
    why_not = restore_refusal(rules, state)
    if why_not:
        return Decision(state, (Answer(asked.id, ok=False, text=why_not),))
    return Decision(replace(state, restoring=asked, again_at=state.now))


def restore_refusal(rules: ReplicationRules, state: State) -> str:
    """Why a restore is refused; empty if we may take the next version."""
    stop = "stop the HADs of all members (leave the replication daemons), restore, start them again"
    if state.restoring is not None or state.preparing is not None or state.flushing is not None:
        return "other work on the state is under way here: try again in a moment"
    if state.writes and not state.flushed:
        return f"the controllee runs on these files: {stop}"
    if state.leads:
        return ""
    if state.led:
        return f"another member leads: {stop}"
    line, holder = lines.best(rules, state)
    newest = line.version if line else None
    if newer(state.known, newest) or holder is not None or newest is None:
        return f"the newest state, {state.known}, is not here yet: wait until it is"
    if not state.author:
        wrote = lines.leader_of(rules, newest.term)
        return f"the newest state, {newest}, was written by {wrote}: restore it there"
    return ""


def drop_waiting_restore(state: State) -> Decision:
    """Fail a restore that has not begun: later it would undo the controllee's writes."""
    if state.restoring is None or isinstance(state.work, Restore):
        return Decision(state)
    return on_restore_failed(state, "a controllee was started before it could begin")


def on_restored(state: State, line: Line) -> Decision:
    asked = state.restoring
    assert asked is not None
    words = f"{asked.version} is restored, as {line.version}: {asked.because}"
    told = Emit(Matter.OPERATOR, words, line.version, warning=True)
    answer = Answer(asked.id, ok=True, text=words)
    # A controllee that has started meanwhile is the author.
    author = state.author if state.writes else line.version.term
    state = replace(state, restoring=None, author=author)
    return Decision(state, (told, answer))


def on_restore_failed(state: State, because: str) -> Decision:
    asked = state.restoring
    assert asked is not None
    state = replace(state, restoring=None, failures=0, again_at=state.now)
    return Decision(state, (Answer(asked.id, ok=False, text=because),))


# --- Results of work: what follows from a piece that is done, or that failed ---

NO_DIGITS = str.maketrans("", "", "0123456789")

Result = Looked | Marked | Snapped | Fetched | Installed | Restored | Failed


def on_result(rules: ReplicationRules, state: State, event: Result) -> Decision:
    work = state.work
    if work is None or work.id != event.id:
        return Decision(state)  # Not the answer to the running work.
    state = replace(state, work=None)
    if isinstance(event, Failed):
        return on_failed(rules, state, work, event)
    if not isinstance(work, Fetch):
        state = replace(state, failures=0, trouble="", again_at=state.now)
    match event:
        case Looked():
            return on_looked(rules, state, event)
        case Marked():
            return Decision(hold_line(state, event.line), (emit_version(event.line),))
        case Snapped():
            assert isinstance(work, Snapshot)
            return on_snapped(rules, state, work, event)
        case Fetched():
            assert isinstance(work, Fetch)
            return Decision(on_fetched(state, work))
        case Installed():
            assert isinstance(work, Install)
            return on_installed(rules, state, work, event)
        case Restored():
            return on_restored(mark_clean(hold_line(state, event.line)), event.line)
        case _:
            assert_never(event)


def on_looked(rules: ReplicationRules, state: State, event: Looked) -> Decision:
    old = state.live
    dirty, due = event.dirty or old.touched, event.dirty or old.due
    # Files written after the state vanished do not replace it: it still counts as missing.
    still = old.missing if event.dirty and not (state.writes or state.torn) else ""
    live = Live(looked=True, dirty=dirty, due=due, missing=event.missing or still)
    again = Millis(state.now + rules.interval_ms)
    torn = state.torn and dirty
    state = replace(state, began_empty=state.began_empty and event.dirty)
    return Decision(lag.on_all_saved(replace(state, live=live, look_due=again, torn=torn)))


def on_snapped(rules: ReplicationRules, state: State, work: Snapshot, event: Snapped) -> Decision:
    live, since, before = state.live, state.since, state
    state = replace(
        state,
        live=Live(looked=True, dirty=live.touched, due=live.due),
        look_due=Millis(state.now + rules.interval_ms) if work.full else state.look_due,
        emptied="",
        began_empty=False,
    )
    if state.writes:
        state = replace(state, verified_at=since if live.touched else lag.noticed_at(state))
    else:  # All writes came before the snapshot.
        state = lag.on_all_saved(state)
    if state.preparing is not None:
        state = replace(state, preparing=replace(state.preparing, snapped=True))
    flushing = state.flushing
    if flushing is not None and event.id > flushing.before:
        state = replace(state, flushing=replace(flushing, snapped=True), flushed=True)
    if event.line is None:
        return Decision(state)
    told = (emit_version(event.line), *warn_of_lost_state(before, event.line))
    return Decision(hold_line(state, event.line), told)


def emit_version(line: Line) -> Emit:
    return Emit(Matter.VERSION, f"version {line.version} is taken", line.version)


def warn_of_lost_state(state: State, line: Line) -> tuple[Emit, ...]:
    """Warn if the state vanished and the controllee wrote a new one: that may be an accident."""
    if not state.live.missing or state.emptied:
        return ()
    words = (
        f"the state was deleted, and only later writes are in {line.version};"
        f" `hadelect state restore {state.version}` brings back the earlier state"
    )
    return (Emit(Matter.LOSS, words, line.version, warning=True),)


def hold_line(state: State, line: Line) -> State:
    state = replace(state, held=line, torn=False, began_empty=False)
    return lines.learn_version(state, line.version)


def mark_clean(state: State) -> State:
    return replace(state, live=Live(looked=True))


def on_fetched(state: State, work: Fetch) -> State:
    """If the held version is damaged, install the fetched one without waiting for the backoff."""
    source = state.peer(work.source)
    again_at = state.now if state.torn else state.again_at
    state = replace(state, received=work.line, again_at=again_at)
    # A source that was removed from the pool meanwhile is no peer any more.
    return state.with_peer(replace(source, failures=0, because="")) if source else state


def on_installed(
    rules: ReplicationRules, state: State, work: Install, event: Installed
) -> Decision:
    told: tuple[Emit, ...] = (
        Emit(Matter.INSTALLED, f"version {work.line.version} is installed", work.line.version),
    )
    if event.aside:
        recent = (*state.kept, state.now)[-4:]
        state = replace(state, kept=recent)
        words = (
            f"what was here is kept in {event.aside}: {work.aside};"
            f" the state is {work.line.version} now"
        )
        told = (Emit(Matter.CONFLICT, words, work.line.version, warning=True), *told)
    # A controllee that has started meanwhile is the author.
    author = state.told.term if state.writes else NO_TERM
    wrote = state.live.touched
    live = Live(looked=state.writes or not wrote, dirty=wrote, due=wrote)
    if not newer(state.known, work.line.version):  # Nothing is missing: nothing to consent to.
        state = replace(state, consent=Consent())
    if not contains(work.line, state.held):
        state = lag.on_other_line_installed(state, work.line)
    state = lag.on_own_writes_lost(rules, state, work.line)
    state = replace(hold_line(state, work.line), live=live, author=author, wrote=author)
    state = replace(state, received=None)
    return Decision(lag.apply_claims(state), told)


def on_failed(rules: ReplicationRules, state: State, work: Work, event: Failed) -> Decision:
    if isinstance(work, Snapshot):
        state = replace(state, live=replace(state.live, due=True))
    if event.failure is Failure.CANCELLED:
        return Decision(state)
    if isinstance(work, Fetch):
        return on_fetch_failed(rules, state, work, event)
    news = event.because != state.trouble
    failures = state.failures + 1
    wait = rules.retry_ms if event.failure is Failure.LOCKED else backoff(rules, failures)
    state = replace(
        state, failures=failures, trouble=event.because, again_at=Millis(state.now + wait)
    )
    if event.failure is Failure.EMPTY:
        state = replace(state, live=replace(state.live, missing=event.because, looked=True))
    known = state.torn
    if event.failure is Failure.GONE and isinstance(work, Install):
        state = on_incomplete_state(state, work.line)
    elsewhere = state.torn and not known and lines.best(rules, state)[1] is not None
    preparing = state.preparing
    if preparing is not None and work.id > preparing.before and not elsewhere:
        state = after_failed_preparation(state, preparing, work, event)
    if isinstance(work, Restore):
        return on_restore_failed(state, event.because)
    words = f"{VERBS[type(work)]} did not succeed: {event.because}"
    told = (Emit(Matter.FAILED, words, warning=True),) if news else ()
    return Decision(state, told)


def on_incomplete_state(state: State, line: Line) -> State:
    """The received or held version is no longer complete on this disk."""
    received = None if line == state.received else state.received
    return replace(state, received=received, torn=state.torn or line == state.held)


VERBS: dict[type[Work], str] = {
    Look: "a check of the state files",
    Mark: "the first version of this leadership",
    Snapshot: "a snapshot of the state files",
    Install: "the installation of a version",
    Restore: "a restore",
}


def after_failed_preparation(
    state: State, preparing: Preparing, work: Work, event: Failed
) -> State:
    """A failed snapshot does not prevent a start, but a Look must confirm that the files exist."""
    if not isinstance(work, Snapshot):
        return replace(state, preparing=replace(preparing, broken=event.because))
    looked = event.failure is Failure.EMPTY
    live = replace(state.live, looked=looked)
    return replace(state, preparing=replace(preparing, snapped=True), live=live)


def same_words(one: str, other: str) -> bool:
    """Compare two messages without their digits, so that a repeated error is reported once."""
    return one.translate(NO_DIGITS) == other.translate(NO_DIGITS)


def on_fetch_failed(rules: ReplicationRules, state: State, work: Fetch, event: Failed) -> Decision:
    """Try another peer next, and this one after a backoff."""
    source = state.peer(work.source)
    if source is None:  # It was removed from the pool meanwhile.
        return Decision(state)
    failures = source.failures + 1
    later = Millis(state.now + backoff(rules, failures))
    because = source.because if same_words(source.because, event.because) else event.because
    failing = replace(source, failures=failures, avoid_until=later, because=because)
    state = state.with_peer(failing)
    if state.preparing is not None:
        without = (*state.preparing.without, work.source)
        tried = replace(state.preparing, without=without, because=event.because)
        state = replace(state, preparing=tried)
    words = f"version {work.line.version} could not be had from {work.source}: {event.because}"
    told = (Emit(Matter.FAILED, words, work.line.version, warning=True),)
    return Decision(state, told if failures == 1 else ())
