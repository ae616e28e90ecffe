"""Finds the slots and the jobs that an earlier schedd has left stuck. It changes nothing.

A claim reserves a slot of an execute node for one schedd. A schedd stores only the claims on which
a job runs, so the next schedd does not know the other claims. The execute node keeps such a claim
for 20 minutes. If the queue has lost a running job, the execute node keeps that job for 40 minutes.
If the next schedd releases the claim of such a job, the slot stays Preempting for ten minutes.

A stuck job may have finished, or its owner may have removed it. So the advice is to hold the job,
and to let its owner decide. After a loss, `hadelect lost` has the commands. Otherwise `status` has.
"""

import contextlib
import itertools
import json
import random
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hadelect.core.fault_names import FaultName
from hadelect.core.texts.pool_name import HADELECT
from hadelect.schedulers.htcondor.tools import TOOL_SECONDS, Tools
from hadelect.schedulers.service import Fate, Loss, LostJob, Obstacle, Severity, Survey
from hadelect.system.text import printable

# New stuck slots and jobs are searched for this long after the schedd's start, because a collector
# that has just started needs this long to learn of all slots.
WATCHED_SECONDS = 600
ATTEMPTS = 3  # A job counts as stuck after this many attempts to reconnect, about half a minute.
# The room for names in a fault's text. A text above MAX_WARNING_BYTES (net/wire.py) would be cut in
# the middle of its command.
NAME_BYTES = 300
MOST_JOBS_NAMED = 8
MOST_COMPARED = 1_000  # The names of this many slots must fit into one argument of condor_status.
MOST_ASKED, STARTD_SECONDS = 5, 2.0  # One check asks this many startds, and waits so long for each.
# This variable lets root change the job of a user.
AS_ROOT = "_CONDOR_SEC_CLIENT_AUTHENTICATION_METHODS=FS"
IS_RUNNING = "member(JobStatus, {2, 6, 7})"
JOBS = ("condor_q", "-allusers", "-constraint")
JOB_FIELDS = ("JobCurrentStartDate", "JobCurrentReconnectAttempt", "RemoteHost", "Owner")
HOLD_REASON = "Stuck after a restart of the schedd. Release this job only if it must run again."
INCOMPLETE = "only the old leader's files show which jobs were submitted, removed or held last"


@dataclass(frozen=True, slots=True)
class Queue:
    """The running jobs."""

    slots: set[str]
    # The number of attempts to reconnect, for each job that an earlier schedd has started.
    attempts: dict[str, int]
    owners: dict[str, str]
    # The removed and held jobs that an earlier schedd has started. They may be saving their work.
    leaving: set[str]


@dataclass(frozen=True, slots=True)
class Repair:
    name: FaultName
    fault: str
    remedy: str  # For `status`.
    line: str  # For `hadelect lost`.
    jobs: tuple[LostJob, ...] = ()


