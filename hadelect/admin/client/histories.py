"""Reads the members' histories, for `hadelect history`, `lost` and `monitor`.

The history of this machine is read from its file if possible, because HAD may be down. Other
histories are requested from their members. Each member stamps its lines with its own wall clock,
and only --moves corrects the differences between these clocks.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

from hadelect.admin.client.calls import ask_here, ask_member
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.config.model import PoolView
from hadelect.pb.control_pb2 import (
    HistoryReply,
    HistoryRequest,
    MemberStatus,
    StatusReply,
    StatusRequest,
)
from hadelect.reports.faults.rows import RUNNING, STOPPED
from hadelect.reports.history.history_file import FILE, Excerpt, for_anybody, for_operator
from hadelect.reports.history.history_file import entry_of as change_of
from hadelect.reports.history.milestones import MemberSource, Milestone, in_order, milestone_of
from hadelect.reports.history.moves import Move, moves_in
from hadelect.reports.history.runs import LOOK_BACK, Answers
from hadelect.reports.status.merge import NoAnswer
from hadelect.system.clock import seconds_of, stamp_at
from hadelect.system.paths import is_dir
from hadelect.system.text import counted

FOLLOW_SECONDS = 0.5  # How often --follow looks for new lines.
ANSWER_SECONDS = 2.0  # A member has this long to send one piece of its history.
NOTABLE_SKEW = 0.5  # Wall clocks that differ by this many seconds cause a warning.
LATEST = 2.0**33  # No working clock shows more seconds since 1970 than this.
WITHHELD = (
    "the owners and directories of lost jobs are shown only to operators: type this as root on a"
    " member whose HAD runs"
)

type Entry = dict[str, Any]


# --- Where a history is read: the file on this machine, or a member ---
#
# After an error, the next call tries again and continues at the same position. An error is
# reported again only if its text has changed.


class HistoryUnreadable(Exception):
    """A history cannot be read."""


class HistorySource(ABC):
    """Reads one member's history piece by piece, and remembers how far it has read."""

    def __init__(self, name: str, cursor: str = "") -> None:
        self.name = name
        self.cursor = cursor
        self.was_read = False  # True once any piece was read.
        self.trouble = ""  # Why the last read has failed, or "".
        self.half_written = False
        # Seconds by which the member's wall clock is ahead of ours. None means not measured yet.
        self.ahead: float | None = None
        self.withheld = False  # Some lines came without the owners and directories of lost jobs.
        self._damaged = 0
        self._reported = ""  # The value of `trouble` that was reported last.
        self._clock_is_reported = False

    @abstractmethod
    async def piece(self, cursor: str, since: str) -> Excerpt | HistoryReply:
        """Fetch the next lines after `cursor`, except those from before the time stamp `since`.

        Raises HistoryUnreadable.
        """

    async def new_lines(self, since: str) -> list[str]:
        """Return the lines that were not read yet.

        If reading fails, return the lines up to there, and store the reason in `self.trouble`.
        """
        return [line async for line in self._lines(since)]

    async def new_entries(self, since: str) -> AsyncIterator[Entry]:
        """Yield the entries that were not read yet, without loading the whole history at once."""
        async for line in self._lines(since):
            if entry := change_of(line):
                yield entry

    async def _lines(self, since: str) -> AsyncIterator[str]:
        more = True
        while more:
            try:
                found = await self.piece(self.cursor, since)
            except HistoryUnreadable as error:
                self.trouble = str(error)
                return
            self.was_read, self.trouble = True, ""
            self.cursor, more = found.cursor, found.more
            self._damaged += found.damaged
            self.half_written = found.half_written
            self.withheld |= found.withheld
            for line in found.lines:
                yield line

    def new_warnings(self) -> Iterator[str]:
        """Yield the warnings about read errors and damaged lines that were not yielded before."""
        if self.trouble != self._reported:
            self._reported = self.trouble
            yield self.trouble or f"{self.name}: its history can be read again"
        if self._damaged:
            yield (
                f"{self.name}: {counted(self._damaged, 'damaged line')} skipped; a power cut or a"
                " full disk can leave such a line; if it was written by a newer hadelect, install"
                " that release"
            )
            self._damaged = 0

    def new_clock_warning(self) -> Iterator[str]:
        """Warn only once if the member's wall clock differs from ours."""
        ahead, was_reported = self.ahead or 0.0, self._clock_is_reported
        self._clock_is_reported = self.ahead is not None
        if abs(ahead) >= NOTABLE_SKEW and not was_reported:
            how = "ahead of" if ahead > 0 else "behind"
            yield f"{self.name}: its wall clock is {abs(ahead):.1f} s {how} this machine's"

    async def ask(
        self, asked: Awaitable[HistoryReply | NoAnswer], trouble: str
    ) -> Excerpt | HistoryReply:
        """Await a call for a piece of the history. The first reply also sets `self.ahead`.

        If the member does not answer, raise HistoryUnreadable. Its message is `trouble`, followed
        by the reason.
        """
        sent = time.time()
        reply = await asked
        took = time.time() - sent
        if isinstance(reply, NoAnswer):
            raise HistoryUnreadable(f"{trouble}{reply.why}")
        if self.ahead is None and 0 < reply.wall_clock < LATEST:
            ahead = reply.wall_clock - sent - took / 2
            self.ahead = ahead if abs(ahead) > took else 0.0
        return reply


