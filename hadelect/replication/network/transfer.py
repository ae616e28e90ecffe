"""Sends and receives versions between replication daemons, within the rate limit."""

import asyncio
import contextlib
import dataclasses
import itertools
import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from contextlib import aclosing
from secrets import compare_digest
from typing import Any

import grpc
import grpc.aio

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import Lineage, Version
from hadelect.core.vocabulary import Name
from hadelect.net.fields import ProtocolError
from hadelect.net.transport import STREAM_ERRORS, Unresolvable, reason
from hadelect.net.wire import put_version, take_version
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files import meter
from hadelect.replication.files.disk import GoneError, StoreError, Worker
from hadelect.replication.files.manifest import BlockRef, InvalidFromPeer
from hadelect.replication.metrics import Metrics
from hadelect.replication.network import wire
from hadelect.replication.network.channels import Channels
from hadelect.replication.network.peers import HandshakeRefused, LocalMember, Peers
from hadelect.replication.store.incoming import IncomingVersion
from hadelect.replication.store.version_store import Store

# --- REPLICATION_RATE_LIMIT: bytes per second, each way ---
#
# 1. A message waits until the limit allows it. A new limit applies within STEP_SECONDS.
# 2. A small message is sent at once, and delays later messages instead. So a change of a few bytes
#    does not wait for the gigabyte that another member gets.

BURST_SECONDS = 0.1  # After an idle time, this many seconds' worth of bytes pass without a wait.
STEP_SECONDS = 1.0
SMALL = 64 << 10  # A message of up to this many bytes is small.
MAX_BACKLOG = 4 << 20  # If more bytes than this are waiting, small messages wait too.


class RateLimit:
    """Delays either what this daemon sends or what it receives."""

    def __init__(self, limit: Callable[[], int]) -> None:
        """`limit` returns the current limit in bytes per second, or 0 for no limit."""
        self._limit = limit
        # The bytes that were requested, and the bytes that the limit has allowed.
        self._asked = self._paid = 0.0
        self._at = 0.0  # `_paid` includes the allowance up to this time.

    async def take(self, size: int) -> None:
        """Wait until the rate limit allows `size` more bytes to be transferred."""
        # Call this before `_asked` grows. Otherwise a long idle time would pay for all of `size`,
        # instead of for at most BURST_SECONDS.
        self._paid_by_now()
        self._asked += size
        mine = self._asked
        allowed = MAX_BACKLOG if size <= SMALL else 0
        try:
            while True:
                backlog = mine - self._paid_by_now() - allowed
                if backlog <= 0:
                    return
                await asyncio.sleep(min(STEP_SECONDS, backlog / self._limit()))
        except asyncio.CancelledError:
            self._paid += size
            raise

    def _paid_by_now(self) -> float:
        now, limit = asyncio.get_running_loop().time(), self._limit()
        if limit:
            earned = self._paid + (now - self._at) * limit
            self._paid = min(earned, self._asked + BURST_SECONDS * limit)
        else:
            self._paid = self._asked
        self._at = now
        return self._paid


# --- The sender: entries and blocks of a version, for other daemons ---
#
# 1. Only peers are answered (peers.py), and each peer gets at most UPLOADS transfers at a time.
# 2. A version is pinned while it is served, so that it is not deleted. MAX_TRANSFER_LIFETIME limits
#    how long that may take, if the user has set it.
# 3. Only a few messages are in memory, whatever the size of the state.

UPLOADS = 2  # At most this many transfers to one peer run at a time.
BATCH_SECONDS = 1.0  # On a slow disk, send a partial batch after this time.
KEEPALIVE_SECONDS = 3.0  # The interval of empty messages while the rate limit delays a real one.
# One message has about this many bytes of entries. The receiver stores them while the sender reads
# the next entries.
LIST_BYTES = 64 << 10
# Opening a file takes about as long as reading this many bytes. So when a message is filled, each
# piece of a file counts as this much larger.
OPEN_COST = 16 << 10
MAX_WANTED = 256  # One request names at most this many pieces.


