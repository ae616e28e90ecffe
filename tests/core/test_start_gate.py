"""When a scheduler with a replicated state may start and move. See also tests/traces/state_*."""

import pytest

from hadelect.core.effects import Answer, Cancel, Effect, EndLeadership, Run, Start
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Drain,
    Handover,
    Persisted,
    Reloaded,
    ReplicaChanged,
    ReplicationLogged,
    Restart,
    Shutdown,
    Tick,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    AskHandover,
    DeathProof,
    OffersConfig,
    PreVoteReply,
    Report,
    Resign,
    Vote,
    VoteRequest,
)
from hadelect.core.queries.copies import copy_now
from hadelect.core.queries.copies import copy_of as copy_of_peer
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.versions import Replica, StateMark, Version
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.scheduler.replication_news import PREPARE_AGAIN_MS
from hadelect.core.scheduler.start_gate import (
    UNKNOWN_YET,
    age,
    copy_refusal,
    flush_refusal,
    lacks_daemon,
    leader_update,
    newest_heard,
    prepare,
    too_old,
)
from hadelect.core.self_report import peer_state_of
from hadelect.core.vocabulary import (
    MAX_TERM,
    ActionKind,
    Arbitration,
    ControlleeState,
    Hold,
    Millis,
    Name,
    Outcome,
    Role,
    Rules,
    Term,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    LISTEN_MS,
    MANY_LEASES,
    MOMENT,
    REPORT,
    ROUND,
    A,
    B,
    C,
    D,
    Member,
    ack,
    keep_leading,
    leader_of,
    log_text,
    of_type,
    peer_state,
    rules_of,
    say_alive,
    sent,
)
from tests.core.pool_changes import PAUSE, accept_offers, config_of, leader_with_hold, resume
from tests.core.replicating_member import (
    DONE,
    FAILED,
    FLUSH,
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
    refusal,
    running_leader,
    standby,
    stop_of,
    store_record,
    version,
)
from tests.support.faults import some_fault


@pytest.mark.parametrize(("first", "usual", "jump"), [(2000, 2100, 3100), (0, 1000, 2000)])
def test_peers_hear_at_once_of_a_lag_that_has_jumped(first: int, usual: int, jump: int) -> None:
    """After a freeze, HAD reads old reports of its daemon, and may have sent an outdated lag."""
    member = standby(copy_of(5, lag_ms=Millis(first)))
    member.wait(MOMENT)
    member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(usual))))
    assert not sent(member.do_what_is_due(), Report)
    member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(first))))
    member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(jump))))
    assert sent(member.do_what_is_due(), Report)


def test_peers_hear_at_once_of_a_new_warning_about_the_copy() -> None:
    member = standby(copy_of(5))
    member.wait(MOMENT)
    member.feed(ReplicaChanged(copy_of(5, warnings=(ReportedFault("copy_not_updated", "why"),))))
    assert sent(member.do_what_is_due(), Report)


def test_the_replication_daemon_gets_the_latest_plausible_term_that_a_peer_knows() -> None:
    member = standby()
    member.hear(C, Report(peer_state(led=Term(130))))
    assert leader_update(RULES, member.state).term == 130
    member.hear(C, Report(peer_state(led=Term(2**40))))
    assert leader_update(RULES, member.state).term == 65


def test_a_leader_makes_its_versions_in_a_term_above_all_known_versions() -> None:
    """In mode majority, this leader is the latest one even if a version has a higher term."""
    member = running_leader(Replica(ready=True))
    for known, under in ((64, 64), (65, 128), (128, 128), (129, 192)):
        member.feed(ReplicaChanged(copy_of(5, known=version(known, 1))))
        reported = leader_update(RULES, member.state)
        assert (reported.term, reported.mark.term) == (under, under)
        assert member.state.term == 64


def test_a_leader_ignores_a_version_with_an_implausible_term() -> None:
    member = running_leader(Replica(ready=True))
    member.feed(ReplicaChanged(copy_of(5, known=version(2**40, 1))))
    assert leader_update(RULES, member.state).term == 64


def test_the_last_possible_term_is_not_exceeded() -> None:
    rules = replace(rules_of(C), replicates=True)
    member = running_leader(Replica(ready=True), rules=rules)
    last = version(MAX_TERM, 1)
    member.feed(ReplicaChanged(Replica(last, last)))
    assert leader_update(rules, member.state).term == 2


def test_mode_none_a_leader_makes_its_versions_in_its_own_term() -> None:
    """This mode does not know which leader is the latest. The election raises the term instead."""
    rules = replace(rules_of(arbitration=Arbitration.NONE), replicates=True)
    member = running_leader(Replica(ready=True), rules=rules)
    member.feed(ReplicaChanged(copy_of(5, known=version(65, 1))))
    assert leader_update(rules, member.state).term == 64


def test_the_lag_grows_between_two_reports_only_while_another_member_leads() -> None:
    member = standby(copy_of(5, lag_ms=Millis(200)))
    passed_ms = 700
    member.wait(passed_ms)
    found = copy_now(member.state, member.now)
    assert found == copy_of(5, lag_ms=Millis(200 + passed_ms))
    assert member.state.replica == copy_of(5, lag_ms=Millis(200))
    leading = running_leader(copy_of(5))
    leading.wait(passed_ms)
    assert copy_now(leading.state, leading.now) == copy_of(5)
    alone = Member(RULES)
    alone.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(200))))
    alone.wait(passed_ms)
    assert copy_now(alone.state, alone.now) == copy_of(5, lag_ms=Millis(200))
    nothing = Member(rules_of())
    assert copy_now(nothing.state, nothing.now) is None


