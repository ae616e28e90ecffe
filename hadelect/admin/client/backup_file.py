"""Carries the bytes of a backup between its file and the replication daemon on this machine."""

import asyncio
import contextlib
import errno
import os
import re
import secrets
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

import grpc.aio

from hadelect.admin.client.calls import reason_of
from hadelect.admin.client.failure import Exit, Failure
from hadelect.config.state_links import link_warning
from hadelect.core.fault_names import FaultName
from hadelect.pb import replication_pb2 as pb
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.reports.faults.fault import Fault

REQUEST_BYTES = 120 << 10  # Must stay below MAX_REQUEST of the replication daemon.
NOT_WRITTEN, NOT_RESTORED = "no backup was written", "nothing was restored"
# The names that `status` may advise. A file in the working directory must not take their place.
COPY_NAME = re.compile(
    r"((drill-|precaution-)?\d+\.\d+|earlier-files|none-written)(-files|-written)?(-\d+)?"
)


def is_backup(name: str) -> bool:
    """Return whether the NAME of `state restore` means a file, and not a version or saved copy."""
    is_saved_copy = Path(name).parent.parts[-2:] == ("replication", "aside")
    is_file = is_file_here(name) and not COPY_NAME.fullmatch(name)
    return not is_saved_copy and ("/" in name.rstrip("/") or name.endswith(".tar") or is_file)


def is_file_here(name: str) -> bool:
    return os.path.isfile(name)  # noqa: PTH113 - Unlike Path.is_file, this never raises.


@contextlib.contextmanager
def _failures(path: Path, consequence: str, code: Exit) -> Iterator[None]:
    """Turn an OSError or a gRPC error into a Failure. `code` is the exit code for an OSError."""
    try:
        yield
    except OSError as error:
        raise Failure(f"{consequence}: {path}: {error.strerror}", code) from None
    except grpc.aio.AioRpcError as error:
        is_gone = error.code() is grpc.StatusCode.UNAVAILABLE
        text = f"{consequence}: the replication daemon has not finished ({reason_of(error)})"
        raise Failure(text, Exit.NO_ANSWER if is_gone else Exit.REFUSED) from None


# --- Writing ---


def path_of(name: str) -> Path:
    """Return the path for a new backup. Raises Failure if `name` is "-" or ends with a slash."""
    if name == "-" or name.endswith("/"):
        what = "the standard output" if name == "-" else "a directory"
        raise Failure(f"{NOT_WRITTEN}: {name} means {what}; name a plain file", Exit.CANNOT_WRITE)
    return Path(name)


async def write(daemon: StateStub, path: Path, faults: Iterable[Fault]) -> pb.BackupResult:
    """Write a backup to `path`. After a Failure, whatever was at `path` is still there."""
    with _failures(path, NOT_WRITTEN, Exit.CANNOT_WRITE):
        own = await daemon.List(pb.StateRequest())
        _check_place(path, map(Path, own.roots))
        with _replacing(path) as file:
            last = pb.BackupReply()
            request = pb.BackupRequest(device=os.fstat(file.fileno()).st_dev)
            async for last in daemon.Backup(request):
                file.write(last.content)
            if not last.result.ok:
                code = Exit.CANNOT_WRITE if last.result.lacks_room else Exit.REFUSED
                raise Failure(f"{NOT_WRITTEN}: {last.result.text}", code)
    last.result.warnings.extend(_omissions(own, faults))
    return last.result


def _omissions(own: pb.StateReply, faults: Iterable[Fault]) -> Iterator[str]:
    """Yield the warnings about files that no version has, besides the daemon's own warnings."""
    for fault in faults:
        is_omission = fault.name in {FaultName.FILES_UNREADABLE, FaultName.STATE_LINK}
        if is_omission and fault.member != own.member:
            yield fault.text
    # Only a leader searches for links by itself.
    if not own.leader and (links := link_warning(list(map(Path, own.roots)))):
        yield links


def _check_place(path: Path, roots: Iterable[Path]) -> None:
    why = ""
    with contextlib.suppress(FileNotFoundError):
        if not stat.S_ISREG(path.lstat().st_mode):
            why = "is a directory, a link or a device; name a plain file"
    place = path.parent.resolve() / path.name
    if any(place.is_relative_to(root.resolve()) for root in roots):
        why = "is a part of the state; name a file outside STATE_FILE"
    if why:
        raise Failure(f"{NOT_WRITTEN}: {path} {why}", Exit.CANNOT_WRITE)


@contextlib.contextmanager
def _replacing(path: Path) -> Iterator[BinaryIO]:
    """Yield a new file that only its owner can read. After the block, it replaces `path`."""
    partial = f".hadelect-{secrets.token_hex(8)}.partial"
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with open(_create(directory, partial), "wb") as file:
            created = os.fstat(file.fileno())
            if created.st_mode & 0o077:
                raise OSError(errno.EPERM, "its file system would let other users read it")
            yield file
            file.flush()
            os.fsync(file.fileno())
            if not created.st_nlink:
                os.link(f"/proc/self/fd/{file.fileno()}", partial, dst_dir_fd=directory)
        os.replace(partial, path.name, src_dir_fd=directory, dst_dir_fd=directory)
        os.fsync(directory)
    finally:
        with contextlib.suppress(OSError):
            os.unlink(partial, dir_fd=directory)
        os.close(directory)


def _create(directory: int, name: str) -> int:
    """Create a file, if possible without a name, so that a killed command leaves nothing behind."""
    try:
        return os.open(".", os.O_WRONLY | os.O_TMPFILE, 0o600, dir_fd=directory)
    except OSError:  # NFS has no such files.
        return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)


# --- Reading ---


async def load(daemon: StateStub, path: Path) -> pb.LoadedBackup:
    """Let the daemon check the whole file, and store it as a saved copy. Raises Failure."""
    with _failures(path, NOT_RESTORED, Exit.NO_INPUT), path.open("rb") as file:
        call = daemon.LoadBackup()
        reply = await call.read()
        while isinstance(reply, pb.LoadBackupReply) and not reply.HasField("result"):
            # If the call has ended, the write fails. The next read then gives the reason.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(pb.LoadBackupRequest(content=file.read(REQUEST_BYTES)))
            reply = await call.read()
    result: pb.LoadedBackup = reply.result
    if not result.ok:
        raise Failure(f"{NOT_RESTORED}: {path}: {result.text}", Exit.REFUSED)
    return result
