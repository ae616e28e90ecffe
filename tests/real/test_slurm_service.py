"""With HAD_SCHEDULER, `status` is OK only while users are served. The judge watches each fault."""

import pytest

from tests.real.faults import wait_for_degraded
from tests.real.slurm_faults import FAULTS, judged_pool, locked_database
from tests.real.slurm_site import as_user

TRIALS = {"power_loss": 5, "handover": 5}
GET = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read().decode())"
FETCH = f"python3 -c '{GET}' http://127.0.0.1:9460"


@pytest.fixture(scope="module")
def judge(root, package, tmp_path_factory):
    with judged_pool(tmp_path_factory.mktemp("service"), root, package) as judge:
        yield judge


@pytest.fixture
def cluster(judge):
    """A story takes this fixture so that its failure shows the machines' journals."""
    return judge.cluster


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_users_are_served_again_soon_after_the_fault(judge, cluster, fault):
    outages = []
    for _ in range(TRIALS.get(fault.name, 1)):
        with judge.fault(outages, may_lose=fault.may_lose):
            fault.strike(judge, cluster.controllers.leader(), *cluster.controllers.standbys())
        print(f"{fault.name}: {outages[-1]}")
    assert max(outage.unserved for outage in outages) <= fault.within


def test_page_metrics_and_check_pool_agree_with_status(judge, cluster):
    (standby,), login = cluster.controllers.standbys(), cluster.login
    with judge.fault([], may_lose=False):
        standby.sh("systemctl stop munge")
        wait_for_degraded(judge, "munge does not work")
        assert "munge does not work" in login.sh("hadelect check pool", code=1)
        assert "munge does not work" in login.sh(f"{FETCH}/status.json")
        login.wait_for(f"{FETCH}/metrics | grep '^hadelect_pool_status.* 1'", 10)
        standby.sh("systemctl start munge")
    login.wait_for(f"{FETCH}/metrics | grep '^hadelect_pool_status.* 0'", 10)


@pytest.mark.parametrize("blow", ["power_loss", "handover"])
def test_a_job_in_a_long_prolog_survives(judge, cluster, blow):
    """The job has been starting for longer than BatchStartTimeout when the fault comes."""
    (fault,), name = [one for one in FAULTS if one.name == blow], f"slow-{blow}"
    submit = cluster.plain(name, f"touch /shared/{name}", "--comment=100 --no-requeue")
    job = cluster.login.sh(as_user("bob", submit)).strip()
    cluster.login.wait_for(f"squeue -h -j {job} -o %M | grep -v '^0:[01]'")
    with judge.fault([], may_lose=fault.may_lose):
        fault.strike(judge, cluster.controllers.leader(), *cluster.controllers.standbys())
    cluster.login.wait_for(f"squeue -h -t all -j {job} -o %T | grep -x COMPLETED")
    cluster.login.sh(f"test -e /shared/{name}")


BEFORE = """
sbatch() { command sbatch --parsable --comment=0 -o /dev/null "$@"; }
ghost=$(sbatch --no-requeue --wrap 'until [ -e /shared/lagging ]; do sleep 0.2; done')
echo $ghost $(sbatch -d afterok:$ghost -b now+30 --wrap 'touch /shared/dependent')
sbatch -H --wrap 'echo >> /shared/twice'
sbatch -b now+1day --wrap true; sbatch -H --array=1-3 --wrap true; sbatch -H --wrap true
"""
MEANWHILE = """
sbatch() { command sbatch --parsable --comment=0 -o /dev/null "$@"; }
sbatch --wrap true; sbatch -H --array=1-3 --wrap true
"""


