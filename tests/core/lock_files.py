"""The shared file system of mode lock, in memory."""

from collections.abc import Callable
from typing import Any

from hadelect.core.election.lock import FindClaim, Lock, LockState, Read, Rename, Write
from hadelect.core.messages import Message, VoteRequest
from hadelect.core.vocabulary import Millis, PoolConfig, Term
from tests.core.member import A, B

NEW_LOCK = LockState(1)
RUN_MARK = {A: 11, B: 22}
LEASE = Millis(3000)


class LockFiles:
    """A file system with one lock, in memory. `twist` may falsify the answer to a request."""

    def __init__(self) -> None:
        self.claim, self.now = NEW_LOCK, 0
        self.asked: list[Any] = []
        self.configs: dict[tuple[Term, int], PoolConfig] = {}
        self.twist: Callable[[Any], Any] = lambda answer: answer

    def ask(self, lock: Lock, message: Message) -> tuple[Message, ...]:
        answers = lock.answer(message)
        try:
            request = next(answers)
            while True:
                request = answers.send((self.twist(self.carry_out(request)), Millis(self.now)))
        except StopIteration as end:
            return end.value

    def carry_out(self, request: Any) -> Any:
        self.asked.append(request)
        match request:
            case FindClaim():
                return self.claim
            case Rename(old, new):
                done = old == self.claim
                self.claim = new if done else self.claim
                return done
            case Read(id):
                return self.configs[id]
            case Write(config):
                self.configs[config.id] = config
        return None


def lock_request(term: int, sent_at: int = 0, **more: Any) -> VoteRequest:
    return VoteRequest(Term(term), Millis(sent_at), LEASE, "", more.pop("proof", None), **more)
