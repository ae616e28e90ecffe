"""The commands `handover`, `drain`, `undrain`, `retry`, `restart` and `reload`, and what all
commands that change the pool share.

Each command is sent to the member on this machine. That member passes the command on to the leader,
or to the member that the command is for.
"""

import asyncio
import contextlib
import functools
import inspect
import os
import pwd
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any, NoReturn

import click

from hadelect.cli.client import (
    Say,
    ask,
    boottime,
    entry_of,
    merge_answers,
    send_here,
    warn_if_unfit,
    warn_of_hold,
)
from hadelect.cli.options import Command, ConfigSource, config_options, format_option, reason_option
from hadelect.cli.output import Exit, Failure, print_json, print_line, warn
from hadelect.cli.targets import loaded, pool_to_change
from hadelect.config.errors import from_to
from hadelect.config.load import load_for_reload
from hadelect.config.model import PoolView
from hadelect.config.schema import VARIABLES, UsedBy
from hadelect.core.texts.pool_name import HADELECT, REPLICATION_UNIT
from hadelect.faults.rows import RUNNING, leaders
from hadelect.pb.control_pb2 import (
    CommandReply,
    DrainRequest,
    HandoverRequest,
    MemberStatus,
    ReloadReply,
    ReloadRequest,
    RestartRequest,
    RetryRequest,
)
from hadelect.pb.replication_pb2 import OrderReply

RETRY_SECONDS = 0.1
# A start counts as successful once the scheduler has kept running for this long.
STAYS_SECONDS = 2.0
# Added to the time limit of a command, because the member may answer just when that limit ends.
GRACE_SECONDS = 2.0
# The default time limit of a command. It is long, because the scheduler may have to stop first.
ORDER_SECONDS = 60.0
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


def may_still_be_done() -> str:
    """Return the message for Ctrl-C after a command was sent."""
    return f"the pool may still carry it out; see `{HADELECT} status`"


def order(command: Callable[..., Coroutine[Any, Any, CommandReply | OrderReply]]) -> Command:
    return with_exit_codes(local_order(command))


def local_order(command: Callable[..., Coroutine[Any, Any, CommandReply | OrderReply]]) -> Command:
    """Turn a coroutine that returns a daemon's reply into a command that prints the reply."""

    @format_option
    @config_options
    @functools.wraps(command)
    def run(*, form: str, **given: object) -> NoReturn:
        sys.exit(print_reply(asyncio.run(command(**given)), form))

    return run


def with_exit_codes(command: Command) -> Command:
    """Append a paragraph about the exit codes to the command's help text."""
    command.__doc__ = f"{inspect.getdoc(command)}\n\n{ORDER_EXIT_CODES}"
    return command


async def send(pool: PoolView, request: Any, seconds: float = ORDER_SECONDS) -> CommandReply:
    """Send a request in the operator's name to the member on this machine.

    Raises Failure if the call fails or is interrupted.
    """
    request.operator = operator()
    is_dry = getattr(request, "dry_run", False)
    with if_interrupted("nothing was done" if is_dry else may_still_be_done()):
        reply: CommandReply = await send_here(pool, request, seconds + GRACE_SECONDS)
    return reply


@contextlib.contextmanager
def if_interrupted(text: str) -> Iterator[None]:
    """Turn Ctrl-C within this block into a Failure with Exit.INTERRUPTED.

    `text` tells the user what may happen all the same, such as "the pool may still carry it out".
    If such blocks are nested, the text of the outer block is shown.
    """
    try:
        yield
    except (asyncio.CancelledError, Failure) as error:
        if isinstance(error, Failure) and error.exit_code != Exit.INTERRUPTED:
            raise
        raise Failure(f"interrupted: {text}", Exit.INTERRUPTED) from None


def operator() -> str:
    if name := os.environ.get("SUDO_USER"):
        return name
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return f"uid {os.getuid()}"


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
#
# The command succeeds only when the scheduler keeps running on the new leader. It is not enough
# that a member has agreed to lead.


