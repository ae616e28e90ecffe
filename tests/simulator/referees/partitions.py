"""Which members can learn of each other. In mode none, this decides if two schedulers may run.

1. No path connects the two members, not even through others. The overlap may last until
   `resolve_ms` after the split has healed.
2. A frozen daemon relays nothing and accepts no connection. Members that need it to learn of each
   other are treated as split until a connection finds both ends running. This excuses no overlap
   whose start was ordered after the first messages had arrived.
3. Only their direct link is cut, so other members must relay the news. The overlap may last for
   `resolve_ms` in all, and this excuse ends when the link heals.
4. The network is very slow or lossy. The overlap may last BAD_NETWORK_MS longer.
"""

from typing import TYPE_CHECKING

from hadelect.core.vocabulary import Name
from tests.simulator.referees.exemptions import BAD_NETWORK_MS, Exemption, excuse
from tests.simulator.world.network import HANDSHAKE, RETRANSMIT_MS

if TYPE_CHECKING:
    from tests.simulator.world.init import Init
    from tests.simulator.world.world import World

type Pair = tuple[Name, Name]

NEVER = -(10**9)


class EndTimes:
    """When each pair's separation ended, or None while it lasts."""

    def __init__(self) -> None:
        self._over: dict[Pair, int | None] = {}

    def note(self, pair: Pair, now: int, *, holds: bool) -> None:
        if holds:
            self._over[pair] = None
        elif self._over.get(pair, NEVER) is None:
            self._over[pair] = now

    def over(self, pair: Pair) -> int | None:
        return self._over.get(pair, NEVER)


class Partitions:
    def __init__(self, world: World) -> None:
        self._world = world
        self._apart = EndTimes()
        self._ungreeted = EndTimes()
        self._bad_until = NEVER  # When a very slow or lossy network was healed.
        self._counted: list[tuple[Init, Init, Exemption]] = []

    def note(self) -> None:
        """Update all pairs after any change of the links or the processes."""
        world, network = self._world, self._world.network
        daemons = {name: world.machines[name].daemon for name in world.names}
        # A removed member does not tell its peers who leads.
        living = [name for name, daemon in daemons.items() if daemon and daemon.rules.is_voter]
        awake = [name for name in living if not world.machines[name].is_frozen]
        for one in world.names:
            linked = network.reach(one, living, network.is_whole)
            greeted = network.reach(one, awake, network.has_joined)
            for other in world.names:
                if one < other:
                    pair, now = (one, other), world.now
                    self._apart.note(pair, now, holds=other not in linked)
                    is_frozen = any(world.machines[name].is_frozen for name in pair)
                    goes_on = is_frozen and self._ungreeted.over(pair) is None
                    self._ungreeted.note(pair, now, holds=goes_on or other not in greeted)

    def network_faults_end(self) -> None:
        self._bad_until = self._world.now if self._world.faults.harsh else self._bad_until

    def excuses_overlap(self, one: Init, other: Init, resolve_ms: int) -> bool:
        """Return whether the two members could not learn of each other until `resolve_ms` ago."""
        for exemption, until in self._separations(one, other):
            if until is None or self._world.now <= until + resolve_ms:
                if exemption and (one, other, exemption) not in self._counted:
                    self._counted.append((one, other, exemption))
                    excuse(self._world.counters, exemption)
                return True
        return False

    def _separations(self, one: Init, other: Init) -> list[tuple[Exemption | None, int | None]]:
        """Return each reason that has separated the two members, with its end if it is over."""
        pair = (one.name, other.name) if one.name < other.name else (other.name, one.name)
        world, began = self._world, max(one.since, other.since)
        apart, ungreeted = self._apart.over(pair), self._ungreeted.over(pair)
        found: list[tuple[Exemption | None, int | None]] = [(None, apart)]
        if ungreeted is None or ungreeted + self._news_ms() >= began:
            found.append((Exemption.SPLIT_BY_FROZEN_RELAY, ungreeted))
        if world.network.is_cut(*pair):
            found.append((Exemption.SPLIT_BY_CUT_LINK, began))
        longest = max(began, apart or NEVER, ungreeted or NEVER) + BAD_NETWORK_MS
        bad_until = world.now if world.faults.harsh else self._bad_until
        return [*found, (Exemption.SPLIT_ON_BAD_NETWORK, min(longest, bad_until))]

    def _news_ms(self) -> int:
        """Return for how long after a heal a scheduler may start without news of its rival."""
        faults = self._world.faults
        first_message = max(2 * RETRANSMIT_MS, (HANDSHAKE + 1) * faults.delay_ms[1])
        return first_message + faults.pipe_ms[1] + faults.exec_ms[1]
