"""`hadelect drill`, judged by the scheduler's own journal."""

import json
import signal
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.administrator import run_hadelect, wait_for_status_ok, wait_for_status_text
from tests.e2e.host import Host, Part, environment
from tests.e2e.lab import SCHEDULER, START_TIMEOUT, Build, Lab, PoolSpec
from tests.e2e.replicas import Replicas
from tests.support.waiting import wait_until

DRILL = ("drill", "--yes", "--stay", "1")
PASSED = "hadelect_drill_passed_timestamp_seconds"


def drill(host: Host, *more: str, code: int = 0) -> dict:
    done = host.cli(*DRILL, "--format", "json", *more, within=4 * START_TIMEOUT)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stdout)


def verdicts(report: dict) -> list[str]:
    return [row["verdict"] for row in report["members"]]


def members_that_ran(lab: Lab) -> list[str]:
    return [run.member for run in lab.journal.runs()]


def start_pool(build: Build, **more: object) -> Lab:
    """Start a pool that its first host leads."""
    lab = build(PoolSpec("majority", more=tuple(more.items())))
    lab.start()
    lab.switch_to_long_lease()
    lab.make_leader(lab[0])
    return lab


def test_a_replicated_pool_passes(keyed: Callable[..., Replicas]) -> None:
    """No job is lost, a copy is saved, and all members remember the drill over a restart."""
    pool = keyed("majority", NEGOTIATOR_CHECK="/bin/true")
    pool.start_all()
    lab = pool.lab
    leader = lab.switch_to_long_lease()
    pool.wait_for_more_jobs()
    standby, earlier = lab.peers(leader)[0], len(members_that_ran(lab))
    assert "passed `hadelect drill`" not in standby.cli("status").stdout
    report = drill(standby)
    assert members_that_ran(lab)[earlier:] == [host.name for host in (*lab.peers(leader), leader)]
    assert (report["status"], report["leader"]) == ("ok", leader.name)
    assert all(row["seconds_without_scheduler"] > 0 for row in report["members"])
    assert report["saved"].split()[-1] in run_hadelect(leader, "state", "list")
    pool.assert_lost_nothing()
    standby.end()
    standby.start()
    wait_for_status_ok(lab.hosts)
    assert all(standby.metric(PASSED, member=host.name) for host in lab.hosts)
    assert all(row["proved_at"] for row in (standby.status() or {})["members"])
    lab.assert_no_overlap()


def test_two_members_in_mode_majority_can_be_drilled(build: Build) -> None:
    lab = build(PoolSpec("majority", hosts=2, preset=""))
    lab.start()
    wait_until(
        lambda: "[needs_both_members]" in lab[0].cli("status").stdout,
        START_TIMEOUT,
        lab.failure_report,
    )
    assert verdicts(drill(lab[0])) == ["passed", "passed"]
    lab.assert_no_overlap()


def test_a_drill_tries_the_primary_last_and_archives_an_unreplicated_state(
    build: Build, tmp_path: Path
) -> None:
    (tmp_path / "jobs").write_text("1\n")
    more = (("HAD_USE_PRIMARY", "true"), ("STATE_FILE", tmp_path / "jobs"))
    lab = build(PoolSpec("majority", hosts=4, witnesses=1, more=more))
    lab.start()
    wait_until(lambda: lab.switch_to_long_lease() is lab[0], START_TIMEOUT, lab.failure_report)
    earlier = len(members_that_ran(lab))
    assert "OK: 3 head nodes passed" in run_hadelect(lab[3], *DRILL)
    assert members_that_ran(lab)[earlier:] == [lab[1].name, lab[2].name, lab[0].name]
    with tarfile.open(lab[0].home / "state/drill.tar") as archive:
        assert archive.extractfile(str(tmp_path / "jobs")).read() == b"1\n"
    wait_for_status_ok(lab.hosts)


