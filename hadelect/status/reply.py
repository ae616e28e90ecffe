"""Turns the state of one member into its view of the pool. Any thread may call these functions."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from hadelect.core import vocabulary
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import Controllee, PeerState
from hadelect.core.queries.copies import copy_now, copy_of
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.misfits import misfit_leaders
from hadelect.core.queries.peers import leads, reached, reaches
from hadelect.core.replication.versions import Replica
from hadelect.core.scheduler.start_gate import needs_consent
from hadelect.core.self_report import peer_state_of
from hadelect.core.state import Check, PeerView, State
from hadelect.core.texts.explain import misfits, recent_ends, two_leaders
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import (
    because,
    end_of,
    held,
    promise_in_words,
    refused,
)
from hadelect.core.vocabulary import (
    LOCK,
    ActionKind,
    ControlleeState,
    Millis,
    Name,
    PoolSettings,
    Role,
    Rules,
    seconds,
)
from hadelect.faults.notices import put_notices, warnings
from hadelect.faults.rows import UNREACHABLE, named
from hadelect.net.wire import put_hold
from hadelect.pb.control_pb2 import (
    Agreement,
    CheckStatus,
    ControlleeStatus,
    MemberStatus,
    Notice,
    PoolProposal,
    ReplicaStatus,
    StatusReply,
)
from hadelect.status import takeover
from hadelect.status.takeover import failures_survived
from hadelect.system.clock import stamp_of

NOBODY_FIT = "no leader: no member that is reachable is fit and undrained"

Digests = Mapping[Name, str]  # The hash of its configuration that each peer has sent.


@frozen_struct
class Facts:
    """The inputs of a member's status that are not in the core's state."""

    rules: Rules
    version: str
    config_digest: str
    file: PoolSettings  # The lists and the lease in this member's hadelect.conf.
    notices: tuple[Notice, ...] = ()
    # Each peer's own words on how its file differs from the agreed lists.
    other_files: tuple[tuple[Name, str], ...] = ()


def status_of(facts: Facts, digests: Digests, state: State, now: Millis) -> StatusReply:
    """Return the status of the pool as this member sees it, with one row for each member."""
    rules, hold = facts.rules, _shown_hold(facts.rules, state, now)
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
        promise=promise_in_words(rules, left),
        failures_left=0 if rules.hold else left,
        agreed=_agreement(facts, state),
        paused=put_hold(hold) if hold else None,
    )
    put_notices(reply, [*facts.notices, *_warnings(facts, digests, state, now)])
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


def _shown_hold(rules: Rules, state: State, now: Millis) -> vocabulary.Hold | None:
    """Return the pause or `disable` that the status shows, or None if there is none.

    Even after its time limit, a hold is shown while its holder leads and has not ended it.
    """
    agreed = state.record.config.hold if state.record.config else None
    is_kept = agreed and agreed.holder == state.leader and leader_lives(state, now)
    return agreed if is_kept else rules.hold


def held_in_words(rules: Rules, state: State, now: Millis) -> str:
    """Return the warning that the pool is paused or disabled, or "" if it is not."""
    known = _shown_hold(rules, state, now)
    if known is None:
        return ""
    until = f" until {stamp_of(known.until)}" if known.until else ""
    words = f"{held(known)} since {stamp_of(known.since)}{until}: {known.because}"
    holder = known.holder
    if rules.holds or leader_lives(state, now):
        is_near = rules.holds or holder in reached(rules, state, now)
        return f"{words}; `{end_of(known)}`{'' if is_near else f' on {holder}'} ends this"
    if holder in reached(rules, state, now):
        return f"{words}; {holder} does not lead yet: `{HADELECT} explain {holder}` says why"
    if known.until:  # The others wait a fifth longer than the holder.
        free_at = known.until + (known.until - known.since) // 5
        words += f"; without {holder} it ends by itself, not before {stamp_of(free_at)}"
    return (
        f"{words}; {holder} does not answer: start hadelect there, or repair its network; if that"
        f" machine is gone for good, switch it off, then type `{end_of(known)} --lost {holder}`"
    )


def _agreement(facts: Facts, state: State) -> Agreement | None:
    config = state.record.config
    if config is None:
        return None
    return Agreement(
        term=config.term,
        number=config.number,
        changing=config.before is not None,
        now=_proposal(config.now),
        file=_proposal(facts.file),
    )


def _proposal(settings: PoolSettings) -> PoolProposal:
    return PoolProposal(
        members=settings.members,
        witnesses=settings.witnesses,
        lease_seconds=settings.lease_ms / 1000,
    )


def file_difference(file: PoolProposal, now: PoolProposal) -> str:
    """Return in a few words how `file` differs from the agreed settings (`now`), or ""."""
    ours, theirs = ([*one.members, *one.witnesses] for one in (file, now))
    lacks = [name for name in theirs if name not in ours]
    more = [name for name in ours if name not in theirs]
    parts = [f"lacks {' '.join(lacks)}"] if lacks else []
    parts += [f"also has {' '.join(more)}"] if more else []
    if not parts and (file.members, file.witnesses) != (now.members, now.witnesses):
        parts = [f"another order: {' '.join(ours)}"]
    if file.lease_seconds != now.lease_seconds:
        parts.append(f"HAD_LEASE_DURATION = {file.lease_seconds:g}")
    return ", ".join(parts)


def own_file_difference(facts: Facts, state: State) -> str:
    """Return `file_difference` for this member, or "" if the pool has agreed on nothing yet."""
    agreed = _agreement(facts, state)
    return file_difference(agreed.file, agreed.now) if agreed else ""


def file_warning(names: Iterable[Name], differs: str, rules: Rules) -> str:
    """Return the warning that hadelect.conf on these members differs from the agreed settings."""
    return (
        f"the file of {', '.join(names)} differs from the lists and the lease"
        f" ({seconds(rules.lease_ms):g} s) that the pool agreed on: {differs}; correct it and type"
        f" `{HADELECT} reload` there, or, if it is right, `{HADELECT} member apply`"
    )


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
    row.unfit_because = peer_state.unfit_because
    row.unready_because = peer_state.unready_because
    row.faults.extend(peer_state.faults)
    row.unfit_name, row.unready_name = peer_state.unfit_name, peer_state.unready_name
    row.fault_names.extend(peer_state.fault_names)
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


def _warnings(facts: Facts, digests: Digests, state: State, now: Millis) -> Iterator[Notice]:
    rules, me = facts.rules, facts.rules.me
    if hold := _shown_hold(rules, state, now):
        name = FaultName.PAUSED if hold.is_pause else FaultName.DISABLED
        yield Notice(name=name, text=held_in_words(rules, state, now))
    yield from _other_configurations(facts, digests, state, now)
    for peer in state.peers:
        if peer.refused_because:
            name = (
                FaultName.LOCK_OUT_OF_REACH if peer.name == LOCK else FaultName.INCOMPATIBLE_MEMBER
            )
            yield from warnings(
                name, [because(refused(peer.name, peer.refused_because))], peer.name
            )
        elif reaches(rules, peer, now) and peer.version not in ("", facts.version):
            text = f"{peer.name} runs version {peer.version}, this member {facts.version}"
            yield Notice(name=FaultName.RELEASE_DIFFERS, text=text, member=peer.name)
    yield from warnings(FaultName.PROBE_FAILS, _probe_warning(rules, state.check), me)
    heard = {peer.name: peer.peer_state for peer in state.peers if reaches(rules, peer, now)}
    reports = {me: state.service} | {name: says and says.service for name, says in heard.items()}
    for member, report in reports.items():
        for label, _, text in named(report.warnings, report.warning_names) if report else ():
            yield Notice(name=label, text=text, member=member)
    copies = {me: state.replica} | {name: says and says.replica for name, says in heard.items()}
    for member, copy in copies.items():
        if copy and copy.link_warning:
            yield from warnings(FaultName.STATE_LINK, [f"on {member}: {copy.link_warning}"], member)
    yield from warnings(FaultName.SCHEDULER_EXITS, _exits(rules, state, now), me)
    yield from warnings(FaultName.TWO_LEADERS, map(because, two_leaders(rules, state, now)))
    yield from warnings(FaultName.INCOMPATIBLE_MEMBER, map(because, misfits(rules, state)))
    led = state.role is Role.LEADER or any(leads(rules, peer, now) for peer in state.peers)
    if not (led or hold or _is_shut_out(rules, state) or _anybody_fit(rules, state, now)):
        yield Notice(name=FaultName.NOBODY_MAY_LEAD, text=NOBODY_FIT)


def _exits(rules: Rules, state: State, now: Millis) -> Iterator[str]:
    """Yield a warning if the leader's scheduler has exited repeatedly, even if it runs now."""
    ends = recent_ends(rules, state, now) if state.role is Role.LEADER else 0
    if ends > 1:
        yield (
            f"{rules.identity.controllee} ended {ends} times within"
            f" {seconds(rules.restart_window_ms):g} s: `{HADELECT} history --member {rules.me}`"
            " says why"
        )


