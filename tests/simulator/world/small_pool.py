"""The pool of explore.py. Its whole state is one hashable value, which each event replaces.

The disk and the supervisor answer within the same step. Messages wait in `flying` until the search
delivers them.
"""

import hashlib
from functools import cache

from hadelect.core.effects import (
    Answer,
    Cancel,
    ChangeTerm,
    Emit,
    EndLeadership,
    EndRun,
    Extend,
    Persist,
    Quit,
    Record,
    Run,
    Send,
    SendDatagram,
    Start,
    carry_out,
)
from hadelect.core.events import (
    ControlleeChanged,
    Event,
    Order,
    Persisted,
    Received,
    SupervisorReady,
    Tick,
)
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import (
    Alive,
    Goodbye,
    Hello,
    Leader,
    Message,
    PreVote,
    Probe,
    ProbeReply,
    Report,
    VoteRequest,
)
from hadelect.core.state import State
from hadelect.core.texts import sentences
from hadelect.core.vocabulary import NO_TERM, ControlleeState, Millis, Name, Rules, Term
from tests.simulator.world.world import Core

LOST = (Report, Hello, Goodbye, Leader)  # Always dropped, because no member waits for them.
NEWEST = (Alive, PreVote, VoteRequest, Probe, ProbeReply)  # A newer one replaces an older one.
BLANK = Record(clean=True)


@frozen_struct
class Parcel:
    """A message under way."""

    source: Name
    to: Name
    message: Message

    def __str__(self) -> str:
        return f"{self.source} to {self.to}: {sentences.words(self.message)}"


@frozen_struct
class SmallMember:
    """`state` is None without a daemon, `record` is None on a new disk.

    `tree` is the term of the running scheduler, or NO_TERM.
    """

    state: State | None = None
    record: Record | None = BLANK
    tree: Term = NO_TERM
    deadline: Millis = Millis(0)
    secret: int = 0  # The number of the next leadership's secret.


@frozen_struct
class Node:
    now: Millis
    members: tuple[SmallMember, ...]
    flying: tuple[Parcel, ...] = ()
    crashes: int = 0
    wipes: int = 0
    orders: int = 0  # Changes of the agreed configuration that an operator has begun.


class SmallPool:
    def __init__(self, rules: tuple[Rules, ...], core: Core) -> None:
        self.rules = rules
        self.core = core
        self._places = {each.me: place for place, each in enumerate(rules)}

    def place(self, name: Name) -> int:
        return self._places[name]

    def wakes(self, place: int, state: State) -> Millis:
        return self.core.wake_at(self.rules[place], state)

    # -- one event -------------------------------------------------------------------------------

    def deliver(self, node: Node, parcel: Parcel) -> Node:
        left = self.lose(node, parcel)
        place = self.place(parcel.to)
        if node.members[place].state is None:
            return left
        return self._feed(left, place, Received(parcel.source, parcel.message))

    def lose(self, node: Node, parcel: Parcel) -> Node:
        flying = list(node.flying)
        flying.remove(parcel)
        return replace(node, flying=tuple(flying))

    def tick(self, node: Node, place: int) -> Node:
        state = node.members[place].state
        assert state is not None
        due = self.wakes(place, state)
        return self._feed(node, place, Tick(max(due, state.now)))

    def boot(self, node: Node, place: int) -> Node:
        """Start the member's daemon. No scheduler is left from an earlier run."""
        life = _Life(self, node, place)
        life.boots()
        return life.node(node)

    def crash(self, node: Node, place: int) -> Node:
        """Kill the daemon and its scheduler without a death notice. Sent messages still arrive."""
        was = node.members[place]
        dead = SmallMember(None, was.record, secret=was.secret + 1)
        name = self.rules[place].me
        flying = tuple(parcel for parcel in node.flying if parcel.to != name)
        members = _put(node.members, place, dead)
        return replace(node, members=members, flying=flying, crashes=node.crashes + 1)

    def wipe(self, node: Node, place: int) -> Node:
        """Crash the member, and give its machine an empty disk."""
        dead = self.crash(node, place)
        blank = replace(dead.members[place], record=None)
        members = _put(dead.members, place, blank)
        return replace(dead, members=members, crashes=node.crashes, wipes=node.wipes + 1)

    def order(self, node: Node, place: int, command: Order) -> Node:
        return self._feed(replace(node, orders=node.orders + 1), place, command)

    def next_instant(self, node: Node) -> Millis | None:
        """Return the time of the next timer or deadline, if there is one."""
        wishes = [self.wakes(p, m.state) for p, m in enumerate(node.members) if m.state]
        wishes += [member.deadline for member in node.members if member.tree]
        later = [wish for wish in wishes if wish > node.now]
        return min(later, default=None)

    def pass_until(self, node: Node, later: Millis) -> Node:
        """Advance the time, and end each scheduler whose deadline has passed."""
        node = replace(node, now=later)
        for place, member in enumerate(node.members):
            if member.tree and member.deadline <= later:
                ended = ControlleeChanged(
                    member.tree, ControlleeState.STOPPED, because="its deadline passed"
                )
                over = SmallMember(member.state, member.record, secret=member.secret)
                node = replace(node, members=_put(node.members, place, over))
                node = self._feed(node, place, ended)
        return node

    def _feed(self, node: Node, place: int, event: Event) -> Node:
        life = _Life(self, node, place)
        life.feed(event)
        return life.node(node)


