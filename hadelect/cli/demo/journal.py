"""Analyses the journal that the demo's toy schedulers write.

The journal shows which scheduler ran when, whether two ran at once, and for how long none ran. All
times are nanoseconds of CLOCK_MONOTONIC. They can be compared, because all schedulers run on one
machine.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations, pairwise
from pathlib import Path
from typing import NamedTuple

type Nanos = int
QUIET = 50_000_000  # If the journal gets no line for longer than this, that time is a gap.
RECENT_BYTES = 16_384  # One toy scheduler writes this much in about four seconds.


class JournalError(ValueError):
    """A line of the journal does not have the form that a toy scheduler writes."""


@dataclass(frozen=True, slots=True)
class Run:
    """The life of one scheduler process, from its first line in the journal to its last.

    `pid` may be a pid in the scheduler's own PID namespace.
    """

    member: str
    term: int
    pid: int
    first: Nanos
    last: Nanos

    @property
    def who(self) -> str:
        return f"{self.member} (term {self.term}, pid {self.pid})"


@dataclass(frozen=True, slots=True)
class Overlap:
    """A time in which two schedulers ran at once."""

    one: Run
    other: Run

    @property
    def start(self) -> Nanos:
        return max(self.one.first, self.other.first)

    @property
    def end(self) -> Nanos:
        return min(self.one.last, self.other.last)

    @property
    def length(self) -> Nanos:
        return self.end - self.start


@dataclass(frozen=True, slots=True)
class Gap:
    """A time in which no scheduler wrote to the journal.

    `before` wrote the last line before the gap, and `after` wrote the first line after it. Both are
    the same Run if one scheduler was only delayed.
    """

    before: Run
    after: Run
    start: Nanos
    end: Nanos

    @property
    def length(self) -> Nanos:
        return self.end - self.start

    @property
    def moved(self) -> bool:
        return self.before.member != self.after.member


@dataclass(frozen=True, slots=True)
class Verdict:
    """The analysis of a journal. Runs, overlaps and gaps are each sorted by their start."""

    runs: tuple[Run, ...]
    overlaps: tuple[Overlap, ...]
    gaps: tuple[Gap, ...]

    @property
    def overlap_ns(self) -> Nanos:
        """The total time in which two or more schedulers ran at once."""
        return covered((overlap.start, overlap.end) for overlap in self.overlaps)


def covered(spans: Iterable[tuple[Nanos, Nanos]]) -> Nanos:
    """Return the total time that these (start, end) spans cover, counting overlaps once."""
    total, reached = 0, 0
    for start, end in sorted(spans):
        total += max(0, end - max(start, reached))
        reached = max(reached, end)
    return total


class JournalLine(NamedTuple):
    at: Nanos
    member: str
    term: int
    pid: int


def lines_of(text: str) -> list[JournalLine]:
    """Parse the lines of a journal. Raises JournalError for an invalid line.

    A last line without a newline is left out, because it is still being written.
    """
    complete = text[: text.rfind("\n") + 1]
    return [_line(number, line) for number, line in enumerate(complete.splitlines(), start=1)]


def _line(number: int, line: str) -> JournalLine:
    try:
        at, term, pid, member = line.split(" ")
        return JournalLine(int(at), member, int(term), int(pid))
    except ValueError:
        raise JournalError(f"journal line {number} is not 'ns term pid member': {line!r}") from None


def judge(text: str) -> Verdict:
    """Find the runs of schedulers, their overlaps and the gaps in the text of a journal.

    A change from one scheduler to the next is always listed as a gap, however short it is. Raises
    JournalError for an invalid line.
    """
    lines = sorted(lines_of(text), key=lambda line: line.at)
    times: dict[tuple[str, int, int], list[Nanos]] = {}
    for line in lines:
        times.setdefault(line[1:], []).append(line.at)
    runs = {who: Run(*who, first=seen[0], last=seen[-1]) for who, seen in times.items()}
    pairs = (Overlap(one, other) for one, other in combinations(runs.values(), 2))
    overlaps = sorted((pair for pair in pairs if pair.length > 0), key=lambda pair: pair.start)
    return Verdict(tuple(runs.values()), tuple(overlaps), tuple(_gaps(lines, runs)))


def recent(path: Path) -> Verdict:
    """Analyse only the last few seconds of the journal, which is cheap enough for a loop."""
    with path.open("rb") as journal:
        size = journal.seek(0, os.SEEK_END)
        journal.seek(max(0, size - RECENT_BYTES))
        text = journal.read().decode()
    return judge(text if size <= RECENT_BYTES else text.partition("\n")[2])


def _gaps(lines: list[JournalLine], runs: Mapping[tuple[str, int, int], Run]) -> Iterator[Gap]:
    for line, then in pairwise(lines):
        before, after = runs[line[1:]], runs[then[1:]]
        # If two schedulers overlap, their lines alternate. Such a change of the writer is not a
        # gap.
        follows = before != after and before.last < after.first
        if follows or then.at - line.at > QUIET:
            yield Gap(before, after, line.at, then.at)


def gap_after(verdict: Verdict, old: Run) -> Gap | None:
    """Return the gap between the scheduler `old` and the next one, or None if none has started."""
    # The Runs are not compared as a whole, because `old` has written more lines since it was read.
    who = (old.member, old.term, old.pid)
    changes = (gap for gap in verdict.gaps if gap.after != gap.before)
    ended = (gap for gap in changes if (gap.before.member, gap.before.term, gap.before.pid) == who)
    return next(ended, None)
