"""The leader runs in a virtual machine with swap, for faults that a container cannot have.

The stories are a stalled disk, a paused machine, a reset, NFS, and too few inotify watches.
"""

import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.guest import JUDGE, SLOW_SECONDS, Guest
from tests.real.machines import Machine, Site, journals_shown, on_all, run
from tests.real.nfs_ledger import NfsLedger, hadelect_on
from tests.real.sightings import PORT, SERVICE_ADDRESS, Sightings, watched
from tests.support.waiting import wait_until

HERE = Path(__file__).parent
STATE = "/var/lib/queue"
INIT = (
    f"hadelect init --scheduler '/usr/local/sbin/beacon {JUDGE} {PORT}' --members cm1,cm2"
    f" --witness login --state {STATE} --address {SERVICE_ADDRESS}/24"
)
EMULATED_START_SECONDS = 5  # From the start of a Python program to its first record.
UNIT = "/sys/fs/cgroup/system.slice/hadelect-had.service"
# Asks the kernel to reclaim all pages of a cgroup. An error is expected, because some pages stay.
SHORTAGE = """
sync
for round in 1 2 3; do
    timeout {seconds} echo 1G swappiness=200 > {cgroup}/memory.reclaim || sleep 3
done
"""
MEMORY = f"""
for pid in $(find {UNIT} -name cgroup.procs | xargs cat); do
    cd /proc/$pid
    echo $(cat comm; grep -E 'Vm(Lck|RSS|Swap)' status; grep . oom_score oom_score_adj)
done
"""
FILES = f"""
cd {STATE}
find . -mindepth 1 -printf '%p %y %m %U\n'
find . -type f -exec md5sum {{}} +
"""


@dataclass
class GuestPool:
    guest: Guest
    standby: Machine
    machines: list[Machine]
    runs: Sightings
    holders: Sightings
    lease: float

    def wait_for_run_on(self, machine: Machine) -> None:
        now = time.time()
        wait_until(
            lambda: all(machine.name in one.machines(now) for one in (self.runs, self.holders)),
            SLOW_SECONDS,
            lambda: f"{machine} has no scheduler, or not the service address",
        )

    def move_to(self, machine: Machine) -> float:
        """Make `machine` the leader, and return a time at which the move was complete."""
        manual.wait_for_status_ok(self.standby, SLOW_SECONDS)
        if not self.standby.sh("hadelect leader").startswith(machine.name):
            self.standby.sh(f"hadelect handover --to {machine}")
        manual.wait_for_status_ok(self.standby, SLOW_SECONDS)
        begin = time.time()
        self.wait_for_run_on(machine)
        return begin

    def lead_after_a_shortage(self) -> float:
        """Push the guest's memory into swap, and make the guest the leader.

        The guest is a standby at first, because the emulator is too slow to lead while the whole
        machine is short of memory.
        """
        self.move_to(self.standby)
        self.guest.sh(SHORTAGE.format(cgroup="/sys/fs/cgroup", seconds=6))
        assert int(self.guest.sh("swapon --show=USED --bytes --noheadings")) > 10e6
        self.move_to(self.guest)
        self.guest.sh(SHORTAGE.format(cgroup=UNIT, seconds=2))
        time.sleep(5)  # Let the pages that are in use return from swap.
        return self.move_to(self.guest)

    def assert_failed_over(self, begin: float) -> None:
        for what, seen in (("scheduler", self.runs), ("address", self.holders)):
            assert seen.machines(begin) == ["cm1", "cm2"]
            print(f"without the {what}: {seen.gap(begin):.2f} s")
            assert seen.gap(begin) > 0, f"both had the {what}: {seen.since(begin)}"

    def assert_one_split_is_reported(self) -> None:
        self.standby.wait_for("hadelect status | grep split_brain_ended")
        moves = self.standby.sh("hadelect history --moves")
        print(self.standby.sh("hadelect status", code=None), moves, sep="\n")
        *_, failover = (line for line in moves.splitlines() if "no heartbeat from cm1" in line)
        assert "two schedulers" in failover
        assert "without a scheduler" not in failover
        assert moves.count("two schedulers") == 1

    def wait_for_copy(self, source: Machine, copy: Machine) -> None:
        wanted, begin = files_on(source), time.time()
        wait_until(
            lambda: files_on(copy) == wanted,
            SLOW_SECONDS,
            lambda: f"these differ: {sorted(files_on(copy) ^ wanted)[:20]}",
        )
        print(f"{copy} had the same files {time.time() - begin:.0f} s after those of {source}")


