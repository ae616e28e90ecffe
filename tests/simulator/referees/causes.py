"""The list of recent events that may move the scheduler.

A move without such a cause breaks the promise of stability. Events that hadelect must tolerate are
never listed: up to 5 % packet loss, jitter, a slow disk, short freezes, and any fault of a standby
while a majority remains. Nor is a cut that leaves the leader its majority, or in mode none leaves
all members a path to the leader.
"""

from typing import TYPE_CHECKING

from hadelect.core.vocabulary import LOCK, Name, Role, Rules

if TYPE_CHECKING:
    from tests.simulator.world.world import World

KEPT = 200
PRIMARY_WAITS = "the primary waits"


class Causes:
    def __init__(self, world: World, window_ms: int) -> None:
        self._world = world
        self.window_ms = window_ms  # How long a cause may take to have its effect.
        # The start, the end and the description of each cause.
        self.entries: list[tuple[int, int, str]] = []

    def note(self, what: str, lasts_ms: int = 0) -> None:
        now = self._world.now
        self.entries.append((now, now + lasts_ms, what))
        del self.entries[:-KEPT]

    def forget_past(self) -> None:
        """Forget all causes except a waiting primary, which has yet to take the scheduler back."""
        now = self._world.now
        self.entries = [one for one in self.entries if one[2] == PRIMARY_WAITS and one[1] >= now]

    def recent(self) -> list[str]:
        """Return the causes that may still explain a move now."""
        oldest = self._world.now - self.window_ms
        return [what for _, until, what in self.entries if until >= oldest]

    def happened_to(self, name: Name, what: str, lasts_ms: int = 0) -> None:
        """Note a member's fault as a cause, unless the member is a standby that is not needed."""
        if self.needs(name):
            self.note(f"{name} {what}", lasts_ms)

    def needs(self, name: Name) -> bool:
        """Return whether the loss of this member may move the scheduler."""
        world = self._world
        machine = world.machines[name]
        leaders = world.leaders()
        rules = self._rules(leaders, machine.rules)
        if len(leaders) != 1 or name in leaders or machine.tree is not None:
            return True
        if rules.primary is not None or not rules.counts_votes:
            return rules.primary is not None or bool(world.network.cuts)
        left = [n for n in self._reached_by(leaders[0]) if n != name]
        return not rules.has_majority(left)

    def _rules(self, leaders: list[Name], own: Rules) -> Rules:
        """Return the leader's rules, which have the list of members that is in force."""
        daemon = self._world.machines[leaders[0]].daemon if leaders else None
        return daemon.rules if daemon else own

    def network_changed(self) -> None:
        """Note a cause if the leader lost its majority, or in mode none if the pool is split."""
        world = self._world
        leaders = world.leaders()
        rules = self._rules(leaders, world.machines[world.names[0]].rules)
        if len(leaders) != 1 or rules.primary is not None:
            self.note("the network changes")
        elif rules.counts_votes:
            if not rules.has_majority(self._reached_by(leaders[0])):
                self.note("the leader has lost its majority")
        else:
            # A removed member does not tell its peers who leads.
            daemons = [world.machines[name].daemon for name in world.names]
            living = [daemon.name for daemon in daemons if daemon and daemon.rules.is_voter]
            reach, is_whole = world.network.reach, world.network.is_whole
            reached = reach(living[0], living, is_whole) if living else []
            if any(name not in reached for name in living):
                self.note("the network is parted")

    def _reached_by(self, leader: Name) -> list[Name]:
        """Return the voters that support the leader, including the leader and the lock.

        Such a member runs, can write, follows the leader and has a working link to it. Its promise
        must also be on its disk. A member that may not vote yet acknowledges without a promise.
        """
        world = self._world
        return [LOCK] + [
            name
            for name in world.names
            if (daemon := world.machines[name].daemon) is not None
            and not daemon.stopped
            and daemon.state.role is not Role.PRE
            and not (daemon.state.fitness.store or daemon.state.ending)
            and daemon.state.leader == leader
            and daemon.state.durable >= daemon.state.promise_serial
            and daemon.now() >= daemon.state.embargo_until
            and (name == leader or not world.network.is_cut(leader, name))
        ]