def test_a_member_reports_its_present_lag_to_its_peers() -> None:
    member = standby(copy_of(5, lag_ms=Millis(200)))
    member.wait(MOMENT)
    reported = peer_state_of(RULES, member.state, member.now).replica
    assert reported == copy_of(5, lag_ms=Millis(200 + MOMENT))


def test_a_peers_lag_grows_between_its_reports_unless_the_peer_leads() -> None:
    member = standby(copy_of(5))

    def age_of(peer: Name) -> Millis:
        found = copy_of_peer(member.state, member.state.peer(peer), member.now)
        assert found is not None
        return found.lag_ms

    for peer in (B, C):
        member.hear(peer, Report(peer_state(replica=copy_of(5, lag_ms=Millis(200)))))
    member.wait(MOMENT)
    member.hear(C, Vote(Term(64), Millis(0), None))
    member.wait(MOMENT)
    assert (age_of(B), age_of(C)) == (200, 200 + 2 * MOMENT)
    member.hear(C, Report(peer_state(replica=copy_of(5, lag_ms=Millis(50)))))
    assert age_of(C) == 50
    member.wait(MOMENT)
    member.hear(C, Vote(Term(64), Millis(0), copy_of(5, lag_ms=Millis(70))))
    assert age_of(C) == 70
    member.hear(C, Report(peer_state()))
    assert copy_of_peer(member.state, member.state.peer(C), member.now) is None


# --- a start ---


def test_without_replication_a_leader_starts_at_once_and_ignores_reports_of_a_copy() -> None:
    member = leader_of(rules_of(), B)
    assert peer_state_of(member.rules, member.state, member.now).replica is None
    assert member.feed(ReplicaChanged(copy_of(1, problem=some_fault("no")))) == ()
    assert member.state.replica is None
    assert member.state.leading is not None
    assert member.state.leading.started


def test_a_witness_has_no_state() -> None:
    rules = replace(rules_of(D, witnesses=(D,)), replicates=True)
    assert Member(rules).state.replica is None


@pytest.mark.parametrize(
    "said, voted",
    [
        (None, None),
        (copy_of(5), None),
        (copy_of(4), copy_of(5)),
        (Replica(), None),
        (copy_of(4, known=version(64, 5)), None),
    ],
)
def test_a_current_copy_needs_a_permit_too_but_no_wait_is_logged(
    said: Replica | None, voted: Replica | None
) -> None:
    member, effects = elected(copy_of(5), said, voted)
    assert only_run(effects).action is PREPARE
    assert not of_type(effects, Start)
    assert "does not start yet" not in log_text(effects)
    assert of_type(permit_start(member), Start)


@pytest.mark.parametrize(
    "own, said, voted, why",
    [
        (
            copy_of(5),
            copy_of(6),
            None,
            "waits for version 64.6 from cm2:51450; this head node has version 64.5",
        ),
        (copy_of(5), copy_of(5), copy_of(6), "waits for version 64.6 from cm2:51450"),
        (copy_of(5), copy_of(4, known=version(64, 6)), None, "waits for version 64.6; this"),
        (copy_of(5, known=version(65, 1)), copy_of(5), None, "waits for version 65.1; this"),
        (copy_of(5, version=None, known=None), copy_of(6), None, "this head node has no copy"),
        (copy_of(5, ready=False), copy_of(5), None, "its replication daemon checks the state"),
    ],
)
def test_a_winner_whose_copy_may_be_behind_logs_what_it_waits_for(
    own: Replica, said: Replica, voted: Replica | None, why: str
) -> None:
    member, effects = elected(own, said, voted)
    assert only_run(effects).action is PREPARE
    assert not of_type(effects, Start)
    assert why in log_text(effects)
    assert member.state.controllee.state is ControlleeState.STARTING
    assert newest_heard(member.state) is not None


def test_the_request_for_a_permit_names_the_last_start_that_a_voter_has_stored() -> None:
    member, effects = elected(copy_of(5), copy_of(5), led=Term(65))
    member.hear(B, Report(peer_state(led=Term(65), mark=StateMark(Term(65)))))
    assert prepare(RULES, member.state, only_run(effects)).after == 65


def test_a_minority_still_names_the_silent_leader_to_its_daemon_except_in_mode_none() -> None:
    """The leader may still lead with the other members."""
    for rules, leader in (
        (RULES, B),
        (replace(rules_of(A, Arbitration.NONE), replicates=True), None),
    ):
        member = Member(rules)
        member.feed(ReplicaChanged(copy_of(5)))
        member.follow(B, 65)
        assert leader_update(rules, member.state).leader == B
        member.now = Millis(member.now + MANY_LEASES)
        member.feed(Tick(member.now))
        assert leader_update(rules, member.state).leader == leader
        member.hear(C, Report(peer_state()))
        assert leader_update(rules, member.state).leader is None


def test_a_vote_without_a_copy_does_not_spare_the_request_for_a_permit() -> None:
    """A member of an earlier release names no copy in its vote."""
    _, effects = elected(copy_of(5), copy_of(6), None)
    assert only_run(effects).action is PREPARE


def test_the_version_of_a_peer_is_remembered_after_it_falls_silent() -> None:
    member, _ = elected(copy_of(5), copy_of(5))
    member.hear(C, Report(peer_state(replica=copy_of(9))))
    member.wait(LEASE + 1)
    assert newest_heard(member.state) == copy_of(9).version


