"""Writes docs/developer/performance.md: python -m tests.bench.report FILE [DIRECTORY]

Law: the page is written from the results alone; a missed goal is shown first, and in its table.
"""

import math
import statistics
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path

from tests.bench import bench_failover, results
from tests.bench.blows import Blow, Trial
from tests.bench.contest import COMMIT, FLOOR, counterpart
from tests.bench.results import Results
from tests.bench.table import HEAD, Row, cells, number, percentile, ratio, times, verdict

ROOT = Path(__file__).parents[2]
FAILOVERS, GROWTH = "performance-failover.svg", "performance-growth.svg"

OPENING = """# Performance

This page is generated from one run of the benches (`make performance`). It compares hadelect with
its goals, with the floor, and with two peers that an administrator could use instead: keepalived
(VRRP) and a lock file. The *floor* is the simplest possible failover on the same machine: one
process is killed, another sees its TCP connection end and calls `posix_spawn`. A *blow* is the
fault or the command that makes the scheduler move.
"""

METHOD = """## How it is measured

Commands and options: [testing.md](testing.md#benches).

- Where only silence shows the fault, the goal is the lease + 1 % + 25 ms. A real
  scheduler adds the time that it needs to stop and to start.
- Every host is a network namespace, and every system has a bridge of its own. All systems run side
  by side and take their blows in a random order, so a busy minute of the machine hits all of them.
  No system restarts a node while a failover of a few milliseconds is measured.
- All systems run the same stand-in for a scheduler. The kernel gives the times of its exec and exit
  (netlink process events, CLOCK_MONOTONIC). So a failover includes neither the scheduler's own
  start-up nor a poll of the bench.
- *Two at once* is measured twice: by these times, and by the lines that the schedulers write to one
  journal every 5 ms. The larger value counts. The goal is 0, except for a cut link in mode `none`.
- *whole node killed*: SIGKILL for every process of the host, including the scheduler. *link cut*:
  the host's cable is taken off the bridge; carrier stays up, and no process is told. *frozen*:
  SIGSTOP, until 1.3 s after the take-over at the latest. *daemon killed*: for keepalived both its
  processes, for the lock file the loop that holds the lock.
- hadelect runs with its default timing (heartbeat 0.5 s, lease 3 s), or with the presets *fast*
  (0.2 s, 1 s) and *fastest* (0.05 s, 0.28 s), and without TLS. HAD_RESTART_LIMIT and
  HAD_RESTART_WINDOW are changed, because the bench kills the init again and again.
- keepalived uses VRRPv3, unicast, no preemption, and an advertisement every 0.1 s or 1 s (its
  default). Its notify scripts start and stop the scheduler.
- The lock file is tried with fcntl every 0.1 s or 1 s, and the holder runs the scheduler as its
  child. The file is on a local disk, so a cut link does not apply.
- All hosts share one kernel. A real network adds its latency to each message.
- The p99 of fewer than 100 trials is the worst of them.
"""

COLUMNS = """Milliseconds from the blow to the exec of the next scheduler. For planned moves
(SIGTERM, handover) it is the time without a scheduler. The columns with an x divide hadelect's
median by that of the floor, or of a peer under the same blow: 0.1 means ten times as fast."""

AGAINST = """Both commits took these blows side by side in this run. Times are in ms, measured as
above. The ratio divides this commit's median by the other's: below 1, this commit is faster."""

REPLICATION = "replication: "  # How the names of its rows begin.
COPIES = """The time from the leader's write until a standby has the file live, verified and on its
disk. For an append it counts from the end of REPLICATION_SETTLE (50 ms). There are two hosts, each
with `hadelect had` and the replication daemon. rsync copies from an rsync daemon, cp within one
disk; both times include a sync."""

WORDS = """*goes on*: both schedulers still ran when the bench repaired the fault. *never*: no node
took over while the bench waited (20 s for hadelect, at least 3 s for the peers). In mode `none` a
cut link gives two schedulers by design: one on each side, as long as the network is split."""


def page(found: Results) -> str:
    ours = _without_other_commit(found)
    parts = (
        _machine(ours),
        _missed(ours),
        _failovers(ours),
        _against(found.trials),
        _peers(ours),
        _costs(ours),
        _replication(ours),
        _growth(ours),
    )
    sections = ("\n".join(part) for part in parts)
    body = "\n".join(f"{section}\n" for section in sections if section)
    return f"{OPENING}\n{body}\n{METHOD}"


def _without_other_commit(found: Results) -> Results:
    return replace(found, trials=tuple(t for t in found.trials if not t.system.startswith(COMMIT)))


