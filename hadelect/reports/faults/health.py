"""What follows from the list of faults: the exit code, and who could take over."""

from dataclasses import dataclass
from enum import IntEnum, StrEnum

from hadelect.core.fault_names import FaultName
from hadelect.pb.control_pb2 import MemberStatus, StatusReply
from hadelect.reports.faults.fault import Effect, Fault, FaultSeverity
from hadelect.reports.faults.finder import faults_of, scheduler_words
from hadelect.reports.faults.notices import HOLDS
from hadelect.reports.faults.rows import leaders


class HealthCode(IntEnum):
    """The exit code of `hadelect status`."""

    OK = 0
    DEGRADED = 1
    NO_LEADER = 2  # There is no leader, or more than one.
    NO_ANSWER = 3


# The faults that become the first line of `status`, each with its exit code.
HEADLINES: dict[str, HealthCode] = {
    FaultName.NOBODY_ANSWERS: HealthCode.NO_ANSWER,
    FaultName.TWO_LEADERS: HealthCode.NO_LEADER,
    FaultName.NO_LEADER: HealthCode.NO_LEADER,
    FaultName.TOO_FEW_MEMBERS: HealthCode.NO_LEADER,
    FaultName.NOBODY_MAY_LEAD: HealthCode.NO_LEADER,
    FaultName.LEADER_OUT_OF_REACH: HealthCode.DEGRADED,
}


class TakesOver(StrEnum):
    """Whether a standby would take over if the leader failed now."""

    YES = "yes"
    LAST_RESORT = "last resort"
    NO = "no"


@dataclass(frozen=True, slots=True)
class Health:
    code: HealthCode
    line: str  # Names the leader and its term, or says why there is no single leader.
    headline: Fault | None  # The fault that `line` states.
    others: tuple[Fault, ...]
    implied: tuple[Fault, ...] = ()  # The headline says the same, so only the JSON lists these.

    @property
    def all(self) -> tuple[Fault, ...]:
        return (self.headline, *self.others) if self.headline else self.others

    @property
    def degrading(self) -> list[Fault]:
        """Return the faults below the headline that keep `status` from exiting with 0."""
        return [fault for fault in self.others if fault.degrades]

    def of(self, severity: FaultSeverity) -> list[Fault]:
        return [fault for fault in self.others if fault.severity is severity]

    @property
    def advice(self) -> list[str]:
        """Return the headline's advice on how to get a leader, as a list of at most one text."""
        return [text] if self.headline and (text := self.headline.fact("advice")) else []

    @property
    def faults(self) -> tuple[str, ...]:
        """Return the texts for the key `faults` of the JSON output."""
        return (*self.advice, *(fault.text for fault in self.degrading))

    @property
    def serves_users(self) -> bool:
        return all(fault.effect is not Effect.OUTAGE for fault in self.all)

    def fault_lines(self) -> list[str]:
        """Return the lines of `status` with the advice, and with each degrading fault."""
        label = "degraded" if self.code is HealthCode.DEGRADED else "problem"
        lines = [f"what to do: {text}" for text in self.advice]
        return lines + [f"{label}: {fault}" for fault in self.degrading]

    def takeover(self, standby: MemberStatus) -> tuple[TakesOver, str]:
        """Return whether this standby would take over, and the name of the fault in its way."""
        own = [one for one in self.others if one.member == standby.member]
        for fault in own:
            if fault.effect is Effect.NO_TAKEOVER:
                return TakesOver.NO, fault.name
        for fault in self.others:
            is_starved = fault.name == FaultName.LEADER_VERSION_OLD
            if fault.name in (*HOLDS, FaultName.NEEDS_BOTH_MEMBERS) or (
                is_starved and fault.fact("subject") == standby.member
            ):
                return TakesOver.NO, fault.name
        if standby.too_few_voters:
            names = {fault.name for fault in self.others}
            waits = FaultName.MEMBER_STARTING in names and FaultName.UNREACHABLE not in names
            return TakesOver.NO, FaultName.MEMBER_STARTING if waits else FaultName.TOO_FEW_MEMBERS
        last = (fault.name for fault in own if fault.effect is Effect.LAST_RESORT)
        name = next(last, "")
        return (TakesOver.LAST_RESORT if name else TakesOver.YES), name


def judge_pool(view: StatusReply) -> Health:
    faults = tuple(faults_of(view))
    if faults and faults[0].degrades and faults[0].name in HEADLINES:
        links = (one for one in faults if one.name == FaultName.NO_DIRECT_LINK)
        implied = () if view.answered_by else tuple(links)
        others = tuple(one for one in faults[1:] if one not in implied)
        return Health(HEADLINES[faults[0].name], faults[0].text, faults[0], others, implied)
    (leader,) = leaders(view)
    line = f"{leader.member} leads in term {leader.term}, {scheduler_words(leader)}"
    is_degraded = any(fault.degrades for fault in faults)
    return Health(HealthCode.DEGRADED if is_degraded else HealthCode.OK, line, None, faults)


def standbys(view: StatusReply) -> list[MemberStatus]:
    leading = leaders(view)
    return [row for row in view.members if not row.witness and row not in leading]
