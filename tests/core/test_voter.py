"""When a member votes or acks, when it refuses, and what ends its promise."""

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
    Withdraw,
)
from hadelect.core.queries.blockers import blocker
from hadelect.core.queries.peers import reached
from hadelect.core.replication.versions import NO_MARK
from hadelect.core.scheduler.fitness_changes import STORE_RETRY_MS
from hadelect.core.vocabulary import (
    LONGEST_LEASE_MS,
    Arbitration,
    ControlleeState,
    Millis,
    Role,
    Term,
    VoteDenial,
    promise_length,
)
from tests.core.member import (
    LEASE,
    LISTEN_MS,
    PROMISE,
    REPORT,
    ROUND,
    SECRETS,
    WITHOUT_LOCK,
    A,
    B,
    C,
    Member,
    hash_of,
    leader_of,
    of_type,
    peer_state,
    proof_of,
    refusals,
    rules_of,
    say_alive,
    sent,
    vote_request,
)

LONGEST_SILENCE = promise_length(LONGEST_LEASE_MS)


def hello(life: str) -> Hello:
    return Hello(rules_of(A).identity, "1", life, Role.PASSIVE)


def test_a_vote_is_sent_only_after_it_is_on_disk() -> None:
    effects = Member(rules_of(C)).hear(A, vote_request(A, 64))
    (persist,) = of_type(effects, Persist)
    assert persist.record.vote == A
    assert persist.record.promised_to == A
    assert persist.then == (Send(A, Vote(Term(64), Millis(7), mark=NO_MARK)),)


def test_a_voter_grants_nobody_else_before_its_promise_ends() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, vote_request(A, 64))
    voter.now = Millis(PROMISE - 1)
    assert refusals(voter.hear(B, vote_request(B, 65))) == [VoteDenial.PROMISED]
    voter.now = PROMISE
    assert sent(voter.hear(B, vote_request(B, 65)), Vote)


def test_a_second_daemon_under_the_same_name_is_another_candidate() -> None:
    """The second daemon may run on another machine, while the first one relies on the promise."""
    voter = Member(rules_of(C))
    voter.hear(A, hello("first"))
    voter.hear(A, vote_request(A, 64))
    voter.hear(A, hello("second"))
    voter.now = Millis(PROMISE - 1)
    assert refusals(voter.hear(A, vote_request(A, 128))) == [VoteDenial.PROMISED]
    voter.hear(A, hello("first"))
    assert sent(voter.hear(A, vote_request(A, 192)), Vote)


def test_a_clone_of_a_leader_that_peers_still_reach_gets_no_vote() -> None:
    """The real leader has no link to this voter, so only the peers' reports protect it."""
    voter = Member(rules_of(C))
    voter.hear(A, hello("first"))
    voter.follow(A, 64)
    voter.hear(A, hello("second"))
    heard = Report(peer_state(term=Term(64), leader=A, leader_heard_ms=Millis(100)))
    for _ in range(4):
        voter.wait(REPORT)
        voter.hear(B, heard)
        effects = voter.hear(A, PreVote(voter.now, None, None, peer_state()))
        assert [reply.refusal for reply in sent(effects, PreVoteReply)] == [VoteDenial.LEADER_ALIVE]
        assert refusals(voter.hear(A, vote_request(A, 128))) == [VoteDenial.LEADER_ALIVE]
    voter.wait(LEASE)
    assert sent(voter.hear(A, vote_request(A, 128)), Vote)


def test_a_repeated_vote_request_is_granted_at_once() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, vote_request(A, 64))
    voter.feed(Persisted(voter.state.record.serial))
    assert of_type(voter.hear(A, vote_request(A, 64)), Send) == [
        Send(A, Vote(Term(64), Millis(7), mark=NO_MARK))
    ]


def test_a_request_for_an_old_term_is_refused_with_the_highest_known_term() -> None:
    voter = Member(rules_of(C), found=Record(term=Term(640), vote=B, clean=True))
    effects = voter.hear(A, vote_request(A, 64))
    assert refusals(effects) == [VoteDenial.OLD_TERM]
    assert sent(effects, Refused)[0].peer_state.known_term == 640


def test_only_the_withdrawal_of_its_own_candidate_and_term_frees_a_voter() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, vote_request(A, 64))
    voter.hear(A, Withdraw(Term(128)))
    voter.hear(B, Withdraw(Term(64)))
    assert refusals(voter.hear(B, vote_request(B, 65))) == [VoteDenial.PROMISED]
    voter.hear(A, Withdraw(Term(64)))
    assert sent(voter.hear(B, vote_request(B, 65)), Vote)


