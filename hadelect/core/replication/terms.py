"""These functions track in which terms a scheduler was started, and whether one may write now.

Our own HAD knows the starts from the voters' state mark (core/scheduler/marks.py). Adverts and
versions are
evidence, too: they matter where the members have lost their records.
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
    """Record that a scheduler may have run in that term."""
    if term in {NO_TERM, state.terms.unstarted}:
        return
    leader = rules.leader_of(term) or FORMER_MEMBER
    if term > state.lag.match(leader).led:
        state.lag = with_match(state.lag, replace(state.lag.match(leader), led=term))
    if term > state.terms.last_start:
        state.terms = replace(state.terms, last_start=term)
        if term > state.had.named and term != state.provenance.term:  # We have not seen its end.
            state.writer = replace(state.writer, end_seen=False)


def on_leader_update(rules: ReplicationRules, state: Draft, before: LeaderUpdate) -> None:
    """Take over what HAD says about starts. `before` is its previous update."""
    update, terms = state.had.update, state.terms
    unstarted = terms.unstarted
    if update.leads:
        unstarted = NO_TERM if update.started else update.term
    state.terms = Terms(terms.last_start, unstarted, max(terms.planned_end, update.planned_end))
    if update.started or update.mark is None:
        on_started(rules, state, update.term)
    if update.mark is not None and update.mark != before.mark:
        on_started(rules, state, update.mark.term)


def on_advert(rules: ReplicationRules, state: Draft, advert: Advert) -> None:
    """Learn of the starts that a peer knows of.

    A peer may take an election for a start. So it is not believed about our own terms, unless it
    names a version.
    """
    on_version_mentioned(rules, state, advert.lineage.version if advert.lineage else None)
    on_version_mentioned(rules, state, advert.known)
    on_started(rules, state, max(advert.leads, advert.wrote))
    if not rules.leads(advert.highest_foreign):
        on_started(rules, state, advert.highest_foreign)


def on_version_mentioned(rules: ReplicationRules, state: Draft, version: Version | None) -> None:
    """Note that a peer or HAD knows of that version, so a scheduler was started in its term."""
    if version is not None:
        lineages.learn_version(state, version)
        on_started(rules, state, version.term)


def foreign_term(state: State) -> Term:
    """Return the term of the last start, unless our live files have what was written in it."""
    last = state.terms.last_start
    return NO_TERM if last == state.provenance.term else last


def others_led_since(state: State) -> bool:
    """Return whether a scheduler ran elsewhere in a later term than that of the held version."""
    return state.version is not None and foreign_term(state) > state.version.term


# --- Whether somebody leads ---


def update_writer(state: Draft) -> None:
    """Update whether there is a leader, according to HAD or to the leader's own adverts.

    A leader behind a broken link may still lead. Only a HAD that knew it can tell when it ended.
    """
    other = state.had.update.leader is not None and not state.leads
    heard = any(peer.up and peer.advert and peer.advert.leads for peer in state.peers)
    exists, old = other or state.writes or heard, state.writer
    if exists and not old.exists:
        state.writer = replace(old, exists=True)
    elif old.exists and not exists:
        seen = state.had.named > NO_TERM and state.had.named >= state.terms.last_start
        state.writer = replace(old, exists=False, lost_at=state.now, end_seen=seen)


def ended_at(state: State) -> Millis:
    """Return the last instant at which a leader may have written. If we saw no end, that is now."""
    writer = state.writer
    return writer.lost_at if writer.end_seen and not writer.exists else state.now


def idle_ms(state: State) -> Millis:
    """Return for how long there has been no leader, as our adverts say it."""
    writer = state.writer
    if writer.exists:
        return Millis(0)
    seen = writer.end_seen and not state.awaits_had
    return Millis(max(0, state.now - writer.lost_at)) if seen else UNKNOWN_MS


def is_abandoned(rules: ReplicationRules, state: State) -> bool:
    """Return whether nobody has led for so long that no member with a newer copy can lead."""
    writer = state.writer
    return not writer.exists and state.now >= writer.lost_at + rules.young_ms
