"""Who may be elected beside a misfit, which is a member with an incompatible configuration."""

import pytest

from hadelect.core.effects import Emit, EndLeadership
from hadelect.core.events import ControlleeChanged, PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.messages import Hello, PreVote, PreVoteReply, Report
from hadelect.core.queries.misfits import may_stay, might_lead, role_to_tell
from hadelect.core.texts import sentences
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
    LISTEN_MS,
    REFUSAL,
    ROUND,
    A,
    B,
    C,
    Member,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    sent,
)

NONE, MAJORITY = Arbitration.NONE, Arbitration.MAJORITY
WHY = "HAD_CONTROLLEE differs"


def misfit(name: Name, mode: Arbitration, role: Role, controllee: str = "SCHEDD") -> PeerRefused:
    identity = replace(rules_of(arbitration=mode).identity, controllee=controllee)
    return PeerRefused(name, WHY, Hello(identity, "0.9.0", "life", role))


@pytest.mark.parametrize(
    "ours, theirs, role, stands",
    [
        (NONE, NONE, Role.PASSIVE, False),  # The misfit could elect itself at any moment.
        (NONE, MAJORITY, Role.PASSIVE, True),  # The misfit needs two of three votes.
        (NONE, MAJORITY, Role.ELECTION, True),
        (NONE, MAJORITY, Role.LEADER, False),
        (MAJORITY, NONE, Role.PASSIVE, True),  # The misfit sees us, so it is no candidate.
        (MAJORITY, NONE, Role.ELECTION, False),
        (MAJORITY, NONE, Role.LEADER, False),
        (MAJORITY, MAJORITY, Role.LEADER, False),
        (MAJORITY, MAJORITY, Role.ELECTION, True),  # The misfit needs our voters.
    ],
)
def test_nobody_is_elected_beside_a_misfit_that_leads_or_could_be_elected_without_us(
    ours: Arbitration, theirs: Arbitration, role: Role, *, stands: bool
) -> None:
    member = Member(rules_of(A, ours))
    member.feed(misfit(B, theirs, role))
    member.hear(C, Report(peer_state()))
    asked = member.hear(C, PreVote(Millis(1), None, None, peer_state()))
    (reply,) = sent(asked, PreVoteReply, C)
    assert (reply.refusal is VoteDenial.INCOMPATIBLE) is not stands
    member.wait(LISTEN_MS)
    assert (member.role() is Role.ELECTION) is stands


def test_mode_none_elects_nobody_beside_a_majority_of_misfits_in_mode_majority() -> None:
    member = Member(rules_of(A, NONE))
    one, other = (misfit(name, MAJORITY, Role.PASSIVE, "NEGOTIATOR") for name in (B, C))
    assert "can take over" not in log_text(member.feed(one))
    assert f"no other head node can take over while {C} runs" in log_text(member.feed(other))
    member.wait(LISTEN_MS)
    assert member.role() is Role.PASSIVE


