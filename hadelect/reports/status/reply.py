"""Turns the state of one member into its view of the pool. Any thread may call these functions."""

from hadelect.core.messages import Controllee, PeerState
from hadelect.core.queries.copies import copy_now, copy_of
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.misfits import misfit_leaders
from hadelect.core.queries.peers import reaches
from hadelect.core.replication.versions import Replica
from hadelect.core.reported_fault import labels_of, texts_of
from hadelect.core.scheduler.start_gate import needs_consent
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Check, PeerView, State
from hadelect.core.texts.sentences import promise_in_words
from hadelect.core.vocabulary import ActionKind, Millis, Name, Role, Rules, seconds
from hadelect.net.wire import HOLD
from hadelect.pb.control_pb2 import (
    CheckStatus,
    ControlleeStatus,
    LeftBehindStatus,
    MemberStatus,
    ReplicaStatus,
    StatusReply,
)
from hadelect.reports.faults.notices import put_notices
from hadelect.reports.faults.rows import UNREACHABLE
from hadelect.reports.status import takeover
from hadelect.reports.status.agreement import agreement_of
from hadelect.reports.status.facts import Digests, Facts
from hadelect.reports.status.pool_warnings import shown_hold, warnings_of
from hadelect.reports.status.takeover import failures_survived
from hadelect.system.clock import stamp_of


def status_of(facts: Facts, digests: Digests, state: State, now: Millis) -> StatusReply:
    """Return the status of the pool as this member sees it, with one row for each member."""
    rules, hold = facts.rules, shown_hold(facts.rules, state, now)
    leader = state.leader if leads_or_follows(state, now) else None
    rows = {peer.name: _peer_row(facts, digests, state, peer, now) for peer in state.peers}
    rows[rules.me] = _own_row(facts, state, now)
    for name in misfit_leaders(rules, state, now) if leader else ():
        rows[name].role = Role.LEADER.value
    _put_takeover(rules, state, now, rows)
    left = failures_survived(rules, state, now)
    reply = StatusReply(
        pool=rules.identity.pool,
        leader=leader or "",
        term=state.term,
        arbitration=rules.identity.arbitration.value,
        answered_by=rules.me,
        members=[rows[name] for name in rules.voters],
        promise=promise_in_words(rules, left, may_escape=facts.may_escape),
        failures_left=0 if rules.hold else left,
        agreed=agreement_of(facts, state),
        paused=HOLD.put(hold) if hold else None,
    )
    put_notices(reply, [*facts.notices, *warnings_of(facts, digests, state, now)])
    return reply


def _put_takeover(rules: Rules, state: State, now: Millis, rows: dict[Name, MemberStatus]) -> None:
    """Add to each standby's row what would stand in its way if the leader failed now."""
    said = takeover.reports(rules, state, now)
    for name in rules.identity.members:
        if name not in said or said[name].role is Role.LEADER:
            continue
        row, copy = rows[name], said[name].replica
        if copy is not None:
            row.replica.needs_consent = needs_consent(rules, state, copy)
        row.too_few_voters = not takeover.would_be_elected(rules, said, name)
        row.lacks_votes_of.extend(takeover.lacks_votes_of(rules, said, name))


def leads_or_follows(state: State, now: Millis) -> bool:
    """Return whether this member leads, or follows a leader that it still believes to be alive."""
    return state.role is Role.LEADER or leader_lives(state, now)


def _own_row(facts: Facts, state: State, now: Millis) -> MemberStatus:
    rules, peer_state = facts.rules, peer_state_of(facts.rules, state, now)
    row = _row(rules, rules.me, facts.version, facts.config_digest)
    _put_lasting(row, peer_state)
    _put_peer_state(rules, row, peer_state)
    row.last_heard_seconds = 0.0
    row.controllee.check.CopyFrom(_check(rules, state.check))
    put_replica(row, copy_now(state, now))
    return row


def _check(rules: Rules, check: Check) -> CheckStatus:
    """Return the result of the scheduler's probes on this member, for the status."""
    if ActionKind.CHECK not in rules.actions or (check.due is None and not check.id):
        return CheckStatus(state="none")
    if check.failures:
        verdict = "failing"
    else:
        verdict = "passing" if check.passed and not check.because else "unknown"
    return CheckStatus(state=verdict, failures=check.failures, because=check.because)


def _peer_row(
    facts: Facts, digests: Digests, state: State, peer: PeerView, now: Millis
) -> MemberStatus:
    rules = facts.rules
    row = _row(rules, peer.name, peer.version, digests.get(peer.name, ""))
    if peer.heard_at >= 0:
        row.last_heard_seconds = (now - peer.heard_at) / 1000
    row.role = UNREACHABLE
    if peer.peer_state is not None:
        _put_lasting(row, peer.peer_state)
        put_replica(row, copy_of(state, peer, now))
        if reaches(rules, peer, now):
            _put_peer_state(rules, row, peer.peer_state)
    return row


def _put_lasting(row: MemberStatus, peer_state: PeerState) -> None:
    """Copy the parts of a member's last report that are shown even while it is unreachable."""
    row.drained, row.drained_because = peer_state.drained, peer_state.drained_because
    row.term = peer_state.term


def _put_peer_state(rules: Rules, row: MemberStatus, peer_state: PeerState) -> None:
    """Copy the parts of a member's report that are valid only while it is reachable."""
    row.role = peer_state.role.value
    row.reachable = True
    row.fit = peer_state.fit
    row.unfit_name, row.unfit_because = peer_state.unfit.name, peer_state.unfit.text
    row.unready_name, row.unready_because = peer_state.unready.name, peer_state.unready.text
    row.faults.extend(texts_of(peer_state.faults))
    row.fault_names.extend(labels_of(peer_state.faults))
    row.mute = peer_state.vote_embargoed
    row.leader = peer_state.leader or ""
    row.hears.extend(peer_state.hears)
    row.controllee.CopyFrom(_controllee(rules, peer_state.controllee))


def _row(rules: Rules, name: Name, version: str, digest: str) -> MemberStatus:
    return MemberStatus(
        member=name,
        priority=rules.priority(name),
        primary=name == rules.primary,
        version=version,
        config_digest=digest,
        witness=name in rules.identity.witnesses,
    )


def _controllee(rules: Rules, controllee: Controllee) -> ControlleeStatus:
    return ControlleeStatus(
        name=controllee.name or rules.identity.controllee,
        state=controllee.state.value,
        pid=controllee.pid,
        since=controllee.since,
        restarts=controllee.restarts,
    )


def put_replica(row: MemberStatus, replica: Replica | None) -> None:
    if replica is None:
        return
    version = replica.version
    row.replica.CopyFrom(
        ReplicaStatus(
            version=str(version or ""),
            digest=version.digest if version else "",
            lag_seconds=seconds(replica.lag_ms),
            known=str(replica.known or ""),
            ready=replica.ready,
            problem=replica.problem.text,
            unreachable=[name for name, _ in replica.unreachable],
            warnings=texts_of(replica.warnings),
            fetched_percent=replica.fetched_percent,
            prepared_files=replica.prepared_files,
            problem_name=replica.problem.name,
            warning_names=labels_of(replica.warnings),
            unreachable_because=[why for _, why in replica.unreachable],
            left_behind=[
                LeftBehindStatus(name=one.name, path=one.path, saved_at=stamp_of(one.saved_at))
                for one in replica.left_behind
            ],
        )
    )
