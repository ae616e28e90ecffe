"""A restore that has passed its check succeeds, and a check that refuses has changed nothing."""

import os
import shutil
from pathlib import Path

import pytest

from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.room import MIB, Amount
from hadelect.replication.files.disk import NoRoomToSaveError, StoreError
from hadelect.replication.store.named_copy import Content
from tests.replication.small_disks import (
    in_mount_namespace,
    leave_free,
    mount,
    with_versions_and_copies,
)
from tests.replication.stores import Member, concerns, files_of, rewrite_queue, version_names
from tests.support import needs

# The count and the size of the files: first in the state to restore, and then in the present state.
SHAPES = {
    "rewritten": ((8, MIB), (8, MIB)),
    "grows": ((16, MIB), (6, MIB)),
    "small files": ((400, 1), (150, 1)),
    "fewer but larger": ((8, MIB), (24, MIB // 4)),
}


def put_files(member: Member, count: int, size: int) -> None:
    shutil.rmtree(member.spool, ignore_errors=True)
    member.spool.mkdir()
    for number in range(count):
        (member.spool / str(number)).write_bytes(os.urandom(size))


def take_inodes(member: Member, left: int) -> list[Path]:
    taken = [member.path / f"other{n}" for n in range(os.statvfs(member.path).f_favail - left)]
    for path in taken:
        path.touch()
    return taken


@pytest.mark.full
@needs.NAMESPACES.mark
@pytest.mark.parametrize("kind", ["copy", "version"])
@pytest.mark.parametrize("case", ["plain", "unsaved", "edited", "inodes"])
@pytest.mark.parametrize("shape", SHAPES)
@in_mount_namespace
def test_the_least_room_that_passes_is_enough(
    place: Path, shape: str, case: str, kind: str
) -> None:
    member = Member(mount(place / "small", options=b"size=128m,nr_inodes=6400"))
    store, (earlier, present) = member.store, SHAPES[shape]
    put_files(member, *earlier)
    member.snap()
    wanted, (kept,) = files_of(member), store.versions()
    source = store.save_held("a test", None) if kind == "copy" else kept.lineage.version
    put_files(member, *present)
    member.snap()
    if case == "edited":
        put_files(member, *present)
    outlook = Outlook(saves_files=case == "edited", unsaved=case == "unsaved")
    before, most = (
        (version_names(member), concerns(member)),
        Content("", kept.entries, kept.size).room,
    )
    others = take_inodes(member, 0) if case == "inodes" else []
    if not others:
        leave_free(member, 0)
    for step in range(60):
        try:
            store.restore_check.run(source, most, outlook, claims=True)
            break
        except NoRoomToSaveError:
            assert (version_names(member), concerns(member)) == before
        for path in others[step * 100 :][:100]:
            path.unlink()
        if not others:
            os.truncate(filler := member.path / "others", filler.stat().st_size - MIB)
    else:
        pytest.fail("the check never passes")
    store.restore(source.name if kind == "copy" else source, member.lineage_of(2))
    assert files_of(member) == wanted
    if case != "unsaved":
        undo = store.just_saved[0].name
        store.restore_check.release()
        while store.catch_up():
            pass
        store.check_room()
        assert undo in concerns(member)


@pytest.mark.ci
@needs.NAMESPACES.mark
@pytest.mark.parametrize("cause", ["a check", "a snapshot", "the next backup"])
@in_mount_namespace
def test_a_leftover_backup_goes_before_any_version(place: Path, cause: str) -> None:
    _, small = with_versions_and_copies(place)
    aside = small.store.copies.path
    left = shutil.copytree(aside / "1.2", aside / "backup-1.2-0000")
    (left / f"0.{small.queue.name}").write_bytes(os.urandom(4 * MIB))
    if cause == "a check":
        leave_free(small, MIB)
        small.store.check_room()
    elif cause == "a snapshot":
        leave_free(small, 3 * MIB // 2)
        rewrite_queue(small)
        small.snap()
    else:
        leave_free(small, 17 * MIB)
        small.store.restore_check.admit(Amount(MIB, 1))
    assert (version_names(small)[-1], list(concerns(small))) == ("1.1", ["1.1", "1.2"])


@pytest.mark.ci
@needs.NAMESPACES.mark
@in_mount_namespace
def test_nothing_is_deleted_for_a_copy_that_would_still_lack_inodes(place: Path) -> None:
    member = Member(mount(place / "small", options=b"size=64m,nr_inodes=1000"))
    for count in (1, 100):
        member.store.save_held("a test", None)
        put_files(member, count, 1)
        member.snap()
    take_inodes(member, 50)
    with pytest.raises(NoRoomToSaveError, match="inodes"):
        member.store.save_held("a test", None)
    assert list(concerns(member)) == ["1.1"]


def test_the_schedulers_last_writes_do_not_displace_the_chosen_version(source: Member) -> None:
    source.store.keep, version = 1, source.snap().version
    source.store.restore_check.run(version, Amount(), Outlook(is_written=True), claims=True)
    source.queue.write_bytes(b"written at the stop")
    source.snap()
    assert source.store.source_named(str(version)) == version


def test_a_faulty_set_up_is_found_by_the_check(source: Member) -> None:
    version = source.snap().version
    source.store.why_unsafe = lambda replaces: "a disk is mounted in the state" * replaces
    with pytest.raises(StoreError, match="mounted"):
        source.store.restore_check.run(version, Amount(), Outlook(), claims=False)


def test_a_restart_removes_a_backup_that_was_loaded_in_part(source: Member) -> None:
    partial = source.path / "replication/incoming/.partial"
    partial.mkdir(parents=True)
    source.reopen()
    assert not partial.exists()
