"""Checks a replication daemon's configuration, builds its parts, and starts and stops them.

Nothing here belongs to the process. Signals and exit codes are in __main__.py. So several daemons
can run in one process, as they do in tests.
"""

import asyncio
import contextlib
import os
import secrets
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import grpc.aio

from hadelect import __version__
from hadelect.config.defaults import Scheduler
from hadelect.config.model import Address, Config, ControlleeSpec, ReplicationSpec
from hadelect.config.schema import UsedBy
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.effects import Emit, Matter
from hadelect.core.replication.events import (
    Advert,
    Event,
    Found,
    HadGone,
    Heard,
    PeerDown,
    PeerUp,
    Reloaded,
    Warned,
)
from hadelect.core.replication.state import ReplicationRules
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Millis, Name
from hadelect.log import Log
from hadelect.metrics import Reading, copy_readings
from hadelect.net import ports, tls, transport
from hadelect.net.expiry import NEVER, expiry_in_files
from hadelect.net.ports import ListenAddress, PortError
from hadelect.net.reflection import add_reflection
from hadelect.net.tls import Credentials, TlsError, credentials, expiry_in_use
from hadelect.net.transport import AddressBook, Resolver, Strict, member_lookup
from hadelect.net.web.server import HttpServer, HttpView
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import add_StateServicer_to_server
from hadelect.replication.daemon.answered_alarms import AnsweredAlarms
from hadelect.replication.daemon.backups import Backups
from hadelect.replication.daemon.catch_up_task import CatchUpTask
from hadelect.replication.daemon.comparison_task import ComparisonTask
from hadelect.replication.daemon.copy_finder import CopyFinder
from hadelect.replication.daemon.deferred_copy_task import DeferredCopyTask
from hadelect.replication.daemon.driver import Core, Driver, World
from hadelect.replication.daemon.file_work import FileTools, FileWork
from hadelect.replication.daemon.local_had import LocalHad
from hadelect.replication.daemon.room_watch import RoomWatch
from hadelect.replication.daemon.setup_watch import SetupDeps, SetupWatch
from hadelect.replication.daemon.snapshot_command import SnapshotCommand
from hadelect.replication.daemon.state_service import (
    PeerView,
    StateService,
    StateSources,
    StateView,
)
from hadelect.replication.daemon.view_watch import ViewDeps, ViewWatch
from hadelect.replication.files.disk import Worker
from hadelect.replication.metrics import Metrics, peak_memory
from hadelect.replication.network.copy_exchange import CopyExchange
from hadelect.replication.network.peers import LocalMember, Peers, Seal, read_key
from hadelect.replication.network.transfer import Downloads, RateLimit, TransferDeps, Uploads
from hadelect.replication.network.wire import Members
from hadelect.replication.store.job_files import JobFiles
from hadelect.replication.store.json_files import NoteFile, UnsentMessages
from hadelect.replication.store.saved_copies import SavedCopy
from hadelect.replication.store.version_store import Options, Store
from hadelect.replication.watching.file_watcher import SnapshotTrigger, Watched
from hadelect.schedulers.habits import NO_HABITS, Habits
from hadelect.schedulers.table import habits_of
from hadelect.startup.reload import NewConfig, Reloader, ReloadResult
from hadelect.startup.startup_checks import Attempts, LogError, log_of
from hadelect.state_dir.activation import is_adoption_ordered
from hadelect.supervisor.linux import Notifier, boot_id
from hadelect.system.text import printable
from hadelect.system.threads import in_a_daemon_thread, in_a_thread

# --- The gRPC servers ---
#
# One server listens on the REPLICATION_LIST port, and another on the Unix socket, so that a flood
# at the port cannot keep HAD and operators out. Both servers have all methods, so the methods for
# HAD and operators check that a call came through the socket. Calls of other services are counted
# and dropped (net/transport.py).

