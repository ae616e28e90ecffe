"""The failover trials of all systems in one run, with one process for each system.

A trial begins in a settled system, at a random moment. A failed trial is reported, and the other
trials go on.
"""

import contextlib
import itertools
import math
import multiprocessing
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ProcessPoolExecutor, wait
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.bench import floor, system_keepalived
from tests.bench.blows import REVERSIBLE, Blow, Trial
from tests.bench.lives import gap, overlap
from tests.bench.pace import Pace
from tests.bench.peers import SUITS
from tests.bench.proc_events import ProcEvents
from tests.bench.quiet import Quiet
from tests.bench.system import DICE, System
from tests.bench.system_hadelect import Hadelect, shipped
from tests.bench.system_keepalived import Keepalived
from tests.bench.system_lock_file import LockFile

FLOOR = "floor"
COMMIT = "commit "  # The systems of another commit are called "commit 438c4c2 majority".
MODES = ("none", "majority")
PRESETS = ("fast", "fastest")
HOLD = 1.0  # The seconds for which an overlap may last before the bench ends it.
SAY_EVERY = 60.0
CALM = 0.3  # The seconds after a takeover within which a second scheduler would show.

Plan = Mapping[Blow, int]
Build = Callable[[str, Path], System]


@dataclass(frozen=True, slots=True)
class Score:
    """The results of one system's trials."""

    system: str
    trials: tuple[Trial, ...]
    failed: tuple[str, ...] = ()  # One line each.


@dataclass(frozen=True, slots=True)
class Commit:
    """Another commit of hadelect, to compare with."""

    name: str
    code: Path  # Where it is unpacked.


def systems(against: Commit | None = None) -> dict[str, Build]:
    """Return every system by name; hadelect first."""
    found: dict[str, Build] = {}
    for mode in MODES:
        found[f"hadelect {mode}"] = partial(Hadelect, pool=shipped(mode))
    for preset, mode in itertools.product(PRESETS, MODES):
        found[f"hadelect {mode}, {preset}"] = partial(Hadelect, pool=shipped(mode, preset))
    if against is not None:
        for mode in MODES:
            build = partial(Hadelect, pool=shipped(mode), code=against.code)
            found[f"{COMMIT}{against.name} {mode}"] = build
    if not system_keepalived.missing():
        found["keepalived 0.1 s"] = partial(Keepalived, period=0.1)
        found["keepalived 1 s"] = partial(Keepalived, period=1.0)
    found["lock file 0.1 s"] = partial(LockFile, period=0.1)
    found["lock file 1 s"] = partial(LockFile, period=1.0)
    return found


def counterpart(system: str) -> str:
    """Return the system of this checkout that runs in the same mode as one of another commit."""
    return f"hadelect {system.rsplit(maxsplit=1)[-1]}"


def plan(system: str, trials: int, long: int) -> Plan:
    """Return the number of trials for each blow. It is `long` if a trial takes a lease or more."""
    if system.startswith(COMMIT):
        return {Blow.DAEMON: trials, Blow.TERM: trials, Blow.HANDOVER: trials, Blow.CUT: long}
    if system.startswith("hadelect"):
        if system.endswith(PRESETS):
            return {Blow.CUT: trials}
        slow = {Blow.DAEMON_AND_SUPERVISOR, Blow.NODE, *REVERSIBLE}
        return {blow: long if blow in slow else trials for blow in Blow}
    blows = SUITS - ({Blow.CUT} if system.startswith("lock") else set())
    return {blow: trials if system.endswith("0.1 s") else long for blow in Blow if blow in blows}


