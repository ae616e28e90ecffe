"""Commands that the supervisor runs for us: what becomes of them when it is gone."""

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
from tests.had.members import addresses, config_of


async def test_a_lost_action_is_over_once(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Nothing of it is left that could go off later and end a daemon that has to lead on."""
    monkeypatch.setattr(supervisor_actions, "ANSWER_SECONDS", 0.0)
    members = addresses(1)
    probe = ("CHECK", ActionSpec("NEGOTIATOR_CHECK", ("/bin/true",), 0.0))
    heard: list[Event] = []
    wrong: list[dict[str, Any]] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: wrong.append(context))
    mine = supervisor_actions.Actions(lambda _: None, heard.append, lambda *_: None)
    mine.configure(replace(config_of(members[0], members, tmp_path), actions=(probe,)))
    mine.run(Run(1, ActionKind.CHECK, Term(64), Cause.BOOT, None, None))
    mine.lose()
    for _ in range(3):  # What is due goes off within a turn.
        await asyncio.sleep(0)
    assert heard == [ActionFinished(1, Outcome.UNKNOWN, "the supervisor is gone")]
    assert not wrong
