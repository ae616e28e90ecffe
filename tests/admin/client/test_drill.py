"""A drill lets each head node catch up before its turn."""

import pytest

from hadelect.admin.client.drill import CatchUp
from hadelect.pb.control_pb2 import StatusReply


def pool(version="128.7", lag=20, problem="", reachable=True):
    replica = {"version": version, "lag_seconds": lag, "problem": problem}
    return StatusReply(members=[{"member": "cm1", "reachable": reachable, "replica": replica}])


def test_the_drill_waits_while_a_former_leader_checks_its_files():
    copy = CatchUp("cm1")
    views = [pool(), pool(lag=150), pool("129.1", 30), pool("129.1", 0.9)]
    assert [copy.goes_on(view) for view in views] == [True, True, True, False]


def test_the_drill_does_not_wait_for_ever_on_a_slow_link():
    copy = CatchUp("cm1")
    assert [copy.goes_on(pool(f"129.{number}")) for number in (1, 2, 3)] == [True, True, False]


@pytest.mark.parametrize(
    "view", [pool(problem="its disk is full"), pool(reachable=False), pool(""), StatusReply()]
)
def test_the_drill_does_not_wait_for_a_copy_that_cannot_catch_up(view):
    assert not CatchUp("cm1").goes_on(view)
