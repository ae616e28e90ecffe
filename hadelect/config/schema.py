"""The table of all configuration variables, followed by the names that HTCondor predefines.

The parser, the checks and the manual all use this table.

`<X>` in a name stands for the name of the scheduler (HAD_CONTROLLEE). A default may refer to other
variables. The default "" means that there is none. Times are in seconds, and sizes are in bytes.
"""

import contextlib
import ipaddress
import os
import pwd
from collections.abc import Iterable
from enum import Enum, Flag, auto

from hadelect.config import places
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts import pool_name


class ValueKind(Enum):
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
PRIVATE = frozenset({ValueKind.ARGUMENTS, ValueKind.ENVIRONMENT})


class Change(Enum):
    """What is needed before a new value of a variable takes effect."""

    LIVE = "reload"
    NEXT_START = "next start of <X>"  # `hadelect restart` causes such a start.
    RESTART = "restart"
    MEMBERSHIP = "`hadelect member`"
    NEVER = "all stopped"  # Members cannot work together while some have the old value.


class UsedBy(Flag):
    """The daemons that use a variable."""

    HAD = auto()
    REPLICATION = auto()
    BOTH = HAD | REPLICATION


@frozen_struct
class Variable:
    name: str
    kind: ValueKind
    default: str
    help: str
    low: float | None = None
    high: float | None = None
    words: tuple[str, ...] = ()  # The allowed values of a ValueKind.WORD.
    change: Change = Change.RESTART
    used_by: UsedBy = UsedBy.HAD
    steps: tuple[str, str] | None = None  # The manual's page and section, if a change has its own.
    equal: bool = False  # The value should be the same on all members, and is part of the digest.
    # With this flag, `NAME =` means no value. Otherwise it means the default, as in HTCondor.
    may_be_empty: bool = False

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
        if self.kind is ValueKind.WORD:
            return ", ".join(f"`{word}`" for word in self.words)
        if self.low is not None and self.high is not None:
            return f"{self.kind.value}, {self.low:g} to {self.high:g}"
        return str(self.kind.value)


LIVE, MEMBERSHIP, NEVER = Change.LIVE, Change.MEMBERSHIP, Change.NEVER
NEXT_START = Change.NEXT_START
REPLICATION, BOTH = UsedBy.REPLICATION, UsedBy.BOTH
MOVING_THE_STATE = ("admin/replication.md", "Moving the state to another directory")
MOVING_THE_LOCK = ("admin/two-machines.md", "Moving the lock")
BOOLEAN, SECONDS, COUNT, SIZE, PATH, WORD = (
    ValueKind.BOOLEAN, ValueKind.SECONDS, ValueKind.COUNT, ValueKind.SIZE, ValueKind.PATH,
    ValueKind.WORD,
)  # fmt: skip
TEXT, MEMBERS, ARGUMENTS = ValueKind.TEXT, ValueKind.MEMBERS, ValueKind.ARGUMENTS
DAY = 86_400.0

