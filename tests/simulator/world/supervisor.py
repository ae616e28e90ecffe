"""A simulation of the supervisor of docs/developer/supervision.md.

1. When its daemon dies, it kills the scheduler's process tree, and waits for the tree's end. It
   then sends three death notices to every peer, and starts a new daemon.
2. A term is released by a death notice or a requested stop, and never starts again.
3. A leadership's secret is revealed only after its whole process tree has ended.
"""

import hashlib
from typing import TYPE_CHECKING

from hadelect.core.events import ControlleeChanged, OrphanStillRunning, SupervisorReady
from hadelect.core.frozen import replace
from hadelect.core.messages import DeathProof
from hadelect.core.vocabulary import NO_TERM, ControlleeState, Millis, Term
from tests.simulator.world.actions import Actions
from tests.simulator.world.daemon import Daemon
from tests.simulator.world.init import STOP_FAILED_MS, Init
from tests.simulator.world.process import Process

if TYPE_CHECKING:
    from tests.simulator.world.machine import SimulatedMachine

STOPPED = ControlleeState.STOPPED
SINCE = "2026-01-01T00:00:00Z"
NOTICES_MS = (0, 5, 20)
STOP_TIMEOUT_MS = 10_000  # From SIGTERM to SIGKILL.
BACKOFF_MS = 100  # The delay before a daemon's first restart. It doubles with each restart.
BACKOFF_MAX_MS = 5_000
LOCK_LIMIT_MS, LOCK_LOOK_MS = 2_000, 5
STEADY_MS = 10_000  # A daemon that lived this long starts the backoff afresh.


