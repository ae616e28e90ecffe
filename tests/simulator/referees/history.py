"""The true history of the scheduler's state: who led, what each leader left, and who changed it.

The history judges nothing. The referees compare what the product does and says with it.
"""

from typing import TYPE_CHECKING

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.effects import Concern
from hadelect.core.vocabulary import Name, Term
from tests.simulator.referees.exemptions import Exemption, excuse
from tests.simulator.world.contents import NOTHING, Content, Contents

if TYPE_CHECKING:
    from tests.simulator.world.init import Init
    from tests.simulator.world.replication import ReplicatedPool

UNSEEN_MS = 1_000  # A replication daemon may need this long to notice another program's write.


class Leadership:
    """A leadership lasts from an election to the leader's end, even if its term is raised.

    It begins when its scheduler starts, or when its replication daemon hears of a start that fails.
    """

    def __init__(self, name: Name, term: Term) -> None:
        self.name = name
        self.term = term  # The term of its election.
        self.asked_at = 0  # HAD last asked for a start at this time.
        self.has_begun = False
        self.began_at = 0
        self.has_run = False  # A scheduler was really started.
        self.tree: Init | None = None  # This is the scheduler that runs now.
        self.first: Content = NOTHING  # The leadership began on this content.
        self.content: Content = NOTHING  # Its scheduler left this content.
        self.until = 0  # Its scheduler could write until this time.
        self.boot = 0  # The id of the machine's boot in which the leadership began.
        self.heard_at = -1  # Another member last received one of its heartbeats at this time.
        self.said_ms = 0  # Its member reported this lag before the leadership began.
        # A later scheduler has started on a member that could know of this leadership.
        self.is_succeeded = False
        # The version that was held when the running scheduler's files were deleted, or hidden.
        self.before_loss: Content | None = None
        self.ended_as_planned = False
        self.is_destroyed = False  # An accident has destroyed the only copy of its last writes.
        self.flushed_to: tuple[Name, ...] = ()  # These members had `content` after its flush.


@frozen_struct
class Replacement:
    """An operator or an accident has made `content` the state.

    The content replaces the writes of all leaderships that began at or before `of_time`.
    """

    content: Content
    of_time: int
    by_operator: bool


