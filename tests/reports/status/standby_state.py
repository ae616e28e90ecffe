"""The state of the standby cm2, in a pool with the leader cm1 and the witness cm3."""

from hadelect.core.frozen import replace
from hadelect.core.member import boot
from hadelect.core.membership.pool_config import settings_of
from hadelect.core.messages import Controllee, PeerState
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.reported_fault import NO_FAULT
from hadelect.core.state import State
from hadelect.core.vocabulary import (
    Arbitration,
    ControlleeState,
    Identity,
    Millis,
    Name,
    Role,
    Rules,
    Term,
)
from hadelect.pb.control_pb2 import Notice
from hadelect.reports.status.facts import Facts
from tests.core.member import with_peer

A, B, C = (Name(f"cm{number}:1") for number in (1, 2, 3))
RULES = Rules(
    B, Identity("pool", (A, B), (C,), Arbitration.MAJORITY, "NEGOTIATOR"), use_primary=True
)
FACTS = Facts(
    RULES,
    "0.1.0",
    "c0ffee",
    settings_of(RULES),
    (Notice(name="config_warning", text="a warning of the configuration"),),
)
NOW = Millis(100_000)
LEADS = PeerState(
    role=Role.LEADER,
    term=Term(64),
    leader=A,
    leader_heard_ms=Millis(0),
    known_term=Term(64),
    never_saw_leader=False,
    vote_embargoed=False,
    fit=True,
    unfit=NO_FAULT,
    drained=False,
    hears=(B,),
    controllee=Controllee("NEGOTIATOR", ControlleeState.RUNNING, 4711, "2026-01-01T00:00:00Z", 2),
)


def follower() -> State:
    """Return the state of cm2, which heard cm1 200 ms ago, and has never heard the witness."""
    state = boot(RULES, None, False, Millis(50_000)).state
    heard = replace(state.peer(A), heard_at=Millis(NOW - 200), peer_state=LEADS, version="0.2.0")
    return replace(
        with_peer(state, heard),
        role=Role.PASSIVE,
        term=Term(64),
        leader=A,
        heard_at=Millis(NOW - 200),
        patience_until=Millis(NOW + 2800),
    )


OWN = Replica(Version(Term(64), 5, "ab"), Version(Term(64), 6, "cd"), ready=True, lag_ms=NOW)
THEIRS = Replica(Version(Term(64), 5, "ef"), None, ready=True)


def replicating(own: Replica, theirs: Replica | None) -> State:
    """Return the state of cm2, if it has the copy `own` and the leader has the copy `theirs`."""
    state = replace(follower(), replica=own, replica_at=NOW, now=NOW)
    return with_peer(state, replace(state.peer(A), peer_state=replace(LEADS, replica=theirs)))
