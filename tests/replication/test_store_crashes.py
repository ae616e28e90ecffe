"""The store survives a kill or a power cut at every step of its work."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from hadelect.core.replication.versions import BreakCause
from hadelect.replication.files import blocks, disk
from hadelect.replication.files.manifest import BLOCK
from hadelect.replication.store import second_copy, snapshot
from tests.replication.stores import (
    ALARM,
    KEPT,
    Member,
    files_of,
    replicate,
    saved_files,
    send,
    snap_and_replicate,
    write_sample_state,
)
from tests.support.own_process import exit_code_of

type Killer = Callable[[int], None]
WORK = ["snapshot", "receive", "install", "catch up", "restore"]
# Work that saves what it replaces: an installation, a snapshot, and an operator's commands.
SAVING = ["save", "break", "refill", "adopt", "restore saved", "restore prepared"]


@pytest.mark.full
@pytest.mark.parametrize("what", WORK + SAVING)
def test_a_kill_at_any_step_leaves_the_old_or_the_new_version(what: str, place: Path) -> None:
    steps = assert_survives_each_kill(what, place, _before_a_step)
    assert steps > {"install": 3}.get(what, 12)


@pytest.mark.full
def test_a_snapshot_with_early_copies_survives_a_kill_at_any_step(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _copy_early(monkeypatch)
    assert assert_survives_each_kill("snapshot", place, _before_a_step_with_early_copies) > 12


@pytest.mark.full
@pytest.mark.parametrize("what", ["snapshot", "receive", "catch up", "restore", *SAVING])
def test_a_torn_write_leaves_the_old_or_the_new_version(what: str, place: Path) -> None:
    assert assert_survives_each_kill(what, place, _in_a_write) >= 3


@pytest.mark.full
@pytest.mark.parametrize("lost", [".job_queue.hadelect", ".spool.hadelect"])
def test_a_killed_switch_that_loses_a_second_copy_leaves_all_roots_old_or_all_new(
    lost: str, place: Path
) -> None:
    steps, back = assert_survives_each_kill("install", place, _before_a_step), 0
    world = place / "world"
    for at in range(steps + 1):
        shutil.rmtree(world)
        subprocess.run(["cp", "-a", place / "prepared", world], check=True)
        _dies(world, "install", _before_a_step, at)
        disk.remove_tree(os.open(world / "member", os.O_RDONLY), os.fsencode(lost))
        member, source = Member(world / "member"), Member(world / "source")
        old = member.store.held != source.store.held
        assert (_contents(member) == _contents(source)) is not old, at
        assert not member.store.look(exact=True).dirty, at
        if old:
            replicate(source, member)
        assert _contents(member) == _contents(source), at
        back += old
        source.store.close()
        member.store.close()
    assert 1 < back < steps


def assert_survives_each_kill(what: str, place: Path, killer: Killer) -> int:
    """Kill the work at each step in turn, and return the number of steps.

    After each kill, the live files must be the old or the new version in all roots, and the same
    work must succeed when it is repeated.
    """
    prepared, world = place / "prepared", place / "world"
    world.mkdir()
    old, new, saved = _prepared(world, what)
    world.rename(prepared)
    at = 0
    while True:
        shutil.rmtree(world, ignore_errors=True)
        subprocess.run(["cp", "-a", prepared, world], check=True)
        died = _dies(world, what, killer, at)
        member = Member(world / "member")
        now = _contents(member)
        # A refill repairs the live files in place.
        assert now in (old, new) or what == "refill", (what, at)
        assert all(_saved(member, copy.name) in saved for copy in member.store.saved_copies()), at
        if what in {"snapshot", "receive", "catch up", "break", "adopt"}:
            assert now == old, (what, at)
        source = Member(world / "source")
        _work(member, source, what)
        assert _contents(member) == new, (what, at)
        assert not member.store.look(exact=True).dirty, (what, at)
        copies = [_saved(member, copy.name) for copy in member.store.saved_copies()]
        assert copies == saved, (what, at)
        if what == "restore":  # The restore was either completed or abandoned.
            assert member.store.received is None, at
        if what == "catch up":
            _overwrite_and_restore(member)
            assert _contents(member) == new, at
        source.store.close()
        member.store.close()
        if not died:
            return at
        at += 1


def _overwrite_and_restore(member: Member) -> None:
    """Overwrite the files as a scheduler would, and then restore the fetched version."""
    fetched = member.store.versions()[0].lineage
    member.queue.write_bytes(b"written over")
    (member.spool / "fresh").unlink()
    member.store.snapshot(member.lineage_of(2))
    member.store.restore(fetched.version, member.lineage_of(3))


def _bare(trees: list[dict[bytes, tuple[object, ...]]]) -> object:
    return [{name: (found[0], found[3]) for name, found in one.items()} for one in trees]


def _contents(member: Member) -> object:
    return _bare(files_of(member))


def _saved(member: Member, name: str) -> object:
    return _bare(saved_files(member, name))


def _change(member: Member) -> None:
    with member.queue.open("r+b") as file:
        file.seek(2 * BLOCK)
        file.write(b"changed")
    (member.spool / "deep" / "er" / "file").unlink()
    (member.spool / "fresh").write_bytes(b"fresh")


def _prepared_to_save(path: Path, what: str) -> tuple[object, object, list[object]]:
    source, member = Member(path / "source"), Member(path / "member")
    write_sample_state(source)
    snap_and_replicate(source, member)
    first = _contents(member)
    _change(member)
    changed = _contents(member)
    result: tuple[object, object, list[object]] = changed, changed, [first]
    if what == "save":
        source.queue.write_bytes(b"another line")
        source.snap()
        send(source, member)
        result = changed, _contents(source), [first, changed]
    if what == "refill":
        member.queue.write_bytes(source.queue.read_bytes())
        refilled = _contents(member)
        member.queue.write_bytes(b"")
        result = _contents(member), refilled, [first]
    if what == "restore saved":
        member.store.adopt(member.lineage_of(1))
        result = changed, first, [first, changed]
    if what == "restore prepared":
        member.store.adopt(member.lineage_of(1))
        member.queue.write_bytes(b"the last write")
        result = _contents(member), first, [first, changed, _contents(member)]
    source.store.close()
    member.store.close()
    return result


def _prepared(path: Path, what: str) -> tuple[object, object, list[object]]:
    """Prepare the work. Return the live files before and after it, and the final saved copies."""
    if what in SAVING:
        return _prepared_to_save(path, what)
    source, member = Member(path / "source"), Member(path / "member")
    write_sample_state(source)
    source.snap()
    # The member takes its own version, because a fetched version is not in the second copy yet.
    if what == "restore":
        write_sample_state(member)
        member.snap()
    else:
        replicate(source, member)
    old = _contents(member)
    changing = member if what in {"snapshot", "restore"} else source
    _change(changing)
    new = _contents(changing)
    if what == "restore":
        member.snap()
        old, new = new, old
    if what == "snapshot":
        old = new
    if what in {"receive", "install", "catch up"}:
        source.snap()
    if what == "install":
        send(source, member)
    if what == "catch up":
        replicate(source, member)
        old = new
    if what == "receive":
        new = old
    source.store.close()
    member.store.close()
    return old, new, [old] if what == "restore" else []


def _work(member: Member, source: Member, what: str) -> None:
    match what:
        case "snapshot":
            member.snap()
        case "receive":
            if member.store.received is None:
                send(source, member)
        case "install":
            if member.store.received is not None:
                member.store.install(member.store.received)
        case "catch up":
            while member.store.catch_up(0):
                pass
        case "restore":
            if member.store.held is not None and member.store.held.version.term == 1:
                oldest = member.store.versions()[-1]
                member.store.restore(oldest.lineage.version, member.lineage_of(2))
        case _:
            _work_that_saves(member, what)


def _work_that_saves(member: Member, what: str) -> None:
    store, lineage_of = member.store, member.lineage_of(2)
    if store.held is not None and store.held.version.term == 2:
        return
    match what:
        case "save":
            if store.received is not None:
                store.install(store.received, ALARM, KEPT)
        case "break":
            store.snapshot(lineage_of, gap=BreakCause.EDITED)
        case "refill":
            store.snapshot(lineage_of, gap=BreakCause.POWER_CUT)
        case "adopt":
            store.adopt(lineage_of)
        case "restore prepared":
            with contextlib.suppress(disk.StoreError):  # As the daemon does.
                store.prepare_restore("1.1")
            store.restore("1.1", lineage_of)
            store.end_restore()
        case _:
            store.restore("1.1", lineage_of)


def _before_a_step(left: int) -> None:
    def die(_: str) -> None:
        nonlocal left
        if left == 0:
            os._exit(9)
        left -= 1

    disk.before = die


def _copy_early(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(blocks, "EARLY_COPY_BYTES", 0)
    patch.setattr(snapshot, "recent", lambda _: False)


def _before_a_step_with_early_copies(left: int) -> None:
    _copy_early(pytest.MonkeyPatch())
    _before_a_step(left)


def _in_a_write(left: int) -> None:
    whole = os.pwrite

    def tear(fd: int, data: Any, at: int) -> int:
        nonlocal left
        if left == 0:
            whole(fd, data[: len(data) // 2], at)
            os._exit(9)
        left -= 1
        return whole(fd, data, at)

    os.pwrite = tear


def _dies(world: Path, what: str, killer: Killer, at: int) -> bool:
    """Run the work in a new process, and return whether that was killed before it finished."""
    code = exit_code_of(_work_until_killed, world, what, killer, at)
    assert code in {0, 9}
    return code == 9


def _work_until_killed(world: Path, what: str, killer: Killer, at: int) -> None:
    member, source = Member(world / "member"), Member(world / "source")
    killer(at)
    _work(member, source, what)
    os._exit(0)


def _name(fd: int) -> str:
    return str(Path(f"/proc/self/fd/{fd}").readlink())


class Unsynced:
    """What a power cut would undo: changes of content and of names that no sync has followed."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.found: dict[tuple[int, int], str] = {}
        self.commits = 0
        changes = {"write": 0, "truncate": 0, "punch": 0, "clone": 1, "set_mode": 0, "set_time": 0}
        names = ("create", "make_directory", "make_link", "exchange", "move")
        for name, place in {**changes, **dict.fromkeys(names, 0)}.items():
            patch.setattr(disk, name, self._noted(getattr(disk, name), place))
        patch.setattr(disk, "link", self._named)
        patch.setattr(disk, "unlink", self._unlinked)
        patch.setattr(disk, "sync", self._synced)
        patch.setattr(disk, "sync_all", self._all_synced)
        patch.setattr(disk, "before", self._before)

    def _noted(self, change: Callable[..., Any], place: int) -> Callable[..., Any]:
        def noted(*arguments: Any) -> Any:
            done = change(*arguments)
            self._note(arguments[place], change.__name__)
            return done

        return noted

    def _note(self, fd: int, change: str) -> None:
        stat = os.fstat(fd)
        if stat.st_nlink:  # A file without a name need not survive.
            self.found[stat.st_dev, stat.st_ino] = f"{change} of {_name(fd)}"

    def _named(self, fd: int, directory: int, name: bytes) -> None:
        os.link(f"/proc/self/fd/{fd}", name, dst_dir_fd=directory)
        self._note(fd, "content")
        self._note(directory, "link")

    def _unlinked(self, directory: int, name: bytes) -> None:
        """A deleted file needs no sync, but a deletion in a second copy must be synced."""
        stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        os.unlink(name, dir_fd=directory)
        self.found.pop((stat.st_dev, stat.st_ino), None)
        if ".hadelect" in _name(directory):
            self._note(directory, "unlink")

    def _synced(self, fd: int) -> None:
        stat = os.fstat(fd)
        self.found.pop((stat.st_dev, stat.st_ino), None)

    def _all_synced(self, _: int) -> None:
        self.found.clear()

    def _before(self, step: str) -> None:
        if step == "commit":
            self.commits += 1
            assert not self.found


@pytest.mark.ci
@pytest.mark.parametrize("many", [False, True], ids=["few files", "many files"])
@pytest.mark.parametrize("what", WORK + SAVING)
def test_all_writes_are_synced_before_the_catalog_commits(
    what: str, many: bool, place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(second_copy, "FEW", 0 if many else second_copy.FEW)
    assert_synced_before_commits(what, place, monkeypatch)


def test_an_early_copy_is_synced_before_the_catalog_commits(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blocks, "EARLY_COPY_BYTES", 0)
    monkeypatch.setattr(snapshot, "recent", lambda _: False)
    assert_synced_before_commits("snapshot", place, monkeypatch)


def assert_synced_before_commits(what: str, place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _prepared(place, what)
    member, source = Member(place / "member"), Member(place / "source")
    with monkeypatch.context() as patch:
        unsynced = Unsynced(patch)
        _work(member, source, what)
        assert not unsynced.found
        assert unsynced.commits
    member.store.close()
    source.store.close()
