"""Hypothesis strategies for the rules, the record and the events of a member."""

from hypothesis import strategies as st

from hadelect.core.effects import Record
from hadelect.core.events import (
    ActionFinished,
    ActivationChanged,
    ControlleeChanged,
    DeathNotice,
    Drain,
    Event,
    ForeignControllee,
    Handover,
    HandshakeFailed,
    MakeWay,
    OrphanStillRunning,
    PeerRefused,
    Persisted,
    PersistFailed,
    ReadinessChanged,
    Received,
    ReplicaChanged,
    ReplicationLogged,
    Restart,
    Retry,
    SupervisorReady,
)
from hadelect.core.frozen import replace
from hadelect.core.messages import (
    Alive,
    AliveAck,
    AskHandover,
    AskState,
    DeathProof,
    Goodbye,
    Hello,
    Leader,
    Message,
    PeerState,
    PreVote,
    PreVoteReply,
    Probe,
    ProbeReply,
    Refused,
    Report,
    Resign,
    StateReply,
    Vote,
    VoteRequest,
    Withdraw,
)
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.state import State
from hadelect.core.vocabulary import (
    Arbitration,
    Identity,
    Millis,
    Name,
    Outcome,
    Role,
    Rules,
    Term,
    VoteDenial,
)
from tests.core.member import SECRETS, A, B, C, D, hash_of, peer_state
from tests.support.faults import some_fault

