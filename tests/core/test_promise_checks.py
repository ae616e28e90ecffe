"""Checks of promises and leases that no story reaches. Mutants rely on these tests."""

import pytest

from hadelect.core.effects import Extend, Persist, Record
from hadelect.core.events import DeathNotice, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.member import boot
from hadelect.core.messages import AliveAck, DeathProof, Resign
from hadelect.core.queries.blockers import blocker
from hadelect.core.state import Promise
from hadelect.core.vocabulary import Millis, Role, Term
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    MARGIN,
    SECRETS,
    A,
    B,
    C,
    Member,
    leader_of,
    of_type,
    peer_state,
    proof_of,
    rules_of,
)

FORGED = "11" * 32


@pytest.mark.parametrize("secret", [FORGED, SECRETS[B], ""], ids=["forged", "of another", "none"])
def test_a_death_notice_without_the_secret_is_ignored(secret: str) -> None:
    voter = Member(rules_of(C))
    voter.follow(A, 64)
    before = voter.state
    voter.feed(DeathNotice(DeathProof(Term(64), A, secret)))
    assert (voter.state.leader, voter.state.promise, voter.state.released) == (
        *(A, before.promise),
        before.released,
    )


def test_a_resignation_that_a_third_member_passes_on_needs_the_secret() -> None:
    voter = Member(rules_of(C))
    voter.follow(A, 64)
    before = voter.state
    voter.hear(B, Resign(DeathProof(Term(64), A, FORGED), None, "so they say"))
    assert (voter.state.promise, voter.state.released) == (before.promise, before.released)
    voter.hear(B, Resign(proof_of(A, 64), None, "and here is the secret"))
    assert voter.state.promise is None


def test_a_stored_promise_lasts_its_full_length_again_after_a_reboot() -> None:
    """The promise's stored end is a time on the clock of the earlier boot."""
    record = Record(clean=True, promised_to=A, promised_term=Term(64), promised_until=Millis(1))
    state = boot(rules_of(C), record, same_boot=False, now=Millis(500)).state
    assert state.promise == Promise(Term(64), A, Millis(500 + 3030))


def test_a_clean_restart_does_not_shorten_the_vote_embargo() -> None:
    member = Member(rules_of(C), found=None)
    until = member.state.embargo_until
    (written,) = of_type(member.feed(Shutdown("SIGTERM")), Persist)
    assert (written.record.clean, written.record.embargo_until) == (True, until)
    again = boot(rules_of(C), written.record, same_boot=True, now=Millis(100)).state
    assert again.embargo_until == until


def test_the_lease_begins_when_the_heartbeat_is_sent_not_when_its_ack_arrives() -> None:
    leader = leader_of(rules_of(), B, C)
    leader.wait(HEARTBEAT)
    sent_at = leader.now
    ack_delay_ms = 400
    leader.wait(ack_delay_ms)
    follows = peer_state(term=leader.state.term, leader=A)
    (extend,) = of_type(
        leader.hear(B, AliveAck(leader.state.term, sent_at, Millis(3000), follows)), Extend
    )
    assert extend.deadline == sent_at + LEASE - MARGIN


def test_a_promise_to_another_member_blocks_a_candidacy_until_it_ends() -> None:
    member = Member(rules_of(C))
    state = replace(member.state, embargo_until=Millis(0), patience_until=Millis(0))
    assert blocker(member.rules, state, Millis(100)) == ""
    promised = replace(state, promise=Promise(Term(64), A, Millis(101)))
    assert "votes for no other member" in blocker(member.rules, promised, Millis(100))
    assert blocker(member.rules, promised, Millis(101)) == ""
    assert member.role() is Role.PASSIVE
