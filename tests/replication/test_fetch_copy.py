"""A daemon finds a named copy on any member, fetches it, and verifies its digest."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.room import Series
from hadelect.core.replication.versions import continued
from hadelect.core.vocabulary import Term
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.files.manifest import EntryChange, EntryKind, InvalidFromPeer
from hadelect.replication.network import copy_exchange
from hadelect.replication.store import named_copy
from hadelect.replication.store.named_copy import Delivery, Item, Tally
from tests.replication.daemons import RunningDaemon, name_of, pool, saved_copy_root
from tests.replication.sample_backups import write_unusual_files

type Pair = list[RunningDaemon]


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    async with pool(tmp_path) as daemons:
        yield daemons


def put_copy(one: RunningDaemon, copy: str, content: bytes) -> None:
    saved_copy_root(one, copy).mkdir(parents=True)
    (saved_copy_root(one, copy) / "job").write_bytes(content)


def modes_and_contents(top: Path) -> dict[Path, object]:
    def content(path: Path) -> object:
        return path.readlink() if path.is_symlink() else path.is_dir() or path.read_bytes()

    return {p.relative_to(top): (p.lstat().st_mode, content(p)) for p in top.rglob("*")}


async def take_version(one: RunningDaemon, *, saved: bool = False) -> str:
    """Take a version, and return its name, or with `saved` the name of a saved copy of it."""

    def take() -> str:
        lineage = one.store.adopt(lambda digest: continued(None, Term(1), digest, one.store.number))
        copy = one.store.save_held("a test", Series.DRILL) if saved else None
        return copy.name if copy else str(lineage.version)

    return await one.daemon._worker.do(take)


async def fetch(one: RunningDaemon, name: str, **more: Any) -> pb.FetchCopyReply:
    async with grpc.aio.insecure_channel(f"unix:{one.daemon.config.replication_socket}") as channel:
        return await StateStub(channel).FetchCopy(pb.FetchCopyRequest(name=name, **more))


@pytest.mark.full
@pytest.mark.parametrize("saved", [False, True])
async def test_a_peers_version_or_saved_copy_arrives_whole(pair: Pair, saved: bool) -> None:
    ours, theirs = pair
    write_unusual_files(theirs.root)
    name = await take_version(theirs, saved=saved)
    assert (await fetch(ours, name, dry_run=True)).ok
    assert not ours.store.saved_copies()
    for _ in range(2):  # A second attempt replaces the first.
        reply = await fetch(ours, name)
        assert reply.ok, reply.text
    (copy,) = ours.store.saved_copies()
    assert (copy.name, copy.alarms) == (reply.name, False)
    assert modes_and_contents(saved_copy_root(ours, copy.name)) == modes_and_contents(theirs.root)
    assert (saved_copy_root(ours, copy.name) / "sparse").stat().st_blocks == 0


async def test_different_copies_are_refused_until_one_is_chosen(pair: Pair) -> None:
    ours, theirs = pair
    for one in pair:
        put_copy(one, "same", b"same")
        put_copy(one, "none", name_of(one).encode())
    assert (await fetch(ours, "same")).name == "same"
    refused = await fetch(ours, "none")
    assert not refused.ok
    for one in pair:
        assert f"`hadelect state restore none --reason WHY --from {name_of(one)}`" in refused.text
    assert (await fetch(ours, "none", prefer_own=True)).name == "none"
    chosen = await fetch(ours, "none", member=name_of(theirs))
    assert (saved_copy_root(ours, chosen.name) / "job").read_text() == name_of(theirs)


async def test_a_damaged_copy_is_taken_only_by_choice(pair: Pair) -> None:
    ours, theirs = pair
    (theirs.root / "job").write_bytes(b"whole")
    name = await take_version(theirs, saved=True)
    (saved_copy_root(theirs, name) / "job").write_bytes(b"wrong")
    assert "changed since it was saved" in (await fetch(ours, name)).text
    assert (await fetch(ours, name, member=name_of(theirs))).ok


async def test_content_that_changes_on_its_way_is_thrown_away(pair: Pair) -> None:
    ours, theirs = pair
    (theirs.root / "job").write_bytes(b"whole")
    name = await take_version(theirs)
    theirs.store.altered = bytes.upper
    assert "does not match its checksum" in (await fetch(ours, name)).text
    assert not ours.store.saved_copies()


async def test_an_unknown_name_or_member_is_refused(pair: Pair) -> None:
    ours, theirs = pair
    assert f"{name_of(theirs)} has no copy" in (await fetch(ours, "../aside")).text
    assert "name one of" in (await fetch(ours, "none", member="witness:1")).text


@pytest.mark.parametrize("method", ["DescribeCopy", "ReadCopy"])
async def test_only_a_peer_with_the_key_is_answered(pair: Pair, method: str) -> None:
    ours, theirs = pair
    put_copy(theirs, "none", b"private")
    asker = pb.Asker(pool=ours.daemon.config.pool, sender=name_of(ours), protocol=1, seal=bytes(32))
    request = pb.CopyRequest(asker=asker, name="none").SerializeToString()
    async with grpc.aio.insecure_channel(theirs.daemon.spec.me.name) as channel:
        call: Any = channel.unary_stream(f"/hadelect.v1.Replication/{method}")(request)
        assert await call.code() is grpc.StatusCode.PERMISSION_DENIED


TOP = EntryChange(0, b"", EntryKind.DIRECTORY, 0o700)
FILE = EntryChange(0, b"job", EntryKind.FILE, 0o600, size=3)
LINK = EntryChange(0, b"link", EntryKind.SYMLINK, target=b"..")
INVALID: dict[str, list[Item]] = {
    "a path that leads out": [TOP, replace(FILE, path=b"../job"), b"abc"],
    "a path through a link": [TOP, LINK, replace(FILE, path=b"link/job"), b"abc"],
    "an unknown root": [replace(TOP, root=1)],
    "no directory above": [FILE, b"abc"],
    "one name twice": [TOP, FILE, b"abc", FILE, b"abc"],
    "too little content": [TOP, FILE],
    "too much content": [TOP, FILE, b"abc", b"d"],
    "a deleted entry": [TOP, EntryChange(0, b"job", EntryKind.GONE)],
}


@pytest.mark.full
@pytest.mark.parametrize("stream", INVALID.values(), ids=INVALID)
async def test_an_invalid_stream_leaves_nothing_even_with_the_right_digest(
    pair: Pair, stream: list[Item]
) -> None:
    ours, tally = pair[0], Tally()
    for item in stream:
        tally.add(item)
    wanted = Delivery("fetched-x", "a test", tally.content())
    items: Iterator[Item] = iter(stream)
    with pytest.raises(InvalidFromPeer):
        await asyncio.to_thread(named_copy.receive, ours.store, [ours.root], wanted, items)
    assert not ours.store.saved_copies()
    assert not list(ours.store.copies.path.with_name(named_copy.INCOMING).iterdir())


@pytest.mark.full
async def test_a_saved_copy_may_take_longer_than_the_lifetime_of_a_transfer(tmp_path, monkeypatch):
    batch = copy_exchange.next_batch

    def one_slow_item(items, _size, weigh):
        time.sleep(0.4)
        return batch(items, 1, weigh)

    monkeypatch.setattr(copy_exchange, "next_batch", one_slow_item)
    async with pool(tmp_path, transfer_lifetime=1.0) as (ours, theirs):
        put_copy(theirs, "earlier-files", b"a job")
        reply = await fetch(ours, "earlier-files")
        assert reply.ok, reply.text
