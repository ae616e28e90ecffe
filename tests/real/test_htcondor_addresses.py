"""Two central managers change over to addresses for their collectors, and then fail in turn.

The execute node is behind a router, and can be reached only through CCB. cm1 also runs a second
negotiator of the site.
"""

import re
import time
from collections.abc import Iterator

import pytest

from tests.real import collectors, firewall, manual
from tests.real.collectors import CONFIG, address_of, name_of
from tests.real.condor_had_pool import GOAL, WATCH, CondorHadPool
from tests.real.machines import ROUTER, Machine, Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.support.waiting import wait_until

CCB = "CCB_ADDRESS = $(COLLECTOR_HOST)\nPRIVATE_NETWORK_NAME = behind.example.org\n"
SECOND_NEGOTIATOR = """
NEG_GPU = $(NEGOTIATOR)
NEG_GPU_ARGS = -f -local-name NEG_GPU -sock neg_gpu
NEG_GPU.NEGOTIATOR_LOG = $(LOG)/NegotiatorGpuLog
NEG_GPU.SPOOL = /var/lib/gpu-spool
NEG_GPU.NEGOTIATOR_SLOT_CONSTRAINT = HasGpu =?= True
DAEMON_LIST = $(DAEMON_LIST), NEG_GPU
DC_DAEMON_LIST = + NEG_GPU
"""
LONG_JOB = """
executable = /bin/sh
arguments = "-c 'echo >> /shared/long; sleep 3000'"
transfer_executable = false
should_transfer_files = yes
request_memory = 32
request_disk = 1
queue
"""
# This network manager checks for duplicates, and removes the addresses that it does not know.
NETWORKD = """[Match]
Name=eth0
[Network]
LinkLocalAddressing=no
Gateway={router}
[Address]
Address={address}/24
DuplicateAddressDetection=ipv4
"""
RETURN = 420  # After a power cut, a node behind CCB needs up to six minutes to connect again.
SOON = 15


@pytest.fixture(scope="module")
def pool(root, package, tmp_path_factory, quiet) -> Iterator[CondorHadPool]:
    names = ("cm1", "cm2", "submit", "node")
    site = Site(tmp_path_factory.mktemp("addresses"), root, names, routed=["node"])
    pool = CondorHadPool(site)
    first = pool.managers[0]
    with quiet.busy(), site.running():
        pool.node.write(f"{CONFIG}/40-ccb.config", CCB)
        first.write(f"{CONFIG}/40-gpu.config", SECOND_NEGOTIATOR)
        first.sh("install -d -o condor -g condor /var/lib/gpu-spool")
        with pool.running():
            pool.node.sh(f"sed -i /9618/d {firewall.OPEN}; systemctl reload nftables")
            firewall.allow_hadelect([], [pool.submit])
            manual.install([*pool.managers, pool.submit], package)
            pool.fill_collectors()
            pool.wait_for_start(seconds=300)
            yield pool


def documented(command: str) -> str:
    return manual.documented("htcondor.md", command)


def has(machine: Machine, address: str) -> bool:
    return f" {address}/" in machine.sh("ip address")


def assert_is_back(pool: CondorHadPool, owner: Machine) -> None:
    """The router and the submit machine keep their ARP entries until an announcement."""
    for client in (pool.submit, pool.node):
        client.wait_for(f"timeout 3 condor_status -pool {name_of(owner)} -collector", SOON)
    assert [one for one in pool.managers if has(one, address_of(owner))] == [owner]


def heal(pool: CondorHadPool) -> None:
    pool.fill_collectors()
    wait_for_status_ok(pool.managers[0], RETURN)


def test_the_cut_over_leaves_a_second_negotiator_alone(pool: CondorHadPool) -> None:
    first, second = pool.managers
    before = first.sh("pgrep -f '^condor_negotiator .*NEG_GPU'")
    others = {second.full_name: second, "submit": pool.submit}
    printed = manual.init(first, others, "hadelect init --scheduler htcondor --witness submit")
    collectors.write_lines(pool.machines, printed)
    on_all([pool.submit, pool.node], "condor_reconfig")
    pool.activate([pool.submit])
    wait_for_status_ok(first, RETURN)
    assert first.sh(f"ps -o comm= {before}") == "condor_negotiat\n"
    for manager in pool.managers:
        listed = f"condor_status -pool {manager.full_name} -negotiator -af Name"
        first.wait_for(f"[ $({listed} | wc -l) = 2 ]", 330)
    pool.wait_for_start()


