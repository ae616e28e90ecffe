"""`hadelect state restore` in a running pool: one command, on any member."""

import fcntl
import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.e2e.administrator import (
    command_in,
    one_line,
    run_hadelect,
    wait_for_alarm,
    wait_for_status_ok,
    wait_for_status_text,
    wait_for_warning,
)
from tests.e2e.host import Host, Part, environment
from tests.e2e.lab import START_TIMEOUT
from tests.e2e.replicas import Replicas, Replicated, delete_content, scripts_in, write_scripts
from tests.support.waiting import wait_until

SCRIPTS = 40
UNFINISHED = "a restore of the state is not finished"


def after_rm_rf(pool: Replicas) -> tuple[Host, list[str]]:
    """Start the pool and delete its state. Return the leader, and the command in its alarm."""
    leader = pool.start_and_wait(scripts=SCRIPTS)
    with pool.scheduler_frozen():
        delete_content(pool.state(leader))
    pool.wait_for_scripts(0)
    for host in pool.lab.hosts:
        wait_for_alarm(host)
    return leader, command_in(wait_for_alarm(leader), "state restore")


def is_paused(host: Host) -> bool:
    return "paused" in host.cli("status").stdout


def test_a_restore_works_from_a_standby_while_the_third_member_is_off(
    keyed: Replicated, mode: str
) -> None:
    """Without --yes, nothing is stopped."""
    pool = keyed(mode)
    leader, _ = after_rm_rf(pool)
    standby, third = pool.lab.peers(leader)
    restore, before = command_in(wait_for_alarm(standby), "state restore"), pool.lab.newest_run()
    pool.power_off(third)
    wait_for_status_text(leader, "is unreachable")
    assert "add --yes" in run_hadelect(standby, *restore, code=1)
    assert pool.lab.newest_run().pid == before.pid
    assert "runs again" in run_hadelect(standby, *restore, "--yes")
    pool.wait_for_scripts(SCRIPTS, leader, standby)
    pool.wait_for_more_jobs()
    assert not is_paused(leader)
    pool.start_all(third)
    pool.wait_for_scripts(SCRIPTS)
    wait_for_status_ok(pool.lab.hosts)  # The alarm has ended, even on the head node that was off.
    assert (
        run_hadelect(standby, "state", "forget", restore[2], "--pool").count("is deleted on") == 3
    )
    assert restore[2] not in [copy.name for copy in pool.saved()]
    pool.lab.assert_no_overlap()


@pytest.mark.parametrize(("hold", "end"), [("pause", "resume"), ("disable", "enable")])
def test_a_restore_does_not_end_an_operators_pause_or_disable(
    keyed: Replicated, hold: str, end: str
) -> None:
    """In a pause, a script needs no --yes, and the scheduler waits for `resume`."""
    pool = keyed("majority")
    leader, restore = after_rm_rf(pool)
    starts = len(pool.ledger.starts())
    run_hadelect(leader, hold, "--reason", "my own")
    said = run_hadelect(leader, *restore, *(["--yes"] if hold == "disable" else []))
    assert ("leaves it stopped until" in one_line(said)) == (hold == "pause")
    pool.wait_for_scripts(SCRIPTS)
    assert "my own" in one_line(run_hadelect(leader, "status", code=1))
    assert hold == "disable" or len(pool.ledger.starts()) == starts
    run_hadelect(leader, end)
    pool.wait_for_more_jobs()
    pool.wait_for_scripts(SCRIPTS)
    pool.lab.assert_no_overlap()


def test_different_copies_of_one_name_are_listed(keyed: Replicated) -> None:
    """Each listed command works on any member."""
    pool = keyed("majority")
    leader, _ = after_rm_rf(pool)
    for count, host in enumerate(pool.lab.peers(leader), start=1):
        write_scripts(host.home / "state/replication/aside/mine/0.state", count)
    listed = run_hadelect(leader, "state", "restore", "mine", "--reason", "trial", "--yes", code=1)
    assert "different copies" in listed
    assert not is_paused(leader)
    run_hadelect(leader, *command_in(listed.partition("); ")[2], "state restore"), "--yes")
    pool.wait_for_scripts(2)
    assert not [copy for copy in pool.saved(leader) if "mine" in copy.name]


