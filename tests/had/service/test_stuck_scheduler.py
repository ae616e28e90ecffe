"""A real process is told to deadlock, to wait for the network, or to compute."""

import contextlib
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from hadelect.had.service.stuck import BUSY_BYTES, SAMPLES, Sign, ThreadWatch, take_sample
from tests.waiting import wait_until

# One thread waits for requests. Two others do what the first request says. As in Slurm, each
# request is awaited by another thread. Each must wait at the same depth of its stack. So it
# calls `read` through a partial, because Python optimises a direct call when it is repeated.
SCHEDULER = """
import functools, os, queue, socket, sys, threading
work, lock, pair = queue.SimpleQueue(), threading.Lock(), socket.socketpair()
lock.acquire()
def worker(is_first):
    order = work.get()
    if is_first: print(order, flush=True)
    if order == "deadlock" or (order == "quiesce" and is_first): lock.acquire()
    if order == "timed": lock.acquire(timeout=3600)
    if order == "network": pair[0].recv(1) if is_first else lock.acquire()
    while order == "load": open("/dev/zero", "rb").read(2**21)
    threading.Event().wait(3600)
for is_first in (True, False): threading.Thread(target=worker, args=[is_first]).start()
read = functools.partial(os.read, 0, 99)
def listener():
    order = read().decode()
    work.put(order); work.put(order)
    threading.Thread(target=listener).start()
threading.Thread(target=listener).start()
print("up", flush=True)
threading.Event().wait(3600)
"""
ONE_THREAD = """
import os
print("up", flush=True)
while True:
    print(order := os.read(0, 99), flush=True)
    while order == b"loop": pass
"""


@contextlib.contextmanager
def running(script=SCHEDULER):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", script], bufsize=0, **pipes
    ) as process:
        try:
            assert process.stdout.readline()
            Path(f"/proc/{process.pid}/syscall").read_text()
            at_rest(process)
            yield process
        except PermissionError:
            pytest.skip("this user may not look at the system calls of its children")
        finally:
            process.kill()


def at_rest(process):
    """Wait until all threads sleep, and two looks are the same."""

    def rests():
        one, other = take_sample(process.pid), take_sample(process.pid)
        return one == other and all(t.state == "S" for t in one.threads)

    wait_until(rests)


def tell(process, order):
    process.stdin.write(order.encode())
    process.stdout.readline()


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
