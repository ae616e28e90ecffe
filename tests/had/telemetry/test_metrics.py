"""The metrics that users' dashboards and alerts rely on: every name, and what a standby says."""

import re
from math import isnan

import pytest
from prometheus_client.parser import text_string_to_metric_families

from hadelect.core.effects import Effect, Emit
from hadelect.core.events import ControlleeChanged, Drain, Event, Persisted
from hadelect.core.frozen import replace
from hadelect.core.messages import Controllee, Report
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import UNKNOWN_YET
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Arbitration, Cause, ControlleeState, Hold, Millis, Role, Term
from hadelect.had.telemetry.metrics import Metrics
from hadelect.replication.metrics import Metrics as ReplicationMetrics
from tests.core.member import Member, leader_of, peer_state, rules_of, with_peer
from tests.had.members import http_get, pool_of, wait_for_stable_leader
from tests.interface.declared import families
from tests.reports.status.standby_state import LEADS, NOW, RULES, THEIRS, A, C, follower
from tests.support.faults import some_fault

# Names and labels that users rely on; docs/reference/metrics.md has the complete list.
CONTRACT = """
is_leader, term, role{role}, leaders_seen, peer_up{peer}, peer_last_heard_seconds{peer},
members_fit, redundancy, lease_remaining_seconds, controllee_up, controllee_restarts_total{cause},
controllee_check_failures_total, elections_total{cause}, role_transitions_total{from,to,cause},
split_brain_total, failover_seconds_bucket{le}, messages_total{kind,direction,result},
loop_lag_seconds_bucket{le}, paused, drained, config_mismatch{peer}, config_reload_failed,
hook_failures_total{hook}, certificate_expiry_timestamp_seconds, build_info{version},
pool_status
"""
PEERS = """
peer_is_leader{peer}, peer_term{peer}, peer_fit{peer}, peer_drained{peer}, peer_controllee_up{peer},
peer_stop_failed{peer}, stop_failed, foreign_controllee
"""
NOT_FROM_THE_CORE = (
    ("config_mismatch", 0, A),
    ("config_reload_failed", 0),
    ("certificate_expiry_timestamp_seconds", 0),
    ("pool_status", 0),
)


def samples(text: str) -> dict[str, set[str]]:
    """Map the name of every sample to the names of its labels."""
    found: dict[str, set[str]] = {}
    for line in text.splitlines():
        if not line.startswith("#"):
            name, _, rest = line.partition("{")
            found[name.split(" ")[0]] = set(re.findall(r'(\w+)="', rest))
    return found


def used_metrics() -> Metrics:
    """Return metrics whose counters with labels each have a sample."""
    metrics = Metrics()
    told = Emit(
        Role.ELECTION, Term(64), logged(Kind.RESIGNED, because="why"), Cause.SILENCE, Role.PASSIVE
    )
    metrics.count_event(told)
    metrics.count_event(replace(told, cause=Cause.SPLIT_BRAIN))
    metrics.message("Alive", "in")
    metrics.restarts.labels("exit").inc()
    return metrics


def value(text: str, sample: str) -> float:
    (line,) = (line for line in text.splitlines() if line.startswith(f"{sample} "))
    return float(line.rsplit(" ", 1)[1])


@pytest.mark.parametrize("name", re.findall(r"\w+(?:\{[\w,]+\})?", CONTRACT + PEERS))
def test_every_name_of_the_contract_is_exposed(name: str) -> None:
    found = samples(used_metrics().text(RULES, follower(), NOW, NOT_FROM_THE_CORE).decode())
    plain, _, labels = name.removesuffix("}").partition("{")
    assert found[f"hadelect_{plain}"] == set(filter(None, labels.split(",")))


@pytest.mark.ci
async def test_a_running_member_has_a_value_for_every_metric(tmp_path) -> None:
    """The exceptions are the metrics that need a pause, a fault, replication or collectors."""
    async with pool_of(tmp_path, 2) as pool:
        text = (await http_get(await wait_for_stable_leader(pool), "/metrics"))[1]
    empty = [one.name for one in text_string_to_metric_families(text) if not one.samples]
    later = "hadelect_(paused_until|fault|peer_replica|replica_refused|collector_covered)"
    assert [name for name in empty if not re.match(later, name)] == []


def rules_without(name):
    members = tuple(one for one in RULES.voters if one != name)
    return replace(RULES, identity=replace(RULES.identity, members=members, witnesses=()))


