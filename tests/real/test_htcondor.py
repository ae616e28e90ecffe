"""HTCondor under systemd, judged by matches and users' priorities."""

import contextlib
import itertools
import math
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.condor_had_pool import CONFIG, NAMES, Pool
from tests.real.machines import Machine, Site, on_all
from tests.real.manual import all_ok
from tests.waiting import wait_until

FACTORS = itertools.count(2001)
LEASE = 3
LATE = 8  # Seconds without a match: a cycle has matched nothing. The negotiator's log is shown.
STALL = 15  # Seconds without a match. A wait for a dead collector takes 20 or more.


def typed(command: str) -> str:
    return manual.typed("htcondor.md", command)


@pytest.fixture(scope="module")
def pool(root, package, tmp_path_factory, quiet) -> Iterator[Pool]:
    site = Site(tmp_path_factory.mktemp("htcondor"), root, NAMES)
    pool = Pool(site)
    with quiet.busy(), site.running(), pool.running():
        manual.install(pool.managers, package)
        pool.fill_collectors()
        pool.next_match(seconds=300)
        yield pool


def mark_priorities(pool: Pool) -> int:
    factor = next(FACTORS)
    pool.set_factor(factor)
    return factor


@contextlib.contextmanager
def story(
    pool: Pool, name: str, *, replaced_within: float = math.inf, longest_gap: float = STALL
) -> Iterator[Machine]:
    """From a healthy pool to a healthy pool with the same priorities. Gives the leader."""
    factor, leader = mark_priorities(pool), pool.next_match()
    for machine in pool.managers:  # A power cut may lose a change that is still on its way.
        machine.wait_for(f"grep 'PriorityFactor {factor}[.]' /var/spool/condor/Accountantnew.log")
    pool.next_match()
    first, waited, began = len(pool.matches) - 1, pool.startd_waited(), time.monotonic()
    yield leader
    for _ in range(5):
        pool.next_match()
    if waited := pool.startd_waited() - waited:
        print(f"{name}: the startd has waited {waited} s for a dead collector")
    if elsewhere := [at for at, where in pool.matches[first:] if where is not leader]:
        print(f"{name}: {elsewhere[0] - began:.1f} s until another negotiator's match")
        assert elsewhere[0] - began <= replaced_within + waited
    gap = max(b - a for (a, _), (b, _) in itertools.pairwise(pool.matches[first:]))
    print(f"{name}: at most {gap:.1f} s between matches")
    if gap > LATE:
        print(pool.negotiators.leader().sh("tail -n 200 /var/log/condor/NegotiatorLog"))
    assert gap <= longest_gap + waited
    assert pool.factor() == factor
    pool.negotiators.never_two()


def end_cooldown(pool: Pool, old_leader: Machine) -> None:
    """It has handed over because of its collector. Once that is full, `status` advises a retry."""
    pool.fill_collectors()
    advice = "hadelect status | grep -o 'hadelect retry [^`]*'"
    old_leader.wait_for(advice)
    old_leader.sh(old_leader.sh(advice))


def heal(pool: Pool) -> None:
    for machine in pool.managers:
        machine.mend() if machine.init else machine.boot()
    pool.fill_collectors()
    all_ok(pool.managers[0])


def test_moving_a_living_pool_to_hadelect(pool: Pool) -> None:
    """Only the last negotiator's machine has the newest priorities, and it is not the first."""
    pool.managers[0].sh("condor_off -subsystem had; condor_off -subsystem negotiator")
    pool.next_match(besides=pool.managers[0], seconds=300)
    settled = [[one] for one in pool.managers[1:]]  # The old negotiator may still be ending.
    wait_until(
        lambda: pool.negotiators.running() in settled, 120, lambda: "several negotiators run"
    )
    last = pool.negotiators.leader()
    factor, others = mark_priorities(pool), [one for one in pool.managers if one is not last]
    first, *rest = pool.managers
    command = typed("hadelect init --scheduler htcondor")
    manual.init(first, {one.full_name: one for one in rest}, command)
    on_all(others, typed("hadelect activate"))
    assert pool.negotiators.running() == [last]
    pool.negotiators.overlaps.clear()  # condor_had has run three at once after its start.
    began = time.monotonic()
    print(last.sh(typed("hadelect activate --here")))
    pool.next_match()
    print(f"the move: {time.monotonic() - began:.1f} s from the cut-over's start to a match")
    assert pool.factor() == factor
    all_ok(pool.managers[0])
    pool.negotiators.never_two()


