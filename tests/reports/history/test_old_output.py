"""The output that release 0.8.0 has quoted in its reasons is no longer public."""

import json
from pathlib import Path

import pytest

from hadelect.admin.monitor.announcing import Announcement
from hadelect.core.effects import Emit
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Role, Term
from hadelect.net.fields import reason
from hadelect.reports.history.history_file import History, entry_for, for_anybody, for_operator

pytestmark = pytest.mark.parametrize(
    ("public", "quoted"),
    [
        ("exit code 1 after 0.1 s", '; stderr: "hunter2" / (x); once that is repaired'),
        ("START ended with exit code 4", " (hunter2)"),
        ("STATUS did not end within 0.5 s", " (hunter2)"),
        ("KILL ended by signal 9", " (hunter2)"),
        ("REPLICATION_SNAPSHOT_COMMAND (/bin/save) exited with 3", ": hunter2"),
    ],
)


@pytest.mark.parametrize("name", ["history", "history.old"])
def test_only_operators_get_the_output_in_an_old_history(tmp_path: Path, name, public, quoted):
    event = logged(Kind.STOP_FAILED, because=public + quoted)
    entry = entry_for(Emit(Role.LEADER, Term(64), event), "2026-01-01T00:00:00.000Z", "cm1:1")
    line, history = json.dumps(entry, separators=(",", ":")), tmp_path / "history"
    (tmp_path / name).write_text(f"{line}\n")
    (before,) = for_anybody(history, "", "").lines
    History(history, 0).close()
    (after,) = for_anybody(history, "", "").lines
    assert "hunter2" not in before + after + (tmp_path / name).read_text()
    assert json.loads(after)["event"]["because"] == public
    assert for_operator(history, "", "").lines == (line,)


def test_the_reason_of_an_old_member_loses_the_output(public, quoted):
    assert reason(public + quoted, "because") == public
    assert Announcement("pool", "ok", "", (public + quoted,)).text == f"{public}\n"
