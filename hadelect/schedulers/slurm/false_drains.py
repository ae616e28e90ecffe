"""Undoes the drains that a loss of slurmctld's last changes has caused.

A job that started just before the loss is still PENDING in the state. If slurmctld starts it on the
same node again, Slurm drains that node, although nothing is wrong with it.

UNDRAIN makes the node register, and slurmctld then ends each batch job whose script does not run
there yet, as during a slow Prolog. So a node is undrained only when the script of each of its
batch jobs is seen to run. No new job can start in between, because the node is drained.
"""

import itertools
import re
from collections import defaultdict
from collections.abc import Callable, Iterator

from hadelect.schedulers.machine import ToolResult

# A line of `scontrol --oneliner show nodes`. `sinfo --Node` needs minutes for 10,000 nodes.
FALSE_DRAIN = re.compile(
    r"^NodeName=(\S+) .* State=\S*DRAIN.* Reason=Duplicate job ?id \[[^@\]]*@(\d+)\]", re.MULTILINE
)
RUNNING_JOBS = (
    "squeue",
    "--local",
    "--all",
    "--noheader",
    "--states=running,suspended,configuring",
)
# Only a drain within this time before or after the loss is undone. A drain may be older than the
# loss if two losses follow each other.
NEAR_LOSS_SECONDS = 600
TOOL_SECONDS = 60.0
NODES_AT_ONCE = 100  # Further nodes wait for the next round, so that few register at once.
MOST_NAMED = 10


class FalseDrains:
    def __init__(self, run: Callable[..., ToolResult], lost_at: float) -> None:
        self._run = run
        self._lost_at = lost_at

    def undo(self) -> str:
        """Undrain the nodes where that is safe. Return advice about the others, or ""."""
        try:
            drained = self._drained()
            # A later drain may have another cause, so it is only reported.
            near = [node for node, at in drained.items() if at - self._lost_at < NEAR_LOSS_SECONDS]
            safe = set(itertools.islice(self._without_starting_jobs(near), NODES_AT_ONCE))
            # List the drains again, because a health check may have replaced a node's reason.
            if nodes := safe and sorted(safe.intersection(self._drained())):
                self._output("scontrol", "update", f"NodeName={','.join(nodes)}", "State=UNDRAIN")
        except OSError as error:
            return f"Slurm may have drained nodes because of the loss ({error}); see `sinfo -R`"
        left = ",".join([node for node in drained if node not in safe][:MOST_NAMED])
        return left and (
            "Slurm has drained nodes, probably because it has started a job twice after the loss;"
            f" when no Prolog runs there, run `scontrol update NodeName={left} State=UNDRAIN`"
        )

    def _output(self, *words: str) -> str:
        ran = self._run(*words, seconds=TOOL_SECONDS)
        if ran.code != 0:
            raise OSError(f"`{words[0]}`: {ran.complaint or f'exit code {ran.code}'}")
        return ran.output

    def _drained(self) -> dict[str, int]:
        """Return, by node, the time of each FALSE_DRAIN since NEAR_LOSS_SECONDS before the loss."""
        listed = self._output("scontrol", "--local", "--all", "--oneliner", "show", "nodes")
        lines = "\n".join(line for line in listed.splitlines() if "Reason=Duplicate" in line)
        return {
            node: int(drained_at)
            for node, drained_at in FALSE_DRAIN.findall(lines)
            if int(drained_at) > self._lost_at - NEAR_LOSS_SECONDS
        }

    def _without_starting_jobs(self, nodes: list[str]) -> Iterator[str]:
        if not nodes:
            return
        listed = self._output(*RUNNING_JOBS, "--Format=JobID:30,BatchFlag:5,BatchHost:300")
        scripts = defaultdict[str, list[str]](list)
        for job, *about in map(str.split, listed.splitlines()):
            if len(about) == 2 and about[0] != "0":
                scripts[about[1]].append(f"{job}.batch")
        for node in nodes:
            if not scripts[node] or self._count_running(scripts[node]) == len(scripts[node]):
                yield node

    def _count_running(self, steps: list[str]) -> int:
        """Ask the node itself, because slurmctld calls a job RUNNING during its Prolog, too."""
        words = ("--noheader", "--parsable2", "--format=JobID", f"--jobs={','.join(steps)}")
        return len(self._run("sstat", *words).output.split())
