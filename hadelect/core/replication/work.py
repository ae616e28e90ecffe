"""Chooses the next piece of work on the files. Only one piece runs at a time.

A leader whose scheduler runs takes versions. A new leader prepares the start (prepare.py). Every
other head node keeps its copy up to date, in this order:

1. It compares all files with the held version, after the daemon's start and every
   REPLICATION_INTERVAL.
2. It makes a version of its own files, if its scheduler has left writes in them (provenance.py). No
   other head node can do that.
3. It fetches and installs a newer version. First it saves whatever that version does not continue
   (saving.py).
4. If the copy was damaged, it installs the held version again. If this disk has lost parts of that
   version, it fetches the version first.
"""

from collections.abc import Callable
from typing import assert_never

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lineages, provenance, saving
from hadelect.core.replication.effects import (
    Cancel,
    CompareInBackground,
    Concern,
    Fetch,
    Install,
    OpenTerm,
    Restore,
    Save,
    Scan,
    Snapshot,
    Work,
)
from hadelect.core.replication.events import AskRestore
from hadelect.core.replication.records import LONG_AGO, Phase
from hadelect.core.replication.state import Activity, Draft, ReplicationRules, State
from hadelect.core.replication.versions import (
    ENDS_KEPT,
    BreakCause,
    Lineage,
    Origin,
    newer,
)
from hadelect.core.vocabulary import NO_TERM, Millis, Name, Term, next_term

# Builds a piece of work from the id that `begin` gives it.
type Make = Callable[[int], Work]

# Once this many installations have made a saved copy within REPLICATION_INTERVAL, a standby waits
# before it replaces changed files again. Otherwise a program that keeps writing to the standby's
# files would fill the disk.
MOST_SAVES = 3
# After this many failures in a row, work is reported as a problem. A former leader then also gives
# up the snapshot of its last writes, if a peer has a newer version. Its files first become a saved
# copy, and then that version replaces them.
TRIES = 3


def begin(state: Draft, make: Make) -> None:
    number, live = state.job.serial + 1, state.live
    work = make(number)
    # If the writes have not paused yet, they may continue while the files are read.
    touched = live.dirty and not live.due and not isinstance(work, Scan)
    due = live.due and not isinstance(work, Snapshot | Scan)
    state.live = replace(live, touched=touched, due=due)
    if isinstance(work, Fetch):
        state.received = None  # The second copy on disk has room for only one version.
    reads_all = isinstance(work, Snapshot) and work.full
    covers = state.now if reads_all else live.checked_at
    state.job = replace(
        state.job, work=work, serial=number, since=state.now, covers=covers, unwanted=False
    )
    state.do(work)


def begin_next(rules: ReplicationRules, state: Draft) -> None:
    """Begin the next piece of work on the files, if none is running and one is due."""
    running = state.job.work
    if running is None:
        if state.now >= state.live.scan_due and may_compare_in_background(rules, state):
            state.live = replace(state.live, scan_due=Millis(state.now + rules.interval_ms))
            state.do(CompareInBackground(is_written=state.activity is Activity.WRITING))
        if make := next_work(rules, state):
            begin(state, make)
    elif isinstance(running, Fetch) and state.writes and not state.held_is_damaged:
        cancel(state)  # A leader needs no fetch, unless its own state is damaged.


def may_compare_in_background(rules: ReplicationRules, state: State) -> bool:
    """Return whether the periodic comparison may run in the background, beside other work.

    It may if it is only a search for writes that nobody has noticed. If a decision depends on its
    result, such as a repair, other work must wait for the comparison.
    """
    live, record = state.live, state.provenance
    is_in_order = live.scanned and not (live.missing or record.gap or state.job.failures)
    if not rules.compares_in_background or state.held is None or not is_in_order:
        return False
    if state.activity is Activity.WRITING:
        return record.phase is Phase.RUNNING
    is_copy = record.phase is Phase.COPY and not state.shares_with
    return state.activity is Activity.STANDBY and is_copy and not live.dirty


