"""Mode lock, in which a file on a shared file system decides who leads.

The file's name says who holds the lock, in which term, and for how long. A member takes or renews
the lock by renaming the file. If two members try that at once, only one rename succeeds.

To the rest of the core, the lock looks like a peer, and is the only one whose vote counts. Each
member has its own `Lock` object, which plays that peer.
"""

# The rules:
#
# 1. The lock is one file, and its name says everything: a number, the holder, the holder's term and
#    lease, and which agreed configuration is the newest. To take or renew the lock, a member
#    renames the file to a higher number. The server does that for one caller only, because for all
#    other callers the old name is gone. So nothing depends on file locks, which a server forgets
#    when it restarts. And a rename that the kernel of a dead holder sends late changes nothing.
# 2. The holder renews the lock at each heartbeat. Its lease counts from before the rename was sent.
# 3. Other members may take the lock when its name has not changed for the lease in the name and 1 %
#    more. They count from the answer in which they first saw that name. They need not wait if the
#    holder has given the lock back, or if the holder's scheduler is proven dead.
# 4. A name may be seen late, as on NFS. Then a member waits longer than it must, or its rename
#    fails.
# 5. The answer to a rename may be lost. So no number is used twice (`Lock._rename`), not even by
#    two runs of one member's daemon. For that, each run has a random suffix (see MARKS).
# 6. A name with a lower number than one seen before belongs to an older copy of the directory. It
#    says nothing about the present holder. The present holder may take the lock in that copy at
#    once, and all other members wait for a lease.
# 7. A standby writes into the directory once in a lease, to prove that it could take the lock. A
#    member whose rename has failed writes there, too. That write makes its machine drop the cached
#    listing of the directory, which may be out of date (rule 4).
# 8. A second file has the state mark (scheduler/marks.py) in its name. The holder renames that file
#    before it renames the lock. So a member that sees the lock's new name sees the mark, too.
# 9. A `disable` may begin while the file server is away. When the server is back, any member that
#    knows of the `disable` writes it into a lock that has no holder. So a member that loses its
#    disk later learns of the `disable` there, even if the member with the scheduler is cut off.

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
from hadelect.core.reported_fault import ReportedFault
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
    """What the lock file's name says."""

    # Grows with every rename, so that no name is ever used twice.
    number: int
    # None if the lock is free.
    holder: Name | None = None
    # The last term in which the lock was held. It stays when the lock is given back.
    term: Term = NO_TERM
    # For how long the holder may lead after the rename that made this name.
    lease_ms: Millis = Millis(0)
    # The newest agreed configuration, which is in a file beside the lock.
    config: ConfigId = NO_CONFIG
    # An id that tells this lock from any other. It comes from the name of another file.
    lock: str = ""
    # The state mark, which comes from the name of a second file (rule 8).
    mark: StateMark = NO_MARK
    # The last term whose holder stores a mark before it starts its scheduler. A holder with a
    # higher term ran an earlier release or replicated nothing, and may have started without a mark.
    marked_by: Term = NO_TERM

    @property
    def last_start(self) -> StateMark:
        """Return the state mark of the last leadership in which a scheduler may have run."""
        is_unmarked = self.term > max(self.marked_by, self.mark.term)
        return StateMark(self.term) if is_unmarked else self.mark


# --- What a Lock asks of the file system. Each answer comes with its time of arrival. ---


@frozen_struct
class FindClaim:
    """Asks for the lock file's present name. The answer is a LockState."""


@frozen_struct
class Rename:
    """Renames the lock file.

    The answer is True if the rename has succeeded. It is False if the lock had another name, and
    also if the server's reply was lost.
    """

    old: LockState
    new: LockState


@frozen_struct
class Read:
    """Asks for the agreed configuration with this id, from its file beside the lock."""

    id: ConfigId


@frozen_struct
class Write:
    """Stores an agreed configuration in a file beside the lock.

    The answer is None, and comes when the file is on the server's disk.
    """

    config: PoolConfig


@frozen_struct
class Touch:
    """Tests for writes by creating and removing a file beside the lock. The answer is None."""


@frozen_struct
class Remember:
    """Stores the id of the pool's lock on this member's disk. The answer is None.

    From then on the member uses no other lock, even after a reboot.
    """

    lock: str


type Request = FindClaim | Rename | Read | Write | Touch | Remember
type Answered = tuple[Any, Millis]
type Answers = Generator[Request, Answered, tuple[Message, ...]]

# Each number that a `Lock` uses is a multiple of MARKS, plus the random suffix of that `Lock`.
MARKS = 1_000_000
# How many times a rename is tried. The lock may have got another name meanwhile, or the answer to
# our last rename may have been lost.
TRIES = 3


