"""Updates what the daemon knows when a piece of work on the files has finished or failed."""

from typing import assert_never

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lineages, orders, provenance, reports, terms
from hadelect.core.replication.effects import (
    Fetch,
    Install,
    Matter,
    OpenTerm,
    Restore,
    Scan,
    Snapshot,
    Work,
)
from hadelect.core.replication.events import (
    Failed,
    Fetched,
    Installed,
    Restored,
    Saved,
    Scanned,
    Snapped,
    TermOpened,
    WorkFailure,
)
from hadelect.core.replication.records import LONG_AGO, Phase
from hadelect.core.replication.state import Activity, Draft, Live, ReplicationRules
from hadelect.core.replication.versions import BreakCause, Lineage, continues, newer
from hadelect.core.replication.work import MOST_SAVES, backoff
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Millis

Result = Scanned | TermOpened | Snapped | Fetched | Installed | Restored | Failed

VERBS: dict[type[Work], str] = {
    Scan: "a check of the state files",
    OpenTerm: "the first version of this leadership",
    Snapshot: "a snapshot of the state files",
    Install: "the installation of a version",
}


def on_result(rules: ReplicationRules, state: Draft, event: Result) -> None:
    work = state.job.work
    if work is None or work.id != event.id:
        return  # The event is not the answer to the running work.
    state.job = replace(state.job, work=None, percent=None, files=0)
    if not isinstance(event, Failed | Fetched):
        state.job = replace(state.job, failures=0, trouble="", again_at=state.now)
    match event:
        case Scanned():
            assert isinstance(work, Scan)
            on_scanned(rules, state, work, event)
        case TermOpened():
            on_version_taken(state, event.lineage)
        case Snapped():
            assert isinstance(work, Snapshot)
            on_snapped(rules, state, work, event)
        case Fetched():
            assert isinstance(work, Fetch)
            on_fetched(state, work)
        case Installed():
            assert isinstance(work, Install)
            on_installed(rules, state, work, event)
        case Restored():
            set_held(state, event.lineage)
            on_switched(state, event.saved)
            orders.on_restored(rules, state, event)
            terms.on_started(rules, state, event.lineage.version.term)
        case Failed():
            on_failed(rules, state, work, event)
        case _:
            assert_never(event)


def on_scanned(rules: ReplicationRules, state: Draft, work: Scan, event: Scanned) -> None:
    """Record the result of a comparison, and set the time of the next periodic one.

    On a head node without a running scheduler, the result "unchanged" is not trusted if somebody
    wrote during the comparison. The files are then compared again.
    """
    old, writing = state.live, state.activity is Activity.WRITING
    if event.dirty or not old.touched:
        provenance.on_scanned(state, event)
    dirty = event.dirty or old.touched
    # Without a version, there is nothing to which the scheduler could go back.
    is_accepted = state.provenance.gap is BreakCause.EMPTY_START or state.held is None
    state.live = Live(
        scanned=event.dirty or writing or not old.touched,
        dirty=dirty,
        due=event.dirty or old.due,
        missing=event.missing,
        other_directory=event.other_directory and not (writing and is_accepted),
        files_digest=event.files_digest,
        checked_at=max(old.checked_at, state.job.since),
        scan_due=next_comparison(rules, state, work),
    )
    state.held_is_damaged = state.held_is_damaged and dirty
    if not event.dirty:
        lag.on_taken(rules, state, state.job.since)
    scan_again_if_in_use(rules, state)


def next_comparison(rules: ReplicationRules, state: Draft, work: Scan | Snapshot) -> Millis:
    """Work that has looked at only some files does not postpone the comparison of all files."""
    if work.last and state.now < state.live.scan_due:
        return state.live.scan_due
    return Millis(state.now + rules.interval_ms)


def scan_again_if_in_use(rules: ReplicationRules, state: Draft) -> None:
    """Repeat the comparison soon if HAD reports no scheduler, but its processes may still run.

    The daemon must know when the files are no longer in use, to tell the scheduler's writes from
    later edits.
    """
    if (
        state.provenance.phase is Phase.RUNNING
        and state.activity is not Activity.WRITING
        and state.clean
    ):
        due = min(state.live.scan_due, state.now + rules.slow_beat_ms)
        state.live = replace(state.live, scan_due=Millis(due))


