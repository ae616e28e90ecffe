"""Writes and reads the warnings and notes of a status, also in the forms of earlier releases."""

from collections.abc import Iterable

from hadelect.core.fault_names import FaultName
from hadelect.pb.control_pb2 import Notice, StatusReply, TaggedWarning
from hadelect.reports.faults.copies import left_behind, warned_too

HOLDS = (FaultName.PAUSED, FaultName.DISABLED)
# Clients of 0.3.0 and 0.4.0 recognise these warnings by their kinds.
KINDS: dict[str, TaggedWarning.Kind] = {
    FaultName.PAUSED: TaggedWarning.KIND_HOLD,
    FaultName.DISABLED: TaggedWarning.KIND_HOLD,
    FaultName.NOBODY_MAY_LEAD: TaggedWarning.KIND_NOBODY_FIT,
    FaultName.NO_DIRECT_LINK: TaggedWarning.KIND_UNREACHABLE,
}
NOBODY_FIT_UP_TO_0_2 = "no leader: no member that is reachable is fit"


def warnings(name: FaultName, texts: Iterable[str], member: str = "") -> list[Notice]:
    return [Notice(name=name, text=text, member=member) for text in texts if text]


def put_notices(view: StatusReply, notices: Iterable[Notice]) -> None:
    """Replace the notices of `view`, also in the fields that earlier releases read."""
    notices = list(notices)
    for name in ("notices", "warnings", "notes", "tagged"):
        view.ClearField(name)
    view.has_notices = True
    view.notices.extend(notices)
    for one in notices:
        (view.notes if one.is_note else view.warnings).append(one.text)
        if kind := KINDS.get(one.name):
            view.tagged.add(kind=kind, text=one.text, member=one.member, because=one.because)
    view.warnings.extend(fault.text for fault in warned_too(view))
    view.notes.extend(fault.text for fault in left_behind(view))


def notices_of(view: StatusReply) -> list[Notice]:
    """Return the notices of this status. Most of those from an earlier release are `unnamed`."""
    if view.has_notices:
        return list(view.notices)
    tags = {one.text: one for one in _tags(view)}
    names = {kind: name for name, kind in KINDS.items()} | {
        TaggedWarning.KIND_HOLD: hold_name(view)
    }
    found = []
    for text in view.warnings:
        tag = tags.get(text, TaggedWarning())
        name = names.get(tag.kind, FaultName.UNNAMED)
        found.append(Notice(name=name, text=text, member=tag.member, because=tag.because))
    return found + [Notice(name=FaultName.UNNAMED, text=text, is_note=True) for text in view.notes]


def hold_name(view: StatusReply) -> FaultName:
    return FaultName.PAUSED if view.paused.untouched else FaultName.DISABLED


def hold_warning(view: StatusReply) -> list[str]:
    """Return a list with the sentence that the pool is paused or disabled, if it is."""
    return [one.text for one in notices_of(view) if one.name in HOLDS][:1]


def _tags(view: StatusReply) -> list[TaggedWarning]:
    """Return the warnings that have a kind. Release 0.2.0 sends no kinds, but fixed sentences."""
    if view.tagged or view.HasField("failures_left"):
        return list(view.tagged)
    hold, tags = view.paused, list[TaggedWarning]()
    for text in view.warnings:
        if text.startswith(NOBODY_FIT_UP_TO_0_2):
            tags.append(TaggedWarning(kind=TaggedWarning.KIND_NOBODY_FIT, text=text))
        elif hold.holder and hold.holder in text and hold.because in text:
            tags.append(TaggedWarning(kind=TaggedWarning.KIND_HOLD, text=text))
    return tags
