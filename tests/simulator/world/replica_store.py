"""One machine's state and versions: the contract of version_store.py, without real files.

1. The versions outlive every process, and each call is atomic.
2. Nothing is installed while a scheduler may run here.
3. A version is readable while its content is in the live files, in their second copy, or in a pack.
   A newly installed version may be only in the live files. That version is lost if the live files
   change before the next snapshot.
"""

import dataclasses
from collections.abc import Callable
from typing import TYPE_CHECKING

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication import effects, saving
from hadelect.core.replication.effects import Concern, Note, Save
from hadelect.core.replication.events import UNKNOWN_MS, Saved, WorkFailure
from hadelect.core.replication.records import Provenance
from hadelect.core.replication.saving import WRITTEN_LATE, before_break
from hadelect.core.replication.versions import BreakCause, Lineage, Version, continues, newer
from tests.simulator.world.contents import NOTHING, Content, digest_of

if TYPE_CHECKING:
    from tests.simulator.referees.replication_referee import ReplicaReferees
    from tests.simulator.world.machine import SimulatedMachine

KEPT = 5
NOTED_NOTHING = Note(None, UNKNOWN_MS)

type LineageOf = Callable[[str, BreakCause | None], Lineage]
type Copies = tuple[Saved, ...]


class Trouble(Exception):
    """A piece of work has failed, and has changed nothing."""

    def __init__(self, failure: WorkFailure, because: str) -> None:
        super().__init__(because)
        self.failure = failure


@frozen_struct
class Kept:
    lineage: Lineage
    content: Content


@dataclasses.dataclass
class Catalog:
    """All that is lost when HAD_STATE_DIR is wiped."""

    held: Kept | None = None
    received: Kept | None = None
    versions: list[Kept] = dataclasses.field(default_factory=list)  # Newest last.
    # The contents that can be read without the live files and the second copy.
    packed: dict[Content, bool] = dataclasses.field(default_factory=dict)
    asides: list[Content] = dataclasses.field(default_factory=list)
    # The concern of each saved copy in `asides`.
    concerns: list[Concern] = dataclasses.field(default_factory=list)
    number: int = 1  # The store's identity, which changes with a wipe.
    provenance: Provenance | None = None
    persisted_at: int = 0
    boot: int = 0  # The boot in which the provenance was written.
    directory: int = 0  # The disk on which `held` was installed or taken.
    held_at: int = 0
    note: Note = NOTED_NOTHING
    noted_at: int = 0


