"""Only the end of a journal is read, unless anything suggests that more has changed."""

import errno
import mmap
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hadelect.core.frozen import replace
from hadelect.core.replication.events import Changed
from hadelect.replication.daemon.daemon import rules_of
from hadelect.replication.files.catalog import CHUNK
from hadelect.replication.files.disk import UnstableError
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.store import snapshot, store_parts
from hadelect.replication.watching import inotify, watches
from hadelect.replication.watching.file_watcher import SnapshotTrigger
from hadelect.schedulers.table import MODULES, habits_of
from tests.replication.daemons import config, free_addresses
from tests.replication.journal_writer import NAME, Writer, counted_reads, edit
from tests.replication.stores import (
    Member,
    have_same_files,
    read_tree,
    replicate,
    run_comparison,
    snap_and_replicate,
)
from tests.support.waiting import async_wait_until

SIZE = 40 * BLOCK + 1
MIDDLE = 20 * BLOCK
END = 8 * BLOCK  # The most that both members together may read for one line.


class Pair:
    def __init__(self, place: Path, names: tuple[str, ...] = (NAME,)) -> None:
        self.leader = Member(place / "leader", journals=names)
        self.standby = Member(place / "standby", journals=names)
        self.leader.spool.mkdir()
        self.path = self.leader.spool / NAME
        self.writer = Writer(self.path)
        self.writer.append(SIZE)
        snap_and_replicate(self.leader, self.standby)

    def close(self) -> None:
        self.writer.close()
        self.leader.store.close()
        self.standby.store.close()

    def line(self, length: int = 100) -> int:
        """Append a line and copy it. Return the bytes that were read for that."""
        self.writer.append(length)
        with counted_reads() as lengths:
            snap_and_replicate(self.leader, self.standby)
        return sum(lengths)

    @property
    def is_exact(self) -> bool:
        """Return whether the live files and the second copies of both members are equal."""
        second_copies = (member.path / ".spool.hadelect" for member in (self.leader, self.standby))
        wanted = read_tree(self.leader.spool)
        return have_same_files(self.leader, self.standby) and all(
            read_tree(one) == wanted for one in second_copies
        )

    @property
    def warns(self) -> bool:
        return any(f"{self.path} was changed in place" in it for it in self.leader.store.warnings)


@pytest.fixture(params=[0, watches.FEW], ids=["large state", "small state"])
def pair(place: Path, request: pytest.FixtureRequest, monkeypatch) -> Iterator[Pair]:
    monkeypatch.setattr(watches, "FEW", request.param)
    with closing(Pair(place)) as found:
        yield found


# --- What is read ---


def test_journals_are_known_only_if_the_configuration_names_a_scheduler_module(
    tmp_path: Path,
) -> None:
    members = free_addresses(1)
    without = config(members, 0, free_addresses(1), tmp_path)
    assert not habits_of(without).append_only
    assert not rules_of(without).compares_in_background
    for module in MODULES:
        named = replace(without, scheduler=module.name)
        assert habits_of(named) == module.habits
        assert rules_of(named).compares_in_background == (module.name != "torque")


@pytest.mark.ci
def test_a_line_reads_only_the_end_on_both_members(pair: Pair, monkeypatch) -> None:
    """The previous journal stays after a compaction, and must not be read again either."""
    monkeypatch.setattr(snapshot, "recent", lambda _: False)
    pair.writer.compact(pair.path.read_bytes()[::-1])
    assert pair.line() > SIZE
    for _ in range(3):
        assert pair.line() < END
    assert pair.is_exact
    assert not pair.warns


@pytest.mark.full
def test_appends_across_a_chunk_boundary_read_only_the_end(pair: Pair) -> None:
    pair.line((CHUNK - 1) * BLOCK - SIZE)
    for length in (BLOCK - 1, 1, 1, BLOCK, BLOCK):
        assert pair.line(length) < 3 * END
    assert pair.is_exact


