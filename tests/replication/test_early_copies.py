"""Large new files are copied while they are read for the first time."""

import contextlib
import errno
import os
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Never

import pytest

from hadelect.replication.files import blocks, disk
from hadelect.replication.files.blocks import Copy, EarlyCopies, Reader
from hadelect.replication.files.file_tree import EntryPath
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.store import snapshot
from hadelect.replication.store.snapshot import PathsToCheck, SnapshotTaker
from hadelect.replication.watching.watches import Watches
from tests.replication.stores import Member, have_same_files, replicate

CONTENT = os.urandom(9 * BLOCK) + bytes(5 * BLOCK)  # It ends with a hole.


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Member, Member]]:
    """The leader has a large new file in a new directory."""
    monkeypatch.setattr(blocks, "EARLY_COPY_BYTES", BLOCK)
    monkeypatch.setattr(snapshot, "recent", lambda _: False)  # As if REPLICATION_SETTLE had passed.
    made = Member(tmp_path / "leader"), Member(tmp_path / "other")
    (made[0].spool / "deep").mkdir(parents=True)
    (made[0].spool / "deep" / "large").write_bytes(CONTENT)
    yield made
    for member in made:
        member.store.close()


def second_copy(member: Member) -> bytes:
    return (member.path / ".spool.hadelect" / "deep" / "large").read_bytes()


def test_a_large_new_file_is_read_only_once(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:

    def again(*_: object) -> Never:
        pytest.fail("it was read for the copy")

    monkeypatch.setattr(Reader, "read_and_clone", again)
    leader, other = pair
    leader.snap()
    assert second_copy(leader) == CONTENT
    replicate(leader, other)
    assert have_same_files(leader, other)


def test_an_early_copy_is_not_used_if_the_file_changes_afterwards(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, other = pair
    looked = SnapshotTaker.collect

    def and_written(snapshot: SnapshotTaker, to_check: PathsToCheck) -> bool:
        changed = looked(snapshot, to_check)
        monkeypatch.setattr(SnapshotTaker, "collect", looked)
        with (leader.spool / "deep" / "large").open("r+b") as file:
            file.write(b"changed")
            file.seek(0, os.SEEK_END)
            file.write(b"and longer")
        return changed

    monkeypatch.setattr(SnapshotTaker, "collect", and_written)
    leader.snap()
    assert second_copy(leader) == b"changed" + CONTENT[7:] + b"and longer"
    replicate(leader, other)
    assert have_same_files(leader, other)


@pytest.mark.parametrize("what", ["create_nameless", "fill", "link"])
def test_the_file_is_copied_later_if_the_early_copy_fails(
    pair: tuple[Member, Member], what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    works = getattr(disk, what)

    def fails(*arguments: object) -> object:
        if what == "fill" and not threading.current_thread().name.startswith("reader"):
            return works(*arguments)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(disk, what, fails)
    monkeypatch.setattr(blocks, "PIECE", BLOCK)  # So the reader threads copy the file.
    leader, _ = pair
    leader.snap()
    assert second_copy(leader) == CONTENT


@pytest.mark.parametrize("why", ["no room", "too many", "it is there", "it changes"])
def test_no_early_copy_is_used_if_it_is_too_costly_needless_or_outdated(
    pair: tuple[Member, Member], why: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, _ = pair
    large = leader.spool / "deep" / "large"
    begin = EarlyCopies.begin
    match why:
        case "no room":
            monkeypatch.setattr(
                EarlyCopies, "reset", lambda self, _: setattr(self, "_needed", 1 << 60)
            )
        case "too many":
            monkeypatch.setattr(blocks, "MAX_EARLY_COPIES", 0)
        case "it is there":
            shutil.copytree(leader.spool, leader.path / ".spool.hadelect")
        case _:

            def and_changed(self: EarlyCopies, spot: EntryPath, *file: int) -> Copy | None:
                copy = begin(self, spot, *file)
                os.truncate(large, 3 * BLOCK)
                return copy

            monkeypatch.setattr(EarlyCopies, "begin", and_changed)
            monkeypatch.setattr(Watches, "poll", lambda _: set())
    named: list[int] = []
    monkeypatch.setattr(disk, "link", lambda fd, *_: named.append(fd))
    leader.snap()
    assert not named
    assert second_copy(leader) == large.read_bytes()


def test_only_a_snapshot_makes_early_copies_and_it_closes_them(
    pair: tuple[Member, Member], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, _ = pair
    made: list[int] = []
    create = disk.create_nameless

    def noted(directory: int) -> int:
        made.append(create(directory))
        return made[-1]

    monkeypatch.setattr(disk, "create_nameless", noted)
    assert leader.store.look().dirty
    assert not made
    leader.snap()
    assert made
    assert not [name for name in _open_files() if str(leader.path) in name and "deleted" in name]


def _open_files() -> Iterator[str]:
    for fd in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            yield str(fd.readlink())


def test_a_small_file_that_replaces_a_large_one_does_not_get_its_early_copy(pair, monkeypatch):
    leader, _ = pair
    large, poll = leader.spool / "deep" / "large", Watches.poll
    deeds = [lambda: large.write_bytes(b"small"), large.unlink, lambda: None]
    monkeypatch.setattr(Watches, "poll", lambda self: (deeds and deeds.pop()(), poll(self))[1])
    leader.snap()
    assert second_copy(leader) == b"small"
