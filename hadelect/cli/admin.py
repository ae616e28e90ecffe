"""The commands `handover`, `drain`, `undrain`, `retry`, `restart` and `reload`, and what all
commands that change the pool share.

Each command is sent to the member on this machine. That member passes the command on to the leader,
or to the member that the command is for.
"""

import asyncio
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from typing import Any, NoReturn

import click
from click.core import ParameterSource

from hadelect.admin.client.calls import entry_of, send_here, warn_if_unfit, warn_of_hold
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit
from hadelect.admin.client.handover import move, only_leader, stays_up
from hadelect.admin.client.orders import if_interrupted, operator, send, with_reminders
from hadelect.admin.client.targets import loaded, pool_to_change
from hadelect.cli.options import Command, config_options, format_option, reason_option
from hadelect.cli.output import print_json, print_line, warn
from hadelect.config.errors import from_to
from hadelect.config.load import load_for_reload
from hadelect.config.model import PoolView
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb.control_pb2 import (
    CommandReply,
    DrainRequest,
    HandoverRequest,
    ReloadReply,
    ReloadRequest,
    RestartRequest,
    RetryRequest,
)
from hadelect.pb.replication_pb2 import OrderReply

# Longer than a member may need to read its files, and then to agree on a new lease.
RELOAD_SECONDS = 30.0

ORDER_EXIT_CODES = (
    "The exit code is 0 if the command is done, 1 if it was refused or has not finished in time,"
    " and 3 if no daemon answers on this machine."
)

dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Only check whether this is possible. Change nothing."
)


# --- What these commands share with `hadelect member` and `hadelect state` ---


def order(command: Callable[..., Coroutine[Any, Any, CommandReply | OrderReply]]) -> Command:
    return with_exit_codes(local_order(command))


def local_order(command: Callable[..., Coroutine[Any, Any, CommandReply | OrderReply]]) -> Command:
    """Turn a coroutine that returns a daemon's reply into a command that prints the reply."""

    @format_option
    @config_options
    @functools.wraps(command)
    def run(*, form: str, **given: object) -> NoReturn:
        sys.exit(print_reply(asyncio.run(with_reminders(command(**given), warn)), form))

    return run


def with_exit_codes(command: Command) -> Command:
    """Append a paragraph about the exit codes to the command's help text."""
    command.__doc__ = f"{inspect.getdoc(command)}\n\n{ORDER_EXIT_CODES}"
    return command


def print_reply(reply: CommandReply | OrderReply, form: str, **more: object) -> Exit:
    """Print a member's reply, and return the exit code. `more` adds keys to the JSON output."""
    late = False
    if isinstance(reply, CommandReply):
        late, more = reply.late, {"leader": reply.leader or None, "late": reply.late, **more}
        if reply.paused:
            warn(reply.paused)
    if form == "json":
        print_json({"ok": reply.ok, "text": reply.text, **more})
    elif reply.ok:
        print_line(reply.text or "done")
    else:
        refused = "" if late else "refused: "
        warn(f"{refused}{reply.text or 'no reason given'}")
    return Exit.OK if reply.ok else Exit.REFUSED


# --- hadelect handover ---


def wait_option(seconds: float) -> Callable[[Command], Command]:
    return click.option(
        "--wait",
        type=click.FloatRange(min=0, min_open=True),
        metavar="SECONDS",
        default=seconds,
        show_default=True,
        help="Wait up to this many seconds until the scheduler runs.",
    )


def is_wait_given() -> bool:
    """Return whether the user has typed --wait. Its default must not end a move that progresses."""
    return click.get_current_context().get_parameter_source("wait") is not ParameterSource.DEFAULT


@click.command()
@click.argument("member", default="")
@click.option(
    "--to",
    metavar="MEMBER",
    default="",
    help="Move the scheduler to this head node.  [default: the next one that is fit]",
)
@dry_run_option
@wait_option(30.0)
@reason_option()
@click.option(
    "--force",
    is_flag=True,
    help="Move even if the state is too old or deleted, the last changes would be lost, or the"
    " primary leads. Also move if the old scheduler cannot be killed: you must then make"
    " sure that it is dead. This option needs --reason.",
)
@click.option(
    "--even-if-not-ready",
    is_flag=True,
    help="Move even if the other head node cannot take the service address or the state. The"
    " scheduler may then move back by itself. Also move to an outdated collector of HTCondor, where"
    " no job may start for minutes.",
)
@order
async def handover(  # noqa: PLR0913, PLR0917 - One parameter per option.
    source: ConfigSource,
    member: str,
    to: str,
    dry_run: bool,
    wait: float,
    reason: str,
    force: bool,
    even_if_not_ready: bool,
) -> CommandReply:
    """Move the scheduler to the head node MEMBER, in a planned move.

    The leader stops the scheduler, copies the last changes of the state, and hands over. Then the
    new leader starts the scheduler. The command returns when the scheduler has run there for 2 s.
    Unless you give --wait, its time begins only when the leader has handed over.

    The command is refused if MEMBER cannot take the service address or the state. With
    HAD_SCHEDULER, it has more reasons to refuse, such as a slurm.conf that differs, or an outdated
    collector. These refusals never block a failover, or the move that follows when you stop the
    leader's HAD.
    """
    if force and not reason.strip():
        raise click.UsageError(
            "--force needs --reason, because the history records who has forced the move, and why"
        )
    if member and to:
        raise click.UsageError("name the member either as an argument or with --to, not both")
    pool = pool_to_change(source)
    to = await entry_of(pool, to or member)
    request = HandoverRequest(to=to, dry_run=dry_run, reason=reason, force=force)
    request.wait_seconds = wait if is_wait_given() else 0
    request.even_if_not_ready = even_if_not_ready
    return await move(pool, request, warn, wait)


