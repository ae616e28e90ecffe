"""Makes a new leader warn if it has started without the last writes of a planned stop.

Without consent, only a negotiator does that, or the successor in a move that was forced or that
trouble has caused (last_writes.py).

The old leader makes a saved copy of those writes, with an alarm, as soon as its replication daemon
gets the new state (work.py). But that machine may have been switched off, or may be reinstalled
next. So the new leader warns until the old one is back with its disk, or until an operator accepts
the loss (orders.py).

A second fault can suppress either report. If the new leader's HAD was down during the stop, there
is no warning, and only the alarm is left. The saved copy may have no alarm if the old leader has no
note of the stop, because its disk was stalled or full, or HAD_STATE_DIR was restored since.
"""

from hadelect.core.replication import lineages
from hadelect.core.replication.effects import Matter
from hadelect.core.replication.events import Advert
from hadelect.core.replication.state import Draft, ReplicationRules, State
from hadelect.core.replication.versions import contains
from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import NO_TERM, Name


def on_leadership_began(rules: ReplicationRules, state: Draft) -> None:
    """Begin to warn if the previous leader's last writes were not handed over, and are not here.

    Call this before `lag.on_started`, which erases the evidence that the writes have arrived.
    """
    term, left = state.had.update.unflushed, state.lag.left
    has_arrived = (left.is_final and left.term >= term) or bool(state.shares_with)
    is_past = state.version is not None and state.version.term > term  # Somebody has led since.
    if term > state.unflushed and not (has_arrived or is_past or state.consent.loss):
        state.unflushed = term
        state.warn(Matter.LOSS, warning(rules, state), state.version)


def on_advert(rules: ReplicationRules, state: Draft, sender: Name, advert: Advert) -> None:
    """End the warning if the advert shows that the previous leader is back with its disk."""
    # If the old leader had more writes, it has made a saved copy of them by now, and the alarm of
    # that copy replaces the warning. Its HAD must be connected, because only HAD shows that alarm
    # to the pool. A HAD that does not remember the planned stop has lost its disk, and the writes.
    remembers = advert.planned_end == state.unflushed != NO_TERM
    is_old_leader = remembers and rules.leader_of(state.unflushed) == sender
    if is_old_leader and advert.sure and advert.lineage and contains(state.held, advert.lineage):
        state.unflushed = NO_TERM


def warning(rules: ReplicationRules, state: State) -> str:
    old = lineages.leader_of(rules, state.unflushed)
    return (
        f"{old} could not hand over its last writes at a planned stop, so the state may lack them."
        f" {old} saves those writes from its disk as soon as both its daemons run and reach this"
        f" head node. If that disk is lost, accept the loss: type `{HADELECT} state accept"
        f" --accept-loss --reason WHY` on {rules.me}"
    )
