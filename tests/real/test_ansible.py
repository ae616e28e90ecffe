"""The role in deploy/ansible, run over ssh from the login node of a cluster with one controller."""

import contextlib
import re
import shutil

import pytest

from tests.real import manual, packages
from tests.real.judge import assert_jobs_survive
from tests.real.machines import Site, on_all
from tests.real.packages import CHECKOUT
from tests.real.reinstall import allow_ssh, reinstall
from tests.real.slurm import NAMES, OLD_CONF, ONE_CONTROLLER, POOL_CONF, SlurmCluster
from tests.real.watch import LOOK_SECONDS, repeated

# Of the inventory's host names, only `login` resolves.
INVENTORY = """---
all:
  children:
    hadelect_heads:
      hosts:
        old_head: {ansible_host: 10.0.0.1}
        new_head: {ansible_host: 10.0.0.2, hadelect_member_name: cm2.example.org}
    hadelect_witnesses: {hosts: {login: {}}}
    hadelect_clients: {hosts: {login: {}, worker: {ansible_host: 10.0.0.4}}}
  vars:
    ansible_user: admin
    ansible_pipelining: true
    hadelect_scheduler: slurm
    hadelect_address: 10.0.0.100/24
"""
ADMIN = """
dpkg -i /shared/sudo/*.deb; useradd -m admin; cp -r /root/.ssh ~admin; chown -R admin ~admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
"""
EDIT = "--become -e hadelect_edit_slurm_conf=true"
ADDRESS = "-e hadelect_address={}/24"
LINE = "SlurmctldHost=cm1,cm2(10.0.0.100)"
KEY = "/etc/hadelect/tls/ca-key.pem"
SNAPSHOT = """
find /etc /var/cache/*.deb /var/lib/dpkg/status -printf '%p %m %s %T@\\n' 2>&1 | sort
systemctl show -P InvocationID slurmctld slurmd hadelect-had hadelect-replication
pgrep -ox slurmctld || true
"""
UNREACHABLE = 4  # Ansible's exit code.


@contextlib.contextmanager
def unwatched(root, home, conf, others=()):
    site = Site(home, root, (*NAMES, *others))
    cluster = SlurmCluster(site, len(others))
    with site.running():
        cluster.start(conf, controllers=conf.count("SlurmctldHost"))
        shutil.copytree(CHECKOUT / "deploy/ansible", site.shared / "ansible")
        allow_ssh(site.machines)
        yield cluster


@contextlib.contextmanager
def running(root, home, others=()):
    with (
        unwatched(root, home, ONE_CONTROLLER, others) as cluster,
        repeated(cluster.controllers.look, LOOK_SECONDS * 5),
    ):
        yield cluster


@pytest.fixture(scope="module")
def cluster(root, tmp_path_factory):
    """Ansible logs in as an ordinary user. The last machine is a second compute node."""
    with running(root, tmp_path_factory.mktemp("ansible"), ["node"]) as cluster:
        shared = cluster.login.site.shared
        shutil.copytree(packages.downloaded(root, "sudo"), shared / "sudo")
        (shared / "ansible/inventory.yml").write_text(INVENTORY)
        on_all(cluster.machines, ADMIN)
        for machine in cluster.machines:
            machine.write("/etc/slurm/pool.conf", POOL_CONF.replace("=login", "=login,node"))
        cluster.heads[0].sh("systemctl restart slurmctld")
        cluster.machines[-1].sh("systemctl enable --now munge slurmd")
        yield cluster


def play(cluster, playbook, package, options="", code=0):
    """Return all that Ansible prints, and how many tasks have changed something."""
    shutil.copy(package, cluster.login.site.shared)
    command = manual.documented("ansible.md", f"ansible-playbook -i inventory.yml {playbook}")
    given = f"-e hadelect_package=/shared/{package.name} {options}"
    log = "/shared/ansible.log"
    script = f"cd /shared/ansible; {command} {given} -vvv --diff > {log} 2>&1; echo $? > {log}.code"
    cluster.login.sh("rm -rf /root/.ansible/cp")  # Do not reuse an earlier run's ssh connections.
    cluster.login.sh(f"rm -f {log}*; systemd-run --quiet --uid=root sh -c '{script}'")
    cluster.login.wait_for(f"test -s {log}.code", 900)
    printed = cluster.login.sh(f"cat {log}")
    assert int(cluster.login.sh(f"cat {log}.code")) == code, printed[-8000:]
    cluster.controllers.assert_no_overlap()
    return printed, sum(
        map(int, re.findall(r" changed=(\d+) ", printed.partition("PLAY RECAP")[2]))
    )


