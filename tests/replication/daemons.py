"""Replication daemons of one pool in one process, with real sockets and scripted HADs."""

import asyncio
import fcntl
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any, Self

import grpc.aio

from hadelect.config.model import Address, Config, ControlleeSpec, LogSpec, ReplicationSpec, TlsSpec
from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Version
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.daemon.daemon import (
    LOCK,
    MemberDeps,
    ReplicationDaemon,
    options_of,
    prepare,
)
from hadelect.replication.daemon.driver import Core
from hadelect.replication.files.disk import Worker
from hadelect.replication.files.manifest import BlockRef, EntryChange
from hadelect.replication.store.version_store import Options, Store
from hadelect.supervisor.linux import Notifier
from hadelect.system.threads import in_a_thread
from tests.had.members import config_of, free_addresses
from tests.replication import small_policy
from tests.support.waiting import async_wait_until

__all__ = ["RunningDaemon", "ScriptedHad", "Settings", "free_addresses", "pool", "running"]

type Settings = dict[str, Any]


class AlterableStore(Store):
    """A store that can be made to send altered blocks."""

    altered: Callable[[bytes], bytes] = staticmethod(bytes)

    @classmethod
    def open(cls, directory: Path, roots: Sequence[Path], options: Options) -> Self:
        store = super().open(directory, roots, options)
        read, items = store.read_only.read, store.read_only.items

        def other(version: Version, wanted: Iterable[BlockRef]) -> Iterator[bytes]:
            for piece in read(version, wanted):
                yield store.altered(piece)

        def other_items(version: Version) -> Iterator[EntryChange | bytes]:
            for item in items(version):
                yield store.altered(item) if isinstance(item, bytes) else item

        store.read_only.items = other_items  # type: ignore[method-assign]
        store.read_only.read = other  # type: ignore[method-assign]
        return store


class RunningDaemon:
    """One daemon, its store and its directory."""

    def __init__(self, daemon: ReplicationDaemon, store: AlterableStore, root: Path) -> None:
        self.daemon, self.store, self.root = daemon, store, root
        self.task: asyncio.Task[int] | None = None
        self.written = daemon.config  # The configuration that a reload reads.

    def content(self) -> dict[str, bytes]:
        """Return the content of each live file, by its relative path."""
        files = [path for path in self.root.rglob("*") if path.is_file()]
        return {str(path.relative_to(self.root)): path.read_bytes() for path in files}

    def replace_file(self, name: str, content: bytes) -> None:
        """Write atomically, because the daemon may take a truncated file for a deleted state."""
        draft = self.root.with_suffix(".draft")
        draft.write_bytes(content)
        draft.replace(self.root / name)

    @contextmanager
    def scheduler_lock(self) -> Iterator[None]:
        """Hold the lock on the state, as a running scheduler does."""
        with (self.daemon.config.state_dir / LOCK).open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
            yield

    @property
    def state(self) -> small_policy.State:
        state = self.daemon.driver._state
        assert isinstance(state, small_policy.State)
        return state


def config(
    members: tuple[Address, ...], place: int, daemons: tuple[Address, ...], home: Path
) -> Config:
    me = members[place]
    root = home / f"live{place}"
    root.mkdir(parents=True, exist_ok=True)
    spec = ReplicationSpec(
        daemons=daemons,
        me=daemons[place],
        roots=(root,),
        interval=300.0,
        settle=0.02,
        max_lag=300.0,
        flush_timeout=30.0,
        keep=5,
        transfer_lifetime=30.0,
        rate_limit=0,
        compression="none",
        key_file=None,
        snapshot_command=(),
        http_address=None,
        log=LogSpec(path=home / f"log{place}"),
    )
    found = config_of(me, members, home)
    return replace(found, replication=spec, log=spec.log, controllee=ControlleeSpec("X", ()))


