"""Hooks, the health probe and the fence command: what waits for them, and what does not."""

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
from hadelect.core.messages import Goodbye, PreVote, PreVoteReply, Report, Resign, Vote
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
    Rules,
    Term,
    VoteDenial,
)
from tests.core.member import (
    SECRETS,
    A,
    B,
    C,
    Member,
    ack,
    hash_of,
    leader_of,
    of,
    peer_state,
    proof_of,
    reasons,
    rules_of,
    say_alive,
    sent,
)

ALL = tuple(ActionKind)
DONE, FAILED, UNKNOWN = Outcome.DONE, Outcome.FAILED, Outcome.UNKNOWN


def rules_with(*actions: ActionKind, **changes: Any) -> Rules:
    return replace(rules_of(), actions=actions, **changes)


def leader_with(*actions: ActionKind, **changes: Any) -> Member:
    """Elected; nothing of its hooks has ended yet, but the one at the start."""
    member = leader_of(rules_with(*actions, **changes), B)
    if ActionKind.POST_STOP in actions:  # Of the start of hadelect.
        ended(member, DONE)
    return member


def ended(member: Member, outcome: Outcome, because: str = "exit code 1") -> tuple[Effect, ...]:
    running = member.state.hooks.running
    assert running is not None
    return member.feed(ActionFinished(running.id, outcome, because))


def runs_now(member: Member) -> ActionKind | None:
    running = member.state.hooks.running
    return running.action if running else None


def begins(effects: tuple[Effect, ...]) -> list[ActionKind]:
    return [run.action for run in of(effects, Run)]


def tree(member: Member, state: ControlleeState, **facts: Any) -> tuple[Effect, ...]:
    return member.feed(ControlleeChanged(member.state.term, state, **facts))


def dead(member: Member) -> tuple[Effect, ...]:
    """Verified, as it was asked."""
    facts = {"asked": True, "secret": SECRETS[A], "next_secret_hash": hash_of(SECRETS[C])}
    return tree(member, ControlleeState.STOPPED, **facts)


def running_with(*actions: ActionKind, **changes: Any) -> Member:
    """A leader whose scheduler runs; its start hooks are done."""
    member = leader_with(*actions, **changes)
    if ActionKind.PRE_START in actions:
        ended(member, DONE)
    tree(member, ControlleeState.RUNNING, pid=7)
    if ActionKind.POST_START in actions:
        ended(member, DONE)
    return member


# --- hooks ---


@pytest.mark.parametrize(("planned", "cause"), [(True, Cause.HANDOVER), (False, Cause.RESIGN)])
def test_a_start_is_told_whose_place_it_takes(planned: bool, cause: Cause) -> None:
    """Before and after it, with the same words; the news come last. Who was named because the old
    leader was unfit is no part of a plan.
    """
    member = Member(
        rules_with(ActionKind.PRE_START, ActionKind.POST_START, ActionKind.ON_LEADER_CHANGE)
    )
    member.follow(B, 65)
    ended(member, DONE)
    member.hear(B, Resign(proof_of(B, 65), A, "why", planned))
    candidacy = member.state.candidacy
    assert candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    runs = of(member.feed(Persisted(member.state.record.serial)), Run)
    assert not begins(ended(member, DONE))
    for told in (tree(member, ControlleeState.RUNNING, pid=7), ended(member, DONE)):
        runs += of(told, Run)
    assert [run.action for run in runs] == list(member.rules.actions)
    assert {(run.cause, run.old, run.new) for run in runs} == {(cause, B, A)}


def test_without_hooks_the_start_waits_for_nothing() -> None:
    """The victory itself starts the scheduler."""
    member = leader_of(rules_of(), B)
    assert member.state.leading
    assert member.state.leading.started


