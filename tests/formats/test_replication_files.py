"""Replication reads the files of earlier releases, and refuses files of a newer format."""

import json
import os
import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from hadelect.core.replication.effects import Concern
from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.versions import Break, BreakCause, Origin, TermEnd
from hadelect.core.vocabulary import Term
from hadelect.replication.files.catalog import FORMAT, Catalog
from hadelect.replication.files.disk import StoreError
from hadelect.replication.store.json_files import NoteFile, UnsentMessages
from hadelect.supervisor import state_lock
from tests.e2e.releases import LAST_RELEASE, unpacked
from tests.formats.samples import set_catalog_column, unpack_catalog
from tests.had.members import free_addresses
from tests.replication.daemons import config, running
from tests.replication.stores import Member
from tests.support.ports import free_ports
from tests.support.processes import configure, run_captured

HERE = Path(__file__).parent
OWNER_DIFFERS = os.geteuid() != 0  # The files in the samples belonged to root.
REMEDY = "was written by a newer hadelect .*: install the release that wrote it"


@pytest.fixture
def member_dir(tmp_path: Path) -> Path:
    """A member's directory from the sample of catalog format 3, with the paths of this test."""
    return unpack_catalog("catalog-3.tar.gz", tmp_path)


def test_a_sample_of_the_catalog_opens_whole(member_dir: Path) -> None:
    member = Member(member_dir)
    store = member.store
    try:
        assert str(store.held and store.held.version) == "1.3"
        assert store.look().dirty == OWNER_DIFFERS
        assert [str(one.lineage.version) for one in store.versions()] == ["1.3", "1.2", "1.1"]
        (aside,) = store.saved_copies()
        assert aside.because == "another member wrote without knowing of this one"
        assert aside.concern is Concern.KEPT  # An earlier release's saved copy gets no alarm.
        assert store.source_named("1.3") == store.versions()[0].lineage.version
        assert store.source_named(str(aside.path)) == "1.3"
        assert (aside.path / "0.job_queue").read_text() == "job 1\njob 2\njob 3\n"
        store.restore(store.versions()[-1].lineage.version, member.lineage_of(Term(2)))
        assert member.queue.read_text() == "job 1\n"
        assert (member.spool / "deep/file").read_text() == "version 1\n"
        store.restore("1.3", member.lineage_of(Term(2)))
        assert member.queue.read_text() == "job 1\njob 2\njob 3\n"
    finally:
        store.close()


@pytest.mark.parametrize("value", [None, "x", 7])
def test_a_damaged_catalog_names_its_remedy(member_dir: Path, value: object) -> None:
    set_catalog_column(member_dir, "live", value)
    with pytest.raises(
        StoreError,
        match="its field `live` has the invalid value .* remove .*/replication: this member",
    ):
        Member(member_dir)


@pytest.mark.parametrize("damaged", ["catalog.sqlite", "packs", "aside"])
def test_a_store_that_cannot_be_opened_leaves_nothing_open(tmp_path: Path, damaged: str) -> None:
    (tmp_path / "replication").mkdir()
    (tmp_path / "replication" / damaged).write_text("junk" * 100)
    # `refusal` keeps the traceback, so the garbage collector cannot close a leaked file.
    with pytest.raises(StoreError) as refusal:
        Member(tmp_path)
    opened = [fd.resolve() for fd in Path("/proc/self/fd").iterdir()]
    assert [path for path in opened if path.is_relative_to(tmp_path)] == [], refusal


def test_the_tables_of_the_catalog_match_the_sample_of_its_format(tmp_path: Path) -> None:
    """If this fails, raise FORMAT, migrate from the last format, and add a sample (README.md)."""
    Catalog(tmp_path / "new.sqlite", []).close()
    member_dir = unpack_catalog("catalog-3-origin.tar.gz", tmp_path)

    def tables(path: Path) -> tuple[int, set[str]]:
        with closing(sqlite3.connect(path)) as db:
            found = {str(sql) for (sql,) in db.execute("SELECT sql FROM sqlite_master") if sql}
            return int(db.execute("SELECT format FROM state").fetchone()[0]), found

    assert tables(tmp_path / "new.sqlite") == tables(member_dir / "replication/catalog.sqlite")
    assert (HERE / f"catalog-{FORMAT}.tar.gz").exists()


def test_a_newer_catalog_is_refused_and_left_alone(member_dir: Path) -> None:
    set_catalog_column(member_dir, "format", FORMAT + 1)
    catalog = member_dir / "replication/catalog.sqlite"
    with closing(sqlite3.connect(catalog)) as db, db:
        db.execute("ALTER TABLE state RENAME COLUMN roots TO paths")
        db.execute("DROP TABLE versions")
    before = catalog.read_bytes()
    with pytest.raises(StoreError, match=REMEDY):
        Member(member_dir)
    assert catalog.read_bytes() == before


