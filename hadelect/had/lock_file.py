"""Reads and changes the lock of mode lock, which is a directory on a shared disk with these files:

    id-1f0c…               the lock's id: a member refuses a lock with another id at this place
    lock-17_term-65_…      the lock itself, whose name has all its data (core/election/lock.py)
    list-65.2.json         the agreed configuration that the lock's name refers to
    mark-65.0_by-65_9e2…   the state mark, if the state is replicated (core/scheduler/marks.py)

1. Every listing opens the directory anew, so that an NFS client asks its server.
2. A lock is made once, by an operator or by the first member of a new pool. That member must
   know that all others see the same directory. Without this check, a member that has not mounted
   the shared disk would make a second lock on its own disk, and would become a second leader.
3. Only one thread waits for the file system, which may hang for hours.
   Nothing waits for that thread.
4. After a change of HAD_LOCK_FILE, a member uses the new place only when the lock is gone from the
   old one. Otherwise the new place has a copy, and the other members may still use the original.
"""

import asyncio
import contextlib
import errno
import json
import os
import re
import secrets
import shutil
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, assert_never
from urllib.parse import quote, unquote

from hadelect.config.model import Config
from hadelect.config.schema import MOVING_THE_LOCK
from hadelect.config.shared_place import are_all_here, is_private, unmounted
from hadelect.core.effects import Record
from hadelect.core.election.lock import (
    MARKS,
    Answers,
    FindClaim,
    Lock,
    LockState,
    Read,
    Remember,
    Rename,
    Request,
    Touch,
    Write,
    queued,
)
from hadelect.core.events import Event, PeerRefused, Received
from hadelect.core.frozen import replace
from hadelect.core.messages import Message
from hadelect.core.replication.versions import StateMark
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import LOCK, ConfigId, Millis, Name, PoolConfig, Term
from hadelect.state_dir import lock_place
from hadelect.state_dir.record_codec import config_from, config_to
from hadelect.system.clock import boottime_ms
from hadelect.system.files import unique_beside, write_whole
from hadelect.system.manual import manual
from hadelect.system.paths import exists

KNOWN = "lock.id"  # This file in HAD_STATE_DIR has the id of the lock that this member uses.
FORMAT = 2  # The format of the files list-….json.
# The directory is listed up to this many times in search of the lock, because during a rename, a
# listing may show neither the old nor the new name.
TRIES = 5
NAME = re.compile(r"lock-(\d+)_term-(\d+)_lease-(\d+)_list-(\d+)\.(\d+)_(.+)")
MARK = re.compile(r"mark-(\d+)\.(\d+)_by-(\d+)_([0-9a-f]{16}|)")
FREE = "free"  # No member can have this name, because each name includes a port.


class LockError(OSError):
    """The lock on the shared disk cannot be used. The message says why, and names the remedy."""


def _moved(former: Path, problem: str) -> LockError:
    return LockError(
        f"HAD_LOCK_FILE was {former}; {problem}: set it back, or follow {manual(*MOVING_THE_LOCK)}"
    )


def name_of(state: LockState) -> str:
    holder = FREE if state.holder is None else quote(state.holder, safe="")
    term, number = state.config
    lasts = f"term-{state.term}_lease-{state.lease_ms}"
    return f"lock-{state.number}_{lasts}_list-{term}.{number}_{holder}"


def lock_state_in(name: str) -> LockState | None:
    """Parse the name of the lock's file. Return None if `name` is the name of another file."""
    found = NAME.fullmatch(name)
    if found is None:
        return None
    number, term, lease_ms, config_term, config_number = map(int, found.groups()[:5])
    holder = None if found[6] == FREE else Name(unquote(found[6]))
    return LockState(
        number, holder, Term(term), Millis(lease_ms), (Term(config_term), config_number)
    )


def mark_name_of(state: LockState) -> str:
    mark = state.mark
    return f"mark-{mark.term}.{mark.number}_by-{state.marked_by}_{mark.state_id}"


