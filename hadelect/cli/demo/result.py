"""The result of the demo: its last sentences, its JSON, and whether it has passed."""

from dataclasses import dataclass
from statistics import median
from typing import Any

from hadelect.cli.demo.journal import Gap, Nanos, Verdict
from hadelect.cli.demo.pool import Blow
from hadelect.system.text import counted

MS = 1_000_000
# The value of the JSON key `released` for each cause in the history.
_RELEASED = {
    "notice": "by proof (death notice)",
    **dict.fromkeys(("resign", "handover", "shutdown"), "by proof (it resigned)"),
    "primary": "by proof (handed over)",
    "silence": "by time (lease ran out)",
    "": "its history does not say how",
}


@dataclass(frozen=True, slots=True)
class Failover:
    """One fault that the demo has caused, together with its result."""

    blow: Blow
    struck: str  # The member that got the signal.
    gap: Gap | None  # None if no scheduler started in time.
    cause: str  # From the new leader's history.

    def as_dict(self) -> dict[str, Any]:
        return {
            "blow": str(self.blow),
            "struck": self.struck,
            "leader": self.gap.after.member if self.gap else None,
            "gap_ms": self.gap.length / MS if self.gap else None,
            "released": _RELEASED.get(self.cause, f"cause: {self.cause}"),
        }


@dataclass(frozen=True, slots=True)
class Result:
    failovers: tuple[Failover, ...]
    verdict: Verdict

    @property
    def gaps(self) -> list[Nanos]:
        """The time without a scheduler, for each fault after which another member took over."""
        return [one.gap.length for one in self.failovers if one.gap and one.gap.moved]

    @property
    def good(self) -> bool:
        return len(self.gaps) == len(self.failovers) and not self.verdict.overlaps

    def lines(self) -> list[str]:
        faults = counted(len(self.failovers), "fault")
        lines = [f"Another member took over after {len(self.gaps)} of {faults}."]
        if len(self.gaps) > 2:
            lines.append(
                f"The median time without a scheduler was {duration(median(self.gaps))},"
                f" and the longest was {duration(max(self.gaps))}."
            )
        found = "two never ran at once"
        if self.verdict.overlaps:
            found = f"TWO RAN AT ONCE for {duration(self.verdict.overlap_ns)}"
        return [*lines, f"The schedulers' own time stamps show that {found}."]

    def as_dict(self) -> dict[str, Any]:
        return {
            "failovers": [failover.as_dict() for failover in self.failovers],
            "overlaps": len(self.verdict.overlaps),
            "overlap_ms": self.verdict.overlap_ns / MS,
        }


def duration(nanos: float) -> str:
    ms = nanos / MS
    if ms >= 1000:
        return f"{ms / 1000:.1f} s"
    return f"{ms:.0f} ms" if ms >= 10 else f"{ms:.1f} ms"
