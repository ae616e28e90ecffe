"""Each head node has the state on its own disk, and nothing copies it."""

import subprocess
import sys
import time

import pytest

from hadelect.had.readiness import START_SECONDS
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.waiting import wait_until

MOUNTS_NOTHING = {"HAD_PRE_START": "/bin/true", "HAD_POST_STOP": "/bin/true"}
SAID_TO_BE_SHARED = {"HAD_STATE_IS_SHARED": "true"}


def configured(build: Build, **more: str) -> Lab:
    lab = build(PoolSpec("majority", witnesses=1, preset=""))
    for host in lab.hosts:
        settings = lab.settings(host)
        program = {"QUEUE": sys.executable, "QUEUE_ARGS": settings.pop("NEGOTIATOR_ARGS")}
        (host.home / "queue").mkdir()
        state = {"HAD_CONTROLLEE": "QUEUE", "STATE_FILE": host.home / "queue"}
        host.configure(settings | program | state | more)
    return lab


def start(build: Build, **more: str) -> Lab:
    """Only the first leader has files."""
    lab = configured(build, **more)
    lab.start()
    (lab.wait_for_leader().home / "queue/jobs").write_text("one job")
    return lab


def test_had_refuses_a_state_that_is_neither_shared_nor_replicated(build: Build) -> None:
    """A head node with old files would otherwise start on them."""
    refused = configured(build, HAD_USE_REPLICATION="false").hosts[1].cli("had")
    assert refused.returncode == 78
    assert "is not replicated" in refused.stderr


@pytest.mark.all_variants
@pytest.mark.parametrize("more", [SAID_TO_BE_SHARED, MOUNTS_NOTHING], ids=["said", "with a hook"])
def test_a_head_node_without_the_state_is_no_standby(build: Build, more) -> None:
    leader = start(build, **more).wait_for_leader()
    wait_until(lambda: "cannot take over: STATE_FILE" in leader.cli("status").stdout, 60)
    assert leader.cli("status").returncode == 1
    assert leader.cli("handover").returncode == 1


@pytest.mark.all_variants
@pytest.mark.parametrize("more", [SAID_TO_BE_SHARED, MOUNTS_NOTHING], ids=["said", "with a hook"])
def test_no_scheduler_starts_until_the_state_is_back(build: Build, more) -> None:
    lab = start(build, **more)
    leader = lab.wait_for_leader()
    other, before = lab.peers(leader)[0], lab.newest_run()
    assert leader.end() == 0
    wait_until(lambda: "has no files here" in other.cli("history").stdout, 60, other.tail)
    leader.start()
    assert lab.wait_for_run_after(before).member == leader.name


@pytest.mark.all_variants
@pytest.mark.parametrize("how", ["mounts", "copies"])
def test_a_state_that_the_hook_brings_is_taken_over(build: Build, tmp_path, how) -> None:
    (disk := tmp_path / "disk").mkdir()
    (disk / "jobs").write_text("one job")
    mounts = {
        "HAD_PRE_START": f"/bin/mount --bind {disk} $(STATE_FILE)",
        "HAD_POST_STOP": "/bin/umount --quiet $(STATE_FILE)",
    }
    copies = MOUNTS_NOTHING | {"HAD_PRE_START": f"/bin/cp {disk}/jobs $(STATE_FILE)"}
    lab = start(build, **(mounts if how == "mounts" else copies | SAID_TO_BE_SHARED))
    try:
        leader, before = lab.wait_for_leader(), lab.newest_run()
        time.sleep(2 * START_SECONDS)  # The standby checks itself meanwhile.
        wait_until(lambda: leader.cli("status").returncode == 0, 60)
        assert leader.cli("handover").returncode == 0
        assert lab.wait_for_run_after(before).member != leader.name
    finally:
        for host in lab.hosts:
            subprocess.run(["umount", "--quiet", "--lazy", host.home / "queue"], check=False)
