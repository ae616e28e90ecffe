"""Every fault explains itself."""

import re

import pytest
from click.testing import CliRunner

from hadelect.cli.help import for_terminal
from hadelect.cli.main import COMMANDS, cli
from hadelect.core.fault_names import FaultName
from hadelect.reports.faults.explanations import explanations
from tests.support.processes import ROOT


def run_help(*words):
    return CliRunner().invoke(cli, ["help", *words], prog_name="hadelect")


def test_each_name_has_an_explanation():
    assert set(explanations()) == set(FaultName)
    assert all(explanations().values())
    assert not set(FaultName) & set(COMMANDS)


def test_each_name_is_used_in_the_source():
    code = "".join(path.read_text() for path in (ROOT / "hadelect").rglob("*.py"))
    assert set(re.findall(r"FaultName\.([A-Z_]+)", code)) == set(FaultName.__members__)


@pytest.mark.parametrize("typed", ["start_refused", "[start_refused]", "START-REFUSED"])
def test_help_says_what_to_type(typed):
    said = run_help(typed)
    assert said.exit_code == 0
    assert "    hadelect state accept --accept-loss --reason 'cm1 is broken'\n" in said.output
    assert "`hadelect help state_missing`" in " ".join(said.output.split())


def test_no_markup_reaches_the_terminal():
    for text in explanations().values():
        assert not re.search(r"\]\(|\*\*|\.\./", for_terminal(text, 80))


@pytest.mark.usefixtures("named_pool")
def test_the_commands_are_those_of_the_chosen_pool():
    text = for_terminal(explanations()["replication_down"], 80)
    assert "hadelect --pool-name b check config" in text
    assert "systemctl restart hadelect-replication@b" in text


def test_without_a_name_all_are_listed():
    assert set(FaultName) <= set(run_help().output.split())


def test_a_command_shows_its_options():
    assert "--watch" in run_help("status").output


def test_a_wrong_name_gets_a_suggestion():
    said = run_help("unreachible")
    assert said.exit_code
    assert "did you mean unreachable?" in said.output


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("HAD_USE_PRIMARY", "Values: true or false\nDefault: false"),
        ("negotiator_stop_timeout", "<X>_STOP_TIMEOUT\n"),
        ("HAD_USE_PRIMRY", "did you mean HAD_USE_PRIMARY?"),
    ],
)
def test_a_variable_is_explained(name, shown):
    assert shown in run_help(name).output
