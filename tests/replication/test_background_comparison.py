"""The background comparison finds changes that inotify missed, while replication goes on."""

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hadelect.core.replication.effects import CompareInBackground
from hadelect.core.replication.versions import Lineage
from hadelect.replication.files import file_tree
from hadelect.replication.files.disk import GoneError
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.watching import inotify, watches
from tests.replication.daemons import ScriptedHad, pool
from tests.replication.journal_writer import NAME, counted_reads, flip
from tests.replication.stores import (
    Member,
    have_same_files,
    read_tree,
    run_comparison,
    send,
    snap_and_replicate,
    write_sample_state,
)
from tests.support.waiting import async_wait_until

type Pair = tuple[Member, Member]
CHANGES: dict[str, Callable[[Path], object]] = {
    "a new file": lambda spool: (spool / "deep/er/new").write_bytes(b"new"),
    "a new tree": lambda spool: (spool / "deep/a/b").mkdir(parents=True),
    "a changed file": lambda spool: (spool / "deep/er/file").write_bytes(b"other content"),
    "a deleted file": lambda spool: (spool / "deep/er/file").unlink(),
    "a deleted tree": lambda spool: shutil.rmtree(spool / "deep"),
    "another mode": lambda spool: (spool / "deep/er").chmod(0o700),
}


