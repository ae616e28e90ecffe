"""One running member: builds its parts, starts them and stops them in order.

This file never touches the process itself (signals and exit codes belong to daemon.py), so
that several members can live in one process, as they do in tests.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import grpc
from grpc_health.v1 import health_pb2_grpc
from grpc_health.v1.health import aio as health_aio
from grpc_health.v1.health_pb2 import HealthCheckResponse

from hadelect import __version__
from hadelect.config.errors import is_about, printable
from hadelect.config.model import Config
from hadelect.config.schema import Change
from hadelect.core import member
from hadelect.core.effects import Emit
from hadelect.core.events import ActionFinished, Event, MakeWay, Reloaded
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import Controllee, Hello, Message
from hadelect.core.queries import reaches, role_to_tell
from hadelect.core.state import Decision, State
from hadelect.core.texts.explain import explain
from hadelect.core.texts.sentences import change, explained, happening, line, stranger, unfenced
from hadelect.core.vocabulary import LOCK, Arbitration, ControlleeState, Name, Role, Rules
from hadelect.pb.control_pb2 import CommandReply, HandoverRequest, StatusReply, TaggedWarning
from hadelect.pb.control_pb2_grpc import ControlServicer, add_ControlServicer_to_server
from hadelect.pb.election_pb2 import OperateRequest
from hadelect.runtime import driver
from hadelect.runtime.activation import Activator
from hadelect.runtime.admin.commands import CommandDeps, Commands
from hadelect.runtime.admin.control_service import ControlService
from hadelect.runtime.admin.drill import Drill, DrillDeps
from hadelect.runtime.admin.health import judge_pool
from hadelect.runtime.admin.http import HttpServer, HttpView, WebView, served
from hadelect.runtime.admin.restore import Restorer
from hadelect.runtime.admin.status import (
    Facts,
    explain_dict,
    explain_reply,
    file_warning,
    line_of,
    outdated_program,
    own_file_difference,
    page,
    status_dict,
    status_of,
)
from hadelect.runtime.admin.timeline import PoolHistory
from hadelect.runtime.admin.watchers import Watchers
from hadelect.runtime.clock import wall_clock
from hadelect.runtime.driver import Driver, Observer, Pulse, SupervisorPort, World
from hadelect.runtime.foreign import ForeignWatch, LeadsBeside
from hadelect.runtime.lock_file import lock_port
from hadelect.runtime.membership import file_of, own_rules, unlike
from hadelect.runtime.memory import Voters
from hadelect.runtime.net import ports, tls
from hadelect.runtime.net.knock import ELECTION
from hadelect.runtime.net.peers import Peers
from hadelect.runtime.net.ports import Datagrams, PortError, add_socket
from hadelect.runtime.net.session import LocalMember
from hadelect.runtime.net.transport import (
    AddressBook,
    Lookup,
    Resolver,
    lookup,
    server_options,
    strict_server,
)
from hadelect.runtime.net.wire import Wire
from hadelect.runtime.readiness import Readiness, keep_asking
from hadelect.runtime.reload import Found, Outcome, Reloader, differences, with_agreed_lists
from hadelect.runtime.replication_client import client_of
from hadelect.runtime.service.watch import ServiceWatch, WatchDeps
from hadelect.runtime.service_address import Keeper, KeeperDeps
from hadelect.runtime.stand_in import StandIn
from hadelect.runtime.startup_checks import Prepared
from hadelect.runtime.telemetry import history
from hadelect.runtime.telemetry.advertising import Advertising
from hadelect.runtime.telemetry.history import History, HistoryReader, entry_for
from hadelect.runtime.telemetry.log import Log
from hadelect.runtime.telemetry.metrics import Metrics
from hadelect.runtime.telemetry.recorder import recorder_of
from hadelect.runtime.threads import in_a_daemon_thread, in_a_thread
from hadelect.schedulers.table import service_of
from hadelect.supervisor.linux import Notifier, set_timer_slack
from hadelect.supervisor.packets import Body

DISK_SECONDS = 3.0  # A write that takes longer counts as failed until it returns.
FAREWELL_SECONDS = 0.5  # For the streams to send their last messages.


def same_run(one: Controllee, other: Controllee) -> bool:
    """Whether both are one run of the scheduler, which still goes on."""
    runs = other.state is ControlleeState.RUNNING
    return runs and (one.pid, one.since) == (other.pid, other.since)


class SupervisorLink(SupervisorPort, Protocol):
    fence_kind: str
    prelude: tuple[str, ...]
    has_exited_cleanly: bool

    def set_peers(self, addresses: Iterable[tuple[str, int]]) -> None: ...
    def adjust(self, config: Config, program: Body | None) -> None: ...


@frozen_struct
class MemberDeps:
    """Dependencies that the process passes to its member."""

    crashed: Callable[[], None]
    systemd: Notifier
    core: driver.Core = member
    look: Lookup = lookup
    # Reads the configuration again; may raise ConfigError.
    read: Callable[[], Config] | None = None
    stand_in: tuple[str, ...] = ()  # The command of a replication daemon for the last copy.


class Member:
    """Must be created inside a running loop."""

    def __init__(self, prepared: Prepared, around: MemberDeps) -> None:
        self._prepared = prepared
        self._systemd = around.systemd
        self.log = prepared.log
        self.metrics = Metrics()
        if prepared.tls is not None:
            self.metrics.certificate.set(prepared.tls.expires_at)
        rules = self.rules = prepared.rules
        self.alone = not rules.others
        self.recorder = recorder_of(prepared.config)
        own = own_rules(prepared.config, prepared.store.found.record, prepared.membership.voters)
        self.driver = Driver(own, around.core, around.crashed)
        self._readiness = Readiness(self.hear)
        self._supervisor: SupervisorLink | None = None
        config = self.config = prepared.config
        self._service = self._new_service_watch()
        self._reloads = Reloader(self, around.read or (lambda: prepared.config))
        self._config_changed = asyncio.Event()
        self._runs_with = (Controllee(), self.config)  # A scheduler, and what it was started with.
        self._refused_reload = ""  # Why the last reload was refused; "" = it was not.
        self.wire = wire = Wire(rules.me, rules.identity, prepared.config.digest)
        life, copies = secrets.token_hex(8), prepared.config.replication
        at = copies.me.name if copies else ""
        self._hello = Hello(rules.identity, __version__, life, replication=at, machine=own.machine)
        addresses = prepared.membership.addresses
        self.book = AddressBook(addresses, Resolver(around.look), self._addresses_changed)
        self.peers = Peers(
            LocalMember(
                rules,
                wire,
                self._our_hello,
                config.connection_timeout,
                prepared.tls,
                self.metrics,
                self.book,
                self,
            )
        )
        self.datagrams = Datagrams(rules, self.book, self, self.metrics)
        self._file_warnings = config.warnings
        self._facts = Facts(rules, __version__, config.digest, file_of(config))
        self.watchers = Watchers(rules, self.status)
        self._drill = self._new_drill()
        self._restorer = Restorer(
            self.driver, config, self._readiness.teller(unable=True), self._command_timeout
        )
        self._activator = Activator(self.driver, config.state_dir, prepared.activation)
        deps = CommandDeps(
            self.driver,
            wire,
            self.book,
            prepared.tls,
            self.status,
            self._command_timeout,
            self._reloads.reload,
            self._drill.step,
            self._restorer,
            self._activator,
            self._service,
        )
        self._commands = commands = Commands(deps)
        store = prepared.store
        self._lock = lock_port(config, store.found.record if store.current else None, self.hear)
        self._history_reader = HistoryReader(config.state_dir / history.FILE)
        control = ControlService(
            commands, self.watchers, self._history_reader, self._reloads.reload
        )
        self._pool_history = PoolHistory(deps, self._history_reader)
        self._server = Server(self.peers, commands, control, self.metrics)
        self._http: HttpServer | None = None
        self._stand_in = StandIn(around.stand_in, self.log.info) if around.stand_in else None
        self._replication = client_of(config, self.driver, self.metrics.replicas, self._stand_in)
        self._ad = Advertising(lambda: (self.config, self.rules), self.log.warning)
        self._tasks: set[asyncio.Task[Any]] = set()
        self._foreign = ForeignWatch(lambda: self.config, self.hear)
        self._address = self._new_address_keeper()
        interval = min(driver.SECONDS, around.systemd.watchdog_seconds or driver.SECONDS)
        self._pulse = Pulse(self._on_pulse, interval, self.log.warning)

    def hear(self, event: Event) -> None:
        actions = self._service.actions if self._service else None
        if not (actions and isinstance(event, ActionFinished) and actions.takes(event)):
            self.driver.hear(event)

    def _new_service_watch(self) -> ServiceWatch | None:
        service = service_of(lambda: self.config)
        if service is None:
            return None
        deps = WatchDeps(
            self.driver, lambda: self.config, self._readiness.grader(), self.log.warning
        )
        return ServiceWatch(service, deps)

    def _new_drill(self) -> Drill:
        async def hand_over(request: HandoverRequest) -> CommandReply:
            return await self._commands.handover(request)

        deps = DrillDeps(
            self.driver,
            config=lambda: self.config,
            proofs=self._prepared.proofs,
            unready=self._readiness.teller(),
            address_trouble=lambda: self._address.trouble if self._address else "",
            hand_over=hand_over,
        )
        return Drill(deps)

    def _new_address_keeper(self) -> Keeper | None:
        address = self.config.service_address
        if address is None or self.config.witness:
            return None
        unready = self._readiness.teller(unable=True)
        deps = KeeperDeps(self.driver, unready, self._make_way, self.log.warning)
        return Keeper(self.config, deps)

    # --- start and stop ------------------------------------------------------------------------

    async def start(self) -> None:
        """Open the ports and start the servers. Raises PortError, with all ports that failed."""
        prepared = self._prepared
        config = prepared.config
        problems = []
        try:
            ports.add_port(self._server.grpc, prepared.place, prepared.tls)
            ports.add_socket(self._server.grpc, config.control_socket)
        except PortError as error:
            problems.append(str(error))
        try:
            self._serve_http()
        except PortError as error:
            problems.append(str(error))
        if problems:
            raise PortError("\n".join(problems))
        await self.datagrams.listen(prepared.udp)
        await self._server.start()

    def boot(self, supervisor: SupervisorLink) -> None:
        """Take part in the election: from here on the core decides."""
        self._supervisor = supervisor
        self._addresses_changed()
        store = self._prepared.store
        readers = EventReaders(self.log, self._prepared.history, self.metrics, self._systemd)
        self._events = events = EventLog(self.rules, readers, self._took_part)
        beside = self._replication
        alarm = LeadsBeside(self.peers.rivals, self.log.warning)
        some = (self.recorder, events, self.watchers, self._pulse, self._ad, alarm, beside)
        watching = tuple(
            one for one in (*some, self._address, self._drill, self._service) if one is not None
        )
        actions = self._service.attach(supervisor) if self._service else None
        world = World(self, self.datagrams, store, supervisor, watching, beside, actions)
        self.driver.follow = self._follow
        self.driver.boot(world, store.found.record, same_boot=store.current)
        self._activator.tell_core()
        self._tell_of_file()
        if differs := self._file_differs():
            self.note(differs, warning=True)

    async def run(self) -> int:
        """Run until the core quits; return its exit code. Raises the error of a failed part."""
        beside = self._replication
        ending = tls.watch_expiry(self._prepared.tls, self.log.warning)
        others = (ending, beside.keep()) if beside else (ending,)
        self._pulse.beat()
        socket = self._server.keep_socket(self.config.control_socket, self.log.warning)
        hold = self._commands.end_hold_in_time()
        lasting_parts = (self.peers.run(), self.book.keep(), self._log_status(), socket, hold)
        for part in (*lasting_parts, self._restorer.watch(), *others):
            self._task(part)
        if self.rules.me in self.rules.identity.members:  # A witness never leads.
            self._task(self._ad.keep())
            config, state = lambda: self.config, lambda: self.driver.state
            self._task(keep_asking(config, state, self._readiness.teller(), self._make_way))
        if self._address is not None:
            self._task(self._address.keep())
        if self._service is not None:
            self._task(self._service.keep())
        lasting = set(self._tasks)
        while not self.driver.ended.done():
            waited = {self.driver.ended, *lasting}
            done, _ = await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
            for task in done & lasting:
                task.result()  # Raises the error of that part.
                lasting.discard(task)
        return self.driver.ended.result()

    async def stop(self) -> None:
        """Send the last messages, write what is queued, close ports and files."""
        await self.peers.close()
        if self._lock is not None:  # It gives the lock back.
            lock = self._lock
            await in_a_thread(lambda: lock.close(FAREWELL_SECONDS))
        self._pulse.stop()
        self._drill.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(self._server.stop(FAREWELL_SECONDS), self._ad.withdraw())
        self.datagrams.close()
        if self._stand_in is not None:
            await self._stand_in.close()
        self._history_reader.close()
        if self._http is not None:
            await in_a_thread(self._http.close)
        await in_a_thread(lambda: self._prepared.store.close(DISK_SECONDS))
        self._prepared.history.close()
        if self.recorder is not None:
            await in_a_thread(self.recorder.close)
        self.log.close()

    # --- parts that run until the end ----------------------------------------------------------

    def _on_pulse(self) -> None:
        """Called at every pulse: systemd's time limits, silent streams, a disk that hangs."""
        if self._systemd.watchdog_seconds is not None:
            self._systemd.watchdog()
        if self.driver.state.role is Role.PRE or self.driver.state.ending:
            self._systemd.still_busy()
        self.peers.look(max(self.rules.lease_ms, self.driver.state.lease_ms))
        self._foreign.look()
        busy = self._prepared.store.busy_for()
        if busy > max(DISK_SECONDS, self.rules.lease_ms / 1000):
            self.driver.disk_hangs(f"the disk has not answered for {busy:.0f} s")

    async def _make_way(self, to: str, because: str) -> bool:
        answer = await self.driver.ask(
            lambda number: MakeWay(number, Name(to), because), "hadelect"
        )
        return answer.ok

    async def _log_status(self) -> None:
        while True:
            interval = max(1.0, self.config.log.update_interval)
            try:
                async with asyncio.timeout(interval):
                    await self._config_changed.wait()
                self._config_changed.clear()
            except TimeoutError:
                self.log.info(line_of(self.status()))

    def _task(self, part: Any) -> None:
        task = asyncio.get_running_loop().create_task(part)
        self._tasks.add(task)
        # Once a failed task is dropped, asyncio logs its error if nobody awaited it.
        task.add_done_callback(self._tasks.discard)

    # --- for the driver: messages to other members, or to the lock ---

    def send(self, to: Name, message: Message) -> None:
        if to != LOCK:
            self.peers.send(to, message)
        elif self._lock is not None:
            self._lock.send(message)

    def refresh(self, name: Name) -> None:
        self.peers.refresh(name)

    # --- messages between the parts ------------------------------------------------------------

    def last_words(self, text: str) -> None:
        """Before an unclean end: write the log and the flight record, in a second or two."""
        self.note(text, warning=True)
        if self.recorder is not None:
            self.recorder.close()
        self.log.close()

    def note(self, text: str, *, warning: bool = False) -> None:
        (self.log.warning if warning else self.log.info)(text)

    def _our_hello(self) -> Hello:
        if self._supervisor is None:
            return self._hello
        state = self.driver.state
        return replace(self._hello, role=role_to_tell(state), config=state.record.config)

    def _follow(self, rules: Rules) -> None:
        """The pool has agreed on other members or another lease, or the file has changed."""
        former: tuple[Name, ...] = ()
        if rules.identity.arbitration is Arbitration.NONE:
            # Both sides of a split may have removed each other: one must call, so that one ends.
            own = self.driver.own
            former = tuple([name for name in own.others if name not in rules.others])
        self.book.know(rules.others + former)
        self.wire.follow(rules)
        self.peers.follow(rules, former)
        if self.rules.is_voter and not rules.is_voter:
            self.note(stranger(rules.me), warning=True)
        self.rules, self.alone = rules, not rules.others
        self.datagrams.follow(rules)
        self.watchers.rules = self._events.rules = rules
        self._facts = replace(self._facts, rules=rules)
        self._tell_of_file()
        self._addresses_changed()

    def output(self, stream: str, line: str) -> None:
        """Log one line of the scheduler or of the supervisor."""
        name = self.rules.identity.controllee
        self.log.output(stream if stream == "supervisor" else f"{name} {stream}", line)

    def status(self) -> StatusReply:
        """The pool as this member sees it. Any thread may call this."""
        links = [self.peers.link(name) for name in self.rules.others]
        digests = {link.name: link.config_digest for link in links}
        own = (self._not_agreed(), self._refused_reload, tls.ends_soon(self._prepared.tls))
        files = (self.log.trouble, self._prepared.history.trouble)
        warnings: list[str | TaggedWarning] = [
            *self._still_true(self._file_warnings),
            *filter(None, own + files),
            *filter(None, self._address.warnings if self._address else ()),
            *self._for_next_start(),
            *self._prepared.proofs.warnings(self.rules.identity.members),
            *outdated_program(self.rules, self.driver.state.controllee),
        ]
        if self._supervisor is not None and self._supervisor.fence_kind == "subreaper":
            warnings.append(unfenced(self.rules))
        for peer in self.driver.state.peers:
            # A refusal is in the status already, with its reason.
            if not peer.refused_because and peer.name != LOCK:
                warnings += self.peers.link(peer.name).warnings()
        other_files = tuple((link.name, link.file_differs) for link in links)
        facts = replace(self._facts, warnings=tuple(warnings), other_files=other_files)
        reply = status_of(facts, digests, self.driver.state, self.driver.now)
        reply.replication = self._hello.replication
        reply.activation.CopyFrom(self._activator.to_wire(self.driver.state))
        reply.notes.extend(self._service.ledger.notes(time.time()) if self._service else ())
        if address := self.config.service_address:
            reply.service_address = str(address.interface)
        for row in reply.members:
            row.proved_at = self._prepared.proofs.passed.get(row.member, 0)
        return reply

    def _still_true(self, warnings: Iterable[str]) -> list[str]:
        """Without the warning of two voters, if only an outdated file has so few."""
        is_outdated = len(self.rules.voters) > len(self._facts.file.voters)
        return [
            text for text in warnings if not (is_outdated and is_about(text, "HAD_ARBITRATION"))
        ]

    def _file_differs(self) -> str:
        """How the file differs from what is in force, with the remedy; "" = it does not."""
        differs = own_file_difference(self._facts, self.driver.state)
        return self._not_agreed() or (
            differs and file_warning([self.rules.me], differs, self.rules)
        )

    def _not_agreed(self) -> str:
        """The warning of a machine that is on no agreed list; "" = there is none."""
        if not self.rules.is_voter:
            return stranger(self.rules.me)
        if self.driver.state.record.config is not None:
            return ""
        file = self._facts.file
        return unlike(Voters(file.members, file.witnesses), self._prepared.membership.voters)

    def _has_lists_in_force(self) -> bool:
        """Whether the file has them, whatever its lease is."""
        config, file = self.driver.state.record.config, self._facts.file
        now = config.now if config else file
        same = (file.members, file.witnesses) == (now.members, now.witnesses)
        return same and not self._not_agreed()

    def _tell_of_file(self) -> None:
        self.wire.tell_of_file(own_file_difference(self._facts, self.driver.state))

    def _for_next_start(self) -> list[str]:
        """What a reload has changed and the running scheduler was started without."""
        running, config = self._runs_with
        if config is self.config or not same_run(running, self.driver.state.controllee):
            return []
        changes = differences(config, self.config)
        return [str(item) for item in changes if item.change is Change.NEXT_START]

    def _addresses_changed(self) -> None:
        if self._supervisor is not None:
            found = self.book.everywhere()
            self._supervisor.set_peers((endpoint.ip, endpoint.port) for endpoint in found)

    def _command_timeout(self) -> float:
        config = self.config
        return config.controllee.stop_timeout + config.hooks_take + 3 * config.lease + 5

    def _took_part(self) -> None:
        self._task(self._server.health(serving=True))

    # --- reload --------------------------------------------------------------------------------

    def reload(self, operator: str) -> None:
        """Start a reload; it logs its own result."""
        self._task(self._reloads.reload(operator))

    def reloading(self) -> None:
        if self.driver.state.role is not Role.PRE:
            self._systemd.reloading()

    def refuse_reload(self, outcome: Outcome) -> None:
        """Keep the old configuration, because the reload was refused."""
        self.metrics.reload_failed.set(1)
        self._refused_reload = outcome.text
        event = Reloaded(self.driver.own, outcome.text, warning=True)
        self.driver.reloaded(event, outcome.operator)
        self._reloaded_ready()

    def adopt(self, found: Found, outcome: Outcome) -> Outcome:
        """Use the new configuration from here on."""
        prepared, config = self._prepared, found.merged
        voters = prepared.membership.voters
        if found.pair is not None and prepared.tls is not None:
            prepared.tls.renew(found.pair)
        self.log.reopen(found.log, debug=config.log.debug)
        controllee = self.driver.state.controllee
        if not same_run(self._runs_with[0], controllee):
            self._runs_with = (controllee, self.config)
        self.config, own = config, own_rules(config, self.driver.state.record, voters)
        self.wire.reloaded(config.digest)
        self.peers.reloaded(config.connection_timeout)
        waiting = [str(item) for item in outcome.differences if item.change is Change.RESTART]
        self._facts = replace(self._facts, file=file_of(found.config))
        self._tell_of_file()
        kept = self._file_differs()
        if self._has_lists_in_force():  # What differs in the lists is in force already.
            self.config = with_agreed_lists(config, found.config)
            outcome = outcome.with_agreed_lists()
        self._facts = replace(self._facts, config_digest=config.digest)
        self._file_warnings = (*config.warnings, *waiting)
        if self._supervisor is not None:
            self._supervisor.adjust(config, found.program)
        late = bool(waiting or kept or self._for_next_start())
        event = Reloaded(own, outcome.text, warning=late, unchanged=not outcome.differences)
        self.driver.reloaded(event, outcome.operator)
        self.metrics.reload_failed.set(0)
        self._refused_reload = ""
        if prepared.tls is not None:
            self.metrics.certificate.set(prepared.tls.expires_at)
        self._config_changed.set()
        self._reloaded_ready()
        return replace(outcome, warnings=tuple(self._still_true(config.warnings)))

    def _reloaded_ready(self) -> None:
        state = self.driver.state
        if state.role is not Role.PRE:
            self._systemd.ready(f"{state.role.value}, term {state.term}")

    # --- HTTP ----------------------------------------------------------------------------------

    def _serve_http(self) -> None:
        """Raises PortError."""
        view = HttpView(
            leads=self._leads,
            alive=lambda: self._pulse.beats,
            ready=lambda: self.driver.state.role is not Role.PRE,
            status=lambda: status_dict(self.status()),
            page=self._page,
            metrics=self._metrics_text,
            web=WebView(explain=self._explain, timeline=self._pool_history.timeline),
        )
        self._http = served(self._prepared.config, view, self.note)

    @property
    def http_port(self) -> int | None:
        return self._http.port if self._http is not None else None

    def _leads(self) -> bool:
        """Whether this member leads and its scheduler runs. HTTP threads ask it."""
        state = self.driver.state
        led = state.leading if state.controllee.state is ControlleeState.RUNNING else None
        return led is not None and self.driver.now < led.authority_until

    def _page(self) -> str:
        reasons = explain(self.rules, self.driver.state, self.driver.now)
        return page(self.status(), map(explained, reasons))

    def _explain(self) -> dict[str, Any]:
        state, now = self.driver.state, self.driver.now
        return explain_dict(explain_reply(self.rules, state, self.rules.me, now))

    def _metrics_text(self) -> bytes:
        own = self._facts.config_digest
        for name in self.rules.others:
            digest = self.peers.link(name).config_digest
            peer = self.driver.state.peer(name)
            differs = bool(digest) and digest != own and reaches(self.rules, peer, self.driver.now)
            self.metrics.mismatch.labels(name).set(bool(peer.refused_because) or differs)
        self.metrics.pool_status.set(judge_pool(self.status()).code)
        self.metrics.proved.clear()
        for name in self.rules.identity.members:
            self.metrics.proved.labels(name).set(self._prepared.proofs.passed.get(name, 0))
        dropped = self.metrics.lines_dropped
        dropped.labels("log").set(self.log.dropped)
        dropped.labels("history").set(self._prepared.history.dropped)
        dropped.labels("flight").set(self.recorder.dropped if self.recorder else 0)
        return self.metrics.text(self.rules, self.driver.state, self.driver.now)


