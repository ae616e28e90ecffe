"""A scheduler that another manager (systemd, say) runs: its fence, and its init.

The fence kills the scheduler's cgroup, or runs KILL and asks STATUS.

1. It kills the unit *and* our init with its commands: a START that still runs must not start again
   what has just been killed.
2. An empty cgroup is proof only if this fence knows that the scheduler ran in it. Else the unit's
   name may be wrong, or the manager may be about to start it (the processes seen there may have
   been its ExecStartPre).
3. An answer of STATUS is proof only if it was asked after the end of START and of KILL or STOP.

| what is known | it is gone when |
|---|---|
| a cgroup in which it ran | it is empty |
| a cgroup, else | it is empty, KILL or STOP has ended, and then STATUS is 3 (*) |
| no cgroup | KILL or STOP has ended, and then STATUS is 3 |

(*) Or unknown, if that KILL or STOP exited with 0.

`asks_status_first`: the scheduler should be stopped already (hadelect has just started, or the
scheduler has ended by itself). So STATUS is asked before KILL or STOP.
"""

from __future__ import annotations

import os
import select

from hadelect.supervisor import packets
from hadelect.supervisor.child_process import (
    NOT_RUN,
    ChildReaper,
    SimpleReaper,
    start_by_spawn,
    start_tied,
)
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

_STOP_LIMIT_MS = 10_000  # For a STOP where no KILL is configured, and for a repeated KILL.
_RETRY_MS = 500
_MIN_STATUS_MS = 100  # STATUS gets at least this time, however long KILL took.


class ExternalFence:
    """See the rules above. `kill` and `is_gone` never block."""

    def __init__(
        self, external: External, inner: Fence | None, reaper: Reaper, start: Starter | None = None
    ) -> None:
        """`inner`: the fence around our init and its commands; None if this process is the init.
        `start`: how this process starts a command (see Command).
        """
        self._external = external
        self._inner = inner
        self._reaper = reaper
        self._start = start
        self._cgroup_fence = CgroupFence(external.cgroup) if external.cgroup else None
        self._kill_command: Command | None = None  # KILL or STOP, while it runs.
        self._kill_is_final = False  # When it began, nothing of ours could start the scheduler.
        self._kill_code: int | None = None  # The exit code of the last one that counts.
        self._was_killed = False  # One that counts has ended.
        self._status_command: Command | None = None
        self._status_due = 0  # When the time limit of KILL ends.
        self._kill_failed = False
        self._retry_at = 0  # KILL or STOP is not repeated before this instant.
        self.term = 0
        self.was_running = False  # The scheduler is known to have run in the cgroup.
        self.was_found = False  # Something ran in the cgroup, or STATUS said so.
        self.asks_status_first = False
        self.because = ""  # Why it is not gone, by the last check.

    def kill(self) -> None:
        """Kill the cgroup first: a command may hang."""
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
            self.was_found = True  # But not was_running: it may be the unit's ExecStartPre.
            self.because = f"{self._external.cgroup} holds a process"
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
        """End a STATUS that still runs."""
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
        self._kill_command = external.run(argv, limit_ms, self.term, self._reaper, self._start)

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
        self.close()
        kill_worked = self._cgroup_fence is not None and self._was_killed and self._kill_code == 0
        if code == STOPPED or (kill_worked and code != RUNS):
            return True
        self.because = f"STATUS {words}"
        self.was_found = self.was_found or code == RUNS
        # KILL or STOP did not help. The deadline has passed anyway: use the longer limit.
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
        return external.run(external.status, limit_ms, self.term, self._reaper, self._start)


def was_found(fence: Fence) -> bool:
    """Whether another manager's scheduler was seen to run behind this fence."""
    return isinstance(fence, ExternalFence) and fence.was_found


def why_not_gone(fence: Fence) -> str:
    """Why it is not gone yet, as the end of a sentence; "" if that is not known."""
    known = isinstance(fence, ExternalFence) and fence.because
    return f": {known}" if known else ""


# --- The daemon's fence ---