VARIABLES: tuple[Variable, ...] = (
    # The pool.
    Variable(
        "HAD_LIST",
        MEMBERS,
        "",
        "This lists the head nodes, the one with the highest priority first. An entry is"
        " `HOST:PORT`, `IP:PORT` or `[IPv6]:PORT`, and may be enclosed in `<>`. The entry is also"
        " the name of that head node. A pool has at most 64 members, including its witnesses.",
        change=MEMBERSHIP,
        equal=True,
    ),
    Variable(
        "HAD_WITNESS_LIST",
        MEMBERS,
        "",
        "This lists the witnesses, in the same form as HAD_LIST. A witness votes, but never"
        " becomes the leader.",
        change=MEMBERSHIP,
        equal=True,
    ),
    Variable(
        "HAD_ARGS",
        ARGUMENTS,
        "",
        "`-p PORT` gives the port of this member. HAD uses this port and the addresses of its"
        " machine to find its own entry in HAD_LIST or HAD_WITNESS_LIST.",
    ),
    Variable(
        "HAD_MEMBER",
        TEXT,
        "",
        "This says which entry of HAD_LIST or HAD_WITNESS_LIST this member is. If it is set, HAD"
        " does not search for its entry by address and port.",
        used_by=BOTH,
    ),
    Variable(
        "HAD_POOL",
        TEXT,
        "hadelect",
        "This is the name of the pool. A member refuses connections from members that have"
        " another value.",
        change=NEVER,
        equal=True,
        used_by=BOTH,
    ),
    Variable(
        "HAD_ARBITRATION",
        WORD,
        "none",
        "This is the mode, which decides who may lead. In mode `majority`, the leader needs the"
        " votes of more than half of the members. In mode `lock`, the leader needs a lock on a"
        " shared disk. In mode `none`, the leader needs only the consent of the members that it"
        " can reach, so a broken network can lead to two schedulers. The default is `lock` if"
        " HAD_LOCK_FILE is set, and otherwise `majority` for three or more members. Two head nodes"
        " have the default `none` only if they run the negotiator.",
        words=("none", "majority", "lock"),
        change=NEVER,
        equal=True,
        steps=("admin/configure.md", "Changing the mode"),
    ),
    Variable(
        "HAD_LOCK_FILE",
        PATH,
        "",
        "In mode `lock`, this is a path on the file system that all head nodes share. hadelect"
        " adds `.d` to the path, and stores the lock in a directory of that name. If HTCondor's"
        " HA_LOCK_URL is set, the default is the file `$(HAD_CONTROLLEE).lock` in that directory.",
        change=NEVER,
        steps=MOVING_THE_LOCK,
    ),
    Variable(
        "HAD_USE_PRIMARY",
        BOOLEAN,
        "false",
        "If this is true, the scheduler moves back to the primary whenever the primary is ready"
        " to take over. The primary is the first head node in HAD_LIST. The scheduler does not"
        " move to a primary that is unfit, drained or not ready.",
        change=LIVE,
        equal=True,
    ),
    Variable(
        "HAD_PREEMPT_DELAY",
        SECONDS,
        "0",
        "With HAD_USE_PRIMARY, the primary must be reachable and ready for this long without a"
        " break before it asks the leader to hand over.",
        low=0,
        high=DAY,
        change=LIVE,
        equal=True,
    ),
    # Timing.
    Variable(
        "HAD_PRESET",
        WORD,
        "default",
        "A preset makes failovers faster by changing the defaults of HAD_HEARTBEAT_INTERVAL and"
        " HAD_LEASE_DURATION. `fast` means a heartbeat every 0.2 s and a lease of 1 s. `fastest`"
        " means a heartbeat every 0.05 s and a lease of 0.28 s. A value that you set yourself"
        " overrides the preset.",
        words=("default", "fast", "fastest"),
        change=LIVE,
    ),
    Variable(
        "HAD_CONNECTION_TIMEOUT",
        SECONDS,
        "5",
        "One attempt to connect to another member may take at most this long.",
        low=0.1,
        high=600,
        change=LIVE,
        equal=True,
        used_by=BOTH,
    ),
    Variable(
        "HAD_HEARTBEAT_INTERVAL",
        SECONDS,
        "0.5",
        "This is the time between two heartbeats of the leader. If the default is too long for"
        " the lease, a sixth of the lease is used instead. In mode `lock`, the default is"
        " HTCondor's HA_POLL_PERIOD, if that variable is set.",
        low=0.01,
        high=600,
        change=LIVE,
        equal=True,
    ),
    Variable(
        "HAD_LEASE_DURATION",
        SECONDS,
        "3",
        "This is the length of the lease. After each heartbeat that enough members have answered,"
        " the leader may lead for this long. The other members wait this long for a silent leader"
        " before they elect a new one. For a scheduler that stores jobs, a new pool has the"
        " default 12, so that a short network outage does not restart it. The lease must be at"
        " least 4 heartbeat intervals long. In mode `majority`, at most 15 s are used. In mode"
        " `lock`, the default is HTCondor's HA_LOCK_HOLD_TIME, if that variable is set.",
        low=0.1,
        high=3600,
        change=LIVE,
        equal=True,
    ),
    Variable(
        "HAD_LEASE_MARGIN",
        SECONDS,
        "",
        "If the leader cannot renew its lease, the scheduler is killed this long before the lease"
        " ends. The default is a sixth of the lease. For a lease above 0.5 s, the default is at"
        " least 0.25 s. In the modes `majority` and `lock`, hadelect never uses less than a sixth"
        " of the lease.",
        low=0.001,
        high=1800,
        change=LIVE,
        equal=True,
    ),
    # The scheduler.
    Variable(
        "HAD_SCHEDULER",
        TEXT,
        "",
        "This turns on hadelect's support for one kind of scheduler: `slurm`, `htcondor` (the"
        " negotiator), `schedd` or `torque`. hadelect then checks that users are served, and"
        " repairs the state after a crash. It also uses a built-in probe. For that probe,"
        " `<X>_CHECK_INTERVAL` and `<X>_CHECK_TIMEOUT` have a default of 40 s.",
        used_by=BOTH,
    ),
    Variable(
        "HAD_CONTROLLEE",
        TEXT,
        "NEGOTIATOR",
        "This is the name of the scheduler, for example SLURMCTLD. It replaces `<X>` in the names"
        " of the following variables.",
        change=NEVER,
        equal=True,
        used_by=BOTH,
    ),
    Variable(
        "<X>",
        TEXT,
        "",
        "This is the absolute path of the scheduler's program. The default for NEGOTIATOR is"
        " `$(SBIN)/condor_negotiator`.",
        change=NEXT_START,
    ),
    Variable(
        "<X>_ARGS",
        ARGUMENTS,
        "",
        "These are the arguments of the scheduler's program, in the syntax of HTCondor's"
        " condor_master. If the program has an option to stay in the foreground, such as `-f` for"
        " HTCondor's daemons, include that option. The exception is slurmctld: with `-D`, it"
        " exits when `scontrol reconfigure` finds a mistake.",
        change=NEXT_START,
    ),
    Variable(
        "<X>_ENVIRONMENT",
        ValueKind.ENVIRONMENT,
        "",
        "These variables are added to the scheduler's environment. Write them as `A=1;B=2`.",
        change=NEXT_START,
    ),
    Variable(
        "<X>_USER",
        TEXT,
        "",
        "The scheduler runs as this user. By default, it runs as the same user as HAD.",
        change=NEXT_START,
    ),
    Variable(
        "<X>_STOP_SIGNAL",
        ValueKind.SIGNAL,
        "TERM",
        "hadelect sends this signal to ask the scheduler to stop.",
        change=LIVE,
    ),
    Variable(
        "<X>_STOP_TIMEOUT",
        SECONDS,
        "10",
        "If the scheduler still runs this long after hadelect has asked it to stop, hadelect"
        " kills it with SIGKILL.",
        low=0,
        high=DAY,
        change=LIVE,
    ),
    Variable(
        "<X>_START_GRACE",
        SECONDS,
        "30",
        "This is the time that the scheduler gets to start up. During this time, failed probes"
        " are ignored until one probe has succeeded. Also during this time, the scheduler may go"
        " into the background: its first process may exit with 0 and leave other processes"
        " running.",
        low=0,
        high=DAY,
        change=LIVE,
    ),
    Variable(
        "<X>_CHECK",
        ARGUMENTS,
        "",
        "This is the probe, a command that checks whether the scheduler works. It runs on the"
        " leader as `<X>_USER`. Exit code 0 means that the scheduler works. The result is unknown"
        " if the exit code is 3, 126 or 127, or if the command cannot be run. An unknown result"
        " never causes a restart. Any other exit code is a failure. For condor_negotiator,"
        " hadelect has a built-in probe.",
        change=LIVE,
    ),
    Variable(
        "<X>_CHECK_INTERVAL",
        SECONDS,
        "10",
        "This is the time between two probes.",
        low=0.1,
        high=DAY,
        change=LIVE,
    ),
    Variable(
        "<X>_CHECK_TIMEOUT",
        SECONDS,
        "5",
        "A probe that takes longer than this has failed.",
        low=0.1,
        high=DAY,
        change=LIVE,
    ),
    Variable(
        "<X>_CHECK_FAILURES",
        COUNT,
        "3",
        "After this many failed probes in a row, hadelect stops the scheduler and starts it"
        " again. With HAD_SCHEDULER, this applies only if you set this variable or `<X>_CHECK`. A"
        " scheduler that is only busy may then be restarted.",
        low=1,
        high=1000,
        change=LIVE,
    ),
    Variable(
        "<X>_READY",
        ARGUMENTS,
        "",
        "Each standby runs this command from time to time, to check whether the scheduler would"
        " work well there. If the command does not exit with 0, the standby is not ready, and"
        " other head nodes are preferred as the leader. For condor_negotiator, hadelect has a"
        " built-in check.",
        change=LIVE,
    ),
    Variable(
        "<X>_START",
        ARGUMENTS,
        "",
        "This command tells another manager, such as systemd, to start the scheduler. Set it"
        " instead of `<X>` if hadelect should not run the scheduler itself. The scheduler must be"
        " running within `<X>_START_GRACE`.",
    ),
    Variable(
        "<X>_STOP",
        ARGUMENTS,
        "",
        "With `<X>_START`, this command tells the other manager to stop the scheduler. The"
        " scheduler must have stopped within `<X>_STOP_TIMEOUT`.",
    ),
    Variable(
        "<X>_STATUS",
        ARGUMENTS,
        "",
        "With `<X>_START`, this command says whether the scheduler runs. It must exit with 0 if"
        " the scheduler runs, and with 3 if the scheduler is stopped. After any other exit code,"
        " hadelect does not assume that the scheduler is stopped.",
    ),
    Variable(
        "<X>_STATUS_INTERVAL",
        SECONDS,
        "2",
        "This is the time between two runs of `<X>_STATUS`.",
        low=0.1,
        high=DAY,
    ),
    Variable(
        "<X>_STATUS_TIMEOUT",
        SECONDS,
        "5",
        "If `<X>_STATUS` takes longer than this, its result is unknown.",
        low=0.1,
        high=600,
    ),
    Variable(
        "<X>_KILL",
        ARGUMENTS,
        "",
        "With `<X>_START`, this command must kill the scheduler for certain. In the modes"
        " `majority` and `lock`, a scheduler under another manager needs either this variable or"
        " `<X>_UNIT`.",
    ),
    Variable(
        "<X>_KILL_TIMEOUT",
        SECONDS,
        "",
        "`<X>_KILL` and the run of `<X>_STATUS` that confirms the kill must together finish"
        " within this time. The value must be less than HAD_LEASE_MARGIN. The default is three"
        " quarters of the HAD_LEASE_MARGIN with which HAD has started.",
        low=0.01,
        high=600,
    ),
    Variable(
        "<X>_UNIT",
        TEXT,
        "",
        "If another manager runs the scheduler, this names the scheduler's systemd unit, or the"
        " directory of its cgroup (v2). hadelect can then kill all processes in that cgroup, and"
        " verify that they are dead. If you name a unit, `<X>_START`, `<X>_STOP` and `<X>_STATUS`"
        " default to `systemctl` commands.",
        used_by=BOTH,
    ),
    Variable(
        "HAD_FENCE_TREE",
        WORD,
        "auto",
        "This selects how the supervisor finds and kills all processes of the scheduler."
        " `namespace` runs the scheduler in a PID namespace, from which no process can escape."
        " `cgroup` runs it in a cgroup, which is weaker, because `su` and HTCondor move processes"
        " out of a cgroup. `subreaper` only tracks its child processes, which is the"
        " least safe method. `auto` takes the first of these three that works on the machine."
        " The last two need HAD_ALLOW_UNFENCED.",
        words=("auto", "namespace", "cgroup", "subreaper"),
    ),
    Variable(
        "HAD_ALLOW_UNFENCED",
        BOOLEAN,
        "false",
        "If this is true, the methods `cgroup` and `subreaper` of HAD_FENCE_TREE may be used. Two"
        " schedulers may then run at once after some failures. Set it only where no PID namespace"
        " is available, such as in a container that cannot get CAP_SYS_ADMIN.",
    ),
    Variable(
        "HAD_RESTART_LIMIT",
        COUNT,
        "3",
        "If the scheduler exits this many times within HAD_RESTART_WINDOW, the leader hands over"
        " to another head node.",
        low=0,
        high=1000,
        change=LIVE,
        equal=True,
    ),
    Variable(
        "HAD_RESTART_WINDOW",
        SECONDS,
        "300",
        "This is the period in which the exits of the scheduler are counted for HAD_RESTART_LIMIT.",
        low=1,
        high=7 * DAY,
        change=LIVE,
        equal=True,
    ),
    Variable(
        "HAD_UNFIT_COOLDOWN",
        SECONDS,
        "360",
        "This is the length of the cooldown. After a leader has handed over because of a fault,"
        " other head nodes are preferred for this long. The cooldown doubles if the fault comes"
        " back.",
        low=0,
        high=7 * DAY,
        change=LIVE,
        equal=True,
    ),
    Variable(
        "HAD_FENCE_COMMAND",
        ARGUMENTS,
        "",
        "In mode `none`, a standby runs this command before it takes over from a leader that does"
        " not answer. The command should switch the old leader off. The standby does not take"
        " over until the command exits with 0.",
        change=LIVE,
    ),
    Variable(
        "HAD_PRE_START",
        ARGUMENTS,
        "",
        "This hook runs before every start of the scheduler. If the hook does not exit with 0,"
        " the scheduler is not started, and another head node takes over.",
        change=LIVE,
    ),
    Variable(
        "HAD_POST_START",
        ARGUMENTS,
        "",
        "This hook runs after every start of the scheduler.",
        change=LIVE,
    ),
    Variable(
        "HAD_PRE_STOP",
        ARGUMENTS,
        "",
        "This hook runs before a planned stop of the scheduler.",
        change=LIVE,
    ),
    Variable(
        "HAD_POST_STOP",
        ARGUMENTS,
        "",
        "This hook runs whenever the scheduler has stopped, and once when HAD starts. In a"
        " planned move, the next leader starts its scheduler only after this hook has finished.",
        change=LIVE,
    ),
    Variable(
        "HAD_ON_LEADER_CHANGE",
        ARGUMENTS,
        "",
        "This hook runs on every member after the leader has changed.",
        change=LIVE,
    ),
    Variable(
        "HAD_HOOK_TIMEOUT",
        SECONDS,
        "10",
        "A hook that takes longer than this is killed, and has failed.",
        low=0.1,
        high=DAY,
        change=LIVE,
    ),
    # Files, addresses, security.
    Variable(
        "HAD_STATE_DIR",
        PATH,
        "/var/lib/hadelect",
        "hadelect stores its own files in this directory, such as this member's vote, the list of"
        " members and the history. It must be on a local disk. It is not the directory of the"
        " scheduler's state, which STATE_FILE names. With `--pool-name NAME`, the default is"
        " `/var/lib/hadelect-pools/NAME`.",
        used_by=BOTH,
        steps=("admin/configure.md", "Moving the files of hadelect"),
    ),
    Variable(
        "HAD_CONTROL_SOCKET",
        PATH,
        "$(HAD_STATE_DIR)/control.sock",
        "Commands such as `hadelect status` reach the HAD of their own machine through this Unix"
        " socket. The socket has the permissions 0660.",
    ),
    Variable(
        "HAD_HTTP_ADDRESS",
        ValueKind.HTTP,
        ":9460",
        "HAD serves its status page and the paths /metrics, /leader, /health and /ready at this"
        " address. `off` turns HTTP off. With port 0, HAD chooses a free port and writes it to"
        " the log. With `--pool-name`, the default is `off`.",
    ),
    Variable(
        "HAD_SERVICE_ADDRESS",
        TEXT,
        "",
        "This is the service address, an extra IPv4 or IPv6 address that only the leader has."
        " Write `10.0.0.100/24`, or `10.0.0.100/24 dev eth0` to choose the network device. The"
        " address must be the same on all members.",
    ),
    Variable(
        "HAD_COLLECTOR_ADDRESSES",
        TEXT,
        "",
        "This gives the collector on each head node an IPv4 address of its own, as in"
        " `cm1=10.0.0.101, cm2=10.0.0.102`. The leader covers the address of a dead head node, so"
        " that HTCondor goes on starting jobs. The value must be the same on all members.",
        change=LIVE,
    ),
    Variable(
        "HAD_TLS_CERT",
        PATH,
        "",
        "This file contains the TLS certificate of this member. If HAD_TLS_CERT, HAD_TLS_KEY and"
        " HAD_TLS_CA are all set, the members use TLS and check each other's certificates. A"
        " reload reads the files again.",
        change=LIVE,
        used_by=BOTH,
    ),
    Variable(
        "HAD_TLS_KEY",
        PATH,
        "",
        "This file contains the private key for HAD_TLS_CERT.",
        change=LIVE,
        used_by=BOTH,
    ),
    Variable(
        "HAD_TLS_CA",
        PATH,
        "",
        "This file contains the certificates of the authorities that sign the members'"
        " certificates.",
        change=LIVE,
        used_by=BOTH,
    ),
    Variable(
        "HAD_ALLOW_INSECURE",
        BOOLEAN,
        "false",
        "If this is true, members on different machines may talk to each other without TLS. Set"
        " it only on a network that you trust.",
        equal=True,
    ),
    # Log.
    Variable(
        "HAD_LOG",
        PATH,
        "",
        "HAD writes its log to this file. By default, the log goes to standard error. If standard"
        " error is a terminal, it shows the log in both cases.",
        change=LIVE,
    ),
    Variable(
        "MAX_HAD_LOG",
        SIZE,
        "10 MB",
        "HAD_LOG is rotated when it reaches this size. With 0, it is never rotated.",
        change=LIVE,
    ),
    Variable(
        "HAD_DEBUG",
        TEXT,
        "",
        "Set this to D_FULLDEBUG to get more details in the log of HAD.",
        change=LIVE,
    ),
    Variable(
        "HAD_LOG_FORMAT",
        WORD,
        "text",
        "This selects whether each line in the logs of both daemons is plain text or a JSON"
        " object.",
        words=("text", "json"),
        change=LIVE,
        used_by=BOTH,
    ),
    Variable(
        "HAD_UPDATE_INTERVAL",
        SECONDS,
        "300",
        "At this interval, HAD writes a status line to its log and sends its ClassAd to"
        " HTCondor's collectors, even if nothing has changed. The leader sends its ClassAd at"
        " least every 30 s.",
        low=1,
        high=7 * DAY,
        change=LIVE,
    ),
    Variable(
        "HAD_ADVERTISE",
        PATH,
        "$(SBIN)/condor_advertise",
        "HAD runs this program so that the member appears in HTCondor's `condor_status -subsystem"
        " had`. If the program does not exist, nothing is sent. To turn this off, write"
        " `HAD_ADVERTISE =` without a value.",
        change=LIVE,
        may_be_empty=True,
    ),
    Variable(
        "MAX_HAD_HISTORY",
        SIZE,
        "4 MB",
        "The history file in HAD_STATE_DIR is rotated when it reaches this size, and one old file"
        " is kept. The default is enough for about 20,000 entries or more. With 0, the history is"
        " never rotated.",
    ),
    Variable(
        "HAD_FLIGHT_RECORDER",
        BOOLEAN,
        "true",
        "If this is true, HAD records every input and every decision of the election in"
        " `$(HAD_STATE_DIR)/flight`. `hadelect replay` reads this recording.",
    ),
    Variable(
        "MAX_HAD_FLIGHT_RECORDER",
        SIZE,
        "16 MB",
        "The recording of HAD_FLIGHT_RECORDER may use this much disk space. The oldest part is"
        " deleted first. The default is enough for about one day of a quiet pool.",
    ),
    # `hadelect monitor`, which reads these at each run.
    Variable(
        "HAD_MONITOR_MAIL_TO",
        TEXT,
        "$(CONDOR_ADMIN:root)",
        "`hadelect monitor` sends its mail to these addresses. Separate several addresses with"
        " commas. The default is HTCondor's CONDOR_ADMIN, or root if that variable is not set.",
        change=LIVE,
    ),
    Variable(
        "HAD_MONITOR_SENDMAIL",
        PATH,
        "/usr/sbin/sendmail",
        "`hadelect monitor` sends its mail with this program, and calls it with the options `-i"
        " -t`.",
        change=LIVE,
    ),
    Variable(
        "HAD_MONITOR_COMMAND",
        ARGUMENTS,
        "",
        "If this is set, `hadelect monitor` runs this command instead of sending mail. The"
        " command gets the text of the message on its standard input.",
        change=LIVE,
    ),
    Variable(
        "HAD_MONITOR_MISSING",
        SECONDS,
        "1800",
        "`hadelect monitor` reports a member that has not answered for this long.",
        low=0,
        high=30 * DAY,
        change=LIVE,
    ),
    Variable(
        "HAD_MONITOR_STATE",
        PATH,
        "$(HAD_STATE_DIR)/monitor.json",
        "In this file, `hadelect monitor` records what it has already read and reported.",
        change=LIVE,
    ),
    # Replication.
    Variable(
        "HAD_USE_REPLICATION",
        BOOLEAN,
        "false",
        "If this is true, the state is copied from the leader to the standbys. Every head node"
        " must then also run the replication daemon, `hadelect replication`.",
        equal=True,
        steps=("admin/special-set-ups.md", "Turning replication on or off"),
    ),
    Variable(
        "REPLICATION_LIST",
        MEMBERS,
        "",
        "This lists the replication daemons as `HOST:PORT`, one for each head node, in the order"
        " of HAD_LIST. If you change an entry, only the head node of that entry needs a restart,"
        " of both daemons. It tells the other head nodes its new address.",
        change=LIVE,
        equal=True,
        used_by=BOTH,
    ),
    Variable(
        "REPLICATION_ARGS",
        ARGUMENTS,
        "",
        "`-p PORT` gives the port of this head node's replication daemon. The daemon uses this"
        " port and the addresses of its machine to find its own entry in REPLICATION_LIST.",
        used_by=REPLICATION,
    ),
    Variable(
        "STATE_FILE",
        ValueKind.PATHS,
        "$(SPOOL)/Accountantnew.log",
        "This lists the files and directories of the scheduler's state, separated by commas or"
        " spaces. They are copied together, as one version. Every head node must list the same"
        " number of paths, in the same order. Without replication, it names the state on the"
        " shared disk, and a new value needs only a restart of HAD. In mode `lock` after"
        " `hadelect disable`, a head node that finds neither these paths nor the lock does not"
        " start the scheduler.",
        change=NEVER,
        used_by=BOTH,
        steps=MOVING_THE_STATE,
    ),
    Variable(
        "HAD_STATE_MOUNTS",
        ValueKind.PATHS,
        "",
        "This lists the mount points of a shared state. A head node that lacks one of these"
        " mounts does not start the scheduler, and `status` reports that. Leave out a file system"
        " that HAD_PRE_START mounts. Without this variable, hadelect refuses the start only if"
        " the state is empty, and its file system in `/etc/fstab` is not mounted.",
        change=LIVE,
    ),
    Variable(
        "HAD_STATE_IS_SHARED",
        BOOLEAN,
        "false",
        "HAD does not start if the state is on a local disk and is not replicated, unless this is"
        " true or the scheduler is the negotiator. Set it only if a head node is the file server"
        " of the others, or if you copy the state yourself, for example in HAD_PRE_START.",
        change=LIVE,
    ),
    Variable(
        "REPLICATION_INTERVAL",
        SECONDS,
        "300",
        "The replication daemon checks all files of the state at least this often, even if the"
        " kernel has reported no change.",
        low=1,
        high=DAY,
        change=LIVE,
        equal=True,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_SETTLE",
        SECONDS,
        "0.05",
        "After a change of the state, the replication daemon waits until the files have been"
        " unchanged for this long, and then records a version. If the changes go on, it waits at"
        " most five times this long, and at most 1 s. With HAD_SCHEDULER, it does not wait after"
        " a new line in a file to which the scheduler only appends, such as HTCondor's"
        " job_queue.log.",
        low=0,
        high=60,
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_MAX_LAG",
        SECONDS,
        "300",
        "If a new leader cannot get the newest version of the state, it may start the scheduler"
        " on an older copy. It does so only if at most this many seconds of changes are lost. To"
        " accept a larger loss, run `hadelect state accept --accept-loss`.",
        low=0,
        high=7 * DAY,
        change=LIVE,
        equal=True,
        used_by=BOTH,
    ),
    Variable(
        "REPLICATION_FLUSH_TIMEOUT",
        SECONDS,
        "30",
        "A planned move stops copying the last changes after this time without progress. After a"
        " power cut of the whole pool, a head node waits this long for the last leader. So does a"
        " negotiator after a clean stop.",
        low=1,
        high=DAY,
        change=LIVE,
        used_by=BOTH,
    ),
    Variable(
        "REPLICATION_KEEP",
        COUNT,
        "10",
        "Each head node stores this many versions for `hadelect state restore`. It stores the"
        " newest version, and older versions at growing intervals. The oldest one can be more"
        " than a day old.",
        low=0,
        high=1000,
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "MAX_TRANSFER_LIFETIME",
        SECONDS,
        "300",
        "A head node may take at most this long to send the next piece of a saved copy. If you set"
        " this variable, it also limits each transfer of a version: the list of files and their"
        " content may each take at most this long. The next attempt fetches the list again, and"
        " keeps the content that has already arrived.",
        low=1,
        high=DAY,
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_RATE_LIMIT",
        SIZE,
        "0",
        "The replication daemon sends at most this many bytes per second, and receives at most as"
        " many. 0 means no limit.",
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_COMPRESSION",
        WORD,
        "none",
        "This selects how the replication daemon compresses the data that it sends.",
        words=("none", "zstd"),
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_KEY_FILE",
        PATH,
        "",
        "This file contains a secret with which the replication daemons authenticate each"
        " version. It must have at least 16 bytes and the permissions 0600, and must be the same"
        " on all head nodes. Without this file, the key is derived from HAD_POOL. That key"
        " detects damaged data, but not forged data.",
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_SNAPSHOT_COMMAND",
        ARGUMENTS,
        "",
        "The leader runs this command before it records each version, for example to make the"
        " scheduler write its state to disk. If the command does not exit with 0, that version is"
        " postponed.",
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_HTTP_ADDRESS",
        ValueKind.HTTP,
        "off",
        "The replication daemon serves the paths /metrics and /health at this address. `off`"
        " turns HTTP off. With port 0, the daemon chooses a free port.",
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_LOG",
        PATH,
        "",
        "The replication daemon writes its log to this file. By default, the log goes to standard"
        " error. If standard error is a terminal, it shows the log in both cases.",
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "MAX_REPLICATION_LOG",
        SIZE,
        "10 MB",
        "REPLICATION_LOG is rotated when it reaches this size. With 0, it is never rotated.",
        change=LIVE,
        used_by=REPLICATION,
    ),
    Variable(
        "REPLICATION_DEBUG",
        TEXT,
        "",
        "Set this to D_FULLDEBUG to get more details in the log of the replication daemon.",
        change=LIVE,
        used_by=REPLICATION,
    ),
)

