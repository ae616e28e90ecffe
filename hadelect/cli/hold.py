"""The commands `pause`, `resume`, `disable` and `enable`, which stop and allow failovers.

A pause is for work on the scheduler, its configuration or the network. hadelect then does not
start, stop or move the scheduler. `disable` is like HTCondor's DisableHAD: one head node runs the
scheduler, even after a reboot. In the code, a "hold" is either a pause or a `disable`. The "holder"
is the head node that has the scheduler during the hold.
"""

import click

from hadelect.admin.client.calls import entry_of, status_here
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.handover import move_then
from hadelect.admin.client.orders import send
from hadelect.admin.client.targets import pool_to_change
from hadelect.cli.admin import dry_run_option, order
from hadelect.cli.options import UNITS, parse_length, reason_option
from hadelect.cli.output import warn
from hadelect.config.model import PoolView
from hadelect.pb.control_pb2 import CommandReply, HandoverRequest, HoldRequest


class Length(click.ParamType[int]):
    """An argument such as `2h` or `1h30m`, which becomes a number of seconds."""

    name = "LENGTH"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> int:
        seconds = parse_length(value.strip().lower()) or 0
        if not 1 <= seconds <= UNITS["w"] * 52:
            self.fail(f"{value!r} is not a duration; write 90s, 30m, 1h30m or 1d", param, ctx)
        return round(seconds)


absent_option = click.option(
    "--lost",
    multiple=True,
    metavar="MEMBER",
    help="Begin without this member, which is switched off. You can repeat this option.",
)
lost_option = click.option(
    "--lost",
    metavar="MEMBER",
    default="",
    help="Go on without this head node, which had the scheduler and is switched off. It must have"
    " been silent for 15 s, and a majority of the members must answer.",
)


@click.command()
@click.option(
    "--for",
    "seconds",
    type=Length(),
    help="End the pause automatically after this time, such as 2h or 30m.",
)
@absent_option
@dry_run_option
@reason_option(required=True)
@order
async def pause(
    source: ConfigSource, seconds: int | None, lost: tuple[str, ...], dry_run: bool, reason: str
) -> CommandReply:
    """Leave the scheduler alone until you run `hadelect resume`.

    Use a pause for maintenance of the scheduler or the network. hadelect then does not restart,
    probe or move the scheduler. The leader stays the same, even if its HAD restarts. The pause
    begins only when all members have stored it, except those that you name with --lost.

    If the leader's machine fails, no other head node takes over until you run `hadelect resume
    --lost MEMBER`. With --for, the other members also end the pause by themselves, after 1.2 times
    its length.
    """
    pool = pool_to_change(source)
    request = await _begin_request(pool, lost, reason, dry_run=dry_run)
    request.untouched, request.seconds = True, seconds or 0
    return await _hold(pool, request)


@click.command()
@click.option(
    "--on",
    metavar="MEMBER",
    default="",
    help="Run the scheduler on this head node.  [default: the leader]",
)
@absent_option
@dry_run_option
@reason_option(required=True)
@order
async def disable(
    source: ConfigSource, on: str, lost: tuple[str, ...], dry_run: bool, reason: str
) -> CommandReply:
    """Run the scheduler on one head node, without failovers, until you run `hadelect enable`.

    That head node always restarts the scheduler, even after a reboot. No other head node starts the
    scheduler. This begins only when all members have stored it, except those that you name with
    --lost.

    With --on, the command also works without a leader, for example while the file server of the
    lock is down, or half of the members are down. First make sure that the members which you name
    with --lost are switched off.
    """
    pool = pool_to_change(source)
    request = await _begin_request(pool, lost, reason, dry_run=dry_run)
    request.holder = await entry_of(pool, on)
    status = await status_here(pool)
    if request.holder and status.leader not in ("", request.holder):
        return await _disable_elsewhere(pool, request)
    return await _hold(pool, request)


async def _disable_elsewhere(pool: PoolView, request: HoldRequest) -> CommandReply:
    """Hand over to `request.holder`, which is not the leader yet, and then switch failover off.

    A dry run comes first, so that the scheduler does not move if `disable` would be refused.
    """
    to, trial = request.holder, HoldRequest()
    trial.CopyFrom(request)
    trial.dry_run = True
    possible = await _hold(pool, trial)
    if not possible.ok:
        return possible
    handover = HandoverRequest(to=to, reason=request.reason, dry_run=request.dry_run)
    return await move_then(
        pool, handover, lambda: _hold(pool, request), "disable high availability", warn
    )


@click.command()
@lost_option
@dry_run_option
@reason_option()
@order
async def resume(source: ConfigSource, lost: str, dry_run: bool, reason: str) -> CommandReply:
    """End a pause. A stopped scheduler starts again, and failovers are possible again.

    If the leader has failed during the pause, first make sure that its machine is switched off.
    Otherwise two schedulers will run. Then run `hadelect resume --lost MEMBER` on another member. A
    pause with --for also ends by itself, after 1.2 times its length.
    """
    return await _end(pool_to_change(source), lost, reason, dry_run=dry_run)


@click.command()
@lost_option
@dry_run_option
@reason_option()
@order
async def enable(source: ConfigSource, lost: str, dry_run: bool, reason: str) -> CommandReply:
    """Allow failovers again after `hadelect disable`. The scheduler stays where it runs.

    If the head node with the scheduler has failed, first make sure that it is switched off.
    Otherwise two schedulers will run. Then run `hadelect enable --lost MEMBER` on another member.
    """
    return await _end(pool_to_change(source), lost, reason, dry_run=dry_run)


async def _begin_request(
    pool: PoolView, lost: tuple[str, ...], reason: str, *, dry_run: bool
) -> HoldRequest:
    absent = [await entry_of(pool, name) for name in lost]
    return HoldRequest(begin=True, absent=absent, reason=reason, dry_run=dry_run)


async def _end(pool: PoolView, lost: str, reason: str, *, dry_run: bool) -> CommandReply:
    request = HoldRequest(lost=await entry_of(pool, lost), reason=reason, dry_run=dry_run)
    return await _hold(pool, request)


async def _hold(pool: PoolView, request: HoldRequest) -> CommandReply:
    reply = await send(pool, request)
    reply.paused = ""  # The text of the reply already says that the pool is paused.
    return reply
