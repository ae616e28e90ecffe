"""Stores a member's record and the list of members in force, in a file on the member's own disk.

The record is what a member must remember over a restart, such as its term, vote and promise.

1. If the file is missing, this is a new member. If the file is damaged, the start is refused. The
   file is never reset silently.
2. The voters' list in force is on disk. The configuration only proposes a list.
3. Once the member runs, only the writer's thread touches the disk, in the order of the requests. If
   several records are waiting, only the newest is written, because it has everything that the older
   ones had.
4. A record that was restored from a backup is not trusted, because it may lack a later promise.
   LastWrite knows which record is the newest.
"""

import contextlib
import fcntl
import hashlib
import os
import queue
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from hadelect.config.model import RECORD_FILE as FILE
from hadelect.core.effects import Record
from hadelect.core.frozen import frozen_struct, replace
from hadelect.state_dir.record_codec import Memory, Voters, decode, encode, voters_of
from hadelect.supervisor import double_slot_file
from hadelect.supervisor.double_slot_file import Slot
from hadelect.supervisor.linux import boot_id
from hadelect.system.mounts import mounts
from hadelect.system.paths import exists

LAST_SECONDS = 5.0  # A timeout for `RecordFile.close`, long enough if no record is queued.
LOCK = "opening.lock"


# LastWrite uses /dev/shm, because that place is the same however hadelect is started. /run would
# not do: systemd may show it read-only, a container often has it on its disk, and an ordinary user
# cannot write there.
IN_MEMORY = "/dev/shm"  # noqa: S108 - LastWrite trusts only a file of its own user.
PREFIX = "hadelect-record-"  # Of the names of LastWrite's files.
SUM = 65  # The bytes of a checksum: SHA-256 in hexadecimal, and a newline.
# Called in the writer's thread, with the record's serial number and why the write failed, or "".
type Written = Callable[[int, str], None]


class StateDirError(Exception):
    """The state directory cannot be used. The message is one line with the path and the remedy."""


class LastWrite:
    """Tells whether the record on disk is the last one that this member wrote since the boot.

    A record that was restored from a backup, or written before a reboot, is not. To tell this, a
    LastWrite keeps the checksum of the newest record in a file in /dev/shm, which a reboot erases.
    If that file is missing, no record is taken for the newest. Call `begin` before each write of
    the record, and `finish` after it.
    """

    def __init__(self, directory: Path, member_key: str = "") -> None:
        """Open or create the checksum file of the member whose HAD_STATE_DIR is `directory`.

        If the file cannot be used, no error is raised, and the next start does not take its record
        for the newest.
        """
        self.path = self.path_for(directory, member_key)
        self._fd = -1
        # The checksums of the last record that was reported as written, and of the record whose
        # write has begun. A record that matches neither is an older copy, or is from another boot.
        self._told = self._begun = b""
        try:
            if _is_in_memory(IN_MEMORY):
                _remove_orphans()
                self._fd = self._open()
                found = os.read(self._fd, 2 * SUM)
                self._told, self._begun = found[:SUM], found[SUM:]
                self._put()  # Allocate the space now, so that a full /dev/shm fails no later write.
                written = os.pwrite(self._fd, os.fsencode(os.path.realpath(directory)), 2 * SUM)
                os.ftruncate(self._fd, 2 * SUM + written)
        except OSError:  # Remove the file, because its checksums would become outdated.
            self.close()
            with contextlib.suppress(OSError):
                self.path.unlink()

    @staticmethod
    def path_for(directory: Path, member_key: str = "") -> Path:
        """Return the checksum file's path, named after `member_key` or else after `directory`."""
        # The name does not depend on the record's file, so a restored copy of that file is
        # recognised as old. The key has the member's network namespace, name and mode. So the
        # record is still the newest after HAD_STATE_DIR has moved, but a record from mode none is
        # not trusted in mode majority.
        name = hashlib.sha256(os.fsencode(member_key or os.path.realpath(directory))).hexdigest()
        return Path(IN_MEMORY, PREFIX + name[:16])

    def is_newest(self, slot: Slot) -> bool:
        return _sum(slot) in (self._told, self._begun)

    def forget(self) -> None:
        """Erase the checksums, so that no record is taken for the newest. Raises OSError.

        Call this if the record that was found on disk is not the newest of this boot.
        """
        self._told = self._begun = b""
        self._put()

    def begin(self, slot: Slot) -> None:
        """Store the checksum of a record that is about to be written to disk.

        If the daemon dies during that write, its next start takes either this record or the
        previous one for the newest. Raises OSError.
        """
        self._begun = _sum(slot)
        self._put()

    def finish(self, slot: Slot) -> None:
        """Store that the record is on disk, so that no older record is taken for the newest.

        Call this after the write, and before the core is told of it. Raises OSError.
        """
        self._told = self._begun = _sum(slot)
        self._put()

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _open(self) -> int:
        flags = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK
        with contextlib.suppress(OSError):
            fd = os.open(self.path, flags)
            if os.fstat(fd).st_uid == os.geteuid():
                return fd
            os.close(fd)  # The file belongs to another user. Anybody may write to /dev/shm.
        try:
            self.path.unlink(missing_ok=True)
        except IsADirectoryError:
            self.path.rename(self.path.with_name(f"not-{PREFIX}{secrets.token_hex(8)}"))
        return os.open(self.path, flags | os.O_CREAT | os.O_EXCL, 0o600)

    def _put(self) -> None:
        if self._fd >= 0:
            os.pwrite(self._fd, self._told.ljust(SUM) + self._begun.ljust(SUM), 0)


