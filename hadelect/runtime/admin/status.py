"""This file turns the state of one member into its view of the pool: a StatusReply, JSON, or a page
of text.

1. The functions change nothing, so any thread may call them.
2. Users' scripts rely on the names and the nesting of the JSON, so keys are only ever added.
"""

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from enum import StrEnum, auto
from pathlib import Path
from typing import Any

from hadelect.core import vocabulary
from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import Controllee, PeerState
from hadelect.core.queries import (
    UNKNOWN_LAG_SECONDS,
    copy_now,
    copy_of,
    lag_in_words,
    leader_lives,
    leads,
    misfit_leaders,
    peer_state_of,
    reached,
    reaches,
    seconds,
    unfit_because,
)
from hadelect.core.replication.versions import Replica, Version, conflicting
from hadelect.core.scheduler.start_gate import replicas
from hadelect.core.state import Check, PeerView, State
from hadelect.core.texts.explain import explain, explain_peer, misfits, recent_ends, two_leaders
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.core.texts.sentences import Fact as Value
from hadelect.core.texts.sentences import (
    Reason,
    because,
    end_of,
    explained,
    held,
    promise_in_words,
    refused,
)
from hadelect.core.vocabulary import (
    ActionKind,
    ControlleeState,
    Millis,
    Name,
    PoolSettings,
    Role,
    Rules,
)
from hadelect.pb.control_pb2 import (
    Agreement,
    CheckStatus,
    ControlleeStatus,
    ExplainReply,
    Fact,
    Hold,
    MemberStatus,
    PoolProposal,
    ReasonLine,
    ReplicaStatus,
    StatusReply,
    TaggedWarning,
)
from hadelect.runtime.admin.health import (
    LEADER,
    RUNNING,
    UNREACHABLE,
    Fault,
    FaultKind,
    add_warnings,
    hold_warning,
    how_it_starts,
    is_held_back,
    judge_pool,
    leaders_copy_warning,
    link_warning,
    other_warnings,
)
from hadelect.runtime.net.wire import put_hold
from hadelect.runtime.telemetry.redundancy import failures_survived, unusable_copies

NOBODY_FIT = "no leader: no member that is reachable is fit and undrained"

Digests = Mapping[Name, str]  # These are the configuration digests that the peers have sent.


@frozen_struct
class Facts:
    """A Facts holds the inputs of a member's status that are not in the core's state.

    These are the rules, hadelect's version, the hash of the configuration, the members and the
    lease in hadelect.conf, and warnings from outside the core, such as that the certificate expires
    soon.
    """

    rules: Rules
    version: str
    config_digest: str
    file: PoolSettings  # These are the lists and the lease in this member's hadelect.conf.
    warnings: tuple[str | TaggedWarning, ...] = ()
    # `other_files` has, for each peer, its own words on how its file differs from the agreed lists.
    other_files: tuple[tuple[Name, str], ...] = ()


def status_of(facts: Facts, digests: Digests, state: State, now: Millis) -> StatusReply:
    """Return the status of the pool as this member sees it, with one row for each member.

    `facts` has this member's rules, version and warnings. `digests` maps each peer to the hash of
    its configuration, as the peer has sent it.
    """
    rules, hold = facts.rules, _shown_hold(facts.rules, state, now)
    leader = state.leader if leads_or_follows(state, now) else None
    rows = {peer.name: _peer_row(facts, digests, state, peer, now) for peer in state.peers}
    rows[rules.me] = _own_row(facts, state, now)
    for name in misfit_leaders(rules, state, now) if leader else ():
        rows[name].role = Role.LEADER.value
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
    add_warnings(reply, [*facts.warnings, *_warnings(facts, digests, state, now)])
    return reply


def _shown_hold(rules: Rules, state: State, now: Millis) -> vocabulary.Hold | None:
    """Return the pause or `disable` that the status shows, or None if there is none.

    Even after its time limit, it is returned while the leader has not ended it. That applies only
    if the leader is alive, and is the head node on which the pause or `disable` keeps the
    scheduler.
    """
    agreed = state.record.config.hold if state.record.config else None
    is_kept = agreed and agreed.holder == state.leader and leader_lives(state, now)
    return agreed if is_kept else rules.hold