def test_a_backup_on_any_head_node_names_what_the_leader_does_not_copy(keyed):
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=SCRIPTS)
    (leader.home / "elsewhere").mkdir()
    (pool.state(leader) / "moved").symlink_to(leader.home / "elsewhere")
    with (pool.state(leader) / "huge").open("wb") as huge:
        huge.truncate(2 << 40)
    omitted = ("moved ->", "huge is not replicated")
    for host in (leader, pool.lab.peers(leader)[0]):
        for words in omitted:
            wait_for_status_text(host, words)
        said = run_hadelect(host, "state", "backup", str(host.home / "state.tar"))
        assert [said.count(words) for words in omitted] == [1, 1]


def test_a_backup_is_made_and_restored_on_a_standby(keyed: Replicated) -> None:
    """The leader fetches the backup, and keeps no copy of it afterwards."""
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=SCRIPTS)
    standby, before = pool.lab.peers(leader)[0], pool.lab.newest_run()
    file = str(standby.home / "backup\udcff.tar")
    assert run_hadelect(standby, "state", "backup", file) == ""
    with pool.scheduler_frozen():
        delete_content(pool.state(leader))
    pool.wait_for_scripts(0)
    restore = ("state", "restore", file, "--reason", "trial")
    assert "add --yes" in run_hadelect(standby, *restore, code=1)
    assert "needs a HAD_SCHEDULER" in run_hadelect(
        standby, *restore, "--yes", "--next-job-id=9", code=1
    )
    assert pool.lab.newest_run().pid == before.pid
    assert "skips no job ids" in run_hadelect(standby, *restore, "--yes")
    pool.wait_for_scripts(SCRIPTS)
    pool.wait_for_more_jobs()
    assert not [copy for copy in pool.saved() if "backup" in copy.name]
    pool.lab.assert_no_overlap()


def failed_restore(pool: Replicas) -> tuple[Host, str]:
    """Make a restore fail after the scheduler's stop, by holding the scheduler's lock."""
    leader, restore = after_rm_rf(pool)
    with (leader.home / "state/state.lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        assert UNFINISHED in one_line(run_hadelect(leader, *restore, "--yes", code=1))
    return leader, restore[2]


def test_a_copy_without_files_is_refused_before_the_stop(keyed: Replicated) -> None:
    pool = keyed("majority")
    leader, before = pool.start_and_wait(), pool.lab.newest_run()
    (pool.lab.peers(leader)[0].home / "state/replication/aside/hollow/0.state").mkdir(parents=True)
    said = run_hadelect(leader, "state", "restore", "hollow", "--reason", "trial", "--yes", code=1)
    assert "nothing to restore" in one_line(said)
    pool.wait_for_more_jobs()
    assert (pool.lab.newest_run().pid, is_paused(leader), pool.saved(leader)) == (
        before.pid,
        False,
        [],
    )


@pytest.mark.all_variants
@pytest.mark.parametrize("paused", [True, False])
def test_a_terminal_that_is_lost_at_the_question_leaves_no_copy(
    keyed: Replicated, paused: bool
) -> None:
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=SCRIPTS)
    if paused:
        run_hadelect(leader, "pause", "--reason", "an accident")
    run_hadelect(leader, "state", "backup", file := str(leader.home / "backup.tar"))
    keyboard, terminal = os.openpty()
    command, shown = leader.command("state", "restore", file, "--reason", "trial"), b""
    with subprocess.Popen(command, stdin=terminal, stderr=terminal, env=environment()) as asking:
        os.close(terminal)
        while b"Go on?" not in shown:
            shown += os.read(keyboard, 1000)
        asking.send_signal(signal.SIGHUP)
        os.close(keyboard)
    assert not pool.saved(leader)


