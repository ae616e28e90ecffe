"""Small disks in a private mount namespace, and members whose files are on them."""

import ctypes
import os
import shutil
import signal
import traceback
from collections.abc import Callable
from pathlib import Path

from hadelect.core.replication.room import MIB
from tests.replication.stores import (
    ALARM,
    KEPT,
    Member,
    concerns,
    replace_files,
    rewrite_queue,
    snap_and_replicate,
    version_names,
)

CLONE_NEWNS, MS_REC, MS_PRIVATE = 0x00020000, 16384, 1 << 18
LIBC = ctypes.CDLL(None, use_errno=True)
DISK = 32 * MIB


def run_in_mount_namespace(story: Callable[[], None]) -> None:
    """Run `story` in a child with private mounts, and assert that it raises nothing."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            # End the child if it hangs. With a large file, it would wait for threads that only the
            # parent has.
            signal.alarm(200)
            assert LIBC.unshare(CLONE_NEWNS) == 0
            assert LIBC.mount(b"none", b"/", None, ctypes.c_ulong(MS_REC | MS_PRIVATE), None) == 0
            story()
            code = 0
        except BaseException:  # noqa: BLE001 - the child must print its own traceback.
            traceback.print_exc()
        finally:
            os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def mount(path: Path, kind: bytes = b"tmpfs", options: bytes = b"") -> Path:
    path.mkdir(exist_ok=True)
    assert LIBC.mount(b"none", os.fsencode(path), kind, ctypes.c_ulong(0), options) == 0
    return path


def on_a_small_disk(place: Path) -> Member:
    member = Member(mount(place / "small", options=b"size=%d" % DISK))
    member.store.keep = 10
    return member


def free_bytes(member: Member) -> int:
    return shutil.disk_usage(member.path).free


def leave_free(member: Member, size: int) -> None:
    """Fill the disk with an unrelated file, until only `size` bytes are free."""
    others = member.path / "others"
    others.unlink(missing_ok=True)
    with others.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, free_bytes(member) - size)


def with_versions_and_copies(place: Path) -> tuple[Member, Member]:
    """Return a leader, and a member on a small disk with three versions and two saved copies."""
    leader, small = Member(place / "leader"), on_a_small_disk(place)
    rewrite_queue(leader)
    snap_and_replicate(leader, small)
    for how in (ALARM, KEPT):
        rewrite_queue(leader)
        leader.snap()
        replace_files(leader, small, held=how)
        while small.store.catch_up():
            pass
    assert (version_names(small), concerns(small)) == (
        ["1.3", "1.2", "1.1"],
        {"1.1": "alarm", "1.2": "kept"},
    )
    return leader, small
