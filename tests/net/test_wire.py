"""Every valid message is decoded as it was sent, and every invalid message is refused."""

import typing
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hadelect.core import messages as core
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Millis, Name, Role, Term, VoteDenial
from hadelect.had.network.session import Session
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.fields import ProtocolError
from hadelect.net.wire import Opened, UnknownMessage, Wire
from hadelect.pb import election_pb2 as pb
from hadelect.pb import replication_pb2
from tests.net.message_strategies import IDENTITY, KINDS, NAMES, OURS, THEIRS, any_of


@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_every_message_is_decoded_as_it_was_encoded(
    kind: type[core.Message], data: st.DataObject
) -> None:
    message = data.draw(any_of(kind))
    opened = THEIRS.decode(OURS.encode(message))
    assert opened.message == message
    assert (opened.sender, opened.pool, opened.config_digest) == (NAMES[0], "pool", "c0ffee")


@pytest.mark.ci
@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=300))
def test_noise_is_refused_with_a_reason(noise: bytes) -> None:
    with pytest.raises(ProtocolError, match=r"\w"):
        OURS.decode(noise)


@pytest.mark.full
@settings(max_examples=200, deadline=None)
@given(st.data())
def test_a_damaged_message_is_refused_or_still_a_message(data: st.DataObject) -> None:
    kind = data.draw(st.sampled_from(KINDS))
    encoded = bytearray(OURS.encode(data.draw(any_of(kind))))
    encoded[data.draw(st.integers(0, len(encoded) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    try:
        opened = THEIRS.decode(bytes(encoded))
    except ProtocolError:
        return
    assert isinstance(opened.message, KINDS)


def envelope(**message: typing.Any) -> bytes:
    """Return the message in a serialised envelope from a member of the pool."""
    return pb.Envelope(
        pool="pool", sender=NAMES[1], protocol=1, identity_digest=OURS.digest, **message
    ).SerializeToString()


PEER_STATE = pb.Standing(
    role=pb.ROLE_PASSIVE, controllee=pb.Controllee(state=pb.CONTROLLEE_STATE_STOPPED)
)


A_LATER_MESSAGE = b"\xa2\x06\x00"  # Field 100, empty.


def replica_with(**fields: typing.Any) -> replication_pb2.Replica:
    """Return a Replica whose version is valid except for these fields."""
    right = {"term": 1, "sequence": 1, "digest": "0" * 64}
    return replication_pb2.Replica(version=replication_pb2.Version(**{**right, **fields}))


late = replication_pb2.Replica(lag_ms=2**60)
wordy = replication_pb2.Replica(problem="x" * 3000)
nameless = replication_pb2.Replica(unreachable=[replication_pb2.Unreachable()])
countless = replication_pb2.Replica(unreachable=[replication_pb2.Unreachable(member="x")] * 999)


def pool_config_with(**fields: typing.Any) -> pb.PoolConfig:
    """Return a configuration that is valid except for these fields."""
    right = {"members": ["a:1", "b:1", "c:1"], "seats": [0, 1, 2], "lease_ms": 3000}
    now = pb.PoolSettings(**{**right, **fields})
    return pb.PoolConfig(id=pb.ConfigId(term=64, number=1), now=now)


def standing_with(**fields: typing.Any) -> pb.Standing:
    copy = pb.Standing(hears=fields.pop("hears", ()), replica=fields.pop("replica", None))
    copy.MergeFrom(PEER_STATE)
    for name, value in fields.items():
        setattr(copy, name, value)
    return copy


@pytest.mark.parametrize(
    "message, reason",
    [
        ({}, "does not know this kind of message"),
        ({"report": pb.Report()}, "standing: missing"),
        ({"report": pb.Report(standing=standing_with(role=0))}, "role: 0"),
        ({"report": pb.Report(standing=standing_with(leader="a\nb"))}, "leader: 'a.nb'"),
        ({"report": pb.Report(standing=standing_with(hears=["x" * 300]))}, "hears: 300 characters"),
        ({"report": pb.Report(standing=standing_with(hears=[NAMES[0]] * 129))}, "hears: 129 names"),
        ({"offers_config": pb.PoolConfig()}, "config: without a term"),
        ({"offers_config": pool_config_with(members=["a:1", "a:1"])}, "config: no list of members"),
        ({"offers_config": pool_config_with(seats=[1, 1, 2])}, "config: no list of members"),
        ({"offers_config": pool_config_with(seats=[0, 1, 64])}, "config: term offsets"),
        ({"offers_config": pool_config_with(machines=[{"member": "x:1"}])}, "that is not a member"),
        ({"offers_config": pool_config_with(machines=[{"machine": "?"}])}, "machine: at most 16"),
        ({"offers_config": pool_config_with(lease_ms=0)}, "lease_ms: missing"),
        (
            {"report": pb.Report(standing=standing_with(unfit_because="x" * 3000))},
            "unfit_because: 3000",
        ),
        ({"vote": pb.Vote(term=2**64 - 1)}, "term: "),
        ({"vote": pb.Vote(term=1, replica=replica_with(term=2**60))}, "term of a version: "),
        (
            {"vote": pb.Vote(term=1, replica=replica_with(sequence=2**60))},
            "sequence of a version: ",
        ),
        (
            {"vote": pb.Vote(term=1, replica=replica_with(sequence=0))},
            "sequence and digest are needed",
        ),
        (
            {"vote": pb.Vote(term=1, replica=replica_with(digest=""))},
            "sequence and digest are needed",
        ),
        (
            {"vote": pb.Vote(term=1, replica=replica_with(digest="x" * 64))},
            "digest of a version: 64",
        ),
        ({"report": pb.Report(standing=standing_with(replica=late))}, "lag_ms: "),
        ({"report": pb.Report(standing=standing_with(replica=wordy))}, "problem: 3000"),
        (
            {"report": pb.Report(standing=standing_with(replica=nameless))},
            "unreachable: 0 characters",
        ),
        (
            {"report": pb.Report(standing=standing_with(replica=countless))},
            "unreachable: 999 is more",
        ),
        ({"leader": pb.Leader(term=1)}, "lease_ms: missing"),
        ({"leader": pb.Leader(term=1, lease_ms=2**40)}, "lease_ms: "),
        ({"leader": pb.Leader(term=1, lease_ms=1, secret_hash="xyz")}, "secret_hash: 64"),
        ({"resign": pb.Resign()}, "proof: missing"),
        ({"refused": pb.Refused(term=1, standing=PEER_STATE)}, "refusal: 0"),
        ({"hello": pb.Hello()}, "pool: 0 characters"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_field_is_refused_by_name(message: dict[str, typing.Any], reason: str) -> None:
    with pytest.raises(ProtocolError, match=reason):
        OURS.decode(envelope(**message))


def test_unknown_enum_values_get_safe_meanings_and_unknown_messages_their_own_error() -> None:
    """A later release may send unknown values and messages during a rolling upgrade."""
    controllee = pb.Controllee(state=99)  # type: ignore[arg-type]
    newer = pb.Standing(role=99, controllee=controllee)  # type: ignore[arg-type]
    refused = pb.Refused(term=1, refusal=99, standing=newer)  # type: ignore[arg-type]
    heard = OURS.decode(envelope(refused=refused)).message
    assert isinstance(heard, core.Refused)
    assert heard.refusal is VoteDenial.PROMISED
    assert heard.peer_state.role is Role.ELECTION
    assert heard.peer_state.controllee.state is ControlleeState.STOPPING
    with pytest.raises(UnknownMessage):
        OURS.decode(envelope() + A_LATER_MESSAGE)


async def test_a_message_of_a_later_version_does_not_end_the_stream() -> None:
    vote = core.Vote(Term(1), Millis(1))
    stream = Mock()
    stream.read = AsyncMock(side_effect=[envelope() + A_LATER_MESSAGE, THEIRS.encode(vote), None])
    heard: list[Opened] = []
    session = Session(stream, OURS, Metrics(), is_dialled=True)
    assert await session.exchange_messages(heard.append) == "the other side closed the connection"
    assert [opened.message for opened in heard] == [vote]


def test_a_stranger_is_refused() -> None:
    stranger = Wire(Name("cm9:1"), IDENTITY, "")
    with pytest.raises(ProtocolError, match="not a member of this pool"):
        OURS.decode(stranger.encode(core.Withdraw(Term(1))))


def test_only_a_hello_is_accepted_from_another_pool() -> None:
    other = replace(IDENTITY, pool="other")
    theirs = Wire(NAMES[1], other, "")
    hello = core.Hello(other, "1", "2")
    assert OURS.decode(theirs.encode(hello)).message == hello
    with pytest.raises(ProtocolError, match="another pool"):
        OURS.decode(theirs.encode(core.Vote(Term(1), Millis(1))))


def test_an_oversized_message_is_refused() -> None:
    with pytest.raises(ProtocolError, match="at most"):
        OURS.decode(b"\0" * 70_000)


def test_a_line_break_in_the_text_of_a_peer_is_escaped() -> None:
    opened = OURS.decode(THEIRS.encode(core.Goodbye("bye\nLEADER term 9")))
    assert opened.message == core.Goodbye("bye\\nLEADER term 9")
