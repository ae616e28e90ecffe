"""Builds the parts of one running member, connects them, and starts and stops them in order.

Signals and the process's exit belong to had/main.py. So several members can run in one
process, as they do in tests.
"""

import asyncio
import math
import secrets
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from hadelect import __version__
from hadelect.config.model import Config
from hadelect.config.schema import UsedBy
from hadelect.core import member
from hadelect.core.events import ActionFinished, Event, KilledStopFound, MakeWay
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.messages import Hello, Message
from hadelect.core.queries.misfits import role_to_tell
from hadelect.core.texts.sentences import stranger
from hadelect.core.vocabulary import LOCK, ActionKind, Arbitration, Name, Outcome, Role, Rules
from hadelect.had import driver
from hadelect.had.activator import Activator
from hadelect.had.boot_check import BootCheck
from hadelect.had.collector_cover import CollectorCover
from hadelect.had.config_in_force import ConfigInForce, ReloadHandler
from hadelect.had.control import killed_stops
from hadelect.had.control.commands import CommandDeps, Commands
from hadelect.had.control.control_service import ControlService
from hadelect.had.control.drill import Drill, DrillDeps
from hadelect.had.control.reports import HttpAnswers, StatusReporter
from hadelect.had.control.restore import Restorer
from hadelect.had.control.split_watch import SplitWatch
from hadelect.had.control.timeline import PoolHistory
from hadelect.had.control.watchers import Watchers
from hadelect.had.driver import Driver, Pulse, SupervisorPort, World
from hadelect.had.foreign import ForeignWatch, RivalWarner
from hadelect.had.healed_splits import HealedSplits
from hadelect.had.hung_machines import keep_probing_hung_machines
from hadelect.had.lock_file import LockPort, lock_port
from hadelect.had.network.datagrams import Datagrams
from hadelect.had.network.grpc_server import GrpcServer
from hadelect.had.network.peers import Peers
from hadelect.had.network.session import LocalMember
from hadelect.had.own_unit_check import OwnUnitCheck
from hadelect.had.readiness import Readiness, keep_asking, keep_checking_disk, keep_checking_start
from hadelect.had.replication_client import client_of
from hadelect.had.replication_reload import reload_replication
from hadelect.had.service.actions import call
from hadelect.had.service.watch import ServiceWatch, WatchDeps
from hadelect.had.service_address import AddressKeeper, AddressKeeperDeps
from hadelect.had.shared_state import missing_mount, refresh
from hadelect.had.stand_in import StandIn
from hadelect.had.telemetry.advertising import Advertising
from hadelect.had.telemetry.event_log import EventLog, EventReaders
from hadelect.had.telemetry.metrics import Metrics
from hadelect.had.telemetry.recorder import recorder_of
from hadelect.had.telemetry.run_evidence import RunEvidence
from hadelect.net import ports, tls
from hadelect.net.ports import PortError
from hadelect.net.transport import AddressBook, Lookup, Resolver, lookup, member_lookup
from hadelect.net.web.server import HttpServer, HttpView, served
from hadelect.net.wire import Wire
from hadelect.pb.control_pb2 import CommandReply, HandoverRequest, StatusReply
from hadelect.reports.history import history_file
from hadelect.reports.history.history_file import HistoryReader
from hadelect.schedulers.table import service_of
from hadelect.startup.own_disk import absent_state, left_unmounted
from hadelect.startup.reload import Reloader
from hadelect.startup.startup_checks import Prepared
from hadelect.startup.supervisor_settings import next_program
from hadelect.state_dir.membership import own_rules
from hadelect.supervisor.linux import Notifier
from hadelect.supervisor.packets import Body
from hadelect.system.threads import in_a_thread

# A write of the record is treated as failed if it takes longer than this time, and longer than the
# lease.
DISK_SECONDS = 3.0
# At a stop, the gRPC server and the lock each get this long for their last messages.
FAREWELL_SECONDS = 0.5