def test_pre_start_comes_first() -> None:
    """The scheduler starts once HAD_PRE_START is done; until then nothing is extended."""
    member = leader_with(ActionKind.PRE_START)
    assert runs_now(member) is ActionKind.PRE_START
    told = member.wait(500) + ack(member, B)
    assert not of(told, Start)
    assert not of(told, Extend)
    (start,) = of(ended(member, DONE), Start)
    assert member.state.leading
    assert start.deadline == member.state.leading.deadline
    member.wait(500)
    assert of(ack(member, B), Extend)


@pytest.mark.parametrize("outcome", [FAILED, UNKNOWN])
def test_veto(outcome: Outcome) -> None:
    """Unfit at once; what it began is taken back, then it resigns in favour of a fit one."""
    member = leader_with(ActionKind.PRE_START, ActionKind.POST_STOP)
    ack(member, B)
    told = ended(member, outcome)
    assert "vetoed by HAD_PRE_START: exit code 1" in reasons(told)
    assert of(told, EndLeadership)
    assert not of(told, Start)
    assert begins(dead(member)) == [ActionKind.POST_STOP]
    (word,) = {(w.successor, w.proof.secret) for w in sent(ended(member, DONE), Resign)}
    assert word == (B, SECRETS[A])
    assert member.state.fitness.until


def test_authority_is_checked_again_after_pre_start() -> None:
    """A hook that outlived the deadline starts nothing before authority is back."""
    member = leader_with(ActionKind.PRE_START, margin_ms=Millis(1400))
    member.wait(1700)
    assert not of(ended(member, DONE), Start)
    told = ack(member, B) + member.wait(600)
    assert begins(told) == [ActionKind.PRE_START]


def test_a_planned_stop() -> None:
    """PRE_STOP, stop, POST_STOP, Resign: each waits for the one before it."""
    member = running_with(*ALL)
    ack(member, B)
    ended(member, DONE)  # HAD_ON_LEADER_CHANGE, of its own victory.
    told = member.feed(Handover(1, B, "an upgrade"))
    (run,) = of(told, Run)
    assert (run.action, run.cause, run.old, run.new) == (
        ActionKind.PRE_STOP,
        Cause.HANDOVER,
        A,
        B,
    )
    assert not of(told, EndLeadership)
    assert of(ended(member, FAILED), EndLeadership)
    told = dead(member)
    assert begins(told) == [ActionKind.POST_STOP]
    assert not sent(told, Resign)
    assert member.state.role is Role.LEADER
    assert sent(ended(member, DONE), Resign, to=B)
    assert member.role() is Role.PASSIVE


def test_forced_end_waits_for_nothing() -> None:
    """Authority lost: no HAD_PRE_STOP, what runs is cancelled, HAD_POST_STOP follows the tree."""
    member = leader_with(ActionKind.PRE_START, ActionKind.PRE_STOP, ActionKind.POST_STOP)
    hook = member.state.hooks.running
    assert hook
    told = member.wait(4000)
    assert of(told, EndLeadership)[0].kill
    assert [cancel.id for cancel in of(told, Cancel)] == [hook.id]
    assert member.state.hooks.unwanted
    assert not begins(dead(member))
    assert begins(member.feed(ActionFinished(hook.id, UNKNOWN))) == [ActionKind.POST_STOP]
    assert not of(member.feed(ActionFinished(hook.id, DONE)), Start)


def test_post_stop_speaks_of_its_own_tree() -> None:
    """Another leads by the time it is dead: the term is still the one that the tree had."""
    member = running_with(ActionKind.POST_STOP)
    term = member.state.term
    member.wait(4000)
    member.hear(B, say_alive(B, 129))
    assert member.state.term == 129
    (run,) = of(
        member.feed(
            ControlleeChanged(term, ControlleeState.STOPPED, asked=True, secret=SECRETS[A])
        ),
        Run,
    )
    assert (run.action, run.term, run.old, run.new) == (ActionKind.POST_STOP, term, A, B)
    assert member.state.term == 129


