"""What HAD makes of the end of a hook or probe."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from hadelect.config.model import ActionSpec
from hadelect.core.effects import Run
from hadelect.core.events import ActionFinished, Event
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind, Cause, Outcome, Term
from hadelect.had.supervision import actions as supervisor_actions
from tests.had.members import config_of, free_addresses


async def test_an_action_ends_once_as_unknown_when_the_supervisor_is_lost(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A timer that was left behind would raise an error later, and end the daemon."""
    monkeypatch.setattr(supervisor_actions, "ANSWER_SECONDS", 0.0)
    members = free_addresses(1)
    probe = ("CHECK", ActionSpec("NEGOTIATOR_CHECK", ("/bin/true",), 0.0))
    heard: list[Event] = []
    wrong: list[dict[str, Any]] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: wrong.append(context))
    mine = supervisor_actions.Actions(lambda _: None, heard.append, lambda *_: None)
    mine.configure(replace(config_of(members[0], members, tmp_path), actions=(probe,)))
    mine.run(Run(1, ActionKind.CHECK, Term(64), Cause.BOOT, None, None))
    mine.lose()
    for _ in range(3):  # A timer that is due fires within these turns of the loop.
        await asyncio.sleep(0)
    assert heard == [ActionFinished(1, Outcome.UNKNOWN, "the supervisor is gone")]
    assert not wrong


@pytest.mark.parametrize(
    ("kind", "logged"), [(ActionKind.CHECK, "0 2 3 4 6"), (ActionKind.PRE_START, "0 1 2 3 4 5 6")]
)
async def test_the_output_of_a_probe_that_passes_again_is_not_logged(
    tmp_path: Path, kind: ActionKind, logged: str
) -> None:
    members, lines = free_addresses(1), []
    command = (kind.value, ActionSpec("COMMAND", ("/bin/true",), 5.0))
    mine = supervisor_actions.Actions(print, print, lambda _, line: lines.append(line))
    mine.configure(replace(config_of(members[0], members, tmp_path), actions=(command,)))
    pids_and_codes = ((7, 0), (7, 0), (7, 1), (7, 1), (7, 0), (7, 0), (8, 0))
    for number, (mine.probed_pid, code) in enumerate(pids_and_codes):
        mine.run(Run(number, kind, Term(64), Cause.BOOT, None, None))
        end = {"end": "exit", "number": code, "because": ""}
        mine.hear({"id": number, "output": str(number), **end})
    assert lines == logged.split()
