"""Flight files of an earlier release are shown, whatever the core of today would decide."""

import gzip
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from hadelect.core import member, record
from hadelect.core.events import SupervisorReady
from hadelect.core.frozen import replace
from hadelect.core.record import FORMAT
from hadelect.core.vocabulary import Millis
from hadelect.had.telemetry import recorder
from tests.core.member import rules_of
from tests.formats.samples import run_replay
from tests.had.telemetry.recorded_core import RecordedCore

SAMPLE = Path(__file__).with_name("flight-2.jsonl.gz")
type Change = Callable[[dict[str, Any]], None]


def changed_sample(into: Path, change: Change) -> Path:
    lines = [json.loads(line) for line in gzip.decompress(SAMPLE.read_bytes()).splitlines()]
    for line in lines:
        change(line)
    into.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return into


def recorded_sentences() -> list[str]:
    lines = map(json.loads, gzip.decompress(SAMPLE.read_bytes()).splitlines())
    return [words for line in lines for words in line.get("said", ())]


def assert_shows_all_sentences(code: int, out: str) -> None:
    assert code == 0, out
    shown = [line.split("  ", 1)[1] for line in out.splitlines()]
    assert [words for words in shown if words in recorded_sentences()] == recorded_sentences()
    assert "DIFFERENT" not in out


def test_replay_shows_every_sentence_of_the_sample_in_order() -> None:
    code, out, _ = run_replay(str(SAMPLE))
    assert_shows_all_sentences(code, out)


def test_the_sample_of_the_present_format_shows_its_election() -> None:
    code, out, err = run_replay(str(SAMPLE.with_name("flight-3.jsonl.gz")))
    assert (code, "LEADER" in out) == (0, True), err


def another_decision(line: dict[str, Any]) -> None:
    """Make the recorded decision differ from the decision of today's core."""
    if line.get("event", {}).get("is") == "SupervisorReady":
        line["digest"] = "f00d"


def unknown_value(line: dict[str, Any]) -> None:
    """Add a field that today's core does not know."""
    for name in ("rules", "event"):
        if name in line:
            line[name]["forgotten"] = 1


def unknown_event(line: dict[str, Any]) -> None:
    """Use a kind of event that today's core does not know."""
    if line.get("event", {}).get("is") == "Tick":
        line["event"]["is"] = "Tock"


@pytest.mark.parametrize("change", [another_decision, unknown_value, unknown_event])
@pytest.mark.parametrize("options", [(), ("--verbose",), ("--format", "json")])
def test_a_record_that_our_core_cannot_repeat_is_shown_as_recorded_with_one_notice(
    tmp_path: Path, change: Change, options: tuple[str, ...]
) -> None:
    code, out, err = run_replay(str(changed_sample(tmp_path / "flight.jsonl", change)), *options)
    assert err.count("as it was recorded") == 1, err
    assert "flight.jsonl, line " in err
    if options == ("--format", "json"):
        shown = [json.loads(line)["text"] for line in out.splitlines()]
        assert (code, [words for words in shown if words in recorded_sentences()]) == (
            0,
            recorded_sentences(),
        )
    else:
        assert_shows_all_sentences(code, out)


def test_strict_replay_reports_a_different_decision_of_another_release(tmp_path: Path) -> None:
    rules, now, ready = rules_of(), Millis(5), SupervisorReady("ab" * 32)
    begun = member.boot(rules, None, same_boot=True, now=now)
    done = member.step(rules, begun.state, ready, now)
    lines = (
        record.Head(FORMAT, "another release", "2026-01-01T00:00:00Z", now),
        record.Beginning(rules, None, True, now, record.digest(begun.effects)),
        replace(record.stepped(now, ready, done.effects), digest="f00d"),
    )
    path = tmp_path / "flight.jsonl"
    path.write_text("".join(f"{record.encode_line(line)}\n" for line in lines))
    code, out, _ = run_replay(str(path), "--strict")
    assert (code, f"DIFFERENT: {path}, line " in out) == (1, True)


def newer_format(line: dict[str, Any]) -> None:
    if line["is"] == "Head":
        line.update(format=FORMAT + 1, software="9", more={"unheard": "of"})


def test_a_newer_file_is_refused_with_the_remedy(tmp_path: Path) -> None:
    path = changed_sample(tmp_path / "flight.jsonl", newer_format)
    code, out, err = run_replay(str(path))
    assert (code, out) == (66, "")
    words = f"{path} was written by a newer hadelect (9, format {FORMAT + 1}): install the release"
    assert words in err


def test_the_recorder_leaves_newer_files_alone_and_adds_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A member finds such files after a downgrade."""
    monkeypatch.setattr(recorder, "LAST_SECONDS", 60)
    ring = tmp_path / "flight"
    ring.mkdir()
    theirs = changed_sample(ring / "00000007.jsonl.gz", newer_format)
    (ring / "00000008.another").write_text("way to record")
    before = theirs.read_bytes()
    ours = RecordedCore(ring)
    ours.recorder.close()
    assert theirs.read_bytes() == before
    assert ours.recorder.dropped == 0
    assert run_replay(str(ring / "00000008.jsonl.gz"))[0] == 0


def test_a_damaged_line_is_an_error_that_names_the_line(tmp_path: Path) -> None:
    path = changed_sample(tmp_path / "flight.jsonl", lambda line: line.pop("now", None))
    code, _, err = run_replay(str(path))
    assert (code, "flight.jsonl, line 1" in err) == (66, True)
