"""The files of mode lock: one member creates the lock, and one member at a time can rename it."""

import asyncio
import contextlib
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.core.election.lock import FindClaim, Lock, LockState, Read, Remember, Rename, Touch
from hadelect.core.events import Event, PeerRefused, Received
from hadelect.core.frozen import replace
from hadelect.core.messages import DeathProof, Resign, Vote, VoteRequest
from hadelect.core.replication.versions import StateMark
from hadelect.core.vocabulary import LOCK, Hold, Millis, Name, PoolConfig, PoolSettings, Term
from hadelect.had.lock_file import LockDirectory, LockError, LockFiles, LockPort, id_in

A, B = Name("cm1:51450"), Name("[fe80::1%eth0]:51450")
SAMPLES = Path(__file__).parents[1] / "formats"
HOLD = Hold(A, True, "work", 1790000000)
CONFIG = PoolConfig(
    Term(64), 3, PoolSettings((A, Name("cm2:51450")), (), (0, 1), Millis(3000), HOLD)
)


@pytest.fixture
def member(tmp_path: Path) -> Callable[..., LockFiles]:
    """A member with a state directory of its own; by default, the only one of its pool."""

    def make(name: str, *sets: str, share: Path = tmp_path) -> LockFiles:
        (tmp_path / name).mkdir(exist_ok=True)
        usual = ["HAD_LIST=127.0.0.1:1", "HAD_MEMBER=127.0.0.1:1", "HAD_ARBITRATION=lock"]
        usual += [f"HAD_LOCK_FILE={share}/had.lock", f"HAD_STATE_DIR={tmp_path / name}"]
        usual += ["NEGOTIATOR=/bin/true", "HAD_ALLOW_INSECURE=true"]
        return LockFiles(share / "had.lock", load(Path(os.devnull), [*usual, *sets], {}))

    return make


def head(member, number, **more):
    """Return the lock files of one of two head nodes."""
    sets = ("HAD_LIST=10.0.0.1:1, 10.0.0.2:1", f"HAD_MEMBER=10.0.0.{number}:1")
    return member(f"head{number}", *sets, **more)


def finds_lock(files):
    with contextlib.suppress(LockError):
        return bool(files.carry_out(FindClaim()))
    return False


def held(before: LockState, holder: Name) -> LockState:
    return replace(before, number=before.number + 1, holder=holder, term=Term(64))


def test_members_share_one_lock_and_one_of_them_gets_it(member: Callable[[str], LockFiles]) -> None:
    one, other = member("one"), member("other")
    free = one.carry_out(FindClaim())
    assert free == other.carry_out(FindClaim()) == LockState(1, lock=free.lock)
    assert one.carry_out(Rename(free, held(free, B)))
    assert not other.carry_out(Rename(free, held(free, A)))
    assert other.carry_out(FindClaim()) == held(free, B)


STARTED = StateMark(Term(64), 0, "0123456789abcdef")


def test_the_state_mark_is_one_file_that_every_member_sees(member, tmp_path):
    one, other = member("one"), member("other")
    free = one.carry_out(FindClaim())
    taken = replace(held(free, A), marked_by=Term(64))
    started = replace(held(taken, A), mark=STARTED)
    assert one.carry_out(Rename(free, taken))
    assert one.carry_out(Rename(taken, started))
    assert not other.carry_out(Rename(taken, replace(held(taken, B), marked_by=Term(65))))
    assert other.carry_out(FindClaim()) == started
    assert len(list((tmp_path / "had.lock.d").glob("mark-*"))) == 1


def test_a_member_that_lost_the_race_for_the_lock_hides_no_mark(member, tmp_path):
    """The rival renames the mark's file just after the holder has renewed the lock."""
    holder, rival = member("holder"), member("rival")
    free = holder.carry_out(FindClaim())
    taken = replace(held(free, A), marked_by=Term(64))
    renewed = held(taken, A)
    assert holder.carry_out(Rename(free, taken))
    assert holder.carry_out(Rename(taken, renewed))
    assert not rival.carry_out(Rename(taken, replace(held(taken, B), marked_by=Term(65))))
    assert holder.carry_out(Rename(renewed, replace(held(renewed, A), mark=STARTED)))
    assert rival.carry_out(FindClaim()).last_start == STARTED
    assert len(list((tmp_path / "had.lock.d").glob("mark-*"))) == 1


