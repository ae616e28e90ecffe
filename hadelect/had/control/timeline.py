"""Makes /timeline.json for the web page: who led in the last day, why, and what else happened.

1. The timeline is made from the histories of all members that answer, and only while somebody asks
   for it. The histories of the other members also show when a dead member led.
2. The reply stays small, however much has happened. It has only the newest MOST leaders and the
   newest MOST changes.
"""

import asyncio
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from math import inf
from typing import Any

import grpc.aio

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.queries.peers import reaches
from hadelect.core.state import LONG_AGO, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.texts.sentences import without_operator
from hadelect.core.vocabulary import Millis, Name, Role, Rules
from hadelect.had.control.commands import CommandDeps
from hadelect.net.transport import Unresolvable, reason
from hadelect.pb.control_pb2 import HistoryRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.reports.history.history_file import (
    LONGEST_REPLY,
    Excerpt,
    HistoryBusy,
    HistoryReader,
    entry_of,
)
from hadelect.reports.history.milestones import (
    MemberSource,
    Milestone,
    event_of,
    in_order,
    milestone_of,
)
from hadelect.reports.history.private_lines import public_line
from hadelect.reports.history.runs import Answers, Leadership, leaderships, reason_for
from hadelect.reports.status.reply import leads_or_follows
from hadelect.system.clock import seconds_of, stamp_at

DAY = 86_400.0
MOST = 100  # One reply has at most this many leaders, and this many other changes.
MOST_LINES = 1000  # Only this many of the newest lines of each member's history are cached.
LONGEST_TEXT = 300

# The timeline does not list these events as changes. The list of leaders already shows each move,
# and a reload that changes nothing is no news. The page has no password, so it lists no lost job.
ROUTINE = {
    *(Kind.RESIGNS, Kind.RESIGNS_TO, Kind.STATE_HANDED_OVER),
    *(Kind.START_WAITS, Kind.STATE_READY, Kind.RUNS, Kind.RUNS_EXTERNALLY, Kind.SERVES),
    *(Kind.RELOADED_UNCHANGED, Kind.JOB_LOST, Kind.JOB_HARMED, Kind.LOSS_SURVEYED),
    Kind.STILL_RUNS,
}
# The timeline lists these events even if their member is not the leader.
ALARMING = {Kind.KILLED_LATE, Kind.OUTLIVES_LEASE, Kind.RIVAL_WAS_PAUSED}

type Entry = Mapping[str, Any]


@frozen_struct
class ReadHistory:
    """The cached newest lines of one member's history."""

    lines: tuple[str, ...] = ()
    cursor: str = ""  # Where the next read goes on.
    ahead: float = 0.0  # The member's clock is this many seconds ahead of ours.
    trouble: str = ""  # Why the last read has failed, or "".


@frozen_struct
class SilentPeer:
    member: str
    # The time of its last message, in seconds since 1970. If none has arrived, the time at which
    # this member started.
    since: float
    was_leading: bool  # In its last message, the peer said that it leads.


def silent_peers(rules: Rules, state: State, now: Millis, wall_clock: float) -> list[SilentPeer]:
    """Return the peers that we do not reach. `wall_clock` is `now` in seconds since 1970."""
    found = []
    for peer in state.peers:
        if not reaches(rules, peer, now):
            last = state.started_at if peer.heard_at == LONG_AGO else peer.heard_at
            was_leading = peer.peer_state is not None and peer.peer_state.role is Role.LEADER
            found.append(SilentPeer(peer.name, wall_clock - (now - last) / 1000, was_leading))
    return found


