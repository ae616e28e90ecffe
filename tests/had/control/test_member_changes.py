"""What running members say about the agreed lists and lease, and about changes of them."""

import asyncio
from pathlib import Path

import pytest

from hadelect.config.errors import PublicLine
from hadelect.core.frozen import replace
from hadelect.core.texts.sentences import stranger
from hadelect.had.control import commands
from hadelect.pb.control_pb2 import ChangeMembersRequest, CommandReply
from hadelect.pb.control_pb2_grpc import ControlStub
from tests.had.members import (
    LONG_LEASE,
    RunningMember,
    free_addresses,
    pool_of,
    unix_channel,
    wait_for_leader,
    wait_for_stable_leader,
)
from tests.had.reloading import request_reload, with_texts
from tests.support.waiting import async_wait_until


async def send(running: RunningMember, request: ChangeMembersRequest) -> CommandReply:
    now = running.member.status().agreed
    request.seen_term, request.seen_number = now.term, now.number
    async with unix_channel(running) as channel:
        reply: CommandReply = await ControlStub(channel).ChangeMembers(request)
    return reply


async def wait_for_long_lease(
    pool: list[RunningMember],
) -> tuple[RunningMember, list[RunningMember]]:
    """Return the leader and the standbys when all of them have agreed on LONG_LEASE."""
    leader = await wait_for_stable_leader(pool)

    def is_over(running: RunningMember) -> bool:
        known = running.member.status().agreed
        return known.now.lease_seconds == LONG_LEASE and not known.changing

    await async_wait_until(lambda: all(map(is_over, pool)))
    return leader, [one for one in pool if one is not leader]


def warnings(running: RunningMember) -> list[str]:
    return list(running.member.status().warnings)


@pytest.mark.ci
@pytest.mark.parametrize("how", ["members", "lost"])
async def test_a_change_that_would_change_the_default_mode_needs_a_written_one(
    tmp_path: Path, how: str
) -> None:
    def unwritten(config):
        return replace(config, arbitration="majority", is_mode_written=False)

    async with pool_of(tmp_path, 3, unwritten) as pool:
        leader, standbys = await wait_for_long_lease(pool)
        gone = standbys[0].config.me.name
        left = [one.name for one in leader.config.members if one.name != gone]
        request = ChangeMembersRequest(**{how: left if how == "members" else [gone]}, force=True)
        reply = await send(leader, request)
        assert (reply.ok, "`HAD_ARBITRATION = majority`" in reply.text) == (False, True)
        leader.file = lambda: replace(leader.config, is_mode_written=True)
        await request_reload(leader)
        assert "HAD_ARBITRATION" not in (await send(leader, request)).text


@pytest.mark.full
async def test_status_names_the_files_that_differ(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 3, with_texts) as pool:
        leader, standbys = await wait_for_long_lease(pool)
        config = with_texts(leader.config, HAD_LEASE_DURATION="12")
        leader.file = lambda: replace(config, lease=12, digest="f00d")
        await request_reload(leader)
        said = (
            f"the hadelect.conf of {standbys[0].name}, {standbys[1].name} differs from the lists"
            " and the lease (12 s) that the pool agreed on: HAD_LEASE_DURATION = 60; correct it"
            " and type `hadelect reload` there; if the file is right,"
            " type `hadelect member apply`"
        )
        await async_wait_until(lambda: all(warnings(one) == [said] for one in pool))


@pytest.mark.full
async def test_an_outdated_file_with_two_voters_gets_no_warning_about_two_voters(
    tmp_path: Path,
) -> None:
    """The pool has three voters, so the only warning is that the file lacks a member."""
    async with pool_of(tmp_path, 3, with_texts) as pool:
        leader, _ = await wait_for_long_lease(pool)
        two = leader.config.members[:2]
        warning = PublicLine("with two members", "")
        warning.variable = "HAD_ARBITRATION"
        leader.file = lambda: replace(leader.config, members=two, warnings=(warning,))
        assert not (await request_reload(leader)).warnings
        assert any(f"lacks {pool[2].name}" in text for text in warnings(leader))
        assert "with two members" not in warnings(leader)


