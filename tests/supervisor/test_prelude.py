"""A start may name a command that runs in the scheduler's tree, before the scheduler."""

import os
from pathlib import Path

import pytest

from tests.supervisor.harness import FAR_MS, SupervisorProcess, is_alive, processes
from tests.support.processes import write_script
from tests.support.stalled_files import stalled
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci


def test_the_scheduler_starts_when_its_prelude_has_ended(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    os.mkfifo(gate := tmp_path / "gate")
    had.configure_and_wait()
    had.order("start", term=1, for_ms=FAR_MS, prelude=["/bin/cat", str(gate)])
    with gate.open("w") as writer:  # This blocks until the prelude has opened the pipe.
        assert not had.scheduler_pids()
        writer.write("repaired\n")
    had.wait_for_scheduler(1)
    assert "repaired" in [report.get("line") for report in had.reports]


@pytest.mark.parametrize("prelude", ["/bin/false", "/no/such/program"])
def test_a_prelude_that_fails_does_not_prevent_the_start(
    had: SupervisorProcess, prelude: str
) -> None:
    had.configure_and_wait()
    had.order("start", term=1, for_ms=FAR_MS, prelude=[prelude])
    had.wait_for_scheduler(1)


def test_a_prelude_ends_with_the_leadership(had: SupervisorProcess, tmp_path: Path) -> None:
    """Otherwise the prelude could write to the state while another member's scheduler runs."""
    os.mkfifo(gate := tmp_path / "gate")
    had.configure_and_wait()
    had.order("start", term=1, for_ms=FAR_MS, prelude=["/bin/cat", str(gate)])
    (pid,) = wait_until(lambda: [p for p, words in processes("cmdline") if bytes(gate) in words])
    had.extend_and_wait(1, FAR_MS)
    assert not [report for report in had.reports if report.get("state") == "running"]
    had.order("stop", term=1, kill=True)
    had.wait_for_death_proof()
    assert not is_alive(pid)
    assert not had.scheduler_pids()


def test_the_init_answers_while_the_exec_of_a_prelude_waits(
    had: SupervisorProcess, tmp_path: Path
) -> None:
    had.configure_and_wait()
    with stalled(prelude := write_script(tmp_path / "prelude", "")) as exec_waits:
        had.order("start", term=1, for_ms=FAR_MS, prelude=[str(prelude)])
        wait_until(exec_waits)
        had.extend_and_wait(1, FAR_MS)
        assert exec_waits()
    had.wait_for_scheduler(1)
