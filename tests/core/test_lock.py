"""Mode lock: how the lock answers as a voter, and what a member does with its answers."""

import pytest

from hadelect.core.effects import Answer, Record
from hadelect.core.election.lock import MARKS, FindClaim, Lock, LockState, Remember, Touch, queued
from hadelect.core.events import ForcePool, PeerRefused, Persisted
from hadelect.core.frozen import replace
from hadelect.core.member import wake_at
from hadelect.core.messages import (
    Alive,
    AliveAck,
    Goodbye,
    HoldsConfig,
    OffersConfig,
    PreVote,
    PreVoteReply,
    Refused,
    Report,
    Resign,
    Vote,
    Withdraw,
)
from hadelect.core.queries.fitness import lock_trouble
from hadelect.core.replication.versions import StateMark
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Phase
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import Topic, promise_in_words
from hadelect.core.vocabulary import (
    LOCK,
    Arbitration,
    Hold,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Term,
    VoteDenial,
)
from tests.core.lock_files import LEASE, NEW_LOCK, RUN_MARK, LockFiles, lock_request
from tests.core.member import (
    CLEAN,
    HEARTBEAT,
    LISTEN_MS,
    PROMISE,
    REPORT,
    A,
    B,
    Member,
    ack,
    leader_of,
    log_text,
    of_type,
    peer_state,
    proof_of,
    rules_of,
)

LISTS = PoolSettings((A, B), (), (0, 1), LEASE)


def granted(term: int, sent_at: int = 0) -> Vote:
    """Return the lock's vote. Without replication, the lock marks each new term as a start."""
    return Vote(Term(term), Millis(sent_at), mark=StateMark(Term(term)))


def alive(name: Name, term: int, sent_at: int, lease_ms: int = LEASE) -> Alive:
    state = peer_state(Role.LEADER, leader=name, term=Term(term))
    return Alive(Term(term), Millis(sent_at), Millis(lease_ms), "", state)


def locked_by(name: Name, term: int) -> LockFiles:
    files = LockFiles()
    assert files.ask(Lock(name, RUN_MARK[name]), lock_request(term)) == (granted(term),)
    return files


def test_one_of_two_gets_the_lock():
    files = LockFiles()
    ours, theirs = Lock(A, RUN_MARK[A]), Lock(B, RUN_MARK[B])
    assert files.ask(ours, lock_request(64)) == (granted(64, 0),)
    (said,) = files.ask(theirs, lock_request(65))
    assert (said.refusal, said.peer_state.leader) == (VoteDenial.LEADER_ALIVE, A)


def test_the_lock_is_free_once_its_name_has_not_changed_for_a_lease():
    files, other = locked_by(A, 64), Lock(B, RUN_MARK[B])
    files.now = first_seen = REPORT
    files.ask(other, Report(peer_state()))  # B sees this name for the first time.
    files.now = first_seen + PROMISE - 1
    (said,) = files.ask(other, lock_request(65, files.now))
    assert said.refusal is VoteDenial.LEADER_ALIVE
    files.now = first_seen + PROMISE
    assert files.ask(other, lock_request(65, files.now)) == (granted(65, files.now),)


def test_a_holder_that_renews_too_late_has_lost_the_lock():
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(ours, lock_request(64))
    files.claim = LockState(9 * MARKS, B, Term(65), LEASE)
    (ack,) = files.ask(ours, alive(A, 64, 5000))
    assert (ack.lease_ms, ack.peer_state.leader, ack.peer_state.term) == (0, B, 65)


def test_a_proof_and_the_holder_itself_free_the_lock():
    files = locked_by(A, 64)
    assert isinstance(
        files.ask(Lock(B, RUN_MARK[B]), lock_request(65, proof=proof_of(A, 64)))[0], Vote
    )
    files, holder = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(holder, lock_request(64))
    files.ask(holder, Withdraw(Term(1)))  # This is about another term.
    assert files.claim.holder == A
    files.ask(holder, Resign(proof_of(A, 64), B, "an upgrade"))
    assert files.claim.holder is None
    assert (
        files.ask(Lock(B, RUN_MARK[B]), PreVote(Millis(7), None, None, peer_state()))[0].refusal
        is None
    )


