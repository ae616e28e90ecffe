"""What the journal of the schedulers must say, as sentences that fail with the story they judge.

1. The journal is the only witness; no member is asked.
2. A run's `pid` is not a pid but the instant at which this life of a scheduler began (see
   scheduler.py): two runs are the same life exactly if it is equal.
"""

import os
import time
from pathlib import Path

from hadelect.demo.journal import Run, Verdict, judge, recent

FRESH_NS = 150_000_000  # A scheduler that wrote within this long is there (it writes every 5 ms).


class TwoSchedulers(AssertionError):
    """The first promise is broken. That is never an accident of a busy machine."""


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
        """Who wrote the last few hundred lines: cheap enough to be asked in a loop."""
        return recent(self.path).runs

    def newest(self) -> Run:
        """The scheduler that began last."""
        return max(self.recent(), key=lambda run: run.pid)

    def running(self) -> tuple[Run, ...]:
        """Who writes now."""
        now = time.monotonic_ns()
        return tuple(run for run in self.recent() if now - run.last < FRESH_NS)

    def clear(self) -> None:
        """Begin anew; whoever writes goes on at the new beginning."""
        os.truncate(self.path, 0)


def assert_no_overlap(journal: Journal) -> None:
    """At no instant of the journal did two schedulers run. Raises TwoSchedulers."""
    verdict = journal.verdict()
    total = verdict.overlap_ns / 1e6
    if verdict.overlaps:
        raise TwoSchedulers(f"two schedulers at once for {total:.1f} ms\n{timeline(verdict)}")


def assert_gaps_below(journal: Journal, seconds: float) -> None:
    """No gap between two schedulers was as long as this."""
    verdict = journal.verdict()
    longest = max((gap.end - gap.start for gap in verdict.gaps), default=0) / 1e9
    assert longest < seconds, f"nobody ran for {longest:.2f} s\n{timeline(verdict)}"


def assert_terms_rise(journal: Journal, mode: str = "majority") -> None:
    """Whoever starts after a move has a higher term than all before; one leadership, one member.

    In mode none this holds for each member's own terms: one that missed a leadership may lead alone
    below it (tests/traces/fault_token_falls_none.trace).
    """
    verdict = journal.verdict()
    leader_of: dict[int, str] = {}
    highest: dict[str, int] = {}
    for run in verdict.runs:
        story = f"{run.who}\n{timeline(verdict)}"
        among = run.member if mode == "none" else "all"
        before = highest.get(among, 0)
        assert run.term >= before, f"a lower term after {before}: {story}"
        assert leader_of.setdefault(run.term, run.member) == run.member, f"one term, two: {story}"
        highest[among] = run.term


def timeline(verdict: Verdict) -> str:
    """The runs, overlaps and gaps in milliseconds since the first line."""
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
