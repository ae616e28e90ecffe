"""The lock of mode lock, as files in one directory; and the thread that uses them.

    id-1f0c…               names this lock: a member uses no other one that lies in its place
    lock-17_term-65_…      the lock itself: all is in its name (core/lock.py)
    list-65.2.json         the agreed configuration that this name names

Law 1: every look opens the directory anew, so that an NFS client asks its server.
Law 2: a member makes the directory only if it has never seen one. Otherwise the file system may not
       be mounted, and the member would lead beside the others.
Law 3: only one thread waits for the file system, which may hang for hours; nothing waits for it.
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

from hadelect.config.checks import unmounted
from hadelect.config.model import Config
from hadelect.core.effects import Record
from hadelect.core.events import Event, PeerRefused, Received
from hadelect.core.lock import (
    MARKS,
    Answers,
    Claim,
    Lock,
    Look,
    Read,
    Rename,
    Request,
    Write,
    queued,
)
from hadelect.core.messages import Message
from hadelect.core.vocabulary import LOCK, ConfigId, Millis, Name, PoolConfig, Term
from hadelect.runtime.clock import boottime_ms
from hadelect.runtime.memory import config_from, config_to

KNOWN = "lock.id"  # In HAD_STATE_DIR: which lock this member uses.
FORMAT = 2  # Of list-….json.
TRIES = 5  # While a file gets another name, a listing of its directory may lack both names.
NAME = re.compile(r"lock-(\d+)_term-(\d+)_lease-(\d+)_list-(\d+)\.(\d+)_(.+)")
FREE = "free"  # No member has this name: each has a port.


class LockError(OSError):
    """The lock cannot be used; the text says why and names the remedy."""


def name_of(claim: Claim) -> str:
    holder = FREE if claim.holder is None else quote(claim.holder, safe="")
    term, number = claim.config
    lasts = f"term-{claim.term}_lease-{claim.lease_ms}"
    return f"lock-{claim.number}_{lasts}_list-{term}.{number}_{holder}"


def claim_in(name: str) -> Claim | None:
    """None: this is the name of another file."""
    found = NAME.fullmatch(name)
    if found is None:
        return None
    number, term, lease_ms, config_term, config_number = map(int, found.groups()[:5])
    holder = None if found[6] == FREE else Name(unquote(found[6]))
    return Claim(number, holder, Term(term), Millis(lease_ms), (Term(config_term), config_number))


def write_whole(place: Path, text: str) -> None:
    """After a crash, the file is there with all of the text, or not at all."""
    new = place.with_suffix(".new")
    with new.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    new.rename(place)


class LockFiles:
    """Carries out what `Lock` asks for. Every method may raise OSError, and may take for ever."""

    def __init__(self, lock_file: Path, state_dir: Path) -> None:
        self.directory = lock_file.with_name(f"{lock_file.name}.d")
        self._known = state_dir / KNOWN
        self._id = self._known.read_text().strip() if self._known.exists() else ""

    def carry_out(self, request: Request) -> Any:
        match request:
            case Look():
                return self._look()
            case Rename(old, new):
                return self._rename(old, new)
            case Read(named):
                return self._read(self._list_path(named))
            case Write(config):
                return self._write(config)
        assert_never(request)

    def _look(self) -> Claim:
        for _ in range(TRIES):
            try:
                names = [path.name for path in self.directory.iterdir()]
            except FileNotFoundError:
                names = []
            claims = [claim for name in names if (claim := claim_in(name))]
            if claims:
                self._check_id([name for name in names if name.startswith("id-")])
                return max(claims, key=lambda claim: claim.number)
            if not names:
                self._make()
        raise LockError(f"{self.directory} has no lock in it. {self._reset_remedy()}")

    def _reset_remedy(self) -> str:
        return (
            f"If it is gone for good: stop all members, remove {self.directory} and, on each,"
            f" {self._known}, and start them"
        )

    def _check_id(self, found: list[str]) -> None:
        if not self._id and len(found) == 1:
            write_whole(self._known, f"{found[0]}\n")
            self._id = found[0]
        elif [self._id] != found:
            raise LockError(
                f"{self.directory} is not the lock that this member knows: is the right file system"
                f" mounted? {self._reset_remedy()}"
            )

    def _make(self) -> None:
        """Make the directory with the lock in it, in one step: two members may try at once."""
        if mount := unmounted(self.directory):
            raise LockError(f"{mount} is not mounted, so {self.directory} cannot be seen")
        if self._id:
            raise LockError(
                f"{self.directory} is not there: is its file system mounted? {self._reset_remedy()}"
            )
        new = self.directory.with_name(f".{self.directory.name}.{secrets.token_hex(8)}")
        new.mkdir()
        try:
            (new / f"id-{secrets.token_hex(8)}").touch()
            (new / name_of(Claim(1))).touch()
            new.rename(self.directory)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                raise  # Even so it may have been renamed: remove nothing.
            shutil.rmtree(new, ignore_errors=True)

    def _rename(self, old: Claim, new: Claim) -> bool:
        try:
            (self.directory / name_of(old)).rename(self.directory / name_of(new))
        except FileNotFoundError:
            return False
        if (old.term, old.config) != (new.term, new.config):
            self._sync()
        return True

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
            raise LockError(f"{place} is damaged ({error}). {self._reset_remedy()}") from None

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
            return [Received(LOCK, said) for said in end.value]
        except OSError as error:
            because = str(error) if isinstance(error, LockError) else f"HAD_LOCK_FILE: {error}"
            return [PeerRefused(LOCK, because)]


def lock_port(
    config: Config, found: Record | None, hear: Callable[[Event], None]
) -> LockPort | None:
    """None: this pool has no lock. `found`: see `Lock`."""
    if config.arbitration != "lock" or config.lock_file is None:
        return None
    lock = Lock(Name(config.me.name), secrets.randbelow(MARKS), found)
    return LockPort(lock, LockFiles(config.lock_file, config.state_dir), hear)
