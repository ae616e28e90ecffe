"""HTCondor under systemd, judged by the starts of jobs and by the users' priorities."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.collectors import CONFIG, address_of
from tests.real.condor_had_pool import GOAL, NAMES, PAUSE, WATCH, CondorHadPool
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import wait_for_status_ok
from tests.support.waiting import wait_until

FACTORS = itertools.count(2001)
LEASE = 3
CONF = "/etc/hadelect/hadelect.conf"
# A longer time without a job's start fails a story in which no collector dies. A schedd and a new
# negotiator may wait 20 s for each other (schedulers.md), and a cycle takes up to 5 s.
STALL = 30
RETURN = 180  # After a split, a standby is not ready for up to 135 s.
NO_UPDATES = """table inet quiet { chain output { type filter hook output priority -1;
    ip daddr %s tcp dport 9618 reject with tcp reset; }; }"""


def documented(command: str) -> str:
    return manual.documented("htcondor.md", command)


@pytest.fixture(scope="module")
def pool(root, package, tmp_path_factory, quiet) -> Iterator[CondorHadPool]:
    site = Site(tmp_path_factory.mktemp("htcondor"), root, NAMES)
    pool = CondorHadPool(site)
    with quiet.busy(), site.running(), pool.running():
        manual.install(pool.managers, package)
        pool.fill_collectors()
        pool.wait_for_start(seconds=300)
        yield pool


def mark_priorities(pool: CondorHadPool) -> int:
    factor = next(FACTORS)
    pool.set_factor(factor)
    return factor


@contextlib.contextmanager
def assert_jobs_go_on(
    pool: CondorHadPool, name: str, *, longest_gap: float = STALL, watch: float = 0
) -> Iterator[Machine]:
    """Yield the leader. Then assert that jobs went on starting, and that the priorities stayed."""
    factor, leader = mark_priorities(pool), pool.wait_for_start()
    for machine in pool.managers:  # Wait for all copies, or a power cut could lose the factor.
        machine.wait_for(f"grep 'PriorityFactor {factor}[.]' /var/spool/condor/Accountantnew.log")
    pool.wait_for_start()
    first = len(pool.starts) - 1
    yield leader
    until = time.monotonic() + (watch or min(longest_gap, PAUSE))  # A pause may begin later.
    while time.monotonic() < until:
        pool.wait_for_start(seconds=max(longest_gap, PAUSE))
    gap = max(b - a for (a, _), (b, _) in itertools.pairwise(pool.starts[first:]))
    print(f"{name}: at most {gap:.1f} s without the start of a job")
    assert gap <= longest_gap
    assert pool.factor() == factor
    pool.negotiators.assert_no_overlap()


def assert_replaced_in_time(pool: CondorHadPool, leader: Machine, kill: Callable[[], None]) -> None:
    """HTCondor's own pause must not hide a slow election."""
    assert pool.seconds_until_replaced(leader, kill) <= LEASE + 2


def heal(pool: CondorHadPool) -> None:
    for machine in pool.managers:
        machine.mend() if machine.init else machine.boot()
    pool.fill_collectors()
    wait_for_status_ok(pool.managers[0], RETURN)


def wait_for_the_primary(pool: CondorHadPool) -> None:
    primary = pool.managers[0]
    wait_until(lambda: pool.wait_for_start() is primary, RETURN, lambda: "cm1 does not lead")
    # That job may have been the last match of the old negotiator.
    primary.wait_for(f"condor_status -pool {primary.full_name} -negotiator -af Machine | grep cm1")


def test_the_cut_over_from_condor_had_keeps_the_priorities(pool: CondorHadPool) -> None:
    """Only the last negotiator's machine has the newest priorities, and it is not cm1."""
    pool.give_addresses()
    pool.only_negotiator()
    pool.managers[0].sh("condor_off -subsystem had; condor_off -subsystem negotiator")
    pool.wait_for_start(besides=pool.managers[0], seconds=300)
    last = pool.only_negotiator()
    assert last is not pool.managers[0]
    factor, others = mark_priorities(pool), [one for one in pool.managers if one is not last]
    on_all(others, documented("hadelect activate"))
    assert pool.negotiators.running() == [last]
    pool.negotiators.overlaps.clear()  # Ignore the overlaps that condor_had has caused.
    began = time.monotonic()
    print(last.sh(documented("hadelect activate --here")))
    pool.wait_for_start()
    print(f"the move: {time.monotonic() - began:.1f} s from the cut-over's start to a job's start")
    assert pool.factor() == factor
    wait_for_status_ok(pool.managers[0])
    pool.negotiators.assert_no_overlap()