class RecordFile:
    """The open file with a member's record, and the thread that writes this file.

    No other daemon can open the file at the same time. The attribute `found` has the file's content
    at the start. The attribute `current` is false if that content may be outdated, because it may
    come from a backup or from before a reboot.
    """

    def __init__(
        self, directory: Path, proposed: Voters, member_key: str = "", *, reset_voters: bool = False
    ) -> None:
        """Open or create the record's file in `directory`, and read it. Raises StateDirError.

        `proposed` has the head nodes and witnesses in hadelect.conf. They replace the stored list
        if this member has never voted or seen a leader, or if `reset_voters` is set.
        """
        self.path = directory / FILE
        # The problems that were found at the start.
        self.warnings: tuple[str, ...] = ()
        self._boot_id = _boot_id()
        self._fd = -1
        # The file that _overwrite_in_place has replaced. We keep its lock, because another process
        # may have opened it just before, and must not get that lock.
        self._old_fd = -1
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
        """Read the record's file, and set `self.voters`. Raises OSError or StateDirError.

        If `voters` is given, it replaces the stored list. A changed list is written to the file.
        """
        try:
            self.found = self._read()
            self._overwrite_in_place()
            record = self.found.record
            self.voters = voters or _voters_in_force(self.found, proposed)
            if voters and record:
                # The list in the configuration is in force again. If it differs from the stored
                # list, the old pool may still run. This member must then listen for that pool
                # first, like a member that has lost its record.
                started_without_record = (
                    record.started_without_record or voters != self.found.voters
                )
                record = replace(
                    record, config=None, started_without_record=started_without_record, mode=""
                )
            if (self.voters, record) != (self.found.voters, self.found.record):
                # Rewriting an old record must not make it current.
                boot = self._boot_id if self.current else ""
                self._write(Memory(self.voters, boot, record))
        except OSError, StateDirError:
            self._release()
            raise

    def _release(self) -> None:
        self._last.close()
        for fd in (self._old_fd, self._fd):  # Closing the last one releases the lock.
            if fd >= 0:
                os.close(fd)

    def persist(self, record: Record, written: Written) -> None:
        """Queue a record for the disk. The callbacks run in the order of the requests."""
        self._pending.put((record, written))

    def busy_for(self) -> float:
        """Return how many seconds the present write to disk has taken so far, or 0 if none runs."""
        since = self._busy_since
        return 0.0 if since is None else time.monotonic() - since

    def close(self, timeout: float) -> None:
        """Write the queued records, and close the file. Wait at most `timeout` seconds for that."""
        self._pending.put(None)
        self._thread.join(timeout)
        if not self._thread.is_alive():
            self._release()

    # --- The file ---

    def _open(self, proposed: Voters) -> int:
        if not exists(self.path):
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
        """Make sure that the record's file can be overwritten on a full disk. Raises OSError.

        A file that an earlier release made on btrfs uses copy-on-write, so every write needs free
        space. Such a file is replaced here. If that fails, a warning is added.
        """
        fd, because = double_slot_file.in_place(str(self.path), self._fd)
        if fd != self._fd:
            self._old_fd, self._fd = self._fd, fd
        if because:
            self._warn(
                f"{self.path} cannot be created again without copy-on-write ({because}): each"
                " write needs free space, so on a full disk this member cannot vote;"
                " make room and restart hadelect"
            )

    def _warn(self, warning: str) -> None:
        self.warnings = (*self.warnings, warning)

    def _read(self) -> Memory:
        found = double_slot_file.read(self._fd)
        memory = _decoded(self.path, found.newest)
        assert found.newest is not None
        self._sequence = found.newest.sequence
        is_newest = self._last.is_newest(found.newest)
        # Once `persist` has written a record, the next start in this boot trusts that record. So if
        # the record found here is not current, the core's first new record must already contain
        # every precaution that the core takes against an outdated record.
        self.current = is_newest and memory.boot_id == self._boot_id
        if not self.current:
            self._last.forget()
        if found.torn:
            self._warn(
                f"one half of {self.path} was damaged, by a loss of power during a write or by a"
                " failing disk. HAD has started with the intact half;"
                " a reload clears this warning"
            )
        # The damaged half may have had a newer record, so do not trust the note of a clean stop.
        if found.torn and memory.record:
            return replace(memory, record=replace(memory.record, clean=False))
        return memory

    def _content(self, memory: Memory) -> bytes:
        content = encode(memory)
        if len(content) > double_slot_file.ROOM:
            raise StateDirError(
                f"HAD_LIST: the list of members and the record take {len(content)} bytes, "
                f"{double_slot_file.ROOM} are allowed; use shorter names or fewer members"
            )
        return content

    # --- The writer's thread ---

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
            except (OSError, StateDirError) as error:
                failed = f"{self.path}: {error}"
            self._busy_since = None
            for record, written in batch:
                written(record.serial, failed)

    def _take(self) -> list[tuple[Record, Written]] | None:
        """Wait for a queued record, and return all queued records. Return None after `close`."""
        first = self._pending.get()
        if first is None:
            return None
        batch = [first]
        while not self._pending.empty():
            item = self._pending.get()
            if item is None:
                self._pending.put(None)  # This makes the next call return None.
                break
            batch.append(item)
        return batch


