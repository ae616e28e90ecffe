"""This referee judges planned moves.

1. If a replication daemon says that its flush is done, the successor has the last writes.
2. If a scheduler ended by a planned stop and a later one starts without its last writes, these
   writes end up in a saved copy with an alarm, however few seconds they cover. They may stay in the
   old leader's files until then, also on a disk that is no longer mounted. If the old leader could
   not save them, they may stay in a standby's version instead. No alarm is needed if an operator
   replaced the writes, or if the disk that had them was lost.
"""

from typing import TYPE_CHECKING

from hadelect.core.replication.effects import Concern
from hadelect.core.vocabulary import Name
from tests.simulator.referees.exemptions import Exemption, excuse
from tests.simulator.referees.history import History, Leadership
from tests.simulator.world.contents import Content, Contents

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicatedPool, ReplicationSide


class Stop:
    """Whether the leader's machine can remember a planned stop."""

    def __init__(self, side: ReplicationSide) -> None:
        self._side = side
        # This replication daemon has heard of the stop, and remembers it for as long as it lives.
        self._listener = None if side.daemon is None or side.daemon.stopped else side.daemon
        self._write = side.machine.disk.begun  # From this write on, HAD's record has the stop.
        self._had = side.machine.daemon
        self.is_overwritten = False  # A backup has replaced HAD's record.
        self.is_given_up = False  # An operator has let the next scheduler start without state.

    @property
    def is_forgotten(self) -> bool:
        is_written = self._side.machine.disk.last_written.get(self._had, 0) >= self._write
        is_in_memory = self._listener is not None and self._listener.alive
        return not is_in_memory and (self.is_overwritten or not is_written)


class RefereeOfMoves:
    def __init__(
        self, pool: ReplicatedPool, history: History, contents: Contents, dropped: list[Content]
    ) -> None:
        self._pool = pool
        self._world = pool.world
        self._history = history
        self._contents = contents
        self._dropped = dropped
        # The leaderships whose last writes a later scheduler lacks.
        self._owed: list[Leadership] = []
        self._stops: dict[Leadership, Stop] = {}

    # -- flushes ---------------------------------------------------------------------------------

    def flushed(self, name: Name, successor: Name | None) -> None:
        """Check a daemon's claim that the successor, or else any member, has its last writes."""
        pool, mine = self._pool, self._history.present.get(name)
        others = [other for other in pool.members if other != name]
        if not others or pool.stores[name].held is None:
            return
        wanted = [other for other in others if other == successor] or others
        live = pool.stores[name].live
        # If somebody has changed the files since the scheduler ended, either content will do.
        last = [live, mine.content] if mine and mine.has_begun and not mine.tree else [live]
        holders = [other for other in others if any(self._has(other, one) for one in last)]
        if not any(other in holders for other in wanted):
            who = successor or "anybody"
            fault = f"{name} says that its last state is at {who}, it is at {holders}"
            self._world.referees.broken(fault)
        self._world.counters["flushes confirmed"] += 1
        if mine is not None:
            contains = self._contents.contains
            holding = [one for one in others if contains(pool.stores[one].content, last[-1])]
            mine.flushed_to = tuple(holding)

    def _has(self, name: Name, content: Content) -> bool:
        """Return whether the member's version or one of its saved copies contains `content`.

        Another lineage may replace the flushed version before the confirmation arrives.
        """
        store = self._pool.stores[name]
        kept = [store.content, *store.catalog.asides]
        return any(self._contents.contains(one, content) for one in kept)

    def wiped(self, name: Name) -> None:
        for leadership in self._history.begun:
            leadership.flushed_to = tuple([one for one in leadership.flushed_to if one != name])
            if leadership.name == name:
                leadership.ended_as_planned = False

    # -- writes that a planned stop did not hand over --------------------------------------------

    def stops_as_planned(self, leadership: Leadership) -> None:
        leadership.ended_as_planned = leadership.has_run and not leadership.is_destroyed
        self._stops.setdefault(leadership, Stop(self._pool.sides[leadership.name]))

    def record_replaced(self, name: Name) -> None:
        for leadership, stop in self._stops.items():
            stop.is_overwritten |= leadership.name == name

    def scheduler_starts(self, live: Content, *, has_consent: bool) -> None:
        for one in self._history.begun:
            if one.ended_as_planned and one.tree is None and one not in self._owed:
                if self._contents.contains(live, one.content):
                    one.ended_as_planned = False  # The move is complete.
                else:
                    self._owed.append(one)
                    self._stops[one].is_given_up = has_consent and self._contents.is_empty(live)
        self.check_owed()

    def check_owed(self) -> None:
        """Require an alarm for missed writes once they have been replaced."""
        for one in list(self._owed):
            if not one.ended_as_planned or not self._may_alarm_later(one):
                self._owed.remove(one)
                self._check_alarm(one)
                one.ended_as_planned = False

    def _may_alarm_later(self, leadership: Leadership) -> bool:
        store, last = self._pool.stores[leadership.name], leadership.content
        places = [store.live, store.content, *store.unmounted]
        if not store.saved(last):
            places += [other.content for other in self._pool.stores.values()]
        return any(self._contents.contains(one, last) for one in places)

    def _check_alarm(self, leadership: Leadership) -> None:
        contains, last = self._contents.contains, leadership.content
        if not leadership.ended_as_planned or self._contents.is_empty(last):
            return
        if contains(leadership.first, last):
            return  # This scheduler wrote nothing.
        if self._has_alarm(last):
            self._world.counters["planned stops whose last writes raised an alarm"] += 1
            return
        name, stop = leadership.name, self._stops[leadership]
        if self._is_replaced_by_operator(leadership):
            excuse(self._world.counters, Exemption.RESTORED)
        elif stop.is_given_up and any(store.saved(last) for store in self._pool.stores.values()):
            excuse(self._world.counters, Exemption.ACCEPTED_LOSS)
        elif stop.is_forgotten and self._pool.stores[name].saved(last):
            excuse(self._world.counters, Exemption.STOP_FORGOTTEN)
        elif not any(contains(content, last) for content in self._dropped):
            fault = f"{name} stopped as planned, and its last writes ({last}) raise no alarm"
            self._world.referees.broken(fault)

    def _has_alarm(self, content: Content) -> bool:
        return any(Concern.ALARM in store.saved(content) for store in self._pool.stores.values())

    def _is_replaced_by_operator(self, leadership: Leadership) -> bool:
        """If accidents have changed all copies of the operator's files, one must have an alarm."""
        contains, stores = self._contents.contains, self._pool.stores.values()
        return any(
            one.by_operator
            and one.of_time >= leadership.began_at
            and (
                any(contains(it.live, one.content) for it in stores) or self._has_alarm(one.content)
            )
            for one in self._history.replacements
        )
