"""A second machine with a witness's name, as when two login nodes boot the same image.

1. Each member has one stream for that name, and it leads to either machine. The other machine calls
   now and then, and is refused.
2. A split may put one machine on each side. That is the hardest case: each side needs that vote.
3. A member is connected to the twin only after it has stored which machine has the witness's vote.
   Until then, the member could not tell the two apart. The manual states this limit.
"""

from itertools import permutations
from typing import TYPE_CHECKING

from hadelect.core.events import PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Name
from tests.simulator.world.machine import SimulatedMachine

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon

TWINS, TWIN_SPLITS = "twins", "splits between twins"
CALL_MS = 1000


class Twin:
    def __init__(self, original: SimulatedMachine) -> None:
        world = self.world = original.world
        self.name = original.name
        self.original = original
        self.machine = SimulatedMachine(
            world, replace(original.rules, machine=f"{original.rules.machine}b")
        )
        self._side: list[Name] | None = None  # In a split: the members that reach only the twin.
        world.network.twin = self
        world.counters[TWINS] += 1
        world.say(self.name, f"has a twin: machine {self.machine.rules.machine}")
        self.machine.power_on()
        world.at(world.now + CALL_MS, self._call)

    def answering(self, peer: Name) -> Daemon | None:
        """Return the daemon that this peer gets when it dials the name."""
        daemons = [one.daemon for one in self._in_reach(peer) if one.daemon]
        theirs = self.world.machines[peer].daemon
        if theirs is None or self.name not in dict(theirs.rules.machines):
            daemons = [one for one in daemons if one.machine is self.original]
        return self.world.dice.choice(daemons) if daemons else None

    def _in_reach(self, peer: Name) -> list[SimulatedMachine]:
        if self._side is None:
            return [self.original, self.machine]
        return [self.machine if peer in self._side else self.original]

    def _call(self) -> None:
        world = self.world
        for name, machine in world.machines.items():
            if name == self.name or machine.daemon is None:
                continue
            world.network.dial(name, self.name)
            if world.network.is_open(name, self.name):
                self._refuse_other(machine.daemon)
        if self.machine.up:
            world.at(world.now + CALL_MS, self._call)

    def _refuse_other(self, peer: Daemon) -> None:
        for one in self._in_reach(peer.name):
            other = one.daemon
            if other and not other.stopped and not self.world.network.is_end(other, peer.name):
                why = f"two HADs run under the name {self.name}"
                peer.run(peer.feed, PeerRefused(self.name, why, other.hello(), is_twin=True))
                refusal = replace(peer.hello(), double=True)
                other.run(other.feed, PeerRefused(peer.name, why, refusal))

    def split(self, side: list[Name]) -> None:
        """These members reach only each other and the twin, until the links heal."""
        world, self._side = self.world, side
        world.counters[TWIN_SPLITS] += 1
        others = [name for name in world.names if name != self.name]
        world.cut([(a, b) for a, b in permutations(others, 2) if (a in side) != (b in side)])
        world.say(self.name, f"only its twin answers {' '.join(side)}")
        for name in others:
            daemon = self._in_reach(name)[0].daemon
            if daemon is None or not world.network.is_end(daemon, name):
                world.network.leave(name, self.name)

    def heal(self) -> None:
        self._side = None
