"""The main process of `hadelect had`, which starts the daemon and restarts it after a crash.

The pause before a restart grows from _BACKOFF_MS to _BACKOFF_MAX_MS. It is reset if the daemon has
run for _BACKOFF_RESET_MS. In these cases, the supervisor exits instead of restarting the daemon:

- The daemon exits with 0. The supervisor then exits with 0.
- The daemon ends before it has sent its first configuration (the packet `configure`). The
  supervisor exits with the same code.
- The daemon exits with 78 (bad configuration) before the supervisor has first reported that it
  could start a scheduler (the packet `ready`). The supervisor exits with 78. After a `ready`, it
  restarts such a daemon, because a missing disk, address or name server may come back.
- The supervisor has forwarded SIGTERM, SIGINT or SIGQUIT to the daemon. It exits with 0 if that
  signal has ended the daemon, and otherwise with the daemon's code (128 + n for signal n).

Two rules always hold:

1. As soon as the daemon begins to die, closes its socket or exits, none of its packets is obeyed
   any more, not even a queued one. The scheduler's process tree is killed and verified to be dead,
   and the death notice is sent, before another daemon starts.
2. There are never two daemons. If the process tree cannot be killed, the next daemon starts after
   _TREE_LIMIT_MS all the same. It is told about the problem, and gets no `ready` until the process
   tree is dead.
"""

import os
import select
import signal
import sys

from hadelect.supervisor import death_watch, packets
from hadelect.supervisor.child_process import ChildReaper
from hadelect.supervisor.commands import CommandRunner
from hadelect.supervisor.controllee_manager import ControlleeManager
from hadelect.supervisor.death_notice import NoticeSender
from hadelect.supervisor.interpreter import RUN_MODULE
from hadelect.supervisor.linux import (
    GONE,
    EventLoop,
    Notifier,
    adopt_orphans,
    boottime_ms,
    describe_exit,
    raise_priority,
)
from hadelect.supervisor.memory import lock_memory, lower_oom_score, restore_oom_score
from hadelect.supervisor.packets import Body, JunkError, Packet
from hadelect.supervisor.pidfds import open_pidfd
from hadelect.supervisor.spec import ConfigurationError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import TracebackType

    from hadelect.supervisor.death_watch import DeathWatch
    from hadelect.supervisor.process_tree import FenceFactory

FD_VARIABLE = "HADELECT_SUPERVISOR_FD"
CONFIGURATION = 78  # EX_CONFIG
# A wait status that could not be read is treated as exit code 1, which is a crash.
_UNKNOWN_STATUS = 1 << 8
# At most this many packets are read at once. That is enough for all that may be queued when a
# frozen supervisor wakes up.
_MAX_BATCH = 256
# The start of the next daemon waits at most this long for the old scheduler and hooks to die.
_TREE_LIMIT_MS = 1000
# Before the supervisor exits, it waits at most this long for the scheduler and hooks to die.
_FINAL_TREE_LIMIT_MS = 5000
# A daemon that has closed its socket gets this much time to log its reason, and is then killed.
_DAEMON_LIMIT_MS = 4000
_CHECK_MS = 5
_RECONFIGURE_MS = 1000  # A `configure` that has raised OSError is tried again after this time.
_BACKOFF_MS, _BACKOFF_MAX_MS, _BACKOFF_RESET_MS = 100, 10_000, 60_000
# SIGQUIT is condor_master's fast shutdown.
_END_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
_FORWARDED_SIGNALS = (*_END_SIGNALS, signal.SIGHUP)