class Busy(Exception):
    """Too many transfers to the requesting peer are running already."""


@frozen_struct
class TransferDeps:
    store: Store
    worker: Worker  # The store's thread.
    # The thread that reads versions for peers. It is separate, so that no peer waits for a
    # snapshot.
    upload_worker: Worker
    rate: RateLimit
    rate_in: RateLimit
    metrics: Metrics
    packed: Callable[[], bool]  # Returns whether REPLICATION_COMPRESSION is zstd.
    lifetime: Callable[[], float]  # Returns MAX_TRANSFER_LIFETIME.
    asked_lifetime: Callable[[], float | None]  # The same, but None unless the user has set it.


class Uploads:
    """Answers the calls with which peers fetch a version: first its entries, then its blocks."""

    def __init__(self, ours: LocalMember, deps: TransferDeps, host: Callable[[Name], str]) -> None:
        self._local = ours
        self._deps = deps
        self._host = host
        self._running: Counter[Name] = Counter()
        # The pin of the last version whose entries each peer has requested.
        self._held: dict[Name, int | None] = {}

    async def changes(self, request: pb.ChangesRequest, context: Any) -> AsyncIterator[bytes]:
        """Yield messages with the entries in which the requested version differs from the base."""
        # The version stays pinned, because the peer's next list of files will be the difference
        # from this version.
        async with self._admitted(
            request.asker, request.version, context, keep_pin=True
        ) as version:
            asked = take_version(request.base) if request.HasField("base") else None
            async with PartsAhead(self._deps, self._entries(version, asked)) as parts:
                async for part in parts:
                    yield part

    def _entries(self, version: Version, asked: Version | None) -> Iterator[bytes]:
        """Yield messages with the entries of `version` that differ from the peer's version `asked`.

        If `asked` is None or is not stored here, list all entries. Raises GoneError if `version` is
        not stored here.
        """
        read_only = self._deps.store.read_only
        lineage = read_only.knows(version)
        if lineage is None:
            raise GoneError(f"version {version} is not stored here any more")
        base = asked if asked is not None and read_only.knows(asked) is not None else None
        source = read_only.changes(version, base)
        part = pb.ChangesPart(
            line=wire.put_lineage(lineage),
            mac=self._local.seal.of_lineage(lineage),
            base=put_version(base),
        )
        part.total_entries, part.total_bytes = read_only.totals(version)
        while not part.last:
            batch = next_batch(source, LIST_BYTES, wire.weight)
            part.entries.extend(map(wire.put_entry, batch))
            part.last = not batch
            yield part.SerializeToString()
            part = pb.ChangesPart(last=part.last)

    async def blocks(self, request: pb.BlocksRequest, context: Any) -> AsyncIterator[bytes]:
        async with self._admitted(request.asker, request.version, context) as version:
            if len(request.wanted) > MAX_WANTED:
                raise InvalidFromPeer(
                    f"the request asks for {len(request.wanted)} pieces of files, but at most"
                    f" {MAX_WANTED} are allowed"
                )
            refs = [wire.take_ref(ref) for ref in request.wanted]
            packed = request.zstd and self._deps.packed()
            async with PartsAhead(self._deps, self._pieces(version, refs, packed=packed)) as parts:
                async for part in parts:
                    yield part

    def _pieces(
        self, version: Version, refs: Sequence[BlockRef], *, packed: bool
    ) -> Iterator[bytes]:
        """Yield messages with the requested blocks of `version`.

        `packed` allows compression. Raises GoneError if the store does not have `version`, and
        StoreError if the store cannot be read.
        """
        source = self._deps.store.read_only.read(version, refs)
        while found := next_batch(source, wire.PART_BYTES, lambda piece: len(piece) + OPEN_COST):
            yield wire.put_pieces(found, packed=packed)

    @contextlib.asynccontextmanager
    async def _admitted(
        self, asker: pb.Asker, asked: pb.Version, context: Any, *, keep_pin: bool = False
    ) -> AsyncIterator[Version]:
        """Check a peer's credentials, and give the `with` block the version that the peer wants.

        The gRPC call is aborted if the peer is refused, or if the transfer in the block fails. The
        version is protected from deletion during the block. With `keep_pin`, it stays protected
        until this peer's next request with `keep_pin`.
        """
        code, why = grpc.StatusCode.OK, ""
        try:
            name = self._local.answerable(asker)
            self._local.admit(name, context, self._host(name))
            version = take_version(asked)
            async with self._upload_slot(name), self._pinned(version, name if keep_pin else None):
                async with asyncio.timeout(self._deps.asked_lifetime()):
                    yield version
        except HandshakeRefused as error:
            code, why = grpc.StatusCode.PERMISSION_DENIED, str(error)
        except (ProtocolError, InvalidFromPeer) as error:
            code, why = grpc.StatusCode.INVALID_ARGUMENT, str(error)
        except GoneError as error:
            code, why = grpc.StatusCode.NOT_FOUND, str(error)
        except StoreError as error:
            code, why = grpc.StatusCode.INTERNAL, str(error)
        except Busy as error:
            code, why = grpc.StatusCode.RESOURCE_EXHAUSTED, str(error)
        except TimeoutError:
            code, why = (
                grpc.StatusCode.DEADLINE_EXCEEDED,
                "the transfer took longer than MAX_TRANSFER_LIFETIME",
            )
        if why:
            self._deps.metrics.transfer("out", code.name.lower())
            await context.abort(code, why)

    @contextlib.asynccontextmanager
    async def _upload_slot(self, name: Name) -> AsyncIterator[None]:
        if self._running[name] >= UPLOADS:
            raise Busy(f"{UPLOADS} transfers to {name} run already")
        self._running[name] += 1
        try:
            yield
        finally:
            self._running[name] -= 1

    @contextlib.asynccontextmanager
    async def _pinned(self, version: Version, holder: Name | None) -> AsyncIterator[None]:
        read_only, upload_worker = self._deps.store.read_only, self._deps.upload_worker
        pins: list[int] = []  # The thread fills `pins`, so that a cancellation loses no pin.
        try:
            await upload_worker.do(lambda: pins.append(read_only.pin(version)))
            yield
        finally:
            number = pins[0] if pins else None
            if holder is not None and pins:
                number, self._held[holder] = self._held.get(holder), number
            if number is not None:
                await asyncio.shield(upload_worker.do(lambda: read_only.unpin(number)))


