"""What is replaced is saved first, as plain files, and one command brings it back."""

import fcntl
import os
import shutil
import time

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.room import NEWEST_KEPT, Series
from hadelect.core.replication.versions import BreakCause, Version
from hadelect.core.vocabulary import Millis
from hadelect.replication.files.disk import EmptyStateError, GoneError, LockedError, StoreError
from hadelect.replication.store import store_parts
from hadelect.replication.store.saved_copies import files_in, kept_version
from tests.replication.stores import (
    ALARM,
    KEPT,
    LEFTOVER,
    Member,
    concerns,
    files_of,
    have_same_files,
    replace_files,
    replicate,
    saved_files,
    snap_and_replicate,
)
from tests.support import needs

MIB = 1 << 20


def write(member: Member, content: bytes) -> Version:
    member.queue.write_bytes(content)
    lineage = member.snap()
    assert lineage is not None
    return lineage.version


def add_odd_files(member: Member) -> None:
    deep = member.spool.joinpath(*["d"] * 40)
    deep.mkdir(parents=True)
    (deep / ("n" * 255)).write_bytes(b"deep")
    (member.spool / "dangling").symlink_to("nowhere")
    if needs.OTHER_USERS.is_met:
        os.lchown(member.spool / "dangling", 56, 78)
    (member.spool / "program").write_bytes(b"program")
    (member.spool / "program").chmod(0o4555)
    os.utime(member.spool / "program", ns=(0, -5))
    with (member.spool / "holes").open("wb") as file:
        file.seek(5 * MIB + 3)
        file.write(b"middle")
        file.truncate(12 * MIB + 1)
    (member.spool / "d").chmod(0o555)


# --- What a copy holds ---


@pytest.mark.full
@pytest.mark.parametrize("name", ["1.1", "1.1-files"])
def test_a_saved_copy_and_its_restore_are_exact(source: Member, target: Member, name: str) -> None:
    add_odd_files(source)
    snap_and_replicate(source, target)
    held = files_of(target)
    (target.spool / "new").write_bytes(b"a stranger's")
    wanted = held if name == "1.1" else files_of(target)
    write(source, b"another line")
    assert replace_files(source, target, ALARM, KEPT) == ["1.1-files", "1.1"]
    target.reopen()
    assert concerns(target) == {"1.1": "kept", "1.1-files": "alarm"}
    assert saved_files(target, name) == wanted
    assert (target.store.saved_copy(name).path / "1.spool/holes").stat().st_blocks * 512 <= MIB
    target.store.restore(name, target.lineage_of(2))
    assert files_of(target) == wanted
    assert not target.store.look(exact=True).dirty
    replicate(target, source)
    assert have_same_files(source, target)


def test_the_copies_of_three_drills_are_kept(source: Member) -> None:
    """Each copy has the version, without the scheduler's later writes."""
    for number in range(4):
        write(source, b"%d" % number)
        wanted = files_of(source)
        source.queue.write_bytes(b"later")
        copy = source.store.save_held("a drill", Series.DRILL)
        assert saved_files(source, copy.name) == wanted
    assert concerns(source) == dict.fromkeys(("drill-1.2", "drill-1.3", "drill-1.4"), "kept")


def test_drills_do_not_delete_the_copy_before_an_upgrade(source: Member) -> None:
    write(source, b"old format")
    wanted, copy = files_of(source), source.store.save_held("an upgrade", None)
    for number in range(4):
        write(source, b"%d" % number)
        source.store.save_held("a drill", Series.DRILL)
    assert saved_files(source, copy.name) == wanted


def test_the_copy_of_a_drill_does_not_stand_in_for_the_copy_before_a_restore(
    source: Member,
) -> None:
    """Three more drills would delete the only copy that can undo the restore."""
    write(source, b"old")
    write(source, b"new")
    replaced = files_of(source)
    source.store.save_held("a drill", Series.DRILL)
    source.store.restore(source.store.source_named("1.1"), source.lineage_of(2))
    name = source.store.just_saved[0].name
    for _ in range(3):
        source.store.save_held("another drill", Series.DRILL)
    assert name in concerns(source)
    assert saved_files(source, name) == replaced


@pytest.mark.parametrize("accident", ["deleted", "overwritten"])
def test_a_version_is_saved_without_the_live_files(
    source: Member, target: Member, accident: str
) -> None:
    snap_and_replicate(source, target)
    held = files_of(target)
    if accident == "deleted":
        shutil.rmtree(target.spool)
    target.queue.write_bytes(bytes(target.queue.stat().st_size))
    write(source, b"another line")
    assert replace_files(source, target, held=ALARM) == ["1.1-files", "1.1"]
    assert saved_files(target, "1.1") == held


