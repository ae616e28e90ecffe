"""Mode lock: who holds the lock on the shared file system decides who leads.

To the rest of the core the lock is a peer, the only one whose vote counts. Each member speaks for
it to itself: a `Lock` answers the member's messages from what it finds on the file system.

1. The lock is one file, and all is in its name: a number, who holds it, its term and lease, and
   which agreed configuration is the newest. To take or renew the lock is to rename the file to a
   higher number. The server does that for one caller only: for all others the old name is gone. So
   nothing depends on file locks, which a server forgets when it restarts; and a rename that the
   kernel of a dead holder sends late changes nothing.
2. The holder renews at each heartbeat. Its authority counts from before the rename was sent.
3. Others may take the lock when its name has not changed for the lease in it and 1 % more, counted
   from the answer in which they first saw it. They need not wait if the holder has given it back,
   or if its process tree is proven dead.
4. A name may be seen late, as on NFS. Then a member waits longer than it must, or its rename fails.
5. The answer to a rename may be lost. If the name is there then, it must be of this rename, not of
   an earlier one, which gave less time: so no number is used twice, not even by two lives of one
   member. As with terms, the remainder of a number tells whose it is.
6. A name with a lower number than one seen before is of an older copy, which says nothing about the
   present holder. That holder takes it at once; all others wait for a lease.
7. A standby writes there once in a lease, to prove that it could take the lock. So does a member
   whose rename has failed: a write makes its machine forget an old listing.
8. A second file has the state mark (marks.py) in its name. The holder renames it before it renames
   the lock, so whoever sees the lock's new name sees the mark, too.
9. A `disable` may begin while the file server is away. When it is back, any member that knows of
   the hold writes it into a lock that nobody holds. So a member that loses its disk later learns of
   the hold there, even if the holder is cut off.
"""

from collections.abc import Generator
from typing import Any, assert_never

from hadelect.core.effects import Record
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import (
    Alive,
    AliveAck,
    DeathProof,
    HoldsConfig,
    Message,
    OffersConfig,
    PeerState,
    PreVote,
    PreVoteReply,
    Refused,
    Report,
    Resign,
    Vote,
    VoteRequest,
    Withdraw,
)
from hadelect.core.replication.versions import NO_MARK, StateMark
from hadelect.core.vocabulary import (
    NO_CONFIG,
    NO_TERM,
    ConfigId,
    Millis,
    Name,
    PoolConfig,
    Role,
    Term,
    VoteDenial,
    promise_length,
)


@frozen_struct
class LockState:
    """What the name of the lock says."""

    number: int  # Grows with every rename, so that no name comes back.
    holder: Name | None = None  # None = nobody.
    term: Term = NO_TERM  # The last one in which it was held.
    lease_ms: Millis = Millis(0)
    config: ConfigId = NO_CONFIG
    lock: str = ""  # Tells this lock from any other. It stands beside the name.
    mark: StateMark = NO_MARK  # It stands beside the name, too.
    # `marked_by` is the last term whose holder stores a mark before it starts. A holder with a
    # higher term ran an earlier release or replicated nothing, and may have started without one.
    marked_by: Term = NO_TERM

    @property
    def last_start(self) -> StateMark:
        """Return the mark of the last leadership in which a scheduler may have run."""
        is_unmarked = self.term > max(self.marked_by, self.mark.term)
        return StateMark(self.term) if is_unmarked else self.mark


# --- What a Lock asks of the file system. Each answer comes with the time when it came. ---


@frozen_struct
class FindClaim:
    """Which name has the lock? Answer: its Claim."""


@frozen_struct
class Rename:
    """Answer: whether the lock still had the old name. False, too, if an answer was lost."""

    old: LockState
    new: LockState


@frozen_struct
class Read:
    """Answer: the agreed configuration with this id."""

    id: ConfigId


@frozen_struct
class Write:
    """Answer: None, once it is on the server's disk."""

    config: PoolConfig


@frozen_struct
class Touch:
    """Write something beside the lock, and remove it. Answer: None."""


@frozen_struct
class Remember:
    """This is the pool's lock: use no other one, after a reboot, too. Answer: None."""

    lock: str


Request = FindClaim | Rename | Read | Write | Touch | Remember
Answered = tuple[Any, Millis]
Answers = Generator[Request, Answered, tuple[Message, ...]]

MARKS = 1_000_000
TRIES = 3  # The lock may get another name while we rename it, or our last answer was lost.


