"""btrfs copies what is overwritten, for which a full disk has no room: our records are exempt."""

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
from tests import needs
from tests.e2e.disks import Disk, Failure

VOTERS = Voters((Name("cm1:51450"),))


@pytest.fixture
def disk() -> Iterator[Disk]:
    needs.require_file_system("btrfs")
    made = Disk("btrfs")
    yield made
    made.close()


def persisted(directory: Path, serial: int) -> tuple[RecordFile, str]:
    """The store of a life that writes once, and why it could not."""
    store = RecordFile(directory, VOTERS)
    answers: queue.Queue[str] = queue.Queue()
    store.persist(Record(serial=serial), lambda _, failed: answers.put(failed))
    failed = answers.get(timeout=60)
    store.close(60)
    return store, failed


def record(directory: Path) -> None:
    previous_run.record(str(directory), "namespace", os.getpid(), "", None)


def copied_at_every_write(path: Path, content: bytes) -> None:
    """As an earlier release made it."""
    path.write_bytes(content)


@pytest.mark.full
def test_a_full_disk_stops_no_write(disk: Disk) -> None:
    """Votes go on, and a scheduler can be started again."""
    state = disk.state
    persisted(state, 1)
    record(state)
    disk.fail(Failure.FULL)
    for serial in range(2, 9):
        assert persisted(state, serial)[1] == ""
        record(state)


def test_files_of_an_earlier_release_are_made_anew(disk: Disk, tmp_path: Path) -> None:
    """With what they hold; from then on a full disk stops no write."""
    persisted(tmp_path, 1)
    record(tmp_path)
    disk.state.mkdir()
    for name in (FILE, previous_run.FILE):
        copied_at_every_write(disk.state / name, (tmp_path / name).read_bytes())
    os.chown(disk.state / FILE, 65534, 65534)
    store, _ = persisted(disk.state, 2)
    assert store.found.record == Record(serial=1)
    assert not store.warnings
    assert (disk.state / FILE).stat().st_uid == 65534, "whoever it belonged to can open it"
    record(disk.state)
    disk.fail(Failure.FULL)
    assert persisted(disk.state, 3)[1] == ""
    record(disk.state)


@pytest.mark.full
def test_no_room_to_make_it_anew(disk: Disk, tmp_path: Path) -> None:
    """The old file goes on, and it is said what a full disk does."""
    persisted(tmp_path, 1)
    disk.state.mkdir()
    copied_at_every_write(disk.state / FILE, (tmp_path / FILE).read_bytes())
    disk.fail(Failure.FULL)
    store, _ = persisted(disk.state, 2)
    assert store.found.record == Record(serial=1)
    assert "make room" in store.warnings[0]
    assert sorted(path.name for path in disk.state.iterdir()) == [FILE, LOCK]
    disk.repair()
    store, failed = persisted(disk.state, 3)
    assert (store.warnings, failed) == ((), "")


def test_never_two_while_it_is_made_anew(
    disk: Disk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another HAD opens the file at any moment of the change, by its old name or by its new one:
    it is locked.
    """
    persisted(tmp_path, 1)
    disk.state.mkdir()
    path = disk.state / FILE
    copied_at_every_write(path, (tmp_path / FILE).read_bytes())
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


def test_a_directory_that_compresses(disk: Disk) -> None:
    """What is compressed cannot be overwritten in place: our records are not."""
    disk.state.mkdir()
    subprocess.run(["chattr", "+c", disk.state], check=True)
    path = str(disk.state / "record")
    double_slot_file.create(path, b"{}")
    fd = os.open(path, os.O_RDWR)
    disk.fail(Failure.FULL)
    double_slot_file.write(fd, double_slot_file.Slot(1, b"{}"))
    os.close(fd)
