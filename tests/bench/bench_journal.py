"""What a line costs in a long append-only journal, against a line in a short one.

This process writes the journal as condor_schedd does: it keeps the file open, and syncs each line.
The previous journal lies beside it.
"""

import os
import shutil
import time
from typing import BinaryIO

from hadelect.replication.files.manifest import BLOCK
from tests.bench import pools
from tests.bench.pools import Figures, cpu_ms, state_of
from tests.e2e.host import Host
from tests.e2e.journals import JOURNAL, WITH_MODULE

MB = 1_000_000
SHORT_MB, LONG_MB = 2, 200
LINES = 100
# A line costs more near the end of a block. So the lines of a measurement fill a whole block.
LINE = b"103 1234.0 Environment ".ljust(BLOCK // LINES - 1, b"x") + b"\n"
LINES_A_SECOND = 10
WARM_UP_LINES = 12 * LINES_A_SECOND  # A store keeps all versions of the last 10 s.


def measure() -> Figures:
    name = f"journal of {LONG_MB} MB: the leader's CPU for a line, against {SHORT_MB} MB"
    yield name, _cpu_of_lines(LONG_MB) / _cpu_of_lines(SHORT_MB)


def _cpu_of_lines(megabytes: int) -> float:
    with pools.replicating_lab(REPLICATION_INTERVAL=3600) as lab:
        journal = state_of(lab.hosts[0]) / JOURNAL
        journal.write_bytes(os.urandom(megabytes * MB))
        shutil.copyfile(journal, f"{journal}.1")
        leader, standby = pools.start(lab, JOURNAL, *WITH_MODULE)
        with journal.open("ab", buffering=0) as file:
            _append(file, standby, WARM_UP_LINES)
            before = cpu_ms(leader)
            _append(file, standby, LINES)
            return cpu_ms(leader) - before


def _append(file: BinaryIO, standby: Host, lines: int) -> None:
    """Each line waits until the previous line is copied, and so makes a version of its own."""
    for _ in range(lines):
        next_at = time.monotonic() + 1 / LINES_A_SECOND
        file.write(LINE)
        os.fsync(file)
        pools.poll(lambda: (state_of(standby) / JOURNAL).stat().st_size == file.tell(), standby)
        time.sleep(max(0.0, next_at - time.monotonic()))
