"""After a loss, the leader repeats its check until the operator has no command left to type."""

import asyncio
import itertools
import time
from types import SimpleNamespace

import pytest

from hadelect.core.messages import JobIds
from hadelect.had.service import after_loss
from tests.support.waiting import async_wait_until


@pytest.mark.parametrize(("took", "pause"), [(0, 30), (5, 50), (29, after_loss.LONGEST_REST)])
async def test_a_slow_survey_is_repeated_later_but_not_much_later(monkeypatch, took, pause):
    pauses, clock = [], itertools.count(0, took)

    async def sleep(seconds):
        pauses.append(seconds)
        raise asyncio.CancelledError

    monkeypatch.setattr(after_loss, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(after_loss, "time", SimpleNamespace(monotonic=clock.__next__, time=float))
    with pytest.raises(asyncio.CancelledError):
        await after_loss.AfterLoss(None, print, SimpleNamespace(clean_up=30)).keep(lambda: True)
    assert pauses == [pause]


async def test_the_newest_loss_is_surveyed_and_cleaned_up_first():
    now, calls = int(time.time()), []
    service = SimpleNamespace(
        survey=lambda loss: calls.append(now - loss.at),
        clean_up=lambda at: calls.append(f"clean up {now - at}") or "",
    )
    after = after_loss.AfterLoss(service, print, SimpleNamespace(clean_up=3600))
    for ago in (30, 20, 10):
        after.hear(JobIds(lost_at=now - ago))
    keeping = asyncio.create_task(after.keep(lambda: True))
    await async_wait_until(lambda: len(calls) == 4)
    keeping.cancel()
    assert calls == [10, "clean up 10", 20, 30]
