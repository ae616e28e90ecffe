"""The negotiator and a schedd on the same two head nodes, from a pool as get_htcondor leaves it."""

import json
import os
import re
import shutil
import time

import pytest

from tests.real import manual, packages
from tests.real.faults import wait_for_degraded
from tests.real.get_htcondor import CONFIG, SCHEDD, as_user, description, submit, submit_dag
from tests.real.htcondor_faults import FAULTS, advised_difference, judged_pool, resubmit_command
from tests.real.machines import DOMAIN, on_all
from tests.support.waiting import wait_until

USERS = f"alice@{DOMAIN}\nbob@{DOMAIN}"
STATUS = f"{SCHEDD} status"
# With this rule on a head node, a schedd there cannot reach the execute node.
CUT_OFF = """table inet cut { chain output { type filter hook output priority -1;
    ip saddr 10.0.0.100 ip daddr 10.0.0.3 tcp dport 9618 reject with tcp reset; }; }"""
NEW_KEY = """
cd /etc/condor; cp -a passwords.d tokens.d /root/; rm passwords.d/* tokens.d/*
echo -n 'another password' | condor_store_cred add -c -i -
"""


@pytest.fixture(scope="module")
def judge(root, package, tmp_path_factory, quiet):
    with quiet.busy(), judged_pool(tmp_path_factory.mktemp("condor"), root, package) as judge:
        yield judge


@pytest.fixture
def cluster(judge):
    """A story takes this fixture so that its failure shows the machines' journals."""
    return judge.cluster


def test_userprio_shows_each_user_once_wherever_the_negotiator_runs(judge, cluster):
    for factor in (2001, 2002):
        leader, _ = judge.negotiators()
        leader.sh(f"condor_userprio -setfactor bob@{DOMAIN} {factor}")
        with judge.fault([], may_lose=False):
            leader.sh("hadelect handover")
        for head in cluster.heads:
            table = f"condor_userprio -pool {head.full_name}"
            users = f"{table} | grep -o '^[a-z]*@{DOMAIN}' | sort"
            shown = f"[ \"$({users})\" = '{USERS}' ] && {table} | grep '^bob.* {factor}'"
            cluster.login.wait_for(as_user("bob", shown), 60)
    print(cluster.login.sh(as_user("bob", "condor_userprio")))


def test_a_running_job_survives_a_handover_and_a_power_cut(judge, cluster):
    script = "echo started >> /shared/long; until [ -e /shared/end ]; do sleep 1; done; exit 42"
    job = cluster.login.sh(cluster.alice(submit("long", script, is_held=False))).split()[-1]
    cluster.login.wait_for("test -e /shared/long")
    for fault in FAULTS:
        if fault.name in {"handover_of_the_schedd", "power_loss"}:
            with judge.fault([], may_lose=fault.may_lose):
                fault.strike(judge, cluster.controllers.leader(), *cluster.controllers.standbys())
    cluster.login.sh("touch /shared/end")
    cluster.login.wait_for(
        cluster.alice(f"condor_history -name ha-schedd@ {job} -af ExitCode | grep -x 42")
    )
    assert cluster.login.sh("cat /shared/long") == "started\n"


def test_a_job_that_ends_during_a_failover_is_finished_soon(judge, cluster):
    script = "touch /shared/last; until [ -e /shared/cut ]; do sleep 0.1; done; exit 43"
    job = cluster.login.sh(cluster.alice(submit("last", script, is_held=False))).split()[-1]
    cluster.login.wait_for("test -e /shared/last")
    judge.wait_for_jobs(10)  # Give the job's start time to reach the standby's copy.
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    with judge.fault([], may_lose=True):
        leader.power_off()
        cluster.login.sh("touch /shared/cut")
        history = f"condor_history -name ha-schedd@ -pool {standby}"
        cluster.login.wait_for(cluster.alice(f"{history} {job} -af ExitCode | grep -x 43"), 90)
        assert cluster.login.sh("cat /shared/alice/last.out") == "data\n"
        leader.boot()


def wait_for_start(cluster, job):
    cluster.login.wait_for(f"grep '^001 (0*{job}00[.]' /shared/alice/events.log")


def start_in_ad(head, user=None):
    """Return the schedd's start, as its own ad or a user's ad in this head's collector gives it."""
    ad = f"-submitters -constraint 'Name == \"{user}@{DOMAIN}\"'" if user else "-schedd ha-schedd@"
    return int(head.sh(f"condor_status -pool {head.full_name} {ad} -af DaemonStartTime"))