@pytest.mark.parametrize("arbitration", WITHOUT_LOCK)
def test_a_voter_with_a_live_leader_refuses_pre_votes_and_votes(arbitration: Arbitration) -> None:
    voter = Member(rules_of(C, arbitration))
    voter.hear(A, say_alive(A, 64))
    question = PreVote(Millis(1), None, None, peer_state())
    reply = sent(voter.hear(B, question), PreVoteReply)[0]
    assert (reply.refusal, reply.peer_state.leader) == (VoteDenial.LEADER_ALIVE, A)
    assert refusals(voter.hear(B, vote_request(B, 65))) == [VoteDenial.LEADER_ALIVE]


def test_a_secret_voids_the_promise_whoever_shows_it() -> None:
    """Only the candidate needs to receive the death notice, because it passes the secret on."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    forged = DeathProof(Term(64), A, "00" * 32)
    assert refusals(voter.hear(B, vote_request(B, 65, proof=forged))) == [VoteDenial.LEADER_ALIVE]
    assert sent(voter.hear(B, vote_request(B, 65, proof=proof_of(A, 64))), Vote)


def test_a_death_proof_for_a_leader_that_only_peers_reach_is_accepted_unchecked() -> None:
    """The voter lacks the hash to check the proof, but has promised nothing to that leader."""
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.wait(REPORT)
    voter.hear(B, Report(peer_state(term=Term(64), leader=A)))
    assert voter.state.leader == A
    for proof in (None, proof_of(A, 0), proof_of(B, 65)):
        assert refusals(voter.hear(B, vote_request(B, 65, proof=proof))) == [
            VoteDenial.LEADER_ALIVE
        ]
    assert sent(voter.hear(B, vote_request(B, 65, proof=proof_of(A, 64))), Vote)


def test_heartbeats_and_vote_requests_of_a_dead_leadership_have_no_effect() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    voter.feed(DeathNotice(proof_of(A, 64)))
    assert voter.hear(A, say_alive(A, 64)) == ()
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.OLD_TERM]


def test_a_resignation_without_the_secret_is_valid_only_from_the_leader_itself() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    forged = Resign(DeathProof(Term(64), A, "11" * 32), None, "so they say")
    assert voter.hear(B, forged) == ()
    voter.hear(A, Resign(DeathProof(Term(64), A, ""), B, "supervisor frozen"))
    assert sent(voter.hear(B, vote_request(B, 65)), Vote)


def test_an_ack_under_a_vote_embargo_promises_nothing() -> None:
    """The member may have forgotten a vote on which a later candidate still relies."""
    voter = Member(rules_of(C), found=None)
    voter.hear(B, Report(peer_state()))
    (answer,) = of_type(voter.hear(A, say_alive(A, 64)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]
    assert voter.state.leader == A
    voter.now = PROMISE
    assert of_type(voter.hear(A, say_alive(A, 64)), Persist)


def test_a_member_without_a_record_gives_no_vote_for_a_lease() -> None:
    """The member may have forgotten a promise."""
    voter = Member(rules_of(C), found=None)
    for peer in (A, B):
        voter.hear(peer, Report(peer_state(never_saw_leader=False)))
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.MUTE]
    voter.now = PROMISE
    assert sent(voter.hear(A, vote_request(A, 64)), Vote)


def test_a_member_without_a_record_votes_only_after_it_has_learned_the_terms() -> None:
    """The member needs reports from a majority of the others, or from fewer in a new pool."""
    voter = Member(rules_of(C), found=None, now=Millis(0))
    voter.now = LONGEST_SILENCE
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.BLANK]
    voter.hear(A, Report(peer_state(never_saw_leader=False)))
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.BLANK]
    voter.hear(A, Report(peer_state(never_saw_leader=True)))
    assert sent(voter.hear(A, vote_request(A, 64)), Vote)


def test_a_vote_embargo_has_the_maximum_length_until_all_peers_report_their_leases() -> None:
    """The member may have promised the longest possible lease to a peer that it does not reach."""
    voter = Member(rules_of(C), found=None)
    voter.hear(A, Report(peer_state(longest_lease_ms=Millis(9000), never_saw_leader=False)))
    assert voter.state.embargo_until == LONGEST_SILENCE
    voter.hear(B, Report(peer_state(longest_lease_ms=Millis(5000), never_saw_leader=False)))
    assert voter.state.embargo_until == 9090
    remembers = Member(rules_of(C))
    assert remembers.state.embargo_until < 0


def test_a_record_of_another_boot_causes_a_vote_embargo_but_its_terms_stay_valid() -> None:
    """The record may come from a backup."""
    record = Record(term=Term(65), vote=B, led=Term(65), clean=True)
    voter = Member(rules_of(C), found=record, current=False)
    assert refusals(voter.hear(A, vote_request(A, 128))) == [VoteDenial.MUTE]
    voter.now = LONGEST_SILENCE
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.OLD_TERM]
    (vote,) = of_type(voter.hear(A, vote_request(A, 128)), Persist)
    assert not vote.record.started_without_record


@pytest.mark.parametrize("asks", [True, False], ids=["votes again", "acks again"])
def test_a_record_of_another_boot_is_trusted_again_after_the_next_promise(asks: bool) -> None:
    """Otherwise every later restart would cause a vote embargo."""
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
    effects = voter.hear(A, vote_request(A, 64) if asks else say_alive(A, 64))
    assert not of_type(effects, Persist)[-1].record.started_without_record


def test_mode_none_trusts_a_record_of_another_boot() -> None:
    """In mode none, a candidate asks all reachable members, and a live leader refuses its vote."""
    voter = Member(rules_of(C, Arbitration.NONE), found=Record(), current=False)
    assert voter.state.embargo_until < 0


def test_a_late_heartbeat_of_an_older_term_does_not_lower_the_promise() -> None:
    """Otherwise the end of the older leadership would free the voter from the newer one."""
    voter = Member(rules_of(C))
    voter.follow(A, 64)
    voter.hear(A, vote_request(A, 128))
    (answer,) = of_type(voter.hear(A, say_alive(A, 64)), Send)
    assert answer.message.peer_state.leader is None
    assert voter.state.promise
    assert voter.state.promise.term == 128


def test_a_peer_with_a_longer_lease_is_taken_as_reachable_for_that_lease() -> None:
    """Such a peer sends its reports less often."""
    member = Member(rules_of(C))
    member.hear(A, Report(peer_state(longest_lease_ms=Millis(20_000))))
    member.hear(B, Report(peer_state(longest_lease_ms=Millis(1000))))
    assert reached(member.rules, member.state, Millis(2999)) == (A, B)
    assert reached(member.rules, member.state, Millis(19_999)) == (A,)


def test_mode_none_a_member_without_a_record_needs_only_the_terms_of_reachable_peers() -> None:
    voter = Member(rules_of(C, Arbitration.NONE), found=None)
    voter.now = Millis(PROMISE + 1)
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.BLANK]
    voter.hear(A, Report(peer_state(never_saw_leader=False)))
    assert sent(voter.hear(A, vote_request(A, 64)), Vote)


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
def test_a_restart_honours_the_stored_promise(found: Record, until: int) -> None:
    """Only a clean stop stores the end of the promise. After a crash, it lasts a whole lease."""
    voter = Member(rules_of(C), found=found)
    if until:
        voter.now = Millis(until - 1)
        assert refusals(voter.hear(B, vote_request(B, 65))) in (
            [VoteDenial.PROMISED],
            [VoteDenial.MUTE],
        )
    voter.now = Millis(until)
    assert sent(voter.hear(B, vote_request(B, 129)), Vote)


@pytest.mark.parametrize("clean", [True, False])
def test_a_restarted_voter_remembers_to_which_daemon_it_has_promised(clean: bool) -> None:
    """Otherwise a clone of the leader would get the vote by connecting before the leader."""
    before = Member(rules_of(C))
    before.hear(A, hello("first"))
    effects = before.follow(A, 64)
    if clean:
        effects = before.feed(Shutdown("SIGTERM", is_urgent=True))
    found = of_type(effects, Persist)[-1].record
    voter = Member(rules_of(C), found=found)
    voter.hear(A, hello("second"))
    assert refusals(voter.hear(A, vote_request(A, 128))) == [VoteDenial.PROMISED]
    voter.hear(A, hello("first"))
    assert sent(voter.hear(A, vote_request(A, 128)), Vote)


def test_a_restarted_voter_accepts_a_death_proof_by_the_stored_hash() -> None:
    found = Record(promised_term=Term(64), promised_to=A, promised_hash=hash_of(SECRETS[A]))
    voter = Member(rules_of(C), found=found)
    assert sent(voter.hear(B, vote_request(B, 65, proof=proof_of(A, 64))), Vote)


def test_a_member_in_pre_grants_nothing() -> None:
    """A scheduler from HAD's last run may still be alive."""
    voter = Member(rules_of(C), ready=False)
    assert refusals(voter.hear(A, vote_request(A, 64))) == [VoteDenial.MUTE]


