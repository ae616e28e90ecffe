"""Saves a copy of the scheduler's state on the leader, before a drill or an upgrade."""

import os
import subprocess
from pathlib import Path

import grpc.aio

from hadelect.config.model import Config
from hadelect.core.replication.room import Amount, lacking_for_copy
from hadelect.net.transport import reason
from hadelect.pb.control_pb2 import CommandReply
from hadelect.pb.replication_pb2 import SaveRequest
from hadelect.pb.replication_pb2_grpc import StateStub
from hadelect.system.commands import run_command
from hadelect.system.disks import disk_of
from hadelect.system.files import sync_directory, sync_file
from hadelect.system.paths import exists
from hadelect.system.threads import in_a_daemon_thread

# These files in HAD_STATE_DIR are the copies of a state that is not replicated.
DRILL_ARCHIVE, UPGRADE_ARCHIVE = "drill.tar", "upgrade.tar"
UPGRADE_SECONDS = 300.0  # After this time, the scheduler starts without a copy.
# GNU tar exits with this code if files changed while it read them. The archive is still complete.
# `du` uses the same code if a file has vanished, which is harmless, and if a file cannot be read.
# An unreadable file still fails the copy, because tar then exits with 2.
FILES_CHANGED = 1


async def save_before_drill(config: Config, operator: str, seconds: float) -> CommandReply:
    return await _save(config, SaveRequest(operator=operator), DRILL_ARCHIVE, seconds)


async def save_before_upgrade(config: Config, because: str) -> CommandReply:
    request = SaveRequest(operator="hadelect", reason=f"saved before an upgrade: {because}")
    return await _save(config, request, UPGRADE_ARCHIVE, UPGRADE_SECONDS)


async def _save(config: Config, request: SaveRequest, name: str, seconds: float) -> CommandReply:
    """Have the replication daemon save a copy, or else write the archive `name`.

    `seconds` is the time limit for the daemon, or for each program that is run.
    """
    if config.replication is not None:
        return await _save_version(config.replication_socket, request, seconds)
    if not config.state_files:
        return CommandReply(ok=True, text="no copy is saved: STATE_FILE is not set")
    archive = config.state_dir / name
    try:
        await in_a_daemon_thread("copy", lambda: _archive(config.state_files, archive, seconds))
    except (OSError, subprocess.TimeoutExpired) as error:
        return CommandReply(ok=False, text=f"no copy of the state can be saved: {error}")
    return CommandReply(ok=True, text=f"a copy of the state is in {archive}")


async def _save_version(socket: Path, request: SaveRequest, seconds: float) -> CommandReply:
    try:
        async with grpc.aio.insecure_channel(f"unix:{socket}") as channel:
            saved = await StateStub(channel).Save(request, timeout=seconds)
    except grpc.aio.AioRpcError as error:
        text = f"the replication daemon has saved no copy ({reason(error)}): restart it"
        return CommandReply(ok=False, text=text)
    return CommandReply(ok=saved.ok, text=saved.text)


def _archive(roots: tuple[Path, ...], archive: Path, seconds: float) -> None:
    """Write the files below `roots` into the tar file `archive`. Raises OSError or TimeoutExpired.

    The previous archive is kept too. The previous drill or upgrade may have damaged the state, and
    the new archive would then have only the damaged files.
    """
    paths = [os.path.realpath(root, strict=True) for root in roots]
    sizes = _output(["du", "-scB1", "--apparent-size", *paths], seconds).splitlines()
    # The size is doubled, because tar pads each file.
    needed = Amount(int(sizes[-1].split()[0]) * 2, 1)
    if lacking := lacking_for_copy(disk_of(archive.parent), needed):
        raise OSError(f"{lacking} more must be free in {archive.parent}")
    new = archive.with_suffix(".new")
    try:
        new.touch(mode=0o600)
        _output(["tar", "-cPf", str(new), *paths], seconds)
        sync_file(new)
        if exists(archive):
            archive.replace(archive.with_suffix(".tar.old"))
        new.replace(archive)
        sync_directory(archive.parent)
    finally:
        new.unlink(missing_ok=True)


def _output(command: list[str], seconds: float) -> str:
    """Run `du` or `tar`, and return its output. Raises OSError if it fails, or TimeoutExpired."""
    done = run_command(command, seconds)
    if done.returncode not in {0, FILES_CHANGED}:
        raise OSError(done.stderr.strip().partition("\n")[0])
    return done.stdout
