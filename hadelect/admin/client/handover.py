"""Orders a planned move, and waits for its outcome.

A move succeeds only when the scheduler keeps running on the new leader. It is not enough that a
member has agreed to lead.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from hadelect.admin.client.calls import ask
from hadelect.admin.client.failure import Say
from hadelect.admin.client.orders import ORDER_SECONDS, if_interrupted, send
from hadelect.config.model import PoolView
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.pb.control_pb2 import CommandReply, HandoverRequest, MemberStatus
from hadelect.reports.faults.rows import RUNNING, leaders
from hadelect.reports.status.merge import merge_answers
from hadelect.system.clock import boottime
from hadelect.system.waiting import await_until

RETRY_SECONDS = 0.1
# A start counts as successful once the scheduler has kept running for this long.
STAYS_SECONDS = 2.0


async def move(
    pool: PoolView, request: HandoverRequest, warn: Say, start_seconds: float = ORDER_SECONDS
) -> CommandReply:
    """Order a handover, and wait until the scheduler runs on the new leader.

    If the request has no time limit, the old leader may take as long as it makes progress, and the
    start may then take `start_seconds`. Raises Failure if a call fails.
    """
    began = boottime()
    before = await only_leader(pool)
    reply = await send(pool, request, request.wait_seconds or None)
    until = began + request.wait_seconds if request.wait_seconds else boottime() + start_seconds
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

    def has_moved(now: MemberStatus) -> bool:
        # If the old leader still leads, that counts as a move only if `reply` names that member.
        return now.member != before.member or now.member == reply.leader

    def is_decided(now: MemberStatus | None) -> bool:
        if now is None or not has_moved(now):
            return now is not None and bool(reply.leader) and now.term > before.term
        return now.controllee.state == RUNNING

    seconds = until - boottime() - RETRY_SECONDS
    now = await await_until(partial(only_leader, pool), seconds, RETRY_SECONDS, is_decided)
    if now is None or not is_decided(now):
        return _too_late(now if now and has_moved(now) else None)
    if not has_moved(now):
        return _ended_again(reply.leader, now)
    text = reply.text or f"{now.member} leads in term {now.term}"
    return await stays_up(pool, now, CommandReply(ok=True, text=text, leader=now.member))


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
        f" `{HADELECT} history --member {member}` says why, or `journalctl -u {HAD_UNIT}` there"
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
