"""Runs the hooks, probes and fence commands that the daemon asks for.

1. The supervisor forks and never waits. Each command has a monitor process that holds its time
   limit. If the monitor does not, we kill it from here, with everything below it.
2. When the daemon is gone its commands are killed. Until none is left no death notice is sent, and
   no command is run for the next daemon: commands of two daemons must not work at once.
"""

from __future__ import annotations

import os
import signal
import socket

from hadelect.supervisor import child_process, packets
from hadelect.supervisor.fence import KillLoop, SubreaperFence, kill_below, retry_gap_ms
from hadelect.supervisor.linux import (
    GONE,
    EventLoop,
    adopt_orphans,
    boottime_ms,
    describe_exit,
    die_with_parent,
    has_ended,
    name_process,
    pidfd_open,
)
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES, environment_pairs, optional_user

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import NoReturn

    from hadelect.supervisor.child_process import ChildReaper
    from hadelect.supervisor.death_notice import NoticeSender
    from hadelect.supervisor.packets import Body, Packet

    SendToDaemon = Callable[[Body, tuple[int, ...]], None]

MAX_RUNNING = 8
MAX_STUCK = 4  # Commands of one name that cannot be killed. They do not count as running.
REMEDY = "repair what they wait for, most often a file server"
_SLACK_MS = 1000  # If the monitor has not killed its command by then, we kill both.


class _RunningCommand:
    """The supervisor's view of one command and its monitor."""

    __slots__ = ("channel", "id", "is_orphan", "is_reported", "kill_loop", "name", "pid", "pidfd")

    def __init__(self, number: int, name: str, pid: int, channel: socket.socket) -> None:
        self.id = number
        self.name = name
        self.pid = pid  # The monitor's.
        self.pidfd = pidfd_open(pid)
        self.channel = channel
        self.is_reported = False  # The daemon was told how it ended.
        self.is_orphan = False  # Its daemon is gone.
        self.kill_loop: KillLoop | None = None

    @property
    def is_stuck(self) -> bool:
        """Stuck in the kernel, for example because a file server does not answer."""
        return self.kill_loop is not None and self.kill_loop.is_stuck


class CommandRunner:
    """The supervisor's side: all commands that run now."""

    def __init__(self, loop: EventLoop, notices: NoticeSender, children: ChildReaper) -> None:
        self._loop = loop
        self._notices = notices
        self._children = children
        self._send: SendToDaemon | None = None
        self._running: list[_RunningCommand] = []

    @property
    def is_idle(self) -> bool:
        """No command of an earlier daemon runs."""
        return not any(running.is_orphan for running in self._running)

    def on_daemon_started(self, send: SendToDaemon) -> None:
        self._send = send

    def handle(self, packet: Packet) -> bool:
        """Returns False if the packet is not for us. Raises JunkError."""
        match packet.do:
            case "run":
                self._run(packets.number(packet.body, "id"), CommandSpec(packet.body))
            case "cancel":
                self._cancel(packets.number(packet.body, "id"))
            case _:
                return False
        return True

    def on_daemon_gone(self) -> None:
        """Kill all commands. Hold back the death notice until nothing of them is left."""
        self._send = None
        for running in self._running:
            running.is_orphan = True
            self._kill(running)
        self._notices.hold(held=not self.is_idle)

    def _run(self, number: int, command: CommandSpec) -> None:
        end, because = "unable", ""
        stuck = [running.name for running in self._running if running.is_stuck]
        if not self.is_idle:
            because = "a command of an earlier daemon cannot be killed"
        elif stuck.count(command.name) >= MAX_STUCK:  # Another one would hang like them.
            end, because = "limit", f"{MAX_STUCK} before it hang and cannot be killed: {REMEDY}"
        elif len(self._running) - len(stuck) >= MAX_RUNNING:
            because = f"{MAX_RUNNING} commands run already"
        else:
            try:
                self._start(number, command)
            except OSError as error:
                because = f"cannot fork: {error.strerror}"
        if because:
            self._report(number, end=end, number=0, because=because, output="")

    def _start(self, number: int, command: CommandSpec) -> None:
        ours, theirs = packets.pair()
        try:
            pid = os.fork()
            if pid == 0:
                CommandMonitor(command, theirs).run()
            self._children.expect(pid)
            running = _RunningCommand(number, command.name, pid, ours)
        except OSError:
            ours.close()
            raise
        finally:
            theirs.close()
        self._running.append(running)
        self._loop.watch(ours.fileno(), lambda mask: self._on_packet(running, mask))
        self._loop.watch(running.pidfd, lambda _: self._on_ended(running))
        self._loop.after(command.limit_ms + _SLACK_MS, lambda: self._kill_monitor(running))

    def _cancel(self, number: int) -> None:
        for running in self._running:
            if running.id == number:
                self._kill(running)

    # --- The end of a command ---

    def _on_packet(self, running: _RunningCommand, mask: int) -> None:
        try:
            packet = packets.receive(running.channel)
        except BlockingIOError:
            return
        if packet is not None:
            running.is_reported = True
            body = {k: packet.body[k] for k in ("end", "number", "because", "output")}
            if not running.is_orphan:
                self._report(running.id, **body)
        elif mask & GONE:
            self._loop.unwatch(running.channel.fileno())

    def _on_ended(self, running: _RunningCommand) -> None:
        """The monitor has ended, so nothing of its command is left."""
        if running not in self._running or not has_ended(running.pidfd):
            return
        self._on_packet(running, 0)
        self._running.remove(running)
        for fd in (running.channel.fileno(), running.pidfd):
            self._loop.unwatch(fd)
        running.channel.close()
        if running.kill_loop:
            running.kill_loop.cancel()  # Its descriptor is closed next.
        os.close(running.pidfd)
        self._children.status(running.pid)
        if not running.is_reported and not running.is_orphan:
            because = "its attendant was killed"
            self._report(running.id, end="unable", number=0, because=because, output="")
        self._notices.hold(held=not self.is_idle)

    def _kill(self, running: _RunningCommand) -> None:
        packets.send(running.channel, {"do": "kill"})
        self._loop.after(_SLACK_MS, lambda: self._kill_monitor(running))

    def _kill_monitor(self, running: _RunningCommand) -> None:
        if running not in self._running or running.kill_loop:
            return
        fence = SubreaperFence(running.pid, running.pidfd)
        on_gone = lambda: self._on_ended(running)  # noqa: E731 - as the ones above.
        running.kill_loop = KillLoop(self._loop, fence, on_gone, lambda: self._on_stuck(running))
        running.kill_loop.check()

    def _on_stuck(self, running: _RunningCommand) -> None:
        """It is stuck in the kernel: tell the daemon that waits for it."""
        if not running.is_reported and not running.is_orphan:
            running.is_reported = True
            because = "not dead 1 s after SIGKILL"
            self._report(running.id, end="limit", number=0, because=because, output="")

    def _report(self, command: int, **body: object) -> None:
        if self._send:
            self._send({"do": "ran", "id": command, **body}, ())


