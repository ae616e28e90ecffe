"""Which files become the pool's state when the members' files differ."""

import os
import re
import shutil
import time
from pathlib import Path

import pytest

from hadelect.core.replication.provenance import RECENT_MS
from hadelect.core.vocabulary import TERM_STRIDE
from tests.e2e.administrator import (
    command_in,
    run_hadelect,
    wait_for_all_checks_ok,
    wait_for_degraded,
    wait_for_warning,
)
from tests.e2e.disks import Disk
from tests.e2e.host import Host, Part
from tests.e2e.lab import START_TIMEOUT
from tests.e2e.replicas import Replicas, Replicated, needs_rsync, rsync, scripts_in, write_scripts
from tests.support.processes import QUOTED_PYTHON
from tests.support.waiting import wait_until


def adopt(host: Host) -> str:
    return run_hadelect(host, "state", "adopt", "--reason", "these are the right files")


@pytest.mark.ci
@pytest.mark.both_modes
def test_a_standby_that_was_damaged_in_a_stopped_pool_leads_on_a_repaired_copy(
    keyed: Replicated, mode: str
) -> None:
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=10)
    damaged, other = pool.lab.peers(leader)
    pool.stop_all()
    (pool.state(damaged) / "scripts/3").unlink()
    (pool.state(damaged) / "scripts/4").write_text("nonsense")
    pool.start()
    pool.lab.start(damaged, other)
    if mode == "none":  # Only the last leader can tell that nobody has led since.
        pool.lab.start(leader)
    pool.lab.make_leader(damaged)
    pool.assert_lost_nothing()
    pool.wait_for_scripts(10)
    (copy,) = pool.saved(damaged)
    assert scripts_in(copy.files) == 8
    listed = [str(kept["version"]) for kept in pool.listed(damaged)["versions"]]
    assert len(set(listed)) == len(listed), "the repaired version is listed twice"
    wait_for_warning(other, damaged.name, f"state forget {copy.name}")
    pool.lab.assert_no_overlap()


def empty_scripts(state: Path, numbers: range) -> None:
    """Empty the files but keep their times, as ext4 leaves unsynced files after a power cut."""
    for number in numbers:
        script = state / "scripts" / str(number)
        before = script.stat()
        script.write_text("")
        os.utime(script, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.both_modes
def test_a_recent_version_wins_over_what_a_power_cut_left(keyed: Replicated, mode: str) -> None:
    """All machines lose power, and the leader's last scripts are empty. Nobody has to act."""
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=30)
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs()
    pool.wait_for_job_everywhere(known)
    pool.power_cut()
    empty_scripts(pool.state(leader), range(20, 30))
    pool.start_all()
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    pool.wait_for_current_copies()
    pool.assert_lost_at_most(0, known)
    pool.wait_for_scripts(30)
    saved = [(copy.host, copy.concern, scripts_in(copy.files)) for copy in pool.saved()]
    assert saved == [(leader, "leftover", 20)]
    wait_for_all_checks_ok(pool.lab.hosts)
    pool.lab.assert_no_overlap()


def test_after_a_power_cut_the_live_files_win_over_an_old_version(keyed: Replicated) -> None:
    """The replication daemon had stopped long before.

    The emptied files are filled again, and the old version is saved.
    """
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=30)
    pool.stop(leader)
    time.sleep(RECENT_MS / 1000 + 3)
    write_scripts(pool.state(leader), 40)
    before = pool.lab.newest_run()
    pool.power_cut()
    empty_scripts(pool.state(leader), range(20, 30))
    pool.start_all()
    pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout)
    pool.wait_for_current_copies()
    pool.assert_lost_nothing()
    pool.wait_for_scripts(40)
    wait_for_degraded(leader, "power cut", "state restore", "state forget")
    assert {scripts_in(copy.files) for copy in pool.alarms()} == {30}
    pool.lab.assert_no_overlap()