def test_a_stop_cancels_the_start() -> None:
    """A leader that is stopped during HAD_PRE_START runs no HAD_PRE_STOP: nothing runs yet."""
    member = leader_with(ActionKind.PRE_START, ActionKind.PRE_STOP)
    told = member.feed(Shutdown("SIGTERM"))
    assert of(told, Cancel)
    assert of(told, EndLeadership)
    member.feed(ActionFinished(member.state.action_serial, UNKNOWN))
    assert sent(dead(member), Goodbye)


def test_every_restart_is_a_pair() -> None:
    """An end by itself: HAD_POST_STOP; then HAD_PRE_START before the next start."""
    member = running_with(ActionKind.PRE_START, ActionKind.POST_START, ActionKind.POST_STOP)
    assert begins(tree(member, ControlleeState.STOPPED)) == [ActionKind.POST_STOP]
    ack(member, B)
    ended(member, DONE)
    (run,) = of(member.wait(1), Run)
    assert (run.action, run.cause, run.old) == (ActionKind.PRE_START, Cause.RESTART, A)
    assert of(ended(member, DONE), Start)
    (after,) = of(tree(member, ControlleeState.RUNNING, pid=8), Run)
    assert (after.action, after.cause) == (ActionKind.POST_START, Cause.RESTART)


def test_a_restart_waits_for_post_stop() -> None:
    """What HAD_POST_STOP takes down is not what the next start has put up; nor is the member woken
    in vain meanwhile.
    """
    member = running_with(ActionKind.POST_STOP)
    tree(member, ControlleeState.STOPPED)
    ack(member, B)
    assert wake_at(member.rules, member.state) > member.now
    assert not of(member.wait(300), Start)
    ended(member, FAILED)
    assert of(member.wait(1), Start)


def test_post_start_once() -> None:
    """A scheduler that daemonises has started once."""
    member = leader_with(ActionKind.POST_START)
    assert begins(tree(member, ControlleeState.RUNNING, pid=7)) == [ActionKind.POST_START]
    assert not begins(tree(member, ControlleeState.RUNNING, pid=8))
    told = ended(member, FAILED, "exit code 9")
    assert "HAD_POST_START failed: exit code 9" in reasons(told)
    assert not of(told, EndLeadership)


def test_resign_waits_for_the_last_post_stop() -> None:
    """The restart limit is reached while HAD_POST_STOP runs: it is waited for, not run again."""
    member = running_with(ActionKind.POST_STOP, restart_limit=1)
    ack(member, B)
    told = tree(member, ControlleeState.STOPPED, because="exit code 5")
    assert begins(told) == [ActionKind.POST_STOP]
    assert of(told, EndLeadership)
    assert not sent(dead(member), Resign)
    assert sent(ended(member, DONE), Resign)


def test_an_earlier_life_is_cleaned_up() -> None:
    """HAD_POST_STOP runs when hadelect starts: its predecessor may have been killed."""
    member = Member(rules_with(ActionKind.POST_STOP), ready=False)
    (run,) = of(member.feed(SupervisorReady(hash_of(SECRETS[A]))), Run)
    assert (run.action, run.cause) == (ActionKind.POST_STOP, Cause.BOOT)


def test_stranger_to_all() -> None:
    """An answer that nobody waits for changes nothing."""
    member = leader_of(rules_of(), B)
    assert member.feed(ActionFinished(99, FAILED)) == ()


@pytest.mark.parametrize(("planned", "cause"), [(True, Cause.HANDOVER), (False, Cause.FOLLOWS)])
def test_leader_change(planned: bool, cause: Cause) -> None:
    """Every member is told of a new leader, once: who led before, whether it left as planned."""
    member = Member(rules_with(ActionKind.ON_LEADER_CHANGE))
    (run,) = of(member.follow(B, 65), Run)
    assert (run.cause, run.old, run.new) == (Cause.FOLLOWS, None, B)
    assert not of(member.follow(B, 65), Run)
    member.hear(B, Resign(proof_of(B, 65), C, "why", planned))
    assert not of(member.follow(C, 66), Run)  # The first one still runs.
    (run,) = of(ended(member, DONE), Run)
    assert (run.cause, run.old, run.new) == (cause, B, C)


