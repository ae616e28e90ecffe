"""What an ordinary user of a head node can run. The user is `nobody`, so the tests need root."""

import contextlib
import os
import pwd
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.support import needs

NOBODY = pwd.getpwnam("nobody")


@contextlib.contextmanager
def public_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@contextlib.contextmanager
def users_process(*argv: str | Path) -> Iterator[int]:
    """Yield the pid of the user's program, which must print a line and then wait for its input."""
    rights = {"user": NOBODY.pw_uid, "group": NOBODY.pw_gid, "extra_groups": ()}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(argv, cwd="/", **rights, **pipes) as process:
        assert process.stdout.readline()
        yield process.pid


def users_container(commands: str) -> contextlib.AbstractContextManager[int]:
    """Run shell commands in the user's own user and mount namespaces, which then stay."""
    unshare = ("unshare", "--map-root-user", "--mount")
    needs.USER_NAMESPACES.require()
    return users_process(*unshare, "sh", "-ec", f"{commands}; echo; read _")


def set_uid_program(path: Path) -> tuple[str | Path, ...]:
    """Return the command of a set-uid program at `path`, in a directory closed to other users.

    Like sudo, the program makes root its real user, too.
    """
    if os.statvfs(path.parent).f_flag & os.ST_NOSUID or not Path("/usr/bin/perl").exists():
        needs.excuse("perl, and a temporary directory that allows set-uid programs")
    os.chown(path.parent, 0, NOBODY.pw_gid)
    path.parent.chmod(0o710)
    path.write_bytes(Path("/usr/bin/perl").read_bytes())
    path.chmod(0o4755)
    return path, "-e", "$< = 0; $| = 1; print qq(\\n) if $< == 0; <STDIN>"
