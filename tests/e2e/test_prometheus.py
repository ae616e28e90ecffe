"""A real Prometheus, with the rules and the dashboard's queries that we ship."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest

from tests.e2e import slurm
from tests.e2e.host import Host
from tests.e2e.lab import FAILURE_REPORT, LONG_LEASE, Build, Lab, PoolSpec
from tests.e2e.prometheus_server import OUR_LABELS, RULES, Prometheus, program, prometheus
from tests.e2e.replicas import Replicas
from tests.e2e.split_reports import moves, split_brain_note
from tests.support.waiting import wait_until

DASHBOARD = Path(__file__).parents[2] / "deploy" / "grafana" / "hadelect.json"
PANELS = json.loads(DASHBOARD.read_text())["panels"]


def with_clashing_labels(series: re.Match[str]) -> str:
    """Return an input series as Prometheus stores it if its target has each of our labels."""
    renamed = re.sub(rf'\b({"|".join(OUR_LABELS)})="', r'exported_\1="', series[0])
    return renamed + "".join(f', {label}="of the site"' for label in OUR_LABELS)


@pytest.mark.timeout(900)
@pytest.mark.all_variants
@pytest.mark.parametrize("has_clashes", [False, True])
def test_promtool_accepts_the_rules_and_passes_their_tests(tmp_path, has_clashes) -> None:
    shutil.copytree(RULES, tmp_path, dirs_exist_ok=True)
    cases = tmp_path / "hadelect.rules.test.yml"
    if has_clashes:
        cases.write_text(re.sub(r"series: '\w+{[^}]*", with_clashing_labels, cases.read_text()))
    for words in (("check", "rules", "hadelect.rules.yml"), ("test", "rules", cases.name)):
        done = subprocess.run(
            [program("promtool"), *words],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr


def as_grafana_asks(target: dict) -> str:
    return target["expr"].replace("$pool", "pool").replace("$__rate_interval", "10s")


def panel_query(title: str) -> str:
    """Return the sum of all that a panel shows."""
    (panel,) = [one for one in PANELS if one["title"] == title]
    return f"sum({as_grafana_asks(panel['targets'][0])})"


def wait_for_data_in_every_panel(seen: Prometheus) -> None:
    for panel in PANELS:
        for target in panel["targets"]:
            asked = as_grafana_asks(target)
            if panel["title"] == "Cut links":
                asked = asked.replace("== 0", "== 1")  # No link is cut.
            if panel["title"] == "Faults":
                asked += " or vector(0)"  # The pool may have no fault.
            wait_for(
                lambda asked=asked: seen.ask("query", query=asked)["result"], f"data of {asked}"
            )


def wait_for(holds: Callable[[], object], words: str, within: float = 30.0) -> None:
    wait_until(lambda: holds() or None, within, lambda: f"still waiting for {words}")


def test_the_dashboard_has_data_and_one_standbys_metrics_suffice_for_alerts(
    build: Build, tmp_path: Path
) -> None:
    lab = build(PoolSpec("majority", preset="fast"))
    program("prometheus")
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    last = lab.peers(leader)[0]
    with prometheus(tmp_path / "all", last, lab.hosts, like_a_site=True) as seen:
        wait_for(lambda: seen.value("sum(up)") == 6, "each member to be scraped twice")
        wait_for(lambda: seen.value(panel_query("Leader")) == 1, "one leader")
        wait_for(lambda: seen.value(panel_query("Members that answer")) == 3, "three members")
        wait_for(lambda: seen.value("max(hadelect_redundancy)") == 1, "redundancy")
        assert "HadelectNoLeader" not in seen.firing()
        wait_for_data_in_every_panel(seen)
    with prometheus(tmp_path / "one", last, [last]) as seen:
        wait_for(lambda: seen.value("max(hadelect_peer_controllee_up)") == 1, "a peer's scheduler")
        # Alerts may fire until the first scrape.
        wait_for(lambda: not seen.firing(), "all alerts to end")
        for host in lab.peers(last):
            host.power_off()
        wanted = {"HadelectNoLeader", "HadelectPeerDown", "HadelectRedundancyLost"}
        wait_for(lambda: wanted <= seen.firing(), f"{wanted} to fire")


SPLIT_SECONDS = 20
ALERT_SECONDS = 120  # Most alerts wait for a minute.
LOST = {"HadelectPeerDown", "HadelectRedundancyLost"}
FIRED = {
    "drain": set(),
    "standby": LOST,
    "outage": {"HadelectUsersNotServed", "HadelectNoLeader", "HadelectControlleeDown", *LOST},
    "split": {"HadelectSplitBrain"},
}


def test_each_situation_fires_exactly_its_alerts(build: Build, tmp_path: Path) -> None:
    """Four pools run at once, with the rules as they are shipped, and a site's own scrape job."""
    program("prometheus")
    more = (("HAD_LEASE_DURATION", LONG_LEASE),)
    witnessed = PoolSpec("majority", witnesses=1, servers=1, preset="", more=more)
    labs = {name: build(witnessed) for name in ("drain", "standby", "outage")}
    labs["split"] = build(PoolSpec("none", hosts=2, servers=1, preset="", more=more))
    for host in labs["outage"].hosts:
        host.environment["HADELECT_POOL_NAME"] = "queue"
    for lab in labs.values():
        lab.start()
    for lab in labs.values():
        lab.make_leader(lab[0])
    with ExitStack() as stack:
        seen = {
            name: stack.enter_context(
                prometheus(
                    tmp_path / name, lab.servers[0], lab.hosts, hurried=False, like_a_site=True
                )
            )
            for name, lab in labs.items()
        }
        for one in seen.values():
            wait_for(lambda one=one: one.value("min(hadelect_redundancy)") == 1, "a scrape")

        drained = labs["drain"][0]
        assert drained.cli("drain", drained.name, within=ALERT_SECONDS).returncode == 0
        labs["drain"].wait_for_leader()
        for host in (drained, labs["standby"][1], *labs["outage"].hosts[:2]):
            host.power_off()
        split_twice(labs["split"], seen["split"])

        for name, wanted in FIRED.items():
            has_fired = lambda name=name, wanted=wanted: wanted <= seen[name].fired()  # noqa: E731
            wait_for(has_fired, f"{wanted} to fire", ALERT_SECONDS)
        drained.new_boot()
        drained.start()
        wait_for(lambda: seen["drain"].value("max(hadelect_drained)") == 1, "the drained member")
        assert {name: one.fired() for name, one in seen.items()} == FIRED
        # This alert is pending, but has not fired yet.
        assert seen["drain"].value('ALERTS{alertname="HadelectDrainedTooLong"}') == 1
        assert seen["outage"].description("HadelectUsersNotServed") == (
            "`hadelect --pool-name queue status` names the cause."
            " See `hadelect --pool-name queue help too_few_members`."
        )
    for name in ("drain", "standby", "outage"):
        assert [
            split_brain_note(host)
            for host in labs[name].hosts
            if host.up and split_brain_note(host)
        ] == []


