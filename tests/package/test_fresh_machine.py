"""How `make` gets a Python on a fresh machine. dnf, apt-get, uv and the Pythons are stand-ins."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support import needs
from tests.support.processes import ROOT

pytestmark = needs.program("make").mark

TOOLS = ("make", "cksum", "cp", "date", "dirname", "mkdir", "mktemp", "realpath", "rm", "touch")
COPIED = ("built-from", "debian-packages", "empty-venv", "make-venv", "rhel-python", "package/rpm")
TOO_OLD = "exit 1"
# `make rpm` ends at its first use of pip, because the stand-in can build no wheel.
SUITABLE = """
case $* in
*sys.executable*) echo "$0" ;;
'-m venv '*) mkdir -p "$3/bin"; cp "$0" "$3/bin/python" ;;
*' wheel '*) echo the build begins; exit 1 ;;
esac
"""
DNF = 'echo "ran dnf $*"; cp "$PATH/suitable" "$PATH/python3.12"; cp "$0" "$PATH/rpmbuild"'
APT = 'cp "$PATH/suitable" "$PATH/python3"'
UV = 'for last; do :; done; suitable -m venv "$last"'
WORKS = {"install": "scripts/built-from", "rpm": "the build begins"}


class Machine:
    """A clone, and a PATH with little more than a python3 that is too old."""

    def __init__(self, home: Path, release: str, uid: int) -> None:
        self.home, self.bin = home, home / "bin"
        self.bin.mkdir()
        for tool in TOOLS:
            (self.bin / tool).symlink_to(shutil.which(tool))
        (home / "scripts/package").mkdir(parents=True)
        for name in ("Makefile", "pyproject.toml", *(f"scripts/{name}" for name in COPIED)):
            copy = shutil.copy(ROOT / name, home / name)
            copy.write_text(copy.read_text().replace("/etc/os-release", "./os-release"))
        (home / "os-release").write_text("ID={}\nVERSION_ID={}\n".format(*release.split()))
        self.add(id=f"echo {uid}", uname="echo Linux", python3=TOO_OLD, suitable=SUITABLE)
        self.add(**({"dnf": DNF} if release.startswith("rhel") else {"apt-get": APT}))

    def add(self, **programs: str) -> None:
        for name, script in programs.items():
            (self.bin / name).write_text(f"#!/bin/sh\n{script}\n")
            (self.bin / name).chmod(0o755)

    def sh(self, command: str) -> str:
        words = ["/bin/sh", "-c", f"{command} 2>&1 || echo FAILED"]
        return subprocess.check_output(words, cwd=self.home, env={"PATH": self.bin}, text=True)


@pytest.mark.parametrize("target", WORKS)
def test_on_rhel_root_gets_all_packages_with_one_run_of_dnf(tmp_path: Path, target: str) -> None:
    printed = Machine(tmp_path, "rhel 8.10", uid=0).sh(f"make {target}")
    (asked,) = re.findall("ran dnf .*", printed)
    assert {"-y", "python3.12", "expat", "sqlite-libs"} <= set(asked.split())
    assert ("rpm-build" in asked) == (target == "rpm")
    assert WORKS[target] in printed


@pytest.mark.parametrize(
    ("release", "target", "foreign"),
    [("rhel 9.6", "install", "apt"), ("rhel 9.6", "rpm", "apt"), ("debian 12", "install", "dnf")],
)
def test_an_ordinary_user_is_told_one_command_that_helps(
    tmp_path: Path, release: str, target: str, foreign: str
) -> None:
    machine = Machine(tmp_path, release, uid=1000)
    printed = machine.sh(f"make {target}")
    assert WORKS[target] not in printed
    assert foreign not in printed
    (command,) = re.findall(r"as root: ([^)\n]*)", printed)
    machine.sh(command)
    assert WORKS[target] in machine.sh(f"make {target}")


def test_an_earlier_rhel_gets_python_3_11(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "rhel 9.2", uid=0)
    machine.add(
        dnf='case $* in *3.11*) cp "$PATH/suitable" "$PATH/python3.11" ;; *) exit 1 ;; esac'
    )
    assert "FAILED" not in machine.sh("make install")


def test_the_advice_for_the_rpm_names_the_chosen_python(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "rhel 9.2", uid=1000)
    machine.add(rpmbuild="true")
    printed = machine.sh("make rpm RPM_PYTHON=3.11")
    assert re.findall(r"python3\.\d+|\buv\b", printed) == ["python3.11"]


def test_a_directory_with_other_files_is_not_replaced(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "debian 13", uid=0)
    printed = machine.sh("mkdir mine; touch mine/notes; make install VENV=mine")
    assert "mine is no virtual environment" in printed
    assert (tmp_path / "mine/notes").exists()


def test_on_debian_root_gets_python_from_apt(tmp_path: Path) -> None:
    assert "FAILED" not in Machine(tmp_path, "debian 13", uid=0).sh("make install")


def test_a_suitable_python3_needs_no_package(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "rhel 10.0", uid=0)
    machine.add(python3=SUITABLE)
    assert not re.search("dnf|FAILED", machine.sh("make install"))


@pytest.mark.parametrize(("release", "uid"), [("ubuntu 22.04", 1000), ("debian 11", 0)])
def test_without_a_suitable_package_uv_is_named_and_then_used(
    tmp_path: Path, release: str, uid: int
) -> None:
    machine = Machine(tmp_path, release, uid)
    named = re.findall("apt-get|dnf|installing|uv on|PYTHON=|FAILED", machine.sh("make install"))
    assert named == ["uv on", "PYTHON=", "FAILED"]
    machine.add(uv=UV)
    assert "FAILED" not in machine.sh("make install")


def test_python_must_be_named_only_once(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "ubuntu 22.04", uid=1000)
    assert "FAILED" not in machine.sh("make install PYTHON=suitable && make test")


@pytest.mark.parametrize("target", WORKS)
def test_a_named_python_is_never_replaced_by_another(tmp_path: Path, target: str) -> None:
    machine = Machine(tmp_path, "rhel 9.6", uid=0)
    assert "PYTHON=python3 must be Python 3.11" in machine.sh(f"make {target} PYTHON=python3")


def test_on_rhel_a_failed_venv_shows_its_error_and_no_advice_for_debian(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "rhel 10.0", uid=0)
    machine.add(python3=f'[ "$1" != -m ] || {{ echo no space >&2; exit 1; }}{SUITABLE}')
    assert re.findall("apt|no space|FAILED", machine.sh("make install")) == ["no space", "FAILED"]


def test_on_another_system_make_asks_for_linux(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "macos 15", uid=501)
    machine.add(uname="echo Darwin")
    assert "hadelect needs Linux" in machine.sh("make demo")
