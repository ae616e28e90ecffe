"""Lists, backs up and restores the versions and saved copies of the state: `hadelect state`.

The commands talk to the replication daemon through its Unix socket, whose owner and group decide
who may use them. A restore goes to the leader's HAD instead, if there is a leader.
"""

import asyncio
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import grpc.aio
from google.protobuf.json_format import MessageToDict
from rich.console import Group, RenderableType
from rich.progress import (
    BarColumn,
    DownloadColumn,
    Progress,
    TextColumn,
    TimeRemainingColumn,
    TransferSpeedColumn,
)

from hadelect.admin.client import backup_file
from hadelect.admin.client.calls import ask_here, call, entry_of
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.failure import Exit, Failure
from hadelect.admin.client.orders import operator, send, with_reminders
from hadelect.admin.client.replication import (
    ANSWER_SECONDS,
    SOCKET,
    daemon_of,
    send_to_daemon,
    wait_for_daemon,
)
from hadelect.admin.client.targets import check_socket, own_entry_of, pool_of, pool_to_change
from hadelect.cli.admin import order
from hadelect.cli.options import ListByDefault, config_options, format_option, reason_option
from hadelect.cli.output import age, has_terminal, print_json, print_line, warn
from hadelect.cli.status import Text, console
from hadelect.cli.tables import Row, Table
from hadelect.config.model import PoolView
from hadelect.core.fault_names import FaultName
from hadelect.core.queries.copies import lag_in_words
from hadelect.core.texts.pool_name import REPLICATION_UNIT
from hadelect.had.control.restored_ids import NEW_POOL, OPTION
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.control_pb2 import CommandReply, RestoreStateRequest, StatusReply, StatusRequest
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.reports.faults.copies import copy_faults
from hadelect.reports.faults.finder import faults_of
from hadelect.system.manual import manual
from hadelect.system.text import printable

OTHER_FILES = (FaultName.DETACHED_FILE, FaultName.STATE_ELSEWHERE)


@click.group(cls=ListByDefault)
def state() -> None:
    """List, back up or restore the state. The default command is `list`.

    The exit code is 0 if the command is done, 1 if it was refused, and 3 if no replication daemon
    runs on this machine.
    """


@state.command("list")
@click.option(
    "--watch",
    is_flag=True,
    help="Keep running, and show every change and the progress of each transfer.",
)
@format_option
@config_options
def list_(source: ConfigSource, watch: bool, form: str) -> None:
    """List the versions and the saved copies on this head node.

    The command also shows which version each other head node has.

    The exit code is 0 if this head node's copy has no problem, 1 if no scheduler could start on
    this copy, and 3 if no replication daemon runs on this machine.
    """
    if watch:
        try:
            asyncio.run(_watch(source, form))
        except KeyboardInterrupt:
            sys.exit(Exit.OK)
    reply = asyncio.run(with_reminders(_list(source), warn))
    _print_state(reply, form)
    sys.exit(Exit.REFUSED if reply.replica.problem else Exit.OK)


@state.command()
@click.argument("version")
@format_option
@config_options
def show(source: ConfigSource, version: str, form: str) -> None:
    """List the files in VERSION.

    Write VERSION as `hadelect state list` shows it, such as 64.42. The command prints the kind,
    mode, owner, size and name of each file.
    """
    entries = asyncio.run(with_reminders(_entries(source, version), warn))
    if form == "json":
        print_json([entry_dict(entry) for entry in entries])
    else:
        console().print(Table([_entry_row(entry) for entry in entries]))


