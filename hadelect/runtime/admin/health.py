"""Judges from a member's status reply whether the pool is well, and says what to do if it is not.

`hadelect status`, `hadelect check pool` and a member's web page use this file. Its functions only
compute: they send no request, wait for nothing and print nothing.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum, StrEnum, auto

from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, REPLICATION_UNIT
from hadelect.core.texts.sentences import force_without
from hadelect.core.vocabulary import Arbitration
from hadelect.pb.control_pb2 import MemberStatus, StatusReply, TaggedWarning
from hadelect.runtime.telemetry import old_sentences

UNREACHABLE = "UNREACHABLE"
LEADER = "LEADER"
RUNNING = "running"


class Verdict(IntEnum):
    """A Verdict says that the pool is well, is degraded, has no single leader, or does not answer.

    Its value is the exit code of `hadelect status`.
    """

    OK = 0
    DEGRADED = 1
    NO_LEADER = 2  # There is no leader, or more than one.
    NO_ANSWER = 3


class FaultKind(StrEnum):
    """A FaultKind classifies a problem in the pool's status, such as an unreachable or a drained
    member.

    Code uses the kind, so that it need not parse the problem's text.
    """

    WAY_OUT = auto()  # The text is advice on how the pool gets a leader again.
    REPORTED = auto()  # A member has sent the text, for example about a twin.
    SCHEDULER = auto()  # The leader's scheduler does not run.
    HOLD = auto()  # The pool is paused or disabled.
    LEADERS_COPY = auto()  # The leader's state is not copied.
    LINK = auto()  # Two replication daemons cannot talk to each other.
    UNUSABLE_COPY = auto()  # A standby would start no scheduler on its own copy.
    UNREACHABLE = auto()
    STARTING = auto()
    DRAINED = auto()
    UNFIT = auto()
    NOT_READY = auto()
    NO_VOTE = auto()
    OTHER_LEADER = auto()  # A member does not follow the leader.
    ALARM = auto()  # A member warns about its copy of the state.


@dataclass(frozen=True, slots=True)
class Fault:
    """A Fault is one problem that `hadelect status` reports, such as an unreachable member.

    It has the text for the operator, a kind for programs, and the member that it is about.
    """

    kind: FaultKind
    member: str  # `member` is empty if the fault is not about one member.
    text: str
    cause: str = ""  # `cause` is the warning that says the same as `text` and also why, or empty.
    peer: str = ""  # `peer` is the other end of a broken link, or empty.


@dataclass(frozen=True, slots=True)
class Health:
    """A Health says whether a pool is well, as `hadelect status` reports it.

    It has the command's exit code, a summary line that names the leader or says why there is none,
    and the list of problems.
    """

    code: Verdict
    line: str  # `line` names the leader and its term, or says why there is no single leader.
    details: tuple[Fault, ...]  # `details` is empty if all is well.

    @property
    def faults(self) -> tuple[str, ...]:
        """Return the text of each fault."""
        return tuple(fault.text for fault in self.details)

    def fault_lines(self) -> list[str]:
        """Return the lines that are printed below the pool's summary line, one for each fault.

        Each begins with "degraded: ", "problem: " or "what to do: ".
        """
        label = "degraded" if self.code is Verdict.DEGRADED else "problem"
        return [
            f"{'what to do' if fault.kind is FaultKind.WAY_OUT else label}: {fault.text}"
            for fault in self.details
        ]


def judge_pool(view: StatusReply) -> Health:
    """Return the verdict on the pool in this status, with a summary line and its faults.

    The verdict is that the pool is well, is degraded, has no single leader, or that no member has
    answered.
    """
    found = leaders(view)
    if not view.answered_by:
        line = f"NOBODY ANSWERED: none of {len(view.members)} members"
        return Health(Verdict.NO_ANSWER, line, ())
    if not found and view.leader:
        line = f"{view.leader} leads in term {view.term}, but is not reachable from here"
        return Health(Verdict.DEGRADED, line, tuple(_faults(view, None)))
    if not found:
        reached = sum(row.reachable for row in view.members)
        line = f"NO LEADER: {reached} of {len(view.members)} members are reachable"
        if needed := _needed_for_majority(view):
            line += f", and {needed} must be"
        elif reached and not any(map(_could_lead, view.members)):
            line += ", and none of them may lead"
        ways_out = [Fault(FaultKind.WAY_OUT, "", text) for text in _ways_out(view)]
        return Health(Verdict.NO_LEADER, line, (*ways_out, *_faults(view, None)))
    if len(found) > 1:
        named = " and ".join(f"{row.member} (term {row.term or 'unknown'})" for row in found)
        line = f"{len(found)} LEADERS: {named}"
        return Health(Verdict.NO_LEADER, line, tuple(_faults(view, None)))
    leader = found[0]
    faults = tuple(_faults(view, leader))
    line = f"{leader.member} leads in term {leader.term}, {_controllee_text(leader)}"
    return Health(Verdict.DEGRADED if faults else Verdict.OK, line, faults)


def leaders(view: StatusReply) -> list[MemberStatus]:
    """Return the rows of the status whose members lead. A healthy pool has exactly one.

    A member leads if its role is LEADER, or if it is reachable and the status names it as the
    leader.
    """
    return [
        row
        for row in view.members
        if row.role == LEADER or (row.reachable and row.member == view.leader)
    ]


def add_warnings(view: StatusReply, warnings: Iterable[str | TaggedWarning]) -> None:
    """Append these warnings to the status `view`.

    Each text goes into `view.warnings`. A TaggedWarning, which also has a kind for programs to
    read, goes into `view.tagged` too.
    """
    for one in warnings:
        view.warnings.append(one if isinstance(one, str) else one.text)
        if not isinstance(one, str):
            view.tagged.append(one)


def tags_of(view: StatusReply) -> list[TaggedWarning]:
    """Return the warnings of this status that have a kind, such as "the pool is paused".

    Release 0.2.0 sends no kinds. For its status, two kinds are recognised by their sentences.
    """
    if view.tagged or view.HasField("failures_left"):
        return list(view.tagged)
    hold, tags = view.paused, list[TaggedWarning]()
    for text in view.warnings:
        if text.startswith(old_sentences.NOBODY_FIT):
            tags.append(TaggedWarning(kind=TaggedWarning.KIND_NOBODY_FIT, text=text))
        elif hold.holder and hold.holder in text and hold.because in text:
            tags.append(TaggedWarning(kind=TaggedWarning.KIND_HOLD, text=text))
    return tags


def hold_warning(view: StatusReply) -> list[str]:
    """Return a list with the warning that the pool is paused or disabled, or an empty list if it is
    not.
    """
    return [one.text for one in tags_of(view) if one.kind == TaggedWarning.KIND_HOLD][:1]


def other_warnings(view: StatusReply) -> list[str]:
    """Return the warnings of this status, except those that `judge_pool` reports as faults."""
    away = {row.member for row in view.members if view.answered_by and not row.reachable}
    contained = {one.text for one in view.tagged if one.member in away}
    contained |= {one.text for one in view.tagged if one.kind == TaggedWarning.KIND_UNUSABLE_COPY}
    return [text for text in view.warnings if text not in contained]


def _unreachable(view: StatusReply, name: str) -> Fault:
    tags = (one for one in view.tagged if one.kind == TaggedWarning.KIND_UNREACHABLE)
    why = next((f" ({one.because})" for one in tags if one.member == name), "")
    text = f"{name} is unreachable{why}; see `systemctl status {HAD_UNIT}` there"
    return Fault(FaultKind.UNREACHABLE, name, text)


def leaders_copy_warning(leader: str, problem: str) -> str:
    """Return the warning that this leader's state is not copied because of `problem`."""
    return f"{leader} leads, and its state goes nowhere: {problem}"


