"""A disk is lost, and with it what its member had promised: never two, in mode majority."""

import shutil

from tests.e2e.faults import proves
from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import PoolSpec

LONG = 14  # Seconds: the lease of the pool.
SILENCE = 16 + LONG  # Whoever lost its disk is silent for 15 s; the old leader lives for a lease.


@proves("voter_disk_lost", mode="majority")
def test_a_replaced_disk_and_a_file_with_the_default_lease(build):
    """The leader may act for 14 s unheard. The voter that promised it so much comes back with an
    empty disk and the default lease of 3 s, beside a member that is new: they must wait.
    """
    lab = build(PoolSpec("majority", preset="", more=(("HAD_LEASE_DURATION", LONG),)))
    first, second, new = lab.hosts
    lab.start(first, second)
    old = lab.wait_for_leader(first, second, within=lab.spec.settle_timeout + SILENCE)
    before = lab.newest_run()
    voter = second if old is first else first
    lab.net.cut(old.number)
    voter.power_off()
    shutil.rmtree(voter.home / "state")
    for host in (voter, new):
        host.configure({**lab.settings(host), "HAD_LEASE_DURATION": 3})
    lab.start(voter, new)
    assert (
        lab.wait_for_run_after(before, within=lab.spec.settle_timeout + SILENCE).member != old.name
    )
    lab.net.mend(old.number)
    lab.wait_for_leader()
    assert_no_overlap(lab.journal)  # The term may fall: who knew the last one was not heard.