@pytest.mark.parametrize("newer", ["catalog", "note", "provenance"])
def test_the_daemon_exits_with_78_and_the_remedy_if_a_file_is_newer(
    member_dir: Path, newer: str
) -> None:
    """The daemon finds newer files after a downgrade."""
    if newer == "catalog":
        set_catalog_column(member_dir, "format", FORMAT + 1)
    state = member_dir / "state"
    state.mkdir()
    (member_dir / "replication").rename(state / "replication")
    if newer == "note":
        (state / "replication.note").write_text('{"format": 2}')
    if newer == "provenance":
        (state / "replication/provenance.json").write_text('{"format": 2}')
    had, port = (f"127.0.0.1:{port}" for port in free_ports(2))
    settings = {
        "HAD_LIST": had,
        "HAD_STATE_DIR": state,
        "HAD_USE_REPLICATION": "true",
        "REPLICATION_LIST": port,
        "REPLICATION_ARGS": f"-p {port.partition(':')[2]}",
        "STATE_FILE": f"{member_dir / 'job_queue'}, {member_dir / 'spool'}",
        "NEGOTIATOR": "/bin/true",
    }
    file = member_dir / "hadelect.conf"
    configure(file, settings)
    command = [sys.executable, "-P", "-m", "hadelect.replication", "--config", str(file)]
    done = run_captured(command, within=120)
    assert done.returncode == 78, done.stderr
    assert re.search(REMEDY, done.stderr), done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("value", [None, "three", 2])
def test_an_invalid_format_number_is_refused_with_the_remedy(
    member_dir: Path, value: object
) -> None:
    set_catalog_column(member_dir, "format", value)
    with pytest.raises(StoreError, match="remove"):
        Member(member_dir)


def test_damaged_roots_are_refused_with_the_remedy(member_dir: Path) -> None:
    set_catalog_column(member_dir, "roots", "junk")
    with pytest.raises(StoreError, match="if the file is damaged, remove"):
        Member(member_dir)


def copy_sample(name: str, into: Path) -> Path:
    shutil.copy(HERE / f"{name}-1", into / name)
    return into / name


def fail_on_warning(text: str) -> None:
    pytest.fail(text)


def test_a_sample_of_the_note_is_read(tmp_path: Path) -> None:
    copy_sample("replication.note", tmp_path)
    notes = NoteFile(tmp_path, fail_on_warning)
    note = notes.read()
    notes.close()
    written = json.loads((HERE / "replication.note-1").read_text())
    assert note.known is not None
    assert [note.known.term, note.known.sequence, note.known.digest] == written["known"]
    assert note.highest_foreign == written["others"]
    assert note.lag is None


def test_a_sample_of_the_note_with_the_lag_is_read(tmp_path: Path) -> None:
    """Reading moves all times by the same amount, so only their difference is compared."""
    written = json.loads((HERE / "replication.note-1-lag").read_text())
    (tmp_path / "replication.note").write_text(json.dumps({**written, "at_ms": 0, "boot": ""}))
    with closing(NoteFile(tmp_path, fail_on_warning)) as notes:
        note = notes.read()
    assert note.lag is not None
    assert (note.lag_of, note.lag.confirmed.term) == (TermEnd(Term(64), 7, 9), 64)
    (match,) = note.lag.matches
    assert (match.name, match.led, match.holds) == ("cm2:51450", 1, TermEnd(Term(64), 6, 9))
    assert note.lag.confirmed.at - match.copied_until == 1000


def test_a_sample_of_the_note_after_a_planned_stop_is_read(tmp_path: Path) -> None:
    written = json.loads((HERE / "replication.note-1-final").read_text())
    (tmp_path / "replication.note").write_text(json.dumps({**written, "at_ms": 0, "boot": ""}))
    with closing(NoteFile(tmp_path, fail_on_warning)) as notes:
        note = notes.read()
    assert note.unflushed == 2
    assert (note.planned_end, note.lag.left.term, note.lag.left.is_final) == (1, 64, True)


def test_a_sample_of_the_provenance_is_read(tmp_path: Path) -> None:
    """The directory that the sample names does not exist on this machine."""
    (tmp_path / "replication").mkdir()
    copy_sample("provenance.json", tmp_path / "replication")
    with closing(Member(tmp_path).store) as store:
        file = store.provenance_file
        assert file.provenance(None, 0) == Provenance(Term(1), Phase.EDITED, BreakCause.EDITED)
        assert file.is_other_directory
        assert file.is_away_from_home


