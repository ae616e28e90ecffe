"""The configuration as one object. No other module sees its text, the environment or a default.

All times are float seconds, as in the files. `rules_of` (runtime/membership.py) converts them
for the core.
"""

from ipaddress import IPv4Interface, IPv6Interface
from pathlib import Path

from hadelect.core.frozen import frozen_struct

RECORD_FILE = "election.record"  # In HAD_STATE_DIR, from a member's first start on.


@frozen_struct
class Address:
    """One HAD_LIST entry. `name` is the member's name: the entry as written, without `<>`."""

    name: str
    host: str
    port: int


@frozen_struct
class ServiceAddress:
    """HAD_SERVICE_ADDRESS."""

    interface: IPv4Interface | IPv6Interface
    device: str  # "" = the one that is in its subnet.

    @property
    def packed(self) -> bytes:
        return self.interface.ip.packed

    @property
    def prefix(self) -> int:
        return self.interface.network.prefixlen


@frozen_struct
class ExternalSpec:
    """The commands with which another manager runs the scheduler."""

    start: tuple[str, ...]
    stop: tuple[str, ...]
    status: tuple[str, ...]
    kill: tuple[str, ...]  # Empty = none.
    cgroup: str  # The directory of its unit's cgroup v2; "" = none.
    kill_timeout: float
    status_timeout: float
    status_interval: float


@frozen_struct
class ControlleeSpec:
    """Everything that the supervisor needs to run the scheduler."""

    name: str  # HAD_CONTROLLEE, e.g. NEGOTIATOR.
    argv: tuple[str, ...]  # Empty on a witness, and if another manager runs the scheduler.
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    stop_signal: int = 15
    stop_timeout: float = 10.0
    start_grace: float = 30.0
    external: ExternalSpec | None = None  # Used instead of argv.


@frozen_struct
class ActionSpec:
    """One of the administrator's commands: a hook, the probe or the fence command."""

    name: str  # The variable that holds the command.
    argv: tuple[str, ...]
    timeout: float


MODULE_PROBE_SECONDS = 40.0  # A busy scheduler makes its users wait half a minute, too.


@frozen_struct
class CheckSpec:
    """How often the probe runs, and how many failures in a row count."""

    interval: float = 10.0
    failures: int = 3
    timeout: float = MODULE_PROBE_SECONDS  # This limits the questions of HAD_SCHEDULER.
    is_tuned: bool = False  # The administrator has set one of these three.


@frozen_struct
class LogSpec:
    path: Path | None = None  # None = stderr.
    max_bytes: int = 10_000_000
    debug: bool = False
    json: bool = False
    update_interval: float = 300.0
    variable: str = "HAD_LOG"  # The variable that names the file, for error messages.


@frozen_struct
class TlsSpec:
    cert: Path
    key: Path
    ca: Path


@frozen_struct
class ReplicationSpec:
    """The settings of this member's replication daemon. HAD uses some of them too."""

    daemons: tuple[Address, ...]  # REPLICATION_LIST, in the order of HAD_LIST.
    me: Address  # This member's own entry.
    roots: tuple[Path, ...]  # STATE_FILE.
    interval: float
    settle: float
    max_lag: float
    flush_timeout: float
    keep: int
    transfer_lifetime: float
    rate_limit: int  # Bytes per second; 0 = none.
    compression: str  # none, zstd.
    key_file: Path | None
    snapshot_command: tuple[str, ...]  # Empty = none.
    http_address: tuple[str, int] | None
    log: LogSpec


