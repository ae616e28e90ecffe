"""The store on a real disk: one store takes versions, another receives and installs them."""

import contextlib
import errno
import fcntl
import os
import shutil
import sqlite3
import subprocess
import threading
from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Lineage, TermEnd, Version, contains
from hadelect.core.vocabulary import Term
from hadelect.replication.files import blocks, disk
from hadelect.replication.files.disk import (
    EmptyStateError,
    GoneError,
    LockedError,
    ParentReplacedError,
    StoreError,
    UnstableError,
)
from hadelect.replication.files.file_tree import signature
from hadelect.replication.files.manifest import BLOCK, EntryChange, EntryKind, InvalidFromPeer
from hadelect.replication.store import second_copy, store_parts
from hadelect.replication.store.version_store import Options, Store
from hadelect.supervisor import state_lock
from hadelect.system.mounts import mounts_within
from tests.replication.stores import (
    ALARM,
    Member,
    finish_catch_up,
    have_same_files,
    read_tree,
    replicate,
    send,
    write_sample_state,
)
from tests.support import needs


def test_a_version_is_replicated_with_names_contents_modes_owners_and_times(
    source: Member, target: Member
) -> None:
    assert source.snap() is not None
    assert source.snap() is None
    assert not source.store.look().dirty
    replicate(source, target)
    assert have_same_files(source, target)
    assert target.store.held == source.store.held
    assert not target.store.look().dirty


def test_only_changed_blocks_are_sent(source: Member, target: Member) -> None:
    source.snap()
    replicate(source, target)
    with source.queue.open("ab") as file:
        file.write(b"x" * BLOCK)
    source.snap()
    assert replicate(source, target) <= 2 * BLOCK
    source.queue.chmod(0o600)
    source.snap()
    assert replicate(source, target) == 0
    assert have_same_files(source, target)


def remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def test_a_received_version_is_not_installed_while_a_scheduler_runs(
    source: Member, target: Member
) -> None:
    source.snap()
    send(source, target)
    with target.lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_SH)
        assert target.store.received is not None
        with pytest.raises(LockedError, match="a scheduler runs"):
            target.store.install(target.store.received)
        assert not target.queue.exists()
    target.reopen()
    assert target.store.received == source.store.held
    target.store.install(target.store.received)
    assert have_same_files(source, target)


@pytest.mark.ci
def test_a_kept_version_can_be_restored_and_a_dropped_one_cannot(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_parts, "MIN_KEPT_SECONDS", 0.0)
    lines, trees = [], []
    for turn in range(5):
        with source.queue.open("r+b") as file:
            file.write(b"turn %d" % turn)
        lines.append(source.snap())
        trees.append(read_tree(source.queue))
    assert len(source.store.versions()) == 3
    old = lines[1]
    assert old is not None
    restored = source.store.restore(old.version, source.lineage_of(2))
    assert restored.version.term == 2
    assert read_tree(source.queue)[b""][3] == trees[1][b""][3]
    assert not source.store.look(exact=True).dirty
    replicate(source, target)
    assert read_tree(source.queue)[b""][3] == read_tree(target.queue)[b""][3]
    assert lines[2] is not None
    with pytest.raises(GoneError):
        source.store.restore(lines[2].version, source.lineage_of(3))


def test_a_missing_root_is_reported_from_the_first_version_on(
    source: Member, target: Member
) -> None:
    assert source.store.expected_files.missing() == ""
    source.queue.rename(source.queue.with_name("elsewhere"))
    assert source.store.expected_files.missing() == ""
    source.queue.with_name("elsewhere").rename(source.queue)
    source.snap()
    replicate(source, target)
    for member in (source, target):
        assert member.store.expected_files.missing() == ""
        member.queue.unlink()
        assert f"{member.queue} is not there" in member.store.expected_files.missing()
        with pytest.raises(EmptyStateError, match="is not there"):
            member.store.mark(lambda digest: Lineage(Version(Term(9), 1, digest)))


