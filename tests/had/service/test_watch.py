"""How a real member watches its scheduler's service, with a stand-in for the scheduler's module."""

import errno
import threading
import time
from functools import partial

import pytest

from hadelect.config.model import ActionSpec
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Outcome
from hadelect.had import member
from hadelect.had.service.findings import CheckTiming
from hadelect.had.service.watch import WatchDeps
from hadelect.pb.control_pb2 import DrainRequest, DrillRequest, HandoverRequest, RestartRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.schedulers.service import Conversion, Obstacle, QueryResult, Severity
from hadelect.startup import start_needs
from tests.had.members import pool_of, unix_channel, wait_for_stable_leader, with_slow_timing
from tests.had.service.stand_in_service import StandInService, service_report
from tests.support.waiting import async_wait_until

FAST = CheckTiming(ask=0.05, local_check=0.02, clean_up=0.02, tend=0.02)


@pytest.fixture
def module(monkeypatch):
    module = StandInService()
    monkeypatch.setattr(member, "service_of", lambda _: module)
    monkeypatch.setattr(member, "WatchDeps", partial(WatchDeps, timing=FAST))
    return module


@pytest.fixture
async def leader(module, tmp_path):
    async with pool_of(tmp_path, 1) as (running,):
        await wait_for_stable_leader([running])
        await async_wait_until(lambda: service_report(running).ids.next_id == 100)
        yield running


def record_loss(running, seconds_ago):
    ledger = running.member._service.ledger
    ledger.add(replace(ledger.newest, lost_at=int(time.time()) - seconds_ago))
    return ledger.newest.lost_at


@pytest.mark.ci
async def test_a_clean_up_follows_only_a_loss(module, leader):
    module.answers += [QueryResult(Outcome.FAILED, "timed out"), *[QueryResult(Outcome.DONE)] * 5]
    await async_wait_until(lambda: not module.answers)
    assert not module.clean_ups
    lost_at = record_loss(leader, 0)
    await async_wait_until(lambda: module.clean_ups[:2] == [lost_at, lost_at])


@pytest.mark.ci
async def test_what_a_clean_up_leaves_is_a_warning_until_it_is_done(module, leader):
    module.left_over = "undrain n1"
    record_loss(leader, 3600)
    await async_wait_until(lambda: "undrain n1" in str(service_report(leader).warnings))
    module.left_over = ""
    await async_wait_until(lambda: not service_report(leader).warnings)


@pytest.mark.ci
async def test_each_of_two_losses_is_surveyed_until_no_command_is_left(module, leader, tmp_path):
    module.commands = ("scancel 7",)
    first = record_loss(leader, 3600)
    await async_wait_until(lambda: "lost` has the steps" in str(service_report(leader).warnings))
    second = record_loss(leader, 1800)
    await async_wait_until(lambda: module.surveys[-4:] == [second, first] * 2)
    module.commands = ()
    await async_wait_until(lambda: not service_report(leader).warnings)
    (history,) = tmp_path.rglob("history")
    await async_wait_until(lambda: history.read_text().count('"count":0') == 2)
    assert history.read_text().count('"job_harmed"') == 2
    assert "/secret" not in history.read_text()
    assert "/secret" in history.with_name("history.private").read_text()


async def test_a_move_that_would_harm_on_any_head_node_is_refused(module, tmp_path):
    async def examine(_):
        return "", ""

    async with pool_of(tmp_path, 2, with_slow_timing) as pool:
        first = await wait_for_stable_leader(pool)
        (second,) = (one for one in pool if one is not first)
        await async_wait_until(
            lambda: first.member.driver.state.peer(second.name).peer_state.service
        )
        module.harm_of_move = lambda: "slurmdbd hangs"
        assert await first.member._service.harm_at(second.name, examine) == "slurmdbd hangs"
        module.harm_of_move = lambda: 1 / 0
        assert await first.member._service.harm_at(second.name, examine) == ""