@pytest.mark.parametrize("guests", [(), (C,)])
def test_a_removed_member_leaves_no_series(guests) -> None:
    metrics, rules = used_metrics(), replace(rules_without(C), guests=guests)
    state = replace(follower(), replica=THEIRS, replica_at=NOW)
    assert f'"{C}"' in metrics.text(RULES, state, NOW).decode()
    state = replace(state, peers=tuple(state.peer(name) for name in rules.peers))
    assert f'"{C}"' not in metrics.text(rules, state, NOW).decode()


def test_a_removed_member_shows_only_its_release_unless_its_scheduler_is_stuck() -> None:
    rules, state = rules_without(RULES.me), follower()
    assert set(samples(used_metrics().text(rules, state, NOW).decode())) == {"hadelect_build_info"}
    left = replace(state, fitness=replace(state.fitness, leftover="pid 9"))
    assert value(used_metrics().text(rules, left, NOW).decode(), "hadelect_stop_failed") == 1


@pytest.mark.parametrize("daemon", [Metrics, ReplicationMetrics])
def test_only_gauges_have_a_member_as_a_label(daemon) -> None:
    """A counter or a histogram would keep its series after the member has left the pool."""
    lasting = (family for family in families(daemon()) if family.type != "gauge")
    labels = {label for family in lasting for label in family.samples[0].labels}
    assert labels.isdisjoint({"peer", "member"})


def test_two_faults_with_the_same_labels_are_one_series() -> None:
    twice = [("fault", 1, "config_warning", A, "warning", "none")] * 2
    assert used_metrics().text(RULES, follower(), NOW, twice).count(b"hadelect_fault{") == 1


def test_the_metrics_of_a_standby_show_the_state_of_its_peers() -> None:
    text = used_metrics().text(RULES, follower(), NOW).decode()
    assert value(text, "hadelect_leaders_seen") == 1
    assert value(text, f'hadelect_peer_is_leader{{peer="{A}"}}') == 1
    assert value(text, f'hadelect_peer_term{{peer="{A}"}}') == 64
    assert value(text, f'hadelect_peer_controllee_up{{peer="{A}"}}') == 1
    assert value(text, f'hadelect_peer_up{{peer="{C}"}}') == 0
    assert value(text, f'hadelect_peer_last_heard_seconds{{peer="{C}"}}') == float("inf")
    later = used_metrics().text(RULES, follower(), Millis(NOW + 3000)).decode()
    assert value(later, "hadelect_leaders_seen") == 0
    assert value(later, f'hadelect_peer_controllee_up{{peer="{A}"}}') == 0


def test_the_metrics_of_a_standby_show_two_leaders_and_a_failed_stop() -> None:
    """The alerts HadelectTwoLeaders and HadelectStopFailed need these values."""
    state = follower()
    stuck = Controllee("NEGOTIATOR", ControlleeState.STOP_FAILED)
    also = replace(LEADS, leader=C, controllee=stuck)
    state = with_peer(state, replace(state.peer(C), heard_at=NOW, peer_state=also))
    text = used_metrics().text(RULES, state, NOW).decode()
    assert value(text, "hadelect_leaders_seen") == 2
    assert value(text, f'hadelect_peer_stop_failed{{peer="{C}"}}') == 1
    left = replace(state, fitness=replace(state.fitness, leftover="pid 9"))
    assert value(used_metrics().text(RULES, left, NOW).decode(), "hadelect_stop_failed") == 1


def test_the_lag_includes_the_time_from_the_report_to_the_scrape() -> None:
    state = replace(follower(), replica=replace(THEIRS, lag_ms=Millis(50)), replica_at=NOW)
    copied = replace(LEADS, role=Role.PASSIVE, replica=replace(THEIRS, lag_ms=Millis(100)))
    state = with_peer(
        state, replace(state.peer(C), heard_at=NOW, copy_reported_at=NOW, peer_state=copied)
    )
    text = used_metrics().text(RULES, state, Millis(NOW + 700)).decode()
    assert value(text, "hadelect_replica_lag_seconds") == 0.75
    assert value(text, f'hadelect_peer_replica_lag_seconds{{peer="{C}"}}') == 0.8


def test_an_unknown_lag_is_nan() -> None:
    """A lag of 0 would promise that nothing can be lost."""
    state = replace(follower(), replica=UNKNOWN_YET, replica_at=NOW)
    text = used_metrics().text(RULES, state, NOW).decode()
    assert isnan(value(text, "hadelect_replica_lag_seconds"))
    assert isnan(value(text, f'hadelect_peer_replica_lag_seconds{{peer="{C}"}}'))


