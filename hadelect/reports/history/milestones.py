"""Turns lines of a member's history into milestones.

A milestone is a line that marks a start, an end or a failure. `hadelect monitor`, the web page and
`hadelect history --moves` work with milestones.

Times are in seconds since 1970, on this machine's clock. So each time from a member is corrected by
how far that member's clock was ahead when its history was read. No field of a line is trusted,
because the line comes from another machine.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from math import inf
from typing import Any

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import MAX_TERM, Cause, Role
from hadelect.reports.history import old_sentences
from hadelect.system.clock import seconds_of

# These limits only guard against a faulty member. Real values are smaller.
LONGEST_TEXT = 4000
LONGEST_NAME = 255
LONGEST_SILENCE_MS = 10**12


class Mark(Enum):
    """The kind of a milestone. The values are stored in monitor.json, so they must not change."""

    # These marks concern the member and its leadership. `other` is a field of Milestone.
    STARTED = "started"
    READY = "ready"  # No process of an earlier scheduler is left on the member, or on `other`.
    LEADS = "leads"
    LEFT = "left"  # The member stops leading. `other` is the rival leader that it met, if any.
    NAMED = "named"  # A leader begins to resign and names its successor (`other`).
    RESIGNS = "resigns"  # A leader begins to resign, without naming a successor.
    RIVAL = "rival"  # The member met the rival leader `other`, and goes on leading.
    FOLLOWS = "follows"  # The member follows the leader `other`.
    # The member becomes a candidate, because it has lost the leader `other`. If the event says for
    # how long that leader was silent, `Milestone.at` is when the silence began.
    LOST = "lost"
    # These marks concern what the pool has agreed on.
    PAUSED = "paused"  # The pool is paused, and the scheduler stays on `other`.
    UNPAUSED = "unpaused"  # The pool is not paused, or not any more.
    # An operator has ended a pause or a disable with --lost, because its head node is dead.
    GIVEN_UP = "given_up"
    # These marks concern the scheduler.
    RUNS = "runs"
    SERVES = "serves"  # The scheduler has answered a query such as a user would make.
    ENDED = "ended"
    STOPPED = "stopped"  # The scheduler has ended for a restart that an operator has ordered.
    JOBS_LOST = "jobs_lost"
    STUCK = "stuck"  # The scheduler cannot be killed.
    PROBE_FAILED = "probe_failed"
    PROBE_PASSED = "probe_passed"
    # These marks say for how long a scheduler ran while another member may have led.
    KILLED_IN_TIME = "killed_in_time"
    KILLED_LATE = "killed_late"  # The kill came after the end of the lease.
    OUTLIVES_LEASE = "outlives_lease"  # The lease has ended, and the kill has failed so far.
    STILL_RUNS = "still_runs"  # The scheduler runs, and the head node `other` is unreachable.
    RIVAL_WAS_PAUSED = "rival_was_paused"  # The scheduler of `other` has outlived our start.
    # These marks concern the hooks, the member's disk and its copy of the state.
    HOOK_FAILED = "hook_failed"  # `other` is the hook.
    DISK_FAILED = "disk_failed"
    DISK_WORKS = "disk_works"
    STATE_BEHIND = "state_behind"  # The member's copy of the state has a problem.
    STATE_WELL = "state_well"
    STATE_LOST = "state_lost"  # The leader's last changes may exist on no other member.


# For each kind of event that is a milestone: the mark, and the name of the event's field that
# becomes `Milestone.other`.
MARKS: dict[Kind | None, tuple[Mark, str]] = {
    Kind.RESIGNS_TO: (Mark.NAMED, "successor"),
    Kind.RESIGNS: (Mark.RESIGNS, ""),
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
    Kind.ENDED_FOR_RESTART: (Mark.STOPPED, ""),
    Kind.KILLED_IN_TIME: (Mark.KILLED_IN_TIME, ""),
    Kind.KILLED_LATE: (Mark.KILLED_LATE, ""),
    Kind.OUTLIVES_LEASE: (Mark.OUTLIVES_LEASE, ""),
    Kind.STILL_RUNS: (Mark.STILL_RUNS, "peer"),
    Kind.RIVAL_WAS_PAUSED: (Mark.RIVAL_WAS_PAUSED, "rival"),
    Kind.STOP_FAILED: (Mark.STUCK, ""),
    Kind.LEFTOVER_RUNS: (Mark.STUCK, ""),
    Kind.PEER_HAS_ENDED: (Mark.READY, "peer"),
    Kind.PROBE_FAILED: (Mark.PROBE_FAILED, ""),
    Kind.PROBE_UNKNOWN: (Mark.PROBE_FAILED, ""),
    Kind.HANGS: (Mark.PROBE_FAILED, ""),
    Kind.STUCK: (Mark.PROBE_FAILED, ""),
    Kind.SERVES: (Mark.SERVES, ""),
    Kind.IDS_VOID: (Mark.JOBS_LOST, ""),
    Kind.LOSS_UNKNOWN: (Mark.JOBS_LOST, ""),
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
    term: int  # For FOLLOWS and LOST, the term of `other`.
    text: str = ""
    cause: str = ""
    other: str = ""
    # `at` may be wrong by this many seconds, as the member's clock has changed since the last read.
    doubt: float = 0.0
    operator: str = ""
    # How many seconds before this milestone the scheduler had stopped. None for releases before
    # 0.4.0, which did not record that, and for a lost leader whose end this line does not date.
    ended_before: float | None = 0.0
    ahead: float = 0.0  # `at` was corrected for a clock that is this many seconds ahead.
    silence: float = 0.0  # For LOST, the line was written this many seconds after `at`.

    @property
    def on_own_clock(self) -> float:
        return self.at + self.ahead

    @property
    def written_at(self) -> float:
        return self.at + self.silence

    @property
    def ended_at(self) -> float:
        return self.at - (self.ended_before or 0.0)


@frozen_struct
class MemberSource:
    """The member whose history was read, and how its clock differs from this machine's clock."""

    member: str
    now: float  # On this machine's clock.
    ahead: float = 0.0  # The member's clock is this many seconds ahead of this machine's.
    doubt: float = 0.0  # `ahead` has changed by this many seconds since the last read.


