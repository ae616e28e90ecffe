"""Which terms a member believes, takes and passes on.

A term is implausible if it is more than TERM_LEAP above the highest term that is proven here.
"""

import pytest

from hadelect.core.effects import Emit, Persist, Record
from hadelect.core.events import Persisted, ReplicaChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    Leader,
    PeerState,
    PreVoteReply,
    Refused,
    Report,
    Vote,
    VoteRequest,
)
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.terms import QUIET_MS, has_learned, known_term, next_own_term
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import (
    MAX_TERM,
    TERM_LEAP,
    Arbitration,
    Millis,
    Role,
    Term,
    VoteDenial,
)
from tests.core.member import (
    LEASE,
    LISTEN_MS,
    ROUND,
    WITHOUT_LOCK,
    A,
    B,
    C,
    D,
    Member,
    ack,
    hash_of,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    say_alive,
    sent,
)

NONE = Arbitration.NONE
OWN = Term(640)  # The term in this member's record.
MOST = Term(OWN + TERM_LEAP)
BEYOND = Term(MOST + 1)
REMEMBERS = Record(term=OWN, vote=B, clean=True)


def member_of(arbitration: Arbitration = Arbitration.MAJORITY) -> Member:
    return Member(rules_of(A, arbitration), found=REMEMBERS)


def next_term_of(member: Member) -> int:
    return next_own_term(member.rules, member.state, member.now)


def report_of(member: Member) -> PeerState:
    return peer_state_of(member.rules, member.state, member.now)


@pytest.mark.parametrize("nonsense", [BEYOND, 2**52, MAX_TERM])
def test_an_implausible_term_does_not_raise_the_next_term(nonsense: int) -> None:
    member = member_of()
    for _ in range(3):
        member.hear(B, Report(peer_state(known_term=Term(nonsense))))
        assert next_term_of(member) == 704
    member.hear(C, Report(peer_state(known_term=Term(1280))))
    assert next_term_of(member) == 1344


def test_the_highest_plausible_term_raises_the_next_term() -> None:
    member = member_of()
    member.hear(B, Report(peer_state(known_term=MOST)))
    assert next_term_of(member) == MOST + 64


def test_a_term_that_a_peer_only_knows_of_is_not_passed_on() -> None:
    """Otherwise a wrong term could come back through a third member."""
    member = member_of()
    member.hear(B, Report(peer_state(known_term=Term(1280))))
    assert report_of(member).known_term == OWN


def test_a_leaders_own_term_is_passed_on_if_it_is_plausible() -> None:
    member = member_of(NONE)
    member.hear(B, Leader(Term(705), Millis(3000), hash_of("b")))
    assert report_of(member).known_term == 705
    member.hear(C, Leader(Term(2**50 + 2), Millis(3000), hash_of("c")))
    assert report_of(member).known_term == 705


def test_the_term_of_a_silent_peer_matters_only_to_a_member_without_a_record() -> None:
    for found, term in ((REMEMBERS, 704), (None, 1344)):
        member = Member(rules_of(A), found=found)
        member.hear(B, Report(peer_state(known_term=Term(1280))))
        member.now = LEASE
        assert next_term_of(member) == term


def test_a_record_is_believed_whatever_it_says() -> None:
    """A term that was promised must never be used again, however high it is."""
    member = Member(rules_of(A), found=Record(term=Term(2**52 + 1), vote=B, clean=True))
    assert next_term_of(member) == 2**52 + 64


@pytest.mark.parametrize(("known", "term"), [(900, 960), (BEYOND, 896)])
def test_the_term_of_the_own_copy_is_proven_but_that_of_a_known_version_is_not(
    known: int, term: int
) -> None:
    member = Member(replace(rules_of(A), replicates=True), found=REMEMBERS)
    copy = Replica(Version(Term(833), 1, "abc"), Version(Term(known + TERM_LEAP), 1, "def"))
    if known < BEYOND:
        copy = replace(copy, known=Version(Term(known), 1, "def"))
    member.feed(ReplicaChanged(copy))
    assert next_term_of(member) == term
    member.feed(ReplicaChanged(replace(copy, known=None)))
    assert known_term(member.state) == 833


def test_a_member_without_a_record_does_not_learn_the_terms_from_an_implausible_report() -> None:
    """The implausible term may hide the last term that this member has led."""
    member = Member(rules_of(A), found=None)
    learned = [
        Report(peer_state(never_saw_leader=False, known_term=Term(known))) for known in (128, 2**52)
    ]
    member.hear(B, learned[0])
    member.hear(C, learned[1])
    assert not has_learned(member.rules, member.state, member.now)
    assert "not yet learned" in blocker(member.rules, member.state, Millis(LISTEN_MS))
    member.hear(C, learned[0])
    assert has_learned(member.rules, member.state, member.now)