@state.command()
@click.argument("file", type=click.Path(readable=False))
@format_option
@config_options
def backup(source: ConfigSource, file: str, form: str) -> None:
    """Write the newest version of the state to FILE.

    You can run the command on any head node, and the scheduler goes on running. FILE is a tar
    archive that only root can read, and that `hadelect state restore` accepts. It replaces an older
    FILE only when it is complete.

    The command prints nothing if all is well. The exit code is 0 if FILE is written, 1 if this head
    node's copy is stale or missing, 3 if no replication daemon runs on this machine, and 74 if FILE
    cannot be written.
    """
    say = warn if has_terminal() else lambda _: None  # cron would mail each line.
    result = asyncio.run(with_reminders(_back_up(source, backup_file.path_of(file)), say))
    for text in result.warnings:
        warn(f"warning: {text}")
    if form == "json":
        told = {"ok": True, "text": f"{file} is written", "version": result.version}
        print_json(told | {"lag_seconds": result.lag_ms / 1000})


async def _back_up(source: ConfigSource, file: Path) -> pb.BackupResult:
    pool = pool_of(source)
    _require_copy(pool)
    faults = []
    if isinstance(view := await ask_here(pool, StatusRequest()), StatusReply):
        require_watched_files(view)
        faults = faults_of(view)
    async with daemon_of(source, warn) as daemon:
        return await backup_file.write(daemon, file, faults)


def require_watched_files(view: StatusReply) -> None:
    """Raise Failure if the scheduler writes to files that no version contains.

    The lag does not show this fault.
    """
    for fault in copy_faults(view):
        if fault.member == view.leader and fault.name in OTHER_FILES:
            raise Failure(f"no backup was written: every copy is stale: {fault.text}", Exit.REFUSED)


def _require_copy(pool: PoolView) -> None:
    """Raise Failure if this machine is not meant to have a replication daemon."""
    if not check_socket(pool.state_dir / SOCKET):
        return
    if own_entry_of(pool) in {witness.name for witness in pool.witnesses}:
        why = "this member is a witness, which has no copy of the state: type this on a head node"
        raise Failure(f"refused: {why}", Exit.REFUSED)
    if not pool.replication:
        why = "this pool does not replicate its state, so hadelect has no copy of it"
        raise Failure(f"refused: {why}; see {manual('admin/restore.md')}", Exit.REFUSED)


@state.command()
@click.argument("name", default="")
@click.option(
    "--from",
    "member",
    metavar="MEMBER",
    default="",
    help="Restore the copy that this head node has.",
)
@click.option(
    OPTION,
    type=click.IntRange(2, (1 << 31) - 1),
    metavar="ID",
    help="Give new jobs no id below ID. A pool that was set up anew since the backup needs this.",
)
@click.option(
    "--accept-unsaved",
    is_flag=True,
    help="Go on even if the leader cannot make a saved copy of the present state.",
)
@click.option("--yes", is_flag=True, help="Do not ask before the scheduler is stopped.")
@click.option("--cancel", is_flag=True, help="Cancel a restore that is not finished.")
@reason_option(required=True)
@order
async def restore(  # noqa: PLR0913, PLR0917 - One parameter per option.
    source: ConfigSource,
    name: str,
    member: str,
    next_job_id: int | None,
    accept_unsaved: bool,
    yes: bool,
    cancel: bool,
    reason: str,
) -> CommandReply | pb.OrderReply:
    """Make a saved copy, a version or a backup the state again.

    NAME is a saved copy or a version from `hadelect state list`. You can run the command on any
    member. NAME may also be a file from `hadelect state backup`. Then run the command on a head
    node. If the file cannot be read there, the exit code is 66.

    The leader fetches and verifies the copy, stops the scheduler, replaces the state, and starts
    the scheduler again. The files that are replaced become a saved copy. In a pause, the scheduler
    stays stopped until you run `hadelect resume`. If the restore fails, no scheduler starts until
    you repeat or cancel the restore.
    """
    if bool(name) == cancel:
        raise click.UsageError("name a copy or a backup, or give --cancel without a name")
    if member and backup_file.is_backup(name):
        raise click.UsageError("a backup is read on this machine, so --from does not apply")
    if cancel and next_job_id:
        raise click.UsageError(f"{OPTION} does not apply to --cancel")
    if not reason.strip():
        return pb.OrderReply(ok=False, text="give a reason with --reason")
    pool = pool_to_change(source)
    member = await entry_of(pool, member)
    request = RestoreStateRequest(
        name=printable(name),  # A file's name need not be UTF-8.
        member=member,
        may_stop=yes,
        asks_in_pause=True,  # Otherwise a leader with 0.8.0 would not ask.
        unsaved=accept_unsaved,
        cancel=cancel,
        reason=reason,
        next_job_id=next_job_id,
    )
    if backup_file.is_backup(name):
        return await _restore_backup(source, pool, request, Path(name))
    if backup_file.is_file_here(name):
        text = f"{request.name} means a version or saved copy; for the file, type ./{request.name}"
        warn(f"warning: {text}")
    return await _restore(source, pool, request)