MAX_REQUEST = 128 << 10  # In bytes, for each received message.
CALLS = 32  # The most calls that one connection has at a time.
# At most this many calls of one method wait for the event loop, and gRPC cancels further ones. That
# is three calls from each peer of the largest pool. A waiting call uses memory even if its caller
# is gone. With gRPC's own limit of 1,000 to 3,000, a flood takes 50 MB.
WAITING_CALLS = 192


def server_options() -> transport.Options:
    own = {
        "grpc.max_receive_message_length": MAX_REQUEST,
        "grpc.max_concurrent_streams": CALLS,
        "grpc.server.max_pending_requests": WAITING_CALLS,
        "grpc.server.max_pending_requests_hard_limit": WAITING_CALLS,
    }
    return [*(dict(transport.server_options()) | own).items()]


class AfterStart(grpc.aio.ServerInterceptor):
    """Makes the calls of the service State wait for the daemon's start, which takes a while.

    Until then, the daemon does not know its own copy, and would give wrong answers.
    """

    SERVICE = "/hadelect.v1.State"
    AT_ONCE = ("Reload", "Adopt")  # Reload needs no copy, and Adopt waits by itself.

    def __init__(self, started: asyncio.Future[None]) -> None:
        self._started = started

    async def intercept_service(
        self, continuation: Callable[[Any], Awaitable[Any]], handler_call_details: Any
    ) -> Any:
        service, _, method = handler_call_details.method.rpartition("/")
        if service == self.SERVICE and method not in self.AT_ONCE:
            await asyncio.shield(self._started)
        return await continuation(handler_call_details)


def build_server(
    peers: Peers,
    uploads: Uploads,
    local: LocalHad,
    state_service: StateService,
    metrics: Metrics,
    *interceptors: grpc.aio.ServerInterceptor,
) -> grpc.aio.Server:
    """Return a gRPC server with all services. The caller adds the port or the socket."""
    refused = partial(metrics.refused, "junk")
    server = grpc.aio.server(
        options=server_options(), interceptors=(Strict(refused), *interceptors)
    )
    # The handlers parse stream messages themselves, to refuse and count malformed ones. They also
    # serialize their answers themselves.
    calls: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "Watch": grpc.stream_stream_rpc_method_handler(peers.accept),
        "Changes": grpc.unary_stream_rpc_method_handler(
            uploads.changes, request_deserializer=pb.ChangesRequest.FromString
        ),
        "Blocks": grpc.unary_stream_rpc_method_handler(
            uploads.blocks, request_deserializer=pb.BlocksRequest.FromString
        ),
        **state_service.finder.exchange.handlers(),
    }
    server.add_registered_method_handlers("hadelect.v1.Replication", calls)
    follow: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "Follow": grpc.stream_stream_rpc_method_handler(local.follow)
    }
    server.add_registered_method_handlers("hadelect.v1.Local", follow)
    add_StateServicer_to_server(state_service, server)
    services = pb.DESCRIPTOR.services_by_name.values()
    add_reflection(server, [service.full_name for service in services], refused)
    return server


# --- Startup checks: what an operator must correct stops the start ---
#
# All problems are reported at once, one line each, each with the remedy.

LOCK = "state.lock"  # The file in HAD_STATE_DIR that is locked while a scheduler runs.
DIRECTORY = "replication"  # The store's directory in HAD_STATE_DIR.


class KeyUnreadable(Exception):
    """REPLICATION_KEY_FILE cannot be read. The message is one line, with the remedy."""


@frozen_struct
class PreparedConfig:
    """A checked configuration, with the key, certificates and log that the daemon needs."""

    config: Config
    spec: ReplicationSpec
    rules: ReplicationRules
    seal: Seal
    tls: Credentials | None
    place: ListenAddress
    log: Log


