"""Starts, watches and kills a scheduler that another manager, such as systemd, runs.

START, STOP, KILL and STATUS stand for the administrator's commands <X>_START, <X>_STOP, <X>_KILL
and <X>_STATUS. STATUS exits with 0 if the scheduler runs, and with 3 if it is stopped. ExternalInit
is the init process that runs these commands. ExternalFence kills the scheduler and verifies that it
is dead, either through the cgroup of its systemd unit, or with KILL and STATUS.

1. ExternalFence also kills our init with its commands. Otherwise a START that still runs could
   start the scheduler again.
2. An empty cgroup proves the scheduler's death only if the scheduler is known to have run in that
   cgroup. Otherwise the unit's name may be wrong, or the manager may be about to start the
   scheduler. It is not enough to have seen processes there, because they may have been only the
   unit's ExecStartPre.
3. An answer of STATUS proves the death only if STATUS began after START and KILL (or STOP) had
   ended.

So the scheduler is verified to be dead in these cases:

- It has run in the unit's cgroup, and that cgroup is empty.
- It is not known to have run in the unit's cgroup. That cgroup is empty, KILL or STOP has ended,
  and STATUS then exits with 3. If KILL or STOP has exited with 0, any result of STATUS except 0 is
  enough.
- No unit is configured. KILL or STOP has ended, and STATUS then exits with 3.

There is one exception. If hadelect has just started, or the scheduler has exited by itself, the
scheduler should be stopped already. STATUS then runs first, and its exit code 3 is enough without
KILL or STOP (`asks_status_first`).
"""

import os
import select

from hadelect.supervisor import packets
from hadelect.supervisor.child_process import NOT_RUN, ChildReaper, SimpleReaper, start_tied
from hadelect.supervisor.fence import CgroupFence, KillLoop, kill_below
from hadelect.supervisor.init import Init
from hadelect.supervisor.linux import adopt_orphans, boottime_ms
from hadelect.supervisor.spec import RUNS, STOPPED

TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    from collections.abc import Callable
    from typing import NoReturn

    from hadelect.supervisor.child_process import Command, Reaper, Starter
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.linux import Timer
    from hadelect.supervisor.spec import External, Spec

# The time limit of STOP if no KILL is configured, and of KILL after an attempt that did not help.
_STOP_LIMIT_MS = 10_000
_RETRY_MS = 500
_MIN_STATUS_MS = 100  # STATUS gets at least this time, however long KILL took.


