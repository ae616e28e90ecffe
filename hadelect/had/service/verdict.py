"""Decides whether a member could serve users, from its findings and its peers' reports.

No function here waits or does I/O. A query is a request to the scheduler, as a user would make it.

1. If the queries of a head node get no answer, the pool is degraded. A witness only gives a second
   opinion, and only if it has had an answer before, because the scheduler's commands need not work
   on a witness.
2. If only one standby gets no answer, the fault is assumed to be on that standby. If the leader
   gets no answer either, or if two members get none, the standby is judged by its local checks
   alone. So is the head node that led before a drill, because the scheduler must get back there.
3. The leader hands over if its own machine cannot serve users. It also hands over if only it
   gets answers, and two other members get none. If no member gets an answer, hangs.py decides.
4. A standby that has just started is not ready until it has had an answer, and its set-up equals
   the leader's. So a primary that returns with an old configuration does not take the scheduler
   back.
5. A standby with a newer release of the scheduler is not ready, because a move there cannot be
   undone. This rule does not apply while the leader cannot serve users and no member gets an
   answer.
6. If a witness is the only member left that can judge the leader from outside, its silence is
   reported, but moves nothing. A witness is not believed if it got no answers while another standby
   or witness got them.
"""

from collections.abc import Iterable
from dataclasses import replace
from enum import Enum, auto

from hadelect.core.fault_names import NO_START, FaultName
from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import ServiceReport
from hadelect.core.queries.peers import reaches
from hadelect.core.state import State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Name, Rules
from hadelect.schedulers.service import Obstacle, Severity

AGREEING = 2
UNPROVED = Obstacle(
    Severity.NOT_READY,
    "it has had no answer from the scheduler since its start",
    FaultName.NOT_CHECKED_YET,
)
# The primary would ask a new leader for the scheduler at once, even if it has an older release.
UNCOMPARED = Obstacle(
    Severity.NOT_READY,
    "it has not compared its set-up with that of the new leader",
    FaultName.NOT_CHECKED_YET,
)
# A standby reports START_WOULD_HANG or STOP_WOULD_LOSE if a fault of the leader makes a move
# harmful. The standby is then not ready, so only an operator or a failure moves the scheduler
# there.
START_WOULD_HANG = Obstacle(
    Severity.NOT_READY, "a new scheduler would wait for the accounting", FaultName.ACCOUNTING_HANGS
)
# A leader lists DISK_FULL or DISK_READ_ONLY in `PeerState.faults` only while it stays the
# leader because a stop would lose unsaved jobs.
STOP_WOULD_LOSE = Obstacle(
    Severity.NOT_READY, "the leader has jobs that it cannot save", FaultName.MOVE_WOULD_LOSE
)


class Answered(Enum):
    """Which other members get answers, as a standby or a witness sees it."""

    UNCLEAR = auto()
    ONLY_LEADER = auto()  # No third member has an opinion.
    THIRD_MEMBER = auto()


@frozen_struct
class ConfirmedFindings:
    """This member's problems with the scheduler that have lasted long enough to act on."""

    unserved: str = ""  # Why the scheduler does not answer this member.
    obstacles: tuple[Obstacle, ...] = ()
    difference: str = ""  # How this member's set-up differs from the leader's.
    conversion: str = ""  # Why the leader could not read the state after a start here.
    serves_only_here: bool = False  # This member gets answers, and two others get none.
    was_served: bool = True  # The scheduler has answered this member since the daemon's start.
    # After that answer, a comparison with the leader has found no difference.
    has_fitted: bool = True
    # The leader gets answers, this member gets none, and no third member can say who is at fault.
    contradicts_leader: bool = False
    may_be_own_fault: bool = False  # The last query has failed with another error than silence.
    awaits_return: bool = False  # This member led before the present drill.


@frozen_struct
class Verdict:
    """What a member concludes from its checks, and reports to the pool."""

    # The most severe reason why this member is not ready, or None. A leader hands over if that
    # reason means that it cannot serve users.
    gravest: Obstacle | None = None
    faults: tuple[Obstacle, ...] = ()
    warnings: tuple[Obstacle, ...] = ()
    unserved: str = ""  # Why the scheduler does not answer here.


