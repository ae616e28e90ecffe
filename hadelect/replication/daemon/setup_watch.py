"""Warns of set-ups in which replication cannot work, and stops the store from doing harm in them.

Examples are a directory that two head nodes share, and a mount below STATE_FILE. A warning ends
when its cause is removed. No warning prevents the start of the daemon or of a scheduler. But if the
scheduler is not configured to use STATE_FILE, a planned move from or to this head node needs
--force.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable
from itertools import chain
from pathlib import Path

from hadelect.config import state_faults
from hadelect.config.errors import ConfigError
from hadelect.config.model import Config, ControlleeSpec
from hadelect.config.shared_place import LOCAL_FILE_SYSTEMS
from hadelect.config.state_links import link_warning
from hadelect.core.fault_names import FaultName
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
from hadelect.replication.store import unreadable
from hadelect.schedulers.state_faults import crowded_state, scheduler_faults
from hadelect.schedulers.table import program_of
from hadelect.system.mounts import file_system_of
from hadelect.system.threads import NoThreadError, in_a_daemon_thread

CHECK_SECONDS = 10.0  # The time between two checks of paths and accounts.
SCHEDULER_SECONDS = 9.0  # The time between two checks of the scheduler's configuration.
PROGRAM_SECONDS = 60.0  # Replaces SCHEDULER_SECONDS if each check has to run a program.
LINK_SECONDS = 3.0  # The shortest time between two searches for links.
# After a search for links, the pause is this many times as long as the search, up to a limit.
LINK_PAUSE_FACTOR, LONGEST_LINK_SECONDS = 500, 600.0


@frozen_struct
class SetupDeps:
    config: Callable[[], Config]  # Returns the configuration in force.
    # Reads the scheduler's settings from the files again, and may raise ConfigError.
    read_scheduler: Callable[[], ControlleeSpec]
    peers: Callable[[], tuple[Name, ...]]
    leads: Callable[[], bool]
    submit: Callable[[Event], None]
    warn: Callable[[str], None]


class SetupWatch:
    """Create it inside a running event loop."""

    def __init__(self, deps: SetupDeps) -> None:
        config = deps.config()
        assert config.replication is not None
        self._deps = deps
        self._roots = config.replication.roots
        self._comparison = FileComparison(Name(config.me.name), self._roots)
        self._members = SharingMembers(config.state_dir, deps.warn)
        self._sharing: tuple[Name, ...] = ()
        # The peers that could not be tested for shared files, and whether that has been logged.
        self._uncompared: dict[Name, bool] = {}
        self._warned: dict[str, tuple[str, ...]] = {}
        self._set_aside = ""  # The last warning about unreadable files.
        self._paths_due, self._scheduler_due = asyncio.Event(), asyncio.Event()
        self._peer_accounts: dict[Name, tuple[Account, ...]] = {}
        self.accounts: tuple[Account, ...] = ()  # Our own accounts, for the peers.

    def start(self) -> None:
        """Read from disk which head nodes share our files, and tell the policy.

        Call this before any peer connects. Raise NewerError if a later release wrote that list.
        """
        self._members.read()
        self._tell_sharing()

    def check_again(self) -> None:
        """Repeat the checks at once, after the configuration or the head nodes have changed."""
        self._tell_sharing()
        self._paths_due.set()
        self._scheduler_due.set()

    def close(self) -> None:
        self._comparison.close()
        self._members.close()

    # --- For the store, in its thread ---

    def why_unsafe(self, replaces: bool) -> str:
        """Return why a faulty set-up makes it unsafe for the store to write now, or "".

        `replaces` means that the store is about to replace the live files, not to take a version.
        """
        found: Iterable[str] = state_faults.mounts_in_second_copies(self._roots)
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
        """Log a warning if STATE_FILE may be on a file server, and a peer could not be tested.

        The warning does not appear in `hadelect status`, because a directory on a file server may
        well belong to this head node alone.
        """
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
            self._warn(FaultName.STATE_SHARED, self._sharing_faults())

    def _sharing_faults(self) -> tuple[str, ...]:
        if not (sharing := self._sharing):
            return ()
        text = (
            f"STATE_FILE ({', '.join(map(str, self._roots))}) has files that {', '.join(sharing)}"
            " uses, too, so this member keeps no copy; give each head node a directory of its own"
            " and restart its replication daemon, or turn HAD_USE_REPLICATION off"
        )
        return (text,)

    # --- Checks that are repeated ---

    def heard_accounts(self, peer: Name, accounts: tuple[Account, ...]) -> None:
        if accounts != self._peer_accounts.get(peer):
            self._peer_accounts[peer] = accounts
            self._paths_due.set()

    async def run(self) -> None:
        is_costly = program_of(self._deps.config().controllee).asks_a_tool
        seconds = PROGRAM_SECONDS if is_costly else SCHEDULER_SECONDS
        await asyncio.gather(
            _repeat(self._check_paths, self._paths_due, CHECK_SECONDS),
            _repeat(self._check_scheduler, self._scheduler_due, seconds),
            self._watch_links(),
        )

    async def _watch_links(self) -> None:
        """Warn of links that lead out of the state, as long as this head node leads."""
        warned, due = "", 0.0
        while True:
            text, began = warned, time.monotonic()
            if not self._deps.leads():
                text, due = "", 0.0
            elif began >= due:
                with contextlib.suppress(NoThreadError):
                    text = await in_a_daemon_thread("links", lambda: link_warning(self._roots))
                took = time.monotonic() - began
                due = began + min(took * LINK_PAUSE_FACTOR, LONGEST_LINK_SECONDS)
            if text != warned:
                warned = text
                self._deps.submit(Warned.about(FaultName.STATE_LINK, (text,) if text else ()))
                if text:
                    self._deps.warn(text)
            await asyncio.sleep(LINK_SECONDS)

    async def _check_paths(self) -> None:
        user, roots, known = self._deps.config().controllee.user, self._roots, self._peer_accounts
        theirs = [(peer, known.get(peer, ())) for peer in self._deps.peers()]

        def check() -> tuple[tuple[Account, ...], tuple[str, ...], tuple[str, ...]]:
            others = tuple(text for one in theirs for text in account_faults(*one))
            return own_accounts(user, roots), tuple(state_faults.path_faults(roots)), others

        self.accounts, paths, accounts = await in_a_daemon_thread("setup", check)
        self._warn(FaultName.STATE_PATH, paths)
        self._warn(FaultName.ACCOUNTS_DIFFER, accounts)
        await self._log_uncompared()
        await self._log_set_aside()

    async def _log_set_aside(self) -> None:
        text = await in_a_daemon_thread("setup", lambda: unreadable.warning(self._roots))
        if text and text != self._set_aside:
            self._deps.warn(text)
        self._set_aside = text

    async def _check_scheduler(self) -> None:
        """Check that the scheduler keeps its state in STATE_FILE, and that no other program does.

        The configuration is read again, because HAD may have reloaded it without this daemon.
        """

        def check() -> tuple[tuple[str, ...], tuple[str, ...]]:
            try:
                scheduler = self._deps.read_scheduler()
            except ConfigError:  # HAD would refuse these files, too.
                scheduler = self._deps.config().controllee
            faults = tuple(scheduler_faults(scheduler, self._roots))
            return faults, tuple(crowded_state(scheduler, self._roots))

        faults, crowded = await in_a_daemon_thread("setup", check)
        self._warn(FaultName.STATE_ELSEWHERE, faults, hinders=True)
        self._warn(FaultName.STATE_CROWDED, crowded)

    def _warn(self, topic: str, texts: tuple[str, ...], *, hinders: bool = False) -> None:
        before = self._warned.get(topic, ())
        if texts == before:
            return
        self._warned[topic] = texts
        self._deps.submit(Warned.about(topic, texts, hinders))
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
