"""Says what a leader waits for when daemons are stopped, and when it must not wait.

Administrators stop and restart the daemons in every order, and on all members at once. So a daemon
that is away now may be back in a moment, or may stay away. The functions here only read.
"""

from hadelect.core.fault_names import FaultName
from hadelect.core.queries.copies import copy_of
from hadelect.core.queries.peers import electors_heard, reaches
from hadelect.core.queries.stopping_voters import is_deserted
from hadelect.core.replication.lag_limits import is_worse_than_crash
from hadelect.core.scheduler.start_gate import no_link
from hadelect.core.state import State
from hadelect.core.vocabulary import Millis, Name, Rules

RESTART_MS = 10_000  # We expect a daemon that is restarted to be back within this time.


def needs_daemon(state: State) -> bool:
    """Return whether this leader is resigning after it has started a scheduler in this leadership.

    Such a leader needs a replication daemon, to copy the scheduler's last writes to a standby.
    """
    return state.leaving is not None and state.leading is not None and state.leading.started


def standby_to_await(rules: Rules, state: State) -> Name | None:
    """Return the standby that must catch up before this resigning leader stops its scheduler.

    Example: with a long queue, a standby reads all its files for minutes after a restart. It could
    not take the last writes within REPLICATION_FLUSH_TIMEOUT, so they would be lost.
    """
    leaving, mine = state.leaving, state.replica
    if leaving is None or leaving.insists or leaving.makes_way or mine is None or mine.problem:
        return None
    awaited = None
    for peer in state.peers:
        copy = copy_of(state, peer, state.now)
        is_wanted = leaving.successor in (None, peer.name) and reaches(rules, peer, state.now)
        if copy is None or not is_wanted:
            continue
        if copy.problem.name == FaultName.MEMBER_STARTING:
            awaited = peer.name
        elif not (copy.problem or copy.hindrance or no_link(rules, state, peer.name)):
            if not is_worse_than_crash(copy.lag_ms):
                return None
            awaited = peer.name
    return awaited


def lacks_majority(rules: Rules, state: State) -> bool:
    """Return whether the leader hears too few voters that will stay to renew its lease.

    The scheduler is killed when that lease ends. Nothing may delay its orderly stop then.
    """
    renews = rules.counts_votes and not rules.holds
    hears_few = renews and electors_heard(rules, state, state.now) < rules.majority
    return hears_few or is_deserted(rules, state)


def patience_ms(rules: Rules, state: State) -> Millis:
    """Return how long a resigning leader waits for a standby's replication daemon to come back.

    The leader needs that daemon to copy its last writes. Example: the only standby was stopped 4 s
    ago. It may be restarting, so the leader waits 6 s more. If the standby was stopped a minute
    ago, the leader does not wait.
    """
    silences = [
        0 if reaches(rules, peer, state.now) else state.now - peer.heard_at
        for peer in state.peers
        if peer.name in rules.identity.members
    ]
    return Millis(RESTART_MS - min([*silences, RESTART_MS]))
