"""The README and the guides name only commands, variables and targets that exist."""

import re
import shlex
from pathlib import Path

import pytest

from hadelect.config.schema import VARIABLES
from tests.docs.command_lines import unknown_in
from tests.support.processes import ROOT

README = ROOT / "README.md"
ADMINISTRATORS = [README, *sorted((ROOT / "docs/admin").glob("*.md"))]
each_page = pytest.mark.parametrize("page", ADMINISTRATORS, ids=lambda page: page.name)


def commands_in(text: str) -> list[list[str]]:
    found = re.findall(r"`hadelect ([^`]+)`|^(?: {4}|\$ )hadelect (.+)$", text, re.MULTILINE)
    return [shlex.split(inline or block, comments=True) for inline, block in found]


@each_page
def test_commands_and_their_options_exist(page: Path) -> None:
    assert [words for words in commands_in(page.read_text()) if unknown_in(words)] == []


def test_the_check_finds_a_wrong_command_and_a_wrong_option() -> None:
    text = "`hadelect state redo`, `hadelect drain cm1 --now`\n\n    hadelect drill  # -x"
    assert [unknown_in(words) for words in commands_in(text)] == [["redo"], ["--now"], []]


@each_page
def test_variables_exist(page: Path) -> None:
    text = re.sub(r"\b(NEGOTIATOR|SLURMCTLD|PBS_SERVER)_", "<X>_", page.read_text())
    named = set(re.findall(r"(?<![\w.])(?:HAD|REPLICATION|<X>)_[A-Z_]*[A-Z]\b", text))
    assert named - {variable.name for variable in VARIABLES} == set()


@each_page
def test_the_targets_of_make_exist(page: Path) -> None:
    targets = re.findall(r"^([\w-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert set(re.findall(r"(?:`|^ {4})make ([\w-]+)", page.read_text(), re.MULTILINE)) <= set(
        targets
    )
