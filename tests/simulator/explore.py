"""Every order of events in a small pool, to a depth: `make explore`.

Where the swarm throws dice, this tries everything: each message under way may be delivered next or
never, each member may be woken or left asleep, time may pass, a daemon may crash and start again, a
machine may lose its disk, and an operator may change the members or pause the pool.
The real core of three voters runs in mode majority; after every event the laws are judged: never
two schedulers, never two leaders of one term, core/invariants.py.

What is reduced, and why nothing is lost by it:
1. A lost message is one that is never delivered; a paused member is one that is given nothing.
2. A newer Alive to a peer replaces an older one, as on the wire; so does a newer question or claim.
3. Disk and supervisor answer within the step: what waits for them is the swarm's matter, as are
   death notices (a crash gives none: the hardest case). Reports between standbys are lost.
4. Two states that are equal are one, in whatever order they came about. Time passes to the next
   instant at which anybody wants anything; that of all machines is one (drift is the swarm's).
5. It begins where it is dangerous: with a leader that all follow; with one that is backed by one
   voter only while the other member already asks for its place; with that voter restarted; and
   with a change of the members that has reached one disk.
"""

import argparse
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

from hadelect.core.events import ChangePool, HoldPool
from hadelect.core.frozen import frozen_struct
from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.messages import OffersConfig, PreVote
from hadelect.core.state import Phase, State
from hadelect.core.vocabulary import Arbitration, Hold, Role, Rules
from tests.core.invariants import broken
from tests.simulator.small_pool import Node, SmallPool, start
from tests.simulator.world import REAL_CORE, Core, pool_of

POOLS = {"3 members": (3, 0), "2 members and a witness": (2, 1)}
TIMING = {"heartbeat_ms": 200, "lease_ms": 800, "margin_ms": 30, "round_ms": 100, "stagger_ms": 30}
CRASHES, WIPES, ORDERS = 2, 1, 1  # On one path.
FRONTIER = 250_000  # Nodes of one depth that are gone on from: of more, so many at random.
STARTS_AFTER = 400  # Rounds of the fair schedule within which a pool must have settled.


class Unsettled(Exception):
    """Not even when everything is delivered and woken in order."""


@frozen_struct
class Found:
    """What a search saw; `violation` names the law and the path to it."""

    pool: str
    states: int
    transitions: int
    depth: int  # All orders of so many events were tried.
    deepest: int  # Orders of so many were, each from a part of what had been found.
    seconds: float
    violation: str = ""

    def __str__(self) -> str:
        rate = self.transitions / max(self.seconds, 0.001)
        verdict = self.violation or "no law broken"
        return (
            f"{self.pool}: {self.states} states, {self.transitions} transitions, whole to depth"
            f" {self.depth}, in part to {self.deepest}, {self.seconds:.0f} s,"
            f" {rate:.0f} transitions/s: {verdict}"
        )


class Sample:
    """Of all nodes that are added FRONTIER, each with the same chance."""

    def __init__(self, dice: random.Random) -> None:
        self.nodes: list[Node] = []
        self.added = 0
        self._dice = dice

    def add(self, node: Node) -> None:
        self.added += 1
        if len(self.nodes) < FRONTIER:
            self.nodes.append(node)
        elif (place := self._dice.randrange(self.added)) < FRONTIER:
            self.nodes[place] = node


def search(pool: str, depth: int, seconds: float, core: Core = REAL_CORE) -> Found:
    """Breadth first, until `depth` or the time is over; from a sample once memory is."""
    began = time.monotonic()
    size, witnesses = POOLS[pool]
    small = SmallPool(pool_of(size, witnesses, Arbitration.MAJORITY, **TIMING), core)
    try:
        frontier = list(starts(small))
    except Unsettled as unsettled:
        return Found(pool, 0, 0, 0, 0, time.monotonic() - began, str(unsettled))
    came: dict[int, tuple[int, str]] = {hash(node): (0, "start") for node in frontier}
    dice = random.Random(pool)
    transitions = reached = whole = 0
    law = ""
    while frontier and reached < depth and not law:
        deeper = Sample(dice)
        for before, action, node in steps(small, frontier, began + seconds):
            transitions += 1
            key = hash(node)
            if key not in came:
                came[key] = (hash(before), action)
                deeper.add(node)
                if law := broken_invariant(small.rules, node):
                    law += f" after {reached + 1} events: {' > '.join(path_to(key, came))}"
                    break
        if law or time.monotonic() - began > seconds:
            break
        whole += whole == reached and len(frontier) < FRONTIER
        reached += 1
        frontier = deeper.nodes
    return Found(pool, len(came), transitions, whole, reached, time.monotonic() - began, law)


def steps(small: SmallPool, nodes: list[Node], until: float) -> Iterator[tuple[Node, str, Node]]:
    """All that may happen next to any of them, while there is time."""
    for node in nodes:
        for action, after in successors(small, node):
            yield node, action, after
        if time.monotonic() > until:
            return


def path_to(key: int, came: dict[int, tuple[int, str]]) -> list[str]:
    path: list[str] = []
    while key:
        key, action = came[key]
        path.append(action)
    return path[::-1]


# --- what may happen next ---


