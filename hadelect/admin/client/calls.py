"""Talks to the members by gRPC: asks for the status, watches it, and sends commands.

1. All members are asked at once, with one time limit. So a member that is down delays no other
   answer.
2. If a member does not answer, the result is a `NoAnswer` with the reason, not an exception.
3. Commands go only through the local Unix socket, whose owner and group decide who may give them.
   The local member passes a command on to the leader.
4. Before a command is sent, the local member is asked for its status, so that no command reaches
   another pool.
"""

import os

os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # gRPC's log is not for the user's terminal.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")  # gRPC is not used after a fork.

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import grpc.aio

from hadelect.admin.client.failure import Exit, Failure, Say
from hadelect.admin.client.targets import (
    check_socket,
    entry_named,
    on_this_machine,
    other_members,
    require_same_pool,
    status_json,
)
from hadelect.config.model import Address, PoolView, TlsSpec
from hadelect.config.values import address
from hadelect.core.texts.sentences import not_known
from hadelect.net.expiry import EXPIRED_HERE, EXPIRED_THERE, GRPC_SAYS_EXPIRED, expiry_in_files
from hadelect.pb.control_pb2 import StatusReply, StatusRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.reports.faults.notices import hold_warning
from hadelect.reports.status.merge import Answers, NoAnswer
from hadelect.state_dir import refused_start
from hadelect.system.clock import boottime
from hadelect.system.text import printable
from hadelect.system.threads import in_a_daemon_thread
lazy from hadelect.reports.status.status_json import reply_in

LOCAL_SECONDS = 0.3  # A healthy local member answers in milliseconds.
# The default time limit of one call. If a member answers, `hadelect status` must end within 2 s,
# which also include LOCAL_SECONDS and the start of Python.
POOL_SECONDS = 1.0
BUSY_SECONDS = 4.0  # The time limit of the second try, if no member has answered in time.
SILENT = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
WATCH_SECONDS = 1.0  # `subscribe` asks for the status again after this time, even without a change.
STATUS_SECONDS = 10.0


# --- Ask for the status ---


async def ask(pool: PoolView) -> Answers:
    """Ask for the status of the pool. The result has no replies if no member answers.

    Normally only the member on this machine is asked. All members are asked if it does not answer
    within LOCAL_SECONDS, or knows no leader.

    Raises Failure if nobody answers and this machine's certificate cannot be read.
    """
    began = boottime()
    answers = await _ask_once(pool, POOL_SECONDS)
    if answers.replies or boottime() - began < POOL_SECONDS:
        return answers
    return await _ask_once(pool, BUSY_SECONDS)


async def _ask_once(pool: PoolView, seconds: float) -> Answers:
    local = asyncio.create_task(_ask_local(pool, seconds))
    await asyncio.wait((local,), timeout=LOCAL_SECONDS)
    if not local.done() or not local.result().replies:
        return await _first_answer(pool, local, seconds)
    if local.result().replies[0].leader or not pool.members:
        return local.result()
    with suppress(Failure):  # This user may not be allowed to read the certificate.
        everybody = await ask_all(pool)
        if any(reply.leader for reply in everybody.replies):
            return everybody
    return local.result()


async def _ask_local(pool: PoolView, seconds: float) -> Answers:
    found = await ask_here(pool, StatusRequest(), LOCAL_SECONDS + seconds)
    return _answers(pool, (found,), local=True)


async def _first_answer(pool: PoolView, local: asyncio.Task[Answers], seconds: float) -> Answers:
    """Ask all members in a race with the task `local`, and return the first result with a reply.

    If this machine's certificate cannot be read, the members are asked by HTTP.
    """
    refusal = None
    try:
        credentials_of(pool.tls)
    except Failure as failure:
        refusal = failure
    by_http = refusal or not pool.members
    everybody = asyncio.create_task((ask_by_http if by_http else ask_all)(pool, seconds))
    for answers in asyncio.as_completed((local, everybody)):
        if (found := await answers).replies:
            local.cancel()
            everybody.cancel()
            return found
    if refusal:
        raise refusal
    return everybody.result()


async def ask_all(pool: PoolView, seconds: float | None = None) -> Answers:
    return _answers(pool, await ask_each(pool, pool.voters, StatusRequest(), seconds))