def test_of_many_changes_the_last_is_told() -> None:
    """While a hook hangs changes do not pile up."""
    member = Member(rules_with(ActionKind.ON_LEADER_CHANGE))
    for leader, term in ((B, 65), (C, 66), (B, 129)):
        member.follow(leader, term)
        member.hear(leader, Resign(proof_of(leader, term), None, "stop"))
    (waiting,) = member.state.hooks.waiting
    assert (waiting.old, waiting.new) == (B, B)


# --- the probe ---


def probe(member: Member, outcome: Outcome, because: str = "exit code 1") -> tuple[Effect, ...]:
    """The next one, once it is due."""
    for peer in (B, C):
        ack(member, peer)
    told: tuple[Effect, ...] = ()
    while not member.state.check.id:
        assert member.now < 600_000, "no probe comes"
        told += member.wait(100)
        ack(member, B)
    return told + member.feed(ActionFinished(member.state.check.id, outcome, because))


def checked(**changes: Any) -> Member:
    fast: dict[str, Any] = {"check_interval_ms": Millis(1000), "start_grace_ms": Millis(0)}
    return running_with(ActionKind.CHECK, **{**fast, **changes})


def test_a_probe_that_outlives_the_tree_is_cancelled_after_the_resignation() -> None:
    member = checked()
    (run,) = of(member.wait(10), Run)
    told = dead(member)
    assert sent(told, Resign, B)
    assert told[-1] == Cancel(run.id)


def test_a_hung_controllee_is_restarted() -> None:
    """Three failures in a row end the tree; the leadership goes on, and it starts again."""
    member = checked()
    for _ in range(2):
        assert not of(probe(member, FAILED), EndRun)
    (end,) = of(probe(member, FAILED), EndRun)
    assert end.because == "NEGOTIATOR hangs: 3 probes in a row failed (exit code 1)"
    told = tree(member, ControlleeState.STOPPED, because="signal 15")
    assert "NEGOTIATOR hangs: 3 probes in a row failed (exit code 1); signal 15" in reasons(told)
    ack(member, B)
    assert of(member.wait(1), Start)
    assert member.state.controllee.restarts == 1


def test_a_hung_controllee_is_forgotten_with_its_leadership() -> None:
    """Its tree ends because another member leads: the next one's end has a reason of its own."""
    member = checked()
    for _ in range(3):
        probe(member, FAILED)
    term = member.state.term
    member.follow(B, term + 1)
    dead(member)
    member.hear(B, Resign(proof_of(B, term + 1), A, "drained"))
    candidacy = member.state.candidacy
    assert candidacy
    member.hear(C, Vote(candidacy.term, candidacy.since))
    member.feed(Persisted(member.state.record.serial))
    told = tree(member, ControlleeState.STOPPED, because="no such file", exec_failed=True)
    assert reasons(told).startswith("NEGOTIATOR ended: no such file")


def test_one_success_forgives() -> None:
    """Failures count in a row only."""
    member = checked()
    for outcome in (FAILED, FAILED, DONE, FAILED, FAILED):
        assert not of(probe(member, outcome), EndRun)
    assert of(probe(member, FAILED), EndRun)


def test_well_again_is_told_once() -> None:
    """Changes are told, not every probe."""
    member = checked()
    assert reasons(probe(member, DONE)) == ""
    assert "the probe of NEGOTIATOR failed" in reasons(probe(member, FAILED))
    assert reasons(probe(member, FAILED)) == ""
    assert "passes its probe again" in reasons(probe(member, DONE))


@pytest.mark.timeout(5)  # With the fault it guards against it would never end.
def test_unknown_is_not_failed() -> None:
    """A probe that cannot be run never counts, however often; it is told."""
    member = checked()
    told = tuple(effect for _ in range(20) for effect in probe(member, UNKNOWN, "no such file"))
    assert reasons(told) == "the probe of NEGOTIATOR gave no result: no such file"
    assert not of(told, EndRun)


