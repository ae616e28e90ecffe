"""A shell that plays the scheduler, below a process that is recorded as the supervisor's init."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hadelect.supervisor import previous_run
from tests.support import needs


class Shell:
    def __init__(self, init: subprocess.Popen[str]) -> None:
        self.init = init

    def run(self, commands: str) -> None:
        assert self.init.stdin is not None
        assert self.init.stdout is not None
        self.init.stdin.write(f"{commands}; echo $?\n")
        self.init.stdin.flush()
        assert self.init.stdout.readline() == "0\n", commands

    def unshare_mounts(self) -> None:
        needs.NAMESPACES.require()
        self.run("exec unshare --mount bash\n:")

    def end(self) -> None:
        self.init.communicate()


@contextmanager
def scheduler(state_dir: Path, directory: Path) -> Iterator[Shell]:
    """Start the shell with `directory` as its working directory."""
    with subprocess.Popen(
        ["bash", "-c", "bash; :"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=directory,
        start_new_session=True,
    ) as init:
        try:
            previous_run.record(str(state_dir), "subreaper", init.pid, "", None)
            shell = Shell(init)
            shell.run(":")
            yield shell
        finally:
            if init.returncode is None:
                os.killpg(init.pid, signal.SIGKILL)