# --- The process that watches over one command ---
#
# 1. Each command has a monitor process of its own. All that the command forks or daemonises stays
#    below the monitor, so that nothing is left after the time limit. The supervisor never waits.
# 2. A command is over when its first process has ended. What it left in the background is left
#    alone.
# 3. When the supervisor is gone, or on its command, the monitor sends SIGKILL to all below it. It
#    ends when nothing is left.
#
# It reports once: {"do":"ran","end":E,"number":N,"because":TEXT,"output":TEXT} with E of
#
# | end | number | means |
# |---|---|---|
# | exit | exit code | it ended by itself |
# | signal | signal | somebody else killed it |
# | limit | 0 | we killed it at its time limit |
# | asleep | 0 | the same, but this machine did not run us when the time was up: it proves nothing |
# | cancelled | 0 | we killed it because its result is not needed any more |
# | unable | errno | it could not be run |

OUTPUT_BYTES = 2048  # The end of its output is reported; the rest is read and dropped.
_ASLEEP_MS = 500  # If we wake up so late at the limit, the machine or this process was asleep.


class CommandSpec:
    """One command that the administrator configured."""

    __slots__ = ("_environment", "argv", "limit_ms", "name", "user")

    def __init__(self, body: packets.Body) -> None:
        """Raises JunkError."""
        self.name = packets.text(body, "name")  # The configuration variable.
        self.argv = packets.texts(body, "argv")
        self.limit_ms = packets.number(body, "limit_ms")
        self.user = optional_user(body)
        self._environment = environment_pairs(body)
        if not self.argv:
            raise packets.JunkError("argv: a program is needed")

    def environment(self) -> dict[str, str]:
        merged = dict(os.environ)
        if self.user:
            merged.update(HOME=self.user.home, USER=self.user.name, LOGNAME=self.user.name)
        merged.update(self._environment)
        return {k: v for k, v in merged.items() if k not in NOT_FOR_CONTROLLEES}