def timeline_dict(
    known: Mapping[Name, ReadHistory],
    leader: str | None,
    now: float,
    silent: Sequence[SilentPeer] = (),
) -> dict[str, Any]:
    """Return /timeline.json for the day before `now`. An unknown value in it is None."""
    entries = sorted(_of_the_day(known, now), key=lambda one: one[0])
    found = (milestone_of(entry, source) for _, entry, source in entries)
    answered = frozenset(name for name, one in known.items() if not one.trouble)
    # Only a candidate writes into its history that it has lost its leader. A witness or a drained
    # head node does not, so a dead leader's leadership is taken to end with its last message.
    last_seen = {peer.member: peer.since for peer in silent if peer.member != leader}
    every = leaderships(in_order(filter(None, found)), Answers(now, answered, {}, last_seen))
    spans = [one for one in every if one.is_known]
    if not (spans or leader):  # The last leader may have been elected before this day.
        led = (peer for peer in silent if peer.was_leading and peer.since > now - DAY)
        spans = [Leadership(peer.member, -inf, end=peer.since) for peer in led]
    if leader and not any(span.member == leader and span.end >= now for span in spans):
        since = max((span.end for span in spans if span.end < now), default=-inf)
        spans.append(Leadership(leader, since, end=now))  # No history shows its beginning.
    changes = [one for one in entries if _is_shown(one[1])]
    return {
        "from": stamp_at(now - DAY),
        "until": stamp_at(now),
        "leaders": [
            _leader_dict(span, before, leads=span.member == leader and span.end >= now)
            for before, span in pairwise([None, *spans])
            if span is not None
        ][-MOST:],
        "changes": [
            {"time": stamp_at(at), "member": source.member, "kind": _kind_of(entry)}
            | _reason_dict(entry["because"], str(entry.get("operator") or ""))
            for at, entry, source in changes[-MOST:]
        ],
        "missing": [
            {"member": name, "because": one.trouble} for name, one in known.items() if one.trouble
        ],
    }


def milestones_of_the_day(known: Mapping[Name, ReadHistory], now: float) -> list[Milestone]:
    found = (milestone_of(entry, source) for _, entry, source in _of_the_day(known, now))
    return in_order(filter(None, found))


def _of_the_day(
    known: Mapping[Name, ReadHistory], now: float
) -> Iterator[tuple[float, Entry, MemberSource]]:
    """Yield (time, entry, source) for each entry of the last day in the members' histories.

    The time is in seconds since 1970, corrected to this machine's clock.
    """
    for name, one in known.items():
        source = MemberSource(name, now, one.ahead)
        for entry in filter(None, map(entry_of, one.lines)):
            at = seconds_of(entry["time"])
            if at is not None and at - one.ahead >= now - DAY:
                yield at - one.ahead, entry, source


def _is_shown(entry: Entry) -> bool:
    """Return whether the timeline lists this entry of a history among its changes."""
    kind, _ = event_of(entry)
    is_notable = entry.get("operator") or entry["role"] == Role.LEADER.value or kind in ALARMING
    return entry.get("was") is None and bool(is_notable) and kind not in ROUTINE


def _kind_of(entry: Entry) -> str | None:
    """Return the kind of this entry's event, such as "drained", or None if it is not known."""
    kind, _ = event_of(entry)
    return kind.name.lower() if kind else None


def _leader_dict(span: Leadership, before: Leadership | None, *, leads: bool) -> dict[str, Any]:
    why = reason_for(span, before)
    until = span.end if span.is_end_known or span.limit == inf else span.limit
    return {
        "member": span.member,
        "since": stamp_at(span.begin) if span.begin > -inf else None,
        "until": None if leads else stamp_at(until),
        "until_is_exact": leads or span.is_end_known,
        "cause": (span.elected.cause or None) if span.elected else None,
        **(_reason_dict(why.text, why.operator) if why else _reason_dict("", "")),
    }


def _reason_dict(because: str, operator: str) -> dict[str, str | None]:
    return {
        "because": without_operator(because, operator)[:LONGEST_TEXT] or None,
        "operator": operator[:LONGEST_TEXT] or None,
    }


# --- Reading the histories ---
#
# 1. A member is asked only for what is new, at most every FRESH_SECONDS, however many clients ask.
# 2. A member that does not answer within ANSWER_SECONDS is shown with its cached lines.