def cancel(state: Draft) -> None:
    job = state.job
    if job.work is not None and not job.unwanted:
        state.job = replace(job, unwanted=True)
        state.do(Cancel(job.work.id))


def next_work(rules: ReplicationRules, state: State) -> Make | None:
    """Return the next piece of work on the files, or None if nothing is due."""
    # The restored version must be newer than the peers' versions, so these must be known first.
    if state.restoring is not None:
        knows = state.leads or lineages.has_heard_all(rules, state)
        return restore(rules, state, state.restoring) if knows else None
    activity, rested = state.activity, state.now >= state.job.again_at
    match activity:
        case Activity.STANDBY:
            own = work_on_own_files(rules, state) if rested else None
            return own or fetch_newer(rules, state)
        case Activity.ELECTED:
            # Scan now. After the start, an edit would be mistaken for a write of the scheduler.
            at_rest = state.provenance.phase in {Phase.ENDED, Phase.COPY}
            changed = state.live.dirty and not state.live.scanned
            return scan(rules, state) if rested and at_rest and changed else None
        case Activity.PREPARING:
            return None
        case Activity.WRITING:
            return next_version(rules, state) if rested else None
        case Activity.STOPPED:
            # If the leader is leaving, a Flush will take the last writes.
            stays = not (state.had.flushed or state.had.update.leaving)
            return version_of_stopped(rules, state) if rested and stays else None
        case Activity.FLUSHING:
            taken = state.had.flushing is not None and state.had.flushing.snapped
            return last_version(rules, state) if rested and not taken else None
        case _:
            assert_never(activity)


def has_just_ended(rules: ReplicationRules, state: State) -> bool:
    """Return whether this daemon has watched our scheduler's files up to its recent end."""
    record, ended = state.provenance, state.writer.own_end
    is_watched = record.phase in {Phase.RUNNING, Phase.ENDED} and record.gap is None
    is_recent = ended > LONG_AGO and state.now < ended + rules.interval_ms
    return is_watched and is_recent and state.activity is not Activity.WRITING


def scan(rules: ReplicationRules, state: State) -> Make:
    dated = state.live.cut_before is not None
    exact = dated or state.provenance.phase is Phase.RUNNING
    last = has_just_ended(rules, state) and not dated
    return lambda number: Scan(number, exact, dated, last)


# --- A leader's versions ---


def next_version(rules: ReplicationRules, state: State) -> Make | None:
    """Return the work that takes the next version while the scheduler runs, if one is due."""
    if not lineages.may_write(state, state.had.update.term) or provenance.are_remains_of_deletion(
        state
    ):
        return None
    if state.live.other_directory:
        return None
    full = state.held is None or state.now >= state.live.scan_due
    full = full or state.provenance.gap is BreakCause.EMPTY_START
    take = full or state.live.due
    return open_term(rules, state) or (snapshot(rules, state, full=full) if take else None)


def version_of_stopped(rules: ReplicationRules, state: State) -> Make | None:
    """Return the work that is due on a leader whose scheduler has ended.

    The files can still change then, as when an administrator edits them while the pool is paused.
    """
    if not state.live.scanned or state.now >= state.live.scan_due:
        return scan(rules, state)
    take = provenance.has_unsaved_writes(state) and state.live.due
    return snapshot(rules, state, full=True) if take else None


def last_version(rules: ReplicationRules, state: State) -> Make | None:
    """Return the next work that is needed to make a version of the ended scheduler's last writes.

    Return None if the files are no longer the scheduler's own, for example after a deletion.
    """
    if not state.live.scanned and state.provenance.phase is not Phase.RUNNING:
        return scan(rules, state)
    if not provenance.may_become_version(state):
        return None
    return open_term(rules, state) or snapshot(rules, state, full=True)


