"""The daemon's connection to its supervisor: it sends commands, and turns the answers into events.

1. The daemon does not rely on the supervisor or the init being awake. It can find all processes of
   the scheduler itself, for example through their PID namespace or cgroup (the code calls such a
   means a fence). It kills them in three cases:
   - The supervisor does not acknowledge in time a new deadline for killing the scheduler. Only
     the message `extended` acknowledges a deadline, because the supervisor may have sent any other
     message before that deadline reached it.
   - The deadline passes without a report that the process tree is gone.
   - The supervisor is gone.
2. The daemon tells the core that the scheduler has stopped only when the process tree is gone.
3. Before the daemon kills the process tree, it sends the command `stop` to the supervisor. A
   supervisor that wakes up later then ignores an earlier `start` that is still queued
   (`drop_cancelled_starts` in supervisor/supervisor.py).
4. Only the supervisor can reveal the secret of a term, which proves to the other members that the
   scheduler of that term is dead.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from hadelect.config.daemon_advice import log_of
from hadelect.config.model import Config
from hadelect.core.effects import ChangeTerm, EndLeadership, EndRun, Extend, Start
from hadelect.core.events import ControlleeChanged, Event, OrphanStillRunning, SupervisorReady
from hadelect.core.frozen import replace
from hadelect.core.texts.pool_name import HAD_UNIT
from hadelect.core.texts.sentences import weak_fence
from hadelect.core.vocabulary import ControlleeState, Term
from hadelect.had.supervision.acks import AckTracker, patience_ms, slack_ms
from hadelect.had.supervision.actions import Actions
from hadelect.had.supervision.kill_time import KillTime
from hadelect.had.supervision.messages import (
    exit_event,
    failed_stop_event,
    ordered_stop_event,
    own_kill_event,
    stop_body,
)
from hadelect.had.supervision.output import OnOutput, OutputReader, readers
from hadelect.startup.supervisor_settings import adjust_body, configure_body
from hadelect.supervisor import packets
from hadelect.supervisor.external import add_external_fence, note_running
from hadelect.supervisor.fence import KillLoop, make_fence
from hadelect.supervisor.linux import boottime_ms
from hadelect.supervisor.packets import Body, JunkError, Packet, entries, number, prose, text, truth
from hadelect.supervisor.pidfds import Pidfd, ProcDirectory, received_pidfd
from hadelect.supervisor.spec import Spec

if TYPE_CHECKING:
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.spec import External

# If the timer for the supervisor's answer fires this much too late, the whole machine may have been
# frozen. The supervisor then gets this much more time (`_on_due`).
LATE_MS = 20
# After the daemon has killed the scheduler, it waits this long for the supervisor to reveal the
# term's secret.
SECRET_WAIT_S = 0.02
_RUNNING, _STOPPED = ControlleeState.RUNNING, ControlleeState.STOPPED
_STOP_FAILED = ControlleeState.STOP_FAILED


class AsyncClock:
    """The clock that KillLoop needs when it runs on the daemon's event loop."""

    def after(self, length_ms: int, act: Callable[[], None]) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(length_ms / 1000, act)


def socket_of(fd: int) -> socket.socket:
    """Return a non-blocking socket for the descriptor `fd`, which no child process will inherit.

    When this socket closes, the supervisor concludes that the daemon has exited. So no child may
    keep the socket open.
    """
    sock = socket.socket(fileno=fd)
    sock.setblocking(False)
    os.set_inheritable(fd, False)
    return sock


def shut(sock: socket.socket) -> None:
    """Shut the socket down in both directions, so that the readers at both ends see its end."""
    try:
        sock.shutdown(socket.SHUT_RDWR)
    except OSError:
        return  # The other end has closed it already.


def _log_in_words(config: Config) -> str:
    return f"{config.log.path or log_of(HAD_UNIT)} on {config.me.host}"


