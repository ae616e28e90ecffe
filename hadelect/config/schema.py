"""The table of all configuration variables, followed by the names that HTCondor predefines.

The parsing, the checks, the reload, the digest and the manual all use this table.

`<X>` in a name stands for the name of the scheduler (HAD_CONTROLLEE). A default may refer to other
variables. The default "" means that there is none. Times are in seconds, and sizes are in bytes.
"""

import contextlib
import ipaddress
import os
import pwd
from collections.abc import Iterable
from enum import Enum

from hadelect.config import places
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts import pool_name


class Kind(Enum):
    BOOLEAN = "true or false"
    SECONDS = "seconds"
    COUNT = "number"
    SIZE = "bytes"
    PATH = "path"
    PATHS = "list of paths"
    WORD = "word"
    TEXT = "text"
    MEMBERS = "list of members"
    ARGUMENTS = "arguments"
    ENVIRONMENT = "environment"
    SIGNAL = "signal"
    HTTP = "address"


# Values of these kinds may contain passwords.
PRIVATE = frozenset({Kind.ARGUMENTS, Kind.ENVIRONMENT})


class Change(Enum):
    """A Change says what is needed before a new value of a variable takes effect, for example a
    reload or a restart.
    """

    LIVE = "reload"
    NEXT_START = "next start of <X>"  # `hadelect restart` causes such a start.
    RESTART = "restart"
    MEMBERSHIP = "`hadelect member`"
    NEVER = "all stopped"  # Members with different values refuse each other.


@frozen_struct
class Variable:
    name: str
    kind: Kind
    default: str
    help: str
    low: float | None = None
    high: float | None = None
    words: tuple[str, ...] = ()  # These are the allowed values of a Kind.WORD.
    change: Change = Change.RESTART
    # If `equal` is True, the value should be the same on all members, and is part of the digest.
    equal: bool = False

    @property
    def private(self) -> bool:
        """Return whether the value may contain a password.

        hadelect never writes such a value to a log, the history, the status or an error that others
        can read.
        """
        return self.kind in PRIVATE

    @property
    def allowed(self) -> str:
        """Return a description of the allowed values, for the manual."""
        if self.kind is Kind.WORD:
            return ", ".join(f"`{word}`" for word in self.words)
        if self.low is not None and self.high is not None:
            return f"{self.kind.value}, {self.low:g} to {self.high:g}"
        return str(self.kind.value)


LIVE, MEMBERSHIP, NEVER = Change.LIVE, Change.MEMBERSHIP, Change.NEVER
NEXT_START = Change.NEXT_START
BOOLEAN, SECONDS, COUNT, SIZE, PATH, WORD = (
    Kind.BOOLEAN, Kind.SECONDS, Kind.COUNT, Kind.SIZE, Kind.PATH, Kind.WORD,
)  # fmt: skip
TEXT, MEMBERS, ARGUMENTS = Kind.TEXT, Kind.MEMBERS, Kind.ARGUMENTS
DAY = 86_400.0

