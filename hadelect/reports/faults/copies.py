"""The faults of the head nodes' copies of the state."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain, combinations

from hadelect.config.daemon_advice import log_of
from hadelect.core.fault_names import FaultName
from hadelect.core.replication import lag_limits
from hadelect.core.texts.pool_name import HADELECT, REPLICATION_UNIT
from hadelect.pb.control_pb2 import MemberStatus, StatusReply
from hadelect.reports.faults.fault import Effect, Fault, FaultSeverity
from hadelect.reports.faults.rows import (
    RUNNING,
    copy_problem,
    copy_warnings,
    could_lead,
    has_fault,
    is_daemon_starting,
    is_held_back,
    leaders,
    unreachable_daemons,
    why_unfit,
)

SLOW_SECONDS = 5  # A shorter lag is normal, even if REPLICATION_MAX_LAG does not allow it.


def copy_faults(view: StatusReply) -> Iterator[Fault]:
    # A daemon that is down or starting has a line of its own, which also explains its broken links.
    down = {row.member for row in _heads(view) if why_unfit(row).name == FaultName.REPLICATION_DOWN}
    down |= {
        row.member for row in leaders(view) if copy_problem(row).name == FaultName.REPLICATION_DOWN
    }
    down |= {row.member for row in _heads(view) if is_daemon_starting(row)}
    for fault in chain(warned_too(view), _others(view), _waiting_moves(view), left_behind(view)):
        ends = {fault.member, fault.facts.get("subject")}
        if fault.name != FaultName.REPLICATION_CUT or not ends & down:
            yield replace(fault, facts={**fault.facts, "of": "copy"})


def with_true_cause(view: StatusReply, leader: MemberStatus, fault: Fault) -> Fault:
    """Blame the leader for a standby's old copy, if the leader has no newer version to give."""
    standby = next((row for row in _heads(view) if row.member == fault.member), None)
    if standby is None or fault.name not in (FaultName.COPY_TOO_OLD, FaultName.COPY_UNUSABLE):
        return fault
    lag, version = standby.replica.lag_seconds, leader.replica.version
    is_cut = leader.member in standby.replica.unreachable or copy_problem(leader)
    is_old = lag > SLOW_SECONDS and not lag_limits.is_unknown(lag * 1000)
    if standby.replica.version != version or leader.controllee.state != RUNNING:
        return fault
    if is_cut or not is_old:
        return fault
    text = (
        f"the leader {leader.member} records its changes too slowly: its newest version {version}"
        f" is {lag:.0f} s old, so {standby.member} could not take over; see the load of its disk"
        f" and processors, and {log_of(REPLICATION_UNIT)} there"
    )
    facts = {"subject": standby.member, "of": "copy"}
    return Fault(FaultName.LEADER_VERSION_OLD, fault.severity, text, leader.member, facts=facts)


def _others(view: StatusReply) -> Iterator[Fault]:
    heads = _heads(view)
    if any(row.HasField("replica") for row in heads):
        for name in (row.member for row in heads if not row.HasField("replica")):
            text = f"{name} replicates no state: HAD_USE_REPLICATION is not true there"
            yield Fault(
                FaultName.REPLICATION_OFF, FaultSeverity.DEGRADED, text, name, Effect.NO_TAKEOVER
            )
    for row in heads:
        for warning in copy_warnings(row):
            fault = Fault.reported_by(row.member, warning, f"{row.member}: {warning.text}")
            is_coming = fault.name == FaultName.CERTIFICATE_EXPIRES
            yield replace(fault, severity=FaultSeverity.WARNING) if is_coming else fault


def left_behind(view: StatusReply) -> Iterator[Fault]:
    """Yield a note for each saved copy without an alarm that has writes which the state lacks."""
    for row in _heads(view):
        for copy in row.replica.left_behind:
            text = (
                f"{row.member}: the saved copy {copy.name} of {copy.saved_at} has writes that the"
                f" state lacks. Its files are in {copy.path} on that head node. When you need them"
                f" no more, type `{HADELECT} state forget {copy.name}` there"
            )
            facts = {"subject": copy.name, "at": copy.saved_at}
            yield Fault(
                FaultName.WRITES_LEFT_BEHIND, FaultSeverity.NOTE, text, row.member, facts=facts
            )