class ExternalFence:
    """Kills the scheduler of another manager, and verifies its death by the rules above.

    `kill` and `is_gone` never block, so the caller repeats them until `is_gone` returns True.
    """

    def __init__(self, external: External, inner: Fence | None, reaper: Reaper) -> None:
        """`inner` is the fence of hadelect's init, or None if there is no init to kill."""
        self._external = external
        self._inner = inner
        self._reaper = reaper
        self._cgroup_fence = CgroupFence(external.cgroup) if external.cgroup else None
        self._kill_command: Command | None = None  # KILL or STOP while it runs.
        # True if the last KILL or STOP began so late that no START of ours can undo it.
        self._kill_is_final = False
        self._kill_code: int | None = None  # The exit code of the last KILL or STOP.
        # True when a KILL or STOP has ended that no START of ours can undo. The next answer of
        # STATUS is then a proof.
        self._was_killed = False
        self._status_command: Command | None = None
        self._status_due = 0  # The time limit of KILL ends at this instant.
        self._kill_failed = False
        self._retry_at = 0  # KILL or STOP is not repeated before this instant.
        self.term = 0
        self.was_running = False  # The scheduler is known to have run in the cgroup.
        # True if a process was seen in the cgroup, or if STATUS has said that the scheduler runs.
        self.was_found = False
        self.asks_status_first = False
        self.because = ""  # Why the last check could not confirm the scheduler's death.
        self.for_log = ""  # How the last KILL, STOP or STATUS has ended, with its output.

    def kill(self) -> None:
        """Kill the unit's cgroup, start KILL (or else STOP), and kill hadelect's init.

        KILL or STOP is not started in these cases:

        - The scheduler is known to have run in the unit's cgroup, so killing the cgroup is enough.
        - An earlier KILL or STOP still runs, or has failed less than _RETRY_MS ago.
        - STATUS runs, or must run next.
        """
        # The cgroup comes first, because a command may hang.
        try:
            if self._cgroup_fence:
                self._cgroup_fence.kill()
        except OSError as error:
            self.because = f"{self._external.cgroup}: {error.strerror}"
        is_busy = self._kill_command or self._status_command or self._awaits_status
        if not (self._is_proved_by_cgroup() or is_busy or boottime_ms() < self._retry_at):
            self._start_kill()
        if self._inner:
            self._inner.kill()

    def is_gone(self) -> bool:
        if self._cgroup_has_processes():
            # `was_running` is not set, because the process may be only the unit's ExecStartPre.
            self.was_found = True
            self.because = f"{self._external.cgroup} still has a process"
        self._check_kill_command()
        if not self._is_init_gone():
            self.because = self.because or "a command of hadelect's own has not ended"
            return False
        if self._cgroup_has_processes() or self._kill_command:
            return False
        if self._is_proved_by_cgroup():
            self.close()
            return True
        return self._awaits_status and self._is_stopped_by_status()

    def close(self) -> None:
        """Kill STATUS if it is still running."""
        if self._status_command:
            self._status_command.kill()
            self._status_command.close()
            self._status_command = None

    @property
    def _awaits_status(self) -> bool:
        return self._was_killed or self.asks_status_first

    def _start_kill(self) -> None:
        external = self._external
        is_hasty = external.kill and not self._kill_failed
        limit_ms = external.kill_limit_ms if is_hasty else _STOP_LIMIT_MS
        self._status_due = boottime_ms() + limit_ms
        self._kill_is_final = self.was_running or self._is_init_gone()
        argv = external.kill or external.stop
        self._kill_command = external.run(argv, limit_ms, self.term, self._reaper, None)

    def _cgroup_has_processes(self) -> bool:
        return self._cgroup_fence is not None and self._external.has_processes()

    def _is_init_gone(self) -> bool:
        return self._inner is None or self._inner.is_gone()

    def _is_proved_by_cgroup(self) -> bool:
        return self._cgroup_fence is not None and self.was_running

    def _check_kill_command(self) -> None:
        command = self._kill_command
        if command and command.has_ended():
            name = "KILL" if self._external.kill else "STOP"
            self.because = f"{name} {command.describe_end()}"
            self.for_log = f"{name} {command.describe_for_log()}"
            self._kill_code, self._was_killed = command.code, self._kill_is_final
            command.close()
            self._kill_command = None

    def _is_stopped_by_status(self) -> bool:
        external = self._external
        if self._status_command is None:
            self._status_command = self._start_status()
        if not self._status_command.has_ended():
            return False
        code, words = self._status_command.code, self._status_command.describe_end()
        self.for_log = f"STATUS {self._status_command.describe_for_log()}"
        self.close()
        kill_worked = self._cgroup_fence is not None and self._was_killed and self._kill_code == 0
        if code == STOPPED or (kill_worked and code != RUNS):
            return True
        self.because = f"STATUS {words}"
        self.was_found = self.was_found or code == RUNS
        # KILL or STOP did not help. The first KILL has a short time limit, so that the scheduler is
        # dead before the lease ends. That has failed, so the next attempt gets _STOP_LIMIT_MS.
        if self._was_killed:
            self._kill_failed = True
            self._retry_at = boottime_ms() + _RETRY_MS
        if self._cgroup_fence and code == RUNS:
            self.because += f", though {external.cgroup} is empty: is <X>_UNIT right?"
        self._was_killed = self.asks_status_first = False  # Begin again with KILL or STOP.
        return False

    def _start_status(self) -> Command:
        external = self._external
        limit_ms = external.status_limit_ms
        # KILL and STATUS share one limit.
        if self._was_killed and external.kill and not self._kill_failed:
            limit_ms = min(limit_ms, max(_MIN_STATUS_MS, self._status_due - boottime_ms()))
        return external.run(external.status, limit_ms, self.term, self._reaper, None)


def was_found(fence: Fence) -> bool:
    """Return whether `fence` has found a scheduler running under another manager."""
    return isinstance(fence, ExternalFence) and fence.was_found


def why_not_gone(fence: Fence) -> str:
    """Return ": REASON" if `fence` knows why it cannot confirm the death, and otherwise ""."""
    known = isinstance(fence, ExternalFence) and fence.because
    return f": {known}" if known else ""


