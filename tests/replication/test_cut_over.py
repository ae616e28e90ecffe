"""The replication daemon's part in `hadelect activate`."""

import asyncio

import grpc.aio
import pytest

from hadelect.core.replication import policy
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.replication.daemon.state_service import StateService
from hadelect.replication.watching.file_watcher import SnapshotTrigger
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Activation, Stage
from tests.replication.daemons import one_member_config, running


@pytest.fixture
def config(tmp_path):
    """The configuration of a head node with one job, whose daemon has the order to adopt it."""
    config = one_member_config(tmp_path)
    (config.replication.roots[0] / "job").write_text("first")
    config.state_dir.mkdir(exist_ok=True)
    activation.write(config.state_dir, Activation(Stage.WAITING))
    activation.order_adoption(config.state_dir)
    return config


async def adopt(config):
    async with grpc.aio.insecure_channel(f"unix:{config.replication_socket}") as channel:
        return await StateStub(channel).Adopt(pb.AdoptRequest(at_start=True), timeout=30)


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
