"""Network outages and power cuts, while a user on another machine submits and cancels jobs.

The pool has two head nodes, a witness, and the lease that `init` writes. A scheduler's stories
inherit from `OutageStories`, and provide the fixture `queue`. The judge asks only the kernel, the
jobs and the scheduler. Afterwards `hadelect status` must become OK without a command.
"""

import contextlib
import itertools
import os
import random
import secrets
import subprocess
import threading
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hadelect.config.schema import LONG_LEASE, SHORT_OUTAGE
from tests.real.disturbances import HAS_HADELECT, LAST_JOBS_SECONDS, RUNS, first_process, job
from tests.real.machines import Machine
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated
from tests.support.waiting import wait_until

TRIALS = range(5)
FLAPS, FLAP_SECONDS = 15, 2  # The links are down for this time, and then up for as long.
RECOVERY_SECONDS = 120
MOST_COMMANDS = 60  # At most this many of the user's commands may wait at once.
# With more held jobs than this, the user cancels the oldest one. The scheduler has usually saved
# that job, so a lost cancellation brings the job back.
HELD_JOBS = 6


class Queue(ABC):
    """The commands of one batch system's users, who do not work on a head node."""

    machines: Sequence[Machine]  # All machines of the site.
    witness: Machine
    schedulers: Schedulers
    hadelect = "hadelect"  # The command, with the option that selects this pool.
    unit = "hadelect-had.service"
    pause = 1 / 3  # Seconds between the beginnings of two commands.
    failover_seconds = LONG_LEASE + 2  # After a power cut, a job is accepted within this time.
    last_jobs_seconds = LAST_JOBS_SECONDS

    @abstractmethod
    def submit(self, name: str, script: str, *, is_held: bool) -> str:
        """Return the job's id, or "" if the command has failed."""

    @abstractmethod
    def cancel(self, job_id: str) -> bool:
        """Return whether the scheduler has confirmed the cancellation."""

    @abstractmethod
    def unfinished(self) -> set[str]:
        """Return the ids of the jobs that are held, wait or run."""

    def harm(self) -> Sequence[str]:
        """Return a line for anything else that needs a command, such as a drained node."""
        return ()

    def ended_unheard(self) -> set[str]:
        """Return the jobs that run again, because the scheduler has missed their end."""
        return set()

    def repair(self) -> None:  # noqa: B027 - A scheduler may need nothing.
        """Do what an administrator does after a power cut, so that `status` becomes OK."""