class Supervisor:
    """Runs the daemon, and passes its commands to the parts that run the scheduler and hooks."""

    def __init__(self, command: list[str], fence_factory: FenceFactory | None = None) -> None:
        """`command` starts the daemon. Only tests pass a `fence_factory`."""
        self._command = command
        self._loop = EventLoop()
        self._notices = NoticeSender(self._loop)
        self._children = ChildReaper()
        self._commands = CommandRunner(self._loop, self._notices, self._children)
        self._manager = ControlleeManager(self._loop, self._notices, self._children, fence_factory)
        self._daemon: DaemonProcess | None = None
        self._systemd = Notifier(os.environ)
        self._asked_to_end = False
        # True if a signal to exit came while there was no daemon.
        self._ends_without_daemon = False
        self._crashes = 0
        self._crash_report = ""  # Why the last daemon crashed, until the next daemon can log it.
        self._code: int | None = None  # The supervisor's exit code, once it is known.

    def run(self) -> int:
        """Start the daemon, supervise it until HAD is to exit, and return the exit code."""
        sys.excepthook = log_bug
        lock_memory()
        raise_priority()
        adopt_orphans()
        self._children.exclude_existing()
        for number in _FORWARDED_SIGNALS:
            self._loop.on_signal(number, lambda number=number: self._forward(number))  # type: ignore[misc]
        self._loop.on_signal(signal.SIGCHLD, self._children.reap)
        # cli/had.py has blocked these signals before its exec.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _FORWARDED_SIGNALS)
        self._start_daemon()
        while self._code is None:
            self._loop.run_once()
        self._notices.finish()
        return self._code

    def _start_daemon(self) -> None:
        if self._code is not None or self._asked_to_end:
            return
        try:
            daemon = DaemonProcess(self._command)
        except OSError as error:
            log(f"cannot start {self._command[0]}: {error.strerror}")
            self._restart_later()
            return
        self._daemon = daemon
        self._children.expect(daemon.pid)
        self._manager.on_daemon_started(self._send)
        self._commands.on_daemon_started(self._send)
        self._loop.watch(daemon.sock.fileno(), lambda mask: self._on_packets(daemon, mask))
        daemon.pidfd.watch(self._loop, lambda: self._on_daemon_ended(daemon))

    def _forward(self, number: int) -> None:
        if number != signal.SIGHUP:
            self._asked_to_end = True
        if self._daemon and not self._daemon.has_ended:
            self._daemon.pidfd.kill(number)
            if self._asked_to_end:
                # Wake a daemon that SIGSTOP has frozen, so that it can handle the signal.
                self._daemon.pidfd.kill(signal.SIGCONT)
        elif self._asked_to_end and not self._ends_without_daemon:
            self._ends_without_daemon = True
            self._end_without_daemon(boottime_ms())

    def _end_without_daemon(self, since: int) -> None:
        """Exit once the scheduler and the hooks are dead, or _FINAL_TREE_LIMIT_MS after `since`."""
        if self._is_idle or boottime_ms() - since >= _FINAL_TREE_LIMIT_MS:
            self._code = 0
        else:
            self._loop.after(_CHECK_MS, lambda: self._end_without_daemon(since))

    # --- Packets of the daemon ---

    def _on_packets(self, daemon: DaemonProcess, mask: int) -> None:
        batch = None if mask & GONE else read_batch(daemon)
        if batch is None:
            self._on_daemon_gone(daemon)
            return
        for packet in drop_cancelled_starts(batch):
            if not daemon.gone_at:
                self._handle(daemon, packet)

    def _handle(self, daemon: DaemonProcess, packet: Packet) -> None:
        try:
            if packet.do == death_watch.MORTAL:
                self._watch_for_death(daemon, packet)
            elif packet.do == "adjust" and daemon.failed_configure:
                daemon.failed_configure.body.update(packet.body)
            elif not self._commands.handle(packet):
                self._manager.handle(packet)
                if self._crash_report:
                    self._manager.report("warned", because=self._crash_report)
                    self._crash_report = ""
        except OSError as error:
            # A shortage, such as too many open files, may pass. The daemon does not repeat
            # `configure`, so the supervisor tries the same packet again.
            if packet.do == "configure":
                self._manager.report("leftover", because=str(error))
                daemon.failed_configure = packet
                self._loop.after(_RECONFIGURE_MS, lambda: self._configure_again(daemon, packet))
            else:
                self._refuse(packet, error)
        except JunkError as error:
            self._refuse(packet, error)
        except ConfigurationError as error:
            self._manager.report("error", because=str(error))
        while packet.fds:
            os.close(packet.fds.pop())

    def _configure_again(self, daemon: DaemonProcess, packet: Packet) -> None:
        daemon.failed_configure = None
        if not daemon.gone_at:
            self._handle(daemon, packet)

    def _refuse(self, packet: Packet, error: Exception) -> None:
        self._manager.report("refused", what=packet.do, term=0, because=str(error))

    def _send(self, body: Body, fds: tuple[int, ...]) -> None:
        """Send a packet to the daemon, and kill the daemon if the packet cannot be sent.

        A full buffer means that the daemon has not read for a long time, so it hangs.
        """
        daemon = self._daemon
        if daemon and not daemon.gone_at and not packets.send(daemon.sock, body, fds):
            daemon.pidfd.kill()

    # --- The end of the daemon ---

    def _watch_for_death(self, daemon: DaemonProcess, packet: Packet) -> None:
        """Begin to watch the daemon's mutex (see death_watch.py). Raises JunkError or OSError."""
        if daemon.watch is None:
            daemon.watch = death_watch.DeathWatch(
                self._loop, self._children, packet, lambda: self._on_daemon_gone(daemon)
            )

    def _on_daemon_gone(self, daemon: DaemonProcess) -> None:
        if daemon.gone_at:
            return
        daemon.gone_at = boottime_ms()
        # The CommandRunner is told first, because it must hold back the death notice, which the
        # manager may send at once.
        self._commands.on_daemon_gone()
        self._manager.on_daemon_gone()
        self._loop.unwatch(daemon.sock.fileno())
        daemon.sock.close()
        self._loop.after(
            _DAEMON_LIMIT_MS, lambda: daemon.pidfd.kill() if not daemon.has_ended else None
        )

    def _on_daemon_ended(self, daemon: DaemonProcess) -> None:
        self._on_daemon_gone(daemon)
        daemon.has_ended = True
        if daemon.watch:
            daemon.watch.end()
        self._loop.unwatch(daemon.pidfd.fd)
        status = self._children.status(daemon.pid)
        daemon.pidfd.close()
        self._end_or_restart(daemon, _UNKNOWN_STATUS if status is None else status)

    def _end_or_restart(self, daemon: DaemonProcess, status: int) -> None:
        """Exit or start another daemon, after a limited wait for the scheduler and hooks to die."""
        if self._ends_without_daemon:
            return
        code = exit_code(status)
        if self._asked_to_end and os.WIFSIGNALED(status) and os.WTERMSIG(status) in _END_SIGNALS:
            code = 0
        ends = self._should_exit(code)
        waited = boottime_ms() - daemon.gone_at
        if not self._is_idle and waited < (_FINAL_TREE_LIMIT_MS if ends else _TREE_LIMIT_MS):
            self._loop.after(_CHECK_MS, lambda: self._end_or_restart(daemon, status))
            return
        if ends:
            self._code = code
            return
        if boottime_ms() - daemon.started_at >= _BACKOFF_RESET_MS:
            self._crashes = 0
        self._crash_report = f"the daemon (pid {daemon.pid}) crashed: {describe_exit(status)}"
        log(self._crash_report)
        self._restart_later()

    @property
    def _is_idle(self) -> bool:
        return self._manager.is_idle and self._commands.is_idle

    def _should_exit(self, code: int) -> bool:
        """Return whether to exit, instead of restarting a daemon that has exited with `code`."""
        on_purpose = code == 0 or (code == CONFIGURATION and not self._manager.was_ready)
        return on_purpose or self._asked_to_end or self._manager.spec is None

    def _restart_later(self) -> None:
        self._crashes += 1
        wait = min(_BACKOFF_MAX_MS, _BACKOFF_MS * 2 ** min(self._crashes - 1, 16))
        self._loop.after(wait, self._start_daemon)
        self._systemd.watchdog()  # Otherwise systemd would kill us while there is no daemon.


