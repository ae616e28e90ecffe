"""One simulated HAD process: the real core, and a handler that carries out its effects.

1. The core sees only its machine's clock and the events that reach its process.
2. The daemon regards its supervisor or init as frozen if a start or an extend is not acknowledged
   in time, or if the scheduler still runs SLACK_MS after its deadline. The daemon then kills the
   init, waits for its end, and reports the scheduler as stopped, unless the supervisor has reported
   that first. See docs/developer/supervision.md.
"""

from typing import TYPE_CHECKING

from hadelect.core.effects import (
    Answer,
    Cancel,
    ChangeTerm,
    Emit,
    EndLeadership,
    EndRun,
    Extend,
    Persist,
    Quit,
    Run,
    Send,
    SendDatagram,
    Start,
    carry_out,
)
from hadelect.core.events import (
    ControlleeChanged,
    Event,
    HandshakeFailed,
    OrphanStillRunning,
    PeerRefused,
    Persisted,
    PersistFailed,
    Received,
    Reloaded,
    SupervisorReady,
    Tick,
)
from hadelect.core.membership import twins
from hadelect.core.membership.pool_config import rules_in_force
from hadelect.core.messages import Hello, PreVoteReply, Refused, Resign
from hadelect.core.queries.misfits import role_to_tell
from hadelect.core.state import State
from hadelect.core.texts import sentences
from hadelect.core.vocabulary import (
    LOCK,
    OF_STATE,
    PLANNED,
    ActionKind,
    ControlleeState,
    Millis,
    Name,
    Role,
    Rules,
    Term,
)
from hadelect.had.telemetry.run_evidence import RunEvidence
from tests.simulator.referees.causes import PRIMARY_WAITS
from tests.simulator.referees.chronicle import Period, end_period
from tests.simulator.world.counting import count_change, count_start
from tests.simulator.world.file_server import LockClient
from tests.simulator.world.process import Pipe, Sleeper

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.simulator.world.init import Init
    from tests.simulator.world.machine import SimulatedMachine
    from tests.simulator.world.supervisor import Supervisor

SLACK_MS = 50  # The init kills at the deadline. The daemon checks this much later.