def test_a_file_that_a_power_cut_left_empty_is_brought_back(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A running scheduler may empty a file. A file that is empty after a reboot is a loss."""
    source.snap()
    kept = source.queue.read_bytes()
    source.queue.write_bytes(b"")
    assert not source.store.look().missing
    monkeypatch.setattr(state_lock, "boot_id", lambda: "the next boot")
    source.reopen()
    finish_catch_up(source)
    assert "has been empty since this machine rebooted" in source.store.look().missing
    with pytest.raises(EmptyStateError, match="rebooted"):
        source.store.mark(source.lineage_of(2))
    held = source.store.held
    assert held is not None
    source.store.install(held)
    assert source.queue.read_bytes() == kept
    assert not source.store.look().missing


def test_an_empty_file_is_a_loss_if_the_power_cut_also_emptied_the_list_of_expected_files(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.snap()
    source.queue.write_bytes(b"")
    Path(state_lock.precheck_path(str(source.lock))).write_bytes(b"")
    monkeypatch.setattr(state_lock, "boot_id", lambda: "the next boot")
    source.reopen()
    assert "has been empty since" in source.store.look().missing


def test_a_file_that_was_checked_in_this_boot_may_be_emptied(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some schedulers truncate a file when they start."""
    source.snap()
    monkeypatch.setattr(state_lock, "boot_id", lambda: "the next boot")
    source.reopen()
    assert not source.store.look().dirty
    source.queue.write_bytes(b"")
    assert source.store.expected_files.missing() == ""


def test_consent_to_missing_files_ends_with_the_next_version(source: Member) -> None:
    source.snap()
    source.queue.unlink()
    source.store.expected_files.waive()
    assert source.store.expected_files.missing() == ""
    source.queue.write_bytes(b"new")
    source.snap()
    source.queue.unlink()
    assert source.store.expected_files.missing()


def test_a_missing_root_or_an_empty_state_gives_no_version(source: Member) -> None:
    source.snap()
    kept = source.queue.read_bytes()
    source.queue.unlink()
    assert "is not there" in source.store.look().missing
    with pytest.raises(EmptyStateError, match="is not there"):
        source.snap()
    source.queue.write_bytes(b"")
    for path in source.spool.iterdir():
        remove(path)
    assert source.store.look().empty
    with pytest.raises(EmptyStateError, match="all empty"):
        source.snap()
    held = source.store.held
    assert held is not None
    source.store.install(held)
    assert source.queue.read_bytes() == kept
    assert not source.store.look(exact=True).dirty


def test_the_first_version_of_a_term_sends_no_blocks(source: Member, target: Member) -> None:
    source.snap()
    replicate(source, target)
    marked = source.store.mark(source.lineage_of(5))
    assert str(marked.version) == "5.1"
    assert replicate(source, target) == 0
    assert target.store.held == marked


EVIL = [
    EntryChange(1, b"../out", EntryKind.FILE),
    EntryChange(1, b"/etc/passwd", EntryKind.FILE),
    EntryChange(1, b"a//b", EntryKind.FILE),
    EntryChange(7, b"", EntryKind.FILE),
    EntryChange(0, b"", EntryKind.SYMLINK, target=b"/etc"),
    EntryChange(1, b"gone", EntryKind.GONE),
]


@pytest.mark.parametrize("change", EVIL)
def test_a_manifest_entry_that_is_invalid_or_outside_its_root_is_refused(
    source: Member, target: Member, change: EntryChange
) -> None:
    lineage = source.snap()
    assert lineage is not None
    incoming = target.store.receive(lineage, None)
    with pytest.raises(InvalidFromPeer):
        incoming.entry(change)


def test_a_manifest_with_an_entry_below_a_link_is_refused(source: Member, target: Member) -> None:
    (source.spool / "way").symlink_to("/tmp")
    lineage = source.snap()
    assert lineage is not None
    incoming = target.store.receive(lineage, None)
    for change in source.store.read_only.changes(lineage.version, None):
        incoming.entry(change)
    incoming.entry(EntryChange(1, b"way/in", EntryKind.FILE))
    with pytest.raises(InvalidFromPeer, match="not in a directory"):
        list(incoming.missing())
    assert not target.spool.exists()


@pytest.mark.ci
def test_bad_blocks_are_refused(source: Member, target: Member) -> None:
    """The right block is still accepted, and is not requested again after a restart."""
    lineage = source.snap()
    assert lineage is not None
    incoming = target.store.receive(lineage, None)
    for change in source.store.read_only.changes(lineage.version, None):
        incoming.entry(change)
    ref = next(incoming.missing())
    (data,) = source.store.read_only.read(lineage.version, [ref])
    for bad in (data[:-1], data + b"x", bytes(len(data))):
        with pytest.raises(InvalidFromPeer):
            incoming.block(ref, bad)
    with pytest.raises(StoreError, match="missing"):
        incoming.complete()
    incoming.block(ref, data)
    target.reopen()
    assert send(source, target) == sum(map(len, (b"content", b"bytes")))
    older = Lineage(replace(lineage.version, sequence=lineage.version.sequence - 1))
    with pytest.raises(InvalidFromPeer, match="not newer"):
        source.store.receive(older, None)


def test_rot_in_the_second_copy_is_not_served(source: Member) -> None:
    """The damaged block is read from the live file instead."""
    lineage = source.snap()
    assert lineage is not None
    copy = source.path / ".job_queue.hadelect"
    known = copy.stat()
    with copy.open("r+b") as file:
        file.write(b"rotten")
    os.utime(copy, ns=(known.st_atime_ns, known.st_mtime_ns))
    refs = [ref for ref in _refs(source, lineage) if ref.root == 0]
    assert b"".join(source.store.read_only.read(lineage.version, refs)) == source.queue.read_bytes()


def _refs(source: Member, lineage: Lineage) -> list:  # type: ignore[type-arg]
    other = Member(source.path / "other")
    incoming = other.store.receive(lineage, None)
    for change in source.store.read_only.changes(lineage.version, None):
        incoming.entry(change)
    refs = list(incoming.missing())
    other.store.close()
    return refs


def test_a_snapshot_of_a_growing_log_has_a_prefix_of_it(source: Member) -> None:
    stop, written = threading.Event(), threading.Event()
    log = source.spool / "log"
    log.write_bytes(b"")

    def write() -> None:
        with log.open("ab", buffering=0) as file:
            number = 0
            while not stop.wait(0.001):
                file.write(b"line %09d\n" % number)
                number += 1
                written.set()

    def snapped() -> bool:
        written.clear()
        assert written.wait(10)
        return source.snap() is not None

    writer = threading.Thread(target=write)
    writer.start()
    try:
        assert all(snapped() for _ in range(10))
    finally:
        stop.set()
        writer.join()
    taken = (source.path / ".spool.hadelect" / "log").read_bytes()
    assert taken
    assert log.read_bytes().startswith(taken)


def test_a_store_in_use_and_a_root_that_cannot_be_exchanged_are_refused(
    source: Member, tmp_path: Path
) -> None:
    with pytest.raises(StoreError, match="in use"):
        source.open()
    with pytest.raises(StoreError, match="mount point"):
        Store.open(tmp_path / "r", [Path("/proc")], Options(source.lock))
    (tmp_path / "l").symlink_to(tmp_path)
    with pytest.raises(StoreError, match="symbolic link"):
        Store.open(tmp_path / "r", [tmp_path / "l"], Options(source.lock))


def test_a_catalog_without_store_numbers_is_opened_and_continued(source: Member) -> None:
    """An earlier release wrote such catalogs."""
    old = source.snap()
    assert old
    source.store.close()
    with contextlib.closing(sqlite3.connect(source.path / "replication/catalog.sqlite")) as db:
        db.execute("ALTER TABLE versions RENAME COLUMN store TO unused")
        db.execute("UPDATE versions SET ends = '[[0, 4]]'")
        db.commit()
    source.store = source.open()
    assert source.store.held == Lineage(old.version, (TermEnd(Term(0), 4),))
    source.queue.write_bytes(b"more")
    new = source.snap()
    assert new
    assert new.store == source.store.number == old.store
    assert contains(new, old)
    source.reopen()
    assert source.store.held == new


def test_a_time_alone_is_replicated(source: Member, target: Member) -> None:
    lineage = source.snap()
    replicate(source, target)
    os.utime(source.queue, ns=(1, 1_000_000_007))
    assert not source.store.look().dirty
    touched = source.snap()
    assert touched is not None
    assert lineage is not None
    assert touched.version.digest == lineage.version.digest
    assert replicate(source, target) == 0
    assert have_same_files(source, target)
    assert source.snap() is None


def test_replaced_files_are_saved_only_when_the_installation_gets_the_lock(
    source: Member, target: Member
) -> None:
    source.snap()
    write_sample_state(target)
    target.queue.write_bytes(b"another line")
    send(source, target)
    lineage = target.store.received
    assert lineage is not None
    with target.lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_SH)
        with pytest.raises(LockedError):
            target.store.install(lineage, ALARM)
    assert target.store.saved_copies() == []
    target.store.install(lineage, ALARM)
    (copy,) = target.store.just_saved
    assert (copy.path / "0.job_queue").read_bytes() == b"another line"
    assert have_same_files(source, target)