def test_a_state_file_that_is_not_htcondors_is_refused(pool: CondorHadPool) -> None:
    printed = pool.managers[0].sh("hadelect check config --set STATE_FILE=/var/lib/other", code=2)
    assert "/var/spool/condor/Accountantnew.log" in printed


def test_a_drill_returns_the_negotiator_to_its_leader(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "drill") as leader:
        print(leader.sh("hadelect drill --yes"))
        assert pool.wait_for_start() is leader


def test_jobs_start_after_a_handover(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "handover") as leader:
        leader.sh("hadelect handover --reason trial")
        pool.wait_for_start(besides=leader)


def test_a_priority_written_to_a_replaced_log_can_be_restored(pool: CondorHadPool) -> None:
    leader = pool.wait_for_start()
    leader.sh("sed -i s/nothing/nothing/ $(condor_config_val SPOOL)/Accountantnew.log")
    factor = mark_priorities(pool)
    print(leader.wait_for("hadelect status | grep 'was replaced while NEGOTIATOR had it open'"))
    assert "--force" in leader.try_sh("hadelect handover 2>&1").stdout
    for machine in sorted(pool.managers, key=lambda machine: machine is leader):
        machine.sh("systemctl stop hadelect-had")
    name = leader.sh("cd /var/lib/hadelect/replication/aside; echo *-written").strip()
    leader.sh(f"hadelect state restore {name} --reason sed && hadelect state forget {name}")
    on_all(pool.managers, "systemctl start hadelect-had")
    pool.wait_for_start()
    assert pool.factor() == factor
    heal(pool)


def test_jobs_start_again_after_the_leader_loses_power(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "power off", longest_gap=GOAL, watch=WATCH) as leader:
        assert_replaced_in_time(pool, leader, leader.power_off)
        successor = pool.wait_for_start(besides=leader, seconds=120)
    assert "3 of 4 machines answered" in successor.sh("hadelect check pool --within 30", code=None)
    heal(pool)


def test_jobs_go_on_starting_after_a_standby_loses_power(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "a standby's power off", longest_gap=GOAL, watch=WATCH):
        pool.negotiators.standbys()[0].power_off()
    heal(pool)


def test_jobs_start_again_after_the_leader_is_cut_off(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "cut", longest_gap=GOAL, watch=STALL) as leader:
        assert_replaced_in_time(pool, leader, leader.cut)
        pool.wait_for_start(besides=leader, seconds=120)
    heal(pool)


def test_a_rebooted_leader_rejoins_although_its_program_is_mounted_late(
    pool: CondorHadPool,
) -> None:
    late = "/etc/hadelect/config.d/late.conf"
    with assert_jobs_go_on(pool, "reboot") as leader:
        leader.sh("echo 'none /mnt nosuchfs _netdev 0 0' >> /etc/fstab")
        leader.sh("systemctl enable remote-fs.target")
        leader.write(late, "NEGOTIATOR = /mnt/condor_negotiator\n")
        leader.reboot()
        pool.wait_for_start(besides=leader)
    leader.sh("systemctl is-failed mnt.mount; mount --bind /usr/sbin /mnt")
    leader.wait_for("systemctl is-active hadelect-had && systemctl is-active hadelect-replication")
    leader.sh(f"rm {late}; sync; hadelect reload")
    assert "4 of 4 machines answered" in leader.sh("hadelect check pool --within 30", code=None)
    heal(pool)


def test_the_primary_leads_again_only_when_its_collector_is_full(pool: CondorHadPool) -> None:
    primary = pool.managers[0]
    pool.configure("HAD_USE_PRIMARY = true")
    wait_for_the_primary(pool)
    with assert_jobs_go_on(pool, "returning primary", longest_gap=PAUSE):
        assert_replaced_in_time(pool, primary, primary.power_off)
        pool.wait_for_start(besides=primary)
        # After a short outage, a connection that is still being made could fill the collector.
        pool.submit.sh(f"nft -f - <<< '{NO_UPDATES % address_of(primary)}'")
        primary.boot()
        primary.wait_for("hadelect status | grep 'cm1.* is not ready yet: .*collector'")
        assert pool.wait_for_start() is not primary
        pool.submit.sh("nft delete table inet quiet")
        pool.fill_collectors()
        wait_for_the_primary(pool)
    wait_for_status_ok(primary)
    primary.sh(manual.documented("htcondor.md", "hadelect drain cm1"))
    pool.wait_for_start(besides=primary)
    primary.sh(manual.documented("htcondor.md", "hadelect undrain cm1"))
    wait_for_the_primary(pool)


