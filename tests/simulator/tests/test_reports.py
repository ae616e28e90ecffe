"""The referee of the reports accepts what the commands say, and refuses false reports."""

from collections import Counter
from dataclasses import replace

import pytest

from hadelect.admin.monitor.failures import PoolFailure, What
from tests.simulator.days.swarm import bad_day
from tests.simulator.referees.report_reader import Reader, lines_of
from tests.simulator.referees.reports_referee import Judge, judge_reports
from tests.simulator.trace import Script

BOUND = 4.6
FAILS = ("power-off cm1", "run 15s")
RETURNS = ("power-on cm1", "run 30s")
SPLIT = ("pool 2 none", "run 5s", "cut cm1", "run 10s", "heal", "run 5s", "ask")
OUTAGE = (
    *("pool 3 majority", "run 5s", "power-off cm1 cm3", "run 20s"),
    *("power-on cm1 cm3", "run 15s", "ask"),
)
AFTER_A_STOP = (
    *("pool 3 majority", "run 5s", "power-off cm3", "run 1s", "stop cm1", "run 30s"),
    *("power-on cm3", "start cm1", "run 15s", "ask"),
)


def falsehoods(story, distort=lambda said: said):
    """Run the commands of a trace. At each "ask", an operator on cm2 gets the reports."""
    script, moments = Script(), []
    for command in story:
        if command == "ask":
            script.world.chronicle.note_moment(script.world)
            moments.append(script.world.chronicle.moments[-1])
        else:
            script.obey(command)
    chronicle, rules = script.world.chronicle, script.world.referees.slowest
    reader = Reader(chronicle, lines_of(chronicle), 0, BOUND)
    reports = [distort(reader.ask("cm2", moment)) for moment in moments]
    judges = (Judge(chronicle, rules, said, Counter()) for said in reports)
    return [text for judge in judges for text in judge.falsehoods(BOUND)]


@pytest.mark.ci
@pytest.mark.parametrize("mode", ["majority", "none", "lock"])
def test_a_primary_that_fails_twice_is_no_split_brain(mode):
    start = (f"pool 3 {mode} primary", "run 10s", "ask")
    assert not falsehoods((*start, *FAILS, *RETURNS, *FAILS, "ask", *RETURNS, "ask"))


def test_the_gap_includes_the_time_in_which_the_successor_could_not_stand():
    drained = ("pool 2 majority witness", "run 5s", "drain cm2", "run 1s")
    assert not falsehoods((*drained, *FAILS, "undrain cm2", "run 5s", "ask"))


@pytest.mark.parametrize("end", ["stop cm1", "kill cm1 daemon"])
def test_a_proof_that_is_recorded_late_does_not_shorten_the_gap(end):
    drained = ("pool 2 majority witness", "run 5s", "ask", "drain cm2", "run 1s", end, "run 90ms")
    assert not falsehoods((*drained, *FAILS, "undrain cm2", "run 5s", "ask", *RETURNS, "ask"))


@pytest.mark.parametrize(
    ("fault", "repair", "standing"),
    [
        (("stop cm3 cm2 cm1", "run 5s", "start cm2"), "start cm1 cm3", 1),
        (("cut cm2",), "heal", 0),
    ],
    ids=["slow_start", "only_cut_off"],
)
def test_an_outage_is_withdrawn_only_if_a_scheduler_ran(fault, repair, standing):
    counts = []

    def count(said):
        counts.append(sum(one.what is What.NO_SCHEDULER for one in said.standing))
        return said

    during = ("pool 3 majority", "run 5s", "ask", *fault, "run 30s", "ask")
    assert not falsehoods((*during, repair, "run 10s", "ask", "run 1s", "ask"), count)
    assert counts == [0, 1, standing, standing]


def in_last_move(**changes):
    return lambda said: replace(said, moves=[*said.moves[:-1], said.moves[-1] | changes])


def with_failure(what, text):
    return lambda said: replace(said, standing=[PoolFailure(what, text, 1, 5)])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("story", "distort", "verdict"),
    [
        (SPLIT, lambda said: replace(said, standing=[]), "a missed split"),
        (SPLIT, lambda said: replace(said, split_note=None), "`history` and `status` disagree"),
        (OUTAGE, with_failure(What.TWO_SCHEDULERS, "ran"), "a false split"),
        (OUTAGE, with_failure(What.TWO_SCHEDULERS, "may have run"), "a doubt without a reason"),
        (OUTAGE, with_failure(What.NO_SCHEDULER, "no scheduler ran"), "a false outage"),
        (OUTAGE, lambda said: replace(said, failures=[]), "a missed outage"),
        (AFTER_A_STOP, lambda said: replace(said, failures=[]), "a missed outage"),
        (OUTAGE, in_last_move(gap_seconds=3), "too short a gap"),
        (OUTAGE, in_last_move(gap_seconds=60, gap_is_exact=True), "too long a gap"),
        (OUTAGE, in_last_move(to="cm3", gap_seconds=None), "a false leader"),
        (OUTAGE, in_last_move(**{"from": "cm3"}), "a false predecessor"),
        (OUTAGE, lambda said: replace(said, moves=[]), "a missed leader"),
    ],
)
def test_the_referee_refuses_a_distorted_report(story, distort, verdict):
    assert not falsehoods(story)
    assert any(text.startswith(verdict) for text in falsehoods(story, distort))


@pytest.mark.ci
def test_a_leader_that_died_beyond_a_split_makes_no_gap_exact():
    """cm1 records that it still runs only now and then, so its last seconds leave no line."""
    split = ("pool 2 none", "run 5s", "cut cm1", "run 23s", "stop cm2", "run 3s", "start cm2")
    assert not falsehoods((*split, "run 6s", "power-off cm1", "heal", *RETURNS, "ask"))


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(2))
def test_the_referee_leaves_the_log_of_a_day_alone(seed):
    world = bad_day(seed)
    digest = world.digest()
    judge_reports(world)
    assert world.counters["reports judged"]
    assert world.digest() == digest
