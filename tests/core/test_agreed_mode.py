"""The members agree on HAD_ARBITRATION, so one member's configuration file cannot change it."""

import pytest

from hadelect.core.effects import Answer, Record
from hadelect.core.events import ForcePool, PeerRefused, Persisted
from hadelect.core.frozen import replace
from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.messages import AliveAck, Hello, PreVote, PreVoteReply, Report
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.misfits import yields_to
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import (
    LONGEST_LEASE_MS,
    NO_MODE,
    Arbitration,
    Millis,
    Role,
    VoteDenial,
)
from tests.core.member import REPORT, A, B, C, Member, of_type, peer_state, rules_of, sent
from tests.core.pool_changes import config_of

NONE, MAJORITY, LOCK = Arbitration.NONE, Arbitration.MAJORITY, Arbitration.LOCK
CONFIG = config_of(A, B, C)


def restarted(new, old):
    return Member(rules_of(A, new), Record(config=CONFIG, clean=True, mode=old))


def refusal(name, mode, role=Role.PASSIVE, config=CONFIG):
    hello = Hello(rules_of(name, mode).identity, "1", "its life", role, config)
    return PeerRefused(name, "HAD_ARBITRATION differs", hello)


def unfit(member):
    return unfit_because(rules_in_force(member.rules, member.state), member.state)


def keeps_other_mode(member):
    return peer_state_of(member.rules, member.state, member.now).other_mode


@pytest.mark.parametrize(("new", "old"), [(NONE, "lock"), (NONE, "majority"), (LOCK, "none")])
def test_a_member_whose_file_alone_has_a_new_mode_never_leads(new, old):
    """The member's record still has the old mode, so correcting the configuration is enough."""
    member = restarted(new, old)
    member.wait(10 * LONGEST_LEASE_MS)
    assert (member.role(), member.state.record.mode) == (Role.PASSIVE, old)
    assert f"(the pool has {old}), and {B} {C} must confirm it" in unfit(member)


def test_a_member_gives_up_its_old_mode_before_it_confirms_a_new_one():
    member = restarted(MAJORITY, "none")
    member.hear(B, Report(peer_state(other_mode=True)))
    assert (member.state.record.mode, keeps_other_mode(member)) == (NO_MODE, True)
    member.feed(Persisted(member.state.record.serial))
    assert not keeps_other_mode(member)
    assert "must confirm it" in unfit(restarted(NONE, NO_MODE))


@pytest.mark.parametrize("not_yet", [peer_state(other_mode=True), peer_state(Role.PRE)])
def test_all_members_must_confirm_a_new_mode(not_yet):
    member = restarted(MAJORITY, "none")
    member.hear(B, Report(peer_state()))
    member.hear(C, Report(not_yet))
    assert f"{C} must confirm it" in unfit(member)
    member.hear(C, Report(peer_state()))
    assert (unfit(member), member.state.record.mode) == ("", "majority")


def test_a_member_with_an_unconfirmed_mode_gives_no_vote_and_no_lease():
    """Otherwise a member that has left mode majority could vote in that mode again."""
    member = restarted(MAJORITY, NO_MODE)
    (reply,) = sent(member.hear(B, PreVote(Millis(1), None, None, peer_state())), PreVoteReply)
    assert reply.refusal is VoteDenial.MUTE
    assert [ack.lease_ms for ack in sent(member.follow(B, 65), AliveAck)] == [0]


@pytest.mark.parametrize(
    ("last", "goes_on"),
    [
        (refusal(C, MAJORITY), True),
        (refusal(C, MAJORITY, Role.LEADER), False),
        (refusal(C, MAJORITY, config=config_of(C, number=3)), False),
        (refusal(C, LOCK), False),
    ],
)
def test_from_majority_to_none_a_minority_need_only_answer(last, goes_on):
    member = restarted(NONE, "majority")
    member.hear(B, Report(peer_state()))
    member.feed(last)
    assert (member.state.record.mode == "none") is goes_on


def test_an_empty_disk_learns_the_mode_from_the_leader():
    member = Member(rules_of(A, NONE), None)
    member.feed(refusal(B, MAJORITY))
    assert not member.state.record.mode
    member.feed(refusal(C, MAJORITY, Role.LEADER))
    member.wait(10 * LONGEST_LEASE_MS)
    assert member.role() is Role.PASSIVE


def test_a_record_of_an_earlier_release_takes_the_mode_of_its_file():
    assert restarted(LOCK, "").state.record.mode == "lock"


def test_a_member_that_is_gone_need_not_confirm():
    member = restarted(NONE, "lock")
    member.wait(2 * LONGEST_LEASE_MS)
    member.hear(B, Report(peer_state()))
    assert f"`hadelect member force --lost {C} --reason …`" in unfit(member)
    assert of_type(member.feed(ForcePool(1, (C,), "burnt")), Answer)[0].ok
    member.wait_until(lambda: member.state.record.mode == "none", within_ms=REPORT)


def test_a_member_that_is_refused_is_not_gone():
    member = restarted(NONE, "lock")
    member.wait(2 * LONGEST_LEASE_MS)
    member.feed(refusal(C, LOCK, Role.LEADER))
    assert "may still lead" in of_type(member.feed(ForcePool(1, (B, C), "burnt")), Answer)[0].text


def leading(identity):
    return Hello(identity, "0.9.0", "life", Role.LEADER)


@pytest.mark.parametrize("ours", Arbitration)
@pytest.mark.parametrize("theirs", Arbitration)
@pytest.mark.parametrize("differs", [{}, {"pool": "other"}, {"controllee": "SCHEDD"}])
def test_of_two_leaders_exactly_one_yields(ours, theirs, differs):
    one, other = rules_of(A, ours), rules_of(B, theirs)
    other = replace(other, identity=replace(other.identity, **differs))
    assert yields_to(one, B, leading(other.identity)) != yields_to(other, A, leading(one.identity))


def test_no_leader_yields_to_a_machine_that_has_moved_to_another_pool():
    moved = replace(rules_of(members=(A,)).identity, pool="other")
    assert not yields_to(rules_of(B), A, leading(moved))


def test_one_of_two_files_does_not_change_majority_to_none():
    """The other member could still begin a `disable` in the old mode."""
    config = config_of(A, B)
    member = Member(rules_of(A, NONE, members=(A, B)), Record(config=config, mode="majority"))
    member.feed(refusal(B, MAJORITY, config=config))
    assert member.state.record.mode == "majority"
