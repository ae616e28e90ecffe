"""The role in deploy/ansible, run over ssh from the login node of a cluster with one controller."""

import re
import shutil

import pytest

from tests.real import manual
from tests.real.judge import judged
from tests.real.machines import Site, on_all
from tests.real.packages import CHECKOUT
from tests.real.slurm import NAMES, ONE_CONTROLLER, Cluster
from tests.real.watch import LOOK_SECONDS, repeated

SSH = """
ssh-keygen -q -N '' -f /root/.ssh/id_ed25519; cp /root/.ssh/id_ed25519.pub /shared/
ssh-keyscan cm1 cm2 login > /root/.ssh/known_hosts 2>/dev/null
"""
EDIT = "-e hadelect_edit_slurm_conf=true"


@pytest.fixture(scope="module")
def cluster(root, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("ansible"), root, NAMES)
    cluster = Cluster(site)
    with site.running():
        cluster.start(ONE_CONTROLLER, controllers=1)
        shutil.copytree(CHECKOUT / "deploy/ansible", site.shared / "ansible")
        on_all(site.machines, "mkdir -p -m 700 /root/.ssh; systemctl enable --now ssh")
        cluster.login.sh(SSH)
        on_all(site.machines, "cp /shared/id_ed25519.pub /root/.ssh/authorized_keys")
        with repeated(cluster.controllers.look, LOOK_SECONDS * 5):
            yield cluster


def play(cluster, playbook, package, options="", code=0):
    """Return all that Ansible prints, and how many tasks have changed something."""
    shutil.copy(package, cluster.login.site.shared)
    command = manual.typed("ansible.md", f"ansible-playbook -i inventory.yml {playbook}")
    given = f"-e hadelect_package=/shared/{package.name} {options}"
    log = "/shared/ansible.log"
    script = f"cd /shared/ansible; {command} {given} -vvv --diff > {log} 2>&1; echo $? > {log}.code"
    cluster.login.sh(f"rm -f {log}*; systemd-run --quiet --uid=root sh -c '{script}'")
    cluster.login.wait_for(f"test -s {log}.code", 900)
    printed = cluster.login.sh(f"cat {log}")
    assert int(cluster.login.sh(f"cat {log}.code")) == code, printed[-8000:]
    cluster.controllers.never_two()
    return printed, sum(
        map(int, re.findall(r" changed=(\d+) ", printed.partition("PLAY RECAP")[2]))
    )


def test_it_passes_ansible_lint(cluster):
    cluster.login.sh("cd /shared/ansible; ansible-lint --offline --profile production")


def test_without_the_variable_it_only_shows_the_lines(cluster, package):
    pids = cluster.heads[0].pids_of("slurmctld")
    printed, _ = play(cluster, "setup.yml", package, code=2)
    assert "SlurmctldHost=cm1,cm2(10.0.0.100)" in printed
    assert on_all(cluster.machines, "cat /etc/slurm/slurm.conf") == [ONE_CONTROLLER] * 3
    assert cluster.heads[0].pids_of("slurmctld") == pids
    journals = on_all(cluster.machines, "journalctl --no-pager")
    for key in on_all(cluster.machines, "sed -n 2p /etc/hadelect/tls/key.pem"):
        assert not [text for text in (printed, *journals) if key.strip()[-20:] in text]
    on_all(cluster.machines, "! ls -d /etc/hadelect/carry/* /run/hadelect-carried* | grep .")


def test_it_stops_for_a_unit_that_requires_the_scheduler_before_it_edits(cluster, package):
    first = cluster.heads[0]
    unit = "[Unit]\nRequires=slurmctld.service\n[Service]\nExecStart=/bin/sleep infinity\n"
    first.write("/etc/systemd/system/portal.service", unit)
    first.sh("systemctl start portal")
    printed, changed = play(cluster, "setup.yml", package, EDIT, code=2)
    assert changed == 0
    shown = printed.partition("Do these steps, and run this playbook again")[2]
    first.sh("\n".join(re.findall(r'^ *"((?:sed|systemctl) .*?)",?$', shown, re.MULTILINE)))


def test_a_session_keeps_it_from_the_drill(cluster, package):
    first, second, login = cluster.machines
    first.sh("chown slurm /etc/slurm/slurm.conf; chmod 640 /etc/slurm/slurm.conf")
    second.sh("echo UnkillableStepTimeout=90 >> /etc/slurm/slurm.conf")
    login.sh("systemd-run salloc -J session sh -c 'until [ -e /shared/end ]; do sleep 1; done'")
    login.wait_for("squeue -h -n session | grep .")
    shown = play(cluster, "setup.yml", package, EDIT)[0].partition("The drill was left out")[2]
    assert "srun or salloc of root on login" in shown
    assert "passed `hadelect drill`: never" in login.sh("hadelect status")
    first.sh("systemctl is-active portal")
    assert first.sh("stat -c '%U %a' /etc/slurm/slurm.conf") == "slurm 640\n"
    timeouts = second.sh("grep Timeout /etc/slurm/slurm.conf")
    assert timeouts.split() == ["MessageTimeout=30", "UnkillableStepTimeout=150"]
    login.sh("touch /shared/end")
    login.wait_for("! squeue -h -n session | grep .")


def test_one_run_finishes_the_pool_and_a_second_changes_nothing(cluster, package):
    cluster.submit(10)
    before = cluster.queue()
    play(cluster, "setup.yml", package, EDIT)
    assert "passed `hadelect drill`" in cluster.login.sh("hadelect status")
    assert cluster.queue() == before
    cluster.runs("job3")
    assert play(cluster, "setup.yml", package, EDIT)[1] == 0


def test_the_upgrade_moves_the_scheduler_once(cluster, later_package):
    leader = cluster.controllers.leader()
    with judged(cluster, "upgrade by Ansible"):
        printed, _ = play(cluster, "upgrade.yml", later_package)
    stopped = re.findall(r"^changed: \[(\w+)\] => \(item=\['stop'", printed, re.MULTILINE)
    assert (sorted(stopped), stopped[-1]) == (sorted(NAMES), leader.name)
    version = cluster.login.sh("hadelect --version").strip()
    assert f"all members run {version}" in cluster.login.sh("hadelect status")
    assert play(cluster, "upgrade.yml", later_package)[1] == 0
