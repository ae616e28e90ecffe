"""Finds a state that is neither shared nor replicated, so that the next leader would lack it.

These functions may wait for a disk, so HAD calls them in a thread.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

from hadelect.config.defaults import Scheduler
from hadelect.config.model import Config
from hadelect.config.shared_place import (
    LOCAL_FILE_SYSTEMS,
    ROOT,
    are_all_here,
    mount_point_of,
    unmounted,
)
from hadelect.schedulers.table import program_of
from hadelect.system.manual import manual
from hadelect.system.mounts import file_system_of, is_mounted, mounts
from hadelect.system.paths import has_files

REPLICATING = ("admin/special-set-ups.md", "Turning replication on or off")


def unshared_state(config: Config, *, is_in_use: bool = False, of_leader: str = "") -> str:
    """Return why this head node would take over without the state, or "" if that is not known.

    Once a scheduler uses the state (`is_in_use`), HAD_STATE_IS_SHARED is believed only if there are
    files. Only the leader sees what HAD_PRE_START mounts, so `of_leader` is its `left_unmounted`.
    """
    if are_all_here(config.members):
        return ""
    if config.is_state_shared:
        return absent_state(config) if is_in_use and not _has_hook(config) else ""
    found = of_leader if _has_hook(config) else _first_on_own_disk(config, _paths(config))
    return found and (
        f"{found}; mount the shared disk, or follow {manual(*REPLICATING)}. Only for a file"
        " server's disk, or if HAD_PRE_START copies the state, add the line"
        " `HAD_STATE_IS_SHARED = true` instead"
    )


def left_unmounted(config: Config) -> str:
    """Return a text if HAD_PRE_START has run, and the state is on a disk that no hook mounts."""
    for path in _on_own_disk(config, _paths(config)):
        if mount_point_of(path) in (ROOT, mount_point_of(config.state_dir), *config.state_mounts):
            return _in_words(config, path)
    return ""


def absent_state(config: Config) -> str:
    """Return a text if the state is neither shared nor replicated, and has no files here."""
    paths = () if are_all_here(config.members) else _paths(config)
    found = _first_on_own_disk(config, paths)
    if not found or any(map(has_files, paths)):
        return ""
    return f"{found}, and it has no files here; mount the shared disk, or start the last leader"


def trial_state_warnings(config: Config) -> Iterator[str]:
    """Warn that a file for members on one machine would not do for several machines."""
    is_asked = are_all_here(config.members) and not (config.is_state_shared or _has_hook(config))
    if is_asked and (found := _first_on_own_disk(config, _paths(config))):
        yield f"{found}; head nodes on several machines need HAD_USE_REPLICATION = true"


def _has_hook(config: Config) -> bool:
    return "HAD_PRE_START" in dict(config.actions)


def _needs_state(config: Config) -> bool:
    """A negotiator without replication is HTCondor's default, and loses only its priorities."""
    is_exempt = config.replication or config.witness or Scheduler.of(config).is_negotiator
    return len(config.members) > 1 and not is_exempt


def _paths(config: Config) -> Sequence[Path]:
    """Return the paths of STATE_FILE, or else those in the scheduler's own configuration."""
    if config.state_files or not _needs_state(config):
        return config.shared_state
    program = program_of(config.controllee)
    if place := program.state_place():
        return [place.path]
    return [path for one in program.configurations() for path in program.states_in(one)]


def _first_on_own_disk(config: Config, paths: Sequence[Path]) -> str:
    return next((_in_words(config, path) for path in _on_own_disk(config, paths)), "")


def _in_words(config: Config, path: Path) -> str:
    source = "STATE_FILE:" if config.state_files else "the scheduler's state"
    disk = f"a local disk of {config.me.host} ({file_system_of(path)})"
    return f"{source} {path} is on {disk}, and is not replicated"


def _on_own_disk(config: Config, paths: Sequence[Path]) -> Iterator[Path]:
    others = [mount.point for mount in mounts() if mount.file_system not in LOCAL_FILE_SYSTEMS]
    lock_file = config.lock_file if config.arbitration == "lock" else None
    for path in paths if _needs_state(config) else ():
        if any(map(path.is_relative_to, others)) and ROOT not in others:
            continue  # The further tests would wait for the file server.
        # The disk below a missing mount says nothing.
        is_missing = unmounted(path) or not all(map(is_mounted, config.state_mounts))
        # Mode lock works only if all head nodes see the lock's disk.
        has_lock = lock_file is not None and mount_point_of(lock_file) == mount_point_of(path)
        if file_system_of(path) in LOCAL_FILE_SYSTEMS and not (is_missing or has_lock):
            yield path