# fmt: off
VARIABLES: tuple[Variable, ...] = (
    # The pool.
    Variable("HAD_LIST", MEMBERS, "", "members, highest priority first: HOST:PORT, IP:PORT or [V6]:PORT, each also in <>; the entry is the member's name", change=MEMBERSHIP, equal=True),
    Variable("HAD_WITNESS_LIST", MEMBERS, "", "members that vote and never lead", change=MEMBERSHIP, equal=True),
    Variable("HAD_ARGS", ARGUMENTS, "", "-p PORT: the port of this member, which with its own addresses finds its entry"),
    Variable("HAD_MEMBER", TEXT, "", "the entry of HAD_LIST or HAD_WITNESS_LIST that this member is; decides outright"),
    Variable("HAD_POOL", TEXT, "hadelect", "name of the pool; members of another are refused", change=NEVER, equal=True),
    Variable("HAD_ARBITRATION", WORD, "none", "what gives the right to lead: the consent of all that are reached (none), votes of a majority, or a lock on a shared file system", words=("none", "majority", "lock"), change=NEVER, equal=True),
    Variable("HAD_LOCK_FILE", PATH, "", "in mode lock: a file on the file system that all members share; the lock lies in the directory of this name with .d at its end. Default: $(HAD_CONTROLLEE).lock in HTCondor's HA_LOCK_URL"),
    Variable("HAD_USE_PRIMARY", BOOLEAN, "false", "the first entry leads whenever it is alive and fit", change=LIVE, equal=True),
    Variable("HAD_PREEMPT_DELAY", SECONDS, "0", "how long a returned primary waits before it asks for the handover", 0, DAY, change=LIVE, equal=True),
    # Timing.
    Variable("HAD_PRESET", WORD, "default", "fast: heartbeat 0.2 and lease 1; fastest: 0.05 and 0.28; each unless it is set", words=("default", "fast", "fastest"), change=LIVE),
    Variable("HAD_CONNECTION_TIMEOUT", SECONDS, "5", "upper bound for one connection attempt", 0.1, 600, change=LIVE, equal=True),
    Variable("HAD_HEARTBEAT_INTERVAL", SECONDS, "0.5", "between two Alive messages; a sixth of the lease if that is too short for the default; default in mode lock: HTCondor's HA_POLL_PERIOD, if that is set", 0.01, 600, change=LIVE, equal=True),
    Variable("HAD_LEASE_DURATION", SECONDS, "3", "how long authority lasts after an acknowledged Alive, and the silence after which a leader is suspected; at least 4 heartbeats, in mode majority at most 15; default in mode lock: HTCondor's HA_LOCK_HOLD_TIME, if that is set", 0.1, 3600, change=LIVE, equal=True),
    Variable("HAD_LEASE_MARGIN", SECONDS, "", "SIGKILL is due this long before authority ends; default: a sixth of the lease, and at least 0.25 if the lease is above 0.5; in modes majority and lock never below a sixth", 0.001, 1800, change=LIVE, equal=True),
    # The scheduler.
    Variable("HAD_SCHEDULER", TEXT, "", "slurm, htcondor, schedd or torque: hadelect checks that users are served, and repairs the state after an unplanned end; the probe is then built in, with an interval and a timeout of 40 unless these are set"),
    Variable("HAD_CONTROLLEE", TEXT, "NEGOTIATOR", "name of the scheduler, <X> below", change=NEVER, equal=True),
    Variable("<X>", TEXT, "", "path of the scheduler's program (default for NEGOTIATOR: $(SBIN)/condor_negotiator)", change=NEXT_START),
    Variable("<X>_ARGS", ARGUMENTS, "", "its arguments, as condor_master reads them; it must stay in the foreground", change=NEXT_START),
    Variable("<X>_ENVIRONMENT", Kind.ENVIRONMENT, "", "added to its environment: A=1;B=2", change=NEXT_START),
    Variable("<X>_USER", TEXT, "", "user it runs as", change=NEXT_START),
    Variable("<X>_STOP_SIGNAL", Kind.SIGNAL, "TERM", "signal of a graceful stop", change=LIVE),
    Variable("<X>_STOP_TIMEOUT", SECONDS, "10", "after the signal; then SIGKILL", 0, DAY, change=LIVE),
    Variable("<X>_START_GRACE", SECONDS, "30", "a first process that exits with 0 within this time and leaves others has daemonised; failed probes within it do not count before the first success", 0, DAY, change=LIVE),
    Variable("<X>_CHECK", ARGUMENTS, "", "health probe command, run as <X>_USER: exit 0 = well; 3, 126, 127 or not to be run = unknown, which never counts; anything else = failed. condor_negotiator has one built in", change=LIVE),
    Variable("<X>_CHECK_INTERVAL", SECONDS, "10", "between two probes", 0.1, DAY, change=LIVE),
    Variable("<X>_CHECK_TIMEOUT", SECONDS, "5", "a probe that takes longer has failed", 0.1, DAY, change=LIVE),
    Variable("<X>_CHECK_FAILURES", COUNT, "3", "so many failed probes in a row: it hangs; it is ended and started again", 1, 1000, change=LIVE),
    Variable("<X>_READY", ARGUMENTS, "", "command that a member which does not lead runs now and then: exit 0 = the scheduler would be of use there; else others stand first. condor_negotiator has one built in", change=LIVE),
    Variable("<X>_START", ARGUMENTS, "", "instead of a path: command that has another manager start it, within <X>_START_GRACE"),
    Variable("<X>_STOP", ARGUMENTS, "", "command that has it stopped, within <X>_STOP_TIMEOUT"),
    Variable("<X>_STATUS", ARGUMENTS, "", "command that exits with 0 if it runs, 3 if it is stopped; anything else is unknown, which is not stopped"),
    Variable("<X>_STATUS_INTERVAL", SECONDS, "2", "between two STATUS commands", 0.1, DAY),
    Variable("<X>_STATUS_TIMEOUT", SECONDS, "5", "a STATUS that takes longer is unknown", 0.1, 600),
    Variable("<X>_KILL", ARGUMENTS, "", "command that surely kills it; majority and lock need this or <X>_UNIT"),
    Variable("<X>_KILL_TIMEOUT", SECONDS, "", "for KILL and the STATUS that verifies it; below HAD_LEASE_MARGIN; default: three quarters of that", 0.01, 600),
    Variable("<X>_UNIT", TEXT, "", "its systemd unit, or the directory of its cgroup v2, which is killed and verified; with a unit START, STOP and STATUS are `systemctl` unless they are set"),
    Variable("HAD_FENCE_TREE", WORD, "auto", "how all processes of the scheduler are killed and verified", words=("auto", "namespace", "cgroup", "subreaper")),
    Variable("HAD_ALLOW_UNFENCED", BOOLEAN, "false", "mode majority may start where neither namespace nor cgroup can be had"),
    Variable("HAD_RESTART_LIMIT", COUNT, "3", "exits of the scheduler within the window before the member is unfit", 0, 1000, change=LIVE, equal=True),
    Variable("HAD_RESTART_WINDOW", SECONDS, "300", "the window of HAD_RESTART_LIMIT", 1, 7 * DAY, change=LIVE, equal=True),
    Variable("HAD_UNFIT_COOLDOWN", SECONDS, "360", "how long an unfit member does not stand", 0, 7 * DAY, change=LIVE, equal=True),
    Variable("HAD_FENCE_COMMAND", ARGUMENTS, "", "in mode none, before taking over from a silent leader: must exit with 0, else the take-over is put off", change=LIVE),
    Variable("HAD_PRE_START", ARGUMENTS, "", "hook before every start of the scheduler; anything but exit 0 is a veto: the member is unfit, the next one stands", change=LIVE),
    Variable("HAD_POST_START", ARGUMENTS, "", "hook after every start", change=LIVE),
    Variable("HAD_PRE_STOP", ARGUMENTS, "", "hook before a planned stop", change=LIVE),
    Variable("HAD_POST_STOP", ARGUMENTS, "", "hook after every end, and once when hadelect starts; the successor starts after it if the move is planned", change=LIVE),
    Variable("HAD_ON_LEADER_CHANGE", ARGUMENTS, "", "hook on every member after the leader changed", change=LIVE),
    Variable("HAD_HOOK_TIMEOUT", SECONDS, "10", "a hook that takes longer has failed", 0.1, DAY, change=LIVE),
    # Files, addresses, security.
    Variable("HAD_STATE_DIR", PATH, "/var/lib/hadelect", "durable term, vote, promise and voters' list; lock, record of the running scheduler, history; on a local disk. Default with --pool-name: /var/lib/hadelect-pools/NAME"),
    Variable("HAD_CONTROL_SOCKET", PATH, "$(HAD_STATE_DIR)/control.sock", "Unix socket for operators, mode 0660"),
    Variable("HAD_HTTP_ADDRESS", Kind.HTTP, ":9460", "/metrics, /leader, /health, /ready, status page; off for none; port 0 picks one, which the log names. Default with --pool-name: off"),
    Variable("HAD_SERVICE_ADDRESS", TEXT, "", "IPv4 or IPv6 address that moves with the scheduler: 10.0.0.100/24, or 10.0.0.100/24 dev eth0; the same address on all members"),
    Variable("HAD_TLS_CERT", PATH, "", "certificate of this member; with HAD_TLS_KEY and HAD_TLS_CA: mutual TLS; read again at a reload", change=LIVE),
    Variable("HAD_TLS_KEY", PATH, "", "its private key", change=LIVE),
    Variable("HAD_TLS_CA", PATH, "", "certificates that sign the members'", change=LIVE),
    Variable("HAD_ALLOW_INSECURE", BOOLEAN, "false", "members on other hosts without TLS", equal=True),
    # Log.
    Variable("HAD_LOG", PATH, "", "log file; default: standard error", change=LIVE),
    Variable("MAX_HAD_LOG", SIZE, "10 MB", "the log is rotated at this size; 0: never", change=LIVE),
    Variable("HAD_DEBUG", TEXT, "", "D_FULLDEBUG for more", change=LIVE),
    Variable("HAD_LOG_FORMAT", WORD, "text", "form of a line", words=("text", "json"), change=LIVE),
    Variable("HAD_UPDATE_INTERVAL", SECONDS, "300", "a status line to the log, and an ad to HTCondor's collectors, besides every change", 1, 7 * DAY, change=LIVE),
    Variable("HAD_ADVERTISE", PATH, "$(SBIN)/condor_advertise", "program that shows this member in `condor_status -subsystem had`; nothing happens where it is not installed; empty: never", change=LIVE),
    Variable("MAX_HAD_HISTORY", SIZE, "4 MB", "the history of changes in HAD_STATE_DIR is rotated at this size, one old file is kept: some 20 000 changes at the least; 0: never"),
    Variable("HAD_FLIGHT_RECORDER", BOOLEAN, "true", "keep what the election was told and decided, in HAD_STATE_DIR/flight, for `hadelect replay`"),
    Variable("MAX_HAD_FLIGHT_RECORDER", SIZE, "16 MB", "what it may take on disk: a day or so of a quiet pool; the oldest goes first"),
    # `hadelect monitor`, which reads these at each run.
    Variable("HAD_MONITOR_MAIL_TO", TEXT, "$(CONDOR_ADMIN:root)", "who gets the mail of `hadelect monitor`; several are separated by commas", change=LIVE),
    Variable("HAD_MONITOR_SENDMAIL", PATH, "/usr/sbin/sendmail", "program that sends this mail; called with -i -t", change=LIVE),
    Variable("HAD_MONITOR_COMMAND", ARGUMENTS, "", "run instead of sending mail: it reads the text from standard input", change=LIVE),
    Variable("HAD_MONITOR_MISSING", SECONDS, "1800", "a member that does not answer for so long is announced", 0, 30 * DAY, change=LIVE),
    Variable("HAD_MONITOR_STATE", PATH, "$(HAD_STATE_DIR)/monitor.json", "what `hadelect monitor` has read and announced", change=LIVE),
    # Replication. The replication daemon applies changes at its own SIGHUP.
    Variable("HAD_USE_REPLICATION", BOOLEAN, "false", "replicate STATE_FILE among the members; each runs `hadelect replication` besides", equal=True),
    Variable("REPLICATION_LIST", MEMBERS, "", "replication daemons, in the order of HAD_LIST; members tell each other where theirs listen, so only a change of a member's own entry needs its restart", change=LIVE, equal=True),
    Variable("REPLICATION_ARGS", ARGUMENTS, "", "-p PORT: the port of this member's replication daemon, which with its own addresses finds its entry"),
    Variable("STATE_FILE", Kind.PATHS, "$(SPOOL)/Accountantnew.log", "files and directories that are replicated as one, separated by commas or blanks; the same number in the same order on all members. In mode lock, without replication: a `disable` starts no scheduler where they and the lock are missing"),
    Variable("REPLICATION_INTERVAL", SECONDS, "300", "the whole state is compared this often at the latest, whatever inotify says", 1, DAY, change=LIVE, equal=True),
    Variable("REPLICATION_SETTLE", SECONDS, "0.05", "a change is taken when nothing has changed for so long; at the latest after five times that, or a second; with HAD_SCHEDULER, a line in the scheduler's journal does not wait", 0, 60, change=LIVE),
    Variable("REPLICATION_MAX_LAG", SECONDS, "300", "how much older than the newest known the state may be that a winner starts on when the newest cannot be had; more needs `hadelect state accept --accept-loss`", 0, 7 * DAY, change=LIVE, equal=True),
    Variable("REPLICATION_FLUSH_TIMEOUT", SECONDS, "30", "how long a planned move waits for the successor to have the last version; also how long a member that has just started waits for the last leader", 1, DAY, change=LIVE),
    Variable("REPLICATION_KEEP", COUNT, "10", "versions that are kept, for `hadelect state restore`: the newest, and older ones ever farther apart, up to more than a day old", 0, 1000, change=LIVE),
    Variable("MAX_TRANSFER_LIFETIME", SECONDS, "300", "upper bound for one transfer; the next attempt goes on from what is there", 1, DAY, change=LIVE),
    Variable("REPLICATION_RATE_LIMIT", SIZE, "0", "bytes per second that this daemon sends, and receives, at the most; 0: no limit", change=LIVE),
    Variable("REPLICATION_COMPRESSION", WORD, "none", "of what is sent", words=("none", "zstd"), change=LIVE),
    Variable("REPLICATION_KEY_FILE", PATH, "", "file with a secret of at least 16 bytes, the same on all members, mode 0600: versions are authenticated by it; default: derived from HAD_POOL, which shows damage, not forgery"),
    Variable("REPLICATION_SNAPSHOT_COMMAND", ARGUMENTS, "", "run before each snapshot on the leader, to have the scheduler write out its state; anything but exit 0 puts the snapshot off", change=LIVE),
    Variable("REPLICATION_HTTP_ADDRESS", Kind.HTTP, "off", "/metrics and /health of the replication daemon; off for none; port 0 picks one"),
    Variable("REPLICATION_LOG", PATH, "", "log file of the replication daemon; default: standard error", change=LIVE),
    Variable("MAX_REPLICATION_LOG", SIZE, "10 MB", "it is rotated at this size; 0: never", change=LIVE),
    Variable("REPLICATION_DEBUG", TEXT, "", "D_FULLDEBUG for more", change=LIVE),
)
# fmt: on

