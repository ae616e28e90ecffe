"""A changed variable takes effect as variables.md says, and `reload` tells the truth about it."""

import os
import signal

import pytest

from tests.e2e.administrator import run_hadelect, wait_for_status_ok, wait_for_status_text
from tests.e2e.changing_pool import ChangingPool
from tests.e2e.host import Part
from tests.e2e.lab import PoolSpec
from tests.e2e.variable_cases import CASES


@pytest.fixture
def pool(build):
    return ChangingPool(build(PoolSpec("none", hosts=2, preset="")))


@pytest.mark.all_variants
@pytest.mark.timeout(600)
@pytest.mark.parametrize("group", CASES)
def test_each_variable_takes_effect_as_its_row_in_variables_md_says(pool, group):
    pool.start()
    for story, names in CASES[group].items():
        pool.changed.clear()
        story(pool)
        assert names <= pool.changed, story.__name__


def outcomes(answer):
    return {item["name"]: item["outcome"] for item in answer["variables"]}


def test_reload_says_not_confirmed_if_replication_is_frozen_refuses_or_is_down(pool):
    pool.start()
    host, before = pool.standby, pool.lab.newest_run()
    pool.write(REPLICATION_KEEP=5, HAD_RESTART_LIMIT=5)
    with pool.replicas.frozen(host):
        answer = pool.reload(host, code=1)
    assert outcomes(answer) == {"HAD_RESTART_LIMIT": "applied", "REPLICATION_KEEP": "not confirmed"}

    pool.write(REPLICATION_KEEP=6, REPLICATION_LOG=host.home / "socket")
    # A socket cannot be opened as a log file, so the replication daemon refuses the reload.
    (host.home / "socket").symlink_to(host.home / "state/control.sock")
    assert "not confirmed: REPLICATION_KEEP" in run_hadelect(host, "reload", code=1)
    wait_for_status_text(host, "replication daemon: reload refused")
    pool.write(REPLICATION_LOG="", REPLICATION_HTTP_ADDRESS=":9461")
    assert outcomes(pool.reload(host))["REPLICATION_KEEP"] == "applied"
    wait_for_status_text(host, "this member's replication daemon")

    pool.replicas.stop(host)
    pool.write(REPLICATION_KEEP=7, HAD_RESTART_LIMIT=3)
    printed = run_hadelect(host, "reload")
    assert "not confirmed: REPLICATION_KEEP" in printed
    assert "the replication daemon is down" in printed
    pool.replicas.start(host)
    wait_for_status_ok([host])
    assert pool.lab.newest_run().pid == before.pid


def test_a_signal_to_either_daemon_reloads_the_replication_daemon(pool):
    pool.start()
    leader = pool.leader
    for name, pid in (("one", leader.pid(Part.SUPERVISOR)), ("two", leader.replication.pid)):
        pool.write(REPLICATION_SNAPSHOT_COMMAND=pool.program(name))
        os.kill(pid, signal.SIGHUP)
        pool.wait_for_effect(lambda name=name: pool.copy() and pool.runs(name))
    assert outcomes(pool.reload(leader)) == {"REPLICATION_SNAPSHOT_COMMAND": "applied"}


def test_a_member_without_replication_does_not_use_its_variables(pool):
    host = pool.hosts[0]
    pool.write(HAD_USE_REPLICATION="false")
    pool.lab.start()
    pool.lab.wait_for_leader()
    pool.write(REPLICATION_KEEP=5, REPLICATION_HTTP_ADDRESS=":9461")
    assert set(outcomes(pool.reload(host)).values()) == {"not used"}
    assert not pool.reload(host)["variables"]
