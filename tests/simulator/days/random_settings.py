"""The random settings of a day: its pool, its timings and its faults."""

from random import Random
from typing import Any

from hadelect.core.frozen import replace
from hadelect.core.vocabulary import (
    OF_STATE,
    ActionKind,
    Arbitration,
    Millis,
    Rules,
    with_short_waits,
)
from tests.simulator.days.faults import EVENTS, Faults
from tests.simulator.world.clock import MAX_DRIFT_PPM
from tests.simulator.world.world import pool_of

TIGHT_MS = 30  # A margin that is too small to hide a mistake in the arithmetic of leases.
TIMINGS = (  # heartbeat, lease, margin
    (500, 3000, 500),
    (500, 3000, 500),
    (200, 1000, 250),
    (250, 1000, 250),
    (500, 2000, 333),
    (1000, 6000, 1000),
    (2000, 10000, 1667),
    (250, 1000, TIGHT_MS),
    (500, 3000, TIGHT_MS),
)
AIMED_TIMINGS = ((250, 1000, TIGHT_MS), (500, 3000, TIGHT_MS), (250, 2500, TIGHT_MS))
AIMED_SIZES = ((3, 0), (2, 1), (5, 0), (4, 1), (5, 0))  # Members, witnesses.
LATER = (  # These events are drawn with a separate random generator.
    *("reload", "restore", "members", "restart_controllee"),
    *("files_hang", "files_cut"),
)
CHANGES = ("members", "reload", "hold")
BRIEF_BLOWS = (
    *("power", "wipe", "restore", "restart", "kill_daemon", "pause_daemon"),
    *("cut", "partition", "one_way", "disk_stalls"),
)
HARMLESS = ("standby_restart", "standby_crash", "disk_stalls", "disk_full", "drift", "drop_notices")


def draw_pool(dice: Random, arbitration: Arbitration | None) -> tuple[Rules, ...]:
    size = dice.choice((1, 2, 2, 3, 3, 3, 3, 4, 5, 5, 7, 9))
    chosen = arbitration or dice.choice((Arbitration.NONE, Arbitration.MAJORITY))
    witnesses = dice.choice((0, 0, 1)) if size > 1 and chosen is Arbitration.MAJORITY else 0
    heartbeat, lease, margin = dice.choice(TIMINGS)
    return pool_of(
        size,
        witnesses,
        chosen,
        heartbeat_ms=heartbeat,
        lease_ms=lease,
        margin_ms=margin,
        use_primary=dice.random() < 0.25,
        preempt_delay_ms=dice.choice((0, 0, 2000)),
        unfit_cooldown_ms=8000,
        restart_window_ms=60_000,
    )


def draw_timings(dice: Random, rules: tuple[Rules, ...]) -> tuple[Rules, ...]:
    """Sometimes give each member its own timing, as in the middle of a reload of the pool."""
    if dice.random() < 0.7:
        return rules
    return with_timings(rules, [dice.choice(TIMINGS) for _ in rules])


def with_timings(
    rules: tuple[Rules, ...], timings: list[tuple[int, int, int]]
) -> tuple[Rules, ...]:
    return tuple(timed(each, timing) for each, timing in zip(rules, timings, strict=True))


def timed(rules: Rules, timing: tuple[int, int, int]) -> Rules:
    beat, lease, margin = timing
    own = {"heartbeat_ms": beat, "lease_ms": lease, "margin_ms": margin}
    return with_short_waits(replace(rules, **own))


def draw_later(dice: Random, kind: str, faults: Faults) -> Faults:
    """Add reloads, restores and operators' commands.

    The caller passes a separate random generator, so that the day's other draws do not change.
    """
    faults = replace(faults, reload=dice.choice((0, 0, 1, 3)))
    if kind == "aimed":
        faults = replace(faults, members=dice.choice((0, 1)), hold=dice.choice((0, 1)))
    if kind != "bad":
        return faults
    faults = replace(faults, restore=dice.choice((0, 0, 0, 1, 3)))
    faults = replace(faults, restart_controllee=dice.choice((0, 0, 0, 1, 3)))
    return replace(faults, members=dice.choice((0, 1, 3)), hold=dice.choice((0, 0, 1)))