class Leftovers:
    """The slots and jobs that an earlier schedd has left stuck for the present schedd."""

    def __init__(self, started_at: float) -> None:
        self._started_at = int(started_at)
        self._slots: set[str] = set()
        self._ended: set[str] = set()
        self._jobs: set[str] = set()
        self._repairs: list[Repair] = []
        self._surveyed: set[FaultName] = set()
        self.loss: Loss | None = None  # The loss with which the present schedd has started.

    @property
    def obstacles(self) -> list[Obstacle]:
        """After a loss, a fault is reported only when `hadelect lost` has its command."""
        pointer = f"`{HADELECT} lost` has the steps" if self.loss else ""
        return [
            Obstacle(Severity.NOT_READY, f"{one.fault}; {pointer or one.remedy}", one.name)
            for one in self._repairs
            if not self.loss or one.name in self._surveyed
        ]

    def survey(self, now: float) -> Survey:
        """Return the result of the last `look`."""
        repairs = self._repairs
        self._surveyed = {one.name for one in repairs}
        jobs = tuple([job for one in repairs for job in one.jobs])
        return Survey(jobs, tuple([one.line for one in repairs]), INCOMPLETE, self._goes_on(now))

    def _goes_on(self, now: float) -> bool:
        return now - self._started_at < WATCHED_SECONDS or bool(self._slots or self._jobs)

    def look(self, tools: Tools, collectors: Sequence[str], endpoint: str, now: float) -> None:
        """Note the slots and jobs that this call and the previous one find stuck.

        One call is not enough, because the collectors and the schedd answer at different times.
        """
        is_watched = now - self._started_at < WATCHED_SECONDS
        if not self._goes_on(now):
            return
        try:
            name = tools.settings("SCHEDD_NAME")["SCHEDD_NAME"]
            queue = self._queue(tools, endpoint)
        except OSError:
            self._repairs = []
            return
        blocked = self._blocked(tools, collectors, name, queue)
        slots = set[str]().union(*blocked.values()) if blocked else self._slots
        jobs = {job for job, attempts in queue.attempts.items() if attempts >= ATTEMPTS}
        lasting = {collector: found & self._slots for collector, found in blocked.items()}
        stuck = {job: queue.owners[job] for job in jobs & self._jobs}
        self._repairs = [
            *_of_jobs(name, stuck, self._started_at),
            *_of_slots(lasting, self._started_at),
        ]
        # The slot of a stuck job may stay blocked when the job is held.
        self._slots = slots if is_watched or self._jobs else slots & self._slots
        self._jobs = jobs if is_watched else jobs & self._jobs

    def _queue(self, tools: Tools, endpoint: str) -> Queue:
        rows = _rows(tools, (*JOBS, IS_RUNNING, "-af:j", *JOB_FIELDS), 5, SCHEDD_HOST=endpoint)
        old = [row for row in rows if _number(row[1]) <= self._started_at]
        attempts = {row[0]: _number(row[2]) for row in old}
        is_leaving = f"member(JobStatus, {{3, 5}}) && JobCurrentStartDate <= {self._started_at}"
        leaving = _rows(tools, (*JOBS, is_leaving, "-af:j", "RemoteHost"), 2, SCHEDD_HOST=endpoint)
        owners = {row[0]: row[4] for row in old}
        # The slot stays Claimed while such a job saves its work, and RemoteHost names it so long.
        slots = {row[3] for row in rows} | {row[1] for row in leaving}
        return Queue(slots, attempts, owners, {row[0] for row in leaving})

    def _blocked(
        self, tools: Tools, collectors: Sequence[str], name: str, queue: Queue
    ) -> dict[str, set[str]]:
        """Return the blocked slots that each collector knows, and that no other one contradicts.

        After a fault of its head node, a collector may lack some slots, or have old ads of them.
        """
        is_old = (
            f"RemoteScheddName == {json.dumps(name)} && PartitionableSlot =!= true"
            f' && (State == "Claimed" && EnteredCurrentActivity <= {self._started_at}'
            f' || State == "Preempting" && JobStart <= {self._started_at})'
        )
        found, startds = {}, dict[str, str]()
        for collector in collectors:
            with contextlib.suppress(OSError):
                claims = _slots(tools, collector, is_old)
                startds |= {slot: startd for slot, *_, startd in claims}
                unknown = {
                    slot
                    for slot, job, state, _ in claims
                    if job not in queue.attempts
                    and (state == "Claimed" or job not in queue.leaving)
                }
                # If an execute node's clock is behind, a new claim looks old. So leave out the
                # slots on which a job of the queue runs.
                found[collector] = unknown - queue.slots - self._ended
        names = sorted(set[str]().union(*found.values()))[:MOST_COMPARED]
        is_other = f"member(Name, {{{json.dumps(names)[1:-1]}}}) && ({is_old}) =!= true"
        agreed = set(names)
        for collector in found if names else ():
            with contextlib.suppress(OSError):
                agreed -= {slot for slot, *_ in _slots(tools, collector, is_other)}
        self._ended |= _ended_among(tools, {slot: startds[slot] for slot in agreed})
        return {collector: (slots & agreed) - self._ended for collector, slots in found.items()}


