"""The referee of the reports accepts what the commands say, and refuses false reports."""

from collections import Counter
from dataclasses import replace

import pytest

from hadelect.admin.monitor.failures import PoolFailure, What
from hadelect.core.effects import Emit
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Cause, Role
from hadelect.system.clock import seconds_of, stamp_at
from tests.simulator.days.swarm import bad_day
from tests.simulator.referees.imprecisions import Imprecision, too_frequent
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


def falsehoods(story, distort=lambda said: said, counters=None, since=0):
    """Run the commands of a trace. At each "ask", an operator on cm2 gets the reports."""
    script, moments = Script(), []
    for command in story:
        if command == "ask":
            script.world.chronicle.note_moment(script.world)
            moments.append(script.world.chronicle.moments[-1])
        elif isinstance(command, Emit):  # A line of cm2.
            script.world.chronicle.lines.append((script.world.now, "cm2", command))
        else:
            script.obey(command)
    chronicle, rules = script.world.chronicle, script.world.referees.slowest
    reader = Reader(chronicle, lines_of(chronicle), since, BOUND)
    reports = [distort(reader.ask("cm2", moment)) for moment in moments]
    counters = Counter() if counters is None else counters
    judges = (Judge(chronicle, rules, said, counters) for said in reports)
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
@pytest.mark.parametrize(("since", "is_due"), [(6_000, True), (12_000, False)])
def test_history_must_show_a_lasting_split_if_it_has_the_second_election(since, is_due):
    hangs = ("pool 2 none", "run 5s", "unkillable cm1 60s", "pause cm1 daemon", "run 30s")
    story = (*hangs, "resume cm1", "run 1s", "ask")
    found = falsehoods(story, lambda said: replace(said, moves=[]), since=since)
    assert any("disagree" in text for text in found) == is_due


@pytest.mark.ci
@pytest.mark.parametrize(
    ("text", "lists", "is_accepted"),
    [
        ("ran", ["standing"], True),
        ("ran", ["standing", "failures"], False),
        ("may have run", ["standing"], False),
    ],
    ids=["remembered", "found_again", "only_a_doubt"],
)
def test_monitor_may_keep_a_split_that_it_saw_and_that_no_line_shows(text, lists, is_accepted):
    """cm1 is reset before its next line about the absent cm2 is due."""
    split = ("pool 2 none", "run 5s", "power-off cm2", "run 40s", "cut cm1", "power-on cm2")
    story = (*split, "run 10s", "power-off cm1", "heal", *RETURNS, "ask")
    seen = dict.fromkeys(lists, (PoolFailure(What.TWO_SCHEDULERS, text, 52, 54),))
    assert not falsehoods(story)
    assert (not falsehoods(story, lambda said: replace(said, **seen))) == is_accepted


@pytest.mark.ci
@pytest.mark.parametrize("is_removed", [True, False])
def test_an_exact_gap_may_overlook_only_the_scheduler_of_a_removed_rival(is_removed):
    def claim_the_gap(said):
        gap = {"gap_seconds": 20.0, "gap_is_exact": True}
        return replace(in_last_move(**gap)(said), removed=frozenset(["cm1"] * is_removed))

    split = ("pool 2 none", "run 5s", "cut cm1", "run 10s", "stop cm2", "run 10s", "stop cm1")
    story = (*split, "run 10s", "start cm2", "run 10s", "ask")
    found = falsehoods(story, claim_the_gap)
    assert any(text.startswith("too long a gap") for text in found) != is_removed


@pytest.mark.ci
@pytest.mark.parametrize("is_frozen", [True, False])
def test_only_a_member_that_was_frozen_may_name_the_last_leader_but_one(is_frozen):
    freeze, thaw = ("pause cm2 daemon supervisor",) * is_frozen, ("resume cm2",) * is_frozen
    start = ("pool 3 none", "run 5s", "cut cm3", "stop cm3", "run 1s", "drain cm2", "run 1s")
    between = ("power-off cm1", "start cm3", "run 8s", "power-off cm3", "run 1s")
    end = ("run 2s", "undrain cm2", "run 10s", "heal", "power-on cm1 cm3", "run 5s", "ask")
    story = (*start, *freeze, *between, *thaw, *end)
    found = falsehoods(story, in_last_move(**{"from": "cm1"}))
    assert any(text.startswith("a false predecessor") for text in found) != is_frozen


def verdicts(story, distort):
    """Return the kinds of the falsehoods, and the imprecisions that were counted."""
    counters = Counter()
    found = {text.split(":")[0] for text in falsehoods(story, distort, counters)}
    return found, [kind for kind in Imprecision if counters[kind.value]]


def misses_a_gap(story):
    """Return whether the referee counts a missed gap if `monitor` reports nothing."""
    found, counted = verdicts(story, lambda said: replace(said, failures=[]))
    assert not found
    return counted == [Imprecision.MISSED_GAP]


@pytest.mark.ci
@pytest.mark.parametrize(("end", "is_excused"), [("power-off cm1", True), ("stop cm1", False)])
def test_a_missed_outage_is_excused_only_if_the_other_leader_died_unheard(end, is_excused):
    split = ("pool 2 none", "run 5s", "cut cm1", "run 10s", end, "run 5s", "drain cm2 force")
    back = "power-on cm1" if is_excused else "start cm1"
    story = (*split, "run 30s", "heal", back, "run 15s", "ask")
    assert misses_a_gap(story) != is_excused


