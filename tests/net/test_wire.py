"""The wire: every message survives the journey, nothing else gets through."""

import typing
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hadelect.core import messages as core
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import (
    ControlleeState,
    Millis,
    Name,
    Role,
    Term,
    VoteDenial,
)
from hadelect.had.network.session import Session
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.wire import Opened, ProtocolError, UnknownMessage, Wire
from hadelect.pb import election_pb2 as pb
from hadelect.pb import replication_pb2
from tests.net.message_strategies import (
    IDENTITY,
    KINDS,
    NAMES,
    OURS,
    THEIRS,
    any_of,
)


@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_every_message_survives_the_journey(kind: type[core.Message], data: st.DataObject) -> None:
    """What one member says is what the other hears, and who said it."""
    message = data.draw(any_of(kind))
    opened = THEIRS.decode(OURS.encode(message))
    assert opened.message == message
    assert (opened.sender, opened.pool, opened.config_digest) == (NAMES[0], "pool", "c0ffee")


@pytest.mark.ci
@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=300))
def test_noise_is_refused_with_a_reason(noise: bytes) -> None:
    """Random bytes are a ProtocolError, never another exception."""
    with pytest.raises(ProtocolError, match=r"\w"):
        OURS.decode(noise)


@pytest.mark.full
@settings(max_examples=200, deadline=None)
@given(st.data())
def test_a_damaged_message_is_refused_or_still_a_message(data: st.DataObject) -> None:
    """One flipped byte gives a ProtocolError or a well-formed message, nothing in between."""
    kind = data.draw(st.sampled_from(KINDS))
    encoded = bytearray(OURS.encode(data.draw(any_of(kind))))
    encoded[data.draw(st.integers(0, len(encoded) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    try:
        opened = THEIRS.decode(bytes(encoded))
    except ProtocolError:
        return
    assert isinstance(opened.message, KINDS)


def envelope(**message: typing.Any) -> bytes:
    """An envelope of a member of the pool around any message."""
    return pb.Envelope(
        pool="pool", sender=NAMES[1], protocol=1, identity_digest=OURS.digest, **message
    ).SerializeToString()


PEER_STATE = pb.Standing(
    role=pb.ROLE_PASSIVE, controllee=pb.Controllee(state=pb.CONTROLLEE_STATE_STOPPED)
)


A_LATER_MESSAGE = b"\xa2\x06\x00"  # Field 100, empty.


def claim(**fields: typing.Any) -> replication_pb2.Replica:
    """Of a version that is right but for these fields."""
    right = {"term": 1, "sequence": 1, "digest": "0" * 64}
    return replication_pb2.Replica(version=replication_pb2.Version(**{**right, **fields}))


late = replication_pb2.Replica(lag_ms=2**60)
wordy = replication_pb2.Replica(problem="x" * 3000)
nameless = replication_pb2.Replica(unreachable=[replication_pb2.Unreachable()])
countless = replication_pb2.Replica(unreachable=[replication_pb2.Unreachable(member="x")] * 999)


def configured(**fields: typing.Any) -> pb.PoolConfig:
    """An agreed configuration that is right but for these fields."""
    right = {"members": ["a:1", "b:1", "c:1"], "seats": [0, 1, 2], "lease_ms": 3000}
    now = pb.PoolSettings(**{**right, **fields})
    return pb.PoolConfig(id=pb.ConfigId(term=64, number=1), now=now)


def changed(**fields: typing.Any) -> pb.Standing:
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
        ({"report": pb.Report(standing=changed(role=0))}, "role: 0"),
        ({"report": pb.Report(standing=changed(leader="a\nb"))}, "leader: 'a.nb'"),
        ({"report": pb.Report(standing=changed(hears=["x" * 300]))}, "hears: 300 characters"),
        ({"report": pb.Report(standing=changed(hears=[NAMES[0]] * 129))}, "hears: 129 names"),
        ({"offers_config": pb.PoolConfig()}, "config: without a term"),
        ({"offers_config": configured(members=["a:1", "a:1"])}, "config: no list of members"),
        ({"offers_config": configured(seats=[1, 1, 2])}, "config: no list of members"),
        ({"offers_config": configured(seats=[0, 1, 64])}, "config: term offsets"),
        ({"offers_config": configured(machines=[{"member": "x:1"}])}, "that is not a member"),
        ({"offers_config": configured(machines=[{"machine": "?"}])}, "machine: at most 16"),
        ({"offers_config": configured(lease_ms=0)}, "lease_ms: missing"),
        ({"report": pb.Report(standing=changed(unfit_because="x" * 3000))}, "unfit_because: 3000"),
        ({"vote": pb.Vote(term=2**64 - 1)}, "term: "),
        ({"vote": pb.Vote(term=1, replica=claim(term=2**60))}, "term of a version: "),
        ({"vote": pb.Vote(term=1, replica=claim(sequence=2**60))}, "sequence of a version: "),
        ({"vote": pb.Vote(term=1, replica=claim(sequence=0))}, "sequence and digest are needed"),
        ({"vote": pb.Vote(term=1, replica=claim(digest=""))}, "sequence and digest are needed"),
        ({"vote": pb.Vote(term=1, replica=claim(digest="x" * 64))}, "digest of a version: 64"),
        ({"report": pb.Report(standing=changed(replica=late))}, "lag_ms: "),
        ({"report": pb.Report(standing=changed(replica=wordy))}, "problem: 3000"),
        ({"report": pb.Report(standing=changed(replica=nameless))}, "unreachable: 0 characters"),
        ({"report": pb.Report(standing=changed(replica=countless))}, "unreachable: 999 is more"),
        ({"leader": pb.Leader(term=1)}, "lease_ms: missing"),
        ({"leader": pb.Leader(term=1, lease_ms=2**40)}, "lease_ms: "),
        ({"leader": pb.Leader(term=1, lease_ms=1, secret_hash="xyz")}, "secret_hash: 64"),
        ({"resign": pb.Resign()}, "proof: missing"),
        ({"refused": pb.Refused(term=1, standing=PEER_STATE)}, "refusal: 0"),
        ({"hello": pb.Hello()}, "pool: 0 characters"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_is_wrong_is_named(message: dict[str, typing.Any], reason: str) -> None:
    """Enums, numbers, names, lengths and missing parts are refused by name."""
    with pytest.raises(ProtocolError, match=reason):
        OURS.decode(envelope(**message))


def test_a_later_version_is_understood() -> None:
    """Members are upgraded one by one: what this version does not know breaks nothing. A value
    counts as the one that allows least, a message is passed over.
    """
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
    """What comes after it is heard."""
    vote = core.Vote(Term(1), Millis(1))
    stream = Mock()
    stream.read = AsyncMock(side_effect=[envelope() + A_LATER_MESSAGE, THEIRS.encode(vote), None])
    heard: list[Opened] = []
    session = Session(stream, OURS, Metrics(), is_dialled=True)
    assert await session.exchange_messages(heard.append) == "the other side closed the connection"
    assert [opened.message for opened in heard] == [vote]


def test_a_stranger_is_refused() -> None:
    """A message of somebody who is not in the voters' list does not reach the core."""
    stranger = Wire(Name("cm9:1"), IDENTITY, "")
    with pytest.raises(ProtocolError, match="not a member of this pool"):
        OURS.decode(stranger.encode(core.Withdraw(Term(1))))


def test_another_pool_is_heard_through_hello_only() -> None:
    """A member of another pool may introduce itself, and nothing else."""
    other = replace(IDENTITY, pool="other")
    theirs = Wire(NAMES[1], other, "")
    hello = core.Hello(other, "1", "2")
    assert OURS.decode(theirs.encode(hello)).message == hello
    with pytest.raises(ProtocolError, match="another pool"):
        OURS.decode(theirs.encode(core.Vote(Term(1), Millis(1))))


def test_an_oversized_message_is_refused() -> None:
    """What is longer than any message of ours is not even parsed."""
    with pytest.raises(ProtocolError, match="at most"):
        OURS.decode(b"\0" * 70_000)


def test_words_cannot_forge_a_log_line() -> None:
    """Line breaks in a peer's reason arrive as escapes."""
    opened = OURS.decode(THEIRS.encode(core.Goodbye("bye\nLEADER term 9")))
    assert opened.message == core.Goodbye("bye\\nLEADER term 9")
