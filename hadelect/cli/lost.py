"""`hadelect lost` shows the job ids that a start of the scheduler has skipped, and the lost jobs
that had them.

These ids are called void. They are skipped after a failover, a crash or a restore, so that no new
job gets the id of a lost one.
"""

import asyncio
import json
from collections.abc import Iterable, Iterator
from typing import Any

import click

from hadelect.cli.history import Entry, RemoteHistory, merged_entries
from hadelect.cli.options import TIME_HELP, ConfigSource, Time, config_options, format_option
from hadelect.cli.output import counted, print_wrapped
from hadelect.cli.targets import pool_to_ask
from hadelect.core.texts.log_events import Kind, logged
from hadelect.runtime.telemetry.milestones import event_of

Loss = dict[str, Any]
LOSSES = (Kind.IDS_VOID, Kind.LOSS_UNKNOWN)
KINDS = (*LOSSES, Kind.JOB_LOST)


@click.command()
@click.option(
    "--since",
    type=Time(),
    default="",
    help=f"Show only what happened from this time on. Write {TIME_HELP}.",
)
@format_option
@config_options
def lost(source: ConfigSource, since: str, form: str) -> None:
    """Show which jobs were lost in a failover, in a crash of the scheduler, or in a restore.

    The command shows ranges of void job ids. A job whose id is in such a range was lost, even if
    the command does not list that job. hadelect records losses only if HAD_SCHEDULER is set.

    The exit code is 0, or 3 if no history could be read.
    """
    pool = pool_to_ask(source)

    async def read() -> list[Entry]:
        sources = [RemoteHistory(pool, entry.name) for entry in pool.members]
        entries = merged_entries(sources, since, follow=False)
        return [entry async for entry in entries if event_of(entry)[0] in KINDS]

    losses = losses_in(asyncio.run(read()))
    if form == "json":
        click.echo(json.dumps({"losses": losses}))
        return
    for line in [line for loss in losses for line in lines_of(loss)] or ["no loss is recorded"]:
        print_wrapped(line)


def losses_in(entries: Iterable[Entry]) -> list[Loss]:
    """Return one record for each start of the scheduler that came after a loss.

    A record has the range of the skipped ids and the jobs that are known to be lost, with the keys
    of the JSON output. Both ends of the range are None if no ids could be skipped.
    """
    losses: list[Loss] = []
    for entry in entries:
        kind, fields = event_of(entry)
        if kind in LOSSES:
            for earlier in losses:
                _bring_back(earlier, fields.get("first"))
            ids = {"first_void_id": fields.get("first"), "last_void_id": fields.get("last")}
            losses.append({"time": entry["time"], "member": entry["member"], **ids, "jobs": []})
        elif kind is Kind.JOB_LOST:
            known = {key: fields.get(key) or None for key in ("user", "directory", "script")}
            _add_job(losses, entry["member"], {"id": fields.get("job"), **known})
    return losses


def _add_job(losses: list[Loss], member: str, job: dict[str, Any]) -> None:
    """Add `job`, which `member` has reported as lost, to the matching record in `losses`, unless it
    is listed there already.

    Each record describes one start of the scheduler that has skipped a range of job ids. The match
    is the last record whose range includes the job's id, or else the last record from `member`.
    Without a match, nothing is added.
    """
    own = [loss for loss in losses if loss["member"] == member]
    void = [loss for loss in losses if _is_void(job["id"], loss)]
    for loss in (void or own)[-1:]:
        # The old leader may report a job late, and again after each start of its daemon.
        if job["id"] not in (known["id"] for known in loss["jobs"]):
            loss["jobs"].append({**job, "member": member})


def _is_void(job: object, loss: Loss) -> bool:
    first, last = loss["first_void_id"], loss["last_void_id"]
    return (
        isinstance(job, int)
        and isinstance(first, int)
        and isinstance(last, int)
        and first <= job <= last
    )


def _bring_back(loss: Loss, first_void: object) -> None:
    """Update `loss`, a range of skipped job ids with the jobs that were lost, after a restore has
    brought some of these jobs back.

    `first_void` is the lowest job id that is still lost after the restore. All lower ids and their
    jobs are removed from `loss`. Do nothing unless `first_void` is an integer inside the range.
    """
    first, last = loss["first_void_id"], loss["last_void_id"]
    is_known = isinstance(first, int) and isinstance(last, int)
    if is_known and isinstance(first_void, int) and first < first_void <= last:
        loss["first_void_id"] = first_void
        loss["jobs"] = [job for job in loss["jobs"] if job["id"] not in range(first, first_void)]


def lines_of(loss: Loss) -> Iterator[str]:
    void = f"job ids {loss['first_void_id']} to {loss['last_void_id']} are void"
    if loss["first_void_id"] is None:
        void = str(logged(Kind.LOSS_UNKNOWN))
    known = counted(len(loss["jobs"]), "lost job")
    yield f"{loss['time']}  {loss['member']}  {void}; {known} known"
    for job in loss["jobs"]:
        script = f"{job['script']} on {job['member']}" if job["script"] else "unknown"
        user, directory = (job[key] or "unknown" for key in ("user", "directory"))
        yield f"  job {job['id']}  user {user}  directory {directory}  script {script}"
