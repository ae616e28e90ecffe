"""Messages and examples name the manual by its real path, and only sections that exist."""

import ast
import re
import shutil
import sys
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner

from hadelect.cli.help import for_terminal
from hadelect.cli.main import cli
from hadelect.system.manual import PACKAGED, manual
from tests.support.processes import ROOT, run_captured

DOCS = ROOT / "docs"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
SHARED_DATA = PROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]["shared-data"]
CALL = re.compile(r"""\bmanual\(["']([\w/.-]+)["'](?:,\s+["']([^"']+)["'])?""")
MENTION = re.compile(r'(?:"([^"]+)" in )?(\S*docs)/(\S+\.md)')


def exists(page: str, section: str = "") -> bool:
    path = DOCS / page
    return path.exists() and f"# {section}" in path.read_text()


def test_help_says_where_the_manual_is() -> None:
    assert f"The manual is in {DOCS}\n" in CliRunner().invoke(cli, ["--help"]).output


def test_a_link_in_an_explanation_becomes_a_path() -> None:
    text = for_terminal("See [Slurm](../admin/slurm.md#setting-up).", 1000)
    assert text == f"See Slurm ({DOCS}/admin/slurm.md)."


def test_a_section_is_named_beside_a_path_that_can_be_pasted() -> None:
    assert manual("admin/configure.md", "Timing") == f'"Timing" in {DOCS}/admin/configure.md'


@pytest.mark.parametrize("is_by_pip", [True, False])
def test_an_installation_without_a_clone_finds_its_manual(tmp_path: Path, is_by_pip: bool) -> None:
    module = tmp_path / "site-packages/hadelect/system/manual.py"
    module.parent.mkdir(parents=True)
    shutil.copy(ROOT / "hadelect/system/manual.py", module)
    beside = tmp_path / SHARED_DATA["docs"]
    if is_by_pip:
        shutil.copytree(DOCS / "reference", beside / "reference")
    script = f"import sys; sys.prefix = '{tmp_path}'; import manual; print(manual.manual())"
    printed = run_captured([sys.executable, "-c", script], PYTHONPATH=str(module.parent)).stdout
    assert printed == f"{beside if is_by_pip else PACKAGED}\n"


def test_the_wheel_has_the_manual_in_the_layout_of_the_package() -> None:
    """The pages in docs/ link to the pages at the top, and the other way round."""
    top = PACKAGED.parent.relative_to("/usr")
    names = ("docs", "README.md", "CHANGELOG.md", "CONTRIBUTING.md")
    assert [SHARED_DATA.get(name) for name in names] == [str(top / name) for name in names]


def test_the_messages_name_sections_that_exist() -> None:
    code = "".join(path.read_text() for path in (ROOT / "hadelect").rglob("*.py"))
    named = CALL.findall(code)
    assert [place for place in named if not exists(*place)] == []


def test_no_message_has_a_bare_path() -> None:
    """Write `manual("admin/slurm.md")`. Only comments and docstrings may begin with docs/."""
    found = []
    for path in (ROOT / "hadelect").rglob("*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text()))) if "docs/" in path.read_text() else []
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        texts = (one for one in nodes if isinstance(one, ast.Constant) and one not in docstrings)
        found += [f"{path.name}:{one.lineno}" for one in texts if "docs/" in str(one.value)]
    assert found == []


def test_the_examples_name_sections_of_the_installed_manual() -> None:
    files = (path for path in (ROOT / "deploy").rglob("*") if path.is_file())
    named = [found for path in files for found in MENTION.findall(path.read_text())]
    assert {top.lstrip("(") for _, top, _ in named} == {str(PACKAGED)}
    assert [(page, section) for section, _, page in named if not exists(page, section)] == []