def open_term(rules: ReplicationRules, state: State) -> Make | None:
    """Return the work that gives the held version a number in our term, if it is due.

    It is not due before the scheduler's program was executed. Example in mode none: cm1 is cut off
    with 64.2, wins term 128, and cannot start. Meanwhile the scheduler on cm2 writes 65.9. If the
    old files of cm1 became 128.1, they would replace 65.9 everywhere.
    """
    if state.had.update.has_only_tried:
        return None
    term = state.provenance.term
    onto = lineages.lineage_to_continue(rules, state, term)
    if state.held is None or onto is None or state.provenance.gap or state.job.failures:
        return None
    if onto.version.term == term and onto.version == state.version:
        return None
    origin = lineages.origin_to_continue(state)
    return lambda number: OpenTerm(number, onto, term, origin)


def snapshot(rules: ReplicationRules, state: State, *, full: bool) -> Make:
    term, gap = state.provenance.term, state.provenance.gap
    onto = lineages.lineage_to_continue(rules, state, term)
    if gap is None and state.held is None and onto is not None:
        gap = BreakCause.UNKNOWN  # We use a term again, and never had the peers' version of it.
    empty, unsaved = gap is BreakCause.EMPTY_START and state.writes, bool(state.consent.unsaved)
    last = gap is None and (state.activity is Activity.FLUSHING or has_just_ended(rules, state))
    origin = lineages.origin_to_continue(state)
    return lambda number: Snapshot(number, onto, term, full, empty, gap, unsaved, last, origin)


# --- A copy ---


def work_on_own_files(rules: ReplicationRules, state: State) -> Make | None:
    """Return the work that is due on a standby's live files."""
    if state.shares_with:
        return None  # Another head node's scheduler may be writing to them.
    if not state.live.scanned or state.now >= state.live.scan_due:
        return scan(rules, state)
    if state.live.due and should_take_own_files(rules, state):
        return snapshot(rules, state, full=True)
    mends = state.held_is_damaged and state.received == state.held
    if state.received is not None and (mends or newer(state.received.version, state.version)):
        return install_unless_in_use(rules, state, state.received)
    return repair(rules, state)


def should_take_own_files(rules: ReplicationRules, state: State) -> bool:
    """Return whether to make a version now of the changes in our ended scheduler's files.

    The scheduler's own last writes are recorded, unless that keeps failing and a peer has a newer
    version. Changes that may be somebody else's are recorded only after the wait for the peers'
    reports, and only if no peer has a newer version.
    """
    if not provenance.has_unsaved_writes(state):
        return False
    superseded = lineages.newest_reachable(rules, state)[1] is not None
    if state.provenance.gap is not None:
        return lineages.has_heard_all(rules, state) and not superseded
    return not (superseded and state.job.failures >= TRIES)


def install(rules: ReplicationRules, state: State, lineage: Lineage) -> Make:
    live, held = (
        saving.how_to_save_live(rules, state, lineage),
        saving.how_to_save_held(rules, state, lineage),
    )
    is_owed = lacks_planned_end(state, lineage)
    is_meant = saving.is_replaced_on_purpose(lineage, state.held)
    if live and (is_owed or NO_TERM < state.provenance.term <= state.terms.planned_end):
        live = after_planned_end(live, is_meant=is_meant)
    if held and is_owed:
        held = after_planned_end(held, is_meant=is_meant)
    unsaved = bool(state.consent.unsaved)
    return lambda number: Install(number, lineage, live, held, unsaved)


def lacks_planned_end(state: State, lineage: Lineage) -> bool:
    """Return whether `lineage` lacks writes that we hold from the term of our last planned stop."""
    held, theirs = state.held, (*lineage.ends, lineage.end)
    ours = (*held.ends, held.end) if held else ()
    term = state.terms.planned_end
    is_too_old_to_tell = len(lineage.ends) >= ENDS_KEPT and term < theirs[0].term
    lacking = [end.term for end in ours if not lag.is_within_any(end, theirs)]
    # If no version was taken in that term, its scheduler has run on the held one.
    lacks_base = bool(lacking) and ours[-1].term < term
    return (term in lacking or lacks_base) and not is_too_old_to_tell


