"""A Slurm cluster with hadelect is never worse off than the same cluster without it."""

import os

import pytest

from tests.real import slurm_site
from tests.real.disturbances import HAS_HADELECT, assert_no_harm
from tests.real.slurm_disturbances import (
    ROUNDS,
    SETTINGS,
    SIBLING,
    SlurmUsers,
    standby_and_witness_get_a_newer_slurm,
)


class TestOnOneSite:
    @pytest.fixture(scope="class")
    @classmethod
    def users(cls, root, package, tmp_path_factory):
        home, ours = tmp_path_factory.mktemp("disturbed"), package if HAS_HADELECT else None
        with slurm_site.running(home, root, ours, SETTINGS, more=[SIBLING]) as cluster:
            yield SlurmUsers(cluster)

    @pytest.mark.parametrize("name", ROUNDS)
    def test_no_harm_is_done(self, users, name):
        assert_no_harm(users, ROUNDS[name])


@pytest.mark.skipif(not os.environ.get("HADELECT_NEWEST"), reason="it needs NEWEST=1")
class TestWithTwoReleases:
    @pytest.fixture
    def users(self, stable_root, package, tmp_path):
        ours = package if HAS_HADELECT else None
        with slurm_site.running(tmp_path, stable_root, ours, SETTINGS) as cluster:
            yield SlurmUsers(cluster)

    def test_slurm_is_not_upgraded_unasked(self, users):
        users.desk = users.cluster.node
        assert_no_harm(users, [standby_and_witness_get_a_newer_slurm])