class LocalHistory(HistorySource):
    """Reads the history file on this machine.

    If this user may not read the file, the local member is asked through the control socket.
    """

    def __init__(self, pool: PoolView) -> None:
        self._path = pool.state_dir / FILE
        self._pool = pool
        super().__init__(str(self._path))

    async def piece(self, cursor: str, since: str) -> Excerpt | HistoryReply:
        try:
            if not is_dir(self._path.parent):
                raise HistoryUnreadable(
                    f"{self._path.parent} does not exist: no member has run here; name one with"
                    " --member, or its configuration with --config"
                )
            with suppress(PermissionError):
                return for_operator(self._path, cursor, since)
            found = for_anybody(self._path, cursor, since)
            return await _as_operator(self._pool, "", cursor, since) or found
        except PermissionError:
            request = HistoryRequest(cursor=cursor, since=since)
            asked = ask_here(self._pool, request, ANSWER_SECONDS)
            return await self.ask(asked, f"you may not read {self._path}, and ")
        except OSError as error:
            raise HistoryUnreadable(f"{self._path}: {error.strerror or error}") from error


class RemoteHistory(HistorySource):
    """Asks a member for its history, at that member's port in HAD_LIST."""

    def __init__(self, pool: PoolView, name: str, cursor: str = "") -> None:
        super().__init__(name, cursor)
        self._pool = pool

    async def piece(self, cursor: str, since: str) -> Excerpt | HistoryReply:
        request = HistoryRequest(cursor=cursor, since=since)
        asked = ask_member(self._pool, self.name, request, ANSWER_SECONDS)
        reply = await self.ask(asked, f"{self.name}: its history cannot be read: ")
        if not reply.withheld:
            return reply
        return await _as_operator(self._pool, self.name, cursor, since) or reply


async def _as_operator(pool: PoolView, member: str, cursor: str, since: str) -> HistoryReply | None:
    """Fetch a piece of a member's history with its private fields, through the Unix socket.

    Return None if this user may not use the socket, or if no HAD runs here.
    """
    request = HistoryRequest(cursor=cursor, since=since, member=member)
    reply = await ask_here(pool, request, ANSWER_SECONDS)
    return reply if isinstance(reply, HistoryReply) else None


# --- Several histories together ---


async def merged_entries(
    sources: Sequence[HistorySource], since: str, warn: Say, *, follow: bool
) -> AsyncIterator[Entry]:
    """Yield the entries of these histories in the order of time.

    With `follow`, wait for new entries for ever. Otherwise, raise Failure if no history can be
    read.
    """
    while True:
        streams = [source.new_entries(since) for source in sources]
        firsts = await asyncio.gather(*(anext(stream, None) for stream in streams))
        if not any(source.was_read for source in sources) and not follow:
            raise Failure("; ".join(source.trouble for source in sources), Exit.NO_ANSWER)
        _warn_of(sources, warn)
        heads = {stream: first for stream, first in zip(streams, firsts, strict=True) if first}
        while heads:
            stream = min(heads, key=lambda one: str(heads[one]["time"]))
            yield heads[stream]
            if entry := await anext(stream, None):
                heads[stream] = entry
            else:
                del heads[stream]
        _warn_of(sources, warn)
        if not follow:
            break
        await asyncio.sleep(FOLLOW_SECONDS)
    for source in sources:
        if source.half_written:
            warn(f"{source.name}: the last line is half-written: skipped")
    if any(source.withheld for source in sources):
        warn(WITHHELD)


async def read_moves(
    pool: PoolView, sources: Sequence[HistorySource], since: str, warn: Say
) -> Iterator[Move]:
    """Return one record for each change of the leader. Raises Failure if no history can be read."""
    begin = seconds_of(since) or 0.0

    async def milestones(source: HistorySource) -> list[Milestone]:
        found = (
            milestone_of(entry, MemberSource(source.name, time.time(), source.ahead or 0.0))
            async for entry in source.new_entries(stamp_at(max(0.0, begin - LOOK_BACK)))
        )
        return [one async for one in found if one]

    # `now` is taken before the histories are read. So if the histories do not show the end of a
    # scheduler, that scheduler still ran at `now`.
    now = time.time()
    found = await asyncio.gather(*map(milestones, sources))
    if not any(source.was_read for source in sources):
        raise Failure("; ".join(source.trouble for source in sources), Exit.NO_ANSWER)
    _warn_of(sources, warn)
    read = [source for source in sources if source.was_read and not source.trouble]
    rows = await asyncio.gather(*(_own_row(pool, source.name) for source in read))
    # The start of a running scheduler may be older than the lines that were read.
    active = {
        source.name: at - (source.ahead or 0.0)
        for source, row in zip(read, rows, strict=True)
        if row.controllee.state == RUNNING and (at := seconds_of(row.controllee.since)) is not None
    }
    answered = frozenset(source.name for source in read)
    unread = frozenset(entry.name for entry in pool.members) - answered
    idle = frozenset(row.member for row in rows if row.controllee.state == STOPPED)
    moves = moves_in(in_order(chain(*found)), Answers(now, answered, active, {}, unread, idle))
    return (move for move in moves if (seconds_of(move["time"]) or 0.0) >= begin)


async def _own_row(pool: PoolView, member: str) -> MemberStatus:
    """Return what this member says about itself, or an empty row if it does not answer."""
    reply = await ask_member(pool, member, StatusRequest(), ANSWER_SECONDS)
    rows = reply.members if isinstance(reply, StatusReply) else ()
    return next((row for row in rows if row.member == member), MemberStatus())


def _warn_of(sources: Sequence[HistorySource], warn: Say) -> None:
    for source in sources:
        for text in (*source.new_warnings(), *source.new_clock_warning()):
            warn(text)
