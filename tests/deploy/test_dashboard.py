"""The dashboard in deploy/grafana. tests/e2e/test_prometheus.py runs its queries."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from hadelect.had.telemetry.metrics import Metrics
from tests.interface.declared import families
from tests.support import needs

DASHBOARD = Path(__file__).parents[2] / "deploy" / "grafana" / "hadelect.json"


def differences(ours: Any, theirs: Any, place: str = "") -> list[str]:
    """Return a line for each value of `ours` that is missing or different in `theirs`."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        return [
            text
            for key in ours
            for text in differences(ours[key], theirs.get(key), f"{place}.{key}")
        ]
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        pairs = enumerate(zip(ours, theirs, strict=True))
        return [text for number, pair in pairs for text in differences(*pair, f"{place}[{number}]")]
    return [] if ours == theirs else [f"{place}: {ours!r} became {theirs!r}"]


@pytest.mark.ci
@needs.module("grafana_foundation_sdk").mark
def test_grafana_knows_every_key() -> None:
    """Grafana's own types drop an unknown key when they read and write the dashboard."""
    from grafana_foundation_sdk.cog.encoder import JSONEncoder  # noqa: PLC0415
    from grafana_foundation_sdk.cog.plugins import register_default_plugins  # noqa: PLC0415
    from grafana_foundation_sdk.models.dashboard import Dashboard  # noqa: PLC0415

    register_default_plugins()
    ours = json.loads(DASHBOARD.read_text())
    theirs = json.loads(JSONEncoder().encode(Dashboard.from_json(ours)))
    assert differences(ours, theirs) == []


def test_every_metric_exists() -> None:
    """A metric that was renamed would be an empty panel."""
    told = set(re.findall(r"hadelect_\w+", DASHBOARD.read_text()))
    there = {sample for family in families(Metrics()) for sample in names(family)}
    assert told <= there


def test_every_recorded_series_is_in_the_rules() -> None:
    rules = (DASHBOARD.parents[1] / "prometheus/hadelect.rules.yml").read_text()
    used = set(re.findall(r"hadelect:\w+", DASHBOARD.read_text()))
    assert used <= set(re.findall(r"- record: (.*)", rules))


def names(family: Any) -> set[str]:
    ends = {"counter": ("_total",), "histogram": ("_bucket", "_sum", "_count")}
    return {family.name + end for end in ends.get(family.type, ("",))}


def test_panels_do_not_overlap() -> None:
    places = [panel["gridPos"] for panel in json.loads(DASHBOARD.read_text())["panels"]]
    cells = [
        (x, y)
        for place in places
        for x in range(place["x"], place["x"] + place["w"])
        for y in range(place["y"], place["y"] + place["h"])
    ]
    assert len(cells) == len(set(cells))
    assert max(x for x, _ in cells) < 24
