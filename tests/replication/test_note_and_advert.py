"""The daemon's stored note and its adverts. A restart never makes a copy look younger."""

import asyncio
import json
import shutil
from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.effects import Note
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.records import Confirmation, LagRecord, Match
from hadelect.core.replication.versions import BreakCause, Lineage, TermEnd, Version, as_break
from hadelect.core.vocabulary import Millis, Name, Term
from hadelect.net.wire import put_version
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.network import wire
from hadelect.replication.store.json_files import NOTE_FILE, NoteFile, put_note, wall_ms, write

KNOWN = Version(Term(64), 7, "ab" * 32)


def read(directory: Path) -> tuple[Note, list[str]]:
    troubles: list[str] = []
    note_file = NoteFile(directory, troubles.append)
    try:
        return note_file.read(), troubles
    finally:
        note_file.close()


def backdate_note(directory: Path, length_ms: int) -> None:
    """Make the note look as if it was written `length_ms` ago, in an earlier boot."""
    said = json.loads((directory / NOTE_FILE).read_text())
    (directory / NOTE_FILE).write_text(
        json.dumps({**said, "at_ms": wall_ms() - length_ms, "boot": ""})
    )


def test_a_note_ages_while_the_daemon_is_stopped(tmp_path: Path) -> None:
    write(tmp_path / NOTE_FILE, put_note(Note(KNOWN, Millis(500), Term(65))))
    backdate_note(tmp_path, 3_600_000)
    note, troubles = read(tmp_path)
    assert (note.known, note.highest_foreign, troubles) == (KNOWN, 65, [])
    assert note.age_ms >= 3_600_500


def test_the_age_is_unknown_if_the_clock_went_backwards_across_a_reboot(tmp_path: Path) -> None:
    write(tmp_path / NOTE_FILE, put_note(Note(KNOWN, Millis(500), Term(65))))
    backdate_note(tmp_path, -60_000)
    assert read(tmp_path)[0].age_ms == UNKNOWN_MS


def test_setting_the_clock_within_one_boot_changes_no_age(tmp_path: Path) -> None:
    write(tmp_path / NOTE_FILE, {**put_note(Note(KNOWN, Millis(500), Term(65))), "at_ms": 0})
    assert 500 <= read(tmp_path)[0].age_ms < 3_600_000


def test_the_age_is_unknown_without_a_note(tmp_path: Path) -> None:
    assert read(tmp_path) == (Note(None, UNKNOWN_MS), [])


@pytest.mark.parametrize("text", ["", "{}", "[]", '{"known": [1], "age_ms": 0, "at_ms": 0}'])
def test_an_unreadable_note_gives_a_warning_and_an_unknown_age(tmp_path: Path, text: str) -> None:
    (tmp_path / NOTE_FILE).write_text(text)
    note, (trouble,) = read(tmp_path)
    assert note.age_ms == UNKNOWN_MS
    assert "cannot be read" in trouble


@pytest.mark.parametrize("sent_at", [None, Millis(0), Millis(123_456)])
def test_an_advert_arrives_as_it_was_sent(sent_at: Millis | None) -> None:
    said = Advert(
        lineage=Lineage(KNOWN, (TermEnd(Term(1), 3, 9), TermEnd(Term(1), 5, 8)), 7),
        known=KNOWN,
        age_ms=Millis(7),
        idle_ms=Millis(8),
        highest_foreign=Term(65),
        sent_at=sent_at,
        asks=3,
        echoes=4,
    )
    assert wire.take_advert(wire.put_advert(said)) == said


def test_a_lineage_of_an_earlier_release_is_read_without_store_numbers() -> None:
    said = pb.Line(version=put_version(KNOWN), ends=[pb.End(term=1, sequence=3)])
    assert wire.take_lineage(said) == Lineage(KNOWN, (TermEnd(Term(1), 3),))


def test_a_break_arrives_as_it_was_sent() -> None:
    """An unknown cause is still a break. A break that is later than its version is refused."""
    lineage = as_break(Lineage(KNOWN), BreakCause.VANISHED)
    advert = Advert(lineage=lineage, clean=True)
    assert wire.take_advert(wire.put_advert(advert)) == advert
    said = wire.put_lineage(lineage)
    assert said is not None
    said.last_break.cause = "flood"
    assert wire.take_lineage(said) == as_break(lineage, BreakCause.UNKNOWN)
    said.last_break.sequence += 1
    with pytest.raises(wire.ProtocolError, match="is later than itself"):
        wire.take_lineage(said)


END = TermEnd(Term(64), 7, 9)
LAG = LagRecord(Confirmation(Millis(-500), Term(64)), matches=(Match(Name("cm2:1"), holds=END),))


def test_a_note_keeps_what_is_known_of_planned_stops(tmp_path: Path) -> None:
    note = Note(KNOWN, Millis(500), planned_end=Term(64), unflushed=Term(65))
    write(tmp_path / NOTE_FILE, put_note(note))
    found, troubles = read(tmp_path)
    assert (found.planned_end, found.unflushed, troubles) == (64, 65, [])


def test_the_lag_record_ages_with_the_note(tmp_path: Path) -> None:
    """If the clock went backwards, the record is dropped."""
    write(tmp_path / NOTE_FILE, put_note(Note(KNOWN, Millis(500), Term(65), LAG, END)))
    backdate_note(tmp_path, 3_600_000)
    note, troubles = read(tmp_path)
    assert note.lag is not None
    assert note.lag.confirmed.at == -note.age_ms <= -3_600_500
    assert (replace(note.lag, confirmed=LAG.confirmed), note.lag_of, troubles) == (LAG, END, [])
    backdate_note(tmp_path, -60_000)
    assert read(tmp_path)[0].lag is None


def test_a_damaged_lag_record_gives_a_warning_and_an_unknown_age(tmp_path: Path) -> None:
    write(tmp_path / NOTE_FILE, put_note(Note(KNOWN, Millis(500))) | {"lag": {"matches": 7}})
    note, (trouble,) = read(tmp_path)
    assert (note.age_ms, note.lag) == (UNKNOWN_MS, None)
    assert "cannot be read" in trouble


async def test_the_log_says_once_for_each_outage_that_the_note_cannot_be_written(tmp_path):
    directory, warnings, counts = tmp_path / "state", [], []
    note_file = NoteFile(directory, warnings.append)
    for change in (None, None, directory.mkdir, lambda: shutil.rmtree(directory)):
        if change:
            change()
        others = asyncio.all_tasks()
        note_file.keep(Note(KNOWN, Millis(0)))
        await asyncio.wait(asyncio.all_tasks() - others)
        counts.append(len(warnings))
    note_file.close()
    assert counts == [1, 1, 1, 2]