@contextlib.contextmanager
def assert_unchanged(machines):
    before = on_all(machines, SNAPSHOT)
    yield
    assert on_all(machines, SNAPSHOT) == before


def assert_no_key_in(printed, members):
    journals = on_all(members, "journalctl --no-pager")
    for key in on_all(members, "sed -sn 2p /etc/hadelect/tls/*key.pem"):
        for line in key.split():
            assert not [text for text in (printed, *journals) if line[-20:] in text]
    on_all(members, "! ls -d /etc/hadelect/carry/* /run/hadelect-carried* | grep .")


def test_the_role_passes_ansible_lint(cluster):
    cluster.login.sh("cd /shared/ansible; ansible-lint --offline --profile production")


def test_check_changes_nothing_on_a_fresh_site(cluster, package):
    with assert_unchanged(cluster.machines):
        printed, changed = play(cluster, "setup.yml", package, f"{EDIT} --check")
        assert changed > 0
        assert LINE in printed
        printed, _ = play(cluster, "upgrade.yml", package, "--become --check", code=2)
        assert "Run setup.yml first" in printed


def test_a_new_pool_needs_root_and_all_its_members(cluster, package):
    with assert_unchanged(cluster.machines):
        assert "add --become" in play(cluster, "setup.yml", package, code=2)[0]
        printed, _ = play(cluster, "setup.yml", package, f"{EDIT} --limit old_head,worker", code=2)
        assert "down or outside --limit" in printed


def test_no_member_gets_the_package_while_one_lacks_python(cluster, package):
    cluster.heads[1].sh(f"rm {manual.PYTHON}")
    with assert_unchanged(cluster.machines):
        printed, _ = play(cluster, "setup.yml", package, EDIT, code=2)
    cluster.heads[1].sh(manual.link_python())
    assert "Neither /usr/local/bin nor /usr/bin has python3.15" in printed


def test_by_default_the_role_only_shows_the_lines_for_slurm_conf(cluster, package):
    pids = cluster.heads[0].pids_of("slurmctld")
    printed, _ = play(cluster, "setup.yml", package, "--become", code=2)
    assert LINE in printed
    assert on_all(cluster.machines, "cat /etc/slurm/slurm.conf") == [ONE_CONTROLLER] * 4
    assert cluster.heads[0].pids_of("slurmctld") == pids
    assert_no_key_in(printed, cluster.machines[:3])
    cluster.login.sh("grep 'HAD_LIST *= cm1:51450, cm2.example.org:51450' /etc/hadelect/*.conf")


def test_nothing_is_edited_if_an_included_file_names_the_controller(cluster, package):
    second = cluster.heads[1]
    second.write("/etc/slurm/hosts-pool.conf", "SlurmctldHost=cm1\n")
    included = ONE_CONTROLLER.replace("SlurmctldHost=cm1", "include hosts-%c.conf")
    second.write("/etc/slurm/slurm.conf", included)
    with assert_unchanged(cluster.machines):
        printed, _ = play(cluster, "setup.yml", package, EDIT, code=2)
    assert "hosts-pool.conf:SlurmctldHost=cm1" in printed.partition("Move these lines")[2]
    second.write("/etc/slurm/slurm.conf", ONE_CONTROLLER)


def test_nothing_is_edited_while_a_unit_requires_the_scheduler(cluster, package):
    first = cluster.heads[0]
    unit = "[Unit]\nRequires=slurmctld.service\n[Service]\nExecStart=/bin/sleep infinity\n"
    first.write("/etc/systemd/system/portal.service", unit)
    first.sh("systemctl start portal")
    printed, changed = play(cluster, "setup.yml", package, EDIT, code=2)
    assert changed == 0
    shown = printed.partition("Do these steps, and run this playbook again")[2]
    first.sh("\n".join(re.findall(r'^ *"((?:sed|systemctl) .*?)",?$', shown, re.MULTILINE)))