def test_a_voter_with_a_full_disk_refuses_votes_and_retries_the_write() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, vote_request(A, 64))
    voter.feed(PersistFailed(voter.state.record.serial, "No space left on device"))
    voter.hear(A, Withdraw(Term(64)))
    assert refusals(voter.hear(B, vote_request(B, 65))) == [VoteDenial.NO_STORE]
    assert not voter.state.fitness.controllee
    effects = voter.wait(STORE_RETRY_MS)
    voter.feed(Persisted(of_type(effects, Persist)[-1].record.serial))
    assert voter.state.fitness.store == ""


def test_a_witness_that_asks_for_votes_is_refused() -> None:
    voter = Member(rules_of(B, members=(A, B), witnesses=(C,)))
    assert refusals(voter.hear(C, vote_request(C, 66))) == [VoteDenial.NOT_A_MEMBER]


def test_a_former_leader_votes_only_after_its_scheduler_is_dead() -> None:
    member = Member(rules_of(A))
    member.wait(LISTEN_MS)
    member.feed(Persisted(member.state.record.serial))
    member.hear(B, PreVoteReply(member.now, None, peer_state()))
    member.feed(Persisted(member.state.record.serial))
    assert member.state.candidacy is not None
    since = member.state.candidacy.since
    member.hear(B, Vote(Term(64), since))
    assert member.role() is Role.LEADER
    member.now = Millis(member.now + LEASE)
    assert refusals(member.hear(B, vote_request(B, 65))) == [VoteDenial.PROMISED]
    assert member.state.controllee.state is ControlleeState.STOPPING
    dead = ControlleeChanged(
        Term(64),
        ControlleeState.STOPPED,
        asked=True,
        secret=SECRETS[A],
        next_secret_hash=hash_of("next"),
    )
    assert sent(member.feed(dead), Resign)
    assert sent(member.hear(B, vote_request(B, 65)), Vote)


