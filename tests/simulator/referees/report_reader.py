"""An operator on one member, who runs `status`, `history --moves` and `monitor` now and then.

Only the reading of the histories is imitated. A history can be read while the operator's member
reaches that member. `status` and `monitor` keep what they have read, and `history` does not.
"""

import json
from dataclasses import dataclass
from functools import partial

from hadelect.admin.monitor.failures import Limits, PoolFailure, Present, find, may_be_true
from hadelect.admin.monitor.memory import Known, compare, mark_announced
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Name
from hadelect.had.control.split_watch import CurrentLeader, last_split
from hadelect.had.control.timeline import ReadHistory
from hadelect.reports.history.history_file import entry_for
from hadelect.reports.history.leaders import in_order
from hadelect.reports.history.milestones import MemberSource, Milestone, milestone_of
from hadelect.reports.history.moves import Move, moves_in
from hadelect.reports.history.splits import Split
from hadelect.system.clock import stamp_at
from tests.simulator.referees.chronicle import Chronicle, Moment


@dataclass(frozen=True)
class Line:
    number: int
    at: int
    text: str
    milestone: Milestone


@dataclass(frozen=True)
class Reports:
    """What the commands say at one moment. The day begins in 1970, so times are true seconds."""

    now: float
    read_from: dict[str, float]  # For each history that was read now, since when it is whole.
    is_whole: bool  # All commands have the same lines, and no line since `since` is missing.
    since: float
    moves: list[Move]
    failures: list[PoolFailure]  # Found by this run of `monitor`.
    standing: list[PoolFailure]  # Announced by any run, and not withdrawn.
    has_leader: bool  # Without a leader, `status` does not read the histories.
    split_note: Split | None
    removed: frozenset[str]  # These machines are no members now, and their histories are unread.


def lines_of(chronicle: Chronicle) -> dict[Name, list[Line]]:
    found: dict[Name, list[Line]] = {}
    for number, (at, name, effect) in enumerate(chronicle.lines):
        entry = entry_for(effect, stamp_at(at / 1000), name)
        if milestone := milestone_of(entry, MemberSource(name, at / 1000)):
            found.setdefault(name, []).append(Line(number, at, json.dumps(entry), milestone))
    return found


class Reader:
    def __init__(
        self, chronicle: Chronicle, lines: dict[Name, list[Line]], since: int, bound: float
    ) -> None:
        """Lines before `since` are left out, like those that are older than a day."""
        self._chronicle, self._lines, self._since = chronicle, lines, since
        self._limits = Limits(bound, missing=1800)
        self._cached: dict[Name, dict[int, Line]] = {name: {} for name in lines}
        self._read_at = dict.fromkeys(lines, 0)
        self._known: tuple[Known, ...] = ()
        self._note: Split | None = None

    def ask(self, member: Name, moment: Moment) -> Reports:
        view, now = moment.views[member], moment.at / 1000
        settled = min(self._read_at.values()) / 1000
        read = {name: self._read(name, moment) for name in view.reached if name in moment.views}
        running = {
            str(name): self._last_start(name, moment)
            for name in view.reached
            if name in moment.views.get(name, view).running
        }
        seen = {
            str(name): (max(at, view.heard_at.get(name, 0)) or moment.at) / 1000
            for name, at in self._read_at.items()
            if name not in read
        }
        present = Present(now, frozenset(read), running, seen, dict.fromkeys(seen, "down"), {})
        present = replace(present, idle=frozenset(n for n in read if self._is_idle(n, moment)))
        failures = self._monitor(present, settled)
        if view.leader:
            rivals = {Name(name): at for name, at in running.items() if name != view.leader}
            since, is_idle = running.get(view.leader), view.leader in present.idle
            self._status(CurrentLeader(view.leader, since, rivals, is_idle), present)
        fresh = in_order(line.milestone for lines in read.values() for line in lines)
        active = {name: since for name, since in running.items() if name in read}
        return Reports(
            now=now,
            read_from={name: self._whole_from(name, moment) / 1000 for name in read},
            is_whole=not seen and all(self._whole_from(n, moment) == self._since for n in read),
            since=self._since / 1000,
            moves=list(moves_in(fresh, replace(present.answers, active=active, last_seen={}))),
            failures=failures,
            standing=[one.failure for one in self._known if not one.withdrawn],
            has_leader=view.leader is not None,
            split_note=self._note,
            removed=frozenset(seen).difference(view.peers),
        )

    def _whole_from(self, name: Name, moment: Moment) -> int:
        wipes = [at for at, who in self._chronicle.wipes if who == name and at <= moment.at]
        return max([self._since, *wipes])

    def _read(self, name: Name, moment: Moment) -> list[Line]:
        first = self._whole_from(name, moment)
        lines = [one for one in self._lines[name] if one.at >= first and one.number < moment.lines]
        self._cached[name] |= {one.number: one for one in lines}
        self._read_at[name] = moment.at
        return lines

    def _is_idle(self, name: Name, moment: Moment) -> bool:
        runs = self._chronicle.runs
        is_gone = not any(run.name == name and run.begin <= moment.at <= run.gone for run in runs)
        return is_gone and name not in moment.views[name].running

    def _last_start(self, name: Name, moment: Moment) -> float:
        runs = self._chronicle.runs
        return max(run.begin for run in runs if run.name == name and run.begin <= moment.at) / 1000

    def _monitor(self, present: Present, settled: float) -> list[PoolFailure]:
        events = [line.milestone for own in self._cached.values() for line in own.values()]
        failures = find(events, present, self._limits)
        read_until = {str(name): at / 1000 for name, at in self._read_at.items()}
        confirms = partial(may_be_true, events, read_until, present, self._limits)
        known = compare(self._known, failures, present.now, settled, confirms)
        self._known = mark_announced(known, known)
        return failures

    def _status(self, leader: CurrentLeader, present: Present) -> None:
        known = {
            name: ReadHistory(
                tuple(line.text for line in own.values()), trouble=present.missing.get(name, "")
            )
            for name, own in self._cached.items()
        }
        self._note = last_split(known, leader, present.now, self._note)
