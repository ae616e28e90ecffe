"""The two daemons of a member are stopped and restarted in every order, and no write is lost.

The scheduler has acknowledged each line in its receipts. It also saves one last line when it is
asked to stop, as slurmctld saves its jobs.
"""

import json
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hadelect.core.replication.events import UNKNOWN_MS
from hadelect.core.replication.lag_limits import is_worse_than_crash
from hadelect.had.replication_client import (
    COMPARE_SECONDS,
    RESTART_SECONDS,
    STAND_IN_SECONDS,
    STARTING,
)
from tests.e2e import lan
from tests.e2e.growing_log import FRESH, Log, assert_log_is_complete, lag
from tests.e2e.host import ROOT, STOP_TIMEOUT, Host, Part
from tests.e2e.lab import LONG_LEASE, Build, PoolSpec
from tests.support.processes import command_of, is_alive
from tests.support.waiting import wait_until

APART = 0.005  # Seconds between the two transactions of `systemctl restart A B`.


class StoppablePool:
    """Two head nodes and a witness, and what systemd does on them."""

    def __init__(self, build: Build, hosts: int = 3, witnesses: int = 1, program: str = "") -> None:
        self.lab = lab = build(PoolSpec("majority", hosts=hosts, witnesses=witnesses))
        self.heads, self.witnesses = lab.hosts[: hosts - witnesses], lab.hosts[hosts - witnesses :]
        self.log = Log(lab, self.heads, program=program)
        self.start(*lab.hosts)
        lab.switch_to_long_lease()
        self.wait_until_healthy()
        wait_until(
            lambda: all(map(has_stored_its_lag, self.heads)),
            STOP_TIMEOUT,
            lambda: "no lag is stored",
        )

    def start(self, *hosts: Host) -> None:
        for host in hosts:
            if host in self.heads and not replicates(host):
                host.start_replication()
            if not host.up:
                host.start()

    def roles(self) -> tuple[Host, Host]:
        """Return the leader, and the first standby."""
        leader = self.lab.wait_for_leader()
        return leader, next(head for head in self.heads if head is not leader)

    def wait_until_healthy(self) -> None:
        """Wait until the copies are fresh and `status` is OK."""
        leader = self.lab.wait_for_leader()

        def fresh() -> bool:
            return all(self.log.of(head).exists() and lag(head) < FRESH for head in self.heads)

        def healthy() -> bool:
            return fresh() and leader.cli("status").returncode == 0

        wait_until(healthy, self.lab.spec.settle_timeout, lambda: leader.cli("status").stdout)

    def start_all_and_assert_no_loss(self) -> None:
        """Assert that the log has every line once, and that the pool is healthy again."""
        self.start(*self.lab.hosts)
        self.wait_until_healthy()
        assert not self.log.lost()
        assert_log_is_complete(self.log, self.lab.wait_for_leader())
        self.lab.assert_no_overlap()
        wait_until(
            lambda: not any(map(stand_ins, self.heads)), STOP_TIMEOUT, lambda: "a stand-in stays"
        )
        self.wait_until_healthy()
        assert all(map(replicates, self.heads))

    def hold_the_last_copy(self, leader: Host, standby: Host) -> None:
        """Stop the leader's HAD, and block its last copy by freezing the standby's daemon."""
        assert standby.replication is not None
        standby.replication.send_signal(signal.SIGSTOP)
        leader.signal(signal.SIGTERM, Part.SUPERVISOR)
        wait_until(
            lambda: not leader.controllees(), STOP_TIMEOUT, lambda: "the scheduler does not stop"
        )


def has_stored_its_lag(host: Host) -> bool:
    """A daemon that restarts before it has stored its lag reports an unknown lag afterwards."""
    note = host.home / "state/replication.note"
    return note.exists() and json.loads(note.read_text())["age_ms"] < UNKNOWN_MS


def replicates(host: Host) -> bool:
    return host.replication is not None and host.replication.poll() is None


def stand_ins(host: Host) -> list[int]:
    """Return the pids of the replication daemons that the host's HAD has started."""
    wanted = {"hadelect.replication", "--member"}
    return [pid for pid in lan.pids_in(host.namespace) if wanted <= set(command_of(pid))]


