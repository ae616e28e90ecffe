"""When a disk fills, the store warns, drops old versions, and then drops routine saved copies."""

import os
import shutil
from pathlib import Path

import pytest

from hadelect.core.replication.room import MIB, RESERVE_SHARE
from hadelect.core.replication.versions import BreakCause
from hadelect.replication.files.disk import NoRoomToSaveError, ReplacedError, StoreError
from tests.replication.small_disks import (
    DISK,
    free_bytes,
    in_mount_namespace,
    leave_free,
    on_a_small_disk,
    with_versions_and_copies,
)
from tests.replication.stores import (
    Member,
    concerns,
    files_of,
    have_same_files,
    replace_files,
    rewrite_queue,
    saved_files,
    send,
    snap_and_replicate,
    version_names,
)
from tests.support import needs

RESERVE = DISK // RESERVE_SHARE


@pytest.mark.full
@needs.NAMESPACES.mark
@pytest.mark.parametrize("role", ["leader", "standby"])
@in_mount_namespace
def test_old_versions_leave_the_scheduler_room_to_rewrite_its_file(place: Path, role: str) -> None:
    """Each version that is still listed can be restored, also after a restart."""
    small = on_a_small_disk(place)
    leader = small if role == "leader" else Member(place / "leader")
    leave_free(small, 8 * MIB)
    contents = {}
    for _ in range(8):
        rewrite_queue(leader)
        leader.snap() if leader is small else snap_and_replicate(leader, small)
        contents[version_names(small)[0]] = files_of(small)
        assert free_bytes(small) >= RESERVE + MIB // 2
    report = small.store.check_room()
    assert report.dropped_versions
    assert "room is short" in report.warnings[0]
    leave_free(small, RESERVE + MIB // 2)
    small.store.check_room()
    listed = version_names(small)
    small.reopen()
    assert version_names(small) == listed
    assert 1 < len(listed) < 5
    (small.path / "others").unlink()
    assert not small.store.check_room().warnings
    small.store.restore(small.store.versions()[-1].lineage.version, small.lineage_of(2))
    assert files_of(small) == contents[listed[-1]]


@pytest.mark.ci
@needs.NAMESPACES.mark
@in_mount_namespace
def test_when_others_fill_the_disk_only_alarms_stay(place: Path) -> None:
    _, small = with_versions_and_copies(place)
    for size, versions, copies in (
        (RESERVE + 3 * MIB // 2, ["1.3", "1.2", "1.1"], ["1.1", "1.2"]),
        (RESERVE + MIB // 2, ["1.3", "1.2"], ["1.1", "1.2"]),
        (0, ["1.3"], ["1.1"]),
    ):
        leave_free(small, size)
        assert small.store.check_room().warnings
        assert (version_names(small), list(concerns(small))) == (versions, copies)


@pytest.mark.full
@needs.NAMESPACES.mark
@pytest.mark.parametrize("enough", [True, False])
@in_mount_namespace
def test_room_is_made_for_a_copy_only_if_that_is_enough(place: Path, enough: bool) -> None:
    _, small = with_versions_and_copies(place)
    before = files_of(small)
    small.queue.write_bytes(b"edited")
    leave_free(small, 31 * MIB // 2 if enough else 13 * MIB)
    if enough:
        small.store.snapshot(small.lineage_of(2), gap=BreakCause.EDITED)
        assert concerns(small) == {"1.1": "alarm", "1.3": "alarm"}
        assert saved_files(small, "1.3") == before
        return
    with pytest.raises(NoRoomToSaveError, match="MiB more must be free"):
        small.store.snapshot(small.lineage_of(2), gap=BreakCause.EDITED)
    assert (len(version_names(small)), list(concerns(small))) == (3, ["1.1", "1.2"])


@pytest.mark.full
@needs.NAMESPACES.mark
@pytest.mark.parametrize("source", ["copy", "version"])
@in_mount_namespace
def test_a_restore_does_not_delete_its_source_for_room(place: Path, source: str) -> None:
    _, small = with_versions_and_copies(place)
    name = "1.2" if source == "copy" else "1.1"
    wanted = name if source == "copy" else small.store.versions()[-1].lineage.version
    files = saved_files(small, name)
    leave_free(small, 31 * MIB // 2)
    with pytest.raises(NoRoomToSaveError):
        small.store.restore(wanted, small.lineage_of(2))
    leave_free(small, RESERVE)
    small.store.restore(wanted, small.lineage_of(2), unsaved=True)
    assert files_of(small) == files


@pytest.mark.ci
@needs.NAMESPACES.mark
@in_mount_namespace
def test_old_versions_are_deleted_only_for_a_version_that_then_fits(place: Path) -> None:

    leader, small = with_versions_and_copies(place)
    leave_free(small, 3 * MIB)
    leader.spool.mkdir()
    for number in range(4):
        (leader.spool / str(number)).write_bytes(os.urandom(2 * MIB))
    leader.snap()
    with pytest.raises(StoreError, match=r"needs 9 MiB more.*make room"):
        send(leader, small)
    assert (len(version_names(small)), list(concerns(small))) == (3, ["1.1", "1.2"])
    for number in range(2):
        (leader.spool / str(number)).unlink()
    leader.snap()
    replace_files(leader, small)
    assert have_same_files(leader, small)
    assert list(concerns(small)) == ["1.1"]
    assert free_bytes(small) >= RESERVE


@needs.NAMESPACES.mark
@in_mount_namespace
def test_a_leader_below_the_floor_still_takes_and_serves_small_changes(place: Path) -> None:
    """The scheduler cannot move without new versions. Only the routine saved copy is left out."""
    small, standby = on_a_small_disk(place), Member(place / "standby")
    rewrite_queue(small)
    small.spool.mkdir()
    logs = [small.spool / f"{number}.log" for number in range(5)]
    for log in logs:
        log.write_bytes(b"a line")
    before = small.snap()
    leave_free(small, RESERVE // 2)
    for log in logs:
        log.rename(f"{log}.1")
        log.touch()
    small.snap()
    send(small, standby, before)
    replace_files(small, standby)
    assert have_same_files(small, standby)
    assert concerns(small) == {}


@pytest.mark.parametrize("part", ["", "packs", "aside", "catalog.sqlite"])
def test_a_deleted_store_continues_its_version_after_a_restart(source: Member, part: str) -> None:
    source.snap()
    source.queue.write_bytes(b"changed")
    source.snap()
    path = source.path / "replication" / part
    shutil.rmtree(path) if path.is_dir() else path.unlink()
    for work in (source.snap, source.store.check_room):
        with pytest.raises(ReplacedError, match="replication or a part of it was deleted"):
            work()
    source.reopen()
    assert version_names(source) == (["1.2"] if part in {"", "packs"} else ["1.2", "1.1"])
    source.queue.write_bytes(b"changed again")
    assert str(source.snap().version) == "1.3"
