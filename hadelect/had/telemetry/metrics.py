"""Defines and updates the Prometheus metrics of one member.

The metrics also describe the member's peers, so that one standby alone is enough to raise alerts.

1. A counter is increased when its event happens. Most gauges are set from a snapshot of the core's
   state at each scrape.
2. Users rely on the names and labels. Do not change them.
"""

from collections.abc import Callable
from functools import cache
from math import nan

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    disable_created_metrics,
    generate_latest,
)

from hadelect import __version__
from hadelect.core.effects import Emit
from hadelect.core.messages import PeerState
from hadelect.core.queries.copies import copy_now, copy_of
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import leads, reaches
from hadelect.core.queries.ranking import fit_members, is_candidate_peer
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import no_link
from hadelect.core.state import State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Cause, ControlleeState, Millis, Name, Role, Rules
from hadelect.faults.health import Health
from hadelect.net.tls import NEVER
from hadelect.pb.replication_pb2 import Counts
from hadelect.status.takeover import failures_survived

HOOKS = ("pre_start", "post_start", "pre_stop", "post_stop", "on_leader_change", "fence_command")
STANDS_BY = (Cause.COLD_START, Cause.SILENCE, Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER)
LAG_BUCKETS = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5)
FAILOVER_BUCKETS = (0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2, 3, 4, 5, 7.5, 10, 30, 60)


