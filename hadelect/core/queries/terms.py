"""Says which terms a member believes, so that a wrong number cannot use up all terms."""

from hadelect.core.effects import Emit
from hadelect.core.frozen import replace
from hadelect.core.messages import PeerState
from hadelect.core.queries.peers import reaches
from hadelect.core.replication.versions import Replica
from hadelect.core.state import PeerView, State
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import NO_TERM, TERM_LEAP, Millis, Rules, Term, next_term

# 1. A member always believes its proven terms. These are the terms in its own record, the term that
#    it leads or follows, and the term of its copy. A leader is also believed about its own term.
# 2. A term that a peer only claims to know is believed up to TERM_LEAP above the proven terms. No
#    working member is that far behind. So a wrong number changes nothing, however often it is sent.
# 3. A member reports only the terms that it knows itself, and not those that peers claim to know.
# 4. Disbelief weakens no promise, because the record is always believed. A member that has lost its
#    record learns no term from a peer that it does not believe (`has_learned`).

# The least time between two log lines about the wrong terms of one peer.
QUIET_MS = Millis(10_000)


def proven_term(state: State) -> Term:
    """Return the highest term that this member has voted for, followed, led, or finds on its disk.

    The terms on disk include that of its copy of the state. So even if the record is lost, the
    member's next leadership gets a higher term than the copy. Otherwise new versions would look
    older than the copy.
    """
    record, mine = state.record, state.replica
    written = mine.version.term if mine and mine.version else NO_TERM
    agreed = record.config.term if record.config else NO_TERM
    return Term(max(record.term, record.led, state.term, written, agreed))


def led_term(state: State) -> Term:
    """Return the highest term in which the pool has had a leader, as far as this member knows."""
    return max(state.record.led, state.term)


def last_led(state: State) -> Term:
    """Return the highest term that any member has led, according to us and to our peers."""
    terms = [peer.peer_state.led for peer in state.peers if peer.peer_state]
    return max(led_term(state), *(term for term in terms if credible(state, term)), NO_TERM)


def credible(state: State, term: Term) -> bool:
    return term <= proven_term(state) + TERM_LEAP


def highest_credible_term(state: State, *terms: Term) -> Term:
    """Return the highest of the proven term and of those `terms` that are credible."""
    proven = proven_term(state)
    return Term(max(proven, *(term for term in terms if term <= proven + TERM_LEAP), NO_TERM))


def known_term(state: State) -> Term:
    """Return the highest term that this member knows itself, as it reports it to its peers."""
    named = [entry.leadership.term for entry in state.known]
    marked = state.record.mark.term if state.record.mark else NO_TERM
    return highest_credible_term(state, *named, marked, term_known_to(state.replica))


def term_known_to(copy: Replica | None) -> Term:
    """Return the highest term that the replication daemon knows of, or NO_TERM for none."""
    if copy is None:
        return NO_TERM
    return max(copy.known.term if copy.known else NO_TERM, copy.forgotten_term)


def with_term_warning(
    state: State, view: PeerView, peer_state: PeerState
) -> tuple[PeerView, tuple[Emit, ...]]:
    """Return `view` and a warning if the peer's term is not credible, or else no effect.

    The returned view remembers the warning, so that the warning is not repeated.
    """
    if credible(state, peer_state.known_term) or state.now - view.logged_refusal_at < QUIET_MS:
        return view, ()
    event = logged(Kind.TERM_NOT_BELIEVED, peer=view.name, term=peer_state.known_term)
    if view.logged_refusal == (words := str(event)):
        return view, ()
    warning = Emit(state.role, state.term, event, warning=True)
    return replace(view, logged_refusal=words, logged_refusal_at=state.now), (warning,)


def next_own_term(rules: Rules, state: State, now: Millis) -> Term:
    """Return the term in which this member would ask for votes now."""
    # A member that has started without a record also considers the peers that it does not reach any
    # more.
    terms = (
        peer.peer_state.known_term
        for peer in state.peers
        if peer.peer_state and (state.started_without_record or reaches(rules, peer, now))
    )
    return next_term(
        highest_credible_term(state, known_term(state), *terms), rules.term_offset(rules.me)
    )


def has_learned(rules: Rules, state: State, now: Millis) -> bool:
    """Return whether this member knows enough about past terms to vote.

    A member that found its record on disk always does. Any other member first needs the peers'
    reports: in mode none from each peer that it reaches, and in mode majority from a majority of
    the other members. In a new pool, which has never had a leader, the member itself counts towards
    that majority.
    """
    # The exception for a new pool lets it start while one member is down.
    if not state.started_without_record:
        return True
    if not rules.counts_votes:
        return all(peer.peer_state for peer in state.peers if reaches(rules, peer, now))
    # `state.peers` also includes `rules.guests`, whose reports do not count here.
    voters = [peer for peer in state.peers if peer.name in rules.voters]
    informed = [p for p in voters if p.peer_state and credible(state, p.peer_state.known_term)]
    if len(informed) >= len(voters) // 2 + 1:
        return True
    names = [rules.me, *(peer.name for peer in informed)]
    return rules.has_majority(names) and all(
        p.peer_state.never_saw_leader for p in informed if p.peer_state
    )
