"""The referee of the reports accepts what the commands say, and refuses false reports."""

from collections import Counter
from dataclasses import replace

import pytest

from hadelect.admin.monitor.failures import What
from tests.simulator.days.swarm import bad_day
from tests.simulator.referees.exemptions import Exemption
from tests.simulator.referees.report_reader import Claim, Reader, lines_of
from tests.simulator.referees.reports_referee import Judge, judge_reports
from tests.simulator.trace import Script

pytestmark = pytest.mark.ci

BOUND = 4.6
FAILS = ("power-off cm1", "run 15s")
RETURNS = ("power-on cm1", "run 30s")
TWO, THREE = ("pool 2 none", "run 5s"), ("pool 3 majority", "run 5s")
DRAINED = ("pool 2 majority witness", "run 5s", "ask", "drain cm2", "run 1s")
STORIES = {
    "failover": (*THREE, *FAILS, "ask", *RETURNS, "ask"),
    "split": (*TWO, "cut cm1", "run 10s", "heal", "run 5s", "ask"),
    "split_until_a_reset": (*TWO, "cut cm1", "run 12s", *FAILS, "heal", *RETURNS, "ask"),
    "split_with_a_restart": (
        *(*TWO, "cut cm1", "run 10s", "restart cm1", "run 5s"),
        *("heal", "run 5s", "ask"),
    ),
    "meeting": (*TWO, "cut cm1", "run 3100ms", "heal", "run 9s", *FAILS, "ask"),
    "outage": (*THREE, "power-off cm1 cm3", "run 20s", "power-on cm1 cm3", "run 15s", "ask"),
    "blackout": (
        *THREE,
        "power-off cm1 cm2 cm3",
        "run 20s",
        "power-on cm1 cm2 cm3",
        "run 15s",
        "ask",
    ),
    "frozen_leader": (*THREE, "pause cm1 daemon", "run 20s", "resume cm1", "run 5s", "ask"),
    "late_candidate": (*DRAINED, *FAILS, "undrain cm2", "run 5s", "ask", *RETURNS, "ask"),
    "late_proof": (*DRAINED, "stop cm1", "run 15s", "undrain cm2", "run 5s", "ask"),
    **{
        f"primary_fails_twice_{mode}": (
            *(f"pool 3 {mode} primary", "run 10s", "ask", *FAILS, *RETURNS),
            *(*FAILS, "ask", *RETURNS, "ask"),
        )
        for mode in ("majority", "none", "lock")
    },
}


def reports_of(story, since=0):
    """Run the commands of a trace. At each "ask", an operator on cm2 gets the reports."""
    script, moments = Script(), []
    for command in story:
        if command == "ask":
            script.world.chronicle.note_moment(script.world)
            moments.append(script.world.chronicle.moments[-1])
        else:
            script.obey(command)
    chronicle = script.world.chronicle
    reader = Reader(chronicle, lines_of(chronicle), since, BOUND)
    return chronicle, ((reader, reader.ask("cm2", moment)) for moment in moments)


def verdicts(story, distort=lambda said: said, since=0):
    """Return the kinds of the falsehoods, and the exemptions that were used."""
    (chronicle, reports), counters = reports_of(story, since), Counter()
    judges = (Judge(chronicle, distort(said), BOUND, counters) for _, said in reports)
    found = {text.split(":")[0] for judge in judges for text in judge.falsehoods()}
    return found, {one for one in Exemption if counters[one.counter]}


@pytest.mark.parametrize("story", STORIES)
def test_the_reports_of_a_story_are_true(story):
    assert not verdicts(STORIES[story])[0]


@pytest.mark.parametrize(
    ("fault", "repair", "standing"),
    [
        (("stop cm3 cm2 cm1", "run 5s", "start cm2"), "start cm1 cm3", 1),
        (("cut cm2",), "heal", 0),
    ],
    ids=["slow_start", "only_cut_off"],
)
def test_an_outage_is_withdrawn_only_if_a_scheduler_ran(fault, repair, standing):
    story = (*THREE, "ask", *fault, "run 30s", "ask", repair, "run 10s", "ask", "run 1s", "ask")
    counts = [
        sum(one.what is What.NO_SCHEDULER for one in reader.standing)
        for reader, _ in reports_of(story)[1]
    ]
    assert counts == [0, 1, standing, standing]


