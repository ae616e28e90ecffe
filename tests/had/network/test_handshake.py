"""The Hello decides whether a peer is accepted, and a refusal names the remedy."""

import asyncio
from pathlib import Path

import grpc
import grpc.aio
import pytest

from hadelect.core.events import Event, PeerRefused
from hadelect.core.frozen import replace
from hadelect.core.messages import Hello, Message, Withdraw
from hadelect.core.vocabulary import Arbitration, Identity, Name, Role, Term
from hadelect.had.control.commands import OPERATE
from hadelect.had.network.session import Handshake, HandshakeRefused
from hadelect.net.fields import ProtocolError
from hadelect.net.transport import AT_ONCE, OF_ONE_ADDRESS, HandshakeLimit
from hadelect.net.wire import PROTOCOL, Opened, Wire
from hadelect.pb.control_pb2 import CommandReply, DrainRequest, HandoverRequest
from hadelect.pb.election_pb2 import Envelope, OperateRequest
from tests.had.members import RunningMember, pool_of, wait_for_stable_leader
from tests.had.network.local_member import first_member

A, B, STRANGER = Name("a:1"), Name("b:1"), Name("x:1")
IDENTITY = Identity("pool", (A, B), (), Arbitration.NONE, "N")
WIRE = Wire(A, IDENTITY, "")
HELLO = Hello(IDENTITY, "0.9.0", "theirs")


def opened(sender: Name = B, message: Message = HELLO) -> Opened:
    return Opened("pool", sender, PROTOCOL, WIRE.digest, "", message)


def greeter() -> Handshake:
    return Handshake(first_member(IDENTITY, []))


def test_a_member_of_the_same_pool_is_accepted() -> None:
    assert greeter().judge(opened(), "10.0.0.2") == HELLO


@pytest.mark.parametrize(
    "said, words",
    [
        (replace(opened(), protocol=2), "it speaks protocol 2 .* install the same release"),
        (opened(A), "another HAD runs under this member's name at 10.0.0.2"),
        (opened(A, replace(HELLO, life="ours")), "10.0.0.2 leads back to this very daemon"),
        (opened(STRANGER), "x:1 is not a member of this pool; to make it one"),
        (replace(opened(), identity_digest="0"), "contradicts itself"),
        (replace(opened(), pool="other"), "contradicts itself"),
        (opened(B, replace(HELLO, version="0.7.0")), "upgrade it to 0.8.0 first"),
    ],
    ids=["protocol", "own name", "ourselves", "stranger", "digest", "pool", "release"],
)
def test_a_hello_that_does_not_fit_the_pool_is_refused_with_the_reason(
    said: Opened, words: str
) -> None:
    with pytest.raises(HandshakeRefused, match=words):
        greeter().judge(said, "10.0.0.2")


def test_our_hello_tells_the_previous_release_that_we_store_the_agreed_list() -> None:
    """Otherwise that release would vote for us even if our list of members were outdated."""
    assert Envelope.FromString(WIRE.encode(HELLO)).hello.agrees


def test_a_first_message_other_than_hello_is_a_protocol_error() -> None:
    with pytest.raises(ProtocolError, match="not a Hello"):
        greeter().judge(opened(message=Withdraw(Term(1))), "10.0.0.2")


async def test_a_stranger_at_a_peers_address_is_taken_for_it_only_if_it_calls_us() -> None:
    """The HAD of another pool with the same name may have got the peer's old address."""
    heard: list[Event] = []
    ours = Handshake(first_member(IDENTITY, heard))
    refused = HandshakeRefused(STRANGER, "HAD_LIST differs", HELLO)
    ours.refuse_dialled(B, refused)
    assert heard == [PeerRefused(STRANGER, "HAD_LIST differs")]
    ours.refuse_caller(refused)
    ours.refuse_dialled(B, refused)
    assert heard[1:] == [PeerRefused(B, "HAD_LIST differs", HELLO)]


async def operate(
    running: RunningMember, request: OperateRequest, unix: bool = False
) -> CommandReply:
    target = f"unix:{running.config.control_socket}" if unix else running.name
    options = (("grpc.default_authority", "localhost"), ("grpc.use_local_subchannel_pool", 1))
    async with grpc.aio.insecure_channel(target, options=options) as channel:
        call = channel.unary_unary(
            OPERATE,
            request_serializer=OperateRequest.SerializeToString,
            response_deserializer=CommandReply.FromString,
        )
        reply: CommandReply = await call(request)
        return reply


@pytest.mark.ci
async def test_only_peers_may_forward_a_command_and_it_is_not_forwarded_twice(
    tmp_path: Path,
) -> None:
    async with pool_of(tmp_path) as pool:
        leader = await wait_for_stable_leader(pool)
        peer, third = (r for r in pool if r is not leader)

        def request(sender: str = peer.name, pool: str = "test") -> OperateRequest:
            return OperateRequest(
                pool=pool,
                sender=sender,
                protocol=PROTOCOL,
                handover=HandoverRequest(dry_run=True),
            )

        for bad, unix in (
            (request(sender="x:1"), False),
            (request(sender=leader.name), False),
            (request(pool="other"), False),
            (request(), True),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await operate(leader, bad, unix)
            assert refused.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert (await operate(leader, request())).ok
        assert "does not lead" in (await operate(third, request())).text
        drain = request()
        drain.drain.CopyFrom(DrainRequest(member=leader.name))
        assert "cannot do this" in (await operate(third, drain)).text
        assert leader.role is Role.LEADER


async def test_silent_callers_cannot_block_the_handshakes_of_others() -> None:
    """A caller above the limit replaces the oldest caller, preferably one from its own address."""
    strangers = HandshakeLimit()

    async def wait(address: str) -> None:
        async with strangers.within(3600, address):
            await asyncio.Event().wait()

    friend = asyncio.create_task(wait("10.0.0.1"))
    crowd = [asyncio.create_task(wait("10.0.0.2")) for _ in range(OF_ONE_ADDRESS + 1)]
    await asyncio.wait(crowd, return_when=asyncio.FIRST_COMPLETED, timeout=10)
    assert [task.done() for task in crowd] == [True] + OF_ONE_ADDRESS * [False]
    others = [asyncio.create_task(wait(f"10.0.1.{n}")) for n in range(AT_ONCE - OF_ONE_ADDRESS)]
    await asyncio.wait([friend], timeout=10)
    assert isinstance(friend.exception(), TimeoutError)
    for task in (*crowd, *others):
        task.cancel()
    await asyncio.gather(*crowd, *others, return_exceptions=True)
