"""Accidents and backups of Slurm's state. A story types what `status` or the manual advises."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.judge import Judge, assert_jobs_survive
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.real.slurm import NAMES, SHARED_STATE, STATE, SlurmCluster

BACKUP = "/backup/state.tar"
HIDDEN = "/var/lib/slurm/.slurmctld.hadelect"
JAIL = f"""
mkdir -p /jail{STATE}
cp -a /bin /lib /lib64 /sbin /jail/; cp -a /var/run /jail/var/
for one in /usr /etc /run /dev /proc /sys /var/log; do mount --mkdir --bind $one /jail$one; done
"""
DELETE = f"rm -rf {STATE}/*"
EMPTY = f"truncate -s 0 {STATE}/hash.*/job.*/script"
# This omits the advised --pool, so that the other head node keeps its copy.
FORGET = "hadelect status | grep -o 'hadelect state forget [^` ]*' | sh || true"


@pytest.fixture(scope="module")
def cluster(
    root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SlurmCluster]:
    site = Site(tmp_path_factory.mktemp("restore"), root, NAMES)
    cluster = SlurmCluster(site)
    with site.running():
        cluster.install(package)
        cluster.set_up()
        cluster.submit(30)
        yield cluster


def set_up_anew(cluster: SlurmCluster, state: str = STATE) -> None:
    """Nothing of the earlier pool is left: no state, no record, and no certificate."""
    on_all(cluster.machines, "systemctl disable --now hadelect-had")
    on_all(cluster.heads, "systemctl disable --now hadelect-replication")
    cluster.login.sh("systemctl stop slurmd")
    old = f"/var/lib/hadelect /etc/hadelect/* {STATE}* /var/lib/slurm/.slurmctld*"
    on_all(cluster.machines, f"rm -rf {old} /etc/systemd/system/hadelect-had.service.d")
    cluster.set_up(state)
    wait_for_status_ok(cluster.login)


@pytest.fixture
def judge(cluster: SlurmCluster) -> Iterator[Judge]:
    """After the story, assert that all earlier jobs are in the queue, and that one can run.

    The judge submits only when the story says so, because a new job changes the damaged state.
    """
    wait_for_status_ok(cluster.login)
    cluster.login.sh("hadelect restart")  # slurmctld saves all jobs when it ends.
    cluster.wait_for_answer()
    before = cluster.queue()
    last = f"{STATE}/hash.*/job.{max(before.values())}/script"
    for head in cluster.heads:
        head.wait_for(f"test -s {last}")
    judge = Judge(cluster)
    with judge.watching(submits=False):
        yield judge
        cluster.wait_for_answer()
        judge.follow_advice_until_ok(may_lose=True)
    assert judge.submit(), judge.errors
    judge.check_promises()
    after = cluster.queue()
    print(f"pending jobs: {len(before)} before the accident, {len(after)} after the repair")
    assert before.items() <= after.items()
    cluster.assert_job_can_run(next(name for name in before if name != "next"))


def wait_for_advised_restore(machine: Machine, about: str) -> str:
    """Return the first restore that `status` advises in a line with the words `about`."""
    lines = f"hadelect status | grep '{about}.*state restore'"
    machine.wait_for(lines)
    command: str = re.findall("`(hadelect state restore [^`]*)`", machine.sh(lines))[0]
    print(f"{machine}: status advises {command}")
    return command


@pytest.mark.usefixtures("judge")
@pytest.mark.parametrize("accident", [DELETE, f"rm -rf {STATE}"], ids=["content", "directory"])
def test_a_restore_typed_on_the_witness_brings_a_deleted_state_back(
    cluster: SlurmCluster, accident: str
) -> None:
    cluster.controllers.leader().sh(accident)
    print(cluster.login.sh(f"{wait_for_advised_restore(cluster.login, '')} --yes"))


@pytest.mark.usefixtures("judge")
@pytest.mark.parametrize("command", ["hadelect restart", "systemctl restart hadelect-had"])
def test_a_restart_after_a_deletion_uses_the_last_version(
    cluster: SlurmCluster, command: str
) -> None:
    """What slurmctld saves into the empty directory at its end must not become the state."""
    leader = cluster.controllers.leader()
    leader.sh(DELETE)
    wait_for_advised_restore(leader, "the state is missing")
    leader.sh(command)


@pytest.mark.usefixtures("judge")
def test_emptied_scripts_come_back_while_the_witness_is_down(cluster: SlurmCluster) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    cluster.login.sh("systemctl stop hadelect-had")
    leader.sh(EMPTY)
    print(standby.sh(f"{wait_for_advised_restore(standby, 'saved copy')} --yes"))
    cluster.login.sh("systemctl start hadelect-had")


def test_the_leader_fetches_a_copy_that_only_the_standby_has(
    cluster: SlurmCluster, judge: Judge
) -> None:
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    leader.sh(DELETE)
    judge.submit()  # slurmctld saves its jobs into the damaged directory.
    restore = wait_for_advised_restore(cluster.login, f"{standby}.*saved copy")
    leader.sh(FORGET)
    assert "fetched-" in cluster.login.sh(f"{restore} --yes --from {standby}")


def test_a_restore_works_right_after_scontrol_shutdown(cluster: SlurmCluster, judge: Judge) -> None:
    """`scontrol shutdown` returns before slurmctld has ended."""
    leader = cluster.controllers.leader()
    leader.sh(DELETE)
    judge.submit()  # slurmctld saves its jobs into the damaged directory.
    restore = wait_for_advised_restore(leader, "saved copy")
    leader.sh(f"hadelect pause --reason x; scontrol shutdown slurmctld; {restore}; hadelect resume")


def test_a_restore_that_is_interrupted_starts_no_slurmctld(
    cluster: SlurmCluster, judge: Judge
) -> None:
    """The replication daemon is stopped while slurmctld ends, and then HAD is restarted."""
    leader, login = cluster.controllers.leader(), cluster.login
    leader.sh(DELETE)
    judge.submit()  # slurmctld saves its jobs into the damaged directory.
    restore = wait_for_advised_restore(login, "saved copy")
    hook = "HAD_PRE_STOP = /usr/bin/systemctl stop hadelect-replication\n"
    leader.write("/etc/hadelect/config.d/interrupt.conf", hook)
    leader.sh("hadelect reload")
    print(login.sh(f"{restore} --yes", code=1))
    leader.sh("rm /etc/hadelect/config.d/interrupt.conf; systemctl start hadelect-replication")
    leader.sh("systemctl restart hadelect-had")
    login.wait_for("hadelect status | grep 'SLURMCTLD stopped'")
    login.try_sh("hadelect resume")
    print(login.sh("hadelect status", code=1))
    assert not cluster.controllers.running()
    print(login.sh(wait_for_advised_restore(login, "not finished")))


def documented(command: str) -> str:
    return manual.documented("restore.md", command)


def back_up(head: Machine) -> None:
    assert head.sh(f"mkdir -p /backup; {documented(f'hadelect state backup {BACKUP}')}") == ""
    assert head.sh(f"stat -c '%U %a' {BACKUP}") == "root 600\n"
    head.sh(f"cp -p {BACKUP} /shared/state-{head}.tar")


def restore_backup(head: Machine, made_by: Machine, options: str) -> str:
    head.sh(f"mkdir -p /backup; cp -p /shared/state-{made_by}.tar {BACKUP}")
    answer = head.sh(f"{documented(f'hadelect state restore {BACKUP} {options}')} --yes")
    print(f"{head}: {answer}")
    assert "backup-" not in head.sh("ls /var/lib/hadelect/replication/aside")
    return answer


def next_job(cluster: SlurmCluster) -> int:
    return int(cluster.login.sh("sbatch --parsable --hold -J next -o /dev/null --wrap true"))


def saved_queue(cluster: SlurmCluster) -> dict[str, int]:
    """Return the queue, once slurmctld has saved it and all head nodes have it."""
    queue = cluster.queue()
    for head in cluster.heads:
        head.wait_for(f"grep -qa {max(queue, key=queue.__getitem__)} {STATE}/job_state")
    return queue


def test_backups_under_a_stream_of_jobs_are_restored(cluster: SlurmCluster) -> None:
    """Each head node's backup is restored from the other one. No job id is given twice."""
    wait_for_status_ok(cluster.login)
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    pids = leader.pids_of("slurmctld")
    assert "is a witness" in cluster.login.sh("hadelect state backup /root/state.tar", code=1)
    with assert_jobs_survive(cluster, "backups") as judge:
        before = saved_queue(cluster)
        for head in (leader, standby) * 3:
            back_up(head)
        (cron,) = manual.files("restore.md").values()
        standby.sh(cron.partition(" root ")[2].replace("\\%", "%"))
        print(standby.sh(f"ls -l /backup; tar -xOf {BACKUP} hadelect-backup.json"))
    assert (judge.errors, leader.pids_of("slurmctld")) == ([], pids)
    before = dict(before.items() & cluster.queue().items())  # The judge has released one job.
    for head, made_by in ((standby, leader), (leader, standby)):
        highest = next_job(cluster)
        assert "are skipped" in restore_backup(head, made_by, "--reason 'backup of Monday'")
        cluster.wait_for_answer()
        after = cluster.queue()
        print(f"{len(before)} jobs before the backup of {made_by}, {len(after)} after its restore")
        assert before.items() <= after.items()
        assert "next" not in after
        assert next_job(cluster) > highest
        cluster.assert_job_can_run(max(after, key=after.__getitem__))
        wait_for_status_ok(cluster.login)


