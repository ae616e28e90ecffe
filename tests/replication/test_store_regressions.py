"""Regression tests of the store: each of these cases once lost or altered data."""

import mmap
import os
import struct
import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.replication.files import blocks, disk, file_tree
from hadelect.replication.files.catalog import Row, why_unusable
from hadelect.replication.files.disk import ParentReplacedError, StoreError
from hadelect.replication.files.file_tree import signature
from hadelect.replication.files.manifest import BLOCK, RUN
from hadelect.replication.store import second_copy, store_parts
from hadelect.replication.store.second_copy import SecondCopyUpdate
from hadelect.replication.store.version_store import Options, Store
from tests import needs
from tests.replication.stores import Member, finish_catch_up, have_same_files, read_tree, replicate


@pytest.fixture
def pair(place: Path) -> Iterator[tuple[Member, Member]]:
    """A leader and a standby without any version."""
    both = Member(place / "leader"), Member(place / "standby")
    both[0].spool.mkdir()
    yield both
    for member in both:
        member.store.close()


@pytest.mark.parametrize("crowded", [True, False])
def test_old_versions_can_be_restored_after_an_interrupted_transfer(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch, crowded: bool
) -> None:
    """The transfer has overwritten blocks of the second copy, and then the standby takes over."""
    leader, standby = pair
    monkeypatch.setattr(store_parts, "MIN_KEPT_SECONDS", 0.0)
    monkeypatch.setattr(blocks, "MAX_WASTE", 0 if crowded else blocks.MAX_WASTE)
    old = os.urandom(2 * BLOCK)
    for number in range(4 if crowded else 1):
        (leader.spool / "n").write_bytes(b"%d" % number)
        leader.queue.write_bytes(old)
        leader.snap()
        replicate(leader, standby)
        finish_catch_up(standby)
    leader.queue.write_bytes(b"B" * BLOCK + old[BLOCK:])
    lineage, base = leader.snap(), standby.store.held
    assert lineage
    assert base
    incoming = standby.store.receive(lineage, base.version)
    for change in leader.store.read_only.changes(lineage.version, base.version):
        incoming.entry(change)
    refs = list(incoming.missing())
    for ref, data in zip(refs, leader.store.read_only.read(lineage.version, refs), strict=True):
        incoming.block(ref, data)
    incoming.close()
    standby.store.mark(standby.lineage_of(2))
    if not crowded:  # A day goes by.
        standby.store._parts.catalog.db.execute("UPDATE versions SET taken_at = taken_at - 90000")
    for number in range(2):
        standby.queue.write_bytes(b"%d" % number * BLOCK + old[BLOCK:])
        standby.store.snapshot(standby.lineage_of(2))
    older = standby.store.versions()[2:]
    assert older, "no version is left to restore"
    for kept in older:
        standby.store.restore(kept.lineage.version, standby.lineage_of(3))
        assert standby.queue.read_bytes() == old


def test_a_former_leaders_files_are_hashed_before_they_serve_as_the_second_copy(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A write to mapped memory may leave the file's time unchanged."""
    former, leader = pair
    # Limit the routine check for disk damage, which would otherwise find the change by itself.
    monkeypatch.setattr(second_copy, "AT_ONCE", BLOCK)
    data = former.spool / "db"
    data.write_bytes(b"o" * 3 * BLOCK)
    former.queue.write_bytes(b"q" * 12 * BLOCK)
    with data.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0:1] = mapped[BLOCK : BLOCK + 1] = b"p"
        former.wait_until_no_file_is_recent()
        former.snap()
        replicate(former, leader)
        finish_catch_up(leader)
        mapped[BLOCK : BLOCK + 5] = b"wrong"
    for number in range(3):
        (leader.spool / "x").write_bytes(b"%d" % number)
        leader.store.snapshot(leader.lineage_of(2))
        replicate(leader, former)
        assert have_same_files(leader, former)


