"""Hooks, the health probe, the fence command, and the restarts that an operator orders."""

from typing import Any

import pytest

from hadelect.core.effects import (
    Answer,
    Cancel,
    Effect,
    EndLeadership,
    EndRun,
    Extend,
    Run,
    Start,
    carry_out,
)
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    ForeignControllee,
    Handover,
    Persisted,
    Restart,
    Shutdown,
    SupervisorReady,
)
from hadelect.core.frozen import replace
from hadelect.core.member import wake_at
from hadelect.core.messages import Goodbye, Hello, PreVote, PreVoteReply, Report, Resign, Vote
from hadelect.core.scheduler.action_results import FENCE_FIRST_MS
from hadelect.core.state import Phase
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import because, line
from hadelect.core.vocabulary import (
    ActionKind,
    Arbitration,
    Cause,
    ControlleeState,
    Millis,
    Outcome,
    Role,
    Term,
    VoteDenial,
)
from tests.core.leader_with_hooks import (
    DONE,
    FAILED,
    UNKNOWN,
    finish_hook,
    finish_next_probe,
    leader_with,
    probed_leader,
    report_scheduler,
    rules_with,
    running_with,
    started_actions,
)
from tests.core.member import (
    HEARTBEAT,
    LEASE,
    MOMENT,
    REPORT,
    SECRETS,
    A,
    B,
    C,
    Member,
    ack,
    hash_of,
    leader_of,
    log_text,
    of_type,
    peer_state,
    proof_of,
    rules_of,
    say_alive,
    sent,
)

ALL = tuple(ActionKind)


def running_hook(member: Member) -> ActionKind | None:
    running = member.state.hooks.running
    return running.action if running else None


def confirm_stop(member: Member) -> tuple[Effect, ...]:
    """Let the supervisor report that the scheduler is dead and the leadership is over."""
    facts = {"asked": True, "secret": SECRETS[A], "next_secret_hash": hash_of(SECRETS[C])}
    return report_scheduler(member, ControlleeState.STOPPED, **facts)


# --- hooks ---


@pytest.mark.parametrize(("planned", "cause"), [(True, Cause.HANDOVER), (False, Cause.RESIGN)])
def test_the_hooks_of_a_start_get_the_same_cause_and_the_old_and_new_leader(
    planned: bool, cause: Cause
) -> None:
    member = Member(
        rules_with(ActionKind.PRE_START, ActionKind.POST_START, ActionKind.ON_LEADER_CHANGE)
    )
    member.follow(B, 65)
    finish_hook(member, DONE)
    member.hear(B, Resign(proof_of(B, 65), A, "why", planned))
    candidacy = member.state.candidacy
    assert candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    runs = of_type(member.feed(Persisted(member.state.record.serial)), Run)
    assert not started_actions(finish_hook(member, DONE))
    for effects in (
        report_scheduler(member, ControlleeState.RUNNING, pid=7),
        finish_hook(member, DONE),
    ):
        runs += of_type(effects, Run)
    assert [run.action for run in runs] == list(member.rules.actions)
    assert {(run.cause, run.old, run.new) for run in runs} == {(cause, B, A)}


def test_without_hooks_the_start_waits_for_nothing() -> None:
    member = leader_of(rules_of(), B)
    assert member.state.leading
    assert member.state.leading.started


def test_the_scheduler_starts_only_after_pre_start_has_succeeded() -> None:
    member = leader_with(ActionKind.PRE_START)
    assert running_hook(member) is ActionKind.PRE_START
    effects = member.wait(HEARTBEAT) + ack(member, B)
    assert not of_type(effects, Start)
    assert not of_type(effects, Extend)
    (start,) = of_type(finish_hook(member, DONE), Start)
    assert member.state.leading
    assert start.deadline == member.state.leading.deadline
    member.wait(HEARTBEAT)
    assert of_type(ack(member, B), Extend)