def test_a_failed_installation_leaves_no_saved_copy(source: Member, target: Member) -> None:
    """Otherwise each retry would leave another copy."""
    source.snap()
    replicate(source, target)
    target.queue.write_bytes(b"a stranger's")
    held = target.store.held
    assert held is not None
    with pytest.raises(GoneError, match="no longer stored"):  # The second copy is behind.
        target.store.install(held, ALARM)
    assert target.store.saved_copies() == []


def test_a_first_installation_does_not_save_empty_files_and_directories(
    source: Member, target: Member
) -> None:
    """The scheduler's package creates empty files and directories on a new standby."""
    source.snap()
    target.spool.mkdir()
    (target.spool / "empty").touch()
    send(source, target)
    assert target.store.received is not None
    target.store.install(target.store.received, ALARM)
    assert target.store.saved_copies() == []
    assert have_same_files(source, target)


@pytest.mark.parametrize("left", ["nothing", "directories", "some", "more"])
def test_a_partly_deleted_copy_is_saved_only_if_it_also_has_new_files(
    source: Member, target: Member, left: str
) -> None:
    source.snap()
    replicate(source, target)
    finish_catch_up(target)
    if left in {"nothing", "directories"}:
        target.queue.unlink()
        shutil.rmtree(target.spool)
    if left == "directories":
        target.spool.mkdir()
    if left in {"some", "more"}:
        (target.spool / "deep/er/file").unlink()
    if left == "more":
        (target.spool / "deep/new").touch()
    assert target.store.held is not None
    target.store.install(target.store.held, ALARM)
    assert bool(target.store.just_saved) is (left == "more")
    assert have_same_files(source, target)


