"""A scheduler that hadelect did not start is found, and nothing else is taken for one."""

import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.config.model import ControlleeSpec
from hadelect.had import foreign
from hadelect.had.foreign import ForeignWatch, find_foreign
from tests.support import needs
from tests.support.ordinary_user import set_uid_program, users_container, users_process
from tests.support.processes import SHEBANG, configure, processes
from tests.support.waiting import async_wait_until, wait_until

type Start = Callable[..., int]
NOBODY = pwd.getpwnam("nobody").pw_uid


@pytest.fixture
def start() -> Iterator[Start]:
    """Return a function that starts a program and waits for its exec. All are killed at the end."""
    running = []

    def go(
        *words: object, cwd: Path | None = None, user: int | None = None, **environment: str
    ) -> int:
        clean = {key: value for key, value in os.environ.items() if "HADELECT" not in key}
        words = tuple(map(str, words))
        running.append(subprocess.Popen(words, env=clean | environment, cwd=cwd, user=user))
        command = Path(f"/proc/{running[-1].pid}/cmdline")
        wait_until(lambda: str(words[-1]).encode() in command.read_bytes())
        return running[-1].pid

    yield go
    for process in running:
        process.kill()
        process.wait()


@pytest.fixture
def slurmctld(tmp_path: Path) -> Path:
    return program(tmp_path / "sbin", "slurmctld")


def program(folder: Path, name: str) -> Path:
    """Return a copy of `sleep` with this name."""
    folder.mkdir(exist_ok=True)
    return Path(shutil.copy("/bin/sleep", folder / name))


def foreign_pid(*argv: object, supervisor: int = 0, state: tuple[Path, ...] = (), **spec) -> int:
    return find_foreign(ControlleeSpec("X", tuple(map(str, argv)), **spec), state, supervisor)[1]


def test_a_scheduler_that_was_started_by_hand_is_found_even_after_an_upgrade_of_its_file(
    start: Start, slurmctld: Path
) -> None:
    assert foreign_pid(slurmctld, "-D") == 0
    pid = start(slurmctld, "600")
    assert foreign_pid(slurmctld, "-D") == pid
    program(slurmctld.parent, "new").replace(slurmctld)
    assert foreign_pid(slurmctld, "-D") == pid


def test_a_scheduler_is_found_if_its_configured_path_is_a_link(
    start: Start, slurmctld: Path, tmp_path: Path
) -> None:
    (tmp_path / "link").symlink_to(slurmctld)
    pid = start(slurmctld, "600")
    assert foreign_pid(tmp_path / "link") == pid


def test_another_program_is_ignored_even_if_it_has_the_same_name(
    start: Start, slurmctld: Path, tmp_path: Path
) -> None:
    start(program(slurmctld.parent, "sbatch"), "600")
    start(program(tmp_path / "other", "slurmctld"), "600")
    assert foreign_pid(slurmctld) == 0


def test_a_process_with_our_variables_or_below_our_supervisor_is_ignored(
    start: Start, slurmctld: Path
) -> None:
    start(slurmctld, "600", HADELECT_MEMBER="cm1:51450")
    assert foreign_pid(slurmctld) == 0
    pid = start(slurmctld, "601", HADELECT_CONFIG="/etc/hadelect.conf")  # An administrator's shell.
    assert foreign_pid(slurmctld) == pid
    assert foreign_pid(slurmctld, supervisor=os.getpid()) == 0


@needs.NAMESPACES.mark
def test_a_process_in_another_pid_namespace_is_ignored(start: Start, slurmctld: Path) -> None:
    start("unshare", "--pid", "--fork", "--kill-child", slurmctld, "600")
    wait_until(lambda: any(words[0] == bytes(slurmctld) for _, words in processes("cmdline")))
    assert foreign_pid(slurmctld) == 0


def test_an_interpreter_is_taken_for_the_scheduler_only_with_the_same_arguments(
    start: Start,
) -> None:
    start(sys.executable, "-c", "import time; time.sleep(600)  # another")
    words = ("-c", "import time; time.sleep(600)  # the scheduler")
    assert foreign_pid(sys.executable, *words) == 0
    pid = start(sys.executable, *words)
    assert foreign_pid(sys.executable, *words) == pid