class CommandMonitor:
    """Runs one command in a process of its own."""

    def __init__(self, command: CommandSpec, channel: socket.socket) -> None:
        self._command = command
        self._channel = channel  # To the supervisor.
        self._main = 0
        self._status: int | None = None
        self._output = -1
        self._tail = b""
        self._exec_pipe = -1
        self._killed_as = ""  # The `end` to report once nothing is left; "" = not killed.
        self._killed_at = 0
        self._loop: EventLoop

    def run(self) -> NoReturn:
        """Runs in the new process. Any error here ends it."""
        try:
            name_process("hadelect-errand")
            os.setsid()
            child_process.close_other_fds(self._channel.fileno())
            for number in child_process.SIGNALS_TO_IGNORE:
                signal.signal(number, signal.SIG_IGN)
            adopt_orphans()
            self._loop = EventLoop()
            self._loop.on_signal(signal.SIGCHLD, self._on_child)
            self._loop.watch(self._channel.fileno(), lambda _: self._kill("cancelled"))
            due = boottime_ms() + self._command.limit_ms
            self._start()
            self._loop.at(due, lambda: self._on_limit(due))
            while True:
                self._loop.run_once()
        finally:
            os._exit(1)

    def _start(self) -> None:
        self._output, out = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        os.set_blocking(out, True)
        self._exec_pipe, error_pipe = os.pipe2(os.O_CLOEXEC)
        self._main = os.fork()
        if self._main == 0:
            _run_child(self._command, out, error_pipe)
        os.close(out)
        os.close(error_pipe)
        self._loop.watch(self._output, lambda _: self._on_output())
        self._loop.watch(self._exec_pipe, lambda _: self._on_exec())

    def _on_exec(self) -> None:
        data = os.read(self._exec_pipe, 16)
        self._loop.unwatch(self._exec_pipe)
        if data:
            number = int(data)
            self._report(
                "unable", number, f"cannot run {self._command.argv[0]}: {os.strerror(number)}"
            )

    def _on_output(self) -> None:
        self._read()

    def _read(self) -> bool:
        """Read one chunk. Returns whether there may be more."""
        try:
            chunk = os.read(self._output, 65536)
        except BlockingIOError:
            return False
        if not chunk:
            self._loop.unwatch(self._output)
            return False
        self._tail = (self._tail + chunk)[-OUTPUT_BYTES:]
        return True

    # --- Its end ---

    def _on_child(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                break
            if pid == 0:
                break
            if pid == self._main:
                self._status = status
        if self._status is not None and not self._killed_as:
            self._report_end(self._status)

    def _report_end(self, status: int) -> None:
        """It ended by itself."""
        self._on_exec()
        code = os.waitstatus_to_exitcode(status)
        if code >= 0:
            self._report("exit", code, f"exit code {code}")
        self._report("signal", -code, describe_exit(status))

    def _on_limit(self, due: int) -> None:
        late = boottime_ms() - due
        self._kill("limit" if late < _ASLEEP_MS else "asleep")

    def _kill(self, end: str) -> None:
        if not self._killed_as:
            self._killed_as, self._killed_at = end, boottime_ms()
            self._loop.unwatch(self._channel.fileno())
            self._until_gone()

    def _until_gone(self) -> None:
        if not kill_below():
            self._report(self._killed_as, 0, self._describe_kill())
        self._loop.after(retry_gap_ms(self._killed_at), self._until_gone)

    def _describe_kill(self) -> str:
        if self._killed_as == "cancelled":
            return "killed: nobody waits for it any more"
        seconds = self._command.limit_ms / 1000
        if self._killed_as == "asleep":
            return f"not ended after {seconds:g} s, but this machine did not run meanwhile: killed"
        return f"not ended after {seconds:g} s: killed"

    def _report(self, end: str, number: int, because: str) -> NoReturn:
        for _ in range(64):  # At most what a pipe holds: background processes may go on writing.
            if not self._read():
                break
        output = self._tail.decode("utf-8", "replace").strip()
        body: packets.Body = {"end": end, "number": number, "because": because, "output": output}
        packets.send(self._channel, {"do": "ran", **body})
        os._exit(0)


def _run_child(command: CommandSpec, out: int, error_pipe: int) -> NoReturn:
    """Exec the command, with its output to us."""
    try:
        # SIGPIPE stays ignored, as with systemd: background processes may write after our end.
        child_process.reset_signals(
            {*child_process.SIGNALS_TO_IGNORE, signal.SIGXFSZ} - {signal.SIGPIPE}
        )
        child_process.detach(out, out, error_pipe)
        if command.user:
            child_process.change_user(command.user)
        die_with_parent()  # In case the monitor is killed. After change_user, which resets it.
        os.execvpe(command.argv[0], command.argv, command.environment())  # noqa: S606
    except OSError as error:
        child_process.report_exec_error(error_pipe, error)
    finally:
        os._exit(child_process.NOT_RUN)
