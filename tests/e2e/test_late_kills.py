"""If an old scheduler may have run beside the new one, every report says so, and only then."""

import json
import signal
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from hadelect.had.control.split_watch import SETTLE_SECONDS
from hadelect.supervisor.processes import children_of
from tests.e2e.external_managers import ExternalManagers
from tests.e2e.host import Host, Part
from tests.e2e.lab import START_TIMEOUT, Build, Lab, PoolSpec
from tests.e2e.split_reports import moves, split_brain_note
from tests.e2e.wall_clock import set_clock, with_clock
from tests.support import needs
from tests.support.processes import frozen, signal_each
from tests.support.waiting import wait_until

GUARDS = (Part.INIT, Part.SUPERVISOR, Part.DAEMON)
EXTERNAL = pytest.mark.parametrize("guard", ["kill", pytest.param("unit", marks=needs.CGROUP.mark)])


def start_pool(lab: Lab) -> Host:
    lab.start()
    return lab.wait_for_leader()


def init_of(host: Host) -> int:
    """Find the init by its name, because with an external scheduler it has no PID namespace."""
    supervisor = host.pid(Part.SUPERVISOR)
    names = {
        Path(f"/proc/{pid}/comm").read_text(): pid for pid in children_of(supervisor)[supervisor]
    }
    return names["hadelect-init\n"]


def kinds_in(host: Host) -> list[str]:
    lines = (host.home / "state" / "history").read_text().split("\n")[:-1]
    return [json.loads(line)["event"]["kind"] for line in lines]


def wait_for_line(host: Host, kind: str) -> None:
    wait_until(
        lambda: kind in kinds_in(host), START_TIMEOUT, lambda: f"no {kind} in {kinds_in(host)}"
    )


def wait_for_schedulers(lab: Lab, count: int) -> None:
    wait_until(
        lambda: len(lab.journal.running()) == count,
        START_TIMEOUT,
        lambda: f"not {count} schedulers",
    )


def takeover_from(old: Host, new: Host) -> dict[str, Any]:
    found = moves(new)
    return [one for one in found if (one["from"], one["cause"]) == (old.name, "silence")][-1]


def assert_reported(lab: Lab, old: Host) -> dict[str, Any]:
    new = lab.wait_for_leader()
    assert lab.journal.verdict().overlaps
    wait_until(
        lambda: all(map(split_brain_note, lab.hosts)), START_TIMEOUT, lambda: "a member has no note"
    )
    assert old.name in split_brain_note(new)
    assert 'name="split_brain_ended"' in new.get("/metrics")[1]
    assert "two schedulers" in new.cli("monitor", "--since", "1h").stdout
    split = takeover_from(old, new)["split"]
    assert not split["lasts"]
    print(f"seen: {lab.journal.verdict().overlap_ns / 1e9:.3f} s; reported: {split}")
    return split


def assert_no_alarm(lab: Lab) -> Host:
    new = lab.wait_for_leader()
    time.sleep(SETTLE_SECONDS + 3)
    lab.assert_no_overlap()
    assert not any(map(split_brain_note, lab.hosts))
    assert not any(one["split"] for one in moves(new))
    assert "two schedulers" not in new.cli("monitor", "--since", "1h").stdout
    return new


def assert_late_kill_is_reported(lab: Lab, first: Part, seconds: float) -> None:
    """Freeze the leader's GUARDS until two schedulers have run for `seconds`.

    The process `first` is thawed before the others, so it is the one that kills the old scheduler.
    """
    old = start_pool(lab)
    pids = {part: init_of(old) if part is Part.INIT else old.pid(part) for part in GUARDS}
    lab.expects_two = True
    with frozen(*pids.values()):
        wait_for_schedulers(lab, 2)
        time.sleep(seconds)
        signal_each([pids[first]], signal.SIGCONT)
        wait_for_schedulers(lab, 1)
        time.sleep(4)  # This time must not be added to the overlap.
    split = assert_reported(lab, old)
    assert (split["seconds"] or 0) == pytest.approx(lab.journal.verdict().overlap_ns / 1e9, abs=2)
    changes = json.loads(old.get("/timeline.json")[1])["changes"]
    assert [one["member"] for one in changes if one["kind"] == "killed_late"] == [old.name]


