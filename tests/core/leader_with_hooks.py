"""A leader with hooks or a probe, whose results the test chooses."""

from typing import Any

from hadelect.core.effects import Effect, Run
from hadelect.core.events import ActionFinished, ControlleeChanged
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind, ControlleeState, Millis, Outcome, Rules
from tests.core.member import MOMENT, B, C, Member, ack, leader_of, of_type, rules_of

DONE, FAILED, UNKNOWN = Outcome.DONE, Outcome.FAILED, Outcome.UNKNOWN


def rules_with(*actions: ActionKind, **changes: Any) -> Rules:
    return replace(rules_of(), actions=actions, **changes)


def leader_with(*actions: ActionKind, **changes: Any) -> Member:
    """Return a leader with these hooks that has just been elected."""
    member = leader_of(rules_with(*actions, **changes), B)
    if ActionKind.POST_STOP in actions:  # This hook also runs when HAD starts.
        finish_hook(member, DONE)
    return member


def finish_hook(
    member: Member, outcome: Outcome, because: str = "exit code 1"
) -> tuple[Effect, ...]:
    running = member.state.hooks.running
    assert running is not None
    return member.feed(ActionFinished(running.id, outcome, because))


def started_actions(effects: tuple[Effect, ...]) -> list[ActionKind]:
    return [run.action for run in of_type(effects, Run)]


def report_scheduler(member: Member, state: ControlleeState, **facts: Any) -> tuple[Effect, ...]:
    """Let the supervisor report this state of the scheduler."""
    return member.feed(ControlleeChanged(member.state.term, state, **facts))


def running_with(*actions: ActionKind, **changes: Any) -> Member:
    """Return a leader whose scheduler runs, and whose start hooks have finished."""
    member = leader_with(*actions, **changes)
    if ActionKind.PRE_START in actions:
        finish_hook(member, DONE)
    report_scheduler(member, ControlleeState.RUNNING, pid=7)
    if ActionKind.POST_START in actions:
        finish_hook(member, DONE)
    return member


def finish_next_probe(
    member: Member, outcome: Outcome, because: str = "exit code 1"
) -> tuple[Effect, ...]:
    """Advance the time until the next probe runs, and end it with this outcome."""
    for peer in (B, C):
        ack(member, peer)
    effects: tuple[Effect, ...] = ()
    while not member.state.check.id:
        assert member.now < 600_000, "no probe comes"
        effects += member.wait(MOMENT)
        ack(member, B)
    return effects + member.feed(ActionFinished(member.state.check.id, outcome, because))


def probed_leader(**changes: Any) -> Member:
    fast: dict[str, Any] = {"check_interval_ms": Millis(1000), "start_grace_ms": Millis(0)}
    return running_with(ActionKind.CHECK, **{**fast, **changes})
