"""The first copy of a large file, until it is verified and on the standby's disk, beside rsync."""

import mmap
import os
import time

from tests.bench import pools
from tests.bench.pools import Figures, state_of

MIB = 1 << 20


def measure(mebibytes: int) -> Figures:
    with pools.replicating_lab() as lab:
        (state_of(lab.hosts[0]) / "first").write_bytes(os.urandom(MIB))
        leader, standby = pools.start(lab, "first")
        made, copy = leader.home / "large", state_of(standby) / "large"
        with made.open("wb") as file:
            file.writelines(os.urandom(MIB) for _ in range(mebibytes))
        pools.sync(leader)
        _fetch_memory(2 * mebibytes)
        began = time.monotonic()
        made.rename(state_of(leader) / "large")
        pools.poll(copy.exists, standby)
        ours = time.monotonic() - began
        assert copy.stat().st_size == mebibytes * MIB
        pools.wait_until_idle((leader, standby))
        with pools.rsync_daemon(leader) as address:
            _fetch_memory(mebibytes)
            rsync = ("rsync", "-a", f"{address}/state/large", standby.home)
            theirs = pools.seconds_with_sync(standby, *rsync)
    yield f"first copy of {mebibytes} MiB, against rsync", ours / theirs


def _fetch_memory(mebibytes: int) -> None:
    """Touch and free the memory for a copy of this size.

    A virtual machine returns free memory to its host within seconds. Getting that memory back would
    take longer than the copy itself.
    """
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS
    with mmap.mmap(-1, mebibytes * MIB * 5 // 4, flags=flags) as memory:
        memory.madvise(mmap.MADV_HUGEPAGE)
        for at in range(0, len(memory), mmap.PAGESIZE):
            memory[at] = 1
