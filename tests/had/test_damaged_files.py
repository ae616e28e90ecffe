"""The reader of a damaged file returns what was written, or says what is wrong."""

import contextlib
import json
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.core.effects import Record
from hadelect.core.events import Received, Tick
from hadelect.core.frozen import asdict, replace
from hadelect.core.record import Foreign, Head, RecordLine, decode_line, encode_line, stepped
from hadelect.core.vocabulary import Millis, Term
from hadelect.had.telemetry.recorder import Flight, Unreadable
from hadelect.reports.history.history_file import entry_of, excerpt
from hadelect.state_dir.record_file import FILE, Memory, RecordFile, StateDirError, Voters
from hadelect.supervisor import double_slot_file
from hadelect.supervisor.double_slot_file import SLOT_BYTES, SLOTS, Slot
from tests.core.member import A, say_alive
from tests.had.damage import FUZZ_SETTINGS, any_bytes
from tests.net.message_strategies import NAMES

# --- the store -----------------------------------------------------------------------------------

VOTERS = Voters(NAMES[:2], NAMES[2:])
OLD = Record(serial=1, term=Term(64), vote=NAMES[0], clean=True)
NEW = replace(OLD, serial=2, term=Term(129), vote=NAMES[1])


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A state file with an older and a newer record."""
    directory = tmp_path_factory.mktemp("whole")
    store = RecordFile(directory, VOTERS)
    for sequence, record in enumerate((OLD, NEW), start=1):
        content = store._content(Memory(VOTERS, "boot", record))
        double_slot_file.write(store._fd, Slot(sequence, content))
    store.close(5)
    return (directory / FILE).read_bytes()


def found_in(data: bytes) -> Record | None:
    """Return the record that a start would read from these bytes, or raise StateDirError."""
    with tempfile.TemporaryDirectory() as directory:
        (Path(directory) / FILE).write_bytes(data)
        store = RecordFile(Path(directory), VOTERS)
        store.close(5)
        return store.found.record


def test_every_flipped_bit_of_a_record_is_detected() -> None:
    block = double_slot_file.pack(Slot(7, b'{"record":"a promise"}'))
    used = len(block.rstrip(b"\0"))
    for bit in range(used * 8):
        flipped = bytearray(block)
        flipped[bit // 8] ^= 1 << bit % 8
        assert double_slot_file._unpack(bytes(flipped)) is None, bit
    whole = double_slot_file._unpack(block)
    assert whole is not None
    assert (whole.sequence, whole.content) == (7, b'{"record":"a promise"}')


@pytest.mark.full  # Each example opens a store.
@FUZZ_SETTINGS
@given(data=st.data())
def test_a_damaged_state_file_is_refused_or_recovered(whole: bytes, data: st.DataObject) -> None:
    blows = st.tuples(st.integers(0, len(whole) - 1), st.binary(min_size=1, max_size=64))
    damaged = bytearray(whole)
    for place, bytes_ in data.draw(st.lists(blows, min_size=1, max_size=5)):
        damaged[place : place + len(bytes_)] = bytes_
    cut = data.draw(st.sampled_from([None, None, None, SLOT_BYTES, 100, SLOTS * SLOT_BYTES - 1]))
    try:
        record = found_in(bytes(damaged[:cut]))
    except StateDirError as error:
        said = str(error)
    else:
        assert record in (NEW, replace(NEW, clean=False), replace(OLD, clean=False))
        return
    assert "is damaged" in said


BODY = json.dumps({"boot_id": "x", "members": ["a:1"], "witnesses": [], "record": asdict(NEW)})


@pytest.mark.full
@FUZZ_SETTINGS
@given(any_bytes(BODY.encode()))
def test_damaged_content_with_a_valid_checksum_is_refused_or_is_a_valid_record(
    content: bytes,
) -> None:
    with contextlib.suppress(StateDirError):
        block = double_slot_file.pack(Slot(2, content[: double_slot_file.ROOM]))
        record = found_in(block + bytes(SLOT_BYTES))
        assert record is None or isinstance(record.term, int)


# --- history and flight record -------------------------------------------------------------------

ENTRY = json.dumps(
    {
        "time": "2026-01-01T10:00:00.000Z",
        "member": "cm1:1",
        "term": 64,
        "role": "PASSIVE",
        "was": None,
        "because": "x",
    }
).encode()
ODD = [
    ENTRY.replace(b'"PASSIVE"', b"[]"),
    ENTRY.replace(b'"PASSIVE"', b"{}"),
    ENTRY.replace(b"null", b"[]"),
    ENTRY.decode().encode("utf-16"),
    ENTRY.replace(b'"x"', b'"\xed\xa0\x80"'),
    ENTRY.replace(b'"x"', b'"\\ud800"'),
    b"[" * 3000,
]


@pytest.mark.full
@FUZZ_SETTINGS
@given(st.lists(any_bytes(ENTRY, *ODD) | st.sampled_from([ENTRY, *ODD]), max_size=5))
def test_a_damaged_history_is_read_past_the_damage(lines: list[bytes]) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history"
        path.write_bytes(b"\n".join([*lines, ENTRY, b""]))
        found = excerpt(path)
    assert found.lines[-1] == ENTRY.decode()
    for line in found.lines:
        entry = entry_of(line)
        assert entry is not None
        f"{entry['time']} {entry['role']} {entry['because']} {line}".encode()


EVENT = Received(A, say_alive(A, 64))
LINES: tuple[RecordLine, ...] = (
    Head(1, "0.1", "2026-01-01T10:00:00.000Z", Millis(0)),
    stepped(Millis(5), EVENT, ()),
    stepped(Millis(6), Tick(Millis(6)), None),
)


@pytest.mark.full
@FUZZ_SETTINGS
@given(any_bytes(*[encode_line(line).encode() for line in LINES]) | st.just(b"[" * 3000))
def test_a_damaged_flight_line_is_refused_with_its_place_or_can_be_encoded_again(
    line: bytes,
) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "flight"
        path.write_bytes(line.replace(b"\n", b"") + b"\n")
        try:
            read = [value for _, value in Flight(path).lines()]
        except Unreadable as error:
            said = str(error)
        else:
            ours = [value for value in read if not isinstance(value, Foreign)]
            assert [decode_line(encode_line(value)) for value in ours] == ours
            return
    assert "line 1: " in said or "written by a newer hadelect" in said
