"""Simulated hooks, health checks and fence commands: their duration and their outcome.

1. Two hooks of one member never run at once, and the scheduler never starts before HAD_PRE_START
   has succeeded. This file checks both rules.
2. A daemon's commands are killed with the daemon.
"""

from typing import TYPE_CHECKING

from hadelect.core.effects import Run
from hadelect.core.events import ActionFinished
from hadelect.core.vocabulary import ActionKind, Outcome

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.supervisor import Supervisor

TIME_LIMIT_MS = 2_000
NOT_HOOKS = (ActionKind.CHECK, ActionKind.FENCE)
WORDS = {
    Outcome.DONE: "exit code 0",
    Outcome.FAILED: "exit code 1",
    Outcome.UNKNOWN: "it could not be run",
}


class Actions:
    """The commands that one supervisor process runs."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._running: dict[int, Run] = {}
        self._daemon: Daemon | None = None  # The daemon that asked for the running commands.
        self._prepared = False  # HAD_PRE_START has succeeded since the last start.
        self._demanded = False  # The last requested start needs HAD_PRE_START.

    def run(self, daemon: Daemon, run: Run) -> None:
        if daemon is not self._daemon:
            self._daemon = daemon
            self._running.clear()
        world, name = self._supervisor.world, self._supervisor.name
        self._prepared &= run.action is not ActionKind.PRE_START
        hooks = [other for other in self._running.values() if other.action not in NOT_HOOKS]
        if run.action not in NOT_HOOKS:
            world.say(name, f"runs {run.action.value} ({run.cause.value})")
            if hooks:
                world.referees.broken(f"{name} runs {run.action} beside {hooks[0].action}")
        elif run.action is ActionKind.FENCE:
            world.say(name, f"runs {run.action.value} against {run.old}")
        self._running[run.id] = run
        outcome, length_ms = self._draw(run)
        self._supervisor.later(length_ms, self._ends, daemon, run, outcome)

    def nothing_to_do(self, daemon: Daemon, run: Run) -> None:
        """Answer a request whose command a reload has removed in the meantime."""
        self._prepared |= run.action is ActionKind.PRE_START
        self._supervisor.later(1, daemon.told, ActionFinished(run.id, Outcome.DONE, "no command"))

    def demand(self, demanded: bool) -> None:
        self._demanded = demanded

    def cancel(self, daemon: Daemon, number: int) -> None:
        run = self._running.get(number)
        if run is not None and daemon is self._daemon:
            self._supervisor.later(1, self._ends, daemon, run, Outcome.UNKNOWN)

    def started(self) -> None:
        """Check at the scheduler's start that HAD_PRE_START has succeeded, if there is one."""
        world, name = self._supervisor.world, self._supervisor.name
        if self._demanded and not self._prepared:
            world.referees.broken(f"{name} starts its scheduler without HAD_PRE_START")
        self._prepared = False

    def _draw(self, run: Run) -> tuple[Outcome, int]:
        machine = self._supervisor.machine
        world, faults = machine.world, machine.world.faults
        habit = machine.habits.get(run.action, "")
        tree = machine.tree
        hangs = run.action is ActionKind.CHECK and tree is not None and tree.hung
        if (
            hangs
            or habit == "hangs"
            or (faults.action_hang and world.dice.random() < faults.action_hang)
        ):
            return Outcome.FAILED, TIME_LIMIT_MS
        length_ms = world.dice.randint(*faults.action_ms)
        if habit == "unknown":
            return Outcome.UNKNOWN, length_ms
        if habit == "fails" or (faults.action_fail and world.dice.random() < faults.action_fail):
            return Outcome.FAILED, length_ms
        return Outcome.DONE, length_ms

    def _ends(self, daemon: Daemon, run: Run, outcome: Outcome) -> None:
        # A new daemon uses the same ids again.
        if daemon is not self._daemon or self._running.pop(run.id, None) is None:
            return
        world, name = self._supervisor.world, self._supervisor.name
        world.counters[f"{run.action.value} {outcome.value}"] += 1
        if run.action is ActionKind.PRE_START:
            self._prepared = outcome is Outcome.DONE
        if outcome is not Outcome.DONE:
            world.referees.causes.happened_to(name, f"{run.action.value} {outcome.value}")
        if daemon.alive:
            daemon.told(ActionFinished(run.id, outcome, WORDS[outcome]))
