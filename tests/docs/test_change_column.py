"""The column "change" of variables.md is complete. tests/e2e/test_variables.py runs its cases."""

from hadelect.config.schema import VARIABLES
from tests.e2e.variable_cases import CASES
from tests.support.processes import ROOT


def test_every_variable_has_a_case() -> None:
    covered = {name for cases in CASES.values() for names in cases.values() for name in names}
    assert covered == {row.name.replace("<X>", "NEGOTIATOR") for row in VARIABLES}


def test_the_steps_of_a_variable_are_in_the_manual() -> None:
    for page, section in (row.steps for row in VARIABLES if row.steps):
        assert f"# {section}\n" in (ROOT / "docs" / page).read_text()