def after_planned_end(save: Save, *, is_meant: bool) -> Save:
    """Give a saved copy of the last writes an alarm, because a planned move must lose nothing.

    `save` stays as it is if it has an alarm already, or if an operator has replaced the writes.
    """
    if save.concern is Concern.ALARM or (save.concern is Concern.KEPT and is_meant):
        return save
    return Save(f"a planned move did not copy the last writes: {save.because}", Concern.ALARM)


def install_unless_in_use(rules: ReplicationRules, state: State, lineage: Lineage) -> Make | None:
    """Return the work that installs `lineage`, or None if that must wait.

    It waits only if local changes would have to be saved first, and somebody may still be writing.
    The writer may be the scheduler while HAD is briefly disconnected, or another program that has
    changed the files again and again.
    """
    loses = saving.how_to_save_live(rules, state, lineage) or saving.how_to_save_held(
        rules, state, lineage
    )
    may_go_on = state.awaits_had and not state.live.missing
    again = state.live.dirty and saves_too_often(rules, state)
    return None if loses and (may_go_on or again) else install(rules, state, lineage)


def saves_too_often(rules: ReplicationRules, state: State) -> bool:
    lately = [at for at in state.job.saved_at if state.now < at + rules.interval_ms]
    return len(lately) >= MOST_SAVES


def repair(rules: ReplicationRules, state: State) -> Make | None:
    """Return the work that resets a standby's missing or changed files, if a repair is due.

    While nobody leads, edited files are left alone, because an operator may be about to adopt them.
    """
    crashed = state.provenance.phase is Phase.CRASHED and lineages.has_heard_all(rules, state)
    changed = state.live.dirty and not provenance.may_become_version(state)
    damaged = state.live.missing or (changed and (state.writer.exists or crashed))
    lineage, holder = lineages.newest_reachable(rules, state)
    if lineage is None or holder is not None or not damaged:
        return None
    return install_unless_in_use(rules, state, lineage)


def fetch_newer(rules: ReplicationRules, state: State) -> Make | None:
    lineage, holder = lineages.newest_reachable(rules, state)
    if lineage is None or holder is None or state.shares_with:
        return None
    if state.received is not None and not newer(lineage.version, state.received.version):
        return None
    return fetch(holder.name, lineage)


def fetch(source: Name, lineage: Lineage) -> Make:
    return lambda number: Fetch(number, source, lineage)


# --- An operator's restore ---


def restore(rules: ReplicationRules, state: State, asked: AskRestore) -> Make:
    term = term_to_restore_in(rules, state)
    onto, unsaved = lineages.lineage_to_continue(rules, state, term), bool(state.consent.unsaved)
    # The next leader must learn that an operator has chosen this state. A leader that has started
    # its scheduler writes a state mark for the new state at once. If no such mark is written,
    # `replaces` records the choice.
    is_marked = state.writes and state.had.update.mark is not None
    origin = Origin("", replaces=NO_TERM if is_marked else state.terms.last_start)
    return lambda number: Restore(number, asked.source, onto, term, unsaved, origin)


def term_to_restore_in(rules: ReplicationRules, state: State) -> Term:
    """Return the term for the version that a `state restore` or `state adopt` creates.

    The term belongs to this head node, and is at least as high as every term in which a scheduler
    was started. So the restored version becomes the newest one in the pool.
    """
    # The versions of the next leader carry a still higher term (core/scheduler/start_gate.py).
    own = max(state.provenance.term, state.had.update.term if state.leads else Term(0))
    last = state.terms.last_start
    return own if own and own >= last else next_term(last, rules.term_offset)


def backoff(rules: ReplicationRules, failures: int) -> Millis:
    return Millis(min(rules.retry_ms << min(failures - 1, 16), rules.retry_longest_ms))
