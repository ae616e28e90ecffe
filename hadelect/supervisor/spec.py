"""Parses and checks the configuration that the daemon sends in the packet `configure`."""

import os
import signal

from hadelect.supervisor.child_process import Command
from hadelect.supervisor.fence import KINDS, CgroupFence
from hadelect.supervisor.packets import (
    Body,
    JunkError,
    entries,
    is_text,
    number,
    text,
    texts,
    truth,
)
from hadelect.supervisor.processes import start_time
from hadelect.supervisor.user import User

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from hadelect.supervisor.child_process import Reaper, Starter

    EnvironmentOf = Callable[[int], dict[str, str]]

# systemd and condor_master pass these environment variables to hadelect. The scheduler must not
# inherit them, because it could then send messages in hadelect's name.
NOT_FOR_CONTROLLEES = (
    *("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "MAINPID", "JOURNAL_STREAM"),
    *("LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES", "HADELECT_SUPERVISOR_FD"),
    *("CONDOR_INHERIT", "CONDOR_PRIVATE_INHERIT"),
)
# These describe HAD's own unit. The scheduler gets them only if <X>_ENVIRONMENT sets them.
OF_OUR_UNIT = (
    *("STATE_DIRECTORY", "SYSTEMD_EXEC_PID"),
    *("MEMORY_PRESSURE_WATCH", "MEMORY_PRESSURE_WRITE"),
)


class ConfigurationError(Exception):
    """A problem that the administrator must repair. The text gives the remedy."""


class Spec:
    """The supervisor's configuration: which scheduler runs here, and how to start and stop it."""

    __slots__ = (
        *("state_dir", "pool", "member", "controllee", "argv", "environment", "user"),
        *("stop_signal", "stop_timeout_ms", "start_grace_ms", "fence", "may_be_unfenced"),
        *("external", "state_lock", "address", "defaults"),
    )

    def __init__(self, body: Body) -> None:
        """Read the daemon's `configure` packet. Raises JunkError if a field is invalid."""
        self.state_dir = text(body, "state_dir")
        self.pool = text(body, "pool")
        self.member = text(body, "member")
        self.controllee = text(body, "controllee")
        self._set_program(body)
        self.external = optional_external(body.get("external"), self.environment_of)
        self.state_lock = text(body, "state_lock")  # A path, or "" if no state is replicated.
        self.address = service_address(body)
        self.adjust(body)
        self.fence = text(body, "fence")
        self.may_be_unfenced = truth(body, "may_be_unfenced")
        if self.fence not in ("auto", *KINDS):
            raise JunkError(f"fence {self.fence!r}: auto, {', '.join(KINDS)} are known")

    @property
    def runs_something(self) -> bool:
        """Return whether this member has a scheduler that it could start. A witness has none."""
        return bool(self.argv or self.external)

    def adjust(self, body: Body) -> None:
        """Apply the settings that a reload may change.

        If a field is invalid, raise JunkError and change nothing.
        """
        stop_signal = number(body, "stop_signal")
        stop_timeout_ms = number(body, "stop_timeout_ms")
        start_grace_ms = number(body, "start_grace_ms")
        if not 0 < stop_signal < signal.NSIG:
            raise JunkError(f"stop_signal {stop_signal}: no such signal")
        if "argv" in body:
            self._set_program(body)
        self.stop_signal = stop_signal
        self.stop_timeout_ms = stop_timeout_ms
        self.start_grace_ms = start_grace_ms

    def _set_program(self, body: Body) -> None:
        """Set the command line, environment and user, or raise JunkError and change nothing."""
        argv, environment, user = texts(body, "argv"), environment_pairs(body), optional_user(body)
        defaults = environment_pairs(body, "defaults") if "defaults" in body else {}
        self.argv = argv  # Empty on a witness, and if another manager runs the scheduler.
        self.environment = environment
        # Each default is added to the environment, unless the environment has that name already in
        # upper or lower case.
        self.defaults = defaults
        self.user = user

    def check_user(self) -> None:
        """Raise ConfigurationError if this process may not switch to the scheduler's user."""
        if self.user and os.geteuid() not in (0, self.user.uid):
            raise ConfigurationError(
                f"{self.controllee}_USER = {self.user.name} needs hadelect to run as root; "
                "start it as root or remove the line"
            )

    def environment_of(self, term: int) -> dict[str, str]:
        kept = {k: v for k, v in os.environ.items() if k not in OF_OUR_UNIT}
        if self.user:
            kept.update(HOME=self.user.home, USER=self.user.name, LOGNAME=self.user.name)
        kept.update(self.environment)
        named = set(map(str.upper, kept))
        kept.update({name: value for name, value in self.defaults.items() if name not in named})
        kept.update(
            HADELECT_TERM=str(term),
            HADELECT_MEMBER=self.member,
            HADELECT_CONTROLLEE=self.controllee,
        )
        kept.pop("HADELECT_HOOK", None)  # A hook of another pool may have started this HAD.
        return {k: v for k, v in kept.items() if k not in NOT_FOR_CONTROLLEES}


def service_address(body: Body) -> bytes:
    """Return the 4 or 16 bytes of the service address, or b"" if the pool has none.

    Raises JunkError if the field is invalid.
    """
    try:
        return bytes.fromhex(text(body, "address")) if "address" in body else b""
    except ValueError:
        raise JunkError("address: hexadecimal digits are needed") from None


def environment_pairs(body: Body, key: str = "environment") -> dict[str, str]:
    named: dict[str, str] = {}
    for pair in entries(body, key):
        if not isinstance(pair, list) or len(pair) != 2 or not all(map(is_text, pair)):
            raise JunkError(f"{key}: a list of pairs of texts is needed")
        name, value = pair
        if not name or "=" in name:
            raise JunkError(f"{key}: {name!r} is no name of a variable")
        named[name] = value
    return named


def optional_user(body: Body) -> User | None:
    user = body.get("user")
    if user is None:
        return None
    if not isinstance(user, dict):
        raise JunkError("user: an object or null is needed")
    return User(user)


# --- A scheduler that another manager runs ---
#
# STATUS, STOP and KILL stand for the administrator's commands <X>_STATUS, <X>_STOP and <X>_KILL.
#
# 1. If the scheduler's cgroup is known, the cgroup decides whether the scheduler runs. Otherwise
#    STATUS decides.
# 2. STATUS exits with 0 if the scheduler runs, and with 3 if it is stopped. Any other exit code, or
#    no answer in time, means "unknown". Unknown is never treated as stopped.
# 3. KILL must also cancel a start that is still under way. If no KILL is configured, STOP must do
#    so.

RUNS, STOPPED = 0, 3  # The exit codes of STATUS.


class External:
    """The commands that control a scheduler which another manager, such as systemd, runs."""

    __slots__ = (
        *("body", "start", "stop", "status", "kill", "cgroup"),
        *("kill_limit_ms", "status_limit_ms", "status_gap_ms", "_environment_of"),
    )

    def __init__(self, body: Body, environment_of: EnvironmentOf) -> None:
        """Read the object `external` of the `configure` packet. Raises JunkError if it is invalid.

        `environment_of` takes a term, and returns the environment for the commands.
        """
        self.body = body  # Stored on disk for the next supervisor (see previous_run.py).
        self.start = texts(body, "start")
        self.stop = texts(body, "stop")
        self.status = texts(body, "status")
        self.kill = texts(body, "kill")  # Empty if no KILL is configured.
        # The directory of the unit's cgroup v2, or "" if no unit is configured.
        self.cgroup = text(body, "cgroup")
        # KILL and the STATUS after it share this time limit, until such an attempt has failed.
        self.kill_limit_ms = number(body, "kill_limit_ms")
        self.status_limit_ms = number(body, "status_limit_ms")
        self.status_gap_ms = number(body, "status_gap_ms")
        self._environment_of = environment_of
        if not (self.start and self.stop and self.status):
            raise JunkError("external: start, stop and status are needed")

    def run(
        self, argv: list[str], limit_ms: int, term: int, reaper: Reaper, start: Starter | None
    ) -> Command:
        """Start a command such as <X>_START, with the scheduler's environment for `term`."""
        return Command(argv, self._environment_of(term), limit_ms, reaper, start)

    def has_processes(self) -> bool:
        """Return whether the unit's cgroup exists and contains a process."""
        return not CgroupFence(self.cgroup).is_gone()

    def main_pid(self) -> int:
        """Return the pid of the oldest process in the unit's cgroup, or 0 if it is unknown."""
        if not self.cgroup:
            return 0
        try:
            with open(f"{self.cgroup}/cgroup.procs", encoding="ascii") as file:
                born = sorted((start_time(int(pid)), int(pid)) for pid in file.read().split())
        except OSError:
            return 0
        return next((pid for at, pid in born if at and pid), 0)


def optional_external(body: object, environment_of: EnvironmentOf) -> External | None:
    """Return None if hadelect runs the scheduler itself. Raises JunkError if `body` is invalid."""
    if body is None:
        return None
    if not isinstance(body, dict):
        raise JunkError("external: an object or null is needed")
    return External(body, environment_of)