def test_an_append_on_a_standby_is_saved_although_the_leader_also_appended(
    source: Member, target: Member
) -> None:
    source.snap()
    replicate(source, target)
    finish_catch_up(target)
    with source.queue.open("ab") as file:
        file.write(b"the leader's")
    source.snap()
    send(source, target)
    with target.queue.open("ab") as file:
        file.write(b"a stranger's")
    assert target.store.look().dirty
    assert target.store.received is not None
    target.store.install(target.store.received, ALARM)
    (copy,) = target.store.just_saved
    assert (copy.path / "0.job_queue").read_bytes().endswith(b"a stranger's")
    assert have_same_files(source, target)


@pytest.mark.ci
def test_the_held_version_can_be_repaired_after_a_newer_one_was_received(
    source: Member, target: Member
) -> None:
    source.snap()
    replicate(source, target)
    held, before = target.store.held, read_tree(target.queue)
    finish_catch_up(target)
    source.queue.write_bytes(b"newer")
    newer = source.snap()
    send(source, target)
    shutil.rmtree(target.spool)
    assert held is not None
    target.store.install(held)
    assert read_tree(target.queue) == before
    assert target.store.held == held
    assert not target.store.look(exact=True).dirty
    replicate(source, target)
    assert target.store.held == newer
    assert have_same_files(source, target)


