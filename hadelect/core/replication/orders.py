"""Handles the operator's commands `hadelect state accept`, `state restore` and `state adopt`."""

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import lag, provenance, verdict
from hadelect.core.replication.effects import Answer, Matter, Restore
from hadelect.core.replication.events import Accept, AskRestore, Restored
from hadelect.core.replication.records import Phase, Provenance
from hadelect.core.replication.state import Activity, Consent, Draft, ReplicationRules, State
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import NO_TERM

STOP = (
    "the standbys get their copies from the leader without this command. To replace the pool's"
    " state by the files here, stop the HADs of all members (leave the replication daemons), then"
    " repeat this command"
)


def on_accept(state: Draft, asked: Accept) -> None:
    if asked.loss and state.unflushed:
        words = (
            f"the loss of the last writes of term {state.unflushed} is accepted: {asked.because}"
        )
        state.warn(Matter.OPERATOR, words)
        state.unflushed = NO_TERM
        if state.writer.exists:  # No start waits, so the operator only wants to end the warning.
            state.do(Answer(asked.id, ok=True, text=words))
            return
    if state.activity is Activity.WRITING and not asked.unsaved:
        words = "a loss can be accepted only before a start, but the scheduler already runs here"
        state.do(Answer(asked.id, ok=False, text=words + verdict.how_to_go_on(state)))
        return
    old = state.consent
    state.consent = Consent(
        loss=asked.because if asked.loss else old.loss,
        empty=asked.because if asked.empty else old.empty,
        unsaved=asked.because if asked.unsaved else old.unsaved,
    )
    if asked.unsaved:
        state.job = replace(state.job, again_at=state.now)
        words = (
            "the files here will be replaced next time even if there is no room for a saved copy:"
            f" {asked.because}"
        )
    else:
        what = (
            "a start with an empty state"
            if asked.empty
            else "the loss of the changes that cannot be fetched"
        )
        words = f"{what} is accepted for the next start here: {asked.because}"
    state.warn(Matter.OPERATOR, words)
    state.do(Answer(asked.id, ok=True, text=words))


# --- `state restore` and `state adopt` ---


@frozen_struct
class Outlook:
    """What decides how much a restore will have to save. It always saves the held version."""

    is_written: bool = False  # The scheduler runs here.
    awaits_version: bool = False  # The live files have changes that will soon be a version.
    saves_files: bool = False  # The live files have other changes, so they are saved too.
    unsaved: bool = False  # An operator has allowed it to go on without a saved copy.


def outlook(state: State) -> Outlook:
    is_stuck = state.job.failures or state.live.missing or state.provenance.gap
    takes_versions = state.writes and provenance.may_become_version(state) and not is_stuck
    return Outlook(
        is_written=state.activity is Activity.WRITING,
        awaits_version=takes_versions and not state.clean,
        saves_files=not takes_versions and not state.clean,
        unsaved=bool(state.consent.unsaved),
    )


def on_ask_restore(state: Draft, asked: AskRestore) -> None:
    if why_not := restore_refusal(state, remedy_for(asked)):
        state.do(Answer(asked.id, ok=False, text=why_not))
    else:
        state.restoring = asked


def remedy_for(asked: AskRestore) -> str:
    """While the pool has a leader, its HAD must make the restore, and stop the scheduler first."""
    return STOP if asked.source is None else "type this on a member whose HAD runs"


def restore_refusal(state: State, remedy: str) -> str:
    """Return why a restore or an adoption is not possible here now, or "" if it is possible."""
    if state.restoring is not None or state.activity in {Activity.PREPARING, Activity.FLUSHING}:
        return "other work on the state is under way here: try again in a moment"
    if state.activity is Activity.WRITING:
        return f"the scheduler runs on these files: {remedy}"
    return f"another member leads: {remedy}" if follows(state) else ""


def follows(state: State) -> bool:
    """The leader of a new pool does not count, because it may be waiting for an adoption."""
    return state.writer.exists and not state.leads and state.terms.last_start != NO_TERM


def drop_waiting_restore(state: Draft) -> None:
    """Fail a restore or adoption that has not begun yet, because the pool has a leader again.

    If the restore ran later, it would undo the writes of that leader's scheduler.
    """
    if state.restoring is not None and not isinstance(state.job.work, Restore):
        remedy = remedy_for(state.restoring)
        on_restore_failed(state, f"nothing was changed, because the pool has a leader: {remedy}")


def check_waiting_restore(state: Draft) -> None:
    """Fail a restore or adoption that has not begun yet, if another head node leads.

    A daemon that has just started may learn of that leader only after it has accepted the command.
    """
    if follows(state):
        drop_waiting_restore(state)


def on_restored(rules: ReplicationRules, state: Draft, event: Restored) -> None:
    asked, version = state.restoring, event.lineage.version
    assert asked is not None
    what = "the files here are adopted" if asked.source is None else f"{asked.source} is restored"
    words = f"{what}, as {version}: {asked.because}"
    # If the saved copy is the restored one itself, there is nothing to undo.
    if event.saved and event.saved[0].name != str(asked.source):
        undo = f"`{HADELECT} state restore {event.saved[0].name} --reason WHY`"
        words += f"; what it replaced is saved, and {undo} brings those files back"
    state.warn(Matter.OPERATOR, words, version)
    state.do(Answer(asked.id, ok=True, text=words))
    state.restoring, state.received = None, None
    if state.activity is Activity.WRITING:  # The scheduler has started since the restore began.
        state.provenance = replace(state.provenance, gap=None)
    else:
        state.provenance = Provenance(version.term, Phase.ENDED)
        lag.on_restored(rules, state, event.lineage)


def on_restore_failed(state: Draft, because: str) -> None:
    asked = state.restoring
    assert asked is not None
    state.restoring = None
    state.job = replace(state.job, failures=0, again_at=state.now)
    state.do(Answer(asked.id, ok=False, text=because))
