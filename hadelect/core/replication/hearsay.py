"""These functions use what other head nodes report second-hand about how current a version is.

This is needed only if the voters cannot prove in which term a scheduler was last started. That is
the case in mode none, in a pool with a voter of an earlier release, after `pause` or `disable`, and
on a head node that reaches no majority. There, each head node adds what the others have seen to
what it has seen itself.

While the voters do prove the last start (`LeaderUpdate.is_certain`), this file has no effect.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import terms
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.records import LONG_AGO, Confirmation
from hadelect.core.replication.state import Draft, ReplicationRules, State
from hadelect.core.vocabulary import Millis

# A second-hand report is used only if it shortens the lag by this much. Otherwise two head nodes
# would make each other's copy look younger with every advert, by the time that the advert is on its
# way.
GAIN_MS = 500


def vouched_at(state: State) -> Millis:
    """Return the last time at which the local copy had all writes of the pool, according to head
    nodes that pass this on second-hand, rather than as the leader.

    Return LONG_AGO if these reports are not to be used. They are not used if a scheduler has
    started in a term that the reporter did not know, or if the voters can prove in which term a
    scheduler was last started.
    """
    vouched = state.lag.vouched
    is_believed = not state.had.update.is_certain and vouched.term >= state.terms.last_start
    return vouched.at if is_believed else LONG_AGO


def on_vouched(state: Draft, new: Confirmation, ours: Millis) -> None:
    """Store `new`, another head node's second-hand report of when the local copy last had all
    writes, so that it shortens the lag.

    `ours` is that time as we know it so far. The report must be GAIN_MS later than `ours`, or must
    bring the lag to 0. It is ignored if it does not cover the last start of a scheduler, or if the
    voters can prove that start.
    """
    if state.had.update.is_certain or new.term < state.terms.last_start:
        return
    if new.at > ours + GAIN_MS or new.at >= terms.ended_at(state) > ours:
        state.lag = replace(state.lag, vouched=new)


def adopt_end_of_leadership(
    rules: ReplicationRules, state: Draft, advert: Advert, late_ms: int
) -> None:
    """Copy from a peer's status message `advert` the time at which the last leader's term ended, if
    we saw no end or an earlier one.

    The lag stops growing at that time. `late_ms` says how much longer than usual the message was on
    its way. Do nothing while there is a leader, or if the voters can prove in which term a
    scheduler was last started.
    """
    ours = state.writer
    if state.had.update.is_certain or ours.exists or state.leads or advert.idle_ms >= UNKNOWN_MS:
        return
    versions = (advert.known, advert.lineage.version if advert.lineage else None)
    known = (advert.highest_foreign, advert.wrote, *[one.term for one in versions if one])
    if max(advert.leads, *known) < state.terms.last_start:
        return  # The peer reports the end of an earlier term.
    at = Millis(state.now - advert.idle_ms - late_ms)
    if not ours.end_seen or at > ours.lost_at + rules.slow_beat_ms:
        state.writer = replace(ours, lost_at=at, end_seen=advert.idle_ms > 0)
