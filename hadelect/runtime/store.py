"""The memory of a member, on its own disk: its record, and the voters' list in force."""

import contextlib
import fcntl
import hashlib
import os
import queue
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from hadelect.config.model import RECORD_FILE as FILE
from hadelect.core.effects import Record
from hadelect.core.frozen import frozen_struct, replace
from hadelect.runtime.memory import Memory, Voters, decode, encode, voters_of
from hadelect.supervisor import double_slot_file
from hadelect.supervisor.double_slot_file import Slot
from hadelect.supervisor.linux import boot_id

LAST_SECONDS = 5.0  # For a writer thread that has nothing to write.


# --- The file of the record ---
#
# 1. If the file is missing, this is a new member. If the file is damaged, the start is refused.
#    The file is never reset silently.
# 2. The voters' list in force is on disk; the configuration only proposes a list.
# 3. Once the member runs, only the writer's thread touches the disk, in the order of the
#    requests. Of several records that wait, only the newest is written: it holds all that the
#    older ones held.
# 4. A restored copy does not count as memory. LastWrite knows which record is the newest.

IN_MEMORY = "/dev/shm"  # noqa: S108 - LastWrite trusts only a file of its own user.
PREFIX = "hadelect-record-"  # Of the names of LastWrite's files.
SUM = 65  # Bytes: SHA-256 in hexadecimal, and the end of the line.
# Called in the writer's thread with the record's serial and why the write failed, or "".
Written = Callable[[int, str], None]


class StoreError(Exception):
    """The state directory cannot be used; one line with the path and the remedy."""


class LastWrite:
    """Knows which record is the newest of this boot. This is kept in memory, so neither a backup
    nor a reboot brings back an old answer.

    There are two checksums: of the last record that was reported as written, and of the record
    whose write has begun. A record on disk that matches neither is an older copy, or from another
    boot. So the checksums are stored before each write to the disk, and again before that write is
    reported. If they are missing, no record counts as the newest.

    They are in /dev/shm, because that place is the same however hadelect is started: systemd may
    show a read-only /run, a container often has /run on its disk, and an ordinary user cannot write
    there.
    """

    def __init__(self, directory: Path, member_key: str = "") -> None:
        """`whose`: a name for the member in its network and mode.

        With this name the record stays the newest even if HAD_STATE_DIR moves, and a record from
        mode none does not count as memory in mode majority.
        """
        self.path = self.path_for(directory, member_key)
        self._fd = -1
        self._told = self._begun = b""
        try:
            if _is_in_memory(IN_MEMORY):
                _remove_orphans()
                self._fd = self._open()
                found = os.read(self._fd, 2 * SUM)
                self._told, self._begun = found[:SUM], found[SUM:]
                self._put()  # From here on the file has its space.
                written = os.pwrite(self._fd, os.fsencode(os.path.realpath(directory)), 2 * SUM)
                os.ftruncate(self._fd, 2 * SUM + written)
        except OSError:  # A file that cannot be updated would be wrong after the next write.
            self.close()
            with contextlib.suppress(OSError):
                self.path.unlink()

    @staticmethod
    def path_for(directory: Path, member_key: str = "") -> Path:
        """The name comes from `whose` or the path, not from the record's file: so a copy of that
        file is recognised.
        """
        name = hashlib.sha256(os.fsencode(member_key or os.path.realpath(directory))).hexdigest()
        return Path(IN_MEMORY, PREFIX + name[:16])

    def is_newest(self, slot: Slot) -> bool:
        return _sum(slot) in (self._told, self._begun)

    def forget(self) -> None:
        """Forget both records: this process has started without them. Raises OSError."""
        self._told = self._begun = b""
        self._put()

    def begin(self, slot: Slot) -> None:
        """Call this before `slot` is written to the disk. Raises OSError."""
        self._begun = _sum(slot)
        self._put()

    def finish(self, slot: Slot) -> None:
        """Call this when `slot` is on disk, before anybody is told. Raises OSError."""
        self._told = self._begun = _sum(slot)
        self._put()

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _open(self) -> int:
        flags = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW
        with contextlib.suppress(OSError):
            fd = os.open(self.path, flags)
            if os.fstat(fd).st_uid == os.geteuid():
                return fd
            os.close(fd)  # Another user's: anybody may write to /dev/shm.
        self.path.unlink(missing_ok=True)
        return os.open(self.path, flags | os.O_CREAT | os.O_EXCL, 0o600)

    def _put(self) -> None:
        if self._fd >= 0:
            os.pwrite(self._fd, self._told.ljust(SUM) + self._begun.ljust(SUM), 0)


