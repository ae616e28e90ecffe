"""Assertions on the journal that all schedulers write. They ask no member.

A Run is one scheduler process, from its start to its end. Its `pid` is not a real pid, but the time
at which the run began (see scheduler.py). So a later run has a greater `pid`.
"""

import os
import time
from pathlib import Path

from hadelect.cli.demo.journal import Run, Verdict, judge, recent

FRESH_NS = 150_000_000  # A scheduler counts as running if it wrote within this time.


class TwoSchedulers(AssertionError):
    """Two schedulers ran at once. A busy machine never excuses this."""


class Journal:
    """The one file that all schedulers of a lab append to."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.path.touch()
        self.path.chmod(0o666)

    def verdict(self) -> Verdict:
        return judge(self.path.read_text())

    def runs(self) -> tuple[Run, ...]:
        return self.verdict().runs

    def recent(self) -> tuple[Run, ...]:
        """Return the runs in the last few hundred lines. This is cheap enough for polling."""
        return recent(self.path).runs

    def newest(self) -> Run:
        """Return the scheduler that began last."""
        return max(self.recent(), key=lambda run: run.pid)

    def running(self) -> tuple[Run, ...]:
        """Return the schedulers that have written within the last FRESH_NS."""
        now = time.monotonic_ns()
        return tuple(run for run in self.recent() if now - run.last < FRESH_NS)

    def clear(self) -> None:
        """Empty the journal. Running schedulers go on writing to it."""
        os.truncate(self.path, 0)


def assert_no_overlap(journal: Journal) -> None:
    """Raise TwoSchedulers if two schedulers ever ran at once."""
    verdict = journal.verdict()
    total = verdict.overlap_ns / 1e6
    if verdict.overlaps:
        raise TwoSchedulers(f"two schedulers at once for {total:.1f} ms\n{timeline(verdict)}")


def assert_gaps_below(journal: Journal, seconds: float) -> None:
    """Assert that each gap between two schedulers was shorter than `seconds`."""
    verdict = journal.verdict()
    longest = max((gap.end - gap.start for gap in verdict.gaps), default=0) / 1e9
    assert longest < seconds, f"no scheduler ran for {longest:.2f} s\n{timeline(verdict)}"


def assert_terms_rise(journal: Journal, mode: str = "majority") -> None:
    """Assert that no run has a lower term than an earlier run, and that each term has one leader.

    In mode none, only the terms of the same member are compared. A member that missed a term may
    lead alone in a lower one (tests/traces/fault_token_falls_none.trace).
    """
    verdict = journal.verdict()
    leader_of: dict[int, str] = {}
    highest: dict[str, int] = {}
    for run in verdict.runs:
        story = f"{run.who}\n{timeline(verdict)}"
        among = run.member if mode == "none" else "all"
        before = highest.get(among, 0)
        assert run.term >= before, f"a lower term after {before}: {story}"
        assert leader_of.setdefault(run.term, run.member) == run.member, f"two leaders: {story}"
        highest[among] = run.term


def timeline(verdict: Verdict) -> str:
    """Return the runs, overlaps and gaps in milliseconds since the first line."""
    if not verdict.runs:
        return "  (no scheduler ever ran)"
    zero = verdict.runs[0].first

    def ms(instant: int) -> str:
        return f"{(instant - zero) / 1e6:10.1f}"

    return "\n".join(
        [
            *(f"  {ms(r.first)} .. {ms(r.last)}  {r.member} term {r.term}" for r in verdict.runs),
            *(
                f"  {ms(o.start)} .. {ms(o.end)}  TWO: {o.one.member}, {o.other.member}"
                for o in verdict.overlaps
            ),
            *(
                f"  {ms(g.start)} .. {ms(g.end)}  nobody, then {g.after.member}"
                for g in verdict.gaps
            ),
        ]
    )