def _waiting_moves(view: StatusReply) -> Iterator[Fault]:
    """Yield a fault if hadelect would move the scheduler, but the successor is too far behind."""
    leading = leaders(view)
    if len(leading) != 1 or view.HasField("paused"):
        return
    leader = leading[0]
    must_go = has_fault(leader, FaultName.LEADER_CANNOT_SERVE)
    able = [
        row for row in view.members if could_lead(row) and row != leader and row.replica.version
    ]
    wanted = [row for row in able if not row.unready_because and (must_go or row.primary)]
    best = min(wanted, key=lambda row: row.replica.lag_seconds, default=None)
    if best is None or not lag_limits.is_worse_than_crash(best.replica.lag_seconds * 1000):
        return
    lag = best.replica.lag_seconds
    lost = "all" if lag_limits.is_unknown(lag * 1000) else f"the last {lag:.0f} s"
    text = (
        f"the scheduler stays on {leader.member}, because a move to {best.member} could lose {lost}"
        " of its changes; let that copy catch up, or accept the loss:"
        f" `{HADELECT} handover --to {best.member} --force --reason WHY`"
    )
    severity = FaultSeverity.DEGRADED if must_go else FaultSeverity.WARNING
    yield Fault(FaultName.MOVE_WOULD_LOSE, severity, text, best.member)


def warned_too(view: StatusReply) -> Iterator[Fault]:
    """Yield the faults that `StatusReply.warnings` repeats, because scripts look for them there."""
    heads, leading = _heads(view), leaders(view)
    for row in heads:
        problem = copy_problem(row)
        if problem and row in leading:
            text = f"the changes of the leader {row.member} reach no standby: {problem.text}"
            yield Fault.reported_by(row.member, problem, text)
        elif is_daemon_starting(row) and why_unfit(row) != problem:
            yield Fault.reported_by(row.member, problem, f"{row.member}: {problem.text}")
    yield from _broken_links(heads)
    for row in heads:
        # Skip a standby whose copy has a `problem`, because that is already reported as the reason
        # why the standby is unfit. Do not skip it if a pause or `disable` hides that reason.
        is_told = is_daemon_starting(row) or (row.replica.problem and not is_held_back(view, row))
        if row not in leading and not is_told and row.replica.needs_consent:
            is_served = any(one.controllee.state == RUNNING for one in leading)
            text = _why_unusable(row) if is_served else _why_waiting(row)
            severity = FaultSeverity.DEGRADED
            yield Fault(FaultName.COPY_UNUSABLE, severity, text, row.member, Effect.NO_TAKEOVER)
    for one, other in combinations([row for row in heads if row.replica.version], 2):
        version = one.replica.version
        if version == other.replica.version and one.replica.digest != other.replica.digest:
            text = (
                f"{one.member} and {other.member} hold different states {version}:"
                f" `{HADELECT} state list` on both"
            )
            facts = {"subject": other.member}
            yield Fault(
                FaultName.COPIES_CONFLICT, FaultSeverity.CRITICAL, text, one.member, facts=facts
            )


def _heads(view: StatusReply) -> list[MemberStatus]:
    return [row for row in view.members if row.reachable and not row.witness]


def _why_waiting(row: MemberStatus) -> str:
    """While no scheduler runs, even a short lag may be too much, and a new pool has no copies."""
    return (
        f"{row.member} may lack the newest state, so a start there waits for the head node that has"
        " it, or for your consent"
    )


def _why_unusable(row: MemberStatus) -> str:
    name, lag = row.member, row.replica.lag_seconds
    why = f"{name}'s copy is {lag:.0f} s behind, which is too much for REPLICATION_MAX_LAG"
    if row.replica.version and not lag:
        return f"REPLICATION_MAX_LAG is shorter than a failover to {name} would take; raise it"
    if not row.replica.version:
        why = f"{name} has no copy of the state"
    elif lag_limits.is_unknown(lag * 1000):
        why = f"the lag of {name}'s copy is unknown"
    return (
        f"{why}, so it could not take over; if no transfer is under way, see"
        f" {log_of(REPLICATION_UNIT)} there"
    )


def _broken_links(heads: list[MemberStatus]) -> Iterator[Fault]:
    """Yield one fault for each two head nodes whose replication daemons cannot talk."""
    there = [row.member for row in heads]
    causes: dict[tuple[str, ...], str] = {}
    for row in heads:
        for peer, why in unreachable_daemons(row):
            if peer in there:
                causes.setdefault(tuple(sorted((row.member, peer), key=there.index)), why)
    for (one, other), why in causes.items():
        text = f"the replication daemons of {one} and {other} cannot talk{why and f': {why}'}"
        facts = {"subject": other, "because": why}
        yield Fault(FaultName.REPLICATION_CUT, FaultSeverity.DEGRADED, text, one, facts=facts)
