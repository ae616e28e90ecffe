"""Samples of a scheduler's threads show whether it hangs or is only waiting or busy."""

import signal
from pathlib import Path

import pytest

from hadelect.had.service.stuck import BUSY_BYTES, SAMPLES, Sign, ThreadWatch, take_sample
from tests.had.service.hanging_scheduler import running_scheduler, tell, wait_for_idle_threads
from tests.support.waiting import wait_until

ONE_THREAD = """
import os
print("up", flush=True)
while True:
    print(order := os.read(0, 99), flush=True)
    while order == b"loop": pass
"""


@pytest.fixture(
    autouse=True, params=["this kernel", pytest.param("no wchan", marks=pytest.mark.ci)]
)
def kernel(request, monkeypatch):
    """On RHEL 8, the file wchan of a thread may always say 0."""
    if request.param == "no wchan":
        read = Path.read_text
        monkeypatch.setattr(
            Path,
            "read_text",
            lambda path, *a, **k: "0" if path.name == "wchan" else read(path, *a, **k),
        )


def watched(process, order):
    watch = ThreadWatch(process.pid)
    watch.note_answer()
    if order:
        tell(process, order)
    return watch


def verdict(watch):
    return [watch.look() for _ in range(SAMPLES)][-1]


def test_a_deadlock_is_found():
    with running_scheduler() as scheduler:
        watch = watched(scheduler, "deadlock")
        assert wait_until(lambda: verdict(watch)) is Sign.DEADLOCKED


def test_a_stop_signal_is_found():
    with running_scheduler() as scheduler:
        watch = watched(scheduler, "")
        scheduler.send_signal(signal.SIGSTOP)
        assert wait_until(lambda: verdict(watch)) is Sign.STOPPED


@pytest.mark.parametrize("order", ["", "network", "timed", "quiesce", "load"])
def test_a_scheduler_that_waits_or_works_shows_no_sign_of_a_hang(order):
    with running_scheduler() as scheduler:
        watch = watched(scheduler, order)
        if order != "load":
            wait_for_idle_threads(scheduler)
        assert verdict(watch) is None


def test_a_scheduler_that_has_never_answered_is_not_called_deadlocked():
    with running_scheduler() as scheduler:
        tell(scheduler, "deadlock")
        wait_for_idle_threads(scheduler)
        assert verdict(ThreadWatch(scheduler.pid)) is Sign.NOT_LOADING


def test_a_scheduler_that_reads_is_loading():
    with running_scheduler() as scheduler:
        watch = ThreadWatch(scheduler.pid)
        watch.look()
        before = take_sample(scheduler.pid).bytes_read
        tell(scheduler, "load")
        wait_until(lambda: take_sample(scheduler.pid).bytes_read > before + BUSY_BYTES)
        assert [watch.look() for _ in range(SAMPLES - 1)][-1] is None


@pytest.mark.parametrize("was_back", [False, True])
def test_an_endless_loop_is_found_unless_one_sample_shows_the_thread_idle(was_back):
    with running_scheduler(ONE_THREAD) as scheduler:
        watch = watched(scheduler, "")
        if was_back:
            watch.look()
        tell(scheduler, "loop")
        assert verdict(watch) is (None if was_back else Sign.NEVER_BACK)