async def _restore_backup(
    source: ConfigSource, pool: PoolView, request: RestoreStateRequest, file: Path
) -> CommandReply | pb.OrderReply:
    """Turn the file into a saved copy on this head node, and restore that like any other.

    The saved copy stays only if the restore may still need it.
    """
    _require_copy(pool)
    async with daemon_of(source, warn) as daemon:
        loaded = await backup_file.load(daemon, file)
        print_line(f"{request.name} is intact: {loaded.text}.", err=True)
        if loaded.warning:
            warn(f"warning: {request.name}: {loaded.warning}")
        request.name, request.member, request.is_backup = loaded.name, loaded.member, True
        try:
            reply = await _restore(source, pool, request)
        except Declined:
            await _forget_loaded(daemon, loaded.name)
            raise
        if not (isinstance(reply, CommandReply) and reply.late):
            await _forget_loaded(daemon, loaded.name)
    return reply


async def _forget_loaded(daemon: StateStub, name: str) -> None:
    request = pb.ForgetRequest(aside=name, reason="it was read from a file", operator=operator())
    # An error is ignored. The saved copy then stays, but this kind of saved copy raises no alarm.
    with suppress(grpc.aio.AioRpcError):
        await call(daemon, request)


async def _restore(
    source: ConfigSource, pool: PoolView, request: RestoreStateRequest
) -> CommandReply | pb.OrderReply:
    reply = await _ask_leader(pool, request)
    if reply.needs_consent:
        if reply.consent_is_optional and not has_terminal():  # Scripts need no --yes in a pause.
            warn(f"warning: {reply.text}")
        else:
            _confirm(reply.text)
        request.may_stop = True
        return await _ask_leader(pool, request)
    if reply.HasField("needs_consent") or reply.late or request.cancel:
        return reply
    if request.next_job_id:
        return pb.OrderReply(ok=False, text=f"{OPTION} needs a leader: {reply.text}")
    done = await _restore_here(source, request)
    if done.ok and request.is_backup:
        done.text += f"; {NEW_POOL}; that option needs a leader"
    return done


async def _ask_leader(pool: PoolView, request: RestoreStateRequest) -> CommandReply:
    """Send the restore to the leader, through the member on this machine.

    Only a leader sets the optional field `needs_consent` of the reply. If that field is absent, no
    leader has answered, for example because HAD does not run here. Raises Failure if the call
    itself fails.
    """
    if problem := check_socket(pool.control_socket):
        return CommandReply(text=f"{problem.text}; {problem.remedy}")
    return await send(pool, request, None)


class Declined(Failure):
    """The user has not agreed, so nothing was done."""


def _confirm(what: str) -> None:
    """Print `what`, and ask "Go on?". Raises Declined after a no, or if there is no terminal."""
    if not has_terminal():
        raise Declined(f"refused: {what}; without a terminal, add --yes", Exit.REFUSED)
    print_line(f"{what}.", err=True)
    # asyncio's own handler would delay Ctrl-C until the question is answered.
    # A lost terminal means no, too, so that the caller can clean up.
    endings = signal.SIGINT, signal.SIGHUP, signal.SIGTERM
    handlers = {one: signal.signal(one, signal.default_int_handler) for one in endings}
    try:
        agrees = click.confirm("Go on?", err=True)
    except click.Abort, KeyboardInterrupt, OSError:
        agrees = False
    finally:
        for one, handler in handlers.items():
            signal.signal(one, handler)
    if not agrees:
        raise Declined("nothing was done", Exit.REFUSED)


