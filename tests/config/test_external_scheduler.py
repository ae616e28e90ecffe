"""The variables for a scheduler that another manager runs."""

from pathlib import Path

import pytest

from hadelect.config import commands
from hadelect.config.errors import ConfigError
from tests.config.conftest import Load
from tests.config.external_scheduler import COMMANDS, KILL, MAJORITY


@pytest.fixture(autouse=True)
def cgroup_v2_is_mounted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "mountinfo").write_text("30 1 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")
    monkeypatch.setattr("hadelect.system.mounts.MOUNTINFO", tmp_path / "mountinfo")


@pytest.mark.parametrize(
    ("sets", "said"),
    [
        ([*COMMANDS[1:]], "a path and NEGOTIATOR_START cannot both be given"),
        (COMMANDS[:2], "required for a scheduler that another manager runs; set NEGOTIATOR_STOP"),
        (COMMANDS[:3], "NEGOTIATOR_STATUS: required"),
        (["NEGOTIATOR=", KILL], "set NEGOTIATOR_START, NEGOTIATOR_STOP, NEGOTIATOR_STATUS"),
        ([*COMMANDS, MAJORITY], "without NEGOTIATOR_UNIT or NEGOTIATOR_KILL"),
        ([*COMMANDS, KILL, "NEGOTIATOR_KILL_TIMEOUT=0.5"], "must be below HAD_LEASE_MARGIN (0.5)"),
        ([*COMMANDS, "NEGOTIATOR_STOP=/no/x"], "/no/x is not a program that can be run"),
        ([*COMMANDS, "NEGOTIATOR_STOP=no-such-program"], "no-such-program is not a program"),
        (
            [*COMMANDS, KILL, "NEGOTIATOR_USER=root"],
            "the other manager chooses the scheduler's user",
        ),
        ([*COMMANDS, "NEGOTIATOR_UNIT=/tmp"], "must be a unit, or a directory below"),
        ([*COMMANDS, "NEGOTIATOR_STATUS_INTERVAL=0"], "must be seconds from 0.1"),
    ],
)
def test_incomplete_or_unsafe_commands_are_refused(
    loaded: Load, sets: list[str], said: str
) -> None:
    with pytest.raises(ConfigError) as error:
        loaded(*sets)
    assert said in "\n".join(error.value.problems)


def test_mode_none_warns_if_the_scheduler_cannot_be_killed_reliably(loaded: Load) -> None:
    (warning,) = loaded(*COMMANDS).warnings
    assert (
        "cannot reliably kill the scheduler without NEGOTIATOR_UNIT or NEGOTIATOR_KILL" in warning
    )


def test_a_kill_command_is_enough_and_gets_three_quarters_of_the_margin(loaded: Load) -> None:
    config = loaded(*COMMANDS, KILL, MAJORITY)
    assert config.warnings == ()
    assert config.controllee.argv == ()
    spec = config.controllee.external
    assert spec is not None
    assert spec.start == ("/bin/true", "a", "b")
    assert (spec.kill, spec.cgroup, spec.kill_timeout) == (("/bin/true",), "", 0.375)


def test_a_scheduler_with_only_a_path_has_no_external_manager(loaded: Load) -> None:
    assert loaded().controllee.external is None


def test_a_witness_does_not_need_all_commands(loaded: Load) -> None:
    config = loaded(
        *COMMANDS[:2],
        "HAD_LIST=127.0.0.1:5002",
        "HAD_WITNESS_LIST=127.0.0.1:5001",
        MAJORITY,
    )
    assert config.controllee.argv == ()


@pytest.mark.parametrize(
    ("unit", "told", "path"),
    [
        ("slurmctld", {}, "/system.slice/slurmctld.service"),
        ("slurmctld.service", {"Slice": "hpc-core.slice"}, "/hpc.slice/hpc-core.slice/slurmctld"),
        ("x.service", {"ControlGroup": "/a/x.service", "Slice": "b.slice"}, "/a/x.service"),
        ("x.service", {"Slice": "-.slice"}, "/x.service"),
    ],
)
def test_the_cgroup_of_a_unit_comes_from_systemd_and_defaults_to_system_slice(
    unit: str, told: dict[str, str], path: str
) -> None:
    assert commands.path_below(unit, told).startswith(path)


def test_a_unit_that_restarts_is_an_error_in_mode_majority_and_a_warning_in_mode_none(
    loaded: Load, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = tmp_path / "systemctl"
    systemctl.write_text("#!/bin/sh\necho Restart=always\necho Slice=system.slice\n")
    systemctl.chmod(0o755)
    monkeypatch.setattr(commands, "SYSTEMD_RUNS", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    sets = [*COMMANDS, "NEGOTIATOR_UNIT=x.service"]
    assert "run `systemctl edit x.service`, and write Restart=no under [Service]" in "\n".join(
        loaded(*sets).warnings
    )
    with pytest.raises(ConfigError, match="it has Restart=always"):
        loaded(*sets, MAJORITY)


def test_a_unit_gets_systemctl_for_each_command_that_is_not_set(
    loaded: Load, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "systemctl").symlink_to("/bin/true")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    sets = ["NEGOTIATOR=", "NEGOTIATOR_UNIT=x.service", "NEGOTIATOR_STOP=/bin/true"]
    spec = loaded(*sets, MAJORITY).controllee.external
    assert spec is not None
    assert spec.start == ("systemctl", "start", "x.service")
    assert spec.stop == ("/bin/true",)
    assert spec.status == ("systemctl", "is-active", "--quiet", "x.service")


def test_the_default_cgroup_is_used_if_systemd_does_not_answer(
    loaded: Load, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = tmp_path / "systemctl"
    systemctl.write_text("#!/bin/sh\nexec sleep 60\n")
    systemctl.chmod(0o755)
    monkeypatch.setattr(commands, "SYSTEMD_RUNS", tmp_path)
    monkeypatch.setattr(commands, "ANSWER_SECONDS", 0.1)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    config = loaded(*COMMANDS, "NEGOTIATOR_UNIT=x.service", MAJORITY)
    assert config.controllee.external is not None
    assert config.controllee.external.cgroup.endswith("/system.slice/x.service")


@pytest.mark.parametrize(
    ("sets", "said"),
    [
        (["NEGOTIATOR_UNIT=x.service"], "by its cgroup /"),
        ([KILL], "by NEGOTIATOR_KILL and NEGOTIATOR_STATUS within 0.375 s"),
        ([], "by NEGOTIATOR_STOP, as far as NEGOTIATOR_STATUS is right"),
    ],
)
def test_the_description_says_how_the_scheduler_is_killed(
    loaded: Load, sets: list[str], said: str
) -> None:
    spec = loaded(*COMMANDS, *sets).controllee.external
    assert spec is not None
    assert said in commands.sure_way("NEGOTIATOR", spec)
