"""The basic types of the core: names, times, terms, roles, causes and rules.

1. All times are whole milliseconds of the member's own CLOCK_BOOTTIME, rounded down.
2. A time of one host is never compared with a time of another host.
"""

from collections.abc import Collection
from enum import Enum
from functools import cached_property
from typing import NewType

from hadelect.core.frozen import frozen_struct, replace

# A member's entry in HAD_LIST or HAD_WITNESS_LIST, such as "cm1:51450".
Name = NewType("Name", str)
# The number of one leadership. The scheduler may use it as a fencing token.
Term = NewType("Term", int)
# A point in time on CLOCK_BOOTTIME, or a length of time.
Millis = NewType("Millis", int)

# A member may only take terms whose remainder by TERM_STRIDE is its own term offset. That rule
# keeps terms unique.
TERM_STRIDE = 64
NO_TERM = Term(0)
# No decoder accepts a higher term, because JSON readers round larger numbers.
MAX_TERM = Term(2**53)
LONGEST_LEASE_MS = Millis(15_000)  # The upper limit of the lease in mode majority.
# Within this time after a member's start, every running peer has tried to connect to that member.
CALL_MS = 3000
# In mode lock, the core treats the lock as a peer with this name (election/lock.py).
LOCK = Name("lock")
# The mode in a record whose member has left the old mode, while the new mode is not confirmed.
NO_MODE = "changing"
# A peer's term is not believed if it exceeds our own by more than this (queries/terms.py). Even
# with one election a second, the term needs two years to grow so much.
TERM_LEAP = 2**32
# `member force` raises the term by so much, because the survivor may have missed some terms.
FORCE_LEAP = 2**20

# These messages, events and effects have another name in a step's `does` and in metrics than in
# the code. Users and older releases read those names. If you rename a class, add a row.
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
    """Return the name that flight records and metrics use for a class of the core."""
    return _PUBLIC_NAMES.get(kind.__name__, kind.__name__)


class Role(Enum):
    """A member's part in the election. The names are those of HTCondor's HAD."""

    PRE = "PRE"  # The member is starting. A process of an earlier run may be left.
    PASSIVE = "PASSIVE"  # The member follows a leader, or waits for one.
    ELECTION = "ELECTION"  # The member is a candidate.
    LEADER = "LEADER"


class Arbitration(Enum):
    """The pool's mode: the rule that decides who may lead."""

    NONE = "none"
    MAJORITY = "majority"
    LOCK = "lock"


class ControlleeState(Enum):
    STOPPED = "stopped"  # No process of the scheduler is left.
    STARTING = "starting"  # Includes the leader's wait for its state or for HAD_PRE_START.
    RUNNING = "running"
    STOPPING = "stopping"
    STOP_FAILED = "stop_failed"  # A process has survived SIGKILL.


class Cause(Enum):
    """Why a member's role changed. The metrics and the history show it."""

    BOOT = "boot"
    COLD_START = "cold_start"  # The member becomes a candidate while it knows no leader.
    SILENCE = "silence"  # The old leader has fallen silent.
    NOTICE = "notice"  # The old leader's supervisor has proven that its scheduler is dead.
    RESIGN = "resign"  # The leader resigned, but not in a planned move.
    HANDOVER = "handover"  # The leader resigned in a planned move.
    PRIMARY = "primary"  # The primary asked for the leadership.
    SHUTDOWN = "shutdown"
    UNFIT = "unfit"
    LOST_AUTHORITY = "lost_authority"
    SPLIT_BRAIN = "split_brain"
    LOST_ELECTION = "lost_election"
    FOLLOWS = "follows"  # The member has learned of a leader, directly or from a peer.
    RESTART = "restart"  # No role changed: the leader restarts its scheduler.


# A leadership that ends for one of these causes ends on purpose.
PLANNED = (Cause.HANDOVER, Cause.PRIMARY, Cause.SHUTDOWN)


class ActionKind(Enum):
    """Work that the core asks for and that ends later.

    The value of a hook or of the fence command is the name of its configuration variable.
    """

    CHECK = "CHECK"  # Run the health probe of the scheduler.
    PRE_START = "HAD_PRE_START"
    POST_START = "HAD_POST_START"
    PRE_STOP = "HAD_PRE_STOP"
    POST_STOP = "HAD_POST_STOP"
    ON_LEADER_CHANGE = "HAD_ON_LEADER_CHANGE"
    FENCE = "HAD_FENCE_COMMAND"
    PREPARE_STATE = "PREPARE_STATE"  # Put the newest state into the live files before a start.
    # Copy the scheduler's last writes to another member, before the leader resigns.
    FLUSH_STATE = "FLUSH_STATE"
    # Compare the state files before a planned stop, so that FLUSH_STATE has less to do.
    COMPARE_STATE = "COMPARE_STATE"


