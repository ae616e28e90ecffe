"""The configuration as one frozen object.

Its values already combine the files, the environment, --set and the defaults. All times are in
seconds. `rules_of` in state_dir/membership.py converts them for the core.
"""

from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface
from pathlib import Path

from hadelect.core.frozen import frozen_struct

RECORD_FILE = "election.record"  # Exists in HAD_STATE_DIR from a member's first start on.


@frozen_struct
class Address:
    """One entry of a list such as HAD_LIST."""

    name: str  # As written, without `<>`. In HAD_LIST and HAD_WITNESS_LIST, the member's name.
    host: str
    port: int


@frozen_struct
class ServiceAddress:
    """The parsed HAD_SERVICE_ADDRESS."""

    interface: IPv4Interface | IPv6Interface
    device: str  # If empty, hadelect chooses a device in the address's subnet.

    @property
    def packed(self) -> bytes:
        return self.interface.ip.packed

    @property
    def prefix(self) -> int:
        return self.interface.network.prefixlen


@frozen_struct
class CollectorAddress:
    """One head node's entry in HAD_COLLECTOR_ADDRESSES."""

    head: Address
    extra: ServiceAddress  # The address in the form in which the leader takes it.

    @property
    def ip(self) -> IPv4Address | IPv6Address:
        return self.extra.interface.ip


@frozen_struct
class ExternalSpec:
    """The commands that control a scheduler which another manager, such as systemd, runs."""

    start: tuple[str, ...]
    stop: tuple[str, ...]
    status: tuple[str, ...]
    kill: tuple[str, ...]  # Empty if <X>_KILL is not set.
    cgroup: str  # The directory of the unit's cgroup v2. Empty if <X>_UNIT is not set.
    kill_timeout: float
    status_timeout: float
    status_interval: float


@frozen_struct
class ControlleeSpec:
    """How the supervisor starts and stops the scheduler."""

    name: str  # Set by HAD_CONTROLLEE, for example NEGOTIATOR.
    argv: tuple[str, ...]  # Empty on a witness, and if another manager runs the scheduler.
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    stop_signal: int = 15
    stop_timeout: float = 10.0
    start_grace: float = 30.0
    external: ExternalSpec | None = None  # If set, it is used instead of `argv`.


@frozen_struct
class ActionSpec:
    """A command that the administrator has configured, such as a hook or a probe."""

    name: str  # The variable that contains the command.
    argv: tuple[str, ...]
    timeout: float


# The default interval and timeout of the probe that HAD_SCHEDULER provides. The time is long,
# because a busy but healthy scheduler can make its users wait for half a minute.
MODULE_PROBE_SECONDS = 40.0


@frozen_struct
class CheckSpec:
    """The settings of the scheduler's health probe."""

    interval: float = 10.0
    failures: int = 3  # After this many failures in a row, the scheduler is restarted.
    timeout: float = MODULE_PROBE_SECONDS  # For each request of HAD_SCHEDULER's probe.
    # HAD_SCHEDULER is set, but neither <X>_CHECK nor <X>_CHECK_FAILURES. Failed probes then cause
    # no restart by themselves. Instead, had/service/hangs.py decides.
    is_built_in: bool = False
    is_timeout_chosen: bool = False  # If False, the scheduler's module may wait longer.


@frozen_struct
class LogSpec:
    path: Path | None = None  # None means stderr.
    max_bytes: int = 10_000_000
    debug: bool = False
    json: bool = False
    update_interval: float = 300.0
    variable: str = "HAD_LOG"  # The variable to name in errors about the log file.


@frozen_struct
class TlsSpec:
    cert: Path
    key: Path
    ca: Path


@frozen_struct
class ReplicationSpec:
    """The settings of this head node's replication daemon. HAD uses some of them, too."""

    daemons: tuple[Address, ...]  # Set by REPLICATION_LIST, in the order of HAD_LIST.
    me: Address  # Our own entry in `daemons`.
    roots: tuple[Path, ...]  # The entries of STATE_FILE.
    interval: float
    settle: float
    max_lag: float
    flush_timeout: float
    keep: int
    transfer_lifetime: float
    rate_limit: int  # In bytes per second. 0 means no limit.
    compression: str  # "none" or "zstd".
    key_file: Path | None
    snapshot_command: tuple[str, ...]  # Empty if no command is configured.
    http_address: tuple[str, int] | None
    log: LogSpec
    is_lifetime_asked: bool = True  # The user has set MAX_TRANSFER_LIFETIME.


