"""A real process is told to deadlock, to wait for the network, or to compute."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from hadelect.runtime.service.stuck import SAMPLES, ThreadWatch, take_sample
from tests.supervisor.harness import until

# One thread waits for requests. The other one does what the first request says. As in Slurm, each
# request is awaited by another thread.
SCHEDULER = """
import os, queue, socket, sys, threading
work, lock, pair = queue.SimpleQueue(), threading.Lock(), socket.socketpair()
def worker():
    order = work.get()
    print(order, flush=True)
    with lock:
        if order == "deadlock": lock.acquire()
        if order == "timed": lock.acquire(timeout=3600)
        if order == "network": pair[0].recv(1)
        while order == "compute": pass
threading.Thread(target=worker).start()
print("up", flush=True)
def listener():
    work.put(os.read(0, 99).decode())
    threading.Thread(target=listener).start()
threading.Thread(target=listener).start()
threading.Event().wait(3600)
"""


@pytest.fixture
def scheduler():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", SCHEDULER], bufsize=0, **pipes
    ) as process:
        try:
            assert process.stdout.read(1)
            Path(f"/proc/{process.pid}/syscall").read_text()
        except PermissionError:
            process.kill()
            pytest.skip("this user may not look at the system calls of its children")
        yield process
        process.kill()


def at_rest(process):
    """Wait until all threads sleep, and two looks are the same."""

    def rests():
        one, other = take_sample(process.pid), take_sample(process.pid)
        return one == other and all(t.state == "S" for t in one.threads) and len(one.threads) == 3

    until(rests)


def watched(process, order):
    watch = ThreadWatch(process.pid)
    process.stdout.readline()
    at_rest(process)
    watch.note_answer()
    if order:
        process.stdin.write(order.encode())
        process.stdout.readline()
    return watch


def verdict(watch):
    return [watch.why_stuck() for _ in range(SAMPLES)][-1]


def test_a_deadlock_is_found(scheduler):
    watch = watched(scheduler, "deadlock")
    assert until(lambda: verdict(watch)) == "all its threads wait for each other"


def test_a_stop_signal_is_found(scheduler):
    watch = watched(scheduler, "")
    scheduler.send_signal(signal.SIGSTOP)
    assert until(lambda: verdict(watch)) == "it is stopped by a signal"


@pytest.mark.parametrize("order", ["", "network", "timed", "compute"])
def test_a_scheduler_that_may_go_on_is_not_stuck(scheduler, order):
    watch = watched(scheduler, order)
    if order != "compute":
        at_rest(scheduler)
    assert verdict(watch) == ""


def test_nothing_is_presumed_of_a_scheduler_that_has_never_answered(scheduler):
    watched(scheduler, "deadlock")
    at_rest(scheduler)
    assert verdict(ThreadWatch(scheduler.pid)) == ""