def test_a_stored_lock_with_a_state_mark_opens(member, tmp_path):
    shutil.copytree(SAMPLES / "lock-2-mark", tmp_path / "had.lock.d")
    claim = member("one").carry_out(FindClaim())
    assert (claim.holder, claim.mark, claim.marked_by) == (A, STARTED, 64)


@pytest.mark.parametrize("sample", ["lock-1", "lock-2"])
def test_a_stored_lock_opens(member, tmp_path, sample):
    shutil.copytree(SAMPLES / sample, tmp_path / "had.lock.d")
    files = member("one")
    claim = files.carry_out(FindClaim())
    assert claim == LockState(17, A, Term(64), Millis(3000), CONFIG.id, "id-74e47cd567478b2f")
    assert files.carry_out(Read(claim.config)) == CONFIG


def test_a_damaged_or_newer_list_of_members_is_refused(member: Callable[[str], LockFiles]) -> None:
    files = member("one")
    files.carry_out(FindClaim())
    place = files.directory / "list-64.3.json"
    place.write_text("{")
    with pytest.raises(LockError, match="damaged"):
        files.carry_out(Read(CONFIG.id))
    place.write_text('{"format": 99}')
    with pytest.raises(LockError, match="newer release"):
        files.carry_out(Read(CONFIG.id))


def test_where_the_file_system_is_not_mounted_no_lock_is_made(
    member: Callable[[str], LockFiles], tmp_path: Path
) -> None:
    """A member that replaced the missing lock with a new one could become a second leader."""
    member("one").carry_out(FindClaim())
    away = (tmp_path / "had.lock.d").rename(tmp_path / "away")
    with pytest.raises(LockError, match="mount its file system"):
        member("one").carry_out(FindClaim())
    member("new").carry_out(FindClaim())  # A new member creates another lock.
    with pytest.raises(LockError, match="not the pool's lock"):
        member("one").carry_out(FindClaim())
    shutil.rmtree(tmp_path / "had.lock.d")
    away.rename(tmp_path / "had.lock.d")
    assert finds_lock(member("one"))


