"""Shows what each failover, crash or restore has done to jobs and files: `hadelect lost`."""

import asyncio
import itertools
import json
from collections.abc import Iterator, Sequence

import click

from hadelect.admin.client.calls import ask_all
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.histories import Entry, RemoteHistory, merged_entries
from hadelect.admin.client.targets import pool_to_ask
from hadelect.cli.options import config_options, format_option, since_option
from hadelect.cli.output import print_line, print_wrapped, warn
from hadelect.core.fault_names import FaultName
from hadelect.core.texts.log_events import Kind, logged
from hadelect.pb.control_pb2 import StatusReply
from hadelect.reports.faults.copies import copy_faults
from hadelect.reports.faults.fault import Fault
from hadelect.reports.history.losses import KINDS, Job, Loss, losses_in
from hadelect.reports.history.milestones import event_of
from hadelect.reports.status.merge import merge_answers
from hadelect.system.clock import seconds_of
from hadelect.system.text import counted

HEADINGS = {
    "jobs": "lost, and must be submitted again",
    "undone": "cancelled or held, but the loss has undone that",
    "finished": "finished anyway",
    "ran_twice": "ran twice",
    "may_run_twice": "queued or started again, and may have run before",
    "stuck": "stuck, until the commands below are typed",
}
DAG_NODES = (
    "lost nodes of a DAG: do not submit them again; if the DAG has aborted, repeat its"
    " `condor_submit_dag`, which goes on from the rescue file"
)


@click.command()
@since_option
@format_option
@config_options
def lost(source: ConfigSource, since: str, form: str) -> None:
    """Show what was lost in a failover, in a crash of the scheduler, or in a restore.

    The command shows ranges of void job ids. A job whose id is in such a range has left the queue,
    even if the command does not list that job. The command says from which time users must repeat
    their cancellations, holds and edits. With Slurm's accounting, it also shows which jobs were
    cancelled in vain, finished anyway, ran twice or are stuck. If something needs a repair, it
    prints the commands for that. Type them from top to bottom.
    hadelect records lost jobs only if HAD_SCHEDULER is set.

    For any program with a replicated state, the command names each saved copy with writes that the
    state lacks, and the directory of its files. A copy with an alarm is shown even if it is older
    than `--since`.

    Only operators see the user, the directory, the DAG and the script of a lost job, here and in
    `hadelect history`. An operator is anybody who may use a member's Unix socket, or read a
    member's TLS key.

    The exit code is 0, or 3 if no history could be read.
    """
    pool = pool_to_ask(source, warn)
    sources = [RemoteHistory(pool, entry.name) for entry in pool.members]

    async def read() -> list[Entry]:
        entries = merged_entries(sources, since, warn, follow=False)
        return [entry async for entry in entries if event_of(entry)[0] in KINDS]

    losses = [loss for loss in losses_in(asyncio.run(read())) if loss["time"] >= since]
    copies = saved_copies(merge_answers(asyncio.run(ask_all(pool))), since)
    unread = [one.name for one in sources if not one.was_read]
    if form == "json":
        listed = list(map(_as_json, copies))
        click.echo(json.dumps({"losses": losses, "saved_copies": listed, "unread": unread}))
        return
    for loss in losses:
        for line in lines_of(loss):
            print_wrapped(line)
        print_wrapped(f"  {what_to_repeat(loss)}")
    for line in commands_of(losses):
        print_line(line)  # A command must stay on one line.
    if losses and losses[-1]["advice"]:
        print_wrapped(losses[-1]["advice"])
    for copy in copies:
        print_line(str(copy))  # Its path and its commands must stay on one line.
    if not losses and not copies:
        print_wrapped(
            "no loss is recorded; hadelect records lost jobs of Slurm, HTCondor and TORQUE, and"
            " lost writes to a replicated state"
        )
    if unread:
        print_wrapped(f"this report lacks what only {' and '.join(unread)} has recorded")


def saved_copies(view: StatusReply, since: str) -> list[Fault]:
    """Return the alarms of saved copies, and the notes about writes that were left behind."""
    earliest = int(seconds_of(since) or 0)
    return [
        fault
        for fault in copy_faults(view)
        if fault.name == FaultName.SAVED_COPY_ALARM
        or (
            fault.name == FaultName.WRITES_LEFT_BEHIND
            and (seconds_of(fault.fact("at")) or earliest) >= earliest
        )
    ]


def _as_json(copy: Fault) -> dict[str, object]:
    name = copy.fact("subject")
    return {"member": copy.member, "name": name, "has_alarm": copy.degrades, "text": copy.text}


def lines_of(loss: Loss) -> Iterator[str]:
    void = f"job ids {loss['first_void_id']} to {loss['last_void_id']} are void"
    if loss["first_void_id"] is None:
        is_recorded = loss["is_recorded"]
        void = str(logged(Kind.LOSS_UNKNOWN)) if is_recorded else "the void job ids are unknown"
    known = counted(len(loss["jobs"]), "lost job")
    yield f"{loss['time']}  {loss['member']}  {void}; {known} known"
    rows = [
        (job["user"] or "unknown", _heading(key, job), job) for key in HEADINGS for job in loss[key]
    ]
    order = [*HEADINGS.values(), DAG_NODES]
    rows.sort(key=lambda row: (row[0], order.index(row[1]), row[2]["id"] or 0))
    for (user, heading), group in itertools.groupby(rows, key=lambda row: row[:2]):
        yield f"  user {user}: {heading}"
        yield from (f"    {_line_of(job)}" for _, _, job in group)
    if loss["incomplete"]:
        yield f"  The list may be incomplete: {loss['incomplete']}."


def what_to_repeat(loss: Loss) -> str:
    step = "Tell all users to repeat the cancellations, holds and edits that they made"
    if loss["repeat_since"]:
        return f"{step} from {loss['repeat_since']} to {loss['time']}."
    return f"{step} at any time before {loss['time']}, if the queue does not show them."


def commands_of(losses: Sequence[Loss]) -> Iterator[str]:
    if commands := dict.fromkeys(line for loss in losses for line in loss["commands"]):
        yield "Type these lines in this order, as root on the leader. Then run this command again."
        yield from (f"    {command}" for command in commands)
        yield "A line that you have typed may still be printed for about two minutes."


def _heading(key: str, job: Job) -> str:
    return DAG_NODES if job["dag"] else HEADINGS[key]


def _line_of(job: Job) -> str:
    script = job["script"] and f"{job['script']} on {job['member']}"
    details = {
        "state": job["state"],
        "DAG": job["dag"],
        "directory": job["directory"],
        "script": script,
    }
    return "  ".join(
        [f"job {job['name']}", *(f"{key} {text}" for key, text in details.items() if text)]
    )