def on_snapped(rules: ReplicationRules, state: Draft, work: Snapshot, event: Snapped) -> None:
    old, had = state.live, state.had
    scan_due = next_comparison(rules, state, work) if work.full else old.scan_due
    scanned = state.activity is Activity.WRITING or not old.touched
    state.live = Live(scanned, old.touched, old.due, checked_at=old.checked_at, scan_due=scan_due)
    state.live = replace(state.live, idle=old.idle and event.lineage is None)
    # If the gap has changed during the snapshot, the next version must still record the new gap.
    if work.gap is state.provenance.gap:
        in_use = event.in_use or not work.full
        provenance.on_all_taken(state, in_use=in_use, new_version=event.lineage is not None)
    lag.on_taken(
        rules, state, state.job.covers if old.touched else max(state.job.covers, old.checked_at)
    )
    scan_again_if_in_use(rules, state)
    if had.preparing is not None:
        state.had = replace(had, preparing=replace(had.preparing, snapped=True))
    if had.flushing is not None and event.id > had.flushing.before:
        state.had = replace(state.had, flushing=replace(had.flushing, snapped=True), flushed=True)
        state.sent = replace(state.sent, asks=state.sent.asks + 1)
    tell_of_saved(state, event.saved)
    if event.lineage is not None:
        if not continues(event.lineage, state.held):
            lag.on_break_taken(rules, state)
            reports.note_at_once(rules, state)
        on_version_taken(state, event.lineage)


def on_version_taken(state: Draft, lineage: Lineage) -> None:
    state.tell(Matter.VERSION, f"version {lineage.version} is recorded", lineage.version)
    set_held(state, lineage)


def set_held(state: Draft, lineage: Lineage) -> None:
    state.held, state.held_is_damaged = lineage, False
    state.job = replace(state.job, whole=None)
    lineages.learn_version(state, lineage.version)


def tell_of_saved(state: Draft, saved: tuple[Saved, ...]) -> None:
    """Log the new saved copies, and end `consent.unsaved`, which lasts for one piece of work."""
    for copy in saved:
        words = f"a copy is saved as {copy.name}: {copy.because}"
        if copy.alarms:
            state.warn(Matter.CONFLICT, f"{words}; `{HADELECT} status` says what to do")
        else:
            state.tell(Matter.CONFLICT, words)
    if state.consent.unsaved:
        state.consent = replace(state.consent, unsaved="")


def on_fetched(state: Draft, work: Fetch) -> None:
    state.received = work.lineage
    if state.held_is_damaged:  # The repair need not wait for the backoff.
        state.job = replace(state.job, again_at=state.now)
    # The source may have been removed from the pool meanwhile.
    if source := state.peer(work.source):
        state.update_peer(replace(source, failures=0, because=""))


def on_switched(state: Draft, saved: tuple[Saved, ...]) -> None:
    """Record that a version has just replaced the live files."""
    old = state.live
    scanned = state.activity is Activity.WRITING or not old.touched
    at = max(old.checked_at, state.job.since)
    state.live = Live(scanned, old.touched, old.touched, checked_at=at, scan_due=old.scan_due)
    tell_of_saved(state, saved)


def on_installed(rules: ReplicationRules, state: Draft, work: Install, event: Installed) -> None:
    lineage, continues_last = work.lineage, continues(work.lineage, state.held)
    if event.saved:
        state.job = replace(state.job, saved_at=(*state.job.saved_at, state.now)[-MOST_SAVES:])
    # No version is missing, so the consent is not needed any more.
    if not newer(state.known, lineage.version):
        state.consent = replace(state.consent, loss="", empty="")
    if continues_last:
        lag.on_own_files_continued(state)
    provenance.on_installed(state, lineage)
    terms.on_started(rules, state, lineage.version.term)
    state.received = None
    set_held(state, lineage)
    on_switched(state, event.saved)
    lag.on_installed(state, continues_last=continues_last)
    if not continues_last:  # The stored lag is about the replaced lineage.
        reports.note_at_once(rules, state)
    state.tell(Matter.INSTALLED, f"version {lineage.version} is installed", lineage.version)


# --- Failures ---