def told(**changes):
    return lambda said: replace(said, **changes)


def without(teller):
    return lambda said: replace(
        said,
        splits=[one for one in said.splits if one.by != teller],
        noted_at=0 if teller == "status" else said.noted_at,
    )


def shorter_gap(seconds):
    def distort(said):
        *moves, last = said.moves
        return replace(said, moves=[*moves, last | {"gap_seconds": last["gap_seconds"] - seconds}])

    return distort


def claim(begin, end, *, is_certain=False):
    return [Claim("monitor", (), begin, end, is_certain)]


@pytest.mark.parametrize(
    ("story", "distort", "verdict"),
    [
        ("outage", told(sure=[("cm1", 2, 6)]), "a sure run is false"),
        ("outage", told(splits=claim(2, 5, is_certain=True)), "a certain split is false"),
        (
            "split",
            told(splits=[Claim("history", ("cm1", "cm2"), 2, 15, is_certain=True)]),
            "a certain split is false",
        ),
        ("outage", told(sure_gaps=[(4, 20)]), "a sure gap is false"),
        ("outage", told(possible=[]), "a run is called impossible"),
        ("outage", shorter_gap(12), "a gap is called impossible"),
        ("split", without("history"), "a split is missed"),
        ("split", without("monitor"), "a split is missed"),
        ("split", without("status"), "a split is missed"),
        ("split_with_a_restart", without("status"), "a split is missed"),
        ("split_until_a_reset", without("history"), "a split is missed"),
        ("meeting", without("history"), "a split is missed"),
        ("outage", told(outages=[]), "an outage is missed"),
        ("blackout", told(outages=[]), "an outage is missed"),
        ("outage", told(splits=claim(2, 5)), "a false alarm of a split"),
        ("split", told(outages=claim(2, 12)), "a false alarm of an outage"),
    ],
)
def test_the_referee_refuses_a_distorted_report(story, distort, verdict):
    assert verdict in verdicts(STORIES[story], distort)[0]


UNSEEN_SPLIT = (
    *(*TWO, "power-off cm2", "run 40s", "cut cm1", "power-on cm2", "run 10s"),
    *("power-off cm1", "heal", *RETURNS, "ask"),
)
WIPED = (*THREE, "power-off cm1", "wipe cm1", "run 10s", *RETURNS, "ask")
HANGS = (*THREE, "unkillable cm1 9s", "cut cm1", "run 20s", "heal", "run 20s", "ask")


@pytest.mark.parametrize(
    ("story", "distort", "since", "limit"),
    [
        (STORIES["frozen_leader"], told(sure=[("cm1", 2, 25)]), 0, "WRITTEN_AFTER_FREEZE"),
        (STORIES["outage"], shorter_gap(6), 0, "LATE_HEARTBEAT"),
        (WIPED, told(sure_gaps=[(2, 6)]), 0, "HISTORY_GONE"),
        ((*THREE, "cut cm2", "run 30s", "ask"), told(), 0, "RUN_UNSEEN"),
        (UNSEEN_SPLIT, told(), 0, "SPLIT_WITHOUT_LINES"),
        (STORIES["blackout"], told(), 3000, "OUTAGE_WITHOUT_LINES"),
        (HANGS, told(splits=claim(40, 40)), 0, "DOUBT_AFTER_HANG"),
        (STORIES["split_until_a_reset"], told(), 0, None),
    ],
)
def test_a_limit_of_the_reports_is_counted(story, distort, since, limit):
    assert verdicts(story, distort, since) == (set(), {Exemption[limit]} if limit else set())


@pytest.mark.parametrize("seed", range(2))
def test_the_referee_leaves_the_log_of_a_day_alone(seed):
    world = bad_day(seed)
    digest = world.digest()
    judge_reports(world)
    assert world.counters["reports judged"]
    assert world.digest() == digest