def add_external_fence(external: External | None, fence: Fence) -> Fence:
    """The daemon must not fork, and it collects the children of this fence itself."""
    if external is None:
        return fence
    return ExternalFence(external, fence, SimpleReaper(), start_by_spawn)


def note_running(fence: Fence | None, term: int) -> None:
    """Tell the fence that the scheduler of `term` runs."""
    if isinstance(fence, ExternalFence):
        fence.was_running, fence.term = True, term


# --- The init ---
#
# 1. It lives in the host's PID namespace, so that START, STOP, KILL and STATUS work as in an
#    administrator's shell. What they start stays below it (or in its cgroup) and dies with it.
# 2. At the deadline, without a supervisor, or on failure it uses the fence above until the end is
#    verified, then ends. Until then it obeys no command.
# 3. While it is warm the scheduler must not run. If somebody else starts it this init ends, and
#    the supervisor kills the scheduler before it starts another init.
# 4. If STATUS contradicts the cgroup, this is reported once for every change, and the cgroup
#    counts.

WARM, STARTING, RUNNING, STOPPING, ENDING = "warm", "starting", "running", "stopping", "ending"
_CGROUP_GAP_MS = 250  # Between checks of the cgroup. The kernel tells us of changes, too.
_SHORT_GAP_MS = 20  # The same while START or STOP runs.
_CONFIRM_GAP_MS = 100  # After a first "stopped", until STATUS is asked again.