def test_after_a_failed_restore_no_scheduler_starts_until_the_restore_is_repeated(
    keyed: Replicated, mode: str
) -> None:
    pool = keyed(mode)
    leader, good = failed_restore(pool)
    standby, starts = pool.lab.peers(leader)[0], len(pool.ledger.starts())
    for command in ("resume", "restart", "handover"):
        assert UNFINISHED in one_line(run_hadelect(standby, command, code=1))
    pool.power_cut(leader)
    wait_for_status_text(standby, "does not answer")
    pool.start_all(leader)
    advice = wait_for_status_text(standby, UNFINISHED, "NEGOTIATOR stopped")
    assert "hadelect restart" not in advice
    assert len(pool.ledger.starts()) == starts
    assert "runs again" in run_hadelect(standby, *command_in(advice, f"state restore {good}"))
    pool.wait_for_scripts(SCRIPTS)
    assert not is_paused(leader)
    pool.lab.assert_no_overlap()


def test_a_failed_restore_can_be_given_up(keyed: Replicated) -> None:
    pool = keyed("majority")
    leader, _ = failed_restore(pool)
    standby = pool.lab.peers(leader)[0]
    run_hadelect(
        standby, *command_in(wait_for_status_text(standby, UNFINISHED), "state restore --cancel")
    )
    pool.wait_for_more_jobs()
    assert not is_paused(leader)
    assert UNFINISHED not in one_line(leader.cli("status").stdout)


def test_missing_state_comes_back_as_status_says(keyed: Replicated) -> None:
    pool = keyed("majority", manner="plain")
    write_scripts(pool.state(pool.lab.hosts[0]), SCRIPTS)
    pool.start()
    run_hadelect(pool.lab.hosts[0], "state", "adopt", "--reason", "trial")
    pool.lab.start()
    pool.lab.switch_to_long_lease(lease=5)
    leader = pool.wait_for_current_copies()
    pool.lose_live(leader)
    advice = wait_for_warning(leader, "the state is missing", "state restore")
    answer = run_hadelect(pool.lab.peers(leader)[0], *command_in(advice, "state restore"), "--yes")
    assert "brings those files back" not in answer  # There was nothing to replace.
    pool.wait_for_scripts(SCRIPTS)
    wait_for_status_ok(pool.lab.hosts)


def test_a_restore_asks_at_a_terminal_and_goes_on_after_ctrl_c(
    keyed: Replicated, tmp_path: Path
) -> None:
    """HAD_PRE_STOP holds the restore up until the command has been interrupted."""
    hook, stops = tmp_path / "hook", tmp_path / "stops"
    hook.write_text(f"touch {stops}; while [ -e {stops} ]; do sleep 0.1; done\n")
    pool = keyed("majority", HAD_PRE_STOP=f"/bin/sh {hook}", HAD_HOOK_TIMEOUT=START_TIMEOUT)
    leader, restore = after_rm_rf(pool)
    keyboard, terminal = os.openpty()
    command = pool.lab.peers(leader)[0].command(*restore)
    with subprocess.Popen(command, stdin=terminal, env=environment()) as declined:
        os.write(keyboard, b"n\n")
    assert (declined.returncode, stops.exists()) == (1, False)
    with subprocess.Popen(command, stdin=terminal, env=environment()) as interrupted:
        os.write(keyboard, b"y\n")
        wait_until(stops.exists, START_TIMEOUT, leader.tail)
        interrupted.send_signal(signal.SIGINT)
    for fd in (keyboard, terminal):
        os.close(fd)
    assert interrupted.returncode == 130
    stops.unlink()
    pool.wait_for_scripts(SCRIPTS)
    pool.wait_for_more_jobs()
    hook.write_text("")


