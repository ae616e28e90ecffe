"""Writes several files: all of them, or none."""

import contextlib
import os
import stat
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from hadelect.schedulers.recipe import SetupError

PUBLIC, SECRET = 0o644, 0o600


class Change(Enum):
    NEW = "new"
    REPLACED = "replaced"
    UNCHANGED = "unchanged"


@dataclass(frozen=True, slots=True)
class File:
    path: Path
    content: bytes
    mode: int = PUBLIC  # Of a new one. One that is replaced keeps its mode and owner.
    is_disposable: bool = False  # Nobody edits it: it is replaced without --force.

    @property
    def change(self) -> Change:
        """What writing it would mean. Raises SetupError."""
        found = content_of(self.path)
        if found is None:
            return Change.NEW
        return Change.UNCHANGED if found == self.content else Change.REPLACED


def content_of(path: Path) -> bytes | None:
    """None = there is no such file. Raises SetupError."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise _error(path, "read", error) from error


def write_all(files: Sequence[File]) -> None:
    """Raises SetupError."""
    _require_different_places(files)
    with contextlib.ExitStack() as undo:
        changed = [file for file in files if file.change is not Change.UNCHANGED]
        staged = [(_stage(file, undo), file.path.resolve()) for file in changed]
        backups = [_swap(new, path, undo) for new, path in staged]
        undo.pop_all()
    for backup in filter(None, backups):
        backup.unlink()


def _require_different_places(files: Sequence[File]) -> None:
    """Refuse two files for one place, because the second would delete the backup of the first."""
    places = [file.path.resolve() for file in files]
    if twice := [place for place in places if places.count(place) > 1]:
        raise SetupError(f"{twice[0]} would be written twice; give each purpose a file of its own")


def _stage(file: File, undo: contextlib.ExitStack) -> Path:
    """Write it beside its place."""
    path = file.path.resolve()
    new = path.with_name(f".{path.name}.new")
    try:
        for directory in reversed([one for one in path.parents if not one.exists()]):
            directory.mkdir(mode=0o755)
            undo.callback(directory.rmdir)
        new.unlink(missing_ok=True)
        with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, SECRET), "wb") as out:
            undo.callback(new.unlink, missing_ok=True)
            out.write(file.content)
            out.flush()
            _set_rights(out.fileno(), path, file.mode)
            os.fsync(out.fileno())
    except OSError as error:
        raise _error(file.path, "written", error) from error
    return new


def _set_rights(fd: int, path: Path, mode: int) -> None:
    """A group may have been allowed to read a key; all other users never."""
    if path.exists():
        old = path.stat()
        os.fchown(fd, old.st_uid, old.st_gid)
        mode = stat.S_IMODE(old.st_mode) & (0o770 if mode == SECRET else 0o777)
    os.fchmod(fd, mode)


def _swap(new: Path, path: Path, undo: contextlib.ExitStack) -> Path | None:
    """Returns where the old file is, if there was one."""
    backup = path.with_name(f".{path.name}.old") if path.exists() else None
    try:
        if backup:
            backup.unlink(missing_ok=True)
            backup.hardlink_to(path)
            undo.callback(backup.unlink, missing_ok=True)
        new.replace(path)
    except OSError as error:
        raise _error(path, "written", error) from error
    undo.callback(backup.replace, path) if backup else undo.callback(path.unlink)
    return backup


def _error(path: Path, verb: str, error: OSError) -> SetupError:
    remedy = "run this as root" if isinstance(error, PermissionError) else "check that place"
    return SetupError(f"{path} cannot be {verb} ({error.strerror}); {remedy}")
