"""The daemon's side of the connection to its supervisor: sends commands, receives events, and
checks that supervisor and init do their work in time.
"""

import asyncio
import os
import pwd
import socket
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from hadelect.config.errors import printable
from hadelect.config.model import ActionSpec, Config, ControlleeSpec
from hadelect.core.effects import Cancel, ChangeTerm, EndLeadership, EndRun, Extend, Run, Start
from hadelect.core.events import (
    ActionFinished,
    ControlleeChanged,
    Event,
    OrphanStillRunning,
    SupervisorReady,
)
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import PLANNED, ActionKind, ControlleeState, Outcome, Term
from hadelect.runtime.telemetry.log import OnOutput, OutputReader, readers
from hadelect.schedulers.table import default_environment, with_built_in_probe
from hadelect.supervisor import packets
from hadelect.supervisor.external import add_external_fence, note_running
from hadelect.supervisor.fence import KillLoop, make_fence
from hadelect.supervisor.linux import boottime_ms, has_ended
from hadelect.supervisor.packets import Body, JunkError, Packet, number, prose, text, truth
from hadelect.supervisor.spec import ConfigurationError, Spec

# --- Commands to the supervisor, and how its answers are read ---

if TYPE_CHECKING:
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.spec import External


LINES_SHOWN, WORDS_SHOWN = 3, 150  # Of the scheduler's stderr, and characters of each line.


class AsyncClock:
    """A clock for `KillLoop`, on the event loop."""

    def after(self, length_ms: int, act: Callable[[], None]) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(length_ms / 1000, act)


def stop_body(term: int, because: str, *, kill: bool) -> Body:
    return {"do": "stop", "term": term, "kill": kill, "because": because}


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


def released(body: Body) -> ControlleeChanged:
    """The supervisor's answer to our stop. Raises JunkError."""
    return ControlleeChanged(
        Term(number(body, "term")),
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        asked=True,
        secret=text(body, "secret"),
        next_secret_hash=text(body, "next_secret_hash"),
    )


def ended(term: Term, body: Body) -> ControlleeChanged:
    """The scheduler ended without our order. Raises JunkError."""
    return ControlleeChanged(
        term,
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        exec_failed=truth(body, "exec_failed"),
        lacks_state=body.get("lacks_state") is True,  # An older supervisor does not send it.
    )


def with_stderr(because: str, lines: Iterable[str]) -> str:
    """Why the scheduler ended, with its last words; they may hold any characters."""
    text = " / ".join(printable(line)[:WORDS_SHOWN] for line in lines)
    return f"{because}; stderr: {text}" if text else because


def stop_failed(body: Body) -> ControlleeChanged:
    """Raises JunkError."""
    term, because = Term(number(body, "term")), prose(body, "because")
    return ControlleeChanged(term, ControlleeState.STOP_FAILED, because=because)


def program_body(config: Config) -> Body:
    """What a start runs.

    Raises ValueError, with the remedy, if the scheduler's user does not exist. The user is looked
    up here: a directory service may hang, and the supervisor must not.
    """
    controllee = config.controllee
    argv = () if config.witness else controllee.argv
    return {
        "argv": list(argv),
        "environment": [list(pair) for pair in controllee.environment],
        "defaults": [list(pair) for pair in default_environment(config).items()],
        "user": user_of(controllee) if argv and controllee.user else None,
    }


def next_program(config: Config) -> Body | None:
    """What the next start runs after a reload. None: nothing of ours (a witness, another manager).

    Raises ValueError, with the remedy, if its user does not exist or we may not start it as that.
    """
    if config.witness or config.controllee.external:
        return None
    try:
        Spec(configure_body(config)).check_user()
    except ConfigurationError as error:
        raise ValueError(str(error)) from error
    return program_body(config)


def configure_body(config: Config) -> Body:
    """Build the configuration for the supervisor. Raises ValueError as `program_body`."""
    controllee = config.controllee
    return {
        "do": "configure",
        "state_dir": str(config.state_dir),
        "pool": config.pool,
        "member": config.me.name,
        "controllee": controllee.name,
        **program_body(config),
        "external": None if config.witness else _external(controllee),
        **_ending(controllee),
        "state_lock": str(config.state_lock) if config.replication else "",
        "address": config.service_address.packed.hex() if config.service_address else "",
        "fence": config.fence_tree,
        "may_be_unfenced": config.arbitration == "none" or config.allow_unfenced,
    }


