"""Transfers between daemons that go wrong, are slow, or are secured; real sockets, real stores."""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.events import Advert, WorkFailure
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Name, Term
from hadelect.net.transport import StreamEnded
from hadelect.replication.daemon.snapshot_command import SnapshotCommand
from hadelect.replication.files.manifest import BlockRef
from hadelect.replication.network import transfer, wire
from hadelect.replication.network.peers import (
    WATCH,
    KnownRestores,
    MessageSealer,
    PeerStream,
    Seal,
    read_word,
    transcript,
)
from hadelect.replication.network.transfer import MAX_BACKLOG, SMALL, PeerError, RateLimit
from hadelect.replication.store.incoming import IncomingVersion
from tests.had.reloading import with_texts
from tests.replication.daemons import RunningDaemon, ScriptedHad, Settings, pool
from tests.support.certificates import certify
from tests.support.waiting import async_wait_until

MIB = 1 << 20

type Pieces = Callable[[Iterator[bytes]], Iterable[bytes]]


def first_only(pieces: Iterator[bytes]) -> Iterator[bytes]:
    first = next(pieces)
    return (first for _ in (first, *pieces))


def halved(pieces: Iterator[bytes]) -> Iterator[bytes]:
    return (piece[: len(piece) // 2] for piece in pieces)


def doubled(pieces: Iterator[bytes]) -> Iterator[bytes]:
    return (piece * 2 for piece in pieces)


@pytest.mark.full
@pytest.mark.parametrize(
    ("sends", "told"),
    [
        (lambda pieces: reversed(list(pieces)), "were requested|wrong checksum"),
        (first_only, "wrong checksum"),
        (halved, "were requested"),
        (doubled, "blocks of"),
        (lambda pieces: list(pieces)[:-1], "ends too early"),
    ],
    ids=["reordered", "replayed", "truncated", "oversized", "cut short"],
)
async def test_a_corrupt_stream_is_refused_and_a_later_transfer_succeeds(
    sends: Pieces, told: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(os.urandom(3 * MIB))

        def read(version: Version, wanted: Iterable[BlockRef]) -> Iterator[bytes]:
            return iter(sends(sound(version, wanted)))

        sound = leader.store.read_only.read
        monkeypatch.setattr(leader.store.read_only, "read", read)
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures)
        failed = standby.state.failures[0]
        assert failed.failure is WorkFailure.PEER
        assert any(part in failed.because for part in told.split("|"))
        assert standby.content() == {}
        monkeypatch.undo()
        await fetch_with_retries(leader, standby)


async def fetch_with_retries(leader: RunningDaemon, standby: RunningDaemon) -> int:
    """Fetch until the version has arrived, and return the number of failed attempts."""
    lineage, failed = leader.store.held, 0
    assert lineage is not None
    while standby.store.received != lineage:
        try:
            await standby.daemon.downloads.fetch(leader.daemon.driver.rules.me, lineage)
        except PeerError:
            failed += 1
    return failed


@pytest.mark.ci
async def test_a_transfer_from_a_silent_peer_times_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transfer, "IDLE_SECONDS", 0.2)
    goes_on = threading.Event()
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        leader.store.altered = lambda piece: piece if goes_on.wait(30) else b""
        (leader.root / "job").write_bytes(os.urandom(MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures)
        goes_on.set()
        assert "it sent nothing for 0.2 s" in standby.state.failures[0].because


@pytest.mark.ci
async def test_a_version_is_served_while_the_store_is_busy(tmp_path: Path) -> None:
    busy, goes_on = threading.Event(), threading.Event()

    def work() -> None:
        busy.set()
        goes_on.wait(30)

    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        leader.store.altered = lambda piece: piece if busy.wait(30) else b""
        (leader.root / "job").write_bytes(os.urandom(3 * MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: leader.store.held)
        working = asyncio.create_task(leader.daemon._worker.do(work))
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        assert not working.done()
        goes_on.set()
        await working


@pytest.mark.full
async def test_a_rate_limited_sender_does_not_time_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Here the rate limit delays one part for longer than IDLE_SECONDS."""
    monkeypatch.setattr(transfer, "IDLE_SECONDS", 4.0)
    monkeypatch.setattr(transfer, "KEEPALIVE_SECONDS", 0.05)
    async with (
        pool(tmp_path, rate_limit=MIB // 8) as (leader, standby),
        ScriptedHad(leader.daemon) as had,
    ):
        (leader.root / "job").write_bytes(os.urandom(MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        assert not standby.state.failures


@pytest.mark.full
async def test_the_default_lifetime_ends_no_transfer_that_makes_progress(tmp_path: Path) -> None:
    slow: Settings = {"transfer_lifetime": 0.2, "is_lifetime_asked": False, "rate_limit": 6 * MIB}
    async with pool(tmp_path, **slow) as (leader, standby), ScriptedHad(leader.daemon) as had:
        leader.replace_file("job", os.urandom(6 * MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures or standby.content())
        assert not standby.state.failures


@pytest.mark.full
async def test_a_transfer_that_takes_too_long_goes_on_where_it_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MAX_TRANSFER_LIFETIME ends each attempt."""
    store_block, stored_sizes = IncomingVersion.block, []

    def store_and_count(incoming, ref, data):
        store_block(incoming, ref, data)
        stored_sizes.append(len(data))

    monkeypatch.setattr(IncomingVersion, "block", store_and_count)
    slow: Settings = {"transfer_lifetime": 1.0, "rate_limit": 6 * MIB}
    async with pool(tmp_path, **slow) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(os.urandom(9 * MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures)
        because = standby.state.failures[0].because
        assert "longer than MAX_TRANSFER_LIFETIME" in because
        breaks = await fetch_with_retries(leader, standby) + len(standby.state.failures)
        assert sum(stored_sizes) == 9 * MIB
        # An interruption wastes at most two messages: one waits for the store, one was read ahead.
        wasted, headers = breaks * 2 * wire.PART_BYTES, (breaks + 1) * (16 << 10)
        assert standby.daemon.metrics.bytes_in < 9 * MIB + wasted + headers


@pytest.mark.full
async def test_a_transfer_ends_although_the_standbys_own_work_outlasts_its_limit(
    tmp_path, monkeypatch
):
    """With many changed files, each attempt would otherwise end before its first block."""
    missing = IncomingVersion.missing

    def slowly(incoming):
        time.sleep(1.2)
        return missing(incoming)

    monkeypatch.setattr(IncomingVersion, "missing", slowly)
    async with (
        pool(tmp_path, transfer_lifetime=1.0) as (leader, standby),
        ScriptedHad(leader.daemon) as had,
    ):
        (leader.root / "job").write_bytes(b"new")
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})


@pytest.mark.full
async def test_the_rate_is_limited_until_a_reload_lifts_the_limit(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    async with (
        pool(tmp_path, rate_limit=4 * MIB) as (leader, standby),
        ScriptedHad(leader.daemon) as had,
    ):
        (leader.root / "job").write_bytes(os.urandom(2 * MIB))
        began = loop.time()
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})
        assert loop.time() - began > 0.35
        for one in (leader, standby):
            spec = replace(one.daemon.spec, rate_limit=0)
            one.written = replace(
                with_texts(one.daemon.config, REPLICATION_RATE_LIMIT="0"), replication=spec
            )
            one.daemon.reload("alice")
            await async_wait_until(lambda: one.daemon.spec.rate_limit == 0)  # noqa: B023 - waited for here.
        assert standby.daemon.downloads._deps.rate._limit() == 0


@pytest.mark.ci
async def test_fewer_versions_are_kept_after_a_reload(tmp_path: Path) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        await had.report_leading(7)
        for turn in range(4):
            leader.replace_file("job", b"%d" % turn)
            await async_wait_until(lambda: standby.content() == leader.content() != {})
        await async_wait_until(lambda: len(leader.store.versions()) >= 4)
        leader.written = replace(
            with_texts(leader.daemon.config, REPLICATION_KEEP="1"),
            replication=replace(leader.daemon.spec, keep=1),
        )
        leader.daemon.reload("alice")
        await async_wait_until(lambda: leader.store.keep == 1)
        leader.replace_file("job", b"last")
        await async_wait_until(lambda: len(leader.store.versions()) <= 2)


@pytest.mark.ci
async def test_daemons_replicate_over_mutual_tls(tmp_path: Path) -> None:
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool(tmp_path, tls=tls) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "job").write_bytes(os.urandom(2 * MIB))
        await had.report_leading(7)
        await async_wait_until(lambda: standby.content() == leader.content() != {})