def _other_configurations(
    facts: Facts, digests: Digests, state: State, now: Millis
) -> Iterator[Notice]:
    """Yield warnings about reachable members whose lists, lease or other variables differ."""
    rules = facts.rules
    there = {rules.me, *reached(rules, state, now)}
    files = {**dict(facts.other_files), rules.me: own_file_difference(facts, state)}
    known = {**digests, rules.me: facts.config_digest}
    # The hash covers the lists and the lease too, so it is compared only among members whose files
    # agree in these. All members yield the same texts.
    alike: dict[str, list[Name]] = {}
    for name in rules.voters:
        if name in there:
            alike.setdefault(files.get(name, ""), []).append(name)
    for differs, names in alike.items():
        if differs:
            text = file_warning(names, differs, rules)
            yield Notice(name=FaultName.MEMBER_LIST_DIFFERS, text=text)
        yield from warnings(FaultName.CONFIG_DIFFERS, _other_digests(names, known))


def _other_digests(names: list[Name], digests: Digests) -> Iterator[str]:
    """Yield one warning that names the members whose hash differs from the most common one."""
    groups: dict[str, list[Name]] = {}
    for name in names:
        if digest := digests.get(name):
            groups.setdefault(digest, []).append(name)
    if len(groups) > 1:
        usual = max(groups, key=lambda digest: len(groups[digest]))
        odd = [f"{name} ({one})" for one in groups if one != usual for name in groups[one]]
        yield (
            f"{', '.join(odd)} {'has' if len(odd) == 1 else 'have'} another configuration than"
            f" {', '.join(groups[usual])} ({usual}):"
            f" compare what `{HADELECT} check config --format json` says on them"
        )


