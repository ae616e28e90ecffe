"""One run of `hadelect monitor`: it reads the histories, and announces each new failure.

A member that does not answer delays nothing. When it answers again, its history is read on from the
same position.
"""

import asyncio
import socket
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain

from hadelect.admin.client.calls import ask_all
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.histories import HistoryUnreadable, RemoteHistory
from hadelect.admin.monitor import memory as remembering
from hadelect.admin.monitor.announcing import Announcement, NotSent, announce
from hadelect.admin.monitor.failures import (
    CLOCKS_APART,
    Limits,
    PoolFailure,
    Present,
    What,
    find,
    may_be_true,
    silent_head_nodes,
)
from hadelect.admin.monitor.memory import DAY, Known, Memory, Reading
from hadelect.config.model import MonitorSpec, PoolView
from hadelect.core.frozen import replace
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb.control_pb2 import HistoryReply, MemberStatus
from hadelect.reports.faults.finder import faults_of
from hadelect.reports.faults.notices import hold_warning
from hadelect.reports.faults.rows import RUNNING, STOPPED
from hadelect.reports.history.history_file import Excerpt, entry_of
from hadelect.reports.history.milestones import MemberSource, Milestone, milestone_of
from hadelect.reports.history.runs import LOOK_BACK
from hadelect.reports.status.merge import Answers, merge_answers
from hadelect.system.clock import seconds_of, stamp_at, stamp_of
from hadelect.system.formats import NewerFormatError

MOST_AT_ONCE = 100  # One announcement has at most this many failures. The next run sends the rest.
MOST_JUDGED = 10_000  # Only this many of the newest events are judged, which takes about a second.
# If a member's clock was corrected by at least this many seconds since the last run, the times of
# its new events may be wrong by as much as that correction.
NOTABLE_DOUBT = 1.0
# One history is read for at most this long, so that a faulty member cannot block the cron job.
READ_SECONDS = 60.0
HOUR = 3600.0


@dataclass(frozen=True, slots=True)
class MonitorResult:
    """The result of one run. Its fields, except `lines`, are the keys of the JSON output."""

    status: str
    summary: str
    since: str
    failures: tuple[dict[str, object], ...] = ()
    # The members whose history could not be read, each with the reason.
    unread: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    problems: tuple[str, ...] = ()  # Errors of this run itself, not of the pool.
    lines: tuple[str, ...] = ()


def send_test(pool: PoolView, spec: MonitorSpec) -> MonitorResult:
    text = f"this is a test of `{HADELECT} monitor` on {socket.gethostname()}"
    try:
        announce(spec, Announcement(pool.pool, "ok", text, (text,)))
    except NotSent as error:
        raise Failure(str(error), Exit.REFUSED) from error
    way = spec.command[0] if spec.command else f"{spec.sendmail}, to {spec.mail_to}"
    return MonitorResult("ok", f"a test was sent by {way}", "")


def look_back(pool: PoolView, spec: MonitorSpec, since: float) -> MonitorResult:
    """Return a report of all failures since this time, without announcing or storing anything."""
    outcome = asyncio.run(_read_and_judge(pool, spec, Memory(since)))
    return _report(since, outcome.memory.known, outcome, ())


def announce_new_failures(pool: PoolView, spec: MonitorSpec) -> MonitorResult:
    """Lock the file HAD_MONITOR_STATE, and announce the failures since the last run.

    Raises Failure if another run has the lock, or if that file cannot be used.
    """
    try:
        with remembering.locked(spec.state):
            return _run_alone(pool, spec)
    except (remembering.Busy, NewerFormatError) as error:
        raise Failure(str(error), Exit.TEMPORARY) from error
    except OSError as error:
        text = f"{error.filename or spec.state}: {error.strerror}; HAD_MONITOR_STATE names the file"
        raise Failure(text, Exit.REFUSED) from error


def _run_alone(pool: PoolView, spec: MonitorSpec) -> MonitorResult:
    """Announce the new failures, and store them. The caller must have locked HAD_MONITOR_STATE."""
    problems = []
    now = time.time()
    before = Memory(now - DAY)  # The first run looks back for only one day.
    try:
        before = remembering.in_order(remembering.load(spec.state) or before, now)
    except remembering.Damaged as error:
        problems.append(str(error))
    outcome = asyncio.run(_read_and_judge(pool, spec, before))
    memory = outcome.memory
    shown = [known for known in memory.known if known.news or known.failure.end is None]
    news = [known for known in shown if known.news][:MOST_AT_ONCE]
    try:
        if news:
            announce(spec, _announcement(pool, news, outcome.present))
            memory = replace(memory, known=remembering.mark_announced(memory.known, news))
    except NotSent as error:
        problems.append(f"the report was not sent, so the next run tries again: {error}")
    listed = [entry.name for entry in pool.voters]
    try:
        remembering.save(spec.state, remembering.pruned(memory, listed, outcome.present.now))
    except OSError as error:
        why = f"{spec.state} cannot be written: {error.strerror}"
        problems.append(f"{why}; the next run reports the same failures again")
    return _report(before.looked_at or before.since, shown, outcome, problems)