def test_a_state_file_that_is_not_htcondors_is_refused(pool: Pool) -> None:
    printed = pool.managers[0].sh("hadelect check config --set STATE_FILE=/var/lib/other", code=2)
    assert "/var/spool/condor/Accountantnew.log" in printed


def test_the_drill(pool: Pool) -> None:
    with story(pool, "drill") as leader:
        print(leader.sh("hadelect drill --yes"))
        assert pool.next_match() is leader


def test_handover(pool: Pool) -> None:
    with story(pool, "handover") as leader:
        leader.sh("hadelect handover --reason trial")
        pool.next_match(besides=leader)


def test_the_accountants_log_is_replaced_under_the_negotiator(pool: Pool) -> None:
    """A priority that was set afterwards comes back with the saved copy."""
    leader = pool.next_match()
    leader.sh("sed -i s/nothing/nothing/ $(condor_config_val SPOOL)/Accountantnew.log")
    factor = mark_priorities(pool)
    print(leader.wait_for("hadelect status | grep 'was replaced while NEGOTIATOR had it open'"))
    assert "--force" in leader.tried("hadelect handover 2>&1").stdout
    for machine in sorted(pool.managers, key=lambda machine: machine is leader):
        machine.sh("systemctl stop hadelect-had")
    name = leader.sh("cd /var/lib/hadelect/replication/aside; echo *-written").strip()
    leader.sh(f"hadelect state restore {name} --reason sed && hadelect state forget {name}")
    on_all(pool.managers, "systemctl start hadelect-had")
    pool.next_match()
    assert pool.factor() == factor
    heal(pool)


def test_the_leader_loses_power(pool: Pool) -> None:
    with story(pool, "power off", replaced_within=LEASE + 2) as leader:
        leader.power_off()
        successor = pool.next_match(besides=leader, seconds=120)
    assert "3 of 4 machines answered" in successor.sh("hadelect check pool --within 30", code=None)
    heal(pool)


def test_the_leader_is_cut_off(pool: Pool) -> None:
    with story(pool, "cut", replaced_within=LEASE + 2) as leader:
        leader.cut()
        pool.next_match(besides=leader, seconds=120)
    heal(pool)


def test_the_leader_reboots(pool: Pool) -> None:
    """At that boot the mount with the negotiator's program fails once."""
    late = "/etc/hadelect/config.d/late.conf"
    with story(pool, "reboot") as leader:
        leader.sh("echo 'none /mnt nosuchfs _netdev 0 0' >> /etc/fstab")
        leader.sh("systemctl enable remote-fs.target")
        leader.write(late, "NEGOTIATOR = /mnt/condor_negotiator\n")
        leader.reboot()
        pool.next_match(besides=leader)
    leader.sh("systemctl is-failed mnt.mount; mount --bind /usr/sbin /mnt")
    leader.wait_for("systemctl is-active hadelect-had && systemctl is-active hadelect-replication")
    leader.sh(f"rm {late}; sync; hadelect reload")
    assert "4 of 4 machines answered" in leader.sh("hadelect check pool --within 30", code=None)
    heal(pool)


def test_the_primary_returns(pool: Pool) -> None:
    """It takes its place back, but only when its collector is full."""
    primary = pool.managers[0]
    pool.configure("HAD_USE_PRIMARY = true")
    wait_until(lambda: pool.next_match() is primary, 120, lambda: "the primary does not lead")
    with story(pool, "returning primary", replaced_within=LEASE + 2):
        primary.power_off()
        pool.next_match(besides=primary)
        primary.boot()
        primary.wait_for("hadelect status | grep 'the collector on cm1'")
        assert pool.next_match() is not primary
        pool.fill_collectors()
        wait_until(lambda: pool.next_match() is primary, 120, lambda: "the primary does not lead")
    primary.sh(manual.typed("htcondor.md", "hadelect drain cm1"))
    pool.next_match(besides=primary)
    primary.sh(manual.typed("htcondor.md", "hadelect undrain cm1"))
    wait_until(lambda: pool.next_match() is primary, 120, lambda: "the primary does not lead")
    pool.configure("HAD_USE_PRIMARY = false")
    heal(pool)


