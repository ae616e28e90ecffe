"""Watches for writes of the scheduler to detached files, which replication would miss.

A file is detached if the scheduler still uses it, although another file is at its path in
STATE_FILE now. For example, `sed -i` detaches a file that the scheduler has open.

1. Once a detached file has been seen twice, a planned move needs --force. If the file stays
   detached for longer than a rotation of logs takes, `hadelect status` also warns.
2. This daemon keeps detached files open. What the scheduler has written to them becomes a saved
   copy when the scheduler ends or closes them, or when this daemon stops.
3. The detached file may be in the second copy, which each new version overwrites. If the scheduler
   has written to it, no version is recorded until these writes are saved.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from hadelect.config.bind_mounts import BindMount, bind_mounts, other_namespaces
from hadelect.config.model import Config
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.events import Event, Warned
from hadelect.core.texts.pool_name import HADELECT
from hadelect.replication.daemon.local_had import LocalHad
from hadelect.replication.files.disk import StoreError, Worker, printable, store_errors
from hadelect.replication.store.detached_copy import as_written
from hadelect.replication.store.version_store import Store
from hadelect.replication.watching.detached_files import Detached, DetachedFiles
from hadelect.replication.watching.handles import Way
from hadelect.replication.watching.open_files import Inode
from hadelect.replication.watching.scheduler_processes import (
    current_run,
    processes_of,
    without_jobs,
)
from hadelect.schedulers.owners import real_uid, users_of_state
from hadelect.system.threads import NoThreadError, in_a_daemon_thread


@frozen_struct
class ViewTiming:
    """Times in seconds. With the defaults, each detached file is reported within 10 s."""

    look: float = 1.0  # The time between two searches while this head node leads.
    # A file that is detached for less than this time is treated as a normal step of the scheduler.
    confirm: float = 0.2
    warn: float = 8.0  # A file that is detached for this long becomes a warning.
    # A file that the scheduler has closed stays open here for this long, because the scheduler may
    # be ending.
    keep: float = 2.0
    mounts: float = 7.0  # The time between two searches for bind mounts, while none is found.
    retry: float = 30.0  # The time between two attempts to save a copy.


@frozen_struct
class ViewDeps:
    config: Callable[[], Config]  # Returns the configuration in force.
    local: LocalHad
    store: Store
    worker: Worker
    submit: Callable[[Event], None]
    warn: Callable[[str], None]
    saved: Callable[[], None]  # Called after a saved copy was made.


@dataclass(slots=True)
class Sighting:
    """When a detached file was first and last seen, on the monotonic clock."""

    file: Detached
    first: float
    last: float

    @property
    def lasted(self) -> float:
        return self.last - self.first


class ViewWatch:
    """Create it inside a running event loop."""

    def __init__(self, deps: ViewDeps) -> None:
        spec = deps.config().replication
        assert spec is not None
        self.timing = ViewTiming()
        self._deps, self._roots = deps, spec.roots
        self._loop = asyncio.get_running_loop()
        self._looking = asyncio.Lock()
        self._due = asyncio.Event()
        self._search: DetachedFiles | None = None
        self._sightings: dict[Inode, Sighting] = {}
        # The files that could not be saved yet. Only the store's thread changes the list.
        self._unsaved: list[Detached] = []
        self._retry_at = math.inf
        # The warning about each bind mount that the last search found, by mount point.
        self._mounts: dict[Path, str] = {}
        self._mounts_at = -math.inf
        self._warned: dict[str, Warned] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Search regularly for detached files and bind mounts, until this task is cancelled."""
        while True:
            self._due.clear()
            with contextlib.suppress(NoThreadError):
                await self.look()
                await self._check_mounts()
            if time.monotonic() >= self._retry_at:
                self._save([])
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._pause()):
                    await self._due.wait()

    def _pause(self) -> float:
        is_busy = self._deps.local.update.leads or self._search or self._mounts
        return self.timing.look if is_busy else self.timing.mounts

    # --- What HAD says, and the end of this daemon ---

    def on_had_event(self) -> None:
        """React to a message of HAD, which may mean that the scheduler has started or ended.

        Call this before the message is handled in any other way.
        """
        self._end_run_if_over()
        if self._deps.local.update.leads:
            self._due.set()

    def before_stop(self, then: Callable[[], None]) -> None:
        """Find and open the detached files, and then call `then`.

        Call this before the scheduler is stopped, because such a file may vanish when it is closed.
        """

        async def hold() -> None:
            with contextlib.suppress(NoThreadError):
                await self.look()
                if any(one.lasted < self.timing.confirm for one in self._sightings.values()):
                    await asyncio.sleep(self.timing.confirm)
                    await self.look()
            then()

        task = self._loop.create_task(hold())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Make a saved copy of what the scheduler has written to detached files.

        The scheduler may end before the next daemon has found these files again.
        """
        for task in self._tasks:
            task.cancel()
        if self._save(self._lasting(self.timing.confirm)):
            await self._deps.worker.do(lambda: None)

    # --- Detached files ---

    async def look(self) -> None:
        """Search once for detached files, and update the warning.

        Raise NoThreadError if no thread can be started for the search.
        """
        async with self._looking:
            self._end_run_if_over()
            if not self._sightings and not self._deps.local.update.leads:
                self._search = None
                return
            before, config = self._search, self._deps.config()
            search, found = await in_a_daemon_thread("view", lambda: _find(before, config))
            # If `_search` has changed, that run of the scheduler has ended meanwhile.
            if self._search is before:
                self._search = search
                self._note(found, time.monotonic())

    def _note(self, found: Sequence[Detached], now: float) -> None:
        timing = self.timing
        for file in found:
            self._sightings.setdefault(file.inode, Sighting(file, now, now)).last = now
        # A stopping scheduler may close its files well before it ends, so they are kept meanwhile.
        if not self._deps.local.update.leaving:
            self._drop([one for one in self._sightings.values() if now - one.last > timing.keep])
        present = [one for one in self._sightings.values() if one.last == now]
        longest = max(present, key=lambda one: one.lasted, default=None)
        if longest is None or longest.lasted < timing.confirm:
            self._report(Warned(FaultName.DETACHED_FILE, ()))
            return
        text = _detached_text(self._deps.config().controllee.name, longest.file)
        self._report(
            Warned.about(
                FaultName.DETACHED_FILE, (text,), hinders=True, shown=longest.lasted >= timing.warn
            )
        )

    def _drop(self, closed: list[Sighting]) -> None:
        """Forget the detached files that the running scheduler has closed.

        If the scheduler used one of them long enough for a warning (`timing.warn`), save its writes
        first. After a shorter use, as in a rotation of logs, nothing is saved.
        """
        if any(one.lasted >= self.timing.warn for one in closed):
            self._save(self._lasting(self.timing.warn))
        for one in closed:
            del self._sightings[one.file.inode]

    def _lasting(self, seconds: float) -> list[Detached]:
        return [one.file for one in self._sightings.values() if one.lasted >= seconds]

    def _end_run_if_over(self) -> None:
        if self._search is None or not self._search.run.is_over:
            return
        self._save(self._lasting(self.timing.confirm))
        self._search, self._sightings = None, {}
        self._report(Warned(FaultName.DETACHED_FILE, ()))

    # --- The saved copy ---

    def is_second_copy_in_use(self) -> bool:
        return any(one.file.is_second_copy for one in self._sightings.copy().values())

    def why_unsafe(self, replaces: bool) -> str:
        """Return why the store must not overwrite the second copy now, or "" if it may.

        `replaces` is as in `SetupWatch.why_unsafe`. This is called in the store's thread.
        """
        if any(file.is_second_copy for file in self._unsaved):
            return "the second copy of STATE_FILE has writes of the scheduler that are not saved"
        if (
            self.is_second_copy_in_use()
            and not replaces
            and self._deps.store.second_copy_was_written()
        ):
            return "the scheduler writes to the second copy of STATE_FILE, through a bind mount"
        return ""

    def _save(self, files: list[Detached]) -> bool:
        """Begin to save `files` and those that failed before. Return whether there are any.

        The copy is made in the store's thread, so no later work on the store overtakes it.
        """
        self._retry_at, deps = math.inf, self._deps
        name = deps.config().controllee.name

        def save() -> None:
            self._unsaved += files
            try:
                text = _save_copy(deps.store, self._roots, self._unsaved, name)
            except StoreError as error:
                self._loop.call_soon_threadsafe(self._on_not_saved, self._unsaved[0], str(error))
            else:
                self._unsaved = []
                self._loop.call_soon_threadsafe(self._on_saved, text)

        if is_due := bool(files or self._unsaved):
            deps.worker.begin(save)
        return is_due

    def _on_saved(self, text: str) -> None:
        self._report(Warned(FaultName.WRITES_UNSAVED, ()))
        if text:
            self._deps.warn(text)
            self._deps.local.tell(text, warning=True)
            self._deps.saved()

    def _on_not_saved(self, file: Detached, error: str) -> None:
        self._retry_at = time.monotonic() + self.timing.retry
        text = (
            f"what {self._deps.config().controllee.name} wrote to {printable(file.path)} is not"
            f" in the state, and is not saved yet: {error}. Make room there, and do not stop this"
            f" replication daemon: it tries again every {self.timing.retry:g} s"
        )
        self._report(Warned.about(FaultName.WRITES_UNSAVED, (text,)))

    # --- Bind mounts ---

    async def _check_mounts(self) -> None:
        """Search all mount namespaces for bind mounts of the state, and update the warning.

        Such a mount goes on showing the old files after a version is installed. It is reported only
        if two searches in a row find it, because a hook or a container may be about to remove it.
        """
        if not self._mounts and time.monotonic() < self._mounts_at + self.timing.mounts:
            return
        self._mounts_at, roots = time.monotonic(), self._roots
        found = await in_a_daemon_thread("view", lambda: _bind_mounts(roots))
        # On a leader, a mount of the live files needs no warning. No version is installed there, so
        # the mount goes on showing the live files.
        leads, before = self._deps.local.update.leads, self._mounts
        self._mounts = {one.point: one.fault for one in found if one.shows_second_copy or not leads}
        lasting = tuple(text for point, text in self._mounts.items() if point in before)
        self._report(Warned.about(FaultName.BIND_MOUNT, lasting, hinders=bool(lasting)))

    def _report(self, warned: Warned) -> None:
        before = self._warned.get(warned.topic, Warned(warned.topic, ()))
        if warned == before:
            return
        self._warned[warned.topic] = warned
        self._deps.submit(warned)
        for text in warned.texts if warned.shown else ():
            if not (before.shown and text in before.texts):
                self._deps.warn(text)


def _bind_mounts(roots: Sequence[Path]) -> list[BindMount]:
    """Return the bind mounts of the state, but none that an ordinary user's container has."""
    users = users_of_state(roots)
    pids = [pid for pid in other_namespaces() if real_uid(Path(f"/proc/{pid}")) in users]
    return bind_mounts(roots, pids)


