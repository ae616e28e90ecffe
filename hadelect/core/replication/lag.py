"""The lag of our copy: how much a start on it could lose now.

It errs on the long side, except that it omits an advert's usual time on the way, and shows 0 for up
to FRESH_MS after an idle leader's check. Its way to the screen: Checked, `on_taken`,
`reports.announce`, `on_advert`, `lag_ms`, `reports.report`, then HAD's `queries.aged`.

The lag runs from `current_as_of` to the end of the last leadership, or to now while somebody leads.
It rests on what a leader has verified, and on a small stored record (records.py):

1. The leader confirms: "this version had all of my files 0.3 s ago".
2. A member that led after that may have started on other files than ours. So the lag counts from
   the last time at which we had all that this member had.
3. Any other member can vouch for a version, until we hear of a term that it did not know.

Example of 1: the leader checks its files at 10.0, and sends age_ms = 300 at 10.3. We hold that
version, so it is current as of 10.0. If nothing more comes, the lag at 14.0 is 4 s.

Example of 2: cm1 is cut off at 10:00:00 and writes on. cm2 takes over, and confirms our copy until
10:00:40. Then cm1 leads again, out of our reach. We last had all of cm1's files at 10:00:00.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lines, provenance, terms
from hadelect.core.replication.events import UNKNOWN_MS, Advert, Found
from hadelect.core.replication.records import (
    LONG_AGO,
    Confirmation,
    LagRecord,
    Match,
    Phase,
    shifted,
    with_match,
)
from hadelect.core.replication.state import Claim, Draft, Peer, ReplicationRules, State
from hadelect.core.versions import Lineage, TermEnd, continues, newer, within
from hadelect.core.vocabulary import NO_TERM, Millis

CLAIMS_KEPT = 32
FRESH_MS = 1_000  # An idle leader's check at 10.0 keeps our lag at 0 until 11.0.
# Hearsay counts only if it gains so much. Otherwise two members would make each other's copy
# younger with every advert, by its time on the way.
HEARSAY_GAIN_MS = 500


# --- The lag ---


def lag_ms(rules: ReplicationRules, state: State) -> Millis:
    """0 on the member that wrote the newest state, and on a copy of an idle leader's."""
    if state.writes or not (state.known or state.held):
        return Millis(0)
    if wrote_newest(state) and nobody_led_unheard(rules, state):
        return Millis(0)
    if shares_newest(rules, state) or follows_idle_leader(state):
        return Millis(0)
    if state.held is None:
        return UNKNOWN_MS
    return bounded(terms.ended_at(state) - current_as_of(state))


def too_old(rules: ReplicationRules, state: State) -> bool:
    """More would be lost than REPLICATION_MAX_LAG allows without consent.

    The last leader needs none, though a silent member may have led since: in mode majority the
    voters would have said so, and mode none never waits for a silent member.
    """
    return not wrote_newest(state) and lag_ms(rules, state) > rules.max_lag_ms


def current_as_of(state: State) -> Millis:
    """Never later than the first write of the last leader's state that the held version lacks."""
    record = state.lag
    at = record.confirmed.at
    for match in record.matches:
        if match.led > record.confirmed.term:
            at = min(at, match.copied_until)
    believed = record.vouched.term >= state.terms.highest_foreign
    return max(at, record.vouched.at) if believed else at


def wrote_newest(state: State) -> bool:
    """Whether we wrote last. Any later leader may have taken versions that we do not know."""
    if not provenance.complete_term(state) or newer(state.known, state.version):
        return False
    return not terms.others_led_since(state)


def nobody_led_unheard(rules: ReplicationRules, state: State) -> bool:
    """Whether this run has seen the last leadership end, or every peer says what it knows."""
    return state.leadership.end_seen or not lines.unreachable(rules, state)


def shares_newest(rules: ReplicationRules, state: State) -> bool:
    """Whether the last leader wrote to our own live files."""
    if not state.shares_with:
        return False
    leader = rules.leader_of(lines.last_term(state))
    return leader == rules.me or leader in state.shares_with


def follows_idle_leader(state: State) -> bool:
    """Whether the leader has just found its files unchanged, and we hold the same version."""
    leader = state.had.update.leader
    peer = state.peer(leader) if leader else None
    advert = peer.advert if peer else None
    if advert is None or not advert.clean or advert.line != state.held:
        return False
    return state.now < current_as_of(state) + FRESH_MS