def without_its_disk(pool: Replicas) -> tuple[Host, Disk]:
    """Let a leader restart without its disk, and add 10 scripts to the 10 that the disk has."""
    host, disk = pool.lab[0], pool.lab.disk()
    pool.put_state_on(host, disk.path)
    pool.start_and_wait(scripts=10, leader=host)
    pool.stop_all()
    disk.unmount()
    pool.state(host).mkdir()  # The scheduler's package would have created this directory.
    pool.start_all()
    pool.wait_for_current_copies()
    pool.assert_lost_nothing()
    leader, move = pool.lab[1], ("handover", "--to", host.name, "--reason", "trial")
    pool.lab.make_leader(leader)
    wait_until(lambda: "not the same directory" in leader.cli(*move, "--dry-run").stderr)
    run_hadelect(leader, *move, "--even-if-not-ready")
    assert pool.lab.wait_for_leader() is host
    pool.wait_for_scripts(10)
    pool.submit(host, 20)
    return host, disk


def test_a_disk_that_is_mounted_again_does_not_roll_the_state_back(
    keyed: Replicated, mode: str
) -> None:
    """The directory on the disk gets the newest version, and its old files are saved."""
    pool = keyed(mode)
    host, disk = without_its_disk(pool)
    wait_for_degraded(pool.lab[1], host.name, "not the same directory", "--accept-directory")
    pool.stop_all()
    disk.mount()
    assert scripts_in(pool.state(host)) == 10
    pool.start_all()
    pool.wait_for_current_copies()
    pool.assert_lost_nothing()
    pool.wait_for_scripts(20)
    # This is an alarm, because hadelect cannot know who wrote to the disk while it was unmounted.
    (copy,) = pool.alarms()
    assert (copy.host, scripts_in(copy.files)) == (host, 10)
    run_hadelect(host, *command_in(wait_for_warning(host, copy.name), "state forget"))
    wait_for_all_checks_ok(pool.lab.hosts)
    pool.lab.assert_no_overlap()


def test_old_files_mounted_under_the_scheduler_do_not_become_the_state(keyed: Replicated) -> None:
    pool = keyed("majority")
    host, disk = without_its_disk(pool)
    before = pool.lab.newest_run()
    disk.mount()
    write_scripts(pool.state(host), 11)
    assert pool.lab.wait_for_run_after(before, START_TIMEOUT).member != host.name
    pool.kill(host)  # The daemon exits after a mount, and systemd would start it again.
    pool.start(host)
    wait_until(lambda: "the temporary replication daemon has ended" in host.log.read_text(), 60)
    pool.wait_for_current_copies()
    pool.wait_for_scripts(20)
    assert 11 in [scripts_in(copy.files) for copy in pool.alarms(host)]
    pool.lab.assert_no_overlap()


def test_accept_directory_ends_the_warning_even_after_a_restart(keyed: Replicated) -> None:
    pool = keyed("majority")
    host, _ = without_its_disk(pool)
    run_hadelect(
        host, *command_in(wait_for_warning(host, "not the same directory"), "state accept")
    )
    wait_for_all_checks_ok(pool.lab.hosts)
    pool.stop_all()
    pool.start_all()
    pool.wait_for_current_copies()
    pool.assert_lost_nothing()
    pool.wait_for_scripts(20)
    wait_for_all_checks_ok(pool.lab.hosts)


@needs_rsync
def test_a_backup_adopted_on_a_standby_of_a_stopped_pool_becomes_the_state_of_all(
    keyed: Replicated, mode: str
) -> None:
    """Each member saves the replaced state, without an alarm."""
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=10)
    standby = pool.lab.peers(leader)[1]
    with pool.scheduler_frozen() as (_, jobs):
        backup = shutil.copytree(pool.state(leader), standby.home / "backup")
    pool.submit(leader, 20)
    for host in (leader, standby):
        assert "stop the HADs" in run_hadelect(
            host, "state", "adopt", "--reason", "a backup", code=1
        )
    pool.stop_hads()
    wait_until(
        lambda: not pool.listed(standby)["leader"], START_TIMEOUT, lambda: "it still knows a leader"
    )
    rsync(backup, pool.state(standby))
    command_in(adopt(standby), "state restore")
    pool.lab.start()
    pool.wait_for_current_copies()
    assert pool.jobs_at_start() in {jobs, jobs + 1}
    pool.wait_for_scripts(10)
    saved = [(copy.host, copy.concern, scripts_in(copy.files)) for copy in pool.saved()]
    assert saved == [(host, "kept", 20) for host in pool.lab.hosts]
    wait_for_all_checks_ok(pool.lab.hosts)
    pool.lab.assert_no_overlap()