def _find(
    search: DetachedFiles | None, config: Config
) -> tuple[DetachedFiles | None, list[Detached]]:
    assert config.replication is not None
    if search is None:
        run = current_run(config.state_dir)
        if run is None:
            return None, []
        search = DetachedFiles(config.state_dir, run, config.replication.roots)
    external = config.controllee.external
    if external is not None and not external.cgroup:
        return search, []
    pids = processes_of(search.run, external.cgroup if external else "")
    return search, search.find(without_jobs(pids, config.replication.roots))


def _save_copy(store: Store, roots: Sequence[Path], files: list[Detached], scheduler: str) -> str:
    """Make a saved copy of the state as the scheduler saw it, with the detached `files`.

    Return a message for the log, or "" if nothing had to be saved. Raise StoreError if the copy
    cannot be written.
    """
    if not files:
        return ""
    name = f"{store.held.version if store.held else 'none'}-written"
    because = f"{scheduler} wrote to another {printable(files[0].path)} than the replicated one"
    with store_errors("the saved copy"), as_written(roots, files, name) as source:
        if source is None:
            return ""
        copy = store.save_other_files(source, Save(because, Concern.ALARM))
    return f"{because}; the state with these writes is saved as {copy.name}"


def _detached_text(scheduler: str, file: Detached) -> str:
    path = printable(file.path)
    cause = {
        Way.DESCRIPTOR: f"{path} was replaced while {scheduler} had it open",
        Way.WORKING_DIRECTORY: f"{path} was replaced while it was {scheduler}'s working directory",
        Way.MOUNT: f"{scheduler} has a bind mount of {path} that shows other files",
        Way.PATH: f"{scheduler} sees other files at {path} in its chroot or mount namespace",
    }[file.way]
    is_set_up = file.way in {Way.MOUNT, Way.PATH}
    first = "Give it a mount of the directory above STATE_FILE, and run" if is_set_up else "Run"
    return (
        f"{cause}, so what it writes there is not replicated. {first} `{HADELECT} restart`. That"
        f" saves those writes, and `{HADELECT} status` then names the copy to restore"
    )
