"""The Prometheus metrics at REPLICATION_HTTP_ADDRESS.

If HAD has a metric of the same name, the two have the same meaning.
"""

import resource
from collections.abc import Iterable, Mapping

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    disable_created_metrics,
    generate_latest,
)

from hadelect import __version__
from hadelect.core.replication.versions import Replica
from hadelect.core.vocabulary import Name
from hadelect.net.tls import NEVER

WORK_BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300)
LAG_BUCKETS = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5)


REFUSED = ("junk", "unwelcome", "transfer", "rot")


class Metrics:
    def __init__(self, peers: Iterable[Name]) -> None:
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self.registry = CollectorRegistry()
        self.bytes_in = self.bytes_out = self.conflicts = 0
        self.alarming_asides = 0  # The number of saved copies that have an alarm.
        self.refusals = dict.fromkeys(REFUSED, 0)
        self._counters()
        self._gauges()
        for name in peers:
            self.peer_up.labels(name).set(0)

    def _counters(self) -> None:
        def counter(name: str, help_: str, *labels: str) -> Counter:
            return Counter(f"hadelect_{name}", help_, labels, registry=self.registry)

        self._bytes = counter(
            "replica_bytes", "Bytes that this daemon has sent and received.", "direction"
        )
        self._conflicts = counter("replica_conflicts", "Saved copies that this member has made.")
        self._transfers = counter(
            "replica_transfers",
            "Transfers of versions. An incoming transfer (`in`) has the `result` `ok`, `refused`"
            " or `failed`. An outgoing transfer (`out`) is counted only if it failed. Its `result`"
            " is the gRPC status in lower case.",
            "direction",
            "result",
        )
        self._refused = counter(
            "replica_refused", "Data and connections that this daemon has refused.", "what"
        )
        self._work = counter(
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
        for direction in ("in", "out"):
            # Show the counter as 0, because an alert needs a first value.
            self._bytes.labels(direction)
        for what in REFUSED:
            self._refused.labels(what)
        self._seconds = Histogram(
            "hadelect_replica_work_seconds",
            "How long an operation on the files of the state took.",
            ("work",),
            buckets=WORK_BUCKETS,
            registry=self.registry,
        )
        self._loop_lag = Histogram(
            "hadelect_loop_lag_seconds",
            "How late the daemon's main loop woke up.",
            buckets=LAG_BUCKETS,
            registry=self.registry,
        )

    def _gauges(self) -> None:
        def gauge(name: str, help_: str, *labels: str) -> Gauge:
            return Gauge(f"hadelect_{name}", help_, labels, registry=self.registry)

        self._term = gauge("replica_term", "The first part of this copy's version: 64 for 64.42.")
        self._sequence = gauge(
            "replica_sequence", "The second part of this copy's version: 42 for 64.42."
        )
        self._lag = gauge(
            "replica_lag_seconds", "Seconds of changes that a failover to this member could lose."
        )
        self._ready = gauge("replica_ready", "1 if a scheduler could start on this copy now.")
        self._problem = gauge("replica_problem", "1 if no scheduler should start on this copy.")
        self.asides = gauge("replica_asides", "Saved copies on this member.")
        self._alarming_asides = gauge(
            "replica_asides_alarming", "Saved copies on this member that have an alarm."
        )
        self._warnings = gauge("replica_warnings", "Warnings about this member's copy.")
        self.had_up = gauge(
            "replica_had_up", "1 while this daemon is connected to the HAD on the same machine."
        )
        self.peer_up = gauge(
            "replica_peer_up", "1 while the peer's replication daemon is connected.", "peer"
        )
        self.memory = gauge("replica_memory_bytes", "The peak resident memory of this daemon.")
        self.reload_failed = gauge("config_reload_failed", "1 if the last reload was refused.")
        self.certificate = gauge(
            "certificate_expiry_timestamp_seconds",
            "When the certificate in use expires, or +Inf without TLS.",
        )
        self.certificate.set(NEVER)
        self.lines_dropped = gauge("lines_dropped", "Lines that this daemon could not write.", "of")
        gauge("build_info", "Always 1. The label has the release of hadelect.", "version").labels(
            __version__
        ).set(1)

    # --- Counted where it happens ---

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

    def late(self, seconds: float) -> None:
        """Record how many seconds too late the event loop has run a timer."""
        self._loop_lag.observe(max(0.0, seconds))

    # --- Read at each scrape ---

    def text(self, replica: Replica, connected: Mapping[Name, bool]) -> bytes:
        """Update the gauges, and return all metrics in Prometheus's text format."""
        version = replica.version
        self._term.set(version.term if version else 0)
        self._sequence.set(version.sequence if version else 0)
        self._lag.set(replica.lag_ms / 1000)
        self._ready.set(replica.ready)
        self._problem.set(bool(replica.problem))
        self._warnings.set(len(replica.warnings))
        self._alarming_asides.set(self.alarming_asides)
        self.peer_up.clear()  # Head nodes may have been removed from the pool.
        for name, up in connected.items():
            self.peer_up.labels(name).set(up)
        self.memory.set(peak_memory())
        return generate_latest(self.registry)


def peak_memory() -> int:
    """Return the most resident memory that this process has ever used, in bytes."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