def event_of(entry: Mapping[str, Any]) -> tuple[Kind | None, Mapping[str, object]]:
    """Return the kind and the fields of an entry's event. An unknown kind is returned as None."""
    event = entry.get("event")
    if not isinstance(event, dict):
        return old_sentences.event_in(entry["because"])
    return Kind.__members__.get(str(event.get("kind")).upper()), event


def milestone_of(entry: Mapping[str, Any], source: MemberSource) -> Milestone | None:
    """Convert an entry of the history into a milestone, with its time on this machine's clock.

    Return None if the entry is no milestone, or if its time is invalid.
    """
    at, (kind, fields) = seconds_of(entry["time"]), event_of(entry)
    found = _change_of_role(entry) or _mark_of(kind, fields)
    if at is None or found is None:
        return None
    mark, other = found
    reason = _text(fields.get("because")) if mark is Mark.LEADS else ""
    # A leader resigns some time after its scheduler's end. And a candidacy may have been put off.
    lacks_end = kind in {Kind.RESIGNED, Kind.LEADER_RESIGNED} and "ended_ms" not in fields
    may_be_late = kind in {Kind.LEADER_DIED, Kind.LEADER_RESIGNED} and "heard_ms" not in fields
    is_untimed = lacks_end or may_be_late or kind is Kind.LEADER_UNHEARD
    silence = _seconds(fields.get("heard_ms", fields.get("silence_ms")))  # 0.6.0 has no heard_ms.
    term = fields.get("term") if mark in {Mark.FOLLOWS, Mark.LOST} else None
    return Milestone(
        at=min(at - source.ahead, source.now) - silence,
        member=source.member,  # The member's name in the line itself is not trusted.
        kind=mark,
        term=max(0, min(term if isinstance(term, int) else entry["term"], MAX_TERM)),
        text=reason or _text(entry["because"]),
        cause=_text(entry.get("cause")),
        other=_text(fields.get(other))[:LONGEST_NAME],
        doubt=source.doubt,
        ahead=source.ahead,
        silence=silence,
        operator=_text(entry.get("operator"))[:LONGEST_NAME],
        ended_before=None if is_untimed else _seconds(fields.get("ended_ms")),
    )


def in_order(milestones: Iterable[Milestone]) -> list[Milestone]:
    """Sort the milestones by time, and drop repeated reports that a leader was lost.

    A member records such a report each time that it stands for election. Only the first report of
    each series is kept.
    """
    lost: dict[str, tuple[str, str]] = {}  # The leader that each candidate has lost, and the cause.
    found = []
    given = list(milestones)
    for record in [one for one in given if one.kind is Mark.RIVAL_WAS_PAUSED]:
        given = list(_as_before_pause(given, record))
    for one in sorted(given, key=lambda one: one.at):
        if one.kind is Mark.LOST:
            if lost.get(one.member) == (one.other, one.cause):
                continue
            lost[one.member] = one.other, one.cause
        elif one.kind in {Mark.FOLLOWS, Mark.LEADS, Mark.STARTED}:
            lost.pop(one.member, None)
        found.append(one)
    return found


def _as_before_pause(milestones: Sequence[Milestone], record: Milestone) -> Iterator[Milestone]:
    """Yield the milestones, with the true times of those that a machine wrote before its pause.

    Until then, its clock is taken to have agreed with that of the member that wrote `record`.
    """
    own = [one for one in milestones if one.member == record.member and one.at <= record.at]
    own.sort(key=lambda one: one.on_own_clock)
    lost = (one.on_own_clock for one in own if (one.kind, one.other) == (Mark.LOST, record.other))
    paused_at = max(lost, default=-inf)
    for one in milestones:
        if one.member == record.other and one.on_own_clock <= paused_at:
            # The monitor has read milestones at different times, and so with different corrections.
            place = bisect_right(own, one.on_own_clock, key=lambda one: one.on_own_clock)
            ahead = own[max(0, place - 1)].ahead
            yield replace(one, at=one.on_own_clock - ahead, ahead=ahead)
        else:
            yield one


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
    """Return the string `value` cut to LONGEST_TEXT characters, or "" if `value` is not a string.

    Characters that UTF-8 cannot encode become "?", because they could be neither stored nor sent.
    """
    text = value[:LONGEST_TEXT] if isinstance(value, str) else ""
    return text.encode(errors="replace").decode()
