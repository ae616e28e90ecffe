"""Fills the queue of a real scheduler with separate held jobs of an ordinary user."""

import shlex
from pathlib import Path

from tests.real.machines import Machine, on_all, run

NAME, OWNER = "filled", "alice"
SOME_HUNDRED = 300
SUBMITTERS = 4
JOBS_AT_ONCE = 20_000  # So that no command reaches the time limit of `Machine.sh`.


def as_owner(machines: list[Machine], script: str) -> str:
    """Give the owner an account on all machines, and return a command that runs as the owner."""
    on_all(machines, f"id {OWNER} || {{ useradd --uid 2001 --no-create-home {OWNER}; sync; }}")
    return f"cd /tmp; runuser -u {OWNER} -- bash -ec {shlex.quote(script)}"


def fill_slurm(login: Machine, jobs: int) -> None:
    """Submit through one `sbatch` for many jobs, because its start costs more than a job."""
    source, shared = Path(__file__).with_name("repeat_submission.c"), login.site.shared
    run("gcc", "-shared", "-fPIC", "-o", shared / "repeat.so", source)
    login.sh("install -m 755 /shared/repeat.so /usr/local/lib")
    sbatch = f"sbatch --quiet --hold -o /dev/null -J {NAME} --wrap 'echo {NAME}'"
    for done in range(0, jobs, JOBS_AT_ONCE):
        batch = range(min(JOBS_AT_ONCE, jobs - done))
        shares = " ".join(
            str(len(batch[one::SUBMITTERS])) for one in range(min(SUBMITTERS, len(batch)))
        )
        each = f"env LD_PRELOAD=/usr/local/lib/repeat.so TIMES=@ {sbatch}"
        script = f"printf '%s\\n' {shares} | xargs -P0 -I@ {each}"
        login.sh(as_owner(login.site.machines, script))