async def _restore_here(source: ConfigSource, request: RestoreStateRequest) -> pb.OrderReply:
    """Let the local replication daemon restore a copy, because no leader has taken the request.

    The daemon refuses while a scheduler runs.
    """
    pool = pool_of(source)
    if check_socket(pool.state_dir / SOCKET) and not check_socket(pool.control_socket):
        raise Failure(
            "no leader has taken this command, and no replication daemon runs here: type it on a"
            f" head node where {REPLICATION_UNIT} runs",
            Exit.NO_ANSWER,
        )
    wanted = pb.FetchCopyRequest(
        name=request.name, member=request.member, prefer_own=True, unsaved=request.unsaved
    )
    async with daemon_of(source, warn) as daemon:
        fetched = await call(daemon, wanted)
    if not fetched.ok:
        return pb.OrderReply(ok=False, text=fetched.text)
    if fetched.warning:
        warn(fetched.warning)
    return await send_to_daemon(
        source, pb.RestoreRequest(version=fetched.name, reason=request.reason), warn
    )


@state.command()
@reason_option(required=True)
@order
async def adopt(source: ConfigSource, reason: str) -> pb.OrderReply:
    """Make the files on this head node the newest state.

    Use this command for the first start of a pool, after you have put a backup in place, or after
    you have moved the state to another disk. The scheduler must not run. The state that these files
    replace becomes a saved copy.
    """
    await wait_for_daemon(source)
    return await send_to_daemon(source, pb.AdoptRequest(reason=reason), warn)


ACCEPTANCES = {
    "accept_loss": pb.ACCEPTANCE_LOSS,
    "accept_empty_state": pb.ACCEPTANCE_EMPTY_STATE,
    "accept_unsaved": pb.ACCEPTANCE_UNSAVED,
    "accept_directory": pb.ACCEPTANCE_DIRECTORY,
}


@state.command()
@click.option(
    "--accept-loss",
    is_flag=True,
    help="Accept the loss of changes that this head node cannot fetch.",
)
@click.option(
    "--accept-empty-state", is_flag=True, help="Let the scheduler start with an empty state."
)
@click.option(
    "--accept-unsaved",
    is_flag=True,
    help="Replace files although there is no room for a saved copy of them.",
)
@click.option(
    "--accept-directory", is_flag=True, help="Confirm that the state has moved to another disk."
)
@reason_option(required=True)
@order
async def accept(source: ConfigSource, reason: str, **flags: bool) -> pb.OrderReply:
    """Agree to a risk that `hadelect status` asks about.

    Give exactly one of the --accept options. Your consent is valid only once, and only on this head
    node.
    """
    given = [ACCEPTANCES[name] for name, is_given in flags.items() if is_given]
    if len(given) != 1:
        names = ", ".join(f"--{name.replace('_', '-')}" for name in ACCEPTANCES)
        raise click.UsageError(f"give exactly one of {names}")
    return await send_to_daemon(source, pb.AcceptRequest(what=given[0], reason=reason), warn)


@state.command()
@click.argument("aside", metavar="NAME")
@click.option(
    "--pool",
    "in_pool",
    is_flag=True,
    help="Also delete it on the other head nodes, where it has the same content as here.",
)
@reason_option()
@order
async def forget(source: ConfigSource, aside: str, in_pool: bool, reason: str) -> pb.OrderReply:
    """Delete the saved copy NAME, and end its alarm.

    `hadelect state list` shows the names. Look at the saved copy first, because you cannot undo
    this command.
    """
    kind = pb.ForgetInPoolRequest if in_pool else pb.ForgetRequest
    return await send_to_daemon(source, kind(aside=aside, reason=reason), warn)


