"""A scheduler that hadelect did not start is found, and nothing else is taken for one."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.runtime.foreign import find_foreign
from tests.supervisor.harness import until

Start = Callable[..., int]


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts programs that are in their exec already, and ends them after the test."""
    running = []

    def go(*words: object, **environment: str) -> int:
        clean = {key: value for key, value in os.environ.items() if "HADELECT" not in key}
        words = tuple(map(str, words))
        running.append(subprocess.Popen(words, env=clean | environment))  # type: ignore[arg-type]
        command = Path(f"/proc/{running[-1].pid}/cmdline")
        until(lambda: str(words[-1]).encode() in command.read_bytes())
        return running[-1].pid

    yield go
    for process in running:
        process.kill()
        process.wait()


@pytest.fixture
def slurmctld(tmp_path: Path) -> Path:
    return program(tmp_path / "sbin", "slurmctld")


def program(folder: Path, name: str) -> Path:
    """A file of its own that runs until it is killed."""
    folder.mkdir(exist_ok=True)
    return Path(shutil.copy("/bin/sleep", folder / name))


def found(*argv: object, supervisor: int = 0) -> int:
    return find_foreign([str(word) for word in argv], supervisor)[1]


def test_started_by_hand(start: Start, slurmctld: Path) -> None:
    """Whatever its arguments are, and also after an upgrade has replaced its file."""
    assert found(slurmctld, "-D") == 0
    pid = start(slurmctld, "600")
    assert found(slurmctld, "-D") == pid
    program(slurmctld.parent, "new").replace(slurmctld)
    assert found(slurmctld, "-D") == pid


def test_a_link_to_the_program(start: Start, slurmctld: Path, tmp_path: Path) -> None:
    """As /sbin is one to /usr/sbin."""
    (tmp_path / "link").symlink_to(slurmctld)
    pid = start(slurmctld, "600")
    assert found(tmp_path / "link") == pid


def test_no_other_program(start: Start, slurmctld: Path, tmp_path: Path) -> None:
    """Neither a client of the scheduler, nor a program of the same name in another place."""
    start(program(slurmctld.parent, "sbatch"), "600")
    start(program(tmp_path / "other", "slurmctld"), "600")
    assert found(slurmctld) == 0


def test_not_what_hadelect_has_started(start: Start, slurmctld: Path) -> None:
    """It has our variables, or it is below the supervisor, however it has changed since."""
    start(slurmctld, "600", HADELECT_MEMBER="cm1:51450")
    assert found(slurmctld) == 0
    pid = start(slurmctld, "601", HADELECT_CONFIG="/etc/hadelect.conf")  # An administrator's shell.
    assert found(slurmctld) == pid
    assert found(slurmctld, supervisor=os.getpid()) == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="a PID namespace needs root")
def test_not_in_a_container(start: Start, slurmctld: Path) -> None:
    """Another PID namespace is another machine's business."""
    start("unshare", "--pid", "--fork", "--kill-child", slurmctld, "600")
    time_limit = time.monotonic() + 30
    while not any("slurmctld" in name for name in names()):
        assert time.monotonic() < time_limit
    assert found(slurmctld) == 0


def names() -> list[str]:
    done = subprocess.run(["ps", "-eo", "comm"], capture_output=True, text=True, check=True)
    return done.stdout.split()


def test_what_runs_all_kinds_of_things(start: Start) -> None:
    """Python, a shell or `sleep` as the scheduler: only with the same arguments."""
    start(sys.executable, "-c", "import time; time.sleep(600)  # another")
    words = ("-c", "import time; time.sleep(600)  # the scheduler")
    assert found(sys.executable, *words) == 0
    pid = start(sys.executable, *words)
    assert found(sys.executable, *words) == pid


@pytest.mark.parametrize("first", ["#!/bin/sh", "#!/usr/bin/env sh", "#!/bin/sh -e"])
def test_a_script(start: Start, tmp_path: Path, first: str) -> None:
    """It counts by its own path, whatever else its interpreter runs."""
    script, other = tmp_path / "scheduler", tmp_path / "other"
    for path in (script, other):
        path.write_text(f"{first}\nkill -STOP $$\n")
        path.chmod(0o755)
    start(other, "x")
    assert found(script) == 0
    pid = start(script, "y")
    until(lambda: found(script) == pid)  # `env` has to run first.
