"""Makes the one list of a pool's faults from its status.

Whether a head node could take over is not decided here. The core's rules for the election and for
the start decide that, and the head node's row in the status has the results.
"""

from collections.abc import Iterator, Sequence

from hadelect.config.daemon_advice import how_to_check
from hadelect.core.fault_names import NO_START, FaultName
from hadelect.core.reported_fault import ReportedFault
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.vocabulary import Arbitration
from hadelect.pb.control_pb2 import MemberStatus, StatusReply
from hadelect.reports.faults.copies import copy_faults, with_true_cause
from hadelect.reports.faults.fault import Effect, Fault, FaultSeverity
from hadelect.reports.faults.leadership import how_to_renew, leadership_fault
from hadelect.reports.faults.notices import HOLDS, hold_name, hold_warning
from hadelect.reports.faults.rows import (
    RUNNING,
    could_lead,
    has_fault,
    is_held_back,
    leaders,
    reported_faults,
    why_unfit,
    why_unready,
)

# The leader gives these as the reason why its scheduler does not run.
WHY_DOWN = (FaultName.START_REFUSED, FaultName.SCHEDULER_EXITS)
OUTAGES = (*WHY_DOWN, FaultName.USERS_NOT_SERVED, FaultName.LEADER_CANNOT_SERVE)
DOWN = {"starting": FaultName.SCHEDULER_STARTING, "stop_failed": FaultName.STOP_FAILED}


def faults_of(view: StatusReply) -> list[Fault]:
    """Return all faults, warnings and notes. A missing or second leader comes first."""
    first = leadership_fault(view)
    found = [first] if first else []
    leader = None if first else leaders(view)[0]
    if view.answered_by:
        found += _reported(view)
        found += _scheduler(view, leader) if leader else ()
        found += _hold(view)
        found += _two_voters(view) if leader else ()
        for row in view.members:
            found += _of_member(view, row, leader) if row.reachable else _unreachable(view, row)
        found += copy_faults(view)
    if leader:
        found = [with_true_cause(view, leader, fault) for fault in found]
    return [*found, *_noticed(view)]


def _reported(view: StatusReply) -> Iterator[Fault]:
    """Yield the faults that the members have found, and have put into words themselves."""
    seen = set()  # Several members may report the same fault, such as two machines under one name.
    for row in (row for row in view.members if row.reachable):
        for fault in reported_faults(row):
            if fault.text in seen:
                continue
            seen.add(fault.text)
            effect = Effect.OUTAGE if fault.name in OUTAGES else Effect.NONE
            if fault.name in WHY_DOWN:
                text = fault.text + _how_it_starts(view, row)
                yield Fault(fault.name, FaultSeverity.CRITICAL, text, row.member, effect)
            else:
                yield Fault.reported_by(row.member, fault, fault.text, effect)


def _scheduler(view: StatusReply, leader: MemberStatus) -> Iterator[Fault]:
    state = leader.controllee.state
    if state != RUNNING and not has_fault(leader, *WHY_DOWN):
        severity = FaultSeverity.CRITICAL if state == "stopped" else FaultSeverity.DEGRADED
        advice = _how_it_starts(view, leader)
        name, text = DOWN.get(state, FaultName.SCHEDULER_STOPPED), scheduler_words(leader) + advice
        text += _what_users_wait_for(leader)
        yield Fault(name, severity, text, leader.member, Effect.OUTAGE, {"advice": advice})


def _what_users_wait_for(leader: MemberStatus) -> str:
    """Return the end of a fault's text, if the start waits for the replication daemon, or ""."""
    copy = leader.replica
    if leader.controllee.state != "starting" or not leader.HasField("replica") or copy.ready:
        return ""
    work = "copying the newest state" if copy.HasField("fetched_percent") else "preparing the state"
    done = f" ({copy.prepared_files} files so far)" if copy.prepared_files else ""
    done = f" ({copy.fetched_percent}% done)" if copy.fetched_percent else done
    return f"; users are not served, because {leader.member} is still {work}{done}"


