"""Compares what `status`, `history --moves` and `monitor` say with who really ran a scheduler.

1. A split that is reported as certain has happened, between these members and for about that long.
2. "May have" needs a reason: the schedulers came within DOUBT of each other in mode none, or one
   hung in the kernel beside the other, or a history of that time is missing in mode none.
3. A split is reported once the histories of both members are read. The exceptions are those of
   docs/reference/limits.md (`Judge._leaves_evidence`).
4. With the same evidence, the three commands agree, and no disproved report still stands.
5. An exact gap is the true gap, and "at most" is not less. `monitor` says "no scheduler ran" only
   if none did, and it rarely misses a long gap.
6. A move with a term names a member that led then. No leader whose history was read is left out.

The members' wall clocks are right. A time may be wrong by SLACK, and by the length of a freeze, in
which a member writes its lines late. The end of a dead leader may also be wrong by LATE.
imprecisions.py names the rare errors that are only counted.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import chain, combinations
from math import inf
from random import Random

from hadelect.admin.monitor.failures import PoolFailure, What
from hadelect.config.model import bound_of_lease
from hadelect.core.effects import Emit
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import Cause, Rules
from hadelect.reports.history.moves import Move
from hadelect.system.clock import seconds_of
from tests.simulator.days.faults import Faults
from tests.simulator.days.swarm import describe
from tests.simulator.referees.chronicle import Chronicle, Period
from tests.simulator.referees.election_referee import BrokenPromise
from tests.simulator.referees.imprecisions import Imprecision
from tests.simulator.referees.report_reader import Reader, Reports, lines_of
from tests.simulator.world.world import World

SLACK = 0.5  # Seconds for late timers and messages.
DOUBT = 2.0 + SLACK  # The manual's "about two seconds".
LATE = Faults().keepalive_ms / 1000  # A stream may hold a message back for this long.
SHORTEST_RUN = 1.0 + SLACK  # The manual takes a shorter run for a failed start.
CONFIGS = (Kind.CONFIG_AGREED, Kind.CONFIG_LEARNED, Kind.CONFIG_FORCED)
ENDS = (Kind.ENDED, Kind.ENDED_FOR_RESTART)
MEETINGS = (Kind.YIELDS, Kind.STAYS)
NOTICED = (Kind.LEADER_SILENT, Kind.LEADER_DIED, Kind.LEADER_RESIGNED)
ASKED = 4  # How often each operator asks before the end of the day.


@dataclass(frozen=True)
class Time:
    name: str
    begin: float
    end: float
    gone: float

    def touches(self, begin: float, end: float, slack: float = 0.0) -> bool:
        return self.begin - slack <= end and begin <= self.end + slack


@dataclass(frozen=True)
class Claim:
    """A reported split. `monitor` joins splits, so its claims have no members and no length."""

    by: str
    members: Collection[str]
    begin: float
    end: float
    is_certain: bool
    seconds: float | None = None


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
            for text in Judge(chronicle, rules, said, counters).falsehoods(bound):
                yield f"{text} (asked on {member} at {said.now} s, since {said.since} s)"


class Judge:
    def __init__(
        self, chronicle: Chronicle, rules: Rules, said: Reports, counters: Counter[str]
    ) -> None:
        self._chronicle, self._said, self._counters = chronicle, said, counters
        self._allows_two = not rules.counts_votes
        self._lease = rules.lease_ms / 1000
        # After a cut and lost packets, a stream may deliver a heartbeat this late.
        self._latest = max(LATE, chronicle.keepalive_ms / 1000) + 2 * LATE
        self._runs = _until(said.now, chronicle.runs)
        self._led = _until(said.now, chronicle.leaderships)
        self._freezes = _until(said.now, chronicle.freezes)
        self._lines: dict[str, list[tuple[float, Emit]]] = defaultdict(list)
        for at, name, line in chronicle.lines:
            if at / 1000 <= said.now:
                self._lines[name].append((at / 1000, line))
        self._pairs = [
            (old, new)
            for old, new in combinations(self._runs, 2)
            if old.name != new.name and new.begin < old.gone + DOUBT
        ]

    def falsehoods(self, bound: float) -> Iterator[str]:
        said, claims = self._said, list(_claims(self._said))
        self._counters["reports judged"] += 1
        for claim in claims:
            yield from self._false_split(claim)
        yield from self._missed_splits(claims)
        for move in said.moves:
            yield from self._false_leader(move)
            yield from self._false_gap(move)
        yield from self._missed_leaders()
        for failure in said.standing if said.is_whole else said.failures:
            yield from self._false_outage(failure)
        if said.is_whole:
            if not self._lasts_from_before_the_lines():
                yield from _disagreements(said, claims)
            self._count_missed_outages(bound)

    def _count(self, kind: Imprecision) -> None:
        self._counters[kind.value] = 1

    def _slack(self, *times: float) -> float:
        frozen = (one for one in self._freezes if any(one.touches(at, at, SLACK) for at in times))
        return SLACK + sum(one.end - one.begin for one in frozen)

    def _lateness(self, end: float) -> float:
        """Without the leader's own line, its end is known only from messages, which may be late."""
        ended = (run for run in self._runs if run.gone == end and self._is_read(run.name, end))
        return 0.0 if any(map(self._has_end_line, ended)) else LATE

    def _is_read(self, name: str, at: float) -> bool:
        return self._said.read_from.get(name, at) < at

    # -- splits ----------------------------------------------------------------------------------

    def _false_split(self, claim: Claim) -> Iterator[str]:
        self._counters[f"reports of a {'certain' if claim.is_certain else 'possible'} split"] += 1
        slack = self._slack(claim.begin, claim.end)
        near = [
            (old, new)
            for old, new in self._pairs
            if {old.name, new.name} >= set(claim.members)
            and new.begin - slack - DOUBT <= claim.end
            and claim.begin <= min(old.gone, new.gone) + slack + DOUBT
        ]
        both = [(new.begin, min(old.gone, new.gone)) for old, new in near if new.begin <= old.gone]
        has_hung = any(old.gone - old.end > SLACK for old, _ in near) or any(
            self._hung_until_unknown(run) or self._hung_until_unread(run, claim.begin)
            for run in self._runs
            if run.end <= claim.end and (run.name in claim.members or not claim.members)
        )
        led = (one for one in self._led if one.touches(claim.begin, claim.end, DOUBT))
        lacks_lines = not self._said.is_whole or any(one.begin < self._said.since for one in led)
        is_unclear = has_hung or (self._allows_two and (near or lacks_lines))
        is_unclear = is_unclear or (self._allows_two and self._ended_unnoticed(claim))
        if claim.is_certain and not both:
            yield f"a false split: {claim}"
        elif not (both or is_unclear):
            if self._allows_two and self._met_the_dead(claim):
                self._count(Imprecision.DOUBT_FROM_HEARSAY)
            else:
                yield f"a doubt without a reason: {claim}"
        elif claim.is_certain and claim.seconds is not None:
            longest = max(end for _, end in both) - min(begin for begin, _ in both)
            if claim.seconds > longest + self._slack(*chain(*both)):
                yield f"too long a split: {claim}, but it was {both}"

    def _ended_unnoticed(self, claim: Claim) -> bool:
        """Return whether a leader's supervisor had not reported its scheduler's end by then."""
        for led in self._led:
            runs = [run for run in self._runs if run.name == led.name and run.begin <= claim.begin]
            is_named = led.name in claim.members or not claim.members
            if is_named and runs and led.begin <= runs[-1].gone < claim.begin <= led.end:
                is_reported = self._wrote(led.name, ENDS, runs[-1].gone, led.end)
                if not is_reported and self._has_failed_stop(led):
                    return True
        return False

    def _has_failed_stop(self, led: Time) -> bool:
        lines = (line for at, line in self._lines[led.name] if abs(at - led.end) < SLACK)
        return any(line.event.kind in (Kind.STOP_FAILED, Kind.LEFTOVER_RUNS) for line in lines)

    def _lasts_from_before_the_lines(self) -> bool:
        """Return whether two schedulers exist, and `history` has no election to show them with."""
        said = self._said
        present = [run for run in self._runs if run.gone == said.now]
        elected = (one for one in self._led if one.begin >= said.since)
        return len(present) > 1 and not any(
            one.name == run.name and one.begin <= run.begin for one in elected for run in present
        )

    def _met_the_dead(self, claim: Claim) -> bool:
        """Return whether a leader has recorded old news of a rival that left no line of its end.

        The doubt is dated at that meeting, or at the start of the scheduler that the leader ran.
        """
        for at, name, line in reversed(self._chronicle.lines):
            if line.event.kind not in MEETINGS:
                continue
            own = (run for run in self._runs if run.name == name)
            starts = [run.begin for run in own if run.touches(at / 1000, at / 1000, SLACK)]
            if any(claim.begin - SLACK <= one <= claim.end + SLACK for one in (at / 1000, *starts)):
                rival = line.event.as_dict()["rival"]
                runs = [run for run in self._runs if run.name == rival and run.begin < at / 1000]
                if runs and {name, rival} >= set(claim.members):
                    return not self._has_end_line(runs[-1])
        return False

    def _missed_splits(self, claims: list[Claim]) -> Iterator[str]:
        for old, new in self._pairs:
            names, end = {old.name, new.name}, min(old.end, new.end)
            if end <= new.begin or not all(self._is_read(name, new.begin) for name in names):
                continue
            slack = self._slack(new.begin, end) + DOUBT
            # An entry of `history` names only two members, even if more ran a scheduler.
            names |= {run.name for run in self._runs if run.touches(new.begin, end, DOUBT)}
            tellers = {
                claim.by
                for claim in claims
                if names >= set(claim.members)
                and claim.begin - slack <= end
                and new.begin <= claim.end + slack
            }
            if not (silent := {"history", "monitor"} - tellers):
                self._counters["true splits that were reported"] += 1
            elif self._leaves_evidence(old, new):
                yield f"a missed split: {sorted(silent)} do not report {old} beside {new}"
            else:
                self._counters["true splits that left no evidence"] += 1

    def _leaves_evidence(self, old: Time, new: Time) -> bool:
        """Return whether the manual promises a report of this split."""
        begin, end = new.begin, min(old.end, new.end)
        if not (self._has_line(old) and self._has_line(new)):
            return False
        is_stopping = self._wrote(old.name, {Kind.HANGS, Kind.STUCK}, old.begin, old.end)
        if is_stopping and old.begin < self._said.since and old.end == self._said.now:
            return False  # The line about its end will be the only one.
        length = end - begin - self._slack(begin, end)
        if self._has_end_line(old) and self._has_end_line(new):
            read_until = min(end, self._said.now - 0.001)  # A line of this instant may be unread.
            is_noticed = self._wrote(old.name, {Kind.STILL_RUNS, *MEETINGS}, begin, read_until)
            return length > (0 if is_noticed else DOUBT)
        # A leader records that it still runs at intervals that double.
        is_recorded = self._has_end_line(old) or self._wrote(
            old.name, {Kind.STILL_RUNS}, begin, end
        )
        return length > DOUBT and (is_recorded or length > max(60, begin - old.begin))

    # -- leaders ---------------------------------------------------------------------------------

    def _false_leader(self, move: Move) -> Iterator[str]:
        at = _time_of(move)
        # Without a leader's own history, the time is that at which a heartbeat arrived.
        slack = self._slack(at) + (0 if move["cause"] else max(LATE, self._lease))
        leads = any(one.name == move["to"] and one.touches(at, at, slack) for one in self._led)
        if move["term"] is not None and not leads:
            has_led = any(
                one.name == move["to"] and one.touches(at - self._latest, at) for one in self._led
            )
            if has_led and not move["cause"]:
                self._count(Imprecision.LATE_LEADER)
            else:
                yield f"a false leader: {move}"
        if move["split"] and _is_end(move):
            return  # `_false_split` judges both members.
        before = [one for one in self._led if one.begin < at - 0.0005]
        if move["from"] and self._said.is_whole and before and before[-1].end > self._said.since:
            last = max(one.begin for one in before)
            slack = max(slack, self._slack(last))  # A frozen member reads old heartbeats late.
            if not any(
                one.name == move["from"] and one.touches(last, at, slack) for one in self._led
            ):
                yield f"a false predecessor: {move}"

    def _missed_leaders(self) -> Iterator[str]:
        shown = {(move["to"], _time_of(move)) for move in self._said.moves}
        for one in self._led:
            is_written = one.begin < self._said.now and self._is_read(one.name, one.begin)
            if is_written and (one.name, one.begin) not in shown:
                yield f"a missed leader: {one}"

    # -- gaps ------------------------------------------------------------------------------------

    def _false_gap(self, move: Move) -> Iterator[str]:
        gap, at = move["gap_seconds"], _time_of(move)
        if move["split"] or not (gap or move["gap_is_exact"]):
            return
        self._counters["reports of a gap"] += 1
        own = [run for run in self._runs if run.name == move["to"] and run.begin >= at]
        served = next((run for run in own if not _is_short(run)), own[-1])
        earlier = [run for run in self._runs if run.begin < own[0].begin]
        presumed = self._presumed(at, is_exact=move["gap_is_exact"])
        latest = max([0, *(run.gone for run in earlier), *(one.end for one in presumed)])
        shown = (run for run in earlier if not _is_short(run) and self._has_line(run))
        shown = (run for run in shown if run.begin < at or run.begin < own[0].begin - SLACK)
        # The other side of a split is unknown until its history is read.
        shown = (run for run in shown if run.end < at or run.name in self._said.read_from)
        shown = (run for run in shown if not self._is_removed_rival(run))
        earliest = max((run.end for run in shown), default=0)
        slack = self._slack(earliest, latest, own[0].begin, served.begin)
        least, most = own[0].begin - latest, max(0, served.begin - earliest)
        if gap < least - slack - (lateness := self._lateness(latest)):
            if lateness and gap >= least - slack - self._latest:
                self._count(Imprecision.LATE_LEADER)
            else:
                yield f"too short a gap: it was {least:.3f} s: {move}"
        if move["gap_is_exact"] and gap > most + slack:
            yield f"too long a gap: it was {most:.3f} s: {move}"

    def _is_removed_rival(self, run: Time) -> bool:
        is_rival = any(run in (old, new) and new.begin < old.end for old, new in self._pairs)
        return is_rival and run.name in self._said.removed

    def _false_outage(self, failure: PoolFailure) -> Iterator[str]:
        if failure.what is not What.NO_SCHEDULER or "no scheduler ran" not in failure.text:
            return
        self._counters["reports of an outage"] += 1
        begin, end = failure.begin, failure.end or self._said.now
        for run in filter(self._has_line, self._runs):
            if min(run.end, end) - max(run.begin, begin) > self._slack(begin, end) + SHORTEST_RUN:
                yield f"a false outage: {failure}, in spite of {run}"

    def _count_missed_outages(self, bound: float) -> None:
        told = [one for one in self._said.failures if one.what is What.NO_SCHEDULER]
        end = gone = 0.0
        for run in self._runs:
            allowed = bound + 1 + self._slack(end, run.begin) + self._lateness(end)
            seconds = run.begin - end
            is_long = seconds > allowed and seconds - self._paused(end, run.begin) > allowed
            is_told = any(one.begin < run.begin and end < (one.end or run.begin) for one in told)
            is_due = is_long and gone > self._said.since
            if is_due and not is_told and not self._is_excused(end, run.begin):
                self._count(Imprecision.MISSED_GAP)
            end, gone = max(end, run.gone, self._resigned_at(run)), max(gone, run.gone)

    def _resigned_at(self, run: Time) -> float:
        """`monitor` leaves out the time in which a resigning leader hands its state over."""
        for at, line in self._lines[run.name]:
            ago = int(line.event.as_dict().get("ended_ms", 0)) / 1000
            if line.event.kind is Kind.RESIGNED and abs(at - ago - run.gone) < self._slack(
                run.gone
            ):
                return at
        return 0.0

    def _is_excused(self, begin: float, end: float) -> bool:
        """Return whether the manual says that `monitor` may leave out this time."""
        lines = [one for one in self._chronicle.lines if begin - SLACK <= one[0] / 1000 <= end]
        during = [line for _, _, line in lines]
        started = {name for _, name, line in lines if line.event.kind is Kind.STARTS}
        stopped = {name for _, name, line in lines if line.cause is Cause.SHUTDOWN}
        ended = [run for run in self._runs if begin in (run.gone, self._resigned_at(run))]
        waiting = {
            name
            for at, name, line in lines
            if any(self._dates_end(run, at / 1000, line) for run in ended)
        }
        is_pool_stopped = bool(stopped) and waiting <= started | stopped
        is_restart = any(line.event.kind is Kind.ENDED_FOR_RESTART for line in during)
        is_noticed = any(self._is_end_known(run, begin, end) for run in ended) and all(
            self._is_end_known(run, run.gone, end) for run in self._died_beside(begin)
        )
        return is_pool_stopped or is_restart or not is_noticed

    def _died_beside(self, at: float) -> Iterator[Time]:
        """Yield the runs of a split's other side, if no line and no higher term has followed."""
        lines = ((when / 1000, line) for when, _, line in self._chronicle.lines)
        elections = [(when, line.term) for when, line in lines if line.event.kind is Kind.ELECTED]
        for run in self._runs:
            if run.gone < at and not self._wrote(run.name, set(Kind), run.gone, at):
                term = self._term_of(run)
                if not any(run.gone <= when <= at and later > term for when, later in elections):
                    yield run

    def _term_of(self, run: Time) -> int:
        own = (line for when, line in self._lines[run.name] if when <= run.begin)
        return [line.term for line in own if line.event.kind is Kind.ELECTED][-1]

    def _is_end_known(self, run: Time, begin: float, end: float) -> bool:
        lines = ((at / 1000, line) for at, _, line in self._chronicle.lines)
        during = ((at, line) for at, line in lines if begin - SLACK <= at <= end)
        return self._has_end_line(run) or any(self._dates_end(run, *one) for one in during)

    def _dates_end(self, run: Time, at: float, line: Emit) -> bool:
        """Return whether this line of another member shows when `run` was last heard of."""
        fields = line.event.as_dict()
        if line.event.kind not in NOTICED or fields["leader"] != run.name:
            return False
        if int(fields.get("term", line.term)) < self._term_of(run):
            return False
        heard = at - int(fields.get("heard_ms", 0)) / 1000
        # A message from a later leadership of the same member says nothing about this run.
        later = (one.begin for one in self._led if one.name == run.name and one.begin > run.begin)
        return run.begin <= heard < min(later, default=inf)

    def _paused(self, begin: float, end: float) -> float:
        """Return for how many of these seconds the pool was paused."""
        is_paused, seconds, last = False, 0.0, begin
        for at, _, line in self._chronicle.lines:
            if line.event.kind in CONFIGS:
                now = min(max(begin, at / 1000), end)
                seconds, last = seconds + (now - last) * is_paused, now
                is_paused = bool(line.event.as_dict().get("paused_on"))
        return seconds + (end - last) * is_paused

    def _presumed(self, before: float, *, is_exact: bool) -> list[Time]:
        """Return the leaderships that are presumed to have run a scheduler, for lack of lines.

        An exact gap may rest only on those whose history begins in their middle.
        """
        led = (one for one in self._led if one.begin < before)
        unknown = (one for one in led if not self._is_read(one.name, one.begin))
        # The line about the end may be the oldest line.
        return [one for one in unknown if not is_exact or self._is_read(one.name, one.end + 0.001)]

    def _has_line(self, run: Time) -> bool:
        """Return whether the daemon lived to write the start, and the history still exists."""
        wipes = (at / 1000 for at, name in self._chronicle.wipes if name == run.name)
        if run.end < self._said.since or any(run.begin <= at <= self._said.now for at in wipes):
            return False
        return self._wrote(run.name, {Kind.RUNS}, run.begin, run.end + self._slack(run.end))

    def _hung_until_unknown(self, run: Time) -> bool:
        """Return whether the kill has failed, and the daemon has not lived to record the end."""
        until = run.gone + self._slack(run.gone)
        has_failed = self._wrote(run.name, {Kind.OUTLIVES_LEASE}, run.end, until)
        return has_failed and not self._wrote(run.name, {Kind.KILLED_LATE}, run.end, until)

    def _hung_until_unread(self, run: Time, at: float) -> bool:
        """Return whether the line about a hung run's end was wiped, or came only at about `at`."""
        wiped = (when / 1000 for when, name in self._chronicle.wipes if name == run.name)
        is_wiped = any(run.gone <= when <= self._said.now for when in wiped)
        frozen = (one for one in self._freezes if one.name == run.name)
        is_late = any(one.touches(run.gone, run.gone) and at <= one.end + DOUBT for one in frozen)
        return run.gone - run.end > SLACK and (is_wiped or is_late)

    def _has_end_line(self, run: Time) -> bool:
        if self._hung_until_unknown(run):
            return False
        led = (one.end for one in self._led if one.name == run.name and one.begin <= run.begin)
        left_at = max(led, default=0.0)
        for at, line in self._lines[run.name]:
            if at >= run.begin and line.event.kind is Kind.STARTS:
                return False
            is_later = at >= left_at and line.event.kind is not Kind.RUNS
            if at >= run.begin and (line.event.kind in ENDS or is_later):
                return True
        return run.end == self._said.now

    def _wrote(self, name: str, kinds: Collection[Kind], begin: float, end: float) -> bool:
        return any(
            begin <= at <= end and line.event.kind in kinds for at, line in self._lines[name]
        )


