"""Where the file system can share blocks between files, the second copy takes no room."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.replication.files.manifest import BLOCK
from tests.e2e.disks import Disk
from tests.replication.stores import (
    ALARM,
    KEPT,
    Member,
    finish_catch_up,
    have_same_files,
    replace_files,
    replicate,
)
from tests.support import needs

MIB = 1 << 20


@pytest.fixture(params=["xfs", "btrfs"])
def disk(request: pytest.FixtureRequest) -> Iterator[Path]:
    needs.require_file_system(request.param)
    made = Disk(request.param)
    yield made.path
    made.close()


def used(path: Path) -> int:
    """Sync, and return the used bytes of the file system."""
    os.sync()
    found = os.statvfs(path)
    return (found.f_blocks - found.f_bfree) * found.f_frsize


@pytest.mark.full
def test_second_copies_and_saved_copies_share_their_blocks_with_the_live_files(disk: Path) -> None:
    source, target = Member(disk / "source"), Member(disk / "target")
    source.spool.mkdir()
    source.queue.write_bytes(os.urandom(40 * MIB + 77))
    before = used(disk)
    source.snap()
    assert used(disk) < before + 10 * MIB
    replicate(source, target)
    before = used(disk)
    finish_catch_up(target)
    assert replace_files(source, target, held=KEPT) == ["1.1"]
    (target.spool / "new").write_bytes(b"a stranger's")
    assert replace_files(source, target, ALARM) == ["1.1-files"]
    assert used(disk) < before + 10 * MIB
    old, content = source.store.held, source.queue.read_bytes()
    with source.queue.open("r+b") as file:
        file.write(b"new" * BLOCK)
    assert (disk / "source" / ".job_queue.hadelect").read_bytes() == content
    source.snap()
    replicate(source, target)
    assert have_same_files(source, target)
    assert old is not None
    source.store.restore(old.version, source.lineage_of(2))
    assert source.queue.read_bytes() == content
    source.store.close()
    target.store.close()
