"""The shown lag is never less than the real lag, and is 0 if nothing can be lost."""

import sys
import time

from tests.e2e.administrator import one_line, run_hadelect
from tests.e2e.growing_log import REPORT_DELAY_NS, lag
from tests.e2e.replicas import Replicated, write_scripts
from tests.support.waiting import wait_until


def test_equal_copies_show_a_lag_of_0_and_a_missing_copy_shows_none(
    keyed: Replicated, mode: str
) -> None:
    """The scheduler writes nothing. One member's replication daemon has not been started yet."""
    pool = keyed(mode, manner="plain")
    *two, late = pool.lab.hosts
    for host in two:
        write_scripts(pool.state(host), 3)
    pool.lab.start(late)
    pool.start_without_the_others(*two)
    leader = pool.lab.switch_to_long_lease(*two, lease=5)
    lines = run_hadelect(leader, "status", code=1).splitlines()
    (row,) = [line for line in lines if line.startswith(late.name)]
    assert " none no: " in one_line(row), "COPY, with no lag, and TAKES OVER"
    pool.start(late)

    def equal() -> bool:
        copies = pool.copies(leader).values()
        return [copy and copy["lag_seconds"] for copy in copies] == [0, 0, 0]

    wait_until(equal, pool.lab.spec.settle_timeout, lambda: f"{pool.copies(leader)}")
    pool.wait_for_scripts(3)


def test_writes_through_mmap_are_copied_within_the_shown_lag(keyed: Replicated) -> None:
    """The scheduler writes the time into a mapped file, so a copy shows its own age."""
    pool = keyed("majority", manner="maps_a_file")
    pool.start_all()
    standby = pool.lab.peers(pool.lab.switch_to_long_lease())[0]
    counter = pool.state(standby) / "counter"
    wait_until(counter.exists, pool.lab.spec.settle_timeout, standby.tail)
    seen: set[int] = set()

    def went_on() -> bool:
        asked, shown = time.monotonic_ns(), lag(standby)
        written = int.from_bytes(counter.read_bytes()[:8], sys.byteorder)
        assert not written or asked - written <= shown * 1e9 + REPORT_DELAY_NS
        seen.add(written)
        return len(seen) > 8

    wait_until(went_on, 10 + pool.lab.spec.settle_timeout, lambda: f"the copy stands still: {seen}")
