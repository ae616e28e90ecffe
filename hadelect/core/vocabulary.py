"""The basic types of the core: names, times, terms, roles, causes and rules.

1. All times are whole milliseconds of the member's own CLOCK_BOOTTIME, rounded down.
2. A time of one host is never compared with a time of another.
"""

from collections.abc import Collection
from enum import Enum
from functools import cached_property
from typing import NewType

from hadelect.core.frozen import frozen_struct, replace

Name = NewType("Name", str)  # A member's name: its HAD_LIST entry, e.g. "cm1:51450".
Term = NewType("Term", int)  # The number of one leadership: the fencing token.
Millis = NewType("Millis", int)  # A point in time or a length, in milliseconds of CLOCK_BOOTTIME.

TERM_STRIDE = 64  # Terms are unique: term % TERM_STRIDE is the candidate's seat.
NO_TERM = Term(0)
MAX_TERM = Term(2**53)  # Limit of the wire, and of exact numbers in JSON readers.
LONGEST_LEASE_MS = Millis(15_000)  # Mode majority: the longest lease that any member may have.
CALL_MS = 3000  # A member that starts is dialled within this time by all that miss it.
LOCK = Name("lock")  # Mode lock: the peer that stands for the lock (lock.py).
NO_MODE = "changing"  # In a record: the old mode is given up, and no new one is confirmed.
TERM_LEAP = 2**32  # No working member is further behind: one leadership a second for two years.
FORCE_LEAP = 2**20  # `member force` skips 16,384 leaderships: the survivor may have missed some.

# Names of messages, events and effects in flight records and metrics, where they differ from the
# class. Users and older releases read them: if you rename a class, add a row.
_PUBLIC_NAMES = {
    "ActionFinished": "Ran",
    "ChangeTerm": "Retitle",
    "DeathNotice": "Released",
    "EndLeadership": "Stop",
    "EndRun": "End",
    "LeaseProposal": "LeaseWish",
    "OpenTerm": "Mark",
    "OrphanStillRunning": "LeftoverStuck",
    "ReplicationLogged": "ReplicationSaid",
    "Scan": "Look",
    "VoteRequest": "SendId",
}


def public_name(kind: type) -> str:
    """The name of a core class on disk and in metrics."""
    return _PUBLIC_NAMES.get(kind.__name__, kind.__name__)


class Role(Enum):
    """HTCondor's four states of a HAD."""

    PRE = "PRE"
    PASSIVE = "PASSIVE"
    ELECTION = "ELECTION"
    LEADER = "LEADER"


class Arbitration(Enum):
    """How a candidate gets the right to lead."""

    NONE = "none"
    MAJORITY = "majority"
    LOCK = "lock"


class ControlleeState(Enum):
    STOPPED = "stopped"
    STARTING = "starting"
    RUNNING = "running"
    STOPPING = "stopping"
    STOP_FAILED = "stop_failed"


class Cause(Enum):
    """Why a role changed: a label of metrics and a field of the history."""

    BOOT = "boot"
    COLD_START = "cold_start"  # No leader was heard since the start.
    SILENCE = "silence"  # The leader's lease ran out.
    NOTICE = "notice"  # A death notice proved the leader's end.
    RESIGN = "resign"  # The leader had to resign.
    HANDOVER = "handover"  # The leader resigned as planned: operator, clean stop, for the primary.
    PRIMARY = "primary"  # The primary asked for its place.
    SHUTDOWN = "shutdown"
    UNFIT = "unfit"
    LOST_AUTHORITY = "lost_authority"
    SPLIT_BRAIN = "split_brain"
    LOST_ELECTION = "lost_election"
    FOLLOWS = "follows"  # A leader was heard.
    RESTART = "restart"  # No role changed: the scheduler ended by itself or hung.


PLANNED = (Cause.HANDOVER, Cause.PRIMARY, Cause.SHUTDOWN)