def test_the_holder_may_take_its_own_lock_again():
    """A member asks for votes only when its scheduler is dead."""
    files, holder = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(holder, lock_request(64))
    assert files.ask(holder, lock_request(64, 20)) == (granted(64, 20),)
    assert files.ask(holder, lock_request(128, 30)) == (granted(128, 30),)


def test_the_lock_refuses_a_term_below_its_last_one():
    files, holder = LockFiles(), Lock(B, RUN_MARK[B])
    files.ask(holder, lock_request(65))
    files.ask(holder, Withdraw(Term(65)))
    (said,) = files.ask(Lock(A, RUN_MARK[A]), lock_request(64))
    assert (said.refusal, said.peer_state.known_term) == (VoteDenial.OLD_TERM, 65)


def test_a_rename_that_succeeded_but_was_reported_as_failed_still_wins_the_lock():
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    files.twist = lambda answer: False if answer is True else answer
    assert isinstance(files.ask(ours, lock_request(64))[0], Vote)


def test_an_earlier_rename_gives_no_time_to_a_later_heartbeat():
    """The first rename succeeded but returned an error.

    Its name must not confirm the second heartbeat, because the name's lease began earlier.
    """
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(ours, lock_request(64))
    answers = ours.answer(alive(A, 64, 500))
    files.carry_out(next(answers))  # `answers` gets no answer: the system call has failed.
    before = files.claim
    files.twist = lambda answer: before if isinstance(answer, LockState) else answer
    second = ours.answer(alive(A, 64, 3400))
    rename = next(second)
    assert rename.new != before
    assert files.carry_out(rename) is False


def test_two_runs_of_a_member_never_choose_the_same_name_for_the_lock():
    """The second run sees an outdated name, and asks for the same term."""
    first, second = Lock(A, 11), Lock(A, 12)
    names = []
    for life in (first, second):
        answers = life.answer(lock_request(64))
        next(answers)
        names.append(answers.send((NEW_LOCK, Millis(0))).new)
    assert names[0] != names[1]
    assert [name.number % MARKS for name in names] == [11, 12]


def test_a_new_term_does_not_shorten_the_lease_in_the_lock():
    """A leader may take a higher term without touching its scheduler."""
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(ours, alive(A, 64, 0, 60_000))
    files.ask(ours, alive(A, 128, 1000, 3000))
    assert files.claim.lease_ms == 59_000


def test_a_member_does_not_take_another_holders_lock_for_its_own_because_of_the_term():
    """After a change of the members, another member may own the terms that were ours."""
    files = locked_by(B, 64)
    record = Record(promised_term=Term(64), promised_to=A)
    assert isinstance(files.ask(Lock(A, RUN_MARK[A], record), lock_request(128))[0], Refused)


def test_a_rename_that_fails_again_and_again_is_no_vote():
    files = LockFiles()
    files.carry_out = lambda request: isinstance(request, FindClaim) and files.claim
    (said,) = files.ask(Lock(A, RUN_MARK[A]), lock_request(64))
    assert said.refusal is VoteDenial.PROMISED
    ours = Lock(A, RUN_MARK[A])
    ours._taken = Term(64)
    assert files.ask(ours, alive(A, 64, 5))[0].lease_ms == 0


def test_a_shorter_lease_waits_for_the_longer_one():
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(ours, lock_request(64))
    (ack,) = files.ask(ours, alive(A, 64, 500, 1000))
    assert (ack.lease_ms, files.claim.lease_ms) == (1000, 2500)
    files.ask(ours, alive(A, 64, 2500, 1000))
    assert files.claim.lease_ms == 1000