def test_no_planned_move_goes_to_a_collector_that_a_split_has_left_outdated(
    pool: CondorHadPool,
) -> None:
    """The last job ends during the split, so the startd sends no update after the repair."""
    primary = pool.managers[0]
    primary.cut()
    leader = pool.wait_for_start(besides=primary)
    sockets = f"ss -Hntp dst {address_of(primary)}:9618 | grep condor_startd"
    # An open connection, or one that is being made, would deliver the updates after the repair.
    pool.submit.wait_for(f"! {sockets} | grep ESTAB")
    pool.empty_the_queue()
    whole = "-constraint 'PartitionableSlot && Cpus == TotalSlotCpus' -af Name"
    leader.wait_for(f"condor_status -pool {leader.full_name} {whole} | grep slot")
    pool.submit.wait_for(f"! {sockets}")
    primary.mend()
    primary.wait_for(
        "hadelect explain | tr -s ' \\n' ' ' | grep 'up to date for 0 of 1 free slots'"
    )
    assert "up to date for" in leader.sh(f"hadelect handover --to {primary.full_name}", code=1)
    assert pool.negotiators.running() == [leader]
    pool.submit_steadily()
    pool.wait_for_start(seconds=STALL)
    pool.fill_collectors()
    wait_for_the_primary(pool)


def test_the_primary_returns_only_after_the_last_delayed_update(pool: CondorHadPool) -> None:
    """The kernel still sends the data of a connection that the startd has given up in the split.

    That happens only if nobody covers the collector's address.
    """
    primary, listed = pool.managers[0], pool.managers[0].sh(f"grep ^HAD_COLLECTOR_ADDRESSES {CONF}")
    pool.configure("HAD_COLLECTOR_ADDRESSES =")
    pool.configure("HAD_USE_PRIMARY = true")
    wait_for_the_primary(pool)
    updates = f"ss -Hntp state established dst {address_of(primary)}:9618 | grep condor_startd"
    given_up = f"ss -Hnt src {pool.submit.sh(updates).split()[2]} | grep FIN-WAIT-1"
    primary.cut()
    pool.wait_for_start(besides=primary)
    pool.submit.wait_for(given_up, 300)
    primary.mend()
    pool.empty_the_queue()  # Otherwise the next job's update would hide the delayed one.

    def has_arrived() -> bool:
        leaders, is_gone = pool.negotiators.running(), pool.submit.try_sh(given_up).returncode != 0
        assert is_gone or primary not in leaders
        return is_gone

    wait_until(has_arrived, RETURN, lambda: "the connection stays")
    pool.submit_steadily()
    pool.wait_for_start(seconds=PAUSE)
    pool.fill_collectors()
    wait_for_the_primary(pool)
    pool.configure(f"HAD_USE_PRIMARY = false\n{listed}")
    heal(pool)


def test_a_hung_negotiator_is_restarted_on_the_same_head_node(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "hung negotiator", longest_gap=60) as leader:
        leader.sh("pkill -STOP condor_negotiat")
        assert pool.wait_for_start(seconds=150) is leader
    heal(pool)


def test_the_negotiator_moves_when_the_leaders_collector_hangs(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "hung collector of the leader", longest_gap=150) as leader:
        leader.sh("pkill -STOP condor_collect")
        pool.wait_for_start(besides=leader, seconds=150)
        leader.sh("pkill -CONT condor_collect")
    heal(pool)


def test_the_negotiator_stays_when_a_standbys_collector_hangs(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "hung collector of a standby", longest_gap=PAUSE) as leader:
        standby, pids = pool.negotiators.standbys()[0], leader.pids_of("condor_negotiator")
        standby.sh("pkill -STOP condor_collect")
        printed = leader.sh("hadelect check pool --within 30", code=None)
    standby.sh("pkill -CONT condor_collect")
    assert "4 of 4 machines answered" in printed
    assert leader.pids_of("condor_negotiator")[0] == pids[0]
    heal(pool)


