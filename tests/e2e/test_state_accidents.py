"""After an accident to the files of a leader or a standby, the job scripts can be recovered."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.administrator import (
    command_in,
    forget_alarms,
    run_hadelect,
    wait_for_all_checks_ok,
    wait_for_degraded,
)
from tests.e2e.host import Host
from tests.e2e.lab import START_TIMEOUT
from tests.e2e.replicas import Replicas, Replicated
from tests.support.waiting import wait_until

type Accident = Callable[[Path], None]
SCRIPTS = 100


def emptied(state: Path) -> None:
    for script in (state / "scripts").iterdir():
        os.truncate(script, 0)


def moved_away(state: Path) -> None:
    (state / "scripts").rename(state.parent / "elsewhere")


def replaced_by_a_file(state: Path) -> None:
    # Rename the directory, because a standby would begin its repair during a slow deletion.
    moved_away(state)
    (state / "scripts").write_text("a mistake\n")


def changed_with_the_same_size_and_time(state: Path) -> None:
    script = state / "scripts/7"
    before = script.stat()
    script.write_bytes(b"x" * before.st_size)
    os.utime(script, ns=(before.st_atime_ns, before.st_mtime_ns))


OBVIOUS_ACCIDENTS = [emptied, moved_away, replaced_by_a_file]


def restore_as_advised(pool: Replicas, host: Host) -> None:
    """The command in this host's alarm brings all scripts back."""
    alarm = wait_for_degraded(host, host.name, "state restore")
    pool.stop_hads()
    run_hadelect(host, *command_in(alarm, "state restore"))
    pool.lab.start()
    pool.wait_for_current_copies()
    pool.wait_for_scripts(SCRIPTS)


@pytest.mark.parametrize("accident", OBVIOUS_ACCIDENTS)
def test_damage_on_the_leader_is_undone_by_the_command_in_a_standbys_alarm(
    keyed: Replicated, accident: Accident
) -> None:
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=SCRIPTS)
    standby = pool.lab.peers(leader)[0]
    accident(pool.state(leader))
    restore_as_advised(pool, standby)
    forget_alarms(pool.lab.hosts)
    wait_for_all_checks_ok(pool.lab.hosts)
    pool.lab.assert_no_overlap()


@pytest.mark.parametrize("accident", [*OBVIOUS_ACCIDENTS, changed_with_the_same_size_and_time])
def test_a_standby_that_is_damaged_just_before_a_failover_starts_on_a_repaired_copy(
    keyed: Replicated, accident: Accident
) -> None:
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=SCRIPTS)
    standby, other = pool.lab.peers(leader)
    run_hadelect(other, "drain", other.name, "--reason", "the damaged one shall lead")
    before = pool.lab.newest_run()
    with pool.scheduler_frozen() as (_, known):
        accident(pool.state(standby))
        pool.power_cut(leader)
    assert pool.lab.wait_for_run_after(before, pool.lab.spec.settle_timeout).member == standby.name
    pool.assert_lost_at_most(0, known)
    pool.wait_for_scripts(SCRIPTS, standby, other)
    pool.lab.assert_no_overlap()


def handed_over_with(keyed: Replicated, home: Path, accident: str) -> tuple[Replicas, Host]:
    """Hand over to a member whose hook damages its copy. Return the pool and the old leader."""
    hook, armed = home / "hook", home / "armed"
    hook.write_text(f'[ -e {armed} ] || exit 0\ncd "$1"; rm {armed}; {accident}\n')
    pool = keyed("majority", HAD_PRE_START=f"/bin/sh {hook} $(STATE_FILE)")
    leader = pool.start_and_wait(scripts=SCRIPTS)
    armed.touch()
    run_hadelect(leader, "handover", "--reason", "trial")
    wait_until(lambda: not armed.exists(), START_TIMEOUT, leader.tail)
    return pool, leader


def test_a_state_that_vanishes_just_before_the_start_is_repaired_first(
    keyed: Replicated, tmp_path: Path
) -> None:
    pool, _ = handed_over_with(keyed, tmp_path, "cd ..; mv state elsewhere")
    pool.wait_for_more_jobs()
    pool.wait_for_scripts(SCRIPTS)
    pool.assert_lost_nothing()


@pytest.mark.parametrize("accident", ["truncate -s 0 scripts/*", "mv scripts .."])
def test_damage_just_before_the_start_can_be_undone(
    keyed: Replicated, tmp_path: Path, accident: str
) -> None:
    pool, leader = handed_over_with(keyed, tmp_path, accident)
    restore_as_advised(pool, leader)
    pool.lab.assert_no_overlap()


def test_files_with_odd_names_times_or_types_do_not_stop_replication(keyed: Replicated) -> None:
    pool = keyed("majority")
    leader = pool.start_and_wait(scripts=10)
    state, standby = pool.state(leader), pool.lab.peers(leader)[0]
    names = ["before 1970", "after 2262", "unreadable", os.fsdecode(b"a\n\xffb"), "changes type"]
    for name in names:
        (state / name).write_text("odd\n")
    os.utime(state / "before 1970", (-(2**31),) * 2)
    os.utime(state / "after 2262", (2**33 + 2**32,) * 2)
    (state / "unreadable").chmod(0)
    (state / "loop").symlink_to("loop")
    os.mkfifo(state / "pipe")
    copy = pool.state(standby)
    wait_until(lambda: all((copy / name).exists() for name in names), START_TIMEOUT, standby.tail)
    (state / "changes type").unlink()
    (state / "changes type").mkdir()
    pool.submit(leader, 20)
    assert (copy / "changes type").is_dir()
    wait_for_all_checks_ok(pool.lab.hosts)