def with_lock(
    dice: Random, rules: tuple[Rules, ...], faults: Faults, *, kindly: bool
) -> tuple[tuple[Rules, ...], Faults]:
    """Put a pool without witnesses into mode lock, and draw the faults of its file server."""
    identity = replace(rules[0].identity, arbitration=Arbitration.LOCK)
    if identity.witnesses:
        return rules, faults
    faults = replace(faults, files_ms=(1, dice.choice((1, 5, 50))))
    if not kindly:
        faults = replace(
            faults,
            files_fail=dice.choice((0.0, 0.0, 0.02, 0.2)),
            files_late=dice.random() < 0.3,
            files_hang=dice.choice((0, 1, 3)),
            files_cut=dice.choice((0, 1, 3)),
        )
    return tuple(replace(each, identity=identity) for each in rules), faults


def draw_faults(dice: Random, rules: tuple[Rules, ...]) -> Faults:
    """Each fault is on or off for the whole day, so that days differ from each other."""
    lossy = dice.choice((0.0, 0.0, 0.0, 0.01, 0.05, 0.2))
    reorder = dice.random() < 0.1
    faults = Faults(
        delay_ms=(1, dice.choice((1, 2, 5, 20, 50, 50, 300))),
        loss=lossy,
        datagram_loss=dice.choice((0.0, 0.0, 0.05, 0.3, 1.0)),
        duplication=dice.choice((0.0, 0.1)),
        reorder=reorder,
        keepalive_ms=dice.choice((500, 3000, 20_000)),
        one_way_streams=dice.random() < 0.3,
        drift_ppm=dice.choice((0, 200, MAX_DRIFT_PPM)),
        disk_ms=(1, dice.choice((1, 5, 30))),
        disk_stall=dice.choice((0.0, 0.0, 0.1)),
        tick_late_ms=(0, dice.choice((0, 0, 5, 50, 400))),
        pipe_ms=(0, dice.choice((0, 1, 3))),
        kill_ms=(0, 4),
        start_ms=(100, dice.choice((150, 400))),
        exec_ms=(1, 5),
        quit_ms=(1, dice.choice((20, 200, 3000))),
        unit_ms=(100, dice.choice((150, 3000))),
        gap_ms=(dice.choice((1, 50, 200)), dice.choice((1000, 5000, 10_000))),
        pause_ms=(20, rules[0].lease_ms * 3),
    )
    weights: dict[str, Any] = {
        name: dice.choice((0, 0, 0, 1, 3)) for name in EVENTS if name not in LATER
    }
    if any(weights[name] for name in ("cut", "partition", "one_way", "chain", "lure")):
        weights["heal"] = dice.choice((1, 3, 6))
    if not faults.drift_ppm:
        weights["drift"] = 0
    return replace(faults, **weights)


def draw_harmless(dice: Random, lease_ms: int) -> Faults:
    """Draw only faults that must not move the scheduler.

    Packet loss is such a fault only with a lease of at least 3 s.
    """
    faults = Faults(
        delay_ms=(1, dice.choice((2, 20, 50))),
        loss=dice.choice((0.0, 0.01, 0.05)) if lease_ms >= 3000 else 0.0,
        datagram_loss=dice.choice((0.0, 0.05)),
        drift_ppm=MAX_DRIFT_PPM,
        disk_ms=(1, 30),
        disk_stall=dice.choice((0.0, 0.1)),
        tick_late_ms=(0, dice.choice((0, 5, 100))),
        pipe_ms=(0, 2),
        kill_ms=(0, 4),
        gap_ms=(500, 8000),
        pause_ms=(20, 150),
        pause_daemon=1,
        pause_supervisor=1,
        pause_init=1,
    )
    weights: dict[str, Any] = {name: dice.choice((0, 1)) for name in HARMLESS}
    return replace(faults, **weights)


