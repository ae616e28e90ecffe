"""No file that a scheduler can make stops replication: any time, kind, mode, name or depth."""

import contextlib
import ctypes
import os
import random
import resource
import stat
import struct
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from hadelect.core.replication.effects import Concern, Save
from hadelect.core.replication.orders import Outlook
from hadelect.core.replication.room import Amount
from hadelect.replication.files import disk, file_tree
from hadelect.replication.files.catalog import PendingVersion
from hadelect.replication.files.disk import StoreError
from hadelect.replication.files.manifest import (
    BLOCK,
    MAX_PATH,
    MAX_TIME_NS,
    MIN_TIME_NS,
    EntryChange,
    EntryKind,
    InvalidFromPeer,
    header_hash,
)
from hadelect.replication.store import unreadable
from hadelect.replication.store.named_copy import items_of
from hadelect.replication.watching import watches
from tests.replication.stores import (
    Member,
    finish_catch_up,
    have_same_files,
    read_tree,
    replace_files,
    replicate,
)
from tests.support import needs
from tests.support.own_process import in_own_process
from tests.support.seeds import few_first

type Pair = tuple[Member, Member]
YEAR_NS = 365 * 86400 * 10**9


@pytest.fixture(params=["small", "large"])
def pair(
    request: pytest.FixtureRequest, place: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Pair]:
    """A leader and a standby. In a large state, only paths that inotify reports are scanned."""
    if request.param == "large":
        monkeypatch.setattr(watches, "FEW", 0)
    leader, standby = Member(place / "leader"), Member(place / "standby")
    leader.spool.mkdir()
    leader.queue.write_bytes(b"queue")
    yield leader, standby
    for member in (leader, standby):
        member.store.close()
        remove(member.path)


def remove(path: Path) -> None:
    """Remove a tree of any depth and with any modes."""
    parent = os.open(path.parent, os.O_RDONLY)
    disk.remove_tree(parent, os.fsencode(path.name))
    os.close(parent)


def copy(leader: Member, standby: Member, term: int = 1) -> None:
    leader.store.snapshot(leader.lineage_of(term))
    if leader.store.held != standby.store.held:
        replicate(leader, standby)
    finish_catch_up(standby)


@contextlib.contextmanager
def without_privileges() -> Iterator[None]:
    """Drop this thread's effective capabilities, so that file modes apply even to root."""
    libc = ctypes.CDLL(None, use_errno=True)
    header, held = (ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)()
    assert libc.capget(header, held) == 0
    assert libc.capset(header, (ctypes.c_uint32 * 6)(0, *held[1:3], 0, *held[4:])) == 0
    try:
        yield
    finally:
        assert libc.capset(header, held) == 0


# --- Times ---


@pytest.mark.parametrize(("years", "copied"), [(330, MAX_TIME_NS), (-400, MIN_TIME_NS)])
def test_a_time_beyond_64_bits_becomes_the_nearest(pair: Pair, years: int, copied: int) -> None:
    leader, standby = pair
    os.utime(leader.queue, ns=(0, years * YEAR_NS))
    if leader.queue.stat().st_mtime_ns != years * YEAR_NS:
        needs.excuse("a file system that can store this time")
    copy(leader, standby)
    assert standby.queue.stat().st_mtime_ns == copied
    assert leader.store.snapshot(leader.lineage_of(1), exact=True) is None
    assert not standby.store.look(exact=True).dirty


def test_a_file_from_before_the_clock_was_set_back_is_not_read_for_ever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    found = (tmp_path / "file").stat()
    monkeypatch.setattr(time, "time_ns", lambda: found.st_ctime_ns)
    assert file_tree.recent(found)
    monkeypatch.setattr(time, "time_ns", lambda: found.st_ctime_ns - YEAR_NS)
    assert not file_tree.recent(found)


# --- Kinds ---


def make(path: Path, kind: str) -> None:
    match kind:
        case "directory":
            (path / "below").mkdir(parents=True)
            (path / "below" / "file").write_bytes(b"below")
        case "file":
            path.write_bytes(b"file")
        case "link":
            path.symlink_to("..")
        case _:
            os.mknod(path, 0o600 | (stat.S_IFIFO if kind == "fifo" else stat.S_IFSOCK))