def report_of(rules: Rules, state: State, name: Name | None) -> ServiceReport | None:
    """Return the last report of `name`, or None unless it is a reachable peer that has sent one."""
    peer = state.peer(name) if name in rules.peers and name is not None else None
    return (
        peer.peer_state.service
        if peer and peer.peer_state and reaches(rules, peer, state.now)
        else None
    )


def unserved_peers(rules: Rules, state: State) -> list[Name]:
    """Return the other standbys and witnesses that get no answer from the present scheduler."""
    reports = {name: report_of(rules, state, name) for name in rules.others if name != state.leader}
    return [
        name for name, one in reports.items() if one and one.unserved and one.term == state.term
    ]


def served_peers(rules: Rules, state: State) -> list[Name]:
    """Return the other members that the scheduler may have answered lately."""
    reports = {name: report_of(rules, state, name) for name in rules.others}
    # A head node that has no result yet may be served, and in doubt nothing is restarted or moved.
    return [
        name
        for name, one in reports.items()
        if one and not one.unserved and (one.is_served or name in rules.identity.members)
    ]


def blames_leader(rules: Rules, state: State) -> bool:
    """Return whether at least AGREEING other members get no answer, and no other member gets one.

    If one of the other members gets an answer, the fault lies with those that get none.
    """
    return len(unserved_peers(rules, state)) >= AGREEING and not served_peers(rules, state)


def who_is_answered(rules: Rules, state: State) -> Answered:
    reports = {name: report_of(rules, state, name) for name in rules.others}
    served = {name for name, one in reports.items() if one and one.is_served}
    if served - {state.leader}:
        return Answered.THIRD_MEMBER
    return Answered.ONLY_LEADER if served and not unserved_peers(rules, state) else Answered.UNCLEAR


def cannot_reach(leader: Name | None, because: str) -> str:
    return (
        f"the scheduler on {leader} answers queries there, but not from here ({because}); compare"
        " the credentials, the clocks and the firewalls of both"
    )


def verdict_on(rules: Rules, state: State, confirmed: ConfirmedFindings) -> Verdict:
    """Return whether this member is ready, and the faults and warnings to report."""

    def named(obstacles: Iterable[Obstacle]) -> list[Obstacle]:
        return [replace(one, text=f"on {rules.me}: {one.text}") for one in obstacles]

    warnings = named(one for one in confirmed.obstacles if one.severity is Severity.WARNING)
    obstacles = [one for one in confirmed.obstacles if one.severity > Severity.WARNING]
    if rules.never_leads:
        opinion = confirmed.unserved if confirmed.was_served else ""
        alone = [_only_leader(rules, state, confirmed)] if confirmed.contradicts_leader else []
        return Verdict(None, (*named(obstacles), *alone), unserved=opinion)
    # Silence is no fault if this member has a newer release (`conversion`), because its commands
    # may not work with the leader's scheduler.
    faults = (
        [_unserved(rules, state, confirmed)]
        if confirmed.unserved and not confirmed.conversion
        else []
    )
    if state.leading is None:
        obstacles += _standby_obstacles(rules, state, confirmed)
    else:  # `status` never shows a leader as "not ready", so these become faults.
        faults += named(one for one in obstacles if one.severity is Severity.NOT_READY)
        obstacles += _leader_obstacles(rules, state, confirmed)
        warnings += _without_module(rules, state)
    gravest = max(obstacles, key=_gravity, default=None)
    return Verdict(gravest, tuple(faults), tuple(warnings), confirmed.unserved)


def _gravity(obstacle: Obstacle) -> tuple[bool, bool, Severity]:
    return obstacle.severity >= Severity.UNABLE, obstacle.name in NO_START, obstacle.severity