def _answers(
    pool: PoolView, found: Iterable[StatusReply | NoAnswer], *, local: bool = False
) -> Answers:
    found = tuple(found)
    replies = tuple(one for one in found if isinstance(one, StatusReply))
    missing = tuple(one for one in found if isinstance(one, NoAnswer))
    refusals = () if local else tuple(refused_start.problems(pool.state_dir))
    certificate = expiry_in_files(None if local else pool.tls).fault(time.time())
    return Answers(pool, replies, missing, local, boottime(), refusals, certificate)


async def entry_of(pool: PoolView, given: str) -> str:
    """Return the full name of a member, such as "cm1:51450" for "cm1", or "" for "".

    The member is looked up in hadelect.conf, and then in the list of members that the pool has
    agreed on. Raises Failure unless exactly one member matches.
    """
    if not given:
        return ""
    try:
        return entry_named(pool.voters, given)
    except Failure:
        status = await _status_or_empty(pool)
        if not status.HasField("agreed"):
            raise
        now = status.agreed.now
        names = (*now.members, *now.witnesses)
        return entry_named(tuple(map(address, names)), given, "not a member of this pool")


async def warn_of_hold(pool: PoolView, warn: Say) -> None:
    """Warn if the member on this machine says that the pool is paused or disabled."""
    for text in hold_warning(await _status_or_empty(pool)):
        warn(text)


async def warn_if_unfit(pool: PoolView, warn: Say, member: str = "") -> None:
    """Warn if `member` is unfit. The default is the member on this machine."""
    view = await _status_or_empty(pool)
    name = member or view.answered_by
    for row in (row for row in view.members if row.member == name and not view.HasField("paused")):
        if row.unfit_because and not row.witness:
            warn(f"{name} is not fit: {row.unfit_because}")


async def _status_or_empty(pool: PoolView) -> StatusReply:
    """Return the local member's status, or an empty status if it does not answer."""
    found = await ask_here(pool, StatusRequest(), LOCAL_SECONDS)
    return found if isinstance(found, StatusReply) else StatusReply()


async def ask_by_http(pool: PoolView, seconds: float | None = None) -> Answers:
    """Ask for the status by HTTP, which needs no certificate.

    All members are asked only if the member on this machine does not answer.
    """
    if pool.http_address is None:
        return _answers(pool, ())
    here, port = on_this_machine(pool.http_address)
    names = [entry.name for entry in pool.voters]
    fetch = partial(_fetch_status, names=names, seconds=seconds or POOL_SECONDS)
    own = await fetch(here, (here, port))
    if isinstance(own, StatusReply):
        return _answers(pool, (own,), local=True)
    calls = (fetch(entry.name, (entry.host, port)) for entry in pool.voters)
    return _answers(pool, await asyncio.gather(*calls))


async def _fetch_status(
    member: str, where: tuple[str, int], names: list[str], seconds: float
) -> StatusReply | NoAnswer:
    """Fetch a status by HTTP. It must come from one of `names`, unless that list is empty."""
    try:
        async with asyncio.timeout(seconds):
            document = await in_a_daemon_thread("http", lambda: status_json(where, seconds))
        reply = reply_in(document)
    except TimeoutError:
        return NoAnswer(member, "no answer in time")
    except (OSError, ValueError) as error:
        return NoAnswer(member, f"no answer by HTTP: {printable(str(error))}")
    is_ours = reply.answered_by in names if names else bool(reply.answered_by)
    return reply if is_ours else NoAnswer(member, "no member of this pool answers there by HTTP")


# --- Follow the status ---


async def subscribe(pool: PoolView) -> AsyncGenerator[Answers]:
    """Yield the status of the pool for ever, even if no member answers.

    The pool is asked again after each change that the local member reports, or after WATCH_SECONDS.
    """
    changed = asyncio.Event()
    watching = asyncio.create_task(_watch_local(pool.control_socket, changed))
    try:
        while True:
            changed.clear()
            yield await ask(pool)
            with suppress(TimeoutError):
                async with asyncio.timeout(WATCH_SECONDS):
                    await changed.wait()
    finally:
        watching.cancel()


async def _watch_local(socket: Path, changed: asyncio.Event) -> None:
    """Set `changed` whenever the local member reports a change. Run for ever."""
    while True:
        with suppress(grpc.aio.AioRpcError):
            async with local_channel(socket) as channel:
                async for _ in ControlStub(channel).Watch(StatusRequest()):
                    changed.set()
        await asyncio.sleep(WATCH_SECONDS)


