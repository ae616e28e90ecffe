"""election.record keeps every acknowledged write through a crash, and damage never resets it.

A record is current if it is the last one that the member has written since the boot. A marker file
in /dev/shm (LastWrite) identifies that record.
"""

import contextlib
import fcntl
import os
import queue
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from hadelect.core.effects import Record
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Name, Term
from hadelect.state_dir import record_file
from hadelect.state_dir.record_file import (
    FILE,
    LastWrite,
    Memory,
    RecordFile,
    StateDirError,
    Voters,
)
from hadelect.supervisor import double_slot_file
from tests.support import needs

VOTERS = Voters((Name("cm1:51450"), Name("cm2:51450")), (Name("w:51450"),))
RECORD = Record(serial=1, term=Term(64), vote=Name("cm1:51450"), clean=True)


def write(store: RecordFile, *records: Record) -> None:
    """Write the records, and wait until all are on disk."""
    answers: queue.Queue[tuple[int, str]] = queue.Queue()
    for record in records:
        store.persist(record, lambda serial, failed: answers.put((serial, failed)))
    assert [answers.get(timeout=60) for _ in records] == [(r.serial, "") for r in records]


def reopened(directory: Path, voters: Voters = VOTERS) -> RecordFile:
    store = RecordFile(directory, voters)
    store.close(60)
    return store


def test_a_missing_file_is_a_blank_member(tmp_path: Path) -> None:
    store = reopened(tmp_path / "not" / "there" / "yet")
    assert store.found.record is None
    assert store.voters == VOTERS


def test_a_missing_boot_id_is_refused_with_advice_for_containers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def boot_id() -> str:
        return Path("/proc/sys/not/there").read_text()

    monkeypatch.setattr(record_file, "boot_id", boot_id)
    with pytest.raises(
        StateDirError, match="/proc/sys/not/there: No such file .*let this container"
    ):
        RecordFile(tmp_path, VOTERS)


def test_what_was_written_is_found(tmp_path: Path) -> None:
    store = RecordFile(tmp_path, VOTERS)
    for serial in range(1, 6):
        write(store, replace(RECORD, serial=serial))
    store.close(60)
    assert reopened(tmp_path).found.record == replace(RECORD, serial=5)


def test_close_writes_what_is_queued(tmp_path: Path) -> None:
    store = RecordFile(tmp_path, VOTERS)
    for serial in range(1, 50):
        store.persist(replace(RECORD, serial=serial), lambda _serial, _failed: None)
    store.close(60)
    found = reopened(tmp_path).found.record
    assert found is not None
    assert found.serial == 49


def test_the_stored_list_changes_only_by_a_reset(tmp_path: Path) -> None:
    store = RecordFile(tmp_path, VOTERS)
    write(store, RECORD)
    store.close(60)
    other = Voters((Name("cm1:51450"), Name("cm9:51450")))
    assert reopened(tmp_path, other).voters == VOTERS
    store = RecordFile(tmp_path, other, reset_voters=True)
    store.close(60)
    assert store.voters == other
    assert store.found.record == RECORD
    assert reopened(tmp_path).voters == other
    assert reopened(tmp_path).found.record == replace(RECORD, started_without_record=True)


# --- whether the record is the newest of this boot ------------------------------------------------


def write_serials(directory: Path, *serials: int) -> bytes:
    """Open the file, write a record for each serial, close it, and return its bytes."""
    store = RecordFile(directory, VOTERS)
    write(store, *(replace(RECORD, serial=serial) for serial in serials))
    store.close(60)
    return (directory / FILE).read_bytes()


def is_current(directory: Path, content: bytes | None = None) -> bool:
    """Return whether a start finds a current record, after the file has got `content`."""
    if content is not None:
        (directory / FILE).write_bytes(content)
    return reopened(directory).current


def test_a_restored_older_copy_is_not_current_until_it_is_written_again(tmp_path: Path) -> None:
    """The copy lacks the promises that the member has made since."""
    older = write_serials(tmp_path, 1, 2)
    newer = write_serials(tmp_path, 3)
    assert is_current(tmp_path)
    assert not is_current(tmp_path, older)
    assert not is_current(tmp_path, newer), "HAD has since started without this record"
    (tmp_path / FILE).write_bytes(older)
    write_serials(tmp_path, 9)
    assert is_current(tmp_path)
    assert not is_current(tmp_path, newer)
    assert not is_current(tmp_path, older)


