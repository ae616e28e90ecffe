"""The results of `make measurements`, with one file in measured/ for each part."""

import json
import os
import re
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hadelect.build import version

DIRECTORY = Path(__file__).with_name("measured")
RELEASE = version()  # A commit during the run does not change the package that is measured.
SCALE_PARTS = {10_000: "scale_10k", 100_000: "scale_100k"}  # By the length of the queue.


def hardware() -> str:
    names = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    name = re.sub(r"\((R|TM)\)| CPU| Processor", "", names[0]) if names else os.uname().machine
    gigabytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{os.cpu_count()} cores ({name}), {gigabytes:.0f} GB"


def percentile(values: Sequence[float], share: float) -> float:
    """Return the nearest-rank percentile. `share` is between 0 and 1."""
    ordered = sorted(values)
    return ordered[max(0, min(len(ordered) - 1, -int(-share * len(ordered) // 1) - 1))]


@dataclass
class Part:
    name: str
    release: str = RELEASE
    hardware: str = field(default_factory=hardware)
    program: str = ""  # The scheduler or the peer, with its release.
    # Each figure has one value for each trial.
    figures: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    def add(self, figure: str, value: float) -> None:
        print(f"{time.strftime('%X')} {self.name}: {figure}: {value:.3f}", flush=True)
        self.figures[figure].append(round(value, 3))

    def keep(self, directory: Path = DIRECTORY) -> None:
        text = json.dumps(vars(self), indent=2, allow_nan=False)
        rows = re.sub(r"\[\n[^]]*]", lambda values: json.dumps(json.loads(values[0])), text)
        (directory / f"{self.name}.json").write_text(rows + "\n")


def read(directory: Path = DIRECTORY) -> dict[str, Part]:
    paths = sorted(directory.glob("*.json"))
    return {path.stem: Part(**json.loads(path.read_text())) for path in paths}
