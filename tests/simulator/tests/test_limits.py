"""The referees accept the stated limits, and nothing that only looks like them."""

from collections import Counter

import pytest

from hadelect.core import member
from hadelect.core.events import Event, Received
from hadelect.core.frozen import replace
from hadelect.core.messages import OffersConfig
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Arbitration, Millis, Name, Rules
from tests.simulator.days import coverage
from tests.simulator.days.faults import Faults
from tests.simulator.days.swarm import has_agreement
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.limits import (
    FORGOTTEN_HOLD,
    LIMITS,
    OUTDATED_DISABLE,
    SPLIT_BY_LOSSES,
    LimitReached,
)
from tests.simulator.tests.sample_worlds import LEASE_MS, SETTLE_MS, deaf_leader_step, lose_packet
from tests.simulator.trace import Script
from tests.simulator.world.file_server import LockClient
from tests.simulator.world.world import REAL_CORE, Core, World, pool_of

TWO_LEADERS = "could both elect a leader|two schedulers run"
COULD_TALK = "although they could talk"


def deaf(name: str) -> Core:
    """A core with a bug: this member hears nobody."""

    def step(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        if rules.me == name and isinstance(event, Received):
            return Decision(replace(state, now=now))
        return member.step(rules, state, event, now)

    return Core(step=step)


def obey(script: Script, commands: str) -> None:
    for command in commands.split("; "):
        script.obey(command)


# -- an outdated disable -------------------------------------------------------------------------


def after_a_hold(kind: str = "disable", size: int = 3) -> Script:
    """Return a pool in which cm1 has ended its hold and is off, and cm2 leads."""
    script = Script()
    obey(script, f"pool {size}; run 3s; hold cm1 {kind}; run 2s; free cm1; run 2s")
    obey(script, "power-off cm1; run 6s")
    assert script.world.leaders() == ["cm2"]
    return script


def restore_the_hold(script: Script) -> None:
    """Restore cm1 from the newest backup in which its hold is in force."""
    machine = script.machine("cm1")
    configs = [record.config for record, _ in reversed(machine.disk._copies)]
    machine.restore(next(age for age, config in enumerate(configs) if config.now.hold))


@pytest.mark.full
@pytest.mark.parametrize("size", [3, 7])
def test_an_outdated_disable_is_a_limit(size: int) -> None:
    """With seven members, the referee notices the limit only when the second scheduler starts."""
    script = after_a_hold(size=size)
    restore_the_hold(script)
    with pytest.raises(LimitReached):
        obey(script, "cut cm1; power-on cm1; run 20s")
    assert script.world.counters[OUTDATED_DISABLE] == 1


@pytest.mark.parametrize(
    "start",
    [
        "power-on cm1",
        "cut-link cm1 cm2; power-on cm1",
        "power-on cm1; run 1s; cut cm1",
    ],
)
def test_a_holder_that_could_have_heard_is_no_limit(start: str) -> None:
    """A link works for a moment after cm1's start, so cm1 must learn that the hold is over."""
    script = after_a_hold()
    restore_the_hold(script)
    script.world.core = deaf("cm1")
    with pytest.raises(BrokenPromise, match=TWO_LEADERS):
        obey(script, f"{start}; run 20s")


def test_an_outdated_pause_is_no_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a reboot, the holder of a pause needs a majority, so it cannot lead while cut off."""
    script = after_a_hold("pause")
    restore_the_hold(script)
    monkeypatch.setattr(Rules, "paused", property(lambda _: False))
    script.machine("cm1").rules = replace(script.machine("cm1").rules)  # Computes `paused` anew.
    with pytest.raises(BrokenPromise, match=TWO_LEADERS):
        obey(script, "cut cm1; power-on cm1; run 20s")


def test_a_disable_that_is_in_force_is_no_limit() -> None:
    """The holder's backup is not outdated, so a second scheduler is still a violation."""
    script = Script()
    obey(script, "pool 3; run 3s; hold cm1 disable; run 2s; power-off cm1")
    restore_the_hold(script)
    obey(script, "cut cm1; power-on cm1; run 20s")
    with pytest.raises(BrokenPromise, match="two schedulers run"):
        script.machine("cm2").supervisor.init.start(65, Millis(10**9))


# -- a forgotten hold ----------------------------------------------------------------------------


def reinstalled(names: str) -> Script:
    script = Script()
    obey(script, "pool 3; run 3s; hold cm1 disable; run 2s; cut cm1")
    obey(script, f"power-off {names}; wipe {names}; power-on {names}")
    return script


def test_a_hold_that_most_disks_have_forgotten_is_a_limit() -> None:
    script = reinstalled("cm2 cm3")
    with pytest.raises(LimitReached):
        obey(script, "run 20s")
    assert script.world.counters[FORGOTTEN_HOLD] == 1


def test_a_hold_that_one_disk_has_forgotten_is_no_limit() -> None:
    script = reinstalled("cm2")
    obey(script, "run 20s")
    with pytest.raises(BrokenPromise, match="two schedulers run"):
        script.machine("cm2").supervisor.init.start(65, Millis(10**9))


@pytest.mark.parametrize(("away", "is_limit"), [("1h", True), ("20s", False)])
def test_a_lock_that_lacks_the_hold_is_a_limit_only_if_nobody_could_write_it(
    monkeypatch: pytest.MonkeyPatch, away: str, is_limit: bool
) -> None:
    script = Script()
    obey(script, f"pool 2 lock; run 3s; files-hang {away}; run 10s; on cm1 disable --on cm2")
    obey(script, "run 2s; files-hang 1h cm2; cut cm2")
    send = LockClient.send  # The deliberate bug: no OffersConfig reaches the lock.
    monkeypatch.setattr(
        LockClient, "send", lambda to, said: isinstance(said, OffersConfig) or send(to, said)
    )
    obey(script, "run 30s; power-off cm1; wipe cm1")
    script.world.files.heal()
    script.world.files.hangs_for((Name("cm2"),), 1 << 40)
    with pytest.raises(LimitReached if is_limit else BrokenPromise):
        obey(script, "power-on cm1; run 60s")


# -- a split by losses ---------------------------------------------------------------------------


def beside_a_leader(size: int, stall_ms: int, core: Core) -> World:
    """Start cm1 with `core` while cm2 leads in mode none, and lose cm2's first packet to cm1."""
    world = World(pool_of(size, 0, Arbitration.NONE), 4, Faults())
    first, *others = world.machines.values()
    for machine in others:
        machine.power_on()
    world.run_for(3 * SETTLE_MS)
    assert world.leaders() == ["cm2"]
    lose_packet(world, "cm2", "cm1", stall_ms)
    world.core = core
    first.power_on()
    return world


def test_a_split_by_lost_packets_is_counted_as_a_limit_and_ends_with_one_leader() -> None:
    world = beside_a_leader(2, LEASE_MS + 1500, REAL_CORE)
    world.run_for(3 * SETTLE_MS)
    assert world.counters[SPLIT_BY_LOSSES] == 1
    assert has_agreement(world)


def test_losses_for_less_than_a_lease_are_no_limit() -> None:
    world = beside_a_leader(2, LEASE_MS - 100, deaf("cm1"))
    with pytest.raises(BrokenPromise, match=COULD_TALK):
        world.run_for(SETTLE_MS)


def test_losses_that_a_third_member_bridges_are_no_limit() -> None:
    """cm3 is connected to both members, and tells cm1 that cm2 leads."""
    world = beside_a_leader(3, LEASE_MS + 1500, deaf("cm1"))
    with pytest.raises(BrokenPromise, match=COULD_TALK):
        world.run_for(SETTLE_MS)


def test_an_overlap_that_outlasts_the_losses_is_no_limit() -> None:
    """Once the stream works again, the two leaders have the usual time to find each other."""
    world = beside_a_leader(2, LEASE_MS + 1500, Core(step=deaf_leader_step))
    world.machines[Name("cm2")].daemon._step = deaf_leader_step
    world.run_for(SETTLE_MS)
    assert world.counters[SPLIT_BY_LOSSES] == 1
    with pytest.raises(BrokenPromise, match=COULD_TALK):
        world.run_for(3 * SETTLE_MS)


def test_limits_are_reported_and_need_not_happen() -> None:
    """The limits are too rare to be required in every run of a thousand days."""
    report = "\n".join(coverage.table(Counter()))
    assert all(f"0  {limit}" in report for limit in LIMITS)
    assert not set(LIMITS) & set(coverage.missing(Counter()))