@pytest.mark.parametrize("is_killed", [False, True], ids=["undisturbed", "daemon killed"])
def test_the_files_are_ready_before_the_stop_and_the_last_job_is_saved(keyed, tmp_path, is_killed):
    """HAD_PRE_STOP holds the restore up, while the scheduler takes more jobs."""
    hook, stops = tmp_path / "hook", tmp_path / "stops"
    hook.write_text(f"touch {stops}; while [ -e {stops} ]; do sleep 0.1; done\n")
    pool = keyed("majority", HAD_PRE_STOP=f"/bin/sh {hook}", HAD_HOOK_TIMEOUT=START_TIMEOUT)
    leader, restore = after_rm_rf(pool)
    with subprocess.Popen(leader.command(*restore, "--yes"), env=environment()) as command:
        wait_until(stops.exists, START_TIMEOUT, leader.tail)
        hook.unlink()
        hook.touch()
        assert scripts_in(pool.state(leader).with_name(".state.hadelect")) == SCRIPTS
        if is_killed:
            pool.kill(leader)
        last = pool.wait_for_more_jobs()
        stops.unlink()
    if is_killed:
        pool.start(leader)
        wait_until(
            lambda: leader.cli(*restore, "--yes").returncode == 0, START_TIMEOUT, leader.tail
        )
    assert command.returncode == is_killed
    pool.wait_for_scripts(SCRIPTS)
    saved = [file for copy in pool.saved(leader) for file in copy.files.glob("last")]
    assert max(int(file.read_text()) for file in saved) >= last
    pool.wait_for_current_copies()


@pytest.mark.both_modes
def test_a_start_that_is_under_way_does_not_reach_the_damaged_files(keyed, tmp_path, mode):
    hook, waits = tmp_path / "hook", tmp_path / "waits"
    hook.touch()
    pool = keyed(mode, HAD_PRE_START=f"/bin/sh {hook}", HAD_HOOK_TIMEOUT=START_TIMEOUT)
    leader, restore = after_rm_rf(pool)
    hook.write_text(f"touch {waits}; while [ -e {waits} ]; do sleep 0.1; done\n")
    starts = len(pool.ledger.starts())
    leader.kill(Part.CONTROLLEE)
    wait_until(waits.exists, START_TIMEOUT, leader.tail)
    hook.unlink()
    hook.touch()
    with subprocess.Popen(leader.command(*restore, "--yes"), env=environment()) as command:
        try:
            wait_for_status_text(leader, "a restore of the state")
        finally:
            waits.unlink()
    assert command.returncode == 0
    pool.wait_for_scripts(SCRIPTS)
    pool.wait_for_more_jobs()
    assert len(pool.ledger.starts()) == starts + 1


def test_a_leader_that_is_being_stopped_begins_no_restore(keyed, tmp_path):
    """An unfinished restore would keep the scheduler from starting after the leader's return."""
    hook, stops = tmp_path / "hook", tmp_path / "stops"
    hook.write_text(f"touch {stops}; while [ -e {stops} ]; do sleep 0.1; done\n")
    pool = keyed("majority", HAD_PRE_STOP=f"/bin/sh {hook}", HAD_HOOK_TIMEOUT=START_TIMEOUT)
    leader, restore = after_rm_rf(pool)
    run_hadelect(leader, "disable", "--reason", "my own")
    leader.had.terminate()
    wait_until(stops.exists, START_TIMEOUT, leader.tail)
    hook.unlink()
    hook.touch()
    try:
        assert "given up the leadership" in run_hadelect(leader, *restore, "--yes", code=1)
    finally:
        stops.unlink()
    leader.had.wait(START_TIMEOUT)
    leader.start()
    pool.wait_for_more_jobs()


def test_a_path_that_is_too_long_survives_a_failover_in_a_saved_copy(keyed):
    pool = keyed("majority")
    old = pool.start_and_wait(scripts=SCRIPTS)
    deepest = pool.state(old).joinpath(*["d" * 239] * 16)
    deepest.mkdir(parents=True)
    (deepest / "mine").write_text("the only copy")
    wait_for_status_text(old, "is not replicated")
    old.end()
    pool.wait_for_more_jobs()
    old.start()
    wait_until(lambda: not (deepest / "mine").exists(), START_TIMEOUT, old.tail)
    (copy,) = pool.saved(old)
    assert any("mine" in files for _, _, files, _ in os.fwalk(copy.path))
    assert "Without --pool" in run_hadelect(old, "state", "forget", copy.name, "--pool", code=1)
    run_hadelect(old, "state", "forget", copy.name)
    wait_for_status_ok(pool.lab.hosts)