@pytest.mark.all_variants
@pytest.mark.parametrize(
    ("first", "seconds"), [(Part.INIT, 0.1), (Part.SUPERVISOR, 4), (Part.DAEMON, 0.1)]
)
def test_a_late_kill_is_reported(build: Build, mode: str, first: Part, seconds: float) -> None:
    assert_late_kill_is_reported(build(PoolSpec(mode, preset="")), first, seconds)


@EXTERNAL
@pytest.mark.parametrize("first", GUARDS)
def test_a_late_kill_of_an_external_scheduler_is_reported(
    build: Build, guard: str, first: Part
) -> None:
    with closing(ExternalManagers(build(PoolSpec(preset="")), guard)) as outside:
        assert_late_kill_is_reported(outside.lab, first, 0.1)


def test_a_kill_that_fails_is_reported_while_it_fails_and_afterwards(build: Build) -> None:
    lab = build(PoolSpec(preset=""))
    with closing(ExternalManagers(lab, "kill")):
        old = start_pool(lab)
        manners = old.home / "manager" / "manners"
        manners.write_text("kill deaf\n")
        lab.expects_two = True
        lab.net.cut(old.number)
        wait_for_schedulers(lab, 2)
        wait_for_line(old, "outlives_lease")
        lab.net.mend(old.number)
        split = wait_until(
            lambda: takeover_from(old, lab.peers(old)[0])["split"],
            START_TIMEOUT,
            lab.failure_report,
        )
        assert split["lasts"]
        manners.unlink()
        assert_reported(lab, old)


def assert_timely_kill_raises_no_alarm(lab: Lab, *asleep: Part) -> None:
    old, before = start_pool(lab), lab.newest_run()
    with frozen(*map(old.pid, asleep)):
        lab.wait_for_run_after(before)
        time.sleep(4)
    wait_for_line(old, "killed_in_time")
    assert takeover_from(old, assert_no_alarm(lab))["gap_is_exact"]


@pytest.mark.parametrize("also", [(), (Part.SUPERVISOR,), (Part.INIT,)])
def test_a_frozen_daemon_raises_no_alarm(build: Build, mode: str, also: tuple[Part, ...]) -> None:
    assert_timely_kill_raises_no_alarm(build(PoolSpec(mode, preset="")), Part.DAEMON, *also)


@EXTERNAL
def test_an_external_scheduler_that_the_init_kills_in_time_raises_no_alarm(
    build: Build, guard: str
) -> None:
    with closing(ExternalManagers(build(PoolSpec(preset="")), guard)) as outside:
        assert_timely_kill_raises_no_alarm(outside.lab, Part.DAEMON, Part.SUPERVISOR)


@pytest.mark.parametrize("seconds", [0.7, 8])
def test_a_split_brain_is_reported_even_if_the_old_leader_is_reset_during_it(
    build: Build, seconds: float
) -> None:
    lab = build(PoolSpec("none", hosts=2, preset=""))
    old = start_pool(lab)
    lab.net.cut(old.number)
    wait_for_schedulers(lab, 2)
    time.sleep(seconds)
    old.power_off()
    old.new_boot()
    lab.net.mend(old.number)
    old.start()
    assert assert_reported(lab, old)["is_certain"] == (seconds > 1)


@pytest.mark.both_modes
def test_a_power_cut_raises_no_alarm(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode, preset=""))
    old, before = start_pool(lab), lab.newest_run()
    old.power_off()
    lab.wait_for_run_after(before)
    time.sleep(4)
    old.new_boot()
    old.start()
    said = assert_no_alarm(lab).cli("history", "--moves").stdout
    assert "gap unknown, at most" in said
    assert "without a scheduler" not in said


def test_a_paused_machine_stays_reported_when_its_clock_is_corrected(build: Build) -> None:
    """To imitate a paused machine, the old leader returns from a cut with its clock set back."""
    lab = build(PoolSpec(preset=""))
    old, clock = lab[0], lab[0].home / "clock"
    set_clock(clock, 0)
    with_clock(lab, old, clock)
    lab.start()
    lab.make_leader(old)
    before = lab.newest_run()
    lab.net.cut(old.number)
    new = lab.host(lab.wait_for_run_after(before).member)
    time.sleep(10)
    set_clock(clock, -8)
    lab.net.mend(old.number)
    wait_for_line(new, "rival_was_paused")
    assert split_brain_note(new)
    set_clock(clock, 0)
    assert takeover_from(old, new)["split"]
    assert "two schedulers may have run" in new.cli("monitor", "--since", "1h").stdout