def test_the_question_warns_that_a_newer_running_job_is_killed(cluster):
    login, leader = cluster.login, cluster.controllers.leader()
    saved_queue(cluster)
    leader.sh(f"cd {STATE}; echo old > site.key; echo new > site.key.new; chown slurm: site.key*")
    leader.wait_for("cd; hadelect state backup monday.bak && tar -tf monday.bak | grep key.new")
    login.sh("sbatch -o /dev/null --wrap 'exec sleep 4242'")
    runs = "pgrep -fx 'sleep 4242'"
    login.wait_for(runs)
    restore = "cd; hadelect state restore monday.bak --reason trial"
    assert "Slurm kills those that are running" in leader.sh(restore, code=1)
    login.sh(runs)
    leader.sh(f"{restore} --yes")
    login.wait_for(f"! {runs}")
    assert leader.sh(f"cat {STATE}/site.key.new; rm {STATE}/site.key*") == "new\n"
    wait_for_status_ok(login)


def test_a_standby_that_is_cut_off_makes_no_backup(cluster: SlurmCluster) -> None:
    """A paused leader without a scheduler still makes a backup, because its copy is current."""
    leader, (standby,) = cluster.controllers.leader(), cluster.controllers.standbys()
    short = "/etc/hadelect/config.d/lag.conf"
    reload = "systemctl reload hadelect-replication"
    on_all(
        cluster.heads,
        f"mkdir -p $(dirname {short}); echo REPLICATION_MAX_LAG = 10 > {short}; {reload}",
    )
    leader.sh("hadelect pause --reason trial; scontrol shutdown slurmctld")
    leader.wait_for("hadelect status | grep 'SLURMCTLD stopped'")
    standby.cut()
    standby.wait_for("hadelect state backup /root/state.tar 2>&1 | grep 'is stale'")
    print(standby.sh("hadelect state backup /root/state.tar", code=1))
    written = leader.sh("hadelect state backup /root/state.tar --format json 2>/dev/null")
    assert json.loads(written)["lag_seconds"] < 10
    standby.mend()
    on_all(cluster.heads, f"rm {short}; {reload}")
    leader.wait_for("hadelect resume")
    wait_for_status_ok(cluster.login)


