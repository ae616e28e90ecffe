"""Sends the pool's status to watchers, which are the clients of the Control service's Watch call.

A watcher gets the status at once, and again after every change. Watchers must never delay a
heartbeat:

1. The number of watchers is limited.
2. One reply is built for each change, and all watchers share it. After every BATCH watchers, the
   event loop runs other work.
3. A slow watcher misses outdated replies, and delays nobody.
"""

import asyncio
from collections.abc import Callable

from hadelect.core.messages import PeerState
from hadelect.core.replication.versions import Replica
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import State
from hadelect.core.vocabulary import Rules
from hadelect.had.driver import Observer
from hadelect.pb.control_pb2 import StatusReply

MOST_WATCHERS = 1024
BATCH = 64


class TooManyWatchers(Exception):
    """A client cannot watch the status, because MOST_WATCHERS clients are watching already."""


class Watcher:
    """Holds the newest status that one client has not read yet."""

    def __init__(self, first: StatusReply) -> None:
        self._news: StatusReply | None = first
        self._wanted: asyncio.Future[None] | None = None

    def tell(self, reply: StatusReply) -> None:
        self._news = reply
        if self._wanted is not None and not self._wanted.done():
            self._wanted.set_result(None)

    async def next(self) -> StatusReply:
        """Return the newest unread status. If there is none, wait for one."""
        while self._news is None:
            self._wanted = asyncio.get_running_loop().create_future()
            await self._wanted
        news, self._news = self._news, None
        return news


class Watchers(Observer):
    """Sends a new status to all watchers when the pool changes."""

    def __init__(self, rules: Rules, reply: Callable[[], StatusReply]) -> None:
        self.rules = rules
        self._reply = reply
        self._watching: dict[int, Watcher] = {}
        self._next = 0
        self._changed = False
        self._telling: asyncio.Task[None] | None = None

    def __len__(self) -> int:
        return len(self._watching)

    def take(self) -> tuple[int, Watcher]:
        """Add a watcher, and return it with the number under which `leave` removes it.

        Raises TooManyWatchers if the limit is reached.
        """
        if len(self._watching) >= MOST_WATCHERS:
            raise TooManyWatchers(
                f"{MOST_WATCHERS} watchers are served already; ask another member, or try later"
            )
        self._next += 1
        watcher = Watcher(self._reply())
        self._watching[self._next] = watcher
        return self._next, watcher

    def leave(self, number: int) -> None:
        self._watching.pop(number, None)

    def stepped(self, old: State, new: State) -> None:
        if not self._watching or self._visible(old) == self._visible(new):
            return
        self._changed = True
        if self._telling is None or self._telling.done():
            self._telling = asyncio.get_running_loop().create_task(self._tell_all())

    async def _tell_all(self) -> None:
        while self._changed:
            self._changed = False
            reply = self._reply()
            for count, watcher in enumerate(list(self._watching.values()), start=1):
                watcher.tell(reply)
                if count % BATCH == 0:
                    await asyncio.sleep(0)

    def _visible(self, state: State) -> object:
        """Return the values whose change makes us send a new status. They are only compared."""
        own = peer_state_of(self.rules, state, state.now)
        return (
            state.leader,
            own.hears,
            (state.check.failures, state.check.because),
            _shown_of_member(own),
            tuple(
                (peer.version, peer.refused_because, _shown_of_member(peer.peer_state))
                for peer in state.peers
            ),
        )


def _shown_of_member(report: PeerState | None) -> object:
    if report is None:
        return None
    return (
        report.role,
        report.term,
        report.leader,
        report.vote_embargoed,
        report.unfit,
        report.drained,
        report.drained_because,
        report.unready,
        report.faults,
        report.controllee,
        _shown_of_copy(report.replica),
    )


def _shown_of_copy(replica: Replica | None) -> object:
    """Return the values of the copy to compare, without the lag, which changes all the time."""
    return replica and (replica.version, replica.ready, replica.problem, replica.warnings)
