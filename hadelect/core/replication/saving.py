"""Says which files become a saved copy before they are replaced, and which copies get an alarm.

Files are saved whenever the version that replaces them was not made from them by a scheduler.
accidents.py says which changes under a running scheduler are treated in that way. room.py says how
much room the saved copies may take.

If somebody edits the last leader's files just after that head node has fetched or repaired them,
only the standbys may get a saved copy from before the edit.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lineages, provenance
from hadelect.core.replication.effects import LEFTOVER_MS, Concern, Save
from hadelect.core.replication.records import Phase
from hadelect.core.replication.state import SILENT_MS, Peer, ReplicationRules, State
from hadelect.core.replication.versions import BreakCause, Lineage, break_after, contains
from hadelect.core.vocabulary import NO_TERM, Millis

CAUSES = {
    BreakCause.RESTORED: "an operator restored another state",
    BreakCause.ADOPTED: "an operator adopted other files as the state",
    BreakCause.EMPTY_START: "an operator let the scheduler start without state",
    BreakCause.UNWATCHED: "the last leader's files changed while replication was interrupted",
    BreakCause.EDITED: "the leader's files were changed while no scheduler ran",
    BreakCause.VANISHED: "many of the leader's files were deleted or emptied",
    BreakCause.ROLLED_BACK: "files on the leader were replaced by older ones",
    BreakCause.OTHER_DIRECTORY: "another disk was mounted under the leader's scheduler",
    BreakCause.POWER_CUT: "the scheduler was started on the files that a power cut had left",
    BreakCause.UNKNOWN: "the leader's files were not based on this version",
}
HARMLESS = (BreakCause.RESTORED, BreakCause.ADOPTED, BreakCause.EMPTY_START, BreakCause.UNWATCHED)
RANK = (Concern.LEFTOVER, Concern.KEPT, Concern.ALARM)
SHRUNK = Save("files were emptied or became much shorter, probably by the scheduler", Concern.KEPT)
DRAINED = Save("most files were deleted, probably by the scheduler", Concern.KEPT)
NOT_REPLICATED = Save("a file was too large for replication, or its path too long", Concern.KEPT)
WRITTEN_LATE = Save("somebody changed these files while they were being replaced", Concern.ALARM)
CLOCK_SLACK_MS = 100  # The allowance for the steps of a file's time, and for a corrected clock.
DRIFT_SHARE = 1000  # Two clocks drift apart by less than the time that passes, divided by this.


def is_enough(concern: Concern, how: Save) -> bool:
    """Return whether an existing copy with `concern` makes it needless to save the files again."""
    return RANK.index(concern) >= RANK.index(how.concern)


def after_last_write(how: Save, written_ms: float) -> Save:
    """Return `how`, with an alarm if the missing writes are more than a normal failover loses.

    The missing writes began `how.parted_ms` ago, and ended `written_ms` ago.
    """
    if how.rival_ms is not None and written_ms < how.rival_ms:
        return after_split(how.because)
    is_long = how.parted_ms is not None and how.parted_ms - written_ms > LEFTOVER_MS
    return replace(how, concern=Concern.ALARM) if is_long else how


def after_split(because: str) -> Save:
    return Save(f"two schedulers ran at once, and {because}", Concern.ALARM)


def before_break(cause: BreakCause) -> Save:
    """Return how to save the version that came before a break."""
    return Save(CAUSES[cause], Concern.KEPT if cause in HARMLESS else Concern.ALARM)


def how_to_save_held(rules: ReplicationRules, state: State, lineage: Lineage) -> Save | None:
    """Return how to save the held version before `lineage` replaces it, or None if needless."""
    held = state.held
    if held is None or held.version.digest == lineage.version.digest:
        return None
    if contains(lineage, held) or (
        is_adopted_since(lineage, held) and not missed_term(lineage, held)
    ):
        cause = break_after(lineage, held)
        return before_break(cause) if cause else None
    return left_behind(
        rules,
        state,
        lineage,
        f"this version has changes that the pool's version {lineage.version} lacks",
    )


def left_behind(rules: ReplicationRules, state: State, lineage: Lineage, because: str) -> Save:
    """Return how to save local writes that are missing in `lineage`, which will replace them.

    These are normally the last seconds before a failover, and get no alarm. They get one if
    `lineage` comes from an accident after the held version, such as a deletion on the leader, or if
    they come from the losing side of a split.
    """
    rival_ms = rival_leads_ms(rules, state)
    # The daemon may learn late of the scheduler's end, so only a long overlap is a proof.
    if rival_ms is not None and state.now - state.writer.own_end + SILENT_MS < rival_ms:
        return after_split(because)
    cause = break_after(lineage, state.held) if state.held else None
    concern = before_break(cause).concern if cause else Concern.LEFTOVER
    return Save(because, concern, lag.parted_ms(rules, state, lineage), rival_ms)


def rival_leads_ms(rules: ReplicationRules, state: State) -> Millis | None:
    """Return for how long a peer has surely led, if our files may come from a scheduler beside it.

    The versions cannot tell a split from a failover. Example: cm1 is cut off, and cm2 continues
    from 64.7. In both cases, cm1 returns with 64.9. But after a split, cm1 has written 20 s ago,
    and cm2 has led for 25 s. Each head node measures its length of time on its own clock.
    """
    if state.had.update.is_certain:  # The voters allow only one leader.
        return None
    term = max(state.provenance.term, state.version.term if state.version else NO_TERM)
    lengths = [
        length
        for peer, theirs in lineages.reachable(rules, state)
        if theirs and rules.leader_of(theirs.version.term) != rules.leader_of(term)
        if (length := leader_ms_of(state, peer)) is not None
    ]
    if not lengths:
        return None
    return Millis(max(lengths) - max(lengths) // DRIFT_SHARE - CLOCK_SLACK_MS)


def leader_ms(rules: ReplicationRules, state: State) -> Millis | None:
    """Return for how long the writer of the held version has led, if we are it or hear it.

    A standby passes this on, because the loser of a split may fetch from that standby before it
    hears the winner.
    """
    term, update = state.version.term if state.version else None, state.had.update
    if state.writes:
        since = update.since if update.term == term else None
        return None if since is None else Millis(max(0, state.now - since))
    heard = (peer for peer, _ in lineages.reachable(rules, state))
    leader = next((peer for peer in heard if peer.advert and peer.advert.leads == term), None)
    return leader_ms_of(state, leader) if leader else None


def leader_ms_of(state: State, peer: Peer) -> Millis | None:
    length = peer.advert.leader_ms if peer.advert else None
    return None if length is None else Millis(length + state.now - peer.heard_at)


def is_adopted_since(lineage: Lineage, held: Lineage) -> bool:
    """Return whether the last break of `lineage` is an adoption that came after `held`."""
    last = lineage.last_break
    return last is not None and last.cause is BreakCause.ADOPTED and last.place > held.version.place


def missed_term(lineage: Lineage, held: Lineage) -> bool:
    """Return whether `lineage` lacks the whole term of `held`, and is not that of a new pool.

    A lower term may have come later. Example: an operator adopts the files of cm3 while it is
    alone, as version 66.1. Then cm2 leads term 65 for a day. The operator did not mean to replace
    that day. The same happens if a reinstalled member leads term 64 again.
    """
    terms = [end.term for end in (*lineage.ends, lineage.end)]
    is_new = held.version.term < terms[0] and begins_with_adoption(lineage)
    return held.version.term not in terms and not is_new


def is_replaced_on_purpose(lineage: Lineage, held: Lineage | None) -> bool:
    """Return False if a break in `lineage` was nobody's decision against the writes in `held`."""
    if held is None or (cause := break_after(lineage, held)) is None:
        return True
    return cause is not BreakCause.UNWATCHED and not missed_term(lineage, held)


