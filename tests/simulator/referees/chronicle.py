"""What really happened on a day, and what the members wrote into their histories.

The chronicle judges nothing; reports_referee.py does. It draws no random number and schedules no
work, so it leaves the day as it is. All times are true times, in milliseconds.
"""

from typing import TYPE_CHECKING

from hadelect.core.effects import Emit
from hadelect.core.frozen import frozen_struct
from hadelect.core.queries.leases import leader_lives
from hadelect.core.queries.peers import reaches
from hadelect.core.state import LONG_AGO
from hadelect.core.vocabulary import ControlleeState, Name, Role
from tests.simulator.world.process import NEVER

if TYPE_CHECKING:
    from tests.simulator.world.daemon import Daemon
    from tests.simulator.world.world import World

MOMENT_MS = 5_000


class Period:
    """The time of one scheduler, one leadership or one freeze."""

    def __init__(self, name: Name, begin: int) -> None:
        self.name = name
        self.begin = begin
        self.end = NEVER
        self.gone = NEVER  # Later than `end` if a killed scheduler hangs in the kernel.


@frozen_struct
class View:
    """What a daemon would answer. It is an input of the reports, and never taken as the truth."""

    leader: Name | None
    reached: tuple[Name, ...]  # With the member itself.
    running: tuple[Name, ...]  # The reached members that have said that their scheduler runs.
    heard_at: dict[Name, int]
    peers: tuple[Name, ...]  # The commands do not ask a member that was removed.


@frozen_struct
class Moment:
    at: int
    lines: int  # How many lines all members have written until then.
    views: dict[Name, View]  # Of the daemons that are alive and not frozen.


class Chronicle:
    def __init__(self) -> None:
        self.lines: list[tuple[int, Name, Emit]] = []
        self.runs: list[Period] = []
        self.leaderships: list[Period] = []
        self.freezes: list[Period] = []
        self.wipes: list[tuple[int, Name]] = []
        self.moments: list[Moment] = []
        self.next_moment = MOMENT_MS
        self.keepalive_ms = 0  # The longest of the day.

    def note_moment(self, world: World) -> None:
        daemons = [machine.daemon for machine in world.machines.values()]
        views = {one.name: _view(one) for one in daemons if one is not None and not one.stopped}
        self.moments.append(Moment(world.now, len(self.lines), views))
        self.next_moment = world.now + MOMENT_MS
        self.keepalive_ms = max(self.keepalive_ms, world.faults.keepalive_ms)


def end_period(periods: list[Period], name: Name, now: int) -> None:
    for one in periods:
        if one.name == name and one.end == NEVER:
            one.end = one.gone = now


def _view(daemon: Daemon) -> View:
    state, rules, now = daemon.state, daemon.rules, daemon.now()
    reached = [peer for peer in state.peers if reaches(rules, peer, now)]
    said = {peer.name: peer.peer_state.controllee for peer in reached if peer.peer_state}
    said[daemon.name] = state.controllee
    heard = [peer for peer in state.peers if peer.heard_at != LONG_AGO]
    return View(
        state.leader if state.role is Role.LEADER or leader_lives(state, now) else None,
        (daemon.name, *[peer.name for peer in reached]),
        tuple([name for name, its in said.items() if its.state is ControlleeState.RUNNING]),
        {peer.name: daemon.world.now - (now - peer.heard_at) for peer in heard},
        tuple(rules.peers),
    )