def start(small: SmallPool) -> Node:
    return Node(Millis(0), tuple(SmallMember() for _ in small.rules))


def _put(members: tuple[SmallMember, ...], place: int, one: SmallMember) -> tuple[SmallMember, ...]:
    return (*members[:place], one, *members[place + 1 :])


@cache
def _secret(name: Name, serial: int) -> tuple[str, str]:
    """A secret and its hash."""
    secret = hashlib.sha256(f"{name} {serial}".encode()).hexdigest()
    return secret, hashlib.sha256(secret.encode()).hexdigest()


class _Life:
    """The EffectHandler for one step of one member, including the immediate answers."""

    def __init__(self, small: SmallPool, node: Node, place: int) -> None:
        was = node.members[place]
        self._small = small
        self._rules = small.rules[place]
        self._place = place
        self._now = node.now
        self._state = was.state
        self._record = was.record
        self._tree, self._deadline, self._secret = was.tree, was.deadline, was.secret
        self._flying = list(node.flying)
        self._waiting: list[Event] = []

    def node(self, before: Node) -> Node:
        machine = SmallMember(self._state, self._record, self._tree, self._deadline, self._secret)
        members = _put(before.members, self._place, machine)
        # After sorting, two states that differ only in the order of sending are equal.
        flying = tuple(sorted(self._flying, key=hash))
        return replace(before, members=members, flying=flying)

    def boots(self) -> None:
        decision = self._small.core.boot(
            self._rules, self._record, self._record is not None, self._now
        )
        self._state = decision.state
        carry_out(decision.effects, self)
        self._waiting.append(SupervisorReady(_secret(self._rules.me, self._secret)[1]))
        self._go_on()

    def feed(self, event: Event) -> None:
        self._waiting.append(event)
        self._go_on()

    def _go_on(self) -> None:
        while self._waiting:
            event = self._waiting.pop(0)
            assert self._state is not None
            decision = self._small.core.step(self._rules, self._state, event, self._now)
            self._state = decision.state
            carry_out(decision.effects, self)

    # -- effects ---------------------------------------------------------------------------------

    def send(self, effect: Send) -> None:
        self._transmit(effect.to, effect.message)

    def send_datagram(self, effect: SendDatagram) -> None:
        self._transmit(effect.to, effect.message)

    def _transmit(self, to: Name, message: Message) -> None:
        if isinstance(message, LOST):
            return
        me = self._rules.me
        if isinstance(message, NEWEST):
            kind = type(message)
            self._flying = [
                parcel
                for parcel in self._flying
                if (parcel.source, parcel.to, type(parcel.message)) != (me, to, kind)
            ]
        self._flying.append(Parcel(me, to, message))

    def persist(self, effect: Persist) -> None:
        self._record = effect.record
        carry_out(effect.then, self)
        self._waiting.append(Persisted(effect.record.serial))

    def start(self, effect: Start) -> None:
        if effect.deadline > self._now:
            self._tree, self._deadline = effect.term, effect.deadline
            self._waiting.append(ControlleeChanged(effect.term, ControlleeState.RUNNING, pid=1))

    def extend(self, effect: Extend) -> None:
        self._deadline = effect.deadline

    def stop(self, effect: EndLeadership) -> None:
        """End the scheduler, reveal its secret, and make a secret for the next leadership."""
        self._tree = NO_TERM
        secret = _secret(self._rules.me, self._secret)[0]
        self._secret += 1
        over = ControlleeChanged(
            effect.term,
            ControlleeState.STOPPED,
            asked=True,
            secret=secret,
            next_secret_hash=_secret(self._rules.me, self._secret)[1],
        )
        self._waiting.append(over)

    def change_term(self, effect: ChangeTerm) -> None:
        if self._tree == effect.term:
            self._tree = effect.to

    def emit(self, effect: Emit) -> None:
        """The search keeps no log."""

    def end_tree(self, effect: EndRun) -> None:
        """No scheduler hangs in the search."""

    def run_action(self, effect: Run) -> None:
        """The search has no hooks."""

    def cancel(self, effect: Cancel) -> None:
        """The search has no hooks."""

    def answer(self, effect: Answer) -> None:
        """The search ignores the answers to commands."""

    def quit(self, effect: Quit) -> None:
        self._state = None
