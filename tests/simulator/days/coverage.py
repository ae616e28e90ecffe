"""The table of what has happened in many days.

A run that never splits the network proves nothing about splits. So each row of SECTIONS must happen
at least once in ENOUGH days. All other counters are only printed.
"""

from collections import Counter
from collections.abc import Iterator

from hadelect.core.vocabulary import Cause, VoteDenial
from tests.simulator.days.aimed import BLOWS, TURNS
from tests.simulator.days.faults import EVENTS
from tests.simulator.days.replica_faults import REPLICA_EVENTS
from tests.simulator.referees.exemptions import Exemption
from tests.simulator.referees.limits import LIMITS

ENOUGH = 1000  # In a run of this many days, every row of SECTIONS must happen.
COLUMNS = 2
WIDTH = 46

# Causes such as SHUTDOWN and UNFIT only end a leadership, so no election is won for them.
_WON = (Cause.COLD_START, Cause.SILENCE, Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER)
_LEFT = (
    *(Cause.HANDOVER, Cause.PRIMARY, Cause.SHUTDOWN, Cause.UNFIT),
    *(Cause.LOST_AUTHORITY, Cause.SPLIT_BRAIN),
)
_WHILE = ("while the members change", "while a hold begins")
_REFUSED = tuple(
    kind for kind in VoteDenial if kind not in (VoteDenial.NOT_A_MEMBER, VoteDenial.INCOMPATIBLE)
)

SECTIONS: tuple[tuple[str, tuple[str, ...]], ...] = (
    ("days", ("bad days", "aimed days", "harmless days", "last days", "survived N-1 failures")),
    ("elections won after", tuple(f"won after {cause.value}" for cause in _WON)),
    ("leaderships that ended by", tuple(f"left for {cause.value}" for cause in _LEFT)),
    ("votes and pre-votes refused for", tuple(f"refused: {kind.value}" for kind in _REFUSED)),
    ("what happened to machines, processes, links, disks", EVENTS),
    (
        "aimed blows",
        tuple(f"aimed: {name}" for name in (*BLOWS, *_WHILE, *(f"a voter {t}" for t in TURNS))),
    ),
    (
        "starts of a daemon",
        (
            "starts blank",
            "starts after a clean stop",
            "starts after a crash",
            "starts after a reboot",
            "starts inside a promise",
            "starts mute",
        ),
    ),
    (
        "what came of it",
        (
            "elections lost",
            "two leaders met",
            "terms taken without touching the scheduler",
            "overlaps while parted",
            "schedulers started",
            "schedulers killed at their deadline",
            "inits killed by the daemon",
            "stop failed",
            "starts beside a hung scheduler",
            "notices",
            "notices lost",
            "datagrams lost",
            "streams stalled by losses",
            "silent streams given up",
            "slow writes",
            "writes that failed",
        ),
    ),
    ("what happened to the replicated state", ("days with replication", *REPLICA_EVENTS)),
    (
        "what came of it there",
        (
            "versions taken",
            "flushes confirmed",
            "starts on what was flushed",
            "starts beside a copy within reach",
            "starts with a loss",
            Exemption.ACCEPTED_LOSS.counter,
            "replication: refused",
            *(f"saved copies: {concern}" for concern in ("leftover", "kept", "alarm")),
            "accidents under a running scheduler",
            "accidents where no scheduler runs",
            "crash images",
            "crash images repaired",
            *(
                f"work that failed: {kind}"
                for kind in ("disk", "gone", "locked", "peer", "unstable", "no-room-to-save")
            ),
        ),
    ),
)


def add_day(totals: Counter[str], counters: Counter[str]) -> None:
    """Add one day's counters. A counter with "worst" in its name is a maximum."""
    for name, count in counters.items():
        totals[name] = max(totals[name], count) if "worst" in name else totals[name] + count


def missing(totals: Counter[str]) -> list[str]:
    """Return the required rows that are still 0."""
    return [name for _, names in SECTIONS for name in names if not totals[name]]


def table(totals: Counter[str]) -> Iterator[str]:
    known = {name for _, names in SECTIONS for name in names}
    known.update([exemption.counter for exemption in Exemption])
    others = tuple(sorted(name for name in totals if name not in known and name not in LIMITS))
    limits = ("days that reached a limit that the README states", LIMITS)
    for title, names in (*SECTIONS, ("besides", others), limits):
        yield f"{title}:"
        cells = [f"{totals[name]:>9}  {name.replace('_', ' ')}" for name in names]
        for start in range(0, len(cells), COLUMNS):
            yield "".join(cell.ljust(WIDTH) for cell in cells[start : start + COLUMNS]).rstrip()
    yield "what the referees have excused:"
    for exemption in Exemption:
        yield f"{totals[exemption.counter]:>9}  {exemption.name}: {exemption.value}"
