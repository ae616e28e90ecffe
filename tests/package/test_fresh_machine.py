"""How `make` gets a Python on a fresh machine. dnf, uv and the Pythons are stand-ins."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support import needs
from tests.support.processes import ROOT

pytestmark = needs.program("make").mark

TOOLS = ("make", "cksum", "cp", "date", "dirname", "mkdir", "mktemp", "realpath", "rm", "touch")
COPIED = (
    "built-from",
    "empty-venv",
    "make-venv",
    "package/content",
    "package/deb",
    "package/rpm",
)
TOO_OLD = "exit 1"
# A package's build ends at its first use of pip, because the stand-in can build no wheel.
SUITABLE = """
case $* in
*sys._base_executable*) echo "$0" ;;
'-m venv --clear '*) rm -rf "$4"; mkdir -p "$4/bin"; cp "$0" "$4/bin/python" ;;
*' wheel '*) echo the build begins; exit 1 ;;
esac
"""
DNF = 'cp "$0" "$PATH/rpmbuild"'
UV = 'echo "ran uv $*"; for last; do :; done; suitable -m venv --clear "$last"'
WORKS = {"install": "scripts/built-from", "deb": "the build begins", "rpm": "the build begins"}


class Machine:
    """A clone, and a PATH with little more than a python3 that is too old."""

    def __init__(self, home: Path, uid: int = 1000) -> None:
        self.home, self.bin = home, home / "bin"
        self.bin.mkdir()
        for tool in TOOLS:
            (self.bin / tool).symlink_to(shutil.which(tool))
        (home / "scripts/package").mkdir(parents=True)
        for name in ("Makefile", "pyproject.toml", *(f"scripts/{name}" for name in COPIED)):
            shutil.copy(ROOT / name, home / name)
        self.add(id=f"echo {uid}", uname="echo Linux", python3=TOO_OLD, suitable=SUITABLE)
        self.add(rpmbuild="true", **{"dpkg-deb": "true"})

    def add(self, **programs: str) -> None:
        for name, script in programs.items():
            (self.bin / name).write_text(f"#!/bin/sh\n{script}\n")
            (self.bin / name).chmod(0o755)

    def add_old_environment(self) -> Path:
        self.sh("mkdir -p .venv/bin; touch .venv/pyvenv.cfg; cp bin/python3 .venv/bin/python")
        return self.home / ".venv/bin/python"

    def sh(self, command: str) -> str:
        words = ["/bin/sh", "-c", f"{command} 2>&1 || echo FAILED"]
        return subprocess.check_output(words, cwd=self.home, env={"PATH": self.bin}, text=True)


@pytest.mark.parametrize("name", ["python3.15", "python3"])
@pytest.mark.parametrize("target", WORKS)
def test_a_suitable_python_on_the_path_is_used(tmp_path: Path, target: str, name: str) -> None:
    machine = Machine(tmp_path)
    machine.add(uv=UV, **{name: SUITABLE})
    printed = machine.sh(f"make {target}")
    assert WORKS[target] in printed
    assert "ran uv" not in printed


@pytest.mark.parametrize("target", WORKS)
def test_without_python_uv_is_named_and_then_used(tmp_path: Path, target: str) -> None:
    machine = Machine(tmp_path)
    named = re.findall("needs Python 3.15|or uv|PYTHON=|FAILED", machine.sh(f"make {target}"))
    assert named == ["needs Python 3.15", "or uv", "PYTHON=", "FAILED"]
    machine.add(uv=UV)
    printed = machine.sh(f"make {target}")
    assert "--python 3.15 " in printed
    assert WORKS[target] in printed


def test_an_older_environment_is_replaced_only_when_there_is_a_python(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    python = machine.add_old_environment()
    assert "FAILED" in machine.sh("make install")
    assert python.read_text() == (machine.bin / "python3").read_text()
    machine.add(**{"python3.15": SUITABLE})
    assert "FAILED" not in machine.sh("make install")
    assert SUITABLE in python.read_text()


def test_a_directory_with_other_files_is_not_replaced(tmp_path: Path) -> None:
    printed = Machine(tmp_path).sh("mkdir mine; touch mine/notes; make install VENV=mine")
    assert "mine is no virtual environment" in printed
    assert (tmp_path / "mine/notes").exists()


def test_python_must_be_named_only_once(tmp_path: Path) -> None:
    assert "FAILED" not in Machine(tmp_path).sh("make install PYTHON=suitable && make test")


@pytest.mark.parametrize("target", WORKS)
def test_a_named_python_is_never_replaced_by_another(tmp_path: Path, target: str) -> None:
    machine = Machine(tmp_path)
    machine.add(uv=UV, **{"python3.15": SUITABLE})
    assert "PYTHON=python3 must be Python 3.15" in machine.sh(f"make {target} PYTHON=python3")


@pytest.mark.parametrize("uid", [0, 1000])
def test_on_rhel_root_gets_rpmbuild_and_others_are_told_how(tmp_path: Path, uid: int) -> None:
    machine = Machine(tmp_path, uid)
    machine.add(dnf=DNF, python3=SUITABLE)
    printed = machine.sh("rm bin/rpmbuild; make rpm")
    assert (WORKS["rpm"] in printed, "dnf install rpm-build" in printed) == (uid == 0, uid != 0)


def test_on_rhel_make_deb_points_to_make_rpm(tmp_path: Path) -> None:
    assert "run `make rpm`" in Machine(tmp_path).sh("rm bin/dpkg-deb; make deb")


def test_on_another_system_make_asks_for_linux(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    machine.add(uname="echo Darwin")
    assert "hadelect needs Linux" in machine.sh("make demo")
