"""Health probes, the restart limit, hooks and HAD_FENCE_COMMAND."""

import signal
import sys
import time
from pathlib import Path

from tests.e2e.host import Host, Part
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.e2e.probe import PROBE, probe_status
from tests.e2e.time_limits import HowLong
from tests.support.waiting import wait_until

HOOKS = ("HAD_PRE_START", "HAD_POST_START", "HAD_PRE_STOP", "HAD_POST_STOP", "HAD_ON_LEADER_CHANGE")
HOOK = """#!/bin/sh
echo "$HADELECT_HOOK $HADELECT_PLANNED $HADELECT_TERM $HADELECT_MEMBER" >> {told}
case $HADELECT_HOOK in HAD_PRE_START) [ ! -e {veto} ];; esac
"""


def script(path: Path, text: str) -> Path:
    path.write_text(text)
    path.chmod(0o755)
    return path


def with_hooks(lab: Lab) -> Path:
    """Make all hooks log to one file, and return it.

    HAD_PRE_START fails on each host whose home has a file named `veto`.
    """
    told = lab.hosts[0].home.parent / "told"
    for host in lab.hosts:
        hook = script(host.home / "hook", HOOK.format(told=told, veto=host.home / "veto"))
        host.configure({**lab.settings(host), **dict.fromkeys(HOOKS, hook)})
    return told


def hook_calls(told: Path, *names: str) -> list[list[str]]:
    lines = [line.split() for line in told.read_text().splitlines()]
    return [line for line in lines if line[0] in names]


def test_a_failing_probe_restarts_the_scheduler_and_a_missing_probe_does_not(
    build: Build, mode: str, tmp_path: Path
) -> None:
    probe = tmp_path / "probe.py"
    probe.write_text(PROBE)
    lab = build(PoolSpec(mode))
    more = {
        "NEGOTIATOR_CHECK": f"{sys.executable} -I -S {probe} {lab.journal.path}",
        "NEGOTIATOR_CHECK_INTERVAL": 0.3,
        "NEGOTIATOR_CHECK_FAILURES": 2,
        "NEGOTIATOR_START_GRACE": 5,
    }
    for host in lab.hosts:
        host.configure({**lab.settings(host), **more})
    lab.start()
    leader = lab.switch_to_long_lease()
    unable = lab.peers(leader)[0]
    gone = script(unable.home / "probe", "#!/bin/false\n")
    missing = {"NEGOTIATOR_CHECK": gone, "NEGOTIATOR_START_GRACE": 0}
    unable.configure({**lab.settings(unable), **more, **missing})
    assert unable.cli("reload").returncode == 0
    before = lab.newest_run()
    leader.signal(signal.SIGSTOP, Part.CONTROLLEE)
    again = lab.wait_for_run_after(before)
    assert (again.member, again.term) == (before.member, before.term)
    assert lab.wait_for_one_scheduler() is leader
    assert "NEGOTIATOR hangs: 2 probes in a row failed" in leader.tail(400)
    assert leader.metric("hadelect_controllee_restarts_total", cause="check") == 1
    assert leader.metric("hadelect_controllee_check_failures_total") >= 2
    wait_until(
        lambda: probe_status(leader)["state"] == "passing", lab.spec.settle_timeout, leader.tail
    )
    gone.unlink()  # The probe had to exist at the reload, which would otherwise be refused.
    assert leader.cli("handover", "--to", unable.name, "--wait", "20").returncode == 0
    assert lab.wait_for_leader() is unable
    moved = lab.newest_run()
    wait_until(
        lambda: "gave no result" in probe_status(unable)["because"],
        lab.spec.settle_timeout,
        unable.tail,
    )
    time.sleep(2)  # Let several probes run.
    assert lab.wait_for_single_run().pid == moved.pid
    assert probe_status(unable)["failures"] == 0
    lab.assert_no_overlap()


