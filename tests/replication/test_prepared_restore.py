"""A restore whose long work is done while the scheduler still runs."""

import mmap
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.replication.files import disk
from hadelect.replication.store import prepared_restore
from hadelect.replication.watching import watches
from tests.replication.small_disks import in_mount_namespace, leave_free, mount
from tests.replication.stores import Member, files_of, read_tree, saved_files, write_sample_state
from tests.support import needs

JOBS = 12


def write_jobs(member: Member, text: str) -> None:
    for job in range(JOBS):
        (member.spool / f"jobs/{job}").mkdir(parents=True, exist_ok=True)
        (member.spool / f"jobs/{job}/script").write_text(f"{text} {job}")


@pytest.fixture
def member(place: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """A member with a large state. Each job differs between saved copy 1.1 and version 1.2."""
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(prepared_restore, "FEW", 0)
    member = Member(place / "member")
    write_sample_state(member)
    write_jobs(member, "old")
    member.snap()
    member.store.save_held("a backup", None)
    write_jobs(member, "new")
    member.wait_until_no_file_is_recent()
    member.snap()
    yield member
    member.store.close()


def restore(member: Member) -> list[object]:
    """Return the content of the copies that the restore has saved."""
    member.store.restore("1.1", member.lineage_of(1))
    saved: list[object] = [saved_files(member, copy.name) for copy in member.store.just_saved]
    assert not member.store.look().dirty
    member.store.end_restore()
    assert files_of(member) == saved_files(member, "1.1")
    assert not member.store.look(exact=True).dirty
    assert not (member.path / "replication/drafts").exists()
    return saved


@pytest.mark.parametrize("is_version", [False, True])
def test_only_the_last_write_is_copied_after_the_stop(member, is_version, monkeypatch):
    source, steps = member.store.versions()[-1].lineage.version if is_version else "1.1", []
    member.store.prepare_restore(source)
    member.store.catch_up()
    member.store.scan_ahead(again=True)
    member.store.check_room()
    member.queue.write_text("the last write")
    monkeypatch.setattr(disk, "before", steps.append)
    member.store.restore(source, member.lineage_of(1))
    assert not member.store.catch_up()
    # Six writes store the queue's replaced blocks for the older versions.
    assert (steps.count("create"), steps.count("write")) == (1, 1 + 6)
    assert files_of(member) == saved_files(member, "1.1")


def swap_kinds(spool: Path) -> None:
    shutil.rmtree(spool / "deep")
    (spool / "deep").symlink_to("jobs")
    (spool / "link").unlink()
    (spool / "link/below").mkdir(parents=True)


LAST_WRITES: dict[str, Callable[[Path], object]] = {
    "new job": lambda spool: shutil.copytree(spool / "jobs/1", spool / "jobs/new"),
    "purged job": lambda spool: shutil.rmtree(spool / "jobs/1"),
    "moved directory": lambda spool: (spool / "deep").rename(spool / "jobs/1/moved"),
    "mode": lambda spool: (spool / "jobs").chmod(0o750),
    "time": lambda spool: os.utime(spool / "jobs/1/script", (5, 5)),
    "kinds": swap_kinds,
    "all deleted": shutil.rmtree,
}


@pytest.mark.parametrize("is_early", [False, True], ids=["after", "before"])
@pytest.mark.parametrize("write", LAST_WRITES)
def test_the_held_version_and_the_last_files_are_saved(member, write, is_early):
    held = files_of(member)
    if is_early:
        LAST_WRITES[write](member.spool)
    member.store.prepare_restore("1.1")
    if not is_early:
        LAST_WRITES[write](member.spool)
    member.queue.write_text("the last write")
    last = files_of(member)
    assert restore(member) == [last, held]


@pytest.mark.parametrize("write", [Path.unlink, lambda path: path.write_text("rewritten")])
def test_older_versions_outlast_a_file_that_changes_at_the_stop_and_at_the_start(member, write):
    """The file is equal in all versions, and changes again before the second copy is updated."""
    oldest = member.store.versions()[-1].lineage.version
    member.store.prepare_restore("1.1")
    write(member.spool / "deep/er/file")
    member.store.restore("1.1", member.lineage_of(1))
    write(member.spool / "deep/er/file")
    member.store.end_restore()
    member.snap()
    member.store.restore(oldest, member.lineage_of(1))
    assert files_of(member) == saved_files(member, "1.1")


def test_unchanged_files_are_saved_once(member):
    held = files_of(member)
    member.store.prepare_restore("1.1")
    assert restore(member) == [held]


def test_a_write_through_a_mapping_is_saved(member):
    with (member.spool / "jobs/1/script").open("r+b") as file, mmap.mmap(file.fileno(), 0) as view:
        view[:1] = b"n"
        member.wait_until_no_file_is_recent()
        member.snap()
        member.store.prepare_restore("1.1")
        view[:1] = b"N"
    last = files_of(member)
    assert restore(member)[0] == last


def test_a_write_through_a_hard_link_is_saved(member):
    (member.path / "outside").hardlink_to(member.spool / "jobs/1/script")
    member.wait_until_no_file_is_recent()
    member.snap()
    member.store.prepare_restore("1.1")
    (member.path / "outside").write_text("changed")
    last = files_of(member)
    assert restore(member)[0] == last


SPOILERS: dict[str, Callable[[Member], object]] = {
    "snapshot": Member.snap,
    "restart": Member.reopen,
    "second copy": lambda member: (member.path / ".spool.hadelect/jobs/1/script").write_text("x"),
    "drafts": lambda member: shutil.rmtree(member.path / "replication/drafts"),
}


@pytest.mark.parametrize("spoiler", SPOILERS)
def test_a_spoiled_preparation_is_not_used(member, spoiler):
    held = files_of(member)
    member.store.prepare_restore("1.1")
    SPOILERS[spoiler](member)
    assert restore(member) == [held]


def test_a_preparation_that_is_given_up_changes_nothing(member):
    def seen() -> object:
        second = read_tree(member.path / ".spool.hadelect")
        return files_of(member), second, member.store.versions(), member.store.saved_copies()

    before = seen()
    member.store.prepare_restore("1.1")
    member.store.end_restore()
    assert seen() == before
    assert member.snap() is None


def test_nothing_is_prepared_while_the_scheduler_writes_to_the_second_copy(member):
    member.store.why_unsafe = lambda replaces: "" if replaces else "through a bind mount"
    with pytest.raises(disk.StoreError, match="bind mount"):
        member.store.prepare_restore("1.1")


@pytest.mark.ci
@needs.NAMESPACES.mark
@in_mount_namespace
def test_drafts_that_fill_the_disk_do_not_keep_the_store_from_opening(place):
    member = Member(mount(place / "small", options=b"size=64m"))
    member.queue.write_bytes(os.urandom(1 << 20))
    member.store.prepare_restore(member.snap().version)
    member.store.close()
    leave_free(member, 0)
    member.open().close()


def test_the_start_waits_for_no_further_reading_of_the_jobs(member, monkeypatch):
    member.store.prepare_restore("1.1")
    member.store.restore("1.1", member.lineage_of(1))
    opened, real = [], os.open
    monkeypatch.setattr(os, "open", lambda *a, **more: opened.append(a[0]) or real(*a, **more))
    assert not member.store.look(exact=True).dirty
    assert member.store.snapshot(member.lineage_of(1), exact=True) is None
    assert b"script" not in opened


def test_a_write_just_after_the_restore_is_noticed(member):
    member.store.prepare_restore("1.1")
    member.store.restore("1.1", member.lineage_of(1))
    (member.spool / "jobs/1/script").write_text("edited")
    assert member.store.look().dirty
