"""Who is granted what: every refusal and what voids a promise."""

import pytest

from hadelect.core.effects import Persist, Record, Send
from hadelect.core.events import ControlleeChanged, DeathNotice, Persisted, PersistFailed, Shutdown
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    AliveAck,
    DeathProof,
    Goodbye,
    Hello,
    Leader,
    PreVote,
    PreVoteReply,
    Refused,
    Report,
    Resign,
    Vote,
    VoteRequest,
    Withdraw,
)
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.peers import reached
from hadelect.core.replication.versions import NO_MARK
from hadelect.core.vocabulary import (
    LONGEST_LEASE_MS,
    Arbitration,
    ControlleeState,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
    promise_length,
)
from tests.core.member import (
    LISTEN,
    SECRETS,
    WITHOUT_LOCK,
    A,
    B,
    C,
    Member,
    hash_of,
    leader_of,
    of,
    peer_state,
    proof_of,
    rules_of,
    say_alive,
    sent,
)

LEASE = Millis(3000)
LONGEST_SILENCE = promise_length(LONGEST_LEASE_MS)


def claim(name: Name, term: int, sent_at: int = 7, proof: DeathProof | None = None) -> VoteRequest:
    return VoteRequest(Term(term), Millis(sent_at), LEASE, hash_of(SECRETS[name]), proof)


def hello(life: str) -> Hello:
    return Hello(rules_of(A).identity, "1", life, Role.PASSIVE)


def refusals(effects: tuple[object, ...]) -> list[VoteDenial]:
    return [refused.refusal for refused in sent(effects, Refused)]  # type: ignore[arg-type]


def test_a_vote_leaves_only_after_it_is_on_disk() -> None:
    """The vote waits in the Persist that makes it durable, and echoes the claim's send time."""
    told = Member(rules_of(C)).hear(A, claim(A, 64))
    (persist,) = of(told, Persist)
    assert persist.record.vote == A
    assert persist.record.promised_to == A
    assert persist.then == (Send(A, Vote(Term(64), Millis(7), mark=NO_MARK)),)


def test_a_voter_grants_nobody_else_before_its_promise_ends() -> None:
    """Until lease + 1 % after receipt it refuses; then it grants a higher term."""
    voter = Member(rules_of(C))
    voter.hear(A, claim(A, 64))
    voter.now = Millis(3029)
    assert refusals(voter.hear(B, claim(B, 65))) == [VoteDenial.PROMISED]
    voter.now = Millis(3030)
    assert sent(voter.hear(B, claim(B, 65)), Vote)


def test_another_life_of_a_name_is_another_candidate() -> None:
    """A second daemon under the leader's name, on another machine, gets no vote while the leader
    may count on us.
    """
    voter = Member(rules_of(C))
    voter.hear(A, hello("first"))
    voter.hear(A, claim(A, 64))
    voter.hear(A, hello("second"))
    voter.now = Millis(3029)
    assert refusals(voter.hear(A, claim(A, 128))) == [VoteDenial.PROMISED]
    voter.hear(A, hello("first"))
    assert sent(voter.hear(A, claim(A, 192)), Vote)


def test_whom_others_hear_lead_is_not_who_asks_for_votes() -> None:
    """Two daemons under one name, and the one that leads has no link to us: its double, on a copy
    of its disk, would be elected beside it.
    """
    voter = Member(rules_of(C))
    voter.hear(A, hello("first"))
    voter.follow(A, 64)
    voter.hear(A, hello("second"))
    heard = Report(peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(100)))
    for _ in range(4):
        voter.wait(1000)
        voter.hear(B, heard)
        told = voter.hear(A, PreVote(voter.now, None, None, peer_state()))
        assert [reply.refusal for reply in sent(told, PreVoteReply)] == [VoteDenial.LEADER_ALIVE]
        assert refusals(voter.hear(A, claim(A, 128))) == [VoteDenial.LEADER_ALIVE]
    voter.wait(3000)
    assert sent(voter.hear(A, claim(A, 128)), Vote)


def test_the_same_claim_is_granted_again() -> None:
    """A claim heard twice is one vote, written once."""
    voter = Member(rules_of(C))
    voter.hear(A, claim(A, 64))
    voter.feed(Persisted(voter.state.record.serial))
    assert of(voter.hear(A, claim(A, 64)), Send) == [
        Send(A, Vote(Term(64), Millis(7), mark=NO_MARK))
    ]


