"""Keeps the provenance up to date, which is the record of who last wrote the live files.

Only files on which this head node's scheduler has run may become a new version of the state.

The record is in one of six phases. In the first three, the files may become a version. In the
others, the newest version replaces them.

    RUNNING   The local scheduler may have written since the held version was recorded.
    ENDED     The scheduler has ended, and its last writes are in a version.
    EDITED    Somebody else has changed the files after the scheduler's end.
    COPY      The files are a standby's copy.
    CRASHED   A power cut may have damaged the files.
    REPLACED  The files were seen missing, so whatever is there now is not the state.

A start of the scheduler leads from every phase to RUNNING. The installation of another head node's
version leads from every phase to COPY.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lineages
from hadelect.core.replication.events import UNKNOWN_MS, Found, Scanned
from hadelect.core.replication.records import LagRecord, Phase, Provenance
from hadelect.core.replication.state import Activity, Draft, ReplicationRules, State
from hadelect.core.replication.versions import BreakCause, Lineage, newer
from hadelect.core.vocabulary import NO_TERM, Millis, Term

# After a power cut, the held version replaces damaged files if they were written at most this long
# after it. The version's age comes from the last note, which may be `note_ms + slow_beat_ms` old.
RECENT_MS = 15_000
OURS = (Phase.RUNNING, Phase.ENDED, Phase.EDITED)

# Between two starts or installations, the phase changes like this:
#
#     COPY ──start──▶ RUNNING ──its last writes are a version──▶ ENDED ──they change──▶ EDITED
#                        │                                         │                      │
#                        ├── damaged by a power cut, and the held ─┴──▶ CRASHED           │
#                        │   version lacks only the last seconds                          │
#                        └── seen missing ──▶ COPY         seen missing ──▶ REPLACED ◀────┘
#
# If the files are missing when HAD begins to stop the scheduler, they go from RUNNING to REPLACED.


# --- Questions ---


def may_become_version(state: State) -> bool:
    """Return whether the live files may be recorded as a new version of the state.

    They may if our scheduler was the last to run on them, and they are still in the same directory.
    There is one exception. Once a newer version is known, files that somebody has edited on a
    former leader do not become a version.
    """
    phase = state.provenance.phase
    if phase is Phase.EDITED and not state.writes and newer(state.known, state.version):
        return False
    return phase in OURS and not state.live.other_directory


def are_remains_of_deletion(state: State) -> bool:
    """Return whether the files have only what a stopping scheduler wrote into a deleted state."""
    record = state.provenance
    return record.phase is Phase.REPLACED and record.gap is BreakCause.VANISHED


def has_unsaved_writes(state: State) -> bool:
    """Return whether the live files have changes that we may still make a version of.

    We may not once we have fetched a version of a later term. Example: cm1 led term 64, and a disk
    error has kept its last writes out of any version. It fetches 65.3 from cm2, and cm2 dies before
    cm1 has installed it. A snapshot would now overwrite 65.3, because the second copy on disk holds
    only one version. So cm1 installs 65.3, and its own last writes become a saved copy.
    """
    live, got, term = state.live, state.received, state.provenance.term
    overtaken = got is not None and got.version.term > term
    ours = may_become_version(state) and lineages.may_write(state, term) and not overtaken
    return ours and live.scanned and live.dirty and not live.missing


def complete_term(state: State) -> Term:
    """Return our scheduler's last term if all its writes are still here, or else NO_TERM."""
    record = state.provenance
    out_of_reach = record.phase is Phase.RUNNING and state.live.other_directory
    return NO_TERM if out_of_reach or are_remains_of_deletion(state) else record.term


# --- A new run ---


def at_boot(rules: ReplicationRules, found: Found) -> Provenance:
    """Return the provenance of a daemon that has just started, which is normally the stored one.

    If the scheduler has started or ended while the daemon was down, the gap is UNWATCHED. Then the
    held version becomes a saved copy before the next version is recorded.
    """
    record = found.provenance or from_catalog(rules, found.held, found.store)
    if found.held is not None and record.term < found.held.version.term:
        record = Provenance()  # The last run installed a version, but did not update the record.
    if is_cloned(rules, found.lag or LagRecord(), record.term):
        record = Provenance()
    if record.phase is Phase.COPY or found.rebooted:
        return record
    missed_end = record.phase is Phase.RUNNING and not found.in_use
    missed_start = record.phase is not Phase.RUNNING and found.in_use
    if missed_end or missed_start:
        return Provenance(record.term, Phase.RUNNING, record.gap or BreakCause.UNWATCHED)
    return record


