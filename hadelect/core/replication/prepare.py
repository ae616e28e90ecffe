"""Answers Prepare, which is HAD's request for permission to start the scheduler.

HAD gets the permission once the files have the newest state that can be reached. Otherwise it gets
a refusal. If our copy is ready and nothing newer is known, the permission is given at once. In all
other cases the steps are:

1. Ask all reachable peers for their versions. Wait briefly for a peer that is still comparing its
   files.
2. Make a version of our own files, if our scheduler has left writes in them.
3. Fetch and install the newest version, unless we have it. If the scheduler is only restarted on
   the same leader, it always uses the files that are there, unless they are gone.
4. If the files are missing or were changed by somebody else, repair them from the held version.

An operator must consent to the start if the repair fails, if the loss may exceed
REPLICATION_MAX_LAG, or if the last writes of a planned stop are out of reach (last_writes.py).
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import (
    first_state,
    lag,
    lag_limits,
    last_writes,
    lineages,
    provenance,
    terms,
    work,
)
from hadelect.core.replication.effects import ActionDone, Fetch, Matter, Waive
from hadelect.core.replication.events import UNKNOWN_MS, Prepare
from hadelect.core.replication.records import LONG_AGO, Phase, Provenance
from hadelect.core.replication.state import Draft, Peer, Preparing, ReplicationRules, State
from hadelect.core.replication.verdict import (
    has_not_answered,
    how_to_go_on,
    may_start_without_copy,
    must_repair,
    verdict,
)
from hadelect.core.replication.versions import BreakCause, newer, newest
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Millis


def on_prepare(rules: ReplicationRules, state: Draft, asked: Prepare) -> None:
    """Permit the start at once if possible, and otherwise ask all peers for their versions."""
    has_news = newer(asked.known, state.known)
    terms.on_version_mentioned(rules, state, asked.known)
    terms.on_started(rules, state, asked.after)
    if has_news and terms.is_abandoned(rules, state):
        terms.on_end_in_doubt(state, state.now)
    elif asked.rival_at is not None:
        terms.on_end_in_doubt(state, min(asked.rival_at, state.now))
    if needs_no_work(rules, state):
        finish_prepare(rules, state, asked.id, "")
        return
    until = Millis(max(state.now + rules.patience_ms, state.began + rules.young_ms))
    has_news = has_news or asked.rival_at is not None
    preparing = Preparing(asked.id, state.sent.asks + 1, until, state.job.serial, has_news=has_news)
    if state.writes:  # Our scheduler has ended or found no files, so the files need a new scan.
        state.live = replace(state.live, scanned=False)
    state.peers = tuple([replace(peer, avoid_until=state.now, owed=True) for peer in state.peers])
    state.had = replace(state.had, preparing=preparing)
    state.sent = replace(state.sent, asks=preparing.ask)
    state.job = replace(state.job, again_at=state.now)


def needs_no_work(rules: ReplicationRules, state: State) -> bool:
    """Return whether a new leader may start its scheduler without asking the peers first."""
    if state.writes or newer(state.known, state.version) or not verdict(rules, state).ready:
        return False
    last_leader = rules.leader_of(state.terms.last_start)
    return not any(
        peer.name == last_leader and peer.advert and not (peer.advert.sure or peer.advert.leads)
        for peer, _ in lineages.reachable(rules, state)
    )


def continue_prepare(rules: ReplicationRules, state: Draft) -> None:
    """Take the next step towards answering the open Prepare, if there is one."""
    preparing = state.had.preparing
    if preparing is None:
        return
    if state.job.work is not None:
        cancel_useless_fetch(rules, state, preparing)
    elif preparing.broken:
        refuse_prepare(state, preparing, f"{preparing.broken}{how_to_go_on(state)}")
    elif lag.shares_newest(rules, state):
        finish_prepare(rules, state, preparing.id, "")
    elif not state.live.scanned:
        work.begin(state, work.scan(rules, state))
    elif not preparing.snapped and must_take_own_files(rules, state):
        work.begin(state, work.snapshot(rules, state, full=True))
    elif state.writes and not (state.held_is_damaged and must_repair(state)):
        start_on_own_copy(rules, state, preparing)
    elif not waits_for_peers(rules, state, preparing):
        get_newest(rules, state, preparing)


def must_take_own_files(rules: ReplicationRules, state: State) -> bool:
    if state.writes:
        return provenance.has_unsaved_writes(state)
    return work.should_take_own_files(rules, state)


def get_newest(rules: ReplicationRules, state: Draft, preparing: Preparing) -> None:
    """Begin to fetch or install the newest reachable version, or else go on with our own copy."""
    lineage, holder = lineages.newest_reachable(rules, state, preparing.without)
    got = state.received
    # A leader that has started its scheduler never changes to another lineage.
    theirs = state.writes and lineage != state.held
    if got and not state.writes and newer(got.version, lineage.version if lineage else None):
        # The peer that sent this version is no longer reachable.
        work.begin(state, work.install(rules, state, got))
    elif lineage is None or holder is None or theirs:
        start_on_own_copy(rules, state, preparing)
    elif got == lineage:
        work.begin(state, work.install(rules, state, lineage))
    else:
        work.begin(state, work.fetch(holder.name, lineage))


def cancel_useless_fetch(rules: ReplicationRules, state: Draft, preparing: Preparing) -> None:
    doing = state.job.work
    if not isinstance(doing, Fetch):
        return
    source = state.peer(doing.source)
    lineage, _ = lineages.newest_reachable(rules, state, preparing.without)
    if source is None or not source.up or lineage != doing.lineage:
        work.cancel(state)


def waits_for_peers(rules: ReplicationRules, state: State, preparing: Preparing) -> bool:
    if state.now >= preparing.until:
        return False
    lineage, _ = lineages.newest_reachable(rules, state, preparing.without)
    here = newest([lineage.version if lineage else None, lineages.received_version(state)])
    lacks = here is None or newer(state.known, here) or here.term < terms.foreign_term(state)
    young = state.now < state.began + rules.young_ms
    return any(
        has_not_answered(rules, state, peer, preparing.ask)
        if peer.up
        else young or (lacks and may_connect_soon(rules, state, peer, preparing))
        for peer in state.peers
    )


def may_connect_soon(
    rules: ReplicationRules, state: State, peer: Peer, preparing: Preparing
) -> bool:
    """Return False if the peer has fallen silent, and nothing shows that its machine is still up.

    After a power cut, the election has already waited a whole lease for that peer.
    """
    is_silent = LONG_AGO < peer.heard_at <= state.now - rules.silent_ms
    has_news = preparing.has_news or terms.others_led_since(state)  # As after a healed split.
    return has_news or not is_silent or lag.too_old(rules, state)


def start_on_own_copy(rules: ReplicationRules, state: Draft, preparing: Preparing) -> None:
    """Repair the live files if they need it. Otherwise permit or refuse the start on them."""
    if state.held is not None and must_repair(state) and not may_start_unrepaired(state):
        work.begin(state, work.install(rules, state, state.held))
        return
    if not state.consent.loss and (why := first_state.why_not_ours(rules, state)):
        refuse_prepare(state, preparing, why)
        return
    lost = what_would_be_lost(rules, state, preparing)
    refused = may_lack_too_much(rules, state) or may_fetch_later(rules, state, preparing)
    if lost and refused and not state.consent.loss:
        refuse_prepare(state, preparing, f"{lost}; {how_to_get_it(rules, state)}")
    else:
        finish_prepare(rules, state, preparing.id, lost)


def may_lack_too_much(rules: ReplicationRules, state: State) -> bool:
    return state.held is None or lag.too_old(rules, state) or last_writes.are_awaited(rules, state)


def needs_consent(rules: ReplicationRules, state: State) -> bool:
    """Return whether a start on the local copy would be refused now, with no peer to fetch from.

    A failover takes time, in which the lag grows. HAD knows the lease, and allows for that
    (`start_gate.needs_consent`).
    """
    if state.consent.loss or lag.shares_newest(rules, state) or not may_lack_too_much(rules, state):
        return False
    if state.held is None and not (state.writes or state.shares_with):
        # A new pool needs no copy. But its first scheduler may start before anybody reads our
        # report, and from then on a start without a copy needs consent.
        return True
    return bool(what_would_be_lost(rules, state, Preparing(0, 0, state.now)))


def may_start_unrepaired(state: State) -> bool:
    """Return whether the scheduler may start although its files are missing or were changed."""
    if state.live.missing:
        return bool(state.consent.empty) or began_empty(state)
    return state.held_is_damaged and (
        bool(state.consent.loss) or state.provenance.phase is Phase.CRASHED
    )


def began_empty(state: State) -> bool:
    """Return whether the scheduler started without files in this term, and has no version yet."""
    return state.writes and state.provenance.gap is BreakCause.EMPTY_START


def may_fetch_later(rules: ReplicationRules, state: State, preparing: Preparing) -> bool:
    """Return whether a start should wait for a newer version whose fetch has failed.

    The wait ends when both of these hold:

    1. The fetch has failed `work.TRIES` times from each source.
    2. This head node has refused a start, and no other head node has taken over.
    """
    failing = [peer for peer in state.peers if peer.name in preparing.without]
    hopeless = all(peer.failures >= work.TRIES for peer in failing)
    alone = terms.is_abandoned(rules, state) and state.had.refused  # No other head node took over.
    return bool(failing) and not (hopeless and alone)


def what_would_be_lost(rules: ReplicationRules, state: State, preparing: Preparing) -> str:
    """Return a phrase that says what a start on our copy would lose, or "" if no loss is known."""
    if state.writes:
        return ""
    if last_writes.are_awaited(rules, state):
        return last_writes.why_missing(rules, state)
    ours = (
        f"this head node has version {state.version}"
        if state.version
        else "this head node has no copy"
    )
    if state.known is not None and newer(state.known, state.version):
        if preparing.without:
            tried = ", ".join(dict.fromkeys(preparing.without))
            return f"version {state.known} could not be fetched from {tried}: {preparing.because}"
        wrote = lineages.leader_of(rules, state.known.term)
        return f"version {state.known}, which {wrote} wrote, cannot be fetched, and {ours}"
    last = lineages.leader_of(rules, state.terms.last_start)
    if state.held is None:
        may_start = may_start_without_copy(rules, state)
        return "" if may_start else f"{last} has run a scheduler on the pool's state, and {ours}"
    if lag.is_other_state(state):
        return (
            f"{last} ran the scheduler on a state that is unrelated to version {state.version} here"
        )
    if terms.others_led_since(state):
        return f"{last} has been the leader meanwhile, and its changes are not here"
    if lag.too_old(rules, state):
        return (
            f"version {state.version} here may be too old: its lag is unknown or above"
            " REPLICATION_MAX_LAG"
        )
    return ""


def how_to_get_it(rules: ReplicationRules, state: State) -> str:
    """Return the advice for a start that was refused because the newest state is out of reach."""
    away = [name for name, _ in lineages.unreachable(rules, state)]
    last = lineages.leader_of(rules, state.terms.last_start)
    who = last if last in away else " or ".join(away)
    back = f"bring {who} back with both daemons, or " if who else ""
    if not who and last in rules.peers:  # Its replication daemon runs.
        back = f"start HAD on {last}, and repair the faults of {last}. If that cannot be done, "
    elif not who and state.had.update.left_early:
        back = "start HAD on the other head nodes, or "
    what = "the loss" if state.held else "the loss of the whole state"
    advice = (
        f"{back}accept {what}: `{HADELECT} state accept --accept-loss --reason WHY` on {rules.me}"
    )
    if may_lack_too_much(rules, state):
        return advice
    return (
        f"{advice}; if no other head node takes over, the scheduler starts soon, even without this"
        " command"
    )


def loss_in_words(rules: ReplicationRules, state: State) -> str:
    length = lag.lag_ms(rules, state) if state.held else UNKNOWN_MS
    if lag_limits.is_unknown(length):
        return "the changes of an unknown length of time"
    return f"at most the changes of {length / 1000:.1f} s"


def finish_prepare(rules: ReplicationRules, state: Draft, request: int, lost: str) -> None:
    """Permit the start. `lost` is the result of `what_would_be_lost`."""
    because = ""
    if lost:
        why = (
            f"accepted: {state.consent.loss}"
            if state.consent.loss
            else "within REPLICATION_MAX_LAG"
        )
        because = f"{lost}: {loss_in_words(rules, state)} are lost ({why})"
        state.warn(Matter.LOSS, because, state.known)
    if must_repair(state) and not state.shares_with:
        because = start_unrepaired(state)
    # Normally the start of a new term ends the consent. A restart of the scheduler stays in the
    # same term, so its consent must end here.
    if state.writes:
        state.consent = replace(state.consent, loss="", empty="")
    given_up = state.known if lost else None
    state.had = replace(state.had, preparing=None, refused="", given_up=given_up)
    lag.on_permitted(rules, state)
    state.live = replace(state.live, checked_at=state.now)
    state.tell(
        Matter.PREPARED,
        f"the scheduler may start on {state.version or 'the files here'}",
        state.version,
    )
    state.do(ActionDone(request, ok=True, because=because))


def start_unrepaired(state: Draft) -> str:
    """Record a start on files that are missing or cannot be repaired, and return the warning."""
    term = state.had.update.term
    if state.live.missing:
        why = state.consent.empty or "at the first start of this leadership"
        because = f"the scheduler starts with missing files ({state.live.missing}), accepted: {why}"
        if state.writes:
            state.provenance = Provenance(term, Phase.RUNNING, BreakCause.EMPTY_START)
        state.do(Waive())
    else:
        because = (
            f"version {state.version} is not available, so the scheduler starts on the files that"
            " are here"
        )
        crashed = state.provenance.phase is Phase.CRASHED
        gap = BreakCause.POWER_CUT if crashed else BreakCause.EDITED
        state.provenance = Provenance(max(term, state.provenance.term), Phase.EDITED, gap)
        state.live = replace(state.live, other_directory=False, due=True)
    state.warn(Matter.LOSS, because, state.version)
    return because


def refuse_prepare(state: Draft, preparing: Preparing, because: str) -> None:
    if because != state.had.refused:
        state.warn(Matter.REFUSED, because, state.known)
    state.had = replace(state.had, preparing=None, refused=because)
    state.job = replace(state.job, failures=0, again_at=state.now)
    state.do(ActionDone(preparing.id, ok=False, because=because))
