"""Set-ups that cannot work: the daemons warn of them, and touch no file that would be harmed."""

import os
import pwd
from pathlib import Path

import pytest

from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.replication import policy
from hadelect.core.replication.events import PeerUp, SharesFiles
from hadelect.core.replication.versions import continued
from hadelect.core.vocabulary import Name, Term
from hadelect.replication.daemon import setup_watch
from hadelect.replication.files.disk import StoreError
from hadelect.replication.network import root_order
from hadelect.replication.network.shared_files import SHARED_FILE
from hadelect.replication.network.wire import Account, Greeting
from tests.replication.daemons import (
    RunningDaemon,
    ScriptedHad,
    config,
    free_addresses,
    is_connected_to_all,
    pool,
    running,
)
from tests.replication.stores import Member, replicate, send, write_sample_state
from tests.support import needs
from tests.support.mounting import bind_mounted
from tests.support.waiting import async_wait_until


def warnings(one: RunningDaemon) -> str:
    return "\n".join(text for warned in one.state.warned for text in warned.texts)


def pair(home: Path) -> list[Config]:
    members, daemons = free_addresses(2), free_addresses(2)
    return [config(members, place, daemons, home) for place in range(2)]


def with_root(found: Config, root: Path) -> Config:
    assert found.replication is not None
    root.mkdir(parents=True, exist_ok=True)
    return replace(found, replication=replace(found.replication, roots=(root,)))


@pytest.mark.parametrize(
    ("ours", "theirs"), [("s", "s"), ("s", "link/s"), ("s", "s/a/b"), ("s/a", "s")]
)
async def test_shared_files_are_left_alone(tmp_path: Path, ours: str, theirs: str) -> None:
    """Both policies learn of the sharing before PeerUp, and the standby receives nothing."""
    (tmp_path / "link").symlink_to(".")
    first, second = map(
        with_root, pair(tmp_path), (tmp_path / ours, tmp_path / theirs), strict=True
    )
    async with (
        running(first) as leader,
        running(second) as standby,
        ScriptedHad(leader.daemon) as had,
    ):
        (leader.root / "job").write_text("1")
        await had.report_leading(7)
        await async_wait_until(lambda: standby.state.failures)
        for one, other in ((leader, Name(second.me.name)), (standby, Name(first.me.name))):
            assert one.state.setup[:2] == (SharesFiles((other,)), PeerUp(other))
            assert f"has files that {other} uses, too" in warnings(one)
        assert "give each head node a directory of its own" in standby.state.failures[0].because
        assert standby.store.held is None
        assert not leader.daemon.setup.why_unsafe(replaces=True)


async def test_a_root_that_is_inside_the_other_through_a_mount_is_found_to_be_shared(
    tmp_path: Path,
) -> None:
    for directory in ("s/a", "mnt"):
        (tmp_path / directory).mkdir(parents=True)
    with bind_mounted(tmp_path / "s/a", tmp_path / "mnt"):
        first, second = map(
            with_root, pair(tmp_path), (tmp_path / "s", tmp_path / "mnt/b"), strict=True
        )
        async with running(first) as outer, running(second) as inner:
            await async_wait_until(
                lambda: is_connected_to_all(outer) and is_connected_to_all(inner)
            )
            assert "uses, too" in warnings(outer)
            assert "uses, too" in warnings(inner)


async def test_roots_side_by_side_are_not_shared(tmp_path: Path) -> None:
    async with pool(tmp_path) as both:
        await async_wait_until(lambda: not list(tmp_path.glob(".hadelect-*")))
        assert [warnings(one) for one in both] == ["", ""]
        assert not list(tmp_path.rglob(SHARED_FILE))


async def test_shared_files_are_remembered_until_the_peer_has_its_own_directory(
    tmp_path: Path,
) -> None:
    first, apart = pair(tmp_path)
    peer = Name(apart.me.name)
    async with running(first) as one, running(with_root(apart, one.root)):
        await async_wait_until((first.state_dir / SHARED_FILE).exists)
    async with running(first) as one:
        assert one.state.setup == (SharesFiles((peer,)),)
        assert one.daemon.setup.why_unsafe(replaces=True)
        # A peer of an earlier release sends no marker, so the warning stays.
        await one.daemon.setup.compare_files(peer, b"", None)
        assert "uses, too" in warnings(one)
        async with running(replace(apart, state_dir=tmp_path)):
            await async_wait_until(lambda: is_connected_to_all(one))
            assert one.state.setup[1:3] == (SharesFiles(()), PeerUp(peer))
            assert not warnings(one)


async def test_a_new_mount_in_a_standbys_state_stops_installations_with_a_warning(
    tmp_path: Path,
) -> None:
    (tmp_path / "server").mkdir()
    (tmp_path / "server/log").write_text("precious")
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "mnt").mkdir()
        await had.report_leading(7)
        await async_wait_until(lambda: standby.store.held)
        with bind_mounted(tmp_path / "server", standby.root / "mnt"):
            (leader.root / "job").write_text("1")
            await async_wait_until(lambda: standby.state.failures)
            assert f"{standby.root}/mnt is a mount point" in standby.state.failures[0].because
            assert standby.content() == {"mnt/log": b"precious"}
            standby.daemon.reload("alice")
            await async_wait_until(lambda: "is a mount point" in warnings(standby))
        standby.daemon.reload("alice")
        await async_wait_until(lambda: not warnings(standby))