# --- Calls ---


async def ask_here(pool: PoolView, request: Any, seconds: float | None = None) -> Any:
    """Send a request to the member on this machine, and return its reply.

    Return NoAnswer if the member does not answer, or belongs to another pool.
    """
    socket, seconds = pool.control_socket, seconds or POOL_SECONDS
    if problem := check_socket(socket):
        return NoAnswer(str(socket), problem.text)
    is_status = isinstance(request, StatusRequest)
    first = request if is_status else StatusRequest()
    status = await _answer(str(socket), local_channel(socket), first, seconds)
    if isinstance(status, NoAnswer):
        return status
    if why := other_members(pool, status.pool, _members_in(status)):
        return NoAnswer(str(socket), why, silent=False)
    if is_status:
        return status
    return await _answer(str(socket), local_channel(socket), request, seconds)


async def require_no_other_pool(pool: PoolView) -> None:
    """Raise Failure if a member of another pool answers on the control socket of this pool.

    Commands need this check if they use the files in HAD_STATE_DIR directly, and also work while no
    member runs.
    """
    socket = pool.control_socket
    if check_socket(socket) is None:
        status = await _answer(str(socket), local_channel(socket), StatusRequest(), POOL_SECONDS)
        if isinstance(status, StatusReply):
            require_same_pool(pool, status.pool, _members_in(status))


def _members_in(status: StatusReply) -> list[str]:
    return [status.answered_by, *(row.member for row in status.members)]


async def ask_member(pool: PoolView, name: str, request: Any, seconds: float | None = None) -> Any:
    """Like `ask_each`, for one member."""
    return (await ask_each(pool, [address(name)], request, seconds))[0]


async def ask_each(
    pool: PoolView, entries: Iterable[Address], request: Any, seconds: float | None = None
) -> list[Any]:
    """Send a request to these daemons at once over the network. Return each reply or NoAnswer.

    Raises Failure if this machine's certificate cannot be read.
    """
    credentials, seconds = credentials_of(pool.tls), seconds or POOL_SECONDS
    calls = (
        _answer(one.name, _channel(one, credentials), request, seconds, pool.tls) for one in entries
    )
    return await asyncio.gather(*calls)


async def _answer(
    who: str, channel: grpc.aio.Channel, request: Any, seconds: float, tls: TlsSpec | None = None
) -> Any:
    try:
        # gRPC's own time limit does not cover a resolver that hangs.
        async with channel, asyncio.timeout(seconds + 0.1):
            return await call(ControlStub(channel), request, seconds)
    except grpc.aio.AioRpcError as error:
        has_expired = GRPC_SAYS_EXPIRED in (error.details() or "")
        return NoAnswer(who, reason_of(error, tls), error.code() in SILENT, has_expired)
    except TimeoutError:
        return NoAnswer(who, "no answer in time")


async def send_here(pool: PoolView, request: Any, seconds: float | None) -> Any:
    """Send a command to the member on this machine, and return its reply.

    Raises Failure if no member runs here, if it belongs to another pool, or if the call fails.
    """
    socket = pool.control_socket
    if problem := check_socket(socket):
        raise Failure(f"{problem.text}; {problem.remedy}", problem.exit_code)
    async with channel_here(socket, f"the member at {socket}") as channel:
        member = ControlStub(channel)
        status = await call(member, StatusRequest(), seconds or STATUS_SECONDS)
        require_same_pool(pool, status.pool, _members_in(status))
        if isinstance(request, StatusRequest):
            return status
        return await call(member, request, seconds)


async def status_here(pool: PoolView) -> StatusReply:
    """Return the status from the member on this machine. Raises Failure if it does not answer."""
    status: StatusReply = await send_here(pool, StatusRequest(), STATUS_SECONDS)
    return status


async def call(stub: object, request: Any, seconds: float | None = None) -> Any:
    """Call the method that is named like the request's class, such as Status for StatusRequest."""
    method = getattr(stub, type(request).__name__.removesuffix("Request"))
    return await method(request, timeout=seconds)


