"""Today's code reads all values in the files of release 0.8.0 (see make_samples.py)."""

import gzip
import json
import shutil
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from hadelect.admin.monitor import memory as monitor_memory
from hadelect.replication.store.backup_file import Backup
from hadelect.replication.store.json_files import NoteFile, put_note
from hadelect.replication.store.named_copy import Tally
from hadelect.replication.store.restorations import Position
from hadelect.reports.history import history_file
from hadelect.reports.history.milestones import event_of
from tests.formats.samples import contains, run_replay, unpack_catalog
from tests.replication.stores import Member

SAMPLES = Path(__file__).with_name("0.8.0")


def stored(name: str) -> dict:
    return json.loads((SAMPLES / name).read_text())


def test_a_backup_is_read_and_matches_its_manifest() -> None:
    with gzip.open(SAMPLES / "backup.tar.gz") as file:
        backup, tally = Backup(file.read), Tally()
        for item in backup.items():
            tally.add(item)
    assert tally.content() == backup.manifest.content
    assert backup.manifest.release.endswith("+ge181283")


def test_the_catalog_opens_and_its_saved_copy_can_be_restored(tmp_path: Path) -> None:
    member = Member(unpack_catalog("0.8.0/catalog.tar.gz", tmp_path))
    with closing(member.store) as store:
        assert [str(one.lineage.version) for one in store.versions()] == ["1.3", "1.2", "1.1"]
        (copy,) = store.saved_copies()
        assert copy.alarms
        assert copy.position == Position(**stored("why.json")["position"])
        store.restore("1.1", member.lineage_of(2))
        assert member.queue.read_text() == "job 1\n"


def test_the_replication_note_is_read(tmp_path: Path) -> None:
    """The times are not compared, because reading adjusts them to the present."""
    written = stored("replication.note")
    (tmp_path / "replication.note").write_text(json.dumps(written | {"at_ms": 0, "boot": ""}))
    with closing(NoteFile(tmp_path, pytest.fail)) as notes:
        again = json.loads(msgspec.json.encode(put_note(notes.read())))
    for key in ("known", "others", "lag_of", "planned_end", "unflushed"):
        assert again[key] == written[key]
    for now, then in zip(again["lag"]["matches"], written["lag"]["matches"], strict=True):
        assert contains(now, {key: then[key] for key in ("name", "led", "holds")})


def test_every_line_of_the_history_is_understood() -> None:
    lines = history_file.excerpt(SAMPLES / "history").lines
    assert list(lines) == (SAMPLES / "history").read_text().splitlines()
    assert all(event_of(json.loads(line))[0] for line in lines)


def test_the_flight_record_can_be_replayed() -> None:
    code, out, err = run_replay(str(SAMPLES / "flight.jsonl.gz"))
    assert code == 0, err
    assert "a sample is made" in out


def test_the_memory_of_monitor_opens_whole(tmp_path: Path) -> None:
    path = Path(shutil.copy(SAMPLES / "monitor.json", tmp_path))
    again = json.loads(msgspec.json.encode(monitor_memory.load(path)))
    written = stored("monitor.json")
    for key in ("events", "known"):
        assert written[key]
        assert all(contains(*pair) for pair in zip(again[key], written[key], strict=True))
    assert contains(again["members"], written["members"])