def _ended_among(tools: Tools, startds: Mapping[str, str]) -> set[str]:
    """Return those of these slots that their own startd no longer has.

    A collector that has missed the end of a dynamic slot lists it for 15 more minutes. The startds
    are chosen at random, so that dead ones cannot hide the others.
    """
    ended, all_startds = set[str](), sorted(set(startds.values()))
    for startd in random.sample(all_startds, min(MOST_ASKED, len(all_startds))):
        ran = tools.run("condor_status", "-direct", startd, "-af", "Name", seconds=STARTD_SECONDS)
        if ran.code == 0 and (present := ran.output.split()):
            ended |= {slot for slot, at in startds.items() if at == startd and slot not in present}
    return ended


def _slots(tools: Tools, collector: str, constraint: str) -> list[list[str]]:
    words = ("condor_status", "-pool", collector, "-constraint", constraint)
    return _rows(tools, (*words, "-af", "Name", "JobId", "State", "MyAddress"), 4)


def _rows(tools: Tools, words: Sequence[str], count: int, **settings: str) -> list[list[str]]:
    ran = tools.run(*words, seconds=TOOL_SECONDS, given="", **settings)
    if ran.code != 0:
        raise OSError(ran.complaint)
    return [row for row in map(str.split, ran.output.splitlines()) if len(row) == count]


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0


# The commands in these faults select only slots and jobs from before the schedd's start. So a
# command spares a new job if it is typed late or twice.


def _of_slots(known: Mapping[str, set[str]], started_at: int) -> Iterator[Repair]:
    collector = max(known, key=lambda one: len(known[one]), default="")
    if slots := known.get(collector):
        pool = f"-pool {shlex.quote(collector)}"
        # condor_vacate looks the slot up at the slot's own startd, because the collector of
        # HTCondor 23.9 finds only whole machines. With -addr, it would vacate all slots there.
        command = (
            f"condor_status {pool} {_first(slots)} -constraint 'EnteredCurrentActivity <="
            f" {started_at} || JobStart <= {started_at}' -af MyAddress Name"
            " | xargs -rn2 condor_vacate -fast -pool"
        )
        named = _fitting(slots)
        freed = "them" if named == len(slots) else f"{named} of them; then ask for the status again"
        fault = f"an earlier schedd has left slots blocked ({len(slots)})"
        yield Repair(FaultName.SLOTS_BLOCKED, fault, f"`{command}` frees {freed}", command)


def _of_jobs(schedd: str, owners: Mapping[str, str], started_at: int) -> Iterator[Repair]:
    if owners:
        command = (
            f"{AS_ROOT} condor_hold -name {shlex.quote(schedd)} -reason '{HOLD_REASON}' -constraint"
            f" '{IS_RUNNING} && JobCurrentStartDate <= {started_at}"
            f" && JobCurrentReconnectAttempt >= {ATTEMPTS}'"
        )
        jobs = [
            LostJob(_number(job.partition(".")[0]), owner, "", "", job, Fate.STUCK, "Disconnected")
            for job, owner in sorted(owners.items())
        ]
        named = _first(sorted(owners)[:MOST_JOBS_NAMED])
        yield Repair(
            FaultName.JOBS_STUCK,
            f"the schedd cannot reconnect to running jobs ({len(jobs)}: {named})",
            f"if their execute nodes are up, `{command}` holds them; then tell their owners",
            f"# Only if the execute nodes of the stuck jobs are up: {command}",
            tuple(jobs),
        )


def _first(names: Collection[str]) -> str:
    return printable(shlex.join(sorted(names)[: _fitting(names)]))


def _fitting(names: Collection[str]) -> int:
    """Return how many of the sorted names fit into NAME_BYTES, but at least 1."""
    sizes = itertools.accumulate(len(name.encode()) + 1 for name in sorted(names))
    return max(1, sum(size <= NAME_BYTES for size in sizes))
