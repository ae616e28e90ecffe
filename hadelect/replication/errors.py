"""The errors of the store. There is one class for each way in which a caller reacts."""

import errno
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any


class StoreError(Exception):
    """The files or the store cannot be used: one line with the path and the remedy."""


class UnstableError(StoreError):
    """The files kept changing, so no snapshot was taken. Try again later."""


class EmptyStateError(StoreError):
    """The live files are missing or empty where the record says that they existed."""


class LockedError(StoreError):
    """A controllee runs (state.lock is held): nothing is installed under it."""


class GoneError(StoreError):
    """The store does not have this version (any more)."""


class ParentReplacedError(StoreError):
    """The parent directory of a root was replaced since our start, for example by a mount."""


class NewerError(StoreError):
    """A newer release wrote the file in a format that we cannot read. The file is left alone."""

    def __init__(self, path: Path, found: int) -> None:
        super().__init__(
            f"{path} was written by a newer hadelect (format {found}): install the release that"
            " wrote it"
        )


def check_format(path: Path, content: Any, known: int) -> None:
    """Check the `format` of a JSON file; the default is 1. Raises NewerError."""
    found = content.get("format", 1) if isinstance(content, dict) else 1
    if isinstance(found, int) and found > known:
        raise NewerError(path, found)


REMEDIES = {
    errno.ENOSPC: "make room on this file system, or keep fewer versions (REPLICATION_KEEP)",
    errno.EDQUOT: "raise the quota of this user",
    errno.EROFS: "mount it read-write",
    errno.EACCES: "run the replication daemon as a user that may write there",
    errno.EPERM: "run the replication daemon as a user that may write there",
    errno.EIO: "the disk is failing: look at the kernel's log and replace it",
    errno.EBUSY: "a mount point cannot be replaced: name a directory below it in STATE_FILE",
    errno.EXDEV: "a mount point cannot be replaced: name a directory below it in STATE_FILE",
    errno.EINVAL: "its file system cannot exchange two names: use ext4, XFS, btrfs or tmpfs",
    errno.EMFILE: "raise the limit of open files",
}


def store_error(what: str | Path, error: OSError) -> StoreError:
    """Turn an OSError into a StoreError that names the remedy."""
    remedy = REMEDIES.get(error.errno or 0, "see that nobody else writes there; it is tried again")
    return StoreError(f"{what}: {error.strerror or error}; {remedy}")


@contextmanager
def store_errors(what: object) -> Iterator[None]:
    """Raise errors of the system and of SQLite as StoreError, with the remedy."""
    try:
        yield
    except OSError as error:
        raise store_error(str(error.filename or what), error) from error
    except sqlite3.Error as error:
        raise StoreError(f"the catalog: {error}; see that there is room") from error
