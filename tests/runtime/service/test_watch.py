"""A real member with a module whose answers the test chooses."""

import errno
from functools import partial

import pytest

from hadelect.core.events import ControlleeChanged
from hadelect.core.vocabulary import ControlleeState, Outcome
from hadelect.runtime import member
from hadelect.runtime.service.findings import Timing
from hadelect.runtime.service.watch import WatchDeps
from hadelect.schedulers.service import Answer, Counter, Service, StartPlan
from tests.runtime.members import led, pool_of, until

FAST = Timing(ask=0.5, local_check=0.02, clean_up=0.02)


class Module(Service):
    def __init__(self):
        super().__init__(lambda: None)
        self.answers, self.failures, self.next_id = [], [], 100
        self.clean_ups = []
        self.error = None

    def ask(self, *, leads):
        return self.answers.pop(0) if self.answers else Answer(Outcome.DONE)

    def obstacles(self, *, leads, in_doubt):
        if self.error:
            raise self.error
        return []

    def facts(self, *, leads):
        return ()

    def difference(self, own, leaders, leader):
        return ""

    def before_stop(self):
        pass

    def after_stop(self):
        pass

    def counter(self):
        return Counter(self.next_id, 0)

    def later_id(self, one, other):
        return max(one, other)

    def plan_start(self, given, *, is_unplanned):
        return StartPlan(given)

    def clean_up(self, lost_at, *, is_first):
        self.clean_ups.append(is_first)
        return self.failures.pop(0) if self.failures else ""


@pytest.fixture
def module(monkeypatch):
    module = Module()
    monkeypatch.setattr(member, "service_of", lambda _: module)
    monkeypatch.setattr(member, "WatchDeps", partial(WatchDeps, timing=FAST))
    return module


@pytest.fixture
async def leader(module, tmp_path):
    async with pool_of(tmp_path, 1) as (running,):
        await led([running])
        await until(lambda: report(running).ids.next_id == 100)
        yield running


def report(running):
    return running.member.driver.state.service


async def test_a_clean_up_follows_a_failed_question_and_is_repeated(module, leader):
    assert not module.clean_ups
    module.failures.append("sinfo has failed")
    module.answers.append(Answer(Outcome.UNKNOWN, "authentication error"))
    await until(lambda: len(module.clean_ups) >= 3)
    assert module.clean_ups[:3] == [True, True, False]


async def test_a_clean_up_follows_trouble_between_two_questions(module, leader):
    module.answers += [Answer(Outcome.DONE), Answer(Outcome.DONE, generation=1)]
    await until(lambda: module.clean_ups)


async def test_the_clean_up_begins_anew_in_a_new_process(module, leader):
    module.answers.append(Answer(Outcome.FAILED, "timed out"))
    await until(lambda: False in module.clean_ups)
    term = leader.supervisor.running
    leader.member.hear(ControlleeChanged(term, ControlleeState.RUNNING, pid=4999))
    await until(lambda: module.clean_ups.count(True) == 2)


async def test_ids_that_go_back_degrade_the_pool(module, leader):
    module.next_id = 50
    await until(lambda: "job ids below 100" in str(report(leader).faults))
    assert report(leader).ids.next_id == 100


@pytest.mark.parametrize("error", [KeyError("the cause"), OSError(errno.ETIMEDOUT, "the cause")])
async def test_an_error_of_the_module_is_told_and_ends_no_scheduler(module, leader, error):
    module.error = error
    await until(lambda: "the cause" in str(report(leader).faults))
    lacks, _ = await leader.member._service.examine("cm2", ())
    assert "the cause" in lacks
    module.error = None
    await until(lambda: not report(leader).faults)
    assert leader.member.driver.state.controllee.restarts == 0
    assert leader.supervisor.running


async def test_an_error_without_a_message_is_not_taken_for_success(module, leader, monkeypatch):
    def fails(*_):
        raise AssertionError

    monkeypatch.setattr(module, "difference", fails)
    lacks, _ = await leader.member._service.examine("cm2", ())
    assert "AssertionError" in lacks