def test_the_manuals_move_to_another_disk_fails_no_sbatch(cluster: SlurmCluster) -> None:
    """A directory of the host's own file system stands for the disk."""
    cm1 = cluster.heads[0]
    with assert_jobs_survive(cluster, "another disk") as judge:
        cm1.sh(from_replication_page("hadelect drain cm1"))
        cm1.sh(
            from_replication_page(
                "systemctl stop hadelect-had\nsystemctl stop hadelect-replication"
            )
        )
        cm1.sh("mkdir /shared/disk; mount --bind /shared/disk /mnt")
        cm1.sh(from_replication_page("cp -a /var/lib/slurm/. /mnt/"))
        cm1.sh("umount /mnt; mount --bind /shared/disk /var/lib/slurm")
        judge.wait_for_jobs()
        cm1.sh(
            from_replication_page(
                "systemctl start hadelect-replication hadelect-had\nhadelect undrain cm1"
            )
        )
        wait_for_status_ok(cm1)
        cm1.sh("hadelect handover --to cm1")
    assert not judge.errors


def test_the_manuals_repair_of_a_wrong_bind_mount_keeps_the_queue(cluster: SlurmCluster) -> None:
    """A chroot's bind mount shows slurmctld the second copy, as after a version was installed."""
    leader, jailed = cluster.controllers.leader(), "/etc/hadelect/config.d/jail.conf"
    stopped = "hadelect status | grep 'SLURMCTLD stopped'"
    leader.write(
        "/opt/slurmctld", '#!/bin/sh\nexec /usr/sbin/chroot /jail /usr/sbin/slurmctld "$@"\n'
    )
    leader.write(jailed, "SLURMCTLD = /opt/slurmctld\n")
    leader.sh("chmod +x /opt/slurmctld; hadelect reload")
    leader.sh("hadelect pause --reason jail; scontrol shutdown slurmctld")
    leader.wait_for(stopped)
    leader.wait_for(f"diff -r {STATE} {HIDDEN}")
    leader.sh(JAIL)
    leader.sh(f"mount --bind {HIDDEN} /jail{STATE}; hadelect resume")
    cluster.wait_for_answer()
    cluster.submit(3)
    before = cluster.queue()
    leader.wait_for("hadelect status | grep detached_file", 30)
    print(leader.sh("hadelect status", code=1))
    leader.wait_for("hadelect state backup /root/state.tar 2>&1 | grep 'no backup was written'")

    leader.sh(from_messages_page("hadelect pause --reason 'wrong bind mount'"))
    leader.sh(from_messages_page("scontrol shutdown slurmctld"))
    leader.wait_for(stopped)
    leader.sh(
        from_messages_page(f"umount /jail{STATE}\nmount --bind /var/lib/slurm /jail/var/lib/slurm")
    )
    status = leader.sh("hadelect status", code=1)
    print(status)
    name = re.findall(r"state restore (\S+-written)", status)[0]
    restore = from_messages_page("hadelect state restore 64.42-written --reason 'wrong bind mount'")
    print(leader.sh(restore.replace("64.42-written", name)))
    leader.sh(from_messages_page("hadelect resume"))
    cluster.wait_for_answer()
    wait_for_status_ok(cluster.login)
    assert cluster.queue() == before
    cluster.assert_job_can_run(max(before.keys() - {"next"}, key=before.__getitem__))
    leader.sh(f"rm {jailed}; hadelect reload; hadelect restart; umount /jail/var/lib/slurm")


