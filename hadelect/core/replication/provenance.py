"""These functions keep the provenance up to date, which is the record of who last wrote the live
files (STATE_FILE).

Only what our own scheduler wrote may continue the state. The provenance has these phases:

    COPY ──start──▶ RUNNING ──its last writes are a version──▶ ENDED ──they change──▶ EDITED
                       │                                         │                      │
                       ├── power cut, and the held version ──────┴──▶ CRASHED           │
                       │   is of its last seconds                                       │
                       └── seen missing ──▶ COPY         seen missing ──▶ REPLACED ◀────┘

If the files are missing when HAD begins to stop the scheduler, they go from RUNNING to REPLACED. A
start of the scheduler leads from every phase to RUNNING. The installation of another head node's
version leads from every phase to COPY.

Files in RUNNING, ENDED and EDITED become versions. Files in any other phase are replaced by the
newest version.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lineages
from hadelect.core.replication.events import UNKNOWN_MS, Found, Scanned
from hadelect.core.replication.records import LagRecord, Phase, Provenance
from hadelect.core.replication.state import Activity, Draft, ReplicationRules, State
from hadelect.core.replication.versions import BreakCause, Lineage, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Term

# After a power cut, the held version replaces the live files if they were written at most this long
# after it. The version's age comes from the last note, which may be 11 s old.
RECENT_MS = 15_000
OURS = (Phase.RUNNING, Phase.ENDED, Phase.EDITED)


# --- Questions ---


def may_become_version(state: State) -> bool:
    """Return whether the scheduler's files on this head node may be recorded as a new version of
    the state.

    They may if the local scheduler ran on them last, and they are still in the same directory.
    Files that somebody has edited since may become a version only if no newer version is known, or
    if this head node has started its scheduler in the current term.
    """
    phase = state.provenance.phase
    if phase is Phase.EDITED and not state.writes and newer(state.known, state.version):
        return False
    return phase in OURS and not state.live.other_directory


def are_remains_of_deletion(state: State) -> bool:
    """Return whether the state was deleted under the scheduler, so that the files have only what
    the scheduler wrote while it stopped.
    """
    record = state.provenance
    return record.phase is Phase.REPLACED and record.gap is BreakCause.VANISHED


def has_unsaved_writes(state: State) -> bool:
    """Return whether the scheduler's files have changes that are in no version yet, and that this
    head node may still make a version of.

    It may not do so once a version of a later term has arrived.
    """
    live, got, term = state.live, state.received, state.provenance.term
    overtaken = got is not None and got.version.term > term
    ours = may_become_version(state) and lineages.may_write(state, term) and not overtaken
    return ours and live.scanned and live.dirty and not live.missing


def complete_term(state: State) -> Term:
    """Return the last term in which the local scheduler ran, if all that it wrote is still on this
    machine. Otherwise return NO_TERM.
    """
    record = state.provenance
    out_of_reach = record.phase is Phase.RUNNING and state.live.other_directory
    return NO_TERM if out_of_reach or are_remains_of_deletion(state) else record.term


# --- A new run ---


def at_boot(rules: ReplicationRules, found: Found) -> Provenance:
    """Return the provenance (who last wrote the scheduler's files) with which a restarted daemon
    begins.

    That is the stored record, corrected for a start or an end of the scheduler that the daemon has
    missed.

    Example: the daemon is killed at 10:00, the scheduler ends at 10:05, and the daemon starts at
    10:10. The files differ from the version of 10:00, and nobody saw who changed them. They become
    a new version, but the version of 10:00 is saved first.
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
    """Return the lag record `lag`, corrected to say that a power cut may have lost RECENT_MS of the
    scheduler's writes.

    The correction is made only if `record` (who last wrote the files) shows a power cut, and `lag`
    shows none. The two records are stored separately, so a full disk or a second power cut may have
    lost the newer `lag`.
    """
    is_forgotten = record.phase is Phase.CRASHED and not lag.cut_ms
    return replace(lag, cut_ms=Millis(RECENT_MS)) if is_forgotten else lag


def from_catalog(rules: ReplicationRules, held: Lineage | None, store: int) -> Provenance:
    """Guess who last wrote the scheduler's files, for a disk that has no record of that.

    If this head node took the version `held` itself, assume that its scheduler may have written
    since. Otherwise treat the files as a standby's copy.

    `store` is the id of this head node's store. A version normally has the id of the store that
    took it. Only if it has none does its term decide, because under an earlier HAD_LIST that term
    may have belonged to another head node.
    """
    if held is None or not (held.store == store if held.store else rules.wrote(held.version)):
        return Provenance()
    return Provenance(held.version.term, Phase.RUNNING)


def cut_before(record: Provenance, found: Found, now: Millis) -> Millis | None:
    """Return the instant before which changes of the scheduler's files are treated as damage from a
    power cut.

    Return None unless the machine was rebooted, and the local scheduler had last run on the files.
    """
    if not found.rebooted or record.phase not in OURS:
        return None
    if record.phase is Phase.RUNNING:
        return Millis(now - found.age_ms + RECENT_MS)
    return Millis(now - found.provenance_ms)  # An administrator's changes came after the record.


# --- What happens to the files ---


def on_started(state: Draft) -> None:
    """Record that the local scheduler was started on the live files, which makes them the pool's
    state.

    If the files do not come from the last version, for example because they were deleted, also
    record that cause. The next version is marked with it.
    """
    gap = state.provenance.gap
    if state.live.missing and state.consent.empty:
        gap = BreakCause.EMPTY_START
    elif state.shares_with:  # Another head node's scheduler has written to them.
        gap = BreakCause.ADOPTED
    elif state.live.other_directory:
        gap = BreakCause.OTHER_DIRECTORY
    elif gap is None and have_vanished(state):
        gap = BreakCause.VANISHED
    state.provenance = Provenance(state.had.update.term, Phase.RUNNING, gap)
    state.live = replace(state.live, other_directory=False, cut_before=None)


def have_vanished(state: State) -> bool:
    """Return whether the scheduler's files were found missing, and have not been repaired since."""
    return bool(state.live.missing) or state.provenance.phase is Phase.REPLACED


def on_stop_begun(state: Draft) -> None:
    """If the scheduler's files are missing when HAD begins to stop the scheduler, mark them so that
    what the scheduler still writes does not become a version.

    Example: after `rm -rf STATE/*`, slurmctld saves its list of jobs at SIGTERM, but not their
    scripts. A start on those files would fail every pending job.
    """
    record = state.provenance
    if state.live.missing and record.gap is BreakCause.VANISHED:
        state.provenance = Provenance(record.term, Phase.REPLACED, record.gap)


def on_scanned(state: Draft, event: Scanned) -> None:
    """Update the record of who last wrote the scheduler's files, after they were compared with the
    last version.

    `event` has the result. It may show that the files are unchanged, missing, edited, or left by a
    power cut.
    """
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
    """Record whether somebody has edited a standby's copy after that head node was elected.

    A changed copy is normally repaired before the scheduler starts. An edit after the last check is
    not repaired, so the next version must be marked as edited.
    """
    if event.in_use:
        return
    edited = state.activity is Activity.ELECTED and state.held and event.dirty and not event.missing
    state.provenance = replace(state.provenance, gap=BreakCause.EDITED if edited else None)


def is_emptied_by_cut(state: State, event: Scanned) -> bool:
    """Return whether the scheduler's files are empty because of a power cut, rather than a
    deletion.

    A power cut can empty a state that has only a few files. If no file is left, there is no ctime
    to tell the two cases apart, and the result is False.
    """
    cut = state.live.cut_before
    if cut is None or state.provenance.phase is Phase.EDITED or event.changed_ms >= UNKNOWN_MS:
        return False
    return event.dirty and state.now - event.changed_ms <= cut


def on_crash_image(state: Draft, *, beyond_ms: int) -> None:
    """Record after a power cut whether the state goes on from the last version, or from the files
    that were left on disk.

    `beyond_ms` is the time of the files' last change, minus the time up to which changes are
    treated as damage from the power cut. The files stay if it is positive.

    Example: the last version is of 10:00:00. If the last write was at 10:00:02, that version
    replaces the files. If the last write was at 10:30, the files stay, and the version becomes a
    saved copy.
    """
    record = state.provenance
    # An earlier boot has already decided for the files.
    decided = record.phase is Phase.EDITED and record.gap is not None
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
    """Record that the scheduler's files have vanished.

    If the scheduler may still write here, the files that appear in their place become a version
    that is marked as following a deletion. Otherwise such files do not become a version.
    """
    record = state.provenance
    if record.phase is Phase.COPY:
        return
    if state.writes and not state.had.flushed:
        if record.gap not in {BreakCause.EMPTY_START, BreakCause.OTHER_DIRECTORY}:
            state.provenance = replace(record, gap=BreakCause.VANISHED)
    elif record.phase is Phase.RUNNING:
        # Our last writes are lost, so we treat our term like that of another head node. The gap
        # matters if the scheduler still runs, because a new daemon may see the files missing before
        # HAD connects.
        state.provenance = Provenance(gap=BreakCause.VANISHED)
    else:
        state.provenance = Provenance(record.term, Phase.REPLACED)


def on_all_taken(state: Draft, *, in_use: bool, new_version: bool = False) -> None:
    """Record that the scheduler's files equal the last version, so that no writes are left to take.

    `in_use` means that a scheduler may still run on the files. `new_version` means that a version
    was just taken of them.

    While an administrator goes on editing the files, they stay marked as edited. So only the first
    version of these edits is marked as a break (a change that no scheduler made).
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
    """Record that the snapshot after the end of the local scheduler has failed.

    From now on, the scheduler's last writes cannot be told from changes that somebody else makes.
    Do nothing if the scheduler still runs.
    """
    record = state.provenance
    if record.phase is Phase.RUNNING and state.activity is not Activity.WRITING:
        state.provenance = replace(record, gap=record.gap or BreakCause.UNWATCHED)


def on_installed(state: Draft, lineage: Lineage) -> None:
    """Update the record of who last wrote the scheduler's files, after the version `lineage` has
    replaced them.

    Call this while `state.held` is still the previous version.
    """
    record = state.provenance
    if state.writes:  # This was a repair, or the scheduler has started meanwhile.
        phase = Phase.RUNNING if state.activity is Activity.WRITING else Phase.ENDED
        state.provenance = Provenance(state.had.update.term, phase)
    elif (
        lineage != state.held
        or record.phase in {Phase.COPY, Phase.RUNNING}
        or are_remains_of_deletion(state)
    ):
        state.provenance = Provenance()  # The installed version lacks our scheduler's last writes.
    else:
        state.provenance = Provenance(record.term, Phase.ENDED)
