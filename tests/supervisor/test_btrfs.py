"""Our records turn off btrfs's copy-on-write, so that they can be overwritten on a full disk."""

import fcntl
import os
import queue
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.core.effects import Record
from hadelect.core.vocabulary import Name
from hadelect.state_dir.record_file import FILE, LOCK, RecordFile, StateDirError, Voters
from hadelect.supervisor import double_slot_file, previous_run
from tests.e2e.disks import Disk, Failure
from tests.support import needs

VOTERS = Voters((Name("cm1:51450"),))


@pytest.fixture
def disk() -> Iterator[Disk]:
    needs.require_file_system("btrfs")
    made = Disk("btrfs")
    yield made
    made.close()


def write_once(directory: Path, serial: int) -> tuple[RecordFile, str]:
    """Write one record. Return the closed file, and the error text if the write has failed."""
    store = RecordFile(directory, VOTERS)
    answers: queue.Queue[str] = queue.Queue()
    store.persist(Record(serial=serial), lambda _, failed: answers.put(failed))
    failed = answers.get(timeout=60)
    store.close(60)
    return store, failed


def record_tree(directory: Path) -> None:
    previous_run.record(str(directory), "namespace", os.getpid(), "", None)


def create_with_copy_on_write(path: Path, content: bytes) -> None:
    """Create the file as an earlier release did."""
    path.write_bytes(content)


@pytest.mark.full
def test_a_full_disk_stops_no_write(disk: Disk) -> None:
    state = disk.state
    write_once(state, 1)
    record_tree(state)
    disk.fail(Failure.FULL)
    for serial in range(2, 9):
        assert write_once(state, serial)[1] == ""
        record_tree(state)


def test_files_of_an_earlier_release_are_converted_with_their_content_and_owner(
    disk: Disk, tmp_path: Path
) -> None:
    write_once(tmp_path, 1)
    record_tree(tmp_path)
    disk.state.mkdir()
    for name in (FILE, previous_run.FILE):
        create_with_copy_on_write(disk.state / name, (tmp_path / name).read_bytes())
    os.chown(disk.state / FILE, 65534, 65534)
    store, _ = write_once(disk.state, 2)
    assert store.found.record == Record(serial=1)
    assert not store.warnings
    assert (disk.state / FILE).stat().st_uid == 65534, "the owner must stay the same"
    record_tree(disk.state)
    disk.fail(Failure.FULL)
    assert write_once(disk.state, 3)[1] == ""
    record_tree(disk.state)


@pytest.mark.full
def test_a_file_that_cannot_be_converted_on_a_full_disk_is_used_with_a_warning(
    disk: Disk, tmp_path: Path
) -> None:
    write_once(tmp_path, 1)
    disk.state.mkdir()
    create_with_copy_on_write(disk.state / FILE, (tmp_path / FILE).read_bytes())
    disk.fail(Failure.FULL)
    store, _ = write_once(disk.state, 2)
    assert store.found.record == Record(serial=1)
    assert "make room" in store.warnings[0]
    assert sorted(path.name for path in disk.state.iterdir()) == [FILE, LOCK]
    disk.repair()
    store, failed = write_once(disk.state, 3)
    assert (store.warnings, failed) == ((), "")


def test_the_old_and_the_new_file_are_both_locked_during_the_conversion(
    disk: Disk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_once(tmp_path, 1)
    disk.state.mkdir()
    path = disk.state / FILE
    create_with_copy_on_write(path, (tmp_path / FILE).read_bytes())
    opened: list[int] = []
    replace = os.replace

    def look(old: str, new: str) -> None:
        opened.append(os.open(path, os.O_RDWR))
        replace(old, new)
        opened.append(os.open(path, os.O_RDWR))

    monkeypatch.setattr(os, "replace", look)
    store = RecordFile(disk.state, VOTERS)
    try:
        assert len(opened) == 2
        for fd in opened:
            assert is_locked(fd)
        with pytest.raises(StateDirError, match="used by another HAD"):
            RecordFile(disk.state, VOTERS)
    finally:
        store.close(60)
    assert not any(map(is_locked, opened))
    for fd in opened:
        os.close(fd)


def is_locked(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    fcntl.flock(fd, fcntl.LOCK_UN)
    return False


def test_a_record_in_a_compressed_directory_can_be_written_on_a_full_disk(disk: Disk) -> None:
    """Compressed data cannot be overwritten in place."""
    disk.state.mkdir()
    subprocess.run(["chattr", "+c", disk.state], check=True)
    path = str(disk.state / "record")
    double_slot_file.create(path, b"{}")
    fd = os.open(path, os.O_RDWR)
    disk.fail(Failure.FULL)
    double_slot_file.write(fd, double_slot_file.Slot(1, b"{}"))
    os.close(fd)