def test_an_older_copy_in_a_new_directory_of_the_same_name_is_not_current(tmp_path: Path) -> None:
    state = tmp_path / "state"
    older = write_serials(state, 1)
    write_serials(state, 2)
    state.rename(tmp_path / "kept")
    state.mkdir()
    assert not is_current(state, older)


def test_each_directory_has_its_own_marker(tmp_path: Path) -> None:
    content = write_serials(tmp_path / "a", 1)
    (tmp_path / "b").mkdir()
    assert not is_current(tmp_path / "b", content)
    write_serials(tmp_path / "b", 2)
    assert is_current(tmp_path / "a")


def test_a_refusal_keeps_nothing_open(tmp_path: Path) -> None:
    """Otherwise the next attempt would report that another HAD uses the directory."""
    write_serials(tmp_path, 1)
    (tmp_path / FILE).write_bytes(b"?" * 8192)
    for _ in range(2):
        with pytest.raises(StateDirError, match="is damaged"):
            RecordFile(tmp_path, VOTERS)


def test_the_record_in_an_earlier_state_directory_is_not_current(tmp_path: Path) -> None:
    """The promises that the member has made meanwhile are in the other directory."""
    key = str(tmp_path)  # The key must be unique, because all test runs share /dev/shm.
    for number, name in enumerate(("a", "b", "a")):
        store = RecordFile(tmp_path / name, VOTERS, key)
        assert not store.current
        write(store, replace(RECORD, term=Term(number)))
        store.close(60)
    store = RecordFile(tmp_path / "a", VOTERS, key)
    assert store.current
    store.close(60)


def test_a_record_is_not_current_after_a_change_of_the_mode(tmp_path: Path) -> None:
    """A member in mode none starts with any record, even with one from a backup."""
    for number, mode in enumerate(("majority", "none", "majority")):
        store = RecordFile(tmp_path, VOTERS, f"cm1 {mode}")
        assert not store.current
        write(store, replace(RECORD, term=Term(number)))
        store.close(60)


def test_a_record_of_another_boot_is_not_current(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_serials(tmp_path, 1)
    monkeypatch.setattr(record_file, "boot_id", lambda: "another")
    assert not is_current(tmp_path)


def test_a_new_list_makes_no_old_record_current(tmp_path: Path) -> None:
    other = Voters((Name("cm1:51450"), Name("cm9:51450")))
    older = write_serials(tmp_path, 1)
    write_serials(tmp_path, 2)
    RecordFile(tmp_path, other, reset_voters=True).close(60)
    assert is_current(tmp_path)
    (tmp_path / FILE).write_bytes(older)
    RecordFile(tmp_path, other, reset_voters=True).close(60)
    assert not is_current(tmp_path)


class Killed(BaseException):
    """Interrupts a write as SIGKILL would."""


@pytest.mark.full
@pytest.mark.parametrize("steps", range(4))
def test_the_record_is_current_after_a_kill_at_any_step_of_a_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps: int
) -> None:
    """A copy of the previous record is current only until the new one is acknowledged."""
    oldest = write_serials(tmp_path, 1)
    before = write_serials(tmp_path, 2)
    left, really = [steps], os.pwrite

    def pwrite(fd: int, data: bytes, offset: int) -> int:
        if not left[0]:
            raise Killed
        left[0] -= 1
        return really(fd, data, offset)

    store = RecordFile(tmp_path, VOTERS)
    told = False
    with monkeypatch.context() as patched:
        patched.setattr(os, "pwrite", pwrite)
        with contextlib.suppress(Killed):
            store._write(Memory(VOTERS, store._boot_id, replace(RECORD, serial=3)))
            told = True
    store.close(60)
    assert told == (steps == 3), "a write has three steps: marker, record, marker"
    assert is_current(tmp_path)
    assert is_current(tmp_path, before) == (not told)
    assert not is_current(tmp_path, oldest)


def test_the_record_stays_current_after_a_failed_write(tmp_path: Path) -> None:
    write_serials(tmp_path, 1)
    store = RecordFile(tmp_path, VOTERS)
    answers: queue.Queue[tuple[int, str]] = queue.Queue()
    good, store._fd = store._fd, os.open("/dev/full", os.O_RDWR)
    store.persist(RECORD, lambda serial, failed: answers.put((serial, failed)))
    assert answers.get(timeout=60)[1]
    os.close(store._fd)
    store._fd = good
    store.close(60)
    assert is_current(tmp_path)


def marker_of(directory: Path) -> Path:
    return LastWrite.path_for(directory)


