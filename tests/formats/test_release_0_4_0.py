"""Today's code reads all values in the files of release 0.4.0 (see make_samples.py)."""

import json
import shutil
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from hadelect.admin.monitor import memory as monitor_memory
from hadelect.admin.setup.carried_file import CarriedFile, Purpose, read_carried_file
from hadelect.admin.setup.certificates import Identity
from hadelect.core.frozen import replace
from hadelect.core.messages import JobIds
from hadelect.core.replication.versions import BreakCause
from hadelect.replication.store.json_files import NoteFile, put_note
from hadelect.replication.watching.detached_files import FormerPath, OriginsFile
from hadelect.replication.watching.scheduler_processes import SchedulerRun
from hadelect.reports.history import history_file
from hadelect.reports.history.losses import losses_in
from hadelect.reports.history.milestones import event_of
from hadelect.state_dir import activation, unfinished_restore
from hadelect.state_dir.ledger import Ledger
from hadelect.state_dir.record_codec import Memory
from hadelect.supervisor.linux import boot_id
from tests.formats.samples import (
    BOOT,
    MARKED,
    VOTERS,
    B,
    contains,
    read_record_file,
    run_replay,
    unpack_catalog,
)
from tests.replication.stores import Member

SAMPLES = Path(__file__).with_name("0.4.0")


def stored(name: str) -> dict:
    return json.loads((SAMPLES / name).read_text())


@pytest.fixture
def state_dir(tmp_path: Path) -> Path:
    return shutil.copytree(SAMPLES, tmp_path / "state")


def test_the_election_record_opens_whole(state_dir: Path) -> None:
    settings = replace(MARKED.config.now, machines=(("w:51450", "c0ffee"),))
    record = replace(MARKED, config=replace(MARKED.config, now=settings))
    assert read_record_file(state_dir).found == Memory(VOTERS, BOOT, record)


def test_the_stage_of_activation_is_read(state_dir: Path) -> None:
    waiting = activation.Activation(activation.Stage.WAITING, B, 1_798_503_611)
    assert activation.read(state_dir) == waiting


def test_the_job_ids_are_read(state_dir: Path) -> None:
    ids = JobIds(7, 20_009, True, 1_798_503_611, 10_008, 20_008, 1)
    assert Ledger(state_dir, pytest.fail).newest == ids


def test_an_unfinished_restore_is_read(state_dir: Path) -> None:
    restore = unfinished_restore.UnfinishedRestore("7.42-files", B, has_paused=True)
    assert unfinished_restore.read(state_dir) == restore


def test_the_former_paths_of_open_files_are_read(state_dir: Path) -> None:
    in_this_boot = stored("replication.open") | {"boot": boot_id()}
    (state_dir / "replication.open").write_text(json.dumps(in_this_boot))
    origins = OriginsFile(state_dir, SchedulerRun(4711, 12345), [Path("/var/spool/state")]).read()
    assert origins == {("fd/7", (65024, 12)): FormerPath(0, "journal", 1_798_376_400.0)}


def test_the_replication_note_is_read(state_dir: Path) -> None:
    """The times are not compared, because reading adjusts them to the present."""
    written = stored("replication.note")
    (state_dir / "replication.note").write_text(json.dumps(written | {"at_ms": 0, "boot": ""}))
    with closing(NoteFile(state_dir, pytest.fail)) as notes:
        again = json.loads(msgspec.json.encode(put_note(notes.read())))
    for key in ("known", "others", "lag_of", "planned_end", "unflushed"):
        assert again[key] == written[key]
    for now, then in zip(again["lag"]["matches"], written["lag"]["matches"], strict=True):
        assert contains(now, {key: then[key] for key in ("name", "led", "holds")})


def test_the_catalog_opens_and_its_saved_copy_can_be_restored(tmp_path: Path) -> None:
    member, why = Member(unpack_catalog("0.4.0/catalog.tar.gz", tmp_path)), stored("why.json")
    with closing(member.store) as store:
        assert [str(one.lineage.version) for one in store.versions()] == ["1.3", "1.2", "1.1"]
        (copy,) = store.saved_copies()
        assert (copy.alarms, copy.cause) == (True, BreakCause.EDITED)
        assert (copy.size, copy.digest) == (why["bytes"], why["digest"])
        store.restore("1.1", member.lineage_of(2))
        assert member.queue.read_text() == "job 1\n"


def test_every_line_of_the_history_is_understood() -> None:
    lines = history_file.excerpt(SAMPLES / "history").lines
    assert list(lines) == (SAMPLES / "history").read_text().splitlines()
    assert all(event_of(json.loads(line))[0] for line in lines)


def test_a_loss_in_the_history_is_still_shown_to_operators(state_dir: Path) -> None:
    """HAD's start moves the job's owner to the private file, from which operators read it."""
    path = (state_dir / "history-loss").replace(state_dir / "history")
    history_file.History(path, 0).close()
    private = SAMPLES.with_name("history.private-1").read_bytes()
    assert (state_dir / "history.private").read_bytes() == private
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
        assert all(map(contains, again[key], written[key], strict=False))
        assert len(again[key]) == len(written[key])
    assert contains(again["members"], written["members"])


@pytest.mark.parametrize(
    ("sample", "pool_name"),
    [("carry-old-format.json", ""), ("../carry-2-whole.json", "schedd"), ("carry.json", "schedd")],
)
def test_a_carried_file_is_read(
    monkeypatch: pytest.MonkeyPatch, sample: str, pool_name: str
) -> None:
    """The samples have words in place of a key and certificates."""
    monkeypatch.setattr(Identity, "is_whole_for", lambda *_: True)
    conf, identity = "HAD_LIST = cm1:51450, cm2:51450\n", Identity(b"cert", b"key", b"ca")
    carried = CarriedFile("cm2", Purpose.FOUNDER, conf, identity, pool_name)
    assert read_carried_file(SAMPLES / sample) == carried