def how_to_save_live(rules: ReplicationRules, state: State, lineage: Lineage) -> Save | None:
    """Return how to save the live files before `lineage` replaces them, or None if needless."""
    if not state.live.dirty:
        return None
    mine = state.version
    if state.provenance.phase is Phase.CRASHED:
        because = (
            f"a power cut left these files, and the complete version {lineage.version} replaced"
            " them"
        )
        return left_behind(rules, state, lineage, because)
    if live_files_continue_held(state) and mine is not None:
        because = (
            f"the scheduler wrote here after version {mine}, and the pool's version"
            f" {lineage.version} lacks these changes"
        )
        return left_behind(rules, state, lineage, because)
    if provenance.are_remains_of_deletion(state):
        because = (
            "the scheduler wrote these files at its end, into a deleted state. They are only a"
            " fragment, and the last whole version was put back: do not restore this copy"
        )
        return Save(because, Concern.ALARM)
    if state.live.other_directory:
        return Save(
            "these files were on another disk, and may be older than the state", Concern.ALARM
        )
    if mine is not None:
        return Save(f"somebody changed these files after {mine}", Concern.ALARM)
    because = f"these files were here before the first copy, {lineage.version}"
    return Save(because, Concern.KEPT if begins_with_adoption(lineage) else Concern.ALARM)


def live_files_continue_held(state: State) -> bool:
    """Return whether the live files are the held version plus only our scheduler's last writes."""
    record = state.provenance
    unbroken = record.gap in {None, BreakCause.UNWATCHED} and not state.live.missing
    return provenance.may_become_version(state) and record.phase is Phase.RUNNING and unbroken


def begins_with_adoption(lineage: Lineage) -> bool:
    """Return whether `lineage` looks like that of a pool that was newly set up by an adoption."""
    first = lineage.last_break
    return first is not None and first.cause is BreakCause.ADOPTED and len(lineage.ends) <= 1
