"""The Python that the project asks for. tests/real/test_package.py lets dpkg refuse unfit ones."""

import os
import re
import struct
import tomllib
from pathlib import Path

import pytest

from tests.support import needs
from tests.support.needs import NOBODY
from tests.support.processes import ROOT, run_captured

SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text())
FUNCTIONS = (ROOT / "scripts/package/find-python").read_text().partition("\nreasons=")[0]
# What `setfacl -m user:nobody:rw` stores: a version, and the tag, rights and id of each entry.
ENTRIES = ((1, 6, 0), (2, 6, NOBODY), (4, 4, 0), (16, 6, 0), (32, 4, 0))
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in ENTRIES)
OPENINGS = {
    "owner": lambda path: os.lchown(path, NOBODY, 0),
    "everybody": lambda path: path.chmod(0o777),
    "group": lambda path: (os.chown(path, 0, NOBODY), path.chmod(0o775)),
    "acl": lambda path: os.setxattr(path, "system.posix_acl_access", ACL),
}


def test_the_settings_and_the_scripts_name_one_python() -> None:
    series = (ROOT / ".python-version").read_text().strip()
    assert SETTINGS["project"]["requires-python"] == f">={series}"
    assert SETTINGS["tool"]["mypy"]["python_version"] == series
    assert SETTINGS["tool"]["ruff"]["target-version"] == f"py{series.replace('.', '')}"
    scripts = [*ROOT.glob("scripts/*"), *ROOT.glob("scripts/package/*"), ROOT / "Makefile"]
    text = "".join(path.read_text() for path in scripts if path.is_file())
    named = re.findall(r"(?i)python[ =]?(3\.\d+)|version_info < \((3, \d+)\)", text)
    assert {"".join(groups).replace(", ", ".") for groups in named} == {series}


def test_the_packages_have_the_libraries_at_their_lower_bounds() -> None:
    listed = (ROOT / "scripts/package/requirements.txt").read_text().replace("_", "-")
    pinned = dict(re.findall(r"^(\S+)==(\S+?)(?:\.0)*\s", listed, re.MULTILINE))
    wanted = dict(re.findall(r"(\S+)>=([\d.]+)", " ".join(SETTINGS["project"]["dependencies"])))
    assert wanted.items() <= pinned.items()


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """A Python behind two links, whose files the group root may change, as with conda."""
    needs.OTHER_USERS.require()
    for name in ("my 3.15.1/bin/python", "my 3.15.1/lib/os.py", "my 3.15.1/lib/site-packages/a"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        (tmp_path / name).chmod(0o775)
    (tmp_path / "links").mkdir()
    (tmp_path / "links/series").symlink_to("../my 3.15.1")
    (tmp_path / "python").symlink_to(tmp_path / "links/series/bin/python")
    return tmp_path


def objection(home: Path) -> str:
    script = f'{FUNCTIONS}\nprintf "%s\\n" "$@" | belong_to_root'
    done = run_captured(["sh", "-c", script, "-", f"{home}/python", f"{home}/links/series/lib"])
    assert (done.returncode, done.stderr) == (bool(done.stdout), "")
    return done.stdout


def test_a_python_of_root_is_accepted_whoever_owns_its_site_packages(home: Path) -> None:
    OPENINGS["owner"](home / "my 3.15.1/lib/site-packages/a")
    assert objection(home) == ""


@pytest.mark.parametrize("opening", OPENINGS)
@pytest.mark.parametrize(
    "name", ["links", "my 3.15.1", "my 3.15.1/bin/python", "my 3.15.1/lib/os.py"]
)
def test_whatever_others_can_change_on_the_way_is_named(
    home: Path, name: str, opening: str
) -> None:
    OPENINGS[opening](home / name)
    named = re.search("can change (.*), and so", objection(home))
    assert Path(named[1]).samefile(home / name)
