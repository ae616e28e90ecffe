"""The lines of a history that `monitor`, the page and `history --moves` reason about.

Times are seconds since 1970 by this machine's clock: a member's clock is corrected by what it was
ahead when its history was read. A line comes from another machine, so no field is trusted.
"""

from collections.abc import Mapping
from enum import Enum
from typing import Any

from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import MAX_TERM, Cause, Role
from hadelect.runtime.clock import seconds_of
from hadelect.runtime.telemetry import old_sentences

LONGEST_TEXT = 4000  # Only against a faulty member: a reason with a program's output is shorter.
LONGEST_NAME = 255
LONGEST_SILENCE_MS = 10**12


class Mark(Enum):
    """What a milestone means. monitor.json stores these values."""

    # The member and its leadership.
    STARTED = "started"
    READY = "ready"  # Nothing of an earlier run is left.
    LEADS = "leads"
    LEFT = "left"  # It leads no more. `other`: the leader that it met.
    NAMED = "named"  # A leader begins to resign and names its successor (`other`).
    RIVAL = "rival"  # It met the leader `other`, and stays.
    FOLLOWS = "follows"  # It hears the leader `other`.
    LOST = "lost"  # It stands for election: the leader `other` was there until then.
    # What the pool agreed on.
    PAUSED = "paused"  # `other` keeps the scheduler.
    UNPAUSED = "unpaused"  # The pool is not paused, or not any more.
    GIVEN_UP = "given_up"  # An operator ended the wait for a dead holder, with --lost.
    # The scheduler.
    RUNS = "runs"
    SERVES = "serves"  # It has answered as it answers a user.
    ENDED = "ended"
    JOBS_LOST = "jobs_lost"
    STUCK = "stuck"  # It cannot be killed.
    PROBE_FAILED = "probe_failed"
    PROBE_PASSED = "probe_passed"
    # What stands beside it.
    HOOK_FAILED = "hook_failed"  # `other` is the hook.
    DISK_FAILED = "disk_failed"
    DISK_WORKS = "disk_works"
    STATE_BEHIND = "state_behind"  # Its copy of the replicated state.
    STATE_WELL = "state_well"
    STATE_LOST = "state_lost"  # The last changes may be nowhere else.


# For each kind of event that is a milestone: its mark, and the field that gives `other`.
MARKS: dict[Kind | None, tuple[Mark, str]] = {
    Kind.RESIGNS_TO: (Mark.NAMED, "successor"),
    Kind.STAYS: (Mark.RIVAL, "rival"),
    Kind.FOLLOWS: (Mark.FOLLOWS, "leader"),
    Kind.STILL_LEADS: (Mark.FOLLOWS, "leader"),
    Kind.LEADER_SILENT: (Mark.LOST, "leader"),
    Kind.LEADER_UNHEARD: (Mark.LOST, "leader"),
    Kind.LEADER_RESIGNED: (Mark.LOST, "leader"),
    Kind.LEADER_DIED: (Mark.LOST, "leader"),
    Kind.CONFIG_AGREED: (Mark.UNPAUSED, ""),
    Kind.CONFIG_LEARNED: (Mark.UNPAUSED, ""),
    Kind.CONFIG_FORCED: (Mark.UNPAUSED, ""),
    Kind.PAUSE_RAN_OUT: (Mark.UNPAUSED, ""),
    Kind.HOLD_GIVEN_UP: (Mark.GIVEN_UP, ""),
    Kind.RUNS: (Mark.RUNS, ""),
    Kind.RUNS_EXTERNALLY: (Mark.RUNS, ""),
    Kind.ENDED: (Mark.ENDED, ""),
    Kind.STOP_FAILED: (Mark.STUCK, ""),
    Kind.LEFTOVER_RUNS: (Mark.STUCK, ""),
    Kind.PROBE_FAILED: (Mark.PROBE_FAILED, ""),
    Kind.PROBE_UNKNOWN: (Mark.PROBE_FAILED, ""),
    Kind.HANGS: (Mark.PROBE_FAILED, ""),
    Kind.STUCK: (Mark.PROBE_FAILED, ""),
    Kind.SERVES: (Mark.SERVES, ""),
    Kind.IDS_VOID: (Mark.JOBS_LOST, ""),
    Kind.PROBE_PASSED: (Mark.PROBE_PASSED, ""),
    Kind.HOOK_FAILED: (Mark.HOOK_FAILED, "hook"),
    Kind.FENCE_FAILED: (Mark.HOOK_FAILED, "hook"),
    Kind.DISK_FAILED: (Mark.DISK_FAILED, ""),
    Kind.DISK_WORKS: (Mark.DISK_WORKS, ""),
    Kind.COPY_WELL: (Mark.STATE_WELL, ""),
    Kind.COPY_UNWELL: (Mark.STATE_BEHIND, ""),
    Kind.STATE_NOT_READY: (Mark.STATE_BEHIND, ""),
    Kind.STATE_NOT_HANDED_OVER: (Mark.STATE_LOST, ""),
}