async def test_the_files_that_the_snapshot_command_writes_are_in_the_version(
    tmp_path: Path,
) -> None:
    command = ("/bin/sh", "-c", f"echo $HADELECT_TERM > {tmp_path}/live0/dump")
    async with (
        pool(tmp_path, snapshot_command=command) as (leader, standby),
        ScriptedHad(leader.daemon) as h,
    ):
        (leader.root / "job").write_bytes(b"x")
        await h.report_leading(7)
        await async_wait_until(lambda: standby.content().get("dump") == b"7\n")


async def test_the_snapshot_command_is_ended_without_an_error_when_the_scheduler_ends() -> None:
    """Otherwise the command would delay a handover."""
    runs = [True]
    command = SnapshotCommand(lambda: ("/bin/sleep", "1000"), lambda: runs[0])
    running = asyncio.create_task(command.run(Term(1)))
    await asyncio.sleep(0)
    runs[0] = False
    await asyncio.wait_for(running, 20)


async def test_a_replayed_greeting_is_refused(tmp_path: Path) -> None:
    """An eavesdropper cannot replay a greeting to replace the daemon that sent it."""
    async with pool(tmp_path) as (leader, standby):
        name = standby.daemon.driver.rules.me
        link = leader.daemon.peers._links[name]
        first = link.peer_stream
        assert first
        peers = standby.daemon.peers
        overheard = peers._sealer.word(peers._greeting(), b"", 0)
        me = leader.daemon.spec.me
        async with grpc.aio.insecure_channel(f"{me.host}:{me.port}") as channel:
            call: Any = channel.stream_stream(WATCH)()
            await call.write(overheard)
            assert (await read_word(call)).sender == leader.daemon.driver.rules.me
            await call.write(overheard)
            with pytest.raises(StreamEnded, match="may be replaying old messages"):
                await read_word(call)
        assert link.peer_stream is first


