"""Mode lock: where the lock is, and what holds on that file system."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from hadelect.config.model import Address, Config
from hadelect.config.mounts import file_system_of
from hadelect.config.own_entry import is_loopback

FSTAB = Path("/etc/fstab")
# File systems that no other machine sees, unless this one exports them.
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
    return all(is_loopback(entry.host) for entry in members)


def is_private(lock_file: Path, members: Iterable[Address]) -> str:
    """The type of its file system, if other members probably do not see it; else ""."""
    kind = file_system_of(lock_file.parent)
    return kind if kind in LOCAL_FILE_SYSTEMS and not are_all_here(members) else ""


def place_warnings(config: Config) -> Iterator[str]:
    """What `check config` finds where the lock should be. A member does not look there when it
    starts: the file server may hang.
    """
    path = config.lock_file
    if config.arbitration != "lock" or path is None:
        return
    if mount := unmounted(path):
        yield f"HAD_LOCK_FILE = {path}: {mount} is not mounted; mount it"
    elif not path.parent.is_dir():
        yield f"HAD_LOCK_FILE = {path}: there is no directory {path.parent}; make it"
    elif kind := is_private(path, config.members):
        yield (
            f"HAD_LOCK_FILE = {path}: this is a file system of this machine ({kind}), which the"
            " others do not see; name a file that all members share"
        )
    elif (kind := file_system_of(path.parent)) in NO_ATOMIC_RENAME:
        yield (
            f"HAD_LOCK_FILE = {path}: on {kind} a rename is not one step, so two schedulers may"
            " run; put the lock on NFS, or use mode majority"
        )
    elif kind in CLUSTER:
        yield (
            f"HAD_LOCK_FILE = {path}: {kind} waits for a dead client, often for a minute; for so"
            " long no scheduler runs, even if a standby died; put the lock on NFS, or use mode"
            " majority"
        )


def place_advice(config: Config) -> Iterator[str]:
    """What holds on a file system that is no reason for a warning."""
    if config.arbitration != "lock" or config.lock_file is None:
        return
    kind = file_system_of(config.lock_file.parent)
    if kind == "nfs4":
        yield (
            "the lock is on NFSv4: a restart of the server stops the scheduler for its grace"
            " period (up to 90 s); on Linux later than 6.12, set nfsv4.directory_delegations=0, or"
            " a dead member does so, too"
        )
    elif kind == "nfs":
        yield "the lock is on NFSv3: a server that is away for a lease stops the scheduler"
    elif kind not in LOCAL_FILE_SYSTEMS + CLUSTER + NO_ATOMIC_RENAME:
        yield f"the lock is on {kind or 'an unknown file system'}: a rename must be one step there"


def unmounted(path: Path) -> str:
    """The place in /etc/fstab where `path` belongs, if nothing is mounted there; else ""."""
    path = path.resolve()
    places = [
        Path(words[1].replace("\\040", " "))
        for words in map(str.split, _lines(FSTAB))
        if len(words) > 2 and words[1].startswith("/") and not words[0].startswith("#")
    ]
    above = [place for place in places if path.is_relative_to(place)]
    nearest = max(above, key=lambda place: len(place.parts), default=None)
    return str(nearest) if nearest is not None and not nearest.is_mount() else ""


def _lines(file: Path) -> list[str]:
    try:
        return file.read_text(errors="replace").splitlines()
    except OSError:
        return []