def test_pre_start_runs_after_the_state_is_prepared() -> None:
    rules = replace(RULES, actions=(ActionKind.PRE_START,))
    member, _ = elected(copy_of(5), copy_of(6), rules=rules)
    member.feed(ReplicaChanged(copy_of(6)))
    effects = answer_request(member, DONE, "12 s of changes are lost")
    assert only_run(effects).action is ActionKind.PRE_START
    assert "its state is ready after 0.0 s (version: 64.6); 12 s of changes" in log_text(effects)
    hook = member.state.hooks.running
    assert hook is not None
    assert of_type(member.feed(ActionFinished(hook.id, DONE)) + store_record(member), Start)


@pytest.mark.parametrize("outcome", [DONE, FAILED])
def test_a_pre_start_that_is_added_while_the_voters_record_the_start_decides_it(outcome) -> None:
    member, _ = elected(copy_of(5))
    answer_request(member, DONE)
    rules = replace(RULES, actions=(ActionKind.PRE_START,))
    hook = only_run(member.feed(Reloaded(rules, "a new hook")))
    member.rules = rules
    assert not of_type(store_record(member), Start)
    effects = member.feed(ActionFinished(hook.id, outcome))
    assert bool(of_type(effects, Start)) == (outcome is DONE)


def test_a_state_that_is_heard_of_during_the_hook_is_prepared_first() -> None:
    """The leader asks again only once, so a version that cannot be fetched blocks no start."""
    rules = replace(RULES, actions=(ActionKind.PRE_START,))
    member, _ = elected(copy_of(5), rules=rules)
    effects = permit_start(member)
    member.feed(ReplicaChanged(copy_of(5, known=version(64, 6))))
    assert only_run(member.feed(ActionFinished(only_run(effects).id, DONE))).action is PREPARE
    hook = only_run(answer_request(member, DONE, "64.6 is given up"))
    assert of_type(member.feed(ActionFinished(hook.id, DONE)) + store_record(member), Start)


def test_the_first_start_of_a_new_pool_needs_a_permit_too() -> None:
    nothing = copy_of(1, version=None, known=None, ready=False)
    member, effects = elected(nothing)
    assert only_run(effects).action is PREPARE
    effects = permit_start(member)
    assert of_type(effects, Start)
    assert "nothing kept before" in log_text(effects)


def test_a_permit_after_the_deadline_starts_nothing() -> None:
    member, _ = elected(copy_of(5), copy_of(6))
    deadline = member.state.leading and member.state.leading.deadline
    member.now = Millis((deadline or 0) + 1)
    effects = permit_start(member)
    assert not of_type(effects, Start)
    assert member.state.restart_at == member.now + member.rules.heartbeat_ms


