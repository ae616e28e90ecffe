"""Writes to the live files are noticed in time, and are reported before the next Checked."""

import asyncio
import contextlib
import errno
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest

from hadelect.core.replication.events import Changed, Checked, Warned
from hadelect.replication.files import disk, file_tree
from hadelect.replication.watching import inotify, unseen_writes, watches
from hadelect.replication.watching.file_watcher import SnapshotTrigger
from tests.replication.stores import Member, finish_catch_up, replicate
from tests.support.waiting import async_wait_until


async def test_the_first_write_after_a_snapshot_began_is_reported_at_once(source: Member) -> None:
    """The lag begins with this write, so the pause after a slow snapshot must not delay it."""
    told: list[Changed] = []
    trigger = SnapshotTrigger(source.watched(), lambda: 0.02, told.append, lambda _: None)
    await trigger.start()
    watching = asyncio.create_task(trigger.run())
    trigger.cost(100.0)
    for _ in range(3):
        trigger.begin()
        before = len(told)

        def noticed(before: int = before) -> bool:
            (source.spool / "job").write_text("x")
            return len(told) > before

        await async_wait_until(noticed)
    assert set(told) == {Changed(settled=False)}
    watching.cancel()
    trigger.close()


class Leader:
    """A store with its trigger. The test says when a check and a snapshot are made."""

    def __init__(self, path: Path) -> None:
        self.member = Member(path)
        self.spool, self.second_copy = self.member.spool, path / ".spool.hadelect"
        self.may_run = True
        self.told: list[Changed | Checked | Warned] = []
        watched = self.member.watched(lambda: self.may_run)
        self.trigger = SnapshotTrigger(watched, lambda: 999, self.told.append, lambda _: None)

    async def has_changed(self) -> bool:
        """Run a check, and return whether it reported a change. If so, take a snapshot."""
        await self.trigger.check()
        assert isinstance(self.told[-1], Checked)
        changed = Changed(settled=False) in self.told
        self.told[:] = [event for event in self.told if isinstance(event, Warned)]
        if changed:
            self.trigger.begin()
            self.member.snap()
        return changed

    async def snap_until_idle(self) -> None:
        while await self.has_changed():
            pass


@pytest.fixture
async def leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Leader]:
    """A leader with a large state, in which no file is read just because it is recent."""
    monkeypatch.setattr(watches, "FEW", 0)
    monkeypatch.setattr(file_tree, "RECENT_NS", 0)
    leader = Leader(tmp_path / "leader")
    (leader.spool / "d").mkdir(parents=True)
    (leader.spool / "d" / "db").write_bytes(b"0")
    leader.member.queue.write_bytes(b"0")
    leader.member.wait_until_no_file_is_recent()
    leader.member.snap()
    yield leader
    leader.trigger.close()
    leader.member.store.close()


@contextlib.contextmanager
def scheduler(path: Path) -> Iterator[Callable[[str], None]]:
    """Another process, which has the file open as `fd` and runs each line that it is given."""
    program = (
        "import ctypes, mmap, os, sys\n"
        "fd = os.open(sys.argv[1], os.O_RDWR)\n"
        "for line in sys.stdin: exec(line); print(flush=True)"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program, path], text=True, **pipes) as process:

        def run(line: str) -> None:
            print(line, file=process.stdin, flush=True)
            assert process.stdout.readline()

        run("pass")
        yield run


def no_watches(_: int) -> int:
    raise OSError(errno.ENOSPC, "No space left on device")


async def test_an_idle_state_is_checked_and_never_changed(leader: Leader) -> None:
    """The start, the store's own reads and a file beside the state are not taken for writes."""
    await leader.trigger.start()
    for _ in range(3):
        leader.member.store.snapshot(leader.member.lineage_of(1), exact=True)
        (leader.member.path / "spool.log").write_bytes(b"beside")
        assert not await leader.has_changed()


async def test_a_standby_reports_writes_but_no_checks(leader: Leader) -> None:
    leader.may_run = False
    await leader.trigger.start()
    leader.member.queue.write_bytes(b"1")
    await leader.trigger.check()
    assert leader.told == [Changed(settled=False)]


