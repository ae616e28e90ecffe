"""A start may name a command that runs in the scheduler's tree, before the scheduler."""

import os
from pathlib import Path

import pytest

from tests.processes import script
from tests.stalled_files import stalled
from tests.supervisor.harness import FAR_MS, Had, is_alive, processes
from tests.waiting import wait_until

pytestmark = pytest.mark.ci


def test_the_scheduler_starts_when_its_prelude_has_ended(had: Had, tmp_path: Path) -> None:
    os.mkfifo(gate := tmp_path / "gate")
    had.ready()
    had.order("start", term=1, for_ms=FAR_MS, prelude=["/bin/cat", str(gate)])
    with gate.open("w") as writer:  # The prelude has opened it.
        assert not had.living()
        writer.write("repaired\n")
    had.expect_up(1)
    assert "repaired" in [said.get("line") for said in had.said]


@pytest.mark.parametrize("prelude", ["/bin/false", "/no/such/program"])
def test_a_prelude_that_fails_is_no_veto(had: Had, prelude: str) -> None:
    had.ready()
    had.order("start", term=1, for_ms=FAR_MS, prelude=[prelude])
    had.expect_up(1)


def test_a_prelude_ends_with_the_leadership(had: Had, tmp_path: Path) -> None:
    """Otherwise it could write to the state while another member's scheduler runs."""
    os.mkfifo(gate := tmp_path / "gate")
    had.ready()
    had.order("start", term=1, for_ms=FAR_MS, prelude=["/bin/cat", str(gate)])
    (pid,) = wait_until(lambda: [p for p, words in processes("cmdline") if bytes(gate) in words])
    had.extended(1, FAR_MS)
    assert not [said for said in had.said if said.get("state") == "running"]
    had.order("stop", term=1, kill=True)
    had.expect_proof()
    assert not is_alive(pid)
    assert not had.living()


def test_the_init_answers_while_the_exec_of_a_prelude_waits(had: Had, tmp_path: Path) -> None:
    had.ready()
    with stalled(prelude := script(tmp_path / "prelude", "")) as exec_waits:
        had.order("start", term=1, for_ms=FAR_MS, prelude=[str(prelude)])
        wait_until(exec_waits)
        had.extended(1, FAR_MS)
        assert exec_waits()
    had.expect_up(1)