def test_a_lost_version_gets_no_copy_of_its_name(source: Member, target: Member) -> None:
    """Only the live files had version 1.1, and they were edited. The edited files are saved."""
    source.snap()
    replicate(source, target)
    target.queue.write_bytes(b"a stranger's")
    left = files_of(target)
    write(source, b"another line")
    assert replace_files(source, target, ALARM, ALARM) == ["1.1-files"]
    assert saved_files(target, "1.1-files") == left
    assert [path.name for path in (target.path / "replication/aside").iterdir()] == ["1.1-files"]


def test_holes_need_no_room(source: Member) -> None:
    os.truncate(source.queue, 100 * MIB)
    source.snap()
    parts = source.store._parts
    assert kept_version(parts.reader, parts.catalog.versions()[0]).size < 2 * MIB
    assert files_in([root.live for root in parts.roots], "1.1-files").size < 2 * MIB


# --- How many there are ---


def test_the_same_files_are_saved_once(source: Member, target: Member) -> None:
    """The files are saved again if they now need an alarm. Other content gets its own copy."""
    snap_and_replicate(source, target)
    for content, how, name in (
        (b"one", KEPT, "1.1-files"),
        (b"one", KEPT, "1.1-files"),
        (b"one", ALARM, "1.1-files-2"),
        (b"two", KEPT, "1.1-files-3"),
    ):
        (target.spool / "new").write_bytes(content)
        assert replace_files(source, target, how) == [name]
    assert list(concerns(target).values()) == ["kept", "alarm", "kept"]


@pytest.mark.parametrize("change", ["moved out", "edited"])
def test_a_version_is_saved_again_if_its_saved_copy_was_changed(
    source: Member, target: Member, change: str
) -> None:
    snap_and_replicate(source, target)
    assert replace_files(source, target, held=KEPT) == ["1.1"]
    assert replace_files(source, target, held=KEPT) == ["1.1"]
    assert target.store.source_named("1.1") == "1.1"
    file = target.store.saved_copy("1.1").path / "1.spool/deep/er/file"
    file.unlink() if change == "moved out" else file.write_bytes(b"CONTENT")
    assert isinstance(target.store.source_named("1.1"), Version)
    assert replace_files(source, target, held=KEPT) == ["1.1-2"]
    assert saved_files(target, "1.1-2") == files_of(source)


