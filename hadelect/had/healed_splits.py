"""Knows for how long data from before the end of a split network can still arrive.

A daemon that gives up a connection leaves its unsent data to the kernel, which repeats it with
doubling pauses. After the repair, that data can arrive later than newer data on a new connection.
HTCondor's collector then replaces a current ad with the old one.
"""

import asyncio
from collections.abc import Callable

from hadelect.core.state import LONG_AGO, PeerView, State

SHORTEST_MS = 10_000  # HTCondor gives up no connection after a shorter split.
# TCP's next attempt comes within the length of the split, and Linux never pauses longer than this.
LONGEST_PAUSE_MS = 120_000
TIMER_SLACK = 1.125  # Linux's timers may be this late.
LOOK_SECONDS = 1.0


class HealedSplits:
    def __init__(self, state: Callable[[], State]) -> None:
        self._state = state
        self._last: dict[str, PeerView] = {}
        self._waits: dict[str, tuple[int, float]] = {}  # For each peer, the start and the length.

    async def keep(self) -> None:
        while True:
            self.look()
            await asyncio.sleep(LOOK_SECONDS)

    def look(self) -> None:
        """Note each peer that is heard after a long silence, unless its HAD was restarted."""
        for peer in self._state().peers:
            last, self._last[peer.name] = self._last.get(peer.name, peer), peer
            silence = peer.heard_at - last.heard_at
            if silence >= SHORTEST_MS and last.heard_at > LONG_AGO and last.life == peer.life:
                wait = TIMER_SLACK * min(silence, LONGEST_PAUSE_MS)
                began, length = self._waits.get(peer.name, (LONG_AGO, 0))
                if peer.heard_at + wait > began + length:
                    self._waits[peer.name] = (peer.heard_at, wait)

    def why_too_soon(self, leader: str) -> str:
        """Return a message if our last split from `leader` has healed too recently, or ""."""
        self.look()
        began, length = self._waits.get(leader, (LONG_AGO, 0))
        if self._state().now >= began + length:
            return ""
        return (
            f"it was cut off from {leader}, so old updates may still reach its collector; this wait"
            f" ends by itself {length / 1000:.0f} s after the network's repair"
        )
