"""The configuration as one frozen object. Code outside this package never sees the configuration's
text, the environment or a default.

All times are seconds as floats, as in the files. `rules_of` in runtime/membership.py converts them
for the core.
"""

from ipaddress import IPv4Interface, IPv6Interface
from pathlib import Path

from hadelect.core.frozen import frozen_struct

RECORD_FILE = "election.record"  # This file exists in HAD_STATE_DIR from a member's first start on.


@frozen_struct
class Address:
    """An Address is one entry of a list such as HAD_LIST.

    `name` is the entry as it is written, without `<>`. In HAD_LIST and HAD_WITNESS_LIST, that is
    the member's name.
    """

    name: str
    host: str
    port: int


@frozen_struct
class ServiceAddress:
    """A ServiceAddress is the parsed HAD_SERVICE_ADDRESS, the extra IP address that only the leader
    has.
    """

    interface: IPv4Interface | IPv6Interface
    device: str  # If `device` is empty, hadelect chooses a device in the address's subnet.

    @property
    def packed(self) -> bytes:
        return self.interface.ip.packed

    @property
    def prefix(self) -> int:
        return self.interface.network.prefixlen


@frozen_struct
class ExternalSpec:
    """An ExternalSpec contains the commands with which hadelect controls a scheduler that another
    manager, such as systemd, runs.
    """

    start: tuple[str, ...]
    stop: tuple[str, ...]
    status: tuple[str, ...]
    kill: tuple[str, ...]  # `kill` is empty if <X>_KILL is not set.
    # `cgroup` is the directory of the unit's cgroup v2. It is empty if <X>_UNIT is not set.
    cgroup: str
    kill_timeout: float
    status_timeout: float
    status_interval: float


@frozen_struct
class ControlleeSpec:
    """A ControlleeSpec tells the supervisor how to start and stop the scheduler: its program and
    arguments, its environment and user, the stop signal, and the time limits.
    """

    name: str  # This is HAD_CONTROLLEE, for example NEGOTIATOR.
    # `argv` is empty on a witness, and also if another manager runs the scheduler.
    argv: tuple[str, ...]
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    stop_signal: int = 15
    stop_timeout: float = 10.0
    start_grace: float = 30.0
    external: ExternalSpec | None = None  # If this is set, it is used instead of `argv`.


@frozen_struct
class ActionSpec:
    """An ActionSpec is one command that the administrator has configured, such as a hook or a
    probe, with its time limit.
    """

    name: str  # This is the name of the variable that contains the command.
    argv: tuple[str, ...]
    timeout: float


# This is the default interval and timeout of the probe that HAD_SCHEDULER provides. It is long,
# because a busy but healthy scheduler can make its users wait for half a minute.
MODULE_PROBE_SECONDS = 40.0


@frozen_struct
class CheckSpec:
    """A CheckSpec says how often the scheduler's health probe runs, and after how many failures in
    a row the scheduler is restarted.
    """

    interval: float = 10.0
    failures: int = 3
    # `timeout` limits each request that the probe of HAD_SCHEDULER sends to the scheduler.
    timeout: float = MODULE_PROBE_SECONDS
    # HAD_SCHEDULER is set, and the administrator has neither set a probe nor tuned it. Failed
    # probes then restart nothing: runtime/service/hangs.py decides that.
    is_built_in: bool = False


@frozen_struct
class LogSpec:
    path: Path | None = None  # If `path` is None, the log goes to stderr.
    max_bytes: int = 10_000_000
    debug: bool = False
    json: bool = False
    update_interval: float = 300.0
    variable: str = "HAD_LOG"  # Error messages about the log file name this variable.


@frozen_struct
class TlsSpec:
    cert: Path
    key: Path
    ca: Path


@frozen_struct
class ReplicationSpec:
    """A ReplicationSpec contains the settings of this head node's replication daemon, such as
    REPLICATION_LIST, STATE_FILE, the greatest allowed lag, and how many versions are stored.

    HAD uses some of these settings, too.
    """

    daemons: tuple[Address, ...]  # This is REPLICATION_LIST, in the order of HAD_LIST.
    me: Address  # `me` is this head node's own entry in REPLICATION_LIST.
    roots: tuple[Path, ...]  # These are the entries of STATE_FILE.
    interval: float
    settle: float
    max_lag: float
    flush_timeout: float
    keep: int
    transfer_lifetime: float
    rate_limit: int  # The limit is in bytes per second. 0 means no limit.
    compression: str  # This is "none" or "zstd".
    key_file: Path | None
    snapshot_command: tuple[str, ...]  # This is empty if no command is configured.
    http_address: tuple[str, int] | None
    log: LogSpec


