"""Stand-ins for members: real gRPC servers whose answers the test chooses."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent import futures
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from hadelect.core.fault_names import FaultName
from hadelect.pb.control_pb2 import (
    ChangeMembersRequest,
    CommandReply,
    ControlleeStatus,
    DrainRequest,
    ExplainReply,
    ExplainRequest,
    HandoverRequest,
    HistoryReply,
    HistoryRequest,
    MemberStatus,
    RestartRequest,
    RetryRequest,
    StatusReply,
    StatusRequest,
)
from hadelect.pb.control_pb2_grpc import ControlServicer, add_ControlServicer_to_server
from hadelect.reports.faults.notices import put_notices, warnings
from hadelect.reports.history.history_file import excerpt
from tests.support.ports import free_ports

PROMISE = "never two: NEGOTIATOR runs only with the votes of 2 of 3 voters"


def row(member: str, priority: int | None, **more: object) -> MemberStatus:
    """The row of a fit standby that was heard just now; `more` changes fields."""
    status = MemberStatus(
        member=member,
        priority=priority,
        primary=priority == 2,
        role="PASSIVE",
        reachable=True,
        fit=True,
        term=7,
        last_heard_seconds=0.1,
        version="0.9.0",
        config_digest="abc",
        witness=priority is None,
        controllee=ControlleeStatus(name="NEGOTIATOR", state="stopped"),
    )
    status.MergeFrom(MemberStatus(**more))  # type: ignore[arg-type]
    for name, value in more.items():  # MergeFrom skips values that are false or empty.
        if isinstance(value, bool | str | int | float):
            setattr(status, name, value)
    return status


def leader_row(member: str, priority: int, term: int = 7, state: str = "running") -> MemberStatus:
    controllee = ControlleeStatus(
        name="NEGOTIATOR", state=state, pid=4711, since="2026-01-01T00:00:00Z"
    )
    return row(member, priority, role="LEADER", term=term, leader=member, controllee=controllee)


def view(answered_by: str, rows: list[MemberStatus], **more: object) -> StatusReply:
    """The status that `answered_by` gives; all rows follow the leader unless they say otherwise."""
    leader = next((r for r in rows if r.role == "LEADER"), None)
    for each in rows:
        if leader is not None and not each.leader:
            each.leader = leader.member
    reply = StatusReply(
        pool="pool.example.org",
        leader=leader.member if leader else "",
        term=leader.term if leader else 7,
        arbitration="majority",
        answered_by=answered_by,
        members=rows,
        promise=PROMISE,
    )
    reply.MergeFrom(StatusReply(**more))  # type: ignore[arg-type]
    put_notices(reply, [*reply.notices, *warnings(FaultName.LOG_FAILS, reply.warnings)])
    return reply


def healthy_status(names: list[str], answered_by: str, leader: int = 0) -> StatusReply:
    rows = [
        leader_row(name, 2 - i) if i == leader else row(name, 2 - i) for i, name in enumerate(names)
    ]
    return view(answered_by, rows)


@dataclass
class StandInMember(ControlServicer):
    """One member's Control service; `says` may be changed while it runs."""

    says: StatusReply
    on_handover: Callable[[HandoverRequest], CommandReply] = lambda _: CommandReply(ok=True)
    on_drain: Callable[[DrainRequest], CommandReply] = lambda _: CommandReply(ok=True)
    on_change: Callable[[ChangeMembersRequest], CommandReply] = lambda _: CommandReply(ok=True)
    on_restart: Callable[[RestartRequest], CommandReply] = lambda _: CommandReply(
        ok=True, text="NEGOTIATOR runs again"
    )
    watchable: bool = True
    status_delay: float = 0.0  # In seconds.
    # The key is the name of the member to explain.
    explains: dict[str, ExplainReply] = field(default_factory=dict)
    history_file: Path | None = None
    clock_ahead: float = 0.0
    asked: list[object] = field(default_factory=list)
    changed: threading.Condition = field(default_factory=threading.Condition)
    ended: bool = False

    def change(self, says: StatusReply) -> None:
        with self.changed:
            self.says = says
            self.changed.notify_all()

    def Status(self, request: StatusRequest, context: grpc.ServicerContext) -> StatusReply:  # noqa: N802
        time.sleep(self.status_delay)
        return self.says

    def Watch(  # noqa: N802
        self, request: StatusRequest, context: grpc.ServicerContext
    ) -> Iterator[StatusReply]:
        if not self.watchable:
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many watchers")
        said = None
        while context.is_active() and not self.ended:
            with self.changed:
                if self.says is said:
                    self.changed.wait(0.2)
                now = self.says
            if now is not said:
                said = now
                yield said

    def Explain(self, request: ExplainRequest, context: grpc.ServicerContext) -> ExplainReply:  # noqa: N802
        if request.member not in self.explains:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "not in HAD_LIST")
        return self.explains[request.member]

    def History(self, request: HistoryRequest, context: grpc.ServicerContext) -> HistoryReply:  # noqa: N802
        assert self.history_file is not None
        found = excerpt(self.history_file, request.cursor, request.since, limit=400)
        return HistoryReply(
            member=self.says.answered_by,
            lines=found.lines,
            cursor=found.cursor,
            more=found.more,
            damaged=found.damaged,
            half_written=found.half_written,
            wall_clock=time.time() + self.clock_ahead,
        )

    def Handover(self, request: HandoverRequest, context: grpc.ServicerContext) -> CommandReply:  # noqa: N802
        self.asked.append(request)
        return self.on_handover(request)

    def Drain(self, request: DrainRequest, context: grpc.ServicerContext) -> CommandReply:  # noqa: N802
        self.asked.append(request)
        return self.on_drain(request)

    def ChangeMembers(  # noqa: N802
        self, request: ChangeMembersRequest, context: grpc.ServicerContext
    ) -> CommandReply:
        self.asked.append(request)
        return self.on_change(request)

    def Retry(self, request: RetryRequest, context: grpc.ServicerContext) -> CommandReply:  # noqa: N802
        self.asked.append(request)
        return CommandReply(ok=not request.reason, text="it is not fit: exec failed")

    def Restart(self, request: RestartRequest, context: grpc.ServicerContext) -> CommandReply:  # noqa: N802
        self.asked.append(request)
        return self.on_restart(request)