def test_the_negotiator_hangs(pool: Pool) -> None:
    with story(pool, "hung negotiator", longest_gap=60) as leader:
        leader.sh("pkill -STOP condor_negotiat")
        assert pool.next_match(seconds=150) is leader
    heal(pool)


def test_the_leaders_collector_hangs(pool: Pool) -> None:
    with story(pool, "hung collector of the leader", longest_gap=150) as leader:
        leader.sh("pkill -STOP condor_collect")
        pool.next_match(besides=leader, seconds=150)
        leader.sh("pkill -CONT condor_collect")
    end_cooldown(pool, leader)
    heal(pool)


def test_a_standbys_collector_hangs(pool: Pool) -> None:
    """The negotiator stays, and `check pool` blames no other machine."""
    with story(pool, "hung collector of a standby") as leader:
        standby, pids = pool.negotiators.standbys()[0], leader.pids_of("condor_negotiator")
        standby.sh("pkill -STOP condor_collect")
        printed = leader.sh("hadelect check pool --within 30", code=None)
    standby.sh("pkill -CONT condor_collect")
    assert "4 of 4 machines answered" in printed
    assert leader.pids_of("condor_negotiator")[0] == pids[0]
    heal(pool)


def test_the_negotiator_has_the_limits_of_condor_service(pool: Pool) -> None:
    leader = pool.negotiators.leader()
    assert leader.open_files("condor_negotiator") == leader.open_files("condor_master") > 1024


def test_a_replaced_negotiator_is_named(pool: Pool) -> None:
    leader = pool.negotiators.leader()
    leader.sh("cd /usr/sbin; cp condor_negotiator new; mv new condor_negotiator")
    assert "was replaced" in leader.sh("hadelect check pool --within 30", code=1)
    leader.sh("hadelect restart")
    leader.wait_for("hadelect check pool --within 30")


def test_htcondor_is_restarted_on_a_standby(pool: Pool) -> None:
    with story(pool, "restart of a standby's HTCondor") as leader:
        pool.negotiators.standbys()[0].sh("systemctl restart condor")
    assert pool.negotiators.leader() is leader
    heal(pool)


def test_htcondor_is_restarted_on_the_leader(pool: Pool) -> None:
    """Debian does that at each upgrade of HTCondor. Its collector is empty then."""
    with story(pool, "restart of the leader's HTCondor") as leader:
        leader.sh("systemctl restart condor")
        pool.next_match(besides=leader)
    end_cooldown(pool, leader)
    heal(pool)


def test_an_upgrade_of_the_package(pool: Pool, later_package: Path) -> None:
    """It touches no member. A daemon that crashes afterwards starts again from its own build."""
    with story(pool, "upgrade") as leader:
        standbys, pids = pool.negotiators.standbys(), leader.pids_of("condor_negotiator")
        old = leader.sh("hadelect --version").split()[1]
        for printed in manual.install(pool.managers, later_package):
            assert "this member still runs" in printed
        new = leader.sh("hadelect --version").split()[1]
        assert new != old
        crashed = standbys[0].sh("pgrep -f 'hadelect[.]daemon'").strip()
        standbys[0].sh(f"kill -9 {crashed}")
        standbys[0].wait_for(f"pgrep -f 'hadelect[.]daemon' | grep -vx {crashed}")
        all_ok(standbys[0])
        assert new not in standbys[0].sh("hadelect status --format json")
        assert leader.pids_of("condor_negotiator")[0] == pids[0]
        for machine in standbys:
            machine.sh(manual.restart())
            all_ok(machine)
        assert old in leader.sh("hadelect status")
        leader.sh(manual.restart())
        all_ok(leader)
        assert old not in leader.sh("hadelect status --format json")


def test_back_to_condor_had(pool: Pool) -> None:
    factor, last = mark_priorities(pool), pool.negotiators.leader()
    standbys = pool.negotiators.standbys()
    for machine in (last, *standbys):
        print(machine.sh(typed("hadelect deactivate")))
    assert pool.negotiators.running() == [last]
    pool.negotiators.never_two()  # From here on, condor_had decides.
    on_all(standbys, f"rm {typed(f'{CONFIG}/99-hadelect.config')}")
    on_all(standbys, typed("condor_reconfig"))
    pool.next_match(seconds=400)
    assert pool.factor() == factor
