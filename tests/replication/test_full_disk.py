"""A full or read-only disk: a clear message, the old version stays, and recovery afterwards."""

import contextlib
import ctypes
import os
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from hadelect.replication.__main__ import is_transient
from hadelect.replication.files.disk import StoreError
from hadelect.replication.files.manifest import BLOCK
from tests.replication.small_disks import LIBC, in_mount_namespace
from tests.replication.stores import (
    Member,
    have_same_files,
    read_tree,
    replicate,
    send,
    write_sample_state,
)
from tests.support import needs

MS_RDONLY, MS_REMOUNT = 1, 32

pytestmark = needs.NAMESPACES.mark


def _mount(target: Path, flags: int = 0) -> None:
    kind = b"none", os.fsencode(target), b"tmpfs"
    if LIBC.mount(*kind, ctypes.c_ulong(flags), b"size=2m") != 0:
        raise OSError(ctypes.get_errno(), "mount")


def _full(source: Member, disk: Path) -> None:
    target = Member(disk / "target")
    source.snap()
    replicate(source, target)
    before = read_tree(target.queue)
    small = source.queue.read_bytes()
    source.queue.write_bytes(os.urandom(60 * BLOCK))
    source.snap()
    with pytest.raises(StoreError, match="make room"):
        send(source, target)
    assert read_tree(target.queue) == before
    source.queue.write_bytes(small + b"more")
    source.snap()
    replicate(source, target)
    assert have_same_files(source, target)
    target.store.close()


def _full_at_a_start(source: Member, disk: Path) -> None:
    """The catalog has an incomplete version, which the store must delete when it opens."""
    target = Member(disk / "target")
    source.snap()
    replicate(source, target)
    target.store.close()
    with contextlib.closing(sqlite3.connect(target.path / "replication/catalog.sqlite")) as db:
        db.execute("INSERT INTO versions(complete, buckets) SELECT 0, buckets FROM versions")
        db.commit()
    with (disk / "others").open("wb", buffering=0) as others, contextlib.suppress(OSError):
        while others.write(bytes(BLOCK)):
            pass
    with pytest.raises(StoreError, match="is not full") as refused:
        target.open()
    assert is_transient(refused.value)
    (disk / "others").unlink()
    target.store = target.open()
    assert have_same_files(source, target)
    target.store.close()


def _read_only(source: Member, disk: Path) -> None:
    """Only the disk of the state becomes read-only. The catalog is on another disk."""
    state = disk.parent / "state"
    target = Member(state, disk)
    source.snap()
    replicate(source, target)
    before = read_tree(target.queue)
    source.queue.write_bytes(b"more")
    source.snap()
    _mount(disk, MS_REMOUNT | MS_RDONLY)
    with pytest.raises(StoreError, match="mount it read-write"):
        send(source, target)
    target.store.catch_up()
    assert read_tree(target.queue) == before
    _mount(disk, MS_REMOUNT)
    send(source, target)
    _mount(disk, MS_REMOUNT | MS_RDONLY)
    assert target.store.received is not None
    with pytest.raises(StoreError, match="mount it read-write"):
        target.store.install(target.store.received)
    assert read_tree(target.queue) == before
    assert target.store.held != source.store.held
    with pytest.raises(StoreError, match="mount it read-write"):
        target.store.look()
    _mount(disk, MS_REMOUNT)
    lineage = source.store.held
    assert lineage is not None
    target.store.install(lineage)
    assert have_same_files(source, target)
    assert not target.store.look(exact=True).dirty
    target.store.close()


@pytest.mark.full
@pytest.mark.parametrize("story", [_full, _full_at_a_start, _read_only])
@in_mount_namespace
def test_a_full_or_read_only_disk_keeps_its_version_and_recovers(
    story: Callable[[Member, Path], None], tmp_path: Path
) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()
    source = Member(tmp_path / "source")
    write_sample_state(source)
    _mount(disk)
    story(source, disk)