# --- Calls to the replication daemon ---


async def _list(source: ConfigSource) -> pb.StateReply:
    async with daemon_of(source, warn) as daemon:
        reply: pb.StateReply = await daemon.List(pb.StateRequest(), timeout=ANSWER_SECONDS)
    return reply


async def _entries(source: ConfigSource, version: str) -> list[pb.ShownEntry]:
    async with daemon_of(source, warn) as daemon:
        pages = daemon.Show(pb.ShowRequest(version=version))
        return [entry async for page in pages for entry in page.entries]


async def _watch(source: ConfigSource, form: str) -> None:
    """Print the list of versions after each change, and show a bar during a transfer."""
    printed = pb.StateReply()
    async with daemon_of(source, warn) as daemon:
        with TransferBar(quiet=form == "json") as bar:
            async for reply in daemon.Follow(pb.StateRequest()):
                bar.show(reply)
                reply.ClearField("progress")
                if (news := _without_ages(reply)) != printed:
                    printed = news
                    _print_state(reply, form)


def _without_ages(reply: pb.StateReply) -> pb.StateReply:
    """Return a copy of this reply without the lags, which change all the time."""
    news = pb.StateReply()
    news.CopyFrom(reply)
    for replica in (news.replica, *(peer.replica for peer in news.peers)):
        replica.ClearField("lag_ms")
    return news


def _print_state(reply: pb.StateReply, form: str) -> None:
    if form == "json":
        print_json(state_dict(reply))
    else:
        console().print(state_table(reply))


# --- JSON ---


def state_dict(reply: pb.StateReply) -> dict[str, Any]:
    """Return the JSON output of `state list`, including the empty fields."""
    fields = MessageToDict(
        reply, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )
    return dict(_numbers(fields))


_NUMBERS = ("term", "sequence", "lag_ms", "entries", "bytes", "of_bytes", "size")


