"""One fault of the pool, as a value."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum, auto
from typing import Self

from hadelect.core.fault_names import FaultName
from hadelect.core.reported_fault import ReportedFault

# These warnings announce a failure that comes with time, or with the next reboot. So they cause a
# mail and an alert. They do not degrade the pool, because drills and upgrades wait for an OK.
COMING_FAILURES = (
    FaultName.CERTIFICATE_EXPIRES,
    FaultName.DISK_FILLING,
    FaultName.RELOAD_REFUSED,
    FaultName.UNIT_NOT_ENABLED,
)


class FaultSeverity(IntEnum):
    NOTE = auto()  # Something has happened, and is over.
    WARNING = auto()  # `check pool` exits with 1.
    DEGRADED = auto()  # `check pool` exits with 1, and `status` does not exit with 0.
    CRITICAL = auto()  # `check pool` exits with 2.


class Effect(StrEnum):
    """What a fault means for users, or for a failover to its member."""

    NONE = auto()
    LAST_RESORT = auto()  # The member takes over only if no other head node can.
    NO_TAKEOVER = auto()
    OUTAGE = auto()  # Users are not served.


@dataclass(frozen=True, slots=True)
class Fault:
    """`text` is for people, and programs use the other fields.

    These keys of `facts` are used:

    - `because`: the cause, in the words of whoever has found it.
    - `subject`: what the fault is about, such as the name of a saved copy. It distinguishes faults
      that have the same name and member.
    - `advice`: how the pool gets a leader or a scheduler again.
    - `at`: the time of a past event, on the member's clock.
    - `of`: "copy" if the fault is about the replicated state.
    """

    name: str  # A FaultName, unless a later release has sent it.
    severity: FaultSeverity
    text: str
    member: str = ""  # Empty if the fault is about the whole pool.
    effect: Effect = Effect.NONE
    facts: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def reported_by(
        cls, member: str, reported: ReportedFault, text: str, effect: Effect = Effect.NONE
    ) -> Self:
        """Return a member's fault as one that degrades the pool, and that is shown as `text`."""
        facts = {"because": reported.text, "subject": reported.subject}
        return cls(reported.name, FaultSeverity.DEGRADED, text, member, effect, facts)

    @property
    def degrades(self) -> bool:
        return self.severity >= FaultSeverity.DEGRADED

    @property
    def alerts(self) -> bool:
        return self.degrades or self.name in COMING_FAILURES

    def fact(self, key: str) -> str:
        return self.facts.get(key, "")

    def __str__(self) -> str:
        return f"{self.text} [{self.name}]"
