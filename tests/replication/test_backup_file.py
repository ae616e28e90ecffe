"""The format of a backup: tar opens it, and a reader notices every change."""

import io
import os
import subprocess
import tarfile
from pathlib import Path

import pytest
from blake3 import blake3

from hadelect.core.frozen import replace
from hadelect.replication.files.disk import StoreError
from hadelect.replication.files.manifest import EntryChange, EntryKind, InvalidFromPeer
from hadelect.replication.store.backup_file import CHECKSUM, Backup, Manifest, archive
from hadelect.replication.store.named_copy import Item
from tests.replication.sample_backups import ITEMS, backup_of
from tests.support import needs
from tests.support.seeds import RELEASE

SAMPLE = Path(__file__).parents[1] / "formats/backup-1.tar"


def read(data: bytes) -> list[Item]:
    file = io.BytesIO(data)
    return list(Backup(lambda: file.read(3000)).items())


def without_times(items: list[Item]) -> list[Item]:
    """Clear the times of directories and links, which are not replicated."""
    return [
        item
        if isinstance(item, bytes) or item.kind is EntryKind.FILE
        else replace(item, mtime_ns=0)
        for item in items
    ]


@pytest.mark.parametrize("kind", [EntryKind.FILE, EntryKind.DIRECTORY])
def test_headers_at_the_limits_of_plain_tar_are_read_back(kind: EntryKind) -> None:
    times = (0, -1, 8**11 - 1, 8**11) if kind is EntryKind.FILE else (0,)
    items = ITEMS + [
        EntryChange(0, path, kind, 0o2750, uid, 7, mtime_ns=seconds * 10**9)
        for path in (b"a" * 87, b"a" * 88, b"a" * 89, b"\xff")
        for uid in (64030, 8**7)
        for seconds in times
    ]
    assert without_times(read(backup_of(items))) == items


def test_the_stored_sample_opens_whole() -> None:
    assert without_times(read(SAMPLE.read_bytes())) == ITEMS
    assert without_times(read(backup_of(ITEMS))) == ITEMS


@needs.program("tar").mark
def test_tar_unpacks_a_backup(tmp_path: Path) -> None:
    command = ["tar", "-x", "--warning=no-timestamp", "--warning=no-unknown-keyword"]
    subprocess.run(command, input=backup_of(ITEMS), cwd=tmp_path, check=True)
    assert (tmp_path / "0.slurmctld/job").read_bytes() == b"abc"
    assert (tmp_path / "0.slurmctld" / os.fsdecode(b"odd\n\xff")).is_symlink()
    assert (tmp_path / "1.journal").is_file()
    assert '"format": 1' in (tmp_path / "hadelect-backup.json").read_text()


@pytest.mark.parametrize("step", [61, pytest.param(1, marks=RELEASE)])
def test_every_changed_byte_and_every_cut_is_refused(step: int) -> None:
    data = backup_of(ITEMS)
    unused = data.index(CHECKSUM.encode()) + 155  # The blank after the last tar header's checksum.
    for at in set(range(0, len(data), step)) - {unused}:
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 0x11]) + data[at + 1 :]):
            with pytest.raises(InvalidFromPeer):
                read(damaged)


@pytest.mark.parametrize("kind", [tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE])
def test_a_manifest_that_is_no_plain_file_is_refused(kind):
    with tarfile.open(SAMPLE) as sample:
        header = sample.next()
    header.type = kind
    file = io.BytesIO(header.tobuf() + SAMPLE.read_bytes()[header.offset_data :])
    with pytest.raises(InvalidFromPeer):
        Backup(file.read)


def test_only_zeros_may_follow_the_end():
    data = backup_of(ITEMS)
    assert read(data + bytes(10_000)) == read(data)
    for rest in (data, bytes(10_000) + b"x"):
        with pytest.raises(InvalidFromPeer):
            read(data + rest)


def test_a_later_format_is_named() -> None:
    with pytest.raises(InvalidFromPeer, match=r"newer hadelect \(format 2\)"):
        read(backup_of(ITEMS, format=2))


@pytest.mark.parametrize("name", ["/etc/passwd", "../job", "2.other/job"])
def test_a_tar_entry_outside_the_state_is_refused_even_with_the_right_checksum(name: str) -> None:
    data = backup_of(ITEMS)
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        job, last = tar.getmember("0.slurmctld/job"), tar.getmember(CHECKSUM)
    job.name = name
    body = data[: job.offset] + job.tobuf() + data[job.offset_data : last.offset]
    end = last.tobuf() + blake3(body).hexdigest().encode() + data[last.offset_data + 64 :]
    with pytest.raises(InvalidFromPeer, match="not a file, directory or link of the state"):
        read(body + end)


def test_a_version_that_does_not_match_its_digest_gives_no_backup() -> None:
    with pytest.raises(StoreError, match="does not match its checksum"):
        backup_of(ITEMS, digest="0" * 64)


@pytest.mark.parametrize(
    ("kind", "headers"),
    [(tarfile.DIRTYPE, {}), (tarfile.SYMTYPE, {}), (tarfile.REGTYPE, {"GNU.sparse.size": "600"})],
)
def test_an_entry_whose_content_tar_would_read_differently_is_refused(kind, headers) -> None:
    manifest = Manifest(
        **dict.fromkeys(("release", "pool", "scheduler", "member", "digest"), ""),
        made_at=0,
        version="1.1",
        state_file=("/state",),
        users={},
        groups={},
        entries=1,
        bytes=1,
    )
    entry = tarfile.TarInfo("0.state")
    entry.type, entry.size, entry.pax_headers = kind, 1, headers
    pieces = iter([next(archive(manifest, ())), entry.tobuf()])
    with pytest.raises(InvalidFromPeer, match="damaged"):
        next(Backup(lambda: next(pieces, b"")).items())
