"""Lets `hadelect state restore NAME` use a version or a saved copy that is on another member.

A replication daemon first asks a peer to describe its copy of that name, and then downloads the
copy.

1. Only members of the pool are answered, and each member gets only a few calls at a time.
2. A description is authenticated with the pool's key, and has a hash of the copy's content. A
   download that does not match that hash is thrown away.
3. Copies are read in short pieces, so that the usual replication goes on meanwhile.
4. A copy cannot be resumed. So MAX_TRANSFER_LIFETIME limits the time for each piece, not for all.

The calls of `hadelect state forget --pool` are here, too. A saved copy is deleted only if the peer
sends the copy's digest, and has proved who it is with REPLICATION_KEY_FILE or a certificate.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterator, Sequence
from pathlib import Path
from secrets import compare_digest
from typing import Any

import grpc
import grpc.aio

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Name
from hadelect.net.fields import HEX_256, MAX_WORDS, ProtocolError, bounded, words
from hadelect.net.transport import STREAM_ERRORS, Unresolvable, reason
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files import disk
from hadelect.replication.files.disk import GoneError, StoreError
from hadelect.replication.files.manifest import EntryChange, InvalidFromPeer
from hadelect.replication.network import wire
from hadelect.replication.network.peers import MAX_MESSAGE, HandshakeRefused, LocalMember, Peers
from hadelect.replication.network.transfer import (
    IDLE_SECONDS,
    KEEPALIVE_SECONDS,
    OPEN_COST,
    UPLOADS,
    PartsAhead,
    PeerError,
    TransferDeps,
    next_batch,
)
from hadelect.replication.store import named_copy
from hadelect.replication.store.named_copy import PIECE, Content, Delivery, Item, Tally
from hadelect.replication.store.saved_copies import SavedCopy
from hadelect.system.threads import in_a_daemon_thread

SERVICE = "/hadelect.v1.Replication"
LATEST_TIME = 1 << 36  # This many seconds after 1970 is a time in the year 4147.


@frozen_struct
class Description:
    """What one member reports about one of its versions or saved copies."""

    member: Name
    content: Content
    taken_at: float
    because: str
    # True if this saved copy of a version no longer has that version's digest.
    altered: bool = False


Forgotten = pb.ForgetCopyReply


class CopyExchange:
    """Describes, sends and downloads versions and saved copies for a restore."""

    def __init__(
        self,
        ours: LocalMember,
        peers: Peers,
        deps: TransferDeps,
        host: Callable[[Name], str],
        roots: Sequence[Path],
    ) -> None:
        self._local = ours
        self._peers = peers
        self._deps = deps
        self._host = host
        self._roots = roots
        self._running: Counter[Name] = Counter()
        self._pieces_read = 0
        # Called after a saved copy was deleted, with its name and the reason.
        self.forgotten: Callable[[str, str], None] = lambda _name, _because: None

    # --- This member's own copies ---

    async def source_named(self, name: str) -> Version | SavedCopy:
        """Return this member's stored version or saved copy with this name.

        Raises GoneError if there is none, and StoreError if the store cannot be read.
        """
        store = self._deps.store

        def look() -> Version | SavedCopy:
            source = store.source_named(name)
            return store.saved_copy(source) if isinstance(source, str) else source

        return await self._deps.worker.do(look)

    async def describe_own(self, source: Version | SavedCopy) -> Description:
        """Describe one of this member's versions or saved copies.

        A saved copy is read whole. Raises StoreError if `source` is gone or cannot be read.
        """
        me = self._local.me
        if isinstance(source, SavedCopy):
            content = await self.read_through(source)
            altered = source.digest not in {"", content.digest}
            return Description(me, content, source.taken_at, source.because, altered)
        for kept in await self._deps.worker.do(self._deps.store.versions):
            if kept.lineage.version == source:
                content = Content(source.digest, kept.entries, kept.size)
                return Description(me, content, kept.taken_at, "a stored version")
        raise GoneError(f"version {source} is not stored here any more")

    async def read_through(self, source: Version | SavedCopy) -> Content:
        """Read all of a version or saved copy, and return its summary. Raises StoreError."""
        tally = Tally()

        def read_some(items: Iterator[Item]) -> bool:
            batch = next_batch(items, wire.PART_BYTES, _weight)
            for item in batch:
                tally.add(item)
            return bool(batch)

        async with self.opened(source) as items:
            while await self._deps.upload_worker.do(lambda: read_some(items)):
                self._pieces_read += 1
        return tally.content()

    async def saved_copy(self, name: str) -> SavedCopy | None:
        """Return this member's saved copy with this name or path. Raises StoreError."""
        with disk.store_errors("the saved copies"):
            copies = await self._deps.worker.do(self._deps.store.saved_copies)
        return next((copy for copy in copies if copy.is_named(name)), None)

    async def forget_own(self, copy: SavedCopy, because: str) -> None:
        """Delete this saved copy, unless another one has its name by now. Raises StoreError."""
        store = self._deps.store

        def discard() -> Callable[[], None]:
            if store.saved_copy(copy.name).taken_at != copy.taken_at:
                raise GoneError(f"{disk.printable(copy.name)} has changed meanwhile")
            return store.discard(copy.name)

        await in_a_daemon_thread("forget", await self._deps.worker.do(discard))
        self.forgotten(copy.name, because)

    @contextlib.asynccontextmanager
    async def opened(self, source: Version | SavedCopy) -> AsyncIterator[Iterator[Item]]:
        """Give an iterator over the entries and the file content of a version or saved copy.

        A version is protected from deletion meanwhile. Use the iterator only in `upload_worker`.
        """
        store, worker = self._deps.store, self._deps.upload_worker
        opened, items = contextlib.ExitStack(), named_copy.items_of(store, source)

        def begin() -> None:
            if isinstance(source, Version):
                opened.callback(store.read_only.unpin, store.read_only.pin(source))
            opened.callback(items.close)

        try:
            await worker.do(begin)
            yield items
        finally:
            await asyncio.shield(worker.do(opened.close))

    # --- Answering a peer ---

    def handlers(self) -> dict[str, grpc.RpcMethodHandler[Any, Any]]:
        read = pb.CopyRequest.FromString
        return {
            "DescribeCopy": grpc.unary_unary_rpc_method_handler(self._describe, read),
            "ReadCopy": grpc.unary_stream_rpc_method_handler(self._send, read),
            "ForgetCopy": grpc.unary_unary_rpc_method_handler(
                self._forget, pb.ForgetCopyRequest.FromString
            ),
        }

    async def _forget(self, request: pb.ForgetCopyRequest, context: Any) -> bytes:
        ours = self._local
        async with self._admitted(request, context):
            if not compare_digest(request.seal, ours.seal.of_deletion(ours.life, request)):
                await context.abort(
                    grpc.StatusCode.PERMISSION_DENIED,
                    "the request has a wrong signature;"
                    " compare REPLICATION_KEY_FILE on both head nodes",
                )
            if ours.tls is None and not ours.seal.is_secret:
                why = "without TLS or REPLICATION_KEY_FILE, anybody could have sent this request"
                await context.abort(grpc.StatusCode.PERMISSION_DENIED, why)
            outcome = await self._while_reading(self._forget_if_same(request))
        return Forgotten(outcome=outcome).SerializeToString()

    async def _forget_if_same(self, request: pb.ForgetCopyRequest) -> Forgotten.Outcome:
        copy = await self.saved_copy(request.name)
        if copy is None:
            return Forgotten.OUTCOME_ABSENT
        if (await self.read_through(copy)).digest != request.digest:
            return Forgotten.OUTCOME_DIFFERENT
        because = disk.printable(request.because[:MAX_WORDS])
        await self.forget_own(copy, f"{because}, from {request.asker.sender}")
        return Forgotten.OUTCOME_DELETED

    async def _describe(self, request: pb.CopyRequest, context: Any) -> bytes:
        async with self._admitted(request, context):
            message = await self._while_reading(self._description(request.name))
        message.seal = self._seal(request.name, message)
        return message.SerializeToString()

    async def _description(self, name: str) -> pb.CopyDescription:
        try:
            source = await self.source_named(name)
        except GoneError:
            return pb.CopyDescription()
        return _put_description(await self.describe_own(source))

    async def _while_reading[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await `work`, but raise TimeoutError if no piece is read for MAX_TRANSFER_LIFETIME.

        The work gets a task of its own, because even its cancellation waits for a hung disk.
        """
        task, before = asyncio.create_task(work), -1
        try:
            while before != self._pieces_read:
                before = self._pieces_read
                if (await asyncio.wait([task], timeout=self._deps.lifetime()))[0]:
                    return task.result()
        finally:
            task.cancel()
        raise TimeoutError

    def _seal(self, name: str, message: pb.CopyDescription) -> bytes:
        facts = f"{message.digest} {message.entries} {message.bytes} {message.altered}"
        return self._local.seal.of_copy(name, facts)

    async def _send(self, request: pb.CopyRequest, context: Any) -> AsyncIterator[bytes]:
        loop = asyncio.get_running_loop()
        async with (
            self._admitted(request, context),
            asyncio.timeout(self._deps.lifetime()) as limit,
        ):
            finding = asyncio.create_task(self.source_named(request.name))
            try:  # The store's thread may be busy with other work for longer than IDLE_SECONDS.
                while not (await asyncio.wait([finding], timeout=KEEPALIVE_SECONDS))[0]:
                    yield b""
            finally:
                finding.cancel()
            async with (
                self.opened(finding.result()) as items,
                PartsAhead(self._deps, _put_parts(items)) as parts,
            ):
                async for part in parts:
                    limit.reschedule(loop.time() + self._deps.lifetime())
                    yield part

    @contextlib.asynccontextmanager
    async def _admitted(
        self, request: pb.CopyRequest | pb.ForgetCopyRequest, context: Any
    ) -> AsyncIterator[None]:
        """Run the `with` block that answers a peer's request for a version or saved copy.

        Abort the gRPC call instead if the peer's credentials are wrong, or if the peer already has
        UPLOADS such requests running. Also abort the call if the block raises StoreError or
        TimeoutError.
        """
        try:
            peer = self._local.answerable(request.asker)
            self._local.admit(peer, context, self._host(peer))
        except HandshakeRefused as error:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
            raise AssertionError from error  # Not reached, because abort() raises.
        if self._running[peer] >= UPLOADS:
            await context.abort(
                grpc.StatusCode.RESOURCE_EXHAUSTED, f"{peer} has too many transfers running already"
            )
        self._running[peer] += 1
        try:
            yield
        except StoreError as error:
            await context.abort(grpc.StatusCode.INTERNAL, str(error))
        except TimeoutError:
            await context.abort(
                grpc.StatusCode.DEADLINE_EXCEEDED,
                "it has made no progress for MAX_TRANSFER_LIFETIME",
            )
        finally:
            self._running[peer] -= 1

    # --- Asking a peer ---

    async def describe(self, peer: Name, name: str) -> Description | None:
        """Ask a peer for the description of its version or saved copy `name`.

        Return None if the peer has nothing of that name. Raises PeerError.
        """
        async with self._calling(peer, name) as (channel, request):
            ask: Any = channel.unary_unary(f"{SERVICE}/DescribeCopy")
            message = wire.parsed(pb.CopyDescription, await ask(request))
            if not compare_digest(message.seal, self._seal(name, message)):
                raise InvalidFromPeer(
                    "its signature is wrong: REPLICATION_KEY_FILE differs, or the data is forged"
                )
            return _take_description(peer, message) if message.digest else None

    async def forget(self, peer: Name, name: str, digest: str, because: str) -> int:
        """Ask a peer to delete its saved copy if the copy has this digest. Raises PeerError.

        Return an outcome of ForgetCopyReply.
        """
        async with self._calling(peer, name) as (channel, _):
            life = self._peers.life(peer)
            request = pb.ForgetCopyRequest(
                asker=self._local.asker(life), name=name, digest=digest, because=because
            )
            request.seal = self._local.seal.of_deletion(life, request)
            ask: Any = channel.unary_unary(f"{SERVICE}/ForgetCopy")
            return wire.parsed(Forgotten, await ask(request.SerializeToString())).outcome

    async def download(self, peer: Name, name: str, wanted: Delivery) -> None:
        """Download the peer's version or saved copy `name`, and store it here as a saved copy.

        `wanted` has the name for the new saved copy, and the hash that the content must match.
        Raises PeerError if the peer fails or sends invalid data, and StoreError if the copy cannot
        be stored here.
        """
        loop = asyncio.get_running_loop()
        async with self._calling(peer, name) as (channel, request):
            ask: Any = channel.unary_stream(f"{SERVICE}/ReadCopy")
            call = ask(request)

            def items() -> Iterator[Item]:
                while part := asyncio.run_coroutine_threadsafe(self._next(call), loop).result():
                    yield from map(_take_item, wire.parsed(pb.CopyPart, part, MAX_MESSAGE).items)

            writing = in_a_daemon_thread(
                "copy", lambda: named_copy.receive(self._deps.store, self._roots, wanted, items())
            )
            try:
                await asyncio.shield(writing)
            finally:  # The thread must have cleaned up before the next download begins.
                call.cancel()
                await asyncio.gather(writing, return_exceptions=True)

    async def _next(self, call: Any) -> bytes:
        """Return the next message of a download, or b"" if the download is finished or cancelled.

        Raises PeerError if the peer sends nothing for IDLE_SECONDS.
        """
        while True:
            try:
                async with asyncio.timeout(IDLE_SECONDS):
                    part = await call.read()
            except TimeoutError:
                raise PeerError(f"it sent nothing for {IDLE_SECONDS:g} s") from None
            except asyncio.CancelledError:  # The download was cancelled.
                return b""
            if not isinstance(part, bytes):
                return b""
            if part:  # Otherwise it is a keepalive.
                self._deps.metrics.got(len(part))
                await self._deps.rate_in.take(len(part))
                return part

    @contextlib.asynccontextmanager
    async def _calling(
        self, peer: Name, name: str
    ) -> AsyncGenerator[tuple[grpc.aio.Channel, bytes]]:
        """Give a gRPC channel to the peer, and the serialized request for its copy `name`.

        Every fault of the peer or the connection in the `with` block is raised as PeerError. The
        peer limits its own work, and gRPC's pings end a call to a peer that is dead.
        """
        life = self._peers.life(peer)
        if not life:
            raise PeerError(f"its replication daemon is not connected: {self._peers.trouble(peer)}")
        request = pb.CopyRequest(asker=self._local.asker(life), name=name).SerializeToString()
        try:
            async with await self._peers.channel(peer) as to:
                yield to, request
        except (InvalidFromPeer, ProtocolError) as error:
            self._deps.metrics.refused("transfer")
            raise PeerError(f"what it sent is refused: {error}") from None
        except (Unresolvable, *STREAM_ERRORS) as error:
            raise PeerError(disk.printable(reason(error, self._local.tls)[:500])) from None


# --- The messages ---


def _put_description(copy: Description) -> pb.CopyDescription:
    return pb.CopyDescription(
        digest=copy.content.digest,
        entries=copy.content.entries,
        bytes=copy.content.size,
        altered=copy.altered,
        taken_at=int(copy.taken_at) if 0 <= copy.taken_at <= LATEST_TIME else 0,
        because=disk.printable(copy.because)[:MAX_WORDS],
    )


def _take_description(peer: Name, message: pb.CopyDescription) -> Description:
    if not HEX_256.fullmatch(message.digest):
        raise ProtocolError("a digest is 64 hexadecimal digits")
    content = Content(message.digest, message.entries, message.bytes)
    taken_at = bounded(message.taken_at, "taken_at", LATEST_TIME)
    return Description(peer, content, taken_at, words(message.because, "because"), message.altered)


def _weight(item: Item) -> int:
    return wire.weight(item) + OPEN_COST if isinstance(item, EntryChange) else len(item)


def _put_parts(items: Iterator[Item]) -> Iterator[bytes]:
    while batch := next_batch(items, wire.PART_BYTES, _weight):
        yield pb.CopyPart(items=map(_put_item, batch)).SerializeToString()


def _put_item(item: Item) -> pb.CopyItem:
    if isinstance(item, EntryChange):
        return pb.CopyItem(entry=wire.put_entry(item))
    is_hole = item == disk.ZEROS[: len(item)]
    return pb.CopyItem(zeros=len(item)) if is_hole else pb.CopyItem(content=item)


def _take_item(message: pb.CopyItem) -> Item:
    """Decode an entry or a piece of a file's content. Raises InvalidFromPeer or ProtocolError."""
    if message.HasField("entry"):
        return wire.take_entry(message.entry)
    return message.content or bytes(bounded(message.zeros, "zeros", PIECE))