def test_start_grace() -> None:
    """Before the first success failures within the grace do not count; after it they do."""
    member = checked(start_grace_ms=Millis(5000), check_failures=1)
    for _ in range(3):
        assert not of(probe(member, FAILED), EndRun)
    probe(member, DONE)
    assert of(probe(member, FAILED), EndRun)


def test_slow_starter_that_never_is_well() -> None:
    """After the grace it counts as hung."""
    member = checked(start_grace_ms=Millis(3000), check_failures=1)
    told: tuple[Effect, ...] = ()
    while not of(told, EndRun):
        told = probe(member, FAILED)
    assert member.now > 3000


def test_probe_while_leaving() -> None:
    """A leader on its way out begins no probe, and the outcome of one ends nothing."""
    member = checked(check_failures=1)
    ack(member, B)
    member.wait(0)
    while not member.state.check.id:
        member.wait(100)
        ack(member, B)
    member.feed(Shutdown("SIGTERM"))
    assert not of(member.feed(ActionFinished(member.state.check.id, FAILED)), EndRun)
    assert not begins(member.wait(1500))


def test_probe_of_a_dead_tree_is_cancelled() -> None:
    """Its outcome says nothing of the next tree."""
    member = checked()
    while not member.state.check.id:
        member.wait(100)
        ack(member, B)
    running = member.state.check.id
    assert [cancel.id for cancel in of(tree(member, ControlleeState.STOPPED), Cancel)] == [running]
    member.feed(ActionFinished(running, FAILED))
    assert member.state.check.failures == 0


# --- the fence command ---


def fencing(*, actions: tuple[ActionKind, ...] = (ActionKind.FENCE,)) -> Member:
    """Mode none: B followed A, which fell silent; C grants."""
    rules = replace(rules_of(me=B, arbitration=Arbitration.NONE), actions=actions)
    member = Member(rules)
    member.hear(C, Report(peer_state()))
    member.follow(A, 64)
    while member.state.candidacy is None:
        member.wait(50)
        member.hear(C, Report(peer_state()))
    grant(member)
    return member


def grant(member: Member) -> tuple[Effect, ...]:
    candidacy = member.state.candidacy
    assert candidacy is not None
    return member.hear(C, PreVoteReply(candidacy.since, None, peer_state()))


def phase(member: Member) -> Phase | None:
    return member.state.candidacy.phase if member.state.candidacy else None


def test_fence_before_the_vote() -> None:
    """No term is claimed before the silent leader is fenced; after it all are asked once more."""
    member = fencing()
    assert phase(member) is Phase.FENCE
    assert member.state.candidacy
    fence = member.state.candidacy.fence_id
    member.hear(A, Goodbye("clean stop"))
    member.wait(5000)
    assert phase(member) is Phase.FENCE
    member.hear(C, Report(peer_state()))
    told = member.feed(ActionFinished(fence, DONE))
    assert "cm1:51450 is fenced" in reasons(told)
    assert phase(member) is Phase.PREVOTE
    member.hear(C, Report(peer_state()))
    grant(member)
    assert phase(member) is Phase.VOTE


def test_without_a_fence_command_nothing_waits() -> None:
    """The grants of the pre-vote lead to the vote at once."""
    assert phase(fencing(actions=())) is Phase.VOTE


def test_a_fence_that_fails_puts_the_take_over_off() -> None:
    """It is tried again after 2, 4, 8 … seconds, from the question to the silent leader on."""
    member = fencing()
    for wait in (2, 4):
        assert member.state.candidacy
        told = member.feed(ActionFinished(member.state.candidacy.fence_id, FAILED, "exit code 1"))
        assert f"tries again in {wait:.1f} s" in reasons(told)
        assert member.role() is Role.PASSIVE
        member.wait(wait * 1000 - 10)
        assert member.role() is Role.PASSIVE
        while phase(member) is not Phase.FENCE:
            member.wait(20)
            member.hear(C, Report(peer_state()))
            if phase(member) is Phase.PREVOTE:
                grant(member)


