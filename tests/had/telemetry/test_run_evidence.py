"""The lines that say for how long a scheduler ran while another member may have led."""

import pytest

from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Arbitration, ControlleeState
from hadelect.had.telemetry.run_evidence import RunEvidence
from tests.core.member import A, B, leader_of, rules_of

YEAR_MS = 365 * 86_400_000


class Leader:
    """A leader whose scheduler runs, and whose lease ends at 7000."""

    def __init__(self, mode: Arbitration = Arbitration.MAJORITY, *, shares_state=False, **options):
        rules = replace(rules_of(A, mode, (A, B)), shares_state=shares_state)
        self.state = leader_of(rules, B).state
        self.killed_at, self.lines = 0, []
        self.evidence = RunEvidence(
            lambda: rules,
            lambda: self.killed_at,
            lambda one: self.lines.append(one.event.as_dict()),
            **options,
        )
        self.step(4000, until=7000)

    def step(self, now: int, scheduler: str = "running", until: int = 0) -> None:
        leading = replace(self.state.leading, authority_until=until, deadline=until - 500)
        controllee = replace(self.state.controllee, state=ControlleeState(scheduler))
        new = replace(
            self.state, now=now, controllee=controllee, leading=leading if until else None
        )
        self.evidence.stepped(self.state, new)


@pytest.mark.parametrize(
    ("killed_at", "now", "lines"),
    [
        (6500, 6510, []),
        (0, 20_000, []),
        (7000, 20_000, [("killed_in_time", 13_000)]),
        (7001, 20_000, [("killed_late", 12_999)]),
    ],
)
def test_a_kill_is_judged_once_by_the_end_of_the_lease(killed_at, now, lines) -> None:
    leader = Leader()
    leader.killed_at = killed_at
    for at in (now, 30_000):
        leader.step(at, "stopped")
    assert [(one["kind"], one["ended_ms"]) for one in leader.lines] == lines


def test_a_failed_kill_has_one_line_when_the_lease_has_ended() -> None:
    leader = Leader()
    leader.step(6900, "stop_failed", until=7000)
    assert leader.lines == []
    for at in (7000, 8000):
        leader.step(at, "stop_failed")
    assert [one["kind"] for one in leader.lines] == ["outlives_lease"]


@pytest.mark.parametrize(
    ("is_external", "kind"), [(True, "killed_in_time"), (False, "killed_late")]
)
def test_after_a_failed_stop_the_kill_time_is_trusted_only_for_an_external_scheduler(
    is_external, kind
) -> None:
    leader = Leader(is_external=is_external)
    leader.step(7000, "stop_failed")
    leader.killed_at = 6500
    for at in (9000, 9500):
        leader.step(at, "stopped")
    assert [one["kind"] for one in leader.lines] == ["outlives_lease", kind]


def test_a_late_end_on_a_shared_state_says_what_may_be_damaged() -> None:
    leader = Leader(shares_state=True)
    for at, scheduler in ((7000, "stop_failed"), (9000, "stopped")):
        leader.step(at, scheduler)
    assert "the shared state may be damaged" in leader.lines[-1]["advice"]


def test_a_failed_kill_gets_its_end_even_if_the_supervisor_names_no_time() -> None:
    leader = Leader()
    for at, scheduler in ((7000, "stop_failed"), (9000, "stopped"), (9500, "stopped")):
        leader.step(at, scheduler)
    assert [one["kind"] for one in leader.lines] == ["outlives_lease", "killed_late"]


@pytest.mark.parametrize("mode", [Arbitration.NONE, Arbitration.MAJORITY])
def test_a_year_without_a_head_node_takes_few_lines(mode) -> None:
    leader, now = Leader(mode), 4000
    while (now := round(now * 1.02)) < YEAR_MS:
        leader.step(now, until=now + 3000)
    assert len(leader.lines) in (range(20, 30) if mode is Arbitration.NONE else [0])


def test_a_daemon_that_wakes_after_the_deadline_does_not_say_that_its_scheduler_runs() -> None:
    leader = Leader(Arbitration.NONE)
    leader.step(6900, until=7000)
    assert leader.lines == []
