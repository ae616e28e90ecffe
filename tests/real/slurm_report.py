"""Judges `hadelect lost` by Slurm's own accounting and queue, and types the commands it prints."""

import json
import re
import time
from collections.abc import Callable
from itertools import chain

from tests.real import manual
from tests.real.slurm_site import AccountedCluster
from tests.support.waiting import wait_until

RECORDS = "xargs -n 10000 | tr ' ' , | xargs -n 1 sacct -a -X -D -nP -o JobID,State -j"
ACTIVE = ("PENDING", "RUNNING")
STUCK = "squeue -h -t pending -o '%i %E %r' | grep -E 'DependencyNever|launch.failed' || true"
RUNAWAYS = "echo n | sacctmgr -nP show runawayjobs format=id | grep -E '^[0-9]+$' || true"
MEND_SECONDS = 150


def tasks_of(name: str) -> list[str]:
    """Return the tasks of a name such as 19_[1,4-8:2%3], as Slurm's manual describes it."""
    job, _, indices = name.partition("_[")
    tasks = []
    for part in indices.rstrip("]").partition("%")[0].split(",") if indices else ():
        ends, _, step = part.partition(":")
        first, _, last = ends.partition("-")
        tasks += range(int(first), int(last or first) + 1, int(step or 1))
    return [f"{job}_{task}" for task in tasks] or [name]


class LossReport:
    def __init__(self, cluster: AccountedCluster) -> None:
        self._cluster, self._login = cluster, cluster.login
        self._judged: set[int] = set()  # The losses that were checked, each by its last void id.
        self.failed: set[str] = set()  # The jobs that failed because of a fault, and not a loss.

    def losses(self) -> list[dict]:
        told = self._cluster.desk.sh("hadelect lost --format json 2>/dev/null")
        return json.loads(told)["losses"]

    def stuck(self) -> set[str]:
        """Return the stuck jobs, except those that wait for a job that has really failed."""
        rows = [line.split() for line in self._login.sh(STUCK).splitlines()]
        jobs = {*self.failed, *(path.suffix[1:] for path in self._cluster.failed_sruns())}
        failed = {f"afterok:{job}(failed)" for job in jobs}
        return {job for job, dependency, *_ in rows if dependency not in failed}

    def failed_launches(self) -> set[str]:
        rows = self._login.sh(STUCK).splitlines()
        return {row.split()[0] for row in rows if "launch" in row}

    def started_again(self) -> set[str]:
        lists = (loss[key] for loss in self.losses() for key in ("ran_twice", "may_run_twice"))
        return {job["name"] for jobs in lists for job in jobs}

    def check_against_sacct(self) -> dict[int, list[str]]:
        """Check each new loss, and return its lost jobs. Call this before `mend`."""
        # While a head node is off, an older loss has no ids until the leader has examined it again.
        wait_until(
            lambda: all(loss["last_void_id"] for loss in self.losses()),
            60,
            lambda: f"a loss stays without its ids: {self.losses()}",
        )
        new = [loss for loss in self.losses() if loss["last_void_id"] not in self._judged]
        self._judged.update(loss["last_void_id"] for loss in new)
        return {loss["last_void_id"]: self._check_loss(loss) for loss in new}

    def _check_loss(self, loss: dict) -> list[str]:
        first, last = loss["first_void_id"], loss["last_void_id"]
        records = self._login.sh(f"seq {first} {last} | {RECORDS}")
        rows = [line.split("|") for line in records.splitlines()]
        void = {name: state for name, state in rows if int(re.match(r"\d+", name)[0]) >= first}

        def wrong() -> dict[str, str]:
            now = self._named(last)
            lost, finished = ({job["name"]: job for job in now[k]} for k in ("jobs", "finished"))
            doubted = {name for name, job in lost.items() if job["state"] == "UNKNOWN"}
            assert now["incomplete"] or not doubted
            # A record may reach slurmdbd only when the old leader is connected again. `lost` then
            # knows the job from that leader's disk, which gives no state and no array indices.
            from_disk = {name for name, job in lost.items() if not job["state"]}
            arrays = {name for name in void if "_[" in name and name.partition("_")[0] in from_disk}
            # Such a record may also be the start of a task that `lost` names in a range.
            active = {*lost, *arrays, *chain(*map(tasks_of, lost))}
            named = {name: active if void[name] in ACTIVE else finished for name in void}
            return {name: void[name] for name in void.keys() - doubted if name not in named[name]}

        wait_until(lambda: not wrong(), 60, lambda: f"`lost` lacks {wrong()}: {self._named(last)}")
        now = self._named(last)
        gone = (*now["jobs"], *(job for job in now["finished"] if job["id"] >= first))
        tasks = {task for job in gone for task in tasks_of(job["name"])}
        assert now["incomplete"] or tasks <= {*chain(*map(tasks_of, void))}, now
        print("        ", *(f"{len(now[k])} {k};" for k in ("jobs", "finished", "undone")), end="")
        print(f" {len(now['stuck'])} stuck; sacct has {len(void)}; incomplete: {now['incomplete']}")
        return [name for name in void if void[name] in ACTIVE]

    def _named(self, last: int) -> dict:
        return next(loss for loss in self.losses() if loss["last_void_id"] == last)

    def _explained(self, left: object) -> str:
        ends = "sacct -a -X -D -nP -s F,NF,CA,RQ -S now-300 -E now -o JobID,State,Start,End"
        return f"{left} stays: {self.losses()[-2:]}\n{self._login.sh(f'{STUCK}; {ends}')}"

    def decide(self) -> None:
        """Run the commands that `lost` leaves to the users, in its lines "# Only if …"."""
        for line in dict.fromkeys(line for loss in self.losses() for line in loss["commands"]):
            if found := re.match(r"# Only if [^:]*: (.*)", line):
                print(f"agreed: {line}")
                self._cluster.controllers.leader().try_sh(found[1])

    def _fix_runaways(self, line: str) -> None:
        leader = self._cluster.controllers.leader()
        if "is not up" in leader.try_sh(line, "y\n").stdout:
            print("slurmdbd has forgotten the address of slurmctld")
            leader.sh(manual.documented("after-a-failover.md", "scontrol reconfigure"))

    def mend(
        self, stuck_before: set[str], lost: dict[int, list[str]], obey: Callable[[], None]
    ) -> None:
        """Follow `hadelect lost` until no job is stuck, and assert that it still lists `lost`.

        `obey` types the lines that need no decision.
        """
        deadline = time.monotonic() + MEND_SECONDS
        while True:
            commands = [line for loss in self.losses() for line in loss["commands"]]
            runaways = self._login.sh(RUNAWAYS).split() if lost else []
            left = commands or self.stuck() - stuck_before or runaways
            if not left:
                break
            assert time.monotonic() < deadline, self._explained(left)
            self.decide()
            obey()
            for line in {one for one in commands if "runaway" in one}:
                self._fix_runaways(line)
            time.sleep(10)
        for last, names in lost.items():
            assert set(names) <= {job["name"] for job in self._named(last)["jobs"]}
