"""A real process that can be told to deadlock, to wait for the network, or to compute."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from hadelect.had.service.stuck import take_sample
from tests.support.waiting import wait_until

# A listener thread waits for a request, and two workers carry out the first request. As in Slurm, a
# new listener starts after each request. The threads must wait as those of a C program do:
#
# - The lock is a mutex of the C library. A thread waits for every lock of Python at an address on
#   its own stack, so a sample could not tell such a lock from the queue.
# - All listeners wait at the same stack depth. Python optimises a call that has run before, which
#   changes that depth. So each listener runs only code that it has compiled itself.
SCHEDULER = """
import _thread, ctypes, functools, os, queue, socket, threading
work, pair = queue.SimpleQueue(), socket.socketpair()
lock = functools.partial(ctypes.CDLL(None).pthread_mutex_lock, (ctypes.c_long * 8)())
lock()
def worker(is_first):
    order = work.get()
    if is_first: print(order, flush=True)
    if order == "deadlock" or (order == "quiesce" and is_first): lock()
    if order == "timed": threading.Event().wait(3600)
    if order == "network": pair[0].recv(1) if is_first else lock()
    while order == "load": open("/dev/zero", "rb").read(2**21)
    threading.Event().wait(3600)
for is_first in (True, False): threading.Thread(target=worker, args=[is_first]).start()
LISTENER = "order = os.read(0, 99).decode(); work.put(order); work.put(order); listen()"
def listen(): _thread.start_new_thread(exec, (LISTENER, globals()))
listen()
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
