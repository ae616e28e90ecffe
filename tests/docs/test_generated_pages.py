"""The generated pages in docs/reference are what `make docs` would write."""

import re

import pytest

from scripts.pages import commands, messages, metrics, variables
from tests.support.processes import ROOT

GENERATORS = {
    "commands": commands,
    "messages": messages,
    "metrics": metrics,
    "variables": variables,
}


@pytest.mark.parametrize("name", GENERATORS)
def test_the_page_is_current(name: str) -> None:
    page = (ROOT / f"docs/reference/{name}.md").read_text()
    assert page == GENERATORS[name].page(), "run `make docs`"


def test_every_alert_says_when_it_fires() -> None:
    """The generated page takes each description from the comment above the alert's rule."""
    rules = metrics.RULES.read_text()
    described = [alert["name"] for alert in metrics.ALERT.finditer(rules)]
    assert described == re.findall(r"alert: (\w+)$", rules, re.MULTILINE)
