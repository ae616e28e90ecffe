"""What the user types keeps its meaning in hadelect.conf, units and commands, or is refused."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from hadelect.admin.setup.layout import Layout
from hadelect.admin.setup.steps import carry
from hadelect.config.load import load
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, PROGRAM, SetupMachine
from tests.support import needs


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        (r"%h a;b c\d $HOME #e", ("%h", "a;b", r"c\d", "$HOME", "#e")),
        ("'a  b' \"it's\" x", ("a  b", "it's", "x")),
        ("$(DOLLAR)(id) $(HAD_POOL) $(UNSET:7)", ("$(id)", "hadelect", "7")),
    ],
)
def test_the_arguments_of_a_program_keep_their_meaning(
    machine: SetupMachine, typed: str, meant: tuple[str, ...]
):
    machine.init("--scheduler", f"/bin/sleep {typed}", *MEMBERS, *NO_ARBITER)
    assert load(machine.conf).controllee.argv == ("/bin/sleep", *meant)


@pytest.mark.parametrize("name", ["R&D;x", "100%h", "it's", 'a"b', "(ü)"])
def test_the_path_of_the_state_may_have_special_characters(
    machine: SetupMachine, tmp_path: Path, name: str
):
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, "--state", tmp_path / name, "--state-is", "local")
    assert load(machine.conf).replication.roots == (tmp_path / name,)


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (("--set", "SCHEDULER_ENVIRONMENT=A=x\\", "--set", "HAD_RESTART_LIMIT=7"), "backslash"),
        (("--set", "SCHEDULER_ENVIRONMENT=A=x\\  "), "backslash"),
        (("--set", "SCHEDULER_ENVIRONMENT=A=$(HOME)"), "$(HOME) would vanish"),
        (("--set", "#HAD_RESTART_LIMIT=7"), "a name has only"),
        (("--set", "HAD_LIST +=10.77.0.4:1"), "a name has only"),
        (("--set", "include : /dev/null=1"), "a name has only"),
        (("--scheduler", "/bin/sleep a\\"), "backslash"),
        (("--scheduler", "/bin/sleep $(HOME)"), "$(HOME) would vanish"),
        (("--scheduler", "/bin/sleep $(id -u)"), "SCHEDULER_ARGS"),
        (("--scheduler", "/bin/sleep it's"), "quote is not closed"),
        (("--state", "/tmp/a\\"), "backslashes"),
        (("--state", "/tmp/$(HOME)"), "full path"),
        (("--state", "/tmp/my jobs"), "blanks"),
        (("--lock-file", "/tmp/my lock"), "blanks"),
    ],
)
def test_what_would_change_its_meaning_is_refused(machine: SetupMachine, options, said: str):
    assert said in machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, *options, code=1).stderr
    assert not machine.root.exists()


def test_a_variable_of_config_d_may_be_used(machine: SetupMachine):
    (machine.etc / "config.d").mkdir(parents=True)
    (machine.etc / "config.d/site.conf").write_text("SECONDS = 5\n")
    machine.init("--scheduler", "/bin/sleep $(SECONDS)", *MEMBERS, *NO_ARBITER)
    assert load(machine.conf).controllee.argv == ("/bin/sleep", "5")


@pytest.mark.parametrize(
    ("directory", "word"),
    [
        ("/opt/hadelect-0.4", "/opt/hadelect-0.4/hadelect"),
        ("/x/my env%h;", '"/x/my env%%h;/hadelect"'),
    ],
)
def test_the_command_in_a_unit_is_quoted(
    machine: SetupMachine, monkeypatch, directory: str, word: str
):
    monkeypatch.setattr("sys.executable", f"{directory}/python")
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    unit = (machine.root / "etc/systemd/system/hadelect-had.service").read_text()
    assert f"\nExecStart={word} had\n" in unit
    assert f"\nExecReload={word} reload\n" in unit


@pytest.mark.full
def test_systemd_finds_a_command_whose_path_has_special_characters(
    machine: SetupMachine, monkeypatch, tmp_path: Path
):
    if not shutil.which("systemd-analyze"):
        needs.excuse("a machine with systemd")
    directory = tmp_path / "my env%h; (ü)&#"
    directory.mkdir()
    (directory / "hadelect").symlink_to("/bin/true")
    monkeypatch.setattr("sys.executable", str(directory / "python"))
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER)
    verify = ["systemd-analyze", "verify", machine.root / "etc/systemd/system/hadelect-had.service"]
    assert subprocess.run(verify, capture_output=True, check=False).returncode == 0
    (directory / "hadelect").unlink()
    assert subprocess.run(verify, capture_output=True, check=False).returncode != 0


@pytest.mark.parametrize("char", ["'", '"', "\\", "$", "\n"])
def test_a_command_that_no_unit_can_name_is_refused(machine: SetupMachine, monkeypatch, char: str):
    monkeypatch.setattr("sys.executable", f"/x/a{char}b/python")
    assert "unit cannot name" in machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, code=1).stderr
    assert not machine.root.exists()


@pytest.mark.parametrize(("host", "target"), [("cm2", "cm2:"), ("fd77::4", "[fd77::4]:")])
def test_a_shell_reads_the_commands_that_carry_a_file(tmp_path: Path, host: str, target: str):
    """In place of scp and ssh, functions print their arguments."""
    layout = Layout(tmp_path / "a b;'\"\\$HOME%*" / "hadelect.conf")
    file = layout.carried_file_of(host)
    file.parent.mkdir(parents=True)
    file.touch()
    (file.parent / "f:").touch()  # The shell would expand an unquoted [fd77::4]: to this name.
    stand_ins = ['scp() { printf "%s\\n" "$@"; }', 'ssh() { printf "%s\\n" "$@"; }']
    script = "\n".join([*stand_ins, *carry(layout, [host], "hadelect init --from").commands])
    printed = subprocess.check_output(
        ["/bin/sh", "-ec", script], cwd=tmp_path, env={"PATH": os.defpath}, text=True
    )
    there = f"hadelect init --from {file.name} && rm {file.name}"
    assert printed.splitlines() == [file.name, target, host, there]
    assert not file.exists()
