"""Other members pass on what they know about the lag.

Only a pool without a certain state mark needs this.

That is mode none, a pool with a voter of an earlier release, a hold, and a member that hears no
majority. There nobody can prove which leadership was the last one, so each member adds what the
others have seen to what it has seen itself. With a certain mark, this file has no effect.
"""

from hadelect.core.frozen import replace
from hadelect.core.replication import terms
from hadelect.core.replication.events import UNKNOWN_MS, Advert
from hadelect.core.replication.records import LONG_AGO, Confirmation
from hadelect.core.replication.state import Draft, ReplicationRules, State
from hadelect.core.vocabulary import Millis

# Hearsay counts only if it gains so much. Otherwise two members would make each other's copy
# younger with every advert, by the time that the advert is on its way.
GAIN_MS = 500


def vouched_at(state: State) -> Millis:
    """Return when the held version was current according to other members.

    Their word is void once we hear of a term that they did not know.
    """
    vouched = state.lag.vouched
    is_believed = not state.had.update.is_certain and vouched.term >= state.terms.last_start
    return vouched.at if is_believed else LONG_AGO


def on_vouched(state: Draft, new: Confirmation, ours: Millis) -> None:
    """Keep a member's word if it is clearly better than `ours`, the time that we know ourselves."""
    if state.had.update.is_certain or new.term < state.terms.last_start:
        return
    if new.at > ours + GAIN_MS or new.at >= terms.ended_at(state) > ours:
        state.lag = replace(state.lag, vouched=new)


def adopt_end_of_leadership(
    rules: ReplicationRules, state: Draft, advert: Advert, late_ms: int
) -> None:
    """Take a peer's time for the end of the last leadership, if we saw none or an earlier one."""
    ours = state.writer
    if state.had.update.is_certain or ours.exists or state.leads or advert.idle_ms >= UNKNOWN_MS:
        return
    versions = (advert.known, advert.lineage.version if advert.lineage else None)
    known = (advert.highest_foreign, advert.wrote, *[one.term for one in versions if one])
    if max(advert.leads, *known) < state.terms.last_start:
        return  # It speaks of an earlier leadership.
    at = Millis(state.now - advert.idle_ms - late_ms)
    if not ours.end_seen or at > ours.lost_at + rules.slow_beat_ms:
        state.writer = replace(ours, lost_at=at, end_seen=advert.idle_ms > 0)