def scheduler_words(leader: MemberStatus) -> str:
    """Return the scheduler's name and what it does, such as "SLURMCTLD running"."""
    return f"{leader.controllee.name or 'the scheduler'} {scheduler_state(leader) or 'not known'}"


def scheduler_state(row: MemberStatus) -> str:
    """Return the state of this member's scheduler, or "not started" if its start is refused."""
    return "not started" if has_fault(row, FaultName.START_REFUSED) else row.controllee.state


def _how_it_starts(view: StatusReply, leader: MemberStatus) -> str:
    """Return how to start the leader's stopped scheduler, as the end of a fault's text, or ""."""
    if leader.controllee.state != "stopped":
        return ""
    # `untouched` means that the pool is paused. If `unready_because` is set, that text has advice
    # of its own.
    if view.paused.untouched and not leader.unready_because:
        return f" (`{HADELECT} restart` starts it)"
    if leader.controllee.restarts and list(filter(could_lead, view.members)) == [leader]:
        return (
            "; hadelect keeps trying to start it, because no other head node could lead; after"
            f" the repair, `{HADELECT} retry {leader.member}` starts it at once"
        )
    return ""


def _hold(view: StatusReply) -> Iterator[Fault]:
    if view.HasField("paused"):
        text = "; ".join(["nobody takes over", *hold_warning(view)])
        yield Fault(hold_name(view), FaultSeverity.DEGRADED, text)


def _two_voters(view: StatusReply) -> Iterator[Fault]:
    needs_votes = view.arbitration == Arbitration.MAJORITY.value and not view.HasField("paused")
    if needs_votes and len(view.members) == 2:
        names = [row.member for row in view.members]
        text = needs_both(names, has_witness=any(row.witness for row in view.members))
        yield Fault(FaultName.NEEDS_BOTH_MEMBERS, FaultSeverity.DEGRADED, text)


def needs_both(voters: Sequence[str], *, has_witness: bool) -> str:
    """Return what only two voters mean in mode majority, and the remedy."""
    remedy = "add a head node, or remove the witness" if has_witness else "add a witness"
    return (
        f"the scheduler stops if either {' or '.join(voters)} fails, because mode majority needs"
        f" the votes of both; {remedy}"
    )


def _unreachable(view: StatusReply, row: MemberStatus) -> Iterator[Fault]:
    name = row.member
    links = (one for one in view.notices if one.name == FaultName.NO_DIRECT_LINK)
    why = next((one.because for one in links if one.member == name), "")
    text = f"{name} is unreachable{why and f' ({why})'}"
    if not how_to_renew(view):
        text += f"; {how_to_check(HAD_UNIT)} there"
    yield Fault(
        FaultName.UNREACHABLE,
        FaultSeverity.DEGRADED,
        text,
        name,
        Effect.NO_TAKEOVER,
        {"because": why},
    )
    yield from _drained(row)
    may_lead = not (row.witness or row.drained or is_held_back(view, row))
    if view.arbitration == Arbitration.NONE.value and may_lead and view.leader not in ("", name):
        text = (
            f"a split brain is possible: in mode none, {name} may be running a second scheduler if"
            " only the network is broken; look at that machine"
        )
        yield Fault(FaultName.POSSIBLE_SPLIT_BRAIN, FaultSeverity.WARNING, text, name)


def _drained(row: MemberStatus) -> Iterator[Fault]:
    if row.drained and not row.witness:
        name, why = row.member, row.drained_because
        text = f"{name} is drained{why and f': {why}'}; `{HADELECT} undrain {name}` ends this"
        yield Fault(
            FaultName.DRAINED,
            FaultSeverity.DEGRADED,
            text,
            name,
            Effect.NO_TAKEOVER,
            {"because": why},
        )