def adjust_body(config: Config, program: Body | None) -> Body:
    """The part of the configuration that a reload may change while the scheduler runs."""
    return {"do": "adjust", **_ending(config.controllee), **(program or {})}


def fence_around(packet: Packet, external: "External | None") -> "Fence | None":
    """The daemon's own fence around what the new init will start; None if there is no init."""
    if not packet.fds:
        return None
    kind, cgroup = text(packet.body, "fence"), text(packet.body, "cgroup")
    fence = make_fence(kind, number(packet.body, "pid"), packet.fds[0], cgroup)
    return add_external_fence(external, fence)


def patience_ms(config: Config) -> int:
    """How long supervisor and init may take to acknowledge a command."""
    before_deadline = config.lease - config.margin - config.heartbeat
    return int(1000 * max(config.margin / 2, config.lease / 4, min(0.25, before_deadline)))


def _ending(controllee: ControlleeSpec) -> Body:
    return {
        "stop_signal": controllee.stop_signal,
        "stop_timeout_ms": int(controllee.stop_timeout * 1000),
        "start_grace_ms": int(controllee.start_grace * 1000),
    }


def _external(controllee: ControlleeSpec) -> Body | None:
    external = controllee.external
    if external is None:
        return None
    return {
        "start": list(external.start),
        "stop": list(external.stop),
        "status": list(external.status),
        "kill": list(external.kill),
        "cgroup": external.cgroup,
        "kill_limit_ms": int(external.kill_timeout * 1000),
        "status_limit_ms": int(external.status_timeout * 1000),
        "status_gap_ms": int(external.status_interval * 1000),
    }


def user_of(controllee: ControlleeSpec) -> Body:
    try:
        found = pwd.getpwnam(controllee.user)
    except KeyError:
        raise ValueError(
            f"{controllee.name}_USER = {controllee.user}: no such user on this host; "
            "create it or correct the line"
        ) from None
    return {
        "name": found.pw_name,
        "home": found.pw_dir,
        "uid": found.pw_uid,
        "gid": found.pw_gid,
        "groups": os.getgrouplist(found.pw_name, found.pw_gid),
    }


# --- Answers that supervisor and init owe the daemon ---
#
# They must acknowledge every start and extend in time, and end the tree at its deadline.

SLACK_MS = 50  # The init kills at the deadline, the supervisor 20 ms later.


def slack_ms(config: Config) -> int:
    """When we kill after the deadline. With a short lease that is still within the margin."""
    return min(SLACK_MS, round(config.lease * 100))


class AckTracker:
    def __init__(self) -> None:
        self.patience_ms, self.slack_ms = 1000, SLACK_MS
        self.deadline = 0
        self._unacknowledged: deque[tuple[int, int]] = deque()  # (deadline, sent at)

    def expect(self, deadline: int) -> None:
        self.deadline = deadline
        self._unacknowledged.append((deadline, boottime_ms()))

    def acknowledge(self, deadline: int) -> None:
        while self._unacknowledged and self._unacknowledged[0][0] <= deadline:
            self._unacknowledged.popleft()

    def forgive(self) -> None:
        """Expect no acknowledgement any more."""
        self._unacknowledged.clear()

    @property
    def due(self) -> int:
        """When the next acknowledgement, or the end of the tree, is due."""
        if self._unacknowledged:
            return min(self.end_due, self._unacknowledged[0][1] + self.patience_ms)
        return self.end_due

    @property
    def end_due(self) -> int:
        return self.deadline + self.slack_ms


# --- The administrator's commands (hooks, probe, fence command), run by the supervisor ---
#
# 1. This process never forks. The end of a command becomes one ActionFinished.
# 2. Unknown does not count as failed. A command is unknown if it could not be run, if somebody else
#    killed it, if its time ran out while this machine slept, or if the supervisor does not report
#    it.
#
# | exit of a probe | means |
# |---|---|
# | 0 | well |
# | 3 (UNKNOWN of monitoring plug-ins), 126, 127 (a shell could not run it) | unknown |
# | any other, or the time limit | failed |

ANSWER_SECONDS = 5.0  # After a command's time limit, for the supervisor to report its end.
READ_FIRST_SECONDS = 0.1  # This process may be the one that was asleep.
UNKNOWN_EXITS = (3, 126, 127)


