"""A tree that cannot be killed is never reported as dead, and nobody starts beside it."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.supervisor import commands, fence, init
from tests.supervisor.harness import PATIENCE_S, SupervisorProcess

pytestmark = pytest.mark.ci

LONG_MS = 600_000
# A second refusal occurs if the first one arrives after the next start was ordered.
MOST_REFUSALS = 2


@pytest.fixture
def stuck(tmp_path: Path) -> Iterator[SupervisorProcess]:
    """A supervisor whose fence reports the tree as alive until the file `gone` exists."""
    with SupervisorProcess(tmp_path / "state", "--stuck", str(tmp_path / "gone")) as started:
        yield started
        (tmp_path / "gone").touch()


def test_a_failed_stop_blocks_the_secret_and_the_next_start(
    stuck: SupervisorProcess, tmp_path: Path
) -> None:
    stuck.configure_and_start()
    stuck.order("stop", term=1, kill=True)
    while (report := stuck.wait_for("ControlleeChanged"))["state"] != "stop_failed":
        assert not report["secret"]  # The daemon's own fence may see the end of the init.
    assert report["term"] == 1
    stuck.order("start", term=65, for_ms=30_000)
    refused = stuck.wait_for("ControlleeChanged", state="stopped", term=65)
    assert "has not ended yet" in refused["because"]
    (tmp_path / "gone").touch()
    stopped = stuck.wait_for("ControlleeChanged", state="stopped", term=1)
    assert stopped["secret"]


def test_a_refused_extend_is_not_logged_at_every_heartbeat(stuck: SupervisorProcess) -> None:
    stuck.configure_and_start()
    stuck.order("stop", term=1, kill=True)
    stuck.wait_for("ControlleeChanged", state="stop_failed")
    for _ in range(20):
        stuck.order("extend", term=1, for_ms=30_000)
    refusals = 1
    stuck.wait_for("output", line="extend refused: it is being killed")
    stuck.order("start", term=65, for_ms=30_000)
    while (line := stuck.wait_for("output")["line"]).startswith("extend refused: "):
        refusals += 1
    assert line.startswith("start refused: ")
    assert refusals <= MOST_REFUSALS


def test_the_death_notice_waits_until_the_scheduler_is_gone(
    stuck: SupervisorProcess, tmp_path: Path
) -> None:
    stuck.configure_and_start()
    stuck.kill(stuck.daemon)
    stuck.wait_for("born")
    stuck.configure()
    for _ in range(2):
        stuck.wait_for("OrphanStillRunning")
    assert not stuck.notices()
    (tmp_path / "gone").touch()
    assert stuck.wait_for_notice().term == 1
    stuck.wait_for("SupervisorReady")


@pytest.mark.full
def test_the_supervisor_exits_without_a_notice_and_leaves_its_record(
    stuck: SupervisorProcess,
) -> None:
    stuck.configure_and_start()
    stuck.order("exit", code=0)
    assert stuck.process.wait(PATIENCE_S) == 0
    assert not stuck.notices()
    assert (stuck.state_dir / "tree.json").exists()


class TimeIsUp(Exception):
    """Ends the loop under test when the simulated clock reaches LONG_MS."""


@pytest.mark.full
@pytest.mark.parametrize("who", ["supervisor", "attendant", "init"])
def test_an_unkillable_process_is_checked_about_once_a_second(
    who: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dead file server can block a process for days, and each check reads all of /proc."""
    now, looks, waiting = 0, 0, list[Callable[[], None]]()

    def look() -> bool:
        nonlocal looks
        looks += 1
        return True

    def after(length_ms: float, act: Callable[[], None]) -> Mock:
        nonlocal now
        now += int(length_ms)
        waiting.append(act)
        if now >= LONG_MS:
            raise TimeIsUp
        return Mock()

    for module in (fence, commands, init):
        monkeypatch.setattr(module, "boottime_ms", lambda: now)
    for module in (commands, init):
        monkeypatch.setattr(module, "kill_below", look)
    monkeypatch.setattr("time.sleep", lambda seconds: after(seconds * 1000, Mock()))
    monkeypatch.setattr("os.waitpid", lambda *_: (0, 0))
    attendant = commands.CommandMonitor(Mock(), Mock())
    attendant._loop = Mock(after=after)
    living = Mock(is_gone=lambda: not look())
    begin = {
        "supervisor": fence.KillLoop(Mock(after=after), living, Mock(), Mock()).check,
        "attendant": lambda: attendant._kill("limit"),
        "init": init._kill_descendants,
    }
    waiting.append(begin[who])
    with contextlib.suppress(TimeIsUp):
        while True:
            waiting.pop()()
    assert looks < LONG_MS / 1000 + 100
