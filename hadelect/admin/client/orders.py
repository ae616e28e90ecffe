"""Sends a command in the operator's name, and says after Ctrl-C what may still happen."""

import asyncio
import contextlib
import os
import pwd
from collections.abc import Awaitable, Iterator
from typing import Any

from hadelect.admin.client.calls import send_here
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.config.model import PoolView
from hadelect.core.texts.pool_name import HADELECT
from hadelect.pb.control_pb2 import CommandReply
from hadelect.system.clock import boottime

# Added to the time limit of a command, because the member may answer just when that limit ends.
GRACE_SECONDS = 2.0
# The default time limit of a command. It is long, because the scheduler may have to stop first.
ORDER_SECONDS = 60.0
REMINDER_SECONDS = 20.0


async def send(pool: PoolView, request: Any, seconds: float | None = ORDER_SECONDS) -> CommandReply:
    """Send a request in the operator's name to the member on this machine.

    With None for `seconds`, the pool decides how long the request may take. Raises Failure if the
    call fails or is interrupted.
    """
    request.operator = operator()
    is_dry = getattr(request, "dry_run", False)
    with if_interrupted("nothing was done" if is_dry else may_still_be_done()):
        limit = None if seconds is None else seconds + GRACE_SECONDS
        reply: CommandReply = await send_here(pool, request, limit)
    return reply


async def with_reminders[T](work: Awaitable[T], say: Say) -> T:
    """Await `work`, and say every REMINDER_SECONDS that it is not finished."""

    async def remind() -> None:
        began = boottime()
        while True:
            await asyncio.sleep(REMINDER_SECONDS)
            say(f"still waiting after {boottime() - began:.0f} s")

    reminding = asyncio.create_task(remind())
    try:
        return await work
    finally:
        reminding.cancel()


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


def may_still_be_done() -> str:
    """Return the message for Ctrl-C after a command was sent."""
    return f"the pool may still carry it out; see `{HADELECT} status`"