def age_ms(state: State) -> Millis:
    """The age of the held version, for adverts and notes. Our live files may be newer."""
    if state.writes and state.had.flushed:  # Nothing writes any more.
        return Millis(0)
    return bounded(state.now - current_as_of(state))


def parted_ms(rules: ReplicationRules, state: State, line: Lineage) -> Millis:
    """How long ago a version that `line` contains last had all of our state."""
    ends = (*line.ends, line.end)
    times = [
        match.current_until
        for match in state.lag.matches
        if match.holds is not None and is_on_the_way(match.holds, ends)
    ]
    if line == state.held:
        times.append(state.lag.match(rules.me).copied_until)
    return bounded(state.now - max(times, default=LONG_AGO))


def is_on_the_way(version: TermEnd, ends: tuple[TermEnd, ...]) -> bool:
    return any(within(version, end) for end in ends)


def bounded(length_ms: int) -> Millis:
    return Millis(min(max(0, length_ms), UNKNOWN_MS))


# --- A new run ---


def at_boot(rules: ReplicationRules, found: Found, now: Millis) -> LagRecord:
    """The stored record, if it is about the held version or one that this contains."""
    if found.lag is None:  # An earlier release has noted only the age.
        at = Millis(now - found.age_ms)
        matches = [Match(name, copied_until=at) for name in rules.members]
        return LagRecord(Confirmation(at, found.highest_foreign), matches=tuple(matches))
    record, held = shifted(found.lag, now), found.held
    if found.lag_of is None or (held and is_on_the_way(found.lag_of, (*held.ends, held.end))):
        return record
    return without_times(record)


def without_times(record: LagRecord) -> LagRecord:
    """What is left when another line replaces ours: only who has led."""
    return LagRecord(matches=tuple([Match(match.name, match.led) for match in record.matches]))


# --- What our own files prove ---


def on_started(rules: ReplicationRules, state: Draft) -> None:
    """Call it before the provenance changes: the files may have old writes that `held` lacks."""
    update = state.had.update
    at = update.since or LONG_AGO  # A new run may find a scheduler that has run since then.
    if state.clean and state.provenance.phase is not Phase.RUNNING:
        at = max(at, state.live.checked_at)
    elif provenance.are_ours(state):
        at = state.lag.match(rules.me).copied_until
    mine = replace(state.lag.match(rules.me), led=update.term, copied_until=at)
    state.lag = with_match(
        LagRecord(Confirmation(at, update.term), matches=state.lag.matches), mine
    )


def on_taken(rules: ReplicationRules, state: Draft, until: Millis) -> None:
    """The held version has all that was written to our live files before `until`.

    Called after a snapshot, and after each check that finds the files unchanged.
    """
    mine, confirmed = state.lag.match(rules.me), state.lag.confirmed
    if not provenance.are_ours(state) or until <= mine.copied_until:
        return
    state.lag = with_match(state.lag, replace(mine, copied_until=until))
    at = until if state.writes else min(until, state.leadership.own_end)
    if confirmed.term == state.provenance.term and at > confirmed.at:
        state.lag = replace(state.lag, confirmed=Confirmation(at, confirmed.term))


def on_break_taken(rules: ReplicationRules, state: Draft) -> None:
    """Our new version may lack what the other members hold, and what another leader confirmed."""
    old, record = state.lag, without_times(state.lag)
    if old.confirmed.term == state.provenance.term:
        record = replace(record, confirmed=old.confirmed)
    state.lag = with_match(record, old.match(rules.me))


def on_restored(rules: ReplicationRules, state: Draft, line: Lineage) -> None:
    """An operator has made this version the state."""
    term = line.version.term
    on_break_taken(rules, state)
    mine = replace(state.lag.match(rules.me), led=term, copied_until=state.now)
    record = LagRecord(Confirmation(state.now, term), matches=state.lag.matches)
    state.lag = with_match(record, mine)


# --- What adverts prove ---


