"""No scheduler starts on the empty directory below a share that is not mounted."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.config import shared_place
from hadelect.config.load import load
from tests.mounting import bound
from tests.setup.conftest import MEMBERS, PROGRAM, WITNESS, Machine

SHARED = (*PROGRAM, *MEMBERS, "--state-is", "shared")
WARNING = "would start without its state"


@pytest.fixture
def share(tmp_path: Path) -> Iterator[Path]:
    for name in ("share", "second"):
        (tmp_path / name).mkdir()
    with bound(tmp_path / "share", tmp_path / "share"):
        yield tmp_path / "share"


def may_start(machine: Machine) -> bool:
    hook = dict(load(machine.conf).actions)["HAD_PRE_START"]
    return subprocess.run(hook.argv, check=False).returncode == 0


@pytest.mark.full
@pytest.mark.parametrize("has_lock", [True, False])
def test_every_share_of_the_state_is_guarded(machine: Machine, share: Path, has_lock: bool):
    """The lock on one file system says nothing about another."""
    second = share.with_name("second")
    mode = ("--lock-file", share / "lock") if has_lock else WITNESS
    with bound(second, second):
        printed = machine.init(*SHARED, *mode, "--state", f"{share}/a,{second}/b").stdout
        assert may_start(machine)
    assert not may_start(machine)
    assert WARNING not in printed


def test_the_share_of_the_lock_needs_no_guard(machine: Machine, share: Path):
    assert WARNING not in machine.init(*SHARED, "--state", share).stdout
    assert "HAD_PRE_START" not in machine.conf.read_text()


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
def test_a_hook_that_replaces_the_guard(machine: Machine, share: Path, hook: str, is_warned: bool):
    (share / "hook").write_text('#!/bin/sh\nmount "$STATE"\n')
    (share / "hook").chmod(0o755)
    setting = f"HAD_PRE_START={hook.format(share=share)}"
    printed = machine.init(*SHARED, *WITNESS, "--state", share, "--set", setting).stdout
    assert (WARNING in printed) == is_warned


def test_check_config_warns_while_the_share_is_away(machine: Machine, tmp_path: Path, monkeypatch):
    """The file has no guard, and only /etc/fstab shows that the state is on a share."""
    machine.init(*SHARED, *WITNESS, "--state", tmp_path / "share/jobs")
    (tmp_path / "fstab").write_text(f"files:/state {tmp_path}/share nfs defaults 0 0\n")
    monkeypatch.setattr(shared_place, "FSTAB", tmp_path / "fstab")
    printed = machine.warned()
    assert f"let HAD_PRE_START run `/usr/bin/mountpoint -q {tmp_path}/share`" in printed