@pytest.mark.parametrize("outcome", [FAILED, UNKNOWN])
def test_a_leader_whose_pre_start_fails_runs_post_stop_and_resigns(outcome: Outcome) -> None:
    member = leader_with(ActionKind.PRE_START, ActionKind.POST_STOP)
    ack(member, B)
    effects = finish_hook(member, outcome)
    assert "vetoed by HAD_PRE_START: exit code 1" in log_text(effects)
    assert of_type(effects, EndLeadership)
    assert not of_type(effects, Start)
    assert started_actions(confirm_stop(member)) == [ActionKind.POST_STOP]
    (word,) = {(w.successor, w.proof.secret) for w in sent(finish_hook(member, DONE), Resign)}
    assert word == (B, SECRETS[A])
    assert member.state.fitness.until


def test_a_pre_start_that_outlasts_the_deadline_starts_nothing_and_runs_again() -> None:
    member = leader_with(ActionKind.PRE_START, margin_ms=Millis(1400))
    member.wait(member.state.leading.deadline + 1 - member.now)
    assert not of_type(finish_hook(member, DONE), Start)
    effects = ack(member, B) + member.wait(HEARTBEAT)
    assert started_actions(effects) == [ActionKind.PRE_START]


def test_a_handover_runs_pre_stop_the_stop_post_stop_and_the_resignation_in_order() -> None:
    member = running_with(*ALL)
    ack(member, B)
    finish_hook(member, DONE)  # Finish the HAD_ON_LEADER_CHANGE of this leader's election.
    effects = member.feed(Handover(1, B, "an upgrade"))
    (run,) = of_type(effects, Run)
    assert (run.action, run.cause, run.old, run.new) == (
        ActionKind.PRE_STOP,
        Cause.HANDOVER,
        A,
        B,
    )
    assert not of_type(effects, EndLeadership)
    assert of_type(finish_hook(member, FAILED), EndLeadership)
    effects = confirm_stop(member)
    assert started_actions(effects) == [ActionKind.POST_STOP]
    assert not sent(effects, Resign)
    assert member.state.role is Role.LEADER
    assert sent(finish_hook(member, DONE), Resign, to=B)
    assert member.role() is Role.PASSIVE


def test_only_the_first_resign_says_how_long_ago_the_scheduler_ended() -> None:
    member = running_with(ActionKind.POST_STOP)
    ack(member, B)
    member.feed(Handover(1, B, "an upgrade"))
    confirm_stop(member)
    member.wait(HEARTBEAT)
    (first,) = sent(finish_hook(member, DONE), Resign, to=B)
    (repeated,) = sent(member.hear(B, Hello(rules_of().identity, "1", "its life")), Resign)
    assert (first.ended_ms, repeated.ended_ms) == (HEARTBEAT, None)


def test_an_exit_during_pre_stop_dates_the_end_of_the_scheduler() -> None:
    member = running_with(ActionKind.PRE_STOP)
    ack(member, B)
    member.feed(Handover(1, B, "an upgrade"))
    report_scheduler(member, ControlleeState.STOPPED)
    member.wait(HEARTBEAT)
    finish_hook(member, DONE)
    (word,) = sent(confirm_stop(member), Resign, to=B)
    assert word.ended_ms == HEARTBEAT


def test_the_resign_of_a_leader_without_a_scheduler_names_no_end() -> None:
    member = leader_with(ActionKind.PRE_START)
    ack(member, B)
    finish_hook(member, FAILED)
    (word,) = sent(confirm_stop(member), Resign, to=B)
    assert word.ended_ms is None


def test_a_lost_lease_cancels_the_running_hook_and_kills_without_pre_stop() -> None:
    member = leader_with(ActionKind.PRE_START, ActionKind.PRE_STOP, ActionKind.POST_STOP)
    hook = member.state.hooks.running
    assert hook
    effects = member.wait(LEASE)
    assert of_type(effects, EndLeadership)[0].kill
    assert [cancel.id for cancel in of_type(effects, Cancel)] == [hook.id]
    assert member.state.hooks.unwanted
    assert not started_actions(confirm_stop(member))
    assert started_actions(member.feed(ActionFinished(hook.id, UNKNOWN))) == [ActionKind.POST_STOP]
    assert not of_type(member.feed(ActionFinished(hook.id, DONE)), Start)