def files_on(machine: Machine) -> set[str]:
    return set(machine.try_sh(FILES).stdout.splitlines())


def submit(machine: Machine, name: str, count: int) -> None:
    """Write a directory for each job, and sync nothing."""
    jobs = f"{name}.{{1..{count}}}"
    machine.sh(f"cd {STATE}; mkdir {jobs}; for job in {jobs}; do echo $SRANDOM > $job/script; done")


@pytest.fixture(scope="module")
def pool(
    stable_root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[GuestPool]:
    site = Site(tmp_path_factory.mktemp("kernel"), stable_root, ("cm1", "cm2", "login"))
    guest = Guest(site, Path(f"{stable_root}-guest"), package)
    _, standby, login = site.machines
    with site.running(), watched(site) as (runs, holders), journals_shown(site.machines):
        manual.install([standby, login], package)
        run("gcc", "-static", "-o", site.shared / "beacon", HERE / "beacon.c")
        on_all([guest, standby], "cp /shared/beacon /usr/local/sbin")
        standby.sh(f"mkdir {STATE}")
        submit(standby, "first", 10)
        manual.init(standby, {"cm1": guest, "login": login}, INIT)
        manual.activate([standby, guest, login])
        print(guest.sh("sync; uname -a"))
        lease = standby.sh("grep ^HAD_LEASE_DURATION /etc/hadelect/hadelect.conf").split("=")[1]
        yield GuestPool(guest, standby, site.machines, runs, holders, float(lease))


@pytest.fixture(autouse=True)
def mended(pool: GuestPool) -> Iterator[None]:
    yield
    pool.guest.mend()
    print(f"load average: {os.getloadavg()[0]:.1f}")


def test_a_stalled_disk_after_a_shortage_of_memory_moves_nothing(pool: GuestPool) -> None:
    begin = pool.lead_after_a_shortage()
    with pool.guest.disk_stalled():
        time.sleep(2.5 * pool.lease)
    time.sleep(pool.lease)
    assert pool.runs.machines(begin) == ["cm1"], pool.runs.since(begin)
    assert pool.holders.machines(begin) == ["cm1"]
    for seen in (pool.runs, pool.holders):
        assert seen.longest_silence(begin) < 2


def test_a_leader_without_disk_and_network_loses_its_scheduler_in_time(pool: GuestPool) -> None:
    begin = pool.lead_after_a_shortage()
    with pool.guest.disk_stalled():
        pool.guest.cut()
        time.sleep(2.5 * pool.lease)
    time.sleep(5)
    pool.assert_failed_over(begin)


def test_the_scheduler_inherits_neither_locked_memory_nor_the_oom_score(pool: GuestPool) -> None:
    pool.move_to(pool.guest)
    lines = pool.guest.sh(MEMORY).splitlines()
    print(*lines, sep="\n")
    figures = {
        line.split()[0]: {key: int(value) for key, value in re.findall(r"(\w+): ?(-?\d+)", line)}
        for line in lines
    }
    scheduler = figures.pop("beacon")
    assert scheduler["VmLck"] == scheduler["oom_score_adj"] == 0
    assert len(figures) == 3
    for own in figures.values():
        assert own["VmLck"] > 0
        assert own["oom_score"] < scheduler["oom_score"]


def test_a_paused_leader_runs_on_for_at_most_one_lease_and_that_is_reported(
    pool: GuestPool,
) -> None:
    """The machine wakes up without its network, so it cannot learn of the new leader."""
    pool.move_to(pool.guest)
    assert "split brain" not in pool.standby.sh("hadelect history --moves")
    with pool.guest.paused():
        pool.guest.cut()
        pool.wait_for_run_on(pool.standby)
        time.sleep(5)
        woke = time.time()
    time.sleep(pool.lease + 5)
    for what, seen in (("schedulers", pool.runs), ("addresses", pool.holders)):
        (both,) = [last for name, (_, last) in seen.since(woke).items() if name.startswith("cm1")]
        print(f"two {what}: {both:.2f} s")
        assert both <= pool.lease
    pool.guest.mend()
    pool.assert_one_split_is_reported()
    # Correct the guest's clock, as NTP would.
    pool.guest.sh("touch /shared/now; date --set @$(stat --format %.Y /shared/now)")
    pool.assert_one_split_is_reported()


def test_both_head_nodes_have_the_same_files_after_a_reset_of_the_leader(pool: GuestPool) -> None:
    guest, standby = pool.guest, pool.standby
    begin = pool.move_to(guest)
    submit(guest, "copied", 100)
    pool.wait_for_copy(guest, standby)
    copied = files_on(standby)
    submit(guest, "last", 100)
    guest.reset()
    pool.wait_for_run_on(standby)
    submit(standby, "later", 100)
    wanted = files_on(standby)
    assert copied < wanted
    guest.wait_until_up()
    manual.wait_for_status_ok(standby, SLOW_SECONDS)
    pool.assert_failed_over(begin)
    pool.move_to(guest)
    assert files_on(guest) == files_on(standby) == wanted


def test_a_program_on_nfs_reads_its_newest_state_after_each_move(pool: GuestPool) -> None:
    guest = pool.guest
    pool.move_to(pool.standby)
    try:
        guest.sh((HERE / "nfs_pool.sh").read_text())
        for runs in (1, 2, 3):
            guest.wait_for(f"[ $(wc -l < /root/counts) -ge {runs} ]", SLOW_SECONDS)
            if runs < 3:
                guest.sh("HADELECT_CONFIG=/root/a.conf hadelect handover")
        assert len(guest.sh("ls /proc/fs/nfsd/clients").split()) == 2
        read = [line.split() for line in guest.sh("cat /root/counts").splitlines()]
        assert read == [[count] * 6 for count in "012"]
    finally:
        guest.try_sh("systemctl stop count-a count-b")


class TestFailoversOnNfs:
    @pytest.fixture(scope="class")
    @classmethod
    def nfs(cls, pool):
        pool.move_to(pool.standby)
        nfs = NfsLedger(pool.guest)
        with nfs.running():
            yield nfs

    @pytest.fixture
    def heads(self, nfs):
        yield nfs.wait_until_healthy()
        nfs.mend()

    @pytest.mark.usefixtures("heads")
    def test_a_frozen_server_loses_no_record(self, pool, nfs):
        starts = nfs.starts()
        nfs.freeze_server(pool.lease / 3)
        nfs.wait_for_records()
        assert nfs.starts() == starts
        nfs.freeze_server(2.5 * pool.lease)
        nfs.wait_for_records()
        print(f"frozen server: {nfs.last_pause():.1f} s without a record")
        assert not nfs.newly_lost()

    def test_nobody_takes_over_from_a_scheduler_that_hangs_in_a_write(self, pool, nfs, heads):
        (leader, standby), starts = heads, nfs.starts()
        nfs.cut(leader, "storage")
        nfs.wait_for_status(standby, "handover --force")
        nfs.assert_no_start_for(2 * pool.lease, starts)
        nfs.mend()
        nfs.wait_until_healthy()
        assert not nfs.newly_lost()

    def test_a_late_write_after_a_cut_of_both_links_is_announced(self, nfs, heads):
        leader, standby = heads
        nfs.cut(leader, "peers", "storage")
        assert nfs.wait_for_records() == standby
        nfs.wait_for_status(standby, "late_write_possible")
        assert not nfs.newly_lost()
        nfs.mend()
        nfs.wait_for_status(standby, "the shared state may be damaged")
        nfs.wait_until_healthy()
        print(f"the late write has destroyed {nfs.newly_lost() or 'nothing'}")

    def test_a_power_cut_loses_no_record_and_lasts_as_long_as_promised(self, nfs, heads):
        leader, standby = heads
        advice = nfs.guest.sh(f"{hadelect_on(standby)} check config", code=None)
        promised = float(re.findall(r"([\d.]+) s\s+at\s+most", advice)[0])
        nfs.cut(leader, "peers", "storage")
        nfs.kill_all_on(leader)
        assert nfs.wait_for_records() == standby
        print(f"power cut: {nfs.last_pause():.1f} s without a record, and {promised} s promised")
        assert nfs.last_pause() <= promised + EMULATED_START_SECONDS
        assert not nfs.newly_lost()


def test_more_jobs_than_inotify_can_watch_reach_the_standby(pool: GuestPool) -> None:
    guest, standby = pool.guest, pool.standby
    begin = pool.move_to(guest)
    count = int(guest.sh("sysctl --values fs.inotify.max_user_watches")) + 100
    submit(guest, "job", count)
    pool.wait_for_copy(guest, standby)
    guest.sh(f"cd {STATE}; for job in job.*00; do echo more >> $job/script; done; rm -r job.*001")
    pool.wait_for_copy(guest, standby)
    print(f"{count} jobs", standby.sh("hadelect status", code=None), sep="\n")
    standby.wait_for("hadelect status | grep fs.inotify.max_user_watches")
    assert pool.runs.machines(begin) == ["cm1"]
