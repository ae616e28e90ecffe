"""Makes a new leader wait a moment for the last one, after a power cut of the whole pool.

The leader's last writes are then only on its own disk, and that machine may be the last one to come
back. Its replication daemon also needs time to make a version of those writes. A negotiator waits
in the same way after a planned stop, after which other schedulers wait longer (last_writes.py).

A normal failover does not wait here for a dead machine, because the standbys have been in contact
with the leader since their own start.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import lag, lag_limits, last_writes, lineages
from hadelect.core.replication.effects import Matter
from hadelect.core.replication.records import LONG_AGO
from hadelect.core.replication.state import Draft, Peer, ReplicationRules, State
from hadelect.core.vocabulary import Millis, Name


def awaited(rules: ReplicationRules, state: State) -> Name | None:
    """Return the previous leader, if our start must wait for its last writes.

    The wait ends at the latest REPLICATION_FLUSH_TIMEOUT after this daemon's start. It ends sooner
    if an operator accepts a loss, or if the lag is about to exceed REPLICATION_MAX_LAG.
    """
    term = state.terms.last_start
    last = state.peer(Name(lineages.leader_of(rules, term)))
    if last is None or term <= state.provenance.term or not may_bring_more(rules, state, last):
        return None
    if lag.has_final_version(state) or last_writes.are_awaited(rules, state):
        return None
    # A head node that saw the last term end has had the chance to get its last writes.
    settled = state.writer.end_seen or state.consent.loss or state.shares_with or state.writes
    lag_ms = lag.lag_ms(rules, state)
    is_getting_old = lag_limits.is_too_long(lag_ms, rules.max_lag_ms, after_ms=rules.silent_ms)
    over = state.now >= state.began + rules.flush_ms or is_getting_old
    return None if settled or over else last.name


def may_bring_more(rules: ReplicationRules, state: State, last: Peer) -> bool:
    """Return whether the last leader has not connected yet, or is still making its last version."""
    if last.heard_at == LONG_AGO:
        return True
    is_busy = last.advert is None or not (last.advert.sure or last.advert.leads)
    return is_busy and last.up and state.now - last.heard_at < rules.silent_ms


def announce_wait(rules: ReplicationRules, state: Draft) -> None:
    if name := awaited(rules, state):
        left = (state.began + rules.flush_ms - state.now) / 1000
        words = f"waits up to {left:.0f} s for {name}, which led last and may have later writes"
        state.tell(Matter.OPERATOR, words, state.version)


def delays_prepare(rules: ReplicationRules, state: Draft) -> bool:
    """Return whether the open Prepare must still wait for the last leader.

    If so, also postpone the deadline for the peers' answers, so that the last leader has time to
    answer once it is back.
    """
    preparing = state.had.preparing
    if preparing is None or awaited(rules, state) is None:
        return False
    until = Millis(min(state.now + rules.young_ms, state.began + rules.flush_ms))
    state.had = replace(state.had, preparing=replace(preparing, until=max(preparing.until, until)))
    return True