@pytest.fixture
def pair(place: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """A leader and a standby with a large state, no recent files, and no inotify events."""
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(file_tree, "RECENT_NS", 0)
    leader, standby = (Member(place / name, journals=(NAME,)) for name in ("leader", "standby"))
    write_sample_state(leader)
    for _ in range(3):
        append_and_replicate(leader, standby)
    monkeypatch.setattr(inotify, "events", lambda _: ())
    yield leader, standby
    leader.store.close()
    standby.store.close()


def append_and_replicate(leader: Member, standby: Member) -> None:
    with (leader.spool / NAME).open("ab") as journal:
        journal.write(b"a line\n")
    leader.store.watches.unseen.add([(1, NAME.encode())])
    snap_and_replicate(leader, standby)


def second_copy_of(member: Member) -> Path:
    return member.path / ".spool.hadelect"


def rot(member: Member, path: Path) -> None:
    """Change a byte as a failing disk does: the catalog's signature still matches the file."""
    before = path.stat()
    with path.open("r+b") as file:
        flip(file.fileno(), 3)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    old, new = map(file_tree.signature, (before, path.stat()))
    for column in ("sign0", "sign1"):
        query = f"UPDATE entries SET {column} = ? WHERE {column} = ?"
        member.store._parts.catalog.db.execute(query, (new, old))


@pytest.mark.ci
def test_nothing_is_reported_while_versions_are_installed(pair: Pair) -> None:
    leader, standby = pair
    for member in pair:
        member.store.begin_comparison(is_written=member is leader)
        while not (piece := member.store.continue_comparison(0)).is_done:
            assert not piece.has_found
            append_and_replicate(leader, standby)
        assert not member.store.rotten()


@pytest.mark.parametrize("change", CHANGES)
def test_the_leader_replicates_a_change_that_the_comparison_finds(pair: Pair, change: str) -> None:
    leader, standby = pair
    CHANGES[change](leader.spool)
    assert leader.snap() is None
    assert run_comparison(leader, is_written=True)
    snap_and_replicate(leader, standby)
    assert have_same_files(leader, standby)


def test_the_leader_reads_files_whose_times_are_the_same(pair: Pair) -> None:
    leader, standby = pair
    rot(leader, leader.spool / "deep/er/file")
    assert run_comparison(leader, is_written=True)
    snap_and_replicate(leader, standby)
    assert have_same_files(leader, standby)


@pytest.mark.ci
@pytest.mark.parametrize("change", CHANGES)
def test_a_standby_finds_changes_of_both_copies(pair: Pair, change: str) -> None:
    leader, standby = pair
    CHANGES[change](second_copy_of(standby))
    assert not run_comparison(standby, is_written=False)
    append_and_replicate(leader, standby)
    assert have_same_files(leader, standby)
    CHANGES[change](standby.spool)
    assert run_comparison(standby, is_written=False)
    assert standby.store.look().dirty


@pytest.mark.ci
@pytest.mark.parametrize("name", [NAME, "deep/er/file"])
@pytest.mark.parametrize("is_live", [True, False])
def test_rot_on_a_standby_is_found_and_repaired(pair: Pair, name: str, is_live: bool) -> None:
    """Each installation during the comparison exchanges the live files and the second copy."""
    leader, standby = pair
    (leader.spool / NAME).write_bytes(b"x" * 2 * BLOCK)
    append_and_replicate(leader, standby)
    rot(standby, (standby.spool if is_live else second_copy_of(standby)) / name)
    standby.store.begin_comparison(is_written=False)
    while not standby.store.continue_comparison(0).is_done:
        append_and_replicate(leader, standby)
    append_and_replicate(leader, standby)
    assert read_tree(standby.spool) == read_tree(second_copy_of(standby)) == read_tree(leader.spool)
    assert standby.store.rotten() == [standby.spool / name]


def send_new_version(leader: Member, standby: Member) -> Lineage:
    (leader.spool / NAME).write_bytes(b"another line\n")
    leader.store.watches.unseen.add([(1, NAME.encode())])
    version = leader.snap()
    send(leader, standby)
    return version


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_that_was_found_just_before_an_installation_is_still_repaired(
    pair: Pair, change: str
) -> None:
    leader, standby = pair
    version = send_new_version(leader, standby)
    CHANGES[change](standby.spool)
    assert run_comparison(standby, is_written=False)
    standby.store.install(version)
    append_and_replicate(leader, standby)
    assert have_same_files(leader, standby)


@pytest.mark.ci
@pytest.mark.parametrize("change", [*CHANGES, "rot"])
def test_a_received_version_with_damage_is_fetched_again(pair: Pair, change: str) -> None:
    leader, standby = pair
    version = send_new_version(leader, standby)
    CHANGES.get(change, lambda spool: rot(standby, spool / "deep/er/file"))(second_copy_of(standby))
    run_comparison(standby, is_written=False)
    with pytest.raises(GoneError):
        standby.store.install(version)
    send(leader, standby)
    standby.store.install(version)
    assert have_same_files(leader, standby)


def test_a_standby_with_rot_in_its_live_files_is_not_clean(pair: Pair) -> None:
    _, standby = pair
    rot(standby, standby.spool / NAME)
    assert run_comparison(standby, is_written=False)
    assert standby.store.look().dirty


def test_a_standby_without_journals_reads_no_file(source: Member, target: Member) -> None:
    snap_and_replicate(source, target)
    with counted_reads() as lengths:
        assert not run_comparison(target, is_written=False)
    assert not lengths


def test_holes_are_not_read(pair: Pair) -> None:
    leader, standby = pair
    os.truncate(leader.spool / NAME, 64 << 20)
    append_and_replicate(leader, standby)
    with counted_reads() as lengths:
        assert not run_comparison(leader, is_written=True)
    assert sum(lengths) < 4 << 20


def test_the_comparison_waits_while_a_version_is_received(pair: Pair) -> None:
    leader, standby = pair
    (leader.spool / NAME).write_bytes(b"new")
    version = leader.store.snapshot(leader.lineage_of(1), exact=True)
    assert version is not None
    standby.store.begin_comparison(is_written=False)
    standby.store.receive(version, None)
    assert not standby.store.continue_comparison(999).is_done
    send(leader, standby)
    assert standby.store.continue_comparison(999).is_done


def test_a_planned_move_reads_little_after_a_comparison(pair: Pair) -> None:
    leader, _ = pair
    run_comparison(leader, is_written=True)
    with counted_reads() as lengths:
        leader.store.last_snapshot(leader.lineage_of(1))
    assert sum(lengths) < BLOCK


async def test_the_daemon_copies_what_it_finds(tmp_path: Path, monkeypatch) -> None:
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "file").write_bytes(b"old")
        await had.report_leading(1)
        await async_wait_until(lambda: standby.content() == {"file": b"old"})
        events = inotify.events
        monkeypatch.setattr(inotify, "events", lambda fd: [*events(fd)][:0])
        (leader.root / "other").write_bytes(b"new")
        leader.daemon.driver.compare(CompareInBackground(is_written=True))
        await async_wait_until(lambda: standby.content() == {"file": b"old", "other": b"new"})
