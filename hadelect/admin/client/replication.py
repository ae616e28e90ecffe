"""Talks to the replication daemon on this machine, through its Unix socket."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from hadelect.admin.client.calls import call, channel_here, warn_of_hold
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.admin.client.orders import if_interrupted, may_still_be_done, operator
from hadelect.admin.client.targets import check_socket, pool_of, require_same_pool
from hadelect.config.daemon_advice import start_command
from hadelect.core.texts.pool_name import REPLICATION_UNIT
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub

ANSWER_SECONDS = 5.0
COMMAND_SECONDS = 600.0  # A restore copies a whole state.


SOCKET = "replication.sock"
START_SECONDS = 10


@asynccontextmanager
async def daemon_of(source: ConfigSource, warn: Say) -> AsyncIterator[StateStub]:
    """Connect to the replication daemon on this machine.

    Raises Failure if the daemon does not answer, or belongs to another pool.
    """
    pool = pool_of(source)
    await warn_of_hold(pool, warn)
    socket = pool.state_dir / SOCKET
    if problem := check_socket(socket):
        text = f"{problem.text}; {problem.remedy}"
        if problem.exit_code is Exit.NO_ANSWER:
            text = (
                f"no replication daemon answers on {socket}: run"
                f" `{start_command(REPLICATION_UNIT)}` on this machine, or name"
                " its configuration with --config. A witness has no such daemon, so type this"
                " command on a head node"
            )
        raise Failure(text, problem.exit_code)
    async with channel_here(socket, "the replication daemon") as channel:
        daemon = StateStub(channel)
        own = await daemon.List(pb.StateRequest(), timeout=ANSWER_SECONDS)
        require_same_pool(pool, own.pool, [own.member, *(peer.member for peer in own.peers)])
        yield daemon


async def wait_for_daemon(source: ConfigSource) -> None:
    """Wait until the replication daemon listens, because `systemctl start` may return sooner."""
    socket = pool_of(source).state_dir / SOCKET
    for _ in range(START_SECONDS * 10):
        problem = check_socket(socket)
        if problem is None or problem.exit_code is not Exit.NO_ANSWER:
            return
        await asyncio.sleep(0.1)


async def send_to_daemon(source: ConfigSource, request: Any, warn: Say) -> pb.OrderReply:
    request.operator = operator()
    async with daemon_of(source, warn) as daemon:
        with if_interrupted(may_still_be_done()):
            reply: pb.OrderReply = await call(daemon, request, COMMAND_SECONDS)
    return reply