def test_the_metrics_of_a_leader_show_its_present_lease_redundancy_and_drain() -> None:
    leader = leader_of(rules_of(), *rules_of().peers)

    def now(sample: str) -> float:
        text = Metrics().text(leader.rules, leader.state, leader.now).decode()
        return value(text, f"hadelect_{sample}")

    assert leader.state.leading is not None
    left = leader.state.leading.authority_until - leader.now
    assert now("lease_remaining_seconds") == left / 1000 > 2
    assert (now("members_fit"), now("redundancy"), now("drained")) == (3, 1, 0)
    leader.hear(leader.rules.peers[0], Report(peer_state(fit=False)))
    assert (now("members_fit"), now("redundancy")) == (2, 1)
    leader.feed(Drain(1, drained=True, because="disk"))
    assert (now("members_fit"), now("drained")) == (1, 1)


class Counted(Member):
    """A member whose metrics see every step, as the daemon's do."""

    metrics = Metrics()

    def feed(self, event: Event) -> tuple[Effect, ...]:
        before = self.state
        effects = super().feed(event)
        self.metrics.stepped(before, self.state)
        return effects


def test_a_failover_is_measured_from_the_last_heartbeat_to_the_start_of_the_scheduler() -> None:
    member = Counted(rules_of(arbitration=Arbitration.NONE))
    member.wait(3000)
    member.follow(member.rules.peers[0], 65)
    heard = member.now
    member.wait(3500)
    member.feed(Persisted(member.state.record.serial))
    assert member.role() is Role.LEADER
    running = ControlleeChanged(member.state.term, ControlleeState.RUNNING, pid=1)
    member.feed(running)
    text = member.metrics.text(member.rules, member.state, member.now).decode()
    assert value(text, "hadelect_failover_seconds_count") == 1
    assert value(text, "hadelect_failover_seconds_sum") == (member.now - heard) / 1000 == 3.5


def test_a_replication_peer_is_unreachable_if_either_side_says_so() -> None:
    name = f'hadelect_peer_replica_unreachable{{peer="{C}"}}'
    state = replace(follower(), replica=THEIRS, replica_at=NOW)
    reached = replace(state.peer(C), heard_at=NOW, copy_reported_at=NOW)

    def shown(ours: Replica, theirs: Replica) -> float:
        peer = replace(reached, peer_state=replace(LEADS, role=Role.PASSIVE, replica=theirs))
        told = replace(with_peer(state, peer), replica=ours)
        return value(used_metrics().text(RULES, told, NOW).decode(), name)

    assert shown(THEIRS, THEIRS) == 0
    assert shown(replace(THEIRS, unreachable=((C, "no answer"),)), THEIRS) == 1
    assert shown(THEIRS, replace(THEIRS, unreachable=((RULES.me, "no answer"),))) == 1
    assert isnan(value(used_metrics().text(RULES, state, NOW).decode(), name))


def test_a_pause_shows_who_asked_why_and_until_when() -> None:
    metrics, because = Metrics(), 'new "core" switch\\\n(alice)'

    def shown(hold):
        text = metrics.text(replace(RULES, hold=hold), follower(), NOW).decode()
        (family,) = (f for f in text_string_to_metric_families(text) if "paused_until" in f.name)
        return [(sample.labels, sample.value) for sample in family.samples]

    assert shown(Hold(A, True, because, 1, 7201)) == [({"holder": A, "because": because}, 7201)]
    assert shown(Hold(A, True, "why", 1)) == [({"holder": A, "because": "why"}, float("inf"))]
    assert shown(None) == []


def test_warnings_about_copies_are_counted() -> None:
    """The warnings of peers are included, so that one member alone can raise the alert."""
    state = replace(follower(), replica=Replica(warnings=(some_fault("one"),)), replica_at=NOW)
    warned = replace(
        LEADS,
        role=Role.PASSIVE,
        replica=Replica(warnings=(some_fault("one"), some_fault("two"))),
    )
    state = with_peer(
        state, replace(state.peer(C), heard_at=NOW, copy_reported_at=NOW, peer_state=warned)
    )
    text = used_metrics().text(RULES, state, NOW).decode()
    assert value(text, "hadelect_replica_warnings") == 1
    assert value(text, f'hadelect_peer_replica_warnings{{peer="{C}"}}') == 2