def test_a_claim_of_an_old_term_is_refused() -> None:
    """Also when nothing is promised any more; the refusal tells the highest term known."""
    voter = Member(rules_of(C), found=Record(term=Term(640), vote=B, clean=True))
    told = voter.hear(A, claim(A, 64))
    assert refusals(told) == [VoteDenial.OLD_TERM]
    assert sent(told, Refused)[0].peer_state.known_term == 640


def test_withdraw_frees_the_voter() -> None:
    """But only the withdrawal of that very candidacy."""
    voter = Member(rules_of(C))
    voter.hear(A, claim(A, 64))
    voter.hear(A, Withdraw(Term(128)))
    voter.hear(B, Withdraw(Term(64)))
    assert refusals(voter.hear(B, claim(B, 65))) == [VoteDenial.PROMISED]
    voter.hear(A, Withdraw(Term(64)))
    assert sent(voter.hear(B, claim(B, 65)), Vote)


@pytest.mark.parametrize("arbitration", WITHOUT_LOCK)
def test_a_live_leader_is_protected(arbitration: Arbitration) -> None:
    """A voter that hears a leader refuses pre-votes and votes, and names it."""
    voter = Member(rules_of(C, arbitration))
    voter.hear(A, say_alive(A, 64))
    question = PreVote(Millis(1), None, None, peer_state())
    reply = sent(voter.hear(B, question), PreVoteReply)[0]
    assert (reply.refusal, reply.peer_state.leader) == (VoteDenial.LEADER_ALIVE, A)
    assert refusals(voter.hear(B, claim(B, 65))) == [VoteDenial.LEADER_ALIVE]


def test_a_secret_voids_the_promise_whoever_shows_it() -> None:
    """A candidate brings the proof along: one hearer of a death notice convinces all."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    forged = DeathProof(Term(64), A, "00" * 32)
    assert refusals(voter.hear(B, claim(B, 65, proof=forged))) == [VoteDenial.LEADER_ALIVE]
    assert sent(voter.hear(B, claim(B, 65, proof=proof_of(A, 64))), Vote)


def test_a_leader_known_from_others_only_is_not_protected_against_the_proof_of_its_end() -> None:
    """The hash that would check it was told to those who hear the leader; nothing is owed to a
    leader that never spoke to us. Of a leadership before that one the proof says nothing.
    """
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.wait(1000)
    voter.hear(B, Report(peer_state(term=Term(64), leader=A)))
    assert voter.state.leader == A
    for proof in (None, proof_of(A, 0), proof_of(B, 65)):
        assert refusals(voter.hear(B, claim(B, 65, proof=proof))) == [VoteDenial.LEADER_ALIVE]
    assert sent(voter.hear(B, claim(B, 65, proof=proof_of(A, 64))), Vote)


def test_a_released_leadership_is_over_for_good() -> None:
    """Later Alives and claims of it are echoes."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    voter.feed(DeathNotice(proof_of(A, 64)))
    assert voter.hear(A, say_alive(A, 64)) == ()
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.OLD_TERM]