def is_cloned(rules: ReplicationRules, lag: LagRecord, term: Term) -> bool:
    """Return whether our disk is a copy of the disk of the peer that led `term`.

    The provenance is then that peer's, and the peer's scheduler may still be writing. The lag
    record shows this, because it has the name of each leader.
    """
    is_peers = any(lag.match(peer).led == term for peer in rules.peers)
    return is_peers and lag.match(rules.me).led < term


def with_power_cut_bound(lag: LagRecord, record: Provenance) -> LagRecord:
    """Return `lag`, making sure that it counts the writes that a power cut may have lost."""
    # The two records are stored separately, so a full disk or a second power cut may have lost the
    # newer `lag`. The older one has no figure, or that of a power cut in an earlier term.
    is_outdated = not lag.cut_ms or lag.confirmed.term < record.term
    is_forgotten = record.phase is Phase.CRASHED and is_outdated
    return replace(lag, cut_ms=Millis(RECENT_MS)) if is_forgotten else lag


def from_catalog(rules: ReplicationRules, held: Lineage | None, store: int) -> Provenance:
    """Guess the provenance for a disk that has no record of it. `store` is our store's id."""
    # The store id shows whether we wrote the version. The term is only a fallback, because under an
    # earlier HAD_LIST that term may have belonged to another head node.
    if held is None or not (held.store == store if held.store else rules.wrote(held.version)):
        return Provenance()
    return Provenance(held.version.term, Phase.RUNNING)


def cut_before(record: Provenance, found: Found, now: Millis) -> Millis | None:
    """Return the time that decides, after a reboot, whether to trust the live files.

    Files that were last changed before that time may be half-written, and the held version normally
    replaces them. Return None if there was no reboot, or if the files are not our scheduler's.
    """
    if not found.rebooted or record.phase not in OURS:
        return None
    if record.phase is Phase.RUNNING:
        return Millis(now - found.age_ms + RECENT_MS)
    # The scheduler had ended when the record was written, so later changes are an administrator's.
    return Millis(now - found.provenance_ms)


# --- What happens to the files ---


def on_started(state: Draft) -> None:
    """Record that our scheduler was started on the live files, which makes them the state."""
    gap = state.provenance.gap
    if state.live.missing and (state.consent.empty or gap is BreakCause.EMPTY_START):
        gap = BreakCause.EMPTY_START
    elif state.shares_with:  # Another head node's scheduler has written to these shared files.
        gap = BreakCause.ADOPTED
    elif gap is None and have_vanished(state):
        gap = BreakCause.VANISHED
    state.provenance = Provenance(state.had.update.term, Phase.RUNNING, gap)
    is_taken = gap in {BreakCause.EMPTY_START, BreakCause.ADOPTED} or state.held is None
    is_other = state.live.other_directory and not is_taken
    state.live = replace(state.live, other_directory=is_other, cut_before=None)


def have_vanished(state: State) -> bool:
    """Return whether the live files were found missing, and have not been repaired since."""
    return bool(state.live.missing) or state.provenance.phase is Phase.REPLACED


