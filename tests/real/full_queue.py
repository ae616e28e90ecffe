"""Fills the queue of a real scheduler with separate held jobs of an ordinary user."""

import os
import shlex
from collections.abc import Sequence
from pathlib import Path

from tests.real.machines import Machine, on_all, run

NAME, OWNER = "filled", "alice"
SOME_HUNDRED = 300
JOBS = int(os.environ.get("JOBS") or 10_000)
SUBMITTERS = 4
JOBS_AT_ONCE = 20_000  # So that no command reaches the time limit of `Machine.sh`.


def add_owner(machines: Sequence[Machine]) -> None:
    on_all(machines, f"id {OWNER} || {{ useradd -Mu 2001 {OWNER}; sync -f /etc; }}")


def as_owner(script: str) -> str:
    become = f"setpriv --reuid {OWNER} --regid {OWNER} --init-groups"
    return f"cd /tmp; {become} bash -ec {shlex.quote(script)}"


def fill_slurm(login: Machine, jobs: int) -> None:
    """Let each `sbatch` submit many jobs, because its start costs much more than a job."""
    source = Path(__file__).with_name("repeat_submission.c")
    run("gcc", "-shared", "-fPIC", "-o", login.site.shared / "repeat.so", source)
    add_owner(login.site.machines)
    login.set_network("tcp_tw_reuse=1")  # Otherwise closed connections use up all local ports.
    sbatch = f"sbatch --quiet --hold -o /dev/null -J {NAME} --wrap true"
    repeat = f"xargs -P0 -I@ env LD_PRELOAD=/shared/repeat.so TIMES=@ {sbatch}"
    for done in range(0, jobs, JOBS_AT_ONCE):
        batch = range(min(JOBS_AT_ONCE, jobs - done))
        shares = " ".join(str(len(batch[one::SUBMITTERS])) for one in batch[:SUBMITTERS])
        login.sh(as_owner(f"printf '%s\\n' {shares} | {repeat}"))
