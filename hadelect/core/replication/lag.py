"""The lag of our copy says how many seconds of writes a start on it could lose now.

The lag runs from `current_as_of` to the end of the last leadership, or to now while somebody leads.
It may be too long, but never too short, with two exceptions: it omits the usual time that an advert
is on its way, and it shows 0 for up to FRESH_MS after an idle leader's check.

1. The state mark says which leadership was the last one (terms.py). A copy of another state than
   the marked one has an unknown lag.
2. That leader confirms our version: "this version had all of my files 0.3 s ago". After its
   scheduler has ended, it confirms that the version has everything. Then the lag is 0 for as long
   as the voters say that nobody has started since.
3. If the last leader has never confirmed our version, it may have started on other files than ours.
   The lag then counts from the last time at which we had all that this member had.

Example of 2: the leader checks its files at 10.0, and sends age_ms = 300 at 10.3. We hold that
version, so it is current as of 10.0. If nothing more comes, the lag at 14.0 is 4 s.

Example of 3: cm1 is cut off at 10:00:00 and writes on. cm2 takes over, and confirms our copy until
10:00:40. Then cm1 leads again, out of our reach. We last had all of cm1's files at 10:00:00.

What other members pass on counts only where no mark is certain (hearsay.py).
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import hearsay, lineages, provenance, terms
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
from hadelect.core.replication.state import Draft, LagProof, Peer, ReplicationRules, Source, State
from hadelect.core.replication.versions import (
    Lineage,
    TermEnd,
    continues,
    is_marked_state,
    newer,
    within,
)
from hadelect.core.vocabulary import NO_TERM, Millis

PROOFS_KEPT = 32
FRESH_MS = 1_000  # An idle leader's check at 10.0 keeps our lag at 0 until 11.0.


# --- The lag ---


def lag_ms(rules: ReplicationRules, state: State) -> Millis:
    """Return the lag. It is 0 on the member that wrote last, and beside an idle leader."""
    if state.writes or not (state.terms.last_start or state.held) or shares_newest(rules, state):
        return Millis(0)
    if is_other_state(state):
        return UNKNOWN_MS
    if wrote_newest(state) and nobody_led_unheard(rules, state):
        return state.lag.cut_ms
    if state.held is None:
        return UNKNOWN_MS
    if has_final_version(state) or follows_idle_leader(state):
        return Millis(0)
    return bounded(terms.ended_at(state) - current_as_of(state))


def too_old(rules: ReplicationRules, state: State) -> bool:
    """Return whether a start could lose more than REPLICATION_MAX_LAG, and so needs consent.

    The last leader needs none for its own state, although a silent member may have led since. In
    mode majority the voters would have said so, and mode none never waits for a silent member.
    """
    is_own = wrote_newest(state) and not is_other_state(state)
    return (state.lag.cut_ms if is_own else lag_ms(rules, state)) > rules.max_lag_ms


def current_as_of(state: State) -> Millis:
    """Return a time T such that our version has every write that the pool made before T."""
    record = state.lag
    at = record.confirmed.at
    for match in record.matches:
        if match.led > record.confirmed.term:
            at = min(at, match.copied_until)
    left_at = record.left.at if record.left.term >= state.terms.last_start else LONG_AGO
    return max(at, left_at, hearsay.vouched_at(state))


def is_other_state(state: State) -> bool:
    """Return whether our copy belongs to another state than the one that the voters remember."""
    held, mark = state.held, state.had.update.mark
    return held is not None and mark is not None and not is_marked_state(held, mark)


def has_final_version(state: State) -> bool:
    """Return whether we hold all that the last leader left, and nobody can have written since."""
    left = state.lag.left
    is_last = state.had.update.is_certain and left.term == state.terms.last_start
    return left.is_final and is_last and not newer(state.known, state.version)


def wrote_newest(state: State) -> bool:
    """Return whether the last scheduler ran here, and its writes are still here.

    A power cut may have taken the last ones (`LagRecord.cut_ms`).
    """
    is_last = provenance.complete_term(state) == state.terms.last_start != NO_TERM
    return is_last and not newer(state.known, state.version)


def nobody_led_unheard(rules: ReplicationRules, state: State) -> bool:
    """Return whether a later leadership is ruled out.

    It is ruled out if the voters say so, if we saw the last one end, or if we reach all peers.
    """
    is_known = state.had.update.is_certain or state.writer.end_seen
    return is_known or not lineages.unreachable(rules, state)


def shares_newest(rules: ReplicationRules, state: State) -> bool:
    """Return whether the last leader wrote to our own live files, which are on a shared disk."""
    if not state.shares_with:
        return False
    leader = rules.leader_of(state.terms.last_start)
    return leader == rules.me or leader in state.shares_with


def follows_idle_leader(state: State) -> bool:
    """Return whether the leader has just found its files unchanged, and we hold its version."""
    leader = state.had.update.leader
    peer = state.peer(leader) if leader else None
    advert = peer.advert if peer else None
    if advert is None or not advert.clean or advert.lineage != state.held:
        return False
    return state.now < current_as_of(state) + FRESH_MS


def age_ms(state: State) -> Millis:
    """Return the age of the held version, for adverts and notes. Our live files may be newer."""
    if state.writes and state.had.flushed:  # Nothing writes any more.
        return Millis(0)
    return bounded(state.now - current_as_of(state))


def parted_ms(rules: ReplicationRules, state: State, lineage: Lineage) -> Millis:
    """Return how long ago a version that `lineage` contains last had all of our state."""
    ends = (*lineage.ends, lineage.end)
    times = [
        match.current_until
        for match in state.lag.matches
        if match.holds is not None and is_within_any(match.holds, ends)
    ]
    if lineage == state.held:
        times.append(state.lag.match(rules.me).copied_until)
    return bounded(state.now - max(times, default=LONG_AGO))


def is_within_any(version: TermEnd, ends: tuple[TermEnd, ...]) -> bool:
    return any(within(version, end) for end in ends)


def bounded(length_ms: int) -> Millis:
    return Millis(min(max(0, length_ms), UNKNOWN_MS))


# --- A new run ---


def at_boot(rules: ReplicationRules, found: Found, now: Millis) -> LagRecord:
    """Return the lag record with which a new run begins.

    The stored times are kept if they describe the held version, or a version that it contains.
    """
    if found.lag is None:  # An earlier release has noted only the age.
        at = Millis(now - found.age_ms)
        matches = [Match(name, copied_until=at) for name in rules.members]
        return LagRecord(Confirmation(at, found.highest_foreign), matches=tuple(matches))
    record, held = shifted(found.lag, now), found.held
    if found.lag_of is None or (held and is_within_any(found.lag_of, (*held.ends, held.end))):
        return record
    return without_times(record)


def without_times(record: LagRecord) -> LagRecord:
    """Return a record that only says who has led.

    The times are void when another line replaces ours.
    """
    return LagRecord(matches=tuple([Match(match.name, match.led) for match in record.matches]))


# --- What our own files prove ---


def on_started(rules: ReplicationRules, state: Draft) -> None:
    """Note that our scheduler was started, and until when the held version has all of our writes.

    Call this before the provenance changes: the files may have old writes that `held` lacks.
    """
    update = state.had.update
    at = update.since or LONG_AGO  # A new run may find a scheduler that has run since then.
    if state.clean and state.provenance.phase is not Phase.RUNNING:
        at = max(at, state.live.checked_at)
    elif provenance.may_become_version(state):
        at = state.lag.match(rules.me).copied_until
    mine = replace(state.lag.match(rules.me), led=update.term, copied_until=at)
    state.lag = with_match(
        LagRecord(Confirmation(at, update.term), matches=state.lag.matches), mine
    )


def on_permitted(rules: ReplicationRules, state: Draft) -> None:
    """Note that the files on which we may start now have nothing that the held version lacks.

    If we crash before we hear of the start, the next run can bound the loss by this time.
    """
    if state.clean and not state.writes:
        mine = replace(state.lag.match(rules.me), copied_until=state.now)
        state.lag = with_match(state.lag, mine)


def on_taken(rules: ReplicationRules, state: Draft, until: Millis) -> None:
    """Note that the held version has all that was written to our live files before `until`.

    This is called after a snapshot, and after each check that finds the files unchanged.
    """
    mine, confirmed = state.lag.match(rules.me), state.lag.confirmed
    if not provenance.may_become_version(state) or until <= mine.copied_until:
        return
    state.lag = with_match(state.lag, replace(mine, copied_until=until))
    at = until if state.writes else min(until, state.writer.own_end)
    if confirmed.term == state.provenance.term and at > confirmed.at:
        state.lag = replace(state.lag, confirmed=Confirmation(at, confirmed.term))


def on_break_taken(rules: ReplicationRules, state: Draft) -> None:
    """Forget the times that a break makes void.

    Our new version may lack what the other members hold, and what another leader confirmed.
    """
    old, record = state.lag, without_times(state.lag)
    if old.confirmed.term == state.provenance.term:
        record = replace(record, confirmed=old.confirmed)
    state.lag = with_match(record, old.match(rules.me))


def on_restored(rules: ReplicationRules, state: Draft, lineage: Lineage) -> None:
    """Note that this version is current now, because an operator has made it the state."""
    term = lineage.version.term
    on_break_taken(rules, state)
    mine = replace(state.lag.match(rules.me), led=term, copied_until=state.now)
    record = LagRecord(Confirmation(state.now, term), matches=state.lag.matches)
    state.lag = with_match(record, mine)


# --- What adverts prove ---


def on_advert(rules: ReplicationRules, state: Draft, peer: Peer, advert: Advert) -> None:
    """Learn from an advert how current our copy is.

    The advert's ages are corrected for its delay: we may have been frozen, or the link may be slow.
    """
    late_ms = extra_delay(peer, advert, state.now)
    hearsay.adopt_end_of_leadership(rules, state, advert, late_ms)
    if advert.lineage is None:
        return
    proof = proof_of(state, peer, advert, advert.lineage, Millis(state.now - late_ms))
    if is_held(state, proof.lineage):
        apply(state, proof)
        return
    others = [one for one in state.proofs if one.peer != proof.peer or one.lineage != proof.lineage]
    state.proofs = (*others, proof)[-PROOFS_KEPT:]


def proof_of(
    state: State, peer: Peer, advert: Advert, lineage: Lineage, sent_at: Millis
) -> LagProof:
    """Return what the advert proves about `lineage`, and on whose word."""
    current_at = Millis(sent_at - advert.age_ms) if advert.age_ms < UNKNOWN_MS else LONG_AGO
    if advert.leads:
        source = Source.FINAL if advert.is_final else Source.LEADER
        return LagProof(peer.name, lineage, current_at, current_at, advert.leads, source)
    heard_of = (
        NO_TERM if advert.highest_foreign == state.terms.unstarted else advert.highest_foreign
    )
    if advert.wrote and advert.wrote >= max(state.terms.last_start, heard_of):
        source = Source.FINAL if advert.is_final else Source.LAST_LEADER
        return LagProof(peer.name, lineage, sent_at, sent_at, advert.wrote, source)
    complete_at = sent_at if advert.sure and not has_lost_store(state, peer, lineage) else LONG_AGO
    knows = max(advert.highest_foreign, lineage.version.term)
    return LagProof(peer.name, lineage, complete_at, current_at, knows, Source.HEARSAY)


def has_lost_store(state: State, peer: Peer, lineage: Lineage) -> bool:
    """Return whether the peer lacks a version that it took itself.

    Then its copy says nothing about what its scheduler had.
    """
    known = state.known
    is_peers = known is not None and known.term == state.lag.match(peer.name).led
    return is_peers and newer(known, lineage.version)


def is_held(state: State, lineage: Lineage) -> bool:
    """Return whether the held version has all of `lineage`.

    After a break it may have nothing of `lineage`.
    """
    return state.held is not None and continues(state.held, lineage)


def apply(state: Draft, proof: LagProof) -> None:
    record, match = state.lag, state.lag.match(proof.peer)
    match = replace(match, copied_until=max(match.copied_until, proof.complete_at))
    ours = max(state.provenance.term, state.version.term if state.version else NO_TERM)
    if proof.knows == ours and proof.current_at > match.current_until:  # Not of another line.
        match = replace(match, holds=proof.lineage.end, current_until=proof.current_at)
    state.lag = record = with_match(record, match)
    if state.writes:
        return
    new = Confirmation(proof.current_at, proof.knows, proof.source is Source.FINAL)
    if proof.source is Source.HEARSAY:
        hearsay.on_vouched(state, new, current_as_of(state))
    elif proof.source is Source.LEADER:
        state.lag = replace(record, confirmed=later(record.confirmed, new))
    else:
        state.lag = replace(record, left=later(record.left, new))


def later(old: Confirmation, new: Confirmation) -> Confirmation:
    """Return the confirmation of the later term.

    Within a term a final confirmation wins, and otherwise the later one.
    """
    return max(old, new, key=lambda one: (one.term, one.is_final, one.at))


def on_installed(state: Draft, *, continues_last: bool) -> None:
    """Apply the waiting claims that the newly installed version fulfils.

    If that version does not continue the last one, the times that we knew are void.
    """
    if not continues_last:
        state.lag = without_times(state.lag)
    proofs, state.proofs = state.proofs, ()
    for proof in proofs:
        if is_held(state, proof.lineage):
            apply(state, proof)
        else:
            state.proofs += (proof,)


def shortest_delay(peer: Peer, advert: Advert, now: Millis) -> Millis | None:
    """Return the shortest delay of an advert on this stream, allowing for 1 % of clock drift.

    It includes the offset between the two clocks, so it may be negative.
    """
    if advert.sent_at is None:
        return peer.usual
    took = Millis(now - advert.sent_at)
    if peer.usual is None:
        return took
    return Millis(min(took, peer.usual + (now - peer.heard_at) // 100))


def extra_delay(peer: Peer, advert: Advert, now: Millis) -> int:
    """Return how much longer than usual this advert was on its way.

    Example: arrival minus `sent_at` is usually 70.0 s, and now 72.0 s. The advert is 2 s late.
    """
    if advert.sent_at is None or peer.usual is None:
        return 0
    return now - advert.sent_at - peer.usual
