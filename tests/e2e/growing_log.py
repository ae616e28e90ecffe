"""A replicated log that log_scheduler.py writes, and the checks for lost lines."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from tests.e2e.host import Host
from tests.e2e.lab import Lab
from tests.e2e.replicas import replication_settings

SCHEDULER = Path(__file__).with_name("log_scheduler.py")
FRESH = 2.0  # The seconds by which a standby's copy may lag in a healthy pool.
# The shown lag does not include the time that a report takes from the leader to a standby's HAD.
REPORT_DELAY_NS = 200_000_000


@dataclass(frozen=True, slots=True)
class Receipt:
    """The scheduler's record that line `number` was in its log at the time `ns`."""

    ns: int
    number: int


class Log:
    """The log of each host, and the receipts for all lines that any scheduler wrote."""

    def __init__(self, lab: Lab, heads: Sequence[Host] = (), *, program: str = "") -> None:
        """If the pool has witnesses, `heads` must name its head nodes.

        `program` is another file name under which Python runs the scheduler.
        """
        self._receipts = lab.journal.path.with_name("receipts")
        self.slow_save = self._receipts.with_suffix(".slow")
        python = Path(sys.executable)
        if program:
            python = self._receipts.with_name(program)
            python.symlink_to(sys.executable)
        for host in lab.hosts:
            (host.home / "spool").mkdir()
            arguments = f"{lab.journal.path} {self.of(host)} {self._receipts}"
            host.configure(
                {
                    **lab.settings(host),
                    "NEGOTIATOR": python,
                    "NEGOTIATOR_STOP_TIMEOUT": 30,  # A slow save may outlast the long lease.
                    "NEGOTIATOR_ARGS": f"-I -S -E {SCHEDULER} {arguments}",
                    **replication_settings(heads or lab.hosts, self.of(host)),
                }
            )

    def of(self, host: Host) -> Path:
        return host.home / "spool" / "job_queue.log"

    def numbers(self, host: Host) -> list[int]:
        """Return the numbers of the complete lines in the host's copy."""
        whole, _, _ = self.of(host).read_text().rpartition("\n")
        return [int(line.split()[-1]) for line in whole.splitlines()]

    def receipts(self) -> list[Receipt]:
        whole, _, _ = self._receipts.read_text().rpartition("\n")
        return [Receipt(*map(int, line.split())) for line in whole.splitlines()]

    def saves(self) -> int:
        """Return how often a scheduler was asked to stop, and had time to write its last line."""
        path = self._receipts.with_suffix(".saves")
        return len(path.read_text().splitlines()) if path.exists() else 0

    def lost(self) -> list[Receipt]:
        """Return the receipts for the lines that a later scheduler did not find."""
        receipts = self.receipts()
        for number, (before, after) in enumerate(pairwise(receipts), 1):
            if after.number <= before.number:
                return [r for r in receipts[:number] if r.number >= after.number]
        return []


def lag(host: Host) -> float:
    return host.metric("hadelect_replica_lag_seconds")


def assert_log_is_complete(log: Log, host: Host) -> None:
    """Assert that the host's copy has each number from 1 on, once and in order."""
    numbers = log.numbers(host)
    assert numbers == list(range(1, len(numbers) + 1)), f"{host}: lines are missing or repeated"
