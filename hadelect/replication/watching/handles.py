"""Lists the handles of processes: the ways in which they can reach a file.

A handle is an open descriptor, the working directory, a bind mount, or the path of STATE_FILE in
the process's own mount namespace or chroot. A handle may lead to another file than the same path
does for this daemon. No handles are listed for a process that we may not inspect.
"""

import contextlib
import enum
import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.bind_mounts import Alias, StatePaths
from hadelect.core.frozen import frozen_struct
from hadelect.system.mounts import mounts

DELETED = " (deleted)"  # In /proc, the kernel appends this to the path of a deleted file.


class Way(enum.Enum):
    DESCRIPTOR = enum.auto()
    WORKING_DIRECTORY = enum.auto()
    MOUNT = enum.auto()
    PATH = enum.auto()


@frozen_struct
class Handle:
    way: Way
    label: str  # Such as "fd/7". It stays the same as long as the process has the handle.
    link: str  # This path below /proc leads to the file, even if the file has no name.
    paths: tuple[str, ...]  # The file has one of these paths in our namespace, or had it last.

    def stat(self) -> os.stat_result | None:
        """Return None if the process cannot change a file or a directory through this handle."""
        with contextlib.suppress(OSError):
            found = os.stat(self.link)  # noqa: PTH116 - Path costs much more
            if stat.S_ISDIR(found.st_mode):
                return found
            may_write = self.way is not Way.DESCRIPTOR or os.lstat(self.link).st_mode & stat.S_IWUSR
            return found if stat.S_ISREG(found.st_mode) and may_write else None
        return None


def handles_of(pids: Sequence[int], state: StatePaths) -> Iterator[Handle]:
    """Yield the handles of these processes. Of their mounts, only the writable ones are listed.

    Only /proc is read. The files themselves are not touched, because a log may lie on a file server
    that hangs.
    """
    views: dict[tuple[str, str], list[tuple[str, str]]] = {}
    for pid in pids:
        with contextlib.suppress(OSError):
            view = _, top = _target(f"/proc/{pid}/ns/mnt"), _target(f"/proc/{pid}/root")
            if view not in views:
                aliases = [(one, mount) for mount in mounts(pid) for one in state.aliases(mount)]
                views[view] = [_prefixes(top, alias) for alias, _ in aliases]
                yield from _of_view(pid, state, [one for one, at in aliases if at.is_writable])
            yield from _of_process(pid, views[view])


def _target(link: str) -> str:
    return os.readlink(link).removesuffix(DELETED)  # noqa: PTH115 - Path costs much more


def _prefixes(top: str, alias: Alias) -> tuple[str, str]:
    """Return the absolute path of a bind mount as a process sees it, and as this daemon sees it.

    `top` is the process's root directory, such as a chroot. Both results end with a slash.
    """
    # The mount table in /proc has paths relative to `top`, but the links in /proc have whole paths.
    return f"{top.rstrip('/')}{alias.theirs}".rstrip("/") + "/", f"{alias.ours}".rstrip("/") + "/"


def _of_view(pid: int, state: StatePaths, aliases: list[Alias]) -> Iterator[Handle]:
    top = f"/proc/{pid}/root"
    for alias in aliases:
        yield Handle(Way.MOUNT, f"mount{alias.theirs}", f"{top}{alias.theirs}", (str(alias.ours),))
    for root in state.roots:
        # A container may have the state at another path, and unrelated files at our path.
        if not any(_shows_elsewhere(alias, root) for alias in aliases):
            yield Handle(Way.PATH, f"path{root}", f"{top}{root}", (str(root),))


def _shows_elsewhere(alias: Alias, root: Path) -> bool:
    return alias.theirs != alias.ours and root.is_relative_to(alias.ours)


def _of_process(pid: int, prefixes: list[tuple[str, str]]) -> Iterator[Handle]:
    descriptors = (f"fd/{name}" for name in os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208 - as above
    for label in ("cwd", *descriptors):
        link = f"/proc/{pid}/{label}"
        try:
            path = _target(link)
        except OSError:  # The descriptor was closed meanwhile.
            continue
        if path.startswith("/"):
            translated = [
                (ours + path[len(theirs) :]).rstrip("/")
                for theirs, ours in prefixes
                if f"{path}/".startswith(theirs)
            ]
            way = Way.WORKING_DIRECTORY if label == "cwd" else Way.DESCRIPTOR
            yield Handle(way, label, link, (*translated, path))
