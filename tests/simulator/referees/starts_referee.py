"""This referee judges the files on which a scheduler starts.

1. The lag is honest. The writes that a start lacks were made within the lag that its member had
   reported, and within REPLICATION_MAX_LAG.
2. A restart within one leadership lacks nothing. Nor does the start of a member that has confirmed
   the last leader's flush.
3. A new leader starts with all writes that it holds itself or could fetch from another member.
4. A member reports a loss if it knows of a newer version than the one on which it starts.
"""

from typing import TYPE_CHECKING

from hadelect.core.replication.versions import Replica, newer
from hadelect.core.vocabulary import Arbitration, Name
from tests.simulator.referees.evidence import NO_RECORD, Evidence
from tests.simulator.referees.exemptions import Exemption, excuse
from tests.simulator.referees.history import History, Leadership
from tests.simulator.world.contents import NOTHING, Content, Contents

if TYPE_CHECKING:
    from tests.simulator.world.replication import ReplicatedPool, ReplicationDaemon

LAG_SLACK_MS = 1_300  # A daemon reports once a second, and needs a moment to notice a write.
LATE_MS = 1_000  # A replication daemon hears of a start within this time.


class NextStart:
    """What was said and done on one member since its last scheduler started."""

    def __init__(self) -> None:
        self.has_consent = False
        self.has_told_loss = False


