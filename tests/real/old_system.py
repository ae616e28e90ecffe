"""`make test-anywhere`: Slurm fails over on machines that are as close to RHEL 8 as we can get.

They have Debian 11 and the system calls of RHEL 8. The head nodes get the package, and the witness
gets a clone.
"""

import pytest

from tests.real import manual, systems
from tests.real.judge import Judge
from tests.real.machines import Site, on_all
from tests.real.slurm import INIT, NAMES, ONE_CONTROLLER, STATE, SlurmCluster, edit_slurm_conf
from tests.support import old_kernel

pytestmark = pytest.mark.timeout(3600, method="signal")

PREPARE = """
cp -a /shared/source /opt/hadelect
export PIP_NO_INDEX=1 PIP_FIND_LINKS=/shared/wheels
"""
RECIPE = """
make install -C /opt/hadelect
ln -s /opt/hadelect/.venv/bin/hadelect /usr/local/bin/hadelect
"""
CONF = ONE_CONTROLLER.replace("/run/slurmctld/", "/run/")  # Where Debian 11's unit expects it.
# Each job has a directory with two files, so the state has more paths than an old SQLite allows
# variables in one query.
FILL = """
for job in old{1..400}; do sbatch -QH -o /dev/null -J $job --wrap "touch /shared/ran-$job"; done
"""
SUPERVISOR = "$(systemctl show -P MainPID hadelect-had)"


@pytest.fixture
def cluster(tmp_path):
    site = Site(tmp_path, systems.debian(systems.OLD_DEBIAN), NAMES)
    site.wrapper = old_kernel.WRAPPER
    with site.running():
        systems.export_last_commit(site.shared)
        on_all(site.machines, "systemctl disable slurmctld slurmd")
        yield SlurmCluster(site)


def set_up(cluster):
    first, second, login = cluster.machines
    cluster.start(CONF, controllers=1, cgroup_conf="")
    login.sh(FILL)
    assert int(first.sh(f"find {STATE} | wc -l")) > 1100
    manual.install(cluster.heads, systems.package())
    login.sh(PREPARE + manual.documented("install.md", RECIPE))
    printed = manual.init(first, {"cm2": second, "login": login}, INIT)
    edit_slurm_conf(cluster.machines, printed[first])
    manual.activate(cluster.machines)
    login.sh("systemctl restart slurmd")
    manual.wait_for_status_ok(first)
    on_all(cluster.machines, "sync")


def test_the_queue_survives_a_drill_a_power_cut_and_a_killed_daemon(cluster):
    set_up(cluster)
    first, second = cluster.heads
    assert "Assertion failed" in second.sh("systemctl start slurmctld", code=1)
    descriptors = first.sh(f"readlink /proc/{SUPERVISOR}/fd/* || true").split()
    assert f"/proc/{first.sh('pgrep -x hadelect-init').strip()}" in descriptors
    before, judge, outages = cluster.queue(), Judge(cluster), []

    with judge.watching():
        judge.wait_for_jobs()
        with judge.fault(outages, may_lose=False):
            print(first.sh("hadelect drill --yes"))
        with judge.fault(outages, may_lose=True):
            assert cluster.controllers.leader() is first
            first.power_off()
            second.wait_for("timeout 5 squeue -h -t running")
            first.boot()
        with judge.fault(outages, may_lose=True):
            second.sh(f"pkill -KILL -P {SUPERVISOR} -f hadelect.daemon")
            first.wait_for("pgrep -x slurmctld")

    print(*outages, sep="\n")
    assert before.items() <= cluster.queue().items()
    cluster.assert_job_can_run("old400")