def test_the_holder_of_a_pause_takes_a_free_lock_with_a_heartbeat():
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    assert files.ask(ours, alive(A, 64, 0))[0].lease_ms == LEASE
    assert files.claim.holder == A


def test_the_agreed_configuration_lies_beside_the_lock():
    config, files, ours = PoolConfig(Term(64), 1, LISTS), LockFiles(), Lock(A, RUN_MARK[A])
    assert files.ask(ours, OffersConfig(config)) == ()  # Only the holder writes.
    files.ask(ours, lock_request(64))
    assert files.ask(ours, OffersConfig(config)) == (HoldsConfig(config.id),)
    assert files.ask(ours, OffersConfig(config)) == (HoldsConfig(config.id),)
    assert files.ask(ours, OffersConfig(replace(config, number=0))) == ()
    said = files.ask(Lock(B, RUN_MARK[B]), lock_request(65, proof=proof_of(A, 64)))
    assert (said[0].refusal, said[1]) == (VoteDenial.OLD_CONFIG, OffersConfig(config))
    files.carry_out = lambda request: isinstance(request, FindClaim) and files.claim
    assert files.ask(ours, OffersConfig(replace(config, number=2))) == ()


def test_a_rolled_back_lock_is_free_for_its_holder_at_once_and_for_others_after_a_lease():
    files, ours, theirs = LockFiles(), Lock(A, RUN_MARK[A]), Lock(B, RUN_MARK[B])
    files.ask(ours, lock_request(64))
    files.ask(theirs, Report(peer_state()))
    files.claim, files.now = NEW_LOCK, HEARTBEAT
    assert files.ask(theirs, lock_request(65))[0].refusal is VoteDenial.LEADER_ALIVE
    assert files.ask(ours, alive(A, 64, files.now))[0].lease_ms == LEASE
    assert files.claim.number > 2 * MARKS
    files.claim, files.now = NEW_LOCK, HEARTBEAT + PROMISE
    assert (
        files.ask(ours, alive(A, 64, files.now))[0].lease_ms == 0
    )  # The holder's lease has ended.
    assert isinstance(files.ask(theirs, lock_request(65))[0], Vote)


def test_a_holder_that_is_denied_goes_on_trying_the_file_system():
    """The lock learns the time only from the file system's answers.

    A holder that stopped trying would also never notice a read-only mount.
    """
    files, ours = LockFiles(), Lock(A, RUN_MARK[A])
    files.ask(ours, lock_request(64))
    older = files.claim
    files.ask(ours, alive(A, 64, 0))
    files.claim, files.now = older, PROMISE + 1
    files.ask(ours, Report(peer_state()))
    assert files.ask(ours, alive(A, 64, files.now))[0].lease_ms == 0
    files.now += PROMISE + 1
    files.ask(ours, alive(A, 64, files.now))
    assert files.ask(ours, alive(A, 64, files.now))[0].lease_ms == LEASE


def test_a_standby_writes_once_in_a_lease_and_after_a_rename_that_failed():
    files, standby = LockFiles(), Lock(B, RUN_MARK[B])
    for files.now in (0, 1000, 3000):
        files.ask(standby, Report(peer_state(longest_lease_ms=LEASE)))
    assert files.asked.count(Touch()) == 2
    files.twist = lambda answer: False if answer is True else answer
    files.ask(standby, lock_request(65))
    assert files.asked[-2:] == [Touch(), FindClaim()]


def test_the_leaders_lock_is_remembered_once():
    """An operator may choose another lock afterwards."""
    files, standby = LockFiles(), Lock(B, RUN_MARK[B])
    for _ in range(2):
        files.ask(standby, Report(peer_state(lock="id-1")))
    assert [one for one in files.asked if isinstance(one, Remember)] == [Remember("id-1")]


