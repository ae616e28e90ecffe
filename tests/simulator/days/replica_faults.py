"""The faults of replication on one day, which have their own random generator.

Each weight has a method of the same name in `replica_chaos.ReplicaChaos`.
"""

from random import Random
from typing import Any

from hadelect.core.frozen import asdict, frozen_struct, replace
from hadelect.core.vocabulary import Millis, Rules
from tests.simulator.days.faults import Range

LARGEST = 5  # Larger pools do not replicate, because their messages would slow the run.


@frozen_struct
class ReplicaFaults:
    # The settings from the configuration.
    max_lag_ms: Millis = Millis(300_000)
    interval_ms: Millis = Millis(300_000)
    flush_ms: Millis = Millis(30_000)
    comparison_ms: Range | None = None  # The length of a background comparison; None turns it off.
    is_negotiator: bool = False
    # The scheduler; times in milliseconds.
    shortens_files: bool = False  # After a power cut, its files look damaged even if they are not.
    write_ms: Range = (500, 500)  # The time between two writes. With (0, 0), it never writes.
    # Work on files.
    look_ms: Range = (5, 5)
    snapshot_ms: Range = (10, 10)
    switch_ms: Range = (2, 2)
    transfer_ms: Range = (20, 20)
    transfer_fails: float = 0.0
    unstable: float = 0.0  # The chance that a snapshot fails because the files keep changing.
    check_ms: Range = (500, 500)  # Between two checks of a leader's files.
    unsynced: float = 0.0  # Chance that a power cut empties files that were written lately.
    start_ms: Range = (300, 300)  # From the daemon's exec to its first message.
    busy_ms: Range = (0, 0)  # Until the daemon reads a message from HAD.
    # Random events.
    gap_ms: Range = (1_000, 10_000)
    pause_ms: Range = (100, 8_000)
    kill_replication: int = 0
    pause_replication: int = 0
    pause_machine: int = 0
    replica_disk_full: int = 0
    emptied: int = 0  # The live files are deleted.
    scribbled: int = 0  # Another program writes to the live files.
    gutted: int = 0  # Nearly all files are deleted.
    rolled_back: int = 0  # A backup is copied over the files.
    swapped: int = 0  # Another disk is mounted, or the first one again.
    # One of the accidents above happens on a paused leader whose scheduler was ended.
    accident_in_a_pause: int = 0
    # One of the accidents above, or an operator's command, happens while all HADs are stopped.
    accident_in_a_stop: int = 0
    blackout: int = 0  # All machines lose power.
    no_room_to_save: int = 0
    store_wiped: int = 0
    accepted: int = 0  # An operator consents to whatever is lost.
    restored: int = 0  # An operator asks for an old version or a saved copy.
    adopted: int = 0

    def __str__(self) -> str:
        kind = ReplicaFaults()
        named = asdict(self).items()
        return " ".join(f"{name}={it}" for name, it in named if it != getattr(kind, name))


REPLICA_EVENTS = tuple(
    name
    for name, default in asdict(ReplicaFaults()).items()
    if type(default) is int and not name.endswith("_ms")
)


def without_faults(faults: ReplicaFaults) -> ReplicaFaults:
    """Return the same configuration and scheduler without any faults."""
    return ReplicaFaults(
        max_lag_ms=faults.max_lag_ms,
        interval_ms=faults.interval_ms,
        flush_ms=faults.flush_ms,
        comparison_ms=faults.comparison_ms,
        is_negotiator=faults.is_negotiator,
        shortens_files=faults.shortens_files,
        write_ms=faults.write_ms,
    )


def draw_replica_faults(dice: Random, *, kindly: bool) -> ReplicaFaults:
    faults = ReplicaFaults(
        max_lag_ms=Millis(dice.choice((300_000, 300_000, 2_000, 10_000))),
        interval_ms=Millis(dice.choice((300_000, 5_000))),
        write_ms=(dice.choice((1, 200)), dice.choice((1_500, 6_000, 15_000))),
        look_ms=(1, dice.choice((5, 100))),
        snapshot_ms=(1, dice.choice((5, 5, 50, 400))),
        switch_ms=(1, dice.choice((3, 3, 100))),
        transfer_ms=(2, dice.choice((10, 50, 500, 3_000))),
        start_ms=(50, dice.choice((200, 2_000))),
    )
    if kindly:
        return faults
    faults = replace(
        faults,
        transfer_fails=dice.choice((0.0, 0.0, 0.1, 0.4)),
        unstable=dice.choice((0.0, 0.0, 0.2)),
        check_ms=(500, dice.choice((500, 500, 4_000))),
        unsynced=dice.choice((0.0, 0.5, 1.0)),
        gap_ms=(200, dice.choice((3_000, 10_000))),
    )
    common = ("kill_replication", "pause_replication", "pause_machine", "replica_disk_full")
    weights: dict[str, Any] = {
        name: dice.choice((0, 2, 6) if name in common else (0, 0, 1)) for name in REPLICA_EVENTS
    }
    return replace(faults, busy_ms=(0, dice.choice((0, 0, 5, 100))), **weights)


def draw_replication(
    dice: Random, rules: tuple[Rules, ...], kind: str, share: float
) -> ReplicaFaults | None:
    """Return the day's faults of replication, or None for a day without replication."""
    faults = draw_replica_faults(dice, kindly=kind in ("harmless", "aimed"))
    if len(rules) > LARGEST or dice.random() >= share:
        return None
    return replace(
        faults,
        comparison_ms=dice.choice((None, (1, 100), (1, 20_000))),
        is_negotiator=dice.random() < 1 / 4,
        shortens_files=dice.random() < 1 / 3,
    )


def replicated(rules: tuple[Rules, ...], faults: ReplicaFaults) -> tuple[Rules, ...]:
    return tuple(
        replace(each, replicates=not each.witness, max_lag_ms=faults.max_lag_ms) for each in rules
    )
