"""`make database-trial`: a Slurm site with slurmdbd and MariaDB on a head node.

The database first stays on cm1. Then a second pool replicates it, which the manual advises
against. The stories print what each power cut has cost, and fail if the database is damaged.
"""

import contextlib
import itertools
import os
import re
import shutil
import time
from collections.abc import Iterator

import pytest

from tests.real import firewall, manual, packages, slurm_site
from tests.real.judge import ADVICE_ON_A_HEAD
from tests.real.machines import Machine, Site, journals_shown, on_all
from tests.real.slurm_report import RUNAWAYS
from tests.real.slurm_site import AccountedCluster, as_user
from tests.real.watch import Schedulers, repeated
from tests.support.waiting import wait_until

CUTS = int(os.environ.get("HADELECT_CUTS") or 10)
HADELECT = "hadelect --pool-name db"
ADDRESS = "10.0.0.101"
PROGRAM = "/usr/local/sbin/accounting"
SCRIPT = """#!/bin/bash
install -d -o mysql /run/mysqld
install -d -o slurm /run/slurmdbd
/usr/sbin/mariadbd --user=mysql & database=$!
until mariadb-admin --silent ping; do kill -0 $database || exit 1; sleep 0.5; done
/usr/sbin/slurmdbd -D & slurmdbd=$!
trap 'kill $slurmdbd; wait $slurmdbd; kill $database; wait $database; exit 0' TERM
wait -n
exit 1
"""
INIT = (
    f"{HADELECT} init --scheduler {PROGRAM} --members cm1:51460,cm2:51460 --witness login"
    f" --state /var/lib/mysql --address {ADDRESS}/24 --set SCHEDULER_STOP_TIMEOUT=120"
)
PORTS = ("tcp dport 51460", "udp dport 51460", "tcp dport 41460")
DAMAGE = r"in the future|[Cc]orrupt|checksum mismatch|\[ERROR\]|marked as crashed"
FINISHED = "sacct -a -X -nP -s COMPLETED -S {} -E now -o JobName,JobID,Submit,Start,End"
ACCOUNTS = "sacctmgr -nP show account format=Account,Description"
LARGE_LOG = "[mysqld]\ninnodb_buffer_pool_size=4096M\ninnodb_log_file_size=1024M\n"


class SmallSite(AccountedCluster):
    """slurmdbd runs on cm1, and is installed on cm2. The machine db stays idle."""

    def __init__(self, site: Site) -> None:
        super().__init__(site)
        self.db = self.heads[0]
        self.databases = Schedulers(self.heads, "mariadbd")

    def _start_accounting(self) -> None:
        site, conf = self.db.site, slurm_site.SLURMDBD_CONF.replace("=db", "=localhost")
        debs = packages.downloaded(site.root, "slurmdbd", "mariadb-server")
        shutil.copytree(debs, site.shared / "accounting")
        on_all(self.members, "sed -i 's/StorageHost=db/StorageHost=cm1/' /etc/slurm/pool.conf")
        for head in self.heads:
            head.write("/root/slurmdbd.conf", conf)
            head.write("/etc/mysql/conf.d/slurm.cnf", slurm_site.MARIADB_CONF)
        on_all(self.heads, slurm_site.DATABASE)
        self.heads[1].sh("systemctl disable --now slurmdbd mariadb")
        self.db.wait_for("sacctmgr show cluster")
        self.db.sh(f"""
            sacctmgr -i add cluster pool; sacctmgr -i add account physics
            sacctmgr -i add user {",".join(slurm_site.USERS)} account=physics""")

    def other(self, head: Machine) -> Machine:
        return self.heads[head is self.heads[0]]

    def move_slurmctld_to(self, head: Machine) -> None:
        if self.controllers.leader() is not head:
            self.login.wait_for(f"hadelect handover --to {head}")

    def tell(self, *commands: str) -> None:
        for command in commands:
            print(f"# {command}\n{self.login.try_sh(command).stdout}", flush=True)


