"""Runs the hooks, probes and fence commands that the daemon asks for.

1. The supervisor forks and never waits. Each command has a monitor process, which enforces the
   command's time limit. If the monitor fails to do so, the supervisor kills the monitor and all its
   descendants.
2. When the daemon is gone, its commands are killed. Until all of them are dead, the supervisor
   sends no death notice and runs no command for the next daemon. The commands of two daemons must
   never run at the same time.
"""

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
    name_process,
)
from hadelect.supervisor.pidfds import open_pidfd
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
# If this many commands of one name cannot be killed, no further command of that name is started.
# Commands that cannot be killed do not count towards MAX_RUNNING.
MAX_STUCK = 4
REMEDY = "repair what they wait for, most often a file server"
# If a monitor has not killed its command this long after it should have, the supervisor kills both.
_SLACK_MS = 1000


class _RunningCommand:
    """The supervisor's handle on the monitor of one running command."""

    __slots__ = ("channel", "id", "is_orphan", "is_reported", "kill_loop", "name", "pid", "pidfd")

    def __init__(self, number: int, name: str, pid: int, channel: socket.socket) -> None:
        self.id = number
        self.name = name
        self.pid = pid  # The pid of the monitor.
        self.pidfd = open_pidfd(pid)
        self.channel = channel
        self.is_reported = False
        self.is_orphan = False  # True once the daemon that asked for the command is gone.
        self.kill_loop: KillLoop | None = None

    @property
    def is_stuck(self) -> bool:
        """Return whether the command has survived SIGKILL for STUCK_MS or more.

        Such a command is stuck in the kernel, for example because a file server does not answer.
        """
        return self.kill_loop is not None and self.kill_loop.is_stuck


class CommandRunner:
    """Starts commands for the daemon, and tells the daemon how each one has ended."""

    def __init__(self, loop: EventLoop, notices: NoticeSender, children: ChildReaper) -> None:
        self._loop = loop
        self._notices = notices
        self._children = children
        self._send: SendToDaemon | None = None
        self._running: list[_RunningCommand] = []

    @property
    def is_idle(self) -> bool:
        """Return whether no command of a dead daemon is left. Other commands may still run."""
        return not any(running.is_orphan for running in self._running)

    def on_daemon_started(self, send: SendToDaemon) -> None:
        self._send = send

    def handle(self, packet: Packet) -> bool:
        """Carry out a `run` or `cancel` packet from the daemon. Return False for any other packet.

        Raises JunkError if the packet is invalid.
        """
        match packet.do:
            case "run":
                self._run(packets.number(packet.body, "id"), CommandSpec(packet.body))
            case "cancel":
                self._cancel(packets.number(packet.body, "id"))
            case _:
                return False
        return True

    def on_daemon_gone(self) -> None:
        """Kill all commands of the dead daemon, and delay the death notice until they are dead."""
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
        elif stuck.count(command.name) >= MAX_STUCK:  # Another one would hang, too.
            end, because = (
                "limit",
                f"{MAX_STUCK} earlier runs of this command hang and cannot be killed: {REMEDY}",
            )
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
        running.pidfd.watch(self._loop, lambda: self._on_ended(running))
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
        """Clean up after a monitor has exited, and send a death notice that has waited for this."""
        if running not in self._running or not running.pidfd.has_ended():
            return
        self._on_packet(running, 0)
        self._running.remove(running)
        for fd in (running.channel.fileno(), running.pidfd.fd):
            self._loop.unwatch(fd)
        running.channel.close()
        if running.kill_loop:
            running.kill_loop.cancel()  # The kill loop uses the pidfd that is closed next.
        running.pidfd.close()
        self._children.status(running.pid)
        if not running.is_reported and not running.is_orphan:
            because = "the process that watched over it was killed"
            self._report(running.id, end="unable", number=0, because=because, output="")
        self._notices.hold(held=not self.is_idle)

    def _kill(self, running: _RunningCommand) -> None:
        packets.send(running.channel, {"do": "kill"})
        self._loop.after(_SLACK_MS, lambda: self._kill_monitor(running))

    def _kill_monitor(self, running: _RunningCommand) -> None:
        if running not in self._running or running.kill_loop:
            return
        fence = SubreaperFence(running.pidfd)
        on_gone = lambda: self._on_ended(running)  # noqa: E731 - as the ones above.
        running.kill_loop = KillLoop(self._loop, fence, on_gone, lambda: self._on_stuck(running))
        running.kill_loop.check()

    def _on_stuck(self, running: _RunningCommand) -> None:
        if not running.is_reported and not running.is_orphan:
            running.is_reported = True
            because = "not dead 1 s after SIGKILL"
            self._report(running.id, end="limit", number=0, because=because, output="")

    def _report(self, command: int, **body: object) -> None:
        if self._send:
            self._send({"do": "ran", "id": command, **body}, ())


