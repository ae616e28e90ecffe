"""A reload does not move the scheduler, whatever the file says."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.e2e import replicas
from tests.e2e.disks import Failure
from tests.e2e.host import PORT, Host, Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.certificates import certify
from tests.support.processes import ROOT
from tests.support.waiting import wait_until

STORM = 100


def leader_and_pids(lab: Lab, leader: Host) -> tuple[Any, ...]:
    status = leader.status()
    assert status is not None
    pids = tuple(leader.pid(part) for part in Part)
    return status["leader"], status["term"], pids, lab.newest_run().pid


def rewrite(lab: Lab, host: Host, **settings: object) -> None:
    host.configure(lab.settings(host) | settings)


def reload(host: Host) -> tuple[int, dict[str, Any]]:
    done = host.cli("reload", "--format", "json")
    assert done.stdout, done.stderr
    answer: dict[str, Any] = json.loads(done.stdout)
    return done.returncode, answer


def outcomes(answer: dict[str, Any]) -> dict[str, str]:
    return {item["name"]: item["outcome"] for item in answer["variables"]}


@pytest.mark.ci
def test_no_reload_moves_the_scheduler(build: Build, mode: str) -> None:
    """A refused reload leaves the old configuration in force, and sets a metric."""
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = leader_and_pids(lab, leader)
    failed = "hadelect_config_reload_failed"

    assert reload(leader) == (0, {"ok": True, "variables": [], "problems": [], "warnings": []})
    for host in lab.hosts:
        rewrite(lab, host, HAD_HEARTBEAT_INTERVAL=0.3, HAD_LEASE_DURATION=9)
        code, answer = reload(host)
        assert (code, answer["problems"]) == (0, [])
        assert outcomes(answer)["HAD_LEASE_DURATION"] == "applied"
    more = ", ".join([*(host.name for host in lab.hosts), "10.99.99.99:51450"])
    rewrite(lab, leader, HAD_LIST=more, NEGOTIATOR_STOP_TIMEOUT=3)
    code, answer = reload(leader)
    assert (code, outcomes(answer)["HAD_LIST"]) == (0, "kept")
    status = leader.status()
    assert status is not None
    assert any("`hadelect member apply`" in words for words in status["warnings"])
    rewrite(lab, leader, HAD_LIST=", ".join(host.name for host in lab.peers(leader)))
    code, answer = reload(leader)
    assert (code, outcomes(answer)["HAD_LIST"]) == (0, "kept")
    assert "is not listed any more" in " ".join(answer["warnings"])
    assert leader.metric(failed) == 0

    leader.config.write_text(leader.config.read_text() + "\nif defined\n")
    code, answer = reload(leader)
    assert (code, answer["ok"], leader.metric(failed)) == (1, False, 1)
    assert str(leader.config) in answer["problems"][0]
    other = "none" if mode == "majority" else "majority"
    rewrite(lab, leader, HAD_ARBITRATION=other)
    code, answer = reload(leader)
    assert (code, leader.metric(failed)) == (1, 1)
    assert "Changing the mode" in answer["problems"][0]
    rewrite(lab, leader, HAD_LOG=leader.config / "log")  # The log's parent is a regular file.
    code, answer = reload(leader)
    assert (code, answer["ok"]) == (1, False)

    rewrite(lab, leader)
    assert reload(leader)[0] == 0
    assert leader.metric(failed) == 0
    assert lab.wait_for_one_scheduler() is leader
    assert leader_and_pids(lab, leader) == before
    lab.assert_no_overlap()


def test_restart_applies_a_reloaded_environment_on_the_same_leader_in_the_same_term(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before, term = lab.newest_run(), (leader.status() or {})["term"]
    rewrite(lab, leader, NEGOTIATOR_ENVIRONMENT="COLOUR=green")
    code, answer = reload(leader)
    assert (code, outcomes(answer)) == (0, {"NEGOTIATOR_ENVIRONMENT": "needs a restart"})
    assert lab.newest_run().pid == before.pid
    for _ in range(4):  # Planned restarts must not count towards HAD_RESTART_LIMIT.
        last = leader.pid(Part.CONTROLLEE)
        done = lab.peers(leader)[0].cli("restart", "--reason", "it is to be green")
        assert done.returncode == 0, done.stderr
        wait_until(
            lambda p=last: leader.pid(Part.CONTROLLEE) not in (None, p),
            lab.spec.settle_timeout,
            str,
        )  # type: ignore[misc]
        environment = Path(f"/proc/{leader.pid(Part.CONTROLLEE)}/environ").read_bytes()
        assert b"COLOUR=green" in environment.split(b"\0")
    status = leader.status()
    assert status is not None
    assert (status["leader"], status["term"]) == (leader.name, term)
    assert not any("restart" in words for words in status["warnings"])
    assert "it is to be green" in leader.cli("history").stdout
    lab.assert_no_overlap()


def test_a_hundred_sighups_with_a_changing_file_do_not_move_the_scheduler(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = leader_and_pids(lab, leader)
    for turn in range(STORM):
        for host in lab.hosts:
            if turn % 10 == 0:
                rewrite(lab, host, HAD_LEASE_DURATION=9 + turn % 3)
            host.signal(signal.SIGHUP, Part.SUPERVISOR)
    assert reload(leader)[0] == 0
    assert lab.wait_for_one_scheduler(still=3.0) is leader
    assert leader_and_pids(lab, leader) == before
    lab.assert_no_overlap()


def test_a_reload_during_a_failover_or_a_handover_causes_no_overlap(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    leader.kill(Part.DAEMON)
    for host in lab.peers(leader):
        rewrite(lab, host, HAD_LEASE_DURATION=2)
        host.signal(signal.SIGHUP, Part.SUPERVISOR)
    lab.wait_for_run_after(before)
    lab.wait_for_one_scheduler()
    leader = lab.switch_to_long_lease()
    before, target = lab.newest_run(), lab.peers(leader)[0]
    move = subprocess.Popen(
        leader.command("handover", "--to", target.name), stdout=subprocess.DEVNULL
    )
    for host in lab.hosts:
        rewrite(lab, host, HAD_LEASE_DURATION=9)
        host.signal(signal.SIGHUP, Part.SUPERVISOR)
    assert move.wait(30) == 0
    assert lab.wait_for_run_after(before).member == target.name
    assert lab.wait_for_one_scheduler() is target
    lab.assert_no_overlap()


def test_a_reloaded_probe_and_hook_apply_to_the_running_scheduler(build: Build, mode: str) -> None:
    """The probe always fails, but causes no restart, because the start grace applies to it."""
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = leader_and_pids(lab, leader)
    probed, told = leader.home / "probed", leader.home / "told"
    for name, text in (("probe", f"touch {probed}; exit 1"), ("hook", f"touch {told}")):
        path = leader.home / name
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
    new = {"NEGOTIATOR_CHECK": leader.home / "probe", "NEGOTIATOR_CHECK_INTERVAL": 0.2}
    rewrite(lab, leader, **new, HAD_PRE_STOP=leader.home / "hook")
    code, answer = reload(leader)
    assert (code, outcomes(answer)) == (0, dict.fromkeys([*new, "HAD_PRE_STOP"], "applied"))
    wait_until(probed.exists, lab.spec.settle_timeout, leader.tail)
    assert lab.wait_for_one_scheduler() is leader
    assert leader_and_pids(lab, leader) == before
    assert not told.exists()
    assert leader.cli("handover", "--wait", "20").returncode == 0
    assert told.exists()
    assert lab.wait_for_one_scheduler() is not leader
    lab.assert_no_overlap()


@pytest.mark.parametrize("failure", [Failure.FULL, Failure.REMOVED], ids=lambda f: f.value)
def test_a_reload_with_the_state_directory_full_or_gone_moves_nothing(
    build: Build, failure: Failure, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    disks = {host: lab.disk() for host in lab.hosts}
    states = {host: {"HAD_STATE_DIR": disk.state} for host, disk in disks.items()}
    for host in lab.hosts:
        rewrite(lab, host, **states[host])
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = leader_and_pids(lab, leader)
    disks[leader].fail(failure)
    rewrite(lab, leader, **states[leader], NEGOTIATOR_STOP_TIMEOUT=3)
    leader.signal(signal.SIGHUP, Part.SUPERVISOR)
    wait_until(lambda: ": reload" in leader.log.read_text(), lab.spec.settle_timeout, leader.tail)
    time.sleep(2 * lab.lease)
    assert lab.wait_for_single_run().pid == before[-1]
    disks[leader].repair()
    assert lab.wait_for_one_scheduler() is leader
    assert leader_and_pids(lab, leader) == before
    lab.assert_no_overlap()


# --- certificates ---


def test_a_reload_takes_a_new_certificate_and_refuses_an_expired_one(
    build: Build, tmp_path: Path, mode: str
) -> None:
    lab = build(PoolSpec(mode))

    def renew(host: Host, days: int) -> dict[str, object]:
        """Overwrite the host's certificate, and return the settings for it."""
        tls = certify(tmp_path, f"IP:{host.address}", days)
        return {"HAD_TLS_CERT": tls.cert, "HAD_TLS_KEY": tls.key, "HAD_TLS_CA": tls.ca}

    for host in lab.hosts:
        rewrite(lab, host, **renew(host, 2))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = leader_and_pids(lab, leader)
    ends = "hadelect_certificate_expiry_timestamp_seconds"
    first = leader.metric(ends)

    for host in lab.hosts:
        renew(host, 5)
        code, answer = reload(host)
        assert (code, answer["problems"]) == (0, [])
    assert leader.metric(ends) > first
    standby = lab.peers(leader)[0]
    assert standby.end() == 0
    standby.start()
    assert lab.wait_for_leader() is leader

    renew(leader, -1)
    code, answer = reload(leader)
    assert (code, leader.metric("hadelect_config_reload_failed")) == (1, 1)
    assert "expired" in answer["problems"][0]
    assert leader.metric(ends) > first
    assert lab.wait_for_one_scheduler() is leader
    assert leader_and_pids(lab, leader) == before
    wait_until(lambda: "expired" in leader.log.read_text(), lab.spec.settle_timeout, leader.tail)
    lab.assert_no_overlap()