class RefereeOfStarts:
    def __init__(
        self, pool: ReplicatedPool, history: History, evidence: Evidence, contents: Contents
    ) -> None:
        self._pool = pool
        self._world = pool.world
        self._history = history
        self._evidence = evidence
        self._contents = contents
        self.said = dict.fromkeys(pool.members, Replica())  # Each member's last report.
        self.is_day_orderly = False  # Nothing fails, so nothing may be lost (days/orderly_day.py).
        self.next = {name: NextStart() for name in pool.members}

    def judge(self, mine: Leadership, live: Content) -> None:
        """Judge a start on `live`. The history must not know of this start yet."""
        name = mine.name
        if not mine.has_begun:
            mine.said_ms = self.said[name].lag_ms
            self._expect_word_of_loss(name)
        everyone = self._history.latest_first()
        if self.is_day_orderly and not self._contents.contains(live, self._history.last_content()):
            self._world.referees.broken(
                f"{name} starts without writes, although nothing has failed"
            )
        last = next((one for one in everyone if self._is_recorded(name, one)), None)
        fault = self._fault(mine, live, last) if last else ""
        if last and fault:
            exemption = self._exemption(mine, live, last)
            if exemption is None:
                self._world.referees.broken(fault)
            excuse(self._world.counters, exemption)
        elif everyone and (fault := self._lag_fault(mine, live, everyone[0], everyone[0].until)):
            if not self._may_be_unknown(name, everyone[0]):
                self._world.referees.broken(f"{fault}, although no record was lost")
            excuse(self._world.counters, Exemption.NO_RECORD)
        elif last and not mine.has_begun:
            self._count(name, live, last)

    def scheduler_runs(self, mine: Leadership) -> None:
        """Note which earlier leaderships `mine` succeeds. Call this after `judge`."""
        if mine.has_run:
            return
        for one in self._history.begun:
            if one is not mine and one.tree is None and not one.is_succeeded:
                one.is_succeeded = self._is_recorded(mine.name, one)

    def _is_recorded(self, name: Name, leadership: Leadership) -> bool:
        return self._evidence.known_until(name, leadership) != NO_RECORD

    def _may_be_unknown(self, name: Name, leadership: Leadership) -> bool:
        """Return False if the voters or the lock, whom every start asks, have their records."""
        is_given_up = self._world.referees.vouched
        return self._may_split(name) or is_given_up or self._evidence.may_be_forgotten(leadership)

    # -- the promises ----------------------------------------------------------------------------

    def _fault(self, mine: Leadership, live: Content, last: Leadership) -> str:
        """Return the promise that a start on `live` after `last` breaks, or "" for none."""
        return (
            self._certain_loss(mine, live, last)
            or self._lag_fault(mine, live, last, last.until)
            or self._copy_ignored(mine, live, last, [])
        )

    def _certain_loss(self, mine: Leadership, live: Content, last: Leadership) -> str:
        if self._contents.contains(live, last.content):
            return ""
        if last is mine:
            return f"{mine.name} starts again on {live}, but it left {last.content}"
        if mine.name in last.flushed_to:
            return f"{mine.name} starts on {live} without {last.content}, which was flushed"
        return ""

    def _lag_fault(self, mine: Leadership, live: Content, last: Leadership, until: int) -> str:
        lost_ms = self._lost_ms(live, last, until)
        loses = f"{mine.name} loses {lost_ms} ms of writes of {last.name}"
        if lost_ms > mine.said_ms + LAG_SLACK_MS:
            return f"{loses}, it said lag {mine.said_ms} ms"
        if lost_ms > self._pool.faults.max_lag_ms + LAG_SLACK_MS:
            return f"{loses} without consent"
        return ""

    def _lost_ms(self, live: Content, last: Leadership, until: int) -> int:
        missing = self._contents.first_missing(live, last.content)
        return 0 if missing == NOTHING else until - self._contents.written_at(missing)

    def _copy_ignored(
        self, mine: Leadership, live: Content, last: Leadership, but: list[Name]
    ) -> str:
        name, missing = mine.name, self._contents.first_missing(live, last.content)
        if missing == NOTHING:
            return ""
        for other, store in self._pool.stores.items():
            if other in but or not self._contents.contains(store.content, missing):
                continue
            if other == name or self._evidence.can_fetch(name, other):
                return f"{name} starts on {live}, but {other} within its reach has {store.content}"
        return ""

    def _expect_word_of_loss(self, name: Name) -> None:
        said, daemon = self.said[name], self._pool.daemon_of(name)
        if daemon and newer(said.known, said.version) and not self.next[name].has_told_loss:
            fault = f"{name} starts on {said.version}, knows {said.known}, and tells nobody"
            now = self._world.now
            self._world.at(now + LATE_MS, self._check_told, daemon, now, fault)

    def _check_told(self, daemon: ReplicationDaemon, since: int, fault: str) -> None:
        could_tell = daemon.alive and not daemon.stopped and daemon.went_on_at < since
        if could_tell and daemon.told_loss_at < since:
            self._world.referees.broken(fault)

    # -- the exemptions --------------------------------------------------------------------------

    def _exemption(self, mine: Leadership, live: Content, last: Leadership) -> Exemption | None:
        name = mine.name
        if replacement := self._history.replacement(live, last):
            self._contents.brought_back(live, last.content, self._world.now)
            return Exemption.RESTORED if replacement.by_operator else Exemption.EDITED
        if self.next[name].has_consent:
            return Exemption.ACCEPTED_LOSS
        if self._history.is_just_changed(name):
            return Exemption.JUST_CHANGED
        if self._history.lacks_only_fragment(live, last):
            return Exemption.FRAGMENT
        if exemption := self._exemption_after(mine, live, last):
            return exemption
        for rival in self._rivals(name, last):
            if self._history.replacement(live, rival) or not self._fault(mine, live, rival):
                return Exemption.TWO_HISTORIES
            if self._exemption_after(mine, live, rival):
                return Exemption.TWO_HISTORIES
        for stayed in self._stayed_beside(name, last):
            if not self._fault(mine, live, stayed):
                return Exemption.LEADER_STAYED
        return None

    def _exemption_after(
        self, mine: Leadership, live: Content, last: Leadership
    ) -> Exemption | None:
        """Return the exemption for a start that continues `last`, but lacks some of its writes."""
        name = mine.name
        if self._certain_loss(mine, live, last):
            return None
        is_within_lag = not self._lag_fault(mine, live, last, last.until)
        if self._copy_ignored(mine, live, last, []):
            is_ignored = self._copy_ignored(mine, live, last, self._older(name, live))
            return Exemption.OLDER_BRANCH if is_within_lag and not is_ignored else None
        for exemption, until in self._earlier_ends(name, last):
            if not self._lag_fault(mine, live, last, min(last.until, until)):
                return exemption
        return None

    def _earlier_ends(self, name: Name, last: Leadership) -> list[tuple[Exemption, int]]:
        """Return earlier times that the member may take for the end of `last`.

        Each time comes with the exemption that says why the member cannot know the true end.
        """
        evidence, contents = self._evidence, self._contents
        ends: list[tuple[Exemption, int]] = []
        if self._may_split(name):
            ends.append((Exemption.BEYOND_A_SPLIT, evidence.known_until(name, last)))
            heard_until = evidence.known_until(name, last, but=last.name)
            is_silent = name != last.name and not evidence.can_fetch(name, last.name)
            if is_silent and heard_until != NO_RECORD:
                ends.append((Exemption.END_UNTOLD, heard_until))
        if name == last.name and self._world.machines[name].boot != last.boot:
            saved = self._pool.stores[name].catalog.asides
            if any(contents.contains(one, last.content) for one in saved):
                ends.append((Exemption.IDLE_BEFORE_POWER_CUT, contents.written_at(last.content)))
        return ends

    def _older(self, name: Name, live: Content) -> list[Name]:
        """Return the members with a lower version than the one on which `name` starts."""
        stores = self._pool.stores
        held = stores[name].held
        if held is None or stores[name].content != live or not self._may_split(name):
            return []
        return [
            it for it, one in stores.items() if one.held and newer(held.version, one.held.version)
        ]

    def _stayed_beside(self, name: Name, last: Leadership) -> list[Leadership]:
        """Return the leaderships without a scheduler that were still heard when `last` ended."""
        since = max(last.began_at, last.until - self._evidence.grace_ms)
        others = [one for one in self._history.begun if one.name != last.name and one.tree is None]
        beside = [one for one in others if one.began_at <= last.until and one.heard_at >= since]
        return beside if self._may_split(name) else []

    def _rivals(self, name: Name, last: Leadership) -> list[Leadership]:
        """Return the other leaderships whose scheduler ran, and from which nobody took over."""
        if not self._may_split(name):
            return []
        others = [one for one in self._history.begun if one is not last]
        return [one for one in others if one.has_run and not one.is_succeeded]

    def _may_split(self, name: Name) -> bool:
        return self._world.machines[name].rules.identity.arbitration is Arbitration.NONE

    def _count(self, name: Name, live: Content, last: Leadership) -> None:
        """Add this start to the counters of the coverage report."""
        counters, lost_ms = self._world.counters, self._lost_ms(live, last, last.until)
        others = [other for other in self._pool.members if other != name]
        counters["starts with a loss"] += lost_ms > 0
        counters["loss at a start, worst ms"] = max(counters["loss at a start, worst ms"], lost_ms)
        counters["starts on what was flushed"] += name in last.flushed_to
        in_reach = any(self._evidence.can_fetch(name, other) for other in others)
        counters["starts beside a copy within reach"] += in_reach
