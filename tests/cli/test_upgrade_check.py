"""The package's check names the members whose release is too old."""

import pytest

from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.setup.upgrade_check import old_members
from tests.cli.stand_in_members import StandInPool, healthy_status


@pytest.mark.parametrize(
    ("version", "is_reachable", "is_named"),
    [("0.7.0", True, True), ("0.7.0", False, False), ("0.8.0", True, False)],
)
def test_only_a_reachable_member_before_0_8_0_holds_the_upgrade_up(
    pool: StandInPool, hadelect, version: str, *, is_reachable: bool, is_named: bool
) -> None:
    reply = healthy_status(pool.names, pool.names[1])
    late = reply.members[2]
    late.version, late.reachable = version, is_reachable
    pool.start_local(reply)
    advice = f"{late.member} runs hadelect 0.7.0, which is too old; upgrade it to 0.8.0 first"
    assert old_members(ConfigSource(pool.config)) == ([advice] if is_named else [])


def test_a_stopped_pool_can_be_upgraded(pool: StandInPool, hadelect) -> None:
    assert old_members(ConfigSource(pool.config)) == []
