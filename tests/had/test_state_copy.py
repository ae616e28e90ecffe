"""How the state is copied. A program that copies it is ended only if it hangs."""

import itertools

import pytest

from hadelect.config.model import Address
from hadelect.core.frozen import replace
from hadelect.had import state_copy
from tests.support.configs import config_in, replicating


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


@pytest.mark.parametrize("has_version", [False, True])
async def test_only_a_state_without_a_version_is_archived_before_an_upgrade(
    monkeypatch, tmp_path, has_version
):
    """No replication daemon runs here, so a copy that is left to it fails."""
    monkeypatch.setattr(state_copy, "HUNG_SECONDS", 30)
    me, state = Address("cm1:1", "cm1", 1), (tmp_path / "queue",)
    state[0].write_text("jobs")
    config = replicating(replace(config_in(tmp_path, me, (me,)), state_dir=tmp_path))
    config = replace(config, replication=replace(config.replication, roots=state))
    saved = await state_copy.save_before_upgrade(config, "newer", state, has_version=has_version)
    assert saved.ok == (tmp_path / "upgrade.tar").exists() == (not has_version)


def test_a_program_that_hangs_is_killed():
    with pytest.raises(OSError, match="sleep is killed, because it has made no progress"):
        state_copy._output(["sleep", "3600"])