FAULTS = {
    "missing interpreter": "No such file",
    "broken configuration": "cannot read its configuration",
    "unreadable state": "Permission denied",
    "failing probe": "the probe",
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_drill_stops_at_a_broken_standby_and_moves_the_scheduler_back(
    build: Build, fault: str
) -> None:
    lab = build(PoolSpec("majority"))
    disk = lab.disk()  # Every user can access this disk.
    for host in lab.hosts:
        home = disk.path / str(host.number)
        (home / "state").mkdir(parents=True)
        (home / "conf").touch()
        (home / "well").touch()
        (home / "scheduler").write_text(
            "#!/bin/sh -e\n"
            f"[ -e {home}/conf ] || {{ echo cannot read its configuration >&2; false; }}\n"
            f"setpriv --reuid=nobody ls {home}/state\n"
            f"exec {sys.executable} -ISE {SCHEDULER} {lab.journal.path} plain\n"
        )
        (home / "scheduler").chmod(0o755)
        probe = {"NEGOTIATOR_CHECK": f"/usr/bin/test -e {home}/well", "NEGOTIATOR_START_GRACE": 0}
        host.configure({**lab.settings(host), "NEGOTIATOR": home / "scheduler", **probe})
    lab.start()
    lab.switch_to_long_lease()
    lab.make_leader(lab[0])
    home = disk.path / "2"
    if fault == "unreadable state":
        (home / "state").chmod(0o700)
    elif fault == "missing interpreter":  # `status` itself would notice "#!/missing".
        (home / "scheduler").write_text("#!/usr/bin/env missing\n")
    else:
        (home / ("well" if fault == "failing probe" else "conf")).unlink()
    report = drill(lab[2], code=2)
    assert verdicts(report) == ["failed", "not tried", "not tried"]
    because = report["members"][0]["because"]
    assert FAULTS[fault] in (lab[1].log.read_text() if "its stderr is in" in because else because)
    assert f"hadelect retry {lab[1].name}" in report["members"][0]["remedy"]
    assert report["leader"] == lab.wait_for_single_run().member == lab[0].name
    assert not lab[0].metric(PASSED)
    assert f"{lab[1].name} failed its last drill" in run_hadelect(lab[0], "check", "pool", code=1)
    lab.assert_no_overlap()


def test_the_scheduler_stays_elsewhere_if_the_first_leader_cannot_start_it_again(
    build: Build, tmp_path: Path
) -> None:
    lab = build(PoolSpec("majority"))
    program = tmp_path / "python"
    program.symlink_to(sys.executable)
    lab[0].configure({**lab.settings(lab[0]), "NEGOTIATOR": program})
    lab.start()
    lab.switch_to_long_lease()
    lab.make_leader(lab[0])
    program.unlink()
    report = drill(lab[0], code=2)
    assert verdicts(report) == ["passed", "passed", "failed"]
    assert report["leader"] == lab.wait_for_single_run().member != lab[0].name
    program.symlink_to(sys.executable)
    run_hadelect(lab[1], "retry", lab[0].name)
    drill(lab[1])
    assert not any((host.status() or {})["warnings"] for host in lab.hosts)


def test_a_probe_within_the_start_grace_fails_nobody(build: Build, tmp_path: Path) -> None:
    """Each scheduler's first probe gives no result, and the grace ends before the second probe."""
    probe = tmp_path / "probe"
    probe.write_text(f"#!/bin/sh\nmkdir {tmp_path}/$HADELECT_TERM || exit 0\nexit 3\n")
    probe.chmod(0o755)
    lab = start_pool(
        build, NEGOTIATOR_CHECK=probe, NEGOTIATOR_START_GRACE=3, NEGOTIATOR_CHECK_INTERVAL=5
    )
    assert drill(lab[0])["status"] == "ok"


def test_a_refused_drill_does_not_move_the_scheduler(build: Build) -> None:
    lab = start_pool(build)
    before = lab.newest_run()
    assert "add --yes" in run_hadelect(lab[0], "drill", code=3)
    run_hadelect(lab[0], "drain", lab[2].name)
    assert "is drained" in drill(lab[0], code=3)["summary"]
    wait_for_status_text(lab[0], "is drained")
    assert lab.newest_run().pid == before.pid


@pytest.mark.parametrize("primary", ["false", "true"])
@pytest.mark.parametrize("end", ["ctrl-c", "killed", "killed with its member"])
def test_the_scheduler_returns_when_the_drill_dies(build: Build, end: str, primary: str) -> None:
    """A second drill is refused while the first one runs."""
    lab = start_pool(build, HAD_USE_PRIMARY=primary)
    command = lab[2].command("drill", "--yes", "--stay", "600")
    running = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment())
    wait_until(lambda: lab.newest_run().member == lab[1].name, START_TIMEOUT, lab.failure_report)
    assert "drill is under way" in drill(lab[0], code=3)["summary"]
    running.send_signal(signal.SIGINT if end == "ctrl-c" else signal.SIGKILL)
    if end == "killed with its member":
        lab[2].kill(Part.DAEMON)
    _, printed = running.communicate(timeout=START_TIMEOUT)
    if end == "ctrl-c":
        assert running.returncode == 130
        assert f"returns to {lab[0].name}" in printed.splitlines()[-1]
    wait_until(lambda: lab.newest_run().member == lab[0].name, START_TIMEOUT, lab.failure_report)
    wait_for_status_ok(lab.hosts)
    lab.assert_no_overlap()