def _numbers(value: Any, name: str = "") -> Any:
    """Turn the 64-bit numbers, which protobuf writes as strings, back into integers.

    `name` is the key under which `value` stands.
    """
    if isinstance(value, dict):
        return {key: _numbers(inner, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [_numbers(inner) for inner in value]
    return int(value) if name in _NUMBERS and isinstance(value, str) else value


def entry_dict(entry: pb.ShownEntry) -> dict[str, Any]:
    return {
        "root": entry.root,
        "path": entry.path.decode(errors="backslashreplace"),
        "kind": entry.kind,
        "mode": f"{entry.mode:04o}",
        "uid": entry.uid,
        "gid": entry.gid,
        "size": entry.size,
        "target": entry.target.decode(errors="backslashreplace") or None,
    }


# --- Tables ---


def state_table(reply: pb.StateReply) -> RenderableType:
    parts: list[RenderableType] = [Text(_headline(reply), style="bold")]
    if reply.replica.problem:
        parts.append(Text(f"problem: {reply.replica.problem}", style="bold red"))
    warnings = (*reply.replica.warnings, *reply.warnings)
    parts += [Text(f"warning: {text}", style="yellow") for text in warnings]
    if reply.HasField("progress"):
        parts.append(Text(_progress_text(reply.progress)))
    tables: dict[str, Sequence[Row]] = {
        "other head nodes:": [_peer_row(peer, reply.leader) for peer in reply.peers],
        "versions that are stored here:": [_version_row(kept) for kept in reply.versions],
        "saved copies that are stored here:": [_aside_row(aside) for aside in reply.asides],
    }
    for title, rows in tables.items():
        parts += [Text(), Text(title), Table(rows)] if rows else []
    return Group(*parts)


def _headline(reply: pb.StateReply) -> str:
    # The flag `Replica.ready` is not shown, because it is false even on a healthy standby while a
    # newer version is on its way.
    has_copy = reply.replica.HasField("version")
    text = f"{reply.member} has no copy"
    if has_copy:
        text = f"{reply.member} holds version {_version(reply.replica)}"
    if reply.leads:
        return f"{text}, leads term {reply.term}"
    lag = f", {_lag(reply.replica)}" if has_copy else ""
    return f"{text}{lag}; leader: {reply.leader or 'none'}"


def _lag(replica: pb.Replica) -> str:
    """Return the lag of a copy in words. As in `status`, a lag below one second is not shown."""
    seconds = replica.lag_ms / 1000
    return lag_in_words(seconds, age(seconds)) if seconds >= 1 else "current"


def _progress_text(progress: pb.Progress) -> str:
    total = f" of {size(progress.of_bytes)}" if progress.of_bytes else ""
    took = age(progress.seconds)
    return f"fetching version {_transfer(progress)}: {size(progress.bytes)}{total} after {took}"


def _transfer(progress: pb.Progress) -> str:
    return f"{_version(progress)} from {getattr(progress, 'from')}"


def _version(message: pb.Replica | pb.Progress | pb.KeptVersion) -> str:
    return f"{message.version.term}.{message.version.sequence}"


def _peer_row(peer: pb.PeerState, leader: str) -> dict[str, str | Text]:
    version = _version(peer.replica) if peer.replica.HasField("version") else "-"
    known = version != "-" and peer.reachable
    lag = "leader" if peer.member == leader else _lag(peer.replica)
    return {
        "MEMBER": peer.member,
        "VERSION": version,
        "LAG": lag if known else "-",
        "CONNECTED": Text(peer.trouble or "yes", style="red" if peer.trouble else ""),
    }


def _version_row(kept: pb.KeptVersion) -> dict[str, str]:
    return {
        "KEPT": _version(kept),
        "TAKEN": kept.taken_at,
        "ENTRIES": str(kept.entries),
        "SIZE": size(kept.bytes),
        "": "live" if kept.installed else "",
    }


def _aside_row(aside: pb.KeptAside) -> dict[str, str | Text]:
    return {
        "SAVED": Text(aside.name, style="yellow" if aside.concern == "alarm" else ""),
        "KIND": aside.concern,
        "TAKEN": aside.taken_at,
        "WHERE": aside.path,
        "WHY": aside.because,
    }


def _entry_row(entry: pb.ShownEntry) -> dict[str, str]:
    shown = entry_dict(entry)
    name = entry.root + ("/" if entry.path else "") + shown["path"]
    return {
        "KIND": entry.kind,
        "MODE": shown["mode"],
        "UID": str(entry.uid),
        "GID": str(entry.gid),
        "SIZE": size(entry.size),
        "NAME": f"{name} -> {shown['target']}" if entry.target else name,
    }


def size(number: float) -> str:
    """Return a number of bytes in a short form for a table, such as "2.0 KiB"."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if number < 1024:
            return f"{number:.0f} {unit}" if unit == "B" else f"{number:.1f} {unit}"
        number /= 1024
    return f"{number:.1f} TiB"


class TransferBar(Progress):
    """Shows the progress of a transfer of the state, but only on a terminal."""

    def __init__(self, *, quiet: bool) -> None:
        target = console()
        super().__init__(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            DownloadColumn(binary_units=True),
            TransferSpeedColumn(),
            TimeRemainingColumn(),
            console=target,
            disable=quiet or not target.is_terminal,
            transient=True,
        )

    def show(self, reply: pb.StateReply) -> None:
        """Show the transfer that this reply reports, and remove the bar of any earlier transfer."""
        now = reply.progress
        transfer = printable(_transfer(now)) if reply.HasField("progress") else ""
        for task in self.tasks:
            if task.description != transfer:
                self.remove_task(task.id)
        if transfer:
            task_id = self.task_ids[0] if self.task_ids else self.add_task(transfer)
            self.update(task_id, completed=now.bytes, total=now.of_bytes or None)
