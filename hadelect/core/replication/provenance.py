"""The provenance says who wrote the live files. Only our own scheduler continues the state.

    COPY ──start──▶ RUNNING ──its last writes are a version──▶ ENDED ──they change──▶ EDITED
                       │                                         │                      │
                       ├── power cut, and the held version ──────┴──▶ CRASHED           │
                       │   is of its last seconds                                       │
                       └── seen missing ──▶ COPY         seen missing ──▶ REPLACED ◀────┘

Files that are missing when HAD begins to stop the scheduler go from RUNNING to REPLACED.
Files in RUNNING, ENDED and EDITED become versions. All others are replaced by the newest version.
A start leads to RUNNING from every phase, and another member's version to COPY.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lineages
from hadelect.core.replication.events import UNKNOWN_MS, Found, Scanned
from hadelect.core.replication.records import LagRecord, Phase, Provenance
from hadelect.core.replication.state import Activity, Draft, ReplicationRules, State
from hadelect.core.replication.versions import BreakCause, Lineage, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Term

# After a power cut, a version wins over the files if they were written at most so much later. The
# version's age comes from the last note, which may be 11 s old.
RECENT_MS = 15_000
OURS = (Phase.RUNNING, Phase.ENDED, Phase.EDITED)


# --- Questions ---


def may_become_version(state: State) -> bool:
    """Return whether the live files may become a version.

    Edited files may do so only on the member that led last.
    """
    phase = state.provenance.phase
    if phase is Phase.EDITED and not state.writes and newer(state.known, state.version):
        return False
    return phase in OURS and not state.live.other_directory


def are_remains_of_deletion(state: State) -> bool:
    """Whether the live files hold only what a scheduler wrote at its end into a deleted state."""
    record = state.provenance
    return record.phase is Phase.REPLACED and record.gap is BreakCause.VANISHED


def has_unsaved_writes(state: State) -> bool:
    """Return whether our files have changes that are in no version yet, and that we may take.

    We may not take them once a later leader's version has arrived.
    """
    live, got, term = state.live, state.received, state.provenance.term
    overtaken = got is not None and got.version.term > term
    ours = may_become_version(state) and lineages.may_write(state, term) and not overtaken
    return ours and live.scanned and live.dirty and not live.missing


def complete_term(state: State) -> Term:
    """Return the term in which we wrote last, if all of its writes are still on this machine."""
    record = state.provenance
    out_of_reach = record.phase is Phase.RUNNING and state.live.other_directory
    return NO_TERM if out_of_reach or are_remains_of_deletion(state) else record.term


# --- A new run ---


def at_boot(rules: ReplicationRules, found: Found) -> Provenance:
    """Return the provenance with which a new run begins: what the stored record still proves.

    Example: the daemon is killed at 10:00, the scheduler ends at 10:05, the daemon starts at 10:10.
    The files differ from the version of 10:00, and nobody saw who changed them. They are taken, but
    that version is saved.
    """
    record = found.provenance or from_catalog(rules, found.held, found.store)
    if found.held is not None and record.term < found.held.version.term:
        record = Provenance()  # The last run ended just after an installation.
    if record.phase is Phase.COPY or found.rebooted:
        return record
    missed_end = record.phase is Phase.RUNNING and not found.in_use
    missed_start = record.phase is not Phase.RUNNING and found.in_use
    if missed_end or missed_start:
        return Provenance(record.term, Phase.RUNNING, record.gap or BreakCause.UNWATCHED)
    return record


def with_power_cut_bound(lag: LagRecord, record: Provenance) -> LagRecord:
    """Return the lag record with a bound for the loss of a power cut that is not repaired yet.

    The provenance is always stored, but a full disk or a second power cut may have lost the note.
    """
    is_forgotten = record.phase is Phase.CRASHED and not lag.cut_ms
    return replace(lag, cut_ms=Millis(RECENT_MS)) if is_forgotten else lag


def from_catalog(rules: ReplicationRules, held: Lineage | None, store: int) -> Provenance:
    """Return the provenance of a store that has no record of it.

    Our scheduler may have run on the files if we took the held version.

    The store number decides: in an earlier HAD_LIST that term may have been another member's.
    """
    if held is None or not (held.store == store if held.store else rules.wrote(held.version)):
        return Provenance()
    return Provenance(held.version.term, Phase.RUNNING)


def cut_before(record: Provenance, found: Found, now: Millis) -> Millis | None:
    """Return the instant before which changes count as the damage of a power cut.

    Return None unless the machine was rebooted and the files were ours.
    """
    if not found.rebooted or record.phase not in OURS:
        return None
    if record.phase is Phase.RUNNING:
        return Millis(now - found.age_ms + RECENT_MS)
    return Millis(now - found.provenance_ms)  # An administrator's changes came after the record.


# --- What happens to the files ---


def on_started(state: Draft) -> None:
    """Note that our scheduler runs on the live files, so that they are the state from now on."""
    gap = state.provenance.gap
    if state.live.missing and state.consent.empty:
        gap = BreakCause.EMPTY_START
    elif state.shares_with:  # Another member's scheduler has written to them.
        gap = BreakCause.ADOPTED
    elif state.live.other_directory:
        gap = BreakCause.OTHER_DIRECTORY
    elif gap is None and have_vanished(state):
        gap = BreakCause.VANISHED
    state.provenance = Provenance(state.had.update.term, Phase.RUNNING, gap)
    state.live = replace(state.live, other_directory=False, cut_before=None)


def have_vanished(state: State) -> bool:
    """Return whether the files were seen missing, and were not repaired since."""
    return bool(state.live.missing) or state.provenance.phase is Phase.REPLACED


def on_stop_begun(state: Draft) -> None:
    """If the state is missing now, what the scheduler writes at its end does not become the state.

    Example: after `rm -rf STATE/*`, slurmctld saves its list of jobs at SIGTERM, but not their
    scripts. A start on those files would fail every pending job.
    """
    record = state.provenance
    if state.live.missing and record.gap is BreakCause.VANISHED:
        state.provenance = Provenance(record.term, Phase.REPLACED, record.gap)


def on_scanned(state: Draft, event: Scanned) -> None:
    record, cut = state.provenance, state.live.cut_before
    if record.phase is Phase.COPY:
        on_copy_scanned(state, event)
    elif event.other_directory:
        if state.activity is Activity.WRITING:  # The scheduler writes there, too.
            state.provenance = replace(record, gap=BreakCause.OTHER_DIRECTORY)
    elif event.missing and not is_emptied_by_cut(state, event):
        on_missing(state)
    elif not event.dirty:
        on_all_taken(state, in_use=event.in_use)
    elif cut is not None and state.held is not None:
        on_crash_image(state, beyond_ms=state.now - event.changed_ms - cut)
    elif record.phase is Phase.ENDED and not event.in_use:
        state.provenance = Provenance(record.term, Phase.EDITED, record.gap or BreakCause.EDITED)


def on_copy_scanned(state: Draft, event: Scanned) -> None:
    """Note whether a copy was edited after its member was elected.

    A changed copy is repaired before a start, unless it changes after that last check.
    """
    if event.in_use:
        return
    edited = state.activity is Activity.ELECTED and state.held and event.dirty and not event.missing
    state.provenance = replace(state.provenance, gap=BreakCause.EDITED if edited else None)


def is_emptied_by_cut(state: State, event: Scanned) -> bool:
    """Return whether a power cut has emptied the state, as it can with a state of few files.

    With no file left there is no ctime, so we cannot tell a power cut from a deletion.
    """
    cut = state.live.cut_before
    if cut is None or state.provenance.phase is Phase.EDITED or event.changed_ms >= UNKNOWN_MS:
        return False
    return event.dirty and state.now - event.changed_ms <= cut


def on_crash_image(state: Draft, *, beyond_ms: int) -> None:
    """Decide whether the held version or the files that a power cut has left are the state.

    `beyond_ms` says how long after `cut_before` the files were last changed. Example: the version
    is of 10:00:00. If the last write was at 10:00:02, the version wins. If it was at 10:30, the
    files win, and the version is saved.
    """
    record = state.provenance
    decided = record.phase is Phase.EDITED and record.gap is not None  # In an earlier boot.
    if beyond_ms <= 0 and not decided:
        state.provenance = replace(record, phase=Phase.CRASHED)
        if record.phase is Phase.RUNNING:
            state.lag = replace(state.lag, cut_ms=Millis(max(1, RECENT_MS + beyond_ms)))
        return
    cause = (
        BreakCause.POWER_CUT if record.phase is Phase.RUNNING else record.gap or BreakCause.EDITED
    )
    state.provenance = Provenance(record.term, Phase.EDITED, cause)


def on_missing(state: Draft) -> None:
    """Note that the files are gone. Within a leadership, what comes in their place is a break."""
    record = state.provenance
    if record.phase is Phase.COPY:
        return
    if state.writes and not state.had.flushed:
        if record.gap not in {BreakCause.EMPTY_START, BreakCause.OTHER_DIRECTORY}:
            state.provenance = replace(record, gap=BreakCause.VANISHED)
    elif record.phase is Phase.RUNNING:
        # Our last writes are lost, so that leadership counts like another member's. The gap is for
        # a scheduler that still runs: a new daemon may see its files missing before HAD connects.
        state.provenance = Provenance(gap=BreakCause.VANISHED)
    else:
        state.provenance = Provenance(record.term, Phase.REPLACED)


def on_all_taken(state: Draft, *, in_use: bool, new_version: bool = False) -> None:
    """Note that the live files equal the held version.

    An administrator's changes are one break, however many versions they take.
    """
    record, phase = state.provenance, Phase.ENDED
    if record.phase is Phase.COPY:
        return
    if state.activity is Activity.WRITING or (in_use and record.phase is Phase.RUNNING):
        phase = Phase.RUNNING
    elif record.phase is Phase.EDITED and (record.gap is None or new_version):
        phase = Phase.ENDED if record.gap is BreakCause.POWER_CUT else Phase.EDITED
    state.provenance = Provenance(record.term, phase)


def on_snapshot_failed(state: Draft) -> None:
    """Note that we can no longer tell the last writes of our ended scheduler from other changes."""
    record = state.provenance
    if record.phase is Phase.RUNNING and state.activity is not Activity.WRITING:
        state.provenance = replace(record, gap=record.gap or BreakCause.UNWATCHED)


def on_installed(state: Draft, lineage: Lineage) -> None:
    """Note that `lineage` has replaced the live files. `held` is still the version before it."""
    record = state.provenance
    if state.writes:  # A repair, or the scheduler has started since.
        phase = Phase.RUNNING if state.activity is Activity.WRITING else Phase.ENDED
        state.provenance = Provenance(state.had.update.term, phase)
    elif (
        lineage != state.held
        or record.phase in {Phase.COPY, Phase.RUNNING}
        or are_remains_of_deletion(state)
    ):
        state.provenance = Provenance()  # The last writes of our own scheduler are not in it.
    else:
        state.provenance = Provenance(record.term, Phase.ENDED)