@pytest.mark.parametrize("first", ["#!/bin/sh", "#!/usr/bin/env sh", "#!/bin/sh -e"])
def test_a_script_is_found_by_its_own_path_and_not_by_its_interpreter(
    start: Start, tmp_path: Path, first: str
) -> None:
    script, other = tmp_path / "scheduler", tmp_path / "other"
    for path in (script, other):
        path.write_text(f"{first}\nkill -STOP $$\n")
        path.chmod(0o755)
    start(other, "x")
    assert foreign_pid(script) == 0
    pid = start(script, "y")
    wait_until(lambda: foreign_pid(script) == pid)  # `env` has to run first.


@pytest.mark.parametrize("body", ["", "cd /"])
@pytest.mark.parametrize("typed", [("./scheduler",), ("sh", "scheduler"), ("../a//scheduler",)])
def test_a_script_that_was_started_with_a_relative_path_is_found(
    start: Start, tmp_path: Path, typed, body
) -> None:
    """A script with the same name in another directory is not taken for the scheduler."""
    scripts = [tmp_path / place / "a/scheduler" for place in ("other", "ours")]
    for script in scripts:
        script.parent.mkdir(parents=True)
        script.write_text(f"#!/bin/sh\n{body}\nkill -STOP $$\n")
        script.chmod(0o755)
        pid = wait_for_sigstop(start(*typed, cwd=script.parent))
    assert foreign_pid(scripts[1]) == pid


def wait_for_sigstop(pid: int) -> int:
    wait_until(lambda: "State:\tT" in Path(f"/proc/{pid}/status").read_text())
    return pid


def test_a_script_is_found_after_its_interpreter_has_closed_the_file(
    start: Start, tmp_path: Path
) -> None:
    script = tmp_path / "scheduler"
    script.write_text(
        f"{SHEBANG}\nimport os, signal\nos.chdir('/')\nsignal.raise_signal(signal.SIGSTOP)\n"
    )
    script.chmod(0o755)
    pid = wait_for_sigstop(start("./scheduler", cwd=tmp_path, PWD=str(tmp_path)))
    assert foreign_pid(script) == pid


# --- Whose process it is, and which pool it serves ---