def test_post_stop_gets_the_term_of_its_scheduler_although_another_member_leads() -> None:
    member = running_with(ActionKind.POST_STOP)
    term = member.state.term
    member.wait(LEASE + REPORT)
    member.hear(B, say_alive(B, 129))
    assert member.state.term == 129
    (run,) = of_type(
        member.feed(
            ControlleeChanged(term, ControlleeState.STOPPED, asked=True, secret=SECRETS[A])
        ),
        Run,
    )
    assert (run.action, run.term, run.old, run.new) == (ActionKind.POST_STOP, term, A, B)
    assert member.state.term == 129


def test_a_shutdown_cancels_a_running_pre_start() -> None:
    member = leader_with(ActionKind.PRE_START, ActionKind.PRE_STOP)
    effects = member.feed(Shutdown("SIGTERM"))
    assert of_type(effects, Cancel)
    assert of_type(effects, EndLeadership)
    member.feed(ActionFinished(member.state.action_serial, UNKNOWN))
    assert sent(confirm_stop(member), Goodbye)


def test_a_restart_after_a_crash_runs_post_stop_pre_start_and_post_start() -> None:
    member = running_with(ActionKind.PRE_START, ActionKind.POST_START, ActionKind.POST_STOP)
    assert started_actions(report_scheduler(member, ControlleeState.STOPPED)) == [
        ActionKind.POST_STOP
    ]
    ack(member, B)
    finish_hook(member, DONE)
    (run,) = of_type(member.do_what_is_due(), Run)
    assert (run.action, run.cause, run.old) == (ActionKind.PRE_START, Cause.RESTART, A)
    assert of_type(finish_hook(member, DONE), Start)
    (after,) = of_type(report_scheduler(member, ControlleeState.RUNNING, pid=8), Run)
    assert (after.action, after.cause) == (ActionKind.POST_START, Cause.RESTART)


def test_a_restart_waits_for_post_stop() -> None:
    """Otherwise the hook could remove what the new scheduler needs."""
    member = running_with(ActionKind.POST_STOP)
    report_scheduler(member, ControlleeState.STOPPED)
    ack(member, B)
    assert wake_at(member.rules, member.state) > member.now
    assert not of_type(member.wait(HEARTBEAT), Start)
    finish_hook(member, FAILED)
    assert of_type(member.do_what_is_due(), Start)


def test_post_start_runs_once_and_its_failure_is_only_logged() -> None:
    """A scheduler that daemonises is reported as running twice, with two pids."""
    member = leader_with(ActionKind.POST_START)
    assert started_actions(report_scheduler(member, ControlleeState.RUNNING, pid=7)) == [
        ActionKind.POST_START
    ]
    assert not started_actions(report_scheduler(member, ControlleeState.RUNNING, pid=8))
    effects = finish_hook(member, FAILED, "exit code 9")
    assert "HAD_POST_START failed: exit code 9" in log_text(effects)
    assert not of_type(effects, EndLeadership)


def test_at_the_restart_limit_the_resignation_waits_for_the_running_post_stop() -> None:
    member = running_with(ActionKind.POST_STOP, restart_limit=1)
    ack(member, B)
    effects = report_scheduler(member, ControlleeState.STOPPED, because="exit code 5")
    assert started_actions(effects) == [ActionKind.POST_STOP]
    assert of_type(effects, EndLeadership)
    assert not sent(confirm_stop(member), Resign)
    assert sent(finish_hook(member, DONE), Resign)


def test_post_stop_runs_when_had_starts() -> None:
    """The last HAD may have been killed before it could run the hook."""
    member = Member(rules_with(ActionKind.POST_STOP), ready=False)
    (run,) = of_type(member.feed(SupervisorReady(hash_of(SECRETS[A]))), Run)
    assert (run.action, run.cause) == (ActionKind.POST_STOP, Cause.BOOT)


def test_the_result_of_an_unknown_action_is_ignored() -> None:
    member = leader_of(rules_of(), B)
    assert member.feed(ActionFinished(99, FAILED)) == ()


