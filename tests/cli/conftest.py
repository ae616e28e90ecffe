"""A pool for a test, and a way to run commands against it."""

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from hadelect.admin.client import calls, handover, histories
from hadelect.cli.main import cli
from hadelect.config import daemon_advice
from tests.cli.keyboard import Keyboard
from tests.cli.stand_in_members import StandInPool

PAUSE = 4.0  # The longest stall of this process that the tests allow for, in seconds.
ANSWER_SECONDS = 3 * PAUSE  # A command may use up two time limits, and may stall once.


@dataclass(frozen=True)
class CommandResult:
    code: int
    out: str
    err: str
    seconds: float

    @property
    def json(self) -> Any:
        return json.loads(self.out)


class Terminal:
    """Runs `hadelect ARGUMENTS` with the pool's configuration."""

    def __init__(self, pool: StandInPool) -> None:
        self._pool = pool

    def __call__(self, command: str, *arguments: str, typed: str = "") -> CommandResult:
        """Run the command. With `typed`, stdin is a terminal on which the user types that text."""
        start = time.monotonic()
        words = [*command.split(), "--config", str(self._pool.config), *arguments]
        stdin = Keyboard(typed.encode()) if typed else None
        result = CliRunner().invoke(cli, words, stdin, env={"SUDO_USER": "alice"})
        if result.exception is not None and not isinstance(result.exception, SystemExit):
            raise result.exception
        return CommandResult(
            result.exit_code, result.stdout, result.stderr, time.monotonic() - start
        )


@pytest.fixture
def with_units(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the advice for a pool that systemd runs, whatever this machine has."""
    monkeypatch.setattr(daemon_advice, "_units_read", lambda _: True)


@pytest.fixture
def pool(tmp_path: Path) -> Iterator[StandInPool]:
    made = StandInPool(tmp_path)
    yield made
    made.close()


@pytest.fixture
def impatient_hadelect(pool: StandInPool) -> Terminal:
    """A terminal with the product's real time limits."""
    return Terminal(pool)


@pytest.fixture
def hadelect(pool: StandInPool, monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """A terminal with longer time limits: a slow machine must not look like a missing answer."""
    for module, limit in (
        (calls, "LOCAL_SECONDS"),
        (calls, "POOL_SECONDS"),
        (histories, "ANSWER_SECONDS"),
    ):
        monkeypatch.setattr(module, limit, PAUSE)
    monkeypatch.setattr(handover, "STAYS_SECONDS", 0.3)
    return Terminal(pool)