def test_a_voter_follows_the_old_leader_again_after_its_candidate_withdraws() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    voter.feed(Persisted(voter.state.record.serial))
    voter.now = Millis(PROMISE + 1)
    voter.hear(B, vote_request(B, 65))
    voter.feed(Persisted(voter.state.record.serial))
    (answer,) = of_type(voter.hear(A, say_alive(A, 64)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]
    voter.hear(B, Withdraw(Term(65)))
    (persist,) = of_type(voter.hear(A, say_alive(A, 64)), Persist)
    assert persist.then[0].message.peer_state.leader == A  # type: ignore[union-attr]


def test_an_ack_names_the_leader_only_after_the_promise_is_on_disk() -> None:
    voter = Member(rules_of(C))
    (persist,) = of_type(voter.hear(A, say_alive(A, 64, 1)), Persist)
    assert len(persist.then) == 1
    (answer,) = of_type(voter.hear(A, say_alive(A, 64, 2)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]
    voter.feed(Persisted(persist.record.serial))
    assert of_type(voter.hear(A, say_alive(A, 64, 3)), Send)


def test_a_voter_stores_that_its_candidate_has_led() -> None:
    """Only a witness may be left to tell the next leader that the leader's copy is outdated."""
    voter = Member(rules_of(C))
    voter.hear(A, vote_request(A, 64))
    voter.feed(Persisted(voter.state.record.serial))
    effects = voter.hear(A, say_alive(A, 64, 1))
    assert of_type(effects, Send)  # The ack does not wait for this write.
    assert [one.record.led for one in of_type(effects, Persist)] == [64]
    assert not of_type(voter.hear(A, say_alive(A, 64, 2)), Persist)


def test_a_longer_lease_is_written_before_it_is_promised() -> None:
    """After a crash, the member must wait for the longest lease that it has promised."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64, 1))
    voter.feed(Persisted(voter.state.record.serial))
    longer = replace(say_alive(A, 64, 2), lease_ms=Millis(9000))
    (persist,) = of_type(voter.hear(A, longer), Persist)
    assert persist.record.longest_lease_ms == 9000


def test_a_long_lease_is_forgotten_once_its_promise_has_ended() -> None:
    """Otherwise one lease of ten minutes would delay every later cold start."""
    long_lease_ms = Millis(600_000)
    voter = Member(rules_of(C))
    voter.hear(A, replace(say_alive(A, 64, 1), lease_ms=long_lease_ms))
    voter.feed(Persisted(voter.state.record.serial))
    voter.now = Millis(long_lease_ms - LEASE)
    assert not of_type(voter.hear(A, say_alive(A, 64, 2)), Persist)
    assert voter.state.record.longest_lease_ms == long_lease_ms
    voter.now = promise_length(long_lease_ms)
    (persist,) = of_type(voter.hear(A, say_alive(A, 64, 3)), Persist)
    assert persist.record.longest_lease_ms == 3000


def test_a_goodbye_marks_the_peer_as_gone_and_an_announced_leader_is_remembered() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, Report(peer_state()))
    voter.hear(A, Goodbye("clean stop"))
    assert voter.state.peer(A).gone
    voter.hear(A, Report(peer_state()))
    assert not voter.state.peer(A).gone
    voter.hear(B, Leader(Term(65), LEASE, hash_of(SECRETS[B])))
    assert voter.state.known[-1].leadership.leader == B


@pytest.mark.parametrize("clean", [False, True])
def test_a_restart_after_a_lost_record_keeps_the_vote_embargo(clean: bool) -> None:
    (persist,) = of_type(Member(rules_of(C), found=None).boot_effects, Persist)
    embargo_ms = Millis(900)
    again = Member(
        rules_of(C), found=replace(persist.record, clean=clean, embargo_until=embargo_ms)
    )
    for peer in (A, B):
        again.hear(peer, Report(peer_state(never_saw_leader=False)))
    again.now = Millis(embargo_ms - 1)
    assert refusals(again.hear(A, vote_request(A, 64))) == [VoteDenial.MUTE]
    assert again.state.embargo_until == (embargo_ms if clean else PROMISE)
    again.now = again.state.embargo_until
    (vote,) = of_type(again.hear(A, vote_request(A, 64)), Persist)
    assert not vote.record.started_without_record


def test_a_leader_votes_for_nobody() -> None:
    member = leader_of(rules_of(), B, C)
    assert refusals(member.hear(B, vote_request(B, 65))) == [VoteDenial.LEADER_ALIVE]


def test_a_vote_request_of_a_dead_leadership_is_refused_although_its_term_is_highest() -> None:
    voter = Member(rules_of(B))
    voter.hear(C, Leader(Term(66), LEASE, hash_of(SECRETS[C])))
    voter.feed(DeathNotice(proof_of(C, 66)))
    assert refusals(voter.hear(C, vote_request(C, 66))) == [VoteDenial.OLD_TERM]


def test_no_vote_is_given_for_a_term_below_one_that_had_a_leader() -> None:
    """The term is a fencing token, and must never go back."""
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 128))
    effects = voter.hear(B, vote_request(B, 65, proof=proof_of(A, 128)))
    assert refusals(effects) == [VoteDenial.OLD_TERM]
    assert sent(effects, Refused)[0].peer_state.known_term == 128


def test_a_withdrawal_of_the_followed_leader_does_not_shorten_the_wait_for_it() -> None:
    voter = Member(rules_of(C))
    voter.hear(A, say_alive(A, 64))
    voter.hear(A, Withdraw(Term(64)))
    assert voter.state.patience_until == 3000


def test_mode_none_a_voter_follows_nobody_beside_its_candidate() -> None:
    """The candidate may rely on the vote."""
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.hear(A, vote_request(A, 64))
    (answer,) = of_type(voter.hear(B, say_alive(B, 65)), Send)
    assert answer.message.peer_state.leader is None  # type: ignore[union-attr]


def test_a_repeated_vote_request_needs_no_second_write_and_renews_the_promise() -> None:
    voter = Member(rules_of(C))
    voter.feed(Persisted(1))
    (persist,) = of_type(voter.hear(A, vote_request(A, 64, 7)), Persist)
    voter.now = ROUND
    assert voter.hear(A, vote_request(A, 64, 507)) == ()
    voter.feed(Persisted(persist.record.serial))
    voter.now = Millis(2 * ROUND)
    assert sent(voter.hear(A, vote_request(A, 64, 1007)), Vote) == [
        Vote(Term(64), Millis(1007), mark=NO_MARK)
    ]
    voter.now = Millis(2 * ROUND + PROMISE - 1)
    assert refusals(voter.hear(B, vote_request(B, 65))) == [VoteDenial.PROMISED]


def test_a_leader_that_asks_for_pre_votes_is_not_followed_but_keeps_its_promise() -> None:
    voter = Member(rules_of(B))
    voter.hear(A, say_alive(A, 64))
    voter.hear(A, PreVote(Millis(1), None, None, peer_state()))
    assert voter.state.leader is None
    assert refusals(voter.hear(C, vote_request(C, 66))) == [VoteDenial.PROMISED]


def test_a_standby_that_restarts_acks_the_leader_its_record_names() -> None:
    """The promise is on disk already, so a full disk does not matter."""
    found = Record(promised_term=Term(64), promised_to=A, longest_lease_ms=LEASE)
    voter = Member(rules_of(C), found=found)
    voter.feed(PersistFailed(1, "No space left on device"))
    (ack,) = of_type(voter.hear(A, say_alive(A, 64)), Send)
    assert ack.message.peer_state.leader == A  # type: ignore[union-attr]


def test_mode_none_a_member_that_has_just_started_waits_for_the_reports_of_its_peers() -> None:
    """Otherwise the member would win alone, because it reaches nobody yet."""
    found = Record(promised_term=Term(64), promised_to=A, promised_hash=hash_of(SECRETS[A]))
    voter = Member(rules_of(C, Arbitration.NONE), found=found)
    voter.feed(DeathNotice(proof_of(A, 64)))
    assert voter.role() is Role.PASSIVE
    assert B in blocker(voter.rules, voter.state, voter.now)
    for peer in (A, B):
        voter.hear(peer, Report(peer_state(fit=False)))
    voter.wait(ROUND)
    assert voter.role() is Role.ELECTION


def test_a_message_with_a_term_that_is_not_the_senders_is_ignored() -> None:
    voter = Member(rules_of(C))
    assert voter.hear(A, vote_request(A, 65)) == ()
    assert voter.hear(A, say_alive(A, 0)) == ()
    assert voter.state.leader is None


def test_a_long_lease_is_not_acked_while_a_shorter_one_is_being_written() -> None:
    """A crash may leave the old record or the new one."""
    voter = Member(rules_of(C))
    long = replace(say_alive(A, 64), lease_ms=Millis(14_000))
    voter.hear(A, long)
    voter.feed(Persisted(voter.state.record.serial))
    # Less than the short lease is left of the long promise.
    voter.now = Millis(voter.now + long.lease_ms - LEASE * 2 // 3)
    (shorter,) = of_type(voter.hear(A, say_alive(A, 64)), Persist)
    assert shorter.record.longest_lease_ms == LEASE
    assert not of_type(voter.hear(A, long), Send)


def test_mode_none_a_reused_term_is_followed_by_a_member_that_only_heard_of_its_end():
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.hear(A, Resign(proof_of(A, 64), None, "asked to stop"))
    again = replace(say_alive(A, 64), secret_hash=hash_of("another"))
    voter.hear(A, again)
    assert (voter.state.leader, voter.state.term) == (A, 64)


def test_mode_none_a_reused_term_is_followed_if_its_announcement_comes_first():
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.follow(A, 64)
    voter.feed(DeathNotice(proof_of(A, 64)))
    voter.hear(A, Leader(Term(64), LEASE, hash_of("another")))
    again = replace(say_alive(A, 64), secret_hash=hash_of("another"))
    assert sent(voter.hear(A, again), AliveAck)[-1].peer_state.leader == A


def test_mode_none_a_term_that_is_over_is_followed_again_with_another_secret() -> None:
    """A has lost its record, and reuses the term. A late Alive with the old secret is ignored."""
    voter = Member(rules_of(C, Arbitration.NONE))
    voter.follow(A, 64)
    voter.feed(DeathNotice(proof_of(A, 64)))
    assert not sent(voter.hear(A, say_alive(A, 64)), AliveAck)
    again = replace(say_alive(A, 64), secret_hash=hash_of("another"))
    assert sent(voter.hear(A, again), AliveAck)[-1].peer_state.leader == A
