"""A simulation of replication/daemon/file_work.py, which does one piece of work at a time.

1. Each piece is answered exactly once, to the process that asked for it.
2. If that process dies, the piece is either completed or not done at all.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hadelect.core.replication import effects, events
from hadelect.core.replication.events import WorkFailure
from hadelect.core.replication.versions import as_break, continued
from hadelect.core.vocabulary import Millis
from tests.simulator.days.faults import Range
from tests.simulator.world.replica_store import Kept, LineageOf, Trouble

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicationDaemon

IDLE_MS = 15_000  # A transfer fails after this much silence.
LOOK_MS = 20  # How often a transfer checks whether its peer still sends.

type Finish = Callable[[], events.Event]


class Files:
    """The work of one replication daemon process."""

    def __init__(self, daemon: ReplicationDaemon) -> None:
        self._daemon = daemon
        self._world = daemon.world
        self._side = daemon.side
        self._store = daemon.side.store
        self._under_way: tuple[effects.Work, Finish] | None = None
        self._breakable = False

    def begin(self, effect: effects.Work) -> None:
        if self._under_way is not None:
            self._world.referees.broken(f"{self._daemon.name} works on two things at once")
        faults = self._side.faults
        self._breakable = False
        self._world.counters[f"work: {type(effect).__name__.lower()}"] += 1
        if isinstance(effect, effects.Scan | effects.Snapshot):
            self._daemon.notice.take()
        match effect:
            case effects.Scan():
                self._finish_after(effect, self._draw(faults.look_ms), lambda: self._look(effect))
            case effects.OpenTerm():
                self._finish_after(effect, 1, lambda: self._mark(effect))
            case effects.Snapshot():
                self._snapshot(effect)
            case effects.Fetch():
                self._fetch(effect)
            case effects.Install():
                is_late = self._daemon.notice.unseen > 0
                self._switch(effect, lambda: self._install(effect, is_late=is_late))
            case effects.Restore():
                self._switch(effect, lambda: self._restore(effect))

    def cancel(self, effect: effects.Cancel) -> None:
        if self._breakable and self._under_way and self._under_way[0].id == effect.id:
            self._breakable = False
            self._finish_after(
                self._under_way[0], 0, lambda: _fail(WorkFailure.CANCELLED, "cancelled")
            )

    def died(self) -> None:
        """Complete or drop the present work at random, because the daemon has died."""
        if self._under_way is not None:
            _, finish = self._under_way
            self._under_way = None
            if self._world.dice.random() < 0.5 and not self._breakable:
                try:
                    finish()
                except Trouble:
                    self._world.counters["work that failed as its process died"] += 1
        self._side.switching = False

    # -- timing and results ----------------------------------------------------------------------

    def _draw(self, length: Range) -> int:
        return self._world.dice.randint(*length)

    def _finish_after(self, effect: effects.Work, length_ms: int, finish: Finish) -> None:
        self._under_way = (effect, finish)
        self._daemon.later(length_ms, self._ends, effect, finish)

    def _ends(self, effect: effects.Work, finish: Finish) -> None:
        if self._under_way != (effect, finish):
            return
        self._under_way = None
        try:
            event = finish()
        except Trouble as trouble:
            self._world.counters[f"work that failed: {trouble.failure.value}"] += 1
            event = events.Failed(effect.id, trouble.failure, str(trouble))
        self._daemon.feed(event)

    # -- pieces ----------------------------------------------------------------------------------

    def _look(self, effect: effects.Scan) -> events.Event:
        store = self._store
        dirty, missing = store.look()
        if not dirty:
            store.catalog.directory = store.directory
        changed = Millis(self._world.now - store.changed_at)
        contents = self._side.pool.referees.contents
        is_intact = store.live not in contents.crash_images and not self._side.faults.shortens_files
        is_first = store.held is None and not contents.is_empty(store.live)
        digest = str(store.live) if is_first else ""
        elsewhere = store.is_elsewhere
        return events.Scanned(
            effect.id, dirty, missing, store.locked, elsewhere, changed, is_intact, digest
        )

    def _mark(self, effect: effects.OpenTerm) -> events.Event:
        return events.TermOpened(effect.id, self._store.mark(self._next(effect)))

    def _snapshot(self, effect: effects.Snapshot) -> None:
        """Begin a snapshot, which reads the live files at one random instant."""
        length = self._draw(self._side.faults.snapshot_ms)
        read_at = self._world.dice.randint(0, length)
        self._under_way = (effect, lambda: _fail(WorkFailure.CANCELLED, "cancelled"))
        self._daemon.later(read_at, self._read, effect, length - read_at, length)

    def _read(self, effect: effects.Snapshot, rest_ms: int, length_ms: int) -> None:
        content, in_use = self._store.live, self._store.locked

        def finish() -> events.Event:
            if not effect.full:
                self._daemon.notice.cost(length_ms)
            writes = self._side.writer.writes
            if writes and self._world.dice.random() < self._side.faults.unstable:
                return _fail(WorkFailure.UNSTABLE, "the files change faster than they can be read")
            taken, saved = self._store.snapshot(content, self._next(effect), effect)
            return events.Snapped(effect.id, taken, in_use, saved)

        self._finish_after(effect, rest_ms, finish)

    # -- transfers -------------------------------------------------------------------------------

    def _fetch(self, effect: effects.Fetch) -> None:
        self._store.catalog.received = None  # A store has only one received version.
        length = self._draw(self._side.faults.transfer_ms)
        begun = self._world.now
        self._breakable = True
        self._under_way = (effect, lambda: _fail(WorkFailure.CANCELLED, "cancelled"))
        life = self._side.pool.daemon_of(effect.source)
        self._daemon.later(
            min(length, LOOK_MS), self._continue_fetch, effect, life, (begun, length, 0)
        )

    def _continue_fetch(
        self, effect: effects.Fetch, life: ReplicationDaemon | None, at: tuple[int, int, int]
    ) -> None:
        begun, length, idle = at
        if self._under_way is None or self._under_way[0] != effect or not self._breakable:
            return
        gap = max(1, min(LOOK_MS, length // 4))
        cut = self._world.network.is_cut(self._daemon.name, effect.source)
        if life is None or (not life.alive and not cut) or idle >= IDLE_MS:
            words = f"{effect.source} does not answer"
            self._finish_after(effect, 1, lambda: _fail(WorkFailure.PEER, words))
        elif cut or life.stopped or not life.alive:
            self._daemon.later(
                gap, self._continue_fetch, effect, life, (begun, length + gap, idle + gap)
            )
        elif self._world.now - begun < length:
            self._daemon.later(gap, self._continue_fetch, effect, life, (begun, length, 0))
        else:
            self._breakable = False
            self._finish_after(effect, 1, lambda: self._fetched(effect))

    def _fetched(self, effect: effects.Fetch) -> events.Event:
        if self._world.dice.random() < self._side.faults.transfer_fails:
            return _fail(WorkFailure.PEER, f"what {effect.source} sent is refused: wrong digest")
        kept = self._side.pool.stores[effect.source].serves(effect.lineage.version)
        self._store.receive(Kept(effect.lineage, kept.content))
        return events.Fetched(effect.id)

    # -- the switch ------------------------------------------------------------------------------

    def _switch(self, effect: effects.Install | effects.Restore, finish: Finish) -> None:
        if self._store.locked:
            self._finish_after(effect, 1, lambda: _fail(WorkFailure.LOCKED, "a scheduler runs"))
            return
        self._side.switching = True
        self._daemon.notice.take()

        def switched() -> events.Event:
            self._side.switching = False
            return finish()

        self._finish_after(effect, self._draw(self._side.faults.switch_ms), switched)

    def _install(self, effect: effects.Install, *, is_late: bool) -> events.Event:
        return events.Installed(effect.id, self._store.install(effect, is_late=is_late))

    def _restore(self, effect: effects.Restore) -> events.Event:
        lineage, saved = self._store.restore(effect, self._next(effect))
        return events.Restored(effect.id, lineage, saved)

    def _next(self, effect: effects.OpenTerm | effects.Snapshot | effects.Restore) -> LineageOf:
        number = self._store.catalog.number
        return lambda digest, gap: as_break(
            continued(effect.onto, effect.term, digest, number, effect.origin), gap
        )


def _fail(failure: WorkFailure, because: str) -> events.Event:
    raise Trouble(failure, because)
