"""Runs one simulated day from a seed: random faults, and then a calm time for recovery.

The seed chooses one of KINDS. The others run only on demand. docs/developer/testing.md describes
all kinds.
"""

from collections.abc import Callable
from random import Random

from hadelect.core.events import Drain, HoldPool
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Arbitration, ControlleeState, Role, Rules
from tests.simulator.days.aimed import ROUNDS, Aim
from tests.simulator.days.chaos import Chaos
from tests.simulator.days.faults import Faults
from tests.simulator.days.mistakes import boot_after_deactivate, found_second_pool
from tests.simulator.days.operator_day import OperatorDay, milder
from tests.simulator.days.orderly_day import (
    OrderlyDay,
    draw_orderly_pool,
    draw_orderly_replication,
)
from tests.simulator.days.random_settings import (
    CHANGES,
    TIGHT_MS,
    draw_aimed_faults,
    draw_aimed_pool,
    draw_brief_faults,
    draw_brief_pool,
    draw_faults,
    draw_harmless,
    draw_later,
    draw_operated_pool,
    draw_pool,
    draw_timings,
    with_actions,
    with_lock,
)
from tests.simulator.days.replica_chaos import (
    ReplicaChaos,
    blackout_far_ahead,
    consent,
    restart_if_deleted,
)
from tests.simulator.days.replica_chaos import heal as heal_replication
from tests.simulator.days.replica_faults import draw_replication, replicated
from tests.simulator.days.verdict_day import VerdictDay, draw_tried_pool, draw_tried_replication
from tests.simulator.referees.bounds import bound_ms, converge_ms, cooldown_ms, mute_ms
from tests.simulator.referees.circles_referee import trouble_on_leaders
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.limits import LimitReached
from tests.simulator.world.replication import replicate
from tests.simulator.world.world import REAL_CORE, Core, World

LOOK_MS = 50  # How often a wait checks its condition.
CALM_MS = 15_000
CONSENT_MS = 20_000  # How long an operator waits before consenting to a loss.
# A `verdict` day has no trial unless `status` is OK within this time after the repair.
REPAIR_SECONDS = 25
FAR_AHEAD = 0.1  # This share of the bad days with replication ends with `blackout_far_ahead`.
DEACTIVATED = 16  # One bad day in this many ends with `boot_after_deactivate`.
LOCKED = 1 / 4  # This share of the bad and harmless days tries mode lock.
KINDS = {"bad": 7, "aimed": 3, "harmless": 2, "last": 1}  # How often each kind of day is drawn.


def bad_day(
    seed: int,
    core: Core = REAL_CORE,
    *,
    kind: str = "",
    verbose: bool = False,
    tell: Callable[[str], None] | None = None,
) -> World:
    """Run the day of this seed, and raise BrokenPromise if a referee stops it.

    `kind` overrides the kind that the seed draws. `tell` is called with each line of the log, and
    with `verbose` also with each message.
    """
    dice = Random(seed)
    drawn = dice.choices(tuple(KINDS), tuple(KINDS.values()))[0]
    kind = kind or drawn
    rules, faults = draw_day(dice, kind)
    if kind not in ("verdict", "orderly"):
        faults = draw_later(Random(f"reloads of {seed}"), kind, faults)
    # A separate random generator leaves the day's other draws unchanged.
    locks = Random(f"lock of {seed}")
    if kind in ("bad", "harmless") and locks.random() < LOCKED:
        rules, faults = with_lock(locks, rules, faults, kindly=kind == "harmless")
    replica = draw_replication(Random(f"replication of {seed}"), rules, kind, core.replicates)
    if kind == "operator":
        if locks.random() < 1 / 2:
            rules, faults = with_lock(locks, rules, faults, kindly=False)
        faults, replica = replace(milder(faults), restore=locks.choice((0, 1))), None
    if kind == "verdict":
        replica = draw_tried_replication(dice, rules[0].lease_ms)
    if kind == "orderly":
        replica = draw_orderly_replication(dice)
    if replica is not None:
        rules = replicated(rules, replica)
    elif rules[0].uses_lock or seed % 2:
        rules = tuple([replace(one, shares_state=not one.witness) for one in rules])
    world = World(rules, dice.randrange(2**32), faults, core)
    if replica is not None:
        replicate(world, replica)
        world.counters["days with replication"] += 1
    world.verbose, world.tell = verbose, tell
    world.counters[f"{kind} days"] += 1
    try:
        run_day_of_kind(world, dice, kind)
        if kind == "bad" and seed % DEACTIVATED == DEACTIVATED - 1:
            boot_after_deactivate(world, dice)
    except LimitReached:
        pass  # limits.py has counted and logged this day.
    except BrokenPromise as broken:
        broken.add_note(f"seed {seed}, a {kind} day of {describe(rules)}")
        broken.add_note(f"faults: {faults}; of replication: {replica}")
        broken.add_note("\n".join(world.log[-60:]))
        raise
    return world


