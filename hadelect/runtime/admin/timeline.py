"""The last day of the pool, for the web page: who led, why that changed, what else happened.

Law 1: it is read from the histories of all members that answer, and only while somebody asks. A
       member that died can still be judged by what the others wrote.
Law 2: the reply is small, however much happened: the newest MOST lines of each kind.
"""

import asyncio
import re
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any

import grpc.aio

from hadelect.core.frozen import dataclass, replace
from hadelect.core.queries import reaches
from hadelect.core.vocabulary import Cause, Name, Role
from hadelect.pb.control_pb2 import HistoryRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.runtime.admin.control import CommandDeps
from hadelect.runtime.admin.status import leads_or_follows
from hadelect.runtime.clock import seconds_of, stamp_at
from hadelect.runtime.net.transport import Unresolvable, reason
from hadelect.runtime.telemetry.history import Busy, Excerpt, HistoryReader, entry_of

DAY = 86_400.0
MOST = 100  # Leaders, and other changes, in one reply.
MOST_LINES = 1000  # Of one member.
LONGEST_TEXT = 300

# --- What the histories say ---
#
# Law: pure functions. The keys of a line decide; its text is read only where no key has the answer.

LOST = frozenset(c.value for c in (Cause.SILENCE, Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER))
GIVEN_UP = frozenset((Cause.RESIGN.value, Cause.HANDOVER.value))
FOLLOWS = re.compile(r"(\S+) leads (?:term |\(term )\d+")
SILENT = re.compile(r"no Alive from \S+ for (\d+\.\d) s")
ROUTINE = re.compile(r"stops its controllee|reload: nothing has changed|\w+ runs(, pid \d+)?$")


@dataclass(frozen=True, slots=True)
class Line:
    """One line of a history. `at`: seconds since 1970, by the clock of this member."""

    at: float
    member: str
    term: int
    role: str
    was: str | None
    cause: str
    because: str
    operator: str


@dataclass(frozen=True, slots=True)
class Period:
    """One member led from `since` (None = before the day began) to `until` (None = it leads)."""

    member: str
    term: int
    since: float | None = None
    until: float | None = None
    cause: str = ""  # Why it began to lead.
    because: str = ""
    operator: str = ""
    left: Line | None = None  # What it wrote when it left its place, if it could.
    is_exact: bool = True  # False: nobody wrote when it ended; `until` is the latest moment.


def lines_of(member: str, texts: Iterable[str], ahead: float) -> Iterator[Line]:
    """`ahead`: by how many seconds the clock of `member` is ahead of ours."""
    for text in texts:
        entry = entry_of(text)
        at = seconds_of(entry["time"]) if entry else None
        if entry and at is not None:
            yield Line(
                at=at - ahead,
                member=member,
                term=entry["term"],
                role=entry["role"],
                was=entry.get("was"),
                cause=str(entry.get("cause") or ""),
                because=entry["because"][:LONGEST_TEXT],
                operator=str(entry.get("operator") or "")[:LONGEST_TEXT],
            )


def leaders(lines: Sequence[Line], leader: str | None, now: float) -> list[Period]:
    """Who led, the oldest first. `lines` are those of all members, by time. `leader` leads now."""
    found = [*_by_their_word(lines), *_by_the_others(lines)]
    found.sort(key=lambda period: (period.since or 0.0, period.until or now))
    leads = [one for one in found if one.member == leader and one.until is None][-1:]
    ended = [
        one if one in leads else _ended(one, after, lines, now)
        for one, after in zip_longest(found, found[1:])
        if one is not None
    ]
    if leader and not leads:  # Nothing is known of its beginning.
        ended.append(Period(leader, 0, since=ended[-1].until if ended else None))
    return [_explained(one, before) for before, one in zip([None, *ended], ended, strict=False)]