def test_a_resignation_counts_from_the_leader_itself_or_with_the_secret() -> None:
    """A third member's word without the secret is nothing."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    forged = Resign(DeathProof(Term(64), A, "11" * 32), None, "so they say")
    assert voter.hear(B, forged) == ()
    voter.hear(A, Resign(DeathProof(Term(64), A, ""), B, "supervisor frozen"))
    assert sent(voter.hear(B, claim(B, 65)), Vote)


def test_a_mute_members_ack_does_not_count() -> None:
    """It may have voted for a later candidate that still counts on it; it is patient, no more."""
    voter = Member(rules_of(C), found=None)
    voter.hear(B, Report(peer_state()))
    (answer,) = of(voter.hear(A, say_alive(A, 64)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]
    assert voter.state.leader == A
    voter.now = Millis(3030)
    assert of(voter.hear(A, say_alive(A, 64)), Persist)


def test_a_mute_member_grants_nothing() -> None:
    """Without a record it owes silence to somebody it has forgotten, for a lease."""
    voter = Member(rules_of(C), found=None)
    for peer in (A, B):
        voter.hear(peer, Report(peer_state(never_saw_leader=False)))
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.MUTE]
    voter.now = Millis(3030)
    assert sent(voter.hear(A, claim(A, 64)), Vote)


def test_a_forgetful_member_votes_after_it_has_learned_the_terms() -> None:
    """Of a majority of the others; fewer do if none of them ever knew a leadership."""
    voter = Member(rules_of(C), found=None, now=Millis(0))
    voter.now = LONGEST_SILENCE
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.BLANK]
    voter.hear(A, Report(peer_state(never_saw_leader=False)))
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.BLANK]
    voter.hear(A, Report(peer_state(never_saw_leader=True)))
    assert sent(voter.hear(A, claim(A, 64)), Vote)


def test_without_memory_silence_is_as_long_as_any_lease_may_be() -> None:
    """It may have promised as much to whom it does not hear. Once all others have said how long
    they may count on a promise, the longest of these is enough.
    """
    voter = Member(rules_of(C), found=None)
    voter.hear(A, Report(peer_state(longest_lease_ms=Millis(9000), never_saw_leader=False)))
    assert voter.state.embargo_until == LONGEST_SILENCE
    voter.hear(B, Report(peer_state(longest_lease_ms=Millis(5000), never_saw_leader=False)))
    assert voter.state.embargo_until == 9090
    remembers = Member(rules_of(C))
    assert remembers.state.embargo_until < 0


def test_a_record_of_another_boot_may_be_a_backup() -> None:
    """What it says is kept; but its member is silent as if it had none, until it promises anew."""
    record = Record(term=Term(65), vote=B, led=Term(65), clean=True)
    voter = Member(rules_of(C), found=record, current=False)
    assert refusals(voter.hear(A, claim(A, 128))) == [VoteDenial.MUTE]
    voter.now = LONGEST_SILENCE
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.OLD_TERM]
    (vote,) = of(voter.hear(A, claim(A, 128)), Persist)
    assert not vote.record.started_without_record


@pytest.mark.parametrize("asks", [True, False], ids=["votes again", "acks again"])
def test_a_backup_is_one_until_something_new_is_promised(asks: bool) -> None:
    """Also if it names the very leadership that asks: else every later restart would be silent."""
    record = Record(
        term=Term(64),
        vote=A,
        promised_to=A,
        promised_term=Term(64),
        promised_hash=hash_of(SECRETS[A]),
        longest_lease_ms=LEASE,
    )
    voter = Member(rules_of(C), found=record, current=False)
    voter.now = LONGEST_SILENCE
    told = voter.hear(A, claim(A, 64) if asks else say_alive(A, 64))
    assert not of(told, Persist)[-1].record.started_without_record


def test_mode_none_trusts_a_record_of_another_boot() -> None:
    """There a vote is asked of all that are reached, and whoever leads refuses by itself."""
    voter = Member(rules_of(C, Arbitration.NONE), found=Record(), current=False)
    assert voter.state.embargo_until < 0


def test_an_alive_that_a_later_claim_has_overtaken_lowers_no_promise() -> None:
    """Else the end of the older leadership would free the voter of the newer one."""
    voter = Member(rules_of(C))
    voter.follow(A, 64)
    voter.hear(A, claim(A, 128))
    (answer,) = of(voter.hear(A, say_alive(A, 64)), Send)
    assert answer.message.peer_state.leader is None
    assert voter.state.promise
    assert voter.state.promise.term == 128


def test_a_peer_with_a_longer_lease_speaks_less_often_and_is_reached() -> None:
    """While a change of the lease is rolled out nobody seems to come and go."""
    member = Member(rules_of(C))
    member.hear(A, Report(peer_state(longest_lease_ms=Millis(20_000))))
    member.hear(B, Report(peer_state(longest_lease_ms=Millis(1000))))
    assert reached(member.rules, member.state, Millis(2999)) == (A, B)
    assert reached(member.rules, member.state, Millis(19_999)) == (A,)


def test_a_forgetful_member_in_mode_none_learns_from_those_it_reaches() -> None:
    """It cannot wait for members that are down."""
    voter = Member(rules_of(C, Arbitration.NONE), found=None)
    voter.now = Millis(4000)
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.BLANK]
    voter.hear(A, Report(peer_state(never_saw_leader=False)))
    assert sent(voter.hear(A, claim(A, 64)), Vote)


@pytest.mark.parametrize(
    "found, until",
    [
        (
            Record(promised_term=Term(64), promised_to=A, promised_until=Millis(900), clean=True),
            900,
        ),
        (Record(promised_term=Term(64), promised_to=A, longest_lease_ms=Millis(9000)), 9090),
        (Record(promised_term=Term(64), promised_to=A), 3030),
        (Record(promised_term=Term(65), promised_to=C), 0),
        (Record(), 0),
        (Record(clean=True, embargo_until=Millis(700)), 700),
    ],
)
def test_a_restart_honours_what_the_earlier_life_promised(found: Record, until: int) -> None:
    """A clean record tells until when; else silence is owed for the longest lease ever promised."""
    voter = Member(rules_of(C), found=found)
    if until:
        voter.now = Millis(until - 1)
        assert refusals(voter.hear(B, claim(B, 65))) in ([VoteDenial.PROMISED], [VoteDenial.MUTE])
    voter.now = Millis(until)
    assert sent(voter.hear(B, claim(B, 129)), Vote)


@pytest.mark.parametrize("clean", [True, False])
def test_a_restarted_voter_remembers_to_which_life_it_promised(clean: bool) -> None:
    """Else a second daemon under the leader's name only has to be quicker than the leader."""
    before = Member(rules_of(C))
    before.hear(A, hello("first"))
    told = before.follow(A, 64)
    if clean:
        told = before.feed(Shutdown("SIGTERM"))
    found = of(told, Persist)[-1].record
    voter = Member(rules_of(C), found=found)
    voter.hear(A, hello("second"))
    assert refusals(voter.hear(A, claim(A, 128))) == [VoteDenial.PROMISED]
    voter.hear(A, hello("first"))
    assert sent(voter.hear(A, claim(A, 128)), Vote)