def draw_day(dice: Random, kind: str) -> tuple[tuple[Rules, ...], Faults]:
    if kind == "aimed":
        return draw_aimed_pool(dice), draw_aimed_faults(dice)
    if kind == "operator":
        rules = draw_operated_pool(dice)
        return rules, draw_faults(dice, rules)
    if kind == "verdict":
        return draw_tried_pool(dice)
    if kind == "orderly":
        return draw_orderly_pool(dice)
    if kind == "brief":
        return draw_brief_pool(dice), draw_brief_faults(dice)
    rules = draw_pool(dice, Arbitration.NONE if kind == "last" else None)
    if kind == "harmless":
        faults = draw_harmless(dice, rules[0].lease_ms)
    else:
        faults = draw_faults(dice, rules)
        rules = draw_timings(dice, rules)
    if any(each.margin_ms == TIGHT_MS for each in rules):
        faults = replace(faults, pause_init=0)  # The margin is too short to detect a frozen init.
    return with_actions(dice, rules, faults, kindly=kind == "harmless")


def run_day_of_kind(world: World, dice: Random, kind: str) -> None:
    if kind == "brief":
        return run_brief_day(world, dice)
    for name in world.names:
        machine = world.machines[name]
        world.at(dice.choice((0, dice.randint(0, 3000))), machine.power_on)
    special = {"aimed": run_aimed_day, "operator": run_operator_day}
    special |= {"verdict": run_verdict_day, "orderly": run_orderly_day}
    if kind in special:
        return special[kind](world, dice)
    faults = world.faults
    if kind == "harmless":
        world.faults = replace(faults, loss=0.0, disk_stall=0.0)
        wait_for_agreement(world)
    for _ in range(2):
        world.faults = faults
        until = world.now + dice.randint(20_000, 90_000)
        Chaos(world, until)
        if world.replicas is not None:
            ReplicaChaos(world.replicas, until)
        world.run_until(until)
        heal(world)
        wait_for_agreement(world)
    if kind == "bad" and world.replicas is not None and dice.random() < FAR_AHEAD:
        blackout_far_ahead(world.replicas)
        heal(world)
        wait_for_agreement(world)
    if kind == "last":
        if world.replicas is None:
            found_second_pool(world, dice)
            wait_for_agreement(world)
        lose_all_but_one(world, dice)
    return None


def run_aimed_day(world: World, dice: Random) -> None:
    faults = world.faults
    wait_for_agreement(world, calm_ms=0)
    for _ in range(ROUNDS):
        world.faults = faults
        Aim(world, dice).strike()
        heal(world)
        wait_for_agreement(world, calm_ms=0)


def run_operator_day(world: World, dice: Random) -> None:
    faults, day = world.faults, OperatorDay(world, dice)
    heal(world)
    wait_for_agreement(world, calm_ms=0)
    world.referees.settled = False  # OperatorDay judges the moves instead.
    if dice.random() < 1 / 2:
        dice.choice((trouble_on_leaders, trouble_on_leaders, found_second_pool))(world, dice)
        wait_for_agreement(world, calm_ms=0)
        world.referees.settled = False
    day.work_in_pairs()
    day.work_in_pairs()
    undrain_all(world)
    world.faults = faults
    day.work_in_trouble()
    day.rest()
    day.type_at_rest()
    day.mistakes.undo_all()
    heal(world)
    day.follow_status([])
    day.rest()
    day.check_twin_is_replaced()
    day.type_at_rest()
    day.follow_status(day.destroy_some())