def successors(small: SmallPool, node: Node) -> Iterator[tuple[str, Node]]:
    for parcel in dict.fromkeys(node.flying):
        if node.members[small.place(parcel.to)].state is not None:
            yield f"{parcel}", small.deliver(node, parcel)
    for place, member in enumerate(node.members):
        name = small.rules[place].me
        if member.state is None:
            yield f"{name} starts", small.boot(node, place)
            continue
        if small.wakes(place, member.state) <= node.now:
            yield f"{name} wakes", small.tick(node, place)
        if node.crashes < CRASHES:
            yield f"{name} crashes", small.crash(node, place)
        if node.wipes < WIPES:
            yield f"{name} loses its disk", small.wipe(node, place)
        if node.orders < ORDERS and member.state.leading:
            yield from changes(small, node, place)
    if (later := small.next_instant(node)) is not None:
        yield f"{later - node.now} ms pass", small.pass_until(node, later)


def changes(small: SmallPool, node: Node, place: int) -> Iterator[tuple[str, Node]]:
    """An operator asks this leader to remove one of the others, or to keep the scheduler."""
    leader = node.members[place]
    assert leader.state is not None
    config, name = leader.state.record.config, small.rules[place].me
    if config is None or config.before is not None:
        return
    for gone in config.now.members:
        if gone != name:
            members = tuple([other for other in config.now.members if other != gone])
            order = ChangePool(0, members, config.now.witnesses, "why", config.id)
            yield f"{name} removes {gone}", small.order(node, place, order)
    hold = HoldPool(0, Hold(name, is_pause=True, because="why", since=0), "why")
    yield f"{name} is paused", small.order(node, place, hold)


def broken_invariant(rules: tuple[Rules, ...], node: Node) -> str:
    """The law that does not hold here; empty = all do."""
    trees = [own.me for own, member in zip(rules, node.members, strict=True) if member.tree]
    if len(trees) > 1:
        return f"two schedulers run: {', '.join(trees)}"
    led: list[int] = []
    for own, member in zip(rules, node.members, strict=True):
        state = member.state
        if state is None:
            continue
        if words := broken(rules_in_force(own, state), state):
            return f"{own.me}: {words[0]}"
        if state.role is Role.LEADER:
            led.append(state.term)
    return "two leaders of one term" if len(set(led)) < len(led) else ""


# --- where it begins ---


def starts(small: SmallPool) -> Iterator[Node]:
    settled = run_fairly(small, start(small), deaf=-1)
    yield settled
    yield half_changed(small, settled)
    contested = run_fairly(small, settled, deaf=1)
    yield contested
    yield asked_again(small, small.boot(small.crash(contested, 2), 2))


def half_changed(small: SmallPool, node: Node) -> Node:
    """The leader removes a member: one other has the new list on its disk."""
    place = next(place for place, each in enumerate(node.members) if each.tree)
    _, node = next(changes(small, node, place))
    offer = next(parcel for parcel in node.flying if isinstance(parcel.message, OffersConfig))
    return small.deliver(node, offer)


def run_fairly(small: SmallPool, node: Node, deaf: int) -> Node:
    """All is delivered and woken in order, but `deaf` hears and is heard by nobody, until it asks
    all for their votes; -1: until all follow one leader.
    """
    for _ in range(STARTS_AFTER):
        states = [member.state for member in node.members]
        if is_candidate(states[deaf]) if deaf >= 0 else settled(states):
            return node
        for parcel in node.flying:
            ends = (small.place(parcel.source), small.place(parcel.to))
            node = small.lose(node, parcel) if deaf in ends else small.deliver(node, parcel)
        for place, member in enumerate(node.members):
            if member.state is None:
                node = small.boot(node, place)
            elif small.wakes(place, member.state) <= node.now:
                node = small.tick(node, place)
        later = small.next_instant(node)
        if not node.flying and later is not None:
            node = small.pass_until(node, later)
    raise Unsettled("the pool does not settle on a fair schedule")


def asked_again(small: SmallPool, node: Node) -> Node:
    """Only the candidate wakes, until it asks the voter that has restarted."""
    for _ in range(STARTS_AFTER):
        if any(
            isinstance(parcel.message, PreVote) and small.place(parcel.to) == 2
            for parcel in node.flying
        ):
            return node
        state = node.members[1].state
        later = small.next_instant(node)
        if state is not None and small.wakes(1, state) <= node.now:
            node = small.tick(node, 1)
        elif later is not None:
            node = small.pass_until(node, later)
    return node


def settled(states: list[State | None]) -> bool:
    """All follow one leader, which has had its first configuration accepted."""
    leaders = {state.leader for state in states if state}
    agreed = any(state.leading and state.record.config for state in states if state)
    return None not in leaders and len(leaders) == 1 and None not in states and agreed


def is_candidate(state: State | None) -> bool:
    candidacy = state.candidacy if state else None
    return candidacy is not None and candidacy.phase is Phase.PREVOTE


# --- the command ---


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulator.explore", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="for each pool, side by side")
    parser.add_argument("--depth", type=int, default=1000, help="stop there")
    options = parser.parse_args()
    seconds = 60 * options.minutes
    with ProcessPoolExecutor(len(POOLS)) as pools:
        jobs = [pools.submit(search, pool, options.depth, seconds) for pool in POOLS]
        found = [job.result() for job in jobs]
    print(*found, sep="\n")
    return int(any(each.violation for each in found))


if __name__ == "__main__":
    sys.exit(main())
