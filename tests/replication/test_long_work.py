"""The daemon's start and its other long work: who waits for it, and what shows its progress."""

import asyncio
import itertools
import os
import threading
from pathlib import Path

import grpc.aio
import pytest

from hadelect.core.replication import policy
from hadelect.core.replication.versions import continued
from hadelect.core.vocabulary import Term
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.daemon import daemon, progress
from hadelect.replication.daemon.progress import ProgressSign
from hadelect.replication.daemon.turns import Turn
from hadelect.replication.files.disk import Worker
from hadelect.replication.watching.file_watcher import SnapshotTrigger
from hadelect.state_dir import replication_progress
from hadelect.state_dir.replication_progress import TURN, DaemonProgress, Signs
from hadelect.system.progress import thread_time_ns
from tests.replication.daemons import one_member_config, running


async def test_a_starting_daemon_reloads_at_once_and_lists_its_copy_later(tmp_path, monkeypatch):
    config = one_member_config(tmp_path)
    (config.replication.roots[0] / "job").write_text("first")
    async with running(config, policy) as one:
        await one.daemon.store_worker.do(
            lambda: one.store.adopt(
                lambda digest: continued(None, Term(1), digest, one.store.number)
            )
        )
    listens, may_go_on, watch = asyncio.Event(), asyncio.Event(), SnapshotTrigger.start

    async def watch_later(trigger):
        listens.set()
        await may_go_on.wait()
        await watch(trigger)

    async def ask_early():
        await listens.wait()
        async with grpc.aio.insecure_channel(f"unix:{config.replication_socket}") as channel:
            listing = StateStub(channel).List(pb.StateRequest())
            try:
                await StateStub(channel).Reload(pb.ReloadDaemonRequest(), timeout=30)
            finally:
                may_go_on.set()
            return await listing

    monkeypatch.setattr(SnapshotTrigger, "start", watch_later)
    reloader = daemon.Reloader
    monkeypatch.setattr(daemon, "Reloader", lambda it, _, by: reloader(it, lambda: config, by))
    asking = asyncio.create_task(ask_early())
    async with running(config, policy):
        assert (await asking).replica.HasField("version")


def shows_progress(sign: ProgressSign, state_dir: Path) -> bool:
    os.utime(state_dir / TURN, (0, 0))
    sign.look()
    return (state_dir / TURN).stat().st_mtime > 0


@pytest.mark.parametrize("hangs", [False, True])
async def test_only_long_work_that_uses_the_processor_is_progress(tmp_path, monkeypatch, hangs):
    (tmp_path / TURN).touch()
    clock = itertools.repeat(0) if hangs else itertools.count(1)
    monkeypatch.setattr(progress, "thread_time_ns", lambda _: next(clock))
    sign, worker, ends = ProgressSign(tmp_path), Worker(), threading.Event()
    sign.follow(worker)
    try:
        for _ in range(2):
            assert not shows_progress(sign, tmp_path)
            await worker.do(lambda: None)
        worker.begin(ends.wait)
        sign.look()
        assert shows_progress(sign, tmp_path) != hangs
    finally:
        ends.set()
        worker.close()


def test_only_a_thread_that_runs_has_a_processor_time():
    assert thread_time_ns(threading.current_thread()) < thread_time_ns(threading.current_thread())
    assert thread_time_ns(threading.Thread()) == 0


def test_a_daemon_is_starting_while_it_has_the_lock_and_does_not_hang(tmp_path):
    assert not replication_progress.read(tmp_path).is_starting
    turn = Turn(tmp_path, pytest.fail)
    assert replication_progress.read(tmp_path).is_starting
    os.utime(tmp_path / TURN, (0, 0))
    assert not replication_progress.read(tmp_path).is_starting
    (tmp_path / TURN).touch()
    turn.give_back()
    assert not replication_progress.read(tmp_path).is_starting


async def test_a_time_limit_ends_only_after_the_last_progress(tmp_path, monkeypatch):
    signs = [Signs(idle_seconds=0)] * 3
    monkeypatch.setattr(replication_progress, "read", lambda _: signs.pop() if signs else Signs())
    with pytest.raises(TimeoutError):
        async with DaemonProgress(tmp_path).timeout(0.001):
            await asyncio.Event().wait()
    assert not signs
