"""The daemon's side of the connection to its supervisor: sends commands, receives events, and
checks that supervisor and init do their work in time.

1. The daemon does not rely on supervisor or init being awake. It kills the tree itself, through
   its own fence, in three cases: `extended` does not acknowledge a start or extend in time (any
   other message may be older); the deadline passes without a report that the tree has ended; the
   supervisor is gone. It reports STOPPED only when the tree is gone.
2. Before such a STOPPED the daemon sends `stop` to the supervisor. If the supervisor wakes up, it
   then ignores a `start` that still waits in front of that `stop`
   (supervisor.drop_cancelled_starts).
3. Only the supervisor can reveal the secret of a term.
"""

import asyncio
import os
import socket
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from hadelect.config.model import Config
from hadelect.core.effects import ChangeTerm, EndLeadership, EndRun, Extend, Start
from hadelect.core.events import ControlleeChanged, Event, OrphanStillRunning, SupervisorReady
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Term
from hadelect.runtime.supervisor_acks import AckTracker, patience_ms, slack_ms
from hadelect.runtime.supervisor_actions import Actions
from hadelect.runtime.supervisor_messages import (
    adjust_body,
    configure_body,
    exit_event,
    failed_stop_event,
    ordered_stop_event,
    stop_body,
    with_stderr,
)
from hadelect.runtime.telemetry.log import OnOutput, OutputReader, readers
from hadelect.supervisor import packets
from hadelect.supervisor.external import add_external_fence, note_running
from hadelect.supervisor.fence import KillLoop, make_fence
from hadelect.supervisor.linux import boottime_ms, has_ended
from hadelect.supervisor.packets import Body, JunkError, Packet, number, prose, text, truth
from hadelect.supervisor.spec import Spec

if TYPE_CHECKING:
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.spec import External

LINES_SHOWN = 3  # Of the scheduler's stderr.
LATE_MS = 20  # If woken later than this, give the others the same time to wake.
SECRET_WAIT_S = 0.02  # After our own kill, how long to wait for the supervisor's secret.
_RUNNING, _STOPPED = ControlleeState.RUNNING, ControlleeState.STOPPED
_STOP_FAILED = ControlleeState.STOP_FAILED


class AsyncClock:
    """A clock for `KillLoop`, on the event loop."""

    def after(self, length_ms: int, act: Callable[[], None]) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(length_ms / 1000, act)


def socket_of(fd: int) -> socket.socket:
    """Return the socket of `fd`. No child may inherit it: the supervisor takes its end for ours."""
    sock = socket.socket(fileno=fd)
    sock.setblocking(False)
    os.set_inheritable(fd, False)
    return sock


def shut(sock: socket.socket) -> None:
    try:
        sock.shutdown(socket.SHUT_RDWR)
    except OSError:
        return  # The other end has closed it already.


def fence_around(packet: Packet, external: "External | None") -> "Fence | None":
    """The daemon's own fence around what the new init will start; None if there is no init."""
    if not packet.fds:
        return None
    kind, cgroup = text(packet.body, "fence"), text(packet.body, "cgroup")
    fence = make_fence(kind, number(packet.body, "pid"), packet.fds[0], cgroup)
    return add_external_fence(external, fence)


