"""Writes a large saved copy in idle time, so that no scheduler and no version waits for it.

Only what differs from a stored version is saved at once. That version stays stored until the plain
copy is complete. Both parts are on disk, so the next daemon goes on with the work:

    deferred/7.42-files/0.state     has the entries that differ from version 7.42
    deferred/7.42-files/base.json   names that version, and the entries that were missing
    deferred/7.42-files/whole/      has the plain copy while it is written
    deferred/7.42-files/surplus/    has the older copies that it replaces, while they are deleted

Nobody sees the copy until it is complete. So a copy with an alarm is never deferred. Like any saved
copy without an alarm, it is deleted if the disk fills up.
"""

import contextlib
import dataclasses
import json
import os
import time
from collections.abc import Generator, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import cast

import msgspec

from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.versions import BreakCause, Version
from hadelect.core.vocabulary import Millis
from hadelect.replication.files import disk
from hadelect.replication.files.blocks import DISK_PAGE
from hadelect.replication.files.catalog import Row, VersionRow, change_of
from hadelect.replication.files.disk import GoneError, NewerError, NoRoomToSaveError, check_format
from hadelect.replication.files.file_tree import EntryPath, Tree
from hadelect.replication.files.manifest import EntryChange
from hadelect.replication.store import json_files
from hadelect.replication.store.saved_copies import (
    CopySource,
    Fill,
    SavedCopy,
    entries_in,
    write_file,
)
from hadelect.replication.store.store_parts import StoreParts
from hadelect.replication.watching.watches import is_small
from hadelect.system.paths import exists

DEFERRED, BASE, WHOLE, SURPLUS = "deferred", "base.json", "whole", "surplus"
FORMAT = 1  # Of base.json.
INCOMPLETE = "this disk has lost some of the copy's files"


@frozen_struct
class Base:
    """The content of base.json."""

    version: Version | None
    missing: tuple[tuple[int, bytes], ...]
    format: int = FORMAT


def read_base(path: Path) -> Base:
    """A damaged file names no version, so its copy will get an alarm."""
    try:
        stored = json.loads(path.read_bytes())
        check_format(path, stored, FORMAT)
        return msgspec.convert(stored, Base)
    except NewerError:
        raise
    except ValueError:
        return Base(None, ())


