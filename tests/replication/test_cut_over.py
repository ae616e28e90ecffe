"""The replication daemon's part in `hadelect activate`."""

import asyncio
import contextlib
import shutil

import grpc.aio
import pytest

from hadelect.core.replication import policy
from hadelect.core.replication.versions import BreakCause, continues
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.daemon.state_service import StateService
from hadelect.replication.files import disk
from hadelect.replication.files.disk import LockedError, StoreError, UnstableError
from hadelect.replication.store import version_store
from hadelect.replication.store.version_store import Options, Store
from hadelect.replication.watching import watches
from hadelect.replication.watching.file_watcher import SnapshotTrigger
from hadelect.schedulers.slurm import HABITS
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Activation, Stage
from tests.replication import daemons
from tests.replication.daemons import free_addresses, one_member_config, running
from tests.replication.slurm_writer import SlurmWriter, directory_of
from tests.replication.state_commands import assert_command_succeeds, run_state_command
from tests.replication.stores import (
    Member,
    files_of,
    have_same_files,
    jobs_examined,
    read_tree,
    replicate,
    send,
)
from tests.support.waiting import async_wait_until


def order_adoption(config):
    config.state_dir.mkdir(exist_ok=True)
    activation.write(config.state_dir, Activation(Stage.WAITING))
    activation.order_adoption(config.state_dir)


@pytest.fixture
def config(tmp_path):
    """The configuration of a head node with one job, whose daemon has the order to adopt it."""
    config = one_member_config(tmp_path)
    (config.replication.roots[0] / "job").write_text("first")
    order_adoption(config)
    return config


async def adopt(config, *, early=False):
    async with grpc.aio.insecure_channel(f"unix:{config.replication_socket}") as channel:
        request = pb.AdoptRequest(at_start=True, early=early)
        return await StateStub(channel).Adopt(request, timeout=30)


async def test_a_request_that_arrives_while_the_watches_are_set_is_carried_out(config, monkeypatch):
    """To watch the directories of a long queue takes seconds."""
    listens, has_arrived = asyncio.Event(), asyncio.Event()
    watch, serve = SnapshotTrigger.start, StateService.Adopt

    async def watch_after_the_request(trigger):
        listens.set()
        await has_arrived.wait()
        await watch(trigger)

    async def note_and_serve(*arguments):
        has_arrived.set()
        return await serve(*arguments)

    async def ask_early():
        await listens.wait()
        return await adopt(config)

    monkeypatch.setattr(SnapshotTrigger, "start", watch_after_the_request)
    monkeypatch.setattr(StateService, "Adopt", note_and_serve)
    asking = asyncio.create_task(ask_early())
    async with running(config, policy) as one:
        reply = await asking
        assert reply.ok, reply.text
        assert one.store.held is not None


def second_copy_of(one):
    return read_tree(one.root.with_name(f".{one.root.name}.hadelect"))


async def test_the_last_step_adds_what_the_old_scheduler_has_written_since_the_copy(config):
    async with running(config, policy) as one:
        assert await adopt(config, early=True) == pb.OrderReply(ok=True)
        early = one.store.held
        assert second_copy_of(one) == read_tree(one.root)
        (one.root / "later job").write_text("second")
        assert (await adopt(config)).ok
        assert second_copy_of(one) == read_tree(one.root)
        assert continues(one.store.held, early)
        assert one.store.held.last_break.cause is BreakCause.ADOPTED
        assert not one.store.saved_copies()
        assert not activation.is_adoption_ordered(config.state_dir)
        assert not one.store.is_in_use()
        await async_wait_until(lambda: one.daemon.driver.replica.ready)


@pytest.mark.ci
async def test_nothing_replaces_the_files_of_the_old_scheduler(tmp_path):
    """The peer has a newer version, from an earlier time with hadelect."""
    members, ports = free_addresses(2), free_addresses(2)
    ours, theirs = (daemons.config(members, place, ports, tmp_path) for place in range(2))
    for config, text in ((ours, "running"), (theirs, "old")):
        (config.replication.roots[0] / "job").write_text(text)
    order_adoption(ours)
    async with running(theirs, policy) as peer, running(ours, policy) as one:
        assert (await adopt(ours, early=True)).ok
        await async_wait_until(lambda: peer.content() == {"job": b"running"})
        peer.replace_file("job", b"old")
        await assert_command_succeeds(peer, "adopt")
        await async_wait_until(lambda: one.daemon.driver.replica.known == peer.store.held.version)
        for words in (("adopt",), ("restore", str(one.store.held.version))):
            refused = await run_state_command(one, *words, "--reason", "a test")
            assert "a cut-over has begun here" in refused.output
        assert (await adopt(ours)).ok
        assert one.content() == {"job": b"running"}
        await async_wait_until(lambda: peer.content() == {"job": b"running"})


