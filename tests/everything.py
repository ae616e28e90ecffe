"""Runs the tests, one part after the other, and sums up the results.

`make test` runs the part `quick`. `make test-all` runs the others, after the core's own tests. Only
with --release do these parts include the tests that have this mark. A test that fails in `quick`,
or a story of tests/e2e, runs once more, alone. If it passes then, it is listed as unstable. Two
schedulers at once never get a second try: they end the run.

    python -m tests.everything [--quick | --release] [OPTION OF PYTEST...]
"""

import sys
import time
from dataclasses import dataclass, field

import pytest

from tests.e2e.conftest import TWO

QUICK = "quick"
STORIES = "stories"
MANY = 20  # So many failures are no accident: none of them runs again.
# Most tests wait for processes for half of their time, so two cores need several at once.
# The daemons of a story work all the time, so more than four stories starve each other.
PARTS = {
    QUICK: ("tests", "-m", "not full", "--numprocesses=6"),
    "unit": ("tests", "--ignore=tests/e2e", "--ignore=tests/core", "--numprocesses=6"),
    STORIES: ("tests/e2e", "--numprocesses=4", "--dist=load", "--maxschedchunk=1"),
}


@dataclass(slots=True)
class Part:
    """A plug-in of one run of pytest: what came of it."""

    name: str
    code: int = 0
    ended: int = 0
    skipped: int = 0
    failed: dict[str, None] = field(default_factory=dict)  # Node ids, in order.
    two: dict[str, None] = field(default_factory=dict)  # Two schedulers ran at once there.
    began: float = field(default_factory=time.monotonic)
    seconds: float = 0.0

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.ended += report.when == "teardown"
        self.skipped += report.skipped
        if report.failed:
            self.failed[report.nodeid] = None
        if TWO in dict(report.user_properties):
            self.two[report.nodeid] = None

    def run(self, *options: str) -> "Part":
        self.code = int(pytest.main(["--dist=worksteal", *options], plugins=[self]))
        self.seconds = time.monotonic() - self.began
        return self

    def __str__(self) -> str:
        said = (
            f"{self.name}: {self.ended} tests in {self.seconds:.0f} s,"
            f" {len(self.failed)} failed, {self.skipped} skipped"
        )
        return said if self.failed or not self.code else f"{said}; pytest ended with {self.code}"


def main(options: list[str]) -> int:
    """0 if every test passed, a story perhaps at its second try."""
    parts: list[Part] = []
    unstable: list[str] = []
    failed: list[str] = []
    quick = "--quick" in options
    marks = [] if quick or "--release" in options else ["-m", "not release"]
    options = [*marks, *(option for option in options if option not in {"--quick", "--release"})]
    for name in [name for name in PARTS if quick == (name == QUICK)]:
        part = Part(name).run(*PARTS[name], *options)
        parts.append(part)
        if name in (QUICK, STORIES) and 0 < len(part.failed) <= MANY and not part.two:
            part = Part("those that failed, alone").run("--numprocesses=1", *part.failed)
            unstable = [story for story in parts[-1].failed if story not in part.failed]
            parts.append(part)
        failed += part.failed
        if part.two or part.code == pytest.ExitCode.INTERRUPTED:
            break
    return tell(parts, unstable, failed)


def tell(parts: list[Part], unstable: list[str], failed: list[str]) -> int:
    two = [story for part in parts for story in part.two]
    broken = [part for part in parts if part.code and not part.failed]  # No test says why.
    print("\n=== results ===")
    print(*parts, sep="\n")
    for title, names in (
        ("TWO SCHEDULERS AT ONCE, the run ended there", two),
        ("failed", failed),
        ("unstable: failed, then passed alone", unstable),
    ):
        if names:
            print(f"\n{title}:", *names, sep="\n  ")
    good = not (two or failed or broken)
    print("\nall is well" if good else "\nFAILED")
    return 0 if good else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
