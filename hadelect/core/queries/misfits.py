"""Judges incompatible peers, which are alive but have other settings, and clones."""

from hadelect.core.messages import Hello
from hadelect.core.queries.peers import leads, reached
from hadelect.core.queries.terms import led_term
from hadelect.core.releases import release_refusal
from hadelect.core.state import PeerView, State
from hadelect.core.texts.sentences import may_belong_elsewhere
from hadelect.core.vocabulary import (
    CALL_MS,
    NO_TERM,
    Arbitration,
    ControlleeState,
    Identity,
    Millis,
    Name,
    Role,
    Rules,
)

# With an incompatible peer (a "misfit" in some names), we exchange only Hellos. Such a peer could
# run a scheduler beside ours, and no vote or Alive would show that. So these rules apply:
#
# 1. In mode none, no member becomes a candidate or votes while an incompatible peer leads, or could
#    be elected without us. An incompatible peer that is in mode none, too, can always be elected
#    without us. Incompatible peers in mode majority can if they are a majority of the list.
# 2. In modes majority and lock, no member becomes a candidate or votes while an incompatible peer
#    leads, or while one in another mode is a candidate. A candidate in our own mode is no danger,
#    because it needs voters that are bound by a promise to us.
# 3. When two leaders that are incompatible meet, one of them yields (`yields_to`).
# 4. A peer whose release is too old does not refuse us, and so knows none of these rules. In mode
#    none, our leader resigns as soon as that peer is a candidate (election/resign.py).
#
# An incompatible peer's last Hello is at most `retry_refused_ms` old, which is less than a lease.
# So a member that has just joined us learns that peer's role before its wait at the start is over.


def role_to_tell(state: State) -> Role:
    """Return the role that this member announces in its Hello.

    A former leader whose scheduler is not yet dead announces ELECTION, so that incompatible peers
    do not take it for harmless.
    """
    if state.role is Role.LEADER or state.controllee.state is ControlleeState.STOPPED:
        return state.role
    return Role.ELECTION


def blocking_misfits(rules: Rules, state: State) -> tuple[PeerView, ...]:
    """Return the incompatible peers that might run a scheduler, and so forbid an election here."""
    if rules.elects_itself:
        return ()
    stands_ms = rules.refused_ms + rules.lease_ms
    there = tuple(
        [p for p in state.peers if p.refused_because and state.now - p.refused_at < stands_ms]
    )
    if not rules.counts_votes and len(there) >= rules.majority:
        return there
    return tuple([peer for peer in there if might_lead(rules, peer.misfit)])


def incompatibility_in_words(rules: Rules, state: State) -> str:
    """Return why an incompatible or unlisted peer forbids an election here."""
    for peer in blocking_misfits(rules, state):
        return (
            f"{peer.name} is incompatible, and might become a second leader: {peer.refused_because}"
        )
    for peer in state.peers:
        if peer.name in rules.guests and leads(rules, peer, state.now):
            return (
                f"{peer.name} leads; this member's configuration file names it, but the agreed"
                " list of members that is stored here does not"
            )
    return ""


def might_lead(rules: Rules, misfit: Hello | None) -> bool:
    """Return whether the incompatible peer with this Hello might lead, by rules 1 and 2 above."""
    if misfit is None or misfit.identity == rules.identity:
        # The peer was refused for its name, protocol or release, so it may not obey these rules.
        return not rules.counts_votes
    if rules.counts_votes and misfit.identity.arbitration is rules.identity.arbitration:
        return misfit.role is Role.LEADER
    if rules.counts_votes:
        return misfit.role in (Role.ELECTION, Role.LEADER)
    return misfit.identity.arbitration is Arbitration.NONE or misfit.role is Role.LEADER


def misfit_leaders(rules: Rules, state: State, now: Millis) -> list[Name]:
    """Return the incompatible peers whose recent Hello says that they lead."""
    return [
        peer.name
        for peer in state.peers
        if (hello := last_hello(rules, peer, now)) and hello.role is Role.LEADER
    ]


