"""Writes and reads the warnings and notes of a status."""

from collections.abc import Iterable

from hadelect.core.fault_names import FaultName
from hadelect.pb.control_pb2 import Notice, StatusReply, TaggedWarning
from hadelect.reports.faults.copies import left_behind, warned_too

HOLDS = (FaultName.PAUSED, FaultName.DISABLED)
# The JSON key `tagged` repeats these warnings. The manual of 0.8.0 shows that key.
KINDS: dict[str, TaggedWarning.Kind] = {
    FaultName.PAUSED: TaggedWarning.KIND_HOLD,
    FaultName.DISABLED: TaggedWarning.KIND_HOLD,
    FaultName.NOBODY_MAY_LEAD: TaggedWarning.KIND_NOBODY_FIT,
    FaultName.NO_DIRECT_LINK: TaggedWarning.KIND_UNREACHABLE,
}


def warnings(name: FaultName, texts: Iterable[str], member: str = "") -> list[Notice]:
    return [Notice(name=name, text=text, member=member) for text in texts if text]


def put_notices(view: StatusReply, notices: Iterable[Notice]) -> None:
    """Replace the notices of `view`, also in the fields that repeat them."""
    notices = list(notices)
    for name in ("notices", "warnings", "notes", "tagged"):
        view.ClearField(name)
    view.has_notices = True  # The commands of 0.8.0 need this.
    view.notices.extend(notices)
    for one in notices:
        (view.notes if one.is_note else view.warnings).append(one.text)
        if kind := KINDS.get(one.name):
            view.tagged.add(kind=kind, text=one.text, member=one.member, because=one.because)
    view.warnings.extend(fault.text for fault in warned_too(view))
    view.notes.extend(fault.text for fault in left_behind(view))


def hold_name(view: StatusReply) -> FaultName:
    return FaultName.PAUSED if view.paused.untouched else FaultName.DISABLED


def hold_warning(view: StatusReply) -> list[str]:
    """Return a list with the sentence that the pool is paused or disabled, if it is."""
    return [one.text for one in view.notices if one.name in HOLDS][:1]
