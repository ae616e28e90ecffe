"""Computes the lag: how many seconds of writes a start on our copy would lose now.

The leader regularly confirms to the standbys when its version had all writes. The lag is the time
since the last confirmation for the version that is here. It stops growing when the leader's term is
seen to end. Example: at 10.3 s, the leader says that our version had all writes at 10.0 s. If
nothing more comes, the lag at 14.0 s is 4 s.

There are three special cases:

1. The lag is 0 if the last leader has confirmed, after its scheduler's end, that our version has
   everything, and the voters say that no scheduler has started since.
2. The lag is unknown if the last scheduler ran on an unrelated state, for example after a restore
   or a split brain.
3. If the last leader has never confirmed our version, the lag runs from the last time at which we
   had all of that head node's files. Example: cm1 is cut off at 10:00:00. cm2 takes over, and
   confirms our copy until 10:00:40. Then cm1 leads again, out of our reach. The lag runs from
   10:00:00.

The computed lag is never too short, with two exceptions. It omits the usual travel time of the
leader's message. And it is 0 for up to FRESH_MS after an idle leader has checked its files.

A leader that loses power and then leads again counts its lag until its last write, and not until
the power cut. In mode none, the lag omits what the other side of a split writes. That may stay so
after the split, if the replication daemon of that side's leader is down.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import hearsay, lag_limits, lineages, provenance, terms
from hadelect.core.replication.effects import Fetch, Install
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
from hadelect.core.replication.state import (
    SILENT_MS,
    Draft,
    LagProof,
    Peer,
    ReplicationRules,
    Source,
    State,
)
from hadelect.core.replication.versions import (
    Lineage,
    TermEnd,
    Version,
    continues,
    is_marked_state,
    newer,
    within,
)
from hadelect.core.vocabulary import NO_TERM, Millis

PROOFS_KEPT = 32
FRESH_MS = 1_000  # Our lag stays 0 for this long after an idle leader has checked its files.


# --- The lag ---


def lag_ms(rules: ReplicationRules, state: State) -> Millis:
    """Return the lag of our copy, or UNKNOWN_MS if no limit is known, as without a copy."""
    if state.writes or not (state.terms.last_start or state.held) or shares_newest(rules, state):
        return Millis(0)
    if is_other_state(state) or has_lost_a_split(state):
        return UNKNOWN_MS
    if wrote_newest(state) and nobody_led_unheard(rules, state):
        return state.lag.cut_ms
    if state.held is None or would_use_unchecked_files(state):
        return UNKNOWN_MS
    if has_final_version(state) or follows_idle_leader(state):
        return Millis(0)
    return bounded(terms.ended_at(state) - current_as_of(state))


def too_old(rules: ReplicationRules, state: State) -> bool:
    """Return whether a start on our copy could lose more than REPLICATION_MAX_LAG.

    If the last known scheduler ran on this very copy, only the writes that a power cut may have
    lost are counted.
    """
    # Unlike `lag_ms`, this ignores that a silent head node may have led after us. In mode majority
    # the voters would have reported such a leader, and mode none never waits for a silent member.
    is_own = wrote_newest(state) and not is_other_state(state)
    lost_ms = state.lag.cut_ms if is_own else lag_ms(rules, state)
    return lag_limits.is_too_long(lost_ms, rules.max_lag_ms)


def growth_ms(missed_ms: Millis) -> Millis:
    """Return by how much a standby's lag may still grow after the leader has lost power.

    The lag grows until both HAD and this daemon have noticed that the leader is gone
    (`terms.update_writer`). HAD needs `missed_ms` for that, and this daemon needs SILENT_MS. Also,
    a lag that is reported as 0 may really be up to FRESH_MS.
    """
    return Millis(max(missed_ms, SILENT_MS) + FRESH_MS)


def current_as_of(state: State) -> Millis:
    """Return a time such that our copy has every earlier write of the pool's schedulers."""
    record = state.lag
    at = record.confirmed.at
    for match in record.matches:
        if match.led > record.confirmed.term:
            at = min(at, match.copied_until)
    left_at = record.left.at if record.left.term >= state.terms.last_start else LONG_AGO
    return min([max(at, left_at, hearsay.vouched_at(state)), *last_copies_of_rivals(state)])


