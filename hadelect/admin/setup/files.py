"""Writes several files as one change: all of them or none, even at a kill or a power cut.

A certificate works only with its key, and no system call replaces two files at once. So for a
moment each file is a symbolic link that leads through one common link, the "switch". A single
rename changes the switch from the old files to the new ones:

    tls/key.pem -> .writing/now/1      .writing/old/1 -> tls/.key.pem.old
    .writing/now -> old, then new      .writing/new/1 -> tls/.key.pem.new

In this file, a "place" is the final path of a file.

1. The new files are written beside their places. Only this step needs room on the disk.
2. Each place becomes a link. Readers still get the old content.
3. The switch is changed. Readers get the new content of all files.
4. Each place becomes a plain file again, with the content that its link leads to.

Each step is on the disk before the next one begins. After a kill the links stay and work, so no
reader needs to know about them. The next command does step 4, whether the switch leads to the old
files or to the new ones.
"""

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from hadelect.config.parser import LARGEST_FILE, decoded
from hadelect.schedulers.recipe import SetupError
from hadelect.system.files import sync_directory
from hadelect.system.paths import exists, is_symlink

PUBLIC, SECRET = 0o644, 0o600
SWITCH, LOCK = ".writing", ".lock"
OLD, NEW, LINK = "old", "new", "link"  # The files beside a place have these suffixes.


class Change(Enum):
    """What writing a file would do to it."""

    NEW = "new"
    REPLACED = "replaced"
    UNCHANGED = "unchanged"


@dataclass(frozen=True, slots=True)
class File:
    path: Path
    content: bytes
    mode: int = PUBLIC  # Only for a new file. A file that is replaced keeps its mode and its owner.
    is_disposable: bool = False  # Nobody edits the file, so it is replaced without --force.

    @property
    def change(self) -> Change:
        """Compare `content` with the file at `path`. Raises SetupError if it cannot be read."""
        found = content_of(self.path)
        if found is None:
            return Change.NEW
        return Change.UNCHANGED if found == self.content else Change.REPLACED


def existing_text(path: Path) -> str:
    """Return the text of a configuration file, or "" if there is none. Raises SetupError."""
    try:
        return decoded(content_of(path) or b"")
    except ValueError as error:
        raise SetupError(f"{path} is {error}") from None


def content_of(path: Path) -> bytes | None:
    """Return None for a missing file. Raises SetupError for an unreadable or too large file."""
    try:
        with path.open("rb") as file:
            content = file.read(LARGEST_FILE + 1)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise _error(path, "read", error) from error
    if len(content) > LARGEST_FILE:
        raise SetupError(f"{path} is larger than {LARGEST_FILE // 2**20} MB; is it the right file?")
    return content


def write_all(files: Sequence[File], home: Path) -> list[str]:
    """Write all these files or none of them, and return warnings for the administrator.

    The temporary directory SWITCH is made in `home`. If this raises SetupError, readers still get
    the old content of all files.
    """
    finish_writing(home)
    _require_different_places(files)
    changed = [file for file in files if file.change is not Change.UNCHANGED]
    if not changed:
        return []
    with contextlib.ExitStack() as stack:
        stack.callback(os.umask, os.umask(0o022))  # Every user may read the configuration.
        for directory in (home.resolve(), *(file.path.resolve().parent for file in changed)):
            with _writing(directory):
                _make_directory(directory, stack)
        switch = stack.enter_context(_locked(home))
        try:
            switch.prepare(changed)
            switch.turn()
        except BaseException:
            with contextlib.suppress(OSError):  # The links work, and the next command removes them.
                switch.settle()
            raise
        try:
            switch.settle()
        except OSError as error:
            return [
                (
                    f"the new files are in place, but {error.filename or home} could not be tidied"
                    f" up ({error.strerror}); check that disk, and do not delete"
                    f" {switch.directory}"
                )
            ]
    return []


def finish_writing(home: Path) -> None:
    """Do step 4 if `home` has traces of a `write_all` that was killed. Raises SetupError."""
    if os.path.lexists(home / SWITCH) or os.path.lexists(home / LOCK):
        with _locked(home) as switch, _writing(switch.directory):
            switch.settle()


