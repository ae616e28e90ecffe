"""The scheduler sees the mounts that the machine has at its start, even if they are private."""

import contextlib
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.supervisor.mounts import unshared
from tests.supervisor.harness import FAR_MS, SupervisorProcess, unread_packets
from tests.support import needs
from tests.support.processes import QUOTED_PYTHON, children, write_script
from tests.support.waiting import wait_until

LOOK = 'echo up "$(ls point)" "$(cat /proc/1/comm)"; exec sleep 600'


@contextlib.contextmanager
def machine(home: Path, propagation: str, wrapper: str = "") -> Iterator[SupervisorProcess]:
    """A ready supervisor that works in `home`. No mount leaves its mount namespace."""
    needs.NAMESPACES.require()
    for name in ("disk", "point"):
        (home / name).mkdir()
    (home / "disk/queue").touch()
    unshare = f"unshare --mount unshare --mount --propagation {propagation}"
    text = f'cd {shlex.quote(str(home))}; exec {unshare} {wrapper} {QUOTED_PYTHON} "$@"'
    with SupervisorProcess(home / "state", python=str(write_script(home / "python", text))) as had:
        had.configure_and_wait(controllee={"argv": ["/bin/sh", "-c", LOOK]})
        yield had


def run_on(had: SupervisorProcess, *command: str | Path) -> None:
    subprocess.run(["nsenter", f"--target={had.process.pid}", "--mount", *command], check=True)


def mount(had: SupervisorProcess, home: Path) -> None:
    run_on(had, "mount", "--bind", home / "disk", home / "point")


def seen(had: SupervisorProcess) -> str:
    return had.wait_for("output", stream="stdout")["line"]


def namespaces_held(had: SupervisorProcess) -> list[str]:
    """Return the mount namespaces that the supervisor has open, or that its init's children use."""
    with contextlib.suppress(FileNotFoundError):
        links = [*Path(f"/proc/{had.process.pid}/fd").iterdir()]
        links += [Path(f"/proc/{pid}/ns/mnt") for pid in children(had.init)]
        return [name for link in links if (name := link.readlink().name).startswith("mnt:")]
    return []


@pytest.mark.ci
@needs.DESCRIPTORS_OF_OTHERS.mark
def test_a_private_mount_is_seen_even_if_the_start_overtakes_its_event(tmp_path: Path) -> None:
    with machine(tmp_path, "private") as had:
        had.kill(had.init, signal.SIGSTOP)
        had.order("start", term=1, for_ms=FAR_MS)
        wait_until(lambda: unread_packets(had.init))
        mount(had, tmp_path)
        had.kill(had.init, signal.SIGCONT)
        assert seen(had) == "up queue hadelect-init"


@pytest.mark.ci
def test_a_standby_does_not_keep_a_private_mount_that_was_removed(tmp_path: Path) -> None:
    with machine(tmp_path, "private") as had:
        queue = Path(f"/proc/{had.init}/root{tmp_path}/point/queue")
        mount(had, tmp_path)
        wait_until(queue.exists)
        run_on(had, "umount", tmp_path / "point")
        wait_until(lambda: not queue.exists())
        present = Path(f"/proc/{had.init}/ns/mnt")
        wait_until(lambda: namespaces_held(had) == 2 * [present.readlink().name])


@pytest.mark.ci
def test_a_shared_mount_is_seen_by_the_process_that_already_waits(tmp_path: Path) -> None:
    with machine(tmp_path, "shared") as had:
        (waiting,) = children(had.init)
        mount(had, tmp_path)
        had.order("start", term=1, for_ms=FAR_MS)
        assert had.wait_for_scheduler(1)["pid"] == waiting
        assert seen(had) == "up queue hadelect-init"


@pytest.mark.ci
@needs.program("setpriv").mark
def test_without_the_right_to_follow_a_mount_the_scheduler_starts_with_a_warning(
    tmp_path: Path,
) -> None:
    with machine(tmp_path, "private", "setpriv --bounding-set=-sys_chroot") as had:
        mount(had, tmp_path)
        had.order("start", term=1, for_ms=FAR_MS)
        assert "mount --make-rshared /" in had.wait_for("output", stream="supervisor")["line"]
        assert seen(had) == "up  hadelect-init"


def test_only_a_mount_below_a_shared_mount_is_repeated_by_the_kernel() -> None:
    root, below_shared, below_slave, below_private = table = (
        b"20 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw",
        b"21 20 8:2 / /srv rw master:7 - ext4 /dev/sda2 rw",
        b"22 21 0:30 / /srv/\r\xff rw - tmpfs shared:2 rw",
        b"23 22 0:31 / /srv/\r\xff/b rw shared:3 - tmpfs tmpfs rw",
    )
    found = unshared(b"\n".join(table) + b"\n")
    assert found == [root, below_slave, below_private]
    assert below_shared not in found