class Lock:
    """Acts as a voter for one member, by reading and renaming the shared lock file.

    It does no I/O itself. Its methods are generators that yield requests to the file system, and
    are sent the answers.
    """

    def __init__(
        self, me: Name, suffix: int, found: Record | None = None, *, replicates: bool = False
    ) -> None:
        """Prepare to use the lock for the member `me`.

        `suffix` is a random number below MARKS. It goes into each name that we give the lock file,
        so that no two HADs choose the same name. `found` is this member's record, if it was written
        since the machine booted. It shows whether we may still hold the lock. With `replicates`,
        the state mark is stored beside the lock.
        """
        self._me = me
        self._suffix = suffix
        self._replicates = replicates
        self._now = Millis(0)  # When the file system last answered.
        self._seen: LockState | None = None
        self._seen_at = Millis(0)  # When `_seen` was first seen.
        self._newest = LockState(0)  # The state with the highest number that we have seen.
        self._pool_lock = ""  # The id of the lock that a leader was last heard to use.
        self._writes_until = Millis(0)  # When the next test write is due.
        # The last term in which we took the lock.
        self._taken = found.promised_term if found and found.promised_to == me else NO_TERM
        self._used = 0  # The highest number that we have tried to give the lock.
        self._owed_until = Millis(0)  # The end of the longest lease that we were given.

    def answer(self, message: Message) -> Answers:
        """Do what our own member's message asks of the lock, and return the lock's replies."""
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
        """Return whether this member held the lock when we last saw the lock's name."""
        return self._seen is not None and self._is_ours(self._seen)

    def _is_ours(self, current: LockState) -> bool:
        return (current.holder, current.term) == (self._me, self._taken)

    @property
    def _is_older(self) -> bool:
        """Return whether the directory is an older copy, such as a restored backup (rule 6)."""
        return self._current.number < self._newest.number

    @property
    def _lease_ms(self) -> Millis:
        """Return for how long the lock's holder may lead after it has last renewed the lock."""
        return max(self._current.lease_ms, self._newest.lease_ms)

    def _ask(self, request: Request) -> Generator[Request, Answered, Any]:
        answer, self._now = yield request
        return answer

    def _read_name(self) -> Generator[Request, Answered]:
        self._see((yield from self._ask(FindClaim())))

    def _see(self, found: LockState) -> None:
        if found != self._seen:
            self._seen, self._seen_at = found, self._now
        if found.number > self._newest.number or found.lock != self._newest.lock:
            self._newest = found

    def _prove_writes(self, lease_ms: Millis) -> Generator[Request, Answered]:
        """Test that we can write beside the lock, unless that has worked within a lease."""
        if self._now >= self._writes_until:
            yield from self._ask(Touch())
            self._writes_until = Millis(self._now + lease_ms)

    def _rename(self, wanted: LockState) -> Generator[Request, Answered, bool]:
        """Rename the lock file to `wanted` with a new number, and return whether that worked.

        Even a rename that seems to fail uses up its number. Example: the lease is 3 s. cm1's rename
        at 10.0 s succeeds on the server, but returns an error. cm2 sees the new name, and may take
        the lock at 13.03 s. If cm1 tried the same name again at 11.5 s, it would find that name,
        and conclude that it has just renewed the lock. It would then lead until 14.5 s.
        """
        last = max(self._used, self._newest.number)
        # The rename may fail, so the next test write is due at once.
        self._writes_until = Millis(0)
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
        """Return why this member may not take the lock now, or None if it may."""
        current = self._current
        if self._now >= self._seen_at + promise_length(self._lease_ms):
            return None
        if self._is_older:
            return VoteDenial.LEADER_ALIVE
        # We may take a lock that we still hold, because a candidate's own scheduler is dead.
        is_over = proof is not None and (proof.leader, proof.term) == (current.holder, current.term)
        return None if current.holder is None or self._holds or is_over else VoteDenial.LEADER_ALIVE

    def _vote(self, asked: VoteRequest) -> Answers:
        """Try to take the lock for our own candidate, and return a Vote or a refusal."""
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
        """Take or renew the lock in `term` by renaming its file, and return whether that worked.

        The lock is then ours until `sent_at` + `lease_ms`, or longer if we already had it for
        longer. `own` is this member's state mark.
        """
        # If an earlier lease of ours ends later, the name gets a lease that lasts until then.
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
        """Renew the lock for our own heartbeat, and return an AliveAck.

        The lease in the ack is 0 if the renewal has failed. If we do not hold the lock, and the
        configuration beside the lock is newer than ours, the answer is that configuration instead.
        """
        # A member that leads without votes, because of a pause or disable, also takes the lock in
        # this way.
        if not self._holds and (news := (yield from self._newer_config(alive.peer_state.config))):
            return news  # The newer configuration may have ended the pause or disable.
        lease_ms = Millis(0)
        for _ in range(TRIES):
            is_ours = self._is_ours(self._newest) and self._now < self._owed_until
            if alive.term < self._current.term or (self._denial(None) and not is_ours):
                # We do not rename, but still make a request. Only a request updates `_now`, and
                # shows whether the file system still works.
                yield from self._ask(Touch())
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
            self._owed_until = Millis(0)  # Our scheduler is dead, so we rely on no lease any more.
            yield from self._rename(replace(current, holder=None))
        return ()

    # --- the agreed configuration ---------------------------------------------------------------

    def _newer_config(self, known: ConfigId) -> Answers:
        """Return a message with the lock's configuration, if that is newer than `known`."""
        if known >= self._current.config:
            return ()
        return (OffersConfig((yield from self._ask(Read(self._current.config)))),)

    def _store_config(self, config: PoolConfig) -> Answers:
        """Store a newer agreed configuration beside the lock, and confirm it if we hold the lock.

        The lock is renamed to name the new configuration, so all members learn of it at once. A
        member that does not hold the lock stores only a pause or disable, and only if it could take
        the lock.
        """
        current, holder = self._current, self._me if self._holds else None
        may_write = self._holds or (config.now.hold and self._denial(None) is None)
        if may_write and config.id > current.config:
            yield from self._ask(Write(config))
            yield from self._rename(replace(current, holder=holder, config=config.id))
        return (
            (HoldsConfig(config.id),) if self._holds and self._current.config == config.id else ()
        )

    def _state(self) -> PeerState:
        """Return what the lock's name says, in the form of a peer's report about itself."""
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
            unfit=ReportedFault("", "a lock never leads"),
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
    """Return the queue of messages for the lock, with `message` added.

    The file server may be slow. So only the newest message of each kind waits. An Alive goes to the
    front, because the scheduler is killed if the lock is not renewed.
    """
    others = [other for other in waiting if type(other) is not type(message)]
    return (message, *others) if type(message) is Alive else (*others, message)
