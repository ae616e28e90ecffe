"""Answers Flush, HAD's request to copy the ended scheduler's last writes to another head node.

HAD sends the request before the leader resigns, and cancels it after REPLICATION_FLUSH_TIMEOUT
without progress.
"""

from enum import Enum, auto

from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.replication import lineages, provenance
from hadelect.core.replication.effects import ActionDone, Matter
from hadelect.core.replication.events import Flush
from hadelect.core.replication.state import Draft, Flushing, ReplicationRules, State
from hadelect.core.vocabulary import Name


class FlushStatus(Enum):
    WAITING = auto()
    DONE = auto()
    FAILED = auto()


@frozen_struct
class FlushOutcome:
    status: FlushStatus
    because: str = ""  # Empty unless the status is FAILED.


def failed(because: str) -> FlushOutcome:
    return FlushOutcome(FlushStatus.FAILED, because)


def on_flush(state: Draft, asked: Flush) -> None:
    # The term in the request may be outdated. HAD repeats its request after a restart of this
    # daemon, and the leader may have got a new term since the first request.
    term = state.had.update.term if state.writes else asked.term
    flushing = Flushing(asked.id, term, asked.successor, state.now, state.job.serial)
    state.had = replace(state.had, flushing=replace(flushing, patience_ms=asked.patience_ms))
    state.job = replace(state.job, again_at=state.now)


def continue_flush(rules: ReplicationRules, state: Draft) -> None:
    flushing = state.had.flushing
    if flushing is None:
        return
    outcome = flush_outcome(rules, state, flushing)
    if outcome.status is FlushStatus.WAITING:
        return
    version, because = state.version, outcome.because
    if outcome.status is FlushStatus.FAILED:
        state.warn(
            Matter.FLUSHED,
            f"version {version} may not have reached another head node: {because}",
            version,
        )
    else:
        where = flushing.successor or "another head node"
        state.tell(Matter.FLUSHED, f"version {version} has reached {where}", version)
    state.had = replace(state.had, flushing=None)
    state.do(ActionDone(flushing.id, ok=outcome.status is FlushStatus.DONE, because=because))


def flush_outcome(rules: ReplicationRules, state: State, flushing: Flushing) -> FlushOutcome:
    """Return whether the next leader has the last writes, may still get them, or will not."""
    if not lineages.may_write(state, flushing.term):
        return failed(
            f"the copy here has version {state.version} from a later term, so no new version is"
            " recorded"
        )
    wanted = flushing.successor
    if not flushing.snapped:
        if state.live.missing or (state.live.scanned and not provenance.may_become_version(state)):
            why = state.live.missing or "the files were replaced"
            return failed(f"the last changes cannot be recorded: {why}")
        # A failing snapshot looks like progress to HAD.
        if state.job.failures and state.now >= flushing.since + rules.flush_ms:
            return failed(state.job.trouble)
        return FlushOutcome(FlushStatus.WAITING)
    if state.held is None or wanted in state.shares_with or is_elsewhere(rules, state, wanted):
        return FlushOutcome(FlushStatus.DONE)
    if not may_be_reached(rules, state, flushing):
        return failed(
            f"the replication daemon of {wanted or 'any other head node'} cannot be reached"
        )
    return FlushOutcome(FlushStatus.WAITING)


def may_be_reached(rules: ReplicationRules, state: State, flushing: Flushing) -> bool:
    """Return whether the next leader's daemon is connected, or may just be restarting."""
    wanted = [peer for peer in state.peers if flushing.successor in {None, peer.name}]
    if any(peer.up for peer in wanted) or state.now < state.began + rules.silent_ms:
        return True
    # HAD says how long to wait. The wait is short if a third head node has our version, because the
    # next leader can fetch it from there.
    patience = flushing.patience_ms
    if patience is None or is_elsewhere(rules, state, None):
        patience = rules.silent_ms
    return state.now < max([flushing.since, *[peer.heard_at for peer in wanted]]) + patience


def is_elsewhere(rules: ReplicationRules, state: State, wanted: Name | None) -> bool:
    """Return whether the peer `wanted` (or any peer, for None) is reachable and has our version.

    The peer must also have heard that the version is our last, or it would wait for more.
    """
    return any(
        lineage is not None and lineage.version == state.version and wanted in {None, peer.name}
        for peer, lineage in lineages.reachable(rules, state)
        if peer.advert and peer.advert.echoes >= state.sent.asks
    )