class ReplicaStore:
    def __init__(self, machine: SimulatedMachine, referees: ReplicaReferees) -> None:
        self._machine = machine
        self._referees = referees
        self._contents = referees.contents
        self.catalog = Catalog(number=1_000 * (1 + referees.pool.members.index(machine.name)))
        self.live: Content = NOTHING
        self.second_copy: Content = NOTHING
        self.directory = 0  # Which of two disks is mounted.
        # The other disk's files, second copy and last change.
        self._unmounted = (NOTHING, NOTHING, 0)
        self.changed_at = 0  # When the live files last changed.
        self.switched_at = 0
        self.obvious: BreakCause | None = None  # An accident that a snapshot would recognise.
        self.no_room_to_save = False
        self.full = False
        self.waived = False  # The next start is allowed even without the state's files.

    # -- what is there ---------------------------------------------------------------------------

    @property
    def held(self) -> Lineage | None:
        return self.catalog.held.lineage if self.catalog.held else None

    @property
    def content(self) -> Content:
        """The content of the held version."""
        return self.catalog.held.content if self.catalog.held else NOTHING

    @property
    def locked(self) -> bool:
        """Whether an init holds the state's lock, as it does while any scheduler process exists."""
        return any(tree.started for tree in self._machine.trees)

    def look(self) -> tuple[bool, str]:
        """Return whether the live files differ from the held version, and what is missing."""
        gone = self._contents.is_empty(self.live) and not self._contents.is_empty(self.content)
        return self.live != self.content, "all that the state held is gone" if gone else ""

    @property
    def is_elsewhere(self) -> bool:
        """Whether another disk is mounted than when the held version was installed or taken."""
        return self.held is not None and self.directory != self.catalog.directory

    def is_whole(self, content: Content) -> bool:
        return content in (self.live, self.second_copy) or content in self.catalog.packed

    @property
    def lacks_state(self) -> bool:
        """Whether a start would be refused now."""
        return bool(self.look()[1]) and not self.waived

    @property
    def starts_on(self) -> Content:
        """The content on which the next scheduler would start."""
        return self.content if self.lacks_state else self.live

    def saved(self, content: Content) -> list[Concern]:
        """Return the `Concern`, such as ALARM, of each saved copy with all writes of `content`."""
        copies = zip(self.catalog.asides, self.catalog.concerns, strict=True)
        return [concern for one, concern in copies if self._contents.contains(one, content)]

    def find(self, version: Version) -> Kept | None:
        return next((one for one in self.catalog.versions if one.lineage.version == version), None)

    def serves(self, version: Version) -> Kept:
        """Return this version, or raise Trouble if it is no longer stored."""
        kept = self.find(version)
        if kept is None or not self.is_whole(kept.content):
            raise Trouble(WorkFailure.GONE, f"version {version} is not kept any more")
        return kept

    # -- a leader's work -------------------------------------------------------------------------

    def mark(self, lineage_of: LineageOf) -> Lineage:
        held = self.catalog.held
        if held is None:
            raise Trouble(WorkFailure.GONE, "there is no version here that could be marked")
        if gone := self.look()[1]:
            raise Trouble(WorkFailure.EMPTY, gone)
        self._check_room()
        lineage = lineage_of(held.lineage.version.digest, None)
        self._hold(Kept(lineage, held.content))
        return lineage

    def snapshot(
        self, content: Content, lineage_of: LineageOf, effect: effects.Snapshot
    ) -> tuple[Lineage | None, Copies]:
        """Take a version of `content`, which the live files had during the snapshot."""
        held, gap = self.catalog.held, effect.gap
        if held is not None and held.content == content:
            return None, ()
        gone = self._contents.is_empty(content) and not self._contents.is_empty(self.content)
        if gone and not effect.empty:
            raise Trouble(WorkFailure.EMPTY, "all that the state held is gone")
        self._check_room()
        if not self._contents.contains(content, self.content):
            gap = gap if gap not in {None, BreakCause.UNWATCHED} else self.obvious or gap
        if gap is BreakCause.POWER_CUT and content in self._contents.crash_images:
            content = self._refilled(content)
        saved = self._save_held(gap and before_break(gap), unsaved=effect.unsaved)
        if gone:
            content = self._emptied_on_purpose(content)
        lineage = lineage_of(digest_of(content), gap)
        self._referees.held_replaced(self._machine.name, Kept(lineage, content))
        self._patch(content)
        self.obvious = self.obvious if self.live != content else None
        self.catalog.directory = self.directory
        self._hold(Kept(lineage, content))
        return lineage, saved

    def _refilled(self, image: Content) -> Content:
        """Repair a crash image from the held version if possible. Newer files stay empty."""
        if self.locked or self.live != image or not self.is_whole(self.content):
            return image
        self.live = self._contents.write(NOTHING, self._machine.world.now)
        self._referees.history.edited(self._machine.name, self.live)  # The snapshot may still fail.
        self._machine.world.counters["crash images repaired"] += 1
        return self.live

    def _emptied_on_purpose(self, content: Content) -> Content:
        empty = self._contents.write(self.content, self._machine.world.now, empty=True)
        if self.live == content:
            self.live = empty
        return empty

    def _hold(self, kept: Kept) -> None:
        self.catalog.held, self.catalog.received = kept, None
        self.waived, self.catalog.held_at = False, self._machine.world.now
        self._keep(kept)
        self._referees.taken(self._machine.name, kept)

    # -- a standby's work ------------------------------------------------------------------------

    def receive(self, kept: Kept) -> None:
        held = self.held
        if held not in {None, kept.lineage} and not newer(kept.lineage.version, held.version):
            words = f"version {kept.lineage.version} is not newer than {held.version}"
            raise Trouble(WorkFailure.PEER, words)
        self._check_room()
        self._patch(kept.content)
        self.catalog.received = kept
        self._keep(kept)

    def install(self, effect: effects.Install, *, is_late: bool = False) -> Copies:
        """Install a version, or raise Trouble.

        `is_late` means that the policy has not yet noticed the last write to the live files.
        """
        if self.locked:
            raise Trouble(WorkFailure.LOCKED, "a scheduler runs")
        lineage, held, received = effect.lineage, self.catalog.held, self.catalog.received
        if received is not None and received.lineage == lineage:
            wanted = received
        elif held is not None and held.lineage == lineage:
            wanted = held
            self.serves(lineage.version)
        else:
            raise Trouble(WorkFailure.GONE, f"version {lineage.version} was not received")
        self._check_room()
        saved = self._save_held(effect.save_held, unsaved=effect.unsaved)
        held_stays = bool(saved) or continues(lineage, self.held)
        stay = (wanted.content, self.content if held_stays else NOTHING)
        if not any(self._contents.contains(content, self.live) for content in stay):
            saved = self._save(self.live, effect.save_live, unsaved=effect.unsaved) + saved
            if is_late and effect.save_live is None:  # store/late_writes.py does the same.
                saved = self._save(self.live, WRITTEN_LATE, unsaved=True) + saved
        self._switch(wanted)
        return saved

    def restore(self, effect: effects.Restore, lineage_of: LineageOf) -> tuple[Lineage, Copies]:
        """Make an old version, a saved copy or the live files the newest version."""
        if self.locked:
            raise Trouble(WorkFailure.LOCKED, "a scheduler runs")
        source, content = effect.source, self.live
        if isinstance(source, Version):
            content = self.serves(source).content
        elif source is not None:
            content = self.catalog.asides[int(source)]
        elif self._contents.is_empty(content):
            raise Trouble(WorkFailure.EMPTY, "there is nothing to adopt")
        self._check_room()
        how, saved = before_break(effect.cause), tuple[Saved, ...]()
        if self.live not in {content, self.content}:
            saved = self._save(self.live, how, unsaved=effect.unsaved)
        if self.content != content:
            saved += self._save_held(how, unsaved=effect.unsaved)
        kept = Kept(lineage_of(digest_of(content), effect.cause), content)
        self._switch(kept)
        self._patch(content)
        self._keep(kept)
        self._referees.restored(self._machine.name, kept)
        return kept.lineage, saved

    def _save_held(self, how: Save | None, *, unsaved: bool) -> Copies:
        """Save the held version, unless this disk can no longer rebuild it."""
        whole = self.is_whole(self.content)
        return self._save(self.content, how, unsaved=unsaved) if whole else ()

    def _save(self, content: Content, how: Save | None, *, unsaved: bool) -> Copies:
        if how is None or self._contents.is_empty(content) or (self.no_room_to_save and unsaved):
            return ()
        if self.no_room_to_save:
            raise Trouble(WorkFailure.NO_ROOM_TO_SAVE, "No space left on device")
        world = self._machine.world
        how = saving.after_last_write(how, world.now - self._contents.written_at(content))
        concern = how.concern
        self.catalog.asides.append(content)
        self.catalog.concerns.append(concern)
        world.counters[f"saved copies: {concern.value}"] += 1
        name = str(len(self.catalog.asides) - 1)
        return (Saved(name, how.because, concern is Concern.ALARM),)

    def _switch(self, wanted: Kept) -> None:
        old, catalog = self.live, self.catalog
        self._referees.held_replaced(self._machine.name, wanted)
        if old != self.content or wanted.content != old:
            self.changed_at = self.switched_at = self._machine.world.now
        self.live, self.second_copy = wanted.content, old
        catalog.held, catalog.received, catalog.directory = wanted, None, self.directory
        self.waived, self.obvious, catalog.held_at = False, None, self._machine.world.now
        self._referees.replaced(self._machine, old)

    def _patch(self, content: Content) -> None:
        """Put `content` into the second copy, after packing what a kept version still needs."""
        if any(one.content == self.second_copy for one in self.catalog.versions):
            self.catalog.packed[self.second_copy] = True
        self.second_copy = content

    def _keep(self, kept: Kept) -> None:
        versions = [one for one in self.catalog.versions if one.lineage != kept.lineage]
        self.catalog.versions = [*versions, kept][-KEPT:]

    def _check_room(self) -> None:
        if self.full:
            raise Trouble(WorkFailure.DISK, "No space left on device: make room")

    # -- writes and accidents --------------------------------------------------------------------

    def written(self, content: Content) -> None:
        self.live, self.changed_at = content, self._machine.world.now

    @property
    def unmounted(self) -> tuple[Content, Content]:
        """Return the files and the second copy on the disk that is not mounted now."""
        return self._unmounted[:2]

    def swap(self) -> None:
        """Mount the other disk at the place of the state."""
        mounted = (self.live, self.second_copy, self.changed_at)
        (self.live, self.second_copy, self.changed_at), self._unmounted = self._unmounted, mounted
        self.directory, self.catalog.received = 1 - self.directory, None

    def wipe(self, *, files: bool) -> None:
        """Empty HAD_STATE_DIR, and with `files` also the scheduler's state."""
        self.catalog = Catalog(number=self.catalog.number + 1)
        self.second_copy = NOTHING
        if files:
            self.live = NOTHING
