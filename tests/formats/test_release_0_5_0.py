"""Today's code reads all values in the files of release 0.5.0 (see make_samples.py)."""

import gzip
import json
import shutil
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from hadelect.admin.monitor import memory as monitor_memory
from hadelect.core.messages import JobIds
from hadelect.replication.store.backup_file import Backup
from hadelect.replication.store.named_copy import Tally
from hadelect.replication.store.restorations import Position
from hadelect.reports.history import history_file
from hadelect.reports.history.losses import losses_in
from hadelect.reports.history.milestones import event_of
from hadelect.state_dir.ledger import Ledger
from tests.formats.samples import contains, run_replay, unpack_catalog
from tests.replication.stores import Member

SAMPLES = Path(__file__).with_name("0.5.0")


def stored(name: str) -> dict:
    return json.loads((SAMPLES / name).read_text())


@pytest.fixture
def state_dir(tmp_path: Path) -> Path:
    return shutil.copytree(SAMPLES, tmp_path / "state")


def test_the_job_ids_are_read(state_dir: Path) -> None:
    ids = JobIds(7, 20_009, True, 1_798_503_611, 10_008, 20_008, 1, is_misread=True)
    assert Ledger(state_dir, pytest.fail).newest == ids


def test_a_backup_is_read_and_matches_its_manifest() -> None:
    with gzip.open(SAMPLES / "backup.tar.gz") as file:
        backup, tally = Backup(file.read), Tally()
        items = list(backup.items())
    for item in items:
        tally.add(item)
    assert tally.content() == backup.manifest.content
    assert backup.manifest.release.endswith("+g4b4e920")
    assert items[1].startswith(b"103 0.0 JobStatus 1\n")


def test_the_catalog_opens_and_its_saved_copy_can_be_restored(tmp_path: Path) -> None:
    member = Member(unpack_catalog("0.5.0/catalog.tar.gz", tmp_path))
    with closing(member.store) as store:
        assert [str(one.lineage.version) for one in store.versions()] == ["1.3", "1.2", "1.1"]
        (copy,) = store.saved_copies()
        assert copy.alarms
        assert copy.position == Position(**stored("why.json")["position"])
        store.restore("1.1", member.lineage_of(2))
        assert member.queue.read_text() == "job 1\n"


def test_every_line_of_the_history_is_understood() -> None:
    lines = history_file.excerpt(SAMPLES / "history").lines
    assert list(lines) == (SAMPLES / "history").read_text().splitlines()
    assert all(event_of(json.loads(line))[0] for line in lines)


def test_only_operators_see_the_owner_of_a_lost_job(state_dir: Path) -> None:
    path = state_dir / "history-loss"
    history_file.History(path, 0).close()  # As at HAD's start.
    assert "alice" not in "".join(history_file.excerpt(path).lines)
    (loss,) = losses_in(map(json.loads, history_file.for_operator(path, "", "").lines))
    assert (loss["first_void_id"], loss["last_void_id"]) == (10_008, 20_008)
    job = {"id": 10_008, "user": "alice", "directory": "/home/alice", "script": "/a/job"}
    assert contains(loss["jobs"][0], job)


def test_the_flight_record_can_be_replayed() -> None:
    code, out, err = run_replay(str(SAMPLES / "flight.jsonl.gz"))
    assert code == 0, err
    assert "a sample is made" in out


def test_the_memory_of_monitor_opens_whole(state_dir: Path) -> None:
    again = json.loads(msgspec.json.encode(monitor_memory.load(state_dir / "monitor.json")))
    written = stored("monitor.json")
    for key in ("events", "known"):
        assert written[key]
        assert all(contains(*pair) for pair in zip(again[key], written[key], strict=True))
    assert contains(again["members"], written["members"])