def last_hello(rules: Rules, peer: PeerView, now: Millis) -> Hello | None:
    """Return the last Hello of an incompatible peer, or None unless we have refused it recently."""
    is_there = peer.refused_because and now - peer.refused_at < rules.lease_ms + CALL_MS
    return peer.misfit if is_there else None


def clone_refusal(rules: Rules, state: State) -> str:
    """Return why this member must run no scheduler because another HAD may use its name.

    That happens if the machine was cloned. It matters only if this member would lead without votes,
    as in a pause, because then no voter can choose between the two machines.
    """
    # If a peer reports the second HAD, the reason lasts for a lease and CALL_MS after that report,
    # because the other daemon may not know of the conflict yet.
    if state.may_be_clone:
        return (
            "another HAD with this member's name may run the scheduler: stop HAD on the wrong"
            " machine; if this machine is the right one, then restart HAD here"
        )
    for peer in state.peers if rules.holds else ():
        is_recent = state.now - peer.refused_at < rules.lease_ms + CALL_MS
        if peer.misfit and peer.misfit.double and is_recent:
            return (
                f"{peer.name} is connected to another HAD with this member's name: stop HAD on the"
                " wrong machine"
            )
    return ""


def is_calling(rules: Rules, peer: PeerView, now: Millis) -> bool:
    """Return whether a second machine has recently tried to connect under this peer's name."""
    return peer.twin is not None and now - peer.twin.at < rules.lease_ms + CALL_MS


def unverified_peer(rules: Rules, state: State) -> str:
    """Return why this member must not lead because the TLS handshake with a peer fails.

    There is such a reason only in mode none, on a member that has never known a leader and reaches
    no majority. That member might have a wrong certificate, and would start a second scheduler.
    """
    # A member that has ever been part of the pool is not held back. Otherwise one wrong certificate
    # would prevent every failover.
    if rules.counts_votes or state.record.config is not None or led_term(state) != NO_TERM:
        return ""
    if rules.has_majority((rules.me, *reached(rules, state, state.now))):
        return ""
    for peer in state.peers:
        if peer.unverified_because and state.now - peer.unverified_at < rules.lease_ms + CALL_MS:
            return may_belong_elsewhere(peer.name, peer.unverified_because)
    return ""


# When leaders of two modes meet, the one whose mode comes first here stays.
STAYS_FIRST = (Arbitration.MAJORITY, Arbitration.LOCK, Arbitration.NONE)


def yields_to(rules: Rules, sender: Name, rival: Hello) -> bool:
    """Return whether this leader must step down for `sender`, an incompatible leader."""
    ours, theirs = rules.identity, rival.identity
    if not rules.counts_votes and release_refusal(rival.version):
        return True
    if rules.counts_votes and theirs.pool != ours.pool and rules.me not in theirs.voters:
        return False  # That machine has moved to another pool.
    if theirs.arbitration is not ours.arbitration:
        return STAYS_FIRST.index(theirs.arbitration) < STAYS_FIRST.index(ours.arbitration)
    return may_stay(rules, sender, theirs)


def may_stay(rules: Rules, sender: Name, theirs: Identity) -> bool:
    """Return whether `sender`, an incompatible peer that leads, has a higher priority than we have.

    If the two HAD_LISTs contradict each other, the alphabetical order decides, so that both members
    choose the same winner.
    """
    # If the other list spells both names differently, the member whose list sorts first wins. If
    # the two lists order us differently, the name that sorts first wins.
    if sender not in theirs.members and rules.me not in theirs.members:
        return theirs.members < rules.identity.members
    here = rules.position(sender) < rules.position(rules.me)
    if {sender, rules.me} <= set(theirs.members):
        there = theirs.members.index(sender) < theirs.members.index(rules.me)
        return here if here is there else sender < rules.me
    return here