@pytest.mark.ci
@pytest.mark.parametrize("cause", ["a typo", "slurmdbd hangs", "no such program"])
async def test_a_restart_that_would_end_the_service_needs_force(module, leader, monkeypatch, cause):
    def lacks(*, leads, in_doubt):
        severity = Severity.NOT_READY if leads else Severity.UNABLE
        return [Obstacle(severity, cause, FaultName.SCHEDULER_MISCONFIGURED)]

    match cause:
        case "a typo":
            module.obstacles = lacks
        case "slurmdbd hangs":
            module.harm_of_move = lambda: cause
        case _:
            monkeypatch.setattr(start_needs, "why_not_runnable", lambda _: cause)
    pid = leader.member.driver.state.controllee.pid
    async with unix_channel(leader) as channel:
        refused = await ControlStub(channel).Restart(RestartRequest())
        assert (refused.ok, cause in refused.text) == (False, True)
        assert leader.member.driver.state.controllee.pid == pid
        assert (await ControlStub(channel).Restart(RestartRequest(force=True))).ok
        assert leader.member.driver.state.controllee.pid != pid


@pytest.mark.ci
async def test_a_silent_scheduler_is_restarted_despite_a_fault_of_its_machine(module, leader):
    module.ask = lambda **_: QueryResult(Outcome.FAILED, "timed out")
    full = Obstacle(Severity.UNABLE, "full", FaultName.DISK_FILLING)
    module.obstacles = lambda leads, **_: [] if leads else [full]
    watch = leader.member._service
    await async_wait_until(lambda: watch._findings.answer == module.ask(leads=True))
    assert await watch.harm_of_restart() == ""


@pytest.mark.ci
async def test_a_restart_whose_checks_are_late_does_not_claim_to_go_on(module, leader):
    is_over = threading.Event()
    module.harm_of_move = is_over.wait
    async with unix_channel(leader) as channel:
        reply = await ControlStub(channel).Restart(RestartRequest(wait_seconds=0.1))
    is_over.set()
    assert (reply.ok, reply.late) == (False, False)


@pytest.mark.ci
@pytest.mark.parametrize("error", [None, KeyError("a bug")])
async def test_a_restart_is_not_refused_without_evidence(module, leader, error):
    module.error = error
    async with unix_channel(leader) as channel:
        assert (await ControlStub(channel).Restart(RestartRequest())).ok


@pytest.mark.ci
async def test_ids_that_go_back_degrade_the_pool(module, leader):
    module.next_id = 50
    await async_wait_until(lambda: "job ids below 100" in str(service_report(leader).faults))
    assert service_report(leader).ids.next_id == 100


@pytest.mark.ci
@pytest.mark.parametrize("error", [KeyError("the cause"), OSError(errno.ETIMEDOUT, "the cause")])
async def test_an_error_of_the_module_is_told_and_ends_no_scheduler(module, leader, error):
    module.error = error
    await async_wait_until(lambda: "the cause" in str(service_report(leader).faults))
    lacks, _ = await leader.member._service.examine("cm2", ())
    assert "the cause" in lacks
    module.error = None
    await async_wait_until(lambda: not service_report(leader).faults)
    assert leader.member.driver.state.controllee.restarts == 0
    assert leader.supervisor.running


@pytest.mark.ci
async def test_an_error_without_a_message_is_not_taken_for_success(module, leader, monkeypatch):
    def fails(*_):
        raise AssertionError

    monkeypatch.setattr(module, "difference", fails)
    lacks, _ = await leader.member._service.examine("cm2", ())
    assert "AssertionError" in lacks


@pytest.mark.ci
async def test_a_misread_job_counter_is_remembered_until_the_scheduler_confirms_the_counter(
    module, leader
):
    module.agrees = False
    await async_wait_until(lambda: service_report(leader).ids.is_misread and module.is_misread)
    module.agrees = True
    await async_wait_until(lambda: not (service_report(leader).ids.is_misread or module.is_misread))