def _machine(found: Results) -> Iterator[str]:
    here = found.machine
    before, after = (
        ", ".join(f"{average:.1f}" for average in load)
        for load in (found.load_before, found.load_after)
    )
    command = " ".join(("python -m tests.bench", *found.arguments))
    yield f"Measured on {here.cores} cores, {here.memory_gb:.0f} GB, Linux {here.kernel},"
    yield f"Python {here.python}, keepalived {here.keepalived or '(none)'}, in"
    yield f"{found.seconds / 60:.0f} minutes, by `{command}`."
    yield f"Load average (1, 5, 15 min) before the run: {before}; after it: {after}."
    yield "This includes the load of the run itself."


def _missed(found: Results) -> Iterator[str]:
    """First what is not as promised."""
    yield "## Not met"
    yield ""
    missed = [r for r in _full(found.rows) if r.met is False]
    if not missed and not found.failed:
        yield "Every goal was met."
    for r in missed:
        middle, tail = statistics.median(r.values), percentile(r.values, 0.99)
        said = f"median {number(middle)}, p99 {number(tail)} {r.unit}".strip()
        yield f"- MISSED: {r.what}: {said}; goal: {r.goal.words}"
    for line in found.failed:
        yield f"- FAILED, not counted: {line}"


def _full(rows: Sequence[Row]) -> Iterator[Row]:
    """Rows whose names stand alone: a line that continues another one carries its name."""
    head = ""
    for r in rows:
        if not r.what.startswith(" "):
            head = r.what.partition(" -> ")[0].partition(", time without")[0]
            yield r
        else:
            yield replace(r, what=f"{head}: {r.what.strip()}")


def _failovers(found: Results) -> Iterator[str]:
    """One line per blow that hadelect took, one table per way of running it."""
    peers = _peer_names(found.trials)
    ours = dict.fromkeys(t.system for t in found.trials if t.system.startswith("hadelect"))
    if not ours:
        return
    yield "## Failover and handover"
    yield ""
    yield COLUMNS
    for system in ours:
        yield ""
        yield f"### {system}"
        yield ""
        head = ("goal", "median", "p99", "", "no scheduler: median", "two at once: worst", "n")
        yield _line("blow", *head, *(f"x {peer}" for peer in peers))
        yield _line("---", "---", "--:", "--:", "---", *["--:"] * (3 + len(peers)))
        for blow in Blow:
            group = [t for t in found.trials if t.system == system and t.blow is blow]
            if group:
                yield _failover(group, found.trials, peers)


def _failover(ours: Sequence[Trial], everybody: Sequence[Trial], peers: Sequence[str]) -> str:
    moved, *_, together = bench_failover.rows(ours)
    _, goal, _, middle, tail, _, n = cells(moved)
    ratios = bench_failover.ratios(moved, everybody)
    worst = number(max(together.values))
    two = f"**{worst} MISSED**" if together.met is False else worst
    gone = number(statistics.median(trial.gap for trial in ours))
    said = (times(ratios.get(peer)) for peer in peers)
    return _line(ours[0].blow.value, goal, middle, tail, _loud(moved), gone, two, n, *said)


def _against(trials: Sequence[Trial]) -> Iterator[str]:
    """This checkout beside another commit, by mode and blow."""
    systems = list(dict.fromkeys(t.system for t in trials if t.system.startswith(COMMIT)))
    if not systems:
        return
    commit = systems[0].rpartition(" ")[0]
    yield f"## Beside {commit}"
    yield ""
    yield AGAINST
    yield ""
    yield _line("", "blow", "this commit: median / worst (n)", commit, "ratio")
    yield _line("---", "---", *["--:"] * 3)
    for system, blow in product(systems, Blow):
        both = [
            [bench_failover.judged(t) for t in trials if t.system == name and t.blow is blow]
            for name in (counterpart(system), system)
        ]
        if all(both):
            said = (f"{number(statistics.median(v))} / {number(max(v))} ({len(v)})" for v in both)
            factor = ratio(*map(statistics.median, both))
            yield _line(
                counterpart(system), blow.value, *said, "" if factor is None else number(factor)
            )


def _costs(found: Results) -> Iterator[str]:
    """What is not a failover: idle cost, start, watchers, the simulator."""
    yield "## Cost, start, watchers, simulator"
    yield ""
    contest = ("hadelect", "keepalived", "lock file", COMMIT, REPLICATION)
    yield from _table(
        r
        for head, r in _headed(found.rows)
        if not head.startswith(contest) and " members: " not in head
    )


def _replication(found: Results) -> Iterator[str]:
    """Copies of the state, beside rsync and cp."""
    rows = [r for head, r in _headed(found.rows) if head.startswith(REPLICATION)]
    if not rows:
        return
    yield "## Replication"
    yield ""
    yield COPIES
    yield ""
    yield from _table(replace(r, what=r.what.removeprefix(REPLICATION)) for r in rows)


