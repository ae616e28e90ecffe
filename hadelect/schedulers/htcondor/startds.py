"""Remembers the execute nodes through a restart of all collectors.

An idle startd reports every five minutes, and a new collector refuses its first report. Until the
second report, the pool looks as if it had no execute nodes. So each head node stores the addresses
that its collector knows in a file. With this file, hadelect can tell a new collector from a pool
without execute nodes, and the administrator can reach all startds with one command.
"""

import contextlib
import math
import re
import shlex
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import unquote

from hadelect.core.fault_names import FaultName
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.machine import read_below
from hadelect.schedulers.service import Obstacle, Severity
from hadelect.system.files import write_whole
from hadelect.system.paths import exists

FILE = "startds"  # This file in HAD_STATE_DIR has one address on each line.
FILLING_SECONDS = 660  # After this time, every startd that lives has reported to a new collector.
ENOUGH = 0.8  # `_missing` reports a collector that knows less than this share of slots or nodes.
AGAIN_SECONDS = 30.0  # Unless slots are missing, the collector is asked only this often.
# Only the first collector learns that a machine sleeps. Such a machine answers no command.
IS_AWAKE = "Offline =!= true"
AWAKE_SLOTS = ("-constraint", IS_AWAKE)
# A collector's ad about itself has no DaemonStartTime, but its statistics begin at its start.
STARTED_AT = "StatsLastUpdateTime - StatsLifetime"
# A line with a slot's address and its TotalSlots. The address must have no blank, quote or
# backslash, because the remedy in `_missing` passes it through xargs.
SLOT = re.compile(r"^(<[^\s'\"\\]+>)(?: (\d*).*)?$", re.MULTILINE)


class Startds:
    """Compares the execute nodes that the collector knows with those that it knew before."""

    def __init__(self) -> None:
        self._asked_at = -math.inf

    def obstacles(
        self, tools: Tools, collector: str, its_address_file: Path, state_dir: Path
    ) -> Iterator[Obstacle]:
        """Yield a fault if a restarted collector still lacks many of the slots that it knew before.

        If there is no fault, the collector's nodes are stored in `state_dir` for the next
        comparison.
        """
        if time.monotonic() - self._asked_at < AGAIN_SECONDS:
            return
        columns = ("-af", "MyAddress", "TotalSlots")
        ran = tools.run("condor_status", "-pool", collector, *AWAKE_SLOTS, *columns)
        # After a timeout, wait AGAIN_SECONDS, so that listing many slots does not keep the
        # collector busy.
        if ran.code is None:
            self._asked_at = time.monotonic()
        if ran.code != 0:
            return
        file, slots = state_dir / FILE, _slots_by_node(ran.output)
        known = "".join(f"{address}\n" for address in sorted(slots))
        with contextlib.suppress(OSError):
            started_at, kept = start_of(tools, collector, its_address_file), _text_of(file)
            is_older = bool(kept) and file.stat().st_mtime < started_at
            is_new = time.time() - started_at < FILLING_SECONDS
            missing = _missing(slots, kept.count("\n"), file) if is_new and is_older else None
            unreached = _unregistered(tools, collector, its_address_file, slots) if is_new else None
            if faults := [one for one in (missing, unreached) if one]:
                yield from faults
                return
            if is_older or known != kept:
                write_whole(file, known)
        self._asked_at = time.monotonic()


def start_of(tools: Tools, collector: str, its_address_file: Path) -> float:
    """Return when the collector has started, in seconds since 1970. Raises OSError.

    The time is taken from the collector's own ad. Without that ad, return the time of the address
    file. That time may be too late, because `condor_reconfig` writes the file again.
    """
    if started_at := _own_number(tools, collector, _address_in(its_address_file), STARTED_AT):
        return started_at + 1  # HTCondor rounds its times down.
    return its_address_file.stat().st_mtime


def _address_in(file: Path) -> str:
    with contextlib.suppress(OSError):
        return read_below(file.parent, file).decode(errors="replace").partition("\n")[0]
    return ""


def _own_number(tools: Tools, collector: str, address: str, expression: str) -> int | None:
    """Return a number from the collector's ad about itself, or None if that is not known."""
    words = ("-pool", collector, "-collector", "-af", "MyAddress", expression)
    for line in tools.run("condor_status", *words).output.splitlines():
        sender, _, number = line.partition(" ")
        if sender == address and number.isdecimal():
            return int(number)
    return None


def _unregistered(
    tools: Tools, collector: str, its_address_file: Path, nodes: Iterable[str]
) -> Obstacle | None:
    """Return the fault that this collector cannot reach the nodes which name it as their CCB.

    A node notices a broker's reboot only minutes later. Its jobs need another broker until then.
    """
    address = _address_in(its_address_file)
    named = (unquote(ids).split() for node in nodes for ids in re.findall("CCBID=([^&>]*)", node))
    total = len({one for ids in named for one in ids if f"<{one.partition('#')[0]}>" == address})
    count = _own_number(tools, collector, address, "CCBEndpointsConnected") if total else None
    if count is None or count >= ENOUGH * total:
        return None
    text = (
        f"only {count} of {total} execute nodes behind CCB have connected to its collector since"
        " that has started, so their jobs need another central manager; wait some minutes"
    )
    return Obstacle(Severity.NOT_READY, text, FaultName.COLLECTOR_INCOMPLETE)


def _slots_by_node(output: str) -> dict[str, list[int]]:
    """Return, by the address of each execute node, the value of TotalSlots in each of its ads."""
    slots: dict[str, list[int]] = {}
    for address, total in SLOT.findall(output):
        slots.setdefault(address, []).append(int(total or 1))
    return slots


def _missing(slots: dict[str, list[int]], nodes_before: int, file: Path) -> Obstacle | None:
    """Return the fault that a restarted collector lacks slots, or None if it is full enough."""
    remedy = f"to fill it now, run `xargs condor_reconfig < {shlex.quote(str(file))}` there twice"
    if not slots:
        text = "its collector has known no slots since its start, so no job is matched there"
        remedy += ", or `condor_on` on each execute node after `condor_off`"
        return Obstacle(Severity.NOT_READY, f"{text}; {remedy}", FaultName.COLLECTOR_INCOMPLETE)
    # Count slots, and not only nodes, because a busy slot reports long before the idle slots of its
    # node. Use the lowest TotalSlots of each node, because dynamic slots come and go, so that an
    # older ad may have too high a total.
    known, total = sum(map(len, slots.values())), sum(map(min, slots.values()))
    if known < ENOUGH * total:
        text = f"its collector has learned of only {known} of {total} slots since its start"
        return Obstacle(Severity.NOT_READY, f"{text}; {remedy}", FaultName.COLLECTOR_INCOMPLETE)
    # A node that has not reported at all may be switched off, so this is only a warning.
    if len(slots) < ENOUGH * nodes_before:
        text = "its collector knows fewer execute nodes than before its start"
        return Obstacle(Severity.WARNING, f"{text}; {remedy}", FaultName.COLLECTOR_INCOMPLETE)
    return None


def _text_of(file: Path) -> str:
    return file.read_text(errors="replace") if exists(file) else ""
