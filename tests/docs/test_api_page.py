"""The examples of docs/reference/api.md work. Those with TLS are in e2e/test_setup.py."""

import asyncio
import contextlib

import grpc
import grpc.aio
import pytest

from tests.docs.api_reader import Reader, split, wait_for_text
from tests.support import needs
from tests.support.waiting import PATIENCE_S, wait_until

pytestmark = pytest.mark.ci


@pytest.fixture
def reader(tmp_path_factory):
    with contextlib.closing(Reader(tmp_path_factory.mktemp("api"))) as made:
        yield made


@needs.program("curl").mark
def test_the_commands_name_the_leader_and_see_it_change(reader):
    reader.find_grpcurl()
    first = reader.start_trial_pool()
    for heading in ("Ask for the leader", "gRPC", "On the Unix socket"):
        reader.follow(*reader.blocks(heading))

    commands, answers = reader.blocks("Wait for a change")
    old, nobody, new = answers.split()
    outputs = [reader.start(command)[1] for command in commands.splitlines()]
    for output in outputs:
        wait_for_text(output, old)
    first.kill()
    for output in outputs:
        wait_for_text(output, new)
        assert output.read_text().split() in ([old, nobody, new], [old, new])
    reader.follow(reader.blocks("Ask for the leader")[0].replace(old, new))


@needs.program("curl").mark
def test_a_member_without_a_majority_names_no_leader(reader):
    reader.find_grpcurl()
    reader.start_member(3)
    by_command, by_http, by_grpc = split(*reader.blocks("Ask for the leader"))[0].splitlines()
    wait_until(lambda: reader.type(by_http) == reader.type(by_grpc) == "null\n")
    reader.type(by_command, code=1)


@needs.module("grpc_tools").mark
def test_the_python_program_sees_the_leader_change_beside_an_installed_hadelect(reader):
    generate, program, transcript = reader.blocks("Ask and wait in Python")
    reader.type(generate)
    (reader.home / "leader.py").write_text(program)
    first = reader.start_trial_pool()
    command, answers = split(transcript)
    process, output = reader.start(command)
    wait_for_text(output, answers.splitlines()[0])
    first.kill()
    assert (process.wait(PATIENCE_S), output.read_text()) == (0, answers)


async def test_open_reflection_streams_keep_no_member_out(reader):
    """The third member connects to the first from the IP address that has used up the streams."""
    reader.start_member(1)
    async with grpc.aio.insecure_channel(reader.here("127.0.0.1:7451")) as channel:
        await asyncio.wait_for(channel.channel_ready(), PATIENCE_S)
        call = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        streams = [call(timeout=PATIENCE_S) for _ in range(200)]
        closed = await next(asyncio.as_completed([stream.code() for stream in streams]))
        assert closed is grpc.StatusCode.RESOURCE_EXHAUSTED
        reader.start_member(3)
        assert reader.type("hadelect leader --wait 50") == reader.here("127.0.0.1:7451\n")


@needs.program("protoc").mark
def test_protoc_compiles_the_three_files(reader):
    assert reader.type(*reader.blocks("The proto files")) == ""
    assert len(list(reader.home.glob("generated/hadelect/v1/*.pb.cc"))) == 3