def test_a_restarted_voter_is_freed_by_the_secret_it_remembers() -> None:
    """The hash is in the record, too."""
    found = Record(promised_term=Term(64), promised_to=A, promised_hash=hash_of(SECRETS[A]))
    voter = Member(rules_of(C), found=found)
    assert sent(voter.hear(B, claim(B, 65, proof=proof_of(A, 64))), Vote)


def test_a_member_in_pre_grants_nothing() -> None:
    """Nobody knows yet what still runs there."""
    voter = Member(rules_of(C), ready=False)
    assert refusals(voter.hear(A, claim(A, 64))) == [VoteDenial.MUTE]


def test_a_full_disk_is_no_vote() -> None:
    """The vote never leaves, and the next claim is refused at once."""
    voter = Member(rules_of(C))
    voter.hear(A, claim(A, 64))
    voter.feed(PersistFailed(voter.state.record.serial, "No space left on device"))
    voter.hear(A, Withdraw(Term(64)))
    assert refusals(voter.hear(B, claim(B, 65))) == [VoteDenial.NO_STORE]
    assert not voter.state.fitness.controllee
    told = voter.wait(6000)
    voter.feed(Persisted(of(told, Persist)[-1].record.serial))
    assert voter.state.fitness.store == ""


def test_a_witness_is_granted_nothing() -> None:
    """A witness votes, and never leads."""
    voter = Member(rules_of(B, members=(A, B), witnesses=(C,)))
    assert refusals(voter.hear(C, claim(C, 66))) == [VoteDenial.NOT_A_MEMBER]


def test_nothing_is_granted_beside_an_own_dying_tree() -> None:
    """An ex-leader votes only after its supervisor has verified the end of its tree."""
    member = Member(rules_of(A))
    member.wait(LISTEN)
    member.feed(Persisted(member.state.record.serial))
    member.hear(B, PreVoteReply(member.now, None, peer_state()))
    member.feed(Persisted(member.state.record.serial))
    assert member.state.candidacy is not None
    since = member.state.candidacy.since
    member.hear(B, Vote(Term(64), since))
    assert member.role() is Role.LEADER
    member.now = Millis(member.now + 3000)
    assert refusals(member.hear(B, claim(B, 65))) == [VoteDenial.PROMISED]
    assert member.state.controllee.state is ControlleeState.STOPPING
    dead = ControlleeChanged(
        Term(64),
        ControlleeState.STOPPED,
        asked=True,
        secret=SECRETS[A],
        next_secret_hash=hash_of("next"),
    )
    assert sent(member.feed(dead), Resign)
    assert sent(member.hear(B, claim(B, 65)), Vote)


