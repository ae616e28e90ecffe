"""These functions find the newest version of the state, the head node that has it, and the version
that our next one must follow.

A lineage is a version together with its ancestry.

1. The version with the highest term and sequence is the newest. It does not matter which head node
   has it.
2. A peer is reachable only if its stream is open, and it has sent a message within `silent_ms`.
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
    """Yield each peer that is connected and has sent its status within `rules.silent_ms`, together
    with the version that the peer has (or None).
    """
    for peer in state.peers:
        if peer.up and peer.advert and state.now - peer.heard_at < rules.silent_ms:
            yield peer, peer.advert.lineage


def unreachable(rules: ReplicationRules, state: State) -> tuple[tuple[Name, str], ...]:
    """Return the name of each head node whose replication daemon is not connected or is silent,
    together with the reason.
    """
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
    """Return the newest version that is here or on a reachable peer, and the peer to fetch it from.

    The version is None if there is none. The peer is None if no fetch is needed or possible. If
    several peers have the version, the leader is preferred. Peers in `without` are ignored, and so
    are peers from which a fetch has just failed.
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
    """Return the version that is fetched but not installed yet, or None if there is none."""
    return state.received.version if state.received else None


def leader_of(rules: ReplicationRules, term: Term) -> Name | str:
    """Return the name of the head node that led `term`, or "a former member", for use in a
    message.
    """
    return rules.leader_of(term) or "a former member"


def has_heard_all(rules: ReplicationRules, state: State) -> bool:
    """Return whether the wait for the peers after this daemon's start is over: every peer has
    reported its version, or 5 s (`rules.young_ms`) have passed.
    """
    waited = state.now >= state.began + rules.young_ms
    return waited or all(peer.advert is not None for peer in state.peers)


def lineage_to_continue(rules: ReplicationRules, state: State, term: Term) -> Lineage | None:
    """Return the parent of the next version that this head node records in `term`. That is normally
    the held version, or None if there is none.

    If this head node has lost versions of `term` that its peers still know, the result has the
    highest version number that they know. So no number is used twice.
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
    # The live files continue `held`, so only the number comes from the peers' version.
    return replace(held, version=lineage.version, ends=(*held.ends, held.end)[-ENDS_KEPT:])


def may_write(state: State, term: Term) -> bool:
    """Return whether this head node may take versions in `term`. It may not if it already has a
    version of a higher term.
    """
    return state.held is None or state.held.version.term <= term


def origin_to_continue(state: State) -> Origin | None:
    """Return the origin (the id of the state) that the next version taken here must carry, or None
    if no id is known.

    That is the origin of the previous version. If there is none, it is the id under which HAD has
    started the scheduler.
    """
    mark = state.had.update.mark
    if state.held is not None and state.held.origin is not None:
        return state.held.origin
    return Origin(mark.state_id) if state.writes and mark and mark.names_state else None


def learn_version(state: Draft, version: Version | None) -> None:
    """Record `version` as the newest version that is known to exist, unless a newer one is
    known.
    """
    if newer(version, state.known):
        state.known = version
