"""Before an accident or an edit replaces the state, a copy is saved that can be restored."""

import contextlib
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.administrator import (
    RESTORE_AND_FORGET,
    command_in,
    forget_alarms,
    run_hadelect,
    wait_for_alarm,
    wait_for_all_checks_ok,
    wait_for_degraded,
)
from tests.e2e.host import Host, Part
from tests.e2e.lab import START_TIMEOUT
from tests.e2e.replicas import Replicas, Replicated, delete_content, needs_rsync, rsync, scripts_in
from tests.e2e.shared_steps import end_scheduler
from tests.support.waiting import wait_until

LEFTOVERS = 3  # How many leftover copies a member keeps.


def test_rm_rf_under_a_running_scheduler_is_undone(keyed: Replicated, mode: str) -> None:
    """The deletion reaches all members, and each saves the previous state.

    The printed commands restore that state, undo the restore, and end the alarm.
    """
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=40)
    standby, known = pool.lab.peers(leader)[0], pool.wait_for_more_jobs()
    pool.wait_for_job_everywhere(known)
    delete_content(pool.state(leader))
    alarms = {host: wait_for_alarm(host) for host in pool.lab.hosts}
    wait_for_degraded(standby, *RESTORE_AND_FORGET)
    pool.stop_hads()
    answer = run_hadelect(standby, *command_in(alarms[standby], "state restore"))
    pool.wait_for_scripts(40, standby)
    answer = run_hadelect(standby, *command_in(answer, "state restore"))
    pool.wait_for_scripts(0, standby)
    run_hadelect(standby, *command_in(answer, "state restore"))
    pool.lab.start()
    pool.wait_for_current_copies()
    pool.assert_lost_at_most(0, known)
    pool.wait_for_scripts(40)
    forget_alarms(pool.lab.hosts)
    wait_for_all_checks_ok(pool.lab.hosts)
    pool.lab.assert_no_overlap()


@pytest.mark.parametrize("before", ["nothing", "a purge"])
def test_the_last_state_before_rm_rf_is_saved(keyed: Replicated, mode: str, before: str) -> None:
    """The state is saved even with REPLICATION_KEEP = 1, or if an older version had more files."""
    pool = keyed(mode, REPLICATION_KEEP=1)
    leader, scripts = pool.start_and_wait(scripts=60), 60
    if before == "a purge":
        scripts = 40
        for number in range(scripts, 60):
            (pool.state(leader) / "scripts" / str(number)).unlink()
        pool.wait_for_scripts(scripts)
    with pool.scheduler_frozen():
        delete_content(pool.state(leader))
    pool.wait_for_scripts(0)
    for host in pool.lab.hosts:
        wait_for_alarm(host)
        assert scripts in [scripts_in(copy.files) for copy in pool.alarms(host)]


def test_an_edit_in_a_pause_is_taken_and_can_be_undone(keyed: Replicated, mode: str) -> None:
    """The next scheduler starts on the edited files. Each member saves the old files once."""
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=10)
    run_hadelect(leader, "pause", "--reason", "two jobs crash the scheduler")
    end_scheduler(leader)
    pool.wait_for_job_everywhere(pool.jobs(leader))
    # Until the daemon has read the files again, an edit counts as the scheduler's last write.
    provenance = leader.home / "state/replication/provenance.json"
    wait_until(lambda: '"phase":"ended"' in provenance.read_text(), START_TIMEOUT, leader.tail)
    for left in (9, 8):
        (pool.state(leader) / "scripts" / str(left)).unlink()
        pool.wait_for_scripts(left)
    before = pool.lab.newest_run()
    run_hadelect(leader, "resume")
    pool.lab.wait_for_run_after(before)
    pool.wait_for_current_copies()
    pool.assert_lost_nothing()
    pool.wait_for_scripts(8)
    for host in pool.lab.hosts:
        wait_for_degraded(host, host.name, *RESTORE_AND_FORGET)
    assert [scripts_in(copy.files) for copy in pool.saved()] == [10, 10, 10]

    run_hadelect(leader, "pause", "--reason", "they were the wrong two")
    end_scheduler(leader)
    run_hadelect(leader, *command_in(wait_for_alarm(leader), "state restore"))
    before = pool.lab.newest_run()
    run_hadelect(leader, "resume")
    pool.lab.wait_for_run_after(before)
    pool.wait_for_scripts(10)
    wait_for_all_checks_ok(pool.lab.hosts)
    assert [scripts_in(copy.files) for copy in pool.saved()].count(10) == 3
    pool.lab.assert_no_overlap()