class Store:
    """The open file of one state directory. No other daemon can open it at the same time.

    `found`: the content at the start.
    `current`: `found` is the newest record of this boot, neither a restored copy nor from before a
    reboot. After the first write, the record counts as current. So if `found` was not current, the
    first record written must itself contain every caution that follows from this.
    """

    def __init__(
        self, directory: Path, proposed: Voters, member_key: str = "", *, reset_voters: bool = False
    ) -> None:
        """`whose`: see LastWrite. Raises StoreError."""
        self.path = directory / FILE
        self.warnings: tuple[str, ...] = ()  # Found at the start.
        self._boot_id = _boot_id()
        self._fd = -1
        self._old_fd = -1  # The replaced file: still locked, for a process that has just opened it.
        self._pending: queue.SimpleQueue[tuple[Record, Written] | None] = queue.SimpleQueue()
        self._busy_since: float | None = None
        self._thread = threading.Thread(target=self._write_all, name="store", daemon=True)
        try:
            directory.mkdir(parents=True, exist_ok=True, mode=0o750)
            with _locked(directory):
                self._fd = self._open(proposed)
                self._last = LastWrite(directory, member_key)
                self._begin(proposed, proposed if reset_voters else None)
        except OSError as error:
            raise _unusable(directory, error) from error
        self._thread.start()

    def _begin(self, proposed: Voters, voters: Voters | None) -> None:
        """Read the file, and put `voters` in force if given. Raises OSError, StoreError."""
        try:
            self.found = self._read()
            self._overwrite_in_place()
            record = self.found.record
            self.voters = voters or _voters_in_force(self.found, proposed)
            if voters and record:
                # The list of the file holds again. If it is another one, the old pool may still
                # run: this member must listen for it, like one that has lost its record.
                started_without_record = (
                    record.started_without_record or voters != self.found.voters
                )
                record = replace(
                    record, config=None, started_without_record=started_without_record, mode=""
                )
            if (self.voters, record) != (self.found.voters, self.found.record):
                # An old record does not become current.
                boot = self._boot_id if self.current else ""
                self._write(Memory(self.voters, boot, record))
        except (OSError, StoreError):
            self._release()
            raise

    def _release(self) -> None:
        self._last.close()
        for fd in (self._old_fd, self._fd):  # Closing the last one releases the lock.
            if fd >= 0:
                os.close(fd)

    def persist(self, record: Record, written: Written) -> None:
        """Queue a record. `written` is called in the writer's thread, in order of the requests."""
        self._pending.put((record, written))

    def busy_for(self) -> float:
        """Seconds since the running write began; 0 = no write is running."""
        since = self._busy_since
        return 0.0 if since is None else time.monotonic() - since

    def close(self, timeout: float) -> None:
        """Write what is queued, for at most `timeout` seconds, and close the file."""
        self._pending.put(None)
        self._thread.join(timeout)
        if not self._thread.is_alive():
            self._release()

    # --- the file ------------------------------------------------------------------------------

    def _open(self, proposed: Voters) -> int:
        if not self.path.exists():
            double_slot_file.create(
                str(self.path), self._content(Memory(proposed, self._boot_id, None))
            )
        fd = os.open(self.path, os.O_RDWR | os.O_CLOEXEC)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            raise _in_use(self.path.parent) from None
        return fd

    def _overwrite_in_place(self) -> None:
        """Replace a file that an earlier release made on btrfs. Raises OSError."""
        fd, because = double_slot_file.in_place(str(self.path), self._fd)
        if fd != self._fd:
            self._old_fd, self._fd = self._fd, fd
        if because:
            self._warn(
                f"{self.path} cannot be made anew ({because}): it is copied at every write, so on a"
                " full disk this member cannot vote; make room and restart hadelect"
            )

    def _warn(self, warning: str) -> None:
        self.warnings = (*self.warnings, warning)

    def _read(self) -> Memory:
        found = double_slot_file.read(self._fd)
        memory = _decoded(self.path, found.newest)
        assert found.newest is not None
        self._sequence = found.newest.sequence
        is_newest = self._last.is_newest(found.newest)
        self.current = is_newest and memory.boot_id == self._boot_id
        if not self.current:
            self._last.forget()
        if found.torn:
            self._warn(
                f"one half of {self.path} was damaged, by a loss of power during a write or by a"
                " failing disk: started with the other half; a reload takes this warning away"
            )
        if found.torn and memory.record:  # The lost half may have been newer than a clean stop.
            return replace(memory, record=replace(memory.record, clean=False))
        return memory

    def _content(self, memory: Memory) -> bytes:
        content = encode(memory)
        if len(content) > double_slot_file.ROOM:
            raise StoreError(
                f"HAD_LIST: the voters' list and the record take {len(content)} bytes, "
                f"{double_slot_file.ROOM} are allowed; use shorter names or fewer members"
            )
        return content

    # --- the writer's thread -------------------------------------------------------------------

    def _write(self, memory: Memory) -> None:
        slot = Slot(self._sequence + 1, self._content(memory))
        self._last.begin(slot)
        double_slot_file.write(self._fd, slot)
        self._last.finish(slot)
        self._sequence = slot.sequence

    def _write_all(self) -> None:
        while (batch := self._take()) is not None:
            self._busy_since = time.monotonic()
            failed = ""
            try:
                record = batch[-1][0]
                self._write(Memory(voters_of(record) or self.voters, self._boot_id, record))
            except (OSError, StoreError) as error:
                failed = f"{self.path}: {error}"
            self._busy_since = None
            for record, written in batch:
                written(record.serial, failed)

    def _take(self) -> list[tuple[Record, Written]] | None:
        """Take all records that wait, at least one. None = the end: nothing more is written."""
        first = self._pending.get()
        if first is None:
            return None
        batch = [first]
        while not self._pending.empty():
            item = self._pending.get()
            if item is None:
                self._pending.put(None)  # Ends the next round.
                break
            batch.append(item)
        return batch