@pytest.fixture
def public() -> Iterator[Path]:
    """A directory that every user reaches."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@needs.PTRACE.mark
def test_only_processes_of_root_or_of_the_user_of_the_scheduler_are_found(
    start: Start, public: Path
) -> None:
    """The scheduler's user comes from <X>_USER, or from the scheduler's own configuration."""
    slurmctld, negotiator = program(public, "slurmctld"), program(public, "condor_negotiator")
    pids = [start(path, "600", user=NOBODY) for path in (slurmctld, negotiator)]
    assert (foreign_pid(slurmctld), foreign_pid(negotiator)) == (0, 0)
    assert foreign_pid(slurmctld, user="nobody") == pids[0]
    assert foreign_pid(slurmctld, user="no such user") == 0
    (public / "slurm.conf").write_text("SlurmUser=nobody\n")
    assert foreign_pid(slurmctld, "-f", public / "slurm.conf") == pids[0]
    assert foreign_pid(negotiator, environment=(("CONDOR_IDS", f"{NOBODY}.1"),)) == pids[1]


@needs.PTRACE.mark
def test_a_set_uid_program_that_a_user_has_started_is_ignored(public: Path) -> None:
    with users_process(*set_uid_program(public / "scheduler")):
        assert foreign_pid(public / "scheduler") == 0


@needs.PTRACE.mark
def test_a_user_who_is_root_only_in_a_namespace_is_ignored(public: Path) -> None:
    slurmctld = shutil.copy("/bin/sh", public / "slurmctld")
    with users_container(f"exec {slurmctld} -c 'echo; read _'"):
        assert foreign_pid(slurmctld) == 0


def daemon(start: Start, path: Path, *arguments: str, first: str = ":", **more) -> int:
    """Start a program of that name which takes any arguments."""
    shutil.copy("/bin/sh", path)
    return wait_for_sigstop(start(path, "-ec", f"{first}; kill -STOP $$", "-", *arguments, **more))


OURS = {
    "slurmctld": ("-f", "ours/slurm.conf"),
    "condor_negotiator": ("-f", "-c", "ours/condor_config"),
    "pbs_server": ("-D", "-d", "ours"),
}


@pytest.mark.parametrize(
    "case",
    [
        ("slurmctld", "-D", "", True),
        ("slurmctld", "-f @/ours/slurm.conf", "SLURM_CONF=@/other/slurm.conf", True),
        ("slurmctld", "-f @/link/slurm.conf", "", True),
        ("slurmctld", "-f ours/slurm.conf", "", True),
        ("slurmctld", "-f gone/slurm.conf", "", True),
        ("slurmctld", "-f @/other/same-state.conf", "", True),
        ("slurmctld", "-Df@/other/slurm.conf", "", False),
        ("slurmctld", "-f other/slurm.conf", "", False),
        ("slurmctld", "-D", "SLURM_CONF=@/other/slurm.conf", False),
        ("slurmctld", "-D", "SLURM_CONF=@/deleted/slurm.conf", False),
        ("condor_negotiator", "-f", "", True),
        ("condor_negotiator", "-f", "CONDOR_CONFIG=@/ours/condor_config", True),
        ("condor_negotiator", "-f", "CONDOR_CONFIG=@/other/condor_config", False),
        ("condor_negotiator", "-f", "CONDOR_CONFIG=ONLY_ENV", False),
        ("pbs_server", "-D", "", True),
        ("pbs_server", "-d @/ours/", "", True),
        ("pbs_server", "-d @/other", "", False),
        ("pbs_server", "-d@/other", "", False),
    ],
)
def test_a_scheduler_with_the_configuration_of_another_pool_is_ignored(
    start: Start, tmp_path: Path, case
) -> None:
    """A process belongs to our pool if it names no configuration, or one with our pool's state."""
    name, arguments, variables, counts = case
    for place in ("ours", "other"):
        (tmp_path / place).mkdir()
        (tmp_path / place / "slurm.conf").write_text(f"StateSaveLocation={tmp_path}/{place}/s\n")
    shutil.copy(tmp_path / "ours/slurm.conf", tmp_path / "other/same-state.conf")
    (tmp_path / "link").symlink_to("ours")
    words = arguments.replace("@", str(tmp_path)).split()
    environ = dict(one.split("=") for one in variables.replace("@", str(tmp_path)).split())
    pid = daemon(start, tmp_path / name, *words, cwd=tmp_path, **environ)
    *options, ours = OURS[name]
    assert foreign_pid(tmp_path / name, *options, tmp_path / ours) == (pid if counts else 0)


def test_a_scheduler_that_names_the_default_configuration_is_found(
    start: Start, tmp_path: Path
) -> None:
    negotiator = tmp_path / "condor_negotiator"
    pid = daemon(start, negotiator, "-f", CONDOR_CONFIG="/etc/condor/condor_config")
    assert foreign_pid(negotiator, environment=(("CONDOR_CONFIG", ""),)) == pid


def test_a_scheduler_with_another_configuration_is_found_if_it_has_our_state_open(
    start: Start, tmp_path: Path
) -> None:
    negotiator, log = tmp_path / "condor_negotiator", tmp_path / "Accountantnew.log"
    pid = daemon(start, negotiator, "-f", first=f"exec 3>{log}", CONDOR_CONFIG=f"{tmp_path}/old")
    assert foreign_pid(negotiator) == 0
    assert foreign_pid(negotiator, state=(log,)) == pid


# --- On a witness ---


