"""An earlier release's history is read whole, and a newer history can still be appended to."""

import json
from pathlib import Path

from hadelect.admin.client.histories import HistorySource
from hadelect.config.model import Config
from hadelect.reports.history.history_file import Excerpt, History, excerpt
from hadelect.reports.history.milestones import MemberSource, milestone_of
from tests.had.members import pool_of, wait_for_stable_leader

SAMPLE = Path(__file__).with_name("history-1")
NEWER = json.dumps({"format": 2, "when": 5, "what": ["another", "way", "to", "say", "it"]})


def test_a_sample_is_read_whole() -> None:
    found = excerpt(SAMPLE)
    assert list(found.lines) == SAMPLE.read_text().splitlines()
    assert found.damaged == 0


def test_the_evidence_about_old_schedulers_is_understood() -> None:
    lines = excerpt(SAMPLE.with_name("history-1-evidence")).lines
    found = [milestone_of(json.loads(line), MemberSource("cm1", 2e9)) for line in lines]
    assert [(one.kind.value, bool(one.other)) for one in found] == [
        ("killed_in_time", False),
        ("killed_late", False),
        ("outlives_lease", False),
        ("still_runs", True),
        ("rival_was_paused", True),
    ]
    assert found[0].ended_before > 0


def test_a_newer_history_is_appended_to(tmp_path: Path) -> None:
    """A member finds such a history after a downgrade."""
    path = tmp_path / "history"
    path.write_text(NEWER + "\n")
    entry = json.loads(SAMPLE.read_text().splitlines()[0])
    history = History(path, 1_000_000)
    history.append(entry)
    history.close()
    lines = path.read_text().splitlines()
    assert (lines[0], json.loads(lines[1])) == (NEWER, entry)
    assert len(excerpt(path).lines) == 1


async def test_a_member_starts_on_a_newer_history(tmp_path: Path) -> None:
    def newer(config: Config) -> Config:
        (config.state_dir / "history").write_text(NEWER + "\n")
        return config

    async with pool_of(tmp_path, 1, newer) as pool:
        member = await wait_for_stable_leader(pool)
    lines = (member.config.state_dir / "history").read_text().splitlines()
    assert lines[0] == NEWER
    assert json.loads(lines[1])["because"] == "HAD starts"


class FixedSource(HistorySource):
    def __init__(self, found: Excerpt) -> None:
        super().__init__("cm1")
        self.found = found

    async def piece(self, cursor: str, since: str) -> Excerpt:
        return self.found


async def test_lines_of_a_newer_release_are_skipped_with_a_warning(tmp_path: Path) -> None:
    ours = json.loads(SAMPLE.read_text().splitlines()[0])
    path = tmp_path / "history"
    path.write_text(f"{NEWER}\n{json.dumps({**ours, 'format': 2})}\n{json.dumps(ours)}\n")
    source = FixedSource(excerpt(path))
    assert len(await source.new_lines("")) == 1
    (said,) = source.new_warnings()
    assert "2 damaged lines skipped" in said
    assert "written by a newer hadelect" in said
    assert "install that release" in said