def test_an_edit_of_a_state_that_was_fetched_again_is_saved(keyed: Replicated, mode: str) -> None:
    """The last leader loses its live files and its second copy, and fetches the state again."""
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=10)
    pool.stop_hads()
    pool.stop(leader)
    state = pool.state(leader)
    for directory in (state, state.with_name(f".{state.name}.hadelect")):
        shutil.rmtree(directory)
    pool.start(leader)
    pool.wait_for_scripts(10)
    (state / "scripts" / "9").unlink()
    pool.wait_for_scripts(9)
    pool.lab.start()
    for host in pool.lab.peers(leader):
        wait_for_alarm(host)
        assert [scripts_in(copy.files) for copy in pool.alarms(host)] == [10]
    pool.lab.assert_no_overlap()


def test_an_edit_under_a_frozen_standby_is_saved(keyed: Replicated, mode: str) -> None:
    """Most of the standby's files are deleted, and one is added. The pool's state is unchanged."""
    pool = keyed(mode)
    standby = pool.lab.peers(pool.start_and_wait(scripts=10))[0]
    with pool.frozen(standby):
        delete_content(pool.state(standby) / "scripts")
        (pool.state(standby) / "notes").write_text("only here")
        pool.wait_for_more_jobs()
    wait_for_alarm(standby)
    pool.wait_for_scripts(10)
    assert any((copy.files / "notes").exists() for copy in pool.alarms(standby))
    pool.lab.assert_no_overlap()


def backed_up(pool: Replicas) -> tuple[Host, Path]:
    """Return a leader with 20 scripts, and a backup from the time when it had 10."""
    leader = pool.start_and_wait(scripts=10)
    with pool.scheduler_frozen():
        backup = shutil.copytree(pool.state(leader), leader.home / "backup")
    pool.submit(leader, 20)
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs(7))
    return leader, backup


def assert_restore_undoes_the_rollback(pool: Replicas, standby: Host, known: int) -> None:
    """All members have saved the 20 scripts, and the printed command brings them back."""
    pool.wait_for_scripts(10)
    alarms = {host: wait_for_alarm(host) for host in pool.lab.hosts}
    wait_for_degraded(standby, *RESTORE_AND_FORGET)
    pool.stop_hads()
    run_hadelect(standby, *command_in(alarms[standby], "state restore"))
    pool.lab.start()
    pool.wait_for_current_copies()
    pool.wait_for_scripts(20)
    pool.assert_lost_at_most(0, known)
    pool.lab.assert_no_overlap()


@needs_rsync
@pytest.mark.parametrize("daemon", ["killed", "frozen"])
def test_a_start_after_a_pause_waits_for_the_daemon(keyed: Replicated, daemon: str) -> None:
    """A backup is copied over the state while the leader's replication daemon does not run."""
    pool = keyed("majority")
    leader, backup = backed_up(pool)
    run_hadelect(leader, "pause", "--reason", "back to yesterday")
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs()
    pool.wait_for_job_everywhere(known)
    with pool.frozen(leader):
        if daemon == "killed":
            pool.kill(leader)
        end_scheduler(leader)
        rsync(backup, pool.state(leader))
        run_hadelect(leader, "resume")
        wait_until(
            lambda: "state is not ready" in leader.log.read_text(), START_TIMEOUT, leader.tail
        )
        advice = "restart `hadelect replication`"  # It comes only after RESTART_SECONDS.
        wait_until(lambda: advice in " ".join(leader.cli("status").stdout.split()))
        assert pool.lab.newest_run().pid == before.pid
    if daemon == "killed":
        pool.start(leader)
    assert pool.lab.wait_for_run_after(before, START_TIMEOUT).member == leader.name
    assert_restore_undoes_the_rollback(pool, pool.lab.peers(leader)[0], known)