def marks_in(names: list[str]) -> list[LockState]:
    """Parse the state marks among these file names, oldest first. There is usually only one."""
    found = sorted(
        (int(it[1]), int(it[2]), int(it[3]), it[4]) for it in map(MARK.fullmatch, names) if it
    )
    return [
        LockState(0, mark=StateMark(Term(term), number, state_id), marked_by=Term(by))
        for term, number, by, state_id in found
    ]


class LockDirectory:
    """The lock's directory on the shared disk, and the lock's id on this member's own disk."""

    def __init__(self, lock_file: Path, state_dir: Path) -> None:
        self.path = lock_file.with_name(f"{lock_file.name}.d")
        self._lock_file = lock_file
        self._known = state_dir / KNOWN

    def known(self) -> str:
        """Return the stored id of the pool's lock, or "" if this member has never seen a lock.

        The file is read each time, because an operator may change it at any time.
        """
        return self._known.read_text().strip() if exists(self._known) else ""

    def remember(self, lock: str) -> None:
        """Store `lock` as the id of the pool's lock, on this member's own disk."""
        if lock != self.known():
            # `hadelect lock create` and the daemon may write this file at the same time.
            write_whole(self._known, f"{lock}\n", new=unique_beside(self._known))

    def names(self) -> list[str]:
        try:
            if not exists(self.path):  # NFS caches a missing name until its directory is opened.
                with contextlib.suppress(PermissionError):
                    os.close(os.open(self.path.parent, os.O_RDONLY))
            return [path.name for path in self.path.iterdir()]
        except FileNotFoundError:
            return []

    def make(self, why: str) -> None:
        """Create the lock's directory with a free lock, unless the directory has files already.

        This takes one atomic rename, because two members may try it at once. `why` is written into
        the file that has the lock's id.
        """
        new = self.path.with_name(f".{self.path.name}.{secrets.token_hex(8)}")
        new.mkdir()
        try:
            (new / f"id-{secrets.token_hex(8)}").write_text(f"{why}\n", errors="backslashreplace")
            (new / name_of(LockState(1))).touch()
            new.rename(self.path)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                # Nothing is removed, because the rename may have succeeded in spite of the error.
                raise
            shutil.rmtree(new, ignore_errors=True)

    def create(self, why: str) -> None:
        """Carry out `hadelect lock create`: make the lock on the shared disk, unless it exists.

        In both cases, store the lock's id on this member's own disk. Raises LockError if the lock's
        directory exists but is damaged.
        """
        self.make(why)
        lock = id_in(self.names())
        if not lock or not any(map(lock_state_in, self.names())):
            raise LockError(f"{self.path} exists, but is not a complete lock: remove it first")
        self._known.parent.mkdir(parents=True, exist_ok=True, mode=0o750)
        self.adopt(lock)

    def adopt(self, lock: str) -> None:
        """Store the lock's id and its place. Raises LockError if rule 4 forbids that."""
        state_dir = self._known.parent
        if (former := lock_place.read(state_dir)) != self._lock_file:
            # A lock with a new id is no copy, and the former file server may be dead.
            is_known = lock == self.known()
            if former and is_known and self.is_copy_of(LockDirectory(former, state_dir)):
                raise _moved(former, "the lock is still there, and two locks can have two leaders")
            lock_place.write(state_dir, self._lock_file)
        self.remember(lock)

    def is_copy_of(self, other: LockDirectory) -> bool:
        """Return whether `other` is another directory with the same lock."""
        if id_in(other.names()) != id_in(self.names()):
            return False
        # Two mounts of one directory may have different device numbers, so only a file can tell.
        trial = self.path / f"trial-{secrets.token_hex(8)}"
        trial.touch()
        try:
            return not exists(other.path / trial.name)
        finally:
            trial.unlink()