@asynccontextmanager
async def running(config: Config, core: Core = small_policy) -> AsyncIterator[RunningDaemon]:
    assert config.replication is not None
    crashed: list[str] = []
    around = MemberDeps(core, lambda: crashed.append("bug"), Notifier({}), read=lambda: one.written)
    root = config.replication.roots[0]
    worker = Worker()
    async with AsyncExitStack() as at_exit:
        store = await worker.do(lambda: AlterableStore.open(*options_of(config)))
        # A real daemon relies on its exit to close the store and end the threads. A test cannot.
        at_exit.callback(store.close)
        daemon = ReplicationDaemon(prepare(config), around, (worker, store))
        for each in (worker, daemon._upload_worker):
            at_exit.push_async_callback(in_a_thread, each._thread.shutdown)
        await daemon.start()
        one = RunningDaemon(daemon, store, root)
        one.task = asyncio.create_task(daemon.run())
        try:
            yield one
        finally:
            daemon.stop_soon()
            await one.task
            await daemon.stop()
            assert not crashed


@asynccontextmanager
async def pool(
    home: Path, count: int = 2, tls: TlsSpec | None = None, **settings: Any
) -> AsyncIterator[list[RunningDaemon]]:
    """Run connected daemons, with `settings` as fields of their ReplicationSpec."""
    members, daemons = free_addresses(count), free_addresses(count)
    async with _all(
        [
            replace(found, tls=tls, replication=replace(found.replication, **settings))  # type: ignore[type-var]
            for found in (config(members, place, daemons, home) for place in range(count))
        ]
    ) as found:
        await async_wait_until(lambda: all(is_connected_to_all(one) for one in found))
        yield found


@asynccontextmanager
async def _all(configs: list[Config]) -> AsyncIterator[list[RunningDaemon]]:
    if not configs:
        yield []
        return
    async with running(configs[0]) as one, _all(configs[1:]) as others:
        yield [one, *others]


def is_connected_to_all(one: RunningDaemon) -> bool:
    daemon = one.daemon
    return all(daemon.peers.connected(name) for name in daemon.driver.rules.peers)


class ScriptedHad:
    """A scripted HAD on the daemon's Unix socket."""

    def __init__(self, daemon: ReplicationDaemon) -> None:
        self._daemon = daemon
        self.heard: list[pb.ToHad] = []
        self.heard_at: list[float] = []

    async def __aenter__(self) -> Self:
        path = self._daemon.config.replication_socket
        self._channel = grpc.aio.insecure_channel(
            f"unix:{path}", options=[("grpc.use_local_subchannel_pool", 1)]
        )
        self._call: Any = self._channel.stream_stream("/hadelect.v1.Local/Follow")()
        self._reader = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._reader.cancel()
        await asyncio.gather(self._reader, return_exceptions=True)
        self._call.cancel()
        await self._channel.close()

    async def _read(self) -> None:
        while isinstance(data := await self._call.read(), bytes):
            self.heard.append(pb.ToHad.FromString(data))
            self.heard_at.append(time.monotonic())

    async def say(self, **word: Any) -> None:
        rules = self._daemon.driver.rules
        said = pb.FromHad(pool=self._daemon.config.pool, member=rules.me, protocol=1, **word)
        await self._call.write(said.SerializeToString())

    async def report_leading(self, term: int) -> None:
        me = self._daemon.driver.rules.me
        await self.say(told=pb.Told(leader=me, term=term, leads=True, started=True))

    async def wait_for_message(self, holds: Callable[[pb.ToHad], bool]) -> pb.ToHad:
        await async_wait_until(lambda: any(holds(word) for word in self.heard))
        return next(word for word in self.heard if holds(word))


def one_member_config(home: Path) -> Config:
    return config(free_addresses(1), 0, free_addresses(1), home)


def name_of(one: RunningDaemon) -> str:
    return one.daemon.driver.rules.me


def saved_copy_root(one: RunningDaemon, copy: str) -> Path:
    return one.store.copies.path / copy / f"0.{one.root.name}"
