"""Who has led, and whether somebody leads now: from our own HAD and from the peers' adverts."""

from hadelect.core.frozen import replace
from hadelect.core.replication import lines
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.records import FORMER_MEMBER, with_match
from hadelect.core.replication.state import Draft, ReplicationRules, State
from hadelect.core.versions import Version
from hadelect.core.vocabulary import NO_TERM, Millis, Term

# --- Who has led ---


def on_led(rules: ReplicationRules, state: Draft, term: Term) -> None:
    """Record a leadership of another member, or one of ours of which nothing is left here."""
    held = state.version.term if state.version else NO_TERM
    ours = rules.leads(term) and term <= max(state.terms.highest_own, held)
    if ours or term == state.provenance.term:
        return
    note_leader(rules, state, term)
    if term > state.terms.highest_foreign:
        state.terms = replace(state.terms, highest_foreign=term)
        if not state.leadership.exists:  # We missed its start, so we have not seen its end either.
            state.leadership = replace(state.leadership, end_seen=False)


def note_leader(rules: ReplicationRules, state: Draft, term: Term) -> None:
    leader = rules.leader_of(term) or FORMER_MEMBER
    if term > state.lag.match(leader).led:
        state.lag = with_match(state.lag, replace(state.lag.match(leader), led=term))


def on_mentioned(rules: ReplicationRules, state: Draft, term: Term) -> None:
    """A peer knows that somebody leads that term, or did.

    If it is ours, our own HAD may be about to say so.
    """
    terms = state.terms
    if not rules.leads(term):
        on_led(rules, state, term)
    elif term > terms.own_term_reported_by_peer:
        state.terms = replace(terms, own_term_reported_by_peer=term, reported_at=state.now)
    elif state.now >= terms.reported_at + rules.silent_ms:
        on_led(rules, state, terms.own_term_reported_by_peer)


def on_version_mentioned(rules: ReplicationRules, state: Draft, version: Version | None) -> None:
    """A peer or HAD knows of that version, so its term was led."""
    lines.learn_version(state, version)
    if version is not None and not rules.wrote(version):
        on_led(rules, state, version.term)


def others_led_since(state: State) -> bool:
    """Whether there was a leadership after the one that wrote the held version."""
    return state.version is not None and state.terms.highest_foreign > state.version.term


def last_known_to(advert: Advert) -> Term:
    """The last leadership that a peer knows of."""
    versions = (advert.known, advert.line.version if advert.line else None)
    return max(
        advert.leads, advert.highest_foreign, advert.wrote, *(one.term for one in versions if one)
    )


# --- Whether somebody leads ---


def update_leadership(state: Draft) -> None:
    """Update whether there is a leader, according to HAD or to the leader's own adverts.

    A leader behind a broken link may still lead. Only a HAD that knew it can tell when it ended.
    """
    other = state.had.update.leader is not None and not state.leads
    heard = any(peer.up and peer.advert and peer.advert.leads for peer in state.peers)
    exists, old = other or state.writes or heard, state.leadership
    if exists and not old.exists:
        state.leadership = replace(old, exists=True)
    elif old.exists and not exists:
        seen = state.had.named > NO_TERM and state.had.named >= state.terms.highest_foreign
        state.leadership = replace(old, exists=False, lost_at=state.now, end_seen=seen)


def adopt_end_of_leadership(
    rules: ReplicationRules, state: Draft, advert: Advert, late_ms: int
) -> None:
    """Adopt a peer's view if it saw the last leadership clearly longer than we did.

    The peer may not have seen it end.
    """
    ours = state.leadership
    if ours.exists or state.leads or advert.idle_ms >= UNKNOWN_MS:
        return
    if last_known_to(advert) < lines.last_term(state):
        return  # It speaks of an earlier one.
    at = Millis(state.now - advert.idle_ms - late_ms)
    if not ours.end_seen or at > ours.lost_at + rules.slow_beat_ms:
        state.leadership = replace(ours, lost_at=at, end_seen=advert.idle_ms > 0)


def ended_at(state: State) -> Millis:
    """The last instant at which a leader may have written; now, if we saw no end."""
    leadership = state.leadership
    return leadership.lost_at if leadership.end_seen and not leadership.exists else state.now


def idle_ms(state: State) -> Millis:
    """How long there has been no leader; sent in adverts."""
    leadership = state.leadership
    if leadership.exists:
        return Millis(0)
    seen = leadership.end_seen and not state.orphaned
    return Millis(max(0, state.now - leadership.lost_at)) if seen else UNKNOWN_MS


def is_abandoned(rules: ReplicationRules, state: State) -> bool:
    """Whether there has been no leader for so long that no member with a newer copy can lead."""
    leadership = state.leadership
    return not leadership.exists and state.now >= leadership.lost_at + rules.young_ms
