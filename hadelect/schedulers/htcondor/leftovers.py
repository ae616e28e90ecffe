"""Finds the slots and the jobs that an earlier schedd has left stuck. It changes nothing.

A claim reserves a slot of an execute node for one schedd. A schedd stores only the claims on which
a job runs, so the next schedd does not know the other claims. The execute node keeps such a claim
for 20 minutes. If the queue has lost a running job, the execute node keeps that job for 40 minutes.
"""

import contextlib
import itertools
import json
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hadelect.core.fault_names import FaultName
from hadelect.schedulers.htcondor.tools import TOOL_SECONDS, Tools
from hadelect.schedulers.service import Obstacle, Severity
from hadelect.system.text import printable

# New stuck slots and jobs are searched for this long after the schedd's start, because a collector
# that has just started needs this long to learn of all slots.
WATCHED_SECONDS = 600
ATTEMPTS = 3  # A job counts as stuck after this many attempts to reconnect, about half a minute.
# The room for names in a fault's text. A text above MAX_WARNING_BYTES (net/wire.py) would be cut in
# the middle of its command.
NAME_BYTES = 300
MOST_COMPARED = 1_000  # The names of this many slots must fit into one argument of condor_status.
# This variable lets root change the job of a user.
AS_ROOT = "_CONDOR_SEC_CLIENT_AUTHENTICATION_METHODS=FS"
RUNNING = ("condor_q", "-allusers", "-constraint", "member(JobStatus, {2, 6, 7})")
JOB_FIELDS = ("JobCurrentStartDate", "JobCurrentReconnectAttempt", "RemoteHost")


@dataclass(frozen=True, slots=True)
class Queue:
    """The running jobs."""

    slots: set[str]
    # The number of attempts to reconnect, for each job that an earlier schedd has started.
    attempts: dict[str, int]


class Leftovers:
    """The slots and jobs that an earlier schedd has left stuck for the present schedd."""

    def __init__(self, started_at: float) -> None:
        self._started_at = int(started_at)
        self._slots: set[str] = set()
        self._jobs: set[str] = set()
        self.obstacles: list[Obstacle] = []

    def look(self, tools: Tools, collectors: Sequence[str], endpoint: str, now: float) -> None:
        """Set `obstacles` to the slots and jobs that this call and the previous one find stuck.

        One call is not enough, because the collectors and the schedd answer at different times.
        """
        is_watched = now - self._started_at < WATCHED_SECONDS
        if not (is_watched or self._slots or self._jobs):
            return
        try:
            name = tools.settings("SCHEDD_NAME")["SCHEDD_NAME"]
            queue = self._queue(tools, endpoint)
        except OSError:
            self.obstacles = []
            return
        blocked = self._blocked(tools, collectors, name, queue)
        slots = set[str]().union(*blocked.values()) if blocked else self._slots
        jobs = {job for job, attempts in queue.attempts.items() if attempts >= ATTEMPTS}
        lasting = {collector: found & self._slots for collector, found in blocked.items()}
        self.obstacles = [
            *_of_slots(lasting, self._started_at),
            *_of_jobs(name, jobs & self._jobs, self._started_at),
        ]
        self._slots = slots if is_watched else slots & self._slots
        self._jobs = jobs if is_watched else jobs & self._jobs

    def _queue(self, tools: Tools, endpoint: str) -> Queue:
        rows = _rows(tools, (*RUNNING, "-af:j", *JOB_FIELDS), 4, SCHEDD_HOST=endpoint)
        old = [row for row in rows if _number(row[1]) <= self._started_at]
        return Queue({slot for *_, slot in rows}, {row[0]: _number(row[2]) for row in old})

    def _blocked(
        self, tools: Tools, collectors: Sequence[str], name: str, queue: Queue
    ) -> dict[str, set[str]]:
        """Return the blocked slots that each collector knows, and that no other one contradicts.

        After a fault of its head node, a collector may lack some slots, or have old ads of them.
        """
        is_old = (
            f'State == "Claimed" && RemoteScheddName == {json.dumps(name)}'
            f" && PartitionableSlot =!= true && EnteredCurrentActivity <= {self._started_at}"
        )
        found = {}
        for collector in collectors:
            with contextlib.suppress(OSError):
                claims = _slots(tools, collector, is_old)
                unknown = {slot for slot, job in claims if job not in queue.attempts}
                # If an execute node's clock is behind, a new claim looks old. So leave out the
                # slots on which a job of the queue runs.
                found[collector] = unknown - queue.slots
        names = sorted(set[str]().union(*found.values()))[:MOST_COMPARED]
        is_other = f"member(Name, {{{json.dumps(names)[1:-1]}}}) && ({is_old}) =!= true"
        agreed = set(names)
        for collector in found if names else ():
            with contextlib.suppress(OSError):
                agreed -= {slot for slot, _ in _slots(tools, collector, is_other)}
        return {collector: slots & agreed for collector, slots in found.items()}


def _slots(tools: Tools, collector: str, constraint: str) -> list[list[str]]:
    words = ("condor_status", "-pool", collector, "-constraint", constraint)
    return _rows(tools, (*words, "-af", "Name", "JobId"), 2)


def _rows(tools: Tools, words: Sequence[str], count: int, **settings: str) -> list[list[str]]:
    ran = tools.run(*words, seconds=TOOL_SECONDS, given="", **settings)
    if ran.code != 0:
        raise OSError(ran.complaint)
    return [row for row in map(str.split, ran.output.splitlines()) if len(row) == count]


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0


# The commands in these faults select only slots and jobs from before the schedd's start. So a
# command spares a new job if it is typed late or twice.


def _of_slots(known: Mapping[str, set[str]], started_at: int) -> Iterator[Obstacle]:
    collector = max(known, key=lambda one: len(known[one]), default="")
    if slots := known.get(collector):
        pool = f"-pool {shlex.quote(collector)}"
        # condor_vacate looks the slot up at the slot's own startd, because the collector of
        # HTCondor 23.9 finds only whole machines. With -addr, it would vacate all slots there.
        command = (
            f"condor_status {pool} {_first(slots)} -constraint 'EnteredCurrentActivity <="
            f" {started_at}' -af MyAddress Name | xargs -rn2 condor_vacate -fast -pool"
        )
        named = _fitting(slots)
        freed = "them" if named == len(slots) else f"{named} of them; then ask for the status again"
        text = f"an earlier schedd has left slots blocked ({len(slots)}); `{command}` frees {freed}"
        yield Obstacle(Severity.NOT_READY, text, FaultName.SLOTS_BLOCKED)


def _of_jobs(schedd: str, jobs: Collection[str], started_at: int) -> Iterator[Obstacle]:
    if jobs:
        command = (
            f"{AS_ROOT} condor_vacate_job -name {shlex.quote(schedd)} -fast -constraint"
            f" 'JobCurrentStartDate <= {started_at} && JobCurrentReconnectAttempt >= {ATTEMPTS}'"
        )
        text = (
            f"the schedd cannot reconnect to running jobs ({len(jobs)}: {_first(jobs)}); if their"
            f" execute nodes are up, `{command}` makes them run again from the beginning"
        )
        yield Obstacle(Severity.NOT_READY, text, FaultName.JOBS_STUCK)


def _first(names: Collection[str]) -> str:
    return printable(shlex.join(sorted(names)[: _fitting(names)]))


def _fitting(names: Collection[str]) -> int:
    """Return how many of the sorted names fit into NAME_BYTES, but at least 1."""
    sizes = itertools.accumulate(len(name.encode()) + 1 for name in sorted(names))
    return max(1, sum(size <= NAME_BYTES for size in sizes))