class Stream:
    """In turn, a user submits a job that runs, submits a held job, and cancels an older held job.

    No command waits for an earlier one. So a command that hangs does not hide that a new command
    would be answered.
    """

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.running: dict[str, str] = {}  # The id of each job that is not held, by its name.
        self.held: deque[str] = deque()
        self.cancelled: list[str] = []
        self.accepted: list[tuple[float, float]] = []  # When each submission began and ended.
        self.failures = 0
        self._told: set[str] = set()
        self._runs = queue.witness.site.shared / Path(RUNS).name
        self._free = threading.Semaphore(MOST_COMMANDS)
        queue.witness.sh(f"install -d -m 1777 {RUNS}")

    @contextlib.contextmanager
    def flowing(self) -> Iterator[None]:
        """Run the user's commands during the block, which begins after a random delay.

        So a fault may come at any moment between two heartbeats, or two saves of the scheduler.
        """
        self.accepted, self.failures = [], 0
        turns, calls = itertools.cycle((self._run, self._hold, self._cancel)), []

        def begin_one() -> None:
            if self._free.acquire(blocking=False):
                calls.append(threads.submit(next(turns)))
                calls[-1].add_done_callback(lambda _: self._free.release())

        with (
            repeated(self.queue.schedulers.look, LOOK_SECONDS * 5),
            ThreadPoolExecutor(MOST_COMMANDS) as threads,
            repeated(begin_one, self.queue.pause),
        ):
            wait_until(
                lambda: len(self.held) >= HELD_JOBS, RECOVERY_SECONDS, lambda: "no job is held"
            )
            self.seconds_until_served(0)
            time.sleep(random.uniform(2, 5))
            yield
            self.seconds_until_served(time.monotonic())
        for call in calls:
            try:
                call.result()
            except subprocess.TimeoutExpired:  # The command has waited through a long outage.
                self.failures += 1
        self.queue.schedulers.assert_no_overlap()

    def _submit(self, *, is_held: bool) -> tuple[str, str]:
        name, began = f"outage-{secrets.token_hex(4)}", time.monotonic()
        if job_id := self.queue.submit(name, job(name), is_held=is_held):
            self.accepted.append((began, time.monotonic()))
        else:
            self.failures += 1
        return name, job_id

    def _run(self) -> None:
        name, job_id = self._submit(is_held=False)
        if job_id:
            self.running[name] = job_id

    def _hold(self) -> None:
        if job_id := self._submit(is_held=True)[1]:
            self.held.append(job_id)

    def _cancel(self) -> None:
        """Cancel the oldest held job. If that fails, the job's fate is unknown, and not judged."""
        if len(self.held) > HELD_JOBS:
            job_id = self.held.popleft()
            if self.queue.cancel(job_id):
                self.cancelled.append(job_id)
            else:
                self.failures += 1

    def seconds_until_served(self, since: float) -> float:
        """Wait until a submission that began after `since` is accepted."""

        def ends() -> list[float]:
            return [ended for began, ended in self.accepted[:] if began > since]

        return min(wait_until(ends, RECOVERY_SECONDS, lambda: "no job is accepted")) - since

    def _written(self, name: str) -> list[str]:
        path = self._runs / name
        return path.read_text().split() if path.exists() else []

    def harm(self, trial: str) -> dict[str, Sequence[str]]:
        """Print the figures of a trial, and return the ids of the jobs that it has harmed."""
        known = self.queue.unfinished()
        written = {job_id: self._written(name) for name, job_id in self.running.items()}
        due = [*self.held, *(job_id for job_id in written if "ended" not in written[job_id])]
        found = {
            "lost": [job_id for job_id in due if job_id not in known],
            "cancellations undone": [job_id for job_id in self.cancelled if job_id in known],
            "begun twice": [job_id for job_id in written if written[job_id].count("began") > 1],
        }
        # The next trial shall not fail for the same jobs.
        found = {what: [one for one in ids if one not in self._told] for what, ids in found.items()}
        self._told.update(*found.values())
        found["other faults"] = self.queue.harm()
        times = sorted(ended for _, ended in self.accepted)
        unserved = max(after - before for before, after in itertools.pairwise(times))
        print(
            f"{trial}: {len(times)} jobs, {unserved:.1f} s unserved, {self.failures} calls failed,",
            *(f"{len(ids)} {what}," for what, ids in found.items()),
            f"load {os.getloadavg()[0]:.1f}",
        )
        found["begun twice"] = sorted({*found["begun twice"]} - self.queue.ended_unheard())
        return {what: ids for what, ids in found.items() if ids}

    def assert_each_job_runs_once(self) -> None:
        began = time.monotonic()
        deadline = began + self.queue.last_jobs_seconds
        while left := self.queue.unfinished() & {*self.running.values()}:
            assert time.monotonic() < deadline, f"these jobs do not end: {sorted(left)}"
            time.sleep(5)
        print(f"the last of {len(self.running)} jobs ended after {time.monotonic() - began:.0f} s")
        written = {job_id: self._written(name) for name, job_id in self.running.items()}
        once, again = ["began", "ended"], self.queue.ended_unheard()
        assert not {
            one: words for one, words in written.items() if words != once * (1 + (one in again))
        }


