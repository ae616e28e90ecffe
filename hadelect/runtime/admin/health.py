"""This file judges whether the pool is well, and says what to do if it is not.

`hadelect status`, `check pool` and the pages of a member use it. All functions depend only on one
status. Nothing here asks, waits or prints.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum

from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.texts.sentences import force_without
from hadelect.core.vocabulary import Arbitration
from hadelect.pb.control_pb2 import MemberStatus, StatusReply, TaggedWarning
from hadelect.runtime.telemetry import old_sentences

UNREACHABLE = "UNREACHABLE"
LEADER = "LEADER"
RUNNING = "running"


class Verdict(IntEnum):
    """A Verdict says how well the pool is. Its value is the exit code of `hadelect status`."""

    OK = 0
    DEGRADED = 1
    NO_LEADER = 2  # There is no leader, or more than one.
    NO_ANSWER = 3


@dataclass(frozen=True, slots=True)
class Health:
    """A Health is the verdict on a pool, with its reasons in words."""

    code: Verdict
    line: str  # `line` names the leader and its term, or says why there is no single leader.
    faults: tuple[str, ...]  # `faults` is empty if all is well.
    ways_out: tuple[str, ...] = ()  # These entries of `faults` say what brings a leader back.

    def fault_lines(self) -> list[str]:
        """Return one line for each fault, with a label before it, to print below `line`."""
        label = "degraded" if self.code is Verdict.DEGRADED else "problem"
        return [
            f"{'what to do' if fault in self.ways_out else label}: {fault}" for fault in self.faults
        ]


def judge_pool(view: StatusReply) -> Health:
    """Return whether the pool in this status is well, degraded or without a single leader, and list
    its faults.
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
        ways_out = tuple(_ways_out(view))
        return Health(Verdict.NO_LEADER, line, (*ways_out, *_faults(view, None)), ways_out)
    if len(found) > 1:
        named = " and ".join(f"{row.member} (term {row.term or 'unknown'})" for row in found)
        line = f"{len(found)} LEADERS: {named}"
        return Health(Verdict.NO_LEADER, line, tuple(_faults(view, None)))
    leader = found[0]
    faults = tuple(_faults(view, leader))
    line = f"{leader.member} leads in term {leader.term}, {_controllee_text(leader)}"
    return Health(Verdict.DEGRADED if faults else Verdict.OK, line, faults)


def leaders(view: StatusReply) -> list[MemberStatus]:
    """Return each member that says that it leads, or that the answering member reaches and
    follows.
    """
    return [
        row
        for row in view.members
        if row.role == LEADER or (row.reachable and row.member == view.leader)
    ]