def stop(host: Host, *units: str) -> None:
    """Signal the daemons in order, and then wait for all of them, as `systemctl stop` does."""
    services = [service for unit in units if (service := getattr(host, unit)) is not None]
    for service in services:
        service.terminate()
        time.sleep(APART)
    for service in services:
        assert service.wait(2 * STOP_TIMEOUT) == 0, host.tail()


def wait_for_end(host: Host) -> None:
    assert host.had is not None
    assert host.had.wait(2 * STOP_TIMEOUT) == 0, host.tail()


def test_nothing_is_lost_if_replication_is_stopped_long_before_had(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    stop(leader, "replication")
    wait_until(
        lambda: lag(standby) > FRESH, STOP_TIMEOUT, lambda: "the standby does not fall behind"
    )
    assert not stand_ins(leader)
    stop(leader, "had")
    assert not stand_ins(leader)
    assert site.lab.wait_for_leader() is standby
    site.start_all_and_assert_no_loss()


@pytest.mark.parametrize("units", [("replication", "had"), ("had", "replication")], ids=" ".join)
@pytest.mark.parametrize("witnesses", [1, 0], ids=["two heads", "three heads"])
def test_nothing_is_lost_if_both_daemons_are_stopped_with_one_command(
    build: Build, units: tuple[str, str], witnesses: int
) -> None:
    """The old leader stays away until another member leads, as in a reboot."""
    site = StoppablePool(build, witnesses=witnesses)
    leader, _ = site.roles()
    stop(leader, *units)
    leader.power_off()
    leader.new_boot()
    assert site.lab.wait_for_leader() is not leader
    site.start_all_and_assert_no_loss()


@pytest.mark.parametrize("units", [("replication", "had"), ("had", "replication")], ids=" ".join)
def test_nothing_is_lost_if_both_daemons_restart_on_all_head_nodes_at_once(
    build: Build, units: tuple[str, str]
) -> None:
    site = StoppablePool(build)

    def restart(host: Host) -> None:
        stop(host, *units)
        site.start(host)

    with ThreadPoolExecutor() as threads:
        list(threads.map(restart, site.heads))
    site.start_all_and_assert_no_loss()


def test_a_replication_daemon_finishes_the_last_copy_before_it_stops(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    site.hold_the_last_copy(leader, standby)
    assert leader.replication is not None
    assert standby.replication is not None
    leader.replication.terminate()
    wait_until(
        lambda: "as soon as the last changes are copied" in leader.log.read_text(),
        STOP_TIMEOUT,
        leader.tail,
    )
    standby.replication.send_signal(signal.SIGCONT)
    assert leader.replication.wait(STOP_TIMEOUT) == 0
    wait_for_end(leader)
    assert site.lab.wait_for_leader() is standby
    site.start_all_and_assert_no_loss()


@pytest.mark.parametrize("then", ["stays away", "is started again"])
def test_a_stand_in_finishes_the_last_copy_of_a_killed_replication_daemon(
    build: Build, then: str
) -> None:
    """The stand-in is HAD's temporary replication daemon. A restarted daemon waits for it."""
    site = StoppablePool(build)
    leader, standby = site.roles()
    site.hold_the_last_copy(leader, standby)
    assert leader.replication is not None
    assert standby.replication is not None
    leader.replication.kill()
    leader.replication.wait(STOP_TIMEOUT)
    wait_until(lambda: stand_ins(leader), STOP_TIMEOUT, lambda: "no stand-in is started")
    if then == "is started again":
        leader.start_replication()
    standby.replication.send_signal(signal.SIGCONT)
    wait_for_end(leader)
    assert site.lab.wait_for_leader() is standby
    assert replicates(leader) == (then == "is started again")
    site.start_all_and_assert_no_loss()


def test_nothing_is_lost_if_the_successors_daemon_restarts_during_the_last_copy(
    build: Build,
) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    site.hold_the_last_copy(leader, standby)
    time.sleep(4)  # After replication's SILENT_MS, the frozen daemon counts as silent.
    assert standby.replication is not None
    standby.replication.kill()
    standby.replication.wait(STOP_TIMEOUT)
    # The leader waits only for the rest of RESTART_MS, so give the daemon a real-time priority.
    standby.start_replication("chrt", "--rr", "1")
    wait_for_end(leader)
    leader.power_off()
    assert site.lab.wait_for_leader() is standby
    site.start_all_and_assert_no_loss()


def leave_without_the_last_copy(site: StoppablePool) -> tuple[Host, Host]:
    """Switch the leader off while the standby's replication daemon is down, and return both."""
    leader, standby = site.roles()
    stop(standby, "replication")
    stop(leader, "had")
    leader.power_off()
    leader.new_boot()
    standby.start_replication()
    return leader, standby


def wait_until_it_awaits(host: Host, last: Host) -> None:
    def status() -> str:
        return " ".join(host.cli("status").stdout.split())

    wait_until(lambda: f"{last.name} led last" in status(), STOP_TIMEOUT, status)
    assert "--accept-loss" in status()
    assert not host.controllees()


def test_a_successor_waits_for_the_last_writes(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = leave_without_the_last_copy(site)
    wait_until_it_awaits(standby, leader)
    site.start_all_and_assert_no_loss()


def test_a_successor_starts_without_the_last_writes_after_consent(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = leave_without_the_last_copy(site)
    wait_until_it_awaits(standby, leader)
    done = standby.cli("state", "accept", "--accept-loss", "--reason", "its disk is scrap")
    assert done.returncode == 0, done.stdout + done.stderr
    assert site.lab.wait_for_leader() is standby


def test_a_typo_in_the_file_does_not_prevent_the_last_copy(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    correct = leader.config.read_text()
    leader.config.write_text(f"{correct}REPLICATION_INTERVAL = soon\n")
    stop(leader, "replication", "had")
    assert site.lab.wait_for_leader() is standby
    leader.config.write_text(correct)
    site.start_all_and_assert_no_loss()


@pytest.mark.parametrize("then", ["it returns", "it returns after a crash", "it is given up"])
def test_a_negotiator_starts_without_the_last_writes_and_says_so(build: Build, then: str) -> None:
    site = StoppablePool(build, program="condor_negotiator")
    leader, standby = leave_without_the_last_copy(site)
    warning = f"{leader.name} could not hand over its last writes"

    def status() -> str:
        return standby.cli("status").stdout

    # The successor waits 30 s for the old leader.
    wait_until(lambda: warning in status(), 30 + STOP_TIMEOUT, status)
    assert standby.cli("status").returncode == 1
    if then == "it returns after a crash":
        standby.replication.kill()
        standby.replication.wait(STOP_TIMEOUT)
        written = len(site.log.receipts())
        wait_until(lambda: len(site.log.receipts()) > written, STOP_TIMEOUT, status)
        standby.power_off()
        site.start(standby)
        assert site.lab.wait_for_leader() is standby
    if then != "it is given up":
        site.start(leader)
        wait_until(
            lambda: "a planned move did not copy the last writes" in status(), STOP_TIMEOUT, status
        )
    else:
        done = standby.cli("state", "accept", "--accept-loss", "--reason", "its disk is scrap")
        assert done.returncode == 0, done.stdout + done.stderr
    wait_until(lambda: warning not in status(), STOP_TIMEOUT, status)


def test_the_stand_in_dies_with_had(build: Build) -> None:
    """The stand-in is frozen after it has connected, so it cannot end by itself."""
    site = StoppablePool(build)
    leader, standby = site.roles()
    stop(leader, "replication")
    connections = leader.log.read_text().count("the HAD of this member is connected")
    site.hold_the_last_copy(leader, standby)
    wait_until(
        lambda: leader.log.read_text().count("the HAD of this member is connected") > connections,
        STOP_TIMEOUT,
        leader.tail,
    )
    (pid,) = stand_ins(leader)
    os.kill(pid, signal.SIGSTOP)
    leader.kill(Part.DAEMON)
    wait_until(lambda: not is_alive(pid), STOP_TIMEOUT, leader.processes)


@pytest.mark.parametrize("command", ["handover", "drain"])
def test_a_move_without_the_leaders_replication_daemon_needs_force_and_loses_nothing(
    build: Build, command: str
) -> None:
    """A stand-in makes the last copy, and ends by itself."""
    site = StoppablePool(build)
    leader, standby = site.roles()
    stop(leader, "replication")
    words = (command, *([leader.name] if command == "drain" else []), "--reason", "trial")
    assert leader.cli(*words, within=90).returncode == 1
    assert not stand_ins(leader)
    forced = leader.cli(*words, "--force", within=90)
    assert forced.returncode == 0, forced.stdout + forced.stderr

    def has_ended() -> bool:
        assert standby.cli("status").returncode != 0, "the stand-in is taken for a real daemon"
        return bool(standby.controllees()) and not stand_ins(leader)

    wait_until(has_ended, STOP_TIMEOUT, leader.processes)
    leader.cli("undrain", leader.name)
    site.start_all_and_assert_no_loss()


def test_a_restart_of_replication_alone_moves_nothing(build: Build) -> None:
    site = StoppablePool(build)
    leader, _ = site.roles()
    before = site.lab.newest_run()
    stop(leader, "replication")
    site.start_all_and_assert_no_loss()
    assert site.lab.newest_run().pid == before.pid
    assert "temporary" not in leader.log.read_text()


@pytest.mark.parametrize("order", ["leader first", "leader last", "all at once"])
def test_a_stop_of_the_whole_pool_lets_the_scheduler_save_and_loses_nothing(
    build: Build, order: str
) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    hosts, saves = [leader, standby, *site.witnesses], site.log.saves()
    with ThreadPoolExecutor(len(hosts) if order == "all at once" else 1) as threads:
        in_order = hosts[::-1] if order == "leader last" else hosts
        list(threads.map(lambda host: stop(host, "replication", "had"), in_order))
    assert site.log.saves() > saves
    site.start_all_and_assert_no_loss()


def test_a_leader_that_is_left_alone_lets_its_scheduler_save(build: Build) -> None:
    """The other members are stopped, and the save takes longer than the lease."""
    site = StoppablePool(build)
    leader, standby = site.roles()
    saves, (witness,) = site.log.saves(), site.witnesses
    site.log.slow_save.touch()
    stop(standby, "replication", "had")
    witness.signal(signal.SIGTERM, Part.SUPERVISOR)
    time.sleep(LONG_LEASE + 1)
    assert witness.up
    site.log.slow_save.unlink()
    wait_for_end(witness)
    wait_until(
        lambda: not leader.controllees(), STOP_TIMEOUT, lambda: "the scheduler does not stop"
    )
    assert site.log.saves() == saves + 1
    stop(leader, "replication", "had")
    site.start_all_and_assert_no_loss()


@pytest.mark.parametrize("program", ["", "condor_negotiator"], ids=["a queue", "the negotiator"])
def test_nothing_is_lost_if_the_last_leader_boots_last(build: Build, program: str) -> None:
    site = StoppablePool(build, program=program)
    leader, standby = site.roles()
    for host in (standby, leader, *site.witnesses):
        stop(host, "had", "replication")
    site.start(standby, *site.witnesses)
    if program:
        wait_until(lambda: (standby.status() or {}).get("leader"), STOP_TIMEOUT, standby.tail)
        time.sleep(8)  # The last leader's boot takes this much longer.
    else:
        wait_until_it_awaits(standby, leader)
    site.start_all_and_assert_no_loss()


def test_a_new_pool_takes_the_state_of_a_head_node_that_comes_late(build: Build) -> None:
    """That head node hears of the election from the witness, before it reaches the leader."""
    lab = build(PoolSpec("majority", witnesses=1))
    empty, late, witness = lab.hosts
    log = Log(lab, (empty, late))
    log.of(late).write_text("103 0.0 JobStatus 1000000\n")
    empty.start_replication()
    lab.start(empty, witness)
    wait_until(lambda: "the pool is new" in empty.tail(), lab.spec.settle_timeout, empty.tail)
    late.net.part(empty.number, late.number)
    late.start_replication()
    late.start()
    for line in ("its copy of the state has no problem", f"{witness.name} is connected"):
        wait_until(lambda line=line: line in late.log.read_text(), STOP_TIMEOUT, late.tail)
    late.net.join(empty.number, late.number)
    assert lab.wait_for_leader() is late
    assert log.numbers(late)[0] == 1_000_000


# --- A replication daemon that needs long to start ---

ADVICE = "or look at its log"


def slow_down(host: Host, step: str) -> Path:
    """Make a step of the next replication daemon last until the returned file is deleted."""
    path = f"{ROOT}:{Path(__file__).with_name('slow_state')}"
    host.environment |= {"PYTHONPATH": path, "SLOW_STEPS": str(host.home)}
    (host.home / step).touch()
    return host.home / step


def restart_slowly(host: Host, step: str) -> Path:
    stop(host, "replication")
    hold = slow_down(host, step)
    host.start_replication()
    wait_until(lambda: STARTING.text in host.cli("status").stdout, STOP_TIMEOUT, host.tail)
    return hold


@pytest.mark.parametrize("step", ["open", "watch"])
def test_nobody_is_told_to_restart_a_daemon_that_starts(build: Build, step: str) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    hold = restart_slowly(standby, step)
    with ThreadPoolExecutor() as threads:
        listing = threads.submit(standby.cli, "state", "list", within=10 * STOP_TIMEOUT)
        standby.replication.send_signal(signal.SIGHUP)
        time.sleep(RESTART_SECONDS)
        answers = [
            leader.cli("status"),
            leader.cli("handover", "--to", standby.name),
            standby.cli("explain"),
        ]
        hold.unlink()
    for answer in answers:
        assert STARTING.text in " ".join((answer.stdout + answer.stderr).split())
    assert "replication_cut" not in answers[0].stdout
    assert "holds version" in listing.result().stdout
    assert "still starting" in listing.result().stderr
    site.start_all_and_assert_no_loss()
    assert "SIGHUP" in standby.log.read_text()
    assert ADVICE not in standby.log.read_text()


def test_a_daemon_that_dies_during_its_start_is_reported(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    restart_slowly(standby, "open")
    standby.replication.kill()
    wait_until(
        lambda: ADVICE in leader.cli("status").stdout, RESTART_SECONDS + STOP_TIMEOUT, standby.tail
    )


@pytest.mark.parametrize("step", ["open", "watch"])
def test_a_leader_that_stops_serves_until_its_daemon_has_started(build: Build, step: str) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    hold = restart_slowly(leader, step)
    leader.signal(signal.SIGTERM, Part.SUPERVISOR)
    time.sleep(COMPARE_SECONDS + STAND_IN_SECONDS + 3)
    assert leader.controllees()
    hold.unlink()
    wait_for_end(leader)
    assert site.lab.wait_for_leader() is standby
    site.start_all_and_assert_no_loss()


def test_a_leader_that_stops_serves_until_its_daemon_has_taken_a_version(build: Build) -> None:
    """Only the time after the scheduler's exit is limited by REPLICATION_FLUSH_TIMEOUT."""
    site = StoppablePool(build)
    leader, standby = site.roles()
    hold = restart_slowly(leader, "watch")
    slow = slow_down(leader, "snapshot")
    leader.signal(signal.SIGTERM, Part.SUPERVISOR)
    hold.unlink()
    time.sleep(COMPARE_SECONDS + 3)
    assert leader.controllees(), leader.tail()
    slow.unlink()
    wait_for_end(leader)
    assert site.lab.wait_for_leader() is standby
    site.start_all_and_assert_no_loss()


def test_a_standby_that_is_far_behind_gives_way_to_the_restarted_leader(build: Build) -> None:
    site = StoppablePool(build)
    leader, standby = site.roles()
    stop(standby, "replication")
    hold = slow_down(standby, "install")
    standby.start_replication()
    wait_until(lambda: is_worse_than_crash(lag(standby) * 1000), STOP_TIMEOUT, standby.tail)
    before = site.lab.newest_run()
    leader.kill(Part.DAEMON)
    assert site.lab.wait_for_run_after(before, STOP_TIMEOUT).member == leader.name
    hold.unlink()
    site.start_all_and_assert_no_loss()
