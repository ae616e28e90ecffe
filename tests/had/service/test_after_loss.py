"""After a loss, the leader repeats its check until the operator has no command left to type."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest

from hadelect.had.service import after_loss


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
