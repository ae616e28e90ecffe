"""A failed handshake does not mean that the peer is dead."""

import pytest

from hadelect.core.effects import Record
from hadelect.core.events import HandshakeFailed
from hadelect.core.messages import Report
from hadelect.core.queries.misfits import unverified_peer
from hadelect.core.vocabulary import Arbitration, Role
from tests.core.member import (
    HEARTBEAT,
    MANY_LEASES,
    A,
    B,
    C,
    D,
    Member,
    log_text,
    peer_state,
    rules_of,
)
from tests.core.pool_changes import config_of

FAILED = HandshakeFailed(B, "a hadelect of another authority answers")
NONE = rules_of(arbitration=Arbitration.NONE)


def test_a_new_member_does_not_lead_while_another_pool_answers():
    member, effects = Member(NONE, found=None), ()
    for _ in range(40):
        effects += member.feed(FAILED) + member.wait(HEARTBEAT)
    assert member.role() is Role.PASSIVE
    assert log_text(effects).count("hadelect init --force --from") == 1
    assert "no leader was found" in log_text(member.wait(MANY_LEASES)), (
        "nobody answers there any more"
    )


def test_a_verified_majority_is_enough():
    member = Member(NONE, found=None)
    member.feed(FAILED)
    assert unverified_peer(NONE, member.state)
    member.hear(C, Report(peer_state()))
    assert not unverified_peer(NONE, member.state)


@pytest.mark.parametrize(
    ("rules", "found", "peer"),
    [(NONE, Record(config=config_of(A, B, C)), B), (rules_of(), None, B), (NONE, None, D)],
    ids=["it was part of the pool", "votes decide", "no peer"],
)
def test_a_failed_handshake_blocks_only_a_new_member_in_mode_none(rules, found, peer):
    member = Member(rules, found)
    assert not log_text(member.feed(HandshakeFailed(peer, FAILED.because)))
    assert not unverified_peer(rules, member.state)
