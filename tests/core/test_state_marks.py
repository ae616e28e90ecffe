"""The voters store a mark, which says who has started a scheduler last, and on which state."""

import pytest

from hadelect.core.effects import Emit, Persist, Record, Start
from hadelect.core.election.lock import Lock, LockState
from hadelect.core.events import ActionFinished, Handover, Persisted, ReplicaChanged
from hadelect.core.frozen import replace
from hadelect.core.messages import Alive, Report, Vote, VoteRequest
from hadelect.core.replication.versions import NO_MARK, UNREPLICATED, Replica, StateMark
from hadelect.core.scheduler import marks
from hadelect.core.scheduler.start_gate import leader_update
from hadelect.core.texts.explain import explain
from hadelect.core.vocabulary import Arbitration, Millis, PoolConfig, PoolSettings, Role, Term
from tests.core.lock_files import RUN_MARK, LockFiles, lock_request
from tests.core.member import (
    CLEAN,
    LEASE,
    A,
    B,
    C,
    Member,
    ack,
    leader_of,
    of_type,
    peer_state,
    rules_of,
    say_alive,
    sent,
)
from tests.core.replicating_member import (
    DONE,
    PREPARE,
    RULES,
    UNKNOWN,
    answer_request,
    copy_of,
    elected,
    exit_of,
    leader_in_handover,
    only_run,
    permit_start,
    running_leader,
    stop_of,
    store_record,
)
from tests.support.faults import some_fault

ID, OTHER_ID = "0123456789abcdef", "fedcba9876543210"
NONE_RULES = replace(rules_of(arbitration=Arbitration.NONE), replicates=True)


def mark(term: int, state_id: str = ID, number: int = 0) -> StateMark:
    return StateMark(Term(term), number, state_id)


def last_start(member: Member) -> StateMark:
    return marks.last_start(member.rules, member.state)


def waiting_for_voters(own: Replica | None = None) -> Member:
    """Return a leader with a permit, whose voters have not stored its mark yet."""
    member, _ = elected(own or copy_of(5, state_id=ID))
    for peer in (B, C):
        ack(member, peer, mark=NO_MARK, mark_is_stored=True)
    effects = answer_request(member, DONE, "")
    assert {alive.peer_state.mark for alive in sent(effects, Alive)} == {member.state.record.mark}
    assert not of_type(effects + member.feed(Persisted(member.state.record.serial)), Start)
    return member


# --- the leader ---


def test_the_scheduler_starts_only_when_a_majority_has_stored_the_mark() -> None:
    member = waiting_for_voters()
    own = mark(member.state.term)
    assert member.state.record.mark == own
    assert not of_type(ack(member, B, mark=own, mark_is_stored=False), Start)
    assert not of_type(ack(member, B, mark=mark(1), mark_is_stored=True), Start)
    assert of_type(ack(member, B, mark=own, mark_is_stored=True), Start)


def test_a_voter_that_may_have_lost_its_record_does_not_count_for_that_majority() -> None:
    member = waiting_for_voters()
    has_it = {"mark": mark(member.state.term), "mark_is_stored": True}
    assert not of_type(member.hear(B, Report(peer_state(vote_embargoed=True, **has_it))), Start)
    assert of_type(ack(member, B, **has_it), Start)


def test_our_own_disk_counts_only_when_it_has_the_mark() -> None:
    member, _ = elected(copy_of(5, state_id=ID))
    ack(member, B, mark=NO_MARK)
    answer_request(member, DONE, "")
    assert not of_type(ack(member, B, mark=member.state.record.mark, mark_is_stored=True), Start)
    assert of_type(store_record(member), Start)


def test_explain_says_that_the_voters_are_waited_for() -> None:
    member = waiting_for_voters()
    assert "the members have not recorded this start yet" in str(
        explain(member.rules, member.state, member.now)
    )


def test_a_leader_that_resigns_does_not_start_when_the_voters_answer() -> None:
    member = waiting_for_voters()
    member.feed(Handover(1, B, "an upgrade", force=True))
    assert not of_type(ack(member, B, mark=member.state.record.mark, mark_is_stored=True), Start)


def test_a_version_that_is_heard_of_while_the_voters_write_is_prepared_first() -> None:
    member = waiting_for_voters()
    effects = ack(member, B, mark=member.state.record.mark, mark_is_stored=True, replica=copy_of(6))
    assert not of_type(effects, Start)
    assert only_run(effects).action is PREPARE


def test_in_mode_none_the_scheduler_starts_before_the_mark_is_stored() -> None:
    member, _ = elected(copy_of(5, state_id=ID), rules=NONE_RULES)
    assert of_type(answer_request(member, DONE, ""), Start)
    assert member.state.record.mark == mark(member.state.term)


def test_a_new_state_gets_an_id_and_a_copy_without_one_gets_the_pools() -> None:
    """A copy has no id if an earlier release has written it or passed it on."""
    for own, is_pools in ((Replica(ready=True), False), (copy_of(5), True)):
        member, _ = elected(own)
        ack(member, B, mark=mark(1))
        answer_request(member, DONE, "")
        assert len(member.state.record.mark.state_id) == len(ID)
        assert (member.state.record.mark.state_id == ID) is is_pools


