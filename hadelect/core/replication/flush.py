"""HAD's Flush brings a leader's last write to another member before the leadership ends.

HAD waits for the answer for at most REPLICATION_FLUSH_TIMEOUT.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lineages, provenance
from hadelect.core.replication.effects import ActionDone, Matter
from hadelect.core.replication.events import Flush
from hadelect.core.replication.state import Draft, Flushing, ReplicationRules, State
from hadelect.core.vocabulary import Name


def on_flush(state: Draft, asked: Flush) -> None:
    # HAD asks again if we were restarted, and its leadership may have a new term by then.
    term = state.had.update.term if state.writes else asked.term
    flushing = Flushing(asked.id, term, asked.successor, state.now, state.job.serial)
    state.had = replace(state.had, flushing=replace(flushing, patience_ms=asked.patience_ms))
    state.job = replace(state.job, again_at=state.now)


def continue_flush(rules: ReplicationRules, state: Draft) -> None:
    flushing = state.had.flushing
    if flushing is None:
        return
    outcome = flush_outcome(rules, state, flushing)
    if outcome is None:
        return
    version = state.version
    if outcome:
        state.warn(Matter.FLUSHED, f"{version} is not known to be elsewhere: {outcome}", version)
    else:
        where = flushing.successor or "another member"
        state.tell(Matter.FLUSHED, f"{version} is at {where}", version)
    state.had = replace(state.had, flushing=None)
    state.do(ActionDone(flushing.id, ok=not outcome, because=outcome))


def flush_outcome(rules: ReplicationRules, state: State, flushing: Flushing) -> str | None:
    """Return why the Flush has failed, or "" if it is done, or None while it goes on."""
    if not lineages.may_write(state, flushing.term):
        return f"here is {state.version} of a later leadership: nothing is taken"
    lasted, wanted = state.now - flushing.since, flushing.successor
    if not flushing.snapped:
        if state.live.missing or (state.live.looked and not provenance.are_ours(state)):
            return f"nothing is left to take: {state.live.missing or 'the files were replaced'}"
        return (state.job.trouble or "it takes too long") if lasted >= rules.flush_ms else None
    if state.held is None or wanted in state.shares_with or is_elsewhere(rules, state, wanted):
        return ""
    if lasted >= rules.flush_ms:
        return f"{wanted or 'nobody'} has not confirmed {state.version} in time"
    if not may_be_reached(rules, state, flushing):
        return f"the replication daemon of {wanted or 'any other member'} cannot be reached"
    return None


def may_be_reached(rules: ReplicationRules, state: State, flushing: Flushing) -> bool:
    """Return whether the successor's daemon is connected, or may connect soon.

    A daemon that is away may be restarting. HAD says how long to wait for it. That wait is short if
    a third member has our version, because the successor can fetch it from there.
    """
    wanted = [peer for peer in state.peers if flushing.successor in {None, peer.name}]
    if any(peer.up for peer in wanted) or state.now < state.began + rules.silent_ms:
        return True
    patience = flushing.patience_ms
    if patience is None or is_elsewhere(rules, state, None):
        patience = rules.silent_ms
    return state.now < max([flushing.since, *[peer.heard_at for peer in wanted]]) + patience


def is_elsewhere(rules: ReplicationRules, state: State, wanted: Name | None) -> bool:
    """Return whether `wanted` is in reach and holds our version. None stands for any member."""
    return any(
        lineage is not None and lineage.version == state.version and wanted in {None, peer.name}
        for peer, lineage in lineages.reachable(rules, state)
    )