def id_in(names: list[str]) -> str:
    """Return the lock's id among these file names, or "" if there is none or more than one."""
    found = [name for name in names if name.startswith("id-")]
    return found[0] if len(found) == 1 else ""


class RollCall:
    """Checks that all head nodes see the same shared directory, before a lock is made.

    Each head node keeps rewriting a file of its own beside the place of the lock. A member that
    sees such a file change knows that its writer sees the same directory.
    """

    def __init__(self, directory: Path, config: Config) -> None:
        here = [config.me] if are_all_here(config.members) else config.members
        self._files = {
            member.name: directory.with_name(f".{directory.name}.{quote(member.name, safe='')}")
            for member in (*here, config.me)
        }
        self._me = config.me.name
        self._first_seen: dict[str, str] = {}
        self._has_called = False

    def waits_for(self) -> list[str]:
        """Rewrite our file, and return the head nodes whose file we have not yet seen change.

        When all files have changed, the first head node in HAD_LIST gets [], and may create the
        lock. The others get the name of that head node.
        """
        self._has_called = True
        self._files[self._me].write_text(secrets.token_hex(8))
        others = [name for name in self._files if name != self._me]
        silent = [name for name in others if not self._has_changed(name)]
        first = next(iter(self._files))  # This head node makes the lock, and so becomes the leader.
        return silent or ([] if first == self._me else [first])

    def _has_changed(self, name: str) -> bool:
        try:
            content = self._files[name].read_text()
        except FileNotFoundError:
            content = ""
        return self._first_seen.setdefault(name, content) != content

    def end(self) -> None:
        """Remove this member's file. Call this when the lock exists."""
        if self._has_called:
            self._files[self._me].unlink(missing_ok=True)
            self._has_called = False