def outdated_program(rules: Rules, controllee: Controllee) -> Iterator[str]:
    """Yield a warning if the running scheduler's program file was deleted, as by an upgrade."""
    if controllee.state is not ControlleeState.RUNNING:
        return
    with contextlib.suppress(OSError):
        if Path(f"/proc/{controllee.pid}/exe").readlink().name.endswith(" (deleted)"):
            yield (
                f"the program of {rules.identity.controllee} on {rules.me} was replaced:"
                f" `{HADELECT} restart` starts the new one"
            )


def _probe_warning(rules: Rules, check: Check) -> Iterator[str]:
    """Yield a warning if a probe of the scheduler has ended, and the last one has not passed."""
    # The core does not store a failure during <X>_START_GRACE. Such a failure is recognised by the
    # next probe being due later than the first.
    first_due = check.grace_until - rules.start_grace_ms
    if check.because:
        yield f"{check.because}; {check.failures} in a row"
    elif not check.passed and check.due is not None and check.due > first_due:
        name, grace = rules.identity.controllee, seconds(rules.start_grace_ms)
        yield (
            f"no probe of {name} has passed yet, the log of {rules.me} says why; failures do not"
            f" count in the first {grace:g} s ({name}_START_GRACE)"
        )


def _is_shut_out(rules: Rules, state: State) -> bool:
    """Return whether this member refuses another member as incompatible, or is no member itself.

    In both cases, there may be a leader of which this member knows nothing.
    """
    refuses = any(peer.refused_because for peer in state.peers if peer.name in rules.voters)
    return refuses or rules.me not in rules.voters


def _anybody_fit(rules: Rules, state: State, now: Millis) -> bool:
    own = not unfit_because(rules, state) and not state.record.drained
    return own or any(
        peer.peer_state is not None
        and peer.peer_state.fit
        and not peer.peer_state.drained
        and reaches(rules, peer, now)
        for peer in state.peers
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
            problem=replica.problem,
            unreachable=[name for name, _ in replica.unreachable],
            warnings=replica.warnings,
            fetched_percent=replica.fetched_percent,
            problem_name=replica.problem_name,
            warning_names=replica.warning_names,
            unreachable_because=[why for _, why in replica.unreachable],
        )
    )