def test_the_negotiator_has_the_limits_of_condor_service(pool: CondorHadPool) -> None:
    leader = pool.negotiators.leader()
    assert (
        leader.open_files_limit("condor_negotiator")
        == leader.open_files_limit("condor_master")
        > 1024
    )


def test_check_pool_reports_a_replaced_program_until_its_restart(pool: CondorHadPool) -> None:
    leader = pool.negotiators.leader()
    leader.sh("cd /usr/sbin; cp condor_negotiator new; mv new condor_negotiator")
    assert "was replaced" in leader.sh("hadelect check pool --within 30", code=1)
    leader.sh("hadelect restart")
    leader.wait_for("hadelect check pool --within 30")


def test_a_restart_of_htcondor_on_a_standby_moves_nothing(pool: CondorHadPool) -> None:
    with assert_jobs_go_on(pool, "restart of a standby's HTCondor") as leader:
        pool.negotiators.standbys()[0].sh("systemctl restart condor")
    assert pool.negotiators.leader() is leader
    heal(pool)


def test_a_restart_of_htcondor_on_the_leader_moves_the_negotiator(pool: CondorHadPool) -> None:
    """Debian restarts HTCondor at each upgrade, which empties the collector."""
    with assert_jobs_go_on(pool, "restart of the leader's HTCondor") as leader:
        leader.sh("systemctl restart condor")
        pool.wait_for_start(besides=leader)
    heal(pool)


def test_a_handover_is_refused_until_a_restarted_collector_is_full(pool: CondorHadPool) -> None:
    leader = pool.wait_for_start()
    standby = pool.negotiators.standbys()[0]
    handover = f"hadelect handover --to {standby.full_name}"
    pool.submit.sh(f"nft -f - <<< '{NO_UPDATES % address_of(standby)}'")
    standby.sh("systemctl restart condor")
    leader.wait_for(f"hadelect status | grep '{standby.name}.* is not ready yet: .*collector'")
    assert "collector" in leader.sh(handover, code=1)
    pool.submit.sh("nft delete table inet quiet")
    pool.fill_collectors()
    leader.wait_for(f"{handover} > /root/moved 2>&1")
    assert "not ready" not in leader.sh("cat /root/moved")
    assert pool.wait_for_start(besides=leader, seconds=PAUSE) is standby
    heal(pool)


def test_a_member_keeps_its_old_build_until_it_is_restarted(
    pool: CondorHadPool, later_package: Path
) -> None:
    """Even a daemon that crashes after the package's upgrade comes back with the old build."""
    with assert_jobs_go_on(pool, "upgrade") as leader:
        standbys, pids = pool.negotiators.standbys(), leader.pids_of("condor_negotiator")
        old = leader.sh("hadelect --version").split()[1]
        for printed in manual.install(pool.managers, later_package):
            assert "this member still runs" in printed
        new = leader.sh("hadelect --version").split()[1]
        assert new != old
        crashed = standbys[0].sh("pgrep -f 'hadelect[.]daemon'").strip()
        standbys[0].sh(f"kill -9 {crashed}")
        standbys[0].wait_for(f"pgrep -f 'hadelect[.]daemon' | grep -vx {crashed}")
        wait_for_status_ok(standbys[0])
        assert new not in standbys[0].sh("hadelect status --format json")
        assert leader.pids_of("condor_negotiator")[0] == pids[0]
        for machine in standbys:
            machine.sh(manual.restart())
            wait_for_status_ok(machine)
        wait_for_status_ok(leader)  # The news of the last standby may still be on its way.
        assert old in leader.sh("hadelect status")
        leader.sh(manual.restart())
        wait_for_status_ok(leader)
        assert old not in leader.sh("hadelect status --format json")


def test_going_back_to_condor_had_keeps_the_priorities(pool: CondorHadPool) -> None:
    factor, last = mark_priorities(pool), pool.negotiators.leader()
    standbys = pool.negotiators.standbys()
    for machine in (last, *standbys):
        print(machine.sh(manual.documented("uninstall.md", "hadelect deactivate")))
    assert pool.negotiators.running() == [last]
    pool.negotiators.assert_no_overlap()  # Check now, because condor_had may cause overlaps later.
    on_all(standbys, manual.documented("uninstall.md", f"rm {CONFIG}/99-hadelect.config"))
    on_all(standbys, manual.documented("uninstall.md", "condor_reconfig"))
    pool.wait_for_start(seconds=400)
    assert pool.factor() == factor
