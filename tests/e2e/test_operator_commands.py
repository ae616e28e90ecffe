"""Everyday commands of an operator: stop, handover, drain, retry, reload and status."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

from tests.e2e import lan
from tests.e2e.administrator import run_hadelect, wait_for_status_text
from tests.e2e.host import Host, Part
from tests.e2e.lab import PATIENCE, START_TIMEOUT, Build, PoolSpec
from tests.e2e.scheduler import SLOW_STOP
from tests.e2e.time_limits import HowLong
from tests.support.waiting import wait_until


@pytest.mark.parametrize("manner", ["slow", "stubborn", "daemonises"])
def test_sigterm_hands_over_and_exits_0(build: Build, mode: str, manner: str) -> None:
    stop_timeout = ("NEGOTIATOR_STOP_TIMEOUT", 1.5)
    lab = build(PoolSpec(mode, manner=manner, more=(stop_timeout,)))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    assert leader.end() == 0, leader.tail()
    assert not leader.controllees()
    assert lab.wait_for_run_after(before).member != leader.name
    lab.assert_gaps_below(HowLong.STOP.seconds)
    lab.wait_for_one_scheduler()
    if manner == "slow":
        stopped = next(run for run in lab.journal.runs() if run.pid == before.pid)
        assert stopped.last - before.last > (SLOW_STOP - 0.1) * 1e9, "the stop was cut short"
    lab.assert_no_overlap()


@pytest.mark.ci
def test_handover_moves_to_the_named_member(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode, manner="slow"))
    lab.start()
    leader = lab.switch_to_long_lease()
    before, target = lab.newest_run(), lab.peers(leader)[-1]
    answer = leader.cli("handover", "--to", target.name, "--reason", "maintenance")
    assert answer.returncode == 0, answer.stderr
    assert lab.wait_for_run_after(before).member == target.name
    lab.assert_gaps_below(HowLong.STOP.seconds)
    assert lab.wait_for_one_scheduler() is target
    lab.assert_no_overlap()


def test_a_standby_passes_a_handover_on_to_the_leader(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before, target = lab.newest_run(), lab.peers(leader)[0]
    answer = target.cli("handover", "--to", target.name, "--reason", "maintenance")
    assert answer.returncode == 0, answer.stderr
    assert lab.wait_for_run_after(before).member == target.name
    assert lab.wait_for_one_scheduler() is target
    lab.assert_no_overlap()


def test_a_dry_run_or_a_handover_to_a_dead_or_unknown_member_moves_nothing(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    alive, down = lab.peers(leader)
    rehearsal = leader.cli("handover", "--to", alive.name, "--dry-run")
    assert rehearsal.returncode == 0, rehearsal.stderr
    down.power_off()
    wait_until(
        lambda: not _member(leader.status(), down.name)["reachable"],
        lab.spec.settle_timeout,
        lambda: f"{down} still reachable",
    )
    refused = leader.cli("handover", "--to", down.name)
    assert refused.returncode == 1
    assert down.name in refused.stdout + refused.stderr
    assert leader.cli("handover", "--to", "10.77.0.99:1").returncode == 1
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid


def test_two_drains_at_once_leave_a_scheduler(build: Build) -> None:
    """The scheduler is slow to stop, so the second command comes while the first one runs."""
    lab = build(PoolSpec("majority", witnesses=1, manner="slow"))
    lab.start()
    lab.switch_to_long_lease()
    heads = lab.hosts[:2]
    with ThreadPoolExecutor(len(heads)) as operators:
        answers = list(operators.map(lambda h: h.cli("drain", h.name, "--reason", "x"), heads))
    assert max(answer.returncode for answer in answers) == 1
    lab.wait_for_one_scheduler()
    lab.assert_no_overlap()


def test_no_handover_to_a_member_that_cannot_take_the_address(build: Build) -> None:
    """With --even-if-not-ready, the scheduler moves to that member, and then returns for good."""
    address = ("HAD_SERVICE_ADDRESS", "10.78.0.100/24")
    lab = build(PoolSpec("majority", witnesses=1, preset="", more=(address,)))
    able, unable, _ = lab.hosts
    lan.run("ip", "-n", able.namespace, "address", "add", "10.78.0.1/24", "dev", "eth0")
    lab.start()
    lab.make_leader(able)
    wait_until(lambda: _member(able.status(), unable.name)["unready_because"], PATIENCE, able.tail)
    before = lab.newest_run()
    refused = able.cli("handover", "--force", "--reason", "a trial")
    assert (refused.returncode, lab.wait_for_single_run().pid) == (1, before.pid)
    assert "no device is in its subnet" in refused.stderr
    moved = able.cli("handover", "--even-if-not-ready", within=60)
    assert "is not ready yet" in moved.stderr

    # The scheduler on `unable` may be stopped before it has written its first line.
    def is_back() -> bool:
        return [run.member for run in lab.journal.runs()].count(able.name) == 2

    wait_until(is_back, lab.spec.settle_timeout + 30, unable.tail)
    assert lab.wait_for_one_scheduler(still=10) is able
    assert is_back()
    assert unable.log.read_text().count("NEGOTIATOR runs, pid") == 1
    lab.assert_no_overlap()


def test_a_drained_member_never_leads(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    drained = lab.wait_for_leader()
    before = lab.newest_run()
    answer = drained.cli("drain", drained.name, "--reason", "disk swap")
    assert answer.returncode == 0, answer.stderr
    assert lab.wait_for_run_after(before).member != drained.name
    second = lab.wait_for_leader()
    wait_until(
        lambda: _member(second.status(), drained.name)["drained"],
        lab.spec.settle_timeout,
        lambda: f"{second} does not know that {drained} is drained",
    )
    before = lab.newest_run()
    second.power_off()
    third = next(host for host in lab.hosts if host not in (drained, second))
    assert lab.wait_for_run_after(before).member == third.name
    assert lab.wait_for_one_scheduler() is third
    lab.assert_no_overlap()


def test_an_undrained_member_leads_again(build: Build) -> None:
    lab = build(PoolSpec("none"))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    one, other = lab.peers(leader)
    assert leader.cli("drain", one.name, "--reason", "test").returncode == 0
    assert leader.cli("undrain", one.name, "--reason", "test").returncode == 0
    before = lab.newest_run()
    other.power_off()
    leader.power_off()
    assert lab.wait_for_run_after(before).member == one.name
    assert lab.wait_for_one_scheduler() is one
    lab.assert_no_overlap()


def test_the_last_fit_member_retries_a_failing_start_until_it_is_repaired(build: Build) -> None:
    """The other members become unfit, and `hadelect retry` makes such a member fit again."""
    lab = build(PoolSpec())
    mistake = lab.hosts[0].home / "mistake"
    check = ("HAD_PRE_START", f"/usr/bin/test ! -e {mistake}")
    for host in lab.hosts:
        host.configure({**lab.settings(host), check[0]: check[1]})
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    mistake.touch()
    leader.kill(Part.CONTROLLEE)
    wait_until(
        lambda: sum("HAD_PRE_START" in _unfit(host) for host in lab.hosts) == 2,
        lab.spec.settle_timeout,
        lambda: f"not two are unfit: {list(map(_unfit, lab.hosts))}",
    )
    mistake.unlink()
    # If the third member fails before it hears of the second one's cooldown, the first leads again.
    runner = lab.wait_for_run_after(before, within=60).member
    other = next(host for host in lab.hosts if host.name != runner)
    assert f"`hadelect retry {other.name}`" in _unfit(other)
    answer = other.cli("retry", "--reason", "corrected")
    assert answer.returncode == 0, answer.stderr
    assert not _unfit(other)
    lab.assert_no_overlap()


def test_a_member_with_a_scheduler_started_by_hand_is_unfit_until_that_ends(build: Build) -> None:
    lab = build(PoolSpec())
    host = lab.hosts[1]
    settings = lab.settings(host)
    script = host.home / "scheduler"
    # The script runs the lab's scheduler only if hadelect starts it. Otherwise it stays a shell.
    script.write_text(
        f'#!/bin/sh\n[ "$HADELECT_TERM" ] && exec {settings["NEGOTIATOR"]} "$@"\nkill -STOP $$\n'
    )
    script.chmod(0o755)
    host.configure({**settings, "NEGOTIATOR": script})
    lab.start()
    lab.switch_to_long_lease()
    leader = lab.hosts[0]
    lab.make_leader(leader)
    before = lab.newest_run()
    by_hand = host.service(str(script))
    # The leader decides about a handover, and hears of a standby's fitness with its next heartbeat.
    unfit = partial(_unfit, host, told_by=leader)
    wait_until(lambda: "did not start it" in unfit() or None, lab.spec.settle_timeout, unfit)
    assert host.metric("hadelect_foreign_controllee") == 1
    refused = leader.cli("handover", "--to", host.name)
    assert refused.returncode == 1
    assert f"{host.name} is not fit: scheduler runs on {host.name} with pid" in refused.stderr
    check = leader.cli("check", "pool")
    assert (check.returncode, "hadelect did not start it" in check.stdout) == (1, True)
    assert lab.newest_run().pid == before.pid
    by_hand.kill()
    wait_until(lambda: not unfit() or None, lab.spec.settle_timeout, unfit)
    assert leader.cli("handover", "--to", host.name).returncode == 0
    assert lab.wait_for_run_after(before).member == host.name
    lab.assert_no_overlap()


def test_a_witness_reports_a_scheduler_started_by_hand_and_keeps_its_vote(build: Build) -> None:
    """A former head node that is now a witness may still have the scheduler's program."""
    lab = build(PoolSpec("majority", witnesses=1))
    first, second, witness = lab.hosts
    script = witness.home / "scheduler"
    script.write_text("#!/bin/sh\nkill -STOP $$\n")
    script.chmod(0o755)
    witness.configure({**lab.settings(witness), "NEGOTIATOR": script})
    lab.start()
    lab.switch_to_long_lease()
    lab.make_leader(first)
    by_hand = witness.service("env", "-C", str(witness.home), "./scheduler")
    wait_until(
        lambda: witness.metric("hadelect_foreign_controllee") or None, START_TIMEOUT, witness.tail
    )
    for host in (first, witness):
        wait_for_status_text(
            host, f"scheduler runs on {witness.name} with pid", "hadelect did not start it"
        )
        assert "did not start it" in run_hadelect(host, "check", "pool", code=1)
    before = lab.newest_run()
    first.kill(Part.DAEMON)
    # This election needs the witness's vote.
    assert lab.wait_for_run_after(before).member == second.name
    by_hand.kill()
    wait_until(
        lambda: "did not start" not in second.cli("status").stdout or None,
        START_TIMEOUT,
        witness.tail,
    )
    lab.assert_no_overlap()


