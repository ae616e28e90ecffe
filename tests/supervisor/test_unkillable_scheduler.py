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
MOST_TOLD = 2  # Once, and once more if a refusal comes back after the next start was ordered.


@pytest.fixture
def stuck(tmp_path: Path) -> Iterator[SupervisorProcess]:
    """Its fence says that the tree lives until the file `gone` is there."""
    with SupervisorProcess(tmp_path / "state", "--stuck", str(tmp_path / "gone")) as started:
        yield started
        (tmp_path / "gone").touch()


def test_asked_stop(stuck: SupervisorProcess, tmp_path: Path) -> None:
    """stop_failed first, nothing starts beside it, and STOPPED with the secret once it is gone."""
    stuck.configure_and_start()
    stuck.order("stop", term=1, kill=True)
    while (said := stuck.wait_for("ControlleeChanged"))["state"] != "stop_failed":
        assert not said["secret"]  # The daemon's own fence may see the end of the init.
    assert said["term"] == 1
    stuck.order("start", term=65, for_ms=30_000)
    refused = stuck.wait_for("ControlleeChanged", state="stopped", term=65)
    assert "has not ended yet" in refused["because"]
    (tmp_path / "gone").touch()
    stopped = stuck.wait_for("ControlleeChanged", state="stopped", term=1)
    assert stopped["secret"]


def test_said_once(stuck: SupervisorProcess) -> None:
    """That a dying tree is not extended is told once, not at every heartbeat for days."""
    stuck.configure_and_start()
    stuck.order("stop", term=1, kill=True)
    stuck.wait_for("ControlleeChanged", state="stop_failed")
    for _ in range(20):
        stuck.order("extend", term=1, for_ms=30_000)
    told = 1
    stuck.wait_for("output", line="extend refused: it is being killed")
    stuck.order("start", term=65, for_ms=30_000)
    while (line := stuck.wait_for("output")["line"]).startswith("extend refused: "):
        told += 1
    assert line.startswith("start refused: ")
    assert told <= MOST_TOLD


def test_daemon_killed(stuck: SupervisorProcess, tmp_path: Path) -> None:
    """No notice while it lives; the next daemon is told that it must wait, again and again; when it
    is gone the notice goes out, and the daemon becomes ready.
    """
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
def test_daemon_ends_on_purpose(stuck: SupervisorProcess) -> None:
    """The supervisor ends, after a while, without a notice; the record stays for the next life."""
    stuck.configure_and_start()
    stuck.order("exit", code=0)
    assert stuck.process.wait(PATIENCE_S) == 0
    assert not stuck.notices()
    assert (stuck.state_dir / "tree.json").exists()


class Later(Exception):
    """It has been long enough."""


@pytest.mark.full
@pytest.mark.parametrize("who", ["supervisor", "attendant", "init"])
def test_days_of_it_cost_no_core(who: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A dead file server holds a process in the kernel for days: it is looked at once a second, as
    a look goes through all of /proc.
    """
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
            raise Later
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
    with contextlib.suppress(Later):
        while True:
            waiting.pop()()
    assert looks < LONG_MS / 1000 + 100
