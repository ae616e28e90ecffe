"""Creates the lock at HAD_LOCK_FILE if the members cannot do that themselves: `hadelect lock`."""

import asyncio
from pathlib import Path

import click

from hadelect.admin.client.calls import ask, require_no_other_pool
from hadelect.admin.client.config_source import ConfigSource
from hadelect.admin.client.orders import operator
from hadelect.admin.client.targets import pool_to_change
from hadelect.cli.admin import local_order
from hadelect.cli.options import reason_option
from hadelect.config.model import PoolView
from hadelect.config.shared_place import is_private, unmounted
from hadelect.had.lock_file import LockDirectory
from hadelect.pb.control_pb2 import CommandReply


@click.group()
def lock() -> None:
    """Create the lock of a pool in mode lock (HAD_ARBITRATION = lock)."""


@lock.command()
@click.option(
    "--exported",
    is_flag=True,
    help="Allow a lock on a local disk, because the other head nodes mount this disk.",
)
@reason_option()
@local_order
async def create(source: ConfigSource, exported: bool, reason: str) -> CommandReply:
    """Create the lock, or use the one that exists.

    The lock is at HAD_LOCK_FILE. You need this command if the pool starts for the first time while
    another head node is off, or if the lock is gone for ever. First make sure that the shared file
    system is mounted here, and that no other head node runs a scheduler.

    The exit code is 0 if the command is done, and 1 if it was refused or has failed.
    """
    pool = pool_to_change(source)
    await require_no_other_pool(pool)
    if pool.lock_file is None:
        return CommandReply(ok=False, text="this pool has no lock: HAD_ARBITRATION is not lock")
    if refusal := await _refusal(pool, pool.lock_file, exported=exported):
        return CommandReply(ok=False, text=refusal)
    directory = LockDirectory(pool.lock_file, pool.state_dir)
    try:
        await asyncio.to_thread(directory.create, f"{reason or 'no reason given'} ({operator()})")
    except OSError as error:
        return CommandReply(ok=False, text=str(error))
    text = f"this member uses {directory.path}; the others learn that when it leads"
    return CommandReply(ok=True, text=text)


async def _refusal(pool: PoolView, lock_file: Path, *, exported: bool) -> str:
    """Return why the lock must not be created from this machine now, or "" if it may."""
    if mount := unmounted(lock_file):
        return f"{mount} is not mounted: mount it"
    if not exported and (kind := is_private(lock_file, pool.members)):
        return (
            f"{lock_file.parent} is on a disk of this machine ({kind}): mount the shared file"
            " system; add --exported only if the others mount this disk"
        )
    answers = await ask(pool)
    leader = next((reply.leader for reply in answers.replies if reply.leader), "")
    holds = answers.local and any(
        reply.answered_by == reply.paused.holder == leader for reply in answers.replies
    )
    # `holds` means that this member leads in a pause or after `disable`. Such a leader needs no
    # lock, so it may create one.
    if leader and not holds:
        return (
            f"{leader} leads: mount the file system that has its lock; if that lock is lost, type"
            " this command on the leader"
        )
    return ""