@needs_rsync
@pytest.mark.parametrize("trouble", ["crashes", "is vetoed"])
def test_a_backup_copied_in_between_two_starts_can_be_undone(
    keyed: Replicated, tmp_path, trouble
) -> None:
    """No other member may lead, so the leader tries again and again."""
    veto = tmp_path / "veto"
    pool = keyed("majority", HAD_PRE_START=f"/usr/bin/test ! -e {veto}", HAD_RESTART_LIMIT=1)
    leader, backup = backed_up(pool)
    standbys = pool.lab.peers(leader)
    for standby in standbys:
        run_hadelect(standby, "drain", standby.name, "--reason", "away")
    before, known = pool.lab.newest_run(), pool.wait_for_more_jobs()
    pool.wait_for_job_everywhere(known)
    if trouble == "is vetoed":
        veto.touch()
    leader.kill(Part.CONTROLLEE)
    wait_until(lambda: "is tried again here" in leader.log.read_text(), START_TIMEOUT, leader.tail)
    pool.wait_for_job_everywhere(pool.jobs(leader))
    rsync(backup, pool.state(leader))
    veto.unlink(missing_ok=True)
    assert pool.lab.wait_for_run_after(before, START_TIMEOUT).member == leader.name
    assert_restore_undoes_the_rollback(pool, standbys[0], known)


@needs_rsync
@pytest.mark.parametrize("stopped", ["the HADs", "all daemons"])
def test_a_backup_copied_over_a_stopped_leader_is_used_and_can_be_undone(
    keyed: Replicated, stopped: str
) -> None:
    pool = keyed("majority")
    leader, backup = backed_up(pool)
    pool.stop_hads()
    known = pool.jobs(leader)
    if stopped == "all daemons":
        pool.stop(*pool.lab.hosts)
    rsync(backup, pool.state(leader))
    if stopped == "all daemons":
        pool.start()
    pool.lab.start()
    pool.wait_for_current_copies()
    assert pool.jobs_at_start() < known
    assert_restore_undoes_the_rollback(pool, pool.lab.peers(leader)[0], known)


@needs_rsync
def test_a_backup_copied_over_a_running_leader_is_noticed_and_can_be_undone(
    keyed: Replicated,
) -> None:
    """The daemon notices the backup by the older times of its files."""
    pool = keyed("majority")
    leader, backup = backed_up(pool)
    known = min(pool.jobs(host) for host in pool.lab.hosts)
    rsync(backup, pool.state(leader))
    assert_restore_undoes_the_rollback(pool, pool.lab.peers(leader)[0], known)


def test_without_room_to_save_nothing_is_replaced(keyed: Replicated, mode: str) -> None:
    """A standby with a small disk keeps the good state until an operator uses --accept-unsaved."""
    pool = keyed(mode)
    leader, _, small = pool.lab.hosts
    settings = {**pool.lab.settings(small), **pool.settings(small)}
    small.configure({**settings, "HAD_STATE_DIR": pool.lab.disk().state})
    pool.start_and_wait(scripts=40, leader=leader)
    # The daemon must see the whole deletion at once, because a small one causes no saved copy.
    with pool.frozen(leader):
        delete_content(pool.state(leader))
    text = wait_for_degraded(leader, small.name, "cannot be saved", "--accept-unsaved")
    assert scripts_in(pool.state(small)) == 40
    run_hadelect(small, *command_in(text, "state accept"))
    pool.wait_for_scripts(0)
    pool.wait_for_current_copies()
    assert not pool.saved(small)
    pool.lab.assert_no_overlap()