def test_an_implausible_term_is_logged_once_and_another_one_after_ten_seconds() -> None:
    member = member_of()
    word = Report(peer_state(known_term=BEYOND))
    assert f"impossibly high term {BEYOND}," in log_text(member.hear(B, word))
    assert not of_type(member.hear(B, word), Emit)
    other = Report(peer_state(known_term=MAX_TERM))
    assert not of_type(member.hear(B, other), Emit)
    member.now = QUIET_MS
    assert not of_type(member.hear(B, word), Emit)
    assert of_type(member.hear(B, other), Emit)


# --- what an implausible term does not change ---


def test_a_candidate_keeps_its_term_after_a_refusal_with_an_implausible_one() -> None:
    member = Member(rules_of(A, members=(A, B, C, D)), found=REMEMBERS)
    member.hear(B, Report(peer_state()))
    member.wait(LISTEN_MS + ROUND)
    assert member.state.candidacy is not None
    asked = PreVoteReply(member.state.candidacy.since, None, peer_state())
    member.hear(B, asked)
    (claim,) = sent(member.hear(C, asked), VoteRequest, B)
    nonsense = Refused(claim.term, VoteDenial.OLD_TERM, peer_state(known_term=MAX_TERM))
    assert member.hear(D, nonsense)[1:] == ()  # The first effect is the line in the log.
    for peer in (B, C):
        member.hear(peer, Vote(claim.term, claim.sent_at))
    member.feed(Persisted(member.state.record.serial))
    assert (member.role(), member.state.term) == (Role.LEADER, claim.term)


@pytest.mark.parametrize("arbitration", WITHOUT_LOCK)
def test_a_reported_leader_with_an_implausible_term_is_not_followed(
    arbitration: Arbitration,
) -> None:
    """Otherwise the heartbeats of the real leader would seem outdated for ever."""
    member = member_of(arbitration)
    member.hear(B, Report(peer_state(term=Term(2**50), leader=C)))
    assert (member.state.leader, member.state.term) == (None, 0)
    member.hear(C, say_alive(C, 706))
    assert (member.state.leader, member.state.term) == (C, 706)


def test_a_leader_with_an_implausible_term_in_a_refused_pre_vote_is_not_followed() -> None:
    member = member_of()
    member.hear(B, Report(peer_state()))
    member.wait(LISTEN_MS)
    assert member.state.candidacy is not None
    said = peer_state(term=Term(2**50), leader=C)
    member.hear(B, PreVoteReply(member.state.candidacy.since, VoteDenial.LEADER_ALIVE, said))
    assert member.role() is Role.PASSIVE
    assert (member.state.leader, member.state.term) == (None, 0)


@pytest.mark.parametrize("arbitration", WITHOUT_LOCK)
def test_a_rival_with_an_implausible_term_ends_a_leadership_only_by_its_own_report(
    arbitration: Arbitration,
) -> None:
    member = leader_of(rules_of(B, arbitration), A, C)
    nonsense = peer_state(term=Term(2**50), leader=A)
    member.hear(C, Report(nonsense))
    assert member.role() is Role.LEADER
    member.hear(A, Report(replace(nonsense, role=Role.LEADER)))
    assert member.role() is Role.PASSIVE


def test_mode_none_an_implausible_term_does_not_raise_the_leaders_term() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    assert not of_type(ack(member, B, known_term=BEYOND), Persist)
    assert not of_type(member.hear(C, Report(peer_state(known_term=BEYOND))), Persist)


def test_mode_none_a_follower_changes_to_a_reported_leader_only_with_a_plausible_term() -> None:
    member = Member(rules_of(C, NONE))
    member.follow(B, 65)
    for term, leader in ((2**50, B), (128, A)):
        member.hear(A, Report(peer_state(term=Term(term), leader=A)))
        assert member.state.leader == leader


# --- the highest possible term ---


def test_a_member_is_no_candidate_and_names_the_remedy_if_no_term_is_left() -> None:
    member = Member(rules_of(A), found=Record(term=MAX_TERM, vote=A, clean=True))
    member.wait(2 * LISTEN_MS)
    assert member.role() is Role.PASSIVE
    words = blocker(member.rules, member.state, member.now)
    assert words.startswith(f"no term above {MAX_TERM} is left; stop all members, remove")


def test_mode_none_a_leader_keeps_its_term_if_no_higher_one_is_left() -> None:
    member = leader_of(rules_of(arbitration=NONE), B, C)
    own = Record(serial=9, term=Term(MAX_TERM - 64), vote=A)
    state = replace(member.state, record=own, term=own.term, durable=9)
    member.state = state
    assert not of_type(ack(member, B, known_term=MAX_TERM), Persist)
    member.feed(Persisted(9))
    assert member.state.term == own.term