# --- The process that watches over one command ---
#
# 1. Each command has a monitor process of its own. The monitor is a subreaper, so every process
#    that the command forks or daemonises remains a descendant of the monitor. The monitor can
#    therefore kill all of them at the time limit, and the supervisor never has to wait.
# 2. A command is over when its first process has exited. Processes that it has left in the
#    background are not killed then.
# 3. When the supervisor is gone or orders a kill, the monitor sends SIGKILL to all its descendants.
#    The monitor exits when all of them are dead.
#
# The monitor sends one report: {"do":"ran","end":E,"number":N,"because":TEXT,"output":TEXT}.
#
# | end | number | what has happened to the command |
# |---|---|---|
# | exit | exit code | It has exited by itself. |
# | signal | signal | A signal that the monitor did not send has killed it. |
# | limit | 0 | The monitor has killed it at its time limit. |
# | asleep | 0 | As `limit`, but the monitor woke up late, so the command may be healthy. |
# | cancelled | 0 | The monitor has killed it, because nobody needs its result any more. |
# | unable | errno | It could not be run. |

OUTPUT_BYTES = 2048  # Only this many bytes at the end of a command's output are reported.
# If the monitor wakes up this long after the time limit, the machine or the monitor was not
# running.
_ASLEEP_MS = 500


class CommandSpec:
    __slots__ = ("_environment", "argv", "limit_ms", "name", "user")

    def __init__(self, body: packets.Body) -> None:
        """Read the daemon's `run` packet. Raises JunkError if a field is invalid."""
        self.name = packets.text(body, "name")  # Such as HAD_PRE_START.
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
    """The forked process that runs one command, enforces its time limit and reports the result."""

    def __init__(self, command: CommandSpec, channel: socket.socket) -> None:
        self._command = command
        self._channel = channel  # The socket to the supervisor.
        self._main = 0
        self._status: int | None = None
        self._output = -1
        self._tail = b""
        self._exec_pipe = -1
        # The `end` to report when all processes are dead, or "" until we kill the command.
        self._killed_as = ""
        self._killed_at = 0
        self._loop: EventLoop

    def run(self) -> NoReturn:
        """Start the command, watch it until it ends, and exit.

        This must be called in the forked monitor process. Any exception makes that process exit.
        """
        try:
            name_process("hadelect-action")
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
        """Read one chunk of the command's output. Return whether more output may be waiting."""
        try:
            chunk = os.read(self._output, 65536)
        except BlockingIOError:
            return False
        if not chunk:
            self._loop.unwatch(self._output)
            return False
        self._tail = (self._tail + chunk)[-OUTPUT_BYTES:]
        return True

    # --- The end of the command ---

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
        """Report the wait status of a command that has ended by itself, and exit the monitor."""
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
            return "killed, because its result is no longer needed"
        seconds = self._command.limit_ms / 1000
        if self._killed_as == "asleep":
            return (
                f"killed, because it had not ended after {seconds:g} s; this machine was frozen"
                " meanwhile"
            )
        return f"killed, because it had not ended after {seconds:g} s"

    def _report(self, end: str, number: int, because: str) -> NoReturn:
        # The number of reads is limited, because background processes may go on writing.
        for _ in range(64):
            if not self._read():
                break
        output = self._tail.decode("utf-8", "replace").strip()
        body: packets.Body = {"end": end, "number": number, "because": because, "output": output}
        packets.send(self._channel, {"do": "ran", **body})
        os._exit(0)


def _run_child(command: CommandSpec, out: int, error_pipe: int) -> NoReturn:
    """Exec the command in a forked child. On failure, write the errno to `error_pipe` and exit."""
    try:
        # SIGPIPE stays ignored, as under systemd, because background processes may still write to
        # the pipe after the monitor has exited.
        child_process.reset_signals(
            {*child_process.SIGNALS_TO_IGNORE, signal.SIGXFSZ} - {signal.SIGPIPE}
        )
        child_process.detach(out, out, error_pipe)
        if command.user:
            child_process.change_user(command.user)
        # The command must die if the monitor is killed. This call comes after change_user, because
        # a change of the user clears the setting.
        die_with_parent()
        os.execvpe(command.argv[0], command.argv, command.environment())  # noqa: S606
    except OSError as error:
        child_process.report_exec_error(error_pipe, error)
    finally:
        os._exit(child_process.NOT_RUN)