class Users:
    """They submit jobs, add accounts and read `sacct`, and note when each was acknowledged."""

    def __init__(self, cluster: SmallSite) -> None:
        self._cluster, self._login = cluster, cluster.login
        self._finished = FINISHED.format(self._login.sh("date +%FT%T").strip())
        self._numbers = cluster.numbers
        self.jobs: dict[str, float] = {}
        self.accounts: dict[str, float] = {}  # By their lines in ACCOUNTS.
        self.records: dict[str, float] = {}  # By their lines in FINISHED.
        self.answers: list[float] = []  # Of `sacct`.

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        with (
            repeated(self._submit, 0.4),
            repeated(self._add_account, 0.4),
            repeated(self._read_records, 1),
            repeated(self._cluster.databases.look, 0.2),
        ):
            yield
        self._cluster.databases.assert_no_overlap()

    def _submit(self) -> None:
        name = f"job{next(self._numbers)}"
        command = self._cluster.plain(name, f"touch /shared/ran-{name}", "--comment=1")
        if self._login.try_sh(as_user("alice", command)).returncode == 0:
            self.jobs[name] = time.time()

    def _add_account(self) -> None:
        number = next(self._numbers)
        command = f"timeout 10 sacctmgr -i add account a{number} description=d{number}"
        if self._login.try_sh(command).returncode == 0:
            self.accounts[f"a{number}|d{number}"] = time.time()

    def _read_records(self) -> None:
        done = self._login.try_sh(f"timeout 5 {self._finished}")
        if done.returncode == 0:
            self.answers.append(time.time())
            for line in re.findall(r"^job.*", done.stdout, re.MULTILINE):
                self.records.setdefault(line, self.answers[-1])

    def wait_for_jobs(self, count: int) -> None:
        wanted = len(self.jobs) + count
        wait_until(lambda: len(self.jobs) >= wanted, 600, lambda: "sbatch does not answer")

    def wait_for_accounts(self, count: int) -> None:
        wanted = len(self.accounts) + count
        wait_until(lambda: len(self.accounts) >= wanted, 600, lambda: "sacctmgr does not answer")

    def lost_accounts(self, cut_at: float) -> list[float]:
        """Return the ages of the lost accounts at the cut. Only the newest ones may be lost."""
        there = set(self._login.sh(ACCOUNTS).splitlines())
        lost = [at for line, at in self.accounts.items() if line not in there]
        kept = [at for line, at in self.accounts.items() if line in there and at < cut_at]
        assert not lost or max(kept, default=0) < min(lost), "the database has a hole"
        return [cut_at - at for at in lost]

    def cost(self, cut_at: float) -> str:
        """Compare the database with what the users were told. Call this when no job runs."""
        records = self._login.sh(self._finished).splitlines()
        names = {line.split("|")[0] for line in records}
        ran = {name for name in self.jobs if (self._login.site.shared / f"ran-{name}").exists()}
        gone = [line.split("|")[0] for line in self.records.keys() - set(records)]
        ages = self.lost_accounts(cut_at)
        return (
            f"sbatch waited {longest_gap(self.jobs.values())}, sacct {longest_gap(self.answers)};"
            f" {len(ages)} of {len(self.accounts)} accounts are lost"
            f" (the oldest was {max(ages, default=0):.1f} s old);"
            f" of {len(self.records)} records that sacct had shown,"
            f" {sum(name not in names for name in gone)} are lost or unfinished,"
            f" and {sum(name in names for name in gone)} differ;"
            f" {len(ran - names)} of {len(ran)} jobs that ran are not COMPLETED;"
            f" {len(self._login.sh(RUNAWAYS).split())} runaway jobs"
        )


def longest_gap(times) -> str:
    return f"{max(after - before for before, after in itertools.pairwise(times)):.0f} s"


def wait_for_idle_queue(cluster: SmallSite) -> None:
    """Cancel the jobs that a failover has left stuck, and wait until slurmdbd has all records."""
    login = cluster.login
    login.sh("for _ in $(seq 15); do squeue -h | grep -q . || break; sleep 1; done")
    login.sh("scancel -u alice")
    login.wait_for("! squeue -h | grep .", 240)
    login.wait_for("sdiag | grep 'DBD Agent queue size: 0'", 240)


def repair(cluster: SmallSite) -> None:
    cluster.login.try_sh("sacctmgr -i show runawayjobs; scontrol update NodeName=node State=RESUME")


def forget_saved_copies(cluster: SmallSite) -> None:
    """The old leader saves the changes that were not copied, with an alarm if they are many."""
    heads = {head.name: head for head in cluster.heads}

    def is_ok() -> bool:
        status = cluster.login.try_sh(f"{HADELECT} status")
        for name, command in ADVICE_ON_A_HEAD.findall(status.stdout):
            heads[name].try_sh(command)
        return status.returncode == 0

    wait_until(is_ok, 240, lambda: cluster.login.try_sh(f"{HADELECT} status").stdout)


def assert_database_is_sound(head: Machine) -> None:
    checked = head.sh("mariadb-check --all-databases --extended")
    assert all(line.endswith(" OK") for line in checked.splitlines()), checked
    log = head.sh("journalctl -b -u hadelect-had@db -o cat")
    assert not re.search(DAMAGE, log), log