def on_failed(rules: ReplicationRules, state: Draft, work: Work, event: Failed) -> None:
    if isinstance(work, Snapshot):
        state.live = replace(state.live, due=True)
    if event.failure is WorkFailure.CANCELLED and not isinstance(work, Restore):
        return
    if isinstance(work, Fetch):
        on_fetch_failed(rules, state, work, event)
        return
    because = event.because
    state.job = replace(state.job, lacks_room=event.failure is WorkFailure.NO_ROOM_TO_SAVE)
    if state.job.lacks_room:
        because += (
            f"; make room, or go on without a saved copy: `{HADELECT} state accept"
            " --accept-unsaved --reason WHY`"
        )
    if isinstance(work, Restore):
        orders.on_restore_failed(state, because)
        return
    if because != state.job.trouble:
        state.warn(Matter.FAILED, f"{VERBS[type(work)]} did not succeed: {because}")
    failures = state.job.failures + 1
    wait = rules.retry_ms if event.failure is WorkFailure.LOCKED else backoff(rules, failures)
    again_at = Millis(state.now + wait)
    state.job = replace(state.job, failures=failures, trouble=because, again_at=again_at)
    was_damaged = state.held_is_damaged
    learn_from_failure(state, work, event)
    # If this failure has just revealed that the held version is damaged, an open Prepare goes on,
    # because a peer or an operator's consent may still help.
    if was_damaged or not state.held_is_damaged:
        fail_preparation(state, work, event)


def learn_from_failure(state: Draft, work: Work, event: Failed) -> None:
    """Record what the failure has shown, such as missing files or a damaged version."""
    if event.failure is WorkFailure.EMPTY:
        state.live = replace(state.live, missing=event.because, scanned=True, dirty=True)
        state.job = replace(state.job, whole=event.whole or state.job.whole)
        provenance.on_missing(state)
    elif event.failure is WorkFailure.OTHER_DIRECTORY:
        state.live = replace(state.live, other_directory=True, dirty=True)
    elif isinstance(work, Snapshot):
        after_end = LONG_AGO < state.writer.own_end <= state.job.since
        # Files that keep changing are expected as long as our scheduler may still run.
        if after_end or event.failure is not WorkFailure.UNSTABLE:
            provenance.on_snapshot_failed(state)
    elif isinstance(work, Install) and event.failure is WorkFailure.GONE:
        state.held_is_damaged = state.held_is_damaged or work.lineage == state.held
        if work.lineage == state.received:
            state.received = None


def fail_preparation(state: Draft, work: Work, event: Failed) -> None:
    """Decide whether the failure of `work` prevents the start for which HAD awaits a permit.

    A failed snapshot normally does not, because the scheduler can use files that are in no version
    yet. Other work, such as an installation, sets `Preparing.broken` if it fails, and
    `prepare.continue_prepare` then refuses HAD's request.
    """
    preparing = state.had.preparing
    if preparing is None or work.id <= preparing.before:
        return
    # The snapshot after a power cut is an exception. It must first repair the emptied files, on
    # which a scheduler would crash. These two failures can occur only after that repair.
    is_repaired = event.failure in {WorkFailure.EMPTY, WorkFailure.NO_ROOM_TO_SAVE}
    if isinstance(work, Snapshot) and (work.gap is not BreakCause.POWER_CUT or is_repaired):
        state.had = replace(state.had, preparing=replace(preparing, snapped=True))
        # A new comparison must confirm that the files exist.
        state.live = replace(state.live, scanned=event.failure is WorkFailure.EMPTY)
    else:
        state.had = replace(state.had, preparing=replace(preparing, broken=state.job.trouble))


def on_fetch_failed(rules: ReplicationRules, state: Draft, work: Fetch, event: Failed) -> None:
    """Avoid the source of a failed fetch for a while, so that another peer is tried next."""
    source = state.peer(work.source)
    if source is None:  # The source was removed from the pool meanwhile.
        return
    failures = source.failures + 1
    later = Millis(state.now + backoff(rules, failures))
    kind = (event.failure, event.errno)
    because = source.because if source.failures and source.failed_by == kind else event.because
    state.update_peer(
        replace(source, failures=failures, avoid_until=later, because=because, failed_by=kind)
    )
    if (preparing := state.had.preparing) is not None:
        without = (*preparing.without, work.source)
        tried = replace(preparing, without=without, because=event.because)
        state.had = replace(state.had, preparing=tried)
    if failures == 1:
        words = (
            f"version {work.lineage.version} could not be fetched from {work.source}:"
            f" {event.because}"
        )
        state.warn(Matter.FAILED, words, work.lineage.version)