# --- What the members say ---


class Reader(RemoteHistory):
    """Fetches the lines that one member has added to its history since the last run.

    It stops after READ_SECONDS, and leaves the rest to the next run.
    """

    def __init__(self, pool: PoolView, name: str, memory: Memory) -> None:
        self.last = memory.members.get(name, Reading())
        super().__init__(pool, name, self.last.cursor)
        self._until = time.monotonic() + READ_SECONDS

    async def piece(self, cursor: str, since: str) -> Excerpt | HistoryReply:
        if time.monotonic() >= self._until:
            raise HistoryUnreadable("it is too long for one run")
        return await super().piece(cursor, since)

    def events(self, lines: list[str], now: float) -> Iterator[Milestone]:
        """Yield the milestones in these lines, with times on this machine's clock.

        Milestones that an earlier run must have read already are skipped.
        """
        ahead = self.ahead or 0.0
        doubt = abs(ahead - self.last.ahead) if self.last.ahead is not None else 0.0
        source = MemberSource(self.name, now, ahead, doubt if doubt >= NOTABLE_DOUBT else 0.0)
        for entry in map(entry_of, lines):
            event = milestone_of(entry, source) if entry else None
            # Old events come back if somebody restores the history file from a backup.
            if event is not None and event.at >= self.last.read_until - HOUR - doubt:
                yield event

    def reading(self, present: Present) -> Reading:
        """Return what the next run needs to know about this member."""
        whole = self.was_read and not self.trouble
        return Reading(
            cursor=self.cursor,
            last_seen=present.last_seen.get(self.name, present.now),
            read_until=present.now if whole else self.last.read_until,
            ahead=self.last.ahead if self.ahead is None else self.ahead,
        )


@dataclass(frozen=True, slots=True)
class Outcome:
    memory: Memory  # The new content of the file HAD_MONITOR_STATE.
    present: Present
    notes: tuple[str, ...]  # Warnings, for example about damaged lines of a history.


async def _read_and_judge(pool: PoolView, spec: MonitorSpec, memory: Memory) -> Outcome:
    """Read the members' new lines and status, and add the failures to a copy of `memory`."""
    readers = [Reader(pool, entry.name, memory) for entry in pool.voters]
    since = stamp_at(max(0.0, memory.since - LOOK_BACK))
    histories, answers = await asyncio.gather(
        asyncio.gather(*(one.new_lines("" if one.cursor else since) for one in readers)),
        ask_all(pool),
    )
    witnesses = frozenset(entry.name for entry in pool.voters if entry not in pool.members)
    present = replace(_present(answers, readers, time.time()), witnesses=witnesses)
    fresh = (one.events(new, present.now) for one, new in zip(readers, histories, strict=True))
    events = sorted(chain(memory.events, *fresh), key=lambda event: event.at)[-MOST_JUDGED:]
    memory = replace(
        memory,
        members={one.name: one.reading(present) for one in readers},
        events=tuple(events),
        known=_judged(events, present, spec, memory),
        looked_at=present.now,
    )
    lines = [text for one in readers for text in one.new_warnings() if text != one.trouble]
    # The warning about a pause becomes a note, because cron would mail stderr at every run.
    lines += hold_warning(merge_answers(answers))
    return Outcome(memory, present, tuple(lines))


def _judged(
    events: Sequence[Milestone], present: Present, spec: MonitorSpec, memory: Memory
) -> tuple[Known, ...]:
    silent = [one for one in memory.known if one.failure.what is What.NO_ANSWER]
    if not present.answered:  # Nothing new is known about the other failures, so they stay.
        others = tuple(one for one in memory.known if one not in silent)
        why = "; ".join(f"{name}: {text}" for name, text in present.missing.items())
        begin = max(present.last_seen.values(), default=present.now)
        found = PoolFailure(What.NO_ANSWER, f"no member answers this machine: {why}", begin)
        return others + remembering.compare(silent, [found], present.now)
    apart = any(k.failure.what is What.CLOCKS and k.failure.end is None for k in memory.known)
    clocks = CLOCKS_APART / 2 if apart else CLOCKS_APART
    limits = Limits(spec.bound, spec.missing, clocks)
    failures = find(events, present, limits)
    recent = [one for one in failures if remembering.is_recent(one, memory.since)]
    read_until = {name: one.read_until for name, one in memory.members.items()}
    # The milestones before `since` are pruned.
    settled = max(min(read_until.values(), default=0.0), memory.since + HOUR)
    confirms = partial(may_be_true, events, read_until, present, limits)
    kept: tuple[Known, ...] = ()
    splits = tuple(one for one in memory.known if one.failure.what is What.TWO_SCHEDULERS)
    # A side that has fallen silent may be switched off, but it may also just be cut off.
    if any(one.failure.end is None for one in splits) and silent_head_nodes(present, limits):
        kept, recent = splits, [one for one in recent if one.what is not What.TWO_SCHEDULERS]
    known = [one for one in memory.known if one not in kept]
    return kept + remembering.compare(known, recent, present.now, settled, confirms)


