"""Finds the newest version, the head node that has it, and the parent of our next version.

The newest version is the one with the highest number. After a split in mode none, that version need
not have the latest writes, which then become a saved copy:

- The leader that stays keeps its own state, even if only the other leader's scheduler has run.
- A head node with a full disk may still have a lower version with writes of the other side.
- If the leader dies right after the split, the next leader may take the other side's version. It
  then loses more than the lag has shown, and reports that loss.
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
    """Yield each peer that is connected and not silent, together with the peer's version."""
    for peer in state.peers:
        if peer.up and peer.advert and state.now - peer.heard_at < rules.silent_ms:
            yield peer, peer.advert.lineage


def unreachable(rules: ReplicationRules, state: State) -> tuple[tuple[Name, str], ...]:
    """Return each peer that is not connected or is silent, together with the reason."""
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

    The peer is None if no fetch is needed or possible. The leader is preferred to other peers.
    Peers in `without` are ignored, and so are peers from which a fetch has just failed.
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
    return state.received.version if state.received else None


def leader_of(rules: ReplicationRules, term: Term) -> Name | str:
    return rules.leader_of(term) or "a former member"


def has_heard_all(rules: ReplicationRules, state: State) -> bool:
    """Return whether our wait for the peers' first adverts after the daemon's start is over."""
    waited = state.now >= state.began + rules.young_ms
    return waited or all(peer.advert is not None for peer in state.peers)


def lineage_to_continue(rules: ReplicationRules, state: State, term: Term) -> Lineage | None:
    """Return the parent of our next version in `term`, which is normally the held version.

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
    """Return False if the held version's term is above `term`, because terms must never fall."""
    return state.held is None or state.held.version.term <= term


def origin_to_continue(state: State) -> Origin | None:
    """Return the origin that our next version must carry, or None if no state id is known."""
    mark = state.had.update.mark
    if state.held is not None and state.held.origin is not None:
        return state.held.origin
    return Origin(mark.state_id) if state.writes and mark and mark.names_state else None


def learn_version(state: Draft, version: Version | None) -> None:
    if newer(version, state.known):
        state.known = version
