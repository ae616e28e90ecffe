"""A reload reaches the supervisor and its init, and does not disturb a running scheduler."""

import json
import signal
import sys

import pytest

from tests.supervisor.harness import HERE, SupervisorProcess


def adjust(
    had: SupervisorProcess, kind: str = "runs", *, program: bool = False, **changed: object
) -> None:
    controllee = {"argv": [sys.executable, str(HERE / "controllee.py"), kind], **changed}
    names = {"state_dir": str(had.state_dir), "member": had.member}
    had.order("adjust", controllee=controllee, program=program, **names)


@pytest.mark.full
@pytest.mark.parametrize("when", ["warm", "running"])
def test_a_reloaded_stop_timeout_applies_to_the_next_stop(
    had: SupervisorProcess, when: str
) -> None:
    kind = "ignores-sigterm"
    had.configure_and_wait(kind, controllee={"stop_timeout": 600.0})
    if when == "warm":
        adjust(had, kind, stop_timeout=0.3)
    had.order("start", term=1, for_ms=30_000)
    running = had.wait_for_scheduler(1)
    if when == "running":
        adjust(had, kind, stop_timeout=0.3)
    had.order("ping")
    had.wait_for("pong")
    assert running["pid"] in had.scheduler_pids()
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert not had.scheduler_pids()


@pytest.mark.ci
def test_a_reloaded_stop_signal_applies_to_the_next_stop(had: SupervisorProcess) -> None:
    had.configure_and_start("ignores-sigterm")
    adjust(had, "ignores-sigterm", stop_signal=int(signal.SIGQUIT), stop_timeout=600.0)
    had.order("stop", term=1, kill=False)
    ended = had.wait_for("ControlleeChanged", state="stopped", asked=True)
    assert ended["term"] == 1
    assert not had.scheduler_pids()


@pytest.mark.ci
@pytest.mark.parametrize("when", ["warm", "running"])
def test_a_reloaded_program_user_and_environment_apply_from_the_next_start(
    had: SupervisorProcess, when: str
) -> None:
    had.configure_and_wait("runs") if when == "warm" else had.configure_and_start("runs")
    before = had.scheduler_pids()
    words = 'echo "$(id -un) $WORD"; exec sleep 60'
    changed = {"argv": ["/bin/sh", "-c", words], "environment": [["WORD", "new"]]}
    adjust(had, program=True, user="nobody", **changed)
    had.order("ping")
    had.wait_for("pong")
    if when == "running":
        assert had.scheduler_pids() == before
        had.order("end", term=1)
        had.wait_for("ControlleeChanged", state="stopped", asked=False)
        assert not had.scheduler_pids()
    had.order("start", term=1, for_ms=30_000)
    had.wait_for("ControlleeChanged", state="running")
    assert had.wait_for("output", stream="stdout")["line"] == "nobody new"


@pytest.mark.ci
def test_the_defaults_of_one_start_yield_to_the_environment_and_do_not_stay(
    had: SupervisorProcess,
) -> None:
    had.configure_and_wait("runs")
    argv = ["/bin/sh", "-c", 'echo "$OWN ${MORE-unset}"; exec sleep 60']
    adjust(had, program=True, argv=argv, environment=[["OWN", "own"]])
    for defaults, line in [({"OWN": "ours", "MORE": "more"}, "own more"), ({}, "own unset")]:
        had.order("start", term=1, for_ms=30_000, defaults=defaults)
        assert had.wait_for("output", stream="stdout")["line"] == line
        had.order("end", term=1)
        had.wait_for("ControlleeChanged", state="stopped", asked=False)


@pytest.mark.ci
def test_an_invalid_adjustment_is_refused_and_changes_nothing(had: SupervisorProcess) -> None:
    had.configure_and_start(controllee={"stop_timeout": 600.0})
    body = {"do": "adjust", "stop_signal": 4711, "stop_timeout_ms": 1, "start_grace_ms": 1}
    had.order("raw", packet=json.dumps(body))
    refused = had.wait_for("output", stream="supervisor")
    assert "no such signal" in refused["line"]
    assert had.scheduler_pids()
    had.order("stop", term=1, kill=False)
    had.wait_for("ControlleeChanged", state="stopped", asked=True)


def test_an_adjustment_before_configure_is_refused(had: SupervisorProcess) -> None:
    had.wait_for("born")
    adjust(had)
    assert "not configured yet" in had.wait_for("output", stream="supervisor")["line"]


# --- hooks and probes ---


def reload_hook(had: SupervisorProcess, limit: float | None, script: str = "exit 0") -> None:
    """Reload with this script as HAD_PRE_START. If `limit` is None, remove the hook."""
    actions = {} if limit is None else {"HAD_PRE_START": (["/bin/sh", "-c", script], limit)}
    controllee = {"argv": [sys.executable, str(HERE / "controllee.py"), "runs"]}
    names = {"state_dir": str(had.state_dir), "member": had.member}
    had.order("adjust", controllee=controllee, actions=actions, **names)


@pytest.mark.ci
def test_a_running_hook_ends_by_its_old_limit(had: SupervisorProcess) -> None:
    had.configure_and_wait(actions={"HAD_PRE_START": (["/bin/sh", "-c", "exec sleep 60"], 0.5)})
    had.order("run", id=1, action="HAD_PRE_START")
    reload_hook(had, 30.0)
    assert "not ended after 0.5 s" in had.wait_for("ActionFinished", id=1)["because"]
    had.order("run", id=2, action="HAD_PRE_START")
    assert had.wait_for("ActionFinished", id=2)["outcome"] == "done"


@pytest.mark.ci
def test_a_hook_that_a_reload_has_removed_is_reported_as_done(had: SupervisorProcess) -> None:
    had.configure_and_wait(actions={"HAD_PRE_START": (["/bin/false"], 1.0)})
    reload_hook(had, None)
    had.order("run", id=1, action="HAD_PRE_START")
    told = had.wait_for("ActionFinished", id=1)
    assert (told["outcome"], told["because"]) == ("done", "no command is configured")


@pytest.mark.ci
def test_a_reload_does_not_look_up_the_user_of_the_probe_again(had: SupervisorProcess) -> None:
    """A directory service that hangs must not block the daemon."""
    had.configure_and_wait(controllee={"user": "nobody"})
    controllee = {"argv": ["/bin/true"], "user": "daemon"}
    actions = {"CHECK": (["/bin/sh", "-c", "id -un"], 30.0)}
    names = {"state_dir": str(had.state_dir), "member": had.member}
    had.order("adjust", controllee=controllee, actions=actions, **names)
    had.order("run", id=1, action="CHECK")
    assert had.wait_for("output", stream="CHECK")["line"] == "nobody"
