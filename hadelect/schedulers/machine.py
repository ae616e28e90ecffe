"""Runs tools, and checks disks, users and units, for the schedulers' modules."""

import contextlib
import os
import pwd
import re
import shutil
import stat
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hadelect.core.fault_names import FaultName
from hadelect.core.replication import room
from hadelect.schedulers.own_unit import OwnUnit
from hadelect.schedulers.recipe import SYSTEM_PATH
from hadelect.schedulers.service import Obstacle, Severity
from hadelect.schedulers.unit_files import UnitFiles
from hadelect.system.accounts import rights_of
from hadelect.system.commands import run_command, start_process
from hadelect.system.disks import disk_of
from hadelect.system.text import printable

MB = 1024 * 1024
ROOT = Path("/")  # Of the unit files.
SOCKETS = Path("/proc/net")
LISTENS = re.compile(r"^ *\d+: \w+:(\w+) \S+ 0A ", re.MULTILINE)
LONGEST_COMPLAINT = 200
NOT_STARTED = 127  # The exit code of a tool that could not be started, as in a shell.
REPLACEMENT_SECONDS = 300
LONGEST_FILE = 16 * MB  # `read_below` refuses a job's script or environment that is larger.


@dataclass(frozen=True, slots=True)
class ToolResult:
    # None if the tool did not exit in time, and NOT_STARTED if it could not be run.
    code: int | None
    output: str = ""
    complaint: str = ""  # The tool's last line on stderr, or why the tool has given no exit code.
    errors: str = ""  # All that the tool wrote to stderr.


def find_tool(name: str, beside: str = "") -> str | None:
    """Return the path of the tool `name`, or None if it is not installed.

    A tool from the same installation as the program `beside` is preferred.
    """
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
    """Run a command, and kill its process group after `seconds`.

    `given` is the command's standard input. If `user` is set and this process is root, the command
    runs as that user. A command that cannot be started raises no error, but gives NOT_STARTED.
    """
    rights: dict[str, Any] = {}
    if user and os.geteuid() == 0:
        if (account := account_of(user)) is None:
            return ToolResult(NOT_STARTED, complaint=f"there is no user {user}")
        rights, environ = rights_of(account), {**(environ or os.environ), "HOME": account.pw_dir}
    try:
        done = run_command(argv, seconds, given.encode(errors="replace"), env=environ, **rights)
    except subprocess.TimeoutExpired:
        return ToolResult(None, complaint=f"{Path(argv[0]).name} did not end within {seconds:g} s")
    except OSError as error:
        return ToolResult(NOT_STARTED, complaint=f"{argv[0]}: {error.strerror}")
    last = done.stderr.strip().rpartition("\n")[2]
    return ToolResult(
        done.returncode, done.stdout, printable(last)[:LONGEST_COMPLAINT], done.stderr
    )


def read_below(top: Path, path: Path) -> bytes:
    """Return the content of the file `path`, without following any link below the directory `top`.

    The scheduler's user may have put links there, and hadelect runs as root. Raises OSError, also
    if the file is larger than LONGEST_FILE or is not a regular file.
    """
    with contextlib.ExitStack() as opened:
        fd = os.open(top, os.O_RDONLY)
        opened.callback(os.close, fd)
        for name in path.relative_to(top).parts:
            fd = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=fd)
            opened.callback(os.close, fd)
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode) or found.st_size > LONGEST_FILE:
            raise OSError(f"{path} is not a plain file of at most {LONGEST_FILE // MB} MB")
        return os.read(fd, found.st_size)


def wait_for_replacement(copy: Path) -> None:
    """Raise OSError if this saved copy is so new that the pool's state may still be on its way.

    HAD then repeats its call of `Service.lost_in`.
    """
    if time.time() - copy.stat().st_mtime < REPLACEMENT_SECONDS:
        raise OSError("the pool's state has not arrived yet")


def disk_obstacles(state: Path, bytes_to_save: int) -> Iterator[Obstacle]:
    """Yield a fault if the disk of the directory `state` is read-only, full, or nearly full.

    `bytes_to_save` is the size of one save of the scheduler.
    """
    if os.statvfs(state).f_flag & os.ST_RDONLY:
        yield Obstacle(
            Severity.CANNOT_SAVE,
            f"the disk of {state} is read-only; see `dmesg`",
            FaultName.DISK_READ_ONLY,
        )
        return
    disk = disk_of(state)
    full, filling = room.full_below(bytes_to_save), room.filling_below(bytes_to_save)
    for limit, severity, what, name in (
        (full, Severity.CANNOT_SAVE, "is full", FaultName.DISK_FULL),
        (filling, Severity.WARNING, "will soon be full", FaultName.DISK_FILLING),
    ):
        if lacking := disk.lacks(limit):
            # The text gives the limit and not the free room, which changes at every write.
            left = f"{limit.size // MB} MB" if lacking.size else f"{limit.entries} inodes"
            yield Obstacle(
                severity, f"the disk of {state} {what}: less than {left} are free; make room", name
            )
            return


def enabled_unit_obstacles(name: str) -> Iterator[Obstacle]:
    """Yield a fault if systemd would start the scheduler's own unit `name` at the next boot."""
    unit = OwnUnit(name, UnitFiles(ROOT))
    if unit.is_wanted and unit.can_start:
        yield Obstacle(
            Severity.NOT_READY,
            f"{unit.name} is enabled, so a reboot would start a second scheduler; {unit.advice}",
            FaultName.OWN_SERVICE_ENABLED,
        )


def listening_ports() -> set[int]:
    ports = set[int]()
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            ports.update(int(port, 16) for port in LISTENS.findall((SOCKETS / table).read_text()))
    return ports


def account_of(user: str) -> pwd.struct_passwd | None:
    try:
        return pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError:
        return None


def closed_directory(user: str, directories: Sequence[Path]) -> Path | None:
    """Return the first directory whose permissions lock `user` out, or None if there is none.

    The user must be able to read, write and enter each of `directories`, and to pass through all
    parents of the first one. If the mode bits deny this, the kernel is asked, because an ACL may
    allow it. The answer is None for an unknown user.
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


def locked_out_owner(file: Path) -> str:
    """Return the owner of `file.parent` if that user may not read and write `file`, or ""."""
    with contextlib.suppress(OSError):
        found, owner = file.stat(), account_of(str(file.parent.stat().st_uid))
        if owner and found.st_uid != owner.pw_uid and _is_denied(owner, "rw", file):
            return owner.pw_name
    return ""


def may_not_run(user: str, program: Path, *, is_script: bool) -> bool:
    """Return whether the permissions keep `user` from running this program. False if unknown."""
    account, rights = account_of(user), "rx" if is_script else "x"
    bits = stat.S_IXOTH | stat.S_IROTH * is_script
    with contextlib.suppress(OSError):
        above = {*program.parents, *program.resolve().parents}
        is_public = all(one.stat().st_mode & stat.S_IXOTH for one in above)
        is_public = is_public and program.stat().st_mode & bits == bits
        return account is not None and not is_public and _is_denied(account, rights, program)
    return False


def _is_denied(account: pwd.struct_passwd, rights: str, path: Path) -> bool:
    """Return whether `test`, run as this user, finds one of `rights` (such as "rwx") missing.

    Raises OSError, also if this process may not switch to that user.
    """
    if account.pw_uid == 0:
        return False
    questions = [word for right in rights for word in ("-a", f"-{right}", str(path))]
    argv = (find_tool("test") or "test", *questions[1:])
    return start_process(argv, **rights_of(account)).wait() == 1