def test_the_drill_is_left_out_while_a_user_has_a_session(cluster, package):
    """This story switches a compute node off, and the next stories rely on that."""
    first, second, login, node = cluster.machines
    first.sh("chown slurm /etc/slurm/slurm.conf; chmod 640 /etc/slurm/slurm.conf")
    second.sh("echo UnkillableStepTimeout=90 >> /etc/slurm/slurm.conf")
    session = "salloc -w login -J session sh -c 'until [ -e /shared/end ]; do sleep 1; done'"
    login.sh(f"systemd-run {session}")
    login.wait_for("squeue -h -n session | grep .")
    cluster.fill()
    node.sh("sync")
    node.power_off()
    printed, _ = play(cluster, "setup.yml", package, EDIT, code=UNREACHABLE)
    assert "srun or salloc of root on login" in printed.partition("The drill was left out")[2]
    assert "passed `hadelect drill`" not in login.sh("hadelect status")
    first.sh("systemctl is-active portal")
    assert first.sh("stat -c '%U %a' /etc/slurm/slurm.conf") == "slurm 640\n"
    timeouts = second.sh("grep Timeout /etc/slurm/slurm.conf")
    assert timeouts.split() == ["MessageTimeout=30", "UnkillableStepTimeout=150"]
    login.sh("touch /shared/end")
    login.wait_for("! squeue -h -n session | grep .")


def test_one_run_finishes_the_pool_while_a_compute_node_is_down(cluster, package):
    cluster.submit(10)
    before = cluster.queue()
    printed, _ = play(cluster, "setup.yml", package, EDIT, code=UNREACHABLE)
    assert "are down or have failed: worker." in printed
    assert "passed `hadelect drill`: 2" in cluster.login.sh("hadelect status")
    assert cluster.queue() == before


def test_limit_catches_the_compute_node_up(cluster, package):
    *members, node = cluster.machines
    node.boot()
    cluster.login.sh("hadelect handover --to cm2.example.org")
    with assert_unchanged(members):
        play(cluster, "setup.yml", package, f"{EDIT} --limit worker")
    node.sh(f"grep -Fx '{LINE}' /etc/slurm/slurm.conf; timeout 60 srun -w node true")
    cluster.assert_job_can_run("job3")


def test_a_finished_site_stays_as_it_is(cluster, package):
    """The role restarts no slurmd after the site has edited slurm.conf itself."""
    on_all(cluster.machines, "echo '# A remark.' >> /etc/slurm/slurm.conf")
    with assert_unchanged(cluster.machines):
        assert play(cluster, "setup.yml", package, f"{EDIT} --check")[1] == 0
        assert play(cluster, "setup.yml", package, EDIT)[1] == 0
        for wrong in ("10.0.0.10", "10.0.0.1"):
            printed, _ = play(cluster, "setup.yml", package, f"{EDIT} {ADDRESS.format(wrong)}", 2)
            assert f"No member has {wrong} as" in printed


def test_an_address_that_config_d_has_overridden_is_refused(cluster, package):
    members, file = [*cluster.heads, cluster.login], "/etc/hadelect/config.d/moved.conf"
    for member in members:
        member.sh("mkdir -p /etc/hadelect/config.d")
        member.write(file, "HAD_SERVICE_ADDRESS = 10.0.0.200/24\n")
    printed, _ = play(cluster, "setup.yml", package, EDIT, code=2)
    on_all(members, f"rm {file}")
    assert "No member has 10.0.0.100 as" in printed


def test_a_reinstalled_first_head_never_founds_a_second_pool(cluster, package):
    """`init` cannot notice members that it does not reach."""
    first, second, login, _ = cluster.machines
    first.sh(f"cp {KEY} /shared/")
    reinstall(cluster, first)
    first.sh(ADMIN)
    with assert_unchanged([first]):
        printed, _ = play(cluster, "setup.yml", package, f"{EDIT} --limit old_head", code=2)
        assert "has the key of the pool's authority" in printed
        on_all([second, login], "systemctl stop ssh")
        printed, _ = play(cluster, "setup.yml", package, f"{EDIT} --limit old_head", code=2)
        assert "down or outside --limit" in printed
    on_all([second, login], "systemctl start ssh")


def test_limit_sets_up_a_reinstalled_head_node(cluster, package):
    first, second, login, _ = cluster.machines
    before, pids = cluster.queue(), second.pids_of("slurmctld")
    second.sh(f"install -m 600 /shared/ca-key.pem {KEY}")
    printed, _ = play(cluster, "setup.yml", package, f"{EDIT} --limit old_head")
    assert_no_key_in(printed, [first, second])
    first.sh(f"test ! -e {KEY}")
    assert len(set(on_all([first, second, login], "cat /etc/hadelect/tls/ca.pem"))) == 1
    assert second.pids_of("slurmctld") == pids
    login.sh("hadelect handover --to cm1")
    assert cluster.queue() == before