def test_the_old_leader_names_the_jobs_and_the_starts_that_only_it_had(judge, cluster):
    """The submitter `gone` has only a lost job, so its ad stays in the collector that survives."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    login, outages = cluster.login, []
    survives, starts = (
        login.sh(cluster.long_job("waits", runs=runs)).split()[-1] for runs in (True, False)
    )
    wait_for_start(cluster, survives)
    judge.wait_for_jobs(10)
    with judge.fault(outages, may_lose=True):
        leader.sh("systemctl kill --signal=STOP hadelect-replication@schedd")
        login.sh(cluster.alice(f"condor_qedit {starts} Requirements true; condor_reschedule"))
        text = description("gone", "true", "accounting_group_user = gone", "requirements = false")
        login.sh(cluster.alice(f"echo {text} | condor_submit -terse"))
        standby.wait_for(f"condor_status -pool {standby.full_name} -submitters | grep ^gone")
        wait_for_start(cluster, starts)
        judge.wait_for_jobs(4)
        leader.power_off()
        standby.wait_for("pgrep -x condor_schedd")
        leader.boot()
        # The lost start's first run blocks its slot until the judge follows this advice.
        standby.wait_for(f"{SCHEDD} status | grep slots_blocked")
    assert start_in_ad(standby, "gone") < start_in_ad(standby, "alice") == start_in_ad(standby)
    lost = {job.id for job in outages[0].lost}
    assert len(lost) >= 3
    cluster.login.wait_for(f"{SCHEDD} lost | grep 'job {max(lost)} '", 60)
    login.wait_for(f"{SCHEDD} lost | grep 'job {starts}  state Running'", 60)
    loss = json.loads(login.sh(f"{SCHEDD} lost --format json 2>/dev/null"))["losses"][-1]
    named = loss["jobs"]
    assert lost <= {job["id"] for job in named}
    assert {(job["user"], job["directory"]) for job in named} == {("alice", "/shared/alice")}
    assert survives not in {job["name"] for job in loss["may_run_twice"]}
    print(login.sh(f"{SCHEDD} lost | grep -A9 'started again'"))
    login.sh(cluster.alice(f"condor_rm {survives} {starts}"))
    cluster.wait_for_working_node()


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_users_are_served_again_soon_after_the_fault(judge, cluster, fault):
    outages = []
    with judge.fault(outages, may_lose=fault.may_lose):
        fault.strike(judge, cluster.controllers.leader(), *cluster.controllers.standbys())
    print(f"{fault.name}: {outages[0]}")
    assert outages[0].unserved <= fault.within, f"the last errors: {judge.errors[-2:]}"
    assert judge.without_match <= max(60, fault.within)


def test_a_dag_and_its_slots_work_again_within_a_minute_of_a_planned_move(judge, cluster):
    """The move comes just after a DAG node has ended, when its slot may still be claimed."""
    login, nodes = cluster.login, {f"moved-{node}": f"touch /shared/{node}" for node in "abc"}
    login.sh(cluster.alice(submit_dag("moved", nodes)))
    login.wait_for("grep 'Job terminated' /shared/alice/moved.dag.nodes.log")
    with judge.fault([], may_lose=False):
        cluster.controllers.leader().sh(f"{SCHEDD} handover")
        moved_at = int(time.time())
        login.wait_for("test -e /shared/c", 60)
        print(f"the DAG has run its last node {time.time() - moved_at:.0f} s after the move")
    is_idle = f'State == "Claimed" && Activity == "Idle" && EnteredCurrentActivity < {moved_at}'
    assert not login.sh(f"condor_status -constraint '{is_idle}' -af Name")


def test_status_names_the_command_that_frees_a_blocked_slot(judge, cluster):
    """The job `keeps` has a submitter of its own, so that no other job takes its claim."""
    script = "echo >> /shared/neighbour; until [ -e /shared/freed ]; do sleep 1; done; exit 45"
    job = cluster.login.sh(cluster.alice(submit("neighbour", script, is_held=False))).split()[-1]
    cluster.login.wait_for("test -e /shared/neighbour")
    keeps = ("keep_claim_idle = 900", "accounting_group_user = keeper", "log = keeps.log")
    text = description("keeps", "true", *keeps)
    cluster.login.sh(cluster.alice(f"echo {text} | condor_submit -terse; condor_wait keeps.log"))
    with judge.fault([], may_lose=False):
        cluster.controllers.leader().sh(f"{SCHEDD} handover")
        cluster.login.sh("condor_status -direct $(hostname -f) -af State | grep ^Claimed")
        wait_for_degraded(judge, "slots_blocked")
    cluster.login.sh("touch /shared/freed")
    cluster.login.wait_for(
        cluster.alice(f"condor_history -name ha-schedd@ {job} -af ExitCode | grep -x 45")
    )
    assert cluster.login.sh("cat /shared/neighbour") == "\n", "another slot was vacated, too"
    cluster.wait_for_working_node()


SAVES = """
trap 'sleep 90; echo >> /shared/saved; exit' TERM
echo >> /shared/saves; while :; do sleep 1; done
"""


def test_no_advice_kills_a_removed_or_held_job_that_saves_its_work(judge, cluster):
    login = cluster.login
    login.write("/shared/saves.sh", SAVES)
    text = description("saves", ". /shared/saves.sh", "want_graceful_removal = true")
    command = cluster.alice(f"echo {text} | condor_submit -terse")
    removed, held = (login.sh(command).split()[-1] for _ in range(2))
    login.wait_for("[ $(wc -l < /shared/saves) = 2 ]")
    with judge.fault([], may_lose=False):
        cluster.controllers.leader().sh(f"{SCHEDD} handover")
    login.sh(cluster.alice(f"condor_rm {removed}; condor_hold {held}"))

    def both_have_saved():
        cluster.forget_stuck_jobs()
        judge.type_advice()
        return login.try_sh("cat /shared/saved").stdout == "\n\n"

    wait_until(both_have_saved, 150, lambda: "a job was killed while it saved its work")
    login.sh(cluster.alice(f"condor_rm {held}"))


def test_status_names_the_command_for_a_job_that_does_not_reconnect(judge, cluster):
    """The first run of the job is cut off from the next schedd."""
    login, (standby,) = cluster.login, cluster.controllers.standbys()
    script = "if [ -e /shared/once ]; then exit 44; fi; touch /shared/once; sleep 600"
    job = login.sh(cluster.alice(submit("again", script, is_held=False))).split()[-1]
    login.wait_for("test -e /shared/once")
    with judge.fault([], may_lose=False):
        standby.sh(f"nft -f - <<< '{CUT_OFF}'")
        cluster.controllers.leader().sh(f"{SCHEDD} handover")
        login.wait_for(f"{SCHEDD} status | grep '^degraded.* {job}[ )].*jobs_stuck'")
        (command,) = re.findall(r"`(\S+ condor_hold [^`]*)`", login.try_sh(STATUS).stdout)
        cluster.controllers.leader().sh(command)
        assert cluster.unfinished()[job].is_held
        standby.sh("nft delete table inet cut")
    login.wait_for(
        cluster.alice(f"condor_history -name ha-schedd@ {job} -af ExitCode | grep -x 44")
    )
    cluster.wait_for_working_node()


def test_status_names_the_slot_of_a_stuck_job_that_its_owner_took_out_of_the_queue(judge, cluster):
    login, (standby,) = cluster.login, cluster.controllers.standbys()
    job = login.sh(cluster.submission("forgotten", "sleep 601", is_held=False)).split()[-1]
    login.wait_for("pgrep -fx 'sleep 601'")
    with judge.fault([], may_lose=False):
        standby.sh(f"nft -f - <<< '{CUT_OFF}'")
        cluster.controllers.leader().sh(f"{SCHEDD} handover")
        login.wait_for(f"{STATUS} | grep '^degraded.* {job}[ )].*jobs_stuck'")
        login.sh(cluster.alice(f"condor_rm {job}"))
        cluster.forget_stuck_jobs()
        assert not login.sh(cluster.alice(f"condor_q {job} -af JobStatus"))
        standby.sh("nft delete table inet cut")
        wait_for_degraded(judge, "slots_blocked")
    cluster.wait_for_working_node()
    login.wait_for("! pgrep -fx 'sleep 601'")


def test_no_advice_restarts_a_job_whose_removal_was_lost_and_lost_names_it_later(judge, cluster):
    """The new schedd cannot reach the running job, so HTCondor does not restart it by itself."""
    login, script = cluster.login, "echo >> /shared/removed; sleep 600"
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    running, waiting, held = (
        login.sh(command).split()[-1]
        for command in (
            cluster.submission("long1", script, is_held=False),
            *[cluster.long_job("waits", runs=False)] * 2,
        )
    )
    login.wait_for("test -e /shared/removed")
    judge.wait_for_jobs(10)
    with judge.fault([], may_lose=True):
        standby.sh("systemctl kill --signal=STOP hadelect-replication@schedd")
        login.sh(cluster.alice(f"condor_hold {held}; condor_rm {waiting} {running}"))
        leader.power_off()
        standby.sh(f"nft -f - <<< '{CUT_OFF}'")
        standby.sh("systemctl kill --signal=CONT hadelect-replication@schedd")
        login.wait_for(f"{STATUS} | grep '^degraded.* {running}[ )].* lost`.*jobs_stuck'", 240)
        judge.type_advice()
        assert cluster.unfinished()[running].is_held
        standby.sh("nft delete table inet cut")
        leader.boot()
    for job, state in ((running, "Removed"), (waiting, "Removed"), (held, "Held")):
        login.wait_for(f"{SCHEDD} lost | grep 'job {job}  state {state}'", 60)
    print(login.sh(f"{SCHEDD} lost"))
    cluster.wait_for_working_node()
    assert login.sh("cat /shared/removed") == "\n"


def test_lost_names_the_dag_of_a_lost_node(judge, cluster):
    login, home = cluster.login, "/shared/alice"
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    nodes = {"cut-a": "until [ -e /shared/go ]; do sleep 0.2; done", "cut-b": "sleep 5"}
    login.sh(cluster.alice(submit_dag("cut", nodes)))
    login.wait_for(f"grep 'Job executing' {home}/cut.dag.nodes.log")
    judge.wait_for_jobs(4)
    with judge.fault([], may_lose=True):
        leader.sh("systemctl kill --signal=STOP hadelect-replication@schedd; touch /shared/go")
        login.wait_for(f"grep -c 'Job submitted' {home}/cut.dag.nodes.log | grep -x 2")
        leader.power_off()
        standby.wait_for("pgrep -x condor_schedd")
        leader.boot()
        login.wait_for(f"{SCHEDD} lost | grep 'DAG {home}/cut.dag '", 60)
    print(login.sh(f"{SCHEDD} lost | grep -B1 ' DAG /'"))
    login.wait_for(f"grep 'EXITING WITH STATUS 1' {home}/cut.dag.dagman.out")
    login.sh(cluster.alice(resubmit_command("cut")))
    login.wait_for(f"grep 'EXITING WITH STATUS 0' {home}/cut.dag.dagman.out")
    cluster.wait_for_working_node()


def test_the_dags_have_succeeded(judge, cluster):
    judge.dags.submit()
    judge.dags.wait_for_success()


def test_the_manuals_restore_runs_no_finished_dag_again(judge, cluster):
    login, leader, home = cluster.login, cluster.controllers.leader(), "/shared/alice"
    wait = "until [ -e /shared/saved ]; do sleep 0.2; done"
    nodes = {f"old-{node}": f"echo {node} >> /shared/old; {wait}" for node in "ab"}
    dag = login.sh(cluster.alice(submit_dag("old", nodes))).split()[-1]
    login.wait_for("test -e /shared/old")
    leader.sh(f"{SCHEDD} state backup /root/old.tar; touch /shared/saved")
    login.wait_for(f"grep 'EXITING WITH STATUS 0' {home}/old.dag.dagman.out")
    file = f"{CONFIG}/99-restore.config"
    lines = "MAX_JOBS_RUNNING = 0\\nSTART_SCHEDULER_UNIVERSE = false\\nSTART_LOCAL_UNIVERSE = false"
    restore = f"{SCHEDD} state restore /root/old.tar --reason trial"
    assert "DAGs that have ended" in leader.try_sh(f"{restore} 2>&1 </dev/null").stdout
    on_all(cluster.heads, manual.documented("restore.md", f"printf '{lines}\\n' > {file}"))
    with judge.fault([], may_lose=True):  # The backup lacks the jobs that were submitted since.
        print(leader.sh(f"{restore} --yes"))
        login.wait_for(cluster.alice(f"condor_q {dag} -af ClusterId | grep -x {dag}"))
    login.sh(cluster.alice(f"condor_rm {dag}"))
    on_all(cluster.heads, f"rm {file}")
    is_old = f'RemoteScheddName == "ha-schedd@" && EnteredCurrentActivity <= {time.time():.0f}'
    leader.sh(f"{SCHEDD} restart")
    login.sh(cluster.alice(submit("after", "touch /shared/after", is_held=False)))
    login.wait_for("test -e /shared/after")
    queued = f"condor_q -constraint 'ClusterId == {dag} || DAGManJobId == {dag}' -af JobStatus"
    login.wait_for(cluster.alice(f'left=$({queued}); [ -z "$left" ]'))
    assert login.sh("cat /shared/old") == "a\nb\n"

    def slots_are_free() -> bool:
        blocked = login.sh(f"condor_status -constraint '{is_old}' -af Name; sleep 1")
        judge.follow_advice_until_ok(may_lose=False)
        return not blocked

    wait_until(slots_are_free, 120, lambda: "`status` does not name the slots of the dropped jobs")


def test_an_ordinary_schedd_on_a_head_node_raises_no_alarm(judge, cluster):
    (standby,) = cluster.controllers.standbys()
    # Watch only the leader, because the ordinary schedd has the same process name.
    cluster.controllers.machines = [cluster.controllers.leader()]
    standby.write(f"{CONFIG}/99-z.config", "DAEMON_LIST = $(DAEMON_LIST) SCHEDD\n")
    standby.sh("condor_reconfig")
    standby.wait_for("condor_q")
    standby.sh(f"sleep 12; {SCHEDD} status; rm {CONFIG}/99-z.config; condor_reconfig")
    standby.wait_for("! pgrep -x condor_schedd")
    cluster.controllers.machines = cluster.heads


def test_a_pool_without_execute_nodes_is_ok_unless_they_are_refused(judge, cluster):
    login = cluster.login
    cluster.wait_for_working_node()
    with judge.fault([], may_lose=False):
        for head in cluster.heads:
            # hadelect must not mistake a reconfigured collector for a restarted one, because it
            # would then report missing slots.
            head.sh("condor_reconfig")
        login.sh("condor_off -fast -startd")
        login.wait_for("! condor_status -af Name | grep .")
        login.sh("sleep 12; hadelect status")
        login.sh(f"{NEW_KEY}\nsystemctl restart condor")
        wait_for_degraded(judge.matches, f"the collector refuses {login.address}")
        login.sh("cp -a /root/passwords.d /root/tokens.d /etc/condor/; systemctl restart condor")


DOWNGRADE = f"""
cd /shared/older; dpkg --force-unsafe-io --force-confold -i condor_*.deb condor-*.deb || true
dpkg --force-unsafe-io --force-confold --configure -a; rm -f {CONFIG}/00-htcondor-9.0.config*
systemctl restart condor; condor_version | grep ' 23[.]'
"""


@pytest.mark.skipif(not os.environ.get("HADELECT_NEWEST"), reason="it needs NEWEST=1")
def test_the_schedd_moves_between_two_releases_of_htcondor(judge, cluster, stable_root):
    """One head node goes back to the older release, as in the middle of an upgrade, and stays so.

    The newer release adds a job transform of its own to those of the site. Only an operator's
    consent takes the schedd to the older release, and the way to the newer one is free.
    """
    new, old = judge.negotiators()
    debs = packages.downloaded(stable_root, "--reinstall", "condor", "condor-upgrade-checks")
    shutil.copytree(debs, new.site.shared / "older")
    file, names = f"{CONFIG}/70-site.config", "JOB_TRANSFORM_NAMES = $(JOB_TRANSFORM_NAMES) Site\n"
    with judge.fault([], may_lose=False):
        new.sh(f"{SCHEDD} drain {old}")
        old.sh(DOWNGRADE)
        new.write(file, f"JOB_TRANSFORM_Site = SET Site 1\n{names}")
        old.write(file, "JOB_TRANSFORM_Site = SET Site 1\n")
        new.sh(f"{SCHEDD} undrain {old}")
        new.wait_for(f"{STATUS} | grep 'HTCondor 23[.].* is older'")
        for command in ("handover", f"drain {new}"):
            assert "is older" in new.sh(f"{SCHEDD} {command}", code=1)
        judge.dags.wait_for_success()
        new.sh(f"{SCHEDD} {manual.documented('schedd.md', 'handover --even-if-not-ready')}")
        judge.wait_until_served()
        assert cluster.controllers.leader() is old
        old.wait_for(f"{STATUS} | grep 'JOB_TRANSFORM.* differs'")
        lines = advised_difference(old.sh(f"{SCHEDD} handover", code=1), old, new)
        assert any(re.match("JOB_TRANSFORM_NAMES = +Site", line) for line in lines)
        old.write(file, new.sh(f"cat {file}"))
        old.wait_for(STATUS)
        old.sh(f"{SCHEDD} drain {old}")
        judge.wait_until_served()
        assert cluster.controllers.leader() is new
        old.sh(f"{SCHEDD} undrain {old}")
        new.wait_for(f"{STATUS} | grep 'HTCondor 23[.].* is older'")
        new.sh(f"{SCHEDD} handover --even-if-not-ready")  # Only then is `status` OK again.
