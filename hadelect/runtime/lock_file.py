"""The lock of mode lock, as files in one directory; and the thread that uses them.

    id-1f0c…               names this lock: a member uses no other one that lies in its place
    lock-17_term-65_…      the lock itself: all is in its name (core/election/lock.py)
    list-65.2.json         the agreed configuration that this name names
    mark-65.0_by-65_9e2…   the state mark, if the state is replicated (core/scheduler/marks.py)

1. Every look opens the directory anew, so that an NFS client asks its server.
2. A lock is made once, by an operator or by the first member of a new pool. That member must
   know that all others see the same directory. Otherwise the file system may not be mounted,
   and the member would lead beside the others.
3. Only one thread waits for the file system, which may hang for hours; nothing waits for it.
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
from hadelect.runtime.clock import boottime_ms
from hadelect.runtime.memory import config_from, config_to

KNOWN = "lock.id"  # In HAD_STATE_DIR: which lock this member uses.
FORMAT = 2  # Of list-….json.
TRIES = 5  # While a file gets another name, a listing of its directory may lack both names.
NAME = re.compile(r"lock-(\d+)_term-(\d+)_lease-(\d+)_list-(\d+)\.(\d+)_(.+)")
MARK = re.compile(r"mark-(\d+)\.(\d+)_by-(\d+)_([0-9a-f]{16}|)")
FREE = "free"  # No member has this name: each has a port.


class LockError(OSError):
    """The lock cannot be used; the text says why and names the remedy."""


def name_of(state: LockState) -> str:
    holder = FREE if state.holder is None else quote(state.holder, safe="")
    term, number = state.config
    lasts = f"term-{state.term}_lease-{state.lease_ms}"
    return f"lock-{state.number}_{lasts}_list-{term}.{number}_{holder}"


def lock_state_in(name: str) -> LockState | None:
    """None: this is the name of another file."""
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
    """Return what the files with a state mark say, the oldest first. There is usually one file."""
    found = sorted(
        (int(it[1]), int(it[2]), int(it[3]), it[4]) for it in map(MARK.fullmatch, names) if it
    )
    return [
        LockState(0, mark=StateMark(Term(term), number, state_id), marked_by=Term(by))
        for term, number, by, state_id in found
    ]


def write_whole(place: Path, text: str) -> None:
    """After a crash, the file is there with all of the text, or not at all.

    Two may write at once: `lock create`, and the daemon that sees the new lock.
    """
    new = place.with_suffix(f".{secrets.token_hex(8)}.new")
    try:
        with new.open("w") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        new.rename(place)
    finally:
        new.unlink(missing_ok=True)


class LockDirectory:
    """The directory of the lock, and which lock this member takes for the pool's."""

    def __init__(self, lock_file: Path, state_dir: Path) -> None:
        self.path = lock_file.with_name(f"{lock_file.name}.d")
        self._known = state_dir / KNOWN

    def known(self) -> str:
        """Empty if it has never seen or heard of one. An operator may change it at any time."""
        return self._known.read_text().strip() if self._known.exists() else ""

    def remember(self, lock: str) -> None:
        if lock != self.known():
            write_whole(self._known, f"{lock}\n")

    def names(self) -> list[str]:
        try:
            return [path.name for path in self.path.iterdir()]
        except FileNotFoundError:
            return []

    def make(self, why: str) -> None:
        """Make the directory with the lock in it, in one step: two may try at once."""
        new = self.path.with_name(f".{self.path.name}.{secrets.token_hex(8)}")
        new.mkdir()
        try:
            (new / f"id-{secrets.token_hex(8)}").write_text(f"{why}\n", errors="backslashreplace")
            (new / name_of(LockState(1))).touch()
            new.rename(self.path)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                raise  # Even so it may have been renamed: remove nothing.
            shutil.rmtree(new, ignore_errors=True)

    def create(self, why: str) -> None:
        """For an operator: use the lock that is there, or make one."""
        self.make(why)
        lock = id_in(self.names())
        if not lock or not any(map(lock_state_in, self.names())):
            raise LockError(f"{self.path} is there, but is no whole lock: remove it first")
        self._known.parent.mkdir(parents=True, exist_ok=True, mode=0o750)
        self.remember(lock)


def id_in(names: list[str]) -> str:
    """Empty unless there is exactly one."""
    found = [name for name in names if name.startswith("id-")]
    return found[0] if len(found) == 1 else ""