def test_a_sample_of_the_reason_for_a_saved_copy_is_read(member_dir: Path) -> None:
    shutil.copy(HERE / "why.json-1", member_dir / "replication/aside/1.3/why.json")
    with closing(Member(member_dir).store) as store:
        (copy,) = store.saved_copies()
    assert copy.because == "the last leader's files were changed while no scheduler ran"
    assert (copy.concern, len(copy.digest)) == (Concern.ALARM, 64)


def test_a_sample_of_a_catalog_with_a_break_opens_whole(tmp_path: Path) -> None:
    member = Member(unpack_catalog("catalog-3-break.tar.gz", tmp_path))
    with closing(member.store) as store:
        edited = Break(Term(1), 2, BreakCause.EDITED)
        assert [one.lineage.last_break for one in store.versions()] == [edited, edited, None]
        assert store.look().dirty == OWNER_DIFFERS
        store.restore("1.1", member.lineage_of(2))
        assert member.queue.read_text() == "job 1\n"


def test_a_sample_of_a_catalog_with_the_id_of_its_state_opens_whole(tmp_path: Path) -> None:
    member = Member(unpack_catalog("catalog-3-origin.tar.gz", tmp_path))
    with closing(member.store) as store:
        origins = [one.lineage.origin for one in store.versions()]
        assert origins == [Origin("0123456789abcdef", Term(1)), None]
        assert store.look().dirty == OWNER_DIFFERS


OPEN_CATALOG = """
import pathlib, sys
from hadelect.replication.files import catalog
assert catalog.__file__.startswith(sys.argv[1])
opened = catalog.Catalog(pathlib.Path(sys.argv[2]), sys.argv[3:])
print(*(one.lineage.version for one in opened.versions()))
"""


def test_the_last_release_opens_our_catalog(tmp_path: Path) -> None:
    """A downgrade relies on this, as long as the format's number stays."""
    old, member = unpacked(LAST_RELEASE, tmp_path / "released"), Member(tmp_path / "member")
    with closing(member.store) as store:
        member.queue.write_text("job 1\n")
        member.snap()
        store.adopt(member.lineage_of(1))
    paths = old, member.path / "replication/catalog.sqlite", member.queue, member.spool
    done = subprocess.run(
        [sys.executable, "-P", "-c", OPEN_CATALOG, *paths],
        env={**os.environ, "PYTHONPATH": str(old)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout.split() == ["1.2", "1.1"], done.stderr


async def test_a_newer_note_is_refused_and_left_alone(tmp_path: Path) -> None:
    (address,), (daemon,) = free_addresses(1), free_addresses(1)
    settings = config((address,), 0, (daemon,), tmp_path)
    settings.state_dir.mkdir(exist_ok=True)
    note = settings.state_dir / "replication.note"
    note.write_text('{"format": 2, "knows": "something"}')
    with pytest.raises(StoreError, match=REMEDY):
        async with running(settings):
            pass
    assert note.read_text() == '{"format": 2, "knows": "something"}'


async def test_a_sample_of_the_unsent_messages_is_read(tmp_path: Path) -> None:
    copy_sample("replication.unsaid", tmp_path)
    unsaid = UnsentMessages(tmp_path, fail_on_warning)
    assert unsaid.take() == [("at 2026-12-20T00:00:00.000Z: a line was kept aside", True)]
    unsaid.close()


async def test_newer_unsent_messages_are_moved_aside_with_a_warning(tmp_path: Path) -> None:
    """The file has only log messages, so it must not prevent the start."""
    (tmp_path / "replication.unsaid").write_text('{"format": 2, "said": []}')
    troubles: list[str] = []
    unsaid = UnsentMessages(tmp_path, troubles.append)
    assert unsaid.take() == []
    unsaid.close()
    assert "newer hadelect" in troubles[0]
    assert (tmp_path / "replication.unsaid.newer").read_text() == '{"format": 2, "said": []}'


def test_a_sample_of_the_expected_state_is_read(tmp_path: Path) -> None:
    """The state that the sample names does not exist on this machine."""
    path = copy_sample("state.expected", tmp_path)
    (root,) = json.loads(path.read_text())["roots"]
    assert state_lock.precheck(str(path)) == (f"the state is gone: {root} is not there any more")


def test_a_newer_file_about_the_expected_state_prevents_the_start(tmp_path: Path) -> None:
    path = copy_sample("state.expected", tmp_path)
    path.write_text(json.dumps({**json.loads(path.read_text()), "format": 2, "roots": []}))
    assert "written by a newer hadelect: install the release that wrote it" in state_lock.precheck(
        str(path)
    )


def test_a_saved_copy_of_a_newer_release_is_shown_as_such(member_dir: Path) -> None:
    (member_dir / "replication/aside/1.3/why.json").write_text('{"format": 2}')
    member = Member(member_dir)
    (aside,) = member.store.saved_copies()
    member.store.close()
    assert "written by a newer hadelect" in aside.because