class Metrics:
    """The metrics that HAD shows at /metrics."""

    def __init__(self) -> None:
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self.registry = CollectorRegistry()
        self._counters()
        self._gauges()
        self._leaderless_since: Millis | None = None
        self._restarts = 0

    def _counters(self) -> None:
        def counter(name: str, help_: str, *labels: str) -> Counter:
            return Counter(f"hadelect_{name}", help_, labels, registry=self.registry)

        self.elections = counter(
            "elections", "How often this member has tried to become the leader.", "cause"
        )
        self.transitions = counter(
            "role_transitions", "How often this member has changed its role.", "from", "to", "cause"
        )
        self.split_brain = counter(
            "split_brain", "How often this member, as the leader, has found a second leader."
        )
        self.messages = counter(
            "messages",
            "Messages between this member and its peers. `kind` is the name of the message, or"
            " `unknown` if it could not be read. `direction` is `in` or `out`. The `result` is"
            " usually `ok`. `dropped` means that there was no connection to the peer. `overflow`"
            " means that the peer has stopped reading. `refused` means that the message was"
            " damaged, or that its sender is not a member. `ignored` means that only a later"
            " release knows this kind of message.",
            "kind",
            "direction",
            "result",
        )
        self._messages = cache(self.messages.labels)
        self.restarts = counter(
            "controllee_restarts",
            "Restarts of the scheduler on this member. `cause` is `exit` if the scheduler"
            " exited, or `check` if its probe failed.",
            "cause",
        )
        self.check_failures = counter(
            "controllee_check_failures", "Failed probes of the scheduler."
        )
        self.hook_failures = counter(
            "hook_failures", f"Failed hooks. `hook` is one of these: {', '.join(HOOKS)}.", "hook"
        )
        # Create these series with the value 0. Otherwise Prometheus would miss their first
        # increase.
        for hook in HOOKS:
            self.hook_failures.labels(hook)
        for end in ("exit", "check"):
            self.restarts.labels(end)
        for cause in STANDS_BY:
            self.elections.labels(cause.value)
            self.transitions.labels(Role.ELECTION.value, Role.LEADER.value, cause.value)
        self.loop_lag = Histogram(
            "hadelect_loop_lag_seconds",
            "How late the daemon's main loop woke up. High values mean that the machine is busy.",
            buckets=LAG_BUCKETS,
            registry=self.registry,
        )
        self.failover = Histogram(
            "hadelect_failover_seconds",
            "Time from the old leader's last message until the scheduler ran here.",
            buckets=FAILOVER_BUCKETS,
            registry=self.registry,
        )

    def _gauges(self) -> None:
        def gauge(name: str, help_: str, *labels: str) -> Gauge:
            return Gauge(f"hadelect_{name}", help_, labels, registry=self.registry)

        self.is_leader = gauge("is_leader", "1 on the leader.")
        self.term = gauge("term", "The term of the leader, as this member knows it.")
        self.role = gauge(
            "role",
            "1 for this member's role: `PRE` (starting), `PASSIVE`, `ELECTION` or `LEADER`.",
            "role",
        )
        self.leaders_seen = gauge(
            "leaders_seen", "How many members say that they lead, including this member."
        )
        self.peer_up = gauge(
            "peer_up",
            "1 if a message from the peer has arrived within the length of one lease.",
            "peer",
        )
        self.peer_heard = gauge(
            "peer_last_heard_seconds",
            "Time since the peer's last message, or +Inf if none has ever arrived.",
            "peer",
        )
        self.members_fit = gauge(
            "members_fit", "Head nodes that could lead, including this member."
        )
        self.pool_status = gauge(
            "pool_status",
            f"The exit code of `{HADELECT} status`, as this member sees the pool: 0 is OK, 1 is"
            " degraded, and 2 is no leader or several.",
        )
        self.fault = gauge(
            "fault",
            f"1 for each fault in `{HADELECT} status` on this member. `member` is empty for a"
            " fault of the whole pool.",
            *("name", "member", "severity", "effect"),
        )
        self.users_served = gauge(
            "users_served",
            "0 while this member finds a fault with the effect `outage`. A member that is cut"
            " off from the pool reports 0, too.",
        )
        self.redundancy = gauge(
            "redundancy",
            "How many more members may fail before no head node can run the scheduler. A"
            " standby without a usable copy is not counted as a head node. A member whose vote"
            " is not valid yet is treated as failed.",
        )
        self.lease_remaining = gauge(
            "lease_remaining_seconds",
            "Time until the leader's lease ends, or 0 if this member is not the leader.",
        )
        self.controllee_up = gauge("controllee_up", "1 while the scheduler runs on this member.")
        self.stop_failed = gauge(
            "stop_failed",
            "1 while the scheduler on this member, or a process left from an earlier scheduler,"
            " cannot be killed.",
        )
        self.foreign = gauge(
            "foreign_controllee", "1 while a scheduler runs here that hadelect did not start."
        )
        self._peer_gauges(gauge)
        self.replicas = ReplicaMetrics(self.registry)
        self.drained = gauge("drained", "1 while this member is drained.")
        self.paused = gauge("paused", "1 while the pool is paused or disabled.")
        self.paused_until = gauge(
            "paused_until_timestamp_seconds",
            "When the pause ends, or +Inf if it has no time limit. The metric exists only while"
            " the pool is paused or disabled. `holder` is the head node that has the scheduler."
            " `because` has the reason and the operator's name.",
            "holder",
            "because",
        )
        self.mismatch = gauge(
            "config_mismatch",
            "1 if the peer has a different configuration, or if the peer and this member refuse"
            " each other.",
            "peer",
        )
        self.reload_failed = gauge("config_reload_failed", "1 if the last reload was refused.")
        self.certificate = gauge(
            "certificate_expiry_timestamp_seconds",
            "When the certificate in use expires, or +Inf without TLS.",
        )
        self.certificate.set(NEVER)
        self.proved = gauge(
            "drill_passed_timestamp_seconds",
            "When the head node last passed a drill, or 0 if it never did.",
            "member",
        )
        self.lines_dropped = gauge(
            "lines_dropped",
            "What the daemon could not write since its start, because the disk was slow or"
            " full. `of` is `log` or `history` for lines, and `flight` for blocks of the flight"
            " record.",
            "of",
        )
        self.member_info = gauge(
            "member_info",
            "Always 1. `member` is this member's name. `command` is the command for its pool,"
            " with --pool-name if the pool has a name.",
            *("member", "command"),
        )
        info = gauge("build_info", "Always 1. The label has the release of hadelect.", "version")
        info.labels(__version__).set(1)

    def _peer_gauges(self, gauge: Callable[..., Gauge]) -> None:
        """Create the gauges for each peer's last report. They are 0 for an unreachable peer."""
        self.peer_leads = gauge("peer_is_leader", "1 if the peer says that it leads.", "peer")
        self.peer_term = gauge("peer_term", "The term of the leader, as the peer knows it.", "peer")
        self.peer_fit = gauge("peer_fit", "1 if the peer could lead.", "peer")
        self.peer_drained = gauge("peer_drained", "1 if the peer is drained.", "peer")
        self.peer_controllee_up = gauge(
            "peer_controllee_up", "1 if the scheduler runs on the peer.", "peer"
        )
        self.peer_stop_failed = gauge(
            "peer_stop_failed", "1 if the scheduler on the peer cannot be killed.", "peer"
        )

    # --- counted when it happens ---

    def message(self, kind: str, direction: str, result: str = "ok") -> None:
        self._messages(kind, direction, result).inc()

    def lag(self, seconds: float) -> None:
        """Record by how many seconds the event loop woke up too late."""
        self.loop_lag.observe(max(0.0, seconds))

    def count_event(self, emit: Emit) -> None:
        if emit.cause is None:
            return
        cause = emit.cause.value
        if emit.cause is Cause.SPLIT_BRAIN:
            self.split_brain.inc()
        if emit.was is None or emit.was is emit.role:
            return
        self.transitions.labels(emit.was.value, emit.role.value, cause).inc()
        if emit.role is Role.ELECTION:
            self.elections.labels(cause).inc()

    def stepped(self, old: State, new: State) -> None:
        """Count restarts, failed probes and failed hooks, and measure how long a failover takes."""
        if new.controllee.restarts > self._restarts and new.leading is not None:
            cause = "check" if old.check.hung else "exit"
            self.restarts.labels(cause).inc(new.controllee.restarts - self._restarts)
        self._restarts = new.controllee.restarts
        if new.check.failures > old.check.failures:
            self.check_failures.inc(new.check.failures - old.check.failures)
        if new.hooks.failed and new.hooks.failed != old.hooks.failed:
            name = new.hooks.failed[0].value.removeprefix("HAD_").lower()
            self.hook_failures.labels(name).inc()
        if old.role is not Role.LEADER and leader_lives(old, old.now):
            proven = new.released[-1:] != old.released[-1:]
            self._leaderless_since = new.now if proven else old.heard_at
        ran = old.controllee.state is ControlleeState.RUNNING
        runs = new.controllee.state is ControlleeState.RUNNING
        if runs and not ran and new.leading is not None and self._leaderless_since is not None:
            self.failover.observe((new.now - self._leaderless_since) / 1000)
            self._leaderless_since = None

    # --- read at each scrape ---

    def show_health(self, health: Health) -> None:
        self.pool_status.set(health.code)
        self.users_served.set(health.serves_users)
        self.fault.clear()
        for fault in health.all:
            severity = fault.severity.name.lower()
            self.fault.labels(fault.name, fault.member, severity, fault.effect.value).set(1)

    def text(self, rules: Rules, state: State, now: Millis) -> bytes:
        """Set the gauges from this snapshot, and return all metrics in Prometheus's format."""
        self._own(state, now)
        self.member_info.labels(rules.me, str(HADELECT)).set(1)
        self.paused.set(rules.hold is not None)
        self.paused_until.clear()
        if hold := rules.hold:
            self.paused_until.labels(hold.holder, hold.because).set(hold.until or NEVER)
        self._peers(rules, state, now)
        self.replicas.show(rules, state, now)
        return generate_latest(self.registry)

    def _own(self, state: State, now: Millis) -> None:
        self.is_leader.set(state.role is Role.LEADER)
        self.term.set(state.term)
        for role in Role:
            self.role.labels(role.value).set(role is state.role)
        left = state.leading.authority_until - now if state.leading else 0
        self.lease_remaining.set(max(0, left) / 1000)
        self.controllee_up.set(state.controllee.state is ControlleeState.RUNNING)
        self.stop_failed.set(cannot_be_killed(state))
        self.foreign.set(bool(state.fitness.foreign))
        self.drained.set(state.record.drained)

    def _peers(self, rules: Rules, state: State, now: Millis) -> None:
        for peer in state.peers:
            heard = reaches(rules, peer, now)
            self.peer_up.labels(peer.name).set(heard)
            silence = (now - peer.heard_at) / 1000 if peer.heard_at >= 0 else float("inf")
            self.peer_heard.labels(peer.name).set(silence)
            self._peer(peer.name, peer.peer_state if heard else None)
            self.peer_fit.labels(peer.name).set(is_candidate_peer(rules, peer, now))
        leaders = sum(leads(rules, peer, now) for peer in state.peers)
        self.leaders_seen.set(leaders + (state.role is Role.LEADER))
        self.members_fit.set(fit_members(rules, state, now))
        self.redundancy.set(failures_survived(rules, state, now))

    def _peer(self, name: Name, peer_state: PeerState | None) -> None:
        state = peer_state.controllee.state if peer_state else ControlleeState.STOPPED
        self.peer_leads.labels(name).set(peer_state is not None and peer_state.role is Role.LEADER)
        self.peer_term.labels(name).set(peer_state.term if peer_state else 0)
        self.peer_drained.labels(name).set(peer_state is not None and peer_state.drained)
        self.peer_controllee_up.labels(name).set(state is ControlleeState.RUNNING)
        self.peer_stop_failed.labels(name).set(state is ControlleeState.STOP_FAILED)


