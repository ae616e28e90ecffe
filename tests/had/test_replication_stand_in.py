"""When HAD starts and stops its own replication daemon. Shell commands replace that daemon."""

import asyncio
from pathlib import Path

import pytest

from hadelect.config.model import Address
from hadelect.had.stand_in import ATTEMPTS, StandIn, command_for
from hadelect.startup.arguments import Arguments, parse
from hadelect.supervisor.interpreter import RUN_MODULE
from tests.support.configs import config_in


def config():
    me = Address("cm1:1", "cm1", 1)
    return config_in(Path("/unused"), me, (me,))


async def notes_until_it_gives_up(*command: str) -> list[str]:
    notes: asyncio.Queue[str] = asyncio.Queue()
    stand_in = StandIn(command, config, notes.put_nowait, print)
    stand_in.follow(needed=True, answers=False)
    found = []
    while stand_in.is_coming or not notes.empty():
        found.append(await notes.get())
    return found


@pytest.mark.parametrize(
    ("command", "starts"),
    [(("sh", "-c", "exit 70"), ATTEMPTS), (("sh", "-c", "exit 78"), 1), (("/missing",), ATTEMPTS)],
    ids=["crash", "configuration", "no program"],
)
async def test_a_failing_stand_in_is_started_a_limited_number_of_times(
    command: tuple[str, ...], starts: int
) -> None:
    notes = await notes_until_it_gives_up(*command)
    assert sum("is started" in note for note in notes) == starts


@pytest.mark.parametrize(("needed", "answers"), [(False, False), (True, True)])
async def test_no_stand_in_is_started_without_need(*, needed: bool, answers: bool) -> None:
    stand_in = StandIn(("false",), config, print, print)
    stand_in.follow(needed=needed, answers=answers)
    assert not stand_in.is_coming


async def test_a_stand_in_that_is_still_starting_ends_with_had() -> None:
    notes: asyncio.Queue[str] = asyncio.Queue()
    stand_in = StandIn(("sleep", "1000"), config, notes.put_nowait, print)
    stand_in.follow(needed=True, answers=False)
    await stand_in.close()
    await notes.get()
    assert "has ended: signal" in await notes.get()


async def test_a_stand_in_does_not_inherit_notify_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", "/nowhere")
    notes = await notes_until_it_gives_up("sh", "-c", 'test -z "$NOTIFY_SOCKET" && exit 78')
    assert "exit code 78" in notes[-1]


def test_a_stand_in_gets_the_options_of_had_but_not_its_port() -> None:
    had = Arguments(51450, Path("/etc/other.conf"), ("A=1", "B=2"))
    words = command_for(had, "cm1:51450")[len(RUN_MODULE) + 1 :]
    assert parse(list(words)) == Arguments(None, had.config, had.sets, "cm1:51450")
