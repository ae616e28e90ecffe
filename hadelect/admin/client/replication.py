"""Talks to the replication daemon on this machine, through its Unix socket."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio

from hadelect.admin.client.calls import call, channel_here, local_channel, warn_of_hold
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.admin.client.orders import if_interrupted, may_still_be_done, operator
from hadelect.admin.client.targets import check_socket, pool_of, require_same_pool
from hadelect.config.daemon_advice import start_command
from hadelect.core.texts.pool_name import REPLICATION_UNIT
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.state_dir import replication_progress
from hadelect.system.waiting import await_until

ANSWER_SECONDS = 5.0
SOCKET = "replication.sock"
START_SECONDS = 10  # A new process may need this long until it shows that it is starting.
LOOK_SECONDS = 0.1
STARTING = "waits for the replication daemon, which is still starting"


@asynccontextmanager
async def daemon_of(source: ConfigSource, warn: Say) -> AsyncIterator[StateStub]:
    """Connect to the replication daemon on this machine, and wait for it if it is starting.

    Raises Failure if the daemon does not answer, or belongs to another pool.
    """
    pool = pool_of(source)
    await warn_of_hold(pool, warn)
    await _wait_while_starting(pool.state_dir, warn)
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


async def _wait_while_starting(state_dir: Path, warn: Say) -> None:
    is_told = False
    # A stand-in has the lock even after its start.
    while replication_progress.read(state_dir).is_locked and not await _answers(state_dir / SOCKET):
        if not is_told:
            warn(STARTING)
            is_told = True
        await asyncio.sleep(LOOK_SECONDS)


async def _answers(socket: Path) -> bool:
    try:
        async with local_channel(socket) as channel:
            await StateStub(channel).List(pb.StateRequest(), timeout=1)
    except grpc.aio.AioRpcError:
        return False
    return True


async def wait_for_daemon(source: ConfigSource) -> None:
    """Wait until the replication daemon starts, because `systemctl start` may return sooner."""
    state_dir = pool_of(source).state_dir

    async def has_begun() -> bool:
        if replication_progress.read(state_dir).is_starting:
            return True  # `daemon_of` waits for the rest, and says so.
        problem = check_socket(state_dir / SOCKET)
        return problem is None or problem.exit_code is not Exit.NO_ANSWER

    await await_until(has_begun, START_SECONDS, LOOK_SECONDS)


async def send_to_daemon(source: ConfigSource, request: Any, warn: Say) -> pb.OrderReply:
    request.operator = operator()
    async with daemon_of(source, warn) as daemon:
        with if_interrupted(may_still_be_done()):
            reply: pb.OrderReply = await call(daemon, request)
    return reply
