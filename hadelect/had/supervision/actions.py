"""Has the supervisor run the administrator's commands: the hooks, the probe and the fence command.

1. The daemon does not fork for these commands. The end of each command becomes one ActionFinished.
2. An unknown outcome is not a failure. The outcome is unknown if the command could not be run, if
   somebody else killed it, if its time ran out while this machine slept, or if the supervisor does
   not report its end.
3. Exit code 0 means success. The exit codes 3 (UNKNOWN of monitoring plug-ins), 126 and 127 (a
   shell could not run the command) mean an unknown outcome. Any other exit code is a failure, and
   so is reaching the time limit.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from hadelect.config.model import ActionSpec, Config
from hadelect.core.effects import Cancel, Run
from hadelect.core.events import ActionFinished, Event
from hadelect.core.vocabulary import PLANNED, ActionKind, Outcome
from hadelect.had.supervision.output import OnOutput
from hadelect.schedulers.table import with_built_in_probe
from hadelect.startup.supervisor_settings import user_of
from hadelect.supervisor.packets import Body, number, prose, text

# After a command's time limit, the supervisor has this long to report the command's end.
ANSWER_SECONDS = 5.0
# After ANSWER_SECONDS, the daemon reads its socket for this long before it gives up. If the daemon
# itself was asleep, the report may be waiting there.
READ_FIRST_SECONDS = 0.1
UNKNOWN_EXITS = (3, 126, 127)


class Actions:
    """Reports the end of each command exactly once, even if the supervisor is silent or gone."""

    def __init__(
        self,
        send: Callable[[Body], None],
        on_event: Callable[[Event], None],
        on_output: OnOutput,
    ) -> None:
        self._send = send
        self._on_event = on_event
        self._on_output = on_output
        self._specs: dict[ActionKind, ActionSpec] = {}
        self._environment: dict[str, str] = {}  # For all commands.
        self._probe_environment: list[list[str]] = []
        self._user: Body | None = None  # The scheduler's user, as whom the probe runs.
        self.probed_pid = 0  # The scheduler's pid, which the probe gets.
        self._running: dict[int, tuple[Run, asyncio.TimerHandle]] = {}
        self._is_lost = False
        self._passed_for: int | None = None  # The scheduler's pid, if the last probe has passed.

    def configure(self, config: Config) -> None:
        self.adjust(config)
        controllee = config.controllee
        self._environment = {
            "HADELECT_MEMBER": config.me.name,
            "HADELECT_CONTROLLEE": controllee.name,
        }
        self._probe_environment = [list(pair) for pair in controllee.environment]
        runs = controllee.user and not config.witness
        self._user = user_of(controllee) if runs else None

    def adjust(self, config: Config) -> None:
        """Use the hooks and the probe of a reloaded configuration. Running commands go on."""
        actions = with_built_in_probe(config).actions
        self._specs = {ActionKind(name): spec for name, spec in actions}

    def probe_as(self, program: Body) -> None:
        """Run later probes with the environment and the user of the scheduler's new `program`."""
        self._probe_environment, self._user = program["environment"], program["user"]  # type: ignore[assignment]

    def run(self, effect: Run) -> None:
        spec = self._specs.get(effect.action)
        if self._is_lost:
            self._arm(
                effect, 0, lambda action: self._end_as_unknown(action, "the supervisor is gone")
            )
            return
        if spec is None:
            self._arm(effect, 0, self._nothing_to_do)
            return
        probe = effect.action is ActionKind.CHECK
        of_probe = (
            [*self._probe_environment, ["HADELECT_PID", str(self.probed_pid)]] if probe else []
        )
        environment = [*of_probe, *self._environment_for(effect)]
        body: Body = {"do": "run", "id": effect.id, "name": spec.name, "argv": list(spec.argv)}
        limit_ms = int(spec.timeout * 1000)
        user = self._user if probe else None
        self._arm(effect, spec.timeout + ANSWER_SECONDS, self._on_overdue)
        self._send({**body, "environment": environment, "limit_ms": limit_ms, "user": user})

    def cancel(self, effect: Cancel) -> None:
        self._send({"do": "cancel", "id": effect.id})

    def hear(self, body: Body) -> None:
        """Log the output of a command that has ended, and tell the core its outcome.

        Raises JunkError if `body`, the supervisor's report, is invalid.
        """
        action, because = number(body, "id"), prose(body, "because")
        if action not in self._running:
            return
        run, timer = self._running.pop(action)
        timer.cancel()
        name = self._specs[run.action].name if run.action in self._specs else run.action.value
        outcome = outcome_of(text(body, "end"), number(body, "number"))
        lines = prose(body, "output").splitlines()
        if run.action is not ActionKind.CHECK or self._is_news(outcome):
            for line in lines:
                self._on_output(name, line)
        self._on_event(ActionFinished(action, outcome, because))

    def _is_news(self, outcome: Outcome) -> bool:
        """Note a probe's outcome, and return False if the same scheduler has only passed again."""
        before = self._passed_for
        self._passed_for = self.probed_pid if outcome is Outcome.DONE else None
        return before is None or before != self._passed_for

    def lose(self) -> None:
        """Report all running commands with an unknown outcome, because the supervisor is gone."""
        self._is_lost = True
        for action in tuple(self._running):
            self._end_as_unknown(action, "the supervisor is gone")

    def _environment_for(self, run: Run) -> list[list[str]]:
        variables = {
            **self._environment,
            "HADELECT_TERM": str(run.term),
            "HADELECT_HOOK": run.action.value,
            "HADELECT_CAUSE": run.cause.value,
            "HADELECT_OLD_LEADER": run.old or "",
            "HADELECT_NEW_LEADER": run.new or "",
            "HADELECT_PLANNED": "1" if run.cause in PLANNED else "0",
        }
        return [list(pair) for pair in variables.items()]

    def _arm(self, run: Run, seconds: float, act: Callable[[int], Any]) -> None:
        """Add `run` to the running actions. If it has not ended after `seconds`, call `act`."""
        timer = asyncio.get_running_loop().call_later(seconds, act, run.id)
        self._running[run.id] = (run, timer)

    def _on_overdue(self, action: int) -> None:
        """Wait READ_FIRST_SECONDS more for the report, and then report an unknown outcome."""
        run, _ = self._running[action]
        because = "the supervisor does not say how it ended"
        self._arm(run, READ_FIRST_SECONDS, lambda number: self._end_as_unknown(number, because))

    def _nothing_to_do(self, action: int) -> None:
        """Report success for a hook that has no command, for example after a reload.

        Such a hook must neither prevent a start nor delay a stop.
        """
        if self._running.pop(action, None):
            self._on_event(ActionFinished(action, Outcome.DONE, "no command is configured"))

    def _end_as_unknown(self, action: int, because: str) -> None:
        _, timer = self._running.pop(action)
        timer.cancel()
        self._on_event(ActionFinished(action, Outcome.UNKNOWN, because))


def outcome_of(end: str, code: int) -> Outcome:
    """Turn the supervisor's word for how a command ended, and the exit code, into an Outcome."""
    if end == "exit" and code == 0:
        return Outcome.DONE
    if end == "limit" or (end == "exit" and code not in UNKNOWN_EXITS):
        return Outcome.FAILED
    return Outcome.UNKNOWN