@frozen_struct
class Preview:
    """What a Store would find. `current` is also true for a copy from this same boot."""

    found: Memory
    voters: Voters
    current: bool


def preview(directory: Path, proposed: Voters) -> Preview:
    """Read the record without a lock and without a change. Raises StoreError."""
    path, boot = directory / FILE, _boot_id()
    try:
        with path.open("rb") as file:
            found = _decoded(path, double_slot_file.read(file.fileno()).newest)
    except (FileNotFoundError, NotADirectoryError):
        found = Memory(proposed, boot, None)
    except OSError as error:
        raise _unusable(directory, error) from error
    return Preview(found, _voters_in_force(found, proposed), found.boot_id == boot)


def _voters_in_force(found: Memory, proposed: Voters) -> Voters:
    """Before the first leadership nobody relies on the list, so a corrected file counts."""
    record = found.record
    is_new = record is None or not (record.config or record.term or record.led)
    return proposed if is_new else found.voters


def _decoded(path: Path, slot: Slot | None) -> Memory:
    """Raises StoreError."""
    if slot is None:
        raise _damaged(path, "no whole record is in it")
    try:
        return decode(slot.content)
    except double_slot_file.NewerError as error:
        raise StoreError(f"{path} {error}") from None
    except (ValueError, TypeError, KeyError) as error:
        raise _damaged(path, str(error)) from None


def _damaged(path: Path, why: str) -> StoreError:
    return StoreError(
        f"{path} is damaged ({why}): this member no longer knows what it promised; make"
        f" sure that it leads nowhere and remove the file: it then starts without memory"
    )


def _unusable(directory: Path, error: OSError) -> StoreError:
    return StoreError(
        f"HAD_STATE_DIR: {directory} cannot be used: {error.strerror or error}; "
        "name a directory on a local disk that this user may write"
    )


def _boot_id() -> str:
    """Raises StoreError."""
    try:
        return boot_id()
    except OSError as error:
        raise StoreError(
            f"{error.filename}: {error.strerror}; a promise holds for one boot, which this file"
            " names: let this container see /proc/sys"
        ) from error


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Let only one process at a time open, make or replace the file. Raises OSError, StoreError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with contextlib.suppress(OSError):  # Some file systems cannot lock directories.
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise _in_use(directory) from None
        yield
    finally:
        os.close(fd)


def _in_use(directory: Path) -> StoreError:
    return StoreError(
        f"HAD_STATE_DIR: {directory} is used by another HAD that runs already; "
        "stop that one, or give this one a HAD_STATE_DIR of its own"
    )


def _sum(slot: Slot) -> bytes:
    return double_slot_file.checksum(slot).hex().encode() + b"\n"


def _is_in_memory(directory: str) -> bool:
    """Whether `directory` is on a tmpfs. Raises OSError."""
    device = Path(directory).stat().st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    table = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace")
    mounts = (line.split(" - ") for line in table.splitlines())
    return any(of.split()[2] == number and kind.startswith("tmpfs ") for of, kind in mounts)


def _remove_orphans() -> None:
    """Remove files of LastWrite whose state directory no longer exists."""
    for path in Path(IN_MEMORY).glob(f"{PREFIX}*"):
        with contextlib.suppress(OSError):
            directory = os.fsdecode(path.read_bytes()[2 * SUM :])
            if directory and not Path(directory).exists():
                path.unlink()
