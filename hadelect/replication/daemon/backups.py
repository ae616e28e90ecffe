"""Streams the newest version to `hadelect state backup`, and a backup back into a saved copy.

The command itself writes and reads the file. So this daemon needs no access to the file, which a
sandbox or a file server may deny, and never waits for that disk.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc.aio

from hadelect import __version__
from hadelect.config.model import Config
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication import lag_limits
from hadelect.core.reported_fault import texts_of
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Millis, Name
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.daemon.copy_finder import CopyFinder
from hadelect.replication.daemon.driver import Driver
from hadelect.replication.daemon.local_had import LocalHad
from hadelect.replication.files.disk import NoRoomToSaveError, StoreError
from hadelect.replication.files.manifest import InvalidFromPeer
from hadelect.replication.network import root_order
from hadelect.replication.network.accounts import account_faults, own_accounts
from hadelect.replication.network.transfer import TransferDeps, next_batch
from hadelect.replication.network.wire import PART_BYTES, Account
from hadelect.replication.store import named_copy
from hadelect.replication.store.backup_file import Backup, Manifest, archive
from hadelect.replication.store.named_copy import Content, Delivery
from hadelect.replication.store.saved_copies import LOADED
from hadelect.replication.store.version_store import KeptVersion
from hadelect.system.clock import stamp_of
from hadelect.system.text import printable
from hadelect.system.threads import in_a_daemon_thread

PIECE_COST = 1024  # Each header and each piece of a file counts as so many bytes more in a part.
IDLE_SECONDS = 120.0  # A command that sends nothing for this long no longer blocks other restores.
# A command that takes nothing for this long no longer keeps the version of its backup on our disk.
UNREAD_SECONDS = 3600.0
TAR_BYTES = 1024  # An entry's header and padding take about so much of a backup.


class NoBackup(Exception):
    """This head node has no version that is fit for a backup. The message says why."""


@frozen_struct
class Backups:
    config: Callable[[], Config]
    driver: Driver
    local: LocalHad
    finder: CopyFinder
    deps: TransferDeps

    # --- Making a backup ---

    async def send(self, request: pb.BackupRequest, context: Any) -> None:
        """Answer the gRPC call Backup with the bytes of a backup file, and then with the result."""
        try:
            lag_ms = self._require_fresh_copy()
            newest = await self._newest()
            await self._require_room(newest, request.device)
            result = await self._send(newest, context)
            result.lag_ms = lag_ms
        except (NoBackup, StoreError) as error:
            lacks_room = isinstance(error, NoRoomToSaveError)
            result = pb.BackupResult(ok=False, text=str(error), lacks_room=lacks_room)
        except TimeoutError:
            await context.abort(grpc.StatusCode.ABORTED, "the command has stopped reading")
            return
        await context.write(pb.BackupReply(result=result))

    def _require_fresh_copy(self) -> Millis:
        """Return the lag of the local copy, or raise NoBackup if the copy is unfit for a backup."""
        replica, leads = self.driver.replica, self.local.update.leads
        if replica.version is None:
            raise NoBackup(f"{self.driver.rules.me} has no copy of the state yet")
        # The lag is 0 on a leader that can take no version, and stands still on a standby that is
        # cut off. The age grows in both cases, but also in a pool that is merely stopped. So the
        # age is used only on a leader that has started its scheduler, or if a peer is unreachable.
        lag_ms = replica.lag_ms
        if (leads and self.local.update.started) or replica.unreachable:
            lag_ms = max(lag_ms, self.driver.age_ms)
        if lag_limits.is_too_long(lag_ms, self.driver.rules.max_lag_ms):
            raise NoBackup(self._why_stale(lag_ms, [name for name, _ in replica.unreachable]))
        # The lag is checked first, because the `problem` of an old copy has advice for a start of
        # the scheduler, which does not help with a backup.
        if replica.problem:
            raise NoBackup(replica.problem.text)
        # A hindrance that is also shown as a warning means that the scheduler may be writing to
        # files that are not replicated.
        if leads and replica.hindrance in texts_of(replica.warnings):
            raise NoBackup(replica.hindrance)
        return lag_ms

    def _why_stale(self, lag_ms: Millis, away: list[Name]) -> str:
        rules = self.driver.rules
        behind = "an unknown time" if lag_limits.is_unknown(lag_ms) else f"{lag_ms / 1000:.0f} s"
        stale = (
            f"the copy of {rules.me} is stale: it may lack the changes of {behind}, and"
            f" REPLICATION_MAX_LAG allows {rules.max_lag_ms / 1000:g} s"
        )
        if not away or self.local.update.leader is not None:
            return f"{stale}; see `{HADELECT} status`, or make the backup on another head node"
        return (
            f"{stale}. A scheduler may have run on {' or '.join(away)}, whose replication daemon"
            " does not answer. Start that daemon, or make the backup when the pool has a leader"
            " again. While no scheduler runs here, you can also copy STATE_FILE with `cp -a`"
        )

    async def _newest(self) -> KeptVersion:
        versions = await self.deps.worker.do(self.deps.store.versions)
        newest = next((kept for kept in versions if kept.live), None)
        if newest is None or not newest.size:
            raise NoBackup("the state is empty")
        return newest

    async def _require_room(self, kept: KeptVersion, device: int) -> None:
        size, check = kept.size + kept.entries * TAR_BYTES, self.deps.store.restore_check
        await self.deps.worker.do(lambda: check.admit_backup(size, device))

    async def _send(self, kept: KeptVersion, context: Any) -> pb.BackupResult:
        version = kept.lineage.version
        async with self.finder.exchange.opened(version) as items:
            manifest = await in_a_daemon_thread("backup", lambda: self._manifest_of(kept))
            pieces = archive(manifest, items)
            # The upload thread also serves the standbys, so it reads only one part at a time.
            while part := await self.deps.upload_worker.do(lambda: _next_part(pieces)):
                async with asyncio.timeout(UNREAD_SECONDS):
                    await context.write(pb.BackupReply(content=part))
        warnings = texts_of(self.driver.replica.warnings)
        return pb.BackupResult(ok=True, version=str(version), warnings=warnings)

    def _manifest_of(self, kept: KeptVersion) -> Manifest:
        config, version = self.config(), kept.lineage.version
        accounts = own_accounts(config.controllee.user, config.state_paths)
        return Manifest(
            release=__version__,
            pool=config.pool,
            scheduler=config.controllee.name,
            member=config.me.name,
            made_at=int(time.time()),
            version=str(version),
            state_file=tuple(map(str, config.state_paths)),
            users={one.name: one.number for one in accounts if not one.is_group},
            groups={one.name: one.number for one in accounts if one.is_group},
            digest=version.digest,
            entries=kept.entries,
            bytes=kept.size,
        )

    # --- Loading a backup for a restore ---

    async def load(self, context: Any) -> pb.LoadedBackup:
        """Ask the caller of LoadBackup for the file, and store its content as a saved copy."""
        loop = asyncio.get_running_loop()

        def more() -> bytes:
            return asyncio.run_coroutine_threadsafe(_ask_for_more(context), loop).result()

        def admit(content: Content) -> None:
            asyncio.run_coroutine_threadsafe(self.finder.admit(content), loop).result()

        async with self.finder.one_at_a_time:
            loading = in_a_daemon_thread("backup", lambda: self._load(more, admit))
            try:
                return await asyncio.shield(loading)
            except (InvalidFromPeer, StoreError) as error:
                return pb.LoadedBackup(ok=False, text=printable(str(error)))
            finally:  # The thread must have cleaned up before the next copy arrives.
                await asyncio.gather(loading, return_exceptions=True)

    def _load(self, more: Callable[[], bytes], admit: Callable[[Content], None]) -> pb.LoadedBackup:
        config, backup = self.config(), Backup(more)
        manifest = backup.manifest
        if why := next(_misfits(manifest, config), ""):
            raise InvalidFromPeer(why)
        admit(manifest.content)
        # Another command may be restoring the same file, so each gets a copy of its own.
        name = f"{LOADED}{manifest.version}-{secrets.token_hex(2)}"
        because = "it was read from a backup for a restore"
        wanted = Delivery(name, because, manifest.content, manifest.made_at)
        named_copy.receive(self.deps.store, config.state_paths, wanted, backup.items())
        text = f"version {manifest.version} of {manifest.member}, {stamp_of(manifest.made_at)}"
        loaded = pb.LoadedBackup(ok=True, text=printable(text), name=name, member=config.me.name)
        if manifest.pool != config.pool:  # A pool that was set up anew may have a new name.
            loaded.warning = printable(
                f"it is a backup of the pool {manifest.pool}, not of {config.pool}"
            )
        return loaded


def _next_part(pieces: Iterator[bytes]) -> bytes:
    return b"".join(next_batch(pieces, PART_BYTES, lambda piece: len(piece) + PIECE_COST))


async def _ask_for_more(context: Any) -> bytes:
    """Return the next bytes of the file, or b"" if the file ends or the caller is gone."""
    try:
        async with asyncio.timeout(IDLE_SECONDS):
            await context.write(pb.LoadBackupReply())
            request = await context.read()
    except TimeoutError, grpc.aio.BaseError, asyncio.CancelledError:
        return b""
    return request.content if isinstance(request, pb.LoadBackupRequest) else b""


def _misfits(manifest: Manifest, config: Config) -> Iterator[str]:
    """Yield each reason why this pool's scheduler could not use the files of the backup."""
    scheduler, ours = config.controllee.name, config.state_paths
    if manifest.scheduler.upper() != scheduler.upper():
        yield f"it is a backup of {manifest.scheduler}, but this pool runs {scheduler}"
    theirs = [Path(root) for root in manifest.state_file]
    digests = root_order.path_digests(theirs), root_order.name_digests(theirs)
    if len(theirs) != len(ours) or root_order.misplaced_among(ours, *digests):
        yield (
            f"it was made with STATE_FILE = {', '.join(manifest.state_file)}; this pool's"
            " STATE_FILE must list as many paths, in the same order"
        )
    accounts = [Account(*user, is_group=False) for user in manifest.users.items()]
    accounts += [Account(*group, is_group=True) for group in manifest.groups.items()]
    yield from account_faults(Name("the machine that made the backup"), accounts)