def hash_of(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


class Supervisor(Process):
    """One `hadelect had` process."""

    def __init__(self, machine: SimulatedMachine) -> None:
        super().__init__(machine.world)
        self.machine = machine
        self.name = machine.name
        self.daemon: Daemon | None = None
        self.init = self._start_spare_init()
        self.actions = Actions(self)
        self.term: Term = NO_TERM  # The term that has started here and is not released yet.
        self.released: Term = NO_TERM
        self._waits_for_lock: dict[int, int] = {}  # Since when each init has waited, by pid.
        self._secret = ""
        self._last_secret = ""
        self._serial = 0
        self._stopping = False  # A requested stop is under way.
        self._daemon_since = 0
        self._restarting = False
        self._restarts = 0
        self._new_secret()
        self.later(self.world.dice.randint(*self.world.faults.start_ms), self._daemon_up)

    # -- the daemon ------------------------------------------------------------------------------

    def _daemon_up(self) -> None:
        self._restarting = False
        self._daemon_since = self.world.now
        self.daemon = Daemon(self.machine, self)
        self.machine.daemon = self.daemon
        self.daemon.boot()
        self._make_ready(self.daemon)

    def _make_ready(self, daemon: Daemon) -> None:
        """Tell the daemon `ready`, after killing any scheduler that the last run has left."""
        if daemon is not self.daemon:
            return
        left = [tree for tree in self.machine.trees if tree.started]
        for tree in left:
            tree.kill("it is from the last run")
        if left:
            because = "NEGOTIATOR from the last run cannot be killed"
            daemon.told(OrphanStillRunning(because, has_survived=left[0].hangs))
            left[0].when_gone.append(lambda: self.later(1, self._make_ready, daemon))
        else:
            daemon.told(SupervisorReady(hash_of(self._secret)))

    def daemon_gone(self, daemon: Daemon) -> None:
        """Handle the end of the daemon's socket."""
        if daemon is not self.daemon:
            return
        self.daemon = None
        if self.init.running:
            self.init.kill("its daemon is gone")
            self.later(STOP_FAILED_MS, self._restart_beside, self.init)
        else:
            self._announce_and_restart()

    def _restart_beside(self, tree: Init) -> None:
        """Restart the daemon without a death notice, because the scheduler cannot be killed."""
        if tree is self.init and not tree.gone and self.daemon is None:
            self._restart_daemon()

    def _announce_and_restart(self) -> None:
        if self.term:
            self._announce()
        if self.daemon is None:
            self._restart_daemon()

    def _announce(self) -> None:
        proof = DeathProof(self.term, self.name, self._release(self.term))
        self.world.referees.secret_revealed(proof)
        self.world.counters["notices"] += 1
        for delay in NOTICES_MS:
            self.later(delay, self._notify, proof)

    def _notify(self, proof: DeathProof) -> None:
        for peer in self.machine.peers:
            self.world.network.notify(self.name, peer, proof)

    def _restart_daemon(self) -> None:
        if self._restarting:
            return
        self._restarting = True
        if self.world.now - self._daemon_since > STEADY_MS:
            self._restarts = 0
        backoff = min(BACKOFF_MS << self._restarts, BACKOFF_MAX_MS)
        self._restarts += 1
        start = self.world.dice.randint(*self.world.faults.start_ms)
        self.later(backoff + start, self._daemon_up)

    # -- what the daemon asks for ----------------------------------------------------------------

    def start(self, term: Term, deadline: Millis) -> None:
        if term <= self.released:
            self._tell_over(term, "this term is over")
            return
        if self.machine.cannot_start_init:
            self._tell_ended(term, "the supervisor has no child process to start it")
            return
        self.term = term
        self._stopping = False
        late = self.machine.clock.read(self.world.now) >= deadline
        if late or self.init.killed or self.init.gone or self.init.started:
            self._tell_ended(term, "too late to start it" if late else "the init is gone")
            return
        init, exec_ms = self.init, self.world.faults.exec_ms
        init.term, init.owner, init.latest_asked = term, self.daemon, deadline
        init.later(self.world.dice.randint(*exec_ms), self._exec, init, deadline)

    def _exec(self, init: Init, deadline: Millis) -> None:
        if init.term <= self.released:
            return
        if self.machine.replication.switching:
            self._await_switch(init, deadline)
            return
        if self.machine.clock.read(self.world.now) >= max(deadline, init.deadline):
            self._fail_start(init, "too late to start it")
            return
        if self.machine.replication.lacks_state():
            self._fail_start(init, "the state is gone", lacks_state=True)
            return
        if self.machine.exec_failures:
            self.machine.exec_failures -= 1
            self.machine.note_fault("NEGOTIATOR cannot be executed")
            self._fail_start(init, "exec failed", exec_failed=True)
            return
        self.actions.started()
        init.start(init.term, max(deadline, init.deadline))
        runs = ControlleeChanged(init.term, ControlleeState.RUNNING, pid=init.pid, since=SINCE)
        self._tell(runs)

    def _fail_start(
        self, init: Init, because: str, *, exec_failed: bool = False, lacks_state: bool = False
    ) -> None:
        """End the init after a failed start, because each init serves only one start."""
        init.exec_failed, init.lacks_state = exec_failed, lacks_state
        init.exits(because)

    def _await_switch(self, init: Init, deadline: Millis) -> None:
        """Delay the start for up to LOCK_LIMIT_MS while the state's files are switched."""
        since = self._waits_for_lock.setdefault(init.pid, self.world.now)
        if self.world.now - since > LOCK_LIMIT_MS:
            self._fail_start(init, "the state files are being switched")
        else:
            init.later(LOCK_LOOK_MS, self._exec, init, deadline)

    def extend(self, daemon: Daemon, number: int, deadline: Millis) -> None:
        init = self.init
        if not init.term or init.killed:  # An extend is acknowledged even without a scheduler.
            daemon.acknowledge(number)
            return
        init.latest_asked = max(init.latest_asked, deadline)
        init.later(init.pipe.delay(), self._extended, init, daemon, number, deadline)

    def _extended(self, init: Init, daemon: Daemon, number: int, deadline: Millis) -> None:
        init.hold(deadline)
        self.later(init.answers.delay(), daemon.acknowledge, number)

    def stop(self, term: Term, *, kill: bool) -> None:
        if not self.init.running:
            self._stopped(term)
            return
        self._stopping = True
        init = self.init
        if kill:
            self._kill(init)
            return
        self._tell(ControlleeChanged(term, ControlleeState.STOPPING, because="asked to stop"))
        self._signal(init)

    def end_tree(self, term: Term) -> None:
        """End the scheduler, but not the leadership."""
        if self.init.running and self.init.term == term:
            self._signal(self.init)

    def _signal(self, init: Init) -> None:
        """Send SIGTERM, and SIGKILL after STOP_TIMEOUT_MS."""
        quit_ms = self.machine.quit_length()
        if quit_ms < STOP_TIMEOUT_MS and not init.hung:
            init.later(quit_ms, init.exits, "asked to stop")
        self.later(STOP_TIMEOUT_MS, self._kill, init)

    def _kill(self, init: Init) -> None:
        if not init.killed and not init.gone:
            init.kill("asked to stop")

    def tree_hangs(self, init: Init) -> None:
        """Report after STOP_FAILED_MS that a killed scheduler still hangs in the kernel."""
        self.later(STOP_FAILED_MS, self._stop_failed, init)

    def _stop_failed(self, init: Init) -> None:
        if not init.gone and init is self.init:
            self.world.counters["stop failed"] += 1
            why = "it does not die"
            self._tell(ControlleeChanged(init.term, ControlleeState.STOP_FAILED, because=why))

    def change_term(self, term: Term, to: Term) -> None:
        if self.term == term and term > self.released:
            self.term = to
            self.init.term = to
            if self.init.running:
                self.world.referees.term_changed(self.init)

    # -- what becomes of the tree ----------------------------------------------------------------

    def _tree_gone(self, init: Init) -> None:
        """Handle the end of an init and of all its processes."""
        self.init = self._start_spare_init()
        if not init.term:
            return
        killed = "SIGKILL" if init.started and init.killed else ""
        if self.daemon is None or init.owner is not self.daemon:
            self._announce_and_restart()
        elif self._stopping:
            self._stopped(init.term, killed)
        elif init.term > self.released:
            over = ControlleeChanged(init.term, STOPPED, because=init.ended_by, killed=killed)
            failed, lacks = init.exec_failed, init.lacks_state
            self._tell(replace(over, exec_failed=failed, lacks_state=lacks))
        if self.machine.cannot_start_init and self.daemon is not None:
            self.daemon.told(OrphanStillRunning("tree.json: Read-only file system"))

    def _start_spare_init(self) -> Init:
        """Start an init in advance, for the next scheduler."""
        init = Init(self)
        self.machine.trees.append(init)
        init.when_gone.append(lambda: self.run(self._tree_gone, init))
        return init

    def _stopped(self, term: Term, killed: str = "") -> None:
        self._stopping = False
        if term <= self.released:
            self._tell_over(term, "stopped before")
            return
        secret = self._release(term)
        self.world.referees.secret_revealed(DeathProof(term, self.name, secret))
        self._tell_over(term, "asked to stop", killed)

    def _release(self, term: Term) -> str:
        """End this leadership for good, and return its secret."""
        self.released = max(term, self.released)
        self.term = NO_TERM
        self._last_secret = self._secret
        self._new_secret()
        return self._last_secret

    def _new_secret(self) -> None:
        self._serial += 1
        words = f"{self.world.seed} {self.name} {self.machine.lives} {self._serial}"
        self._secret = hashlib.sha256(words.encode()).hexdigest()

    def _tell_over(self, term: Term, because: str, killed: str = "") -> None:
        """Report that a requested stop is done, and reveal the leadership's secret."""
        over = ControlleeChanged(term, STOPPED, because=because, asked=True, killed=killed)
        hashes = replace(over, secret=self._last_secret, next_secret_hash=hash_of(self._secret))
        self._tell(hashes)

    def _tell_ended(self, term: Term, because: str) -> None:
        self._tell(ControlleeChanged(term, STOPPED, because=because))

    def _tell(self, changed: ControlleeChanged) -> None:
        if self.daemon is not None:
            self.daemon.told(changed)
