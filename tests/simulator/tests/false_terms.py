"""A pool in which one member reports false terms, and every message passes the real decoder."""

from collections.abc import Callable
from random import Random
from typing import Any

from hadelect.core import member
from hadelect.core.effects import Persist, Send
from hadelect.core.events import Event, Received
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import PeerState
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import LOCK, Millis, Name, Rules, Term
from hadelect.net.fields import ProtocolError
from hadelect.net.wire import Wire
from tests.simulator.world.world import Core


@frozen_struct
class Liar:
    """A member that applies `lie` to the PeerState in each of its messages."""

    name: Name
    lie: Callable[[PeerState], PeerState]

    def core(self) -> Core:
        """Return a core with this liar. Replication is off, as simulated digests are not real."""
        return Core(step=self._step, replicates=0)

    def _step(self, rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        if isinstance(event, Received) and not is_decodable(rules, event):
            return Decision(replace(state, now=now))
        decided = member.step(rules, state, event, now)
        if rules.me != self.name:
            return decided
        return Decision(decided.state, tuple(self._lies(effect) for effect in decided.effects))

    def _lies(self, effect: Any) -> Any:
        if isinstance(effect, Persist):
            return replace(effect, then=tuple(self._lies(send) for send in effect.then))
        if not isinstance(effect, Send) or not hasattr(effect.message, "peer_state"):
            return effect
        said: Any = effect.message
        return Send(effect.to, replace(said, peer_state=self.lie(said.peer_state)))


def is_decodable(rules: Rules, received: Received) -> bool:
    """Return whether the real decoder accepts the message. The lock's messages are not encoded."""
    if received.sender == LOCK:
        return True
    wire = Wire(received.sender, rules.identity, "")
    try:
        opened = wire.decode(wire.encode(received.message))
    except ProtocolError:
        return False
    assert opened.message == received.message
    return True


def claims_term(term: int) -> Callable[[PeerState], PeerState]:
    """Return a lie that always claims to know this term."""
    return lambda said: replace(said, known_term=Term(term))


def claims_random_terms(dice: Random, others: tuple[Name, ...]) -> Callable[[PeerState], PeerState]:
    """Return a lie that claims a random huge term, and sometimes a leader for it."""

    def rave(said: PeerState) -> PeerState:
        term = Term(dice.choice((2**33, 2**40, 2**52, 2**53 - 64, 2**53)) + dice.randint(-64, 0))
        if dice.random() < 0.7:
            return replace(said, known_term=term)
        return replace(said, known_term=term, leader=dice.choice(others), term=term)

    return rave