class ActionKind(Enum):
    """Work that takes time outside the core: an administrator's command (the value says which), or
    a request to the replication daemon.
    """

    CHECK = "CHECK"  # The health probe of the scheduler.
    PRE_START = "HAD_PRE_START"
    POST_START = "HAD_POST_START"
    PRE_STOP = "HAD_PRE_STOP"
    POST_STOP = "HAD_POST_STOP"
    ON_LEADER_CHANGE = "HAD_ON_LEADER_CHANGE"
    FENCE = "HAD_FENCE_COMMAND"
    PREPARE_STATE = "PREPARE_STATE"  # Put the newest state on the live files before a start.
    FLUSH_STATE = "FLUSH_STATE"  # Copy all that the scheduler wrote elsewhere before Resign.
    COMPARE_STATE = "COMPARE_STATE"  # Before a planned stop: do what FLUSH_STATE need not wait for.


# Requests to the replication daemon, not commands.
OF_STATE = (ActionKind.PREPARE_STATE, ActionKind.FLUSH_STATE, ActionKind.COMPARE_STATE)


class Outcome(Enum):
    """How a command ended."""

    DONE = "done"
    FAILED = "failed"  # It reported a failure, or took too long.
    UNKNOWN = "unknown"  # It could not run, or its result is not known.


class VoteDenial(Enum):
    """Why a member does not vote for a candidate."""

    LEADER_ALIVE = "LEADER_ALIVE"
    HIGHER_PRIORITY = "HIGHER_PRIORITY"
    PROMISED = "PROMISED"
    OLD_TERM = "OLD_TERM"
    MUTE = "MUTE"
    BLANK = "BLANK"
    NO_STORE = "NO_STORE"
    NOT_A_MEMBER = "NOT_A_MEMBER"
    INCOMPATIBLE = "INCOMPATIBLE"
    OLD_CONFIG = "OLD_CONFIG"
    DEACTIVATED = "DEACTIVATED"


@frozen_struct
class Leadership:
    """One leadership. The pair identifies it everywhere, so that no two are confused."""

    term: Term
    leader: Name


@frozen_struct
class Identity:
    """All that must be equal on all members; otherwise they refuse each other, with the reason."""

    pool: str
    members: tuple[Name, ...]  # HAD_LIST in force, highest priority (most senior) first.
    witnesses: tuple[Name, ...]  # HAD_WITNESS_LIST in force: they vote, but never lead.
    arbitration: Arbitration
    controllee: str

    @cached_property
    def voters(self) -> tuple[Name, ...]:
        return self.members + self.witnesses


@frozen_struct
class Hold:
    """One member keeps the scheduler, and nobody else may lead: see hold.py."""

    holder: Name
    is_pause: bool  # `hadelect pause`: the scheduler is not restarted. Else `hadelect disable`.
    because: str
    since: int  # Seconds since 1970. The core uses only the difference to `until`.
    until: int = 0  # When the holder itself ends it; 0 = when an operator does.
    asked_at: Millis = Millis(0)  # On the holder's clock. It also tells two holds apart.

    @property
    def length_ms(self) -> Millis:
        """For how long it was asked; 0 = without a limit."""
        return Millis((self.until - self.since) * 1000 if self.until else 0)


# For each name under which two machines were seen: the id of the one that counts (twins.py).
Machines = tuple[tuple[Name, str], ...]


@frozen_struct
class PoolSettings:
    """What the members of a pool agree on: the voters' lists, the lease, and who holds it."""

    members: tuple[Name, ...]
    witnesses: tuple[Name, ...]
    term_offsets: tuple[
        int, ...
    ]  # One for each of `voters`: kept for life, so that terms stay unique.
    lease_ms: Millis
    hold: Hold | None = None
    machines: Machines = ()

    @property
    def voters(self) -> tuple[Name, ...]:
        return self.members + self.witnesses


ConfigId = tuple[Term, int]  # `term` and `number` of a PoolConfig; the newer one is greater.
NO_CONFIG: ConfigId = (NO_TERM, 0)