@pytest.mark.ci
async def test_a_copy_is_saved_once_before_a_start_that_converts_the_state(
    module, leader, tmp_path
):
    (tmp_path / "queue").write_text("jobs")
    in_force, watch = leader.member.in_force, leader.member._service
    in_force.config = replace(in_force.config, state_files=(tmp_path / "queue",))
    assert not await watch._before_conversion()
    watch._begin_run(None)
    module.release = "new"
    assert not await watch._before_conversion()
    assert b"jobs" in (leader.config.state_dir / "upgrade.tar").read_bytes()
    assert not await watch._before_conversion()
    assert not (leader.config.state_dir / "upgrade.tar.old").exists()


def with_steps(config):
    """Without HAD_SCHEDULER, the module's steps before a start run only after this hook."""
    hook = ("HAD_PRE_START", ActionSpec("HAD_PRE_START", ("/bin/true",), 10))
    return replace(with_slow_timing(config), actions=(hook,))


def converts(module, state, *, needs_copy=True):
    module.conversion_at_start = lambda *_: Conversion("it converts", needs_copy, (state,))


@pytest.mark.ci
async def test_a_converting_start_waits_for_its_copy_and_saves_only_one(module, tmp_path):
    """STATE_FILE is not set. The copy fails while the module's state is missing."""
    converts(module, tmp_path / "queue")
    async with pool_of(tmp_path, 1, with_steps) as (leader,), unix_channel(leader) as channel:
        driver, control = leader.member.driver, ControlStub(channel)
        await async_wait_until(lambda: "`df -h " in str(driver.state.leading))
        assert not leader.supervisor.running
        (tmp_path / "queue").write_text("jobs")
        await async_wait_until(lambda: leader.supervisor.running)
        assert b"jobs" in (leader.config.state_dir / "upgrade.tar").read_bytes()
        await async_wait_until(lambda: driver.state.controllee.pid)
        assert (await control.Restart(RestartRequest())).ok
    assert not (leader.config.state_dir / "upgrade.tar.old").exists()


@pytest.mark.ci
async def test_a_failed_copy_refuses_no_start_unless_the_module_needs_it(module, leader, tmp_path):
    converts(module, tmp_path / "missing", needs_copy=False)
    assert not await leader.member._service._before_conversion()


@pytest.mark.ci
async def test_the_old_leader_takes_over_again_if_the_copy_fails(module, tmp_path):
    async with pool_of(tmp_path, 2, with_steps) as pool:
        first = await wait_for_stable_leader(pool)
        await async_wait_until(lambda: first.supervisor.running)
        (second,) = (one for one in pool if one is not first)
        second.member._service._service = newer = StandInService()
        converts(newer, tmp_path / "missing")
        async with unix_channel(first) as channel:
            await ControlStub(channel).Handover(HandoverRequest(even_if_not_ready=True))
        await async_wait_until(lambda: "a copy" in second.member.driver.state.fitness.controllee)
        await async_wait_until(lambda: first.supervisor.running)
        assert not second.supervisor.running


@pytest.mark.ci
@pytest.mark.parametrize("shows_on_standby", [False, True])
async def test_only_a_fault_that_a_standby_would_miss_costs_a_cooldown(
    module, tmp_path, shows_on_standby
):
    async with pool_of(tmp_path, 2, with_slow_timing) as pool:
        first = await wait_for_stable_leader(pool)
        (second,) = (one for one in pool if one is not first)
        fault = Obstacle(Severity.UNABLE, "it is off", FaultName.COLLECTOR_SILENT, shows_on_standby)
        driver = first.member.driver
        first.member._service._service = broken = StandInService()
        broken.obstacles = lambda **_: [fault]
        first.member._service._findings._timing = replace(FAST, obstacle=0)
        await async_wait_until(lambda: driver.state.leader == second.name)
        assert (driver.state.fitness.until is None) == shows_on_standby