class Daemon(Sleeper):
    """Implements `core.effects.EffectHandler`."""

    def __init__(self, machine: SimulatedMachine, supervisor: Supervisor) -> None:
        super().__init__(machine)
        self.name = machine.name
        # From this member's configuration file. `rules` has the agreed ones.
        self.own = machine.rules
        self.supervisor = supervisor
        self.state: State
        self.booted_at = 0  # True time.
        self._step = self.world.core.step
        self._wake_at = self.world.core.wake_at
        self._to_supervisor = Pipe(self.world)
        self._from_supervisor = Pipe(self.world)
        self._init: Init | None = None
        self._strangers: dict[Name, str] = {}  # Why each non-member was last refused.
        self._asked = 0  # The number of the last start or extend.
        self._acked = 0  # The highest such number that was acknowledged.
        self._deadline = Millis(0)  # The latest deadline that this daemon has asked for.
        self._guards = False  # A check of the deadline is scheduled.
        self._follows_steps = False  # Whether to tell the replication of every step.
        self._term = Term(0)  # The last term that the supervisor was told.
        self._killed: tuple[Term, ...] = ()  # The terms of the init that we killed.
        self._lock = LockClient(self)
        self._ending: Init | None = None  # The killed init, until its end is verified.
        self._started: Init | None = None  # The init of the last start.
        self._has_run = False  # The supervisor has confirmed that start.
        self._killed_at = 0  # As in had/supervision/client.py.
        self._evidence = RunEvidence(lambda: self.rules, lambda: self._killed_at, self._write)

    @property
    def rules(self) -> Rules:
        return rules_in_force(self.own, self.state)

    # -- events in -------------------------------------------------------------------------------

    def boot(self) -> None:
        self.booted_at = self.world.now
        found, same_boot = self.machine.disk.found()
        decision = self.world.core.boot(self.own, found, same_boot, self.now())
        self.state = decision.state
        count_start(self.world.counters, self.state, found, same_boot=same_boot)
        carry_out(decision.effects, self)
        self.machine.peers = self.rules.peers
        self.world.network.dial_all(self.name)
        self.machine.replication.connect(self)
        self._follows_steps = self.machine.replication.follows_steps
        self.world.referees.topology_changed()
        self.arm()

    def feed(self, event: Event, arrived_at: int = 0) -> None:
        """Run one step of the core. A message may have waited since `arrived_at`."""
        world = self.world
        before = self.state
        if world.now >= world.chronicle.next_moment:
            world.chronicle.note_moment(world)
        if type(event) is ControlleeChanged:
            self._note_kill(event)
        if world.replicas is not None and type(event) is Received:
            evidence = world.replicas.referees.evidence
            evidence.delivered(self, event.sender, event.message, arrived_at or world.now)
        decision = self._step(self.own, before, event, self.now())
        state = self.state = decision.state
        if type(event) is Reloaded:
            self.own = event.rules
        world.steps += 1
        if decision.effects:
            carry_out(decision.effects, self)
        if (
            state.leading
            or before.leading
            or before.controllee.state is not ControlleeState.STOPPED
        ):
            self._evidence.stepped(before, state)
        if state.role is not before.role:
            end_period(world.chronicle.leaderships, self.name, world.now)
            if state.role is Role.LEADER:
                world.chronicle.leaderships.append(Period(self.name, world.now))
        if len(state.peers) != len(before.peers) or state.record.config != before.record.config:
            self._know_peers(before)
        if state.role is not before.role or state.term != before.term:
            world.referees.role_changed(self, before)
        if self._follows_steps:
            self.machine.replication.stepped(self)
        if (
            state.fitness is not before.fitness and before.fitness.until and not state.fitness.until
        ) or (before.role is Role.PRE and state.role is not Role.PRE):
            self._fit_again()
        if state.primary.waits_until > before.primary.waits_until:
            world.referees.causes.note(PRIMARY_WAITS, state.primary.waits_until - self.now())
        if self.alive:
            self.arm()

    def end(self) -> None:
        super().end()
        end_period(self.world.chronicle.leaderships, self.name, self.world.now)

    def _note_kill(self, event: ControlleeChanged) -> None:
        init = self._started
        if event.state is ControlleeState.RUNNING:
            self._has_run = True
        elif event.state is ControlleeState.STOPPED and self._has_run and init and init.gone:
            self._killed_at = self._killed_at or self.machine.clock.read(init.period.end)

    def _write(self, effect: Emit) -> None:
        self.world.chronicle.lines.append((self.world.now, self.name, effect))

    def _know_peers(self, before: State) -> None:
        known = [peer.name for peer in before.peers]
        rules, machine = self.rules, self.machine
        machine.peers = rules.peers
        machine.widest_margin_ms = max(machine.widest_margin_ms, rules.margin_ms)
        self.world.referees.rules_changed(rules)
        for peer in self.state.peers:
            if peer.name not in known and peer.name in self.world.machines:
                self.world.network.dial_at_once(self.name, peer.name)
        for name in known:
            if name not in rules.peers and name in self.world.machines:
                self.later(rules.lease_ms, self._leave, name)
        for name, _ in rules.machines:
            self.world.network.drop_if_uncounted(self, name)

    def _leave(self, name: Name) -> None:
        """Close the stream to a former peer, as a real daemon does after a lease of silence."""
        if name not in self.rules.peers:
            self.world.network.leave(self.name, name)

    def _fit_again(self) -> None:
        """Note a cause if this member is the primary, which returns after a cooldown or a hang."""
        if self.rules.primary == self.name:
            self.world.referees.causes.note(f"{self.name} is fit again")

    def next_wake_time(self) -> Millis:
        return self._wake_at(self.own, self.state)

    def woken(self, due: Millis) -> None:
        self.feed(Tick(due))

    def told(self, event: Event) -> None:
        """Deliver an event from the supervisor, in order."""
        self.later(self._from_supervisor.delay(), self._heard, event)

    def _heard(self, event: Event) -> None:
        if isinstance(event, ControlleeChanged):
            self._acked = self._asked if event.state is ControlleeState.RUNNING else self._acked
            is_verified = event.term in self._killed and self._ending is None
            if event.state is ControlleeState.STOP_FAILED and is_verified:
                return  # This report is older than our own verification of the end.
            if event.state is ControlleeState.STOPPED:
                self._init = None
                if event.term in self._killed:
                    self._heard_of_killed(event)
                    return
        self.feed(event)

    def _heard_of_killed(self, over: ControlleeChanged) -> None:
        """Pass on the supervisor's report that the killed init has ended.

        If the core already knows of the end, it gets only the hash of the next secret.
        """
        if over.next_secret_hash:
            doubted, self._ending = self._ending is None, None
            self.feed(SupervisorReady(over.next_secret_hash) if doubted else over)

    def hello(self) -> Hello:
        life = f"{self.name}/{self.own.machine}/{self.machine.lives}"
        role, config = role_to_tell(self.state), self.state.record.config
        return Hello(self.own.identity, "sim", life, role, config, machine=self.own.machine)

    def objection(self, name: Name, hello: Hello) -> str:
        """Return why that peer is refused, or "" if it is accepted."""
        if because := sentences.misfit(self.hello(), hello):
            return because
        rules = self.rules
        if name not in rules.peers:
            return sentences.stranger(name)
        return twins.objection(rules, name, hello) or twins.objection(
            rules, self.name, self.hello()
        )

    def meet(self, name: Name, hello: Hello, because: str) -> None:
        """Handle the Hello of a refused connection. `because` is empty if the peer refused it."""
        if not because:
            self.run(self.feed, Received(name, hello))
            return
        if name not in self.rules.peers:
            self.run(self.feed, PeerRefused(name, "", hello))
            if self._strangers.get(name) == because or name in self.rules.peers:
                return
            self._strangers[name] = because
        is_twin = because == twins.objection(self.rules, name, hello)
        self.run(self.feed, PeerRefused(name, because, hello, is_twin=is_twin))

    def cannot_verify(self, name: Name) -> None:
        """Handle a peer with another certificate authority. Only a new member reports it."""
        if self.state.record.config is None:
            self.run(self.feed, HandshakeFailed(name, "a hadelect of another authority answers"))

    # -- the supervisor's client -----------------------------------------------------------------

    def _command(self, work: Callable[[], None]) -> None:
        """Send a request to the supervisor, which drops it if this daemon has died by then."""
        delay = self._to_supervisor.delay()
        self.supervisor.later(delay, lambda: work() if self.alive else None)

    def _expect_answer(self, deadline: Millis) -> int:
        self._asked += 1
        self._deadline = max(self._deadline, deadline)
        self._guard()
        rules = self.rules
        before_deadline = rules.lease_ms - rules.margin_ms - rules.heartbeat_ms
        patience = max(rules.margin_ms // 2, rules.lease_ms // 4, min(250, before_deadline))
        self.later(patience, self._unanswered, self._asked)
        return self._asked

    def acknowledge(self, number: int) -> None:
        """Deliver the supervisor's acknowledgement of the Extend with this number."""
        self.later(self._from_supervisor.delay(), self._acknowledged, number)

    def _acknowledged(self, number: int) -> None:
        self._acked = max(self._acked, number)

    def _unanswered(self, number: int) -> None:
        """Check for the answer a moment later, so that the daemon first reads its queue."""
        self.later(1, self._judge, number)

    def _judge(self, number: int) -> None:
        if self._acked < number and self._init is not None:
            self._kill_init(self._init)

    def _slack_ms(self) -> int:
        return min(SLACK_MS, self.rules.lease_ms // 10)

    def _guard(self) -> None:
        """Schedule a check that the init has killed the scheduler at the deadline."""
        if not self._guards and self._init is not None:
            self._guards = True
            at = self.machine.clock.when(self._deadline + self._slack_ms())
            self.world.at(max(at, self.world.now), self.run, self._look_at_deadline)

    def _look_at_deadline(self) -> None:
        """Check the deadline a moment later, so that the daemon first reads queued answers."""
        self.later(1, self._judge_deadline)

    def _judge_deadline(self) -> None:
        self._guards = False
        if self._init is not None and self.now() - self._deadline > self._slack_ms():
            self._kill_init(self._init)
        else:
            self._guard()

    def _kill_init(self, init: Init) -> None:
        self._init = None
        if not init.term:  # The request to start has not reached the init.
            init.term, init.owner = self.state.term, self
        term = init.term
        # The supervisor may not have read yet that the term was raised.
        self._killed, self._ending = (term, max(term, self._term)), init
        self.world.counters["inits killed by the daemon"] += 1
        self._command(lambda: self.supervisor.stop(term, kill=True))
        if init.gone:
            self._verified(init)
        else:
            init.when_gone.append(lambda: self.run(self._verified, init))
            init.kill("supervisor or init does not answer")

    def _verified(self, init: Init) -> None:
        if self._ending is not init:
            return  # The supervisor has reported the end already.
        self._ending = None
        why, term = "supervisor or init did not answer; its tree is verified dead", self._killed[-1]
        self.feed(ControlleeChanged(term, ControlleeState.STOPPED, because=why, asked=True))
        self.feed(OrphanStillRunning("the supervisor does not answer"))

    # -- effects out -----------------------------------------------------------------------------

    def send(self, effect: Send) -> None:
        if self.world.verbose:
            self.world.say_verbose(self.name, sentences.line(effect))
        message = effect.message
        if type(message) is Resign:
            self.world.referees.secret_revealed(message.proof)
        elif isinstance(message, (PreVoteReply, Refused)) and message.refusal:
            self.world.counters[f"refused: {message.refusal.value}"] += 1
        if effect.to == LOCK:
            self._lock.send(message)
        elif self.world.network.twin is None or self.world.network.is_end(self, effect.to):
            self.world.network.send(self.name, effect.to, message)

    def send_datagram(self, effect: SendDatagram) -> None:
        self.world.network.send_datagram(self.name, effect.to, effect.message)

    def persist(self, effect: Persist) -> None:
        self.machine.disk.write(self, effect)

    def written(self, effect: Persist, failure: str) -> None:
        """Handle the result of a write to the disk."""
        if failure:
            self.world.counters["writes that failed"] += 1
            self.feed(PersistFailed(effect.record.serial, failure))
            return
        carry_out(effect.then, self)
        self.feed(Persisted(effect.record.serial))

    def start(self, effect: Start) -> None:
        self.world.referees.start_ordered(self)
        self._init = self._started = self.supervisor.init
        self._term, self._has_run, self._killed_at = effect.term, False, 0
        self.machine.replication.start_asked(self, effect.term)
        self._expect_answer(effect.deadline)
        demands = ActionKind.PRE_START in self.rules.actions
        self._command(lambda: self.supervisor.actions.demand(demands))
        self._command(lambda: self.supervisor.start(effect.term, effect.deadline))

    def extend(self, effect: Extend) -> None:
        number = self._expect_answer(effect.deadline)
        self._command(lambda: self.supervisor.extend(self, number, effect.deadline))

    def stop(self, effect: EndLeadership) -> None:
        verb = "kills" if effect.kill else "stops"
        self.world.say(self.name, f"{verb} NEGOTIATOR of term {effect.term}")
        self._command(lambda: self.supervisor.stop(effect.term, kill=effect.kill))

    def change_term(self, effect: ChangeTerm) -> None:
        self.world.counters["terms taken without touching the scheduler"] += 1
        self.world.say(self.name, f"NEGOTIATOR of term {effect.term} goes on as {effect.to}")
        self.machine.replication.term_raised(effect.term, effect.to)
        self._term = effect.to
        if effect.term in self._killed:
            self._killed += (effect.to,)
        self._command(lambda: self.supervisor.change_term(effect.term, effect.to))

    def end_tree(self, effect: EndRun) -> None:
        self.world.say(self.name, f"ends NEGOTIATOR of term {effect.term}: {effect.because}")
        self._command(lambda: self.supervisor.end_tree(effect.term))

    def run_action(self, effect: Run) -> None:
        if effect.action in OF_STATE:
            self.machine.replication.run(self, effect)
        elif effect.action in self.rules.actions:
            self._command(lambda: self.supervisor.actions.run(self, effect))
        else:
            self._command(lambda: self.supervisor.actions.nothing_to_do(self, effect))

    def cancel(self, effect: Cancel) -> None:
        self.machine.replication.cancel(effect.id)
        self._command(lambda: self.supervisor.actions.cancel(self, effect.id))

    def emit(self, effect: Emit) -> None:
        self._write(effect)
        if effect.cause is not None:
            count_change(self.world.counters, effect, effect.cause)
            if effect.was is Role.LEADER and effect.cause in PLANNED:
                self.machine.replication.left_as_planned(effect.term)
        self.world.say(self.name, sentences.change(effect))

    def answer(self, effect: Answer) -> None:
        self.world.answers[effect.id] = effect
        verdict = "" if effect.unknown else "yes: " if effect.ok else "refused: "
        self.world.say(self.name, f"answers command {effect.id}: {verdict}{effect.text}")

    def quit(self, effect: Quit) -> None:
        self.machine.daemon_quits(effect.code)