def contest(trials: int, long: int, against: Commit | None, minutes: float) -> Iterator[Score]:
    """Measure all systems and the floor in parallel. No trial begins after `minutes`."""
    chosen = systems(against)
    deadline = time.monotonic() + minutes * 60
    context = multiprocessing.get_context("spawn")
    with (
        TemporaryDirectory(prefix="hadelect-quiet-") as quiet,
        ProcessPoolExecutor(len(chosen) + 1, mp_context=context) as room,
    ):
        pace = Pace(Path(quiet))
        pace.line_up([*chosen, FLOOR])
        games: list[Future[Score]] = [
            room.submit(play, name, build, plan(name, trials, long), Path(quiet), deadline)
            for name, build in chosen.items()
        ]
        games.append(room.submit(play_floor, trials, Path(quiet)))
        while wait(games, SAY_EVERY).not_done:
            print(f"  {pace.slowest():.0%} of all trials", file=sys.stderr, flush=True)
        for name, game in zip([*chosen, FLOOR], games, strict=True):
            error = game.exception()
            yield Score(name, (), (failure(name, error),)) if error else game.result()


def failure(what: str, error: BaseException) -> str:
    """Print the traceback, and return one line for the results."""
    traceback.print_exception(error)
    first = str(error).partition("\n")[0]
    return f"{what}: {type(error).__name__}: {first}"


def play_floor(trials: int, room: Path) -> Score:
    pace, found = Pace(room), []
    with pace.taking_part(FLOOR), ProcEvents() as events, floor.running() as peers:
        for done in range(trials):
            pace.wait(FLOOR)
            with Quiet(room).alone():
                found.append(floor.trial(peers, events))
            pace.reached(FLOOR, (done + 1) / trials)
    return Score(FLOOR, tuple(Trial(FLOOR, Blow.DAEMON, ms, 0.0, 0.0, False) for ms in found))


def play(name: str, build: Build, asked: Plan, room: Path, deadline: float) -> Score:
    """Run all trials of one system, in a random order."""
    with Pace(room).taking_part(name):
        return _play(name, build, asked, room, deadline)


def _play(name: str, build: Build, asked: Plan, room: Path, deadline: float) -> Score:
    pace, quiet = Pace(room), Quiet(room)
    order = [blow for blow, times in asked.items() for _ in range(times)]
    DICE.shuffle(order)
    found: list[Trial] = []
    failed: list[str] = []
    while order and time.monotonic() < deadline:
        with contextlib.ExitStack() as stack:
            home = Path(stack.enter_context(TemporaryDirectory(prefix="hadelect-bench-")))
            system = build(name, home / "lab")
            stack.callback(system.close)
            while order and time.monotonic() < deadline:
                pace.wait(name)
                blow = order.pop()
                try:
                    found.append(trial(system, blow, quiet))
                except Exception as error:  # noqa: BLE001 - It is reported.
                    failed.append(failure(f"{name}, {blow.value}", error))
                    break  # The system's state is unknown, so build a new one.
                finally:
                    pace.reached(name, 1 - len(order) / sum(asked.values()))
        said = f"{name}: {len(found)} of {sum(asked.values())} trials, {len(failed)} failed"
        print(said, file=sys.stderr, flush=True)
    return Score(name, tuple(found), tuple(failed))


def trial(system: System, blow: Blow, quiet: Quiet) -> Trial:
    with quiet.busy():
        system.settle()
    system.journal.clear()
    system.schedulers.forget()
    time.sleep(system.phase())
    with quiet.alone() if system.swift(blow) else contextlib.nullcontext():
        strike = system.aim(blow)
        struck = time.monotonic_ns()
        strike()
        heir = system.schedulers.wait_for_next(struck, system.patience)
    time.sleep(CALM)
    outlived = not system.schedulers.wait_for_one(HOLD) and heir is not None
    system.relieve()
    if blow in REVERSIBLE:
        system.schedulers.wait_for_one(HOLD)
    with quiet.busy():
        system.repair()
        system.settle()
    lives = system.schedulers.since(struck)
    seen = max(overlap(lives, time.monotonic_ns()), system.journal.verdict().overlap_ns)
    return Trial(
        system.name,
        blow,
        failover=math.inf if heir is None else (heir.began - struck) / 1e6,
        gap=math.inf if heir is None else gap(lives, heir) / 1e6,
        overlap=seen / 1e6,
        outlived=outlived,
    )
