"""Counts the replication daemon's work, for HAD and for REPLICATION_HTTP_ADDRESS."""

import resource

from hadelect.metrics import REPLICATION_GAUGES, DaemonMetrics

WORK_BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300)
REFUSED = ("junk", "unwelcome", "transfer", "rot")


class Metrics(DaemonMetrics):
    def __init__(self) -> None:
        super().__init__(REPLICATION_GAUGES)
        self.bytes_in = self.bytes_out = self.conflicts = 0
        self.alarming_asides = 0  # The number of saved copies that have an alarm.
        self.refusals = dict.fromkeys(REFUSED, 0)
        self._transfers = self._counter(
            "replica_transfers",
            "Transfers of versions. An incoming transfer (`in`) has the `result` `ok`, `refused`"
            " or `failed`. An outgoing transfer (`out`) is counted only if it failed. Its `result`"
            " is the gRPC status in lower case.",
            "direction",
            "result",
        )
        self._work = self._counter(
            "replica_work",
            "Operations on the files of the state. `result` is `ok`, or the kind of failure."
            " `work` names the operation. `look` compares the files with the recorded version."
            " `mark` creates a new leader's first version. `snapshot` records a new version."
            " `fetch` downloads a version. `install` replaces the files by a version. `restore`"
            " restores a saved copy or an older version. `comparison` is the periodic comparison"
            " of the whole state, which runs only with HAD_SCHEDULER for HTCondor or Slurm.",
            "work",
            "result",
        )
        for what in REFUSED:
            self._refused.labels(what)  # Begin with 0, so that the first increase is seen.
        self._seconds = self._histogram(
            "replica_work_seconds",
            "How long an operation on the files of the state took.",
            WORK_BUCKETS,
            "work",
        )

    def sent(self, size: int) -> None:
        self.bytes_out += size
        self._bytes.labels("out").inc(size)

    def got(self, size: int) -> None:
        self.bytes_in += size
        self._bytes.labels("in").inc(size)

    def kept_aside(self) -> None:
        """Count a new saved copy."""
        self.conflicts += 1
        self._conflicts.inc()

    def transfer(self, direction: str, result: str) -> None:
        self._transfers.labels(direction, result).inc()

    def refused(self, what: str) -> None:
        self._refused.labels(what).inc()
        self.refusals[what] += 1

    def worked(self, work: str, result: str, seconds: float) -> None:
        self._work.labels(work, result).inc()
        self._seconds.labels(work).observe(seconds)


def peak_memory() -> int:
    """Return the most resident memory that this process has ever used, in bytes."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
