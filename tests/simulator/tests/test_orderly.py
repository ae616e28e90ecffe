"""Days with only clean stops and boots."""

import pytest

from hadelect.core.queries import stopping_voters
from hadelect.core.replication import last_writes
from hadelect.core.scheduler import start_gate
from tests.simulator.days.swarm import bad_day
from tests.simulator.referees.election_referee import BrokenPromise
from tests.support.seeds import few_first


@pytest.mark.ci
@pytest.mark.parametrize("seed", few_first(range(30), 3))
def test_clean_stops_and_boots_in_any_order_lose_nothing_and_need_no_consent(seed) -> None:
    assert bad_day(seed, kind="orderly").counters["orderly stops of the whole pool"]


@pytest.mark.full
@pytest.mark.parametrize(
    ("module", "rule", "fault"),
    [
        (last_writes, "are_awaited", "starts without writes"),
        (stopping_voters, "must_stay", "a clean stop has killed"),
        (start_gate, "count_mark_as_start", "no agreement"),
    ],
)
def test_these_days_fail_without_one_of_the_rules(monkeypatch, module, rule, fault) -> None:
    def run_days() -> None:
        for seed in range(100):
            bad_day(seed, kind="orderly")

    monkeypatch.setattr(module, rule, lambda *_: False)
    with pytest.raises(BrokenPromise, match=fault):
        run_days()