class SupervisorLink(SupervisorPort, Protocol):
    """A member's connection to its supervisor: SupervisorClient, except in tests."""

    fence_kind: str
    why_weak_fence: str
    prelude: tuple[str, ...]
    environment: tuple[tuple[str, str], ...]
    has_exited_cleanly: bool

    @property
    def killed_at(self) -> int: ...
    def set_peers(self, addresses: Iterable[tuple[str, int]]) -> None: ...
    def adjust(self, config: Config, program: Body | None) -> None: ...


@frozen_struct
class MemberDeps:
    """What the process, or a test, gives to a Member besides its configuration."""

    crashed: Callable[[], None]  # Exits the process after a bug.
    systemd: Notifier
    core: driver.Core = member
    look: Lookup = lookup
    # Reads the configuration again for a reload. It may raise ConfigError.
    read: Callable[[], Config] | None = None
    # The command that starts a temporary replication daemon for the leader's last copy.
    stand_in: tuple[str, ...] = ()


class PeersAndLock:
    """Delivers the core's messages to other members, or to the lock of mode lock."""

    def __init__(self, peers: Peers, lock: LockPort | None) -> None:
        self._peers = peers
        self._lock = lock

    def send(self, to: Name, message: Message) -> None:
        if to != LOCK:
            self._peers.send(to, message)
        elif self._lock is not None:
            self._lock.send(message)

    def refresh(self, name: Name) -> None:
        self._peers.refresh(name)