def _unfit(host: Host, told_by: Host | None = None) -> str:
    """Return why this member is unfit, or "". By default, the member itself is asked."""
    status = (told_by or host).status()
    return str(_member(status, host.name)["unfit_because"] or "") if status else ""


def test_a_reload_and_a_restart_of_a_standby_do_not_move_the_scheduler(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    for host in lab.hosts:
        host.signal(signal.SIGHUP, Part.SUPERVISOR)
    standby = lab.peers(leader)[0]
    assert standby.end() == 0, standby.tail()
    standby.start()
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def test_commands_and_http_name_the_same_leader_on_every_member(build: Build) -> None:
    lab = build(PoolSpec())
    lab.start()
    leader = lab.switch_to_long_lease()
    for host in lab.hosts:
        assert host.cli("leader").stdout.strip() == leader.name
        answer = host.cli("status", "--format", "json")
        assert answer.returncode == 0, answer.stderr
        view = json.loads(answer.stdout)
        assert view["leader"] == leader.name
        assert view["arbitration"] == lab.spec.mode
        assert [m["member"] for m in view["members"]] == [h.name for h in lab.hosts]
        mine = _member(view, leader.name)
        assert mine["controllee"]["pid"] == leader.pid(Part.CONTROLLEE), "the host's pid"
    assert leader.get("/leader")[0] == 200
    assert all(host.get("/leader")[0] == 503 for host in lab.peers(leader))
    assert all(host.get("/ready")[0] == host.get("/health")[0] == 200 for host in lab.hosts)


def test_status_exits_2_without_a_leader_and_3_if_no_member_answers(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    last = lab.peers(lab.wait_for_leader())[0]
    for host in lab.peers(last):
        host.power_off()
    wait_until(
        lambda: (view := last.status()) is not None and not view["leader"],
        lab.spec.settle_timeout,
        lambda: "still sees a leader",
    )
    answer = last.cli("status", "--format", "json", within=6 + PATIENCE)
    assert answer.returncode == 2, answer.stderr
    wait_until(
        lambda: not lab.journal.running(),
        lab.spec.settle_timeout,
        lambda: "a majority is gone, and somebody runs",
    )
    last.power_off()
    assert last.cli("status", within=6 + PATIENCE).returncode == 3
    assert last.cli("leader", within=6 + PATIENCE).returncode == 3


def _member(view: dict[str, Any] | None, name: str) -> dict[str, Any]:
    assert view is not None
    found: dict[str, Any] = next(m for m in view["members"] if m["member"] == name)
    return found
