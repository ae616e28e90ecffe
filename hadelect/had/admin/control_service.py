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
from hadelect.had.admin.commands import Commands
from hadelect.had.admin.watchers import TooManyWatchers, Watchers
from hadelect.had.replication_reload import ANSWER_SECONDS
from hadelect.history.history_file import HistoryBusy, HistoryReader
from hadelect.net import transport
from hadelect.pb.control_pb2 import (
    ChangeMembersRequest,
    CommandReply,
    DrainRequest,
    DrillRequest,
    ExplainReply,
    ExplainRequest,
    HandoverRequest,
    HistoryReply,
    HistoryRequest,
    HoldRequest,
    ReloadedVariable,
    ReloadReply,
    ReloadRequest,
    RestartRequest,
    RestoreStateRequest,
    RetryRequest,
    SetActivationRequest,
    StatusReply,
    StatusRequest,
)
from hadelect.pb.control_pb2_grpc import ControlServicer
from hadelect.reload import NOT_READ_YET, PATIENCE_SECONDS, ReloadResult

RELOAD_SECONDS = PATIENCE_SECONDS + ANSWER_SECONDS
# At most this many history replies are being sent over TCP at a time: in all, and to one address.
HISTORIES, OF_ONE_ADDRESS = 16, 4


class ControlService(ControlServicer):
    """Answers the gRPC calls that the `hadelect` command makes to a member."""

    def __init__(
        self,
        commands: Commands,
        watchers: Watchers,
        archive: HistoryReader,
        reload: Callable[[str], Awaitable[ReloadResult]],
    ) -> None:
        self._reload = reload
        self._commands = commands
        self._watchers = watchers
        self._archive = archive
        # The history replies that are being sent, counted by the caller's address.
        self._histories = Counter[str]()

    async def Status(self, request: StatusRequest, context: Any) -> StatusReply:  # noqa: N802
        return self._commands.status()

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
        reply = self._commands.explain(request.member)
        if reply is None:
            words = stranger(request.member[:255] or self._commands.me)
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, words)
            raise AssertionError  # Not reached, because abort raises.
        return reply

    async def History(self, request: HistoryRequest, context: Any) -> HistoryReply:  # noqa: N802
        try:
            if is_local(context) and request.member not in ("", self._commands.me):
                return await self._commands.history_of(request)
            self._count_history(context)
            whole = is_local(context) or self._commands.is_member(request.sender, context)
            found = await self._archive.read(request.cursor, request.since, whole=whole)
        except (HistoryBusy, OSError, transport.Unresolvable, grpc.aio.AioRpcError) as error:
            code = grpc.StatusCode.RESOURCE_EXHAUSTED
            await context.abort(code, f"the history cannot be read now: {transport.reason(error)}")
            raise AssertionError from error  # Not reached, because abort raises.
        return HistoryReply(
            member=self._commands.me,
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

    async def Handover(self, request: HandoverRequest, context: Any) -> CommandReply:  # noqa: N802
        await self._require_socket(context)
        return await self._commands.handover(request)

    async def Drain(self, request: DrainRequest, context: Any) -> CommandReply:  # noqa: N802
        await self._require_socket(context)
        return await self._commands.drain(request)

    async def Retry(self, request: RetryRequest, context: Any) -> CommandReply:  # noqa: N802
        await self._require_socket(context)
        return await self._commands.retry(request)

    async def ChangeMembers(  # noqa: N802
        self, request: ChangeMembersRequest, context: Any
    ) -> CommandReply:
        await self._require_socket(context)
        return await self._commands.change_members(request)

    async def Hold(self, request: HoldRequest, context: Any) -> CommandReply:  # noqa: N802
        await self._require_socket(context)
        return await self._commands.hold(request)

    async def Restart(self, request: RestartRequest, context: Any) -> CommandReply:  # noqa: N802
        await self._require_socket(context)
        return await self._commands.restart(request)

    async def Drill(self, request: DrillRequest, context: Any) -> CommandReply:  # noqa: N802
        await self._require_socket(context)
        return await self._commands.drill(request)

    async def RestoreState(  # noqa: N802
        self, request: RestoreStateRequest, context: Any
    ) -> CommandReply:
        await self._require_socket(context)
        return await self._commands.restore_state(request)

    async def SetActivation(  # noqa: N802
        self, request: SetActivationRequest, context: Any
    ) -> CommandReply:
        await self._require_socket(context)
        return await self._commands.set_activation(request)

    async def Reload(self, request: ReloadRequest, context: Any) -> ReloadReply:  # noqa: N802
        await self._require_socket(context)
        before = self._commands.leases()
        try:
            async with asyncio.timeout(RELOAD_SECONDS):
                reply = reply_of(await self._reload(request.operator))
        except TimeoutError:
            return ReloadReply(ok=False, problems=[NOT_READ_YET])
        await self._commands.agree_on_lease(reply, before)
        return reply

    async def _require_socket(self, context: Any) -> None:
        """Abort the call with PERMISSION_DENIED unless it came through the Unix socket."""
        if not is_local(context):
            await context.abort(
                grpc.StatusCode.PERMISSION_DENIED,
                "commands are taken on the Unix socket only (HAD_CONTROL_SOCKET); give this one on"
                f" the host of {self._commands.me}, as a user who may write that socket",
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
