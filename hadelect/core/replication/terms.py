"""Tracks in which terms a scheduler was started, and whether a scheduler may be writing now.

The local HAD knows the starts from the state mark that the voters store (core/scheduler/marks.py).
The adverts and the versions of the peers are evidence, too. They matter if the members have lost
their records.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lineages
from hadelect.core.replication.events import UNKNOWN_MS, Advert, LeaderUpdate
from hadelect.core.replication.records import FORMER_MEMBER, with_match
from hadelect.core.replication.state import Draft, ReplicationRules, State, Terms
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import NO_TERM, Millis, Term

# --- In which terms a scheduler was started ---


def on_started(rules: ReplicationRules, state: Draft, term: Term) -> None:
    """Record that a scheduler may have run in `term`, on any head node."""
    if term in {NO_TERM, state.terms.unstarted}:
        return
    leader = rules.leader_of(term) or FORMER_MEMBER
    if term > state.lag.match(leader).led:
        state.lag = with_match(state.lag, replace(state.lag.match(leader), led=term))
    if term > state.terms.last_start:
        state.terms = replace(state.terms, last_start=term)
        # We have not seen the end of that term.
        if term > state.had.named and term != state.provenance.term:
            state.writer = replace(state.writer, end_seen=False)


def on_leader_update(rules: ReplicationRules, state: Draft, before: LeaderUpdate) -> None:
    """Record the starts that HAD's latest update reports. `before` is HAD's previous update."""
    update, terms = state.had.update, state.terms
    unstarted = terms.unstarted
    if update.leads:
        unstarted = NO_TERM if update.started else update.term
    # A successor would have a higher term than our last scheduler. So a leader whose term is not
    # higher has led at the same time as we did.
    yields = update.leader is not None and not update.leads and update.term <= state.provenance.term
    yielded = state.provenance.term if yields else terms.yielded
    planned_end = max(terms.planned_end, update.planned_end)
    was_marked = terms.was_marked or (update.mark is not None and update.mark.names_state)
    state.terms = Terms(terms.last_start, unstarted, planned_end, yielded, was_marked)
    if update.started or update.mark is None:
        on_started(rules, state, update.term)
    if update.mark is not None and update.mark != before.mark:
        on_started(rules, state, update.mark.term)


def on_advert(rules: ReplicationRules, state: Draft, advert: Advert) -> None:
    """Record the starts of schedulers, and the versions, that a peer's advert mentions."""
    on_version_mentioned(rules, state, advert.lineage.version if advert.lineage else None)
    on_version_mentioned(rules, state, advert.known)
    on_started(rules, state, max(advert.leads, advert.wrote))
    # A peer may mistake an election for a start. So `highest_foreign` is not believed if it is one
    # of our own terms.
    if not rules.leads(advert.highest_foreign):
        on_started(rules, state, advert.highest_foreign)


def on_version_mentioned(rules: ReplicationRules, state: Draft, version: Version | None) -> None:
    """Record that `version` exists, which proves that a scheduler was started in its term."""
    if version is not None:
        lineages.learn_version(state, version)
        on_started(rules, state, version.term)


def foreign_term(state: State) -> Term:
    """Return the term of the pool's last start, or NO_TERM if that scheduler ran on our files."""
    last = state.terms.last_start
    return NO_TERM if last == state.provenance.term else last


def own_term_without_version(state: State) -> Term:
    """Return our last scheduler's term if it has ended without a version, or else NO_TERM.

    That happens on a full disk. If HAD has lost its record, only we can tell the peers of the term.
    """
    term, taken = state.provenance.term, state.version.term if state.version else NO_TERM
    return term if term > taken and not state.writes else NO_TERM


def others_led_since(state: State) -> bool:
    """Return whether another head node ran a scheduler in a term after our version's term.

    A term does not count if its leader has confirmed afterwards that we have all of its state. Such
    a term has no version if the program could not be executed.
    """
    version = state.version
    return version is not None and foreign_term(state) > max(version.term, state.lag.left.term)


# --- Whether somebody leads ---


def update_writer(rules: ReplicationRules, state: Draft) -> None:
    """Record whether the pool has a leader whose scheduler may be writing.

    If neither the local HAD nor a peer reports a leader any more, that leader may be cut off and
    still be writing. So its term is recorded as ended only if the local HAD had known of that term.
    """
    other = state.had.update.leader is not None and not state.leads
    heard = any(peer.advert and peer.advert.leads for peer, _ in lineages.reachable(rules, state))
    exists, old = other or state.writes or heard, state.writer
    if exists and not old.exists:
        state.writer = replace(old, exists=True)
    elif old.exists and not exists:
        seen = state.had.named > NO_TERM and state.had.named >= state.terms.last_start
        state.writer = replace(old, exists=False, lost_at=state.now, end_seen=seen)


def on_end_in_doubt(state: Draft, at: Millis) -> None:
    """Let the lag run until `at`, when the leader that we had lost has turned up again.

    A leader that needs no majority may have been cut off, and may have gone on writing. Only its
    replication daemon can say until when, and only once it has made a version of its last writes.
    """
    if not state.had.update.is_certain:
        state.writer = replace(state.writer, lost_at=max(state.writer.lost_at, at))


def ended_at(state: State) -> Millis:
    """Return the latest time at which any scheduler of the pool may have written."""
    writer = state.writer
    return writer.lost_at if writer.end_seen and not writer.exists else state.now


def idle_ms(state: State) -> Millis:
    """Return for how long the pool has had no leader.

    Return 0 while there is a leader, and UNKNOWN_MS if we did not see the last term end.
    """
    writer = state.writer
    if writer.exists:
        return Millis(0)
    seen = writer.end_seen and not state.awaits_had
    return Millis(max(0, state.now - writer.lost_at)) if seen else UNKNOWN_MS


def is_abandoned(rules: ReplicationRules, state: State) -> bool:
    """Return whether the pool has had no leader for at least `rules.young_ms`.

    If a head node with a newer copy could lead, it would have taken over within that time.
    """
    writer = state.writer
    return not writer.exists and state.now >= writer.lost_at + rules.young_ms
