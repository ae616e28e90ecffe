"""What administrators and disks do to the live files: on leader and standby, at any time."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hadelect.core.versions import BreakCause
from tests.simulator.contents import NOTHING

if TYPE_CHECKING:
    from tests.simulator.replication import Side

MOST = 2  # On one day. A standby saves only three copies within REPLICATION_INTERVAL.
Accident = Callable[["Side"], str]  # Returns what it has done, for the log.


def strike(side: "Side", accident: Accident) -> None:
    world = side.pool.world
    if world.counters["accidents"] >= MOST or side.switching:
        return
    running = "under a running scheduler" if side.store.locked else "where no scheduler runs"
    side.pool.referees.accident(side.machine.name)
    world.say(side.machine.name, accident(side))
    world.counters["accidents"] += 1
    world.counters[f"accidents {running}"] += 1
    side.writer.noticed()


def emptied(side: "Side") -> str:
    side.pool.referees.emptied(side.machine.name)
    side.store.written(NOTHING)
    side.store.obvious = BreakCause.VANISHED
    return "its state files are deleted"


def scribbled(side: "Side") -> str:
    side.pool.referees.scribbled(side.machine.name)
    side.writer.write()
    side.pool.referees.contents.strange.add(side.store.live)
    return "somebody writes to its state files"


def gutted(side: "Side") -> str:
    replace_files(side, NOTHING, BreakCause.VANISHED)
    return "nearly all of its state files are deleted"


def rolled_back(side: "Side") -> str:
    contents, dice = side.pool.referees.contents, side.pool.world.dice
    replace_files(
        side, contents.older(side.store.live, dice.randint(1, 30)), BreakCause.ROLLED_BACK
    )
    return "a backup is copied over its state files"


def replace_files(side: "Side", onto: int, looks_like: BreakCause) -> None:
    """The files themselves show what has happened only if nothing else can."""
    pool = side.pool
    side.store.written(pool.referees.contents.write(onto, pool.world.now))
    pool.referees.contents.strange.add(side.store.live)
    pool.referees.seen[side.machine.name].looks_like = looks_like
    if not pool.referees.can_tell_writers_apart(side.machine.name):
        side.store.obvious = looks_like


def swapped(side: "Side") -> str:
    """The daemon ends when it finds that its open directory is another one."""
    side.pool.referees.emptied(side.machine.name)
    side.kill()
    side.store.swap()
    side.store.obvious = None
    return "another disk is mounted at the place of its state"


ALL: tuple[Accident, ...] = (emptied, scribbled, gutted, rolled_back, swapped)