@pytest.mark.full
def test_a_standby_that_missed_versions_gets_each_changed_chunk(pair: Pair) -> None:
    chunk = CHUNK * BLOCK
    os.ftruncate(pair.writer.fd, 2 * chunk)
    pair.line()
    for size in (chunk + 1, 3 * chunk + 1):
        os.ftruncate(pair.writer.fd, size)
        pair.leader.snap()
    edit(pair.path, MIDDLE)
    pair.line()
    assert have_same_files(pair.leader, pair.standby)


@pytest.mark.ci
def test_a_standby_soon_drops_the_versions_that_a_line_has_extended(
    pair: Pair, monkeypatch
) -> None:
    """The version before a change other than an append stays, in case that was an accident."""
    monkeypatch.setattr(store_parts, "EXTENDED_KEPT_SECONDS", 0)
    monkeypatch.setattr(store_parts, "MIN_KEPT_SECONDS", 999)
    pair.leader.store.keep = pair.standby.store.keep = 1
    versions = []
    for size in (SIZE + 1, SIZE + 2, SIZE - 1, SIZE, SIZE + 1):
        os.ftruncate(pair.writer.fd, size)
        snap_and_replicate(pair.leader, pair.standby)
        versions.append(pair.leader.store.held.version)
    kept = [pair.standby.store.read_only.knows(one) is not None for one in versions]
    assert kept == [False, True, False, False, True]
    assert all(map(pair.leader.store.read_only.knows, versions))


def test_a_file_that_is_not_declared_is_read_whole(place: Path) -> None:
    with closing(Pair(place, ("another.log",))) as pair:
        assert pair.line() > SIZE


@pytest.mark.ci
def test_a_root_may_be_a_journal(place: Path) -> None:
    with closing(Pair(place, ("job_queue",))) as pair:
        pair.writer.close()
        pair.path.rename(pair.leader.queue)
        pair.writer = Writer(pair.leader.queue)
        assert pair.line() > SIZE
        for _ in range(3):
            assert pair.line() < END
        assert pair.is_exact


def test_without_a_watch_the_file_is_read_whole(pair: Pair, monkeypatch) -> None:
    def no_watch(*_: int) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(inotify, "watch_writers", no_watch)
    pair.writer.overwrite(MIDDLE)
    pair.line()
    assert pair.is_exact


# --- What the next version has at once ---


@pytest.mark.parametrize("name", [f"spool/{NAME}", "link"])
def test_an_edit_by_another_program_is_copied_with_a_warning(pair: Pair, name: str) -> None:
    path = pair.leader.path / name
    if name == "link":
        path.hardlink_to(pair.path)
    edit(path, MIDDLE)
    if name == "link":
        path.unlink()
    pair.line()
    assert pair.is_exact
    assert pair.warns


@pytest.mark.ci
@pytest.mark.parametrize("at", [0, BLOCK - 1, SIZE - 1 - BLOCK, SIZE - 1])
def test_an_overwrite_at_the_beginning_or_the_end_is_copied(pair: Pair, at: int) -> None:
    pair.writer.overwrite(at)
    pair.line()
    assert pair.is_exact


def test_a_mapped_journal_is_read_whole(pair: Pair) -> None:
    with mmap.mmap(pair.writer.fd, 0) as memory:
        # Record the mapping, as the regular check in unseen_writes.py would.
        pair.leader.store.watches.unseen.mapped = frozenset({(1, NAME.encode())})
        memory[MIDDLE] ^= 1
        pair.line()
        assert pair.is_exact


def test_an_overwrite_in_the_middle_without_an_append_is_copied(pair: Pair) -> None:
    before = pair.path.stat().st_ctime_ns
    while pair.path.stat().st_ctime_ns == before:  # The kernel's clock may tick slowly.
        pair.writer.overwrite(MIDDLE)
    snap_and_replicate(pair.leader, pair.standby)
    assert pair.is_exact


@pytest.mark.ci
@pytest.mark.parametrize("grown", [0, SIZE - MIDDLE, SIZE])
def test_a_truncated_journal_is_copied_with_a_warning_even_if_it_grew_again(
    pair: Pair, grown: int
) -> None:
    os.ftruncate(pair.writer.fd, MIDDLE)
    pair.line(grown)
    assert pair.is_exact
    assert pair.warns


