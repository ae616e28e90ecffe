"""Finds the warnings in a member's status. Any thread may call these functions."""

from collections.abc import Iterator

from hadelect.core import vocabulary
from hadelect.core.fault_names import FaultName
from hadelect.core.queries.fitness import unfit_because
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import leads, reached, reaches
from hadelect.core.queries.primary import primary_wait
from hadelect.core.state import Check, State
from hadelect.core.texts.explain import misfits, recent_ends, two_leaders
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.texts.sentences import because, end_of, explained, held, refused
from hadelect.core.vocabulary import LOCK, Millis, Name, Role, Rules, seconds
from hadelect.pb.control_pb2 import Notice
from hadelect.reports.faults.notices import warnings
from hadelect.reports.status.agreement import file_warning, own_file_difference
from hadelect.reports.status.facts import Digests, Facts
from hadelect.system.clock import stamp_of

NOBODY_FIT = "no leader: no member that is reachable is fit and undrained"


def shown_hold(rules: Rules, state: State, now: Millis) -> vocabulary.Hold | None:
    """Return the pause or `disable` that the status shows, or None if there is none.

    Even after its time limit, a hold is shown while its holder leads and has not ended it.
    """
    agreed = state.record.config.hold if state.record.config else None
    is_kept = agreed and agreed.holder == state.leader and leader_lives(state, now)
    return agreed if is_kept else rules.hold


def held_in_words(rules: Rules, state: State, now: Millis) -> str:
    """Return the warning that the pool is paused or disabled, or "" if it is not."""
    known = shown_hold(rules, state, now)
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
    # Without the holder, the other members wait a fifth longer than the hold's length, because
    # their clocks may run at another speed. For a hold of 60 minutes, they wait 72 minutes.
    if known.until:
        free_at = known.until + (known.until - known.since) // 5
        words += f"; without {holder} it ends by itself, not before {stamp_of(free_at)}"
    return (
        f"{words}; {holder} does not answer: start hadelect there, or repair its network; if that"
        f" machine is gone for ever, switch it off, then type `{end_of(known)} --lost {holder}`"
    )


def warnings_of(facts: Facts, digests: Digests, state: State, now: Millis) -> Iterator[Notice]:
    rules, me = facts.rules, facts.rules.me
    if hold := shown_hold(rules, state, now):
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
        for warning in report.warnings if report else ():
            yield Notice(name=warning.name, text=warning.text, member=member)
    yield from warnings(FaultName.SCHEDULER_EXITS, _exits(rules, state, now), me)
    yield from warnings(FaultName.TWO_LEADERS, map(because, two_leaders(rules, state, now)))
    yield from warnings(FaultName.INCOMPATIBLE_MEMBER, map(because, misfits(rules, state)))
    if wait := primary_wait(rules, state, now):
        text = explained(wait)
        yield Notice(name=FaultName.PRIMARY_WAITS, text=text, member=rules.primary, is_note=True)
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
    # agree in these. The loop follows `rules.voters`, so that every member yields the same texts.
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


def _probe_warning(rules: Rules, check: Check) -> Iterator[str]:
    """Yield a warning if a probe of the scheduler has ended, and the last one has not passed."""
    # The core does not store a failure during <X>_START_GRACE. But if no probe has passed, and the
    # next probe is due later than the first one was, a probe must have failed.
    first_due = check.grace_until - rules.start_grace_ms
    if check.because:
        yield f"{check.because}; failed probes in a row: {check.failures}"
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