def test_a_used_address_is_refused_before_anything_is_taken(pool: CondorHadPool) -> None:
    first, second = pool.managers
    pool.submit.sh("ip address add 10.0.0.99/32 dev eth0")
    for wrong, why in (("10.0.0.99", "is in use"), (second.address, "is the address of")):
        listed = f"HAD_COLLECTOR_ADDRESSES=cm1={address_of(first)},cm2={wrong}"
        printed = first.sh(f"hadelect check config --set {listed}", code=2)
        assert why in printed
        assert "systemctl enable" not in printed


def test_a_running_pool_changes_over_while_jobs_run(pool: CondorHadPool) -> None:
    managers, clients = pool.managers, [pool.submit, pool.node]
    pool.submit.write("/tmp/long", LONG_JOB)
    pool.submit.sh("install -m 666 /dev/null /shared/long")
    pool.submit.sh("cd /home/alice; runuser -u alice condor_submit /tmp/long")
    pool.submit.wait_for("test -s /shared/long")
    collectors.give_names(pool.machines, managers)
    line = documented("HAD_COLLECTOR_ADDRESSES = cm1=10.0.0.101, cm2=10.0.0.102")
    on_all([*managers, pool.submit], f"echo '{line}' >> /etc/hadelect/hadelect.conf; sync")
    for manager in managers:
        manager.sh(re.findall("`(cp .*?)`", manager.sh("hadelect check config", code=1))[0])
    on_all([*managers, pool.submit], "hadelect reload")
    common = f"COLLECTOR_HOST = {', '.join(map(name_of, managers))}\nSCHEDD.QUERY_TIMEOUT = 5"
    own = "NETWORK_INTERFACE = {}\nCOLLECTOR_HOST_FOR_NEGOTIATOR = {}"
    texts = {one: own.format(address_of(one), name_of(one)) for one in managers}
    documented(texts[managers[0]])
    lines = {one: f"{text}\n{documented(common)}".splitlines() for one, text in texts.items()}
    collectors.write_lines(pool.machines, lines)
    leader, (standby,) = pool.negotiators.leader(), pool.negotiators.standbys()
    assert "NETWORK_INTERFACE" in leader.sh("hadelect check pool --within 30", code=1)
    collectors.restart_htcondor(standby)
    on_all(clients, "condor_reconfig")
    wait_for_status_ok(leader, RETURN)
    leader.wait_for(f"hadelect drain {leader.full_name}")
    collectors.restart_htcondor(leader)
    leader.sh(f"hadelect undrain {leader.full_name}")
    heal(pool)
    leader.wait_for("hadelect check pool --within 30", 330)
    pool.wait_for_start()
    assert pool.submit.sh("cat /shared/long") == "\n"
    documented("the collectors' new addresses only after up to eleven minutes")
    brokers = " | ".join(f"grep -F {address_of(one)}:" for one in managers)
    leader.wait_for(f"sleep 5; condor_status -af MyAddress | head -n 1 | {brokers}", 11 * 60 + SOON)
    # Linux writes the brokers' lists of nodes within 30 s, but this host may wait much longer.
    on_all(managers, "sync -f /var")


def test_the_advice_about_a_wrong_unit_helps(pool: CondorHadPool) -> None:
    leader, (standby,) = pool.negotiators.leader(), pool.negotiators.standbys()
    standby.sh("timeout 20 systemctl start collector-address@collector1.example.org", code=1)
    for mistake, code, fault in (
        (f"disable --now collector-address@{address_of(standby)}", 1, "at the next boot"),
        (f"enable --now collector-address@{address_of(leader)}", 2, "but this machine has it"),
    ):
        standby.sh(f"systemctl {mistake}")
        printed = standby.sh("hadelect check config", code=code)
        standby.sh(re.findall(f"{fault}.*?`(.*?)`", printed)[0])
        assert fault not in standby.try_sh("hadelect check config").stdout
    assert_is_back(pool, leader)
    standby.sh("sync -f /etc")
    heal(pool)