def _of_member(
    view: StatusReply, row: MemberStatus, leader: MemberStatus | None
) -> Iterator[Fault]:
    """Yield what keeps this reachable member from taking over or voting."""

    def fault(words: str, why: ReportedFault, effect: Effect = Effect.NO_TAKEOVER) -> Fault:
        text = f"{row.member} {words}: {why.text}" if why else f"{row.member} {words}"
        return Fault.reported_by(row.member, why, text, effect)

    def found(name: str, words: str, why: str = "") -> Fault:
        return fault(words, ReportedFault(name, why))

    unfit, unready = why_unfit(row), why_unready(row)
    is_unfit = not (row.fit or row.witness or is_held_back(view, row))
    if row.role == "PRE":
        why = unfit.text if is_unfit else ""
        yield found(unfit.name or FaultName.MEMBER_STARTING, "is still starting (PRE)", why)
        return
    yield from _drained(row)
    if is_unfit:
        # Only a pause or a disable has no name. The member has not learned yet that it is over.
        name = unfit.name or FaultName.FOLLOWS_ANOTHER
        yield fault("is not fit", ReportedFault(name, unfit.text))
    # A reason in NO_START is shown for an unfit member, too. It may explain the scheduler's exits
    # that have made the member unfit.
    cannot_start = unready.name in NO_START
    if unready and (cannot_start or not is_unfit) and not is_held_back(view, row):
        effect = Effect.NO_TAKEOVER if cannot_start else Effect.LAST_RESORT
        cannot = "cannot vote" if row.witness else "cannot take over"
        yield fault(cannot if cannot_start else "is not ready yet", unready, effect)
    if row.mute and unfit.name == FaultName.MODE_UNCONFIRMED:
        yield from [] if is_unfit else [fault("gives no vote", unfit)]
    elif row.mute:  # A fault, because the leader may lose its majority if another member stops now.
        yield found(FaultName.MEMBER_STARTING, "has just started", "it may not vote yet")
    elif why := _why_not_elected(view, row):
        yield found(FaultName.TOO_FEW_VOTES, "could not be elected if the leader failed", why)
    elif (row.fit or row.witness) and leader and leader.member not in (row.leader, row.member):
        yield found(*_why_not_following(row, leader))
    elif leader and leader.hears and row.member not in (*leader.hears, leader.member):
        yield found(FaultName.FOLLOWS_ANOTHER, "is not heard by the leader")


def _why_not_following(row: MemberStatus, leader: MemberStatus) -> tuple[FaultName, str]:
    are_linked = row.member in leader.hears and leader.member in row.hears
    if are_linked and not row.leader and row.term < leader.term:
        return FaultName.MEMBER_STARTING, "has not confirmed the new leader yet"
    return FaultName.FOLLOWS_ANOTHER, f"follows {row.leader or 'nobody'}"


def _why_not_elected(view: StatusReply, row: MemberStatus) -> str:
    if row.lacks_votes_of:
        return f"it has no link with {' or '.join(row.lacks_votes_of)}"
    is_changing = row.too_few_voters and view.agreed.changing and not view.HasField("paused")
    return "a change of the pool's settings is not finished" if is_changing else ""


def _noticed(view: StatusReply) -> Iterator[Fault]:
    """Yield the warnings and notes that no other fault contains."""
    away = {row.member for row in view.members if view.answered_by and not row.reachable}
    told = {FaultName.NOBODY_MAY_LEAD, *(HOLDS if view.HasField("paused") else ())}
    told |= {FaultName.TWO_LEADERS} if len(leaders(view)) > 1 else set()
    for one in view.notices:
        if one.name in told or (one.name == FaultName.NO_DIRECT_LINK and one.member in away):
            continue
        severity = FaultSeverity.NOTE if one.is_note else FaultSeverity.WARNING
        if one.name == FaultName.HTCONDOR_MISCONFIGURED:
            severity = FaultSeverity.CRITICAL
        elif one.name == FaultName.CERTIFICATE_EXPIRED:
            severity = FaultSeverity.DEGRADED
        yield Fault(one.name, severity, one.text, one.member, facts={"because": one.because})
