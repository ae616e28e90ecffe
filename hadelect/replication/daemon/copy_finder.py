"""Finds the copy that an operator wants to restore on any head node, fetches it, and verifies it.

The names of copies are not unique in a pool. For example, `7.42-files` has different files on each
head node. So all reachable head nodes are asked. If their copies differ, the operator must choose.
"""

import asyncio
import contextlib
import re

from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Name
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.daemon.driver import Driver
from hadelect.replication.files.disk import GoneError, NoRoomToSaveError, StoreError
from hadelect.replication.network.copy_exchange import CopyExchange, Description
from hadelect.replication.network.transfer import PeerError, TransferDeps
from hadelect.replication.store.named_copy import Content, Delivery
from hadelect.replication.store.saved_copies import FETCHED
from hadelect.state_dir.unfinished_restore import restore_command
from hadelect.system.clock import stamp_of
from hadelect.system.text import printable
from hadelect.system.threads import in_a_daemon_thread

# In the name of a fetched copy, a hyphen replaces such characters.
ODD_CHARACTERS = re.compile(r"[^A-Za-z0-9.-]+")


class NoCopy(Exception):
    """The named version or saved copy cannot be restored. The message says why, and what to do."""


class CopyFinder:
    def __init__(self, exchange: CopyExchange, deps: TransferDeps, driver: Driver) -> None:
        self.exchange = exchange
        self._deps = deps
        self._driver = driver
        # Only one copy may arrive at a time, because all are received into the same directory.
        self.one_at_a_time = asyncio.Lock()
        self._pins: list[int] = []  # They protect the version to be restored from pruning.
        self._fetched = ""  # The saved copy that was downloaded for the next restore, or "".
        self._fetched_as = ""  # Its name on the head node that has sent it.

    def name_in_pool(self, source: Version | str) -> str:
        """Return the name that the head nodes have for what is about to be restored."""
        return self._fetched_as if source == self._fetched else str(source)

    async def fetch(self, request: pb.FetchCopyRequest) -> pb.FetchCopyReply:
        """Find the requested copy, bring it here, and check that it can be restored.

        A failure is returned in the reply, and leaves nothing behind.
        """
        async with self.one_at_a_time:
            if request.release:
                await self.release()
                return pb.FetchCopyReply(ok=True)
            try:
                return await self._fetch(request)
            except (NoCopy, StoreError) as error:
                if not request.dry_run:
                    await self.release()
                return pb.FetchCopyReply(ok=False, text=str(error))

    async def _fetch(self, request: pb.FetchCopyRequest) -> pb.FetchCopyReply:
        copies = await self._find(request)
        first, name = copies[0], ""
        if request.dry_run:
            is_here = first.member == self._driver.rules.me
            warning = await self._check(request, request.name if is_here else "", first.content)
        else:
            name = await self._bring(request.name, copies)
            warning = await self._check(request, name, first.content)
        text = f"{printable(request.name)} of {stamp_of(first.taken_at)}"
        return pb.FetchCopyReply(ok=True, text=text, name=name, warning=warning)

    async def _check(self, request: pb.FetchCopyRequest, name: str, content: Content) -> str:
        """Return a warning or "", or raise NoCopy. `name` is "" if the copy is not here yet."""
        check, outlook = self._deps.store.restore_check, self._driver.outlook
        outlook = replace(outlook, unsaved=outlook.unsaved or request.unsaved)
        source = await self.exchange.source_named(name) if name else None
        try:
            return await self._deps.worker.do(
                lambda: check.run(source, content.room, outlook, claims=not request.dry_run)
            )
        except StoreError as error:
            raise NoCopy(f"on {self._driver.rules.me}, {error}") from None

    async def admit(self, content: Content) -> None:
        """Raise StoreError unless there is room for a temporary copy with this content."""
        await self._deps.worker.do(lambda: self._deps.store.restore_check.admit(content.room))

    async def release(self) -> None:
        """Free what `fetch` has kept on this head node for a restore.

        A downloaded copy is deleted, because the head node that sent it still has it.
        """
        fetched, self._fetched = self._fetched, ""
        self.end_protection()
        if fetched:
            await self._forget(fetched)

    def end_protection(self) -> None:
        """Let the source of a restore be deleted again if room is short."""
        store = self._deps.store

        def unpin() -> None:
            while self._pins:
                store.read_only.unpin(self._pins.pop())

        self._deps.upload_worker.begin(unpin)
        self._deps.worker.begin(store.restore_check.release)

    async def _forget(self, name: str) -> None:
        with contextlib.suppress(StoreError):  # The copy may not exist.
            delete = await self._deps.worker.do(lambda: self._deps.store.discard(name))
            await in_a_daemon_thread("forget", delete)

    # --- Which copy ---

    async def _find(self, request: pb.FetchCopyRequest) -> list[Description]:
        """Return a description of the copy from each head node that has it, with ours first.

        Raise NoCopy if no head node has the copy, or if the copies differ. Also raise NoCopy if a
        copy is damaged or was edited, unless the operator has chosen its head node.
        """
        rules, name = self._driver.rules, request.name
        if request.member and request.member not in rules.members:
            listed = ", ".join(rules.members)
            raise NoCopy(f"{printable(request.member[:255])} has no copies; name one of {listed}")
        asked = [Name(request.member)] if request.member else [rules.me, *rules.peers]
        is_chosen = bool(request.member)
        if request.prefer_own and not is_chosen and await self._has(name):
            asked, is_chosen = [rules.me], True
        answers = await asyncio.gather(*(self._ask(member, name) for member in asked))
        copies = [answer for answer in answers if isinstance(answer, Description)]
        if not copies:
            raise NoCopy("; ".join(answer for answer in answers if isinstance(answer, str)))
        if len({copy.content.digest for copy in copies}) > 1:
            why = f"head nodes have different copies named {printable(name)}; choose one"
            raise NoCopy(f"{why}: {_choices(name, copies)}")
        if any(copy.altered for copy in copies) and not is_chosen:
            why = f"{printable(name)} is damaged or was edited; you may restore it anyway"
            raise NoCopy(f"{why}: {_choices(name, copies)}")
        return copies

    async def _has(self, name: str) -> bool:
        try:
            await self.exchange.source_named(name)
        except GoneError:
            return False
        return True

    async def _ask(self, member: Name, name: str) -> Description | str:
        """Return a description of the copy on `member`, or a sentence that says why none came."""
        try:
            if member == self._driver.rules.me:
                return await self.exchange.describe_own(await self.exchange.source_named(name))
            copy = await self.exchange.describe(member, name)
        except StoreError as error:
            return f"on {member}, {error}"
        except PeerError as error:
            return f"{member} could not be asked ({error})"
        return copy or f"{member} has no copy of that name"

    # --- Bringing it here ---

    async def _bring(self, name: str, copies: list[Description]) -> str:
        """Bring the copy here and verify it, and return the name that it has here.

        The `copies` are tried in order. Raise NoCopy if all of them fail.
        """
        if name != self._fetched:
            await self.release()
        failures = []
        for copy in copies:
            try:
                if copy.member == self._driver.rules.me:
                    return await self._verify_own(name)
                return await self._download(name, copy)
            except NoRoomToSaveError as error:
                raise NoCopy(f"on {self._driver.rules.me}, {error}") from None
            except (PeerError, StoreError) as error:
                failures.append(f"{printable(name)} cannot be fetched from {copy.member}: {error}")
        raise NoCopy("; ".join(failures))

    async def _verify_own(self, name: str) -> str:
        """Verify the local version or saved copy `name`, and return its name.

        A version is read completely, and is protected from pruning. A saved copy needs no work
        here, because it was read when it was described.
        """
        source, read_only = await self.exchange.source_named(name), self._deps.store.read_only
        if isinstance(source, Version):
            await self._deps.upload_worker.do(lambda: self._pins.append(read_only.pin(source)))
            await self.exchange.read_through(source)
        return name

    async def _download(self, name: str, copy: Description) -> str:
        plain = ODD_CHARACTERS.sub("-", name.rstrip("/").rpartition("/")[2])[:100]
        here = f"{FETCHED}{plain}"
        await self._forget(here)  # An earlier run may have left a copy of this name.
        await self.admit(copy.content)
        wanted = Delivery(here, f"it was fetched from {copy.member} for a restore", copy.content)
        await self.exchange.download(copy.member, name, wanted)
        self._fetched, self._fetched_as = here, name.rstrip("/").rpartition("/")[2]
        return here


def _choices(name: str, copies: list[Description]) -> str:
    return "; ".join(f"`{restore_command(name, copy.member)}` ({_facts(copy)})" for copy in copies)


def _facts(copy: Description) -> str:
    content = copy.content
    altered = ", changed since it was saved" if copy.altered else ""
    return (
        f"{stamp_of(copy.taken_at)}, {content.entries} entries, {content.size} bytes{altered}:"
        f" {copy.because[:200]}"
    )