@pytest.mark.timeout(900)
def test_a_removed_member_neither_fires_nor_silences_an_alert(build: Build, tmp_path: Path) -> None:
    """Prometheus goes on scraping both daemons of all four machines."""
    program("prometheus")
    lab = build(
        PoolSpec(
            "majority", hosts=4, servers=1, preset="", more=(("HAD_LEASE_DURATION", LONG_LEASE),)
        )
    )
    replicas = Replicas(lab, REPLICATION_HTTP_ADDRESS=":9461")
    replicas.start_all()
    retired = replicas.wait_for_current_copies()
    *staying, dead = lab.peers(retired)
    with prometheus(
        tmp_path / "prometheus", lab.servers[0], lab.hosts, hurried=False, ports=(9460, 9461)
    ) as seen:

        def remove(host: Host) -> None:
            done = staying[0].cli("member", "remove", host.name, within=ALERT_SECONDS)
            assert done.returncode == 0, done.stdout + done.stderr

        def series_of(host: Host) -> set[str]:
            ours = '__name__=~"hadelect.*|ALERTS", __name__!="hadelect_build_info"'
            labels = ("peer", "member", "instance")
            about = (f'{{{ours}, {label}=~"{host.address}:.*"}}' for label in labels)
            return seen.labels("__name__", " or ".join(about))

        def wait_until_forgotten(host: Host) -> None:
            wait_until(lambda: not series_of(host), ALERT_SECONDS, lambda: str(series_of(host)))

        wait_for(lambda: seen.value("sum(up)") == 8, "all daemons")
        assert series_of(retired)
        remove(retired)
        wait_until_forgotten(retired)

        lab.wait_for_leader(*staying, dead)
        dead.power_off()
        wait_for(lambda: seen.firing() >= LOST, f"{LOST} to fire", ALERT_SECONDS)
        remove(dead)
        wait_until_forgotten(dead)
        dead.new_boot()
        replicas.start_all(dead)
        wait_for(lambda: seen.value("sum(up)") == 8, "the restarted machine")
        wait_until_forgotten(dead)
        assert seen.fired() - {"HadelectDegraded"} == LOST
        degraded = 'last_over_time(ALERTS{alertname="HadelectDegraded", alertstate="firing"}[1h])'
        assert seen.labels("name", degraded) <= {"needs_both_members"}

        # Without a leader, the last member calls the removed members again, because its HAD_LIST
        # still names them. They must not reappear in its metrics.
        lab.wait_for_leader(*staying).power_off()
        dead.power_off()
        wanted = FIRED["outage"] - LOST
        wait_for(lambda: wanted <= seen.firing(), f"{wanted} to fire", ALERT_SECONDS)
        assert series_of(retired) == series_of(dead) == set()