@asynccontextmanager
async def channel_here(socket: Path, who: str) -> AsyncIterator[grpc.aio.Channel]:
    """Open a gRPC channel to a daemon on this machine. `who` names that daemon in messages.

    A call that fails within the block becomes a Failure.
    """
    try:
        async with local_channel(socket) as channel:
            yield channel
    except grpc.aio.AioRpcError as error:
        text, code = f"{who} refused: {reason_of(error)}", Exit.REFUSED
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            text = not_known("no answer in time, and the command may still be running")
        elif error.code() is grpc.StatusCode.UNAVAILABLE:
            text = not_known(f"{who} has stopped answering ({reason_of(error)})")
            code = Exit.NO_ANSWER
        raise Failure(text, code) from error


# --- Connections ---

_OPTIONS = (
    ("grpc.enable_http_proxy", 0),  # Members are never behind http_proxy.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2000),  # This also limits one attempt to connect.
    ("grpc.max_reconnect_backoff_ms", 2000),
)


def local_channel(socket: Path) -> grpc.aio.Channel:
    # A path is no valid HTTP/2 authority, and some servers refuse it. So send "localhost".
    options = (*_OPTIONS, ("grpc.default_authority", "localhost"))
    return grpc.aio.insecure_channel(f"unix:{socket}", options=options)


def _channel(address: Address, credentials: grpc.ChannelCredentials | None) -> grpc.aio.Channel:
    host = f"[{address.host}]" if ":" in address.host else address.host
    target = f"dns:///{host}:{address.port}"
    if credentials is None:
        return grpc.aio.insecure_channel(target, options=_OPTIONS)
    return grpc.aio.secure_channel(target, credentials, options=_OPTIONS)


def credentials_of(tls: TlsSpec | None) -> grpc.ChannelCredentials | None:
    """Return the gRPC credentials from this machine's TLS files, or None without TLS.

    Raises Failure if a file cannot be read.
    """
    if tls is None:
        return None
    try:
        parts = [path.read_bytes() for path in (tls.ca, tls.key, tls.cert)]
    except OSError as error:
        raise Failure(
            f"cannot read {error.filename}: {error.strerror}; members answer only to a certificate:"
            " run this as a user who may read HAD_TLS_CERT, HAD_TLS_KEY and HAD_TLS_CA",
            Exit.CONFIG,
        ) from error
    return grpc.ssl_channel_credentials(*parts)


def reason_of(error: grpc.aio.AioRpcError, tls: TlsSpec | None = None) -> str:
    """Return why a gRPC call has failed, in words that an administrator knows."""
    details = (error.details() or "").lower()
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return "no answer in time"
    if error.code() is grpc.StatusCode.UNAVAILABLE:
        # A member that finds our certificate expired only closes the connection.
        is_ours_expired = expiry_in_files(tls).at <= time.time()
        for part, reason in _REASONS if is_ours_expired else (*_REASONS, *_HANDSHAKE_REASONS):
            if part in details:
                return reason
        return EXPIRED_HERE if is_ours_expired else "not reachable"
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return "another program or another release of hadelect answers there"
    if error.code() is grpc.StatusCode.CANCELLED:
        return "it is stopping"
    return printable(error.details() or "") or error.code().name.lower().replace("_", " ")


_NO_CONNECTION = "not reachable: the machine is off, or a firewall blocks the port"
_CLOSED = "the other side closed the connection: it is not hadelect, or only one side uses TLS"
# Each pair has a part of a gRPC message in lower case, and our words for it. The first match wins.
_REASONS = (
    ("connection refused", "connection refused: nothing runs there"),
    ("no route to host", "no route to host"),
    ("network is unreachable", "network unreachable"),
    ("permission denied", "permission denied"),
    ("domain name not found", "its name does not resolve"),
    ("name resolution", "its name does not resolve"),
    ("dns", "its name does not resolve"),
    ("tcp handshaker shutdown", _NO_CONNECTION),
    ("connect() timed out", _NO_CONNECTION),
    (GRPC_SAYS_EXPIRED, EXPIRED_THERE),
)
_HANDSHAKE_REASONS = (
    ("ssl", "TLS handshake failed: do HAD_TLS_CERT and HAD_TLS_CA fit on both sides?"),
    ("tls", "TLS handshake failed: do HAD_TLS_CERT and HAD_TLS_CA fit on both sides?"),
    ("handshake", "TLS handshake failed: do HAD_TLS_CERT and HAD_TLS_CA fit on both sides?"),
    ("socket closed", _CLOSED),
    ("connection reset", _CLOSED),
)
