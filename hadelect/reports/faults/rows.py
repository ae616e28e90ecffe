"""Simple questions about the members' rows in a status."""

from collections.abc import Iterator
from itertools import zip_longest

from hadelect.core.fault_names import FaultName
from hadelect.core.reported_fault import ReportedFault, from_lists
from hadelect.pb.control_pb2 import MemberStatus, StatusReply

UNREACHABLE = "UNREACHABLE"
LEADER = "LEADER"
RUNNING = "running"
STOPPED = "stopped"


def leaders(view: StatusReply) -> list[MemberStatus]:
    """Return the members that say they lead, or that are reachable and named as the leader."""
    return [
        row
        for row in view.members
        if row.role == LEADER or (row.reachable and row.member == view.leader)
    ]


def could_lead(row: MemberStatus) -> bool:
    return row.reachable and row.fit and not row.drained and not row.witness


def is_held_back(view: StatusReply, row: MemberStatus) -> bool:
    """Return whether this head node may not lead because the pool is paused or disabled.

    Such a head node always reports itself as unfit, which hides any other reason.
    """
    return view.HasField("paused") and row.member != view.paused.holder and not row.witness


# --- Decoding a row's faults, whose texts and names are in separate fields ---


def reported_faults(row: MemberStatus) -> tuple[ReportedFault, ...]:
    return from_lists(row.faults, row.fault_names)


def has_fault(row: MemberStatus, *names: str) -> bool:
    return any(fault.name in names for fault in reported_faults(row))


def why_unfit(row: MemberStatus) -> ReportedFault:
    return ReportedFault(row.unfit_name, row.unfit_because)


def why_unready(row: MemberStatus) -> ReportedFault:
    return ReportedFault(row.unready_name, row.unready_because)


def copy_problem(row: MemberStatus) -> ReportedFault:
    return ReportedFault(row.replica.problem_name, row.replica.problem)


def is_daemon_starting(row: MemberStatus) -> bool:
    """Return whether this head node's replication daemon is still starting."""
    return copy_problem(row).name == FaultName.MEMBER_STARTING


def copy_warnings(row: MemberStatus) -> tuple[ReportedFault, ...]:
    return from_lists(row.replica.warnings, row.replica.warning_names)


def unreachable_daemons(row: MemberStatus) -> Iterator[tuple[str, str]]:
    """Yield the peers that this member's replication daemon cannot talk to, with the reasons."""
    return zip_longest(row.replica.unreachable, row.replica.unreachable_because, fillvalue="")