@pytest.mark.parametrize(("planned", "cause"), [(True, Cause.HANDOVER), (False, Cause.FOLLOWS)])
def test_on_leader_change_runs_once_for_each_new_leader_with_the_cause(
    planned: bool, cause: Cause
) -> None:
    member = Member(rules_with(ActionKind.ON_LEADER_CHANGE))
    (run,) = of_type(member.follow(B, 65), Run)
    assert (run.cause, run.old, run.new) == (Cause.FOLLOWS, None, B)
    assert not of_type(member.follow(B, 65), Run)
    member.hear(B, Resign(proof_of(B, 65), C, "why", planned))
    assert not of_type(member.follow(C, 66), Run)  # The first hook still runs.
    (run,) = of_type(finish_hook(member, DONE), Run)
    assert (run.cause, run.old, run.new) == (cause, B, C)


def test_only_the_last_change_of_leader_waits_behind_a_running_hook() -> None:
    member = Member(rules_with(ActionKind.ON_LEADER_CHANGE))
    for leader, term in ((B, 65), (C, 66), (B, 129)):
        member.follow(leader, term)
        member.hear(leader, Resign(proof_of(leader, term), None, "stop"))
    (waiting,) = member.state.hooks.waiting
    assert (waiting.old, waiting.new) == (B, B)


# --- the probe ---


def test_a_probe_that_outlives_the_scheduler_is_cancelled_after_the_resignation() -> None:
    member = probed_leader()
    (run,) = of_type(member.do_what_is_due(), Run)
    effects = confirm_stop(member)
    assert sent(effects, Resign, B)
    assert effects[-1] == Cancel(run.id)


def test_three_failed_probes_restart_the_scheduler() -> None:
    member = probed_leader()
    for _ in range(2):
        assert not of_type(finish_next_probe(member, FAILED), EndRun)
    (end,) = of_type(finish_next_probe(member, FAILED), EndRun)
    assert end.because == "NEGOTIATOR hangs: 3 probes in a row failed (exit code 1)"
    effects = report_scheduler(member, ControlleeState.STOPPED, because="signal 15")
    assert "NEGOTIATOR hangs: 3 probes in a row failed (exit code 1); signal 15" in log_text(
        effects
    )
    ack(member, B)
    assert of_type(member.do_what_is_due(), Start)
    assert member.state.controllee.restarts == 1


def test_a_hang_is_not_blamed_for_an_exit_in_the_next_leadership() -> None:
    member = probed_leader()
    for _ in range(3):
        finish_next_probe(member, FAILED)
    term = member.state.term
    member.follow(B, term + 1)
    confirm_stop(member)
    member.hear(B, Resign(proof_of(B, term + 1), A, "drained"))
    candidacy = member.state.candidacy
    assert candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    member.feed(Persisted(member.state.record.serial))
    effects = report_scheduler(
        member, ControlleeState.STOPPED, because="no such file", exec_failed=True
    )
    assert log_text(effects).startswith("NEGOTIATOR ended: no such file")


def test_a_successful_probe_resets_the_number_of_failures() -> None:
    member = probed_leader()
    for outcome in (FAILED, FAILED, DONE, FAILED, FAILED):
        assert not of_type(finish_next_probe(member, outcome), EndRun)
    assert of_type(finish_next_probe(member, FAILED), EndRun)


def test_only_a_change_of_the_probes_result_is_logged() -> None:
    member = probed_leader()
    assert log_text(finish_next_probe(member, DONE)) == ""
    assert "the probe of NEGOTIATOR failed" in log_text(finish_next_probe(member, FAILED))
    assert log_text(finish_next_probe(member, FAILED)) == ""
    assert "passes its probe again" in log_text(finish_next_probe(member, DONE))


@pytest.mark.timeout(5)  # A failure would be an endless loop.
def test_a_probe_that_cannot_run_is_logged_once_and_is_no_failure() -> None:
    member = probed_leader()
    effects = tuple(
        effect for _ in range(20) for effect in finish_next_probe(member, UNKNOWN, "no such file")
    )
    assert log_text(effects) == "the probe of NEGOTIATOR gave no result: no such file"
    assert not of_type(effects, EndRun)


