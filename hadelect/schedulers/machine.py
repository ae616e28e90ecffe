"""Looks at this machine for the modules: runs a scheduler's tools, and checks disk and systemd."""

import contextlib
import os
import pwd
import re
import shutil
import stat
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hadelect.config.errors import printable
from hadelect.schedulers.recipe import SYSTEM_PATH
from hadelect.schedulers.service import Obstacle, Severity

MB = 1024 * 1024
LEAST_ROOM, LEAST_FILES = 32 * MB, 200  # With less, the next few jobs fill the disk.
WARN_FACTOR = 8  # A warning comes when this many times the least room is left.
UNITS = Path("/etc/systemd/system")
SOCKETS = Path("/proc/net")
LISTENS = re.compile(r"^ *\d+: \w+:(\w+) \S+ 0A ", re.MULTILINE)
LONGEST_COMPLAINT = 200
LONGEST_FILE = 16 * MB  # Of a job's script or environment.


@dataclass(frozen=True, slots=True)
class ToolResult:
    code: int | None  # None means that it did not end in time.
    output: str = ""
    complaint: str = ""  # This is its last line on stderr, or why it could not be run.
    errors: str = ""  # This is all of its stderr.


def find_tool(name: str, beside: str = "") -> str | None:
    """Prefer the tool from the same installation as the program `beside`."""
    home = Path(beside).parent
    own = f"{home}:{home.parent / 'bin'}:" if beside else ""
    return shutil.which(name, path=f"{own}{os.environ.get('PATH', '')}:{SYSTEM_PATH}")


def run_tool(
    argv: Sequence[str],
    seconds: float,
    environ: Mapping[str, str] | None = None,
    given: str = "",
    user: str = "",
) -> ToolResult:
    """Root runs the tool as `user`, if that is given."""
    rights: dict[str, Any] = {}
    if user and os.geteuid() == 0:
        if (account := account_of(user)) is None:
            return ToolResult(127, complaint=f"there is no user {user}")
        rights, environ = _rights_of(account), {**(environ or os.environ), "HOME": account.pw_dir}
    try:
        done = subprocess.run(
            argv,
            env=environ,
            input=given,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=seconds,
            check=False,
            **rights,
        )
    except subprocess.TimeoutExpired:
        return ToolResult(None, complaint=f"{Path(argv[0]).name} did not end within {seconds:g} s")
    except OSError as error:
        return ToolResult(127, complaint=f"{argv[0]}: {error.strerror}")
    last = done.stderr.strip().rpartition("\n")[2]
    return ToolResult(
        done.returncode, done.stdout, printable(last)[:LONGEST_COMPLAINT], done.stderr
    )


def read_below(top: Path, path: Path) -> bytes:
    """Read a file of a job. Raises OSError if it is too long, or is no plain file.

    The scheduler's user may have put links below `top`. We are root, so we follow none.
    """
    with contextlib.ExitStack() as opened:
        fd = os.open(top, os.O_RDONLY)
        opened.callback(os.close, fd)
        for name in path.relative_to(top).parts:
            fd = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=fd)
            opened.callback(os.close, fd)
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode) or found.st_size > LONGEST_FILE:
            raise OSError(f"{path} is no plain file of at most {LONGEST_FILE // MB} MB")
        return os.read(fd, found.st_size)


def disk_obstacles(state: Path, bytes_to_save: int) -> Iterator[Obstacle]:
    """A planned move needs room for the scheduler's last save, and for our copy of that save.

    The blocks that are reserved for root do not count, because a scheduler has a user of its own.
    """
    disk = os.statvfs(state)
    free, needed = disk.f_bavail * disk.f_frsize, LEAST_ROOM + 3 * bytes_to_save
    has_limit = (
        disk.f_files > 0 and 0 <= disk.f_favail <= disk.f_files
    )  # btrfs and CephFS have none.
    files = disk.f_favail if has_limit else WARN_FACTOR * LEAST_FILES
    if disk.f_flag & os.ST_RDONLY:
        yield Obstacle(Severity.CANNOT_SAVE, f"the disk of {state} is read-only; see `dmesg`")
        return
    # The texts name the limit, so that they do not change with every write.
    for factor, severity, what in (
        (1, Severity.CANNOT_SAVE, "is full"),
        (WARN_FACTOR, Severity.WARNING, "will soon be full"),
    ):
        if free < factor * needed or files < factor * LEAST_FILES:
            left = f"{factor * needed // MB} MB or {factor * LEAST_FILES} files"
            yield Obstacle(
                severity, f"the disk of {state} {what}: less than {left} are free; make room"
            )
            return


def enabled_unit_obstacles(name: str) -> Iterator[Obstacle]:
    """Find a unit of the scheduler that systemd would start at the next boot."""
    unit = f"{name}.service"
    is_masked = os.path.realpath(UNITS / unit) == os.devnull
    wanting = (*UNITS.glob("*.wants"), *UNITS.glob("*.requires"))
    if not is_masked and any((directory / unit).exists() for directory in wanting):
        yield Obstacle(
            Severity.NOT_READY,
            f"{unit} is enabled, so a reboot would start a second scheduler;"
            f" run `systemctl disable {name}; systemctl mask {name}`",
        )


def listening_ports() -> set[int]:
    """Return the TCP ports at which some program of this machine listens."""
    ports = set[int]()
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            ports.update(int(port, 16) for port in LISTENS.findall((SOCKETS / table).read_text()))
    return ports


def account_of(user: str) -> pwd.struct_passwd | None:
    """`user` is a name or a number."""
    try:
        return pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError:
        return None


def closed_directory(user: str, directories: Sequence[Path]) -> Path | None:
    """Return a directory that this user cannot use, or one above the first that they cannot pass.

    If the mode of a directory does not allow it, the kernel is asked, because an ACL may.
    """
    account = account_of(user)
    if account is None:
        return None
    above = [(parent, stat.S_IXUSR, "x") for parent in reversed(directories[0].parents)]
    for path, bits, rights in (*above, *((one, stat.S_IRWXU, "rwx") for one in directories)):
        with contextlib.suppress(OSError):
            found = path.stat()
            mode = found.st_mode if found.st_uid == account.pw_uid else found.st_mode << 6
            if mode & bits != bits and _is_denied(account, rights, path):
                return path
    return None


def _is_denied(account: pwd.struct_passwd, rights: str, path: Path) -> bool:
    """Raises OSError, also if this process may not become that user."""
    if account.pw_uid == 0:
        return False
    questions = [word for right in rights for word in ("-a", f"-{right}", str(path))]
    argv = (find_tool("test") or "test", *questions[1:])
    return subprocess.run(argv, check=False, **_rights_of(account)).returncode == 1


def _rights_of(account: pwd.struct_passwd) -> dict[str, Any]:
    """Return the options with which `subprocess` starts a program as this user."""
    groups = os.getgrouplist(account.pw_name, account.pw_gid)
    return {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": groups}