def link_warning(one: str, other: str, why: str) -> str:
    """Return the warning that the replication daemons of these head nodes cannot talk."""
    return (
        f"the replication daemons of {one} and {other} cannot talk, nothing can be handed over"
        f" between these two: {why}"
    )


def still_unfit(view: StatusReply, member: str) -> list[str]:
    """Return a list with one line that says why this head node is unfit, or an empty list if it is
    fit.

    The list is also empty for a witness, and while the pool is paused or disabled.
    """
    rows = (row for row in view.members if row.member == member and not view.HasField("paused"))
    unfit = (row for row in rows if row.unfit_because and not row.witness)
    return [f"{member} is not fit{_reason(row)}" for row in unfit]


def _ways_out(view: StatusReply) -> list[str]:
    """Return advice on how a pool without a leader gets one again.

    The harmless step comes first.
    """
    silent = [row.member for row in view.members if not row.reachable]
    living = [row for row in view.members if row.reachable and not row.witness]
    start = "start the members that are off, or repair their network"
    if not living and len(silent) < len(view.members):  # Only witnesses are reachable.
        return [start]
    if not living or _needed_for_majority(view):  # A removed member may reach nobody.
        return [f"{start}; if they are gone for good: {force_without(silent)}"]
    if _waits_for_lock(view) and not silent and not any(map(_could_lead, living)):
        on = view.paused.holder or living[0].member
        disable = f"{HADELECT} disable --on {on} --reason …"
        return [f"bring the file server of the lock back; if it stays away: `{disable}`"]
    return []


