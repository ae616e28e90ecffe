"""Things around a scheduler go wrong, and a cluster without hadelect would go on serving users.

Each scheduler has its list in NAME_disturbances.py. The disturbances of one round run together.
The judge asks only the kernel, the jobs and the scheduler, never hadelect. It fails the story if:

1. the scheduler was restarted or moved;
2. a job failed, ran twice or was held;
3. the state of a node was changed;
4. no work was accepted for SILENT_SECONDS.
"""

import contextlib
import functools
import itertools
import os
import secrets
import shlex
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tests.real.machines import Machine
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated

# With WITHOUT=1, the stories show that a cluster without hadelect survives the disturbances.
HAS_HADELECT = not os.environ.get("HADELECT_WITHOUT")
SECONDS = float(os.environ.get("HADELECT_DISTURBED") or 300)
# The users go on for this long after a disturbance, because hadelect may react only when the
# scheduler answers again.
AFTERMATH_SECONDS = 45
SILENT_SECONDS, LAST_JOBS_SECONDS = 90, 240
RUNS = "/shared/runs"

# One kind of work. It gets a new name, and returns the names of the jobs that were accepted.
type Work = Callable[[str], Sequence[str]]


def job(name: str, seconds: int = 2) -> str:
    """Return the script of a job. The name may have a variable, such as an array's index."""
    return f"echo began >> {RUNS}/{name}; sleep {seconds}; echo ended >> {RUNS}/{name}"


class Users(ABC):
    """What the users of one batch system do, and what its own records say afterwards."""

    machines: Sequence[Machine]
    schedulers: Sequence[Schedulers]

    @abstractmethod
    def work(self) -> dict[Work, float]:
        """Return the kinds of work, each with the pause in seconds before it is done again."""

    @abstractmethod
    def begin(self) -> None:
        """Note where the scheduler's records end, so that `harm` reports only what is new."""

    @abstractmethod
    def unfinished(self) -> Sequence[str]:
        """Return the jobs that wait or run."""

    @abstractmethod
    def harm(self) -> Sequence[str]:
        """Return a line for each job that failed, was held or requeued, and each changed node."""

    def process_identity(self, scheduler: Schedulers) -> object:
        """Return a value that every restart and every move changes, however short it was."""
        return {str(head): first_process(head, scheduler.program) for head in scheduler.running()}


def first_process(machine: Machine, program: str) -> tuple[int, int]:
    """Return the start time and the pid of the oldest process with this name."""
    found = []
    for pid in machine.pids_of(program):
        with contextlib.suppress(OSError):
            found.append((int(Path(f"/proc/{pid}/stat").read_text().split()[21]), pid))
    return min(found)


type Disturbance = Callable[[Users], contextlib.AbstractContextManager[None]]


class Rounds(dict[str, list[Disturbance]]):
    def during(self, name: str) -> Callable:
        """Return a decorator that adds a generator to the round `name`, as a context manager."""

        def add(generator: Callable[[Users], Iterator[None]]) -> Disturbance:
            self.setdefault(name, []).append(contextlib.contextmanager(generator))
            return self[name][-1]

        return add


@contextlib.contextmanager
def in_background(machine: Machine, script: str, user: str = "root") -> Iterator[None]:
    """Run a script during the block, as a login session would. Fail if the script ends early."""
    unit = f"disturbance-{secrets.token_hex(4)}"
    options = f"--quiet --unit {unit} --slice user.slice --uid {user} --expand-environment=no"
    machine.sh(f"systemd-run {options} bash -ec {shlex.quote(script)}")
    try:
        yield
        machine.sh(f"systemctl is-active {unit} || {{ journalctl -n 20 -u {unit}; false; }}")
    finally:
        machine.try_sh(f"systemctl stop {unit}")


class Ledger:
    """The jobs that the scheduler has accepted."""

    def __init__(self) -> None:
        self.jobs: list[str] = []
        self.times = [time.monotonic()]
        self.refusals = 0

    def do(self, work: Work) -> None:
        accepted = work(f"{work.__name__}-{secrets.token_hex(4)}")
        self.jobs += accepted
        if accepted:
            self.times.append(time.monotonic())
        else:
            self.refusals += 1

    def longest_silence(self) -> float:
        return max(after - before for before, after in itertools.pairwise(sorted(self.times)))

    def not_run_once(self, machine: Machine) -> list[str]:
        runs = machine.site.shared / Path(RUNS).name
        written = {path.name: path.read_text().split() for path in runs.iterdir()}
        return [
            f"job {name} has written {written.get(name, 'nothing')}"
            for name in self.jobs
            if written.get(name) != ["began", "ended"]
        ]


def assert_no_harm(users: Users, disturbances: Sequence[Disturbance]) -> None:
    """Disturb the cluster while its users work, and then give the verdict."""
    users.machines[0].sh(f"install -d -m 1777 {RUNS}")
    users.begin()
    identities, ledger = [users.process_identity(one) for one in users.schedulers], Ledger()
    with contextlib.ExitStack() as working:
        for scheduler in users.schedulers:
            working.enter_context(repeated(scheduler.look, LOOK_SECONDS * 5))
        for work, pause in users.work().items():
            working.enter_context(repeated(functools.partial(ledger.do, work), pause))
        with contextlib.ExitStack() as disturbed:
            for disturbance in disturbances:
                disturbed.enter_context(disturbance(users))
            time.sleep(SECONDS)
        time.sleep(AFTERMATH_SECONDS)
        ledger.times.append(time.monotonic())
    deadline = time.monotonic() + LAST_JOBS_SECONDS
    while (left := users.unfinished()) and time.monotonic() < deadline:
        time.sleep(2)

    silence = ledger.longest_silence()
    print(
        f"{', '.join(one.__name__ for one in disturbances)}: {len(ledger.jobs)} jobs,"
        f" {ledger.refusals} calls failed, at most {silence:.1f} s unserved"
    )
    harm = [
        f"{scheduler.program} was restarted or moved: {before}, and then {after}"
        for scheduler, before in zip(users.schedulers, identities, strict=True)
        if (after := users.process_identity(scheduler)) != before
    ]
    harm += [f"job {name} does not end" for name in left]
    harm += [*users.harm(), *ledger.not_run_once(users.machines[0])]
    assert not harm, "\n".join(harm)
    assert silence <= SILENT_SECONDS
    for scheduler in users.schedulers:
        scheduler.assert_no_overlap()
