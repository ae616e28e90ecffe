"""The configuration that the daemon sends to the supervisor (`configure`), checked as a whole."""

from __future__ import annotations

import os
import signal

from hadelect.supervisor.child_process import Command
from hadelect.supervisor.fence import KINDS, CgroupFence
from hadelect.supervisor.linux import start_time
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
from hadelect.supervisor.user import User

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from hadelect.supervisor.child_process import Reaper, Starter

    EnvironmentOf = Callable[[int], dict[str, str]]

# systemd and condor_master address us with these. With them the scheduler could speak in our name.
NOT_FOR_CONTROLLEES = (
    *("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "MAINPID", "JOURNAL_STREAM"),
    *("LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES", "HADELECT_SUPERVISOR_FD"),
    *("CONDOR_INHERIT", "CONDOR_PRIVATE_INHERIT"),
)


class ConfigurationError(Exception):
    """The administrator must do something. The text says what."""


class Spec:
    """What runs here, and how it is started and stopped."""

    __slots__ = (
        *("state_dir", "pool", "member", "controllee", "argv", "environment", "user"),
        *("stop_signal", "stop_timeout_ms", "start_grace_ms", "fence", "may_be_unfenced"),
        *("external", "state_lock", "address", "defaults"),
    )

    def __init__(self, body: Body) -> None:
        """Raises JunkError."""
        self.state_dir = text(body, "state_dir")
        self.pool = text(body, "pool")
        self.member = text(body, "member")
        self.controllee = text(body, "controllee")
        self._set_program(body)
        self.external = optional_external(body.get("external"), self.environment_of)
        self.state_lock = text(body, "state_lock")  # A path; "" if no state is replicated.
        self.address = service_address(body)
        self.adjust(body)
        self.fence = text(body, "fence")  # auto or one of KINDS.
        self.may_be_unfenced = truth(body, "may_be_unfenced")
        if self.fence not in ("auto", *KINDS):
            raise JunkError(f"fence {self.fence!r}: auto, {', '.join(KINDS)} are known")

    @property
    def runs_something(self) -> bool:
        """False on a witness."""
        return bool(self.argv or self.external)

    def adjust(self, body: Body) -> None:
        """What a reload may change: how the scheduler is stopped, and what the next start runs.
        Raises JunkError first of all.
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
        """Raises JunkError first of all."""
        argv, environment, user = texts(body, "argv"), environment_pairs(body), optional_user(body)
        defaults = environment_pairs(body, "defaults") if "defaults" in body else {}
        self.argv = argv  # Empty on a witness, and if another manager runs the scheduler.
        self.environment = environment
        self.defaults = defaults  # Each is set unless the environment has that name in any case.
        self.user = user

    def check_user(self) -> None:
        if self.user and os.geteuid() not in (0, self.user.uid):
            raise ConfigurationError(
                f"{self.controllee}_USER = {self.user.name} needs hadelect to run as root; "
                "start it as root or remove the line"
            )

    def environment_of(self, term: int) -> dict[str, str]:
        """The scheduler's environment in `term`."""
        kept = dict(os.environ)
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
        kept.pop("HADELECT_HOOK", None)  # In case a hook of another pool has started us.
        return {k: v for k, v in kept.items() if k not in NOT_FOR_CONTROLLEES}


def service_address(body: Body) -> bytes:
    """HAD_SERVICE_ADDRESS as the kernel has it; empty = there is none."""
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
# 1. If its cgroup is known, the cgroup decides whether it runs. Else STATUS does.
# 2. STATUS exits with 0 if it runs and with 3 if it is stopped. Any other exit code, or no answer
#    in time, means "unknown", and that is not "stopped".
# 3. KILL also ends a START that is still under way. So does STOP if no KILL is configured.

RUNS, STOPPED = 0, 3  # Exit codes of STATUS.


class External:
    """The four commands, and the cgroup of the scheduler's unit."""

    __slots__ = (
        *("body", "start", "stop", "status", "kill", "cgroup"),
        *("kill_limit_ms", "status_limit_ms", "status_gap_ms", "_environment_of"),
    )

    def __init__(self, body: Body, environment_of: EnvironmentOf) -> None:
        """Raises JunkError."""
        self.body = body  # As it is kept on disk for the next run (previous_run.py).
        self.start = texts(body, "start")
        self.stop = texts(body, "stop")
        self.status = texts(body, "status")
        self.kill = texts(body, "kill")  # May be empty.
        self.cgroup = text(body, "cgroup")  # The directory of the unit's cgroup v2; "" = not known.
        self.kill_limit_ms = number(body, "kill_limit_ms")  # For KILL, and for STATUS after it.
        self.status_limit_ms = number(body, "status_limit_ms")
        self.status_gap_ms = number(body, "status_gap_ms")
        self._environment_of = environment_of
        if not (self.start and self.stop and self.status):
            raise JunkError("external: start, stop and status are needed")

    def run(
        self, argv: list[str], limit_ms: int, term: int, reaper: Reaper, start: Starter | None
    ) -> Command:
        """Start one of the commands, with the fencing token (the term) in its environment."""
        return Command(argv, self._environment_of(term), limit_ms, reaper, start)

    def has_processes(self) -> bool:
        """Whether the cgroup holds a process. False if there is no such cgroup."""
        return not CgroupFence(self.cgroup).is_gone()

    def main_pid(self) -> int:
        """The oldest process in the cgroup; 0 if it is not known."""
        if not self.cgroup:
            return 0
        try:
            with open(f"{self.cgroup}/cgroup.procs", encoding="ascii") as file:
                born = sorted((start_time(int(pid)), int(pid)) for pid in file.read().split())
        except OSError:
            return 0
        return next((pid for at, pid in born if at and pid), 0)


def optional_external(body: object, environment_of: EnvironmentOf) -> External | None:
    """None if we run the scheduler ourselves. Raises JunkError."""
    if body is None:
        return None
    if not isinstance(body, dict):
        raise JunkError("external: an object or null is needed")
    return External(body, environment_of)