class Actions:
    def __init__(
        self,
        send: Callable[[Body], None],
        on_event: Callable[[Event], None],
        on_output: OnOutput,
    ) -> None:
        self._send = send
        self._on_event = on_event
        self._on_output = on_output
        self._specs: dict[ActionKind, ActionSpec] = {}
        self._environment: dict[str, str] = {}  # For all commands.
        self._of_probe: list[list[str]] = []
        self._user: Body | None = None  # Runs the probe.
        self.probed_pid = 0  # The scheduler's.
        self._running: dict[int, tuple[Run, asyncio.TimerHandle]] = {}
        self._is_lost = False

    def configure(self, config: Config) -> None:
        self.adjust(config)
        controllee = config.controllee
        self._environment = {
            "HADELECT_MEMBER": config.me.name,
            "HADELECT_CONTROLLEE": controllee.name,
        }
        self._of_probe = [list(pair) for pair in controllee.environment]
        runs = controllee.user and not config.witness
        self._user = user_of(controllee) if runs else None

    def adjust(self, config: Config) -> None:
        """Apply a reload. Running commands end as they began."""
        actions = with_built_in_probe(config).actions
        self._specs = {ActionKind(name): spec for name, spec in actions}

    def probe_as(self, program: Body) -> None:
        """A start runs this program: the probe gets its environment and user."""
        self._of_probe, self._user = program["environment"], program["user"]  # type: ignore[assignment]

    def run(self, effect: Run) -> None:
        spec = self._specs.get(effect.action)
        if self._is_lost:
            self._arm(effect, 0, lambda action: self._over(action, "the supervisor is gone"))
            return
        if spec is None:
            self._arm(effect, 0, self._nothing_to_do)
            return
        probe = effect.action is ActionKind.CHECK
        of_probe = [*self._of_probe, ["HADELECT_PID", str(self.probed_pid)]] if probe else []
        environment = [*of_probe, *self._environment_for(effect)]
        body: Body = {"do": "run", "id": effect.id, "name": spec.name, "argv": list(spec.argv)}
        limit_ms = int(spec.timeout * 1000)
        user = self._user if probe else None
        self._arm(effect, spec.timeout + ANSWER_SECONDS, self._look_once_more)
        self._send({**body, "environment": environment, "limit_ms": limit_ms, "user": user})

    def cancel(self, effect: Cancel) -> None:
        self._send({"do": "cancel", "id": effect.id})

    def hear(self, body: Body) -> None:
        """Handle the supervisor's report that a command has ended. Raises JunkError."""
        action, because = number(body, "id"), prose(body, "because")
        if action not in self._running:
            return
        run, timer = self._running.pop(action)
        timer.cancel()
        name = self._specs[run.action].name if run.action in self._specs else run.action.value
        for line in prose(body, "output").splitlines():
            self._on_output(name, line)
        self._on_event(
            ActionFinished(action, outcome_of(text(body, "end"), number(body, "number")), because)
        )

    def lose(self) -> None:
        """The supervisor is gone, and with it every command that it ran."""
        self._is_lost = True
        for action in tuple(self._running):
            self._over(action, "the supervisor is gone")

    def _environment_for(self, run: Run) -> list[list[str]]:
        variables = {
            **self._environment,
            "HADELECT_TERM": str(run.term),
            "HADELECT_HOOK": run.action.value,
            "HADELECT_CAUSE": run.cause.value,
            "HADELECT_OLD_LEADER": run.old or "",
            "HADELECT_NEW_LEADER": run.new or "",
            "HADELECT_PLANNED": "1" if run.cause in PLANNED else "0",
        }
        return [list(pair) for pair in variables.items()]

    def _arm(self, run: Run, seconds: float, act: Callable[[int], Any]) -> None:
        timer = asyncio.get_running_loop().call_later(seconds, act, run.id)
        self._running[run.id] = (run, timer)

    def _look_once_more(self, action: int) -> None:
        run, _ = self._running[action]
        because = "the supervisor does not say how it ended"
        self._arm(run, READ_FIRST_SECONDS, lambda number: self._over(number, because))

    def _nothing_to_do(self, action: int) -> None:
        """A reload removed the hook while it waited: it must neither veto nor delay a stop."""
        if self._running.pop(action, None):
            self._on_event(ActionFinished(action, Outcome.DONE, "no command is configured"))

    def _over(self, action: int, because: str) -> None:
        _, timer = self._running.pop(action)
        timer.cancel()
        self._on_event(ActionFinished(action, Outcome.UNKNOWN, because))