async def test_a_write_is_reported_before_a_check_that_ends_at_once(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def at_once(work, **arguments):
        return work(**arguments)

    await leader.trigger.start()
    await leader.snap_until_idle()
    monkeypatch.setattr(asyncio, "to_thread", at_once)
    leader.member.queue.write_bytes(b"1")
    assert await leader.has_changed()


async def test_writes_under_names_that_are_not_utf8_are_noticed(leader: Leader) -> None:
    await leader.trigger.start()
    directory = leader.spool / os.fsdecode(b"\xfe")
    directory.mkdir()
    for path in (leader.spool / os.fsdecode(b"\xff"), directory / "job"):
        await leader.snap_until_idle()
        path.write_text("x")
        assert await leader.has_changed()


async def test_watches_follow_directories(leader: Leader) -> None:
    """Two exchanged directories stay watched. A directory that left the state is not watched."""
    (leader.spool / "e").mkdir()
    await leader.trigger.start()
    fd = os.open(leader.spool, os.O_RDONLY)
    disk.exchange(fd, b"d", b"e")
    os.close(fd)
    for name in "de":
        await leader.snap_until_idle()
        (leader.spool / name / "job").write_text("x")
        assert await leader.has_changed()
    away = (leader.spool / "d").rename(leader.member.path / "away")
    await leader.snap_until_idle()
    (away / "job").write_text("y")
    assert not await leader.has_changed()


@pytest.mark.full
@pytest.mark.parametrize("has_watches", [True, False])
async def test_every_write_to_mapped_memory_is_copied(
    leader: Leader, monkeypatch: pytest.MonkeyPatch, has_watches: bool
) -> None:
    """Only the first write to a mapping changes the file's time."""
    if not has_watches:
        monkeypatch.setattr(inotify, "_checked", no_watches)
        leader.member.store.watches.restart()
    await leader.trigger.start()
    with scheduler(leader.spool / "d" / "db") as run:
        run("memory = mmap.mmap(fd, 0); os.close(fd)")
        for content in (b"1", b"2", b"3"):
            await leader.snap_until_idle()
            run(f"memory[:] = {content}")
            assert await leader.has_changed()
            assert (leader.second_copy / "d" / "db").read_bytes() == content
        await leader.snap_until_idle()
        run("memory[:] = b'4'")
    assert await leader.has_changed()
    assert (leader.second_copy / "d" / "db").read_bytes() == b"4"


@pytest.mark.ci
@pytest.mark.parametrize("then", ["pass", "os.close(fd)"])
async def test_a_write_to_a_mapping_that_lasts_only_between_two_checks_is_copied(
    leader: Leader, then: str
) -> None:
    await leader.trigger.start()
    await leader.snap_until_idle()
    with scheduler(leader.spool / "d" / "db") as run:
        run(f"memory = mmap.mmap(fd, 0); memory[:] = b'1'; memory.close(); {then}")
        assert await leader.has_changed()
        assert (leader.second_copy / "d" / "db").read_bytes() == b"1"


@pytest.mark.ci
async def test_a_file_that_is_only_opened_has_not_changed(leader: Leader) -> None:
    """Schedulers open lock files in this way."""
    await leader.trigger.start()
    with scheduler(leader.member.queue):
        for _ in range(3):
            await leader.snap_until_idle()
    with scheduler(leader.member.queue):
        assert not await leader.has_changed()
    assert not await leader.has_changed()


@pytest.mark.ci
@pytest.mark.parametrize("is_new", [False, True])
async def test_a_write_through_a_hard_link_elsewhere_is_copied(
    leader: Leader, is_new: bool
) -> None:
    """Each check searches only SWEEP entries for new links, so `is_new` needs a small state."""
    other = leader.member.path / "other name"
    if not is_new:
        for number in range(3 * unseen_writes.SWEEP):
            (leader.spool / f"{number}").touch()
        other.hardlink_to(leader.spool / "d" / "db")
    await leader.trigger.start()
    for _ in range(2):
        await leader.snap_until_idle()
    if is_new:
        other.hardlink_to(leader.spool / "d" / "db")
    for content in (b"11", b"222"):
        other.write_bytes(content)
        assert await leader.has_changed()
        assert (leader.second_copy / "d" / "db").read_bytes() == content
        await leader.snap_until_idle()


async def test_without_watches_the_watcher_polls_and_warns_until_they_return(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watches, "RETRY_SECONDS", 0.0)
    with monkeypatch.context() as patch:
        patch.setattr(inotify, "_checked", no_watches)
        leader.member.store.watches.restart()
        await leader.trigger.start()
        (warned,) = leader.told
        assert "raise fs.inotify.max_user_watches" in warned.texts[0]
        assert not await leader.has_changed()
        (leader.spool / "d" / "db").write_bytes(b"11")
        assert await leader.has_changed()
        assert (leader.second_copy / "d" / "db").read_bytes() == b"11"
        assert not await leader.has_changed()
    await leader.snap_until_idle()
    assert leader.told == [warned, Warned("too_few_watches", ())]


@pytest.mark.ci
async def test_a_switch_is_no_write_and_keeps_the_watches(
    leader: Leader, source: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new directory gets one inotify watch in the live files, and one in the second copy."""
    standby = Leader(leader.member.path.with_name("standby"))
    standby.may_run = False
    await standby.trigger.start()
    made, watch = [], inotify.watch
    monkeypatch.setattr(inotify, "watch", lambda *given: made.append(1) or watch(*given))
    for number in range(6):
        (source.spool / f"job.{number}").mkdir()
        source.snap()
        source.store.watches.since_survey()
        made.clear()
        replicate(source, standby.member)
        finish_catch_up(standby.member)
        standby.member.store.scan_ahead()
        await standby.trigger.check()
        assert not standby.told
    assert len(made) == 2
    (standby.second_copy / "job.5" / "script").write_bytes(b"not live")
    await standby.trigger.check()
    assert not standby.told
    (standby.spool / "job.5" / "script").write_bytes(b"live")
    await standby.trigger.check()
    assert standby.told == [Changed(settled=False)]
    standby.trigger.close()
    standby.member.store.close()
