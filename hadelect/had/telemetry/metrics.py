"""Counts HAD's events for Prometheus, and reads the gauges from the core's state.

The metrics also describe the member's peers, so that one standby alone is enough to raise alerts.
"""

from collections.abc import Iterable, Iterator
from functools import cache
from math import inf, nan

from hadelect.core.effects import Emit
from hadelect.core.queries.copies import copy_now, copy_of
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import leads, reaches
from hadelect.core.queries.ranking import fit_members, is_candidate_peer
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import no_link
from hadelect.core.state import PeerView, State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import LOCK, Cause, ControlleeState, Millis, Role, Rules
from hadelect.metrics import HAD_GAUGES, DaemonMetrics, Reading, copy_readings
from hadelect.pb.replication_pb2 import Counts
from hadelect.reports.faults.health import Health
from hadelect.reports.status.takeover import failures_survived

HOOKS = ("pre_start", "post_start", "pre_stop", "post_stop", "on_leader_change", "fence_command")
STANDS_BY = (Cause.COLD_START, Cause.SILENCE, Cause.NOTICE, Cause.RESIGN, Cause.HANDOVER)
FAILOVER_BUCKETS = (0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2, 3, 4, 5, 7.5, 10, 30, 60)


class Metrics(DaemonMetrics):
    """The metrics that HAD shows at /metrics."""

    def __init__(self) -> None:
        super().__init__(HAD_GAUGES)
        self._leaderless_since: Millis | None = None
        self._restarts = 0
        self._counted = Counts()
        self.elections = self._counter(
            "elections", "How often this member has tried to become the leader.", "cause"
        )
        self.transitions = self._counter(
            "role_transitions", "How often this member has changed its role.", "from", "to", "cause"
        )
        self.split_brain = self._counter(
            "split_brain", "How often this member, as the leader, has found a second leader."
        )
        self.messages = self._counter(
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
        self.restarts = self._counter(
            "controllee_restarts",
            "Restarts of the scheduler on this member. `cause` is `exit` if the scheduler"
            " exited, or `check` if its probe failed.",
            "cause",
        )
        self.check_failures = self._counter(
            "controllee_check_failures", "Failed probes of the scheduler."
        )
        self.hook_failures = self._counter(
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
        self.failover = self._histogram(
            "failover_seconds",
            "Time from the old leader's last message until the scheduler ran here.",
            FAILOVER_BUCKETS,
        )

    # --- counted when it happens ---

    def message(self, kind: str, direction: str, result: str = "ok") -> None:
        self._messages(kind, direction, result).inc()

    def count(self, counts: Counts) -> None:
        """Take the replication daemon's totals. Our counters go on when that daemon restarts."""
        last, self._counted = self._counted, counts
        self._bytes.labels("in").inc(increase(last.bytes_in, counts.bytes_in))
        self._bytes.labels("out").inc(increase(last.bytes_out, counts.bytes_out))
        self._conflicts.inc(increase(last.conflicts, counts.conflicts))
        for what, number in counts.refused.items():
            self._refused.labels(what).inc(increase(last.refused[what], number))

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

    def text(self, rules: Rules, state: State, now: Millis, more: Iterable[Reading] = ()) -> bytes:
        """Return all metrics. `more` has the gauges that do not come from the core's state."""
        readings = [*_own(rules, state, now), *self._own_copy(state, now), *more]
        for peer in state.peers:
            if peer.name in (*rules.voters, LOCK):  # A guest may be a removed member.
                readings += _peer(rules, state, peer, now)
        # A scheduler that cannot be killed endangers the pool even on a removed member.
        return self.scrape(readings, is_member=rules.is_voter or cannot_be_killed(state))

    def _own_copy(self, state: State, now: Millis) -> Iterator[Reading]:
        copy = copy_now(state, now) or Replica()
        is_known = copy.version is not None or not copy.problem
        yield from copy_readings(copy)
        yield "replica_lag_seconds", copy.lag_ms / 1000 if is_known else nan
        yield "replica_asides", self._counted.asides
        yield "replica_asides_alarming", self._counted.alarming_asides


def health_readings(health: Health) -> Iterator[Reading]:
    yield "pool_status", health.code
    yield "users_served", health.serves_users
    for fault in health.all:
        yield "fault", 1, fault.name, fault.member, fault.severity.name.lower(), fault.effect.value


def _own(rules: Rules, state: State, now: Millis) -> Iterator[Reading]:
    is_leader = state.role is Role.LEADER
    left = state.leading.authority_until - now if state.leading else 0
    yield "member_info", 1, rules.me, str(HADELECT)
    yield "is_leader", is_leader
    yield "term", state.term
    for role in Role:
        yield "role", role is state.role, role.value
    yield "lease_remaining_seconds", max(0, left) / 1000
    yield "controllee_up", state.controllee.state is ControlleeState.RUNNING
    yield "stop_failed", cannot_be_killed(state)
    yield "foreign_controllee", bool(state.fitness.foreign)
    yield "drained", state.record.drained
    yield "leaders_seen", is_leader + sum(leads(rules, peer, now) for peer in state.peers)
    yield "members_fit", fit_members(rules, state, now)
    yield "redundancy", failures_survived(rules, state, now)
    yield "paused", rules.hold is not None
    if hold := rules.hold:
        yield "paused_until_timestamp_seconds", hold.until or inf, hold.holder, hold.because


def _peer(rules: Rules, state: State, peer: PeerView, now: Millis) -> Iterator[Reading]:
    name, is_up = peer.name, reaches(rules, peer, now)
    report = peer.peer_state if is_up else None
    scheduler = report.controllee.state if report else None
    silence = (now - peer.heard_at) / 1000 if peer.heard_at >= 0 else inf
    yield "peer_up", is_up, name
    yield "peer_last_heard_seconds", silence, name
    yield "peer_fit", is_candidate_peer(rules, peer, now), name
    yield "peer_is_leader", leads(rules, peer, now), name
    yield "peer_term", report.term if report else 0, name
    yield "peer_drained", report.drained if report else 0, name
    yield "peer_controllee_up", scheduler is ControlleeState.RUNNING, name
    yield "peer_stop_failed", scheduler is ControlleeState.STOP_FAILED, name
    if state.replica is not None:
        copy = copy_of(state, peer, now) if is_up else None
        yield "peer_replica_lag_seconds", copy.lag_ms / 1000 if copy else nan, name
        yield "peer_replica_problem", bool(copy.problem) if copy else nan, name
        yield "peer_replica_warnings", len(copy.warnings) if copy else nan, name
        yield "peer_replica_unreachable", bool(no_link(rules, state, name)) if copy else nan, name


def cannot_be_killed(state: State) -> bool:
    """Return whether our scheduler, or a scheduler left by an earlier HAD, cannot be killed."""
    stuck = state.controllee.state is ControlleeState.STOP_FAILED
    return stuck or bool(state.fitness.leftover)


def increase(before: int, now: int) -> int:
    """Return by how much a counter has grown. A counter that has fallen has restarted from 0."""
    return now - before if now >= before else now