def read_batch(daemon: DaemonProcess) -> list[Packet] | None:
    """Return the packets that are waiting on the daemon's socket.

    Return None if the daemon has closed the socket, because its last packets must then not be
    obeyed.
    """
    batch: list[Packet] = []
    while len(batch) < _MAX_BATCH:
        try:
            packet = packets.receive(daemon.sock)
        except BlockingIOError:
            break
        except JunkError as error:
            packets.send(
                daemon.sock, {"do": "refused", "what": "", "term": 0, "because": str(error)}
            )
            continue
        if packet is None:
            return None
        batch.append(packet)
    return batch


def drop_cancelled_starts(batch: list[Packet]) -> list[Packet]:
    """Return the packets without each `start` that is followed by a `stop` for the same term.

    If the supervisor is frozen, the daemon sends `stop` and then resigns. When the supervisor wakes
    up, it must not carry out the queued `start` even for a moment.
    """
    kept: list[Packet] = []
    stopped: set[object] = set()
    for packet in reversed(batch):
        term = packet.body.get("term")
        if packet.do == "stop" and isinstance(term, int):
            stopped.add(term)
        if packet.do != "start" or term not in stopped:
            kept.append(packet)
    return kept[::-1]


def log(line: str) -> None:
    """Write a line to stderr, unless that would block. The supervisor must never wait."""
    poll = select.poll()
    poll.register(2, select.POLLOUT)
    try:
        if any(mask & select.POLLOUT for _, mask in poll.poll(0)):
            os.write(2, f"hadelect supervisor: {line}\n".encode())
    except OSError:
        return  # stderr is closed.