class PartsAhead:
    """Reads ahead while a version or saved copy is sent to a peer.

    `async with` gives an iterator over the messages to send. Each next message is read from the
    disk while the previous one is being sent.
    """

    def __init__(self, deps: TransferDeps, source: Iterator[bytes]) -> None:
        self._deps = deps
        self._source = source
        self._throttled = False
        self._next: asyncio.Task[bytes | None] | None = None

    async def __aenter__(self) -> AsyncIterator[bytes]:
        self._begin()
        return self._parts()

    async def __aexit__(self, *_: object) -> None:
        if self._next is not None:
            self._next.cancel()
            await asyncio.gather(self._next, return_exceptions=True)

    def _begin(self) -> asyncio.Task[bytes | None]:
        self._next = asyncio.get_running_loop().create_task(self._make_part())
        return self._next

    async def _make_part(self) -> bytes | None:
        """Read the next message, and wait for the rate limit. Return None at the end."""
        part = await self._deps.upload_worker.do(lambda: next(self._source, None))
        self._throttled = True
        if part is not None:
            await self._deps.rate.take(len(part))
        self._throttled = False
        return part

    async def _parts(self) -> AsyncIterator[bytes]:
        """Yield the messages to send to the downloading peer.

        While the rate limit delays a message, yield an empty one every KEEPALIVE_SECONDS, so that
        the peer does not time out. While the disk hangs, yield nothing, so that the peer does time
        out.
        """
        assert self._next is not None
        while True:
            done, _ = await asyncio.wait((self._next,), timeout=KEEPALIVE_SECONDS)
            if done:
                part = self._next.result()
                if part is None:
                    return
                self._begin()
                self._deps.metrics.sent(len(part))
                yield part
            elif self._throttled:
                yield b""


