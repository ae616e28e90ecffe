"""What HAD asks of the state: Prepare before a controllee starts, Flush after the last one."""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lines, work
from hadelect.core.replication.effects import (
    Effect,
    Emit,
    ErrandDone,
    Fetch,
    Install,
    Look,
    Matter,
    Waive,
)
from hadelect.core.replication.events import UNKNOWN_MS, Flush, Prepare
from hadelect.core.replication.state import (
    Consent,
    Decision,
    Flushing,
    Peer,
    Preparing,
    ReplicationRules,
    State,
)
from hadelect.core.versions import Line, Version, newer, newest
from hadelect.core.vocabulary import NO_TERM, Millis, Name

# --- Prepare: a new leader waits for the newest reachable state, or does not start ---
#
# 1. Ask all reachable peers for their version. Wait briefly for a peer that is still comparing its
#    files.
# 2. Make a version of our own controllee's last writes.
# 3. Fetch and install the newest line, unless we have it. If no member has continued our line,
#    start on the live files, including later writes. A restart within the same leadership always
#    uses the live files, unless they are gone.
# 4. Restore missing files from the held version. An operator must consent if files are still
#    missing, or if a newer version is unreachable and too much would be lost.

ACCEPT = "`hadelect state accept"


def on_prepare(rules: ReplicationRules, state: State, asked: Prepare) -> Decision:
    state = lag.others_led(rules, lines.learn_version(state, asked.known), asked.after)
    until = Millis(max(state.now + rules.patience_ms, state.began + rules.young_ms))
    preparing = Preparing(asked.id, state.asks + 1, until, state.serial)
    if state.writes:  # Its controllee ended, or found nothing to start on.
        state = replace(state, live=replace(state.live, looked=False))
    peers = tuple([replace(peer, avoid_until=state.now, owed=True) for peer in state.peers])
    return Decision(
        replace(state, preparing=preparing, asks=preparing.ask, peers=peers, again_at=state.now)
    )


def continue_prepare(rules: ReplicationRules, state: State) -> Decision:
    """Take the next step of a Prepare, unless work is running."""
    preparing = state.preparing
    if preparing is None:
        return Decision(state)
    if state.work is not None:
        return cancel_useless_fetch(rules, state, preparing)
    if preparing.broken:
        hint = f"; {how_to_recover(state)}" if state.live.missing else ""
        return refuse_prepare(state, f"{preparing.broken}{hint}")
    if not state.live.looked:
        return work.begin(state, Look)
    if work.has_unsaved_writes(state) and not preparing.snapped:
        return work.begin(state, work.snapshot(rules, state, full=True))
    if state.writes and not files_are_lost(state):
        return start_on_ours(rules, state, preparing)
    if waits_for_peers(rules, state, preparing):
        return Decision(state)
    line, holder = lines.best(rules, state, preparing.without)
    got = state.received
    if got and not state.writes and newer(got.version, line.version if line else None):
        return install(rules, state, got)  # Its sender is gone.
    theirs = state.writes and line != state.held  # A leader never changes to another line.
    if line is not None and holder is not None and not theirs:
        return fetch_or_install(rules, state, line, holder)
    return start_on_ours(rules, state, preparing)


def files_are_lost(state: State) -> bool:
    """Whether the live files are gone and cannot be rebuilt from this disk."""
    return state.torn and bool(state.live.missing)


def cancel_useless_fetch(rules: ReplicationRules, state: State, preparing: Preparing) -> Decision:
    """Cancel a running fetch, unless it brings the newest line."""
    doing = state.work
    if not isinstance(doing, Fetch) or state.unwanted:
        return Decision(state)
    source = state.peer(doing.source)
    line, _ = lines.best(rules, state, preparing.without)
    if source is not None and source.up and line == doing.line:
        return Decision(state)
    return work.cancel(state)


def waits_for_peers(rules: ReplicationRules, state: State, preparing: Preparing) -> bool:
    if state.now >= preparing.until:
        return False
    line, _ = lines.best(rules, state, preparing.without)
    here = newest([line.version if line else None, lines.received_version(state)])
    lacks = here is None or newer(state.known, here) or here.term < state.others
    young = state.now < state.began + rules.young_ms
    return any(
        has_not_answered(rules, state, peer, preparing.ask) if peer.up else lacks or young
        for peer in state.peers
    )


