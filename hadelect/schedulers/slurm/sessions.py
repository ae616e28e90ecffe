"""Lists the `srun`, `salloc` and `sbatch --wait` sessions that the slurmctld of this machine has.

Such a program reads slurm.conf only when it begins, so it does not follow slurmctld to a new
address. `srun` and `salloc` then leave their allocation behind, and `sbatch --wait` hangs.
"""

import os
import re
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from hadelect.schedulers.machine import ToolResult, account_of, find_tool, listening_ports, run_tool
from hadelect.schedulers.recipe import SetupError
from hadelect.schedulers.slurm.conf import SlurmConf
from hadelect.schedulers.slurm.controllers import Controller

ANSWER_SECONDS = 20
# What a command needs of slurm.conf to talk to slurmctld.
FOR_COMMANDS = re.compile(
    r"clustername|slurmctldport|slurmuser|slurmduser|plugindir|communicationparameters"
    r"|auth(type|info)|credtype|hashplugin|tls(type|parameters)|selecttype"
)
COLUMNS = "BatchFlag:|,JobID:|,UserName:|,AllocNodes:|"
# Finds --wait or -W in a command line of sbatch. We cannot tell an option's value from the script's
# name, so the whole line is searched. A -W among the script's own arguments matches too.
WAITS = re.compile(r"\s(--wait|-[HOQsv]*W[HOQsv]*)(\s|$)")

type Tool = Callable[..., ToolResult]


def sessions_at(
    here: Controller, conf: SlurmConf, program: str, environ: Mapping[str, str], user: str
) -> list[str]:
    """Describe each session, or return [] if no slurmctld listens here. Raises SetupError."""
    if conf.port not in listening_ports():
        return []
    # The administrator's shell may have variables that select jobs, or another cluster.
    plain = {
        name: value
        for name, value in environ.items()
        if not name.startswith(("SQUEUE_", "SACCT_", "SLURM_CLUSTERS"))
    }

    def ask(path: Path, tool: str, *words: str) -> ToolResult:
        argv = (find_tool(tool, program) or tool, "--local", "--noheader", *words)
        return run_tool(argv, ANSWER_SECONDS, {**plain, "SLURM_CONF": str(path)}, user=user)

    # `squeue` gets a temporary slurm.conf that names this machine. The real slurm.conf may already
    # name the address at which slurmctld will be after `activate` or `deactivate`.
    with tempfile.NamedTemporaryFile("w", suffix=".conf", errors="surrogateescape") as file:
        kept = (
            f'{name}="{text}"' for name, text in conf.values.items() if FOR_COMMANDS.fullmatch(name)
        )
        print(here, *kept, sep="\n", file=file, flush=True)
        if user and os.geteuid() == 0 and (account := account_of(user)):
            os.fchown(file.fileno(), account.pw_uid, -1)
        ran = ask(Path(file.name), "squeue", "--all", f"--Format={COLUMNS}")
    if ran.code != 0:
        raise SetupError(ran.complaint or "squeue has failed")
    return [*_allocations(ran.output), *_waiting_sbatch(conf, ask)]


def _allocations(listed: str) -> Iterator[str]:
    for job, user, host in re.findall(r"^0\|(\d+)\|(.*?)\|(.*?)\|", listed, re.MULTILINE):
        yield f"job {job} (srun or salloc of {user} on {host})"


def _waiting_sbatch(conf: SlurmConf, ask: Tool) -> Iterator[str]:
    """Only slurmdbd knows how a job was submitted. Nothing is found if it does not answer."""
    if not conf.has_word("accountingstoragetype", "slurmdbd"):
        return
    selected = ("--allusers", "--allocations", "--state=PENDING,RUNNING,SUSPENDED")
    ran = ask(conf.path, "sacct", *selected, "--parsable2", "--format=JobID,User,SubmitLine")
    jobs = re.findall(r"^(\d+)[^|\n]*\|(.*?)\|\S*sbatch( .*)", ran.output, re.MULTILINE)
    waiting = {job: user for job, user, words in jobs if WAITS.search(words)}
    yield from (f"job {job} (sbatch --wait of {user})" for job, user in waiting.items())