def on_advert(rules: ReplicationRules, state: Draft, peer: Peer, advert: Advert) -> None:
    """Its ages are corrected for its delay: we may have been frozen, or the link slow."""
    late_ms = extra_delay(peer, advert, state.now)
    terms.on_mentioned(rules, state, max(advert.leads, advert.highest_foreign))
    terms.adopt_end_of_leadership(rules, state, advert, late_ms)
    if advert.line is None:
        return
    claim = claim_of(state, peer, advert, advert.line, Millis(state.now - late_ms))
    if is_held(state, claim.line):
        apply(state, claim)
        return
    others = [one for one in state.claims if one.peer != claim.peer or one.line != claim.line]
    state.claims = (*others, claim)[-CLAIMS_KEPT:]


def claim_of(state: State, peer: Peer, advert: Advert, line: Lineage, sent_at: Millis) -> Claim:
    current_at = Millis(sent_at - advert.age_ms) if advert.age_ms < UNKNOWN_MS else LONG_AGO
    if advert.leads:
        return Claim(peer.name, line, current_at, current_at, advert.leads, leads=True)
    if advert.wrote and not led_after(state, advert):  # The last leader has all that it wrote.
        return Claim(peer.name, line, sent_at, sent_at, advert.wrote, leads=False)
    complete_at = sent_at if advert.sure else LONG_AGO
    knows = max(advert.highest_foreign, line.version.term)
    return Claim(peer.name, line, complete_at, current_at, knows, leads=False)


def led_after(state: State, advert: Advert) -> bool:
    """Whether a member led after that peer. Terms in which we started nothing do not count."""
    ours, update = state.terms, state.had.update
    unstarted = (update.term if update.leads and not update.started else 0, ours.without_start)
    led = (
        ours.highest_foreign,
        ours.own_term_reported_by_peer,
        ours.highest_own,
        advert.highest_foreign,
    )
    return any(term > advert.wrote and term not in unstarted for term in led)


def is_held(state: State, line: Lineage) -> bool:
    """Whether the held version has all of `line`. After a break it may have nothing of it."""
    return state.held is not None and continues(state.held, line)


def apply(state: Draft, claim: Claim) -> None:
    record, match = state.lag, state.lag.match(claim.peer)
    match = replace(match, copied_until=max(match.copied_until, claim.complete_at))
    ours = max(state.provenance.term, state.version.term if state.version else NO_TERM)
    if claim.knows == ours and claim.current_at > match.current_until:  # Not of another line.
        match = replace(match, holds=claim.line.end, current_until=claim.current_at)
    state.lag = record = with_match(record, match)
    if state.writes:
        return
    new = Confirmation(claim.current_at, claim.knows)
    if claim.leads:
        if (new.term, new.at) > (record.confirmed.term, record.confirmed.at):
            state.lag = replace(record, confirmed=new)
    elif is_good_hearsay(state, new):
        state.lag = replace(record, vouched=new)


def is_good_hearsay(state: State, new: Confirmation) -> bool:
    if new.term < max(state.terms.highest_foreign, state.lag.confirmed.term):
        return False
    at = current_as_of(state)
    return new.at > at + HEARSAY_GAIN_MS or new.at >= terms.ended_at(state) > at


def on_installed(state: Draft, *, continues_last: bool) -> None:
    """Another version is held now. What we knew of a line that it does not continue is void."""
    if not continues_last:
        state.lag = without_times(state.lag)
    claims, state.claims = state.claims, ()
    for claim in claims:
        if is_held(state, claim.line):
            apply(state, claim)
        else:
            state.claims += (claim,)


def shortest_delay(peer: Peer, advert: Advert, now: Millis) -> Millis | None:
    """The shortest delay of an advert on this stream, allowing for 1 % of clock drift.

    It includes the offset between the two clocks, so it may be negative.
    """
    if advert.sent_at is None:
        return peer.usual
    took = Millis(now - advert.sent_at)
    if peer.usual is None:
        return took
    return Millis(min(took, peer.usual + (now - peer.heard_at) // 100))


def extra_delay(peer: Peer, advert: Advert, now: Millis) -> int:
    """Example: arrival minus `sent_at` is usually 70.0 s, and now 72.0 s. It is 2 s late."""
    if advert.sent_at is None or peer.usual is None:
        return 0
    return now - advert.sent_at - peer.usual
