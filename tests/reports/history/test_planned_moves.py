"""cm1 hands over to cm2 at 100, and is switched off, so that its history cannot be read."""

import pytest

from hadelect.core.frozen import replace
from hadelect.reports.history.leaders import Answers, in_order
from hadelect.reports.history.milestones import Mark, Milestone
from hadelect.reports.history.moves import moves_in
from tests.reports.history.two_leaders import leads, loses_leader


@pytest.mark.parametrize("seconds", [2.5, None], ids=["named", "older_release"])
def test_the_gap_begins_at_the_end_that_the_old_leader_has_named(seconds):
    events = [
        Milestone(10, "cm2", Mark.FOLLOWS, 64, other="cm1"),
        replace(loses_leader(100, cause="handover"), ended_before=seconds),
        *leads(100, "cm2", 65, "handover"),
    ]
    answers = Answers(1000, frozenset({"cm2"}), {}, unread=frozenset({"cm1"}))
    *_, move = moves_in(in_order(events), answers)
    assert (move["from"], move["gap_seconds"]) == ("cm1", seconds)
