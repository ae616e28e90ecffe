"""Simple questions about the members' rows in a status."""

from collections.abc import Iterator, Sequence
from itertools import chain, repeat

from hadelect.core.fault_names import name_and_subject
from hadelect.pb.control_pb2 import MemberStatus, StatusReply

UNREACHABLE = "UNREACHABLE"
LEADER = "LEADER"
RUNNING = "running"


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


def named(texts: Sequence[str], labels: Sequence[str]) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the subject and the text of each fault. Earlier releases send no labels."""
    for text, label in zip(texts, chain(labels, repeat("")), strict=False):
        yield *name_and_subject(label), text
