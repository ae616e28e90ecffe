"""This module defines the basic types of the core: names, times, terms, roles, causes and rules.

1. All times are whole milliseconds of the member's own CLOCK_BOOTTIME, rounded down.
2. A time of one host is never compared with a time of another host.
"""

from collections.abc import Collection
from enum import Enum
from functools import cached_property
from typing import NewType

from hadelect.core.frozen import frozen_struct, replace

# A Name is a member's entry in HAD_LIST or HAD_WITNESS_LIST, such as "cm1:51450".
Name = NewType("Name", str)
# A Term is the number of one leadership. The scheduler may use it as a fencing token.
Term = NewType("Term", int)
# A Millis is a point in time on CLOCK_BOOTTIME, or a length of time, in milliseconds.
Millis = NewType("Millis", int)

# A member may only take terms whose remainder by TERM_STRIDE is its own term offset. That rule
# keeps terms unique.
TERM_STRIDE = 64
NO_TERM = Term(0)
# No decoder accepts a term above MAX_TERM, because JSON readers round larger numbers.
MAX_TERM = Term(2**53)
# In mode majority, no member may have a longer lease than LONGEST_LEASE_MS.
LONGEST_LEASE_MS = Millis(15_000)
# Within CALL_MS after a member has started, every peer that misses it has dialled it.
CALL_MS = 3000
# In mode lock, the core treats the lock as a peer with this name (election/lock.py).
LOCK = Name("lock")
# A record has NO_MODE while its member has left the old mode, and the new mode is not confirmed.
NO_MODE = "changing"
# No working member is more than TERM_LEAP behind the newest term. That would take one leadership a
# second for two years.
TERM_LEAP = 2**32
# `member force` raises the term by FORCE_LEAP, which is 16,384 leaderships, because the surviving
# member may have missed some.
FORCE_LEAP = 2**20

# These messages, events and effects have another name in flight records and metrics than in the
# code. Users and older releases read those names. If you rename a class, add a row.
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
    """A Role is a member's part in the election: PRE, PASSIVE, ELECTION or LEADER.

    PRE means that the member is still starting, PASSIVE that it is a standby or a witness, and
    ELECTION that it is a candidate. The names are those of HTCondor's HAD.
    """

    PRE = "PRE"  # The member is starting. A process of an earlier run may be left.
    PASSIVE = "PASSIVE"  # The member follows a leader, or waits for one.
    ELECTION = "ELECTION"  # The member is a candidate.
    LEADER = "LEADER"


class Arbitration(Enum):
    """An Arbitration is the pool's mode: the rule that decides who may lead."""

    NONE = "none"
    MAJORITY = "majority"
    LOCK = "lock"


class ControlleeState(Enum):
    """A ControlleeState says whether the scheduler is stopped, starting, running or stopping.

    A fifth value, STOP_FAILED, says that the scheduler cannot be killed.
    """

    # STOPPED means that no process of the scheduler is left.
    STOPPED = "stopped"
    # STARTING includes the time in which a leader waits for its state or for HAD_PRE_START.
    STARTING = "starting"
    RUNNING = "running"
    STOPPING = "stopping"
    # STOP_FAILED means that a process has survived SIGKILL.
    STOP_FAILED = "stop_failed"


class Cause(Enum):
    """A Cause says why a member's role changed. The metrics and the history show it."""

    BOOT = "boot"
    COLD_START = "cold_start"  # The member has heard no leader since its start.
    SILENCE = "silence"  # The leader's lease ran out.
    NOTICE = "notice"  # The old leader's supervisor has proven that its scheduler is dead.
    RESIGN = "resign"  # The leader had to resign.
    HANDOVER = "handover"  # The leader resigned in a planned move.
    PRIMARY = "primary"  # The primary asked for the leadership.
    SHUTDOWN = "shutdown"
    UNFIT = "unfit"
    LOST_AUTHORITY = "lost_authority"
    SPLIT_BRAIN = "split_brain"
    LOST_ELECTION = "lost_election"
    FOLLOWS = "follows"  # The member has heard a leader, and follows it.
    RESTART = "restart"  # No role changed: the leader restarts its scheduler.


