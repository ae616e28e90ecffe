"""`hadelect init` where a member runs already. tests/e2e/test_setup.py has other machines."""

import asyncio
import socket
from pathlib import Path

import pytest

from hadelect.config.model import ControlleeSpec
from tests.admin.setup.conftest import WITNESS, MachineWithMember
from tests.support.certificates import certify
from tests.support.configs import replicating

ROLLING = "one machine at a time"
FULL_STOP = "Stop the whole pool"


def assert_advises_full_stop(printed: str, because: str) -> None:
    first = next(line for line in printed.splitlines() if line.startswith("1. "))
    assert because in first
    assert FULL_STOP in first
    assert ROLLING not in printed


@pytest.mark.full
async def test_a_small_change_needs_only_a_rolling_restart(head: MachineWithMember) -> None:
    await head.init()
    await head.start()
    assert "systemctl" not in await head.init()
    printed = await head.init("--force", "--set", "HAD_RESTART_LIMIT=5")
    assert [line.strip() for line in printed.splitlines() if "systemctl" in line] == [
        "systemctl stop hadelect-had",
        "systemctl try-restart hadelect-replication",
        "systemctl start hadelect-had",
    ]


@pytest.mark.full
async def test_tls_needs_a_full_stop_until_it_is_in_force(
    head: MachineWithMember, tmp_path: Path
) -> None:
    """From the second run on, the files have TLS already, but the daemon has not."""
    await head.start(tls=None)
    assert_advises_full_stop(await head.init(), "runs without TLS")
    assert_advises_full_stop(await head.init(), "runs without TLS")
    assert_advises_full_stop(
        await head.init("--force", "--set", "HAD_RESTART_LIMIT=5"), "without TLS"
    )
    await asyncio.to_thread(head.machine.certs, "issue", head.me.name)
    carried = (head.machine.etc / "carry/127.0.0.1.json").rename(tmp_path / "parcel")
    assert_advises_full_stop(await head.init("--force", "--from", carried), "runs without TLS")


@pytest.mark.full
@pytest.mark.parametrize(
    ("options", "because"),
    [
        (WITNESS, "HAD_ARBITRATION = none, not majority"),
        (("--set", "HAD_POOL=other"), "HAD_POOL = hadelect, not other"),
    ],
)
async def test_a_setting_that_all_members_must_share_needs_a_full_stop(
    head: MachineWithMember, options, because
) -> None:
    await head.init()
    await head.start()
    assert_advises_full_stop(await head.init("--force", *options), because)


@pytest.mark.ci
async def test_another_scheduler_needs_a_full_stop(head: MachineWithMember) -> None:
    await head.init()
    await head.start(controllee=ControlleeSpec("TOY", ("/bin/true",)))
    assert_advises_full_stop(await head.init(), "HAD_CONTROLLEE = TOY, not SCHEDULER")


@pytest.mark.full
async def test_init_reads_config_d_as_the_daemon_does(head: MachineWithMember) -> None:
    await head.init()
    (head.machine.etc / "config.d").mkdir()
    (head.machine.etc / "config.d/site.conf").write_text("HAD_POOL = site\n")
    await head.start(pool="site")
    assert "systemctl" not in await head.init()


@pytest.mark.full
async def test_another_lock_needs_a_full_stop(head: MachineWithMember, tmp_path: Path) -> None:
    await head.init("--lock-file", tmp_path / "old")
    await head.start(arbitration="lock", lock_file=tmp_path / "old")
    (tmp_path / "old.d").mkdir(exist_ok=True)
    assert "systemctl" not in await head.init("--lock-file", tmp_path / "old")
    for _ in range(2):
        printed = await head.init("--force", "--lock-file", tmp_path / "new")
        assert_advises_full_stop(printed, f"does not use the lock {tmp_path}/new")


@pytest.mark.parametrize("is_on", [True, False])
@pytest.mark.full
async def test_switching_replication_on_or_off_needs_more_than_a_rolling_restart(
    head: MachineWithMember, tmp_path: Path, is_on
) -> None:
    await head.init()
    await head.start(head.config if is_on else replicating(head.config))
    state = ("--state", tmp_path / "jobs", "--state-is", "local") if is_on else ()
    printed = await head.init("--force", *state)
    assert "special-set-ups.md" in printed
    assert ROLLING not in printed
    printed = await head.init("--force", *state, *WITNESS)
    assert ("state adopt" if is_on else "disable hadelect-replication") in printed
    assert "new files, on every head node:" in printed, "a witness has no replication daemon"


@pytest.mark.full
async def test_a_member_that_moves_to_another_port_is_still_asked(head: MachineWithMember) -> None:
    await head.init()
    await head.start()
    moved = ("--force", "--members", "127.0.0.1:51451,10.77.0.2")
    assert ROLLING in await head.init(*moved)
    assert_advises_full_stop(await head.init(*moved, *WITNESS), "HAD_ARBITRATION")


async def test_a_member_that_does_not_answer_needs_a_full_stop(head: MachineWithMember) -> None:
    with socket.socket(socket.AF_UNIX) as member:
        member.bind(str(head.config.control_socket))
        member.listen()

        def hang_up() -> None:
            member.accept()[0].close()

        loop = asyncio.get_running_loop()
        loop.add_reader(member, hang_up)
        printed = await head.init()
        loop.remove_reader(member)
    assert_advises_full_stop(printed, "does not say")


@pytest.mark.full
@pytest.mark.parametrize("more", [(), ("--force",), ("--dry-run",)])
async def test_no_pool_is_founded_beside_another_authority(
    head: MachineWithMember, tmp_path: Path, more
):
    await head.start(tls=certify(tmp_path, "IP:127.0.0.1"))
    refusal = await head.init(*more, code=1)
    assert f"{head.me.name} and runs with a certificate of another authority" in refusal
    assert not head.machine.root.exists()
