"""docs/developer/faults.md, from fault_rows.py and the marks of the stories."""

import contextlib
import io
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from scripts.pages.fault_rows import SECTIONS, Row
from tests.e2e.faults import MARK

STORIES = Path(__file__).parents[2] / "tests/e2e"

HEAD = """# Fault matrix

Each row is a fault or an event that an [end-to-end test](testing.md#end-to-end) causes in a pool
of real members. Use this page to find the test, and the [trace](testing.md#traces) that replays
the same fault in the simulator.

Only a few rows describe their result. [The election](election.md),
[supervision](supervision.md) and [replication](replication.md) explain what hadelect does, and
[Trouble](../admin/trouble.md) says what an administrator does. "The daemon" is HAD's daemon.

The tests check that two schedulers never run at once, except during a split in mode `none`, or
where a row says so. The **gap** is how long the pool may be without a scheduler. After a killed
process or a planned move, the test checks that the gap is shorter than a lease. The other tests
allow more time for a busy machine. [Performance](performance.md) has the usual times.

<!-- `make docs` generates this page from scripts/pages/fault_rows.py and the stories. -->
"""


@dataclass(slots=True)
class Proof:
    """The tests of one row."""

    tests: set[str] = field(default_factory=set)  # file::function
    modes: set[str] = field(default_factory=set)


class Collector:
    """A plug-in of pytest that notes the stories and modes of each row."""

    def __init__(self) -> None:
        self.proofs: dict[str, Proof] = defaultdict(Proof)
        self.unmarked: set[str] = set()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        for item in session.items:
            self._take(item)

    def _take(self, item: pytest.Item) -> None:
        name = item.nodeid.split("[")[0].rsplit("/", 1)[-1]
        marks = list(item.iter_markers(MARK))
        if not marks:
            self.unmarked.add(name)
        callspec = getattr(item, "callspec", None)
        chosen = str(callspec.params.get("mode", "")) if callspec else ""
        for mark in marks:
            for key in mark.args:
                proof = self.proofs[key]
                proof.tests.add(name)
                proof.modes.add(chosen or mark.kwargs["mode"])


def collected() -> Collector:
    """Let pytest collect the stories, without running them."""
    collector = Collector()
    said = io.StringIO()
    with contextlib.redirect_stdout(said):
        options = ["--collect-only", "-q", "-p", "no:cacheprovider", "-p", "no:xdist"]
        code = pytest.main([*options, str(STORIES)], plugins=[collector])
    if code:
        raise SystemExit(f"the stories cannot be collected:\n{said.getvalue()}")
    return collector


def page(proofs: Mapping[str, Proof]) -> str:
    return HEAD + "".join(_section(title, rows, proofs) for title, rows in SECTIONS)


def _section(title: str, rows: tuple[Row, ...], proofs: Mapping[str, Proof]) -> str:
    head = "| fault or event | gap | modes | tests |\n|---|---|---|---|\n"
    return f"\n## {title}\n\n{head}" + "".join(_line(row, proofs[row.key]) for row in rows)


def _line(row: Row, proof: Proof) -> str:
    fault = f"{row.fault} **Result:** {row.note}" if row.note else row.fault
    traces = [f"{row.trace}.trace"] if row.trace else []
    tests = ", ".join(f"`{name}`" for name in (*sorted(proof.tests), *traces))
    cells = (fault, row.how_long.words, ", ".join(sorted(proof.modes)), tests)
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"
