"""A ClassAd-log-like file that grows by 1 000 lines a second, replicated: what a move costs."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from tests.e2e.growing_log import FRESH, ON_ITS_WAY_NS, Log, lag, whole
from tests.e2e.host import Host
from tests.e2e.lab import Build, Lab, Pool
from tests.waiting import wait_until


@dataclass(frozen=True, slots=True)
class Scrape:
    """What a member's hadelect_replica_lag_seconds was, asked for at this instant."""

    ns: int
    lag: float

    @property
    def safe_ns(self) -> int:
        """What was written before this is said to survive."""
        return self.ns - int(self.lag * 1e9)


@contextmanager
def scraped(host: Host) -> Iterator[list[Scrape]]:
    """Its lag, asked for all the time."""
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


def started(build: Build) -> tuple[Lab, Log, Host]:
    """A pool whose backups are up to date while its leader writes."""
    lab = build(Pool("majority"))
    log = Log(lab)
    lab.start()
    for host in lab.hosts:
        host.start_replication()
    leader = lab.calm(lease=5)
    backups = lab.peers(leader)

    def current() -> bool:
        return all(log.of(b).exists() and log.numbers(b) and lag(b) < FRESH for b in backups)

    wait_until(current, lab.pool.bound, lambda: f"lag {[lag(b) for b in backups]}\n{lab.story()}")
    return lab, log, leader


def test_a_handover_loses_not_a_line(build: Build) -> None:
    """The new leader goes on at the very line at which the old one ended."""
    lab, log, leader = started(build)
    for successor in lab.peers(leader):
        before = lab.ran()
        assert lab.settled().cli("handover", "--to", successor.name, "--wait", "20").returncode == 0
        assert lab.moved(before).member == successor.name
    assert not log.lost()
    whole(log, lab.one())
    lab.never_two()


def test_a_lost_machine_costs_no_more_than_the_lag_that_was_shown(build: Build) -> None:
    """The leader's machine is gone at once. Whenever the winner's hadelect_replica_lag_seconds was
    scraped before, what was older than that then is not missing.
    """
    lab, log, leader = started(build)
    before = lab.ran()
    one, other = lab.peers(leader)
    with scraped(one) as ones, scraped(other) as others:
        time.sleep(1.5)  # It is written all the time: any moment is as good as another.
        gone = time.monotonic_ns()
        lab.net.cut(leader.number)
        leader.power_off()
    winner = lab.host(lab.moved(before).member)
    lab.one()
    shown = [scrape for scrape in (ones if winner is one else others) if scrape.ns < gone]
    assert min(scrape.lag for scrape in shown) < FRESH
    best = max(shown, key=lambda scrape: scrape.safe_ns)
    unexpected = [r for r in log.lost() if r.ns < best.safe_ns - ON_ITS_WAY_NS]
    assert not unexpected, f"{len(unexpected)} of {len(log.lost())} older than {best}"
    whole(log, winner)
    lab.never_two()
