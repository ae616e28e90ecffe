"""Stories: every recorded trace still says, word for word, what the pool does."""

from pathlib import Path

import pytest

from tests.simulator.trace import Script, difference
from tests.simulator.trace_settings import UnknownCommand

TRACES = sorted((Path(__file__).parents[2] / "traces").glob("*.trace"))


@pytest.mark.parametrize("path", TRACES, ids=lambda path: path.stem)
def test_the_pool_logs_what_the_trace_has_recorded(path: Path) -> None:
    """After an intended change, run `python -m tests.simulator.trace --record FILE…`."""
    found = difference(path)
    assert not found, f"\n{found}"


def test_every_row_and_case_has_its_trace() -> None:
    """HTCondor's transition table and the election cases 1-23 are all there."""
    names = {path.stem.split("_")[0] for path in TRACES}
    wanted = {f"table{row:02}" for row in range(1, 11)} | {f"case{n:02}" for n in range(1, 24)}
    assert wanted <= names


def test_every_trace_begins_with_a_comment() -> None:
    for path in TRACES:
        assert path.read_text().startswith("# "), path


@pytest.mark.parametrize("line", ["fly cm1", "power-off cm9", "run"])
def test_a_line_that_is_no_command_is_refused(line: str) -> None:
    script = Script()
    script.obey("pool 2 off")
    with pytest.raises((UnknownCommand, IndexError)):
        script.obey(line)


def test_the_first_command_of_a_trace_must_be_pool() -> None:
    with pytest.raises(UnknownCommand, match="first command must be"):
        Script().obey("run 5s")
