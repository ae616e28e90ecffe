"""The longest times that a pool may need to recover, in milliseconds of true time.

`bound_ms` begins when all faults have ended. It ends when all members follow one leader whose
scheduler runs. It includes these times:

1. The supervisor and the daemon start, after the backoff of a daemon that kept crashing.
2. Three leases pass. In the first, all earlier promises end, and so does the old scheduler.
   A member then waits one lease for a leader, and up to one more if its own process has stalled.
3. Each candidate waits for the members with a higher priority.
4. Each voter may cost one round of the election, by an objection or by silence. Two more rounds
   are allowed, for example for a split vote.
5. Hooks may hang (`actions_ms`), and a replicated state must reach the leader (STATE_MS).

`resolve_ms` begins when two leaders in mode none are connected again. It ends when only one
scheduler runs. It includes two leases, because a leader that its rival cannot hear waits so long.
"""

from typing import TYPE_CHECKING

from hadelect.core.scheduler.action_results import FENCE_LONGEST_MS
from hadelect.core.vocabulary import LONGEST_LEASE_MS, ActionKind, Rules, promise_length
from tests.simulator.days.faults import Faults
from tests.simulator.world.actions import TIME_LIMIT_MS
from tests.simulator.world.replication import rules_of

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicatedPool
    from tests.simulator.world.world import World

CRASH_BACKOFF_MS = 5_500
# The time for a replication daemon to restart, to be missed, to wait for peers that still scan, to
# retry after a failure, and to pass the state on. It is doubled for a second leader.
STATE_MS = 2 * (5_000 + 3_000 + 5_000 + 10_000 + 10_000)


def bound_ms(rules: Rules, faults: Faults) -> int:
    voters = len(rules.voters)
    starts = CRASH_BACKOFF_MS + faults.start_ms[1] + faults.unit_ms[1]
    leases = 3 * promise_length(rules.lease_ms)
    turns = voters * rules.stagger_ms
    rounds = (voters + 2) * rules.round_ms
    rest = 2 * rules.heartbeat_ms + rules.preempt_delay_ms + actions_ms(rules)
    return starts + leases + turns + rounds + rest + (STATE_MS if rules.replicates else 0)


def converge_ms(pool: ReplicatedPool) -> int:
    """Return how long the copies may take to become equal, with one leader and no writes.

    A member that has recently saved too many copies waits for its next periodic scan.
    """
    rules = rules_of(pool.sides[pool.members[0]])
    return rules.silent_ms + 3 * rules.retry_longest_ms + 10_000 + rules.interval_ms


def actions_ms(rules: Rules) -> int:
    """Return the time for hooks that hang, and for the retry of a failed fence command."""
    if not rules.actions:
        return 0
    # A hung scheduler may be stopping, and gets SIGKILL only after 10 s.
    return (
        10_000 + 3 * TIME_LIMIT_MS + (FENCE_LONGEST_MS if ActionKind.FENCE in rules.actions else 0)
    )


def resolve_ms(rules: Rules, faults: Faults) -> int:
    return 2 * rules.lease_ms + 2 * rules.heartbeat_ms + faults.kill_ms[1] + 500


def mute_ms(world: World) -> int:
    """Return how much longer a member without a record may be unable to vote.

    If its HAD_LIST names a removed machine, the member never gets an answer from all its peers.
    It then waits for the longest possible lease.
    """
    daemons = [machine.daemon for machine in world.machines.values() if machine.daemon]
    some_removed = any(len(daemon.rules.voters) < len(world.names) for daemon in daemons)
    return promise_length(LONGEST_LEASE_MS) if some_removed else 0


def cooldown_ms(world: World, *, everybody: bool = False) -> int:
    """Return the time until the first head node has no cooldown (`everybody`: the last one)."""
    left = []
    for name in world.names:
        machine = world.machines[name]
        daemon = machine.daemon
        until = daemon.state.fitness.until if daemon and not machine.rules.witness else None
        reading = machine.clock.read(world.now)
        left.append(max(0, until - reading) if until is not None else 0)
    members = len(world.machines[world.names[0]].rules.identity.members)
    return max(left) if everybody else min(left[:members])
