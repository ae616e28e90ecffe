"""The progress of a first copy, or of the work before a start, covers all of that work."""

import os
import threading

import pytest

from hadelect.core.replication import policy
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files import meter
from hadelect.replication.store.store_parts import CatchUp
from hadelect.replication.store.version_store import Store
from tests.replication.daemons import (
    ScriptedHad,
    config,
    free_addresses,
    name_of,
    one_member_config,
    running,
)
from tests.replication.slurm_writer import SlurmWriter
from tests.replication.state_commands import assert_command_succeeds
from tests.replication.stores import finish_catch_up, send
from tests.support.waiting import async_wait_until


def many_jobs(state):
    slurm = SlurmWriter(state)
    for _ in range(50):
        slurm.submit()
    slurm.save()


def one_large_file(state):
    (state / "journal").write_bytes(os.urandom(4 << 20))


@pytest.mark.parametrize("write", [many_jobs, one_large_file])
def test_the_estimates_of_the_work_are_true(pair, write):
    leader, standby = pair
    write(leader.spool)
    leader.wait_until_no_file_is_recent()
    totals = leader.store.read_only.totals(leader.store.adopt(leader.lineage_of(1)).version)
    assert meter.percent(leader.store.meter.done, meter.work_of_adoption(*totals)) >= 45
    assert leader.store.meter.done <= meter.work_of_adoption(*totals)
    whole = meter.work_of_first_copy(*totals)
    send(leader, standby)
    assert 45 <= meter.percent(standby.store.meter.done, whole) <= 70
    standby.store.install(standby.store.received)
    finish_catch_up(standby)
    assert standby.store.meter.done == pytest.approx(whole, rel=0.05)


@pytest.mark.full
@pytest.mark.parametrize("is_elected", [False, True])
async def test_a_standby_has_no_copy_until_it_can_receive_the_next_version(
    tmp_path, monkeypatch, is_elected
):
    members, ports = free_addresses(2), free_addresses(2)
    first, second = (config(members, place, ports, tmp_path) for place in range(2))
    many_jobs(first.replication.roots[0])
    may_end, advance = threading.Event(), CatchUp.advance
    monkeypatch.setattr(
        CatchUp, "advance", lambda *given: not may_end.wait(0.01) or advance(*given)
    )
    async with running(first, policy) as leader, running(second, policy) as standby:
        await assert_command_succeeds(leader, "adopt")
        report = standby.daemon.driver
        await async_wait_until(lambda: standby.store.held and report.replica.fetched_percent)
        assert report.replica.version is None
        assert 45 <= report.replica.fetched_percent <= 70
        async with ScriptedHad(standby.daemon) as had:
            if is_elected:
                await had.say(told=pb.Told(leader=name_of(standby), term=65, leads=True))
            else:
                may_end.set()
            await async_wait_until(lambda: report.replica.version)
        assert report.replica.fetched_percent is None
        may_end.set()


@pytest.mark.full
async def test_a_start_that_waits_for_a_comparison_reports_the_files_so_far(tmp_path, monkeypatch):
    alone, may_end, look = one_member_config(tmp_path), threading.Event(), Store.look
    many_jobs(alone.replication.roots[0])
    async with running(alone, policy) as member:
        await assert_command_succeeds(member, "adopt")

    def slow_look(store, **how):
        found = look(store, **how)
        may_end.wait(30)
        return found

    monkeypatch.setattr(Store, "look", slow_look)
    async with running(alone, policy) as member, ScriptedHad(member.daemon) as had:
        report = member.daemon.driver
        await had.say(told=pb.Told(leader=name_of(member), term=128, leads=True))
        await had.say(prepare=pb.Prepare(id=1, term=128))
        await async_wait_until(lambda: report.replica.prepared_files >= 50)
        may_end.set()
        await async_wait_until(lambda: not report.replica.prepared_files)