@pytest.mark.parametrize("mode", [NONE, MAJORITY])
def test_only_mode_none_waits_until_a_misfit_of_an_unknown_kind_is_gone(mode: Arbitration) -> None:
    """The misfit may speak another protocol, or may be a second HAD with the same name.

    It counts as gone when it has not called for as long as a refusal lasts.
    """
    beside_the_misfit = Role.PASSIVE if mode is NONE else Role.ELECTION
    member = Member(rules_of(A, mode))
    member.feed(PeerRefused(B, WHY))  # Its Hello could not be read.
    member.wait(REFUSAL // 2)
    assert member.role() is beside_the_misfit
    # It calls again, so the time begins anew.
    member.feed(PeerRefused(B, WHY, Hello(member.rules.identity, "0.9.0", "double", Role.LEADER)))
    effects = member.wait(REFUSAL - 1)
    assert member.role() is beside_the_misfit
    if mode is NONE:
        assert (
            sent(effects, Report, C)[-1].peer_state.unfit.text
            == f"{B} is incompatible, and might become a second leader: {WHY}"
        )
    member.wait(1 + ROUND)  # It checks once in a round whether it may stand.
    assert member.role() is Role.ELECTION


def test_a_leader_explains_which_misfit_would_block_a_failover() -> None:
    leader = leader_of(rules_of(A, NONE), B, C)
    leader.feed(misfit(C, NONE, Role.PASSIVE))
    explanation = explain(leader.rules, leader.state, leader.now)
    assert blocking_reason(Topic.MISFIT, peer=C) in explanation


@pytest.mark.parametrize(
    "ours, theirs, name, stays",
    [
        (NONE, MAJORITY, C, False),
        (NONE, NONE, C, True),
        (NONE, NONE, A, False),
        (MAJORITY, NONE, A, True),
    ],
)
def test_of_two_incompatible_leaders_mode_none_and_then_the_lower_priority_yields(
    ours: Arbitration, theirs: Arbitration, name: Name, *, stays: bool
) -> None:
    leader = leader_of(rules_of(B, ours), A, C)
    assert not of_type(leader.feed(misfit(name, theirs, Role.PASSIVE)), EndLeadership)
    effects = leader.feed(misfit(name, theirs, Role.LEADER))
    assert (leader.role() is Role.LEADER) is stays
    assert bool(of_type(effects, EndLeadership)) is not stays
    assert ("also leads, with an incompatible configuration" in log_text(effects)) is not stays


@pytest.mark.parametrize(
    ("sender", "theirs", "senior"),
    [
        (A, (A, B, C), True),
        (A, (B, A, C), True),  # The lists disagree, so the smaller name wins.
        (C, (C, B, A), False),
        (A, (A, C), True),  # Only our list has both members.
        (C, (C, A), False),
    ],
)
def test_two_leaders_are_ranked_although_their_lists_differ(
    sender: Name, theirs: tuple[Name, ...], *, senior: bool
) -> None:
    identity = replace(rules_of().identity, members=theirs)
    assert may_stay(rules_of(B), sender, identity) is senior


def test_exactly_one_leader_stays_if_the_lists_spell_the_names_differently() -> None:
    theirs = tuple(Name(name.replace("cm", "node")) for name in (A, B, C))
    ours = rules_of(B)
    spelled = replace(ours.identity, members=theirs)
    other = replace(ours, me=theirs[0], identity=spelled)
    assert may_stay(ours, A, spelled) is not may_stay(other, theirs[1], ours.identity)


def test_a_refused_peer_is_tried_again_within_a_lease() -> None:
    """A member that has just started must learn of a misfit before it may vote."""
    rules = rules_of()
    assert rules.retry_refused_ms < rules.lease_ms
    assert replace(rules, lease_ms=Millis(60_000)).retry_refused_ms == 5000


def test_a_leader_that_is_refused_as_a_clone_warns_and_stays() -> None:
    leader = leader_of(rules_of(B), A, C)
    hello = Hello(leader.rules.identity, "1", "x", Role.LEADER, double=True)
    assert of_type(leader.feed(PeerRefused(A, WHY, hello)), Emit)[0].warning
    assert leader.role() is Role.LEADER


def test_a_former_leader_calls_itself_a_candidate_until_its_scheduler_is_dead() -> None:
    member = leader_of(rules_of(B, NONE), A, C)
    assert role_to_tell(member.state) is Role.LEADER
    member.feed(misfit(A, NONE, Role.LEADER))
    assert (member.role(), role_to_tell(member.state)) == (Role.PASSIVE, Role.ELECTION)
    ended = ControlleeChanged(Term(member.state.term), ControlleeState.STOPPED, asked=True)
    member.feed(ended)
    assert role_to_tell(member.state) is Role.PASSIVE


def test_a_leader_with_another_list_might_lead_beside_us() -> None:
    """If HAD_LIST is changed on only some members, there can be two majorities."""
    others = rules_of(members=(A, B)).identity
    assert might_lead(rules_of(), Hello(others, "0.9.0", "x", role=Role.LEADER))
    assert not might_lead(rules_of(), Hello(others, "0.9.0", "x", role=Role.PASSIVE))


# --- A peer whose release is too old ---


def too_old(name: Name, mode: Arbitration, role: Role) -> PeerRefused:
    hello = Hello(rules_of(arbitration=mode).identity, "0.7.0", "life", role)
    return PeerRefused(name, "it is too old", hello)


@pytest.mark.parametrize(
    ("version", "is_refused"),
    [
        *((version, True) for version in ("0.1.0", "0.7.0", "0.7.0.dev202701030129+g48b08b3")),
        *((version, False) for version in ("0.8.0.dev202701061200+ge181283", "0.10.0", "1.0.0")),
    ],
)
def test_only_a_release_before_0_8_0_is_refused(version: str, *, is_refused: bool) -> None:
    ours = Hello(rules_of().identity, "0.9.0", "life")
    said = sentences.misfit(ours, replace(ours, version=version))
    advice = f"it runs hadelect {version}, which is too old; upgrade it to 0.8.0 first"
    assert said == (advice if is_refused else "")


@pytest.mark.parametrize("role", [Role.PRE, Role.PASSIVE, Role.LEADER])
def test_in_mode_none_nobody_is_elected_while_an_old_release_answers(role: Role) -> None:
    member = Member(rules_of(A, NONE))
    member.feed(too_old(B, NONE, role))
    member.wait(LISTEN_MS)
    assert member.role() is Role.PASSIVE


def test_in_mode_none_even_the_primary_yields_to_a_leader_with_an_old_release() -> None:
    leader = leader_of(rules_of(A, NONE), B, C)
    assert of_type(leader.feed(too_old(C, NONE, Role.LEADER)), EndLeadership)
    assert leader.role() is Role.PASSIVE


@pytest.mark.parametrize(
    ("mode", "role", "resigns"),
    [
        (NONE, Role.ELECTION, True),
        (NONE, Role.PASSIVE, False),  # It may be drained, or lack a copy.
        (MAJORITY, Role.ELECTION, False),
    ],
)
def test_a_leader_resigns_before_an_old_release_can_elect_itself(
    mode: Arbitration, role: Role, *, resigns: bool
) -> None:
    leader = leader_of(rules_of(A, mode), B, C)
    effects = leader.feed(too_old(C, mode, role))
    assert (leader.state.leaving is not None) is resigns
    assert (f"{C} is about to lead" in log_text(effects)) is resigns


def test_a_leader_stays_beside_a_candidate_that_refuses_it_too() -> None:
    leader = leader_of(rules_of(A, NONE), B, C)
    leader.feed(misfit(C, NONE, Role.ELECTION))
    assert (leader.role(), leader.state.leaving) == (Role.LEADER, None)
