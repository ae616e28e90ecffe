"""The bench says which goals were met."""

import json
import math
from dataclasses import replace
from pathlib import Path

import pytest

from tests.bench import results, table
from tests.bench.__main__ import Effort, Found, terminal_report, timed, without_json_option
from tests.bench.bench_failover import bases, main_goals, ratios, rows
from tests.bench.bench_growth import Size
from tests.bench.blows import Blow, Trial
from tests.bench.contest import FLOOR, plan
from tests.bench.results import MachineFacts, Results
from tests.bench.table import Goal, Row, row

OURS, PEER = "hadelect majority", "keepalived 1 s"


def trial(
    system: str, blow: Blow, failover: float, gap: float = 1.0, overlap: float = 0.0
) -> Trial:
    return Trial(system, blow, failover, gap, overlap, outlived=overlap > 100)


TRIALS = (
    *(trial(OURS, Blow.DAEMON, ms) for ms in (10.0, 12.0, 14.0)),
    trial(OURS, Blow.TERM, 30.0, gap=20.0),
    trial(PEER, Blow.DAEMON, 3000.0, gap=0.0, overlap=1300.0),
    trial(PEER, Blow.TERM, 650.0, gap=600.0),
    trial(PEER, Blow.DAEMON_FROZEN, math.inf, gap=math.inf),
    *(trial(FLOOR, Blow.DAEMON, ms) for ms in (3.0, 4.0, 5.0)),
)
SIZE = Size(3, (0.5,), (0.3, 0.4), (12.0,), (6.0, 6.0), (11.0, math.inf), (0.0, 0.0))


@pytest.fixture
def found() -> Results:
    return Results(
        machine=MachineFacts(2, 8.0, "6.1", "3.11.7", "2.2.7"),
        arguments=("--quick",),
        load_before=(0.1, 0.1, 0.1),
        load_after=(1.0, 0.5, 0.2),
        seconds=90.0,
        rows=(*rows(TRIALS), row("idle leader: CPU of one core", "%", [0.5], Goal(median=0.8))),
        trials=TRIALS,
        sizes=(SIZE,),
        failed=(),
    )


def named(what: str) -> Row:
    return next(r for r in rows(TRIALS) if r.what == what)


def test_an_infinite_time_is_null_in_json(found: Results, tmp_path: Path) -> None:
    path = tmp_path / "bench.json"
    results.write(found, path)
    assert "Infinity" not in path.read_text()
    assert json.loads(path.read_text())["sizes"][0]["failover"] == [11.0, None]


def test_a_row_is_compared_with_other_systems_under_the_same_fault() -> None:
    """Crashes are compared by the failover time, and planned moves by the gap."""
    crash = named(f"{OURS}: daemon killed")
    assert ratios(crash, TRIALS) == {PEER: 12 / 3000, FLOOR: 3.0}
    move = named(f"{OURS}: SIGTERM, time without a scheduler")
    assert ratios(move, TRIALS) == {PEER: 20 / 600, FLOOR: 5.0}
    assert bases(TRIALS, Blow.DAEMON_FROZEN.name)[PEER] == math.inf


def test_peers_have_no_goals_and_an_overlap_after_a_cut_is_allowed_only_in_mode_none() -> None:
    assert all(r.met is None for r in rows(TRIALS) if r.what.startswith(PEER))
    (twice,) = [r for r in rows([trial(OURS, Blow.CUT, 1.0, overlap=0.01)]) if "two" in r.what]
    assert twice.met is False
    apart = [trial("hadelect none", Blow.CUT, 1.0, overlap=0.01)]
    assert [r.met for r in rows(apart) if "two" in r.what] == [None]


def printed(found: Results, *given: Row) -> list[str]:
    """Return the bench's line for each of these rows, with single blanks."""
    lines = terminal_report(replace(found, rows=given)).splitlines()[1 : 1 + len(given)]
    return [" ".join(line.split()) for line in lines]