def test_a_record_is_not_current_without_a_valid_marker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_serials(tmp_path, 1)
    marker_of(tmp_path).unlink()
    assert not is_current(tmp_path)
    write_serials(tmp_path, 2)
    assert is_current(tmp_path)
    marker_of(tmp_path).write_text("")
    assert not is_current(tmp_path)
    for place in ("/not/there", "/proc/self"):
        monkeypatch.setattr(record_file, "IN_MEMORY", place)
        write_serials(tmp_path, 3)
        assert not is_current(tmp_path)


@needs.OTHER_USERS.mark
def test_a_marker_that_another_user_owns_is_ignored(tmp_path: Path) -> None:
    """Anybody may write to /dev/shm."""
    write_serials(tmp_path, 1)
    os.chown(marker_of(tmp_path), 65534, 65534)
    assert not is_current(tmp_path)
    write_serials(tmp_path, 2)
    assert is_current(tmp_path)


@needs.OTHER_USERS.mark
@pytest.mark.parametrize("make", [os.mkdir, os.mkfifo])
def test_a_pipe_or_directory_of_a_user_in_place_of_the_marker_does_no_harm(
    tmp_path: Path, monkeypatch, make
) -> None:
    """A pipe could block the start, and a directory could cost the vote after each restart."""
    with tempfile.TemporaryDirectory(dir=record_file.IN_MEMORY) as memory:
        monkeypatch.setattr(record_file, "IN_MEMORY", memory)
        make(marker_of(tmp_path))
        os.chown(marker_of(tmp_path), 65534, 65534)
        write_serials(tmp_path, 1)
        assert is_current(tmp_path)


def test_a_reader_of_the_directory_cannot_prevent_the_start(tmp_path: Path) -> None:
    reader = os.open(tmp_path, os.O_RDONLY)
    fcntl.flock(reader, fcntl.LOCK_EX)
    write_serials(tmp_path, 1)
    os.close(reader)


def test_the_marker_of_a_removed_directory_is_deleted_at_the_next_start(tmp_path: Path) -> None:
    write_serials(tmp_path / "a", 1)
    shutil.rmtree(tmp_path / "a")
    assert marker_of(tmp_path / "a").exists()
    write_serials(tmp_path / "b", 1)
    assert not marker_of(tmp_path / "a").exists()


# --- damage --------------------------------------------------------------------------------------


@pytest.mark.parametrize("torn", [0, 1])
def test_a_torn_slot_leaves_the_other(tmp_path: Path, torn: int) -> None:
    """The record loses its mark of a clean stop, because the torn slot may have been newer."""
    store = RecordFile(tmp_path, VOTERS)
    for serial in (1, 2):
        write(store, replace(RECORD, serial=serial))
    store.close(60)
    damage(tmp_path / FILE, torn * double_slot_file.SLOT_BYTES + 60)
    store = reopened(tmp_path)
    assert store.found.record == replace(RECORD, serial=1 if torn == 0 else 2, clean=False)
    assert f"one half of {tmp_path / FILE} was damaged" in store.warnings[0]
    assert store.current == (torn == 1), "only the newest record is current"


def damage(path: Path, *offsets: int) -> None:
    data = bytearray(path.read_bytes())
    for offset in offsets:
        data[offset] ^= 0xFF
    path.write_bytes(data)


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\0" * 2 * double_slot_file.SLOT_BYTES,
        b"\xde\xad" * double_slot_file.SLOT_BYTES,
        b"x" * 100,
    ],
    ids=["empty", "zeros", "garbage", "short"],
)
def test_a_damaged_file_is_refused_and_kept(tmp_path: Path, content: bytes) -> None:
    (tmp_path / FILE).write_bytes(content)
    with pytest.raises(StateDirError, match=f"{FILE} is damaged"):
        RecordFile(tmp_path, VOTERS)
    assert (tmp_path / FILE).read_bytes() == content


@pytest.mark.parametrize(
    "body",
    [
        b"[]",
        b"{}",
        b'{"boot_id":"x","members":[],"witnesses":[],"record":{"term":"9"}}',
        b'{"boot_id":"x","members":[1],"witnesses":[],"record":null}',
        b"not json",
    ],
)
def test_nonsense_under_a_good_checksum_is_refused(tmp_path: Path, body: bytes) -> None:
    block = double_slot_file.pack(double_slot_file.Slot(7, body))
    (tmp_path / FILE).write_bytes(bytes(double_slot_file.SLOT_BYTES) + block)
    with pytest.raises(StateDirError, match="is damaged"):
        RecordFile(tmp_path, VOTERS)