def test_a_higher_unled_term_strands_nobody() -> None:
    """A member that voted for a candidacy that failed follows the old leader again."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    voter.feed(Persisted(voter.state.record.serial))
    voter.now = Millis(4000)
    voter.hear(B, claim(B, 65))
    voter.feed(Persisted(voter.state.record.serial))
    (answer,) = of(voter.hear(A, say_alive(A, 64)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]
    voter.hear(B, Withdraw(Term(65)))
    (persist,) = of(voter.hear(A, say_alive(A, 64)), Persist)
    assert persist.then[0].message.peer_state.leader == A  # type: ignore[union-attr]


def test_no_ack_before_the_promise_is_durable() -> None:
    """The first ack of a leadership waits for the disk; so do those that follow meanwhile."""
    voter = Member(rules_of(C))
    (persist,) = of(voter.hear(A, say_alive(A, 64, 1)), Persist)
    assert len(persist.then) == 1
    (answer,) = of(voter.hear(A, say_alive(A, 64, 2)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]
    voter.feed(Persisted(persist.record.serial))
    assert of(voter.hear(A, say_alive(A, 64, 3)), Send)


def test_a_voter_remembers_over_a_restart_that_its_candidate_led() -> None:
    """Seed 203185: only a witness could tell the next winner that its state was outdated."""
    voter = Member(rules_of(C))
    voter.hear(A, claim(A, 64))
    voter.feed(Persisted(voter.state.record.serial))
    told = voter.hear(A, say_alive(A, 64, 1))
    assert of(told, Send)  # The ack does not wait for this write.
    assert [one.record.led for one in of(told, Persist)] == [64]
    assert not of(voter.hear(A, say_alive(A, 64, 2)), Persist)


def test_a_longer_lease_is_written_before_it_is_promised() -> None:
    """The longest lease ever promised is what a restart must sit out."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64, 1))
    voter.feed(Persisted(voter.state.record.serial))
    longer = replace(say_alive(A, 64, 2), lease_ms=Millis(9000))
    (persist,) = of(voter.hear(A, longer), Persist)
    assert persist.record.longest_lease_ms == 9000


def test_a_long_lease_is_forgotten_once_its_silence_is_over() -> None:
    """Who once had a lease of ten minutes does not hold up a cold start for ever."""
    voter = Member(rules_of(C))
    voter.hear(A, replace(say_alive(A, 64, 1), lease_ms=Millis(600_000)))
    voter.feed(Persisted(voter.state.record.serial))
    voter.now = Millis(500_000)
    assert not of(voter.hear(A, say_alive(A, 64, 2)), Persist)
    assert voter.state.record.longest_lease_ms == 600_000
    voter.now = Millis(606_000)
    (persist,) = of(voter.hear(A, say_alive(A, 64, 3)), Persist)
    assert persist.record.longest_lease_ms == 3000


def test_goodbye_and_leader_are_heard() -> None:
    """A member that said goodbye is not reached any more; a leader's hash is remembered."""
    voter = Member(rules_of(C))
    voter.hear(A, Report(peer_state()))
    voter.hear(A, Goodbye("clean stop"))
    assert voter.state.peer(A).gone
    voter.hear(A, Report(peer_state()))
    assert not voter.state.peer(A).gone
    voter.hear(B, Leader(Term(65), LEASE, hash_of(SECRETS[B])))
    assert voter.state.known[-1].leadership.leader == B


@pytest.mark.parametrize("clean", [False, True])
def test_a_forgetful_member_that_restarts_is_still_forgetful(clean: bool) -> None:
    """A crash loop on an empty disk is not a memory: the record says that nothing is known."""
    (persist,) = of(Member(rules_of(C), found=None).boot_effects, Persist)
    again = Member(
        rules_of(C), found=replace(persist.record, clean=clean, embargo_until=Millis(900))
    )
    for peer in (A, B):
        again.hear(peer, Report(peer_state(never_saw_leader=False)))
    again.now = Millis(899)
    assert refusals(again.hear(A, claim(A, 64))) == [VoteDenial.MUTE]
    assert again.state.embargo_until == (900 if clean else 3030)
    again.now = again.state.embargo_until
    (vote,) = of(again.hear(A, claim(A, 64)), Persist)
    assert not vote.record.started_without_record


def test_a_leader_votes_for_nobody() -> None:
    """It is the leader that is alive."""
    member = leader_of(rules_of(), B, C)
    assert refusals(member.hear(B, claim(B, 65))) == [VoteDenial.LEADER_ALIVE]


def test_a_claim_of_a_released_leadership_is_an_echo() -> None:
    """Although its term is the highest ever heard of."""
    voter = Member(rules_of(B))
    voter.hear(C, Leader(Term(66), LEASE, hash_of(SECRETS[C])))
    voter.feed(DeathNotice(proof_of(C, 66)))
    assert refusals(voter.hear(C, claim(C, 66))) == [VoteDenial.OLD_TERM]


