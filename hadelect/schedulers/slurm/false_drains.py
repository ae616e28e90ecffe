"""Undoes the drains that a loss of slurmctld's last changes has caused.

A job that started just before the loss is still PENDING in the state. If slurmctld starts it on the
same node again, Slurm drains that node, although nothing is wrong with it.

UNDRAIN makes the node register, and slurmctld then ends each batch job whose script does not run
there yet, as during a slow Prolog. It also requeues each job that finished in the lost seconds. So
we undrain a node, or advise that, only when the script of each of its batch jobs is seen to run. No
new job can start in between, because the node is drained.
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
# The line leaves a node alone that has been drained anew.
UNDRAIN = (
    "SLURM_TIME_FORMAT=%s sinfo -ahN -n {nodes} -o '%N %H %E'"
    " | awk '$2 <= {at} && /Duplicate job ?id$/ {{print $1}}' | sort -u"
    " | xargs -r -I@ scontrol update NodeName=@ State=UNDRAIN"
    "  # Slurm has drained them, probably because it has started a job twice."
)
NOT_YET = (
    "# Do not undrain {nodes} yet, because Slurm would requeue jobs that have ended there, or are"
    " in their Prolog. When no such job is left, hadelect undrains a node or prints the command."
)


class FalseDrains:
    def __init__(self, run: Callable[..., ToolResult], lost_at: float) -> None:
        self._run = run
        self._lost_at = lost_at

    def undo(self) -> str:
        """Undrain the nodes where that is safe. Return why that has failed, or ""."""
        try:
            drained = self._drained()
            # A later drain may have another cause, so it is only reported.
            near = [node for node, at in drained.items() if at - self._lost_at < NEAR_LOSS_SECONDS]
            free = (node for node, is_safe in self._examined(near) if is_safe)
            safe = set(itertools.islice(free, NODES_AT_ONCE))
            # List the drains again, because a health check may have replaced a node's reason.
            if nodes := safe and sorted(safe.intersection(self._drained())):
                self._output("scontrol", "update", f"NodeName={','.join(nodes)}", "State=UNDRAIN")
        except OSError as error:
            return f"Slurm may have drained nodes because of the loss ({error}); see `sinfo -R`"
        return ""

    def steps(self) -> Iterator[str]:
        """Yield lines for a shell about the drains that `undo` leaves."""
        try:
            drained = self._drained()
            safety = dict(self._examined(list(drained)[:NODES_AT_ONCE]))
        except OSError:  # `undo` reports that.
            return
        late = [node for node in safety if drained[node] - self._lost_at >= NEAR_LOSS_SECONDS]
        if safe := [node for node in late if safety[node]]:
            yield UNDRAIN.format(nodes=",".join(safe), at=max(drained[node] for node in safe))
        if unsafe := [node for node, is_safe in safety.items() if not is_safe]:
            yield NOT_YET.format(nodes=",".join(unsafe))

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

    def _examined(self, nodes: list[str]) -> Iterator[tuple[str, bool]]:
        """Yield each node, and whether the script of each of its batch jobs runs."""
        if not nodes:
            return
        listed = self._output(*RUNNING_JOBS, "--Format=JobID:30,BatchFlag:5,BatchHost:300")
        scripts = defaultdict[str, list[str]](list)
        for job, *about in map(str.split, listed.splitlines()):
            if len(about) == 2 and about[0] != "0":
                scripts[about[1]].append(f"{job}.batch")
        for node in nodes:
            steps = scripts[node]
            yield node, not steps or self._count_running(steps) == len(steps)

    def _count_running(self, steps: list[str]) -> int:
        """Ask the node itself, because slurmctld calls a job RUNNING during its Prolog, too."""
        words = ("--noheader", "--parsable2", "--format=JobID", f"--jobs={','.join(steps)}")
        return len(self._run("sstat", *words).output.split())