def outcome_of(end: str, code: int) -> Outcome:
    if end == "exit" and code == 0:
        return Outcome.DONE
    if end == "limit" or (end == "exit" and code not in UNKNOWN_EXITS):
        return Outcome.FAILED
    return Outcome.UNKNOWN


# --- The connection to the supervisor ---
#
# 1. The daemon does not rely on supervisor or init being awake. It kills the tree itself, through
#    its own fence, in three cases: `extended` does not acknowledge a start or extend in time (any
#    other message may be older); the deadline passes without a report that the tree has ended; the
#    supervisor is gone. It reports STOPPED only when the tree is gone.
# 2. Before such a STOPPED the daemon sends `stop` to the supervisor. If the supervisor wakes up, it
#    then ignores a `start` that still waits in front of that `stop`
#    (supervisor.drop_cancelled_starts).
# 3. Only the supervisor can reveal the secret of a term.

if TYPE_CHECKING:
    from hadelect.supervisor.fence import Fence
    from hadelect.supervisor.spec import External

LATE_MS = 20  # If woken later than this, give the others the same time to wake.
PROOF_WAIT_S = 0.02  # After our own kill, how long to wait for the supervisor's secret.
_RUNNING, _STOPPED = ControlleeState.RUNNING, ControlleeState.STOPPED
_STOP_FAILED = ControlleeState.STOP_FAILED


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
        self._titles: set[int] = set()  # All terms of this tree so far.
        self._acks = AckTracker()
        self._watch: asyncio.TimerHandle | None = None
        self._woke_late = False
        self._proof_wait: asyncio.TimerHandle | None = None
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
        self._titles = {effect.term}
        self._stderr.clear()
        self._was_ended = False
        self._acks.forgive()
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
            self._titles.add(effect.to)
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
            self._proof_wait = self._loop.call_later(PROOF_WAIT_S, self._without_proof, because)

    def _without_proof(self, because: str) -> None:
        """The daemon has verified that the tree is dead; the supervisor did not answer in time."""
        if self._is_lost or not self._term:
            return
        self._in_doubt = True
        self._over(ControlleeChanged(self._term, _STOPPED, because=because, asked=True))
        self._on_event(OrphanStillRunning(f"the supervisor does not answer ({because})"))

    def _on_stuck(self, because: str) -> None:
        if self._term:
            stuck = f"{because}; not dead 1 s after SIGKILL"
            self._on_event(ControlleeChanged(self._term, _STOP_FAILED, because=stuck))

    def _over(self, stopped: ControlleeChanged) -> None:
        """Nothing is left of the tree: report it as stopped."""
        self._term = Term(0)
        if self._pidfd >= 0 and has_ended(self._pidfd):
            self._fence = None  # The next tree's `init` message brings a new fence.
        self._acks.forgive()
        self._stop_watching()
        if self._ending:
            self._ending.cancel()
            self._ending = None
        if self._proof_wait:  # It was about this tree, not about the next one.
            self._proof_wait.cancel()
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
            self._over(ControlleeChanged(self._term, _STOPPED, because=because, asked=True))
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
                self._on_event(stop_failed(body))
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
        if number(packet.body, "term") in self._titles and self._term:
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
            over = released(body)
            self._hash = over.next_secret_hash
            if term in self._titles:
                self._over(over)
            else:  # A repeated answer about an earlier term; another one may run by now.
                self._on_event(over)
            if self._in_doubt:
                self._in_doubt = False
                self._say_ready()
        elif self._ending is None and self._term and term in self._titles:
            for output in self._outputs:
                output.read_rest()
            self.has_exited_cleanly = body.get("is_clean") is True
            event, stderr = ended(self._term, body), () if self._was_ended else self._stderr
            self._over(replace(event, because=with_stderr(event.because, stderr)))

    def _hear_refused(self, body: packets.Body) -> None:
        what, term = body.get("what"), number(body, "term")
        because = f"{what or 'a command'} refused: {prose(body, 'because')}"
        if what != "extend" or because != self._refusal:
            self._on_output("supervisor", because)
        if what == "start" and term == self._term and not self._ending:
            self._over(ControlleeChanged(self._term, _STOPPED, because=because))
        elif what == "extend":
            self._refusal = because
            if term == self._term:
                self._acks.forgive()
        elif what == "stop" and not self._term and term:
            # The tree has stopped already. Its secret was sent then, or is lost.
            over = ControlleeChanged(Term(term), _STOPPED, because=because, asked=True)
            self._on_event(replace(over, next_secret_hash=self._hash))
