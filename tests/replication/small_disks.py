"""Small disks in a private mount namespace, and members whose files are on them."""

import ctypes
import functools
import os
import shutil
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
from tests.support.own_process import in_own_process

MS_REC, MS_PRIVATE = 16384, 1 << 18
LIBC = ctypes.CDLL(None, use_errno=True)
DISK = 32 * MIB


def in_mount_namespace(test: Callable[..., None]) -> Callable[..., None]:
    """Run the body of this test in a new process with private mounts."""

    @functools.wraps(test)
    def run(**arguments: object) -> None:
        os.unshare(os.CLONE_NEWNS)
        assert LIBC.mount(b"none", b"/", None, ctypes.c_ulong(MS_REC | MS_PRIVATE), None) == 0
        test(**arguments)

    return in_own_process(run)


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