@pytest.mark.parametrize("outcome", [FAILED, UNKNOWN])
def test_a_refused_permit_is_requested_again_and_logged_once(outcome: Outcome) -> None:
    member, effects = elected(copy_of(5), copy_of(4, known=version(64, 6)))
    first = only_run(effects)
    assert "not ready: out of reach" in log_text(answer_request(member, outcome))
    assert not of_type(member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(9)))), Run)
    assert not of_type(
        member.feed(ActionFinished(first.id, DONE)), Start
    )  # An answer that comes too late.
    effects = ()
    for _ in range(PREPARE_AGAIN_MS // HEARTBEAT):
        effects += member.wait(HEARTBEAT)
        ack(member, B)
    again = only_run(effects)
    assert (again.action, again.term) == (PREPARE, member.state.term)
    assert again.id > first.id
    assert log_text(answer_request(member, outcome)) == ""
    assert member.state.role is Role.LEADER


def test_a_new_version_repeats_a_refused_request_at_once() -> None:
    member, _ = elected(copy_of(5), copy_of(4, known=version(64, 6)))
    answer_request(member, FAILED)
    member.feed(ReplicaChanged(copy_of(6)))
    assert only_run(member.do_what_is_due()).action is PREPARE


def test_a_winner_without_a_permit_hands_over_to_a_better_copy_and_gets_a_cooldown() -> None:
    member, _ = elected(copy_of(5), copy_of(6))
    effects = answer_request(member, FAILED, "disk full")
    assert of_type(effects, EndLeadership)
    assert member.state.leaving is not None
    assert member.state.leaving.successor == B
    assert member.state.fitness.until == member.now + member.rules.unfit_cooldown_ms
    effects = member.feed(stop_of(member))
    assert sent(effects, Resign, B)  # No scheduler has run, so there is nothing to flush.
    assert "disk full" in unfit_because(member.rules, member.state)


@pytest.mark.parametrize(
    "theirs",
    [
        copy_of(6, ready=False),
        copy_of(6, problem=some_fault("no room")),
        copy_of(4),
        None,
    ],
)
def test_a_winner_without_a_permit_stays_if_the_peer_could_not_start_either(
    theirs: Replica | None,
) -> None:
    member, _ = elected(copy_of(5, ready=False), theirs)
    answer_request(member, FAILED)
    assert member.state.leaving is None
    assert member.state.gate.retry_at is not None


def test_a_winner_without_a_permit_does_not_hand_over_to_a_drained_member() -> None:
    member, _ = elected(copy_of(5), copy_of(6))
    member.hear(B, Report(peer_state(replica=copy_of(6), drained=True)))
    answer_request(member, FAILED)
    assert member.state.leaving is None


def member_in_cooldown() -> Member:
    """Return a member that could not get version 64.6, has resigned, and follows B."""
    member, _ = elected(copy_of(5), copy_of(6))
    answer_request(member, FAILED, "disk full")
    member.feed(stop_of(member))
    member.follow(B, 65)
    member.hear(B, say_alive(B, 65, replica=copy_of(6)))
    return member


def test_the_newest_version_ends_the_cooldown_for_a_missing_state() -> None:
    member = member_in_cooldown()
    assert "may lead again" not in log_text(
        member.feed(ReplicaChanged(copy_of(5, lag_ms=Millis(1))))
    )
    assert "may lead again" in log_text(member.feed(ReplicaChanged(copy_of(6))))
    assert unfit_because(member.rules, member.state) == ""
    assert member.state.fitness.until is None


def test_the_newest_version_does_not_end_the_cooldown_for_a_failing_scheduler() -> None:
    member = member_in_cooldown()
    until = Millis(member.now + 60_000)
    fitness = replace(member.state.fitness, controllee="ended 3 times", until=until)
    member.state = replace(member.state, fitness=fitness)
    member.feed(ReplicaChanged(copy_of(6)))
    assert unfit_because(member.rules, member.state).startswith("ended 3 times; once")
    assert member.state.fitness.until == until


def test_the_cooldown_for_a_missing_state_also_ends_with_time() -> None:
    member = member_in_cooldown()
    for _ in range(member.rules.unfit_cooldown_ms // REPORT + 1):
        member.wait(REPORT)
        member.hear(B, say_alive(B, 65, sent_at=member.now))
    assert unfit_because(member.rules, member.state) == ""


# --- a restart ---


def test_the_first_restart_after_a_crash_needs_no_new_permit() -> None:
    member = running_leader(copy_of(5))
    member.feed(exit_of(member))
    assert of_type(member.do_what_is_due(), Start)


SILENCE = ReplicaChanged(
    copy_of(5, ready=False, problem=some_fault("it does not answer")), silent=True
)


def test_a_restart_after_a_crash_does_not_wait_for_a_silent_daemon() -> None:
    member = running_leader(copy_of(5))
    member.feed(SILENCE)
    member.feed(replace(SILENCE, replica=replace(SILENCE.replica, lag_ms=Millis(3_000))))
    member.feed(exit_of(member))
    assert of_type(member.do_what_is_due(), Start)


def test_a_daemon_that_was_not_ready_when_it_fell_silent_is_waited_for() -> None:
    """The leader does not hand over, because its files are newer than the standby's copy."""
    member = running_leader(copy_of(5), said=copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=some_fault("STATE_FILE is empty"))))
    member.feed(SILENCE)
    member.feed(exit_of(member))
    assert only_run(member.do_what_is_due()).action is PREPARE
    assert not of_type(answer_request(member, UNKNOWN, "it does not answer"), Start)
    assert member.state.leaving is None


@pytest.mark.parametrize("silence", [(), (SILENCE,)])
@pytest.mark.parametrize("by_restart", [False, True])
def test_a_start_after_a_pause_needs_the_daemons_answer(silence, by_restart) -> None:
    """A backup may have been copied over the files during the pause.

    The daemon's last report is not enough, because the daemon may have been frozen since.
    """
    member = leader_with_hold(PAUSE)
    member.state = replace(member.state, replica=copy_of(5))
    member.feed(exit_of(member))
    for event in silence:
        member.feed(event)
    effects = member.feed(Restart(9, "upgraded")) if by_restart else resume(member)
    assert only_run((*effects, *member.do_what_is_due())).action is PREPARE
    assert not of_type(answer_request(member, UNKNOWN, "it does not answer"), Start)
    member.feed(ReplicaChanged(copy_of(6)))
    member.do_what_is_due()
    assert of_type(answer_request(member, DONE), Start)


def leader_in_backoff() -> Member:
    """Return a leader whose scheduler has crashed twice, and waits for its restart."""
    member = running_leader(copy_of(5))
    member.feed(exit_of(member))
    assert not leader_update(member.rules, member.state).stopped
    assert of_type(member.do_what_is_due(), Start)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    member.feed(exit_of(member))
    return member


def test_a_start_after_a_backoff_asks_the_daemon() -> None:
    """An operator may have copied a backup over the files of a scheduler that does not start."""
    member = leader_in_backoff()
    assert leader_update(member.rules, member.state).stopped
    effects = member.wait(member.state.restart_at - member.state.now)
    assert only_run(effects).action is PREPARE
    assert not of_type(effects, Start)
    assert of_type(answer_request(member, DONE), Start)
    assert not leader_update(member.rules, member.state).stopped


def test_a_start_after_a_backoff_does_not_wait_for_a_silent_daemon() -> None:
    member = leader_in_backoff()
    member.feed(
        ReplicaChanged(copy_of(5, ready=False, problem=some_fault("no answer")), silent=True)
    )
    assert of_type(member.wait(member.state.restart_at - member.state.now), Start)


def test_a_leader_that_never_ran_makes_way_for_a_newer_state() -> None:
    """Otherwise the leader would start on its own files, and replace the newer state."""
    member, _ = elected(copy_of(5))
    permit_start(member)
    member.hear(C, Report(peer_state(fit=False)))
    member.hear(B, Report(peer_state(fit=False)))
    member.feed(replace(exit_of(member), exec_failed=True))
    assert member.state.restart_at is not None
    effects = member.hear(B, Report(peer_state(replica=copy_of(9))))
    assert of_type(effects, EndLeadership)
    assert not of_type((*effects, *member.feed(stop_of(member))), Run)
    assert member.state.role is Role.PASSIVE


