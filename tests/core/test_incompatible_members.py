"""Members that are there and incompatible: who may be elected beside them, and who yields."""

import pytest

from hadelect.core.effects import Emit, EndLeadership
from hadelect.core.events import ControlleeChanged, PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.messages import Hello, PreVote, PreVoteReply, Report
from hadelect.core.queries.misfits import may_stay, might_lead, role_to_tell
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import Topic, blocking_reason
from hadelect.core.vocabulary import (
    Arbitration,
    ControlleeState,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import (
    LISTEN,
    A,
    B,
    C,
    Member,
    leader_of,
    of,
    peer_state,
    reasons,
    rules_of,
    sent,
)

NONE, MAJORITY = Arbitration.NONE, Arbitration.MAJORITY
WHY = "HAD_CONTROLLEE differs"


def misfit(name: Name, mode: Arbitration, role: Role, controllee: str = "SCHEDD") -> PeerRefused:
    identity = replace(rules_of(arbitration=mode).identity, controllee=controllee)
    return PeerRefused(name, WHY, Hello(identity, "0.1.0", "life", role))


@pytest.mark.parametrize(
    "ours, theirs, role, stands",
    [
        (NONE, NONE, Role.PASSIVE, False),  # Alone it could lead at any moment.
        (NONE, MAJORITY, Role.PASSIVE, True),  # It needs two of three.
        (NONE, MAJORITY, Role.ELECTION, True),
        (NONE, MAJORITY, Role.LEADER, False),
        (MAJORITY, NONE, Role.PASSIVE, True),  # It sees us and does not stand.
        (MAJORITY, NONE, Role.ELECTION, False),
        (MAJORITY, NONE, Role.LEADER, False),
        (MAJORITY, MAJORITY, Role.LEADER, False),
        (MAJORITY, MAJORITY, Role.ELECTION, True),  # It needs our voters.
    ],
)
def test_who_stands_beside_a_misfit(
    ours: Arbitration, theirs: Arbitration, role: Role, *, stands: bool
) -> None:
    """Nobody, if it leads or could be elected without us; and nobody is granted a vote then."""
    member = Member(rules_of(A, ours))
    member.feed(misfit(B, theirs, role))
    member.hear(C, Report(peer_state()))
    asked = member.hear(C, PreVote(Millis(1), None, None, peer_state()))
    (reply,) = sent(asked, PreVoteReply, C)
    assert (reply.refusal is VoteDenial.INCOMPATIBLE) is not stands
    member.wait(LISTEN)
    assert (member.role() is Role.ELECTION) is stands


def test_mode_none_misfits_that_are_a_majority_could_lead() -> None:
    """Two of three in mode majority elect one of them, whoever leads now."""
    member = Member(rules_of(A, NONE))
    one, other = (misfit(name, MAJORITY, Role.PASSIVE, "NEGOTIATOR") for name in (B, C))
    assert "can take over" not in reasons(member.feed(one))
    assert f"no other head node can take over while {C} runs" in reasons(member.feed(other))
    member.wait(LISTEN)
    assert member.role() is Role.PASSIVE


@pytest.mark.parametrize("mode", [NONE, MAJORITY])
def test_a_misfit_of_which_nothing_is_known(mode: Arbitration) -> None:
    """Two HADs of one name, another protocol: mode none waits until it is gone for long enough."""
    member = Member(rules_of(A, mode))
    member.feed(PeerRefused(B, WHY))
    member.wait(9000)
    assert member.role() is (Role.PASSIVE if mode is NONE else Role.ELECTION)
    member.feed(PeerRefused(B, WHY, Hello(member.rules.identity, "0.1.0", "double", Role.LEADER)))
    told = member.wait(17_900)
    assert member.role() is (Role.PASSIVE if mode is NONE else Role.ELECTION)
    if mode is NONE:
        assert (
            sent(told, Report, C)[-1].peer_state.unfit.text
            == f"{B} is incompatible, and might become a second leader: {WHY}"
        )
    member.wait(700)
    assert member.role() is Role.ELECTION


def test_a_leader_explains_who_holds_failover_back() -> None:
    """Before it is needed: a misfit that might lead alone."""
    leader = leader_of(rules_of(A, NONE), B, C)
    leader.feed(misfit(C, NONE, Role.PASSIVE))
    told = explain(leader.rules, leader.state, leader.now)
    assert blocking_reason(Topic.MISFIT, peer=C) in told


@pytest.mark.parametrize(
    "ours, theirs, name, stays",
    [
        (NONE, MAJORITY, C, False),
        (NONE, NONE, C, True),
        (NONE, NONE, A, False),
        (MAJORITY, NONE, A, True),
    ],
)
def test_two_leaders_that_refuse_each_other(
    ours: Arbitration, theirs: Arbitration, name: Name, *, stays: bool
) -> None:
    """A partition heals: mode none yields to mode majority, else the junior one to the senior."""
    leader = leader_of(rules_of(B, ours), A, C)
    assert not of(leader.feed(misfit(name, theirs, Role.PASSIVE)), EndLeadership)
    told = leader.feed(misfit(name, theirs, Role.LEADER))
    assert (leader.role() is Role.LEADER) is stays
    assert bool(of(told, EndLeadership)) is not stays
    assert ("also leads, with an incompatible configuration" in reasons(told)) is not stays


@pytest.mark.parametrize(
    ("sender", "theirs", "senior"),
    [
        (A, (A, B, C), True),
        (A, (B, A, C), True),  # The smaller name.
        (C, (C, B, A), False),
        (A, (A, C), True),  # Ours has both.
        (C, (C, A), False),
    ],
)
def test_who_is_senior_if_the_lists_differ(
    sender: Name, theirs: tuple[Name, ...], *, senior: bool
) -> None:
    """Both come to the same answer."""
    identity = replace(rules_of().identity, members=theirs)
    assert may_stay(rules_of(B), sender, identity) is senior


def test_lists_that_spell_the_names_differently() -> None:
    """Neither finds itself in the other's: one of the two yields, whichever is asked."""
    theirs = tuple(Name(name.replace("cm", "node")) for name in (A, B, C))
    ours = rules_of(B)
    spelled = replace(ours.identity, members=theirs)
    other = replace(ours, me=theirs[0], identity=spelled)
    assert may_stay(ours, A, spelled) is not may_stay(other, theirs[1], ours.identity)


def test_what_a_misfit_says_is_renewed_within_a_promise() -> None:
    """Who has just joined the others knows what it is before its own silence has ended."""
    rules = rules_of()
    assert rules.retry_refused_ms < rules.lease_ms
    assert replace(rules, lease_ms=Millis(60_000)).retry_refused_ms == 5000


def test_a_leader_that_is_refused_as_a_double_goes_on_by_its_votes() -> None:
    leader = leader_of(rules_of(B), A, C)
    hello = Hello(leader.rules.identity, "1", "x", Role.LEADER, double=True)
    assert of(leader.feed(PeerRefused(A, WHY, hello)), Emit)[0].warning
    assert leader.role() is Role.LEADER


def test_who_has_a_tree_does_not_say_that_it_is_idle() -> None:
    """An ex-leader counts as one that stands until its tree is verified dead."""
    member = leader_of(rules_of(B, NONE), A, C)
    assert role_to_tell(member.state) is Role.LEADER
    member.feed(misfit(A, NONE, Role.LEADER))
    assert (member.role(), role_to_tell(member.state)) == (Role.PASSIVE, Role.ELECTION)
    ended = ControlleeChanged(Term(member.state.term), ControlleeState.STOPPED, asked=True)
    member.feed(ended)
    assert role_to_tell(member.state) is Role.PASSIVE


def test_a_leader_with_another_list_might_lead_beside_us() -> None:
    """Mode majority, too: half a change of the list by hand makes two majorities."""
    others = rules_of(members=(A, B)).identity
    assert might_lead(rules_of(), Hello(others, "0.1.0", "x", role=Role.LEADER))
    assert not might_lead(rules_of(), Hello(others, "0.1.0", "x", role=Role.PASSIVE))
