"""Sample contents for the tests of backups and of saved copies."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from hadelect.replication.files.manifest import EntryChange, EntryKind
from hadelect.replication.store.backup_file import Manifest, archive
from hadelect.replication.store.named_copy import PIECE, Item, Tally

SECOND = 1_798_503_611 * 10**9
ITEMS: list[Item] = [
    EntryChange(0, b"", EntryKind.DIRECTORY, 0o700, 64030, 64030),
    EntryChange(0, b"job", EntryKind.FILE, 0o4750, 3_000_000, 7, size=3, mtime_ns=SECOND),
    b"abc",
    EntryChange(0, b"odd\n\xff", EntryKind.SYMLINK, target=b"../" * 40),
    EntryChange(1, b"", EntryKind.FILE, 0o600, mtime_ns=-SECOND),
]


def backup_of(items: Iterable[Item], **changes: Any) -> bytes:
    tally = Tally()
    for item in items:
        tally.add(item)
    content = tally.content()
    fields = {
        "release": "0.5.0",
        "pool": "slurm",
        "scheduler": "X",
        "member": "cm1:51450",
        "made_at": 1_798_503_700,
        "version": "64.42",
        "state_file": ("/var/lib/slurm/slurmctld", "/var/lib/journal"),
        "users": {"hadelect-sample": 64030},
        "groups": {},
        "digest": content.digest,
        "entries": content.entries,
        "bytes": content.size,
    }
    return b"".join(archive(Manifest(**fields | changes), items))


def write_unusual_files(top: Path) -> None:
    (top / "hash.1/job.1").mkdir(parents=True)
    (top / "hash.1/job.1/script").write_bytes(os.urandom(PIECE + 7))
    (top / "hash.1/job.1/script").chmod(0o750)
    (top / "hash.1.old").touch()
    (top / os.fsdecode(b"odd\n\xff")).symlink_to("/nowhere")
    with (top / "sparse").open("wb") as sparse:
        sparse.truncate(3 * PIECE + 1)
