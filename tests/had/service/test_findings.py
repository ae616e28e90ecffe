"""How long a finding must last before it is confirmed."""

import pytest

from hadelect.core.vocabulary import Outcome
from hadelect.had.service.findings import CheckTiming, Comparison, Findings, SetupMatch
from hadelect.schedulers.service import Obstacle, QueryResult, Severity

DONE, SILENT = QueryResult(Outcome.DONE), QueryResult(Outcome.FAILED, "timed out")
NO_MUNGE = Obstacle(Severity.UNABLE, "no munge", "munge_fails")
SAME, DIFFERS = Comparison(SetupMatch.SAME), Comparison(SetupMatch.DIFFERENT, "differs")


@pytest.fixture
def findings():
    """A member whose scheduler answered at second 0, and whose set-up matches the leader's."""
    findings = Findings(CheckTiming())
    findings.begin_run(0, runs=True)
    findings.note(0, DONE)
    assert findings.confirmed(0, (), SAME, others=False).has_fitted
    return findings


@pytest.mark.parametrize("is_downgrade", [False, True])
def test_an_older_release_is_confirmed_at_once(findings, is_downgrade):
    comparison = Comparison(SetupMatch.DIFFERENT, "older", is_downgrade=is_downgrade)
    assert bool(findings.confirmed(5, (), comparison, others=False).difference) is is_downgrade


def moves_at(findings, answers, others):
    """Check every 5 s, and return when the leader confirms that only it gets answers."""
    for now in range(5, 200, 5):
        if now in answers:
            findings.note(now, DONE)
        if findings.confirmed(now, (), SAME, others=now in others).serves_only_here:
            return now
    return None


def test_a_leader_confirms_after_a_while_that_only_it_gets_answers(findings):
    assert moves_at(findings, range(0, 200, 10), range(25, 200)) == 40


@pytest.mark.parametrize(
    ("answers", "others"),
    [(range(100, 200, 10), range(15, 111)), (range(0, 200, 30), range(200))],
    ids=["the others notice a stall first, and its end last", "each answer takes half a minute"],
)
def test_a_slow_scheduler_is_not_moved(findings, answers, others):
    assert moves_at(findings, answers, others) is None


def test_users_are_unserved_after_some_time_without_an_answer(findings):
    findings.note(20, SILENT)
    assert [findings.unserved(now) for now in (20, 30)] == ["", "timed out"]
    findings.begin_run(31, runs=True)
    assert not findings.unserved(32)


def test_an_obstacle_is_confirmed_only_when_it_has_lasted(findings):
    looks = [(5, [NO_MUNGE]), (10, []), (15, [NO_MUNGE]), (20, [NO_MUNGE]), (25, [NO_MUNGE])]
    counted = [
        now for now, found in looks if findings.confirmed(now, found, SAME, others=False).obstacles
    ]
    assert counted == [25]


def test_a_difference_of_the_files_is_reported_only_after_time_to_distribute_them(findings):
    seen = [findings.confirmed(now, (), DIFFERS, others=False).difference for now in (5, 45, 50)]
    assert seen == ["", "", "differs"]


def test_a_difference_counts_at_once_on_a_member_that_has_just_started():
    findings = Findings(CheckTiming())
    findings.begin_run(0, runs=True)
    findings.note(0, DONE)
    confirmed = findings.confirmed(0, (), DIFFERS, others=False)
    assert (confirmed.difference, confirmed.has_fitted) == ("differs", False)