PRESETS: dict[str, dict[str, str]] = {
    "default": {},
    "fast": {"HAD_HEARTBEAT_INTERVAL": "0.2", "HAD_LEASE_DURATION": "1"},
    "fastest": {"HAD_HEARTBEAT_INTERVAL": "0.05", "HAD_LEASE_DURATION": "0.28"},
}

# These variables of HTCondor have no effect in hadelect, and are not reported as unknown.
WITHOUT_EFFECT = frozenset({
    "HAD_FIPS_MODE", "HAD_STAND_ALONE_DEBUG", "HAD_SOCKET_NAME", "HAD_ENVIRONMENT", "HAD_LOCK",
    "HAD_USE_SHARED_PORT", "REPLICATION_SOCKET_NAME", "REPLICATION_USE_SHARED_PORT",
    "REPLICATION_UPDATE_INTERVAL", "REPLICATION_ENVIRONMENT", "REPLICATION_LOCK",
})  # fmt: skip


def builtins(
    host_name: str, addresses: Iterable[str] = (), pool: str | None = None
) -> dict[str, str]:
    """Return the default value of every variable and predefined name, with the names in lower case.

    Some defaults depend on the pool's name. Pass `pool` to get the defaults for another pool of
    this machine than the one that this process has chosen.
    """
    defaults = {row.name: row.default for row in VARIABLES if "<X>" not in row.name}
    defaults |= places.defaults_of(pool_name.chosen() if pool is None else pool)
    of_host = of_this_host(host_name, addresses)
    found = {**defaults, **PREDEFINED, **of_host}
    return {name.lower(): text for name, text in found.items()}


