"""A real process is told to deadlock, to wait for the network, or to compute."""

import signal

import pytest

from hadelect.had.service.stuck import BUSY_BYTES, SAMPLES, Sign, ThreadWatch, take_sample
from tests.had.service.hanging_scheduler import at_rest, running, tell
from tests.waiting import wait_until

ONE_THREAD = """
import os
print("up", flush=True)
while True:
    print(order := os.read(0, 99), flush=True)
    while order == b"loop": pass
"""


def watched(process, order):
    watch = ThreadWatch(process.pid)
    watch.note_answer()
    if order:
        tell(process, order)
    return watch


def verdict(watch):
    return [watch.look() for _ in range(SAMPLES)][-1]


def test_a_deadlock_is_found():
    with running() as scheduler:
        watch = watched(scheduler, "deadlock")
        assert wait_until(lambda: verdict(watch)) is Sign.DEADLOCKED


def test_a_stop_signal_is_found():
    with running() as scheduler:
        watch = watched(scheduler, "")
        scheduler.send_signal(signal.SIGSTOP)
        assert wait_until(lambda: verdict(watch)) is Sign.STOPPED


@pytest.mark.parametrize("order", ["", "network", "timed", "quiesce", "load"])
def test_a_scheduler_that_may_go_on_shows_no_sign(order):
    with running() as scheduler:
        watch = watched(scheduler, order)
        if order != "load":
            at_rest(scheduler)
        assert verdict(watch) is None


def test_a_scheduler_that_has_never_answered_is_not_called_deadlocked():
    with running() as scheduler:
        tell(scheduler, "deadlock")
        at_rest(scheduler)
        assert verdict(ThreadWatch(scheduler.pid)) is Sign.NOT_LOADING


def test_a_scheduler_that_reads_is_loading():
    with running() as scheduler:
        watch = ThreadWatch(scheduler.pid)
        watch.look()
        before = take_sample(scheduler.pid).bytes_read
        tell(scheduler, "load")
        wait_until(lambda: take_sample(scheduler.pid).bytes_read > before + BUSY_BYTES)
        assert [watch.look() for _ in range(SAMPLES - 1)][-1] is None


@pytest.mark.parametrize("was_back", [False, True])
def test_an_endless_loop_of_the_only_thread(was_back):
    with running(ONE_THREAD) as scheduler:
        watch = watched(scheduler, "")
        if was_back:
            watch.look()
        tell(scheduler, "loop")
        assert verdict(watch) is (None if was_back else Sign.NEVER_BACK)