def test_lost_tells_the_fate_of_each_job(judge, cluster):
    """The leader's replication daemon is frozen, so that the loss is certain."""
    login, leader = cluster.login, cluster.controllers.leader()
    ghost, dependent, twice, unwanted, tasks, requeued = login.sh(as_user("bob", BEFORE)).split()
    login.wait_for(f"squeue -h -j {ghost} -t running -o %M | grep -v '^0:0[0-7]'")
    login.sh(f"scontrol update JobId={twice} StartTime=now+8; scontrol release {twice}; sleep 7")
    with judge.fault([], may_lose=True):
        leader.sh("systemctl kill --signal=STOP hadelect-replication; touch /shared/lagging")
        login.sh(as_user("bob", f"scancel {unwanted} {tasks} {requeued}"))
        login.sh(as_user("bob", f"scontrol requeue {requeued}"))
        finished, held = login.sh(as_user("bob", MEANWHILE)).split()
        ended = f"sacct -a -X -n -j {ghost},{twice},{finished} -o State | grep -c COMPLETED"
        login.wait_for(f"[ $({ended}) = 3 ]")
        leader.power_off()
        login.wait_for(f"hadelect lost | grep '[ ,]{ghost}[ ,].*scancel'")
        print(login.sh("hadelect lost --since 1m"))
        loss = judge.report.losses()[-1]
        leader.boot()
    fates = {
        key: {job["name"] for job in loss[key] if job["user"] == "bob"}
        for key in ("jobs", "finished", "undone", "ran_twice", "may_run_twice", "stuck")
    }
    assert f"{held}_[1-3]" in fates["jobs"]
    assert {ghost, finished} <= fates["finished"]
    assert twice in fates["ran_twice"] | fates["may_run_twice"]
    assert {unwanted, f"{tasks}_[1-3]"} <= fates["undone"]
    assert not login.sh(f"squeue -h -j {unwanted},{tasks}")
    assert login.sh(f"squeue -h -j {requeued}")
    assert {ghost, dependent} <= fates["stuck"]
    login.wait_for("test -e /shared/dependent")


def test_lost_names_the_jobs_whose_records_have_waited_for_the_database(judge, cluster):
    """The old leader stays off until the comparison, because its disk names these jobs, too."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    with judge.fault([], may_lose=True):
        leader.sh("systemctl kill --signal=STOP hadelect-replication")
        with locked_database(judge):
            judge.wait_for_jobs(10)
            leader.power_off()
            standby.wait_for("hadelect status | grep 'users are not served.*slurmdbd hangs'", 90)
        judge.wait_until_served()
        assert any(judge.report.check_against_sacct().values()), "sacct knows no lost job"
        leader.boot()


# The jobs that run `$lag`, and the job `middle`, end while replication is frozen.
WAITERS = """
sbatch() { command sbatch --parsable --comment=0 -o /dev/null "$@"; }
lag='until [ -e /shared/lagging-again ]; do sleep 0.2; done'
after() { sbatch -b now+90 -d $2 --wrap "touch /shared/after-$1" >/dev/null; }
first=$(sbatch --wrap "$lag"); middle=$(sbatch -d afterok:$first --wrap true)
array=$(sbatch --no-requeue --array=1-2 --wrap "$lag"); failing=$(sbatch --wrap "$lag; false")
after chain afterok:$middle; after array afterok:$array; after failure afternotok:$failing
echo $first $middle $array $failing
"""


def test_the_advice_frees_jobs_that_wait_for_a_chain_an_array_or_a_failure(judge, cluster):
    login, leader = cluster.login, cluster.controllers.leader()
    first, middle, array, failing = login.sh(as_user("bob", WAITERS)).split()
    running = f"squeue -h -j {first},{array},{failing} -t running -o %M | grep -cv '^0:0[0-7]'"
    login.wait_for(f"[ $({running}) = 4 ]")
    with judge.fault([], may_lose=True):
        leader.sh("systemctl kill --signal=STOP hadelect-replication; touch /shared/lagging-again")
        states = f"sacct -a -X -n -j {middle},{array},{failing} -o State"
        login.wait_for(f"[ $({states} | grep -cE 'COMPLETED|FAILED') = 4 ]")
        leader.power_off()
        login.wait_for(f"hadelect lost | grep '[ ,]{array}[ ,_].*requeue'")
        print(login.sh("hadelect lost --since 1m"))
        leader.boot()
    login.wait_for("cd /shared; ls after-chain after-array after-failure", 240)


def test_no_job_stays_running_and_no_node_drained(judge, cluster):
    cluster.wait_for_working_node()
