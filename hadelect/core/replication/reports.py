"""Sends the daemon's status to its peers and to HAD, and stores it for the daemon's next run.

1. The peers get an advert whenever it changes, and regularly as a heartbeat. A peer that has asked
   for an advert gets one at once.
2. HAD learns at once whether it may start the scheduler here, and regularly how old the copy is.
3. A note is written to disk periodically. The next run takes the age of its copy from that note, so
   the note must never understate the age.
"""

from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lineages, prepare, provenance, saving, terms, unflushed
from hadelect.core.replication.effects import Announce, Note, Persist, ReportToHad
from hadelect.core.replication.events import UNKNOWN_MS, Advert, Warned
from hadelect.core.replication.records import Phase, shifted
from hadelect.core.replication.state import Activity, Draft, ReplicationRules, State
from hadelect.core.replication.verdict import is_written_by_stranger, verdict, why_unrepaired
from hadelect.core.replication.versions import BreakCause, Replica, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Term

# A leader sends an advert after each Checked event. If that event is late, the advert is sent this
# long after its usual time.
LATE_CHECK_MS = 100
STRANGER_WRITES = (
    "somebody keeps writing to STATE_FILE here, although hadelect runs no scheduler here: stop"
    " that program. This copy is brought up to date later, or when this member takes over"
)


def send_reports(rules: ReplicationRules, state: Draft) -> None:
    announce(rules, state)
    report(rules, state)
    note(rules, state)


# --- To the peers ---


def announce(rules: ReplicationRules, state: Draft) -> None:
    advert, sent = advert_of(rules, state), state.sent
    to_all = state.now >= sent.advert_due or advert != sent.advert
    to = [peer for peer in state.peers if peer.up and (to_all or peer.owed)]
    if to_all:
        length = rules.beat_ms + LATE_CHECK_MS if state.writes else rules.slow_beat_ms
        state.sent = replace(sent, advert=advert, advert_due=Millis(state.now + length))
    if not to:
        return
    age, idle = lag.age_ms(state), terms.idle_ms(state)
    clean = state.writes and state.clean and state.live.idle
    advert = replace(advert, age_ms=age, idle_ms=idle, clean=clean, sent_at=state.now)
    advert = replace(advert, leader_ms=saving.leader_ms(rules, state))
    state.do(*[Announce(peer.name, replace(advert, echoes=peer.asked)) for peer in to])
    state.peers = tuple([replace(peer, owed=False) if peer.owed else peer for peer in state.peers])


def advert_of(rules: ReplicationRules, state: State) -> Advert:
    """Return our advert without the fields that change all the time, so that it can be compared."""
    new = state.awaits_had and state.now < state.began + rules.young_ms  # HAD will connect soon.
    settled = state.live.scanned and not provenance.has_unsaved_writes(state)
    sure = (settled or bool(state.shares_with)) and not (state.writes or new)
    # A power cut may have left writes that the held version lacks.
    is_cut = state.provenance.phase is Phase.CRASHED or state.lag.cut_ms > 0
    is_cut = is_cut or state.provenance.gap is BreakCause.POWER_CUT
    complete = sure and not state.awaits_had and not is_cut
    # A restore may use a term that nobody has led yet, and our scheduler can still start in that
    # term. So our term is over only once the state mark, which records the last start, has reached
    # the term. But the mark is stored before the start, so we must also not be leading that term.
    mark, record = state.had.update.mark, state.provenance
    is_led = state.leads and state.had.update.term == record.term
    is_spent = mark is not None and mark.term >= record.term and not is_led
    is_over = complete and is_spent and record.phase is not Phase.RUNNING
    return Advert(
        lineage=state.held,
        known=state.known,
        leads=state.had.update.term if state.writes else NO_TERM,
        sure=sure,
        highest_foreign=terms.foreign_term(state) or terms.own_term_without_version(state),
        wrote=provenance.complete_term(state) if complete else NO_TERM,
        asks=state.sent.asks,
        is_final=state.had.flushed if state.writes else is_over,
        planned_end=state.had.update.planned_end,
        files_digest=state.live.files_digest,
    )


# --- To HAD ---


