"""`python -m tests.simulator` and `python -m tests.simulator.trace`, as a developer calls them."""

import sys
from collections import Counter
from pathlib import Path

import pytest

from hadelect.core.events import Event
from hadelect.core.frozen import replace
from hadelect.core.state import Decision, State
from hadelect.core.vocabulary import Millis, Rules
from tests.simulator import __main__ as swarm_command
from tests.simulator import trace
from tests.simulator.days import coverage
from tests.simulator.days.aimed import BLOWS, Aim
from tests.simulator.days.chaos import Chaos
from tests.simulator.days.faults import EVENTS, Faults
from tests.simulator.days.swarm import bad_day
from tests.simulator.world.world import Core
from tests.support.processes import run_captured

SCRIPT = "# One member.\n\npool 1\n----\n\nrun 3s\n----\n"


def call(monkeypatch: pytest.MonkeyPatch, *arguments: str) -> int:
    monkeypatch.setattr("sys.argv", ["sim", *arguments])
    return swarm_command.main()


@pytest.mark.full
def test_many_days_end_with_a_summary(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(monkeypatch, "--seeds", "6", "--jobs", "1") == 0
    said = capsys.readouterr().out
    assert "6 seeds" in said
    assert "x real time" in said
    assert "0 violations" in said


@pytest.mark.full
def test_a_long_run_says_how_far_it_is(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """If the run is interrupted, its output still shows how many days have passed."""
    monkeypatch.setattr(swarm_command, "PROGRESS", 2)
    assert call(monkeypatch, "--seeds", "3", "--from", "5", "--jobs", "1", "--kind", "brief") == 0
    first = capsys.readouterr().out.splitlines()[0]
    assert first.startswith("seeds 5 to 6 in ")
    assert first.endswith(": 0 violations")


@pytest.mark.full
def test_the_report_does_not_depend_on_the_number_of_processes() -> None:
    reports = []
    for jobs in ("1", "2"):
        command = [sys.executable, "-m", "tests.simulator", "--seeds", "3", "--from", "2"]
        done = run_captured([*command, "--jobs", jobs])
        assert done.returncode == 0, done.stdout + done.stderr
        reports.append(done.stdout.splitlines()[:-1])
    assert reports[0] == reports[1]


@pytest.mark.full
def test_a_long_run_fails_if_a_required_event_never_happened(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(coverage, "ENOUGH", 2)
    assert call(monkeypatch, "--seeds", "2", "--jobs", "1") == 1
    said = capsys.readouterr().out
    assert "0 violations" in said
    assert "never happened in 2 days: " in said


def test_counters_add_up_and_worst_values_take_the_maximum() -> None:
    totals = Counter({"power": 1, "settled, worst ms": 10})
    coverage.add_day(totals, Counter({"power": 2, "settled, worst ms": 7}))
    assert totals == {"power": 3, "settled, worst ms": 10}


def test_every_kind_of_fault_has_its_row() -> None:
    rows = {name for _, names in coverage.SECTIONS for name in names}
    assert set(EVENTS) <= rows
    assert {f"aimed: {name}" for name in BLOWS} <= rows
    assert [name for name in BLOWS if not hasattr(Aim, name)] == []


@pytest.mark.full
def test_verbose_prints_the_messages_and_leaves_the_log_hash_unchanged(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(monkeypatch, "--seed", "3", "--verbose") == 0
    said = capsys.readouterr().out
    assert " tells " in said
    assert said.splitlines()[-1] == f"log hash {bad_day(3).digest()}"


def test_a_violation_names_seed_faults_and_log(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:

    def deaf(rules: Rules, state: State, event: Event, now: Millis) -> Decision:
        return Decision(replace(state, now=now))

    broken = Core(step=deaf, wake_at=lambda _, state: Millis(state.now + 1000))
    monkeypatch.setattr(swarm_command, "bad_day", lambda seed, _, **__: bad_day(seed, broken))
    assert call(monkeypatch, "--seeds", "2", "--jobs", "1") == 1
    said = capsys.readouterr().out
    assert "2 violations" in said
    assert "seed 0, a " in said
    assert "faults: " in said
    assert "BROKEN: " in said


def test_an_exception_in_a_day_is_reported_as_a_violation(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:

    def crash(seed: int, _: Core, **__) -> None:
        raise KeyError(seed)

    monkeypatch.setattr(swarm_command, "bad_day", crash)
    assert call(monkeypatch, "--seeds", "2", "--jobs", "1") == 1
    assert "KeyError: 0" in capsys.readouterr().out


def test_faults_are_printed_without_their_default_values() -> None:
    assert str(Faults()) == ""
    assert str(Faults(power=3, loss=0.2)) == "loss=0.2 power=3"


def test_every_fault_event_has_a_method_in_chaos() -> None:
    assert [name for name in EVENTS if not hasattr(Chaos, name)] == []


def test_a_trace_is_recorded_and_compared(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    path = tmp_path / "one.trace"
    path.write_text(SCRIPT)
    monkeypatch.setattr("sys.argv", ["trace", str(path)])
    assert trace.main() == 1
    assert "+   0.000s  cm1  boots" in capsys.readouterr().out
    monkeypatch.setattr("sys.argv", ["trace", "--record", str(path)])
    assert trace.main() == 0
    assert path.read_text().startswith("# One member.\n")
    monkeypatch.setattr("sys.argv", ["trace", str(path)])
    assert trace.main() == 0
