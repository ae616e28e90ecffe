"""The scheduler, as far as replication knows it: it writes to its state now and then."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.simulator.world.init import Init
    from tests.simulator.world.replication import ReplicationSide

UNSYNCED_MS = 30_000  # How long a write may stay only in memory.


class Writer:
    def __init__(self, side: ReplicationSide) -> None:
        self._side = side
        self.wrote_at = -UNSYNCED_MS

    @property
    def writes(self) -> bool:
        """Whether a running scheduler writes at present."""
        return bool(self._side.faults.write_ms[1]) and not self._side.pool.quiet

    def tree_started(self, init: Init) -> None:
        self._wait(init)

    def _wait(self, init: Init) -> None:
        low, high = self._side.faults.write_ms
        world = self._side.pool.world
        world.at(world.now + world.dice.randint(low, max(low, high, 1)), self._write, init)

    def _write(self, init: Init) -> None:
        if init.gone or init.killed:
            return
        if self.writes and not init.hung:
            self.write()
            self.wrote_at = self._side.pool.world.now
        self._wait(init)

    def write(self) -> None:
        """Write once to the live files, as the scheduler or as another program."""
        side = self._side
        pool = side.pool
        store = side.store
        store.written(pool.referees.contents.write(store.live, pool.world.now))
        pool.world.counters["writes to the state"] += 1
        self.noticed()

    def empty(self) -> None:
        """Delete all live files."""
        self._side.store.written(0)
        self.noticed()

    def power_lost(self) -> None:
        """Damage the scheduler's recent files at random. Installed files are always synced."""
        side, world = self._side, self._side.pool.world
        store, contents = side.store, side.pool.referees.contents
        recent = world.now - self.wrote_at < UNSYNCED_MS and self.wrote_at >= store.switched_at
        if recent and store.live and world.dice.random() < side.faults.unsynced:
            world.say(side.machine.name, "the power cut empties some of its state files")
            world.counters["crash images"] += 1
            side.pool.referees.history.before_accident(side.machine.name)
            image = contents.write(0, store.changed_at)
            contents.crash_images[image], store.live = store.live, image
            side.pool.referees.history.edited(side.machine.name, image)
        self.wrote_at = -UNSYNCED_MS

    def noticed(self) -> None:
        daemon = self._side.daemon
        if daemon is not None:
            daemon.notice.written()