def replicated(path: Path) -> dict[bytes, tuple[object, ...]]:
    """Return the modes and contents of all entries except pipes and sockets."""
    found: dict[bytes, tuple[object, ...]] = {}
    for entry in (path, *path.rglob("*")):
        known = entry.lstat()
        what: object = None
        if stat.S_ISREG(known.st_mode):
            what = entry.read_bytes(), max(MIN_TIME_NS, min(known.st_mtime_ns, MAX_TIME_NS))
        elif stat.S_ISLNK(known.st_mode):
            what = entry.readlink()
        elif not stat.S_ISDIR(known.st_mode):
            continue
        found[os.fsencode(entry.relative_to(path))] = known.st_mode, what
    return found


KINDS = ("directory", "file", "link", "fifo", "socket")


@pytest.mark.full
@pytest.mark.parametrize("before", KINDS)
def test_entries_that_change_their_kind_with_a_replaced_directory_are_copied(
    pair: Pair, before: str
) -> None:
    leader, standby = pair
    for number, kind in enumerate([one for after in KINDS for one in (before, after)]):
        new = leader.path / "new"
        new.mkdir()
        make(new / "entry", kind)
        if number:
            (leader.spool / "a").rename(leader.path / f"old.{number}")
        new.rename(leader.spool / "a")
        copy(leader, standby)
        assert replicated(standby.spool) == replicated(leader.spool), kind


def test_the_next_snapshot_repairs_a_catalog_with_orphaned_entries(pair: Pair) -> None:
    """An earlier release kept the entries below a directory that had become a file."""
    leader, standby = pair
    (leader.spool / "file").write_bytes(b"1")
    copy(leader, standby)
    catalog = leader.store._parts.catalog
    with catalog.transaction():
        draft = PendingVersion(catalog)
        for path in (b"file/a", b"file/a/b", b"gone/c"):
            orphan = EntryChange(1, path, EntryKind.DIRECTORY, 0o755)
            draft.put(orphan, header_hash(orphan).digest(), 0, None)
        draft.set_lineage(leader.lineage_of(1)(draft.digest()))
        catalog.finish(draft.number, (0, 1))
    leader.reopen()
    with pytest.raises(InvalidFromPeer, match="is not in a directory"):
        replicate(leader, standby)
    assert leader.store.look().dirty
    copy(leader, standby)
    assert have_same_files(leader, standby)
    assert standby.store.held == leader.store.held
    assert not leader.store.look().dirty


# --- Names and depth ---


def nest(top: Path, depth: int) -> None:
    fd = os.open(top, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=fd)
        above, fd = fd, os.open("d", os.O_RDONLY, dir_fd=fd)
        os.close(above)
    os.close(fd)


