"""The wire: every message survives the journey, nothing else gets through."""

import typing
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hadelect.core import messages as core
from hadelect.core.frozen import names_of, replace
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.vocabulary import (
    Arbitration,
    ControlleeState,
    Identity,
    Leadership,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
    Role,
    Term,
    VoteDenial,
)
from hadelect.had.network.session import Session
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.wire import Opened, ProtocolError, UnknownMessage, Wire
from hadelect.pb import election_pb2 as pb
from hadelect.pb import replication_pb2

NAMES = tuple(Name(f"cm{number}:51450") for number in (1, 2, 3))
IDENTITY = Identity("pool", NAMES[:2], NAMES[2:], Arbitration.MAJORITY, "NEGOTIATOR")
OURS = Wire(NAMES[0], IDENTITY, "c0ffee")
THEIRS = Wire(NAMES[1], IDENTITY, "c0ffee")

printable = st.text(st.characters(exclude_categories=("C", "Z")), max_size=40)
named = st.sampled_from(NAMES)
secret = st.one_of(st.just(""), st.text("0123456789abcdef", min_size=64, max_size=64))
number = st.integers(0, 2**53)
controllees = st.builds(
    core.Controllee,
    name=printable,
    pid=st.integers(0, 2**31),
    since=printable,
    restarts=st.integers(0, 2**31),
)
versions = st.builds(
    Version,
    term=number,
    sequence=st.integers(1, 2**53),
    digest=st.text("0123456789abcdef", min_size=64, max_size=64),
)
replicas = st.none() | st.builds(
    Replica,
    version=st.none() | versions,
    known=st.none() | versions,
    ready=st.booleans(),
    lag_ms=number,
    problem=printable,
    unreachable=st.lists(st.tuples(named, printable)).map(tuple),
)
peer_states = st.builds(
    core.PeerState,
    term=number,
    leader=st.none() | named,
    leader_heard_ms=number,
    known_term=number,
    unfit_because=printable,
    hears=st.lists(named, unique=True).map(tuple),
    controllee=controllees,
    replica=replicas,
    service=st.none()
    | st.builds(
        core.ServiceReport,
        unserved=printable,
        term=number,
        facts=st.just((("slurm.conf", "c0ffee"),)),
        ids=st.builds(
            core.JobIds,
            number,
            number,
            st.booleans(),
            st.just(5),
            number,
            number,
            number,
            st.booleans(),
        ),
        warnings=st.just(("the disk will soon be full",)),
        is_served=st.booleans(),
        remedies=st.integers(0, 2),
        final_state=st.sampled_from(["", "7 c0ffee"]),
    ),
    killed_stop=st.none()
    | st.builds(core.KilledStop, named, number, printable, printable, st.booleans()),
    is_unable=st.booleans(),
    declines=st.booleans(),
    has_made_way=st.booleans(),
    twins=st.lists(named, unique=True).map(tuple),
    faults=st.sampled_from([(), ("two HADs run under one name",)]),
)
proofs = st.builds(core.DeathProof, term=number, leader=named, secret=secret)
ids = st.tuples(st.integers(1, 2**53), st.integers(1, 2**53))
agreements = st.builds(
    PoolConfig,
    term=st.integers(1, 2**53),
    number=st.integers(1, 2**53),
    now=st.just(
        PoolSettings(NAMES[:2], NAMES[2:], (0, 1, 2), Millis(3000), None, ((NAMES[2], "5e1f"),))
    ),
    before=st.none() | st.just(PoolSettings(NAMES[1:], (), (1, 2), Millis(1000))),
)
FIELDS: dict[str, st.SearchStrategy[typing.Any]] = {
    "peer_state": peer_states,
    "id": ids,
    "replica": replicas,
    "term": number,
    "sent_at": number,
    "round": number,
    "leads": number,
    "lease_ms": st.integers(1, 86_400_000),
    "secret_hash": secret,
    "because": printable,
    "proof": proofs,
    "silent": st.none() | st.builds(Leadership, term=number, leader=named),
    "successor": st.none() | named,
    "version": st.just("0.1.0"),
    "life": st.just("5e1f"),
    "machine": st.sampled_from(["", "c0ffee"]),
    "identity": st.builds(
        Identity,
        pool=st.just("pool"),
        members=st.lists(st.sampled_from(["a:1", "b:2"]), unique=True).map(tuple),
        witnesses=st.just(()),
        controllee=printable,
    ),
}


def any_of(kind: type[core.Message]) -> st.SearchStrategy[core.Message]:
    """Messages of one kind; `proof` may be missing where the type says so."""
    chosen = {name: FIELDS[name] for name in names_of(kind) if name in FIELDS}
    if kind in (core.PreVote, core.VoteRequest):
        chosen["proof"] = st.none() | proofs
    if kind is core.VoteRequest:
        chosen["config"] = ids
    if kind in (core.Hello, core.OffersConfig):
        chosen["config"] = agreements
    return st.builds(kind, **chosen)


KINDS = typing.get_args(core.Message)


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
