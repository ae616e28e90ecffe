"""A real process that can be told to deadlock, to wait for the network, or to compute."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from hadelect.had.service.stuck import take_sample
from tests.support.waiting import wait_until

# A listener thread waits for a request, and two workers carry out the first request. As in Slurm, a
# new listener starts after each request. All listeners must wait at the same stack depth. So they
# call `read` through a partial, because Python would optimise a repeated direct call.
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


@contextlib.contextmanager
def running_scheduler(script=SCHEDULER):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", script], bufsize=0, **pipes
    ) as process:
        try:
            assert process.stdout.readline()
            Path(f"/proc/{process.pid}/syscall").read_text()
            wait_for_idle_threads(process)
            yield process
        except PermissionError:
            pytest.skip("this user may not look at the system calls of its children")
        finally:
            process.kill()


def wait_for_idle_threads(process):
    """Wait until all threads sleep, and two samples are equal."""

    def rests():
        one, other = take_sample(process.pid), take_sample(process.pid)
        return one == other and all(t.state == "S" for t in one.threads)

    wait_until(rests)


def tell(process, order):
    process.stdin.write(order.encode())
    process.stdout.readline()