def test_a_fence_that_failed_is_not_hurried() -> None:
    """A junior asks for votes: we object, as the senior, and go on waiting."""
    member = fencing()
    assert member.state.candidacy
    member.feed(ActionFinished(member.state.candidacy.fence_id, FAILED, "exit code 1"))
    (answer,) = sent(member.hear(C, PreVote(Millis(1), None, None, peer_state())), PreVoteReply, C)
    assert answer.refusal is VoteDenial.HIGHER_PRIORITY
    assert member.role() is Role.PASSIVE


def test_a_leader_that_is_heard_again_is_not_fenced() -> None:
    """The command is cancelled."""
    member = fencing()
    assert of(member.hear(A, say_alive(A, 64)), Cancel)
    assert member.role() is Role.PASSIVE


def test_a_leader_that_is_back_and_runs_nothing_is_not_fenced() -> None:
    """All of hadelect there was killed and has started again: the machine is well."""
    member = fencing()
    candidacy = member.state.candidacy
    assert candidacy
    member.feed(ActionFinished(candidacy.fence_id, FAILED, "exit code 1"))
    while phase(member) is not Phase.VOTE:
        member.wait(20)
        member.hear(A, Report(peer_state()))
        member.hear(C, Report(peer_state()))
        assert phase(member) is not Phase.FENCE
        if phase(member) is Phase.PREVOTE:
            assert member.state.candidacy
            for peer in (A, C):
                member.hear(peer, PreVoteReply(member.state.candidacy.since, None, peer_state()))


def test_released_by_proof_needs_no_fence() -> None:
    """A leader that resigned, or whose death is proven, is not fenced."""
    rules = replace(rules_of(me=B, arbitration=Arbitration.NONE), actions=(ActionKind.FENCE,))
    member = Member(rules)
    member.hear(C, Report(peer_state()))
    member.follow(A, 64)
    member.wait(2900)
    member.hear(C, Report(peer_state()))
    told = member.hear(A, Resign(proof_of(A, 64), B, "drained"))
    assert phase(member) is Phase.VOTE
    assert not begins(told)


def test_post_stop_waits_behind_a_hook_that_runs() -> None:
    """Resign comes after HAD_POST_STOP, not after what ran before it; news come last."""
    member = leader_with(ActionKind.POST_STOP, ActionKind.POST_START, ActionKind.ON_LEADER_CHANGE)
    tree(member, ControlleeState.RUNNING, pid=7)
    ack(member, B)
    assert runs_now(member) is ActionKind.POST_START
    member.feed(Handover(1, B, "an upgrade"))
    assert not begins(dead(member))
    told = ended(member, DONE)
    assert begins(told) == [ActionKind.POST_STOP]
    assert not sent(told, Resign)
    told = ended(member, DONE)
    assert sent(told, Resign)


def test_explains_the_fence() -> None:
    """What a candidate waits for is told."""
    member = fencing()
    told = explain(member.rules, member.state, member.now)
    assert "waits for HAD_FENCE_COMMAND to fence the silent cm1:51450" in map(because, told)
    assert member.state.candidacy
    member.feed(ActionFinished(member.state.candidacy.fence_id, FAILED, "exit code 1"))
    for _ in range(2):  # While it waits, and when it asks the silent leader again.
        told = explain(member.rules, member.state, member.now)
        assert "HAD_FENCE_COMMAND failed (1 in a row), so it does not take over from cm1:51450" in [
            because(line) for line in told if line.holds_back
        ]
        member.wait(2000)


class Recorder:
    """Hands that write down what they are asked for."""

    def __init__(self) -> None:
        self.did: list[str] = []

    def __getattr__(self, name: str) -> Any:
        return lambda effect: self.did.append(f"{name}: {line(effect)}")


