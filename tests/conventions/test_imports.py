"""Rules for imports that import-linter cannot check."""

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes import ROOT, run_captured


def imported(path: Path) -> set[str]:
    """The dotted names that a file imports, wherever the import stands."""
    names = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}:{node.lineno}: imports are absolute"
            names.add(node.module or "")
    return names


@pytest.mark.full
@pytest.mark.parametrize(
    ("package", "besides"), [("core", {"msgspec", "xxhash"}), ("supervisor", set())]
)
def test_the_package_imports_only_the_allowed_libraries(package: str, besides: set[str]) -> None:
    own = f"hadelect.{package}"
    foreign = {
        f"{path.relative_to(ROOT)} imports {name}"
        for path in (ROOT / "hadelect" / package).rglob("*.py")
        for name in imported(path)
        if name.split(".")[0] not in sys.stdlib_module_names | besides
        and name != own
        and not name.startswith(f"{own}.")
    }
    assert not foreign


def loaded_by(module: str) -> set[str]:
    """Return all modules that a new interpreter has loaded after it has imported `module`."""
    code = f"import {module}, sys; print(*sys.modules)"
    return set(run_captured([sys.executable, "-P", "-c", code]).stdout.split())


TLS = {"ssl", "_ssl"}
FOR_PEOPLE = {"click", "rich"}


@pytest.mark.full
def test_the_daemon_loads_neither_click_nor_rich() -> None:
    loaded = loaded_by("hadelect.daemon, hadelect.had.main")
    assert "asyncio" in loaded
    assert not loaded & FOR_PEOPLE


def test_the_supervisor_loads_no_large_modules() -> None:
    """The init is a fork of the supervisor, so each module enlarges both processes."""
    loaded = loaded_by("hadelect.supervisor.__main__")
    habits = {"asyncio", "dataclasses", "inspect", "logging", "pathlib", "subprocess", "typing"}
    assert loaded & (TLS | habits) == set()
    assert "encodings.ascii" in loaded, "a kill must not wait for this import"


def test_the_command_had_loads_neither_the_config_package_nor_the_core() -> None:
    """`hadelect had` only becomes the supervisor. The daemon reads the configuration later."""
    loaded = loaded_by("hadelect.cli.main, hadelect.cli.had")
    assert not {name for name in loaded if name.startswith(("hadelect.config", "hadelect.core"))}


def test_nothing_needs_what_condas_python_lacks() -> None:
    """Conda's Python is built against an old C library."""
    lacking = re.compile(
        r"os\.(pidfd_open|memfd_create|copy_file_range|MFD_|RWF_|P_PIDFD)|signal\.pidfd"
        r"|fcntl\.F_\w*SEAL|mmap\.MADV_FREE|select\.EPOLLEXCLUSIVE|socket\.TCP_NOTSENT_LOWAT"
    )
    sources = (*ROOT.glob("hadelect/**/*.py"), *ROOT.glob("tests/**/*.py"))
    assert [source.name for source in sources if lacking.search(source.read_text())] == []


@pytest.mark.full
def test_the_real_stories_can_be_loaded() -> None:
    """The stories in tests/real run rarely, so a renamed helper could break them unnoticed."""
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(
        [
            *command,
            "tests/real",
            *(f"tests/real/{name}.py" for name in ("soak", "anywhere", "old_system")),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout


IMPORT_OF_A_TEST_FILE = re.compile(
    r"^ *(?:from|import) tests[\w.]*(?:\.| import (?:\([^)]*|.*)\b)test_", re.MULTILINE
)


def test_nothing_imports_from_a_test_file() -> None:
    """Move a shared helper into a module of its own, and a shared fixture into conftest.py."""
    files = (*ROOT.glob("tests/**/*.py"), *ROOT.glob("scripts/**/*.py"))
    assert [file for file in files if IMPORT_OF_A_TEST_FILE.search(file.read_text())] == []