def test_a_restored_state_is_marked_at_once() -> None:
    member = running_leader(copy_of(5, state_id=ID))
    effects = member.feed(ReplicaChanged(copy_of(6, state_id=OTHER_ID)))
    restored = mark(member.state.term, OTHER_ID, number=1)
    assert [write.record.mark for write in of_type(effects, Persist)] == [restored]
    assert sent(effects, Alive, B)[0].peer_state.mark == restored


def test_a_leader_that_replicates_nothing_marks_its_election() -> None:
    """If replication is switched on later, the next winner knows where the state is."""
    member = leader_of(rules_of(), B)
    assert member.state.record.mark == mark(member.state.term, UNREPLICATED)


def test_a_restart_stops_waiting_for_a_replication_daemon_that_falls_silent() -> None:
    """The scheduler has crashed twice, and the daemon is killed while the backoff ends."""
    member = running_leader(copy_of(5))
    for _ in range(2):
        member.feed(exit_of(member))
        member.wait(member.state.restart_at - member.now + 1)
    run = member.state.gate.run
    member.feed(
        ReplicaChanged(copy_of(5, ready=False, problem=some_fault("no answer")), silent=True)
    )
    for peer in (B, C):
        member.hear(peer, Report(peer_state(fit=False)))
    member.feed(ActionFinished(run.id, UNKNOWN, "no answer"))
    member.state = replace(member.state, gate=replace(member.state.gate, retry_at=member.now))
    assert of_type(member.do_what_is_due(), Start)


def test_a_planned_stop_is_written_down() -> None:
    member = leader_in_handover()
    member.feed(stop_of(member))
    assert leader_update(RULES, member.state).planned_end == member.state.term


def test_a_planned_stop_is_written_down_before_the_scheduler_has_ended() -> None:
    """The leader may lose its majority meanwhile, and then it makes no last copy."""
    member = leader_in_handover()
    assert leader_update(RULES, member.state).planned_end == member.state.term


def test_a_planned_stop_is_written_down_for_a_term_that_rises_during_the_last_copy() -> None:
    own = copy_of(5)
    member = running_leader(own, said=own, rules=NONE_RULES)
    member.feed(Handover(1, B, "an upgrade"))
    member.feed(stop_of(member))
    member.hear(C, say_alive(C, 130, hears=(A,)))
    store_record(member)
    assert leader_update(NONE_RULES, member.state).planned_end == member.state.term == 192


def test_a_leader_that_is_deposed_during_the_last_copy_says_when_its_scheduler_ended() -> None:
    member = leader_in_handover()
    member.feed(stop_of(member))
    member.wait(300)
    effects = member.hear(C, say_alive(C, 130))
    (left,) = [one for one in of_type(effects, Emit) if one.was is Role.LEADER]
    assert left.event.as_dict()["ended_ms"] == 300


def test_a_leader_outbids_a_mark_that_it_wrote_for_this_term_before_it_lost_its_record() -> None:
    member = waiting_for_voters()
    own = member.state.record.mark
    member.hear(B, Report(peer_state(mark=replace(own, state_id=OTHER_ID), mark_is_stored=True)))
    newer = member.state.record.mark
    assert newer == replace(own, number=1)
    effects = member.hear(B, Report(peer_state(mark=newer, mark_is_stored=True)))
    assert of_type(effects + store_record(member), Start)


def test_a_leader_does_not_outbid_an_absurd_mark() -> None:
    member = waiting_for_voters()
    own = member.state.record.mark
    member.hear(B, Report(peer_state(mark=replace(own, number=marks.MOST_MARKS))))
    assert member.state.record.mark == own


def test_a_leader_is_certain_who_started_last() -> None:
    """The votes for the leader have carried the state marks of a majority."""
    member = waiting_for_voters()
    assert leader_update(RULES, member.state).is_certain


def test_an_unplanned_stop_is_not_recorded_as_planned() -> None:
    member, _ = elected(copy_of(5))
    permit_start(member)
    member.feed(stop_of(member))
    assert member.state.gate.flushed
    assert leader_update(RULES, member.state).planned_end == 0


# --- the voter ---


def test_a_follower_reports_the_mark_once_it_is_on_its_disk() -> None:
    member = Member(RULES)
    member.hear(B, say_alive(B, 65, mark=NO_MARK))
    member.feed(Persisted(member.state.record.serial))
    assert member.state.record.mark == NO_MARK
    assert not sent(member.hear(B, say_alive(B, 65, mark=mark(65))), Report)
    (report,) = sent(store_record(member), Report, B)
    assert (report.peer_state.mark, report.peer_state.mark_is_stored) == (mark(65), True)
    assert not of_type(member.hear(B, say_alive(B, 65, mark=mark(65))), Persist)


def test_a_follower_that_may_not_vote_yet_stores_the_mark_all_the_same() -> None:
    """This follower may later be the only member that knows that the pool has a state."""
    member = Member(RULES, found=None)
    (write,) = of_type(member.hear(B, say_alive(B, 65, mark=mark(65))), Persist)
    assert write.record.mark == mark(65)
    assert write.record.started_without_record
    assert not of_type(member.hear(B, say_alive(B, 65, mark=mark(65))), Persist)