def _present(answers: Answers, readers: list[Reader], now: float) -> Present:
    view = merge_answers(answers)
    rows = {row.member: row for row in view.members}
    reached = {name: row for name, row in rows.items() if row.reachable}
    answered = {one.name for one in readers if one.was_read}
    answered |= {reply.answered_by for reply in answers.replies}
    silent = {one.member: one.why for one in answers.missing}
    ahead = {one.name: one.ahead for one in readers if one.ahead is not None}
    return Present(
        now=now,
        answered=frozenset(answered),
        running={
            name: _time(row.controllee.since, ahead.get(name, 0.0), now)
            for name, row in reached.items()
            if row.controllee.state == RUNNING
        },
        last_seen={
            one.name: _last_seen(one, rows.get(one.name, MemberStatus()), now)
            for one in readers
            if one.name not in answered
        },
        missing={
            one.name: silent.get(one.name) or one.trouble.removeprefix(f"{one.name}: ")
            for one in readers
            if one.trouble
        },
        ahead=ahead,
        idle=frozenset(name for name, row in reached.items() if row.controllee.state == STOPPED),
        paused_since=min(view.paused.since, now) if view.HasField("paused") else None,
        paused=view.paused.because,
        faults=tuple(faults_of(view)),
        shares_state=view.shares_state,
    )


def _last_seen(reader: Reader, row: MemberStatus, now: float) -> float:
    """Return when the member was last known to be up (seconds since 1970), or `now` if never."""
    if row.reachable:
        return now
    heard = now - row.last_heard_seconds if row.last_heard_seconds else 0.0
    return min(max(reader.last.last_seen, heard) or now, now)


def _time(text: str, ahead: float, now: float) -> float:
    at = seconds_of(text)
    return now if at is None else min(at - ahead, now)


# --- In words ---


def _report(
    since: float, shown: Iterable[Known], outcome: Outcome, problems: Iterable[str]
) -> MonitorResult:
    ordered, present = _worst_first(shown), outcome.present
    worst = _severity(ordered[0]) if ordered else ""
    status = worst if worst in {"critical", "warning"} else "warning" if present.missing else "ok"
    begin = stamp_at(since)
    summary = f"nothing failed since {begin}"
    if ordered:
        summary = ("over: " if worst == "over" else "") + _summary(ordered)
    elif present.missing:
        unread = f"{len(present.missing)} of the histories cannot be read"
        summary = f"{unread}; the others show no failure to report since {begin}"
    problems = tuple(problems)
    if problems:
        status, summary = "unknown", f"{problems[0]}; {summary}"
    return MonitorResult(
        status=status,
        summary=summary,
        since=begin,
        failures=tuple(_as_json(one) for one in ordered),
        unread=present.missing,
        notes=outcome.notes,
        problems=problems,
        lines=(
            *map(_line, ordered),
            *_unread(present),
            *(f"note: {text}" for text in outcome.notes),
        ),
    )


def _announcement(pool: PoolView, news: Iterable[Known], present: Present) -> Announcement:
    ordered = _worst_first(news)
    word = _severity(ordered[0])
    begin = min(one.failure.begin for one in ordered)
    lines = (
        *map(_line, ordered),
        *_unread(present),
        "",
        "Times are UTC. All changes of that time:",
        f"  {HADELECT} history --pool --since {_clock(begin - 60)}",
        f"Sent by `{HADELECT} monitor` on {socket.gethostname()}.",
    )
    status = "ok" if word == "over" else word
    return Announcement(pool.pool, status, f"{word}: {_summary(ordered)}", lines)


def _severity(one: Known) -> str:
    """Return "critical" or "warning", or "over" if an announced failure has ended."""
    if one.told and one.failure.end is not None:
        return "over"
    return "critical" if one.failure.critical else "warning"


def _worst_first(shown: Iterable[Known]) -> list[Known]:
    return sorted(
        shown,
        key=lambda one: (_severity(one) == "over", not one.failure.critical, one.failure.begin),
    )


def _summary(ordered: list[Known]) -> str:
    more = f" (and {len(ordered) - 1} more)" if len(ordered) > 1 else ""
    return f"{ordered[0].failure.text}{more}"


def _line(one: Known) -> str:
    begin, end = one.failure.begin, one.failure.end
    when = f"since {_clock(begin)}"
    if end is not None:
        when = _clock(begin) + (f" to {_clock(end)}" if end - begin >= 1 else "")
    return f"{_severity(one)}: {when}: {one.failure.text}"


def _unread(present: Present) -> list[str]:
    return [
        f"not read: the history of {name}: {why}; the next run tries to read the rest"
        for name, why in present.missing.items()
    ]


def _clock(at: float) -> str:
    return stamp_of(int(max(at, 0)))


def _as_json(one: Known) -> dict[str, object]:
    failure = one.failure
    return {
        "what": failure.what.value,
        "critical": failure.critical,
        "subject": failure.subject,
        "begin": _clock(failure.begin),
        "end": None if failure.end is None else _clock(failure.end),
        "new": not one.told,
        "text": failure.text,
    }