@pytest.mark.parametrize("port", [PORT, replicas.PORT], ids=["had", "replication"])
@pytest.mark.release
def test_no_handshake_fails_while_certificates_are_renewed(replicated, tmp_path, port):
    pool = replicated("majority")
    lab = pool.lab
    for host in lab.hosts:
        tls = certify(tmp_path, f"IP:{host.address}")
        files = {"HAD_TLS_CERT": tls.cert, "HAD_TLS_KEY": tls.key, "HAD_TLS_CA": tls.ca}
        rewrite(lab, host, **pool.settings(host), **files)
    leader = pool.start_and_wait()
    before = leader_and_pids(lab, leader)

    client = certify(tmp_path, "DNS:client.example")
    crowd = [sys.executable, "-m", "tests.e2e.tls_connections", f"{leader.address}:{port}", "3000"]
    command = [*leader.inside(), *crowd, client.cert, client.key, client.ca]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as callers:
        while callers.poll() is None:
            certify(tmp_path, f"IP:{leader.address}")
            leader.replication.send_signal(signal.SIGHUP)
            assert reload(leader)[0] == 0
        assert (callers.returncode, callers.stdout.read()) == (0, "")

    assert leader.replication.poll() is None
    assert leader_and_pids(lab, leader) == before
    lab.assert_no_overlap()
