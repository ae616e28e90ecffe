"""The mails that `hadelect monitor` sends about real members."""

import json
import time
from pathlib import Path

from hadelect.reports.history.runs import CLOCK_SLACK
from hadelect.system.clock import seconds_of
from tests.e2e.administrator import run_hadelect
from tests.e2e.host import Host
from tests.e2e.lab import START_TIMEOUT, Build, Lab, PoolSpec
from tests.e2e.split_reports import moves, split_brain_note
from tests.support.waiting import wait_until


def mailing(home: Path) -> tuple[tuple[str, object], ...]:
    """Return the settings for a mail program that writes each mail to a file."""
    program = home / "sendmail"
    program.write_text(f"#!/bin/sh\ncat >{home}/mail.$$\n")
    program.chmod(0o755)
    return (("HAD_MONITOR_SENDMAIL", program), ("HAD_MONITOR_STATE", home / "monitor.json"))


def run_monitor(host: Host, home: Path) -> str:
    """Run `hadelect monitor` as cron does, and return what it has mailed."""
    done = host.cli("monitor")
    assert done.returncode in {0, 1, 2}, done.stderr
    mails = list(home.glob("mail.*"))
    said = "".join(mail.read_text() for mail in mails)
    for mail in mails:
        mail.unlink()
    return said


def wait_for_mail(host: Host, home: Path, words: str, lab: Lab) -> str:
    """Repeat the monitor until it mails `words`, because a run may miss a busy member."""
    mails: list[str] = []

    def said() -> str | None:
        mails.append(run_monitor(host, home))
        return mails[-1] if words in mails[-1] else None

    return wait_until(
        said, lab.spec.settle_timeout, lambda: f"{words!r} was not announced: {mails}"
    )


def leaders_on_page(host: Host) -> list[tuple[float, float]]:
    """Return the begin and the end of each leadership in the web page's timeline."""
    timeline = json.loads(host.get("/timeline.json")[1])
    return [
        (
            seconds_of(one["since"] or timeline["from"]),
            seconds_of(one["until"] or timeline["until"]),
        )
        for one in timeline["leaders"]
    ]


def test_failures_and_their_end_are_mailed_once_and_a_handover_is_not(
    build: Build, tmp_path: Path
) -> None:
    hook = ("HAD_POST_START", "/bin/false")
    lab = build(PoolSpec("majority", more=(*mailing(tmp_path), hook)))
    lab.start()
    leader = lab.switch_to_long_lease()
    assert "HAD_POST_START failed" in wait_for_mail(leader, tmp_path, "HAD_POST_START", lab)
    heir, other = lab.peers(leader)
    assert leader.cli("handover", "--to", heir.name, "--reason", "a disk").returncode == 0
    assert lab.wait_for_leader() is heir
    said = run_monitor(other, tmp_path)
    assert "handover" not in said
    assert "scheduler" not in said
    heir.power_off()
    leader.power_off()
    said = wait_for_mail(other, tmp_path, "no scheduler is known to run", lab)
    assert "\nSubject: [hadelect] critical: " in f"\n{said}"
    assert run_monitor(other, tmp_path) == ""
    assert other.cli("status").returncode == 2
    assert "\nhadelect_users_served 0.0\n" in other.get("/metrics")[1]
    lab.start(heir, leader)
    lab.wait_for_leader()
    said = wait_for_mail(other, tmp_path, "over: ", lab)
    assert "no scheduler is known to have run for" in said
    assert "two schedulers" not in said
    gap = moves(other)[-1]
    seconds = max(one.end - one.start for one in lab.journal.verdict().gaps) / 1e9
    assert gap["from"] == heir.name
    assert gap["gap_least_seconds"] <= seconds <= gap["gap_seconds"] + 0.5

    def shows_the_gap() -> bool:
        before, now = leaders_on_page(other)[-2:]
        return now[0] - before[1] > seconds - 2

    wait_until(shows_the_gap, START_TIMEOUT, lambda: str(leaders_on_page(other)))


def test_a_split_brain_is_mailed_once_the_network_has_healed(build: Build, tmp_path: Path) -> None:
    lab = build(PoolSpec("none", more=mailing(tmp_path)))
    lab.start()
    leader = lab.wait_for_leader()
    one, two = lab.peers(leader)
    before = lab.newest_run()
    assert "scheduler" not in run_monitor(one, tmp_path)
    lab.net.cut(lab.hosts.index(leader) + 1)
    lab.wait_for_run_after(before)
    wait_until(
        lambda: len(lab.journal.running()) == 2 or None,
        lab.spec.settle_timeout,
        lambda: "the sides do not both lead",
    )
    time.sleep(CLOCK_SLACK + 0.5)  # A shorter split may be reported only as possible.
    lab.net.mend(lab.hosts.index(leader) + 1)
    lab.wait_for_leader()
    said = wait_for_mail(one, tmp_path, "two schedulers ran at once for", lab)
    assert leader.name in said
    past = two.cli("monitor", "--since", "1h", "--format", "json")
    assert past.returncode == 2
    assert "two_schedulers" in {one["what"] for one in json.loads(past.stdout)["failures"]}
    assert leader.name in wait_until(
        lambda: split_brain_note(two), START_TIMEOUT, lambda: "no note"
    )
    assert 'name="split_brain_ended"' in two.get("/metrics")[1]
    assert moves(two)[-1]["split"]["is_certain"]
    first, second = leaders_on_page(two)[-2:]
    assert second[0] < first[1]


def write_long_history(host: Host, lines: int, seconds_apart: int) -> None:
    """Write a history of reloads that ends now."""
    directory, now = host.home / "state", time.time()
    directory.mkdir(exist_ok=True)
    line = {"member": host.name, "term": 64, "role": "PASSIVE", "was": None, "cause": None}
    line |= {"because": "reload: HAD_LEASE_DURATION: 3 -> 10, applied (SIGHUP)", "operator": None}
    with (directory / "history").open("w") as file:
        for left in range(lines, 0, -1):
            at = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(now - left * seconds_apart))
            file.write(json.dumps({"time": at, **line}, separators=(",", ":")) + "\n")


def test_the_last_day_of_very_long_histories_can_be_read(build: Build, tmp_path: Path) -> None:
    """Each history has ten times the default size, and one day of it needs several messages."""
    lab = build(PoolSpec("majority", more=(*mailing(tmp_path), ("MAX_HAD_HISTORY", 0))))
    for host in lab.hosts:
        write_long_history(host, lines=230_000, seconds_apart=100)
        assert (host.home / "state/history").stat().st_size > 40 << 20
    lab.start()
    leader = lab.switch_to_long_lease()
    standby = lab.peers(leader)[0]

    def page_has_all() -> bool:
        timeline = json.loads(standby.get("/timeline.json")[1])
        return bool(timeline["leaders"]) and not timeline["missing"]

    wait_until(page_has_all, START_TIMEOUT, lambda: standby.get("/timeline.json")[1])
    lines = run_hadelect(standby, "history", "--pool", "--since", "24h").splitlines()
    for host in lab.hosts:
        assert 850 < sum(host.name in line and "reload" in line for line in lines) <= 864
    assert leader.name in run_hadelect(standby, "history", "--moves", "--since", "24h")
    wait_until(
        lambda: not standby.cli("monitor", "--since", "1m").returncode, START_TIMEOUT, standby.tail
    )
    assert lab.wait_for_leader() is leader