def last_command(fence: Fence) -> str:
    """Return, only for the log, how the last command of `fence` has ended, or "" if none has."""
    return fence.for_log if isinstance(fence, ExternalFence) else ""


# --- The daemon's fence ---


def add_external_fence(external: External | None, fence: Fence) -> Fence:
    """If another manager runs the scheduler, extend `fence` so that it kills that one, too."""
    if external is None:
        return fence
    return ExternalFence(external, fence, SimpleReaper())


def note_running(fence: Fence | None, term: int) -> None:
    """Tell an ExternalFence that the scheduler has started in `term`.

    From then on, the fence accepts an empty cgroup of the unit as proof of the scheduler's death.
    """
    if isinstance(fence, ExternalFence):
        fence.was_running, fence.term = True, term


# --- The init ---
#
# 1. This init lives in the host's PID namespace, so that START, STOP, KILL and STATUS work as in an
#    administrator's shell. Processes that these commands start remain descendants of the init, or
#    remain in its cgroup. They are killed when the init ends.
# 2. At the deadline, after a failure, or when the supervisor is gone, the init kills the scheduler
#    with an ExternalFence. It exits when the scheduler is verified to be dead, and obeys no command
#    until then.
# 3. In the phase WARM, the init waits for a start, and the scheduler must not run. If somebody else
#    starts the scheduler, this init exits. The supervisor then kills the scheduler before it starts
#    another init.
# 4. If STATUS contradicts the cgroup, the init trusts the cgroup. It warns once for each change.

WARM, STARTING, RUNNING, STOPPING, ENDING = "warm", "starting", "running", "stopping", "ending"
# The time between two checks of the cgroup. The kernel reports changes, too.
_CGROUP_GAP_MS = 250
# Replaces _CGROUP_GAP_MS while the scheduler starts or stops. Running commands are also checked at
# this interval.
_SHORT_GAP_MS = 20
# The pause before the next STATUS while the scheduler starts or stops, and after a first "stopped".
_CONFIRM_GAP_MS = 100


