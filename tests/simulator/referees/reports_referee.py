"""Compares the reports about the past with who really ran a scheduler. It has three checks.

1. What is called sure is true: a sure interval, a certain split, an outage and a gap's lower bound.
2. The truth is called possible: each run lies in a possible interval, and each gap below its bound.
3. Every split in which the leaders have met, every long split and every long outage is reported.
   Nothing is reported of a time in which the pool was healthy.

The members' wall clocks are right, and every time may be wrong by SLACK. exemptions.py names the
limits of the reports.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from itertools import combinations
from math import inf
from random import Random

from hadelect.admin.monitor.failures import GRACE
from hadelect.config.model import bound_of_lease
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import Cause, Rules
from hadelect.system.clock import seconds_of
from tests.simulator.days.swarm import describe
from tests.simulator.referees.chronicle import Chronicle, Period
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.exemptions import Exemption, excuse
from tests.simulator.referees.report_reader import Reader, Reports, lines_of
from tests.simulator.world.world import World

SLACK = 0.5  # Seconds for late timers and messages.
LONG_SPLIT = 2.5
SHORTEST_RUN = 1.0 + SLACK  # The manual takes a shorter run for a failed start.
ASKED = 4  # How often each operator asks before the end of the day.
CONFIGS = (Kind.CONFIG_AGREED, Kind.CONFIG_LEARNED, Kind.CONFIG_FORCED)
HUNG = (Kind.OUTLIVES_LEASE, Kind.KILLED_LATE)
STOPS = (Kind.RESIGNS, Kind.RESIGNS_TO, Kind.ENDED_FOR_RESTART)
SIGNS = (
    Kind.RUNS,
    Kind.STILL_RUNS,
    Kind.ENDED,
    Kind.ENDED_FOR_RESTART,
    Kind.RESIGNS,
    Kind.RESIGNS_TO,
)


@dataclass(frozen=True)
class Time:
    name: str
    begin: float
    end: float
    gone: float

    def touches(self, at: float) -> bool:
        return self.begin - SLACK <= at <= self.end + SLACK


def judge_reports(world: World) -> None:
    """Raise BrokenPromise if a report about this day is false. Call this at the end of the day."""
    world.chronicle.note_moment(world)
    for text in falsehoods(world.chronicle, world.referees.slowest, world.counters):
        broken = BrokenPromise(text)
        broken.add_note(f"in the reports about a day of {describe((world.referees.slowest,))}")
        raise broken


def falsehoods(chronicle: Chronicle, rules: Rules, counters: Counter[str]) -> Iterator[str]:
    """One operator has the histories from their first line on, and another one has not."""
    lines, dice = lines_of(chronicle), Random(len(chronicle.runs))
    bound = bound_of_lease(rules.lease_ms / 1000, rules.identity.arbitration.value)
    for since in (0, dice.randint(0, chronicle.moments[-1].at // 2)):
        member, reader = dice.choice(sorted(lines)), Reader(chronicle, lines, since, bound)
        moments = [one for one in chronicle.moments if member in one.views and one.at > since]
        troubled = [one for one in moments if len(one.views[member].reached) < len(lines)]
        asked = moments[-1:]
        for some in (moments, troubled):
            asked += dice.sample(some, min(ASKED // 2, len(some)))
        for moment in sorted(asked, key=lambda one: one.at):
            said = reader.ask(member, moment)
            for text in Judge(chronicle, said, bound, counters).falsehoods():
                yield f"{text} (asked on {member} at {said.now} s, since {said.since} s)"


class Judge:
    def __init__(
        self, chronicle: Chronicle, said: Reports, bound: float, counters: Counter[str]
    ) -> None:
        self._said, self._bound, self._counters = said, bound + GRACE, counters
        self._runs = _until(said.now, chronicle.runs)
        self._led = _until(said.now, chronicle.leaderships)
        self._freezes = _until(said.now, chronicle.freezes)
        self._lines = [(at / 1000, name, line) for at, name, line in chronicle.lines[: said.lines]]
        self._wiped_at = {name: at / 1000 for at, name in chronicle.wipes if at / 1000 <= said.now}
        # After a cut and lost packets, a stream may deliver a message this late.
        self._latest = 3 * chronicle.keepalive_ms / 1000

    def falsehoods(self) -> Iterator[str]:
        self._counters["reports judged"] += 1
        yield from self._sure_but_false()
        yield from self._true_but_impossible()
        yield from self._missed_splits()
        yield from self._missed_outages()
        yield from self._false_alarms()

    # -- 1. what is called sure ------------------------------------------------------------------

    def _sure_but_false(self) -> Iterator[str]:
        for name, begin, end in self._said.sure:
            own = (run for run in self._runs if run.name == name)
            error = min((max(run.begin - begin, end - run.gone) for run in own), default=inf)
            if not self._is_excused(error, begin, end):
                yield f"a sure run is false: {name} from {begin} to {end} s"
        for claim in self._said.splits:
            begins = [one[1] for one in self._overlaps() if claim.fits(*one, SLACK)]
            # An answer has only whole seconds. `monitor` may have joined an earlier doubt.
            error = min(begins, default=inf) - (claim.begin + 1 if claim.members else claim.end)
            if claim.is_certain and not self._is_excused(error, claim.begin, claim.end):
                yield f"a certain split is false: {claim}"
        for begin, end in self._said.sure_gaps:
            for run in self._runs:
                error = _within(run, begin, end)
                if not self._is_excused(error, begin, end, HISTORY_GONE=self._gone(run)):
                    yield f"a sure gap is false: from {begin} to {end} s, in spite of {run}"

    # -- 2. what is called possible --------------------------------------------------------------

    def _true_but_impossible(self) -> Iterator[str]:
        said = self._said
        for run in self._runs:
            own = (one for one in said.possible if one[0] == run.name)
            errors = (max(begin - run.begin, run.end - end) for _, begin, end in own)
            error = min([run.end - max(run.begin, said.since), *errors])
            if not self._is_excused(error, run.begin, run.end, HISTORY_GONE=self._gone(run)):
                yield f"a run is called impossible: {run}"
        for move in said.moves:
            at, most = seconds_of(move["time"]) or 0.0, move["gap_seconds"]
            for begin, end in self._gaps() if most else ():
                if begin < at <= end and not self._is_unseen(end - begin - most, begin, end):
                    yield f"a gap is called impossible: from {begin} to {end} s, but {move}"

    # -- 3. what must be reported, and what must not ---------------------------------------------

    def _missed_splits(self) -> Iterator[str]:
        said = self._said
        for old, new in combinations(self._runs, 2):
            names, begin, end = {old.name, new.name}, new.begin, min(old.end, new.end)
            if len(names) < 2 or end <= begin:
                continue
            has_met = any(begin <= at <= end + SLACK for at in self._meetings(names))
            is_read = all(said.read_from.get(name, inf) <= begin for name in names)
            if not (has_met or (is_read and end - begin > LONG_SPLIT)):
                continue
            tellers = {one.by for one in said.splits if one.fits(names, begin, end, LONG_SPLIT)}
            # `status` shows only the last split, and only when that has ended.
            lasts = self._goes_on(old) and self._goes_on(new)
            tellers |= {"status"} if lasts or said.noted_at > begin else set()
            signs = [self._signs(old), self._signs(new)]
            if not (silent := {"history", "monitor", "status"} - tellers):
                self._counters["true splits that were reported"] += 1
            elif has_met or (all(signs) and max(map(min, signs)) < min(map(max, signs))):
                yield f"a split is missed: {sorted(silent)} do not report {old} beside {new}"
            else:
                excuse(self._counters, Exemption.SPLIT_WITHOUT_LINES)

    def _missed_outages(self) -> Iterator[str]:
        said = self._said
        for begin, end in self._gaps() if said.is_whole else ():
            error = end - begin - self._ordered(begin, end) - self._bound
            if error <= SLACK or begin < said.since:
                continue
            if any(one.fits(set(), begin, end, SLACK) for one in said.outages):
                self._counters["true outages that were reported"] += 1
            elif not any(self._signs(run) for run in self._runs if run.gone <= begin):
                excuse(self._counters, Exemption.OUTAGE_WITHOUT_LINES)
            elif not self._is_unseen(error, begin, end):
                yield f"an outage is missed: from {begin} to {end} s"

    def _false_alarms(self) -> Iterator[str]:
        """Two leaders are a reason for a doubt, even if only one of them runs a scheduler."""
        reasons = [*self._overlaps()] + [
            ({old.name, new.name}, new.begin, inf)
            for old, new in combinations(self._led, 2)
            if new.begin < old.end
        ]
        for claim in self._said.splits:
            if any(claim.fits(*one, LONG_SPLIT) for one in reasons):
                continue
            names = set(claim.members) or {one.name for one in self._led}
            runs = [run for run in self._runs if run.name in names and run.begin <= claim.end]
            if any(self._wrote(run, HUNG, run.end, inf) for run in runs):
                excuse(self._counters, Exemption.DOUBT_AFTER_HANG)
            elif any(
                name in names and claim.fits(names, at, at, LONG_SPLIT)
                for at, name, line in self._lines
                if line.cause is Cause.SPLIT_BRAIN or line.event.kind is Kind.STILL_RUNS
            ):
                excuse(self._counters, Exemption.DOUBT_AFTER_CUT)
            else:
                yield f"a false alarm of a split: {claim}"
        for claim in self._said.outages:
            for run in self._runs:
                seen = max([-inf, *self._signs(run)])
                if _within(run, claim.begin, claim.end) <= SLACK:
                    continue
                if self._is_excused(_within(run, claim.begin, seen), claim.begin, claim.end):
                    excuse(self._counters, Exemption.RUN_UNSEEN)
                else:
                    yield f"a false alarm of an outage: {claim}, in spite of {run}"

    # -- the limits ------------------------------------------------------------------------------

    def _is_excused(self, error: float, begin: float, end: float, **more: float) -> bool:
        """Return whether an error is below SLACK, or within the bounds of some named limits."""
        if error <= SLACK:
            return True
        frozen = (one for one in self._freezes if one.touches(begin) or one.touches(end))
        bounds = {"WRITTEN_AFTER_FREEZE": sum(one.end - one.begin for one in frozen)} | more
        for name, seconds in bounds.items():
            if error > SLACK and seconds > 0:
                error -= seconds
                excuse(self._counters, Exemption[name])
        return error <= SLACK

    def _gone(self, run: Time) -> float:
        """Return for how long this scheduler ran before its member was wiped or removed."""
        gone_at = self._wiped_at.get(run.name, 0) if run.name in self._said.members else inf
        return min(run.end, gone_at) - run.begin

    def _is_unseen(self, error: float, begin: float, end: float) -> bool:
        """Return whether heartbeats can have hidden this many seconds of a gap."""
        read_from = self._said.read_from
        unread = (one for one in self._led if one.begin < min(end, read_from.get(one.name, inf)))
        presumed = max((min(one.end, end) for one in unread), default=0) - begin
        return self._is_excused(
            error, begin, end, PRESUMED_RUN=presumed, LATE_HEARTBEAT=self._latest
        )

    # -- the truth -------------------------------------------------------------------------------

    def _overlaps(self) -> Iterator[tuple[set[str], float, float]]:
        for old, new in combinations(self._runs, 2):
            if old.name != new.name and new.begin <= old.gone:
                yield {old.name, new.name}, new.begin, min(old.gone, new.gone)

    def _goes_on(self, run: Time) -> bool:
        """Return whether this scheduler still exists, or one that the same leader has restarted."""
        now = self._said.now
        leads = any(
            it.name == run.name and it.begin <= run.begin <= it.end == now for it in self._led
        )
        runs = any(it.name == run.name and it.gone == now for it in self._runs)
        return run.gone == now or (leads and runs)

    def _gaps(self) -> Iterator[tuple[float, float]]:
        """Yield the times after the first start in which no scheduler existed."""
        end = inf
        for run in self._runs:
            if end < run.begin:
                yield end, run.begin
            end = run.gone if end == inf else max(end, run.gone)
        if end < self._said.now:
            yield end, self._said.now

    def _ordered(self, begin: float, end: float) -> float:
        """Return for how many of these seconds a pause, a stop or a resignation was in force."""
        seconds, last, reasons = 0.0, begin, dict[str, bool]()
        for at, name, line in self._lines:
            now, kind = min(max(begin, at), end), line.event.kind
            seconds, last = seconds + (now - last) * any(reasons.values()), now
            if kind in CONFIGS:
                reasons["pause"] = bool(line.event.as_dict().get("paused_on"))
            elif kind in (*STOPS, Kind.RUNS, Kind.RESIGNED, Kind.STARTS, Kind.FOLLOWS):
                reasons[name] = kind in STOPS
            if line.cause is Cause.SHUTDOWN or kind is Kind.RUNS:
                reasons["stop"] = kind is not Kind.RUNS
        return seconds + (end - last) * any(reasons.values())

    def _meetings(self, names: set[str]) -> Iterator[float]:
        """Yield when one of these leaders met the other, if that line could be read."""
        for at, name, line in self._lines:
            is_read = line.cause is Cause.SPLIT_BRAIN and self._said.read_from.get(name, inf) <= at
            if is_read and {name, line.event.as_dict().get("rival")} == names:
                yield at

    def _signs(self, run: Time) -> list[float]:
        """Return when a member wrote or said that this scheduler ran, in what could be read."""
        begin = max(run.begin, self._said.read_from.get(run.name, inf))
        is_running = run.end == self._said.now and run.name in self._said.running
        return self._wrote(run, SIGNS, begin, run.end + 0.1) + [run.end] * is_running

    def _wrote(self, run: Time, kinds: Collection[Kind], begin: float, end: float) -> list[float]:
        lines = (one for one in self._lines if one[1] == run.name and begin <= one[0] <= end)
        return [at for at, _, line in lines if line.event.kind in kinds]


def _within(run: Time, begin: float, end: float) -> float:
    """Return for how many of these seconds the scheduler ran. A failed start has not run."""
    return min(run.end, end) - max(run.begin, begin) if run.end - run.begin > SHORTEST_RUN else 0.0


def _until(now: float, periods: list[Period]) -> list[Time]:
    return [
        Time(one.name, one.begin / 1000, min(one.end / 1000, now), min(one.gone / 1000, now))
        for one in periods
        if one.begin / 1000 <= now
    ]
