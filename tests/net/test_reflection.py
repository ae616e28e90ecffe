"""A server describes its services by reflection, and limits the open reflection streams."""

import asyncio

import grpc
import grpc.aio
import pytest
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse

from hadelect.net import reflection, transport
from hadelect.pb import election_pb2

ELECTION = election_pb2.DESCRIPTOR.services_by_name["Election"].full_name


@pytest.fixture
def refused():
    return []


@pytest.fixture
async def channel(refused, monkeypatch, capfd, caplog):
    monkeypatch.setattr(reflection, "STREAM_SECONDS", 600)
    server = transport.strict_server(transport.server_options(), lambda: refused.append("call"))
    reflection.add_reflection(server, [ELECTION], lambda: refused.append("request"))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as opened:
        yield opened
    await server.stop(0)
    # gRPC may still deliver the last events of an earlier test, whose event loop is closed.
    ours = [one for one in caplog.get_records("call") if "loop is closed" not in str(one.exc_info)]
    assert (capfd.readouterr().err, ours) == ("", [])


def open_stream(channel, version="v1"):
    path = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
    return channel.stream_stream(path)(timeout=60)


async def ask(stream, **question):
    await stream.write(ServerReflectionRequest(**question).SerializeToString())
    return ServerReflectionResponse.FromString(await stream.read())


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
async def test_a_service_is_described_with_its_imports(channel, refused, version):
    stream = open_stream(channel, version)
    reply = await ask(stream, file_containing_symbol=ELECTION)
    await stream.done_writing()
    assert len(reply.file_descriptor_response.file_descriptor_proto) == 3
    assert (await stream.code(), refused) == (grpc.StatusCode.OK, [])


@pytest.mark.parametrize("name", ["", "hadelect.v1.Nothing", "a\0b", "..", "ü"])
async def test_an_unknown_name_is_not_found(channel, name):
    stream = open_stream(channel)
    for question in (
        {"file_by_filename": name},
        {"file_containing_symbol": name},
        {"all_extension_numbers_of_type": name},
        {"file_containing_extension": {"containing_type": name, "extension_number": -1}},
    ):
        reply = await ask(stream, **question)
        assert reply.error_response.error_code == grpc.StatusCode.NOT_FOUND.value[0]


@pytest.mark.parametrize(
    "data",
    [b"\xff" * 9, ServerReflectionRequest(host="x" * reflection.MAX_REQUEST).SerializeToString()],
    ids=["damaged", "long"],
)
async def test_an_invalid_request_is_refused_and_counted(channel, refused, data):
    stream = open_stream(channel)
    await stream.write(data)
    assert (await stream.code(), refused) == (grpc.StatusCode.INVALID_ARGUMENT, ["request"])


async def test_the_oldest_stream_makes_room_for_a_new_one(channel):
    streams = []
    for _ in range(transport.OF_ONE_ADDRESS + 1):
        streams.append(open_stream(channel))
        await ask(streams[-1], list_services="")
    oldest, *others = streams
    assert await oldest.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    await asyncio.gather(*(ask(stream, list_services="") for stream in others))


async def test_a_stream_that_is_left_open_is_closed(channel, monkeypatch):
    monkeypatch.setattr(reflection, "STREAM_SECONDS", 0)
    assert await open_stream(channel).code() is grpc.StatusCode.RESOURCE_EXHAUSTED