@pytest.mark.parametrize("role", ["standby", "leader"])
def test_jobs_and_commands_go_on_after_a_power_cut(pool: CondorHadPool, role: str) -> None:
    leader, (standby,) = pool.wait_for_start(), pool.negotiators.standbys()
    victim, survivor = (leader, standby) if role == "leader" else (standby, leader)
    began = time.monotonic()
    victim.power_off()
    survivor.wait_for(f"hadelect status | grep 'the leader covers {address_of(victim)}'", SOON)
    # Each command chooses a collector at random.
    for client in (pool.submit, pool.node, survivor):
        client.sh("for _ in 1 2 3 4 5 6; do timeout 10 condor_status -master; done")
    gap = pool.longest_gap(began, WATCH)
    print(f"the {role}'s power cut: at most {gap:.1f} s without the start of a job")
    assert gap <= GOAL
    victim.boot()
    assert_is_back(pool, victim)
    heal(pool)
    assert pool.submit.sh("cat /shared/long") == "\n"
    pool.negotiators.assert_no_overlap()


def test_a_short_outage_of_a_standby_stops_no_job(pool: CondorHadPool) -> None:
    leader, (standby,) = pool.wait_for_start(), pool.negotiators.standbys()
    began = time.monotonic()
    standby.cut()
    wait_until(lambda: has(leader, address_of(standby)), SOON, lambda: "nobody covers")
    standby.mend()
    assert_is_back(pool, standby)
    gap = pool.longest_gap(began, 30)
    print(f"a short outage: at most {gap:.1f} s without the start of a job")
    assert gap <= GOAL
    assert pool.negotiators.running() == [leader]
    heal(pool)


def test_both_addresses_are_back_after_a_split(pool: CondorHadPool) -> None:
    leader, (standby,) = pool.wait_for_start(), pool.negotiators.standbys()
    leader.cut()
    wait_until(lambda: has(standby, address_of(leader)), SOON, lambda: "nobody covers")
    pool.wait_for_start(besides=leader)
    leader.mend()
    assert_is_back(pool, leader)
    assert_is_back(pool, standby)
    heal(pool)


def test_a_head_node_without_had_gets_its_address_beside_a_network_manager(
    pool: CondorHadPool,
) -> None:
    leader, (standby,) = pool.wait_for_start(), pool.negotiators.standbys()
    network = NETWORKD.format(router=ROUTER, address=standby.address)
    standby.write("/etc/systemd/network/10-eth0.network", network)
    standby.sh("systemctl disable networking hadelect-had; systemctl enable systemd-networkd; sync")
    standby.shut_down()
    wait_until(lambda: has(leader, address_of(standby)), SOON, lambda: "nobody covers")
    standby.boot()
    assert_is_back(pool, standby)
    standby.sh(f"ip address del {address_of(standby)}/32 dev eth0; networkctl reconfigure eth0")
    standby.wait_for(f"ip address | grep {address_of(standby)}/", SOON)
    assert_is_back(pool, standby)
    standby.sh("systemctl enable --now hadelect-had")
    heal(pool)


def test_jobs_run_after_hadelect_is_purged_and_the_managers_have_rebooted(
    pool: CondorHadPool,
) -> None:
    leader, (standby,) = pool.wait_for_start(), pool.negotiators.standbys()
    refusal = leader.sh("hadelect deactivate", code=1)
    (file,) = set(re.findall(r"On every head node, write this at the end of (\S+):", refusal))
    lines = "\n".join(re.findall(r"(?m)^ +(\w+_LIST = .*)", refusal))
    on_all(pool.managers, f"echo '{lines}' >> {file}")
    for machine in (leader, standby, pool.submit):
        machine.sh("hadelect deactivate")
        printed = machine.sh("apt-get purge -y hadelect")
        machine.sh("\n".join(re.findall("^    (rm .*)", printed, re.MULTILINE)))
    for manager in pool.managers:
        manager.reboot()
        assert_is_back(pool, manager)
    pool.fill_collectors()
    pool.wait_for_start(seconds=400)
