"""Some dozens of states of a pool, each as one member sees it.

cm1 leads, cm2 is its standby, and cm3 is the witness. The states use only features of release
0.4.0, because 0.4.0.jsonl has the outputs of release 0.4.0 for the same states.
"""

from hadelect.core.frozen import replace
from hadelect.core.member import boot
from hadelect.core.membership.pool_config import settings_of
from hadelect.core.messages import Controllee, PeerState, ServiceReport
from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.versions import Replica, Version
from hadelect.core.reported_fault import NO_FAULT
from hadelect.core.state import Fitness, LeaderState
from hadelect.core.vocabulary import (
    Arbitration,
    Cause,
    ControlleeState,
    Hold,
    Identity,
    Role,
    Rules,
)
from hadelect.reports.status.facts import Facts
from hadelect.reports.status.reply import status_of
from tests.support.faults import some_fault

A, B, C = "cm1:1", "cm2:1", "cm3:1"
NOW = 100_000
COPY = Replica(Version(64, 5, "ab"), ready=True)
RUNS = Controllee("TOY", ControlleeState.RUNNING, 4711, "2026-01-01T00:00:00Z")
FOLLOWS = PeerState(
    role=Role.PASSIVE,
    term=64,
    leader=A,
    leader_heard_ms=0,
    known_term=64,
    never_saw_leader=False,
    vote_embargoed=False,
    fit=True,
    unfit=NO_FAULT,
    drained=False,
    hears=(A, B, C),
    longest_lease_ms=3000,
)
USUAL = {
    A: replace(FOLLOWS, role=Role.LEADER, controllee=RUNS, replica=COPY),
    B: replace(FOLLOWS, replica=COPY),
    C: replace(FOLLOWS, fit=False, unfit=some_fault("a witness never leads")),
}
OFF = None
LEADING = LeaderState(NOW + 3000, NOW, "ab", Cause.COLD_START)


def pool(me=C, mode="majority", hold=None, own=None, refuses="", **changes):
    """Return the facts and the state of `me`.

    cm1, cm2 and cm3 change what these members report, or are OFF. `own` changes the state of `me`.
    """
    rules = Rules(me, Identity("pool", (A, B), (C,), Arbitration(mode), "TOY"), hold=hold)
    state = boot(rules, None, False, 50_000).state
    asked = {name: changes.get(name[:3], {}) for name in USUAL}
    says = {name: replace(USUAL[name], **one) for name, one in asked.items() if one is not OFF}
    heard = {"heard_at": NOW, "copy_reported_at": NOW, "version": "0.4.0"}
    peers = [
        replace(peer, peer_state=says[peer.name], **heard) if peer.name in says else peer
        for peer in state.peers
    ]
    peers = [
        replace(peer, refused_because="HAD_POOL differs") if peer.name == refuses else peer
        for peer in peers
    ]
    mine, is_led = says[me], any(one.role is Role.LEADER for one in says.values())
    state = replace(
        state,
        peers=tuple(peers),
        role=mine.role,
        leading=LEADING if mine.role is Role.LEADER else None,
        controllee=mine.controllee,
        replica=mine.replica,
        term=64,
        leader=mine.leader if is_led else None,
        patience_until=NOW + 2800,
        now=NOW,
        heard_at=NOW,
        replica_at=NOW,
        secret_hash="ab",
        embargo_until=0,
        started_without_record=False,
    )
    return Facts(rules, "0.4.0", "c0ffee", settings_of(rules)), replace(state, **(own or {}))


def view_of(**how):
    facts, state = pool(**how)
    return status_of(facts, {}, state, NOW)


def scheduler(state, restarts=0):
    return {"controllee": Controllee("TOY", state, restarts=restarts)}


def copy(**changes):
    return {"replica": replace(COPY, **changes)}


UNFIT = {"fit": False, "unfit": some_fault("it is broken")}
LOST = {"leader": None}
PAUSE = Hold(A, is_pause=True, because="upgrade (alice)", since=1_800_000_000, until=0)
HELD = {"fit": False, "unfit": some_fault("paused: cm1:1 keeps the scheduler")}
NO_COPY = {"replica": Replica(lag_ms=UNKNOWN_MS)}
PLAIN = {"replica": None}

