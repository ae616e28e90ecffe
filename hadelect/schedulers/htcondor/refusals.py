"""Finds machines whose ads the collector refuses. Without their ads, the pool just looks empty.

Only the collector's log shows a refusal. An address is taken for refused if the log has more than
one refusal of it, and the collector has had no ad from that machine since then. If the log says
that slots were refused, only an ad of a slot shows that all is well again. Refusals from before the
collector's last start are ignored.

Any user's failed command leaves the same lines in the log. So refusals degrade the pool only if the
collector knows no slot at all. Otherwise they cause a warning.
"""

import contextlib
import os
import re
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from hadelect.core.fault_names import FaultName
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.service import Obstacle, Severity

# A failed handshake alone is no refusal: the sender has stopped waiting for a busy collector.
REFUSAL = re.compile(
    r"^(\S+ \S+) .*?(?:required authentication of ([\da-fA-F.:]+) failed"
    r"(?!: AUTHENTICATE:1002:Failure performing handshake$)"
    r"|PERMISSION DENIED to \S+ (?:user )?from host ([\da-fA-F.:]+)"
    r" for command \d+ \(UPDATE_(STARTD)?)",
    re.MULTILINE,
)
ADDRESS = re.compile(r"^<\[?([\da-fA-F.:]+?)\]?:\d+\S* (\d+)$", re.MULTILINE)
STARTED = "(CONDOR_COLLECTOR) STARTING UP"
# An address is forgotten this long after its last refusal. A refused daemon tries again every five
# minutes.
REMEMBERED_SECONDS = 660
MOST_BYTES = 2**20  # One check reads at most this many bytes of the log.
SHOWN = 3
MASTERS: tuple[str, ...] = ("-master",)
SLOTS: tuple[str, ...] = ("-constraint", "SlotID == 1", "-limit", "200")


class Refusals:
    """Follows the collector's log, and remembers which addresses were refused."""

    def __init__(self) -> None:
        self._read = (0, 0)  # The log's inode, and how far we have read the log.
        # The times of the last two refusals. The key is the address, and the kind of ad that would
        # show that the address is accepted again.
        self._times: dict[tuple[str, tuple[str, ...]], list[float]] = {}

    def obstacles(self, tools: Tools, collector: str, log: Path) -> Iterator[Obstacle]:
        """Yield a fault if the collector's log shows that it refuses machines again and again."""
        with contextlib.suppress(OSError):
            self._follow(log)
        self._times = {
            key: times
            for key, times in self._times.items()
            if times[-1] > time.time() - REMEMBERED_SECONDS
        }
        if not any(len(times) > 1 for times in self._times.values()):
            return
        heard = {kind: _last_heard_from(tools, collector, *kind) for kind in (MASTERS, SLOTS)}
        for (address, kind), times in list(self._times.items()):
            if max(heard[one].get(address, 0) for one in (kind, SLOTS)) > times[-1]:
                del self._times[address, kind]
        if refused := sorted({one for (one, _), times in self._times.items() if len(times) > 1}):
            slots = tools.run("condor_status", "-pool", collector, "-limit", "1", "-af", "Name")
            has_slots = slots.code != 0 or bool(slots.output.strip())
            named = ", ".join(refused[:SHOWN]) + " and others" * (len(refused) > SHOWN)
            yield Obstacle(
                Severity.WARNING if has_slots else Severity.NOT_READY,
                f"the collector refuses {named}{'' if has_slots else ', and knows no slots'};"
                f" see {log}, and compare the tokens and TRUST_DOMAIN of the machines",
                FaultName.COLLECTOR_REFUSES,
            )

    def _follow(self, log: Path) -> None:
        """Read the log's new lines, and record the refusals in them. Raises OSError."""
        with open(os.open(log, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:  # noqa: PTH123 - It may be a pipe.
            found, (inode, offset) = os.fstat(file.fileno()), self._read
            is_same = inode == found.st_ino and offset <= found.st_size
            start = file.seek(max(offset if is_same else 0, found.st_size - MOST_BYTES))
            lines = file.read(MOST_BYTES).rpartition(b"\n")[0]
        self._read = (found.st_ino, start + len(lines))
        _, has_started, text = lines.decode(errors="replace").rpartition(STARTED)
        if has_started:
            self._times = {}
        for stamp, unknown, denied, of_slots in REFUSAL.findall(text):
            at = _time_of(stamp) or (time.time() if inode else 0)
            key = unknown or denied, SLOTS if of_slots else MASTERS
            self._times[key] = [*self._times.get(key, [])[-1:], at]


def _time_of(stamp: str) -> float:
    """Return a time stamp of the log in seconds since 1970, or 0 if it has another format."""
    # strptime and mktime would read /etc/localtime while they have the interpreter lock.
    iso, is_known = re.subn(r"^(\d\d)/(\d\d)/(\d\d) ", r"20\3-\1-\2 ", stamp.partition(".")[0])
    try:
        return datetime.fromisoformat(iso).timestamp() if is_known else 0
    except ValueError:
        return 0


def _last_heard_from(tools: Tools, collector: str, *selection: str) -> dict[str, int]:
    """Return, by each machine's IP address, when the collector last received an ad from it.

    `selection` has the options of condor_status that choose the kind of ad, such as `-master`.
    """
    words = ("-pool", collector, *selection, "-af", "MyAddress", "LastHeardFrom")
    found = ADDRESS.findall(tools.run("condor_status", *words).output)
    return {address: int(at) for address, at in sorted(found)}