def test_hands_and_words() -> None:
    """Each effect meets the method of its name, and has words."""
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


def test_mode_none_who_stays_after_a_split_says_again_that_it_leads() -> None:
    """The other side's HAD_ON_LEADER_CHANGE may have moved an address away; told once."""
    rules = replace(rules_of(arbitration=Arbitration.NONE), actions=(ActionKind.ON_LEADER_CHANGE,))
    member = leader_of(rules, B, C)
    assert of(member.feed(ControlleeChanged(Term(64), ControlleeState.RUNNING, pid=1)), Run)
    ended(member, DONE)
    (run,) = of(member.follow(B, 1), Run)
    assert run.new == A
    ended(member, DONE)
    assert not of(member.follow(B, 1), Run)


# --- a restart by an operator ---


def restart(member: Member) -> tuple[Effect, ...]:
    return member.feed(Restart(3, "a new version"))


def answered(effects: tuple[Effect, ...]) -> str:
    return of(effects, Answer)[0].text


def test_a_restart_ends_the_controllee_and_starts_it_in_the_same_leadership() -> None:
    member = running_with()
    term, told = member.state.term, restart(member)
    assert [end.term for end in of(told, EndRun)] == [term]
    assert answered(restart(member)) == "NEGOTIATOR is being restarted already"
    assert "ended for its restart" in reasons(tree(member, ControlleeState.STOPPED))
    assert [start.term for start in of(member.wait(10), Start)] == [term]


def test_a_restart_waits_for_the_hook_before_a_stop() -> None:
    member = running_with(ActionKind.PRE_STOP)
    assert begins(restart(member)) == [ActionKind.PRE_STOP]
    assert of(ended(member, DONE), EndRun)


def test_a_controllee_that_ends_while_the_hook_runs_is_not_ended_again() -> None:
    member = running_with(ActionKind.PRE_STOP)
    restart(member)
    running = member.state.hooks.running
    tree(member, ControlleeState.STOPPED)
    assert running is not None
    assert not of(member.feed(ActionFinished(running.id, DONE, "")), EndRun)


def test_a_hook_that_ends_the_scheduler_for_its_restart_causes_no_failure() -> None:
    """Some schedulers are stopped by a command of their own, which runs as a part of that hook."""
    member = running_with(ActionKind.PRE_STOP)
    restart(member)
    assert "ended for its restart" in reasons(tree(member, ControlleeState.STOPPED))
    assert not member.state.exits


def test_a_controllee_that_waits_for_its_restart_is_started_now() -> None:
    member = running_with()
    for _ in range(2):  # The second time, it waits longer.
        tree(member, ControlleeState.STOPPED, because="exit 1")
        told = restart(member)
        assert answered(told) == f"{A} restarts NEGOTIATOR"
        assert of(member.wait(10), Start)
        tree(member, ControlleeState.RUNNING, pid=8)


def test_why_nothing_is_restarted() -> None:
    follower = Member(rules_of())
    assert answered(restart(follower)) == f"NEGOTIATOR does not run on {A}: nobody leads"
    follower.follow(B, 65)
    assert answered(restart(follower)) == f"NEGOTIATOR does not run on {A}: {B} leads"
    starting = leader_of(rules_of(), B)
    assert "does not run at the moment: " in answered(restart(starting))
    leaving = running_with()
    leaving.feed(Shutdown("an upgrade"))
    assert answered(restart(leaving)) == f"{A} is handing over: an upgrade"


# --- a scheduler that hadelect did not start ---


def test_who_finds_a_foreign_controllee_does_not_stand() -> None:
    member = Member(rules_of())
    member.hear(B, Report(peer_state()))
    while member.role() is not Role.ELECTION:
        member.wait(100)
    told = member.feed(ForeignControllee("pid 9 runs condor_negotiator"))
    assert member.role() is Role.PASSIVE
    assert "pid 9" in reasons(told)
    assert "has ended" in reasons(member.feed(ForeignControllee("")))