def _ended(one: Period, after: Period | None, lines: Sequence[Line], now: float) -> Period:
    """A leader that crashed wrote nothing, and one that was frozen wrote too late, that it had lost
    its place. Then the others' word counts.
    """
    begins = after.since if after and after.since else now
    if one.left is not None:
        frozen = one.left.cause == Cause.LOST_AUTHORITY.value and begins < one.left.at
        if not frozen:
            return one
    limit = min(one.until or now, begins)
    heard = _heard_until(one, limit, lines)
    return replace(one, until=heard or limit, is_exact=heard is not None)


def _explained(one: Period, before: Period | None) -> Period:
    """With the reason and the operator that the leader before it gave for leaving."""
    if before is None or before.left is None or one.cause not in GIVEN_UP:
        return one
    return replace(one, because=before.left.because, operator=before.left.operator)


def _by_their_word(lines: Sequence[Line]) -> Iterator[Period]:
    """What leaders wrote themselves."""
    leading: dict[str, Period] = {}
    stands: dict[str, str] = {}  # Why a member stands for election.
    for line in lines:
        period = leading.get(line.member)
        if line.role == Role.ELECTION.value:
            stands[line.member] = line.because
        if line.role == Role.LEADER.value:
            if period is None:
                new = Period(line.member, line.term)
                if line.was is not None:
                    because = stands.get(line.member, line.because)
                    new = replace(new, since=line.at, cause=line.cause, because=because)
                leading[line.member] = new
        elif period or line.was == Role.LEADER.value:
            left = line if line.was == Role.LEADER.value else None  # Else it starts: it crashed.
            yield replace(period or Period(line.member, line.term), until=line.at, left=left)
            leading.pop(line.member, None)
    yield from leading.values()


def _by_the_others(lines: Sequence[Line]) -> Iterator[Period]:
    """Leaders whose own history is not there, as the others heard them."""
    own = {line.member for line in lines}
    last = ""
    for line in lines:
        heard = FOLLOWS.match(line.because)
        leader = heard[1] if heard else line.member if line.role == Role.LEADER.value else last
        if leader != last and leader not in own:
            yield Period(leader, line.term, since=line.at)
        last = leader


def _heard_until(period: Period, limit: float, lines: Sequence[Line]) -> float | None:
    """When the other members last heard this leader."""
    lost: dict[str, float] = {}
    for line in lines:
        if line.member == period.member or not (period.since or 0.0) < line.at <= limit:
            continue
        if line.role == Role.ELECTION.value and line.cause in LOST:
            silent = SILENT.match(line.because)
            lost.setdefault(line.member, line.at - (float(silent[1]) if silent else 0.0))
        elif line.because.startswith(f"{period.member} "):
            lost.pop(line.member, None)  # It heard the leader again.
    return max(lost.values(), default=None)


def others(lines: Iterable[Line]) -> list[Line]:
    """What else matters to people: operators' orders, and what leaders wrote while they led."""
    return [
        line
        for line in lines
        if line.was is None
        and (line.operator or line.role == Role.LEADER.value)
        and not ROUTINE.match(line.because)
    ]


def timeline_dict(lines: Iterable[Line], leader: str | None, now: float) -> dict[str, Any]:
    """For scripts and the page; an unknown value is null."""
    begin = now - DAY
    ordered = sorted((line for line in lines if line.at >= begin), key=lambda line: line.at)
    return {
        "from": stamp_at(begin),
        "until": stamp_at(now),
        "leaders": [
            {
                "member": one.member,
                "since": one.since and stamp_at(one.since),
                "until": one.until and stamp_at(one.until),
                "until_is_exact": one.is_exact,
                "cause": one.cause or None,
                "because": _without_name(one.because, one.operator) or None,
                "operator": one.operator or None,
            }
            for one in leaders(ordered, leader, now)[-MOST:]
        ],
        "changes": [
            {
                "time": stamp_at(line.at),
                "member": line.member,
                "because": _without_name(line.because, line.operator),
                "operator": line.operator or None,
            }
            for line in others(ordered)[-MOST:]
        ],
    }


def _without_name(because: str, operator: str) -> str:
    """A reason ends with the operator's name, which has a key of its own here."""
    return because.removesuffix(f" ({operator})") if operator else because


