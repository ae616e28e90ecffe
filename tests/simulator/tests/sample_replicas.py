"""A simulated pool with replication, for the tests of its policy and of its referees."""

from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import Arbitration, Name, Term
from tests.simulator.days.faults import Faults
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.world.contents import Content
from tests.simulator.world.replica_policy import REAL_POLICY, Policy
from tests.simulator.world.replication import ReplicatedPool, replicate
from tests.simulator.world.world import Core, World, pool_of

CM1, CM2, CM3 = Name("cm1"), Name("cm2"), Name("cm3")
SETTLE_MS = 12_300  # This ends between two writes, when all copies are current.


def settled_pool(
    decides: Policy = REAL_POLICY,
    size: int = 3,
    witnesses: int = 0,
    faults: ReplicaFaults = ReplicaFaults(),  # noqa: B008 - a value
    mode: Arbitration = Arbitration.MAJORITY,
) -> ReplicatedPool:
    """Return a pool that cm1 leads. By default, the scheduler writes twice a second."""
    rules = replicated(pool_of(size, witnesses, mode), faults)
    world = World(rules, 4, Faults(), Core(replication=decides))
    pool = replicate(world, faults)
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(SETTLE_MS)
    assert world.leaders() == [CM1]
    return pool


def judge_start(
    pool: ReplicatedPool,
    name: Name,
    content: Content,
    said: Replica = Replica(),  # noqa: B008
) -> None:
    """Let the referee judge a first start on `content`. The history does not learn of it."""
    pool.referees.reported(name, said)
    pool.referees.starts.judge(pool.referees.history.leadership(name, Term(9_999)), content)