def during_a_trial(lab: Lab, disturb: Callable[[], object], stay: int = 20) -> dict:
    """Run a drill from the third host, and call `disturb` while the second host is checked."""
    command = lab[2].command("drill", "--yes", "--stay", str(stay), "--format", "json")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, env=environment(), **pipes) as running:
        try:
            assert any("checking it" in line for line in running.stderr)
            disturb()
            report = json.loads(running.communicate(timeout=4 * START_TIMEOUT)[0])
        finally:
            running.kill()
    assert running.returncode == {"critical": 2, "unknown": 3}[report["status"]]
    return report


@pytest.mark.parametrize("order", ["pause", "handover", "drain"])
def test_another_operators_command_ends_the_drill_without_failing_a_member(
    build: Build, order: str
) -> None:
    lab = start_pool(build)
    words = [order, *[lab[1].name] * (order == "drain"), "--reason", "a colleague"]
    report = during_a_trial(lab, lambda: run_hadelect(lab[0], *words))
    assert verdicts(report) == ["not tried"] * 3
    assert ("paused" if order == "pause" else "hands over") in report["members"][0]["because"]
    assert "failed its last drill" not in lab[0].cli("status").stdout
    lab.assert_no_overlap()


@pytest.mark.parametrize(
    ("dead", "first"), [(1, "failed"), (2, "not tried")], ids=["on trial", "where it is typed"]
)
def test_a_dead_member_is_blamed_only_for_its_own_trial(
    build: Build, dead: int, first: str
) -> None:
    lab = start_pool(build)
    report = during_a_trial(lab, lambda: lab[dead].kill(Part.DAEMON))
    assert verdicts(report) == [first, "not tried", "not tried"]
    wait_until(lambda: lab.newest_run().member == lab[0].name, START_TIMEOUT, lab.failure_report)
    lab.assert_no_overlap()


def test_a_member_that_is_drained_during_the_drill_counts_as_not_tried(build: Build) -> None:
    lab = start_pool(build)
    report = during_a_trial(lab, lambda: run_hadelect(lab[0], "drain", lab[2].name), stay=8)
    assert verdicts(report) == ["passed", "not tried", "not tried"]
    assert f"{lab[1].name} has not handed over" in report["members"][1]["because"]
    assert report["leader"] == lab[1].name
