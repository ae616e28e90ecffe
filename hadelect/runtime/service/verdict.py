"""Puts a member's own findings and the reports of the others together. Nothing here waits or asks.

1. A question that fails on a head node degrades the pool. A witness only gives a second opinion,
   and only if it has had an answer before: the scheduler's commands need not work there.
2. If only one standby gets no answer, the fault is taken for its own. If the leader gets none
   either, or if two members agree, the standby is judged by its local checks alone.
3. The leader makes way if its own machine cannot serve, or if it gets an answer and two other
   members do not. A scheduler that answers nobody is not moved: the probe restarts it.
4. A standby that has just started is not ready until it has had an answer, and has the leader's
   files. So a primary that returns with an old configuration does not take its place back.
"""

from collections.abc import Iterable

from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import ServiceReport
from hadelect.core.queries import reaches
from hadelect.core.state import State
from hadelect.core.vocabulary import Name, Rules
from hadelect.schedulers.service import Obstacle, Severity

AGREEING = 2
UNPROVED = Obstacle(Severity.NOT_READY, "it has had no answer from the scheduler since its start")


@frozen_struct
class ConfirmedFindings:
    """What this member has found. Each finding has lasted long enough to be believed."""

    unserved: str = ""
    obstacles: tuple[Obstacle, ...] = ()
    difference: str = ""
    serves_only_here: bool = False  # This member gets answers, and two others get none.
    was_served: bool = True  # It has had an answer since its start.
    has_fitted: bool = True  # It has also compared itself with a leader, and found no difference.


@frozen_struct
class Verdict:
    gravest: Obstacle | None = None  # Why this member is not ready. A leader then makes way.
    faults: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    unserved: str = ""  # The other members hear this as our opinion.


def report_of(rules: Rules, state: State, name: Name | None) -> ServiceReport | None:
    """Return the report of a peer that is heard."""
    peer = state.peer(name) if name in rules.peers and name is not None else None
    return (
        peer.peer_state.service
        if peer and peer.peer_state and reaches(rules, peer, state.now)
        else None
    )


def unserved_peers(rules: Rules, state: State) -> list[Name]:
    """Return the other standbys and witnesses that get no answer from the present leader."""
    reports = {name: report_of(rules, state, name) for name in rules.others if name != state.leader}
    return [
        name for name, one in reports.items() if one and one.unserved and one.term == state.term
    ]


def cannot_reach(leader: Name | None, because: str) -> str:
    return (
        f"the scheduler on {leader} serves there, but not here ({because}); compare the"
        " credentials, the clocks and the firewalls of both"
    )


def verdict_on(rules: Rules, state: State, confirmed: ConfirmedFindings) -> Verdict:
    def named(obstacles: Iterable[Obstacle]) -> list[str]:
        return [f"on {rules.me}: {one.text}" for one in obstacles]

    warnings = named(one for one in confirmed.obstacles if one.severity is Severity.WARNING)
    obstacles = [one for one in confirmed.obstacles if one.severity > Severity.WARNING]
    if rules.never_leads:
        opinion = confirmed.unserved if confirmed.was_served else ""
        return Verdict(None, tuple(named(obstacles)), unserved=opinion)
    unserved = f"users are not served, as {rules.me} finds: {confirmed.unserved}"
    faults = [unserved] if confirmed.unserved else []
    if state.leading is None:
        obstacles += _standby_obstacles(rules, state, confirmed)
    else:  # `status` shows no leader as "not ready".
        faults += named(one for one in obstacles if one.severity is Severity.NOT_READY)
        obstacles += _leader_obstacles(rules, state, confirmed)
        warnings += _without_module(rules, state)
    gravest = max(obstacles, key=lambda one: one.severity, default=None)
    return Verdict(gravest, tuple(faults), tuple(warnings), confirmed.unserved)


def _standby_obstacles(rules: Rules, state: State, confirmed: ConfirmedFindings) -> list[Obstacle]:
    found = [Obstacle(Severity.UNABLE, confirmed.difference)] if confirmed.difference else []
    leaders = report_of(rules, state, state.leader)
    agreeing = bool(confirmed.unserved) + len(unserved_peers(rules, state))
    if (leaders and leaders.unserved) or agreeing >= AGREEING:
        return found
    if confirmed.unserved and leaders:
        found.append(Obstacle(Severity.UNABLE, cannot_reach(state.leader, confirmed.unserved)))
    return found if confirmed.has_fitted else [*found, UNPROVED]


def _leader_obstacles(rules: Rules, state: State, confirmed: ConfirmedFindings) -> list[Obstacle]:
    if not confirmed.serves_only_here:
        return []
    text = (
        f"its scheduler serves here, but not on {' and '.join(unserved_peers(rules, state))};"
        " compare the credentials, the clocks and the firewalls of these machines"
    )
    return [Obstacle(Severity.UNABLE, text)]


def _without_module(rules: Rules, state: State) -> list[str]:
    heads = (peer for peer in state.peers if peer.name in rules.identity.members)
    return [
        f"{peer.name} runs without HAD_SCHEDULER, so it checks and repairs nothing; add that line"
        " there, and restart it"
        for peer in heads
        if peer.peer_state and peer.peer_state.service is None and reaches(rules, peer, state.now)
    ]