# The lease that `init` writes if a kill of the scheduler loses something, in seconds. It outlasts a
# network outage of SHORT_OUTAGE seconds (docs/developer/election-timing.md).
LONG_LEASE = 12
DEFAULT_LEASE = int(next(row.default for row in VARIABLES if row.name == "HAD_LEASE_DURATION"))
SHORT_OUTAGE = 7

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

    Pass `pool` to get the defaults for another pool than the one that this process has chosen.
    """
    defaults = {row.name: row.default for row in VARIABLES if "<X>" not in row.name}
    defaults |= places.defaults_of(pool_name.chosen() if pool is None else pool)
    of_host = of_this_host(host_name, addresses)
    found = {**defaults, **PREDEFINED, **of_host}
    return {name.lower(): text for name, text in found.items()}


# --- What HTCondor defines by itself: its version, names, values and templates ---
#
# The sources are param_info.in and condor_config.cpp of HTCondor 25.14.
# tests/config/test_htcondor.py compares these values with the parser of HTCONDOR_VERSION.

# `if version` compares with this version, so hadelect need not ask the installed HTCondor.
HTCONDOR_VERSION = (26, 2, 2)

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

# For `use CATEGORY : TEMPLATE`. In these categories, a template that is not in TEMPLATES sets
# nothing that HAD reads.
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

# The default of LOCAL_CONFIG_DIR_EXCLUDE_REGEXP.
EXCLUDED = (
    r"^((\..*)|(.*\.pl)|(.*\.py)|(.*\.sh)|(.*~)|(#.*)|(.*\.rpmsave)|(.*\.rpmnew)"
    r"|(.*\.dpkg-old)|(.*\.dpkg-dist)|(.*\.cfsaved))$"
)


def of_this_host(name: str, addresses: Iterable[str]) -> dict[str, str]:
    """Return HTCondor's predefined variables that depend on the machine."""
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
    """Return the address that HTCondor would choose for this host.

    Return "" if there is none, or if several are equally good, because hadelect does not guess.
    """

    def rank(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
        if address.is_loopback:
            return 0
        return 1 if address.is_link_local else 3 if address.is_global else 2

    best = max(map(rank, addresses), default=0)
    found = [address for address in addresses if rank(address) == best]
    return str(found[0]) if len(found) == 1 else ""


def home_of_condor() -> str:
    """Return the home directory of the user condor, which is $(TILDE), or "" without that user."""
    with contextlib.suppress(KeyError):
        return pwd.getpwnam("condor").pw_dir
    return ""
