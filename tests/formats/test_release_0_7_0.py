"""Today's code reads all values in the files of release 0.7.0 (see make_samples.py)."""

import json
import shlex
import shutil
from pathlib import Path

import msgspec

from hadelect.admin.monitor import memory as monitor_memory
from hadelect.reports.history import history_file
from hadelect.reports.history.milestones import event_of
from hadelect.schedulers.own_unit import blocked_units
from hadelect.schedulers.unit_files import RELOAD, UnitFiles
from tests.formats.samples import contains, run_replay

SAMPLES = Path(__file__).with_name("0.7.0")


def stored(name: str) -> dict:
    return json.loads((SAMPLES / name).read_text())


def test_a_unit_with_the_drop_in_is_found_and_can_be_freed(tmp_path: Path) -> None:
    drop_in = tmp_path / "etc/systemd/system/slurmctld.service.d/hadelect-block.conf"
    drop_in.parent.mkdir(parents=True)
    drop_in.write_text((SAMPLES / drop_in.name).read_text().replace("!/etc", f"!{tmp_path}/etc"))
    (unit,) = blocked_units(UnitFiles(tmp_path))
    assert (unit.name, unit.is_blocked) == ("slurmctld.service", True)
    assert unit.unblock() == [shlex.join(("rm", "-f", str(drop_in))), RELOAD]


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
