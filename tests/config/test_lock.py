"""Mode lock: HAD_LOCK_FILE, and what HTCondor's variables mean."""

from pathlib import Path

import pytest

from hadelect.config import shared_place
from hadelect.config.errors import ConfigError
from hadelect.config.load import load
from hadelect.config.model import Config, failover_bound, survives
from hadelect.system.mounts import file_system_of

PAIR = ("HAD_LIST=127.0.0.1:1001 127.0.0.1:1002", "HAD_MEMBER=127.0.0.1:1001")


def read(tmp_path: Path, *sets: str, mode: str = "lock") -> Config:
    own = (f"HAD_STATE_DIR={tmp_path}", "NEGOTIATOR=/bin/sleep", f"HAD_ARBITRATION={mode}")
    return load(Path("/dev/null"), [*PAIR, *own, *sets], {})


def test_two_members_with_a_lock_survive_one_failure_within_the_bound(tmp_path: Path) -> None:
    config = read(tmp_path, f"HAD_LOCK_FILE={tmp_path}/x")
    assert (config.lock_file, config.warnings) == (tmp_path / "x", ())
    assert survives(config) == 1
    assert failover_bound(config) == pytest.approx(4.53)


def test_mode_lock_requires_had_lock_file(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="required in mode lock"):
        read(tmp_path)


def test_htcondors_lock_variables_give_the_defaults_in_mode_lock(tmp_path: Path) -> None:
    theirs = (f"HA_LOCK_URL=file:{tmp_path}/", "HA_LOCK_HOLD_TIME=300", "HA_POLL_PERIOD=60")
    config = read(tmp_path, *theirs)
    assert config.lock_file == tmp_path / "NEGOTIATOR.lock"
    assert (config.lease, config.heartbeat, config.margin) == (300, 60, 50)
    own = read(tmp_path, *theirs, "HAD_LEASE_DURATION=8", "HAD_HEARTBEAT_INTERVAL=1")
    assert (own.lease, own.heartbeat) == (8, 1)
    assert "replaced only after 300 s" in "".join(config.warnings)
    assert "replaced" not in "".join(read(tmp_path, *theirs, "HAD_LEASE_DURATION=300").warnings)
    other = read(tmp_path, *theirs, f"HA_NEGOTIATOR_LOCK_URL=file:{tmp_path}/own")
    assert other.lock_file == tmp_path / "own" / "NEGOTIATOR.lock"
    default = read(tmp_path, *theirs[:1], "HA_LOCK_HOLD_TIME=an hour", "HA_POLL_PERIOD=$ENV(")
    assert default.lease == 3  # HTCondor also replaces an invalid value with its default.
    assert read(tmp_path, *theirs, mode="none").lease == 3


@pytest.mark.parametrize(
    ("sets", "said"),
    [
        (("HAD_WITNESS_LIST=127.0.0.1:1003",), "a witness is not needed"),
        (("HAD_LEASE_MARGIN=0.1",), "a sixth of the lease"),
    ],
)
def test_a_witness_or_a_small_margin_gets_a_warning(
    tmp_path: Path, sets: tuple[str, ...], said: str
) -> None:
    config = read(tmp_path, f"HAD_LOCK_FILE={tmp_path}/x", *sets)
    assert said in "\n".join(config.warnings)


def test_a_missing_directory_or_mount_of_the_lock_is_found_but_not_while_loading(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Loading must not access the lock's directory, because its file server may hang."""
    config = read(tmp_path, "HAD_LOCK_FILE=/no/such/place/x")
    assert (config.warnings, list(shared_place.place_warnings(config))) == (
        (),
        ["HAD_LOCK_FILE = /no/such/place/x: there is no directory /no/such/place; make it"],
    )
    (tmp_path / "link").symlink_to(tmp_path)
    (tmp_path / "fstab").write_text(f"head:/x {tmp_path} nfs defaults 0 0\n")
    monkeypatch.setattr(shared_place, "FSTAB", tmp_path / "fstab")
    linked = read(tmp_path, f"HAD_LOCK_FILE={tmp_path}/link/x")
    assert "is not mounted" in next(shared_place.place_warnings(linked))
    assert not list(shared_place.place_warnings(read(tmp_path, mode="none")))


def test_a_bind_mount_within_one_file_system_counts_as_mounted(tmp_path, monkeypatch):
    (tmp_path / "fstab").write_text(f"/disk {tmp_path} none bind 0 0\n")
    (tmp_path / "mountinfo").write_text(f"2 1 8:1 /disk {tmp_path} rw - ext4 /dev/sda1 rw\n")
    monkeypatch.setattr(shared_place, "FSTAB", tmp_path / "fstab")
    assert shared_place.unmounted(tmp_path / "state") == str(tmp_path)
    monkeypatch.setattr("hadelect.system.mounts.MOUNTINFO", tmp_path / "mountinfo")
    assert not shared_place.unmounted(tmp_path / "state")


def test_a_lock_file_in_another_mode_gets_a_warning(tmp_path: Path) -> None:
    config = read(tmp_path, f"HAD_LOCK_FILE={tmp_path}/x", mode="none")
    assert "has no effect in mode none" in "\n".join(config.warnings)


def test_a_lock_on_a_local_file_system_gets_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mounts = tmp_path / "mountinfo"
    mounts.write_text(
        f"1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 8:1 / {tmp_path} rw shared:1 - xfs /dev/b rw\n"
    )
    monkeypatch.setattr("hadelect.system.mounts.MOUNTINFO", mounts)
    assert file_system_of(tmp_path / "x") == "xfs"
    others = ("HAD_LIST=127.0.0.1:1001 10.0.0.9:1002", "HAD_ALLOW_INSECURE=true")
    config = read(tmp_path, f"HAD_LOCK_FILE={tmp_path}/x", *others)
    assert "a file system of this machine (xfs)" in "\n".join(shared_place.place_warnings(config))
    monkeypatch.setattr("hadelect.system.mounts.MOUNTINFO", tmp_path / "none")
    assert file_system_of(tmp_path) == ""


@pytest.mark.parametrize(
    ("kind", "warning", "advice"),
    [
        ("nfs", "", "NFSv3"),
        ("nfs4", "", "grace period"),
        ("ceph", "even if only a standby has died", ""),
        ("fuse.s3fs", "two schedulers may run", ""),
        ("cifs", "", "make sure that a rename is atomic"),
    ],
)
def test_each_network_file_system_gets_its_warning_or_advice(
    tmp_path, monkeypatch, kind, warning, advice
):
    (tmp_path / "mountinfo").write_text(f"2 1 8:1 / {tmp_path} rw - {kind} server:/x rw\n")
    monkeypatch.setattr("hadelect.system.mounts.MOUNTINFO", tmp_path / "mountinfo")
    config = read(tmp_path, f"HAD_LOCK_FILE={tmp_path}/x")
    found = (shared_place.place_warnings(config), shared_place.place_advice(config))
    for expected, printed in zip((warning, advice), map("".join, found), strict=True):
        assert expected in printed
        assert bool(printed) is bool(expected)
