"""What one run of the bench found, as a value and as JSON."""

import json
import math
import os
import platform
import re
import subprocess
import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from tests.bench import blows
from tests.bench.bench_growth import Size
from tests.bench.blows import Trial
from tests.bench.table import Row

Load = tuple[float, float, float]  # Averages of 1, 5 and 15 minutes.


@dataclass(frozen=True, slots=True)
class MachineFacts:
    """The machine of the run, without anything that identifies it."""

    cores: int
    memory_gb: float
    kernel: str
    python: str
    keepalived: str


@dataclass(frozen=True, slots=True)
class Results:
    machine: MachineFacts
    arguments: tuple[str, ...]  # The arguments of `python -m tests.bench`.
    load_before: Load
    load_after: Load
    seconds: float
    rows: tuple[Row, ...]
    trials: tuple[Trial, ...]
    sizes: tuple[Size, ...]
    failed: tuple[str, ...]  # Trials that could not be judged, one line each.


def this_machine() -> MachineFacts:
    numbers = re.match(r"[\d.]+\d", platform.release())
    said = ""
    try:
        said = subprocess.run(
            ["keepalived", "--version"], capture_output=True, text=True, check=False
        ).stderr
    except OSError:
        said = ""
    version = re.search(r"v([\d.]+)", said)
    return MachineFacts(
        cores=os.cpu_count() or 1,
        memory_gb=os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30,
        kernel=numbers[0] if numbers else "",
        python=".".join(map(str, sys.version_info[:3])),
        keepalived=version[1] if version else "",
    )


def write(results: Results, path: Path) -> None:
    values = asdict(results) | {"trials": list(map(blows.to_json, results.trials))}
    path.write_text(json.dumps(_finite(values), indent=1) + "\n")


def _finite(value: Any) -> Any:
    """Replace each infinity with None, because JSON has no infinity."""
    if isinstance(value, float) and math.isinf(value):
        return None
    if isinstance(value, dict):
        return {name: _finite(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_finite(item) for item in value]
    return value