# --- What HTCondor defines by itself: its version, names, values and templates ---
#
# The sources are param_info.in and condor_config.cpp of HTCondor 25.14.
# tests/config/test_htcondor.py compares these values with HTCondor's own parser.

# `if version` compares with this version, so hadelect need not ask the installed HTCondor.
HTCONDOR_VERSION = (25, 14, 1)

# Debian's package of HTCondor uses the first directory, and the RPM package uses the second.
SPOOLS = ("/var/spool/condor", "/var/lib/condor/spool")

# These defaults apply if HTCondor's main file is not included. They are the paths of HTCondor's
# packages, so that the high-availability lines of an HTCondor configuration work on their own.
PREDEFINED: dict[str, str] = {
    "RELEASE_DIR": "/usr",
    "BIN": "$(RELEASE_DIR)/bin",
    "SBIN": "$(RELEASE_DIR)/sbin",
    "LIB": "$(RELEASE_DIR)/lib/condor",
    "LIBEXEC": "$(RELEASE_DIR)/libexec/condor",
    "LOCAL_DIR": "/var",
    "ETC": "/etc/condor",
    "LOG": "/var/log/condor",
    "SPOOL": SPOOLS[1],
    "EXECUTE": "/var/lib/condor/execute",
    "RUN": "/var/run/condor",
    "LOCK": "/var/lock/condor",
    "NEGOTIATOR": "$(SBIN)/condor_negotiator",
    "DAEMON_LIST": "MASTER",
    "SUBSYSTEM": "HAD",
    "MINUTE": "60",
    "HOUR": "3600",
    "MAX_DEFAULT_LOG": "10 Mb",
    "COLLECTOR_PORT": "9618",
    "SHARED_PORT_PORT": "$(COLLECTOR_PORT)",
    "COLLECTOR_HOST": "$(CONDOR_HOST)",
    "UID_DOMAIN": "$(FULL_HOSTNAME)",
    "FILESYSTEM_DOMAIN": "$(FULL_HOSTNAME)",
    "OPSYS": "LINUX",
    "UNAME_OPSYS": "Linux",
}