@pytest.fixture(scope="module")
def cluster(root, package, tmp_path_factory) -> Iterator[SmallSite]:
    site = Site(tmp_path_factory.mktemp("database"), root, slurm_site.NAMES, gigabytes=12)
    cluster = SmallSite(site)
    with site.running():
        with journals_shown(site.machines):
            cluster.start_accounted()
            cluster.move_to_hadelect(package)
            on_all(site.machines, "sync")
        yield cluster


@pytest.fixture(scope="module")
def second_pool(cluster: SmallSite) -> SmallSite:
    """Follow several-pools.md and your-own-program.md."""
    (first, second), login = cluster.heads, cluster.login
    with journals_shown(cluster.members):
        for head in cluster.heads:
            head.write(PROGRAM, SCRIPT)
            head.sh(f"chmod +x {PROGRAM}")
            head.sh("systemctl disable --now slurmdbd mariadb; systemctl mask slurmdbd mariadb")
        firewall.allow(cluster.members, PORTS)
        firewall.allow([second], firewall.documented_ports("slurm.md", "slurmdbd (6819)"))
        manual.init(first, {"cm2": second, "login": login}, INIT)
        manual.activate(cluster.members, "--here", HADELECT)
        edit = f"sed -i 's/StorageHost=cm1/StorageHost={ADDRESS}/' /etc/slurm/pool.conf"
        on_all(cluster.members, edit)
        login.wait_for("sacctmgr show cluster")
        login.sh("hadelect restart")
        login.wait_for(f"{HADELECT} status")
        print(first.sh(f"{HADELECT} drill --yes; mariadb --version; slurmdbd -V"))
        on_all(cluster.members, "sync")
    return cluster


def test_slurm_serves_while_the_head_node_with_the_database_is_off(cluster: SmallSite) -> None:
    first, login, users = cluster.heads[0], cluster.login, Users(cluster)
    cluster.move_slurmctld_to(first)
    with users.working():
        users.wait_for_accounts(30)
        cut_at = time.time()
        first.power_off()
        users.wait_for_jobs(40)
        login.sh("timeout 60 sacct", code=1)
        cluster.tell("hadelect status", "hadelect lost", "sinfo -R", "squeue", "sshare -A physics")
        first.boot()
        users.wait_for_accounts(20)
        cluster.tell("hadelect status", "hadelect lost")
    wait_for_idle_queue(cluster)
    print(users.cost(cut_at))
    assert not users.lost_accounts(cut_at)
    repair(cluster)


@pytest.mark.parametrize("cut", range(1, CUTS + 1))
def test_a_replicated_database_is_sound_after_a_power_cut(second_pool: SmallSite, cut: int) -> None:
    """In every other cut, slurmctld loses power together with the database."""
    cluster, users = second_pool, Users(second_pool)
    forget_saved_copies(cluster)
    old = cluster.databases.leader()
    cluster.move_slurmctld_to(old if cut % 2 else cluster.other(old))
    with users.working():
        users.wait_for_accounts(25 + cut)
        cluster.tell(f"{HADELECT} status")
        cut_at = time.time()
        old.power_off()
        users.wait_for_accounts(5)
        users.wait_for_jobs(5)
    assert_database_is_sound(cluster.other(old))
    old.boot()
    wait_for_idle_queue(cluster)
    print(f"cut {cut}: {users.cost(cut_at)}")
    cluster.tell(f"{HADELECT} status", f"{HADELECT} lost", "hadelect status", "hadelect lost")
    repair(cluster)


def test_a_database_with_a_large_log_is_sound_after_a_power_cut(second_pool: SmallSite) -> None:
    """InnoDB overwrites its log in place, so each version needs a pause in which it is all read."""
    cluster, login = second_pool, second_pool.login
    for head in cluster.heads:
        head.write("/etc/mysql/conf.d/large.cnf", LARGE_LOG)
        head.sh("sync")
    login.sh(f"{HADELECT} restart")
    login.wait_for("sacctmgr show cluster")
    old, users = cluster.databases.leader(), Users(cluster)
    cluster.other(old).wait_for("find /var/lib/mysql/ib_logfile0 -size +1000M | grep .", 600)
    cluster.move_slurmctld_to(cluster.other(old))
    with users.working():
        for _ in range(4):
            users.wait_for_accounts(40)
            cluster.tell(f"date; {HADELECT} status")
        cut_at = time.time()
        old.power_off()
        users.wait_for_accounts(5)
    assert_database_is_sound(cluster.other(old))
    wait_for_idle_queue(cluster)
    print(users.cost(cut_at))
    cluster.tell(f"{HADELECT} status", f"{HADELECT} lost", "hadelect status")
