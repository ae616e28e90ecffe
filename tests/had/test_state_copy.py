"""A program that copies the state is ended only if it hangs."""

import itertools

import pytest

from hadelect.had import state_copy


@pytest.fixture(autouse=True)
def short_limit(monkeypatch):
    monkeypatch.setattr(state_copy, "HUNG_SECONDS", 0.01)


def test_a_program_that_works_may_take_longer_than_the_limit(monkeypatch, tmp_path):
    looks = itertools.count()

    def processor_time(_):
        if (look := next(looks)) == 3:
            (tmp_path / "end").touch()
        return look

    monkeypatch.setattr(state_copy, "process_time_ns", processor_time)
    script = f"until [ -e {tmp_path}/end ]; do :; done; echo done"
    assert state_copy._output(["sh", "-c", script]) == "done\n"


def test_a_program_that_hangs_is_killed():
    with pytest.raises(OSError, match="sleep is killed, because it has made no progress"):
        state_copy._output(["sleep", "3600"])
