"""Warns if the file system of the lock or of a shared state is unsuitable or not mounted."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from hadelect.config.model import Address, Config
from hadelect.config.own_entry import is_loopback
from hadelect.system.mounts import file_system_of, is_mounted, mounts
from hadelect.system.paths import is_dir, text_or_empty

FSTAB = Path("/etc/fstab")
ROOT = Path("/")
# No other machine sees these file systems, unless this machine exports them.
LOCAL_FILE_SYSTEMS = (
    "bcachefs",
    "btrfs",
    "ext2",
    "ext3",
    "ext4",
    "f2fs",
    "overlay",
    "tmpfs",
    "xfs",
    "zfs",
)
CLUSTER = ("beegfs", "ceph", "fuse.ceph-fuse", "gfs2", "gpfs", "lustre", "ocfs2")
NO_ATOMIC_RENAME = ("fuse.gcsfuse", "fuse.glusterfs", "fuse.rclone", "fuse.s3fs")


def are_all_here(members: Iterable[Address]) -> bool:
    """Return whether all these members are listed with a loopback address."""
    return all(is_loopback(entry.host) for entry in members)


def is_private(lock_file: Path, members: Iterable[Address]) -> str:
    """Return the type of the lock's file system if other members probably cannot see it, or ""."""
    kind = file_system_of(lock_file.parent)
    return kind if kind in LOCAL_FILE_SYSTEMS and not are_all_here(members) else ""


def place_warnings(config: Config) -> Iterator[str]:
    """Yield the warnings of `check config` about the directory and file system of HAD_LOCK_FILE.

    A member does not run these checks when it starts, because the file server may hang.
    """
    path = config.lock_file
    if config.arbitration != "lock" or path is None:
        return
    if mount := unmounted(path):
        yield f"HAD_LOCK_FILE = {path}: {mount} is not mounted; mount it"
    elif not is_dir(path.parent):
        yield f"HAD_LOCK_FILE = {path}: there is no directory {path.parent}; make it"
    elif kind := is_private(path, config.members):
        yield (
            f"HAD_LOCK_FILE = {path}: this is a file system of this machine ({kind}), which the"
            " others do not see; name a file that all head nodes share"
        )
    elif (kind := file_system_of(path.parent)) in NO_ATOMIC_RENAME:
        yield (
            f"HAD_LOCK_FILE = {path}: on {kind} a rename is not atomic, so two schedulers may run;"
            " put the lock on NFS, or use mode majority"
        )
    elif kind in CLUSTER:
        yield (
            f"HAD_LOCK_FILE = {path}: {kind} waits for a dead client, often for a minute; no"
            " scheduler runs during that time, even if only a standby has died; put the lock on"
            " NFS, or use mode majority"
        )


def place_advice(config: Config) -> Iterator[str]:
    """Yield the advice of `check config` about the file system of HAD_LOCK_FILE."""
    if config.arbitration != "lock" or config.lock_file is None:
        return
    kind = file_system_of(config.lock_file.parent)
    if kind == "nfs4":
        yield (
            "the lock is on NFSv4: a restart of the file server stops the scheduler for the"
            " server's grace period (up to 90 s); a dead leader's delegations delay a failover by"
            " as much, unless the server has fs.leases-enable=0; on Linux later than 6.12, also set"
            " nfsv4.directory_delegations=0, because otherwise a dead member stops the scheduler"
        )
    elif kind == "nfs":
        yield (
            "the lock is on NFSv3:"
            " the scheduler stops if the file server does not answer for the length of the lease"
        )
    elif kind not in LOCAL_FILE_SYSTEMS + CLUSTER + NO_ATOMIC_RENAME:
        yield (
            f"the lock is on {kind or 'an unknown file system'}:"
            " make sure that a rename is atomic there"
        )


def unmounted(path: Path) -> str:
    """Return the mount point of `path` in /etc/fstab if nothing is mounted there, or else ""."""
    nearest = _nearest(path, _places_in_fstab())
    return str(nearest) if nearest != ROOT and not (is_dir(nearest) and is_mounted(nearest)) else ""


def mount_point_of(path: Path) -> Path:
    """Return where the file system of `path` is mounted, or should be according to /etc/fstab."""
    return _nearest(path, [*(mount.point for mount in mounts()), *_places_in_fstab()])


def mounts_to_guard(state: Iterable[Path], lock_file: Path | None) -> list[Path]:
    """Return the mount points of a shared state to check before each start of the scheduler.

    A file system that is not mounted looks like an empty state. The file system of the lock needs
    no check, because a head node cannot get the lock without it.
    """
    certain = {ROOT, mount_point_of(lock_file)} if lock_file else {ROOT}
    return [point for point in dict.fromkeys(map(mount_point_of, state)) if point not in certain]


def _nearest(path: Path, places: Iterable[Path]) -> Path:
    above = filter(path.resolve().is_relative_to, places)
    return max(above, key=lambda place: len(place.parts), default=ROOT)


def _places_in_fstab() -> list[Path]:
    return [
        Path(words[1].replace("\\040", " "))
        for words in map(str.split, text_or_empty(FSTAB).splitlines())
        if len(words) > 2 and words[1].startswith("/") and not words[0].startswith("#")
    ]