@frozen_struct
class Config:
    pool: str
    me: Address
    # `members` contains only the head nodes (HAD_LIST), the highest priority first.
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    arbitration: str  # This is the mode: "none", "majority" or "lock".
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
    fence_tree: str  # This is "auto", "namespace", "cgroup" or "subreaper".
    allow_unfenced: bool
    state_dir: Path
    control_socket: Path
    # `http_address` is None if HTTP is switched off. Port 0 means any free port.
    http_address: tuple[str, int] | None
    log: LogSpec
    tls: TlsSpec | None
    allow_insecure: bool
    # `http_is_asked` is True if HAD_HTTP_ADDRESS is set. Otherwise HAD takes any free port if the
    # default port is in use.
    http_is_asked: bool = True
    # The first element of each pair is a value of core.vocabulary.ActionKind.
    actions: tuple[tuple[str, ActionSpec], ...] = ()
    check: CheckSpec = CheckSpec()
    ready: ActionSpec | None = None
    scheduler: str = ""  # This is HAD_SCHEDULER.
    advertise: Path | None = None  # This is the path of condor_advertise, which may be missing.
    max_history: int = 4_000_000  # The limit is in bytes. 0 means no limit.
    # `max_flight` limits the flight recorder's files, in bytes. 0 means that the recorder is off.
    max_flight: int = 16_000_000
    lock_file: Path | None = None  # This is HAD_LOCK_FILE.
    state_files: tuple[Path, ...] = ()  # This is STATE_FILE if it is set, and never its default.
    service_address: ServiceAddress | None = None
    # `replication` is None on a witness, and in a pool without replication.
    replication: ReplicationSpec | None = None
    # `max_lag` is REPLICATION_MAX_LAG. A witness has no `replication`, but needs this value to
    # judge the copies of the head nodes.
    max_lag: float = 300.0
    # On a witness, this is the scheduler's command. The witness looks for such a process and never
    # starts one, so the command is not checked, and its program may be missing.
    witnessed_argv: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    # `values` pairs each variable with the text of its effective value.
    values: tuple[tuple[str, str], ...] = ()
    digest: str = ""  # `digest` is a hash of all values that should be equal on all members.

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
    def saved_copies(self) -> Path:
        """Return the directory in which the replication daemon stores its saved copies, each in a
        subdirectory.
        """
        return self.state_dir / "replication" / "aside"

    @property
    def hooks_take(self) -> float:
        """Return the longest time, in seconds, for which hooks and the copying of the last changes
        may delay a planned stop.

        This allows for three hooks: one that is already running, HAD_PRE_STOP and HAD_POST_STOP.
        """
        hooks = 3 * max((spec.timeout for key, spec in self.actions if key != "CHECK"), default=0.0)
        return hooks + (self.replication.flush_timeout if self.replication else 0.0)

    @property
    def witness(self) -> bool:
        return self.me in self.witnesses

    @property
    def state_lock(self) -> Path:
        """Return the path of the file that is locked while a scheduler may be using the replicated
        state (see supervisor/state_lock.py).
        """
        return self.state_dir / "state.lock"

    @property
    def replication_socket(self) -> Path:
        """Return the path of the Unix socket on which the local replication daemon answers HAD and
        the command line.
        """
        return self.state_dir / "replication.sock"


@frozen_struct
class PoolView:
    """A PoolView is the part of the configuration that a client such as `hadelect status` needs:
    mainly the addresses of the members and the TLS settings.
    """

    pool: str
    members: tuple[Address, ...]
    witnesses: tuple[Address, ...]
    control_socket: Path
    state_dir: Path
    tls: TlsSpec | None
    # `replication` is REPLICATION_LIST. It is empty in a pool without replication.
    replication: tuple[Address, ...] = ()
    runs_negotiator: bool = False  # True if hadelect itself runs HTCondor's negotiator.
    # `http_address` is HAD_HTTP_ADDRESS, or None if HTTP is switched off.
    http_address: tuple[str, int] | None = None
    lock_file: Path | None = None  # This is HAD_LOCK_FILE in mode lock, and None otherwise.
    # `is_named` is True if HAD_POOL is set. A client's file may leave that variable out.
    is_named: bool = False


@frozen_struct
class MonitorSpec:
    """A MonitorSpec contains the settings of `hadelect monitor`: the file in which it remembers
    failures, the limits beyond which it reports a failure, and the mail address or command that
    gets its messages.
    """

    state: Path
    missing: float  # This is HAD_MONITOR_MISSING, in seconds.
    # `bound` is the longest time without a scheduler that a normal failover takes, in seconds. See
    # `failover_bound`.
    bound: float
    max_lag: float  # This is REPLICATION_MAX_LAG.
    command: tuple[str, ...]  # If `command` is empty, the monitor sends mail instead.
    sendmail: Path
    mail_to: str


# --- The guarantees of a pool with this configuration, in numbers ---

ROUND_SECONDS = 0.5  # An election round takes this long, as Rules.round_ms in the core says.


def majority(config: Config) -> int:
    return len(config.voters) // 2 + 1


def survives(config: Config) -> int:
    """Return how many members may fail at the same time without leaving the pool unable to have a
    leader.
    """
    if config.arbitration == "majority":
        return min(len(config.voters) - majority(config), len(config.members) - 1)
    return len(config.members) - 1


def failover_bound(config: Config) -> float:
    """Return the longest time, in seconds, from the last message of a failed leader to the start of
    the next scheduler.

    This is a little more than the lease, and assumes idle machines.
    """
    return bound_of_lease(config.lease, config.arbitration)


def bound_of_lease(lease: float, arbitration: str) -> float:
    """Return the longest time, in seconds, that a failover takes with a lease of `lease` seconds in
    the mode `arbitration`.

    This is the lease, plus 1 % of the lease that the voters wait longer (at least 20 ms), plus one
    round of the election. Mode lock adds a third of the lease, because the standbys read the lock
    only three times in a lease.
    """
    look = lease / 3 if arbitration == "lock" else 0.0
    return lease + max(0.02, lease / 100) + min(ROUND_SECONDS, lease / 2) + look