class SupervisorClient:
    def __init__(
        self,
        fd: int,
        on_event: Callable[[Event], None],
        on_output: OnOutput,
        on_lost: Callable[[], None],
        on_error: Callable[[str], None],
    ) -> None:
        """Must be created inside a running loop. `fd` comes from HADELECT_SUPERVISOR_FD.

        `on_output(stream, line)`: a line of the scheduler (stdout, stderr) or of the supervisor.
        `on_lost()`: the supervisor is gone, or its tree is unknown to us; the daemon must end.
        `on_error(text)`: an operator must put something right; the daemon must end with 78.
        """
        self._on_event = on_event
        self._on_output = on_output
        self._on_lost = on_lost
        self._on_error = on_error
        self._sock = socket_of(fd)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(fd, self._on_readable)
        self._pidfd = -1
        self._external: External | None = None  # Set if another manager runs the scheduler.
        self._fence: Fence | None = None
        self._ending: KillLoop | None = None  # Set while the daemon itself kills the tree.
        self._term = Term(0)  # Term of the tree that may run; 0 = none.
        self._terms_of_tree: set[int] = set()  # All terms of this tree so far.
        self._acks = AckTracker()
        self._watch: asyncio.TimerHandle | None = None
        self._woke_late = False
        self._secret_wait: asyncio.TimerHandle | None = None
        # The daemon had to kill the tree; the supervisor has been silent since.
        self._in_doubt = False
        self._is_lost = False
        self._refusal = ""  # The last refusal of `extend`: logged once, not at every heartbeat.
        self._program: Body | None = None  # What the next start runs, if a reload has changed it.
        self._hash = ""  # Of the secret of the next term that we lead.
        self._outputs: list[OutputReader] = []
        self._was_ended = False  # By our order: then its last words explain nothing.
        self._stderr: deque[str] = deque(maxlen=LINES_SHOWN)  # The last lines of this run.
        self.actions = Actions(self._send, on_event, on_output)
        self.fence_kind = ""  # namespace, cgroup, subreaper, none (a witness); "" = not ready.
        self.init_pid = 0
        self.prelude: tuple[str, ...] = ()  # The next start runs this command first.
        self.has_exited_cleanly = False  # The last run has ended by itself, with exit code 0.

    # --- commands ---

    def configure(self, config: Config) -> None:
        """Send the configuration. The answer is SupervisorReady, OrphanStillRunning or on_error.

        Raises ValueError, with the remedy, if the scheduler's user does not exist.
        """
        self._acks.patience_ms, self._acks.slack_ms = patience_ms(config), slack_ms(config)
        body = configure_body(config)
        self._external = Spec(body).external
        self._send(body)
        self.actions.configure(config)

    def adjust(self, config: Config, program: Body | None = None) -> None:
        """Apply a reload; the scheduler and running commands go on. The next start runs `program`,
        or what was configured before.
        """
        self._acks.patience_ms, self._acks.slack_ms = patience_ms(config), slack_ms(config)
        self._send(adjust_body(config, program))
        self.actions.adjust(config)
        self._program = program or self._program

    def set_peers(self, addresses: Iterable[tuple[str, int]]) -> None:
        """Tell the supervisor the addresses of all peers, for its death notices."""
        self._send({"do": "peers", "peers": [list(address) for address in addresses]})

    def start(self, effect: Start) -> None:
        self._term = effect.term
        self._terms_of_tree = {effect.term}
        self._stderr.clear()
        self._was_ended = False
        self._acks.clear()
        self._refusal = ""
        if self._program:
            self.actions.probe_as(self._program)
        self._expect(effect.deadline)
        self.has_exited_cleanly = False
        prelude, self.prelude = {"prelude": list(self.prelude)} if self.prelude else {}, ()
        self._send({"do": "start", "term": effect.term, "deadline": effect.deadline, **prelude})

    def extend(self, effect: Extend) -> None:
        if self._ending:
            return  # The daemon is killing the tree.
        if effect.term == self._term:
            self._expect(effect.deadline)
        self._send({"do": "extend", "term": effect.term, "deadline": effect.deadline})

    def stop(self, effect: EndLeadership) -> None:
        if effect.kill and effect.term == self._term:
            self._expect(self._acks.deadline)
        self._send(stop_body(effect.term, effect.because, kill=effect.kill))

    def change_term(self, effect: ChangeTerm) -> None:
        if effect.term == self._term:
            self._term = effect.to
            self._terms_of_tree.add(effect.to)
        self._send({"do": "retitle", "term": effect.term, "to": effect.to})

    def end(self, effect: EndRun) -> None:
        self._was_ended = True
        self._send({"do": "end", "term": effect.term})

    def close(self) -> None:
        """Stop listening. The descriptor stays open until this process has ended, because the
        supervisor takes its end for the end of this process.
        """
        self._is_lost = True
        self._loop.remove_reader(self._sock.fileno())
        self._sock.detach()
        self._stop_watching()
        for output in self._outputs:
            output.close()

    def _send(self, body: packets.Body) -> None:
        """Send, or close the socket if the supervisor is gone or has not read for minutes. The
        reader then notices the end.
        """
        if not self._is_lost and not packets.send(self._sock, body):
            shut(self._sock)

    # --- the watch for missing answers ---

    def _expect(self, deadline: int) -> None:
        self._acks.expect(deadline)
        self._arm()

    def _arm(self) -> None:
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
        """An answer is overdue. Read first: this process may have been asleep, or the whole
        machine. In that case supervisor and init have not run yet either.
        """
        self._watch = None
        self._on_readable()
        if not self._term or self._is_lost or self._ending:
            return
        now, was_asleep = boottime_ms(), self._woke_late
        if now < self._acks.due:
            self._arm()
        elif now >= self._acks.end_due:
            self._kill("its deadline passed: the daemon killed it")
        elif now > self._acks.due + LATE_MS and not was_asleep:
            self._woke_late = True
            self._watch = self._loop.call_later(LATE_MS / 1000, self._on_due)
        else:
            self._kill(f"no answer of the supervisor for {self._acks.patience_ms} ms")

    def _kill(self, because: str) -> None:
        """Kill the tree through the daemon's own fence, and ask the supervisor to do the same."""
        self._send(stop_body(self._term, because, kill=True))
        self._stop_watching()
        if self._fence is None:  # What may run is unknown: we end now, the tree at its deadline.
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

    def _on_killed(self, because: str) -> None:
        if self._is_lost:
            self._finish_lost(because)
        else:
            self._secret_wait = self._loop.call_later(SECRET_WAIT_S, self._on_no_secret, because)

    def _on_no_secret(self, because: str) -> None:
        """The daemon has verified that the tree is dead; the supervisor did not answer in time."""
        if self._is_lost or not self._term:
            return
        self._in_doubt = True
        self._report_stopped(ControlleeChanged(self._term, _STOPPED, because=because, asked=True))
        self._on_event(OrphanStillRunning(f"the supervisor does not answer ({because})"))

    def _on_stuck(self, because: str) -> None:
        if self._term:
            stuck = f"{because}; not dead 1 s after SIGKILL"
            self._on_event(ControlleeChanged(self._term, _STOP_FAILED, because=stuck))

    def _report_stopped(self, stopped: ControlleeChanged) -> None:
        """Nothing is left of the tree: report it as stopped."""
        self._term = Term(0)
        if self._pidfd >= 0 and has_ended(self._pidfd):
            self._fence = None  # The next tree's `init` message brings a new fence.
        self._acks.clear()
        self._stop_watching()
        if self._ending:
            self._ending.cancel()
            self._ending = None
        if self._secret_wait:  # It was about this tree, not about the next one.
            self._secret_wait.cancel()
        self._on_event(stopped)

    # --- the supervisor is gone ---

    def _lost(self) -> None:
        self._is_lost = True
        self._loop.remove_reader(self._sock.fileno())
        self.actions.lose()
        if self._ending:
            self._ending.cancel()
        self._kill("the supervisor died")

    def _finish_lost(self, because: str) -> None:
        if self._term:
            self._report_stopped(
                ControlleeChanged(self._term, _STOPPED, because=because, asked=True)
            )
        self._on_lost()

    # --- messages from the supervisor ---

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
                self._on_output("supervisor", f"said what we do not understand: {error}")
                shut(self._sock)  # The lost message may have announced the init of a running tree.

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
                self._on_event(OrphanStillRunning(prose(body, "because")))
            case "ran":
                self.actions.hear(body)
            case "refused":
                self._hear_refused(body)
            case "warned":
                self._on_output("supervisor", prose(body, "because"))
            case "error":
                self._on_error(prose(body, "because"))

    def _hear_init(self, packet: Packet) -> None:
        """A new init waits. From now on we hold our own fence around what that init will start."""
        if self._ending:
            self._ending.check()  # Check the previous tree a last time, through its pidfd.
            self._ending.cancel()
        if self._pidfd >= 0:
            os.close(self._pidfd)
        self._pidfd = packet.fds[0] if packet.fds else -1
        self.fence_kind = text(packet.body, "fence")
        self.init_pid = number(packet.body, "pid")
        self._fence = fence_around(packet, self._external)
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
            self.actions.probed_pid = pid
            self._on_event(ControlleeChanged(self._term, _RUNNING, pid=pid, since=since))

    def _hear_output(self, stream: str, line: str) -> None:
        if stream == "stderr" and line.strip():
            self._stderr.append(line)
        self._on_output(stream, line)

    def _hear_stopped(self, body: packets.Body) -> None:
        term = Term(number(body, "term"))
        if truth(body, "asked"):
            over = ordered_stop_event(body)
            self._hash = over.next_secret_hash
            if term in self._terms_of_tree:
                self._report_stopped(over)
            else:  # A repeated answer about an earlier term; another one may run by now.
                self._on_event(over)
            if self._in_doubt:
                self._in_doubt = False
                self._say_ready()
        elif self._ending is None and self._term and term in self._terms_of_tree:
            for output in self._outputs:
                output.read_rest()
            self.has_exited_cleanly = body.get("is_clean") is True
            event, stderr = exit_event(self._term, body), () if self._was_ended else self._stderr
            self._report_stopped(replace(event, because=with_stderr(event.because, stderr)))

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
            # The tree has stopped already. Its secret was sent then, or is lost.
            over = ControlleeChanged(Term(term), _STOPPED, because=because, asked=True)
            self._on_event(replace(over, next_secret_hash=self._hash))
