"""The commands of the set-up on a machine without systemd, such as a container."""

from pathlib import Path

import pytest

from hadelect.admin.setup import own_scheduler
from hadelect.cli import init
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, PROGRAM, SetupMachine
from tests.support.ports import free_ports
from tests.support.processes import configure, write_script

SECTION = "Running without systemd"


@pytest.fixture
def imitate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def machine_with(*parts: str) -> None:
        monkeypatch.setenv("PATH", str(tmp_path))
        monkeypatch.setattr(own_scheduler, "SYSTEMD_RUNS", tmp_path / "systemd")
        if "systemd" in parts:
            (tmp_path / "systemd").mkdir()
        if "systemctl" in parts:
            write_script(tmp_path / "systemctl", "exit 1")

    return machine_with


@pytest.mark.parametrize("part", ["systemd", "systemctl"])
@pytest.mark.parametrize("command", ["activate", "activate --dry-run", "deactivate"])
def test_nothing_is_changed_and_the_other_way_is_named(tmp_path_factory, imitate, part, command):
    imitate(part)
    machine = SetupMachine(tmp_path_factory.mktemp("m"))
    settings = {
        "HAD_LIST": f"127.0.0.1:{free_ports(1)[0]}",
        "HAD_STATE_DIR": machine.root / "state",
        "HAD_CONTROLLEE": "QUEUE",
        "QUEUE": write_script(machine.root / "queue", ""),
    }
    configure(conf := machine.root / "conf", settings)
    before = machine.files()
    assert SECTION in machine.run(*command.split(), "--config", conf, code=1).stderr
    assert machine.files() == before


@pytest.mark.parametrize(("parts", "warns"), [((), True), (("systemd", "systemctl"), False)])
def test_init_names_the_other_way(machine: SetupMachine, monkeypatch, imitate, parts, warns):
    """A trial with --root does not warn, so this test moves the real places into its directory."""
    imitate(*parts)
    monkeypatch.setattr(init, "conf_of", lambda *_: machine.conf)
    monkeypatch.setattr(init, "UNITS", machine.root / init.UNITS)
    assert (
        SECTION in machine.run("init", "--dry-run", *PROGRAM, *MEMBERS, *NO_ARBITER).stdout
    ) == warns