# --- Its reports of every change: to the log, the history, the metrics and systemd ---
#
# Only changes are reported, after they have happened, and nothing here delays the event loop.


@frozen_struct
class EventReaders:
    log: Log
    history: History
    metrics: Metrics
    systemd: Notifier


class EventLog(Observer):
    def __init__(self, rules: Rules, readers: EventReaders, took_part: Callable[[], None]) -> None:
        """`took_part` is called once, when the member leaves PRE."""
        self.rules = rules
        self._readers = readers
        readers.history.tell(readers.log.warning)
        self._took_part = took_part

    def decided(self, event: Event, decision: Decision) -> None:
        """With HAD_DEBUG = D_FULLDEBUG, log every event and every decision."""
        log = self._readers.log
        if log.debugs:  # Emit is in the log already.
            done = [line(effect) for effect in decision.effects if type(effect) is not Emit]
            log.debug("; ".join((happening(event), *done)))

    def emit(self, effect: Emit, operator: str) -> None:
        sentence = change(effect)
        entry = entry_for(effect, wall_clock(), self.rules.me, printable(operator[:100]))
        write = self._readers.log.warning if effect.warning else self._readers.log.info
        write(
            sentence,
            **{key: entry[key] for key in ("role", "term", "event")},
            cause=entry["cause"] or "",
        )
        self._readers.history.append(entry)
        self._readers.metrics.count_event(effect)
        if effect.was is not effect.role:
            # systemd takes a second line as a command.
            self._readers.systemd.status(printable(sentence))

    def stepped(self, old: State, new: State) -> None:
        self._readers.metrics.stepped(old, new)
        if old.role is Role.PRE and new.role is not Role.PRE:
            self._readers.systemd.ready(f"{new.role.value}, taking part")
            self._took_part()

    def late(self, seconds: float) -> None:
        self._readers.metrics.lag(seconds)