# These actions are requests to the replication daemon. All others are commands.
OF_STATE = (ActionKind.PREPARE_STATE, ActionKind.FLUSH_STATE, ActionKind.COMPARE_STATE)


class Outcome(Enum):
    """The result of a hook, a probe or another action."""

    DONE = "done"
    FAILED = "failed"  # The action reported a failure, or took too long.
    UNKNOWN = "unknown"  # The action could not run, or its result is not known.


class VoteDenial(Enum):
    """Why a member does not vote for a candidate."""

    LEADER_ALIVE = "LEADER_ALIVE"  # The voter leads, or takes its leader for alive.
    HIGHER_PRIORITY = "HIGHER_PRIORITY"  # The voter ranks before the candidate, and wants to lead.
    # The voter has promised its vote to another member or to itself, or its scheduler still runs.
    PROMISED = "PROMISED"
    OLD_TERM = "OLD_TERM"  # The voter knows this term or a higher one already.
    # The voter is starting, may have forgotten a promise, or has a mode that the pool has not
    # confirmed yet.
    MUTE = "MUTE"
    BLANK = "BLANK"  # The voter has no record, and has not yet learned the terms of the others.
    NO_STORE = "NO_STORE"  # The voter cannot write its vote to disk.
    NOT_A_MEMBER = "NOT_A_MEMBER"  # The candidate is not a head node in the voter's list.
    INCOMPATIBLE = "INCOMPATIBLE"  # An incompatible peer of the voter might run a scheduler.
    OLD_CONFIG = "OLD_CONFIG"  # The candidate has an older agreed configuration than the voter.
    DEACTIVATED = "DEACTIVATED"  # `hadelect deactivate` has reached the voter.


@frozen_struct
class Leadership:
    """A term and its leader. The term alone may repeat in a pool that has lost its records."""

    term: Term
    leader: Name


@frozen_struct
class Identity:
    """The settings that must be equal on all members. Members that differ refuse each other."""

    pool: str
    members: tuple[Name, ...]  # The head nodes in force, with the highest priority first.
    witnesses: tuple[Name, ...]  # The witnesses in force. A witness votes, but never leads.
    arbitration: Arbitration
    controllee: str  # The scheduler's name (HAD_CONTROLLEE).

    @cached_property
    def voters(self) -> tuple[Name, ...]:
        return self.members + self.witnesses


@frozen_struct
class Hold:
    """A `hadelect pause` or a `hadelect disable` (membership/hold.py).

    While a hold lasts, the scheduler stays on one member, the holder, and no other member may lead.
    """

    holder: Name
    is_pause: bool  # False for `disable`. In a pause, a scheduler that exits is not restarted.
    because: str
    # When the hold was asked for, in seconds since 1970. The core uses only the difference to
    # `until`, so wall clocks need not agree.
    since: int
    # When the holder ends the hold, in seconds since 1970. It is 0 if only an operator ends it.
    until: int = 0
    # When the holder got the order, on the holder's clock. This time also tells two holds apart.
    asked_at: Millis = Millis(0)

    @property
    def length_ms(self) -> Millis:
        """Return the length of the hold, or 0 if it has no time limit."""
        return Millis((self.until - self.since) * 1000 if self.until else 0)


# For each name under which two machines were seen, the id of the one machine that may vote under
# that name (membership/twins.py).
Machines = tuple[tuple[Name, str], ...]


@frozen_struct
class PoolSettings:
    """What all members agree on."""

    members: tuple[Name, ...]  # The head nodes, with the highest priority first.
    witnesses: tuple[Name, ...]
    # One for each of `voters`. A member's offset never changes while the member belongs to the
    # pool, so that terms stay unique.
    term_offsets: tuple[int, ...]
    lease_ms: Millis
    hold: Hold | None = None
    machines: Machines = ()

    @property
    def voters(self) -> tuple[Name, ...]:
        return self.members + self.witnesses


# The `term` and the `number` of a PoolConfig. The newer id is greater.
ConfigId = tuple[Term, int]
NO_CONFIG: ConfigId = (NO_TERM, 0)


