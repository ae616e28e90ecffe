"""docs/developer/faults.md, from fault_rows.py and the marks of the stories."""

import contextlib
import io
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from scripts.pages.fault_rows import SECTIONS
from tests.e2e.faults import MARK, REMARKS, Fault

STORIES = Path(__file__).parents[2] / "tests/e2e"
TRACES = STORIES.parent / "traces"

HEAD = """# When something fails

`make docs` generates this page from `scripts/pages/fault_rows.py` and the tests. Do not edit it.

Each row is a fault or an event that an [end-to-end test](testing.md#end-to-end) causes in a pool
of real members. The [glossary](../reference/glossary.md) explains the words of the product.
[Supervision](supervision.md#the-processes) explains the daemon, the supervisor, the init and the
process tree. In the rows, "the daemon" is HAD's daemon, and not the replication daemon.

The tests check that **two schedulers never run at once**. There are two exceptions:

- In mode `none`, each side of a split network may run a scheduler until the split ends.
- A few rows say that two schedulers may run. The most important one is about
  [a machine that is suspended as a whole](#freezes).

The column "how long" says how long the test allows the pool to be without a scheduler.
[Performance](performance.md) has the usual times. Two kinds of test check this time:

- If a process of the leader is killed, or if the move is planned, the test measures the time. It
  must be shorter than a [lease](../admin/configure.md#timing), including the scheduler's stop.
- The other tests wait for the next scheduler for one lease and two rounds of an election. They
  allow some more time for a busy machine.

The column "modes" names the modes in which the test runs. The last column names the test, and the
[trace](testing.md#traces) in `tests/traces` that replays the same fault in the simulator.
"""


@dataclass(slots=True)
class Proof:
    """The tests of one row."""

    tests: set[str] = field(default_factory=set)  # file::function
    modes: set[str] = field(default_factory=set)


class Collector:
    """A pytest plug-in: which tests are marked with which keys, in which modes."""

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
    """Ask pytest itself; nothing is run."""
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


def _section(title: str, rows: tuple[Fault, ...], proofs: Mapping[str, Proof]) -> str:
    head = "| fault or event | what happens | how long | what you do | modes | proved by |\n"
    rule = "|---|---|---|---|---|---|\n"
    return f"\n## {title}\n\n{head}{rule}" + "".join(_line(row, proofs[row.key]) for row in rows)


def _line(row: Fault, proof: Proof) -> str:
    tests = ", ".join(f"`{name}`" for name in sorted(proof.tests))
    replay = row.trace if row.trace.startswith(REMARKS) else f"`{row.trace}.trace`"
    modes = ", ".join(sorted(proof.modes))
    cells = (row.what, row.happens, row.how_long.words, row.do, modes, f"{tests}; {replay}")
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"