class RollCall:
    """Before there is a lock, each member keeps changing a file of its own beside that place. Who
    sees such a file change knows that its member sees the same directory.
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
        """Empty = this member may make the lock. Only the first one does, so that it leads."""
        self._has_called = True
        self._files[self._me].write_text(secrets.token_hex(8))
        others = [name for name in self._files if name != self._me]
        silent = [name for name in others if not self._has_changed(name)]
        first = next(iter(self._files))
        return silent or ([] if first == self._me else [first])

    def _has_changed(self, name: str) -> bool:
        try:
            content = self._files[name].read_text()
        except FileNotFoundError:
            content = ""
        return self._first_seen.setdefault(name, content) != content

    def end(self) -> None:
        if self._has_called:
            self._files[self._me].unlink(missing_ok=True)
            self._has_called = False


class LockFiles:
    """Carries out what `Lock` asks for. Every method may raise OSError, and may take for ever."""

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
        """Why no scheduler may start here although it needs no lock; "" = no reason is known.

        Without STATE_FILE, the state is taken to lie on the file system of the lock.
        """
        places = self._config.state_files
        try:
            for place in places or (self._lock_file,):
                if mount := unmounted(place):
                    return f"{mount} is not mounted, and may hold the scheduler's state: mount it"
            for place in places:
                is_bare = self.directory.is_relative_to(place) and not self.directory.exists()
                if is_bare or not place.exists():
                    return f"STATE_FILE {place} is not there: mount its file system"
        except OSError as error:
            return f"the scheduler's state cannot be read ({error}): mount its file system"
        return ""

    def _find_lock(self) -> LockState:
        for _ in range(TRIES):
            names = self._lock.names()
            if states := sorted(
                filter(None, map(lock_state_in, names)), key=lambda one: one.number
            ):
                lock = self._checked(id_in(names))
                self._roll_call.end()
                for older in states[:-1]:  # A backup was copied over it.
                    (self.directory / name_of(older)).unlink(missing_ok=True)
                *older_marks, marked = marks_in(names) or [LockState(0)]
                for older in older_marks:  # Two members have tried to take the lock at once.
                    (self.directory / mark_name_of(older)).unlink(missing_ok=True)
                return replace(states[-1], lock=lock, mark=marked.mark, marked_by=marked.marked_by)
            if not names:
                self._make()
        raise LockError(f"{self.directory} has no lock in it. {self._remedy(remove=True)}")

    def _remedy(self, case: str = "it is gone for good", *, remove: bool = False) -> str:
        exported = " --exported" if is_private(self._lock_file, self._config.members) else ""
        share = ", this machine exports the directory" if exported else ""
        first = f"remove {self.directory}, then " if remove else ""
        return (
            f"Only if {case}{share}, and no other member runs a scheduler:"
            f" {first}`{HADELECT} lock create{exported}`"
        )

    def _checked(self, found: str) -> str:
        known = self._lock.known()
        if not found:
            raise LockError(f"{self.directory} is no whole lock. {self._remedy(remove=True)}")
        if known not in ("", found):
            remedy = self._remedy("that one is gone for good")
            raise LockError(
                f"{self.directory} is not the pool's lock: mount the right file system. {remedy}"
            )
        self._lock.remember(found)
        return found

    def _make(self) -> None:
        if mount := unmounted(self.directory):
            raise LockError(f"{mount} is not mounted, so {self.directory} cannot be seen: mount it")
        if self._lock.known():
            raise LockError(
                f"{self.directory} is not there: mount its file system. {self._remedy()}"
            )
        if others := self._roll_call.waits_for():
            raise LockError(
                f"there is no {self.directory} yet; it is made when {' '.join(others)} sees that"
                " place, too: mount its file system on all members, and start them."
                f" {self._remedy('this is a new pool')}"
            )
        self._lock.make(f"made by {self._config.me.name}")

    def _touch(self) -> None:
        trial = self.directory / f"trial-{quote(self._config.me.name, safe='')}"
        try:
            trial.touch()
            trial.unlink(missing_ok=True)
        except FileNotFoundError:
            return  # The next look says what is missing.
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):  # A rename needs no room.
                why = f"{self.directory} takes no writes ({error.strerror})"
                raise LockError(f"{why}: mount it writable for this user") from error

    def _rename(self, old: LockState, new: LockState) -> bool:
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
        """Rename the mark's file, which needs no room. Raises FileNotFoundError if `old` is stale.

        The first file is made here. Without room for it, every holder of the lock counts as having
        started, as with an earlier release.
        """
        if old.marked_by:
            with contextlib.suppress(FileNotFoundError):
                (self.directory / mark_name_of(old)).rename(self.directory / mark_name_of(new))
                return
        (self.directory / name_of(old)).lstat()  # Only who may still get the lock makes a file.
        try:
            (self.directory / mark_name_of(new)).touch()
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise

    def _sync(self) -> None:
        directory = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            with contextlib.suppress(OSError):  # Some file systems have written it already.
                os.fsync(directory)
        finally:
            os.close(directory)

    def _list_path(self, named: ConfigId) -> Path:
        return self.directory / f"list-{named[0]}.{named[1]}.json"

    def _read(self, place: Path) -> PoolConfig:
        try:
            body = json.loads(place.read_text())
            if body["format"] > FORMAT:
                raise LockError(f"{place} is of a newer release: install that one here, too")
            return config_from(body)
        except (ValueError, KeyError, TypeError) as error:
            remedy = self._remedy("it stays so", remove=True)
            raise LockError(f"{place} is damaged ({error}). {remedy}") from None

    def _write(self, config: PoolConfig) -> None:
        body = {"format": FORMAT, **config_to(config)}
        write_whole(self._list_path(config.id), json.dumps(body))


class LockPort:
    """The peer `LOCK`: takes messages of the core, and hears the lock's answers to them."""

    def __init__(self, lock: Lock, files: LockFiles, hear: Callable[[Event], None]) -> None:
        """`hear` is called in the loop that runs now."""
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
        """Let it answer what waits, such as the end of a leadership, for so many seconds."""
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
            because = str(error) if isinstance(error, LockError) else f"HAD_LOCK_FILE: {error}"
            return [PeerRefused(LOCK, because, lacks_state=self._files.lacks_state())]


def lock_port(
    config: Config, found: Record | None, hear: Callable[[Event], None]
) -> LockPort | None:
    """None: this pool has no lock. `found`: see `Lock`."""
    if config.arbitration != "lock" or config.lock_file is None:
        return None
    replicates = config.replication is not None
    lock = Lock(Name(config.me.name), secrets.randbelow(MARKS), found, replicates=replicates)
    return LockPort(lock, LockFiles(config.lock_file, config), hear)