@pytest.mark.full
@pytest.mark.parametrize("step", [1, -1], ids=["in order", "the clock is set back"])
def test_leftovers_do_not_pile_up(
    source: Member, target: Member, step: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only old leftovers are deleted, never the one that was just saved."""
    snap_and_replicate(source, target)
    began = time.time()
    for turn, how in enumerate([KEPT, ALARM, *[LEFTOVER] * 6]):
        monkeypatch.setattr(time, "time", lambda turn=turn: began + step * turn)
        (target.spool / "new").write_bytes(b"%d" % turn)
        before = files_of(target)
        (name,) = replace_files(source, target, how)
        assert saved_files(target, name) == before
    assert sorted(concerns(target).values()) == ["alarm", "kept", *["leftover"] * NEWEST_KEPT]


@pytest.mark.parametrize(("parted_ms", "concern"), [(0, "leftover"), (3_600_000, "alarm")])
def test_a_leftover_with_an_hour_of_writes_has_an_alarm(
    source: Member, target: Member, parted_ms: int, concern: str
) -> None:
    snap_and_replicate(source, target)
    (target.spool / "new").write_bytes(b"written just now")
    replace_files(source, target, replace(LEFTOVER, parted_ms=Millis(parted_ms)))
    assert concerns(target) == {"1.1-files": concern}


def test_lost_writes_are_reported_although_an_equal_copy_was_saved_on_purpose(
    source: Member, target: Member
) -> None:
    """The second copy is KEPT too, as after a restart of the new leader's replication daemon."""
    snap_and_replicate(source, target)
    reported = []
    for how in (KEPT, replace(KEPT, parted_ms=Millis(0))):
        (target.spool / "new").write_bytes(b"written just now")
        (name,) = replace_files(source, target, how)
        reported.append(target.store.saved_copy(name).is_reported)
    assert reported == [False, True]
    assert target.store.copies.end_alarm(target.store.saved_copy(name), "it was restored")
    assert not target.store.saved_copy(name).is_reported


@pytest.mark.parametrize("why", ["", "[]", '{"because": "", "taken_at": 1, "concern": "new"}'])
def test_a_copy_with_an_invalid_why_json_has_an_alarm(
    source: Member, target: Member, why: str
) -> None:
    snap_and_replicate(source, target)
    replace_files(source, target, held=KEPT)
    (target.store.saved_copy("1.1").path / "why.json").write_text(why)
    assert concerns(target) == {"1.1": "alarm"}


def test_a_copy_stays_until_it_is_forgotten(source: Member, target: Member) -> None:
    snap_and_replicate(source, target)
    replace_files(source, target, held=ALARM)
    target.reopen()
    assert [(it.name, it.because) for it in target.store.saved_copies()] == [("1.1", "it forked")]
    target.store.discard("1.1")()
    assert not list((target.path / "replication/aside").iterdir())
    with pytest.raises(StoreError, match=r"no saved copy 1\.1"):
        target.store.discard("1.1")()


def test_a_deletion_that_was_cut_short_is_finished_at_the_next_start(source, target) -> None:
    snap_and_replicate(source, target)
    replace_files(source, target, held=ALARM)
    target.store.discard("1.1")
    assert not target.store.saved_copies()
    target.reopen()
    assert not list((target.path / "replication/aside").iterdir())


# --- Restore and adopt ---


@pytest.mark.parametrize("live", ["clean", "changed", "emptied"])
def test_a_restore_can_be_undone(source: Member, live: str) -> None:
    first, old = write(source, b"first"), files_of(source)
    write(source, b"second")
    if live == "emptied":
        shutil.rmtree(source.spool)
    if live != "clean":
        source.queue.write_bytes(b"third" if live == "changed" else b"")
    before = files_of(source)
    lineage = source.store.restore(first, source.lineage_of(2))
    assert lineage.last_break is not None
    assert (lineage.last_break.cause, files_of(source)) == (BreakCause.RESTORED, old)
    source.store.restore(source.store.just_saved[0].name, source.lineage_of(2))
    assert files_of(source) == before
    assert set(concerns(source).values()) == {"kept"}


def test_a_restore_keeps_all_listed_versions_until_the_next_day(
    source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [0.0]
    monkeypatch.setattr(time, "time", lambda: clock[0])
    contents = {}
    for session in range(2):
        for turn in range(12):
            clock[0] += 100
            taken = write(source, b"%d.%d" % (session, turn))
            contents[taken] = files_of(source)
        listed = [one.lineage.version for one in source.store.versions()]
        for version in reversed(listed):
            clock[0] += 100
            contents[source.store.restore(version, source.lineage_of(1)).version] = contents[
                version
            ]
            assert files_of(source) == contents[version]
            assert set(listed) <= {one.lineage.version for one in source.store.versions()}
    clock[0] += store_parts.LONG
    write(source, b"the next day")
    assert len(source.store.versions()) == source.store.keep


def test_a_restore_that_cannot_work_changes_nothing(source: Member) -> None:
    source.snap()
    source.queue.write_bytes(b"adopted")
    source.store.adopt(source.lineage_of(1))
    before, path = files_of(source), source.store.saved_copy("1.1").path
    with pytest.raises(
        GoneError, match=r"9\.9 is not stored here; .*1\.2, 1\.1; saved copies: 1\.1"
    ):
        source.store.source_named("9.9")
    with source.lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_SH)
        with pytest.raises(LockedError):
            source.store.restore("1.1", source.lineage_of(2))
        with pytest.raises(LockedError):
            source.store.adopt(source.lineage_of(2))
    shutil.rmtree(path / "1.spool")
    (path / "0.job_queue").unlink()
    with pytest.raises(EmptyStateError, match="nothing to restore"):
        source.store.restore("1.1", source.lineage_of(2))
    assert (files_of(source), list(concerns(source))) == (before, ["1.1"])


@pytest.mark.parametrize("had", ["no version", "the same", "another"])
def test_adopted_files_are_a_break(source: Member, target: Member, had: str) -> None:
    """The previous version is saved if its content differs."""
    if had != "no version":
        source.snap()
    held = files_of(source)
    if had == "another":
        source.queue.write_bytes(b"a backup")
    before = files_of(source)
    lineage = source.store.adopt(source.lineage_of(2))
    assert lineage.last_break is not None
    assert (lineage.last_break.place, lineage.last_break.cause) == ((2, 1), BreakCause.ADOPTED)
    assert concerns(source) == ({"1.1": "kept"} if had == "another" else {})
    assert all(saved_files(source, name) == held for name in concerns(source))
    replicate(source, target)
    assert files_of(source) == files_of(target) == before


def test_an_empty_state_cannot_be_adopted(target: Member) -> None:
    target.queue.touch()
    with pytest.raises(EmptyStateError, match="nothing to adopt"):
        target.store.adopt(target.lineage_of(1))
    assert target.store.held is None