def prepare(config: Config) -> PreparedConfig:
    """Check the configuration and load the files it names. Raise ConfigError with all problems."""
    spec = config.replication
    assert spec is not None
    tried = Attempts(TlsError, PortError, KeyUnreadable, LogError)
    alone = len(config.members) == 1
    tls = tried(lambda: credentials(config.tls, spec.me.host, alone=alone))
    at = ports.place_of(spec.me)
    place = ListenAddress(at.ip, at.port, "REPLICATION_LIST")
    tried(lambda: ports.check_tcp(place))
    seal = tried(lambda: _seal(config.pool, spec.key_file))
    log = tried(lambda: log_of(config))
    if tried.failed or seal is None or log is None:
        raise tried.refusal()
    if tls is not None:
        config = replace(config, warnings=(*config.warnings, *tls.warnings))
    return PreparedConfig(config, spec, rules_of(config), seal, tls, place, log)


def rules_of(config: Config) -> ReplicationRules:
    spec = config.replication
    assert spec is not None
    return ReplicationRules(
        me=Name(config.me.name),
        members=tuple(Name(member.name) for member in config.members),
        interval_ms=_millis(spec.interval),
        max_lag_ms=_millis(spec.max_lag),
        flush_ms=_millis(spec.flush_timeout),
        compares_in_background=habits_of(config) != NO_HABITS,
        is_negotiator=Scheduler.of(config).stores_no_jobs,
    )


def addresses_of(config: Config) -> list[Address]:
    """Return each replication daemon's address, named after its head node's entry in HAD_LIST."""
    assert config.replication is not None
    both = zip(config.members, config.replication.daemons, strict=True)
    return [Address(member.name, daemon.host, daemon.port) for member, daemon in both]


def local_member_of(prepared: PreparedConfig) -> LocalMember:
    config, rules = prepared.config, prepared.rules
    return LocalMember(
        pool=config.pool,
        me=rules.me,
        members=rules.members,
        roots=len(prepared.spec.roots),
        life=secrets.token_bytes(16),
        seal=prepared.seal,
        tls=prepared.tls,
        connection_timeout=config.connection_timeout,
        paths=prepared.spec.roots,
    )


def options_of(
    config: Config, habits: Habits = NO_HABITS
) -> tuple[Path, tuple[Path, ...], Options]:
    """Return the arguments for `Store.open`."""
    spec = config.replication
    assert spec is not None
    options = Options(
        config.state_dir / LOCK, spec.keep, habits, is_adoption_ordered(config.state_dir)
    )
    return config.state_dir / DIRECTORY, spec.roots, options


def _seal(pool: str, path: Path | None) -> Seal:
    try:
        return Seal(pool, read_key(path))
    except OSError as error:
        raise KeyUnreadable(
            f"REPLICATION_KEY_FILE: {path}: {error.strerror}; make it readable for this user alone"
        ) from None


def _millis(seconds: float) -> Millis:
    return Millis(round(seconds * 1000))


def found_on_disk(store: Store, note_file: NoteFile) -> Found:
    """Return what the daemon's previous run has left on disk, or raise StoreError."""
    note, stored = note_file.read(), store.provenance_file.stored
    record = store.provenance_file.provenance(store.held, store.number)
    return Found(
        store.held,
        note.known,
        note.age_ms,
        note.highest_foreign,
        store.received,
        store.number,
        lag=note.lag,
        lag_of=note.lag_of,
        provenance=record,
        provenance_ms=_millis(time.time() - stored.at),
        rebooted=(stored.boot if record else note_file.boot()) not in {"", boot_id()},
        in_use=store.is_in_use(),
        planned_end=note.planned_end,
        unflushed=note.unflushed,
    )


# --- The daemon ---

PULSE_SECONDS = 1.0
LOOK_SECONDS = 0.05
DEAD_AFTER = 5.0  # After this many seconds without a pulse, the event loop is reported as stuck.
STOP_GRACE_SECONDS = 0.5
EXIT_RESTART = 75  # EX_TEMPFAIL.
QUIET = {Matter.VERSION, Matter.INSTALLED}  # These are logged only with D_FULLDEBUG.
FOR_HAD = {Matter.CONFLICT, Matter.LOSS, Matter.REFUSED, Matter.OPERATOR}