def run_verdict_day(world: World, dice: Random) -> None:
    day, story = VerdictDay(world, dice), dice.random()
    faults, of_replication = world.faults, day.pool.faults
    if story < 0.05:  # The pool has just been founded.
        day.try_first_ok(20_000)
        return
    day.settle()
    if story < 0.35 and of_replication.max_lag_ms < 60_000:
        day.try_highest_lag()
        return
    day.cause_faults()
    day.try_first_ok(dice.choice((500, 3000)))
    if not day.is_over and day.start_machines():
        day.try_first_ok(dice.choice((0, 8000)))
    if day.is_over:
        return
    heal(world)
    # Bring back the delays that `heal` has removed.
    world.faults, day.pool.faults = faults, of_replication
    for _ in range(REPAIR_SECONDS):
        if not day.is_over:
            end_maintenance(world)
            day.try_first_ok(1000)


def run_orderly_day(world: World, dice: Random) -> None:
    day = OrderlyDay(world, dice)
    stories = [day.stop_and_boot_all, day.stop_and_start_at_random]
    for story in stories + [day.stop_all_during_a_start] * (dice.random() < 1 / 3):
        wait_for_agreement(world, calm_ms=dice.randint(0, 5000), may_consent=False)
        world.referees.settled = False  # Each stop is a cause of a move.
        story()
        day.boot_all()
    wait_for_agreement(world, calm_ms=0, may_consent=False)


def run_brief_day(world: World, dice: Random) -> None:
    for machine in world.machines.values():
        machine.power_on()
    world.run_for(700)  # The first leader is elected by then.
    until = world.now + 4 * world.faults.gap_ms[1]
    getattr(Chaos(world, until), dice.choice(CHANGES))()
    world.run_until(until + dice.choice((100, 1500, 3000)))
    heal(world)
    wait_for_agreement(world, calm_ms=0)


def heal(world: World) -> None:
    """End all faults of processes, links and disks, and start all machines."""
    world.heal()
    world.referees.partitions.network_faults_end()
    world.faults = Faults(start_ms=world.faults.start_ms, unit_ms=world.faults.unit_ms)
    world.files.heal()
    if world.replicas is not None:
        heal_replication(world.replicas)
    world.network.deaf.clear()
    world.referees.causes.note("everything is healed")
    for name in world.names:
        machine = world.machines[name]
        machine.mend()
        machine.power_on()
        machine.start_service()


def undrain_all(world: World) -> None:
    for machine in world.machines.values():
        if machine.daemon is not None and machine.daemon.state.record.drained:
            machine.command(Drain(0, False, "all is well again"))


def end_maintenance(world: World) -> None:
    undrain_all(world)
    for machine in world.machines.values():
        daemon = machine.daemon
        leading = daemon.state.leading if daemon else None
        if daemon and daemon.rules.holds and leading and leading.change is None:
            machine.command(HoldPool(0, None, "all is well again"))


def wait_for_agreement(world: World, calm_ms: int = CALM_MS, *, may_consent: bool = True) -> None:
    """Run until all members follow one leader with a scheduler, and then for `calm_ms`.

    This checks liveness: the day fails if the agreement takes longer than bounds.py allows.
    """
    start = world.now
    # `referees.slowest` may be the rules of a witness, which never replicates.
    slowest = replace(world.referees.slowest, replicates=world.replicas is not None)
    bound = bound_ms(slowest, world.faults) + cooldown_ms(world)
    longest = slowest.lease_ms
    since = None  # The agreement must last for a lease, so that no earlier fault can still end it.
    while since is None or world.now - since < longest:
        end_maintenance(world)
        if may_consent and world.now - start > CONSENT_MS:
            consent(world)
        world.run_for(LOOK_MS)
        since = (since or world.now) if has_agreement(world) else None
        if since is None and world.now - start > bound + mute_ms(world):
            world.referees.broken(f"no agreement {bound} ms after healing: {views(world)}")
    world.counters["settled, worst ms"] = max(world.counters["settled, worst ms"], since - start)
    if cooldown_ms(world, everybody=True) == 0:
        world.referees.causes.forget_past()
        world.referees.settle()
    wait_for_equal_copies(world)
    world.run_for(calm_ms)