def outage(machines: Sequence[Machine], seconds: float, trial: int, spread: float = 0) -> None:
    """Cut these machines off. Their links return in this order, within `spread` seconds.

    In every other trial they lose the carrier, and so forget their neighbours' MAC addresses.
    """
    cut, mend = ("nomaster", "master br0") if trial % 2 else ("down", "up")
    command = ["ip", "-n", machines[0].site.prefix, "-batch", "-"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as switch:
        print(*(f"link set {one} {cut}" for one in machines), sep="\n", file=switch.stdin)
        switch.stdin.flush()
        try:
            time.sleep(seconds)
        finally:
            for place, one in enumerate(machines):
                time.sleep(spread / (len(machines) - 1) if place else 0)
                print(f"link set {one} {mend}", file=switch.stdin, flush=True)
    assert switch.returncode == 0


def stall(machine: Machine, unit: str, seconds: float) -> None:
    """Freeze the processes of one unit, so that users can go on working on that machine."""
    group = machine.sh(f"systemctl show -P ControlGroup {unit}").strip()
    assert group.endswith(unit)
    freezer = Path(f"{machine.cgroup}/payload{group}/cgroup.freeze")
    freezer.write_text("1")
    try:
        time.sleep(seconds)
    finally:
        freezer.write_text("0")


def wait_for_ok(queue: Queue) -> None:
    queue.witness.wait_for(f"{queue.hadelect} status", RECOVERY_SECONDS)


def process_identity(schedulers: Schedulers) -> dict[str, tuple[int, int]]:
    return {str(head): first_process(head, schedulers.program) for head in schedulers.running()}


@contextlib.contextmanager
def assert_nothing_changes(stream: Stream, trial: str) -> Iterator[None]:
    before = process_identity(stream.queue.schedulers)
    with stream.flowing():
        lease_ends = time.monotonic() + LONG_LEASE
        yield
        time.sleep(max(0, lease_ends + 1 - time.monotonic()))
    harm = stream.harm(trial)
    assert process_identity(stream.queue.schedulers) == before, (
        "the scheduler was restarted or moved"
    )
    assert not harm


def assert_outage_loses_nothing(stream: Stream, seconds: float, trial: int) -> None:
    """The head nodes take turns as the leader, and the members' links return in changing order."""
    queue, heads = stream.queue, stream.queue.schedulers.machines
    leader, standby = heads[::-1] if trial in {1, 2} else heads
    if queue.schedulers.leader() is not leader:
        queue.schedulers.leader().sh(f"{queue.hadelect} handover")
        wait_for_ok(queue)
    # In the first trials, the other two members can elect before they hear the old leader.
    order = [
        standby,
        queue.witness,
        *(m for m in queue.machines if m not in (*heads, queue.witness)),
    ]
    order.insert({3: 0, 4: 1}.get(trial, len(order)), leader)
    with stream.flowing():
        outage(order, seconds, trial, spread=1)
    move = f"from {leader} to {queue.schedulers.leader()}"
    assert not stream.harm(f"all links {seconds} s, back as {' '.join(map(str, order))}, {move}")
    wait_for_ok(queue)


def power_cut(queue: Queue) -> float:
    """Return after how many seconds a job was accepted. The last jobs may be lost."""
    stream, leader = Stream(queue), queue.schedulers.leader()
    try:
        with stream.flowing():
            began = time.monotonic()
            leader.freeze()
            frozen = time.monotonic()
            leader.power_off()
            seconds = stream.seconds_until_served(frozen) + frozen - began
        stream.harm(f"power cut of {leader}, answered after {seconds:.1f} s")
    finally:
        if not leader.init:
            leader.boot()
    queue.repair()
    wait_for_ok(queue)
    return seconds


@pytest.mark.skipif(not HAS_HADELECT, reason="these stories are about hadelect's lease")
class OutageStories:
    @pytest.fixture(scope="class")
    @classmethod
    def stream(cls, queue):
        return Stream(queue)

    @pytest.mark.parametrize("trial", TRIALS)
    def test_a_short_outage_of_all_links_changes_nothing(self, queue, stream, trial):
        with assert_nothing_changes(stream, f"all links {SHORT_OUTAGE} s"):
            outage(queue.machines, SHORT_OUTAGE, trial)
        wait_for_ok(queue)

    @pytest.mark.parametrize("trial", TRIALS)
    def test_a_short_outage_of_the_leaders_link_changes_nothing(self, queue, stream, trial):
        with assert_nothing_changes(stream, f"the leader's link {SHORT_OUTAGE} s"):
            outage([queue.schedulers.leader()], SHORT_OUTAGE, trial)
        wait_for_ok(queue)

    def test_links_that_flap_within_the_lease_change_nothing(self, queue, stream):
        with assert_nothing_changes(stream, "all links flap"):
            for _ in range(FLAPS):
                outage(queue.machines, FLAP_SECONDS, 0)
                time.sleep(FLAP_SECONDS)
            time.sleep(LONG_LEASE)
        wait_for_ok(queue)

    def test_a_stall_of_the_witness_changes_nothing_while_the_standby_is_off(self, queue, stream):
        (standby,) = queue.schedulers.standbys()
        standby.power_off()
        try:
            for _ in TRIALS:
                with assert_nothing_changes(stream, f"the witness stalls {SHORT_OUTAGE} s"):
                    stall(queue.witness, queue.unit, SHORT_OUTAGE)
        finally:
            standby.boot()
        wait_for_ok(queue)

    @pytest.mark.parametrize("trial", TRIALS)
    def test_an_outage_of_half_a_minute_loses_nothing(self, queue, stream, trial):
        assert_outage_loses_nothing(stream, 30, trial)

    def test_an_outage_of_five_minutes_loses_nothing(self, queue, stream):
        assert_outage_loses_nothing(stream, 300, 0)

    @pytest.mark.timeout(3600, method="signal")
    def test_each_job_of_these_outages_runs_once(self, queue, stream):
        stream.assert_each_job_runs_once()

    @pytest.mark.parametrize("trial", TRIALS)
    def test_a_job_is_accepted_soon_after_a_power_cut(self, queue, trial):
        assert power_cut(queue) <= queue.failover_seconds