class LockFiles:
    """Does the file operations on the shared disk that the core's `Lock` asks for.

    Every method may raise OSError, and may block for ever.
    """

    def __init__(self, lock_file: Path, config: Config) -> None:
        self._lock_file = lock_file
        self._config = config
        self._lock = LockDirectory(lock_file, config.state_dir)
        self.directory = self._lock.path
        self._roll_call = RollCall(self.directory, config)

    def carry_out(self, request: Request) -> Any:
        match request:
            case FindClaim():
                return self._find_lock()
            case Rename(old, new):
                return self._rename(old, new)
            case Read(named):
                return self._read(self._list_path(named))
            case Write(config):
                return self._write(config)
            case Touch():
                return self._touch()
            case Remember(lock):
                return self._lock.remember(lock)
        assert_never(request)

    def lacks_state(self) -> str:
        """Return why the scheduler's state seems to be missing on this machine, or "".

        If STATE_FILE is not set, only the file system of the lock is checked.
        """
        # The holder of a pause or disable needs no lock, so only this result keeps it from starting
        # a scheduler without the shared disk.
        places = self._config.state_files
        try:
            for place in places or (self._lock_file,):
                if mount := unmounted(place):
                    return f"{mount} is not mounted, and may hold the scheduler's state: mount it"
            for place in places:
                is_bare = self.directory.is_relative_to(place) and not exists(self.directory)
                if is_bare or not exists(place):
                    return f"STATE_FILE {place} is not there: mount its file system"
        except OSError as error:
            return f"the scheduler's state cannot be read ({error}): mount its file system"
        return ""

    def _find_lock(self) -> LockState:
        """List the lock's directory, and return the present state of the lock.

        Remove outdated files, and make the lock if the pool is new. Raises LockError if there is no
        usable lock.
        """
        for _ in range(TRIES):
            names = self._lock.names()
            if states := sorted(
                filter(None, map(lock_state_in, names)), key=lambda one: one.number
            ):
                lock = self._checked(id_in(names))
                self._roll_call.end()
                # These files exist if a backup was copied over the directory.
                for older in states[:-1]:
                    (self.directory / name_of(older)).unlink(missing_ok=True)
                *older_marks, marked = marks_in(names) or [LockState(0)]
                # These exist if two members have tried to take the lock at once.
                for older in older_marks:
                    (self.directory / mark_name_of(older)).unlink(missing_ok=True)
                return replace(states[-1], lock=lock, mark=marked.mark, marked_by=marked.marked_by)
            if not names:
                self._make()
        raise LockError(f"{self.directory} has no lock in it. {self._remedy(remove=True)}")

    def _remedy(self, case: str = "the lock is lost permanently", *, remove: bool = False) -> str:
        exported = " --exported" if is_private(self._lock_file, self._config.members) else ""
        share = ", this machine exports the directory" if exported else ""
        first = f"remove {self.directory}, then " if remove else ""
        return (
            f"Only if {case}{share}, and no other head node runs a scheduler:"
            f" {first}`{HADELECT} lock create{exported}`"
        )

    def _checked(self, found: str) -> str:
        """Return `found`, the id of the lock on the shared disk, if it is the pool's lock.

        Raises LockError if it is empty or belongs to another lock. The first id that a member sees
        is stored as the pool's.
        """
        known = self._lock.known()
        if not found:
            raise LockError(f"{self.directory} is not a complete lock. {self._remedy(remove=True)}")
        if known not in ("", found):
            remedy = self._remedy("that file system is lost permanently")
            raise LockError(
                f"{self.directory} is not the pool's lock: mount the right file system. {remedy}"
            )
        self._lock.adopt(found)
        return found

    def _make(self) -> None:
        if mount := unmounted(self.directory):
            raise LockError(f"{mount} is not mounted, so {self.directory} cannot be seen: mount it")
        if self._lock.known():
            former = lock_place.read(self._config.state_dir)
            if former and former != self._lock_file:
                raise _moved(former, f"{self.directory} is not there")
            raise LockError(
                f"{self.directory} is not there: mount its file system. {self._remedy()}"
            )
        if others := self._roll_call.waits_for():
            raise LockError(
                f"there is no {self.directory} yet; it is made when {' '.join(others)} sees that"
                " place, too: mount its file system on all head nodes, and start them."
                f" {self._remedy('this is a new pool')}"
            )
        self._lock.make(f"made by {self._config.me.name}")

    def _touch(self) -> None:
        """Create and remove a trial file beside the lock. Raises LockError if that is refused."""
        trial = self.directory / f"trial-{quote(self._config.me.name, safe='')}"
        try:
            trial.touch()
            trial.unlink(missing_ok=True)
        except FileNotFoundError:
            return  # The next listing of the directory finds out what is missing.
        except OSError as error:
            # A full disk does not matter, because renaming the lock needs no free space.
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                why = f"{self.directory} cannot be written ({error.strerror})"
                raise LockError(
                    f"{why}: mount it writable for this user{_squash(error)}"
                ) from error

    def _rename(self, old: LockState, new: LockState) -> bool:
        """Rename the lock's file from `old` to `new`. Return False if the old name is gone."""
        has_new_mark = mark_name_of(old) != mark_name_of(new)
        try:
            if has_new_mark:
                self._store_mark(old, new)
            (self.directory / name_of(old)).rename(self.directory / name_of(new))
        except FileNotFoundError:
            return False
        if has_new_mark or (old.term, old.config) != (new.term, new.config):
            self._sync()
        return True

    def _store_mark(self, old: LockState, new: LockState) -> None:
        """Store `new.mark` on the shared disk, before the lock is changed from `old` to `new`.

        Raises FileNotFoundError if it finds that another member has changed the lock meanwhile. On
        a full disk, the mark may be left out without an error.
        """
        # The mark is in the name of a file. Renaming the old file needs no free space.
        if old.marked_by:
            with contextlib.suppress(FileNotFoundError):
                (self.directory / mark_name_of(old)).rename(self.directory / mark_name_of(new))
                return
        # Create the file only if the lock still has its old name. Otherwise `lstat` raises.
        (self.directory / name_of(old)).lstat()
        try:
            (self.directory / mark_name_of(new)).touch()
        except OSError as error:
            # A full disk is tolerated: without a mark, the members assume that every holder of the
            # lock has started a scheduler.
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise

    def _sync(self) -> None:
        directory = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            with contextlib.suppress(OSError):  # Some file systems have written the rename already.
                os.fsync(directory)
        finally:
            os.close(directory)

    def _list_path(self, named: ConfigId) -> Path:
        return self.directory / f"list-{named[0]}.{named[1]}.json"

    def _read(self, place: Path) -> PoolConfig:
        try:
            body = json.loads(place.read_text())
            if body["format"] > FORMAT:
                raise LockError(
                    f"{place} was written by a newer release: install that release here, too"
                )
            return config_from(body)
        except (ValueError, KeyError, TypeError) as error:
            remedy = self._remedy("the damage remains", remove=True)
            raise LockError(f"{place} is damaged ({error}). {remedy}") from None

    def _write(self, config: PoolConfig) -> None:
        body = {"format": FORMAT, **config_to(config)}
        path = self._list_path(config.id)
        write_whole(path, json.dumps(body), new=unique_beside(path))


