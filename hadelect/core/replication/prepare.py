"""What HAD asks of the state: Prepare before a scheduler starts, Flush after the last one."""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lines, provenance, terms, work
from hadelect.core.replication.effects import ErrandDone, Fetch, Matter, Waive
from hadelect.core.replication.events import UNKNOWN_MS, Prepare
from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.state import (
    Draft,
    Peer,
    Preparing,
    ReplicationRules,
    Role,
    State,
)
from hadelect.core.versions import BreakCause, newer, newest
from hadelect.core.vocabulary import NO_TERM, Millis, Name

# --- Prepare: a new leader waits for the newest reachable state, or does not start ---
#
# 1. Ask all reachable peers for their version. Wait briefly for a peer that is still comparing its
#    files.
# 2. Make a version of our own files, if they are the state.
# 3. Fetch and install the newest line, unless we have it. A restart within the same leadership
#    always uses the live files, unless they are gone.
# 4. Repair files that are not the state from the held version. An operator must consent if that
#    fails, or if a newer version is unreachable and too much would be lost.

ACCEPT = "`hadelect state accept"
ADOPT = "`hadelect state adopt --reason WHY`"


def on_prepare(rules: ReplicationRules, state: Draft, asked: Prepare) -> None:
    terms.on_version_mentioned(rules, state, asked.known)
    terms.on_led(rules, state, asked.after)
    until = Millis(max(state.now + rules.patience_ms, state.began + rules.young_ms))
    preparing = Preparing(asked.id, state.sent.asks + 1, until, state.job.serial)
    if state.writes:  # Its scheduler ended, or found nothing to start on.
        state.live = replace(state.live, looked=False)
    state.peers = tuple([replace(peer, avoid_until=state.now, owed=True) for peer in state.peers])
    state.had = replace(state.had, preparing=preparing)
    state.sent = replace(state.sent, asks=preparing.ask)
    state.job = replace(state.job, again_at=state.now)


def continue_prepare(rules: ReplicationRules, state: Draft) -> None:
    """Take the next step of a Prepare, unless work is running."""
    preparing = state.had.preparing
    if preparing is None:
        return
    if state.job.work is not None:
        cancel_useless_fetch(rules, state, preparing)
    elif preparing.broken:
        refuse_prepare(state, preparing, f"{preparing.broken}{how_to_go_on(state)}")
    elif lag.shares_newest(rules, state):
        finish_prepare(rules, state, preparing, "")
    elif not state.live.looked:
        work.begin(state, work.look(state))
    elif not preparing.snapped and must_take_own_files(rules, state):
        work.begin(state, work.snapshot(rules, state, full=True))
    elif state.writes and not (state.torn and must_repair(state)):
        start_on_ours(rules, state, preparing)
    elif not waits_for_peers(rules, state, preparing):
        get_newest(rules, state, preparing)


def must_take_own_files(rules: ReplicationRules, state: State) -> bool:
    if state.writes:
        return provenance.has_unsaved_writes(state)
    return work.should_take_own_files(rules, state)


def must_repair(state: State) -> bool:
    """Whether the live files are not the state, though a version is held."""
    changed = state.live.dirty and not provenance.are_ours(state)
    return state.held is not None and bool(changed or state.live.missing)


def get_newest(rules: ReplicationRules, state: Draft, preparing: Preparing) -> None:
    line, holder = lines.best(rules, state, preparing.without)
    got = state.received
    theirs = state.writes and line != state.held  # A leader never changes to another line.
    if got and not state.writes and newer(got.version, line.version if line else None):
        work.begin(state, work.install(rules, state, got))  # Its sender is gone.
    elif line is None or holder is None or theirs:
        start_on_ours(rules, state, preparing)
    elif got == line:
        work.begin(state, work.install(rules, state, line))
    else:
        work.begin(state, work.fetch(holder.name, line))


