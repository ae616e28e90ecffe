"""A restore ends the alarms that it resolves, and `state forget --pool` deletes equal copies."""

import asyncio
import os
import shutil
import threading
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

from hadelect.core.replication import policy
from hadelect.core.replication.versions import BreakCause, as_break, continued
from hadelect.core.vocabulary import Term
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.store import saved_copies
from hadelect.replication.store.restorations import position_of
from tests.replication.daemons import (
    RunningDaemon,
    config,
    free_addresses,
    name_of,
    one_member_config,
    pool,
    running,
    saved_copy_root,
)
from tests.replication.state_commands import assert_command_succeeds, run_state_command
from tests.support.waiting import async_wait_until


def put_copy_with_alarm(one: RunningDaemon, copy: str, content: bytes) -> None:
    """Make a saved copy that has an alarm because it lacks why.json."""
    saved_copy_root(one, copy).mkdir(parents=True)
    (saved_copy_root(one, copy) / "job").write_bytes(content)
    os.utime(saved_copy_root(one, copy) / "job", (1, 1))


def alarms(one: RunningDaemon) -> dict[str, bool]:
    return {copy.name: copy.alarms for copy in one.store.saved_copies()}


@pytest.fixture
def key(tmp_path: Path) -> Path:
    (tmp_path / "key").write_text("a secret")
    return tmp_path / "key"


def test_only_an_ancestor_without_a_loss_is_part_of_a_version() -> None:
    first = continued(None, Term(7), "a", 1)
    second = continued(first, Term(7), "b", 1)
    broken = as_break(continued(second, Term(7), "c", 1), BreakCause.VANISHED)
    early = position_of(first, 5)
    assert early.is_part_of(position_of(second, 5))
    assert not position_of(second, 5).is_part_of(early)
    assert not early.is_part_of(position_of(second, 4))
    assert not early.is_part_of(position_of(continued(broken, Term(7), "d", 1), 9))
    assert not early.is_part_of(position_of(continued(None, Term(7), "a", 2), 9))


@pytest.mark.full
async def test_a_head_node_that_was_off_ends_only_the_answered_alarm(tmp_path: Path) -> None:
    members, daemons = free_addresses(2), free_addresses(2)
    first, second = (config(members, place, daemons, tmp_path) for place in range(2))
    async with running(first, policy) as one:
        for name in ("equal", "differs"):
            put_copy_with_alarm(one, name, name.encode())
            await assert_command_succeeds(one, "restore", name)
            assert not alarms(one)[name]
        aside = second.state_dir / "replication/aside"
        for name, like in (("equal", "equal"), ("differs", "equal"), ("later", "equal")):
            shutil.copytree(saved_copy_root(one, like), aside / name / "0.live1")
        async with running(second, policy) as other:
            await async_wait_until(lambda: not alarms(other)["equal"])
            await async_wait_until(lambda: len(other.daemon.driver.replica.warnings) == 2)
            assert alarms(other) == {"equal": False, "differs": True, "later": True}
            assert (saved_copy_root(other, "equal") / "job").read_bytes() == b"equal"


async def test_only_equal_copies_are_deleted_in_the_pool(tmp_path: Path, key: Path) -> None:
    async with pool(tmp_path, 3, key_file=key) as (ours, equal, other):
        for one, content in ((ours, b"same"), (equal, b"same"), (other, b"precious")):
            put_copy_with_alarm(one, "x", content)
        answer = await run_state_command(ours, "forget", "x", "--pool")
        assert answer.exit_code == 1
        assert f"it is deleted on {name_of(equal)}; it stays on {name_of(other)}" in answer.output
        assert (
            "nothing is deleted" in (await run_state_command(ours, "forget", "x", "--pool")).output
        )
        assert [bool(alarms(one)) for one in (ours, equal, other)] == [False, False, True]
        assert f"{name_of(ours)} has no such copy" in await assert_command_succeeds(
            other, "forget", "x", "--pool"
        )


async def test_a_head_node_that_is_off_may_still_have_the_copy(tmp_path: Path) -> None:
    members = free_addresses(2)
    async with running(config(members, 0, free_addresses(2), tmp_path)) as ours:
        put_copy_with_alarm(ours, "y", b"")
        answer = await run_state_command(ours, "forget", "y", "--pool")
        assert answer.exit_code == 1
        assert f"{members[1].name} may still have it (its replication daemon is" in answer.output


async def test_a_pool_without_a_secret_deletes_nothing_for_a_peer(tmp_path: Path) -> None:
    async with pool(tmp_path) as (ours, theirs):
        for one in (ours, theirs):
            put_copy_with_alarm(one, "x", b"same")
        assert "without TLS or" in (await run_state_command(ours, "forget", "x", "--pool")).output
        assert alarms(theirs)


async def test_a_deletion_needs_its_own_seal(tmp_path: Path, key: Path) -> None:
    """The credentials of any other request are not enough."""
    async with pool(tmp_path, key_file=key) as (ours, theirs):
        put_copy_with_alarm(theirs, "x", b"precious")
        exchange = ours.daemon.state_service.finder.exchange
        copy = await exchange.describe(name_of(theirs), "x")
        asker = exchange._local.asker(ours.daemon.peers.life(name_of(theirs)))
        request = pb.ForgetCopyRequest(asker=asker, name="x", digest=copy.content.digest)
        async with grpc.aio.insecure_channel(theirs.daemon.spec.me.name) as channel:
            ask: Any = channel.unary_unary("/hadelect.v1.Replication/ForgetCopy")
            assert (
                await ask(request.SerializeToString()).code() is grpc.StatusCode.PERMISSION_DENIED
            )
        assert alarms(theirs)


@pytest.mark.parametrize("options", [(), ("--pool",)])
async def test_the_store_goes_on_working_while_a_copy_is_deleted(tmp_path, monkeypatch, options):
    began, may_go_on, remove = threading.Event(), threading.Event(), saved_copies._remove

    def remove_slowly(path):
        began.set()
        may_go_on.wait()
        remove(path)

    monkeypatch.setattr(saved_copies, "_remove", remove_slowly)
    async with running(one_member_config(tmp_path), policy) as one:
        put_copy_with_alarm(one, "large", b"jobs")
        forgetting = asyncio.create_task(assert_command_succeeds(one, "forget", "large", *options))
        try:
            await async_wait_until(began.is_set)
            assert await one.daemon.store_worker.do(one.store.saved_copies) == []
            assert not forgetting.done()
        finally:
            may_go_on.set()
        await forgetting
        assert not list(one.store.copies.path.iterdir())