# A leadership that ends for one of these causes ends on purpose.
PLANNED = (Cause.HANDOVER, Cause.PRIMARY, Cause.SHUTDOWN)


class ActionKind(Enum):
    """An ActionKind names work that the core asks for and that ends later.

    The work is a hook, the health probe, the fence command, or a request to the replication daemon.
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
    """An Outcome is the result of a hook, a probe or another action: DONE, FAILED or UNKNOWN."""

    DONE = "done"
    FAILED = "failed"  # The action reported a failure, or took too long.
    UNKNOWN = "unknown"  # The action could not run, or its result is not known.


class VoteDenial(Enum):
    """A VoteDenial says why a member does not vote for a candidate."""

    LEADER_ALIVE = "LEADER_ALIVE"  # The voter leads, or still waits for its leader.
    HIGHER_PRIORITY = "HIGHER_PRIORITY"  # The voter becomes a candidate itself.
    # The voter has promised its vote to another member or to itself, or its scheduler still runs.
    PROMISED = "PROMISED"
    OLD_TERM = "OLD_TERM"  # The voter knows this term or a higher one already.
    MUTE = "MUTE"  # The voter is starting, may have forgotten a promise, or changes its mode.
    BLANK = "BLANK"  # The voter has no record, and has not yet learned the terms of the others.
    NO_STORE = "NO_STORE"  # The voter cannot write its vote to disk.
    NOT_A_MEMBER = "NOT_A_MEMBER"  # The candidate is not a head node in the voter's list.
    INCOMPATIBLE = "INCOMPATIBLE"  # An incompatible peer of the voter might run a scheduler.
    OLD_CONFIG = "OLD_CONFIG"  # The candidate has an older agreed configuration than the voter.
    DEACTIVATED = "DEACTIVATED"  # `hadelect deactivate` has reached the voter.


@frozen_struct
class Leadership:
    """A Leadership is one term together with the member that leads in that term.

    The term alone is not enough to identify a leadership, because a pool that has lost its records
    may use a term again.
    """

    term: Term
    leader: Name


@frozen_struct
class Identity:
    """An Identity holds the settings that must be equal on all members of a pool.

    These are the pool's name, the lists of head nodes and witnesses, the mode, and the scheduler's
    name. Two members that differ in these settings refuse each other.
    """

    pool: str
    # `members` are the head nodes of the HAD_LIST in force, with the highest priority first.
    members: tuple[Name, ...]
    # `witnesses` is the HAD_WITNESS_LIST in force. A witness votes, but never leads.
    witnesses: tuple[Name, ...]
    arbitration: Arbitration
    # `controllee` is the scheduler's name (HAD_CONTROLLEE).
    controllee: str

    @cached_property
    def voters(self) -> tuple[Name, ...]:
        return self.members + self.witnesses


@frozen_struct
class Hold:
    """A Hold is a `hadelect pause` or a `hadelect disable` (membership/hold.py).

    While a hold lasts, the scheduler stays on one member, the holder, and no other member may lead.
    """

    holder: Name
    # `is_pause` is True for `pause`, in which a scheduler that exits is not restarted. It is False
    # for `disable`.
    is_pause: bool
    because: str
    # `since` is when the hold was asked for, in seconds since 1970. The core uses only the
    # difference to `until`, so wall clocks need not agree.
    since: int
    # `until` is when the holder ends the hold by itself, in seconds since 1970. It is 0 if only an
    # operator ends the hold.
    until: int = 0
    # `asked_at` is when the holder got the order, on the holder's clock. It also tells two holds
    # apart.
    asked_at: Millis = Millis(0)

    @property
    def length_ms(self) -> Millis:
        """Return the time limit of this pause or disable as a length, or 0 if it has no limit."""
        return Millis((self.until - self.since) * 1000 if self.until else 0)


# Machines has an entry for each name under which two machines were seen. The entry gives the id of
# the one machine that may vote under that name (membership/twins.py).
Machines = tuple[tuple[Name, str], ...]


@frozen_struct
class PoolSettings:
    """PoolSettings are what all members agree on: who votes, the lease, and a pause or disable."""

    # `members` are the head nodes, with the highest priority first.
    members: tuple[Name, ...]
    witnesses: tuple[Name, ...]
    # `term_offsets` has one entry for each of `voters`. A member's entry never changes while the
    # member belongs to the pool, so that terms stay unique.
    term_offsets: tuple[int, ...]
    lease_ms: Millis
    # `hold` is None unless the pool is paused or disabled.
    hold: Hold | None = None
    machines: Machines = ()

    @property
    def voters(self) -> tuple[Name, ...]:
        return self.members + self.witnesses


# A ConfigId is the `term` and the `number` of a PoolConfig. The newer one is greater.
ConfigId = tuple[Term, int]
NO_CONFIG: ConfigId = (NO_TERM, 0)


@frozen_struct
class PoolConfig:
    """A PoolConfig is one numbered edition of the settings that all members agree on.

    It is called the agreed configuration. A leader writes it, and it is in force when a majority
    has it on disk (membership/pool_config.py).
    """

    # `term` is the term of the leader that wrote this configuration.
    term: Term
    # `number` grows by one with each of the two writes of a change.
    number: int
    now: PoolSettings
    # `before` has the old settings while a change is under way, and is None otherwise. While it is
    # set, a leader needs a majority under both `now` and `before`.
    before: PoolSettings | None = None

    @property
    def id(self) -> ConfigId:
        return (self.term, self.number)

    @property
    def hold(self) -> Hold | None:
        """Return the pause or disable that is in force, or None.

        A pause or disable stays in force until the change that ends it is complete.
        """
        return self.now.hold or (self.before.hold if self.before else None)


@frozen_struct
class Rules:
    """Rules are the part of one member's configuration that the core needs.

    They are first made from the member's own file. `membership/pool_config.py` then puts in the
    member lists and the lease that the pool has agreed on. All lengths of time are in milliseconds.
    """

    me: Name
    identity: Identity
    heartbeat_ms: Millis = Millis(500)
    lease_ms: Millis = Millis(3000)
    # The scheduler is killed `margin_ms` before the leader's lease ends.
    margin_ms: Millis = Millis(500)
    use_primary: bool = False
    # A primary that could lead waits `preempt_delay_ms` before it asks for the leadership.
    preempt_delay_ms: Millis = Millis(0)
    # A leader hands over when its scheduler has exited `restart_limit` times within
    # `restart_window_ms`.
    restart_limit: int = 3
    restart_window_ms: Millis = Millis(300_000)
    unfit_cooldown_ms: Millis = Millis(360_000)
    # `actions` are the hooks and other commands that the administrator has configured.
    actions: tuple[ActionKind, ...] = ()
    check_interval_ms: Millis = Millis(10_000)
    # The scheduler is ended after `check_failures` failed health probes in a row.
    check_failures: int = 3
    # `check_digest` is a digest of the probe's command. It shows whether a reload has changed that
    # command.
    check_digest: str = ""
    # For `start_grace_ms` after a start, failed probes are ignored until one probe has passed.
    start_grace_ms: Millis = Millis(30_000)
    # `replicates` says that a replication daemon on each head node copies the state.
    replicates: bool = False
    # A planned move is refused if the successor's copy has more lag than `max_lag_ms`.
    max_lag_ms: Millis = Millis(300_000)

    # The next fields are not configurable (docs/developer/election-timing.md). `with_short_waits`
    # fits them to a short lease.
    #
    # `round_ms` is how long a candidate waits for answers before it asks again. So it is also the
    # delay that an objection or a silent voter causes.
    round_ms: Millis = Millis(500)
    # Before a member becomes a candidate, it waits `stagger_ms` for each head node whose turn comes
    # earlier.
    stagger_ms: Millis = Millis(150)
    # A silent leader is asked `probe_count` times whether it lives, once in `probe_gap_ms`.
    probe_gap_ms: Millis = Millis(50)
    probe_count: int = 3
    # If a leader has named its successor, the other head nodes wait `successor_ms` for it.
    successor_ms: Millis = Millis(300)
    # If we wake up more than `stall_ms` late, the kernel has not scheduled this process.
    stall_ms: Millis = Millis(50)
    # An incompatible peer is taken as present for `refused_ms` and a lease after its last call.
    refused_ms: Millis = Millis(15_000)

    # The next fields come from the agreed configuration. They are empty in the rules of a file.
    #
    # `lists` has the names whose votes count. A leader needs a majority of each list. There are two
    # lists during a change, and one list otherwise.
    lists: tuple[tuple[Name, ...], ...] = ()
    # `term_offsets` has one entry for each of `voters`. If it is empty, a member's term offset is
    # its position in `voters`.
    term_offsets: tuple[int, ...] = ()
    # `guests` are members that we talk to although their votes do not count. They are being added,
    # or only our own file names them.
    guests: tuple[Name, ...] = ()
    # `hold` is the pause or disable that binds this member. It is None if the member has waited
    # until the time limit was over.
    hold: Hold | None = None
    machines: Machines = ()

    # `machine` is the id of this member's own machine.
    machine: str = ""

    @cached_property
    def voters(self) -> tuple[Name, ...]:
        return self.identity.voters

    @cached_property
    def others(self) -> tuple[Name, ...]:
        """Return the other members that this member talks to over the network."""
        return tuple(name for name in self.voters + self.guests if name != self.me)

    @cached_property
    def peers(self) -> tuple[Name, ...]:
        """Return the other members that this member talks to, and in mode lock also the lock."""
        return self.others + ((LOCK,) if self.uses_lock else ())

    @cached_property
    def uses_lock(self) -> bool:
        return self.identity.arbitration is Arbitration.LOCK

    @cached_property
    def counts_votes(self) -> bool:
        """Return whether a leader needs a majority or the lock, as in every mode but none.

        In mode none, a candidate needs only the consent of the members that it reaches.
        """
        return self.identity.arbitration is not Arbitration.NONE

    @cached_property
    def electors(self) -> tuple[Name, ...]:
        """Return the names whose votes normally count: all members, or in mode lock only the lock.

        This ignores a pause, a disable, and a change of the members that is under way.
        """
        return (LOCK,) if self.uses_lock else self.voters

    @cached_property
    def electorates(self) -> tuple[tuple[Name, ...], ...]:
        """Return the lists of voters in each of which a leader needs a majority.

        There are two lists while the agreed settings are being changed. The new list comes first.
        """
        return self.lists or (self.electors,)

    @cached_property
    def majority(self) -> int:
        """Return how many votes are a majority. While the voters change, the new list applies."""
        return len(self.electorates[0]) // 2 + 1

    @cached_property
    def never_leads(self) -> bool:
        """Return whether this member is barred from leading by the pool's settings.

        That is so if it is a witness, if it is in no list, or if a pause or disable keeps the
        scheduler on another member.
        """
        return self.me not in self.identity.members or (self.hold is not None and not self.holds)

    @cached_property
    def holds(self) -> bool:
        """Return whether a pause or disable keeps the scheduler on this member."""
        return self.hold is not None and self.hold.holder == self.me

    @cached_property
    def elects_itself(self) -> bool:
        """Return whether this member leads without votes, because of a pause or disable.

        That is so if the pause or disable keeps the scheduler on this member and has no time limit.
        """
        return self.holds and self.is_alone

    @cached_property
    def paused(self) -> bool:
        """Return whether `hadelect pause` is in force.

        The scheduler is then neither probed nor restarted.
        """
        return self.hold is not None and self.hold.is_pause

    @cached_property
    def is_voter(self) -> bool:
        return self.me in self.voters

    @cached_property
    def witness(self) -> bool:
        """Return whether this member is a witness."""
        return self.me in self.identity.witnesses

    @cached_property
    def primary(self) -> Name | None:
        """Return the first head node in HAD_LIST if HAD_USE_PRIMARY is set, or else None."""
        return self.identity.members[0] if self.use_primary else None

    @cached_property
    def report_ms(self) -> Millis:
        """Return the interval at which a member that does not lead sends a Report to its peers."""
        return Millis(max(self.heartbeat_ms, self.lease_ms // 3))

    @cached_property
    def probing_ms(self) -> Millis:
        """Return for how long a standby asks a silent leader whether it is still alive.

        The standby asks just before it would replace that leader: by default, in the last 150 ms of
        the lease.
        """
        # This time is shorter than the smallest margin, which is a sixth of the lease. Each
        # question also replaces the connection to the leader, and that must not happen while the
        # leader could still renew its lease.
        return Millis(self.probe_count * self.probe_gap_ms)

    @cached_property
    def greet_ms(self) -> Millis:
        """Return the time within which all running peers connect to a member that has just started.

        That is one and a half heartbeats, because a peer that has no connection tries again after
        one heartbeat at most.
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

        The answer is False only if the pool has stored another machine's id for that name. An
        earlier release sends an empty id, which is always accepted.
        """
        return not (self.machines and machine) or dict(self.machines).get(name, machine) == machine

    def position(self, name: Name) -> int:
        """Return the index of `name` in the list of head nodes and witnesses.

        A lower index means a higher priority. A name that is not in the list comes after all
        others.
        """
        return self.voters.index(name) if name in self.voters else len(self.voters)

    def term_offset(self, name: Name) -> int:
        """Return the remainder by TERM_STRIDE that every term led by `name` has.

        Return -1 if `name` is not a member.
        """
        if name not in self.voters:
            return -1
        place = self.voters.index(name)
        return self.term_offsets[place] if self.term_offsets else place

    def priority(self, name: Name) -> int | None:
        """Return the priority of a head node as HTCondor's HadSelfID, or None for any other name.

        The first of N head nodes has the priority N-1, and the last has 0.
        """
        members = self.identity.members
        return len(members) - 1 - members.index(name) if name in members else None


def with_short_waits(rules: Rules) -> Rules:
    """Return `rules` with each of the election's fixed waits limited to a fraction of the lease.

    For example, a candidate waits at most half a lease for answers. Nothing changes if the lease is
    1 s or longer.
    """
    lease_ms = rules.lease_ms
    return replace(
        rules,
        round_ms=Millis(min(rules.round_ms, lease_ms // 2)),
        successor_ms=Millis(min(rules.successor_ms, lease_ms * 3 // 10)),
        stagger_ms=Millis(min(rules.stagger_ms, lease_ms * 3 // 20)),
        probe_gap_ms=Millis(min(rules.probe_gap_ms, lease_ms // 20)),
    )


def promise_length(lease_ms: Millis) -> Millis:
    """Return how long a voter's promise to a leader lasts, if the leader has this lease.

    The promise is 1 % longer than the lease, and at least 20 ms longer, because clocks drift.
    """
    return Millis(lease_ms + max(20, -(-lease_ms // 100)))


def next_term(above: Term, term_offset: int) -> Term:
    """Return the lowest term above `above` whose remainder by TERM_STRIDE is `term_offset`."""
    block = above // TERM_STRIDE
    candidate = block * TERM_STRIDE + term_offset
    return Term(candidate if candidate > above else candidate + TERM_STRIDE)