class SupervisorClient:
    """Starts and stops the scheduler through the supervisor."""

    def __init__(
        self,
        fd: int,
        on_event: Callable[[Event], None],
        on_output: OnOutput,
        on_lost: Callable[[], None],
        on_error: Callable[[str], None],
    ) -> None:
        """Begin to read the supervisor's socket `fd`. Call this inside a running event loop.

        - `on_lost` is called if the supervisor is gone. It is also called if the supervisor does
          not answer, and has not told this client how to find the scheduler's processes. The daemon
          must then exit.
        - `on_error` gets a problem that an operator must repair. The daemon must then exit with
          the code `exits.CONFIGURATION`.
        """
        self._on_event = on_event
        self._on_output = on_output
        self._on_lost = on_lost
        self._on_error = on_error
        self._sock = socket_of(fd)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(fd, self._on_readable)
        self._pidfd: Pidfd | None = None
        # Set if another service manager runs the scheduler.
        self._external: External | None = None
        self._fence: Fence | None = None
        # Set while the daemon itself is killing the process tree.
        self._ending: KillLoop | None = None
        # The term of the process tree that may be running, or 0 if none can be running.
        self._term = Term(0)
        # All terms that this process tree has had. The supervisor may still name an earlier one.
        self._terms_of_tree: set[int] = set()
        self._acks = AckTracker()
        self._watch: asyncio.TimerHandle | None = None
        self._woke_late = False
        self._secret_wait: asyncio.TimerHandle | None = None
        # The daemon has killed the scheduler, and the supervisor did not confirm the death in time.
        # This stays true until the supervisor answers a `stop`.
        self._in_doubt = False
        self._is_lost = False
        # The last refusal of `extend`, so that the same refusal is not logged at every heartbeat.
        self._refusal = ""
        # What the next start runs, if a reload has changed that.
        self._program: Body | None = None
        self._hash = ""  # The hash of the secret of the next term that this member leads.
        self._outputs: list[OutputReader] = []
        # The daemon has asked for the scheduler's exit, so its stderr does not explain the exit.
        self._was_ended = False
        self._has_stderr = False  # The scheduler has written to stderr since its start.
        self._log = ""  # Where an operator finds that output.
        self.actions = Actions(self._send, on_event, on_output)
        # One of "namespace", "cgroup" and "subreaper", or "none" on a witness. It is "" until the
        # supervisor is ready.
        self.fence_kind = ""
        self.why_weak_fence = ""
        self.init_pid = 0
        # A command that the next start runs before the scheduler.
        self.prelude: tuple[str, ...] = ()
        # Further defaults for the environment of the next start, and those of the last start.
        self.environment: tuple[tuple[str, str], ...] = ()
        self._last_environment: tuple[tuple[str, str], ...] = ()
        self._settings: Body = {}  # What the supervisor was told, without these defaults.
        # The scheduler's last run has exited by itself, with exit code 0.
        self.has_exited_cleanly = False
        self._kill_time = KillTime()

    @property
    def killed_at(self) -> int:
        """Return when the scheduler's last run was killed, or 0 if that is not known."""
        return self._kill_time.at

    # --- Commands to the supervisor ---

    def configure(self, config: Config) -> None:
        """Send the configuration to the supervisor.

        The answer is the event SupervisorReady or OrphanStillRunning, or a call of `on_error`.
        Raises ValueError, with the remedy, if the scheduler's user does not exist.
        """
        self._acks.patience_ms, self._acks.slack_ms = patience_ms(config), slack_ms(config)
        body = self._settings = configure_body(config)
        self._external = Spec(body).external
        self._log = _log_in_words(config)
        self._send(body)
        self.actions.configure(config)

    def adjust(self, config: Config, program: Body | None = None) -> None:
        """Send a reloaded configuration to the supervisor. The scheduler and running hooks go on.

        The next start of the scheduler runs `program`. If that is None, it runs the same as before.
        """
        self._acks.patience_ms, self._acks.slack_ms = patience_ms(config), slack_ms(config)
        self._send(body := adjust_body(config, program))
        self._settings = {**self._settings, **body}
        self._log = _log_in_words(config)
        self.actions.adjust(config)
        self._program = program or self._program

    def set_peers(self, addresses: Iterable[tuple[str, int]]) -> None:
        """Send the peers' addresses to the supervisor, which tells the peers if we die."""
        self._send({"do": "peers", "peers": [list(address) for address in addresses]})

    def start(self, effect: Start) -> None:
        self._term = effect.term
        self._terms_of_tree = {effect.term}
        self._kill_time = KillTime()
        self._has_stderr = False
        self._was_ended = False
        self._acks.clear()
        self._refusal = ""
        if self._program:
            self.actions.probe_as(self._program)
        if self.environment or self._last_environment:
            defaults = [*entries(self._settings, "defaults"), *map(list, self.environment)]
            self._send({**self._settings, "do": "adjust", "defaults": defaults})
            self._last_environment = self.environment
        self._expect(effect.deadline)
        self.has_exited_cleanly = False
        prelude, self.prelude = {"prelude": list(self.prelude)} if self.prelude else {}, ()
        self._send({"do": "start", "term": effect.term, "deadline": effect.deadline, **prelude})

    def extend(self, effect: Extend) -> None:
        """Tell the supervisor to postpone the killing of the scheduler to `effect.deadline`."""
        if self._ending:
            return  # The daemon is killing the process tree.
        if effect.term == self._term:
            self._expect(effect.deadline)
        self._send({"do": "extend", "term": effect.term, "deadline": effect.deadline})

    def stop(self, effect: EndLeadership) -> None:
        """Ask the supervisor to stop the scheduler for good, because the leadership ends."""
        if effect.kill and effect.term == self._term:
            self._expect(self._acks.deadline)
        self._send(stop_body(effect.term, effect.because, kill=effect.kill))

    def change_term(self, effect: ChangeTerm) -> None:
        """Tell the supervisor that the running scheduler goes on under a higher term."""
        if effect.term == self._term:
            self._term = effect.to
            self._terms_of_tree.add(effect.to)
        self._send({"do": "retitle", "term": effect.term, "to": effect.to})

    def end(self, effect: EndRun) -> None:
        """Ask the supervisor to stop the scheduler, while this member remains the leader."""
        self._was_ended = True
        self._send({"do": "end", "term": effect.term})

    def close(self) -> None:
        """Stop reading from the supervisor, and stop watching its answers.

        The socket stays open until this process exits. If it closed earlier, the supervisor would
        conclude that the daemon has exited.
        """
        self._is_lost = True
        self._loop.remove_reader(self._sock.fileno())
        self._sock.detach()
        self._stop_watching()
        for output in self._outputs:
            output.close()

    def _send(self, body: packets.Body) -> None:
        """Send a command to the supervisor.

        If the supervisor is gone or has not read for minutes, shut the socket down instead. The
        reader of the socket then notices the loss.
        """
        if not self._is_lost and not packets.send(self._sock, body):
            shut(self._sock)

    # --- Watching for missing answers ---

    def _expect(self, deadline: int) -> None:
        self._acks.expect(deadline)
        self._arm()

    def _arm(self) -> None:
        """Set the timer to the time at which the supervisor's next answer is due."""
        self._stop_watching()
        self._woke_late = False
        if self._term and not self._ending and not self._is_lost:
            wait_ms = max(0, self._acks.due - boottime_ms())
            self._watch = self._loop.call_later(wait_ms / 1000, self._on_due)

    def _stop_watching(self) -> None:
        if self._watch:
            self._watch.cancel()
            self._watch = None

    def _on_due(self) -> None:
        """Kill the scheduler if the supervisor has not answered in time. A timer calls this.

        Messages that wait in the socket are read first, because the answer may be among them. If
        the timer itself has fired late, the whole machine may have been frozen. The supervisor then
        gets LATE_MS more, unless the scheduler should be dead already.
        """
        self._watch = None
        self._on_readable()
        if not self._term or self._is_lost or self._ending:
            return
        now, was_asleep = boottime_ms(), self._woke_late
        if now < self._acks.due:
            self._arm()
        elif now >= self._acks.end_due:
            self._kill("the lease was not renewed in time, so HAD killed the scheduler")
        elif now > self._acks.due + LATE_MS and not was_asleep:
            self._woke_late = True
            self._watch = self._loop.call_later(LATE_MS / 1000, self._on_due)
        else:
            self._kill(f"the supervisor has not answered for {self._acks.patience_ms} ms")

    def _kill(self, because: str) -> None:
        """Kill the scheduler's process tree from here, and ask the supervisor to kill it too."""
        self._send(stop_body(self._term, because, kill=True))
        self._stop_watching()
        if self._fence is None:
            # Without a fence, the daemon cannot find the scheduler's processes. So the daemon
            # exits, and the process tree is killed at its deadline.
            self._is_lost = True
            self._loop.remove_reader(self._sock.fileno())
            self._on_lost()
            return
        self._ending = KillLoop(
            AsyncClock(),
            self._fence,
            lambda: self._on_killed(because),
            lambda: self._on_stuck(because),
        )
        self._ending.check()
        if self._external:  # <X>_KILL may fail, so its time is taken only in `_on_killed`.
            self._kill_time.was_alive |= not self._has_init_ended()
        elif not self._kill_time.by_daemon:
            was_zombie = isinstance(self._pidfd, ProcDirectory) and self._pidfd.had_exited()
            self._kill_time.was_alive = not was_zombie
            self._note_own_kill()

    def _has_init_ended(self) -> bool:
        return self._pidfd is not None and self._pidfd.has_ended()

    def _note_own_kill(self) -> None:
        self._kill_time.by_daemon = self._kill_time.by_daemon or boottime_ms()

    def _on_killed(self, because: str) -> None:
        """Report the scheduler's death, after this daemon has killed the scheduler itself.

        Wait at most SECRET_WAIT_S for the supervisor to confirm the death, before the core is told
        of it. If the supervisor is gone, tell the core at once, and make the daemon exit.
        """
        self._note_own_kill()
        if self._is_lost:
            self._finish_lost(because)
        else:
            self._secret_wait = self._loop.call_later(SECRET_WAIT_S, self._on_no_secret, because)

    def _on_no_secret(self, because: str) -> None:
        """Report the scheduler as stopped, although the supervisor has not confirmed that in time.

        The daemon itself has verified that the process tree is dead. The core is also told that the
        supervisor does not answer.
        """
        if self._is_lost or not self._term:
            return
        self._in_doubt = True
        self._report_stopped(own_kill_event(self._term, because))
        self._on_event(OrphanStillRunning(f"the supervisor does not answer ({because})"))

    def _on_stuck(self, because: str) -> None:
        if self._term:
            stuck = f"{because}; not dead 1 s after SIGKILL"
            self._on_event(ControlleeChanged(self._term, _STOP_FAILED, because=stuck))

    def _report_stopped(self, stopped: ControlleeChanged) -> None:
        """Forget the scheduler's process tree, which is gone, and pass `stopped` to the core."""
        self._kill_time.settle()
        self._term = Term(0)
        if self._has_init_ended():
            self._fence = None  # The next `init` message brings a new fence.
        self._acks.clear()
        self._stop_watching()
        if self._ending:
            self._ending.cancel()
            self._ending = None
        if self._secret_wait:  # This wait must not fire for the next process tree.
            self._secret_wait.cancel()
        self._on_event(stopped)

    # --- The loss of the supervisor ---

    def _lost(self) -> None:
        """Kill the scheduler, because the supervisor is gone."""
        self._is_lost = True
        self._loop.remove_reader(self._sock.fileno())
        self.actions.lose()
        if self._ending:
            self._ending.cancel()
        self._kill("the supervisor died")

    def _finish_lost(self, because: str) -> None:
        if self._term:
            self._report_stopped(own_kill_event(self._term, because))
        self._on_lost()

    # --- Messages from the supervisor ---

    def _on_readable(self) -> None:
        while not self._is_lost:
            try:
                packet = packets.receive(self._sock)
                if packet is None:
                    self._lost()
                    return
                self._hear(packet)
            except BlockingIOError:
                return
            except JunkError as error:
                self._on_output("supervisor", f"sent a message that HAD cannot read: {error}")
                # The lost message may have announced the init of a running scheduler, so the
                # connection cannot be trusted.
                shut(self._sock)

    def _hear(self, packet: Packet) -> None:
        body = packet.body
        match packet.do:
            case "ready" | "init":
                self._hear_init(packet)
            case "started" | "daemonised":
                self._hear_running(packet)
            case "extended":
                self._acks.acknowledge(number(body, "deadline"))
            case "stopped":
                self._hear_stopped(body)
            case "stop_failed":
                self._on_event(failed_stop_event(body))
            case "leftover":
                has_survived = body.get("has_survived") is True
                self._on_event(OrphanStillRunning(prose(body, "because"), has_survived))
            case "ran":
                self.actions.hear(body)
            case "refused":
                self._hear_refused(body)
            case "warned":
                self._on_output("supervisor", prose(body, "because"))
            case "error":
                self._on_error(prose(body, "because"))

    def _hear_init(self, packet: Packet) -> None:
        """Take note of a new init process, which is ready to start the scheduler."""
        if self._ending:
            # Check the previous process tree a last time, while its pidfd is open.
            self._ending.check()
            self._ending.cancel()
        if self._pidfd:
            self._pidfd.close()
        self._pidfd = self._fence = None
        before, self.fence_kind = self.fence_kind, text(packet.body, "fence")
        self.why_weak_fence = prose(packet.body, "why") if packet.body.get("why") else ""
        if self.fence_kind == "cgroup" != before:
            self._on_output("supervisor", weak_fence("the scheduler", self.why_weak_fence))
        self.init_pid = number(packet.body, "pid")
        if packet.fds:
            self._pidfd = received_pidfd(self.init_pid, packet.fds[0])
            fence = make_fence(self.fence_kind, self._pidfd, text(packet.body, "cgroup"))
            self._fence = add_external_fence(self._external, fence)
        self._hash = text(packet.body, "secret_hash")
        if packet.do == "ready":
            self._say_ready()

    def _say_ready(self) -> None:
        self._on_event(SupervisorReady(self._hash, has_program=self.fence_kind != "none"))

    def _hear_running(self, packet: Packet) -> None:
        pid, since = number(packet.body, "pid"), text(packet.body, "since")
        self._outputs = [output for output in self._outputs if not output.is_closed]
        self._outputs += readers(packet.fds, self._hear_output)
        if number(packet.body, "term") in self._terms_of_tree and self._term:
            note_running(self._fence, self._term)
            self._kill_time.has_run = True
            self.actions.probed_pid = pid
            self._on_event(ControlleeChanged(self._term, _RUNNING, pid=pid, since=since))

    def _hear_output(self, stream: str, line: str) -> None:
        if stream == "stderr" and line.strip():
            self._has_stderr = True
        self._on_output(stream, line)

    def _hear_stopped(self, body: packets.Body) -> None:
        term = Term(number(body, "term"))
        if term in self._terms_of_tree and "killed_at" in body:
            self._kill_time.settle(number(body, "killed_at"))
        if truth(body, "asked"):
            over = ordered_stop_event(body)
            self._hash = over.next_secret_hash
            if term in self._terms_of_tree:
                self._report_stopped(over)
            else:  # A repeated answer about an earlier term. A newer scheduler may be running.
                self._on_event(over)
            if self._in_doubt:
                self._in_doubt = False
                self._say_ready()
        elif self._ending is None and self._term and term in self._terms_of_tree:
            for output in self._outputs:
                output.read_rest()
            self.has_exited_cleanly = body.get("is_clean") is True
            event = exit_event(self._term, body)
            # Anybody may read the reason, so it does not quote the output.
            if self._has_stderr and not self._was_ended:
                event = replace(event, because=f"{event.because}; its stderr is in {self._log}")
            self._report_stopped(event)

    def _hear_refused(self, body: packets.Body) -> None:
        what, term = body.get("what"), number(body, "term")
        because = f"{what or 'a command'} refused: {prose(body, 'because')}"
        if what != "extend" or because != self._refusal:
            self._on_output("supervisor", because)
        if what == "start" and term == self._term and not self._ending:
            self._report_stopped(ControlleeChanged(self._term, _STOPPED, because=because))
        elif what == "extend":
            self._refusal = because
            if term == self._term:
                self._acks.clear()
        elif what == "stop" and not self._term and term:
            # The scheduler has stopped already. The term's secret was sent then, or is lost.
            over = ControlleeChanged(Term(term), _STOPPED, because=because, asked=True)
            self._on_event(replace(over, next_secret_hash=self._hash))
