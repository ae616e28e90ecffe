"""Which tests pytest selects, and what fails a run. A small project gets our settings."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.processes import ROOT, our_environment

pytestmark = pytest.mark.ci

EACH_MARK = """
def test_quick(): pass
@pytest.mark.ci
def test_ci(): pass
@pytest.mark.full
def test_full(): pass
@pytest.mark.release
def test_release(): pass
"""
SKIPS = """
ABSENT = needs.program("no-such-program")
@ABSENT.mark
def test_marked(): pass
def test_required(): ABSENT.require()
def test_excused(): needs.excuse("a tape drive")
"""
WARNINGS = """
def test_deprecation(): warnings.warn("soon gone", DeprecationWarning)
def test_leak(): open(__file__)
"""


@pytest.fixture
def run(tmp_path):
    (tmp_path / "tests/part").mkdir(parents=True)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    shutil.copy(ROOT / "tests/conftest.py", tmp_path / "tests")
    shutil.copytree(ROOT / "tests/support", tmp_path / "tests/support")

    def run_pytest(tests, *arguments, **environment):
        imports = "import warnings, pytest\nfrom tests.support import needs\n"
        (tmp_path / "tests/part/test_it.py").write_text(imports + tests)
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-rA", *arguments],
            cwd=tmp_path,
            env=our_environment(PYTEST_ADDOPTS="", **environment),
            capture_output=True,
            text=True,
            check=False,
        )

    return run_pytest


def names(outcome, done):
    return set(re.findall(rf"^(?:{outcome}) \S+::test_(\w+)", done.stdout, re.MULTILINE))


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), {"quick"}),
        ((".", "--numprocesses=1"), {"quick"}),
        (("tests/part/test_it.py",), {"quick", "ci", "full", "release"}),
        (("-m", "not release"), {"quick", "ci", "full"}),
    ],
)
def test_slow_tests_run_only_if_they_are_asked_for(run, arguments, expected):
    assert names("PASSED", run(EACH_MARK, *arguments)) == expected


def test_a_skip_says_what_it_needs_and_the_variable_ci_does_not_fail_it(run):
    done = run(SKIPS, CI="true")
    assert done.returncode == pytest.ExitCode.OK
    assert "2 skipped: needs no-such-program on the PATH" in done.stdout


def test_fail_on_skip_spares_only_excused_tests(run):
    done = run(SKIPS, "--fail-on-skip", "--numprocesses=1")
    assert done.returncode == pytest.ExitCode.TESTS_FAILED
    assert names("FAILED|ERROR", done) == {"marked", "required"}


def test_fail_on_skip_sees_a_skipped_file(run):
    done = run("pytest.importorskip('no_such_module')", "--fail-on-skip")
    assert done.returncode == pytest.ExitCode.INTERRUPTED
    assert "no_such_module" in done.stdout


def test_a_leak_fails_a_test_and_a_deprecation_does_not(run):
    done = run(WARNINGS)
    assert (names("FAILED", done), names("PASSED", done)) == ({"leak"}, {"deprecation"})
