"""What the store knows of its files after a restart: who wrote them, and in which directory."""

import contextlib
import fcntl
import json
import os
import sqlite3
from pathlib import Path

import pytest

from hadelect.core.replication.effects import Note
from hadelect.core.replication.events import Found
from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.versions import Break, BreakCause
from hadelect.core.vocabulary import Millis, Term
from hadelect.replication.daemon.daemon import found_on_disk
from hadelect.replication.files.disk import NewerError
from hadelect.replication.store.json_files import NOTE_FILE, NoteFile, put_note, write
from hadelect.replication.store.provenance_file import NAME, SIZE
from tests.replication.stores import Member, replicate, snap_and_replicate, write_sample_state

ENDED = Provenance(Term(1), Phase.ENDED, BreakCause.EDITED)


def file_of(member: Member) -> Path:
    return member.path / "replication" / NAME


def found_after_restart(member: Member) -> Found:
    """Reopen the store, and return what a starting daemon finds on disk."""
    member.reopen()
    with contextlib.closing(NoteFile(member.path, pytest.fail)) as note_file:
        return found_on_disk(member.store, note_file)


def edit(path: Path, **keys: object) -> None:
    path.write_text(json.dumps(json.loads(path.read_text()) | keys))


def is_elsewhere(member: Member) -> tuple[bool, bool]:
    file = member.store.provenance_file
    return file.is_other_directory, file.is_away_from_home


# --- The record ---


def test_the_next_run_finds_the_record(source: Member) -> None:
    lineage = source.snap()
    source.store.persist(ENDED)
    edit(file_of(source), of_a_later_release=1)
    now = found_after_restart(source)
    assert (now.held, now.provenance, now.rebooted, now.in_use) == (lineage, ENDED, False, False)
    edit(file_of(source), boot="another")
    with source.lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_SH)
        now = found_after_restart(source)
    assert (now.provenance, now.rebooted, now.in_use) == (ENDED, True, True)


@pytest.mark.parametrize("rebooted", [False, True])
def test_without_a_record_the_note_tells_of_a_reboot(source: Member, rebooted: bool) -> None:
    """The provenance file is missing after an upgrade. The store then trusts its directory."""
    source.snap()
    file_of(source).unlink()
    write(source.path / NOTE_FILE, put_note(Note(None, Millis(0))))
    if rebooted:
        edit(source.path / NOTE_FILE, boot="another")
    now = found_after_restart(source)
    assert (now.provenance, now.rebooted, is_elsewhere(source)) == (None, rebooted, (False, False))
    assert source.store.provenance_file.stored.directory


@pytest.mark.parametrize(
    "content", [b"", bytes(SIZE), b"\xff" * 3 * SIZE, b"[]", b'{"term": "x"}', b'{"phase": "x"}']
)
def test_a_damaged_record_is_ignored_and_can_be_written_again(
    source: Member, content: bytes
) -> None:
    source.snap()
    file_of(source).write_bytes(content)
    assert found_after_restart(source).provenance is None
    source.store.persist(ENDED)
    assert found_after_restart(source).provenance == ENDED


def test_a_newer_record_is_refused_and_left_alone(source: Member) -> None:
    source.store.close()
    file_of(source).write_text('{"format": 2}')
    with pytest.raises(NewerError):
        source.open()
    assert file_of(source).read_text() == '{"format": 2}'
    file_of(source).unlink()
    source.store = source.open()


def test_a_record_is_stale_after_an_earlier_release_has_led(source: Member) -> None:
    """An earlier release makes versions in a later term without updating the provenance file."""
    source.snap()
    source.store.persist(ENDED)
    source.store.mark(source.lineage_of(5))
    assert found_after_restart(source).provenance is None


def test_the_longest_record_fits_one_sector(source: Member) -> None:
    source.store.snapshot(source.lineage_of(1 << 62))
    source.store.persist(Provenance(Term(1 << 62), Phase.REPLACED, BreakCause.OTHER_DIRECTORY))
    assert file_of(source).stat().st_size == SIZE


# --- The directory ---


def test_exchanges_and_renames_of_a_root_do_not_make_it_another_directory(
    source: Member, target: Member
) -> None:
    for turn in range(3):
        source.queue.write_bytes(b"%d" % turn)
        snap_and_replicate(source, target)
    target.spool.rename(target.path / "spool.old")
    target.spool.mkdir()
    target.reopen()
    assert target.store.look().dirty
    assert is_elsewhere(target) == (False, False)


@pytest.mark.parametrize("ends_by", ["the first is back", "accept", "adopt"])
def test_another_directory_is_reported_until_it_is_accepted_or_the_first_is_back(
    source: Member, place: Path, ends_by: str
) -> None:
    """The other directory gets the newest version, so the first one returns with stale files."""
    state, first = place / "state", place / "first"
    state.mkdir()
    member = Member(place / "member", state)
    snap_and_replicate(source, member)
    state.rename(first)
    state.mkdir()
    write_sample_state(member)
    member.queue.write_bytes(b"of last year")
    member.reopen()
    assert member.store.look().other_directory
    source.queue.write_bytes(b"newer")
    snap_and_replicate(source, member)
    member.reopen()
    assert is_elsewhere(member) == (False, True)
    if ends_by == "accept":
        member.store.provenance_file.accept_directory()
    elif ends_by == "adopt":
        member.store.adopt(member.lineage_of(2))
    else:
        state.rename(place / "second")
        first.rename(state)
    member.reopen()
    assert member.store.look().other_directory is (ends_by == "the first is back")
    assert not member.store.provenance_file.is_away_from_home
    member.store.close()


def test_the_mark_is_not_replicated(source: Member, target: Member) -> None:
    snap_and_replicate(source, target)
    assert os.listxattr(target.spool) == []
    marks = {member.store.provenance_file.stored.directory for member in (source, target)}
    assert len(marks) == 2


# --- Breaks in the catalog ---


def test_a_break_is_kept_and_passed_on(source: Member, target: Member) -> None:
    source.store.adopt(source.lineage_of(1))
    source.queue.write_bytes(b"later")
    snap_and_replicate(source, target)
    held = found_after_restart(target).held
    assert held is not None
    assert held.last_break == Break(Term(1), 1, BreakCause.ADOPTED)


def set_break(member: Member, column: str | None) -> None:
    with contextlib.closing(sqlite3.connect(member.path / "replication/catalog.sqlite")) as db, db:
        db.execute("UPDATE versions SET last_break = ?", (column,))


def test_a_cause_of_a_later_release_is_still_a_break(source: Member) -> None:
    source.snap()
    set_break(source, '[1, 1, "flood"]')
    held = found_after_restart(source).held
    assert held is not None
    assert held.last_break == Break(Term(1), 1, BreakCause.UNKNOWN)


def test_a_version_that_an_earlier_release_installed_can_be_repaired(
    source: Member, target: Member
) -> None:
    """The earlier release did not store the version's break, but the peer still sends it."""
    source.store.adopt(source.lineage_of(1))
    replicate(source, target)
    set_break(target, None)
    target.reopen()
    target.queue.unlink()
    replicate(source, target)
    assert target.queue.read_bytes() == source.queue.read_bytes()
