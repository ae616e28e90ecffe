"""Remembers the execute nodes through a restart of all collectors.

An idle startd reports every five minutes, and a new collector refuses its first report. Until the
second report, the pool looks as if it had no execute nodes. So each head node stores the addresses
that its collector knows in a file. With this file, hadelect can tell a new collector from a pool
without execute nodes, and the administrator can reach all startds with one command.
"""

import contextlib
import math
import os
import re
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.service import Obstacle, Severity

FILE = "startds"  # This file in HAD_STATE_DIR has one address on each line.
FILLING_SECONDS = 660  # After this time, every startd that lives has reported to a new collector.
ENOUGH = 0.8  # A new collector is full when it knows this share of the earlier number.
AGAIN_SECONDS = 30.0  # While all is well, the collector is asked only this often.
ADDRESS = re.compile(r"^<[^\s'\"\\]+>$", re.MULTILINE)  # xargs passes such a line on unchanged.


class Startds:
    """A Startds object compares the execute nodes that the collector knows with those it knew
    before.
    """

    def __init__(self) -> None:
        self._well_at = -math.inf

    def obstacles(
        self, tools: Tools, collector: str, its_address_file: Path, state_dir: Path
    ) -> Iterator[Obstacle]:
        """Yield a fault if a restarted collector still lacks many execute nodes that it knew
        before.

        The fault is only a warning if the collector knows some nodes. Otherwise it degrades the
        pool, and makes a standby not ready. If there is no fault, the collector's nodes are stored
        in `state_dir` for the next comparison. `its_address_file` is the collector's
        COLLECTOR_ADDRESS_FILE, whose time tells when the collector last started or was
        reconfigured.
        """
        if time.monotonic() - self._well_at < AGAIN_SECONDS:
            return
        ran, file = (
            tools.run("condor_status", "-pool", collector, "-af", "MyAddress"),
            state_dir / FILE,
        )
        if ran.code != 0:
            return
        known = "".join(f"{address}\n" for address in sorted(set(ADDRESS.findall(ran.output))))
        with contextlib.suppress(OSError):
            started_at, kept = its_address_file.stat().st_mtime, _text_of(file)
            is_older = bool(kept) and file.stat().st_mtime < started_at
            is_filling = is_older and time.time() - started_at < FILLING_SECONDS
            if is_filling and known.count("\n") < ENOUGH * kept.count("\n"):
                yield _missing(file, knows_some=bool(known))
                return
            if is_older or known != kept:
                _replace(file, known)
        self._well_at = time.monotonic()


def _missing(file: Path, *, knows_some: bool) -> Obstacle:
    """Return the fault that a restarted collector lacks execute nodes.

    Its message advises to reconfigure the nodes whose addresses are in `file`. If the collector
    knows some nodes (`knows_some`), the others may be off, so the fault is only a warning.
    Otherwise it degrades the pool, and makes a standby not ready.
    """
    remedy = f"to fill it now, run `xargs condor_reconfig < {shlex.quote(str(file))}` there twice"
    if knows_some:
        text = "its collector knows fewer execute nodes than before its start"
        return Obstacle(Severity.WARNING, f"{text}; {remedy}")
    text = "its collector has known no slots since its start, so no job starts"
    return Obstacle(Severity.NOT_READY, f"{text}; {remedy}")


def _text_of(file: Path) -> str:
    return file.read_text(errors="replace") if file.exists() else ""


def _replace(file: Path, text: str) -> None:
    """Replace the file with `text`, and sync the content first, because it must survive a power
    cut.
    """
    new = file.with_suffix(".new")
    with new.open("w") as opened:
        opened.write(text)
        opened.flush()
        os.fsync(opened.fileno())
    new.rename(file)
