"""A state that is neither shared nor replicated."""

from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.schedulers.slurm.program import Slurmctld
from hadelect.startup import own_disk
from hadelect.startup.own_disk import left_unmounted, trial_state_warnings, unshared_state

POOL = (
    *("HAD_LIST=10.77.0.1:1 10.77.0.2:1 10.77.0.3:1", "HAD_MEMBER=10.77.0.1:1"),
    *("HAD_ALLOW_INSECURE=true", "HAD_CONTROLLEE=OWN", "OWN=/bin/sleep"),
)


@pytest.fixture
def config(valid_conf: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The test's directory stands for a local disk, and the mount table has no other kind."""
    monkeypatch.setattr(own_disk, "mounts", list)
    monkeypatch.setattr(
        own_disk, "file_system_of", lambda path: "nfs4" if "nfs" in path.parts else "xfs"
    )
    (tmp_path / "queue").mkdir()
    return lambda *sets: load(valid_conf, (*POOL, f"STATE_FILE={tmp_path}/queue", *sets), {})


@pytest.mark.parametrize("sets", [[], ["HAD_USE_REPLICATION=false"]])
def test_a_local_state_that_nothing_copies_is_a_fault(config, sets) -> None:
    assert "a local disk of 10.77.0.1 (xfs), and is not replicated" in unshared_state(config(*sets))
    assert not list(trial_state_warnings(config(*sets)))


@pytest.mark.parametrize(("disk", "is_fault"), [("var", True), ("nfs", False)])
def test_slurm_conf_names_the_state_if_state_file_does_not(config, tmp_path, disk, is_fault):
    (tmp_path / "slurm.conf").write_text(f"ClusterName=a\nStateSaveLocation=/{disk}/slurm\n")
    (program := tmp_path / "slurmctld").symlink_to("/bin/sleep")
    slurm = config("STATE_FILE=", f"OWN={program}", f"OWN_ARGS=-f {tmp_path}/slurm.conf")
    assert ("/slurm is on a local disk" in unshared_state(slurm)) is is_fault


def test_slurms_default_state_is_found_in_a_usual_slurm_conf(config, tmp_path, monkeypatch):
    (tmp_path / "slurm.conf").write_text("ClusterName=a\n")
    monkeypatch.setattr(Slurmctld, "usual_configurations", lambda _: [tmp_path / "slurm.conf"])
    (program := tmp_path / "slurmctld").symlink_to("/bin/sleep")
    slurm = config("STATE_FILE=", f"OWN={program}")
    assert "/var/spool is on a local disk" in unshared_state(slurm)
    assert left_unmounted(config("STATE_FILE=", f"OWN={program}", "HAD_PRE_START=/bin/true"))


def test_a_misspelt_state_file_gets_a_warning(config):
    (warning,) = config("STATE_FILE=", "STATE_FILES=/queue").warnings
    assert "did you mean STATE_FILE?" in warning


def test_torques_home_names_the_state_if_state_file_does_not(config, tmp_path):
    (program := tmp_path / "pbs_server").symlink_to("/bin/sleep")
    torque = config("STATE_FILE=", f"OWN={program}", "OWN_ARGS=-D -d /var/torque")
    assert "/var/torque/server_priv is on a local disk" in unshared_state(torque)


def test_a_standby_learns_from_the_leader_that_the_hook_mounts_nothing(config) -> None:
    hook = "HAD_PRE_START=/bin/true"
    told = left_unmounted(config(hook))
    assert "is on a local disk" in told
    assert told in unshared_state(config(hook), of_leader=told)
    assert not unshared_state(config(hook, "HAD_STATE_IS_SHARED=true"), of_leader=told)


def test_a_disk_of_its_own_may_have_been_mounted_by_the_hook(config, monkeypatch, tmp_path):
    disk = tmp_path / "queue"
    monkeypatch.setattr(own_disk, "mount_point_of", lambda path: disk if path == disk else tmp_path)
    assert not left_unmounted(config("HAD_PRE_START=/bin/true"))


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
    said = config("HAD_STATE_IS_SHARED=true")
    assert not unshared_state(said)
    assert "has no files here" in unshared_state(said, is_in_use=True)
    (tmp_path / "queue/jobs").touch()
    assert not unshared_state(said, is_in_use=True)


def test_members_on_one_machine_share_its_disk_and_only_get_a_warning(config) -> None:
    trial = config("HAD_LIST=127.0.0.1:1 127.0.0.1:2 127.0.0.1:3", "HAD_MEMBER=127.0.0.1:1")
    assert not unshared_state(trial, is_in_use=True)
    assert "need HAD_USE_REPLICATION" in next(trial_state_warnings(trial))