def on_stop_begun(state: Draft) -> None:
    """Make sure that no version is made of a stopping scheduler's writes into a deleted state.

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
        pass  # The record describes the files on the first disk, which may come back.
    elif event.missing and not is_emptied_by_cut(state, event):
        on_missing(state)
    elif not event.dirty:
        on_all_taken(state, in_use=event.in_use)
    elif cut is not None and state.held is not None:
        on_crash_image(state, state.now - event.changed_ms - cut, is_intact=event.is_intact)
    elif record.phase is Phase.ENDED and not event.in_use:
        state.provenance = Provenance(record.term, Phase.EDITED, record.gap or BreakCause.EDITED)


def on_copy_scanned(state: Draft, event: Scanned) -> None:
    """Record whether somebody edited our copy between our election and the scheduler's start.

    The scheduler may start on these files without a repair. Its first version is then marked as
    edited.
    """
    if event.in_use:
        return
    edited = state.activity is Activity.ELECTED and state.held and event.dirty and not event.missing
    state.provenance = replace(state.provenance, gap=BreakCause.EDITED if edited else None)


def is_emptied_by_cut(state: State, event: Scanned) -> bool:
    """Return whether a power cut, rather than a deletion, explains why the live files are empty.

    If no file is left, the time of the change is unknown, and the result is False.
    """
    cut = state.live.cut_before
    if cut is None or state.provenance.phase is Phase.EDITED or event.changed_ms >= UNKNOWN_MS:
        return False
    return event.dirty and state.now - event.changed_ms <= cut


def on_crash_image(state: Draft, beyond_ms: int, *, is_intact: bool) -> None:
    """Decide after a power cut whether the state goes on from the held version or the live files.

    `beyond_ms` is the time from `Live.cut_before` to the files' last change.

    Intact files are what the scheduler would find without hadelect, so they stay. For damaged
    files, neither choice is always right. Example: cm1's held version had all writes at 10:00:00.
    If the last write before the power cut was at 10:00:02, the version replaces the files, which
    are saved. Otherwise half-written files would replace every whole copy, for a gain of 2 s. But
    if snapshots failed while the scheduler wrote until 10:20:00, going back would lose 20 minutes.
    So the files become the state, and the version is saved with an alarm.
    """
    record = state.provenance
    # After an earlier boot, the daemon has already decided to keep the live files.
    decided = record.phase is Phase.EDITED and record.gap is not None
    if beyond_ms <= 0 and is_intact and record.phase is Phase.RUNNING:
        state.provenance = replace(record, gap=record.gap or BreakCause.UNWATCHED)
        return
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
    """Record that the live files have vanished.

    If the scheduler may still run here, whatever it writes next becomes a break. Otherwise, files
    that appear in their place do not become a version.
    """
    record = state.provenance
    if record.phase is Phase.COPY:
        return
    if state.writes and not state.had.flushed:
        if record.gap is not BreakCause.EMPTY_START:
            state.provenance = replace(record, gap=BreakCause.VANISHED)
    elif record.phase is Phase.RUNNING:
        # Our last writes are lost, so we treat our term like that of another head node. The gap
        # matters if the scheduler still runs, because a new daemon may see the files missing before
        # HAD connects.
        state.provenance = Provenance(gap=BreakCause.VANISHED)
    else:
        state.provenance = Provenance(record.term, Phase.REPLACED)


def on_all_taken(state: Draft, *, in_use: bool, new_version: bool = False) -> None:
    """Record that the live files equal the held version.

    If the scheduler has ended, any later change is known to be somebody else's. `in_use` means that
    a scheduler may still run. `new_version` is False if a comparison just found no change.
    """
    record, phase = state.provenance, Phase.ENDED
    if record.phase is Phase.COPY:
        return
    if state.activity is Activity.WRITING or (in_use and record.phase is Phase.RUNNING):
        phase = Phase.RUNNING
    elif record.phase is Phase.EDITED and (record.gap is None or new_version):
        # While an administrator goes on editing, the files stay EDITED. So only the first version
        # of these edits is a break.
        phase = Phase.ENDED if record.gap is BreakCause.POWER_CUT else Phase.EDITED
    state.provenance = Provenance(record.term, phase)


def on_snapshot_failed(state: Draft) -> None:
    """Record that the last writes of an ended scheduler could not become a version.

    From now on, those writes cannot be told from changes that somebody else makes. So the held
    version will become a saved copy before the next version is recorded.
    """
    record = state.provenance
    if record.phase is Phase.RUNNING and state.activity is not Activity.WRITING:
        state.provenance = replace(record, gap=record.gap or BreakCause.UNWATCHED)


def on_installed(state: Draft, lineage: Lineage) -> None:
    """Record that the version `lineage` has replaced the live files.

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
