"""These functions find the newest line of versions, who has it, and how ours continues it.

1. The newest line wins by its place (term, then sequence), never by the member that has it.
2. Only a peer whose stream is up and that was heard lately counts as reachable.
"""

from collections.abc import Iterator

from hadelect.core.frozen import replace
from hadelect.core.replication.state import Draft, Peer, ReplicationRules, State
from hadelect.core.replication.versions import (
    ENDS_KEPT,
    Lineage,
    Origin,
    Version,
    conflicting,
    newer,
)
from hadelect.core.vocabulary import Name, Term


def reachable(rules: ReplicationRules, state: State) -> Iterator[tuple[Peer, Lineage | None]]:
    """Yield each reachable peer together with its line."""
    for peer in state.peers:
        if peer.up and peer.advert and state.now - peer.heard_at < rules.silent_ms:
            yield peer, peer.advert.lineage


def unreachable(rules: ReplicationRules, state: State) -> tuple[tuple[Name, str], ...]:
    """Return the peers whose daemons ours cannot talk to, each with the reason."""
    silent = "it does not answer"
    return tuple(
        [
            (peer.name, silent if peer.up else peer.trouble)
            for peer in state.peers
            if not peer.up or state.now - peer.heard_at >= rules.silent_ms
        ]
    )


def newest_reachable(
    rules: ReplicationRules, state: State, without: tuple[Name, ...] = ()
) -> tuple[Lineage | None, Peer | None]:
    """Return the newest reachable line and the peer to fetch it from, preferably a leader.

    The peer is None if we hold that line intact.
    """
    lineage, holder = state.held, None
    for peer, theirs in reachable(rules, state):
        if theirs is None or peer.name in without or state.now < peer.avoid_until:
            continue
        mine = lineage.version if lineage else None
        mends = state.held_is_damaged and holder is None and theirs == lineage
        if newer(theirs.version, mine) or mends:
            lineage, holder = theirs, peer
        elif holder and theirs == lineage and peer.advert and peer.advert.leads:
            holder = peer
    return lineage, holder


def received_version(state: State) -> Version | None:
    """Return the version that is fetched but not installed yet."""
    return state.received.version if state.received else None


def leader_of(rules: ReplicationRules, term: Term) -> Name | str:
    """Return the name of that term's leader, for messages."""
    return rules.leader_of(term) or "a former member"


def has_heard_all(rules: ReplicationRules, state: State) -> bool:
    """Return whether every peer has named its version, or has had the time to do so."""
    waited = state.now >= state.began + rules.young_ms
    return waited or all(peer.advert is not None for peer in state.peers)


def lineage_to_continue(rules: ReplicationRules, state: State, term: Term) -> Lineage | None:
    """Return the line that the next version of this term continues.

    That is almost always the held line.

    If our store was lost during a leadership, it is the peers' line of that term, so that no
    version number is used twice. If it was lost before and we have taken versions of that term
    since, only the numbering continues theirs.
    """
    held = lineage = state.held
    for _, theirs in reachable(rules, state):
        last = lineage.version if lineage else None
        if theirs is None or theirs.version.term != term:
            continue
        if newer(theirs.version, last) or conflicting(theirs.version, last):
            lineage = theirs
    known = state.known
    if (
        known is not None
        and known.term == term
        and newer(known, lineage.version if lineage else None)
    ):
        same = lineage is not None and lineage.version.term == term
        lineage = replace(lineage, version=known) if lineage and same else Lineage(known)
    if held is None or lineage is None or lineage.version == held.version:
        return lineage
    if held.version.term == term:
        return replace(held, version=lineage.version)
    # The live files continue `held`; only the number comes from the peers' line.
    return replace(held, version=lineage.version, ends=(*held.ends, held.end)[-ENDS_KEPT:])


def may_write(state: State, term: Term) -> bool:
    """Return whether versions of this term may follow the held one. Terms never decrease."""
    return state.held is None or state.held.version.term <= term


def origin_to_continue(state: State) -> Origin | None:
    """Return the origin of our next version: that of the held one, or that of our own mark."""
    mark = state.had.update.mark
    if state.held is not None and state.held.origin is not None:
        return state.held.origin
    return Origin(mark.state_id) if state.writes and mark and mark.names_state else None


def learn_version(state: Draft, version: Version | None) -> None:
    if newer(version, state.known):
        state.known = version
