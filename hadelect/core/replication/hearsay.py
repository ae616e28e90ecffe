"""Uses what other head nodes report second-hand about how current a version is.

This is needed only if the voters cannot prove in which term a scheduler was last started. That is
the case in mode none, after `pause` or `disable`, and on a head node that reaches no majority.
There, each head node adds what the others have seen to what it has seen itself.

While the voters do prove the last start (`LeaderUpdate.is_certain`), this file has no effect.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import terms
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.records import LONG_AGO, Confirmation
from hadelect.core.replication.state import Draft, ReplicationRules, State
from hadelect.core.vocabulary import Millis

# A second-hand report must normally shorten the lag by more than this (`on_vouched`). Otherwise two
# head nodes would make each other's copy look younger with every advert, by its travel time.
GAIN_MS = 500


def vouched_at(state: State) -> Millis:
    """Return when our copy last had all writes according to other standbys, or else LONG_AGO."""
    vouched = state.lag.vouched
    is_believed = not state.had.update.is_certain and vouched.term >= state.terms.last_start
    return vouched.at if is_believed else LONG_AGO


def on_vouched(state: Draft, new: Confirmation, ours: Millis) -> None:
    """Store another standby's report that our copy had all writes, if it shortens the lag enough.

    `ours` is the last time at which the copy is known to have had all writes without this report.
    """
    if state.had.update.is_certain or new.term < state.terms.last_start:
        return
    if new.at > ours + GAIN_MS or new.at >= terms.ended_at(state) > ours:
        state.lag = replace(state.lag, vouched=new)


def adopt_end_of_leadership(
    rules: ReplicationRules, state: Draft, advert: Advert, late_ms: int
) -> None:
    """Learn from a peer's advert since when the pool has had no leader.

    The lag stops growing at that time. `late_ms` is the result of `lag.extra_delay`.
    """
    ours = state.writer
    if state.had.update.is_certain or ours.exists or state.leads or advert.idle_ms >= UNKNOWN_MS:
        return
    versions = (advert.known, advert.lineage.version if advert.lineage else None)
    known = (advert.highest_foreign, advert.wrote, *[one.term for one in versions if one])
    if max(advert.leads, *known) < state.terms.last_start:
        return  # The peer reports the end of an earlier term.
    at = Millis(state.now - advert.idle_ms - late_ms)
    # A peer that was cut off has lost the leader earlier than we have.
    if terms.foreign_term(state) and state.lag.confirmed.at > at + rules.slow_beat_ms:
        return
    if ours.lost_at > state.began:
        at = max(at, ours.lost_at)
    if not ours.end_seen or at > ours.lost_at + rules.slow_beat_ms:
        state.writer = replace(ours, lost_at=at, end_seen=advert.idle_ms > 0)