@frozen_struct
class Milestone:
    at: float
    member: str
    kind: Mark
    term: int
    text: str = ""
    cause: str = ""
    other: str = ""
    doubt: float = 0.0  # Seconds by which `at` may be wrong: its clock was corrected meanwhile.
    operator: str = ""
    # A leader's scheduler had ended this many seconds before it left. Releases before 0.4.0 did not
    # write that down, which gives None.
    ended_before: float | None = 0.0


@frozen_struct
class Source:
    """The member whose history was read, and its clock."""

    member: str
    now: float  # This machine's clock.
    ahead: float = 0.0  # Seconds.
    doubt: float = 0.0  # By how much `ahead` has changed since the last run.


def event_of(entry: Mapping[str, Any]) -> tuple[Kind | None, Mapping[str, object]]:
    """The kind and the fields of a line that `history.entry_of` has checked.

    No kind: this release does not know it.
    """
    event = entry.get("event")
    if not isinstance(event, dict):
        return old_sentences.event_in(entry["because"])
    return Kind.__members__.get(str(event.get("kind")).upper()), event


def milestone_of(entry: Mapping[str, Any], source: Source) -> Milestone | None:
    at, (kind, fields) = seconds_of(entry["time"]), event_of(entry)
    found = _change_of_role(entry) or _mark_of(kind, fields)
    if at is None or found is None:
        return None
    mark, other = found
    reason = _text(fields.get("because")) if mark is Mark.LEADS else ""
    is_older = kind is Kind.RESIGNED and "ended_ms" not in fields
    return Milestone(
        at=min(at - source.ahead, source.now) - _seconds(fields.get("silence_ms")),
        member=source.member,  # What a line claims does not count.
        kind=mark,
        term=max(0, min(entry["term"], MAX_TERM)),
        text=reason or _text(entry["because"]),
        cause=_text(entry.get("cause")),
        other=_text(fields.get(other))[:LONGEST_NAME],
        doubt=source.doubt,
        operator=_text(entry.get("operator"))[:LONGEST_NAME],
        ended_before=None if is_older else _seconds(fields.get("ended_ms")),
    )


def _change_of_role(entry: Mapping[str, Any]) -> tuple[Mark, str] | None:
    role, was = entry["role"], entry.get("was")
    if role == Role.PRE.value and entry.get("cause") == Cause.BOOT.value:
        return Mark.STARTED, ""
    if was == Role.PRE.value:
        return Mark.READY, ""
    if was == Role.LEADER.value != role:
        return Mark.LEFT, "rival"
    if role == Role.LEADER.value and was not in (None, role):
        return Mark.LEADS, ""
    return None


def _mark_of(kind: Kind | None, fields: Mapping[str, object]) -> tuple[Mark, str] | None:
    return (Mark.PAUSED, "paused_on") if fields.get("paused_on") else MARKS.get(kind)


def _seconds(length_ms: object) -> float:
    return max(0, min(length_ms, LONGEST_SILENCE_MS)) / 1000 if isinstance(length_ms, int) else 0.0


def _text(value: object) -> str:
    """Half of a character could be neither stored nor sent."""
    text = value[:LONGEST_TEXT] if isinstance(value, str) else ""
    return text.encode(errors="replace").decode()
