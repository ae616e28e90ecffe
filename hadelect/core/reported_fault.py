"""A fault as a member reports it. `reports/faults/` judges what the fault means for the pool."""

from collections.abc import Iterable, Sequence
from itertools import zip_longest

from hadelect.core.frozen import frozen_struct


@frozen_struct
class ReportedFault:
    """A value without a text is false, and means that there is no fault."""

    name: str  # A FaultName, or a name of a later release.
    text: str
    subject: str = ""  # Distinguishes faults with the same name, such as alarms of saved copies.

    def __bool__(self) -> bool:
        return bool(self.text)


NO_FAULT = ReportedFault("", "")


def texts_of(faults: Iterable[ReportedFault]) -> list[str]:
    return [fault.text for fault in faults]


# --- For the codecs ---
#
# Messages have a list of texts, and a list of labels beside it. A label is a fault's name, followed
# by its subject.


def labels_of(faults: Iterable[ReportedFault]) -> list[str]:
    return [f"{fault.name} {fault.subject}".rstrip() for fault in faults]


def from_lists(texts: Sequence[str], labels: Sequence[str]) -> tuple[ReportedFault, ...]:
    faults = []
    for text, label in zip_longest(texts, labels[: len(texts)], fillvalue=""):
        name, _, subject = label.partition(" ")
        faults.append(ReportedFault(name, text, subject))
    return tuple(faults)
