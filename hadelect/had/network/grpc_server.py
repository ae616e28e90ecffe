"""HAD's gRPC server, with the services Election (for members), Control (for operators) and health.

The one server listens at the member's port in HAD_LIST and at the Unix socket. Each method checks
where a call came from: members must use TCP, and operators' commands must use the socket. A call of
an unknown method is counted and dropped (net/transport.py).
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

import grpc
from grpc_health.v1 import health_pb2_grpc
from grpc_health.v1.health import aio as health_aio
from grpc_health.v1.health_pb2 import HealthCheckResponse

from hadelect.had.control.commands import Commands
from hadelect.had.network.peers import Peers
from hadelect.had.telemetry.metrics import Metrics
from hadelect.net.knock import ELECTION
from hadelect.net.ports import PortError, add_socket
from hadelect.net.reflection import add_reflection
from hadelect.net.transport import server_options, strict_server
from hadelect.pb.control_pb2 import CommandReply
from hadelect.pb.control_pb2_grpc import ControlServicer, add_ControlServicer_to_server
from hadelect.pb.election_pb2 import OperateRequest
from hadelect.supervisor.linux import set_timer_slack
from hadelect.system.paths import exists
from hadelect.system.threads import in_a_daemon_thread

# How much the kernel may delay the timers of gRPC's threads. gRPC starts these threads with its
# first server. After each message, they poll for more work ten times, so a longer delay saves CPU
# time. In an idle pool, 250 ms would save another seventh of the CPU time. But on a busy machine,
# about one message in some thousand is noticed only at such a poll. That message would then be up
# to 250 ms late.
IDLE_SLIP_MS = 50
SOCKET_CHECK_SECONDS = 2.0  # The server checks this often whether its Unix socket exists.
SERVICES = (ELECTION, "hadelect.v1.Control")


class GrpcServer:
    """Listens nowhere at first. Add the ports to the attribute `grpc` before calling `start`."""

    def __init__(
        self, peers: Peers, commands: Commands, control: ControlServicer, metrics: Metrics
    ) -> None:
        self._peers = peers
        self._commands = commands
        self._control = control
        self._metrics = metrics
        self._health = health_aio.HealthServicer()
        set_timer_slack(IDLE_SLIP_MS)
        self.grpc = self._build()
        set_timer_slack(0)
        # A further server that listens only at the Unix socket, once that socket has been deleted.
        self._second: grpc.aio.Server | None = None

    def _build(self) -> grpc.aio.Server:
        refused = partial(self._metrics.message, "unknown", "in", "refused")
        server = strict_server(server_options(), refused)
        # Connect takes raw bytes, so that this member itself refuses and counts invalid messages.
        calls = {
            "Connect": grpc.stream_stream_rpc_method_handler(self._peers.accept),
            "Operate": grpc.unary_unary_rpc_method_handler(
                self._commands.operate,
                request_deserializer=OperateRequest.FromString,
                response_serializer=CommandReply.SerializeToString,
            ),
        }
        server.add_registered_method_handlers(ELECTION, calls)
        add_ControlServicer_to_server(self._control, server)
        health_pb2_grpc.add_HealthServicer_to_server(self._health, server)
        add_reflection(server, (*SERVICES, "grpc.health.v1.Health"), refused)
        return server

    async def start(self) -> None:
        await self.health(serving=False)
        await self.grpc.start()

    async def keep_socket(self, path: Path, note: Callable[[str], None]) -> None:
        """Create the Unix socket again whenever it has been deleted, until the task is cancelled.

        `note` gets a line for the log each time. A disk that hangs blocks only this task.
        """
        while True:
            await asyncio.sleep(SOCKET_CHECK_SECONDS)
            with contextlib.suppress(OSError, PortError):
                if await in_a_daemon_thread("socket", lambda: exists(path)):
                    continue
                # The old server must stop first, because gRPC deletes the socket of a server that
                # stops.
                if self._second is not None:
                    await self._second.stop(None)
                self._second = server = self._build()
                await in_a_daemon_thread("socket", partial(add_socket, server, path))
                await server.start()
                note(f"HAD_CONTROL_SOCKET: {path} was deleted, and has been created again")

    async def health(self, *, serving: bool) -> None:
        status = HealthCheckResponse.SERVING if serving else HealthCheckResponse.NOT_SERVING
        for service in ("", *SERVICES):
            await self._health.set(service, status)

    async def stop(self, grace: float) -> None:
        await self._health.enter_graceful_shutdown()
        if self._second is not None:
            await self._second.stop(None)
        await self.grpc.stop(grace)
