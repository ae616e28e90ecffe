"""The rules in deploy/prometheus fit the code. tests/e2e/test_prometheus.py runs them."""

import re
from pathlib import Path

from hadelect.core.fault_names import FaultName

RULES = (Path(__file__).parents[2] / "deploy/prometheus/hadelect.rules.yml").read_text()


def test_every_fault_in_the_rules_exists() -> None:
    named = "|".join(re.findall(r'\bname[=!]~?"([\w|]+)"', RULES)).split("|")
    assert set(named) <= set(FaultName)


def test_no_alert_advises_a_command_without_the_pools_name() -> None:
    lines = (line for line in RULES.splitlines() if not line.lstrip().startswith("#"))
    assert [line for line in lines if "`hadelect" in line] == []
