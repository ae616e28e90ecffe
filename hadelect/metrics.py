"""The definitions of all Prometheus gauges, and the metrics that both daemons have.

1. No gauge is stored. Each scrape builds the gauges from new readings, so a series ends together
   with the member or the fault that it describes.
2. Counters and histograms last as long as the daemon. So none may have a member's name as a label.
3. Users rely on the names and labels. Do not change them.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Histogram,
    disable_created_metrics,
    generate_latest,
)
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from hadelect import __version__
from hadelect.core.replication.versions import Replica

# A gauge's name, its value, and the values of its labels.
type Reading = tuple[str, float, *tuple[str, ...]]

PREFIX = "hadelect_"
LAG_BUCKETS = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5)

# The help text of each gauge, by its name and labels.
COMMON_GAUGES = {
    "replica_term": "The first part of this copy's version: 64 for 64.42.",
    "replica_sequence": "The second part of this copy's version: 42 for 64.42.",
    "replica_lag_seconds": (
        "Seconds of changes that a failover to this member could lose. A lag of one year means"
        " that hadelect cannot tell the lag."
    ),
    "replica_problem": "1 if no scheduler should start on this copy.",
    "replica_asides": "Saved copies on this member.",
    "replica_asides_alarming": "Saved copies on this member that have an alarm.",
    "replica_warnings": "Warnings about this member's copy.",
    "config_reload_failed": "1 if the last reload was refused.",
    "certificate_expiry_timestamp_seconds": (
        "When the certificate in use expires, or +Inf without TLS."
    ),
    "certificate_warning_timestamp_seconds": (
        "When the warning of the certificate's expiry begins, or +Inf without TLS."
    ),
    "lines_dropped{of}": (
        "What the daemon could not write since its start, because the disk was slow or full. `of`"
        " is `log` or `history` for lines, and `flight` for blocks of the flight record."
    ),
    "build_info{version}": "Always 1. The label has the release of hadelect.",
}
HAD_GAUGES = COMMON_GAUGES | {
    "is_leader": "1 on the leader.",
    "term": "The term of the leader, as this member knows it.",
    "role{role}": "1 for this member's role: `PRE` (starting), `PASSIVE`, `ELECTION` or `LEADER`.",
    "leaders_seen": "How many members say that they lead, including this member.",
    "peer_up{peer}": "1 if a message from the peer has arrived within the length of one lease.",
    "peer_last_heard_seconds{peer}": (
        "Time since the peer's last message, or +Inf if none has ever arrived."
    ),
    "members_fit": "Head nodes that could lead, including this member.",
    "pool_status": (
        "The exit code of `status`, as this member sees the pool: 0 is OK, 1 is degraded,"
        " and 2 is no leader or several."
    ),
    "fault{name,member,severity,effect}": (
        "1 for each fault in `status` on this member. `member` is empty for a fault of"
        " the whole pool."
    ),
    "users_served": (
        "0 while this member finds a fault with the effect `outage`. A member that is cut off from"
        " the pool reports 0, too."
    ),
    "redundancy": (
        "How many more members may fail before no head node can run the scheduler. A standby"
        " without a usable copy is not counted as a head node. A member whose vote is not valid yet"
        " is treated as failed."
    ),
    "lease_remaining_seconds": (
        "Time until the leader's lease ends, or 0 if this member is not the leader."
    ),
    "controllee_up": "1 while the scheduler runs on this member.",
    "stop_failed": (
        "1 while the scheduler on this member, or a process left from an earlier scheduler, cannot"
        " be killed."
    ),
    "foreign_controllee": "1 while a scheduler runs here that hadelect did not start.",
    "collector_covered{member,address}": (
        "1 while this member covers the address of the collector on a dead head node."
    ),
    "peer_is_leader{peer}": "1 if the peer says that it leads.",
    "peer_term{peer}": "The term of the leader, as the peer knows it.",
    "peer_fit{peer}": "1 if the peer could lead.",
    "peer_drained{peer}": "1 if the peer is drained.",
    "peer_controllee_up{peer}": "1 if the scheduler runs on the peer.",
    "peer_stop_failed{peer}": "1 if the scheduler on the peer cannot be killed.",
    "peer_replica_warnings{peer}": "Warnings about the peer's copy.",
    "peer_replica_lag_seconds{peer}": "Seconds of changes that a failover to the peer could lose.",
    "peer_replica_problem{peer}": "1 if no scheduler should start on the peer's copy.",
    "peer_replica_unreachable{peer}": (
        "1 if the replication daemons of the peer and of this member cannot connect to each other."
    ),
    "drained": "1 while this member is drained.",
    "paused": "1 while the pool is paused or disabled.",
    "paused_until_timestamp_seconds{holder,because}": (
        "When the pause ends, or +Inf if it has no time limit. The metric exists only while the"
        " pool is paused or disabled. `holder` is the head node that has the scheduler. `because`"
        " has the reason and the operator's name."
    ),
    "config_mismatch{peer}": (
        "1 if the peer has a different configuration, or if the peer and this member refuse each"
        " other."
    ),
    "drill_passed_timestamp_seconds{member}": (
        "When the head node last passed a drill, or 0 if it never did."
    ),
    "member_info{member,command}": (
        "Always 1. `member` is this member's name. `command` is the command for its pool, with"
        " --pool-name if the pool has a name."
    ),
    "jobs_lost_timestamp_seconds": (
        "When the scheduler last started on a queue that may have lacked its last changes, or 0 if"
        " it never did. Without HAD_SCHEDULER, it is always 0."
    ),
}
REPLICATION_GAUGES = COMMON_GAUGES | {
    "replica_ready": "1 if a scheduler could start on this copy now.",
    "replica_had_up": "1 while this daemon is connected to the HAD on the same machine.",
    "replica_peer_up{peer}": "1 while the peer's replication daemon is connected.",
    "replica_memory_bytes": "The peak resident memory of this daemon.",
}


class Gauges(Collector):
    """The gauges of one scrape."""

    def __init__(self, definitions: Mapping[str, str], readings: Iterable[Reading]) -> None:
        self._definitions = definitions
        self._readings: list[Reading] = [("build_info", 1, __version__), *readings]

    def collect(self) -> Iterable[GaugeMetricFamily]:
        families = {}
        for series, help_ in self._definitions.items():
            name, *labels = series.removesuffix("}").replace("{", ",").split(",")
            families[name] = GaugeMetricFamily(PREFIX + name, help_, labels=labels)
        # Two faults may have the same labels, but a scrape may have each series only once.
        for name, value, *labels in dict.fromkeys(self._readings):
            families[name].add_metric(labels, value)
        return families.values()


class DaemonMetrics:
    def __init__(self, gauges: Mapping[str, str]) -> None:
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self.gauges = gauges
        self.registry = CollectorRegistry()  # The counters and histograms.
        self._loop_lag = self._histogram(
            "loop_lag_seconds",
            "How late the daemon's main loop woke up. High values mean that the machine is busy.",
            LAG_BUCKETS,
        )
        self._bytes = self._counter(
            "replica_bytes",
            "Bytes that the replication daemon has received (`in`) and sent (`out`).",
            "direction",
        )
        self._conflicts = self._counter(
            "replica_conflicts", "Saved copies that this member has made."
        )
        self._refused = self._counter(
            "replica_refused",
            "Data and connections that the replication daemon has refused. `junk` is a damaged"
            " message. `unwelcome` is a daemon that is not a member, or whose key, certificate,"
            " pool or release does not fit. `transfer` is a version whose content differs from"
            " what its sender has announced. `rot` is a block that has changed by itself on this"
            " machine's disk. The daemon fetches that block again.",
            "what",
        )
        for direction in ("in", "out"):
            self._bytes.labels(direction)  # Begin with 0, so that the first increase is seen.

    def _counter(self, name: str, help_: str, *labels: str) -> Counter:
        return Counter(PREFIX + name, help_, labels, registry=self.registry)

    def _histogram(self, name: str, help_: str, bounds: Sequence[float], *labels: str) -> Histogram:
        return Histogram(PREFIX + name, help_, labels, buckets=bounds, registry=self.registry)

    def lag(self, seconds: float) -> None:
        """Record by how many seconds the event loop woke up too late."""
        self._loop_lag.observe(max(0.0, seconds))

    def scrape(self, readings: Iterable[Reading], *, is_member: bool = True) -> bytes:
        """Return the metrics in Prometheus's format.

        A machine outside the pool shows only its release, so that it cannot affect any alert.
        """
        gauges = generate_latest(Gauges(self.gauges, readings if is_member else ()))
        return generate_latest(self.registry) + gauges if is_member else gauges


def copy_readings(copy: Replica) -> Iterator[Reading]:
    yield "replica_term", copy.version.term if copy.version else 0
    yield "replica_sequence", copy.version.sequence if copy.version else 0
    yield "replica_problem", bool(copy.problem)
    yield "replica_warnings", len(copy.warnings)