NAMES = st.sampled_from([A, B, C, D, Name("stranger:1")])
TERMS = st.sampled_from([0, 1, 2, 64, 65, 66, 128, 129, 130, 640, 2**53]).map(Term)
TIMES = st.one_of(st.integers(0, 9000), st.sampled_from([0, 2**53])).map(Millis)
WORDS = st.sampled_from(["", "why", "x" * 300])
HASHES = st.sampled_from(["", *map(hash_of, SECRETS.values())])
SECRET = st.sampled_from(["", "junk", *SECRETS.values()])
MAYBE_NAME = st.one_of(st.none(), NAMES)
VERSIONS = st.builds(Version, TERMS, st.integers(1, 3), st.sampled_from(["abc", "def"]))
REPLICAS = st.builds(
    Replica,
    st.one_of(st.none(), VERSIONS),
    st.one_of(st.none(), VERSIONS),
    st.booleans(),
    st.sampled_from([0, 400_000]).map(Millis),
    st.sampled_from(["", "", "no room"]).map(some_fault),
)
PEER_STATES = st.builds(
    PeerState,
    role=st.sampled_from(list(Role)),
    term=TERMS,
    leader=MAYBE_NAME,
    leader_heard_ms=TIMES,
    known_term=TERMS,
    never_saw_leader=st.booleans(),
    vote_embargoed=st.booleans(),
    fit=st.booleans(),
    unfit=WORDS.map(some_fault),
    drained=st.booleans(),
    hears=st.just((A, B)),
    controllee=st.just(peer_state().controllee),
    replica=st.one_of(st.none(), REPLICAS),
    is_unable=st.booleans(),
    declines=st.booleans(),
    twins=st.lists(NAMES, max_size=1).map(tuple),
)
PROOFS = st.builds(DeathProof, TERMS, NAMES, SECRET)
REFUSALS = st.one_of(st.none(), st.sampled_from(list(VoteDenial)))
LEASES = st.sampled_from([0, 500, 3000, 60_000]).map(Millis)
IDENTITY = Identity("pool", (A, B, C), (D,), Arbitration.MAJORITY, "NEGOTIATOR")
HELLOS = st.builds(Hello, st.just(IDENTITY), WORDS, WORDS, machine=st.sampled_from(["", "a", "b"]))
MESSAGES: st.SearchStrategy[Message] = st.one_of(
    HELLOS,
    st.builds(AskState, TIMES, PEER_STATES),
    st.builds(StateReply, TIMES, PEER_STATES),
    st.builds(Report, PEER_STATES),
    st.builds(Alive, TERMS, TIMES, LEASES, HASHES, PEER_STATES),
    st.builds(AliveAck, TERMS, TIMES, LEASES, PEER_STATES),
    st.builds(Leader, TERMS, LEASES, HASHES),
    st.builds(PreVote, TIMES, st.none(), st.one_of(st.none(), PROOFS), PEER_STATES),
    st.builds(PreVoteReply, TIMES, REFUSALS, PEER_STATES),
    st.builds(VoteRequest, TERMS, TIMES, LEASES, HASHES, st.one_of(st.none(), PROOFS)),
    st.builds(Vote, TERMS, TIMES, st.one_of(st.none(), REPLICAS)),
    st.builds(Refused, TERMS, st.sampled_from(list(VoteDenial)), PEER_STATES),
    st.builds(Withdraw, TERMS),
    st.builds(Resign, PROOFS, MAYBE_NAME, WORDS),
    st.builds(AskHandover, TERMS, WORDS),
    st.builds(Goodbye, WORDS),
    st.builds(Probe, TERMS, TIMES),
    st.builds(ProbeReply, TIMES, TERMS),
)
CHANGES = st.builds(
    ControlleeChanged,
    TERMS,
    st.sampled_from(["stopped", "running", "stop_failed", "starting"]).map(
        lambda word: next(s for s in type(peer_state().controllee.state) if s.value == word)
    ),
    asked=st.booleans(),
    exec_failed=st.booleans(),
    secret=SECRET,
    next_secret_hash=HASHES,
)
EVENTS: st.SearchStrategy[Event] = st.one_of(
    st.builds(Received, NAMES, MESSAGES),
    st.builds(Received, NAMES, MESSAGES),
    st.builds(PeerRefused, NAMES, WORDS),
    st.builds(PeerRefused, NAMES, st.just("a twin"), HELLOS, is_twin=st.just(True)),
    st.builds(HandshakeFailed, NAMES, WORDS),
    st.builds(ReadinessChanged, WORDS, st.booleans()),
    st.builds(MakeWay, st.just(1), NAMES, WORDS, shows_on_standby=st.booleans()),
    st.builds(DeathNotice, PROOFS),
    st.builds(SupervisorReady, HASHES),
    st.builds(OrphanStillRunning, WORDS),
    CHANGES,
    st.builds(Persisted, st.integers(0, 40)),
    st.builds(PersistFailed, st.integers(0, 40), WORDS),
    st.builds(Handover, st.just(1), MAYBE_NAME, WORDS, st.booleans(), st.booleans()),
    st.builds(Drain, st.just(1), st.booleans(), WORDS, st.booleans()),
    st.builds(Retry, st.just(1), WORDS),
    st.builds(Restart, st.just(1), WORDS),
    st.builds(ForeignControllee, WORDS),
    st.builds(ActivationChanged, WORDS, st.booleans()),
    st.builds(ReplicaChanged, REPLICAS, st.booleans()),
    st.builds(ReplicationLogged, WORDS),
    st.builds(ActionFinished, st.integers(1, 9), st.sampled_from(list(Outcome)), WORDS),
)
TIMINGS = st.sampled_from(
    [
        {"heartbeat_ms": Millis(beat), "lease_ms": Millis(lease), "margin_ms": Millis(margin)}
        for beat, lease, margin in ((500, 3000, 500), (20, 100, 30), (2000, 60_000, 20_000))
    ]
)
RELOADS = st.builds(
    lambda timing, primary: {**timing, "use_primary": primary}, TIMINGS, st.booleans()
)
WAITS = st.sampled_from([0, 1, 20, 150, 500, 3000])
STEPS = st.lists(st.tuples(EVENTS, WAITS), max_size=60)
STEPS_AND_RELOADS = st.lists(st.tuples(st.one_of(EVENTS, EVENTS, RELOADS), WAITS), max_size=60)
RULES = st.sampled_from(
    [
        Rules(
            me,
            replace(IDENTITY, arbitration=arbitration),
            use_primary=primary,
            replicates=replicates,
        )
        for me in (A, B, D)
        for arbitration in Arbitration
        for primary in (True, False)
        for replicates in (True, False)
    ]
)
FOUND = st.one_of(st.none(), st.just(Record(clean=True)), st.just(Record(term=Term(64), vote=B)))


def made_possible(event: Event, state: State) -> Event:
    """Limit the serial in a disk's answer to the records that the core has asked to write."""
    if isinstance(event, Persisted | PersistFailed):
        return replace(event, serial=min(event.serial, state.record.serial))
    return event