async def test_a_leader_goes_on_unless_the_mount_is_in_its_second_copy(tmp_path: Path) -> None:
    """In the second copy, a snapshot would overwrite the mounted files."""
    (tmp_path / "server").mkdir()
    async with pool(tmp_path) as (leader, standby), ScriptedHad(leader.daemon) as had:
        (leader.root / "mnt").mkdir()
        (leader.root / "job").write_text("1")
        with bind_mounted(tmp_path / "server", leader.root / "mnt"):
            await had.report_leading(7)
            await async_wait_until(lambda: standby.store.held)
        with bind_mounted(tmp_path / "server", tmp_path / ".live0.hadelect/mnt"):
            (leader.root / "mnt/new").write_text("2")
            leader.replace_file("job", b"2")
            await async_wait_until(lambda: leader.state.failures)
            assert "in the second copy" in leader.state.failures[0].because
            assert not list((tmp_path / "server").iterdir())


def test_an_unsafe_setup_stops_all_that_replaces_the_live_files(tmp_path: Path) -> None:
    """A new leader can still open its term with mark(), which replaces nothing."""
    source, target = Member(tmp_path / "a"), Member(tmp_path / "b")
    write_sample_state(source)
    source.snap()
    replicate(source, target)
    store, held = target.store, target.store.held
    assert held is not None
    store.why_unsafe = lambda replaces: "a mount" if replaces else ""
    assert not store.catch_up()
    assert not target.spool.with_name(".spool.hadelect").exists()
    with pytest.raises(StoreError, match="a mount"):
        send(source, target)
    with pytest.raises(StoreError, match="a mount"):
        store.install(held)
    with pytest.raises(StoreError, match="a mount"):
        store.restore(held.version, lambda digest: continued(held, Term(99), digest, 1))
    assert store.mark(lambda digest: continued(held, Term(99), digest, 1)).version.term == 99
    source.store.close()
    store.close()


async def test_a_user_with_another_uid_on_a_peer_gives_a_warning_until_it_is_corrected(
    tmp_path: Path,
) -> None:
    try:
        name, uid = pwd.getpwuid(os.getuid()).pw_name, os.getuid()
    except KeyError:
        needs.excuse("a user who has a name")
    async with pool(tmp_path) as (one, other), ScriptedHad(other.daemon) as had:
        setup, peer = one.daemon.setup, other.daemon.driver.rules.me
        real = Account(name, uid, is_group=False)
        await async_wait_until(lambda: real in other.daemon.setup.accounts)
        await had.report_leading(7)  # As the leader, `other` sends an advert with its accounts.
        await async_wait_until(lambda: real in setup._peer_accounts.get(peer, ()))
        setup.heard_accounts(peer, (replace(real, number=61001), replace(real, name="not here")))
        await async_wait_until(lambda: warnings(one))
        assert warnings(one).startswith(f"user {name} has uid {uid} on this member and 61001 on")
        assert peer in warnings(one)
        assert "not here" not in warnings(one)
        setup.heard_accounts(peer, (real,))
        await async_wait_until(lambda: not warnings(one))


@pytest.mark.parametrize(
    ("ours", "theirs", "misplaced"),
    [
        ("/a /b", "/a /b", None),
        ("/a /b", "/b /a", "/a"),
        ("/a /b", "/b /c", "/b"),
        ("/a /b /c", "/a /c /b", "/b"),
        ("/x/a /x/b", "/y/b /y/a", "/x/a"),
        ("/x/a /x/b", "/y/a /y/b", None),
        ("/x/a /x/b", "/y/b /y/c", None),
        ("/x/a /y/a", "/y/a /x/a", "/x/a"),
        ("/a /b", "", None),  # Release 0.4.0 sends nothing.
    ],
)
def test_paths_may_differ_but_not_their_order(
    ours: str, theirs: str, misplaced: str | None
) -> None:
    roots, others = ([Path(word) for word in words.split()] for words in (ours, theirs))
    paths, names = root_order.path_digests(others), root_order.name_digests(others)
    greeting = Greeting("", (), len(roots), b"", root_paths=paths, root_names=names)
    assert root_order.misplaced(roots, greeting) == (misplaced and Path(misplaced))


async def test_daemons_with_another_order_refuse_each_other(tmp_path: Path) -> None:
    def with_roots(found: Config, *names: str) -> Config:
        roots = tuple(found.replication.roots[0] / name for name in names)
        return replace(found, replication=replace(found.replication, roots=roots))

    first, second = pair(tmp_path)
    async with (
        running(with_roots(first, "state", "usage")) as one,
        running(with_roots(second, "usage", "state")) as other,
    ):
        for ours, theirs in ((one, second), (other, first)):
            peers, name = ours.daemon.peers, Name(theirs.me.name)
            await async_wait_until(
                lambda peers=peers, name=name: "another order" in peers.trouble(name)
            )


async def test_a_link_out_of_the_state_is_a_warning_that_hinders_no_move(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(setup_watch, "LINK_SECONDS", 0.01)
    monkeypatch.setattr(setup_watch, "LINK_PAUSE_FACTOR", 0)
    alone = config(free_addresses(1), 0, free_addresses(1), tmp_path)
    async with running(alone, policy) as one, ScriptedHad(one.daemon) as had:
        (one.root / "jobs").symlink_to(tmp_path)
        await had.report_leading(64)
        told = await had.wait_for_message(lambda word: "jobs -> " in str(word.replica.warnings))
        assert told.replica.warning_names == ["state_link"]
        assert not told.replica.hindrance
        (one.root / "jobs").unlink()
        await async_wait_until(lambda: not one.daemon.driver.replica.warnings)
