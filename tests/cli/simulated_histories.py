"""Histories as the real election writes them, from the stories of tests/traces."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from hadelect.admin.monitor.failures import Limits, PoolFailure, Present, find
from hadelect.core.effects import Emit
from hadelect.reports.history.history_file import entry_for
from hadelect.reports.history.milestones import MemberSource, Milestone, milestone_of
from hadelect.system.clock import stamp_at
from tests.simulator.trace import Script, blocks
from tests.simulator.world.daemon import Daemon

TRACES = Path(__file__).parent.parent / "traces"
BEGIN = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
RUN = re.compile(r" *([\d.]+)s  (\w+)  (starts|\w+ of term \d+ is gone)")


@dataclass
class TraceRun:
    """The members' histories, and the state of the pool at the end of a trace."""

    entries: list[dict[str, object]]
    present: Present
    longest_gap: float  # Seconds between two schedulers, or since the last one.
    overlap: float

    def failures(self, limits: Limits, ahead: dict[str, float] | None = None) -> list[PoolFailure]:
        """Return the failures. `ahead` says how far each member's clock was ahead in the trace."""
        return find(self.milestones(ahead or {}), self.present, limits)

    def milestones(self, ahead: dict[str, float]) -> Iterator[Milestone]:
        for entry in self.entries:
            member = str(entry["member"])
            source = MemberSource(member, self.present.now + 100, -ahead.get(member, 0.0))
            if event := milestone_of(entry, source):
                yield event


def run_trace(name: str) -> TraceRun:
    script, entries = Script(), []
    emit = Daemon.emit

    def emitted(daemon: Daemon, effect: Emit) -> None:
        emit(daemon, effect)
        entries.append(entry_of(daemon, effect))

    Daemon.emit = emitted
    try:
        for _, command in blocks((TRACES / f"{name}.trace").read_text()):
            if command:
                script.obey(command)
    finally:
        Daemon.emit = emit
    world = script.world
    now = BEGIN + world.now / 1000
    up = [name for name in world.names if world.machines[name].role is not None]
    running = {n: BEGIN + t.since / 1000 for n in up if (t := world.machines[n].tree) and t.running}
    missing = {name: "no answer in time" for name in world.names if name not in up}
    seen = dict.fromkeys(missing, now)
    present = Present(now, frozenset(up), running, seen, missing, {})
    return TraceRun(entries, present, *gap_and_overlap_in(world.log, world.now / 1000))


def entry_of(daemon: Daemon, effect: Emit) -> dict[str, object]:
    return entry_for(effect, stamp_at(BEGIN + daemon.world.now / 1000), daemon.name)


def gap_and_overlap_in(log: list[str], now: float) -> tuple[float, float]:
    """Return the longest gap after the first start, and the total time with two schedulers."""
    running, since, gap, overlap = 0, None, 0.0, 0.0
    for line in [*log, f"{now}s  all  starts"]:
        match = RUN.match(line)
        if match is None:
            continue
        at, change = float(match[1]), 1 if match[3] == "starts" else -1
        if since is not None:
            gap = max(gap, at - since if running == 0 else 0)
            overlap += at - since if running > 1 else 0
        running, since = running + change, at
    return gap, overlap
