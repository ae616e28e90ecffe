"""`activate` and `deactivate` are never silent for long."""

from hadelect.admin.setup import ticker
from hadelect.admin.setup.ticker import STILL_WORKING, CopyProgress, Ticker
from tests.support.waiting import wait_until


def test_a_long_step_is_reported_with_its_progress(monkeypatch):
    monkeypatch.setattr(ticker, "SILENT_SECONDS", 0.01)
    lines = []
    one = Ticker(lines.append)
    with one.running():
        one.say("+ copy")
        one.progress = "40%"
        wait_until(lambda: lines[-1].endswith(": 40%"))
        one.say("+ stop")
        wait_until(lambda: lines[-1].startswith(STILL_WORKING))
    assert not any("40%" in line for line in lines[lines.index("+ stop") :])


def test_short_steps_get_no_further_line(monkeypatch):
    monkeypatch.setattr(ticker, "SILENT_SECONDS", 3600)
    lines = []
    one = Ticker(lines.append)
    with one.running():
        one.say("+ stop")
    assert lines == ["+ stop"]


def test_a_count_that_stands_still_is_not_shown_as_a_copy_that_hangs():
    progress = CopyProgress(lambda: 200)
    assert [progress.after(done) for done in (0, 0, 70, 70, 200)] == [
        "0% of the state is copied",
        "0% of the state is copied",
        "35% of the state is copied",
        "the copy is being synced and checked",
        "99% of the state is copied",
    ]
