"""One trial of a fault, as a user sees it. The same code measures hadelect and its peers."""

import contextlib
import itertools
import os
import random
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.bench.kept import Part
from tests.real.batch import Batch
from tests.real.machines import Machine
from tests.real.watch import repeated
from tests.support.waiting import wait_until

TRIALS = range(int(os.environ.get("TRIALS") or 5))
PAUSE_SECONDS = 0.5
WARM_UP_SECONDS = (6, 11)  # So a fault comes at any moment between two saves, or two heartbeats.
# A trial ends after this many answers, and one more answer after these seconds.
ANSWERS_AFTERWARDS, SECONDS_AFTERWARDS = 2, 3

type Strike = Callable[[Machine], object]
POWER_CUT: dict[str, Strike] = {"power cut": Machine.power_off}


def all_faults(
    program: str, hadelect: str = "hadelect", unit: str = "hadelect-had"
) -> dict[str, Strike]:
    def signal(name: str) -> Strike:
        return lambda leader: leader.sh(f"pkill -{name} -ox {program[:15]}")

    kill_daemon = f"pkill -KILL -P $(systemctl show -P MainPID {unit}) -f hadelect.daemon"
    return {
        **POWER_CUT,
        "crash": signal("KILL"),
        "daemon killed": lambda leader: leader.sh(kill_daemon),
        "frozen": signal("STOP"),
        "handover": lambda leader: leader.sh(f"{hadelect} handover"),
    }


@contextlib.contextmanager
def load_noted(part: Part) -> Iterator[None]:
    def ticks() -> list[int]:
        return list(map(int, Path("/proc/stat").read_text().split()[1:9]))

    before = ticks()
    yield
    spent = [now - then for now, then in zip(ticks(), before, strict=True)]
    idle, waiting = spent[3:5]
    part.add("busy", 100 * (1 - (idle + waiting) / sum(spent)))


def time_fault(
    part: Part,
    fault: str,
    strike: Callable[[], object],
    answers: Callable[[], Sequence[float]],
    least_seconds: float = 0,
) -> None:
    """`answers` returns the times at which the user has been served so far."""

    def wait_for_answers(count: int) -> None:
        wanted = len(answers()) + count
        wait_until(lambda: len(answers()) >= wanted, 300, lambda: "the user is not served")

    wait_for_answers(1)
    time.sleep(random.uniform(*WARM_UP_SECONDS))
    with load_noted(part):
        began = time.monotonic()
        strike()
        wait_for_answers(ANSWERS_AFTERWARDS)
        time.sleep(max(SECONDS_AFTERWARDS, began + least_seconds - time.monotonic()))
        wait_for_answers(1)
    times = sorted(at - began for at in answers() if at > began)
    part.add(f"{fault}: wait", max(b - a for a, b in itertools.pairwise([0, *times])))


def try_with_jobs(part: Part, cluster: Batch, fault: str, strike: Strike) -> None:
    """No submission waits for an earlier one, so one that hangs hides no later answer."""
    leader, accepted, calls = cluster.controllers.leader(), dict[str, float](), []

    def submit() -> None:
        name = f"job{next(cluster.numbers)}"
        if not cluster.login.try_sh(cluster.submission(name, "true", is_held=True)).returncode:
            accepted[name] = time.monotonic()

    with (
        ThreadPoolExecutor(1000) as user,
        repeated(lambda: calls.append(user.submit(submit)), PAUSE_SECONDS),
    ):
        time_fault(part, fault, lambda: strike(leader), lambda: [*accepted.values()])
    for call in calls:
        call.result()
    lost = accepted.keys() - cluster.known_jobs(accepted)
    assert not (lost and fault == "handover"), f"a planned move has lost {lost}"
    part.add(f"{fault}: lost", len(lost))
    if not leader.init:  # Only now, because the return of Slurm's own primary is a further move.
        leader.boot()