class Member:
    """Owns and connects all parts of one running HAD.

    Create it inside a running event loop. Then call `start`, `boot`, `run` and `stop`, in this
    order.
    """

    def __init__(self, prepared: Prepared, around: MemberDeps) -> None:
        self._prepared = prepared
        self._systemd = around.systemd
        self.log = prepared.log
        self.metrics = Metrics()
        rules, config = prepared.rules, prepared.config
        self.recorder = recorder_of(config)
        own = own_rules(config, prepared.store.found.record, prepared.membership.voters)
        self.driver = Driver(own, around.core, around.crashed)
        self.in_force = ConfigInForce(prepared, self.driver, __version__)
        self._readiness = Readiness(self.hear)
        self._supervisor: SupervisorLink | None = None
        self._service = self._new_service_watch()
        self.wire = Wire(rules.me, rules.identity, config.digest)
        life, at = secrets.token_hex(8), config.replication.me.name if config.replication else ""
        self._hello = Hello(rules.identity, __version__, life, replication=at, machine=own.machine)
        resolver = Resolver(member_lookup(config.service_address, around.look))
        self.book = AddressBook(prepared.membership.addresses, resolver, self._addresses_changed)
        self.peers = self._new_peers()
        self.datagrams = Datagrams(rules, self.book, self, self.metrics)
        self._ad = Advertising(lambda: (self.config, self.rules), self.log.warning)
        read = around.read or (lambda: config)
        self._reloads = Reloader(self._new_reload_handler(), read, UsedBy.HAD, reload_replication)
        self._drill = self._new_drill()
        unready = self._readiness.add_source(FaultName.RESTORE_UNFINISHED, unable=True)
        self._restorer = Restorer(self.driver, config, unready, self.in_force.command_timeout)
        self._activator = Activator(self.driver, config.state_dir, prepared.activation)
        self._address = self._new_address_keeper()
        self._cover = CollectorCover(lambda: self.config, self.driver, self.wire, self.log)
        self._splits = SplitWatch(self.driver)
        self._healed_splits = HealedSplits(lambda: self.driver.state)
        self._foreign = ForeignWatch(lambda: self.config, self.hear)
        self._boot_check = BootCheck(self._on_boot_warning)
        self._own_unit_check = OwnUnitCheck(lambda: self.config, self._on_own_unit_warning)
        self._reporter = self._new_status_reporter()
        self.watchers = Watchers(rules, self._reporter.status)
        deps = self._command_deps()
        self._commands = commands = Commands(deps)
        store = prepared.store
        self._lock = lock_port(config, store.found.record if store.current else None, self.hear)
        self._history_reader = HistoryReader(config.state_dir / history_file.FILE)
        control = ControlService(
            commands, self.watchers, self._history_reader, self._reloads.reload
        )
        self._pool_history = PoolHistory(deps, self._history_reader)
        self._server = GrpcServer(self.peers, commands, control, self.metrics)
        self._http: HttpServer | None = None
        lingers = self._readiness.add_source(FaultName.REPLICATION_DOWN)
        self._stand_in = (
            StandIn(around.stand_in, lambda: self.config, self.log.info, lingers)
            if around.stand_in
            else None
        )
        self._replication = client_of(
            lambda: self.config, self.driver, self.metrics, self._stand_in
        )
        self._tasks: set[asyncio.Task[Any]] = set()
        interval = min(driver.SECONDS, around.systemd.watchdog_seconds or driver.SECONDS)
        self._pulse = Pulse(self._on_pulse, interval, self.log.warning)

    @property
    def config(self) -> Config:
        return self.in_force.config

    @property
    def rules(self) -> Rules:
        return self.in_force.rules

    # --- Building the parts ---

    def _new_peers(self) -> Peers:
        local = LocalMember(
            self.rules,
            self.wire,
            self._our_hello,
            self.config.connection_timeout,
            self._prepared.tls,
            self.metrics,
            self.book,
            self,
        )
        return Peers(local)

    def _new_reload_handler(self) -> ReloadHandler:
        return ReloadHandler(
            in_force=self.in_force,
            driver=self.driver,
            wire=self.wire,
            peers=self.peers,
            tls=self._prepared.tls,
            log=self.log,
            systemd=self._systemd,
            adjust_supervisor=self._adjust_supervisor,
            advertise=self._ad.send_soon,
        )

    def _new_service_watch(self) -> ServiceWatch | None:
        service = service_of(lambda: self.config)
        if service is None:
            return None
        deps = WatchDeps(
            self.driver,
            lambda: self.config,
            self._readiness.add_graded_source(),
            self.log.warning,
            self._awaits_return,
        )
        return ServiceWatch(service, deps)

    def _new_drill(self) -> Drill:
        async def hand_over(request: HandoverRequest) -> CommandReply:
            return await self._commands.handover(request)

        deps = DrillDeps(
            self.driver,
            config=lambda: self.config,
            drill_results=self._prepared.drill_results,
            unready=self._readiness.add_source(FaultName.DRILL_RUNS),
            address_trouble=lambda: self._address.trouble if self._address else "",
            hand_over=hand_over,
            service=self._service,
        )
        return Drill(deps)

    def _new_address_keeper(self) -> AddressKeeper | None:
        address = self.config.service_address
        if address is None or self.config.witness:
            return None
        unready = self._readiness.add_source(FaultName.SERVICE_ADDRESS, unable=True)
        deps = AddressKeeperDeps(self.driver, unready, self._make_way, self.log.warning)
        return AddressKeeper(self.config, deps)

    def _new_status_reporter(self) -> StatusReporter:
        return StatusReporter(
            driver=self.driver,
            in_force=self.in_force,
            peers=self.peers,
            tls=self._prepared.tls,
            log=self.log,
            history=self._prepared.history,
            drill_results=self._prepared.drill_results,
            activator=self._activator,
            address=self._address,
            cover=self._cover,
            service=self._service,
            splits=self._splits,
            foreign=self._foreign,
            boot_check=self._boot_check,
            own_unit_check=self._own_unit_check,
            replication=self._hello.replication,
            is_unfenced=self._is_unfenced,
            why_only_cgroup=self._why_only_cgroup,
        )

    def _command_deps(self) -> CommandDeps:
        return CommandDeps(
            self.driver,
            lambda: self.config,
            self.wire,
            self.book,
            self._prepared.tls,
            self._reporter.status,
            self.in_force.command_timeout,
            self._reloads.reload,
            self._drill.step,
            self._restorer,
            self._activator,
            self._healed_splits,
            self._service,
            self._reporter.may_escape,
            self._renew_user,
        )

    def _http_view(self) -> HttpView:
        answers = HttpAnswers(
            driver=self.driver,
            in_force=self.in_force,
            status=self._reporter.status,
            timeline=self._pool_history.timeline,
            pulse=self._pulse,
            metrics=self.metrics,
            readings=self._reporter.readings,
            recorder=self.recorder,
            may_escape=self._reporter.may_escape,
        )
        return answers.view()

    # --- Start and stop ---

    async def start(self) -> None:
        """Open the ports and start the servers. Raises PortError, which names all failed ports."""
        prepared = self._prepared
        config = prepared.config
        problems = []
        try:
            ports.add_port(self._server.grpc, prepared.place, prepared.tls)
            ports.add_socket(self._server.grpc, config.control_socket)
        except PortError as error:
            problems.append(str(error))
        try:
            self._http = served(config, self._http_view(), self.note)
        except PortError as error:
            problems.append(str(error))
        if problems:
            raise PortError("\n".join(problems))
        await self.datagrams.listen(prepared.udp)
        await self._server.start()

    def boot(self, supervisor: SupervisorLink) -> None:
        """Start the core, so that this member takes part in the election from now on."""
        self._supervisor = supervisor
        self._addresses_changed()
        store = self._prepared.store
        readers = EventReaders(self.log, self._prepared.history, self.metrics, self._systemd)
        self._events = events = EventLog(self.rules, readers, self._on_started)
        replication = self._replication
        rivals = RivalWarner(self.peers.rivals, self.log.warning)
        some = (self.recorder, events, self.watchers, self._pulse, self._ad, rivals, replication)
        evidence = RunEvidence(
            lambda: self.rules,
            lambda: supervisor.killed_at,
            events.add,
            is_external=self.config.controllee.external is not None,
        )
        more = (self._address, self._drill, self._service, evidence)
        watching = tuple(one for one in (*some, *more) if one is not None)
        actions = self._service.attach(supervisor) if self._service else None
        peers = PeersAndLock(self.peers, self._lock)
        world = World(peers, self.datagrams, store, supervisor, watching, replication, actions)
        self.driver.follow = self._follow
        self.driver.boot(world, store.found.record, same_boot=store.current)
        self._activator.tell_core()
        self.wire.tell_of_file(self.in_force.file_difference())
        if differs := self.in_force.warning_about_file():
            self.note(differs, warning=True)

    async def run(self) -> int:
        """Run the member's background tasks until the core quits, and return the core's exit code.

        If one of these tasks fails, raise its exception.
        """
        replication = self._replication
        ending = tls.watch_expiry(self._prepared.tls, self.log.warning)
        others = (ending, replication.keep()) if replication else (ending,)
        self._pulse.beat()
        socket = self._server.keep_socket(self.config.control_socket, self.log.warning)
        hold = self._commands.end_hold_in_time()
        status = self._reporter.log_regularly()
        lasting_parts = (self.peers.run(), self.book.keep(), status, socket, hold)
        for part in (*lasting_parts, self._restorer.watch(), self._recall_killed_stop(), *others):
            self._start_task(part)
        self._start_task(self._splits.keep(self._pool_history, self._events.add))
        self._start_task(self._boot_check.keep(replicates=replication is not None))
        self._start_task(self._own_unit_check.keep())
        config, state = lambda: self.config, lambda: self.driver.state
        disk_fails = self._readiness.add_source(FaultName.STATE_DIR_FAILS, unable=True)
        self._start_task(keep_checking_disk(self._prepared.store.path, state, disk_fails))
        if self.rules.me in self.rules.identity.members:  # A witness never leads.
            for part in (self._ad.keep(), self._cover.keep_looking_up(), self._cover.keep()):
                self._start_task(part)
            self._start_task(keep_probing_hung_machines(self.driver, self.book))
            self._start_task(self._healed_splits.keep())
            self._start_task(
                keep_asking(
                    config,
                    self.driver,
                    self._healed_splits,
                    self._readiness.add_source(FaultName.READY_CHECK_FAILS),
                    partial(self._make_way, shows_on_standby=True),
                    on_output=self.log.changed_output(f"{self.rules.identity.controllee}_READY"),
                )
            )
            cannot_start = self._readiness.add_source(FaultName.CANNOT_START, unable=True)
            self._start_task(
                keep_checking_start(config, state, cannot_start, self.peers.own_disk_warning)
            )
        if self._address is not None:
            self._start_task(self._address.keep())
        if self._service is not None:
            self._start_task(self._service.keep())
        lasting = set(self._tasks)
        while not self.driver.ended.done():
            waited = {self.driver.ended, *lasting}
            done, _ = await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
            for task in done & lasting:
                task.result()  # This raises the exception of a task that has failed.
                lasting.discard(task)
        return self.driver.ended.result()

    async def stop(self) -> None:
        """Send the last messages, write what is still queued, and close all ports and files."""
        await self.peers.close()
        if self._lock is not None:  # The lock's thread may still have to release the lock.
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

    # --- For the process and for the connections ---

    def hear(self, event: Event) -> None:
        """Pass an event to the core.

        The end of a hook is held back if built-in work must follow that hook: the check of a
        shared state, and then a step of the scheduler's module (`ServiceActions.takes`).
        """
        if isinstance(event, ActionFinished) and self._needs_refresh_after(event):
            self._start_task(self._refresh_after(event))
        else:
            self._pass_on(event)

    def _needs_refresh_after(self, ran: ActionFinished) -> bool:
        is_checked = self.config.checks_state_before_start or self.config.replication is None
        if not is_checked or ran.outcome is not Outcome.DONE:
            return False
        hook = self.driver.state.hooks.running
        return hook is not None and (hook.id, hook.action) == (ran.id, ActionKind.PRE_START)

    async def _refresh_after(self, ran: ActionFinished) -> None:
        state, points = self.config.shared_state, self.config.state_mounts
        missing = await call(lambda: missing_mount(state, points))
        if isinstance(missing, Path):
            because = f"hadelect's own check has found that {missing} is not mounted"
            ran = ActionFinished(ran.id, Outcome.FAILED, because)
        elif missing and points:
            because = f"hadelect's own check of HAD_STATE_MOUNTS has failed: {missing}"
            ran = ActionFinished(ran.id, Outcome.FAILED, because)
        elif self._has_predecessor() and isinstance(absent := await self._absent_state(), str):
            ran = ActionFinished(ran.id, Outcome.FAILED, absent)
        elif error := missing or await call(lambda: refresh(state)):
            because = f"the refresh of STATE_FILE has failed ({error})"
            self.note(f"{because}; the scheduler may read older files", warning=True)
        self._pass_on(ran)
        if isinstance(found := await call(partial(left_unmounted, self.config)), str):
            self.wire.tell_of_own_disk(found if ran.outcome is Outcome.DONE else "")

    def _has_predecessor(self) -> bool:
        """Return whether the pool has had a leader before, so that a state should exist."""
        state = self.driver.state
        agreed, old = state.record.config, state.leading and state.leading.old
        return bool(old) or (agreed is not None and agreed.term < state.term)

    async def _absent_state(self) -> str | Exception | None:
        return await call(partial(absent_state, self.config)) or None

    def _pass_on(self, event: Event) -> None:
        actions = self._service.actions if self._service else None
        if not (actions and isinstance(event, ActionFinished) and actions.takes(event)):
            self.driver.hear(event)

    def stop_waiting_for_last_copy(self, because: str) -> None:
        if self._replication is not None:
            self._replication.stop_waiting(because)

    def seconds_since_copying(self) -> float:
        """Return how long ago a planned stop last waited for the replication daemon."""
        return self._replication.seconds_since_copying() if self._replication else math.inf

    def status(self) -> StatusReply:
        return self._reporter.status()

    def reload(self, operator: str) -> None:
        """Begin a reload of the configuration in the background. The reload logs its own result."""
        self._start_task(self._reloads.reload(operator))

    @property
    def http_port(self) -> int | None:
        return self._http.port if self._http is not None else None

    def note(self, text: str, *, warning: bool = False) -> None:
        (self.log.warning if warning else self.log.info)(text)

    def output(self, stream: str, line: str) -> None:
        """Log one line of output from the scheduler, a hook, a probe or the supervisor."""
        name = self.rules.identity.controllee
        self.log.output(stream if stream == "supervisor" else f"{name} {stream}", line)

    def last_words(self, text: str) -> None:
        """Log a last warning, and flush and close the log and the flight recorder.

        Call this before an exit without a clean stop. It takes a second or two at most.
        """
        self.note(text, warning=True)
        if self.recorder is not None:
            self.recorder.close()
        self.log.close()

    # --- Callbacks that connect the parts ---

    def _on_pulse(self) -> None:
        """Do the checks that are due about once a second."""
        if self._systemd.watchdog_seconds is not None:
            self._systemd.watchdog()
        if self.driver.state.role is Role.PRE or self.driver.state.ending:
            self._systemd.still_busy()
        self.peers.look(max(self.rules.lease_ms, self.driver.state.lease_ms))
        self.wire.tell_of_certificate(tls.expiry_fault(self._prepared.tls))
        self._foreign.look()
        self._splits.look()
        busy = self._prepared.store.busy_for()
        if busy > max(DISK_SECONDS, self.rules.lease_ms / 1000):
            self.driver.disk_hangs(f"the disk has not answered for {busy:.0f} s")

    def _on_boot_warning(self, warning: str) -> None:
        self.wire.tell_of_boot(warning)
        if warning:
            self.note(f"on {self.rules.me}: {warning}", warning=True)

    def _on_own_unit_warning(self, warning: str) -> None:
        self.wire.tell_of_own_unit(warning)
        if warning:
            self.note(f"on {self.rules.me}: {warning}", warning=True)

    async def _make_way(self, to: str, because: str, *, shows_on_standby: bool = False) -> bool:
        """Ask the core for a planned move, because this leader cannot serve users.

        Return whether the core has agreed.
        """
        answer = await self.driver.ask(
            lambda number: MakeWay(number, Name(to), because, shows_on_standby=shows_on_standby),
            "hadelect",
        )
        return answer.ok

    async def _recall_killed_stop(self) -> None:
        if stop := await killed_stops.last_in(self._history_reader, self.rules):
            self.hear(KilledStopFound(stop))

    def _our_hello(self) -> Hello:
        if self._supervisor is None:
            return self._hello
        state = self.driver.state
        return replace(self._hello, role=role_to_tell(state), config=state.record.config)

    def _follow(self, rules: Rules) -> None:
        """Pass new rules to all parts that have a copy of the rules."""
        former: tuple[Name, ...] = ()
        if rules.identity.arbitration is Arbitration.NONE:
            # During a network split, both sides may have removed each other from the pool. So a
            # removed member is still dialled, or two leaders would never find each other.
            own = self.driver.own
            former = tuple([name for name in own.others if name not in rules.others])
        self.book.know(rules.others + former)
        self.wire.follow(rules)
        self.peers.follow(rules, former)
        if self.rules.is_voter and not rules.is_voter:
            self.note(stranger(rules.me), warning=True)
        self.in_force.follow(rules)
        self.datagrams.follow(rules)
        self.watchers.rules = self._events.rules = rules
        self.wire.tell_of_file(self.in_force.file_difference())
        self._addresses_changed()

    def _addresses_changed(self) -> None:
        """Give the supervisor the peers' addresses, so that it can report this daemon's death."""
        if self._supervisor is not None:
            found = self.book.everywhere()
            self._supervisor.set_peers((endpoint.ip, endpoint.port) for endpoint in found)

    def _adjust_supervisor(self, config: Config, program: Body | None) -> None:
        if self._supervisor is not None:
            self._supervisor.adjust(config, program)

    async def _renew_user(self) -> None:
        """Give the next scheduler its user's present groups, unless the look-up fails or hangs."""
        config = self.config
        program = await call(partial(next_program, config)) if config.controllee.user else None
        if isinstance(program, dict) and config is self.config:
            self._adjust_supervisor(config, program)

    def _awaits_return(self) -> bool:
        return self._drill.awaits_return()

    def _why_only_cgroup(self) -> str:
        link = self._supervisor
        return link.why_weak_fence if link is not None and link.fence_kind == "cgroup" else ""

    def _is_unfenced(self) -> bool:
        return self._supervisor is not None and self._supervisor.fence_kind == "subreaper"

    def _on_started(self) -> None:
        self._start_task(self._server.health(serving=True))

    def _start_task(self, part: Any) -> None:
        task = asyncio.get_running_loop().create_task(part)
        self._tasks.add(task)
        # Once a failed task is dropped, asyncio logs its error if nobody awaited it.
        task.add_done_callback(self._tasks.discard)
