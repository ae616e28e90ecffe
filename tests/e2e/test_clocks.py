"""The wall clock sets the times in the log, and influences no decision."""

import signal
import time
from datetime import UTC, datetime

from tests.e2e.host import Host, Part
from tests.e2e.lab import Build, PoolSpec
from tests.e2e.wall_clock import set_clock, with_clock
from tests.support.waiting import wait_until

HOUR = 3600


def log_time_is_ahead(host: Host, ahead: int) -> bool:
    """Return whether the newest line of the log is about `ahead` seconds ahead of our clock."""
    stamps = [line.split(" ")[0] for line in host.log.read_text().splitlines() if "Z " in line]
    newest = datetime.strptime(stamps[-1], "%Y-%m-%dT%H:%M:%S.%fZ").replace(tzinfo=UTC)
    return abs((newest - datetime.now(UTC)).total_seconds() - ahead) < HOUR / 6


def test_a_jump_of_the_wall_clock_does_not_move_the_scheduler(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode))
    clock = lab[0].home / "clock"
    clock.write_text("+0\n")
    for host in lab.hosts:
        with_clock(lab, host, clock)
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    before = lab.newest_run()
    for ahead in (HOUR, -HOUR):
        set_clock(clock, ahead)
        for host in lab.hosts:
            host.signal(signal.SIGHUP, Part.SUPERVISOR)  # The reload writes a line to the log.
            wait_until(
                lambda: log_time_is_ahead(host, ahead),  # noqa: B023
                lab.spec.settle_timeout,
                lambda: f"{host}: no jump",  # noqa: B023
            )
        time.sleep(2 * lab.lease)
    assert lab.wait_for_one_scheduler() is leader
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()