def with_actions(
    dice: Random, rules: tuple[Rules, ...], faults: Faults, *, kindly: bool
) -> tuple[tuple[Rules, ...], Faults]:
    """Give a third of the pools all or some of the hooks, the probe and the fence command."""
    if dice.random() < 0.67:
        return rules, faults
    some = dice.random() < 0.5
    commands = (action for action in ActionKind if action not in OF_STATE)
    actions = tuple(action for action in commands if not some or dice.random() < 0.5)
    faults = replace(faults, action_ms=(1, dice.choice((5, 50) if kindly else (5, 50, 1500))))
    if not kindly:
        fail, hang = dice.choice((0.0, 0.0, 0.1)), dice.choice((0.0, 0.0, 0.1))
        faults = replace(faults, action_fail=fail, action_hang=hang)
    changes: dict[str, Any] = {
        "actions": actions,
        "check_interval_ms": Millis(dice.choice((500, 3000))),
        "start_grace_ms": Millis(dice.choice((0, 3000))),
    }
    return tuple(replace(each, **changes) for each in rules), faults


def draw_aimed_pool(dice: Random) -> tuple[Rules, ...]:
    """Draw a small pool with a tight margin. In some pools, the members' leases differ."""
    arbitration = dice.choice((*[Arbitration.MAJORITY] * 4, Arbitration.NONE))
    size, witnesses = dice.choice(AIMED_SIZES)
    if arbitration is Arbitration.NONE:
        size, witnesses = size + witnesses, 0
    # Candidates ask more often than usual, so that they find any voter that would vote too early.
    hurry = {"round_ms": 100, "stagger_ms": 30} if dice.random() < 0.7 else {}
    rules = pool_of(size, witnesses, arbitration, unfit_cooldown_ms=8000, **hurry)
    one = dice.choice(AIMED_TIMINGS)
    mixed = dice.random() < 0.4
    timings = [dice.choice(AIMED_TIMINGS) if mixed else one for _ in rules]
    return with_timings(rules, timings)


# Members and witnesses.
OPERATED_POOLS = ((2, 0), (2, 0), (2, 1), (2, 1), (2, 1), (3, 0), (3, 0), (4, 0), (4, 1), (5, 0))


def draw_operated_pool(dice: Random) -> tuple[Rules, ...]:
    size, witnesses = dice.choice(OPERATED_POOLS)
    primary = dice.random() < 0.15
    pool = pool_of(
        size, witnesses, use_primary=primary, unfit_cooldown_ms=15_000, restart_window_ms=60_000
    )
    return with_timings(pool, [dice.choice(TIMINGS[:6])] * len(pool))


def draw_brief_pool(dice: Random) -> tuple[Rules, ...]:
    """Draw a small pool with a short lease and a tight margin."""
    arbitration = dice.choice((*[Arbitration.MAJORITY] * 4, Arbitration.NONE))
    size = dice.choice((2, 3, 3, 3, 3, 4, 4, 5))
    pool = pool_of(size, 0, arbitration, unfit_cooldown_ms=8000)
    return with_timings(pool, [AIMED_TIMINGS[0]] * size)


def draw_brief_faults(dice: Random) -> Faults:
    """Draw changes and faults so close together that they can interrupt a change's writes."""
    changes: dict[str, Any] = {name: dice.choice((0, 2, 6)) for name in CHANGES}
    blows: dict[str, Any] = {name: dice.choice((0, 1)) for name in BRIEF_BLOWS}
    return replace(
        draw_aimed_faults(dice), gap_ms=(1, dice.choice((10, 40, 400))), **changes, **blows
    )


def draw_aimed_faults(dice: Random) -> Faults:
    """Draw short delays, so that a premature vote takes effect at once."""
    return Faults(
        delay_ms=(1, dice.choice((1, 2, 20))),
        datagram_loss=dice.choice((0.0, 1.0)),
        drift_ppm=MAX_DRIFT_PPM,
        disk_ms=(1, dice.choice((1, 5))),
        kill_ms=(0, 4),
        start_ms=(20, 60),
        unit_ms=(20, 60),
        pause_ms=(50, 8000),
    )