def test_failed_probes_in_the_start_grace_are_ignored_until_one_succeeds() -> None:
    member = probed_leader(start_grace_ms=Millis(5000), check_failures=1)
    for _ in range(3):
        assert not of_type(finish_next_probe(member, FAILED), EndRun)
    finish_next_probe(member, DONE)
    assert of_type(finish_next_probe(member, FAILED), EndRun)


def test_a_scheduler_that_never_passes_its_probe_is_stopped_after_the_start_grace() -> None:
    member = probed_leader(start_grace_ms=Millis(3000), check_failures=1)
    started_at = member.now
    effects: tuple[Effect, ...] = ()
    while not of_type(effects, EndRun):
        effects = finish_next_probe(member, FAILED)
    assert member.now >= started_at + 3000


def test_a_leader_that_shuts_down_ignores_its_probe_and_starts_no_new_one() -> None:
    member = probed_leader(check_failures=1)
    ack(member, B)
    while not member.state.check.id:
        member.wait_for_tick()
        ack(member, B)
    member.feed(Shutdown("SIGTERM"))
    assert not of_type(member.feed(ActionFinished(member.state.check.id, FAILED)), EndRun)
    assert not started_actions(member.wait(member.rules.check_interval_ms + HEARTBEAT))


def test_the_probe_of_a_dead_scheduler_is_cancelled_and_its_result_is_ignored() -> None:
    member = probed_leader()
    while not member.state.check.id:
        member.wait_for_tick()
        ack(member, B)
    running = member.state.check.id
    assert [
        cancel.id for cancel in of_type(report_scheduler(member, ControlleeState.STOPPED), Cancel)
    ] == [running]
    member.feed(ActionFinished(running, FAILED))
    assert member.state.check.failures == 0


# --- the fence command ---


def fencing_candidate(*, actions: tuple[ActionKind, ...] = (ActionKind.FENCE,)) -> Member:
    """Return B in mode none, after A has fallen silent and C has granted the pre-vote."""
    rules = replace(rules_of(me=B, arbitration=Arbitration.NONE), actions=actions)
    member = Member(rules)
    member.hear(C, Report(peer_state()))
    member.follow(A, 64)
    while member.state.candidacy is None:
        member.wait_for_tick()
        member.hear(C, Report(peer_state()))
    grant_pre_vote(member)
    return member


def grant_pre_vote(member: Member) -> tuple[Effect, ...]:
    candidacy = member.state.candidacy
    assert candidacy is not None
    return member.hear(C, PreVoteReply(candidacy.since, None, peer_state()))


def phase(member: Member) -> Phase | None:
    return member.state.candidacy.phase if member.state.candidacy else None


def test_a_candidate_fences_the_silent_leader_and_repeats_the_pre_vote_before_the_vote() -> None:
    member = fencing_candidate()
    assert phase(member) is Phase.FENCE
    assert member.state.candidacy
    fence = member.state.candidacy.fence_id
    member.hear(A, Goodbye("clean stop"))
    member.wait(2 * LEASE)
    assert phase(member) is Phase.FENCE
    member.hear(C, Report(peer_state()))
    effects = member.feed(ActionFinished(fence, DONE))
    assert "cm1:51450 is fenced" in log_text(effects)
    assert phase(member) is Phase.PREVOTE
    member.hear(C, Report(peer_state()))
    grant_pre_vote(member)
    assert phase(member) is Phase.VOTE


def test_without_a_fence_command_nothing_waits() -> None:
    assert phase(fencing_candidate(actions=())) is Phase.VOTE


def test_a_failed_fence_command_is_repeated_with_a_growing_delay() -> None:
    member = fencing_candidate()
    for wait in (2, 4):
        assert member.state.candidacy
        effects = member.feed(
            ActionFinished(member.state.candidacy.fence_id, FAILED, "exit code 1")
        )
        assert f"tries again in {wait:.1f} s" in log_text(effects)
        assert member.role() is Role.PASSIVE
        member.wait(wait * 1000 - 10)
        assert member.role() is Role.PASSIVE
        while phase(member) is not Phase.FENCE:
            member.wait_for_tick()
            member.hear(C, Report(peer_state()))
            if phase(member) is Phase.PREVOTE:
                grant_pre_vote(member)