def from_messages_page(command: str) -> str:
    return manual.documented("../reference/messages.md", command)


def test_the_manuals_move_to_another_directory_keeps_the_queue(cluster: SlurmCluster) -> None:
    wait_for_status_ok(cluster.login)
    leader, heads, before = cluster.controllers.leader(), cluster.heads, cluster.queue()
    for head in (*cluster.controllers.standbys(), leader):
        head.sh("systemctl stop hadelect-had")
    on_all(heads, from_replication_page("systemctl stop hadelect-replication"))
    on_all(heads, f"mv {STATE} {STATE}-moved")
    files = "/etc/slurm/slurm.conf /etc/hadelect/hadelect.conf"
    on_all(cluster.machines, f"sed -i 's,{STATE}$,&-moved,' {files}")
    on_all(
        heads,
        from_replication_page(
            "cd /var/lib/hadelect; mv replication replication.old; rm -f replication.note"
        ),
    )
    leader.sh(
        from_replication_page(
            "systemctl start hadelect-replication\nhadelect state adopt --reason moved"
        )
    )
    on_all(heads, "systemctl start hadelect-replication hadelect-had")
    leader.sh(from_replication_page("hadelect state accept --accept-loss --reason moved"))
    cluster.wait_for_answer()
    wait_for_status_ok(cluster.login)
    with assert_jobs_survive(cluster, "a handover after the state was moved"):
        cluster.login.sh("hadelect handover")
    assert before.items() <= cluster.queue().items()


def from_replication_page(command: str) -> str:
    return manual.documented("replication.md", command)


def test_a_backup_is_restored_on_a_pool_that_was_set_up_anew(cluster: SlurmCluster) -> None:
    """Only --next-job-id protects the ids that the earlier pool gave after the backup."""
    cluster.login.sh("hadelect restart")  # slurmctld saves all jobs when it ends.
    cluster.wait_for_answer()
    before, maker = cluster.queue(), cluster.controllers.leader()
    back_up(maker)
    set_up_anew(cluster)
    assert not cluster.queue()
    (standby,) = cluster.controllers.standbys()
    question = standby.sh(f"hadelect state restore /shared/state-{maker}.tar --reason x", code=1)
    print(question)
    assert "--next-job-id" in question
    assert not cluster.queue()
    restore_backup(standby, maker, "--next-job-id 500000 --reason 'new pool'")
    cluster.wait_for_answer()
    assert cluster.queue() == before
    assert next_job(cluster) >= 500_000
    wait_for_status_ok(cluster.login)
    with assert_jobs_survive(cluster, "a handover on the new pool"):
        cluster.login.sh("hadelect handover")
    cluster.assert_job_can_run(next(name for name in before if name != "next"))


def test_the_manuals_restore_on_a_shared_disk_gives_no_id_twice(cluster: SlurmCluster) -> None:
    set_up_anew(cluster, SHARED_STATE)
    leader = cluster.controllers.leader()

    def while_stopped(commands: str) -> None:
        leader.sh(documented("hadelect pause --reason restore\nscontrol shutdown slurmctld"))
        leader.wait_for("hadelect status | grep 'SLURMCTLD stopped'")
        leader.sh(f"{commands}\n{documented('hadelect resume')}")
        cluster.wait_for_answer()

    assert "does not replicate" in leader.sh("hadelect state backup /root/state.tar", code=1)
    cluster.submit(5)
    before = cluster.queue()
    while_stopped(f"mkdir -p /backup; cp -a {SHARED_STATE} /backup/")
    highest = next_job(cluster)
    aside = f"mv {SHARED_STATE} {SHARED_STATE}.damaged"
    while_stopped(documented(f"{aside}\ncp -a /backup/slurmctld {SHARED_STATE}"))
    assert cluster.queue() == before
    assert next_job(cluster) > highest
    cluster.assert_job_can_run(next(name for name in before if name != "next"))
    wait_for_status_ok(cluster.login)
