"""Tries every order of events in a small pool, up to a depth: `make explore`.

The real core of three voters runs in mode majority. In each step, a message is delivered, a member
is woken, time passes, a daemon crashes or starts, a machine loses its disk, or an operator changes
the members or pauses the pool. After each step, there must be at most one scheduler and one leader
per term, and core/invariants.py must hold.

The search is simplified in these ways:

1. A lost message is one that is never delivered. A frozen member is one that gets no event.
2. A newer heartbeat, probe or request for a vote replaces an older one to the same peer.
3. The disk and the supervisor answer within the step. A crash sends no death notice, which is the
   hardest case. Reports between standbys are lost. The random days cover the other cases.
4. Equal states are visited once. Time jumps to the next timer, and no clock drifts.
5. The search begins in four states: all follow one leader; only one voter supports the leader while
   the other member is a candidate; that voter has also restarted; and a change of the members has
   reached one other disk.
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
from tests.simulator.world.small_pool import Node, SmallPool, start
from tests.simulator.world.world import REAL_CORE, Core, pool_of

POOLS = {"3 members": (3, 0), "2 members and a witness": (2, 1)}
TIMING = {"heartbeat_ms": 200, "lease_ms": 800, "margin_ms": 30, "round_ms": 100, "stagger_ms": 30}
CRASHES, WIPES, ORDERS = 2, 1, 1  # The most events of each kind on one path.
FRONTIER = 250_000  # If a depth has more nodes, the search continues from a random sample.
STARTS_AFTER = 400  # The pool must settle within this many rounds of `run_fairly`.


class Unsettled(Exception):
    """The pool did not settle, although all messages and timers were handled in order."""


@frozen_struct
class Found:
    """The result of a search. `violation` names the broken invariant and the path to it."""

    pool: str
    states: int
    transitions: int
    depth: int  # All orders of events were tried up to this depth.
    deepest: int  # A sample of the orders was tried up to this depth.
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
    """A uniform random sample of at most FRONTIER of the added nodes."""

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
    """Search breadth first, until `depth` is reached or the time is over."""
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
    """Yield each possible next step of these nodes, until the time is over."""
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
    """Yield the steps in which this leader is asked to remove another member, or to pause."""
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
    """Return the invariant that this node breaks, or "" if there is none."""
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


# --- the states in which the search begins ---


def starts(small: SmallPool) -> Iterator[Node]:
    settled = run_fairly(small, start(small), deaf=-1)
    yield settled
    yield half_changed(small, settled)
    contested = run_fairly(small, settled, deaf=1)
    yield contested
    yield asked_again(small, small.boot(small.crash(contested, 2), 2))


def half_changed(small: SmallPool, node: Node) -> Node:
    """Let the leader begin to remove a member, and deliver the new list to only one peer."""
    place = next(place for place, each in enumerate(node.members) if each.tree)
    _, node = next(changes(small, node, place))
    offer = next(parcel for parcel in node.flying if isinstance(parcel.message, OffersConfig))
    return small.deliver(node, offer)


def run_fairly(small: SmallPool, node: Node, deaf: int) -> Node:
    """Handle all messages and timers in order, until all members follow one leader.

    If `deaf` is not -1, the member with that index is cut off, and the run ends when it becomes a
    candidate.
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
    """Wake only the candidate, until it asks the restarted voter for a pre-vote."""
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
    """Return whether all members follow one leader that has stored a configuration."""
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
