"""Reports to the peers, to HAD, and to our own next run.

1. An advert goes to all peers when it changes and as a heartbeat, and at once to a peer that asked.
2. HAD learns at once whether it may start here, and every second how old the copy is.
3. A note is stored periodically. The next run takes the age of its copy from it, so the note must
   never understate the age.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lines, work
from hadelect.core.replication.effects import Announce, Note, Report
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.had_requests import ACCEPT, has_not_answered, how_to_recover
from hadelect.core.replication.state import Decision, Peer, ReplicationRules, State
from hadelect.core.versions import Replica, newer
from hadelect.core.vocabulary import NO_TERM, Millis


def send_reports(rules: ReplicationRules, state: State) -> Decision:
    done = announce(rules, state)
    return done.then(lambda s: report(rules, s)).then(lambda s: note(rules, s))


# --- To the peers ---


def announce(rules: ReplicationRules, state: State) -> Decision:
    new = state.orphaned and state.now < state.began + rules.young_ms  # HAD will connect soon.
    sure = state.live.looked and not (work.has_unsaved_writes(state) or state.writes or new)
    said = Advert(
        line=state.held,
        known=state.known,
        leads=state.told.term if state.writes else NO_TERM,
        sure=sure,
        others=state.others,
        wrote=state.wrote if sure and not (state.live.missing or state.orphaned) else NO_TERM,
        asks=state.asks,
    )
    beat = state.now >= state.beat_due
    to_all = beat or said != state.announced
    to = [peer for peer in state.peers if peer.up and (to_all or peer.owed)]
    if to_all:
        length = rules.beat_ms if state.writes else rules.slow_beat_ms
        state = replace(state, announced=said, beat_due=Millis(state.now + length))
    if not to:
        return Decision(state)
    age, idle = lag.age_ms(state), lag.idle_ms(state)
    told = replace(said, age_ms=age, idle_ms=idle, sent_at=state.now)
    effects = tuple([Announce(peer.name, replace(told, echoes=peer.asked)) for peer in to])
    peers = tuple([replace(peer, owed=False) if peer.owed else peer for peer in state.peers])
    return Decision(replace(state, peers=peers), effects)


# --- To HAD ---


def report(rules: ReplicationRules, state: State) -> Decision:
    ready, problem = verdict(rules, state)
    said = (state.version, state.known, ready, lag.lag_ms(state), problem)
    lost = lines.unreachable(rules, state)
    warnings = tuple([text for one in state.warned for text in one.texts])
    replica = Replica(*said, led=state.told.term, unreachable=lost, warnings=warnings)
    old = state.reported
    same = old is not None and replace(replica, lag_ms=old.lag_ms) == old
    if same and not age_is_due(state, replica):
        return Decision(state)
    due = Millis(state.now + rules.slow_beat_ms)
    return Decision(replace(state, reported=replica, report_due=due), (Report(replica),))


def age_is_due(state: State, replica: Replica) -> bool:
    """HAD extrapolates the lag while there is a leader, so it must learn where the lag stops."""
    if state.led and not state.writes:
        return state.now >= state.report_due
    stopped = state.now == state.lost_at
    return replica != state.reported and (stopped or state.now >= state.report_due)


def verdict(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    """Whether a controllee could start here now, and the problem to show, if any."""
    ready, problem = judge_start(rules, state)
    if not state.writes and (state.consent.loss or state.consent.empty):
        return ready, ""  # An operator knows the problem and wants a start.
    return ready, problem


def judge_start(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    if state.live.missing:
        return False, missing_problem(state)
    if state.failures >= work.TRIES:
        return state.writes, f"its copy of the state cannot be kept up to date: {state.trouble}"
    if state.writes:
        return True, "" if lines.continues(state, state.told.term) else later_state_problem(state)
    return verdict_on_copy(rules, state)


def missing_problem(state: State) -> str:
    """Names the remedy only when nothing is left to try."""
    hint = f"; {how_to_recover(state)}" if state.runs or state.failures >= work.TRIES else ""
    return f"the state is missing: {state.live.missing}{hint}"


def later_state_problem(state: State) -> str:
    term = state.told.term
    return f"its state, {state.version}, is of a later leadership than {term}: it is not replicated"


def verdict_on_copy(rules: ReplicationRules, state: State) -> tuple[bool, str]:
    if not state.live.looked or work.has_unsaved_writes(state):
        return False, ""
    if work.too_many_asides(rules, state) and state.live.dirty:
        return False, "somebody writes to STATE_FILE here though no controllee of ours runs: end it"
    line, holder = lines.best(rules, state)
    if holder is not None or any(peer.failures for peer in state.peers if is_needed(state, peer)):
        lost = lag.is_abandoned(rules, state) and not lag.too_old(rules, state)
        return False, "" if lost else unfetched(state)  # Some member has to lead.
    lacks = newer(state.known, line.version if line else None)
    if state.held is None:  # A silent peer may have a state that we never had, or have lost.
        return not lacks and all_heard(rules, state), ""
    if lag.too_old(rules, state):
        return False, stale(state, lacks=lacks) + way_out(state)
    clean = not state.live.dirty and not lag.others_led_since(state)
    return has_heard_enough(rules, state) and clean, ""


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
    if state.led:
        return ""
    return f"; start the member that has it, or give it up: {ACCEPT} --accept-loss --reason WHY`"


def has_heard_enough(rules: ReplicationRules, state: State) -> bool:
    """Whether all peers have answered, or have had enough time."""
    return state.now >= state.began + rules.young_ms or all_heard(rules, state)


def all_heard(rules: ReplicationRules, state: State) -> bool:
    return not any(not peer.up or has_not_answered(rules, state, peer, 0) for peer in state.peers)


# --- To our next run ---


def note(rules: ReplicationRules, state: State) -> Decision:
    lacking = state.known if newer(state.known, state.version) else None
    noted = (lacking, state.others, lag.copied_ms(state) < UNKNOWN_MS)
    led = state.others != state.noted[1]  # Rare; the next run must not think that we led last.
    news = led or (noted != state.noted and state.now >= state.note_due)
    if not news and state.now < state.note_due + rules.note_ms:
        return Decision(state)
    due = Millis(state.now + rules.slow_beat_ms)
    state = replace(state, noted=noted, note_due=due)
    return Decision(state, (Note(state.known, lag.noted_ms(state), state.others),))