def _waits_for_lock(view: StatusReply) -> bool:
    """Return whether a leader of this pool needs the lock: the mode is lock, and no pause or
    `disable` is in force.
    """
    is_held = view.HasField("paused") and not view.agreed.changing
    return view.arbitration == Arbitration.LOCK.value and view.HasField("agreed") and not is_held


def _needed_for_majority(view: StatusReply) -> int:
    """Return how many members make a majority, if fewer than that are reachable.

    Return 0 if enough members are reachable, or if the pool is not in mode majority.
    """
    needed = len(view.members) // 2 + 1
    few = sum(row.reachable for row in view.members) < needed
    return needed if few and view.arbitration == Arbitration.MAJORITY.value else 0


def _could_lead(row: MemberStatus) -> bool:
    return row.reachable and row.fit and not row.drained and not row.witness


def _controllee_text(leader: MemberStatus) -> str:
    name = leader.controllee.name or "the scheduler"
    return f"{name} {leader.controllee.state or 'not known'}"


def _faults(view: StatusReply, leader: MemberStatus | None) -> list[Fault]:
    """Return the faults of the pool, the worst first.

    `leader` is None unless exactly one member leads.
    """
    seen = (text for row in view.members if row.reachable for text in row.faults)
    # Several members see the same twin.
    faults = [Fault(FaultKind.REPORTED, "", text) for text in dict.fromkeys(seen)]
    if leader is not None and leader.controllee.state != RUNNING:
        text = _controllee_text(leader) + how_it_starts(view, leader)
        faults.append(Fault(FaultKind.SCHEDULER, leader.member, text))
    if view.HasField("paused"):
        faults.append(Fault(FaultKind.HOLD, "", "nobody takes over", "".join(hold_warning(view))))
    if leader is not None and leader.replica.problem:
        name = leader.member
        cause = leaders_copy_warning(name, leader.replica.problem)
        text = f"the state of {name} goes nowhere"
        faults.append(Fault(FaultKind.LEADERS_COPY, name, text, cause))
    faults += _broken_links(view)
    for row in view.members:
        fault = _fault(row, leader) if row.reachable else _unreachable(view, row.member)
        if fault and not (row.reachable and not row.fit and is_held_back(view, row)):
            faults.append(fault)
    faults += copy_faults(view)
    alarms = state_warnings(view)
    return faults + [Fault(FaultKind.ALARM, name, f"{name}: {text}") for name, text in alarms]


def copy_faults(view: StatusReply) -> list[Fault]:
    """Return one fault for each standby that would start no scheduler on its own copy."""
    tags = (one for one in view.tagged if one.kind == TaggedWarning.KIND_UNUSABLE_COPY)
    advice = f"wait for the transfer, or see `journalctl -u {REPLICATION_UNIT}` there"
    return [
        Fault(FaultKind.UNUSABLE_COPY, name, f"{why}, so it could not take over; {advice}")
        for name, why in {one.member: one.because for one in tags}.items()
    ]


