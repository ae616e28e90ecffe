"""`status --watch`: it shows every change at once and marks old information."""

import json
import queue
import subprocess
import threading
from typing import Any

import pytest
from rich.console import Console

from hadelect.cli.status import watch_screen
from hadelect.config.load import load_pool
from hadelect.config.model import PoolView
from hadelect.reports.status.merge import Answers
from tests.cli.stand_in_members import StandInPool, healthy_status
from tests.support.processes import command_line, our_environment

WAIT = 30.0


class WatchProcess:
    """`hadelect status --watch --format json` in a process of its own."""

    def __init__(self, pool: StandInPool) -> None:
        self._process = subprocess.Popen(
            command_line("status", "--watch", "--format", "json", "--config", pool.config),
            env=our_environment(),
            stdout=subprocess.PIPE,
            text=True,
        )
        self._lines: queue.Queue[str] = queue.Queue()
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def next(self) -> Any:
        return json.loads(self._lines.get(timeout=WAIT))

    def wait_for_leader(self, name: str | None) -> Any:
        while True:
            told = self.next()
            if told["leader"] == name:
                return told

    def close(self) -> None:
        self._process.send_signal(2)
        assert self._process.wait(WAIT) == 0, "Ctrl-C must end the watch with exit code 0"
        self._reader.join()

    def _read(self) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as lines:
            for line in lines:
                self._lines.put(line)


@pytest.mark.full
def test_a_new_leader_gives_a_json_line_but_a_greater_age_does_not(pool: StandInPool) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    watching = WatchProcess(pool)
    watching.wait_for_leader(pool.names[0])
    older = healthy_status(pool.names, pool.names[0])
    older.members[1].last_heard_seconds = 0.9
    member.change(older)
    member.change(healthy_status(pool.names, pool.names[0], leader=1))
    told = watching.next()
    while told["answered_by"] is None:  # A slow answer of the member gives an extra line.
        told = watching.next()
    assert told["leader"] == pool.names[1]
    watching.close()


@pytest.mark.full
def test_the_others_are_asked_when_the_local_member_dies(pool: StandInPool) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    other = pool.start_remote(1, healthy_status(pool.names, pool.names[1], leader=2))
    watching = WatchProcess(pool)
    watching.wait_for_leader(pool.names[0])
    pool.kill(member)
    assert watching.wait_for_leader(pool.names[2])["answered_by"] == pool.names[1]
    pool.kill(other)
    assert watching.wait_for_leader(None)["answered_by"] is None
    watching.close()


@pytest.mark.full
def test_a_member_without_room_for_watchers_is_polled(pool: StandInPool) -> None:
    member = pool.start_local(healthy_status(pool.names, pool.names[0]))
    member.watchable = False
    watching = WatchProcess(pool)
    watching.wait_for_leader(pool.names[0])
    member.change(healthy_status(pool.names, pool.names[0], leader=1))
    watching.wait_for_leader(pool.names[1])
    watching.close()


def drawn(newest: Answers | None, silent_since: float | None, now: float) -> str:
    console = Console(width=100, no_color=True)
    with console.capture() as captured:
        console.print(watch_screen(newest, silent_since, now))
    return captured.get()


@pytest.fixture
def here(pool: StandInPool) -> PoolView:
    return load_pool(pool.config)


def test_the_screen_shows_its_age_and_its_source(pool: StandInPool, here: PoolView) -> None:
    answers = Answers(here, (healthy_status(pool.names, pool.names[1]),), (), local=True, at=100.0)
    assert f"1.2 s old, reported by {pool.names[1]}; Ctrl-C quits" in drawn(answers, None, 101.2)
    assert "STALE" not in drawn(answers, None, 101.2)


@pytest.mark.parametrize("silent_since, now", [(None, 103.5), (100.5, 101.0)])
def test_the_screen_is_marked_stale_if_it_is_old_or_nobody_answers(
    pool: StandInPool, here: PoolView, silent_since: float | None, now: float
) -> None:
    answers = Answers(here, (healthy_status(pool.names, pool.names[1]),), (), local=True, at=100.0)
    assert drawn(answers, silent_since, now).startswith("STALE: no member answers; this")


def test_before_the_first_answer_the_screen_has_no_table() -> None:
    assert drawn(None, None, 1.0).strip() == "asking …"
    assert drawn(None, 0.5, 1.0).strip() == "nobody has answered yet"