def next_batch[Item](source: Iterator[Item], size: int, weigh: Callable[[Item], int]) -> list[Item]:
    """Take items until they weigh `size` bytes together, or until BATCH_SECONDS have passed.

    The list is empty if `source` is exhausted.
    """
    batch: list[Item] = []
    total, until = 0, time.monotonic() + BATCH_SECONDS
    for item in source:
        batch.append(item)
        total += weigh(item)
        if total >= size or time.monotonic() >= until:
            break
    return batch


# --- The receiver: the entries of a version, then the missing blocks ---
#
# 1. Everything is checked. The version must have the right seal (peers.py). The store checks the
#    entries by the version's digest, and each block by its own digest. Any error stops the
#    transfer.
# 2. An interrupted transfer resumes where it stopped.
# 3. A transfer stops after IDLE_SECONDS of silence. If the user has set MAX_TRANSFER_LIFETIME, the
#    entries and the blocks may each take that long. Our own work between them has no limit, because
#    every attempt would repeat that work, and might never reach the blocks.
# 4. Only a few messages are in memory, whatever the size of the state.
# 5. A running update of the second copy (Store.catch_up) is finished first. Otherwise its files
#    would have to be read again.

CHANGES = "/hadelect.v1.Replication/Changes"
BLOCKS = "/hadelect.v1.Replication/Blocks"
IDLE_SECONDS = 15.0  # Must exceed KEEPALIVE_SECONDS, or a rate-limited sender would time out.
REQUEST_BYTES = 32 * 1024  # The paths in one request for blocks have about this many bytes at most.

type Blocks = list[tuple[BlockRef, bytes | memoryview]]


class PeerError(Exception):
    """A peer does not answer, or has sent invalid data."""


