"""Looks at paths without hiding errors of the disk.

`Path.exists` and its relatives take every error for a missing file. After an error of the disk,
hadelect would then replace a file that it could not see. The functions here raise OSError instead.
Where no error matters, use `os.path.exists` and its relatives.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path

_MISSING = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_symlink(path: Path) -> bool:
    return stat.S_ISLNK(_mode(path, follow_symlinks=False) or 0)


def matching(directory: Path, pattern: str) -> list[Path]:
    """Return the entries whose names match, or none if the directory is missing or closed to us.

    Unlike `Path.glob`, this raises an error of the disk.
    """
    try:
        return [path for path in directory.iterdir() if path.match(pattern)]
    except OSError as error:
        if error.errno in _MISSING or isinstance(error, PermissionError):
            return []
        raise


def has_files(path: Path) -> bool:
    return is_file(path) or None in level_by_level(path)


def level_by_level(top: Path) -> Iterator[Path | None]:
    """Yield the path of each directory below `top`, and None for each other name."""
    found = [top]
    for directory in found:
        with contextlib.suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    found.append(Path(entry))
                    yield found[-1]
                else:
                    yield None


def _mode(path: Path, *, follow_symlinks: bool = True) -> int | None:
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except ValueError:  # No file has a name with a null byte.
        return None
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise


def text_or_empty(path: Path) -> str:
    """Return the file's text, or "" after any error. Use it only where no error matters."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""
