"""The sample of HTCondor's HA tutorial works unchanged but for the path of the negotiator."""

import sys

from tests.e2e.host import CONSOLE_SCRIPT, Host
from tests.e2e.lab import SCHEDULER, Build, Lab, PoolSpec
from tests.support.waiting import wait_until

# condor_config.local.ha_central_manager, slides 25 to 28.
SAMPLE = """
CENTRAL_MANAGER1 = cm1.wisc.edu
CENTRAL_MANAGER2 = cm2.wisc.edu
COLLECTOR_HOST = $(CENTRAL_MANAGER1),$(CENTRAL_MANAGER2)

HAD_PORT = 51450
HAD_LIST = $(CENTRAL_MANAGER1):$(HAD_PORT), \\
           $(CENTRAL_MANAGER2):$(HAD_PORT)
HAD_ARGS = -p $(HAD_PORT)
HAD_CONNECTION_TIMEOUT = 2
HAD_USE_PRIMARY = true
HAD = $(SBIN)/condor_had
MAX_HAD_LOG = 640000
HAD_DEBUG = D_FULLDEBUG
HAD_LOG = $(LOG)/HADLog

HAD_USE_REPLICATION = true
REPLICATION_PORT = 41450
REPLICATION_LIST = $(CENTRAL_MANAGER1):$(REPLICATION_PORT), \\
                   $(CENTRAL_MANAGER2):$(REPLICATION_PORT)
REPLICATION_ARGS = -p $(REPLICATION_PORT)
REPLICATION = $(SBIN)/condor_replication
MAX_REPLICATION_LOG = 640000
REPLICATION_DEBUG = D_FULLDEBUG
REPLICATION_LOG = $(LOG)/ReplicationLog

DAEMON_LIST = MASTER, COLLECTOR, NEGOTIATOR, HAD, REPLICATION
DC_DAEMON_LIST = MASTER, COLLECTOR, NEGOTIATOR, HAD, REPLICATION
HOSTALLOW_NEGOTIATOR = $(COLLECTOR_HOST)
HOSTALLOW_ADMINISTRATOR = $(COLLECTOR_HOST)
"""


def write_sample(lab: Lab, host: Host) -> None:
    """Write the sample, with the directories of condor_config and a stand-in for the negotiator."""
    (host.home / "log").mkdir()
    (host.home / "hosts").write_text("10.77.0.1 cm1.wisc.edu\n10.77.0.2 cm2.wisc.edu\n")
    (host.home / "condor_negotiator").symlink_to(sys._base_executable)
    host.config.write_text(
        f"SBIN = {host.home}\nLOG = {host.home}/log\nSPOOL = {host.home}\n{SAMPLE}\n"
        f"NEGOTIATOR_ARGS = -I -S -E {SCHEDULER} {lab.journal.path} plain\n"
    )


def start_sample(host: Host) -> None:
    """Start `hadelect had` without options, and with the host's own /etc/hosts."""
    own_hosts = f'mount --bind {host.home}/hosts /etc/hosts && exec "$@"'
    host.environment = {
        "HADELECT_CONFIG": str(host.config),
        "_HADELECT_HAD_STATE_DIR": str(host.home / "state"),
        "_HADELECT_HAD_ALLOW_INSECURE": "true",
        "_HADELECT_HAD_USE_REPLICATION": "false",  # The test starts no replication daemon.
    }
    host.had = host.service(
        *("unshare", "--mount", "sh", "-c", own_hosts, "sh"),
        *(sys.executable, "-P", "-c", CONSOLE_SCRIPT, "had"),
    )


def test_with_the_sample_the_primary_leads_and_the_standby_takes_over(build: Build) -> None:
    lab = build(PoolSpec("none", hosts=2, preset=""))
    for host, name in zip(lab.hosts, ("cm1.wisc.edu:51450", "cm2.wisc.edu:51450"), strict=True):
        write_sample(lab, host)
        host.name = name
    for host in lab.hosts:
        start_sample(host)
    wait_until(
        lambda: [run.member for run in lab.journal.running()] == [lab[0].name],
        30,
        lambda: "the primary does not lead",
    )
    assert lab.wait_for_one_scheduler() is lab[0]
    before = lab.newest_run()
    lab[0].power_off()
    assert lab.wait_for_run_after(before).member == "cm2.wisc.edu:51450"
    assert lab.wait_for_one_scheduler() is lab[1]
    assert "LEADER" in (lab[1].home / "log" / "HADLog").read_text()
    assert (lab[1].home / "log" / "HADLog").stat().st_size < 640_000
    lab.assert_no_overlap()
