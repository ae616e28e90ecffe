"""Puts a member's own findings and the reports of the others together. Nothing here waits or asks.

1. A question that fails on a head node degrades the pool. A witness only gives a second opinion,
   because Slurm's commands need not work there.
2. If only one standby gets no answer, the fault is taken for its own. If the leader gets none
   either, or if two members agree, the standby is judged by its local checks alone.
3. The leader makes way if its own machine cannot serve, or if it gets an answer and two other
   members do not. A scheduler that answers nobody is not moved: the probe restarts it.
"""

from hadelect.core.frozen import frozen_struct
from hadelect.core.messages import ServiceReport
from hadelect.core.queries import reaches
from hadelect.core.state import State
from hadelect.core.vocabulary import Name, Rules
from hadelect.schedulers.service import Obstacle, Severity

AGREEING = 2


@frozen_struct
class Sight:
    """What this member has found. Each finding has lasted long enough to be believed."""

    unserved: str = ""
    obstacles: tuple[Obstacle, ...] = ()
    difference: str = ""


@frozen_struct
class Verdict:
    gravest: Obstacle | None = None  # Why this member is not ready. A leader then makes way.
    faults: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def report_of(rules: Rules, state: State, name: Name | None) -> ServiceReport | None:
    """Return the report of a peer that is heard."""
    peer = state.peer(name) if name in rules.peers and name is not None else None
    return (
        peer.standing.service
        if peer and peer.standing and reaches(rules, peer, state.now)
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


def verdict_on(rules: Rules, state: State, sight: Sight) -> Verdict:
    warnings = [
        f"on {rules.me}: {one.text}" for one in sight.obstacles if one.severity is Severity.WARNING
    ]
    obstacles = [one for one in sight.obstacles if one.severity > Severity.WARNING]
    if rules.never_leads:
        return Verdict(None, tuple([f"on {rules.me}: {one.text}" for one in obstacles]))
    if state.leading is None:
        obstacles += _of_standby(rules, state, sight)
    else:
        obstacles += _of_leader(rules, state, sight)
        warnings += _without_module(rules, state)
    faults = (
        (f"users are not served, as {rules.me} finds: {sight.unserved}",) if sight.unserved else ()
    )
    gravest = max(obstacles, key=lambda one: one.severity, default=None)
    return Verdict(gravest, faults, tuple(warnings))


def _of_standby(rules: Rules, state: State, sight: Sight) -> list[Obstacle]:
    found = [Obstacle(Severity.UNABLE, sight.difference)] if sight.difference else []
    leaders = report_of(rules, state, state.leader)
    is_alone = 1 + len(unserved_peers(rules, state)) < AGREEING
    if sight.unserved and leaders and not leaders.unserved and is_alone:
        found.append(Obstacle(Severity.UNABLE, cannot_reach(state.leader, sight.unserved)))
    return found


def _of_leader(rules: Rules, state: State, sight: Sight) -> list[Obstacle]:
    others = unserved_peers(rules, state)
    if sight.unserved or len(others) < AGREEING:
        return []
    text = (
        f"its scheduler serves here, but not on {' and '.join(others)}; compare the credentials,"
        " the clocks and the firewalls of these machines"
    )
    return [Obstacle(Severity.UNABLE, text)]


def _without_module(rules: Rules, state: State) -> list[str]:
    heads = (peer for peer in state.peers if peer.name in rules.identity.members)
    return [
        f"{peer.name} runs without HAD_SCHEDULER, so it checks and repairs nothing; add that line"
        " there, and restart it"
        for peer in heads
        if peer.standing and peer.standing.service is None and reaches(rules, peer, state.now)
    ]
