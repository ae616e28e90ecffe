"""A replication daemon that is still starting explains all that is wrong with its copy."""

import pytest

from hadelect.admin.client.drill import _is_getting_ready
from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import Hold
from hadelect.had.replication_client import STARTING
from hadelect.reports.faults.health import judge_pool
from tests.reports.faults.pools import COPY, A, B, view_of

LEADER = {"replica": replace(COPY, unreachable=((B, "connection refused"),))}
STANDBY = {"replica": Replica(problem=STARTING, needs_consent=True), "fit": False}


@pytest.mark.parametrize("hold", [None, Hold(A, True, "a test", 1, 0)], ids=["usual", "paused"])
def test_the_standby_has_only_that_fault(hold):
    unfit = replace(STARTING, name="", text="the pool is paused") if hold else STARTING
    health = judge_pool(view_of(hold=hold, cm1=LEADER, cm2={**STANDBY, "unfit": unfit}))
    assert [one.name for one in health.degrading if one.member] == ["member_starting"]


@pytest.mark.parametrize("drained", [False, True])
def test_a_drill_waits_for_it_unless_there_is_another_fault(drained):
    view = view_of(cm1=LEADER, cm2={**STANDBY, "unfit": STARTING, "drained": drained})
    assert _is_getting_ready(view, judge_pool(view)) != drained