def test_a_primary_whose_scheduler_always_fails_becomes_unfit_and_stays_a_standby(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode, more=(("HAD_USE_PRIMARY", "true"), ("HAD_RESTART_LIMIT", 2))))
    first, *others = lab.hosts
    why = "NEGOTIATOR ended 2 times within HAD_RESTART_WINDOW"
    broken = {"NEGOTIATOR_ARGS": "-I -S -E -c 'raise SystemExit(\"no such cluster\")'"}
    first.configure({**lab.settings(first), **broken})
    lab.start()

    def unfit() -> bool:
        view = others[0].status()
        if view is None or view["leader"] not in {host.name for host in others}:
            return False
        return any(why in m["unfit_because"] for m in view["members"] if m["member"] == first.name)

    wait_until(unfit, 2 * lab.spec.settle_timeout, lambda: f"{others[0].status()}")
    assert lab.switch_to_long_lease(*others, lease=5) in others
    run = lab.wait_for_single_run()
    time.sleep(3 * lab.lease)
    assert lab.wait_for_single_run().pid == run.pid, "the good scheduler was stopped"
    said = others[0].cli("status").stdout
    assert why in said
    assert f"on {first.address}; once that is repaired" in said
    assert "stderr: no such cluster" in first.log.read_text()
    lab.assert_no_overlap()


def test_hooks_run_in_order_in_a_handover_and_a_veto_passes_to_the_next_member(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode))
    told = with_hooks(lab)
    lab.start()
    old, new, last = lab.hosts

    def begun_on(host: Host) -> bool:
        return [line[-1] for line in hook_calls(told, "HAD_POST_START")][-1:] == [host.name]

    lab.switch_to_long_lease()
    lab.make_leader(old)
    wait_until(lambda: begun_on(old), lab.spec.settle_timeout, told.read_text)
    begun = len(hook_calls(told, *HOOKS[:4]))
    assert old.cli("handover", "--to", new.name, "--wait", "20").returncode == 0
    lab.wait_for_leader()
    wait_until(lambda: begun_on(new), lab.spec.settle_timeout, told.read_text)
    assert [(line[0], line[-1]) for line in hook_calls(told, *HOOKS[:4])[begun:]] == [
        ("HAD_PRE_STOP", old.name),
        ("HAD_POST_STOP", old.name),
        ("HAD_PRE_START", new.name),
        ("HAD_POST_START", new.name),
    ]
    planned = {line[-1]: line[1] for line in hook_calls(told, "HAD_PRE_START")}
    assert planned[new.name] == "1", "handed over"
    before = lab.newest_run()
    for host in (old, new):  # The killed member's new daemon may be a candidate again.
        (host.home / "veto").touch()
    new.kill(Part.DAEMON)
    assert lab.wait_for_run_after(before).member == last.name
    planned = {line[-1]: line[1] for line in hook_calls(told, "HAD_PRE_START")}
    assert planned[old.name] == planned[last.name] == "0", "killed, then vetoed"
    assert old.metric("hadelect_hook_failures_total", hook="pre_start") == 1
    changes = hook_calls(told, "HAD_ON_LEADER_CHANGE")
    assert {line[-1] for line in changes} == {host.name for host in lab.hosts}
    lab.assert_no_overlap()


def test_a_stop_waits_for_a_hanging_hook_only_until_its_timeout(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    for host in lab.hosts:
        hook = script(host.home / "hook", "#!/bin/sh\ntrap '' TERM\nexec sleep 60\n")
        host.configure({**lab.settings(host), "HAD_PRE_STOP": hook, "HAD_HOOK_TIMEOUT": 1.5})
    lab.start()
    leader = lab.switch_to_long_lease()
    before = lab.newest_run()
    began = time.monotonic()
    assert leader.end() == 0
    assert time.monotonic() - began > 1.4
    assert lab.wait_for_run_after(before).member != leader.name
    lab.assert_gaps_below(HowLong.STOP.seconds)
    lab.assert_no_overlap()


def test_no_standby_takes_over_until_the_fence_command_succeeds(build: Build) -> None:
    lab = build(PoolSpec("none"))

    def fenced(host: Host) -> Path:
        return host.home / "fenced"

    for host in lab.hosts:
        fence = script(host.home / "fence", f"#!/bin/sh\ntest -e {fenced(host)}\n")
        host.configure({**lab.settings(host), "HAD_FENCE_COMMAND": fence})
    lab.start()
    leader = lab.wait_for_leader()
    before = lab.newest_run()
    leader.power_off()
    refused = "HAD_FENCE_COMMAND failed"
    others = lab.peers(leader)
    wait_until(
        lambda: any(refused in host.tail(400) for host in others),
        lab.spec.settle_timeout,
        lab.failure_report,
    )
    time.sleep(2 * lab.spec.lease)
    assert lab.newest_run().pid == before.pid
    for host in others:
        fenced(host).touch()
    assert lab.wait_for_run_after(before, 30).member != leader.name
    lab.assert_no_overlap()