@frozen_struct
class MemberDeps:
    """What a replication daemon gets from the process that runs it."""

    core: Core
    crashed: Callable[[], None]  # Ends the process after a bug.
    systemd: Notifier
    read: Callable[[], Config]  # Reads the configuration again, and may raise ConfigError.
    # Reads only the scheduler's settings again, and may raise ConfigError. With None, the settings
    # of the configuration in force are used.
    read_scheduler: Callable[[], ControlleeSpec] | None = None
    habits: Habits = NO_HABITS


class ReplicationDaemon:
    """One replication daemon with all its parts. Create it with `open`, in a running event loop."""

    @classmethod
    async def open(cls, prepared: PreparedConfig, process: MemberDeps) -> ReplicationDaemon:
        """Open the store, and return a daemon that is not started yet. May raise StoreError."""
        worker = Worker()
        arguments = options_of(prepared.config, process.habits)
        store = await worker.do(lambda: Store.open(*arguments))
        return cls(prepared, process, (worker, store))

    def __init__(
        self, prepared: PreparedConfig, process: MemberDeps, opened: tuple[Worker, Store]
    ) -> None:
        self._prepared = prepared
        self._systemd = process.systemd
        self._worker, self.store = opened
        self._upload_worker = Worker("uploads")
        self.config, self.log = prepared.config, prepared.log
        rules = prepared.rules
        self.metrics, self.alone = Metrics(), not rules.peers
        self._is_member, self._reload_failed = True, False
        self.driver = Driver(rules, process.core, process.crashed)
        self._reloads = Reloader(self, process.read, UsedBy.REPLICATION)
        self._ours = ours = local_member_of(prepared)
        resolver = Resolver(member_lookup(self.config.service_address))
        self.book = AddressBook(addresses_of(self.config), resolver, lambda: None)
        self.setup = SetupWatch(self._setup_deps(process))
        self.store.why_unsafe = self._why_unsafe
        self.peers = Peers(ours, self.book, self, self.setup)
        deps = self._transfer_deps()
        self.downloads = Downloads(ours, self.peers, deps)
        exchange = CopyExchange(ours, self.peers, deps, self.book.host, self.spec.roots)
        self._finder = CopyFinder(exchange, deps, self.driver)
        self._answered = AnsweredAlarms(self.peers.restores, exchange, deps, self._on_alarm_ended)
        self.unsent = UnsentMessages(self.config.state_dir, self._warn)
        self.local = LocalHad(
            self.config.pool, rules.me, self._on_had_event, self._counts, self.unsent
        )
        self.local.note, self.local.follow_members = self.note, self._follow
        self.local.compare = self._compare
        self._backups = Backups(lambda: self.config, self.driver, self.local, self._finder, deps)
        self.view = ViewWatch(self._view_deps())
        watched = Watched(
            self.spec.roots,
            self.store.watches,
            lambda: self.local.controllee_may_run,
            JobFiles(process.habits).directories,
        )
        self.trigger = SnapshotTrigger(
            watched, lambda: self.spec.settle, self.driver.submit, self._warn
        )
        self._build_file_work(process.crashed)
        self.note_file = NoteFile(self.config.state_dir, self._warn)
        uploads = Uploads(ours, deps, self.book.host)
        services = (self.peers, uploads, self.local, self.state_service, self.metrics)
        self._started: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._port_server = build_server(*services)
        self._socket_server = build_server(*services, AfterStart(self._started))
        self._http: HttpServer | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._pulse_at = asyncio.get_running_loop().time()

    def _compare(self, answer: Callable[[], None]) -> None:
        """Compare the files before a planned stop, so that the last version is quick to take."""
        loop = asyncio.get_running_loop()

        def compare() -> None:
            self.store.compare_early()
            loop.call_soon_threadsafe(answer)

        def begin() -> None:
            # A first version takes long, and the scheduler should serve users meanwhile.
            if self.local.update.leaving and self.driver.awaits_first_version:
                loop.call_later(LOOK_SECONDS, begin)
            else:
                self._worker.begin(compare)

        # A write after the comparison must be noticed, so the watches come first.
        self._started.add_done_callback(lambda _: self.view.before_stop(begin))

    def _why_unsafe(self, replaces: bool) -> str:
        return self.setup.why_unsafe(replaces) or self.view.why_unsafe(replaces)

    def _on_had_event(self, event: Event) -> None:
        if isinstance(event, HadGone):  # A restore that it had begun does not go on.
            self._finder.end_protection()
        self.view.on_had_event()
        self.driver.submit(event)

    def _view_deps(self) -> ViewDeps:
        return ViewDeps(
            config=lambda: self.config,
            local=self.local,
            store=self.store,
            worker=self._worker,
            submit=self.driver.submit,
            warn=self._warn,
            saved=self._on_work_done,
        )

    def _setup_deps(self, process: MemberDeps) -> SetupDeps:
        return SetupDeps(
            config=lambda: self.config,
            read_scheduler=process.read_scheduler or (lambda: self.config.controllee),
            peers=lambda: self.driver.rules.peers,
            leads=lambda: self.local.update.leads,
            submit=self.driver.submit,
            warn=self._warn,
        )

    def _transfer_deps(self) -> TransferDeps:
        return TransferDeps(
            store=self.store,
            worker=self._worker,
            upload_worker=self._upload_worker,
            rate=RateLimit(lambda: self.spec.rate_limit),
            rate_in=RateLimit(lambda: self.spec.rate_limit),
            metrics=self.metrics,
            packed=lambda: self.spec.compression == "zstd",
            lifetime=lambda: self.spec.transfer_lifetime,
            asked_lifetime=lambda: (
                self.spec.transfer_lifetime if self.spec.is_lifetime_asked else None
            ),
        )

    def _build_file_work(self, crashed: Callable[[], None]) -> None:
        command = SnapshotCommand(
            lambda: self.spec.snapshot_command,
            lambda: self.local.controllee_may_run,
            self.log.changed_output("REPLICATION_SNAPSHOT_COMMAND"),
        )
        tools = FileTools(
            store=self.store,
            worker=self._worker,
            trigger=self.trigger,
            downloads=self.downloads,
            command=command,
            metrics=self.metrics,
            done=self._on_work_done,
            warn=self._warn,
            leads=lambda: self.local.update.leads,
            restart=lambda: self.stop_soon(EXIT_RESTART),
        )
        self.files = FileWork(tools, self.driver.submit, crashed)
        sources = StateSources(
            pool=self.config.pool,
            me=self.driver.rules.me,
            roots=self.spec.roots,
            store=self.store,
            worker=self._worker,
            local=self.local,
            downloads=self.downloads,
            replica=lambda: self.driver.replica,
            peers=self._peers,
            alarm=self._alarm,
            finder=self._finder,
            answered=self._answered,
            backups=self._backups,
            files=self.files,
            is_second_copy_in_use=self.view.is_second_copy_in_use,
            work_done=self._on_work_done,
            state_dir=self.config.state_dir,
            reload=self._reload_for_had,
        )
        self.state_view = StateView(sources)
        self.catch_up_task = CatchUpTask(self.store, self._worker, self._warn)
        self._deferred = DeferredCopyTask(self.store, self._worker, self._warn, self._on_saved)
        self.comparison = ComparisonTask(
            self.store, self._worker, self.metrics, self.trigger.touch, self._warn
        )
        told = self.driver.submit, self._warn, self._on_work_done, tools.restart
        self.room_watch = RoomWatch(self.store, self._worker, *told)
        self.downloads.changed = self.state_view.touch
        self.state_service = StateService(self.driver, self.state_view, sources, self._log_command)

    @property
    def spec(self) -> ReplicationSpec:
        assert self.config.replication is not None
        return self.config.replication

    @property
    def store_worker(self) -> Worker:
        return self._worker

    # --- Start and stop ---

    async def start(self) -> None:
        """Begin to listen, watch files and handle events. May raise PortError or StoreError."""
        prepared = self._prepared
        found = found_on_disk(self.store, self.note_file)
        self.setup.start()
        ports.add_port(self._port_server, prepared.place, prepared.tls)
        ports.add_socket(self._socket_server, self.config.replication_socket, "HAD_STATE_DIR")
        self._serve_http()
        await self._port_server.start()
        await self._socket_server.start()
        self._tasks.add(asyncio.create_task(self._pulse()))
        await self.state_view.refreshed()
        await self.trigger.start()
        world = World(
            self.files,
            self.peers,
            self.local,
            self.note_file,
            self._emit,
            self.metrics.lag,
            self.comparison,
        )
        self.driver.boot(world, found)
        self.state_service.cut_over.start()
        self._started.set_result(None)
        self.note(f"hadelect {__version__}, replication of {self._roots()}")
        for warning in self.config.warnings:
            self.note(warning, warning=True)
        self._systemd.ready("replicating")

    async def run(self) -> int:
        """Run the tasks until `stop_soon`, and return the exit code. A task's error is raised."""
        catch_up = self.catch_up_task.run(scans_all=not self.driver.rules.compares_in_background)
        idle_work = catch_up, self._deferred.run(), self.comparison.run()
        own = self.trigger.run(), *idle_work, self.setup.run()
        ending = tls.watch_expiry(self._prepared.tls, self.log.warning), self._watch_renewal()
        watches = (self.view.run(), self.room_watch.run(), self._answered.run())
        for part in (self.peers.run(), self.book.keep(), *watches, *own, *ending):
            self._tasks.add(asyncio.get_running_loop().create_task(part))
        lasting = set(self._tasks)
        while not self.ended.done():
            done, _ = await asyncio.wait(
                {self.ended, *lasting}, return_when=asyncio.FIRST_COMPLETED
            )
            for task in done & lasting:
                task.result()  # This raises the task's error, if it has one.
                lasting.discard(task)
        return self.ended.result()

    def stop_soon(self, code: int = 0) -> None:
        if not self.ended.done():
            self.ended.set_result(code)

    async def stop(self) -> None:
        """Stop all streams and tasks. The disk is always consistent, so it needs no cleanup."""
        self.peers.close()
        self.state_view.close()
        self.local.close()
        self.driver.close()
        self.files.close()
        self.trigger.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.view.close()
        await self.downloads.channels.close()
        servers = (self._port_server, self._socket_server)
        await asyncio.gather(*(server.stop(STOP_GRACE_SECONDS) for server in servers))
        if self._http is not None:
            await in_a_thread(self._http.close)
        await asyncio.gather(self.note_file.flush(), self.unsent.flush())
        self.note_file.close()
        self.unsent.close()
        self.setup.close()
        self._worker.close()
        self._upload_worker.close()
        self.log.close()

    async def _pulse(self) -> None:
        watchdog = self._systemd.watchdog_seconds
        while True:
            self._pulse_at = asyncio.get_running_loop().time()
            self.state_view.raise_alarms()
            if watchdog is not None:
                self._systemd.watchdog()
            await asyncio.sleep(min(PULSE_SECONDS, watchdog or PULSE_SECONDS))

    def _on_work_done(self) -> None:
        self.state_view.refresh()
        self.catch_up_task.wake()
        self._deferred.wake()

    def _on_saved(self, copy: SavedCopy) -> None:
        self.metrics.kept_aside()
        self._log_command(f"a copy is saved as {copy.name}: {copy.because}")
        self.state_view.refresh()

    def _on_alarm_ended(self, text: str) -> None:
        self._log_command(text)
        self.state_view.refresh()

    async def _watch_renewal(self) -> None:
        """Warn in `status` if our certificate expires, although the files have a later one.

        HAD reports all other expiries. But HAD may have read the new files without this daemon.
        """
        while self._prepared.tls is not None:
            await asyncio.sleep(tls.LOOK_SECONDS)
            if not tls.expiry_fault(self._prepared.tls):
                continue
            with contextlib.suppress(OSError):
                files = await in_a_daemon_thread("tls", lambda: expiry_in_files(self.config.tls))
                if self._prepared.tls.expiry.at < files.at < NEVER:
                    text = (
                        "the replication daemon still uses the old certificate, which expires"
                        f" before the new one; run `{HADELECT} reload` there"
                    )
                    self.driver.submit(Warned.about(FaultName.CERTIFICATE_EXPIRES, (text,)))

    def _alarm(self, warned: Warned) -> None:
        self.metrics.alarming_asides = sum(copy.alarms for copy in self.state_view.asides)
        self.driver.submit(warned)
        # This head node may have made a saved copy only after the pool restored its content. So
        # AnsweredAlarms must check the alarms against the known restores again.
        if self.peers.restores.newest:
            self.peers.restores.changed.set()

    def _roots(self) -> str:
        return ", ".join(str(root) for root in self.spec.roots)

    # --- Events of the streams: peers.StreamListener ---

    def peer_up(self, name: Name) -> None:
        self.driver.submit(PeerUp(name))
        self.state_view.touch()

    def peer_down(self, name: Name, because: str) -> None:
        self.driver.submit(PeerDown(name, because))
        self.state_view.touch()

    def heard(self, name: Name, advert: Advert) -> None:
        self.driver.submit(Heard(name, advert))

    def refused(self, because: str) -> None:
        self.metrics.refused(because)

    def _follow(self, agreed: Members) -> None:
        """Switch to the head nodes that the pool has agreed on. They override the configuration."""
        old, term_offsets = self.driver.rules, agreed.term_offsets
        members = tuple([Name(daemon.name) for daemon in agreed.daemons])
        self._is_member = old.me in members
        if not self._is_member:  # This head node was removed from the pool, so it has no peers.
            members, term_offsets = (old.me,), (old.term_offset,)
        self.book.move([daemon for daemon in agreed.daemons if daemon.name != old.me])
        self.peers.follow(members)
        if members != old.members:
            self.note(f"the members are {' '.join(members)}")
        if (members, term_offsets) != (old.members, old.term_offsets):
            self.driver.rules = replace(old, members=members, term_offsets=term_offsets)
            self.alone = members == (old.me,)
            self.driver.submit(Reloaded())
            self.setup.check_again()

    def _peers(self) -> Sequence[PeerView]:
        peers = self.peers
        return [
            PeerView(name, peers.trouble(name), peers.advert(name))
            for name in self.driver.rules.peers
        ]

    # --- Logging ---

    def note(self, text: str, *, warning: bool = False) -> None:
        if warning:
            self.log.warning(text)
        else:
            self.log.info(text)

    def _warn(self, text: str) -> None:
        self.note(text, warning=True)

    def _log_command(self, text: str) -> None:
        self.note(text)
        self.local.tell(text, warning=False)

    def _emit(self, effect: Emit) -> None:
        fields = {"matter": effect.matter.value, "version": str(effect.version or "")}
        if effect.warning:
            self.log.warning(effect.because, **fields)
        elif effect.matter in QUIET:
            self.log.debug(effect.because, **fields)
        else:
            self.log.info(effect.because, **fields)
        if effect.matter in FOR_HAD:
            self.local.tell(effect.because, warning=effect.warning)

    def _counts(self) -> pb.Counts:
        metrics = self.metrics
        return pb.Counts(
            bytes_in=metrics.bytes_in,
            bytes_out=metrics.bytes_out,
            conflicts=metrics.conflicts,
            asides=len(self.state_view.asides),
            alarming_asides=metrics.alarming_asides,
            refused=metrics.refusals,
        )

    # --- A reload: reload.Reloadable ---

    def reload(self, operator: str) -> None:
        """Begin to reload the configuration in the background. `operator` says who has asked."""
        self._reloads.ask(operator)

    async def _reload_for_had(self, operator: str) -> pb.ReloadDaemonReply:
        result = await self._reloads.reload(operator)
        changes = [
            pb.DaemonChange(
                name=one.name,
                old=printable(one.old),
                new=printable(one.new),
                needs_restart=one.needs_restart_of(UsedBy.REPLICATION),
            )
            for one in result.differences
        ]
        values = {name: os.fsencode(text) for name, text in self.config.values}
        problems = map(printable, result.problems)
        return pb.ReloadDaemonReply(problems=problems, changes=changes, values=values)

    def reloading(self) -> None:
        self._systemd.reloading()

    def refuse_reload(self, outcome: ReloadResult) -> None:
        self._reload_failed = True
        self.note(outcome.text, warning=True)
        text = printable(f"replication daemon: {outcome.text}")
        self.driver.submit(Warned.about(FaultName.RELOAD_REFUSED, (text,)))
        self._systemd.ready("replicating")

    def adopt(self, found: NewConfig, outcome: ReloadResult) -> ReloadResult:
        """Put the configuration, certificates and log that a reload has read into force.

        Return `outcome`, with a warning added for each change that needs a restart.
        """
        config = found.merged
        if found.pair is not None and self._prepared.tls is not None:
            self._prepared.tls.renew(found.pair)
            self.driver.submit(Warned(FaultName.CERTIFICATE_EXPIRES, ()))
        self.log.reopen(found.log, debug=config.log.debug)
        self.config = config
        rules = self.driver.rules  # HAD may have sent other head nodes than the file lists.
        self.driver.rules = replace(
            rules_of(config), members=rules.members, term_offsets=rules.term_offsets
        )
        self.store.keep = self.spec.keep
        self._ours.connection_timeout = config.connection_timeout
        self.driver.submit(Reloaded())
        self.setup.check_again()
        waiting = tuple(
            printable(str(one))
            for one in outcome.differences
            if one.needs_restart_of(UsedBy.REPLICATION)
        )
        self.driver.submit(Warned.about(FaultName.RESTART_PENDING, waiting))
        self.driver.submit(Warned(FaultName.RELOAD_REFUSED, ()))
        self.note(outcome.text, warning=bool(waiting))
        self._reload_failed = False
        self._systemd.ready("replicating")
        return replace(outcome, warnings=(*config.warnings, *waiting))

    # --- HTTP ---

    def _serve_http(self) -> None:
        """Serve REPLICATION_HTTP_ADDRESS if it is set. Raise PortError if it cannot be used."""
        address = self.spec.http_address
        if address is None:
            return
        now = asyncio.get_running_loop().time
        view = HttpView(
            leads=lambda: self.local.update.leads,
            alive=lambda: now() - self._pulse_at < DEAD_AFTER,
            ready=lambda: self.driver.replica.ready,
            status=lambda: {"version": str(self.driver.replica.version or "")},
            page=lambda: f"{self.driver.replica}\n",
            metrics=self._metrics_text,
        )
        try:
            self._http = HttpServer(address, view)
        except OSError as error:
            why = (error.strerror or str(error)).lower()
            raise PortError(
                f"REPLICATION_HTTP_ADDRESS: {address[0]}:{address[1]}: {why};"
                " name another address, or off"
            ) from None
        if address[1] == 0:
            self.note(f"HTTP on port {self._http.port}")

    def _metrics_text(self) -> bytes:
        return self.metrics.scrape(self._readings(), is_member=self._is_member)

    def _readings(self) -> Iterator[Reading]:
        copy, tls = self.driver.replica, self._prepared.tls
        yield from copy_readings(copy)
        yield "replica_lag_seconds", copy.lag_ms / 1000
        yield "replica_ready", copy.ready
        yield "replica_asides", len(self.state_view.asides)
        yield "replica_asides_alarming", self.metrics.alarming_asides
        yield "replica_had_up", self.local.connected
        yield "replica_memory_bytes", peak_memory()
        yield "config_reload_failed", self._reload_failed
        yield "certificate_expiry_timestamp_seconds", expiry_in_use(tls).at
        yield "certificate_warning_timestamp_seconds", expiry_in_use(tls).warns_at
        yield "lines_dropped", self.log.dropped, "log"
        for name in self.driver.rules.peers:
            yield "replica_peer_up", self.peers.connected(name), name
