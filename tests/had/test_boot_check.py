"""Which answers of systemd mean that a unit would not start at boot."""

import asyncio

import pytest

from hadelect.had import boot_check
from hadelect.had.boot_check import BootCheck, boot_warning
from tests.had.members import pool_of, wait_for_stable_leader, with_slow_timing
from tests.support.waiting import async_wait_until


def unit(state, wanted_by="", **more):
    usual = {"InvocationID": "ours", "ActiveState": "active"}
    return usual | {"UnitFileState": state, "WantedBy": wanted_by} | more


ON, OFF = unit("enabled"), unit("disabled")
CASES = {
    "enabled": (ON, ON, ""),
    "disabled": (OFF, ON, "systemctl enable had"),
    "the replication is disabled": (ON, OFF, "systemctl enable copy"),
    "the replication runs without its unit": (ON, unit("disabled", ActiveState="inactive"), ""),
    "HAD starts the replication": (ON, unit("disabled", "had"), ""),
    "each wants the other": (
        unit("disabled", "copy"),
        unit("disabled", "had"),
        "systemctl enable had copy",
    ),
    "a target starts HAD": (unit("disabled", "multi-user.target"), ON, ""),
    "until the reboot": (unit("enabled-runtime", "multi-user.target"), ON, "systemctl enable had"),
    "masked": (ON, unit("masked", "had"), "systemctl unmask copy; systemctl enable copy"),
    "transient": (unit("transient"), ON, ""),
    "another unit runs HAD": (unit("disabled", InvocationID=""), OFF, ""),
    "no answer": ({}, {}, ""),
}


@pytest.mark.parametrize(("had", "copy", "command"), CASES.values(), ids=CASES)
def test_the_warning_names_the_command_that_makes_the_units_start_at_boot(had, copy, command):
    units = {"had": had, "copy": copy, "multi-user.target": unit("static")}
    warning = boot_warning(["had", "copy"], "ours", units.__getitem__)
    assert (warning and warning.split("`")[1]) == command


async def test_without_systemd_nothing_is_asked(monkeypatch):
    monkeypatch.delenv("INVOCATION_ID", raising=False)
    await BootCheck(pytest.fail).keep(replicates=True)


@pytest.fixture
def systemctl(tmp_path, monkeypatch):
    """Return a function that gives `systemctl` a new script."""
    monkeypatch.setenv("INVOCATION_ID", "ours")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(boot_check, "INTERVAL_SECONDS", 0.02)

    def write(state, then=""):
        new = tmp_path / "new"
        lines = f"InvocationID=ours\nActiveState=active\nUnitFileState={state}"
        new.write_text(f"#!/bin/sh\necho '{lines}'\n{then}\n")
        new.chmod(0o755)
        new.replace(tmp_path / "systemctl")

    return write


@pytest.mark.ci
@pytest.mark.parametrize("end", ["exit 1", "sleep 60"])
async def test_a_systemctl_that_fails_or_hangs_raises_no_alarm(
    systemctl, tmp_path, monkeypatch, end
):
    monkeypatch.setattr(boot_check, "SYSTEMCTL_SECONDS", 0.2)
    calls, told = tmp_path / "calls", []
    systemctl("disabled", f"echo >>'{calls}'; {end}")
    checking = asyncio.create_task(BootCheck(told.append).keep(replicates=False))
    await async_wait_until(lambda: calls.exists() and calls.stat().st_size > 1)
    checking.cancel()
    assert not told


@pytest.mark.ci
async def test_each_member_shows_the_warnings_of_all(systemctl, tmp_path):
    def warned(running):
        notices = running.member.status().notices
        return {one.member for one in notices if one.name == "unit_not_enabled"}

    systemctl("disabled")
    async with pool_of(tmp_path, 3, with_slow_timing) as pool:
        await wait_for_stable_leader(pool)
        await async_wait_until(lambda: all(len(warned(one)) == 3 for one in pool))
        systemctl("enabled")
        await async_wait_until(lambda: not any(map(warned, pool)))