@contextlib.contextmanager
def few_descriptors(more: int) -> Iterator[None]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = max(int(fd.name) for fd in Path("/proc/self/fd").iterdir())
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest + more, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.full
@pytest.mark.release
def test_a_deep_tree_is_copied_up_to_the_path_limit_with_a_warning_for_the_rest(pair: Pair) -> None:
    leader, standby = pair
    nest(leader.spool, 2100)
    deepest = "/".join("d" * (MAX_PATH // 2))
    leader.queue.write_bytes(b"")
    (leader.spool / "d" / "first").write_bytes(b"1")
    with few_descriptors(200):
        copy(leader, standby)
        assert (standby.spool / deepest).is_dir()
        assert [f"{leader.spool}/{deepest}/d " in one for one in leader.store.warnings] == [True]
        (leader.spool / "d" / "first").rename(leader.spool / deepest[:-2] / "f")
        assert leader.store.look().dirty
        copy(leader, standby)
        leader.queue.write_bytes(b"1")
        (leader.spool / "d").rename(leader.path / "away")
        copy(leader, standby)
        standby.queue.write_bytes(b"2")
        copy(standby, leader, 2)
    assert have_same_files(leader, standby)


def exceed_a_limit(member: Member, cause: str, *, restarts: bool) -> None:
    if cause == "too large":
        with (member.spool / "sparse").open("wb") as file:
            file.truncate(2 << 40)
    else:
        deepest = member.spool.joinpath(*["d" * 239] * (MAX_PATH // 240))
        deepest.mkdir(parents=True)
        (deepest / "job").write_bytes(b"the only copy")
    member.snap()
    if restarts:
        member.reopen()
        member.store.look()


@pytest.mark.ci
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("is_dirty", [False, True])
@pytest.mark.parametrize(("cause", "name"), [("too large", "sparse"), ("shorten", "job")])
def test_an_old_leader_saves_what_no_version_has(pair, cause, name, is_dirty, restarts):
    old, new = pair
    exceed_a_limit(old, cause, restarts=restarts)
    replicate(old, new)
    new.queue.write_bytes(b"after the failover")
    new.store.snapshot(new.lineage_of(2))
    (saved,) = replace_files(new, old, Save("changed", Concern.LEFTOVER) if is_dirty else None)
    assert old.store.saved_copy(saved).concern is Concern.KEPT
    assert any(name in files for _, _, files, _ in os.fwalk(old.store.saved_copy(saved).path))
    new.queue.write_bytes(b"later")
    new.store.snapshot(new.lineage_of(2))
    assert not replace_files(new, old)


@pytest.mark.ci
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("cause", ["too large", "shorten"])
def test_a_restore_saves_what_no_version_has_and_that_copy_is_refused(pair, cause, restarts):
    leader, _ = pair
    version = leader.snap().version
    exceed_a_limit(leader, cause, restarts=restarts)
    leader.store.restore(version, leader.lineage_of(2), unsaved=True)
    assert not any(copy.alarms for copy in leader.store.just_saved)
    with pytest.raises(StoreError, match=cause):
        list(islice(items_of(leader.store, leader.store.just_saved[0]), MAX_PATH))


def test_an_error_names_the_full_path(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """The message must be one line of valid text, whatever bytes the file's name has."""

    def fail(step: str) -> None:
        if step == "create":
            raise OSError(5, "Input/output error")

    leader, _ = pair
    leader.snap()
    (leader.spool / os.fsdecode(b"\xff\n")).write_bytes(b"1")
    monkeypatch.setattr(disk, "before", fail)
    with pytest.raises(StoreError) as raised:
        leader.snap()
    assert str(raised.value).startswith(f"{leader.path}/.spool.hadelect/\\xff\\n: Input/output")


# --- Modes, without root ---


@pytest.mark.full
@pytest.mark.parametrize("mode", [0o555, 0o500, 0o2555])
def test_changes_in_a_read_only_directory_are_copied(pair: Pair, mode: int) -> None:
    leader, standby = pair
    directory = leader.spool / "d"
    directory.mkdir()
    with without_privileges():
        for number, kind in enumerate(("file", "directory", "link", "file")):
            directory.chmod(0o700)
            remove(directory / f"{number - 2}")
            make(directory / f"{number}", kind)
            directory.chmod(mode)
            copy(leader, standby)
            assert have_same_files(leader, standby)
        remove(directory)
        copy(leader, standby)
        assert have_same_files(leader, standby)


@needs.OTHER_USERS.mark
@pytest.mark.parametrize("remedy", ["chmod", "--accept-unsaved"])
def test_an_unreadable_file_refuses_a_restore_before_the_stop(pair: Pair, remedy: str) -> None:
    leader, _ = pair
    version, check = leader.snap().version, leader.store.restore_check
    (leader.spool / "secret").write_bytes(b"new")
    (leader.spool / "secret").chmod(0)
    with without_privileges():
        leader.snap()
        with pytest.raises(StoreError, match=r"secret.*--accept-unsaved"):
            check.run(version, Amount(), Outlook(is_written=True), claims=False)
        if remedy == "chmod":
            (leader.spool / "secret").chmod(0o600)
            leader.snap()
        outlook = Outlook(is_written=True, unsaved=remedy != "chmod")
        check.run(version, Amount(), outlook, claims=True)
        leader.queue.write_bytes(b"written at the stop")
        leader.store.restore(version, leader.lineage_of(2))
    assert leader.queue.read_bytes() == b"queue"
    assert not (leader.spool / "secret").exists()


@needs.OTHER_USERS.mark
def test_after_a_restart_an_unreadable_file_blocks_a_restore_but_no_repair(pair: Pair) -> None:
    leader, _ = pair
    (leader.spool / "other").write_bytes(b"other")
    held = leader.snap()
    (leader.spool / "secret").write_bytes(b"new")
    (leader.spool / "secret").chmod(0)
    with without_privileges():
        leader.reopen()
        with pytest.raises(StoreError, match="secret: Permission denied"):
            leader.store.restore(held.version, leader.lineage_of(2))
        (leader.spool / "other").unlink()
        leader.store.install(held, Save("changed", Concern.ALARM))
    assert (leader.spool / "other").read_bytes() == b"other"


def kept_contents(member: Member) -> list[bytes]:
    places = list(member.path.glob(".*.hadelect-unreadable-*"))
    paths = [*places, *(path for place in places for path in place.rglob("*"))]
    return [path.read_bytes() for path in paths if path.is_file()]


@pytest.mark.ci
@needs.OTHER_USERS.mark
@pytest.mark.parametrize("work", ["repair", "failover", "crash"])
@pytest.mark.parametrize("what", ["new file", "changed file", "directory", "foreign", "root"])
def test_an_unreadable_entry_is_kept_when_the_files_are_replaced(
    pair: Pair, what: str, work: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash(step: str) -> None:
        if step == "move":
            raise KeyboardInterrupt

    old, new = pair
    (directory := old.spool / "d").mkdir()
    for path in (directory / "file", old.spool / "other"):
        path.write_bytes(b"old")
    copy(old, new)
    file = {"new file": directory / "new", "root": old.queue}.get(what, directory / "file")
    file.write_bytes(b"only here")
    (directory if what in {"directory", "foreign"} else file).chmod(0)
    if what == "foreign":
        os.chown(directory, 12, 12)
    with without_privileges():
        old.store.snapshot(old.lineage_of(1))
        (new.spool / "other").write_bytes(b"new")
        if work == "repair":
            (old.spool / "other").unlink()
            old.store.install(old.store.held, Save("changed", Concern.ALARM))
        elif work == "crash":
            with monkeypatch.context() as patch:
                patch.setattr(disk, "before", crash)
                with pytest.raises(KeyboardInterrupt):
                    copy(new, old, 2)
            old.reopen()
        for number in range(3):
            (new.spool / "other").write_bytes(b"%d" % number)
            copy(new, old, 2)
            assert have_same_files(old, new)
    assert kept_contents(old).count(b"only here") == 1
    assert ".hadelect-unreadable-" in unreadable.warning([old.queue, old.spool])
    assert not unreadable.warning([new.queue, new.spool])


@needs.OTHER_USERS.mark
def test_an_unwritable_directory_refuses_a_restore_before_the_stop(pair: Pair) -> None:
    leader, _ = pair
    version = leader.snap().version
    leader.store.copies.path.chmod(0o500)
    with without_privileges(), pytest.raises(StoreError, match="cannot be written"):
        leader.store.restore_check.run(version, Amount(), Outlook(), claims=False)


@needs.OTHER_USERS.mark
@pytest.mark.parametrize("locked", ["d/file", "d"])
def test_an_unreadable_entry_gives_a_warning_and_keeps_its_last_copy(
    pair: Pair, locked: str
) -> None:
    leader, standby = pair
    (leader.spool / "d").mkdir()
    (leader.spool / "d" / "file").write_bytes(b"old")
    copy(leader, standby)
    (leader.spool / "d" / "file").write_bytes(b"new")
    (leader.spool / locked).chmod(0)
    with without_privileges():
        for number in range(2):
            leader.queue.write_bytes(b"%d" % number)
            copy(leader, standby)
            assert standby.queue.read_bytes() == b"%d" % number
            assert (standby.spool / "d" / "file").read_bytes() == b"old"
            assert leader.store.warnings[0].startswith(f"{leader.spool / locked} is not replicated")
        (leader.spool / locked).chmod(0o700)
        copy(leader, standby)
    assert have_same_files(leader, standby)
    assert not leader.store.warnings


@pytest.mark.full
@needs.OTHER_USERS.mark
@pytest.mark.parametrize("mode", [0, 0o444, 0o111, 0o200])
def test_a_standby_without_root_takes_any_mode(pair: Pair, mode: int) -> None:
    leader, standby = pair
    (leader.spool / "a" / "b").mkdir(parents=True)
    for number in range(4):
        file = leader.spool / "a" / "b" / f"{number % 3}"
        file.write_bytes(b"%d" % number)
        for path in (file, file.parent, file.parent.parent):
            path.chmod(mode)
        leader.snap()
        with without_privileges():
            incoming = standby.store.receive(leader.store.held, None)
            for change in leader.store.read_only.changes(incoming.lineage.version, None):
                incoming.entry(change)
            refs = list(incoming.missing())
        blocks = list(leader.store.read_only.read(incoming.lineage.version, refs))
        with without_privileges():
            for ref, data in zip(refs, blocks, strict=True):
                incoming.block(ref, data)
            incoming.complete()
            standby.store.install(incoming.lineage)
            finish_catch_up(standby)
            assert not standby.store.look().dirty
        assert have_same_files(leader, standby)
    assert not kept_contents(standby)


@needs.OTHER_USERS.mark
@in_own_process
def test_a_read_only_file_is_replicated_repeatedly_without_root() -> None:
    # Use /dev/shm, because the user `nobody` may not enter pytest's directories.
    place = Path("/dev/shm", f"hadelect-{os.getpid()}")
    place.mkdir()
    os.chown(place, 65534, 65534)
    os.setgid(65534)
    os.setuid(65534)
    leader, standby = Member(place / "leader"), Member(place / "standby")
    leader.spool.mkdir()
    for number in range(3):
        new = leader.spool / "new"
        new.write_bytes(b"%d" % number)
        new.chmod(0o400)
        new.rename(leader.spool / "key")
        leader.snap()
        replicate(leader, standby)
        finish_catch_up(standby)
        assert have_same_files(leader, standby)
    disk.remove_tree(os.open("/dev/shm", os.O_RDONLY), os.fsencode(place.name))


def test_an_acl_does_not_become_group_permissions_on_the_standby(
    pair: Pair, tmp_path: Path
) -> None:
    """ACLs are not replicated, and the group bits of a file with an ACL show only its mask."""
    leader, standby = pair
    leader.queue.write_bytes(b"secret")
    leader.queue.chmod(0o600)
    entries = ((1, 6, -1), (2, 6, 1234), (4, 0, -1), (16, 6, -1), (32, 0, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        os.setxattr(leader.queue, "system.posix_acl_access", acl)
    except OSError:
        needs.excuse("a file system with ACLs")
    leader.snap()
    replicate(leader, standby)
    assert leader.queue.stat().st_mode & 0o777 == 0o660
    assert standby.queue.stat().st_mode & 0o777 == 0o600


# --- Sizes ---


@pytest.mark.full
def test_the_holes_of_a_huge_file_are_not_read(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    leader, standby = pair
    read, preadv = [], os.preadv

    def counted(*arguments: object) -> int:
        read.append(preadv(*arguments))
        return read[-1]

    with (leader.spool / "sparse").open("wb") as file:
        file.truncate(4 << 30)
        os.pwrite(file.fileno(), b"data", 3 << 30)
    monkeypatch.setattr(os, "preadv", counted)
    leader.snap()
    assert replicate(leader, standby) == BLOCK + len(b"queue")
    assert sum(read) < 64 << 20
    with (standby.spool / "sparse").open("rb") as file:
        assert os.pread(file.fileno(), 5, (3 << 30) - 1) == b"\0data"
        assert file.seek(0, os.SEEK_END) == 4 << 30


def test_a_file_that_is_too_large_is_skipped_with_a_warning(pair: Pair) -> None:
    leader, standby = pair
    with (leader.spool / "sparse").open("wb") as file:
        file.truncate(2 << 40)
    copy(leader, standby)
    assert standby.queue.read_bytes() == b"queue"
    assert leader.store.warnings[0].startswith(f"{leader.spool}/sparse is not replicated")


def test_holes_stay_holes(pair: Pair) -> None:
    leader, standby = pair
    with (leader.spool / "sparse").open("wb") as file:
        file.truncate(32 << 20)
        file.seek(5 << 20)
        file.write(b"x")
    leader.snap()
    assert replicate(leader, standby) == BLOCK + leader.queue.stat().st_size
    assert have_same_files(leader, standby)
    for copy in (standby.spool, leader.path / ".spool.hadelect"):
        assert (copy / "sparse").stat().st_blocks * 512 <= 1 << 20


# --- Labels ---


def test_a_new_second_copy_gets_the_label_of_the_live_root(pair: Pair) -> None:
    """Otherwise it would have the SELinux label of the directory above."""
    leader, standby = pair
    standby.spool.mkdir()
    standby.queue.touch()
    label = b"system_u:object_r:condor_var_lib_t:s0\0"
    try:
        for root in (standby.spool, standby.queue):
            os.setxattr(root, "security.selinux", label)
    except OSError:
        needs.excuse("the right to set an SELinux label")
    copy(leader, standby)
    for root in (standby.spool, standby.queue):
        assert os.getxattr(root, "security.selinux") == label


# --- All of it, at random ---

NAMES = ("a", "b", os.fsdecode(b"\xff\n"), "n" * 255)
FILE_MODES = (0o644, 0o444, 0o400, 0o4755, 0o6555, 0, 0o200)
DIRECTORY_MODES = (0o755, 0o555, 0o500, 0o3775, 0, 0o444, 0o300)


def change(top: Path, dice: random.Random) -> None:
    """Make one random change. This needs root, so that no mode prevents the change."""
    entries = sorted(top.rglob("*"))
    directories = [top, *(one for one in entries if stat.S_ISDIR(one.lstat().st_mode))]
    new = dice.choice(directories) / dice.choice(NAMES)
    old = dice.choice(entries) if entries else new
    aside = top.with_name("aside")
    is_file = old.is_file() and not old.is_symlink()
    is_apart = not (new.is_relative_to(old) or old.is_relative_to(new))
    match dice.choice(("make", "make", "swap", "swap", "write", "mode", "time", "remove")):
        case "make":
            remove(new)
            make(new, dice.choice((*KINDS, "directory", "file")))
        case "swap" if is_apart:
            old.rename(aside)
            if os.path.lexists(new):
                new.rename(old)
            aside.rename(new)
        case "write" if is_file:
            old.write_bytes(dice.randbytes(dice.choice((0, 9, BLOCK + 1))))
        case "mode" if is_file or old in directories:
            old.chmod(dice.choice(FILE_MODES if is_file else DIRECTORY_MODES))
        case "time" if is_file:
            os.utime(old, ns=(0, dice.randint(-500, 500) * YEAR_NS))
        case "remove":
            remove(old)


def make_readable(top: Path) -> None:
    for entry in top.rglob("*"):
        mode = entry.lstat().st_mode
        needed = 0o500 if stat.S_ISDIR(mode) else 0o400
        if mode & needed != needed:
            entry.chmod(mode | needed)


@pytest.mark.ci
@needs.OTHER_USERS.mark
@pytest.mark.parametrize("seed", few_first(range(30), 1))
def test_after_any_changes_the_copy_is_equal_or_a_warning_says_why(pair: Pair, seed: int) -> None:
    """The stores run without privileges, and now and then they swap roles or restart."""
    leader, standby = pair
    dice, term = random.Random(seed), 1
    for turn in range(30):
        for _ in range(dice.randint(1, 6)):
            change(leader.spool, dice)
        leader.queue.write_bytes(b"%d" % turn)
        if is_readable := dice.random() < 0.5:
            make_readable(leader.spool)
        with without_privileges():
            copy(leader, standby, term)
        assert read_tree(standby.queue) == read_tree(leader.queue)
        is_named = any("is not replicated" in text for text in leader.store.warnings)
        assert not (is_readable and is_named)
        assert is_named or replicated(standby.spool) == replicated(leader.spool)
        if dice.random() < 0.2:
            leader, standby, term = standby, leader, term + 1
        if dice.random() < 0.1:
            dice.choice(pair).reopen()