@pytest.mark.ci
@pytest.mark.parametrize("is_excused", [True, False])
def test_only_an_election_in_a_higher_term_bounds_the_end_of_an_unheard_leader(is_excused):
    """A restart raises the term of cm2 above that in which cm3 leads later."""
    start = ("pool 3 none", "run 5s", "power-off cm1", "run 10s", "power-off cm3", "run 5s")
    restart = ("stop cm2", "run 5s", "start cm2", "run 10s") * is_excused
    alone = ("power-off cm2", "power-on cm3", "run 10s", "drain cm3 force", "run 30s")
    story = (*start, *restart, *alone, "power-on cm1 cm2", "run 15s", "ask")
    assert misses_a_gap(story) != is_excused


@pytest.mark.ci
@pytest.mark.parametrize(("off", "is_excused"), [("cm1 cm2 cm3", True), ("cm1 cm3", False)])
def test_the_end_of_a_later_leadership_does_not_date_the_end_of_a_run(off, is_excused):
    """cm1 leads again after the power cut, but dies before it has started a scheduler."""
    cut = ("pool 3 majority actions=HAD_PRE_START", "run 5s", f"power-off {off}", "run 20s")
    again = ("action cm1 HAD_PRE_START hangs", f"power-on {off}", "run 5s", *FAILS, *RETURNS, "ask")
    assert misses_a_gap((*cut, *again)) != is_excused


@pytest.mark.ci
@pytest.mark.parametrize(
    ("at", "cause", "is_counted"), [(11, None, True), (20, None, False), (11, "silence", False)]
)
def test_a_late_leader_is_counted_only_if_a_heartbeat_can_explain_it(at, cause, is_counted):
    def add_move(said):
        late = {"time": stamp_at(at), "from": None, "to": "cm1", "cause": cause}
        return replace(said, moves=[*said.moves, said.moves[0] | late])

    expected = (set(), [Imprecision.LATE_LEADER]) if is_counted else ({"a false leader"}, [])
    assert verdicts(OUTAGE, add_move) == expected


@pytest.mark.ci
@pytest.mark.parametrize(
    ("story", "less", "is_counted"),
    [(OUTAGE, 6, True), (OUTAGE, 12, False), (AFTER_A_STOP, 6, False)],
)
def test_a_short_gap_is_counted_only_if_a_late_message_can_explain_it(story, less, is_counted):
    def shorten(said):
        return in_last_move(gap_seconds=said.moves[-1]["gap_seconds"] - less)(said)

    expected = (set(), [Imprecision.LATE_LEADER]) if is_counted else ({"too short a gap"}, [])
    assert verdicts(story, shorten) == expected


@pytest.mark.ci
@pytest.mark.parametrize(
    ("end", "has_met", "text", "verdict"),
    [
        ("power-off cm1", True, "may have run", None),
        ("power-off cm1", True, "ran", "a false split"),
        ("power-off cm1", False, "may have run", "a doubt without a reason"),
        ("stop cm1", True, "may have run", "a doubt without a reason"),
    ],
)
def test_a_doubt_is_counted_only_after_news_of_a_dead_leader(end, has_met, text, verdict):
    def add_split(said):
        return replace(said, standing=[PoolFailure(What.TWO_SCHEDULERS, text, 15, said.now)])

    news = Emit(Role.LEADER, 2, logged(Kind.STAYS, rival="cm1", term=1), Cause.SPLIT_BRAIN)
    gap = ("pool 2 none", "run 5s", "drain cm2", "run 1s", end, "run 10s", "undrain cm2", "run 5s")
    back = "start cm1" if end == "stop cm1" else "power-on cm1"
    found, counted = verdicts((*gap, *[news] * has_met, back, "run 5s", "ask"), add_split)
    assert found - {"`history` and `monitor` disagree"} == {verdict} - {None}
    assert (Imprecision.DOUBT_FROM_HEARSAY in counted) == (has_met and end == "power-off cm1")


@pytest.mark.ci
@pytest.mark.parametrize(("before_the_start", "is_counted"), [(0, True), (2, False)])
def test_a_doubt_from_old_news_may_be_dated_at_the_schedulers_start(before_the_start, is_counted):
    def add_split(said):
        at = seconds_of(said.moves[1]["time"]) - before_the_start
        return replace(said, standing=[PoolFailure(What.TWO_SCHEDULERS, "may have run", at, at)])

    news = Emit(Role.LEADER, 2, logged(Kind.STAYS, rival="cm1", term=1), Cause.SPLIT_BRAIN)
    gap = ("pool 2 none", "run 5s", "drain cm2", "run 1s", *FAILS, "undrain cm2", "run 5s")
    found, _ = verdicts((*gap, news, *RETURNS, "ask"), add_split)
    assert ("a doubt without a reason" in found) != is_counted


@pytest.mark.ci
@pytest.mark.parametrize("story", [OUTAGE, AFTER_A_STOP])
def test_a_missed_outage_is_counted(story):
    assert verdicts(story, lambda said: said) == (set(), [])
    assert misses_a_gap(story)


@pytest.mark.parametrize("kind", Imprecision)
def test_a_run_fails_if_an_imprecision_is_not_rare(kind):
    assert not too_frequent(Counter({kind.value: 2}), 1000)
    assert too_frequent(Counter({kind.value: 3}), 1000)


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(2))
def test_the_referee_leaves_the_log_of_a_day_alone(seed):
    world = bad_day(seed)
    digest = world.digest()
    judge_reports(world)
    assert world.counters["reports judged"]
    assert world.digest() == digest