def replace_by_a_similar_file(pair: Pair) -> None:
    content = bytearray(pair.path.read_bytes())
    content[MIDDLE] ^= 1
    pair.writer.compact(bytes(content))


def test_a_replacement_with_the_same_ends_is_copied_without_a_warning(pair: Pair) -> None:
    replace_by_a_similar_file(pair)
    pair.line()
    assert pair.is_exact
    assert not pair.warns


def test_an_edit_while_the_end_is_read_is_copied(pair: Pair, monkeypatch) -> None:
    pieces = snapshot.pieces

    def after_an_edit(*arguments):
        monkeypatch.setattr(snapshot, "pieces", pieces)
        edit(pair.path, MIDDLE)
        return pieces(*arguments)

    monkeypatch.setattr(snapshot, "pieces", after_an_edit)
    pair.line()
    assert pair.is_exact


def fail_a_snapshot(pair: Pair) -> None:
    def fail(_: str):
        raise UnstableError

    with pytest.raises(UnstableError):
        pair.leader.store.snapshot(fail)


@pytest.mark.parametrize("is_replaced", [True, False])
def test_a_change_in_the_middle_is_copied_after_a_failed_snapshot(
    pair: Pair, is_replaced: bool
) -> None:
    replace_by_a_similar_file(pair) if is_replaced else edit(pair.path, MIDDLE)
    pair.writer.append()
    fail_a_snapshot(pair)
    pair.line()
    assert pair.is_exact


# --- A hidden change: the writer overwrites the middle, and then appends ---


def hide_a_change(pair: Pair) -> None:
    pair.writer.overwrite(MIDDLE)
    pair.line()
    assert not pair.is_exact


def test_the_periodic_comparison_finds_a_hidden_change_and_warns(pair: Pair) -> None:
    """After the warning, each snapshot reads the whole journal, until a compaction replaces it."""
    hide_a_change(pair)
    assert run_comparison(pair.leader, is_written=True)
    snap_and_replicate(pair.leader, pair.standby)
    assert pair.is_exact
    assert pair.warns
    pair.writer.overwrite(MIDDLE)
    pair.line()
    assert pair.is_exact
    pair.writer.compact(pair.path.read_bytes())
    pair.line()
    assert not pair.warns


@pytest.mark.ci
def test_a_snapshot_that_has_failed_does_not_take_the_warning_away(pair: Pair) -> None:
    hide_a_change(pair)
    pair.writer.append()
    fail_a_snapshot(pair)
    pair.line()
    assert pair.is_exact
    assert pair.warns


def test_a_full_snapshot_finds_a_hidden_change(pair: Pair) -> None:
    hide_a_change(pair)
    pair.leader.store.snapshot(pair.leader.lineage_of(1), exact=True)
    replicate(pair.leader, pair.standby)
    assert have_same_files(pair.leader, pair.standby)


def test_a_restarted_daemon_finds_a_hidden_change_without_a_further_write(
    pair: Pair, monkeypatch
) -> None:
    monkeypatch.setattr(snapshot, "recent", lambda _: False)
    hide_a_change(pair)
    pair.leader.reopen()
    snap_and_replicate(pair.leader, pair.standby)
    assert pair.is_exact


def test_the_last_snapshot_finds_a_hidden_change_although_the_file_stays_open(pair: Pair) -> None:
    pair.leader.store.snapshot(pair.leader.lineage_of(1), exact=True)
    pair.leader.store.compare_early()
    hide_a_change(pair)
    pair.leader.store.last_snapshot(pair.leader.lineage_of(1))
    replicate(pair.leader, pair.standby)
    assert have_same_files(pair.leader, pair.standby)


# --- When a version is taken ---


async def test_a_line_and_a_close_do_not_wait_for_the_files_to_settle(pair: Pair) -> None:
    told: list[object] = []
    trigger = SnapshotTrigger(pair.leader.watched(), lambda: 999, told.append, lambda _: None)
    await trigger.start()
    with closing(trigger):
        for write in (pair.writer.append, pair.writer.reopen):
            told.clear()
            trigger.begin()
            write()
            await async_wait_until(lambda: Changed(settled=True) in told)
