"""No scheduler starts on the empty directory below a share that is not mounted."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.config import shared_place
from hadelect.config.load import load
from hadelect.had.shared_state import missing_mount
from tests.admin.setup.conftest import MEMBERS, PROGRAM, WITNESS, SetupMachine
from tests.support.mounting import bind_mounted

SHARED = (*PROGRAM, *MEMBERS, "--state-is", "shared")
WARNING = "may start without its state"


@pytest.fixture
def share(tmp_path: Path) -> Iterator[Path]:
    for name in ("share", "second"):
        (tmp_path / name).mkdir()
    with bind_mounted(tmp_path / "share", tmp_path / "share"):
        yield tmp_path / "share"


def may_start(machine: SetupMachine) -> bool:
    config = load(machine.conf, ["HAD_PRE_START=/bin/true"])
    return missing_mount(config.shared_state, config.state_mounts) is None


@pytest.mark.full
@pytest.mark.parametrize("has_lock", [True, False])
def test_every_share_of_the_state_is_guarded(machine: SetupMachine, share: Path, has_lock: bool):
    """The lock on one file system says nothing about another."""
    second = share.with_name("second")
    mode = ("--lock-file", share / "lock") if has_lock else WITNESS
    with bind_mounted(second, second):
        printed = machine.init(*SHARED, *mode, "--state", f"{share}/a,{second}/b").stdout
        assert may_start(machine)
    assert not may_start(machine)
    machine.conf.write_text(f"{machine.conf.read_text()}HAD_PRE_START = /bin/true\n")
    assert f"nothing is mounted at {second}" in machine.config_warnings()
    assert WARNING not in printed


def test_the_share_of_the_lock_needs_no_guard(machine: SetupMachine, share: Path):
    assert WARNING not in machine.init(*SHARED, "--state", share).stdout
    assert "HAD_STATE_MOUNTS" not in machine.conf.read_text()


@pytest.mark.full
@pytest.mark.parametrize(
    ("hook", "is_warned"),
    [
        ("", True),
        ("/bin/echo {share}", True),
        ("/usr/bin/mountpoint -q {share}2", True),
        ("/bin/sh -c 'mountpoint -q {share}/ && true'", False),
        ("{share}/hook", False),
    ],
)
def test_without_had_state_mounts_init_warns_unless_a_hook_checks_the_mount(
    machine: SetupMachine, share: Path, hook: str, is_warned: bool
):
    (share / "hook").write_text('#!/bin/sh\nmount "$STATE"\n')
    (share / "hook").chmod(0o755)
    setting = f"HAD_PRE_START={hook.format(share=share)}"
    settings = ("--set", setting, "--set", "HAD_STATE_MOUNTS=")
    printed = machine.init(*SHARED, *WITNESS, "--state", share, *settings).stdout
    assert (WARNING in printed) == is_warned


def test_check_config_warns_while_the_share_is_away(
    machine: SetupMachine, tmp_path: Path, monkeypatch
):
    """hadelect.conf lacks HAD_STATE_MOUNTS, so only /etc/fstab shows that the state is shared."""
    machine.init(*SHARED, *WITNESS, "--state", tmp_path / "share/jobs")
    (tmp_path / "fstab").write_text(f"files:/state {tmp_path}/share nfs defaults 0 0\n")
    monkeypatch.setattr(shared_place, "FSTAB", tmp_path / "fstab")
    printed = machine.config_warnings()
    assert f"write HAD_STATE_MOUNTS = {tmp_path}/share" in printed


def test_a_line_in_fstab_prevents_only_a_start_without_files(tmp_path: Path, monkeypatch):
    state = tmp_path / "share/jobs"
    (state / "hash.0").mkdir(parents=True)
    assert missing_mount([state], []) is None
    (tmp_path / "fstab").write_text(f"files:/state {tmp_path}/share nfs defaults 0 0\n")
    monkeypatch.setattr(shared_place, "FSTAB", tmp_path / "fstab")
    assert missing_mount([state], []) == state.parent
    (state / "hash.0/job").touch()
    assert missing_mount([state], []) is None
    assert missing_mount([state], [state.parent]) == state.parent