# If a file defines LOCAL_DIR or RELEASE_DIR, the defaults of the directories below it change, too,
# as they do in HTCondor.
MOVED_BY: dict[str, dict[str, str]] = {
    "local_dir": {
        "etc": "$(LOCAL_DIR)",
        "log": "$(LOCAL_DIR)/log",
        "spool": "$(LOCAL_DIR)/spool",
        "execute": "$(LOCAL_DIR)/execute",
        "lock": "$(LOG)",
        "run": "$(LOCK)",
    },
    "release_dir": {"lib": "$(RELEASE_DIR)/lib", "libexec": "$(RELEASE_DIR)/libexec"},
}

# These are the categories and templates of `use CATEGORY : TEMPLATE`. All other templates of these
# categories set nothing that HAD reads.
CATEGORIES = frozenset({"role", "security", "feature", "policy"})
_CENTRAL_MANAGER = {"DAEMON_LIST": "$(DAEMON_LIST) COLLECTOR NEGOTIATOR"}
TEMPLATES: dict[tuple[str, str], dict[str, str]] = {
    ("role", "personal"): {
        "CONDOR_HOST": "127.0.0.1",
        "COLLECTOR_HOST": "$(CONDOR_HOST):0",
        "DAEMON_LIST": "MASTER COLLECTOR NEGOTIATOR STARTD SCHEDD",
    },
    ("role", "centralmanager"): _CENTRAL_MANAGER,
    ("role", "get_htcondor_central_manager"): _CENTRAL_MANAGER,
    ("role", "execute"): {"DAEMON_LIST": "$(DAEMON_LIST) STARTD"},
    ("role", "submit"): {"DAEMON_LIST": "$(DAEMON_LIST) SCHEDD"},
    ("security", "host_based"): {
        "ALLOW_ADMINISTRATOR": "$(CONDOR_HOST)",
        "ALLOW_DAEMON": "$(FULL_HOSTNAME) $(IPV4_ADDRESS) $(IPV6_ADDRESS)",
        "ALLOW_NEGOTIATOR": "$(CONDOR_HOST)",
    },
}