def last_copies_of_rivals(state: State) -> list[Millis]:
    """Return when we last had all files of the leaders whose newer version no later term replaces.

    Example in mode none: cm1 is cut off with 64.2, wins term 128, and cannot start its scheduler.
    Meanwhile cm2 writes 65.9, which stays the newest version. That 64.2 has all writes of term 128
    says nothing about the writes of cm2.
    """
    known = state.known
    if state.had.update.is_certain or known is None or not newer(known, state.version):
        return []
    leaders = [match for match in state.lag.matches if match.led >= known.term]
    return [match.copied_until for match in leaders if known.term < state.terms.last_start]


def would_use_unchecked_files(state: State) -> bool:
    """Return whether a start would use live files that may be older than the held version.

    That is so if this version is damaged. It is also so if our last scheduler's files could not
    become a version, for example on a full disk, because nobody sees what else happens to them.
    """
    is_unwatched = provenance.has_unsaved_writes(state) and state.provenance.gap is not None
    is_damaged = state.held_is_damaged and not state.live.missing
    return is_damaged or (is_unwatched and terms.others_led_since(state))


def is_other_state(state: State) -> bool:
    """Return whether the last scheduler ran on a state with another Origin than our copy."""
    held, mark = state.held, state.had.update.mark
    return held is not None and mark is not None and not is_marked_state(held, mark)


def has_lost_a_split(state: State) -> bool:
    """Return whether the last known scheduler was ours, and ran while the present leader led."""
    follows = state.had.update.leader is not None and not state.leads
    return follows and state.terms.yielded == state.terms.last_start != NO_TERM


def has_final_version(state: State) -> bool:
    """Return whether we have all of the last scheduler's writes, and no scheduler ran since."""
    left = state.lag.left
    is_last = state.had.update.is_certain and left.term == state.terms.last_start
    return left.is_final and is_last and not newer(state.known, state.version)


def wrote_newest(state: State) -> bool:
    """Return whether the pool's last scheduler ran here, and its writes are still here.

    A power cut may have lost the very last writes (`LagRecord.cut_ms`).
    """
    is_last = provenance.complete_term(state) == state.terms.last_start != NO_TERM
    return is_last and not newer(state.known, state.version)


def nobody_led_unheard(rules: ReplicationRules, state: State) -> bool:
    """Return whether we can rule out that another head node has led without our knowledge."""
    is_known = state.had.update.is_certain or state.writer.end_seen
    return is_known or not lineages.unreachable(rules, state)


def shares_newest(rules: ReplicationRules, state: State) -> bool:
    """Return whether the last leader wrote to the very files that we see, on a shared disk."""
    if not state.shares_with:
        return False
    leader = rules.leader_of(state.terms.last_start)
    return leader == rules.me or leader in state.shares_with


def follows_idle_leader(state: State) -> bool:
    """Return whether we have the leader's version, and the leader was idle within FRESH_MS."""
    leader = state.had.update.leader
    peer = state.peer(leader) if leader else None
    advert = peer.advert if peer else None
    if advert is None or not advert.clean or advert.lineage != state.held:
        return False
    return state.now < current_as_of(state) + FRESH_MS


def age_ms(state: State) -> Millis:
    """Return how long ago the held version was known to have all writes of the pool.

    Unlike the lag, the age also grows while nobody leads, and it ignores local writes that are in
    no version yet.
    """
    if state.writes and state.had.flushed:  # The scheduler has ended, and `held` has all it wrote.
        return Millis(0)
    return bounded(state.now - current_as_of(state))


def parted_ms(rules: ReplicationRules, state: State, lineage: Lineage) -> Millis:
    """Return for how long `lineage` has been missing the writes that our copy got, or UNKNOWN_MS.

    Example: cm1 is cut off, and goes on writing. cm2 continues from a copy that had all of cm1's
    writes 40 s ago. For a version of cm2, the result on cm1 is 40,000.
    """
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
    """Return whether `version` is part of the lineage whose terms have these `ends`.

    Example: 64.3 is part of the lineage (64.7, 129.2), provided that the same store wrote 64.3 and
    64.7. 64.8 is not.
    """
    return any(within(version, end) for end in ends)


def bounded(length_ms: int) -> Millis:
    return Millis(min(max(0, length_ms), UNKNOWN_MS))


# --- A new run ---