@pytest.mark.ci
def test_a_former_leader_catches_up_in_pieces(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """All of its files are read again, but only the changed file is written."""
    former, leader = pair
    monkeypatch.setattr(blocks, "PIECE", BLOCK)
    former.queue.write_bytes(os.urandom(12 * BLOCK))
    for number in range(100):
        (former.spool / f"{number}").write_bytes(b"%d" % number)
    former.wait_until_no_file_is_recent()
    former.snap()
    replicate(former, leader)
    (leader.spool / "7").write_bytes(b"new")
    leader.store.snapshot(leader.lineage_of(2))
    replicate(leader, former)
    touched: list[bytes] = []
    settle = SecondCopyUpdate._set

    def seen(update: SecondCopyUpdate, row: Row, fd: int | None) -> None:
        touched.append(row.path)
        settle(update, row, fd)

    monkeypatch.setattr(SecondCopyUpdate, "_set", seen)
    pieces = 0
    while former.store.catch_up(0):
        pieces += 1
    assert pieces >= 112
    assert touched == [b"7"]
    assert read_tree(former.path / ".spool.hadelect") == read_tree(former.spool)


@pytest.mark.parametrize("more", [False, True])
def test_a_changed_state_file_setting_is_refused_and_the_check_predicts_it(
    pair: tuple[Member, Member], more: bool
) -> None:
    leader, _ = pair
    leader.store.close()
    roots = [leader.path / "elsewhere", leader.spool, *([leader.queue] if more else [])]
    catalog = leader.path / "replication/catalog.sqlite"
    before = sorted(catalog.parent.iterdir())
    foreseen = why_unusable(catalog, list(map(str, roots)))
    assert sorted(catalog.parent.iterdir()) == before
    with pytest.raises(StoreError, match="Moving the state to another directory") as refusal:
        Store.open(leader.path / "replication", roots, Options(leader.lock))
    assert str(refusal.value) == foreseen
    leader.store = leader.open()


def test_a_damaged_catalog_is_unusable_and_a_missing_one_is_not(tmp_path: Path) -> None:
    catalog = tmp_path / "catalog.sqlite"
    assert (why_unusable(catalog, []), catalog.exists()) == ("", False)
    catalog.write_text("no database" * 100)
    assert "cannot be used" in why_unusable(catalog, [])


def test_a_write_that_leaves_the_files_time_unchanged_is_still_copied(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel sets the time when a write begins, so the store must rely on inotify's event."""
    leader, _ = pair
    data = leader.spool / "data"
    data.write_bytes(b"half")
    leader.wait_until_no_file_is_recent()
    leader.snap()
    leader.snap()  # From here on, inotify watches the file.
    before = signature(data.stat())
    data.write_bytes(b"full")
    inode = data.stat().st_ino
    monkeypatch.setattr(
        file_tree, "signature", lambda found: before if found.st_ino == inode else signature(found)
    )
    assert leader.snap() is not None


def test_a_byte_that_is_changed_only_during_a_reflink_is_not_in_the_copy(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, _ = pair
    content = b"0" * 5 * RUN * BLOCK  # Too large for the BlockCache.
    leader.queue.write_bytes(content)
    leader.wait_until_no_file_is_recent()

    def clone(source: int, target: int, at: int, length: int) -> bool:
        """Imitate a file system with reflinks."""
        if length == 0:
            return False
        writer = os.open(leader.queue, os.O_WRONLY)
        os.pwrite(writer, b"1", at)
        os.pwrite(target, os.pread(source, length, at), at)
        os.pwrite(writer, b"0", at)
        os.close(writer)
        return True

    monkeypatch.setattr(disk, "clone", clone)
    leader.snap()
    assert (leader.path / ".job_queue.hadelect").read_bytes() == content


def test_a_snapshot_fails_with_a_remedy_if_a_root_becomes_a_link(
    pair: tuple[Member, Member],
) -> None:
    """Every peer would refuse such a version."""
    leader, _ = pair
    (leader.spool / "job").write_bytes(b"1")
    leader.snap()
    leader.spool.rename(leader.path / "big")
    leader.spool.symlink_to(leader.path / "big")
    with pytest.raises(StoreError, match="is a symbolic link; name what it points to"):
        leader.snap()


def test_a_replaced_parent_directory_is_an_error_until_it_is_back(
    pair: tuple[Member, Member], place: Path
) -> None:
    """The store's open directories then differ from those that a scheduler would find."""
    leader, standby = pair
    leader.queue.write_bytes(b"1")
    leader.snap()
    replicate(leader, standby)
    standby.path.rename(place / "hidden")
    standby.path.mkdir()
    with pytest.raises(ParentReplacedError, match="was something mounted there"):
        standby.store.look()
    standby.path.rmdir()
    (place / "hidden").rename(standby.path)
    assert not standby.store.look().dirty


@needs.OTHER_USERS.mark
def test_a_read_only_file_is_replicated_repeatedly_without_root(tmp_path: Path) -> None:
    child = os.fork()
    if child == 0:
        code = 1
        try:
            _as_nobody(tmp_path)
            code = 0
        finally:
            os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def _as_nobody(home: Path) -> None:
    # Use /dev/shm, because the user `nobody` may not enter pytest's directories.
    place = Path("/dev/shm", f"hadelect-{os.getpid()}")
    place.mkdir()
    os.chown(place, 65534, 65534)
    os.setgid(65534)
    os.setuid(65534)
    leader, standby = Member(place / "leader"), Member(place / "standby")
    leader.spool.mkdir()
    for number in range(3):
        new = leader.spool / "new"
        new.write_bytes(b"%d" % number)
        new.chmod(0o400)
        new.rename(leader.spool / "key")
        leader.snap()
        replicate(leader, standby)
        finish_catch_up(standby)
        assert have_same_files(leader, standby), home
    disk.remove_tree(os.open("/dev/shm", os.O_RDONLY), os.fsencode(place.name))


def test_an_acl_does_not_become_group_permissions_on_the_standby(
    pair: tuple[Member, Member], tmp_path: Path
) -> None:
    """ACLs are not replicated, and the group bits of a file with an ACL show only its mask."""
    leader, standby = pair
    leader.queue.write_bytes(b"secret")
    leader.queue.chmod(0o600)
    entries = ((1, 6, -1), (2, 6, 1234), (4, 0, -1), (16, 6, -1), (32, 0, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        os.setxattr(leader.queue, "system.posix_acl_access", acl)
    except OSError:
        needs.excuse("a file system with ACLs")
    leader.snap()
    replicate(leader, standby)
    assert leader.queue.stat().st_mode & 0o777 == 0o660
    assert standby.queue.stat().st_mode & 0o777 == 0o600


def test_holes_stay_holes(pair: tuple[Member, Member]) -> None:
    leader, standby = pair
    with (leader.spool / "sparse").open("wb") as file:
        file.truncate(32 << 20)
        file.seek(5 << 20)
        file.write(b"x")
    leader.snap()
    assert replicate(leader, standby) == BLOCK
    assert have_same_files(leader, standby)
    for copy in (standby.spool, leader.path / ".spool.hadelect"):
        assert (copy / "sparse").stat().st_blocks * 512 <= 1 << 20


@pytest.mark.full
def test_a_purge_of_many_files_takes_little_memory(pair: tuple[Member, Member]) -> None:
    """The removed entries are read in pages, not all at once."""
    leader, _ = pair
    for number in range(8_000):
        (leader.spool / f"{number:0100d}").touch()
    leader.snap()
    leader.store.scan_ahead()
    for file in leader.spool.iterdir():
        file.unlink()
    (leader.spool / "last").write_bytes(b"x")
    tracemalloc.start()
    leader.snap()
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 4 << 20
