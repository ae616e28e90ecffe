"""What tests need from the machine. Each need is tried, because uid 0 proves little in a container.

    @needs.NAMESPACES.mark          # on a test, or among the marks of a parameter
    needs.NAMESPACES.require()      # in a fixture or a helper
    if needs.NAMESPACES.is_met:     # to choose a weaker way

`python -m tests.support.needs` prints what this machine has.
"""

import importlib.util
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NoReturn

import pytest

from hadelect.supervisor import fence
from tests.support import old_kernel

NOBODY = 65534
AS_NOBODY = {"user": NOBODY, "group": NOBODY, "extra_groups": ()}


@dataclass(frozen=True)
class Need:
    what: str
    probe: Callable[[], object]

    @cached_property
    def is_met(self) -> bool:
        try:
            return bool(self.probe())
        except OSError:
            return False

    @property
    def mark(self) -> pytest.MarkDecorator:
        return pytest.mark.skipif(not self.is_met, reason=f"needs {self.what}")

    def require(self) -> None:
        __tracebackhide__ = True
        if not self.is_met:
            pytest.skip(f"needs {self.what}")


def excuse(what: str) -> NoReturn:
    """Skip the test for want of something that neither root's rights nor the Makefile can give."""
    __tracebackhide__ = True
    skip = pytest.skip.Exception(f"needs {what}")
    skip.is_excused = True  # --fail-on-skip does not fail this test.
    raise skip


def require_file_system(kind: str) -> None:
    __tracebackhide__ = True
    LOOP_DISKS.require()
    program(f"mkfs.{kind}").require()
    if not succeeds(f"grep -qw {kind} /proc/filesystems || modprobe {kind}"):
        excuse(f"a kernel with {kind}")


def require_ipv6() -> None:
    __tracebackhide__ = True
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        excuse("the IPv6 address ::1")


def require_grpcurl() -> Path:
    """Return the path of grpcurl, which the Makefile takes from conda-forge."""
    __tracebackhide__ = True
    found = shutil.which("grpcurl") or shutil.which(f"{sys.prefix}/conda/grpcurl/bin/grpcurl")
    if not (found or shutil.which("micromamba") or shutil.which("conda")):
        excuse("grpcurl, or micromamba or conda to install it")
    Need("grpcurl, which `make test-ci` installs", lambda: found).require()
    return Path(found)


def program(*names: str) -> Need:
    return Need(f"{', '.join(names)} on the PATH", lambda: all(map(shutil.which, names)))


def module(name: str) -> Need:
    what = f"the module {name}, which `make dev` installs"
    return Need(what, lambda: importlib.util.find_spec(name))


def succeeds(command: str, **how: object) -> bool:
    """Return whether the shell command succeeds in an empty directory."""
    with tempfile.TemporaryDirectory() as empty:
        done = subprocess.run(
            ["/bin/sh", "-ec", command], cwd=empty, capture_output=True, check=False, **how
        )
    return done.returncode == 0


def _can_kill_a_cgroup() -> bool:
    path = fence.try_make_cgroup(f"hadelect-test-{uuid.uuid4().hex}")
    try:
        return bool(path) and succeeds(f"echo $$ > '{path}/cgroup.procs'")
    finally:
        fence.remove_cgroup(path)


def _can_inspect_another_user() -> bool:
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, **AS_NOBODY) as other:
        return bool(Path(f"/proc/{other.pid}/exe").readlink())


OTHER_USERS = Need(
    "root, to act as another user",
    lambda: succeeds(f"touch file; chown {NOBODY} file") and succeeds("true", **AS_NOBODY),
)
PTRACE = Need("root with CAP_SYS_PTRACE, to look into other processes", _can_inspect_another_user)
DESCRIPTORS_OF_OTHERS = Need(
    "root with CAP_SYS_PTRACE, and pidfd_getfd of Linux 5.6",
    lambda: PTRACE.is_met and old_kernel.has_call(old_kernel.PIDFD_GETFD),
)
PRIORITY = Need(
    "root with CAP_SYS_NICE, to raise a priority",
    lambda: succeeds('[ "$(nice -n -40 nice)" = -20 ]'),
)
REAL_TIME = Need("the right to real-time priority", lambda: succeeds("chrt --rr 1 true"))
MEMORY_LOCKS = Need(
    "root with CAP_IPC_LOCK, to lock memory",
    lambda: succeeds(
        f"ulimit -l 0; {shlex.quote(sys.executable)} -ISc"
        " 'import ctypes, sys; sys.exit(ctypes.CDLL(None).mlock(None, None))'"
    ),
)
OOM_SCORES = Need(
    "the right to an oom_score_adj of 0", lambda: succeeds("echo 0 > /proc/self/oom_score_adj")
)
NAMESPACES = Need(
    "root with CAP_SYS_ADMIN, for namespaces and mounts",
    lambda: succeeds("unshare --pid --fork --mount-proc mount -t tmpfs tmpfs ."),
)
TIME_NAMESPACES = Need(
    "root with CAP_SYS_ADMIN and CAP_SYS_TIME, for a time namespace",
    lambda: succeeds("unshare --time --fork --boottime=1 true"),
)
USER_NAMESPACES = Need(
    "root, and user namespaces for ordinary users",
    lambda: succeeds("cd /; unshare --map-root-user --pid --fork --mount-proc true", **AS_NOBODY),
)
# An ordinary user's supervisor makes a user namespace first. Root's supervisor does not.
NAMESPACE_FENCE = Need(
    "a PID namespace: root with CAP_SYS_ADMIN, or an ordinary user with user namespaces",
    lambda: (
        NAMESPACES.is_met
        or succeeds('[ "$(id -u)" != 0 ]; unshare --map-root-user --pid --fork --mount-proc true')
    ),
)
CGROUP = Need("a writable cgroup v2, and Linux 5.14", _can_kill_a_cgroup)
LOOP_DISKS = Need(
    "root with CAP_SYS_ADMIN, loop devices and mkfs.ext4, to mount a disk image",
    lambda: succeeds("mkfs.ext4 -q image 1M; mkdir disk; unshare --mount mount -o loop image disk"),
)
NETWORKS = Need(
    "root with CAP_SYS_ADMIN and CAP_NET_ADMIN, and ip, nft and nsenter, to build a network",
    lambda: succeeds(
        "nsenter --version; unshare --net --mount sh -ec"
        " 'ip link add type bridge; ip link add type veth; nft list tables'"
    ),
)
IMMUTABLE_FILES = Need(
    "root with CAP_LINUX_IMMUTABLE, and chattr, to make a file immutable",
    lambda: succeeds("touch file; chattr +i file; chattr -i file"),
)
# A container's /dev/shm has only 64 MiB, which several workers would fill.
MEMORY_DISK = Need(
    "1 GiB of room in /dev/shm",
    lambda: os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 1 << 30,
)

if __name__ == "__main__":
    for need in [value for value in globals().values() if isinstance(value, Need)]:
        print("has:  " if need.is_met else "lacks:", need.what)
