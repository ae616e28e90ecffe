import pytest

from tests.simulator.outages import LEASE_MS, harm_of, outages


@pytest.mark.ci
@pytest.mark.parametrize("outage", list(outages()), ids=str)
def test_a_scheduler_runs_soon_after_an_outage_that_ends_with_the_lease(outage):
    without_ms, is_lost = harm_of(outage, LEASE_MS)
    assert without_ms <= 2000
    assert not (is_lost and outage.hits_all)
