"""Chooses the next piece of work on the files, one at a time.

A leader whose controllee runs takes versions. A new leader prepares the start (had_requests.py).
Every other member brings its copy up to date:

1. Compare all files, once per run and every REPLICATION_INTERVAL.
2. Make a version of its own controllee's last writes; no other member can.
3. Fetch and install a newer version, and keep aside the changes that it lacks.
4. Reinstall the held version if the copy was damaged; fetch it if this disk has lost parts of it.
"""

from collections.abc import Callable

from hadelect.core.frozen import replace
from hadelect.core.replication import lines
from hadelect.core.replication.effects import (
    Cancel,
    Fetch,
    Install,
    Look,
    Mark,
    Restore,
    Snapshot,
    Work,
)
from hadelect.core.replication.state import Decision, ReplicationRules, State
from hadelect.core.versions import Line, newer
from hadelect.core.vocabulary import Millis, Name

Make = Callable[[int], Work]

MOST_ASIDES = 3  # Per REPLICATION_INTERVAL, so that writes on a standby cannot fill the disk.
TRIES = 3  # Attempts; after so many failed last snapshots the files are kept aside instead.


def begin(state: State, make: Make) -> Decision:
    """Begin a piece of work under the next id."""
    number = state.serial + 1
    work = make(number)
    # A write that has not settled may continue while the files are read.
    touched = state.live.dirty and not state.live.due
    live = replace(state.live, touched=touched)
    if isinstance(work, Snapshot | Look):
        live = replace(live, due=False)
    if isinstance(work, Fetch):
        state = replace(state, received=None)  # The shadow holds only one version.
    state = replace(state, serial=number, work=work, since=state.now, unwanted=False, live=live)
    return Decision(state, (work,))


def begin_next(rules: ReplicationRules, state: State) -> Decision:
    """Begin the next piece, if none is under way and there is one."""
    if state.work is not None:
        return cancel_unwanted_fetch(state)
    make = next_work(rules, state)
    return begin(state, make) if make else Decision(state)


def cancel_unwanted_fetch(state: State) -> Decision:
    """A leader needs no fetch, unless its own state is damaged."""
    if state.unwanted or state.torn or not state.writes or not isinstance(state.work, Fetch):
        return Decision(state)
    return cancel(state)


def cancel(state: State) -> Decision:
    assert state.work is not None
    return Decision(replace(state, unwanted=True), (Cancel(state.work.id),))


def next_work(rules: ReplicationRules, state: State) -> Make | None:
    rested = state.now >= state.again_at
    if state.flushing is not None:
        return last_version(rules, state) if rested and not state.flushing.snapped else None
    if state.writes:
        return next_version(rules, state) if rested and not state.flushed else None
    if state.restoring is not None:
        return restoring(rules, state)
    if state.leads:
        return None  # Its controllee may be started at any moment.
    own = work_on_own_files(rules, state) if rested else None
    return own or fetch_newer(rules, state)


# --- A leader's versions ---


def next_version(rules: ReplicationRules, state: State) -> Make | None:
    term = state.told.term
    if not lines.continues(state, term):
        return None
    if state.emptied:  # The controllee was not started on the held version.
        return snapshot(rules, state, full=True)
    full = state.held is None or state.now >= state.look_due
    take = full or state.live.due
    return mark(rules, state) or (snapshot(rules, state, full=full) if take else None)


def mark(rules: ReplicationRules, state: State) -> Make | None:
    """The first version of a leadership, or the first after those of an earlier run in it."""
    term = state.author
    onto = lines.line_to_continue(rules, state, term)
    if state.held is None or onto is None or state.began_empty or state.failures:
        return None
    if onto.version.term == term and onto.version == state.version:
        return None
    return lambda number: Mark(number, onto, term)


def snapshot(rules: ReplicationRules, state: State, *, full: bool) -> Make:
    onto = lines.line_to_continue(rules, state, state.author)
    return lambda number: Snapshot(number, onto, state.author, full, bool(state.emptied))


def last_version(rules: ReplicationRules, state: State) -> Make:
    """The controllee has ended: take a full snapshot of its files."""
    return mark(rules, state) or snapshot(rules, state, full=True)


# --- A copy ---


def work_on_own_files(rules: ReplicationRules, state: State) -> Make | None:
    if not state.live.looked or state.now >= state.look_due:
        return Look
    hopeless = state.failures >= TRIES and lines.best(rules, state)[1] is not None
    if has_unsaved_writes(state) and state.live.due and not hopeless:
        return snapshot(rules, state, full=True)
    mends = state.torn and state.received == state.held
    if state.received is not None and (mends or newer(state.received.version, state.version)):
        return install(rules, state, state.received)
    return repair(rules, state)


def has_unsaved_writes(state: State) -> bool:
    """Whether our controllee's last writes are in no version, and no later leader's has come."""
    live, got = state.live, state.received
    overtaken = got is not None and got.version.term > state.author
    ours = bool(state.author) and lines.continues(state, state.author) and not overtaken
    return ours and live.looked and live.dirty and not live.missing


def install(
    rules: ReplicationRules, state: State, line: Line, *, bounded: bool = True
) -> Make | None:
    aside = lines.reason_to_set_aside(state, line)
    truth = state.orphaned and not state.live.missing  # A leader may be about to continue on them.
    again = state.live.dirty and too_many_asides(rules, state)  # A lost line is always kept.
    if aside and bounded and (truth or again):
        return None
    return lambda number: Install(number, line, aside)


def too_many_asides(rules: ReplicationRules, state: State) -> bool:
    lately = [at for at in state.kept if state.now < at + rules.interval_ms]
    return len(lately) >= MOST_ASIDES


def repair(rules: ReplicationRules, state: State) -> Make | None:
    """Reinstall the held version if files are missing, or were written while another leads."""
    damaged = state.live.missing or (state.live.dirty and state.led and not state.author)
    line, holder = lines.best(rules, state)
    if line is None or holder is not None or not damaged:
        return None
    return install(rules, state, line)


def fetch_newer(rules: ReplicationRules, state: State) -> Make | None:
    line, holder = lines.best(rules, state)
    if line is None or holder is None:
        return None
    if state.received is not None and not newer(line.version, state.received.version):
        return None
    return fetch(holder.name, line)


def fetch(source: Name, line: Line) -> Make:
    return lambda number: Fetch(number, source, line)


# --- An operator's restore ---


def restoring(rules: ReplicationRules, state: State) -> Make:
    asked = state.restoring
    assert asked is not None
    term = state.told.term if state.leads else state.author
    onto = lines.line_to_continue(rules, state, term)
    return lambda number: Restore(number, asked.version, onto, term)


def backoff(rules: ReplicationRules, failures: int) -> Millis:
    """The wait after so many failures in a row."""
    return Millis(min(rules.retry_ms << min(failures - 1, 16), rules.retry_longest_ms))
