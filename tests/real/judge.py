"""The judge watches a pool from outside, and uses the scheduler throughout a story.

It keeps a ledger of the jobs that the scheduler has acknowledged, and fails the story if:

1. two schedulers ran, or a job id was given twice;
2. an acknowledged job is gone, and `hadelect lost` does not say so, or only planned moves followed;
3. users were not served for 90 s, and `status` said OK;
4. `status` is not OK two minutes after the fault was removed, although its advice was typed;
5. a time in `history --moves` is clearly shorter than the time without a scheduler that we saw;
6. the advice of `status` and `lost`, typed from top to bottom, gives another start to a job that
   had finished or was cancelled;
7. an acknowledged cancellation or hold is undone, and `lost` does not tell users to repeat the
   commands of that time, or only planned moves and short outages followed.
"""

import contextlib
import itertools
import json
import re
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from tests.real.batch import Batch, BatchWithOrders
from tests.real.machines import Machine
from tests.real.orders import PAUSE_SECONDS, Orders
from tests.real.slurm import SlurmCluster
from tests.real.watch import LOOK_SECONDS, Exits, repeated
from tests.support.waiting import wait_until

SILENT_SECONDS, RECOVERY_SECONDS = 90, 120
ANSWER_SECONDS = 10  # A command that takes longer, even for a match, counts as not served.
JOB_SECONDS = 4  # With `runs_jobs`, every fifth job runs this long. The others are held.
PATIENCE_SECONDS = 15  # An administrator waits this long before typing the same advice again.
EFFECT_SECONDS = 3  # The queue shows the effect of a command after this time.
MOST_HELD = 2000
HADELECT = r"hadelect(?: --pool-name \S+)?"
# The advice that an administrator types at once. hadelect's other commands need a decision.
SIMPLE_ADVICE = re.compile(
    rf"`({HADELECT} (?:retry|undrain|resume|restart)[^`]*|condor_status [^`]*condor_reconfig)`"
)
# The advice that must be typed on the head node that `status` names.
ADVICE_ON_A_HEAD = re.compile(
    rf"^degraded: (?:on )?([\w-]+)[\w.]*:\d+\b.*"
    rf"`((?:{HADELECT} state forget|xargs|[^`]* condor_(?:vacate(?:_job)?|hold)) [^`]*)`",
    re.MULTILINE,
)
# Any other command that changes jobs or nodes is typed on the leader.
ADVICE_ON_JOBS = re.compile(
    r"`((?:[^`]*[|;] *(?:xargs [^`]*)?)?"
    r"(?:scontrol|scancel|condor_(?:rm|hold|release|vacate\w*)|q(?:del|rerun|rls|run)) [^`]*)`"
)


@dataclass(frozen=True)
class Job:
    name: str
    id: int
    asked_at: float
    at: float  # When it was acknowledged.
    is_held: bool


@dataclass(frozen=True)
class Gap:
    """No scheduler ran, and then one ran on another machine."""

    begin: float
    end: float
    to: Machine


@dataclass(frozen=True)
class Outage:
    """What one fault has cost the users."""

    unserved: float  # The longest time between two acknowledged jobs.
    lost: Sequence[Job]
    failed: int  # Submissions that failed.

    def __str__(self) -> str:
        lost = len(self.lost)
        return f"{self.unserved:.1f} s unserved, {lost} jobs lost, {self.failed} calls failed"