# --- Its gRPC server: Election for members, Control for operators, the standard health service ---
#
# There is one server with two entrances, the HAD_LIST port and the Unix socket. Each method
# checks through which one a call came: members must use TCP, commands must use the socket.
# Calls of unknown methods are counted and dropped (transport.py).

# gRPC starts its threads with its first server. After each message they look for more work ten
# times. Timers that slip by 250 ms would save another seventh of the CPU at rest. But on a busy
# machine about one message in some thousand is only seen at such a look.
IDLE_SLIP_MS = 50
SOCKET_CHECK_SECONDS = 2.0  # Between two looks at the Unix socket.
SERVICES = ("", ELECTION, "hadelect.v1.Control")


class Server:
    """The server without its ports; runtime/net/ports.py adds them."""

    def __init__(
        self, peers: Peers, commands: Commands, control: ControlServicer, metrics: Metrics
    ) -> None:
        self._peers = peers
        self._commands = commands
        self._control = control
        self._metrics = metrics
        self._health = health_aio.HealthServicer()
        set_timer_slack(IDLE_SLIP_MS)
        self.grpc = self._build()
        set_timer_slack(0)
        self._second: grpc.aio.Server | None = None  # Only for a Unix socket that was deleted.

    def _build(self) -> grpc.aio.Server:
        refused = self._metrics.message
        server = strict_server(server_options(), lambda: refused("unknown", "in", "refused"))
        # Connect takes bytes, so that this member refuses and counts whatever is not an envelope.
        calls = {
            "Connect": grpc.stream_stream_rpc_method_handler(self._peers.accept),
            "Operate": grpc.unary_unary_rpc_method_handler(
                self._commands.operate,
                request_deserializer=OperateRequest.FromString,
                response_serializer=CommandReply.SerializeToString,
            ),
        }
        server.add_registered_method_handlers(ELECTION, calls)
        add_ControlServicer_to_server(self._control, server)
        health_pb2_grpc.add_HealthServicer_to_server(self._health, server)
        return server

    async def start(self) -> None:
        await self.health(serving=False)
        await self.grpc.start()

    async def keep_socket(self, path: Path, note: Callable[[str], None]) -> None:
        """Until cancelled: if the Unix socket was deleted, make it again. A disk that hangs stops
        this task only.
        """
        while True:
            await asyncio.sleep(SOCKET_CHECK_SECONDS)
            with contextlib.suppress(OSError, PortError):
                if await in_a_daemon_thread("socket", path.exists):
                    continue
                if self._second is not None:  # First: gRPC deletes the path of a server that stops.
                    await self._second.stop(None)
                self._second = server = self._build()
                await in_a_daemon_thread("socket", partial(add_socket, server, path))
                await server.start()
                note(f"HAD_CONTROL_SOCKET: {path} was deleted, and is there again")

    async def health(self, *, serving: bool) -> None:
        status = HealthCheckResponse.SERVING if serving else HealthCheckResponse.NOT_SERVING
        for service in SERVICES:
            await self._health.set(service, status)

    async def stop(self, grace: float) -> None:
        await self._health.enter_graceful_shutdown()
        if self._second is not None:
            await self._second.stop(None)
        await self.grpc.stop(grace)
