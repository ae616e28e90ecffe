"""Real members whose scheduler is a real process. The test chooses the results of the queries."""

import signal
import time
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from hadelect.config.model import CheckSpec
from hadelect.core.events import ControlleeChanged
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Outcome
from hadelect.had import member
from hadelect.had.service import hangs
from hadelect.had.service.findings import CheckTiming
from hadelect.had.service.hangs import Remedy, remedy_for
from hadelect.had.service.stuck import SAMPLES, Sign
from hadelect.had.service.watch import WatchDeps
from hadelect.schedulers.service import QueryResult
from tests.had.members import StandInSupervisor, pool_of, wait_for_stable_leader
from tests.had.service.hanging_scheduler import running_scheduler, tell
from tests.had.service.stand_in_service import StandInService, service_report
from tests.support.waiting import async_wait_until

FAST = CheckTiming(ask=0.01, local_check=0.01, unserved=0.05, obstacle=0.02, hung=0.1)
# The timing for a standby that gets answers. On a busy machine, they may be too late for FAST.
ANSWERED = replace(FAST, unserved=3600)


class Silent(StandInService):
    def __init__(self, timing=FAST):
        super().__init__()
        self.timing = timing
        self.silent_for = set()  # The values of `leads` for which `ask` gets no answer.
        self.looks = self.wait = 0

    def ask(self, *, leads):
        return QueryResult(
            Outcome.FAILED if leads in self.silent_for else Outcome.DONE, "timed out"
        )

    def patience(self):
        self.looks += 1
        return self.wait


@asynccontextmanager
async def pool_with(process, module, home, monkeypatch, count, **probe):
    starts = []

    def start(supervisor, effect):
        starts.append(supervisor)
        supervisor.running = effect.term
        supervisor._hear(ControlleeChanged(effect.term, ControlleeState.RUNNING, pid=process.pid))

    monkeypatch.setattr(StandInSupervisor, "start", start)
    monkeypatch.setattr(member, "service_of", lambda _: module)
    monkeypatch.setattr(member, "WatchDeps", partial(WatchDeps, timing=module.timing))
    (home / "slurmctld").symlink_to("/bin/true")

    def with_module(config):
        check = CheckSpec(interval=0.01, failures=1, is_built_in=True, **probe)
        spec = replace(config.controllee, argv=(str(home / "slurmctld"),))
        return replace(config, scheduler="slurm", controllee=spec, check=check)

    async with pool_of(home, count, with_module) as pool:
        leader = await wait_for_stable_leader(pool)
        # Wait for several healthy samples of the threads, because the last one may show the hang.
        await async_wait_until(lambda: len(leader.member._service._hangs._threads._healthy) > 2)
        starts.clear()
        yield pool, leader, starts


@pytest.mark.full
async def test_a_slow_look_does_not_hide_that_another_member_is_answered(tmp_path, monkeypatch):
    """Each check of the scheduler's threads takes an hour on the fake clock."""
    module = Silent(ANSWERED)
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + 3600 * module.looks)
    with running_scheduler() as process:
        async with pool_with(process, module, tmp_path, monkeypatch, 2) as (_, _, starts):
            monkeypatch.setattr(hangs, "time", clock)
            module.silent_for, module.looks = {True}, 0
            tell(process, "deadlock")
            await async_wait_until(lambda: starts or module.looks > 3 * SAMPLES)
            assert not starts


@pytest.mark.full
async def test_one_restart_and_one_move_are_tried(tmp_path, monkeypatch):
    module = Silent()
    with running_scheduler() as process:
        async with pool_with(process, module, tmp_path, monkeypatch, 3) as (pool, first, starts):
            module.silent_for = {True, False}
            tell(process, "deadlock")
            await async_wait_until(
                lambda: any("have not helped" in str(service_report(one).faults) for one in pool)
            )
            assert [one is first.supervisor for one in starts] == [True, False]


@pytest.mark.full
@pytest.mark.parametrize(
    ("order", "silent_for", "wait"),
    [("network", {True, False}, 0), ("deadlock", {True}, 0), ("deadlock", {True, False}, 3600)],
    ids=["no second sign", "another member is answered", "its own limit is longer"],
)
async def test_failed_queries_alone_restart_nothing(tmp_path, monkeypatch, order, silent_for, wait):
    module = Silent(FAST if False in silent_for else ANSWERED)
    with running_scheduler() as process:
        async with pool_with(process, module, tmp_path, monkeypatch, 2) as (_, _, starts):
            module.silent_for, module.wait, module.looks = silent_for, wait, 0
            tell(process, order)
            await async_wait_until(lambda: module.looks > 3 * SAMPLES)
            assert not starts


@pytest.mark.full
async def test_nothing_is_restarted_within_a_raised_timeout(tmp_path, monkeypatch):
    module, probe = Silent(), {"timeout": 3600, "is_timeout_chosen": True}
    with running_scheduler() as process:
        async with pool_with(process, module, tmp_path, monkeypatch, 1, **probe) as (_, _, starts):
            module.silent_for, module.looks = {True}, 0
            tell(process, "deadlock")
            await async_wait_until(lambda: starts or module.looks > 3 * SAMPLES)
            assert not starts


@pytest.mark.ci
async def test_a_scheduler_that_got_sigstop_is_restarted_without_the_usual_wait(
    tmp_path, monkeypatch
):
    module = Silent()
    with running_scheduler() as process:
        async with pool_with(process, module, tmp_path, monkeypatch, 1) as (_, _, starts):
            module.silent_for, module.wait = {True}, 3600
            process.send_signal(signal.SIGSTOP)
            await async_wait_until(lambda: starts)


def test_a_scheduler_that_may_be_loading_is_left_alone():
    assert remedy_for(Sign.NOT_LOADING, is_overdue=True, tried=0) is Remedy.REPORT
    assert remedy_for(None, is_overdue=True, tried=1) is Remedy.REPORT