def _unserved(rules: Rules, state: State, confirmed: ConfirmedFindings) -> Obstacle:
    """Return the fault that this head node gets no answer.

    The fault is an outage, unless the leader gets answers and no other member reports silence.
    """
    leaders = report_of(rules, state, state.leader)
    if leaders and not leaders.unserved and not unserved_peers(rules, state):
        text = f"{rules.me} gets no answer from the scheduler: {confirmed.unserved}"
        return Obstacle(Severity.NOT_READY, text, FaultName.NO_ANSWER_HERE)
    text = f"users are not served, as seen from {rules.me}: {confirmed.unserved}"
    return Obstacle(Severity.NOT_READY, text, FaultName.USERS_NOT_SERVED)


def _only_leader(rules: Rules, state: State, confirmed: ConfirmedFindings) -> Obstacle:
    name = FaultName.NO_ANSWER_HERE if confirmed.may_be_own_fault else FaultName.USERS_NOT_SERVED
    text = (
        f"the scheduler on {state.leader} answers queries there, but not from {rules.me}"
        f" ({confirmed.unserved}); if users get no answer either, open the scheduler's port in the"
        f" firewall of {state.leader}"
    )
    return Obstacle(Severity.NOT_READY, text, name)


def _standby_obstacles(rules: Rules, state: State, confirmed: ConfirmedFindings) -> list[Obstacle]:
    found = (
        [Obstacle(Severity.UNABLE, confirmed.difference, FaultName.SETUP_DIFFERS)]
        if confirmed.difference
        else []
    )
    if confirmed.conversion and not _needs_relief(rules, state, confirmed):
        text = f"its {confirmed.conversion}, so a move there cannot be undone"
        text += f"; to upgrade the pool, run `{HADELECT} handover`"
        found.append(Obstacle(Severity.NOT_READY, text, FaultName.SCHEDULER_NEWER))
    leaders = report_of(rules, state, state.leader)
    says = state.peer(state.leader).peer_state if leaders and state.leader else None
    leaders_faults = {fault.name for fault in says.faults} if says else set()
    if FaultName.ACCOUNTING_HANGS in leaders_faults:
        found.append(START_WOULD_HANG)
    if leaders_faults & {FaultName.DISK_FULL, FaultName.DISK_READ_ONLY}:
        found.append(STOP_WOULD_LOSE)
    agreeing = bool(confirmed.unserved) + len(unserved_peers(rules, state))
    if (leaders and leaders.unserved) or agreeing >= AGREEING or confirmed.awaits_return:
        return found
    if confirmed.unserved and leaders and not confirmed.conversion:
        found.append(
            Obstacle(
                Severity.UNABLE,
                cannot_reach(state.leader, confirmed.unserved),
                FaultName.NO_ANSWER_HERE,
            )
        )
    return found if confirmed.has_fitted else [*found, UNPROVED]


def _needs_relief(rules: Rules, state: State, confirmed: ConfirmedFindings) -> bool:
    """Return whether the leader wants to hand over, and no member gets an answer."""
    leaders = report_of(rules, state, state.leader)
    says = state.peer(state.leader).peer_state if leaders and state.leader else None
    return bool(says and says.is_unable and confirmed.unserved and not served_peers(rules, state))


def _leader_obstacles(rules: Rules, state: State, confirmed: ConfirmedFindings) -> list[Obstacle]:
    if not confirmed.serves_only_here:
        return []
    text = (
        "its scheduler answers queries here, but not from"
        f" {' and '.join(unserved_peers(rules, state))}; compare the credentials, the clocks and"
        " the firewalls of these machines"
    )
    return [Obstacle(Severity.UNABLE, text, FaultName.NO_ANSWER_HERE)]


def _without_module(rules: Rules, state: State) -> list[Obstacle]:
    """Return a warning for each reachable head node that runs without HAD_SCHEDULER."""
    heads = (peer for peer in state.peers if peer.name in rules.identity.members)
    harm = "so it checks and repairs nothing; add that line there, and restart it"
    return [
        Obstacle(
            Severity.WARNING,
            f"{peer.name} runs without HAD_SCHEDULER, {harm}",
            FaultName.MODULE_MISSING,
        )
        for peer in heads
        if peer.peer_state and peer.peer_state.service is None and reaches(rules, peer, state.now)
    ]