class ExternalInit(Init):
    """An init that runs START, STOP, KILL and STATUS, instead of the scheduler itself."""

    def __init__(
        self, spec: Spec, channel: socket.socket, pipes: tuple[int, int], lock: int
    ) -> None:
        super().__init__(spec, "external", channel, pipes, lock)
        assert spec.external
        self._external = spec.external
        self._children = ChildReaper()
        self._phase = WARM
        self._action: Command | None = None  # START or STOP while it runs.
        self._status_command: Command | None = None
        # The exit code of the last STATUS, or None if that STATUS has exceeded its time limit.
        self._last_status: int | None = RUNS
        self._stopped_answers = 0  # STATUS has said "stopped" this many times in a row.
        self._last_warning = ""
        self._next_check: Timer | None = None
        self._next_status: Timer | None = None

    # --- Commands of the supervisor ---

    def _prepare(self, cgroup: str) -> None:
        self._cgroup = cgroup
        adopt_orphans()
        packets.send(self._channel, {"do": "prepared"})
        self._check_now()

    def _start(self, body: packets.Body) -> None:
        if self._term:
            return  # An init starts the scheduler only once.
        self._term = packets.number(body, "term")
        self._started_at = boottime_ms()
        if packets.number(body, "deadline") <= self._started_at:
            self._end("the lease ran out before the scheduler was started")
        self._extend(body)
        self._wait_for_state()

    def _launch(self) -> None:
        assert self._deadline
        if self._deadline.due <= boottime_ms():  # A slow disk delayed us.
            self._end("the lease ran out before the scheduler was started")
        self._phase = STARTING
        self._run_action(
            self._external.start, self._spec.start_grace_ms, self._on_start_ended, start_tied
        )

    def _stop(self) -> None:
        """Run STOP now, and kill the scheduler after the stop timeout."""
        if self._phase == WARM:
            self._end("stopped before it was started")
        if self._phase == STOPPING:
            return
        self._kill_action()
        self._phase = STOPPING
        timeout = self._spec.stop_timeout_ms
        self._run_action(self._external.stop, max(timeout, 1), self._on_stop_ended)
        self._loop.after(timeout, lambda: self._end(f"killed: it did not stop in {timeout} ms"))

    # --- START and STOP ---

    def _run_action(
        self,
        argv: list[str],
        limit_ms: int,
        on_end: Callable[[Command], None],
        start: Starter | None = None,
    ) -> None:
        self._action = self._external.run(argv, limit_ms, self._term, self._children, start)
        self._wait_for(self._action, on_end)

    def _wait_for(self, command: Command, on_end: Callable[[Command], None]) -> None:
        """Call `on_end` when `command` has exited or was killed at its time limit.

        `on_end` is not called if the command has been cancelled or replaced in the meantime.
        """
        if command not in (self._action, self._status_command):
            return
        if not command.has_ended():
            self._loop.after(_SHORT_GAP_MS, lambda: self._wait_for(command, on_end))
            return
        if command is self._action:
            self._action = None
        else:
            self._status_command = None
        on_end(command)
        command.close()

    def _kill_action(self) -> None:
        if self._action:
            self._action.kill()
            self._action.close()
            self._action = None

    def _on_start_ended(self, start: Command) -> None:
        if start.code != 0:
            self._warn(f"START {start.describe_for_log()}")
            self._end(f"START {start.describe_end()}", exec_failed=start.code == NOT_RUN)
        left = self._started_at + self._spec.start_grace_ms
        self._loop.at(left, self._on_not_started)
        self._check_now()

    def _on_not_started(self) -> None:
        if self._phase == STARTING:
            seconds = self._spec.start_grace_ms / 1000
            self._end(f"START succeeded, but nothing runs after {seconds:g} s{self._status_hint()}")

    def _on_stop_ended(self, stop: Command) -> None:
        if stop.code != 0:
            self._warn(f"STOP {stop.describe_for_log()}")
        self._check_now()

    # --- Checking whether the scheduler runs ---

    def _check_now(self) -> None:
        """Check whether the scheduler runs, without waiting for the next periodic check."""
        if self._external.cgroup:
            self._check_cgroup()
        self._ask_status()

    def _check_cgroup(self) -> None:
        """Check whether the unit's cgroup contains a process, and schedule the next check."""
        if self._next_check:
            self._next_check.cancel()
        self._on_seen(runs=self._external.has_processes())
        gap = _SHORT_GAP_MS if self._is_changing() else _CGROUP_GAP_MS
        self._next_check = self._loop.after(gap, self._check_cgroup)

    def _ask_status(self) -> None:
        """Start STATUS, unless the previous STATUS still runs.

        In the phase WARM, STATUS is not needed if the unit's cgroup is known.
        """
        if self._next_status:
            self._next_status.cancel()
        external = self._external
        if self._status_command is None and not (external.cgroup and self._phase == WARM):
            limit_ms = external.status_limit_ms
            status = external.run(external.status, limit_ms, self._term, self._children, None)
            self._status_command = status
            self._wait_for(status, self._on_status)

    def _is_changing(self) -> bool:
        return self._phase in (STARTING, STOPPING)

    def _on_status(self, status: Command) -> None:
        self._last_status = status.code
        if self._last_status not in (RUNS, STOPPED):
            self._warn(
                f"STATUS {status.describe_for_log()}, so it is unknown whether the scheduler runs"
            )
        elif self._external.cgroup:
            self._compare_status()
        else:
            self._last_warning = ""
            self._on_status_answer(runs=self._last_status == RUNS)
        is_eager = self._is_changing() or self._stopped_answers == 1
        gap = _CONFIRM_GAP_MS if is_eager else self._external.status_gap_ms
        self._next_status = self._loop.after(gap, self._ask_status)

    def _on_status_answer(self, *, runs: bool) -> None:
        """A running scheduler is taken as stopped only after two answers "stopped" in a row."""
        self._stopped_answers = 0 if runs else self._stopped_answers + 1
        if self._phase != RUNNING or runs or self._stopped_answers > 1:
            self._on_seen(runs=runs)

    def _on_seen(self, *, runs: bool) -> None:
        name = self._spec.controllee
        # If the scheduler is gone, its end is orderly even if STOP then exceeds its time limit.
        self._is_orderly = not runs
        if self._phase == WARM and runs:
            self._end(
                f"{name} runs here although this member does not lead, and hadelect did not start"
                " it"
            )
        elif self._phase == STARTING and runs and self._action is None:
            self._phase = RUNNING
            self._main_pid = self._external.main_pid()
            self._watch_events()
            self._report_main("started")
        elif self._phase == RUNNING and not runs:
            seconds = (boottime_ms() - self._started_at) / 1000
            because = f"it ended after {seconds:.1f} s, and hadelect did not stop it"
            # Without a cgroup, we cannot tell whether the manager is about to restart the
            # scheduler.
            self._end_stopped(because, manager_knows=self._external.cgroup != "")
        elif self._phase == STOPPING and not runs and self._action is None:
            self._end_stopped("stopped by STOP", manager_knows=True)

    def _watch_events(self) -> None:
        """Ask the kernel to wake us as soon as the scheduler's cgroup becomes empty."""
        if not self._external.cgroup:
            return
        try:
            fd = os.open(f"{self._external.cgroup}/cgroup.events", os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return  # The cgroup has just been removed. The next check will notice this.
        poll = select.epoll()
        poll.register(fd, select.EPOLLPRI)
        self._loop.watch(poll.fileno(), lambda _: self._on_cgroup_event(fd, poll))

    def _on_cgroup_event(self, fd: int, poll: select.epoll) -> None:
        poll.poll(0)
        try:
            os.pread(fd, 256, 0)  # The kernel repeats the event until we read the file.
        except OSError:
            self._loop.unwatch(poll.fileno())  # The cgroup was removed.
        self._on_seen(runs=self._external.has_processes())

    # --- Warnings ---

    def _compare_status(self) -> None:
        """Warn if STATUS says "stopped", although the running scheduler's cgroup has a process."""
        if (
            self._phase == RUNNING
            and self._last_status == STOPPED
            and self._external.has_processes()
        ):
            self._warn(f"STATUS says stopped, but {self._external.cgroup} still has a process")
        else:
            self._last_warning = ""

    def _status_hint(self) -> str:
        if self._external.cgroup and self._last_status == RUNS:
            return (
                f": STATUS says that it runs, but {self._external.cgroup} is empty; "
                f"set {self._spec.controllee}_UNIT to its unit, or to the path of its cgroup"
            )
        return ""

    def _warn(self, because: str) -> None:
        if because != self._last_warning:
            self._last_warning = because
            packets.send(self._channel, {"do": "warned", "because": because})

    # --- The end ---

    def _on_child(self) -> None:
        self._children.reap()

    def _end_stopped(self, because: str, *, manager_knows: bool) -> NoReturn:
        """Report that the scheduler seems to have stopped, and exit. The supervisor verifies this.

        `manager_knows` is true if the manager also regards the scheduler as stopped. If it is
        false, the manager might restart the scheduler, so the supervisor first runs KILL.
        """
        body: packets.Body = {"do": "ended", "because": because, **packets.NO_FAULTS}
        if manager_knows:
            body["killed_at"] = boottime_ms()
        packets.send(self._channel, {**body, "stopped": manager_knows, "is_orderly": True})
        os._exit(0)

    def _end(
        self, because: str, *, exec_failed: bool = False, lacks_state: bool = False
    ) -> NoReturn:
        faults = {"exec_failed": exec_failed, "lacks_state": lacks_state}
        body: packets.Body = {"do": "ended", "because": because, **faults}
        body["is_orderly"] = self._is_orderly
        if self._phase == WARM:
            packets.send(self._channel, body)
            os._exit(0)  # We have started nothing. If something runs, the supervisor kills it.
        fence = ExternalFence(self._external, None, self._children)
        fence.term, fence.was_running = self._term, self._phase == RUNNING
        self._kill_action()
        if self._phase == STARTING:
            kill_below()  # Kill START and its descendants before KILL runs.
        kill_loop = KillLoop(self._loop, fence, self._on_gone, lambda: None)
        kill_loop.kill()
        packets.send(self._channel, body)
        self._loop.unwatch(self._channel.fileno())
        self._cancel_timers()
        kill_loop.check()
        while True:
            self._loop.run_once()

    def _cancel_timers(self) -> None:
        for timer in (self._deadline, self._next_check, self._next_status):
            if timer:
                timer.cancel()
        self._status_command = None
        self._phase = ENDING

    def _on_gone(self) -> NoReturn:
        """After the scheduler's death, kill what our own commands have left behind, and exit."""
        packets.send(self._channel, {"do": "gone", "killed_at": boottime_ms()})
        if self._cgroup:
            CgroupFence(self._cgroup).kill()
        kill_below()
        os._exit(0)