@pytest.mark.ci
async def test_only_an_operator_moves_a_scheduler_that_serves_to_a_newer_release(module, tmp_path):
    """As with hadelect 0.4.0, the standby does not report its newer scheduler as an obstacle."""
    async with pool_of(tmp_path, 2, with_slow_timing) as pool:
        first = await wait_for_stable_leader(pool)
        (second,) = (one for one in pool if one is not first)
        second.member._service._service = newer = StandInService()
        newer.release, newer.conversion = "new", lambda *_: ""
        watch, driver = first.member._service, first.member.driver

        def standby():
            return driver.state.peer(second.name).peer_state

        async def examine(_):
            return "", "authentication error"

        await async_wait_until(lambda: ("release", "new") in standby().service.facts)
        await async_wait_until(lambda: not standby().unready.text)
        full = Obstacle(Severity.UNABLE, "the disk is full", "disk_full")
        assert not await watch._make_way(full, second.name)
        assert driver.state.leading is not None
        assert driver.state.leaving is None
        assert await watch.harm_at(second.name, examine) == ""
        async with unix_channel(first) as channel:
            refusal = await ControlStub(channel).Drain(DrainRequest())
            assert (refusal.ok, "cannot be undone" in refusal.text) == (False, True)
            assert (await ControlStub(channel).Drain(DrainRequest(force=True))).ok


@pytest.mark.ci
async def test_a_primary_with_an_older_release_does_not_take_the_scheduler_back(module, tmp_path):
    def with_primary(config):
        return replace(with_slow_timing(config), use_primary=True)

    async with pool_of(tmp_path, 2, with_primary) as (primary, second):
        await async_wait_until(lambda: primary.supervisor.running)
        driver, is_checking, may_end = primary.member.driver, threading.Event(), threading.Event()
        await async_wait_until(lambda: not driver.state.fitness.unready)
        primary.member._service._service = older = StandInService()
        older.obstacles = lambda **_: (is_checking.set(), may_end.wait(30), [])[-1]
        older.difference, older.is_downgrade = lambda *_: "older", lambda *_: True
        await async_wait_until(is_checking.is_set)
        async with unix_channel(primary) as channel:
            await ControlStub(channel).Handover(HandoverRequest(force=True, even_if_not_ready=True))
        await async_wait_until(lambda: "not compared" in driver.state.fitness.unready.text)
        term = driver.state.term
        may_end.set()
        await async_wait_until(lambda: driver.state.fitness.is_unable)
        assert (driver.state.leader, driver.state.term) == (second.name, term)


async def test_a_release_that_cannot_read_the_state_is_told_at_once(module, monkeypatch, tmp_path):
    """Other obstacles are reported only after a delay, which is endless in this test."""
    monkeypatch.setattr(member, "WatchDeps", partial(WatchDeps, timing=replace(FAST, obstacle=1e9)))
    found = [
        Obstacle(Severity.UNABLE, "no munge", FaultName.MUNGE_FAILS),
        Obstacle(Severity.UNABLE, "too old", FaultName.SCHEDULER_OLDER),
    ]
    module.obstacles = lambda *, leads, **_: [] if leads else found
    async with pool_of(tmp_path, 2, with_slow_timing) as pool:
        leader = await wait_for_stable_leader(pool)
        (standby,) = (one.member.driver for one in pool if one is not leader)
        await async_wait_until(
            lambda: standby.state.fitness.unready.name == FaultName.SCHEDULER_OLDER
        )


@pytest.mark.ci
async def test_in_a_drill_silence_is_blamed_on_the_head_node_on_trial(module, leader):
    async def step(kind, seconds=60):
        request = DrillRequest(id="1", home=leader.name, step=kind, seconds=seconds)
        return await leader.member._drill.step(request)

    await async_wait_until(lambda: service_report(leader).is_served)
    await step(DrillRequest.JOIN)
    assert (await step(DrillRequest.QUERY)).ok
    module.ask = lambda **_: QueryResult(Outcome.FAILED, "timed out")
    assert (await step(DrillRequest.QUERY, 0.05)).successor_is_unable
    assert await leader.member._service.examine("cm2", ()) == ("", "")
    await step(DrillRequest.LEAVE)
    assert await leader.member._service.examine("cm2", ()) == ("", "timed out")