class ExternalInit(Init):
    """Runs START, STOP, KILL and STATUS in the place of a program."""

    def __init__(
        self, spec: Spec, channel: socket.socket, pipes: tuple[int, int], lock: int
    ) -> None:
        super().__init__(spec, "external", channel, pipes, lock)
        assert spec.external
        self._external = spec.external
        self._children = ChildReaper()
        self._phase = WARM
        self._action: Command | None = None  # START or STOP, while it runs.
        self._status_command: Command | None = None
        self._last_status: int | None = RUNS  # The exit code of STATUS; None = no answer in time.
        self._stopped_answers = 0  # How often in a row STATUS has said "stopped".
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
            return  # One run only.
        self._term = packets.number(body, "term")
        self._started_at = boottime_ms()
        if packets.number(body, "deadline") <= self._started_at:
            self._end("its deadline had passed before it was started")
        self._extend(body)
        self._wait_for_state()

    def _launch(self) -> None:
        assert self._deadline
        if self._deadline.due <= boottime_ms():  # A slow disk delayed us.
            self._end("its deadline passed before it was started")
        self._phase = STARTING
        self._run_action(
            self._external.start, self._spec.start_grace_ms, self._on_start_ended, start_tied
        )

    def _stop(self) -> None:
        """Run STOP now, and KILL after the stop timeout."""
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
        """Call `on_end` when the command has ended or was killed at its limit, unless we have given
        it up.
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
            self._end(f"START {start.describe_end()}", exec_failed=start.code == NOT_RUN)
        left = self._started_at + self._spec.start_grace_ms
        self._loop.at(left, self._on_not_started)
        self._check_now()

    def _on_not_started(self) -> None:
        if self._phase == STARTING:
            seconds = self._spec.start_grace_ms / 1000
            self._end(
                f"START ended well, but nothing runs after {seconds:g} s{self._status_hint()}"
            )

    def _on_stop_ended(self, stop: Command) -> None:
        if stop.code != 0:
            self._warn(f"STOP {stop.describe_end()}")
        self._check_now()

    # --- Whether it runs ---

    def _check_now(self) -> None:
        """Check at once, because something has changed."""
        if self._external.cgroup:
            self._check_cgroup()
        self._ask_status()

    def _check_cgroup(self) -> None:
        """Check the cgroup now. Repeats itself."""
        if self._next_check:
            self._next_check.cancel()
        self._on_seen(runs=self._external.has_processes())
        gap = _SHORT_GAP_MS if self._is_changing() else _CGROUP_GAP_MS
        self._next_check = self._loop.after(gap, self._check_cgroup)

    def _ask_status(self) -> None:
        """Run STATUS now. Repeats itself. Not on a standby that can check a cgroup."""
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
            self._warn(f"STATUS {status.describe_end()}: that is unknown, not stopped")
        elif self._external.cgroup:
            self._compare_status()
        else:
            self._last_warning = ""
            self._on_status_answer(runs=self._last_status == RUNS)
        is_eager = self._is_changing() or self._stopped_answers == 1
        gap = _CONFIRM_GAP_MS if is_eager else self._external.status_gap_ms
        self._next_status = self._loop.after(gap, self._ask_status)

    def _on_status_answer(self, *, runs: bool) -> None:
        """A running scheduler counts as stopped only when STATUS has said so twice."""
        self._stopped_answers = 0 if runs else self._stopped_answers + 1
        if self._phase != RUNNING or runs or self._stopped_answers > 1:
            self._on_seen(runs=runs)

    def _on_seen(self, *, runs: bool) -> None:
        name = self._spec.controllee
        if self._phase == WARM and runs:
            self._end(f"{name} runs here although this member does not lead: not started by us")
        elif self._phase == STARTING and runs and self._action is None:
            self._phase = RUNNING
            self._main_pid = self._external.main_pid()
            self._watch_events()
            self._report_main("started")
        elif self._phase == RUNNING and not runs:
            seconds = (boottime_ms() - self._started_at) / 1000
            because = f"it was stopped or ended after {seconds:.1f} s, not by us"
            # Without a cgroup we cannot tell whether its manager is about to restart it.
            self._end_stopped(because, manager_knows=self._external.cgroup != "")
        elif self._phase == STOPPING and not runs and self._action is None:
            self._end_stopped("stopped by STOP", manager_knows=True)

    def _watch_events(self) -> None:
        """Let the kernel tell us at once when the cgroup is empty."""
        if not self._external.cgroup:
            return
        try:
            fd = os.open(f"{self._external.cgroup}/cgroup.events", os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return  # It has just ended. The next check will notice.
        poll = select.epoll()
        poll.register(fd, select.EPOLLPRI)
        self._loop.watch(poll.fileno(), lambda _: self._on_cgroup_event(fd, poll))

    def _on_cgroup_event(self, fd: int, poll: select.epoll) -> None:
        poll.poll(0)
        try:
            os.pread(fd, 256, 0)  # Until we read it the event is repeated.
        except OSError:
            self._loop.unwatch(poll.fileno())  # The cgroup was removed.
        self._on_seen(runs=self._external.has_processes())

    # --- Warnings ---

    def _compare_status(self) -> None:
        """Warn if STATUS contradicts the cgroup. The cgroup is right."""
        if (
            self._phase == RUNNING
            and self._last_status == STOPPED
            and self._external.has_processes()
        ):
            self._warn(f"STATUS says stopped, but {self._external.cgroup} holds a process")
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
        """It seems to be stopped already. The supervisor verifies it.

        `manager_knows`: its manager knows that it is stopped. Else the supervisor runs KILL first.
        """
        body: packets.Body = {"do": "ended", "because": because, **packets.NO_FAULTS}
        packets.send(self._channel, {**body, "stopped": manager_knows})
        os._exit(0)

    def _end(
        self, because: str, *, exec_failed: bool = False, lacks_state: bool = False
    ) -> NoReturn:
        faults = {"exec_failed": exec_failed, "lacks_state": lacks_state}
        body: packets.Body = {"do": "ended", "because": because, **faults}
        if self._phase == WARM:
            packets.send(self._channel, body)
            os._exit(0)  # We have started nothing. If something runs, the supervisor kills it.
        fence = ExternalFence(self._external, None, self._children)
        fence.term, fence.was_running = self._term, self._phase == RUNNING
        self._kill_action()
        if self._phase == STARTING:
            kill_below()  # End START and what it has started before KILL runs.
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
        """Kill also what START has left below us, then end."""
        if self._cgroup:
            CgroupFence(self._cgroup).kill()
        kill_below()
        os._exit(0)