def held_in_words(rules: Rules, state: State, now: Millis) -> str:
    """Return a warning that says since when the pool is paused or disabled, why, and how to end
    that. Return "" if it is not.
    """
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


def stamp_of(seconds: int) -> str:
    """Return these seconds since 1970 as a time in UTC, such as "2026-11-25T17:01:22Z"."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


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
    """Return in a few words how a member's hadelect.conf differs from what the pool agreed on.

    `file` and `now` hold the head nodes, the witnesses and the lease: those of the file, and the
    agreed ones. Return "" if they are equal.
    """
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
    """Return in a few words how this member's hadelect.conf differs from what the pool agreed on.

    The members and the lease in the file (`facts.file`) are compared with the agreed ones in
    `state`. An example is "lacks cm3:51450". Return "" if they are equal, or if the pool has not
    agreed on any yet.
    """
    agreed = _agreement(facts, state)
    return file_difference(agreed.file, agreed.now) if agreed else ""


def file_warning(names: Iterable[Name], differs: str, rules: Rules) -> str:
    """Return the warning that hadelect.conf on these members differs from what the pool agreed on.

    `differs` says how the lists of members or the lease differ.
    """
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
    """Return the result of the scheduler's probes on this member, for the status.

    The result's field `state` is one of these:

    - "none" if no probe is configured, or if none is due or running.
    - "failing" if a probe has failed, and none has passed since.
    - "passing" if the last probe has passed.
    - "unknown" otherwise, for example while no probe has passed yet during <X>_START_GRACE.
    """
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
    """Copy a member's term, and whether and why it is drained, from its last report into `row`.

    The status shows these values even if the member is unreachable.
    """
    row.drained, row.drained_because = peer_state.drained, peer_state.drained_because
    row.term = peer_state.term


def _put_peer_state(rules: Rules, row: MemberStatus, peer_state: PeerState) -> None:
    """Copy into `row` the parts of a member's report that are valid only while it is reachable,
    such as its role.
    """
    row.role = peer_state.role.value
    row.reachable = True
    row.fit = peer_state.fit
    row.unfit_because = peer_state.unfit_because
    row.unready_because = peer_state.unready_because
    row.faults.extend(peer_state.faults)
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


def _warnings(
    facts: Facts, digests: Digests, state: State, now: Millis
) -> Iterator[str | TaggedWarning]:
    rules = facts.rules
    if paused := held_in_words(rules, state, now):
        yield TaggedWarning(kind=TaggedWarning.KIND_HOLD, text=paused)
    yield from _other_configurations(facts, digests, state, now)
    for peer in state.peers:
        if peer.refused_because:
            yield because(refused(peer.name, peer.refused_because))
        elif reaches(rules, peer, now) and peer.version not in ("", facts.version):
            yield f"{peer.name} runs version {peer.version}, this member {facts.version}"
    yield from _probe_warning(rules, state.check)
    heard = [peer.peer_state for peer in state.peers if reaches(rules, peer, now)]
    for report in filter(None, (state.service, *(says.service for says in heard if says))):
        yield from report.warnings
    ends = recent_ends(rules, state, now) if state.role is Role.LEADER else 0
    if ends > 1:  # The scheduler may be running now, but it may exit again.
        yield (
            f"{rules.identity.controllee} ended {ends} times within"
            f" {seconds(rules.restart_window_ms):g} s: `{HADELECT} history --member {rules.me}`"
            " says why"
        )
    yield from (because(one) for one in two_leaders(rules, state, now))
    yield from (because(one) for one in misfits(rules, state))
    yield from replica_warnings(rules, state, now)
    led = state.role is Role.LEADER or any(leads(rules, peer, now) for peer in state.peers)
    if not (led or paused or _is_shut_out(rules, state) or _anybody_fit(rules, state, now)):
        yield TaggedWarning(kind=TaggedWarning.KIND_NOBODY_FIT, text=NOBODY_FIT)


def _other_configurations(
    facts: Facts, digests: Digests, state: State, now: Millis
) -> Iterator[str]:
    """Yield warnings about reachable members whose configurations differ. There are two kinds.

    One names the members whose hadelect.conf has other members, or another lease, than the pool has
    agreed on. The other names the members that differ from the rest in other variables. That is
    seen from `digests`, which maps each peer to the hash of its configuration.
    """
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
            yield file_warning(names, differs, rules)
        yield from _other_digests(names, known)


def _other_digests(names: list[Name], digests: Digests) -> Iterator[str]:
    """Yield one warning if the members in `names` do not all have the same configuration.

    `digests` maps a member to the hash of its configuration. The warning names the members whose
    hash differs from the most common one.
    """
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
    """Yield a warning if the running scheduler's program file was deleted, as happens in an upgrade
    of its package.
    """
    if controllee.state is not ControlleeState.RUNNING:
        return
    with contextlib.suppress(OSError):
        if Path(f"/proc/{controllee.pid}/exe").readlink().name.endswith(" (deleted)"):
            yield (
                f"the program of {rules.identity.controllee} on {rules.me} was replaced:"
                f" `{HADELECT} restart` starts the new one"
            )


def _probe_warning(rules: Rules, check: Check) -> Iterator[str]:
    """Yield a warning if the last probe of the scheduler has not passed.

    Yield nothing if it has passed, or if no probe has ended yet.
    """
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


# --- The status as JSON, for scripts ---


def status_dict(reply: StatusReply) -> dict[str, Any]:
    """Return the status as the JSON of `hadelect status` and /status.json.

    An unknown value is None, never a missing key.
    """
    return {
        "pool": reply.pool,
        "leader": reply.leader or None,
        "term": reply.term,
        "arbitration": reply.arbitration or None,
        "promise": reply.promise or None,
        "failures_left": reply.failures_left if reply.HasField("failures_left") else None,
        "paused": _paused_dict(reply.paused) if reply.HasField("paused") else None,
        "service_address": reply.service_address or None,
        "answered_by": reply.answered_by or None,
        "members": [_member_dict(row) for row in reply.members],
        "faults": list(judge_pool(reply).faults),
        "warnings": list(reply.warnings),
        "notes": list(reply.notes),
        "tagged": [_tagged_dict(one) for one in reply.tagged],
        "agreed": _agreed_dict(reply.agreed) if reply.HasField("agreed") else None,
        "page": _page_dict(reply),
    }


def _tagged_dict(one: TaggedWarning) -> dict[str, Any]:
    kind = TaggedWarning.Kind.Name(one.kind) if one.kind in TaggedWarning.Kind.values() else None
    return {"kind": kind, "text": one.text, "member": one.member, "because": one.because}


def _paused_dict(known: Hold) -> dict[str, Any]:
    return {
        "holder": known.holder,
        "kind": "paused" if known.untouched else "disabled",
        "because": known.because,
        "since": stamp_of(known.since),
        "until": stamp_of(known.until) if known.until else None,
    }


def _agreed_dict(agreed: Agreement) -> dict[str, Any]:
    return {
        "term": agreed.term,
        "number": agreed.number,
        "changing": agreed.changing,
        "now": _proposal_dict(agreed.now),
        "file": _proposal_dict(agreed.file),
    }


def _proposal_dict(proposal: PoolProposal) -> dict[str, Any]:
    return {
        "members": list(proposal.members),
        "witnesses": list(proposal.witnesses),
        "lease_seconds": proposal.lease_seconds,
    }


def _member_dict(row: MemberStatus) -> dict[str, Any]:
    heard = row.last_heard_seconds if row.HasField("last_heard_seconds") else None
    return {
        "member": row.member,
        "priority": row.priority if row.HasField("priority") else None,
        "primary": row.primary,
        "role": row.role,
        "reachable": row.reachable,
        "fit": row.fit,
        "unfit_because": row.unfit_because,
        "drained": row.drained,
        "drained_because": row.drained_because,
        "unready_because": row.unready_because,
        "faults": list(row.faults),
        "mute": row.mute,
        "term": row.term,
        "leader": row.leader or None,
        "last_heard_seconds": None if heard is None else round(heard, 3),
        "hears": list(row.hears),
        "version": row.version or None,
        "config_digest": row.config_digest or None,
        "witness": row.witness,
        "proved_at": stamp_of(row.proved_at) if row.proved_at else None,
        "controllee": _controllee_dict(row.controllee),
        "replica": replica_dict(row),
    }


def _controllee_dict(controllee: ControlleeStatus) -> dict[str, Any]:
    return {
        "name": controllee.name or None,
        "state": controllee.state or None,
        "pid": controllee.pid or None,
        "since": controllee.since or None,
        "restarts": controllee.restarts,
        "check": _check_dict(controllee.check) if controllee.HasField("check") else None,
    }


def _check_dict(check: CheckStatus) -> dict[str, Any]:
    return {"state": check.state, "failures": check.failures, "because": check.because}


# --- What the web page shows where ---
#
# Each fault stands once: in the banner if possible, else among the warnings, else beside its
# member. That is decided here, so that the page's script does not have to read any text.


class Situation(StrEnum):
    """A Situation is the pool's overall condition, such as running, paused or without a leader.

    It selects the headline of the web page.
    """

    TWO_LEADERS = auto()
    NO_LEADER = auto()
    LEADER_OUT_OF_REACH = auto()
    NO_SCHEDULER = auto()
    PAUSED = auto()
    RUNNING = auto()


@frozen_struct
class BannerLine:
    """A BannerLine is one line below the headline of the web page, which states a problem or gives
    advice.

    It may end with a command for the operator to type.
    """

    text: str
    fault: Fault | None = None  # The page says since when this fault lasts.
    command: str = ""  # The page shows `command` after `text`, and shortens no name in it.


def _page_dict(reply: StatusReply) -> dict[str, Any]:
    """Return the part of the status JSON that tells the web page which texts to show where.

    `situation` selects the headline. `banner` has the lines right below the headline, such as
    faults. `below` has the warnings that the banner does not already state. `below_stale` has all
    warnings, and replaces `below` when the member stops answering the browser.
    """
    situation, faults = _situation(reply), judge_pool(reply).details
    banner = _banner(reply, situation, faults)
    above = [line.text for line in banner]
    alarms = [fault.text for fault in faults if fault.kind is FaultKind.ALARM]
    warnings = [*alarms, *reply.warnings, *reply.notes]
    away = {row.member for row in reply.members if not row.reachable}
    in_other_words = {
        one.text
        for one in reply.tagged
        if one.kind == TaggedWarning.KIND_NOBODY_FIT
        or (one.kind == TaggedWarning.KIND_UNREACHABLE and one.member in away)
        or (one.kind == TaggedWarning.KIND_HOLD and situation is Situation.PAUSED)
    }
    rest = [text for text in warnings if text not in in_other_words and not _is_quoted(text, above)]
    return {
        "situation": situation.value,
        "banner": list(_banner_dicts(banner)),
        "below": {"warnings": rest, "quoted": _quoted_causes(reply, [*above, *rest])},
        "below_stale": {"warnings": warnings, "quoted": _quoted_causes(reply, warnings)},
    }


def _situation(reply: StatusReply) -> Situation:
    leader = next((row for row in reply.members if row.member == reply.leader), None)
    if sum(row.role == LEADER for row in reply.members) > 1:
        return Situation.TWO_LEADERS
    if not reply.leader:
        return Situation.NO_LEADER
    if leader is None or not leader.reachable:
        return Situation.LEADER_OUT_OF_REACH
    if leader.controllee.state != RUNNING:
        return Situation.NO_SCHEDULER
    return Situation.PAUSED if reply.HasField("paused") else Situation.RUNNING


def _banner(reply: StatusReply, situation: Situation, faults: Iterable[Fault]) -> list[BannerLine]:
    """Return the lines that the web page shows below its headline: the pool's faults, and what to
    do.

    `situation` is the condition that the headline states, such as "paused". A fault that says the
    same is left out.
    """
    if situation is Situation.NO_LEADER:
        return list(_why_nobody_leads(reply))
    if situation is Situation.TWO_LEADERS:
        return [BannerLine(text) for text in reply.warnings]
    lines, in_headline = [], set()
    if not any(how_it_starts(reply, row) for row in reply.members if row.member == reply.leader):
        in_headline.add(FaultKind.SCHEDULER)
    if situation is Situation.PAUSED:
        in_headline.add(FaultKind.HOLD)
        end = f"{HADELECT} {'resume' if reply.paused.untouched else 'enable'}"
        lines.append(BannerLine("To end this, on any member:", command=end))
    shown = (fault for fault in faults if fault.kind not in in_headline)
    return lines + [BannerLine(fault.cause or fault.text, fault) for fault in shown]


def _why_nobody_leads(reply: StatusReply) -> Iterator[BannerLine]:
    """Yield what keeps the members from electing a leader, and what to do."""
    if gone := [row.member for row in reply.members if not row.reachable]:
        *others, last = gone
        who = f"{', '.join(others)} and {last} do" if others else f"{last} does"
        text = f"{who} not answer. Switch on what is off, then there:"
        yield BannerLine(text, command=f"systemctl start {HAD_UNIT}")
    yield from map(BannerLine, hold_warning(reply))
    for row in (row for row in reply.members if row.reachable):
        name = row.member
        if row.drained:
            drain = Fault(FaultKind.DRAINED, name, f"{name} is drained:")
            yield BannerLine(drain.text, drain, f"{HADELECT} undrain {name}")
        if not row.fit and not row.witness and not is_held_back(reply, row):
            yield BannerLine(f"{name} cannot lead: {row.unfit_because}")


def _banner_dicts(banner: Iterable[BannerLine]) -> Iterator[dict[str, str | None]]:
    """Yield a JSON object for each line that the web page shows below its headline.

    A line about a fault has a key "id", by which the page recognises that fault in the next status,
    even if its text has changed. The id is made of the fault's kind, its members and a serial
    number.
    """
    seen = Counter[str]()
    for line in banner:
        about: dict[str, str | None] = {"kind": None, "member": None, "id": None}
        if fault := line.fault:
            name = f"{fault.kind}/{fault.member}/{fault.peer}"
            seen[name] += 1
            about = {
                "kind": fault.kind.value,
                "member": fault.member or None,
                "id": f"{name}/{seen[name]}",
            }
        yield {**about, "text": line.text, "command": line.command or None}


def _quoted_causes(reply: StatusReply, above: list[str]) -> list[str]:
    """Return the reasons in the members' rows that already appear within one of the texts in
    `above`.

    Such a reason says why a member is unfit or unreachable, or what is wrong with its copy. `above`
    has the warnings that the web page shows anyway. The page leaves the returned reasons out of its
    table of members.
    """
    causes = [one.because for one in reply.tagged]
    causes += [text for row in reply.members for text in (row.unfit_because, row.replica.problem)]
    return [cause for cause in causes if cause and _is_quoted(cause, above)]


def _is_quoted(text: str, above: Iterable[str]) -> bool:
    """Return whether one of the texts in `above` contains the whole of `text`."""
    return any(text in other for other in above)


# --- The status as text, for people ---


def page(reply: StatusReply, explanation: Iterable[str] = ()) -> str:
    """Return the status as plain text, for `curl`.

    `explanation` has the lines of `explain` for the answering member.
    """
    lines = [
        f"pool {reply.pool}: leader {reply.leader or '(none)'}, term {reply.term}",
        line_of(reply),
        "",
    ]
    width = max(len(row.member) for row in reply.members)
    lines += [f"{row.member:<{width}}  {_row_words(reply, row)}" for row in reply.members]
    lines += ["", *explanation, ""]
    health = judge_pool(reply)
    is_member = any(row.member == reply.answered_by for row in reply.members)
    lines += [
        f"warning: {text}" for text in (other_warnings(reply) if is_member else reply.warnings)
    ]
    if health.faults and is_member:  # Add the advice that `hadelect status` gives.
        lines += ["", f"as {reply.answered_by} sees it; before you act, see `{HADELECT} status`:"]
        lines += [health.line, *health.fault_lines()]
    return "\n".join(lines).rstrip() + "\n"


def _row_words(reply: StatusReply, row: MemberStatus) -> str:
    words = [row.role]
    if row.controllee.state:
        words.append(f"{row.controllee.name} {row.controllee.state}")
    words += [f"pid {row.controllee.pid}"] if row.controllee.pid else []
    words += [replica_words(row.replica)] if row.HasField("replica") else []
    why = f": {row.drained_because}" if row.drained_because else ""
    words += [f"drained{why}"] if row.drained else []
    words += ["no vote yet"] if row.mute else []
    words += [row.unfit_because] if row.unfit_because and not is_held_back(reply, row) else []
    if row.role == UNREACHABLE:
        heard = row.HasField("last_heard_seconds")
        words = [
            UNREACHABLE,
            f"last heard {row.last_heard_seconds:.1f} s ago" if heard else "never heard",
        ]
    return ", ".join(words)


def line_of(reply: StatusReply) -> str:
    """Return the leader, the term and the role of each member as one line, for the log."""
    rows = ", ".join(f"{row.member} {row.role}" for row in reply.members)
    return f"leader {reply.leader or '(none)'}, term {reply.term}; {rows}"


# --- Explanations: turns the core's reasons into ExplainReply and JSON ---
#
# These are pure functions; any thread may call them. Topics, facts and keys are only ever
# added.


def explain_reply(rules: Rules, state: State, name: Name, now: Millis) -> ExplainReply:
    """Return the answer to `hadelect explain` for the member `name`, which is this member or one of
    its peers.
    """
    live = state.role is Role.LEADER or leader_lives(state, now)
    reply = ExplainReply(member=name, answered_by=rules.me)
    if name == rules.me:
        reply.role, reply.term = state.role.value, state.term
        reply.leader = state.leader or "" if live else ""
        reply.lines.extend(lines_of(explain(rules, state, now)))
        if rules.me in rules.voters:
            reply.lines.append(_redundancy(rules, failures_survived(rules, state, now)))
        return reply
    peer_state = state.peer(name).peer_state
    reply.role = UNREACHABLE
    if peer_state is not None:
        reply.term, reply.leader = peer_state.term, peer_state.leader or ""
    reply.lines.extend(lines_of(explain_peer(rules, state, name, now)))
    return reply


def _redundancy(rules: Rules, left: int) -> ReasonLine:
    """Return the last line of `hadelect explain`, which says what the pool guarantees.

    `left` is how many more failures the pool survives at present.
    """
    text = f"promise: {promise_in_words(rules, left)}"
    return ReasonLine(topic="redundancy", text=text, facts=[_fact("count", left)])


def lines_of(reasons: Iterable[Reason]) -> list[ReasonLine]:
    return [
        ReasonLine(
            topic=one.topic.value,
            text=explained(one),
            holds_back=one.holds_back,
            facts=[_fact(name, value) for name, value in one.facts],
        )
        for one in reasons
    ]


def _fact(name: str, value: Value) -> Fact:
    match value:
        case bool():
            return Fact(name=name, truth=value)
        case int():
            return Fact(name=name, count=value)
        case float():
            return Fact(name=name, number=value)
        case str():
            return Fact(name=name, text=value)


def explain_dict(reply: ExplainReply) -> dict[str, Any]:
    """Return an explanation as the JSON of `hadelect explain`.

    An unknown value is None, never a missing key.
    """
    return {
        "member": reply.member,
        "answered_by": reply.answered_by,
        "role": reply.role,
        "term": reply.term,
        "leader": reply.leader or None,
        "lines": [
            {
                "topic": line.topic,
                "text": line.text,
                "holds_back": line.holds_back,
                "facts": {fact.name: _value(fact) for fact in line.facts},
            }
            for line in reply.lines
        ],
    }


def _value(fact: Fact) -> Value | None:
    kind = fact.WhichOneof("value")
    if kind is None:
        return None
    value: Value = getattr(fact, kind)
    return round(value, 3) if isinstance(value, float) else value


# --- Copies of the state, in text and JSON, and warnings about them ---
#
# `lag_seconds` is what would be lost if that member were promoted: what the member last
# reported, plus the time since (core/queries.py). A member without a known copy, or without
# replication, has no replica (null).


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
        )
    )


def replica_dict(row: MemberStatus) -> dict[str, Any] | None:
    if not row.HasField("replica"):
        return None
    copy = row.replica
    return {
        "version": copy.version or None,
        "lag_seconds": round(copy.lag_seconds, 3),
        "digest": copy.digest or None,
        "known": copy.known or None,
        "ready": copy.ready,
        "problem": copy.problem,
        "unreachable": list(copy.unreachable),
        "warnings": list(copy.warnings),
        "fetched_percent": copy.fetched_percent if copy.HasField("fetched_percent") else None,
    }


def replica_words(copy: ReplicaStatus) -> str:
    """Describe a copy of the state in words, such as "copy 7.42, 3.1 s behind"."""
    if not copy.version:
        return "no copy yet"
    behind = f", {lag_in_words(copy.lag_seconds)}" if copy.lag_seconds >= 1 else ""
    return f"copy {copy.version}{behind}"


def replica_warnings(rules: Rules, state: State, now: Millis) -> Iterator[str | TaggedWarning]:
    """Yield the warnings about the head nodes' copies of the state.

    They report a problem with the leader's copy, a lag above the limit, two replication daemons
    that cannot talk to each other, and two copies whose versions conflict. The problem of a
    standby's copy is left out, because the status shows it as the reason why that standby is unfit.
    """
    copies = [(peer.name, copy) for peer, copy in replicas(rules, state)]
    leading = [peer.name for peer in state.peers if leads(rules, peer, state.now)]
    if state.replica is not None:
        copies.insert(0, (rules.me, state.replica))
        leading += [rules.me] if state.role is Role.LEADER else []
    unusable = unusable_copies(rules, state, now)
    for name, replica in copies:
        if name in leading and replica.problem:
            yield leaders_copy_warning(name, replica.problem)
        if name in unusable:
            kind, text = TaggedWarning.KIND_UNUSABLE_COPY, _too_old(rules, name, replica)
            yield TaggedWarning(kind=kind, text=text, member=name, because=text)
        elif replica.lag_ms > rules.max_lag_ms:
            yield _too_old(rules, name, replica)
    yield from _no_links(rules, state, copies)
    yield from _conflicts([(name, replica.version) for name, replica in copies])


def _too_old(rules: Rules, name: Name, replica: Replica) -> str:
    behind, limit = seconds(replica.lag_ms), seconds(rules.max_lag_ms)
    if replica.version is None:
        return f"{name} has no copy of the state"
    if behind >= UNKNOWN_LAG_SECONDS:
        return f"the lag of {name}'s state is unknown"
    return f"{name}'s state is {behind:.0f} s behind (REPLICATION_MAX_LAG = {limit:g})"


def _no_links(rules: Rules, state: State, copies: list[tuple[Name, Replica]]) -> Iterator[str]:
    """Yield one warning for each two reachable members whose replication daemons cannot talk to
    each other.

    All members yield the same text.
    """
    there = {rules.me, *reached(rules, state, state.now)}
    found: dict[tuple[Name, ...], str] = {}
    for name, replica in sorted(copies, key=lambda copy: rules.position(copy[0])):
        for other, cause in replica.unreachable:
            if other in there:
                found.setdefault(tuple(sorted((name, other), key=rules.position)), cause)
    for (one, other), cause in found.items():
        yield link_warning(one, other, cause)


def _conflicts(held: list[tuple[Name, Version | None]]) -> Iterator[str]:
    for place, (name, version) in enumerate(held):
        for other, theirs in held[place + 1 :]:
            if conflicting(version, theirs):
                yield (
                    f"{name} and {other} hold different states {version}:"
                    f" `{HADELECT} state list` on both"
                )