def test_a_member_that_is_down_stops_the_upgrade_but_not_a_new_node(cluster, later_package):
    first, second, login, node = cluster.machines
    node.write("/etc/slurm/slurm.conf", ONE_CONTROLLER)
    node.sh("echo MessageTimeout=20 >> /etc/slurm/pool.conf")
    second.cut()
    with assert_unchanged([first, second, login]):
        play(cluster, "upgrade.yml", later_package, "--become", code=UNREACHABLE)
        play(cluster, "setup.yml", later_package, f"{EDIT} -e hadelect_package=", code=UNREACHABLE)
    second.mend()
    node.sh("grep -Fx 'SlurmctldHost=cm1(10.0.0.100)' /etc/slurm/slurm.conf")
    node.sh("timeout 60 srun -w node true; ! grep MessageTimeout /etc/slurm/slurm.conf")
    manual.wait_for_status_ok(login)


def test_check_shows_the_restarts_of_an_upgrade(cluster, later_package):
    with assert_unchanged(cluster.machines):
        printed, _ = play(cluster, "upgrade.yml", later_package, "--become --check")
    assert_leader_stops_last(printed)


def assert_leader_stops_last(printed):
    """Ansible takes the other members in the order in which they have answered."""
    *others, last = re.findall(r"^changed: \[(\w+)\] => \(item=\['stop'", printed, re.MULTILINE)
    assert (sorted(others), last) == (["login", "new_head"], "old_head")


def test_no_member_is_restarted_while_one_has_refused_the_release(cluster, later_package):
    """The second run finds the package unpacked, as every run does with the RPM."""
    members, ids = cluster.machines[:3], "systemctl show -P InvocationID hadelect-had"
    before, unfit = on_all(members, ids), "/etc/hadelect/config.d/fence.conf"
    cluster.heads[1].write(unfit, "HAD_FENCE_TREE = subreaper\n")
    for _ in range(2):
        printed, _ = play(cluster, "upgrade.yml", later_package, "--become", code=2)
        assert "dpkg --configure hadelect" in printed
    assert on_all(members, ids) == before
    cluster.heads[1].sh(f"rm {unfit}; dpkg --configure hadelect")


def test_the_upgrade_moves_the_scheduler_once(cluster, later_package):
    with assert_jobs_survive(cluster, "upgrade by Ansible"):
        printed, _ = play(cluster, "upgrade.yml", later_package, "--become")
    assert_leader_stops_last(printed)
    version = cluster.login.sh("hadelect --version").strip()
    assert f"all members run {version}" in cluster.login.sh("hadelect status")
    assert play(cluster, "upgrade.yml", later_package, "--become")[1] == 0


@pytest.mark.parametrize("is_ahead", [False, True], ids=["old", "the client has the new file"])
def test_one_run_is_enough_with_the_sites_own_tasks(root, tmp_path, package, is_ahead):
    """Ansible uses the example's inventory, and logs in as root."""
    ours = ONE_CONTROLLER.replace("SlurmctldHost=cm1", f"{LINE}\nMessageTimeout=30")
    ours += "UnkillableStepTimeout=150\n"
    with running(root, tmp_path) as cluster:
        cluster.fill()
        for name, text in {**manual.files("ansible.md"), "/srv/slurm.conf.j2": ours}.items():
            cluster.login.write(name, text)
        if is_ahead:
            cluster.login.write("/etc/slurm/slurm.conf", ours)
        option = manual.documented("ansible.md", "-e hadelect_slurm_conf_tasks=/srv/slurm-conf.yml")
        printed, _ = play(cluster, "setup.yml", package, option)
        cluster.assert_filled_jobs_wait()
        assert_no_key_in(printed, cluster.machines)
        assert on_all(cluster.machines, "cat /etc/slurm/slurm.conf") == [ours] * 3
        assert "passed `hadelect drill`: 2" in cluster.login.sh("hadelect status")
        cluster.login.sh("hadelect handover --to cm2; timeout 60 srun true")


def test_a_backup_controller_is_stopped_only_with_consent(root, tmp_path, package):
    with unwatched(root, tmp_path, OLD_CONF) as cluster:
        cluster.fill()
        before, edit = cluster.queue(), EDIT.removeprefix("--become ")
        with assert_unchanged(cluster.machines):
            assert "slurmctld runs on cm2" in play(cluster, "setup.yml", package, edit, code=2)[0]
        consent = manual.documented("ansible.md", "hadelect_stop_other_schedulers=true")
        # The test's /shared is a local disk, so `init` cannot detect that the state is shared.
        shared = '-e "{hadelect_init_options: [--state-is, shared]}"'
        play(cluster, "setup.yml", package, f"{edit} -e {consent} {shared}")
        assert "passed `hadelect drill`: 2" in cluster.login.sh("hadelect status")
        assert cluster.queue() == before
