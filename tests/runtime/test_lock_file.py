"""The lock of mode lock as files: made once, renamed by one, and never mistaken for another one."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from hadelect.core.events import Event, PeerRefused, Received
from hadelect.core.frozen import replace
from hadelect.core.lock import Claim, Lock, Look, Read, Rename
from hadelect.core.messages import DeathProof, Resign, Vote, VoteRequest
from hadelect.core.vocabulary import LOCK, Hold, Millis, Name, PoolConfig, PoolSettings, Term
from hadelect.runtime.lock_file import LockError, LockFiles, LockPort

A, B = Name("cm1:51450"), Name("[fe80::1%eth0]:51450")
SAMPLES = Path(__file__).parents[1] / "formats"
HOLD = Hold(A, True, "work", 1790000000)
CONFIG = PoolConfig(
    Term(64), 3, PoolSettings((A, Name("cm2:51450")), (), (0, 1), Millis(3000), HOLD)
)


@pytest.fixture
def member(tmp_path: Path) -> Callable[[str], LockFiles]:
    """A member with a state directory of its own."""

    def make(name: str) -> LockFiles:
        (tmp_path / name).mkdir(exist_ok=True)
        return LockFiles(tmp_path / "had.lock", tmp_path / name)

    return make


def held(before: Claim, holder: Name) -> Claim:
    return replace(before, number=before.number + 1, holder=holder, term=Term(64))


def test_members_share_one_lock_and_one_of_them_gets_it(member: Callable[[str], LockFiles]) -> None:
    one, other = member("one"), member("other")
    free = one.carry_out(Look())
    assert free == other.carry_out(Look()) == Claim(1)
    assert one.carry_out(Rename(free, held(free, B)))
    assert not other.carry_out(Rename(free, held(free, A)))
    assert other.carry_out(Look()) == held(free, B)


@pytest.mark.parametrize("sample", ["lock-1", "lock-2"])
def test_a_stored_lock_opens(member, tmp_path, sample):
    shutil.copytree(SAMPLES / sample, tmp_path / "had.lock.d")
    files = member("one")
    claim = files.carry_out(Look())
    assert claim == Claim(17, A, Term(64), Millis(3000), CONFIG.id)
    assert files.carry_out(Read(claim.config)) == CONFIG


def test_a_damaged_list_and_a_newer_one(member: Callable[[str], LockFiles]) -> None:
    files = member("one")
    files.carry_out(Look())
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
    """The member has used one before: without this, it would lead beside the others."""
    member("one").carry_out(Look())
    away = (tmp_path / "had.lock.d").rename(tmp_path / "away")
    with pytest.raises(LockError, match="is its file system mounted"):
        member("one").carry_out(Look())
    member("new").carry_out(Look())  # It knows of none: but then this is another one.
    with pytest.raises(LockError, match="not the lock that this member knows"):
        member("one").carry_out(Look())
    shutil.rmtree(tmp_path / "had.lock.d")
    away.rename(tmp_path / "had.lock.d")
    assert member("one").carry_out(Look()) == Claim(1)


def test_a_mount_point_of_fstab_with_nothing_mounted(
    member: Callable[[str], LockFiles], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = tmp_path / "fstab"
    table.write_text(f"# servers\nhead:/x {tmp_path} nfs defaults 0 0\n")
    monkeypatch.setattr("hadelect.config.checks.FSTAB", table)
    with pytest.raises(LockError, match="is not mounted"):
        member("one").carry_out(Look())


def test_a_directory_without_a_lock(member: Callable[[str], LockFiles]) -> None:
    files = member("one")
    files.carry_out(Look())
    next(files.directory.glob("lock-*")).unlink()
    with pytest.raises(LockError, match="has no lock in it"):
        files.carry_out(Look())


async def test_the_port_answers_the_core(member: Callable[[str], LockFiles]) -> None:
    heard: asyncio.Queue[Event] = asyncio.Queue()
    files = member("one")
    port = LockPort(Lock(A, 7), files, heard.put_nowait)
    port.send(VoteRequest(Term(64), Millis(7), Millis(3000), "", None))
    assert await heard.get() == Received(LOCK, Vote(Term(64), Millis(7)))
    files.directory.rename(files.directory.with_name("away"))
    port.send(VoteRequest(Term(128), Millis(8), Millis(3000), "", None))
    failed = await heard.get()
    assert isinstance(failed, PeerRefused)
    assert "is its file system mounted" in failed.because
    files.directory.with_name("away").rename(files.directory)
    port.send(Resign(DeathProof(Term(64), A, ""), None, "it stops"))
    await asyncio.to_thread(port.close, 30)
    assert files.carry_out(Look()).holder is None