# This is the default of LOCAL_CONFIG_DIR_EXCLUDE_REGEXP. Files in LOCAL_CONFIG_DIR that match it
# are not read.
EXCLUDED = (
    r"^((\..*)|(.*\.pl)|(.*\.py)|(.*\.sh)|(.*~)|(#.*)|(.*\.rpmsave)|(.*\.rpmnew)"
    r"|(.*\.dpkg-old)|(.*\.dpkg-dist)|(.*\.cfsaved))$"
)


def of_this_host(name: str, addresses: Iterable[str]) -> dict[str, str]:
    """Return HTCondor's predefined variables that depend on the machine, such as HOSTNAME and
    IP_ADDRESS.
    """
    parsed = [ipaddress.ip_address(address) for address in addresses]
    v4 = _most_public([address for address in parsed if address.version == 4])
    v6 = _most_public([address for address in parsed if address.version == 6])
    machine = os.uname().machine
    return {
        "HOSTNAME": name.partition(".")[0],
        "FULL_HOSTNAME": name,
        "IP_ADDRESS": v4 or v6,
        "IPV4_ADDRESS": v4,
        "IPV6_ADDRESS": v6,
        "ARCH": "X86_64" if machine == "x86_64" else machine,
        "UNAME_ARCH": machine,
        "SPOOL": next(filter(os.path.isdir, SPOOLS), SPOOLS[1]),
    }


def _most_public(addresses: list[ipaddress.IPv4Address | ipaddress.IPv6Address]) -> str:
    """Return the address that HTCondor would choose for this host: a public one before a private,
    link-local or loopback one.

    Return "" if there is no address, or if several are equally good, because hadelect does not
    guess.
    """

    def rank(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
        if address.is_loopback:
            return 0
        return 1 if address.is_link_local else 3 if address.is_global else 2

    best = max(map(rank, addresses), default=0)
    found = [address for address in addresses if rank(address) == best]
    return str(found[0]) if len(found) == 1 else ""


def home_of_condor() -> str:
    """Return the home directory of the user condor, which is the value of $(TILDE). Return "" if
    there is no such user.
    """
    with contextlib.suppress(KeyError):
        return pwd.getpwnam("condor").pw_dir
    return ""