class Judge:
    def __init__(self, cluster: Batch, *, runs_jobs: bool = False) -> None:
        """Without `runs_jobs` all jobs are held, so that a story can compare the queue."""
        self.cluster, self._login, self._runs_jobs = cluster, cluster.login, runs_jobs
        self.jobs: list[Job] = []
        self.errors: list[str] = []  # The messages of the failed submissions.
        self.orders = Orders(cluster)
        self._gives_orders = runs_jobs and isinstance(cluster, BatchWithOrders)
        self._typed_at: dict[str, float] = {}
        self._served_at = time.time()
        self._crashes: list[float] = []  # When each fault ended that was allowed to lose jobs.
        # The jobs that may be missing, because we cancelled them or have already judged their loss.
        self._excused: set[str] = set()
        self._wrongly_ok_at: list[str] = []
        self._gaps: list[Gap] = []
        self._exits = Exits(cluster.heads, cluster.controllers.program)
        self._seen: Machine | None = None
        # The first and the last time at which we found no scheduler, after the run on `_seen`.
        self._none: list[float] = []

    @contextlib.contextmanager
    def watching(self, *, submits: bool = True) -> Iterator[None]:
        """Watch the pool during the block. Without `submits`, the judge only reads the queue."""
        use = self.submit if submits else self._ask
        user = repeated(use, self.cluster.pause if submits else 1)
        orders = repeated(self.orders.take_turn, PAUSE_SECONDS)
        with (
            user,
            orders if submits and self._gives_orders else contextlib.nullcontext(),
            repeated(self._look, LOOK_SECONDS),
            repeated(lambda: self._read_status(use), 10),
        ):
            yield

    # --- All the time ---

    def submit(self) -> bool:
        """Return whether the job was acknowledged."""
        number, asked_at = next(self.cluster.numbers), time.time()
        runs = self._runs_jobs and number % 5 == 0
        name = f"judged{number}"
        script = f"sleep {JOB_SECONDS * runs}; touch /shared/ran-{name}"
        done = self._login.try_sh(self.cluster.submission(name, script, is_held=not runs))
        if done.returncode:
            self.errors.append(done.stdout.strip())
            return False
        self._served_at = time.time()
        given = int(done.stdout.split()[-1].partition(".")[0])
        self.jobs.append(Job(name, given, asked_at, self._served_at, is_held=not runs))
        self.cluster.given_ids.append(given)
        return True

    def _ask(self) -> None:
        if self._login.try_sh(self.cluster.question).returncode == 0:
            self._served_at = time.time()

    def _look(self) -> None:
        controllers, now = self.cluster.controllers, time.time()
        controllers.look()
        running = controllers.running()
        # Read the exits after the processes, because the kernel notes an exit before the process
        # disappears.
        for machine in [one for one in self._exits.since_last_call() if one is not self._seen]:
            self._see(machine, now)
        if running:
            self._see(running[0], now)
        else:
            self._none = [*self._none[:1], now] if self._none else [now, now]

    def _see(self, machine: Machine, now: float) -> None:
        if self._seen not in (None, machine):
            begin, end = self._none or (now, now)
            self._gaps.append(Gap(begin, end, machine))
        self._seen, self._none = machine, []

    def _read_status(self, use: Callable[[], object]) -> None:
        """Note if `status` is OK while users are not served.

        A user's earlier command may only be pausing between two attempts, so try a new one first.
        """
        if time.time() - self._served_at > SILENT_SECONDS and self._status().returncode == 0:
            ok_at, stamp = time.time(), time.strftime("%X")
            use()
            if not ok_at - SILENT_SECONDS < self._served_at < ok_at + ANSWER_SECONDS:
                self._wrongly_ok_at.append(stamp)

    def _status(self) -> subprocess.CompletedProcess[str]:
        return self.cluster.desk.try_sh(f"{self.cluster.hadelect} status")

    def wait_for_jobs(self, jobs: int = 10) -> None:
        """Wait until the scheduler has acknowledged this number of further jobs."""
        wanted = len(self.jobs) + jobs
        wait_until(
            lambda: len(self.jobs) >= wanted,
            300,
            lambda: f"users are not served:\n{self._status().stdout}",
        )

    # --- Around one fault ---

    @contextlib.contextmanager
    def fault(self, outages: list[Outage], *, may_lose: bool) -> Iterator[None]:
        """Check the promises after the block, which causes a fault and removes it.

        The cost of the fault is appended to `outages`.
        """
        first, failed = len(self.jobs) - 1, len(self.errors)
        yield
        self.follow_advice_until_ok(may_lose=may_lose)
        self.wait_for_jobs(self.cluster.jobs_after_fault)
        self.type_advice()
        lost = self.check_promises()
        times = [job.at for job in self.jobs[first:]]
        unserved = max(after - before for before, after in itertools.pairwise(times))
        outages.append(Outage(unserved, lost, len(self.errors) - failed))

    def check_promises(self) -> list[Job]:
        """Fail the story if a promise is broken. Return the jobs that are newly lost."""
        self.cluster.controllers.assert_no_overlap()
        # Clear the list, so that the next story does not fail for the same times.
        times, self._wrongly_ok_at = (
            self._wrongly_ok_at,
            [],
        )
        assert not times, f"`status` was OK while nobody was served: {times}"
        self._check_moves()
        self._check_orders()
        return self._check_jobs()

    def wait_until_served(self) -> None:
        self.wait_for_jobs(3)

    def follow_advice_until_ok(self, *, may_lose: bool, pause: float = 2) -> None:
        """Type what `status` advises until it is OK. Call this after the fault is removed."""
        if may_lose:
            self._crashes.append(time.time())
        deadline, self._typed_at = time.time() + RECOVERY_SECONDS, {}
        while (status := self._status()).returncode:
            assert time.time() < deadline, f"`status` stays:\n{status.stdout}"
            needs_lost = re.search(r"^degraded: .* lost`", status.stdout, re.MULTILINE)
            self._type([*self._advice_in(status.stdout), *(self._steps() if needs_lost else ())])
            time.sleep(pause)

    def type_advice(self) -> None:
        """Type what `status` advises, and then the lines of `lost`. Then type those lines again."""
        steps = self._steps()
        self._type([*self._advice_in(self._status().stdout), *steps, *steps])

    def _advice_in(self, status: str) -> Iterator[tuple[Machine, str]]:
        cluster = self.cluster
        for line in status.splitlines():
            for command in SIMPLE_ADVICE.findall(line):
                if time.time() - self._typed_at.get(command, 0) >= PATIENCE_SECONDS:
                    self._typed_at[command] = time.time()
                    yield cluster.desk, command
            if found := ADVICE_ON_A_HEAD.search(line):
                yield next(head for head in cluster.heads if head.name == found[1]), found[2]
            else:
                yield from self._on_the_leader(ADVICE_ON_JOBS.findall(line))

    def _steps(self) -> list[tuple[Machine, str]]:
        lines = dict.fromkeys(line for loss in self._losses() for line in loss["commands"])
        return self._on_the_leader([self.cluster.decided(line) for line in lines])

    def _on_the_leader(self, commands: Sequence[str]) -> list[tuple[Machine, str]]:
        return [(head, one) for one in commands for head in self.cluster.controllers.running()[:1]]

    def _losses(self) -> list[dict]:
        told = f"{self.cluster.hadelect} lost --format json 2>/dev/null"
        return json.loads(self.cluster.desk.sh(told))["losses"]

    def _type(self, advice: Sequence[tuple[Machine, str]]) -> None:
        """Run each advised line in a shell, and answer no if a command asks a question."""
        cluster = self.cluster
        is_judged = self._gives_orders and any(not line.startswith("#") for _, line in advice)
        is_judged = is_judged and cluster.login.try_sh(cluster.question).returncode == 0
        for machine, command in dict.fromkeys(advice):
            print(f"advised on {machine}: {command}")
        with self._starting_no_ended_job() if is_judged else contextlib.nullcontext():
            for machine, command in advice:
                machine.try_sh(command, "n\n")

    @contextlib.contextmanager
    def _starting_no_ended_job(self) -> Iterator[None]:
        self.orders.look()  # Note the undone orders now, because the advice may repeat them.
        finished, cancelled = self._finished(), self.orders.cancelled.copy()
        ended = {
            key: job.starts
            for key, job in self.cluster.unfinished().items()
            if job.name in finished or job.id in cancelled
        }
        yield
        if ended:
            time.sleep(EFFECT_SECONDS)
            now = self.cluster.unfinished()
            again = [now[key] for key in ended if key in now and now[key].starts > ended[key]]
            assert not again, f"the advice starts finished or cancelled jobs again: {again}"

    def _finished(self) -> set[str]:
        return {path.name.removeprefix("ran-") for path in self._login.site.shared.glob("ran-*")}

    def _check_orders(self) -> None:
        undone = self.orders.settle() if self._gives_orders else ()
        periods = [
            [datetime.fromisoformat(loss[key]).timestamp() for key in ("repeat_since", "time")]
            for loss in (self._losses() if undone else ())
            if loss["repeat_since"]
        ]
        for order in undone:
            assert any(order.asked_at < at for at in self._crashes), f"no crash has undone {order}"
            is_told = any(since <= order.at and order.asked_at <= end for since, end in periods)
            assert is_told, f"{order} is undone, and `lost` names only these times: {periods}"

    def _check_jobs(self) -> list[Job]:
        jobs = list(self.jobs)
        twice = [
            number for number, count in Counter(self.cluster.given_ids[:]).items() if count > 1
        ]
        assert not twice, f"these ids were given twice: {twice}"
        known = self.cluster.known_jobs({job.name for job in jobs if job.is_held})
        known |= self._finished()
        gone = [job for job in jobs if job.name not in known and job.name not in self._excused]
        losses = self._losses() if gone else []
        self._excused.update(job.name for job in gone)  # The next story shall not fail for these.
        for job in gone:
            assert any(job.asked_at < at for at in self._crashes), f"a planned move has lost {job}"
            is_void = (one["first_void_id"] <= job.id <= one["last_void_id"] for one in losses)
            assert any(is_void), f"{job} is gone, and hadelect says only: {losses}"
        return gone

    def _check_moves(self) -> None:
        moves = f"{self.cluster.hadelect} history --moves --format json 2>/dev/null"
        lines = self.cluster.desk.sh(moves).splitlines()
        for move in map(json.loads, lines):
            at, told = datetime.fromisoformat(move["time"]).timestamp(), move["gap_seconds"]
            if told is None or move["from"] == move["to"]:
                continue
            near = [gap for gap in self._gaps if gap.begin - 1 <= at <= gap.end + 1]
            # If a scheduler ran for less than a second, `near` also has the next move's gap.
            its_own = [gap for gap in near if gap.to.name == re.split("[.:]", move["to"])[0]]
            for seconds in (gap.end - gap.begin for gap in its_own or near):
                assert told >= 0.8 * seconds - 0.5, f"{move}: we saw {seconds} s"

    def cancel_old_jobs(self) -> None:
        """Cancel the oldest held jobs, so that the queue stays short."""
        held = [job for job in self.jobs if job.is_held and job.name not in self._excused]
        if old := held[:-MOST_HELD]:
            self._excused.update(job.name for job in old)
            self.cluster.cancel([job.id for job in old])


@contextlib.contextmanager
def assert_jobs_survive(
    cluster: SlurmCluster, name: str, *, may_lose_seconds: float = 0
) -> Iterator[Judge]:
    """Run one story under a stream of held jobs. The story must remove its own fault.

    Only jobs of the last `may_lose_seconds` before the story may be lost.
    """
    before, judge, outages = cluster.queue(), Judge(cluster), list[Outage]()
    with judge.watching():
        judge.wait_for_jobs(40)
        began = time.time()
        with judge.fault(outages, may_lose=bool(may_lose_seconds)):
            yield judge
    oldest = max((began - job.at for job in outages[0].lost), default=0)
    print(f"{name}: {outages[0]}; the oldest lost job was {oldest:.1f} s old")
    assert oldest <= may_lose_seconds
    after = cluster.queue()
    assert before.items() <= after.items()
    cluster.assert_job_can_run(
        [job.name for job in judge.jobs if job.name in after and job.at < began][-1]
    )