def test_files_adopted_before_the_first_start_win_without_an_alarm(
    keyed: Replicated, mode: str
) -> None:
    pool = keyed(mode)
    first, _, last = pool.lab.hosts
    write_scripts(pool.state(first), 5)
    (pool.state(first) / "notes").write_text("only here")
    write_scripts(pool.state(last), 20)
    pool.start()
    adopt(last)
    pool.lab.start()
    pool.wait_for_current_copies()
    pool.wait_for_scripts(20)
    saved = [(copy.host, copy.concern, scripts_in(copy.files)) for copy in pool.saved()]
    assert saved == [(first, "kept", 5)]
    wait_for_all_checks_ok(pool.lab.hosts)


def test_a_new_pool_with_different_files_waits_for_an_adoption(keyed: Replicated) -> None:
    pool = keyed("majority", manner="plain")
    first, second, last = pool.lab.hosts
    write_scripts(pool.state(first), 5)
    shutil.copytree(pool.state(first), pool.state(second))
    write_scripts(pool.state(last), 20)
    pool.start_all()
    wait_until(lambda: "state adopt" in first.cli("status").stdout, START_TIMEOUT, first.tail)
    assert not pool.lab.controllees()
    run_hadelect(last, "state", "adopt", "--reason", "it has the queue")
    pool.lab.wait_for_leader()
    pool.wait_for_scripts(20)


@pytest.mark.parametrize("trouble", ["is not executable", "has no interpreter"])
def test_a_leader_whose_program_never_ran_makes_way(keyed: Replicated, trouble: str) -> None:
    """That leader was cut off. Its files must not replace what the others wrote meanwhile."""
    pool = keyed("none")
    lab, (first, second, third) = pool.lab, pool.lab.hosts
    program, works = first.home / "program", f'#!/bin/sh\nexec {QUOTED_PYTHON} "$@"\n'
    program.write_text(works)
    program.chmod(0o755)
    first.configure({**lab.settings(first), **pool.settings(first), "NEGOTIATOR": program})
    pool.start_all()
    pool.wait_for_current_copies()
    lab.make_leader(second)
    pool.wait_for_current_copies()
    pool.submit(second, 5)
    if trouble == "is not executable":
        program.chmod(0o644)
    else:
        program.write_text("#!/nonexistent\n")
    lab.net.cut(first.number)
    wait_until(lambda: "is tried again here" in first.log.read_text(), START_TIMEOUT, first.tail)
    run_hadelect(second, "handover", "--to", third.name, "--reason", "a higher term")
    run_hadelect(third, "handover", "--to", second.name, "--reason", "a higher term")
    write_scripts(pool.state(second), 12)
    pool.wait_for_scripts(12, second, third)
    lab.net.mend(first.number)
    wait_until(lambda: "has not run" in first.log.read_text(), START_TIMEOUT, first.tail)
    program.write_text(works)
    program.chmod(0o755)
    pool.wait_for_current_copies()
    pool.wait_for_scripts(12)


def highest_term_led(pool: Replicas) -> int:
    logs = "".join(host.log.read_text() for host in pool.lab.hosts)
    return max(map(int, re.findall(r"LEADER \(was \w+\), term (\d+)", logs)))


@pytest.mark.both_modes
def test_copies_go_on_when_all_have_lost_their_terms(keyed: Replicated, mode, tmp_path) -> None:
    """The replication daemons remember a term in which no scheduler started, but no HAD does."""
    veto = tmp_path / "veto"
    pool = keyed(mode, HAD_PRE_START=f"/usr/bin/test ! -e {veto}", HAD_UNFIT_COOLDOWN=1)
    pool.start_all()
    leader = pool.wait_for_current_copies()
    pool.submit(leader, 5)
    veto.touch()
    leader.kill(Part.CONTROLLEE)
    # Without records, the members will elect a leader for a term just above that of their copies.
    out_of_reach = highest_term_led(pool) + 2 * TERM_STRIDE
    wait_until(lambda: highest_term_led(pool) >= out_of_reach, START_TIMEOUT, leader.tail)
    pool.stop_hads()
    veto.unlink()
    for host in pool.lab.hosts:
        (host.home / "state/election.record").unlink()
    pool.lab.start()
    write_scripts(pool.state(pool.wait_for_current_copies()), 8)
    pool.wait_for_scripts(8)