def test_a_newer_version_during_the_preparation_causes_one_more_request() -> None:
    """The daemon did not know of the newer version when it answered the first request."""
    member, _ = elected(Replica())
    member.hear(B, Report(peer_state(replica=copy_of(9))))
    effects = answer_request(member, DONE)
    assert not of_type(effects, Start)
    assert only_run(effects).action is PREPARE
    assert of_type(permit_start(member), Start)


def test_a_second_leader_during_the_preparation_causes_one_more_request() -> None:
    """Its scheduler has written for longer than the daemon knew when it gave the first permit."""
    rules = replace(rules_of(arbitration=Arbitration.NONE), replicates=True)
    member, _ = elected(copy_of(5), rules=rules)
    member.hear(C, say_alive(C, 2))
    effects = answer_request(member, DONE)
    assert not of_type(effects, Start)
    assert prepare(rules, member.state, only_run(effects)).rival_at == member.now
    member.hear(C, say_alive(C, 2))
    assert of_type(permit_start(member), Start)


def test_a_leader_writes_above_a_term_that_only_its_daemon_knows() -> None:
    member = running_leader(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, forgotten_term=257)))
    assert leader_update(RULES, member.state).term == 320
    assert peer_state_of(RULES, member.state, member.now).known_term == 320


def test_a_winner_with_a_problem_gives_way_to_a_whole_copy() -> None:
    """The standby's copy is not "ready" only because the standby has heard of the new leader."""
    member, _ = elected(copy_of(5, ready=False), said=copy_of(5, ready=False))
    member.feed(
        ReplicaChanged(copy_of(5, ready=False, problem=some_fault("no answer")), silent=True)
    )
    assert of_type(answer_request(member, UNKNOWN, "no answer"), EndLeadership)


def test_a_copy_gets_no_younger_when_its_daemon_falls_silent() -> None:
    member = standby(copy_of(5, lag_ms=4_000))
    silent_ms = 1_200
    member.wait(silent_ms)
    member.feed(ReplicaChanged(copy_of(5, lag_ms=4_000, ready=False), silent=True))
    assert copy_now(member.state, member.state.now).lag_ms == 4_000 + silent_ms


def test_a_restart_is_refused_where_the_files_are_gone() -> None:
    member = running_leader(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=some_fault("STATE_FILE is empty"))))
    member.feed(exit_of(member))
    member.do_what_is_due()
    assert not of_type(answer_request(member, FAILED, "STATE_FILE is empty"), Start)


def test_a_start_without_the_state_files_is_a_crash_only_the_second_time_in_a_row() -> None:
    """The replication daemon has not noticed the loss yet, and can bring the files back."""
    member = running_leader(copy_of(5))
    gone = replace(exit_of(member), lacks_state=True, because="the state is gone")
    for crashes in (0, 1):
        member.feed(gone)
        assert len(member.state.exits) == crashes
        member.feed(ReplicaChanged(copy_of(5, ready=False)))
        assert only_run(member.wait(2 * HEARTBEAT)).action is PREPARE
        member.feed(ReplicaChanged(copy_of(5)))
        assert of_type(answer_request(member, Outcome.DONE), Start)
    member.feed(ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=7))
    member.feed(gone)
    assert len(member.state.exits) == 1


def test_a_daemon_that_falls_silent_after_a_refusal_permits_no_start() -> None:
    member = running_leader(copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, ready=False, problem=some_fault("STATE_FILE is empty"))))
    member.feed(exit_of(member))
    member.do_what_is_due()
    answer_request(member, FAILED, "STATE_FILE is empty")
    keep_leading(member, PREPARE_AGAIN_MS + HEARTBEAT, B, C)
    assert member.state.gate.run is not None
    assert not of_type(answer_request(member, UNKNOWN, "it does not answer"), Start)


# --- the end of a leadership ---


def test_a_successor_that_is_removed_during_the_move_is_forgotten() -> None:
    """In mode none, the other side of a split may have changed the list."""
    member = running_leader(copy_of(5), said=copy_of(5))
    accept_offers(member, B, C)
    for run in of_type(member.feed(Handover(1, B, "an upgrade")), Run):
        member.feed(ActionFinished(run.id, DONE))
    (run,) = of_type(member.feed(stop_of(member)), Run)
    member.rules = replace(rules_of(A, Arbitration.NONE, (A, C)), replicates=True)
    member.hear(C, OffersConfig(config_of(A, C, term=130, number=9)))
    assert [peer.name for peer in member.state.peers] == [C]
    (word, *_) = sent(member.feed(ActionFinished(run.id, UNKNOWN, "no answer")), Resign)
    assert word.successor is None


def comparing_leader(*hooks: ActionKind) -> tuple[Member, Run]:
    own = copy_of(5)
    member = running_leader(own, said=own, rules=replace(RULES, actions=hooks))
    effects = member.feed(Handover(1, B, "an upgrade"))
    assert not of_type(effects, EndLeadership)
    assert only_run(effects).action is ActionKind.COMPARE_STATE
    return member, only_run(effects)


@pytest.mark.parametrize("outcome", [DONE, FAILED, UNKNOWN])
def test_the_files_are_compared_while_the_scheduler_still_serves(outcome: Outcome) -> None:
    member, run = comparing_leader()
    assert of_type(member.feed(ActionFinished(run.id, outcome)), EndLeadership)