@frozen_struct
class Preview:
    """A member's record and list of members, as read from disk while HAD may be running."""

    found: Memory
    voters: Voters
    # The record was written since the last boot. It may still be an older one from a backup.
    current: bool


def preview(directory: Path, proposed: Voters) -> Preview:
    """Read the member's record and list of members, without locking or changing their file.

    A missing file gives the `proposed` list. Raises StateDirError if the file is damaged or cannot
    be read.
    """
    path, boot = directory / FILE, _boot_id()
    try:
        with path.open("rb") as file:
            found = _decoded(path, double_slot_file.read(file.fileno()).newest)
    except FileNotFoundError, NotADirectoryError:
        found = Memory(proposed, boot, None)
    except OSError as error:
        raise _unusable(directory, error) from error
    return Preview(found, _voters_in_force(found, proposed), found.boot_id == boot)


def _voters_in_force(found: Memory, proposed: Voters) -> Voters:
    """Return the stored list, or the `proposed` one if the member never voted or saw a leader.

    Before the first election, nobody relies on the stored list. So until then, a correction of
    hadelect.conf takes effect at the next start.
    """
    record = found.record
    is_new = record is None or not (record.config or record.term or record.led)
    return proposed if is_new else found.voters


def _decoded(path: Path, slot: Slot | None) -> Memory:
    """Decode the file's newest intact entry. Raises StateDirError if it is missing or unusable."""
    if slot is None:
        raise _damaged(path, "it contains no complete record")
    try:
        return decode(slot.content)
    except double_slot_file.NewerSlotError as error:
        raise StateDirError(f"{path} {error}") from None
    except (ValueError, TypeError, KeyError) as error:
        raise _damaged(path, str(error)) from None


def _damaged(path: Path, why: str) -> StateDirError:
    return StateDirError(
        f"{path} is damaged ({why}): this member no longer knows how it has voted; make sure that"
        " no scheduler runs on this machine, remove the file, and start HAD again"
    )


def _unusable(directory: Path, error: OSError) -> StateDirError:
    return StateDirError(
        f"HAD_STATE_DIR: {directory} cannot be used: {error.strerror or error}; "
        "name a directory on a local disk that this user may write"
    )


def _boot_id() -> str:
    try:
        return boot_id()
    except OSError as error:
        raise StateDirError(
            f"{error.filename}: {error.strerror}; HAD needs this file to notice a reboot: let this"
            " container see /proc/sys"
        ) from error


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Lock the state directory, so that only one process opens, creates or replaces the record.

    The lock is on a separate file, because every user who can read the directory could lock the
    directory itself. Raises StateDirError if another process has the lock.
    """
    with contextlib.ExitStack() as opened:
        with contextlib.suppress(OSError):  # A full disk must not prevent the start.
            fd = os.open(directory / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            opened.callback(os.close, fd)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise _in_use(directory) from None
        yield


def _in_use(directory: Path) -> StateDirError:
    return StateDirError(
        f"HAD_STATE_DIR: {directory} is used by another HAD that runs already; "
        "stop that one, or give this one a HAD_STATE_DIR of its own"
    )


def _sum(slot: Slot) -> bytes:
    return double_slot_file.checksum(slot).hex().encode() + b"\n"


def _is_in_memory(directory: str) -> bool:
    """Return whether `directory` is on a tmpfs. Raises OSError."""
    device = Path(directory).stat().st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    if not (table := mounts()):
        raise OSError("the mount table cannot be read")
    return any(mount.device == number and mount.file_system == "tmpfs" for mount in table)


def _remove_orphans() -> None:
    """Remove the checksum files in /dev/shm whose state directory no longer exists.

    Those of other users are not even read, because they may be pipes that block for ever.
    """
    for path in Path(IN_MEMORY).glob(f"{PREFIX}*"):
        with contextlib.suppress(OSError):
            if path.lstat().st_uid != os.geteuid():
                continue
            directory = os.fsdecode(path.read_bytes()[2 * SUM :])
            if directory and not exists(Path(directory)):
                path.unlink()
