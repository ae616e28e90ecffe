"""The flight recorder of real daemons."""

import json
import shutil
import subprocess
from datetime import datetime
from pathlib import Path

from tests.e2e.host import Part
from tests.e2e.lab import Build, PoolSpec
from tests.support.processes import ROOT, run_hadelect


def replay(flight: Path, code: Path = ROOT) -> subprocess.CompletedProcess[str]:
    """Run `hadelect replay` with the source in `code`."""
    return run_hadelect("replay", "--strict", flight, PYTHONPATH=str(code))


def seconds(stamp: str) -> float:
    return datetime.fromisoformat(stamp).timestamp()


def mutated(home: Path) -> Path:
    """Return a copy of the code whose leader forgets the margin before its authority ends."""
    shutil.copytree(ROOT / "hadelect", home / "hadelect")
    path = home / "hadelect" / "core" / "election" / "leader.py"
    whole = path.read_text()
    without = whole.replace("- claimed_margin(rules, candidacy.lease_ms)", "")
    assert without != whole
    path.write_text(without)
    return home


def test_a_replayed_failover_gives_the_same_decisions_unless_the_core_is_faulty(
    build: Build, tmp_path: Path
) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    leader.kill(Part.DAEMON)
    after = lab.wait_for_run_after(before)
    lab.wait_for_leader()
    for host in lab.hosts:
        assert host.end() == 0
    for host in lab.hosts:
        done = replay(host.home / "state" / "flight")
        assert done.returncode == 0, f"{host}: {done.stdout}{done.stderr}"
        assert "the same decisions as recorded" in done.stderr
        if host.name == after.member:
            assert "ELECTION (was PASSIVE)" in done.stdout
            told = host.cli("history", "--format", "json", "--since", "1h").stdout.splitlines()
            won = next(e for e in map(json.loads, told) if e["term"] == after.term)
            shown = next(line for line in done.stdout.splitlines() if won["because"] in line)
            assert abs(seconds(shown[:24]) - seconds(won["time"])) < 10, "the times differ"
            assert f"LEADER (was ELECTION), term {after.term}: elected by" in done.stdout
    found = replay(lab.host(after.member).home / "state" / "flight", mutated(tmp_path / "mutated"))
    assert found.returncode == 1
    assert "DIFFERENT" in found.stdout
    assert "Start" in found.stdout
    lab.assert_no_overlap()