def at_boot(rules: ReplicationRules, found: Found, now: Millis) -> LagRecord:
    """Return the lag record of a daemon that has just started.

    The stored times are used only if they describe the held version, or one of its ancestors.
    """
    if found.lag is None:  # An earlier release has stored only the age.
        at = Millis(now - found.age_ms)
        matches = [Match(name, copied_until=at) for name in rules.members]
        return LagRecord(Confirmation(at, found.highest_foreign), matches=tuple(matches))
    record, held = shifted(found.lag, now), found.held
    if found.lag_of is None or (held and is_within_any(found.lag_of, (*held.ends, held.end))):
        return record
    return without_times(record)


def without_times(record: LagRecord) -> LagRecord:
    """Return the record without its times, which do not apply after the copy was replaced."""
    return LagRecord(matches=tuple([Match(match.name, match.led) for match in record.matches]))


# --- What our own files prove ---


def on_started(rules: ReplicationRules, state: Draft) -> None:
    """Reset the lag record, because our scheduler was started in a new term.

    Call this before `provenance.on_started`, which overwrites what is known about the files.
    """
    update = state.had.update
    # A restarted daemon may find a scheduler that has run ever since the election. So unless more
    # is known, the held version is assumed to have only the writes from before the election.
    at = update.since or LONG_AGO
    if state.clean and state.provenance.phase is not Phase.RUNNING:
        at = max(at, state.live.checked_at)
    elif provenance.may_become_version(state):
        at = state.lag.match(rules.me).copied_until
    mine = replace(state.lag.match(rules.me), led=update.term, copied_until=at)
    state.lag = with_match(
        LagRecord(Confirmation(at, update.term), matches=state.lag.matches), mine
    )


def on_permitted(rules: ReplicationRules, state: Draft) -> None:
    """Record that the live files equal the held version at the moment when a start is permitted.

    If the daemon crashes during the start, its next run knows that only later writes can be missing
    in that version.
    """
    if state.clean and not state.writes:
        mine = replace(state.lag.match(rules.me), copied_until=state.now)
        state.lag = with_match(state.lag, mine)


def on_taken(rules: ReplicationRules, state: Draft, until: Millis) -> None:
    """Record that the held version has every write to the live files before `until`."""
    mine, confirmed = state.lag.match(rules.me), state.lag.confirmed
    if not provenance.may_become_version(state) or until <= mine.copied_until:
        return
    state.lag = with_match(state.lag, replace(mine, copied_until=until))
    at = until if state.writes else min(until, state.writer.own_end)
    if confirmed.term == state.provenance.term and at > confirmed.at:
        state.lag = replace(state.lag, confirmed=Confirmation(at, confirmed.term))


def on_noted(rules: ReplicationRules, state: Draft) -> None:
    """Remember the leader's version for its next note, by when a standby in reach may have it.

    `parted_ms` needs that after a power cut, if the standby has caught up since the last note.
    """
    if state.writes and state.held and list(lineages.reachable(rules, state)):
        mine = state.lag.match(rules.me)
        mine = replace(mine, holds=state.held.end, current_until=mine.copied_until)
        state.lag = with_match(state.lag, mine)


def on_own_files_continued(state: Draft) -> None:
    """Record that the version being installed lacks nothing of our last term.

    This matters only if that term has no version, because our program could not be executed.
    """
    record, version = state.provenance, state.version
    if state.clean and record.phase is Phase.ENDED and version and version.term < record.term:
        state.lag = replace(state.lag, left=later(state.lag.left, Confirmation(term=record.term)))


def on_break_taken(rules: ReplicationRules, state: Draft) -> None:
    """Forget the confirmations of other head nodes, because a break may lack what was confirmed."""
    old, record = state.lag, without_times(state.lag)
    if old.confirmed.term == state.provenance.term:
        record = replace(record, confirmed=old.confirmed)
    state.lag = with_match(record, old.match(rules.me))


def on_restored(rules: ReplicationRules, state: Draft, lineage: Lineage) -> None:
    """Measure the lag from now, because an operator has just restored or adopted `lineage`."""
    term = lineage.version.term
    on_break_taken(rules, state)
    mine = replace(state.lag.match(rules.me), led=term, copied_until=state.now)
    record = LagRecord(Confirmation(state.now, term), matches=state.lag.matches)
    state.lag = with_match(record, mine)


# --- What adverts prove ---