@frozen_struct
class PoolConfig:
    """The agreed configuration: one numbered edition of the PoolSettings.

    A leader writes it, and it is in force when a majority has it on disk
    (membership/pool_config.py).
    """

    term: Term  # The term of the leader that wrote this configuration.
    number: int  # Grows by one with each of the two writes of a change.
    now: PoolSettings
    # The old settings while a change is under way, or else None. During the change, a leader needs
    # a majority under both `now` and `before`.
    before: PoolSettings | None = None

    @property
    def id(self) -> ConfigId:
        return (self.term, self.number)

    @property
    def hold(self) -> Hold | None:
        """Return the hold in force. It stays in force until the change that ends it is complete."""
        return self.now.hold or (self.before.hold if self.before else None)


@frozen_struct
class Rules:
    """The part of one member's configuration that the core needs.

    The rules are first made from the member's own file. `membership/pool_config.py` then puts in
    the member lists and the lease that the pool has agreed on.
    """

    me: Name
    identity: Identity
    heartbeat_ms: Millis = Millis(500)
    lease_ms: Millis = Millis(3000)
    margin_ms: Millis = Millis(500)  # The scheduler is killed this long before the lease ends.
    use_primary: bool = False
    # A primary that could lead waits this long before it asks for the leadership.
    preempt_delay_ms: Millis = Millis(0)
    # After so many exits of the scheduler within `restart_window_ms`, a leader tries to hand over.
    restart_limit: int = 3
    restart_window_ms: Millis = Millis(300_000)
    unfit_cooldown_ms: Millis = Millis(360_000)
    actions: tuple[ActionKind, ...] = ()  # The commands that the administrator has configured.
    check_interval_ms: Millis = Millis(10_000)
    check_failures: int = 3  # The scheduler is ended after this many failed probes in a row.
    check_digest: str = ""  # Shows whether a reload has changed the probe's command.
    # For this long after a start, failed probes are ignored until one probe has passed.
    start_grace_ms: Millis = Millis(30_000)
    replicates: bool = False  # A replication daemon on each head node copies the state.
    shares_state: bool = False  # The state is known to be on a shared disk.
    # Set by REPLICATION_MAX_LAG.
    max_lag_ms: Millis = Millis(300_000)

    # The next fields are not configurable (docs/developer/election-timing.md). `with_short_waits`
    # fits them to a short lease.
    #
    # How long a candidate usually waits for answers (`round_end` in election/candidate.py). So this
    # is also the delay that an objection or a silent voter causes.
    round_ms: Millis = Millis(500)
    # Before it becomes a candidate, a member waits so long for each head node that ranks before it
    # (`Turn` in queries/ranking.py).
    stagger_ms: Millis = Millis(150)
    # A silent leader is asked `probe_count` times whether it lives, once in `probe_gap_ms`.
    probe_gap_ms: Millis = Millis(50)
    probe_count: int = 3
    # If a leader has named its successor, the other head nodes wait this long for the successor.
    successor_ms: Millis = Millis(300)
    # A Tick that is late by more than this shows a stall: the kernel did not schedule this process.
    stall_ms: Millis = Millis(50)
    # After we have refused an incompatible peer, it can block elections for this time plus a lease.
    refused_ms: Millis = Millis(15_000)

    # The next fields come from the agreed configuration. They are empty until that is applied.
    #
    # The names whose votes count. A leader needs a majority of each list. There are two lists
    # during a change, and one list otherwise.
    lists: tuple[tuple[Name, ...], ...] = ()
    # One for each of `voters`. If empty, a member's term offset is its position in `voters`.
    term_offsets: tuple[int, ...] = ()
    # Members that we talk to although their votes do not count. They are being added, or only our
    # own file names them.
    guests: tuple[Name, ...] = ()
    # The hold that binds this member. It is None once the member has waited out the time limit.
    hold: Hold | None = None
    machines: Machines = ()

    machine: str = ""  # The id of this member's own machine.

    @cached_property
    def voters(self) -> tuple[Name, ...]:
        return self.identity.voters

    @cached_property
    def others(self) -> tuple[Name, ...]:
        return tuple(name for name in self.voters + self.guests if name != self.me)

    @cached_property
    def peers(self) -> tuple[Name, ...]:
        return self.others + ((LOCK,) if self.uses_lock else ())

    @cached_property
    def uses_lock(self) -> bool:
        return self.identity.arbitration is Arbitration.LOCK

    @cached_property
    def counts_votes(self) -> bool:
        """Return whether a leader needs a majority or the lock, as in every mode but none."""
        return self.identity.arbitration is not Arbitration.NONE

    @cached_property
    def electors(self) -> tuple[Name, ...]:
        """Return the names whose votes count when there is no hold and no change of the members."""
        return (LOCK,) if self.uses_lock else self.voters

    @cached_property
    def electorates(self) -> tuple[tuple[Name, ...], ...]:
        """Return the lists in each of which a leader needs a majority, with the new list first."""
        return self.lists or (self.electors,)

    @cached_property
    def majority(self) -> int:
        """Return how many votes are a majority. While the voters change, the new list applies."""
        return len(self.electorates[0]) // 2 + 1

    @cached_property
    def never_leads(self) -> bool:
        """Return whether the pool's settings bar this member from leading."""
        return self.me not in self.identity.members or (self.hold is not None and not self.holds)

    @cached_property
    def holds(self) -> bool:
        """Return whether a pause or disable keeps the scheduler on this member."""
        return self.hold is not None and self.hold.holder == self.me

    @cached_property
    def elects_itself(self) -> bool:
        """Return whether this member needs no votes, as the holder of a hold with no time limit."""
        return self.holds and self.is_alone

    @cached_property
    def paused(self) -> bool:
        """Return whether a pause is in force, so the scheduler is neither probed nor restarted."""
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
        """Return the interval at which a member that does not lead sends a Report to its peers."""
        return Millis(max(self.heartbeat_ms, self.lease_ms // 3))

    @cached_property
    def probing_ms(self) -> Millis:
        """Return for how long a standby probes a silent leader, just before the lease ends."""
        # Each Probe also replaces the connection to the leader, and that must not happen while the
        # leader could still renew its lease. So this time is shorter than the smallest margin,
        # which is a sixth of the lease.
        return Millis(self.probe_count * self.probe_gap_ms)

    @cached_property
    def greet_ms(self) -> Millis:
        """Return the time within which all running peers connect to a member that has just started.

        A peer that has no connection tries again after one heartbeat at most.
        """
        return Millis(self.heartbeat_ms * 3 // 2)

    @cached_property
    def retry_refused_ms(self) -> Millis:
        """Return how long to wait before we dial an incompatible peer again."""
        return Millis(min(5000, self.lease_ms // 2))

    def has_majority(self, names: Collection[Name]) -> bool:
        """Return whether `names` include a majority of every list of voters that is in force."""
        lists = self.electorates
        return all(2 * sum([name in names for name in one]) > len(one) for one in lists)

    @cached_property
    def is_alone(self) -> bool:
        """Return whether this member's own vote is a majority, so that it needs no other vote."""
        return self.has_majority((self.me,))

    def counts_machine(self, name: Name, machine: str) -> bool:
        """Return whether the machine with this id may take part in the pool as the member `name`.

        The id is "" until the peer's first Hello, and a datagram may arrive before that.
        """
        return not (self.machines and machine) or dict(self.machines).get(name, machine) == machine

    def position(self, name: Name) -> int:
        """Return the index in `voters`: lower means a higher priority. Unknown names come last."""
        return self.voters.index(name) if name in self.voters else len(self.voters)

    def term_offset(self, name: Name) -> int:
        """Return the remainder by TERM_STRIDE of all terms of `name`, or -1 for a non-member."""
        if name not in self.voters:
            return -1
        place = self.voters.index(name)
        return self.term_offsets[place] if self.term_offsets else place

    def priority(self, name: Name) -> int | None:
        """Return a head node's HadSelfID as in HTCondor, or None for any other name."""
        members = self.identity.members
        return len(members) - 1 - members.index(name) if name in members else None


def with_short_waits(rules: Rules) -> Rules:
    """Return `rules` with each of the election's fixed waits limited to a fraction of the lease."""
    lease_ms = rules.lease_ms
    return replace(
        rules,
        round_ms=Millis(min(rules.round_ms, lease_ms // 2)),
        successor_ms=Millis(min(rules.successor_ms, lease_ms * 3 // 10)),
        stagger_ms=Millis(min(rules.stagger_ms, lease_ms * 3 // 20)),
        probe_gap_ms=Millis(min(rules.probe_gap_ms, lease_ms // 20)),
    )


def promise_length(lease_ms: Millis) -> Millis:
    """Return how long a voter's promise lasts: longer than the lease, because clocks drift."""
    return Millis(lease_ms + max(20, -(-lease_ms // 100)))


def next_term(above: Term, term_offset: int) -> Term:
    """Return the lowest term above `above` whose remainder by TERM_STRIDE is `term_offset`."""
    block = above // TERM_STRIDE
    candidate = block * TERM_STRIDE + term_offset
    return Term(candidate if candidate > above else candidate + TERM_STRIDE)


def seconds(length_ms: int) -> float:
    return max(0, length_ms) / 1000