@dataclasses.dataclass(slots=True)
class Progress:
    source: Name
    version: Version
    began: float  # On the event loop's clock.
    got: int = 0  # The bytes of content that were received.
    of: int = 0  # The bytes to receive in all, or 0 until that is known.

    @property
    def percent(self) -> int:
        return min(100, 100 * self.got // self.of) if self.of else 0


class Downloads:
    """Fetches versions from peers into the store, one version at a time."""

    def __init__(self, ours: LocalMember, peers: Peers, deps: TransferDeps) -> None:
        self._local = ours
        self._peers = peers
        self.channels = Channels(peers.channel)
        self._deps = deps
        self.progress: Progress | None = None
        # The store's `meter.done` at the last fetch's beginning, and the work of a first copy.
        self._work = 0, 0
        self.changed: Callable[[], None] = lambda: None

    @property
    def percent_of_first_copy(self) -> int:
        """Return how far the last fetch, its installation and its second copy have come."""
        before, whole = self._work
        return meter.percent(self._deps.store.meter.done - before, whole)

    async def fetch(self, source: Name, lineage: Lineage) -> None:
        """Download a version into the store, verify it, and sync it. The live files do not change.

        Raises GoneError if the peer does not have the version any more, PeerError if the peer fails
        or sends invalid data, and StoreError if this member cannot store the version.
        """
        began = asyncio.get_running_loop().time()
        self.progress = Progress(source, lineage.version, began)
        self._work = self._deps.store.meter.done, 0
        result = "failed"
        try:
            await self._fetch(source, lineage)
            result = "ok"
        except (InvalidFromPeer, ProtocolError) as error:
            self._deps.metrics.refused("transfer")
            result = "refused"
            raise PeerError(
                f"what {source} sent of {lineage.version} is refused: {error}"
            ) from None
        except Unresolvable as error:
            raise PeerError(str(error)) from None
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.NOT_FOUND:
                raise GoneError(f"{source}: {error.details()}") from None
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                self._peers.unanswered(source)
            raise PeerError(f"{source}: {reason(error, self._local.tls)}") from None
        except STREAM_ERRORS as error:
            raise PeerError(f"{source}: {reason(error)}") from None
        finally:
            self.progress = None
            self._deps.metrics.transfer("in", result)
            self.changed()

    @contextlib.asynccontextmanager
    async def _within_lifetime(self, source: Name, lineage: Lineage) -> AsyncIterator[None]:
        limit = self._deps.asked_lifetime()
        try:
            async with asyncio.timeout(limit):
                yield
        except TimeoutError:
            raise PeerError(
                f"the transfer of {lineage.version} from {source} took longer than"
                f" MAX_TRANSFER_LIFETIME ({limit:g} s);"
                " if the next attempts get no further, raise that variable on all head nodes"
            ) from None

    async def _fetch(self, source: Name, lineage: Lineage) -> None:
        worker = self._deps.worker
        life = self._peers.life(source)
        if not life:
            raise PeerError(f"{source} is not connected: {self._peers.trouble(source)}")
        asker = self._local.asker(life)
        with contextlib.suppress(StoreError):  # CatchUpTask reports such an error.
            while await worker.do(self._deps.store.catch_up):
                pass
        async with self.channels.to(source, life) as channel:
            async with self._within_lifetime(source, lineage):
                incoming = await self._entries(channel, asker, lineage)
            # Releases before 0.8.0 send no totals.
            self._work = self._work[0], meter.work_of_first_copy(*incoming.totals)
            try:
                wanted = await worker.do(lambda: BlockRequests(incoming))
                async with self._within_lifetime(source, lineage):
                    await self._fetch_missing_blocks(channel, asker, incoming, wanted)
                await worker.do(incoming.complete)
            finally:
                await asyncio.shield(worker.do(incoming.close))

    # --- Entries ---

    async def _entries(
        self, channel: grpc.aio.Channel, asker: pb.Asker, lineage: Lineage
    ) -> IncomingVersion:
        held = self._deps.store.held
        base = held.version if held is not None else None
        request = pb.ChangesRequest(
            asker=asker, version=put_version(lineage.version), base=put_version(base)
        )
        incoming: IncomingVersion | None = None
        ended = whole = False
        try:
            async with aclosing(read_ahead(self._answers(channel, CHANGES, request))) as answers:
                async for data in answers:
                    part = wire.parsed(pb.ChangesPart, data, 4 * LIST_BYTES)
                    if incoming is None:
                        incoming = await self._begin(part, lineage, base)
                    await self._take_entries(incoming, part)
                    ended = part.last
            if incoming is None or not ended:
                raise InvalidFromPeer("its list of files is incomplete")
            whole = True
            return incoming
        finally:
            if incoming is not None and not whole:
                await asyncio.shield(self._deps.worker.do(incoming.close))

    async def _begin(
        self, part: pb.ChangesPart, lineage: Lineage, base: Version | None
    ) -> IncomingVersion:
        if wire.take_lineage(part.line) != lineage:
            raise InvalidFromPeer("it is not the requested version")
        if not compare_digest(part.mac, self._local.seal.of_lineage(lineage)):
            raise InvalidFromPeer(
                "its signature is wrong: REPLICATION_KEY_FILE differs, or the data is forged"
            )
        used = take_version(part.base) if part.HasField("base") else None
        if used is not None and used != base:
            raise InvalidFromPeer("its changes are based on another version than requested")
        store = self._deps.store
        self._work = self._work[0], meter.work_of_first_copy(part.total_entries, part.total_bytes)
        return await self._deps.worker.do(lambda: store.receive(lineage, used))

    async def _take_entries(self, incoming: IncomingVersion, part: pb.ChangesPart) -> None:
        changes = [wire.take_entry(entry) for entry in part.entries]

        def take() -> None:
            for change in changes:
                incoming.entry(change)

        await self._deps.worker.do(take)

    # --- Blocks ---

    async def _fetch_missing_blocks(
        self,
        channel: grpc.aio.Channel,
        asker: pb.Asker,
        incoming: IncomingVersion,
        wanted: BlockRequests,
    ) -> None:
        assert self.progress is not None
        self.progress.of = incoming.bytes_missing
        version = put_version(incoming.lineage.version)
        request = pb.BlocksRequest(asker=asker, version=version, zstd=True)
        async with aclosing(read_ahead(self._blocks(channel, request, wanted))) as parts:
            async for part in parts:
                await self._put(incoming, part)

    async def _blocks(
        self, channel: grpc.aio.Channel, request: pb.BlocksRequest, wanted: BlockRequests
    ) -> AsyncGenerator[Blocks]:
        """Request the missing blocks in batches, and yield the blocks in each received message.

        Raises InvalidFromPeer if the peer's answer is invalid or incomplete.
        """
        following = await self._deps.worker.do(wanted.next)
        while refs := following:
            following, is_listed = [], False
            request.ClearField("wanted")
            request.wanted.extend(map(wire.put_ref, refs))
            async with aclosing(self._answers(channel, BLOCKS, request)) as answers:
                async for data in answers:
                    # List the next batch at the first answer, because afterwards the store's
                    # thread is busy writing the received blocks.
                    if not is_listed:
                        following, is_listed = await self._deps.worker.do(wanted.next), True
                    found = wire.take_pieces(data, refs)
                    yield list(zip(refs, found, strict=False))
                    refs = refs[len(found) :]
            if refs:
                raise InvalidFromPeer(
                    f"the data ends too early, and {len(refs)} pieces of files are missing"
                )

    async def _put(self, incoming: IncomingVersion, part: Blocks) -> None:
        await self._deps.worker.do(lambda: incoming.blocks(part))
        assert self.progress is not None
        self.progress.got += sum(len(data) for _, data in part)
        self.changed()

    # --- Entries and blocks ---

    async def _answers(
        self, channel: grpc.aio.Channel, method: str, request: Any
    ) -> AsyncGenerator[bytes]:
        """Make a streaming gRPC call, and yield the peer's messages without the keepalives.

        Raises PeerError if the peer is silent for too long, and the errors of gRPC.
        """
        ask: Any = channel.unary_stream(method)
        call = ask(request.SerializeToString())
        try:
            while isinstance(data := await _next_of(call), bytes):
                if data:  # Otherwise it is a keepalive.
                    self._deps.metrics.got(len(data))
                    await self._deps.rate_in.take(len(data))
                    yield data
        finally:
            call.cancel()


async def read_ahead[Item](source: AsyncGenerator[Item]) -> AsyncGenerator[Item]:
    """Yield the items of `source`, and fetch each next item while the caller handles this one.

    So the sending and the receiving daemon work at the same time.
    """
    reading = asyncio.ensure_future(anext(source, None))
    try:
        while (item := await reading) is not None:
            reading = asyncio.ensure_future(anext(source, None))
            yield item
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
        await source.aclose()


async def _next_of(call: Any) -> Any:
    """Return the next message of a streaming gRPC call, or gRPC's marker for the end.

    Raises PeerError if nothing arrives for IDLE_SECONDS, and the errors of gRPC.
    """
    try:
        async with asyncio.timeout(IDLE_SECONDS):
            return await call.read()
    except TimeoutError:
        raise PeerError(f"it sent nothing for {IDLE_SECONDS:g} s") from None


class BlockRequests:
    """Lists the blocks that must be downloaded, in batches that each fit into one request.

    It accesses the disk, so use it only in the thread that works on the store.
    """

    def __init__(self, incoming: IncomingVersion) -> None:
        """Find out which blocks are missing.

        This may take long, because the blocks that this member already has are copied first. Raises
        InvalidFromPeer if the peer's files do not match the version's hash, and StoreError if the
        disk fails or is full.
        """
        self._refs: Iterator[BlockRef] = incoming.missing()
        self._first = list(itertools.islice(self._refs, 1))

    def next(self) -> list[BlockRef]:
        batch, self._first = self._first, []
        size = sum(len(ref.path) for ref in batch)
        while len(batch) < MAX_WANTED and size < REQUEST_BYTES:
            ref = next(self._refs, None)
            if ref is None:
                break
            batch.append(ref)
            size += len(ref.path) + 16
        return batch
