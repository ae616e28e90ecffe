"""Saving and marking without room, without extended attributes, and without root's rights."""

import contextlib
import ctypes
import os
from pathlib import Path

import pytest

from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.versions import BreakCause
from hadelect.core.vocabulary import Term
from hadelect.replication.files.disk import NoRoomToSaveError, StoreError
from hadelect.replication.store.provenance_file import MARK_FILE
from hadelect.supervisor.linux import boot_id
from tests.replication.small_disks import LIBC, in_mount_namespace, mount
from tests.replication.stores import (
    ALARM,
    KEPT,
    Member,
    concerns,
    files_of,
    have_same_files,
    replace_files,
    snap_and_replicate,
    write_sample_state,
)
from tests.support import needs

NOBODY = 65534

pytestmark = needs.NAMESPACES.mark


def filled(path: Path) -> Member:
    member = Member(path)
    write_sample_state(member)
    return member


# --- No room to save ---


def replace_state(source: Member, member: Member, work: str, *, unsaved: bool) -> None:
    store, lineage_of = member.store, member.lineage_of(2)
    assert source.store.held is not None
    match work:
        case "install":
            store.install(source.store.held, ALARM, KEPT, unsaved=unsaved)
        case "snapshot":
            store.snapshot(lineage_of, gap=BreakCause.EDITED, unsaved=unsaved)
        case "adopt":
            store.adopt(lineage_of, unsaved=unsaved)
        case _:
            store.restore(source.store.held.version, lineage_of, unsaved=unsaved)


@pytest.mark.full
@pytest.mark.parametrize("lack", [b"size=8m", b"size=64m,nr_inodes=40"], ids=["bytes", "inodes"])
@pytest.mark.parametrize("work", ["install", "snapshot", "adopt", "restore"])
@in_mount_namespace
def test_without_room_nothing_is_replaced_until_it_is_waived(
    place: Path, work: str, lack: bytes
) -> None:
    source = filled(place / "source")
    for job in range(40):
        (source.spool / f"job.{job}").write_bytes(b"job")
    (place / "state").mkdir()
    member = Member(mount(place / "member", options=lack), place / "state")
    snap_and_replicate(source, member)
    member.queue.write_bytes(b"changed")
    before = files_of(member), member.store.held
    with pytest.raises(NoRoomToSaveError, match=r"1\.1 cannot be saved in .*/aside"):
        replace_state(source, member, work, unsaved=False)
    assert (files_of(member), member.store.held) == before
    assert not list((member.path / "replication/aside").iterdir())
    replace_state(source, member, work, unsaved=True)
    assert not member.store.look(exact=True).dirty
    assert have_same_files(source, member) is (work in {"install", "restore"})
    assert member.store.just_saved == member.store.saved_copies() == []


@in_mount_namespace
def test_a_file_that_cannot_be_read_is_not_lost_in_silence(place: Path) -> None:
    """Without root, the store refuses to replace such a file, or to restore a copy without it."""
    home = mount(place / "home")
    place.chmod(0o755)
    boot_id()  # This imports a codec, which the user `nobody` may be unable to read.
    os.setgid(NOBODY)
    os.setuid(NOBODY)
    LIBC.prctl(4, 1, 0, 0, 0)  # PR_SET_DUMPABLE: /proc/self is ours again.
    source, member = Member(home / "source"), Member(home / "member")
    source.spool.mkdir()
    source.queue.write_bytes(b"queue")
    snap_and_replicate(source, member)
    assert replace_files(source, member, held=KEPT) == ["1.1"]
    member.queue.write_bytes(b"changed")
    (member.spool / "closed").mkdir(0)
    assert member.store.last_changed()
    with pytest.raises(NoRoomToSaveError, match="closed: Permission denied"):
        replace_state(source, member, "install", unsaved=False)
    replace_state(source, member, "install", unsaved=True)
    assert have_same_files(source, member)
    (member.store.saved_copy("1.1").path / "0.job_queue").chmod(0)
    with pytest.raises(StoreError, match="may not read it"):
        member.store.restore("1.1", member.lineage_of(2))
    assert list(concerns(member)) == ["1.1"]


# --- The provenance and the mark ---


@in_mount_namespace
def test_the_provenance_is_written_on_a_full_disk(place: Path) -> None:
    member = filled(mount(place / "member", options=b"size=2m"))
    member.snap()
    with (member.path / "others").open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while file.write(bytes(4096)):
            pass
    member.store.persist(Provenance(Term(1), Phase.ENDED))
    assert b'"ended"' in (member.path / "replication/provenance.json").read_bytes()


@in_mount_namespace
def test_without_extended_attributes_the_mark_is_a_file(place: Path) -> None:
    member = Member(place / "member", mount(place / "state", b"ramfs"))
    write_sample_state(member)
    member.snap()
    member.queue.write_bytes(b"changed")
    member.reopen()
    assert (place / "state" / MARK_FILE).stat().st_size
    assert not member.store.look().other_directory
    mount(place / "state", b"ramfs")
    member.reopen()
    assert member.store.look().other_directory


@in_mount_namespace
def test_a_directory_that_was_too_full_for_a_mark_is_another_one(place: Path) -> None:
    """Otherwise the stale files below the mount would be taken for the state after an unmount."""
    source, state = filled(place / "source"), place / "state"
    state.mkdir()
    member = Member(place / "member", state)
    snap_and_replicate(source, member)
    mount(state, options=b"nr_inodes=1")
    member.reopen()
    assert member.store.provenance_file.is_other_directory
    remount = ctypes.c_ulong(32)
    assert LIBC.mount(b"none", os.fsencode(state), None, remount, b"nr_inodes=999") == 0
    source.queue.write_bytes(b"newer")
    snap_and_replicate(source, member)
    member.reopen()
    assert not member.store.provenance_file.is_other_directory
    member.store.close()
    assert LIBC.umount(os.fsencode(state)) == 0
    assert member.open().look().other_directory
