"""Makes a new leader wait for the last writes of a scheduler that was stopped on purpose.

A failover accepts the loss of some seconds, because the old leader may never return. A machine that
was stopped cleanly is expected back, however long that takes, and has every write on its disk. So
no other head node starts without these writes, unless an operator consents.

HAD learns of such a stop from the state mark (core/scheduler/marks.py).
"""

from hadelect.core.replication import lineages
from hadelect.core.replication.state import ReplicationRules, State
from hadelect.core.vocabulary import NO_TERM


def why_missing(rules: ReplicationRules, state: State) -> str:
    """Return why our copy may lack the last writes of a planned stop, or "" if it does not."""
    update = state.had.update
    if state.writes or state.shares_with:
        return ""
    if update.left_early:
        return "another head node may have led since HAD was stopped here"
    term, version = update.stopped_on_purpose, state.version
    is_ours = rules.leads(term) and update.planned_end >= term
    is_continued = max(version.term if version else NO_TERM, state.provenance.term) > term
    if state.lag.left.term >= term or is_ours or is_continued:
        return ""
    last = lineages.leader_of(rules, term)
    return f"{last} led last and was stopped cleanly, but its last changes are not here"


def are_awaited(rules: ReplicationRules, state: State) -> bool:
    """Old priorities are better than no negotiator, so that one waits only in late_leader.py."""
    return not rules.is_negotiator and bool(why_missing(rules, state))