# --- Reading the histories ---
#
# Law 1: a member is asked only for what is new, at most every FRESH_SECONDS, however many look.
# Law 2: a member that does not answer in time delays nobody. Its old lines stay.

FRESH_SECONDS = 2.0
ANSWER_SECONDS = 1.5


@dataclass(frozen=True, slots=True)
class Known:
    """What was read of one member's history."""

    lines: tuple[str, ...] = ()
    cursor: str = ""
    ahead: float = 0.0
    trouble: str = ""  # Why it cannot be read now.


def _made(known: Mapping[Name, Known], leader: str | None) -> dict[str, Any]:
    lines = [line for name, one in known.items() for line in lines_of(name, one.lines, one.ahead)]
    missing = [
        {"member": name, "because": one.trouble} for name, one in known.items() if one.trouble
    ]
    return {**timeline_dict(lines, leader, time.time()), "missing": missing}


class PoolHistory:
    """The histories of all members, kept up to date while somebody looks."""

    def __init__(self, deps: CommandDeps, archive: HistoryReader) -> None:
        self._deps = deps
        self._archive = archive
        self._known: Mapping[Name, Known] = {}
        self._reading: asyncio.Task[None] | None = None
        self._read_at = float("-inf")
        self._loop = asyncio.get_running_loop()
        self._turn = threading.Lock()  # Many who look cost as much as one.
        self._made: dict[str, Any] = {}
        self._made_of: Mapping[Name, Known] | None = None
        self._leader: str | None = None

    def timeline(self) -> dict[str, Any]:
        """Any thread but the loop's may call this. It takes ANSWER_SECONDS at most."""
        reading = asyncio.run_coroutine_threadsafe(self._refresh(), self._loop)
        try:
            reading.result(2 * ANSWER_SECONDS)
        except TimeoutError:  # The loop hangs: what is known is shown.
            reading.cancel()
        driver, known = self._deps.driver, self._known
        state = driver.state
        leader = state.leader if leads_or_follows(state, driver.now) else None
        with self._turn:
            if self._made_of is not known or self._leader != leader:
                self._made_of, self._leader = known, leader
                self._made = _made(known, leader)
            return self._made

    async def _refresh(self) -> None:
        if self._reading is None or self._reading.done():
            if self._loop.time() - self._read_at < FRESH_SECONDS:
                return
            self._reading = self._loop.create_task(self._read())
        await asyncio.shield(self._reading)

    async def _read(self) -> None:
        names = self._deps.driver.rules.voters
        found = await asyncio.gather(*map(self._read_one, names))
        self._known = dict(zip(names, found, strict=True))
        self._read_at = self._loop.time()

    async def _read_one(self, name: Name) -> Known:
        known = replace(self._known.get(name, Known()), trouble="")
        since = stamp_at(time.time() - DAY)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                more = True
                while more:
                    piece, ahead = await self._piece(name, known.cursor, since)
                    lines = (*known.lines, *piece.lines)[-MOST_LINES:]
                    known = Known(lines, piece.cursor, ahead)
                    more = piece.more
        except TimeoutError:
            return replace(known, trouble="no answer in time")
        except (Busy, OSError, Unresolvable, grpc.aio.AioRpcError) as error:
            return replace(known, trouble=reason(error))
        return known

    async def _piece(self, name: Name, cursor: str, since: str) -> tuple[Excerpt, float]:
        """New lines, and by how many seconds the member's clock is ahead."""
        deps, rules = self._deps, self._deps.driver.rules
        if name == rules.me:
            return await self._archive.read(cursor, since), 0.0
        if not reaches(rules, deps.driver.state.peer(name), deps.driver.now):
            raise Unresolvable("it is not reached")
        async with await deps.channel(name, ANSWER_SECONDS) as channel:
            sent = time.time()
            reply = await ControlStub(channel).History(HistoryRequest(cursor=cursor, since=since))
            took = time.time() - sent
        ahead = reply.wall_clock - sent - took / 2
        lines = tuple(reply.lines)
        return Excerpt(lines, reply.cursor, reply.more), ahead if abs(ahead) > took else 0.0
