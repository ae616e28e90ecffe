"""Lines of versions: which one is the newest, which members have it, and how ours continues it.

Law 1: the newest line wins by its place (term, then sequence), never by the member that has it.
Law 2: only a peer whose stream is up and that was heard lately counts as reachable.
Law 3: live files are kept aside unless the line that replaces them contains them.
"""

from collections.abc import Iterator

from hadelect.core.frozen import replace
from hadelect.core.replication.state import Peer, ReplicationRules, State
from hadelect.core.versions import ENDS_KEPT, Line, Version, conflicting, contains, newer
from hadelect.core.vocabulary import NO_TERM, Name, Term


def reachable(rules: ReplicationRules, state: State) -> Iterator[tuple[Peer, Line | None]]:
    """The reachable peers, each with its line."""
    for peer in state.peers:
        if peer.up and peer.advert and state.now - peer.heard_at < rules.silent_ms:
            yield peer, peer.advert.line


def unreachable(rules: ReplicationRules, state: State) -> tuple[tuple[Name, str], ...]:
    """The peers whose daemons ours cannot talk to, and why."""
    silent = "it does not answer"
    return tuple(
        [
            (peer.name, silent if peer.up else peer.trouble)
            for peer in state.peers
            if not peer.up or state.now - peer.heard_at >= rules.silent_ms
        ]
    )


def best(
    rules: ReplicationRules, state: State, without: tuple[Name, ...] = ()
) -> tuple[Line | None, Peer | None]:
    """The newest reachable line and the peer to fetch it from, preferably a leader.

    The peer is None if we hold that line intact.
    """
    line, holder = state.held, None
    for peer, theirs in reachable(rules, state):
        if theirs is None or peer.name in without or state.now < peer.avoid_until:
            continue
        mine = line.version if line else None
        mends = state.torn and holder is None and theirs == line
        if newer(theirs.version, mine) or mends:
            line, holder = theirs, peer
        elif holder and theirs == line and peer.advert and peer.advert.leads:
            holder = peer
    return line, holder


def received_version(state: State) -> Version | None:
    """The version that is fetched but not installed yet."""
    return state.received.version if state.received else None


def leader_of(rules: ReplicationRules, term: Term) -> Name | str:
    """The name of that term's leader, for messages."""
    return rules.leader_of(term) or "a former member"


def author_of(rules: ReplicationRules, line: Line | None, store: int) -> Term:
    """The term of the line if we wrote it, else NO_TERM.

    The store number decides: in an earlier HAD_LIST that term may have been another member's.
    """
    if line is None:
        return NO_TERM
    ours = line.store == store if line.store else rules.wrote(line.version)
    return line.version.term if ours else NO_TERM


def line_to_continue(rules: ReplicationRules, state: State, term: Term) -> Line | None:
    """The line that the next version of this term continues; almost always the held one.

    If our store was lost during a leadership, it is the peers' line of that term, so that no
    version number is used twice. If it was lost before and we have taken versions of that term
    since, only the numbering continues theirs. A start without state continues no line, so the
    peers keep their earlier state aside.
    """
    held = line = state.held
    if held is not None and state.began_empty:  # Within one term the numbering must go on.
        held = line = replace(held, ends=()) if held.version.term == term else None
    for _, theirs in reachable(rules, state):
        last = line.version if line else None
        if theirs is None or theirs.version.term != term:
            continue
        if newer(theirs.version, last) or conflicting(theirs.version, last):
            line = theirs
    known = state.known
    if known is not None and known.term == term and newer(known, line.version if line else None):
        same = line is not None and line.version.term == term
        line = Line(known, line.ends, line.store) if line and same else Line(known)
    if held is None or line is None or line.version == held.version:
        return line
    if held.version.term == term:
        return replace(held, version=line.version)
    # The live files continue `held`; only the number comes from the peers' line.
    return Line(line.version, (*held.ends, held.end)[-ENDS_KEPT:], held.store)


def continues(state: State, term: Term) -> bool:
    """Whether versions of this term may follow the held one: terms never decrease."""
    return state.held is None or state.held.version.term <= term


def reason_to_set_aside(state: State, line: Line) -> str:
    """Why the live files must be kept aside before `line` replaces them; empty if they need not."""
    mine = state.version
    if state.live.dirty:
        after = f"after {mine}" if mine else "before the first version"
        return f"it was written to {after}, and {line.version} does not have that"
    if not contains(line, state.held):
        return f"its line ended with {mine}, and {line.version} went on without that"
    return ""


def learn_version(state: State, version: Version | None) -> State:
    """Record a version that a peer or HAD has mentioned."""
    if not newer(version, state.known):
        return state
    return replace(state, known=version)