def test_the_hook_before_a_stop_waits_for_the_comparison() -> None:
    """The hook may turn clients away."""
    member, run = comparing_leader(ActionKind.PRE_STOP)
    effects = member.feed(ActionFinished(run.id, DONE))
    assert only_run(effects).action is ActionKind.PRE_STOP
    assert not of_type(effects, EndLeadership)


def test_a_lost_lease_does_not_wait_for_the_comparison() -> None:
    member, run = comparing_leader()
    effects = member.wait(LEASE)
    assert Cancel(run.id) in effects
    assert [stop.kill for stop in of_type(effects, EndLeadership)] == [True]
    assert member.state.hooks.running is None


def test_a_leader_resigns_only_after_its_last_version_has_reached_the_successor() -> None:
    member = leader_in_handover()
    effects = member.feed(stop_of(member))
    run = only_run(effects)
    assert (run.action, run.old, run.new) == (FLUSH, A, B)
    assert not sent(effects, Resign)
    member.feed(ReplicaChanged(copy_of(6)))
    effects = answer_request(member, DONE, "")
    assert sent(effects, Resign, B)
    assert "its last version of the state, 64.6, has reached cm2:51450" in log_text(effects)


def test_hooks_come_before_the_last_copy() -> None:
    """HAD_POST_STOP may still write."""
    member = leader_in_handover(ActionKind.POST_STOP)
    boot_hook = member.state.hooks.running
    assert boot_hook is not None
    effects = member.feed(ActionFinished(boot_hook.id, DONE))
    effects = member.feed(stop_of(member))
    assert only_run(effects).action is ActionKind.POST_STOP
    hook = member.state.hooks.running
    assert hook is not None
    assert only_run(member.feed(ActionFinished(hook.id, DONE))).action is FLUSH


@pytest.mark.parametrize("outcome", [FAILED, UNKNOWN])
def test_a_leader_whose_last_copy_fails_logs_that_and_resigns(outcome: Outcome) -> None:
    member = leader_in_handover()
    member.feed(stop_of(member))
    effects = answer_request(member, outcome, "not done in 30 s")
    (word,) = sent(effects, Resign, B)
    assert word.unflushed == word.proof.term
    assert "may not have reached a standby" in log_text(effects)


def test_only_a_planned_stop_names_the_writes_that_it_could_not_copy() -> None:
    """After a crash of the scheduler, the lag says what may be lost."""
    member = running_leader(copy_of(5), said=copy_of(5))
    member.feed(stop_of(member))
    (word,) = sent(answer_request(member, FAILED), Resign, B)
    assert not word.unflushed


def test_a_new_leader_tells_its_daemon_of_writes_that_were_not_copied() -> None:
    member = standby(copy_of(5))
    member.hear(B, Resign(DeathProof(Term(65), B, ""), None, "clean stop", True, Term(65)))
    assert member.state.unflushed == 65
    leader = running_leader(copy_of(5), said=copy_of(5))
    assert leader_update(RULES, replace(leader.state, unflushed=Term(65))).unflushed == 65


def test_the_end_of_the_lease_cancels_the_last_copy() -> None:
    member = leader_in_handover()
    run = only_run(member.feed(stop_of(member)))
    assert Cancel(run.id) in member.wait(LEASE)
    assert member.state.gate.run is None


def test_without_a_successor_the_last_copy_goes_to_any_head_node() -> None:
    member = running_leader(copy_of(5), said=copy_of(5))
    member.hear(B, Report(peer_state(replica=copy_of(5), drained=True)))
    member.feed(Drain(1, True, "maintenance", force=True))
    assert only_run(member.feed(stop_of(member))).new is None
    assert "has reached another head node" in log_text(answer_request(member, DONE, ""))


def test_a_handover_before_the_start_cancels_the_preparation_and_flushes_nothing() -> None:
    member, effects = elected(copy_of(5), copy_of(6))
    run = only_run(effects)
    assert Cancel(run.id) in member.feed(Handover(1, B, "an upgrade"))
    assert sent(member.feed(stop_of(member)), Resign, B)


def test_a_handover_after_a_refused_permit_has_nothing_to_cancel() -> None:
    member, _ = elected(copy_of(5), copy_of(4, known=version(64, 6)))
    answer_request(member, FAILED)
    assert not of_type(member.feed(Handover(1, B, "an upgrade")), Cancel)
    assert member.state.gate.run is None


# --- the choice of the successor ---


def test_a_move_to_a_copy_that_is_too_old_needs_force() -> None:
    member = running_leader(copy_of(5), said=copy_of(3, lag_ms=Millis(400_000)))
    words = refusal(member, Handover(1, B, "an upgrade"))
    assert "cm2:51450's state is too old: 64.3, 400.0 s behind" in words
    assert "too old" in refusal(member, Handover(1, None, "an upgrade"))
    assert "too old" in refusal(member, Drain(1, True, "maintenance"))
    member.feed(Handover(1, B, "an upgrade", force=True))
    assert member.state.leaving is not None


def test_a_handover_to_a_member_without_a_copy_is_refused_unless_the_pool_has_no_state() -> None:
    member = running_leader(copy_of(5), said=Replica())
    assert "has no copy yet" in refusal(member, Handover(1, B, "an upgrade"))
    member = running_leader(Replica(ready=True), said=Replica())
    assert refusal(member, Handover(1, B, "an upgrade", dry_run=True)) == ""