def _until(now: float, periods: list[Period]) -> list[Time]:
    return [
        Time(one.name, one.begin / 1000, min(one.end / 1000, now), min(one.gone / 1000, now))
        for one in periods
        if one.begin / 1000 <= now
    ]


def _is_short(run: Time) -> bool:
    return run.end - run.begin < SHORTEST_RUN


def _time_of(move: Move) -> float:
    return seconds_of(move["time"]) or 0.0


def _is_end(move: Move) -> bool:
    return bool(move["cause"] == Cause.SPLIT_BRAIN.value)


def _claims(said: Reports) -> Iterator[Claim]:
    for move in said.moves:
        if split := move["split"]:
            at, seconds = _time_of(move), split["seconds"]
            # The scheduler of a new leader may start at any later time.
            begin, end = (at - (seconds or at), at) if _is_end(move) else (at, said.now)
            yield Claim("history", split["members"], begin, end, split["is_certain"], seconds)
    for one in said.standing if said.is_whole else said.failures:
        if one.what is What.TWO_SCHEDULERS:
            yield Claim("monitor", (), one.begin, one.end or said.now, "may have" not in one.text)
    if said.has_leader and (note := said.split_note):
        yield Claim("status", note.members, note.begin, note.end, note.is_certain, note.seconds)


def _worst(claims: Iterable[Claim], by: str) -> bool | None:
    """Return True for a certain split, False for a doubt, and None if there is neither."""
    return max((claim.is_certain for claim in claims if claim.by == by), default=None)


def _disagreements(said: Reports, claims: list[Claim]) -> Iterator[str]:
    expected = _worst(claims, "monitor")
    if expected:  # `monitor` remembers two schedulers that it saw, even if they have left no line.
        found_now = _claims(replace(said, standing=said.failures))
        expected = _worst(claims, "history") or _worst(found_now, "monitor")
    if _worst(claims, "history") != expected:
        yield f"`history` and `monitor` disagree: {claims}"
    shown = [move for move in said.moves if move["split"]]
    if said.has_leader and not any(move["split"]["lasts"] for move in shown):
        # A doubt has no entry for its end if one of its runs has ended a certain split.
        ends = [one for one in shown if one["split"]["is_certain"] or _is_end(one)]
        noted = said.split_note.end if said.split_note else 0.0
        lasts = (max(map(_time_of, some), default=0.0) for some in (shown, ends or shown))
        if all(abs(last - noted) > SLACK for last in lasts):
            yield f"`history` and `status` disagree: {claims}"
