"""hadelect leaves a negotiator and a schedd alone while things around them go wrong."""

import pytest

from tests.real.disturbances import HAS_HADELECT, assert_no_harm
from tests.real.get_htcondor import SCHEDD
from tests.real.htcondor_disturbances import (
    ROUNDS,
    collector_of_the_leader_is_down,
    users_of_a_pool,
    wait_until_healthy,
)


@pytest.fixture(scope="module")
def users(root, package, tmp_path_factory, quiet):
    with quiet.busy(), users_of_a_pool(tmp_path_factory.mktemp("condor"), root, package) as users:
        yield users


@pytest.mark.parametrize("name", ROUNDS)
def test_no_harm_is_done(users, name):
    wait_until_healthy(users)
    if HAS_HADELECT and collector_of_the_leader_is_down in ROUNDS[name]:
        users.leader.sh(f"{SCHEDD} handover")
        users.login.wait_for(f"{SCHEDD} status", 120)
    with users.after_verdict:
        assert_no_harm(users, ROUNDS[name])