def test_a_repair_that_loses_its_second_copy_keeps_the_held_version(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.snap()
    replicate(source, target)
    finish_catch_up(target)
    held = target.store.held
    assert held is not None
    shutil.rmtree(target.spool / "deep", ignore_errors=True)
    target.queue.write_bytes(b"damaged")

    def fail(*_: object) -> None:
        raise OSError(errno.EIO, "input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(disk, "exchange", fail)
        with pytest.raises(StoreError):
            target.store.install(held)
    (target.queue.parent / ".job_queue.hadelect").unlink()
    assert target.store.look().dirty
    assert target.store.held == held


def test_a_first_installation_saves_the_existing_files(source: Member, target: Member) -> None:
    source.snap()
    target.spool.mkdir()
    (target.spool / "empty").touch()
    (target.spool / "job").write_bytes(b"job")
    before = read_tree(target.spool)
    send(source, target)
    assert target.store.received is not None
    target.store.install(target.store.received, ALARM)
    assert read_tree(target.store.saved_copy("earlier-files").path / "1.spool") == before


def test_a_recent_version_is_served_even_beyond_the_limit_of_kept_versions(
    source: Member, target: Member
) -> None:
    """A peer may ask for an announced version after many newer ones were taken."""
    lines = []
    for turn in range(9):
        source.queue.write_bytes(b"turn %d" % turn)
        lines.append(source.snap())
    told = lines[5]
    assert told not in [kept.lineage for kept in source.store.versions()]
    for lineage in (told, lines[-1]):
        send(source, target, lineage)
    assert target.store.received == source.store.held


def test_a_lower_limit_of_kept_versions_applies_from_the_next_version_on(source: Member) -> None:
    for turn in range(4):
        source.queue.write_bytes(b"turn %d" % turn)
        source.snap()
    assert len(source.store.versions()) == 3
    source.store.keep = 1
    source.queue.write_bytes(b"last")
    source.snap()
    assert len(source.store.versions()) == 1


@pytest.mark.parametrize("room", [0, blocks.MAX_CACHED_BYTES])
def test_a_version_is_consistent_if_a_block_changes_between_hashing_and_copying(
    source: Member, monkeypatch: pytest.MonkeyPatch, room: int
) -> None:
    """The version has the block's old content if that fits into the cache, and else the new."""
    monkeypatch.setattr(blocks, "MAX_CACHED_BYTES", room)
    source.snap()
    with source.queue.open("r+b") as file:
        file.write(b"looked at")
    late = iter([b"copied in"])

    def race(step: str) -> None:
        if step == "committed" and (data := next(late, b"")):
            with source.queue.open("r+b") as file:
                file.write(data)

    monkeypatch.setattr(disk, "before", race)
    lineage = source.snap()
    assert lineage is not None
    monkeypatch.undo()
    taken = (source.path / ".job_queue.hadelect").read_bytes()
    assert taken.startswith(b"looked at" if room else b"copied in")
    assert taken[9:] == source.queue.read_bytes()[9:]
    refs = [ref for ref in _refs(source, lineage) if ref.root == 0]
    assert b"".join(source.store.read_only.read(lineage.version, refs)) == taken
    assert (source.snap() is not None) == bool(room)
    assert not source.store.look(exact=True).dirty


def test_rot_in_the_second_copy_is_found_and_repaired(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A large second copy is checked a part at a time, so this may take several versions."""
    monkeypatch.setattr(second_copy, "AT_ONCE", 2 * BLOCK)
    monkeypatch.setattr(second_copy, "FILES", 3)
    source.snap()
    replicate(source, target)
    finish_catch_up(target)
    rot(target, target.path / ".job_queue.hadelect", 4 * BLOCK)
    for turn in range(6):
        (source.spool / "fresh").write_bytes(b"%d" % turn)
        source.snap()
        replicate(source, target)
        finish_catch_up(target)
    assert target.store.rotten() == [target.queue]
    assert have_same_files(source, target)
    target.reopen()
    rot(target, target.path / ".job_queue.hadelect", BLOCK)
    (source.spool / "fresh").write_bytes(b"last")
    source.snap()
    assert replicate(source, target) == 4
    assert have_same_files(source, target)


def rot(member: Member, path: Path, at: int) -> None:
    """Change one byte without a change of the signature."""
    with path.open("r+b") as file:
        file.seek(at)
        file.write(b"?")
    row = member.store._parts.reader.rows.files_from(1 << 40, 0, b"")
    side = 1 - member.store._parts.catalog.live
    query = f"UPDATE entries SET sign{side} = ? WHERE id = ?"
    member.store._parts.catalog.db.execute(query, (signature(path.stat()), next(row).id))


def test_the_next_snapshot_is_exact_after_files_vanished_during_a_scan(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(40):
        (source.spool / f"job.{number:02}").write_bytes(b"%d" % number)
    source.snap()
    listed, opened = os.listdir, os.open
    doomed = [source.spool / f"job.{number:02}" for number in range(30)]

    def vanish() -> None:
        if doomed:
            doomed.pop().unlink()

    def listing(where: int) -> list[str]:
        found = listed(where)
        vanish()
        return found

    def opening(*arguments: object, **named: object) -> int:
        if arguments[0] == b"job.35":
            vanish()
            remove(source.spool / "job.39")
            (source.spool / "job.39").mkdir(exist_ok=True)
        return opened(*arguments, **named)  # type: ignore[arg-type]

    for number in range(30, 40):
        (source.spool / f"job.{number:02}").write_bytes(b"again %d" % number)
    monkeypatch.setattr(os, "listdir", listing)
    monkeypatch.setattr(os, "open", opening)
    with contextlib.suppress(UnstableError):
        source.snap()
    assert len(doomed) < 30
    monkeypatch.undo()
    source.snap()
    assert not source.store.look(exact=True).dirty
    assert read_tree(source.path / ".spool.hadelect") == read_tree(source.spool)


@pytest.mark.full
def test_versions_of_a_busy_directory_are_complete(source: Member, target: Member) -> None:
    stop = threading.Event()

    def work() -> None:
        number = 0
        while not stop.wait(0.005):
            number += 1
            (source.spool / f"new.{number % 20}").write_bytes(b"job %d" % number * 50)
            (source.spool / f"new.{number % 20}").replace(source.spool / f"job.{number % 50}")
            (source.spool / f"job.{(number + 25) % 50}").unlink(missing_ok=True)

    worker = threading.Thread(target=work)
    worker.start()
    taken = 0
    try:
        while taken <= 10:
            # None means that no job has come since the last snapshot.
            if source.snap() is not None:
                taken += 1
                replicate(source, target)
                assert not target.store.look(exact=True).dirty
    finally:
        stop.set()
        worker.join()
    source.snap()
    if source.store.held != target.store.held:
        replicate(source, target)
    assert have_same_files(source, target)


def fail_the_second_exchange(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = iter(range(9))

    def fail(step: str) -> None:
        if step == "exchange" and next(steps) == 1:
            raise OSError(errno.EIO, "gone")

    monkeypatch.setattr(disk, "before", fail)


def test_an_interrupted_switch_is_completed_only_when_no_scheduler_runs(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.snap()
    replicate(source, target)
    source.queue.write_bytes(b"new")
    (source.spool / "fresh").write_bytes(b"new")
    source.snap()
    send(source, target)
    fail_the_second_exchange(monkeypatch)
    lineage = target.store.received
    assert lineage is not None
    with pytest.raises(StoreError, match="the disk is failing"):
        target.store.install(lineage)
    monkeypatch.undo()
    with target.lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_SH)
        with pytest.raises(LockedError):
            target.store.look()
        target.store.close()
        with pytest.raises(LockedError):
            target.open()
        assert not (target.spool / "fresh").exists()
    target.store = target.open()
    assert have_same_files(source, target)
    assert target.store.held == lineage


@needs.LOOP_DISKS.mark
def test_an_interrupted_switch_is_undone_if_it_would_move_a_new_mount(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.snap()
    replicate(source, target)
    before, files, point = target.store.held, target.queue.read_bytes(), target.spool / "archive"
    source.queue.write_bytes(b"new")
    source.snap()
    send(source, target)
    fail_the_second_exchange(monkeypatch)
    with pytest.raises(StoreError, match="the disk is failing"):
        target.store.install(target.store.received)
    monkeypatch.undo()
    point.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "none", point], check=True)
    try:
        target.store.close()
        target.store = target.open()
        assert point.is_mount()
        assert (target.store.held, target.queue.read_bytes()) == (before, files)
    finally:
        for mount in mounts_within(target.path):
            subprocess.run(["umount", mount], check=True)
    replicate(source, target)
    assert have_same_files(source, target)


@pytest.mark.parametrize("lost", ["job_queue", "spool"])
def test_a_second_copy_that_is_deleted_during_an_installation_is_fetched_again(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    """For example, condor_preen may delete the second copy."""
    source.snap()
    replicate(source, target)
    before = target.store.held
    source.queue.write_bytes(b"new")
    (source.spool / "fresh").write_bytes(b"new")
    source.snap()
    send(source, target)

    def delete(step: str) -> None:
        if step == "committed":  # The plan of the switch has just been stored.
            monkeypatch.undo()
            disk.remove_tree(os.open(target.path, os.O_RDONLY), os.fsencode(f".{lost}.hadelect"))

    monkeypatch.setattr(disk, "before", delete)
    lineage = target.store.received
    assert lineage is not None
    with pytest.raises(GoneError, match="is gone, so the version is fetched again"):
        target.store.install(lineage)
    assert target.store.held == before
    assert not target.store.look(exact=True).dirty
    replicate(source, target)
    assert have_same_files(source, target)


@pytest.mark.ci
def test_the_store_opens_and_reports_the_loss_of_all_files_during_a_switch(
    source: Member, target: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.snap()
    replicate(source, target)
    source.queue.write_bytes(b"new")
    source.snap()
    send(source, target)

    def fail(step: str) -> None:
        if step == "exchange":
            raise OSError(errno.EIO, "gone")

    monkeypatch.setattr(disk, "before", fail)
    lineage = target.store.received
    assert lineage is not None
    with pytest.raises(StoreError, match="the disk is failing"):
        target.store.install(lineage)
    monkeypatch.undo()
    target.store.read_only.close()
    target.store._parts.close()
    os.close(target.store._lock)
    for path in (target.queue, target.spool):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
        copy = path.with_name(f".{path.name}.hadelect")
        shutil.rmtree(copy) if copy.is_dir() else copy.unlink()
    target.store = target.open()
    assert target.store.held == lineage
    assert target.store.look().missing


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
