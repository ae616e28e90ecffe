"""Writes files so that they survive a power cut. Every function may raise OSError."""

import contextlib
import errno
import os
import secrets
from pathlib import Path

# Some network file systems cannot sync a directory.
_CANNOT_SYNC = frozenset({errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP})


def write_whole(place: Path, text: str, *, new: Path | None = None) -> None:
    """Replace the file `place` atomically and durably.

    `new` is the temporary file. The default is NAME.new, and scripts/package/postrm relies on that
    name. If two writers may run at the same time, pass `unique_beside(place)`.
    """
    new = new or place.with_name(f"{place.name}.new")
    new.unlink(missing_ok=True)  # A leftover may be a link, or belong to another user.
    try:
        with new.open("x") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        new.replace(place)
    except BaseException:
        with contextlib.suppress(OSError):
            new.unlink()
        raise
    sync_directory(place.parent)


def unique_beside(place: Path) -> Path:
    """Return a temporary name for `place` that no other writer uses."""
    return place.with_suffix(f".{secrets.token_hex(8)}.new")


def sync_file(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())


def sync_directory(directory: Path) -> None:
    """Make the renames and removals in this directory durable, if its file system can do that."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    except OSError as error:
        if error.errno not in _CANNOT_SYNC:
            raise
    finally:
        os.close(fd)