def wait_option(seconds: float) -> Callable[[Command], Command]:
    return click.option(
        "--wait",
        type=click.FloatRange(min=0, min_open=True),
        metavar="SECONDS",
        default=seconds,
        show_default=True,
        help="Wait up to this many seconds until the scheduler runs.",
    )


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
    " scheduler may then move back by itself.",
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

    The command is refused if MEMBER cannot take the service address or the state. With
    HAD_SCHEDULER, it has more reasons to refuse, such as a slurm.conf that differs. These refusals
    never block a failover, or the move that follows when you stop the leader's HAD.
    """
    if force and not reason.strip():
        raise click.UsageError(
            "--force needs --reason, because the history records who has forced the move, and why"
        )
    if member and to:
        raise click.UsageError("name the member either as an argument or with --to, not both")
    pool = pool_to_change(source)
    to = await entry_of(pool, to or member)
    request = HandoverRequest(to=to, dry_run=dry_run, wait_seconds=wait, reason=reason, force=force)
    request.even_if_not_ready = even_if_not_ready
    return await move(pool, request, warn)


async def move(pool: PoolView, request: HandoverRequest, warn: Say) -> CommandReply:
    """Order a handover, and wait until the scheduler runs on the new leader.

    Raises Failure if a call fails.
    """
    until = boottime() + request.wait_seconds
    before = await only_leader(pool)
    reply = await send(pool, request, request.wait_seconds)
    if reply.warning:
        warn(f"warning: {reply.warning}")
    if request.dry_run or not reply.ok:
        return reply
    with if_interrupted(f"the scheduler moves anyway; see `{HADELECT} status`"):
        return await _wait_until_moved(pool, reply, before or MemberStatus(), until)


async def move_then(
    pool: PoolView,
    request: HandoverRequest,
    act: Callable[[], Awaitable[CommandReply]],
    what: str,
    warn: Say,
) -> CommandReply:
    """Order a handover. If it succeeds, call `act` and return its reply.

    `what` names the action of `act` in messages, for example "remove cm1". Raises Failure if a call
    fails.
    """
    with if_interrupted(f"the scheduler may move to {request.to}, but this command did not {what}"):
        reply = await move(pool, request, warn)
    if not reply.ok:
        reply.text += f"; this command did not {what}"
    elif request.dry_run:
        reply.text += f", then {what}"
    elif not (reply := await act()).ok:
        # The handover is done, so set `late`, which keeps `print_reply` from saying "refused".
        reply.text, reply.late = f"the scheduler has moved to {request.to}, but {reply.text}", True
    return reply


async def _wait_until_moved(
    pool: PoolView, reply: CommandReply, before: MemberStatus, until: float
) -> CommandReply:
    """Wait until the scheduler runs on the new leader, and return the reply to show to the user.

    `reply` is the pool's answer to the handover, `before` is the old leader's status, and `until`
    is a time of `boottime()`.
    """
    while True:
        now = await only_leader(pool)
        # If the old leader still leads, that counts as a move only if `reply` names that member.
        moved = now is not None and (now.member != before.member or now.member == reply.leader)
        if now and not moved and reply.leader and now.term > before.term:
            return _ended_again(reply.leader, now)
        if now and moved and now.controllee.state == RUNNING:
            text = reply.text or f"{now.member} leads in term {now.term}"
            return await stays_up(pool, now, CommandReply(ok=True, text=text, leader=now.member))
        if boottime() + RETRY_SECONDS > until:
            return _too_late(now if moved else None)
        await asyncio.sleep(RETRY_SECONDS)


async def stays_up(pool: PoolView, started: MemberStatus, reply: CommandReply) -> CommandReply:
    """Return `reply` if the scheduler that has just started still runs after STAYS_SECONDS."""
    until, now = boottime() + STAYS_SECONDS, started
    while _same_run(now, started) and boottime() < until:
        await asyncio.sleep(RETRY_SECONDS)
        now = await only_leader(pool) or now
    # Only the last status must show RUNNING, because the member that we ask may learn of the start
    # late.
    runs = _same_run(now, started) and now.controllee.state == RUNNING
    return reply if runs else _ended_again(started.member, now)


def _ended_again(member: str, now: MemberStatus) -> CommandReply:
    """Return the reply for a scheduler that has exited on `member`. `now` is the present leader."""
    name = now.controllee.name or "its scheduler"
    text = (
        f"{name} could not start on {member}, or it ended again at once:"
        f" `{HADELECT} history --member {member}` says why"
    )
    return CommandReply(ok=False, text=text, leader=now.member, late=True)


def _same_run(now: MemberStatus, started: MemberStatus) -> bool:
    """Return whether two statuses of a leader show the same run of the scheduler.

    The pid cannot decide this, because it changes when a scheduler forks to become a daemon.
    """
    return now.controllee.restarts == started.controllee.restarts and now.member == started.member


def _too_late(now: MemberStatus | None) -> CommandReply:
    """Return the reply for a handover that is late. `now` is the new leader, if there is one."""
    if now is None:
        text = (
            "the handover was accepted, but no head node has taken over yet;"
            f" see `{HADELECT} status`"
        )
        return CommandReply(ok=False, text=text, late=True)
    name, state = now.controllee.name or "its scheduler", now.controllee.state or "unknown"
    text = f"{now.member} leads, but {name} is not running there yet ({state}); see its log"
    return CommandReply(ok=False, text=text, leader=now.member, late=True)


async def only_leader(pool: PoolView) -> MemberStatus | None:
    found = leaders(merge_answers(await ask(pool)))
    return found[0] if len(found) == 1 else None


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

    If MEMBER is the leader, it hands over first. A drained head node still votes, and stays drained
    after a restart.
    """
    pool = pool_to_change(source)
    member = await entry_of(pool, member)
    return await send(pool, DrainRequest(member=member, reason=reason, force=force))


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
    run `hadelect reload` first.

    The command is refused if hadelect finds that the scheduler would not serve again, for example
    because its disk is full. hadelect does not find every mistake in the scheduler's configuration.
    """
    pool = pool_to_change(source)
    member = await entry_of(pool, member)
    request = RestartRequest(member=member, reason=reason, wait_seconds=wait, force=force)
    reply = await send(pool, request, wait)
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
    if pool.replication and reply.ok and not reply.taken_by_had:
        _correct_earlier_release(reply)
    if form == "json":
        print_json(_reload_dict(reply))
    else:
        _print_reload(reply)
    sys.exit(Exit.OK if reply.ok else Exit.REFUSED)


async def _reload(pool: PoolView) -> ReloadReply:
    reply: ReloadReply = await send_here(pool, ReloadRequest(operator=operator()), RELOAD_SECONDS)
    await asyncio.gather(warn_of_hold(pool, warn), warn_if_unfit(pool, warn))
    return reply


def _correct_earlier_release(reply: ReloadReply) -> None:
    """Correct the reply of a HAD before 0.6.0, which has not asked the replication daemon."""
    theirs = {row.name for row in VARIABLES if UsedBy.REPLICATION in row.used_by}
    for item in reply.variables:
        if item.name in theirs and item.outcome == "applied":
            item.outcome = "not confirmed"
    reply.warnings.append(
        "HAD runs an earlier release, which does not reload the replication daemon; on a head"
        f" node, run `systemctl reload {REPLICATION_UNIT}`"
    )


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
        click.echo("nothing has changed")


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