class DeferredCopies:
    """The saved copies that are not complete yet. The methods raise StoreError and OSError."""

    def __init__(self, parts: StoreParts) -> None:
        self._parts = parts
        self._differences = parts.copies_in(parts.copies.path.with_name(DEFERRED))
        self._waiting: dict[SavedCopy, Base] = {}
        self._steps: Generator[None, None, SavedCopy] | None = None
        self._damaged: set[SavedCopy] = set()
        with contextlib.ExitStack() as held:
            held.callback(self.close)
            self._load()
            held.pop_all()

    def _load(self) -> None:
        for difference in self._differences.all():
            if exists(path := difference.path / BASE):
                self._waiting[difference] = read_base(path)
            else:  # The work that would have replaced these files has not begun.
                self._differences.forget(difference.name)
        self._pin()

    def close(self) -> None:
        self._interrupt()
        self._differences.close()

    @property
    def has_work(self) -> bool:
        return bool(self._waiting)

    def is_allowed(self, base: VersionRow, how: Save) -> bool:
        """Return whether a copy may be deferred. Its base must be whole, and must stay so."""
        parts = self._parts
        # The live files and their version may both need a copy.
        twice = CopySource("", 2 * _size_of(base), (), count=2 * base.entries)
        return (
            how.concern is not Concern.ALARM
            and not is_small(base.entries)
            and base in parts.whole_versions()
            and base.id >= parts.packs.restorable_from
            and not parts.room.is_second_copy_stopped
            and parts.room.has_plenty_for(twice)
        )

    def add(
        self,
        base: VersionRow,
        difference: CopySource,
        missing: Iterable[EntryPath],
        why: tuple[Save, BreakCause | None],
    ) -> SavedCopy:
        """Save the entries in `difference` now. The rest of the copy will come from `base`."""
        copy = self._differences.save(difference, *why)
        plan = Base(base.lineage.version, tuple(missing))
        try:
            json_files.write(copy.path / BASE, msgspec.to_builtins(plan))
        except OSError:
            self._differences.forget(copy.name)
            raise
        self._waiting[copy] = plan
        self._pin()
        return copy

    def forget(self, difference: SavedCopy) -> None:
        self._interrupt()
        del self._waiting[difference]
        self._pin()
        self._differences.forget(difference.name)

    def advance(self, seconds: float) -> SavedCopy | None:
        """Write for about `seconds`, and return the saved copy if one has become complete."""
        difference, until = next(iter(self._waiting)), time.monotonic() + seconds
        self._parts.reader.forget()
        try:
            self._parts.copies.make_room(CopySource(difference.name, 0, ()))
            steps, self._steps = self._steps or self._write(difference), None
            with self._parts.catalog.reading():
                next(steps)
                while time.monotonic() < until:
                    next(steps)
            self._steps = steps
        except StopIteration as end:
            self.forget(difference)
            return cast("SavedCopy", end.value)
        except GoneError:
            self._damaged.add(difference)
        except NoRoomToSaveError:
            self.forget(difference)
            self._parts.room.report_deleted(difference)
        finally:
            self._parts.reader.forget()
        return None

    def _interrupt(self) -> None:
        if self._steps is not None:
            self._steps.close()
            self._steps = None

    def _pin(self) -> None:
        found = (self._parts.catalog.find(base.version) for base in self._waiting.values())
        self._parts.room.deferred = {version.id for version in found if version}

    def _write(self, difference: SavedCopy) -> Generator[None, None, SavedCopy]:
        parts, base = self._parts, self._waiting[difference]
        version = parts.catalog.find(base.version)
        # Any value of `parted_ms` marks the copy as left behind.
        how = Save(
            difference.because, difference.concern, Millis(0) if difference.is_left_behind else None
        )
        if version is None or difference in self._damaged:
            how = Save(f"{how.because}; {INCOMPLETE}", Concern.ALARM)
        for name in (WHOLE, SURPLUS):  # An interrupted attempt has left these.
            yield from _removal_steps(difference.path / name)
        with (
            self._differences.trees_of(difference.path) as trees,
            contextlib.closing(parts.copies_in(difference.path / WHOLE)) as drafts,
        ):
            source = CopySource(
                difference.name,
                difference.size + (_size_of(version) if version else 0),
                self._entries(trees, base, version, is_damaged=difference in self._damaged),
                difference.digest if how.concern is not Concern.ALARM else "",
                version.entries if version else 0,
                difference.position,
                difference.taken_at,
            )
            parts.copies.make_room(source)
            draft = yield from drafts.steps(source, how, difference.cause)
        for older in parts.copies.surplus([], coming=[draft]):
            (difference.path / SURPLUS).mkdir(exist_ok=True)
            older.path.rename(difference.path / SURPLUS / older.name)
        yield from _removal_steps(difference.path / SURPLUS)
        return parts.copies.take_draft(dataclasses.replace(draft, name=difference.name))

    def _entries(
        self, trees: list[Tree], base: Base, version: VersionRow | None, *, is_damaged: bool
    ) -> Iterator[tuple[EntryChange, Fill]]:
        left_out = set(base.missing)
        for entry, fill in entries_in(trees):
            left_out.add((entry.root, entry.path))
            yield entry, fill

        def write(number: int, row: Row, into: int) -> None:
            with contextlib.suppress(*[GoneError] * is_damaged):
                write_file(self._parts.reader, number, row, into)

        if version is not None:
            for row in self._parts.reader.rows.of(version.id):
                if (row.root, row.path) not in left_out:
                    yield change_of(row), partial(write, version.id, row)


def _removal_steps(path: Path) -> Iterator[None]:
    fd = os.open(path.parent, disk.DIRECTORY)
    try:
        yield from disk.removal_steps(fd, os.fsencode(path.name))
    finally:
        os.close(fd)


def _size_of(version: VersionRow) -> int:
    return version.size + version.entries * DISK_PAGE