def test_a_holder_whose_hold_has_ended_does_not_take_the_lock():
    files, ended = LockFiles(), PoolConfig(Term(65), 5, LISTS)
    files.claim, files.configs = replace(NEW_LOCK, config=ended.id), {ended.id: ended}
    assert files.ask(Lock(A, RUN_MARK[A]), alive(A, 128, 0)) == (OffersConfig(ended),)
    assert files.claim.holder is None


def test_the_lock_answers_only_what_needs_an_answer():
    assert LockFiles().ask(Lock(A, RUN_MARK[A]), Goodbye("")) == ()


def test_of_one_kind_only_the_newest_message_waits():
    first, second = alive(A, 64, 0), alive(A, 64, 500)
    resign = Withdraw(Term(64))
    assert queued((resign, first), second) == (second, resign)  # The heartbeat is more urgent.
    assert queued((first,), resign) == (first, resign)


# --- The member ---

RULES = rules_of(A, Arbitration.LOCK, (A, B))


@pytest.mark.parametrize(("heard_ms", "is_copy"), [(5000, False), (7000, True)])
@pytest.mark.parametrize(
    "cure", [peer_state(term=Term(65), leader=B, lock="one"), peer_state(lock="a new one")]
)
def test_a_lock_that_a_living_leader_does_not_renew_is_a_copy(heard_ms, is_copy, cure):
    member, idle = Member(RULES), Report(peer_state(term=Term(65), lock="one"))
    for passed in range(0, 20_000, HEARTBEAT):
        if passed < heard_ms:
            member.follow(B, 65)
        member.hear(LOCK, idle)
        member.wait(HEARTBEAT)
    assert ("is a copy" in lock_trouble(RULES, member.state)) is is_copy
    member.hear(LOCK, Report(cure))
    assert not member.state.lock_is_copy


def test_a_member_without_the_lock_is_unfit():
    alone = Member(RULES)
    assert "HAD_LOCK_FILE" in lock_trouble(RULES, alone.state)
    assert not peer_state_of(RULES, alone.state, alone.now).fit
    alone.feed(PeerRefused(LOCK, "it has no lock"))
    assert lock_trouble(RULES, alone.state) == "it has no lock"
    alone.hear(LOCK, Report(peer_state()))
    assert lock_trouble(RULES, alone.state) == ""
    alone.follow(B, 65)
    assert "is it on the shared file system?" in lock_trouble(RULES, alone.state)
    alone.hear(LOCK, Report(peer_state(term=Term(65))))
    assert peer_state_of(RULES, alone.state, alone.now).fit


@pytest.mark.parametrize("left", [None, 0])
def test_the_guarantee_of_mode_lock_names_the_lock_file(left: int | None):
    assert "must reach the lock file" in promise_in_words(RULES, left)


def test_the_lock_alone_elects():
    leader = leader_of(RULES, LOCK)
    ack(leader, LOCK)
    explanation = explain(RULES, leader.state, leader.now)
    topics = [line.topic for line in explanation]
    assert Topic.HAS_LOCK in topics
    assert Topic.ACKS not in topics


def test_a_member_without_the_lock_explains_that_it_is_unfit():
    explanation = explain(RULES, Member(RULES).state, Millis(0))
    assert Topic.UNFIT in [line.topic for line in explanation]


def test_a_lost_record_causes_no_vote_embargo_in_mode_lock():
    """The lock stores the promise for all members."""
    assert Member(RULES, None).state.embargo_until < 0
    assert Member(rules_of(A, members=(A, B)), None).state.embargo_until > 0


def test_member_force_is_refused_in_mode_lock():
    effects = Member(RULES).feed(ForcePool(1, (B,), "it has burnt"))
    assert "mode lock needs no majority" in of_type(effects, Answer)[0].text