@pytest.mark.ci
async def test_a_small_change_does_not_wait_for_a_large_one() -> None:
    """A small piece passes at once, and delays later pieces. A cancelled piece delays nothing."""
    limit = [1]
    rate = RateLimit(lambda: limit[0])
    large = asyncio.create_task(rate.take(1 << 20))
    await asyncio.sleep(0)
    await asyncio.wait_for(rate.take(SMALL), 20)
    assert not large.done()
    large.cancel()
    await asyncio.gather(large, return_exceptions=True)
    limit[0] = 1 << 20
    await asyncio.wait_for(rate.take(1 << 17), 20)
    limit[0] = 1
    small = [asyncio.create_task(rate.take(SMALL)) for _ in range(2 * MAX_BACKLOG // SMALL)]
    _, waiting = await asyncio.wait(small, timeout=0.1)
    assert waiting, "many small pieces must be limited like one large piece"
    limit[0] = 0
    await asyncio.wait_for(asyncio.gather(*small), 20)


async def test_a_process_that_the_snapshot_command_leaves_behind_is_killed(tmp_path: Path) -> None:
    """The leftover process keeps the command's output open, which must not delay the snapshot."""
    command = ("/bin/sh", "-c", f"sleep 1000 & echo $! > {tmp_path}/live0/pid")
    async with (
        pool(tmp_path, snapshot_command=command) as (leader, standby),
        ScriptedHad(leader.daemon) as h,
    ):
        (leader.root / "job").write_bytes(b"x")
        await h.report_leading(7)
        await async_wait_until(lambda: "pid" in standby.content())
        left = Path("/proc", standby.content()["pid"].decode().strip(), "cmdline")
        await async_wait_until(lambda: not left.exists() or not left.read_bytes())


@pytest.mark.full
async def test_a_snapshot_command_that_fails_puts_the_snapshot_off(tmp_path: Path) -> None:
    command = ("/bin/sh", "-c", "echo no socket; exit 3")
    async with (
        pool(tmp_path, snapshot_command=command) as (leader, standby),
        ScriptedHad(leader.daemon) as h,
    ):
        (leader.root / "job").write_bytes(b"x")
        await h.report_leading(7)
        await async_wait_until(lambda: leader.state.failures)
        assert leader.state.failures[0].failure is WorkFailure.UNSTABLE
        assert "exited with 3; its output is in" in leader.state.failures[0].because
        assert standby.content() == {}


class Wire:
    """One end of a gRPC stream that delivers scripted messages."""

    def __init__(self, *said: object) -> None:
        self._said = iter(said)

    async def read(self) -> object:
        return next(self._said, None)

    async def write(self, data: bytes) -> None:
        raise AssertionError(data)


SEALER = MessageSealer("test", Name("cm2"), Seal("test"))
GREETINGS = (b"one", b"other")


def sealed_advert(number: int, term: int, greetings: tuple[bytes, bytes] = GREETINGS) -> bytes:
    return SEALER.word(wire.put_advert(Advert(leads=Term(term))), transcript(greetings), number)


@pytest.mark.parametrize(
    ("said", "heard", "why"),
    [
        ((sealed_advert(1, 4), sealed_advert(2, 5)), [4, 5], "closed the connection"),
        ((sealed_advert(1, 4), sealed_advert(1, 4)), [4], "altered or replayed"),
        ((sealed_advert(2, 4), sealed_advert(1, 5)), [], "altered or replayed"),
        ((sealed_advert(1, 4, (b"another", b"stream")),), [], "altered or replayed"),
        ((sealed_advert(1, 4)[:-1],), [], "not a Word"),
        (
            (sealed_advert(1, 4).replace(b"cm2", b"cm3"),),
            [],
            "from cm3 has arrived on the connection with cm2",
        ),
    ],
    ids=["sound", "replayed", "reordered", "of another stream", "truncated", "another's"],
)
async def test_the_first_invalid_or_out_of_order_message_ends_the_stream(
    said: tuple[Any, ...], heard: list[int], why: str
) -> None:
    no_setup: Any = None  # These adverts have no accounts, and we send none.
    peer_stream = PeerStream(Wire(*said), SEALER, Name("cm2"), transcript(GREETINGS), no_setup)
    took: list[int] = []
    ended = await peer_stream.run(lambda advert: took.append(advert.leads), KnownRestores())
    assert took == heard
    assert why in ended