@contextlib.contextmanager
def stranger_writing(state: Path) -> Iterator[set[str]]:
    """Create a link in `state` every millisecond, and yield the growing set of their names."""
    names, ended = set(), threading.Event()

    def write() -> None:
        while not ended.wait(0.001):
            name = f"note.{len(names)}"
            (state / name).symlink_to(name)
            names.add(name)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield names
    finally:
        ended.set()
        writer.join()


def wait_until_live_or_saved(pool: Replicas, host: Host, names: set[str]) -> None:
    def lost() -> set[str]:
        places = [pool.state(host), *(copy.files for copy in pool.saved(host))]
        return names - {path.name for place in places for path in place.iterdir()}

    assert names
    wait_until(lambda: not lost(), START_TIMEOUT, lambda: f"lost: {sorted(lost())}")


def test_what_is_written_during_an_installation_is_saved(keyed: Replicated, mode: str) -> None:
    pool = keyed(mode)
    standby = pool.lab.peers(pool.start_and_wait(scripts=40))[0]
    with stranger_writing(pool.state(standby)) as names:
        wait_for_alarm(standby)
    wait_until_live_or_saved(pool, standby, names)


def test_what_is_written_during_a_restore_is_saved(keyed: Replicated, mode: str) -> None:
    pool = keyed(mode)
    leader = pool.start_and_wait(scripts=40)
    pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
    standby = pool.lab.peers(leader)[0]
    pool.stop_hads()
    version = "{term}.{sequence}".format_map(pool.listed(standby)["versions"][0]["version"])
    with stranger_writing(pool.state(standby)) as names:
        run_hadelect(standby, "state", "restore", version, "--reason", "a trial")
    wait_until_live_or_saved(pool, standby, names)


def daemon_killed(pool: Replicas, leader: Host) -> None:
    before = pool.lab.newest_run()
    leader.kill(Part.DAEMON)
    pool.lab.wait_for_run_after(before)


def machine_lost(pool: Replicas, leader: Host) -> None:
    before = pool.lab.newest_run()
    pool.power_cut(leader)
    pool.lab.wait_for_run_after(before)
    pool.start_all(leader)


def cable_pulled(pool: Replicas, leader: Host) -> None:
    before = pool.lab.newest_run()
    leader.net.cut(leader.number)
    pool.lab.wait_for_run_after(before)
    leader.net.mend(leader.number)


def handed_over(_: Replicas, leader: Host) -> None:
    run_hadelect(leader, "handover", "--reason", "maintenance")


def pool_restarted(pool: Replicas, _: Host) -> None:
    pool.stop_all()
    pool.start_all()


@pytest.mark.timeout(900)
@pytest.mark.release
def test_ordinary_failovers_raise_no_alarm_and_leave_few_saved_copies(
    keyed: Replicated, mode: str
) -> None:
    pool = keyed(mode)
    host = pool.start_and_wait(scripts=10)
    ways = [daemon_killed, machine_lost, handed_over, pool_restarted]
    losing = machine_lost if mode == "none" else cable_pulled  # A split would have an alarm.
    for fail in (*ways, *[losing] * (LEFTOVERS + 1)):
        pool.lab.make_leader(host)
        pool.wait_for_more_jobs()
        fail(pool, host)
        pool.wait_for_current_copies()
        pool.wait_for_job_everywhere(pool.wait_for_more_jobs())
        assert {copy.concern for copy in pool.saved()} <= {"leftover"}, fail.__name__
    assert max(len(pool.saved(member)) for member in pool.lab.hosts) <= LEFTOVERS
    pool.wait_for_scripts(10)
    wait_for_all_checks_ok(pool.lab.hosts)
    if mode == "majority":
        pool.lab.assert_no_overlap()