def test_another_members_pre_vote_does_not_shorten_the_delay_after_a_failed_fence() -> None:
    member = fencing_candidate()
    assert member.state.candidacy
    member.feed(ActionFinished(member.state.candidacy.fence_id, FAILED, "exit code 1"))
    (answer,) = sent(member.hear(C, PreVote(Millis(1), None, None, peer_state())), PreVoteReply, C)
    assert answer.refusal is VoteDenial.HIGHER_PRIORITY
    assert member.role() is Role.PASSIVE


def test_a_leader_that_is_heard_again_is_not_fenced() -> None:
    member = fencing_candidate()
    assert of_type(member.hear(A, say_alive(A, 64)), Cancel)
    assert member.role() is Role.PASSIVE


def test_a_leader_that_is_back_and_runs_nothing_is_not_fenced() -> None:
    """Only hadelect was restarted on the old leader, whose machine is healthy."""
    member = fencing_candidate()
    candidacy = member.state.candidacy
    assert candidacy
    member.feed(ActionFinished(candidacy.fence_id, FAILED, "exit code 1"))
    while phase(member) is not Phase.VOTE:
        member.wait_for_tick()
        member.hear(A, Report(peer_state()))
        member.hear(C, Report(peer_state()))
        assert phase(member) is not Phase.FENCE
        if phase(member) is Phase.PREVOTE:
            assert member.state.candidacy
            for peer in (A, C):
                member.hear(peer, PreVoteReply(member.state.candidacy.since, None, peer_state()))


def test_a_leader_that_has_resigned_is_not_fenced() -> None:
    rules = replace(rules_of(me=B, arbitration=Arbitration.NONE), actions=(ActionKind.FENCE,))
    member = Member(rules)
    member.hear(C, Report(peer_state()))
    member.follow(A, 64)
    member.wait(LEASE - MOMENT)
    member.hear(C, Report(peer_state()))
    effects = member.hear(A, Resign(proof_of(A, 64), B, "drained"))
    assert phase(member) is Phase.VOTE
    assert not started_actions(effects)


def test_post_stop_waits_behind_a_hook_that_runs() -> None:
    member = leader_with(ActionKind.POST_STOP, ActionKind.POST_START, ActionKind.ON_LEADER_CHANGE)
    report_scheduler(member, ControlleeState.RUNNING, pid=7)
    ack(member, B)
    assert running_hook(member) is ActionKind.POST_START
    member.feed(Handover(1, B, "an upgrade"))
    assert not started_actions(confirm_stop(member))
    effects = finish_hook(member, DONE)
    assert started_actions(effects) == [ActionKind.POST_STOP]
    assert not sent(effects, Resign)
    effects = finish_hook(member, DONE)
    assert sent(effects, Resign)


def test_explain_names_a_running_and_a_failed_fence_command() -> None:
    member = fencing_candidate()
    explanation = explain(member.rules, member.state, member.now)
    assert "waits for HAD_FENCE_COMMAND to fence the silent cm1:51450" in map(because, explanation)
    assert member.state.candidacy
    member.feed(ActionFinished(member.state.candidacy.fence_id, FAILED, "exit code 1"))
    # Check during the backoff, and again when the member probes the silent leader.
    for _ in range(2):
        explanation = explain(member.rules, member.state, member.now)
        assert "HAD_FENCE_COMMAND failed (1 in a row), so it does not take over from cm1:51450" in [
            because(line) for line in explanation if line.holds_back
        ]
        member.wait(FENCE_FIRST_MS)


class Recorder:
    """An effect handler that records its calls."""

    def __init__(self) -> None:
        self.did: list[str] = []

    def __getattr__(self, name: str) -> Any:
        return lambda effect: self.did.append(f"{name}: {line(effect)}")


def test_the_effects_of_actions_reach_their_methods_and_have_sentences() -> None:
    hands: Any = Recorder()
    effects = (
        EndRun(Term(7), "it hangs"),
        Run(1, ActionKind.CHECK, Term(7), Cause.BOOT),
        Cancel(1),
    )
    carry_out(effects, hands)
    assert hands.did == [
        "end_tree: ends the scheduler, term 7 goes on: it hangs",
        "run_action: runs CHECK",
        "cancel: kills its command 1",
    ]


