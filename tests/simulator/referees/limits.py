"""The three documented ways to two schedulers that can occur on a simulated day.

The referees ask here only when they are about to stop a day. The report counts such days.

1. An outdated `disable`: a member is restored from a backup in which it holds a `disable` that the
   pool has ended, and every link to it has been cut since its start. The day ends when this member
   can lead beside the others: from then on the pool has two histories, and nothing is promised.
2. A split by losses, in mode none: a member wins while one lost packet has blocked its stream from
   the other leader for a whole lease, and no third member can tell it of that leader. Both may
   run until `resolve_ms` after the stream carries messages again. The day goes on.
3. A forgotten hold: disks were lost or restored during a hold. Their members and the members that
   missed the start of the hold are a majority. In mode lock, the lock was restored, or no member
   that knew of the hold could use the lock for long enough to write the hold there.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from hadelect.core.effects import Record
from hadelect.core.vocabulary import LOCK, Hold, Name, PoolConfig, Rules

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.init import Init
    from tests.simulator.world.world import World

OUTDATED_DISABLE = "limit: an outdated disable"
SPLIT_BY_LOSSES = "limit: a split by losses"
FORGOTTEN_HOLD = "limit: a forgotten hold"
LIMITS = (OUTDATED_DISABLE, SPLIT_BY_LOSSES, FORGOTTEN_HOLD)
LEASES_TO_WRITE = 3  # A member waits a lease for the last holder of the lock, and then writes.


class LimitReached(Exception):
    """The rest of this day cannot be judged."""


class Limits:
    def __init__(self, world: World) -> None:
        self._world = world
        self._outdated: dict[Name, Hold] = {}  # The ended holds that backups have brought back.
        self._absent: tuple[Name, ...] = ()  # The members that missed the start of the last hold.
        self._forgot: list[Name] = []  # The members that have lost their disks since then.
        # For a daemon that knows of the hold: since when, and until when, it has used the lock.
        self._uses_lock: dict[Daemon, tuple[int, int]] = {}
        self._lock_could_know = False
        # The key is a new leader and a member that it could not hear. The value is the time at
        # which their stream works again.
        self._splits: dict[tuple[Name, Name], int] = {}

    # -- an outdated disable ---------------------------------------------------------------------

    def disk_replaced(
        self, name: Name, backup: Record | None, on_disks: Iterable[PoolConfig | None]
    ) -> None:
        """Note a disk that was restored, or wiped if `backup` is None.

        `on_disks` has the configurations of all members before this change.
        """
        self._outdated.pop(name, None)
        self.forgets_hold(name)
        config = backup.config if backup else None
        hold = config.hold if config else None
        if config is None or hold is None or hold.holder != name or hold.is_pause:
            return
        if any(other and other.id > config.id and other.hold != hold for other in on_disks):
            self._outdated[name] = hold

    def end_day_if_outdated(self, config: PoolConfig | None) -> None:
        """Raise LimitReached if an outdated disable in `config` explains a second leader."""
        world, hold = self._world, config.hold if config else None
        if hold is None or hold != self._outdated.get(hold.holder):
            return
        daemon = world.machines[hold.holder].daemon
        if daemon is not None and self._started_cut_off(daemon):
            world.counters[OUTDATED_DISABLE] = 1
            world.say(hold.holder, f"{OUTDATED_DISABLE}, and it has started cut off")
            raise LimitReached

    def _started_cut_off(self, daemon: Daemon) -> bool:
        network = self._world.network
        others = daemon.rules.others
        return all(network.is_cut_since(daemon.name, other, daemon.booted_at) for other in others)

    # -- a forgotten hold ------------------------------------------------------------------------

    def hold_begins(self, absent: tuple[Name, ...]) -> None:
        self._absent, self._forgot = absent, []
        self._uses_lock, self._lock_could_know = {}, False

    def lock_answered(self, daemon: Daemon, *, works: bool) -> None:
        """Note for how long a member that knows of the hold has used the lock without a break."""
        now, rules = self._world.now, daemon.rules
        since, last = self._uses_lock.pop(daemon, (now, now))
        if works and rules.hold is not None:
            since = since if now - last < rules.lease_ms else now
            self._uses_lock[daemon] = (since, now)
            self._lock_could_know |= now - since > LEASES_TO_WRITE * rules.lease_ms

    def forgets_hold(self, name: Name) -> None:
        self._forgot.append(name)

    def end_day_if_forgotten(self, rules: Rules | None) -> None:
        """Raise LimitReached if `rules` has a hold that the rest of the pool has forgotten."""
        if rules is None or rules.hold is None or not self._forgot:
            return
        if rules.uses_lock:
            in_lock = self._world.files.config()
            lacks_hold = in_lock is None or in_lock.hold != rules.hold
            is_forgotten = LOCK in self._forgot or (lacks_hold and not self._lock_could_know)
        else:
            lacking = {*self._absent, *self._forgot} - {rules.hold.holder}
            is_forgotten = 2 * len(lacking.intersection(rules.voters)) > len(rules.voters)
        if is_forgotten:
            self._world.counters[FORGOTTEN_HOLD] = 1
            self._world.say("", FORGOTTEN_HOLD)
            raise LimitReached

    # -- a split by losses -----------------------------------------------------------------------

    def won(self, daemon: Daemon) -> None:
        """Note the members that this new leader in mode none cannot hear because of packet loss."""
        world, network, name = self._world, self._world.network, daemon.name
        self._splits = {pair: until for pair, until in self._splits.items() if pair[0] != name}
        blocked = network.blocked_for(daemon.rules.lease_ms)
        if not blocked:
            return

        def hears(one: Name, other: Name) -> bool:
            return network.has_joined(one, other) and (other, one) not in blocked

        machines = world.machines.values()
        awake = [machine.name for machine in machines if machine.daemon and not machine.is_frozen]
        heard = network.reach(name, awake, hears)
        for (source, to), until in blocked.items():
            if to == name and source not in heard:
                self._splits[name, source] = until

    def excuses_overlap(self, one: Init, other: Init, resolve_ms: int) -> bool:
        """Return whether a split by packet loss allows both schedulers to run."""
        pairs = ((one.name, other.name), (other.name, one.name))
        ends = [self._splits[pair] for pair in pairs if pair in self._splits]
        if not ends or self._world.now > max(ends) + resolve_ms:
            return False
        self._world.counters[SPLIT_BY_LOSSES] = 1
        return True
