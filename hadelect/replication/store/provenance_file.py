"""Reads and writes provenance.json, which says who last wrote the live files.

The replication daemon needs that after a restart, to decide whether changed live files may become a
version. provenance.json also records the boot and the state's directory, so that a reboot and a
mount over that directory are noticed.

It fills one disk sector, and is overwritten in place. That is atomic, and it works on a full disk.
"""

import contextlib
import json
import os
import secrets
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.versions import BreakCause, Lineage
from hadelect.core.vocabulary import NO_TERM, Term
from hadelect.replication.files import disk
from hadelect.replication.files.file_tree import Root
from hadelect.replication.files.manifest import digest_of
from hadelect.supervisor.linux import boot_id

NAME = "provenance.json"
FORMAT = 1  # Readers ignore unknown keys.
SIZE = 512

# --- Which directory it is ---
#
# A path, an inode or a device number does not identify a directory, because mounts, exchanges and
# reboots change them. So the directory above each path in STATE_FILE gets a random mark. The mark
# is an extended attribute, which condor_preen and backups leave alone. On a file system without
# extended attributes, the mark is a file.

ATTRIBUTE = "user.hadelect.directory"
MARK_FILE = ".hadelect-directory"
UNMARKED = "unmarked"  # The id if one of the directories has no mark and cannot get one.


def identity_of(roots: Sequence[Root]) -> str:
    """Return an id that is made from the marks of the roots' parent directories.

    A missing mark is created. If that fails, return UNMARKED.
    """
    marks = [_mark_of(root.parent) or _new_mark(root.parent) for root in roots]
    return digest_of(b" ".join(marks))[:12].hex() if all(marks) else UNMARKED


def _mark_of(directory: int) -> bytes:
    with contextlib.suppress(OSError):
        return os.getxattr(directory, ATTRIBUTE)
    with contextlib.suppress(OSError):
        return Path(f"/proc/self/fd/{directory}/{MARK_FILE}").read_bytes().strip()
    return b""


def _new_mark(directory: int) -> bytes:
    mark = secrets.token_hex(16).encode()
    with contextlib.suppress(OSError):
        try:
            os.setxattr(directory, ATTRIBUTE, mark, os.XATTR_CREATE)
        except FileExistsError:  # Another daemon on this machine was quicker.
            pass
        except OSError:
            _overwrite(Path(f"/proc/self/fd/{directory}/{MARK_FILE}"), mark + b"\n")
        os.fsync(directory)
    return _mark_of(directory)


def _overwrite(path: Path, content: bytes) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    try:
        disk.write(fd, content, 0)
        if os.fstat(fd).st_size > len(content):  # Only a damaged file is longer.
            disk.truncate(fd, len(content))
        disk.sync(fd)
    finally:
        os.close(fd)


# --- The file ---


@frozen_struct
class Stored:
    """The content of provenance.json."""

    format: int = FORMAT
    term: int = NO_TERM
    phase: Phase | None = None  # None until the policy has stored a provenance.
    gap: BreakCause | None = None
    boot: str = ""  # The boot in which `term`, `phase` and `gap` were written.
    at: float = 0.0  # The time.time() at which they were written.
    held_term: int = NO_TERM  # The term of the version that was held then.
    directory: str = ""  # The id of the directory that has the held version.
    # The id of the directory in which the state belongs: the first one that had a held version, or
    # the last one that an operator has accepted or adopted. Any other directory causes a warning.
    home: str = ""


class ProvenanceFile:
    """Keeps provenance.json. Its methods raise OSError. The next call repeats a failed write."""

    def __init__(self, directory: Path, roots: Sequence[Root]) -> None:
        """Read provenance.json in `directory`. Raises NewerError if a newer release wrote it."""
        self._path = directory / NAME
        self._roots = roots
        self._here = identity_of(roots)
        self._on_disk = self._read()
        self.stored = self._on_disk or Stored()

    def _read(self) -> Stored | None:
        """Return the content of the file, or None if the file is missing or damaged."""
        try:
            content = json.loads(self._path.read_bytes())
            disk.check_format(self._path, content, FORMAT)
            return msgspec.convert(content, Stored)
        except FileNotFoundError, ValueError:
            return None

    def provenance(self, held: Lineage | None, store: int) -> Provenance | None:
        """Return the stored record of who last wrote the live files, and in which term.

        Return None if there is no record, or if it is outdated. It is outdated if this head node
        has made the version `held` in a later term than the record knows. `store` is the id of this
        head node's store, which shows whether `held` was made here.
        """
        stored = self.stored
        led = held.version.term if held is not None and held.store == store else NO_TERM
        # An earlier release, which does not update the file, may have led on this head node since.
        if stored.phase is None or led > max(stored.term, stored.held_term):
            return None
        return Provenance(Term(stored.term), stored.phase, stored.gap)

    @property
    def is_other_directory(self) -> bool:
        """Return whether STATE_FILE now leads into another directory than the held version's."""
        return self.stored.directory not in {"", self._here}

    @property
    def is_away_from_home(self) -> bool:
        return self.stored.home not in {"", self._here}

    def keep(self, record: Provenance, held: Lineage | None) -> None:
        self.stored = replace(
            self.stored,
            term=record.term,
            phase=record.phase,
            gap=record.gap,
            boot=boot_id(),
            at=time.time(),
            held_term=held.version.term if held else NO_TERM,
        )
        self._write()

    def note_held_version_here(self, *, for_good: bool = False) -> None:
        """Record which directory has the held version, so that a later mount over it is noticed.

        `for_good` means that an operator has approved this directory as the home of the state.
        """
        self._mark_again()
        home = self._here if for_good else self.stored.home or self._here
        # Do not make UNMARKED the home, because the directory's id changes once it gets a mark.
        if home == UNMARKED and not for_good:
            home = ""
        self.stored = replace(self.stored, directory=self._here, home=home)
        self._write()

    def _mark_again(self) -> None:
        """Try again to mark the directories, because a full disk may have room by now."""
        if self._here != UNMARKED:
            return
        self._here, stored = identity_of(self._roots), self.stored
        self.stored = replace(
            stored,
            directory=self._here if stored.directory == UNMARKED else stored.directory,
            home=self._here if stored.home == UNMARKED else stored.home,
        )

    def accept_directory(self) -> None:
        self._mark_again()
        self.stored = replace(self.stored, home=self._here)
        self._write()

    def _write(self) -> None:
        if self.stored == self._on_disk:
            return
        _overwrite(self._path, msgspec.json.encode(self.stored).ljust(SIZE - 1) + b"\n")
        if self._on_disk is None:
            fd = os.open(self._path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                disk.sync(fd)
            finally:
                os.close(fd)
        self._on_disk = self.stored