def test_main_goals_are_ratios_in_one_run(found: Results) -> None:
    trials = (*TRIALS, trial(OURS, Blow.HANDOVER, 500.0, gap=20.0))
    crash, handover = printed(found, *main_goals(trials))
    assert crash == "daemon killed, against the floor median ≤ 5 x 3.00 3.50 2.50 3 met (main goal)"
    assert handover.startswith(
        "handover, against the floor median ≤ 4 x 5.00 5.00 5.00 1 MISSED (main goal): a vote"
    )


def test_a_missed_goal_is_printed_with_its_reason(found: Results, monkeypatch) -> None:
    monkeypatch.setitem(table.REASONS, "slow", "it waits")
    monkeypatch.setitem(table.REASONS, "quick", "it might wait")
    given = (row("slow", "ms", [1, 1, 3], Goal(p99=2)), row("quick", "ms", [1], Goal(median=2)))
    assert printed(found, *given) == [
        "slow p99 ≤ 2 ms 1.00 3.00 1.00 3 MISSED: it waits",
        "quick median ≤ 2 ms 1.00 1.00 1.00 1 met",
    ]


def test_two_at_once_is_a_missed_goal(found: Results) -> None:
    trials = (trial(OURS, Blow.DAEMON, 10.0, overlap=2.0),)
    assert printed(found, *rows(trials))[-1] == "two at once 0 ms 2.00 2.00 2.00 1 MISSED"


def test_a_failed_trial_is_reported_in_the_terminal(found: Results) -> None:
    failed = replace(found, failed=("hadelect none, link cut: did not settle",))
    assert "FAILED: hadelect none" in terminal_report(failed)


def test_another_commit_is_compared_in_the_same_mode(found: Results) -> None:
    same, other = "commit abc majority", "commit abc none"
    trials = (*TRIALS, trial(same, Blow.DAEMON, 16.0), trial(other, Blow.DAEMON, 99.0))
    crash = named(f"{OURS}: daemon killed")
    assert ratios(crash, trials) == {PEER: 12 / 3000, FLOOR: 3.0, same: 0.75}
    both = replace(found, trials=trials)
    lines = printed(both, *rows(trials))
    assert f"x {same}" in terminal_report(both)
    assert lines[0] == f"{OURS}: daemon killed - ms 12.0 14.0 10.0 3 3.0 0.004 0.75"
    assert any(line.startswith(f"{same}: daemon killed - ms 16.0") for line in lines)


def test_the_terminal_names_ratios_and_misses(found: Results) -> None:
    text = terminal_report(
        replace(found, rows=(*found.rows, row("slow", "ms", [3], Goal(median=2))))
    )
    assert next(it for it in text.splitlines() if it.startswith("slow")).endswith("MISSED")
    line = next(line for line in text.splitlines() if line.startswith(f"{OURS}: SIGTERM"))
    assert line.split()[-2:] == ["5.0", "0.033"]


def test_a_failed_part_is_reported_and_earlier_results_are_kept() -> None:
    so_far = Found(rows=[row("x", "ms", [1.0])])

    def broken(effort: Effort, found: Found) -> None:
        raise AssertionError("it did not settle\nfor reasons")

    timed(broken, Effort(), so_far)
    assert so_far.failed == ["broken: AssertionError: it did not settle"]
    assert len(so_far.rows) == 1


def test_the_recorded_command_omits_the_json_file() -> None:
    """The file's path would reveal the machine's directories."""
    assert without_json_option(["--quick", "--json", "/a/b", "--long", "2"]) == (
        "--quick",
        "--long",
        "2",
    )
    assert without_json_option(["--json=/a/b", "--only", "idle"]) == ("--only", "idle")


def test_the_plan_has_fewer_long_trials_and_no_cut_link_for_a_lock_file() -> None:
    assert Blow.CUT not in plan("lock file 1 s", 30, 20)
    assert plan("keepalived 1 s", 30, 20)[Blow.CUT] == 20
    assert plan("hadelect none", 30, 20) == {
        blow: 20
        if blow in {Blow.DAEMON_AND_SUPERVISOR, Blow.NODE, Blow.CUT} or "frozen" in blow.value
        else 30
        for blow in Blow
    }
