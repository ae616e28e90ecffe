"""A member loses its disk, and with it the record of its promise to the leader."""

import shutil

from tests.e2e.judge import assert_no_overlap
from tests.e2e.lab import PoolSpec

LONG = 14  # Seconds: the lease of the pool.
# A member with an empty disk is mute for 15 s, and the old leader may run for one more lease.
SILENCE = 16 + LONG


def test_a_voter_with_an_empty_disk_and_a_shorter_lease_causes_no_overlap(build):
    """The cut-off leader still has the LONG lease, while the others restart with a short one."""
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
    assert_no_overlap(lab.journal)  # The term may fall, because no voter remembered the last term.
