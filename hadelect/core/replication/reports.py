"""Reports to the peers, to HAD, and to our own next run.

1. An advert goes to all peers when it changes and as a heartbeat, and at once to a peer that asked.
2. HAD learns at once whether it may start here, and every second how old the copy is.
3. A note is stored periodically. The next run takes the age of its copy from it, so the note must
   never understate the age.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, late_leader, lines, provenance, terms, work
from hadelect.core.replication.effects import Announce, Note, Persist, Report
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.prepare import ACCEPT, has_not_answered, how_to_go_on
from hadelect.core.replication.records import Phase, shifted
from hadelect.core.replication.state import Draft, Peer, ReplicationRules, Role, State
from hadelect.core.versions import Replica, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Term

LATE_CHECK_MS = 100  # A leader's advert follows each Checked. Without one, it waits so much longer.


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
    state.do(*[Announce(peer.name, replace(advert, echoes=peer.asked)) for peer in to])
    state.peers = tuple([replace(peer, owed=False) if peer.owed else peer for peer in state.peers])


def advert_of(rules: ReplicationRules, state: State) -> Advert:
    """Without what changes all the time."""
    new = state.orphaned and state.now < state.began + rules.young_ms  # HAD will connect soon.
    settled = state.live.looked and not provenance.has_unsaved_writes(state)
    sure = (settled or bool(state.shares_with)) and not (state.writes or new)
    # Until it is replaced, a crash image has writes that the held version lacks.
    complete = sure and not state.orphaned and state.provenance.phase is not Phase.CRASHED
    return Advert(
        line=state.held,
        known=state.known,
        leads=state.had.update.term if state.writes else NO_TERM,
        sure=sure,
        highest_foreign=state.terms.highest_foreign,
        wrote=provenance.complete_term(state) if complete else NO_TERM,
        asks=state.sent.asks,
    )


# --- To HAD ---


def report(rules: ReplicationRules, state: Draft) -> None:
    ready, problem = verdict(rules, state)
    replica = Replica(
        state.version,
        state.known,
        ready,
        lag.lag_ms(rules, state),
        problem,
        led=state.had.update.term,
        unreachable=lines.unreachable(rules, state),
        warnings=tuple([text for one in state.warned for text in one.texts]),
        fetched_percent=state.job.percent,
        forgotten_term=forgotten_term(rules, state),
        hindrance=next((one.texts[0] for one in state.warned if one.hinders and one.texts), ""),
    )
    old = state.sent.report
    if old is None or replace(replica, lag_ms=old.lag_ms) != old or lag_is_due(state, replica, old):
        due = Millis(state.now + rules.slow_beat_ms)
        state.sent = replace(state.sent, report=replica, report_due=due)
        state.do(Report(replica))


def forgotten_term(rules: ReplicationRules, state: State) -> Term:
    """Example: we know that term 257 was led. All HADs lose their records, and elect term 1. No
    confirmation of that leader covers what 257 wrote, so our lag would grow for ever.
    """
    term, update = state.terms.highest_foreign, state.had.update
    is_forgotten = update.leader is not None and term > update.term and lag.too_old(rules, state)
    return term if is_forgotten else NO_TERM


def lag_is_due(state: State, new: Replica, old: Replica) -> bool:
    """Whether to report although only the lag may have changed.

    Between reports HAD adds the time that passes (`queries.aged`). So report at once when the lag
    becomes 0, leaves 0, or the leader goes; otherwise at most once in `slow_beat_ms`.
    """
    is_time = state.now >= state.sent.report_due
    if (new.lag_ms == 0) != (old.lag_ms == 0):
        return True
    if state.leadership.exists and not state.writes:
        return is_time
    return new != old and (is_time or state.now == state.leadership.lost_at)


def verdict(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    """Whether a scheduler could start here now, and the problem to show, if any."""
    ready, problem = judge_start(rules, state)
    if not state.writes and (state.consent.loss or state.consent.empty):
        return ready, ""  # An operator knows the problem and wants a start.
    return ready, problem


def judge_start(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    hopeless = state.job.failures >= work.TRIES
    if state.shares_with and not state.writes:
        return False, ""  # Prepare finds out whether the last leader was one of them.
    if state.live.missing and not (hopeless and state.job.lacks_room):
        # The remedy is named only when nothing is left to try.
        hint = how_to_go_on(state) if hopeless or state.role is Role.WRITING else ""
        return False, f"the state is missing: {state.live.missing}{hint}"
    if hopeless:
        trouble = f"{state.job.trouble}{how_to_go_on(state)}"
        return (
            state.role is Role.WRITING,
            f"its copy of the state cannot be kept up to date: {trouble}",
        )
    if state.writes:
        ready = state.role is Role.WRITING or state.clean
        return ready, "" if lines.may_write(state, state.had.update.term) else later_state_problem(
            state
        )
    return verdict_on_copy(rules, state)


def later_state_problem(state: State) -> str:
    term = state.had.update.term
    return f"its state, {state.version}, is of a later leadership than {term}: it is not replicated"


def verdict_on_copy(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    if not state.live.looked or provenance.has_unsaved_writes(state) or state.restoring:
        return False, ""
    if work.saves_too_often(rules, state) and state.live.dirty:
        return False, "somebody writes to STATE_FILE here though no scheduler of ours runs: end it"
    line, holder = lines.best(rules, state)
    if holder is not None or any(peer.failures for peer in state.peers if is_needed(state, peer)):
        lost = terms.is_abandoned(rules, state) and not lag.too_old(rules, state)
        return False, "" if lost else unfetched(state)  # Some member has to lead.
    lacks = newer(state.known, line.version if line else None)
    if state.held is None:  # A silent peer may have a state that we never had, or have lost.
        return not lacks and all_sure(rules, state), ""
    if lag.too_old(rules, state):
        return False, stale(state, lacks=lacks) + way_out(state)
    heard = state.now >= state.began + rules.young_ms or all_sure(rules, state)
    heard = heard and late_leader.awaited(rules, state) is None
    return heard and not state.live.dirty and not terms.others_led_since(state), ""


def is_needed(state: State, peer: Peer) -> bool:
    """Whether the peer has a newer version, or the one that is damaged here."""
    line = peer.advert.line if peer.advert else None
    mends = state.torn and line == state.held
    return line is not None and (mends or newer(line.version, state.version))


def unfetched(state: State) -> str:
    holders = [peer for peer in state.peers if is_needed(state, peer)]
    if any(peer.failures < work.TRIES for peer in holders):
        return ""
    names = ", ".join(peer.name for peer in holders)
    return f"the newest state cannot be had from {names}: {holders[0].because}"


def stale(state: State, *, lacks: bool) -> str:
    if lacks:
        return f"state {state.known} is out of reach, and {state.version} here is too old"
    return f"{state.version} here is too old: nobody confirms for long that it is the newest"


def way_out(state: State) -> str:
    """The remedy, if there is no leader that could update our copy."""
    if state.leadership.exists:
        return ""
    return f"; start the member that has it, or give it up: {ACCEPT} --accept-loss --reason WHY`"


def all_sure(rules: ReplicationRules, state: State) -> bool:
    return not any(not peer.up or has_not_answered(rules, state, peer, 0) for peer in state.peers)


# --- To our next run ---


def persist(state: Draft) -> None:
    """Not before the first look of a boot: the stored record says that there was a reboot."""
    if state.provenance != state.sent.provenance and state.live.cut_before is None:
        state.sent = replace(state.sent, provenance=state.provenance)
        state.do(Persist(state.provenance))


def note_at_once(rules: ReplicationRules, state: Draft) -> None:
    state.sent = replace(state.sent, note_due=Millis(state.now - rules.note_ms))


def note(rules: ReplicationRules, state: Draft) -> None:
    sent, age, foreign = state.sent, lag.age_ms(state), state.terms.highest_foreign
    lacking = state.known if newer(state.known, state.version) else None
    facts = (lacking, foreign, age < UNKNOWN_MS)
    led = foreign != sent.note[1]  # Rare; the next run must not think that we led last.
    news = led or (facts != sent.note and state.now >= sent.note_due)
    if news or state.now >= sent.note_due + rules.note_ms:
        state.sent = replace(sent, note=facts, note_due=Millis(state.now + rules.slow_beat_ms))
        record, held = shifted(state.lag, -state.now), state.held
        state.do(Note(state.known, age, foreign, record, held.end if held else None))
