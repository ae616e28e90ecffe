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
from tests.formats.samples import typed
from tests.had.telemetry.recorded_core import RecordedCore

SAMPLE = Path(__file__).with_name("flight-2.jsonl.gz")
Change = Callable[[dict[str, Any]], None]


def changed(into: Path, change: Change) -> Path:
    """The sample, each of its lines changed."""
    lines = [json.loads(line) for line in gzip.decompress(SAMPLE.read_bytes()).splitlines()]
    for line in lines:
        change(line)
    into.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return into


def told() -> list[str]:
    """What the members' people were told, as it stands in the sample."""
    lines = map(json.loads, gzip.decompress(SAMPLE.read_bytes()).splitlines())
    return [words for line in lines for words in line.get("said", ())]


def shows_all(code: int, out: str) -> None:
    assert code == 0, out
    shown = [line.split("  ", 1)[1] for line in out.splitlines()]
    assert [words for words in shown if words in told()] == told()
    assert "DIFFERENT" not in out


def test_a_sample_is_shown() -> None:
    """All that was decided, in words, in order."""
    code, out, _ = typed(str(SAMPLE))
    shows_all(code, out)


def another_decision(line: dict[str, Any]) -> None:
    """What this core decides there is not what was recorded."""
    if line.get("event", {}).get("is") == "SupervisorReady":
        line["digest"] = "f00d"


def unknown_value(line: dict[str, Any]) -> None:
    """The core that recorded it had something that ours does not have."""
    for name in ("rules", "event"):
        if name in line:
            line[name]["forgotten"] = 1


def unknown_event(line: dict[str, Any]) -> None:
    """The same, of a whole kind of events."""
    if line.get("event", {}).get("is") == "Tick":
        line["event"]["is"] = "Tock"


@pytest.mark.parametrize("change", [another_decision, unknown_value, unknown_event])
@pytest.mark.parametrize("options", [(), ("--verbose",), ("--format", "json")])
def test_what_our_core_would_decide_otherwise_is_shown_as_recorded(
    tmp_path: Path, change: Change, options: tuple[str, ...]
) -> None:
    """It is said once, with the line from which on."""
    code, out, err = typed(str(changed(tmp_path / "flight.jsonl", change)), *options)
    assert err.count("as it was recorded") == 1, err
    assert "flight.jsonl, line " in err
    if options == ("--format", "json"):
        shown = [json.loads(line)["text"] for line in out.splitlines()]
        assert (code, [words for words in shown if words in told()]) == (0, told())
    else:
        shows_all(code, out)


def test_strict_judges_another_release_too(tmp_path: Path) -> None:
    """What would this release have decided?"""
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
    code, out, _ = typed(str(path), "--strict")
    assert (code, f"DIFFERENT: {path}, line " in out) == (1, True)


def newer(line: dict[str, Any]) -> None:
    if line["is"] == "Head":
        line.update(format=FORMAT + 1, software="9", more={"unheard": "of"})


def test_a_newer_file_is_refused_in_words(tmp_path: Path) -> None:
    """It names the remedy."""
    path = changed(tmp_path / "flight.jsonl", newer)
    code, out, err = typed(str(path))
    assert (code, out) == (66, "")
    words = f"{path} was written by a newer hadelect (9, format {FORMAT + 1}): install the release"
    assert words in err


def test_a_newer_ring_is_gone_on_with(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A member that went back to an earlier release records beside what is there."""
    monkeypatch.setattr(recorder, "LAST_SECONDS", 60)
    ring = tmp_path / "flight"
    ring.mkdir()
    theirs = changed(ring / "00000007.jsonl.gz", newer)
    (ring / "00000008.another").write_text("way to record")
    before = theirs.read_bytes()
    ours = RecordedCore(ring)
    ours.recorder.close()
    assert theirs.read_bytes() == before
    assert ours.recorder.dropped == 0
    assert typed(str(ring / "00000008.jsonl.gz"))[0] == 0


def test_a_damaged_line_is_no_other_release(tmp_path: Path) -> None:
    """What nobody can read is an error, with its line."""
    path = changed(tmp_path / "flight.jsonl", lambda line: line.pop("now", None))
    code, _, err = typed(str(path))
    assert (code, "flight.jsonl, line 1" in err) == (66, True)