def witness(home: Path, scheduler: object):
    settings = {
        "HAD_LIST": "127.0.0.1:51451, 127.0.0.1:51452",
        "HAD_WITNESS_LIST": "127.0.0.1:51453",
        "HAD_ARBITRATION": "majority",
        "HAD_STATE_DIR": home / "state",
        "HAD_CONTROLLEE": "SLURMCTLD",
        "SLURMCTLD": scheduler,
        "SLURMCTLD_USER": "nobody-here",
    }
    configure(home / "hadelect.conf", settings)
    return load(home / "hadelect.conf", environ={}, port=51453)


async def test_a_witness_also_reports_a_foreign_scheduler(
    start: Start, slurmctld: Path, tmp_path: Path, monkeypatch
):
    monkeypatch.setattr(foreign, "CONFIRM_MS", 0)
    # Otherwise our parent would be taken for the supervisor, whose descendants are ignored.
    monkeypatch.setattr(os, "getppid", lambda: 0)
    config, heard = witness(tmp_path, slurmctld), []
    pid = start(slurmctld, "600")
    watch = ForeignWatch(lambda: config, heard.append)
    await async_wait_until(lambda: watch.look() or heard)
    assert f"slurmctld runs on 127.0.0.1:51453 with pid {pid}" in str(heard[0])


async def test_a_scheduler_is_still_found_after_its_link_was_switched(
    start: Start, slurmctld: Path, tmp_path: Path, monkeypatch
):
    monkeypatch.setattr(foreign, "CONFIRM_MS", 0)
    monkeypatch.setattr(foreign, "LOOK_MS", 0)
    monkeypatch.setattr(os, "getppid", lambda: 0)
    current, heard = tmp_path / "current", []
    current.symlink_to(slurmctld.parent)
    config = witness(tmp_path, current / "slurmctld")
    start(current / "slurmctld", "600")
    watch = ForeignWatch(lambda: config, heard.append)
    await async_wait_until(lambda: watch.look() or heard)
    (tmp_path / "next").symlink_to(program(tmp_path / "newer", "slurmctld").parent)
    (tmp_path / "next").replace(current)
    await async_wait_until(lambda: watch.look() or watch.replaced)
    assert watch.replaced == {str(slurmctld)}
    assert find_foreign(foreign.scheduler_of(config), (), 0, watch.replaced)[1]
    assert not foreign_pid(current / "slurmctld")


@pytest.mark.parametrize("scheduler", ["/not/installed", "slurmctld", "", "/"])
def test_a_witness_needs_no_scheduler(tmp_path: Path, scheduler: str) -> None:
    config = witness(tmp_path, scheduler)
    assert config.controllee.argv == ()
    assert foreign_pid(*config.witnessed_argv) == 0


@pytest.fixture
def negotiator(tmp_path: Path) -> Path:
    """A shell under the negotiator's name, so that it can open files and take any options."""
    return Path(shutil.copy("/bin/sh", tmp_path / "condor_negotiator"))


def test_a_negotiator_with_another_local_name_is_ours_only_with_our_state(
    start: Start, negotiator: Path, tmp_path: Path
) -> None:
    state = tmp_path / "Accountantnew.log"
    start(negotiator, "-c", "kill -STOP $$", "-local-name", "NEG_GPU")
    assert foreign_pid(negotiator, "-f", state=(state,)) == 0
    pid = start(negotiator, "-c", f"exec 3> {state}; kill -STOP $$", "-local-name", "NEG_TWO")
    wait_until(state.exists)
    wait_until(lambda: foreign_pid(negotiator, "-f", state=(state,)) == pid)


def test_a_forked_child_is_no_second_scheduler(start: Start, negotiator: Path, tmp_path) -> None:
    spec, forked = ControlleeSpec("X", (str(negotiator),)), tmp_path / "forked"
    child = f"echo > {forked}; while kill -0 $$; do sleep 0.1; done"
    first = start(negotiator, "-c", f"({child}) & wait")
    wait_until(forked.exists)
    assert foreign.separate_schedulers(spec, ()) == [first]
    second = start(negotiator, "-c", "kill -STOP $$")
    assert foreign.separate_schedulers(spec, ()) == [first, second]