def has_not_answered(rules: ReplicationRules, state: State, peer: Peer, ask: int) -> bool:
    """Whether a live peer has not answered yet, or is not yet sure of its own files."""
    if state.now - peer.heard_at >= rules.silent_ms:
        return False
    said = peer.advert
    return said is None or said.echoes < ask or not said.sure


def fetch_or_install(rules: ReplicationRules, state: State, line: Line, holder: Peer) -> Decision:
    if state.received == line:
        return install(rules, state, line)
    return work.begin(state, work.fetch(holder.name, line))


def install(rules: ReplicationRules, state: State, line: Line) -> Decision:
    make = work.install(rules, state, line, bounded=False)
    assert make is not None
    return work.begin(state, make)


def start_on_ours(rules: ReplicationRules, state: State, preparing: Preparing) -> Decision:
    """Our version is the newest that is available."""
    if state.live.missing and not state.accepts_empty:
        held = state.held
        assert held is not None
        aside = lines.reason_to_set_aside(state, held) if state.live.dirty else ""
        return work.begin(state, lambda number: Install(number, held, aside))
    lost = what_would_be_lost(rules, state, preparing)
    refused = (
        state.held is None or lag.too_old(rules, state) or may_be_had_later(rules, state, preparing)
    )
    if lost and refused and not state.consent.loss:
        return refuse_prepare(state, f"{lost}; {how_to_get_it(rules, state)}")
    return finish_prepare(rules, state, preparing, lost)


def may_be_had_later(rules: ReplicationRules, state: State, preparing: Preparing) -> bool:
    """Whether to refuse, so that a retry or another leader can use the newest version."""
    failing = [peer for peer in state.peers if peer.name in preparing.without]
    hopeless = all(peer.failures >= work.TRIES for peer in failing)
    alone = lag.is_abandoned(rules, state) and state.refused  # No other member took over.
    return bool(failing) and not (hopeless and alone)


def what_would_be_lost(rules: ReplicationRules, state: State, preparing: Preparing) -> str:
    """Describe the loss of a start on our copy; empty if none is known."""
    if state.writes:
        return ""
    ours = f"here is {state.version}" if state.version else "here is no copy at all"
    if newer(state.known, state.version):
        assert state.known is not None
        if preparing.without:
            tried = ", ".join(dict.fromkeys(preparing.without))
            return f"state {state.known} could not be had from {tried}: {preparing.because}"
        wrote = lines.leader_of(rules, state.known.term)
        return f"state {state.known}, which {wrote} wrote, is out of reach, {ours}"
    if lag.others_led_since(state):
        return f"{lines.leader_of(rules, state.others)} led since, and what it wrote is not here"
    if lag.too_old(rules, state):
        return f"nobody has confirmed for long that {state.version} is the newest state"
    if state.held is None and (last := leader_with_unsaved_writes(rules, state)):
        return f"what {last} wrote when it led last is in no version yet, {ours}"
    return ""


def leader_with_unsaved_writes(rules: ReplicationRules, state: State) -> str:
    """The last leader, if it is reachable and its last writes are in no version yet."""
    last = state.peer(Name(lines.leader_of(rules, state.others)))
    if not state.others or last is None or last.advert is None:
        return ""
    is_there = state.now - last.heard_at < rules.silent_ms
    return last.name if is_there and not last.advert.sure else ""


def how_to_get_it(rules: ReplicationRules, state: State) -> str:
    """The remedy: bring back the last leader if it is away, else any absent member."""
    away = [peer.name for peer in state.peers if not peer.up]
    known = state.known.term if state.known else NO_TERM
    last = lines.leader_of(rules, max(known, state.others))
    who = last if last in away else " or ".join(away)
    back = f"bring {who} back, or " if who else ""
    limit, alone = rules.max_lag_ms / 1000, rules.young_ms / 1000
    return (
        f"{back}give it up: {ACCEPT} --accept-loss --reason WHY` here"
        f" (up to REPLICATION_MAX_LAG, {limit:g} s, is given up unasked"
        f" once nobody has led for {alone:g} s)"
    )


def how_to_recover(state: State) -> str:
    """The remedy for a missing state. A start without it would overwrite all other copies."""
    if state.runs:
        return (
            f"`hadelect handover --force --reason WHY`: the next start brings {state.version} back"
        )
    return f"bring it back, or {ACCEPT} --accept-empty-state --reason WHY`"


