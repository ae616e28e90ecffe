"""What a move loses of a replicated log that grows by 1,000 lines a second."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from tests.e2e.growing_log import FRESH, REPORT_DELAY_NS, Log, assert_log_is_complete, lag
from tests.e2e.host import Host
from tests.e2e.lab import Build, Lab, PoolSpec
from tests.support.waiting import wait_until


@dataclass(frozen=True, slots=True)
class Scrape:
    """A member's hadelect_replica_lag_seconds, and the time of the request."""

    ns: int
    lag: float

    @property
    def safe_ns(self) -> int:
        """The time up to which the standby had all writes, according to this lag."""
        return self.ns - int(self.lag * 1e9)


@contextmanager
def scraped(host: Host) -> Iterator[list[Scrape]]:
    """Read the host's lag again and again, until the end of the block."""
    scrapes: list[Scrape] = []
    enough = threading.Event()

    def scrape() -> None:
        while not enough.is_set():
            asked = time.monotonic_ns()
            lag = host.metric("hadelect_replica_lag_seconds")
            scrapes.append(Scrape(asked, lag))

    thread = threading.Thread(target=scrape)
    thread.start()
    yield scrapes
    enough.set()
    thread.join()


def start_pool(build: Build) -> tuple[Lab, Log, Host]:
    """Start a pool, and wait until the standbys' copies are current."""
    lab = build(PoolSpec("majority"))
    log = Log(lab)
    lab.start()
    for host in lab.hosts:
        host.start_replication()
    leader = lab.switch_to_long_lease(lease=5)
    backups = lab.peers(leader)

    def current() -> bool:
        return all(log.of(b).exists() and log.numbers(b) and lag(b) < FRESH for b in backups)

    wait_until(
        current,
        lab.spec.settle_timeout,
        lambda: f"lag {[lag(b) for b in backups]}\n{lab.failure_report()}",
    )
    return lab, log, leader


def test_a_handover_loses_no_line(build: Build) -> None:
    lab, log, leader = start_pool(build)
    for successor in lab.peers(leader):
        before = lab.newest_run()
        assert (
            lab.wait_for_leader().cli("handover", "--to", successor.name, "--wait", "20").returncode
            == 0
        )
        assert lab.wait_for_run_after(before).member == successor.name
    assert not log.lost()
    assert_log_is_complete(log, lab.wait_for_one_scheduler())
    lab.assert_no_overlap()


def test_a_lost_machine_costs_no_more_than_the_lag_that_was_shown(build: Build) -> None:
    lab, log, leader = start_pool(build)
    before = lab.newest_run()
    one, other = lab.peers(leader)
    with scraped(one) as ones, scraped(other) as others:
        time.sleep(1.5)  # Collect some scrapes.
        gone = time.monotonic_ns()
        lab.net.cut(leader.number)
        leader.power_off()
    winner = lab.host(lab.wait_for_run_after(before).member)
    lab.wait_for_one_scheduler()
    shown = [scrape for scrape in (ones if winner is one else others) if scrape.ns < gone]
    assert min(scrape.lag for scrape in shown) < FRESH
    best = max(shown, key=lambda scrape: scrape.safe_ns)
    unexpected = [r for r in log.lost() if r.ns < best.safe_ns - REPORT_DELAY_NS]
    assert not unexpected, f"{len(unexpected)} of {len(log.lost())} older than {best}"
    assert_log_is_complete(log, winner)
    lab.assert_no_overlap()
