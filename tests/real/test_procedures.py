"""Rare procedures of the manual, typed as written on a Slurm cluster."""

import pytest

from tests.real import manual
from tests.real.machines import Site, on_all
from tests.real.manual import printed_commands
from tests.real.members import bring_in, change_members
from tests.real.reinstall import allow_ssh, reinstall
from tests.real.slurm import INIT, NAMES, OLD_CONF, ONE_CONTROLLER, SlurmCluster, edit_slurm_conf
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated
from tests.support.certificates import certify

TLS = "/etc/hadelect/tls"
NEW_AUTHORITY = (
    "openssl req -x509 -newkey rsa:3072 -nodes -days 10950 -subj /CN=hadelect-new"
    " -keyout new-ca-key.pem -out new-ca.pem"
)
BOTH_AUTHORITIES = f"cat new-ca.pem >>{TLS}/ca.pem"
ONLY_THE_NEW_ONE = f"cp new-ca.pem {TLS}/ca.pem"


def init(cluster, package, options=""):
    first, *others = members = cluster.machines[:3]
    manual.install(members, package)
    return manual.init(first, {one.name: one for one in others}, INIT + options)[first]


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory):
    """The last machine is a spare."""
    site = Site(tmp_path_factory.mktemp("procedures"), root, (*NAMES, "cm3"))
    cluster = SlurmCluster(site, others=1)
    cluster.controllers = Schedulers(site.machines, "slurmctld")
    with site.running(), repeated(cluster.controllers.look, LOOK_SECONDS * 5):
        cluster.start(ONE_CONTROLLER, controllers=1)
        allow_ssh(site.machines)
        cluster.fill()
        cluster.submit(3)
        edit_slurm_conf(site.machines[:3], init(cluster, package))
        manual.activate(site.machines[:3])
        cluster.login.sh("systemctl restart slurmd")
        manual.wait_for_status_ok(cluster.login)
        yield cluster


def reload(members):
    for machine in members:
        machine.sh(manual.documented("security.md", "hadelect reload"))


def trust(members, command):
    on_all(members, "cd /shared; " + manual.documented("security.md", command))
    reload(members)


def replace_authority(signer, members):
    signer.sh(f"cd; {manual.documented('security.md', NEW_AUTHORITY)}; cp new-ca.pem /shared")
    trust(members, BOTH_AUTHORITIES)
    signer.sh("cd; " + manual.documented("security.md", f"mv new-ca-key.pem {TLS}/ca-key.pem"))
    enter, *commands = printed_commands(signer.sh("hadelect certs renew"))
    for machine in set(members) - {signer}:
        signer.sh(f"{enter}; {manual.command_starting_with(commands, f'scp {machine}.json')}")
    print(signer.sh("hadelect certs"))
    trust(members, ONLY_THE_NEW_ONE)


def assert_handover_keeps_queue(cluster, machine):
    cluster.submit(1)
    before = cluster.queue()
    manual.wait_for_status_ok(machine)
    machine.sh(f"hadelect member list; hadelect handover --to {machine}")
    assert cluster.controllers.leader() is machine
    assert cluster.queue() == before
    assert "job0" in before
    cluster.assert_filled_jobs_wait()
    manual.wait_for_status_ok(machine)
    cluster.controllers.assert_no_overlap()


def test_the_authority_is_replaced_while_the_scheduler_runs(cluster):
    first, second, login, _ = cluster.machines
    pids = first.pids_of("slurmctld")
    login.sh(f"cp -r {TLS} /root/old")
    replace_authority(first, [first, second, login])
    assert first.pids_of("slurmctld") == pids
    ask = "hadelect explain cm1 --set HAD_TLS_CERT={0}/cert.pem --set HAD_TLS_KEY={0}/key.pem"
    assert "cm1:51450 leads" in login.sh(ask.format(TLS))
    assert "cm1:51450 did not answer" in login.sh(ask.format("/root/old"), code=None)
    second.sh(manual.restart())
    assert_handover_keeps_queue(cluster, second)


def test_the_head_node_with_the_key_is_replaced(cluster, package):
    first, second, *_ = cluster.machines
    first.sh(f"cp {TLS}/ca-key.pem /shared")
    reinstall(cluster, first)
    manual.install([first], package)
    second.sh(f"install -m 600 /shared/ca-key.pem {TLS}/ca-key.pem")
    print(second.sh("hadelect member list", code=None))
    bring_in(second, first)
    assert_handover_keeps_queue(cluster, first)


def test_a_head_node_is_replaced_although_the_authoritys_key_is_lost(cluster, package):
    first, second, login, third = cluster.machines
    second.power_off()
    manual.install([third], package)
    third.sh("systemctl enable --now munge")
    replace_authority(first, [first, login])
    bring_in(first, third)
    replace = manual.documented("members.md", "hadelect member replace cm2:51450 cm3:51450")
    assert "cm3" in change_members(cluster, first, replace)
    assert_handover_keeps_queue(cluster, third)


def test_the_witness_becomes_a_head_node(cluster):
    first, _, login, _ = cluster.machines
    change_members(cluster, first, "hadelect member remove login:51450")
    login.sh(manual.documented("members.md", "systemctl disable --now hadelect-had"))
    bring_in(first, login, "--force")
    change_members(cluster, first, "hadelect member add login:51450")
    manual.wait_for_status_ok(first)
    first.sh("hadelect drill --yes")
    assert_handover_keeps_queue(cluster, login)


def test_the_pool_changes_to_the_certificates_of_the_site(cluster, tmp_path):
    first, _, login, third = cluster.machines
    members, leader = [first, login, third], cluster.controllers.leader()
    pids = leader.pids_of("slurmctld")
    issued = {one: certify(tmp_path, f"DNS:{one}", days=90, key="rsa:2048") for one in members}
    first.write("/shared/new-ca.pem", issued[first].ca.read_text())
    trust(members, BOTH_AUTHORITIES)
    for machine, files in issued.items():
        machine.write(f"{TLS}/cert.pem", files.cert.read_text())
        machine.write(f"{TLS}/key.pem", files.key.read_text())
        reload([machine])
    print(first.sh("hadelect certs"))
    trust(members, ONLY_THE_NEW_ONE)
    assert leader.pids_of("slurmctld") == pids
    third.sh(manual.restart())
    assert_handover_keeps_queue(cluster, third)


def test_the_set_up_is_cancelled_and_the_backup_controller_works_again(root, package, tmp_path):
    site = Site(tmp_path, root, NAMES)
    cluster = SlurmCluster(site)
    first, second, login = site.machines
    with site.running():
        cluster.start()
        cluster.submit(3)
        before, pids = cluster.queue(), first.pids_of("slurmctld")
        edit_slurm_conf(cluster.heads, init(cluster, package, " --state-is shared"))
        login.sh("hadelect activate")
        second.sh("hadelect activate --standby")

        for head in cluster.heads:
            head.write("/etc/slurm/slurm.conf", OLD_CONF)
        for member in (login, second):
            print(member.sh(manual.documented("uninstall.md", "hadelect deactivate")))
        second.sh(manual.free_unit())
        second.sh(manual.documented("uninstall.md", "systemctl enable --now slurmctld"))

        assert first.pids_of("slurmctld") == pids
        second.reboot()
        on_all(site.machines, "! systemctl is-active hadelect-had hadelect-replication")
        first.wait_for("test $(scontrol ping | grep -c 'is UP') = 2")
        first.sh("scontrol takeover")
        cluster.wait_for_answer()
        assert cluster.queue() == before