@frozen_struct
class Config:
    pool: str
    me: Address
    members: tuple[Address, ...]  # HAD_LIST, the highest priority first.
    witnesses: tuple[Address, ...]
    arbitration: str  # none, majority, lock.
    use_primary: bool
    preempt_delay: float
    connection_timeout: float
    heartbeat: float
    lease: float
    margin: float
    restart_limit: int
    restart_window: float
    unfit_cooldown: float
    controllee: ControlleeSpec
    fence_tree: str  # auto, namespace, cgroup, subreaper.
    allow_unfenced: bool
    state_dir: Path
    control_socket: Path
    http_address: tuple[str, int] | None  # None = off; port 0 = any free port.
    log: LogSpec
    tls: TlsSpec | None
    allow_insecure: bool
    http_is_asked: bool = True  # Somebody has set it; otherwise any free port will do.
    # Keys are values of core.vocabulary.ActionKind.
    actions: tuple[tuple[str, ActionSpec], ...] = ()
    check: CheckSpec = CheckSpec()
    ready: ActionSpec | None = None
    scheduler: str = ""  # HAD_SCHEDULER.
    advertise: Path | None = None  # HTCondor's condor_advertise, which may not be installed.
    max_history: int = 4_000_000  # Bytes; 0 = no limit.
    max_flight: int = 16_000_000  # Bytes of the flight recorder's files; 0 = off.
    lock_file: Path | None = None  # HAD_LOCK_FILE.
    state_files: tuple[Path, ...] = ()  # STATE_FILE, if somebody has set it.
    service_address: ServiceAddress | None = None
    replication: ReplicationSpec | None = None  # None = no state is replicated to this member.
    max_lag: float = 300.0  # REPLICATION_MAX_LAG, by which a witness judges the others' copies.
    # On a witness, this is the scheduler's command. The witness looks for such a process and never
    # starts one, so the command is not checked, and its program may be missing.
    witnessed_argv: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    values: tuple[tuple[str, str], ...] = ()  # Every variable, with its text in force.
    digest: str = ""  # Of all values that should be equal on all members.

    @property
    def voters(self) -> tuple[Address, ...]:
        return self.members + self.witnesses

    @property
    def state_paths(self) -> tuple[Path, ...]:
        """Return the scheduler's state, replicated or not. Only a replicated one has a default."""
        return self.replication.roots if self.replication else self.state_files

    @property
    def saved_copies(self) -> Path:
        """The replication daemon makes one directory for each saved copy here."""
        return self.state_dir / "replication" / "aside"

    @property
    def hooks_take(self) -> float:
        """Seconds for which hooks and the last copy of the state may delay a planned stop, at most.

        This counts three hooks: one that is running, and two of the stop itself.
        """
        hooks = 3 * max((spec.timeout for key, spec in self.actions if key != "CHECK"), default=0.0)
        return hooks + (self.replication.flush_timeout if self.replication else 0.0)

    @property
    def witness(self) -> bool:
        return self.me in self.witnesses

    @property
    def state_lock(self) -> Path:
        """Held as a shared lock while a scheduler may use the replicated state (state_lock.py)."""
        return self.state_dir / "state.lock"

    @property
    def replication_socket(self) -> Path:
        """The socket on which this member's replication daemon answers HAD and operators."""
        return self.state_dir / "replication.sock"


@frozen_struct
class PoolView:
    """The addresses of the members and how to connect, for a client that only asks them."""

    pool: str
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    control_socket: Path
    state_dir: Path
    tls: TlsSpec | None
    replication: tuple[Address, ...] = ()  # REPLICATION_LIST; empty = nothing is replicated.
    runs_negotiator: bool = False  # Hadelect itself runs HTCondor's negotiator.
    http_address: tuple[str, int] | None = None  # HAD_HTTP_ADDRESS; None = off.
    lock_file: Path | None = None  # HAD_LOCK_FILE, in mode lock.
    is_named: bool = False  # HAD_POOL is set. A client's file may leave the name out.


@frozen_struct
class MonitorSpec:
    """The settings of `hadelect monitor`."""

    state: Path
    missing: float  # Seconds.
    bound: float  # Seconds without a scheduler that a failover may take: see `failover_bound`.
    max_lag: float  # REPLICATION_MAX_LAG.
    command: tuple[str, ...]  # Empty = mail.
    sendmail: Path
    mail_to: str


# --- the guarantees of a pool with this configuration, in numbers ---

ROUND_SECONDS = 0.5  # One election round; the same as the core's Rules.round_ms.


def majority(config: Config) -> int:
    return len(config.voters) // 2 + 1


def survives(config: Config) -> int:
    """How many members may fail at once while the pool still has a leader."""
    if config.arbitration == "majority":
        return min(len(config.voters) - majority(config), len(config.members) - 1)
    return len(config.members) - 1


def failover_bound(config: Config) -> float:
    """Seconds from a silent leader's last message to the next scheduler, at worst, on idle hosts.

    This is the lease, plus 1 % for the voters (at least 20 ms), plus one election round. In mode
    lock, the others look at the lock only three times in a lease. After a crash with a death notice
    it takes only milliseconds.
    """
    return bound_of_lease(config.lease, config.arbitration)


def bound_of_lease(lease: float, arbitration: str) -> float:
    look = lease / 3 if arbitration == "lock" else 0.0
    return lease + max(0.02, lease / 100) + min(ROUND_SECONDS, lease / 2) + look
