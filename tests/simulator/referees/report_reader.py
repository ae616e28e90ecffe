"""An operator on one member, who runs `status`, `history --moves` and `monitor` now and then.

Only the reading of the histories is imitated. A history can be read while the operator's member
reaches that member. `status` and `monitor` keep what they have read, and `history` does not.
"""

import json
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from math import inf

from hadelect.admin.monitor.failures import Limits, PoolFailure, Present, What, find, may_be_true
from hadelect.admin.monitor.memory import Known, compare, mark_announced
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Name
from hadelect.had.control.split_watch import CurrentLeader, last_split
from hadelect.had.control.timeline import ReadHistory
from hadelect.reports.history.gaps import gaps
from hadelect.reports.history.history_file import entry_for
from hadelect.reports.history.milestones import MemberSource, Milestone, in_order, milestone_of
from hadelect.reports.history.moves import Move, moves_in
from hadelect.reports.history.runs import leaderships
from hadelect.reports.history.splits import Split, splits
from hadelect.system.clock import stamp_at
from tests.simulator.referees.chronicle import Chronicle, Moment


@dataclass(frozen=True)
class Line:
    number: int
    at: int
    text: str
    milestone: Milestone


@dataclass(frozen=True)
class Claim:
    """A reported split or outage. `monitor` joins splits, so its claims have no members."""

    by: str
    members: Collection[str]
    begin: float
    end: float
    is_certain: bool

    def fits(self, members: set[str], begin: float, end: float, slack: float) -> bool:
        is_near = self.begin - slack <= end and begin <= self.end + slack
        return is_near and members >= set(self.members)


@dataclass(frozen=True)
class Reports:
    """What the commands say at one moment. The day begins in 1970, so times are true seconds."""

    now: float
    since: float
    lines: int  # How many lines all members have written.
    members: Collection[str]  # The commands do not ask a member that was removed.
    running: Collection[str]  # These members have answered that their scheduler runs.
    read_from: dict[str, float]  # For each history that was read now, since when it is whole.
    is_whole: bool  # All commands have the same lines, and no line since `since` is missing.
    sure: list[tuple[str, float, float]]
    possible: list[tuple[str, float, float]]
    sure_gaps: list[tuple[float, float]]
    moves: list[Move]
    splits: list[Claim]
    outages: list[Claim]
    noted_at: float  # The end of the split that `status` shows. inf if it can show none.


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

    @property
    def standing(self) -> list[PoolFailure]:
        """Return what any run of `monitor` has announced, and none has withdrawn."""
        return [one.failure for one in self._known if not one.withdrawn]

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
            self._status(CurrentLeader(view.leader, running.get(view.leader), rivals), present)
        fresh = in_order(line.milestone for lines in read.values() for line in lines)
        members = {member, *view.peers}
        answers = replace(present.answers, last_seen={}, unread=frozenset(members - read.keys()))
        led, moves = leaderships(fresh, answers), list(moves_in(fresh, answers))
        runs = [(one.member, run) for one in led for run in one.runs]
        is_whole = not seen and all(self._whole_from(n, moment) == self._since for n in read)
        told = self.standing if is_whole else failures
        outages = _claims_of(What.NO_SCHEDULER, failures, now)
        sure_gaps = [(gap.end - gap.least, gap.end) for gap in gaps(led, now)]
        noted = [_claim_of("status", self._note)] if view.leader and self._note else []
        return Reports(
            now=now,
            since=self._since / 1000,
            lines=moment.lines,
            members=members,
            running=answers.active.keys(),
            read_from={name: self._whole_from(name, moment) / 1000 for name in read},
            is_whole=is_whole,
            sure=[(name, run.sure_from, run.sure_until) for name, run in runs if run.has_run],
            possible=[(name, run.may_from, run.may_until) for name, run in runs],
            sure_gaps=sure_gaps + [(one.begin, one.end) for one in outages if one.is_certain],
            moves=moves,
            splits=[
                *_shown_in(moves, splits(led, answers)),
                *noted,
                *_claims_of(What.TWO_SCHEDULERS, told, now),
            ],
            outages=outages,
            noted_at=inf if view.leader is None else noted[0].end if noted else -inf,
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
        """A member's status has only whole seconds."""
        runs = self._chronicle.runs
        return max(one.begin for one in runs if one.name == name and one.begin <= moment.at) // 1000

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


def _claim_of(by: str, split: Split) -> Claim:
    return Claim(by, split.members, split.begin, split.end, split.is_certain)


def _shown_in(moves: list[Move], found: list[Split]) -> list[Claim]:
    shown = [move["split"]["members"] for move in moves if move["split"]]
    return [_claim_of("history", one) for one in found if one.lasts or one.members in shown]


def _claims_of(what: What, failures: list[PoolFailure], now: float) -> list[Claim]:
    return [
        Claim("monitor", (), one.begin, one.end or now, not one.is_doubtful)
        for one in failures
        if one.what is what
    ]