FRESH_SECONDS = 2.0
ANSWER_SECONDS = 1.5


class PoolHistory:
    """Caches the histories of all members, for the timeline and for the search for splits."""

    def __init__(self, deps: CommandDeps, archive: HistoryReader) -> None:
        self._deps = deps
        self._archive = archive
        self._known: Mapping[Name, ReadHistory] = {}
        self._reading: asyncio.Task[Mapping[Name, ReadHistory]] | None = None
        self._read_at = float("-inf")
        self._loop = asyncio.get_running_loop()
        self._turn = threading.Lock()  # The timeline is made once, however many clients ask.
        self._made: dict[str, Any] = {}
        self._made_of: Mapping[Name, ReadHistory] | None = None
        self._leader: str | None = None

    def timeline(self) -> dict[str, Any]:
        """Read what is new in the histories, and return the document /timeline.json.

        Any thread may call this, except that of the event loop. It waits up to ANSWER_SECONDS for
        the members, and twice as long if the event loop hangs.
        """
        reading = asyncio.run_coroutine_threadsafe(self._refresh(), self._loop)
        try:
            reading.result(2 * ANSWER_SECONDS)
        except TimeoutError:  # The event loop hangs, so the cached lines are shown.
            reading.cancel()
        driver, known = self._deps.driver, self._known
        state = driver.state
        leader = state.leader if leads_or_follows(state, driver.now) else None
        with self._turn:
            if self._made_of is not known or self._leader != leader:
                self._made_of, self._leader = known, leader
                now = time.time()
                silent = silent_peers(driver.rules, state, driver.now, now)
                self._made = timeline_dict(known, leader, now, silent)
            return self._made

    async def _refresh(self) -> None:
        if self._reading is None or self._reading.done():
            if self._loop.time() - self._read_at < FRESH_SECONDS:
                return
            self._reading = self._loop.create_task(self.read())
        await asyncio.shield(self._reading)

    async def read(self) -> Mapping[Name, ReadHistory]:
        """Read what is new, and return the histories. This takes ANSWER_SECONDS at most."""
        names = self._deps.driver.rules.voters
        found = await asyncio.gather(*map(self._read_one, names))
        self._known = dict(zip(names, found, strict=True))
        self._read_at = self._loop.time()
        return self._known

    async def _read_one(self, name: Name) -> ReadHistory:
        known = replace(self._known.get(name, ReadHistory()), trouble="")
        since = stamp_at(time.time() - DAY)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                more = True
                while more:
                    piece, ahead = await self._piece(name, known.cursor, since)
                    lines = (*known.lines, *piece.lines)[-MOST_LINES:]
                    known = ReadHistory(lines, piece.cursor, ahead)
                    more = piece.more
        except TimeoutError:
            return replace(known, trouble="no answer in time")
        except (HistoryBusy, OSError, Unresolvable, grpc.aio.AioRpcError) as error:
            return replace(known, trouble=reason(error))
        return known

    async def _piece(self, name: Name, cursor: str, since: str) -> tuple[Excerpt, float]:
        """Read the next lines of the history of the member `name`.

        Return them, and by how many seconds that member's clock is ahead of this machine's.
        Raises Unresolvable if that member is not reachable.
        """
        deps, rules = self._deps, self._deps.driver.rules
        if name == rules.me:
            return await self._archive.read(cursor, since), 0.0
        if not reaches(rules, deps.driver.state.peer(name), deps.driver.now):
            raise Unresolvable("that member is not reachable")
        async with await deps.channel(name, ANSWER_SECONDS, longest=LONGEST_REPLY) as channel:
            sent = time.time()
            reply = await ControlStub(channel).History(HistoryRequest(cursor=cursor, since=since))
            took = time.time() - sent
        ahead = reply.wall_clock - sent - took / 2
        lines = tuple(map(public_line, reply.lines))  # Another member gives us the whole lines.
        return Excerpt(lines, reply.cursor, reply.more), ahead if abs(ahead) > took else 0.0
