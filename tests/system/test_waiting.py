import asyncio

import pytest

from hadelect.system.waiting import await_until, wait_until


def in_a_loop(ask, *arguments):
    async def asked():
        return ask()

    return asyncio.run(await_until(asked, *arguments))


pytestmark = pytest.mark.parametrize("wait", [wait_until, in_a_loop])


def test_the_first_good_result_ends_the_wait(wait):
    assert wait(iter([0, 0, 3, 4]).__next__, 60, 0) == 3
    assert wait(iter([0, 3, 4, 5]).__next__, 60, 0, lambda number: number > 3) == 4


def test_without_time_the_only_result_is_returned(wait):
    assert wait(iter([0, 1]).__next__, 0, 60) == 0


def test_an_error_is_not_tried_again(wait):
    divisors = iter([0, 1])
    with pytest.raises(ZeroDivisionError):
        wait(lambda: 1 / next(divisors), 60, 0)