def test_a_handover_whose_last_changes_cannot_be_copied_is_refused() -> None:
    member = running_leader(copy_of(5), said=copy_of(5))
    member.feed(ReplicaChanged(copy_of(5, problem=some_fault("it does not answer"))))
    assert "could not be handed over: it does" in refusal(member, Handover(1, B, "an upgrade"))
    assert "could not be handed over: it does" in refusal(member, Drain(1, True, "maintenance"))


def copy_cut_off_from(*names: Name, sequence: int = 5) -> Replica:
    """Return the copy of a member whose replication daemon cannot reach these members."""
    return copy_of(sequence, unreachable=tuple((name, "no answer") for name in names))


@pytest.mark.parametrize(
    "ours, theirs", [(copy_cut_off_from(B), copy_of(5)), (copy_of(5), copy_cut_off_from(A))]
)
def test_a_move_needs_force_if_the_replication_daemons_cannot_connect(
    ours: Replica, theirs: Replica
) -> None:
    """The report of either daemon is enough, because the other may run an earlier release."""
    member = running_leader(copy_of(5), said=theirs)
    member.feed(ReplicaChanged(ours))
    refused = (
        f"{B} would not get the last changes, because the two replication daemons cannot connect"
    )
    for event in (Handover(1, B, "an upgrade"), Handover(1, None, ""), Drain(1, True, "")):
        assert f"{refused}: no answer" in refusal(member, event)
    member.feed(Handover(1, B, "an upgrade", force=True))
    assert member.state.leaving is not None


def test_the_successor_is_a_member_that_can_get_the_last_changes() -> None:
    member = running_leader(copy_of(5), said=copy_of(5))
    member.hear(C, Report(peer_state(replica=copy_of(5))))
    member.feed(ReplicaChanged(copy_cut_off_from(B)))
    (answer,) = of_type(member.feed(Handover(1, None, "an upgrade", dry_run=True)), Answer)
    assert (answer.ok, C in answer.text) == (True, True)


def test_sigterm_is_not_refused_and_says_what_may_be_lost() -> None:
    member = running_leader(copy_of(5), said=copy_of(4, lag_ms=Millis(2000)))
    member.feed(ReplicaChanged(copy_cut_off_from(B)))
    member.feed(Shutdown("SIGTERM"))
    assert only_run(member.feed(stop_of(member))).new is None
    effects = answer_request(member, FAILED, "nobody can be reached")
    assert sent(effects, Resign, B)
    lost = f"{B} has 64.4, 2.0 s behind: what NEGOTIATOR wrote since may be lost"
    assert lost in log_text(effects)


def test_a_failed_last_copy_warns_of_a_loss_also_without_a_successor_that_has_a_copy() -> None:
    for said, drained in ((copy_of(5), True), (Replica(), False)):
        member = running_leader(copy_of(5), said=said)
        member.hear(B, Report(peer_state(replica=said, drained=drained)))
        member.feed(Shutdown("SIGTERM"))
        member.feed(stop_of(member))
        assert "what NEGOTIATOR wrote last may be lost" in log_text(answer_request(member, FAILED))


def test_a_leader_knows_whether_a_move_lacks_a_replication_daemon() -> None:
    """The move may then wait a moment, because that daemon may only be restarting."""
    member = running_leader(copy_of(5), said=copy_of(5))
    assert not lacks_daemon(RULES, member.state, B)
    assert not lacks_daemon(RULES, member.state, Name("stranger:1"))
    for own, theirs in (
        (copy_cut_off_from(B), copy_of(5)),
        (copy_of(5), copy_of(5, problem=some_fault("silent"))),
    ):
        member.feed(ReplicaChanged(own))
        member.hear(B, Report(peer_state(replica=theirs)))
        assert lacks_daemon(RULES, member.state, B)
        assert lacks_daemon(RULES, member.state, None)
    member.hear(B, Report(peer_state()))
    assert not lacks_daemon(RULES, member.state, B)
    assert not lacks_daemon(RULES, standby(copy_of(5, problem=some_fault("silent"))).state, B)
    assert not lacks_daemon(rules_of(), leader_of(rules_of(), B).state, B)


def test_an_unreachable_replication_daemon_is_reported_only_if_its_member_is_reachable() -> None:
    """The peers see by themselves that a whole member is off."""
    member = running_leader(copy_of(5), said=copy_of(5))
    member.feed(ReplicaChanged(copy_cut_off_from(B, C)))
    assert peer_state_of(RULES, member.state, member.now).replica == copy_cut_off_from(B)


def test_a_handover_to_a_peer_that_reports_nothing_about_its_copy_is_allowed() -> None:
    """Such a peer runs an earlier release."""
    member = running_leader(copy_of(5), said=None)
    assert refusal(member, Handover(1, B, "an upgrade", dry_run=True)) == ""


def test_the_successor_is_the_first_member_with_a_recent_copy_or_else_the_first_of_all() -> None:
    member = running_leader(copy_of(5), said=copy_of(3, lag_ms=Millis(400_000)))
    member.hear(C, Report(peer_state(replica=copy_of(4, lag_ms=Millis(100)))))
    (answer,) = of_type(member.feed(Handover(1, None, "an upgrade", dry_run=True)), Answer)
    assert C in answer.text
    member.hear(C, Report(peer_state(replica=copy_of(4, lag_ms=Millis(400_000)))))
    (answer,) = of_type(member.feed(Handover(1, None, "", force=True, dry_run=True)), Answer)
    assert B in answer.text