def cancel_useless_fetch(rules: ReplicationRules, state: Draft, preparing: Preparing) -> None:
    """Cancel a running fetch, unless it brings the newest line."""
    doing = state.job.work
    if not isinstance(doing, Fetch):
        return
    source = state.peer(doing.source)
    line, _ = lines.best(rules, state, preparing.without)
    if source is None or not source.up or line != doing.line:
        work.cancel(state)


def waits_for_peers(rules: ReplicationRules, state: State, preparing: Preparing) -> bool:
    if state.now >= preparing.until:
        return False
    line, _ = lines.best(rules, state, preparing.without)
    here = newest([line.version if line else None, lines.received_version(state)])
    lacks = here is None or newer(state.known, here) or here.term < state.terms.highest_foreign
    young = state.now < state.began + rules.young_ms
    return any(
        has_not_answered(rules, state, peer, preparing.ask) if peer.up else lacks or young
        for peer in state.peers
    )


def has_not_answered(rules: ReplicationRules, state: State, peer: Peer, ask: int) -> bool:
    """Whether a live peer has not answered yet, or is not yet sure of its own files."""
    if state.now - peer.heard_at >= rules.silent_ms:
        return False
    advert = peer.advert
    return advert is None or advert.echoes < ask or not advert.sure


def start_on_ours(rules: ReplicationRules, state: Draft, preparing: Preparing) -> None:
    """Our version is the newest that is available."""
    if state.held is not None and must_repair(state) and not may_start_unrepaired(state):
        work.begin(state, work.install(rules, state, state.held))
        return
    lost = what_would_be_lost(rules, state, preparing)
    refused = (
        state.held is None or lag.too_old(rules, state) or may_be_had_later(rules, state, preparing)
    )
    if lost and refused and not state.consent.loss:
        refuse_prepare(state, preparing, f"{lost}; {how_to_get_it(rules, state)}")
    else:
        finish_prepare(rules, state, preparing, lost)


def may_start_unrepaired(state: State) -> bool:
    """Without files, by consent. With other files, only if the held version cannot be had."""
    if state.live.missing:
        return bool(state.consent.empty) or began_empty(state)
    return state.torn and (bool(state.consent.loss) or state.provenance.phase is Phase.CRASHED)


def began_empty(state: State) -> bool:
    """Whether this leadership has begun without state, and has no version yet."""
    return state.writes and state.provenance.gap is BreakCause.EMPTY_START


def may_be_had_later(rules: ReplicationRules, state: State, preparing: Preparing) -> bool:
    """Whether to refuse, so that a retry or another leader can use the newest version."""
    failing = [peer for peer in state.peers if peer.name in preparing.without]
    hopeless = all(peer.failures >= work.TRIES for peer in failing)
    alone = terms.is_abandoned(rules, state) and state.had.refused  # No other member took over.
    return bool(failing) and not (hopeless and alone)


def what_would_be_lost(rules: ReplicationRules, state: State, preparing: Preparing) -> str:
    """Describe the loss of a start on our copy; empty if none is known."""
    if state.writes:
        return ""
    ours = f"here is {state.version}" if state.version else "here is no copy at all"
    if state.known is not None and newer(state.known, state.version):
        if preparing.without:
            tried = ", ".join(dict.fromkeys(preparing.without))
            return f"state {state.known} could not be had from {tried}: {preparing.because}"
        wrote = lines.leader_of(rules, state.known.term)
        return f"state {state.known}, which {wrote} wrote, is out of reach, {ours}"
    if terms.others_led_since(state):
        last = lines.leader_of(rules, state.terms.highest_foreign)
        return f"{last} led since, and what it wrote is not here"
    if lag.too_old(rules, state):
        return f"nobody has confirmed for long that {state.version} is the newest state"
    if state.held is None and (last := leader_with_unsaved_writes(rules, state)):
        return f"what {last} wrote when it led last is in no version yet, {ours}"
    return ""


