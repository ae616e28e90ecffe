"""One simulated head node or witness: its power, clock, disk and processes.

The disk's content survives a power cut. A scheduler in state D outlives its supervisor, but no
process survives a power cut.
"""

from typing import TYPE_CHECKING

from hadelect.core.events import Command, ForcePool, Handover, HoldPool, Reloaded, Shutdown
from hadelect.core.scheduler.start_gate import last_led
from hadelect.core.texts.sentences import asked
from hadelect.core.vocabulary import ActionKind, Role, Rules
from tests.simulator.days.faults import TOLERATED_JITTER_MS
from tests.simulator.referees.chronicle import Period, end_period
from tests.simulator.world.clock import BootClock
from tests.simulator.world.disk import Disk
from tests.simulator.world.process import Process
from tests.simulator.world.replication_by_script import ReplicationByScript
from tests.simulator.world.replication_interface import Replication
from tests.simulator.world.supervisor import STOP_TIMEOUT_MS, Supervisor

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.init import Init
    from tests.simulator.world.world import World

EOF_MS = (0, 2)  # Until a process notices that its peer's socket has closed.


class SimulatedMachine:
    def __init__(self, world: World, rules: Rules) -> None:
        self.world = world
        self.rules = rules
        self.widest_margin_ms = rules.margin_ms  # The largest margin that it ever had.
        self.name = rules.me
        self.peers = rules.peers  # The peers that its supervisor knows.
        self.authority = "the pool's"  # The issuer of its certificate.
        self.up = False
        self.is_destroyed = False
        self.boot = 0  # The boot id.
        self.lives = 0  # How many supervisors it has started, over all boots.
        self.clock = BootClock(0, 0)
        self.disk = Disk(self)
        self.replication: Replication = ReplicationByScript(self)
        self.supervisor: Supervisor | None = None
        self.daemon: Daemon | None = None
        self.trees: list[Init] = []
        self.stuck_until = 0  # A SIGKILL has no effect until this time.
        self.exec_failures = 0  # The number of coming starts that will fail.
        self.habits: dict[ActionKind, str] = {}  # "fails", "hangs" or "unknown".
        # The supervisor cannot write the record of a new init, and so starts none.
        self.cannot_start_init = False
        self.slow_quits = 0  # The number of coming stops in which the scheduler ignores SIGTERM.
        self.paused: list[Process] = []  # Stopped by SIGSTOP, until `resume`.
        # The processes and the length of the last freeze.
        self._pause: tuple[tuple[str, ...], int] = ((), 0)
        self._pids = 100

    @property
    def role(self) -> Role | None:
        return self.daemon.state.role if self.daemon else None

    @property
    def tree(self) -> Init | None:
        return next((tree for tree in self.trees if tree.running), None)

    @property
    def is_frozen(self) -> bool:
        """Whether its daemon is stopped by SIGSTOP."""
        return self.daemon is not None and self.daemon.stopped

    def next_pid(self) -> int:
        self._pids += 1
        return self._pids

    def quit_length(self) -> int:
        """Return how long the scheduler needs to exit after SIGTERM."""
        if self.slow_quits:
            self.slow_quits -= 1
            return 1 << 30
        return self.world.dice.randint(*self.world.faults.quit_ms)

    # -- power and service -----------------------------------------------------------------------

    def power_on(self) -> None:
        if self.up or self.is_destroyed:
            return
        dice, drift = self.world.dice, self.world.faults.drift_ppm
        self.up = True
        self.boot += 1
        self.clock = BootClock(
            self.world.now, dice.randint(2_000, 60_000), dice.randint(-drift, drift)
        )
        self.world.say(self.name, "boots")
        self._unit_starts(self.lives)
        self.replication.power_on()

    def power_off(self) -> None:
        if not self.up:
            return
        self.note_fault("loses power")
        self.up = False
        self.paused.clear()
        end_period(self.world.chronicle.freezes, self.name, self.world.now)
        self.stuck_until = 0
        for tree in list(self.trees):
            tree.power_lost()
        self._end_processes()
        self.replication.power_off()

    def destroy(self) -> None:
        """Cut the power for good, even if an earlier reboot has yet to switch it on."""
        self.is_destroyed = True
        self.power_off()

    def start_service(self) -> None:
        if self.up and self.supervisor is None:
            self._unit_starts(self.lives)

    def _unit_starts(self, lives: int) -> None:
        """Start a supervisor, unless another one was started since this call was scheduled."""
        if self.up and self.supervisor is None and self.lives == lives:
            self.lives += 1
            self.supervisor = Supervisor(self)

    def _end_processes(self) -> None:
        supervisor, daemon = self.supervisor, self.daemon
        self.supervisor = self.daemon = None
        if supervisor is not None:
            supervisor.end()
        if daemon is not None:
            daemon.end()
            self.replication.had_gone(daemon)
            self.world.network.hang_up(daemon)
        self.world.referees.topology_changed()

    def daemon_quits(self, code: int) -> None:
        """Stop the service without a restart, because its daemon has exited cleanly."""
        self.world.say(self.name, f"its daemon exits {code}")
        supervisor = self.supervisor
        self._end_processes()
        self._parent_death(supervisor)

    def _parent_death(self, supervisor: Supervisor | None) -> None:
        if supervisor is not None:
            supervisor.init.kill("its supervisor is gone")

    # -- signals ---------------------------------------------------------------------------------

    def kill_daemon(self) -> None:
        daemon, supervisor = self.daemon, self.supervisor
        if daemon is None or supervisor is None:
            return
        self.note_fault("its daemon is killed")
        self.daemon = None
        daemon.end()
        self.replication.had_gone(daemon)
        self.world.network.hang_up(daemon)
        self.world.referees.topology_changed()
        supervisor.later(self.world.dice.randint(*EOF_MS), supervisor.daemon_gone, daemon)

    def kill_supervisor(self) -> None:
        """Kill the supervisor and its init. The daemon then ends, and the service restarts."""
        supervisor = self.supervisor
        if supervisor is None:
            return
        self.note_fault("its supervisor is killed")
        supervisor.end()
        self._parent_death(supervisor)
        world = self.world
        world.at(world.now + world.dice.randint(*EOF_MS), self._orphan_ends, supervisor)

    def _orphan_ends(self, supervisor: Supervisor) -> None:
        if self.supervisor is not supervisor:
            return
        self._end_processes()
        world = self.world
        world.at(
            world.now + world.dice.randint(*world.faults.unit_ms), self._unit_starts, self.lives
        )

    def kill_init(self) -> None:
        if self.tree is not None:
            self.note_fault("its init is killed")
            self.tree.kill("its init was killed")

    def controllee_exits(self) -> None:
        tree = self.tree
        if tree is not None:
            self.note_fault("its scheduler exits")
            tree.exits("it exited")

    def controllee_hangs(self) -> None:
        tree = self.tree
        if tree is not None:
            self.note_fault("its scheduler hangs")
            tree.hung = True

    def pause(self, what: tuple[str, ...], length_ms: int) -> None:
        """Send SIGSTOP to these processes, until `resume` is called.

        `length_ms` only decides whether the freeze may move the scheduler.
        """
        processes = {"daemon": self.daemon, "supervisor": self.supervisor, "init": self.tree}
        chosen = [(name, processes[name]) for name in what]
        for name, process in chosen:
            if process is not None:
                process.sigstop()
                self.paused.append(process)
                self.world.say(self.name, f"its {name} is stopped by SIGSTOP")
        self.world.referees.partitions.note()
        self.world.chronicle.freezes.append(Period(self.name, self.world.now))
        self._pause = (what, length_ms)
        self.judge_pause()

    def judge_pause(self) -> None:
        """Note the present freeze as a cause of a move, if it is too long for the present lease."""
        what, length_ms = self._pause
        if self.paused and length_ms > self._harmless_ms(what):
            self.world.referees.causes.happened_to(self.name, "is paused", length_ms)

    def _harmless_ms(self, what: tuple[str, ...]) -> int:
        """Return the longest freeze of these processes that must not move the scheduler."""
        rules = self.daemon.rules if self.daemon else self.rules
        if what == ("daemon",):
            return (
                rules.lease_ms - rules.margin_ms - 2 * rules.heartbeat_ms - 2 * TOLERATED_JITTER_MS
            )
        return max(rules.margin_ms // 2, rules.lease_ms // 4) - 2 * TOLERATED_JITTER_MS

    def resume(self) -> None:
        """SIGCONT for all that `pause` stopped."""
        paused, self.paused = self.paused, []
        end_period(self.world.chronicle.freezes, self.name, self.world.now)
        for process in paused:
            if process.alive:
                self.world.say(self.name, "goes on after SIGCONT")
                process.sigcont()
        self.world.referees.partitions.note()

    @property
    def highest_term(self) -> int:
        """The highest term on its disk or in its daemon."""
        record, _ = self.disk.found()
        terms = [record.term, record.led, record.promised_term] if record else [0]
        if self.daemon is not None:
            terms += [self.daemon.state.term, last_led(self.daemon.state)]
        return max(terms)

    def wipe(self) -> None:
        self.world.say(self.name, "its state directory is emptied")
        self.disk.wipe()
        self.world.chronicle.wipes.append((self.world.now, self.name))
        self.replication.wipe()

    def restore(self, age: int) -> None:
        """Restore its state directory from a backup that is `age` writes old."""
        self.world.say(self.name, f"its state directory is restored from {age} writes ago")
        self.disk.restore(age)

    def mend(self) -> None:
        """End all faults of its disk and its processes."""
        self.disk.full = False
        self.unstick()
        self.exec_failures = self.slow_quits = 0
        self.resume()

    def unstick(self) -> None:
        """End state D, so that a pending SIGKILL takes effect."""
        self.stuck_until = 0
        for tree in list(self.trees):
            tree.hung = False
            if tree.killed:
                self.world.at(self.world.now + 1, tree.vanish)

    def note_fault(self, what: str) -> None:
        self.world.referees.causes.happened_to(self.name, what)
        self.world.say(self.name, what)

    def command(self, command: Command) -> None:
        daemon = self.daemon
        if daemon is not None:
            self.world.say(self.name, f"command: {asked(command)}")
            if isinstance(command, HoldPool) and command.hold and daemon.rules.hold is None:
                self.world.referees.limits.hold_begins(command.absent)
            if isinstance(command, Handover) and command.force:
                self.world.referees.forced_at = self.world.now
            lost = isinstance(command, HoldPool) and command.lost is not None
            self.world.referees.vouched |= lost or isinstance(command, ForcePool)
            if not isinstance(command, Shutdown):
                self.world.referees.causes.note("an operator's command", STOP_TIMEOUT_MS)
            else:
                self.world.referees.causes.happened_to(self.name, "is stopped", STOP_TIMEOUT_MS)
            daemon.run(daemon.feed, command)

    def reload(self, rules: Rules, because: str) -> None:
        """Give new rules to the running daemon, as SIGHUP does, and to every later daemon."""
        self.world.say(self.name, f"reloads: {because}")
        self.rules = rules
        self.widest_margin_ms = max(self.widest_margin_ms, rules.margin_ms)
        self.world.referees.rules_changed(rules)
        if self.daemon is not None:
            self.daemon.run(self.daemon.feed, Reloaded(rules, f"reload: {because}"))

    def drift(self, drift_ppm: int) -> None:
        """Change the clock's rate, and set all timers anew."""
        self.clock.drift(self.world.now, drift_ppm)
        if self.daemon is not None:
            self.daemon.arm()
        for tree in self.trees:
            if tree.started:
                tree.hold(tree.deadline)