def test_a_pre_vote_waits_for_a_higher_priority_although_the_lock_has_agreed():
    """The lock usually answers before any peer can object."""
    junior = Member(rules_of(B, Arbitration.LOCK, (A, B)))
    junior.hear(LOCK, Report(peer_state()))
    junior.hear(A, Report(peer_state()))
    junior.wait_for_role(Role.ELECTION)
    asked = junior.state.candidacy
    junior.hear(LOCK, PreVoteReply(asked.since, None, peer_state()))
    assert junior.state.candidacy.phase is Phase.PREVOTE
    junior.hear(A, PreVoteReply(asked.since, None, peer_state()))
    assert junior.state.candidacy.phase is Phase.VOTE


def holder_of_a_pause():
    hold = PoolSettings((A, B), (), (0, 1), LEASE, Hold(A, True, "work", 0))
    record = replace(CLEAN, config=PoolConfig(Term(64), 3, hold), term=Term(64), vote=A)
    holder = Member(RULES, record)
    holder.wait(LISTEN_MS)
    holder.feed(Persisted(holder.state.record.serial))
    assert holder.state.role is Role.LEADER
    return holder


def test_the_holder_of_a_pause_takes_a_term_above_that_of_the_lock():
    """The holder needs no election, but it needs the lock to end its pause."""
    holder = holder_of_a_pause()
    ahead = peer_state(known_term=Term(961), term=Term(961), led=Term(961))
    holder.hear(LOCK, AliveAck(holder.state.term, holder.now, Millis(0), ahead))
    holder.feed(Persisted(holder.state.record.serial))
    assert holder.state.term > 961


def test_the_holder_of_a_pause_keeps_its_term_after_a_failed_candidacy():
    holder = holder_of_a_pause()
    holder.hear(B, Report(peer_state(known_term=Term(961), led=Term(64))))
    holder.feed(Persisted(holder.state.record.serial))
    assert holder.state.term == 128


def test_after_a_crash_only_the_holder_gets_the_lock_at_once():
    """Otherwise the only remaining member would wait for its own lease."""
    files = locked_by(A, 64)
    record = Record(promised_term=Term(64), promised_to=A)
    assert isinstance(files.ask(Lock(A, RUN_MARK[A], record), lock_request(128))[0], Vote)
    assert isinstance(files.ask(Lock(B, RUN_MARK[B], record), lock_request(193))[0], Refused)


def test_a_removed_member_that_has_the_lock_causes_no_busy_loop():
    hold = PoolSettings((A, B), (), (0, 1), LEASE, Hold(A, True, "work", 0))
    holder = Member(RULES, replace(CLEAN, config=PoolConfig(Term(64), 3, hold)))
    for name in (LOCK, B):
        holder.hear(name, Report(peer_state()))
    holder.do_what_is_due()
    stranger = peer_state(leader=Name("gone:1"), term=Term(70))
    asked = holder.state.candidacy.since
    holder.hear(LOCK, PreVoteReply(asked, VoteDenial.LEADER_ALIVE, stranger))
    assert wake_at(RULES, holder.state) > holder.now
    assert holder.state.role is Role.PASSIVE


def test_a_leader_logs_that_it_could_not_renew_the_lock():
    leader = leader_of(RULES, LOCK)
    assert "could not renew the lock" in log_text(leader.wait(LEASE))


def test_any_member_writes_a_hold_into_a_lock_that_nobody_holds():
    """The holder of the `disable` may be cut off from the file server."""
    files, theirs = LockFiles(), Lock(B, RUN_MARK[B])
    config = PoolConfig(Term(64), 2, replace(LISTS, hold=Hold(A, False, "no file server", 0, 0)))
    files.ask(Lock(A, RUN_MARK[A]), lock_request(64))
    files.ask(theirs, OffersConfig(config))
    assert files.claim.config != config.id, "the lock is held"
    files.now += PROMISE
    assert files.ask(theirs, OffersConfig(config)) == ()
    assert (files.claim.config, files.claim.holder) == (config.id, None)
