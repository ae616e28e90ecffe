"""A member may be down for months, so a failed dial must leave no memory behind."""

import ctypes
import sys

import pytest

from tests.support import needs
from tests.support.processes import run_captured

# This program prints the bytes that malloc has kept for each dial, in the best of three rounds.
DIALS = """
import asyncio, contextlib, ctypes, gc, itertools, socket
from hadelect.net import transport

class Heap(ctypes.Structure):
    _fields_ = [(name, ctypes.c_size_t) for name in "a b c d e f g used h i".split()]

heap = ctypes.CDLL(None).mallinfo2
heap.restype = Heap
closed = socket.socket()
closed.bind(("127.0.0.1", 0))
peer, options = transport.Endpoint(*closed.getsockname()), transport.channel_options(500, 3000)

async def used_after(dials):
    for _ in range(dials):
        async with transport.dial(peer, "", options, None) as channel:
            with contextlib.suppress(transport.StreamEnded):
                await transport.connect(channel)
                await transport.write(channel.stream_stream("/any/Method")(), b"hello")
    gc.collect()
    return heap().used

async def main():
    used = [await used_after(1000) for _ in range(4)]
    print(min(after - before for before, after in itertools.pairwise(used)) / 1000)

asyncio.run(main())
"""


@pytest.mark.full
def test_a_refused_dial_leaks_less_than_the_smallest_block():
    if not hasattr(ctypes.CDLL(None), "mallinfo2"):
        needs.excuse("glibc 2.33")
    done = run_captured([sys.executable, "-P", "-c", DIALS], within=240)
    assert float(done.stdout) < 32, done.stderr