@pytest.mark.full
@pytest.mark.parametrize("field", ["term", "led", "promised_term"])
@pytest.mark.parametrize("value", [-1, 2**53 + 1, 2**63 - 1, 2**64])
def test_a_term_that_no_peer_could_read_is_damage(tmp_path: Path, field: str, value: int) -> None:
    """All peers would refuse a member that went on from such a term."""
    highest = replace(RECORD, **{field: Term(2**53)})  # type: ignore[arg-type]
    store = RecordFile(tmp_path, VOTERS)
    write(store, highest)
    store.close(60)
    assert reopened(tmp_path).found.record == highest
    store = RecordFile(tmp_path, VOTERS)
    write(store, replace(RECORD, **{field: Term(value)}))  # type: ignore[arg-type]
    store.close(60)
    with pytest.raises(StateDirError, match=f"is damaged .{field} is {value}, .* remove the file"):
        RecordFile(tmp_path, VOTERS)


def test_a_second_had_on_the_same_state_directory_is_refused(tmp_path: Path) -> None:
    first = RecordFile(tmp_path, VOTERS)
    with pytest.raises(StateDirError, match="used by another HAD"):
        RecordFile(tmp_path, VOTERS)
    first.close(60)


def test_a_second_had_is_refused_while_the_first_creates_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replaced = os.replace

    def replace_later(old: str, new: str) -> None:
        monkeypatch.setattr(os, "replace", replaced)
        with pytest.raises(StateDirError, match="used by another HAD"):
            RecordFile(tmp_path, VOTERS)
        replaced(old, new)

    monkeypatch.setattr(os, "replace", replace_later)
    RecordFile(tmp_path, VOTERS).close(60)


@pytest.mark.parametrize("directory", ["/proc/hadelect", "/etc/passwd/state"])
def test_a_directory_that_cannot_be_written_is_refused(directory: str) -> None:
    with pytest.raises(StateDirError, match=directory):
        RecordFile(Path(directory), VOTERS)


def test_a_list_that_does_not_fit_into_a_slot_is_refused_at_the_start(tmp_path: Path) -> None:
    names = tuple(Name("x" * 200 + f"{n}:1") for n in range(60))
    with pytest.raises(StateDirError, match="HAD_LIST"):
        RecordFile(tmp_path, Voters(names))


def test_a_failed_write_is_reported_and_a_later_write_succeeds(tmp_path: Path) -> None:
    store = RecordFile(tmp_path, VOTERS)
    answers: queue.Queue[tuple[int, str]] = queue.Queue()
    good, store._fd = store._fd, os.open("/dev/full", os.O_RDWR)
    store.persist(RECORD, lambda serial, failed: answers.put((serial, failed)))
    serial, failed = answers.get(timeout=60)
    assert serial == 1
    assert FILE in failed
    store._fd = good
    write(store, replace(RECORD, serial=2))
    store.close(60)
    assert reopened(tmp_path).found.record == replace(RECORD, serial=2)


def test_a_write_fails_if_it_cannot_be_synced() -> None:
    """/dev/null accepts every write, but refuses a sync."""
    fd = os.open("/dev/null", os.O_RDWR)
    try:
        with pytest.raises(OSError, match="Invalid argument"):
            double_slot_file.write(fd, double_slot_file.Slot(1, b"content"))
    finally:
        os.close(fd)


WRITER = """
import sys
from dataclasses import replace
from pathlib import Path
from hadelect.core.effects import Record
from hadelect.state_dir.record_file import RecordFile, Voters
store = RecordFile(Path(sys.argv[1]), Voters(("a:1", "b:1")))
def told(serial, failed):
    print(serial, failed, flush=True)
    store.persist(Record(serial=serial + 1), told)
store.persist(Record(serial=1), told)
sys.stdin.read()
"""


@pytest.mark.parametrize("writes", [1, 2, 7, 40])
def test_sigkill_during_writes_loses_no_acknowledged_record(tmp_path: Path, writes: int) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", WRITER, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as writer:
        assert writer.stdout is not None
        for _ in range(writes):
            writer.stdout.readline()
        writer.kill()
        acked = [writes, *(int(line.split()[0]) for line in writer.stdout if line.endswith("\n"))]
    store = reopened(tmp_path)
    assert store.found.record is not None
    assert store.found.record.serial >= acked[-1]
    assert store.current