# --- hadelect drain, undrain, retry, restart ---


@click.command()
@click.argument("member")
@reason_option()
@click.option(
    "--force",
    is_flag=True,
    help="Drain even if no other head node could lead or take the service address, the last"
    " changes of the state would be lost, or a newer release of the scheduler would take over.",
)
@order
async def drain(source: ConfigSource, member: str, reason: str, force: bool) -> CommandReply:
    """Tell the head node MEMBER not to lead until you run `hadelect undrain`.

    If MEMBER is the leader, it hands over first, which is refused if the successor is not able to
    serve users. A drained head node still votes, and stays drained after a restart.
    """
    pool = pool_to_change(source)
    member = await entry_of(pool, member)
    return await send(pool, DrainRequest(member=member, reason=reason, force=force), None)


@click.command()
@click.argument("member")
@reason_option()
@order
async def undrain(source: ConfigSource, member: str, reason: str) -> CommandReply:
    """Let the drained head node MEMBER lead again."""
    pool = pool_to_change(source)
    member = await entry_of(pool, member)
    reply = await send(pool, DrainRequest(member=member, undrain=True, reason=reason))
    await warn_if_unfit(pool, warn, member)
    return reply


@click.command()
@click.argument("member", default="")
@reason_option()
@order
async def retry(source: ConfigSource, member: str, reason: str) -> CommandReply:
    """Make the head node MEMBER fit again, after you have repaired the cause of its failures.

    MEMBER reads its configuration again, forgets the failures of its scheduler, and ends its
    cooldown. If MEMBER is waiting to restart the scheduler, it does so at once. The default is the
    member on this machine.
    """
    pool = pool_to_change(source)
    return await send(pool, RetryRequest(member=await entry_of(pool, member), reason=reason))


@click.command()
@click.argument("member", default="")
@wait_option(60.0)
@reason_option()
@click.option("--force", is_flag=True, help="Restart even if the scheduler may not start again.")
@order
async def restart(
    source: ConfigSource, member: str, wait: float, reason: str, force: bool
) -> CommandReply:
    """Stop the scheduler, and start it again on the leader.

    The hooks run as in a planned move, and the restart is not counted as a failure. If you name
    MEMBER, the command is refused unless MEMBER is the leader. If you have changed hadelect.conf,
    run `hadelect reload` first. Unless you give --wait, the scheduler's stop timeout is added to
    its time.

    The command is refused if hadelect finds that the scheduler would not serve again, for example
    because its disk is full. hadelect does not find every mistake in the scheduler's configuration.
    """
    pool = pool_to_change(source)
    member = await entry_of(pool, member)
    limit = wait if is_wait_given() else None
    request = RestartRequest(member=member, reason=reason, wait_seconds=limit, force=force)
    reply = await send(pool, request, limit)
    with if_interrupted(f"the scheduler was restarted; see `{HADELECT} status`"):
        now = await only_leader(pool) if reply.ok else None
        return await stays_up(pool, now, reply) if now else reply


# --- hadelect reload ---


@click.command()
@format_option
@config_options
def reload(source: ConfigSource, form: str) -> None:
    """Make the member on this machine read its configuration again.

    This reloads HAD and the replication daemon. If the file has a mistake, the member refuses the
    whole file, and goes on with its old configuration. The command says of each change whether it
    is applied or needs a restart. If you have changed the lease since the last reload, the whole
    pool takes the new lease. The scheduler does not move, unless you switch HAD_USE_PRIMARY on.

    The exit code is 0 if the file was accepted. It is 1 if a daemon has refused the file, or if the
    replication daemon runs and does not answer. It is 3 if no member answers on this machine.
    """
    pool = loaded(load_for_reload, source.path, source.settings)
    reply = asyncio.run(_reload(pool))
    if form == "json":
        print_json(_reload_dict(reply))
    else:
        _print_reload(reply)
    sys.exit(Exit.OK if reply.ok else Exit.REFUSED)


async def _reload(pool: PoolView) -> ReloadReply:
    reply: ReloadReply = await send_here(pool, ReloadRequest(operator=operator()), RELOAD_SECONDS)
    await asyncio.gather(warn_of_hold(pool, warn), warn_if_unfit(pool, warn))
    return reply


def _print_reload(reply: ReloadReply) -> None:
    for warning in reply.warnings:
        warn(f"warning: {warning}")
    verdict = "only HAD has reloaded" if reply.taken_by_had else "refused"
    for problem in reply.problems:
        warn(f"{verdict}: {problem}")
    if reply.problems and not reply.taken_by_had:
        click.echo("hadelect: the old configuration stays in use", err=True)
        return
    for item in reply.variables:
        remedy = f": {item.remedy}" if item.remedy else ""
        print_line(f"{item.outcome}: {item.name}: {from_to(item.old, item.new)}{remedy}")
    if reply.ok and not reply.variables:
        click.echo("no setting has changed")


def _reload_dict(reply: ReloadReply) -> dict[str, object]:
    keys = ("name", "old", "new", "outcome", "remedy")
    return {
        "ok": reply.ok,
        "variables": [
            {key: getattr(item, key) or None for key in keys} for item in reply.variables
        ],
        "problems": list(reply.problems),
        "warnings": list(reply.warnings),
    }