def test_mode_none_the_leader_that_stays_after_a_split_runs_on_leader_change_once() -> None:
    """The other leader's hook may have moved an address away."""
    rules = replace(rules_of(arbitration=Arbitration.NONE), actions=(ActionKind.ON_LEADER_CHANGE,))
    member = leader_of(rules, B, C)
    assert of_type(member.feed(ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=1)), Run)
    finish_hook(member, DONE)
    (run,) = of_type(member.follow(B, 1), Run)
    assert run.new == A
    finish_hook(member, DONE)
    assert not of_type(member.follow(B, 1), Run)


# --- a restart by an operator ---


def restart(member: Member) -> tuple[Effect, ...]:
    return member.feed(Restart(3, "a new version"))


def answer_text(effects: tuple[Effect, ...]) -> str:
    return of_type(effects, Answer)[0].text


def test_a_restart_ends_the_scheduler_and_starts_it_in_the_same_leadership() -> None:
    member = running_with()
    term, effects = member.state.term, restart(member)
    assert [end.term for end in of_type(effects, EndRun)] == [term]
    assert answer_text(restart(member)) == "NEGOTIATOR is being restarted already"
    assert "ended for its restart" in log_text(report_scheduler(member, ControlleeState.STOPPED))
    assert [start.term for start in of_type(member.do_what_is_due(), Start)] == [term]


def test_a_restart_waits_for_the_hook_before_a_stop() -> None:
    member = running_with(ActionKind.PRE_STOP)
    assert started_actions(restart(member)) == [ActionKind.PRE_STOP]
    assert of_type(finish_hook(member, DONE), EndRun)


def test_a_scheduler_that_ends_while_the_hook_runs_is_not_ended_again() -> None:
    member = running_with(ActionKind.PRE_STOP)
    restart(member)
    running = member.state.hooks.running
    report_scheduler(member, ControlleeState.STOPPED)
    assert running is not None
    assert not of_type(member.feed(ActionFinished(running.id, DONE, "")), EndRun)


def test_a_hook_that_ends_the_scheduler_for_its_restart_causes_no_failure() -> None:
    """HAD_PRE_STOP may stop the scheduler with the scheduler's own command."""
    member = running_with(ActionKind.PRE_STOP)
    restart(member)
    assert "ended for its restart" in log_text(report_scheduler(member, ControlleeState.STOPPED))
    assert not member.state.exits


def test_a_scheduler_that_waits_for_its_restart_is_started_now() -> None:
    member = running_with()
    for _ in range(2):  # The second restart has a longer backoff.
        report_scheduler(member, ControlleeState.STOPPED, because="exit 1")
        effects = restart(member)
        assert answer_text(effects) == f"{A} restarts NEGOTIATOR"
        assert of_type(member.do_what_is_due(), Start)
        report_scheduler(member, ControlleeState.RUNNING, pid=8)


def test_a_refused_restart_says_why() -> None:
    follower = Member(rules_of())
    assert answer_text(restart(follower)) == f"NEGOTIATOR does not run on {A}: nobody leads"
    follower.follow(B, 65)
    assert answer_text(restart(follower)) == f"NEGOTIATOR does not run on {A}: {B} leads"
    starting = leader_of(rules_of(), B)
    assert "does not run at the moment: " in answer_text(restart(starting))
    leaving = running_with()
    leaving.feed(Shutdown("an upgrade"))
    assert answer_text(restart(leaving)) == f"{A} is handing over: an upgrade"


# --- a scheduler that hadelect did not start ---


def test_a_candidate_that_finds_a_foreign_scheduler_withdraws() -> None:
    member = Member(rules_of())
    member.hear(B, Report(peer_state()))
    member.wait_for_role(Role.ELECTION)
    effects = member.feed(ForeignControllee("pid 9 runs condor_negotiator"))
    assert member.role() is Role.PASSIVE
    assert "pid 9" in log_text(effects)
    assert "has ended" in log_text(member.feed(ForeignControllee("")))
