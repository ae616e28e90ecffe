"""A day on which units and machines are only stopped cleanly and started, in any order and pace.

The scheduler needs longer than a lease to save its state. Nobody consents to a loss. The referee
knows no exemption on such a day:

1. Every scheduler starts with all writes of the one before it.
2. No scheduler is killed.
3. When all machines are back, a scheduler starts.
"""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from hadelect.core.events import Shutdown
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Millis, Name, Rules
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_faults import ReplicaFaults, draw_replica_faults
from tests.simulator.days.verdict_day import draw_tried_pool
from tests.simulator.world.supervisor import STOP_TIMEOUT_MS

if TYPE_CHECKING:
    from tests.simulator.world.world import World

LOOK_MS = 10
# The longest pauses between two events. The last one is above the default REPLICATION_MAX_LAG.
GAPS_MS = (0, 0, 20, 20, 500, 500, 4000, 4000, 4000, 20_000, 20_000, 60_000)
LONG_GAP_MS = 330_000


def draw_orderly_pool(dice: Random) -> tuple[tuple[Rules, ...], Faults]:
    rules, faults = draw_tried_pool(dice)
    longest = dice.choice((50, STOP_TIMEOUT_MS - 500))
    return rules, replace(faults, quit_ms=(longest // 2, longest))


def draw_orderly_replication(dice: Random) -> ReplicaFaults:
    faults = draw_replica_faults(dice, kindly=True)
    return replace(faults, max_lag_ms=Millis(300_000), write_ms=(100, 1500), unsynced=0.0)


class OrderlyDay:
    def __init__(self, world: World, dice: Random) -> None:
        assert world.replicas is not None
        self.world = world
        self.pool = world.replicas
        self.dice = dice
        self._busy: set[Name] = set()  # These machines are still carrying out an order.
        self.pool.referees.starts.is_day_orderly = True

    def stop_and_start_at_random(self) -> None:
        orders = (self.shut_down, self.boot, self.boot, self.restart_had, self.stop_replication)
        for _ in range(self.dice.randint(3, 10)):
            self.dice.choice(orders)(self.dice.choice(self.world.names))
            self._pause()

    def stop_and_boot_all(self) -> None:
        for order in (self.shut_down, self.boot):
            is_at_once = self.dice.random() < 1 / 3
            for name in self.dice.sample(self.world.names, len(self.world.names)):
                self._finish(name)
                order(name)
                self.world.run_for(self.dice.randint(0, 5)) if is_at_once else self._pause()
        self.world.counters["orderly stops of the whole pool"] += 1

    def stop_all_during_a_start(self) -> None:
        """Aim at the milliseconds between a new leader's state mark and its start."""
        world = self.world
        self.restart_had(world.leaders()[0])
        for _ in range(2 * STOP_TIMEOUT_MS):
            world.run_for(1)
            if starting := [name for name in world.leaders() if self._awaits_mark(name)]:
                self._finish(starting[0])
                self.shut_down(starting[0])
                world.counters["orderly stops between a mark and its start"] += 1
                break
        for name in self.dice.sample(world.names, len(world.names)):
            self._finish(name)
            self.shut_down(name)
        world.run_for(self.dice.choice((4000, LONG_GAP_MS)))

    def _awaits_mark(self, name: Name) -> bool:
        daemon = self.world.machines[name].daemon
        return daemon is not None and daemon.state.gate.awaits_mark

    def boot_all(self) -> None:
        for name in self.world.names:
            self._finish(name)
            self.boot(name)

    # -- what an administrator types -------------------------------------------------------------

    def boot(self, name: Name) -> None:
        """Switch the machine on, or start its units."""
        if name not in self._busy:
            self.world.machines[name].power_on()
            self.world.machines[name].start_service()
            if side := self.pool.sides.get(name):
                side.start_soon()

    def shut_down(self, name: Name) -> None:
        off = partial(self._after, name, 50, self.world.machines[name].power_off)
        self._begin(name, partial(self._stop_had, name, partial(self._stop_copying, name, off)))

    def restart_had(self, name: Name) -> None:
        start = partial(self._after, name, 50, self.world.machines[name].start_service)
        self._begin(name, partial(self._stop_had, name, start))

    def stop_replication(self, name: Name) -> None:
        self._begin(name, partial(self._stop_copying, name, partial(self._busy.remove, name)))

    # -- what systemd does -----------------------------------------------------------------------

    def _begin(self, name: Name, order: Callable[[], None]) -> None:
        if name not in self._busy and self.world.machines[name].up:
            self._busy.add(name)
            order()

    def _stop_had(self, name: Name, then: Callable[[], None]) -> None:
        machine = self.world.machines[name]
        if machine.supervisor is None:
            then()
            return
        if machine.daemon is not None and not machine.daemon.state.ending:
            machine.command(Shutdown("SIGTERM"))
        self.world.at(self.world.now + LOOK_MS, self._stop_had, name, then)

    def _stop_copying(self, name: Name, then: Callable[[], None]) -> None:
        """The replication daemon stays while its head node hands over."""
        side = self.pool.sides.get(name)
        if side and side.daemon and side.daemon.told.leaving and side.machine.daemon:
            self.world.at(self.world.now + LOOK_MS, self._stop_copying, name, then)
            return
        if side is not None:
            side.stop()
        then()

    def _after(self, name: Name, length_ms: int, last_step: Callable[[], None]) -> None:
        self.world.at(self.world.now + length_ms, self._end_order, name, last_step)

    def _end_order(self, name: Name, last_step: Callable[[], None]) -> None:
        last_step()
        self._busy.remove(name)

    def _finish(self, name: Name) -> None:
        until = self.world.now + 10 * STOP_TIMEOUT_MS + 2 * self.pool.faults.flush_ms
        while name in self._busy:
            if self.world.now > until:
                self.world.referees.broken(f"the stop of {name} does not end")
            self.world.run_for(LOOK_MS)

    def _pause(self) -> None:
        is_long = self.dice.random() < 0.02
        self.world.run_for(
            LONG_GAP_MS if is_long else self.dice.randint(0, self.dice.choice(GAPS_MS))
        )