def test_a_vote_carries_the_newest_plausible_mark_that_the_voter_knows() -> None:
    """The voter may have lost its own record, so it also uses the marks of its peers."""
    voter = Member(replace(rules_of(C), replicates=True))
    voter.hear(B, Report(peer_state(mark=mark(65))))
    voter.hear(A, Report(peer_state(mark=mark(2**40))))
    effects = voter.hear(A, VoteRequest(Term(128), Millis(7), Millis(3000), "ab" * 32, None))
    assert [vote.mark for vote in sent(effects, Vote)] == [mark(65)]
    assert voter.state.record.mark == mark(65)


def test_a_winner_learns_the_mark_from_a_vote() -> None:
    member = Member(RULES)
    member.hear(B, Report(peer_state(mark=NO_MARK)))
    member.hear(B, Vote(Term(64), Millis(0), mark=mark(1)))
    assert last_start(member) == mark(1)


@pytest.mark.parametrize(
    ("rules", "found", "expected", "planned_end"),
    [
        (RULES, Record(led=Term(65), clean=True), StateMark(Term(65)), 0),
        (RULES, Record(led=Term(64), clean=True), StateMark(Term(64)), 64),
        (RULES, Record(led=Term(64)), StateMark(Term(64)), 0),
        (RULES, Record(led=Term(64), mark=mark(1)), mark(1), 0),
        (NONE_RULES, Record(led=Term(64), mark=mark(1)), mark(64), 0),
        (NONE_RULES, Record(led=Term(64), mark=mark(1, UNREPLICATED)), mark(64, ""), 0),
        (NONE_RULES, Record(led=Term(64), mark=mark(1), clean=True), mark(1), 0),
    ],
)
def test_a_start_that_may_be_missing_in_the_record_is_presumed(rules, found, expected, planned_end):
    """The record may lack a start after an upgrade, or after a leader's crash in mode none."""
    record = Member(rules, found).state.record
    assert (record.mark, record.planned_end) == (expected, planned_end)


# --- who started last ---


def member_with_marks(rules=RULES, **record) -> Member:
    """Return a member that knows that cm3 started in term 2, and that cm2 won term 65."""
    return Member(rules, replace(CLEAN, **{"led": Term(65), "mark": mark(2), **record}))


def test_a_leader_without_a_mark_has_never_started() -> None:
    """B won term 65, but the last mark is of term 2. Only a majority makes that certain."""
    member = member_with_marks()
    assert last_start(member) == mark(2)
    assert not leader_update(RULES, member.state).is_certain
    member.hear(C, Report(peer_state(mark=mark(2))))
    assert leader_update(RULES, member.state).is_certain


def test_a_voter_that_may_have_lost_its_record_makes_nothing_certain() -> None:
    member = member_with_marks()
    member.hear(C, Report(peer_state(mark=NO_MARK, vote_embargoed=True)))
    assert not leader_update(RULES, member.state).is_certain


def test_after_a_change_of_the_configuration_its_leader_is_taken_as_started() -> None:
    """The change may have ended a hold, whose holder could start without a mark on the voters."""
    config = PoolConfig(Term(65), 3, PoolSettings((A, B, C), (), (0, 1, 2), Millis(3000)))
    assert last_start(member_with_marks(config=config)) == StateMark(Term(65))


def test_in_mode_none_a_leader_is_taken_as_started_unless_it_says_otherwise() -> None:
    member = member_with_marks(NONE_RULES)
    assert last_start(member) == StateMark(Term(65))
    says = {"mark": mark(2), "replica": Replica(), "led": Term(65)}
    member.hear(B, Report(peer_state(Role.LEADER, **says)))
    assert last_start(member) == mark(2)
    member.now = Millis(member.now + LEASE + 1)
    member.feed(ReplicaChanged(Replica()))
    assert last_start(member) == StateMark(Term(65)), "it may have started since it fell silent"
    assert last_start(member_with_marks(NONE_RULES, led=Term(64))) == mark(2)


# --- the lock ---


def test_the_lock_stores_the_mark_with_a_renewal() -> None:
    files, holder = LockFiles(), Lock(A, RUN_MARK[A], replicates=True)
    assert files.ask(holder, lock_request(64))[0].mark == NO_MARK
    (answer,) = files.ask(holder, say_alive(A, 64, mark=mark(64)))
    assert (answer.peer_state.mark, answer.peer_state.mark_is_stored) == (mark(64), True)
    assert files.claim.mark == mark(64)


@pytest.mark.parametrize(("marked_by", "expected"), [(65, mark(2)), (2, StateMark(Term(65)))])
def test_a_holder_of_an_earlier_release_counts_as_started(marked_by, expected) -> None:
    files = LockFiles()
    files.claim = LockState(7, None, Term(65), mark=mark(2), marked_by=Term(marked_by))
    assert files.ask(Lock(A, RUN_MARK[A], replicates=True), lock_request(128))[0].mark == expected
    assert files.claim.last_start == expected
