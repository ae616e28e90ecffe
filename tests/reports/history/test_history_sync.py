"""The history outlasts a power cut."""

import os

import pytest

from hadelect.reports.history.history_file import History
from tests.support.waiting import wait_until


@pytest.mark.ci
def test_the_last_line_is_synced_although_no_other_one_follows(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(os.pread(fd, 100, 0)))
    history = History(tmp_path / "history", 0)
    try:
        history.append({"because": "it has ended"})
        wait_until(lambda: b'{"because":"it has ended"}\n' in synced)
    finally:
        history.close()


def test_the_last_line_is_synced_when_the_daemon_ends(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(os.pread(fd, 100, 0)))
    history = History(tmp_path / "history", 0)
    history.append({"because": "it has ended"})
    history.close()
    wait_until(lambda: b'{"because":"it has ended"}\n' in synced)
