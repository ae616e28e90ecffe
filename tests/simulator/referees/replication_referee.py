"""The simulated world reports here, and this file passes each event on to the referees.

The referees of replication never look into a daemon, or into the records that a daemon stores for
itself. They see the world: files, versions, saved copies, schedulers, links, disks and commands.
They also hear what the product says: messages, reports, answers and log events.

`history.py` knows what really happened, and `evidence.py` knows who could know of it.
`starts_referee.py`, `copies_referee.py` and `moves_referee.py` judge. `exemptions.py`
lists the cases that these referees excuse.
"""

from typing import TYPE_CHECKING

from hadelect.core.effects import Run
from hadelect.core.replication.effects import ActionDone, Emit, Matter, Restore
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import PLANNED, ActionKind, Name, Term
from tests.simulator.referees.copies_referee import RefereeOfCopies
from tests.simulator.referees.evidence import Evidence
from tests.simulator.referees.history import History, Leadership
from tests.simulator.referees.moves_referee import RefereeOfMoves
from tests.simulator.referees.starts_referee import NextStart, RefereeOfStarts
from tests.simulator.world.contents import Content, Contents

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.init import Init
    from tests.simulator.world.machine import SimulatedMachine
    from tests.simulator.world.replica_store import Kept
    from tests.simulator.world.replication import ReplicatedPool, ReplicationDaemon


class ReplicaReferees:
    def __init__(self, pool: ReplicatedPool) -> None:
        self.pool = pool
        self.contents = contents = Contents()
        self.history = history = History(pool, contents)
        self.evidence = Evidence(pool, history, contents)
        self.starts = RefereeOfStarts(pool, history, self.evidence, contents)
        self.copies = RefereeOfCopies(pool, history, contents)
        self.moves = RefereeOfMoves(pool, history, contents, self.copies.dropped)

    # -- the store -------------------------------------------------------------------------------

    def taken(self, name: Name, kept: Kept) -> None:
        """Note that the member has made a new version."""
        self.copies.taken(name, kept)
        self.moves.check_owed()

    def restored(self, name: Name, kept: Kept) -> None:
        """Note that the member has made a new version because an operator asked for it."""
        self.history.restored(name, kept.content)
        self.taken(name, kept)

    def held_replaced(self, name: Name, new: Kept) -> None:
        """Note that the member is about to hold `new` instead of its present version."""
        store = self.pool.stores[name]
        self.copies.held_replaced(name, new)
        if new == store.catalog.received:
            if new != store.catalog.held:  # Otherwise this is only a repair.
                self.history.became_a_copy(name)
        elif not self.contents.contains(new.content, store.content):
            if not self.starts.next[name].has_consent:
                self.copies.check_repaired(name, new)
            self.history.edited(name, new.content)

    def replaced(self, machine: SimulatedMachine, old: Content) -> None:
        """Note that the live files were switched from `old` to the held version."""
        self.copies.live_replaced(machine.name, old)
        # After a restore, `restored` makes this check.
        if not isinstance(self.pool.sides[machine.name].work, Restore):
            self.moves.check_owed()

    # -- disks -----------------------------------------------------------------------------------

    def record_replaced(self, name: Name) -> None:
        """Note that HAD's state directory is empty or a backup now."""
        self.history.terms_forgotten(name)
        self.evidence.disk_replaced(name)
        self.moves.record_replaced(name)

    def store_wiped(self, name: Name) -> None:
        self.history.wiped(name)
        self.moves.wiped(name)
        self.starts.next[name] = NextStart()

    # -- what the product says -------------------------------------------------------------------

    def reported(self, name: Name, replica: Replica) -> None:
        self.starts.said[name] = replica

    def emitted(self, daemon: ReplicationDaemon, told: Emit) -> None:
        if told.matter is Matter.LOSS:
            daemon.told_loss_at = self.pool.world.now
            self.starts.next[daemon.name].has_told_loss = True

    def asked(self, name: Name, run: Run) -> None:
        """Note a request of HAD to its replication daemon."""
        if run.action is ActionKind.FLUSH_STATE and run.cause in PLANNED:
            self.left_as_planned(name, run.term)

    def left_as_planned(self, name: Name, term: Term) -> None:
        self.moves.stops_as_planned(self.history.leadership(name, term))

    def action_done(self, daemon: ReplicationDaemon, done: ActionDone) -> None:
        run = daemon.side.client.asked(done.id)
        if run is not None and run.action is ActionKind.FLUSH_STATE and done.ok:
            self.moves.flushed(daemon.name, run.new)

    # -- starts ----------------------------------------------------------------------------------

    def start_asked(self, had: Daemon, term: Term) -> None:
        self.evidence.leads(had, self.history.start_asked(had.name, term))

    def start_announced(self, name: Name) -> None:
        """Note that the replication daemon hears of a start.

        The start may still fail. But this daemon's versions are the pool's state from now on, so
        any write that these versions lack is lost.
        """
        mine = self.history.present.get(name)
        if mine is None or mine.has_begun:
            return
        if not any(one.began_at > mine.asked_at for one in self.history.begun):
            self._start(mine, self.pool.stores[name].starts_on, None)

    def tree_gone(self, init: Init) -> None:
        if self.starts.is_day_orderly and init.killed:
            self.pool.world.referees.broken(f"a clean stop has killed the scheduler on {init.name}")
        self.history.tree_gone(init)

    def tree_started(self, init: Init) -> None:
        live = self.pool.stores[init.name].live
        self._start(self.history.leadership(init.name, init.term), live, init)
        has_consent = self.starts.next[init.name].has_consent
        self.starts.next[init.name] = NextStart()
        self.moves.scheduler_starts(live, has_consent=has_consent)

    def _start(self, mine: Leadership, live: Content, tree: Init | None) -> None:
        self.starts.judge(mine, live)
        if tree is not None:
            self.starts.scheduler_runs(mine)
        self.history.starts(mine, live, tree)