class LockPort:
    """Makes the lock on the shared disk look like a peer to the core.

    It takes the core's messages to the peer `LOCK`, does the file operations in a thread, and
    returns the answers as events.
    """

    def __init__(self, lock: Lock, files: LockFiles, hear: Callable[[Event], None]) -> None:
        """Start the lock's thread. `hear` gets the lock's answers, in the running event loop."""
        self._lock = lock
        self._files = files
        self._hear = hear
        self._loop = asyncio.get_running_loop()
        self._waiting: tuple[Message, ...] = ()
        self._changed = threading.Condition()
        self._ends = False
        self._thread = threading.Thread(target=self._answer_all, name="lock", daemon=True)
        self._thread.start()

    def send(self, message: Message) -> None:
        with self._changed:
            self._waiting = queued(self._waiting, message)
            self._changed.notify()

    def close(self, timeout: float) -> None:
        """Let the thread handle the queued messages and end. Wait at most `timeout` seconds."""
        with self._changed:
            self._ends = True
            self._changed.notify()
        self._thread.join(timeout)

    def _answer_all(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._ends)
                if not self._waiting:
                    return
                message, *others = self._waiting
                self._waiting = tuple(others)
            for event in self._answer(message):
                with contextlib.suppress(RuntimeError):  # The loop has ended.
                    self._loop.call_soon_threadsafe(self._hear, event)

    def _answer(self, message: Message) -> list[Event]:
        answers: Answers = self._lock.answer(message)
        try:
            request = next(answers)
            while True:
                answer = self._files.carry_out(request)
                request = answers.send((answer, boottime_ms()))
        except StopIteration as end:
            return [Received(LOCK, one) for one in end.value]
        except OSError as error:
            because = str(error) if isinstance(error, LockError) else _in_words(error)
            return [PeerRefused(LOCK, because, lacks_state=self._files.lacks_state())]


def _in_words(error: OSError) -> str:
    return f"HAD_LOCK_FILE: {error}{_squash(error)}"


def _squash(error: OSError) -> str:
    return "; on NFS, export it with no_root_squash" if error.errno == errno.EACCES else ""


def lock_port(
    config: Config, found: Record | None, hear: Callable[[Event], None]
) -> LockPort | None:
    """Return the core's port to the lock, or None if the pool is not in mode lock.

    `found` is the record that an earlier HAD has written here since the last boot, or None. It is
    needed because that HAD may have held the lock.
    """
    if config.arbitration != "lock" or config.lock_file is None:
        return None
    replicates = config.replication is not None
    lock = Lock(Name(config.me.name), secrets.randbelow(MARKS), found, replicates=replicates)
    return LockPort(lock, LockFiles(config.lock_file, config), hear)
