"""Only root may read the scheduler's environment, and no daemon runs without it."""

from pathlib import Path

import pytest

from hadelect.admin.setup.carried_file import read_carried_file
from hadelect.config.errors import ConfigError
from hadelect.config.load import load
from hadelect.config.model import ControlleeSpec
from hadelect.schedulers.recipe import Recipe
from tests.admin.setup.conftest import MEMBERS, PROGRAM, WITNESS, SetupMachine

POOL = (*PROGRAM, *MEMBERS, *WITNESS)
SECRET = ("--set", "SCHEDULER_ENVIRONMENT=A=hunter2")


def holders(machine: SetupMachine) -> list[tuple[str, int]]:
    found = (path for path, (content, _) in machine.files().items() if b"hunter2" in content)
    return [(path.name, path.stat().st_mode & 0o777) for path in found]


@pytest.mark.parametrize(
    "settings",
    [
        SECRET,
        ("--set", "had.scheduler_environment = A=hunter2"),
        ("--set", "P=hunter2", "--set", "Q=$(P)", "--set", "SCHEDULER_ENVIRONMENT=A=$(Q)"),
    ],
)
def test_init_writes_the_environment_only_into_a_private_file(machine: SetupMachine, settings):
    assert "hunter2" not in machine.init(*POOL, *settings).output
    assert holders(machine) == [("environment.conf", 0o600)]
    assert load(machine.conf).controllee.environment == (("A", "hunter2"),)
    assert not machine.init_json(*POOL, *settings)["changed"]


def test_a_setting_that_the_environment_uses_stays_public(machine: SetupMachine):
    machine.init(*POOL, "--set", "HAD_POOL=blue", "--set", "SCHEDULER_ENVIRONMENT=A=$(HAD_POOL)")
    assert "HAD_POOL = blue" in machine.conf.read_text()


def test_no_daemon_starts_if_the_private_file_is_missing(machine: SetupMachine):
    machine.init(*POOL, *SECRET)
    (machine.etc / "environment.conf").unlink()
    with pytest.raises(ConfigError, match=r"environment\.conf does not exist"):
        load(machine.conf)


def test_another_environment_needs_force_and_is_carried_to_the_others(machine: SetupMachine):
    machine.init(*POOL, "--set", "SCHEDULER_ENVIRONMENT=A=old")
    machine.init(*POOL, *SECRET, code=1)
    assert "init --force --from" in machine.init(*POOL, *SECRET, "--force").output
    assert "hunter2" in read_carried_file(machine.etc / "carry/10.77.0.2.json").conf


def test_certs_issue_gives_the_environment_to_a_member_and_not_to_a_client(
    machine: SetupMachine, tmp_path: Path
):
    machine.init(*POOL, *SECRET)
    machine.certs("issue", "127.0.0.1")
    other = SetupMachine(tmp_path / "other")
    other.init("--from", machine.etc / "carry/127.0.0.1.json")
    assert holders(other) == [("environment.conf", 0o600)]
    assert other.conf.read_text() == machine.conf.read_text()
    machine.certs("issue", "10.77.0.9", "--client")
    assert "hunter2" not in read_carried_file(machine.etc / "carry/10.77.0.9.json").conf


def test_no_command_line_has_a_password_of_the_environment(tmp_path: Path):
    variables = (("PBS_HOME", str(tmp_path)), ("PASSWORD", "hunter2"))
    spec = ControlleeSpec("PBS_SERVER", ("/bin/true",), environment=variables, user="nobody")
    command = Recipe("/bin/true", spec=spec)._as_user("qterm")
    assert f"PBS_HOME={tmp_path}" in command
    assert "hunter2" not in command