def test_the_primary_gets_its_place_back_with_current_state_only() -> None:
    rules = replace(RULES, me=B, use_primary=True)
    member, _ = b_elected_by_c(rules)
    behind = copy_of(4, lag_ms=Millis(41_000))
    for replica, gets in (
        (Replica(), False),
        (copy_cut_off_from(B), False),
        (behind, False),
        (copy_of(5), True),
    ):
        member.hear(A, Report(peer_state(replica=replica)))
        member.hear(A, AskHandover(member.state.term, "the primary is back"))
        assert (member.state.leaving is not None) is gets


def b_elected_by_c(rules: Rules) -> tuple[Member, tuple[Effect, ...]]:
    member = Member(rules)
    member.feed(ReplicaChanged(copy_of(5)))
    member.hear(C, Report(peer_state()))
    member.wait(LISTEN_MS - 1)
    member.hear(C, Report(peer_state()))
    member.wait(ROUND)
    assert member.state.candidacy is not None
    member.hear(C, PreVoteReply(member.state.candidacy.since, None, peer_state()))
    candidacy = member.state.candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    effects = member.feed(Persisted(member.state.record.serial))
    assert member.state.role is Role.LEADER
    return member, effects


@pytest.mark.parametrize(
    "own, asks",
    [
        (copy_of(5), True),
        (copy_of(3, lag_ms=Millis(400_000)), False),
        (Replica(), False),
        (copy_of(5, problem=some_fault("no room")), False),
    ],
)
def test_the_primary_asks_for_its_place_with_current_state_only(own: Replica, asks: bool) -> None:
    member = standby(own, replace(RULES, use_primary=True))
    member.hear(B, say_alive(B, 65, replica=copy_of(5)))
    assert bool(sent(member.wait(REPORT + MOMENT), AskHandover, B)) is asks


# --- the reports of the replication daemon ---


def test_a_silent_replication_daemon_makes_a_standby_unfit_but_not_a_leader() -> None:
    member = standby()
    assert unfit_because(member.rules, member.state) == UNKNOWN_YET.problem.text
    member.feed(ReplicaChanged(copy_of(5)))
    assert unfit_because(member.rules, member.state) == ""
    leader = running_leader(copy_of(5))
    effects = leader.feed(ReplicaChanged(copy_of(5, problem=some_fault("it does not answer"))))
    assert "it does not answer" in log_text(effects)
    assert not of_type(effects, EndLeadership)
    assert unfit_because(leader.rules, leader.state) == ""


def test_a_problem_of_the_copy_is_reported_at_once_and_logged_once() -> None:
    member = standby(copy_of(5))
    member.do_what_is_due()
    effects = member.feed(ReplicaChanged(copy_of(5, problem=some_fault("no room"))))
    assert "no room" in log_text(effects)
    assert sent(member.do_what_is_due(), Report, C)
    assert (
        member.feed(ReplicaChanged(copy_of(5, problem=some_fault("no room"), lag_ms=Millis(1))))
        == ()
    )
    assert "no problem now (version: 64.5" in log_text(member.feed(ReplicaChanged(copy_of(5))))
    nothing = copy_of(5, version=None)
    member.feed(ReplicaChanged(replace(nothing, problem=some_fault("no room"))))
    assert "no problem now (version: none yet" in log_text(member.feed(ReplicaChanged(nothing)))


def test_a_message_of_the_replication_daemon_is_logged() -> None:
    member = standby(copy_of(5))
    assert log_text(member.feed(ReplicationLogged("a line is aside", warning=True))) == (
        "a line is aside"
    )


def test_a_vote_names_the_state_of_the_voter() -> None:
    member = Member(RULES)
    member.feed(ReplicaChanged(copy_of(5)))
    member.wait(LEASE)
    effects = member.hear(B, VoteRequest(Term(65), Millis(9), Millis(3000), "", None))
    (vote,) = sent(effects, Vote, B)
    assert vote.replica == copy_of(5)


@pytest.mark.parametrize("paused", [False, True])
def test_the_daemon_hears_of_an_ended_scheduler_only_in_a_pause(*, paused: bool) -> None:
    """An ordinary restart must not wait for a version of the last writes."""
    hold = Hold(A, is_pause=paused, because="work", since=0, until=0)
    rules = replace(RULES, hold=hold)
    member = running_leader(copy_of(5))
    assert not leader_update(rules, member.state).stopped
    ended = replace(member.state.controllee, state=ControlleeState.STOPPED)
    assert leader_update(rules, replace(member.state, controllee=ended)).stopped == paused


def test_the_daemon_hears_that_no_scheduler_runs_while_the_last_copy_is_made() -> None:
    member = leader_in_handover()
    assert not leader_update(RULES, member.state).stopped
    effects = member.feed(stop_of(member))
    assert only_run(effects).action is FLUSH
    reported = leader_update(RULES, member.state)
    assert (reported.leads, reported.started, reported.stopped) == (True, True, True)


def test_without_replication_no_copy_holds_up_a_move() -> None:
    state = leader_of(rules_of(), B).state
    assert not too_old(rules_of(), state, copy_of(5, lag_ms=Millis(10**9)))
    assert flush_refusal(rules_of(), state, B) == copy_refusal(rules_of(), state, B) == ""


def test_a_member_without_a_copy_has_no_age() -> None:
    assert age(Replica()) == "none"


def test_an_unknown_lag_is_not_shown_as_a_year() -> None:
    assert age(Replica(Version(Term(64), 3, "a"), lag_ms=UNKNOWN_MS)) == "64.3, lag unknown"
