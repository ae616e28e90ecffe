"""Finds symbolic links that lead from the state to a directory which is not replicated."""

import contextlib
import os
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from hadelect.config.shared_place import CLUSTER
from hadelect.system.mounts import file_system_of, mounts_within
from hadelect.system.text import printable

MOST_NAMED = 3
# On these file systems, the other head nodes probably see the same files.
FILE_SERVERS = ("nfs", "nfs4", "cifs", "smb3", "fuse.glusterfs", *CLUSTER)


def link_warning(roots: Sequence[Path]) -> str:
    """Return a warning that names up to MOST_NAMED links which lead out of the state, or "".

    This reads every directory of the state, but examines no file.
    """
    found = sorted(islice(_leading_out(roots), MOST_NAMED))
    links = ", ".join(f"{link} -> {target}" for link, target in found)
    return links and printable(
        f"STATE_FILE: the files behind a symbolic link are not replicated ({links}); move that"
        " directory back in place of the link"
    )


def _leading_out(roots: Sequence[Path]) -> Iterator[tuple[Path, Path]]:
    inside = [Path(os.path.realpath(root)) for root in roots]
    for link in (link for root in roots for link in _links_below(root)):
        target = Path(os.path.realpath(link))
        is_copied = any(map(target.is_relative_to, inside))
        # Unlike paths.is_dir, os.path.isdir never raises.
        if not is_copied and os.path.isdir(target) and file_system_of(target) not in FILE_SERVERS:  # noqa: PTH112
            yield link, target


def _links_below(root: Path) -> Iterator[Path]:
    """Yield the symbolic links below `root` that belong to uid 0 or to the owner of `root`.

    Links of other users are left out, because they belong to jobs.
    """
    try:
        owners = {0, root.stat().st_uid}
    except OSError:
        return
    waiting, mounted = [str(root)], set(map(str, mounts_within(root)))
    while waiting:
        with contextlib.suppress(OSError), os.scandir(waiting.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False) and entry.path not in mounted:
                    waiting.append(entry.path)
                elif entry.is_symlink():
                    with contextlib.suppress(FileNotFoundError):  # The scheduler may be running.
                        if entry.stat(follow_symlinks=False).st_uid in owners:
                            yield Path(entry.path)
