"""How long users wait, and how many jobs they lose, with hadelect and with its peers."""

import contextlib
import itertools
import re
from functools import partial

import pytest

from hadelect.config.schema import LONG_LEASE
from tests.bench.kept import Part
from tests.real import collectors, condor_had_pool, manual, slurm, slurm_site, torque, torque_faults
from tests.real.condor_had_pool import WATCH
from tests.real.htcondor_disturbances import users_of_a_pool
from tests.real.judge import Judge
from tests.real.machines import Machine, Site, journals_shown, on_all
from tests.real.measure.trials import POWER_CUT, TRIALS, all_faults, time_fault, try_with_jobs
from tests.real.watch import LOOK_SECONDS, repeated

pytestmark = pytest.mark.timeout(7200, method="signal")
STANDBY = "standby's power cut"
VERSION_COMMANDS = {"Slurm": "sinfo -V", "HTCondor": "condor_version", "TORQUE": "qstat --version"}
LAST_MATCHES_SECONDS = 8  # Jobs that were matched before a fault still start after it.
POWER_CUTS = {**POWER_CUT, STANDBY: Machine.power_off}


def release_of(scheduler, machine):
    number = re.findall(r"\d+\.\d+\.\d+", machine.sh(VERSION_COMMANDS[scheduler]))[0]
    return f"{scheduler} {number}"


def measure_pool(part, faults, cluster, *other_pools):
    with journals_shown(cluster.machines), repeated(cluster.controllers.look, 5 * LOOK_SECONDS):
        for _, (fault, strike) in itertools.product(TRIALS, faults.items()):
            for pool in (*other_pools, cluster):
                Judge(pool).follow_advice_until_ok(may_lose=True, pause=1)
            try_with_jobs(part, cluster, fault, strike)
        cluster.controllers.assert_no_overlap()
    part.keep()


def test_slurmctld(root, package, tmp_path):
    site = Site(tmp_path, root, slurm.NAMES)
    cluster = slurm.SlurmCluster(site)
    with site.running():
        cluster.install(package)
        cluster.set_up()
        part = Part("slurmctld", program=release_of("Slurm", cluster.login))
        measure_pool(part, all_faults("slurmctld"), cluster)


def test_accounting(root, package, tmp_path):
    with slurm_site.running(tmp_path, root, package) as cluster, cluster.changing_limits():
        part = Part("accounting", program=release_of("Slurm", cluster.login))
        measure_pool(part, POWER_CUT, cluster)


@pytest.mark.parametrize("name", ["backup_default", "backup_short"])
def test_slurms_own_failover(root, tmp_path, name):
    """The shared directory loses no write, like a file server."""
    setting = f"SlurmctldTimeout={LONG_LEASE:.0f}\n" if name == "backup_short" else ""
    site = Site(tmp_path, root, slurm.NAMES)
    cluster = slurm.SlurmCluster(site)
    with site.running(), journals_shown(site.machines):
        cluster.start(slurm.OLD_CONF + setting)
        on_all(site.machines, "sync")
        part = Part(name, program=release_of("Slurm", cluster.login))
        for _, (fault, strike) in itertools.product(TRIALS, POWER_CUT.items()):
            cluster.login.wait_for("test $(scontrol ping | grep -c UP) = 2")
            try_with_jobs(part, cluster, fault, strike)
    part.keep()


def test_schedd(root, package, tmp_path):
    with users_of_a_pool(tmp_path, root, package) as users:
        on_all(users.machines, "sync")
        faults = all_faults("condor_schedd", users.schedd.hadelect, "hadelect-had@schedd")
        part = Part("schedd", program=release_of("HTCondor", users.login))
        measure_pool(part, faults, users.schedd, users.negotiator)


@pytest.mark.skipif(not torque.INSTALLATION, reason=torque.NOT_INSTALLED)
def test_torque(root, package, tmp_path):
    site = Site(tmp_path, root, torque.NAMES)
    cluster = torque.TorqueCluster(site)
    with site.running():
        cluster.start(shares_state=False)
        manual.install(site.machines, package)
        torque_faults.follow_the_steps(cluster, torque_faults.REPLICATED)
        part = Part("torque", program=release_of("TORQUE", cluster.login))
        measure_pool(part, POWER_CUT, cluster)


@contextlib.contextmanager
def pool_with_condor_had(root, home, more=""):
    site = Site(home, root, condor_had_pool.NAMES)
    pool = condor_had_pool.CondorHadPool(site)
    with site.running(), journals_shown(site.machines), pool.running(more):
        pool.fill_collectors()
        pool.wait_for_start(seconds=300)
        yield pool


def try_with_starts(part, pool, fault, strike):
    on_all(pool.managers, "sync -f /etc")
    leader = pool.only_negotiator()
    victim = pool.negotiators.standbys()[0] if fault == STANDBY else leader

    def cut_power():
        part.add(f"{fault}: next negotiator", pool.seconds_until_replaced(leader, leader.power_off))

    def starts():
        return [at for at, _ in pool.starts]

    act = cut_power if fault in POWER_CUT else partial(strike, victim)
    time_fault(part, fault, act, starts, WATCH if fault in POWER_CUTS else LAST_MATCHES_SECONDS)
    if not victim.init:
        victim.boot()
        pool.fill_collectors()


def measure_negotiator(name, pool, faults):
    pool.activate()
    part = Part(name, program=release_of("HTCondor", pool.submit))
    for _, (fault, strike) in itertools.product(TRIALS, faults.items()):
        manual.wait_for_status_ok(pool.managers[0])
        try_with_starts(part, pool, fault, strike)
    pool.negotiators.assert_no_overlap()
    part.keep()


def test_condor_had(root, tmp_path):
    with pool_with_condor_had(root, tmp_path, collectors.lines_without_addresses()) as pool:
        part = Part("condor_had", program=release_of("HTCondor", pool.submit))
        for _, (fault, strike) in itertools.product(TRIALS, POWER_CUTS.items()):
            try_with_starts(part, pool, fault, strike)
    part.keep()


def test_negotiator(root, package, tmp_path):
    with pool_with_condor_had(root, tmp_path) as pool:
        manual.install(pool.managers, package)
        pool.give_addresses()
        measure_negotiator("negotiator", pool, POWER_CUTS | all_faults("condor_negotiator"))


def test_negotiator_without_addresses(root, package, tmp_path):
    with pool_with_condor_had(root, tmp_path, collectors.lines_without_addresses()) as pool:
        manual.install(pool.managers, package)
        first, *rest = pool.managers
        others = {one.full_name: one for one in rest}
        manual.init(first, others, "hadelect init --scheduler htcondor")
        measure_negotiator("no_addresses", pool, POWER_CUTS)
