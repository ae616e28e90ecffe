"""Accidents in which an administrator or a disk changes the live files of any head node."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hadelect.core.replication.versions import BreakCause
from tests.simulator.referees.history import UNSEEN_MS
from tests.simulator.world.contents import NOTHING

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicationSide

MOST = 2  # Accidents per day. A standby saves only three copies within REPLICATION_INTERVAL.
NOTICED_MS = 5_000  # A running daemon notices its scheduler's end within this time.
type Accident = Callable[["ReplicationSide"], str]  # Returns what it has done, for the log.


class Damage:
    """Decides whether an accident on one machine shows in the files themselves.

    A real store sees that most files are gone or older. The simulated store is told so only if its
    policy has no other way to know who changed the files.
    """

    def __init__(self, side: ReplicationSide) -> None:
        self._side = side
        self._looks_like: BreakCause | None = None
        self._happened_at = -UNSEEN_MS
        self._ended_at: int | None = None  # When this machine's last scheduler ended.
        self._is_edited = False  # An accident has happened since the last start of a scheduler.

    def happened(self, looks_like: BreakCause | None) -> None:
        if looks_like is not None and not self._is_surely_a_stranger():
            self._side.store.obvious = looks_like
        self._looks_like = looks_like or self._looks_like
        self._happened_at, self._is_edited = self._side.pool.world.now, True

    def tree_started(self) -> None:
        store, self._is_edited = self._side.store, False
        if self._side.pool.world.now - self._happened_at < UNSEEN_MS:
            store.obvious = store.obvious or self._looks_like

    def tree_gone(self) -> None:
        self._ended_at = self._side.pool.world.now

    def _is_surely_a_stranger(self) -> bool:
        """Return whether the daemon can know that its scheduler did not make a change now."""
        side, daemon = self._side, self._side.daemon
        if side.store.locked or self._is_edited:
            return False
        if daemon is None or daemon.stopped:
            return self._ended_at is None
        if (daemon.told.started and not daemon.told.stopped) or side.machine.is_frozen:
            return False
        since = max(self._ended_at or 0, daemon.told_end_at, daemon.went_on_at, daemon.booted_at)
        return side.pool.world.now - since > NOTICED_MS


def strike(side: ReplicationSide, accident: Accident) -> None:
    world = side.pool.world
    if world.counters["accidents"] >= MOST or side.switching:
        return
    running = "under a running scheduler" if side.store.locked else "where no scheduler runs"
    history, name = side.pool.referees.history, side.machine.name
    history.before_accident(name)
    before = side.store.live
    world.say(name, accident(side))
    history.after_accident(name, before)
    world.counters["accidents"] += 1
    world.counters[f"accidents {running}"] += 1
    side.writer.noticed()


def emptied(side: ReplicationSide) -> str:
    side.damage.happened(None)
    side.store.written(NOTHING)
    side.store.obvious = BreakCause.VANISHED
    return "its state files are deleted"


def scribbled(side: ReplicationSide) -> str:
    side.damage.happened(None)
    side.writer.write()
    side.pool.referees.contents.strange.add(side.store.live)
    return "somebody writes to its state files"


def gutted(side: ReplicationSide) -> str:
    replace_files(side, NOTHING, BreakCause.VANISHED)
    return "nearly all of its state files are deleted"


def rolled_back(side: ReplicationSide) -> str:
    contents, dice = side.pool.referees.contents, side.pool.world.dice
    replace_files(
        side, contents.older(side.store.live, dice.randint(1, 30)), BreakCause.ROLLED_BACK
    )
    return "a backup is copied over its state files"


def replace_files(side: ReplicationSide, onto: int, looks_like: BreakCause) -> None:
    pool = side.pool
    side.store.written(pool.referees.contents.write(onto, pool.world.now))
    pool.referees.contents.strange.add(side.store.live)
    side.damage.happened(looks_like)


def swapped(side: ReplicationSide) -> str:
    """Mount another disk, and end the daemon, as a real daemon does when its directory changes."""
    side.damage.happened(None)
    side.kill()
    side.store.swap()
    side.store.obvious = None
    return "another disk is mounted at the place of its state"


ALL: tuple[Accident, ...] = (emptied, scribbled, gutted, rolled_back, swapped)
