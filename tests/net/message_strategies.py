"""Hypothesis strategies for the messages of the election, and the codecs of two members."""

import typing

from hypothesis import strategies as st

from hadelect.core import messages as core
from hadelect.core.frozen import names_of
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.vocabulary import (
    Arbitration,
    Identity,
    Leadership,
    Millis,
    Name,
    PoolConfig,
    PoolSettings,
)
from hadelect.net.wire import Wire
from tests.support.faults import some_fault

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
    problem=printable.map(some_fault),
    unreachable=st.lists(st.tuples(named, printable)).map(tuple),
)
peer_states = st.builds(
    core.PeerState,
    term=number,
    leader=st.none() | named,
    leader_heard_ms=number,
    known_term=number,
    unfit=printable.map(some_fault),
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
        warnings=st.just((ReportedFault("disk_filling", "the disk will soon be full"),)),
        is_served=st.booleans(),
        remedies=st.integers(0, 2),
        final_state=st.sampled_from(["", "7 c0ffee"]),
    ),
    killed_stop=st.none()
    | st.builds(core.KilledStop, named, number, printable, printable, st.booleans()),
    is_unable=st.booleans(),
    declines=st.booleans(),
    has_made_way=st.booleans(),
    primary_wait_ms=number,
    twins=st.lists(named, unique=True).map(tuple),
    faults=st.sampled_from([(), (some_fault("two HADs run under one name"),)]),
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
    "version": st.just("0.9.0"),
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
    """Return a strategy for valid messages of this kind."""
    chosen = {name: FIELDS[name] for name in names_of(kind) if name in FIELDS}
    if kind in (core.PreVote, core.VoteRequest):
        chosen["proof"] = st.none() | proofs
    if kind is core.VoteRequest:
        chosen["config"] = ids
    if kind in (core.Hello, core.OffersConfig):
        chosen["config"] = agreements
    return st.builds(kind, **chosen)


KINDS = typing.get_args(core.Message)