class History:
    def __init__(self, pool: ReplicatedPool, contents: Contents) -> None:
        self._pool = pool
        self._world = pool.world
        self._contents = contents
        self._by_term: dict[tuple[Name, Term], Leadership] = {}
        self._changed_at: dict[Name, int] = {}  # When an accident last changed each member's files.
        # Since when each of these members' live files have been the state itself, and not a copy.
        self._owners: dict[Name, int] = {}
        self.begun: list[Leadership] = []
        # The leadership of each member's last request for a start.
        self.present: dict[Name, Leadership] = {}
        self.replacements: list[Replacement] = []
        self.wiped_at: dict[Name, int] = {}

    # -- leaderships -----------------------------------------------------------------------------

    def leadership(self, name: Name, term: Term) -> Leadership:
        found = self._by_term.get((name, term))
        if found is None:
            found = self._by_term[name, term] = Leadership(name, term)
        return found

    def start_asked(self, name: Name, term: Term) -> Leadership:
        leadership = self.present[name] = self.leadership(name, term)
        leadership.asked_at = self._world.now
        return leadership

    def term_raised(self, name: Name, term: Term, to: Term) -> None:
        self._by_term[name, to] = self.leadership(name, term)

    def terms_forgotten(self, name: Name) -> None:
        """Note that the member may use its terms again, for new leaderships."""
        self._by_term = {key: one for key, one in self._by_term.items() if key[0] != name}

    def starts(self, leadership: Leadership, content: Content, tree: Init | None) -> None:
        """Note a start on `content`. Without a tree, the start may still fail."""
        now = self._world.now
        if not leadership.has_begun:
            leadership.has_begun, leadership.began_at, leadership.first = True, now, content
            leadership.boot = self._world.machines[leadership.name].boot
            self.begun.append(leadership)
        leadership.content, leadership.until, leadership.tree = content, now, tree
        leadership.before_loss, leadership.is_destroyed = None, False
        self._owners[leadership.name] = now
        if tree is not None:
            leadership.has_run = True
            self._contents.adopt(content, now)

    def tree_gone(self, tree: Init) -> None:
        for leadership in self.latest_first():
            if leadership.tree is tree:
                leadership.tree = None

    def latest_first(self) -> list[Leadership]:
        """Return the leaderships that have begun, ordered by how recently they could write."""
        for leadership in self.begun:
            tree = leadership.tree
            if tree is not None:
                # A killed scheduler writes no more, even if it hangs in the kernel for long.
                leadership.until = tree.killed_at if tree.killed else self._world.now
                leadership.content = self._pool.stores[leadership.name].live
        return sorted(self.begun, key=lambda one: (one.until, one.began_at), reverse=True)

    def last_content(self) -> Content:
        """Return what the last scheduler of the pool has left."""
        return self.latest_first()[0].content if self.begun else NOTHING

    # -- operators and accidents -----------------------------------------------------------------

    def restored(self, name: Name, content: Content) -> None:
        now = self._world.now
        self._contents.brought_back(content, self.last_content(), now)
        self.replacements.append(Replacement(content, now, by_operator=True))
        self._owners[name] = now

    def became_a_copy(self, name: Name) -> None:
        """Note that another member's version has replaced the live files."""
        self._owners.pop(name, None)

    def before_accident(self, name: Name) -> None:
        """Forget the last writes of an ended scheduler if only these live files have them."""
        store = self._pool.stores[name]
        held = [one.content for one in self._pool.stores.values()]
        if any(self._contents.contains(one, store.live) for one in held):
            return
        for leadership in self.begun:
            is_over = leadership.name == name and leadership.tree is None
            if is_over and leadership.content == store.live:
                leadership.content = store.content
                self._destroyed(leadership)

    def after_accident(self, name: Name, before: Content) -> None:
        """Note an accident. Old writes that it restores under a scheduler are taken as new."""
        store, now = self._pool.stores[name], self._world.now
        for one in self.begun:
            if one.name == name and one.tree is not None:
                self._contents.brought_back(store.live, before, now)
                if store.live == NOTHING or store.is_elsewhere:
                    one.before_loss = store.content
        self._changed_at[name] = now
        if not store.is_elsewhere:  # Only an operator makes another disk's files the state.
            self.edited(name, store.live)
        self._forget_stop_if_destroyed(name, before)

    def _forget_stop_if_destroyed(self, name: Name, before: Content) -> None:
        """Just after an installation, the live files are the only copy of the held version."""
        stores = self._pool.stores.values()
        left = [one.live for one in stores] + [o.content for o in stores if o.is_whole(o.content)]
        if any(self._contents.contains(one, before) for one in left):
            return
        for one in self.begun:
            if one.name == name and one.ended_as_planned and one.content == before:
                self._destroyed(one)

    def _destroyed(self, leadership: Leadership) -> None:
        leadership.ended_as_planned, leadership.is_destroyed = False, True
        excuse(self._world.counters, Exemption.DESTROYED)

    def edited(self, name: Name, content: Content) -> None:
        """Note files that no scheduler wrote. They may be the state, unless they are a copy."""
        if name in self._owners:
            self.replacements.append(Replacement(content, self._owners[name], by_operator=False))

    def lacks_only_fragment(self, live: Content, last: Leadership) -> bool:
        """Return whether `live` lacks only what `last` wrote into a deleted state, or elsewhere.

        These writes must be in a saved copy with an alarm, and in no version.
        """
        contains, catalog = self._contents.contains, self._pool.stores[last.name].catalog
        if last.before_loss is None or not contains(live, last.before_loss):
            return False
        first = self._contents.first_missing(live, last.content)
        is_version = any(contains(one.content, first) for one in catalog.versions)
        return not is_version and Concern.ALARM in self._pool.stores[last.name].saved(last.content)

    def is_just_changed(self, name: Name) -> bool:
        return self._world.now - self._changed_at.get(name, -UNSEEN_MS) < UNSEEN_MS

    def replacement(self, content: Content, leadership: Leadership) -> Replacement | None:
        """Return the replacement, if any, that put `content` in place of the leadership's files."""
        for one in self.replacements:
            if one.content == content and one.of_time >= leadership.began_at:
                return one
        return None

    def wiped(self, name: Name) -> None:
        self.wiped_at[name] = self._world.now
        self.became_a_copy(name)