@pytest.mark.ci
async def test_a_reload_compares_the_lease_of_the_file_with_that_of_the_pool(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(commands, "AGREE_SECONDS", LONG_LEASE)
    async with pool_of(tmp_path, 2, with_texts) as pool:
        leader, (standby,) = await wait_for_long_lease(pool)
        leader.file = lambda: replace(with_texts(leader.config, HAD_LEASE_DURATION="20"), lease=15)
        (lease,) = (await request_reload(leader)).variables
        assert (lease.old, lease.new, lease.outcome) == ("60", "15", "applied")
        (lease,) = (await request_reload(standby)).variables
        assert (lease.old, lease.new, lease.outcome) == ("15", "60", "kept")
        assert "`hadelect member apply`" in lease.remedy
        standby.file = lambda: replace(
            with_texts(standby.config, HAD_LEASE_DURATION="15"), lease=15
        )
        (lease,) = (await request_reload(standby)).variables
        assert lease.remedy == "the pool has this lease already"


@pytest.mark.ci
async def test_a_list_that_is_already_agreed_is_reported_as_applied_beside_a_new_lease(
    tmp_path: Path,
) -> None:
    async with pool_of(tmp_path, 1, with_texts) as pool:
        leader, _ = await wait_for_long_lease(pool)
        config = with_texts(leader.config, HAD_LIST="as agreed", HAD_LEASE_DURATION="12")
        leader.file = lambda: replace(config, lease=12)
        outcomes = {item.name: item.outcome for item in (await request_reload(leader)).variables}
        assert outcomes["HAD_LIST"] == "applied"


@pytest.mark.full
async def test_a_removed_member_logs_its_removal(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 3) as pool:
        leader, (gone, _) = await wait_for_long_lease(pool)
        rest = [one.name for one in pool if one is not gone]
        assert (await send(leader, ChangeMembersRequest(members=rest))).ok
        log = gone.config.log.path
        assert log is not None
        await async_wait_until(lambda: stranger(gone.name) in log.read_text())


@pytest.mark.full
async def test_the_result_of_a_change_is_unknown_if_the_leader_dies(tmp_path: Path) -> None:
    """The standby that forwarded the change cannot know whether the next leader finishes it."""
    async with pool_of(tmp_path, 3) as pool:
        leader, (standby, _) = await wait_for_long_lease(pool)
        names = [*(one.name for one in pool), free_addresses(1)[0].name]
        change = asyncio.create_task(send(standby, ChangeMembersRequest(members=names)))
        await async_wait_until(lambda: standby.member.status().agreed.changing)
        await leader.vanish()
        reply = await change
        assert (reply.ok, reply.late) == (False, True)
        assert reply.text.startswith("the result is not known: ")


@pytest.mark.full
async def test_the_result_of_a_change_is_unknown_if_the_leader_stops(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 3) as pool:
        leader, (standby, _) = await wait_for_long_lease(pool)
        names = [*(one.name for one in pool), free_addresses(1)[0].name]
        change = asyncio.create_task(send(leader, ChangeMembersRequest(members=names)))
        await async_wait_until(lambda: standby.member.status().agreed.changing)
        leader.member.driver.shut_down("clean stop")
        reply = await change
        assert (reply.ok, reply.late) == (False, True)
        assert reply.text.startswith("the result is not known: ")
        await leader.member.stop()


@pytest.mark.full
async def test_a_dry_run_of_force_changes_nothing(tmp_path: Path) -> None:
    """A dry run, too, is refused until the lost members have been silent for a while."""
    async with pool_of(tmp_path, 3, lambda one: replace(one, arbitration="majority")) as pool:
        await wait_for_leader(pool)
        await async_wait_until(lambda: all(one.member.status().HasField("agreed") for one in pool))
        survivor, *lost = pool
        request = ChangeMembersRequest(lost=[one.name for one in lost], dry_run=True)
        assert not (await send(survivor, request)).ok
        for one in lost:
            await one.vanish()

        async def accepted_reply():
            reply = await send(survivor, request)
            return reply if reply.ok else None

        reply = await async_wait_until(accepted_reply, LONG_LEASE)
        assert reply.text == f"would go on without {lost[0].name} {lost[1].name}"
        assert len(survivor.member.status().agreed.now.members) == 3