POOLS = {
    "well, seen by the leader": {"me": A},
    "well, seen by the standby": {"me": B},
    "well, seen by the witness": {},
    "well in mode none": {"mode": "none"},
    "well without replication": {"cm1": PLAIN, "cm2": PLAIN},
    "a small lag": {"cm2": copy(lag_ms=2000, ready=False)},
    "the standby is off": {"cm2": OFF},
    "the standby is off in mode none": {"me": A, "mode": "none", "cm2": OFF},
    "the witness is off": {"me": A, "cm3": OFF},
    "the leader is off": {"me": B, "cm1": OFF, "cm3": LOST},
    "only a standby is left": {"me": B, "cm1": OFF, "cm3": OFF},
    "only the witness is left": {"cm1": OFF, "cm2": OFF},
    "the leader is off, and the standby is drained": {"cm1": OFF, "cm2": {"drained": True, **LOST}},
    "the leader is off, and the standby is unfit": {"cm1": OFF, "cm2": UNFIT | LOST},
    "two leaders": {"mode": "none", "cm2": {"role": Role.LEADER, "leader": B, "term": 129}},
    "the scheduler starts": {"cm1": scheduler(ControlleeState.STARTING)},
    "the scheduler stops": {"cm1": scheduler(ControlleeState.STOPPING)},
    "the scheduler is stopped": {"cm1": scheduler(ControlleeState.STOPPED)},
    "the scheduler is tried again": {"cm1": scheduler(ControlleeState.STOPPED, 4), "cm2": UNFIT},
    "the scheduler cannot be killed": {"cm1": scheduler(ControlleeState.STOP_FAILED)},
    "paused": {"hold": PAUSE, "cm2": HELD},
    "paused for a time": {"hold": replace(PAUSE, until=1_800_003_600), "cm2": HELD},
    "paused and stopped": {"hold": PAUSE, "cm1": scheduler(ControlleeState.STOPPED), "cm2": HELD},
    "paused, and the holder is off": {"hold": PAUSE, "cm1": OFF, "cm2": HELD | LOST},
    "disabled": {"hold": replace(PAUSE, is_pause=False), "cm2": HELD},
    "drained": {"cm2": {"drained": True, "drained_because": "kernel (bob)"}},
    "drained and not ready": {
        "cm2": {"drained": True, "unready": some_fault("it lacks an address")}
    },
    "the standby is unfit": {"cm2": UNFIT},
    "the standby is not ready": {"cm2": {"unready": some_fault("it lacks an address")}},
    "the standby starts": {
        "cm2": {"role": Role.PRE, "fit": False, "unfit": some_fault("not ready")}
    },
    "the standby has no vote": {"cm2": {"vote_embargoed": True}},
    "the standby follows nobody": {"cm2": LOST},
    "the standby cannot write": {"me": B, "own": {"fitness": Fitness(store="the disk is full")}},
    "the standby is in its cooldown": {"me": B, "own": {"fitness": Fitness(controllee="it ended")}},
    "a foreign scheduler on the standby": {"me": B, "own": {"fitness": Fitness(foreign="pid 5")}},
    "a foreign scheduler on the witness": {"own": {"fitness": Fitness(foreign="pid 5")}},
    "a member reports a fault": {"cm1": {"faults": (some_fault("two machines have one name"),)}},
    "a member reports a warning": {
        "cm1": {"service": ServiceReport(warnings=(some_fault("little room"),))}
    },
    "the standby is refused": {"refuses": B},
    "the leader's copy has a problem": {"cm1": copy(problem=some_fault("its daemon is silent"))},
    "a saved copy has an alarm": {"cm2": copy(warnings=(some_fault("look at 64.2"),))},
    "the replication daemons cannot talk": {"cm2": copy(unreachable=((A, "no route"),))},
    "the standby has no copy": {"cm2": NO_COPY},
    "the standby's copy is too old": {"cm2": copy(lag_ms=400_000)},
    "the standby's lag is unknown": {"cm2": copy(lag_ms=UNKNOWN_MS)},
    "the copies conflict": {"me": A, "cm2": copy(version=Version(64, 5, "cd"))},
    "the standby replicates nothing": {"cm2": PLAIN},
    "the standby does not hear the witness": {"me": A, "cm2": {"hears": (A,)}},
    "the witness cannot write": {"own": {"fitness": Fitness(store="the disk is full")}},
}


def paths(value, above=""):
    """Return the path of each key in this JSON value."""
    if isinstance(value, list):
        return {path for one in value for path in paths(one, above)}
    items = value.items() if isinstance(value, dict) else ()
    return {path for key, one in items for path in (above + key, *paths(one, f"{above}{key}."))}