@pytest.mark.timeout(900)
def test_each_loss_of_jobs_raises_an_alert_and_a_planned_move_none(tmp_path: Path, request) -> None:
    program("prometheus")
    slurm.INSTALLED.require()
    with (
        closing(slurm.SlurmLab(tmp_path)) as pool,
        prometheus(tmp_path / "prometheus", pool.node, pool.heads, hurried=False) as seen,
    ):
        request.node.stash[FAILURE_REPORT] = pool.failure_report
        for head in pool.heads:
            shutil.copy(slurm.DEPLOY / "hadelect.conf", head.config)
        pool.boot()

        def losses() -> set[str]:
            return seen.labels("lost_at", 'ALERTS{alertname="HadelectJobsLost"}')

        def healthy_leader() -> slurm.SlurmHeadNode:
            status = partial(pool.heads[0].cli, "status", within=ALERT_SECONDS)
            wait_until(lambda: status().returncode == 0, ALERT_SECONDS, lambda: status().stdout)
            return pool.wait_for_leader()

        def move() -> None:
            old = healthy_leader()
            pool.submit(1, "--hold", "--wrap=true")
            pool.make_leader(next(head for head in pool.heads if head is not old))
            time.sleep(10)  # Wait for three scrapes.

        def lose_a_job() -> set[str]:
            old, before = healthy_leader(), losses()
            old.replication.kill()
            (job,) = pool.submit(1, "--hold", "--wrap=true")
            pool.cut(old)
            wait_for(lambda: losses() - before, "a new alert", ALERT_SECONDS)
            pool.wait_for_leader()
            assert job not in pool.jobs()
            pool.net.mend(old.number)
            old.new_boot()
            old.boot()
            return losses()

        move()
        assert "HadelectJobsLost" not in seen.fired()
        first = lose_a_job()
        assert seen.description("HadelectJobsLost").startswith("`hadelect lost` ")
        move()
        assert losses() == first
        assert lose_a_job().isdisjoint(first)
        ever = 'last_over_time(ALERTS{alertname="HadelectJobsLost", alertstate="firing"}[1h])'
        assert seen.value(f"count({ever})") == 2


def split_twice(lab: Lab, seen: Prometheus) -> None:
    """Cause two splits. During the second split, the administrator stops one of the leaders."""
    first, second = lab.hosts
    split_pool(lab)
    time.sleep(SPLIT_SECONDS)
    lab.net.join(first.number, second.number)
    assert lab.wait_for_leader() is first
    wait_for(lambda: split_brain_note(first) and split_brain_note(second), "both notes")
    wait_for(lambda: "HadelectSplitBrain" in seen.firing(), "the alert")
    assert f"{first.name} and {second.name} both ran a scheduler for " in split_brain_note(first)
    begin, end = moves(first)[-2:]
    assert (begin["to"], begin["split"]["members"]) == (second.name, [first.name, second.name])
    assert begin["split"]["seconds"] >= SPLIT_SECONDS
    assert (end["from"], end["to"], end["gap_seconds"]) == (second.name, first.name, 0)

    old = split_brain_note(first)
    split_pool(lab)
    assert second.end() == 0
    lab.net.join(first.number, second.number)
    second.start()
    wait_for(
        lambda: split_brain_note(first) != old and split_brain_note(second),
        "both new notes",
    )
    # The split must be found even if --since leaves out the start of the first scheduler.
    since = moves(first, "--since", end["time"][:19])
    assert [(move["to"], move["split"] is not None) for move in since][-2:] == [
        (second.name, True),
        (first.name, True),
    ]


def split_pool(lab: Lab) -> None:
    lab.net.part(lab[0].number, lab[1].number)
    wait_for(lambda: len(lab.journal.running()) == 2, "a second scheduler")
