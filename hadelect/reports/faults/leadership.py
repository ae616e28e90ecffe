"""The fault of a pool that has no single leader in reach."""

from hadelect.config.daemon_advice import has_units, start_command
from hadelect.core.fault_names import FaultName
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, REPLICATION_UNIT
from hadelect.core.texts.sentences import force_without
from hadelect.core.vocabulary import Arbitration
from hadelect.pb.control_pb2 import StatusReply
from hadelect.reports.faults.fault import Effect, Fault, FaultSeverity
from hadelect.reports.faults.rows import could_lead, leaders, why_unfit


def leadership_fault(view: StatusReply) -> Fault | None:
    found = leaders(view)
    if not view.answered_by:
        text = f"NOBODY ANSWERED: all {len(view.members)} members were asked{_why_silent(view)}"
        facts = {"advice": _how_to_start(view)}
        return Fault(FaultName.NOBODY_ANSWERS, FaultSeverity.CRITICAL, text, facts=facts)
    if len(found) > 1:
        named = " and ".join(f"{row.member} (term {row.term or 'unknown'})" for row in found)
        return Fault(
            FaultName.TWO_LEADERS,
            FaultSeverity.CRITICAL,
            f"{len(found)} LEADERS (split brain): {named}",
        )
    if found:
        return None
    if view.leader:
        text = f"{view.leader} leads in term {view.term}, but is not reachable from here"
        return Fault(FaultName.LEADER_OUT_OF_REACH, FaultSeverity.DEGRADED, text, view.leader)
    reached = sum(row.reachable for row in view.members)
    name, text = (
        FaultName.NO_LEADER,
        f"NO LEADER: {reached} of {len(view.members)} members are reachable",
    )
    if needed := _needed_for_majority(view):
        name, text = FaultName.TOO_FEW_MEMBERS, f"{text}, but a majority needs {needed}"
    elif reached and not any(map(could_lead, view.members)):
        name, text = FaultName.NOBODY_MAY_LEAD, f"{text}, and none of them may lead"
    return Fault(name, FaultSeverity.CRITICAL, text, "", Effect.OUTAGE, {"advice": _way_out(view)})


def _why_silent(view: StatusReply) -> str:
    """Return each cause once, in brackets. The members are named only if their causes differ."""
    causes: dict[str, list[str]] = {}
    for one in view.notices:
        if one.name == FaultName.NO_DIRECT_LINK:
            causes.setdefault(one.because, []).append(one.member)
    named = (f"{', '.join(members)}: {why}" for why, members in causes.items())
    text = "; ".join(named if len(causes) > 1 else causes)
    return text and f" ({text})"


def how_to_renew(view: StatusReply) -> str:
    """Return the advice if an expired certificate may be why members are silent, or else ""."""
    if any(one.name == FaultName.CERTIFICATE_EXPIRED for one in view.notices):
        return f"renew the expired certificates; `{HADELECT} help certificate_expired` says how"
    return ""


def _how_to_start(view: StatusReply) -> str:
    start = f"run `{start_command(HAD_UNIT)}` on each member"
    if any(one.name == FaultName.HAD_REFUSED_START for one in view.notices):
        return f"correct what HAD has refused, and {start}"
    if renewal := how_to_renew(view):
        return renewal
    if not has_units():
        start += f", and with replication `{start_command(REPLICATION_UNIT)}` on each head node"
        return f"if the pool is stopped, {start}, unless the scheduler runs without hadelect"
    return (
        f"if the pool is new, run `{HADELECT} activate` on each member; if it is stopped, {start},"
        f" but not after `{HADELECT} deactivate`"
    )


def _way_out(view: StatusReply) -> str:
    """Return advice on how a pool without a leader gets one again, the harmless step first."""
    silent = [row.member for row in view.members if not row.reachable]
    living = [row for row in view.members if row.reachable and not row.witness]
    start = "start the members that are off, or repair their network"
    if view.shares_state:
        start += " (first switch off a machine that was cut off while it led)"
    if silent and (renewal := how_to_renew(view)):
        return renewal
    if not living and len(silent) < len(view.members):  # Only witnesses are reachable.
        return start
    # If only a removed member has answered, no listed member may be reachable at all.
    if not living or _needed_for_majority(view):
        return f"{start}; if they are gone for ever: {force_without(silent)}"
    lacks_lock = any(why_unfit(row).name == FaultName.LOCK_OUT_OF_REACH for row in living)
    if lacks_lock and _waits_for_lock(view) and not silent and not any(map(could_lead, living)):
        on = view.paused.holder or living[0].member
        disable = f"{HADELECT} disable --on {on} --reason …"
        return f"repair the file server of the lock; if that takes too long, run `{disable}`"
    return ""


def _waits_for_lock(view: StatusReply) -> bool:
    """Return whether a leader needs the lock: the mode is lock, and no hold is in force."""
    is_held = view.HasField("paused") and not view.agreed.changing
    return view.arbitration == Arbitration.LOCK.value and view.HasField("agreed") and not is_held


def _needed_for_majority(view: StatusReply) -> int:
    """Return how many members make a majority, if the pool needs one and lacks it. Else 0."""
    needed = len(view.members) // 2 + 1
    few = sum(row.reachable for row in view.members) < needed
    return needed if few and view.arbitration == Arbitration.MAJORITY.value else 0