def on_advert(rules: ReplicationRules, state: Draft, peer: Peer, advert: Advert) -> None:
    """Apply what the advert proves, or remember the proof until its version is installed here.

    The ages in the advert are corrected for its delay, because this process may have been frozen,
    or the link may be slow.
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
    proofs, work = (*others, proof), state.job.work
    # During a slow fetch, a busy leader may take more than PROOFS_KEPT versions. The proofs about
    # the version that is being fetched or installed must not be dropped for newer proofs.
    coming = work.lineage if isinstance(work, Fetch | Install) else state.received
    awaited = [one for one in proofs[:-PROOFS_KEPT] if one.lineage == coming]
    state.proofs = (*awaited, *proofs[-PROOFS_KEPT:])


def proof_of(
    state: State, peer: Peer, advert: Advert, lineage: Lineage, sent_at: Millis
) -> LagProof:
    """Return what the advert proves about `lineage`. `sent_at` is on the local clock."""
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
    is_complete = advert.sure and not may_lack_own_writes(state, peer, advert, lineage.version)
    complete_at = sent_at if is_complete else LONG_AGO
    knows = max(advert.highest_foreign, lineage.version.term)
    return LagProof(peer.name, lineage, complete_at, current_at, knows, Source.HEARSAY)


def may_lack_own_writes(state: State, peer: Peer, advert: Advert, version: Version) -> bool:
    """Return whether the peer's `version` is older than the files that its last scheduler left.

    The peer may have lost its store, or may have replaced those files by another lineage. Its copy
    then says nothing about what that scheduler had written.
    """
    known, led = state.known, state.lag.match(peer.name).led
    took_newer = known is not None and known.term == led and newer(known, version)
    return took_newer or max(version.term, advert.wrote) < led


def is_held(state: State, lineage: Lineage) -> bool:
    """Return whether the held version has all writes that are in `lineage`.

    It is not enough that `lineage` is an ancestor, because a restore or a deletion may lie between
    the two.
    """
    return state.held is not None and continues(state.held, lineage)


def apply(state: Draft, proof: LagProof) -> None:
    """Shorten the lag by a proof. Call this only if `is_held` is true of `proof.lineage`."""
    record, match = state.lag, state.lag.match(proof.peer)
    match = replace(match, copied_until=max(match.copied_until, proof.complete_at))
    ours = max(state.provenance.term, state.version.term if state.version else NO_TERM)
    # A proof for another term than ours may be about another lineage, so it does not set `holds`.
    if proof.knows == ours and proof.current_at > match.current_until:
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
    """Return the confirmation with the higher term, or else the final one, or else the later."""
    return max(old, new, key=lambda one: (one.term, one.is_final, one.at))


def on_installed(state: Draft, *, continues_last: bool) -> None:
    """Apply the proofs that have waited for the version that was just installed.

    `continues_last` says whether that version continues the previous held version. If it does not,
    the earlier confirmations are dropped, because a newer version can have a longer lag.

    Example: cm1 writes 64.8 at 10:00:00, but cm2 takes over from 64.7, and writes 65.1. Then cm1
    leads again out of cm2's reach, takes no new version, and confirms cm3's copy of 64.8 until
    10:00:50. Now cm3 reaches cm2, and installs 65.1. If cm3 kept the confirmation, its lag would be
    about 0, although its copy now lacks a write that is 50 s old.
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
    """Return the shortest travel time of the peer's adverts, or None if none had a `sent_at`.

    A travel time is the arrival on our clock minus the sending on the peer's clock, so it may be
    negative.
    """
    if advert.sent_at is None:
        return peer.usual
    took = Millis(now - advert.sent_at)
    if peer.usual is None:
        return took
    # The earlier minimum may rise by 1 % of the time that has passed, to allow for clock drift.
    return Millis(min(took, peer.usual + (now - peer.heard_at) // 100))


def extra_delay(peer: Peer, advert: Advert, now: Millis) -> int:
    """Return how many milliseconds longer than usual the advert was on its way.

    Example: cm1's clock is 70 s behind ours, so its adverts usually arrive 70 s after `sent_at`.
    One that arrives after 72 s is 2 s late. If we took it for fresh, our lag could be 2 s too low.
    """
    if advert.sent_at is None or peer.usual is None:
        return 0
    return now - advert.sent_at - peer.usual
