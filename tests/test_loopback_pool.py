"""Three real HADs on loopback, which need no rights at all.

Unlike docs/test_trial_pool.py, this checks that no two schedulers overlap, and that the metrics of
all members agree with the scheduler's journal.
"""

import http.client
from contextlib import closing

import pytest
from prometheus_client.parser import text_string_to_metric_families

from hadelect.cli.demo.journal import judge, recent
from hadelect.cli.demo.pool import Blow, DemoPool
from tests.support.ports import free_ports
from tests.support.processes import ROOT, run_hadelect
from tests.support.waiting import PATIENCE_S, wait_until


@pytest.fixture
def pool(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with DemoPool(3, "majority", ("HAD_USE_PRIMARY=true", "HAD_PRESET=default")) as made:
        yield made


def scraped(port, name):
    """Return the value of this metric, or None while the member does not listen."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        try:
            connection.request("GET", "/metrics")
        except ConnectionRefusedError:
            return None
        families = text_string_to_metric_families(connection.getresponse().read().decode())
    return next(family.samples[0].value for family in families if family.name == name)


def test_a_pool_elects_fails_over_and_returns_to_its_primary(pool):
    primary, *others = pool.members
    ports = {}
    for member in pool.members:
        (ports[member.name],) = free_ports(1)
        with member.config.open("a") as config:
            config.write(f"HAD_HTTP_ADDRESS = 127.0.0.1:{ports[member.name]}\n")

    def one_leads_of(candidates):
        """The scheduler's journal, the metrics and `hadelect leader` must name the same member."""
        newest = max(recent(pool.journal).runs, key=lambda run: run.last, default=None)
        if newest is None or pool.member(newest.member) not in candidates:
            return False
        living = [member.name for member in pool.members if member.is_up()]
        return (
            all(scraped(ports[it], "hadelect_is_leader") == (it == newest.member) for it in living)
            and run_hadelect("leader", "--config", others[-1].config).stdout == f"{newest.member}\n"
        )

    def logs():
        files = sorted([*pool.directory.glob("*/stderr"), *pool.directory.glob("*/log")])
        return "".join(f"\n{file}:\n{file.read_text()}" for file in files)

    pool.start()
    wait_until(lambda: one_leads_of([primary]), otherwise=logs)

    primary.hit(Blow.KILL_SUPERVISOR)
    primary.process.wait(PATIENCE_S)
    wait_until(lambda: one_leads_of(others) and primary.daemon() is None, otherwise=logs)

    primary.start()
    wait_until(lambda: one_leads_of([primary]), otherwise=logs)

    pool.end()
    assert judge(pool.journal.read_text()).overlaps == (), logs()
