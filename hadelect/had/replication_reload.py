"""Passes HAD's reload on to the replication daemon, and joins the results of both daemons."""

import os

import grpc
import grpc.aio

from hadelect.config.daemon_advice import how_to
from hadelect.config.model import Config
from hadelect.config.schema import Change, UsedBy
from hadelect.core.frozen import replace
from hadelect.core.texts.pool_name import HADELECT, REPLICATION_UNIT
from hadelect.pb.replication_pb2 import ReloadDaemonReply, ReloadDaemonRequest
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.startup.reload import Difference, NewConfig, ReloadResult, Untaken
from hadelect.state_dir.replication_progress import DaemonProgress

ANSWER_SECONDS = 8.0


async def reload_replication(found: NewConfig, result: ReloadResult) -> ReloadResult:
    """Reload the replication daemon, and return HAD's `result` with what that daemon has done."""
    config = found.merged  # The daemon runs as it was started, whatever the files say now.
    if config.replication is None:
        return replace(result, differences=tuple(map(_without_daemon, result.differences)))
    request = ReloadDaemonRequest(operator=result.operator)
    options = [("grpc.use_local_subchannel_pool", 1)]
    try:
        async with grpc.aio.insecure_channel(f"unix:{config.replication_socket}", options) as link:
            reply = await StateStub(link).Reload(request, timeout=ANSWER_SECONDS)
    except grpc.aio.AioRpcError as error:
        if (await DaemonProgress(config.state_dir).signs()).is_starting:
            failure = (
                f"the replication daemon is still starting; run `{HADELECT} reload` again later"
            )
            return replace(_unconfirmed(result), replication_failure=failure)
        return _unanswered(_unconfirmed(result), error.code())
    if reply.problems:
        why = "; ".join(reply.problems)
        failure = f"the replication daemon goes on with its old configuration: {why}"
        return replace(_unconfirmed(result), replication_failure=failure)
    return replace(result, differences=_joined(found.config, result.differences, reply))


def _without_daemon(item: Difference) -> Difference:
    if UsedBy.HAD in item.used_by:
        return replace(item, used_by=UsedBy.HAD)
    return replace(item, untaken=Untaken.UNUSED, remark="this member replicates no state")


def _unconfirmed(result: ReloadResult) -> ReloadResult:
    differences = tuple(
        replace(item, untaken=Untaken.UNCONFIRMED, remark="the replication daemon needs this value")
        if UsedBy.REPLICATION in item.used_by and item.change is Change.LIVE
        else item
        for item in result.differences
    )
    return replace(result, differences=differences)


def _unanswered(result: ReloadResult, code: grpc.StatusCode) -> ReloadResult:
    if code is grpc.StatusCode.UNAVAILABLE:
        warning = "the replication daemon is down; it reads the configuration when it starts"
        return replace(result, warnings=(warning,))
    failure = (
        f"the replication daemon does not answer; run `{HADELECT} reload` again, or"
        f" {how_to('restart', REPLICATION_UNIT)}"
    )
    return replace(result, replication_failure=failure)


def _joined(
    config: Config, ours: tuple[Difference, ...], reply: ReloadDaemonReply
) -> tuple[Difference, ...]:
    """Return the changes of both daemons.

    The two lists differ if one daemon was restarted or reloaded alone, or has missed a reload.
    """
    joined = {
        one.name: Difference(
            one.name,
            one.old,
            one.new,
            Change.RESTART if one.needs_restart else Change.LIVE,
            UsedBy.REPLICATION,
        )
        for one in reply.changes
    }
    waiting = {one.name for one in reply.changes if one.needs_restart}
    wanted = dict(config.values)
    for item in ours:
        if UsedBy.REPLICATION not in item.used_by:
            joined[item.name] = item
        elif item.name in waiting:
            if item.change is Change.RESTART:
                joined[item.name] = item
        elif reply.values.get(item.name) != os.fsencode(wanted[item.name]):
            remark = "the replication daemon has another value, from another file or from --set"
            joined[item.name] = replace(item, untaken=Untaken.UNCONFIRMED, remark=remark)
        elif UsedBy.HAD in item.used_by:
            joined[item.name] = replace(item, used_by=UsedBy.HAD)
        else:
            joined[item.name] = replace(item, change=Change.LIVE)
    return tuple(joined[name] for name in wanted if name in joined)
