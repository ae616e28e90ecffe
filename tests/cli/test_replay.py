"""`replay`: decisions in words, the first difference, and what cannot be read."""

import gzip
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from hadelect.cli.main import cli
from hadelect.core.events import Drain, Persisted, Tick
from hadelect.core.texts import pool_name
from hadelect.core.vocabulary import Millis
from tests.had.telemetry.recorded_core import RecordedCore


@pytest.fixture
def flight(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The flight record of a single member that becomes the leader."""
    monkeypatch.setattr("hadelect.had.telemetry.recorder.__version__", "1.0")
    monkeypatch.setattr("hadelect.cli.replay.__version__", "1.0")
    monkeypatch.setattr("hadelect.had.telemetry.recorder.LAST_SECONDS", 60)
    life = RecordedCore(tmp_path / "flight")
    life.feed(Tick(Millis(20)), 20)
    life.feed(Persisted(2), 10)
    life.recorder.close()
    return tmp_path / "flight"


def typed(*words: str) -> tuple[int, str, str]:
    done = CliRunner().invoke(cli, ["replay", *words])
    assert done.exception is None or isinstance(done.exception, SystemExit)
    return done.exit_code, done.stdout, done.stderr


def test_replay_prints_the_decisions_and_exits_0_if_they_are_the_same(flight: Path) -> None:
    code, out, err = typed(str(flight))
    assert code == 0
    words = [line.split("  ", 1)[1] for line in out.splitlines()]
    assert words[0] == "PRE, term 0: HAD starts"
    assert words[1].startswith("PASSIVE (was PRE), term 0: ready")
    assert words[-1].startswith("LEADER (was ELECTION), term 64: elected by the votes of a:1")
    assert "the same decisions as recorded: 1 file, 4 events" in err


@pytest.mark.usefixtures("named_pool")
def test_a_record_says_which_pool_wrote_it(flight: Path) -> None:
    """The recorded decisions may advise commands that contain the pool's name."""
    life = RecordedCore(flight.with_name("named"))
    life.feed(Tick(Millis(20)), 20)
    life.feed(Persisted(2), 10)
    life.feed(Drain(1, drained=True, because="it is the only member"))
    life.recorder.close()
    pool_name.choose("")
    code, out, _ = typed(str(life.directory), "--verbose")
    assert code == 0
    assert "`hadelect --pool-name b status`" in out


def test_without_a_file_the_records_in_had_state_dir_are_replayed(flight: Path) -> None:
    own = ("--set", "HAD_LIST=127.0.0.1:1", "--set", f"HAD_STATE_DIR={flight.parent}")
    assert typed(*own) == typed(str(flight))


def test_verbose_shows_the_events_and_their_effects(flight: Path) -> None:
    _, out, _ = typed(str(flight), "--verbose")
    assert "> its supervisor is ready" in out
    assert "starts the scheduler, term 64" in out
    assert "> the daemon starts" in out


def test_from_and_until_limit_the_output_and_json_has_one_object_a_line(flight: Path) -> None:
    assert typed(str(flight), "--from", "2099-01-01")[1] == ""
    assert typed(str(flight), "--until", "2000-01-01")[1] == ""
    code, out, _ = typed(str(flight), "--format", "json")
    assert code == 0
    assert json.loads(out.splitlines()[0])["text"] == "PRE, term 0: HAD starts"


def test_another_decision_exits_1_and_says_where(flight: Path) -> None:
    (path,) = flight.iterdir()
    lines = gzip.decompress(path.read_bytes()).decode().splitlines()
    told = json.loads(lines[3])
    told["digest"], told["does"], told["said"] = "f00d", "Stop", ["kills"]
    lines[3] = json.dumps(told)
    changed = flight.parent / "changed.jsonl"
    changed.write_text("\n".join(lines) + "\n")
    code, out, _ = typed(str(changed))
    assert code == 1
    assert f"DIFFERENT: {changed}, line 4: the decision after «> its supervisor is ready»" in out
    assert "recorded: Stop «kills»; now: Emit «PASSIVE (was PRE)" in out
    code, out, _ = typed(str(changed), "--format", "json")
    assert (code, "difference" in json.loads(out.splitlines()[-1])) == (1, True)


def test_an_unreadable_record_exits_66_but_a_cut_one_is_replayed(
    flight: Path, tmp_path: Path
) -> None:
    (path,) = flight.iterdir()
    lines = gzip.decompress(path.read_bytes()).decode().splitlines(keepends=True)
    bad = tmp_path / "bad.jsonl"
    bad.write_text("junk\n")
    code, _, err = typed(str(bad))
    assert (code, "bad.jsonl, line 1" in err) == (66, True)
    bad.write_text(lines[0] + "".join(lines[2:]))
    code, _, err = typed(str(bad))
    assert (code, "line 2: an event before any state" in err) == (66, True)
    (tmp_path / "empty").mkdir()
    assert typed(str(tmp_path / "empty"))[0] == 66
    assert typed(str(tmp_path / "nonexistent"))[0] == 66
    bad.write_text(lines[0].replace('"software":"', '"software":"9') + "".join(lines[1:])[:-5])
    code, _, err = typed(str(bad))
    assert code == 0
    assert "recorded by version 9" in err
    assert "has no end; the earlier part of the file was replayed" in err