@frozen_struct
class Config:
    pool: str
    me: Address
    members: tuple[Address, ...]  # Only the head nodes (HAD_LIST), the highest priority first.
    witnesses: tuple[Address, ...]
    arbitration: str  # The mode: "none", "majority" or "lock".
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
    fence_tree: str  # "auto", "namespace", "cgroup" or "subreaper".
    allow_unfenced: bool
    state_dir: Path
    control_socket: Path
    http_address: tuple[str, int] | None  # None if HTTP is off. Port 0 means any free port.
    log: LogSpec
    tls: TlsSpec | None
    allow_insecure: bool
    # True if HAD_HTTP_ADDRESS is set. Otherwise HAD takes any free port if the default is in use.
    http_is_asked: bool = True
    is_mode_written: bool = True
    is_state_shared: bool = False  # Set by HAD_STATE_IS_SHARED.
    is_lease_chosen: bool = True  # If False, the lease is only the default.
    # The first element of each pair is a value of core.vocabulary.ActionKind.
    actions: tuple[tuple[str, ActionSpec], ...] = ()
    check: CheckSpec = CheckSpec()
    ready: ActionSpec | None = None
    scheduler: str = ""  # Set by HAD_SCHEDULER.
    advertise: Path | None = None  # The path of condor_advertise, which may be missing.
    max_history: int = 4_000_000  # In bytes. 0 means no limit.
    max_flight: int = 16_000_000  # In bytes. 0 means that the flight recorder is off.
    lock_file: Path | None = None
    state_files: tuple[Path, ...] = ()  # STATE_FILE if it is set, and never its default.
    state_mounts: tuple[Path, ...] = ()  # Set by HAD_STATE_MOUNTS.
    pool_replicates: bool = False  # Unlike `replication`, this is also known on a witness.
    service_address: ServiceAddress | None = None
    collector_addresses: tuple[CollectorAddress, ...] = ()
    replication: ReplicationSpec | None = None  # None on a witness, and without replication.
    # A witness has no `replication`, but needs REPLICATION_MAX_LAG to judge the head nodes' copies.
    max_lag: float = 300.0
    # On a witness, this is the scheduler's command. The witness looks for such a process and never
    # starts one, so the command is not checked, and its program may be missing.
    witnessed_argv: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    values: tuple[tuple[str, str], ...] = ()  # Each variable with the text of its effective value.
    digest: str = ""  # A hash of all values that should be equal on all members.

    @property
    def voters(self) -> tuple[Address, ...]:
        return self.members + self.witnesses

    @property
    def state_paths(self) -> tuple[Path, ...]:
        """Return the files and directories of the scheduler's state (STATE_FILE).

        Without replication, the default of STATE_FILE does not apply, so the result may be empty.
        """
        return self.replication.roots if self.replication else self.state_files

    @property
    def shared_state(self) -> tuple[Path, ...]:
        """Return the paths of a head node's state if they are not replicated."""
        return () if self.replication or self.witness else self.state_files

    @property
    def checks_state_before_start(self) -> bool:
        return bool(self.shared_state or self.state_mounts) and not self.witness

    @property
    def saved_copies(self) -> Path:
        """Return the directory that has one subdirectory for each saved copy."""
        return self.state_dir / "replication" / "aside"

    @property
    def catalog(self) -> Path:
        """Return the replication daemon's database of versions."""
        return self.state_dir / "replication" / "catalog.sqlite"

    @property
    def hooks_take(self) -> float:
        """Return for how long hooks and the copying of the last changes may delay a planned stop.

        This allows for three hooks: one that is already running, HAD_PRE_STOP and HAD_POST_STOP.
        """
        hooks = 3 * max((spec.timeout for key, spec in self.actions if key != "CHECK"), default=0.0)
        return hooks + (self.replication.flush_timeout if self.replication else 0.0)

    @property
    def witness(self) -> bool:
        return self.me in self.witnesses

    @property
    def state_lock(self) -> Path:
        """Return the file that is locked while a scheduler may be using the replicated state."""
        return self.state_dir / "state.lock"

    @property
    def replication_socket(self) -> Path:
        return self.state_dir / "replication.sock"


@frozen_struct
class PoolView:
    """The part of the configuration that a client such as `hadelect status` needs."""

    pool: str
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    control_socket: Path
    state_dir: Path
    tls: TlsSpec | None
    replication: tuple[Address, ...] = ()  # REPLICATION_LIST, or empty without replication.
    runs_negotiator: bool = False  # True if hadelect itself runs HTCondor's negotiator.
    http_address: tuple[str, int] | None = None  # None if HTTP is off.
    lock_file: Path | None = None  # None except in mode lock.
    is_named: bool = False  # True if HAD_POOL is set. A client's file may leave that variable out.
    service_address: ServiceAddress | None = None
    collector_addresses: tuple[CollectorAddress, ...] = ()

    @property
    def voters(self) -> tuple[Address, ...]:
        return self.members + self.witnesses


@frozen_struct
class MonitorSpec:
    """The settings of `hadelect monitor`."""

    state: Path  # The file in which the monitor remembers failures.
    missing: float  # Set by HAD_MONITOR_MISSING.
    # The longest normal time without a scheduler: `failover_bound`, plus the time that the commands
    # before a start may take.
    bound: float
    command: tuple[str, ...]  # If empty, the monitor sends mail instead.
    sendmail: Path
    mail_to: str


# --- The guarantees of a pool with this configuration, in numbers ---

ROUND_SECONDS = 0.5  # The length of an election round, as in the core's Rules.round_ms.


def majority(config: Config) -> int:
    return len(config.voters) // 2 + 1


def survives(config: Config) -> int:
    """Return how many members may fail at once while the pool can still have a leader."""
    if config.arbitration == "majority":
        return min(len(config.voters) - majority(config), len(config.members) - 1)
    return len(config.members) - 1


def failover_bound(config: Config) -> float:
    """Return the longest time from a failed leader's last message to the next scheduler's start.

    This assumes idle machines.
    """
    return bound_of_lease(config.lease, config.arbitration)


def bound_of_lease(lease: float, arbitration: str) -> float:
    """Return the longest failover: the lease, the voters' extra wait, and one election round.

    The voters wait a little longer than the lease, because clocks drift. Mode lock adds a third of
    the lease, because the standbys read the lock only three times in a lease.
    """
    look = lease / 3 if arbitration == "lock" else 0.0
    return lease + max(0.02, lease / 100) + min(ROUND_SECONDS, lease / 2) + look