def _table(rows: Iterable[Row]) -> Iterator[str]:
    yield _line(*HEAD, "")
    yield _line(*["---"] * 3, *["--:"] * 4, "---")
    for r in rows:
        name, *rest = cells(r)
        indented = f"&nbsp;&nbsp; {name.strip()}" if name.startswith(" ") else name
        yield _line(indented, *rest, _loud(r))


def _headed(rows: Sequence[Row]) -> Iterator[tuple[str, Row]]:
    """Rows, each with the line that it is or continues."""
    head = ""
    for r in rows:
        if not r.what.startswith(" "):
            head = r.what
        yield head, r


def _loud(r: Row) -> str:
    return "**MISSED**" if r.met is False else verdict(r)


def _peer_names(trials: Sequence[Trial]) -> list[str]:
    """The floor, and whoever is not hadelect."""
    names = dict.fromkeys(trial.system for trial in trials)
    return [n for n in names if n == FLOOR] + [
        n for n in names if n != FLOOR and not n.startswith("hadelect")
    ]


def _peers(found: Results) -> Iterator[str]:
    trials = [t for t in found.trials if t.system != FLOOR]
    if not trials:
        return
    systems = list(dict.fromkeys(trial.system for trial in trials))
    yield "## Beside its peers"
    yield ""
    yield f"![From the blow to the next scheduler, by system and blow]({FAILOVERS})"
    yield ""
    for system in systems:
        ours = [trial for trial in trials if trial.system == system]
        twice = sum(trial.overlap > 0 for trial in ours)
        never = sum(math.isinf(trial.failover) for trial in ours)
        said = f"in {twice} two schedulers at once, in {never} nobody took over"
        yield f"- {system}: {len(ours)} trials, {said}"
    for title, cell in (
        ("From the blow to the next scheduler: median / worst, ms", _took),
        ("Time without a scheduler: median / worst, ms", _gap),
        ("Two schedulers at once: worst, ms (in how many trials)", _two),
    ):
        yield ""
        yield f"### {title}"
        yield ""
        yield _line("", *systems)
        yield _line("---", *["--:"] * len(systems))
        for blow in Blow:
            of_blow = [t for t in trials if t.blow is blow]
            if of_blow:
                groups = ([t for t in of_blow if t.system == system] for system in systems)
                yield _line(blow.value, *(cell(group) if group else "" for group in groups))
    yield ""
    yield WORDS


def _took(trials: Sequence[Trial]) -> str:
    if trials[0].blow is Blow.HANDOVER:
        return "(a command)"
    taken = [trial.failover for trial in trials]
    return f"{number(statistics.median(taken))} / {number(max(taken))}"


def _gap(trials: Sequence[Trial]) -> str:
    gaps = [trial.gap for trial in trials]
    return f"{number(statistics.median(gaps))} / {number(max(gaps))}"


def _two(trials: Sequence[Trial]) -> str:
    twice = [trial for trial in trials if trial.overlap > 0]
    if not twice:
        return "0"
    worst = "goes on" if any(t.outlived for t in twice) else number(max(t.overlap for t in twice))
    return f"**{worst}** ({len(twice)} of {len(trials)})"


def _growth(found: Results) -> Iterator[str]:
    if not found.sizes:
        return
    yield "## How cost grows with the members"
    yield ""
    yield f"![CPU, packets and failover over the number of members]({GROWTH})"
    yield ""
    yield "Default timing, mode `majority`; CPU and packets of one idle member."
    yield ""
    yield _line(
        "members",
        "CPU of the leader, %",
        "CPU of a standby, %",
        "packets/s of the leader",
        "packets/s of a standby",
        "daemon killed → new exec, ms: median / worst",
        "two at once",
    )
    yield _line(*["--:"] * 7)
    for size in found.sizes:
        yield _line(
            str(size.members),
            *(number(statistics.mean(v)) for v in (size.leader_cpu, size.standby_cpu)),
            *(number(statistics.mean(v)) for v in (size.leader_packets, size.standby_packets)),
            f"{number(statistics.median(size.failover))} / {number(max(size.failover))}",
            number(max(size.overlap)),
        )


def _line(*columns: str) -> str:
    return f"| {' | '.join(columns)} |"


def write(found: Results, directory: Path) -> None:
    from tests.bench import picture  # noqa: PLC0415 - every process of pytest reads this file

    (directory / "performance.md").write_text(page(found))
    if any(trial.system != FLOOR for trial in found.trials):
        picture.failovers(_without_other_commit(found).trials, directory / FAILOVERS)
    if found.sizes:
        picture.growth(found.sizes, directory / GROWTH)


def main() -> int:
    if not 2 <= len(sys.argv) <= 3:
        print(__doc__, file=sys.stderr)
        return 2
    directory = Path(sys.argv[2]) if len(sys.argv) == 3 else ROOT / "docs/developer"
    write(results.read(Path(sys.argv[1])), directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