def log_bug(_: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Log a traceback. Python's own needs the disk, and would delay the exit that ends the init."""
    lines = ["Traceback (most recent call last):"]
    while trace:
        code = trace.tb_frame.f_code
        lines.append(f'  File "{code.co_filename}", line {trace.tb_lineno}, in {code.co_name}')
        trace = trace.tb_next
    log("\n".join((*lines, ascii(error))))


class DaemonProcess:
    """The supervisor's handle on one daemon process."""

    __slots__ = (
        *("failed_configure", "gone_at", "has_ended"),
        *("pid", "pidfd", "sock", "started_at", "watch"),
    )

    def __init__(self, command: list[str]) -> None:
        """Start the daemon. Raises OSError."""
        self.sock, theirs = packets.pair()
        os.set_inheritable(theirs.fileno(), True)
        environment = {**os.environ, FD_VARIABLE: str(theirs.fileno())}
        restore_oom_score()  # The daemon must know the given score, for the tools that it starts.
        try:
            self.pid = os.posix_spawn(
                command[0],
                command,
                environment,
                setpgroup=0,  # ^C reaches only the supervisor, which forwards it.
                setsigmask=(signal.SIGHUP,),  # SIGHUP stays blocked until the daemon has a handler.
                setsigdef=(signal.SIGPIPE, signal.SIGXFSZ),
            )
        finally:
            lower_oom_score()
            theirs.close()
        self.pidfd = open_pidfd(self.pid)
        self.started_at = boottime_ms()
        self.gone_at = 0  # When the supervisor stopped obeying this daemon, or 0 until then.
        self.has_ended = False
        self.watch: DeathWatch | None = None  # Set once the daemon has sent `mortal`.
        self.failed_configure: Packet | None = None  # The packet that will be tried again.


def exit_code(status: int) -> int:
    """Convert a wait status into an exit code as a shell does, with 128 + n for signal n."""
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def main(arguments: list[str]) -> int:
    return Supervisor([*RUN_MODULE, "hadelect.daemon", *arguments]).run()
