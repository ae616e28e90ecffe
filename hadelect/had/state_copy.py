"""Saves a copy of the scheduler's state on the leader, before a drill or an upgrade.

A copy may take as long as it makes progress.
"""

import contextlib
import os
import subprocess
from pathlib import Path

import grpc.aio

from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.replication.room import Amount, lacking_for_copy
from hadelect.core.texts.pool_name import HADELECT
from hadelect.net.transport import reason
from hadelect.pb.control_pb2 import CommandReply
from hadelect.pb.replication_pb2 import SaveRequest
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.state_dir.replication_progress import DaemonProgress
from hadelect.system.commands import start_process
from hadelect.system.disks import disk_of
from hadelect.system.files import sync_directory, sync_file
from hadelect.system.paths import exists
from hadelect.system.progress import process_time_ns
from hadelect.system.threads import in_a_daemon_thread

# These files in HAD_STATE_DIR are the copies of a state that is not replicated.
DRILL_ARCHIVE, UPGRADE_ARCHIVE = "drill.tar", "upgrade.tar"
# A copy fails if it makes no progress for this long.
HUNG_SECONDS = 300.0
HANGS = "it has made no progress for {:g} s"
# GNU tar exits with this code if files changed while it read them. The archive is still complete.
# `du` uses the same code if a file has vanished, which is harmless, and if a file cannot be read.
# An unreadable file still fails the copy, because tar then exits with 2.
FILES_CHANGED = 1


async def save_before_drill(config: Config, operator: str) -> CommandReply:
    return await _save(config, SaveRequest(operator=operator), DRILL_ARCHIVE)


async def save_before_upgrade(
    config: Config, because: str, state: tuple[Path, ...], *, has_version: bool
) -> CommandReply:
    """Save a copy. `state` is the scheduler's own idea of its files, or () if it has none.

    Those files are archived if STATE_FILE is not set, or if the replication daemon has no version
    that it could save.
    """
    if state and not (config.replication and has_version):
        config = replace(config, replication=None, state_files=config.state_paths or state)
    request = SaveRequest(operator="hadelect", reason=f"saved before an upgrade: {because}")
    return await _save(config, request, UPGRADE_ARCHIVE)


async def _save(config: Config, request: SaveRequest, name: str) -> CommandReply:
    """Have the replication daemon save a copy, or else write the archive `name`."""
    if config.replication is not None:
        return await _save_version(config, request)
    if not config.state_files:
        return CommandReply(ok=True, text="no copy is saved: STATE_FILE is not set")
    archive = config.state_dir / name
    try:
        await in_a_daemon_thread("copy", lambda: _archive(config.state_files, archive))
    except OSError as error:
        return CommandReply(ok=False, text=f"no copy of the state can be saved: {error}")
    return CommandReply(ok=True, text=f"a copy of the state is in {archive}")


async def _save_version(config: Config, request: SaveRequest) -> CommandReply:
    try:
        async with (
            grpc.aio.insecure_channel(f"unix:{config.replication_socket}") as channel,
            DaemonProgress(config.state_dir).timeout(HUNG_SECONDS),
        ):
            saved = await StateStub(channel).Save(request)
    except grpc.aio.AioRpcError as error:
        why = reason(error)
    except TimeoutError:
        why = HANGS.format(HUNG_SECONDS)
    else:
        return CommandReply(ok=saved.ok, text=saved.text)
    text = f"the replication daemon has saved no copy ({why}); see `{HADELECT} status`"
    return CommandReply(ok=False, text=text)


def _archive(roots: tuple[Path, ...], archive: Path) -> None:
    """Write the files below `roots` into the tar file `archive`. Raises OSError.

    The previous archive is kept too. The previous drill or upgrade may have damaged the state, and
    the new archive would then have only the damaged files.
    """
    paths = [os.path.realpath(root, strict=True) for root in roots]
    sizes = _output(["du", "-scB1", "--apparent-size", *paths]).splitlines()
    # The size is doubled, because tar pads each file.
    needed = Amount(int(sizes[-1].split()[0]) * 2, 1)
    if lacking := lacking_for_copy(disk_of(archive.parent), needed):
        raise OSError(f"{lacking} more must be free in {archive.parent}")
    new = archive.with_suffix(".new")
    try:
        new.touch(mode=0o600)
        _output(["tar", "-cPf", str(new), *paths])
        sync_file(new)
        if exists(archive):
            archive.replace(archive.with_suffix(".tar.old"))
        new.replace(archive)
        sync_directory(archive.parent)
    finally:
        new.unlink(missing_ok=True)


def _output(command: list[str]) -> str:
    """Run `du` or `tar`, and return its output. Raises OSError if it fails or hangs."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with start_process(command, start_new_session=True, **pipes) as process:
        if (written := _while_it_works(process)) is None:
            process.kill()
            raise OSError(f"{command[0]} is killed, because {HANGS.format(HUNG_SECONDS)}")
    output, errors = (one.decode(errors="replace") for one in written)
    if process.returncode not in {0, FILES_CHANGED}:
        raise OSError(errors.strip().partition("\n")[0])
    return output


def _while_it_works(process: subprocess.Popen[bytes]) -> tuple[bytes, bytes] | None:
    """Return stdout and stderr when the process has exited, or None if it hangs."""
    before = -1
    while (used := process_time_ns(process.pid)) != before:
        before = used
        with contextlib.suppress(subprocess.TimeoutExpired):
            return process.communicate(timeout=HUNG_SECONDS)
    return None