def add_warnings(view: StatusReply, warnings: Iterable[str | TaggedWarning]) -> None:
    """Append these warnings to the status.

    A tagged warning is added to `warnings` and to `tagged`.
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
    """Return the warnings of this status, except those about unreachable members, which
    `judge_pool` reports as faults.
    """
    away = {row.member for row in view.members if view.answered_by and not row.reachable}
    contained = {one.text for one in view.tagged if one.member in away}
    return [text for text in view.warnings if text not in contained]


def _unreachable(view: StatusReply, name: str) -> str:
    why = next((f" ({one.because})" for one in view.tagged if one.member == name), "")
    return f"{name} is unreachable{why}; see `systemctl status {HAD_UNIT}` there"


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
    """Return the size of a majority if too few members are reachable for one in mode majority, and
    otherwise 0.
    """
    needed = len(view.members) // 2 + 1
    few = sum(row.reachable for row in view.members) < needed
    return needed if few and view.arbitration == Arbitration.MAJORITY.value else 0


def _could_lead(row: MemberStatus) -> bool:
    return row.reachable and row.fit and not row.drained and not row.witness


def _controllee_text(leader: MemberStatus) -> str:
    name = leader.controllee.name or "the scheduler"
    return f"{name} {leader.controllee.state or 'not known'}"


def _faults(view: StatusReply, leader: MemberStatus | None) -> list[str]:
    """Return one sentence for each fault of the pool, the worst first.

    `leader` is None unless exactly one member leads.
    """
    seen = (text for row in view.members if row.reachable for text in row.faults)
    faults = list(dict.fromkeys(seen))  # Several members see the same twin.
    if leader is not None and leader.controllee.state != RUNNING:
        faults.append(_controllee_text(leader) + _how_it_starts(view, leader))
    if view.HasField("paused"):
        faults.append("nobody takes over")
    if leader is not None and leader.replica.problem:  # A warning says which problem.
        faults.append(f"the state of {leader.member} goes nowhere")
    faults += _broken_links(view)
    for row in view.members:
        fault = _fault(row, leader) if row.reachable else _unreachable(view, row.member)
        if fault and not (row.reachable and not row.fit and is_held_back(view, row)):
            faults.append(fault)
    return faults + [f"{member}: {text}" for member, text in state_warnings(view)]


def state_warnings(view: StatusReply) -> list[tuple[str, str]]:
    """Return the warnings of the reachable members about their copies of the state, as pairs of
    member and text.
    """
    living = (row for row in view.members if row.reachable)
    return [(row.member, text) for row in living for text in row.replica.warnings]


def _how_it_starts(view: StatusReply, leader: MemberStatus) -> str:
    """Return advice on how to start the leader's stopped scheduler, to append to a fault, or "" if
    there is none.
    """
    if leader.controllee.state != "stopped":
        return ""
    if view.paused.untouched and not leader.unready_because:  # That reason has its own advice.
        return f" (`{HADELECT} restart` starts it)"
    if leader.controllee.restarts and list(filter(_could_lead, view.members)) == [leader]:
        return (
            "; it is tried again, as no other member could lead; once it is repaired,"
            f" `{HADELECT} retry {leader.member}` starts it at once"
        )
    return ""


def is_held_back(view: StatusReply, row: MemberStatus) -> bool:
    """Return whether this head node may not lead because the pool is paused or disabled.

    Such a head node always reports itself as unfit, so it is not known whether it has a fault of
    its own.
    """
    return view.HasField("paused") and row.member != view.paused.holder and not row.witness


def _broken_links(view: StatusReply) -> list[str]:
    """Return one fault for each two reachable head nodes whose replication daemons cannot talk to
    each other.
    """
    there = [row.member for row in view.members if row.reachable]
    pairs = [
        sorted((row.member, other), key=there.index)
        for row in view.members
        for other in row.replica.unreachable
        if row.member in there and other in there
    ]
    return list(dict.fromkeys(f"no state goes between {one} and {other}" for one, other in pairs))


def _fault(row: MemberStatus, leader: MemberStatus | None) -> str:
    """Return why this reachable member could not take over or vote now, or "" if nothing is wrong
    with it.
    """
    name = row.member
    if row.role == "PRE":
        return f"{name} does not take part yet (PRE)" + _reason(row)
    unfit = not row.fit and not row.witness
    if row.drained and not row.witness:
        why = f": {row.drained_because}" if row.drained_because else ""
        also = f"; it is not fit{_reason(row)}" if unfit else ""
        return f"{name} is drained{why}; `{HADELECT} undrain {name}` ends this{also}"
    if unfit:
        return f"{name} is not fit" + _reason(row)
    if row.unready_because:
        return f"{name} is not ready yet: {row.unready_because}"
    if row.mute:  # To stop another member now may cost the leader its majority.
        return f"{name} has just started: its vote does not count yet"
    follows_other = leader is not None and row.leader != leader.member
    if follows_other and row.member != (leader.member if leader else ""):
        return f"{name} follows {row.leader or 'nobody'}"
    return ""


def _reason(row: MemberStatus) -> str:
    return f": {row.unfit_because}" if row.unfit_because else ""
