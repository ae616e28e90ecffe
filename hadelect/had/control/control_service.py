"""HAD's gRPC service for operators: anybody may read, but commands need the Unix socket.

1. No command is accepted over TCP. The refusal says where to type the command.
2. A command for another member is forwarded to that member, once (commands.py).
3. A reply with the history takes memory until the caller has read it. So only a few such replies
   are sent over TCP at a time.
4. The owners and directories of lost jobs are sent only through the Unix socket, or to a member.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
import grpc.aio

from hadelect.core.texts.sentences import stranger
from hadelect.had.control.commands import Commands
from hadelect.had.control.watchers import TooManyWatchers, Watchers
from hadelect.had.replication_reload import ANSWER_SECONDS
from hadelect.net import transport
from hadelect.pb.control_pb2 import (
    CommandReply,
    ExplainReply,
    ExplainRequest,
    HistoryReply,
    HistoryRequest,
    ReloadedVariable,
    ReloadReply,
    ReloadRequest,
    StatusReply,
    StatusRequest,
)
from hadelect.pb.control_pb2_grpc import ControlServicer
from hadelect.reports.history.history_file import HistoryBusy, HistoryReader
from hadelect.startup.reload import NOT_READ_YET, PATIENCE_SECONDS, ReloadResult

RELOAD_SECONDS = PATIENCE_SECONDS + ANSWER_SECONDS
# At most this many history replies are being sent over TCP at a time: in all, and to one address.
HISTORIES, OF_ONE_ADDRESS = 16, 4


def _command(carry_out: Callable[[Commands, Any], Awaitable[CommandReply]]) -> Callable[..., Any]:
    """Return a gRPC method that takes a command from the Unix socket, and calls `carry_out`."""

    async def method(service: ControlService, request: Any, context: Any) -> CommandReply:
        await service.require_socket(context)
        return await carry_out(service.commands, request)

    return method


class ControlService(ControlServicer):
    """Answers the gRPC calls that the `hadelect` command makes to a member."""

    Handover = _command(Commands.handover)
    Drain = _command(Commands.drain)
    Retry = _command(Commands.retry)
    ChangeMembers = _command(Commands.change_members)
    Hold = _command(Commands.hold)
    Restart = _command(Commands.restart)
    Drill = _command(Commands.drill)
    RestoreState = _command(Commands.restore_state)
    SetActivation = _command(Commands.set_activation)

    def __init__(
        self,
        commands: Commands,
        watchers: Watchers,
        archive: HistoryReader,
        reload: Callable[[str], Awaitable[ReloadResult]],
    ) -> None:
        self._reload = reload
        self.commands = commands
        self._watchers = watchers
        self._archive = archive
        # The history replies that are being sent, counted by the caller's address.
        self._histories = Counter[str]()

    async def Status(self, request: StatusRequest, context: Any) -> StatusReply:  # noqa: N802
        return self.commands.status()

    async def Watch(  # noqa: N802
        self, request: StatusRequest, context: Any
    ) -> AsyncIterator[StatusReply]:
        try:
            number, watcher = self._watchers.take()
        except TooManyWatchers as full:
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, str(full))
            return
        try:
            while True:
                yield await watcher.next()
        finally:
            self._watchers.leave(number)

    async def Explain(self, request: ExplainRequest, context: Any) -> ExplainReply:  # noqa: N802
        reply = self.commands.explain(request.member)
        if reply is None:
            words = stranger(request.member[:255] or self.commands.me)
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, words)
            raise AssertionError  # Not reached, because abort raises.
        return reply

    async def History(self, request: HistoryRequest, context: Any) -> HistoryReply:  # noqa: N802
        try:
            if is_local(context) and request.member not in ("", self.commands.me):
                return await self.commands.history_of(request)
            self._count_history(context)
            whole = is_local(context) or self.commands.is_member(request.sender, context)
            found = await self._archive.read(request.cursor, request.since, whole=whole)
        except (HistoryBusy, OSError, transport.Unresolvable, grpc.aio.AioRpcError) as error:
            code = grpc.StatusCode.RESOURCE_EXHAUSTED
            await context.abort(code, f"the history cannot be read now: {transport.reason(error)}")
            raise AssertionError from error  # Not reached, because abort raises.
        return HistoryReply(
            member=self.commands.me,
            lines=found.lines,
            cursor=found.cursor,
            more=found.more,
            damaged=found.damaged,
            half_written=found.half_written,
            wall_clock=time.time(),
            withheld=found.withheld,
        )

    def _count_history(self, context: Any) -> None:
        """Count a call over TCP until it ends. Raises HistoryBusy if there are too many calls."""
        if is_local(context):
            return
        address = transport.caller(context)
        if self._histories[address] >= OF_ONE_ADDRESS or self._histories.total() >= HISTORIES:
            raise HistoryBusy("too many clients are reading it; try again, or read it on that host")
        self._histories[address] += 1

        def over(_: object) -> None:
            self._histories -= Counter([address])  # `-=` also drops an address whose count is 0.

        context.add_done_callback(over)

    async def Reload(self, request: ReloadRequest, context: Any) -> ReloadReply:  # noqa: N802
        await self.require_socket(context)
        before = self.commands.leases()
        try:
            async with asyncio.timeout(RELOAD_SECONDS):
                reply = reply_of(await self._reload(request.operator))
        except TimeoutError:
            return ReloadReply(ok=False, problems=[NOT_READ_YET])
        await self.commands.agree_on_lease(reply, before)
        return reply

    async def require_socket(self, context: Any) -> None:
        """Abort the call with PERMISSION_DENIED unless it came through the Unix socket."""
        if not is_local(context):
            await context.abort(
                grpc.StatusCode.PERMISSION_DENIED,
                "commands are taken on the Unix socket only (HAD_CONTROL_SOCKET); give this one on"
                f" the host of {self.commands.me}, as a user who may write that socket",
            )


def is_local(context: Any) -> bool:
    """Return whether a gRPC call came through the Unix socket."""
    return str(context.peer()).startswith("unix:")


def reply_of(reload: ReloadResult) -> ReloadReply:
    variables = [
        ReloadedVariable(
            name=item.name,
            old=item.old,
            new=item.new,
            outcome=item.outcome,
            remedy=item.remedy_alone,
        )
        for item in reload.differences
    ]
    problems = list(filter(None, (*reload.problems, reload.replication_failure)))
    return ReloadReply(
        ok=not problems,
        taken_by_had=not reload.problems,
        variables=variables,
        problems=problems,
        warnings=reload.warnings,
    )
