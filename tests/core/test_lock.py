"""Mode lock: what the lock says to one member, and what a member does with it."""

from collections.abc import Callable
from typing import Any

import pytest

from hadelect.core.effects import Answer, Record
from hadelect.core.election.lock import (
    MARKS,
    FindClaim,
    Lock,
    LockState,
    Read,
    Remember,
    Rename,
    Touch,
    Write,
    queued,
)
from hadelect.core.events import ForcePool, PeerRefused, Persisted
from hadelect.core.frozen import replace
from hadelect.core.member import wake_at
from hadelect.core.messages import (
    Alive,
    AliveAck,
    Goodbye,
    HoldsConfig,
    Message,
    OffersConfig,
    PreVote,
    PreVoteReply,
    Refused,
    Report,
    Resign,
    Vote,
    VoteRequest,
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
from tests.core.member import (
    CLEAN,
    A,
    B,
    Member,
    ack,
    leader_of,
    of,
    peer_state,
    proof_of,
    reasons,
    rules_of,
)

NEW = LockState(1)
MARK = {A: 11, B: 22}
LEASE = Millis(3000)
LISTS = PoolSettings((A, B), (), (0, 1), LEASE)


class Files:
    """A file system with one lock; `twist` may change an answer, or what is there."""

    def __init__(self) -> None:
        self.claim, self.now = NEW, 0
        self.asked: list[Any] = []
        self.configs: dict[tuple[Term, int], PoolConfig] = {}
        self.twist: Callable[[Any], Any] = lambda answer: answer

    def ask(self, lock: Lock, message: Message) -> tuple[Message, ...]:
        answers = lock.answer(message)
        try:
            request = next(answers)
            while True:
                request = answers.send((self.twist(self.carry_out(request)), Millis(self.now)))
        except StopIteration as end:
            return end.value

    def carry_out(self, request: Any) -> Any:
        self.asked.append(request)
        match request:
            case FindClaim():
                return self.claim
            case Rename(old, new):
                done = old == self.claim
                self.claim = new if done else self.claim
                return done
            case Read(id):
                return self.configs[id]
            case Write(config):
                self.configs[config.id] = config
        return None


def granted(term: int, sent_at: int = 0) -> Vote:
    """Without replication, taking the lock counts as a start."""
    return Vote(Term(term), Millis(sent_at), mark=StateMark(Term(term)))


def vote_for(term: int, sent_at: int = 0, **more: Any) -> VoteRequest:
    return VoteRequest(Term(term), Millis(sent_at), LEASE, "", more.pop("proof", None), **more)


def alive(name: Name, term: int, sent_at: int, lease_ms: int = LEASE) -> Alive:
    state = peer_state(Role.LEADER, leader=name, term=Term(term))
    return Alive(Term(term), Millis(sent_at), Millis(lease_ms), "", state)


def held_by(name: Name, term: int) -> Files:
    files = Files()
    assert files.ask(Lock(name, MARK[name]), vote_for(term)) == (granted(term),)
    return files


def test_one_of_two_gets_the_lock():
    files = Files()
    ours, theirs = Lock(A, MARK[A]), Lock(B, MARK[B])
    assert files.ask(ours, vote_for(64)) == (granted(64, 0),)
    (said,) = files.ask(theirs, vote_for(65))
    assert (said.refusal, said.peer_state.leader) == (VoteDenial.LEADER_ALIVE, A)


def test_the_lock_is_free_once_its_name_has_not_changed_for_a_lease():
    files, other = held_by(A, 64), Lock(B, MARK[B])
    files.now = 1000
    files.ask(other, Report(peer_state()))  # Seen first now.
    files.now = 4029
    (said,) = files.ask(other, vote_for(65, 4029))
    assert said.refusal is VoteDenial.LEADER_ALIVE
    files.now = 4030
    assert files.ask(other, vote_for(65, 4030)) == (granted(65, 4030),)


def test_a_holder_that_comes_back_too_late_has_lost_it():
    files, ours = Files(), Lock(A, MARK[A])
    files.ask(ours, vote_for(64))
    files.claim = LockState(9 * MARKS, B, Term(65), LEASE)
    (ack,) = files.ask(ours, alive(A, 64, 5000))
    assert (ack.lease_ms, ack.peer_state.leader, ack.peer_state.term) == (0, B, 65)


def test_a_proof_and_the_holder_itself_free_the_lock():
    files = held_by(A, 64)
    assert isinstance(files.ask(Lock(B, MARK[B]), vote_for(65, proof=proof_of(A, 64)))[0], Vote)
    files, holder = Files(), Lock(A, MARK[A])
    files.ask(holder, vote_for(64))
    files.ask(holder, Withdraw(Term(1)))  # Of another candidacy.
    assert files.claim.holder == A
    files.ask(holder, Resign(proof_of(A, 64), B, "an upgrade"))
    assert files.claim.holder is None
    assert (
        files.ask(Lock(B, MARK[B]), PreVote(Millis(7), None, None, peer_state()))[0].refusal is None
    )


def test_the_holder_may_take_its_own_lock_again():
    """Its process tree is dead, or it would not ask."""
    files, holder = Files(), Lock(A, MARK[A])
    files.ask(holder, vote_for(64))
    assert files.ask(holder, vote_for(64, 20)) == (granted(64, 20),)
    assert files.ask(holder, vote_for(128, 30)) == (granted(128, 30),)


def test_a_term_never_comes_back():
    files, holder = Files(), Lock(B, MARK[B])
    files.ask(holder, vote_for(65))
    files.ask(holder, Withdraw(Term(65)))
    (said,) = files.ask(Lock(A, MARK[A]), vote_for(64))
    assert (said.refusal, said.peer_state.known_term) == (VoteDenial.OLD_TERM, 65)


def test_a_lost_answer_to_a_rename():
    files, ours = Files(), Lock(A, MARK[A])
    files.twist = lambda answer: False if answer is True else answer
    assert isinstance(files.ask(ours, vote_for(64))[0], Vote)


def test_an_earlier_rename_gives_no_time_to_a_later_heartbeat():
    """The first rename was carried out, and its answer was an error: so the second fails. The name
    is of the first one, whose time is shorter.
    """
    files, ours = Files(), Lock(A, MARK[A])
    files.ask(ours, vote_for(64))
    answers = ours.answer(alive(A, 64, 500))
    files.carry_out(next(answers))  # `answers` gets no answer: the system call has failed.
    before = files.claim
    files.twist = lambda answer: before if isinstance(answer, LockState) else answer
    second = ours.answer(alive(A, 64, 3400))
    rename = next(second)
    assert rename.new != before
    assert files.carry_out(rename) is False


def test_two_lives_use_no_number_twice():
    """The second life sees an old name, and chooses the same term."""
    first, second = Lock(A, 11), Lock(A, 12)
    names = []
    for life in (first, second):
        answers = life.answer(vote_for(64))
        next(answers)
        names.append(answers.send((NEW, Millis(0))).new)
    assert names[0] != names[1]
    assert [name.number % MARKS for name in names] == [11, 12]


def test_a_new_term_does_not_shorten_what_the_holder_counts_on():
    """A leader may take a higher term without touching its scheduler."""
    files, ours = Files(), Lock(A, MARK[A])
    files.ask(ours, alive(A, 64, 0, 60_000))
    files.ask(ours, alive(A, 128, 1000, 3000))
    assert files.claim.lease_ms == 59_000


def test_a_seat_that_went_to_another_member():
    """So did its terms: that one leads the term that we once claimed in vain."""
    files = held_by(B, 64)
    record = Record(promised_term=Term(64), promised_to=A)
    assert isinstance(files.ask(Lock(A, MARK[A], record), vote_for(128))[0], Refused)


def test_a_rename_that_fails_again_and_again_is_no_vote():
    files = Files()
    files.carry_out = lambda request: isinstance(request, FindClaim) and files.claim
    (said,) = files.ask(Lock(A, MARK[A]), vote_for(64))
    assert said.refusal is VoteDenial.PROMISED
    ours = Lock(A, MARK[A])
    ours._taken = Term(64)
    assert files.ask(ours, alive(A, 64, 5))[0].lease_ms == 0


def test_a_shorter_lease_waits_for_the_longer_one():
    files, ours = Files(), Lock(A, MARK[A])
    files.ask(ours, vote_for(64))
    (ack,) = files.ask(ours, alive(A, 64, 500, 1000))
    assert (ack.lease_ms, files.claim.lease_ms) == (1000, 2500)
    files.ask(ours, alive(A, 64, 2500, 1000))
    assert files.claim.lease_ms == 1000


def test_who_holds_the_pool_takes_the_lock_without_a_vote():
    files, ours = Files(), Lock(A, MARK[A])
    assert files.ask(ours, alive(A, 64, 0))[0].lease_ms == LEASE
    assert files.claim.holder == A


def test_the_agreed_configuration_lies_beside_the_lock():
    config, files, ours = PoolConfig(Term(64), 1, LISTS), Files(), Lock(A, MARK[A])
    assert files.ask(ours, OffersConfig(config)) == ()  # Only the holder writes.
    files.ask(ours, vote_for(64))
    assert files.ask(ours, OffersConfig(config)) == (HoldsConfig(config.id),)
    assert files.ask(ours, OffersConfig(config)) == (HoldsConfig(config.id),)
    assert files.ask(ours, OffersConfig(replace(config, number=0))) == ()
    said = files.ask(Lock(B, MARK[B]), vote_for(65, proof=proof_of(A, 64)))
    assert (said[0].refusal, said[1]) == (VoteDenial.OLD_CONFIG, OffersConfig(config))
    files.carry_out = lambda request: isinstance(request, FindClaim) and files.claim
    assert files.ask(ours, OffersConfig(replace(config, number=2))) == ()


def test_an_older_copy_is_free_for_its_holder_at_once_and_for_others_after_a_lease():
    files, ours, theirs = Files(), Lock(A, MARK[A]), Lock(B, MARK[B])
    files.ask(ours, vote_for(64))
    files.ask(theirs, Report(peer_state()))
    files.claim, files.now = NEW, 500
    assert files.ask(theirs, vote_for(65))[0].refusal is VoteDenial.LEADER_ALIVE
    assert files.ask(ours, alive(A, 64, 500))[0].lease_ms == LEASE
    assert files.claim.number > 2 * MARKS
    files.claim, files.now = NEW, 3530
    assert files.ask(ours, alive(A, 64, 3530))[0].lease_ms == 0  # Its authority is over.
    assert isinstance(files.ask(theirs, vote_for(65))[0], Vote)


def test_a_holder_that_is_denied_goes_on_trying_the_file_system():
    """Else its time would stand still, and a mount that takes no writes would seem to answer."""
    files, ours = Files(), Lock(A, MARK[A])
    files.ask(ours, vote_for(64))
    older = files.claim
    files.ask(ours, alive(A, 64, 0))
    files.claim, files.now = older, 4000
    files.ask(ours, Report(peer_state()))
    assert files.ask(ours, alive(A, 64, 4000))[0].lease_ms == 0
    files.now = 8000
    files.ask(ours, alive(A, 64, 8000))
    assert files.ask(ours, alive(A, 64, 8000))[0].lease_ms == LEASE


def test_a_standby_writes_once_in_a_lease_and_after_a_rename_that_failed():
    files, standby = Files(), Lock(B, MARK[B])
    for files.now in (0, 1000, 3000):
        files.ask(standby, Report(peer_state(longest_lease_ms=LEASE)))
    assert files.asked.count(Touch()) == 2
    files.twist = lambda answer: False if answer is True else answer
    files.ask(standby, vote_for(65))
    assert files.asked[-2:] == [Touch(), FindClaim()]


def test_the_leaders_lock_is_remembered_once():
    """An operator may choose another one afterwards."""
    files, standby = Files(), Lock(B, MARK[B])
    for _ in range(2):
        files.ask(standby, Report(peer_state(lock="id-1")))
    assert [one for one in files.asked if isinstance(one, Remember)] == [Remember("id-1")]


def test_a_holder_whose_hold_has_ended_does_not_take_the_lock():
    files, ended = Files(), PoolConfig(Term(65), 5, LISTS)
    files.claim, files.configs = replace(NEW, config=ended.id), {ended.id: ended}
    assert files.ask(Lock(A, MARK[A]), alive(A, 128, 0)) == (OffersConfig(ended),)
    assert files.claim.holder is None


def test_the_lock_answers_only_what_needs_an_answer():
    assert Files().ask(Lock(A, MARK[A]), Goodbye("")) == ()


def test_of_one_kind_only_the_newest_message_waits():
    first, second = alive(A, 64, 0), alive(A, 64, 500)
    resign = Withdraw(Term(64))
    assert queued((resign, first), second) == (second, resign)  # A scheduler depends on it.
    assert queued((first,), resign) == (first, resign)


# --- The member ---

RULES = rules_of(A, Arbitration.LOCK, (A, B))


@pytest.mark.parametrize(("heard_ms", "is_copy"), [(5000, False), (7000, True)])
@pytest.mark.parametrize(
    "cure", [peer_state(term=Term(65), leader=B, lock="one"), peer_state(lock="a new one")]
)
def test_a_lock_that_a_living_leader_does_not_renew_is_a_copy(heard_ms, is_copy, cure):
    member, idle = Member(RULES), Report(peer_state(term=Term(65), lock="one"))
    for passed in range(0, 20_000, 500):
        if passed < heard_ms:
            member.follow(B, 65)
        member.hear(LOCK, idle)
        member.wait(500)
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
def test_the_promise_names_the_lock(left: int | None):
    assert "must reach the lock file" in promise_in_words(RULES, left)


def test_the_lock_alone_elects():
    leader = leader_of(RULES, LOCK)
    ack(leader, LOCK)
    told = explain(RULES, leader.state, leader.now)
    topics = [line.topic for line in told]
    assert Topic.HAS_LOCK in topics
    assert Topic.ACKS not in topics


def test_what_a_member_without_the_lock_explains():
    told = explain(RULES, Member(RULES).state, Millis(0))
    assert Topic.UNFIT in [line.topic for line in told]


def test_a_lost_disk_makes_nobody_mute():
    """The lock remembers for all."""
    assert Member(RULES, None).state.embargo_until < 0
    assert Member(rules_of(A, members=(A, B)), None).state.embargo_until > 0


def test_nobody_is_forced_out():
    told = Member(RULES).feed(ForcePool(1, (B,), "it has burnt"))
    assert "mode lock needs no majority" in of(told, Answer)[0].text


def test_a_senior_member_may_object_before_the_lock_decides():
    """The lock is on this machine's side: it answers first."""
    junior = Member(rules_of(B, Arbitration.LOCK, (A, B)))
    junior.hear(LOCK, Report(peer_state()))
    junior.hear(A, Report(peer_state()))
    junior.wait(1000)
    asked = junior.state.candidacy
    junior.hear(LOCK, PreVoteReply(asked.since, None, peer_state()))
    assert junior.state.candidacy.phase is Phase.PREVOTE
    junior.hear(A, PreVoteReply(asked.since, None, peer_state()))
    assert junior.state.candidacy.phase is Phase.VOTE


def test_who_holds_the_pool_takes_a_term_above_that_of_the_lock():
    """It was elected by nobody. Without the lock, its hold could not end."""
    hold = PoolSettings((A, B), (), (0, 1), LEASE, Hold(A, True, "work", 0))
    record = replace(CLEAN, config=PoolConfig(Term(64), 3, hold), term=Term(64), vote=A)
    holder = Member(RULES, record)
    holder.wait(3200)
    holder.feed(Persisted(holder.state.record.serial))
    assert holder.state.role is Role.LEADER
    ahead = peer_state(known_term=Term(961), term=Term(961))
    holder.hear(LOCK, AliveAck(holder.state.term, holder.now, Millis(0), ahead))
    holder.feed(Persisted(holder.state.record.serial))
    assert holder.state.term > 961


def test_after_a_crash_the_holder_knows_its_lock():
    """Else the only member that is left would wait for itself."""
    files = held_by(A, 64)
    record = Record(promised_term=Term(64), promised_to=A)
    assert isinstance(files.ask(Lock(A, MARK[A], record), vote_for(128))[0], Vote)
    assert isinstance(files.ask(Lock(B, MARK[B], record), vote_for(193))[0], Refused)


def test_a_leader_that_is_no_member_costs_no_busy_loop():
    """It has the lock although it was removed. Who holds the pool asks again when that is over."""
    hold = PoolSettings((A, B), (), (0, 1), LEASE, Hold(A, True, "work", 0))
    holder = Member(RULES, replace(CLEAN, config=PoolConfig(Term(64), 3, hold)))
    for name in (LOCK, B):
        holder.hear(name, Report(peer_state()))
    holder.wait(1)
    stranger = peer_state(leader=Name("gone:1"), term=Term(70))
    asked = holder.state.candidacy.since
    holder.hear(LOCK, PreVoteReply(asked, VoteDenial.LEADER_ALIVE, stranger))
    assert wake_at(RULES, holder.state) > holder.now
    assert holder.state.role is Role.PASSIVE


def test_a_leader_that_cannot_renew_the_lock():
    leader = leader_of(RULES, LOCK)
    assert "could not renew the lock" in reasons(leader.wait(LEASE))


def test_any_member_writes_a_hold_into_a_lock_that_nobody_holds():
    """The holder of the `disable` may be cut off from the file server."""
    files, theirs = Files(), Lock(B, MARK[B])
    config = PoolConfig(Term(64), 2, replace(LISTS, hold=Hold(A, False, "no file server", 0, 0)))
    files.ask(Lock(A, MARK[A]), vote_for(64))
    files.ask(theirs, OffersConfig(config))
    assert files.claim.config != config.id, "the lock is held"
    files.now += 4000
    assert files.ask(theirs, OffersConfig(config)) == ()
    assert (files.claim.config, files.claim.holder) == (config.id, None)