def test_no_term_below_one_that_was_led() -> None:
    """A candidate that never heard of it is told, so that the token never goes back."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 128))
    told = voter.hear(B, claim(B, 65, proof=proof_of(A, 128)))
    assert refusals(told) == [VoteDenial.OLD_TERM]
    assert sent(told, Refused)[0].peer_state.known_term == 128


def test_a_withdrawal_of_the_leader_that_is_followed_changes_no_patience() -> None:
    """Only a voter that follows nobody looks for another at once."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    voter.hear(A, Withdraw(Term(64)))
    assert voter.state.patience_until == 3000


def test_mode_none_a_voter_follows_nobody_beside_its_candidate() -> None:
    """The candidate may count on the vote."""
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.hear(A, claim(A, 64))
    (answer,) = of(voter.hear(B, say_alive(B, 65)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]


def test_a_slow_disk_answers_the_repeated_claim() -> None:
    """One write per vote; silence is promised anew each time it is asked for."""
    voter = Member(rules_of(C))
    voter.feed(Persisted(1))
    (persist,) = of(voter.hear(A, claim(A, 64, 7)), Persist)
    voter.now = Millis(500)
    assert voter.hear(A, claim(A, 64, 507)) == ()
    voter.feed(Persisted(persist.record.serial))
    voter.now = Millis(1000)
    assert sent(voter.hear(A, claim(A, 64, 1007)), Vote) == [
        Vote(Term(64), Millis(1007), mark=NO_MARK)
    ]
    voter.now = Millis(4029)
    assert refusals(voter.hear(B, claim(B, 65))) == [VoteDenial.PROMISED]


def test_a_leader_that_asks_for_votes_leads_no_more() -> None:
    """Nobody protects it against others any longer than the promise lasts."""
    voter = Member(rules_of(B))
    voter.hear(A, say_alive(A, 64))
    voter.hear(A, PreVote(Millis(1), None, None, peer_state()))
    assert voter.state.leader is None
    assert refusals(voter.hear(C, claim(C, 66))) == [VoteDenial.PROMISED]


def test_a_standby_that_restarts_acks_the_leader_its_record_names() -> None:
    """Whatever its disk does now: the promise is on it already."""
    found = Record(promised_term=Term(64), promised_to=A, longest_lease_ms=LEASE)
    voter = Member(rules_of(C), found=found)
    voter.feed(PersistFailed(1, "No space left on device"))
    (ack,) = of(voter.hear(A, say_alive(A, 64)), Send)
    assert ack.message.peer_state.leader == A  # type: ignore[union-attr]


def test_mode_none_nobody_stands_before_it_has_heard_the_others() -> None:
    """In the first lease of a life: else a member that has just started reaches nobody and wins."""
    found = Record(promised_term=Term(64), promised_to=A, promised_hash=hash_of(SECRETS[A]))
    voter = Member(rules_of(C, Arbitration.NONE), found=found)
    voter.feed(DeathNotice(proof_of(A, 64)))
    assert voter.role() is Role.PASSIVE
    assert B in blocker(voter.rules, voter.state, voter.now)
    for peer in (A, B):
        voter.hear(peer, Report(peer_state(fit=False)))
    voter.wait(600)
    assert voter.role() is Role.ELECTION


def test_a_term_of_somebody_else_is_nonsense() -> None:
    """Terms are unique by position; a faulty peer's claim to another's is dropped."""
    voter = Member(rules_of(C))
    assert voter.hear(A, claim(A, 65)) == ()
    assert voter.hear(A, say_alive(A, 0)) == ()
    assert voter.state.leader is None


def test_an_ack_counts_for_what_a_crash_leaves() -> None:
    """While a record is being written, the disk may keep the old one or the new one."""
    voter = Member(rules_of(C))
    long = replace(say_alive(A, 64), lease_ms=Millis(14_000))
    voter.hear(A, long)
    voter.feed(Persisted(voter.state.record.serial))
    voter.now = Millis(voter.now + 12_000)
    (shorter,) = of(voter.hear(A, say_alive(A, 64)), Persist)
    assert shorter.record.longest_lease_ms == LEASE
    assert not of(voter.hear(A, long), Send)


def test_mode_none_a_term_that_is_over_is_followed_again_with_another_secret() -> None:
    """Its leader has lost its record. A late Alive of the first leadership is still ignored."""
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.follow(A, 64)
    voter.feed(DeathNotice(proof_of(A, 64)))
    assert not sent(voter.hear(A, say_alive(A, 64)), AliveAck)
    again = replace(say_alive(A, 64), secret_hash=hash_of("another"))
    assert sent(voter.hear(A, again), AliveAck)[-1].peer_state.leader == A