@frozen_struct
class PoolConfig:
    """The agreed configuration: leaders write it, a majority has it on disk (pool_config.py)."""

    term: Term  # Of the leader that wrote it.
    number: int  # Grows by one with every change.
    now: PoolSettings
    before: PoolSettings | None = None  # Set while a change is under way: then both hold.

    @property
    def id(self) -> ConfigId:
        return (self.term, self.number)

    @property
    def hold(self) -> Hold | None:
        """A hold lasts until the change that ends it is complete."""
        return self.now.hold or (self.before.hold if self.before else None)


@frozen_struct
class Rules:
    """One member's configuration: the pool and its timing. Lengths are in milliseconds.

    `hadelect/core/membership/pool_config.py` puts the agreed lists and the agreed lease in.
    """

    me: Name
    identity: Identity
    heartbeat_ms: Millis = Millis(500)
    lease_ms: Millis = Millis(3000)
    margin_ms: Millis = Millis(500)
    use_primary: bool = False
    preempt_delay_ms: Millis = Millis(0)
    restart_limit: int = 3
    restart_window_ms: Millis = Millis(300_000)
    unfit_cooldown_ms: Millis = Millis(360_000)
    actions: tuple[ActionKind, ...] = ()  # Those with a configured command.
    check_interval_ms: Millis = Millis(10_000)
    check_failures: int = 3  # In a row.
    check_digest: str = ""  # Of the probe's command: shows whether it changed.
    start_grace_ms: Millis = Millis(30_000)  # Until the first success, failed probes do not count.
    replicates: bool = False  # A replication daemon beside each member copies the state.
    max_lag_ms: Millis = Millis(300_000)  # No planned handover to a member with an older copy.

    # Not configurable (docs/developer/election-timing.md). with_short_waits() fits them to a lease.
    round_ms: Millis = Millis(500)  # One election round: what an objection or a silent voter costs.
    stagger_ms: Millis = Millis(150)  # How long a member waits for each surviving senior.
    probe_gap_ms: Millis = Millis(50)  # Between two probes to a silent leader.
    probe_count: int = 3
    successor_ms: Millis = Millis(300)  # How long the others wait for a named successor.
    stall_ms: Millis = Millis(50)  # If we wake up later than this, we were not scheduled.
    refused_ms: Millis = Millis(15_000)  # How long a refusal is valid, plus one lease.

    # From the agreed configuration; empty = as in `identity`.
    # A majority of each must agree: two during a change.
    lists: tuple[tuple[Name, ...], ...] = ()
    term_offsets: tuple[int, ...] = ()  # One for each of `voters`.
    guests: tuple[Name, ...] = ()  # They are being added: we talk to them, they do not count yet.
    hold: Hold | None = None
    machines: Machines = ()

    machine: str = ""  # The id of this member's own machine.

    @cached_property
    def voters(self) -> tuple[Name, ...]:
        return self.identity.voters

    @cached_property
    def others(self) -> tuple[Name, ...]:
        """All that this member talks to by the network."""
        return tuple(name for name in self.voters + self.guests if name != self.me)

    @cached_property
    def peers(self) -> tuple[Name, ...]:
        return self.others + ((LOCK,) if self.uses_lock else ())

    @cached_property
    def uses_lock(self) -> bool:
        return self.identity.arbitration is Arbitration.LOCK

    @cached_property
    def counts_votes(self) -> bool:
        """True in modes majority and lock: a leader needs certain votes, not those of all that it
        reaches.
        """
        return self.identity.arbitration is not Arbitration.NONE

    @cached_property
    def electors(self) -> tuple[Name, ...]:
        """Whose votes count, unless a hold or a change is in force."""
        return (LOCK,) if self.uses_lock else self.voters

    @cached_property
    def electorates(self) -> tuple[tuple[Name, ...], ...]:
        return self.lists or (self.electors,)

    @cached_property
    def majority(self) -> int:
        return len(self.electorates[0]) // 2 + 1

    @cached_property
    def never_leads(self) -> bool:
        """True for a witness, for a non-member, and while another member holds the pool."""
        return self.me not in self.identity.members or (self.hold is not None and not self.holds)

    @cached_property
    def holds(self) -> bool:
        """Whether this member holds the pool: nobody takes its place."""
        return self.hold is not None and self.hold.holder == self.me

    @cached_property
    def elects_itself(self) -> bool:
        """Whether this member needs no votes, because it holds the pool without a time limit."""
        return self.holds and self.is_alone

    @cached_property
    def paused(self) -> bool:
        """Whether the scheduler is left alone, whatever happens to it."""
        return self.hold is not None and self.hold.is_pause

    @cached_property
    def is_voter(self) -> bool:
        return self.me in self.voters

    @cached_property
    def witness(self) -> bool:
        return self.me in self.identity.witnesses

    @cached_property
    def primary(self) -> Name | None:
        return self.identity.members[0] if self.use_primary else None

    @cached_property
    def report_ms(self) -> Millis:
        """How often members that do not lead report to each other."""
        return Millis(max(self.heartbeat_ms, self.lease_ms // 3))

    @cached_property
    def probing_ms(self) -> Millis:
        """For so long a silent leader is asked. It is less than the least margin, a sixth of the
        lease: a probe replaces the connection, which must not cost a leader its last chance.
        """
        return Millis(self.probe_count * self.probe_gap_ms)

    @cached_property
    def greet_ms(self) -> Millis:
        """In this time after its start, a member is called by those that miss it: they dial again
        after a heartbeat at most.
        """
        return Millis(self.heartbeat_ms * 3 // 2)

    @cached_property
    def retry_refused_ms(self) -> Millis:
        """When to check again a peer that refuses us, or that we refuse."""
        return Millis(min(5000, self.lease_ms // 2))

    def has_majority(self, names: Collection[Name]) -> bool:
        """Whether these voters are a majority of every list."""
        lists = self.electorates
        return all(2 * sum([name in names for name in one]) > len(one) for one in lists)

    @cached_property
    def is_alone(self) -> bool:
        """Whether this member needs nobody's vote."""
        return self.has_majority((self.me,))

    def counts_machine(self, name: Name, machine: str) -> bool:
        """Whether this machine may take part under that name. An earlier release tells no id."""
        return not (self.machines and machine) or dict(self.machines).get(name, machine) == machine

    def position(self, name: Name) -> int:
        """The place in the voters' list: the lower, the more senior. Others come last."""
        return self.voters.index(name) if name in self.voters else len(self.voters)

    def term_offset(self, name: Name) -> int:
        """The remainder by TERM_STRIDE of all terms that this member may lead; -1 = none."""
        if name not in self.voters:
            return -1
        place = self.voters.index(name)
        return self.term_offsets[place] if self.term_offsets else place

    def priority(self, name: Name) -> int | None:
        """HTCondor's HadSelfID: N-1 for the first entry; None for a witness."""
        members = self.identity.members
        return len(members) - 1 - members.index(name) if name in members else None


def with_short_waits(rules: Rules) -> Rules:
    """Below a lease of 1 s, the waits of an election shrink with it."""
    lease_ms = rules.lease_ms
    return replace(
        rules,
        round_ms=Millis(min(rules.round_ms, lease_ms // 2)),
        successor_ms=Millis(min(rules.successor_ms, lease_ms * 3 // 10)),
        stagger_ms=Millis(min(rules.stagger_ms, lease_ms * 3 // 20)),
        probe_gap_ms=Millis(min(rules.probe_gap_ms, lease_ms // 20)),
    )


def promise_length(lease_ms: Millis) -> Millis:
    """How long a promise lasts for this lease: 1 % (at least 20 ms) more, because clocks drift."""
    return Millis(lease_ms + max(20, -(-lease_ms // 100)))


def next_term(above: Term, term_offset: int) -> Term:
    """The lowest term above `above` that only the member with this seat may take."""
    block = above // TERM_STRIDE
    candidate = block * TERM_STRIDE + term_offset
    return Term(candidate if candidate > above else candidate + TERM_STRIDE)