def loss_in_words(state: State) -> str:
    length = lag.lag_ms(state) if state.held else UNKNOWN_MS
    if length >= UNKNOWN_MS:
        return "nobody knows how much"
    return f"at most the changes of {length / 1000:.1f} s"


def finish_prepare(
    rules: ReplicationRules, state: State, preparing: Preparing, lost: str
) -> Decision:
    effects: list[Effect] = []
    because = ""
    if lost:
        why = f"accepted: {state.consent.loss}" if state.consent.loss else "within the limit"
        because = f"{lost}: {loss_in_words(state)} are lost ({why})"
        effects.append(Emit(Matter.LOSS, because, state.known, warning=True))
    if state.live.missing:
        because = f"started on nothing ({state.live.missing}), accepted: {state.accepts_empty}"
        effects += (Emit(Matter.LOSS, because, state.version, warning=True), Waive())
    elif state.live.dirty and not state.author and state.held is not None:
        words = f"the live files differ from {state.version} and are taken as they are"
        effects.append(Emit(Matter.LOSS, words, state.version, warning=True))
    ready = Emit(Matter.PREPARED, f"ready on {state.version or 'what is there'}", state.version)
    if state.writes:  # No leadership begins that would use up the consent.
        emptied = state.accepts_empty if state.live.missing else ""
        began_empty = state.began_empty or bool(emptied)
        state = replace(state, emptied=emptied, began_empty=began_empty, consent=Consent())
    state = replace(state, preparing=None, refused="", given_up=state.known if lost else None)
    answer = ErrandDone(preparing.id, ok=True, because=because)
    return Decision(state, (*effects, ready, answer))


def refuse_prepare(state: State, because: str) -> Decision:
    preparing = state.preparing
    assert preparing is not None
    news = because != state.refused
    told = (Emit(Matter.REFUSED, because, state.known, warning=True),) if news else ()
    state = replace(state, preparing=None, refused=because, failures=0, again_at=state.now)
    return Decision(state, (*told, ErrandDone(preparing.id, ok=False, because=because)))


# --- Flush: a leader's last write reaches another member before the leadership ends ---
#
# It waits for at most REPLICATION_FLUSH_TIMEOUT.


def on_flush(rules: ReplicationRules, state: State, asked: Flush) -> Decision:
    # HAD asks again if we were restarted, and its leadership may have a new term by then.
    term = state.told.term if state.writes else asked.term
    flushing = Flushing(asked.id, term, asked.successor, state.now, state.serial)
    state = replace(state, flushing=flushing, author=term, again_at=state.now)
    return Decision(state)


def continue_flush(rules: ReplicationRules, state: State) -> Decision:
    flushing = state.flushing
    if flushing is None:
        return Decision(state)
    if not lines.continues(state, flushing.term):
        return end_flush(state, f"here is {state.version} of a later leadership: nothing is taken")
    lasted = state.now - flushing.since
    if not flushing.snapped:
        if state.live.missing:
            return end_flush(state, f"nothing is left to take: {state.live.missing}")
        late = lasted >= rules.flush_ms
        return end_flush(state, state.trouble or "it takes too long") if late else Decision(state)
    holders = [
        peer.name
        for peer, line in lines.reachable(rules, state)
        if line is not None and line.version == state.version
    ]
    wanted = flushing.successor
    if state.held is None or wanted in holders or (wanted is None and holders):
        return end_flush(state, "")
    if lasted >= rules.flush_ms:
        return end_flush(state, f"{wanted or 'nobody'} has not confirmed {state.version} in time")
    if lasted >= rules.silent_ms and not is_any_up(state, wanted):
        who = wanted or "any other member"
        return end_flush(state, f"the replication daemon of {who} cannot be reached")
    return Decision(state)


def is_any_up(state: State, wanted: str | None) -> bool:
    return any(peer.up for peer in state.peers if wanted in {None, peer.name})


def end_flush(state: State, because: str) -> Decision:
    flushing = state.flushing
    assert flushing is not None
    version: Version | None = state.version
    words = f"{version} is at {flushing.successor or 'another member'}"
    if because:
        words = f"{version} is not known to be elsewhere: {because}"
    told = Emit(Matter.FLUSHED, words, version, warning=bool(because))
    state = replace(state, flushing=None, flushed=state.flushed or not because)
    return Decision(state, (told, ErrandDone(flushing.id, ok=not because, because=because)))
