"""The stable names of all faults. faults/explanations.md says what each one means.

The code that finds a fault chooses its name, and the name is sent together with the fault's text. A
later release may send a name that is not listed here, so fields and messages hold plain strings.
"""

from enum import StrEnum, auto


class FaultName(StrEnum):
    """Users' scripts and alerts rely on these values, so names are only ever added."""

    # The whole pool
    NOBODY_ANSWERS = auto()
    TOO_FEW_MEMBERS = auto()
    NEEDS_BOTH_MEMBERS = auto()
    NOBODY_MAY_LEAD = auto()
    NO_LEADER = auto()
    TWO_LEADERS = auto()
    LEADER_OUT_OF_REACH = auto()
    POSSIBLE_SPLIT_BRAIN = auto()
    SPLIT_BRAIN_ENDED = auto()
    PAUSED = auto()
    DISABLED = auto()

    # The scheduler
    SCHEDULER_STARTING = auto()
    SCHEDULER_STOPPED = auto()
    START_REFUSED = auto()
    SCHEDULER_EXITS = auto()
    STOP_FAILED = auto()
    USERS_NOT_SERVED = auto()
    LEADER_CANNOT_SERVE = auto()
    SCHEDULER_SILENT = auto()
    PROBE_FAILS = auto()
    RESTORE_UNFINISHED = auto()
    FOREIGN_SCHEDULER = auto()
    JOBS_LOST = auto()
    JOB_IDS_GO_BACK = auto()
    NOT_REPAIRED = auto()
    UNKNOWN_FORMAT = auto()
    STOP_KILLED = auto()
    ACCOUNTING_WAITS = auto()
    ACCOUNTING_HANGS = auto()
    SLOTS_BLOCKED = auto()
    JOBS_STUCK = auto()

    # One member
    UNREACHABLE = auto()
    NO_DIRECT_LINK = auto()
    HAD_REFUSED_START = auto()
    MEMBER_STARTING = auto()
    DRAINED = auto()
    FOLLOWS_ANOTHER = auto()
    TOO_FEW_VOTES = auto()
    GIVES_NO_VOTE = auto()
    COOLDOWN = auto()
    STATE_DIR_FAILS = auto()
    LOCK_OUT_OF_REACH = auto()
    WAITS_FOR_CUT_OVER = auto()
    DEACTIVATED = auto()
    TWO_MACHINES_ONE_NAME = auto()
    NOT_A_MEMBER = auto()
    INCOMPATIBLE_MEMBER = auto()
    OTHER_POOL = auto()
    MODE_UNCONFIRMED = auto()
    UNFENCED = auto()
    DRILL_RUNS = auto()
    DRILL_FAILED = auto()

    # Whether a head node could serve users
    NOT_CHECKED_YET = auto()
    READY_CHECK_FAILS = auto()
    CHECKS_FAIL = auto()
    NO_ANSWER_HERE = auto()
    SETUP_DIFFERS = auto()
    SCHEDULER_NEWER = auto()
    SCHEDULER_OLDER = auto()
    CANNOT_START = auto()
    SCHEDULER_MISCONFIGURED = auto()
    OWN_SERVICE_ENABLED = auto()
    STATE_NOT_WRITABLE = auto()
    DISK_FULL = auto()
    DISK_FILLING = auto()
    DISK_READ_ONLY = auto()
    SERVICE_ADDRESS = auto()
    MUNGE_FAILS = auto()
    COLLECTOR_SILENT = auto()
    COLLECTOR_INCOMPLETE = auto()
    COLLECTOR_REFUSES = auto()
    SCHEDD_NOT_ADVERTISED = auto()
    HTCONDOR_MISCONFIGURED = auto()
    HTCONDOR_WARNING = auto()
    TORQUE_DAEMON_DOWN = auto()
    NODES_REFUSE = auto()
    PBS_SCHED_WAITS = auto()

    # The copies of the state
    REPLICATION_DOWN = auto()
    REPLICATION_CUT = auto()
    REPLICATION_OFF = auto()
    COPY_UNUSABLE = auto()
    COPY_TOO_OLD = auto()
    COPY_NOT_UPDATED = auto()
    MOVE_WOULD_LOSE = auto()
    COPIES_CONFLICT = auto()
    STATE_MISSING = auto()
    SAVED_COPY_ALARM = auto()
    LAST_WRITES_MISSING = auto()
    OTHER_DISK = auto()
    ROOM_SHORT = auto()
    FILES_UNREADABLE = auto()
    DETACHED_FILE = auto()
    WRITES_UNSAVED = auto()
    STRANGER_WRITES = auto()
    BIND_MOUNT = auto()
    STATE_SHARED = auto()
    STATE_PATH = auto()
    STATE_LINK = auto()
    STATE_ELSEWHERE = auto()
    STATE_CROWDED = auto()
    ACCOUNTS_DIFFER = auto()
    TOO_FEW_WATCHES = auto()
    COPY_WARNING = auto()

    # Configuration and upkeep
    CONFIG_WARNING = auto()
    CONFIG_DIFFERS = auto()
    MEMBER_LIST_DIFFERS = auto()
    RELOAD_REFUSED = auto()
    RESTART_PENDING = auto()
    UNIT_NOT_ENABLED = auto()
    OWN_UNIT_CAN_START = auto()
    MODULE_MISSING = auto()
    RELEASE_DIFFERS = auto()
    CERTIFICATE_EXPIRES = auto()
    LOG_FAILS = auto()

    # A fault that was reported without a name, as earlier releases do
    UNNAMED = auto()


# A head node that is not ready for one of these reasons cannot take over at all.
NO_START = frozenset((FaultName.SCHEDULER_OLDER, FaultName.CANNOT_START, FaultName.STATE_DIR_FAILS))