def cannot_be_killed(state: State) -> bool:
    """Return whether our scheduler, or a scheduler left by an earlier HAD, cannot be killed."""
    stuck = state.controllee.state is ControlleeState.STOP_FAILED
    return stuck or bool(state.fitness.leftover)


# --- Metrics of replicated state: our copy, the peers' copies, the replication daemon's counts ---
#
# Users rely on the names. Gauges are set from a snapshot, and an unknown value is NaN, not 0. The
# replication daemon counts from its own start, but the counters here go on when it restarts.

NOTHING = Replica()


class ReplicaMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        def gauge(name: str, help_: str, *labels: str) -> Gauge:
            return Gauge(f"hadelect_{name}", help_, labels, registry=registry)

        self._term = gauge("replica_term", "The first part of this copy's version: 64 for 64.42.")
        self._sequence = gauge(
            "replica_sequence", "The second part of this copy's version: 42 for 64.42."
        )
        self._lag = gauge(
            "replica_lag_seconds",
            "Seconds of changes that a failover to this member could lose. A lag of one year"
            " means that hadelect cannot tell the lag.",
        )
        self._problem = gauge("replica_problem", "1 if no scheduler should start on this copy.")
        self._asides = gauge("replica_asides", "Saved copies on this member.")
        self._alarming_asides = gauge(
            "replica_asides_alarming", "Saved copies on this member that have an alarm."
        )
        self._warnings = gauge("replica_warnings", "Warnings about this member's copy.")
        self._peer_warnings = gauge(
            "peer_replica_warnings", "Warnings about the peer's copy.", "peer"
        )
        self._peer_lag = gauge(
            "peer_replica_lag_seconds",
            "Seconds of changes that a failover to the peer could lose.",
            "peer",
        )
        self._peer_problem = gauge(
            "peer_replica_problem", "1 if no scheduler should start on the peer's copy.", "peer"
        )
        self._peer_unreachable = gauge(
            "peer_replica_unreachable",
            "1 if the replication daemons of the peer and of this member cannot connect to each"
            " other.",
            "peer",
        )
        self._bytes = Counter(
            "hadelect_replica_bytes",
            "Bytes that the replication daemon has received (`in`) and sent (`out`).",
            ("direction",),
            registry=registry,
        )
        self._conflicts = Counter(
            "hadelect_replica_conflicts",
            "Saved copies that this member has made.",
            registry=registry,
        )
        self._refused = Counter(
            "hadelect_replica_refused",
            "Data and connections that the replication daemon has refused. `junk` is a damaged"
            " message. `unwelcome` is a daemon that is not a member, or whose key, certificate,"
            " pool or release does not fit. `transfer` is a version whose content differs from"
            " what its sender has announced. `rot` is a block that has changed by itself on this"
            " machine's disk. The daemon fetches that block again.",
            ("what",),
            registry=registry,
        )
        for direction in ("in", "out"):
            self._bytes.labels(direction)  # Begin with 0, so that the first increase is seen.
        self._counted = Counts()

    def count(self, counts: Counts) -> None:
        """Update the metrics from the totals that the replication daemon has reported."""
        last, self._counted = self._counted, counts
        self._bytes.labels("in").inc(increase(last.bytes_in, counts.bytes_in))
        self._bytes.labels("out").inc(increase(last.bytes_out, counts.bytes_out))
        self._conflicts.inc(increase(last.conflicts, counts.conflicts))
        for what, number in counts.refused.items():
            self._refused.labels(what).inc(increase(last.refused[what], number))
        self._asides.set(counts.asides)
        self._alarming_asides.set(counts.alarming_asides)

    def show(self, rules: Rules, state: State, now: Millis) -> None:
        own = copy_now(state, now) or NOTHING
        is_known = own.version is not None or not own.problem
        self._term.set(own.version.term if own.version else 0)
        self._sequence.set(own.version.sequence if own.version else 0)
        self._lag.set(own.lag_ms / 1000 if is_known else nan)
        self._problem.set(bool(own.problem))
        self._warnings.set(len(own.warnings))
        if state.replica is None:
            return
        for peer in state.peers:
            copy = copy_of(state, peer, now) if reaches(rules, peer, now) else None
            self._peer_lag.labels(peer.name).set(copy.lag_ms / 1000 if copy else nan)
            self._peer_problem.labels(peer.name).set(bool(copy.problem) if copy else nan)
            self._peer_warnings.labels(peer.name).set(len(copy.warnings) if copy else nan)
            cut = bool(no_link(rules, state, peer.name))
            self._peer_unreachable.labels(peer.name).set(cut if copy else nan)


def increase(before: int, now: int) -> int:
    """Return by how much a counter has grown. A counter that has fallen has restarted from 0."""
    return now - before if now >= before else now
