"""A state that is neither shared nor replicated."""

from pathlib import Path

import pytest

from hadelect.config import shared_place
from hadelect.config.load import load
from hadelect.config.shared_place import trial_state_warnings, unshared_state

POOL = (
    *("HAD_LIST=10.77.0.1:1 10.77.0.2:1 10.77.0.3:1", "HAD_MEMBER=10.77.0.1:1"),
    *("HAD_ALLOW_INSECURE=true", "HAD_CONTROLLEE=OWN", "OWN=/bin/sleep"),
)


@pytest.fixture
def config(valid_conf: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The test's directory stands for a local disk, and the mount table has no other kind."""
    monkeypatch.setattr(shared_place, "mounts", list)
    monkeypatch.setattr(
        shared_place, "file_system_of", lambda path: "nfs4" if "nfs" in path.parts else "xfs"
    )
    (tmp_path / "queue").mkdir()
    return lambda *sets: load(valid_conf, (*POOL, f"STATE_FILE={tmp_path}/queue", *sets), {})


def test_a_local_state_that_nothing_copies_is_a_fault(config) -> None:
    assert "own disk (xfs), and is not replicated" in unshared_state(config())
    assert not list(trial_state_warnings(config()))


@pytest.mark.parametrize(
    "sets",
    [
        ["STATE_FILE=/nfs/queue"],
        ["HAD_PRE_START=/bin/true"],
        ["HAD_STATE_MOUNTS=/none"],
        ["HAD_LOCK_FILE=/srv/lock"],
        ["HAD_CONTROLLEE=NEGOTIATOR"],
        ["HAD_LIST=10.77.0.1:1"],
        ["HAD_LIST=10.77.0.2:1 10.77.0.3:1", "HAD_WITNESS_LIST=10.77.0.1:1"],
        ["HAD_USE_REPLICATION=true", "REPLICATION_LIST=10.77.0.1:2 10.77.0.2:2 10.77.0.3:2"],
    ],
    ids=lambda sets: sets[-1],
)
def test_a_state_that_a_takeover_may_find_or_do_without_is_no_fault(config, sets) -> None:
    assert not unshared_state(config(*sets), is_in_use=True)


def test_a_state_that_is_said_to_be_shared_must_have_files_while_it_is_used(config, tmp_path):
    said = config("HAD_USE_REPLICATION=false")
    assert not unshared_state(said)
    assert "has no files here" in unshared_state(said, is_in_use=True)
    (tmp_path / "queue/jobs").touch()
    assert not unshared_state(said, is_in_use=True)


def test_members_on_one_machine_share_its_disk_and_only_get_a_warning(config) -> None:
    trial = config("HAD_LIST=127.0.0.1:1 127.0.0.1:2 127.0.0.1:3", "HAD_MEMBER=127.0.0.1:1")
    assert not unshared_state(trial, is_in_use=True)
    assert "need HAD_USE_REPLICATION" in next(trial_state_warnings(trial))
