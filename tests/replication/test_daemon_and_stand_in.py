"""The real replication daemon and HAD's stand-in take turns."""

import fcntl
import threading
from pathlib import Path

import pytest

from hadelect.replication.daemon.turns import Turn, is_released


def test_the_second_one_waits_until_the_first_gives_the_lock_back(tmp_path: Path) -> None:
    first = Turn(tmp_path, lambda: pytest.fail("the first one waits"))
    waits, has_it = threading.Event(), threading.Event()

    def second() -> None:
        Turn(tmp_path, waits.set).give_back()
        has_it.set()

    threading.Thread(target=second, daemon=True).start()
    assert waits.wait(60)
    assert not has_it.is_set()
    first.give_back()
    assert has_it.wait(60)


def test_a_missing_directory_is_left_to_the_checks_of_the_start(tmp_path: Path) -> None:
    Turn(tmp_path / "missing", lambda: pytest.fail("it waits")).give_back()
    assert is_released(tmp_path / "missing/lock", 0)


def test_a_stand_in_leaves_the_store_to_a_daemon_that_runs(tmp_path: Path) -> None:
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert not is_released(tmp_path / "lock", 0)
    assert is_released(tmp_path / "lock", 0)