def wait_for_equal_copies(world: World) -> None:
    """Stop the scheduler's writes, and fail unless all copies become equal in time."""
    pool = world.replicas
    if pool is None:
        return
    start, bound, was_restarted = world.now, converge_ms(pool), False
    pool.quiet = True
    while difference := pool.referees.copies.difference():
        if world.now - start > bound:
            world.referees.broken(f"not the same everywhere after {bound} ms: {difference}")
        if was_restarted:  # If the missing state is kept nowhere, the start needs consent.
            consent(world)
        was_restarted = restart_if_deleted(pool) or was_restarted
        world.run_for(LOOK_MS)
    pool.quiet = False
    longest = max(world.counters["converged, worst ms"], world.now - start)
    world.counters["converged, worst ms"] = longest


def has_agreement(world: World) -> bool:
    leaders = world.leaders()
    if len(leaders) != 1:
        return False
    leader = world.machines[leaders[0]]
    tree = leader.tree
    if sum(machine.tree is not None for machine in world.machines.values()) > 1:
        return False  # An old scheduler has not ended yet.
    if tree is None or tree.killed or leader.daemon is None or leader.daemon.state.leaving:
        return False
    state = leader.daemon.state
    is_stopping = state.controllee.state is ControlleeState.STOPPING
    if is_stopping or state.check.hung or (state.leading and state.leading.restarting):
        return False  # The scheduler is being restarted.
    primary = leader.daemon.rules.primary
    if primary not in (None, leader.name):
        first = world.machines[primary] if primary else leader
        theirs = first.daemon.state if first.daemon else None
        waits = theirs and theirs.fitness.until
        if first.up and not waits and leader.daemon.now() >= state.primary.waits_until:
            return False
    term = leader.daemon.state.term
    config = leader.daemon.state.record.config
    if config is not None and (config.before is not None or config.now.hold is not None):
        return False  # A change is under way.
    if state.leading and state.leading.change:
        return False  # An operator's change has waited, for example for a full disk.
    members = leader.daemon.rules.voters
    return all(
        machine.daemon is not None
        and (machine.daemon.state.leader, machine.daemon.state.term) == (leader.name, term)
        and machine.daemon.state.role in (Role.PASSIVE, Role.LEADER)
        for machine in world.machines.values()
        if machine.up and machine.name in members
    )


def views(world: World) -> str:
    """Describe each member's role, leader and term."""
    said = []
    for name in world.names:
        daemon = world.machines[name].daemon
        if daemon is None:
            said.append(f"{name} has no daemon")
        else:
            state = daemon.state
            said.append(f"{name} {state.role.value} follows {state.leader} in term {state.term}")
    return "; ".join(said)


def lose_all_but_one(world: World, dice: Random) -> None:
    """Mode none survives the loss of all members but one."""
    survivor = dice.choice(world.names)
    for name in world.names:
        if name != survivor:
            world.machines[name].power_off()
            world.run_for(dice.choice((0, 50, 1500)))
    wait_for_agreement(world)
    world.counters["survived N-1 failures"] += 1


def describe(rules: tuple[Rules, ...]) -> str:
    one = rules[0]
    members, witnesses = one.identity.members, one.identity.witnesses
    primary = ", primary" if one.use_primary else ""
    return (
        f"{len(members)} members and {len(witnesses)} witnesses, mode"
        f" {one.identity.arbitration.value}{primary}, heartbeat {one.heartbeat_ms}, lease"
        f" {one.lease_ms}, margin {one.margin_ms} ms"
    )