class _Switch:
    """The temporary directory with the common link.

    The directory also lists the files, so that a later command can clean up after a kill.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._now, self._next = directory / "now", directory / "next"

    def prepare(self, files: Sequence[File]) -> None:
        """Write the new files, and turn each place into a link (steps 1, 2). Raises SetupError."""
        places = [file.path.resolve() for file in files]
        with _writing(self.directory):
            self._list(places)
        for number, (file, place) in enumerate(zip(files, places, strict=True)):
            with _writing(file.path):
                _stage(file, place, self._now / str(number))
        with _writing(self.directory):
            _sync(place.parent for place in places)
        for place in places:
            with _writing(place):
                _beside(place, LINK).replace(place)
        with _writing(self.directory):
            _sync(place.parent for place in places)

    def _list(self, places: Sequence[Path]) -> None:
        """Make the temporary directory, with links to the old and the new file of each place.

        Call this before any file is written. After a kill, the next command then finds every
        leftover file, which may contain a private key.
        """
        self.directory.mkdir()
        for side in (NEW, OLD):
            (self.directory / side).mkdir()
            for number, place in enumerate(places):
                (self.directory / side / str(number)).symlink_to(_beside(place, side))
        self._now.symlink_to(OLD)
        self._next.symlink_to(NEW)
        _sync([self.directory / OLD, self.directory / NEW, self.directory, self.directory.parent])

    def turn(self) -> None:
        """Give all places their new content with a single rename (step 3). Raises SetupError."""
        with _writing(self.directory):
            self._next.replace(self._now)

    def settle(self) -> None:
        """Turn each place into a plain file again, and remove all temporary files (step 4).

        If this is interrupted, it may be called again. Raises OSError.
        """
        if not _exists(self.directory):
            return
        _sync([self.directory])
        places = {self._now / one.name: _place_of(one) for one in self._entries(NEW)}
        for way, place in places.items():
            if _target_of(place) != way:
                continue  # The place is a plain file already, or somebody has replaced it since.
            if _exists(way):
                way.readlink().replace(place)
            else:
                place.unlink()
        _sync(place.parent for place in places.values() if _exists(place.parent))
        for place in places.values():
            _remove_those_beside(place)
        for side in (OLD, NEW):
            for entry in self._entries(side):
                entry.unlink()
        for entry in list(self.directory.iterdir()):
            entry.unlink() if is_symlink(entry) else entry.rmdir()
        self.directory.rmdir()

    def _entries(self, side: str) -> list[Path]:
        directory = self.directory / side
        return sorted(directory.iterdir()) if _exists(directory) else []


@contextlib.contextmanager
def _locked(home: Path) -> Iterator[_Switch]:
    """Lock the directory `home`, and yield its switch. Raises SetupError if it is locked already.

    The lock keeps a second command from cleaning up temporary files that are still in use. The lock
    is on a separate file, because every user could lock the directory itself.
    """
    lock = home / LOCK
    with contextlib.ExitStack() as stack:
        with _writing(home):
            fd = os.open(lock, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, SECRET)
            stack.callback(os.close, fd)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                is_ours = os.fstat(fd).st_nlink > 0  # Its last holder may just have deleted it.
            except BlockingIOError:
                is_ours = False
        if not is_ours:
            raise SetupError(f"another command is writing to {home}; try again")
        stack.enter_context(_deleted_afterwards(lock))
        with _writing(home):
            os.fsync(fd)
            _sync([home])
        yield _Switch(home.resolve() / SWITCH)


@contextlib.contextmanager
def _deleted_afterwards(path: Path) -> Iterator[None]:
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            path.unlink()


def _require_different_places(files: Sequence[File]) -> None:
    places = [file.path.resolve() for file in files]
    if twice := [place for place in places if places.count(place) > 1]:
        raise SetupError(f"{twice[0]} would be written twice; give each purpose a file of its own")


def _make_directory(path: Path, stack: contextlib.ExitStack) -> None:
    """Make `path` and its missing parents. Closing `stack` removes those that are still empty."""
    for directory in reversed([one for one in (path, *path.parents) if not exists(one)]):
        directory.mkdir(mode=0o755)
        stack.callback(_remove_if_empty, directory)
        _sync([directory.parent])


def _remove_if_empty(directory: Path) -> None:
    with contextlib.suppress(OSError):
        directory.rmdir()


def _exists(path: Path) -> bool:
    """Return whether the path exists. Every error but FileNotFoundError is raised.

    `exists` would take a loop of links for a missing file.
    """
    try:
        path.stat()
    except FileNotFoundError:
        return False
    return True


def _target_of(path: Path) -> Path | None:
    """Return the target of this symbolic link, or None if the path is missing or is not a link."""
    try:
        return path.readlink()
    except OSError as error:
        if error.errno in {errno.EINVAL, errno.ENOENT}:
            return None
        raise


def _beside(place: Path, suffix: str) -> Path:
    return place.with_name(f".{place.name}.{suffix}")


def _place_of(entry: Path) -> Path:
    """Return the place of a link's hidden target: a link to tls/.key.pem.new gives tls/key.pem."""
    beside = entry.readlink()
    return beside.with_name(beside.stem.removeprefix("."))


def _remove_those_beside(place: Path) -> None:
    for path in (_beside(place, suffix) for suffix in (OLD, NEW, LINK)):
        # On a read-only file system, `unlink` fails with EROFS even if the file is missing.
        if os.path.lexists(path):
            path.unlink()


def _stage(file: File, place: Path, way: Path) -> None:
    """Make the three hidden files that are needed to replace the file at `place`.

    .NAME.new has the content of `file`. .NAME.old is a hard link to the present file, if there is
    one. .NAME.link is a symbolic link that later takes the file's name. It points to `way`, a path
    that leads first to .NAME.old, and to .NAME.new once all files are switched.
    """
    _remove_those_beside(place)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    with os.fdopen(os.open(_beside(place, NEW), flags, SECRET), "wb") as out:
        out.write(file.content)
        out.flush()
        _set_rights(out.fileno(), place, file.mode)
        os.fsync(out.fileno())
    if _exists(place):
        _beside(place, OLD).hardlink_to(place)
    _beside(place, LINK).symlink_to(way)


def _set_rights(fd: int, path: Path, mode: int) -> None:
    """Give the open file `fd` the owner and mode of the file at `path`, or `mode` if there is none.

    If `mode` is SECRET, users other than the owner and the group get no rights, whatever the old
    file allowed.
    """
    if _exists(path):
        old = path.stat()
        os.fchown(fd, old.st_uid, old.st_gid)
        mode = stat.S_IMODE(old.st_mode) & (0o770 if mode == SECRET else 0o777)
    os.fchmod(fd, mode)


def _sync(directories: Iterable[Path]) -> None:
    for directory in dict.fromkeys(directories):
        sync_directory(directory)


@contextlib.contextmanager
def _writing(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _error(path, "written", error) from error


def _error(path: Path, verb: str, error: OSError) -> SetupError:
    remedy = "run this as root" if isinstance(error, PermissionError) else "check that place"
    return SetupError(f"{path} cannot be {verb} ({error.strerror}); {remedy}")