async def test_a_daemon_that_is_restarted_between_the_steps_goes_on(config):
    async with running(config, policy) as one:
        assert (await adopt(config, early=True)).ok
    one.replace_file("job", b"written while no daemon ran")
    async with running(config, policy) as one:
        assert one.store.is_in_use()
        assert (await adopt(config)).ok
        assert second_copy_of(one) == read_tree(one.root)


@pytest.mark.parametrize(("error", "goes_on"), [(UnstableError, True), (StoreError, False)])
async def test_only_a_busy_state_is_copied_after_the_stop(config, monkeypatch, error, goes_on):
    def fail(*_):
        raise error("the cause")

    monkeypatch.setattr(version_store, "take_snapshot", fail)
    async with running(config, policy) as one:
        assert await adopt(config, early=True) == pb.OrderReply(ok=goes_on, text="the cause")
        monkeypatch.undo()
        assert (await adopt(config)).ok == goes_on
        assert (one.store.held is not None) == goes_on


async def test_a_daemon_without_the_order_adopts_nothing(config):
    activation.cancel_adoption(config.state_dir)
    async with running(config, policy) as one:
        assert not (await adopt(config)).ok
        assert one.store.held is None


# --- The store ---


def reopen_for_cut_over(member):
    member.store.close()
    options = Options(member.lock, habits=member.habits, has_old_scheduler=True)
    member.store = Store.open(member.path / "replication", [member.queue, member.spool], options)


@pytest.fixture
def busy(place, monkeypatch):
    """A head node whose old slurmctld has got a job at each look at inotify, and still runs."""
    monkeypatch.setattr(watches, "FEW", 0)
    member, poll = Member(place / "busy", habits=HABITS), watches.Watches.poll
    member.spool.mkdir()
    slurm = SlurmWriter(member.spool)
    for _ in range(30):
        slurm.submit()
    slurm.save()
    member.wait_until_no_file_is_recent()
    reopen_for_cut_over(member)
    with contextlib.closing(member.store):
        with monkeypatch.context() as patched:
            patched.setattr(watches.Watches, "poll", lambda self: (slurm.submit(), poll(self))[1])
            member.store.adopt(member.lineage_of(1))
        member.store.scan_ahead()
        yield member, slurm


def adopt_last_writes(member):
    member.store.unlock_for_old_scheduler()
    member.store.adopt(member.lineage_of(1))


def test_after_the_stop_only_the_new_jobs_are_examined(busy, target):
    member, slurm = busy
    slurm.purge(3)
    slurm.submit()
    slurm.save()
    with jobs_examined() as seen:
        adopt_last_writes(member)
        assert not member.store.look().dirty
    assert {number for number in seen if number <= 30} <= {3}
    replicate(member, target)
    assert have_same_files(member, target)


def test_lost_events_lose_no_write(busy, target):
    member, slurm = busy
    (directory_of(member.spool, 5) / "script").write_bytes(b"changed")
    slurm.submit()
    member.store.watches.restart()
    adopt_last_writes(member)
    replicate(member, target)
    assert have_same_files(member, target)


def test_a_deletion_between_the_steps_is_saved_with_an_alarm(busy):
    member, _ = busy
    for directory in member.spool.glob("hash.*"):
        shutil.rmtree(directory)
    adopt_last_writes(member)
    assert [copy.alarms for copy in member.store.saved_copies()] == [True]


def test_an_interrupted_installation_is_not_finished_under_the_old_scheduler(
    source, place, monkeypatch
):
    def crash(step):
        if step == "exchange":
            raise KeyboardInterrupt

    member = Member(place / "member")
    member.queue.write_text("in use")
    source.snap()
    send(source, member)
    monkeypatch.setattr(disk, "before", crash)
    with pytest.raises(KeyboardInterrupt):
        member.store.install(member.store.received)
    monkeypatch.undo()
    before = files_of(member)
    monkeypatch.setattr(Store, "_end_unfinished_work", lambda _: None)  # As in a killed daemon.
    with pytest.raises(LockedError):
        reopen_for_cut_over(member)
    assert files_of(member) == before
