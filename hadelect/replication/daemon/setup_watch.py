"""Watches for set-ups that cannot work: warns of them, and keeps the store from doing harm.

A warning goes when its cause does. None of them keeps the daemon or a scheduler from starting.
A member whose scheduler would not start on the state takes no part in a planned move.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from itertools import chain
from pathlib import Path

from hadelect.config import state_faults
from hadelect.config.errors import ConfigError
from hadelect.config.model import Config, ControlleeSpec
from hadelect.config.mounts import file_system_of
from hadelect.config.shared_place import LOCAL_FILE_SYSTEMS
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.events import Event, SharesFiles, Warned
from hadelect.core.vocabulary import Name
from hadelect.replication.network.accounts import account_faults, own_accounts
from hadelect.replication.network.shared_files import (
    Exchange,
    FileComparison,
    Sharing,
    SharingMembers,
)
from hadelect.replication.network.wire import Account
from hadelect.runtime.threads import NoThreadError, in_a_daemon_thread
from hadelect.schedulers.state_faults import crowded_state, scheduler_faults
from hadelect.schedulers.table import program_of

CHECK_SECONDS = 10.0  # Between two checks of paths and accounts.
SCHEDULER_SECONDS = 9.0  # Between two looks at the scheduler's configuration.
PROGRAM_SECONDS = 60.0  # The same, if each look runs a program.


@frozen_struct
class SetupDeps:
    config: Callable[[], Config]  # The one in force.
    read_scheduler: Callable[[], ControlleeSpec]  # It reads files, and may raise ConfigError.
    peers: Callable[[], tuple[Name, ...]]
    leads: Callable[[], bool]
    submit: Callable[[Event], None]
    warn: Callable[[str], None]


class SetupWatch:
    """Implements peers.SetupCheck. Create it inside a running event loop."""

    def __init__(self, deps: SetupDeps) -> None:
        config = deps.config()
        assert config.replication is not None
        self._deps = deps
        self._roots = config.replication.roots
        self._comparison = FileComparison(Name(config.me.name), self._roots)
        self._members = SharingMembers(config.state_dir, deps.warn)
        self._sharing: tuple[Name, ...] = ()
        self._uncompared: dict[Name, bool] = {}  # Whether the log has said so.
        self._warned: dict[str, tuple[str, ...]] = {}
        self._paths_due, self._scheduler_due = asyncio.Event(), asyncio.Event()
        self._peer_accounts: dict[Name, tuple[Account, ...]] = {}
        self.accounts: tuple[Account, ...] = ()  # Ours, for the peers.

    def start(self) -> None:
        """Call before any peer is up. Raises NewerError."""
        self._members.read()
        self._tell_sharing()

    def check_again(self) -> None:
        """The configuration or the members have changed."""
        self._tell_sharing()
        self._paths_due.set()
        self._scheduler_due.set()

    def close(self) -> None:
        self._comparison.close()
        self._members.close()

    # --- For the store, in its thread ---

    def obstacle(self, replaces: bool) -> str:
        """Why the store must not write now; "" = it may. See Store.obstacle."""
        found: Iterable[str] = state_faults.mounts_in_shadows(self._roots)
        if replaces:
            shared = () if self._deps.leads() else self._sharing_faults()
            found = chain(shared, state_faults.mounts_in_state(self._roots), found)
        return next(iter(found), "")

    # --- Files that a peer shares ---

    async def compare_files(self, peer: Name, connection: bytes, exchange: Exchange | None) -> None:
        sharing = Sharing.UNKNOWN
        if exchange is not None:
            sharing = await self._comparison.compare(peer, connection, exchange)
        self._members.learn(peer, sharing)
        self._tell_sharing()
        if sharing is Sharing.UNKNOWN and peer not in self._uncompared:
            self._uncompared[peer] = False
            self._paths_due.set()

    async def _log_uncompared(self) -> None:
        """Only for the log: a directory on a file server may well be this member's own."""
        for peer in [peer for peer, logged in self._uncompared.items() if not logged]:
            for root in await in_a_daemon_thread("setup", lambda: _not_local(self._roots)):
                self._deps.warn(
                    f"STATE_FILE {root} may be on a file server, and it cannot be tested whether"
                    f" {peer} uses it, too; make sure that it does not"
                )
            self._uncompared[peer] = True

    def _tell_sharing(self) -> None:
        sharing = self._members.among(self._deps.peers())
        if sharing != self._sharing:
            self._sharing = sharing
            self._deps.submit(SharesFiles(sharing))
            self._warn("shared", self._sharing_faults())

    def _sharing_faults(self) -> tuple[str, ...]:
        if not (sharing := self._sharing):
            return ()
        text = (
            f"STATE_FILE ({', '.join(map(str, self._roots))}) has files that {', '.join(sharing)}"
            " uses, too, so this member keeps no copy; give each member a directory of its own and"
            " restart its replication daemon, or turn HAD_USE_REPLICATION off"
        )
        return (text,)

    # --- Checks that are repeated ---

    def heard_accounts(self, peer: Name, accounts: tuple[Account, ...]) -> None:
        if accounts != self._peer_accounts.get(peer):
            self._peer_accounts[peer] = accounts
            self._paths_due.set()

    async def run(self) -> None:
        """Never returns."""
        is_costly = program_of(self._deps.config().controllee).asks_a_tool
        seconds = PROGRAM_SECONDS if is_costly else SCHEDULER_SECONDS
        await asyncio.gather(
            _repeat(self._check_paths, self._paths_due, CHECK_SECONDS),
            _repeat(self._check_scheduler, self._scheduler_due, seconds),
        )

    async def _check_paths(self) -> None:
        user, roots, known = self._deps.config().controllee.user, self._roots, self._peer_accounts
        theirs = [(peer, known.get(peer, ())) for peer in self._deps.peers()]

        def check() -> tuple[tuple[Account, ...], tuple[str, ...], tuple[str, ...]]:
            others = tuple(text for one in theirs for text in account_faults(*one))
            return own_accounts(user, roots), tuple(state_faults.path_faults(roots)), others

        self.accounts, paths, accounts = await in_a_daemon_thread("setup", check)
        self._warn("paths", paths)
        self._warn("accounts", accounts)
        await self._log_uncompared()

    async def _check_scheduler(self) -> None:
        """The files are read anew, because HAD may have reloaded them without this daemon."""

        def check() -> tuple[tuple[str, ...], tuple[str, ...]]:
            try:
                scheduler = self._deps.read_scheduler()
            except ConfigError:  # HAD would refuse these files, too.
                scheduler = self._deps.config().controllee
            faults = tuple(scheduler_faults(scheduler, self._roots))
            return faults, tuple(crowded_state(scheduler, self._roots))

        faults, crowded = await in_a_daemon_thread("setup", check)
        self._warn("scheduler", faults, hinders=True)
        self._warn("other programs", crowded)

    def _warn(self, topic: str, texts: tuple[str, ...], *, hinders: bool = False) -> None:
        before = self._warned.get(topic, ())
        if texts == before:
            return
        self._warned[topic] = texts
        self._deps.submit(Warned(topic, texts, hinders))
        for text in texts:
            if text not in before:
                self._deps.warn(text)


def _not_local(roots: Iterable[Path]) -> list[Path]:
    return [root for root in roots if file_system_of(root.parent) not in LOCAL_FILE_SYSTEMS]


async def _repeat(check: Callable[[], Awaitable[None]], due: asyncio.Event, seconds: float) -> None:
    while True:
        due.clear()
        with contextlib.suppress(NoThreadError):
            await check()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await due.wait()