def leader_with_unsaved_writes(rules: ReplicationRules, state: State) -> str:
    """The last leader, if it is reachable and its last writes are in no version yet."""
    term = state.terms.highest_foreign
    last = state.peer(Name(lines.leader_of(rules, term)))
    if not term or last is None or last.advert is None:
        return ""
    is_there = state.now - last.heard_at < rules.silent_ms
    return last.name if is_there and not last.advert.sure else ""


def how_to_get_it(rules: ReplicationRules, state: State) -> str:
    """The remedy: bring back the last leader if it is away, else any absent member."""
    away = [peer.name for peer in state.peers if not peer.up]
    known = state.known.term if state.known else NO_TERM
    last = lines.leader_of(rules, max(known, state.terms.highest_foreign))
    who = last if last in away else " or ".join(away)
    back = f"bring {who} back, or " if who else ""
    limit, alone = rules.max_lag_ms / 1000, rules.young_ms / 1000
    return (
        f"{back}give it up: {ACCEPT} --accept-loss --reason WHY` here"
        f" (up to REPLICATION_MAX_LAG, {limit:g} s, is given up unasked"
        f" once nobody has led for {alone:g} s)"
    )


def how_to_go_on(state: State) -> str:
    """The remedy if the live files are not the state and cannot be repaired, after a semicolon."""
    if state.live.missing and state.role is Role.WRITING:
        return f"; `hadelect state restore {state.version} --reason WHY` brings it back"
    if state.live.missing:
        return f"; bring it back, or {ACCEPT} --accept-empty-state --reason WHY`"
    if state.torn and must_repair(state):
        return f"; start a member that has {state.version}, or take the files here: {ADOPT}"
    return ""


def loss_in_words(rules: ReplicationRules, state: State) -> str:
    length = lag.lag_ms(rules, state) if state.held else UNKNOWN_MS
    if length >= UNKNOWN_MS:
        return "nobody knows how much"
    return f"at most the changes of {length / 1000:.1f} s"


def finish_prepare(rules: ReplicationRules, state: Draft, preparing: Preparing, lost: str) -> None:
    because = ""
    if lost:
        why = f"accepted: {state.consent.loss}" if state.consent.loss else "within the limit"
        because = f"{lost}: {loss_in_words(rules, state)} are lost ({why})"
        state.warn(Matter.LOSS, because, state.known)
    if must_repair(state) and not state.shares_with:
        because = start_unrepaired(state)
    if state.writes:  # No leadership begins that would use up the consent.
        state.consent = replace(state.consent, loss="", empty="")
    given_up = state.known if lost else None
    state.had = replace(state.had, preparing=None, refused="", given_up=given_up)
    state.live = replace(state.live, checked_at=state.now)
    state.tell(Matter.PREPARED, f"ready on {state.version or 'what is there'}", state.version)
    state.do(ErrandDone(preparing.id, ok=True, because=because))


def start_unrepaired(state: Draft) -> str:
    """The start is on files that do not continue the held version. Returns what people are told."""
    term = state.had.update.term
    if state.live.missing:
        why = state.consent.empty or "at the first start of this leadership"
        because = f"started on nothing ({state.live.missing}), accepted: {why}"
        if state.writes:
            state.provenance = Provenance(term, Phase.RUNNING, BreakCause.EMPTY_START)
        state.do(Waive())
    else:
        because = f"{state.version} cannot be had: started on the files that are here"
        crashed = state.provenance.phase is Phase.CRASHED
        gap = BreakCause.POWER_CUT if crashed else BreakCause.ADOPTED
        state.provenance = Provenance(max(term, state.provenance.term), Phase.EDITED, gap)
        state.live = replace(state.live, other_directory=False, due=True)
    state.warn(Matter.LOSS, because, state.version)
    return because


def refuse_prepare(state: Draft, preparing: Preparing, because: str) -> None:
    if because != state.had.refused:
        state.warn(Matter.REFUSED, because, state.known)
    state.had = replace(state.had, preparing=None, refused=because)
    state.job = replace(state.job, failures=0, again_at=state.now)
    state.do(ErrandDone(preparing.id, ok=False, because=because))