class Lock:
    """The lock, as one member sees it."""

    def __init__(
        self, me: Name, suffix: int, found: Record | None = None, *, replicates: bool = False
    ) -> None:
        """`suffix`: below MARKS, by chance. `found`: the record of an earlier run since this
        machine has booted, which may have held the lock.
        """
        self._me = me
        self._suffix = suffix
        self._replicates = replicates
        self._now = Millis(0)  # When the last answer came.
        self._seen: LockState | None = None
        self._seen_at = Millis(0)  # When it was seen first.
        self._newest = LockState(0)  # Of all that were seen.
        self._pool_lock = ""  # The lock that a leader was last heard to use.
        self._writes_until = Millis(0)  # A write has worked: the next proof is due then.
        # The last term in which we took the lock.
        self._taken = found.promised_term if found and found.promised_to == me else NO_TERM
        self._used = 0  # The highest number that we have used.
        self._owed_until = Millis(0)  # The end of the longest authority that we were given.

    def answer(self, message: Message) -> Answers:
        """What the lock says to this message of its member."""
        if not isinstance(message, ANSWERED):
            return ()
        if isinstance(message, Report) and message.peer_state.lock not in ("", self._pool_lock):
            yield from self._ask(Remember(message.peer_state.lock))
            self._pool_lock = message.peer_state.lock
        if not (isinstance(message, Alive | OffersConfig) and self._holds):
            # The holder need not read the name: its rename fails if the name has changed.
            yield from self._read_name()
        match message:
            case Alive():
                return (yield from self._renew(message))
            case VoteRequest():
                return (yield from self._vote(message))
            case PreVote(round, _, proof, peer_state):
                reply = PreVoteReply(round, self._denial(proof), self._state())
                return (reply, *(yield from self._newer_config(peer_state.config)))
            case Report(peer_state):
                yield from self._prove_writes(peer_state.longest_lease_ms)
                return (Report(self._state()), *(yield from self._newer_config(peer_state.config)))
            case OffersConfig(config):
                return (yield from self._store_config(config))
            case Resign(DeathProof(term)) | Withdraw(term):
                return (yield from self._give_back(term))
        assert_never(message)

    # --- the file -------------------------------------------------------------------------------

    @property
    def _current(self) -> LockState:
        assert self._seen is not None
        return self._seen

    @property
    def _holds(self) -> bool:
        """Whether we had the lock when we last saw it."""
        return self._seen is not None and self._is_ours(self._seen)

    def _is_ours(self, current: LockState) -> bool:
        return (current.holder, current.term) == (self._me, self._taken)

    @property
    def _is_older(self) -> bool:
        return self._current.number < self._newest.number

    @property
    def _lease_ms(self) -> Millis:
        """For how long a holder may go on after a change of the name."""
        return max(self._current.lease_ms, self._newest.lease_ms)

    def _ask(self, request: Request) -> Generator[Request, Answered, Any]:
        answer, self._now = yield request
        return answer

    def _read_name(self) -> Generator[Request, Answered, None]:
        self._see((yield from self._ask(FindClaim())))

    def _see(self, found: LockState) -> None:
        if found != self._seen:
            self._seen, self._seen_at = found, self._now
        if found.number > self._newest.number or found.lock != self._newest.lock:
            self._newest = found

    def _prove_writes(self, lease_ms: Millis) -> Generator[Request, Answered, None]:
        if self._now >= self._writes_until:
            yield from self._ask(Touch())
            self._writes_until = Millis(self._now + lease_ms)

    def _rename(self, wanted: LockState) -> Generator[Request, Answered, bool]:
        """Give the lock this name, with a new number. Returns whether it has it."""
        last = max(self._used, self._newest.number)
        self._writes_until = Millis(0)  # It may fail.
        self._used = (last // MARKS + 1) * MARKS + self._suffix
        new = replace(wanted, number=self._used)
        if (yield from self._ask(Rename(self._current, new))):
            self._see(new)
            return True
        yield from self._ask(Touch())
        yield from self._read_name()  # If only the answer was lost, the new name is there.
        return self._current == new

    # --- the voter ------------------------------------------------------------------------------

    def _denial(self, proof: DeathProof | None) -> VoteDenial | None:
        """Why this member may not take the lock; None = it may."""
        current = self._current
        if self._now >= self._seen_at + promise_length(self._lease_ms):
            return None
        if self._is_older:
            return VoteDenial.LEADER_ALIVE
        # A member asks for votes only when its own process tree is dead.
        is_over = proof is not None and (proof.leader, proof.term) == (current.holder, current.term)
        return None if current.holder is None or self._holds or is_over else VoteDenial.LEADER_ALIVE

    def _vote(self, asked: VoteRequest) -> Answers:
        denial: VoteDenial | None = VoteDenial.PROMISED
        for _ in range(TRIES):
            denial, current = self._denial(asked.proof), self._current
            again = asked.term == current.term == self._taken
            if denial is None and asked.term <= current.term and not again:
                denial = VoteDenial.OLD_TERM
            if denial is None and asked.config < current.config:
                denial = VoteDenial.OLD_CONFIG
            if denial is not None:
                break
            if (yield from self._take(asked.term, asked.lease_ms, asked.sent_at)):
                return (Vote(asked.term, asked.sent_at, mark=self._current.last_start),)
        refusal = Refused(asked.term, denial or VoteDenial.PROMISED, self._state())
        return (refusal, *(yield from self._newer_config(asked.config)))

    def _take(
        self, term: Term, lease_ms: Millis, sent_at: Millis, own: StateMark | None = None
    ) -> Generator[Request, Answered, bool]:
        """Take the lock, or renew it. A shorter lease stands in the name once the authority that a
        longer one gave is over. `own` is the state mark of our member.
        """
        until = max(Millis(sent_at + lease_ms), self._owed_until)
        lease_ms = Millis(until - sent_at)
        current = replace(self._current, holder=self._me, term=term, lease_ms=lease_ms)
        if self._replicates:
            mark = max(self._current.last_start, own or NO_MARK, key=lambda one: one.place)
            current = replace(current, mark=mark, marked_by=term)
        if not (yield from self._rename(current)):
            return False
        self._taken, self._owed_until = term, until
        return True

    def _renew(self, alive: Alive) -> Answers:
        """Who leads without votes, because it holds the pool, takes the lock so."""
        if not self._holds and (news := (yield from self._newer_config(alive.peer_state.config))):
            return news  # Its hold may have ended.
        lease_ms = Millis(0)
        for _ in range(TRIES):
            is_ours = self._is_ours(self._newest) and self._now < self._owed_until
            if alive.term < self._current.term or (self._denial(None) and not is_ours):
                yield from self._ask(Touch())  # Only a request tells the time, or finds a fault.
                break
            if (
                yield from self._take(
                    alive.term, alive.lease_ms, alive.sent_at, alive.peer_state.mark
                )
            ):
                lease_ms = alive.lease_ms
                break
        return (AliveAck(alive.term, alive.sent_at, lease_ms, self._state()),)

    def _give_back(self, term: Term) -> Answers:
        current = self._current
        if (current.holder, current.term) == (self._me, term):
            self._owed_until = Millis(0)  # Our process tree is dead.
            yield from self._rename(replace(current, holder=None))
        return ()

    # --- the agreed configuration ---------------------------------------------------------------

    def _newer_config(self, known: ConfigId) -> Answers:
        """For a member that has not heard of the newest one."""
        if known >= self._current.config:
            return ()
        return (OffersConfig((yield from self._ask(Read(self._current.config)))),)

    def _store_config(self, config: PoolConfig) -> Answers:
        """Write a newer one; the next name of the lock shows it to all others at once."""
        current, holder = self._current, self._me if self._holds else None
        may_write = self._holds or (config.now.hold and self._denial(None) is None)
        if may_write and config.id > current.config:
            yield from self._ask(Write(config))
            yield from self._rename(replace(current, holder=holder, config=config.id))
        return (
            (HoldsConfig(config.id),) if self._holds and self._current.config == config.id else ()
        )

    def _state(self) -> PeerState:
        current = self._current
        is_fresh = self._now < self._seen_at + promise_length(self._lease_ms)
        is_held = is_fresh and (current.holder is not None or self._is_older)
        return PeerState(
            role=Role.PASSIVE,
            term=current.term,
            leader=current.holder if is_held and not self._is_older else None,
            leader_heard_ms=Millis(self._now - self._seen_at if is_held else 0),
            known_term=current.term,
            never_saw_leader=current.term == NO_TERM,
            vote_embargoed=False,
            fit=False,
            unfit_because="a lock never leads",
            drained=False,
            hears=(),
            led=current.term,
            longest_lease_ms=self._lease_ms,
            config=current.config,
            lock=current.lock,
            mark=current.last_start,
            mark_is_stored=True,
        )


ANSWERED = (Alive, VoteRequest, PreVote, Report, OffersConfig, Resign, Withdraw)


def queued(waiting: tuple[Message, ...], message: Message) -> tuple[Message, ...]:
    """The server may be slow: of the messages of one kind, only the newest waits for it, and an
    Alive before all others, since the scheduler depends on it.
    """
    others = [other for other in waiting if type(other) is not type(message)]
    return (message, *others) if type(message) is Alive else (*others, message)