def report(rules: ReplicationRules, state: Draft) -> None:
    """Send HAD a report about our copy, if the report has changed or is due."""
    found = verdict(rules, state)
    warned = state.warned
    if is_written_by_stranger(rules, state):
        warned += (Warned.about(FaultName.STRANGER_WRITES, (STRANGER_WRITES,), hinders=True),)
    if not found.problem and (why := why_unrepaired(state)):
        text = f"its files differ from its last version, and are not repaired yet: {why}"
        warned += (Warned.about(FaultName.COPY_NOT_UPDATED, (text,), hinders=True),)
    if state.unflushed:
        warned += (Warned.about(FaultName.LAST_WRITES_MISSING, (unflushed.warning(rules, state),)),)
    replica = Replica(
        state.version,
        state.known,
        found.ready,
        lag.lag_ms(rules, state),
        found.problem,
        led=state.had.update.term,
        unreachable=lineages.unreachable(rules, state),
        warnings=tuple([fault for one in warned if one.shown for fault in one.faults]),
        fetched_percent=state.job.percent,
        prepared_files=state.job.files if state.activity is Activity.PREPARING else 0,
        forgotten_term=forgotten_term(state),
        hindrance=next((one.texts[0] for one in warned if one.hinders and one.texts), ""),
        state_id=state.held.origin.state_id if state.held and state.held.origin else "",
        needs_consent=prepare.needs_consent(rules, state),
        left_behind=tuple([copy for one in warned for copy in one.left_behind]),
    )
    old = state.sent.report
    if old is None or replace(replica, lag_ms=old.lag_ms) != old or lag_is_due(state, replica, old):
        due = Millis(state.now + rules.slow_beat_ms)
        state.sent = replace(state.sent, report=replica, report_due=due)
        state.do(ReportToHad(replica))


def forgotten_term(state: State) -> Term:
    """Return the value for `Replica.forgotten_term`, which is normally NO_TERM.

    Example: a scheduler ran in term 257. Then all HADs lose their records, and elect a leader for
    term 1. Return 257, so that later versions can get a higher term. Otherwise no copy would be
    ready, and the lag would grow for ever.
    """
    term, update = terms.foreign_term(state), state.had.update
    return term if update.leader is not None and term > update.term else NO_TERM


def lag_is_due(state: State, new: Replica, old: Replica) -> bool:
    """Return whether to send the report `new`, which differs from `old` at most in the lag.

    Between two reports, HAD adds the time that passes to the lag (`with_current_lag` in
    core/queries/copies.py). HAD does not do so for a lag of 0, or while there is no leader. So a
    report is due at once if the lag becomes 0, if it stops being 0, or if the leader disappears.
    """
    is_time = state.now >= state.sent.report_due
    if (new.lag_ms == 0) != (old.lag_ms == 0):
        return True
    if state.writer.exists and not state.writes:
        return is_time
    return new != old and (is_time or state.now == state.writer.lost_at)


# --- To our next run ---


def persist(state: Draft) -> None:
    """Write the provenance to disk if it has changed."""
    # Only the old record on disk shows that there was a reboot. So that record is not overwritten
    # before the first Scan has checked the files for damage.
    if state.provenance != state.sent.provenance and state.live.cut_before is None:
        state.sent = replace(state.sent, provenance=state.provenance)
        state.do(Persist(state.provenance))


def note_at_once(rules: ReplicationRules, state: Draft) -> None:
    """Make a note due at the end of this step."""
    state.sent = replace(state.sent, note_due=Millis(state.now - rules.note_ms))


def note(rules: ReplicationRules, state: Draft) -> None:
    """Write a note if its regular time has come, or if there is news."""
    sent, age, foreign = state.sent, lag.age_ms(state), terms.foreign_term(state)
    lacking = state.known if newer(state.known, state.version) else None
    facts = (lacking, foreign, age < UNKNOWN_MS)
    # Two rare changes are stored at once. After a start elsewhere, the next run must not think that
    # we led last. After our first copy, the next run must know the age of that copy.
    is_urgent = facts[1:] != sent.note[1:]
    news = is_urgent or (facts != sent.note and state.now >= sent.note_due)
    # The next run adds the note's age to its lag, so a low REPLICATION_MAX_LAG needs fresh notes.
    if news or state.now >= sent.note_due + min(rules.note_ms, rules.max_lag_ms // 4):
        state.sent = replace(sent, note=facts, note_due=Millis(state.now + rules.slow_beat_ms))
        record, held = shifted(state.lag, -state.now), state.held
        lag_of = held.end if held else None
        planned_end = state.terms.planned_end
        state.do(Note(state.known, age, foreign, record, lag_of, planned_end, state.unflushed))
        lag.on_noted(rules, state)
