"""This referee judges versions, and the files that a version replaces.

1. Nothing is installed under a running scheduler.
2. Nothing is overwritten. What a member held and what was live is in the files that replace it, or
   in a saved copy on that machine. A saved copy with more than a few seconds of writes is no
   leftover.
3. No crash image becomes a version without repair.
4. One number names one version.
5. When all faults are over, every copy becomes equal to the leader's files.
"""

from typing import TYPE_CHECKING

from hadelect.core.replication.effects import LEFTOVER_MS, Concern
from hadelect.core.replication.versions import BreakCause
from hadelect.core.vocabulary import Name
from tests.simulator.referees.exemptions import Exemption, excuse
from tests.simulator.referees.history import History
from tests.simulator.referees.starts_referee import LAG_SLACK_MS
from tests.simulator.world.contents import NOTHING, Content, Contents

if TYPE_CHECKING:
    from tests.simulator.world.replica_store import Kept
    from tests.simulator.world.replication import ReplicatedPool

ON_PURPOSE = (BreakCause.RESTORED, BreakCause.ADOPTED, BreakCause.EMPTY_START, BreakCause.EDITED)


class RefereeOfCopies:
    def __init__(self, pool: ReplicatedPool, history: History, contents: Contents) -> None:
        self._pool = pool
        self._world = pool.world
        self._history = history
        self._contents = contents
        self._taken: dict[tuple[int, int], tuple[str, int]] = {}  # The value is (digest, time).
        self._judged = NOTHING  # The old content that `held_replaced` has last checked.
        self.may_drop: dict[Name, bool] = {}  # An operator has allowed one unsaved replacement.
        self.dropped: list[Content] = []  # The contents that were replaced without a saved copy.
        self._dropped_at = -1

    def taken(self, name: Name, kept: Kept) -> None:
        version = kept.lineage.version
        digest, at = self._taken.get(version.place, (version.digest, 0))
        if digest != version.digest:
            if self._history.wiped_at.get(name, -1) < at:
                fault = f"{name} takes {version} with another content than the one before"
                self._world.referees.broken(fault)
            excuse(self._world.counters, Exemption.NUMBER_FORGOTTEN)
        self._taken[version.place] = (version.digest, self._world.now)
        self._world.counters["versions taken"] += 1

    def held_replaced(self, name: Name, new: Kept) -> None:
        store = self._pool.stores[name]
        self._judged = store.content
        if store.held is not None and store.is_whole(store.content):
            self._check_saved(name, store.content, new.content)

    def check_repaired(self, name: Name, new: Kept) -> None:
        """Fail if a member makes a version of crash-damaged files that it could repair."""
        store, last = self._pool.stores[name], new.lineage.last_break
        could_repair = store.held is not None and store.is_whole(store.content)
        is_image = new.content in self._contents.crash_images and new.content != store.content
        if could_repair and is_image and not (last and last.cause in ON_PURPOSE):
            self._world.referees.broken(f"{name} takes a crash image as {new.lineage.version}")

    def live_replaced(self, name: Name, old: Content) -> None:
        store = self._pool.stores[name]
        self._world.counters["switches"] += 1
        if self._world.machines[name].tree is not None:
            fault = f"{name}: {store.held} is installed under a running scheduler"
            self._world.referees.broken(fault)
        if old != self._judged:
            self._check_saved(name, old, store.content)

    def _check_saved(self, name: Name, old: Content, new: Content) -> None:
        contents = self._contents
        if contents.contains(new, old) or contents.is_empty(old):
            return
        concerns = self._pool.stores[name].saved(old)
        if not concerns:
            self._excuse_unsaved(name, old)
            return
        first = contents.first_missing(new, old)
        if first != old and contents.contains(new, contents.crash_images.get(first, old)):
            first = contents.first_missing(first, old)  # This crash image holds no lost write.
        length_ms = contents.written_at(old) - contents.written_at(first)
        is_leftover = all(concern is Concern.LEFTOVER for concern in concerns)
        if is_leftover and length_ms > LEFTOVER_MS + LAG_SLACK_MS:
            fault = f"{name} saves {length_ms} ms of writes as the leftover of a failover"
            self._world.referees.broken(fault)

    def _excuse_unsaved(self, name: Name, old: Content) -> None:
        now, store = self._world.now, self._pool.stores[name]
        # One replacement may drop both the held version and the live files.
        if store.no_room_to_save and (self.may_drop.get(name) or self._dropped_at == now):
            self.may_drop[name], self._dropped_at = False, now
            self.dropped.append(old)
            excuse(self._world.counters, Exemption.ACCEPTED_UNSAVED)
        elif store.no_room_to_save and old != self._judged and self._history.is_just_changed(name):
            excuse(self._world.counters, Exemption.JUST_CHANGED)
        else:
            self._world.referees.broken(f"{name}: content {old} is overwritten, and kept nowhere")

    def difference(self) -> str:
        """Return which member lacks the leader's files or version, or "" if none does."""
        pool, machines = self._pool, self._world.machines
        trees = [name for name in pool.members if machines[name].tree is not None]
        if len(trees) != 1:
            return f"schedulers run on {trees}"
        leader, daemon = pool.stores[trees[0]], pool.daemon_of(trees[0])
        members = daemon.rules.members if daemon else pool.members
        for name, store in pool.stores.items():
            if not machines[name].up or name not in members:
                continue
            if store.live != leader.live or store.held != leader.held:
                return (
                    f"{name} holds {store.held and store.held.version} with {store.live},"
                    f" {trees[0]} has {leader.held and leader.held.version} with {leader.live}"
                )
        return ""