def test_a_mount_point_of_fstab_with_nothing_mounted_is_refused(
    member: Callable[[str], LockFiles], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = tmp_path / "fstab"
    table.write_text(f"# servers\nhead:/x {tmp_path} nfs defaults 0 0\n")
    monkeypatch.setattr("hadelect.config.shared_place.FSTAB", table)
    with pytest.raises(LockError, match="is not mounted"):
        member("one").carry_out(FindClaim())


def test_the_first_member_makes_the_lock_when_it_sees_the_others_write_there(member, tmp_path):
    first, second = head(member, 1), head(member, 2)
    assert not any(finds_lock(first) for _ in range(3))
    assert not any(finds_lock(second) for _ in range(3))
    assert finds_lock(first)
    assert finds_lock(second)
    assert not list(tmp_path.glob(".had*"))


def test_no_lock_is_made_in_a_bare_mount_point(member, tmp_path):
    """The directory even has another member's file, as after a clone of that member's disk."""
    (tmp_path / "bare").mkdir()
    assert not finds_lock(head(member, 2, share=tmp_path / "bare"))
    first = head(member, 1, share=tmp_path / "bare")
    for _ in range(3):
        with pytest.raises(LockError, match="`hadelect lock create"):
            first.carry_out(FindClaim())


def test_an_operator_makes_a_lock_that_is_gone(member, tmp_path):
    files = member("one")
    lost = files.carry_out(FindClaim())
    shutil.rmtree(files.directory)
    assert not finds_lock(files)
    LockDirectory(tmp_path / "had.lock", tmp_path / "one").create("the server burnt")
    assert files.carry_out(FindClaim()).lock != lost.lock


def test_the_remembered_id_of_the_lock_survives_a_restart(member):
    own = member("one").carry_out(FindClaim())
    member("one").carry_out(Remember("id-shared"))
    assert not finds_lock(member("one"))
    member("one").carry_out(Remember(own.lock))
    assert finds_lock(member("one"))


def test_a_backup_that_is_copied_over_the_lock_leaves_one_name(member):
    files = member("one")
    old = files.carry_out(FindClaim())
    name = next(files.directory.glob("lock-*"))
    files.carry_out(Rename(old, held(old, A)))
    name.touch()
    assert files.carry_out(FindClaim()).holder == A
    assert not files.carry_out(Rename(old, held(old, B)))


def test_a_directory_that_cannot_be_written_is_reported(member):
    files = member("one")
    files.carry_out(FindClaim())
    files.carry_out(Touch())
    assert not list(files.directory.glob("trial-*"))
    (files.directory / "trial-127.0.0.1%3A1").mkdir()
    with pytest.raises(LockError, match="cannot be written"):
        files.carry_out(Touch())


def test_a_state_that_is_missing_or_not_mounted_is_reported(member, tmp_path, monkeypatch):
    (tmp_path / "elsewhere").mkdir()
    assert not member("one").lacks_state()
    assert not member("one", f"STATE_FILE={tmp_path}/elsewhere").lacks_state()
    assert "is not there" in member("one", f"STATE_FILE={tmp_path}/jobs").lacks_state()
    assert "is not there" in member("one", f"STATE_FILE={tmp_path}").lacks_state()
    (tmp_path / "fstab").write_text(f"head:/x {tmp_path} nfs defaults 0 0\n")
    monkeypatch.setattr("hadelect.config.shared_place.FSTAB", tmp_path / "fstab")
    assert "is not mounted" in member("one").lacks_state()


def test_a_directory_without_a_lock_is_refused(member: Callable[[str], LockFiles]) -> None:
    files = member("one")
    files.carry_out(FindClaim())
    next(files.directory.glob("lock-*")).unlink()
    with pytest.raises(LockError, match="has no lock in it"):
        files.carry_out(FindClaim())


async def test_the_lock_port_votes_reports_errors_and_releases_the_lock(
    member: Callable[[str], LockFiles],
) -> None:
    heard: asyncio.Queue[Event] = asyncio.Queue()
    files = member("one")
    port = LockPort(Lock(A, 7), files, heard.put_nowait)
    port.send(VoteRequest(Term(64), Millis(7), Millis(3000), "", None))
    assert await heard.get() == Received(LOCK, Vote(Term(64), Millis(7), mark=StateMark(Term(64))))
    files.directory.rename(files.directory.with_name("away"))
    port.send(VoteRequest(Term(128), Millis(8), Millis(3000), "", None))
    failed = await heard.get()
    assert isinstance(failed, PeerRefused)
    assert "mount its file system" in failed.because
    files.directory.with_name("away").rename(files.directory)
    port.send(Resign(DeathProof(Term(64), A, ""), None, "it stops"))
    await asyncio.to_thread(port.close, 30)
    assert files.carry_out(FindClaim()).holder is None


def test_a_command_and_the_daemon_remember_a_new_lock_at_once(tmp_path, monkeypatch):
    """The daemon stores the new lock's id while `lock create` is still storing the same id."""
    command, daemon = (LockDirectory(tmp_path / "had.lock", tmp_path / "state") for _ in range(2))

    def daemon_is_faster(_):
        monkeypatch.undo()
        daemon.remember(id_in(daemon.names()))

    monkeypatch.setattr(os, "fsync", daemon_is_faster)
    command.create("a new pool")
    assert daemon.known() == id_in(daemon.names()) != ""
    assert {path.name for path in (tmp_path / "state").iterdir()} == {"lock.id", "lock.place"}


def test_lock_create_takes_a_moved_lock_but_no_copy(tmp_path: Path) -> None:
    old, new = (LockDirectory(tmp_path / name, tmp_path / "state") for name in ("old", "new"))
    old.create("first")
    shutil.copytree(old.path, new.path)
    with pytest.raises(LockError, match="two leaders"):
        new.create("copied")
    shutil.rmtree(old.path)
    new.create("moved")
