"""Makes one entry for each change of the leader, for `hadelect history --moves`.

A split brain has two entries: that of the second leader, and one for the end of the split.
"""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Any

from hadelect.core.texts.sentences import without_operator
from hadelect.core.vocabulary import Cause
from hadelect.reports.history.gaps import Gap, gaps
from hadelect.reports.history.milestones import Milestone
from hadelect.reports.history.runs import Answers, Leadership, leaderships, reason_for
from hadelect.reports.history.splits import Split, splits
from hadelect.system.clock import stamp_at

type Move = dict[str, Any]


def moves_in(ordered: Sequence[Milestone], answers: Answers) -> Iterator[Move]:
    """Yield the entries, with the keys of the JSON output. An unknown value is None.

    `ordered` must be in the order of time.
    """
    led = leaderships(ordered, answers)
    found = splits(led, answers)
    worst_last = sorted(found, key=lambda split: (split.lasts, split.is_certain))
    split_of = {split.leaderships[1]: split for split in worst_last}
    gap_before = {gap.next: gap for gap in gaps(led, answers.now) if not gap.last.failed_start}
    entries, before = [], None
    for one in (one for one in led if one.is_known):
        if one.begin > -inf:
            first = next((run for run in one.runs if run.has_run and not run.failed_start), None)
            gap = gap_before.get(first) if first and one.elected else None
            if gap and gap.last.begin > one.begin:  # A rival ran after this election.
                gap = None
            entries.append((one.begin, _new_leader(one, before, gap, split_of.get(one))))
        before = before if before and before.end > one.end else one
    ended = sorted((one for one in found if not one.lasts), key=lambda one: one.remaining.end)
    entries += [(split.end, _end_of_split(split)) for split in ended]
    for at, entry in sorted(entries, key=lambda entry: entry[0]):
        yield {"time": stamp_at(at)} | entry


def _new_leader(
    led: Leadership, before: Leadership | None, gap: Gap | None, split: Split | None
) -> Move:
    return {
        "from": before.member if before else None,
        "to": led.member,
        "term": led.term,
        "cause": led.elected.cause if led.elected else None,
        **_reason(reason_for(led, before)),
        **(_of_split(split) if split else _of_gap(gap)),
    }


def _end_of_split(split: Split) -> Move:
    stopped, remaining = split.stopped, split.remaining
    if stopped.end > remaining.end >= split.end:  # Only its scheduler has stopped, for a restart.
        stopped, remaining = remaining, stopped
    return {
        "from": stopped.member,
        "to": remaining.member,
        "term": (remaining.term or None) if remaining.end >= split.end else None,
        "cause": Cause.SPLIT_BRAIN.value,
        **_reason(split.ended_by if stopped is split.stopped else stopped.left),
        **_of_split(split),
    }


def _reason(why: Milestone | None) -> Move:
    return {
        "because": without_operator(why.text, why.operator) if why else None,
        "operator": (why.operator or None) if why else None,
    }


def _of_gap(gap: Gap | None) -> Move:
    most = gap.most if gap else None
    served_at = gap.next.served_at if gap and gap.next and most is not None else None
    return {
        "gap_seconds": _rounded(most),
        "gap_least_seconds": _rounded(gap.least if gap else 0.0),
        "gap_is_exact": gap is not None and gap.is_exact,
        "unserved_seconds": _rounded(served_at - gap.begin if gap and served_at else None),
        "split": None,
    }


def _of_split(split: Split) -> Move:
    return _of_gap(None) | {
        "gap_seconds": 0.0,
        "gap_is_exact": split.is_certain,
        "split": {
            "members": split.members,
            "seconds": _rounded(split.seconds),
            "lasts": split.lasts,
            "is_certain": split.is_certain,
        },
    }


def _rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 3)