def state_warnings(view: StatusReply) -> list[tuple[str, str]]:
    """Return the warnings of the reachable members about their copies of the state, as pairs of
    member and text.
    """
    living = (row for row in view.members if row.reachable)
    return [(row.member, text) for row in living for text in row.replica.warnings]


def how_it_starts(view: StatusReply, leader: MemberStatus) -> str:
    """Return advice on how to start the leader's stopped scheduler, or "" if there is no advice.

    There is advice during a pause, and if the scheduler is being restarted and no other head node
    could lead. The result is made to be appended to a text such as "SLURMCTLD stopped".
    """
    if leader.controllee.state != "stopped":
        return ""
    if view.paused.untouched and not leader.unready_because:  # That reason has its own advice.
        return f" (`{HADELECT} restart` starts it)"
    if leader.controllee.restarts and list(filter(_could_lead, view.members)) == [leader]:
        return (
            "; it is tried again, as no other head node could lead; once it is repaired,"
            f" `{HADELECT} retry {leader.member}` starts it at once"
        )
    return ""


def is_held_back(view: StatusReply, row: MemberStatus) -> bool:
    """Return whether this head node may not lead because the pool is paused or disabled.

    Such a head node always reports itself as unfit, so it is not known whether it has a fault of
    its own.
    """
    return view.HasField("paused") and row.member != view.paused.holder and not row.witness


def _broken_links(view: StatusReply) -> list[Fault]:
    """Return one fault for each two reachable head nodes whose replication daemons cannot talk to
    each other.
    """
    there = [row.member for row in view.members if row.reachable]
    found: dict[tuple[str, str], Fault] = {}
    for row in view.members:
        for peer in row.replica.unreachable:
            if row.member in there and peer in there:
                one, other = sorted((row.member, peer), key=there.index)
                text = f"no state goes between {one} and {other}"
                cause = _link_cause(view, one, other)
                found[one, other] = Fault(FaultKind.LINK, one, text, cause, other)
    return list(found.values())


def _link_cause(view: StatusReply, one: str, other: str) -> str:
    """Return the warning that says why the replication daemons of these head nodes cannot talk, or
    "" if the status has none.
    """
    # The protos carry the reason only inside that warning. The function that has made the warning
    # also makes this beginning, so the two cannot differ in their wording.
    beginning = link_warning(one, other, "")
    return next((text for text in view.warnings if text.startswith(beginning)), "")


def _fault(row: MemberStatus, leader: MemberStatus | None) -> Fault | None:
    """Return why this reachable member could not take over or vote now, or None if nothing is wrong
    with it.
    """
    name = row.member
    if row.role == "PRE":
        return Fault(FaultKind.STARTING, name, f"{name} does not take part yet (PRE){_reason(row)}")
    found = _hindrances(row)
    if row.drained and not row.witness:  # `undrain` ends none of the hindrances, so all are named.
        why = f": {row.drained_because}" if row.drained_because else ""
        also = "".join(f"; it {words}" for _, words in found)
        text = f"{name} is drained{why}; `{HADELECT} undrain {name}` ends this{also}"
        return Fault(FaultKind.DRAINED, name, text)
    if found:
        kind, words = found[0]
        return Fault(kind, name, f"{name} {words}")
    if leader is not None and leader.member not in (row.leader, name):
        return Fault(FaultKind.OTHER_LEADER, name, f"{name} follows {row.leader or 'nobody'}")
    return None


def _hindrances(row: MemberStatus) -> list[tuple[FaultKind, str]]:
    """Return what keeps this member from leading or voting, apart from a drain, the worst first.

    Each text continues a sentence that begins with the member's name.
    """
    found = []
    if not row.fit and not row.witness:
        found.append((FaultKind.UNFIT, f"is not fit{_reason(row)}"))
    elif row.unready_because:
        found.append((FaultKind.NOT_READY, f"is not ready yet: {row.unready_because}"))
    if row.mute:  # To stop another member now may cost the leader its majority.
        found.append((FaultKind.NO_VOTE, "has just started: its vote does not count yet"))
    return found


def _reason(row: MemberStatus) -> str:
    return f": {row.unfit_because}" if row.unfit_because else ""
