"""A planned stop that ends in SIGKILL is reported as such, wherever an administrator looks."""

import json

from tests.e2e.administrator import one_line, run_hadelect, wait_for_status_ok
from tests.e2e.external_managers import ExternalManagers
from tests.e2e.host import Host
from tests.e2e.lab import START_TIMEOUT, Build, Lab, PoolSpec
from tests.support.waiting import wait_until

KILLED = "was killed during its stop"
SHORT_STOP = ("NEGOTIATOR_STOP_TIMEOUT", 0.5)


def notes(host: Host) -> list[str]:
    return (host.status() or {}).get("notes", [])


def wait_for_kill_note(hosts: list[Host], killer: Host) -> None:
    """Wait until each host has one note, which says that `killer` has killed its scheduler."""

    def noted() -> bool:
        named = f"on {killer.name}, NEGOTIATOR {KILLED}"
        return all([named in note for note in notes(host)] == [True] for host in hosts)

    wait_until(noted, START_TIMEOUT, lambda: f"{[notes(host) for host in hosts]}")


def stubborn_pool(build: Build) -> tuple[Lab, Host]:
    lab = build(PoolSpec(manner="stubborn", witnesses=1, more=(SHORT_STOP,)))
    lab.start()
    leader = lab.switch_to_long_lease()
    lab.newest_run()
    return lab, leader


def test_handover_restart_and_drain_succeed_and_report_the_kill(build: Build) -> None:
    """The note does not change the exit code of `status`."""
    lab, first = stubborn_pool(build)
    assert KILLED in one_line(run_hadelect(lab[2], "handover", "--reason", "maintenance"))
    second = lab.wait_for_leader()
    wait_for_kill_note(lab.hosts, first)
    wait_for_status_ok(lab.hosts)
    assert "SIGKILL" in run_hadelect(second, "status")
    assert any(KILLED in line and "warning" in line for line in first.log.read_text().splitlines())
    lines = run_hadelect(first, "history", "--format", "json").splitlines()
    assert [json.loads(line)["event"]["kind"] for line in lines].count("stop_killed") == 1
    assert KILLED in one_line(run_hadelect(lab[2], "history", "--moves"))
    assert "was killed" in run_hadelect(second, "explain").splitlines()[0]
    assert KILLED in one_line(run_hadelect(first, "restart"))
    wait_for_kill_note(lab.hosts, second)
    lab.newest_run()
    assert KILLED in one_line(run_hadelect(first, "drain", second.name))
    lab.assert_no_overlap()


def test_the_note_outlives_the_old_leader_and_the_whole_pool(build: Build) -> None:
    """Nobody has typed a command here, so the note is all that an administrator sees."""
    lab, first = stubborn_pool(build)
    assert first.end() == 0
    (second,) = (host for host in lab.hosts[:2] if host is not first)
    lab.wait_for_leader(second, lab[2])
    wait_for_kill_note([second, lab[2]], first)
    second.power_off()
    lab[2].power_off()
    lab.start()
    wait_for_kill_note(lab.hosts, first)


def test_an_orderly_stop_leaves_no_note(build: Build) -> None:
    lab = build(PoolSpec(manner="slow"))
    lab.start()
    leader = lab.switch_to_long_lease()
    lab.newest_run()
    assert KILLED not in one_line(run_hadelect(leader, "handover"))
    assert [notes(host) for host in lab.hosts] == [[], [], []]


def test_the_kill_of_an_external_scheduler_is_reported(build: Build) -> None:
    """<X>_STOP does nothing, so <X>_KILL has to end the scheduler."""
    outside = ExternalManagers(build(PoolSpec(preset="")), "kill")
    try:
        lab = outside.lab
        for host in lab.hosts:
            (host.home / "manager" / "manners").write_text("stop deaf\n")
        lab.start()
        leader = lab.wait_for_leader()
        lab.newest_run()
        assert KILLED in one_line(run_hadelect(leader, "handover"))
        wait_for_kill_note(lab.hosts, leader)
    finally:
        outside.close()