class StandInPool:
    """A configuration with three members on loopback. A test starts the members that it needs."""

    def __init__(self, directory: Path) -> None:
        self.socket = directory / "control.sock"
        self.names = [f"127.0.0.1:{port}" for port in free_ports(3)]
        self.config = directory / "hadelect.conf"
        self.config.write_text(
            f"HAD_LIST = {', '.join(self.names)}\nHAD_STATE_DIR = {directory}\n"
            "NEGOTIATOR = /bin/sleep\n"
        )
        self._servers: list[tuple[grpc.Server, StandInMember]] = []
        self._listeners: list[socket.socket] = []

    def start_local(self, says: StatusReply) -> StandInMember:
        """Start the member on this machine, which answers on the Unix socket."""
        return self._serve(StandInMember(says), f"unix:{self.socket}")

    def start_remote(
        self, position: int, says: StatusReply, credentials: grpc.ServerCredentials | None = None
    ) -> StandInMember:
        """Start a member on its port in HAD_LIST. It uses TLS if it has credentials."""
        return self._serve(StandInMember(says), self.names[position], credentials)

    def start_frozen(self, position: int) -> None:
        """Accept connections on this member's port, but never answer."""
        host, port = self.names[position].split(":")
        listener = socket.create_server((host, int(port)))
        self._listeners.append(listener)

    def start_other_program(self, position: int, says: bytes) -> None:
        """Send `says` to each client of this member's port, and close the connection."""
        host, port = self.names[position].split(":")
        listener = socket.create_server((host, int(port)))
        self._listeners.append(listener)

        def serve() -> None:
            while True:
                try:
                    link, _ = listener.accept()
                except OSError:
                    return
                with link:
                    link.sendall(says)

        threading.Thread(target=serve, daemon=True).start()

    def kill(self, member: StandInMember) -> None:
        for server, one in self._servers:
            if one is member:
                one.ended = True
                server.stop(0).wait()

    def close(self) -> None:
        for server, member in self._servers:
            member.ended = True
            server.stop(0).wait()
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def _serve(
        self, member: StandInMember, where: str, credentials: grpc.ServerCredentials | None = None
    ) -> StandInMember:
        server = grpc.server(futures.ThreadPoolExecutor(8), options=[("grpc.so_reuseport", 0)])
        add_ControlServicer_to_server(member, server)
        if credentials is None:
            assert server.add_insecure_port(where)
        else:
            assert server.add_secure_port(where, credentials)
        server.start()
        self._servers.append((server, member))
        return member
